"""`Serving`: decides the operations of one request on a store's leader, by `partition.py`'s rules.

A request belongs to one term. Other requests run between its operations, and it fails if the term
ends. It remembers the highest offset that any of its results rests on, and waits for that.
"""

import asyncio
from collections.abc import Awaitable
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from barnabas.records.batch import ATTRIBUTES_OFFSET, HEADER_SIZE, LOG_OVERHEAD
from barnabas.records.checksum import crc32c
from barnabas.server.datapath.replicas.appending import ACKS_ALL
from barnabas.server.events.decision import NO_EVENT, Place, Term
from barnabas.server.events.runs import BadRun
from barnabas.server.log import names
from barnabas.server.log.errors import LogDamaged
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.events import Append, AppendResult, Read, ReadResult

if TYPE_CHECKING:
    from barnabas.ports import File
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.datapath.replicas.appending import Appending
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
    from barnabas.server.events.partition import EventPartition

T = TypeVar("T")
#: A response takes no further batch once it has this many bytes, and has at most this many events.
RESPONSE_BYTES: Final = 1 << 20
RESPONSE_EVENTS: Final = 5_000
#: The events that are read between two checks of the time slice.
_AT_ONCE: Final = 64
#: A batch's base offset, length, CRC and last offset delta.
_HEAD: Final = Struct(">qi5xI2xi")


class Located(NamedTuple):
    """A key's version, and the places of the events that a read wants from the version `first`."""

    version: int
    first: int
    places: list[Place]


class Serving:
    """One request in `term`. Its methods raise `KafkaError` or `OSError` for the whole request."""

    def __init__(self, partition: EventPartition, term: Term, deadline_ms: int) -> None:
        assert partition.index is not None, "a term has an index"
        self._partition, self.hosted = partition, partition.hosted
        self._index, self._term = partition.index, term
        self.deadline_ms = deadline_ms
        self._rests_on = -1
        self._stored = False
        self._events_left, self._bytes_left = RESPONSE_EVENTS, RESPONSE_BYTES
        self._committed: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()

    async def _from_index(self, looking_up: Awaitable[T]) -> T:
        try:
            found = await looking_up
        except BadRun:
            text = "The key index is damaged, and is being built again."
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER, text) from None
        self._check_term()
        return found

    def _check_term(self) -> None:
        if self._partition.term is not self._term:
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    async def _versions(self, keys: list[bytes]) -> list[int]:
        """The version of each key at the moment of the return, counting appends in flight."""
        indexed = await self._from_index(self._index.heads(keys))
        heads = list(map(self._term.head, keys, indexed))
        self._rests_on = max(self._rests_on, *(head.offset for head in heads))
        return [head.version for head in heads]

    async def locate(self, read: Read) -> Located:
        """Find the events that `read` asks for, as far as the response can hold them."""
        (version,) = await self._versions([read.key])
        first = read.first if read.first > 0 else max(version + 1 + read.first, 1)
        last = min(version, first + min(read.count, self._events_left) - 1)
        if last < first:
            return Located(version, first, [])
        self._events_left -= last + 1 - first
        # Events move from the term to the index, so the term is read first.
        recent = [p for p in self._term.recent.get(read.key, ()) if first <= p.version <= last]
        indexed_last = recent[0].version - 1 if recent else last
        if indexed_last >= first:
            recent[:0] = await self._from_index(self._index.places(read.key, first, indexed_last))
        # If the log has lost all of these events, `fetch` must still notice.
        return Located(version, first, recent or [NO_EVENT])

    async def append(
        self, append: Append, batch: ProducedBatch, appending: Appending, now_ms: int
    ) -> AppendResult:
        """Store the checked `batch` of `append` if its keys have the expected versions."""
        hosted = self.hosted
        if batch.refusal is None:
            versions = await self._versions([change.key for change in append.changes])
            if versions != [change.expected for change in append.changes]:
                return AppendResult(versions=versions)
            if not appending.refuses_for_replicas(hosted, batch, ACKS_ALL):
                appending.append_checked(hosted, batch, now_ms)
        if batch.refusal is not None:
            hosted.counters.produces += 1
            hosted.counters.failed_produces += 1
            return AppendResult(batch.refusal.error, batch.refusal.message)
        self._term.appended(append, batch.size)
        self._rests_on, self._stored = batch.base_offset, True
        return AppendResult(offset=batch.base_offset)

    async def commit(self) -> None:
        """Wait until all that the results rest on is committed."""
        hosted = self.hosted
        self._check_term()
        # A commit of the request's own append proves that this broker still leads. Without one,
        # only the lease does, and a successor may have acknowledged later events.
        if not self._stored and hosted.replica.followers and not hosted.keeps_lead():
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "The leader may have been replaced.")
        if self._rests_on >= hosted.replica.high_watermark:
            hosted.wait_committed(self._rests_on + 1, self)
            if error := await self._committed:
                raise KafkaError(error)

    def reached(self, _: HostedPartition, error: ErrorCode, /) -> None:
        """End the wait of `commit` (`Waiter`)."""
        if not self._committed.done():
            self._committed.set_result(error)

    async def fetch(self, located: Located) -> ReadResult:
        """Read the batches of events that were located, and are committed by now."""
        offsets, batches, end = [], [], 0
        places, hints = located.places, _Hints(self.hosted.log)
        try:
            async for at in self._partition.node.slices.each(
                range(0, len(places), _AT_ONCE), at_once=1
            ):
                hints.forget()
                for wanted, place in enumerate(places[at : at + _AT_ONCE], located.first + at):
                    if place.version != wanted:
                        raise LogDamaged(f"the log has lost version {wanted} of the key")
                    if place.offset >= end:
                        if self._bytes_left <= 0:
                            break
                        if not (end := _end_of(data := hints.read(place), place.offset)):
                            end = _end_of(data := await self._by_offset(place), place.offset)
                            hints.forget()
                        batches.append(data)
                        self._bytes_left -= len(data)
                    offsets.append(place.offset)
        except LogDamaged as error:
            text = f"{self.hosted.topic}-{self.hosted.index}: {error.message}"
            return ReadResult(error.code, text, located.version)
        return ReadResult(0, None, located.version, offsets, b"".join(batches))

    async def _by_offset(self, place: Place) -> bytes:
        found = await self._partition.read(place.offset, 1, self.hosted.log.written_offset)
        if not _end_of(found.data, place.offset):
            self._partition.suspect(place.offset)
            raise LogDamaged(f"the event at offset {place.offset} is damaged or lost")
        return found.data


class _Hints:
    """Reads batches at their remembered positions, which saves the search in the offset index.

    It keeps the last segment's file, so call `forget` after every `await`.
    """

    def __init__(self, log: Log) -> None:
        self._log = log
        self._file: File | None = None
        self._end = 0

    def forget(self) -> None:
        self._file = None

    def read(self, place: Place) -> bytes:
        """What the page cache has at the place, or nothing. Offsets must rise from call to call."""
        if self._file is None or place.offset >= self._end:
            log, self._end, self._file = self._log, self._log.tail.start_offset, None
            is_plain = log.offline is None and log.access.serves and not log.integrity.damage
            if not (is_plain and log.log_start_offset <= place.offset < self._end):
                return b""
            at = log.segment_index(place.offset)
            self._end = min([self._end, *log.bases[at + 1 : at + 2]])
            self._file = log.pool.get(log.segments[at].file(names.LOG))
        return (place.position >= 0 and self._file.pread_nowait(place.size, place.position)) or b""


def _end_of(data: bytes, offset: int) -> int:
    """The end offset of `data` if it is one intact batch that has `offset`, and otherwise 0."""
    if len(data) <= HEADER_SIZE:
        return 0
    base, length, crc, last_delta = _HEAD.unpack_from(data)
    is_whole = length + LOG_OVERHEAD == len(data) and crc32c(data[ATTRIBUTES_OFFSET:]) == crc
    return base + last_delta + 1 if is_whole and base <= offset <= base + last_delta else 0

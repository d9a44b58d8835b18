"""`Serving`: decides the operations of one request on a store's leader, by `partition.py`'s rules.

A request belongs to one term. Other requests run between its operations, and it fails if the term
ends. It remembers the highest offset that an append's result rests on, and waits for that.
"""

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Final, TypeVar

from barnabas.records.builder import build_batch
from barnabas.records.checksum import crc32c
from barnabas.records.record import decode_columns
from barnabas.server.datapath.replicas.appending import ACKS_ALL
from barnabas.server.events.decision import NO_EVENT, Name, Place, Term, id_name
from barnabas.server.events.index import between
from barnabas.server.events.reading import RecordReader
from barnabas.server.events.runs import BadRun
from barnabas.server.log.errors import LogDamaged
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.events import (
    ID_HEADER,
    STORE_HEADERS,
    Append,
    AppendResult,
    Change,
    Header,
    NewEvent,
    Read,
    ReadResult,
)

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.appending import Appending
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
    from barnabas.server.events.partition import EventPartition

T = TypeVar("T")
#: A response takes no further event once it has this many bytes, or this many events.
RESPONSE_BYTES: Final = 1 << 20
RESPONSE_EVENTS: Final = 5_000
#: The events that are read between two checks of the time slice.
_AT_ONCE: Final = 64
_UNSURE: Final = "The leader has no contact with the controller, so it may have been replaced."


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
        self._reader = RecordReader(partition)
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

    async def _heads(self, names: list[Name], *, committed: bool) -> list[Place]:
        """The head of each name at the moment of the return, with or without appends in flight."""
        indexed, term = await self._from_index(self._index.heads(names)), self._term
        below = self.hosted.replica.high_watermark if committed else term.end
        return [term.head(name, head, below) for name, head in zip(names, indexed, strict=True)]

    async def _places(self, name: Name, first: int, last: int) -> list[Place]:
        # Events move from the term to the index, so the term is read first.
        places = between(self._term.recent.get(name, []), first, last)
        if (indexed_last := places[0].version - 1 if places else last) >= first:
            places[:0] = await self._from_index(self._index.places(name, first, indexed_last))
        return places

    @property
    def is_full(self) -> bool:
        """Whether the response can take no more events."""
        return self._events_left <= 0 or self._bytes_left <= 0

    async def read(self, read: Read) -> ReadResult:
        """Read the committed events that `read` asks for, as far as the response can hold them."""
        (head,) = await self._heads([read.key], committed=True)
        first = read.first if read.first > 0 else max(head.version + 1 + read.first, 1)
        last = min(head.version, first + min(read.count, self._events_left) - 1)
        result = ReadResult()
        if first <= last and not self.is_full:
            try:
                # If the log has lost all of these events, `_fetch` must still notice.
                places = await self._places(read.key, first, last) or [NO_EVENT]
                await self._fetch(places, first, result)
            except LogDamaged as error:
                result = ReadResult(error.code, self._describe(error))
        result.version = head.version
        return result

    async def _fetch(self, places: list[Place], first: int, result: ReadResult) -> None:
        reader, records, each = self._reader, list[bytes](), self._partition.node.slices.each
        async for at in each(range(0, len(places), _AT_ONCE), at_once=1):
            reader.forget()
            for wanted, place in enumerate(places[at : at + _AT_ONCE], first + at):
                if self._bytes_left <= 0:
                    break
                if place.version != wanted:
                    raise LogDamaged(f"the log has lost version {wanted} of the key")
                record, timestamp = reader.cached(place), place.timestamp
                if record is None:
                    record, timestamp = await reader.read(place)
                records.append(record)
                result.offsets.append(place.offset)
                result.timestamps.append(timestamp)
                self._bytes_left -= len(record)
        self._events_left -= len(records)
        result.records = b"".join(records)
        result.crc = crc32c(result.records)

    def _describe(self, error: LogDamaged) -> str:
        return f"{self.hosted.topic}-{self.hosted.index}: {error.message}"

    async def append(
        self, append: Append, batch: ProducedBatch, appending: Appending, now_ms: int, version: int
    ) -> AppendResult | None:
        """Store the checked `batch` of `append` if its keys have the expected versions.

        Returns None if one of them has its id already. The result is then that of `repeat`.
        The API's `version` 0 has no such result, and its clients look for the id after a conflict.
        """
        hosted, keys = self.hosted, [change.key for change in append.changes]
        ids = (id_name(key, append.id) for key in keys)
        heads = await self._heads([*keys, *ids], committed=False)
        versions = [head.version for head in heads[: len(keys)]]
        earlier = max(head.offset for head in heads[len(keys) :])
        if earlier >= 0 and version:
            self._rests_on = max(self._rests_on, earlier)
            return None
        is_conflict = versions != [change.expected for change in append.changes]
        if earlier >= 0 or (is_conflict and batch.refusal is None):
            self._rests_on = max(self._rests_on, *(head.offset for head in heads))
            if is_conflict:
                return AppendResult(versions=versions)
            return AppendResult(ErrorCode.DUPLICATE_RESOURCE, "The key has this id already.")
        if not (batch.refusal or appending.refuses_for_replicas(hosted, batch, ACKS_ALL)):
            appending.append_checked(hosted, batch, now_ms)
        if batch.refusal is not None:
            hosted.counters.produces += 1
            hosted.counters.failed_produces += 1
            return AppendResult(batch.refusal.error, batch.refusal.message)
        self._term.appended(append, batch.base_offset)
        self._rests_on, self._stored = batch.base_offset, True
        return AppendResult(offset=batch.base_offset)

    async def commit(self) -> None:
        """Wait until all that the results rest on is committed."""
        hosted = self.hosted
        self._check_term()
        # A commit of the request's own append proves that this broker still leads. Without one,
        # only the lease does, and a successor may have acknowledged later events.
        if not self._stored and hosted.replica.followers and not hosted.keeps_lead():
            raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, _UNSURE)
        if self._rests_on >= hosted.replica.high_watermark:
            hosted.wait_committed(self._rests_on + 1, self)
            if error := await self._committed:
                raise KafkaError(error)

    def reached(self, _: HostedPartition, error: ErrorCode, /) -> None:
        """End the wait of `commit` (`Waiter`)."""
        if not self._committed.done():
            self._committed.set_result(error)

    async def repeat(self, append: Append) -> AppendResult:
        """The result for an append whose id is stored already. Call it after `commit`."""
        result = AppendResult()
        try:
            async for change in self._partition.node.slices.each(append.changes, at_once=1):
                # Release 0.7 could store an id more than once, and the first time counts.
                places = await self._places(id_name(change.key, append.id), 1, 1 << 62)
                first = places[0] if places else NO_EVENT
                same = await self._compare(change, append.id, first.offset) if places else []
                is_whole = len(same) == len(change.events)
                result.versions.append(first.version + len(same) - 1 if is_whole else 0)
                result.offsets.append(first.offset)
                result.differs |= not (is_whole and all(same))
        except LogDamaged as error:
            return AppendResult(error.code, self._describe(error))
        return result

    async def _compare(self, change: Change, id: bytes, offset: int) -> list[bool]:
        """Whether each event of the append at `offset` is the same as that of `change`.

        An append's events for a key are adjacent, and have one timestamp. They are also in one
        batch, unless they were copied from another store.
        """
        same, began = list[bool](), None
        async for event in self._partition.node.slices.each([*change.events, None]):
            is_over = event is None and not self._reader.has_unpacked(offset)
            if is_over or offset >= max(self.hosted.replica.high_watermark, self._index.stamp.end):
                break
            record, timestamp = await self._reader.read(Place(0, offset))
            _, _, (key,), (value,), (headers,) = decode_columns(record, 1)
            began, offset = timestamp if began is None else began, offset + 1
            if (key, dict(headers).get(ID_HEADER), timestamp) != (change.key, id, began):
                break
            own = [Header(*each) for each in headers if each[0] not in STORE_HEADERS]
            same.append(event == NewEvent(value, own))
        return same


def pack_for_version_0(result: ReadResult) -> None:
    """Put each of a result's records into a batch, for a client of 0.7."""
    _, _, keys, values, headers = decode_columns(result.records, len(result.offsets))
    records = zip(keys, values, result.timestamps, headers, strict=True)
    batches = zip(records, result.offsets, strict=True)
    result.records = b"".join(build_batch([record], base_offset=at) for record, at in batches)
    result.timestamps, result.crc = [], 0

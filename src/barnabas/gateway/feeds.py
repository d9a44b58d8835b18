"""Reads topics for streams, and encodes each record as an event.

A *feed* follows the end of one topic, and keeps its newest events for all the streams of one login.
It never waits for a stream. A stream that is further behind takes a turn at fetching for itself, and
gives the turn back before it writes. So a slow client delays nobody.

There is no consumer group, and nothing is committed. Any failure ends the feed, and so its streams.
Their clients come back with their cursors, and `positions.py` then decides where each goes on.
"""

import asyncio
from base64 import b64encode
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

import msgspec

from barnabas.client.background_tasks import cancel_all
from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.errors import ClientError
from barnabas.client.fetching.core import FetchedRecords
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.record_formats import Decoded, RecordDecoder, names_a_schema
from barnabas.gateway import limits
from barnabas.host import HostPorts
from barnabas.records.record import Headers, Record
from barnabas.serialization.base import Context, Part
from barnabas.serialization.registry.schemas import RegistryError, RegistryUnavailable
from barnabas.telemetry import get_logger
from barnabas.web.threads import in_threads_of
from barnabas.wire.addresses import format_address

_FETCH: Final = FetchConfig(
    fetch_max_bytes=256 << 10,
    max_partition_fetch_bytes=128 << 10,
    read_committed=True,
    max_inflated_batch_bytes=64 << 20,
)
_METADATA_MS: Final = 5_000
"""How often a feed looks for new partitions."""
_TURN_MS: Final = 1_000
_RETRY_MS: Final = 100
_EVENT_OVERHEAD: Final = 200
_INLINE_RECORDS: Final = 1_000
_PARTS: Final[tuple[Part, Part]] = ("key", "value")
_LINE_ENDS: Final = {each.encode(): b"\\u%04x" % ord(each) for each in "\x85\u2028\u2029"}
"""JSON may have these unescaped, but clients that use Python's `splitlines` end a line at them."""
_log = get_logger("barnabas.gateway")


class Source(NamedTuple):
    """A topic as it is now, and the formats that its records are decoded in."""

    topic: str
    topic_id: bytes
    partitions: int
    key_format: str
    value_format: str


class Event(NamedTuple):
    """A record, encoded as a server-sent event.

    `data` lacks the id line and the closing blank line. `keys` are the forms of the record's key
    that a filter can match.
    """

    offset: int
    keys: tuple[bytes, ...]
    headers: Headers
    data: bytes


class Piece(NamedTuple):
    """A partition's committed records from `start` up to `end`. `size` is their memory use."""

    partition: int
    start: int
    end: int
    events: list[Event]
    size: int


class Reader:
    """Fetches the partitions `positions` of a topic, and moves those positions."""

    def __init__(
        self,
        cluster: Cluster,
        config: FetchConfig,
        decoder: RecordDecoder,
        source: Source,
        positions: dict[int, int],
    ) -> None:
        self._clock, self._decoder, self._source = cluster.ports.clock, decoder, source
        self._positions, self._changed = positions, asyncio.Event()
        self.fetcher = Fetcher(cluster, config, self._changed.set)
        for partition, offset in positions.items():
            self.fetcher.core.add((source.topic, partition), offset, topic_id=source.topic_id)

    async def read(
        self, timeout_ms: int, on_registry: Callable[[], object] = lambda: None
    ) -> list[Piece]:
        """Wait for records, and return those that have arrived. Raises the client's errors.

        `on_registry` is called before records are decoded that may have to wait for the registry.
        """
        core, deadline = self.fetcher.core, self._clock.monotonic_ms() + timeout_ms
        while not core.has_data and self._clock.monotonic_ms() < deadline:
            self._changed.clear()
            self.fetcher.pump()
            # No response signals the end of a partition's backoff.
            timer = self._clock.call_later(_RETRY_MS, self._changed.set)
            try:
                await self._changed.wait()
            finally:
                timer.cancel()
        runs, size = [], 0
        while size < limits.FEED_BYTES // 2 and (run := core.take()) is not None:
            runs.append(run)
            size += sum(len(each.value or b"") + _EVENT_OVERHEAD for each in run.records)
        ends = core.positions()
        if any(map(self._may_block, runs)):
            on_registry()
            work = partial(list[Piece], map(self._piece, runs))
            pieces = await in_threads_of(f"the schemas of {self._source.topic}", work)
        elif sum(len(run.records) for run in runs) > _INLINE_RECORDS:
            pieces = await asyncio.to_thread(list, map(self._piece, runs))
        else:
            pieces = list(map(self._piece, runs))
        # Transaction markers and aborted records move a position too.
        passed = [(p, end) for (_, p), end in ends.items() if end > self._positions[p]]
        pieces += [Piece(p, self._positions[p], end, [], _EVENT_OVERHEAD) for p, end in passed]
        self._positions.update(passed)
        return pieces

    def _may_block(self, run: FetchedRecords) -> bool:
        return self._decoder.registry is not None and any(
            data is not None and names_a_schema(data, Context(run.topic, part, each.headers))
            for each in run.records
            for part, data in zip(_PARTS, (each.key, each.value), strict=True)
        )

    def _piece(self, run: FetchedRecords) -> Piece:
        events = [self._event(run, record) for record in run.records]
        start, end = self._positions[run.partition], run.records[-1].offset + 1
        self._positions[run.partition] = end
        size = sum(len(each.data) + _EVENT_OVERHEAD for each in events)
        return Piece(run.partition, start, end, events, size)

    def _event(self, run: FetchedRecords, record: Record) -> Event:
        """Encode a record as `barnabas consume --format json` does. JSON has no raw line ends."""
        source, headers = self._source, record.headers
        key = decoded(
            self._decoder, record.key, Context(run.topic, "key", headers), source.key_format
        )
        value = decoded(
            self._decoder, record.value, Context(run.topic, "value", headers), source.value_format
        )
        fields = {
            "topic": run.topic,
            "partition": run.partition,
            "offset": record.offset,
            "timestamp": record.timestamp,
            "timestamp_type": run.time_type,
            "key": msgspec.Raw(shown := key.json()),
            "value": None,
            "headers": [(name, as_stored(data)) for name, data in headers],
        }
        rows = (
            msgspec.json.encode(fields | {"value": msgspec.Raw(e.json())}) for e in value.rows()
        )
        data = b"\n".join(b"data: %b\n" % each for each in rows)
        if not data.isascii():
            for raw, escaped in _LINE_ENDS.items():
                data = data.replace(raw, escaped)
        if record.key is None:
            return Event(record.offset, (), headers, data)
        # The REST Proxy's format `json` stores a text key in quotes. Let it match without them too.
        plain = msgspec.json.decode(shown).encode() if shown.startswith(b'"') else shown
        return Event(record.offset, (record.key, plain), headers, data)


def decoded(decoder: RecordDecoder, data: bytes | None, context: Context, form: str) -> Decoded:
    """Decode a key or a value, or else put it into base64. Raises `RegistryUnavailable`."""
    try:
        found = None if data is None else decoder.decode(data, context, form)
    except RegistryUnavailable:
        raise
    except ValueError, RegistryError, ImportError:
        found = None
    if found is None or (form, found.format) == ("auto", "hex"):
        return Decoded("", None if data is None else {"base64": b64encode(data).decode()})
    return found


def as_stored(data: bytes | None) -> object:
    """A header's value for JSON: text, or else base64."""
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(data or b"").decode()}


class Feed:
    """The newest pieces of a topic, in the order of their arrival. `count` is how many there have been.

    For each partition the pieces are contiguous, and end at `positions`.
    """

    def __init__(self, source: Source, positions: dict[int, int]) -> None:
        self.source, self.positions = source, positions
        self.waiters: set[asyncio.Event] = set()
        """One `asyncio.Event` for each stream, set when pieces arrive or the feed ends."""
        self.turns = asyncio.Semaphore(limits.CATCHING_UP)
        """Bounds the streams that hold records while they wait for the registry."""
        self.has_ended = False
        self.count = self._size = 0
        self._pieces: deque[Piece] = deque()

    def since(self, count: int) -> tuple[list[Piece], bool]:
        """Return the pieces after the feed's first `count`, and False if some were evicted."""
        new = list(islice(reversed(self._pieces), self.count - count))
        return new[::-1], len(new) == self.count - count

    async def run(self, cluster: Cluster, config: FetchConfig, decoder: RecordDecoder) -> None:
        """Follow the topic until it has changed, or a failure, or cancellation."""
        source = self.source
        reader = Reader(cluster, config, decoder, source, dict(self.positions))
        # A broker that hangs may delay the metadata, but not the other brokers' records.
        changed = asyncio.create_task(self._until_changed(cluster))
        try:
            while not changed.done():
                self._add(await reader.read(_TURN_MS))
            changed.result()
        except Exception as error:
            _log.warning("the streams of %s end, and may resume: %s", source.topic, error)
        finally:
            self.has_ended = True
            self._wake()
            await cancel_all([changed])
            await reader.fetcher.close()
            await cluster.close()

    async def _until_changed(self, cluster: Cluster) -> None:
        """Return once the topic has a new id or more partitions. Raises `KafkaError` if it is gone."""
        source = self.source
        while True:
            with suppress(ClientError):  # The fetcher goes on trying while brokers are away.
                state = await cluster.topic(source.topic, reads=True, timeout_ms=0)
                if (state.id, len(state.partitions)) != (source.topic_id, source.partitions):
                    return
            await cluster.ports.clock.sleep(_METADATA_MS)

    def _add(self, pieces: list[Piece]) -> None:
        for piece in pieces:
            assert piece.start == self.positions[piece.partition]
            self.positions[piece.partition] = piece.end
            self._pieces.append(piece)
            self._size += piece.size
            self.count += 1
        while self._size > limits.FEED_BYTES and len(self._pieces) > len(pieces):
            self._size -= self._pieces.popleft().size
        if pieces:
            self._wake()

    def _wake(self) -> None:
        for waiter in self.waiters:
            waiter.set()


class Feeds:
    """The feeds of one login. Each runs while a stream follows it."""

    def __init__(
        self, settings: Mapping[str, object], decoder: RecordDecoder, ports: HostPorts
    ) -> None:
        self.settings, self.decoder, self._ports = settings, decoder, ports
        self._parsed = consumer_settings(settings, {})
        self.bootstrap = ",".join(format_address(*each) for each in self._parsed.addresses)
        self._config = replace(_FETCH, client_rack=self._parsed.config.client_rack)
        self.cluster = self._new_cluster()
        """For short requests. A feed has its own connections, since its fetches wait for records."""
        self.turns = asyncio.Semaphore(limits.CATCHING_UP)
        self._current: dict[Source, Feed] = {}
        self.tasks: dict[Feed, asyncio.Task[None]] = {}

    def _new_cluster(self) -> Cluster:
        return Cluster(self._ports, self._parsed.addresses, self._parsed.client)

    def is_followed(self, source: Source) -> bool:
        """Whether the source already has a running feed."""
        return source in self._current and not self._current[source].has_ended

    def follow(self, source: Source, ends: dict[int, int], waiter: asyncio.Event) -> Feed:
        """Return the topic's feed, which begins at `ends` if it is new."""
        if not self.is_followed(source):
            feed = self._current[source] = Feed(source, dict(ends))
            config = replace(self._config, sessions=True)
            self.tasks[feed] = asyncio.create_task(
                feed.run(self._new_cluster(), config, self.decoder)
            )
            self.tasks[feed].add_done_callback(lambda _: self.tasks.pop(feed))
        self._current[source].waiters.add(waiter)
        return self._current[source]

    def leave(self, feed: Feed, waiter: asyncio.Event) -> None:
        """Undo `follow`."""
        feed.waiters.discard(waiter)
        if not feed.waiters:
            if self._current.get(feed.source) is feed:
                del self._current[feed.source]
            if not feed.has_ended and feed in self.tasks:
                self.tasks[feed].cancel()

    async def catch_up(self, feed: Feed, positions: dict[int, int]) -> list[Piece]:
        """Fetch once from positions that have records after them. Raises the client's errors.

        The login's turn is given back before a wait for the registry, which other topics don't need.
        """
        async with feed.turns:
            await self.turns.acquire()
            with ExitStack() as turn:
                turn.callback(self.turns.release)
                config = replace(self._config, fetch_max_wait_ms=0)
                reader = Reader(self.cluster, config, self.decoder, feed.source, positions)
                try:
                    return await reader.read(_TURN_MS, on_registry=turn.close)
                finally:
                    await reader.fetcher.close()

    async def close(self) -> None:
        """Disconnect, after the streams have ended."""
        await asyncio.gather(*self.tasks.values(), return_exceptions=True)
        await self.cluster.close()

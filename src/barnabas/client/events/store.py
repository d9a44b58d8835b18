"""An event store whose values are bytes: opens the topic, pages reads and settles lost responses.

The leader recognises an append's id, so an attempt can simply be sent again. A leader of release 0.7
does not. There the client reads the key and looks for the id itself: before an append with the
caller's id, if the user may read, and after a conflict that an earlier attempt may have caused.
"""

from collections.abc import AsyncIterator, Iterable
from functools import partial
from typing import Any, Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.topics import NewTopic
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, is_denial
from barnabas.client.events.channel import NO_STORES, Call, PartitionChannel, check_support
from barnabas.client.events.encoding import Change, Slice, as_count, as_name, other_events
from barnabas.client.events.records import (
    Appended,
    Conflict,
    History,
    OutcomeUnknown,
    StoredEvent,
)
from barnabas.client.producer.partitioner import HASHES
from barnabas.records.batch import crc_valid, iter_batches
from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.records.record import Record, decode_columns, read_records
from barnabas.wire import events as wire
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

MAX_BYTES: Final = 8_000_000
MAX_ITEMS: Final = 89_000
"""The limits of an append. A node closes the connection at a request that is a little larger."""
_MAX_INFLATED_BYTES: Final = 256 << 20


class Layout(NamedTuple):
    """Whether to create a missing store, and how. None stands for the default."""

    create: bool
    partitions: int | None
    replication_factor: int | None


class Outcome(NamedTuple):
    """A successful append, or the first result of a repeat.

    `earlier` is set if the caller must judge whether a repeat has the same events. It has each key's
    events with the id, or is empty if the user may not read them.
    """

    appended: dict[str | bytes, Appended]
    earlier: list[History] | None = None


class RawStore:
    """One topic, by its id. A topic that is created again has other versions, and is refused."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.cluster, self.topic = cluster, topic
        self.topic_id, self.partitions = b"", 0
        self._appends: list[PartitionChannel] = []
        self._reads: list[PartitionChannel] = []

    async def open(self, layout: Layout) -> None:
        """Find or create the topic, and ask a leader whether it is a store, or can become one."""
        deadline_ms = self._deadline(None)
        try:
            await self.cluster.topic(self.topic)
        except KafkaError as error:
            if is_denial(error):
                rights = "Read or Write on it" + ", and Create if it is new" * layout.create
                text = f"the event store {self.topic}; the user needs {rights}"
                raise KafkaError(error.code, text) from None
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION or not layout.create:
                raise
            await self._create(layout.partitions or 1, layout.replication_factor or -1)

        left_ms = partial(self._left_ms, deadline_ms)

        async def ask() -> wire.EventsResponse:
            await self.close()
            self.topic_id = (await self.cluster.topic(self.topic, timeout_ms=left_ms())).id
            request = wire.EventsRequest(self.topic_id)
            if layout.create:
                request.new_partitions = layout.partitions or 1
                request.new_replicas = layout.replication_factor or 0
            self._reads = [PartitionChannel(self.cluster, self.topic, self.topic_id, 0)]
            response: wire.EventsResponse = await self._reads[0].run(Call(request), deadline_ms)
            return response

        self.partitions = count = (await self.cluster.repeating(ask, left_ms())).partitions
        if layout.partitions not in (None, count):
            raise ValueError(f"partitions: {self.topic} has {count}, and that cannot change")
        channel = partial(PartitionChannel, self.cluster, self.topic, self.topic_id)
        self._appends = list(map(channel, range(count)))
        self._reads += map(channel, range(1, count))

    async def _create(self, partitions: int, factor: int) -> None:
        check_support(await self.cluster.any_connection())
        new = NewTopic(self.topic, partitions, factor, {**wire.KEEP, wire.CONFIG: str(partitions)})
        try:
            await Admin.over(self.cluster).create_topics([new], if_not_exists=True)
        except AdminError as failed:
            error = failed.failures[self.topic]
            if not isinstance(error, KafkaError):
                raise error from None
            code, why = error.code, error.message or error.code.name
            if is_denial(error):
                why = "the user needs Create on it"
            elif code == ErrorCode.INVALID_CONFIG and wire.CONFIG in why and "topic config" in why:
                code, why = ErrorCode.UNSUPPORTED_VERSION, f"the controller {NO_STORES}"
            text = f"the event store {self.topic} does not exist, and can't be created: {why}"
            raise KafkaError(code, text) from None

    async def close(self) -> None:
        """Fail the calls in progress, and close the store's own connections."""
        for channel in (*self._appends, *self._reads):
            await channel.close()

    def _deadline(self, timeout_ms: int | None) -> int:
        if timeout_ms is None:
            timeout_ms = self.cluster.config.api_timeout_ms
        return self.cluster.ports.clock.monotonic_ms() + as_count("timeout_ms", timeout_ms)

    def _left_ms(self, deadline_ms: int) -> int:
        return max(deadline_ms - self.cluster.ports.clock.monotonic_ms(), 0)

    def _partition(self, key: bytes) -> int:
        return 0 if self.partitions == 1 else HASHES["default"].one(key) % self.partitions

    async def append(
        self, changes: list[Change], id: str | None, timeout_ms: int | None
    ) -> Outcome:
        """Store serialized changes. Raises as `EventStore.append` does."""
        if len(changes) > 1 and self.partitions > 1:
            raise ValueError("only a store with one partition can append to several keys at once")
        if id is not None and not isinstance(id, str):
            raise TypeError(f"id: expected a str, not {type(id).__name__}")
        is_given, deadline_ms = id is not None, self._deadline(timeout_ms)
        id = self.cluster.ports.random.bytes(12).hex() if id is None else id
        call, partition = _call(changes, id), self._partition(as_name("key", changes[0].key))
        call.needs_ids = is_given
        try:
            while (result := await self._appends[partition].run(call, deadline_ms)) is None:
                # If the append then succeeds, these were all the events of its keys.
                before = [Slice(1, change.expected) for change in changes]
                try:
                    if outcome := await self._find(changes, before, id, deadline_ms):
                        return outcome
                except KafkaError as error:
                    if not is_denial(error):
                        raise
                call.needs_ids = False
        except (KafkaError, ClientError) as error:
            if call.unanswered:
                raise OutcomeUnknown(id, error) from error
            raise
        if result.offsets:
            return await self._repeat(changes, result, partition, deadline_ms)
        if result.offset >= 0:
            appended, offset = {}, result.offset
            for key, expected, events in changes:
                appended[key] = Appended(expected + len(events), partition, offset)
                offset += len(events)
            return Outcome(appended)
        versions = list(zip(changes, result.versions, strict=True))
        is_passed = any(actual > change.expected for change, actual in versions)
        if call.may_arrive and not is_passed:
            raise OutcomeUnknown(id, "a delayed attempt may yet find the version that it expects")
        if is_passed and not call.api_version and (call.unanswered or is_given):
            after = [Slice(each.expected + 1, actual - each.expected) for each, actual in versions]
            try:
                if outcome := await self._find(changes, after, id, deadline_ms):
                    return outcome
            except (KafkaError, ClientError) as error:
                raise OutcomeUnknown(id, error) from error
        change, actual = next(each for each in versions if each[0].expected != each[1])
        raise Conflict(change.key, change.expected, actual)

    async def _repeat(
        self, changes: list[Change], result: wire.AppendResult, partition: int, deadline_ms: int
    ) -> Outcome:
        """Return the first result of an id. If the leader found other bytes, add its events."""
        appended, earlier = {}, list[History]()
        for change, version, offset in zip(changes, result.versions, result.offsets, strict=True):
            if not version:
                raise other_events(change.key)
            appended[change.key] = Appended(version, partition, offset)
        try:
            for key, _, events in changes if result.differs else ():
                part = Slice(appended[key].version + 1 - len(events), len(events))
                earlier.append(await self.read(key, part, self._left_ms(deadline_ms)))
        except KafkaError as error:
            if not is_denial(error):
                raise
            earlier = []
        return Outcome(appended, earlier if result.differs else None)

    async def _find(
        self, changes: list[Change], parts: list[Slice], id: str, deadline_ms: int
    ) -> Outcome | None:
        """Look for the first append with `id` in a part of each key's history."""
        appended, earlier = {}, []
        for (key, _, events), (first, count) in zip(changes, parts, strict=True):
            earlier.append(own := History())
            if count > 0:
                # An append that begins in the part may end after it.
                part = Slice(first, count + len(events))
                async for page in self.pages(key, part, self._left_ms(deadline_ms)):
                    own += (each for each in page if each.id == id)
            if own:
                own[:] = (each for each in own if each.timestamp == own[0].timestamp)
                appended[key] = Appended(own[-1].version, own[0].partition, own[0].offset)
        return Outcome(appended, earlier) if appended else None

    async def read(self, key: object, part: Slice, timeout_ms: int | None) -> History:
        """Read a key's events. Raises as `EventStore.read` does."""
        history = History()
        async for page in self.pages(key, part, timeout_ms):
            history += page
            history.version = page.version
        return history

    async def pages(
        self, key: object, part: Slice, timeout_ms: int | None
    ) -> AsyncIterator[History]:
        """Yield the events of each response. The first fixes the version, and so the last event."""
        name, deadline_ms, (first, count) = as_name("key", key), self._deadline(timeout_ms), part
        channel, version = self._reads[self._partition(name)], None
        while version is None or count > 0:
            call = Call(wire.Read(name, first, min(count, wire.READ_EVENTS)), len(name))
            result: wire.ReadResult = await channel.run(call, deadline_ms)
            if version is None:
                version = result.version
                first = first if first > 0 else max(version + 1 + first, 1)
                count = min(count, version + 1 - first)
            elif result.version < version:
                raise ClientError(f"{self.topic} lost events of the key {key!r} during the read")
            page = _events(channel.name, name, first, result, call.api_version)
            page.version, first, count = version, first + len(page), count - len(page)
            yield page


def _call(changes: list[Change], id: str) -> Call:
    """Build an append, and weigh it. Each item takes up to 16 bytes beyond its contents."""
    append, size, items = wire.Append(as_name("id", id)), wire.KEY_BYTES, 1
    for key, expected, events in changes:
        append.changes.append(change := wire.Change(as_name("key", key), expected))
        size, items = size + len(change.key), items + 1
        for value, headers in events:
            change.events.append(event := wire.NewEvent(value))
            size, items = size + len(value or b""), items + 1 + len(headers)
            for name, content in headers:
                event.headers.append(wire.Header(name, content))
                size += len(name.encode()) + len(content or b"")
                if len(name.encode()) > 0x7FFF:
                    raise ValueError("headers: a name has more than 32,767 bytes")
    if len({each.key for each in append.changes}) < len(changes):
        raise ValueError("changes: a key is given both as a str and as bytes")
    if (size := size + 16 * items) > MAX_BYTES or items > MAX_ITEMS:
        limits = f"{MAX_BYTES:,} bytes, and {MAX_ITEMS:,} events and headers"
        raise KafkaError(ErrorCode.MESSAGE_TOO_LARGE, f"an append may have at most {limits}")
    return Call(append, size, items)


def _events(
    name: TopicPartition, key: bytes, first: int, result: wire.ReadResult, api_version: int
) -> History:
    """Decode a key's events, and check their CRC, key and version."""
    found, partition, new = History(), name[1], tuple.__new__
    try:
        records = _records(result) if api_version else _records_of_batches(result)
    except (CorruptRecord, InflateLimit) as error:
        raise ClientError(
            f"{name[0]}-{partition}: the key {key!r} can't be read: {error}"
        ) from None
    for version, (offset, time, its_key, value, headers) in enumerate(records, first):
        marks = dict(headers)
        if its_key != key or marks.get(wire.VERSION_HEADER) != b"%d" % version:
            break
        id = marks.get(wire.ID_HEADER)
        is_bare = id and len(headers) == 2
        own = () if is_bare else tuple(h for h in headers if h[0] not in wire.STORE_HEADERS)
        text = id.decode("utf-8", "replace") if id else ""
        found.append(new(StoredEvent, (version, value, own, text, partition, offset, time)))
    if len(found) < len(result.offsets):
        what = f"version {first + len(found)} of the key {key!r}"
        raise ClientError(
            f"{name[0]}-{partition}: {what} is not at offset {result.offsets[len(found)]}"
        )
    return found


def _records(result: wire.ReadResult) -> Iterable[tuple[Any, ...]]:
    """The fields of a `Record` for each of a result's events."""
    if crc32c(result.records) != result.crc:
        raise CorruptRecord("the response has a wrong checksum")
    _, _, keys, values, headers = decode_columns(result.records, len(result.offsets))
    return zip(result.offsets, result.timestamps, keys, values, headers, strict=False)


def _records_of_batches(result: wire.ReadResult) -> Iterable[tuple[Any, ...]]:
    """Like `_records`, for the whole batches that a leader of release 0.7 sends."""
    data, wanted, found = result.records, set(result.offsets), list[Record]()
    for at, header in iter_batches(data):
        if not crc_valid(data, at, header.size):
            raise CorruptRecord("a batch has a wrong checksum")
        found += (
            r for r in read_records(data, at, limit=_MAX_INFLATED_BYTES) if r.offset in wanted
        )
    return found

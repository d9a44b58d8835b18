"""An event store whose values are bytes: opens the topic, pages reads and settles lost responses.

The leader keeps no state for retries. An earlier attempt of an append can only have been stored
right after the expected version. So if there may have been one, a conflict is not yet believed:
the events at that place are read, and their id tells whose they are.
"""

from collections.abc import AsyncIterator
from typing import Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.topics import NewTopic
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, is_denial
from barnabas.client.events.channel import NO_STORES, Call, PartitionChannel, check_support
from barnabas.client.events.encoding import Change, Slice, as_count, as_name
from barnabas.client.events.records import (
    Appended,
    Conflict,
    History,
    OutcomeUnknown,
    StoredEvent,
)
from barnabas.client.fetching.runs import Run, find_runs
from barnabas.client.producer.partitioner import HASHES
from barnabas.wire import events as wire
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

MAX_BYTES: Final = 8_000_000
MAX_ITEMS: Final = 89_000
"""The limits of an append. A node closes the connection at a request that is a little larger."""
_MAX_INFLATED_BYTES: Final = 256 << 20
_MARKS: Final = (wire.VERSION_HEADER, wire.ID_HEADER)


class Layout(NamedTuple):
    """Whether to create a missing store, and how. None stands for the default."""

    create: bool
    partitions: int | None
    replication_factor: int | None


class Outcome(NamedTuple):
    """A successful append. If it was a repeat, `earlier` has each key's events with its id."""

    appended: dict[str | bytes, Appended]
    earlier: list[History] | None = None


class RawStore:
    """One topic, by its id. A topic that is created again has other versions, and is refused."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.cluster, self.topic = cluster, topic
        self.topic_id, self.partitions = b"", 0
        self._channels: list[PartitionChannel] = []

    async def open(self, layout: Layout) -> None:
        """Find or create the topic, and ask a leader whether it is a store."""
        deadline_ms = self._deadline(None)
        try:
            await self.cluster.topic(self.topic)
        except KafkaError as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION or not layout.create:
                raise
            await self._create(layout.partitions or 1, layout.replication_factor or -1)

        def left_ms() -> int:
            return deadline_ms - self.cluster.ports.clock.monotonic_ms()

        async def ask() -> wire.EventsResponse:
            await self.close()
            self.topic_id = (await self.cluster.topic(self.topic, timeout_ms=left_ms())).id
            self._channels = [PartitionChannel(self.cluster, self.topic, self.topic_id, 0)]
            response: wire.EventsResponse = await self._channels[0].run(Call(None), deadline_ms)
            return response

        self.partitions = count = (await self.cluster.repeating(ask, left_ms())).partitions
        if layout.partitions not in (None, count):
            raise ValueError(f"partitions: {self.topic} has {count}, and that cannot change")
        for index in range(1, count):
            self._channels.append(PartitionChannel(self.cluster, self.topic, self.topic_id, index))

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
        for channel in self._channels:
            await channel.close()

    def _deadline(self, timeout_ms: int | None) -> int:
        if timeout_ms is None:
            timeout_ms = self.cluster.config.api_timeout_ms
        return self.cluster.ports.clock.monotonic_ms() + as_count("timeout_ms", timeout_ms)

    def _channel(self, key: bytes) -> PartitionChannel:
        index = 0 if self.partitions == 1 else HASHES["default"].one(key) % self.partitions
        return self._channels[index]

    async def append(
        self, changes: list[Change], id: str | None, timeout_ms: int | None
    ) -> Outcome:
        """Store serialized changes. Raises as `EventStore.append` does."""
        if len(changes) > 1 and self.partitions > 1:
            raise ValueError("only a store with one partition can append to several keys at once")
        if id is not None and not isinstance(id, str):
            raise TypeError(f"id: expected a str, not {type(id).__name__}")
        may_be_repeat, deadline_ms = id is not None, self._deadline(timeout_ms)
        id = self.cluster.ports.random.bytes(12).hex() if id is None else id
        call, channel = _call(changes, id), self._channel(as_name("key", changes[0].key))
        try:
            result: wire.AppendResult = await channel.run(call, deadline_ms)
        except (KafkaError, ClientError) as error:
            if call.unanswered:
                raise OutcomeUnknown(id, error) from error
            raise
        if result.offset >= 0:
            appended, offset = {}, result.offset
            for key, expected, events in changes:
                appended[key] = Appended(expected + len(events), channel.name[1], offset)
                offset += len(events)
            return Outcome(appended)
        versions = list(zip(changes, result.versions, strict=True))
        is_passed = any(actual > change.expected for change, actual in versions)
        if call.may_arrive and not is_passed:
            raise OutcomeUnknown(id, "a delayed attempt may yet find the version that it expects")
        may_be_stored = is_passed and (call.unanswered or may_be_repeat)
        if may_be_stored and (outcome := await self._find(changes, id, deadline_ms)):
            return outcome
        change, actual = next(each for each in versions if each[0].expected != each[1])
        raise Conflict(change.key, change.expected, actual)

    async def _find(self, changes: list[Change], id: str, deadline_ms: int) -> Outcome | None:
        """Look for an earlier attempt of an append, in the only place where it can be."""
        appended, earlier = {}, []
        for key, expected, events in changes:
            left_ms = max(deadline_ms - self.cluster.ports.clock.monotonic_ms(), 0)
            try:
                found = await self.read(key, Slice(expected + 1, len(events)), left_ms)
            except (KafkaError, ClientError) as error:
                raise OutcomeUnknown(id, error) from error
            earlier.append(own := History(each for each in found if each.id == id))
            if own:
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
        channel, version = self._channel(name), None
        while version is None or count > 0:
            call = Call(wire.Read(name, first, min(count, wire.READ_EVENTS)), len(name))
            result: wire.ReadResult = await channel.run(call, deadline_ms)
            if version is None:
                version = result.version
                first = first if first > 0 else max(version + 1 + first, 1)
                count = min(count, version + 1 - first)
            elif result.version < version:
                raise ClientError(f"{self.topic} lost events of the key {key!r} during the read")
            page = _events(channel.name, name, first, result) if result.offsets else History()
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


def _events(name: TopicPartition, key: bytes, first: int, result: wire.ReadResult) -> History:
    """Pick a key's events from whole batches, and check their CRC, key and version."""
    runs: list[Run] = []
    find_runs(runs, name, result.records, result.offsets[0], [])
    found, offsets = History(), result.offsets
    while runs:
        unpacked = runs[0].unpack(_MAX_INFLATED_BYTES)
        rest, records = runs[0].after(unpacked), unpacked.records
        runs[:1] = [] if rest is None else [rest]
        for offset in offsets[len(found) :]:
            at, version = records.find(offset), first + len(found)
            if at == records.count or records.string(at, True) != key:
                break
            marks = dict(headers := records.headers_of(at))
            if marks.get(wire.VERSION_HEADER) != b"%d" % version:
                break
            own = () if tuple(marks) == _MARKS else tuple(h for h in headers if h[0] not in _MARKS)
            id = (marks.get(wire.ID_HEADER) or b"").decode("utf-8", "replace")
            value, time = records.string(at, False), records.timestamp(at)
            found.append(
                tuple.__new__(StoredEvent, (version, value, own, id, name[1], offset, time))
            )
    if len(found) < len(offsets):
        what = f"version {first + len(found)} of the key {key!r}"
        raise ClientError(f"{name[0]}-{name[1]}: {what} is not at offset {offsets[len(found)]}")
    return found

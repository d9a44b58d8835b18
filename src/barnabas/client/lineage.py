"""Checks whether a stored position in a partition is still valid, on Barnabas or Apache Kafka.

An offset may refer to different records after two kinds of event. A restore from a backup gives the
topic a new id. A rollback, in which a broker starts on an older copy of its disk, keeps the id.
Either event is recorded as a *departure*, and the offset from which the log differs is its *point
of departure*. The departures of restores form the cluster's *lineage*. `wire.lineage` defines these
terms and has the rules; this module fetches the evidence.

The lineage topic is read only for a position whose topic id is not the current one, so ordinary use
needs no permission on that topic.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from barnabas import __version__
from barnabas.client.admin.api import Admin
from barnabas.client.admin.blocking_base import BlockingAdmin
from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, broker_error, is_denial, only
from barnabas.client.fetching.offsets import list_offsets
from barnabas.records.batch import iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import Record, read_records
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import (
    COPY_ID,
    LINEAGE_TOPIC,
    ROLLBACK_EPOCHS,
    ROLLBACKS,
    Departure,
    Kinship,
    Lineage,
    Position,
    Verdict,
)
from barnabas.wire.messages import offset_for_leader_epoch_request as epochs
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.offset_for_leader_epoch_response import OffsetForLeaderEpochResponse
from barnabas.wire.private_tags import CLOCK, CLOCK_READING, encode_tag, find_tag

if TYPE_CHECKING:
    from barnabas.client.producer.blocking import Producer

_BROKER_WAIT_S: Final = 5
_CLOCK_READINGS: Final = 3
"""How often a broker's clock is read at most.

Network delay hides part of a clock skew, so the largest skew of several readings is used.
"""
_INFLATE_LIMIT: Final = 128 << 20


class _Fetched(NamedTuple):
    """The records of some batches, the offset to fetch next, and the offsets of transaction markers."""

    records: list[Record]
    next_offset: int
    markers: list[int]


async def locate(admin: Admin, topic: str, position: Position) -> Verdict:
    """Check `position` against the current log of `topic`. Raises the admin client's errors.

    The verdict says whether the position is valid, and where to resume.

    Example:
        verdict = await locate(admin, "orders", Position(stored_topic_id, 0, 42))
    """
    name = (topic, position.partition)
    described = (await admin.describe_topics([topic]))[topic]
    current, lineage, hint = uuids.to_text(described.id), Lineage(), ""
    if not any(described.id):  # Kafka before 2.8 has no topic ids
        position = position._replace(history=current)
    if position.history != current:
        # The topic may have been restored. A restore changes the leader epoch, and the result of
        # the lookup by timestamp (`position.lookup`), so ignore both.
        position = position._replace(lookup=None, leader_epoch=None)
        try:
            lineage = await read_lineage(admin)
        except KafkaError as error:
            if not is_denial(error):
                raise
            hint = f" (if it was restored, give this user Read on the topic {LINEAGE_TOPIC})"
    verdict = lineage.locate(position, current)
    if verdict.kinship is not Kinship.OURS:
        return verdict._replace(reason=verdict.reason + hint)
    end, epoch = 0, -1
    if position.partition < len(described.partitions):
        end, _, epoch = (await admin.list_offsets({name: OffsetSpec.LATEST}))[name]
    if position.offset > end:
        _, written = await _epoch_end(admin._calls().cluster, name, epoch) if epoch >= 0 else (0, 0)
        if position.valid_ms is None or position.offset > written:
            return Verdict(Kinship.FOREIGN, None, f"the partition ends at offset {end}")
        # The record before the position was written with acks=1 and is not committed yet. It can't
        # be fetched, so skip the check of its timestamp.
        position = position._replace(timestamp_ms=None)
    if 0 <= epoch < (position.leader_epoch or 0):
        return Verdict(Kinship.FOREIGN, None, f"the log was rolled back to leader epoch {epoch}")
    reason = await _rolled_back(admin, name, position) if position.offset > 0 else ""
    return Verdict(Kinship.FOREIGN, None, reason) if reason else verdict


async def _rolled_back(admin: Admin, name: tuple[str, int], position: Position) -> str:
    """Return evidence, as text, that a rollback replaced records below the position, or ""."""
    cluster, lacks_epoch = admin._calls().cluster, False
    if position.leader_epoch is not None:
        epoch, first = await _epoch_end(cluster, name, position.leader_epoch)
        lacks_epoch = 0 <= epoch < position.leader_epoch
        if 0 <= first < position.offset:
            return f"the log was rolled back or truncated, and differs from offset {first} on"
    if position.timestamp_ms is not None:
        try:
            return await _replaced(admin, name, position.offset - 1, position.timestamp_ms)
        except CorruptRecord:  # for example, a message format from before Kafka 0.11
            pass
        except KafkaError as error:
            # A client that only writes may lack the Read permission.
            if position.valid_ms is None or not is_denial(error):
                raise
    if await _lookup_differs(admin, name, position):
        return f"the log was rolled back, and has other timestamps below offset {position.offset}"
    if position.valid_ms is None:
        return ""
    for each in await read_rollbacks(admin):
        if each.noticed_ms > position.valid_ms:
            first = await _point_of_departure(cluster, name, each)
            if 0 <= first < position.offset:
                return f"offset {first} was written after a broker started on a copy of its disk"
            if lacks_epoch and first >= 0 and each.may_have_lost(position.valid_ms):
                return "a broker has started on a copy of its disk that never had those records"
    return ""


async def lost_to_rollbacks(
    cluster: Cluster, positions: Sequence[tuple[str, Position]]
) -> list[tuple[str, Position]]:
    """Return the (topic, position) pairs that lie past a recorded rollback's point of departure.

    Only rollbacks that were noticed after a position's `valid_ms`, a time at which it was still
    valid, count. Its other optional fields are not used. If there has never been a rollback, this
    costs one request.
    """
    if positions:
        await cluster.retrying(lambda: cluster.refresh(sorted({topic for topic, _ in positions})))
    if all(cluster.metadata.leader_epoch(t, at.partition) < ROLLBACK_EPOCHS for t, at in positions):
        return []
    return [
        (topic, at)
        for each in await _rollbacks(cluster)
        for topic, at in positions
        if each.noticed_ms > (at.valid_ms or 0)
        and cluster.metadata.leader_epoch(topic, at.partition) > each.leader_epoch
        and 0 <= await _point_of_departure(cluster, (topic, at.partition), each) < at.offset
    ]


async def _point_of_departure(cluster: Cluster, name: tuple[str, int], rollback: Departure) -> int:
    """Return the first offset written after a rollback, or -1 if the partition is unaffected."""
    if rollback.leader_epoch >= 0:
        return (await _epoch_end(cluster, name, rollback.leader_epoch))[1]
    return (await list_offsets(cluster, {name: rollback.noticed_ms}))[name].offset


async def _epoch_end(cluster: Cluster, name: tuple[str, int], epoch: int) -> tuple[int, int]:
    """Return the log's latest leader epoch up to `epoch`, and the end offset of that epoch.

    Both are -1 if the leader does not report them.
    """
    topic, index = name
    wanted = epochs.OffsetForLeaderTopic(topic, [epochs.OffsetForLeaderPartition(index, -1, epoch)])
    request = epochs.OffsetForLeaderEpochRequest(-1, [wanted])

    async def attempt() -> tuple[int, int]:
        await cluster.refresh([topic])
        node = await cluster.leader(topic, index)
        response = await cluster.ask(request, OffsetForLeaderEpochResponse, node=node)
        api = "OffsetForLeaderEpoch"
        part = only(only(response.topics, api).partitions, api)
        if part.error_code:
            raise broker_error(part.error_code, f"{topic}-{index}", "Describe")
        return part.leader_epoch, part.end_offset

    try:
        return await cluster.retrying(attempt)
    except KafkaError as error:
        # Kafka before 2.3 serves this request only to brokers.
        if error.code is not ErrorCode.UNSUPPORTED_VERSION and not is_denial(error):
            raise
        return -1, -1


async def _lookup_differs(admin: Admin, name: tuple[str, int], position: Position) -> bool:
    """Whether repeating a lookup by timestamp contradicts its earlier result, `position.lookup`.

    Retention and compaction can only move the result to a later offset. A later offset is therefore
    evidence of a rollback only if neither of them can have removed the record that was found
    earlier.
    """
    if position.lookup is None or position.timestamp_ms is None:
        return False
    offset, _ = position.lookup
    found = (await admin.list_offsets({name: position.timestamp_ms}))[name]
    if 0 <= found.offset <= offset:
        return (found.offset, found.timestamp) != position.lookup
    if (await admin.list_offsets({name: OffsetSpec.EARLIEST}))[name].offset > offset:
        return False
    topic = ConfigResource(ResourceType.TOPIC, name[0])
    try:
        policy = (await admin.describe_configs([topic]))[topic].get("cleanup.policy")
    except AdminError as error:
        if not all(map(is_denial, error.failures.values())):
            raise
        return False
    return policy is not None and policy.value == "delete"


async def _replaced(admin: Admin, name: tuple[str, int], offset: int, timestamp: int) -> str:
    """Return evidence, as text, that a rollback removed the record with this offset and timestamp.

    Returns "" if there is none.
    """
    records, _, markers = await _fetch(admin._calls().cluster, name, offset, 1)
    found = [each.timestamp for each in records if each.offset == offset]
    if offset in markers or found not in ([], [timestamp]):
        return f"the log was rolled back, and has another record at offset {offset}"
    compacted = not found and (records or markers)
    for each in await read_rollbacks(admin) if compacted else ():
        survived = any(r.offset > offset and r.timestamp < each.noticed_ms for r in records)
        if each.may_have_lost(timestamp) and not survived:
            return f"a broker has started on a copy of its disk since, and lacks offset {offset}"
    return ""


def locate_blocking(admin: BlockingAdmin, topic: str, position: Position) -> Verdict:
    """Call `locate` with a `barnabas.sync.Admin`."""
    return admin._call(lambda inner: locate(inner, topic, position))


async def read_lineage(admin: Admin) -> Lineage:
    """Read the departures of the cluster's restores. There are none if it was never restored.

    Raises `KafkaError` TOPIC_AUTHORIZATION_FAILED if the user may not read the lineage topic. A
    restore grants that permission to every user, so a secured cluster that was never restored also
    returns this error.
    """
    departures = []
    for value in (await read_entries(admin)).values():
        with suppress(msgspec.DecodeError, ValueError):  # the record is not a departure
            departures.append(msgspec.json.decode(value or b"", type=Departure))
    return Lineage(departures)


async def read_entries(
    admin: Admin, topic: str = LINEAGE_TOPIC
) -> dict[bytes | None, bytes | None]:
    """The last value of each key in the first partition of `topic`. Raises as `read_lineage` does."""
    cluster, name = admin._calls().cluster, (topic, 0)
    metadata = await cluster.retrying(lambda: cluster.refresh([topic]))
    code = only(metadata.topics, "Metadata").error_code
    if code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        return {}
    if code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        raise broker_error(code, f"topic {topic}", "Read")
    offset = (await admin.list_offsets({name: OffsetSpec.EARLIEST}))[name].offset
    end = (await admin.list_offsets({name: OffsetSpec.LATEST}))[name].offset
    entries: dict[bytes | None, bytes | None] = {}
    while offset < end:
        records, offset, _ = await _fetch(cluster, name, offset, 1 << 20)
        entries.update((record.key or record.value, record.value) for record in records)
    return entries


async def copy_ids(cluster: Cluster) -> set[str]:
    """Ask the brokers whether they run on a copy of another node's directory.

    Each one that does reports an id of its copy, and those ids are returned. Raises `ClientError`
    if no broker responds.
    """
    return {each.decode(errors="replace") for each in await _query_brokers(cluster, COPY_ID)}


async def read_rollbacks(admin: Admin) -> list[Departure]:
    """Return the rollbacks that the running brokers know of, with times on this machine's clock.

    Raises `ClientError` if no broker responds.
    """
    return await _rollbacks(admin._calls().cluster)


def read_rollbacks_blocking(admin: BlockingAdmin) -> list[Departure]:
    """Call `read_rollbacks` with a `barnabas.sync.Admin`."""
    return admin._call(read_rollbacks)


async def _rollbacks(cluster: Cluster) -> list[Departure]:
    found: list[Departure] = []
    for payload, skew_ms in sorted((await _query_brokers(cluster, ROLLBACKS)).items()):
        with suppress(msgspec.DecodeError, ValueError):
            recorded = msgspec.json.decode(payload, type=list[Departure])
            found += [each.shifted(skew_ms) for each in recorded]
    return found


def connections_opened(admin: BlockingAdmin, producer: Producer[bytes, bytes]) -> int:
    """Return the total number of connections that the two clients have opened.

    A rollback breaks all connections, so this number increases after one.
    """
    engine = producer._engine
    opened = 0 if engine is None else engine.cluster.connections_opened
    return opened + admin._admin._calls().cluster.connections_opened


async def _query_brokers(cluster: Cluster, tag: int) -> dict[bytes, int]:
    """Send ApiVersions with the tagged field `tag` to all brokers.

    Returns each distinct payload of the responses, mapped to the number of ms by which the local
    clock is ahead of that broker's.
    """
    found: dict[bytes, int] = {}
    request = ApiVersionsRequest("barnabas", __version__)
    request.unknown_tags = encode_tag(tag)

    async def ask(node: int | None) -> None:
        for _ in range(_CLOCK_READINGS):
            sent_ms = cluster.ports.clock.wall_ms()
            response = await cluster.ask(request, ApiVersionsResponse, node=node)
            skew_ms = _skew_ms(response, sent_ms, cluster.ports.clock.wall_ms())
            if payload := find_tag(response.unknown_tags, tag):
                found[payload] = max(found.get(payload, 0), skew_ms, key=abs)
            if not skew_ms:
                break

    await cluster.retrying(lambda: ask(None))
    with suppress(TimeoutError):
        async with asyncio.timeout(_BROKER_WAIT_S):
            await asyncio.gather(*map(ask, cluster.metadata.nodes), return_exceptions=True)
    return found


def _skew_ms(response: ApiVersionsResponse, sent_ms: int, received_ms: int) -> int:
    """Return the smallest clock skew that is consistent with the time in the broker's response.

    A response that is merely slow therefore gives 0.
    """
    reading = find_tag(response.unknown_tags, CLOCK) or b""
    if len(reading) != CLOCK_READING.size:
        return 0
    theirs_ms: int = CLOCK_READING.unpack(reading)[0]
    return min(max(theirs_ms, sent_ms), received_ms) - theirs_ms


async def _fetch(cluster: Cluster, name: tuple[str, int], offset: int, max_bytes: int) -> _Fetched:
    """Fetch the batches from `offset` on. The result is empty if the offset is out of range."""
    topic, index = name

    async def attempt() -> _Fetched:
        await cluster.refresh([topic])
        node = await cluster.leader(topic, index)
        wanted = FetchPartition(index, -1, offset, partition_max_bytes=max_bytes)
        topics = [FetchTopic(topic, cluster.metadata.topic_id(topic), [wanted])]
        request = FetchRequest(max_wait_ms=500, min_bytes=1, topics=topics)
        response = await cluster.ask(request, FetchResponse, node=node)
        part = only(only(response.responses, "Fetch").partitions, "Fetch")
        if part.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            return _Fetched([], offset + 1, [])
        if part.error_code:
            raise broker_error(part.error_code, f"{topic}-{index}", "Read")
        data = part.records or b""
        if not (batches := list(iter_batches(data))):
            raise ClientError(f"The leader of {topic}-{index} sends nothing at offset {offset}")
        places = (at for at, header in batches if not header.is_control)
        records = [r for at in places for r in read_records(data, at, limit=_INFLATE_LIMIT)]
        markers = [header.base_offset for _, header in batches if header.is_control]
        return _Fetched(records, max(batches[-1][1].next_offset, offset + 1), markers)

    return await cluster.retrying(attempt)

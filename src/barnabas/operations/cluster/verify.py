"""Reads every in-sync replica as a consumer would, and compares them.

This module fetches the batches and lines them up by offset. `replica_comparison.py` compares them.
The cluster keeps running meanwhile, so the comparison has to allow for new writes, retention and
compaction.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import Assignments, read_assignments
from barnabas.client.admin.configs import ConfigEntry, ConfigResource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.topic_pages import PartitionDescription, TopicDescription
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, error_code, only
from barnabas.client.fetching.offsets import EARLIEST, LATEST, offsets_request
from barnabas.operations.cluster.replica_comparison import (
    DAMAGED,
    DIFFERENT,
    MISSING,
    Difference,
    Differences,
    ExactComparison,
    KeyComparison,
    KeyShard,
    ReplicaBatch,
    dissenters,
    split_batches,
)
from barnabas.operations.cluster.state import all_topics, unseen_topics
from barnabas.operations.progress import Progress
from barnabas.placement.replicas import original_replicas
from barnabas.records.errors import CorruptRecord
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.fetch_response import FetchResponse, PartitionData
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse

AT_ONCE: Final = 8
FETCH_BYTES: Final = 1 << 20
ATTEMPTS: Final = 3
POLL_MS: Final = 100
#: How long an in-sync follower may take to learn the leader's high watermark.
CATCH_UP_MS: Final = 10_000
#: The most suspects that one pass over a compacted partition keeps in memory. A suspect is a key
#: whose last record is not on every replica. If there are more suspects, the keys are split into
#: shards, and each shard is compared separately.
MAX_SUSPECTS: Final = 250_000
#: Allowance for the difference between this machine's clock and the brokers'.
CLOCK_MARGIN_MS: Final = 600_000
#: The replica id that Kafka reserves for debugging tools. With it, a follower responds to
#: ListOffsets too.
DEBUGGING: Final = -2


class Verdict(NamedTuple):
    """The result for one partition.

    `compared` has the ids of the brokers that were compared. `skipped` says what could not be
    compared, and why.
    """

    topic: str
    partition: int
    compared: Sequence[int]
    differences: Sequence[Difference]
    skipped: str = ""


async def verify_topics(
    cluster: Cluster, names: Sequence[str], progress: Progress
) -> list[Verdict]:
    """Verify each partition of the named topics, or of all topics if `names` is empty.

    Raises `AdminError`.
    """
    admin = Admin.over(cluster)
    topics = (await admin.describe_topics(names)).values() if names else await all_topics(admin)
    if not names and (unseen := await unseen_topics(cluster)):
        progress.note(unseen)
    configs = await admin.describe_configs(
        [ConfigResource(ResourceType.TOPIC, topic.name) for topic in topics],
        ["cleanup.policy", "retention.ms", "retention.bytes"],
    )
    await cluster.refresh()
    assignments = await read_assignments(admin, topics)
    waiting = deque(
        (topic, each) for topic in assignments.topics.values() for each in topic.partitions
    )
    verdicts: list[Verdict] = []

    async def work(advance: Callable[[int], None]) -> None:
        while waiting:
            topic, partition = waiting.popleft()
            own = configs[ConfigResource(ResourceType.TOPIC, topic.name)]
            verdicts.append(await _verify(cluster, topic, partition, own, assignments))
            advance(1)

    with progress.counting("Comparing", len(waiting)) as advance:
        await asyncio.gather(*(work(advance) for _ in range(AT_ONCE)))
    return sorted(verdicts, key=lambda each: each[:2])


async def _verify(
    cluster: Cluster,
    topic: TopicDescription,
    partition: PartitionDescription,
    configs: Mapping[str, ConfigEntry],
    assignments: Assignments,
) -> Verdict:
    """Verify one partition.

    If a replica goes down or falls out of sync, start again with fresh metadata, up to `ATTEMPTS`
    times in all.
    """
    index, differences, reason = partition.partition, Differences(), ""
    for attempt in range(ATTEMPTS):
        try:
            if attempt:
                await cluster.ports.clock.sleep(attempt * 5 * POLL_MS)
                await cluster.refresh()
                admin = Admin.over(cluster)
                described = await admin.describe_topics([topic.name])
                assignments = await read_assignments(admin, described.values())
                found = assignments.topics[topic.name]
                if found.id != topic.id:
                    return Verdict(topic.name, index, (), (), "the topic was created anew")
                partition = found.partitions[index]
            if partition.leader < 0:
                raise ClientError("it has no leader")
            await _Check(cluster, topic, partition, differences).run(configs)
        except (KafkaError, ClientError, AdminError) as error:
            reason = f"not compared: {error}"
            if isinstance(error, KafkaError) and not error.code.retriable:
                break
        else:
            expected = original_replicas(assignments.replicas(topic.name, partition))
            behind = ", ".join(str(b) for b in expected if b not in partition.isr)
            reason = behind and f"not compared: the replica on broker {behind} is not in sync"
            return Verdict(topic.name, index, sorted(partition.isr), differences.found, reason)
    return Verdict(topic.name, index, (), differences.found, reason)


class _Check:
    """One attempt to compare the in-sync replicas of one partition."""

    def __init__(
        self,
        cluster: Cluster,
        topic: TopicDescription,
        partition: PartitionDescription,
        differences: Differences,
    ) -> None:
        self._cluster = cluster
        self._name = (topic.name, partition.partition)
        self._topic_id = topic.id
        self._leader = partition.leader
        self._differences = differences
        self._starts = dict.fromkeys(partition.isr, 0)
        self._committed = False

    async def run(self, configs: Mapping[str, ConfigEntry]) -> None:
        values = {name: entry.value or "" for name, entry in configs.items()}
        if "compact" in values["cleanup.policy"]:
            self._committed = True
            shards = [KeyShard()]
            while shards:
                shard = shards.pop()
                shards += [] if await self._compare_keys(shard) else shard.halves()
            return
        kept_since_ms, retention_ms = None, int(values["retention.ms"])
        if int(values["retention.bytes"]) < 0:
            now_ms = self._cluster.ports.clock.wall_ms() + CLOCK_MARGIN_MS
            kept_since_ms = -1 if retention_ms < 0 else now_ms - retention_ms
        comparison = ExactComparison(self._differences, self._leader, kept_since_ms)
        end = await self._offset(self._leader, LATEST)
        async for copies in self._aligned(end):
            comparison.take(copies, self._starts)
        comparison.finish(end, self._starts)

    async def _compare_keys(self, shard: KeyShard) -> bool:
        """Compare the last values of the keys in `shard`.

        Returns False if the shard has more than `MAX_SUSPECTS` suspects.

        During a pass, compaction may remove a record in favour of a newer one that lies beyond the
        end of that pass. So a key counts as different only if two passes find the same
        disagreement.
        """
        first = KeyComparison(self._differences, shard)
        async for copies in self._aligned(await self._offset(self._leader, LATEST)):
            first.take(copies, self._starts)
            if len(first.suspects) > MAX_SUSPECTS:
                return False
        before = await self._disputed(shard, first.suspects)
        for key, offsets in (await self._disputed(shard, set(before))).items():
            if offsets == before[key]:
                offset, detail = max(offsets.values()), "not the key's last value everywhere"
                self._differences.add(DIFFERENT, dissenters(offsets), offset, offset, detail)
        return True

    async def _disputed(self, shard: KeyShard, keys: set[int]) -> dict[int, dict[int, int]]:
        comparison = KeyComparison(self._differences, shard, keys)
        if keys:
            async for copies in self._aligned(await self._offset(self._leader, LATEST)):
                comparison.take(copies, self._starts)
        return comparison.disputed(self._starts)

    async def _aligned(self, end: int) -> AsyncIterator[dict[int, ReplicaBatch]]:
        """Read all replicas in step, and yield the copies of each batch below `end`, by broker.

        The log starts in `_starts` are refreshed before and after.
        """
        await self._read_starts()
        readers = {broker: self._batches(broker, end) for broker in self._starts}
        heads: dict[int, ReplicaBatch] = {}
        while True:
            for broker in [each for each in readers if each not in heads]:
                if (batch := await anext(readers[broker], None)) is None:
                    del readers[broker]
                else:
                    heads[broker] = batch
            if not heads:
                break
            first = min(batch.first for batch in heads.values())
            yield {b: heads.pop(b) for b in sorted(heads) if heads[b].first == first}
        await self._read_starts()

    async def _read_starts(self) -> None:
        for broker in self._starts:
            self._starts[broker] = await self._offset(broker, EARLIEST)

    async def _batches(self, broker: int, end: int) -> AsyncIterator[ReplicaBatch]:
        """Yield one broker's batches below `end`, waiting for a follower that is briefly behind."""
        clock, offset = self._cluster.ports.clock, self._starts[broker]
        deadline_ms = clock.monotonic_ms() + CATCH_UP_MS
        while offset < end:
            data, before = await self._fetch(broker, offset), offset
            if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                self._starts[broker] = await self._offset(broker, EARLIEST)
                offset = max(offset, self._starts[broker])
            elif data.error_code == ErrorCode.CORRUPT_MESSAGE:
                self._differences.add(DAMAGED, [broker], offset, offset, "it cannot be read")
                return
            elif data.error_code:
                raise KafkaError(error_code(data.error_code), f"reading from broker {broker}")
            self._starts[broker] = max(self._starts[broker], data.log_start_offset)
            aborted = [(a.producer_id, a.first_offset) for a in data.aborted_transactions or ()]
            try:
                for batch in split_batches(bytes(data.records or b""), aborted):
                    if batch.first >= end:
                        return
                    if batch.last >= offset:
                        yield batch
                        # A damaged batch's last offset cannot be trusted, so advance by only one.
                        offset = batch.last + 1 if batch.sound else max(offset, batch.first) + 1
                if offset == before and data.records:
                    raise CorruptRecord("the broker sends no whole batch")
            except CorruptRecord as error:
                self._differences.add(DAMAGED, [broker], offset, offset, str(error))
                return
            if offset > before:
                deadline_ms = clock.monotonic_ms() + CATCH_UP_MS
            elif (data.last_stable_offset if self._committed else data.high_watermark) >= end:
                return
            elif clock.monotonic_ms() < deadline_ms:
                await clock.sleep(POLL_MS)
            elif data.high_watermark >= end:
                detail = "the marker that ends this transaction"
                self._differences.add(MISSING, [broker], offset, offset, detail)
                return
            else:
                raise ClientError(f"broker {broker} does not catch up beyond offset {offset}")

    async def _fetch(self, broker: int, offset: int) -> PartitionData:
        topic, index = self._name
        wanted = FetchPartition(index, fetch_offset=offset, partition_max_bytes=FETCH_BYTES)
        request = FetchRequest(
            max_wait_ms=0,
            isolation_level=int(self._committed),
            topics=[FetchTopic(topic, self._topic_id, [wanted])],
        )
        response = await self._cluster.ask(request, FetchResponse, node=broker)
        return only(only(response.responses, "Fetch").partitions, "Fetch")

    async def _offset(self, broker: int, place: int) -> int:
        request = offsets_request({self._name: place}, self._committed, CATCH_UP_MS)
        if place == EARLIEST:
            request.replica_id = DEBUGGING
        response = await self._cluster.ask(request, ListOffsetsResponse, node=broker)
        found = only(only(response.topics, "ListOffsets").partitions, "ListOffsets")
        if found.error_code:
            raise KafkaError(error_code(found.error_code), f"reading from broker {broker}")
        return found.offset

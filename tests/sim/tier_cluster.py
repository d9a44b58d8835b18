"""Simulated brokers with the tiered partition `t-0`, and a client for it."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from barnabas.records.batch import BatchHeader, iter_batches
from barnabas.records.record import read_records
from barnabas.testing.sim import SimWorld
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import delete_records_request as trimming
from barnabas.wire.messages import list_offsets_request as listing
from barnabas.wire.messages import write_txn_markers_request as markers
from barnabas.wire.messages.delete_records_response import DeleteRecordsResponse
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from barnabas.wire.messages.write_txn_markers_response import WriteTxnMarkersResponse
from tests.backup.memory_store import MemoryObjectStore
from tests.server.other_broker import TOPIC, configure
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER, SimCluster
from tests.sim.replica_faults import Trio
from tests.sim.tier_store import SimStore, StoreFaults

SETTINGS = {
    "remote.log.storage.system.enable": "true",
    "barnabas.remote.url": "sim://bucket",
    "remote.log.manager.task.interval.ms": "300",
    "transaction.partition.verification.enable": "false",
    "auto.leader.rebalance.enable": "false",
    "broker.heartbeat.interval.ms": "500",
    "broker.session.timeout.ms": "1500",
    "replica.lag.time.max.ms": "1500",
    "replica.fetch.backoff.ms": "200",
    "unclean.leader.election.interval.ms": "500",
    "initial.broker.registration.timeout.ms": "600000",
    "log.cleaner.enable": "false",
}
TIERED = {
    "remote_storage_enable": "true",
    "local_retention_bytes": "1",
    "retention_ms": "-1",
    "file_delete_delay_ms": "100",
}
ABORT_KEY = b"\0\0\0\0"


class Read(NamedTuple):
    """A batch of one record. `hidden`: a read_committed consumer drops it."""

    header: BatchHeader
    key: bytes | None
    value: bytes
    hidden: bool


class Tiered(Trio):
    """`bucket` is what all brokers' `stores` lead to."""

    def __init__(self, world: SimWorld, cluster: SimCluster) -> None:
        super().__init__(world, cluster)
        self.bucket = MemoryObjectStore(world.host("client").ports.clock.wall_ms)
        self.stores = {m.id: SimStore(world, m.host, self.bucket) for m in cluster.brokers}
        for machine in cluster.brokers:
            machine.object_store = self.stores[machine.id]

    @property
    def leader(self):
        return self.sessions[self.state.leader]

    def set_faults(self, **faults) -> None:
        for store in self.stores.values():
            store.faults = StoreFaults(**faults)

    def keys(self, suffix: str = ".log") -> list[str]:
        """Without the brokers' heartbeats and marks."""
        keys = (k for k in self.bucket.objects if "/brokers/" not in k and "/seen/" not in k)
        return sorted(k for k in keys if k.endswith(suffix))

    async def create(self, replicas=None, **configs: str) -> None:
        await super().create(replicas or list(self.sessions), **TIERED | configs)

    async def alter(self, **configs: object) -> None:
        changes = {name.replace("_", "."): value for name, value in configs.items()}
        await configure(self.leader, TOPIC, "t", changes)

    async def offloaded(self, seconds: float = 30) -> None:
        """Wait until each replica has only its active segment."""

        def done() -> bool:
            return all(len(self.log(node).bases) == 1 for node in self.state.replicas)

        assert await self.cluster.until(done, seconds), "segments stay on the disk"

    async def offset(self, timestamp: int, node: int | None = None, timeout_ms: int = 0):
        """ListOffsets: the partition's answer."""
        topic = listing.ListOffsetsTopic("t", [listing.ListOffsetsPartition(0, -1, timestamp)])
        request = listing.ListOffsetsRequest(-2 if node else -1, 0, [topic], timeout_ms)
        answer = await self.sessions[node or self.state.leader].ask(request, ListOffsetsResponse)
        return answer.topics[0].partitions[0]

    async def trim(self, offset: int, node: int | None = None) -> int:
        part = trimming.DeleteRecordsPartition(0, offset)
        request = trimming.DeleteRecordsRequest([trimming.DeleteRecordsTopic("t", [part])], 500)
        answer = await self.sessions[node or self.state.leader].ask(request, DeleteRecordsResponse)
        return answer.topics[0].partitions[0].error_code

    async def delete(self) -> None:
        request = DeleteTopicsRequest([DeleteTopicState("t")], ["t"], 5000)
        answer = await self.sessions[1].ask(request, DeleteTopicsResponse)
        assert answer.responses[0].error_code == ErrorCode.NONE

    async def transact(self, producer: int, epoch: int, sequence: int, value: bytes):
        """A transactional record, without a coordinator."""
        session = self.leader
        who = {"producer_id": producer, "producer_epoch": epoch, "base_sequence": sequence}
        part = PartitionProduceData(0, session.batch(value, transactional=True, **who))
        request = ProduceRequest("x", -1, 1000, [TopicProduceData("t", bytes(16), [part])])
        return (await session.ask(request, ProduceResponse, 11)).responses[0].partition_responses[0]

    async def end(self, producer: int, epoch: int, *, commit: bool) -> int:
        topics = [markers.WritableTxnMarkerTopic("t", [0])]
        marker = markers.WritableTxnMarker(producer, epoch, commit, topics, 0)
        request = markers.WriteTxnMarkersRequest([marker])
        answer = await self.leader.ask(request, WriteTxnMarkersResponse, 1)
        return answer.markers[0].topics[0].partitions[0].error_code

    async def fetch(self, node: int, offset: int, **options) -> tuple[list[Read], int]:
        """One read_committed fetch: its batches and its error."""
        found = await self.sessions[node].fetch(
            "t", offset, version=13, replica_id=-2, isolation_level=1, **options
        )
        waiting = sorted((a.first_offset, a.producer_id) for a in found.aborted_transactions or ())
        aborting: set[int] = set()
        batches = []
        for position, header in iter_batches(found.records or b""):
            while waiting and waiting[0][0] <= header.last_offset:
                aborting.add(waiting.pop(0)[1])
            (record,) = read_records(found.records, position, limit=1 << 20)
            if header.is_control and record.key == ABORT_KEY:
                aborting.discard(header.producer_id)
            hidden = header.is_control or header.producer_id in aborting
            batches.append(Read(header, record.key, record.value, hidden))
        return batches, found.error_code

    async def read_all(self, node: int, **options) -> list[Read]:
        """From the log start to the last stable offset."""
        self.sessions[node].hang_up()
        offset, found = (await self.offset(-2, node)).offset, []
        end = self.broker(node).partitions.opened("t", 0).last_stable_offset
        patience = 10
        while offset < end:
            batches, error = await self.fetch(node, offset, **options)
            patience -= not batches
            assert patience, f"offset {offset} is lost on broker {node}: error {error}"
            await asyncio.sleep(0 if batches else 0.3)
            found += batches
            offset = batches[-1].header.next_offset if batches else offset
        return found

    async def values(self, node: int = 1, **options) -> list[bytes]:
        return [each.value for each in await self.read_all(node, **options) if not each.hidden]


def tiered(
    scenario: Callable[[Tiered], Awaitable[None]],
    settings: Mapping[str, str] | None = None,
    *,
    brokers: int = 1,
    seed: int = 1,
) -> SimWorld:
    """One node with both roles, or several brokers and a controller."""
    world = SimWorld(seed)
    roles = [BOTH] if brokers == 1 else [BROKER] * brokers + [CONTROLLER]
    cluster = SimCluster(world, roles, {**SETTINGS, **(settings or {})})

    async def main() -> None:
        brokers = Tiered(world, cluster)
        cluster.format()
        for machine in cluster.machines:
            machine.start()
        await cluster.healthy()
        await scenario(brokers)
        assert not cluster.violations
        for session in brokers.sessions.values():
            session.hang_up()
        for machine in cluster.machines:
            machine.kill()

    bugs: list[logging.LogRecord] = []

    def note(record: logging.LogRecord) -> bool:
        bugs.extend([record] if record.exc_info else [])
        return True

    logger = logging.getLogger("barnabas.server")
    logger.addFilter(note)
    try:
        world.run(main())
    finally:
        logger.removeFilter(note)
    assert not bugs, bugs[0].exc_info
    return world

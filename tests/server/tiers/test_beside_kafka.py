"""The same tiered log in Barnabas and in Apache Kafka with `LocalTieredStorage` gives the same answers."""

import asyncio
import time
from contextlib import closing

import pytest

from barnabas.admin import AdminError, NewTopic
from barnabas.client.config import ClientConfig
from barnabas.client.connection import Connection
from barnabas.host import open_ports
from barnabas.records.batch import iter_batches
from barnabas.records.builder import build_batch
from barnabas.sync import Admin
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import delete_records_request as trimming
from barnabas.wire.messages import incremental_alter_configs_request as altering
from barnabas.wire.messages import list_offsets_request as listing
from barnabas.wire.messages import produce_request as producing
from barnabas.wire.messages.delete_records_response import DeleteRecordsResponse
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.incremental_alter_configs_response import (
    IncrementalAlterConfigsResponse,
)
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse
from barnabas.wire.messages.produce_response import ProduceResponse
from tests.interop import outside
from tests.interop.kafka import HOST, BarnabasProcess, KafkaProcess
from tests.support.topics import create_topic
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.interop

BOTH = {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": "200",
    "log.retention.check.interval.ms": "200",
    "log.initial.task.delay.ms": "0",
    "remote.fetch.max.wait.ms": "20000",
}
ON = {"remote.storage.enable": "true"}
CONFIGS = [
    ON,
    ON | {"cleanup.policy": "compact"},
    ON | {"cleanup.policy": "compact,delete"},
    ON | {"retention.ms": "5000", "local.retention.ms": "6000"},
    ON | {"retention.ms": "5000", "local.retention.ms": "-1"},
    ON | {"retention.ms": "-1", "local.retention.ms": "-1"},
    ON | {"retention.bytes": "5000", "local.retention.bytes": "6000"},
    ON | {"retention.bytes": "5000", "local.retention.bytes": "5000"},
    ON | {"remote.log.copy.disable": "true"},
    ON | {"remote.log.copy.disable": "true", "local.retention.ms": "5000"},
    {"retention.ms": "5000", "local.retention.ms": "6000"},
]


class TieringKafka(KafkaProcess):
    def command(self) -> list[str]:
        command = super().command()
        command[command.index("-cp") + 1] += f":{outside.LOCAL_TIERS.need()}/*"
        return command


class Probe:
    """Raw requests about `t-0`."""

    def __init__(self, connection: Connection, now_ms: int, is_kafka: bool) -> None:
        self.ask, self.now_ms = connection.request, now_ms
        # On a busy machine, Kafka sometimes lets a search of its remote tier time out.
        self.attempts = 5 if is_kafka else 1

    async def produce(self, number: int) -> tuple:
        batch = build_batch([(None, bytes(300_000), self.now_ms + 10 * number, ())])
        part = producing.PartitionProduceData(0, bytes(batch))
        topic = producing.TopicProduceData("t", bytes(16), [part])
        request = producing.ProduceRequest(None, -1, 30_000, [topic])
        found = (await self.ask(request, ProduceResponse, version=11)).responses[0]
        (part,) = found.partition_responses
        return part.error_code, part.base_offset, part.log_start_offset

    async def offset(self, timestamp: int) -> tuple:
        topic = listing.ListOffsetsTopic("t", [listing.ListOffsetsPartition(0, -1, timestamp)])
        request = listing.ListOffsetsRequest(-1, 0, [topic], 30_000)
        for _ in range(self.attempts):
            (part,) = (await self.ask(request, ListOffsetsResponse)).topics[0].partitions
            if part.error_code != ErrorCode.REQUEST_TIMED_OUT:
                break
        return part.error_code, part.offset, part.timestamp, part.leader_epoch

    async def fetch(self, offset: int) -> tuple:
        wanted = FetchPartition(0, fetch_offset=offset, partition_max_bytes=1)
        topics = [FetchTopic("t", bytes(16), [wanted])]
        request = FetchRequest(max_wait_ms=100, min_bytes=1, session_epoch=-1, topics=topics)
        (part,) = (await self.ask(request, FetchResponse, version=12)).responses[0].partitions
        bases = [header.base_offset for _, header in iter_batches(part.records or b"")]
        return part.error_code, part.high_watermark, part.log_start_offset, bases

    async def trim(self, offset: int) -> tuple:
        topic = trimming.DeleteRecordsTopic("t", [trimming.DeleteRecordsPartition(0, offset)])
        answer = await self.ask(
            trimming.DeleteRecordsRequest([topic], 30_000), DeleteRecordsResponse
        )
        return answer.topics[0].partitions[0].error_code, answer.topics[0].partitions[
            0
        ].low_watermark

    async def alter(self, configs: dict[str, str]) -> int:
        changes = [altering.AlterableConfig(name, 0, value) for name, value in configs.items()]
        request = altering.IncrementalAlterConfigsRequest(
            [altering.AlterConfigsResource(2, "t", changes)]
        )
        return (await self.ask(request, IncrementalAlterConfigsResponse)).responses[0].error_code

    async def until(self, timestamp: int, offset: int) -> None:
        async def reached() -> bool:
            return (await self.offset(timestamp))[1] == offset

        await eventually_async(reached, f"offset {offset} for the timestamp {timestamp}")

    async def look(self, stage: str) -> dict[str, tuple]:
        found = {f"{stage}: offset {at}": await self.offset(at) for at in range(-6, 1)}
        for ms in (5, 30, 45, 90, 100, 101):
            found[f"{stage}: time {ms}"] = await self.offset(self.now_ms + ms)
        for at in (0, 3, 4, 8, 9, 11, 12):
            found[f"{stage}: fetch {at}"] = await self.fetch(at)
        return found


async def story(port: int, now_ms: int, is_kafka: bool) -> dict[str, object]:
    """Eleven records, three to a segment."""
    with closing(open_ports(asyncio.get_running_loop())) as ports:
        connection = await Connection.open(ports, ClientConfig(), HOST, port)
        probe = Probe(connection, now_ms, is_kafka)
        await probe.until(-1, 0)
        found: dict[str, object] = {**await probe.look("empty")}
        for number in range(10):
            await probe.produce(number)
        await probe.until(-5, 8)
        found |= await probe.look("copied")
        await probe.alter({"local.retention.bytes": "1"})
        await probe.until(-4, 9)
        found["produce"] = await probe.produce(10)
        found |= await probe.look("offloaded")
        found["trim"] = await probe.trim(4)
        found |= await probe.look("trimmed")
        found["compact"] = await probe.alter({"cleanup.policy": "compact"})
        off = {"remote.storage.enable": "false"}
        found["off"] = await probe.alter(off)
        found["off and delete"] = await probe.alter(off | {"remote.log.delete.on.disable": "true"})
        await probe.until(-2, 9)
        found |= await probe.look("off")
        connection.close()
    return found


def answers_of(node, now_ms: int) -> dict[str, object]:
    found: dict[str, object] = {}
    with node:
        with Admin(bootstrap_servers=node.address) as admin:
            for configs in CONFIGS:
                try:
                    admin.create_topics([NewTopic("u", 1, 1, configs)], validate_only=True)
                    found[str(configs)] = None
                except AdminError as error:
                    found[str(configs)] = error.failures["u"].code
        create_topic(node.address, "t", configs=ON | {"segment.bytes": str(1 << 20)})
        return found | asyncio.run(story(node.port, now_ms, isinstance(node, TieringKafka)))


@pytest.mark.release
def test_offsets_and_errors_are_kafkas(tmp_path):
    outside.LOCAL_TIERS.need()
    plugin = {
        "remote.log.storage.manager.class.name": (
            "org.apache.kafka.server.log.remote.storage.LocalTieredStorage"
        ),
        "rsm.config.dir": str(tmp_path / "theirs"),
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.replication.factor": "1",
        "rlmm.config.remote.log.metadata.topic.min.isr": "1",
        "rlmm.config.remote.log.metadata.topic.num.partitions": "1",
    }
    (tmp_path / "theirs").mkdir()
    own = {"barnabas.remote.url": f"file://{tmp_path}/ours"}
    now_ms = int(time.time() * 1000)
    ours = answers_of(BarnabasProcess(tmp_path / "barnabas", BOTH | own), now_ms)
    theirs = answers_of(TieringKafka(tmp_path / "kafka", BOTH | plugin), now_ms)
    assert len(theirs) > 100
    # For a new partition Kafka answers -1, "not known yet". Ours is what it gives when it knows.
    assert theirs.pop("empty: offset -6") in ((0, -1, -1, -1), ours["empty: offset -2"])
    assert ours["empty: offset -6"] == theirs["empty: offset -2"]
    differences = [f"{k}: ours {ours[k]}, Kafka {v}" for k, v in theirs.items() if ours[k] != v]
    assert not differences, "\n".join(differences)

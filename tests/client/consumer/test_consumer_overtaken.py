"""What a consumer read, or wants to commit, is not there any more: retention, elections, deleted topics."""

import asyncio
import shutil
from pathlib import Path

import pytest

from barnabas import Admin, Consumer, Producer
from barnabas.client.consumer.records import Event
from barnabas.sync import Consumer as BlockingConsumer
from barnabas.sync import Producer as BlockingProducer
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode
from tests.client.consumer.consuming import settings
from tests.support.served import Served

SECONDS = 30
"""Much less than what a call may take that waits for what never comes (default.api.timeout.ms)."""


def test_concurrent_processing_resumes_after_records_deleted_by_retention(node: Served) -> None:
    """What was fetched before is handled all the same."""
    node.create_topic("retained")
    sent, kept = 3_000, 2_500
    seen: list[int] = []
    deleted = asyncio.Event()

    async def main() -> None:
        async with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
            await (await producer.send_many("retained", [bytes(1_000)] * sent))
        options = settings(node, prefetch_bytes=200_000, max_partition_fetch_bytes=100_000)
        async with Consumer("retained", group_id="retained", **options) as consumer:

            async def handle(event: Event) -> None:
                if event.offset > 50:
                    await deleted.wait()
                seen.append(event.offset)
                if event.offset == sent - 1:
                    consumer.stop_processing()

            work = asyncio.ensure_future(consumer.process(handle, concurrency=16, order="none"))
            while len(seen) < 50:
                await asyncio.sleep(0.01)
            async with Admin(bootstrap_servers=node.bootstrap_servers) as admin:
                await admin.delete_records({("retained", 0): kept})
            deleted.set()
            async with asyncio.timeout(SECONDS):
                await work

    asyncio.run(main())
    before = sorted(offset for offset in seen if offset < kept)
    assert before == list(range(len(before)))
    assert sorted(seen)[len(before) :] == list(range(kept, sent))


def test_a_deleted_topic_does_not_hold_up_the_commits_of_others(node: Served) -> None:
    async def main() -> None:
        for topic in ("stays", "goes"):
            node.create_topic(topic)
            async with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
                await producer.send(topic, b"x")
        options = settings(node, auto_commit_interval_ms=100)
        async with Consumer("stays", "goes", group_id="deleted", **options) as consumer:
            seen: list[Event] = []
            while len(seen) < 2:
                seen += await consumer.get_many()
            async with Admin(bootstrap_servers=node.bootstrap_servers) as admin:
                await admin.delete_topics(["goes"])
            await consumer.get_many(timeout_ms=500)  # says that both are processed
            async with asyncio.timeout(SECONDS):
                await consumer.commit({("stays", 0): 1})

    asyncio.run(main())


def test_a_log_truncated_by_an_election_is_reread_from_the_divergence(tmp_path: Path) -> None:
    """An older copy of the log becomes the leader's, and is written on (KIP-320)."""
    now, before = tmp_path / "now", tmp_path / "before"
    broker = Broker(directory=now)

    def send(value: bytes) -> None:
        with BlockingProducer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send_many("t", [value] * 5).result()

    broker.start()
    try:
        broker.create_topic("t", 1)
        send(b"kept")
        broker.stop()
        shutil.copytree(now / "t-0", before)
        # With today's checkpoints the node would notice that the log is too short.
        checkpoints = {path: path.read_bytes() for path in now.glob("*-offset-checkpoint")}
        broker.start()
        send(b"lost")
        with BlockingConsumer(**settings(broker)) as consumer:
            consumer.assign([("t", 0)])
            values: list[bytes | None] = []
            while len(values) < 10:
                values += [event.value for event in consumer.get_many()]
            broker.stop()
            shutil.rmtree(now / "t-0")
            shutil.copytree(before, now / "t-0")
            for path, content in checkpoints.items():
                path.write_bytes(content)
            broker.start()
            send(b"new")
            send(b"newer")
            while len(values) < 20:
                some = consumer.get_many(timeout_ms=SECONDS * 1_000)
                assert some, values
                values += [event.value for event in some]
        assert values == [b"kept"] * 5 + [b"lost"] * 5 + [b"new"] * 5 + [b"newer"] * 5
    finally:
        broker.stop()


@pytest.mark.slow
def test_partitions_are_assigned_though_there_is_no_coordinator() -> None:
    """They are begun when it is there."""
    with Broker() as broker:
        broker.create_topic("t", 1)
        with BlockingProducer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send("t", b"x")
        options = settings(broker, group_id="g", default_api_timeout_ms=3_000)
        with BlockingConsumer(**options) as consumer:
            faults = broker.faults
            faults.fail("FindCoordinator", ErrorCode.COORDINATOR_NOT_AVAILABLE, times=1_000_000)
            consumer.assign([("t", 0)])
            assert not consumer.get_many(timeout_ms=100)
            faults.clear()
            assert [event.value for event in consumer.get_many(timeout_ms=SECONDS * 1_000)] == [
                b"x"
            ]

"""Transactions of both clients against the test broker and Apache Kafka."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from barnabas import Producer, sync
from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.errors import (
    AlreadyCommitted,
    ClientError,
    RecordTooLarge,
    RequestTimedOut,
)
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.fetching.offsets import LATEST, list_offsets
from barnabas.client.producer import transactions
from barnabas.client.producer.api import transactions_of
from barnabas.host import open_ports
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.support.served import Served


@pytest.fixture(scope="module")
def broker(served: Served) -> Served:
    return served


def settings(broker: Served | Broker, name: str) -> dict[str, object]:
    return {"bootstrap.servers": broker.bootstrap_servers, "transactional.id": name}


def committed(broker: Served | Broker, topic: str) -> list[bytes | None]:
    """The values in partition 0 that a reader of committed records sees."""

    async def read() -> list[bytes | None]:
        ports = open_ports(asyncio.get_running_loop())
        found: list[bytes | None] = []
        async with Cluster(ports, [("127.0.0.1", broker.port)]) as cluster:
            await cluster.topic(topic)
            end = (await list_offsets(cluster, {(topic, 0): LATEST}))[topic, 0].offset
            async with Fetcher(cluster, FetchConfig(read_committed=True)) as fetcher:
                await fetcher.assign({(topic, 0): 0})
                while fetcher.positions().get((topic, 0), end) < end:
                    batch = await fetcher.poll(1000)
                    if batch is not None:
                        found += [record.value for record in batch.records]
        ports.close()
        return found

    return asyncio.run(read())


def test_an_abort_drops_records_that_wait_for_metadata(broker: Served) -> None:
    async def main() -> None:
        async with Producer(settings(broker, "parked")) as producer:
            await producer.init_transactions()
            await producer.begin_transaction()
            dropped = producer.send("parked", b"dropped")
            await producer.abort_transaction()
            with pytest.raises(ClientError, match="transaction was aborted"):
                await dropped
            async with producer.transaction():
                producer.send("parked", b"kept")

    asyncio.run(main())
    assert committed(broker, "parked") == [b"kept"]


def test_records_whose_keys_wait_to_be_hashed_commit_or_abort_with_their_transaction(
    broker: Served,
) -> None:
    broker.create_topic("piled", partitions=2)

    async def main() -> None:
        async with Producer(settings(broker, "piled"), linger_ms=60_000) as producer:
            await producer.init_transactions()
            await producer.partitions_for("piled")
            await producer.begin_transaction()
            dropped = [producer.send("piled", b"dropped", key=b"a%d" % n) for n in range(20)]
            await producer.abort_transaction()
            assert all(isinstance(each.exception(), ClientError) for each in dropped)
            async with producer.transaction():
                kept = [producer.send("piled", b"kept", key=b"b%d" % n) for n in range(20)]
        in_first.extend(b"kept" for each in kept if each.result().partition == 0)

    in_first: list[bytes] = []
    asyncio.run(main())
    assert committed(broker, "piled") == in_first != []


@pytest.mark.depends_on_broker
def test_many_transactions_in_a_row(broker: Served) -> None:
    broker.create_topic("row")
    with sync.Producer(settings(broker, "row")) as producer:
        producer.init_transactions()
        for number in range(30):
            producer.begin_transaction()
            producer.send_many("row", [b"%d" % number] * 3)
            if number % 3 == 1:
                producer.flush()
            if number % 2:
                producer.abort_transaction()
            else:
                producer.commit_transaction()
    assert committed(broker, "row") == [b"%d" % n for n in range(0, 30, 2) for _ in range(3)]


def test_transactions_continue_across_a_restart(broker: Served) -> None:
    broker.create_topic("restart")
    with sync.Producer(settings(broker, "restart")) as producer:
        producer.init_transactions()
        with producer.transaction():
            producer.send("restart", b"before").result(30)
            broker.restart()
            producer.send("restart", b"after")
        with producer.transaction():
            producer.send("restart", b"next")
    assert committed(broker, "restart") == [b"before", b"after", b"next"]


@pytest.mark.depends_on_broker
def test_a_record_that_fails_fails_the_commit_until_the_abort(broker: Served) -> None:
    broker.create_topic("fails", configs={"max.message.bytes": "1000"})
    with sync.Producer(settings(broker, "fails")) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("fails", b"x" * 5000)
        for _ in range(2):
            with pytest.raises(KafkaError, match="MESSAGE_TOO_LARGE"):
                producer.commit_transaction()
        producer.abort_transaction()
        with pytest.raises(KafkaError, match="MESSAGE_TOO_LARGE"), producer.transaction():
            producer.send("fails", b"x" * 5000)
        for topic in ("fails", "fails-unknown"):
            with pytest.raises(RecordTooLarge), producer.transaction():
                producer.send(topic, b"x" * 2_000_000)
        with pytest.raises(ValueError, match="partitions 0 to 0"), producer.transaction():
            producer.send("fails", b"far", partition=7)
        with producer.transaction():
            producer.send("fails", b"good")
    assert committed(broker, "fails") == [b"good"]


@pytest.mark.parametrize("wait", ["commit_transaction", "flush"])
def test_records_of_a_failed_transaction_do_not_block(broker: Served, wait: str) -> None:
    topic = f"failed-{wait}"
    broker.create_topic(topic, configs={"cleanup.policy": "compact"})
    slow = {"batch.size": 1000, "max.in.flight.requests.per.connection": 1}

    async def main() -> None:
        async with Producer({**settings(broker, topic), **slow}) as producer:
            await producer.init_transactions()
            await producer.begin_transaction()
            refused = producer.send(topic, bytes(900))  # needs a key here
            behind = [producer.send(topic, bytes(900), key=b"k") for _ in range(20)]
            async with asyncio.timeout(30):
                with suppress(KafkaError):
                    await getattr(producer, wait)()
            with pytest.raises(KafkaError, match="INVALID_RECORD"):
                refused.result()
            with pytest.raises(ClientError, match="transaction had failed: INVALID_RECORD"):
                behind[-1].result()
            await producer.abort_transaction()
            async with producer.transaction():
                producer.send(topic, b"good", key=b"k")

    asyncio.run(main())
    assert committed(broker, topic) == [b"good"]


def test_transactions_need_their_setting(broker: Served) -> None:
    with (
        sync.Producer(bootstrap_servers=broker.bootstrap_servers) as producer,
        pytest.raises(RuntimeError, match=r"need the setting transactional\.id"),
    ):
        producer.init_transactions()
    with pytest.raises(ValueError, match="transactional producer is idempotent"):
        sync.Producer({**settings(broker, "x"), "acks": 1})


@pytest.mark.depends_on_broker
def test_closing_aborts(broker: Served) -> None:
    broker.create_topic("closing")
    with sync.Producer(settings(broker, "closing")) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        sent = producer.send("closing", b"dropped")
        sent.result(30)
    with sync.Producer(settings(broker, "closing-2")) as other:
        other.init_transactions()
        with other.transaction():
            other.send("closing", b"kept")
    assert committed(broker, "closing") == [b"kept"]


def test_a_send_during_the_commit_is_refused(broker: Served) -> None:
    broker.create_topic("late")

    async def main() -> None:
        async with Producer({**settings(broker, "late"), "linger.ms": 60_000}) as producer:
            await producer.init_transactions()
            await producer.begin_transaction()
            await producer.partitions_for("late")
            producer.send("late", b"kept")
            commit = asyncio.ensure_future(producer.commit_transaction())
            await asyncio.sleep(0)
            with pytest.raises(RuntimeError, match="is ending a transaction"):
                producer.send("late", b"refused")
            await commit

    asyncio.run(main())
    assert committed(broker, "late") == [b"kept"]


def test_the_producer_is_usable_after_a_cancelled_commit(broker: Served) -> None:
    broker.create_topic("cancelled")

    async def main() -> None:
        async with Producer(settings(broker, "cancelled")) as producer:
            await producer.init_transactions()
            await producer.begin_transaction()
            producer.send("cancelled", b"dropped")
            commit = asyncio.ensure_future(producer.commit_transaction())
            await asyncio.sleep(0)
            commit.cancel()
            with pytest.raises(asyncio.CancelledError):
                await commit
            with pytest.raises(ClientError, match="commit was cancelled"):
                producer.send("cancelled", b"refused")
            await producer.abort_transaction()
            async with producer.transaction():
                producer.send("cancelled", b"kept")

    asyncio.run(main())
    assert committed(broker, "cancelled") == [b"kept"]


def test_the_producer_is_usable_after_a_transaction_block_times_out(broker: Served) -> None:
    """It comes through or not; the producer goes on, and its caller sees that time was up."""

    async def work(producer: Producer[Any, Any]) -> None:
        async with producer.transaction():
            producer.send("unwaited", b"x")

    async def main() -> None:
        async with Producer(settings(broker, "unwaited")) as producer:
            await producer.init_transactions()
            await work(producer)
            for half_ms in range(30):
                with suppress(TimeoutError):
                    await asyncio.wait_for(work(producer), half_ms / 2000)
                await work(producer)

    asyncio.run(main())


@pytest.fixture(params=["each its epoch", "one epoch"])
def answers_lost(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Broker]:
    """A node whose answers can be held back, under both versions of the protocol."""
    if request.param == "one epoch":
        monkeypatch.setattr(transactions, "_FEATURE", "not there")
    with Broker() as running:
        running.create_topic("t")
        yield running


ONE_TRY = {"request.timeout.ms": 8_000, "max.block.ms": 7_000}
"""A request that times out is not repeated. All others must fit too, even on a busy machine."""


@pytest.mark.slow
def test_an_abort_after_a_timed_out_commit_succeeded_raises_already_committed(
    answers_lost: Broker,
) -> None:
    with sync.Producer({**settings(answers_lost, "late"), **ONE_TRY}) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("t", b"once")
        answers_lost.faults.delay("EndTxn", 60)
        with pytest.raises(RequestTimedOut):
            producer.commit_transaction()
        with pytest.raises(AlreadyCommitted):
            producer.abort_transaction()
        with producer.transaction():
            producer.send("t", b"next")
    assert committed(answers_lost, "t") == [b"once", b"next"]


@pytest.mark.slow
def test_a_transaction_block_succeeds_if_only_the_commit_response_was_lost(
    answers_lost: Broker,
) -> None:
    options = {**settings(answers_lost, "block"), **ONE_TRY}

    async def main() -> None:
        async with Producer(options) as producer:
            await producer.init_transactions()
            async with producer.transaction():
                producer.send("t", b"asyncio")
                answers_lost.faults.delay("EndTxn", 60)
            async with producer.transaction():
                producer.send("t", b"next")

    asyncio.run(main())
    with sync.Producer(options) as producer:
        producer.init_transactions()
        with producer.transaction():
            producer.send("t", b"blocking")
            answers_lost.faults.delay("EndTxn", 60)
    assert committed(answers_lost, "t") == [b"asyncio", b"next", b"blocking"]


@pytest.mark.slow
def test_a_cancelled_commit_that_succeeded_is_reported(answers_lost: Broker) -> None:
    async def main() -> None:
        async with Producer(settings(answers_lost, "cancelled")) as producer:
            await producer.init_transactions()

            async def work() -> None:
                async with producer.transaction():
                    producer.send("t", b"once")

            answers_lost.faults.delay("EndTxn", 2)
            task = asyncio.ensure_future(work())
            state = transactions_of(producer._running())._state
            while not state.undecided:
                await asyncio.sleep(0.01)
            await asyncio.sleep(0.2)
            task.cancel()
            with pytest.raises(asyncio.CancelledError) as told:
                await task
            assert isinstance(told.value.__cause__, AlreadyCommitted)

    asyncio.run(main())
    assert committed(answers_lost, "t") == [b"once"]


def test_a_transaction_block_whose_commit_failed_is_aborted(answers_lost: Broker) -> None:
    with sync.Producer(settings(answers_lost, "undone")) as producer:
        producer.init_transactions()
        answers_lost.faults.fail("EndTxn", ErrorCode.UNKNOWN_SERVER_ERROR)
        with pytest.raises(KafkaError, match="UNKNOWN_SERVER_ERROR"), producer.transaction():
            producer.send("t", b"undone")
        with producer.transaction():
            producer.send("t", b"next")
    assert committed(answers_lost, "t") == [b"next"]

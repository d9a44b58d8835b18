"""The runtime of coordinators, with a shard that keeps one number for each name."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from barnabas.server.controller.internal_topics import CONSUMER_OFFSETS, ensure_topic
from barnabas.server.coordinators import runtime
from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.loading import client_error
from barnabas.server.coordinators.runtime import LOAD_WAIT_MS
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from tests.server.calm import Session, calm
from tests.server.coordinators.harness import (
    OVERRIDES,
    NumbersShard,
    RecordingTicket,
    RuntimeDriver,
    with_runtime,
)

pytestmark = pytest.mark.simulated


def test_without_the_topic_there_is_no_coordinator() -> None:
    async def scenario(s: Session) -> None:
        driver = RuntimeDriver(s)
        assert driver.get("a").errors == [ErrorCode.NOT_COORDINATOR]
        driver.runtime.stop()

    calm(scenario, OVERRIDES)


def test_the_reply_waits_for_the_high_watermark() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        assert await driver.number("a") == -1
        ticket, look = driver.put("a", 7), driver.get("a")
        # Not the look either: it shows nothing that may still be lost.
        assert [each.done for each in (ticket, look)] == [False, False]
        number = driver.runtime.partition_of("a")
        await driver.completed(ticket)
        assert look.done
        hosted = driver.s.hosted(CONSUMER_OFFSETS, number)
        assert hosted.replica.high_watermark == hosted.log.end_offset == 1

    with_runtime(scenario)


def test_acknowledged_writes_survive_a_power_cut() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        # Several slices of the load.
        for ticket in [driver.put(f"n{number % 7}", number) for number in range(1200)]:
            assert not (await driver.completed(ticket)).errors
        await driver.s.restart("power")
        again = RuntimeDriver(driver.s)
        assert [await again.number(f"n{n}") for n in range(7)] == [
            max(k for k in range(1200) if k % 7 == n) for n in range(7)
        ]
        again.runtime.stop()

    with_runtime(scenario)


def test_side_effects_wait_until_earlier_records_are_committed() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        assert await driver.number("a") == -1
        ticket = driver.put("a", 7, order="do it")
        driver.run("a", lambda *_: Effects().order("look"))
        assert driver.orders == []
        number = driver.runtime.partition_of("a")
        await driver.completed(ticket)
        # In their order, and also what needs no record of its own.
        assert driver.orders == [(number, "do it"), (number, "look")]

    with_runtime(scenario)


def test_side_effects_run_even_after_the_request_timed_out() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        assert await driver.number("a") == -1
        ticket = driver.put("a", 7, order="do it")
        driver.runtime.expire(driver.runtime.now().monotonic + 60_000)
        assert ticket.errors == [ErrorCode.COORDINATOR_NOT_AVAILABLE]
        assert driver.orders == []
        await driver.s.sleep(1_000)
        assert driver.orders == [(driver.runtime.partition_of("a"), "do it")]

    with_runtime(scenario)


def test_timers_fire_on_their_shard() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        await driver.number("a")
        await driver.s.sleep(200)
        shard = driver.runtime.shard(driver.runtime.partition_of("a"))
        assert shard is not None
        assert shard.rung == ["bell"]

    with_runtime(scenario)


def test_a_record_that_is_too_large_is_refused_and_changes_nothing() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        await driver.number("a")
        assert driver.put("a", 1, "x" * 32_000).errors == []
        huge = RecordingTicket()

        def decide(shard: NumbersShard, now: Now) -> Effects:
            del now
            effects = Effects()
            for n in range(40):
                effects.merge(shard.put(f"b{n}", n, huge, "x" * 32_000))
            return effects

        driver.runtime.run("a", decide, huge)
        assert set(huge.errors) == {ErrorCode.UNKNOWN_SERVER_ERROR}
        assert await driver.number("b0") == -1

    with_runtime(scenario)


def many(ticket: RecordingTicket, padding: int) -> Callable[[NumbersShard, Now], Effects]:
    """Forty records that may be written as several batches."""

    def decide(shard: NumbersShard, now: Now) -> Effects:
        del now
        effects = shard.put("b0", 0, ticket, "x" * padding)
        for n in range(1, 40):
            effects.records += shard.put(f"b{n}", n, ticket, "x" * padding).records
        effects.divisible = True
        return effects

    return decide


def test_divisible_writes_are_split_into_several_batches() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        await driver.number("a")
        ticket = RecordingTicket()
        driver.runtime.run("a", many(ticket, 32_000), ticket)
        assert (await driver.completed(ticket)).errors == []
        shard = driver.runtime.shard(driver.runtime.partition_of("a"))
        assert shard is not None
        assert shard.numbers == {f"b{n}": n for n in range(40)}
        await driver.s.restart("power")
        again = RuntimeDriver(driver.s)
        again.runtime.run_on(
            driver.runtime.partition_of("a"), lambda *_: Effects(), RecordingTicket()
        )
        await again.s.sleep(1_000)
        loaded = again.runtime.shard(driver.runtime.partition_of("a"))
        assert loaded is not None
        assert loaded.numbers == shard.numbers
        again.runtime.stop()

    with_runtime(scenario)


def test_divisible_writes_may_exceed_max_message_bytes() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        await driver.number("a")
        hosted = driver.s.hosted(CONSUMER_OFFSETS, driver.runtime.partition_of("a"))
        hosted.update_config(replace(hosted.config, max_message_bytes=100))
        ticket = RecordingTicket()
        driver.runtime.run("a", many(ticket, 200), ticket)
        assert (await driver.completed(ticket)).errors == []
        assert hosted.log.end_offset == 40

    with_runtime(scenario)


def test_deleting_the_topic_unloads_its_coordinators() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        await driver.number("a")
        number = driver.runtime.partition_of("a")
        shard = driver.runtime.shard(number)
        assert shard is not None
        waiting = RecordingTicket()
        shard.waiting.append(waiting)
        request = DeleteTopicsRequest([DeleteTopicState(CONSUMER_OFFSETS)], timeout_ms=5000)
        answer = await driver.s.ask(request, DeleteTopicsResponse)
        assert answer.responses[0].error_code == ErrorCode.NONE
        assert waiting.errors == [ErrorCode.NOT_COORDINATOR]
        assert driver.runtime.loaded() == []
        assert driver.get("a").errors == [ErrorCode.NOT_COORDINATOR]

    with_runtime(scenario)


def test_stop_fails_all_waiting_requests() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        loading = driver.get("a")
        driver.runtime.stop()
        assert loading.errors == [ErrorCode.NOT_COORDINATOR]
        assert driver.get("a").errors == [ErrorCode.COORDINATOR_NOT_AVAILABLE]

    with_runtime(scenario)


def test_used_partitions_are_loaded_at_the_start() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        await driver.completed(driver.put("a", 5))
        await driver.s.restart("kill")
        again = RuntimeDriver(driver.s)
        again.runtime.load_all()
        assert again.runtime.loaded() == []
        while again.runtime.loading:
            await again.s.sleep(1)
        assert again.runtime.loaded() == [again.runtime.partition_of("a")]
        assert await again.number("a") == 5
        again.runtime.stop()

    with_runtime(scenario)


def test_a_request_times_out_waiting_for_a_load(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        loads = driver.s.host.ports.clock

        async def slowly(*_: object) -> int:
            await loads.sleep(5_000)
            return 0

        monkeypatch.setattr(runtime, "load_shard", slowly)
        begun = driver.s.now
        ticket = await driver.completed(driver.get("a"))
        assert ticket.errors == [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS]
        later = await driver.completed(driver.get("a"))
        assert later.errors == [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS]
        assert LOAD_WAIT_MS <= driver.s.now - begun < 5_000
        await driver.s.sleep(5_000)
        assert await driver.number("a") == -1

    with_runtime(scenario)


@pytest.mark.parametrize(
    ("refused", "told"),
    [
        (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.COORDINATOR_NOT_AVAILABLE),
        (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.COORDINATOR_NOT_AVAILABLE),
        (ErrorCode.REQUEST_TIMED_OUT, ErrorCode.COORDINATOR_NOT_AVAILABLE),
        (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_COORDINATOR),
        (ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NOT_COORDINATOR),
        (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.UNKNOWN_SERVER_ERROR),
        (ErrorCode.RECORD_LIST_TOO_LARGE, ErrorCode.UNKNOWN_SERVER_ERROR),
        (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.INVALID_PRODUCER_EPOCH),
    ],
    ids=str,
)
def test_client_errors_for_a_refused_write(refused: ErrorCode, told: ErrorCode) -> None:
    assert client_error(refused) == told


def test_the_offsets_topic_is_created_as_configured() -> None:
    async def scenario(s: Session) -> None:
        broker = RuntimeDriver(s).broker
        await ensure_topic(broker.context, broker.controller, CONSUMER_OFFSETS)
        topic = broker.image.topics.by_name[CONSUMER_OFFSETS]
        assert len(topic.partitions) == 3
        assert topic.partitions[0].replicas == (1,), "as many as there are brokers"
        assert broker.image.configs.of(TOPIC, CONSUMER_OFFSETS) == {
            "cleanup.policy": "compact",
            "compression.type": "producer",
            "segment.bytes": "2000000",
        }

    calm(
        scenario,
        {"offsets.topic.num.partitions": "3", "offsets.topic.segment.bytes": "2000000"},
    )

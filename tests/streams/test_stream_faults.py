"""The Streams runtime in the simulator, one named fault or refusal at a time."""

import asyncio
from types import SimpleNamespace

import pytest

from barnabas.client.config import ProducerConfig
from barnabas.client.processing.dead_letters import has_record, read_reason
from barnabas.client.producer.sender import Sender
from barnabas.streams import RecordError, StreamsBuilder, TopologyError
from barnabas.streams.task import TaskState
from barnabas.streams.topology.errors import ErrorContext, dead_letter_headers, shorter_dead_letters
from tests.sim.stream_run import long
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import (
    AT_LEAST_ONCE,
    EOS,
    KEYS,
    LOG,
    ROUND,
    copying,
    counted,
    counting,
    expect_counts,
    failure,
    simulated,
)

pytestmark = pytest.mark.simulated


async def open_transaction(sim, rows):
    """Another writer of the changelog, whose transaction stays open."""
    sender = Sender(sim.cluster, ProducerConfig(transactional_id="other"))

    async def write():
        await sender.transactions.initialize()
        await sender.transactions.begin()
        for key, value in rows:
            await (await sender.send(LOG, value, key=key, partition=0))

    await sim.client(write())
    return sender.transactions


# -- recovery --


@simulated
async def test_a_crash_in_a_transaction_replays_no_committed_record(sim):
    app = await counted(sim, 2, EOS | {"statestore.cache.max.bytes": 0, "commit.interval.ms": 900})
    await sim.send("in", ROUND)
    while not any(task.uncommitted_bytes for task in app.worker.tasks.tasks.values()):
        await asyncio.sleep(0.001)
    await asyncio.sleep(0.05)
    app.kill()
    app.start()
    await expect_counts(sim, 3)
    assert app.progress[-1].start > 2 * len(KEYS)
    assert app.progress[-1].records == 0


@simulated
async def test_a_restart_does_not_wait_for_its_previous_session_to_expire(sim):
    app = await counted(sim, 1, EOS | {"session.timeout.ms": 60_000})
    app.kill()
    app.start()
    await sim.until(lambda: app.running and app.tasks(), "it runs again", seconds=3)


@simulated
async def test_a_restart_survives_a_coordinator_that_fails_before_the_assignment(sim):
    app = await counted(sim, 1, EOS | {"session.timeout.ms": 20_000})
    app.kill()
    sim.instance(counting(), EOS).start()
    await asyncio.sleep(1)  # The rebalance that it begins waits for the first instance.
    app.start()
    while app.worker is None or app.worker.rebalancer.member.core.generation < 0:
        await asyncio.sleep(0.0001)
    sim.nodes[0].kill()
    await sim.nodes[0].start()
    await sim.send("in", ROUND)
    await expect_counts(sim, 2)


@simulated
async def test_a_lost_state_directory_is_restored_with_progress(sim):
    app = await counted(sim, 2)
    app.kill()
    app.start(lose_state=True)
    await sim.send("in", ROUND)
    await expect_counts(sim, 3)
    last = app.progress[-1]
    assert (last.store, last.start, last.records, last.done) == ("counts", 0, 20, True)


@simulated
async def test_a_changelog_that_ends_in_an_aborted_transaction_is_restored(sim):
    app = await counted(sim)
    await app.stop()
    await sim.client((await open_transaction(sim, [(KEYS[0], long(99))])).abort())
    app.start(lose_state=True)
    await sim.send("in", ROUND)
    await expect_counts(sim, 2)


@pytest.mark.slow
@simulated
async def test_a_changelog_with_gaps_from_compaction_is_restored(sim):
    eager = {"topic.segment.ms": 1_000, "topic.min.cleanable.dirty.ratio": 0}
    app = await counted(sim, 4, EOS | eager)

    async def compacted():
        return len(await sim.rows(LOG)) <= 2 * len(KEYS)

    await sim.until(compacted, "the changelog is compacted")
    app.kill()
    app.start(lose_state=True)
    await sim.send("in", ROUND)
    await expect_counts(sim, 5)
    assert app.progress[-1].records <= 2 * len(KEYS) < app.progress[-1].end


@simulated
async def test_a_rebalance_goes_through_while_a_restore_waits_for_an_open_transaction(sim):
    first = await counted(sim, partitions=2)
    await first.stop()
    transaction = await open_transaction(sim, [(b"late", long(7))])
    first.start()
    await sim.until(
        lambda: first.worker and first.worker.tasks.in_state(TaskState.RUNNING), "0_1 runs"
    )
    second = sim.instance(counting(), EOS).start()
    await sim.until(second.tasks, "the second instance has a task")
    assert not (first.running and second.running)
    await sim.client(transaction.commit())
    await sim.send("in", ROUND)
    await expect_counts(sim, 2)


@simulated
async def test_state_whose_changelog_offset_is_gone_is_restored_from_the_start(sim):
    settings = EOS | {"topic.cleanup.policy": "compact,delete"}
    first = await counted(sim, 1, settings)
    await first.stop()
    second = sim.instance(counting(), settings).start()
    await sim.send("in", ROUND)
    await sim.settle()
    start = (await sim.offsets(LOG))[LOG, 0]
    await sim.send("in", ROUND[:5])
    await sim.settle()
    await second.stop()
    await sim.client(sim.admin.delete_records({(LOG, 0): start}))
    first.start()
    await sim.settle()
    await sim.check_stores()
    assert (first.progress[-1].start, first.progress[-1].records) == (start, 5)


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["earliest", "latest", "none"])
def test_a_committed_offset_that_is_gone_follows_the_reset_policy(policy):
    async def scenario(sim):
        await (await counted(sim)).stop()
        await sim.send("in", ROUND * 2)
        await sim.client(sim.admin.delete_records({("in", 0): 20}))
        app = sim.instance(counting(), EOS | {"auto.offset.reset": policy}).start()
        if policy == "none":
            assert "no valid offset for in-0" in str(await failure(sim, app))
            await sim.client(sim.admin.alter_consumer_group_offsets("app", {("in", 0): 20}))
            app.start()
        await expect_counts(sim, 2)

    StreamWorld().run(scenario)


@pytest.mark.slow
def test_the_failover_of_each_broker_loses_and_repeats_nothing():
    async def scenario(sim):
        await counted(sim)
        for number, node in enumerate(sim.nodes, 2):
            await sim.send("in", ROUND)
            node.kill()
            await expect_counts(sim, number)
            await node.start()
            await asyncio.sleep(3)

    StreamWorld(brokers=3).run(scenario)


@simulated
async def test_local_state_is_discarded_when_its_changelog_was_recreated(sim):
    app = await counted(sim)
    await app.stop()
    await sim.client(sim.admin.delete_topics([LOG]))
    other = sim.instance(counting(), EOS | {"allow.changed.stores": "counts"}).start()
    for _ in range(2):  # so that the new changelog has the offset of the old checkpoint
        await sim.send("in", ROUND[:6])
        await sim.settle()
    await other.stop()
    app.start()
    await sim.settle()
    await sim.check_stores()


# -- assignment --


@simulated
async def test_a_task_moves_only_after_its_warm_up_and_the_other_never_stops(sim):
    settings = EOS | {"acceptable.recovery.lag": 0}
    first = await counted(sim, 2, settings, partitions=2)
    executors = {task.executor for task in first.worker.tasks.tasks.values()}
    second = sim.instance(counting(), settings).start()
    await sim.until(lambda: second.running and second.tasks(), "the second has a task")
    assert sum(each.records for each in second.progress) == 0 < second.worker.tasks.restored_records
    (kept,) = first.worker.tasks.tasks.values()
    assert kept.executor in executors
    await sim.send("in", ROUND)
    await expect_counts(sim, 3)


@simulated
async def test_a_standby_takes_over_without_a_restore(sim):
    settings = EOS | {"num.standby.replicas": 1}
    first = await counted(sim, 1, settings)
    second = sim.instance(counting(), settings).start()
    await sim.send("in", ROUND)
    await expect_counts(sim, 2)
    assert second.tasks(active=False) == ["0_0"]
    first.kill(power=True)
    await sim.send("in", ROUND)
    await expect_counts(sim, 3)
    assert sum(each.records for each in second.progress) == 0


@simulated
async def test_new_partitions_of_a_stateless_input_get_tasks(sim):
    await sim.create("in", 1)
    app = sim.instance(copying(), {"metadata.max.age.ms": 1_000}).start()
    await sim.until(app.tasks, "a task")
    await sim.client(sim.admin.create_partitions({"in": 2}))
    await sim.until(lambda: app.tasks() == ["0_0", "0_1"], "two tasks")


# -- order and async steps --


@simulated
async def test_a_join_waits_for_the_input_with_the_earlier_timestamps(sim):
    builder = StreamsBuilder()
    builder.stream("in").left_join(builder.table("zone"), lambda _, zone: zone).to("out")
    for topic in ("in", "zone"):
        await sim.create(topic, 1)
    now = sim.cluster.ports.clock.wall_ms()
    await sim.send("in", [(b"k", b"x")], timestamps_ms=now)
    for _ in range(3):  # each in a fetch of its own
        await sim.send("zone", [(b"other", b"x" * 900)], timestamps_ms=now - 2)
    await sim.send("zone", [(b"k", b"found")], timestamps_ms=now - 1)
    sim.instance(builder.build(), {"max.partition.fetch.bytes": 1_000}).start()
    await sim.settle()
    assert await sim.rows("out") == [(b"k", b"found")]


@simulated
async def test_slow_async_steps_overlap_keep_their_order_and_let_transactions_commit(sim):
    async def call(value):
        await asyncio.sleep(0.4 + int(value) % 3 / 10)
        return value

    await sim.create("in", 1)
    rows = [(b"k", b"%d" % n) for n in range(200)]
    await sim.send("in", rows)
    app = sim.instance(copying(call, concurrency=20), EOS).start()
    await sim.until(lambda: app.worker and app.worker.collector.records_sent == 200, "all", 12)
    await sim.settle()
    assert (await sim.rows("out"), app.worker.rollbacks) == (rows, 0)


# -- bad records --


@pytest.mark.parametrize("guarantee", ["at_least_once", "exactly_once_v2"])
def test_a_bad_record_stops_the_application_after_its_dead_letter(guarantee):
    async def scenario(sim):
        await sim.create("in", 1)
        await sim.send("in", [(b"a", b"1"), (b"b", b"oops"), (b"c", b"3")])
        settings = {"processing.guarantee": guarantee, "errors.dead.letter.queue.topic.name": "dlq"}
        error = await failure(
            sim, sim.instance(copying(lambda v: b"%d" % int(v)), settings).start()
        )
        assert isinstance(error, RecordError)
        assert "topic 'in', partition 0, offset 1" in str(error)
        assert isinstance(error.__cause__, ValueError)
        assert await sim.rows("dlq") == [(b"b", b"oops")]
        offsets = await sim.client(sim.admin.list_consumer_group_offsets(["app"]))
        assert all(at.offset <= 1 for at in offsets["app"].values())

    StreamWorld().run(scenario)


@pytest.mark.parametrize("compression", ["none", "gzip"])
def test_records_that_the_output_refuses_go_to_the_production_handler(compression):
    async def scenario(sim):
        await sim.create("in", 1)
        await sim.create("out", 1, max_message_bytes="500", cleanup_policy="compact")
        large = sim.world.random.randbytes(600)
        await sim.send("in", [(b"a", b"1"), (b"b", large), (None, b"2"), (b"c", b"3")], partition=0)
        settings = EOS | {
            "compression.type": compression,
            "production.exception.handler": "log_and_continue",
            "errors.dead.letter.queue.topic.name": "dlq",
        }
        sim.instance(copying(), settings).start()
        await sim.settle()
        assert await sim.rows("out") == [(b"a", b"1"), (b"c", b"3")]
        assert await sim.rows("dlq") == [(b"b", large), (None, b"2")]

    StreamWorld().run(scenario)


@pytest.mark.parametrize("compression", ["none", "gzip"])
@pytest.mark.parametrize("settings", [AT_LEAST_ONCE, EOS])
def test_a_dead_letter_is_shortened_until_it_fits(settings, compression):
    async def scenario(sim):
        await sim.create("in", 1)
        await sim.create("out", 1)
        await sim.create("dlq", 1, max_message_bytes="5000")
        fits, large = (sim.world.random.randbytes(size) for size in (2_500, 9_000))
        rows = [
            (b"a", b"1"),
            (b"b", b"grow"),
            (b"c", fits),
            (b"d", large),
            (large, fits),
            (b"e", b"2"),
        ]
        await sim.send("in", rows, partition=0)

        def step(value):
            if len(value) > 1_000:
                raise ValueError("no") from KeyError(large.hex())
            return b"x" * 2_000_000 if value == b"grow" else value

        handlers = {
            f"{each}.exception.handler": "log_and_continue" for each in ("production", "processing")
        }
        more = {"compression.type": compression, "errors.dead.letter.queue.topic.name": "dlq"}
        sim.instance(copying(step), settings | handlers | more).start()
        await sim.settle()
        assert dict(await sim.rows("out")) == {b"a": b"1", b"e": b"2"}
        assert dict(await sim.rows("dlq")) == {b"b": None, b"c": fits, b"d": None, None: None}

    StreamWorld().run(scenario)


def test_a_dead_letter_without_its_value_is_not_sent_back():
    reason = dead_letter_headers(
        ErrorContext("0_0", None, "in", 0, 7, 1, b"k", b"v", ()), OSError()
    )
    forms = list(shorter_dead_letters(b"k", b"v", reason))
    letters = [
        SimpleNamespace(key=key, value=value, headers=headers) for key, value, headers in forms
    ]
    assert [has_record(each) for each in letters] == [True, False, False, False]
    assert {read_reason(each.headers)[:3] for each in letters} == {("in", 0, 7)}


@simulated
async def test_an_unreachable_cluster_stops_the_application_after_the_task_timeout(sim):
    timeouts = {"task.timeout.ms": 10_000, "max.block.ms": 2_000, "delivery.timeout.ms": 5_000}
    app = await counted(sim, 1, EOS | timeouts | {"commit.interval.ms": 2_000})
    await sim.send("in", ROUND)
    while app.worker.tasks.in_state(TaskState.RUNNING)[0].positions["in", 0] < 20:
        await asyncio.sleep(0.001)
    sim.nodes[0].kill()
    assert "task.timeout.ms" in str(await failure(sim, app))


# -- refusals --


@simulated
async def test_topologies_that_do_not_fit_their_topics_are_refused_before_anything_is_made(sim):
    error = await failure(sim, sim.instance(counting()).start())
    assert isinstance(error, TopologyError)
    assert "barnabas topics create in" in str(error)
    await sim.create("in", 2)
    await sim.create("other", 3)
    builder = StreamsBuilder()
    builder.stream("in").join(builder.table("other"), max).to("out")
    assert "same number of partitions" in str(
        await failure(sim, sim.instance(builder.build()).start())
    )
    assert sorted(await sim.client(sim.admin.list_topics())) == ["in", "other"]

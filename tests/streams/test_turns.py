"""Only tasks with work run, and bounds on slices leave slow steps their concurrency."""

import asyncio
from collections import Counter
from datetime import timedelta
from unittest.mock import patch

import pytest

from barnabas.streams import Processor, PunctuationType, Record, StreamsBuilder
from barnabas.streams.task import Task
from tests.sim.stream_rounds import BEFORE, JSON, Rounds
from tests.streams.simulated import AT_LEAST_ONCE, EOS, simulated

pytestmark = [pytest.mark.simulated, pytest.mark.slow]


def assert_full_rounds(history):
    """Each task may spend five rounds on measuring the step, and on remainders."""
    most = 1.25 * history.calls / history.concurrency + 5 * len(history.rows)
    assert history.rounds <= most, str(history)


@pytest.mark.seeds([4, 5007, 704103418797, 595137711765], release=3 * len(BEFORE), turn_s=30)
def test_slow_steps_give_the_drivers_results_in_few_calls_and_full_rounds(seed):
    history = Rounds(seed)
    expected = history.expected()
    assert history.run() == expected != {}, str(history)
    assert_full_rounds(history)
    if history.before == "count":
        # Short time-outs limit how many updates a cache merges. The manual's advice is to raise them.
        history = Rounds(seed)
        found = history.run(transaction_timeout_ms=600_000, session_timeout_ms=600_000)
        assert found == expected, str(history)
        assert_full_rounds(history)
    # The records that close a task's windows cause up to twelve calls, whose results are not counted.
    most = 1.25 * sum(map(len, expected.values())) + 12 * len(history.rows)
    assert history.calls <= most, str(history)


@pytest.mark.parametrize("settings", [AT_LEAST_ONCE, EOS], ids=["at least once", "exactly once"])
def test_a_record_runs_only_its_own_task(settings):
    slices, process = Counter(), Task.process

    async def counted(task):
        slices[task.id.partition] += 1
        await process(task)

    @simulated
    async def scenario(sim):
        builder = StreamsBuilder()
        builder.stream("in", **JSON).group_by_key().count().to_stream().to("out", **JSON)
        await sim.create("in", 24)
        await sim.create("out", 1)
        sim.instance(builder.build(), settings | {"gather.ms": 0}).start()
        await sim.settle()
        slices.clear()
        for _ in range(50):
            await sim.send("in", [(b"k", b"1")], partition=7)
            await asyncio.sleep(0.02)
        await asyncio.sleep(1)
        assert set(slices) == {7}
        assert 50 <= slices[7] <= 75

    with patch.object(Task, "process", counted):
        scenario()


class Ticking(Processor):
    def init(self, context):
        kind = PunctuationType.WALL_CLOCK_TIME
        context.schedule(timedelta(seconds=1), kind, lambda at: context.forward(Record("k", 1, at)))

    def process(self, record):
        pass


@simulated
async def test_tasks_without_records_still_fire_their_timers_and_commit(sim):
    builder = StreamsBuilder()
    builder.stream("in", **JSON).process(Ticking).to("out", **JSON)
    await sim.create("in", 6)
    await sim.create("out", 1)
    app = sim.instance(builder.build(), EOS).start()
    await sim.until(lambda: app.running, "it runs")
    await asyncio.sleep(10.5)
    assert 6 * 9 <= len(await sim.rows("out")) <= 6 * 11


@simulated
async def test_quiet_tasks_take_no_share_of_the_time_for_merging(sim):
    writes = []

    async def write(count):
        writes.append(count)
        await asyncio.sleep(0.002)
        return count

    builder = StreamsBuilder()
    counts = builder.stream("in", **JSON).group_by_key().count(store="sales").to_stream()
    counts.map_values(write, concurrency=1).to("out", **JSON)
    builder.stream("quiet", **JSON).group_by_key().count(store="refunds").to_stream().to("out")
    for topic, partitions in (("in", 1), ("quiet", 24), ("out", 1)):
        await sim.create(topic, partitions)
    await sim.send("in", [(b"k%d" % (n % 300), b"1") for n in range(9_000)])
    sim.instance(builder.build(), EOS | {"transaction.timeout.ms": 10_000}).start()
    await sim.settle()
    assert writes[-1] == 30
    assert len(writes) < 9_000 / 3

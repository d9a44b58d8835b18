"""A task's executor as the runtime drives it: batches, caches, restore, async steps."""

import asyncio
import random
from collections import Counter
from datetime import timedelta

import pytest

from barnabas.serialization import Json, String
from barnabas.streams.topology import (
    RecordError,
    SessionWindows,
    SlidingWindows,
    StreamsBuilder,
    Suppressed,
    TimeWindows,
    TopologyError,
)
from barnabas.streams.topology.batches import OutputBatch, RecordColumns
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.engine.executor import TaskExecutor
from barnabas.streams.topology.engine.inputs import UpstreamProgress
from barnabas.streams.topology.state.backend import MemoryBackend
from tests.streams.topology import scripts

TEXT = {"key": String(), "value": String()}
MS = timedelta(milliseconds=1)


class Harness:
    def __init__(self, builder, **config):
        self.plan = builder.build().plan("app")
        self.backends = {name: MemoryBackend() for name in self.plan.subtopologies[0].stores}
        self.task = TaskExecutor(self.plan, 0, 3, self.backends, TaskConfig(**config), 0)
        self.offsets = Counter()

    def add(self, topic, *records):
        keys, values = ([r[i] and r[i].encode() for r in records] for i in (0, 1))
        offsets = range(self.offsets[topic], self.offsets[topic] + len(records))
        self.offsets[topic] += len(records)
        times, headers = [record[2] for record in records], [()] * len(records)
        self.task.add(RecordColumns(topic, 3, offsets, times, keys, values, headers))

    def settle(self):
        async def run(calls):
            await asyncio.gather(*calls.workers())

        while calls := self.task.awaiting():
            asyncio.run(run(calls))
            self.task.resume()

    def commit(self):
        while self.task.process(0):
            self.settle()
        self.task.flush(0)
        self.settle()
        outputs = self.task.take_output()
        return {o.topic: list(zip(o.keys, o.values, strict=True)) for o in outputs}


@pytest.mark.parametrize("seed", range(30))
@pytest.mark.slow
def test_restarts_from_the_changelogs_change_no_output(seed):
    script = scripts.script(seed)
    if script["root"]["op"] == "process":  # Its wall-clock punctuator starts anew.
        script["root"] = script["root"]["of"]
    assert scripts.run(script, restart_every=4) == scripts.run(script)


def test_inputs_are_merged_by_timestamp_and_wait_for_an_empty_one():
    builder = StreamsBuilder()
    builder.stream(["a", "b"], **TEXT).to("out")
    harness = Harness(builder)
    harness.add("a", ("k", "1", 1), ("k", "4", 4), ("k", "0", 0), ("k", "9", 9))
    assert harness.task.process(0, wait_for=["b"]) == 0
    harness.add("b", ("k", "2", 2), ("k", "5", 5))
    assert harness.task.process(0, wait_for=["b"]) == 5
    assert (harness.task.positions(), harness.task.buffered("a")) == ({"a": 3, "b": 2}, 1)
    assert b"".join(value for _, value in harness.commit()["out"]) == b"124059"


def appended(_key, value, so_far):
    so_far.append(value)
    return so_far


WINDOWS = [
    TimeWindows(10 * MS, advance=4 * MS, grace=5 * MS),
    SlidingWindows(6 * MS, grace=5 * MS),
    SessionWindows(3 * MS, grace=5 * MS),
]


def window_results(windows, mode, cache_bytes, commit_every):
    builder = StreamsBuilder()
    emit = "on_window_close" if mode == "close" else "on_window_update"
    grouped = builder.stream("in", **TEXT).group_by_key().windowed_by(windows, emit=emit)
    table = grouped.aggregate(list, appended, lambda _, a, b: a + b, value=Json())
    if mode == "suppress":
        table = table.suppress(Suppressed.until_window_closes())
    table.to_stream().to("out")
    harness, results = Harness(builder, statestore_cache_max_bytes=cache_bytes), []
    chance = random.Random(1)
    records = [(f"k{chance.randrange(4)}", str(n), n + chance.randrange(12)) for n in range(300)]
    for first in range(0, len(records), commit_every):
        harness.add("in", *records[first : first + commit_every])
        results += harness.commit().get("out", [])
    harness.add("in", ("end", "v", 10_000))
    results += harness.commit()["out"]
    return [result for result in results if not result[0].startswith(b"end")]


@pytest.mark.parametrize("windows", WINDOWS, ids=lambda windows: type(windows).__name__)
@pytest.mark.parametrize(("cache_bytes", "commit_every"), [(1 << 20, 300), (2_000, 7), (0, 50)])
@pytest.mark.slow
def test_final_results_come_once_and_do_not_depend_on_the_cache(windows, cache_bytes, commit_every):
    updates = dict(window_results(windows, "update", 0, 1))
    expected = sorted((key, value) for key, value in updates.items() if value is not None)
    assert len(expected) > 30
    cached = dict(window_results(windows, "update", cache_bytes, commit_every))
    assert sorted(item for item in cached.items() if item[1] is not None) == expected
    for mode in ("close", "suppress"):
        assert sorted(window_results(windows, mode, cache_bytes, commit_every)) == expected


def test_both_rows_of_a_join_deleted_in_one_commit_give_a_tombstone():
    builder = StreamsBuilder()
    left, right = builder.table("left", **TEXT), builder.table("right", **TEXT)
    left.join(right, str.__add__).to_stream().to("out")
    harness = Harness(builder)
    for value, expected in [("x", b"xx"), (None, None)]:
        harness.add("left", ("k", value, 1))
        harness.add("right", ("k", value, 1))
        assert harness.commit()["out"] == [(b"k", expected)]


def test_the_cache_is_bounded_and_loses_nothing():
    builder = StreamsBuilder()
    builder.stream("in", **TEXT).group_by_key().count(store="counts")
    harness = Harness(builder, statestore_cache_max_bytes=200_000)
    for _ in range(2):
        harness.add("in", *((f"k{n}", "v", 0) for n in range(5_000)))
        harness.task.process(0)
        assert 0 < harness.task.cache_bytes <= 200_000
    assert len(harness.backends["counts"]) == 5_000
    rows = list(harness.task.store("counts").all())
    assert rows == sorted((f"k{n}", 2) for n in range(5_000))
    assert list(harness.task.store("counts").all(reverse=True)) == rows[::-1]


def test_expired_windows_leave_the_backend():
    builder = StreamsBuilder()
    grouped = builder.stream("in", **TEXT).group_by_key()
    grouped.windowed_by(TimeWindows(1_000 * MS, grace=timedelta(0)), emit="on_window_close").count(
        store="w"
    )
    harness = Harness(builder, timestamp_skew_max_ms=1_000_000)
    harness.add("in", *(("k", "v", second * 1_000) for second in range(1_000)))
    assert len(harness.commit()["app-w-changelog"]) == 1_000
    assert len(harness.backends["w"]) <= 2 * 61 + 1


def test_async_calls_overlap_up_to_the_bound_and_keep_the_order():
    running, most = 0, 0

    async def slow(value):
        nonlocal running, most
        running += 1
        most = max(most, running)
        for _ in range(int(value) % 7):
            await asyncio.sleep(0)
        running -= 1
        return value + "!"

    builder = StreamsBuilder()
    builder.stream("in", **TEXT).map_values(slow, concurrency=5).to("out")
    harness = Harness(builder)
    harness.add("in", *(("k", str(n), 0) for n in range(100)))
    assert [value for _, value in harness.commit()["out"]] == [b"%d!" % n for n in range(100)]
    assert most == 5


def test_a_table_update_does_not_overtake_a_record_in_an_async_step():
    async def same(value):
        return value

    builder = StreamsBuilder()
    table = builder.table("table", **TEXT)
    builder.stream("in", **TEXT).map_values(same).join(table, str.__add__).to("out")
    harness = Harness(builder)
    harness.add("table", ("k", "old", 1), ("k", "new", 3))
    harness.add("in", ("k", "a-", 2), ("k", "b-", 4))
    assert harness.commit()["out"] == [(b"k", b"a-old"), (b"k", b"b-new")]


@pytest.mark.parametrize("behind", ["nothing", "cache", "async"])
def test_a_failure_names_its_record_and_keeps_the_users_exception(behind):
    async def same(value):
        return value

    builder = StreamsBuilder()
    stream = builder.stream("in", **TEXT)
    if behind == "cache":
        stream = stream.to_table(store="rows").to_stream()
    if behind == "async":
        stream = stream.map_values(same)
    stream.foreach(lambda _, value: 1 / int(value))
    harness = Harness(builder)
    harness.add("in", ("a", "1", 0), ("b", "0", 0), ("c", "1", 0))
    with pytest.raises(RecordError, match="topic 'in', partition 3, offset 1") as raised:
        harness.commit()
    assert isinstance(raised.value.__cause__, ZeroDivisionError)


def test_partition_counts_follow_sources_and_joins():
    builder = StreamsBuilder()
    rekeyed = builder.stream("wide").select_key(lambda _, value: value)
    rekeyed.group_by_key().count(store="counts")
    rekeyed.join(builder.table("narrow", store="rows"), max, name="lookup")
    layout = builder.build().plan("app").layout({"wide": 8, "narrow": 3})
    assert layout.tasks == {0: 8, 1: 8, 2: 3}
    assert (
        layout.partitions["app-lookup-repartition"] == layout.partitions["app-rows-changelog"] == 3
    )


def test_missing_and_unequal_topics_are_refused_with_advice():
    builder = StreamsBuilder()
    builder.stream("a").join(builder.table("b"), max)
    plan = builder.build().plan("app")
    with pytest.raises(TopologyError, match=r"do not exist: b\. Create"):
        plan.layout({"a": 1})
    with pytest.raises(TopologyError, match=r"'a' has 2, 'b' has 3.*repartition\(partitions=3\)"):
        plan.layout({"a": 2, "b": 3})


def test_windowed_keys_are_partitioned_by_the_inner_key():
    builder = StreamsBuilder()
    builder.stream("in", **TEXT).group_by_key().windowed_by(WINDOWS[0]).count().to_stream().to(
        "out"
    )
    harness = Harness(builder)
    harness.add("in", ("abc", "v", 20))
    harness.task.process(0)
    harness.task.flush(0)
    (output,) = [output for output in harness.task.take_output() if output.topic == "out"]
    assert [(part.partition, len(part)) for part in output.split(100, len)] == [(3, 3)]


def test_a_partitioner_may_name_several_partitions_but_no_missing_one():
    output = OutputBatch("out", routes={0: lambda count: [0, count - 1]})
    output.append(b"k", b"v", 0)
    assert [part.partition for part in output.split(4, len)] == [0, 3]
    output.routes[0] = 4
    with pytest.raises(ValueError, match="partitions 0 to 3"):
        output.split(4, len)


def test_windows_stay_open_and_can_be_queried_until_the_watermark_passes_them():
    builder, topic = StreamsBuilder(), "app-moved-repartition"
    grouped = builder.stream("in", **TEXT).repartition(name="moved").group_by_key()
    grouped.windowed_by(TimeWindows(1_000 * MS, grace=timedelta(0))).count(store="w")
    harness, year = Harness(builder), 365 * 86_400_000
    harness.task = TaskExecutor(harness.plan, 1, 3, {"w": MemoryBackend()}, TaskConfig(), 0)
    harness.add(topic, ("k", "v", 5_000 * year), ("k", "v", year), ("k", "v", year))
    harness.task.process(0)
    assert [count for _, count in harness.task.store("w").fetch("k")] == [2, 1]
    harness.task.observe(topic, UpstreamProgress(2 * year))
    harness.task.process(0)
    harness.add(topic, ("k", "v", year))
    harness.commit()
    assert [count for _, count in harness.task.store("w").fetch("k", reverse=True)] == [1]
    assert harness.task.metrics.late == 1

"""Slices are short, and neither their ends nor crashes between them change any result.

The clock is a counter that only the slow step advances.
"""

import asyncio
from collections import defaultdict
from datetime import timedelta
from random import Random

import pytest

from barnabas.serialization import Json, String
from barnabas.streams import (
    JoinWindows,
    Processor,
    PunctuationType,
    Record,
    SessionWindows,
    SlidingWindows,
    Stores,
    StreamsBuilder,
    Suppressed,
    TimeWindows,
)
from barnabas.streams.topology.batches import RecordColumns
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.engine.executor import TaskExecutor
from barnabas.streams.topology.engine.metadata import TaskTimes
from barnabas.streams.topology.engine.slices import Pace
from barnabas.streams.topology.state.backend import MemoryBackend

JSON = {"key": String(), "value": Json()}
SECOND = timedelta(seconds=1)
KEYS, STEP_MS, NOW = 60, 20, 10**6
DEADLINES = Stores.timers("deadlines", key=String())


class Silence(Processor):
    kind = PunctuationType.STREAM_TIME

    def init(self, context):
        context.on_timer(DEADLINES, self.kind, lambda key, at: context.forward(Record(key, 1, at)))

    def process(self, record):
        self.context.store(DEADLINES).put(record.key, record.timestamp + 1_000)


class Punctuated(Silence):
    def init(self, context):
        super().init(context)
        context.schedule(SECOND, self.kind, self.report)

    def report(self, time):
        self.context.forward(Record("set", len(list(self.context.store(DEADLINES).all())), time))


class Alarm(Silence):
    kind = PunctuationType.WALL_CLOCK_TIME

    def process(self, record):
        self.context.store(DEADLINES).put(record.key, NOW + 1)


class Delay(Processor):
    def process(self, record):
        self.context.forward(record.with_timestamp(record.timestamp + 70_000))


async def awaited(value):
    return value


def closed(stream, windows=None):
    grouped = stream.group_by_key()
    return grouped.windowed_by(
        windows or TimeWindows(SECOND, grace=timedelta(0)), emit="on_window_close"
    ).count()


def timers(stream, processor=Silence):
    return stream.process_values(processor, stores=[DEADLINES])


def unmatched(stream):
    return stream.outer_join(
        stream.filter(lambda _, n: n % 9 == 0), pair, JoinWindows(SECOND, grace=timedelta(0))
    )


def pair(left, right):
    return [left, right]


SHAPES = {
    "tumbling": closed,
    "hopping": lambda s: closed(s, TimeWindows(SECOND, advance=SECOND / 2, grace=timedelta(0))),
    "sliding": lambda s: closed(s, SlidingWindows(SECOND, grace=timedelta(0))),
    "session": lambda s: closed(s, SessionWindows(SECOND, grace=timedelta(0))),
    "two windows": lambda s: closed(s).to_stream().merge(closed(s).to_stream()),
    "async, windows": lambda s: closed(s.map_values(awaited, concurrency=2)),
    "windows, async": lambda s: closed(s).to_stream().map_values(awaited, concurrency=1),
    "restamped windows": lambda s: closed(s.process_values(Delay)),
    "suppress": lambda s: (
        s.group_by_key()
        .windowed_by(TimeWindows(SECOND, grace=timedelta(0)))
        .count()
        .suppress(Suppressed.until_window_closes())
    ),
    "joined windows": lambda s: closed(s).outer_join(closed(s.filter(lambda _, n: n % 3)), pair),
    "joined late windows": lambda s: closed(s).left_join(
        closed(s.filter(lambda _, n: n % 3), TimeWindows(SECOND, grace=SECOND / 2)), pair
    ),
    "time limit": lambda s: s.to_table(caching=False).suppress(Suppressed.until_time_limit(SECOND)),
    "timers": timers,
    "timers, windows": lambda s: closed(timers(s)),
    "async, timers": lambda s: timers(s.map_values(awaited, concurrency=1)),
    "punctuated": lambda s: s.process(Punctuated, stores=[DEADLINES]),
    "wall timers": lambda s: timers(s, Alarm),
    "outer join": unmatched,
    "outer join, timers": lambda s: timers(unmatched(s)),
    "grace": lambda s: s.join(s.to_table(history_retention=99 * SECOND), pair, grace=SECOND),
    "cache": lambda s: s.group_by_key().count(),
    "ttl": lambda s: s.group_by_key().count(ttl=SECOND),
}


class Run:
    """One task under exactly-once. Without `random` it has neither slices nor crashes."""

    def __init__(self, topology, records, random=None, number=0):
        self.plan, self.records, self.random = topology(self.slow).plan("app"), records, random
        self.number = number
        self.clock = self.longest = self.resumed = 0
        self.pace = random and Pace(lambda: self.clock, flush_ms=200)
        self.positions, self.metadata, self.topics = {}, "", defaultdict(list)
        self.open()
        for now in (NOW, NOW + 1):
            while self.slice(now):
                pass
        self.results = self.topics["out"]

    def slow(self, value):
        self.clock += STEP_MS
        return value

    def open(self):
        sub = self.plan.subtopologies[self.number]
        backends = {name: MemoryBackend() for name in sub.stores}
        for name, log in sub.changelogs.items():
            if rows := self.topics[log.name]:
                horizon = TaskTimes.decode(self.metadata).horizon(name)
                sub.stores[name].restore(backends[name], batch(log.name, rows, 0), horizon)
        arguments = self.plan, self.number, 0, backends, TaskConfig(), NOW
        self.task = TaskExecutor(*arguments, metadata={"": self.metadata}, pace=self.pace)
        self.resumed += self.task.unfinished
        for topic, rows in self.records.items():
            if (position := self.positions.get(topic, 0)) < len(rows):
                self.task.add(batch(topic, rows, position))

    def call(self, method, now):
        began = self.clock
        method(now)
        while calls := self.task.awaiting():
            for worker in calls.workers():
                asyncio.run(worker)
            self.task.resume()
        self.longest = max(self.longest, self.clock - began)

    def is_busy(self):
        return self.task.unfinished or any(map(self.task.buffered, self.records))

    def slice(self, now):
        began = self.clock
        self.call(self.task.process, now)
        self.call(self.task.punctuate, now)
        must_crash = self.task.unfinished and not self.resumed
        if must_crash or not self.is_busy() or (self.random and self.random.random() < 0.5):
            self.call(self.task.flush, now)
            for out in self.task.take_output():
                columns = out.timestamps, out.keys, out.values, out.headers
                self.topics[out.topic] += zip(*columns, strict=True)
            self.positions |= self.task.positions()
            self.metadata = self.task.commit_metadata()
        assert not self.task.metrics.late
        if must_crash or (self.random and self.random.random() < 0.25):
            self.open()
            return True
        return self.is_busy() or self.clock > began


def batch(topic, rows, first):
    return RecordColumns(topic, 0, range(first, len(rows)), *zip(*rows[first:], strict=True))


def bursts(random):
    """All keys within a moment, twice, and then one key alone."""
    rows = [
        (start + n // 25, b"k%d" % key, b"%d" % n, ())
        for start in (2_000, 6_000)
        for n, key in enumerate(random.sample(range(KEYS), KEYS))
    ]
    return [*rows, (20_000, b"k0", b"1", ()), (30_000, b"k0", b"1", ())]


@pytest.mark.slow
@pytest.mark.seeds([0], release=4, turn_s=10)
@pytest.mark.parametrize("shape", SHAPES)
def test_slices_are_short_and_change_no_result(shape, seed):
    def topology(slow):
        builder = StreamsBuilder()
        results = SHAPES[shape](builder.stream("in", **JSON))
        results = results.to_stream() if hasattr(results, "to_stream") else results
        results.map(lambda key, value: (str(key), slow(value))).to("out", **JSON)
        return builder.build()

    random = Random(seed)
    records = {"in": bursts(random)}
    whole, sliced = Run(topology, records), Run(topology, records, random)
    assert sliced.longest <= KEYS * STEP_MS / 3, "a slice is too long"
    if shape in ("cache", "ttl"):  # Only each key's last update is certain.
        tables = ({key: value for _, key, value, _ in run.results} for run in (whole, sliced))
        wanted, found = ({key: n for key, n in table.items() if n} for table in tables)
        assert found == wanted != {}
    else:
        assert sliced.results == whole.results, "slices changed the results"
        assert whole.longest >= 0.8 * KEYS * STEP_MS


@pytest.mark.parametrize("caching", [False, True])
def test_each_subscriber_of_a_foreign_key_gets_each_change_once(caching):
    def topology(slow):
        class SlowText(String):
            def serialize(self, value, context):
                return super().serialize(slow(value), context)

        builder = StreamsBuilder()
        left = builder.table("left", **JSON)
        right = builder.table("right", key=String(), value=SlowText(), caching=caching)
        left.join(right, pair, on=lambda _, n: f"r{n % 2}", name="j").to_stream().to("out")
        return builder.build()

    topic = "app-j-subscription-registration-topic"
    subscriptions = Run(topology, {"left": bursts(Random(0))[:KEYS]}).topics[topic]
    changes = [(9_000 + n, b"r%d" % (n % 2), b"v%d" % n, (("n", b"%d" % n),)) for n in range(4)]
    records = {topic: subscriptions, "right": changes[: 2 if caching else 4]}
    whole, sliced = Run(topology, records, None, 1), Run(topology, records, Random(0), 1)
    responses = "app-j-subscription-response-topic"
    assert sliced.topics[responses] == whole.topics[responses]
    assert len({key for _, key, _, _ in whole.topics[responses]}) == KEYS
    assert sliced.resumed
    assert sliced.longest <= KEYS * STEP_MS / 3 < whole.longest


@pytest.mark.parametrize("costly", [12, 40])
def test_cheap_results_do_not_make_every_attempt_overrun_at_the_costly_ones(costly):
    clock = [0]

    async def call(window, _):
        clock[0] += 3_000 * (window.key >= "k33")

    builder, pace = StreamsBuilder(), Pace(lambda: clock[0])
    closed(builder.stream("in", **JSON)).to_stream().peek(call, concurrency=1)
    plan, rows = (
        builder.build().plan("app"),
        [(0, b"k%02d" % n, b"1", ()) for n in range(33 + costly)],
    )

    def first_costly_slice_ms():
        backends = {name: MemoryBackend() for name in plan.subtopologies[0].stores}
        task, clock[0] = TaskExecutor(plan, 0, 0, backends, TaskConfig(), NOW, pace=pace), 0
        task.add(batch("in", [*rows, (5_000, b"next", b"1", ())], 0))
        while not clock[0]:
            task.process(NOW)
            if calls := task.awaiting():
                asyncio.run(*calls.workers())
                task.resume()
        task.flush(NOW)
        return clock[0]

    assert first_costly_slice_ms() > 10_000 > first_costly_slice_ms()


def test_after_an_overrun_the_caches_grow_only_with_commits():
    pace = Pace(int, flush_ms=1_000)
    pace.flushed(5_000, 1, commits=False)
    pace.flushed(5_000, 19_999, commits=True)
    pace.flushed(250, 1, commits=False)
    assert pace.max_updates == 250
    pace.flushed(250, 1, commits=True)
    assert pace.max_updates == 2_000


def test_an_async_step_behind_a_window_uses_all_its_concurrency():
    builder = StreamsBuilder()
    closed(builder.stream("in", **JSON)).to_stream().map_values(awaited, concurrency=300)
    plan = builder.build().plan("app")
    backends = {name: MemoryBackend() for name in plan.subtopologies[0].stores}
    task = TaskExecutor(plan, 0, 0, backends, TaskConfig(), NOW, pace=Pace(int))
    rows = [(0, b"k%d" % n, b"1", ()) for n in range(400)]
    task.add(batch("in", [*rows, (5_000, b"next", b"1", ())], 0))
    task.process(NOW)
    workers = task.awaiting().workers()
    for each in workers:
        each.close()
    assert len(workers) == 300

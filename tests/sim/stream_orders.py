"""Histories that compare each key's results with DuckDB's in order, and not only as a set.

Many records share a timestamp. Some are out of order, and some are hours ahead of the brokers' clock.
Repeat seeds with: python -m tests.sim.stream_orders FIRST [LAST]
"""

import json
from collections import defaultdict
from datetime import timedelta
from random import Random

from barnabas.streams import (
    Measure,
    Processor,
    PunctuationType,
    Record,
    Stores,
    StreamsBuilder,
    TimeWindows,
)
from tests.sim.stream_histories import PHASE_MS, History, answer, main
from tests.sim.stream_queries import KEYS, MINUTE, SERDES, _Forward, _slowly
from tests.sim.stream_run import START_MS

LONG = timedelta(days=2)
DEADLINES = Stores.timers("deadlines", key=SERDES["key"])
MEASURES = {
    "n": Measure.count(),
    "mean": Measure.mean(),
    "top": Measure.max(),
    "all": Measure.collect(),
}


class Silence(Processor):
    """Emits the time at which a key has had no record for a minute."""

    def init(self, context):
        context.on_timer(DEADLINES, PunctuationType.STREAM_TIME, self.alert)

    def process(self, record):
        self.context.store(DEADLINES).put(record.key, record.timestamp + MINUTE)

    def alert(self, key, due_ms):
        self.context.forward(Record(key, due_ms // 1_000 % 9973, due_ms))


def _in_batches(stream):
    rows = stream.map_values(lambda value: {"v": value}).map_batches(lambda batch: batch)
    return rows.map_values(lambda row: row["v"])


def _around(step):
    def apply(stream):
        branches = stream.split()
        return step(branches.branch(lambda _, value: value % 2)).merge(branches.default_branch())

    return apply


def _running(frame):
    return f"SELECT * REPLACE (sum(v) OVER (PARTITION BY k ORDER BY pos {frame}) AS v) FROM r"


STEPS = {
    "filter": (lambda s: s.filter(lambda _, v: v % 5), "FROM r WHERE v % 5 > 0"),
    "flat_map": (
        lambda s: s.flat_map(lambda k, v: [(k, v), (k, v + 1)]),
        "SELECT k, v + n AS v, t, 2 * pos + n AS pos FROM r, range(2) x(n)",
    ),
    "async": (lambda s: s.map_values(_slowly), "FROM r"),
    "batches": (_in_batches, "FROM r"),
    "around async": (_around(lambda s: s.map_values(_slowly)), "FROM r"),
    "around batches": (_around(_in_batches), "FROM r"),
    "processor": (lambda s: s.process_values(_Forward), "FROM r"),
    "repartition": (lambda s: s.repartition(), "FROM r"),
    "rolling": (lambda s: s.group_by_key().rolling(3).sum(), _running("ROWS 2 PRECEDING")),
    "duplicates": (
        lambda s: s.drop_duplicates(lambda k, v: [k, v % 23], within=LONG),
        "FROM r QUALIFY row_number() OVER (PARTITION BY k, v % 23 ORDER BY pos) = 1",
    ),
}
LAST_STEPS = {
    "table": (lambda s: s.to_table(caching=False).to_stream(), "FROM r"),
    "sum": (lambda s: s.group_by_key().sum(caching=False).to_stream(), _running("")),
}
TIMERS = (
    lambda s: s.process_values(Silence, stores=[DEADLINES]),
    f"SELECT k, (t + {MINUTE}) // 1000 % 9973 AS v, t + {MINUTE} AS t, pos FROM r "
    f"QUALIFY coalesce(lead(r.t) OVER (PARTITION BY k ORDER BY pos) >= r.t + {MINUTE}, true)",
)


def _summaries(stream):
    windows = TimeWindows(timedelta(minutes=2), grace=timedelta(0))
    table = stream.group_by_key().windowed_by(windows, emit="on_window_close").summarize(MEASURES)
    return table.to_stream().select_key(lambda window, _: window.key)


SUMMARIES = (
    _summaries,
    "SELECT k, {'n': count(*), 'mean': sum(v) / count(*), 'top': max(v), 'all': list(v ORDER BY pos)} "
    f"AS v, min(pos) AS pos FROM r GROUP BY k, t // {2 * MINUTE}",
)


class Chain:
    """Random steps that keep their keys. In the SQL, `pos` orders the rows of a key."""

    is_table = False

    def __init__(self, number):
        random, builder = Random(f"chain {number}"), StreamsBuilder()
        self.ending = ("stream", "timers", "last", "summaries")[number % 4]
        self.topics, self.steps = ["in0"], []
        self.flow = builder.stream("in0", **SERDES).filter(lambda _, value: value >= 0)
        self.sql = "SELECT k, v, t, pos FROM input WHERE topic = 'in0' AND v >= 0"
        for name in random.choices([*STEPS, *["duplicates"] * 4], k=random.randint(1, 3)):
            self._add(name, *STEPS[name])
        if self.ending == "stream" and random.random() < 0.5:
            self.topics.append("in1")
            table = builder.table("in1", **SERDES)
            self._add("lookup", lambda s: s.left_join(table, lambda value, _: value), "FROM r")
        if self.ending == "last":
            self._add(name := random.choice(list(LAST_STEPS)), *LAST_STEPS[name])
        if self.ending == "timers":
            self._add("timers", *TIMERS)
            if random.random() < 0.5:
                self._add("repartition", *STEPS["repartition"])
        if self.ending == "summaries" or (self.ending == "timers" and random.random() < 0.5):
            self._add("summaries", *SUMMARIES)
        self.flow.to("out", **SERDES)
        self.topology = builder.build()

    def _add(self, name, apply, sql):
        self.steps.append(name)
        self.flow, self.sql = apply(self.flow), sql.replace("FROM r", f"FROM ({self.sql}) r", 1)


def _by_key(rows):
    found = defaultdict(list)
    for key, value in rows:
        found[key].append(value)
    return dict(found)


class OrderHistory(History):
    clocks = ("right",)
    input_configs = History.input_configs | {"message_timestamp_after_max_ms": str(2**62)}

    def __init__(self, number):
        super().__init__(number)
        self.query, self.partitions = Chain(number), self.random.choice((2, 3))

    def records(self, phase):
        random, found = self.random, []
        any_time = self.query.ending in ("stream", "last")
        for second in sorted(random.sample(range(0, PHASE_MS // 1_000, 20), 6)):
            for key in random.choices(KEYS, k=random.randint(1, 7)):
                time = self.begin + phase * PHASE_MS + second * 1_000
                if any_time and random.random() < 0.25:
                    time = random.choice((time - 30_000, time - PHASE_MS, START_MS + 180 * MINUTE))
                found.append(self.record("in0", key, random.randrange(1_000), time))
        return found

    async def _close_the_future(self):
        """No result of these chains waits for a record that is ahead."""

    def expected(self):
        return _by_key(answer(f"SELECT k, v FROM ({self.query.sql}) ORDER BY pos", self.written))

    async def results(self):
        return _by_key((k.decode(), json.loads(v)) for k, v in await self.sim.rows("out"))

    async def check(self):
        found, expected = await self.results(), self.expected()
        for key in KEYS:
            assert found.get(key) == expected.get(key), (
                f"the results of {key} are {found.get(key)}, and DuckDB's {expected.get(key)}"
            )


if __name__ == "__main__":
    main(OrderHistory)

"""Random queries, each as a topology and as SQL over the finished topics.

The SQL reads `input(topic, part, pos, k, v, t)`. Keys are text and values are whole numbers. A
negative value only moves time: every source filters it out.
"""

import asyncio
from dataclasses import dataclass, replace
from datetime import timedelta
from random import Random
from typing import Any

from barnabas.serialization import Json, String
from barnabas.streams import (
    JoinWindows,
    Processor,
    SessionWindows,
    SlidingWindows,
    StreamsBuilder,
    Suppressed,
    TimeWindows,
)

MINUTE = 60_000
SERDES = {"key": String(), "value": Json()}
KEYS = [f"k{number}" for number in range(4)]
ENDINGS = ("stream", "sequence", "latest", "windows", "joined windows", "tables", "late", "lookup")
_TABLES = ("latest", "sum", "ttl", "versioned", "foreign key")
_PAIR = "(coalesce(a.v, 0) * 31 + coalesce(b.v, 0)) % 9973"


def _pair(left, right):
    return ((left or 0) * 31 + (right or 0)) % 9973


def _ms(count):
    return timedelta(milliseconds=count)


async def _slowly(value):
    await asyncio.sleep(0.001)
    return value


class _Forward(Processor):
    def process(self, record):
        self.context.forward(record)


@dataclass(frozen=True)
class Relation:
    """A stream or a table, and the name of its rows (k, v, t) in the SQL."""

    flow: Any
    name: str
    unique: bool = True
    """Whether no two rows have the same time."""
    delayed: bool = False
    """Whether a step has held some rows back, or they have taken two paths."""


class Query:
    """The same number gives the same query. Results go to the topic `out`.

    `after_source` is applied to each source's stream, to make another version of the program.
    """

    def __init__(self, number, after_source=lambda stream: stream, extra_grace_ms=0):
        self.random = Random(f"query {number}")
        self.ending = ENDINGS[number % len(ENDINGS)]
        any_order = self.ending in ("stream", "windows", "joined windows")
        self.disorder_ms = self.random.choice((0, 0, MINUTE)) if any_order else 0
        """How far a record may be behind those before it in its partition."""
        self._grace = _ms(self.disorder_ms + extra_grace_ms)
        self._after_source = after_source
        self.builder = StreamsBuilder()
        self.topics, self.steps, self._parts = [], [], []
        self.late_sql = "SELECT v FROM input WHERE false"
        self._delayed = False
        self.is_table = True
        """Whether only the last result of each key counts."""
        results, select = getattr(self, "_end_with_" + self.ending.replace(" ", "_"))()
        results.to("out", **SERDES)
        self.topology = self.builder.build()
        self.ignores_order = any_order and not any("lookup" in step for step in self.steps)
        """Whether a record that comes early changes nothing."""
        unordered = self.disorder_ms or self.is_table or results.flow.rekeyed or self._delayed
        self.in_order = not unordered
        """Whether each key's results must come in order of time."""
        self.sql = f"WITH {', '.join(self._parts)} {select}"

    def _define(self, step, sql):
        self.steps.append(step)
        self._parts.append(f"r{len(self._parts)} AS ({sql})")
        return f"r{len(self._parts) - 1}"

    # -- streams --

    def _source(self):
        self.topics.append(topic := f"in{len(self.topics)}")
        stream = self._after_source(self.builder.stream(topic, **SERDES))
        name = self._define(topic, f"SELECT k, v, t FROM input WHERE topic = '{topic}' AND v >= 0")
        return Relation(stream.filter(lambda _, value: value >= 0), name)

    def _stream(self, depth, *, plain=False):
        """`plain`: without steps that hold results back or repeat a time."""
        if depth <= 0:
            rows = self._source()
        else:
            steps = [self._filter, self._merge, self._through]
            steps += [] if plain else [self._join, self._join, self._closed, self._closed]
            steps += [] if self.disorder_ms else [self._lookup]
            rows = self.random.choice(steps)(self._stream(depth - 1, plain=plain))
        return self._rekey(rows) if self.random.random() < 0.4 else rows

    def _filter(self, rows):
        n = self.random.choice((2, 3))
        name = self._define("filter", f"FROM {rows.name} WHERE v % {n} = 0")
        return replace(rows, flow=rows.flow.filter(lambda _, value: value % n == 0), name=name)

    def _rekey(self, rows):
        n = self.random.choice((2, 3, 4))
        name = self._define("rekey", f"SELECT 'k' || v % {n} AS k, v, t FROM {rows.name}")
        return replace(rows, flow=rows.flow.select_key(lambda _, v: f"k{v % n}"), name=name)

    def _through(self, rows):
        steps = {
            "async": lambda: rows.flow.map_values(_slowly),
            "processor": lambda: rows.flow.process_values(_Forward),
            "repartition": rows.flow.repartition,
            "funnel": lambda: rows.flow.repartition(partitions=1).select_key(lambda key, _: key),
        }
        self.steps.append(step := self.random.choice(list(steps)))
        return replace(rows, flow=steps[step]())

    def _merge(self, rows):
        other = self._stream(0)
        name = self._define("merge", f"FROM {rows.name} UNION ALL FROM {other.name}")
        return replace(rows, flow=rows.flow.merge(other.flow), name=name)

    def _join(self, rows):
        choice = self.random.choice
        forked = self.random.random() < 0.2
        other = self._rekey(self._filter(rows)) if forked else self._stream(0)
        before, after = choice((0, MINUTE)), choice((1, 2, 5)) * MINUTE
        method, how = choice([("join", ""), *[("left_join", "LEFT")] * 2, ("outer_join", "FULL")])
        windows = JoinWindows(_ms(before), after=_ms(after), grace=self._grace)
        name = self._define(
            method,
            f"SELECT coalesce(a.k, b.k) AS k, {_PAIR} AS v, greatest(a.t, b.t) AS t "
            f"FROM {rows.name} a {how} JOIN {other.name} b "
            f"ON a.k = b.k AND b.t BETWEEN a.t - {before} AND a.t + {after}",
        )
        flow = getattr(rows.flow, method)(other.flow, _pair, windows)
        return Relation(flow, name, False, rows.delayed or forked or bool(how))

    def _lookup(self, rows):
        updates, choice = self._stream(0), self.random.choice
        kind = "versioned" if rows.delayed else choice(_TABLES)
        value, ttl, options = "v", 2**60, {}
        if kind == "sum":
            table = updates.flow.group_by_key().sum()
            value = "sum(v) OVER (PARTITION BY k ORDER BY t)"
        elif kind == "foreign key":
            updates = self._foreign_key_history(updates, self._source())
            table = updates.flow
        elif kind == "ttl":
            table = updates.flow.to_table(ttl=_ms(ttl := 3 * MINUTE))
        elif kind == "versioned":
            table = updates.flow.to_table(history_retention=_ms(MINUTE))
            options = choice(({}, {}, {"grace": _ms(MINUTE)}))
        else:
            table = updates.flow.to_table()
        name = self._define(
            f"{kind} lookup",
            f"SELECT a.k, if(a.t < b.t + {ttl}, {_PAIR}, a.v * 31 % 9973) AS v, a.t "
            f"FROM {rows.name} a ASOF LEFT JOIN (SELECT k, {value} AS v, t FROM {updates.name}) b "
            "ON a.k = b.k AND a.t >= b.t",
        )
        flow = rows.flow.left_join(table, _pair, **options)
        return Relation(flow, name, rows.unique, rows.delayed or bool(options))

    def _foreign_key_history(self, left, right):
        """A table, and its rows after each change of either side."""
        times = f"SELECT t FROM {left.name} UNION SELECT t FROM {right.name}"
        name = self._define(
            "history",
            f"SELECT x.k, {_PAIR} AS v, x.t FROM (FROM (SELECT DISTINCT k FROM {left.name}), "
            f"({times})) x ASOF JOIN {left.name} a ON x.k = a.k AND x.t >= a.t "
            f"ASOF LEFT JOIN {right.name} b ON 'k' || a.v % 3 = b.k AND x.t >= b.t",
        )
        rows, others = left.flow.to_table(), right.flow.to_table()
        return Relation(rows.left_join(others, _pair, on=lambda _, v: f"k{v % 3}"), name)

    def _closed(self, rows):
        kind = self.random.choice(("tumbling", "tumbling", "hopping", "session", "sliding"))
        table = self._windows(rows, kind, self.random.choice(("close", "suppress")))
        flow = table.flow.to_stream().select_key(lambda window, _: window.key)
        name = self._define("to_stream", f"SELECT k, v, t FROM {table.name}")
        return Relation(flow, name, rows.unique and kind in ("tumbling", "session"), True)

    def _windows(self, rows, kind, emit, size=None):
        """Sums. The rows also have the window's start, `s`."""
        size = size or self.random.choice((1, 2, 4)) * MINUTE
        if kind == "session":
            windows = SessionWindows(_ms(size), grace=self._grace)
            placed = (
                "SELECT k, v, t, max(s) OVER (PARTITION BY k ORDER BY t) AS s FROM (SELECT *, "
                f"if(t - lag(t) OVER (PARTITION BY k ORDER BY t) <= {size}, 0, t) AS s "
                f"FROM {rows.name})"
            )
        elif kind == "sliding":
            windows = SlidingWindows(_ms(size), grace=self._grace)
            placed = (
                f"FROM {rows.name} JOIN (SELECT DISTINCT k, unnest([t - {size}, t + 1]) AS s "
                f"FROM {rows.name}) USING (k) WHERE t BETWEEN s AND s + {size}"
            )
        else:
            step = size // (1 + (kind == "hopping"))
            windows = TimeWindows(_ms(size), advance=_ms(step), grace=self._grace)
            starts = f"range(t - t % {step}, t - {size}, -{step})"
            placed = f"SELECT *, unnest({starts}) AS s FROM {rows.name}"
        strategy = "on_window_close" if emit == "close" else "on_window_update"
        table = rows.flow.group_by_key().windowed_by(windows, emit=strategy).sum()
        if emit == "suppress":
            table = table.suppress(Suppressed.until_window_closes())
        sql = f"SELECT k, s, sum(v) AS v, max(t) AS t FROM ({placed}) GROUP BY k, s"
        return Relation(table, self._define(f"{kind} {emit}", sql))

    def _in_order(self):
        """A stream behind a repartition, whose rows all have different times."""
        rows = self._stream(self.random.randrange(3), plain=True)
        if self.random.random() < 0.4:
            table = self._windows(rows, self.random.choice(("tumbling", "session")), "close")
            rows = replace(table, flow=table.flow.to_stream())
        return self._rekey(rows)

    def _latest(self, rows, **options):
        sql = f"SELECT k, arg_max(v, t) AS v FROM {rows.name} GROUP BY k"
        return Relation(rows.flow.to_table(**options), self._define("to_table", sql))

    # -- endings: the stream of results, and the SELECT of their keys and values --

    def _end_with_stream(self):
        rows, self.is_table = self._stream(self.random.choice((1, 2, 2, 3))), False
        self._delayed = rows.delayed
        return rows.flow, f"SELECT k, v FROM {rows.name}"

    def _end_with_lookup(self):
        rows, self.is_table = self._lookup(self._stream(self.random.randrange(3))), False
        self._delayed = rows.delayed
        return rows.flow, f"SELECT k, v FROM {rows.name}"

    def _end_with_sequence(self):
        rows = self._in_order()
        self.steps.append(step := self.random.choice(("collect", "total", "rolling", "first")))
        grouped, self.is_table = rows.flow.group_by_key(), step in ("collect", "total")
        if step == "collect":
            select = f"SELECT k, list(v ORDER BY t) FROM {rows.name} GROUP BY k"
            return grouped.collect().to_stream(), select
        if step == "total":
            return grouped.sum().to_stream(), f"SELECT k, sum(v) FROM {rows.name} GROUP BY k"
        if step == "first":
            flow = rows.flow.drop_duplicates(lambda _, v: v % 7, within=_ms(999 * MINUTE))
            first = "row_number() OVER (PARTITION BY v % 7 ORDER BY t) = 1"
            return flow, f"SELECT k, v FROM {rows.name} QUALIFY {first}"
        frames = [(3, "ROWS 2"), (_ms(2 * MINUTE), f"RANGE {2 * MINUTE - 1}")]
        size, frame = self.random.choice(frames)
        over = f"PARTITION BY k ORDER BY t {frame} PRECEDING"
        return grouped.rolling(size).sum(), f"SELECT k, sum(v) OVER ({over}) FROM {rows.name}"

    def _end_with_latest(self):
        table = self._latest(self._in_order(), store="latest")
        flow = table.flow
        if self.random.random() < 0.5:
            flow = flow.suppress(Suppressed.until_time_limit(_ms(2 * MINUTE)))
        return flow.to_stream(), f"FROM {table.name}"

    def _end_with_windows(self):
        choice = self.random.choice
        rows, emit = self._stream(self.random.randrange(3)), choice(("update", "close", "suppress"))
        kinds = ("tumbling", "hopping", "sliding", *["session"] * (emit != "update"))
        table, self.is_table = self._windows(rows, choice(kinds), emit), emit == "update"
        return _by_start(table.flow), f"SELECT k || '@' || s, v FROM {table.name}"

    def _end_with_joined_windows(self):
        rows, choice = self._stream(self.random.randrange(2)), self.random.choice
        other = self._filter(rows) if self.random.random() < 0.5 else self._stream(0)
        left, right = (
            self._windows(each, "tumbling", choice(("update", "close", "suppress")), 4 * MINUTE)
            for each in (rows, other)
        )
        joined = f"{left.name} a LEFT JOIN {right.name} b USING (k, s)"
        flow = left.flow.left_join(right.flow, _pair)
        return _by_start(flow), f"SELECT k || '@' || s, {_PAIR} FROM {joined}"

    def _end_with_tables(self):
        left, right = self._latest(self._in_order()), self._latest(self._stream(0))
        if self.random.random() < 0.5:
            flow, on = left.flow.left_join(right.flow, _pair), "a.k"
        else:
            self.steps.append("foreign key")
            flow = left.flow.left_join(right.flow, _pair, on=lambda _, value: f"k{value % 3}")
            on = "'k' || a.v % 3"
        select = (
            f"SELECT a.k, {_PAIR} AS v FROM {left.name} a LEFT JOIN {right.name} b ON b.k = {on}"
        )
        if self.random.random() < 0.5:
            return flow.to_stream(), select
        self.steps.append("regroup")
        counts = flow.group_by(lambda _, value: (f"k{value % 2}", value)).count()
        select = f"SELECT 'k' || v % 2, count(*) FROM ({select}) GROUP BY ALL"
        return counts.filter(lambda _, count: count).to_stream(), select

    def _end_with_late(self):
        """A record is late if an earlier one of its own partition has closed its window."""
        rows, size, self.disorder_ms = self._source(), 2 * MINUTE, 3 * MINUTE
        late = f"t - t % {size} + {size} <= max(t) OVER (PARTITION BY part ORDER BY pos)"
        self.late_sql = f"SELECT v FROM input QUALIFY {late}"
        in_time = f"SELECT k, v, t FROM input QUALIFY v >= 0 AND NOT {late}"
        rows = replace(rows, name=self._define("late", in_time))
        for step in self.random.sample((self._through, self._rekey), self.random.randrange(3)):
            rows = step(rows)
        table = self._windows(rows, "tumbling", self.random.choice(("update", "close")), size)
        return _by_start(table.flow), f"SELECT k || '@' || s, v FROM {table.name}"


def _by_start(table):
    return table.to_stream().select_key(lambda window, _: f"{window.key}@{window.start_ms}")

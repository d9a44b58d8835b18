"""A random query on the real runtime, through a random history, against DuckDB's answer.

The input comes in phases. Each is a backlog, or live, or live while an instance is paused; some
keys and partitions stay quiet. Between phases instances are killed and lose their disks.
Most histories have a wrong clock, which must change no result of the other records.
Repeat seeds with: python -m tests.sim.stream_histories FIRST [LAST]
"""

import asyncio
import json
import logging
import sys
from collections import Counter
from functools import cache
from itertools import groupby
from random import Random
from types import MappingProxyType
from typing import NamedTuple

import duckdb

from barnabas.records.kernels.hashing import murmur2
from tests.sim.stream_queries import KEYS, MINUTE, Query
from tests.sim.stream_run import START_MS
from tests.sim.stream_world import StreamWorld

BEGIN = (START_MS // MINUTE - 600) * MINUTE
PHASE_MS = 9 * MINUTE
WRONG = -2
"""The value of a record that the SQL does not see at all, not even its time."""
CLOCKS = ("right", "future records", "jumps", "fast partition", "slow partition")
FEEDS = ("backlog", "live", "skew")
FOLLOWERS = 100
"""How many of the following records vote on a jump in time."""


class Input(NamedTuple):
    topic: str
    partition: int
    key: str
    value: int
    time: int


@cache
def _database():
    return duckdb.connect(config={"threads": 1})


def answer(sql, written):
    """The rows of a query over these records."""
    values = ", ".join(str((t, p, n, k, v, time)) for n, (t, p, k, v, time) in enumerate(written))
    columns = "topic, part, pos, k, v, t"
    _database().execute(f"CREATE OR REPLACE TABLE input AS FROM (VALUES {values}) x({columns})")
    return _database().execute(sql).fetchall()


class History:
    """Subclasses add events in `between_phases`."""

    KINDS = (*CLOCKS[1:], *FEEDS, "drain", "restart", "lost disk")
    clocks = CLOCKS
    input_configs = MappingProxyType({"retention_ms": "-1"})

    def __init__(self, number):
        random = self.random = Random(number)
        self.number, self.query = number, Query(number)
        self.begin = BEGIN
        self.partitions = random.choice((1, 2, 2, 3, 3))
        self.exactly_once = random.random() < 0.6
        self.settings = {
            "processing.guarantee": "exactly_once_v2" if self.exactly_once else "at_least_once",
            "commit.interval.ms": random.choice((100, 300)),
            "source.idle.ms": random.choice((300, 800)),
            "statestore.cache.max.bytes": random.choice((0, 3_000, 1 << 20)),
            "num.standby.replicas": random.choice((0, 0, 1)),
            "max.partition.fetch.bytes": random.choice((150, 1 << 20)),
            "late.records.topic.name": "late",
        }
        self.sim = StreamWorld(number)
        self.faults = Random(f"clocks {number}")
        self.clock = self.faults.choice(self.clocks)
        if self.clock == "slow partition":  # It takes a majority to tell which clock is wrong.
            self.partitions = 3
        self.apps, self.written, self.events = [], [], []

    @property
    def fired(self):
        return set(self.events)

    def execute(self):
        try:
            self.sim.run(self._main)
        except BaseException as error:
            error.add_note(f"seed {self.number}: {self.query.ending} {self.query.steps}")
            error.add_note(f"{self.partitions} partitions, {self.events}, {self.settings}")
            raise

    async def _main(self, sim):
        random = self.random
        if self.clock not in ("right", "jumps"):  # Jumps fire only in a backlog.
            self.events.append(self.clock)
        for topic in self.query.topics:
            await sim.create(topic, self.partitions, **self.input_configs)
        for topic in ("out", "late"):
            await sim.create(topic, 1, retention_ms="-1")
        count = random.choice((1, 1, 2))
        self.apps = [sim.instance(self.query.topology, self.settings) for _ in range(count)]
        for phase in range(random.randint(2, 3)):
            await self._feed(self._with_future_records(self.records(phase)))
            await asyncio.sleep(random.choice((0.05, 0.5, 3)) * random.random())
            await self.between_phases()
        end = self.begin + 500 * MINUTE
        await self.write([self.record(t, random.choice(KEYS), -1, end) for t in self.query.topics])
        if self.clock.endswith("partition"):
            await self._finish_beside_wrong_partition(end)
        else:
            if any(each.time > end for each in self.written):
                await self._close_the_future()
            await self._finish()
        await self.check()

    def record(self, topic, key, value, time):
        """In the partition that a producer would choose."""
        return Input(
            topic, (murmur2(key.encode()) & 0x7FFFFFFF) % self.partitions, key, value, time
        )

    def records(self, phase):
        """In order of time, but for those that follow a later one of their partition."""
        random, topics = self.random, self.query.topics
        keys = random.sample(KEYS, random.choice((1, 3, 4, 4)))
        seconds = random.sample(range(PHASE_MS // 1_000), 6 + 6 * len(topics))
        found = []
        for second in sorted(seconds):
            time = self.begin + phase * PHASE_MS + second * 1_000
            topic, key = random.choice(topics), random.choice(keys)
            found.append(self.record(topic, key, random.randrange(1_000), time))
            if self.query.disorder_ms and random.random() < 0.3:
                earlier = time - random.randint(1, self.query.disorder_ms)
                found.append(self.record(topic, key, random.randrange(1_000), earlier))
        return found

    def _wrong(self, like, time):
        """Where the order matters, the SQL cannot say what it gives, so its source filters it."""
        value = self.faults.randrange(1_000) if self.query.ignores_order else WRONG
        return like._replace(value=value, time=time + self.faults.randrange(5 * MINUTE))

    def _with_future_records(self, records):
        """Ahead of the wall clock, which is hours past the other records."""
        for _ in range(3 * (self.clock == "future records")):
            wrong = self._wrong(self.faults.choice(records), START_MS + 8 * MINUTE)
            records.insert(self.faults.randrange(len(records) + 1), wrong)
        return records

    def _with_jumps(self, records):
        """In a backlog: hours ahead of their partitions, but long past by the wall clock."""
        found = []
        for _, group in groupby(records, lambda each: each[:2]):
            own = list(group)
            if self.clock == "jumps" and self.faults.random() < 0.7:
                self.events.append(self.clock)
                last = max(own, key=lambda each: each.time)
                wrong = self._wrong(last, self.begin + 200 * MINUTE)
                own.insert(self.faults.randrange(len(own) + 1), wrong)
                own += [last._replace(value=WRONG)] * 5
            found += own
        return found

    async def _close_the_future(self):
        """With the setting that the warning names, a last record closes the future windows."""
        await self.start()
        await self._until_processed()
        await self.stop()
        self.settings["timestamp.skew.max.ms"] = 60 * MINUTE
        self.apps = [self.sim.instance(self.query.topology, self.settings)]
        end = START_MS + 59 * MINUTE
        await self.write([self.record(topic, KEYS[0], -1, end) for topic in self.query.topics])

    async def _until_processed(self):
        async def committed():
            sim = self.sim
            listed = (await sim.client(sim.admin.list_consumer_group_offsets(["app"])))["app"]
            ends = [end for t in self.query.topics for end in (await sim.offsets(t)).items()]
            return all(not end or getattr(listed.get(n), "offset", 0) >= end for n, end in ends)

        await self.sim.until(committed, "the input is committed")

    async def _finish_beside_wrong_partition(self, end):
        """The results must come while one partition keeps getting records with its wrong time."""
        topic = self.faults.choice(self.query.topics)
        wrong = self.faults.randrange(self.partitions)
        others = [n for n in range(self.partitions) if n != wrong]
        key_of = {self.record(topic, f"x{n}", 0, 0).partition: f"x{n}" for n in range(30)}
        time = START_MS + 20 * MINUTE if self.clock == "fast partition" else self.begin - 9 * MINUTE
        await self.write([Input(topic, n, key_of[n], -1, end) for n in others])
        if self.clock == "slow partition":
            await self._confirm_right_times(topic, wrong)
        await self.start()
        expected = self.expected()
        for step in range(200):
            await self.write([Input(topic, wrong, key_of[wrong], WRONG, time + 250 * step)])
            await asyncio.sleep(0.25)
            if step % 8 == 7 and await self.results() == expected:
                return

    async def _confirm_right_times(self, topic, partition):
        """Give a partition's right clock the majority, in case its records are still unread.

        A few records that are followed by many earlier ones look like those of a clock that is
        ahead. Streams can't know better, and warns.
        """
        if own := [each for each in self.written if each[:2] == (topic, partition)]:
            last = max(own, key=lambda each: each.time)
            await self.write([last._replace(value=WRONG)] * FOLLOWERS)

    async def write(self, records, pause=0):
        self.written += [each for each in records if each.value != WRONG]
        for (topic, partition), group in groupby(records, lambda each: each[:2]):
            batch = list(group)
            rows = [(each.key.encode(), b"%d" % each.value) for each in batch]
            times = [each.time for each in batch]
            await self.sim.send(topic, rows, partition=partition, timestamps_ms=times)
            await asyncio.sleep(pause * self.random.random())

    async def _feed(self, records):
        self.events.append(way := self.random.choice(FEEDS))
        if way == "backlog":
            await self.stop()
            await self.write(self._with_jumps(sorted(records, key=lambda each: each[:2])))
            await self.start()
            return
        await self.start()
        slow = self.random.choice(self.apps).worker
        slow.paused = way == "skew"
        await self.write(records, self.random.choice((0, 0.1)))
        await asyncio.sleep(1.5 * slow.paused)
        slow.paused = False

    async def start(self):
        for app in self.apps:
            if app.life is None:
                app.start()
        await self.sim.until(lambda: all(app.running for app in self.apps), "all instances run")

    async def stop(self):
        """One by one: without transactions, a commit that a rebalance refuses repeats records."""
        for app in self.apps:
            if app.life is not None:
                await self.sim.until(lambda app=app: app.running, "the instance runs")
                await app.stop()
            if app.error is not None:
                raise app.error

    async def between_phases(self):
        random = self.random
        if random.random() < 0.6:
            app, lost = random.choice(self.apps), random.random() < 0.5
            self.events.append("lost disk" if lost else "restart")
            if self.exactly_once:
                app.kill()
            else:
                await app.stop()
            if app.error is not None:
                raise app.error
            app.start(lose_state=lost)

    async def _finish(self):
        """The results must be complete when the input is drained, or come while it keeps running."""
        sim = self.sim
        if self.random.random() < 0.4:
            self.events.append("drain")
            await self.stop()
            app = sim.instance(self.query.topology, self.settings | {"stop.when.drained": True})
            app.start()
            await sim.until(lambda: app.life is None and not app.error, "it is drained", 40)
            return
        await self.start()
        expected = self.expected()
        for _ in range(20):
            await sim.settle()
            if await self.results() == expected:
                return

    def expected(self):
        rows = answer(self.query.sql, self.written)
        return Counter((key, json.dumps(value)) for key, value in rows)

    async def results(self):
        rows = await self.sim.rows("out")
        rows = dict(rows).items() if self.query.is_table else rows
        return Counter((k.decode(), json.dumps(json.loads(v))) for k, v in rows if v is not None)

    async def check(self):
        found, expected = await self.results(), self.expected()
        assert found == expected, (
            f"the results differ from DuckDB's {expected.total()}: "
            f"missing {sorted(expected - found)[:6]}, unexpected {sorted(found - expected)[:6]}"
        )
        if self.query.in_order and self.clock == "right":
            last = {}
            for each in (await self.sim.read("out"))[0]:
                assert each.timestamp >= last.get(each.key, 0), f"{each.key} is out of order"
                last[each.key] = each.timestamp
        late = Counter(value and int(value) for _, value in await self.sim.rows("late"))
        wanted = Counter(value for (value,) in answer(self.query.late_sql, self.written))
        assert late == wanted, f"the late records are {late}, not {wanted}"


def main(kind):
    """Run the seeds of the command line, and report each that fails."""
    first, last, failed = int(sys.argv[1]), int(sys.argv[-1]), 0
    logging.basicConfig(level=logging.INFO if first == last else logging.CRITICAL)
    for number in range(first, last + 1):
        try:
            kind(number).execute()
        except Exception as error:
            if first == last:
                raise
            failed += 1
            print(*getattr(error, "__notes__", [number]), repr(error), sep="\n  ", flush=True)
    print(f"{failed} of {last - first + 1} seeds failed")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main(History)

"""A random topology with many partitions and a slow async step, and the rounds that it takes."""

import asyncio
import json
from collections import defaultdict
from datetime import timedelta
from random import Random

from barnabas.serialization import Json, String
from barnabas.streams import Record, StreamsBuilder, Suppressed, TimeWindows, TopologyTestDriver
from tests.sim.stream_run import START_MS
from tests.sim.stream_world import StreamWorld

JSON = {"key": String(), "value": Json()}
MINUTES = TimeWindows(timedelta(minutes=1), grace=timedelta(0))
BEGIN = (START_MS // 60_000 - 60) * 60_000
BEFORE = {
    "nothing": lambda stream: stream,
    "filter": lambda stream: stream.filter(lambda _, n: n % 4 == 0),
    "flat_map": lambda stream: stream.flat_map_values(lambda n: [n, n + 1]),
    "count": lambda stream: stream.group_by_key().count().to_stream(),
    "window": lambda stream: (
        stream.group_by_key().windowed_by(MINUTES, emit="on_window_close").count().to_stream()
    ),
    "suppress": lambda stream: (
        stream.group_by_key()
        .windowed_by(MINUTES)
        .count()
        .suppress(Suppressed.until_window_closes())
        .to_stream()
    ),
}


class Rounds:
    """`calls` counts the step's calls. `rounds` is the time in which any ran, over a call's time."""

    def __init__(self, seed):
        random, self.seed = Random(seed), seed
        self.before = list(BEFORE)[seed % len(BEFORE)]
        self.partitions = random.choice((4, 12, 24))
        self.concurrency = random.choice((8, 64))
        self.call_s = random.choice((0.02, 0.2, 0.5))
        self.guarantee = random.choice(("exactly_once_v2", "at_least_once"))
        busy, keys = random.randint(2, self.partitions), random.choice((20, 60))
        self.rows = {
            part: [(f"k{part}-{n % keys}", n, BEGIN + n) for n in range(2 * keys)]
            for part in range(busy)
        }
        self.calls, self.rounds, self._last_start = 0, 0, float("-inf")

    def __str__(self):
        shown = ("before", "partitions", "concurrency", "call_s", "guarantee", "calls", "rounds")
        return str({name: getattr(self, name) for name in shown})

    async def _call(self, value):
        now = asyncio.get_running_loop().time()
        self.rounds += min((now - self._last_start) / self.call_s, 1)
        self.calls, self._last_start = self.calls + 1, now
        await asyncio.sleep(self.call_s)
        return value

    def _topology(self, call):
        builder = StreamsBuilder()
        stream = BEFORE[self.before](builder.stream("in", **JSON))
        called = stream.map_values(call, concurrency=self.concurrency)
        called.select_key(lambda key, _: getattr(key, "key", key)).to("out", **JSON)
        return builder.build()

    def _by_key(self, pairs):
        """A cache may merge a count's updates, so only the last is certain."""
        found = defaultdict(list)
        for key, value in pairs:
            found[key] = [value] if self.before == "count" else [*found[key], value]
        return {key: values for key, values in found.items() if not key.startswith("end")}

    def _closing(self, part):
        return [(f"end{part}", 1, BEGIN + 120_000 + n) for n in range(6)]

    def expected(self):
        async def at_once(value):
            return value

        rows = sorted((row for rows in self.rows.values() for row in rows), key=lambda row: row[2])
        with TopologyTestDriver(self._topology(at_once)) as driver:
            driver.input_topic("in").pipe_batch(Record(*row) for row in rows + self._closing(0))
            return self._by_key((r.key, r.value) for r in driver.output_topic("out").read_records())

    def run(self, transaction_timeout_ms=10_000, session_timeout_ms=45_000):
        async def scenario(sim):
            await sim.create("in", self.partitions, retention_ms="-1")
            await sim.create("out", 1, retention_ms="-1")
            for part, rows in self.rows.items():
                keys, values, times = zip(*rows, *self._closing(part), strict=True)
                pairs = [(k.encode(), b"%d" % n) for k, n in zip(keys, values, strict=True)]
                await sim.send("in", pairs, partition=part, timestamps_ms=list(times))
            settings = {
                "processing.guarantee": self.guarantee,
                "transaction.timeout.ms": transaction_timeout_ms,
                "session.timeout.ms": session_timeout_ms,
                "stop.when.drained": True,
            }
            app = sim.instance(self._topology(self._call), settings).start()
            await sim.until(lambda: app.life is None and not app.error, "it is drained", 1_200)
            return self._by_key((k.decode(), json.loads(v)) for k, v in await sim.rows("out"))

        return StreamWorld(self.seed).run(scenario)

"""Random topologies in the real runtime, against a naive computation over the whole input.

Each partition of the input is in order of time. Commits, caches, backlogs, pauses, restarts and the
number of instances vary with the seed. Repeat one with: python -m tests.sim.stream_results SEED
"""

import asyncio
import json
import logging
import sys
from collections import defaultdict
from datetime import timedelta
from random import Random

from barnabas.serialization import Json, String
from barnabas.streams import (
    JoinWindows,
    SessionWindows,
    StreamsBuilder,
    Suppressed,
    TimeWindows,
)
from tests.sim.stream_run import START_MS
from tests.sim.stream_world import StreamWorld

MINUTE = 60_000
BEGIN = (START_MS // MINUTE - 600) * MINUTE
END = BEGIN + 500 * MINUTE
"""The time of the last record of each partition, which closes all windows before it."""
SHOPS = ("a", "b", "c", "d")
TEXT_JSON = {"key": String(), "value": Json()}
SHAPES = ("total", "tumbling", "hopping", "session", "two stages", "outer join")


def minutes(count):
    return timedelta(minutes=count)


def add(_key, line, cart):
    """Keeps the record in the aggregate, changes both later, and may fail half-way."""
    cart["lines"] = cart.get("lines", 0) + 1
    if line["qty"] == 0:
        raise ValueError("no quantity")
    if line["sku"] in cart:
        cart[line["sku"]]["qty"] += line["qty"]
    else:
        cart[line["sku"]] = line
    return cart


def merge(_key, one, other):
    for sku, line in other.items():
        if sku == "lines":
            one[sku] = one.get(sku, 0) + line
        else:
            one.setdefault(sku, {"qty": 0})["qty"] += line["qty"]
    return one


def summary(cart):
    return {sku: each if sku == "lines" else each["qty"] for sku, each in cart.items()}


def naive_summary(lines):
    return {"lines": len(lines)} | {
        sku: sum(line["qty"] for line in lines if line["sku"] == sku)
        for sku in {line["sku"] for line in lines}
    }


class ResultsSeed:
    KINDS = ("pause", "stop", "kill", "lose state")

    def __init__(self, number):
        random = self.random = Random(number)
        self.shape = SHAPES[number % len(SHAPES)]
        self.emit = random.choice(("update", "close", "suppress"))
        self.exactly_once = random.random() < 0.6
        self.partitions = random.randint(2, 4)
        self.settings = {
            "processing.guarantee": "exactly_once_v2" if self.exactly_once else "at_least_once",
            "commit.interval.ms": random.choice((100, 700, 2_000)),
            "statestore.cache.max.bytes": random.choice((0, 3_000, 1 << 20)),
            "num.standby.replicas": random.choice((0, 1)),
            "processing.exception.handler": "log_and_continue",
            "max.partition.fetch.bytes": random.choice((500, 1 << 20)),
        }
        self.sim = StreamWorld(number)
        self.world, self.fired = self.sim.world, set()
        self.input = [self._partition(each) for each in range(self.partitions)]

    def _partition(self, number):
        random = self.random
        times = sorted(BEGIN + random.randrange(40 * MINUTE) for _ in range(random.randint(8, 40)))
        lines = [
            {
                "shop": random.choice(SHOPS),
                "sku": random.choice(("tea", "jam")),
                "qty": random.randrange(5),
                "time": time,
                "id": f"{number}.{index}",
            }
            for index, time in enumerate(times)
        ]
        last = {"sku": "end", "time": END}
        ends = [last | {"shop": shop, "qty": qty, "id": "end"} for shop in SHOPS for qty in (1, 2)]
        return lines + ends + [line | {"time": END + 60 * MINUTE} for line in ends]

    def _windowed(self, grouped, windows, *functions):
        emit = "on_window_close" if self.emit == "close" else "on_window_update"
        table = grouped.windowed_by(windows, emit=emit).aggregate(*functions)
        return (
            table.suppress(Suppressed.until_window_closes()) if self.emit == "suppress" else table
        )

    def topology(self):
        builder = StreamsBuilder()
        lines = builder.stream("in", **TEXT_JSON)
        by_shop = lines.group_by(lambda _, line: line["shop"])
        if self.shape == "total":
            results = by_shop.aggregate(dict, add).map_values(summary).to_stream()
        elif self.shape == "outer join":
            odd, even = (
                lines.filter(lambda _, line, rest=rest: line["qty"] % 2 == rest)
                .select_key(lambda _, line: line["shop"])
                .map_values(lambda line: line["id"])
                for rest in (1, 0)
            )
            pairs = odd.outer_join(
                even, lambda a, b: f"{a}+{b}", JoinWindows(minutes(2), grace=timedelta(0))
            )
            results = pairs.map(lambda _, pair: (pair, {}))
        else:
            if self.shape == "two stages":
                first = by_shop.windowed_by(
                    TimeWindows(minutes(2), grace=timedelta(0)), emit="on_window_close"
                )
                carts = first.aggregate(dict, add).to_stream().group_by(lambda *_: "all")
                table = self._windowed(
                    carts,
                    TimeWindows(minutes(10), grace=timedelta(0)),
                    dict,
                    lambda k, v, a: merge(k, a, v),
                )
            else:
                windows = {
                    "tumbling": TimeWindows(minutes(3), grace=timedelta(0)),
                    "hopping": TimeWindows(minutes(3), advance=minutes(1), grace=timedelta(0)),
                    "session": SessionWindows(minutes(1), grace=timedelta(0)),
                }[self.shape]
                table = self._windowed(by_shop, windows, dict, add, merge)
            results = (
                table.map_values(summary)
                .to_stream()
                .select_key(lambda w, _: f"{w.key} {w.start_ms} {w.end_ms}")
            )
        results.to("out")
        return builder.build()

    def expected(self):
        lines = sorted((line for part in self.input for line in part), key=lambda x: x["time"])
        if self.shape == "outer join":
            return self._pairs([line for line in lines if line["time"] < END])
        groups = defaultdict(list)
        if self.shape != "total":
            lines = [line for line in lines if line["time"] < END]
        good = [line for line in lines if line["qty"]]
        for line in good:
            for key in self._keys(line, good):
                groups[key].append(line)
        return {key: naive_summary(each) for key, each in groups.items()}

    def _keys(self, line, lines):
        shop, time = line["shop"], line["time"]
        if self.shape == "total":
            return [shop]
        if self.shape == "session":
            start = end = time
            times = [each["time"] for each in lines if each["shop"] == shop]
            for other in times:
                end = other if end < other <= end + MINUTE else end
            for other in reversed(times):
                start = other if start - MINUTE <= other < start else start
            return [f"{shop} {start} {end}"]
        size, step = {"tumbling": (3, 3), "hopping": (3, 1), "two stages": (10, 10)}[self.shape]
        key, size = "all" if self.shape == "two stages" else shop, size * MINUTE
        starts = range(time - time % (step * MINUTE), time - size, -step * MINUTE)
        return [f"{key} {start} {start + size}" for start in starts]

    @staticmethod
    def _pairs(lines):
        odd, even = ([line for line in lines if line["qty"] % 2 == rest] for rest in (1, 0))
        pairs = [
            (a["id"], b["id"])
            for a in odd
            for b in even
            if a["shop"] == b["shop"] and abs(a["time"] - b["time"]) <= 2 * MINUTE
        ]
        matched = {each for pair in pairs for each in pair}
        pairs += [(a["id"], None) for a in odd if a["id"] not in matched]
        pairs += [(None, b["id"]) for b in even if b["id"] not in matched]
        return {f"{a}+{b}": {} for a, b in pairs}

    def execute(self):
        self.sim.run(self._main)

    async def _send(self, partition, lines):
        rows = [(b"k", json.dumps(line).encode()) for line in lines]
        times = [line["time"] for line in lines]
        await self.sim.send("in", rows, partition=partition, timestamps_ms=times)

    async def _main(self, sim):
        random = self.random
        await sim.create("in", self.partitions)
        apps = [sim.instance(self.topology(), self.settings) for _ in range(random.randint(1, 3))]
        live = random.random() < 0.5
        if live:  # Every partition is idle first, and then all get a backlog at once.
            for app in apps:
                app.start()
            await sim.settle()
            await asyncio.sleep(2.5)
        paused = random.choice(apps) if live else None
        if paused is not None:
            paused.worker.paused = True
            self.fired.add("pause")
        for number, lines in enumerate(self.input):
            for first in range(0, len(lines), 7):
                await self._send(number, lines[first : first + 7])
        for app in apps if not live else ():
            app.start()
        if paused is not None:
            await asyncio.sleep(random.choice((0, 4)))
            paused.worker.paused = False
        for _ in range(random.randrange(3)):
            await asyncio.sleep(random.choice((0.02, 0.2, 1.5)) * random.random())
            app = random.choice(apps)
            if random.random() < 0.3:
                await app.stop()
                self.fired.add("stop")
            else:
                app.kill()
                self.fired.add("kill")
            if lost := random.random() < 0.5:
                self.fired.add("lose state")
            app.start(lose_state=lost)
        await sim.until(lambda: all(app.running for app in apps), "all instances run")
        for _ in range(1 + (self.shape == "two stages")):
            await sim.settle()
            await asyncio.sleep(5)  # for the watermark of idle partitions, and its commit
        await sim.settle()
        self._check(await sim.rows("out"))

    def _check(self, rows):
        rows = [(key.decode(), value and json.loads(value)) for key, value in rows]
        rows = [row for row in rows if self.shape == "total" or not _is_last(*row)]
        found = {key: value for key, value in dict(rows).items() if value is not None}
        expected = self.expected()
        if self.exactly_once:
            assert found == expected, "the results differ from the naive computation"
            if self.emit != "update" and self.shape != "total":
                assert len(rows) == len(found), "a final result came twice"
        else:
            too_low = {
                key: (found.get(key), value)
                for key, value in expected.items()
                if key not in found or any(found[key].get(n, 0) < value[n] for n in value)
            }
            assert not too_low, "results are lower than the naive computation"


def _is_last(key, value):
    """Whether a result is that of the records at `END` and after."""
    return (
        "end" in key or "end" in (value or ()) or int(key.split()[-1] if " " in key else 0) >= END
    )


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(created).3f %(name)s %(message)s")
    run = ResultsSeed(int(sys.argv[1]))
    sys.stderr.write(f"{run.shape} {run.emit} {run.settings}\n")
    run.execute()

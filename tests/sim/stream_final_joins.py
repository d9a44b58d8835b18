"""Random joins of final windows in the real runtime, against a naive computation.

The sides differ in their topic, repartitioning, grace, stores and way to emit. The right topic may
end early or be empty, so that it has to follow the left one. Faults are those of `ResultsSeed`.
"""

import json
import sys
from collections import Counter
from datetime import timedelta

from barnabas.streams import Record, StreamsBuilder, Suppressed, TimeWindows, TopologyTestDriver
from tests.sim.stream_results import BEGIN, END, MINUTE, TEXT_JSON, ResultsSeed, minutes

NEEDS = {"join": (0, 1), "left_join": (0,), "outer_join": ()}


def _early(results):
    """Leave out the windows of the last records, whose job is to close the others."""
    return sorted(pair for pair in results if int(pair[0].split()[1]) < END - 10 * MINUTE)


class FinalJoinsSeed(ResultsSeed):
    def __init__(self, number):
        super().__init__(number)
        random = self.random
        self.exactly_once, self.settings["processing.guarantee"] = True, "exactly_once_v2"
        self.shape, self.kind = "join", list(NEEDS)[number % 3]
        self.advance = random.choice((3, 3, 1))
        self.sides = [
            {
                "topic": topic,
                "rekeyed": random.random() < 0.5,
                "suppressed": random.random() < 0.5,
                "stored": random.random() < 0.3,
                "grace": random.choice((0, 0, 1, 7)),
                "least": least,
            }
            for topic, least in (("in", 1), (random.choice(("in", "other", "other")), 3))
        ]
        until = BEGIN + random.choice((0, 15, 40)) * MINUTE
        self.other = [
            [line for line in self._partition(each) if line["time"] < until]
            for each in range(self.partitions)
        ]

    def _side(self, number, stream, side):
        stream = stream.filter(lambda _, line: line["qty"] >= side["least"])
        grouped = stream.group_by(lambda key, _: key) if side["rekeyed"] else stream.group_by_key()
        windows = TimeWindows(
            minutes(3), advance=minutes(self.advance), grace=minutes(side["grace"])
        )
        if side["suppressed"]:
            table = grouped.windowed_by(windows).count().suppress(Suppressed.until_window_closes())
        else:
            table = grouped.windowed_by(windows, emit="on_window_close").count()
        store = {"store": f"kept{number}"} if side["stored"] else {}
        return table.filter(lambda _, count: count != 2, **store)

    def topology(self):
        builder = StreamsBuilder()
        streams = {t: builder.stream(t, **TEXT_JSON) for t in {s["topic"]: 0 for s in self.sides}}
        left, right = (self._side(n, streams[s["topic"]], s) for n, s in enumerate(self.sides))
        joined = getattr(left, self.kind)(right, lambda *pair: list(pair)).to_stream()
        joined.select_key(lambda window, _: f"{window.key} {window.start_ms}").to(
            "out", **TEXT_JSON
        )
        return builder.build()

    def _rows(self, topic):
        lines = (line for part in (self.input if topic == "in" else self.other) for line in part)
        return sorted(lines, key=lambda line: line["time"])

    async def _send(self, partition, lines):
        """Send all at the first call, each key to the partition that a repartition gives it."""
        if (partition, lines[0]) != (0, self.input[0][0]):
            return
        for topic in ("in", "other"):
            if rows := self._rows(topic):
                records = [(row["shop"].encode(), json.dumps(row).encode()) for row in rows]
                await self.sim.send(topic, records, timestamps_ms=[row["time"] for row in rows])

    async def _main(self, sim):
        await sim.create("other", self.partitions)
        await super()._main(sim)

    def expected(self):
        sides, step = [], self.advance * MINUTE
        for side in self.sides:
            counts = Counter(
                f"{line['shop']} {start}"
                for line in self._rows(side["topic"])
                if line["qty"] >= side["least"] and line["time"] < END
                for start in range(line["time"] // step * step, line["time"] - 3 * MINUTE, -step)
            )
            sides.append({window: count for window, count in counts.items() if count != 2})
        pairs = {window: [side.get(window) for side in sides] for window in sides[0] | sides[1]}
        return {w: pair for w, pair in pairs.items() if all(pair[at] for at in NEEDS[self.kind])}

    def _check(self, rows):
        found = _early((key.decode(), json.loads(value)) for key, value in rows)
        assert found == sorted(self.expected().items()), "a window is wrong, lost or repeated"

    def execute(self):
        super().execute()
        self._check_driver()

    def _check_driver(self):
        """The driver gets each topic whole, which is the worst order for a join."""
        with TopologyTestDriver(self.topology(), start_ms=END) as driver:
            for topic in {side["topic"]: 0 for side in self.sides}:
                rows = self._rows(topic)
                if topic == "other" and rows:
                    rows.append({"shop": "a", "qty": 0, "time": END})
                records = [Record(row["shop"], row, row["time"]) for row in rows]
                driver.input_topic(topic).pipe_batch(records)
            # A side that has ended or is empty follows the other only after `source.idle.ms`.
            driver.advance_wall_clock(timedelta(seconds=2))
            assert _early(driver.output_topic("out").read()) == sorted(self.expected().items())


if __name__ == "__main__":
    run = FinalJoinsSeed(int(sys.argv[1]))
    sys.stderr.write(f"{run.kind} {run.sides} {run.settings}\n")
    run.execute()

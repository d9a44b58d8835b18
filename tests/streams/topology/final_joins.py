"""Joins of final windows, with their right results, for the tests of such joins."""

from datetime import timedelta
from random import Random

from barnabas.serialization import Json, String
from barnabas.streams import (
    LocalDayWindows,
    Processor,
    Record,
    SessionWindows,
    SlidingWindows,
    StreamsBuilder,
    Suppressed,
    TimeWindows,
    TopologyTestDriver,
)

JSON = {"key": String(), "value": Json()}
NEEDS = {"join": (0, 1), "left_join": (0,), "outer_join": ()}
TOPICS = "abc"


def size(value):
    return len(str(value)) + str(value).count("2")


class Joins:
    """Draws tables. Each comes with its expected rows, by key and window."""

    def __init__(self, seed, reused=0.2):
        self.random = random = Random(seed)
        self.builder, self.is_session = StreamsBuilder(), seed % 2
        self.streams = {topic: self.builder.stream(topic, **JSON) for topic in TOPICS}
        self.rows = {
            topic: [(random.choice("klm"), 1, n // 3) for n in range(12) if random.random() < 0.8]
            for topic in TOPICS
        }
        for rows in self.rows.values():
            rows += [(key, 1, 0) for key in "klm" if random.random() < 0.5]
            rows.sort(key=lambda row: row[2])
        self.drawn, self.reused = [], reused

    def aggregate(self):
        random, topic, found = self.random, self.random.choice(TOPICS), {}
        wraps, is_suppressed = random.random() < 0.3, random.random() < 0.5

        def add(_key, _value, count):
            """With `wraps`, a third record deletes the window."""
            return None if wraps and count == 2 else count + 1

        emit = {} if is_suppressed else {"emit": "on_window_close"}
        grouped = self.streams[topic].group_by_key()
        if self.is_session:
            table = grouped.windowed_by(
                SessionWindows(timedelta(seconds=1), grace=timedelta(0)), **emit
            ).count()
            for key in "klm":
                times = [time for name, _, time in self.rows[topic] if name == key]
                found |= {(key, times[0], times[-1]): len(times)} if times else {}
        else:
            windowed = grouped.windowed_by(
                TimeWindows(timedelta(seconds=1), grace=timedelta(0)), **emit
            )
            table = windowed.aggregate(lambda: 0, add, value=Json())
            for key, _, _ in self.rows[topic]:
                found[key, 0, 1_000] = add(key, 1, found.get((key, 0, 1_000)) or 0)
        found = {window: count for window, count in found.items() if count}
        if is_suppressed and random.random() < 0.3:
            table = table.filter(lambda _, count: count != 3)
            found = {window: count for window, count in found.items() if count != 3}
        if is_suppressed or random.random() < 0.1:
            table = table.suppress(Suppressed.until_window_closes())
        return table, found

    def join(self, depth):
        (left, lefts), (right, rights) = self.side(depth - 1), self.side(depth - 1)
        kind = self.random.choice(list(NEEDS))
        pairs = {window: [lefts.get(window), rights.get(window)] for window in lefts | rights}
        found = {w: pair for w, pair in pairs.items() if all(pair[at] for at in NEEDS[kind])}
        return getattr(left, kind)(right, lambda *pair: list(pair)), found

    def side(self, depth):
        random = self.random
        if self.drawn and random.random() < self.reused:
            table, found = random.choice(self.drawn)
        else:
            table, found = self.join(depth) if depth and random.random() < 0.4 else self.aggregate()
        self.drawn.append((table, found))
        if (draw := random.random()) < 0.4:
            store = {"store": f"s{len(self.drawn)}", "value": Json()} if draw < 0.1 else {}
            table = table.filter(lambda _, value: size(value) % 2, **store)
            return table, {window: value for window, value in found.items() if size(value) % 2}
        if draw < 0.6:
            return table.map_values(size), {window: size(v) for window, v in found.items()}
        return table, found

    def run(self):
        """The topics take turns at random, or come one after the other."""
        random = self.random
        left = {topic: [*rows, ("end", 1, 9_000)] for topic, rows in self.rows.items()}
        turns = [topic for topic, rows in left.items() for _ in rows]
        if random.random() < 0.6:
            random.shuffle(turns)
        with TopologyTestDriver(self.builder.build()) as driver:
            for topic in turns:
                driver.input_topic(topic).pipe_batch([Record(*left[topic].pop(0))])
                if random.random() < 0.1:
                    driver.restart()
            return [(each.key, each.value) for each in driver.output_topic("out").read_records()]


def name_of(window):
    return f"{window[0]}@{window[1]}-{window[2]}"


DAY_MS = 86_400_000
KINDS = {
    "tumbling": TimeWindows(timedelta(seconds=1), grace=timedelta(0)),
    "sliding": SlidingWindows(timedelta(seconds=1), grace=timedelta(0)),
    "session": SessionWindows(timedelta(seconds=1), grace=timedelta(0)),
    "days": LocalDayWindows("Europe/Oslo", grace=timedelta(0)),
}


class Parse(Processor):
    def process(self, record):
        self.context.forward(record)


def rates(windows=KINDS["tumbling"], step=lambda stream: stream, **options):
    builder = StreamsBuilder()
    requests, errors = (
        stream.group_by_key().windowed_by(windows, emit="on_window_close").count(**options)
        for stream in (builder.stream("a", **JSON), step(builder.stream("b", **JSON)))
    )
    joined = requests.left_join(errors, lambda *pair: list(pair)).to_stream()
    return builder, joined.select_key(lambda window, _: window.key)


def pipe(driver, topic, *rows):
    driver.input_topic(topic).pipe_batch(Record(key, 1, time) for key, time in rows)

"""Users' tests of a topology, which pipe records in any order and read the results at any time."""

from collections import Counter
from datetime import timedelta
from itertools import product

from barnabas.serialization import Json, String
from barnabas.streams import StreamsBuilder, Suppressed, TimeWindows
from barnabas.streams.testing import TopologyTestDriver

SERDES = {"key": String(), "value": Json()}
TOPICS, KEYS, MINUTE_MS, GRACE_MS = ("left", "right"), ("ann", "bob", "cy"), 60_000, 10_000
SPANS = {"one window": 1, "three windows": 3}
JOINS = {
    "join": lambda left, right: left & right,
    "left_join": lambda left, _right: left,
    "outer_join": lambda left, right: left | right,
}
"""The windows that each join has a result for, given those of its sides."""
ORDERS = {
    "by time": lambda record: record[2],
    "left topic first": lambda record: (record[0] != "left", record[2]),
    "right topic first": lambda record: (record[0] != "right", record[2]),
}
"""Each keeps a topic's records in order of time, so no record is late."""


def joined_counts(join, is_suppressed):
    builder, sides = StreamsBuilder(), []
    windows = TimeWindows(timedelta(minutes=1), grace=timedelta(milliseconds=GRACE_MS))
    for topic in TOPICS:
        grouped = builder.stream(topic, **SERDES).group_by_key()
        if is_suppressed:
            counts = grouped.windowed_by(windows).count().suppress(Suppressed.until_window_closes())
        else:
            counts = grouped.windowed_by(windows, emit="on_window_close").count()
        sides.append(counts)
    joined = getattr(sides[0], join)(sides[1], lambda left, right: [left, right]).to_stream()
    joined.select_key(lambda window, _: f"{window.key}@{window.start_ms}").to("out", **SERDES)
    return builder.build()


def expected(join, records):
    left, right = (
        Counter(f"{key}@{at_ms - at_ms % MINUTE_MS}" for t, key, at_ms in records if t == topic)
        for topic in TOPICS
    )
    return {w: [left.get(w), right.get(w)] for w in sorted(JOINS[join](left.keys(), right.keys()))}


def last_results(topology, records, reads):
    """Each window's last result, and the late records. `reads` has the indexes to read after."""
    found = {}
    with TopologyTestDriver(topology) as driver:
        output = driver.output_topic("out", **SERDES)
        for index, (topic, key, at_ms) in enumerate(records):
            driver.input_topic(topic, **SERDES).pipe(key, 1, at_ms)
            if index in reads:
                found |= output.read()
        found |= output.read()
        return {"results": dict(sorted(found.items())), "late": driver.metrics["late"]}


def reading_between_records(seen, chance):
    """When a test reads must not change the last result of any window."""
    for join, (span, windows) in product(JOINS, SPANS.items()):
        topology = joined_counts(join, is_suppressed=chance.random() < 0.5)
        times = chance.sample(range(windows * MINUTE_MS), 12)
        records = [(TOPICS[n % 2], chance.choice(KEYS), at_ms) for n, at_ms in enumerate(times)]
        closing = [(topic, "clock", windows * MINUTE_MS + 2 * GRACE_MS) for topic in TOPICS]
        right = {"results": expected(join, records), "late": 0}
        indexes = range(len(records + closing))
        readings = {
            "at the end": (),
            "after each record": indexes,
            "from the middle on": indexes[len(indexes) // 2 :],
            "now and then": chance.sample(indexes, 3),
        }
        for order, (reading, reads) in product(ORDERS, readings.items()):
            piped = sorted(records + closing, key=ORDERS[order])
            found = last_results(topology, piped, reads)
            seen.checked(f"{join}/{span}/{order}/read {reading}", found, right=right)

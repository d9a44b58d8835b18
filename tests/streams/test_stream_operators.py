"""Stateful operators over several partitions and instances, restored from their changelogs on the way.

The reference is `TopologyTestDriver`, which has one partition and is itself compared with Java's.
"""

from datetime import timedelta
from random import Random

import pytest

from barnabas.serialization import String
from barnabas.streams import (
    JoinWindows,
    SessionWindows,
    SlidingWindows,
    StreamsBuilder,
    TopologyTestDriver,
)
from tests.sim.stream_run import START_MS
from tests.sim.stream_world import StreamWorld

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

TEXT = {"key": String(), "value": String()}
SECOND, DAY = timedelta(seconds=1), timedelta(days=1)
PARTITIONS = {"left": 3, "right": 3, "wide": 4}


def pair(one, other):
    return f"{one}+{other}"


def foreign_key(builder):
    left, wide = builder.table("left", **TEXT), builder.table("wide", **TEXT)
    return left.join(wide, pair, on=lambda _, value: value[:2]).to_stream()


def foreign_key_left(builder):
    left, wide = builder.table("left", **TEXT), builder.table("wide", **TEXT)
    return left.left_join(wide, pair, on=lambda _, value: value[:2]).to_stream()


def tables(builder):
    left = builder.table("left", history_retention=DAY, **TEXT)
    return left.outer_join(builder.table("right", **TEXT), pair).to_stream()


def regrouped(builder):
    grouped = builder.table("left", **TEXT).group_by(lambda key, value: (value[:2], key))
    counts = grouped.count().filter(lambda _, count: count > 0)
    return counts.to_stream().map_values(lambda count: count and str(count))


def by_value(builder, topic):
    values = builder.stream(topic, **TEXT).filter(lambda _, value: value is not None)
    return values.select_key(lambda _, value: value[:2])


def streams(builder):
    windows = JoinWindows(5 * SECOND, grace=DAY)
    joined = by_value(builder, "left").join(by_value(builder, "wide"), pair, windows)
    return joined.select_key(lambda _, value: value)


def cogrouped(builder):
    left, wide = (by_value(builder, topic).group_by_key() for topic in ("left", "wide"))
    both = left.cogroup(lambda _, __, seen: seen + "l").cogroup(wide, lambda _, __, s: "w" + s)
    return both.aggregate(str).to_stream()


def counted_in(builder, windows):
    counts = by_value(builder, "left").group_by_key().windowed_by(windows).count().to_stream()
    return counts.map(lambda w, count: (f"{w.key} {w.start_ms} {w.end_ms}", count and str(count)))


def sessions(builder):
    return counted_in(builder, SessionWindows(3 * SECOND, grace=DAY))


def sliding(builder):
    return counted_in(builder, SlidingWindows(3 * SECOND, grace=DAY))


def rounds():
    """Rounds of (topic, key, value, timestamp). A value is unique, and begins with a key."""
    random = Random(1)
    rows = [
        (
            random.choice(list(PARTITIONS)),
            f"k{random.randrange(8)}",
            None if random.random() < 0.15 else f"k{random.randrange(9)}.{n}",
            START_MS + 200 * n,
        )
        for n in range(150)
    ]
    return rows[:50], rows[50:100], rows[100:]


def final(rows):
    return {key: value for key, value in dict(rows).items() if value is not None}


@pytest.mark.in_ci("streams", "foreign_key", "sliding")
@pytest.mark.parametrize(
    "operator",
    [foreign_key, foreign_key_left, tables, regrouped, streams, cogrouped, sessions, sliding],
)
def test_the_final_results_equal_those_of_one_partition(operator):
    builder = StreamsBuilder()
    operator(builder).to("out", **TEXT)
    topology = builder.build()
    read = {topic for topic in PARTITIONS if f"[{topic}]" in str(topology.describe())}
    inputs = [[row for row in rows if row[0] in read] for rows in rounds()]
    with TopologyTestDriver(topology) as driver:
        for topic, *record in (row for rows in inputs for row in rows):
            driver.input_topic(topic).pipe(*record)
        expected = final(driver.output_topic("out").read())
    assert len(expected) > 2

    async def scenario(sim):
        for topic in sorted(read):
            await sim.create(topic, PARTITIONS[topic])
        settings = {"processing.guarantee": "exactly_once_v2"}
        apps = [sim.instance(topology, settings).start() for _ in range(2)]
        for number, rows in enumerate(inputs):
            if number:
                apps[number % 2].kill()
                apps[number % 2].start(lose_state=True)
            for topic, key, value, time in rows:
                await sim.send(
                    topic, [(key.encode(), value and value.encode())], timestamps_ms=time
                )
            await sim.settle()
        rows = await sim.rows("out")
        assert final((key.decode(), value and value.decode()) for key, value in rows) == expected

    StreamWorld().run(scenario)

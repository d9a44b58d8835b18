"""Making steps async changes no order, wherever branches meet again."""

from functools import reduce

from hypothesis import example, given
from hypothesis import strategies as st

from barnabas.serialization import Json, String
from barnabas.streams import KStream, Record, StreamsBuilder, TopologyTestDriver

STEPS = st.lists(st.sampled_from(["wait", "fan out"]), max_size=2)


async def later(value):
    return value


def results(wait, trunk, branches, merged):
    def extend(stream, step):
        if step == "wait":
            return stream.map_values(wait)
        return stream.flat_map_values(lambda value: [2 * value, 2 * value + 1])

    builder = StreamsBuilder()
    stream = reduce(extend, trunk, builder.stream("in", key=String(), value=Json()))
    ends = [
        reduce(extend, steps, stream.filter(lambda _, value, n=n: value % 3 != n))
        for n, steps in enumerate(branches)
    ]
    for end in (reduce(KStream.merge, ends[:merged]), *ends[merged:]):
        end.to("out")
    with TopologyTestDriver(builder.build()) as driver:
        driver.input_topic("in").pipe_batch(Record("k", n, 0) for n in range(7))
        return driver.output_topic("out").read_values()


@given(STEPS, st.lists(STEPS, min_size=2, max_size=3), st.integers(1, 3))
@example([], [["wait"], []], 1)
@example(["wait", "fan out"], [["wait"], []], 2)
def test_branches_keep_their_order_in_a_merge_and_in_a_topic(trunk, branches, merged):
    assert results(later, trunk, branches, merged) == results(int, trunk, branches, merged)

"""Small applications for simulated worlds."""

from barnabas.serialization import Long, String
from barnabas.streams import StreamsBuilder
from tests.sim.stream_run import long
from tests.sim.stream_world import StreamWorld

AT_LEAST_ONCE = {"processing.guarantee": "at_least_once"}
EOS = {"processing.guarantee": "exactly_once_v2"}
LOG = "app-counts-changelog"
KEYS = [b"k%d" % n for n in range(10)]
ROUND = [(key, b"x") for key in KEYS]


def simulated(scenario):
    def test():
        StreamWorld().run(scenario)

    return test


def counting(store="counts"):
    builder = StreamsBuilder()
    counts = builder.stream("in", key=String()).group_by_key().count(store=store)
    counts.to_stream().to("out", value=Long())
    return builder.build()


def copying(change=lambda value: value, **options):
    builder = StreamsBuilder()
    builder.stream("in").map_values(change, **options).to("out")
    return builder.build()


async def counted(sim, rounds=1, settings=EOS, partitions=1):
    """One instance that has counted each key so often."""
    await sim.create("in", partitions)
    app = sim.instance(counting(), settings).start()
    for _ in range(rounds):
        await sim.send("in", ROUND)
        await sim.settle()
    return app


async def expect_counts(sim, count):
    await sim.settle()
    assert dict(await sim.rows("out")) == dict.fromkeys(KEYS, long(count))
    await sim.check_stores()


async def failure(sim, instance):
    await sim.until(lambda: instance.life is None, "it stops")
    error, instance.error = instance.error, None
    return error

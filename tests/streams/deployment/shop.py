"""Versions of one small application, in a simulated world."""

import json
import re
from datetime import timedelta
from functools import wraps
from inspect import signature

from barnabas.cli.admin.resets import parse_reset
from barnabas.operations.streams_reset import plan_streams_reset, run_streams_reset
from barnabas.serialization import Json, String
from barnabas.streams import StreamsBuilder, StreamsError, TimeWindows
from barnabas.streams.partitioning import HASHES
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import EOS, failure

JSON = {"key": String(), "value": Json()}
KEYS = [f"k{n}" for n in range(12)]
LOG, MANIFEST = "app-n-changelog", "app-streams-manifest"
STRICT = {"deployment.check.strict": True}
HOUR = timedelta(hours=1)


def count(stream, store="n", **options):
    return stream.group_by_key().count(store=store, **options)


def hourly(stream, store="n", size=HOUR, grace=timedelta(0), **windows):
    return (
        stream.group_by_key()
        .windowed_by(TimeWindows(size, grace=grace, **windows))
        .count(store=store)
    )


def topology(steps, topic="in"):
    """`steps` makes a table of the input. Its updates go to `out`."""
    builder = StreamsBuilder()
    updates = steps(builder.stream(topic, **JSON)).to_stream()
    updates.select_key(lambda key, _: getattr(key, "key", key)).to("out", **JSON)
    return builder.build()


def advised(refusal):
    """The settings that a message ends with."""
    return dict(re.findall(r"(allow\.[a-z.]+)=([\w-]+)", refusal)[-1:])


class Shop:
    def __init__(self, sim):
        self.sim = sim

    async def admin(self, method, *arguments):
        return await self.sim.client(getattr(self.sim.admin, method)(*arguments))

    async def sell(self, topic="in", by=HASHES["murmur2"], value=None, **options):
        """One record for each key."""
        (found,) = (await self.sim.client(self.sim.cluster.refresh([topic]))).topics
        for key in KEYS:
            sale = value or {"shop": key, "city": "Oslo", "price": 1, "weight": 5}
            number = by(key.encode()) % len(found.partitions)
            await self.sim.send(
                topic, [(key.encode(), json.dumps(sale).encode())], partition=number, **options
            )

    def start(self, steps, settings=None):
        """On a machine of its own, with an empty disk."""
        made = topology(steps) if callable(steps) else steps
        return self.sim.instance(made, EOS | {"source.idle.ms": 200} | (settings or {})).start()

    async def run(self, steps, settings=None):
        return await self.finish(self.start(steps, {"stop.when.drained": True} | (settings or {})))

    async def finish(self, app):
        await self.sim.until(lambda: app.life is None and not app.error, "it is drained", 30)
        return app

    async def refusal(self, steps, settings=None):
        error = await failure(
            self.sim, self.start(steps, {"stop.when.drained": True} | (settings or {}))
        )
        assert isinstance(error, StreamsError), f"it was not refused: {error!r}"
        return str(error)

    async def reset(self, refusal):
        assert "`barnabas streams reset app --execute`" in refusal
        sim, where = self.sim, parse_reset("beginning", None, None)
        plan = await sim.client(plan_streams_reset(sim.cluster, "app", where, (), force=True))
        await sim.client(run_streams_reset(sim.cluster, plan))

    async def totals(self, topic="out"):
        return {key.decode(): json.loads(value) for key, value in await self.sim.rows(topic)}

    async def expect(self, total, topic="out"):
        assert await self.totals(topic) == dict.fromkeys(KEYS, total), "the totals are wrong"


def in_shop(scenario):
    """Runs a test with a `Shop` whose input has two partitions."""

    @wraps(scenario)
    def test(**arguments):
        async def main(sim):
            await sim.create("in", 2, retention_ms="-1")
            await sim.create("out", 1, retention_ms="-1")
            await scenario(Shop(sim), **arguments)

        StreamWorld().run(main)

    test.__signature__ = signature(scenario).replace(
        parameters=[*signature(scenario).parameters.values()][1:]
    )
    del test.__wrapped__
    return test

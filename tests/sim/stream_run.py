"""One seed of Streams under faults. Repeat one with: python -m tests.sim.stream_run SEED"""

import asyncio
import logging
import sys
from collections import Counter, defaultdict
from dataclasses import replace
from datetime import timedelta
from random import Random

from barnabas.serialization import Long, String
from barnabas.streams import StreamsBuilder, TimeWindows
from barnabas.testing.sim import FaultPlan
from barnabas.testing.sim.guard import EPOCH_US
from tests.sim.stream_world import StreamWorld

START_MS = EPOCH_US // 1_000
WINDOW_MS = 10_000
CRASHES = ("kill", "power", "lose state", "stop", "leave", "broker")
ZOMBIES = ("pause", "cut")
"""Only transactions keep an instance that is still writing out of the changelogs."""


def topology():
    """Its results do not depend on how partitions interleave, or on when commits fall."""
    builder = StreamsBuilder()
    amounts = builder.stream("in", key=String(), value=Long())
    names = builder.global_table("names", key=Long(), value=String(), store="names")
    sums = amounts.group_by_key().reduce(lambda a, b: a + b, store="sums", caching=False)
    sums.to_stream().to("sums")
    named = amounts.join(names, lambda _amount, name: name, on=lambda _, n: n % 3)
    (
        named.group_by(lambda _, name: name, key=String(), value=String())
        .windowed_by(TimeWindows(timedelta(milliseconds=WINDOW_MS), grace=timedelta(days=1)))
        .count(store="counts")
        .to_stream()
        .map(lambda window, count: (f"{window.key}@{window.start_ms}", count))
        .to("counts", key=String(), value=Long())
    )
    return builder.build()


def long(number):
    return number.to_bytes(8, "big")


class StreamSeed:
    KINDS = CRASHES + ZOMBIES

    def __init__(self, number, *, calm=False):
        random = self.random = Random(number)
        self.exactly_once = calm or random.random() < 0.75
        self.faults = 0 if calm else random.randint(2, 5)
        plan = FaultPlan.swarm(random)
        # Tiny segments and slow links find nothing here that the client's own runs do not.
        plan = replace(plan, segment=(1_460, 65_536), read=(65_536, 65_536), bandwidth=10**8)
        plan = None if calm else replace(plan, clock_skew_ms=(-500, 500))
        self.sim = StreamWorld(number, plan, brokers=3 if number % 10 == 9 else 1)
        self.world = self.sim.world
        self.settings = {
            "processing.guarantee": "exactly_once_v2" if self.exactly_once else "at_least_once",
            "commit.interval.ms": random.choice((100, 500, 1_500)),
            "num.standby.replicas": random.choice((0, 1)),
            "acceptable.recovery.lag": random.choice((0, 5, 10_000)),
            "default.dsl.store": random.choice(("rocksdb", "rocksdb", "in_memory")),
            "statestore.cache.max.bytes": random.choice((0, 2_000, 1 << 20)),
        }
        self.sent, self.fired = [], set()

    def execute(self):
        self.sim.run(self._main)

    async def _main(self, sim):
        await sim.create("in", 2)
        await sim.create("names", 1, cleanup_policy="compact")
        await sim.send("names", [(long(n), b"name%d" % n) for n in range(3)])
        for _ in range(self.random.randint(2, 3)):
            sim.instance(topology(), self.settings)
        sim.instances[0].start()
        await sim.until(lambda: sim.instances[0].worker or self._restart_refused(), "a start")
        feeding = asyncio.ensure_future(self._feed(Random(self.random.random())))
        for instance in sim.instances[1:]:
            await asyncio.sleep(self.random.random())
            instance.start()
        for _ in range(self.faults):
            await asyncio.sleep(self.random.random() * 1.5)
            await self._fault()
        self.feeding = False
        await feeding
        await sim.until(self._all_started, "all instances have started")
        await sim.settle()
        await self._check()

    def _restart_refused(self):
        """A start fails if no broker answers; a service manager tries again."""
        for instance in self.sim.instances:
            if instance.error is not None and str(instance.error).startswith("Cannot start"):
                instance.error = None
                if instance.life is not None:
                    instance.kill()
                instance.start()

    def _all_started(self):
        self._restart_refused()
        return all(each.worker is not None for each in self.sim.instances if each.life is not None)

    async def _feed(self, random):
        self.feeding = True
        while self.feeding and len(self.sent) < 120:
            rows = [(b"k%d" % random.randrange(8), random.randrange(100)) for _ in range(4)]
            time = START_MS + random.randrange(3 * WINDOW_MS)
            await self.sim.send("in", [(key, long(n)) for key, n in rows], timestamps_ms=time)
            self.sent += [(key, n, time) for key, n in rows]
            await asyncio.sleep(random.random() * 0.8)

    async def _fault(self):
        random, sim = self.random, self.sim
        self._restart_refused()
        kinds = CRASHES + ZOMBIES if self.exactly_once else CRASHES
        kind = random.choice(kinds + ("broker",) * 2 * (len(sim.nodes) - 1))
        instance = random.choice(sim.instances)
        lasts = random.choice((0.01, 0.5, 4.5))
        logging.getLogger("fault").info("%s %s for %s s", kind, instance.name, lasts)
        if instance.error is not None:
            raise instance.error
        if instance.life is None:
            instance.start()
            return
        self.fired.add(kind)
        if kind == "broker":
            node = random.choice(sim.nodes)
            random.choice((node.kill, node.power_loss))()
            await asyncio.sleep(lasts)
            await node.start()
        elif kind == "pause":
            await self._in_the_middle(instance)
            instance.host.pause()
            await asyncio.sleep(lasts)
            instance.host.resume()
        elif kind == "cut":
            await self._in_the_middle(instance)
            sim.world.network.partition([instance.name], [node.host.name for node in sim.nodes])
            await asyncio.sleep(lasts)
            sim.world.network.heal()
        elif kind in ("stop", "leave"):
            await instance.stop()
            if kind == "stop" or not any(each.life for each in sim.instances):
                await asyncio.sleep(lasts)
                instance.start()
        else:
            await self._in_the_middle(instance)
            instance.kill(power=kind == "power")
            await asyncio.sleep(lasts)
            instance.start(lose_state=kind == "lose state")

    async def _in_the_middle(self, instance):
        """Often wait for uncommitted state, which chance alone would seldom hit."""
        for _ in range(self.random.choice((0, 300))):
            tasks = instance.worker.tasks.tasks.values() if instance.worker else ()
            if any(task.uncommitted_bytes for task in tasks):
                await asyncio.sleep(self.random.choice((0, 0.002, 0.1)) * self.random.random())
                return
            await asyncio.sleep(0.003)

    async def _check(self):
        sums, counts = defaultdict(list), Counter()
        for key, amount, time in self.sent:
            sums[key].append(amount + (sums[key][-1] if sums[key] else 0))
            counts[b"name%d@%d" % (amount % 3, time - time % WINDOW_MS)] += 1
        got_sums = defaultdict(list)
        for key, value in await self.sim.rows("sums"):
            got_sums[key].append(int.from_bytes(value, "big"))
        got_counts = {key: int.from_bytes(n, "big") for key, n in await self.sim.rows("counts")}
        if self.exactly_once:
            assert got_sums == sums
            assert got_counts == counts
        else:
            assert got_counts.keys() == counts.keys()
            assert all(got_counts[key] >= count for key, count in counts.items())
            assert all(got_sums[key][-1] >= totals[-1] for key, totals in sums.items())
        await self.sim.check_stores()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(created).3f %(name)s %(message)s")
    run = StreamSeed(int(sys.argv[1]))
    print(run.settings)
    run.execute()
    print(run.world.trace_hash())

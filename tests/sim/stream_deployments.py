"""Random queries that are redeployed on the way, against DuckDB's answer.

Between phases the code changes and is rolled back, offsets and disks are lost, retention runs, and
the inputs grow. A refusal must have a true reason, and its advice must give the right results.
Repeat seeds with: python -m tests.sim.stream_deployments FIRST [LAST]
"""

import asyncio
import re

from barnabas.streams import TopologyError
from tests.sim.stream_histories import FEEDS, History, main
from tests.sim.stream_queries import MINUTE, Query

EVENTS = ("add_filter", "add_aggregate", "lose_offsets", "expire", "grow", "raise_grace", "rewind")


class Deployments(History):
    KINDS = (*FEEDS, "drain", *EVENTS, "roll_back")
    clocks = ("right",)

    def __init__(self, number):
        super().__init__(number)
        self.begin -= 3 * 24 * 60 * MINUTE
        self.filters, self.neighbour, self.pinned, self.grace_ms = 0, None, None, 0
        self.audited = None
        """The streams that an added output merges, which also merges their tasks."""
        self.next_event = EVENTS[number % len(EVENTS)]
        if self.next_event == "expire":  # The markers of transactions would keep segments young.
            self.exactly_once, self.settings["processing.guarantee"] = False, "at_least_once"
        (node,) = self.sim.nodes
        quick = {"log.retention.check.interval.ms": "2000", "log.initial.task.delay.ms": "0"}
        node.overrides = node.overrides | quick

    async def between_phases(self):
        self.events.append(self.next_event)
        await getattr(self, self.next_event)()
        self.next_event = "roll_back" if self.neighbour else self.random.choice(EVENTS)

    def _after_source(self, stream):
        if self.pinned:
            stream = stream.repartition(partitions=self.pinned)
        if self.audited is not None:
            self.audited.append(stream)
            if len(self.audited) > 1:
                stream.merge(self.audited[0]).foreach(lambda *_: None)
        if self.neighbour:
            getattr(stream.group_by_key(), self.neighbour)()
        for _ in range(self.filters):
            stream = stream.filter(lambda *_: True)
        return stream

    async def _deploy(self, *, rolling=True):
        self.audited = self.audited and []
        self.query = Query(self.number, self._after_source, self.grace_ms)
        if not (rolling := rolling and self.exactly_once and self.random.random() < 0.6):
            await self.stop()
        for app in self.apps:
            await app.stop()
            app.plan = self.query.topology.plan("app")
            app.start(lose_state=self.random.random() < 0.5)
            if rolling:
                await self.start()
        await self.start()

    async def _refusal(self):
        """Starts one instance."""
        app = self.apps[0].start()
        await self.sim.until(lambda: app.life is None or app.running, "the verdict")
        error, app.error = app.error, None
        assert error is None or isinstance(error, TopologyError), repr(error)
        return str(error or "")

    async def add_filter(self):
        self.filters += 1
        self.audited = [] if self.number % 2 else None
        await self._deploy()

    async def add_aggregate(self):
        self.neighbour = "max" if "roll_back" in self.events else "sum"
        await self._deploy()

    async def roll_back(self):
        self.neighbour = None
        await self._deploy()

    async def raise_grace(self):
        self.grace_ms += 0 if self.query.ending == "late" else 2 * MINUTE
        await self._deploy()

    async def lose_offsets(self):
        await self.stop()
        await self.sim.client(self.sim.admin.delete_consumer_groups(["app"]))

    async def expire(self):
        """The input is three days old, and so are the timestamps in the changelogs."""
        await asyncio.sleep(2)
        await self.stop()
        await asyncio.sleep(5)
        for app in self.apps:
            app.start(lose_state=True)

    async def rewind(self):
        """Only where every input certainly feeds a sum."""
        if self.query.ending not in ("late", "sequence") or len(self.query.topics) > 1:
            self.events[-1] = "lose_offsets"
            await self.lose_offsets()
            return
        await asyncio.sleep(2)
        await self.stop()
        sim, name = self.sim, self.written[0][:2]
        await sim.client(sim.admin.alter_consumer_group_offsets("app", {name: 0}))
        advice = re.search(r"--to (\d+)", await self._refusal())
        assert advice, "the input is added to the state again"
        await sim.client(sim.admin.alter_consumer_group_offsets("app", {name: int(advice[1])}))

    async def grow(self):
        plan = self.apps[0].worker.plan
        await self.stop()
        sim, topics = self.sim, self.query.topics
        direct = (
            sub
            for sub in plan.subtopologies.values()
            if any(s.topic in topics for s in sub.sources)
        )
        logs = [log.name for sub in direct for log in sub.changelogs.values()]
        keys_move = bool(logs)
        if keys_move and not any([await sim.rows(log) for log in logs]):
            self.events.pop()
            return  # There is no state to keep yet.
        self.partitions += 1
        await sim.client(sim.admin.create_partitions(dict.fromkeys(topics, self.partitions)))
        await sim.client(sim.cluster.refresh(topics))
        refusal = await self._refusal()
        assert bool(refusal) == keys_move, f"keys move: {keys_move}, refusal: {refusal!r}"
        if refusal:
            advice = re.search(r"\.repartition\(partitions=(\d+)\)", refusal)
            assert advice, f"no way to keep the state: {refusal}"
            self.pinned = int(advice[1])
            await self._deploy(rolling=False)


if __name__ == "__main__":
    main(Deployments)

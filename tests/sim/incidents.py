"""A calm simulated cluster with default timeouts, and what an operator does to it."""

import asyncio

from barnabas.testing.sim import SimWorld
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import create_topics_request as creation
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.elect_leaders_request import ElectLeadersRequest, TopicPartitions
from barnabas.wire.messages.elect_leaders_response import ElectLeadersResponse
from tests.server.calm import Session
from tests.sim.cluster_hosts import SimCluster


class Incident(SimCluster):
    """Decorates a story, and runs it once the cluster is up. `acked` is what topic t must hold."""

    def __init__(self, roles, settings=None, *, seed: int = 1) -> None:
        super().__init__(SimWorld(seed), roles, settings)
        self.ids: dict[str, bytes] = {}
        self.acked: list[bytes] = []
        self.producer_ids: list[int] = []

    def __call__(self, story) -> None:
        async def main() -> None:
            self.format()
            await self.start(*self.machines)
            await story(self)
            for machine in self.machines:
                machine.kill()

        self.world.run(main())
        assert self.violations == []

    async def start(self, *machines) -> None:
        for each in machines:
            each.start()
        assert await self.until(lambda: all(m.up for m in machines)), [m.failure for m in machines]

    async def on(self, machine, work):
        session = Session(self.world, machine)
        session.ids = self.ids
        try:
            return await work(session)
        finally:
            session.hang_up()

    def partition(self, name: str = "t"):
        return self.active.store.image.topics.partition(name, 0)

    async def create(self, replicas, min_isr: int = 2, name: str = "t", **configs: str) -> None:
        configs["min_insync_replicas"] = str(min_isr)
        made = [creation.CreatableTopicConfig(k.replace("_", "."), v) for k, v in configs.items()]
        where = [creation.CreatableReplicaAssignment(0, list(replicas))]
        request = creation.CreateTopicsRequest(
            [creation.CreatableTopic(name, -1, -1, where, made)], 5_000
        )
        answer = await self.on(self[replicas[0]], lambda s: s.ask(request, CreateTopicsResponse))
        self.ids[name] = answer.topics[0].topic_id
        await asyncio.sleep(0.5)

    async def leader(self, seconds: float = 15):
        def led() -> bool:
            leader = self.partition().leader if self.active else -1
            return leader >= 0 and self[leader].up

        assert await self.until(led, seconds), "no leader"
        await asyncio.sleep(0.5)
        return self[self.partition().leader]

    async def write(self, count: int = 1) -> None:
        """Each record comes from a new idempotent producer."""

        async def produce(s: Session) -> None:
            for _ in range(count):
                value, identity = b"%d" % len(self.acked), await s.identity()
                answer = await s.produce("t", s.batch(value, base_sequence=0, **identity))
                assert answer.error_code == ErrorCode.NONE
                self.acked.append(value)
                self.producer_ids.append(identity["producer_id"])

        await self.on(await self.leader(), produce)

    async def nothing_is_lost(self) -> None:
        found = await self.on(await self.leader(), lambda s: s.values("t"))
        assert found == self.acked, "acknowledged records are lost"
        assert len(set(self.producer_ids)) == len(self.producer_ids), "an id was given out twice"

    async def elect_unclean(self, via) -> int:
        request = ElectLeadersRequest(1, [TopicPartitions("t", [0])], 30_000)
        answer = await self.on(via, lambda s: s.ask(request, ElectLeadersResponse))
        return answer.replica_election_results[0].partition_result[0].error_code

"""Share groups on three simulated brokers while brokers and workers are killed."""

import asyncio
from contextlib import suppress
from random import Random
from unittest.mock import patch

import pytest

from barnabas.client.errors import ClientError
from barnabas.server.controller import zookeeper_mode
from barnabas.server.share.partition import ACCEPT, REJECT, RELEASE
from barnabas.testing.sim import SimWorld
from barnabas.testing.sim.loop import GATE
from barnabas.wire.messages.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from tests.server.calm import Session, records
from tests.server.config.group_requests import configure
from tests.server.share.member import Member, progress, reset
from tests.sim.checks import fire_every_kind
from tests.sim.cluster_hosts import BOTH, SimCluster
from tests.sim.replica_faults import Trio, in_trio
from tests.sim.zookeeper_model import Client, Ensemble
from tests.sim.zookeeper_run import ZooKeeperMachine

pytestmark = pytest.mark.simulated

RECORDS = 60
FAULTS = ("kill", "power_loss")
SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "offsets.topic.replication.factor": "3",
    "share.coordinator.state.topic.num.partitions": "1",
    "share.coordinator.state.topic.replication.factor": "2",
    "share.coordinator.state.topic.min.isr": "1",
    "share.coordinator.snapshot.update.records.per.snapshot": "5",
    "share.coordinator.state.topic.prune.interval.ms": "2000",
}


class Workers:
    """Fetch from the leader of t-0, and check each delivery against all others."""

    def __init__(self, trio: Trio, random: Random) -> None:
        self.trio, self.random = trio, random
        self.holders: dict[int, tuple[str, int]] = {}
        """Offset -> the member, and the leader epoch in which it was acquired."""
        self.accepted: set[int] = set()
        self.confirmed: set[int] = set()

    async def work(self, name: str) -> None:
        while True:
            state = self.trio.cluster.active and self.trio.state
            if state and state.leader >= 0:
                member, epoch = Member(self.trio.sessions[state.leader], name), state.leader_epoch
                with suppress(ClientError, TimeoutError):
                    while self.random.random() < 0.9 and not member.last.error_code:
                        async with asyncio.timeout(20):
                            await self._round(member, epoch)
                self.holders = {o: held for o, held in self.holders.items() if held[0] != name}
                member.session.hang_up()
            await asyncio.sleep(0.3)

    async def _round(self, member: Member, epoch: int) -> None:
        finished = set(self.confirmed)
        taken = await member.fetch(max_records=2, share_acquire_mode=1)
        offsets = [offset for first, last, _ in taken for offset in range(first, last + 1)]
        for offset in offsets:
            assert offset not in finished, "it came back after its acceptance was confirmed"
            assert self.holders.get(offset, ("", -1))[1] != epoch, "two members hold it"
            self.holders[offset] = (member.member_id, epoch)
        await asyncio.sleep(self.random.random())
        for offset in offsets:
            verdict = self.random.choice((ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT))
            self.holders.pop(offset, None)
            if verdict == ACCEPT:
                self.accepted.add(offset)
            if not await member.ack(offset, offset, verdict) and verdict == ACCEPT:
                self.confirmed.add(offset)


def leader_of(trio: Trio, topic: str) -> Session:
    session = trio.sessions[trio.cluster.active.store.image.topics.partition(topic, 0).leader]
    session.hang_up()
    return session


async def prepare(trio: Trio) -> None:
    await trio.create()
    await trio.write(RECORDS, 10)
    session = trio.sessions[1]
    enabled = CreatableTopicConfig("errors.deadletterqueue.group.enable", "true")
    await session.ask(
        CreateTopicsRequest([CreatableTopic("dlq.t", 1, 3, [], [enabled])], 5_000),
        CreateTopicsResponse,
    )
    await session.ask(FindCoordinatorRequest(coordinator_keys=["g"]), FindCoordinatorResponse)
    assert not await configure(session, "errors.deadletterqueue.topic.name", "dlq.t")
    assert not await configure(session, "barnabas.share.dead.letter.whole.record", "true")
    assert not await configure(session, "barnabas.share.redelivery.delay.ms", "300")
    await asyncio.sleep(1)
    assert not await reset(leader_of(trio, "__consumer_offsets"), 0)


def on_zookeeper(scenario, settings, *, seed: int) -> None:
    """As `in_trio`, with the model of ZooKeeper in place of Raft."""
    world = SimWorld(seed)
    cluster = SimCluster(world, [BOTH] * 3, settings)
    for machine in cluster.machines:
        machine.__class__ = ZooKeeperMachine
    ensemble = Ensemble(world.loop, Random(seed))

    def open_client(config):
        host = next(each for each in world.hosts.values() if each._gate is GATE.get())
        return Client(ensemble, host.name, config)

    async def main() -> None:
        running = asyncio.ensure_future(ensemble.run())
        for machine in cluster.machines:
            machine.start()
        await cluster.healthy()
        await scenario(Trio(world, cluster))
        assert not cluster.violations
        running.cancel()
        for machine in cluster.machines:
            machine.kill()

    with patch.object(zookeeper_mode, "open_client", open_client):
        world.run(main())


def run_seed(seed: int, run=in_trio) -> set[str]:
    """Returns the kinds of fault that fired."""
    random, fired = Random(seed), set()

    async def scenario(trio: Trio) -> None:
        await prepare(trio)
        assert (
            len(trio.cluster.active.store.image.topics.partition("__share_group_state", 0).replicas)
            == 2
        )
        workers = Workers(trio, random)
        tasks = [asyncio.ensure_future(workers.work(name)) for name in "abc"]
        for _ in range(3):
            await asyncio.sleep(3 * random.random())
            machine = trio.cluster[random.choice((trio.state.leader, random.randrange(1, 4)))]
            fired.add(kind := random.choice(FAULTS))
            getattr(machine, kind)()
            await asyncio.sleep(4 * random.random())
            machine.start()
            await trio.cluster.healthy(60)
        for _ in range(100):
            await asyncio.sleep(3)
            if await progress(leader_of(trio, "__consumer_offsets")) == [(RECORDS, 0)]:
                break
        for task in tasks:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task
        letters = records((await leader_of(trio, "dlq.t").fetch("dlq.t", version=12)).records)
        dead = {int(dict(each.headers)["__dlq.errors.offset"]): each.value for each in letters}
        assert workers.accepted | dead.keys() == set(range(RECORDS))
        assert not workers.confirmed & dead.keys()
        assert all(value == trio.acked[offset] for offset, value in dead.items())

    run(scenario, SETTINGS, seed=seed)
    return fired


@pytest.mark.slow
@pytest.mark.effect_of("share.coordinator.state.topic.replication.factor")
@pytest.mark.seeds([1], release=4, turn_s=10)
@pytest.mark.parametrize("run", [in_trio, on_zookeeper])
def test_every_record_is_accepted_or_dead_lettered(seed, run):
    run_seed(seed, run)


@pytest.mark.slow
@pytest.mark.parametrize("run", [in_trio, on_zookeeper])
def test_every_kind_of_fault_fires(run):
    fire_every_kind(FAULTS, lambda seed, _: run_seed(seed, run))

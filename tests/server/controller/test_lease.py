"""A leader that may have been replaced acknowledges only what its successor has."""

import asyncio

import pytest

from barnabas.server.datapath.state.lease import Lease
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import alter_partition_reassignments_request as moves
from barnabas.wire.messages.elect_leaders_request import ElectLeadersRequest
from tests.server.calm import Session
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER
from tests.sim.incidents import Incident

pytestmark = pytest.mark.simulated

APART = (BROKER, BROKER, CONTROLLER)


async def send(c: Incident, machine, value: bytes, acks: int = 1) -> int:
    async def produce(s: Session) -> int:
        return (await s.produce("t", s.batch(value), acks=acks)).error_code

    return await c.on(machine, produce)


@pytest.mark.slow
@pytest.mark.parametrize("silence", ["paused", "asleep", "cut off"])
@pytest.mark.parametrize("is_controller", [False, True])
def test_a_replaced_leader_acknowledges_nothing(silence, is_controller, seed, caplog) -> None:
    @Incident((BOTH,) * 3, seed=seed)
    async def _(c: Incident) -> None:
        old = next(m for m in c.machines if (m is c.active) == is_controller)
        await c.create([old.id, *(m.id for m in c.machines if m is not old)])
        await c.write()
        if silence == "cut off":
            c.isolate(old)
            c.world.loop.call_later(4, c.world.network.heal)
        elif silence == "paused":
            old.host.pause()
            c.world.loop.call_later(4, old.host.resume)
        away = asyncio.ensure_future(
            old.host.suspend(4_000) if silence == "asleep" else asyncio.sleep(4)
        )
        assert await c.until(lambda: c.active and c.partition().leader != old.id, 3)
        old.host.disk.faults.stall_us = 100_000  # its heartbeats are faster than its metadata
        sent = []
        for _ in range(25):
            sent.append(asyncio.ensure_future(send(c, old, b"late")))
            await asyncio.sleep(0.1)
        await away
        old.host.disk.faults.stall_us = 0
        assert all(await asyncio.gather(*sent)), "a replaced leader has acknowledged a record"
        await c.healthy()
        await c.nothing_is_lost()
        assert silence != "cut off" or "offsets 1 to " in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("is_controller", [False, True])
def test_a_leader_gets_its_lease_back_and_then_waits_for_no_follower(is_controller) -> None:
    @Incident((BOTH, BOTH, BOTH, BROKER))
    async def _(c: Incident) -> None:
        leader = next(m for m in c.machines if (m is c.active) == is_controller)
        await c.create([leader.id, 4])
        leader.host.ports.clock.skew_ms += 60_000
        await asyncio.sleep(4)
        c[4].host.pause()
        async with asyncio.timeout(0.1):
            assert await send(c, leader, b"at once") == ErrorCode.NONE


@pytest.mark.slow
@pytest.mark.parametrize("replicas", [[1], [1, 2]])
def test_brokers_without_a_controller_keep_acknowledging(replicas) -> None:
    @Incident(APART)
    async def _(c: Incident) -> None:
        await c.create(replicas)
        c[3].kill()
        await asyncio.sleep(5)
        async with asyncio.timeout(0.2):
            assert [await send(c, c[1], b"x", acks) for acks in (1, -1)] == [ErrorCode.NONE] * 2


def test_a_leader_that_was_replaced_uncleanly_commits_nothing_alone() -> None:
    @Incident(APART)
    async def _(c: Incident) -> None:
        await c.create([1, 2], 1, unclean_leader_election_enable="true")
        await c[2].stop()
        await c.write()
        c.isolate(c[1])
        await c.start(c[2])
        assert await c.until(lambda: c.partition().leader == 2)
        assert await send(c, c[1], b"late", -1) == ErrorCode.NOT_ENOUGH_REPLICAS


@pytest.mark.slow
@pytest.mark.parametrize("change", ["election", "balance", "removal", "move"])
@pytest.mark.parametrize("is_controller", [False, True])
def test_a_planned_leader_change_loses_no_acknowledged_records(change, is_controller, seed) -> None:
    config = {"auto.leader.rebalance.enable": str(change == "balance")}
    config |= {"leader.imbalance.check.interval.seconds": "1"}

    @Incident((BOTH,) * 3, config, seed=seed)
    async def _(c: Incident) -> None:
        old = next(m for m in c.machines if (m is c.active) == is_controller)
        new, third = (m.id for m in c.machines if m is not old)
        await c.create([old.id, new], 1)
        old.host.disk.faults.stall_us = 30_000  # it learns of the change late
        replicas = {"removal": [new], "move": [third, new]}.get(change, [new, old.id])
        target = moves.ReassignableTopic("t", [moves.ReassignablePartition(0, replicas)])
        requests = [moves.AlterPartitionReassignmentsRequest(topics=[target])]
        requests += [ElectLeadersRequest(0, None)] * (change == "election")

        async def produce(s: Session) -> None:
            while True:
                value = b"%d" % len(c.acked)
                if (await s.produce("t", s.batch(value), acks=1)).error_code:
                    return
                c.acked.append(value)
                await asyncio.sleep(0.01)

        async def command(s: Session) -> None:
            for request in requests:
                await s.ask(request, API[request.API_KEY].response)

        async with asyncio.timeout(3):
            await asyncio.gather(c.on(old, produce), c.on(c[third], command))
        found = await c.on(await c.leader(), lambda s: s.values("t"))
        assert c.partition().leader != old.id
        assert found[: len(c.acked)] == c.acked, "acknowledged records are lost"
        assert old.node._replica_manager.lease.keeps_lead()


@pytest.mark.parametrize("wall_ms", [-30 * 86_400_000, -1, 0, 899, 900, 30 * 86_400_000])
def test_a_lease_is_held_only_while_the_wall_clock_is_within_its_term(wall_ms):
    """The monotonic clock stands still, as it does while the machine sleeps."""
    wall_ns = 10**18
    lease = Lease(lambda: 10**9, lambda: wall_ns, lambda: None)
    lease.offer((1_000, 0), lease.now(), 0, warned=False)
    lease.applied(0)
    wall_ns += wall_ms * 10**6
    within = 0 <= wall_ms < 900
    assert lease.held() is within
    for probation_ms, held in (500, within), (0, True):
        lease.offer((1_000, 0), lease.now(), probation_ms, warned=False)
        lease.applied(0)
        assert lease.held() is held

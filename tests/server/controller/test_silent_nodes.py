"""How soon a node that is frozen, cut off or without power is replaced, in simulated time."""

import asyncio

import pytest

from tests.sim.cluster_hosts import BOTH, BROKER
from tests.sim.incidents import Incident

pytestmark = pytest.mark.simulated

ROLES = (BOTH, BOTH, BOTH, BROKER)


def fenced(machine) -> set[int]:
    return {each.id for each in machine.store.image.cluster.brokers.values() if each.fenced}


@pytest.mark.parametrize("silence", ["frozen", "cut off", "without power"])
@pytest.mark.parametrize("is_controller", [False, True])
@pytest.mark.slow
def test_a_silent_leader_is_replaced_within_three_seconds(silence, is_controller, seed) -> None:
    @Incident(ROLES, seed=seed)
    async def _(c: Incident) -> None:
        victim = next(m for m in c.controllers if (m is c.active) == is_controller)
        others = [m for m in c.machines if m is not victim]
        await c.create([victim.id, *(m.id for m in others)])
        await asyncio.sleep(seed % 1_000 / 1_000)
        if silence == "frozen":
            victim.host.pause()
        elif silence == "cut off":
            c.isolate(victim)
        else:
            victim.power_loss()
        await asyncio.sleep(2.8)
        assert {m.store.image.topics.partition("t", 0).leader for m in others} == {others[0].id}
        assert not await c.until(lambda: fenced(others[0]) != {victim.id}, 6)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "seconds"),
    [({"broker.session.timeout.ms": "6000"}, 6), ({"broker.heartbeat.interval.ms": "2000"}, 9)],
)
def test_timeouts_that_are_set_are_obeyed(settings, seconds) -> None:
    """A broker with Kafka's heartbeats gets Kafka's session, also from a new controller."""

    @Incident(ROLES, settings)
    async def _(c: Incident) -> None:
        old = c.active
        other = next(m for m in c.controllers if m is not old)
        old.power_loss()
        assert not await c.until(lambda: fenced(other), seconds)
        await asyncio.sleep(3.5)
        assert fenced(other) == {old.id}


def test_slow_commits_cause_no_fencing() -> None:
    @Incident(ROLES)
    async def _(c: Incident) -> None:
        controller = c.active.node.broker.controller_role
        for machine in c.controllers:
            machine.host.disk.faults.stall_us = 1_200_000
        creating = asyncio.ensure_future(c.create([4], 1))
        await asyncio.sleep(8)
        await creating
        assert controller.timed_out_heartbeats == 0


def test_a_controller_whose_syncs_hang_gives_up_leadership() -> None:
    @Incident(ROLES)
    async def _(c: Incident) -> None:
        old = c.active
        old.host.disk.faults.stall_us = 600_000_000
        creating = asyncio.ensure_future(c.create([4], 1))
        assert await c.until(lambda: c.active not in (None, old), 4)
        await creating

"""A broker's session with ZooKeeper: its lease ends before it, and a successor waits for its end."""

import asyncio
from random import Random

import pytest

from barnabas.server.controller import zookeeper_mode
from barnabas.testing.sim.loop import GATE
from tests.sim.cluster_hosts import BOTH
from tests.sim.incidents import Incident
from tests.sim.zookeeper_model import Client, Ensemble
from tests.sim.zookeeper_run import ZooKeeperMachine

pytestmark = pytest.mark.simulated


def on_zookeeper(monkeypatch):
    incident = Incident((BOTH,) * 3, {"broker.session.timeout.ms": "9000"})
    ensemble = Ensemble(incident.world.loop, Random(1))
    for machine in incident.machines:
        machine.__class__ = ZooKeeperMachine

    def open_client(settings):
        host = next(each for each in incident.world.hosts.values() if each._gate is GATE.get())
        return Client(ensemble, host.name, settings)

    monkeypatch.setattr(zookeeper_mode, "open_client", open_client)
    return incident, ensemble


@pytest.mark.slow
@pytest.mark.parametrize("is_controller", [False, True])
@pytest.mark.parametrize("silence", ["cut off from ZooKeeper", "paused"])
def test_a_leader_without_a_session_acknowledges_nothing(silence, is_controller, monkeypatch):
    incident, ensemble = on_zookeeper(monkeypatch)

    @incident
    async def _(c: Incident) -> None:
        expiring = asyncio.ensure_future(ensemble.run())
        old = next(m for m in c.machines if (m is c.active) == is_controller)
        others = [m for m in c.machines if m is not old]
        await c.create([old.id, *(m.id for m in others)])
        lease = old.node._replica_manager.lease
        assert await c.until(lease.held)
        assert not await c.until(lambda: not lease.held(), 5), "it lapses without a fault"
        ensemble.cut = {old.name}
        if silence == "paused":
            old.host.pause()
        assert await c.until(
            lambda: others[0].store.image.topics.partition("t", 0).leader != old.id, 3
        )
        assert not lease.held()
        old.host.resume()
        c.world.loop.call_later(1, ensemble.cut.clear)
        late = await c.on(old, lambda s: s.produce("t", s.batch(b"late"), acks=1))
        assert late.error_code, "a replaced leader has acknowledged a record"
        assert await c.until(lease.held)
        expiring.cancel()


@pytest.mark.parametrize("outage_s", [0, 1, 2.2, 2.5, 4, 5.4])
def test_a_broker_on_a_new_disk_outwaits_a_session_that_an_outage_prolongs(outage_s, monkeypatch):
    """It waits for 3 s at a time. Some of the outages end just before that time is up."""
    incident, ensemble = on_zookeeper(monkeypatch)

    @incident
    async def _(c: Incident) -> None:
        expiring = asyncio.ensure_future(ensemble.run())
        machine = next(m for m in c.machines if m is not c.active)
        machine.erase()
        machine.start()
        await asyncio.sleep(0.3)
        ensemble.away = True
        await asyncio.sleep(outage_s)
        ensemble.away = False
        await c.healthy()
        assert not c.violations, "it took its predecessor for another process"
        expiring.cancel()

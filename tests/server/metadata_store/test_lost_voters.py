"""Voters that have lost their disks neither found a new cluster nor erase the old one."""

import asyncio

import pytest

from barnabas.server.controller.seen_metadata import accept_restored
from barnabas.server.log.checkpoints import read_file
from tests.sim.cluster_hosts import BOTH, Machine
from tests.sim.incidents import Incident
from tests.sim.node_host import DATA

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

ROLLBACK = "barnabas.metadata.rollback.enable"
BOOTSTRAP = "barnabas.quorum.bootstrap"
SEGMENT = f"{DATA}/__cluster_metadata-0/{0:020}.log"


async def lose_all_but(c: Incident, whole: Machine) -> bytes:
    """The others start on empty disks, and `whole` is down. Returns its metadata log."""
    await c.create([1, 2, 3])
    await c.write(2)
    await asyncio.sleep(1)
    lost = [each for each in c.machines if each is not whole]
    for each in c.machines:
        each.kill()
    for each in lost:
        each.erase()
        each.format()
        each.start()
    await asyncio.sleep(8)
    return read_file(whole.host.disk, SEGMENT)


@pytest.mark.effect_of("barnabas.metadata.rollback.enable")
@pytest.mark.parametrize("survivor", [1, 2, 3])
def test_the_last_voter_with_metadata_keeps_it_and_reports_how_to_recover(survivor) -> None:
    @Incident((BOTH,) * 3, {ROLLBACK: "false", BOOTSTRAP: "majority"})
    async def _(c: Incident) -> None:
        whole = c[survivor]
        before = await lose_all_but(c, whole)
        c.violations.clear()  # the new cluster breaks Raft's rules
        whole.start()  # and again after each failure
        assert not await c.until(lambda: whole.up, 10)
        stops = [str(each) for each in c.violations if "stopped" in str(each)]
        assert len(stops) > 3
        assert all("Keep this node's disk" in each for each in stops)
        assert read_file(whole.host.disk, SEGMENT) == before
        c.violations.clear()


@pytest.mark.parametrize("survivor", [1, 3])
def test_empty_voters_wait_and_then_elect_the_survivor_as_advised(survivor, caplog) -> None:
    @Incident((BOTH,) * 3)
    async def _(c: Incident) -> None:
        await lose_all_but(c, c[survivor])
        c[survivor].start()
        assert not await c.until(lambda: c.active, 5), "empty voters have elected a leader"
        assert "run `barnabas recover-metadata`" in caplog.text
        for each in c.machines:
            if each.id != survivor:
                each.kill()
                accept_restored(each.config(), each.host.disk)
        await c.start(*c.machines)
        await c.healthy()
        await c.write()
        await c.nothing_is_lost()


@pytest.mark.effect_of("barnabas.quorum.bootstrap")
@pytest.mark.parametrize("first", ["never", "all"])
def test_a_cluster_that_may_never_be_founded_stays_down_without_its_disks(first, caplog) -> None:
    @Incident((BOTH,) * 3)
    async def _(c: Incident) -> None:
        c.settings[BOOTSTRAP], c[1].overrides[BOOTSTRAP] = "never", first
        for each in c.machines:
            each.erase()
            each.format()
            each.start()
        assert not await c.until(lambda: c.active, 8)
        assert f"set {BOOTSTRAP}=all" in caplog.text


def test_committed_metadata_that_the_leader_lacks_is_set_aside() -> None:
    @Incident((BOTH,) * 3, {BOOTSTRAP: "majority"})
    async def _(c: Incident) -> None:
        before, disk = await lose_all_but(c, c[3]), c[3].host.disk
        for each in c.machines:
            each.kill()
        await c.start(c[1], c[2])
        c[3].may_fail = True
        c[3].start()
        await asyncio.sleep(3)
        (kept,) = (name for name in disk.list_dir(DATA) if name.startswith("__cluster_metadata-0."))
        assert read_file(disk, f"{DATA}/{kept}/{0:020}.log") == before

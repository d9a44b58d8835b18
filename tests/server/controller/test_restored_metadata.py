"""Metadata that went back in time is refused, and after `recover-metadata` nothing is given out twice."""

import asyncio
from random import Random

import pytest

from barnabas.server.controller import zookeeper_mode
from barnabas.server.controller.seen_metadata import SEEN_METADATA, SYNCED_EPOCH, accept_restored
from barnabas.testing.sim.loop import GATE
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.init_producer_id_request import InitProducerIdRequest
from barnabas.wire.messages.init_producer_id_response import InitProducerIdResponse
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER, METADATA
from tests.sim.incidents import Incident
from tests.sim.node_host import DATA
from tests.sim.zookeeper_model import Client, Ensemble
from tests.sim.zookeeper_run import ZooKeeperMachine

pytestmark = pytest.mark.simulated

LAYOUTS = {
    "single": (BOTH,),
    "combined": (BOTH,) * 3,
    "apart": (BROKER, BROKER, BROKER, CONTROLLER),
    "zookeeper": (BOTH,) * 3,
}


def read(disk, path: str) -> bytes:
    file = disk.open(path)
    try:
        return bytes(file.pread(file.size(), 0))
    finally:
        file.close()


def write(disk, path: str, content: bytes) -> None:
    file = disk.open(path, create=True)
    file.pwritev([content], 0)
    file.sync()
    file.close()


class Restorable(Incident):
    """A cluster whose metadata alone is backed up."""

    def __init__(self, layout: str, monkeypatch) -> None:
        super().__init__(LAYOUTS[layout])
        self.replicas = [m.id for m in self.brokers]
        self.ensemble = None
        if layout == "zookeeper":
            self.ensemble = Ensemble(self.world.loop, Random(1))
            for machine in self.machines:
                machine.__class__ = ZooKeeperMachine
            monkeypatch.setattr(zookeeper_mode, "open_client", self._open_client)

    def _open_client(self, settings):
        host = next(each for each in self.world.hosts.values() if each._gate is GATE.get())
        return Client(self.ensemble, host.name, settings)

    def back_up(self):
        if self.ensemble:
            return {p: z for p, z in self.ensemble.znodes.items() if p and not z.owner}
        disks = [m.host.disk for m in self.controllers]
        return [{n: read(d, f"{METADATA}/{n}") for n in d.list_dir(METADATA)} for d in disks]

    def restore(self, backup) -> None:
        if self.ensemble:
            self.ensemble = Ensemble(self.world.loop, Random(2))
            for path in sorted(backup):
                self.ensemble._put(path, backup[path])
            return
        for machine, files in zip(self.controllers, backup, strict=True):
            machine.host.disk.remove_tree(METADATA)
            machine.host.disk.make_dirs(METADATA)
            for name, content in files.items():
                write(machine.host.disk, f"{METADATA}/{name}", content)

    def kill_all(self) -> None:
        for machine in self.machines:
            machine.kill()

    async def is_refused(self, log) -> None:
        """Also when the nodes are started again and again, which lengthens the restored log."""
        for machine in self.machines:
            machine.may_fail = True
            machine.start()
        seconds = 2 if self.controllers[0] in self.brokers else 8  # a warning takes five
        served = await self.until(lambda: any(m.up for m in self.brokers), seconds)
        assert not served, "a broker runs on restored metadata"
        said = log.text + "".join(m.failure for m in self.brokers)
        assert "`barnabas recover-metadata" in said
        log.clear()
        self.kill_all()

    async def recover(self, *machines) -> None:
        for machine in machines:
            accept_restored(machine.config(), machine.host.disk)
            machine.may_fail = False
        await self.start(*machines)


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.slow
def test_a_cluster_starts_from_a_backup_only_after_recover_metadata(
    layout, monkeypatch, caplog
) -> None:
    @Restorable(layout, monkeypatch)
    async def _(c: Restorable) -> None:
        await c.create(c.replicas, 1)
        backup = c.back_up()
        for cleanly in (True, False):  # the same backup may be needed again
            await c.write(2)
            await c.create([1], 1, "later")
            await c.on(c[1], lambda s: s.produce("later", s.batch(b"only copy")))
            if layout != "single":  # the backup's ISR has a replica that is behind
                await c[1].stop()
                await c.write()
            epoch = c.partition().leader_epoch
            if cleanly:
                await asyncio.gather(*(machine.stop() for machine in c.machines))
            c.kill_all()
            c.restore(backup)
            await c.is_refused(caplog)
            await c.recover(*c.machines)
            await c.write(2)
            await c.nothing_is_lost()
            assert c.partition().leader_epoch > epoch, "an epoch was given out twice"
            await c.healthy()
        disk = c[1].host.disk
        kept = [name for name in disk.list_dir(DATA) if name.startswith("later-0")]
        assert [name.endswith("-stray") for name in kept] == [True, True]
        assert all(b"only copy" in read(disk, f"{DATA}/{name}/{0:020}.log") for name in kept)


def test_ids_that_only_an_absent_broker_knows_are_skipped_too(monkeypatch) -> None:
    @Restorable("apart", monkeypatch)
    async def _(c: Restorable) -> None:
        await c.create([1], 1)
        backup = c.back_up()
        await c[2].stop()
        await c.write(3)
        c.kill_all()
        c.restore(backup)
        await c.recover(c[4], c[2])
        assert (await c.on(c[2], lambda s: s.identity()))["producer_id"] not in c.producer_ids
        await c.recover(c[1])
        await c.write()
        await c.nothing_is_lost()


def test_a_running_broker_takes_no_block_of_producer_ids_twice(monkeypatch) -> None:
    @Restorable("apart", monkeypatch)
    async def _(c: Restorable) -> None:
        await c.create([1], 1)
        backup = c.back_up()
        await c.write()
        for _ in range(2):  # the brokers are in a later epoch than the restored controller will be
            c[4].kill()
            await c.start(c[4])
            await asyncio.sleep(1)
        c[4].kill()
        c.restore(backup)
        c[2].may_fail = True
        await c.start(c[4])
        request = InitProducerIdRequest(None, 60_000)
        asking = asyncio.ensure_future(c.on(c[2], lambda s: s.ask(request, InitProducerIdResponse)))
        await asyncio.wait([asking])
        assert asking.exception() or asking.result().error_code != ErrorCode.NONE


@pytest.mark.slow
@pytest.mark.parametrize("restored", [False, True])
def test_the_synced_epoch_file_of_the_first_release_is_read(restored, monkeypatch, caplog) -> None:
    @Restorable("zookeeper", monkeypatch)
    async def _(c: Restorable) -> None:
        await c.create(c.replicas)
        backup = c.back_up()
        c.kill_all()
        await c.start(*c.machines)
        await c.write()
        epochs = [m.node.broker_epoch for m in c.machines]
        c.kill_all()
        for machine, epoch in zip(c.machines, epochs, strict=True):
            machine.host.disk.unlink(f"{DATA}/{SEEN_METADATA}")
            write(machine.host.disk, f"{DATA}/{SYNCED_EPOCH}", b"%d\n" % epoch)
        if restored:
            c.restore(backup)
            await c.is_refused(caplog)
            await c.recover(*c.machines)
        else:
            await c.start(*c.machines)
        await c.write()
        await c.nothing_is_lost()


@pytest.mark.slow
def test_reinitialized_metadata_deletes_nothing() -> None:
    """All other disks were formatted again, with the same cluster id, and the new log has outgrown the
    old one in the same epoch."""

    @Incident(LAYOUTS["apart"])
    async def _(c: Incident) -> None:
        survivor, others = c[3], [c[1], c[2], c[4]]
        await c.create([3, 1, 2])
        await c.write()
        await survivor.stop()
        survivor.host.restart()
        survivor.host.disk.remove_tree(METADATA)
        for machine in others:
            machine.erase()
            machine.format()
        await c.start(*others)
        for name in "tuvwxyz":
            await c.create([1, 2], name=name)
        await c.write()
        survivor.may_fail = True
        survivor.start()
        await asyncio.sleep(10)
        assert "t-0" in survivor.host.disk.list_dir(DATA)
        assert "knows neither this broker nor" in str(survivor.failure)
        c.violations.clear()

"""Disks, backups and clocks that are plausible and wrong, and brokers that live but cannot work.

A run has one incident. It begins in a healthy cluster and damages one node, so every partition keeps a
whole replica. In a noisy run, crashes and cuts go on around it. In a quiet one, the cluster must also
take writes again in time.
"""

import asyncio
import re
from random import Random

from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.operations.hanging import abort_at, find_hanging
from barnabas.records.batch import CRC_OFFSET, iter_batches
from barnabas.server.controller.seen_metadata import SEEN_METADATA, accept_restored
from barnabas.server.log.names import LOG
from tests.sim.cluster_clients import Operator
from tests.sim.cluster_faults import Faults, read_files, restore_partitions, write_files
from tests.sim.cluster_hosts import METADATA, Machine
from tests.sim.cluster_invariants import Invariants
from tests.sim.node_host import DATA, PORT

RESTORE = "restored_metadata"
EMPTIED = "emptied_voters"
DAMAGE = ("lost_segment", "short_segment", "flipped_bit")
INCIDENTS = ("old_disk", *DAMAGE, "clock_jump", "hung_syncs", "deaf_broker", "full_disk", RESTORE)
QUORUM_INCIDENTS = ("old_disk", "clock_jump", "full_disk", RESTORE)
TRANSACTIONS = "__transaction_state"
DAY_MS = 86_400_000
RESERVE = 2_000_000
HANDOVER_S = 10
REPLICATED = re.compile(r"(a|b|in|out|__consumer_offsets|__transaction_state)-\d")


class Incidents:
    """One method for each kind. As in `Faults`, it returns False if it found nothing to act on."""

    def __init__(
        self,
        faults: Faults,
        invariants: Invariants,
        operators: list[Operator],
        pick: Random,
        *,
        quiet: bool,
        synced: bool,
    ) -> None:
        self.cluster = faults.cluster
        self._faults = faults
        self._invariants = invariants
        self._operators = operators
        self._say = invariants.say
        self._pick = pick
        self._quiet = quiet
        self._synced = synced

    async def run(self, kind: str) -> None:
        leaders = [self.cluster[each.leader] for each in self._partitions() if each.leader >= 0]
        machine = self._pick.choice(self._pick.choice((leaders, None)) or self.cluster.brokers)
        self._say(f"INCIDENT {kind} {machine.name}")
        with self._faults.holding([machine]):
            if await getattr(self, kind)(machine) is not False:
                self.cluster.fired.add(kind)
        self._say(f"END {kind} {machine.name}")

    def _partitions(self) -> list:
        topics = self._invariants.newest.topics.by_name.values()
        return [
            partition
            for topic in topics
            for index, partition in topic.partitions.items()
            if REPLICATED.fullmatch(f"{topic.name}-{index}")
        ]

    async def _down(self, machine: Machine) -> None:
        way = self._pick.randrange(3)
        if way == 0:
            await machine.stop()
        elif way == 1 and self._synced:
            machine.power_loss()
        else:
            machine.kill()

    async def _start_in_any_order(self, machines: list[Machine]) -> None:
        for machine in self._pick.sample(machines, len(machines)):
            machine.start()
            await asyncio.sleep(self._pick.choice((0, 0.3, 2, 4)))

    # -- old copies ------------------------------------------------------------------------------

    async def old_disk(self, machine: Machine) -> None:
        """The volume is put back from a snapshot, perhaps after all nodes have gone down."""
        pick, disk = self._pick, machine.host.disk
        if pick.randrange(3) == 0:
            await machine.stop()
        snapshot = disk.snapshot()
        machine.start()
        await asyncio.sleep(pick.uniform(1, 4))
        down = [machine]
        if pick.randrange(3):
            down += self._faults.free
        with self._faults.holding(down[1:]):
            for each in pick.sample(down, len(down)):
                await self._down(each)
                await asyncio.sleep(pick.choice((0, 0, 0.5)))
            # With a voter that lags, an old copy would make a majority without some records.
            if (
                machine.has_metadata_log
                and self._quiet
                and self._invariants.all_voters_hold_the_committed(but=machine)
            ):
                disk.restore(snapshot)
                self._invariants.forget_votes(machine)
            else:
                restore_partitions(machine, snapshot)
            await self._start_in_any_order(down)

    async def restored_metadata(self, machine: Machine) -> None:
        """All controllers get a backup of their metadata, from before some elections and producers.

        Brokers must refuse it. After the operator's command they go on with all their records.
        """
        cluster, run = self.cluster, self._operators[0].run
        backups = {each: read_files(each.host.disk, METADATA) for each in cluster.controllers}
        had_transactions = TRANSACTIONS in self._invariants.newest.topics.by_name
        kept = [len(each.acknowledged) for each in self._operators]
        await self._down(machine)
        machine.start()
        await cluster.until(lambda: not cluster.unhealthy())
        run.restarts += 1
        await asyncio.sleep(self._pick.uniform(1, 3))
        for each in cluster.machines:
            await self._down(each)
        await asyncio.sleep(1)
        has_transactions = TRANSACTIONS in self._invariants.newest.topics.by_name
        for operator, count in zip(self._operators, kept, strict=True):
            del operator.acknowledged[count:]
        for each, files in backups.items():
            write_files(each.host.disk, METADATA, files)
        run.restarts += 1
        with self._invariants.new_metadata_history():
            if self._pick.randrange(2):
                await self._refused()
            for each in cluster.brokers:
                ports = each.host.ports if each.host.is_alive else each.host.restart()
                accept_restored(each.config(), ports.disk)
            await self._start_in_any_order(cluster.machines)
            await cluster.until(lambda: not cluster.unhealthy())

        if has_transactions and not had_transactions:
            await self._operators[0].host.spawn(self._abort_hanging())

    async def _abort_hanging(self) -> None:
        """What `doctor` advises, when the backup is older than the coordinators' topic."""
        operator = self._operators[0]
        connections = Cluster(operator.ports, [(each, PORT) for each in operator.run.brokers])
        admin = Admin.over(connections)
        topics = self._invariants.newest.topics.by_name
        places = [
            (name, n) for name in ("out", "__consumer_offsets") for n in topics[name].partitions
        ]
        for each in await find_hanging(admin, places, 2**62):
            await abort_at(admin, (each.topic, each.partition), each.transaction_start)
        await connections.close()

    async def emptied_voters(self, _: Machine) -> None:
        """All controllers but the active one lose their metadata, and start before it."""
        cluster = self.cluster
        await cluster.until(lambda: cluster.active)
        survivor = cluster.active
        emptied = [each for each in cluster.controllers if each is not survivor]
        for each in cluster.machines:
            each.kill()
        with self._invariants.new_metadata_history():
            for each in emptied:
                write_files(each.host.disk, METADATA, {})
                each.start()
            if await cluster.until(lambda: cluster.active, 4):
                self._invariants.violated("founding", "empty voters have founded a cluster")
            for each in emptied:
                each.kill()
                accept_restored(each.config(), each.host.restart().disk)
            await self._start_in_any_order(cluster.machines)
            await cluster.until(lambda: not cluster.unhealthy())

    async def _refused(self) -> None:
        cluster = self.cluster
        for each in cluster.machines:
            each.may_fail = True
            each.start()
        if await cluster.until(lambda: any(each.up for each in cluster.brokers), 8):
            self._invariants.violated("restore", "a broker runs on metadata that went back in time")
        for each in cluster.machines:
            each.kill()
            each.may_fail = False

    # -- damage at rest --------------------------------------------------------------------------

    def _segment(self, machine: Machine) -> str | None:
        disk = machine.host.disk
        paths = [
            f"{DATA}/{partition}/{name}"
            for partition in disk.list_dir(DATA)
            if REPLICATED.fullmatch(partition)
            for name in disk.list_dir(f"{DATA}/{partition}")
            if name.endswith(LOG) and disk.file_size(f"{DATA}/{partition}/{name}")
        ]
        path = self._pick.choice(paths) if paths else None
        self._say(f"damaging {path}")
        return path

    async def lost_segment(self, machine: Machine) -> bool:
        await self._down(machine)
        if path := self._segment(machine):
            disk = machine.host.disk
            disk.unlink(path)
            disk.sync_dir(path.rpartition("/")[0])
        machine.start()
        return path is not None

    async def short_segment(self, machine: Machine) -> bool:
        """Cut anywhere, or between two batches, where the rest looks whole."""
        await self._down(machine)
        if path := self._segment(machine):

            def cut(content: bytearray) -> None:
                first_batch = 12 + int.from_bytes(content[8:12])
                del content[
                    self._pick.choice((0, first_batch, self._pick.randrange(len(content)))) :
                ]

            machine.host.disk.damage(path, cut)
        machine.start()
        return path is not None

    async def flipped_bit(self, machine: Machine) -> bool:
        if self._pick.randrange(2):
            await self._down(machine)
        if path := self._segment(machine):
            disk = machine.host.disk
            position = self._pick.randrange(disk.file_size(path))
            if self._pick.randrange(2):  # offset, length and epoch, which no checksum covers
                directory, _, name = path.rpartition("/")
                starts = [at for at, _ in iter_batches(read_files(disk, directory)[name])]
                position = self._pick.choice(starts or [0]) + self._pick.randrange(CRC_OFFSET)
            self._say(f"at byte {position} of {disk.file_size(path)}")
            disk.flip_bit(path, position, self._pick.randrange(8))
        machine.start()
        return path is not None

    # -- clocks ----------------------------------------------------------------------------------

    async def clock_jump(self, machine: Machine) -> None:
        """Far beyond the retention, while the node runs or while it is down; perhaps for good."""
        pick, clock = self._pick, machine.host.ports.clock
        jump_ms = pick.choice((30, 30, 400, -30)) * DAY_MS
        if pick.randrange(3) == 0:
            await self._down(machine)
        clock.skew_ms += jump_ms
        machine.start()
        await asyncio.sleep(pick.uniform(1, 4))
        if pick.randrange(3):
            clock.skew_ms -= jump_ms

    # -- brokers that cannot work ----------------------------------------------------------------

    async def hung_syncs(self, machine: Machine) -> bool:
        """The data volume hangs. The metadata is on another one, so heartbeats go on."""
        faults = machine.host.disk.faults
        # Nothing waits for the note of seen metadata, so a stall does not begin with it.
        spared = (METADATA, f"{DATA}/{SEEN_METADATA}")
        faults.stall_us, faults.stall_spares = (HANDOVER_S + 2) * 1_000_000, spared
        disk, before = machine.host.disk, machine.host.disk.faults.stalled
        if await self.cluster.until(lambda: disk.faults.stalled > before, 2):
            await self._hands_over(machine, "its syncs hang")
        faults.stall_us, faults.stall_spares = 0, None
        return faults.stalled > before

    async def deaf_broker(self, machine: Machine) -> None:
        """No node can reach the broker's port. Its own connections work."""
        network = self.cluster.world.network
        others = [each.name for each in self.cluster.machines if each is not machine]
        for other in others:
            network.cut(other, machine.name, PORT)
        machine.is_deaf = True
        await self._hands_over(machine, "its followers cannot reach it")
        machine.is_deaf = False
        for other in others:
            network.mend(other, machine.name, PORT)

    async def _hands_over(self, machine: Machine, why: str) -> None:
        def stuck() -> list:
            return [p for p in self._partitions() if p.leader in (-1, machine.id) or len(p.isr) < 2]

        # A node that has just been slow itself waits longer for others (`slowness.py`).
        grace_s = machine.node._slowness.grace_ms / 1000 if machine.node and self._quiet else 0
        if not await self.cluster.until(lambda: not stuck(), HANDOVER_S + grace_s) and self._quiet:
            self._invariants.violated("handover", f"{machine.name}: {why}, and yet {stuck()[0]}")

    async def full_disk(self, machine: Machine) -> None:
        """Another program fills one volume, or all, to some point within the reserve."""
        pick = self._pick
        filled = pick.choice(([machine], self.cluster.brokers))
        disks = [each.host.disk for each in filled]
        for disk in disks:
            disk.capacity = disk.model.used_bytes() + int(RESERVE * pick.choice((1, 0.7, 0.3, 0.1)))
        await asyncio.sleep(pick.uniform(1, 3))
        if pick.randrange(2):
            await self._down(machine)
            machine.start()
        await asyncio.sleep(pick.uniform(0, 3))
        for disk in disks:
            disk.capacity = None

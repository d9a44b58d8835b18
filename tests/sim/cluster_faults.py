"""What befalls a simulated cluster. One node at a time loses data, which is what three replicas
tolerate; everything else may hit any number of nodes at once."""

import asyncio
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from random import Random

from barnabas.client.errors import ClientError
from barnabas.testing.sim import DiskFault, SimDisk
from tests.sim.cluster_clients import Operator
from tests.sim.cluster_hosts import METADATA, Machine, SimCluster
from tests.sim.cluster_invariants import UNCLEAN, Invariants
from tests.sim.limits import RESOURCES, slow, without
from tests.sim.node_host import DATA

CRASHES = ("kill", "power", "stop", "crash_point", "kill_all", "power_all", "disk_error")
LOSSES = ("new_disk", "damage", "lose_partition")
LINKS = ("isolate", "isolate_controller", "one_way", "bridge", "clog", "pause", "stall")
HISTORIES = ("long_pause", "sleep", "sleep_all", "copy", "roll_back")
LIMITS = ("run_out", "run_out_all", "slow_all")
CHANGES = ("change_voters", "reassign", "elect_preferred")


class Faults:
    """One method for each kind. A fault lasts for a while, and others may begin meanwhile.

    A method returns False if it found nothing to act on. Otherwise its kind is added to the
    cluster's `fired`.
    """

    def __init__(
        self,
        cluster: SimCluster,
        invariants: Invariants,
        operator: Operator,
        pick: Random,
        *,
        page_cache: bool,
    ) -> None:
        self.cluster = cluster
        self.network = cluster.world.network
        self._say = invariants.say
        self._invariants = invariants
        self._operator = operator
        self._pick = pick
        self._page_cache = page_cache
        self._busy: set[int] = set()
        self._recovering = False
        self._running: list[asyncio.Task[None]] = []
        self.losses_allowed = True
        """False during an incident, which is the one loss that the cluster has to bear."""

    @property
    def free(self) -> list[Machine]:
        """The machines that no fault has in hand."""
        return [m for m in self.cluster.machines if m.id not in self._busy]

    @contextmanager
    def holding(self, machines: Iterable[Machine]) -> Iterator[None]:
        """Keep faults away from these machines."""
        held = {m.id for m in machines}
        self._busy |= held
        yield
        self._busy -= held

    def begin(self, kind: str) -> None:
        """Start a fault, unless it would be one loss too many."""
        cluster, pick = self.cluster, self._pick
        healthy = not self._busy and not cluster.unhealthy()
        self._recovering = self._recovering and not healthy
        if self._page_cache and kind in ("power_all", "disk_error"):
            kind = "kill_all"
        loses = kind in (*LOSSES, "roll_back") or (self._page_cache and kind == "power")
        if (loses and not (healthy and self.losses_allowed and self._can_spare_a_voter())) or (
            self._recovering and kind in (*CRASHES, "reassign")
        ):
            kind = "isolate"
        else:
            self._recovering |= loses
        free = self.free
        if not free or (kind.endswith("_all") and self._busy):
            return
        active = cluster.active
        aimed = active in free and (kind == "isolate_controller" or pick.randrange(3) == 0)
        machine = active if aimed else pick.choice(free)
        self._say(f"FAULT {kind} {machine.name}")
        held = {m.id for m in free} if kind.endswith("_all") else {machine.id}
        self._busy |= held
        self._running.append(asyncio.ensure_future(self._run(kind, machine, held)))

    async def end(self) -> None:
        """Wait for the faults that still last."""
        await asyncio.gather(*self._running)
        self.network.heal()

    async def _run(self, kind: str, machine: Machine, held: set[int]) -> None:
        if await getattr(self, kind)(machine) is not False:
            self.cluster.fired.add(kind)
        self._say(f"END {kind} {machine.name}")
        self._busy -= held

    async def _while(self, longest_s: float = 2.5) -> None:
        await asyncio.sleep(
            self._pick.uniform(0.01, self._pick.choice((0.3, longest_s, longest_s)))
        )

    def _other(self, machine: Machine) -> Machine:
        return self._pick.choice([m for m in self.cluster.machines if m is not machine])

    # -- processes and disks ---------------------------------------------------------------------

    async def kill(self, machine: Machine) -> None:
        machine.kill()
        await self._while()
        machine.start()

    async def power(self, machine: Machine) -> None:
        machine.power_loss()
        await self._while()
        machine.start()

    async def stop(self, machine: Machine) -> None:
        await machine.stop()
        await self._while()
        machine.start()

    async def crash_point(self, machine: Machine) -> bool:
        disk, pick = machine.host.disk, self._pick
        disk.crash_at(disk.op_count + pick.randrange(1, 30), after=pick.randrange(2) == 0)
        reached = await self.cluster.until(lambda: not machine.host.is_alive, 1)
        await (self.kill if self._page_cache or pick.randrange(2) else self.power)(machine)
        return reached

    async def kill_all(self, _: Machine) -> None:
        await asyncio.gather(*map(self.kill, self.cluster.machines))

    async def power_all(self, _: Machine) -> None:
        await asyncio.gather(*map(self.power, self.cluster.machines))

    async def disk_error(self, machine: Machine) -> bool:
        pick, faults = self._pick, machine.host.disk.faults
        kind = pick.choice(("sync", "write", "rename", "sync_dir", "read", "create", "truncate"))
        path = pick.choice(("", ".log", "cluster_metadata"))
        machine.may_fail = True
        faults.rules.append(rule := DiskFault(kind, path=path, skip=pick.randrange(4), times=-1))
        await self._while()
        faults.rules.clear()
        machine.power_loss()
        machine.may_fail = False
        machine.start()
        return rule.times < -1  # Each operation that fails counts it down.

    async def new_disk(self, machine: Machine) -> None:
        """With another node out of reach, the empty one must not make up a majority."""
        machine.erase()
        machine.format()
        machine.start()
        await self.isolate(self._other(machine))

    async def damage(self, machine: Machine) -> bool:
        """A wrong bit in the metadata log, in a snapshot or in quorum-state, or a file that is gone."""
        pick, disk = self._pick, machine.host.disk
        await asyncio.sleep(0.3)  # what it has committed by now is noted on its disk
        await machine.stop() if pick.randrange(2) else machine.kill()
        names = [n for n in disk.list_dir(METADATA) if n.endswith((".log", ".checkpoint", "state"))]
        path = f"{METADATA}/{pick.choice(names)}"
        self._say(f"damaging {path}")
        before = read_files(disk, METADATA)
        if path.endswith("state"):
            disk.damage(path, lambda content: content.__delitem__(slice(20, None)))
        elif disk.file_size(path) and pick.randrange(4):
            disk.flip_bit(path, pick.randrange(disk.file_size(path)), pick.randrange(8))
        elif path.endswith(".log"):
            disk.unlink(path)
        damaged = read_files(disk, METADATA) != before
        machine.start()
        await self.isolate(self._other(machine))
        return damaged

    async def lose_partition(self, machine: Machine) -> bool:
        """A partition's directory was removed while the node was down."""
        disk = machine.host.disk
        await machine.stop() if self._pick.randrange(2) else machine.kill()
        names = [name for name in disk.list_dir(DATA) if re.fullmatch(r"(a|b|in|out)-\d", name)]
        if names:
            disk.remove_tree(f"{DATA}/{self._pick.choice(names)}")
            disk.sync_dir(DATA)
        machine.start()
        await self.isolate(self._other(machine))
        return bool(names)

    async def pause(self, machine: Machine) -> None:
        machine.host.pause()
        await self._while()
        machine.host.resume()

    async def long_pause(self, machine: Machine) -> None:
        machine.host.pause()
        await asyncio.sleep(self._pick.uniform(1.5, 4))
        machine.host.resume()
        self._invariants.check_lease(machine)

    async def sleep(self, machine: Machine) -> None:
        await machine.host.suspend(self._pick.randrange(1_000, 6_000))
        self._invariants.check_lease(machine)

    async def sleep_all(self, _: Machine) -> None:
        """The laptop with the whole cluster is closed for an hour."""
        for machine in self.cluster.machines:
            machine.host.ports.clock.skew_ms += 3_600_000

    async def copy(self, machine: Machine) -> bool:
        """A copy of the node's files starts on another machine, perhaps while the node is down."""
        if not machine.up:
            return False
        copy = machine.clone()
        copy.renew_inode()
        if not self._recovering and self._pick.randrange(2):
            await machine.stop()
        copy.start()
        await self.cluster.until(lambda: copy.failure or copy.store)
        if "barnabas adopt node" not in copy.failure:
            self._invariants.violated("copy", f"a copy of {machine.name} starts: {copy.failure}")
        copy.kill()
        machine.start()
        return True

    async def roll_back(self, machine: Machine) -> None:
        """The volume with the partitions goes back to a snapshot. The metadata log stays."""
        snapshot = machine.host.disk.snapshot()
        await self._while()
        machine.kill()
        restore_partitions(machine, snapshot)
        machine.start()

    async def stall(self, machine: Machine) -> bool:
        faults = machine.host.disk.faults
        before, faults.stall_us = faults.stalled, self._pick.choice((20_000, 400_000))
        await self._while()
        faults.stall_us = 0
        return faults.stalled > before

    async def run_out(self, machine: Machine) -> None:
        """Its node must not stop, and must start if it is killed meanwhile."""
        resource = self._pick.choice(RESOURCES)
        self._say(f"{machine.name} lacks {resource}")
        with without(machine.host, resource):
            await self._while(4)
            if not self._recovering and self._pick.randrange(4) == 0:
                await self.kill(machine)
                await self._while()

    async def run_out_all(self, _: Machine) -> None:
        await asyncio.gather(*map(self.run_out, self.cluster.machines))

    async def slow_all(self, _: Machine) -> None:
        seconds, longest_s = self._pick.uniform(1, 6), self._pick.choice((0.3, 1, 2.5))
        hosts = [machine.host for machine in self.cluster.machines]
        await asyncio.gather(*(slow(host, self._pick, seconds, longest_s) for host in hosts))

    # -- links -----------------------------------------------------------------------------------

    async def isolate(self, machine: Machine) -> None:
        others = [m for m in self.cluster.machines if m is not machine]
        await self._cut([(machine, m) for m in others] + [(m, machine) for m in others], 3.5)

    isolate_controller = isolate

    async def one_way(self, machine: Machine) -> None:
        pair = [machine, self._other(machine)]
        await self._cut([self._pick.sample(pair, 2)])

    async def bridge(self, machine: Machine) -> None:
        other = self._other(machine)
        await self._cut([(machine, other), (other, machine)])

    async def clog(self, machine: Machine) -> None:
        self.network.clog(machine.name, self._other(machine).name, self._pick.randrange(2_000_000))

    async def _cut(self, links, longest_s: float = 2.5) -> None:
        for source, target in links:
            self.network.cut(source.name, target.name)
        await self._while(longest_s)
        for source, target in links:
            self.network.mend(source.name, target.name)

    async def elect_unclean(self, _: Machine) -> bool:
        """A follower misses records, and is then the only replica that can be elected."""
        cluster = self.cluster
        state = cluster.active and cluster.active.store.image.topics.partition(UNCLEAN, 0)
        brokers = [cluster[each] for each in state.replicas] if state else []
        if len(self._busy) > 1 or not brokers or state.leader < 0:
            return False
        late = self._pick.choice([m for m in brokers if m.id != state.leader])
        others = [m for m in brokers if m is not late]
        self._busy |= {m.id for m in brokers}
        cluster.isolate(late)
        await asyncio.sleep(3)
        self.network.heal()
        for machine in others:
            cluster.isolate(machine)
        await asyncio.sleep(3)
        self.network.heal()
        self._busy -= {m.id for m in brokers}
        return True

    # -- what an operator does -------------------------------------------------------------------

    def _can_spare_a_voter(self) -> bool:
        """In a dynamic quorum a voter with a new disk stays lost until the operator replaces it."""
        if not self.cluster.dynamic:
            return True
        return len(self.cluster.active.store.voters.voters) > 2 and not self._replaced_voters()

    def _replaced_voters(self) -> list:
        cluster = self.cluster
        keys = {m.id: m.store.settings.quorum.own for m in cluster.controllers if m.store}
        voters = [voter.key for voter in cluster.active.store.voters.voters.values()]
        return [key for key in voters if keys.get(key.id, key) != key]

    async def change_voters(self, _: Machine) -> bool:
        """Remove a voter or add a controller, leaving three or more. Replaced disks go first."""
        cluster, active = self.cluster, self.cluster.active
        if not cluster.dynamic or active is None:
            return False
        keys = {m.id: m.store.settings.quorum.own for m in cluster.controllers if m.store}
        voters = [voter.key for voter in active.store.voters.voters.values()]
        replaced = self._replaced_voters()
        outside = [key for key in keys.values() if key.id not in active.store.voters.voters]
        if replaced or (len(voters) > 3 and (not outside or self._pick.randrange(2))):
            return await self._operate(
                self._operator.remove_voter(self._pick.choice(replaced or voters))
            )
        if outside:
            key = self._pick.choice(outside)
            return await self._operate(self._operator.add_voter(cluster[key.id], key.directory_id))
        return False

    async def reassign(self, _: Machine) -> bool:
        pick, topics = self._pick, self._operator.run.topics
        if topics:
            topic = pick.choice(sorted(topics))
            replicas = pick.sample([m.id for m in self.cluster.brokers], 3)
            wanted = replicas if pick.randrange(5) else None
            return await self._operate(
                self._operator.reassign(topic, pick.randrange(topics[topic]), wanted)
            )
        return False

    async def elect_preferred(self, _: Machine) -> bool:
        return await self._operate(self._operator.elect_preferred())

    async def _operate(self, work) -> bool:
        """Whether the cluster responded."""

        async def patiently() -> bool:
            with suppress(ClientError):
                self._say(f"answer: {await work}")
                return True
            return False

        return await self._operator.host.spawn(patiently())


def restore_partitions(machine: Machine, snapshot) -> None:
    """Put a snapshot of the volume back, but keep the metadata log, if the node has one."""
    disk = machine.host.disk
    metadata = read_files(disk, METADATA) if machine.has_metadata_log else None
    disk.restore(snapshot)
    if metadata is not None:
        write_files(disk, METADATA, metadata)


def read_files(disk: SimDisk, directory: str) -> dict[str, bytes]:
    """The files of a directory, by name."""
    model = disk.model
    return {
        name: bytes(model.files[number].data)
        for name, number in model.dirs[model.find(directory)].entries.items()
        if number in model.files
    }


def write_files(disk: SimDisk, directory: str, files: dict[str, bytes]) -> None:
    """Replace a directory, durably."""
    disk.remove_tree(directory)
    disk.make_dirs(directory)
    for name, content in files.items():
        file = disk.open(f"{directory}/{name}", create=True)
        file.pwritev([content], 0)
        file.sync()
        file.close()
    disk.sync_dir(directory)
    disk.sync_dir(directory.rpartition("/")[0])

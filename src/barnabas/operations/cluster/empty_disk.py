"""Moves all replicas out of one log directory.

Each round reads the cluster to see what is left, so it can be interrupted and run again.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from barnabas.client.admin.api import Admin
from barnabas.client.admin.balancer import interrupt_balancer
from barnabas.client.admin.storage import Replica
from barnabas.client.cluster import Cluster
from barnabas.operations.cluster.move_results import CordonWatch, cancelled
from barnabas.operations.cluster.moves import (
    POLL_MS,
    cancel_moves,
    cordon,
    describe_disks,
    layout_of,
    move,
    remove_throttles,
    set_throttles,
)
from barnabas.operations.cluster.state import all_assignments, with_fenced
from barnabas.operations.defaults import read_defaults
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.operations.progress import Progress
from barnabas.placement.defaults import advice_on
from barnabas.placement.disks import Disk, plan_disks
from barnabas.placement.nodes import BROKER_DIR, Nodes
from barnabas.placement.planner import Scope, plan
from barnabas.placement.replicas import Assignment
from barnabas.properties import join_paths
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import counted

#: The command gives up on a replica that is still there after this many moves.
ATTEMPTS: Final = 3


class Emptying:
    """Empties one log directory of one broker."""

    def __init__(self, cluster: Cluster, broker: int, path: str, progress: Progress) -> None:
        self._cluster, self._admin, self._clock = cluster, Admin.over(cluster), cluster.ports.clock
        self._broker, self._path, self._progress = broker, path, progress
        self._attempts = Counter[TopicPartition]()

    @classmethod
    def of_disk(
        cls, cluster: Cluster, nodes: Nodes, broker: int, disk: str, progress: Progress
    ) -> Iterator[Emptying]:
        """Yield one for each broker of a node, since each has its own folder on the disk."""
        for each in nodes.brokers_of(broker):
            folder = disk if each == broker else f"{disk}/{BROKER_DIR}{each}"
            yield cls(cluster, each, folder, progress)

    async def run(self, throttle: int | None, max_moves: int) -> None:
        """Cordon the directory, and move its replicas. Raises `Failure` if they fit nowhere."""
        admin, cordoned = self._admin, False
        watch = CordonWatch(self._cluster, self._broker, self._path)
        while True:
            if cordoned and (lifted := await watch.lifted()):
                raise cancelled(lifted)
            await interrupt_balancer(self._cluster)
            disk, disks = await self._disks()
            assignments = await all_assignments(admin)
            if begun := disk.sizes.keys() & assignments.moves:
                await move(admin, self._clock, {}, max_moves, begun, self._progress)
                await remove_throttles(admin, {topic for topic, _ in begun})
                continue
            current = assignments.targets()
            held = {key for key in disk.sizes if self._broker in current.get(key, ())}
            if cordoned and not held:
                break
            local = plan_disks(
                disks[self._broker], drain=self._path, fixed=disk.sizes.keys() - held
            )
            remote = await self._plan(current, disks, held - local.keys())
            if not cordoned:
                await self._cordon(disks, on=True)
                cordoned = True
                await watch.lifted()  # so that it has seen the cordon
            self._count_attempt(remote or local)
            if remote:
                self._progress.note(f"moving {counted(len(remote), 'replica')} to other brokers")
                if throttle is not None:
                    await set_throttles(admin, current, remote, throttle)
                await move(
                    admin,
                    self._clock,
                    remote,
                    max_moves,
                    (),
                    self._progress,
                    throttled=throttle is not None,
                    watch=watch,
                )
                if throttle is not None:
                    await remove_throttles(admin, {topic for topic, _ in remote})
            elif local:
                await self._move_locally(local)
        if unseen := {topic for topic, index in disk.sizes if (topic, index) not in current}:
            text = f"{self._path} still holds {min(unseen)}, which could not be described."
            raise Failure(
                text, hint="Run the command again, with the Describe right on all topics."
            )

    def _count_attempt(self, keys: Iterable[TopicPartition]) -> None:
        for key in keys:
            self._attempts[key] += 1
            if self._attempts[key] > ATTEMPTS:
                raise Failure(
                    f"{key[0]}-{key[1]} is still in {self._path} after {ATTEMPTS} attempts to move it.",
                    hint=f"Look for the cause in the log of broker {self._broker}. Then run the "
                    "command again, or undo it with --cancel.",
                )

    async def cancel(self) -> None:
        """Undo the moves that are in progress, and lift the cordon."""
        admin, (disk, disks) = self._admin, await self._disks()
        await interrupt_balancer(self._cluster)
        moves = await admin.list_partition_reassignments(disk.sizes)
        if own := [key for key, each in moves.items() if self._broker in each.removing_replicas]:
            await cancel_moves(admin, own)
            await remove_throttles(admin, {topic for topic, _ in own})
        await self._cordon(disks, on=False)
        back = await self._copying() & disk.sizes.keys()
        await admin.alter_replica_log_dirs(
            {Replica(*key, self._broker): self._path for key in back}
        )
        self._progress.note(
            f"{counted(len(own) + len(back), 'move')} cancelled; {self._path} takes replicas again"
        )

    async def _disks(self) -> tuple[Disk, dict[int, list[Disk]]]:
        disks = await describe_disks(self._admin, required=True)
        for each in disks.get(self._broker, ()):
            if each.path == self._path:
                return each, disks
        raise Failure(
            f"No running broker {self._broker} has a working log directory {self._path}.",
            Exit.NOT_FOUND,
            "`barnabas log dirs` lists the directories.",
        )

    async def _plan(
        self, current: Assignment, disks: Mapping[int, Sequence[Disk]], keys: set[TopicPartition]
    ) -> Assignment:
        cluster = await with_fenced(self._admin)
        racks, nodes = (
            {each.id: each.rack for each in cluster.brokers},
            Nodes(cluster.extra_brokers),
        )
        layout = layout_of(current, racks, disks, nodes)
        layout = layout._replace(
            closed={*layout.closed, *(racks.keys() - disks.keys())},
            fixed=current.keys() - keys,
            # The node's other brokers have folders on the same disk.
            evicted=dict.fromkeys(keys, nodes.brokers_of(nodes.of(self._broker))),
            defaults=await read_defaults(self._admin, keys, self._progress.note),
        )
        found = plan(layout, Scope.DRAIN)
        for key, reason in found.unplaced.items():
            hint = f"Add a log directory with free space to this broker, or start another {nodes.unit}."
            hint = advice_on(reason) if key in found.refused else hint
            raise Failure(f"{self._path} cannot be emptied: {reason}", hint=hint)
        for reason in found.barred.values():
            self._progress.note(f"{reason} So other brokers get those replicas.")
        return found.changes

    async def _cordon(self, disks: Mapping[int, Sequence[Disk]], *, on: bool) -> None:
        paths = [
            d.path for d in disks[self._broker] if (on if d.path == self._path else d.cordoned)
        ]
        if problem := await cordon(self._cluster, self._broker, join_paths(paths) or None):
            raise Failure(f"The cordon of {self._path} cannot be changed: {sentence(problem)}")

    async def _copying(self) -> set[TopicPartition]:
        described = (await self._admin.describe_log_dirs([self._broker]))[self._broker]
        return {(r.topic, r.partition) for each in described for r in each.replicas if r.future}

    async def _move_locally(self, paths: Mapping[TopicPartition, str]) -> None:
        self._progress.note(
            f"moving {counted(len(paths), 'replica')} to the broker's other directories"
        )
        await self._admin.alter_replica_log_dirs(
            {Replica(*k, self._broker): p for k, p in paths.items()}
        )
        left = set(paths)
        with self._progress.counting("Moving", len(left)) as advance:
            while left:
                await self._clock.sleep(POLL_MS)
                done = left - await self._copying()
                advance(len(done))
                left -= done

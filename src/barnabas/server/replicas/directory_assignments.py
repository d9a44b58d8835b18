"""Keeps the metadata's record of which log directory holds each replica up to date (KIP-858).

At startup this module distinguishes a new directory from an unmounted disk, and keeps one copy of a
partition that is found in two directories. After that it reports each replica's directory to the
controller, so that the controller knows which replicas are lost when a directory fails.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Final

from barnabas.server.controller.topics import made_when_used
from barnabas.server.log import names
from barnabas.server.log.checkpoints import decode_partition_metadata, read_file
from barnabas.server.log.directory import BadDirectory, LogDirectory, Unformatted
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.local_replica import LocalReplica
from barnabas.server.log.manager import LogManager
from barnabas.server.metadata.features import MV_DIRECTORY_ASSIGNMENT
from barnabas.server.metadata.image import MetadataImage, Partition
from barnabas.server.metadata.image.partition import (
    DIRECTORY_LOST,
    DIRECTORY_MIGRATING,
    DIRECTORY_UNASSIGNED,
)
from barnabas.telemetry import get_logger
from barnabas.wire.partitions import TopicPartition

log = get_logger("barnabas.server")

Assignments = dict[bytes, list[tuple[bytes, int]]]
"""Maps a directory id to the (topic id, partition) of each replica in that directory."""

MAX_ASSIGNMENTS: Final = 2250
"""The most partitions in one AssignReplicasToDirs request, as in Kafka."""


class DirectoryAssignments:
    """Checks the log directories at startup, then reports where each replica is stored.

    `assign` sends one report to the controller, and returns when it is committed.
    """

    def __init__(
        self,
        node_id: int,
        manager: LogManager,
        image: Callable[[], MetadataImage],
        assign: Callable[[Assignments], Awaitable[None]],
    ) -> None:
        self._node_id = node_id
        self._manager = manager
        self._image = image
        self._assign = assign
        self._due: dict[LocalReplica, None] = {}
        self._reporting = False

    # -- startup ---------------------------------------------------------------------------------

    async def format_new(self, format_one: Callable[[LogDirectory], None]) -> None:
        """Format the empty log directories and start using them, if no replica is missing.

        If a replica of this node is missing, an empty directory may be an unmounted or replaced
        disk. The empty directories then stay offline, so that their partitions do not restart
        without records. `format_one` blocks, and is run on the executor.
        """
        manager = self._manager
        empty = [home for home in manager.directories if isinstance(home.offline, Unformatted)]
        missing = next(self._missing(), None) if empty else None
        for home in empty:
            if missing is None:

                def take_in(home: LogDirectory = home) -> None:
                    format_one(home)
                    manager.take_in(home)

                try:
                    await manager.executor.run(take_in)
                except OSError as error:
                    home.offline = error
                    continue
                log.info("log directory %s is new", home.path)
            else:
                home.offline = OSError(
                    f"it has no meta.properties, and {missing[0]}-{missing[1]} is in none of the "
                    "others (is its disk mounted?)"
                )

    def _missing(self) -> Iterator[TopicPartition]:
        """This node's replicas whose files may be in a directory that is offline or missing."""
        for topic in self._image().topics.by_id.values():
            for index, partition in topic.partitions.items():
                key = (topic.name, index)
                if self._node_id in partition.replicas and may_be_in_offline_directory(
                    self._manager, self._node_id, key, partition
                ):
                    yield key

    async def settle_doubles(self) -> None:
        """Keep one copy of each partition that is in two directories, and set the other aside.

        The copy with the right topic id is kept. If both have it, the copy in the assigned
        directory is kept. Raises `BadDirectory` if neither rule decides.
        """
        manager = self._manager
        doubles = [
            (key, home)
            for home in manager.directories
            for key in home.partitions
            if manager.homes.get(key, home) is not home
        ]
        for key, second in doubles:
            first = manager.homes[key]
            keep = await self._choose(key, first, second)
            drop = second if keep is first else first
            log.warning("%s-%s is also in %s; it is set aside there", *key, drop.path)
            await self._keep_one(key, keep, drop)

    async def _choose(
        self, key: TopicPartition, first: LogDirectory, second: LogDirectory
    ) -> LogDirectory:
        topic = self._image().topics.by_name.get(key[0])
        if topic is None or key[1] not in topic.partitions:
            return first  # the metadata knows neither copy
        paths = [home.partitions[key] for home in (first, second)]
        ids = await self._manager.executor.run(lambda: [_topic_id(first, p) for p in paths])
        meant = [home for home, id_ in zip((first, second), ids, strict=True) if id_ == topic.id]
        if len(meant) < 2:
            return meant[0] if meant else first
        assigned = topic.partitions[key[1]].directory(self._node_id)
        for home in meant:
            if home.meta is not None and home.meta.directory_id == assigned:
                return home
        raise BadDirectory(f"{key[0]}-{key[1]} is in {first.path} and in {second.path}.")

    async def _keep_one(self, key: TopicPartition, keep: LogDirectory, drop: LogDirectory) -> None:
        done = asyncio.get_running_loop().create_future()
        self._manager.keep_one(key, keep, drop, lambda _: done.set_result(None))
        await done

    # -- reports ---------------------------------------------------------------------------------

    def placed(self, replicas: Sequence[LocalReplica]) -> bool:
        """Queue replicas for the next report. Returns whether the caller must start `report`."""
        self._due.update(dict.fromkeys(replicas))
        return bool(replicas) and not self._reporting

    async def report_all(self) -> None:
        """Report every replica whose directory differs from the metadata."""
        self._due.update(dict.fromkeys(self._manager.replicas.with_folders()))
        await self.report()

    async def report(self) -> None:
        """Report the queued replicas to the controller. Raises `KafkaError`."""
        if self._reporting:
            return
        self._reporting = True
        try:
            while self._due:
                report = self._next_report()
                if report:
                    await self._assign(report)
        finally:
            self._reporting = False

    def _next_report(self) -> Assignments:
        """Take the next request's assignments from the queue.

        A replica is reported in `DIRECTORY_LOST` if it has lost committed records, or if this
        broker cannot serve it at present (`withdrawals.py`). The controller then removes it from
        the ISR. A partition's only replica is never reported as lost.
        """
        image = self._image()
        report: Assignments = {}
        count = 0
        for replica in list(self._due):
            if count >= MAX_ASSIGNMENTS:
                break
            del self._due[replica]
            key, home = replica.key, replica.home
            topic = image.topics.by_name.get(key[0])
            meta = home.meta if home is not None and home.offline is None else None
            if topic is None or replica.left or (meta is None and not replica.withdrawn):
                continue
            partition = topic.partitions.get(key[1])
            directory = None if meta is None else meta.directory_id
            lost = replica.lacks is not None or replica.withdrawn
            again = replica.take_report_again()
            if lost and partition and len(partition.replicas) > 1:
                directory = DIRECTORY_LOST
            assigned = None if partition is None else partition.directory(self._node_id)
            if directory is not None and assigned is not None and (again or assigned != directory):
                report.setdefault(directory, []).append((topic.id, key[1]))
                count += 1
        return report if image.features.version >= MV_DIRECTORY_ASSIGNMENT else {}


def may_be_in_offline_directory(
    manager: LogManager, node_id: int, key: TopicPartition, partition: Partition
) -> bool:
    """Whether a replica's files may be in a log directory that is offline or missing.

    That is so if no directory lists the replica, unless its files are known never to have been
    created.
    """
    if key in manager.homes:
        return False
    directory = partition.directory(node_id)
    if manager.directory_of(directory) is not None:
        # The assigned directory is online and lacks the replica, so it was never created. The
        # exception is an unfinished move, because Kafka assigns the target directory before the
        # move ends.
        return manager.moves_in(key)
    unknown = directory in (DIRECTORY_UNASSIGNED, DIRECTORY_MIGRATING)
    return not (unknown and made_when_used(key[0]))


def _topic_id(home: LogDirectory, path: str) -> bytes | None:
    """The topic id in the folder's `partition.metadata`; None if missing or damaged. Blocks."""
    try:
        data = read_file(home.disk, f"{path}/{names.PARTITION_METADATA}")
        return None if data is None else decode_partition_metadata(data)
    except LogDamaged:
        return None


def made_late(topic: str, partition: Partition) -> bool:
    """Whether a partition gets its files only when it is used."""
    return made_when_used(topic) and len(partition.replicas) == 1

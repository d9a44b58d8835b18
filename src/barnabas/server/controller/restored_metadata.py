"""Detects metadata that went back in time, and stops the broker until the operator accepts it.

Restored metadata would issue producer ids again, so that new batches are dropped as duplicates. It
also does not know the partitions that were created or moved after the backup.

Each log directory therefore has a *position file* (`seen_metadata.py`), with the latest metadata
position that the broker has seen. `MetadataGuard` works in three steps:

1. `check` compares the files with the metadata, before the broker registers. After a rollback it
   refuses to start, unless the operator has run `barnabas recover-metadata`. It then sets `floors`,
   which makes the controller skip the producer ids and leader epochs that were in use.
2. The method `fates` decides for each partition folder whether it is kept, deleted or set aside.
3. `follow` keeps the files up to date while the broker runs.

The *generation* is the upper bits of the next producer id. It counts the rollbacks that the cluster
has accepted, so a broker that starts later can see that the controller has already skipped the ids
and epochs.
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from shlex import quote
from typing import TYPE_CHECKING, Final

from barnabas.server.controller.seen_metadata import (
    can_detect_copies,
    note_seen,
    read_seen,
    rollback,
)
from barnabas.server.log import names
from barnabas.server.log.checkpoints import decode_partition_metadata, read_file
from barnabas.server.log.directory import BadDirectory
from barnabas.server.log.errors import LogDamaged
from barnabas.server.metadata.controller.restored import Floors
from barnabas.server.scheduling.signal import Signal
from barnabas.server.storage.folders import Folder, FolderAction, folder_action, pending_deletions
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import Seen, generation
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.producer_ids import ProducerIdAllocator
    from barnabas.server.log.manager import LogManager
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage, Partition

log = get_logger("barnabas.server")

#: The least time between two writes of the position file, unless a write is urgent.
WRITE_PAUSE_MS: Final = 100
#: How long a new block of producer ids waits for the position file to be written. The wait can be
#: bounded because the other brokers record the block too.
WRITE_WAIT_MS: Final = 1_000
#: How often the position file is rewritten while records are being appended.
RENEW_MS: Final = 5_000

WENT_BACK: Final = "The cluster's metadata went back in time: {}."
TORN_COPY: Final = (
    "the metadata in this copy is older than its other files: %s. The node goes on without the changes of "
    "topics, configs, users and ACLs that were made while it was copied"
)
NO_TOPIC_ID: Final = (
    "%s-%d has no topic id, and a topic was deleted while this node was down. So the folder may "
    "belong to that topic, and the replica is copied again from its leader"
)
RECOVERY_ADVICE: Final = (
    " Restore the latest metadata. If that is gone, stop all brokers, run `barnabas recover-metadata "
    "{}` and the same for any other broker, and start them (docs/recovery.md)."
)


class MetadataGuard:
    """Compares the metadata with the log directories' position files, then keeps the files current.

    `settled` waits until the folders of deleted partitions have been renamed. `on_fatal` is called
    with the reason when the node must stop.
    """

    def __init__(
        self,
        node: NodeContext,
        logs: LogManager,
        producer_ids: ProducerIdAllocator,
        settled: Callable[[], Awaitable[None]],
        on_fatal: Callable[[str], None],
    ) -> None:
        self._node = node
        self._producer_ids = producer_ids
        self._logs = logs
        self._on_fatal = on_fatal
        self._settled = settled
        #: The stored position of each log directory, by path. Empty unless the metadata contains
        #: everything that the directories have seen.
        self._continued: dict[str, Seen] = {}
        #: The broker epoch of the previous run, according to the metadata.
        self._last_epoch: int | None = None
        #: The latest position that an earlier process stored.
        self.former = Seen()
        #: After a restore, the producer id and leader epoch that the controller must skip past. The
        #: registration carries them.
        self.floors: Floors | None = None
        self._seen = self._written = Seen()
        self._writing = self._outdated = False
        #: How many rounds (groups of writes) the log writer had done at the last `renew`. None if
        #: no file system here can detect a copied file, which makes renewing useless.
        self._rounds: int | None = None
        self._wrote = Signal(node.clock)
        self._hurry = Signal(node.clock)

    @property
    def seen(self) -> Seen:
        """This broker's position in the metadata. It is valid after `follow`."""
        return self._seen

    @property
    def _way_on(self) -> str:
        config = self._node.config
        one = {*config.log_dirs} == {config.metadata_log_dir}
        if one and (config.zookeeper or "controller" in config.process_roles):
            return RECOVERY_ADVICE.format(f"--data {quote(config.metadata_log_dir)}")
        return RECOVERY_ADVICE.format("--config FILE` or `--env")

    async def check(self) -> None:
        """Check for a rollback of the metadata. Raises `BadDirectory` if the node must not start.

        Call this before the broker registers, when the image has caught up.
        """
        node, homes = self._node, self._logs.live
        files, renews = await node.executor.run(
            lambda: ([read_seen(each) for each in homes], any(map(can_detect_copies, homes)))
        )
        self._rounds = 0 if renews else None
        self._last_epoch = node.image.cluster.last_epoch(node.node_id)
        found = [each for each in files if each is not None]
        if not found:
            return
        seen = max(found, key=lambda each: (generation(each.next_producer_id), each.offset))
        oldest = min(generation(each.next_producer_id) for each in found)
        current = generation(node.image.producer_ids.next_producer_id)
        accepted = any(each.accepted for each in found)
        lost, self.former = None, seen
        if current <= generation(seen.next_producer_id):
            lost = rollback(seen, node.node_id, node.metadata)
            if lost is not None and not accepted and self._is_torn_copy():
                log.warning(TORN_COPY, lost)
                accepted = True
            lost = lost or await self._is_foreign()
        if lost is None and not accepted and oldest >= current:
            self._continued = {
                h.path: f for h, f in zip(homes, files, strict=True) if f and f.epoch >= 0
            }
            return
        if lost is not None and not accepted:
            if self._is_imported(seen):
                return
            if not node.metadata.held_at_start(seen.offset, seen.epoch):
                raise BadDirectory(
                    f"{WENT_BACK.format(lost)} No partition was changed.{self._way_on}"
                )
            # This node is a voter, and still had the missing metadata record when it started. So
            # the quorum lost the record, and no operator restored the cluster. Start anyway,
            # because the cluster has to recover by itself.
            log.error(
                "%s The other controllers had lost changes when they elected a leader; one of them "
                "may run on an old copy of its disk. Check recent changes of topics, configs and ACLs.",
                WENT_BACK.format(lost),
            )
        if lost is None and not accepted:
            # The controller has already skipped ahead, and only one directory has an old
            # generation.
            seen = min(found, key=lambda each: each.next_producer_id)
        self.floors = Floors(seen.next_producer_id, seen.leader_epoch)

    def _is_torn_copy(self) -> bool:
        """Whether the rollback is explained by a copy of a running node's directory.

        This applies to a single-node cluster in one directory, whose metadata log was copied before
        its other files.
        """
        node, homes = self._node, self._logs.directories
        alone = node.is_whole_cluster and node.node_id in node.image.cluster.brokers
        return alone and all(h.copied and h.path == node.config.metadata_log_dir for h in homes)

    async def _is_foreign(self) -> str | None:
        """Return a reason if the metadata log is not the one that this broker's data belongs to.

        Controllers that were formatted again start a log whose offsets and epochs look like the old
        log's. Only the broker and topic ids in it differ.
        """
        image = self._node.image
        if self._node.node_id in image.cluster.brokers:
            return None
        ids = {each.topic_id for each in await self._folders()} - {None}
        if not ids or any(each in image.topics.by_id for each in ids):
            return None
        return "it knows neither this broker nor any topic on its disks"

    async def _folders(self) -> list[Folder]:
        last = {p for p, seen in self._continued.items() if seen.broker_epoch == self._last_epoch}
        found = [
            (key, home.partitions[key], home.path in last and key in home.high_watermarks)
            for key, home in self._logs.homes.items()
            if not home.offline
        ]
        return await self._node.executor.run(lambda: [self._read_folder(*each) for each in found])

    def _read_folder(self, key: TopicPartition, path: str, served: bool) -> Folder:
        disk = self._node.ports.disk
        try:
            if data := read_file(disk, f"{path}/{names.PARTITION_METADATA}"):
                return Folder(*key, decode_partition_metadata(data), served)
            logs = (f"{path}/{name}" for name in disk.list_dir(path) if name.endswith(names.LOG))
            return Folder(*key, None, served, has_records=any(map(disk.file_size, logs)))
        except FileNotFoundError:
            return Folder(*key, None, served, has_records=False)  # a job is creating or renaming it
        except LogDamaged, OSError:
            # Such a folder is never deleted, and opening it reports the error.
            return Folder(*key, None, served)

    def _is_imported(self, seen: Seen) -> bool:
        """Whether the metadata is a new log that an import has created.

        Such a log assigns all partitions on this broker's disks to it, but has no registration of
        the broker.
        """
        image = self._node.image
        return (
            self._node.node_id not in image.cluster.brokers
            and image.producer_ids.next_producer_id >= seen.next_producer_id
            and all(map(self._is_assigned, self._logs.homes))
        )

    def _is_assigned(self, key: TopicPartition) -> bool:
        partition = self._node.image.topics.partition(*key)
        return partition is not None and self._node.node_id in partition.replicas

    async def fates(self) -> dict[TopicPartition, FolderAction]:
        """Decide whether to keep, delete or set aside each partition folder, before any is opened."""
        node, homes = self._node, self._logs.homes
        # Repeat if a topic was deleted during the read, because another folder may now have its
        # name.
        while True:
            removed, folders = node.image.topics.removed, await self._folders()
            if removed == node.image.topics.removed:
                break
        image, fates = node.image, {}
        pending = {path: pending_deletions(image, seen) for path, seen in self._continued.items()}
        for folder in folders:
            if (home := homes.get(key := (folder.topic, folder.partition))) is not None:
                fates[key] = folder_action(folder, node.node_id, image, pending.get(home.path))
                is_doubtful = folder.topic_id is None and self._is_assigned(key)
                if is_doubtful and fates[key] is FolderAction.SET_ASIDE:
                    log.warning(NO_TOPIC_ID, *key)
        return fates

    def follow(self) -> None:
        """Start recording each metadata change in the position files.

        Call this after the results of `fates` are carried out. Raises `BadDirectory` if the
        controller has not made the skip that a restore needs.
        """
        node, image = self._node, self._node.image
        if self.floors is not None and self.floors.restored:
            before = generation(self.floors.next_producer_id)
            if generation(image.producer_ids.next_producer_id) <= before:
                raise BadDirectory(
                    "The active controller has not skipped the producer ids that were in use. Going "
                    "on from restored metadata needs a Barnabas controller of this release or later."
                )
        self._seen = Seen(removed=b"".join(image.topics.removed[-1:]).hex())
        self._note(image, (p for t in image.topics.by_id.values() for p in t.partitions.values()))
        node.metadata.subscribe(self._committed)
        self._producer_ids.guard = self._guard_block
        if self._rounds is not None:
            node.spawn(self._keep_renewing())

    async def _keep_renewing(self) -> None:
        while True:
            await self._node.clock.sleep(RENEW_MS)
            await self.renew()

    async def renew(self) -> None:
        """Rewrite the position files if records were appended since the last renewal.

        The position files then differ from those in any earlier backup. If `rsync` restores the
        logs from such a backup, it has to replace the position files too. The function
        `is_put_back` in `seen_metadata.py` detects that.
        """
        writer = self._logs.writer
        rounds = writer.inline_rounds + writer.executor_rounds + writer.journal_rounds
        if self._rounds not in (None, rounds):
            self._rounds, self._outdated = rounds, True
            self._seen = self._seen._replace(time_ms=self._node.clock.wall_ms())
            self._write_soon()
            self._hurry.fire()
            await self._wrote.until(lambda: not self._outdated, WRITE_WAIT_MS)

    def _committed(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        del old
        changes = () if delta.topics is None else delta.topics.changed.values()
        self._note(new, (p for change in changes for p in change.changed_partitions.values()))
        if delta.topics is not None and delta.topics.removed:
            self._node.spawn(self._note_deletions())

    async def _note_deletions(self) -> None:
        for topic_id in self._node.image.topics.removed[-1:]:
            await self._settled()
            self._seen = self._seen._replace(removed=topic_id.hex())
            self._write_soon()
            self._hurry.fire()

    def _note(self, image: MetadataImage, partitions: Iterable[Partition]) -> None:
        seen = self._seen
        self._seen = Seen(
            image.provenance.offset,
            image.provenance.epoch,
            self._node.broker_epoch,
            max(seen.next_producer_id, image.producer_ids.next_producer_id),
            max(seen.leader_epoch, max((p.leader_epoch for p in partitions), default=-1)),
            removed=seen.removed,
            time_ms=self._node.clock.wall_ms(),
        )
        self._write_soon()

    async def _guard_block(
        self, allocate: Callable[[], Awaitable[tuple[int, int]]]
    ) -> tuple[int, int]:
        """Allocate a block of producer ids, and record it in the position files before it is used.

        A block that was issued before shows a rollback, and stops the node.
        """
        floor = self._seen.next_producer_id
        start, count = await allocate()
        if start < floor:
            reason = f"the controller gives out producer id {start} for the second time"
            self._on_fatal(WENT_BACK.format(reason) + self._way_on)
            raise KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        end = start + count
        self._seen = self._seen._replace(next_producer_id=max(self._seen.next_producer_id, end))
        self._write_soon()
        self._hurry.fire()
        await self._wrote.until(lambda: self._written.next_producer_id >= end, WRITE_WAIT_MS)
        return start, count

    def _write_soon(self) -> None:
        if not self._writing:
            self._writing = True
            self._node.spawn(self._write())

    async def _write(self) -> None:
        def urgent() -> bool:
            seen, written = self._seen, self._written
            return (
                self._outdated
                or seen.next_producer_id > written.next_producer_id
                or seen.removed != written.removed
            )

        try:
            while (seen := self._seen) != self._written or self._outdated:
                await self._node.executor.run(partial(note_seen, self._logs.live, seen))
                self._written, self._outdated = seen, False
                self._wrote.fire()
                await self._hurry.until(urgent, WRITE_PAUSE_MS)
        finally:
            self._writing = False

"""`LogManager`: opens, creates, truncates and deletes all logs of a node.

It is used on the event loop, and sends blocking work to the executor.

A node starts in these steps:

1. `load` lists the partitions of each log directory and reads its checkpoints. The last stop was
   clean if the directory has a clean-shutdown marker.
2. After a crash or a power cut there is no marker. The directory's journal, which holds the most
   recent small batches, is then copied into the segments and synced (`journal_restore.py`).
3. If there is a marker, it is deleted durably before any log is written, so that the next crash
   cannot look like a clean stop.
4. Each log is opened at its first use (`recovery.py`). After a clean stop that reads only the end
   of the log. After a crash it checks every batch above the log's recovery point.
5. After a crash, `LogMaintenance` opens the remaining logs in the background, one at a time. A log
   that a request needs does not wait for them. Only where syncs flush the whole drive does each
   job recover several logs, which then share their syncs.

In synced mode, a record that was acknowledged with acks=all survives a power cut, because:

- A replica counts towards the high watermark only what it has synced, in a segment or in the
  journal, without a gap.
- The journal is overwritten or removed only after its batches are synced in their segments.
- A power cut can tear only unsynced batches, and those all come after the acknowledged ones. So
  recovery removes no acknowledged record when it truncates a log at a torn batch.

Recovery does not truncate at every invalid batch. Below the offset up to which records are known to
have been on disk (`keep_below` in `recovery.py`), an invalid batch is corruption. The valid batches
that follow it are then kept, and the lost range is listed in `Log.damage` for repair.

With acks=1, or in page-cache mode, an acknowledged record survives a crash of the process, but a
power cut may take it from this replica. If a log turns out to end below records that must have been
on disk, its replica is *incomplete* until it is repaired.

Each folder belongs to a `LocalReplica`, whose phases are in `local_replica.py`.

A failed write or sync takes the whole log directory offline until the next start (`failed`). A
failed read changes nothing on disk, so it affects only its partition.

A log that finds an invariant of its offsets broken goes offline alone, until the next start or its
deletion. It is not reopened sooner, because the bug could then recur unnoticed. Its written
batches are saved, and the next start recovers it from its files as after a crash.
"""

import errno
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice

from barnabas.ports import Clock, Disk, Executor, Random
from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.access import Work
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.log.tail import CACHE_BYTES
from barnabas.server.datapath.log.writer import LogWriter, Schedule
from barnabas.server.log import names
from barnabas.server.log.checked_clock import CheckedClock
from barnabas.server.log.checkpoint_writer import CheckpointWriter
from barnabas.server.log.checkpoints import Unsynced
from barnabas.server.log.creation import identify, new_log, try_partitions
from barnabas.server.log.directory import LogDirectory
from barnabas.server.log.errors import (
    BrokenInvariant,
    Exhausted,
    LogDamaged,
    NotCreated,
    ReadFailed,
    StorageError,
)
from barnabas.server.log.files import DEFAULT_LIMIT, FilePool
from barnabas.server.log.local_replica import LocalReplica, LocalReplicas, Opened, Phase
from barnabas.server.log.recovery import DAY_MS, Expected, open_log
from barnabas.server.log.renames import Renames
from barnabas.server.log.retention import AskQueues
from barnabas.server.log.shortage import Shortages, lacking
from barnabas.server.log.tier_state import RemotePart
from barnabas.server.log.truncation import end_below, restart_at, truncate_to
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

logger = get_logger("barnabas.server")

READ_ERROR_LOG_MS = 10_000
RECOVERED_TOGETHER = 16
BROKEN = (
    "%s-%d is offline on this node, because %s. This is a bug in Barnabas: please report it with "
    "this message. The records on disk are kept, and another in-sync replica takes over if there is "
    "one. Restart this node to recover the replica from its files"
)
NO_IDS = "some folders in %s lack their topic's id, and get it only at the next start: %s"

Done = Callable[[Exception | None], None]


class LogManager:
    """Owns the node's logs, and knows which log directory holds each partition.

    `schedule` runs a callback in the next iteration of the event loop, like `call_soon`.
    `config_for(topic)` supplies the config of a log that is opened for recovery or retention.
    `on_offline(directory, error)` is called for a failed directory, after all its logs are offline.
    """

    def __init__(
        self,
        disk: Disk,
        executor: Executor,
        clock: Clock,
        random: Random,
        *,
        schedule: Schedule,
        config_for: Callable[[str], LogConfig],
        on_offline: Callable[[LogDirectory, OSError], None],
        max_open_files: int = DEFAULT_LIMIT,
        producer_expiration_ms: int = DAY_MS,
        clock_hold_ms: int = 0,
        shortages: Shortages | None = None,
    ) -> None:
        self.disk = disk
        self.shortages = shortages or Shortages(clock, executor, disk)
        self._next_read_error_ms = 0
        self.executor = executor
        self.clock = clock
        self.checked_clock = CheckedClock(clock, clock_hold_ms)
        self.ask_queues: AskQueues = lambda _log, _again: lambda _end: True
        self.random = random
        self.config_for = config_for
        self.pool = FilePool(disk, max_open_files)
        self.directories: list[LogDirectory] = []
        self.replicas = LocalReplicas()
        self.logs, self.homes = self.replicas.logs, self.replicas.homes
        self.cordoned: frozenset[str] = frozenset()
        """Paths of directories that get no new partitions (KIP-1066)."""
        self.report: Callable[[Sequence[LocalReplica]], None] = lambda _: None
        """Tells the controller where replicas are, or that they must stay out of the ISR."""
        self.on_not_created: Callable[[LocalReplica], None] = lambda _: None
        """Called with a replica if a missing resource prevented its creation."""
        self.on_damage: Callable[[Log], None] = lambda _: None
        """Called with a log in which recovery has found unreadable ranges (`Log.damage`)."""
        self.on_unreadable: Callable[[LocalReplica], None] = lambda _: None
        """Called with a replica whose recovery or truncation could not read its files."""
        self.on_broken: Callable[[LocalReplica], None] = lambda _: None
        """Called with a replica soon after its log has broken an invariant."""
        self.writer = LogWriter(
            self.pool,
            executor,
            clock,
            schedule=schedule,
            on_failure=self._failed,
            cache_bytes=CACHE_BYTES,
            random_below=random.below,
        )
        self.checkpoints = CheckpointWriter(self)
        self._renames = Renames(disk, executor)
        self._on_offline = on_offline
        self.producer_expiration_ms = producer_expiration_ms
        """How long an idle producer is remembered. A change applies from the next check."""
        self.to_recover: Iterator[TopicPartition] = iter(())
        """Partitions to recover in the next jobs that open a log, so that they share their syncs."""
        self.stopping = False
        """Whether the clean stop has begun, after which no background work may start."""

    def load(self, directories: Sequence[LogDirectory]) -> None:
        """Take over locked directories, list their partitions and restore their journals.

        Blocks, and opens no log. A directory that cannot be read goes offline, and offline ones are
        skipped. Raises `BadDirectory` for foreign content or a damaged journal.
        """
        for directory in directories:
            self.directories.append(directory)
            if directory.offline is None:
                self._scan(directory, [each.path for each in directories if each.offline is None])

    def take_in(self, directory: LogDirectory) -> None:
        """Start using a directory that has just been formatted. Blocks, and raises like `load`."""
        directory.offline = None
        self._scan(directory)

    def _scan(self, directory: LogDirectory, neighbours: Sequence[str] = ()) -> None:
        try:
            directory.load(neighbours)
        except OSError as error:
            directory.offline = error
        except LogDamaged as error:
            directory.offline = OSError(errno.EIO, error.message)
        except BaseException as error:
            # Mark the directory offline, so that the stop that follows does not write to it. Its
            # journal and checkpoints have not been read.
            directory.offline = OSError(errno.EIO, str(error))
            raise
        for partition in directory.partitions:
            if partition not in self.homes:
                # If two directories have it, `DirectoryAssignments` chooses between them later.
                self.replicas.of(partition).found_in(directory)

    def directory_of(self, directory_id: bytes | None) -> LogDirectory | None:
        """The live directory with that id."""
        for home in self.live:
            if home.meta is not None and home.meta.directory_id == directory_id:
                return home
        return None

    @property
    def live(self) -> list[LogDirectory]:
        """The directories that did not fail."""
        return [directory for directory in self.directories if directory.offline is None]

    def moves_in(self, partition: TopicPartition) -> bool:
        """Whether a live directory has a `-future` replica, left by an unfinished move."""
        head = f"/{partition[0]}-{partition[1]}."
        return any(head in path for home in self.live for path in home.futures)

    @property
    def any_offline(self) -> bool:
        """Whether a directory failed, or was missing at the start."""
        return any(directory.offline is not None for directory in self.directories)

    def unrecovered(self) -> list[TopicPartition]:
        """Partitions that were not closed cleanly, and have not been opened since."""
        return [
            replica.key
            for replica in self.replicas.with_folders()
            if replica.phase in (Phase.CLOSED, Phase.OPENING)
            and (home := self.homes[replica.key]).offline is None
            and (replica.interrupted or not home.clean)
        ]

    def open(self, topic: str, partition: int, config: LogConfig, done: Opened) -> None:
        """Open a partition that is on disk, recovering it if needed, and call `done(log, None)`.

        On failure it calls `done(None, error)`. The error is UNKNOWN_TOPIC_OR_PARTITION if the
        partition is not on disk, a `StorageError`, or `LogDamaged`.

        `done` may be called before this returns. Concurrent callers get the same log.
        """
        replica = self.replicas.on_disk((topic, partition))
        if replica is None or (home := replica.home) is None:
            done(None, KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
        elif replica.log is not None:
            done(replica.log, None)
        elif home.offline is not None:
            done(None, StorageError(f"{home.path} is offline"))
        elif replica.waiting is not None:
            replica.waiting.append(done)
        elif replica.phase is Phase.FRESH:
            done(self._opened_fresh(replica, home, config), None)
        else:
            replica.begin_opening(done)
            self._open(replica, home, config)

    def create(
        self,
        topic: str,
        partition: int,
        config: LogConfig,
        topic_id: bytes,
        done: Opened,
        *,
        directory: LogDirectory | None = None,
    ) -> None:
        """Like `open`, but create the partition if it is not on disk.

        It goes into `directory` if that is given. Otherwise it goes into the live directory with
        the fewest partitions, preferring those that are not full. Cordoned directories (KIP-1066)
        are left out, but if all are cordoned, the first live one is used.
        """
        key = (topic, partition)
        if key in self.homes:
            self.open(topic, partition, config, done)
            return
        home = directory or self._place()
        if home is None:
            done(None, StorageError("every log directory is offline"))
            return
        self._make([(key, home, topic_id)])
        self.open(topic, partition, config, done)

    def prepare(
        self,
        new: Sequence[tuple[TopicPartition, bytes, LogDirectory | None]],
        done: Callable[[], None] | None = None,
    ) -> None:
        """Create partitions in one background job. `new` has (key, topic id, directory) for each.

        Directories are chosen as in `create`. Partitions that are already on disk are skipped, and
        an `open` waits until the job ends. `done` is called once each partition is created, is
        refused for lack of a resource, or has lost its directory to a failure.
        """
        # This is a generator so that each choice of a directory counts the partitions before it.
        self._make(
            (
                (key, home, topic_id)
                for key, topic_id, directory in new
                if key not in self.homes and (home := directory or self._place()) is not None
            ),
            done,
        )

    def _make(
        self,
        new: Iterable[tuple[TopicPartition, LogDirectory, bytes]],
        done: Callable[[], None] | None = None,
    ) -> None:
        made: list[LocalReplica] = []
        paths: dict[LogDirectory, list[tuple[str, bytes]]] = {}
        for key, home, topic_id in new:
            made.append(replica := self.replicas.of(key, topic_id))
            replica.begin_creating(home)
            path = home.partitions[key] = f"{home.path}/{key[0]}-{key[1]}"
            paths.setdefault(home, []).append((path, topic_id))
        if not made:
            if done is not None:
                done()
            return

        def job() -> dict[LogDirectory, OSError]:
            failed: dict[LogDirectory, OSError] = {}
            for home, partitions in paths.items():
                try:
                    try_partitions(home, self.shortages.bare_disk, partitions)
                except OSError as error:
                    failed[home] = error
            return failed

        def ended(failed: dict[LogDirectory, OSError] | None, error: BaseException | None) -> None:
            if error is not None:
                raise error
            for home, os_error in (failed or {}).items():
                if lacking(os_error):
                    refused = [each for each in made if each.home is home]
                    made[:] = [each for each in made if each.home is not home]
                    self._not_created(refused, home, os_error)
                else:
                    self.failed(home, os_error)
            self.report([each for each in made if self.homes[each.key].offline is None])
            for replica in made:
                replica.created()
                for opened in replica.release():
                    self.open(*replica.key, self.config_for(replica.key[0]), opened)
            if done is not None:
                done()

        self.executor.submit(job, ended)

    async def identify(self, topic_ids: Mapping[TopicPartition, bytes]) -> None:
        """Write the topic ids into closed folders that lack them. A removal waits for this."""
        folders: dict[LogDirectory, list[tuple[str, bytes]]] = {}
        # Any other folder is being created with its id, or belongs to a replica that has left.
        assigned = filter(None, map(self.replicas.get, topic_ids))
        replicas = [each for each in assigned if each.phase is Phase.CLOSED and not each.held]
        for replica in replicas:
            replica.hold()
            home = self.homes[key := replica.key]
            folders.setdefault(home, []).append((home.partitions[key], topic_ids[key]))
        try:
            for home, some in folders.items():
                try:
                    await self.executor.run(partial(identify, self.shortages.bare_disk, some))
                except OSError as error:
                    if not lacking(error):
                        self.failed(home, error)
                    # A full disk must not keep the node from starting, and from freeing space.
                    logger.warning(NO_IDS, home.path, error)
        finally:
            for replica in replicas:
                for opened in replica.release():
                    self.open(*replica.key, self.config_for(replica.key[0]), opened)

    def _not_created(self, new: list[LocalReplica], home: LogDirectory, error: OSError) -> None:
        self.shortages.note(error)
        for replica in new:
            del home.partitions[replica.key]
            replica.not_created()
            self.on_not_created(replica)
            for opened in replica.release():
                opened(None, NotCreated(str(error)))

    def _opened_fresh(self, replica: LocalReplica, home: LogDirectory, config: LogConfig) -> Log:
        assert replica.topic_id is not None
        log = new_log(
            *replica.key,
            home.partitions[replica.key],
            config,
            replica.topic_id,
            pool=self.pool,
            now_ms=self.clock.wall_ms,
            pick_jitter=self.random.below,
        )
        log.attach(self.writer.dirty, self._break, home.volume)
        replica.opened(log)
        return log

    def _place(self) -> LogDirectory | None:
        """Choose the directory for a new partition. None if every directory is offline."""
        live = self.live
        free = [home for home in live if home.path not in self.cordoned] or live[:1]
        return min(free, key=lambda home: (home.volume.full, len(home.partitions)), default=None)

    def delete(self, topic: str, partition: int, done: Done) -> None:
        """Rename a partition's directory to `-delete`, and remove it after `file.delete.delay.ms`.

        Calls `done(None)` after the rename, or immediately if the partition is not on disk.
        """
        self._retire(self.replicas.on_disk((topic, partition)), names.DELETE_DIR, done)

    def keep_one(
        self, partition: TopicPartition, keep: LogDirectory, drop: LogDirectory, done: Done
    ) -> None:
        """Keep the copy of a duplicated partition in `keep`, and rename that in `drop` to `-stray`.

        Call this before either copy is opened.
        """
        self.replicas.of(partition).moved_to(keep)
        self._rename(drop, partition, names.STRAY_DIR, None, done)

    def stray(self, topic: str, partition: int, done: Done) -> None:
        """Rename to `-stray` the directory of a partition that the metadata does not know."""
        self._retire(self.replicas.on_disk((topic, partition)), names.STRAY_DIR, done)

    def truncate(
        self,
        log: Log,
        offset: int,
        done: Done,
        *,
        full: bool = False,
        remote: RemotePart | None = None,
    ) -> None:
        """Truncate `log` at `offset`, or with `full` restart it empty there. `remote` describes any
        earlier records in the object store. Reads and appends are barred until `done` is called."""
        log.block()
        key = (log.topic, log.partition)
        home = self.homes[key]

        def flushed(error: StorageError | None) -> None:
            if error is not None:
                done(error)
                return
            self.writer.clear_journal(home.path, cleared)

        def cleared(error: OSError | None) -> None:
            if error is None:
                self.writer.release(log, released)
            else:
                done(StorageError(f"{home.path} is offline"))

        def released() -> None:
            nonlocal home
            home = self.homes.get(key, home)  # the log may have moved to another directory
            if log.offline is not None:
                done(StorageError(f"{home.path} is offline"))
            elif log.sync.rolled:
                # The sync that finishes a roll would report offsets from before the truncation.
                self.writer.flush(log, flushed)
            else:
                self.writer.hold(log)  # a deletion of the partition has to wait
                end = (lambda: offset) if full else (lambda: end_below(log, offset))
                self.executor.submit(end, lower)

        def lower(end: int | None, error: BaseException | None) -> None:
            # Lower the checkpoints first: recovery must not trust anything above the new end.
            if end is None:
                ended(None, error)
                return
            files = _lower_checkpoints(log, home, end)
            self.checkpoints.write_each(files, lambda: self.executor.submit(cut, ended))

        def cut() -> None:
            if log.offline is not None:
                raise StorageError(f"{home.path} is offline")
            if full:
                restart_at(log, offset, remote)
            else:
                truncate_to(log, offset, self.producer_expiration_ms)

        def ended(_: None, error: BaseException | None) -> None:
            if isinstance(error, ReadFailed | MemoryError) and (own := self.replicas.owner(log)):
                self._close(own, log, home, error)
            log.access.end(Work.TRUNCATE)
            self.writer.unhold(log)
            if isinstance(error, OSError) and not isinstance(error, ReadFailed):
                self.failed(home, error)
            done(error if isinstance(error, Exception) else None)

        self.writer.flush(log, flushed)

    def _close(
        self, replica: LocalReplica, log: Log, home: LogDirectory, error: BaseException
    ) -> None:
        """Close a log whose truncation failed halfway. Its files are as a crash would leave them."""
        self.checkpoints.remember(log, home)
        log.fail(OSError(f"{log.path} is closed"))
        for segment in log.segments:
            segment.forget(self.pool)
        self._unreadable(replica, error)

    def _unreadable(self, replica: LocalReplica, error: BaseException) -> None:
        replica.closed(interrupted=True)
        if self._may_log_read_error(READ_ERROR_LOG_MS):
            why = "the node is out of memory" if isinstance(error, MemoryError) else error
            text = "can't read %s-%d, which is unavailable until it can: %s"
            logger.error(text, *replica.key, why)
        self.on_unreadable(replica)

    def _open(self, replica: LocalReplica, home: LogDirectory, config: LogConfig) -> None:
        openers = {replica: self._opener(replica, home, config)}
        for key in islice(self.to_recover, RECOVERED_TOGETHER - 1):
            other = self.replicas.on_disk(key)
            if other and other.home is home and other.phase is Phase.CLOSED and not other.held:
                other.begin_opening()
                openers[other] = self._opener(other, home, self.config_for(key[0]))
        logs: dict[LocalReplica, Log] = {}
        errors: dict[LocalReplica, Exception] = {}
        crashed = [home.partitions[e.key] for e in openers if e.interrupted or not home.clean]

        def job() -> None:
            self.disk.sync_dirs(crashed)  # Recovery acts on which files these folders have.
            unsynced = Unsynced()
            for each, opener in openers.items():
                try:
                    logs[each] = opener(unsynced)
                except (LogDamaged, ReadFailed, MemoryError) as error:
                    errors[each] = error  # It concerns only this log.
            if logs:  # A log has up to six files to sync, unless it has rolled.
                unsynced.sync(self.disk, min(6 * len(logs), 1 + self.pool.limit // 8))

        def ended(_: None, error: BaseException | None) -> None:
            for each in openers:
                self._opened(each, home, logs.pop(each, None), errors.pop(each, error))

        self.executor.submit(job, ended)

    def _opener(
        self, replica: LocalReplica, home: LogDirectory, config: LogConfig
    ) -> Callable[[Unsynced], Log]:
        key = replica.key
        # In page-cache mode a power cut may lose committed records, so the log need not reach its
        # checkpointed high watermark. The controller knows that the stop was unclean.
        on_disk = home.clean or config.ack_mode == "synced"
        compacted = "compact" in config.cleanup_policy
        expected = Expected(
            home.high_watermarks.get(key, 0) if on_disk else 0,
            names.MAX_LONG if compacted else home.cleaner_points.get(key, 0),
            unsynced=not on_disk,
        )
        path, clean = home.partitions[key], home.clean and not replica.interrupted

        def job(shared: Unsynced) -> Log:
            return open_log(
                *key,
                path,
                config,
                pool=self.pool,
                now_ms=self.clock.wall_ms,
                pick_jitter=self.random.below,
                clean=clean,
                recovery_point=home.recovery_points.get(key, 0),
                log_start=home.log_starts.get(key, 0),
                high_watermark=home.high_watermarks.get(key, 0),
                producer_expiration_ms=self.producer_expiration_ms,
                expected=expected,
                start_is_listed=key in home.log_starts,
                shared=shared,
            )

        return job

    def _opened(
        self,
        replica: LocalReplica,
        home: LogDirectory,
        log: Log | None,
        error: BaseException | None,
    ) -> None:
        key, waiting = replica.key, replica.release()
        if isinstance(error, ReadFailed | MemoryError):
            self._unreadable(replica, error)
            error = StorageError(f"{key[0]}-{key[1]} can't be read")
        elif log is None or error is not None or home.offline is not None:
            replica.closed(interrupted=False)
            if isinstance(error, OSError):
                self.failed(home, error)
            if home.offline is not None:
                error = StorageError(f"{home.path} is offline")
        else:
            log.attach(self.writer.dirty, self._break, home.volume)
            log.update_config(self.config_for(key[0]))  # recovery takes time, so read it again
            replica.opened(log)
            if log.integrity.expected_end > log.end_offset:
                replica.set_lacks(log.integrity.expected_end)
            if log.integrity.damage:
                self.on_damage(log)
        if error is not None and not isinstance(error, Exception):
            raise error
        for done in waiting:
            done(None if error is not None else log, error)

    def _retire(self, replica: LocalReplica | None, kind: str, done: Done) -> None:
        """Detach a replica's folder, and rename the folder with the suffix `kind`."""
        if replica is None or (home := replica.home) is None:
            done(None)
            return
        if replica.waiting is not None:  # wait for the job that uses its files
            replica.waiting.append(lambda *_: self._retire(replica, kind, done))
            return
        key, log = replica.key, replica.log
        replica.give_up_folder()
        if home.offline is not None:  # only forget the partition, and leave its files alone
            del home.partitions[key]
            done(None)
        else:
            self._rename(home, key, kind, log, done)

    def _rename(
        self, home: LogDirectory, key: TopicPartition, kind: str, log: Log | None, done: Done
    ) -> None:
        """Close a partition in `home`, and rename its directory with the suffix `kind`."""
        topic, partition = key
        path = home.partitions.pop(key)
        unique = self.random.bytes(16)
        target = f"{home.path}/{names.marked_name(topic, partition, unique, kind)}"

        def renamed(error: BaseException | None) -> None:
            if isinstance(error, OSError):
                self.failed(home, error)
            elif kind == names.DELETE_DIR:
                delay = (
                    log.config if log is not None else self.config_for(topic)
                ).file_delete_delay_ms
                self.remove_later(home, target, delay)
            done(error if isinstance(error, Exception) else None)

        def released() -> None:
            if log is not None:
                for segment in log.segments:
                    segment.forget(self.pool)
            if home.offline is None:
                self._renames.add(home.path, path, target, renamed)
            else:
                # The checkpoints or the journal may still name the partition. Without its folder,
                # the next start would take those entries for a later partition's lost records.
                done(home.offline)

        def forget() -> None:
            # Even after a crash, a later partition of this name must not inherit these checkpoints.
            files = [] if home.cleaner_points.pop(key, None) is None else [names.CLEANER_POINTS]
            if home.high_watermarks.pop(key, 0) or (log is not None and log.high_watermark):
                files.append(names.HIGH_WATERMARKS)
            if home.recovery_points.pop(key, 0) or (log is not None and log.recovery_point):
                files.append(names.RECOVERY_POINTS)
            if home.log_starts.pop(key, 0) or (log is not None and log.earliest_offset):
                files.append(names.LOG_STARTS)
            self.checkpoints.write_each(files, released)

        if log is None:
            forget()
            return

        def close(_: OSError | None = None) -> None:
            log.fail(OSError(f"{topic}-{partition} was deleted"))
            # Empty the journal first. Otherwise a restore after a crash could write this log's
            # entries into a later replica of the same partition.
            self.writer.clear_journal(home.path, lambda _: self.writer.release(log, forget))

        if kind == names.STRAY_DIR:  # a stray is kept, so write out its journaled batches first
            self.writer.clear_journal(home.path, close)
        else:
            close()

    def remove_later(self, home: LogDirectory, path: str, delay_ms: int) -> None:
        """Remove a `-delete` directory after `delay_ms`; sooner on a full volume."""
        self.delete_later(home, delay_ms, partial(self.disk.remove_tree, path))

    def delete_later(self, home: LogDirectory, delay_ms: int, job: Callable[[], None]) -> None:
        """Run a job that deletes files after `delay_ms`; sooner on a full volume.

        Once the node is stopping, the job is dropped. The next start removes such files.
        """

        def due() -> None:
            if not self.stopping:
                self.executor.submit(job, self._after_removal(home))

        self.clock.call_later(home.volume.delete_delay_ms(delay_ms), due)

    def _after_removal(self, home: LogDirectory) -> Callable[[None, BaseException | None], None]:
        """The completion callback for a job that removes `.deleted` files or a `-delete` directory.

        A disk error takes `home` offline, but a missing resource does not. The next start removes
        any files that are left.
        """

        def removed(_: None, error: BaseException | None) -> None:
            if isinstance(error, OSError) and not isinstance(error, Exhausted):
                self.failed(home, error)

        return removed

    def read_failed(self, log: Log, error: Exception) -> None:
        """Log an error for a failed read. A read changes nothing, so the directory stays online."""
        quiet_ms = READ_ERROR_LOG_MS * isinstance(error, OSError)
        if not isinstance(error, Exhausted) and self._may_log_read_error(quiet_ms):
            logger.error("can't read %s-%d: %s", log.topic, log.partition, error)

    def _may_log_read_error(self, quiet_ms: int) -> bool:
        now_ms = self.clock.monotonic_ms()
        if now_ms < self._next_read_error_ms:
            return False
        self._next_read_error_ms = now_ms + quiet_ms
        return True

    def failed(self, home: LogDirectory, error: OSError) -> None:
        """Take a directory and all its logs offline until the next start, after a failed write."""
        if home.offline is not None:
            return
        home.offline = error
        self.writer.abandon(home.path, error)
        for key in home.partitions:
            log = self.logs.get(key)
            if log is not None:
                log.fail(error)
        self._on_offline(home, error)

    def _break(self, log: Log, error: BrokenInvariant) -> None:
        """Take one log offline, because an invariant of its offsets is broken."""
        logger.error(BROKEN, log.topic, log.partition, error)
        if (replica := self.replicas.owner(log)) is not None:
            replica.set_broken(error)
            # The caller may be in the middle of a request or a round, so the owner hears later.
            self.clock.call_later(0, lambda: self.on_broken(replica))
        self.writer.salvage(log, error)

    def _failed(self, path: str, error: OSError) -> None:
        for home in self.directories:
            if home.path == path:
                self.failed(home, error)


def _lower_checkpoints(log: Log, home: LogDirectory, end: int) -> list[str]:
    """Lower a log's checkpointed offsets to `end`. Returns the files to write, in their order."""
    key, files = (log.topic, log.partition), [names.RECOVERY_POINTS]
    if home.cleaner_points.get(key, 0) > end:
        home.cleaner_points[key] = end
        files.insert(0, names.CLEANER_POINTS)
    if log.high_watermark > end:
        files.append(names.HIGH_WATERMARKS)
    log.prepare_truncation(end)
    return files

"""`MetadataLog`: the log of `__cluster_metadata-0`, the quorum over it, and the published image.

Two images: the *pending* one contains everything appended and is what decisions are made on, so
that commands queue without waiting for each other; the *committed* one (`image`) ends below the
high watermark and is what the rest of the node sees. Both are folds over the very bytes that are
in the log. All methods run on the event loop.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, TypeVar

from barnabas.config.log_config import LogConfig
from barnabas.log.errors import StorageError
from barnabas.log.files import FilePool
from barnabas.log.flush import Flush, settle_together
from barnabas.log.writer import LogWriter
from barnabas.metadata.bootstrap import activation_records, bootstrap_records
from barnabas.metadata.controller.decision import MAX_RECORDS_PER_BATCH, Deciding, Decision
from barnabas.metadata.delta import MetadataDelta
from barnabas.metadata.image import MetadataImage, Provenance
from barnabas.metadata.snapshot import BATCH_LIMIT
from barnabas.metadata.steps import Pace, Steps, finish, paced
from barnabas.ports import Clock, Executor, Random
from barnabas.raft.effects import BecameLeader, LeaderChanged, Send
from barnabas.raft.events import LogDurable, ResignAsked, Started
from barnabas.raft.node import QuorumNode, QuorumSettings
from barnabas.raft.types import NO_NODE, Endpoint, ReplicaKey, Voter, VoterSet
from barnabas.records.batch import read_header
from barnabas.records.control import ControlType, build_control
from barnabas.replication.membership import Membership
from barnabas.replication.metadata_batch import prepare_batch
from barnabas.replication.metadata_files import write_quorum_state
from barnabas.replication.metadata_load import LoadedLog, load_metadata
from barnabas.replication.metadata_reads import MetadataReads, QuorumLogView
from barnabas.replication.quorum_driver import QuorumDriver
from barnabas.replication.snapshot_writer import SnapshotWriter
from barnabas.replication.snapshotter import SnapshotSettings
from barnabas.replication.store import ActiveController, Publisher
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.kraft_version_record import KRaftVersionRecord
from barnabas.wire.messages.leader_change_message import LeaderChangeMessage
from barnabas.wire.messages.leader_change_message import Voter as ChangeVoter

T = TypeVar("T")
ControlMessages = Sequence[tuple[ControlType, Message]]

SEGMENT_BYTES = 1 << 30
SEGMENT_MS = 604_800_000


class MetadataLogSettings(NamedTuple):
    """`directory` is the path of `__cluster_metadata-0`.

    `voters`: controller.quorum.voters, in force as long as the log names none itself. `bootstrap`:
    the records of bootstrap.checkpoint. `default_min_isr`: static min.insync.replicas. `clean`:
    the log directory was stopped cleanly.
    """

    directory: str
    quorum: QuorumSettings
    voters: VoterSet
    bootstrap: Sequence[Message]
    default_min_isr: int = 1
    clean: bool = False
    segment_bytes: int = SEGMENT_BYTES
    segment_ms: int = SEGMENT_MS
    snapshots: SnapshotSettings = SnapshotSettings()

    @classmethod
    def single(
        cls, directory: str, node_id: int, directory_id: bytes, cluster_id: str
    ) -> MetadataLogSettings:
        """A quorum of one: this node."""
        own = ReplicaKey(node_id, directory_id)
        return cls(
            directory,
            QuorumSettings(own, cluster_id),
            VoterSet({node_id: Voter(ReplicaKey(node_id))}),
            bootstrap_records(),
        )

    def log_config(self) -> LogConfig:
        """Always synced, never deleted but by snapshots."""
        return LogConfig(
            segment_bytes=self.segment_bytes,
            segment_ms=self.segment_ms,
            retention_ms=-1,
            retention_bytes=-1,
            max_message_bytes=BATCH_LIMIT,
            ack_mode="synced",
        )


class _Commit:
    """A batch that waits for the high watermark to reach `end_offset`."""

    __slots__ = ("control", "delta", "done", "end_offset", "image", "nbytes", "whole")

    def __init__(
        self,
        end_offset: int,
        image: MetadataImage,
        delta: MetadataDelta | None,
        nbytes: int,
        *,
        whole: bool,
        control: ControlMessages = (),
    ) -> None:
        self.control = control
        self.end_offset = end_offset
        self.image = image
        self.delta = delta
        self.nbytes = nbytes
        self.whole = whole
        """Whether no metadata transaction is open at its end, so that it may become a snapshot."""
        self.done: asyncio.Future[None] | None = None

    def wait(self) -> asyncio.Future[None]:
        """Done when it is committed and published."""
        if self.done is None:
            self.done = asyncio.get_running_loop().create_future()
        return self.done


class MetadataLog:
    """See the module. `writer` and `pool` are the node's; a failed directory must be reported
    with `fail`. `on_failed(error)` hears once when the metadata log cannot go on.
    """

    def __init__(
        self,
        settings: MetadataLogSettings,
        *,
        clock: Clock,
        random: Random,
        executor: Executor,
        pool: FilePool,
        writer: LogWriter,
        on_failed: Callable[[BaseException], None],
    ) -> None:
        self.settings = settings
        self._clock = clock
        self._random = random
        self._executor = executor
        self._pool = pool
        self._writer = writer
        self._on_failed = on_failed
        self._publishers: list[Publisher] = []
        self._watchers: list[Callable[[ActiveController], None]] = []
        self._endpoints: tuple[Endpoint, ...] = ()
        self.controller = ActiveController()
        self._progress: list[Callable[[], None]] = []
        self._pending_image = self._image = MetadataImage.empty()
        self._waiting: deque[_Commit] = deque()
        self._error: BaseException | None = None
        self._leader_id = NO_NODE
        self._activated: asyncio.Future[None] | None = None
        self._stopping = False
        self._opened = False
        self._deciding = asyncio.Lock()
        self.admit: Callable[[MetadataImage, MetadataImage], None] = lambda _old, _new: None
        """Sees what a decision would make of the image, and may refuse it with a KafkaError."""

    # State

    @property
    def image(self) -> MetadataImage:
        """The committed image, as published."""
        return self._image

    @property
    def high_watermark(self) -> int:
        """End of what is committed; 0 before anything is."""
        return self._log.high_watermark

    @property
    def end_offset(self) -> int:
        """End of what is appended."""
        return self._log.end_offset

    @property
    def leader_id(self) -> int:
        """The active controller, -1 when not known."""
        return self._leader_id

    @property
    def leader_epoch(self) -> int:
        """The quorum's epoch."""
        return self._driver.node.epoch

    @property
    def kraft_version(self) -> int:
        """Finalised kraft.version: 1 when the log names the voters, else 0."""
        return self._membership.kraft_version

    @property
    def appended_kraft_version(self) -> int:
        """kraft.version once everything appended is committed: what decisions go by."""
        for commit in reversed(self._waiting):
            for _, message in commit.control:
                if isinstance(message, KRaftVersionRecord):
                    return message.kraft_version
        return self._membership.kraft_version

    def subscribe(self, publisher: Publisher) -> None:
        """Call `publisher(old, new, delta)` for each committed change, in order, before the
        request that caused it is answered. Subscribe before `start`; a publisher must not raise.
        """
        self._publishers.append(publisher)

    @property
    def active(self) -> bool:
        """Whether this node is the active controller."""
        return self.controller.node_id == self.settings.quorum.own.id

    def on_controller_change(self, callback: Callable[[ActiveController], None]) -> None:
        """Call `callback` whenever `controller` has changed."""
        self._watchers.append(callback)

    def advertise(self, endpoints: Sequence[Endpoint]) -> None:
        """Say where other nodes reach this node's controller listeners."""
        self._endpoints = tuple(endpoints)

    async def caught_up(self) -> None:
        """Return once the image holds all that is committed."""
        if self._activated is not None:
            await self._activated

    async def resign(self) -> None:
        """The only voter has nobody to hand over to."""

    def on_progress(self, callback: Callable[[], None]) -> None:
        """Call `callback` when a parked fetch may have more to get: records or high watermark."""
        self._progress.append(callback)

    # Life

    async def start(self) -> None:
        """Open the log, lead (as the sole voter), write the first records of a new cluster.

        Returns when the first image is published. Raises MetadataError, QuorumError, LogDamaged,
        StorageError, OSError.
        """
        config = self.settings.log_config()
        loaded = await self._executor.run(
            lambda: load_metadata(
                self.settings.directory,
                config,
                pool=self._pool,
                now_ms=self._clock.wall_ms,
                pick_jitter=self._random.below,
                clean=self.settings.clean,
            )
        )
        self._take_over(loaded)
        self._activated = asyncio.get_running_loop().create_future()
        self._driver.feed(Started(loaded.election, self._clock.wall_ms()))
        await self._activated

    async def stop(self) -> None:
        """Resign, make everything durable and leave the directory as after a clean stop."""
        self._stopping = True
        if not self._opened:
            return
        self._driver.feed(ResignAsked())
        self._driver.stop()
        await self._snapshot_writer.stop()
        if self._error is None:
            await self._flushed()
            settling = Flush(self._log, closing=True)
            if settling.needed:
                await self._executor.run(lambda: settle_together(self._pool.disk, [settling]))
                settling.done()
        self._fail_waiting(StorageError("the metadata log was stopped"))

    def fail(self, error: BaseException) -> None:
        """The log's directory failed, or its rules are broken: nothing is accepted any more."""
        if self._error is not None:
            return
        self._error = error
        if self._opened:
            if isinstance(error, OSError):
                self._log.fail(error)
            self._driver.stop()
            self._fail_waiting(error)
        self._on_failed(error)

    # Commands

    async def submit(
        self,
        decide: Callable[[MetadataImage], Deciding[T]],
        pace: Pace | None = None,
        *,
        urgent: bool = False,
    ) -> T:
        """Decide on everything appended so far, append, and reply when that is committed and
        published. A large change is worked out at `pace`; later decisions wait meanwhile.

        A decision without records waits only for what it was decided on. Raises what `decide`
        raises (KafkaError), KafkaError NOT_CONTROLLER, POLICY_VIOLATION for a batch over 8 MiB,
        StorageError when the directory fails before the commit.
        """
        async with self._deciding:
            response = await paced(self._decide(decide), None if urgent else pace)
        if self._waiting:
            # Without records, too: what it was decided on is not committed yet, and who is told
            # must not see it undone. Shielded: others may wait for the same batch.
            await asyncio.shield(self._waiting[-1].wait())
        return response

    def _decide(self, decide: Callable[[MetadataImage], Deciding[T]]) -> Steps[T]:
        self._check_leading()
        epoch = self.leader_epoch
        made = decide(self._pending_image)
        decision = made if isinstance(made, Decision) else (yield from made)
        records = decision.records
        step = len(records) if decision.atomic else MAX_RECORDS_PER_BATCH
        self._check_leading(epoch)
        if decision.control:
            self._append_control(decision.control)
        for start in range(0, len(records), step or 1):
            prepared = yield from self._prepare(records[start : start + step])
            self._check_leading(epoch)
            self.admit(self._pending_image, prepared[1])
            self._append_batch(*prepared)
        return decision.response

    def _check_leading(self, epoch: int | None = None) -> None:
        if self._error is not None:
            raise StorageError(f"the metadata log failed: {self._error}")
        deposed = epoch is not None and epoch != self.leader_epoch
        if self._stopping or deposed or self._leader_id != self.settings.quorum.own.id:
            raise KafkaError(ErrorCode.NOT_CONTROLLER, "This node is not the active controller.")

    def _prepare(
        self, records: Sequence[Message]
    ) -> Steps[tuple[bytearray, MetadataImage, MetadataDelta]]:
        return prepare_batch(
            records,
            self._pending_image,
            self._transaction,
            offset=self._log.end_offset,
            epoch=self.leader_epoch,
            now_ms=self._clock.wall_ms(),
        )

    def _append_control(self, messages: ControlMessages) -> None:
        now, offset = self._clock.wall_ms(), self._log.end_offset
        batch = build_control(messages, now, base_offset=offset, leader_epoch=self.leader_epoch)
        last = Provenance(offset + len(messages) - 1, self.leader_epoch, now)
        self._append_batch(batch, self._pending_image._replace(provenance=last), None, messages)

    def _append_batch(
        self,
        batch: bytearray,
        image: MetadataImage,
        delta: MetadataDelta | None,
        control: ControlMessages = (),
    ) -> None:
        header = read_header(batch)
        self._log.append(batch, header)
        self._pending_image = image
        whole = not self._transaction.open
        self._waiting.append(
            _Commit(header.next_offset, image, delta, len(batch), whole=whole, control=control)
        )

    # Quorum

    def became_leader(self, effect: BecameLeader) -> None:
        """Open the epoch in the log; then the records of an activation."""
        log = self._log
        log.begin_epoch(effect.epoch, log.end_offset)
        change = LeaderChangeMessage(
            leader_id=self.settings.quorum.own.id,
            voters=[ChangeVoter(voter_id=v) for v in effect.voters],
            granting_voters=[ChangeVoter(voter_id=v) for v in effect.granting],
        )
        messages: list[tuple[ControlType, Message]] = [(ControlType.LEADER_CHANGE, change)]
        membership = self._membership
        if membership.record is not None and membership.offset < 0:
            # So far only the bootstrap snapshot of this one node knows the voters.
            version = KRaftVersionRecord(kraft_version=membership.kraft_version)
            messages.append((ControlType.KRAFT_VERSION, version))
            messages.append((ControlType.KRAFT_VOTERS, membership.record))
        self._append_control(messages)
        batches = activation_records(
            self._pending_image,
            self.settings.bootstrap,
            default_min_isr=self.settings.default_min_isr,
            open_transaction=self._transaction.open,
        )
        for records in batches:
            self._append_batch(*finish(self._prepare(records)))

    def leader_changed(self, effect: LeaderChanged) -> None:
        """Another leader, or none known."""
        self._leader_id = effect.leader_id

    def high_watermark_moved(self, offset: int) -> None:
        """Publish what is committed now, oldest first, and answer who waited for it."""
        self._log.high_watermark = offset
        whole = False
        while self._waiting and self._waiting[0].end_offset <= offset:
            commit = self._waiting.popleft()
            whole = commit.whole
            if commit.control:
                self._membership.take(commit.control, commit.end_offset - len(commit.control))
                self._driver.node.name_voters(self._membership.voters(self.settings.voters))
            old, self._image = self._image, commit.image
            if commit.delta is not None:
                for publish in self._publishers:
                    publish(old, commit.image, commit.delta)
            self._snapshot_writer.committed(commit.nbytes)
            if commit.done is not None and not commit.done.done():
                commit.done.set_result(None)
        if whole:
            self._snapshot_writer.maybe_start(self._image)
        if not self._waiting and self._activated is not None and not self._activated.done():
            self._activated.set_result(None)
            self.controller = ActiveController(self._leader_id, self.leader_epoch)
            for watcher in self._watchers:
                watcher(self.controller)
        self._tell_progress()

    def send(self, effect: Send) -> None:
        """A quorum of one has nobody to send to."""
        raise AssertionError(f"request to voter {effect.node_id} in a quorum of one")

    def quorum_failed(self, error: BaseException) -> None:
        """quorum-state cannot be written, or the rules are broken."""
        self.fail(error)

    # Internals

    def _take_over(self, loaded: LoadedLog) -> None:
        settings = self.settings
        log = self._log = loaded.log
        self._membership: Membership = loaded.membership
        self._transaction = loaded.transaction
        voters = loaded.membership.voters(settings.voters)
        if not voters.is_only(settings.quorum.own):
            raise KafkaError(
                ErrorCode.UNSUPPORTED_VERSION,
                f"The metadata quorum has the voters {sorted(voters.voters)}; a quorum of more "
                "than this one node is not supported.",
            )
        self._snapshot_writer = SnapshotWriter(
            log,
            settings.snapshots,
            loaded,
            clock=self._clock,
            random=self._random,
            executor=self._executor,
            disk=self._pool.disk,
            writer=self._writer,
            on_error=self.fail,
        )
        node = QuorumNode(
            settings.quorum, voters, QuorumLogView(log, self._snapshot_writer.snapshots)
        )
        membership = loaded.membership
        disk, directory = self._pool.disk, settings.directory
        self._driver = QuorumDriver(
            node,
            self,
            lambda election: write_quorum_state(
                disk, directory, election, membership.kraft_version, voters.voters
            ),
            clock=self._clock,
            random=self._random,
            executor=self._executor,
        )
        self.reads = MetadataReads(
            self._driver, log, self._snapshot_writer.snapshots, self._clock, self._executor, disk
        )
        log.mark_dirty = self._writer.dirty
        log.on_progress = self._log_progress
        self._opened = True
        self._pending_image = loaded.image
        if loaded.image.provenance.offset >= 0:
            whole = not loaded.transaction.open
            self._waiting.append(
                _Commit(log.end_offset, loaded.image, loaded.delta, 0, whole=whole)
            )

    def _log_progress(self) -> None:
        if self._log.offline is not None:
            self.fail(self._log.offline)
            return
        self._driver.feed(LogDurable(self._log.durable_offset, self._clock.wall_ms()))
        self._tell_progress()

    def _tell_progress(self) -> None:
        for callback in self._progress:
            callback()

    def _flushed(self) -> asyncio.Future[None]:
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def done(error: StorageError | None) -> None:
            if error is not None:
                future.set_exception(error)
            else:
                future.set_result(None)

        self._writer.flush(self._log, done)
        return future

    def _fail_waiting(self, error: BaseException) -> None:
        failure = error
        if not isinstance(error, KafkaError):
            failure = StorageError(f"the metadata log failed: {error}")
            failure.__cause__ = error
        waiting: list[asyncio.Future[Any] | None] = [commit.done for commit in self._waiting]
        self._waiting.clear()
        for future in (*waiting, self._activated):
            if future is not None and not future.done():
                future.set_exception(failure)
                future.exception()  # who waited may be gone: then nobody has to hear it

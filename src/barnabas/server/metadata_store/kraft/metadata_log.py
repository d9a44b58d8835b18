"""`MetadataLog`: the KRaft implementation of `MetadataStore`.

It connects the Raft state machine, the log on disk (`LocalLog`) and the replay into images
(`MetadataFold`, the *fold*). `QuorumDriver` runs the state machine and passes its effects to this
class. `QuorumClient` and `QuorumFetcher` send requests to other nodes. The attributes `reads` and
`voter_changes` serve other nodes' requests. All methods run on the event loop.

A change takes this path on the active controller:

1. `submit` has the fold make a batch, and `append_own` appends it to the local log.
2. Followers fetch the batch as soon as it is written, while the leader syncs it.
3. The leader's sync (`_log_progress`) and each follower's next fetch reach the state machine as
   events. Once a majority has synced the batch, the high watermark moves.
4. `high_watermark_moved` has the fold publish the new image, and `submit` returns.

A follower gets the batch through `append`, and publishes it when a later fetch response carries the
new high watermark.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from typing import Any, TypeVar

from barnabas.placement.steps import Pace
from barnabas.ports import Ports, Timer
from barnabas.records.batch import BatchHeader, read_header
from barnabas.records.control import ControlType, build_control
from barnabas.server.internode import Connector
from barnabas.server.log.errors import StorageError
from barnabas.server.log.files import MIN_LIMIT, FilePool
from barnabas.server.metadata.controller.decision import Deciding
from barnabas.server.metadata.controller.feature_updates import Quorum
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata_store.fold import Activation, MetadataFold, storage_error
from barnabas.server.metadata_store.kraft.local_log import LocalLog
from barnabas.server.metadata_store.kraft.membership import Membership
from barnabas.server.metadata_store.kraft.metadata_files import keep_copy, write_quorum_state
from barnabas.server.metadata_store.kraft.metadata_load import (
    LoadedLog,
    MetadataDamaged,
    load_metadata,
    read_image,
)
from barnabas.server.metadata_store.kraft.metadata_reads import MetadataReads
from barnabas.server.metadata_store.kraft.quorum_client import QuorumClient
from barnabas.server.metadata_store.kraft.quorum_driver import QuorumDriver
from barnabas.server.metadata_store.kraft.quorum_fetcher import QuorumFetcher
from barnabas.server.metadata_store.kraft.quorum_settings import MetadataLogSettings
from barnabas.server.metadata_store.kraft.voter_changes import VoterChanges, check_voters_complete
from barnabas.server.metadata_store.raft.effects import (
    Append,
    BecameLeader,
    DownloadSnapshot,
    HighWatermark,
    InstallSnapshot,
    LeaderChanged,
    Send,
    Truncate,
)
from barnabas.server.metadata_store.raft.election import ElectionState
from barnabas.server.metadata_store.raft.events import (
    LogDurable,
    ResignRequested,
    SnapshotDownloaded,
    Started,
    SyncStalled,
    VotersChanged,
)
from barnabas.server.metadata_store.raft.node import QuorumNode
from barnabas.server.metadata_store.raft.roles import Leader
from barnabas.server.metadata_store.raft.types import NO_NODE, Endpoint, OffsetAndEpoch, VoterSet
from barnabas.server.metadata_store.slowness import USUAL_SYNC_MS, Slowness
from barnabas.server.metadata_store.store import ActiveController, Publisher
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import Address
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.leader_change_message import LeaderChangeMessage
from barnabas.wire.messages.leader_change_message import Voter as ChangeVoter

log = get_logger("barnabas.quorum")

T = TypeVar("T")

DRAIN_S = 0.5
"""How long a leader that resigns waits for its last records to be committed."""
EPOCH_SKIP = 500
"""The fewest epochs that a restarted voter skips if it stands before it has reached a leader.

Its disk may be an old copy that has forgotten used epochs. The actual number
(`QuorumSettings.epoch_skip`) is drawn at random, up to twice this.
"""
SYNC_CHECK_MS = 250
STALLED_SYNC_TIMEOUTS = 2
"""A leader resigns when its log has not been synced for this many fetch timeouts."""


class MetadataLog:
    """Keeps the metadata in a Raft quorum.

    `on_failed(error)` is called once if the metadata log fails.
    """

    def __init__(
        self,
        settings: MetadataLogSettings,
        ports: Ports,
        connector: Connector,
        on_failed: Callable[[BaseException], None],
    ) -> None:
        self.settings = settings
        self.controller = ActiveController()
        self.admit: Callable[[MetadataImage, MetadataImage], None] = lambda _old, _new: None
        #: A hook that checks the voters at startup, before any is contacted. It may raise, or
        #: return a map from their addresses to replacements.
        self.check_voters: Callable[[VoterSet], Mapping[Address, Address]] = lambda _: {}
        #: The node replaces this with its shared instance before `start`.
        self.slowness = Slowness(ports.clock)
        self._ports = ports
        self._clock = ports.clock
        self._connector = connector
        self._on_failed = on_failed
        self._executor = ports.executor.dedicated()
        self._publishers: list[Publisher] = []
        self._watchers: list[Callable[[ActiveController], None]] = []
        self._endpoints = settings.quorum.endpoints
        self._leader = LeaderChanged(NO_NODE, 0, ())
        self._changed = asyncio.Event()
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._rewriting: asyncio.Task[None] | None = None
        self._downloaded: tuple[bytearray, MetadataImage, Membership] | None = None
        self._error: BaseException | None = None
        self._sync_watch: Timer | None = None
        self._opened = self._stopped = False

    # State

    @property
    def image(self) -> MetadataImage:
        """The committed image, as published."""
        return self._fold.image if self._opened else MetadataImage.empty()

    @property
    def active(self) -> bool:
        """Whether this node is the active controller."""
        return self._opened and self._fold.active

    @property
    def high_watermark(self) -> int:
        """The end offset of the records that this node knows to be committed."""
        return self._local.log.high_watermark if self._opened else 0

    @property
    def end_offset(self) -> int:
        """The end offset of the local log, including uncommitted records."""
        return self._local.end_offset if self._opened else 0

    @property
    def leader_id(self) -> int:
        """The id of the quorum's leader; -1 if it is not known."""
        return self._leader.leader_id

    @property
    def leader_epoch(self) -> int:
        """The quorum's epoch."""
        return self._leader.epoch

    @property
    def voters(self) -> VoterSet:
        """The current voters, including a change that is not committed yet."""
        return self._node.voters if self._opened else self.settings.voters

    @property
    def state(self) -> str:
        """This node's role in the quorum, in the words of Kafka's metric `current-state`."""
        if not self._opened:
            return "unattached"
        name = type(self._node.role).__name__.lower()
        return "observer" if name == "follower" and not self._node.is_voter else name

    @property
    def kraft_version(self) -> int:
        """Finalised kraft.version: 1 when the log names the voters, else 0."""
        return self._local.history.below(self.high_watermark).kraft_version if self._opened else 0

    @property
    def voter_ids(self) -> set[int]:
        """The ids of `voters`, and the leader's. An observer of a static quorum may know only that."""
        return {*self.voters.voters, self.leader_id} - {-1}

    def upgrade_view(self) -> Quorum:
        """The quorum state that a kraft.version upgrade is decided on."""
        return Quorum(self._local.history.latest.kraft_version, self.voter_changes.named_voters())

    def certain_lead_ms(self) -> int | None:
        """For how many milliseconds no other leader can be elected; None for a sole voter.

        A voter refuses pre-votes for a fetch timeout after each fetch. So the time counts from when
        a majority last fetched.
        """
        if self.voters.is_only(self._node.own):
            return None
        silent_ms = self._clock.monotonic_ms() - self._driver.confirmed_ms
        return max(0, self.settings.quorum.fetch_timeout_ms - silent_ms)

    def certain_session_ms(self) -> int | None:
        """Always None: a KRaft node has no ZooKeeper session."""
        return None

    def contradicts(self, offset: int, epoch: int) -> bool:
        """Whether the local log has a record of another epoch at `offset`."""
        found = self._local.log.epochs.epoch_for_offset(offset)
        return min(found, epoch) >= 0 and found != epoch

    def held_at_start(self, offset: int, epoch: int) -> bool:
        """Whether this node is a voter, and had the record at `offset` in `epoch` when it started."""
        epochs, end = self._at_start
        return self._node.is_voter and offset < end and epochs.epoch_for_offset(offset) == epoch

    def subscribe(self, publisher: Publisher) -> None:
        """Call `publisher` with each committed change of the image."""
        self._publishers.append(publisher)

    def on_controller_change(self, callback: Callable[[ActiveController], None]) -> None:
        """Call `callback` whenever `controller` changes."""
        self._watchers.append(callback)

    def advertise(self, endpoints: Sequence[Endpoint]) -> None:
        """Set this node's controller endpoints, and report them to the quorum's leader."""
        listener = self.settings.network.listener
        self._endpoints = tuple(sorted(endpoints, key=lambda e: e.listener != listener))
        if self._opened:
            self._node.settings = self._node.settings._replace(endpoints=self._endpoints)
            self.voter_changes.wake()

    # Lifecycle

    async def start(self) -> None:
        """Load the log and join the quorum. A sole voter also waits until it is active.

        Raises MetadataError, QuorumError, LogDamaged, StorageError, OSError.
        """
        pool = FilePool(self._ports.disk, MIN_LIMIT)
        loaded = await self._executor.run(lambda: load_metadata(self.settings, pool, self._ports))
        if loaded.damage:
            log.warning(
                "the metadata log in %s is damaged: %s. This node fetches it again from the leader "
                "and does not vote until it has caught up.",
                self.settings.directory,
                loaded.damage,
            )
        self._moved = self.check_voters(loaded.history.latest.voters(loaded.static_voters))
        self._assemble(loaded)
        self._driver.feed(Started(loaded.election, self._clock.wall_ms()))
        self._spawn(self._fetcher.run())
        if self.settings.controller:
            self._spawn(self.voter_changes.keep_own_entry())
        if self._node.voters.is_only(self._node.own) and isinstance(self._node.role, Leader):
            while not self.active and self._error is None and not self._stopped:
                await self._change()
            await self.caught_up()

    async def caught_up(self) -> None:
        """Wait until the first image is published. See `MetadataStore.caught_up`."""
        await self._fold.caught_up()

    async def submit(
        self,
        decide: Callable[[MetadataImage], Deciding[T]],
        pace: Pace | None = None,
        *,
        urgent: bool = False,
    ) -> T:
        """Make a decision and wait for its commit. See `MetadataStore.submit`.

        A change that needs a batch of over 8 MiB raises KafkaError POLICY_VIOLATION.
        """
        if not self._opened or self._stopped:
            raise KafkaError(ErrorCode.NOT_CONTROLLER, "This node is not the active controller.")
        return await self._fold.submit(decide, pace, urgent=urgent)

    async def resign(self) -> None:
        """Give up the leadership before a clean stop, and wait briefly for a successor."""
        if not self._opened or self._node.retired or self.voters.is_only(self._node.own):
            return
        self._node.retired = True
        # Let the last records commit first. A follower's log is then as long as this one, so this
        # node can vote for that follower.
        with suppress(TimeoutError, KafkaError, StorageError):
            async with asyncio.timeout(DRAIN_S):
                await self._fold.settled()
        led = isinstance(self._node.role, Leader)
        self._driver.feed(ResignRequested())
        with suppress(TimeoutError):
            async with asyncio.timeout(self.settings.quorum.election_timeout_ms / 1000):
                while (
                    led and self._error is None and self.leader_id in (NO_NODE, self._node.own.id)
                ):
                    await self._change()

    async def stop(self) -> None:
        """Leave the quorum, sync the log, and close it so that the next start needs no recovery."""
        if self._stopped or not self._opened:
            return
        self._stopped = True
        self._halt(StorageError("the metadata log was stopped"))
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._driver.drained()
        await self._local.close()

    def fail(self, error: BaseException) -> None:
        """Stop accepting changes: the log's directory failed, or an invariant is broken."""
        if self._error is not None:
            return
        self._error = error
        if self._opened:
            self._halt(storage_error(error))
            if isinstance(error, OSError):
                self._local.log.fail(error)
        self._on_failed(error)

    def _assemble(self, loaded: LoadedLog) -> None:
        settings, network = self.settings, self.settings.network
        local = self._local = LocalLog(
            loaded, settings.snapshots, self._ports, self._executor, self.fail
        )
        self._at_start = (deepcopy(loaded.log.epochs), loaded.log.end_offset)
        self._once_committed = loaded.committed
        self._static = loaded.static_voters
        self._membership = local.history.latest
        quorum = settings.quorum._replace(endpoints=self._endpoints)
        voters = self._membership.voters(self._static).moved(self._moved)
        if len(voters.voters) > 1:
            quorum = quorum._replace(epoch_skip=EPOCH_SKIP + self._ports.random.below(EPOCH_SKIP))
        if not settings.rollback:
            quorum = quorum._replace(keep_below=loaded.committed)
        self._node = QuorumNode(quorum, voters, local)
        self._node.retired = not settings.controller
        driver = self._driver = QuorumDriver(
            self._node,
            self,
            self._store,
            clock=self._clock,
            random=self._ports.random,
            executor=self._executor,
            slowness=self.slowness,
        )
        local.on_slow_sync = lambda took_ms: self.slowness.note(took_ms - USUAL_SYNC_MS)
        activation = Activation(loaded.bootstrap or settings.bootstrap, settings.default_min_isr)
        fold = self._fold = MetadataFold(self, activation, self._clock)
        fold.publishers = self._publishers
        fold.load(loaded.image)
        for batch, header in loaded.tail:
            fold.appended(batch, header)
        self.reads = MetadataReads(driver, local, self._ports)
        self.voter_changes = VoterChanges(driver, fold, local.history, self._connector, network)
        self._client = QuorumClient(driver, self._connector, network, self._spawn)
        self._fetcher = QuorumFetcher(
            driver, self._connector, network, install=self._offer_snapshot
        )
        local.log.listen(self._log_progress)
        self._opened = True

    def _halt(self, error: Exception) -> None:
        self._driver.stop()
        if self._sync_watch is not None:
            self._sync_watch.cancel()
        self._fold.close(error)
        self.reads.close()
        for task in self._tasks:
            if task is not self._rewriting:
                task.cancel()
        self._client.close()
        self._fetcher.close()
        self._changed.set()

    # The effects that the driver delegates (`QuorumSink`)

    def became_leader(self, effect: BecameLeader) -> None:
        """Start the new epoch by appending its LeaderChange batch."""
        change = LeaderChangeMessage(
            leader_id=self._node.own.id,
            voters=[ChangeVoter(voter_id=v) for v in effect.voters],
            granting_voters=[ChangeVoter(voter_id=v) for v in effect.granting],
        )
        messages: list[tuple[ControlType, Message]] = [(ControlType.LEADER_CHANGE, change)]
        if self._membership.offset < 0:
            # So far the voters are only in the bootstrap snapshot, which no replica fetches. Write
            # them to the log, so that every replica learns them.
            messages += self._membership.control_records()
        batch = build_control(
            messages, self._clock.wall_ms(), base_offset=self.end_offset, leader_epoch=effect.epoch
        )
        self.append(Append([(bytes(batch), read_header(batch))]))
        self._fold.lead(effect.epoch)
        self._watch_sync()

    def leader_changed(self, effect: LeaderChanged) -> None:
        """Step down, redirect fetches and notify watchers when the leader or the epoch changes."""
        former, self._leader = self._leader, effect
        if (former.leader_id, former.epoch) != (effect.leader_id, effect.epoch):
            self._fold.step_down()
            self._fetcher.leader_changed()
            self.reads.wake()
            if effect.leader_id >= 0 and len(self.voters.voters) > 1:
                log.info("node %s leads the metadata quorum in epoch %s", *effect[:2])
        self._announce()

    def high_watermark_moved(self, effect: HighWatermark) -> None:
        """Apply and publish what is committed now."""
        own = self._local.log
        # A majority of other voters may commit records that this node has not written yet.
        if not own.raise_high_watermark(effect.offset, own.end_offset):
            return
        self._fold.publish_at(max(effect))
        self._fold.committed(effect.offset)
        self._checkpoint()
        self.reads.wake()

    def send(self, effect: Send) -> None:
        """Send a request to another voter."""
        self._client.send(effect)

    def append(self, effect: Append) -> None:
        """Append batches that the fold has not made: a leader's, or this node's LeaderChange batch."""
        for batch, header in effect.batches:
            self._local.append(batch, header)
            self._fold.appended(batch, header)
        self._note_voters()

    def download(self, effect: DownloadSnapshot) -> None:
        """Make the fetch loop download this snapshot next."""
        self._fetcher.offered = effect.snapshot

    def rewrite(self, effect: Truncate | InstallSnapshot, done: Callable[[], None]) -> None:
        """Truncate the log or install a snapshot in a task, and call `done` when that has finished."""
        self._rewriting = self._spawn(self._rewrite(effect, done))

    def quorum_failed(self, error: BaseException) -> None:
        """Fail the store, because quorum-state cannot be written or a Raft invariant is broken."""
        self.fail(error)

    # The fold's callbacks (`FoldOwner`)

    def append_own(self, batch: bytearray, header: BatchHeader) -> None:
        """Append a batch of the active controller. Raises KafkaError if it no longer leads."""
        role = self._node.role
        if not isinstance(role, Leader) or role.epoch != header.leader_epoch:
            raise KafkaError(ErrorCode.NOT_CONTROLLER, "This node is not the active controller.")
        if header.is_control:
            check_voters_complete(batch)
        self._local.append(batch, header)
        self._note_voters()
        self._watch_sync()

    def applied(self, image: MetadataImage, nbytes: int, *, whole: bool) -> None:
        """Count the applied bytes, and start a snapshot if one is due and no transaction is open."""
        self._local.snapshot_writer.committed(nbytes)
        if whole:
            self._local.snapshot_writer.maybe_start(image)

    def activated(self) -> None:
        """Notify the watchers that this node has become the active controller."""
        self._announce()

    # Internals

    def _announce(self) -> None:
        """Update `controller` and notify its watchers.

        This node is named only once it is active, and another node only if it has an endpoint.
        """
        leader_id, epoch, endpoints = self._leader
        if leader_id == self._node.own.id and not self.active:
            leader_id = NO_NODE
        endpoint = self.settings.network.endpoint(endpoints) if leader_id >= 0 else None
        if endpoint is None and not self.active:
            leader_id = NO_NODE
        former, self.controller = self.controller, ActiveController(leader_id, epoch, endpoint)
        self._changed.set()
        self.voter_changes.wake()
        if former != self.controller:
            for watcher in list(self._watchers):
                watcher(self.controller)

    def _watch_sync(self, stalled_ms: int = 0) -> None:
        """Make this leader resign if a sync of its log does not complete for too long.

        A leader whose disk hangs still responds to fetches, so no follower would replace it.
        """
        own = self._local.log
        if self._sync_watch is not None or len(self.voters.voters) < 2:
            return
        if own.durable_offset >= own.end_offset or not isinstance(self._node.role, Leader):
            return
        durable = own.durable_offset
        limit_ms = STALLED_SYNC_TIMEOUTS * self.settings.quorum.fetch_timeout_ms

        def check() -> None:
            self._sync_watch = None
            if own.durable_offset != durable:
                self._watch_sync()
            elif stalled_ms + SYNC_CHECK_MS < limit_ms + self.slowness.grace_ms:
                self._watch_sync(stalled_ms + SYNC_CHECK_MS)
            elif isinstance(self._node.role, Leader):
                log.warning(
                    "a sync of %s has hung for %d ms: this node gives up the lead of the quorum",
                    self.settings.directory,
                    stalled_ms + SYNC_CHECK_MS,
                )
                self._driver.feed(SyncStalled())

        self._sync_watch = self._clock.call_later(SYNC_CHECK_MS, check)

    async def _change(self) -> None:
        self._changed.clear()
        await self._changed.wait()

    def _note_voters(self) -> None:
        """Report a changed voter set to the state machine, ahead of any event that is waiting."""
        latest = self._local.history.latest
        if latest is not self._membership:
            self._membership = latest
            voters = latest.voters(self._static).moved(self._moved)
            self._driver.feed_first(VotersChanged(voters, latest.offset))
            self.voter_changes.wake()

    async def _offer_snapshot(
        self, epoch: int, log_end: OffsetAndEpoch, snapshot: OffsetAndEpoch, data: bytearray
    ) -> None:
        """Decode a downloaded snapshot, and let the state machine decide whether to install it."""
        try:
            image, members = await self._ports.executor.run(lambda: read_image(data, snapshot))
        except MetadataDamaged as error:
            log.debug("the leader's snapshot is damaged: %s", error)
            return
        self._downloaded = (data, image, members)
        self._driver.feed(SnapshotDownloaded(epoch, log_end, snapshot))
        await self._driver.drained()
        self._downloaded = None

    async def _rewrite(self, effect: Truncate | InstallSnapshot, done: Callable[[], None]) -> None:
        try:
            if isinstance(effect, Truncate):
                await self._note_truncation(effect.offset)
                await self._local.truncate(effect.offset)
                self._fold.truncated(self.end_offset)
            else:
                assert self._downloaded is not None
                data, image, members = self._downloaded
                await self._local.install(effect.snapshot, data, members)
                self._fold.load(image)
            self._driver.feed_first(LogDurable(self.end_offset, self._clock.wall_ms()))
            self._note_voters()
        except Exception as error:
            self.fail(error)
        done()

    async def _note_truncation(self, offset: int) -> None:
        """Log a truncation. If it removes committed records, first keep a copy of the files."""
        text = "the metadata log is truncated: its leader lacks the offsets from %d to %d"
        if offset >= self._once_committed:
            log.info(text, offset, self.end_offset - 1)
            return
        self._once_committed, unique = offset, self._ports.random.bytes(16)
        disk, path = self._ports.disk, self.settings.directory
        kept = await self._executor.run(lambda: keep_copy(disk, path, unique))
        text += ". Some were committed, so a copy is kept in %s"
        log.error(text, offset, self.end_offset - 1, kept)

    def _store(self, election: ElectionState) -> None:
        kraft_version, disk = self._membership.kraft_version, self._ports.disk
        write_quorum_state(
            disk, self.settings.directory, election, kraft_version, self._static.voters
        )

    def _log_progress(self) -> None:
        """Report the log's durable end to the state machine, and wake the fetches that wait."""
        own = self._local.log
        if own.offline is not None:
            self.fail(own.offline)
            return
        if own.access.serves:
            self._driver.feed(LogDurable(own.durable_offset, self._clock.wall_ms()))
        self._checkpoint()
        self.reads.wake()

    def _checkpoint(self) -> None:
        if not self._stopped and not self.voters.is_only(self._node.own):
            self._local.checkpoint_soon()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._task_done)
        return task

    def _task_done(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self.fail(error)

"""`ZooKeeperStore`: the `MetadataStore` of a broker that runs on ZooKeeper.

One task (`_run`) keeps the broker in step with the znodes. A watch that fires marks one subject as
stale, and a change of the connection marks them all. The task then refreshes the stale ones in
order: the session, this broker's znode, the list of brokers, the log, and the controller. Each step
reads the current znodes, so a missed or repeated notification does no harm.

| state        | fields               | the broker                                          |
|--------------|----------------------|-----------------------------------------------------|
| unregistered | not `_registered`    | reads the log; has no znode in /brokers/ids         |
| follower     | `_registered`        | reads the log; stands if the controller is gone     |
| controller   | `_leadership` is set | writes the log; decides once `active` is true       |
| cut off      | `_away`              | has lost ZooKeeper for a third of a session timeout |
| retired      | `_retired`           | is shutting down; reads the log, and never stands   |

A follower becomes the controller when it owns /controller (see `election`). It steps down when it
loses that znode, when a write is fenced (`Deposed`), when it is cut off, and when it resigns.

The rules, and their reasons:

- A new controller reads the log up to its head before it writes. The election has fenced all
  earlier controllers (see `log`), so the head cannot move any more, and no change is missed.
- A broker leads an epoch only once (`_spent_epoch`). After it steps down, one of its appends may
  still be in flight. Only a new epoch fences that append, so it must win a new election first.
- `high_watermark` never goes back. If ZooKeeper's log is shorter than what this broker has read,
  ZooKeeper has lost data, and the store fails.
- A broker that is cut off knows no controller, but keeps its image. Its partitions keep serving.

All methods run on the event loop.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple, TypeVar

from barnabas.placement.steps import Pace
from barnabas.ports import Timer
from barnabas.records.batch import BatchHeader
from barnabas.server.internode import Connector
from barnabas.server.log.errors import StorageError
from barnabas.server.metadata.controller.decision import Deciding
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata_store.fold import Activation, MetadataFold, storage_error
from barnabas.server.metadata_store.raft.types import NO_NODE, Endpoint
from barnabas.server.metadata_store.store import ActiveController, Publisher
from barnabas.server.metadata_store.zookeeper import election, znodes
from barnabas.server.metadata_store.zookeeper import log as metadata_log
from barnabas.server.metadata_store.zookeeper.copies import TopicCopies
from barnabas.server.metadata_store.zookeeper.leadership import Leadership
from barnabas.server.metadata_store.zookeeper.log import HEAD, Deposed, Head, LogWriter
from barnabas.server.metadata_store.zookeeper.port import (
    Delete,
    Disconnected,
    Rejected,
    ZooKeeperError,
)
from barnabas.server.metadata_store.zookeeper.tree import RETRY_MS, Tree
from barnabas.server.metadata_store.zookeeper.znodes import BROKER_IDS, CONTROLLER, Identity
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError

log = get_logger("barnabas.zookeeper")

T = TypeVar("T")

HAND_OVER_S: Final = 1.0
#: How long a broker that is still starting waits before it stands for controller. It cannot serve
#: requests yet, so it lets running brokers win.
STARTING_DELAY_MS: Final = 500
#: The longest session timeout that ZooKeeper grants with its usual tickTime.
LONGEST_SESSION_MS: Final = 40_000
_SESSION: Final = "session"
_OWN_ZNODE: Final = "own znode"
_EVERYTHING: Final = frozenset({_SESSION, _OWN_ZNODE, BROKER_IDS, CONTROLLER, HEAD})


class _Contact(NamedTuple):
    """The session in which a request was sent to ZooKeeper, and its monotonic and wall time."""

    session: int
    monotonic_ms: int
    wall_ms: int


class ZooKeeperStore:
    """Keeps the metadata in ZooKeeper. The module's docstring has its states and rules.

    `on_failed(error)` is called once if the store fails.
    """

    kraft_version = 0
    voter_ids = ()

    def __init__(
        self,
        tree: Tree,
        connector: Connector,
        snapshot_bytes: int,
        on_failed: Callable[[BaseException], None],
    ) -> None:
        self.tree = tree
        self.controller = ActiveController()
        self.admit: Callable[[MetadataImage, MetadataImage], None] = lambda _old, _new: None
        #: The brokers that have a znode in /brokers/ids. `on_brokers_change` is called after each
        #: update.
        self.live_brokers: frozenset[int] = frozenset()
        self.on_brokers_change: Callable[[], None] = lambda: None
        #: Whether this broker's listeners are serving requests.
        self.serving = False
        #: A controller that is silent for this long is replaced. With None, a silent controller
        #: stays until its ZooKeeper session expires.
        self.controller_silence_ms: int | None = None
        #: The end of the log as far as it has been read or written.
        self.high_watermark = 0
        self._connector = connector
        self._ports = connector.ports
        self._clock = connector.ports.clock
        self._snapshot_bytes = snapshot_bytes
        self._on_failed = on_failed
        self._fold = MetadataFold(self, Activation((), 1), self._clock)
        self._watchers: list[Callable[[ActiveController], None]] = []
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._stale = set(_EVERYTHING)
        self._wake = asyncio.Event()
        self._changed = asyncio.Event()
        self._identity: Identity | None = None
        self._registered = self._joined = False
        self._connection_changes = 0
        #: The latest successful request in the session that holds this broker's znode.
        self._confirmed = _Contact(-1, 0, 0)
        #: How long the session is sure to last after such a request: two thirds of its timeout, as
        #: ZooKeeper's own clients assume.
        self._certain_ms = min(tree.settings.session_timeout_ms, LONGEST_SESSION_MS) * 2 // 3
        #: The controller that /controller names.
        self._elected = ActiveController()
        #: The latest epoch that this broker has led, or whose controller it believes dead. A
        #: /controller znode of that epoch may be replaced.
        self._spent_epoch = -1
        self._leadership: Leadership | None = None
        self._leading: list[asyncio.Task[None]] = []
        self._watching: asyncio.Task[None] | None = None
        self._outage: Timer | None = None
        self._away = self._retired = self._stopped = False

    # State

    @property
    def image(self) -> MetadataImage:
        """The committed image, as published."""
        return self._fold.image

    @property
    def active(self) -> bool:
        """Whether this broker is the active controller."""
        return self._fold.active

    @property
    def end_offset(self) -> int:
        """The end offset of the log, including the batches that this controller has queued."""
        return self.high_watermark if self._leadership is None else self._leadership.end_offset

    @property
    def leader_id(self) -> int:
        """The id of the controller; -1 if none is known."""
        return self.controller.node_id

    @property
    def leader_epoch(self) -> int:
        """The controller epoch."""
        return self.controller.epoch

    @property
    def state(self) -> str:
        """This broker's role: "leader", "follower" or "disconnected"."""
        if not self.tree.client.session:
            return "disconnected"
        return "leader" if self.active else "follower"

    def certain_lead_ms(self) -> int | None:
        """For how many milliseconds no other controller can be elected.

        This is at most a second, because other brokers replace a silent controller before its
        session expires.
        """
        return min(1_000, self.certain_session_ms())

    def certain_session_ms(self) -> int:
        """For how many milliseconds this broker's session is sure to last.

        Both the monotonic and the wall clock are checked, because only the wall clock advances
        while a machine is suspended.
        """
        if not self._registered or self._confirmed.session != self.tree.client.session:
            return 0
        now, then = self._contact(), self._confirmed
        silent_ms = max(now.monotonic_ms - then.monotonic_ms, now.wall_ms - then.wall_ms)
        return max(0, self._certain_ms - silent_ms)

    def _contact(self) -> _Contact:
        return _Contact(self.tree.client.session, self._clock.monotonic_ms(), self._clock.wall_ms())

    def contradicts(self, offset: int, epoch: int) -> bool:
        """Always False: this store cannot look up a record by its offset."""
        del offset, epoch
        return False

    def held_at_start(self, offset: int, epoch: int) -> bool:
        """Always False: a broker keeps no copy of the log."""
        del offset, epoch
        return False

    def subscribe(self, publisher: Publisher) -> None:
        """Call `publisher` with each committed change of the image."""
        self._fold.publishers.append(publisher)

    def on_controller_change(self, callback: Callable[[ActiveController], None]) -> None:
        """Call `callback` whenever `controller` changes."""
        self._watchers.append(callback)

    def advertise(self, endpoints: Sequence[Endpoint]) -> None:
        """Do nothing, because there are no controller listeners. `join` sets the endpoints."""

    # Lifecycle

    async def start(self) -> None:
        """Start the tasks that follow the znodes and confirm the session."""
        self.tree.client.on_change = self._noticed
        self.spawn(self._run())
        self.spawn(self._confirm_session())

    async def caught_up(self) -> None:
        """Wait until `image` has everything that is committed at the time of the call."""
        await self._fold.caught_up()
        await self.tree.retry(self.tree.client.sync)
        head = await self.tree.retry(lambda: metadata_log.read_head(self.tree))
        await self._until(lambda: self.image.provenance.offset + 1 >= head.end_offset)

    async def join(self, identity: Identity) -> None:
        """Register this broker in /brokers/ids, and start taking part in elections.

        Raises ZooKeeperError if another process keeps holding the broker's id. The holder may be
        a dead predecessor, whose session does not expire while ZooKeeper is down. So the wait
        begins again whenever the connection has changed during it.
        """
        self._identity = identity
        self._refresh(_OWN_ZNODE)
        while not self._joined:
            changes = self._connection_changes
            with suppress(TimeoutError):
                async with asyncio.timeout(2 * self.tree.settings.session_timeout_ms / 1000):
                    await self._until(lambda: self._joined)
            if not (self._joined or self._stale) and changes == self._connection_changes:
                raise ZooKeeperError(
                    f"Another process is running as broker {identity.broker_id}: stop it, or give "
                    "this one a broker.id of its own."
                )

    async def submit(
        self,
        decide: Callable[[MetadataImage], Deciding[T]],
        pace: Pace | None = None,
        *,
        urgent: bool = False,
    ) -> T:
        """Make a decision and wait for its commit. See `MetadataStore.submit`."""
        if self._stopped:
            raise _not_controller()
        return await self._fold.submit(decide, pace, urgent=urgent)

    async def resign(self) -> None:
        """Stand for no more elections.

        If this broker is the controller and others are running, it also deletes /controller and
        waits briefly for a successor.
        """
        self._retired = True
        leadership = self._leadership
        if leadership is None or len(self.live_brokers) < 2:
            return
        with suppress(TimeoutError, KafkaError, StorageError, Disconnected, Rejected):
            async with asyncio.timeout(HAND_OVER_S):
                await self._fold.settled()
                self._step_down()
                await self.tree.multi(leadership.writer.fence, Delete(CONTROLLER))
                await self._until(lambda: self.controller.node_id != NO_NODE)

    async def stop(self) -> None:
        """Stop the store and end the session, which removes this broker's ephemeral znodes."""
        self._halt(StorageError("the metadata log was stopped"))
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self.tree.client.close()

    def fail(self, error: BaseException) -> None:
        """Stop the store and report `error` to `on_failed`."""
        if not self._stopped:
            self._halt(storage_error(error))
            self._on_failed(error)

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `work` as a task until the store stops. If the task fails, the store fails."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._task_done)
        return task

    def _task_done(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        error = None if task.cancelled() else task.exception()
        if isinstance(error, Deposed):
            if task in self._leading:
                self._step_down()
        elif error is not None:
            self.fail(error)

    def _halt(self, error: Exception) -> None:
        self._stopped = True
        self.tree.client.on_change = lambda _: None
        self._fold.close(error)
        self._changed.set()
        if self._outage is not None:
            self._outage.cancel()
        for task in self._tasks:
            task.cancel()

    # Callbacks from `MetadataFold`, which replays the log into images (`FoldOwner`)

    def append_own(self, batch: bytearray, header: BatchHeader) -> None:
        """Queue a batch of the active controller."""
        if self._leadership is None:
            raise _not_controller()
        self._leadership.append(batch, header)

    def applied(self, image: MetadataImage, nbytes: int, *, whole: bool) -> None:
        """Pass a new committed image to the `Leadership`, for its snapshots and copies of topics."""
        del nbytes
        self._changed.set()
        if self._leadership is not None and whole:
            self._leadership.applied(image)

    def activated(self) -> None:
        """Notify the watchers that this broker has become the active controller."""
        self._announce()

    # Following the znodes

    def _noticed(self, path: str | None) -> None:
        """Handle a watch that fired for `path`, or a change of the connection if it is None."""
        if path is not None:
            path = path.removeprefix(self.tree.settings.chroot)
            self._refresh(_OWN_ZNODE if path.startswith(f"{BROKER_IDS}/") else path)
            return
        self._connection_changes += 1
        self._refresh(*_EVERYTHING)
        if not self.tree.client.session and self._outage is None:
            grace_ms = self.tree.settings.session_timeout_ms // 3
            self._outage = self._clock.call_later(grace_ms, self._give_up)

    def _refresh(self, *what: str) -> None:
        self._stale.update(_EVERYTHING.intersection(what))
        self._wake.set()

    def _give_up(self) -> None:
        """Step down and forget the controller, because ZooKeeper has been unreachable for too long.

        The wait before this call is long enough for ZooKeeper to elect a new leader of its own.
        """
        log.warning(
            "ZooKeeper at %s does not answer (%s). Partition leaders keep serving; no metadata can "
            "change and no leader can move until it is back.",
            self.tree.settings.servers,
            self.tree.client.problem,
        )
        self._away = True
        self._step_down()

    async def _run(self) -> None:
        steps = (
            (_SESSION, self._resume),
            (_OWN_ZNODE, self._register),
            (BROKER_IDS, self._read_brokers),
            (HEAD, self._follow),
            (CONTROLLER, self._elect),
        )
        while True:
            self._wake.clear()
            try:
                for what, step in steps:
                    if what in self._stale:
                        self._stale.remove(what)
                        await step()
            except Disconnected:
                self._stale.update(_EVERYTHING)
                await self._clock.sleep(RETRY_MS)
            if not self._stale:
                await self._wake.wait()

    async def _resume(self) -> None:
        # After a reconnection, the new server may be behind the previous one.
        await self.tree.client.sync()
        if self._outage is not None and self.tree.client.session:
            self._outage.cancel()
            self._outage = None
            if self._away:
                log.info("ZooKeeper answers again")
            self._away = False

    async def _confirm_session(self) -> None:
        """Prove regularly that the session is alive, for `certain_session_ms`."""
        while True:
            await self._clock.sleep(self._certain_ms // 4)
            sent = self._contact()
            with suppress(Disconnected):
                # A sync passes through the ensemble's leader, which is the only server that ends
                # sessions.
                await self.tree.client.sync()
                if sent.session == self._confirmed.session:
                    self._confirmed = sent

    async def _register(self) -> None:
        if self._identity is not None:
            sent = self._contact()
            self._registered = await election.register(
                self.tree, self._identity, restarting=not self._joined
            )
            self._confirmed = sent
            self._joined |= self._registered
            self._changed.set()
            self._refresh(BROKER_IDS, CONTROLLER)

    async def _read_brokers(self) -> None:
        names = await self.tree.children(BROKER_IDS, watch=True)
        self.live_brokers = frozenset(int(name) for name in names if name.isdecimal())
        self.on_brokers_change()

    async def _follow(self) -> None:
        if self._leadership is None:
            await self._read_log()

    async def _read_log(self) -> Head:
        """Replay the log up to its head (its end offset), and watch and return the head."""
        tree, fold = self.tree, self._fold
        head = await metadata_log.read_head(tree, watch=True)
        if head.end_offset < self.high_watermark:
            await tree.client.sync()
            head = await metadata_log.read_head(tree, watch=True)
        if head.end_offset < self.high_watermark:
            raise tree.lost(f"its log ends at {head.end_offset}, not at {self.high_watermark}")
        fold.publish_at(head.end_offset)
        while self.high_watermark < head.end_offset:
            batches = await metadata_log.read_entry(tree, self.high_watermark)
            if batches is None:
                await self._load_snapshot()
                continue
            for batch, header in batches:
                fold.appended(batch, header)
            self.high_watermark = header.next_offset
        fold.committed(self.high_watermark)
        return head

    async def _load_snapshot(self) -> None:
        data, provenance = await metadata_log.read_snapshot_data(self.tree)
        if provenance.offset < self.high_watermark:
            raise self.tree.lost(f"the entry at offset {self.high_watermark} is gone")
        image = await self._ports.executor.run(lambda: metadata_log.image_of(data, provenance))
        self.high_watermark = provenance.offset + 1
        self._fold.load(image)
        self._changed.set()

    # The controller

    async def _elect(self) -> None:
        """Read /controller, and then lead, follow or stand for election accordingly."""
        tree, identity = self.tree, self._identity
        found = await tree.get(CONTROLLER, watch=True)
        elected = ActiveController() if found is None else znodes.controller_of(found.data)
        won = found is not None and found.owner == tree.client.session
        if self._leadership is not None:
            if won and elected.epoch == self._leadership.writer.epoch:
                return
            self._step_down()
        self._note_elected(elected)
        if identity is None or not self._registered or self._retired:
            return
        # Lead an epoch that this session has newly won. Otherwise stand for election if /controller
        # is missing, is left over from this broker, or names a controller that seems dead.
        if won and elected.epoch > self._spent_epoch:
            await self._lead(elected.epoch)
        elif elected.node_id in (NO_NODE, identity.broker_id) or elected.epoch == self._spent_epoch:
            if not self.serving and any(map(self._is_serving, self.live_brokers)):
                await self._clock.sleep(STARTING_DELAY_MS)
            await election.run_for_controller(
                tree, identity, None if found is None else elected.epoch
            )
            self._refresh(CONTROLLER)

    def _is_serving(self, broker_id: int) -> bool:
        assert self._identity is not None
        return broker_id != self._identity.broker_id and self.image.cluster.active(broker_id)

    async def _lead(self, epoch: int) -> None:
        """Take over as the controller of `epoch`: read the log up to its head, then start writing.

        The election has fenced every older controller, so the head cannot move in between.
        """
        current, version = await election.read_epoch(self.tree)
        head = await self._read_log()
        self._spent_epoch = epoch
        if current != epoch or self._retired or self._away:
            self._refresh(CONTROLLER)
            return
        writer = LogWriter(self.tree, epoch, version, head)
        copies = TopicCopies(self.tree, writer, lambda: self.image)
        leadership = self._leadership = Leadership(
            writer, head.end_offset, copies, self._ports, self._snapshot_bytes, self._committed
        )
        self._leading = [self.spawn(work) for work in leadership.tasks()]
        self._fold.lead(epoch)
        self._fold.committed(self.high_watermark)

    def _committed(self, end_offset: int) -> None:
        self.high_watermark = end_offset
        self._fold.committed(end_offset)

    def _step_down(self) -> None:
        """Stop being the controller, and drop the batches that are not known to be committed.

        Any of them that ZooKeeper did store are read back from the log.
        """
        if self._leadership is not None:
            for task in self._leading:
                task.cancel()
            self._leadership, self._leading = None, []
            self._fold.step_down()
            self._fold.truncated(self.high_watermark)
            self._refresh(HEAD, CONTROLLER)
        self._announce()

    def _note_elected(self, elected: ActiveController) -> None:
        if elected != self._elected:
            self._elected = elected
            if self._watching is not None:
                self._watching.cancel()
            if elected.endpoint is not None:
                log.info("broker %d is the controller in epoch %d", *elected[:2])
                if elected.node_id != self._connector.config.node_id:
                    self._watching = self.spawn(self._watch(elected.epoch, elected.endpoint))
        self._announce()

    async def _watch(self, epoch: int, endpoint: Endpoint) -> None:
        """Wait until the controller of `epoch` seems dead, and then start an election."""
        await election.wait_for_death(self._connector, endpoint, self.controller_silence_ms)
        self._spent_epoch = epoch
        self._refresh(CONTROLLER)

    def _announce(self) -> None:
        known = self._elected
        own = known.node_id == self._connector.config.node_id
        if self._away or known.node_id == NO_NODE or (own and not self.active):
            known = ActiveController(epoch=self.controller.epoch)
        former, self.controller = self.controller, known
        self._changed.set()
        if former != known:
            for watcher in list(self._watchers):
                watcher(known)

    async def _until(self, holds: Callable[[], bool]) -> None:
        while not holds():
            if self._stopped:
                raise StorageError("the metadata log was stopped")
            self._changed.clear()
            await self._changed.wait()


def _not_controller() -> KafkaError:
    return KafkaError(ErrorCode.NOT_CONTROLLER, "This node is not the active controller.")

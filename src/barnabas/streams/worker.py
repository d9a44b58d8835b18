"""The processing loop of one process, which Java calls a stream thread. It runs on any `Ports`.

One coroutine applies assignments, restores, processes and commits, so none of these overlap. Each
iteration (`_turn`) first handles errors and rebalances, then restores a little, processes for about
`SLICE_MS`, and commits if that is due. Between iterations, `_follow` gives arriving records to their
tasks and does nothing else, until the next tick or event. These fields decide what an iteration does:

  State        Field                    The worker
  -----------  -----------------------  ------------------------------------------------------
  rebalancing  not `rebalancer.stable`  restores stores, but processes no records
  processing   `rebalancer.stable`      restores, processes and commits
  paused       `paused`                 restores and commits, but processes no records
  rolled back  `_dirty`                 starts a new producer before it does anything else
  stopping     `stopping`               waits for any rebalance to end, commits, and returns

There is one way to recover from an error, a *rollback*: discard all uncommitted work, start a new
producer, replay the changelogs from the stores' checkpoints, and resume at the committed offsets.
The worker stops if the error is not recoverable, or if failures continue for `task.timeout.ms`
without a commit.

A commit (`_commit`) covers all running tasks. Each first flushes its caches and sends its output.
The remaining steps depend on the guarantee:

  With transactions                               Without transactions
  ----------------------------------------------  ----------------------------------------------
  1. Send the offsets' copy to the manifest.      1. Wait until the results are written.
  2. Wait until all records are written.          2. Send the changelog records, and wait again.
  3. Add the offsets, and commit the transaction. 3. Commit the offsets.
                                                  4. Send the offsets' copy to the manifest.
  4. Write the stores to disk.                    5. Write the stores to disk.

The manifest is a topic that keeps a copy of the offsets, in case the group loses them (see
`deployment/manifest.py`). The order of the steps keeps these invariants:

- Offsets are committed only after all output for their records is written, so nothing is lost.
  Without transactions, a crash before step 3 repeats the records since the previous commit.
- Results are written no later than the changelog records. For example, `suppress` emits a result
  and deletes it from its store. If the delete were written first, a crash between the two writes
  would lose the result.
- The disk gets only committed state, together with its changelog offset. So a crash needs no wipe
  of the stores, only a replay of the changelogs from that offset.
- Every commit carries the generation in which the tasks were assigned, so the broker fences a
  process that has lost them. A fenced transaction causes a rollback. Without transactions, offsets
  that are refused during a rebalance are kept for the next commit.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from barnabas import Admin, AdminError, Health, OffsetAndMetadata
from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.errors import ClientError, broker_error
from barnabas.client.membership.events import CommitResponseReceived
from barnabas.client.timeout import within
from barnabas.ports import Ports
from barnabas.streams.assignor import MemberState, TaskId
from barnabas.streams.collector import RecordCollector
from barnabas.streams.config import MAX_COMMIT_INTERVAL_MS, Settings
from barnabas.streams.deployment.decision import Decision
from barnabas.streams.deployment.deployer import Deployer
from barnabas.streams.errors import (
    RollbackNeeded,
    StorageError,
    cannot_start,
    is_recoverable,
    root_cause,
)
from barnabas.streams.global_state import GlobalState
from barnabas.streams.offset_monitor import POLL_MS, OffsetMonitor
from barnabas.streams.partitioning import Placement
from barnabas.streams.protocol import Assignment, Subscription, Topics
from barnabas.streams.purge import Purger
from barnabas.streams.reader import PartitionReader
from barnabas.streams.rebalance import Rebalancer
from barnabas.streams.restore import RestoreProgress, find_rollbacks
from barnabas.streams.state.directory import StateDirectory
from barnabas.streams.task import TaskContext, TaskState
from barnabas.streams.task_manager import TaskManager
from barnabas.streams.topics import MetadataAccess, current_topics, topology_hash
from barnabas.streams.topology.engine.surroundings import Surroundings
from barnabas.streams.topology.errors import RecordError, StreamsError
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.topology.timing import Timing
from barnabas.streams.turns import Turns
from barnabas.telemetry import get_logger
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

TICK_MS: Final = 100
"""The longest time that the worker sleeps, and so the precision of wall-clock punctuation."""
WATCH_MS: Final = 30_000
LOGIN_WATCH_MS: Final = 500
LAST_OUTPUT_MS: Final = 10_000
_BETWEEN_GENERATIONS: Final = frozenset(
    {ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.ILLEGAL_GENERATION, ErrorCode.UNKNOWN_MEMBER_ID}
)
_log = get_logger("barnabas.streams")


@dataclass(frozen=True, slots=True)
class WorkerOptions:
    """The identity and callbacks of one process."""

    instance: str
    """The id of the `KafkaStreams` instance. All processes of an instance share it."""
    index: int = 0
    endpoint: str | None = None
    on_restore: Callable[[RestoreProgress], object] | None = None
    on_turn: Callable[[], None] | None = None
    surroundings: Surroundings | None = None


class Worker:
    """Runs the tasks of one process.

    Call `start` and then `run`. Always call `close` afterwards, even if one of them raised.
    """

    def __init__(
        self,
        ports: Ports,
        plan: TopologyPlan,
        settings: Settings,
        directory: StateDirectory,
        options: WorkerOptions,
    ) -> None:
        settings = settings.for_plan(plan)
        self.settings, self.plan, self.options = settings, plan, options
        self.process_id = directory.process_id
        self._config = settings.streams
        self._ports, self._clock = ports, ports.clock
        self._news = asyncio.Event()
        self._has_chores = True
        """Whether anything but new input has woken the worker since the last iteration began."""
        self._cluster = Cluster(ports, settings.addresses, settings.admin)
        self._admin = Admin.over(self._cluster)
        self._coordinator = Coordinator(self._cluster, plan.application_id)
        self._access = MetadataAccess(self._cluster, self._admin, settings)
        self._directory = directory
        self._deployer = Deployer(self._access, plan, directory.had_changelog)
        self._readers = [
            PartitionReader(ports, settings.addresses, settings.main, self._news.set),
            PartitionReader(ports, settings.addresses, settings.restore, self._wake),
            PartitionReader(ports, settings.addresses, settings.restore, self._wake),
        ]
        self._assemble(plan)
        self.rebalancer: Rebalancer | None = None
        self.paused = self.stopping = False
        self.running = False
        """Whether no rebalance is in progress, and all active tasks and global stores are restored.
        """
        self.login_refused = False
        self._connections_checked: tuple[int, ...] = ()
        self.commits = self.commit_ms = self.rollbacks = 0
        self._background: list[asyncio.Task[None]] = []
        self._warming: set[TaskId] = set()
        self._dirty = False
        self._failing: tuple[int, int] | None = None
        """The times of the first and the latest failure since the last commit, if any.
        """
        self._committed_ms = self._assigned_ms = self._turned_ms = self._clock.monotonic_ms()
        self._first_commit = True

    def _assemble(self, plan: TopologyPlan) -> None:
        """Create the components that depend on the plan.

        This runs a second time if the check against the previous deployment changes the plan, for
        example by giving stores the generated names that they had in that deployment.
        """
        settings, directory = self.settings, self._directory
        self.plan, directory.stored_names = plan, plan.stored_names
        self.collector = RecordCollector(self._ports, plan, settings, self._admin, self.process_id)
        self.placement = Placement(self._access, plan)
        inputs, changelogs, global_topics = self._readers
        self.context = TaskContext(
            plan,
            settings,
            self._clock,
            directory,
            inputs,
            changelogs,
            self.collector,
            self.placement,
            self.options.surroundings,
        )
        self.global_state = GlobalState(self.context, self._cluster, global_topics)
        self.tasks = TaskManager(
            self.context, self._deployer, self._coordinator, self.global_state, self._wake
        )
        self.tasks.on_restore = self.options.on_restore
        self._turns = Turns(self.context, self.tasks)

    # -- life cycle --

    async def start(self) -> None:
        """Check the topics, open the state, and join the group. Raises `StreamsError`."""
        Timing(self.plan, sorts=self._config.max_task_idle_ms >= 0).check()
        try:
            await self._cluster.any_connection()
            # Open the producer first, to end any transaction that a crash left open.
            await self.collector.start()
            topics = await self._deploy()
            await self.global_state.start(topics)
        except (ClientError, KafkaError, AdminError) as error:
            raise cannot_start(error) from error
        await self.tasks.open_existing()
        identity = Subscription(
            self._ports.random.bytes(8).hex(),
            topology_hash(self.plan),
            self.options.endpoint,
            MemberState(self.options.instance),
        )
        self.rebalancer = Rebalancer(
            self._config, identity, self.tasks, self._deployer, topics, self._wake
        )
        # Always join as a static member. After a crash, the restarted process then need not wait
        # for its old session to expire.
        group = self.settings.main.consumer.membership(self.plan.application_id)
        given = group.group_instance_id
        instance_id = f"{given}-{self.options.index + 1}" if given else self.process_id
        self.rebalancer.join(self._cluster, replace(group, group_instance_id=instance_id))
        self._spawn(self._watch_topics(self.rebalancer))
        self._spawn(self._purge())
        self._spawn(self._sample_stores())
        self._spawn(self._monitor_offsets())
        self._spawn(self._watch_logins())

    async def _deploy(self) -> Topics:
        topics = await self._deployer.start(self._check_local_shapes)
        if self._deployer.plan is not self.plan:
            await self.collector.close()
            self._assemble(self._deployer.plan)
            await self.collector.open()
        manifest, directory = self._deployer.manifest, self._directory
        deployment = f"{manifest.home}:{manifest.epoch}" if manifest.home else ""
        specs = (spec for sub in self.plan.subtopologies.values() for spec in sub.stores.values())
        unlogged = (spec for spec in specs if not spec.logging and directory.is_persistent(spec))
        directory.check_deployment(deployment, [self.plan.stored_name(s.name) for s in unlogged])
        directory.remember(_store_shapes(self.plan, topics.ids), deployment)
        self.placement.use(topics.layout)
        await self.placement.sample_stores()
        return topics

    def _check_local_shapes(self, decision: Decision) -> None:
        """Check that stores' storage formats (*shapes*) match those in the state directory.

        This covers only the stores that the manifest cannot check: those without a changelog, or
        all stores if there is no manifest yet.
        """
        ids = {name: uuids.from_text(each.id).hex() for name, each in decision.existing.items()}
        shapes = _store_shapes(decision.plan, ids)
        self._directory.check_shapes(
            {n: s for n, s in shapes.items() if decision.first or not s[1]}
        )

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a background coroutine. If it raises, the application stops with that error."""

        def ended(task: asyncio.Task[None]) -> None:
            error = None if task.cancelled() else task.exception()
            if isinstance(error, Exception) and self.rebalancer is not None:
                self.rebalancer.ended(error)

        self._background.append(asyncio.ensure_future(work))
        self._background[-1].add_done_callback(ended)

    def health(self) -> Health:
        """Return whether the worker reaches the cluster and its loop turns. For any thread."""
        if self.login_refused:
            return Health(False, "a broker refuses the login")
        if reason := self._cluster.outages.lasting() or self.context.inputs.outage():
            return Health(False, reason)
        limit_ms = self.settings.main.consumer.max_poll_interval_ms
        if self._clock.monotonic_ms() - self._turned_ms > limit_ms:
            return Health(False, "a step or a commit has not returned for max.poll.interval.ms")
        return Health(True)

    def stop(self) -> None:
        """Make `run` commit and return."""
        self.stopping = True
        self._wake()

    def _wake(self) -> None:
        self._has_chores = True
        self._news.set()

    async def run(self) -> None:
        """Process until `stop`. Raises `StreamsError`."""
        rebalancer = self.rebalancer
        assert rebalancer is not None
        while True:
            try:
                if self.stopping and await self._finish(rebalancer):
                    return
                await self._turn(rebalancer)
            except RecordError as error:
                stores = [s for task in self.tasks.tasks.values() for s in task.stores.values()]
                if not any(store.failure for store in stores):
                    await self._send_last_output(error)
                    raise
                await self._failed(RollbackNeeded(str(error)))
            except (StreamsError, ClientError, KafkaError, AdminError) as error:
                await self._failed(error)

    async def _finish(self, rebalancer: Rebalancer) -> bool:
        """Make the final commit. Return False if it has to wait for a rebalance to end."""
        if self._dirty or rebalancer.evicted or not self.tasks.in_state(TaskState.RUNNING):
            return True
        return rebalancer.stable and await self._commit(rebalancer)

    async def close(self) -> None:
        """Abort any open transaction, release the stores, leave the group, and disconnect."""
        async with AsyncExitStack() as steps:  # the steps run in reverse order
            steps.push_async_callback(self._cluster.close)
            steps.callback(self._coordinator.forget)
            for reader in self._readers:
                steps.push_async_callback(reader.close)
            if self.rebalancer is not None:
                stay = self.settings.main.consumer.group_instance_id is not None
                steps.push_async_callback(self.rebalancer.member.close)
                steps.push_async_callback(self.rebalancer.member.leave, stay=stay)
            steps.callback(self.global_state.close)
            steps.callback(self.tasks.close)
            steps.push_async_callback(self.collector.close)
            for task in self._background:
                task.cancel()

    # -- the loop --

    async def _turn(self, rebalancer: Rebalancer) -> None:
        """Run one iteration of the processing loop, then sleep if there was nothing to do."""
        self._news.clear()
        self._has_chores = False
        self._turned_ms = self._clock.monotonic_ms()
        if rebalancer.error is not None:
            raise _fatal(rebalancer.error)
        if rebalancer.evicted:
            self._dirty |= bool(self.tasks.in_state(TaskState.RUNNING))
            self.tasks.roll_back(lost=True)
            rebalancer.applied()
        if self._dirty:
            await self._recover()
        if rebalancer.pending is not None:
            await self._apply(rebalancer, rebalancer.pending)
        self.collector.check()
        await self._check_history()
        busy = await self.global_state.update()
        busy |= await self.tasks.restore()
        if rebalancer.stable and not self.stopping:
            if not self.paused:
                self._turns.poll()
                await self.tasks.reset_lost_inputs()
                busy |= await self._turns.run(tick=True)
            if rebalancer.stable and self._commit_due():
                await self._commit(rebalancer)
        self._probe(rebalancer)
        self._note_state(rebalancer)
        if busy:
            await self._clock.sleep(0)
            return
        timer = self._clock.call_later(self._sleep_ms(), self._wake)
        try:
            await self._follow(rebalancer)
        finally:
            timer.cancel()

    async def _follow(self, rebalancer: Rebalancer) -> None:
        """Give arriving records to their tasks, until something needs a full iteration."""
        inputs = self.context.inputs
        opened = inputs.connections_opened
        while True:
            await self._news.wait()
            if self._has_chores or self.paused or self._first_commit or not rebalancer.stable:
                return
            if inputs.connections_opened != opened:
                return
            self._news.clear()
            self._turns.poll()
            if await self._turns.run(tick=False) or inputs.has_lost:
                return

    async def _check_history(self) -> None:
        """Raise `RollbackNeeded` if the brokers have restarted on older copies of their disks.

        Such a restart breaks all connections, so the check runs only after a new connection has
        been opened.
        """
        clients = (self._cluster, self.collector, self.context.inputs, self.context.changelogs)
        opened = tuple(each.connections_opened for each in clients)
        if opened == self._connections_checked:
            return
        tasks = (*self.tasks.in_state(TaskState.RUNNING), *self.tasks.in_state(TaskState.RESTORING))
        logs = [*self.global_state.changelogs, *(log for each in tasks for log in each.changelogs)]
        if await find_rollbacks(self._cluster, logs):
            raise RollbackNeeded("the brokers have started on older copies of their disks")
        self._connections_checked = opened

    def _note_state(self, rebalancer: Rebalancer) -> None:
        waiting = any(t.state is not TaskState.RUNNING for t in self.tasks.assigned(active=True))
        settled = self.global_state.loaded and not (waiting or rebalancer.rebalancing)
        self.running = settled
        if self.options.on_turn is not None:
            self.options.on_turn()

    def _sleep_ms(self) -> int:
        due = self._committed_ms + self._config.commit_interval(behind=False)
        left = due - self._clock.monotonic_ms()
        return left if 0 < left < TICK_MS else TICK_MS

    async def _apply(self, rebalancer: Rebalancer, assignment: Assignment) -> None:
        topics, wanted = assignment.topics, assignment.tasks
        if assignment.waits:
            topics = rebalancer.topics
            _log.info(
                "Instances with other sources or stores are running. This one waits for them to stop."
            )
        if topics is not None:
            if self.tasks.stops_running_tasks(topics, wanted) and not await self._commit(
                rebalancer
            ):
                raise RollbackNeeded("the group refused the last commit of tasks that move")
            self.placement.use(topics.layout)
            await self.tasks.assign(topics, wanted)
            before = rebalancer.assignment.tasks
            if (before.active, before.standby) != (wanted.active, wanted.standby):
                names = (
                    ", ".join(map(str, sorted(s))) or "none"
                    for s in (wanted.active, wanted.standby)
                )
                _log.info("Active tasks: %s. Standby tasks: %s.", *names)
            rebalancer.assignment, rebalancer.topics = assignment, topics
            self._warming = set(wanted.warmup)
            self._assigned_ms = self._clock.monotonic_ms()
        rebalancer.applied()
        if topics is not None and not self.global_state.fits(topics):
            raise RollbackNeeded("a global topic has new partitions")

    def _probe(self, rebalancer: Rebalancer) -> None:
        """Trigger a rebalance when a warm-up task has caught up, so that it can become active here.

        A rebalance is also triggered after `probing.rebalance.interval.ms`.
        """
        if not self._warming or rebalancer.rebalancing:
            return
        waited = self._clock.monotonic_ms() - self._assigned_ms
        overdue = waited >= self._config.probing_rebalance_interval_ms
        if overdue or self._warming & self.tasks.caught_up():
            self._warming = set()
            rebalancer.member.rejoin("a warm-up task has caught up")

    # -- commits --

    def _commit_due(self) -> bool:
        running = self.tasks.in_state(TaskState.RUNNING)
        # Unless `commit.interval.ms` is set, commit right after the first records, so that the
        # first results do not wait for a whole interval.
        interval = self._config.commit_interval(behind=any(task.has_input for task in running))
        if self._config.stop_when_drained:
            interval = min(interval, MAX_COMMIT_INTERVAL_MS)
        if self._first_commit and any(task.counters()["processed"] for task in running):
            self._first_commit = False
            return self._config.commit_interval_ms is None
        return (
            self._clock.monotonic_ms() - self._committed_ms >= interval
            or any(task.wants_commit for task in running)
            or sum(task.uncommitted_bytes for task in running)
            >= self._config.statestore_uncommitted_max_bytes
        )

    async def _commit(self, rebalancer: Rebalancer, *, skip: str | None = None) -> bool:
        """Commit all running tasks except `skip`, as the module's docstring describes.

        Returns False if a rebalance prevented the commit. The work is then kept for the next one.
        """
        began, group = self._clock.monotonic_ms(), rebalancer.group
        if group.generation_id < 0:  # a commit without a generation would not be fenced
            return False
        if not await self.placement.verify(self._deployer.manifest, last=self.stopping):
            rebalancer.member.rejoin("an input has new partitions")
            raise RollbackNeeded("keys have moved, because an input has new partitions")
        running = [t for t in self.tasks.in_state(TaskState.RUNNING) if str(t.id) != skip]
        by_task = [(task, await task.prepare_commit()) for task in running]
        self._turns.committed()
        offsets = {name: at for _, each in by_task for name, at in each.items()}
        positions = self._deployer.positions(offsets)
        if self._config.exactly_once:
            await self.collector.send(positions, _refuse_position)
        await self.collector.flush()
        if any([await task.send_changelogs() for task in running]):
            await self.collector.flush()
        await self._check_history()
        done = True
        if self._config.exactly_once:
            await self.collector.commit_transaction(offsets, group)
        elif offsets:
            done = await self._commit_offsets(rebalancer, offsets)
            # Send the offsets' copy to the manifest only now, so that the copy is never ahead of
            # the committed state.
            if done:
                await self.collector.send(positions, _refuse_position)
        # Write the stores only if the offsets are committed. Otherwise a restart would replay from
        # the previous commit, and might need windows that have expired after that commit.
        if done:
            for task in running:
                task.commit_stores()
        self._committed_ms = self._clock.monotonic_ms()
        if offsets and done:
            for task, each in by_task:
                task.committed.update(each)
            self.commits += 1
            self.commit_ms += self._committed_ms - began
            self._failing = None
        return done

    async def _commit_offsets(
        self, rebalancer: Rebalancer, offsets: Mapping[TopicPartition, OffsetAndMetadata]
    ) -> bool:
        group = rebalancer.group

        async def attempt() -> bool:
            member = group.member_id, group.generation_id
            codes = await self._coordinator.commit(offsets, member, group.group_instance_id)
            for (topic, partition), code in codes.items():
                if code in _BETWEEN_GENERATIONS:
                    self._refused(code)
                    return False
                if code in (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE):
                    self._coordinator.forget()
                if code != ErrorCode.NONE:
                    raise broker_error(code, f"the offset of {topic}-{partition}", "Read")
            return True

        return await self._cluster.retrying(attempt)

    def _refused(self, code: ErrorCode) -> None:
        """If a commit shows that the group has evicted this member, tell the member immediately.

        Otherwise it would find out only at its next heartbeat.
        """
        rebalancer = self.rebalancer
        if rebalancer is not None and code == ErrorCode.UNKNOWN_MEMBER_ID:
            rebalancer.member.feed(CommitResponseReceived(code, rebalancer.group.generation_id))

    # -- failures --

    async def _failed(self, error: Exception) -> None:
        """Roll the tasks back after a recoverable error. Raise for any other error.

        It also raises once failures have continued for `task.timeout.ms` without a commit.
        """
        if not is_recoverable(error):
            raise _fatal(error)
        now, limit = self._clock.monotonic_ms(), self._config.task_timeout_ms
        first, last = self._failing or (now, now)
        fresh = self._failing is None or now - last > limit
        since = now if fresh else first
        self._failing = since, now
        if now - since > limit:
            raise StreamsError(
                f"Nothing could be committed for task.timeout.ms ({limit}). Last error: {error}"
            ) from error
        _log.warning("Going back to the last commit: %s", error)
        if isinstance(cause := root_cause(error), KafkaError):
            self._refused(cause.code)
        self._dirty = True
        self.tasks.roll_back(lost=False)
        if not fresh:
            await self._clock.sleep(self._cluster.pause_ms(3))

    async def _recover(self) -> None:
        self.rollbacks += 1
        await self.collector.close()
        await self.collector.open()
        if self.plan.global_subtopologies:
            await self.global_state.start(await current_topics(self._cluster, self.plan))
        self._dirty = False

    async def _send_last_output(self, error: RecordError) -> None:
        """Save what can be saved when a failed record is about to stop the application.

        The record is written to the dead-letter topic, if there is one. Without transactions, the
        task's earlier results are also sent, and the other tasks are committed.
        """
        failed = next(
            (t for t in self.tasks.tasks.values() if str(t.id) == error.context.task_id), None
        )
        dead_letters = self.settings.task.errors_dead_letter_queue_topic_name
        assert self.rebalancer is not None
        if failed is None or failed.executor is None:
            return
        with suppress(StreamsError, ClientError, KafkaError, TimeoutError):
            async with within(self._clock, LAST_OUTPUT_MS):
                if not self._config.exactly_once:
                    await failed.send_last_output(only=None)
                    await self._commit(self.rebalancer, skip=str(failed.id))
                elif dead_letters is not None:
                    await self.collector.close()
                    await self.collector.open()
                    await failed.send_last_output(only=dead_letters)
                    await self.collector.commit_transaction({}, self.rebalancer.group)

    # -- in the background --

    async def _watch_topics(self, rebalancer: Rebalancer) -> None:
        """Trigger a rebalance when the application's topics or their partition counts change."""
        interval = max(min(WATCH_MS, self.settings.admin.metadata_max_age_ms), TICK_MS)
        while True:
            await self._clock.sleep(interval)
            if rebalancer.rebalancing or rebalancer.assignment.waits:
                continue
            self.tasks.remove_old_state()
            try:
                changed = await current_topics(self._cluster, self.plan) != rebalancer.topics
            except ClientError, KafkaError:
                continue
            except StreamsError:
                changed = True  # the leader will check again, and report the error to all
            if changed:
                rebalancer.member.rejoin("the application's topics have changed")

    async def _watch_logins(self) -> None:
        """Keep `login_refused` up to date.

        This runs in the background, because the processing loop may wait in a commit for as long as
        logins fail.
        """
        while True:
            await self._clock.sleep(LOGIN_WATCH_MS)
            refused = self._cluster.login_error is not None or self.collector.login_refused
            refused = refused or any(reader.login_refused for reader in self._readers)
            if refused != self.login_refused:
                self.login_refused = refused
                if self.options.on_turn is not None:
                    self.options.on_turn()

    async def _monitor_offsets(self) -> None:
        """Poll the offsets for watermarks, and stop the worker for `stop.when.drained`.

        A failed poll only keeps windows open for longer, so it is simply repeated.
        """
        monitor = OffsetMonitor(self.context, self._cluster, self._admin, self.tasks)
        while not monitor.drained:
            await self._clock.sleep(POLL_MS)
            try:
                await monitor.poll()
            except (AdminError, ClientError, KafkaError) as error:
                if not is_recoverable(error):
                    raise
                _log.debug("Cannot look up offsets: %s", error)
        _log.info("The input is drained.")
        self.stop()

    async def _purge(self) -> None:
        purger = Purger(self._access, self.plan)
        while self.plan.internal_topics:
            await self._clock.sleep(max(self._config.repartition_purge_interval_ms, TICK_MS))
            try:
                await purger.purge(self.tasks.in_state(TaskState.RUNNING))
            except (AdminError, ClientError, KafkaError) as error:
                _log.warning("Cannot purge internal topics: %s", error)

    async def _sample_stores(self) -> None:
        """Sample the changelogs until they show which hash partitions each store's keys."""
        pause_ms, undecided = 1_000, True
        while undecided:
            await self._clock.sleep(pause_ms)
            pause_ms = min(pause_ms + 1_000, WATCH_MS)
            with suppress(ClientError, KafkaError):
                undecided = await self.placement.sample_stores()


def _store_shapes(plan: TopologyPlan, topic_ids: Mapping[str, str]) -> dict[str, tuple[str, str]]:
    """Return each store's storage format (`fingerprint`), and the topic id of its changelog.

    The id is empty for a store without a changelog.
    """
    return {
        plan.stored_name(name): (spec.fingerprint, topic_ids.get(log.name, "") if log else "")
        for sub in plan.subtopologies.values()
        for name, spec in sub.stores.items()
        for log in [sub.changelogs.get(name)]
    }


def _refuse_position(_batch: object, _index: int, error: Exception) -> None:
    raise StreamsError(f"Cannot write to the manifest: {error}") from error


def _fatal(error: Exception) -> StreamsError:
    if isinstance(error, StorageError) and not error.is_damage:
        return error.without_damage()
    if isinstance(error, StreamsError) and not is_recoverable(error):
        return error
    fatal = StreamsError(f"The application cannot go on: {error}")
    fatal.__cause__ = error
    return fatal

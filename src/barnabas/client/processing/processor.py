"""Runs `Consumer.process` on the caller's event loop.

```
Engine.ready ──► PartitionQueues ──► KeyScheduler ──► Runner ──► handler
                                       │     ▲                      │
                       commit ◄────────┘     └─── result or retry ◄─┘
```

A record that keeps failing is written to the dead letter topic by `DlqWriter`, and only then counts
as finished. Without a dead letter topic, its error ends the call.

Most of the work is done in `_turn`, which runs whenever something has changed: records have
arrived, a handler has ended, a timer has fired, or the assignment is different. The engine runs in
another thread, so each turn first compares the engine's partitions with the scheduler's:

| the partition was | detected by                    | its running handlers                       |
|-------------------|--------------------------------|--------------------------------------------|
| revoked           | `token` is None                | may finish; their results can be committed |
| lost              | `gone` is set                  | are cancelled; nothing is committed        |
| moved by a seek   | `position` is not `reached`    | are cancelled; nothing is committed        |

`token`, `gone` and `position` are fields of the engine's `AssignedPartition`, and `reached` is the
offset up to which the scheduler has received records. Progress is stored in each
`AssignedPartition`, from where the engine commits it. The processor starts one commit at a time.
Without a group or without auto-commit it starts none, and finished records stop counting against
`max_in_flight` as if they were committed.

`stopping` describes how the call ends. The positions are then moved back to the first unfinished
records, so that a later call continues from them.
"""

import asyncio
from collections.abc import Coroutine, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from barnabas.client.consumer.records import ExhaustedEvent
from barnabas.client.consumer.running import ConsumerRuntime, ConsumerSettings
from barnabas.client.consumer.subscription_state import (
    AssignedPartition,
    CommitRefused,
    OffsetAndMetadata,
)
from barnabas.client.errors import ClientError
from barnabas.client.handlers import runs_on_loop
from barnabas.client.processing.completed_ranges import NOTHING, decode
from barnabas.client.processing.dlq_writer import DlqWriter
from barnabas.client.processing.failures import (
    OUTAGE_PAUSE_MS,
    HandlerDidNotRun,
    Refusals,
    Reject,
    RetryAfter,
    RetryLater,
    Stop,
    Verdict,
    as_failure,
    judge,
)
from barnabas.client.processing.key_scheduler import (
    COMMIT_MS,
    KeyScheduler,
    Mark,
    PartitionProgress,
    WorkItem,
)
from barnabas.client.processing.partition_queues import PartitionQueues, TakenRecords
from barnabas.client.processing.plan import ProcessingPlan
from barnabas.client.processing.reporting import ErrorHook, log_given_up
from barnabas.client.processing.runners import runner_for
from barnabas.client.processing.stopping import Stoppable
from barnabas.client.processing.tracing import traced
from barnabas.client.sentry import capture, scope_of
from barnabas.context_variables import without_connections
from barnabas.host import open_ports
from barnabas.host.subprocesses.protocol import NotStarted
from barnabas.ports import Timer
from barnabas.security.errors import is_refused_login
from barnabas.serialization.base import DeserializationError
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

_log = get_logger("barnabas.client.consumer")
AHEAD_BYTES = 4 * 1024 * 1024
"""No more batches are taken from the engine while this many bytes wait in `PartitionQueues`.

These bytes are in addition to the records that the scheduler holds.
"""
PAUSE_MS = 100
"""The pause after a failed commit, and the interval of the checks for `until_end`."""


class Processor(Stoppable[None]):
    """One call of `Consumer.process`.

    Its methods must run on its event loop, except `wake` and `stop`, which any thread may call.
    """

    def __init__(
        self, running: ConsumerRuntime, setup: ConsumerSettings, plan: ProcessingPlan
    ) -> None:
        """Call this on the event loop that will run the processor. Raises `ValueError`."""
        self._running = running
        self._engine = running.engine
        self._plan = plan
        loop = asyncio.get_running_loop()
        config, handler = setup.config, plan.handler
        if setup.decoder is not None:
            handler = setup.decoder.before(handler)
        # Handler processes are not traced, because each would need its own OpenTelemetry setup.
        if not plan.processes:
            handler = traced(handler, config.group_id)
        self._runner = runner_for(
            handler, loop, plan.concurrency, plan.processes, self._ended, plan.process_setup
        )
        self._commits = config.group_id is not None and config.enable_auto_commit
        self._scheduler = KeyScheduler(plan.order, plan.limits(config.prefetch_bytes))
        self._queues = PartitionQueues(self._engine)
        self._ports = open_ports(loop)
        super().__init__(self._ports.clock, config.revoke_timeout_ms)
        self._dlq: DlqWriter | None = None
        if plan.dead_letter is not None:
            self._dlq = DlqWriter(self._ports, setup, plan.dead_letter)
        self._assigned: dict[TopicPartition, AssignedPartition] = {}
        self._omit_metadata = False
        self._timer: Timer | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._committing: asyncio.Task[None] | None = None
        self._commit_since: int | None = None
        self._commit_not_before = 0
        self._cancelled: set[WorkItem] = set()
        self._ended_calls = 0
        self._refusals = Refusals()
        on_loop = plan.is_asyncio or runs_on_loop(plan.handler)
        self._hook = None if plan.on_error is None else ErrorHook(plan.on_error, on_loop=on_loop)

    # -- lifecycle --

    async def _open(self) -> None:
        self._running.monitor.progress = self._progress
        self._running.monitor.failure = None
        hooks = tuple if self._hook is None else self._hook.running
        self._running.soon(partial(self._running.monitor.watch, self._runner.running, hooks))
        await self._runner.open()
        if self._dlq is not None:
            await self._dlq.open()
        if self._plan.until_end:
            await self._on_engine(self._engine.stop_at_end(self._plan))
            await self._running.joining.timeout(None, lambda: not self._stopping)
        await self._on_engine(self._engine.rewind(list(self._engine.subscriptions.held.values())))

    def _progress(self) -> int | None:
        return self._ended_calls if self._scheduler.running else None

    def _result(self) -> None:
        return None

    def _is_drained(self) -> bool:
        self._sync_assignment()
        return not self._scheduler.running

    async def _drain(self) -> None:
        """Wait up to revoke.timeout.ms for running handlers, then commit the finished records."""
        for name in list(self._scheduler.parts):
            self._close(name)
        try:
            await self._within_grace(self._is_drained)
        finally:
            for part in list(self._scheduler.parts.values()):
                self._cancel([work for work in part.open.values() if work.running])
        await self._runner.settle()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._sync_assignment()
        self._mark()
        if self._commits:
            try:
                await self.commit()
            except (ClientError, KafkaError) as error:  # the next owner repeats some records
                _log.warning("the last commit failed: %s", error)
        kept = [assigned for assigned in self._assigned.values() if assigned.token is not None]
        for assigned in kept:
            assigned.drop()
        with suppress(ClientError):
            await self._on_engine(self._engine.rewind(kept))

    def _cancel(self, works: list[WorkItem]) -> None:
        recalled = self._recall(works)
        for work in works:
            if work not in recalled:
                self._cancelled.add(work)
                self._runner.cancel(work)

    def _recall(self, works: Iterable[WorkItem]) -> list[WorkItem]:
        """Take back from the runner the records in `works` that no handler has started.

        Returns those records. Their partitions must be closed already, so that the scheduler drops
        the records.
        """
        recalled = self._runner.recall(set(works))
        for work in recalled:
            self._scheduler.again(work, 0)
        return recalled

    async def _end(self) -> None:
        self._running.monitor.failure = self._error
        self._running.monitor.progress = self._engine.progress
        self._running.soon(self._running.monitor.watch)
        if self._hook is not None:
            self._hook.close()
        if self._timer is not None:
            self._timer.cancel()
        if self._plan.until_end:
            self._running.soon(partial(self._engine.read_on, self._plan))
        try:
            await self._runner.close(self._grace_left_ms)
            if self._dlq is not None:
                await self._dlq.close()
        finally:
            self._ports.close()

    async def _on_engine(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            future = asyncio.run_coroutine_threadsafe(work, self._running.thread.loop)
        except RuntimeError:
            work.close()
            raise ClientError("the consumer is closed") from None
        await asyncio.wrap_future(future)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # -- reacting to changes --

    def _turn(self) -> None:
        """React to new records, results and assignments."""
        self._raise_errors()
        self._sync_assignment()
        self._fill()
        now = self._clock.monotonic_ms()
        begun = self._scheduler.start(now)
        if begun:
            self._runner.start(begun)
        self._commit_if_due(now)
        self._sleep(now)
        if self._plan.until_end and self._engine.is_at_end:
            self._stopping |= not any(part.open for part in self._scheduler.parts.values())

    def _raise_errors(self) -> None:
        """Raise the consumer's next error. Transient errors are only logged."""
        try:
            self._engine.raise_errors()
        except CommitRefused as error:  # from a listener's commit for lost partitions
            _log.warning("while processing: %s", error)
        except KafkaError as error:
            if not error.code.retriable or self._engine.fatal is error:
                raise
            _log.warning("while processing: %s", error)

    def _sync_assignment(self) -> None:
        """Apply seeks, pauses, revocations and losses to the scheduler."""
        for name, part in list(self._scheduler.parts.items()):
            assigned = self._assigned[name]
            # The partition was lost, or a seek has moved its position.
            if assigned.gone or assigned.position != part.reached:
                self._cancel([work for work in self._scheduler.end(name) if work.running])
            elif assigned.token is None:  # being revoked
                self._close(name)
                self._publish(part)
                if not part.running:
                    self._scheduler.end(name)
                    assigned.drop()
                    self._running.soon(self._engine.moved)
            else:
                self._scheduler.pause(part, assigned.paused)

    def _close(self, name: TopicPartition) -> None:
        """Start no more records of a partition, including those already queued in the runner."""
        part = self._scheduler.parts[name]
        if part.closing:
            return
        self._scheduler.close(name)
        self._recall(work for work in part.open.values() if work.running)

    def _fill(self) -> None:
        queues, scheduler = self._queues, self._scheduler
        scheduler.partitions = max(len(self._engine.subscriptions.held), len(scheduler.parts))
        held = {name for name, part in scheduler.parts.items() if part.held}
        if queues.nbytes_waiting(held) < AHEAD_BYTES:
            queues.sort()
        if self._engine.prefetch.awaits_application:
            self._running.soon(self._engine.fill)
        for name in queues.names():
            capacity = scheduler.capacity(scheduler.parts.get(name))
            if capacity and name not in held:
                for taken in queues.take(name, capacity):
                    self._received(name, taken)
        for part, hold in scheduler.holds():
            self._spawn(self._on_engine(self._engine.hold(self._assigned[part.name], hold)))

    def _received(self, name: TopicPartition, taken: TakenRecords) -> None:
        part = self._scheduler.parts.get(name)
        if (
            part is None
            or self._assigned[name] is not taken.assigned
            or part.reached != taken.start
        ):
            saved = taken.assigned.saved
            known = NOTHING
            if saved is not None and saved.offset == taken.start:
                known = decode(saved.offset, saved.metadata)
            if part is not None:
                self._cancel([work for work in self._scheduler.end(name) if work.running])
            self._assigned[name] = taken.assigned
            part = self._scheduler.begin(name, taken.start, known)
        self._scheduler.received(part, taken.events, taken.reached)
        if not part.open:
            self._publish(part)

    def _sleep(self, now: int) -> None:
        """Set the timer for the next deadline."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        times = [self._scheduler.next_due(), now + PAUSE_MS if self._plan.until_end else None]
        if self._commit_since is not None and self._committing is None:
            times.append(max(self._commit_since + COMMIT_MS, self._commit_not_before))
        due = min((each for each in times if each is not None), default=None)
        if due is not None:
            self._timer = self._clock.call_later(max(due - now, 1), self._on_change.set)

    # -- handlers that have ended --

    def _ended(self, work: WorkItem, error: BaseException | None) -> None:
        """Apply a handler's outcome: finish, retry or dead-letter the record, or stop."""
        self._on_change.set()
        self._ended_calls += 1
        if error is None or work.part.gone:
            self._cancelled.discard(work)
            self._done(work)
            return
        if self._is_cut_short(error) or work in self._cancelled:
            self._cancelled.discard(work)
            self._scheduler.again(work, 0)
            return
        is_refused, error = is_refused_login(error), as_failure(error)
        if is_refused and self._refusals.is_lasting(work.event[:3], self._clock.monotonic_ms()):
            self._fail(error)
        is_outage = isinstance(error, NotStarted) or (
            isinstance(error, DeserializationError) and error.retriable
        )
        # A sound record must not become a dead letter.
        if is_refused or (is_outage and self._dlq is not None):
            _log.warning("%s-%d at offset %d cannot run yet", *work.event[:3], exc_info=error)
            work.attempts -= 1
            self._scheduler.again(work, self._clock.monotonic_ms() + OUTAGE_PAUSE_MS)
        elif self._hook is None or isinstance(error, Reject | RetryAfter | HandlerDidNotRun):
            self._apply(work, self._judge(work, error), error)
        else:
            goes_on = isinstance(self._judge(work, error), RetryLater) or self._is_signalled()
            event = work.event if goes_on else ExhaustedEvent._make(work.event)
            self._hook.call(event, error, partial(self._hook_ended, work, error))

    def _hook_ended(self, work: WorkItem, error: Exception, raised: BaseException | None) -> None:
        self._on_change.set()
        if raised is not None and not isinstance(raised, Reject | RetryAfter):
            self._fail(raised)
            raised = None
        if work.part.gone or work in self._cancelled:
            self._ended(work, error)
        else:
            self._apply(work, self._judge(work, raised or error), error)

    def _judge(self, work: WorkItem, error: Exception) -> Verdict:
        return judge(
            self._plan.retry,
            work.attempts,
            error,
            dead_letter=self._dlq is not None,
            below=self._ports.random.below,
        )

    def _apply(self, work: WorkItem, verdict: Verdict, error: Exception) -> None:
        where = f"{work.event.topic}-{work.event.partition} at {work.event.offset}"
        if isinstance(verdict, RetryLater):
            _log.info("attempt %d at %s failed: %r", work.attempts, where, error)
            self._scheduler.again(work, self._clock.monotonic_ms() + verdict.delay_ms)
        elif self._is_signalled() and not isinstance(error, Reject):
            _log.warning("%s failed during the stop, and will run again: %r", where, error)
            self._scheduler.again(work, 0)
        elif isinstance(verdict, Stop):
            text = "attempt %d at %s failed, and was the last: %r"
            with scope_of(error):
                _log.error(text, work.attempts, where, error, exc_info=error)
                capture(error, group_id=self._engine.config.group_id)
            self._scheduler.again(work, 1 << 62)
            self._fail(error)
        else:
            log_given_up(_log, work.event, self._engine.config.group_id, error)
            without_connections().run(self._spawn, self._send_to_dlq(work, error))

    async def _send_to_dlq(self, work: WorkItem, error: BaseException) -> None:
        """Write the record to the dead letter topic, then count it as finished."""
        assert self._dlq is not None
        try:
            await self._dlq.write(work.event, error, work.attempts)
        except Exception as failure:  # from the cluster, or from formatting the error
            self._scheduler.again(work, 1 << 62)
            self._fail(failure)
        else:
            self._done(work)
            self._on_change.set()

    def _done(self, work: WorkItem) -> None:
        self._scheduler.finish(work)
        if self._commit_since is None and self._scheduler.done:
            self._commit_since = self._clock.monotonic_ms()

    # -- commits --

    def _publish(self, part: PartitionProgress) -> None:
        """Store the partition's progress where the engine's next commit will find it."""
        assigned = self._assigned[part.name]
        offset, metadata = part.to_commit()
        progress = OffsetAndMetadata(
            offset, "" if self._omit_metadata else metadata, assigned.leader_epoch
        )
        assigned.publish(part.reached, progress)

    def _commit_if_due(self, now: int) -> None:
        if self._committing is not None or now < self._commit_not_before:
            return
        waited = 0 if self._commit_since is None else now - self._commit_since
        if self._scheduler.commit_due(waited):
            self._commit_since = None
            self._committing = self._spawn(self._commit(self._mark()))
            self._committing.add_done_callback(self._committed)

    def _committed(self, _task: asyncio.Task[None]) -> None:
        self._committing = None
        if self._commit_since is None and self._scheduler.done:
            self._commit_since = self._clock.monotonic_ms()
        self._on_change.set()

    def _mark(self) -> Mark:
        for part in self._scheduler.parts.values():
            self._publish(part)
        return self._scheduler.mark()

    async def _commit(self, mark: Mark) -> None:
        if self._commits:
            try:
                await self._on_engine(self._engine.commits.commit_processed(None))
            except CommitRefused:  # the next `_turn` drops the lost partitions
                self._commit_not_before = self._clock.monotonic_ms() + PAUSE_MS
                return
            except KafkaError as error:
                self._commit_not_before = self._clock.monotonic_ms() + PAUSE_MS
                if error.code == ErrorCode.OFFSET_METADATA_TOO_LARGE and not self._omit_metadata:
                    _log.warning(
                        "the broker's offset.metadata.max.bytes is too small to list the finished "
                        "records in commits, so a crash will repeat more records"
                    )
                    self._omit_metadata = True
                elif not error.code.retriable:
                    self._fail(error)
                return
            except ClientError as error:
                self._commit_not_before = self._clock.monotonic_ms() + PAUSE_MS
                _log.warning("a commit failed: %s", error)
                return
        self._scheduler.settle(mark)

    async def commit(self) -> None:
        """Commit the finished records now. Raises the same errors as `Consumer.commit`."""
        mark = self._mark()
        if self._running.engine.config.group_id is not None:
            await self._on_engine(self._engine.commits.commit_processed(None))
        self._scheduler.settle(mark)

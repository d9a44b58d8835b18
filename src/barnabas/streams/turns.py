"""Chooses the tasks that run, so that a process pays for its records and not for its partitions.

A task gets a slice only if something has happened that it could act on. Each slice ends by saying
what that would be (`Task.wakes_on`):

  Wake      The task runs again          Because it
  --------  ---------------------------  ----------------------------------------------------------
  NOW       in the next round            has records or due results left
  RESPONSE  after any fetch response     waits to learn whether an input has more records
  TICK      at the worker's next tick    has a timer, or records or watermarks that time may release
  INPUT     when its own input arrives   has nothing to do. A watermark counts as input

Each row includes those below it. The tasks of a *round* run in turn, for about `SLICE_MS` a call.

A commit must forward all updates that caches have merged, within the transaction's and the
session's time-outs. That time is divided among the tasks that have had work since the last commit.
"""

from collections import deque
from typing import Final

from barnabas.streams.task import Task, TaskContext, TaskState, Wake
from barnabas.streams.task_manager import TaskManager
from barnabas.streams.topology.engine.slices import SLICE_MS
from barnabas.telemetry import get_logger
from barnabas.wire.partitions import TopicPartition

STALE_LAG_MS: Final = 1_000
"""If the reader has not been polled for this long, the known end offsets may be out of date."""
_log = get_logger("barnabas.streams")


class Turns:
    """Gives slices to the running tasks of one process."""

    def __init__(self, context: TaskContext, tasks: TaskManager) -> None:
        self._clock, self._reader, self._tasks = context.clock, context.inputs, tasks
        self._exactly_once = context.settings.streams.exactly_once
        self._warn_after_ms = context.settings.producer.transaction_timeout_ms
        self._flush_ms, _ = context.settings.flush_times()
        self._round: deque[Task] = deque()
        self._eager: dict[Task, None] = {}
        """The tasks that ended the last round with `Wake.NOW` or `Wake.RESPONSE`."""
        self._sharing: set[Task] = set()
        self._task_of: dict[TopicPartition, Task] = {}
        self._polled_ms = self._clock.monotonic_ms()

    def poll(self) -> None:
        """Queue the batches that have arrived."""
        now = self._clock.monotonic_ms()
        self._reader.poll()
        if now - self._polled_ms > STALE_LAG_MS:
            for task in self._tasks.in_state(TaskState.RUNNING):
                task.distrust_ends()
        self._polled_ms = now

    def committed(self) -> None:
        """Note that all caches have been flushed."""
        self._sharing.clear()

    async def run(self, *, tick: bool) -> bool:
        """Continue the round, or begin one. Return whether a full iteration should follow at once.

        Call it with `tick` at each tick, and after any change to the tasks.
        """
        resumed = bool(self._round)
        if not resumed:
            self._begin_round(tick)
        now, busy = self._clock.monotonic_ms(), resumed
        deadline = now + SLICE_MS
        while self._round and now <= deadline:
            if (task := self._round.popleft()).state is not TaskState.RUNNING:
                continue
            task.pace.flush_ms = self._share_ms()
            await task.process()
            began, now = now, self._clock.monotonic_ms()
            if self._exactly_once and now - began > self._warn_after_ms:
                self._warn_too_long(task, now - began)
            if task.wakes_on >= Wake.RESPONSE:
                self._eager[task] = None
            busy |= task.wakes_on is Wake.NOW or task.wants_commit
        if self._reader.must_poll or now > deadline:
            self.poll()
        return busy or bool(self._round or self._reader.arrived)

    def _begin_round(self, tick: bool) -> None:
        ready, self._eager, arrived = self._eager, {}, self._reader.arrived
        running = self._tasks.in_state(TaskState.RUNNING) if tick else []
        if tick:
            self._task_of = {name: task for task in running for name in task.inputs}
        ready |= {self._task_of[name]: None for name in arrived if name in self._task_of}
        arrived.clear()
        ready |= {task: None for task in running if task.wakes_on >= Wake.TICK}
        self._sharing.update(task for task in ready if task.needs_flush_time)
        for task in self._sharing if tick else ():  # Its share may have shrunk since it last ran.
            task.pace.flush_ms = self._share_ms()
        ready |= {task: None for task in running if task in self._sharing and task.holds_too_much}
        self._round.extend(ready)

    def _share_ms(self) -> int:
        return max(self._flush_ms // max(len(self._sharing), 1), SLICE_MS)

    def _warn_too_long(self, task: Task, took_ms: int) -> None:
        self._warn_after_ms = 2 * took_ms
        _log.warning(
            "Task %s worked for %d ms without a chance to commit. If one record or punctuation "
            "has many results, call repartition() before the slow step that takes them. "
            "Otherwise raise transaction.timeout.ms.",
            *(task.id, took_ms),
        )

"""Runs `ShareConsumer.process`: calls a handler for each record, and acknowledges the record.

A record is accepted only if its handler returns. Each call, or job, gets one verdict, which is the
acknowledgement that is sent for its record (see `verdicts.py`):

| the handler                               | verdict                          | uses an attempt |
|-------------------------------------------|----------------------------------|-----------------|
| returns                                   | accept                           |                 |
| raises `Reject`                           | reject                           |                 |
| raises `RetryAfter`                       | release, after the delay         | no              |
| raises another error, or times out        | release, after a backoff         | yes             |
| fails after a stop signal, or is still    | release                          | no              |
| running at the end of the grace time      |                                  |                 |
| cannot run, because of an outage          | release, after `OUTAGE_PAUSE_MS` | no              |

An outage is a failure that is not the record's fault: no process could be started, the schema
registry is unavailable, or a login was refused. `on_error` can override the verdict on a failure,
except on a refused login. On Apache Kafka every release counts as an attempt, except as described in
`plain_brokers`.

A record may be delivered again while its handler is still running, for example after its lock was
lost. No second call is started then. The running call takes over the new delivery, so one worker
never runs a record twice at the same time.

`processing/stopping.py` describes how `process` stops, and the grace time.
"""

import asyncio
import math
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias, cast

from barnabas.client.consumer.decoding import Decoder, SchemaLookupNeeded
from barnabas.client.handlers import check_plain, runs_on_loop
from barnabas.client.processing.failures import (
    OUTAGE_PAUSE_MS,
    HandlerDidNotRun,
    Refusals,
    Reject,
    RetryAfter,
    as_failure,
)
from barnabas.client.processing.plan import ProcessingPlan, ProcessSetup
from barnabas.client.processing.reporting import ErrorHook
from barnabas.client.processing.runners import Handler, runner_for
from barnabas.client.processing.stopping import Stoppable
from barnabas.client.processing.tracing import traced
from barnabas.client.share.engine import HAND_BACK_MS, Demand
from barnabas.client.share.records import ACCEPT, REJECT, RELEASE, AcknowledgementFailed, ShareEvent
from barnabas.client.share.running import ShareRuntime, deserialized
from barnabas.client.share.timing import RateLimit
from barnabas.client.share.verdicts import UNSEEN, Verdict, failed, postponed, uncounted, with_error
from barnabas.host import open_ports
from barnabas.host.subprocesses.protocol import NotStarted
from barnabas.ports import Timer
from barnabas.security.errors import is_refused_login
from barnabas.serialization.base import DeserializationError
from barnabas.telemetry import get_logger
from barnabas.wire.share_tags import MAX_DELAY_MS

_log = get_logger("barnabas.client")
ShareHandler: TypeAlias = Callable[[ShareEvent[Any, Any]], Any]
OnError: TypeAlias = Callable[[ShareEvent[bytes, bytes], Exception], object]
STALL_MS: Final = 100
"""If a job's time limit fires this late, the worker was suspended or its event loop was blocked."""
MAX_STALLS: Final = 3
"""How often a job gets that time back. There is a limit because the job itself may be blocking."""
SPARE_THREADS: Final = 64
"""How many timed-out handlers may keep running before they count against `concurrency`."""


@dataclass(frozen=True, slots=True)
class SharePlan:
    """The validated arguments of `ShareConsumer.process`. Raises `ValueError` or `TypeError`."""

    handler: ShareHandler
    concurrency: int
    processes: int = 0
    on_error: OnError | None = None
    timeout_ms: int | None = None
    process_setup: ProcessSetup = field(default_factory=ProcessSetup)
    until_empty: bool = False
    max_per_second: float | None = None
    is_asyncio: bool = False
    """Whether `process` runs on the application's event loop."""

    def __post_init__(self) -> None:
        ProcessingPlan(cast(Handler, self.handler), self.concurrency, processes=self.processes)
        self.process_setup.check(self.processes)
        check_plain("on_error", self.on_error, "event", "error")
        rate = self.max_per_second
        if rate is not None and not (isinstance(rate, int | float) and 0 < rate < math.inf):
            raise ValueError(f"max_per_second must be a number above 0, or None, not {rate!r}")
        if self.timeout_ms is not None:
            if not isinstance(self.timeout_ms, int | float):
                raise TypeError(f"timeout_ms: expected a number, not {self.timeout_ms!r}")
            if not 0 < self.timeout_ms <= MAX_DELAY_MS:
                raise ValueError("timeout_ms must be above 0 and at most 24 days, or None")


class Processed(NamedTuple):
    """The result of `ShareConsumer.process`.

    It counts the acknowledgements that the broker confirmed, by type, and those that it did not
    confirm.
    """

    accepted: int
    released: int
    rejected: int
    unconfirmed: int


class _Undecodable(Exception):
    """Its cause is the `DeserializationError` of the record itself, and not a handler's error."""


class _Job:
    """One call of the handler (`runners.Work`). `event` is the record's latest delivery."""

    __slots__ = ("event", "key", "timer")

    def __init__(self, event: ShareEvent) -> None:
        self.event = event
        self.key = event[:4]
        self.timer: Timer | None = None

    @property
    def size(self) -> int:
        return len(self.event.key or b"") + len(self.event.value or b"")


def _decoded(decoder: Decoder, event: ShareEvent, *, may_block: bool) -> ShareEvent[Any, Any]:
    try:
        return deserialized(decoder, event, may_block=may_block)
    except DeserializationError as error:
        raise _Undecodable from error


class _Function:
    """Deserializes an event, then calls the handler. It can be pickled, to run in a process."""

    def __init__(self, decoder: Decoder, handler: ShareHandler) -> None:
        self._decoder = decoder
        self._handler = handler

    def __call__(self, event: ShareEvent) -> Any:
        return self._handler(_decoded(self._decoder, event, may_block=True))


class _Coroutine(_Function):
    async def __call__(self, event: ShareEvent) -> Any:
        try:
            event = _decoded(self._decoder, event, may_block=False)
        except SchemaLookupNeeded:
            event = await asyncio.to_thread(_decoded, self._decoder, event, may_block=True)
        return await self._handler(event)


def _unless_running(in_threads: set[object], handler: ShareHandler, event: ShareEvent) -> Any:
    """Call the handler, or postpone the record if another thread is still handling it.

    A thread can outlive its call of `process`, and the next call can receive the same record.
    """
    if (key := event[:4]) in in_threads:
        raise RetryAfter(OUTAGE_PAUSE_MS)
    in_threads.add(key)
    try:
        return handler(event)
    finally:
        in_threads.discard(key)


class ShareProcessor(Stoppable[Processed]):
    """One call of `ShareConsumer.process`.

    Invariant: a record has at most one running call, which is in `_jobs` or in `_overdue`. Each job
    in `_jobs` gets exactly one verdict, either when it is removed or after a wait in `_failed`.
    """

    def __init__(self, running: ShareRuntime, plan: SharePlan) -> None:
        """Raises `ValueError` for a coroutine handler with `processes`."""
        loop, config = asyncio.get_running_loop(), running.setup.config
        handler, on_loop = plan.handler, runs_on_loop(plan.handler)
        if running.setup.decoder is not None:
            handler = (_Coroutine if on_loop else _Function)(running.setup.decoder, handler)
        if not on_loop and not plan.processes:
            handler = partial(_unless_running, running.in_threads, handler)
        call = cast(Handler, handler)
        if not plan.processes:
            call = traced(call, config.group_id)
        threads = plan.concurrency + SPARE_THREADS
        self._runner = runner_for(
            call,
            loop,
            threads,
            plan.processes,
            self._ended,
            plan.process_setup,
            plan.timeout_ms,
        )
        self._ports = open_ports(loop)
        super().__init__(self._ports.clock, config.revoke_timeout_ms)
        self._running = running
        self._engine = running.engine
        self._plan = plan
        on_loop |= plan.is_asyncio
        self._hook = None if plan.on_error is None else ErrorHook(plan.on_error, on_loop=on_loop)
        self._rate = None if plan.max_per_second is None else RateLimit(plan.max_per_second)
        self._rate_timer: Timer | None = None
        self._failed: set[_Job] = set()
        """Jobs whose verdict waits for `on_error`, or for the pause after an outage."""
        self._busy_ms = self._clock.monotonic_ms()
        """The last time at which `_turn` found a job running."""
        self._was_busy = False
        self._jobs: dict[object, _Job] = {}
        self._overdue: dict[object, _Job] = {}
        """Calls that are still running, although their attempt has failed by timing out."""
        self._counted: set[_Job] = set()
        """The running calls that have timed out, which has already counted as a failed attempt.

        If such a call raises an error later, that uses up no further attempt.
        """
        self._deadlines: OrderedDict[_Job, int] = OrderedDict()
        """When each job's time limit ends. All have the same limit, so the earliest comes first."""
        self._timer: Timer | None = None
        self._deadline_timer: Timer | None = None
        self._before = self._engine.confirmed.copy()
        self._unconfirmed = 0
        self._refusals = Refusals()

    async def _open(self) -> None:
        await self._runner.open()
        self._engine.processing = True
        self._engine.sources.look_again()
        calls = self._runner.running, tuple if self._hook is None else self._hook.running
        self._engine.soon(self._running.monitor.watch, *calls, self._plan.timeout_ms)

    def _result(self) -> Processed:
        done = self._engine.confirmed - self._before
        return Processed(done[ACCEPT], done[RELEASE], done[REJECT], self._unconfirmed)

    def _free(self) -> int:
        """Return how many more jobs could start now. It is negative if jobs wait for a process."""
        places = min(self._plan.concurrency, self._runner.capacity)
        if self._rate is not None and self._plan.processes:
            # Jobs that queued up in the pool would later start in a burst.
            places = min(places, self._plan.processes)
        return (
            places
            - len(self._jobs)
            - len(self._failed)
            - max(0, len(self._overdue) - SPARE_THREADS)
        )

    def _turn(self) -> None:
        self._report_failures()
        self._running.raise_errors()
        if self._stopping:
            return
        self._engine.withdraw(self)
        if (free := self._free()) > 0 and (events := self._engine.take(self._admitted(free))):
            self._start(events)
            self._was_busy = True
            # Jobs that end at once can then be acknowledged by the next fetch.
            self.loop.call_soon(self._ask)
        else:
            self._ask()

    def _ask(self) -> None:
        """Request a record for each free place, unless another turn is due and will do that."""
        if self._woken or self._stopping:
            return
        is_busy, until_empty = bool(self._jobs or self._failed), self._plan.until_empty
        if until_empty and self._is_empty(is_busy) and self._engine.may_stop():
            self.stop()
        elif (free := self._admitted(self._free())) > 0:
            patient = not (is_busy or until_empty)
            self._engine.want(self, Demand(free, self.wake, is_busy, until_empty, patient))
        if self._plan.processes and self._jobs and self._timer is None:
            self._timer = self._clock.call_later(HAND_BACK_MS, self._hand_back_surplus)

    def _admitted(self, free: int) -> int:
        """Return how many of `free` jobs the rate limit admits. If none, schedule another turn."""
        if self._rate is None:
            return free
        now_ms = self._clock.monotonic_ms()
        if not (allowed := self._rate.allowed(now_ms)):
            if self._rate_timer is not None:
                self._rate_timer.cancel()
            # A turn each second shows the health check that the worker is not stuck.
            wait_ms = math.ceil(min(self._rate.next_ms - now_ms, 1_000))
            self._rate_timer = self._clock.call_later(wait_ms, self.wake)
        return min(free, allowed)

    def _is_empty(self, is_busy: bool) -> bool:
        """Whether the queue is empty, for `until_empty`.

        Only fetches that began after the last job ended count, because a job may enqueue others.
        """
        if is_busy or self._was_busy:
            self._busy_ms = self._clock.monotonic_ms()
        self._was_busy = is_busy
        return not is_busy and self._engine.was_empty_after(self._busy_ms)

    def _start(self, events: list[ShareEvent]) -> None:
        """Start a call for each event, unless its record already has a running call.

        That happens if the record's lock was lost and it was delivered again. The running call then
        takes over the new delivery.
        """
        jobs, overdue, new = self._jobs, self._overdue, []
        timeout_ms = None if self._plan.processes else self._plan.timeout_ms
        ends_ms = 0 if timeout_ms is None else self._clock.monotonic_ms() + timeout_ms
        for fresh in map(_Job, events):
            job = jobs.setdefault(fresh.key, overdue.pop(fresh.key, fresh) if overdue else fresh)
            if job is fresh:
                new.append(job)
            else:
                job.event = fresh.event
            if timeout_ms is not None and job.timer is None:
                self._deadlines.setdefault(job, ends_ms)
        if timeout_ms is not None and self._deadline_timer is None:
            self._deadline_timer = self._clock.call_later(timeout_ms, self._check_deadlines)
        if self._rate is not None:
            self._rate.started(len(new))
        self._runner.start(new)

    def _hand_back_surplus(self) -> None:
        """Hand back the jobs that exceed the process pool's capacity.

        The capacity shrinks when jobs become slower. Other workers can then start the waiting jobs
        sooner.
        """
        self._timer = None
        if (free := self._free()) < 0 and self._engine.hands_back_for_free:
            self._recall(list(self._jobs.values())[free:])
        self.wake()

    def _recall(self, jobs: list[_Job]) -> None:
        for job in self._runner.recall(set(jobs)):
            self._conclude(job, UNSEEN)

    async def _drain(self) -> None:
        self._engine.withdraw(self)
        self._recall(list(self._jobs.values()))
        try:
            await self._within_grace(lambda: not self._jobs and not self._failed)
        finally:
            for job in [*self._jobs.values(), *self._failed]:
                text = (
                    "%s-%d at offset %d did not finish within revoke.timeout.ms, and will run again"
                )
                _log.warning(text, *job.event[:3])
                self._runner.cancel(job)
                self._conclude(job, uncounted())
            await self._runner.settle()
            await self._running.call(self._engine.end_processing())
        self._report_failures()
        if self._hook is not None:
            await self._within_grace(self._hook.is_idle)

    async def _end(self) -> None:
        self._running.monitor.failure = self._error
        self._engine.soon(self._running.monitor.watch)
        for timer in filter(None, (self._timer, self._rate_timer, self._deadline_timer)):
            timer.cancel()
        try:
            await self._runner.close(self._grace_left_ms)
        finally:
            if self._hook is not None:
                self._hook.close()
            self._ports.close()

    # -- handlers that have ended --

    def _ended(self, job: _Job, raised: BaseException | None) -> None:
        if not self._woken:
            self._woken = True
            self._on_change.set()
        if self._deadlines:
            self._deadlines.pop(job, None)
        if job.timer is not None:
            job.timer.cancel()
        if was_counted := job in self._counted:
            self._counted.remove(job)
        if raised is None and self._jobs.pop(job.key, None) is not None:
            self._engine.decided.append(job.event)
            if not self._engine.lingering:
                self._engine.linger()
        elif raised is None or job.key not in self._jobs:  # the job already has its verdict
            self._overdue.pop(job.key, None)
        elif self._is_cut_short(raised) or was_counted:
            self._conclude(job, uncounted())
        else:
            self._judge(job, as_failure(raised))

    def _check_deadlines(self) -> None:
        self._deadline_timer = None
        while self._deadlines:
            job, ends_ms = next(iter(self._deadlines.items()))
            if (left_ms := ends_ms - self._clock.monotonic_ms()) > 0:
                self._deadline_timer = self._clock.call_later(left_ms, self._check_deadlines)
                return
            self._timed_out(job, self._deadlines.pop(job))

    def _timed_out(self, job: _Job, ends_ms: int, stalls: int = 0) -> None:
        if self._runner.recall({job}):  # never started: another handler blocked the loop
            self._conclude(job, UNSEEN)
            return
        now_ms = self._clock.monotonic_ms()
        if now_ms - ends_ms >= STALL_MS and stalls < MAX_STALLS:
            more_ms = min(now_ms - ends_ms, self._plan.timeout_ms or 0)
            again = partial(self._timed_out, job, now_ms + more_ms, stalls + 1)
            job.timer = self._clock.call_later(more_ms, again)
            return
        self._overdue[job.key] = job
        self._counted.add(job)
        self._runner.cancel(job)
        error = TimeoutError(f"the job exceeded timeout_ms={self._plan.timeout_ms}")
        self._judge(job, error)
        if len(self._overdue) > SPARE_THREADS and not runs_on_loop(self._plan.handler):
            text = "%d threads run on after their time limit; with processes=N they would be killed"
            _log.warning(text, len(self._overdue))

    def _conclude(self, job: _Job, verdict: Verdict, cause: Exception | None = None) -> None:
        if job in self._failed:
            self._failed.remove(job)
        else:
            del self._jobs[job.key]
        self._deadlines.pop(job, None)
        if job.timer is not None:
            job.timer.cancel()
            job.timer = None
        self._engine.acknowledge(job.event, verdict, cause)
        self._on_change.set()

    def _judge(self, call: _Job, error: Exception) -> None:
        """Choose the verdict for a failed call.

        A call that timed out may keep running and take over a later delivery, so the verdict is
        tracked by a new `_Job`.

        Without `on_error`, a record that cannot be deserialized ends `process`. A wrong
        deserializer fails every record, and would otherwise use up the attempts of the whole queue.
        """
        del self._jobs[call.key]
        call.timer = None
        self._failed.add(job := _Job(call.event))
        is_refused = is_refused_login(error)
        if isinstance(error, RetryAfter) and error.delay_ms > MAX_DELAY_MS:
            error = ValueError(f"RetryAfter({error.delay_ms}) is more than 24 days")
        is_outage = isinstance(error, NotStarted)
        if is_undecodable := isinstance(error, _Undecodable):
            error = cast(DeserializationError, error.__cause__)
            is_outage = error.retriable
        if is_refused:
            _log.warning("%s-%d at offset %d cannot run yet", *job.event[:3], exc_info=error)
            is_lasting = self._refusals.is_lasting(job.event[:3], self._clock.monotonic_ms())
            # On Apache Kafka a stop would use an attempt, so the worker waits there.
            if is_lasting and self._engine.hands_back_for_free:
                self._fail(error)
            self._count(job, error, True, None)
        elif isinstance(error, Reject):
            self._conclude(job, with_error(REJECT, error), error)
        elif isinstance(error, RetryAfter):
            self._conclude(job, postponed(error.delay_ms))
        elif isinstance(error, HandlerDidNotRun):
            self._fail(error)
            self._conclude(job, UNSEEN)
        elif self._hook is not None:
            event = job.event
            if event.is_last_attempt and (is_outage or self._is_signalled()):
                event = ShareEvent._make(event)  # this failure will not count
            self._call_on_error(event, error, partial(self._count, job, error, is_outage))
        elif is_undecodable:
            self._fail(error)
            self._conclude(job, UNSEEN if is_outage else with_error(RELEASE, error), error)
        else:
            if is_outage:
                _log.warning("%s-%d at offset %d cannot run yet", *job.event[:3], exc_info=error)
            elif not job.event.is_last_attempt or self._is_signalled():
                text = "the handler failed for %s-%d at offset %d, delivery %d"
                _log.warning(text, *job.event[:3], job.event.delivery_count, exc_info=error)
            self._count(job, error, is_outage, None)

    def _count(self, job: _Job, error: Exception, is_outage: bool, chosen: Verdict | None) -> None:
        """Acknowledge a failed job. `chosen` is the verdict from `on_error`, or None.

        Without such a verdict the failure uses up an attempt, unless it was an outage or followed a
        stop signal.
        """
        if job not in self._failed:  # already released: `on_error` outlasted the grace time
            return
        if chosen is not None:
            self._conclude(job, chosen, error)
        elif self._is_signalled():
            self._conclude(job, uncounted())
        elif not is_outage or self._stopping:
            self._conclude(job, UNSEEN if is_outage else failed(error), error)
        else:
            verdict = UNSEEN if self._engine.hands_back_for_free else postponed(0)
            job.timer = self._clock.call_later(
                OUTAGE_PAUSE_MS, partial(self._conclude, job, verdict)
            )

    def _call_on_error(
        self, event: ShareEvent, error: Exception, then: Callable[[Verdict | None], None]
    ) -> None:
        """Call `on_error`, and pass the verdict that it chooses, or None, to `then`."""

        def done(raised: BaseException | None) -> None:
            self._on_change.set()
            if isinstance(raised, Reject):
                then(with_error(REJECT, raised if raised.args else error))
            elif isinstance(raised, RetryAfter):
                then(postponed(min(raised.delay_ms, MAX_DELAY_MS)))
            else:
                if raised is not None:
                    self._fail(raised)
                then(None)

        assert self._hook is not None
        self._hook.call(event, error, done)

    def _report_failures(self) -> None:
        failures = [self._engine.failures.popleft() for _ in range(len(self._engine.failures))]
        self._unconfirmed += len(failures)
        causes = {(event.topic, event.partition, event.offset): why for event, why in failures}
        if self._hook is not None:
            for event, why in failures:
                error = AcknowledgementFailed({(event.topic, event.partition, event.offset): why})
                self._call_on_error(ShareEvent._make(event), error, lambda _: None)
        elif causes:
            _log.warning("%s", AcknowledgementFailed(causes))

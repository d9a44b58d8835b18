"""Acquires records when the application requests some, and sends its acknowledgements.

The broker locks each acquired record for this consumer. A verdict is the acknowledgement that the
application chooses: accept, release or reject. A record is also called a job, and a consumer a
worker. To hand a record back is to release it unprocessed. A record goes through these states:

| state    | kept in                       | next                                                |
|----------|-------------------------------|-----------------------------------------------------|
| ready    | a `Lease`, and `ready`        | taken by the application, or handed back            |
| taken    | a `Lease`                     | decided, when the application gives its verdict     |
| decided  | a `Lease`, and `decided`      | queued, by `_route`                                 |
| queued   | its session's `outbox`        | sent, with a ShareAcknowledge or the next fetch     |
| sent     | its session's `in_flight`     | counted in `confirmed`, or added to `failures`      |

A lease is a set of records whose locks expire together (see `holdings`). Its records are dropped
when the locks expire, when the leader moves, or when the session ends (see `session`). A later
verdict on such a record fails.

The rules, and their reasons:

- Nothing is prefetched, because a locked record is unavailable to idle workers. Fetches are sent
  only while a caller wants records and `ready` is empty.
- For the same reason, records that the application does not take soon are handed back. Apache Kafka
  counts that as one of the record's limited delivery attempts, so on Kafka records are handed back
  only after `max.poll.interval.ms`.
- Every acknowledgement ends either confirmed by the broker or in `failures`. None is retried,
  because a failed request ends the session and its locks.
- Locks are renewed for ready records, for records passed to `renew`, and for all records while
  `process` runs. Other locks expire, so that a forgotten record is delivered again.
- A suspect is a record that may have crashed earlier workers. While one waits or runs, no other
  record is fetched or offered (see `suspects`).

Most decisions are made in `_turn`, which runs on the engine's event loop after every change.
Application threads only change the queues and `waiting`, and then schedule a turn.
"""

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from functools import partial
from itertools import groupby
from typing import Any, Final, NamedTuple, cast

from barnabas.client.background_tasks import cancel_all
from barnabas.client.cluster import Cluster
from barnabas.client.counters import ShareCounters
from barnabas.client.errors import AuthenticationFailed, ClientError, broker_error, is_denial
from barnabas.client.health import Outages
from barnabas.client.processing.reporting import log_given_up
from barnabas.client.share.group_defaults import GroupFacts, prepare_group
from barnabas.client.share.held_back import ALONE, HeldBackLog
from barnabas.client.share.holdings import Holdings, Lease, pop_many
from barnabas.client.share.membership import Membership
from barnabas.client.share.plain_brokers import LocalDelays
from barnabas.client.share.records import (
    RELEASE,
    LastAttempt,
    ShareEvent,
    Unpacker,
    with_last_attempts,
)
from barnabas.client.share.session import Ranges, Session
from barnabas.client.share.settings import ShareSettings
from barnabas.client.share.sources import Sources
from barnabas.client.share.suspects import Suspects
from barnabas.client.share.verdicts import (
    ACCEPTED,
    RENEWED,
    RUNS_ALONE,
    Verdict,
    uncounted,
    with_error,
)
from barnabas.client.timeout import within
from barnabas.ports import Ports, Timer
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.share_fetch_response import PartitionData
from barnabas.wire.partitions import TopicIdPartition
from barnabas.wire.private_tags import find_tag
from barnabas.wire.share_tags import HELD_BACK, RETRIED, SUSPECT, WORKER

_log = get_logger("barnabas.client")
HOLDING_WAIT_MS: Final = 100
"""The longest that a fetch may wait while records are held.

Their acknowledgements use the same connection, and would queue behind the fetch.
"""
LINGER_MS: Final = 5
"""How long an acknowledgement waits to be batched, unless a fetch or a commit sends it sooner."""
HAND_BACK_MS: Final = 250
"""How long ready records wait for a busy application before they are handed back."""
CHECKS_PER_LOCK: Final = 6
PLAIN_EMPTY_MS: Final = 3_000
"""How long a broker such as Apache Kafka must return nothing before its queue counts as empty.

Such a broker gives the same response for a partition that is still loading as for an empty one.
"""
NOT_HELD: Final = (
    "this consumer does not hold the record: its lock expired, its leader or connection was lost, "
    "or it was acknowledged before"
)
_MOVED: Final = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH)
_REPORTED_AFTER: Final = 8
"""A fetch error that may be temporary is reported after this many failed fetches in a row."""


class Demand(NamedTuple):
    """A waiting caller's request for `records` records. `wake` is called in the engine's thread."""

    records: int
    wake: Callable[[], object]
    busy: bool = False
    """Whether the caller has handlers running, even ones whose records' locks were lost."""
    until_empty: bool = False
    """Whether to wake the caller after a fetch that finds nothing, too."""
    patient: bool = False
    """Whether the caller waits until records arrive. It then needs no prompt confirmation, so its
    acknowledgements can be sent with the next fetch.
    """


class FailedAcknowledgement(NamedTuple):
    """An acknowledgement that the broker did not confirm."""

    event: ShareEvent[Any, Any]
    cause: Exception


class _Decision(NamedTuple):
    event: ShareEvent[Any, Any]
    verdict: Verdict


class ShareEngine:
    """The state and the background work of one share consumer, on its own event loop.

    Other threads use only the deques, and the methods in the section "from any thread".
    """

    def __init__(self, ports: Ports, setup: ShareSettings, counters: ShareCounters) -> None:
        self._counters = counters
        self._loop = asyncio.get_running_loop()
        self.clock = ports.clock
        self._setup = setup
        self._config = setup.config
        self._cluster = Cluster(ports, setup.addresses, setup.client)
        self._membership = Membership(self._cluster, setup, self._reassigned)
        self.sources = Sources(self._cluster, self._membership, setup)
        self._holdings = Holdings()
        self._suspects = Suspects(self._holdings)
        self._held_back = HeldBackLog(self.clock, setup.config.group_id)
        self._delays = LocalDelays(ports, self._holdings, self._run_again, self.acknowledge)
        self._deferred: list[ShareEvent] = []
        """Records that arrived while a suspect waited or ran, and are offered when it has ended.

        They come from a broker such as Apache Kafka, where handing them back would count as an
        attempt.
        """
        self._facts = GroupFacts()
        self._unpacker = Unpacker(setup.config.max_inflated_batch_bytes)
        self._sessions: dict[int, Session] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._timer: Timer | None = None
        self._progress = asyncio.Event()
        self._woken = self._watching_ready = False
        self._starved = False
        """Whether the application asked for records, got none, and did not wait out a fetch.

        Records that arrive are then kept for its next call, not handed back. Otherwise an
        application that polls with a short timeout would never get any.
        """
        self._failed_fetches: Counter[int] = Counter()
        self._asked = 0
        """How many records the last caller wanted. They are fetched even if it stops waiting."""
        self._taken_ms = self._offered_ms = self.clock.monotonic_ms()
        self.decided: deque[ShareEvent[Any, Any] | _Decision] = deque()
        """The application's new verdicts. A bare event means accept. Call `linger` after adding."""
        self._kept: deque[ShareEvent[Any, Any]] = deque()
        self.closing = False
        self.processing = False
        """Whether `process` is running. All locks are renewed while it is."""
        self.lingering = False
        """Whether a timer is set to send the queued acknowledgements."""
        self._linger_timer: Timer | None = None
        self.ready = self._holdings.ready
        self.waiting: dict[object, Demand] = {}
        self.failures: deque[FailedAcknowledgement] = deque()
        self.errors: deque[BaseException] = deque(maxlen=16)
        self.fatal: BaseException | None = None
        self.confirmed: Counter[int] = Counter()
        """The number of confirmed acknowledgements, by type."""

    # -- from any thread --

    @property
    def outages(self) -> Outages:
        """The operations that keep failing."""
        return self._cluster.outages

    @property
    def hands_back_for_free(self) -> bool:
        """Whether the leaders can take back an unprocessed record without counting an attempt."""
        return all(each.extended for each in list(self._sessions.values()) if each.held)

    def was_empty_after(self, since_ms: int) -> bool:
        """Whether every leader has reported that no job is due.

        Only fetches that began after the time `since_ms` count.
        """
        if not self.sources.has_looked:
            return False
        for session in map(self._sessions.get, list(self.sources.leaders)):
            if session is None or (times := session.empty_ms) is None:
                return False
            first_ms, last_ms = max(times[0], self.sources.retries_ms + 1), times[1]
            if last_ms <= since_ms or last_ms - first_ms < (
                0 if session.extended else PLAIN_EMPTY_MS
            ):
                return False
        return self.sources.is_complete and not self.ready and not self._suspects.is_active

    def may_stop(self) -> bool:
        """Whether `until_empty` may end: not while the broker would then drop a waiting job.

        Raises `ClientError` if ending leaves such a job only one attempt.
        """
        deliveries, facts = self._delays.deliveries(), self._facts
        if facts.drops_jobs and deliveries >= facts.delivery_limit:
            return False
        if facts.is_in_danger(deliveries):
            raise ClientError(
                f"share group {self._config.group_id!r} has jobs that keep waiting, and this broker "
                "counts each stop as an attempt and then drops them. Give the group dead letters "
                "with `barnabas queues create`, or allow that by setting share.delivery.count.limit"
            )
        return True

    def progress(self) -> int | None:
        """Return when the application last took records, or None while it waits for some."""
        return None if self.waiting and self._offered_ms <= self._taken_ms else self._taken_ms

    def wake(self) -> None:
        """Schedule a call of `_turn`."""
        if not self._woken:
            self._woken = True
            self.soon(self._turn)

    def soon(self, call: Callable[..., object], *arguments: object) -> None:
        """Schedule a call on the engine's event loop, unless that is closed."""
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(call, *arguments)

    def want(self, caller: object, demand: Demand) -> None:
        """Fetch records for `caller` until it is removed from `waiting`, and at least once."""
        self.waiting[caller] = demand
        self._asked, self._starved = demand.records, True
        self.wake()

    def withdraw(self, caller: object) -> None:
        """Undo `want`."""
        self.waiting.pop(caller, None)
        self._asked, self._starved = 0, False

    def take(self, limit: int) -> list[ShareEvent]:
        """Take up to `limit` ready records whose locks are still held."""
        now = self._taken_ms = self.clock.monotonic_ms()
        if not self.ready or any(lease.is_lost(now) for lease in self._holdings.offered):
            return []
        # Clear the demand before taking the records. Otherwise the engine could see the old demand
        # with nothing ready, and fetch again.
        self._asked, self._starved = 0, False
        return pop_many(self.ready, limit)

    def put_back(self, events: list[ShareEvent]) -> None:
        """Undo `take` for records that the application has not seen."""
        self.ready.extendleft(reversed(events))

    def acknowledge(
        self, event: ShareEvent[Any, Any], verdict: Verdict, cause: BaseException | None = None
    ) -> None:
        """Queue an acknowledgement. If it gives the job up, that is logged with `cause`."""
        if (kept := self._facts.instead_of(verdict, event)) is not verdict:
            verdict = kept
            if event.is_last_attempt:  # `process` reports only the earlier attempts
                _log.warning("%s-%d at offset %d failed again", *event[:3], exc_info=cause)
            if not self.processing:
                self.keep(event)
        if verdict.gives_up(event):
            log_given_up(_log, event, self._config.group_id, cause)
        self.decided.append(_Decision(event, verdict))
        self.linger()

    def linger(self) -> None:
        """Send the queued acknowledgements after `LINGER_MS`, so that more can join them."""
        if not self.lingering:
            self.lingering = True
            self.soon(self.clock.call_later, LINGER_MS, self._lingered)

    def _lingered(self) -> None:
        self.lingering, self._linger_timer = False, None
        self._turn()

    def keep(self, event: ShareEvent[Any, Any]) -> None:
        """Renew a record's lock until it is acknowledged."""
        self._kept.append(event)
        self.wake()

    # -- lifecycle --

    async def open(self) -> None:
        """Connect and join the group. Raises `ClientError` or `KafkaError`."""
        try:
            await self._cluster.any_connection()
            await self._cluster.retrying(lambda: self._cluster.refresh(self._setup.topics))
            for name, state in self._cluster.metadata.topics.items():
                if state.error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    _log.warning("topic %r does not exist; waiting for it", name)
                elif state.error and not state.error.retriable:
                    raise broker_error(state.error, f"topic {name!r}", "Read")
            await self._membership.join()
            if not self._membership.has_defaults:
                self._facts = await prepare_group(self._cluster, self._config.group_id)
        except BaseException:
            await self._disconnect()
            raise
        self._spawn(self._membership.run())

    async def flush(self) -> None:
        """Wait until all acknowledgements so far are confirmed or have failed."""
        self._turn()
        # Wait only for the lists of acknowledgements that exist now. A session's `outbox` list
        # becomes its `in_flight` list when it is sent, and is emptied when the request has ended.
        lists = [each for s in self._sessions.values() for each in (s.outbox, s.in_flight) if each]
        while any(lists):
            self._progress.clear()
            await self._progress.wait()

    async def end_processing(self) -> None:
        """Release the records that wait for a delay in this consumer, then `flush`."""
        self._route()
        self.processing = False
        self._delays.release_all()
        await self.flush()

    async def close(self, error: BaseException | None = None) -> None:
        """Send the queued acknowledgements, release all other records, and leave the group.

        `error` is the exception that is ending the application's work, if there is one.
        """
        self.closing = True
        try:
            await self.end_processing()
            with suppress(TimeoutError):
                async with within(self.clock, self._setup.client.request_timeout_ms):
                    while any(each.busy and not each.ended for each in self._sessions.values()):
                        self._progress.clear()
                        await self._progress.wait()
                    self._release_rest(error)
                    sessions = list(self._sessions.values())
                    for session in sessions:
                        # `Session.close` sends the remaining releases.
                        session.acknowledging = True
                    await asyncio.gather(*(each.close() for each in sessions))
        finally:
            await self._disconnect()
            # Fail any acknowledgements that other threads have queued in the meantime.
            self._turn()

    def _release_rest(self, error: BaseException | None) -> None:
        """Release the records that have no verdict, when the consumer closes.

        A normal stop uses up no attempt. If an error ends the application while it works on exactly
        one record, the error counts as a failed attempt of that record. If the application works on
        several, they get no verdict, and the broker treats them as if the worker had crashed.
        """
        now, holdings = self.clock.monotonic_ms(), self._holdings
        unseen = [*pop_many(self.ready, len(self.ready)), *self._deferred, *self._suspects.waiting]
        holdings.hand_back(unseen, now)
        taken = [event for lease in holdings.leases for event in lease.events.values()]
        if not isinstance(error, Exception):
            holdings.hand_back(taken, now, uncounted())
        elif len(taken) == 1 and not self._suspects.is_active:
            holdings.hand_back(taken, now, with_error(RELEASE, error))
            if taken[0].is_last_attempt:
                log_given_up(_log, taken[0], self._config.group_id, error)

    async def _disconnect(self) -> None:
        self.closing = True
        for session in self._sessions.values():
            session.disconnect()
        await cancel_all(self._tasks)
        for session in self._sessions.values():
            closed = ClientError("the consumer was closed")
            self._conclude(session, {each.partition: closed for each in session.in_flight})
        if self._timer is not None:
            self._timer.cancel()
        await self._membership.leave()
        await self._cluster.close()

    def _spawn(self, work: Coroutine[Any, Any, object]) -> asyncio.Task[Any]:
        def done(task: asyncio.Task[Any]) -> None:
            self._tasks.discard(task)
            if not task.cancelled() and task.exception() is not None:
                self.fatal = task.exception()
            self._turn()

        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(done)
        return task

    # -- decisions --

    def _reassigned(self) -> None:
        self.sources.update()
        self.wake()

    def _refreshed(self, refusal: Exception | None) -> None:
        if refusal is not None:
            self.errors.append(refusal)
        self.wake()

    def _turn(self) -> None:
        self._woken = False
        self._route()
        if self._linger_timer is not None and not self._holdings.leases:
            self._linger_timer.cancel()
            self.lingering, self._linger_timer = False, None
            self._route()
        for session in [each for each in self._sessions.values() if each.ended]:
            self._clear(session)
        now = self.clock.monotonic_ms()
        if self.ready and any(lease.is_lost(now) for lease in self._holdings.offered):
            self._drop_expired(now)
        if not self.closing and self.fatal is None:
            if self.sources.begin_refresh():
                self._spawn(self.sources.refresh(self._refreshed))
            if self.sources.begin_look():
                self._spawn(self.sources.look())
            if self._suspects.is_active:
                self._isolate(now)
            if not self._suspects.is_active:
                self._start_fetches()
        for session in self._sessions.values():
            # On a backlog, a waiting caller's next fetch usually comes before the linger ends.
            rides = session.has_backlog and self.lingering and self.waiting
            if not (session.acknowledging or rides) and (session.outbox or session.unused):
                self._spawn(self._acknowledge(session, session.take_verdicts()))
        self._progress.set()
        if self.ready or self.failures or self.errors or self.fatal or self.closing:
            for demand in list(self.waiting.values()):
                demand.wake()

    def _clear(self, session: Session) -> None:
        """Drop the records of a session that has ended, and fail its unsent acknowledgements."""
        self._fail([e for each in session.outbox for e in each.events], ClientError(NOT_HELD))
        session.outbox.clear()
        session.unused.clear()
        self._holdings.drop(lambda lease: lease.session is session)
        if not session.busy:  # keep the session while a failed fetch is still backing off
            del self._sessions[session.node]

    def _route(self) -> None:
        """Move the application's verdicts to the sessions that hold the records."""
        holdings, now = self._holdings, self.clock.monotonic_ms()
        while self._kept:
            event = self._kept.popleft()
            if lease := holdings.lease_of(event):
                lease.kept.add(event.offset)
        if not self.decided:
            return
        refused = []
        for kind, same in groupby(pop_many(self.decided, len(self.decided)), type):
            if kind is not _Decision:
                refused += holdings.settle(cast("Iterable[ShareEvent]", same), ACCEPTED, now)
                continue
            for event, verdict in cast("Iterable[_Decision]", same):
                lease = holdings.lease_of(event)
                if (
                    lease is None
                    or lease.session.extended
                    or not self._delays.keep(lease, event.offset, verdict)
                ):
                    refused += holdings.settle([event], verdict, now)
        if refused:
            self._fail(refused, ClientError(NOT_HELD))

    def _fail(self, events: list[ShareEvent[Any, Any]], cause: Exception) -> None:
        self._counters.failed += len(events)
        self.failures.extend([FailedAcknowledgement(event, cause) for event in events])

    def _wanted(self) -> int:
        waiting = sum(demand.records for demand in list(self.waiting.values()))
        return min(max(waiting, self._asked), self._setup.max_portion)

    def _start_fetches(self) -> None:
        """Start fetches, dividing the wanted number of records among the leaders.

        If there are several leaders, a leader whose last fetch was empty is asked for a single
        record, and may wait until it has one. The consumer therefore holds at most one surplus
        record per leader.
        """
        leaders = self.sources.leaders
        for node, session in list(self._sessions.items()):
            if node not in leaders and not session.held and not session.busy:
                self._spawn(self._sessions.pop(node).close())
        if self.ready or not (wanted := self._wanted()):
            return
        for node in leaders.keys() - self._sessions.keys():
            member_id = self._membership.member_id
            self._sessions[node] = Session(self._cluster, self._config, member_id, node)
        sessions = [self._sessions[node] for node in leaders]
        share = max(1, wanted // max(1, sum(not each.drained for each in sessions)))
        for session in sessions:
            if session.asked or session.gathers or session.ended:
                continue
            wait_ms = self._config.fetch_max_wait_ms
            is_bulk = session.has_backlog or (len(sessions) > 1 and not session.drained)
            ranges = self._verdicts_for_fetch(session, is_bulk)
            if ranges:
                wait_ms = 0 if is_bulk else min(wait_ms, HOLDING_WAIT_MS)
            elif session.held or session.outbox or session.unused:
                wait_ms = min(wait_ms, HOLDING_WAIT_MS)
            if len(sessions) == 1:
                session.asked = wanted
            elif session.drained:
                session.asked = 1
            else:
                session.asked, wait_ms = share, 0
            if session.postponed and session.extended:
                # The last fetch found jobs that are not due yet. Ask for twice as many, to get past
                # them quickly. Handing back a surplus costs no delivery attempt.
                ahead = min(2 * session.postponed, self._setup.max_portion)
                session.asked = max(session.asked, ahead)
            self._fetch(session, leaders[session.node], wait_ms, ranges)

    def _verdicts_for_fetch(self, session: Session, is_bulk: bool) -> Ranges:
        """Return the acknowledgements to send with the next fetch, if it need not wait (`is_bulk`).

        Otherwise they are sent first in a request of their own, to be confirmed without delay.
        That does not matter while every caller waits for records, and no other record is held.
        """
        if session.acknowledging or not (session.outbox or session.unused):
            return {}
        waiting = list(self.waiting.values())
        rides = waiting and not session.held and all(each.patient for each in waiting)
        if (is_bulk or rides) and self._config.fetch_min_bytes <= 1:
            return session.take_verdicts()
        self._spawn(self._acknowledge(session, session.take_verdicts()))
        return {}

    # -- records that wait for the application --

    def _offer(self, lease: Lease, events: list[ShareEvent]) -> None:
        now = self.clock.monotonic_ms()
        if not self._suspects.is_active or events[0] is self._suspects.running:
            if not self.ready:
                self._offered_ms = now
            if not self.lingering:
                # Start the timer here, so that `accept` need not wake this thread to start it.
                self.lingering = True
                self._linger_timer = self.clock.call_later(LINGER_MS, self._lingered)
            self._holdings.offer(lease, events)
            self._watch_ready()
        elif lease.session.extended:
            self._holdings.hand_back(events, now)
        else:
            self._deferred += events

    def _offer_if_held(self, events: list[ShareEvent]) -> None:
        for event in events:
            if lease := self._holdings.holds(event):
                self._offer(lease, [event])

    def _run_again(self, events: list[ShareEvent]) -> None:
        for event in events:
            if (lease := self._holdings.holds(event)) and self._delays.is_due(lease, event):
                # A job in `kept` has waited for its due time, so no handler has released it.
                self.confirmed[RELEASE] += event.offset not in lease.kept
                lease.kept.discard(event.offset)
                self._offer(lease, [event])
        self._turn()

    def _watch_ready(self) -> None:
        if not self._watching_ready and not self.closing:
            self._watching_ready = True
            self.clock.call_later(HAND_BACK_MS // 2, self._check_ready)

    def _check_ready(self) -> None:
        """Hand back the ready records if the application is too busy to take them.

        If that would use up an attempt, it is done only when the application has taken no record
        for `max.poll.interval.ms`.
        """
        self._watching_ready = False
        if not self.ready and not self._suspects.waiting:
            return
        now = self.clock.monotonic_ms()
        is_busy = not self._starved and now - self._offered_ms >= HAND_BACK_MS
        absent_ms = now - max(self._taken_ms, self._offered_ms)
        if (is_busy and self.hands_back_for_free) or absent_ms >= self._config.max_poll_interval_ms:
            self._holdings.hand_back(pop_many(self.ready, len(self.ready)), now)
        self._watch_ready()
        self._turn()

    def _isolate(self, now: int) -> None:
        """Start a suspect once no other job runs, and resume normal work when it has ended."""
        idle = len(self._suspects.waiting) + len(self._deferred) + len(self._delays)
        busy = len(self._holdings) > idle or any(d.busy for d in list(self.waiting.values()))
        stored = not any(each.outbox or each.in_flight for each in self._sessions.values())
        event = self._suspects.next(now, busy=busy, wanted=stored and self._wanted() > 0)
        if event is not None and (lease := self._holdings.holds(event)):
            self._spawn(self._start_alone(lease, event))
        elif not self._suspects.is_active:
            deferred, self._deferred = self._deferred, []
            self._offer_if_held(deferred)

    async def _start_alone(self, lease: Lease, event: ShareEvent) -> None:
        self._held_back.warn(ALONE, "offset {2} of {0}-{1}".format(*event))
        if lease.session.extended and not await self._renew(lease.session, [lease], RUNS_ALONE):
            self._holdings.drop(lambda each: each is lease)
        lease.kept.discard(event.offset)
        self._offer_if_held([event])

    # -- locks --

    def _drop_expired(self, now: int) -> None:
        if expired := self._holdings.drop(lambda lease: lease.expires_ms <= now):
            _log.warning(
                "the lock of %s-%d at offset %d%s expired before it was acknowledged: acknowledge "
                "within share.record.lock.duration.ms, or call renew()",
                *expired[0][:3],
                f" and of {len(expired) - 1} more" if expired[1:] else "",
            )

    def _check_locks(self) -> None:
        """Drop the records whose locks have expired, and renew locks that are a third used up."""
        self._timer = None
        self._turn()
        now = self.clock.monotonic_ms()
        self._drop_expired(now)
        due: dict[Session, list[Lease]] = defaultdict(list)
        for lease in list(self._holdings.leases):
            is_due = lease.expires_ms <= now + lease.session.lock_ms * 2 // 3
            if is_due and (self.processing or self._holdings.to_renew(lease)):
                due[lease.session].append(lease)
        for session, leases in due.items():
            self._spawn(self._renew(session, leases, RENEWED))
        self._watch_locks()
        # `put_back` may have refilled `ready`.
        self._watch_ready()
        self.wake()

    def _watch_locks(self) -> None:
        if self._timer is None and self._holdings.leases and not self.closing:
            lock_ms = min(lease.session.lock_ms for lease in self._holdings.leases)
            self._timer = self.clock.call_later(lock_ms // CHECKS_PER_LOCK, self._check_locks)

    # -- requests --

    async def _renew(self, session: Session, leases: list[Lease], verdict: Verdict) -> bool:
        """Renew the locks of these leases, and return whether all were renewed.

        Renewals get a request of their own. A group may forbid renewal, and that error would fail
        the partition's other acknowledgements too.
        """
        ranges: Ranges = defaultdict(list)
        for lease in leases:
            for offset in lease.events:
                ranges[lease.partition, verdict].append((offset, offset))
        sent_ms = self.clock.monotonic_ms()
        try:
            failed = await session.acknowledge(ranges, renew=True) if ranges else {}
        except ClientError, KafkaError:
            session.disconnect()
            return False
        for lease in leases:
            if lease.partition not in failed:
                lease.expires_ms = sent_ms + session.lock_ms
        for error in failed.values():
            _log.warning("group %r: locks were not renewed: %s", self._config.group_id, error)
        return not failed

    def _fetch(
        self, session: Session, partitions: list[TopicIdPartition], wait_ms: int, ranges: Ranges
    ) -> None:
        # An empty response proves that no job is due only if the fetch waited and no
        # acknowledgement is pending. A pending release could make a job due.
        is_empty = wait_ms > 0 and not (session.outbox or session.acknowledging or session.unused)
        then = partial(self._fetched, session, wait_ms, ranges, self.clock.monotonic_ms(), is_empty)

        async def first() -> None:
            try:
                await session.connect()
                session.fetch(partitions, wait_ms, ranges, then)
            except (ClientError, KafkaError) as error:
                then(None, error)

        if session.is_new:
            self._spawn(first())
            return
        try:
            session.fetch(partitions, wait_ms, ranges, then)
        except (ClientError, KafkaError) as error:
            self._loop.call_soon(then, None, error)

    def _fetched(
        self,
        session: Session,
        wait_ms: int,
        ranges: Ranges,
        began_ms: int,
        is_empty: bool,
        response: Any,
        failure: Exception | None,
    ) -> None:
        problems: list[Exception] = []
        try:
            if failure is not None:
                raise failure
            session.checked(response)
        except (ClientError, KafkaError) as error:
            problems.append(error)
            session.disconnect()
            if ranges:
                self._conclude(session, {partition: error for partition, _ in ranges})
        else:
            session.extended = find_tag(response.unknown_tags, WORKER) is not None
            if ranges:
                self._conclude(session, session.refusals(ranges, response))
            now = self.clock.monotonic_ms()
            if gather_ms := session.note_fetched(response, now, len(self._sessions)):
                if not any(each.gathers for each in self._sessions.values()):  # one timer for all
                    self.clock.call_later(gather_ms, self._gathered)
                session.gathers = True
            session.drained, session.postponed = True, 0
            for topic in response.responses:
                for part in topic.partitions:
                    if part.error_code:
                        problems += self._refused(session, topic.topic_id, part)
                    elif part.acquired_records:
                        self._receive(session, topic.topic_id, part, now + session.lock_ms)
                    elif part.unknown_tags and (tag := find_tag(part.unknown_tags, HELD_BACK)):
                        name = self._cluster.metadata.names.get(topic.topic_id)
                        self._held_back.by_broker(tag[0], f"{name}-{part.partition_index}")
                        is_empty = False
            if (wait_ms or not session.drained) and not self._suspects.is_active:
                self._asked = 0
            if wait_ms and self.waiting and not self.ready:
                self._starved = False
            self._watch_locks()
        self._note_emptiness(
            session, began_ms if is_empty and session.drained and not problems else None
        )
        if problems:
            self._report(session.node, problems)
            self.wake()
            pauses = session.drained or session.ended
            pause_ms = self._cluster.pause_ms(self._failed_fetches[session.node]) if pauses else 0
            self.clock.call_later(pause_ms, partial(self._end_fetch, session))
        else:
            self._failed_fetches.pop(session.node, None)
            self.outages.succeeded(f"Fetching from node {session.node}")
            self._end_fetch(session)

    def _gathered(self) -> None:
        for session in self._sessions.values():
            session.gathers = False
        self._turn()

    def _end_fetch(self, session: Session) -> None:
        session.asked = 0
        self._turn()

    def _note_emptiness(self, session: Session, began_ms: int | None) -> None:
        """Record whether a fetch has shown that no job is due.

        If it has, `began_ms` is the time at which the fetch started. Otherwise `began_ms` is None.
        """
        if began_ms is None:
            session.empty_ms = None
            return
        session.empty_ms = (session.empty_ms or (began_ms,))[0], began_ms
        for demand in list(self.waiting.values()):
            if demand.until_empty:
                demand.wake()

    def _report(self, node: int, problems: list[Exception]) -> None:
        """Report the errors of a failed fetch.

        Errors that only the user can fix, such as a missing ACL, are raised to the application
        immediately. Others are reported after every `_REPORTED_AFTER` failures in a row. They are
        then logged if they are retriable, and raised if not.
        """
        self.sources.stale = True
        self._failed_fetches[node] += 1
        self.outages.failed(f"Fetching from node {node}", problems[0])
        persists = self._failed_fetches[node] % _REPORTED_AFTER == 0
        for error in problems:
            code = error.code if isinstance(error, KafkaError) else ErrorCode.NETWORK_EXCEPTION
            urgent = isinstance(error, AuthenticationFailed) or is_denial(error)
            urgent |= code in (ErrorCode.UNSUPPORTED_VERSION, ErrorCode.CORRUPT_MESSAGE)
            if urgent or (persists and not code.retriable):
                self.errors.append(error)
            elif persists:
                _log.warning("fetches from node %d keep failing: %s", node, error)

    def _refused(self, session: Session, topic_id: bytes, part: PartitionData) -> list[Exception]:
        partition = topic_id, part.partition_index
        if part.error_code in _MOVED:
            self._holdings.drop(
                lambda each: each.session is session and each.partition == partition
            )
        topic = self._cluster.metadata.names.get(topic_id)
        what = f"{topic}-{part.partition_index}: {part.error_message or 'no records'}"
        error = broker_error(part.error_code, what, "Read")
        if is_denial(error) and self.sources.retries.pop(topic or "", ""):
            _log.warning("this worker gets no retried jobs: %s", error)
        return [] if self.sources.rest(partition) else [error]

    def _receive(
        self, session: Session, topic_id: bytes, part: PartitionData, expires_ms: int
    ) -> None:
        partition = topic_id, part.partition_index
        topic = self._cluster.metadata.names.get(topic_id)
        if topic is None:  # the topic was deleted
            return
        origin = self.sources.retries.get(topic)
        name = (topic, part.partition_index) if origin is None else (origin, RETRIED - partition[1])
        events, unused, damage, has_due_times = self._unpacker.unpack(
            name, part.records or b"", part.acquired_records
        )
        for first, last, kind in unused:
            session.unused.setdefault((partition, Verdict(kind)), []).append((first, last))
        session.drained = False
        if damage is not None:
            self.errors.append(damage)
        if not events:
            return
        self._counters.acquired += len(events)
        limit = self._facts.delivery_limit
        if part.unknown_tags:
            events = with_last_attempts(events, part.unknown_tags)
        elif not session.extended and any(r.delivery_count >= limit for r in part.acquired_records):
            events = [LastAttempt._make(e) if e.delivery_count >= limit else e for e in events]
        lease = Lease(session, partition, expires_ms, events)
        self._holdings.add(lease)
        count = len(events)
        if has_due_times and not (events := [e for e in events if self._delays.is_due(lease, e)]):
            session.postponed += count
            return
        if session.extended:
            tag = find_tag(part.acquired_records[0].unknown_tags, SUSPECT)
            is_suspect = tag is not None and not self._suspects.is_active
        else:
            # Apache Kafka does not say why earlier deliveries failed. It does deliver a record
            # singly at its last attempt, so treat that delivery as a suspect.
            is_suspect = self.processing and events[0].is_last_attempt
        if is_suspect:
            lease.kept.update(lease.events)
            self._suspects.waiting += events
            self._watch_ready()
        else:
            self._offer(lease, events)

    async def _acknowledge(self, session: Session, ranges: Ranges) -> None:
        try:
            failed = await session.acknowledge(ranges)
        except (ClientError, KafkaError) as error:
            session.disconnect()
            failed = {partition: error for partition, _ in ranges}
        self._conclude(session, failed)

    def _conclude(self, session: Session, failed: dict[TopicIdPartition, Exception]) -> None:
        """Count each acknowledgement in flight as confirmed or failed, once its request ends."""
        for partition, verdict, events in session.in_flight:
            if partition in failed:
                self._fail(events, failed[partition])
            else:
                self._counters.confirmed += len(events)
                self.confirmed[verdict.kind] += len(events)
        session.in_flight.clear()
        session.acknowledging = False

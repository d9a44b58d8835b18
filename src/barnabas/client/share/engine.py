"""Acquires records when the application asks for some, and sends its acknowledgements.

Nothing is prefetched, and records that the application does not take soon are handed back, because
they are kept from idle workers. Every acknowledgement ends confirmed by the broker or in `failures`.
"""

from __future__ import annotations

import asyncio
import logging
import shlex
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from itertools import groupby
from typing import Any, Final, NamedTuple, cast

from barnabas.client.background_tasks import cancel_all
from barnabas.client.cluster import Cluster
from barnabas.client.counters import ShareCounters
from barnabas.client.errors import AuthenticationFailed, ClientError, broker_error, is_denial
from barnabas.client.share.held_back import ALONE, HeldBackLog
from barnabas.client.share.holdings import Holdings, Lease, pop_many
from barnabas.client.share.membership import Membership
from barnabas.client.share.plain_brokers import GroupFacts, LocalDelays, describe_group
from barnabas.client.share.records import RELEASE, ShareEvent, Unpacker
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
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.share_fetch_response import PartitionData, ShareFetchResponse
from barnabas.wire.partitions import TopicIdPartition
from barnabas.wire.private_tags import find_tag
from barnabas.wire.share_tags import HELD_BACK, QUEUE_FACTS, SUSPECT, WORKER, find_numbers

_log = logging.getLogger("barnabas.client")
HOLDING_WAIT_MS: Final = 100
"""The longest fetch while records are held, since their acknowledgements queue behind it."""
LINGER_MS: Final = 5
"""How long an acknowledgement waits for others, unless a fetch or a commit sends it sooner."""
HAND_BACK_MS: Final = 250
"""How long a record waits for a busy application."""
BULK_RECORDS: Final = 32
"""This many acknowledgements show a backlog, and travel with a fetch that does not wait."""
CHECKS_PER_LOCK: Final = 6
PLAIN_EMPTY_MS: Final = 3_000
"""Apache Kafka answers for a partition that is not loaded yet as for an empty one, so it gets this long."""
NOT_HELD: Final = (
    "this consumer does not hold the record: its lock expired, its leader or connection was lost, "
    "or it was acknowledged before"
)
_MOVED: Final = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH)
_REPORTED_AFTER: Final = 8
"""Fetches that fail in a row before the application hears of an error that should pass."""


class Demand(NamedTuple):
    """A caller that waits for `records`. `wake` is called in the engine's thread."""

    records: int
    wake: Callable[[], object]
    busy: bool = False
    """Whether it is running handlers, whose locks may be lost."""
    until_empty: bool = False
    """Whether it is woken by fetches that find nothing, too."""


class FailedAcknowledgement(NamedTuple):
    """An acknowledgement that the broker did not confirm."""

    event: ShareEvent[Any, Any]
    cause: Exception


class _Decision(NamedTuple):
    event: ShareEvent[Any, Any]
    verdict: Verdict


class ShareEngine:
    """Runs on its own loop. Other threads use only the deques, and the methods marked for them."""

    def __init__(self, ports: Ports, setup: ShareSettings, counters: ShareCounters) -> None:
        self._counters = counters
        self._loop = asyncio.get_running_loop()
        self.clock = ports.clock
        self._setup = setup
        self._config = setup.config
        self._cluster = Cluster(ports, setup.addresses, setup.client)
        self._membership = Membership(self._cluster, setup, self._reassigned)
        self.sources = Sources(self._cluster, self._membership, setup.topics)
        self._holdings = Holdings()
        self._suspects = Suspects(self._holdings)
        self._held_back = HeldBackLog(self.clock, setup.config.group_id)
        self._delays = LocalDelays(ports, self._holdings, self._run_again)
        self._deferred: list[ShareEvent] = []
        """Records that wait for a suspect to end, because handing them back would count."""
        self._facts: GroupFacts | None = None
        self._unpacker = Unpacker(setup.config.max_inflated_batch_bytes)
        self._sessions: dict[int, Session] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._timer: Timer | None = None
        self._progress = asyncio.Event()
        self._woken = self._watching_ready = False
        self._starved = False
        """Whether the application asked and has got nothing, without waiting for a whole fetch.
        Records are then kept for its next call, or it would never get any."""
        self._failed_fetches: Counter[int] = Counter()
        self._asked = 0
        """What a caller wanted that may have stopped waiting. It is fetched once."""
        self._taken_ms = self._offered_ms = self.clock.monotonic_ms()
        self.decided: deque[ShareEvent[Any, Any] | _Decision] = deque()
        """Queued verdicts. A bare event is accepted. After adding one, call `linger`."""
        self._kept: deque[ShareEvent[Any, Any]] = deque()
        self.closing = False
        self.processing = False
        """Whether `process` runs. All locks are then renewed."""
        self.lingering = False
        """Whether a turn is scheduled for queued acknowledgements."""
        self.ready = self._holdings.ready
        self.waiting: dict[object, Demand] = {}
        self.failures: deque[FailedAcknowledgement] = deque()
        self.errors: deque[BaseException] = deque(maxlen=16)
        self.fatal: BaseException | None = None
        self.confirmed: Counter[int] = Counter()
        """Acknowledgements by type."""

    # -- from any thread --

    @property
    def hands_back_for_free(self) -> bool:
        """Whether an unseen record keeps its attempt."""
        return all(each.extended for each in list(self._sessions.values()) if each.held)

    def was_empty_after(self, since_ms: int) -> bool:
        """Whether every leader has had no job due, in fetches that began after `since_ms`."""
        for session in map(self._sessions.get, list(self.sources.leaders)):
            if session is None or (times := session.empty_ms) is None:
                return False
            first_ms, last_ms = times
            if last_ms <= since_ms or last_ms - first_ms < (
                0 if session.extended else PLAIN_EMPTY_MS
            ):
                return False
        return self.sources.is_complete and not self.ready and not self._suspects.is_active

    def wake(self) -> None:
        """Schedule a turn."""
        if not self._woken:
            self._woken = True
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._turn)

    def want(self, caller: object, demand: Demand) -> None:
        """Fetch for `caller` until it is removed from `waiting`, and at least once."""
        self.waiting[caller] = demand
        self._asked, self._starved = demand.records, True
        self.wake()

    def withdraw(self, caller: object) -> None:
        """Undo `want`."""
        self.waiting.pop(caller, None)
        self._asked, self._starved = 0, False

    def take(self, limit: int) -> list[ShareEvent]:
        """Up to `limit` records whose locks are still held."""
        now = self._taken_ms = self.clock.monotonic_ms()
        if not self.ready or any(lease.is_lost(now) for lease in self._holdings.offered):
            return []
        # First, or the engine would see the old demand and nothing ready.
        self._asked, self._starved = 0, False
        return pop_many(self.ready, limit)

    def put_back(self, events: list[ShareEvent]) -> None:
        """Undo `take` for records that the application has not seen."""
        self.ready.extendleft(reversed(events))

    def acknowledge(self, event: ShareEvent[Any, Any], verdict: Verdict) -> None:
        """Queue an acknowledgement."""
        self.decided.append(_Decision(event, verdict))
        self.linger()

    def linger(self) -> None:
        """Have the queued acknowledgements sent soon."""
        if not self.lingering:
            self.lingering = True
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self.clock.call_later, LINGER_MS, self._lingered)

    def _lingered(self) -> None:
        self.lingering = False
        self._turn()

    def keep(self, event: ShareEvent[Any, Any]) -> None:
        """Renew a record's lock until it is acknowledged."""
        self._kept.append(event)
        self.wake()

    # -- lifecycle --

    async def open(self) -> None:
        """Connect and join. Raises `ClientError`, `KafkaError`."""
        try:
            await self._cluster.any_connection()
            await self._cluster.retrying(lambda: self._cluster.refresh(self._setup.topics))
            for name, state in self._cluster.metadata.topics.items():
                if state.error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    _log.warning("topic %r does not exist; waiting for it", name)
                elif state.error and not state.error.retriable:
                    raise broker_error(state.error, f"topic {name!r}", "Read")
            await self._membership.join()
        except BaseException:
            await self._disconnect()
            raise
        self._spawn(self._membership.run())

    async def flush(self) -> None:
        """Wait until all acknowledgements so far are confirmed or have failed."""
        self._turn()
        # A request takes a session's list, and empties it when it is done.
        lists = [each for s in self._sessions.values() for each in (s.outbox, s.in_flight) if each]
        while any(lists):
            self._progress.clear()
            await self._progress.wait()

    async def end_processing(self) -> None:
        """Release the records that `process` has delayed here, and `flush`."""
        self._route()
        self.processing = False
        self._delays.release_all()
        await self.flush()

    async def close(self, error: BaseException | None = None) -> None:
        """Send the queued acknowledgements, release all other records, and leave the group.

        `error` is what ends the application's work, if anything.
        """
        self.closing = True
        try:
            await self.flush()
            with suppress(TimeoutError):
                async with within(self.clock, self._setup.client.request_timeout_ms):
                    while any(each.busy and not each.ended for each in self._sessions.values()):
                        self._progress.clear()
                        await self._progress.wait()
                    self._release_rest(error)
                    sessions = list(self._sessions.values())
                    for session in sessions:
                        session.acknowledging = True  # its last request takes what is left
                    await asyncio.gather(*(each.close() for each in sessions))
        finally:
            await self._disconnect()
            self._turn()  # fails what other threads have acknowledged meanwhile

    def _release_rest(self, error: BaseException | None) -> None:
        """A stop uses up no attempt. An error counts against the application's only record. If it
        has several, they are left to the broker, which treats them as after a crash."""
        now, holdings = self.clock.monotonic_ms(), self._holdings
        unseen = [*pop_many(self.ready, len(self.ready)), *self._deferred, *self._suspects.waiting]
        holdings.hand_back(unseen, now)
        taken = [event for lease in holdings.leases for event in lease.events.values()]
        if not isinstance(error, Exception):
            holdings.hand_back(taken, now, uncounted())
        elif len(taken) == 1 and not self._suspects.is_active:
            holdings.hand_back(taken, now, with_error(RELEASE, error))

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
        for session in [each for each in self._sessions.values() if each.ended]:
            self._clear(session)
        now = self.clock.monotonic_ms()
        if self.ready and any(lease.is_lost(now) for lease in self._holdings.offered):
            self._drop_expired(now)
        if not self.closing and self.fatal is None:
            if self.sources.begin_refresh():
                self._spawn(self.sources.refresh(self._refreshed))
            if self._suspects.is_active:
                self._isolate(now)
            if not self._suspects.is_active:
                self._start_fetches()
        for session in self._sessions.values():
            if not session.acknowledging and (session.outbox or session.unused):
                self._spawn(self._acknowledge(session, session.take_verdicts()))
        self._progress.set()
        if self.ready or self.failures or self.errors or self.fatal or self.closing:
            for demand in list(self.waiting.values()):
                demand.wake()

    def _clear(self, session: Session) -> None:
        """Forget a session that has ended, with its records."""
        self._fail([e for each in session.outbox for e in each.events], ClientError(NOT_HELD))
        session.outbox.clear()
        session.unused.clear()
        self._holdings.drop(lambda lease: lease.session is session)
        if not session.busy:  # a failed fetch pauses first
            del self._sessions[session.node]

    def _route(self) -> None:
        """Give the application's acknowledgements to the sessions that hold the records."""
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
                    or not self._delays.keep(
                        lease, event.offset, verdict, self._facts or GroupFacts()
                    )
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
        """Divide the demand among the leaders. One that had nothing is asked for a single record
        and may wait for it, so the consumer holds at most one surplus record for each leader."""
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
            if session.asked or session.ended:
                continue
            wait_ms = self._config.fetch_max_wait_ms
            ranges = self._verdicts_for_fetch(session)
            if ranges:
                wait_ms = 0
            elif session.held or session.outbox or session.unused:
                wait_ms = min(wait_ms, HOLDING_WAIT_MS)
            if len(sessions) == 1:
                session.asked = wanted
            elif session.drained:
                session.asked = 1
            else:
                session.asked, wait_ms = share, 0
            self._spawn(self._fetch(session, leaders[session.node], wait_ms, ranges))

    def _verdicts_for_fetch(self, session: Session) -> Ranges:
        """Many verdicts go with the fetch. A few are sent ahead of it, since it may wait."""
        if session.acknowledging or not (session.outbox or session.unused):
            return {}
        count = sum(len(each.events) for each in session.outbox)
        if count >= BULK_RECORDS and self._config.fetch_min_bytes <= 1:
            return session.take_verdicts()
        self._spawn(self._acknowledge(session, session.take_verdicts()))
        return {}

    # -- records that wait for the application --

    def _offer(self, lease: Lease, events: list[ShareEvent]) -> None:
        now = self.clock.monotonic_ms()
        if not self._suspects.is_active or events[0] is self._suspects.running:
            if not self.ready:
                self._offered_ms = now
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
        self.confirmed[RELEASE] += len(events)
        self._offer_if_held(events)
        self._turn()

    def _watch_ready(self) -> None:
        if not self._watching_ready and not self.closing:
            self._watching_ready = True
            self.clock.call_later(HAND_BACK_MS // 2, self._check_ready)

    def _check_ready(self) -> None:
        """Hand back what the application is too busy for, where that uses up no attempt."""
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
        """Start a suspect once nothing else runs, and go on when it has ended."""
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
        """Forget the locks that have expired, and renew those that are a third gone."""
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
        self._watch_ready()  # records may have been put back
        self.wake()

    def _watch_locks(self) -> None:
        if self._timer is None and self._holdings.leases and not self.closing:
            lock_ms = min(lease.session.lock_ms for lease in self._holdings.leases)
            self._timer = self.clock.call_later(lock_ms // CHECKS_PER_LOCK, self._check_locks)

    # -- requests --

    async def _renew(self, session: Session, leases: list[Lease], verdict: Verdict) -> bool:
        """Returns whether all were renewed. It is a request of its own, because a group may forbid
        renewal, which would fail the partition's other acknowledgements too."""
        ranges: Ranges = defaultdict(list)
        for lease in leases:
            for offset in lease.events:
                ranges[lease.partition, verdict].append((offset, offset))
        sent_ms = self.clock.monotonic_ms()
        try:
            failed = await session.acknowledge(ranges, renew=True) if ranges else {}
        except (ClientError, KafkaError):
            session.disconnect()
            return False
        for lease in leases:
            if lease.partition not in failed:
                lease.expires_ms = sent_ms + session.lock_ms
        for error in failed.values():
            _log.warning("group %r: locks were not renewed: %s", self._config.group_id, error)
        return not failed

    async def _fetch(
        self, session: Session, partitions: list[TopicIdPartition], wait_ms: int, ranges: Ranges
    ) -> None:
        problems: list[Exception] = []
        began_ms = self.clock.monotonic_ms()
        # A verdict that is not stored yet may make a job due.
        is_empty = wait_ms > 0 and not (session.outbox or session.acknowledging or session.unused)
        try:
            response = await session.fetch(partitions, wait_ms, ranges)
        except (ClientError, KafkaError) as error:
            problems.append(error)
            session.disconnect()
            if ranges:
                self._conclude(session, {partition: error for partition, _ in ranges})
        else:
            if ranges:
                self._conclude(session, session.refusals(ranges, response))
            expires_ms = self.clock.monotonic_ms() + session.lock_ms
            if self._facts is None:
                await self._learn_facts(response)
            session.drained = True
            for topic in response.responses:
                for part in topic.partitions:
                    if part.error_code:
                        problems += self._refused(session, topic.topic_id, part)
                    elif part.acquired_records:
                        self._receive(session, topic.topic_id, part, expires_ms)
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
            if session.drained or session.ended:
                await self.clock.sleep(self._cluster.pause_ms(self._failed_fetches[session.node]))
        else:
            self._failed_fetches.pop(session.node, None)
        session.asked = 0

    def _note_emptiness(self, session: Session, began_ms: int | None) -> None:
        """A fetch that began at this time has found no job due. None after any other fetch."""
        if began_ms is None:
            session.empty_ms = None
            return
        session.empty_ms = (session.empty_ms or (began_ms,))[0], began_ms
        for demand in list(self.waiting.values()):
            if demand.until_empty:
                demand.wake()

    async def _learn_facts(self, response: ShareFetchResponse) -> None:
        group_id = self._config.group_id
        if told := find_numbers(response.unknown_tags, WORKER, QUEUE_FACTS):
            facts = GroupFacts(told[0], bool(told[1]))
        else:
            facts = await describe_group(self._cluster, group_id)
        if self._facts is None and not facts.keeps_jobs:
            command = ["barnabas", "queues", "create", self._setup.topics[0], "--group", group_id]
            _log.warning(
                "share group %r %s no dead letters that keep a job, so one that is rejected or fails "
                "%d times is dropped. To keep them, run: %s",
                group_id,
                "may have" if facts.keeps_jobs is None else "has",
                facts.delivery_limit,
                shlex.join(command),
            )
        self._facts = facts

    def _report(self, node: int, problems: list[Exception]) -> None:
        """Errors that need the user are raised at once. Others are retried, and if they persist,
        logged, or raised unless they are retriable."""
        self.sources.stale = True
        self._failed_fetches[node] += 1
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
        return [] if self.sources.rest(partition) else [error]

    def _receive(
        self, session: Session, topic_id: bytes, part: PartitionData, expires_ms: int
    ) -> None:
        partition = topic_id, part.partition_index
        topic = self._cluster.metadata.names.get(topic_id)
        if topic is None:  # a deleted topic's records are gone
            return
        events, unused, damage = self._unpacker.unpack(
            (topic, part.partition_index), part.records or b"", part.acquired_records
        )
        for first, last, kind in unused:
            session.unused.setdefault((partition, Verdict(kind)), []).append((first, last))
        session.drained = False
        if damage is not None:
            self.errors.append(damage)
        if not events:
            return
        self._counters.acquired += len(events)
        lease = Lease(session, partition, expires_ms, events)
        self._holdings.add(lease)
        if session.extended:
            tag = find_tag(part.acquired_records[0].unknown_tags, SUSPECT)
            is_suspect = tag is not None and not self._suspects.is_active
        else:  # Apache Kafka does not say why deliveries failed, but makes the last one singly
            is_last = events[0].delivery_count >= (self._facts or GroupFacts()).delivery_limit
            is_suspect = self.processing and is_last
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
        """The request with the session's verdicts is over."""
        for partition, verdict, events in session.in_flight:
            if partition in failed:
                self._fail(events, failed[partition])
            else:
                self._counters.confirmed += len(events)
                self.confirmed[verdict.kind] += len(events)
        session.in_flight.clear()
        session.acknowledging = False

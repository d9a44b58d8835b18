"""The consumer's engine: assignment, positions, prefetching and auto-commit, on one event loop.

The engine connects the group member (`member`), the fetcher (`fetching`) and the committer
(`commits`). Its methods run on its own event loop, unless their docstring says otherwise. The
application's thread takes records from the `ready` queue (`prefetch`), and errors from `errors`.

A partition goes through these states, which `SubscriptionState` stores:

| state    | represented by                  | records          | commits  |
|----------|---------------------------------|------------------|----------|
| starting | in `held`, position `UNKNOWN`   | none yet         | accepted |
| reading  | in `held`                       | returned         | accepted |
| closing  | in `closing`, `token` is None   | no more returned | accepted |
| gone     | in neither, `gone` is set       | no more returned | refused  |

- The methods `assign` (for the group) and `use` (for the application) add a starting partition.
  Reading begins at the committed offset, or else where `auto.offset.reset` says. A seek overrides
  both.
- The method `closing` ends delivery as soon as the group revokes a partition. `revoke` then waits
  for the application to finish its records, auto-commits and calls the listener, all within
  `revoke.timeout.ms`. After that the partition is gone. The time limit keeps a stuck application
  from blocking the group's rebalance.
- The method `losing` makes a partition gone immediately, without a commit, because it may already
  have another owner.

A position that is out of range is reset only when the application has processed all records before
it. The reset would otherwise discard records that were fetched but not yet returned.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from typing import Any, TypeAlias

from barnabas.client.background_tasks import cancel_all
from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig
from barnabas.client.consumer.commits import OffsetCommitter
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.consumer.member import Core, Member
from barnabas.client.consumer.offset_reset import (
    EndsAtSubscription,
    NoOffset,
    Tail,
    next_starts,
    starts,
)
from barnabas.client.consumer.prefetch import Prefetch
from barnabas.client.consumer.subscription_state import (
    UNKNOWN,
    AssignedPartition,
    CommitRefused,
    OffsetAndMetadata,
    SubscriptionState,
)
from barnabas.client.consumer.until_end import find_ends, watch_group
from barnabas.client.errors import ClientError, NotAssigned, broker_error
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.membership.classic import ClassicMember
from barnabas.client.membership.consumer import ConsumerMember
from barnabas.client.membership.events import Partitions, Rejoin, Subscribed
from barnabas.client.offsets import GroupMetadata
from barnabas.client.timeout import within
from barnabas.ports import Ports, Timer
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import Address
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.uuids import to_text

_log = get_logger("barnabas.client")
RETRY_MS = 100
"""The retry interval for partitions whose node did not respond, and for a failed offset reset."""
MAX_ERRORS = 100
"""The most errors that are queued for the application. Further ones are dropped."""
MISSING_MS = 1_000
"""How often to look for topics that do not exist yet, and to retry a failed start offset lookup."""
Listener: TypeAlias = Callable[[str, list[TopicPartition]], Awaitable[None]]
"""Calls the application's rebalance listener. The string is "assigned", "revoked" or "lost"."""
Matcher: TypeAlias = Callable[[str], bool]


class Engine:
    """The state and the background work of one consumer.

    `on_change` is called whenever `ready`, `errors` or the assignment changes. `tails` selects the
    start offsets of `offset_reset.Tail`.
    """

    def __init__(
        self,
        ports: Ports,
        addresses: Iterable[Address],
        client: ClientConfig,
        config: ConsumerConfig,
        *,
        on_change: Callable[[], None],
        listener: Listener,
        subscriptions: SubscriptionState | None = None,
        tails: bool = False,
    ) -> None:
        self.config = config
        self.subscriptions = subscriptions or SubscriptionState()
        self.errors: deque[Exception] = deque()
        self.fatal: Exception | None = None
        self.started = False
        """Whether `subscribe` or `use` was ever called."""
        self.has_joined = False
        """Whether the first assignment since subscribing has arrived, or none can be expected."""
        self.is_unattended = False
        """Whether the engine is closing in the background. The listener is not called then."""
        self._clock = ports.clock
        self.cluster = Cluster(ports, tuple(addresses), client)
        self.cluster.on_login_error(self.failed)
        self._fetcher = Fetcher(self.cluster, config.fetching())
        rounds, limit = self._fetcher.rounds, config.prefetch_bytes
        self.prefetch = Prefetch(rounds, self.subscriptions, limit, on_change, self)
        self.ready, self.fill = self.prefetch.ready, self.prefetch.fill
        self._on_change = on_change
        self._listener = listener
        self.topics: frozenset[str] = frozenset()
        self._latest = EndsAtSubscription(self.cluster, config)
        self._tail = Tail(self.cluster, config) if tails else None
        self._ends_of: object = None
        self._unread: dict[TopicPartition, int] = {}
        """The partitions that `is_at_end` needs this member to hold (see `until_end`)."""
        self._created: list[str] = []
        self._matcher: Matcher | None = None
        self._coordinator: Coordinator | None = None
        self._member: Member | None = None
        self._commits: OffsetCommitter | None = None
        self._moved = asyncio.Event()
        self._timer: Timer | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._resetting = self._ending = False
        self._watch_now = asyncio.Event()

    async def open(self) -> None:
        """Connect. Raises `CannotConnect`."""
        await self.cluster.__aenter__()
        if self.config.group_id is not None:
            self._coordinator = Coordinator(self.cluster, self.config.group_id)
            self._commits = OffsetCommitter(
                self.cluster, self._coordinator, self.subscriptions, self.config.group_instance_id
            )
            if self.config.enable_auto_commit:
                self._spawn(self._auto_commit())
        self._spawn(self._watch())

    async def close(self, *, finished: bool) -> None:
        """Auto-commit, leave the group and disconnect.

        With `finished`, all records returned to the application count as processed.
        """
        self._ending = True
        for assigned in (*self.subscriptions.held.values(), *self.subscriptions.closing.values()):
            if finished:
                assigned.finish()
        try:
            await self._leave(stay=self.config.group_instance_id is not None)
        finally:
            await self.abandon()

    async def _leave(self, *, stay: bool) -> None:
        if self.subscriptions.closing and self._member is not None:  # a rebalance is in progress
            self.moved()
            await self._member.idle(self.config.revoke_timeout_ms)
        self.closing(frozenset(self.subscriptions.held))
        names = frozenset(self.subscriptions.closing)
        if names:
            await self._release(names, wait_for_records=False)
        if self._member is not None:
            await self._member.leave(stay=stay)

    async def abandon(self) -> None:
        """Disconnect without committing or leaving. The group waits for the session to time out."""
        if self._timer is not None:
            self._timer.cancel()
        await cancel_all(self._tasks)
        if self._member is not None:
            await self._member.close()
        await self._fetcher.close()
        if self._coordinator is not None:
            self._coordinator.forget()
        await self.cluster.close()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)

        def done(ended: asyncio.Task[None]) -> None:
            self._tasks.discard(ended)
            error = None if ended.cancelled() else ended.exception()
            if isinstance(error, Exception):
                self.failed(error)

        task.add_done_callback(done)

    # -- which partitions --

    async def subscribe(self, topics: Iterable[str], matcher: Matcher | None) -> None:
        """Join the group for these topics, or for all topics that `matcher` accepts."""
        if self._member is None and self.subscriptions.held:
            await self.unsubscribe()  # give up the manually assigned partitions
        self._matcher = matcher
        self.topics = frozenset(topics)
        await self.cluster.retrying(self._refresh_topics)
        self._created = self._missing(self.topics) if self.config.allow_auto_create_topics else []
        if self._created:
            await self.cluster.retrying(lambda: self._refresh_topics(create=True))
        self.started = True
        if self._member is None:
            await self._latest.look_up(self.topics)
            is_awaited = self.config.allow_auto_create_topics and bool(self.topics)
            # If none of the topics exists and none will be created automatically, there are no
            # records to miss. Reads then need not wait for the join.
            self.has_joined = not is_awaited and len(self._missing(self.topics)) == len(self.topics)
        if self._member is None:
            assert self._coordinator is not None
            self._member = Member(self.cluster, self._new_member(), self._coordinator, self)
            assert self._commits is not None
            self._commits.member = self._member
        self._member.feed(Subscribed(self.topics))
        self._watch_now.set()

    def has_coordinator(self) -> bool:
        """Whether the consumer is in a classic group whose coordinator has been found."""
        core = None if (member := self._member) is None else member.core
        return isinstance(core, ClassicMember) and core.has_coordinator

    def _new_member(self) -> Core:
        assert self.config.group_id is not None
        config = self.config.membership(self.config.group_id)
        if self.config.group_protocol == "classic":
            return ClassicMember(config)
        raw = self.cluster.ports.random.bytes(16).hex()
        return ConsumerMember(
            config, "-".join((raw[:8], raw[8:12], raw[12:16], raw[16:20], raw[20:]))
        )

    async def unsubscribe(self) -> None:
        """Give up all partitions and leave the group. `subscribe` or `use` may follow."""
        self._matcher, self.topics = None, frozenset()
        self._ending = self.has_joined = True
        self._unread.clear()
        try:
            await self._leave(stay=False)
            if self._member is not None:
                await self._member.close()
                self._member = self.commits.member = None
            with suppress(CommitRefused):  # not an error: the application gave the partitions up
                self.subscriptions.refuse_late()
        finally:
            self._ending = False

    async def enforce_rebalance(self, reason: str) -> None:
        """Join the group again. Raises `ValueError` unless subscribed with the classic protocol."""
        if self._member is None or self.config.group_protocol != "classic":
            raise ValueError("enforce_rebalance() needs a subscription and group.protocol=classic")
        self._member.feed(Rejoin(reason))

    async def use(
        self, names: Iterable[TopicPartition], offsets: Mapping[TopicPartition, int] | None = None
    ) -> None:
        """Read these partitions without group management, from `offsets` where given.

        A subscription ends first. Raises `KafkaError` for an unknown topic or partition.
        """
        if self._member is not None:
            await self.unsubscribe()
        self.started = True
        wanted = frozenset(names)
        for topic in sorted({topic for topic, _ in wanted}):
            state = await self.cluster.topic(topic)
            if self._tail is not None:
                self._tail.reads(topic, len(state.partitions))
            for name in sorted(wanted):
                if name[0] == topic and name[1] not in state.partitions:
                    what = f"{topic} has partitions 0 to {len(state.partitions) - 1}, not {name[1]}"
                    raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, what)
        removed = frozenset(self.subscriptions.held) - wanted
        self.closing(removed)
        if removed:
            await self._release(removed, wait_for_records=False)
        assignment = self.subscriptions.begin(wanted - frozenset(self.subscriptions.held))
        try:
            if offsets:
                await self.seek(offsets)
            async with within(self._clock, self.cluster.config.api_timeout_ms):
                await self._begin(assignment)
        except NoOffset, TimeoutError:
            # After `NoOffset` (no committed offset, and no reset policy), the caller is expected to
            # seek. A timeout means that there is no coordinator yet. In both cases, keep trying in
            # the background.
            self._spawn(self._begin_later(assignment))
        except BaseException:  # undo the assignment, so that the next call starts over
            self.subscriptions.end(assigned.name for assigned in assignment)
            raise

    async def _watch(self) -> None:
        """Refresh metadata periodically, to find new partitions and topics."""
        while True:
            watched = self.topics if self._member is None else self._member.core.watched
            missing = self._missing(watched)
            if missing:
                self.cluster.retry_log.failed("Looking for topics", f"there is no {missing[0]!r}")
            else:
                self.cluster.retry_log.succeeded("Looking for topics")
            pause = MISSING_MS if missing else self.config.metadata_max_age_ms
            self._watch_now.clear()
            with suppress(TimeoutError):
                async with within(self._clock, max(pause, 1)):
                    await self._watch_now.wait()
            if not watched and self._matcher is None:
                continue
            try:
                await self._refresh_topics(watched)
            except ClientError, KafkaError:
                continue
            if self._member is not None:
                if self._matcher is not None:
                    self._member.feed(Subscribed(self.topics))
                self._member.look()

    def _missing(self, topics: Iterable[str]) -> list[str]:
        known = self.cluster.metadata.topics
        return [name for name in topics if name not in known or not known[name].partitions]

    async def _refresh_topics(self, watched: Iterable[str] = (), *, create: bool = False) -> None:
        matcher = self._matcher
        if matcher is None:
            await self.cluster.refresh(sorted({*self.topics, *watched}), create=create)
            self._report_denied_topics()
            return
        await self.cluster.refresh(None)
        if self._matcher is not matcher:
            return  # the subscription changed during the refresh
        hidden, states = self.config.exclude_internal_topics, self.cluster.metadata.topics.values()
        self.topics = frozenset(
            state.name
            for state in states
            if not (state.internal and hidden) and matcher(state.name)
        )

    def _report_denied_topics(self) -> None:
        """Report an error for each subscribed topic that the consumer is not authorized to see.

        The group reports no error for such a topic. It just assigns none of its partitions.
        """
        for name in sorted(self.topics):
            state = self.cluster.metadata.topics.get(name)
            if state is not None and state.error == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                self.failed(broker_error(state.error, f"topic {name!r}", "Read"))

    # -- callbacks of the group member (`member.Owner`) --

    def closing(self, partitions: Partitions) -> None:
        """Stop fetching and returning records of these partitions. Commits are still accepted."""
        self.subscriptions.close(partitions)
        for name in partitions:
            self._fetcher.drop(*name)
        self._on_change()  # so that `process` starts no more of their records

    def losing(self, partitions: Partitions) -> None:
        """These partitions were lost: refuse commits for them from now on."""
        self.subscriptions.end(partitions)
        for name in partitions:
            self._fetcher.drop(*name)
        self.moved()
        self._on_change()

    async def assign(self, partitions: Partitions) -> None:
        """Add these partitions, and start reading them at the committed offsets.

        The listener is called first, and may seek.
        """
        if self._ending:  # closing or unsubscribing: no `on_revoked` would follow
            return
        self.subscriptions.counters.rebalances += 1
        assignment = self.subscriptions.begin(partitions)
        # An empty assignment does not always complete the join. Under KIP-848, and while topics are
        # being created, the partitions often follow in a later one.
        is_final = self.config.group_protocol == "classic" and not self._missing(self.topics)
        self.has_joined |= bool(partitions) or is_final
        await self._notify("assigned", partitions)
        try:
            await self._begin(assignment)
        except (ClientError, KafkaError) as error:
            self.failed(error)
            self._spawn(self._begin_later(assignment))

    async def revoke(self, partitions: Partitions) -> None:
        """Give these partitions up: wait for records in progress, auto-commit, call the listener.

        All of it is limited to `revoke.timeout.ms`.
        """
        # The member has called `closing` already, but a queued `assign` may have added some of
        # these partitions after that call.
        self.closing(partitions)
        await self._release(partitions, wait_for_records=True)

    async def lose(self, partitions: Partitions) -> None:
        """Drop these partitions and call the listener's `on_lost`."""
        # The member has called `losing` already, but a queued `assign` may have added some of these
        # partitions after that call.
        self.losing(partitions)
        await self._notify("lost", partitions)

    def failed(self, error: Exception) -> None:
        """Queue an error for the application's next call, unless an equal one is queued."""
        waiting = [str(each) for each in list(self.errors)]
        if len(waiting) < MAX_ERRORS and str(error) not in waiting:
            self.errors.append(error)
        self._on_change()

    def ended(self, error: Exception) -> None:
        """Record a fatal error. From now on, `raise_errors` always raises."""
        self.fatal = error
        self.failed(error)

    def raise_errors(self) -> None:
        """Raise the next queued error, or the fatal one. Called in the application's thread."""
        if self.errors:
            raise self.errors.popleft()
        if self.fatal is not None:
            raise self.fatal

    async def _notify(
        self, what: str, partitions: Partitions, timeout_ms: int | None = None
    ) -> None:
        if self.is_unattended:
            return
        limit = self.config.revoke_timeout_ms if timeout_ms is None else timeout_ms
        try:
            async with within(self._clock, limit):
                try:
                    await self._listener(what, sorted(partitions))
                except Exception as error:
                    self.failed(error)
        except TimeoutError:
            if limit > 1:  # otherwise the time was used up before the call
                _log.warning("the listener's on_%s did not finish within revoke.timeout.ms", what)

    async def _release(self, partitions: Partitions, *, wait_for_records: bool) -> None:
        deadline = self._clock.monotonic_ms() + self.config.revoke_timeout_ms
        if wait_for_records:
            await self._until_idle(partitions, deadline)
        if self._commits is not None and self.config.enable_auto_commit:
            try:
                async with within(self._clock, self._left(deadline)):
                    await self._commits.commit_processed(partitions)
            except (ClientError, KafkaError, TimeoutError) as error:
                if self._ending:
                    _log.warning("the last commit failed, so records will be repeated: %r", error)
        gone = frozenset(name for name in partitions if name not in self.subscriptions.closing)
        if partitions - gone and self._group_managed:
            await self._notify("revoked", partitions - gone, self._left(deadline))
        self.subscriptions.end(partitions)

    @property
    def _group_managed(self) -> bool:
        return self._member is not None

    def _left(self, deadline: int) -> int:
        return max(deadline - self._clock.monotonic_ms(), 1)

    async def _until_idle(self, partitions: Partitions, deadline: int) -> None:
        """Wait until the application has finished its records of these partitions.

        The wait also ends at the deadline, when the partitions are lost, or when the consumer
        closes or unsubscribes.
        """
        timer = self._clock.call_later(self._left(deadline), self._moved.set)
        try:
            while self._clock.monotonic_ms() < deadline and not self._ending:
                self._moved.clear()
                held = (self.subscriptions.closing.get(name) for name in partitions)
                if not any(assigned is not None and assigned.busy for assigned in held):
                    return
                await self._moved.wait()
        finally:
            timer.cancel()

    def moved(self) -> None:
        """Wake a revocation that waits for the application to finish records."""
        self._moved.set()

    # -- positions --

    async def _begin(self, assignment: list[AssignedPartition]) -> None:
        """Look up the start offsets, and start fetching."""
        committed: Mapping[TopicPartition, OffsetAndMetadata] = {}
        open_ = [
            assigned
            for assigned in assignment
            if assigned.position == UNKNOWN and assigned.token is not None
        ]
        if open_ and self._commits is not None:
            committed = await self._commits.fetch(open_)
        rest = [
            assigned
            for assigned in open_
            if assigned.name not in committed and assigned.token is not None
        ]
        found = self._latest.take(each.name for each in rest) if assignment and self._member else {}
        if self._tail is not None:
            found = await self._tail.ends(each.name for each in rest)
        if names := [assigned.name for assigned in rest if assigned.name not in found]:
            found |= await starts(self.cluster, self.config, names)
        auto_commits = self._group_managed and self.config.enable_auto_commit
        if rest and auto_commits and self.config.auto_offset_reset == "latest":
            await self.commits.commit_starts(rest, found)
        for assigned in assignment:
            if assigned.token is None:
                continue
            known = committed.get(assigned.name)
            if assigned.position != UNKNOWN:
                continue  # a seek has set the position and started fetching
            self._move(assigned, found[assigned.name] if known is None else known.offset)
            if known is not None:
                assigned.committed, assigned.leader_epoch = known.offset, known.leader_epoch
                assigned.saved = known
            self._fetch_from(assigned, assigned.position)
        self.fill()

    def _fetch_from(self, assigned: AssignedPartition, offset: int) -> None:
        assigned.fetched = offset
        self._fetcher.core.add(assigned.name, offset, assigned.leader_epoch, assigned.topic_id)
        self._fetcher.core.pause(assigned.name, assigned.paused)

    def _move(self, assigned: AssignedPartition, offset: int) -> None:
        """Set the position, and store the topic's current id, to detect a recreated topic."""
        assigned.move(offset)
        assigned.topic_id = self.cluster.metadata.topic_id(assigned.name[0])

    async def _begin_later(self, assignment: list[AssignedPartition]) -> None:
        """Retry `_begin` until it succeeds or the partitions are gone."""
        while assignment := [assigned for assigned in assignment if assigned.token is not None]:
            await self._clock.sleep(MISSING_MS)
            try:
                await self._begin(assignment)
            except (ClientError, KafkaError) as error:
                self.failed(error)
            else:
                return

    def assigned_partition(self, name: TopicPartition) -> AssignedPartition:
        """Return the state of an assigned partition. Raises `NotAssigned`."""
        assigned = self.subscriptions.held.get(name)
        if assigned is None:
            raise NotAssigned(f"{name[0]}-{name[1]} is not assigned")
        return assigned

    async def seek(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Continue at these offsets. Raises `ValueError` for a partition that is not assigned."""
        assignment = [(self.assigned_partition(name), offset) for name, offset in offsets.items()]
        for assigned, offset in assignment:
            if offset < 0:
                raise ValueError(f"offset {offset} of {assigned.name[0]}-{assigned.name[1]}")
            self._move(assigned, offset)
            self._fetch_from(assigned, offset)
        self.fill()

    async def pause(self, names: Iterable[TopicPartition], paused: bool) -> None:
        """Pause or resume these partitions. Raises `ValueError` if one is not assigned.

        Fetched batches are not discarded. The code that reads `ready` sets them aside until the
        partition is resumed.
        """
        for assigned in [self.assigned_partition(name) for name in names]:
            assigned.pause(paused)
            self._fetcher.core.pause(assigned.name, paused)
        self.fill()
        self._on_change()

    async def rewind(self, assignment: Iterable[AssignedPartition]) -> None:
        """Call `refetch`. This is a coroutine so that another thread can wait for it."""
        self.refetch(assignment)

    def refetch(self, assignment: Iterable[AssignedPartition]) -> None:
        """Discard the records that were fetched but not yet returned, and fetch them again."""
        for assigned in assignment:
            if assigned.token is None or assigned.position == UNKNOWN:
                continue  # revoked, or without a start offset yet
            self._fetch_from(assigned, assigned.rewind())
        self.fill()

    def topic_id(self, topic: str) -> str | None:
        """Return a topic's id as text, or None if it is unknown. Any thread may call this."""
        found = self.cluster.metadata.topic_id(topic)
        return to_text(found) if any(found) else None

    def lag(self, name: TopicPartition) -> int | None:
        """Return the distance from the position to the readable end, as of the last fetch.

        Returns None before the first fetch. Raises `ValueError` if the partition is not assigned.
        Any thread may call this.
        """
        position, end = (
            self.assigned_partition(name).position,
            self._fetcher.core.readable_end(name),
        )
        return None if position < 0 or end < 0 else max(end - position, 0)

    async def hold(self, assigned: AssignedPartition, held: bool) -> None:
        """Suspend or resume fetching a partition, as backpressure. Fetched records are kept."""
        if assigned.token is not None:
            self._fetcher.core.pause(assigned.name, held or assigned.paused)
            self.fill()

    async def _reset(self) -> None:
        """Reset out-of-range positions according to auto.offset.reset."""
        core, names = self._fetcher.core, self.subscriptions.past(self._fetcher.core.out_of_range)
        try:
            found = await next_starts(self.cluster, self.config, names, self._tail is not None)
            for name, offset in found.items():
                assigned = self.subscriptions.held.get(name)
                if assigned is not None and name in core.out_of_range:
                    self._move(assigned, offset)
                    assigned.fetched = offset
                    core.add(name, offset, topic_id=assigned.topic_id)
        except (ClientError, KafkaError) as error:
            self.failed(error)
            await self._clock.sleep(RETRY_MS)
        finally:
            for name in names:
                core.try_again(name)
            self._resetting = False
        self.fill()

    # -- reading to the present end --

    async def stop_at_end(self, reader: object) -> None:
        """Limit reading to the records that the partitions hold now, until `read_on(reader)`.

        `reader` is any object that identifies the caller. An end offset is always between two
        batches, so no batch has to be split. Raises `KafkaError`.
        """
        names = list(self.subscriptions.held) if self._member is None else []
        if self._matcher is not None and not self.topics:
            raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "no topic matches the pattern")
        ends = await find_ends(self.cluster, self.config, self.topics, names, self._created)
        self.read_on(self._ends_of)
        self.prefetch.ends, self._ends_of, group = ends, reader, self.config.group_id
        if group and self._member is not None and self.config.group_protocol == "consumer":
            self._unread = {name: end for name, end in ends.items() if end}
            self._spawn(watch_group(self.cluster, self.commits, group, self._unread, self._settled))

    def _settled(self) -> dict[TopicPartition, AssignedPartition] | None:
        member = self._member
        return self.subscriptions.held.copy() if member is None or member.is_settled else None

    def read_on(self, reader: object) -> None:
        """Undo `stop_at_end`, if `reader` made the latest call of it.

        The check is needed because an abandoned iterator may be finalized after a new one has
        begun.
        """
        if reader is not self._ends_of:
            return
        stopped = list(filter(self.prefetch.has_fetched_all, self.subscriptions.held.values()))
        self.prefetch.ends = None
        self._unread.clear()
        self.refetch(stopped)

    @property
    def is_at_end(self) -> bool:
        """Whether all records up to the offsets of `stop_at_end` have been returned.

        Paused partitions are ignored, and the result is False during a rebalance. Any thread may
        read this.
        """
        ends, held = self.prefetch.ends or {}, self._settled()
        if held is None or self._unread.copy().keys() - held.keys():
            return False
        reached = all(at.paused or at.position >= ends.get(name, 0) for name, at in held.items())
        return reached and self._settled() == held

    def progress(self) -> object:
        """Return the positions if there is anything to process, for `health.Monitor`."""
        held, end = self.subscriptions.held.copy().values(), self._fetcher.core.readable_end
        has_work = any(at.busy or (not at.paused and at.position < end(at.name)) for at in held)
        return [at.position for at in held] if has_work else None

    # -- commits --

    @property
    def commits(self) -> OffsetCommitter:
        """The offset committer. Raises `ValueError` if the consumer has no group."""
        if self._commits is None:
            raise ValueError("commits need a group.id")
        return self._commits

    async def _auto_commit(self) -> None:
        assert self._commits is not None
        while True:
            await self._clock.sleep(self.config.auto_commit_interval_ms)
            try:
                await self._commits.commit_processed(None)
            except ClientError, KafkaError:
                continue  # for example during a rebalance: try again at the next interval

    def group_member(self) -> tuple[str, int]:
        """Return the member id and the generation or member epoch, or ("", -1) if not subscribed.

        Raises `KafkaError` while the consumer is out of its group. It has no member id then, and
        the coordinator would accept a commit without one, with no fencing.
        """
        if self._member is None:
            return "", -1
        member_id, generation = self._member.core.commits_as
        if not member_id:
            raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, "the consumer is out of its group now")
        return member_id, generation

    def group_metadata(self) -> GroupMetadata:
        """Return `group_member` together with the group id and the instance id.

        Raises `ValueError` if the consumer has no group.
        """
        if self.config.group_id is None:
            raise ValueError("group_metadata() needs a group.id")
        member_id, generation = self.group_member()
        instance_id = self.config.group_instance_id if member_id else None
        return GroupMetadata(self.config.group_id, generation, member_id, instance_id)

    # -- callbacks of the queue (`prefetch.Owner`) --

    def reset_soon(self) -> None:
        """Start to reset the invalid positions that the application has reached."""
        if not self._resetting and self.subscriptions.past(self._fetcher.core.out_of_range):
            self._resetting = True
            self._spawn(self._reset())

    def fill_later(self) -> None:
        """Call `fill` after `RETRY_MS`."""
        if self._timer is None:
            self._timer = self._clock.call_later(RETRY_MS, self._retry)

    def _retry(self) -> None:
        self._timer = None
        self.fill()

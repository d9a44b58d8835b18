"""Runs a group membership state machine: sends its requests, sets its timers, looks up topics.

The state machines, called cores, are in the `membership` package and do no I/O. A shell feeds
events to its core, and carries out the effects that the core returns. `MemberShell` handles the
coordinator, and `Member` adds a consumer's assignment changes.

Those changes are queued and passed to the `Owner` one at a time, by a separate task. A slow
revocation therefore delays later changes, but not heartbeats.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Coroutine
from functools import partial
from typing import Any, Generic, Protocol, TypeVar

from barnabas.client.background_tasks import cancel_all
from barnabas.client.cluster import Cluster
from barnabas.client.connection import Connection
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.errors import ClientError, error_code
from barnabas.client.membership.classic import ClassicMember
from barnabas.client.membership.consumer import ConsumerMember
from barnabas.client.membership.events import (
    Assign,
    CoordinatorFound,
    CoordinatorRefused,
    Describe,
    Effect,
    Event,
    Fail,
    Failed,
    FindCoordinator,
    Leave,
    Lose,
    Partitions,
    Released,
    ResponseReceived,
    Revoke,
    Send,
    Tick,
    Topics,
)
from barnabas.client.membership.join_sync import JoinSyncMember, Phase
from barnabas.client.timeout import within
from barnabas.ports import Timer
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message

Core = ClassicMember | ConsumerMember
CoreT = TypeVar("CoreT", bound=JoinSyncMember | ConsumerMember)
PROBE_MS = 3_000
_EXPECTED_ERRORS = frozenset({ErrorCode.MEMBER_ID_REQUIRED, ErrorCode.REBALANCE_IN_PROGRESS})


class Owner(Protocol):
    """Receives a member's assignment changes and errors. The consumer's `Engine` implements it."""

    def closing(self, partitions: Partitions) -> None:
        """Stop returning records of these partitions. Called immediately, ahead of `revoke`."""

    def losing(self, partitions: Partitions) -> None:
        """Refuse commits for these lost partitions. Called immediately, ahead of `lose`."""

    async def assign(self, partitions: Partitions) -> None:
        """Start reading these partitions. Calls of `assign`, `revoke` and `lose` never overlap."""

    async def revoke(self, partitions: Partitions) -> None:
        """Give up these partitions, within the rebalance timeout."""

    async def lose(self, partitions: Partitions) -> None:
        """Drop these partitions, which may already have a new owner."""

    def failed(self, error: Exception) -> None:
        """Report an error to the application."""

    def ended(self, error: Exception) -> None:
        """Report the error that has permanently ended the membership."""


class MemberShell(ABC, Generic[CoreT]):
    """Does the I/O for a membership state machine: requests to the coordinator, and timers."""

    def __init__(self, cluster: Cluster, core: CoreT, coordinator: Coordinator) -> None:
        self.core = core
        self._cluster = cluster
        self._clock = cluster.ports.clock
        self._coordinator = coordinator
        self._events: deque[Event] = deque()
        self._stepping = False
        self._held = 0
        self._timer: Timer | None = None
        # A dict keeps the tasks in order, which makes simulated runs reproducible.
        self._tasks: dict[asyncio.Task[None], None] = {}

    @abstractmethod
    def _carry_out(self, effect: Effect) -> None:
        """Carry out an effect that is not about the coordinator."""

    @abstractmethod
    def _end(self, error: Exception) -> None:
        """Report the error that has permanently ended the membership."""

    def feed(self, event: Event) -> None:
        """Pass an event to the core, and carry out its effects."""
        self._events.append(event)
        if self._stepping:
            return
        self._stepping = True
        try:
            while self._events:
                for effect in self.core.step(self._events.popleft(), self._clock.monotonic_ms()):
                    self._do(effect)
        except Exception as error:  # a custom assignor raised: the member cannot continue
            self._events.clear()
            self._end(error)
            self._spawn(self.leave(stay=False))
        finally:
            self._stepping = False
        self._arm()

    async def leave(self, *, stay: bool) -> None:
        """Leave the group, and wait up to 5 s for the response.

        With `stay`, a static member remains in the group.
        """
        self._events.clear()
        sends = self.core.step(Leave(stay), self._clock.monotonic_ms())
        for effect in sends:
            connection = self._coordinator.connection
            if isinstance(effect, Send) and connection is not None:
                try:
                    await connection.request(effect.request, effect.response, timeout_ms=5_000)
                except ClientError, KafkaError:
                    break  # the member is removed when its session times out

    async def close(self) -> None:
        """Cancel the timer and all tasks."""
        if self._timer is not None:
            self._timer.cancel()
        await cancel_all(self._tasks)

    def _arm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        wake = self.core.wake_ms
        if wake is not None:
            # Wait at least 1 ms, because the previous timer may have fired slightly early.
            delay = max(wake - self._clock.monotonic_ms(), 1)
            self._timer = self._clock.call_later(delay, partial(self.feed, Tick()))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.ensure_future(work)
        self._tasks[task] = None
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.pop(task, None)
        error = None if task.cancelled() else task.exception()
        if isinstance(error, Exception):  # unexpected: report it rather than hang
            self._end(error)

    def _do(self, effect: Effect) -> None:
        match effect:
            case Send():
                self._send(effect)
            case FindCoordinator(after_ms):
                self._spawn(self._find(after_ms))
            case Fail(error):
                self._end(error)
            case _:
                self._carry_out(effect)

    # -- requests --

    def _send(self, effect: Send) -> None:
        if effect.waits:
            self._spawn(self._send_waiting(effect))
            return
        connection = self._coordinator.connection
        if connection is None:
            self._events.append(Failed(effect.token))
        else:
            self._send_over(connection, effect)

    async def _send_waiting(self, effect: Send) -> None:
        try:
            connection = await self._coordinator.waiting()
        except ClientError as error:
            self._failed(effect.request, error)
            self.feed(Failed(effect.token))
        else:
            self._send_over(connection, effect)
            await self._probe_while_held(connection, effect.token)

    async def _probe_while_held(self, held: Connection, token: int) -> None:
        """Check periodically that the coordinator is alive while it delays a response.

        JoinGroup and SyncGroup may take minutes, and a machine that loses power does not close its
        connections. `held` is the connection on which the request waits. If the coordinator stops
        responding, that connection is closed, which fails the request.
        """
        self._held = token
        while True:
            await self._clock.sleep(PROBE_MS)
            if self._held != token or held.closed or not held.outstanding:
                return
            if not await self._coordinator.answers():
                held.close()
            else:
                self._cluster.outages.succeeded("Probing the coordinator")

    def _send_over(self, connection: Connection, effect: Send) -> None:
        def on_response(response: Message | None, error: Exception | None) -> None:
            if response is None:
                self._failed(effect.request, error)
                self.feed(Failed(effect.token))
            else:
                self._log_result(effect.request, error_code(getattr(response, "error_code", 0)))
                self.feed(ResponseReceived(effect.token, response))

        try:
            connection.send(
                effect.request,
                effect.response,
                on_response,
                timeout_ms=effect.timeout_ms,
                held_ms=effect.timeout_ms if effect.waits else 0,
            )
        except KafkaError as error:  # the node supports no usable version of the request
            self.feed(CoordinatorRefused(error))

    def _log_result(self, request: Message, code: ErrorCode) -> None:
        if code == ErrorCode.NONE:
            self._cluster.retry_log.succeeded(self._about(request))
        elif code not in _EXPECTED_ERRORS:
            self._failed(request, code.name)

    def _failed(self, request: Message, why: object) -> None:
        self._cluster.retry_log.failed(self._about(request), why)

    def _about(self, request: Message) -> str:
        name = type(request).__name__.removesuffix("Request")
        return f"{name} for group {self._coordinator.group_id!r}"

    async def _find(self, after_ms: int) -> None:
        if after_ms:
            await self._clock.sleep(after_ms)
        finding = f"Finding the coordinator of group {self._coordinator.group_id!r}"
        failures = 0
        while True:
            try:
                await self._coordinator.find()
                break
            except KafkaError as error:
                if not error.code.retriable:
                    self.feed(CoordinatorRefused(error))
                    return
                self._cluster.retry_log.failed(finding, error)
            except ClientError as error:
                self._cluster.retry_log.failed(finding, error)
            await self._clock.sleep(self._cluster.pause_ms(failures))
            failures += 1
        self._cluster.retry_log.succeeded(finding)
        self.feed(CoordinatorFound())


class Member(MemberShell[Core]):
    """The shell of a consumer's membership. It passes assignment changes to an `Owner`."""

    def __init__(
        self, cluster: Cluster, core: Core, coordinator: Coordinator, owner: Owner
    ) -> None:
        super().__init__(cluster, core, coordinator)
        self._owner = owner
        self._changes: asyncio.Queue[Assign | Revoke | Lose] = asyncio.Queue()
        self._unfinished = 0
        self._spawn(self._work())

    @property
    def is_settled(self) -> bool:
        """Whether the owner has applied the full assignment, and no rebalance is in progress.

        Any thread may read this.
        """
        return self.core.phase is Phase.STABLE and not self._stepping and not self._unfinished

    def look(self) -> None:
        """Pass the current topic metadata to the core."""
        self.feed(self._topics())

    async def idle(self, timeout_ms: int) -> None:
        """Wait until the owner has received all changes, or the timeout expires."""
        try:
            async with within(self._clock, timeout_ms):
                await self._changes.join()
        except TimeoutError:
            pass

    def _end(self, error: Exception) -> None:
        self._owner.ended(error)

    def _carry_out(self, effect: Effect) -> None:
        self._unfinished += isinstance(effect, Assign | Revoke | Lose)
        match effect:
            case Describe(topics, ids):
                self._spawn(self._describe(topics, ids))
            case Assign():
                self._changes.put_nowait(effect)
            case Revoke(partitions):
                self._owner.closing(partitions)
                self._changes.put_nowait(effect)
            case Lose(partitions):
                self._owner.losing(partitions)
                self._changes.put_nowait(effect)

    async def _work(self) -> None:
        """Pass assignment changes to the owner, one at a time."""
        while True:
            change = await self._changes.get()
            try:
                match change:
                    case Assign(partitions):
                        await self._owner.assign(partitions)
                    case Revoke(partitions):
                        await self._owner.revoke(partitions)
                    case Lose(partitions):
                        await self._owner.lose(partitions)
            except (ClientError, KafkaError) as error:
                self._owner.failed(error)
            if isinstance(change, Revoke):
                self.feed(Released())
            self._unfinished -= 1
            self._changes.task_done()

    def _topics(self) -> Topics:
        states = self._cluster.metadata.topics.values()
        counts = {s.name: len(s.partitions) for s in states if s.error == ErrorCode.NONE}
        return Topics(counts, {s.id: s.name for s in states if any(s.id)})

    async def _describe(self, topics: frozenset[str], ids: frozenset[bytes]) -> None:
        failures = 0
        while True:
            try:
                await self._cluster.refresh(sorted(topics))
            except (ClientError, KafkaError) as error:
                self._cluster.retry_log.failed("Metadata", error)
            else:
                self._cluster.retry_log.succeeded("Metadata")
                found = self._topics()
                if ids <= set(found.ids):
                    self.feed(found)
                    return
            await self._clock.sleep(self._cluster.pause_ms(failures))
            failures += 1

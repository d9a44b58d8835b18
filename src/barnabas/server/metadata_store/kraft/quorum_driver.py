"""`QuorumDriver`: feeds events to a `QuorumNode`, and carries out its effects in order.

The driver runs on the event loop, and has one queue of events and one of effects. It takes the next
event only when all effects of the previous one are done. It handles timers, quorum-state and
responses itself, and delegates the other effects to a `QuorumSink`.

| state   | field      | entered by                               | left when             |
|---------|------------|------------------------------------------|-----------------------|
| running | neither    | construction, or the end of a write      |                       |
| storing | `_storing` | `Persist`, `Truncate`, `InstallSnapshot` | the change is durable |
| stopped | `_stopped` | `stop`, a failed write, or an exception  | never                 |

While it is storing, both queues wait. This is how the driver keeps Raft's rule that a node persists
before it sends. The state machine emits `Persist` ahead of the request or response that reveals a
new epoch or vote, so that message cannot leave until the write is durable. Events wait too, because
the node's state in memory is ahead of its disk, and their responses would reveal it.

A failed write stops the driver for good. So does an exception from the state machine, which may
then be half updated.

An effect can cause a new event, as when an append changes the voters. Such an event is queued, so
`QuorumNode.step` is never re-entered.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Protocol, assert_never

from barnabas.ports import Clock, Executor, Random
from barnabas.ports import Timer as PortTimer
from barnabas.server.metadata_store.raft.effects import (
    Append,
    BecameLeader,
    DownloadSnapshot,
    Effect,
    FetchVerdict,
    HighWatermark,
    InstallSnapshot,
    LeaderChanged,
    Persist,
    Respond,
    Send,
    StartTimer,
    StopTimer,
    Truncate,
)
from barnabas.server.metadata_store.raft.election import ElectionState
from barnabas.server.metadata_store.raft.events import Event, Timer, TimerExpired
from barnabas.server.metadata_store.raft.node import QuorumNode
from barnabas.server.metadata_store.raft.roles import Candidate, Follower, Leader
from barnabas.server.metadata_store.slowness import Slowness
from barnabas.wire.message import Message

Answer = Callable[[Message | FetchVerdict], None]


class QuorumSink(Protocol):
    """The effects that the driver delegates to the metadata log."""

    def became_leader(self, effect: BecameLeader) -> None:
        """Append the LeaderChange batch that starts this node's epoch."""

    def leader_changed(self, effect: LeaderChanged) -> None:
        """Take note of a new leader or epoch, or that no leader is known."""

    def high_watermark_moved(self, effect: HighWatermark) -> None:
        """Apply the records that have become committed."""

    def send(self, effect: Send) -> None:
        """Send a request to another voter."""

    def append(self, effect: Append) -> None:
        """Append the leader's batches."""

    def download(self, effect: DownloadSnapshot) -> None:
        """Fetch a snapshot."""

    def rewrite(self, effect: Truncate | InstallSnapshot, done: Callable[[], None]) -> None:
        """Truncate the log or replace it by a snapshot. Call `done` later, once that is durable."""

    def quorum_failed(self, error: BaseException) -> None:
        """Stop the store, because quorum-state cannot be written or a Raft invariant is broken."""


class QuorumDriver:
    """Runs one `QuorumNode`. The module's docstring explains the order of its work.

    `store(election)` must write quorum-state durably. It is called on the executor.
    """

    def __init__(
        self,
        node: QuorumNode,
        sink: QuorumSink,
        store: Callable[[ElectionState], None],
        *,
        clock: Clock,
        random: Random,
        executor: Executor,
        slowness: Slowness | None = None,
    ) -> None:
        self.node = node
        self.slowness = slowness or Slowness(clock)
        #: When this leader last knew that a majority was following it, on the monotonic clock.
        self.confirmed_ms = 0
        self._sink = sink
        self._store = store
        self._clock = clock
        self._random = random
        self._executor = executor
        self._events: deque[Event] = deque()
        self._effects: deque[Effect] = deque()
        self._answers: dict[int, Answer] = {}
        self._timers: dict[Timer, PortTimer] = {}
        self._next_token = 0
        self._storing = False
        self._pumping = False
        self._stopped = False
        self._persisted: ElectionState | None = None
        self._changed = asyncio.Event()

    @property
    def busy(self) -> bool:
        """Whether a write is in progress, so that the node's state must not be sent yet."""
        return self._storing

    async def changed(self) -> None:
        """Wait until the role changes, a write finishes, or a non-leader's durable offset moves."""
        self._changed.clear()
        await self._changed.wait()

    async def drained(self) -> None:
        """Wait until no write is in progress."""
        while self._storing:
            await self.changed()

    def feed_first(self, event: Event) -> None:
        """Queue an event ahead of the waiting ones, which must see the change that it makes."""
        if not self._stopped:
            self._events.appendleft(event)
            self._pump()

    def feed(self, event: Event) -> None:
        """Queue an event. It is handled before this call returns, unless earlier work is pending."""
        if not self._stopped:
            self._events.append(event)
            self._pump()

    def ask(self, make_event: Callable[[int], Event], answer: Answer) -> None:
        """Feed a request from another node, and call `answer` with the response.

        `make_event` builds the event from the token that links the response to the request.
        """
        self._next_token += 1
        self._answers[self._next_token] = answer
        self.feed(make_event(self._next_token))

    def stop(self) -> None:
        """Cancel timers and drop events. A write in progress still completes."""
        self._stopped = True
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        self._events.clear()
        self._effects.clear()

    def _pump(self) -> None:
        """Work through the effects and events, until none is left or a write has to finish first."""
        if self._pumping:
            return
        self._pumping = True
        role, durable = self.node.role, self.node.durable
        try:
            while not self._storing and (self._effects or self._events):
                if not self._effects:
                    self._effects.extend(_coalesce(self.node.step(self._events.popleft())))
                else:
                    self._carry_out(self._effects.popleft())
        except Exception as error:
            # The state machine may be partly updated, so it must not continue.
            self.stop()
            self._sink.quorum_failed(error)
        finally:
            self._pumping = False
        if self.node.role is not role or (
            self.node.durable != durable and not isinstance(role, Leader)
        ):
            self._changed.set()

    def _carry_out(self, effect: Effect) -> None:
        match effect:
            case Persist():
                self._persist(effect.election)
            case StartTimer():
                self._start_timer(effect)
            case StopTimer():
                timer = self._timers.pop(effect.timer, None)
                if timer is not None:
                    timer.cancel()
            case Send():
                self._sink.send(effect)
            case Respond():
                self._answers.pop(effect.token)(effect.response)
            case FetchVerdict():
                self._answers.pop(effect.token)(effect)
            case BecameLeader():
                self._sink.became_leader(effect)
            case LeaderChanged():
                self._sink.leader_changed(effect)
            case HighWatermark():
                self._sink.high_watermark_moved(effect)
            case Append():
                self._sink.append(effect)
            case DownloadSnapshot():
                self._sink.download(effect)
            case Truncate() | InstallSnapshot():
                self._storing = True
                self._sink.rewrite(effect, lambda: self._stored(None, None))
            case _:
                assert_never(effect)

    def _persist(self, election: ElectionState) -> None:
        if election == self._persisted:
            return
        self._persisted = election
        self._storing = True
        self._executor.submit(lambda: self._store(election), self._stored)

    def _stored(self, _: None, error: BaseException | None) -> None:
        self._storing = False
        self._changed.set()
        if error is not None:
            self.stop()
            self._sink.quorum_failed(error)
        else:
            self._pump()

    def _start_timer(self, effect: StartTimer) -> None:
        running = self._timers.pop(effect.timer, None)
        if running is not None:
            running.cancel()
        if effect.timer is Timer.CHECK_QUORUM:
            self.confirmed_ms = self._clock.monotonic_ms()
        delay = effect.min_ms + self._random.below(effect.max_ms - effect.min_ms + 1)

        def expired() -> None:
            self._timers.pop(effect.timer, None)
            self.feed(TimerExpired(effect.timer, self._clock.wall_ms()))

        start = (
            self.slowness.timeout if self._judges_peers(effect.timer) else self._clock.call_later
        )
        self._timers[effect.timer] = start(delay, expired)

    def _judges_peers(self, timer: Timer) -> bool:
        """Whether the timer's expiry means that other voters are presumed dead for their silence.

        Such timers are lengthened while this machine is slow (see `slowness`).
        """
        role = self.node.role
        if timer is Timer.FETCH:
            return not (isinstance(role, Follower) and role.suspected)
        if timer is Timer.ELECTION:
            return isinstance(role, Candidate)
        return timer is Timer.CHECK_QUORUM


def _coalesce(effects: list[Effect]) -> list[Effect]:
    """Drop each `Persist` that a later one of the same step supersedes before anything needs it.

    A sole voter passes through three roles at startup. Only the last has to be written, because no
    message leaves the node in between.
    """
    kept: list[Effect] = []
    superseded = False
    for effect in reversed(effects):
        if isinstance(effect, Persist):
            if superseded:
                continue
            superseded = True
        elif not isinstance(effect, StartTimer | StopTimer | LeaderChanged):
            superseded = False
        kept.append(effect)
    kept.reverse()
    return kept

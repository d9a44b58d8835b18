"""`Pacing`: makes Produce requests wait until their partitions' replicas have room for them.

`datapath/state/pace.py` says how much room there is, and `Replica.brakes` says which followers a
request waits for. A replicated partition in synced mode also waits for this node's own syncs.

A waiting request has not been appended, and blocks the later ones of its connection. So the
backpressure reaches the producer through TCP, and at most one request of a connection waits here.

Those who cause a backlog wait for it, which is fair queueing by bytes. `_served` is what a connection
would have got through by now if all that wait got equal shares. A request's *finish* is the value of
`_served` at which its connection has earned it. So there are two ways to go on:

- When there is room, the request with the earliest finish goes first. Each gets an equal part of the
  room, and its connection may use what the request leaves of that (`_shares`).
- A request that is earned already comes from a light producer, and does not wait for room. Very many
  light producers are a load too, so each pace limits what they may add (`Pace.lends`).

A wait ends in one of these ways:

- A fetch or a sync has made room (`wake`).
- The periodic check finds that the replica no longer counts: it has left the ISR, it is stuck and
  the request has acks=0 or 1, or this node has stopped leading.
- The client has closed the connection. The request then goes on, because no sender is left to slow
  down, and nothing else would limit how many such requests wait.
- The request has acks=all, and its timeout has passed. It fails without an append.
"""

import asyncio
from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Protocol

from barnabas.server.datapath.replicas.appending import ACKS_ALL
from barnabas.server.log.held_time import HeldTime
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.ports import Timer
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.syncer import Syncer
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
    from barnabas.server.datapath.state.pace import Pace
    from barnabas.server.replicas.degraded import DegradedFollowers

CHECK_MS: Final = 50
SAVED_BYTES: Final = 512 * 1024
"""The cap on a connection's unused credit, and on its debt for bytes sent without waiting."""
FORGET_MS: Final = 2_000
"""All connections' credits and debts are reset when no request has waited for this long."""


class Produce(Protocol):
    """A Produce request whose partitions have been looked up (`DelayedProduce`)."""

    request: Request
    acks: int
    batches: list[ProducedBatch]
    deadline_ms: int

    def refuse_all(self, error: ErrorCode) -> None:
        """Refuse every batch with `error`, before any is appended."""


@dataclass(slots=True)
class _Waiting:
    produce: Produce
    finish: int
    brake: Pace
    turn: asyncio.Future[None]
    #: The paces that have had room while this was the first request. It does not wait for them
    #: again, because several full paces might never have room at the same moment.
    passed: set[Pace] = field(default_factory=set)


class Pacing:
    """The Produce requests that wait for replicas on this node."""

    def __init__(
        self, node: NodeContext, syncer: Syncer, degraded: DegradedFollowers, max_lag_ms: int
    ) -> None:
        self._node = node
        self._syncer = syncer
        self._degraded = degraded
        self._max_lag_ms = max_lag_ms
        self._waiting: list[_Waiting] = []
        self._served = 0
        #: For each connection, the finish of its last request here, and its bytes up to that one.
        self._finishes: dict[Connection, tuple[int, int]] = {}
        self._calm_ms = 0
        #: The bytes that connections may still append without waiting, until the next check.
        self._shares: dict[Connection, int] = {}
        #: The time in which requests have waited for each follower, by its broker id.
        self._held = defaultdict[int, HeldTime](HeldTime)
        self._timer: Timer | None = None
        self._woken = False
        syncer.on_round = self.wake

    def lets_through(self, produce: Produce) -> bool:
        """Whether a request that has met a full pace may go on without waiting."""
        request = produce.request
        if self._shares.get(request.connection, 0) >= request.size:
            self._shares[request.connection] -= request.size
            return True
        if _is_gone(request.connection) or not (brakes := self._brakes(produce, set())):
            return True
        return self._borrows(request, self._finish(request), brakes)

    async def wait(self, produce: Produce) -> None:
        """Return when the request may be appended, or has been refused for its timeout."""
        if not (brakes := self._brakes(produce, set())):
            return
        brake, turn = brakes[0], asyncio.get_running_loop().create_future()
        brake.awaited, self._calm_ms = True, 0
        self._waiting.append(_Waiting(produce, self._finish(produce.request), brake, turn))
        self._check_later()
        if brake.room > 0:
            self.wake()
        await turn

    def wake(self) -> None:
        """Let waiting requests go on soon, because a round of copying has ended."""
        if self._waiting and not self._woken:
            self._woken = True
            asyncio.get_running_loop().call_soon(self._admit)

    def causes(self) -> list[tuple[str, str, HeldTime]]:
        """What has held producers back: each "disk" by its path, and each "follower" by its id."""
        disks = [("disk", path, disk.held) for path, disk in self._syncer.disks.items()]
        return disks + [("follower", str(each), held) for each, held in self._held.items()]

    def stop(self) -> None:
        """Stop the periodic check. The node cancels the tasks that wait."""
        if self._timer is not None:
            self._timer.cancel()
        self._waiting.clear()
        self._finishes.clear()
        self._shares.clear()

    def _finish(self, request: Request) -> int:
        least, received = self._served - SAVED_BYTES, request.connection.received - request.size
        last, counted = self._finishes.get(request.connection, (least, received))
        start = min(last + received - counted, self._served + SAVED_BYTES)
        return max(start, last, least) + request.size

    def _borrows(self, request: Request, finish: int, brakes: list[Pace]) -> bool:
        """Let a request that its connection has earned skip the wait, if each full pace `lends`."""
        if finish > self._served or not all(pace.lends(request.size) for pace in brakes):
            return False
        for pace in brakes:
            pace.lent += request.size
        self._finishes[request.connection] = finish, request.connection.received
        self._check_later()
        return True

    def _brakes(self, produce: Produce, passed: set[Pace]) -> list[Pace]:
        """The full paces that the request has to wait for, apart from those in `passed`."""
        now_ms, overtaken = self._node.clock.monotonic_ms(), self._degraded.overtaken
        acks_all = produce.acks == ACKS_ALL
        brakes: list[Pace] = []
        for batch in produce.batches:
            hosted = batch.hosted
            if hosted is None or hosted.gone or not hosted.replica.followers:
                continue
            spare = len(hosted.replica.isr) > hosted.min_insync_replicas
            brakes += hosted.replica.brakes(acks_all, spare, overtaken, now_ms, self._max_lag_ms)
            if hosted.synced and (disk := self._syncer.disks[hosted.log.directory].pace).full:
                if acks_all or not disk.gives_way(now_ms):
                    brakes.append(disk)
                else:
                    disk.overtaken()
        return [pace for pace in dict.fromkeys(brakes) if pace not in passed]

    def _check_later(self) -> None:
        if self._timer is None:
            self._timer = self._node.clock.call_later(CHECK_MS, self._check)

    def _check(self) -> None:
        self._timer = None
        self._shares.clear()
        now_ms = self._node.clock.monotonic_ms()
        for disk in self._syncer.disks.values():
            if not disk.running:
                # Only reserved room is left, and no sync will come to release it if the requests
                # went to the journal.
                disk.pace.copied(now_ms)
                disk.pace.lent = disk.pace.lent * 7 // 8
            elif disk.pace.awaited:
                disk.held.add(now_ms, CHECK_MS)
        self._calm_ms = 0 if self._waiting else self._calm_ms + CHECK_MS
        if self._calm_ms >= FORGET_MS:
            self._finishes, self._calm_ms = {}, 0
        self._finishes = {each: at for each, at in self._finishes.items() if not each.closed}
        self._admit(thorough=True)
        self._blame(now_ms)

    def _blame(self, now_ms: int) -> None:
        """Note the followers that requests wait for."""
        for brake, waiting in {each.brake: each for each in self._waiting}.items():
            for hosted in filter(None, (batch.hosted for batch in waiting.produce.batches)):
                for follower in hosted.replica.counted:
                    if follower.pace.full and follower.id not in self._degraded.overtaken:
                        self._held[follower.id].add(now_ms, CHECK_MS)
                    if follower.pace is brake:
                        self._degraded.waited(hosted, follower, now_ms)

    def _admit(self, *, thorough: bool = False) -> None:
        """Release the requests that need not wait any longer.

        Unless `thorough`, a request is checked only if its pace has room or it has been earned.
        """
        self._woken = False
        queue, self._waiting = sorted(self._waiting, key=lambda each: each.finish), []
        for waiting in queue:
            waiting.brake.awaited = False
        for at, waiting in enumerate(queue):
            if waiting.turn.done():
                continue  # its task was cancelled
            unchanged = waiting.brake.full and not thorough and waiting.finish > self._served
            if unchanged or self._stays(waiting, len(queue)):
                waiting.brake.awaited = True
                self._waiting.append(waiting)
            else:
                self._reserve(waiting.produce, waiting.brake.room // (len(queue) - at))
                waiting.turn.set_result(None)
        if queue or self._finishes:
            self._check_later()

    def _stays(self, waiting: _Waiting, sharers: int) -> bool:
        """Whether a request still has to wait. One whose timeout has passed is refused."""
        produce, request = waiting.produce, waiting.produce.request
        if not self._waiting and not waiting.brake.full:
            waiting.passed.add(waiting.brake)
        brakes = self._brakes(produce, waiting.passed)
        if not brakes or _is_gone(request.connection):
            self._finishes[request.connection] = waiting.finish, request.connection.received
            # Advance the fair-queueing clock by each waiter's share of this request, and at least
            # to the point at which the request started.
            before = waiting.finish - request.size
            self._served = max(self._served + request.size // sharers, before)
            return False
        if self._borrows(request, waiting.finish, brakes):
            return False
        if produce.acks == ACKS_ALL and self._node.coarse_ms > produce.deadline_ms:
            produce.refuse_all(ErrorCode.REQUEST_TIMED_OUT)
            return False
        waiting.brake = brakes[0]
        return True

    def _reserve(self, produce: Produce, room: int) -> None:
        """Count a request's share as backlog now, because it is appended only in a later step."""
        share = max(produce.request.size, room)
        self._shares[produce.request.connection] = share - produce.request.size
        paces: set[Pace] = set()
        for hosted in filter(None, (batch.hosted for batch in produce.batches)):
            paces.update(each.pace for each in hosted.replica.counted)
            if hosted.synced:
                paces.add(self._syncer.disks[hosted.log.directory].pace)
        for pace in paces:
            pace.backlog += share


def _is_gone(connection: Connection) -> bool:
    return connection.closed or connection.ended

"""Moves the virtual time in steps, letting the node and its clients do the work that falls due.

The time is stopped during an advance. Each step jumps to the next timers and runs them. It then
waits until the node and all clients are idle, so that no timeout expires merely because a response
was still in flight. Clients' timers run before the node's timers of the same step.
"""

import asyncio
from collections.abc import Callable

from barnabas.testing.virtual.clock import LoopClock
from barnabas.testing.virtual.watched import Watch, at_rest

LATE_SHARE = 50
MOST_LATE_NS = 60_000_000_000
"""The node's timers may run late by 1/`LATE_SHARE` of an advance, and by `MOST_LATE_NS` at most.

That groups them into fewer steps, so advancing by a week does not take a million. No timer runs
early, and clients' timers never run late.
"""
PATIENCE_S = 10.0
"""Real seconds to wait for idleness before `NeverAtRest` is raised."""
HANDLER_S = 1.0
"""Real seconds to wait for application code, such as a rebalance listener, before moving on."""
POLL_S = 0.05


class NeverAtRest(TimeoutError):
    """The node or a client did not become idle, so the time could not be moved."""


class Advance:
    """Moves the virtual time. It runs on the node's event loop, and does one advance at a time."""

    def __init__(self, watch: Watch, node: LoopClock, hurry: Callable[[], bool]) -> None:
        """Set up for the node whose clock is `node`.

        `hurry` completes the waiting fetches that block later requests, and returns whether there
        were any.
        """
        self._hurry = hurry
        self._watch = watch
        self._time = watch.time
        self._node = node
        self._turn = asyncio.Lock()
        self._settled: dict[LoopClock, int] = {}

    async def by(self, span_ns: int) -> None:
        """Move the time forward by `span_ns`. Raises `NeverAtRest`."""
        async with self._turn:
            self._time.hold()
            self._settled.clear()
            try:
                await self._rest()
                await self._steps(self._time.now_ns() + span_ns, span_ns)
            finally:
                self._time.release()

    async def _steps(self, target_ns: int, span_ns: int) -> None:
        late_ns = min(span_ns // LATE_SHARE, MOST_LATE_NS)
        while True:
            clients = [each for each in self._time.clocks() if each is not self._node]
            dues = {clock: due for clock in clients if (due := clock.next_ns()) is not None}
            node_ns = self._node.next_ns()
            stop_ns = min([target_ns, *dues.values()])
            if node_ns is not None:
                stop_ns = min(stop_ns, max(node_ns + late_ns, self._time.now_ns()))
            self._time.move(stop_ns)
            first = [clock for clock, due in dues.items() if due <= stop_ns]
            if first:
                # Members send heartbeats before the node checks their sessions.
                for clock in first:
                    self._settled.pop(clock, None)
                    clock.from_outside(clock.fire)
                await self._rest()
            elif node_ns is not None and node_ns <= stop_ns:
                self._node.fire()
                await self._rest()
            elif stop_ns >= target_ns:
                return

    async def _rest(self) -> None:
        """Wait until the node and all clients are idle.

        Work that waits for a timer counts as idle. So does application code that has run for longer
        than `HANDLER_S`.
        """
        loop = asyncio.get_running_loop()
        began = loop.time()
        handlers_until = began + HANDLER_S
        while True:
            executors = self._busy_executors(tired=loop.time() > handlers_until)
            under_way = self._hurry() or executors or self._watch.ledger.busy
            clocks = self._time.clocks()
            turned = [c for c in clocks if under_way or c.changes != self._settled.get(c)]
            if not turned:
                return
            rests = {at_rest(clock): clock for clock in turned}
            done, _ = await asyncio.wait(rests, timeout=POLL_S)
            for rest in done:
                self._settled[rests[rest]] = rest.result()
            if loop.time() - began > PATIENCE_S:
                raise NeverAtRest(self._complaint(turned))

    def _busy_executors(self, *, tired: bool) -> bool:
        """Whether any executor has jobs to wait for.

        `tired` means that the wait has exceeded `HANDLER_S`. Later calls then ignore the clients'
        jobs that are running now, until one of them ends.
        """
        busy = [each for each in self._watch.executors() if each.busy]
        for each in busy:
            if tired and each.clock is not self._node:
                each.waited_for = each.ended
        return bool(busy)

    def _complaint(self, turned: list[LoopClock]) -> str:
        names = ["the node" if each is self._node else "a client" for each in turned]
        return (
            f"{' and '.join(names)} did not come to rest within {PATIENCE_S:g} s: is an event loop "
            "blocked (await advance_async there), or does something repeat without a pause?"
        )

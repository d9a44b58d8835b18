"""Who may work on the event loop next, of several that have much to do."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from barnabas.server.scheduling.foreground import Foreground, Patience

if TYPE_CHECKING:
    from barnabas.ports import Clock

#: How long one piece of work may hold the loop while nobody else uses it: whoever comes waits so long.
SLICE_NS: Final = 5_000_000
#: And while others do. They are there when the loop was away between two turns for longer than it
#: needs for itself, and are expected to come back within some time.
BESIDE_OTHERS_NS: Final = 100_000
AWAY_NS: Final = 60_000
BACK_NS: Final = 20_000_000
#: And so many looks at the clock, where code takes no time (the simulator).
LOOKS: Final = 20


class Turns:
    """Gives one turn in each turn of the loop, so that all together hold it no longer than one alone.

    Who somebody waits for goes first; else who came first, so that it is done before the next begins.
    """

    def __init__(self, clock: Clock, foreground: Foreground, slice_ns: int = SLICE_NS) -> None:
        self._clock = clock
        self._patience = Patience(foreground)
        self._slice_ns = slice_ns
        self._now_ns = clock.monotonic_ns
        self._asking: dict[Turn, asyncio.Future[None]] = {}
        self._given: asyncio.Future[None] | None = None
        """Of who works next, and lets events pass first."""
        self._giving = False
        self._ended_ns = self._others_until_ns = 0
        self._count = 0
        self.given = 0
        """Turns so far."""

    def join(self, urgent: Callable[[], bool]) -> Turn:
        """A place among those who work; `urgent` says whether somebody waits for its work."""
        self._count += 1
        return Turn(self, self._count, urgent)

    async def ask(self, turn: Turn) -> int:
        """Wait; returns when the turn ends (monotonic ns)."""
        self.given += 1
        self._patience.worked()
        self._ended_ns = self._now_ns()
        asked = self._asking[turn] = asyncio.get_running_loop().create_future()
        self._give_soon()
        try:
            await asked
            while self._patience.lets_pass:
                await self._clock.sleep(0)
        finally:
            del self._asking[turn]
            if asked is self._given:
                self._given = None
                self._give_soon()
        now_ns = self._now_ns()
        if now_ns - self._ended_ns > AWAY_NS:
            self._others_until_ns = now_ns + BACK_NS
        if now_ns < self._others_until_ns:
            return now_ns + min(self._slice_ns, BESIDE_OTHERS_NS)
        return now_ns + self._slice_ns

    def over(self, end_ns: int) -> bool:
        """Whether a turn's time is up."""
        return self._now_ns() >= end_ns

    def _give_soon(self) -> None:
        if self._asking and not self._giving:
            self._giving = True
            self._clock.call_later(0, self._give)

    def _give(self) -> None:
        self._giving = False
        asking = [turn for turn, asked in self._asking.items() if not asked.done()]
        if asking and self._given is None:
            self._given = self._asking[min(asking, key=Turn.order)]
            self._given.set_result(None)


class Turn:
    """One who works in turns."""

    __slots__ = ("_end_ns", "_looks", "_number", "_turns", "_urgent")

    def __init__(self, turns: Turns, number: int, urgent: Callable[[], bool]) -> None:
        self._turns = turns
        self._number = number
        self._urgent = urgent
        self._end_ns = 0
        self._looks = 0

    def order(self) -> tuple[bool, int]:
        """The smallest goes first."""
        return not self._urgent(), self._number

    async def begin(self) -> None:
        """Wait until it is one's turn, and work no longer than until it is `over`."""
        self._end_ns = await self._turns.ask(self)
        self._looks = 0

    @property
    def over(self) -> bool:
        """Whether it is time to let others go on."""
        self._looks += 1
        return self._looks >= LOOKS or self._turns.over(self._end_ns)

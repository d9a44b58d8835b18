"""Who works in turns: one in each turn of the loop, after the events that are under way."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import pairwise
from typing import Any

from barnabas.server.scheduling.foreground import Foreground
from barnabas.server.scheduling.turns import Turns

EVENT = 4
"""Turns of the loop that an event goes through."""


class Loop:
    """The running loop, whose turns are numbered; its clock stands still."""

    def __init__(self) -> None:
        self.turn = 0
        self.events: list[int] = []
        """In which turns events went on."""
        self.foreground = Foreground(asyncio.get_running_loop().call_soon)
        self.turns = Turns(self, self.foreground)  # type: ignore[arg-type]
        self._count()

    def _count(self) -> None:
        self.turn += 1
        asyncio.get_running_loop().call_soon(self._count)

    def monotonic_ns(self) -> int:
        """Always the same."""
        return 0

    async def sleep(self, delay_ms: int) -> None:
        """Until the next turn."""
        await asyncio.sleep(delay_ms)

    def call_later(self, _: int, work: Callable[[], None]) -> None:
        """In the next turn."""
        asyncio.get_running_loop().call_soon(work)

    def event(self, rest: int = EVENT) -> None:
        """Go through `rest` turns, this one included."""
        self.events.append(self.turn)
        if rest > 1:
            self.foreground.soon(lambda: self.event(rest - 1))

    async def work(self, times: int, worked: list[int]) -> None:
        """Work so often, and note in which turns."""
        turn = self.turns.join(lambda: False)
        for _ in range(times):
            await turn.begin()
            worked.append(self.turn)


def test_an_event_passes_first_whenever_it_comes() -> None:
    async def scenario(wait: int) -> None:
        loop, worked = Loop(), list[int]()
        working = asyncio.create_task(loop.work(10, worked))
        for _ in range(wait):
            await asyncio.sleep(0)
        loop.event()
        await working
        # The turn in which it comes may be somebody's already.
        assert not set(loop.events[1:]) & set(worked)

    for wait in range(4, 12):
        asyncio.run(scenario(wait))


def test_no_two_work_in_one_turn() -> None:
    async def scenario() -> None:
        loop, worked = Loop(), list[int]()
        await asyncio.gather(*(loop.work(10, worked) for _ in range(3)))
        assert len(worked) == 30
        assert all(before < after for before, after in pairwise(worked))

    asyncio.run(scenario())


def test_who_is_cancelled_leaves_the_turn_to_the_next() -> None:
    async def scenario(wait: int) -> None:
        loop = Loop()
        all_worked: list[Any] = [[], []]
        first, second = (asyncio.create_task(loop.work(5, worked)) for worked in all_worked)
        for _ in range(wait):
            await asyncio.sleep(0)
        first.cancel()
        await asyncio.wait_for(second, 10)
        assert len(all_worked[1]) == 5

    for wait in range(1, 10):
        asyncio.run(scenario(wait))

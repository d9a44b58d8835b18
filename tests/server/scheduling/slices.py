"""Counts the work that one turn of the loop does."""

from collections.abc import Sized
from types import SimpleNamespace
from typing import Any

import pytest

from barnabas.server.scheduling.scheduler import CLIENT, MAX_CHECKS, Scheduler
from barnabas.server.scheduling.time_slicing import (
    TimeSlicer,
)
from barnabas.wire.limits import SLICE

MOST = MAX_CHECKS * SLICE
"""Elements in one turn, where the clock stands still."""


class Seen:
    """What a node does in slices."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.turns = 0
        self.lists: list[int] = []
        ask, each, made = Scheduler.next_slice, TimeSlicer.each, TimeSlicer.map

        async def counted(turns: Scheduler, turn: Any) -> int:
            self.turns += 1
            return await ask(turns, turn)

        def noted(slices: TimeSlicer, items: Any, **options: int) -> Any:
            if isinstance(items, Sized):
                self.lists.append(len(items))
            return each(slices, items, **options)

        def mapped(slices: TimeSlicer, work: Any, items: Any) -> Any:
            self.lists.append(len(items))
            return made(slices, work, items)

        monkeypatch.setattr(Scheduler, "next_slice", counted)
        monkeypatch.setattr(TimeSlicer, "each", noted)
        monkeypatch.setattr(TimeSlicer, "map", mapped)


def client_at(address):
    return SimpleNamespace(peer=(address, 1), traffic_class=CLIENT)

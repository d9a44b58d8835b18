"""The ready queues of the simulated event loop, which decide which callback runs next.

A *lane* is a group of callbacks that must keep their order, such as the steps of one task. See
`loop.lane_of`.
"""

import asyncio
from collections import deque
from random import Random
from typing import Any, Protocol


class Schedule(Protocol):
    """The queue of the callbacks that are ready to run."""

    def add(self, lane: Any, handle: asyncio.Handle) -> None:
        """Put a callback at the end of its lane."""

    def take(self) -> asyncio.Handle:
        """Remove and return the next callback. Raises `IndexError` if none is ready."""

    def __len__(self) -> int: ...


class FifoSchedule:
    """Runs callbacks in order of arrival, as a real event loop does."""

    __slots__ = ("_ready",)

    def __init__(self) -> None:
        self._ready: deque[asyncio.Handle] = deque()

    def add(self, lane: Any, handle: asyncio.Handle) -> None:  # noqa: ARG002
        """Put a callback at the end of the queue, whatever its lane."""
        self._ready.append(handle)

    def take(self) -> asyncio.Handle:
        """Remove and return the oldest callback."""
        return self._ready.popleft()

    def __len__(self) -> int:
        return len(self._ready)


class RandomSchedule:
    """Runs the lanes in a random order, and the callbacks of each lane in order of arrival."""

    __slots__ = ("_count", "_lanes", "_random", "_ready")

    def __init__(self, random: Random) -> None:
        self._random = random
        self._lanes: dict[int, deque[asyncio.Handle]] = {}
        # This list keeps each lane's object alive, which a cancelled callback does not. Otherwise a
        # new object could get the same id and join the lane, and the order would depend on memory.
        self._ready: list[Any] = []
        self._count = 0

    def add(self, lane: Any, handle: asyncio.Handle) -> None:
        """Put a callback at the end of its lane."""
        queue = self._lanes.get(id(lane))
        if queue is None:
            self._lanes[id(lane)] = deque((handle,))
            self._ready.append(lane)
        else:
            queue.append(handle)
        self._count += 1

    def take(self) -> asyncio.Handle:
        """Remove and return the oldest callback of a random lane."""
        ready = self._ready
        index = int(self._random.random() * len(ready)) if len(ready) > 1 else 0
        lane = ready[index]
        queue = self._lanes[id(lane)]
        handle = queue.popleft()
        if not queue:
            del self._lanes[id(lane)]
            last = ready.pop()
            if index < len(ready):
                ready[index] = last
        self._count -= 1
        return handle

    def __len__(self) -> int:
        return self._count

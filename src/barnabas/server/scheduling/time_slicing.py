"""Loops for handlers of large requests, which yield to the event loop between time slices.

The scheduler (`scheduler.py`) decides the order and the length of the slices. While sliced work
runs, the garbage collector is slowed down (`Machine.relax_gc`), because scanning the many
short-lived objects would block the event loop.
"""

from asyncio import current_task
from collections.abc import (
    AsyncIterator,
    Callable,
    Collection,
    Generator,
    Hashable,
    Iterable,
    Iterator,
    Sequence,
    Sized,
)
from contextlib import contextmanager
from heapq import merge
from itertools import islice
from typing import TYPE_CHECKING, Final, TypeVar

from barnabas.server.scheduling.scheduler import CLIENT, Scheduler, SlicedJob
from barnabas.wire.limits import SLICE

if TYPE_CHECKING:
    from barnabas.ports import Clock

#: Frames up to this size, a few hundred elements, are decoded without yielding.
LARGE_BYTES: Final = 4096
#: The garbage collector goes back to its usual pace this long after the last large request.
CALM_MS: Final = 1_000

#: How many elements are handled between two clock checks, if each takes a few microseconds.
SOME: Final = 16
#: How many list elements are copied between two clock checks. That takes ten microseconds.
PIECE: Final = 500

K = TypeVar("K", bound=Hashable)
T = TypeVar("T")
R = TypeVar("R")


class TimeSlicer:
    """Iterates in time slices, at the priority of the running task's traffic class."""

    def __init__(
        self, clock: Clock, scheduler: Scheduler, relax_gc: Callable[[bool], None]
    ) -> None:
        self._scheduler = scheduler
        self._clock = clock
        self._relax_gc = relax_gc
        self._gc_relaxed = False
        self._slices_seen = 0
        #: Traffic classes of the tasks that serve other nodes. All other tasks count as CLIENT.
        self.priorities: dict[object, int] = {}
        #: The callbacks that `watched` has registered, by task.
        self._watchers: dict[object, Callable[[int], None]] = {}

    @contextmanager
    def watched(self, count: Callable[[int], None]) -> Iterator[None]:
        """Within this context, call `count` before each sliced loop of the current task.

        It receives the number of elements, and may raise to stop the loop from starting.
        """
        task = current_task()
        self._watchers[task] = count
        try:
            yield
        finally:
            del self._watchers[task]

    def expect(self, elements: int) -> None:
        """Report a coming loop over `elements` items to the callback that `watched` registered.

        `each` and `map` do this themselves for collections.
        """
        if self._watchers and (count := self._watchers.get(current_task())):
            count(elements)

    async def run(self, work: Generator[None, None, T]) -> T:
        """Run a generator to its end in time slices, and return its return value.

        The generator should yield after every `SLICE` elements.
        """
        job = self._begin()
        while True:
            await job.next_slice()
            try:
                next(work)
                while not job.expired():
                    next(work)
            except StopIteration as done:
                value: T = done.value
                return value

    async def each(self, items: Iterable[T], *, at_once: int = SOME) -> AsyncIterator[T]:
        """Iterate over `items`, yielding to the event loop between time slices.

        The clock is checked after every `at_once` items.
        """
        if isinstance(items, Sized):
            self.expect(len(items))
        job = None
        for at, item in enumerate(items):
            if at and not at % at_once:
                if job is None:
                    job = self._begin()
                    await job.next_slice()
                elif job.expired():
                    await job.next_slice()
            yield item

    async def map(self, work: Callable[[T], R], items: Collection[T]) -> list[R]:
        """Apply `work` to each item, and return the results. A long list is done in time slices."""
        self.expect(len(items))
        rest = iter(items)
        made = [work(item) for item in islice(rest, SLICE)]
        if len(items) > SLICE:
            job = self._begin()
            await job.next_slice()
            while some := [work(item) for item in islice(rest, SLICE)]:
                made += some
                if job.expired():
                    await job.next_slice()
        return made

    async def split(
        self, test: Callable[[T], bool], items: Collection[T]
    ) -> tuple[list[T], list[T]]:
        """The items that pass a test, and the others."""
        passed: list[T] = []
        others: list[T] = []
        await self.map(lambda item: (passed if test(item) else others).append(item), items)
        return passed, others

    async def join(self, lists: Iterable[list[T]]) -> list[T]:
        """Concatenate short lists, in time slices."""
        joined: list[T] = []
        async for some in self.each(lists, at_once=1):
            joined += some
        return joined

    async def sorted(self, items: Sequence[str]) -> list[str]:
        """Like the built-in `sorted`, but in time slices."""
        self.expect(len(items))
        runs = [sorted(some) async for some in self.each(pieces(items), at_once=1)]
        return [item async for item in self.each(merge(*runs))]

    async def distinct(self, items: Collection[K]) -> list[K]:
        """Each item once, in the order of first appearance."""
        return list({item: None async for item in self.each(items)})

    async def repeated(self, keys: Iterable[K]) -> set[K]:
        """The keys that appear more than once."""
        once: set[K] = set()
        again: set[K] = set()
        async for key in self.each(keys):
            (again if key in once else once).add(key)
        return again

    def _begin(self) -> SlicedJob:
        if not self._gc_relaxed:
            self._gc_relaxed = True
            self._relax_gc(True)
            self._clock.call_later(CALM_MS, self._restore_gc)
        return self._scheduler.job(self.priorities.get(current_task(), CLIENT))

    def _restore_gc(self) -> None:
        if self._scheduler.slices != self._slices_seen:
            self._slices_seen = self._scheduler.slices
            self._clock.call_later(CALM_MS, self._restore_gc)
        else:
            self._gc_relaxed = False
            self._relax_gc(False)


def pieces(items: Sequence[T]) -> Iterator[Sequence[T]]:
    """Split `items` into consecutive parts of at most `PIECE` elements."""
    return (items[at : at + PIECE] for at in range(0, len(items), PIECE))

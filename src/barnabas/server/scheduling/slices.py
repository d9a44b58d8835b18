"""Large requests are read, carried out and answered in slices, so that others need not wait for them.

All of them together get one slice in each turn of the loop: a flood of them costs a small request one
slice for each turn that it needs, however many clients take part.
"""

from __future__ import annotations

from asyncio import current_task
from collections.abc import (
    AsyncIterator,
    Callable,
    Collection,
    Generator,
    Hashable,
    Iterable,
    Iterator,
    MutableMapping,
    Sequence,
    Sized,
)
from contextlib import contextmanager
from heapq import merge
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from barnabas.server.scheduling.turns import Turn, Turns
from barnabas.server.scheduling.wide import Wide, table
from barnabas.wire.limits import SLICE
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.ports import Clock
    from barnabas.server.scheduling.foreground import Foreground
    from barnabas.server.scheduling.meter import Longest

#: Frames up to this are read in one go; they have room for a few hundred elements of most kinds.
LARGE_BYTES: Final = 4096
#: How long a slice may take: it is added to what a small request takes, up to once for each turn.
SLICE_NS: Final = 100_000

#: What a step of a large request that cannot be cut takes beyond this is charged to the address of its
#: client: one percent of the loop's time, of which a tenth of a second may be used at once. Who has
#: used more waits with its next large request until it is paid off, up to five seconds.
LONG_NS: Final = 2_000_000
SHARE: Final = 100
CREDIT_NS: Final = 100_000_000
REST_NS: Final = 5_000_000_000
#: So long after the last large request there are no more of them.
CALM_MS: Final = 1_000
#: Addresses that are remembered.
DEBTORS: Final = 1_000
MS: Final = 1_000_000

#: Elements between two looks at the clock, where each takes up to some microseconds.
SOME: Final = 16
#: Elements of a list that are copied without a look at the clock: ten microseconds.
PIECE: Final = 500

K = TypeVar("K", bound=Hashable)
T = TypeVar("T")
R = TypeVar("R")
Own: TypeAlias = list[Any] | set[Any] | MutableMapping[Any, Any]


class Slices:
    """Work on large requests, of one node."""

    def __init__(
        self, clock: Clock, foreground: Foreground, make_much: Callable[[bool], None]
    ) -> None:
        self._turns = Turns(clock, foreground, SLICE_NS)
        self._clock = clock
        self._now_ns = clock.monotonic_ns
        #: What clients have used of their share, by address, and when that was so; oldest first.
        self._used: dict[str, tuple[int, int]] = {}
        self._make_much = make_much
        self._makes_much = False
        self._given = 0
        """How many turns there had been when `_calm` looked last."""
        self._watchers: dict[object, Callable[[int], None]] = {}
        """By task."""

    @contextmanager
    def watched(self, count: Callable[[int], None]) -> Iterator[None]:
        """`count` hears of the elements that the running task is about to go through, and may raise."""
        task = current_task()
        self._watchers[task] = count
        try:
            yield
        finally:
            del self._watchers[task]

    def expect(self, elements: int) -> None:
        """The running task takes on so many elements. `each` and `map` say so of collections."""
        if self._watchers and (count := self._watchers.get(current_task())):
            count(elements)

    async def run(self, work: Generator[None, None, T]) -> T:
        """Go through a generator that pauses after every `SLICE` elements; returns its value."""
        turn = self._begin()
        while True:
            await turn.begin()
            try:
                next(work)
                while not turn.over:
                    next(work)
            except StopIteration as done:
                value: T = done.value
                return value

    async def each(self, items: Iterable[T], *, at_once: int = SOME) -> AsyncIterator[T]:
        """The items; of a long list as many in one turn as there is time for. Up to `at_once` of
        them come without a look at the clock."""
        if isinstance(items, Sized):
            self.expect(len(items))
        turn = None
        for at, item in enumerate(items):
            if at and not at % at_once:
                if turn is None:
                    turn = self._begin()
                    await turn.begin()
                elif turn.over:
                    await turn.begin()
            yield item

    async def map(self, work: Callable[[T], R], items: Collection[T]) -> list[R]:
        """What `work` makes of each item; a long list takes turns."""
        self.expect(len(items))
        rest = iter(items)
        made = [work(item) for item in islice(rest, SLICE)]
        if len(items) > SLICE:
            turn = self._begin()
            await turn.begin()
            while some := [work(item) for item in islice(rest, SLICE)]:
                made += some
                if turn.over:
                    await turn.begin()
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
        """Short lists as one."""
        joined: list[T] = []
        async for some in self.each(lists, at_once=1):
            joined += some
        return joined

    async def distinct(self, items: Collection[T]) -> list[T]:
        """Each of them once, in their order."""
        seen: MutableMapping[T, None] = table(len(items))
        found: list[T] = []
        async for item in self.each(items):
            if item not in seen:
                seen[item] = None
                found.append(item)
        await self.drop(seen)
        return found

    async def sorted(self, items: Sequence[str]) -> list[str]:
        """As `sorted`."""
        self.expect(len(items))
        runs = [sorted(some) async for some in self.each(pieces(items), at_once=1)]
        return [item async for item in self.each(merge(*runs))]

    async def repeated(self, keys: Iterable[K]) -> set[K]:
        """Those that are there more than once."""
        once: Wide[K, None] = Wide()
        again: set[K] = set()
        async for key in self.each(keys):
            if key in once:
                again.add(key)
            else:
                once[key] = None
        await self.drop(once)
        return again

    async def drop(self, own: Own) -> None:
        """Empty what nobody else has: to free ten thousands of elements takes milliseconds."""
        if len(own) > SLICE:
            await self.run(_emptying(own))

    async def hold(self, message: Message, held: list[object]) -> None:
        """Put the long lists of a message into `held`, each behind what it has: so it can go alone, and
        then its elements a few at a time."""
        async for some in self.each(_with_lists(message), at_once=1):
            held += some

    async def free(self, held: list[Any]) -> None:
        """Let go of them, a few at a time."""
        turn = self._begin()
        while held:
            await turn.begin()
            while held and not turn.over:
                del held[-SLICE:]

    def held(self, address: str, longest: Longest) -> None:
        """A large request held the loop at one go, for so much processor time (what a busy machine
        does meanwhile is no fault of its client)."""
        longest.end()
        longest.begin()
        beyond_ns = longest.longest_ns - LONG_NS
        if beyond_ns > 0:
            self.charge(address, beyond_ns)

    def charge(self, address: str, beyond_ns: int) -> None:
        """A client took so much of the loop's time that others had to wait."""
        used_ns = self._owed(address) + beyond_ns
        self._used.pop(address, None)
        self._used[address] = (used_ns, self._now_ns())
        if len(self._used) > DEBTORS:
            del self._used[next(iter(self._used))]

    async def rest(self, address: str) -> None:
        """Wait until a large request of a client may begin."""
        over_ns = self._owed(address) - CREDIT_NS
        if over_ns > 0:
            await self._clock.sleep(min(over_ns * SHARE, REST_NS) // MS)

    def _owed(self, address: str) -> int:
        used_ns, since_ns = self._used.get(address, (0, 0))
        return max(0, used_ns - (self._now_ns() - since_ns) // SHARE)

    def _begin(self) -> Turn:
        if not self._makes_much:
            self._makes_much = True
            self._make_much(True)
            self._clock.call_later(CALM_MS, self._calm)
        return self._turns.join(_never)

    def _calm(self) -> None:
        """See whether there are no large requests any more."""
        if self._turns.given != self._given:
            self._given = self._turns.given
            self._clock.call_later(CALM_MS, self._calm)
        else:
            self._makes_much = False
            self._make_much(False)


def long_lists(message: Message) -> Iterator[list[Any]]:
    """The lists of more than a slice, in a message and its structs."""
    for field in message.FIELDS:
        if field.kind == "array" and (elements := getattr(message, field.name)):
            if len(elements) > SLICE:
                yield elements
            elif field.struct is not None:
                for element in elements:
                    yield from long_lists(element)
        elif field.struct is not None and field.kind == "struct":
            struct = getattr(message, field.name)
            if struct is not None:
                yield from long_lists(struct)


def pieces(items: Sequence[T]) -> Iterator[Sequence[T]]:
    """The items, so many at a time that their number does not matter."""
    return (items[at : at + PIECE] for at in range(0, len(items), PIECE))


def taken(items: list[T]) -> Iterator[T]:
    """The items in their order; each is gone from the list, which nobody else may have, when the next
    one is taken."""
    items.reverse()
    while items:
        yield items.pop()


def _with_lists(message: Message) -> Iterator[Sequence[Any]]:
    for elements in long_lists(message):
        yield from pieces(elements)
        yield [elements]


def _emptying(own: Own) -> Generator[None, None, None]:
    take: Callable[[], object] = own.popitem if isinstance(own, MutableMapping) else own.pop
    while own:
        for _ in range(min(len(own), SLICE)):
            take()
        yield


def _never() -> bool:
    return False

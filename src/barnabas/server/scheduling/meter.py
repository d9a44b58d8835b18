"""Measures how much of the event loop's time a connection takes, for `request_percentage`.

100 % is all of the event loop's time. Connections have a meter only while such a quota exists.
"""

from collections.abc import Callable, Coroutine, Generator
from typing import Any, Final, TypeVar

T = TypeVar("T")

NS_PER_PERCENT_SECOND: Final = 10_000_000


class Meter:
    """Adds up the time between `begin` and `end`. Nested pairs are counted only once."""

    __slots__ = ("_depth", "_now", "_since", "_spent")

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now = now_ns
        self._depth = 0
        self._since = 0
        self._spent = 0

    def begin(self) -> None:
        """Start charging the event loop's time to the connection."""
        if not self._depth:
            self._since = self._now()
        self._depth += 1

    def end(self) -> None:
        """Stop charging the connection."""
        self._depth -= 1
        if not self._depth:
            self._spent += self._now() - self._since

    @property
    def runs(self) -> bool:
        """Whether the event loop's time is being charged to the connection right now."""
        return self._depth > 0

    def take(self) -> float:
        """Return the time charged since the last call, in percent of a second, and reset it."""
        spent = self._spent
        if self._depth:
            now = self._now()
            spent += now - self._since
            self._since = now
        self._spent = 0
        return spent / NS_PER_PERCENT_SECOND

    def run(self, work: Callable[[], None]) -> None:
        """Run a callback, and charge its time."""
        self.begin()
        try:
            work()
        finally:
            self.end()


class Longest(Meter):
    """A meter that also records the longest time between a `begin` and its `end`, in nanoseconds."""

    __slots__ = ("longest_ns",)

    def __init__(self, now_ns: Callable[[], int]) -> None:
        super().__init__(now_ns)
        self.longest_ns = 0

    def end(self) -> None:
        """Stop timing, and update `longest_ns`."""
        before = self._spent
        super().end()
        self.longest_ns = max(self.longest_ns, self._spent - before)


class Metered(Coroutine[Any, Any, T]):
    """Wraps a coroutine, and charges the time of each of its steps to a meter."""

    def __init__(self, inner: Coroutine[Any, Any, T], meter: Meter) -> None:
        self._inner = inner
        self._meter = meter

    def send(self, value: Any) -> Any:
        """Resume the coroutine, and charge the time until it next suspends."""
        self._meter.begin()
        try:
            return self._inner.send(value)
        finally:
            self._meter.end()

    def throw(self, *error: Any) -> Any:
        """Like `send`, but raise an error inside the coroutine."""
        self._meter.begin()
        try:
            return self._inner.throw(*error)
        finally:
            self._meter.end()

    def close(self) -> None:
        """Close the wrapped coroutine."""
        self._inner.close()

    def __await__(self) -> Generator[Any, Any, T]:
        return self._inner.__await__()

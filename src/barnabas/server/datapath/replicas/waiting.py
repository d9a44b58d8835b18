"""The queue of acknowledgements that wait at one partition until it reaches their offsets."""

from typing import TYPE_CHECKING, Final, Protocol, final

from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition

_NONE: Final = ErrorCode.NONE


class Waiter(Protocol):
    """An acknowledgement that waits for an offset."""

    #: The monotonic time after which the wait fails with REQUEST_TIMED_OUT.
    deadline_ms: int

    def reached(self, hosted: HostedPartition, error: ErrorCode, /) -> None:
        """Called once, with NONE if the offset was reached, or with the error that ended the wait."""


@final
class _QueueNode:
    __slots__ = ("behind", "offset", "waiter")

    def __init__(self, offset: int, waiter: Waiter) -> None:
        self.offset = offset
        self.waiter = waiter
        self.behind: _QueueNode | None = None


@final
class WaiterQueue:
    """A queue of waiters in the order of their arrival.

    It is a linked list, because compiled code has no fast `deque`, and an empty `deque` takes 600
    bytes.
    """

    __slots__ = ("_first", "_last")

    def __init__(self) -> None:
        self._first: _QueueNode | None = None
        self._last: _QueueNode | None = None

    @property
    def empty(self) -> bool:
        """Whether there are no waiters."""
        return self._first is None

    def add(self, offset: int, waiter: Waiter) -> None:
        """Let `waiter` wait until everything below `offset` is safe."""
        place, last = _QueueNode(offset, waiter), self._last
        if last is None:
            self._first = place
        else:
            last.behind = place
        self._last = place

    def release(self, hosted: HostedPartition, safe_offset: int) -> None:
        """Remove and call the waiters at the front whose offsets are safe. They may add new
        waiters.
        """
        place = self._first
        while place is not None and place.offset <= safe_offset:
            self._first = place.behind
            if place.behind is None:
                self._last = None
            place.waiter.reached(hosted, _NONE)
            place = self._first

    def take_due(self, now_ms: int | None) -> list[Waiter]:
        """Remove and return the waiters whose deadline has passed, or all if `now_ms` is None."""
        due: list[Waiter] = []
        place, self._first, self._last = self._first, None, None
        while place is not None:
            if now_ms is None or place.waiter.deadline_ms <= now_ms:
                due.append(place.waiter)
            else:
                self.add(place.offset, place.waiter)
            place = place.behind
        return due

"""What a client waits for now goes through several turns of the loop; work that may wait lets it pass.

An event is read in one turn, written in the next, and found by those who wait for it, and sent to them,
in the third. Whatever else works in each of them is added to its way three times.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

#: Turns that one who is patient lets pass, one after the other, before it works: an event's.
PASSED: Final = 3


class Foreground:
    """The loop's next turn, and whether it was asked for."""

    __slots__ = ("begun", "later")

    def __init__(self, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self.later = call_soon
        """The same for one who is patient."""
        self.begun = 0
        """How often somebody went on in the next turn."""

    def soon(self, work: Callable[[], None]) -> None:
        """Go on in the next turn."""
        self.begun += 1
        self.later(work)


class Patience:
    """`ports.Patience`: of one who works in many turns of the loop, and lets events pass."""

    __slots__ = ("_foreground", "_passed", "_seen")

    def __init__(self, foreground: Foreground) -> None:
        self._foreground = foreground
        self._passed = self._seen = 0

    @property
    def is_alone(self) -> bool:
        """Whether nobody has begun anything since this one worked."""
        return self._foreground.begun == self._seen

    @property
    def lets_pass(self) -> bool:
        """Whether to do nothing in this turn: somebody has begun something since the last one."""
        begun = self._foreground.begun
        if begun == self._seen or self._passed >= PASSED:
            self._passed = 0
            return False
        self._seen = begun
        self._passed += 1
        return True

    def worked(self) -> None:
        """What has begun by now is of one's own doing."""
        self._seen = self._foreground.begun

"""Requests and answers that come by the hundred: a few in each turn of the loop.

All members of a group join at the same time, and all are answered at the same time. Each takes little,
and all together many times what anybody else's event should wait. Answers of megabytes leave one by one.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from barnabas.server.scheduling.foreground import Foreground, Patience

if TYPE_CHECKING:
    from barnabas.ports import Clock

log = logging.getLogger("barnabas.server")

#: So many in each turn of the loop: what they append there is written together.
AT_LEAST: Final = 2
#: Where others take long, more, for up to this part of their time,
SHARE: Final = 4
#: and so many at most: a machine that gives the time to somebody else makes any turn long.
AT_ONCE: Final = 4


class Crowd:
    """Carries out what it is given, in that order."""

    def __init__(
        self,
        clock: Clock,
        foreground: Foreground,
        *,
        at_least: int = AT_LEAST,
        at_once: int = AT_ONCE,
    ) -> None:
        self._at_least = at_least
        self._at_once = at_once
        self._now_ns = clock.monotonic_ns
        self._later = foreground.later
        self._patience = Patience(foreground)
        self._waiting: deque[Callable[[], None]] = deque()
        self._going = False
        self._since_ns = 0
        """Since when the loop has been with others."""

    def add(self, work: Callable[[], None]) -> None:
        """Do this in one of the next turns of the loop."""
        self._waiting.append(work)
        if not self._going:
            self._going = True
            self._since_ns = self._now_ns()
            self._later(self._go_on)

    def take_turn(self) -> bool:
        """Whether nobody waits, here or in the foreground: then who asks may work at once, and the next
        one has to wait for another turn of the loop."""
        if self._going or not self._patience.is_alone:
            return False
        self._going = True
        self._since_ns = self._now_ns()
        self._later(self._go_on)
        return True

    def _go_on(self) -> None:
        if self._patience.lets_pass:
            self._later(self._go_on)
            return
        waiting = self._waiting
        now_ns = self._now_ns()
        end_ns = now_ns + (now_ns - self._since_ns) // SHARE
        for done in range(1, 1 + min(self._at_once, len(waiting))):
            try:
                waiting.popleft()()
            except Exception:
                log.exception("a bug of ours: one of many failed")
            self._since_ns = self._now_ns()
            if done >= self._at_least and self._since_ns >= end_ns:
                break
        self._patience.worked()
        self._going = bool(waiting)
        if self._going:
            self._later(self._go_on)

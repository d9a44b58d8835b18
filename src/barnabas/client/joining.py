"""Keeps a program from taking "no records" for an empty topic while its consumer is still joining.

A real cluster delays a new group's first rebalance by 3 s, and the test broker does not. A program
must read the same records from both, so that delay never counts toward the timeout of a call:

- The default timeout begins when the consumer has joined, or has tried for `JOIN_WAIT_MS`.
- A timeout that the caller gives is extended only while a coordinator that has been found keeps the
  consumer waiting, and only for `FIRST_REBALANCE_MS` in all. A timeout of 0 never waits.

A consumer that is closed after a call that ended before the join logs a warning.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from barnabas.host.background import Latch
from barnabas.host.clock import HostClock
from barnabas.ports import Clock

_log = logging.getLogger("barnabas.client")
DEFAULT_TIMEOUT_MS: Final = 1_000
JOIN_WAIT_MS: Final = 10_000
FIRST_REBALANCE_MS: Final = 4_000
"""The default of `group.initial.rebalance.delay.ms`, and a second for the requests around it."""
_CHECK_MS: Final = 10


class Joining:
    """It goes on from `begin` until `has_joined()`, or until it has warned after `JOIN_WAIT_MS`."""

    def __init__(
        self,
        clock: Clock,
        group_id: str | None,
        has_joined: Callable[[], bool],
        has_coordinator: Callable[[], bool] | None = None,
    ) -> None:
        """`has_coordinator` is None for the kinds of group whose first rebalance has no delay."""
        self._has_coordinator = has_coordinator
        self._delay_ends_ms: int | None = None
        self._clock = clock
        self._group_id = group_id
        self._has_joined = has_joined
        self._deadline_ms = 0
        self._is_on = self._was_too_early = False

    def begin(self) -> None:
        """The consumer has subscribed."""
        self._is_on, self._deadline_ms = True, self._clock.monotonic_ms() + JOIN_WAIT_MS

    def end(self) -> None:
        """Let no call wait any longer."""
        self._is_on = False

    def goes_on(self) -> bool:
        """Whether the consumer is still expected to get its first partitions."""
        if self._is_on and self._has_joined():
            self._is_on = False
        elif self._is_on and self._clock.monotonic_ms() >= self._deadline_ms:
            self._is_on = False
            _log.warning(
                "Group %r has not given this consumer partitions yet, so it gets no records even if "
                "there are some. Its topics may not exist, or the group may be waiting for a member "
                "that is busy or was killed.",
                self._group_id,
            )
        return self._is_on

    def timeout_blocking(self, timeout_ms: int | None, is_open: Callable[[], bool]) -> int:
        """Wait for the join as far as this call should. Returns the timeout that it has left."""
        if timeout_ms is not None and not self._is_on:
            return timeout_ms
        began = self._clock.monotonic_ms()
        while self._keeps_waiting(timeout_ms, began) and is_open():
            Latch().wait(_CHECK_MS / 1000)
        return self._left(timeout_ms, began)

    async def timeout(self, timeout_ms: int | None, is_open: Callable[[], bool]) -> int:
        """`timeout_blocking`, on an event loop."""
        if timeout_ms is not None and not self._is_on:
            return timeout_ms
        began = self._clock.monotonic_ms()
        while self._keeps_waiting(timeout_ms, began) and is_open():
            await HostClock(asyncio.get_running_loop()).sleep(_CHECK_MS)
        return self._left(timeout_ms, began)

    def _keeps_waiting(self, timeout_ms: int | None, began: int) -> bool:
        if timeout_ms is None:
            return self.goes_on()
        if timeout_ms <= 0 or self._has_coordinator is None or not self.goes_on():
            return False
        now = self._clock.monotonic_ms()
        if self._has_coordinator():
            if self._delay_ends_ms is None:
                self._delay_ends_ms = now + FIRST_REBALANCE_MS
            if now < self._delay_ends_ms:
                return True
        return now < began + timeout_ms

    def _left(self, timeout_ms: int | None, began: int) -> int:
        if timeout_ms is None:
            return DEFAULT_TIMEOUT_MS
        # A consumer that has just joined needs some time for its first fetch.
        least = min(timeout_ms, DEFAULT_TIMEOUT_MS) if self._has_joined() else 0
        return max(began + timeout_ms - self._clock.monotonic_ms(), least)

    def returns(self, found: object) -> None:
        """A call that has a timeout returns this."""
        self._was_too_early = not found and self.goes_on()

    def closes(self) -> None:
        """The consumer is being closed."""
        if self._was_too_early:
            self._was_too_early = False
            _log.warning(
                "This consumer read nothing, because its timeout_ms ended before it had joined group "
                "%r. Leave timeout_ms out, or give a longer one.",
                self._group_id,
            )

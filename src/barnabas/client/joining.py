"""Extends a consumer's timeouts while it joins its group, so that a topic doesn't seem empty.

A real cluster delays a new group's first rebalance by 3 s, and the test broker does not. A program
must read the same records from both, so that delay never counts towards the timeout of a call:

- The default timeout begins when the consumer has joined, or has tried for `JOIN_WAIT_MS`.
- An explicit timeout is extended only after the coordinator has been found, and by at most
  `FIRST_REBALANCE_MS` over all calls. A timeout of 0 never waits.

If a consumer is closed after its last call timed out before the join, it logs a warning.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from barnabas.host.background import Latch
from barnabas.host.clock import HostClock
from barnabas.ports import Clock
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client")
DEFAULT_TIMEOUT_MS: Final = 1_000
JOIN_WAIT_MS: Final = 10_000
FIRST_REBALANCE_MS: Final = 4_000
"""The most that explicit timeouts are extended for the first rebalance.

This is the default of `group.initial.rebalance.delay.ms`, plus a second for the requests.
"""
_CHECK_MS: Final = 10


class Joining:
    """Tracks the period in which a consumer waits for its first assignment.

    The period starts with `begin`. It ends when `has_joined()` is true, or with a warning after
    `JOIN_WAIT_MS`.
    """

    def __init__(
        self,
        clock: Clock,
        group_id: str | None,
        has_joined: Callable[[], bool],
        has_coordinator: Callable[[], bool] | None = None,
    ) -> None:
        """Pass `has_coordinator=None` for a kind of group whose first rebalance has no delay.

        Explicit timeouts are then never extended.
        """
        self._has_coordinator = has_coordinator
        self._delay_ends_ms: int | None = None
        self._clock = clock
        self._group_id = group_id
        self._has_joined = has_joined
        self._deadline_ms = 0
        self.is_on = self._was_too_early = False

    def begin(self) -> None:
        """Start the period. Called when the consumer has subscribed."""
        self.is_on, self._deadline_ms = True, self._clock.monotonic_ms() + JOIN_WAIT_MS

    def end(self) -> None:
        """End the period, so that no call waits for the join any longer."""
        self.is_on = False

    def goes_on(self) -> bool:
        """Whether the consumer is still expected to get its first partitions."""
        if self.is_on and self._has_joined():
            self.is_on = False
        elif self.is_on and self._clock.monotonic_ms() >= self._deadline_ms:
            self.is_on = False
            _log.warning(
                "Group %r has not given this consumer partitions yet, so it gets no records even if "
                "there are some. Its topics may not exist, or the group may be waiting for a member "
                "that is busy or was killed.",
                self._group_id,
            )
        return self.is_on

    def timeout_blocking(self, timeout_ms: int | None, is_open: Callable[[], bool]) -> int:
        """Block while the consumer joins, and return what is left of the call's timeout.

        The module's docstring says how long this waits.
        """
        if timeout_ms is not None and not self.is_on:
            return timeout_ms
        began = self._clock.monotonic_ms()
        while self._keeps_waiting(timeout_ms, began) and is_open():
            Latch().wait(_CHECK_MS / 1000)
        return self._left(timeout_ms, began)

    async def timeout(self, timeout_ms: int | None, is_open: Callable[[], bool]) -> int:
        """Like `timeout_blocking`, but waits on the event loop."""
        if timeout_ms is not None and not self.is_on:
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
        """Note the result of a read, so that `closes` can warn if it timed out before the join."""
        self._was_too_early = not found and self.goes_on()

    def closes(self) -> None:
        """Warn if the last read returned nothing before the join. Called when the consumer closes."""
        if self._was_too_early:
            self._was_too_early = False
            _log.warning(
                "This consumer read nothing, because its timeout_ms ended before it had joined group "
                "%r. Leave timeout_ms out, or give a longer one.",
                self._group_id,
            )

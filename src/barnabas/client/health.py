"""Decides whether a consumer is healthy, from what it has seen. A check sends no request.

A probe restarts an unhealthy program, so a rebalance, a failover and an empty topic are all healthy.
"""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple, TypeAlias

from barnabas.ports import Clock

OUTAGE_MS: Final = 10_000
"""How long requests must fail before a client is unhealthy."""
FORGET_MS: Final = 15_000
"""A request that has not failed for this long is no longer sent, for example to a former leader."""
CANCEL_MS: Final = 1_000
"""How long a handler may take to end after its `timeout_ms`."""
Calls: TypeAlias = Iterable[object]
"""A hashable key for each running call of a handler. A retry has a new key."""


class Health(NamedTuple):
    """Whether a consumer, a worker or a Streams application can do its work. It is true if so.

    `reason` says what is wrong, and is empty if nothing is.

    Example:
        status = 200 if Health(True) else 503
    """

    healthy: bool
    reason: str = ""

    def __bool__(self) -> bool:
        return self.healthy


class _Failing(NamedTuple):
    first_ms: int
    last_ms: int
    reason: str


class Outages:
    """Tracks since when requests have failed: each kind of request, and all of them together."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._each: dict[str, _Failing] = {}
        self._all: _Failing | None = None

    def failed(self, what: str, why: object) -> None:
        """Note a failure of the request that `what` describes."""
        now = self._clock.monotonic_ms()
        new = _Failing(now, now, f"{what} keeps failing: {why}")
        recent = {name: old for name, old in self._each.items() if now - old.last_ms < FORGET_MS}
        self._each = recent | {what: new._replace(first_ms=recent.get(what, new).first_ms)}
        self._all = new._replace(first_ms=(self._all or new).first_ms)

    def succeeded(self, what: str) -> None:
        """Note a success of that request."""
        self._all = None
        self._each.pop(what, None)

    def lasting(self) -> str:
        """Describe a failure that has lasted `OUTAGE_MS`, or return "". For any thread."""
        now, every = self._clock.monotonic_ms(), self._all
        for each in self._each.copy().values():
            if each.last_ms - each.first_ms >= OUTAGE_MS and now - each.last_ms < FORGET_MS:
                return each.reason
        return every.reason if every and now - every.first_ms >= OUTAGE_MS else ""


class Monitor:
    """Answers a consumer's health checks. Create and close it on the engine's event loop.

    Heartbeats continue while the application hangs, so the monitor samples `progress`, which costs
    nothing per record. That function returns None if the application has nothing to do, and
    otherwise a value that changes as it works. It also samples the running handlers, because one
    can hang while the others make progress.
    """

    def __init__(
        self, clock: Clock, outages: Outages, limit_ms: int, progress: Callable[[], object]
    ) -> None:
        self._clock, self._outages, self._limit_ms = clock, outages, limit_ms
        self.progress = progress
        self.failure: BaseException | None = None
        """The error that has ended `process`, until the application reads again."""
        self._seen: tuple[object, int] = None, 0
        self._calls: Callable[[], Calls] = tuple
        self._hooks: Callable[[], Calls] = tuple
        self._call_limit_ms = limit_ms
        self._first_seen: dict[object, int] = {}
        self._sample()

    def watch(
        self,
        calls: Callable[[], Calls] = tuple,
        hooks: Callable[[], Calls] = tuple,
        timeout_ms: int | None = None,
    ) -> None:
        """Watch the calls of `process` to its handler and to `on_error`, or by default none.

        Call it on the engine's loop.
        """
        self._calls, self._hooks = calls, hooks
        self._call_limit_ms = self._limit_ms if timeout_ms is None else int(timeout_ms) + CANCEL_MS
        self._timer.cancel()
        self._sample()

    def _sample(self) -> None:
        now, known = self._clock.monotonic_ms(), self._first_seen
        if (progress := self.progress()) != self._seen[0]:
            self._seen = progress, now
        self._first_seen = {call: known.get(call, now) for call in (*self._calls(), *self._hooks())}
        pause_ms = max(min(self._limit_ms, self._call_limit_ms) // 10, 100)
        self._timer = self._clock.call_later(pause_ms, self._sample)

    def close(self) -> None:
        """Stop sampling."""
        self._timer.cancel()

    def health(self, fatal: BaseException | None) -> Health:
        """Return the health of a consumer whose fatal error is `fatal`. For any thread."""
        if (error := fatal or self.failure) is not None:
            return Health(False, f"the consumer has failed: {error!r}")
        if reason := self._outages.lasting():
            return Health(False, reason)
        seen, since_ms = self._seen
        now, limit_ms = self._clock.monotonic_ms(), self._call_limit_ms
        if any(now - self._first_seen.get(call, now) > self._limit_ms for call in self._hooks()):
            return Health(False, "on_error has not returned within max.poll.interval.ms")
        is_overdue = now - since_ms > max(self._limit_ms, limit_ms)
        if seen is not None and is_overdue and seen == self.progress():
            return Health(False, "the application has made no progress for max.poll.interval.ms")
        if any(now - self._first_seen.get(call, now) > limit_ms for call in self._calls()):
            limit = "max.poll.interval.ms" if limit_ms == self._limit_ms else "timeout_ms"
            return Health(False, f"a handler has not returned within {limit}")
        return Health(True)

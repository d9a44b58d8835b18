"""Measures the time that requests take, for each API, and logs slow requests.

The time is divided into Kafka's phases:

* queue: the request waited behind an earlier request of its connection, or behind the requests of
  many other connections (`server/scheduling/scheduler.py`).
* local: its handler ran on the event loop.
* remote: it waited for the disk, for other threads, for data or for a timer.
* held: its response waited for the responses before it.
* sending: its response waited until the connection's responses were passed to the kernel.

Most requests never wait, and record only a local and a sending time. The zeros for the other phases
are added when the metrics are read.
"""

import logging
from bisect import bisect_left
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, final

from barnabas.metrics.timers import BOUNDS_NS, Times
from barnabas.telemetry import get_logger
from barnabas.wire.apis import API

if TYPE_CHECKING:
    from barnabas.server.datapath.network.request import Request

log = get_logger("barnabas.request")

_bucket_of: Final = partial(bisect_left, BOUNDS_NS)
_MS: Final = 1_000_000
#: At most `SLOW_LINES` slow requests are logged in `SLOW_SWEEPS` calls of `sweep`, which is 10 s.
#: Any further ones are only counted.
SLOW_LINES: Final = 10
SLOW_SWEEPS: Final = 40
#: The API keys of JoinGroup and SyncGroup. Their wait for other members does not count as slow.
GROUP_WAIT_APIS: Final = frozenset({11, 14})


@final
class ApiTimes:
    """The time distributions of all requests of one API, one for each phase."""

    __slots__ = ("held", "local", "name", "queue", "remote", "sending", "total")

    def __init__(self, name: str) -> None:
        self.name = name
        self.total = Times()
        self.queue = Times()
        self.local = Times()
        self.remote = Times()
        self.held = Times()
        self.sending = Times()


@final
class RequestRecorder:
    """Records the times of answered requests, and logs slow ones.

    `slow_ms` is `barnabas.slow.request.ms`. A request that takes longer is logged as a warning, and
    -1 turns that off. Waits that the client requested, or that earlier requests caused, do not
    count.
    """

    __slots__ = ("_details", "_lines", "_now", "_slow_ns", "_suppressed", "_sweeps", "apis")

    def __init__(self, now_ns: Callable[[], int], slow_ms: int) -> None:
        self._now = now_ns
        self._slow_ns = slow_ms * _MS if slow_ms >= 0 else 1 << 62
        self._lines = SLOW_LINES
        self._sweeps = 0
        self._suppressed = 0
        self.apis: dict[int, ApiTimes] = {}
        self.follow_level()

    def follow_level(self) -> None:
        """Reread the logger's level: at DEBUG every request is logged."""
        self._details = log.isEnabledFor(logging.DEBUG)

    def of(self, api_key: int) -> ApiTimes:
        """The times of one API. All listeners and all versions of the API share them."""
        if api_key not in self.apis:
            self.apis[api_key] = ApiTimes(API[api_key].name)
        return self.apis[api_key]

    def record(self, requests: list[Request]) -> None:
        """Record the times of requests whose responses, if any, have just been passed to the
        kernel.
        """
        sent = self._now()
        slow = self._slow_ns
        for request in requests:
            entry = request.entry
            entry.count += 1
            times = entry.times
            arrived, began, left = request.arrived_ns, request.began_ns, request.left_ns
            answered, held = request.answered_ns, request.taken_ns
            _add(times.local, left - began)
            _add(times.sending, sent - held)
            _add(times.total, sent - arrived)
            if answered != left:
                _add(times.remote, answered - left)
            if began != arrived:
                _add(times.queue, began - arrived)
            if held != answered:
                _add(times.held, held - answered)
            # Time spent waiting for earlier requests of the connection does not count.
            if sent - began - (held - answered) - request.patience_ns > slow:
                self._log_slow(request, sent)
            if self._details:
                log.debug("request", extra=_details(request, sent))

    def _log_slow(self, request: Request, sent_ns: int) -> None:
        if (
            request.api_key in GROUP_WAIT_APIS
            and request.left_ns - request.began_ns <= self._slow_ns
        ):
            return
        if self._lines:
            self._lines -= 1
            log.warning("slow request", extra=_details(request, sent_ns))
        else:
            self._suppressed += 1

    def sweep(self) -> None:
        """Called periodically. Resets the limit on log lines, and logs how many were suppressed."""
        self._details = log.isEnabledFor(logging.DEBUG)  # the level can change at run time
        self._sweeps += 1
        if self._sweeps < SLOW_SWEEPS:
            return
        self._sweeps = 0
        self._lines = SLOW_LINES
        if self._suppressed:
            log.warning("more slow requests were not logged", extra={"count": self._suppressed})
            self._suppressed = 0


def _add(phase: Times, ns: int) -> None:
    """An inlined `Times.add`, which avoids a call to plain Python."""
    counts: list[int] = phase.counts
    bucket: int = _bucket_of(ns)
    counts[bucket] += 1
    phase.total_ns += ns


def _details(request: Request, sent_ns: int) -> dict[str, object]:
    """The fields of a log line about a request. docs/operations.md lists them, so keep the names."""
    connection = request.connection
    return {
        "api": request.entry.times.name,
        "version": request.api_version,
        "client": "{}:{}".format(*connection.peer[:2]),
        "client_id": connection.client_id,
        "listener": connection.listener_name,
        "correlation_id": request.correlation_id,
        "bytes": request.size,
        "total_ms": _ms(sent_ns - request.arrived_ns),
        "queue_ms": _ms(request.began_ns - request.arrived_ns),
        "local_ms": _ms(request.left_ns - request.began_ns),
        "remote_ms": _ms(request.answered_ns - request.left_ns),
        "held_ms": _ms(request.taken_ns - request.answered_ns),
        "sending_ms": _ms(sent_ns - request.taken_ns),
    }


def _ms(ns: int) -> float:
    return round(ns / _MS, 3)

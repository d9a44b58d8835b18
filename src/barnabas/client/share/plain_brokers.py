"""Emulates delayed jobs on a broker without Barnabas's extensions, such as Apache Kafka.

Such a broker ignores the tagged fields of `wire/share_tags.py`. It cannot delay a record, and it
counts every release as an attempt. A record that must wait therefore stays locked in this consumer.
A record that its handler postponed with `RetryAfter` runs here again after the wait. A record whose
handler failed is released after its backoff.

A job is a record of a share group, and a verdict is the acknowledgement chosen for it (see
`verdicts.py`).
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from barnabas.client.share.holdings import Holdings, Lease, report_unfinished
from barnabas.client.share.records import REJECT, ShareEvent
from barnabas.client.share.timing import wait_ms
from barnabas.client.share.verdicts import RELEASED, Verdict, postponed, with_error
from barnabas.ports import Ports, Timer
from barnabas.wire.share_tags import BACK_OFF_MS, BACK_OFF_MULTIPLIER

MAX_BACK_OFF_MS: Final = 300_000


def back_off_ms(attempts: int) -> int:
    """Return how long a job waits after it has failed `attempts` times."""
    return int(min(MAX_BACK_OFF_MS, BACK_OFF_MS * BACK_OFF_MULTIPLIER ** min(attempts - 1, 64)))


class LocalDelays:
    """The records that wait for a delay in this consumer.

    `on_due` is called with a list when a wait ends. The list has the record if the record is to run
    again in this consumer, and is otherwise empty.
    """

    def __init__(
        self,
        ports: Ports,
        holdings: Holdings,
        on_due: Callable[[list[ShareEvent]], None],
        acknowledge: Callable[[ShareEvent, Verdict, Exception], None],
    ) -> None:
        self._ports = ports
        self._holdings = holdings
        self._on_due = on_due
        self._acknowledge = acknowledge
        self._waiting: dict[int, tuple[ShareEvent, Timer, int]] = {}
        """Each record with its timer, and the deliveries that the broker has counted."""

    def __len__(self) -> int:
        return sum(self._holdings.holds(event) is not None for event, *_ in self._waiting.values())

    def deliveries(self) -> int:
        """Return the most deliveries that the broker has counted for any waiting record."""
        return max((count for *_, count in list(self._waiting.values())), default=0)

    def is_due(self, lease: Lease, event: ShareEvent) -> bool:
        """Whether a job may start. If not, it now waits at its broker if possible, or else here.

        A job whose due time cannot be read is rejected.
        """
        clock = self._ports.clock
        try:
            delay_ms = wait_ms(event.headers, event.timestamp, clock.wall_ms())
        except ValueError as error:
            self._acknowledge(event, with_error(REJECT, error), error)
            return False
        if delay_ms and lease.session.extended:
            self._holdings.hand_back([event], clock.monotonic_ms(), postponed(delay_ms))
        elif delay_ms:
            lease.kept.add(event.offset)
            self.keep(lease, event.offset, postponed(delay_ms))
        return not delay_ms

    def keep(self, lease: Lease, offset: int, verdict: Verdict) -> bool:
        """Start the delay that `verdict` requires, and return True.

        Returns False if the verdict needs no delay, so that the caller should send it now.
        """
        event, delay_ms = lease.events[offset], verdict.postponed_ms
        attempts = event.delivery_count - lease.reruns.get(offset, 0)
        if delay_ms is None:
            if not verdict.is_failure:
                report_unfinished(lease, event)
            if event.is_last_attempt or not verdict.backs_off:
                return False
            delay_ms = back_off_ms(attempts)
            delay_ms += self._ports.random.below(delay_ms // 4)
        timer = self._ports.clock.call_later(delay_ms, partial(self._due, event, verdict))
        self._waiting[id(event)] = event, timer, attempts
        return True

    def _due(self, event: ShareEvent, verdict: Verdict) -> None:
        del self._waiting[id(event)]
        lease, again = self._holdings.holds(event), []
        if lease is not None and verdict.backs_off:
            self._holdings.settle([event], RELEASED, self._ports.clock.monotonic_ms())
        elif lease is not None:
            again.append(event._replace(delivery_count=event.delivery_count + 1))
            lease.events[event.offset] = again[0]
            lease.reruns[event.offset] = lease.reruns.get(event.offset, 0) + 1
        self._on_due(again)

    def release_all(self) -> None:
        """Cancel all delays and release their records, because the worker is stopping."""
        waiting, self._waiting = self._waiting.values(), {}
        for _, timer, _ in waiting:
            timer.cancel()
        held = [event for event, *_ in waiting if self._holdings.holds(event)]
        for event in held:
            report_unfinished(self._holdings.holds(event), event)
        self._holdings.settle(held, RELEASED, self._ports.clock.monotonic_ms())

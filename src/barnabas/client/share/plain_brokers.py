"""Emulates delayed jobs on a broker without Barnabas's extensions, such as Apache Kafka.

Such a broker ignores the tagged fields of `wire/share_tags.py`. It cannot delay a record, and it
counts every release as an attempt. A record that must wait therefore stays locked in this consumer.
A record that its handler postponed with `RetryAfter` runs here again after the wait. A record whose
handler failed is released after its backoff.

A job is a record of a share group, and a verdict is the acknowledgement chosen for it (see
`verdicts.py`).
"""

import shlex
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import GROUP_RESOURCE, read_configs
from barnabas.client.share.holdings import Holdings, Lease, report_unfinished
from barnabas.client.share.records import REJECT, ShareEvent
from barnabas.client.share.retention import RetentionCheck
from barnabas.client.share.timing import due_ms, wait_ms
from barnabas.client.share.verdicts import RELEASED, Verdict, postponed, with_error
from barnabas.ports import Ports, Timer
from barnabas.telemetry import get_logger
from barnabas.wire.share_tags import BACK_OFF_MS, BACK_OFF_MULTIPLIER

_log = get_logger("barnabas.client")
MAX_BACK_OFF_MS: Final = 300_000
_COPYING: Final = (
    "errors.deadletterqueue.copy.record.enable",
    "barnabas.share.dead.letter.whole.record",
)


class GroupFacts(NamedTuple):
    """The settings of a share group that a worker needs to know.

    `keeps_jobs` says whether the group writes dead letters that contain a copy of the record. It is
    None if that is unknown.
    """

    delivery_limit: int = 5
    keeps_jobs: bool | None = None

    def warn_of_drops(self, group_id: str, topic: str) -> None:
        """Warn unless the group keeps the jobs that it gives up."""
        if not self.keeps_jobs:
            _log.warning(
                "share group %r %s no dead letters that keep a job, so one that is rejected or fails "
                "%d times is dropped. To keep them, call admin.create_queue(%r, group=%r), or run: %s",
                group_id,
                "may have" if self.keeps_jobs is None else "has",
                self.delivery_limit,
                topic,
                group_id,
                shlex.join(["barnabas", "queues", "create", topic, "--group", group_id]),
            )


async def describe_group(cluster: Cluster, group_id: str) -> GroupFacts:
    """Read the facts from the group's configs. Returns the defaults if they cannot be read."""
    with suppress(ValueError):
        if found := await read_configs(cluster, GROUP_RESOURCE, group_id):
            copies = any(found.get(name, "").lower() == "true" for name in _COPYING)
            return GroupFacts(
                int(found.get("share.delivery.count.limit") or GroupFacts().delivery_limit),
                copies and bool(found.get("errors.deadletterqueue.topic.name")),
            )
    return GroupFacts()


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
        retention: RetentionCheck,
    ) -> None:
        self._retention = retention
        self._ports = ports
        self._holdings = holdings
        self._on_due = on_due
        self._acknowledge = acknowledge
        self._waiting: dict[int, tuple[ShareEvent, Timer]] = {}

    def __len__(self) -> int:
        return sum(self._holdings.holds(event) is not None for event, _ in self._waiting.values())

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
        if delay_ms:
            self._retention.postponed(event, due_ms(event.headers, event.timestamp))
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
            delay_ms = min(MAX_BACK_OFF_MS, BACK_OFF_MS * BACK_OFF_MULTIPLIER ** (attempts - 1))
            delay_ms += self._ports.random.below(delay_ms // 4)
        timer = self._ports.clock.call_later(delay_ms, partial(self._due, event, verdict))
        self._waiting[id(event)] = event, timer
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
        for _, timer in waiting:
            timer.cancel()
        held = [event for event, _ in waiting if self._holdings.holds(event)]
        for event in held:
            report_unfinished(self._holdings.holds(event), event)
        self._holdings.settle(held, RELEASED, self._ports.clock.monotonic_ms())

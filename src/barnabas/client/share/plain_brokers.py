"""Emulates delayed jobs on a broker without Barnabas's extensions, such as Apache Kafka.

Such a broker ignores the tagged fields of `wire/share_tags.py`. It cannot delay a record, and it
counts every release as an attempt. A record that must wait therefore stays locked in this consumer.
A record that its handler postponed with `RetryAfter` runs here again after the wait. A record whose
handler failed is released after its backoff.

A job is a record of a share group, and a verdict is the acknowledgement chosen for it (see
`verdicts.py`).
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.client.share.holdings import Holdings, Lease
from barnabas.client.share.records import ShareEvent
from barnabas.client.share.verdicts import RELEASED, Verdict
from barnabas.ports import Ports, Timer
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.describe_configs_request import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from barnabas.wire.messages.describe_configs_response import DescribeConfigsResponse
from barnabas.wire.share_tags import BACK_OFF_MS, BACK_OFF_MULTIPLIER

_log = logging.getLogger("barnabas.client")
MAX_BACK_OFF_MS: Final = 300_000
_GROUP_RESOURCE: Final = 32
_TIMEOUT_MS: Final = 5_000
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


async def describe_group(cluster: Cluster, group_id: str) -> GroupFacts:
    """Read the facts from the group's configs. Returns the defaults if they cannot be read."""
    request = DescribeConfigsRequest([DescribeConfigsResource(_GROUP_RESOURCE, group_id, None)])
    with suppress(ClientError, KafkaError, ValueError):
        connection = await cluster.any_connection()
        response = await connection.request(
            request, DescribeConfigsResponse, timeout_ms=_TIMEOUT_MS
        )
        if found := {c.name: c.value or "" for each in response.results for c in each.configs}:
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
        self, ports: Ports, holdings: Holdings, on_due: Callable[[list[ShareEvent]], None]
    ) -> None:
        self._ports = ports
        self._holdings = holdings
        self._on_due = on_due
        self._waiting: dict[int, tuple[ShareEvent, Timer]] = {}

    def __len__(self) -> int:
        return sum(self._holdings.holds(event) is not None for event, _ in self._waiting.values())

    def keep(self, lease: Lease, offset: int, verdict: Verdict, facts: GroupFacts) -> bool:
        """Start the delay that `verdict` requires, and return True.

        Returns False if the verdict needs no delay, so that the caller should send it now.
        """
        event, delay_ms = lease.events[offset], verdict.postponed_ms
        attempts = event.delivery_count - lease.reruns.get(offset, 0)
        if delay_ms is None:
            if verdict.kind != RELEASED.kind or attempts >= facts.delivery_limit:
                _log.warning("gave up %s-%d at offset %d after attempt %d", *event[:3], attempts)
                return False
            if not verdict.backs_off:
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
        self._holdings.settle(held, RELEASED, self._ports.clock.monotonic_ms())

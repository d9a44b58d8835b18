"""The constructor, type parameters and metrics that the asyncio and the blocking consumer share."""

import re
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Generic, TypeAlias, Unpack

from barnabas.client.consumer.records import K, V
from barnabas.client.consumer.running import ConsumerRuntime, RebalanceListener
from barnabas.client.consumer.settings import consumer_settings, topics_and_config
from barnabas.client.counters import ConsumerCounters
from barnabas.client.errors import CannotConnect, NotAssigned
from barnabas.client.handlers import check_listener
from barnabas.client.health import Health
from barnabas.client.open_consumers import OpenConsumer
from barnabas.client.options import ConsumerOptions
from barnabas.client.producer.settings import without_none
from barnabas.host.credentials.environment import completed
from barnabas.host.credentials.properties_file import warn_once
from barnabas.metrics.names import COORDINATOR, FETCH
from barnabas.metrics.prometheus import Metrics
from barnabas.serialization.base import Deserializer

What: TypeAlias = str | re.Pattern[str] | Mapping[str, object] | Iterable[str]


def record_limit(max_records: int | None) -> int | None:
    """Return `max_records` as an `int`. Raises `ValueError` if it is below 1."""
    if max_records is not None and max_records < 1:
        raise ValueError(f"max_records must be at least 1, not {max_records}")
    return None if max_records is None else int(min(max_records, sys.maxsize))


async def no_listener() -> None:
    """Do nothing. Replaces the rebalance callback of a consumer that was garbage-collected."""


class ConsumerBase(Generic[K, V]):
    """The base of both consumers. Keys (K) and values (V) are bytes unless deserialized."""

    def __init__(
        self,
        *what: What,
        listener: RebalanceListener | None = None,
        key_deserializer: Deserializer[K] | Callable[[bytes], K] | None = None,
        value_deserializer: Deserializer[V] | Callable[[bytes], V] | None = None,
        **options: Unpack[ConsumerOptions],
    ) -> None:
        """Raises `ValueError` for an unknown or invalid setting."""
        self._subscription, config = topics_and_config(what)
        serdes = without_none(
            key_deserializer=key_deserializer, value_deserializer=value_deserializer
        )
        self._setup = consumer_settings(completed(config, options), {**options, **serdes})
        self._listener = listener
        if listener is not None:
            check_listener(listener, RebalanceListener)
        self._counters = ConsumerCounters()
        self._running: ConsumerRuntime | None = None
        try:
            self._begin()
        except CannotConnect as error:
            raise error.with_traceback(None) from None  # hide the library's frames from the user

    def _begin(self) -> None:
        """Do the subclass's part of the constructor."""
        raise NotImplementedError

    def _opened(self, running: ConsumerRuntime) -> None:
        self._running, self._registered = running, OpenConsumer(self, running)

    def _before_assign(self) -> None:
        if self._listener is not None:
            warn_once("the listener is not called for partitions of assign(), only of subscribe()")

    def _before_batches(self) -> None:
        if self._setup.decoder is not None:
            warn_once("batches hold bytes: the deserializers apply only to events")

    def _limit(self, max_records: int | None, min_records: int) -> int:
        """Return the most records that a `get_many` call may return.

        Raises `ValueError` if `max_records` or `min_records` is out of range.
        """
        limit = record_limit(max_records) or max(min_records, self._setup.config.max_poll_records)
        if not 1 <= min_records <= limit:
            raise ValueError(f"min_records must be from 1 to max_records, not {min_records}")
        return int(min(limit, sys.maxsize))

    def health(self) -> Health:
        """Return whether the consumer can do its work, for a probe. It sends no request.

        It is unhealthy if it does not run, if it or `process` has failed, if requests have failed
        for 10 s, or if the application has made no progress with its records for
        `max.poll.interval.ms`, or one handler has run for that long. Any thread may call it.

        Example:
            status = 200 if consumer.health() else 503
        """
        running = self._running
        if running is None or running.inherited or not running.thread.alive:
            return Health(False, "the consumer is not running")
        return running.monitor.health(running.engine.fatal)

    def metrics(self) -> Metrics:
        """Return the lag, and the numbers of consumed records, commits and rebalances.

        Any thread may call it, even when the consumer is not running. See docs/monitoring.md.

        Example:
            consumed = consumer.metrics().value("records_consumed_total")
        """
        setup, counters, running = self._setup, self._counters, self._running
        labels = {"client_id": setup.client.client_id, "group_id": setup.config.group_id or ""}
        lags: dict[tuple[str, int], int | None] = {}
        if running is None or running.forked:
            consumed = counters.consumed
        else:
            consumed = running.engine.subscriptions.consumed
            for name in sorted(running.engine.subscriptions.held):
                with suppress(NotAssigned):  # the partition was revoked in the meantime
                    lags[name] = running.engine.lag(name)
        known = {name: lag for name, lag in lags.items() if lag is not None}
        samples = FETCH.samples(labels, records_consumed_total=consumed)
        if known:
            samples += FETCH.samples(labels, records_lag_max=max(known.values()))
        for (topic, index), lag in known.items():
            samples += FETCH.samples(
                {**labels, "topic": topic, "partition": index}, records_lag=lag
            )
        samples += COORDINATOR.samples(
            labels,
            assigned_partitions=len(lags),
            rebalance_total=counters.rebalances,
            commit_total=counters.commits,
        )
        return Metrics(samples)

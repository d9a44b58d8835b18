"""The parts that the asyncio and the blocking share consumer have in common.

These are the engine's thread, and the calls that never wait.
"""

import asyncio
import sys
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import suppress
from math import inf
from typing import Any, Final, Generic, TypeVar, Unpack

from barnabas.client.consumer.decoding import Decoder, SchemaLookupNeeded
from barnabas.client.consumer.records import Event, K, V
from barnabas.client.consumer.settings import topics_and_config
from barnabas.client.counters import ShareCounters
from barnabas.client.errors import ClientError
from barnabas.client.health import Health, Monitor
from barnabas.client.joining import Joining
from barnabas.client.loop_turns import LoopTurns
from barnabas.client.open_consumers import OpenConsumer
from barnabas.client.options import ShareOptions
from barnabas.client.producer.settings import without_none
from barnabas.client.share.engine import ShareEngine
from barnabas.client.share.records import (
    REJECT,
    RELEASE,
    AcknowledgementFailed,
    Position,
    ShareEvent,
)
from barnabas.client.share.settings import ShareSettings, share_settings
from barnabas.client.share.verdicts import with_error
from barnabas.host import open_ports
from barnabas.host.background import LoopThread, process_id
from barnabas.host.credentials.environment import completed
from barnabas.metrics.names import SHARE_FETCH
from barnabas.metrics.prometheus import Metrics
from barnabas.serialization.base import DeserializationError, Deserializer
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client")
T = TypeVar("T")
CLOSED: Final = "the consumer is closed"
PORTION_MS: Final = 100
"""When the application iterates, a fetch acquires about as many records as it handles in this time.
"""


def deserialized(decoder: Decoder, event: ShareEvent, *, may_block: bool) -> ShareEvent[Any, Any]:
    """Return the event with its key and value deserialized.

    Raises `DeserializationError`. Without `may_block`, it raises `SchemaLookupNeeded` instead of
    sending a request to the schema registry.
    """
    decode = decoder.decoded if may_block else decoder.decode
    plain = Event._make(event[: len(Event._fields)])
    return type(event)(*decode(plain), event.delivery_count, event.timestamp_type)


class ShareRuntime:
    """An engine and its thread. The constructor blocks until it has joined the group."""

    def __init__(self, setup: ShareSettings, counters: ShareCounters) -> None:
        self.setup, self._counters = setup, counters
        self.in_threads: set[object] = set()
        """The records whose handler is running in a thread, even from an earlier `process`."""
        self.inherited = False
        self._raised: BaseException | None = None
        self.thread = LoopThread("barnabas-share-consumer", lambda: ClientError(CLOSED))
        try:
            self.engine = self.thread.call(self._open())
        except BaseException:
            self.thread.stop()
            raise
        self.turns = LoopTurns(self.engine.clock)
        sources = self.engine.sources
        self.joining = Joining(
            self.engine.clock, setup.config.group_id, lambda: bool(sources.leaders)
        )
        self.joining.begin()

    @property
    def subscription(self) -> tuple[str, frozenset[str]]:
        """The consumer's group id and its topics."""
        return self.setup.config.group_id, frozenset(self.setup.topics)

    @property
    def has_read(self) -> bool:
        """Whether any record has been acquired."""
        return self._counters.acquired > 0

    async def _open(self) -> ShareEngine:
        self._ports = open_ports(asyncio.get_running_loop(), background=True)
        try:
            engine = ShareEngine(self._ports, self.setup, self._counters)
            await engine.open()
        except BaseException:
            self._ports.close()
            raise
        limit_ms = self.setup.config.max_poll_interval_ms
        self.monitor = Monitor(engine.clock, engine.outages, limit_ms, engine.progress)
        return engine

    def close(self, error: BaseException | None = None) -> None:
        """Close the engine and stop its thread. Blocks.

        `error` is the exception that is ending the application's work, if there is one.
        """
        try:
            if self.thread.alive:  # it may already have been closed at exit
                self.thread.call(self._close(error))
        finally:
            self.thread.stop()

    async def _close(self, error: BaseException | None) -> None:
        self.monitor.close()
        # The consumer's own errors are not failures of the job that the application holds.
        if error is self._raised or error is self.engine.fatal:
            error = None
        if not self.has_read:
            self.joining.closes()
        try:
            await self.engine.close(error)
        finally:
            self._ports.close()

    def dismiss(self) -> None:
        """Close in the background, without waiting.

        If an exception is ending the program, it counts as a failed attempt of the record in
        progress.
        """
        error = sys.exception() or getattr(sys, "last_value", None)
        self.thread.end_after(self._close(error))

    async def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Run `work` on the engine's event loop, and await it from another event loop."""
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self.thread.loop))

    def raise_failures(self) -> None:
        """Raise `AcknowledgementFailed` for the failed acknowledgements not yet reported."""
        failures: dict[Position, Exception] = {}
        with suppress(IndexError):
            while True:
                event, cause = self.engine.failures.popleft()
                failures[event.topic, event.partition, event.offset] = cause
        if failures:
            self._raised = AcknowledgementFailed(failures)
            raise self._raised

    def raise_errors(self) -> None:
        """Raise the engine's fatal error, or its next error from fetching or heartbeats."""
        if self.engine.fatal is not None:
            raise self.engine.fatal
        try:
            error = self._raised = self.engine.errors.popleft()
        except IndexError:
            return
        raise error

    def take(self, limit: int, *, may_block: bool) -> list[ShareEvent[Any, Any]]:
        """Raise any pending error, then return up to `limit` deserialized events.

        The list ends before a record that cannot be deserialized. If that record is the first, its
        error is raised and the record is released. If the schema registry is at fault, the record
        is kept instead, and the next call tries it again.
        """
        engine, decoder = self.engine, self.setup.decoder
        if engine.failures or engine.errors or engine.fatal:
            self.raise_failures()
            self.raise_errors()
        taken = engine.take(limit)
        if decoder is None:
            return taken
        events: list[ShareEvent[Any, Any]] = []
        try:
            for event in taken:
                events.append(deserialized(decoder, event, may_block=may_block))
        except (DeserializationError, SchemaLookupNeeded) as error:
            if not events and isinstance(error, DeserializationError) and not error.retriable:
                engine.acknowledge(taken.pop(0), with_error(RELEASE, error), error)
            engine.put_back(taken[len(events) :])
            if not events:
                self._raised = error
                raise
        except BaseException:
            engine.put_back(taken)
            raise
        return events


class Portions:
    """Decides how many records to acquire per fetch when the application iterates over events.

    If the application is slow, the number is 1, so that other workers get the rest. If it is fast,
    the number grows up to `max_portion`.
    """

    def __init__(self, running: ShareRuntime) -> None:
        self._engine, self._clock = running.engine, running.engine.clock
        self._is_plain = running.setup.decoder is None
        self._most = running.setup.max_portion
        self._since_ms = self._handled = 0
        self._size = 1

    def starting_with(
        self, event: ShareEvent[Any, Any], most: float = inf
    ) -> Iterator[ShareEvent[Any, Any]]:
        """Yield `event`, which came from `ShareRuntime.take`, and ready events up to `most` in all.

        The further events skip `take`, for speed. So they are yielded only while there is no
        deserializer to apply and no error to raise.
        """
        if not self._handled:
            self._since_ms = self._clock.monotonic_ms()
        engine = self._engine
        pop, failures, errors = engine.ready.popleft, engine.failures, engine.errors
        handled = 1
        yield event
        with suppress(IndexError):
            while self._is_plain and handled < most and not (failures or errors or engine.closing):
                yield pop()
                handled += 1
        self._handled += handled

    def next_size(self) -> int:
        """Return how many records to acquire next. Call it when the earlier ones are handled."""
        if self._handled:
            took_ms = max(1, self._clock.monotonic_ms() - self._since_ms)
            fitting = self._handled * PORTION_MS // took_ms
            self._size = max(1, min(fitting, 2 * self._size, self._most))
            self._handled = 0
        return self._size


class ShareConsumerBase(Generic[K, V]):
    """The base of both share consumers. Keys (K) and values (V) are bytes unless deserialized."""

    def __init__(
        self,
        *what: str | Mapping[str, object] | Iterable[str],
        key_deserializer: Deserializer[K] | Callable[[bytes], K] | None = None,
        value_deserializer: Deserializer[V] | Callable[[bytes], V] | None = None,
        **options: Unpack[ShareOptions],
    ) -> None:
        serdes = without_none(
            key_deserializer=key_deserializer, value_deserializer=value_deserializer
        )
        topics, config = topics_and_config(what)
        self._setup = share_settings(
            [topics or (), completed(config, options)], {**options, **serdes}
        )
        self._running: ShareRuntime | None = None
        self._counters = ShareCounters()
        self._begin()

    def _begin(self) -> None:
        """Do the subclass's part of the constructor."""
        raise NotImplementedError

    def _opened(self, running: ShareRuntime) -> None:
        self._running, self._registered = running, OpenConsumer(self, running)

    def _reading(self) -> ShareRuntime:
        """Return the runtime, like `_core`, and note that the application is taking records."""
        running = self._core()
        self._registered.reads()
        running.monitor.failure = None
        return running

    def _core(self) -> ShareRuntime:
        running = self._running
        if running is None:
            raise ClientError("the consumer is closed, or was not started")
        if running.thread.pid != process_id():
            raise ClientError(
                "this consumer belongs to the process that was forked: make a new one"
            )
        return running

    def _engine_for(self, event: ShareEvent[K, V]) -> ShareEngine:
        if not isinstance(event, ShareEvent):
            raise TypeError(f"expected one ShareEvent of this consumer, not {type(event).__name__}")
        return self._core().engine

    def _report_at_close(self, running: ShareRuntime, *, failing: bool) -> None:
        """Raise `AcknowledgementFailed` if acknowledgements have failed.

        If another exception is propagating (`failing`), the error is only logged, so as not to
        replace it.
        """
        try:
            running.raise_failures()
        except AcknowledgementFailed as error:
            if not failing:
                raise
            _log.warning("%s", error)

    def accept(self, event: ShareEvent[K, V]) -> None:
        """Mark `event` as done, so that it is not delivered again.

        Acknowledgements are sent in the background, and `commit` waits for them. If one fails, the
        next call that takes events, commits or closes raises `AcknowledgementFailed`.

        Example:
            consumer.accept(event)
        """
        running = self._running
        if (
            running is None
            or type(event) is not ShareEvent
            or not (engine := running.engine).lingering
        ):
            engine = self._engine_for(event)
        engine.decided.append(event)
        if not engine.lingering:
            engine.linger()

    def release(self, event: ShareEvent[K, V], error: BaseException | None = None) -> None:
        """Give `event` back for another attempt, unless it has reached the group's delivery limit.

        If the record becomes a dead letter, `error` is recorded in it as the reason.

        Example:
            consumer.release(event)
        """
        self._engine_for(event).acknowledge(event, with_error(RELEASE, error), error)

    def reject(self, event: ShareEvent[K, V], error: BaseException | None = None) -> None:
        """Never deliver `event` again. It goes to the group's dead letter topic, if there is one.

        `error` is recorded in the dead letter as the reason.

        Example:
            consumer.reject(event)
        """
        self._engine_for(event).acknowledge(event, with_error(REJECT, error), error)

    def renew(self, event: ShareEvent[K, V]) -> None:
        """Keep renewing the lock of `event` in the background, until it is acknowledged.

        Example:
            consumer.renew(event)
        """
        self._engine_for(event).keep(event)

    def assignment(self) -> list[tuple[str, int]]:
        """Return the (topic, partition) pairs that this member reads.

        Once it has joined the group, these are all partitions of its topics.
        """
        return list(self._core().engine.sources.names)

    def health(self) -> Health:
        """Return whether the consumer can do its work, for a probe. It sends no request.

        It is unhealthy if it does not run, if it or `process` has failed, if requests have failed
        for 10 s, or if the application has made no progress with its records for
        `max.poll.interval.ms`. It is also unhealthy while a handler runs past that limit, or past
        `timeout_ms` if `process` has one. Any thread may call it.

        Example:
            status = 200 if consumer.health() else 503
        """
        running = self._running
        if running is None or running.inherited or not running.thread.alive:
            return Health(False, "the consumer is not running")
        return running.monitor.health(running.engine.fatal)

    def metrics(self) -> Metrics:
        """Return the numbers of acquired records, and of confirmed and failed acknowledgements.

        Any thread may call it, even when the consumer is not running. See docs/monitoring.md.

        Example:
            failed = consumer.metrics().value("acknowledgements_error_total")
        """
        samples = SHARE_FETCH.samples(
            {"client_id": self._setup.client.client_id, "group_id": self._setup.config.group_id},
            records_consumed_total=self._counters.acquired,
            acknowledgements_send_total=self._counters.confirmed,
            acknowledgements_error_total=self._counters.failed,
        )
        return Metrics(samples)

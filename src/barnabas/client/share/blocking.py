"""`barnabas.sync.ShareConsumer`: the blocking API, on the same engine as the asyncio API.

`docs_from` expands each docstring of the form "As `barnabas.ShareConsumer.method`." to the full
text.
"""

import sys
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import Any, Self

from barnabas.client.consumer.arguments import record_limit
from barnabas.client.consumer.records import K, V
from barnabas.client.processing.plan import ProcessSetup
from barnabas.client.processing.stopping import run_blocking
from barnabas.client.share import api
from barnabas.client.share.engine import Demand
from barnabas.client.share.processor import OnError, Processed, SharePlan, ShareProcessor
from barnabas.client.share.records import ShareEvent
from barnabas.client.share.running import Portions, ShareConsumerBase, ShareRuntime
from barnabas.client.shared_docs import docs_from
from barnabas.host.background import Latch, is_finalizing, process_id
from barnabas.host.clock import monotonic_ms


@docs_from(api.ShareConsumer)
class ShareConsumer(ShareConsumerBase[K, V]):
    """Takes records from a queue, without asyncio.

    It works like `barnabas.ShareConsumer`, but the constructor connects. Threads may share it.
    After a fork, create a new one.

    Args:
        *what: Topic names, and optionally a dict of settings by Kafka's names.
        key_deserializer: Turns the bytes of keys into objects: a serde or a function.
        value_deserializer: The same for values.
        **options: Settings as keywords. `group_id` is required.

    Raises:
        ValueError: A setting is unknown or invalid.
        CannotConnect: No bootstrap server responded, or authentication failed.
        KafkaError: The group cannot be joined.

    Example:
        with ShareConsumer("jobs", group_id="workers") as consumer:
            for event in consumer:
                print(event.value)
                consumer.accept(event)
    """

    def _begin(self) -> None:
        self._processor: ShareProcessor | None = None
        self._opened(ShareRuntime(self._setup, self._counters))

    def close(self) -> None:
        """As `barnabas.ShareConsumer.stop`."""
        self._close(failing=False)

    def _close(self, *, failing: bool) -> None:
        if self._running is None or self._running.thread.pid != process_id() or is_finalizing():
            return
        if (processor := self._processor) is not None:
            processor.stop()
            processor.ended.wait()
        running, self._running = self._running, None
        if running is not None:
            self._registered.closed()
            running.close(sys.exception())
            self._report_at_close(running, failing=failing)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._close(failing=kind is not None)

    def __iter__(self) -> Iterator[ShareEvent[K, V]]:
        """Iterate over events until the consumer is closed. Errors are those of `get_many`."""
        running = self._reading()
        portions = Portions(running)
        while self._running is running:
            if events := self._take(running, 1):
                yield from portions.starting_with(events[0])
            else:
                self._wait(running, portions.next_size(), None)

    def get_many(
        self, max_records: int | None = None, *, timeout_ms: int | None = None
    ) -> list[ShareEvent[K, V]]:
        """As `barnabas.ShareConsumer.get_many`."""
        limit = record_limit(max_records) or self._setup.config.max_poll_records
        running = self._reading()
        timeout_ms = running.joining.timeout_blocking(timeout_ms, lambda: self._running is running)
        deadline_ms, asked = monotonic_ms() + timeout_ms, False
        while not (events := self._take(running, limit)):
            left_ms = deadline_ms - monotonic_ms()
            # Request records at least once, but not again after the timeout. That would acquire
            # records for which no caller waits.
            if left_ms > 0 or not asked:
                self._wait(running, limit, left_ms / 1000)
            asked = True
            if left_ms <= 0 or self._running is not running:
                break
        running.joining.returns(events)
        return events

    def _take(self, running: ShareRuntime, limit: int) -> list[ShareEvent[Any, Any]]:
        if self._processor is not None:
            raise RuntimeError("process() takes all records while it runs")
        return running.take(limit, may_block=True)

    def _wait(self, running: ShareRuntime, records: int, timeout_s: float | None) -> None:
        latch = Latch()
        try:
            running.engine.want(latch, Demand(records, latch.set, patient=timeout_s is None))
            # A closing engine may never set the latch, so wait only briefly. This happens when the
            # program's exit closes the consumer while a daemon thread is still reading.
            latch.wait(min(timeout_s or 0.1, 0.1) if running.engine.closing else timeout_s)
        finally:
            running.engine.waiting.pop(latch, None)

    def commit(self) -> None:
        """As `barnabas.ShareConsumer.commit`."""
        running = self._core()
        running.thread.call(running.engine.flush())
        running.raise_failures()

    def process(
        self,
        handler: Callable[[ShareEvent[K, V]], Any],
        *,
        concurrency: int = 16,
        processes: int = 0,
        on_error: OnError | None = None,
        timeout_ms: int | None = None,
        initializer: Callable[[], object] | None = None,
        max_jobs_per_process: int | None = None,
        until_empty: bool = False,
        max_per_second: float | None = None,
    ) -> Processed:
        """As `barnabas.ShareConsumer.process`. A second Ctrl-C ends the wait for handlers."""
        if self._processor is not None:
            raise RuntimeError("process() is already running")
        running, setup = self._reading(), ProcessSetup(initializer, max_jobs_per_process)
        plan = SharePlan(
            handler,
            concurrency,
            processes,
            on_error,
            timeout_ms,
            setup,
            until_empty,
            max_per_second,
        )

        def create() -> ShareProcessor:
            self._processor = ShareProcessor(running, plan)
            return self._processor

        try:
            return run_blocking(create)
        finally:
            self._processor = None

    def stop_processing(self) -> None:
        """As `barnabas.ShareConsumer.stop_processing`."""
        if (processor := self._processor) is not None:
            processor.stop()

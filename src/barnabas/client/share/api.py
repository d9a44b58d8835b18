"""`barnabas.ShareConsumer`: the asyncio API."""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from types import TracebackType
from typing import Any, Self

from barnabas.client.consumer.arguments import record_limit
from barnabas.client.consumer.decoding import SchemaLookupNeeded
from barnabas.client.consumer.records import K, V
from barnabas.client.processing.plan import ProcessSetup
from barnabas.client.processing.stopping import run_on_loop
from barnabas.client.share.engine import Demand
from barnabas.client.share.processor import OnError, Processed, SharePlan, ShareProcessor
from barnabas.client.share.records import ShareEvent
from barnabas.client.share.running import Portions, ShareConsumerBase, ShareRuntime
from barnabas.host.background import process_id
from barnabas.shielding import shield


def _dismiss(opening: asyncio.Future[ShareRuntime]) -> None:
    """Close a consumer whose `start` was cancelled."""
    if not opening.cancelled() and opening.exception() is None:
        opening.result().dismiss()


class ShareConsumer(ShareConsumerBase[K, V]):
    """Takes records from a queue: a share group, whose members all read the same partitions.

    Each event is locked for this consumer until it is accepted, released or rejected, or its lock
    expires. Nothing is accepted implicitly, and closing releases what is left. Network I/O,
    heartbeats and lock renewal run in their own thread. Tasks may share a consumer.

    A job whose workers keep dying is isolated, by the number of workers that it has lost in a row:

    - After 2, a worker takes one such job per partition at a time. Each that ends without a loss
      raises that limit by one. After 3, the limit stays at one. Other jobs run as usual.
    - After 4, it runs alone in its worker. A further loss counts as an attempt, and so do the
      earlier ones. The worker first starts no new jobs, and waits for the running ones. After 5 s
      it hands the job back, and waits twice as long the next time. On Apache Kafka, it starts the
      job after 5 s anyway.

    Args:
        *what: Topic names, and optionally a dict of settings by Kafka's names.
        key_deserializer: Turns the bytes of keys into objects: a serde or a function.
        value_deserializer: The same for values.
        **options: Settings as keywords. `group_id` is required; see docs/queues.md for the rest.

    Raises:
        ValueError: A setting is unknown or invalid.

    Example:
        async with ShareConsumer("jobs", group_id="workers") as consumer:
            async for event in consumer:
                print(event.value)
                consumer.accept(event)
    """

    def _begin(self) -> None:
        self._processor: ShareProcessor | None = None

    async def start(self) -> Self:
        """Connect and join the group. `async with` calls this.

        Raises:
            CannotConnect: No bootstrap server responded, or authentication failed.
            KafkaError: The cluster has no share groups, an ACL is missing, or the id belongs to
                another type of group.
        """
        if self._running is not None:
            raise RuntimeError("this consumer is already running")
        opening = asyncio.ensure_future(
            asyncio.to_thread(ShareRuntime, self._setup, self._counters)
        )
        try:
            self._opened(await shield(opening))
        except asyncio.CancelledError:
            opening.add_done_callback(_dismiss)
            raise
        return self

    async def stop(self) -> None:
        """Send the acknowledgements, release all other events, and leave the group.

        A second call does nothing.

        Raises:
            AcknowledgementFailed: Some acknowledgements were not confirmed. The consumer is closed
                all the same.
        """
        await self._stop(failing=False)

    async def _stop(self, *, failing: bool) -> None:
        if self._processor is not None:
            await self._processor.stopped()
        running, self._running = self._running, None
        if running is None or running.thread.pid != process_id():
            return
        self._registered.closed()
        closing = asyncio.ensure_future(asyncio.to_thread(running.close, sys.exception()))
        try:
            await shield(closing)
        except asyncio.CancelledError:
            failing = True
            await closing
            raise
        finally:
            self._report_at_close(running, failing=failing)

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._stop(failing=kind is not None)

    async def __aiter__(self) -> AsyncIterator[ShareEvent[K, V]]:
        """Iterate over events until the consumer is closed. Errors are those of `get_many`."""
        running = self._reading()
        portions = Portions(running)
        while self._running is running:
            if events := await self._take(running, 1):
                for event in portions.starting_with(events[0], running.turns.stride):
                    yield event
            else:
                await self._wait(running, portions.next_size(), patient=True)

    async def get_many(
        self, max_records: int | None = None, *, timeout_ms: int | None = None
    ) -> list[ShareEvent[K, V]]:
        """Acquire events. Acknowledge each one before its lock expires, or call `renew`.

        Args:
            max_records: The most events to return. The default is `max.poll.records`.
            timeout_ms: How long to wait for the first event before returning an empty list. The
                default is 1 s, counted from when the consumer has joined its group or has tried to
                for 10 s.

        Raises:
            AcknowledgementFailed: Earlier acknowledgements were not confirmed.
            DeserializationError: The next record cannot be deserialized. It was released.
            KafkaError: A broker refused, for example for a missing ACL.
            ClientError: The client failed, or a batch is damaged.

        Example:
            for event in await consumer.get_many(10):
                consumer.accept(event)
        """
        limit = record_limit(max_records) or self._setup.config.max_poll_records
        running = self._reading()
        timeout_ms = await running.joining.timeout(timeout_ms, lambda: self._running is running)
        deadline = asyncio.get_running_loop().time() + timeout_ms / 1000
        while not (events := await self._take(running, limit)):
            try:
                async with asyncio.timeout_at(deadline):
                    await self._wait(running, limit)
            except TimeoutError:
                break
            if self._running is not running:
                break
        running.joining.returns(events)
        return events

    async def _take(self, running: ShareRuntime, limit: int) -> list[ShareEvent[Any, Any]]:
        if self._processor is not None:
            raise RuntimeError("process() takes all records while it runs")
        if running.turns.is_due():
            await running.turns.give()
        try:
            return running.take(limit, may_block=False)
        except SchemaLookupNeeded:
            return await asyncio.to_thread(running.take, limit, may_block=True)

    async def _wait(self, running: ShareRuntime, records: int, patient: bool = False) -> None:
        loop, changed = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with suppress(RuntimeError):  # the caller's event loop is closed
                loop.call_soon_threadsafe(changed.set)

        running.engine.want(changed, Demand(records, wake, patient=patient))
        try:
            if not running.engine.closing:
                await changed.wait()
                running.turns.given()
        finally:
            del running.engine.waiting[changed]

    async def commit(self) -> None:
        """Wait until the broker has stored all acknowledgements made so far.

        Raises:
            AcknowledgementFailed: Some were not confirmed, so their records may be delivered again.
        """
        running = self._core()
        await running.call(running.engine.flush())
        running.raise_failures()

    async def process(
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
        """Call a handler for each record, and renew the record's lock while it runs.

        Each record is one job. If the handler returns, the record is accepted. Raising `Reject`
        rejects it, and raising `RetryAfter` postpones it without using up an attempt. Any other
        exception is a failed attempt, and the next one follows after a growing delay.

        The call runs until `stop_processing`, Ctrl-C, SIGTERM, cancellation, closing or an error.
        Running handlers then get up to `revoke.timeout.ms`. After that, SIGTERM ends the program,
        unless the program handles that signal itself. Idle handler processes exit normally, and run
        their `atexit` functions.

        Args:
            handler: Takes a `ShareEvent`. A coroutine function runs on the event loop, any other
                function in threads.
            concurrency: The most handlers that run at once.
            processes: Run the handler in this many processes. The handler must be picklable. The
                processes send their log records to this one.
            on_error: Called with the event (not deserialized) and an error, which is the handler's
                exception, a `DeserializationError` or an `AcknowledgementFailed`. With asyncio, or
                with a coroutine handler, it runs on the event loop. Otherwise it runs in a thread,
                one call at a time, and may block. It may raise `Reject` or `RetryAfter` to decide
                about a record that is still held. Any other exception ends `process`. Without
                `on_error`, a record that cannot be deserialized ends `process`, and the other
                errors are logged. If `event.is_last_attempt`, the job is about to be given up.
            timeout_ms: How long one call may run before it fails with `TimeoutError`. A coroutine
                is then cancelled and a process is killed. A thread cannot be stopped, and runs on.
                Up to 64 such threads do not count against `concurrency`. A call gets more time if
                the worker's event loop was blocked when its limit ended.
            initializer: Called without arguments in each new process, before the handler's module
                is imported. It needs `processes`, and must be picklable. Initialize Sentry here
                too, so that a job's report has its tags and breadcrumbs.
            max_jobs_per_process: Replace a process after this many calls. It needs `processes`.
            until_empty: Return when no job is running here and none is due. Jobs that wait for a
                delay stay in the queue, and so do those that other workers hold.
            max_per_second: The most jobs that this worker starts in a second, evenly spaced.
                Retries count too. The jobs that must wait stay available to other workers.

        Raises:
            DeserializationError: See `on_error`. The record was released.
            KafkaError: A broker refused.
            ClientError: The client failed.

        Example:
            await consumer.process(print, concurrency=20)
        """
        if self._processor is not None:
            raise RuntimeError("process() is already running")
        setup = ProcessSetup(initializer, max_jobs_per_process)
        options = concurrency, processes, on_error, timeout_ms, setup, until_empty, max_per_second
        plan = SharePlan(handler, *options, is_asyncio=True)
        self._processor = ShareProcessor(self._reading(), plan)
        try:
            return await run_on_loop(self._processor)
        finally:
            self._processor = None

    def stop_processing(self) -> None:
        """Make `process` return once the running handlers finish. A handler may call this."""
        if (processor := self._processor) is not None:
            processor.stop()

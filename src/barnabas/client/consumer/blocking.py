"""`barnabas.sync.Consumer`: the blocking API, on the same engine as the asyncio API.

Threads may share a consumer. Before a thread gets records, it puts a commit hold on their
partition, which keeps commits from passing those records until the thread releases the hold (see
`commit_holds.py`).

`docs_from` expands each docstring of the form "As `barnabas.Consumer.method`." to the full text.
"""

import asyncio
import inspect
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from math import ceil, inf
from types import TracebackType
from typing import Any, TypeVar

from barnabas.client.consumer import api
from barnabas.client.consumer.arguments import (
    ConsumerBase,
    no_listener,
    record_limit,
)
from barnabas.client.consumer.blocking_reader import BlockingReader, Sleepers
from barnabas.client.consumer.decoding import SchemaLookupNeeded
from barnabas.client.consumer.records import Batch, Event, K, V
from barnabas.client.consumer.running import (
    BEGINNING,
    END,
    POLL_MS,
    ConsumerRuntime,
    Position,
    StartOffsets,
    TopicPattern,
)
from barnabas.client.consumer.subscription_state import OffsetAndMetadata
from barnabas.client.errors import ClientError
from barnabas.client.fetching.offsets import OffsetAt
from barnabas.client.handlers import LISTENER_METHODS
from barnabas.client.offsets import GroupMetadata, Offsets
from barnabas.client.open_consumers import weakly
from barnabas.client.processing.failures import Retry, check_result
from barnabas.client.processing.key_scheduler import Order
from barnabas.client.processing.plan import ProcessingPlan, ProcessSetup
from barnabas.client.processing.processor import Processor
from barnabas.client.processing.stopping import run_blocking
from barnabas.client.shared_docs import docs_from
from barnabas.host.background import current_thread, is_finalizing
from barnabas.host.system.lifecycle import in_signal_handler
from barnabas.serialization.base import DeserializationError
from barnabas.wire.partitions import TopicPartition

T = TypeVar("T")


@docs_from(api.Consumer)
class Consumer(ConsumerBase[K, V]):
    """Reads topics, alone or as a member of a group, without asyncio.

    It works like `barnabas.Consumer`, but the constructor connects. After a fork, create a new
    consumer.

    Threads may share a consumer. Each event goes to one thread, and counts as processed when that
    thread requests more events, commits or closes the consumer. Until then the committed offset
    does not move past the event, even if the thread has ended.

    Args:
        *what: Topic names or one compiled regular expression, and optionally a dict of settings.
        listener: A `RebalanceListener`. It is called in one of the consumer's threads.
        key_deserializer: Turns the bytes of keys into objects: a serde or a function.
        value_deserializer: The same for values.
        **options: Settings as keywords.

    Raises:
        ValueError: A setting is unknown or invalid.
        CannotConnect: No bootstrap server responded, or authentication failed.

    Example:
        settings = {"bootstrap.servers": "localhost:9092"}
        with Consumer("orders", settings, group_id="billing") as consumer:
            for event in consumer:
                print(event.key, event.value)
    """

    def _begin(self) -> None:
        """Connect, and subscribe to the constructor's topics. Raises `CannotConnect`."""
        for name in LISTENER_METHODS:
            if inspect.iscoroutinefunction(getattr(self._listener, name, None)):
                raise TypeError(
                    f"the listener's {name} is a coroutine function: use barnabas.Consumer"
                )
        self._sleepers = Sleepers()
        self._processor: Processor | None = None
        notify = weakly(self._notify, no_listener)
        running = ConsumerRuntime(self._setup, self._sleepers.wake, notify, self._counters)
        self._executor = running.ports.executor
        self._opened(running)
        self._reading = BlockingReader(running, self._sleepers, self._registered.reads)
        self._holders = self._reading.holders
        if self._subscription:
            try:
                self.subscribe(self._subscription)
            except BaseException:
                self.close(finished=False)
                raise

    # -- lifecycle --

    def close(self, *, finished: bool = True) -> None:
        """Auto-commit, leave the group and disconnect.

        A static member stays in the group. A second call does nothing.

        Args:
            finished: Count the events returned to this thread as processed. It is ignored in a
                signal handler, because the signal may have interrupted their handling.

        Example:
            consumer.close()
        """
        running = self._running
        if running is None or self._reading.closing or running.forked or is_finalizing():
            return
        self._registered.closed()
        if running.engine.is_unattended:  # already being closed in the background, at exit
            self._reading.closing, self._running = True, None
            return
        # A signal handler has interrupted code that holds the consumer's lock. The engine's thread
        # needs that lock, so close in the background instead of waiting.
        if running.interrupted:
            self._reading.closing, self._running = True, None
            running.dismiss()
            running.thread.join_at_exit()
            self._sleepers.wake()
            return
        finished = finished and not in_signal_handler()
        processor = self._processor
        if processor is not None:
            processor.stop()
            processor.ended.wait()
        # `_running` stays set for now, because the rebalance listener may still commit.
        self._reading.closing = True
        try:
            if finished:
                self._holders.release()
            running.thread.call(running.close(finished=finished and not self._another_loops()))
        finally:
            self._running = None
            running.thread.stop()
            self._sleepers.wake()

    def __enter__(self) -> Consumer[K, V]:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close(finished=kind is None)

    def _another_loops(self) -> bool:
        return self._reading.looping not in (None, current_thread())

    def _core(self) -> ConsumerRuntime:
        if self._running is None:
            raise ClientError("the consumer is closed")
        return self._running.ours()

    def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return self._core().thread.call(work)

    async def _notify(self, what: str, partitions: list[TopicPartition]) -> None:
        """Run a listener method in an executor thread. Called on the engine's event loop."""
        method = getattr(self._listener, f"on_{what}", None)
        if method is not None:
            if (running := self._running) is not None:
                # The listener may wait for the thread that reads records. That thread must
                # therefore stop waiting for the consumer to join its group.
                running.joining.end()
            await self._executor.run(lambda: check_result(method(partitions), "the listener"))

    # -- records --

    def __iter__(self) -> Iterator[Event[K, V]]:
        """Iterate over events until the consumer is closed.

        If several threads read from the consumer, they should use `get_many` instead.
        """
        return self.events()

    def events(self, *, until_end: bool = False) -> Iterator[Event[K, V]]:
        """As `barnabas.Consumer.events`."""
        reading = self._reading
        with self._stopping_at_end(until_end) as wait_ms:
            while (running := self._running) is not None and reading.is_alive():
                is_over = until_end and self._is_at_end(running)
                if not reading.next(running.reader.has_next, 0 if is_over else wait_ms, True):
                    if is_over:
                        return
                    continue
                # Release any commit hold that the reader set for records that it skipped. Iteration
                # needs no hold, because it tracks its own position.
                self._holders.release()
                try:
                    for event in running.reader.one_by_one():
                        yield event
                        if (reading.closing or running.inherited) and not reading.is_alive():
                            return
                except SchemaLookupNeeded as must:
                    must.ask()
                except DeserializationError:
                    # Asking for the next event marks the earlier ones as processed, even if it
                    # can't be deserialized.
                    running.reader.finish()
                    raise

    @contextmanager
    def _stopping_at_end(self, until_end: bool) -> Iterator[float]:
        """With `until_end`, limit reading to the current end offsets for the length of the block.

        Yields how long (ms) an iterator should wait for records before it checks again.
        """
        if self._running is not None:
            self._running.check_started()
        if not until_end:
            yield inf
            return
        running, reader = self._core(), object()
        self._call(running.engine.stop_at_end(reader))
        try:
            yield 10 * POLL_MS
        finally:
            if not running.forked:
                running.soon(partial(running.engine.read_on, reader))

    def _is_at_end(self, running: ConsumerRuntime) -> bool:
        return not running.joining.goes_on() and running.engine.is_at_end

    def get_many(
        self, max_records: int | None = None, *, timeout_ms: int | None = None, min_records: int = 1
    ) -> list[Event[K, V]]:
        """As `barnabas.Consumer.get_many`. Only this thread's earlier events count as processed."""
        limit, running = self._limit(max_records, min_records), self._core()
        events = self._reading.next(
            partial(running.reader.take, limit), timeout_ms, False, ceil(min(min_records, limit))
        )
        running.joining.returns(events)
        return events or []

    def get_batch(
        self, max_records: int | None = None, *, timeout_ms: int | None = None, merge: bool = False
    ) -> Batch | None:
        """As `barnabas.Consumer.get_batch`."""
        self._before_batches()
        limit, running = record_limit(max_records), self._core()
        batch = self._reading.next(
            partial(running.reader.take_batch, limit, bool(merge)), timeout_ms
        )
        running.joining.returns(batch)
        return batch

    def batches(self, *, until_end: bool = False, merge: bool = False) -> Iterator[Batch]:
        """As `barnabas.Consumer.batches`."""
        self._before_batches()
        with self._stopping_at_end(until_end) as wait_ms:
            while (running := self._running) is not None and self._reading.is_alive():
                is_over = until_end and self._is_at_end(running)
                take = partial(running.reader.take_batch, None, bool(merge))
                batch = self._reading.next(take, 0 if is_over else wait_ms)
                if batch is not None:
                    yield batch
                elif is_over:
                    return

    # -- concurrent processing --

    def process(
        self,
        handler: Callable[[Event[K, V]], Any],
        *,
        concurrency: int = 16,
        order: Order = "key",
        processes: int = 0,
        retry: Retry = Retry(),  # noqa: B008 - it cannot be changed
        dead_letter: str | None = None,
        max_in_flight: int | None = None,
        initializer: Callable[[], object] | None = None,
        max_jobs_per_process: int | None = None,
        until_end: bool = False,
        on_error: Callable[[Event, Exception], object] | None = None,
    ) -> None:
        """As `barnabas.Consumer.process`.

        A coroutine function runs on an event loop in its own thread.
        """
        if self._processor is not None:
            raise RuntimeError("process() is already running")
        setup = ProcessSetup(initializer, max_jobs_per_process)
        plan = ProcessingPlan(
            handler,
            concurrency,
            order,
            processes,
            retry,
            dead_letter,
            max_in_flight,
            setup,
            until_end,
            on_error,
        )
        running = self._core()
        running.check_started()
        self._registered.reads()
        self._holders.release()
        self._reading.looping = None

        def create() -> Processor:
            self._processor = Processor(running, self._setup, plan)
            self._sleepers.processor = self._processor.wake
            return self._processor

        try:
            run_blocking(create)
        finally:
            self._processor = self._sleepers.processor = None

    def stop_processing(self) -> None:
        """As `barnabas.Consumer.stop_processing`."""
        processor = self._processor
        if processor is not None:
            processor.stop()

    # -- partitions --

    def subscribe(self, topics: Iterable[str] | TopicPattern) -> None:
        """As `barnabas.Consumer.subscribe`."""
        self._call(self._core().subscribe(topics))

    def unsubscribe(self) -> None:
        """As `barnabas.Consumer.unsubscribe`."""
        self._call(self._core().engine.unsubscribe())
        self._core().reader.finish()
        self._holders.release()

    def enforce_rebalance(self, reason: str = "") -> None:
        """As `barnabas.Consumer.enforce_rebalance`."""
        self._call(self._core().engine.enforce_rebalance(reason))

    def assign(self, partitions: Iterable[TopicPartition] | StartOffsets) -> None:
        """As `barnabas.Consumer.assign`."""
        self._before_assign()
        wanted = partitions if isinstance(partitions, Mapping) else list(partitions)
        self._call(self._core().assign(wanted))

    def lag(self, partition: TopicPartition) -> int | None:
        """As `barnabas.Consumer.lag`."""
        return self._core().engine.lag(partition)

    def assignment(self) -> list[TopicPartition]:
        """As `barnabas.Consumer.assignment`."""
        return sorted(self._core().engine.subscriptions.held)

    def _owned(self) -> set[TopicPartition]:
        """The assigned partitions, and those whose revocation still waits for the application."""
        subscriptions = self._core().engine.subscriptions
        # The engine may move a partition from `held` to `closing` meanwhile. Copying them in that
        # order misses none.
        return {*subscriptions.held.copy(), *subscriptions.closing.copy()}

    def position(self, partition: TopicPartition) -> int:
        """As `barnabas.Consumer.position`."""
        return self._core().engine.assigned_partition(partition).position

    def seek(self, partition: TopicPartition, offset: Position) -> None:
        """As `barnabas.Consumer.seek`."""
        self._call(self._core().seek(partition, offset))

    def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        """As `barnabas.Consumer.seek_to_beginning`."""
        self._call(self._core().seek_to(partitions or self.assignment(), BEGINNING))

    def seek_to_end(self, *partitions: TopicPartition) -> None:
        """As `barnabas.Consumer.seek_to_end`."""
        self._call(self._core().seek_to(partitions or self.assignment(), END))

    def pause(self, *partitions: TopicPartition) -> None:
        """As `barnabas.Consumer.pause`."""
        self._call(self._core().pause(partitions, True))

    def resume(self, *partitions: TopicPartition) -> None:
        """As `barnabas.Consumer.resume`."""
        self._call(self._core().pause(partitions, False))

    def paused(self) -> list[TopicPartition]:
        """As `barnabas.Consumer.paused`."""
        held = self._core().engine.subscriptions.held
        return sorted(name for name, assigned in held.items() if assigned.paused)

    # -- offsets --

    def commit(self, offsets: Offsets | None = None) -> None:
        """As `barnabas.Consumer.commit`.

        By default, the commit stops before the first event that another thread is still handling.
        """
        processor = self._processor
        if offsets is None and processor is not None:
            asyncio.run_coroutine_threadsafe(processor.commit(), processor.loop).result()
            return
        running = self._core()
        if offsets is None:
            self._holders.release()
            if self._another_loops():
                self._call(running.engine.commits.commit_processed(None))
                return
        self._call(running.commit(offsets))

    def committed(self, *partitions: TopicPartition) -> dict[TopicPartition, OffsetAndMetadata]:
        """As `barnabas.Consumer.committed`."""
        return self._call(self._core().committed(partitions))

    def beginning_offsets(self, *partitions: TopicPartition) -> dict[TopicPartition, int]:
        """As `barnabas.Consumer.beginning_offsets`."""
        return self._call(self._core().ends(partitions, BEGINNING))

    def end_offsets(self, *partitions: TopicPartition) -> dict[TopicPartition, int]:
        """As `barnabas.Consumer.end_offsets`."""
        return self._call(self._core().ends(partitions, END))

    def offsets_for_times(
        self, times: Mapping[TopicPartition, int | datetime]
    ) -> dict[TopicPartition, OffsetAt]:
        """As `barnabas.Consumer.offsets_for_times`."""
        return self._call(self._core().offsets_for_times(times))

    def partitions_for(self, topic: str) -> list[int]:
        """As `barnabas.Consumer.partitions_for`."""
        return self._call(self._core().partitions_for(topic))

    def topic_id(self, topic: str) -> str | None:
        """As `barnabas.Consumer.topic_id`."""
        return self._core().engine.topic_id(topic)

    def group_metadata(self) -> GroupMetadata:
        """As `barnabas.Consumer.group_metadata`."""
        metadata = self._core().group_metadata()
        self._holders.check_owned()
        return metadata

    def group_member(self) -> tuple[str, int]:
        """As `barnabas.Consumer.group_member`."""
        member = self._core().group_member()
        self._holders.check_owned()
        return member

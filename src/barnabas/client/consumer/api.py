"""`barnabas.Consumer`: the asyncio API."""

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping
from datetime import datetime
from functools import partial
from itertools import islice
from math import ceil
from types import TracebackType
from typing import Any, TypeVar

from barnabas.client.consumer.arguments import ConsumerBase, no_listener, record_limit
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
from barnabas.client.offsets import GroupMetadata, Offsets
from barnabas.client.open_consumers import weakly
from barnabas.client.processing.failures import Retry, check_result
from barnabas.client.processing.key_scheduler import Order
from barnabas.client.processing.plan import ProcessingPlan, ProcessSetup
from barnabas.client.processing.processor import Processor
from barnabas.client.processing.stopping import run_on_loop
from barnabas.host.clock import HostClock
from barnabas.ports import Clock
from barnabas.serialization.base import DeserializationError
from barnabas.shielding import shield
from barnabas.wire.partitions import TopicPartition

T = TypeVar("T")


def _dismiss(opening: asyncio.Future[ConsumerRuntime]) -> None:
    """Close a consumer whose `start` was cancelled."""
    if not opening.cancelled() and opening.exception() is None:
        opening.result().dismiss()


class Consumer(ConsumerBase[K, V]):
    """Reads topics, alone or as a member of a group. Use it from one task at a time.

    Network I/O and heartbeats run in their own thread, so a handler may block the event loop. If
    the consumer's partitions are reassigned in the meantime, its commit is refused.

    Each record is returned as an `Event`. With `enable_auto_commit`, processed events are committed
    periodically, at a rebalance and on close. An event counts as processed when you request the
    next one, or when the `async with` block ends without an exception.

    `partition_assignment_strategy` also takes an assignor of your own, with these attributes:

    - `name` and `cooperative`: the protocol name, and whether rebalances are incremental.
    - `user_data(owned, generation)` returns bytes to send with this member's subscription.
    - `assign(partitions, members)` gets each topic's partition count and each member's
      `Subscription`. It maps each member to its partitions, or to a `MemberAssignment`.
    - `on_assignment(assignment, generation)` is optional, and receives this member's result.

    Args:
        *what: Topic names or one compiled regular expression to subscribe to, and optionally a dict
            of settings by Kafka's names.
        listener: A `RebalanceListener`.
        key_deserializer: Turns the bytes of keys into objects: a serde or a function.
        value_deserializer: The same for values.
        **options: Settings as keywords, such as `group_id=...`.

    Raises:
        ValueError: A setting is unknown or invalid.

    Example:
        settings = {"bootstrap.servers": "localhost:9092"}
        async with Consumer("orders", settings, group_id="billing") as consumer:
            async for event in consumer:
                print(event.key, event.value)
    """

    def _begin(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._waiters: list[asyncio.Future[None]] = []
        self._stopping = False
        self._processor: Processor | None = None

    # -- lifecycle --

    async def start(self) -> Consumer[K, V]:
        """Connect, and subscribe to the constructor's topics. `async with` calls this.

        Raises:
            CannotConnect: No bootstrap server responded, or authentication failed.
        """
        if self._running is not None:
            raise RuntimeError("this consumer is already running")
        self._loop = asyncio.get_running_loop()
        on_change, notify = weakly(self._on_change, lambda: None), weakly(self._notify, no_listener)
        opening = asyncio.ensure_future(
            asyncio.to_thread(ConsumerRuntime, self._setup, on_change, notify, self._counters)
        )
        try:
            self._opened(await shield(opening))
        except asyncio.CancelledError:
            opening.add_done_callback(_dismiss)
            raise
        if self._subscription:
            try:
                await self.subscribe(self._subscription)
            except BaseException:
                await self.stop(finished=False)
                raise
        return self

    async def stop(self, *, finished: bool = True) -> None:
        """Auto-commit, leave the group and disconnect.

        A static member stays in the group. A second call does nothing.

        Args:
            finished: Count all returned events as processed. Pass False if handling them failed.

        Example:
            await consumer.stop()
        """
        running = self._running
        if running is None or self._stopping or running.forked:
            return
        self._registered.closed()
        if not running.thread.alive:  # already closed, because the program is exiting
            self._running = None
            return
        if self._processor is not None:
            await self._processor.stopped()
        self._loop = asyncio.get_running_loop()
        # `_running` stays set for now, because the rebalance listener may still commit.
        self._stopping = True
        work = asyncio.ensure_future(_on(running, running.close(finished=finished)))
        try:
            await shield(work)
        except asyncio.CancelledError:
            await work
            raise
        finally:
            self._running = None
            self._stopping = False
            await asyncio.to_thread(running.thread.stop)
            self._wake()

    async def __aenter__(self) -> Consumer[K, V]:
        return await self.start()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.stop(finished=kind is None)

    def _core(self) -> ConsumerRuntime:
        if self._running is None:
            raise RuntimeError("this consumer does not run: use it in `async with`, or start it")
        return self._running.ours()

    async def _run(self, work: Coroutine[Any, Any, T]) -> T:
        self._loop = asyncio.get_running_loop()
        return await _on(self._core(), work)

    def _on_change(self) -> None:
        """Wake `process` and the calls that wait for records. Called in the engine's thread."""
        processor = self._processor  # read once: another thread may set it to None
        if processor is not None:
            processor.wake()
        if self._waiters and self._loop is not None:
            try:
                self._loop.call_soon_threadsafe(self._wake)
            except RuntimeError:  # the application's event loop is closed
                return

    def _wake(self) -> None:
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)

    async def _notify(self, what: str, partitions: list[TopicPartition]) -> None:
        """Run a listener method on the application's event loop. Called on the engine's loop."""
        if self._listener is None or self._loop is None or self._loop.is_closed():
            return
        method = getattr(self._listener, f"on_{what}", None)
        if method is None:
            return
        future = asyncio.run_coroutine_threadsafe(_called(method, partitions), self._loop)
        await asyncio.wrap_future(future)

    # -- records --

    def __aiter__(self) -> AsyncIterator[Event[K, V]]:
        """Iterate over events for as long as the consumer runs."""
        return self.events()

    async def events(self, *, until_end: bool = False) -> AsyncIterator[Event[K, V]]:
        """Iterate over events, as `async for event in consumer` does.

        Args:
            until_end: Stop after the records that this consumer's partitions hold when the iteration
                begins. It waits for the group's assignment, and leaves out paused partitions.

        Raises:
            KafkaError: As for `get_many`. With `until_end`, also if a topic does not exist and
                subscribing does not create it.

        Example:
            orders = [event.value async for event in consumer.events(until_end=True)]
        """
        running = await self._begin_reading(until_end, reader := object())
        try:
            while self._running is running:
                self._next_call(running)
                try:
                    for event in islice(running.reader.one_by_one(), running.turns.stride):
                        yield event
                        if self._running is not running:
                            return
                except SchemaLookupNeeded as must:
                    await asyncio.to_thread(must.ask)
                    continue
                except DeserializationError:
                    # Asking for the next event marks the earlier ones as processed, even if it
                    # can't be deserialized.
                    running.reader.finish()
                    raise
                self._next_call(running)
                if running.turns.is_due():
                    await running.turns.give()
                    continue
                if not running.reader.has_next() and not await self._more_may_come(
                    running, until_end
                ):
                    return
        finally:
            if until_end:
                running.soon(partial(running.engine.read_on, reader))

    async def _begin_reading(self, until_end: bool, reader: object) -> ConsumerRuntime:
        running = self._core()
        running.check_started()
        if until_end:
            await self._run(running.engine.stop_at_end(reader))
        return running

    async def _more_may_come(self, running: ConsumerRuntime, until_end: bool) -> bool:
        """Wait for more records. With `until_end`, return False instead if the end is reached."""
        if until_end:
            await running.joining.timeout(None, lambda: self._running is running)
            if running.engine.is_at_end:
                running.reader.finish()
                return False
        await self._wait(running, 10 * POLL_MS if until_end else None)
        return True

    async def get_many(
        self, max_records: int | None = None, *, timeout_ms: int | None = None, min_records: int = 1
    ) -> list[Event[K, V]]:
        """Return the available events. The events of the previous call now count as processed.

        Args:
            max_records: The most events to return. The default is `max.poll.records`.
            timeout_ms: How long to wait for the first event before returning an empty list. The
                default is 1 s, counted from when the consumer has joined its group or has tried to
                for 10 s. A timeout that you give, unless it is 0, is extended to cover the 3 s
                delay of a new group's first rebalance.
            min_records: Wait up to `timeout_ms` for this many events, not only for the first. The
                wait ends early when the waiting records fill `prefetch.bytes`.

        Raises:
            KafkaError: A broker refused, for example for a missing ACL.
            ClientError: The client failed, for example to authenticate.

        Example:
            for event in await consumer.get_many(100, timeout_ms=500):
                print(event.offset, event.value)
        """
        limit = self._limit(max_records, min_records)
        running = self._core()
        clock, deadline = running.ports.clock, await self._ask(running, timeout_ms)
        while (
            min_records > 1
            and self._running is running
            and not running.reader.has_at_least(ceil(min(min_records, limit)))
        ):
            if (left := deadline - clock.monotonic_ms()) <= 0:
                break
            running.reader.idle()
            await HostClock(asyncio.get_running_loop()).sleep(min(left, POLL_MS))
        while not (events := await self._taken(running, limit)):
            left = deadline - clock.monotonic_ms()
            if left <= 0:
                running.reader.idle()
                break
            await self._wait(running, left)
            if self._running is not running:
                break
            self._next_call(running)
        running.joining.returns(events)
        return events

    async def _ask(self, running: ConsumerRuntime, timeout_ms: int | None) -> int:
        """Begin a call that reads records, and return its deadline.

        The events that were returned earlier now count as processed.
        """
        self._next_call(running)
        if running.turns.is_due():
            await running.turns.give()
        timeout_ms = await running.joining.timeout(
            timeout_ms, lambda: self._running is running and not running.engine.errors
        )
        return running.ports.clock.monotonic_ms() + timeout_ms

    async def _taken(self, running: ConsumerRuntime, limit: int) -> list[Event[Any, Any]]:
        while True:
            try:
                return running.reader.take(limit)
            except SchemaLookupNeeded as must:
                await asyncio.to_thread(must.ask)

    async def get_batch(
        self, max_records: int | None = None, *, timeout_ms: int | None = None, merge: bool = False
    ) -> Batch | None:
        """Return records of one partition as columns, without an object per record.

        By default the records are from a single batch, as the producer wrote it. Errors are those of
        `get_many`.

        Args:
            max_records: The most records to return.
            timeout_ms: How long to wait for records before returning None, as in `get_many`.
            merge: Join batches that were fetched together, which is much cheaper if they are small.

        Example:
            if batch := await consumer.get_batch():
                print(batch.partition, batch.values)
        """
        self._before_batches()
        running = self._core()
        clock, deadline = running.ports.clock, await self._ask(running, timeout_ms)
        while (batch := running.reader.take_batch(record_limit(max_records), bool(merge))) is None:
            left = deadline - clock.monotonic_ms()
            if left <= 0:
                running.reader.idle()
                running.joining.returns(None)
                return None
            await self._wait(running, left)
            if self._running is not running:
                return None
            self._next_call(running)
        return batch

    async def batches(
        self, *, until_end: bool = False, merge: bool = False
    ) -> AsyncIterator[Batch]:
        """Iterate over batches, as from `get_batch`, until the consumer is closed.

        Args:
            until_end: Stop at the present end of the partitions, as in `events`.
            merge: Join small batches, as in `get_batch`.

        Example:
            sizes = [len(batch) async for batch in consumer.batches(until_end=True)]
        """
        self._before_batches()
        running = await self._begin_reading(until_end, reader := object())
        try:
            while self._running is running:
                self._next_call(self._core())
                if running.turns.is_due():
                    await running.turns.give()
                elif (batch := running.reader.take_batch(None, bool(merge))) is not None:
                    yield batch
                elif not await self._more_may_come(running, until_end):
                    return
        finally:
            if until_end:
                running.soon(partial(running.engine.read_on, reader))

    # -- concurrent processing --

    async def process(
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
        """Call a handler for each record concurrently, even within one partition.

        Runs until `stop_processing`, Ctrl-C, SIGTERM, cancellation, closing or an error. Running
        handlers then get up to `revoke.timeout.ms` to finish, and SIGTERM ends the program after
        that. Finished records are committed promptly, even if earlier ones are unfinished.

        Args:
            handler: Takes an `Event`. A coroutine function runs on the event loop, any other
                function in threads.
            concurrency: The most handlers that run at once.
            order: Which records run one after another: those with the same "key" (records without a
                key are unordered), those of a "partition", or "none".
            processes: Run the handler in this many processes. The handler must be picklable. The
                processes send their log records to this one.
            retry: How a record is retried when the handler raises.
            dead_letter: The topic for records that fail for good, with the reason in headers.
                Without one, this call raises the handler's error.
            max_in_flight: The most records started but not committed, which a crash can repeat. The
                default is `concurrency`.
            initializer: Called without arguments in each new process, before the handler's module
                is imported. It needs `processes`, and must be picklable.
            max_jobs_per_process: Replace a process after this many calls. It needs `processes`.
            until_end: Return when the records that the partitions hold now are finished, as in
                `events`.
            on_error: Called with the event (not deserialized) and the error of a failed attempt,
                as in `ShareConsumer.process`. If `event.is_last_attempt`, no retry follows.

        Raises:
            ValueError: An argument is out of range.
            TypeError: An argument has the wrong type.
            KafkaError: A broker refused.
            ClientError: The client failed.

        Example:
            await consumer.process(print, concurrency=8, dead_letter="orders.dead")
        """
        if self._processor is not None:
            raise RuntimeError("process() is already running")
        setup = ProcessSetup(initializer, max_jobs_per_process)
        options = concurrency, order, processes, retry, dead_letter, max_in_flight
        plan = ProcessingPlan(handler, *options, setup, until_end, on_error, is_asyncio=True)
        self._core().check_started()
        self._registered.reads()
        self._processor = Processor(self._core(), self._setup, plan)
        try:
            await run_on_loop(self._processor)
        finally:
            self._processor = None

    def stop_processing(self) -> None:
        """Make `process` return once the running handlers finish. A handler may call this."""
        if self._processor is not None:
            self._processor.stop()

    def _next_call(self, running: ConsumerRuntime) -> None:
        """Count the returned events as processed, and raise what the engine has to report."""
        if self._processor is not None:
            raise RuntimeError("process() takes all records while it runs")
        running.reader.finish()
        self._registered.reads()
        running.monitor.failure = None
        running.engine.raise_errors()

    async def _wait(self, running: ConsumerRuntime, timeout_ms: int | None) -> None:
        """Wait until records are ready, or until the timeout."""
        # The application may be on a different event loop than at its last call.
        loop = self._loop = asyncio.get_running_loop()
        waiter: asyncio.Future[None] = loop.create_future()
        timer = None if timeout_ms is None else HostClock(loop).call_later(timeout_ms, self._wake)
        self._waiters.append(waiter)
        try:
            # Call `idle` last, because it may wake the engine's thread, which competes for the GIL.
            running.reader.idle()
            # Records or errors that arrived before the waiter was added did not wake it.
            if not running.reader.has_news:
                await waiter
                running.turns.given()
        finally:
            self._waiters.remove(waiter)
            if timer is not None:
                timer.cancel()

    # -- partitions --

    async def subscribe(self, topics: Iterable[str] | TopicPattern) -> None:
        """Join the group for these topics, replacing the previous subscription.

        Args:
            topics: Topic names, or a compiled regular expression that matches whole names.

        Raises:
            ValueError: `group.id` is not set, or a name is invalid.
            ClientError: The consumer is closed, or the cluster cannot be reached.

        Example:
            await consumer.subscribe(["orders", "refunds"])
        """
        await self._run(self._core().subscribe(topics))

    async def unsubscribe(self) -> None:
        """Give up all subscribed or assigned partitions, and leave the group.

        The consumer stays open. With auto-commit, processed events are committed first.
        """
        await self._run(self._core().engine.unsubscribe())
        self._core().reader.finish()

    async def enforce_rebalance(self, reason: str = "") -> None:
        """Rejoin the group, so that its assignor runs.

        Args:
            reason: A note for the coordinator.

        Raises:
            ValueError: The consumer is not subscribed with `group.protocol=classic`.

        Example:
            await consumer.enforce_rebalance("weights changed")
        """
        await self._run(self._core().engine.enforce_rebalance(reason))

    async def assign(self, partitions: Iterable[TopicPartition] | StartOffsets) -> None:
        """Read these partitions without group management. This ends a subscription.

        Args:
            partitions: (topic, partition) pairs, or a dict that maps each pair to its start, in any
                form that `seek` accepts. Without a start, a new partition begins at the committed
                offset, or by `auto.offset.reset`.

        Raises:
            KafkaError: A topic or partition does not exist.

        Example:
            await consumer.assign({("orders", 0): 0})
        """
        self._before_assign()
        wanted = partitions if isinstance(partitions, Mapping) else list(partitions)
        await self._run(self._core().assign(wanted))

    def lag(self, partition: TopicPartition) -> int | None:
        """Return the distance from the position to the end of `partition`, as of the last fetch.

        It sends no request, and returns None before the first fetch. Raises `ValueError` if the
        partition is not assigned.

        Example:
            behind = consumer.lag(("orders", 0))
        """
        return self._core().engine.lag(partition)

    def assignment(self) -> list[TopicPartition]:
        """Return the assigned (topic, partition) pairs, sorted."""
        return sorted(self._core().engine.subscriptions.held)

    def position(self, partition: TopicPartition) -> int:
        """Return the offset after the last event returned from `partition`, or -1 if not yet known.

        Raises `ValueError` if the partition is not assigned.

        Example:
            offset = consumer.position(("orders", 0))
        """
        return self._core().engine.assigned_partition(partition).position

    async def seek(self, partition: TopicPartition, offset: Position) -> None:
        """Continue reading `partition` at `offset`. Raises `ValueError` if it is not assigned.

        `offset` may also be a result of `offsets_for_times`, or a `datetime`. A `datetime` means
        the first record at or after that time, or the partition's end if there is none.

        Example:
            await consumer.seek(("orders", 0), 0)
        """
        await self._run(self._core().seek(partition, offset))

    async def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        """Seek to the first offset of `partitions`, by default of all assigned ones.

        Raises `ValueError` if one is not assigned.

        Example:
            await consumer.seek_to_beginning(("orders", 0))
        """
        await self._run(self._core().seek_to(partitions or self.assignment(), BEGINNING))

    async def seek_to_end(self, *partitions: TopicPartition) -> None:
        """Seek to the end of `partitions`, by default of all assigned ones.

        Raises `ValueError` if one is not assigned.

        Example:
            await consumer.seek_to_end()
        """
        await self._run(self._core().seek_to(partitions or self.assignment(), END))

    async def pause(self, *partitions: TopicPartition) -> None:
        """Return no events from `partitions` until `resume`.

        They stay assigned, and fetched records are kept. Raises `ValueError` if one is not
        assigned.

        Example:
            await consumer.pause(("orders", 0))
        """
        await self._run(self._core().pause(partitions, True))

    async def resume(self, *partitions: TopicPartition) -> None:
        """Undo `pause` for `partitions`. Raises `ValueError` if one is not assigned.

        Example:
            await consumer.resume(*consumer.paused())
        """
        await self._run(self._core().pause(partitions, False))

    def paused(self) -> list[TopicPartition]:
        """Return the paused (topic, partition) pairs, sorted."""
        held = self._core().engine.subscriptions.held
        return sorted(name for name, assigned in held.items() if assigned.paused)

    # -- offsets --

    async def commit(self, offsets: Offsets | None = None) -> None:
        """Commit offsets for the group.

        Args:
            offsets: The next offset to read, or an `OffsetAndMetadata`, by (topic, partition). The
                default covers all returned events, including the current one. While `process` runs,
                it covers the finished ones.

        Raises:
            CommitRefused: A partition is no longer assigned to this consumer.
            KafkaError: The coordinator refused.

        Example:
            await consumer.commit({("orders", 0): 1})
        """
        if offsets is None and self._processor is not None:
            await self._processor.commit()
            return
        await self._run(self._core().commit(offsets))

    async def committed(
        self, *partitions: TopicPartition
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the group's committed offsets for those `partitions` that have one.

        Raises `KafkaError` if the coordinator refuses.

        Example:
            offsets = await consumer.committed(("orders", 0))
        """
        return await self._run(self._core().committed(partitions))

    async def beginning_offsets(self, *partitions: TopicPartition) -> dict[TopicPartition, int]:
        """Return the first offset of each of `partitions`. Raises `KafkaError` for an unknown one.

        Example:
            starts = await consumer.beginning_offsets(("orders", 0), ("orders", 1))
        """
        return await self._run(self._core().ends(partitions, BEGINNING))

    async def end_offsets(self, *partitions: TopicPartition) -> dict[TopicPartition, int]:
        """Return the offset after the last readable record of each of `partitions`.

        Raises `KafkaError` for an unknown one.

        Example:
            ends = await consumer.end_offsets(("orders", 0), ("orders", 1))
        """
        return await self._run(self._core().ends(partitions, END))

    async def offsets_for_times(
        self, times: Mapping[TopicPartition, int | datetime]
    ) -> dict[TopicPartition, OffsetAt]:
        """Find the first record at or after a time, in each of the given partitions.

        Partitions that have only older records are left out of the result.

        Args:
            times: A `datetime` or milliseconds since the epoch, by (topic, partition). A `datetime`
                without a zone is local time.

        Raises:
            KafkaError: A partition does not exist, or access is denied.

        Example:
            found = await consumer.offsets_for_times({("orders", 0): 1_700_000_000_000})
        """
        return await self._run(self._core().offsets_for_times(times))

    async def partitions_for(self, topic: str) -> list[int]:
        """Return the partition numbers of `topic`. Raises `KafkaError` if it does not exist.

        Example:
            numbers = await consumer.partitions_for("orders")
        """
        return await self._run(self._core().partitions_for(topic))

    def topic_id(self, topic: str) -> str | None:
        """Return the id of a `topic` that is being read, or None if unknown. It sends no request.

        The id changes when the topic is deleted and created again.

        Example:
            topic_id = consumer.topic_id("orders")
        """
        return self._core().engine.topic_id(topic)

    @property
    def clock(self) -> Clock:
        """The consumer's clock, available while it runs."""
        return self._core().ports.clock

    def group_metadata(self) -> GroupMetadata:
        """Return this consumer's identity in its group, for `Producer.send_offsets_to_transaction`.

        Raises:
            KafkaError: As for `group_member`.
            ValueError: `group.id` is not set.
        """
        return self._core().group_metadata()

    def group_member(self) -> tuple[str, int]:
        """Return the member id and the generation (or member epoch); ("", -1) without a group.

        Raises:
            KafkaError: The consumer has dropped out of its group, or lost the partition of an event
                that it returned. Abort the transaction.
        """
        return self._core().group_member()


async def _called(method: Any, partitions: list[TopicPartition]) -> None:
    result = method(partitions)
    if inspect.isawaitable(result):
        await result
    else:
        check_result(result, "the listener")


async def _on(running: ConsumerRuntime, work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on the engine's event loop. Cancelling the caller cancels the coroutine."""
    try:
        future = asyncio.run_coroutine_threadsafe(work, running.thread.loop)
    except RuntimeError:
        work.close()
        raise ClientError("the consumer is closed") from None
    return await asyncio.wrap_future(future)

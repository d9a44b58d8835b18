"""Runs a producer on one event loop: accepts its records, and does what is rare or has to wait.

That is metadata, producer ids, connections and failures. The `Dispatcher` sends the batches.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import SupportsIndex

from barnabas.client.background_tasks import BackgroundTasks
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.connection import Connection
from barnabas.client.counters import ProducerCounters
from barnabas.client.errors import CannotConnect, ClientError, DeliveryFailed
from barnabas.client.metadata import TopicState
from barnabas.client.producer.awaiting_metadata import AwaitingMetadata, PendingRecord
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.calls import request_producer_id
from barnabas.client.producer.columns import ColumnRows
from barnabas.client.producer.deliveries import (
    Deliveries,
    Delivery,
    UnreportedFailures,
    all_settled,
    wake,
)
from barnabas.client.producer.dispatcher import Dispatcher, has_seconds
from barnabas.client.producer.rows import Rows, checked
from barnabas.client.producer.transaction_core import TransactionCore, TransactionPhase
from barnabas.client.producer.transactions import Transactions
from barnabas.client.producer.validation import as_partition, check_topic
from barnabas.client.timeout import within
from barnabas.client.watchdog import Awaited
from barnabas.records.kernels.intake import Inbox, Intake
from barnabas.records.record import Headers
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError

_log = get_logger("barnabas.client.producer")
_new = object.__new__


class Sender:
    """Sends records over a `Cluster`. Use it as an async context manager: leaving flushes.

    It belongs to one event loop. `try_send` never waits for memory; `room` and `send_many` do.
    """

    def __init__(
        self,
        cluster: Cluster,
        config: ProducerConfig | None = None,
        counters: ProducerCounters | None = None,
    ) -> None:
        self._cluster = cluster
        self._config = config or ProducerConfig()
        self._clock = cluster.ports.clock
        transaction = None if self._config.transactional_id is None else TransactionCore()
        self.dispatcher = Dispatcher(cluster, self._config, transaction, counters, self)
        self._core, self._pump = self.dispatcher.core, self.dispatcher.pump
        self._transaction = transaction
        self.transactions = (
            None
            if transaction is None
            else Transactions(
                cluster, self._config, self._core, transaction, self.quiesce, self.drop
            )
        )
        self._records = self._core.records
        self.open_batches = self._records.open
        require = (
            None if transaction is None else partial(transaction.require, TransactionPhase.OPEN)
        )
        self.intake = Intake(
            self.open_batches, Delivery, self._clock.wall_ms, require, self.dispatcher
        )
        """The compiled form of `try_send`, for the usual record."""
        self.capacity_waiters: list[asyncio.Future[None]] = []
        self._background = BackgroundTasks(self._background_ended)
        self._topics = BackgroundTasks(self._topic_ended)
        """The metadata lookups that records wait for: of unknown topics, or of new partitions."""
        self._awaiting_metadata = AwaitingMetadata(
            self._records, self._fail_transaction, self.refuse, self._core.counters
        )
        self.inbox: Inbox | None = None
        """The queue of a blocking producer."""
        self._failures = UnreportedFailures()
        self._fatal: Exception | None = None
        self.warns_of_seconds = True
        """Whether the next timestamp that looks like seconds is logged. Only the first one is."""
        self._cluster_id: str | None = None
        self._topic_ids: dict[str, bytes] = {}
        self.on_batch: Callable[[ProducerBatch], None] | None = None
        """Called with every batch that is delivered or has failed."""
        cluster.users.append(self._awaited_from)

    def _awaited_from(self, node: int) -> Awaited:
        keys = [] if self.transactions is None else self.transactions.asked_of(node)
        batches = self._core.in_flight_to(node)
        has_retry = all(each.attempts <= self._config.retries for each in batches)
        names = {(each.topic, each.partition) for each in batches}
        return Awaited(names, keys, self._config.enable_idempotence and has_retry)

    async def __aenter__(self) -> Sender:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close(flush=error is None)

    async def close(self, *, flush: bool = True) -> None:
        """Deliver the queued records if `flush` is set, then stop. Raises as `flush` does.

        An open transaction is aborted, which may raise `AlreadyCommitted`.
        """
        try:
            if self.transactions is not None and self.transactions.open:
                await self.transactions.abort()
            elif flush:
                await self.flush()
        finally:
            self.dispatcher.close()
            with suppress(ValueError):  # It may be closed twice.
                self._cluster.users.remove(self._awaited_from)
            await self._background.cancel()
            await self._topics.cancel()
            self._fatal = self._fatal or ClientError("the producer is closed")
            self._abandon(ClientError("the producer was closed before this was delivered"))

    # -- accepting records --

    async def prepare(self, topic: str, *, create: bool = True) -> int:
        """Fetch a topic's metadata before records are sent to it. Returns its number of partitions.

        Raises `KafkaError` or `ClientError` if that takes longer than `max_block_ms`.
        """
        check_topic(topic)
        state = await self._cluster.topic(
            topic, create=create, timeout_ms=self._config.max_block_ms
        )
        self._learn(state)
        return len(state.partitions)

    def _learn(self, state: TopicState) -> None:
        metadata = self._cluster.metadata
        if self._cluster_id not in (None, metadata.cluster_id):
            self._core.cluster_replaced()
        self._cluster_id = metadata.cluster_id
        if self._topic_ids.get(state.name, state.id) != state.id:
            self._core.topic_recreated(state.name, len(state.partitions))
        self._topic_ids[state.name] = state.id
        led = [index for index, each in state.partitions.items() if each.leader >= 0]
        self._records.learn(state.name, len(state.partitions), led)
        self._awaiting_metadata.release(state.name, self._clock.monotonic_ms())
        self.dispatcher.pump_if_needed()

    def try_send(
        self,
        topic: str,
        value: bytes | None,
        key: bytes | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: Headers = (),
        into: Delivery | None = None,
    ) -> Delivery | None:
        """Queue a record and return its `Delivery`, or return None if memory is full (see `room`).

        If `into` is given, it is used as the delivery. An unknown topic is looked up in the
        background.

        Raises `RecordTooLarge`, `ValueError` for an unknown partition, and the producer's fatal
        error.
        """
        batches = self.open_batches
        if self._fatal is not None:
            raise self._fatal
        if self._transaction is not None:
            self._transaction.require(TransactionPhase.OPEN)
        if batches.buffered_bytes >= batches.memory:
            return None
        own_time = timestamp_ms is not None
        stamp = self._clock.wall_ms() if timestamp_ms is None else timestamp_ms
        # Skipping `__init__` takes a third of the time of `Delivery(…)`.
        delivery = _new(Delivery) if into is None else into
        if not batches.add(delivery, topic, partition, key, value, stamp, headers, own_time):
            delivery.index = 0
            record = PendingRecord(delivery, partition, key, value, stamp, headers)
            self._without_batch(topic, record, own_time)
            self.dispatcher.pump_if_needed()
        return delivery

    def take_from(self, inbox: Inbox, most: int) -> int:
        """Move up to `most` records from the front of `inbox` into open batches. Returns how many.

        This is a bulk form of `try_send`. It stops at the first record that must wait for metadata
        or that `try_send` would refuse, and leaves that record in the inbox.
        """
        transaction = self._transaction
        if self._fatal is not None:
            return 0
        if transaction is not None:
            try:
                transaction.require(TransactionPhase.OPEN)
            except ClientError, KafkaError, RuntimeError:
                return 0
        return inbox.move(self.dispatcher, most)

    def _without_batch(self, topic: str, record: PendingRecord, own_time: bool) -> None:
        """Handle a record that fits in no open batch: begin a batch, or wait for metadata."""
        if self._records.knows(topic, record.partition):
            self._awaiting_metadata.place(topic, record, self._clock.monotonic_ms(), own_time)
            return
        check_topic(topic)
        if self._awaiting_metadata.park(topic, record):
            self._topics.start(topic, partial(self._look_up, topic))

    def refuse(self, delivery: Delivery, topic: str, error: Exception) -> None:
        """Fail a record that was accepted but cannot be sent.

        The error is reported by its delivery, and by `flush` or the transaction.
        """
        self._core.counters.failed += 1
        delivery.batch = batch = ProducerBatch(topic, -1, 0, 0)
        delivery.index, batch.content.count = 0, 1
        batch.finish(error)
        self._fail_transaction(error)
        self.settled(batch)
        if self._transaction is not None and self._transaction.error is None:
            # No transaction has failed, so `flush` must report the error.
            self._failures.note(batch)

    async def _look_up(self, topic: str) -> None:
        limit = self._config.max_block_ms
        found: TopicState | Exception
        try:
            found = await self._cluster.topic(topic, create=True, timeout_ms=limit)
        except (KafkaError, ClientError) as error:
            found = error
        self._topics.over(topic)  # a callback below may need a new lookup of this topic
        if isinstance(found, TopicState):
            self._learn(found)
            return
        failed = self._awaiting_metadata.fail(topic, found)
        if failed is not None:
            self.settled(failed)

    @property
    def buffered_bytes(self) -> int:
        """The number of bytes that count against `buffer.memory`."""
        return self._records.buffered_bytes + (self.inbox.waiting_bytes if self.inbox else 0)

    @property
    def requests_in_flight(self) -> int:
        """The number of Produce requests without a response. Any thread may read it."""
        return self._core.requests_in_flight

    async def room(self) -> None:
        """Wait until buffer memory is available, or until the producer has failed."""
        while self._records.full and self._fatal is None:
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self.capacity_waiters.append(future)
            self._pump()
            await future

    async def send(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: Headers = (),
    ) -> Delivery:
        """Queue a record, waiting for metadata and memory if necessary.

        Await the result for the record's offset.
        """
        if not self._records.knows(topic, partition):
            await self.prepare(topic)
        while True:
            delivery = self.try_send(topic, value, key, partition, timestamp_ms, headers)
            if delivery is not None:
                return delivery
            await self.room()

    async def send_many(
        self,
        topic: str,
        values: Sequence[bytes | None],
        *,
        keys: Sequence[bytes | None] | None = None,
        partition: SupportsIndex | None = None,
        timestamps_ms: Sequence[int] | int | None = None,
        headers: Sequence[Headers] | None = None,
        into: Deliveries | None = None,
    ) -> Deliveries:
        """Queue a list of records, waiting for memory. Await the result for their offsets.

        Nothing is queued if it raises `TypeError`, `ValueError` or `RecordTooLarge`. It also raises
        the producer's fatal error.
        """
        stamps = self._clock.wall_ms() if timestamps_ms is None else timestamps_ms
        rows = checked(values, keys, stamps, headers, self._config.max_request_size)
        deliveries = into or Deliveries()
        await self._take(topic, partition, rows, deliveries)
        return deliveries

    async def _take(
        self, topic: str, partition: object, rows: Rows, deliveries: Deliveries
    ) -> None:
        records = self._records
        number = None if partition is None else as_partition(partition)
        if not records.knows(topic, number):
            await self.prepare(topic)
        for chunk in rows.chunks(records.memory):
            if records.full:
                await self.room()
            if self._fatal is not None:
                raise self._fatal
            if self._transaction is not None:
                self._transaction.require(TransactionPhase.OPEN)
            now = self._clock.monotonic_ms()
            deliveries.pieces += records.extend(topic, number, chunk, now)
            if records.needs_drain:
                self.dispatcher.pump_if_needed()
                await self._clock.sleep(0)  # let the event loop process responses

    async def send_columns(
        self,
        topic: str,
        values: object,
        *,
        keys: object = None,
        partition: SupportsIndex | None = None,
        timestamps_ms: object = None,
        headers: object = None,
        into: Deliveries | None = None,
    ) -> Deliveries:
        """Like `send_many`, for Arrow arrays, numpy arrays and `Column` objects."""
        stamps = self._clock.wall_ms() if timestamps_ms is None else timestamps_ms
        columns = ColumnRows(values, keys, stamps, headers, self._config.max_request_size)
        deliveries = into or Deliveries()
        for rows in columns.parts():
            await self._take(topic, partition, rows, deliveries)
        return deliveries

    async def flush(self) -> None:
        """Wait until every queued record is delivered or has failed.

        Raises `DeliveryFailed` for failures whose results were not checked.
        """
        await self.quiesce()
        await self.raise_unchecked()

    async def raise_unchecked(self) -> None:
        """Raise `DeliveryFailed` for failures whose results were not checked."""
        self._failures.raise_unchecked()

    async def quiesce(self) -> None:
        """Send all queued records and wait for their results, without raising delivery errors."""
        await all_settled(self._awaiting_metadata.places())
        self._core.close_batches()
        waiting = self._core.unfinished()
        self._pump()
        await all_settled(waiting)

    # -- rare events --

    def settled(self, batch: ProducerBatch) -> None:
        """Called when a batch is delivered or has failed."""
        if isinstance(batch.error, DeliveryFailed) and (refusal := self._cluster.refusal):
            # A batch can expire without an attempt of its own, or in the pause between two logins.
            batch.error.__cause__ = refusal
        if self.warns_of_seconds and has_seconds(batch):
            self.warns_of_seconds = False
            _log.warning(
                "%s: timestamp %d is in 1970. Timestamps are milliseconds, not seconds",
                batch.topic,
                batch.runs[0][1],
            )
        if self.on_batch is not None:
            self.on_batch(batch)
            batch.result_checked = True
        # In a transaction, the failure is reported through the transaction instead.
        if batch.error is not None and self._transaction is None:
            # Log at a lower level if the application checks the result, because it gets the error
            # there.
            _log.log(logging.INFO if batch.result_checked else logging.WARNING, "%s", batch.error)
            self._failures.note(batch)
        if self.capacity_waiters and not self._records.full:
            waiting, self.capacity_waiters = self.capacity_waiters, []
            for future in waiting:
                wake(future)

    def start_lookups(self) -> None:
        """Start the background tasks that the core or the transaction needs."""
        if self._transaction is not None and self._transaction.asked:
            self._background.start("transaction", self._register)
        if self._core.wants_identity:
            self._background.start("identity", self._fetch_identity)
        if self._core.stale_topics:
            self._background.start("metadata", self._refresh)

    def _background_ended(self, error: BaseException | None) -> None:
        if error is not None:
            self._stop(error)
        self._pump()

    def _topic_ended(self, error: BaseException | None) -> None:
        if error is not None:
            self._stop(error)

    def _stop(self, error: BaseException) -> None:
        """After a fatal error, fail all queued and future records."""
        self._fatal = error if isinstance(error, Exception) else ClientError(str(error))
        self._abandon(self._fatal)

    def _abandon(self, error: Exception) -> None:
        self.intake.closed = True
        self._core.abandon(error)
        self._awaiting_metadata.fail_all(error)
        waiting, self.capacity_waiters = self.capacity_waiters, []
        for future in waiting:
            wake(future)

    async def _register(self) -> None:
        try:
            if self.transactions is not None:
                await self.transactions.register()
        except (KafkaError, ClientError) as error:  # the transaction has already recorded the error
            self.drop(error)

    def _fail_transaction(self, error: Exception) -> None:
        """Fail the transaction, because a record failed before it was put in a batch.

        The transaction must not commit without that record.
        """
        if self._transaction is not None:
            self._transaction.failed(error)

    def drop(self, error: Exception) -> None:
        """Fail the records that are not in flight."""
        self._awaiting_metadata.fail_all(error)
        self._core.drop_unsent(error)

    async def _fetch_identity(self) -> None:
        limit = self._config.delivery_timeout_ms
        try:
            self._core.identified(*await request_producer_id(self._cluster, limit))
        except (ClientError, KafkaError) as error:
            if isinstance(error, KafkaError) and not error.code.retriable:
                raise
            self._core.wants_identity = False  # the next batch requests a producer id again

    async def _refresh(self) -> None:
        topics = sorted(self._core.stale_topics)
        self._core.stale_topics.clear()
        in_doubt = set(self.dispatcher.in_doubt)
        # Allow automatic creation only for topics that have queued records, so that a deleted topic
        # is not recreated needlessly.
        waiting = [topic for topic in topics if self._core.has_batches(topic)]
        idle = [topic for topic in topics if topic not in waiting]
        try:
            if waiting:
                await self._cluster.refresh(waiting, create=True)
            if idle:
                await self._cluster.refresh(idle)
            self.dispatcher.in_doubt -= in_doubt
        except ClientError, KafkaError:
            self._core.stale_topics.update(topics)
        except asyncio.CancelledError:
            self._core.stale_topics.update(topics)
            raise
        for topic in topics:
            state = self._cluster.metadata.topics.get(topic)
            if state is not None and state.partitions:
                self._learn(state)
        # Pause before the next refresh. A leader election takes time, so refreshing more often
        # would only add load.
        await self._clock.sleep(self._cluster.pause_ms(0))

    def connect(self, node: int) -> None:
        """Open a connection for the dispatcher."""
        self._background.start(f"connect {node}", partial(self._connect, node))

    async def _connect(self, node: int) -> None:
        connection: Connection | ClientError
        # The core lets no batch expire while it waits here, so the first deadline ends the wait.
        now_ms = self._clock.monotonic_ms()
        ends_ms = min((each.deadline_ms for each in self._core.in_flight_to(node)), default=now_ms)
        try:
            async with within(self._clock, max(ends_ms - now_ms, 0)):
                connection = await self._cluster.connection(node)
        except TimeoutError:
            connection = CannotConnect(f"connecting to node {node} takes too long")
        except ClientError as error:
            connection = error
        self._background.over(f"connect {node}")  # later batches need a new connect task
        self.dispatcher.connected(node, connection)

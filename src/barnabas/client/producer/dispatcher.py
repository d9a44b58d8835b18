"""The ordinary round of a Produce: begins batches, and sends them when they are due.

The work starts in `pump`. It sends the batches that the core releases, and keeps one timer for the
next batch that will be due. It runs again on that timer, after each response or background task, and
when an append makes a batch due. What is rare or has to wait is left to the `Sender`.
"""

from collections.abc import Callable
from typing import Any, Protocol, final

from barnabas.client.channel import Channel
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.counters import ProducerCounters
from barnabas.client.errors import ClientError
from barnabas.client.producer.accumulator import NEVER
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.compression import BackgroundCompression
from barnabas.client.producer.core import ProducerCore
from barnabas.client.producer.requests import Requests
from barnabas.client.producer.transaction_core import TransactionCore
from barnabas.ports import Timer
from barnabas.records.kernels.intake import Inbox
from barnabas.wire.partitions import TopicPartition


class RareEvents(Protocol):
    """What the `Sender` does for the dispatcher."""

    on_batch: Callable[[ProducerBatch], None] | None
    capacity_waiters: list[Any]

    def settled(self, batch: ProducerBatch) -> None:
        """Report a finished batch."""

    def drop(self, error: Exception) -> None:
        """Fail the records that are not in flight."""

    def connect(self, node: int) -> None:
        """Open a connection, and then call `connected`."""

    def start_lookups(self) -> None:
        """Start the background tasks that the core or the transaction needs."""


def has_seconds(batch: ProducerBatch) -> bool:
    """Whether the batch's first timestamp looks like seconds since the epoch."""
    return bool(batch.runs) and 100_000_000 <= batch.runs[0][1] < 10_000_000_000


@final
class Dispatcher:
    """Drives a `ProducerCore` on one event loop."""

    def __init__(
        self,
        cluster: Cluster,
        config: ProducerConfig,
        transaction: TransactionCore | None,
        counters: ProducerCounters | None,
        rare: RareEvents,
    ) -> None:
        ports = cluster.ports
        self._cluster = cluster
        self._config = config
        self._transaction = transaction
        self._rare = rare
        self._now_ns: Callable[[], int] = ports.clock.monotonic_ns
        self.core = ProducerCore(config, ports.random.below, self._settled, transaction, counters)
        self._records = self.core.records
        self._requests = Requests(cluster, config, self.core, transaction, self.pump)
        self._compression = BackgroundCompression(ports.executor, ports.clock, config, self.pump)
        self._timer: Timer | None = None
        self._closed = False
        self._pumping = False
        """Prevents a nested `pump`, whose batches would overtake those being sent."""
        self._leaders: dict[TopicPartition, int] = {}
        self._leaders_version = -1
        self._unsent: dict[int, list[list[ProducerBatch]]] = {}
        self._unanswered: dict[int, Channel] = {}
        """With acks=0, the connection on which records were last sent to each node."""
        self.in_doubt: set[int] = set()
        """With acks=0, the nodes whose connection has closed.

        Closing it is the only way for a broker to report that it is not the leader. Nothing is sent
        to these nodes until the metadata is refreshed.
        """
        self.collect: Callable[[], Inbox | None] | None = None
        """Moves the records that other threads have queued into batches. It returns their inbox if
        that is then empty.
        """
        self.is_held: Callable[[], bool] | None = None
        """While this returns True, batches wait as they do for a partition without a leader."""

    def close(self) -> None:
        """Send nothing more."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()

    def roll(self, topic: str, partition: int | None, key: bytes | None, size: int) -> bool:
        """Make room for a record, by closing a full batch or beginning a new one.

        Returns False if the record is too large, or its partition is not in the metadata.
        """
        if size > self._config.max_request_size or not self._records.open.knows(topic, partition):
            return False
        self._records.roll_batch(topic, partition, key, size, self._now_ns() // 1_000_000)
        return True

    def _settled(self, batch: ProducerBatch) -> None:
        rare = self._rare
        is_awaited = rare.on_batch is not None or bool(rare.capacity_waiters)
        if is_awaited or batch.error is not None or has_seconds(batch):
            rare.settled(batch)

    def pump_if_needed(self) -> None:
        """Run `pump` if the records just appended have made a batch due."""
        if self._records.needs_drain:
            self.pump()

    def pump(self) -> None:
        """Send the batches that are due, start any background tasks needed, and set the timer."""
        if self._closed or self._pumping:
            return
        core, records, cluster = self.core, self._records, self._cluster
        self._pumping = True
        try:
            inbox = None if self.collect is None else self.collect()
            now = self._now_ns() // 1_000_000
            self._send_due(now)
        finally:
            self._pumping = records.needs_drain = False
        if now - cluster.metadata.updated_ms >= cluster.config.metadata_max_age_ms:
            core.stale_topics.update(records.topics)
        if (
            core.wants_identity
            or core.stale_topics
            or (self._transaction and self._transaction.asked)
        ):
            self._rare.start_lookups()
        # A timer that comes too early is kept, which is cheaper than a new one for each request.
        wait = core.wait_ms(now)
        if wait is not None and now + wait < records.next_look_ms:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = cluster.ports.clock.call_later(wait, self._on_timer)
            records.next_look_ms = now + wait
        if inbox is not None:
            inbox.allow(records.bytes_until_due())

    def _on_timer(self) -> None:
        self._timer, self._records.next_look_ms = None, NEVER
        self.pump()

    def _send_due(self, now: int) -> None:
        core, records = self.core, self._records
        if self._config.compression:
            core.close_lingered(now)
            closed, records.closed = records.closed, []
            if closed:
                self._compression.begin(closed)
        if self._transaction is not None and (lost := self._transaction.lost) is not None:
            self._rare.drop(lost)  # otherwise `flush` would wait for batches that are never sent
        for node in [node for node, channel in self._unanswered.items() if channel.closed]:
            del self._unanswered[node]
            self.in_doubt.add(node)
            core.stale_topics.update(records.topics)
        while calls := core.drain(self._leader, now):
            for node, batches in calls.items():
                self._dispatch(node, batches)

    def _leader(self, topic: str, partition: int) -> int:
        metadata = self._cluster.metadata
        if self._leaders_version != metadata.version:
            self._leaders, self._leaders_version = {}, metadata.version
        if (topic, partition) not in self._leaders:
            self._leaders[topic, partition] = metadata.leader(topic, partition)
        node = self._leaders[topic, partition]
        return -1 if node in self.in_doubt or self._is_held() else node

    def _is_held(self) -> bool:
        return self.is_held is not None and self.is_held()

    def _dispatch(self, node: int, batches: list[ProducerBatch]) -> None:
        if node in self._unsent:  # earlier requests wait for the connection; keep the order
            self._unsent[node].append(batches)
        elif (channel := self._cluster.open_connection(node)) is not None:
            self._send(channel, node, batches)
        else:
            self._unsent[node] = [batches]
            self._rare.connect(node)

    def _send(self, channel: Channel, node: int, batches: list[ProducerBatch]) -> None:
        if not self._config.acks:
            self._unanswered[node] = channel
        self._requests.send(channel, node, batches)

    def connected(self, node: int, outcome: Channel | ClientError) -> None:
        """Send the requests that have waited for a connection, or report that there is none."""
        if self._is_held():
            outcome = ClientError("the producer is held back")
        self._pumping = True
        try:
            for batches in self._unsent.pop(node):
                if isinstance(outcome, Channel):
                    self._send(outcome, node, batches)
                else:
                    self._requests.not_sent(node, batches, outcome)
        finally:
            self._pumping = False

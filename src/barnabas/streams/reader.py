"""Fetches partitions into one bounded queue each. Every reader has its own connections."""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from barnabas import Batch
from barnabas.client.cluster import Cluster
from barnabas.client.consumer.records import next_batch
from barnabas.client.errors import ClientError
from barnabas.client.fetching.core import Lost
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.fetching.runs import Run
from barnabas.ports import Ports
from barnabas.streams.config import ConsumerSettings
from barnabas.streams.topology.errors import StreamsError
from barnabas.wire.addresses import Address
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition

QUEUE_BYTES: Final = 512 << 10
"""Fetching of a partition pauses while its queue holds this many bytes."""
TAKE_BYTES: Final = 1 << 20
TAKE_RECORDS: Final = 4_096


@dataclass(slots=True)
class _Queue:
    position: int
    runs: deque[Run] = field(default_factory=deque)
    size: int = 0
    paused: bool = False


class PartitionReader:
    """Fetches a changing set of partitions, and queues their batches until `take` is called.

    `wake` is called when a fetch response arrives. The owner must then call `poll`.
    """

    def __init__(
        self,
        ports: Ports,
        addresses: Sequence[Address],
        settings: ConsumerSettings,
        wake: Callable[[], None],
    ) -> None:
        self._cluster = Cluster(ports, addresses, settings.client)
        # Fetch sessions are off, so that each response includes the end offset of every partition.
        # `lag` needs those.
        fetching = replace(settings.consumer.fetching(), sessions=False, shared_fetch_bytes=0)
        self._fetcher = Fetcher(self._cluster, fetching, wake)
        self._core = self._fetcher.core
        self._limit = fetching.max_inflated_batch_bytes
        self._queues: dict[TopicPartition, _Queue] = {}
        self._resized: dict[TopicPartition, None] = {}
        """The partitions that `poll` may have to pause or resume."""
        self._forgot = False
        self.arrived: dict[TopicPartition, None] = {}
        """The partitions that have got batches or a new position. The owner may clear it."""
        self._core.has_reached = lambda name, offset: self.position(name) >= offset

    async def close(self) -> None:
        """Stop fetching, and disconnect."""
        await self._fetcher.close()
        await self._cluster.close()

    @property
    def connections_opened(self) -> int:
        """The number of connections that this reader has opened."""
        return self._cluster.connections_opened

    @property
    def login_refused(self) -> bool:
        """Whether a broker has been refusing this reader's logins."""
        return self._cluster.login_error is not None

    def outage(self) -> str:
        """Describe a lasting failure of the fetches, or return "". For any thread."""
        return self._cluster.outages.lasting() if self._queues else ""

    def seek(self, name: TopicPartition, offset: int) -> None:
        """Start to read a partition at an offset, discarding anything queued for it."""
        self.drop(name)
        self._queues[name], self.arrived[name] = _Queue(offset), None
        self._core.add(name, offset)

    def drop(self, name: TopicPartition) -> None:
        """Stop reading a partition, if it is read."""
        self._queues.pop(name, None)
        self._resized.pop(name, None)
        self.arrived.pop(name, None)
        self._core.drop(name)

    def forget_end(self, name: TopicPartition) -> None:
        """Make `lag` return None until the next fetch response. Queued batches are kept."""
        queue = self._queues[name]
        if name not in self._core.out_of_range:
            self._core.drop(name)
            self._core.add(name, queue.runs[-1].next_offset if queue.runs else queue.position)
            queue.paused, self._resized[name], self._forgot = False, None, True

    def poll(self) -> None:
        """Queue the batches that have arrived, and fetch more. Raises `StreamsError`."""
        try:
            while (run := self._core.take_run()) is not None:
                queue = self._queues[run.name]
                queue.runs.append(run)
                queue.size += run.size
                self._resized[run.name] = self.arrived[run.name] = None
        except (ClientError, KafkaError) as error:
            raise StreamsError(f"Cannot read: {error}") from error
        for name in self._resized:
            queue = self._queues[name]
            if queue.paused != (queue.size >= QUEUE_BYTES):
                queue.paused = not queue.paused
                self._core.pause(name, queue.paused)
        self._resized.clear()
        self._forgot = False
        self._fetcher.pump()

    def take(self, name: TopicPartition) -> list[Batch]:
        """Remove and decode the next few thousand records of a partition's queue.

        `position` moves past these records, and past any transaction markers among them.
        """
        queue = self._queues[name]
        taken: list[Batch] = []
        records, least = 0, queue.size - TAKE_BYTES
        while queue.runs and records < TAKE_RECORDS and queue.size > least:
            try:
                batch, queue.position, rest = next_batch(queue.runs[0], self._limit)
            except ClientError as error:
                if taken:
                    break  # the next call raises it
                raise StreamsError(f"Cannot read: {error}") from error
            queue.size -= queue.runs.popleft().size
            self._resized[name] = None
            if rest is not None:
                queue.runs.appendleft(rest)
                queue.size += rest.size
            if count := len(batch):
                taken.append(batch)
                records += count
        return taken

    @property
    def must_poll(self) -> bool:
        """Whether `take` may have made room in a paused queue, or `forget_end` needs a fetch."""
        return self._forgot or any(self._queues[name].paused for name in self._resized)

    @property
    def has_lost(self) -> bool:
        """Whether any position is no longer in its log."""
        return bool(self._core.out_of_range)

    def has_queued(self, name: TopicPartition) -> bool:
        """Whether `take` would move the position."""
        return bool(self._queues[name].runs)

    def position(self, name: TopicPartition) -> int:
        """Return the offset after the last batch that was taken."""
        return self._queues[name].position

    def lag(self, name: TopicPartition) -> int | None:
        """Return the number of readable offsets after the position, or None before a response."""
        end = self._core.readable_end(name)
        return None if end < 0 else max(end - self._queues[name].position, 0)

    def out_of_range(self, name: TopicPartition) -> Lost | None:
        """Return the details if the position is no longer in the log, and otherwise None.

        The result is None until the queue is empty. `seek` clears the condition.
        """
        return None if self._queues[name].runs else self._core.out_of_range.get(name)

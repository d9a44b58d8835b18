"""Fetched batches in one queue per partition, so that a slow partition does not block the others.

`Consumer.process` uses this in the application's thread, instead of `RecordReader`.
"""

from collections import deque
from collections.abc import Container, Iterator
from typing import NamedTuple

from barnabas.client.consumer.engine import Engine
from barnabas.client.consumer.prefetch import Delivery
from barnabas.client.consumer.records import Batch, Event, next_batch
from barnabas.client.consumer.subscription_state import AssignedPartition
from barnabas.wire.partitions import TopicPartition


class TakenRecords(NamedTuple):
    """Records that were just taken from a partition's queue."""

    assigned: AssignedPartition
    start: int
    """The partition's position before these records."""
    events: list[Event]
    reached: int
    """The partition's position after these records."""


class _Open(NamedTuple):
    assigned: AssignedPartition
    token: object
    batch: Batch
    end: int


class PartitionQueues:
    """The queues of all partitions, filled from `Engine.ready`."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._limit = engine.config.max_inflated_batch_bytes
        self._queues: dict[TopicPartition, deque[Delivery]] = {}
        self._open: dict[TopicPartition, _Open] = {}
        self._nbytes: dict[TopicPartition, int] = {}

    def sort(self) -> None:
        """Move the engine's ready runs to their partitions' queues."""
        prefetch = self._engine.prefetch
        while prefetch.ready:
            delivery = prefetch.ready.popleft()
            name, size = delivery.assigned.name, delivery.run.size
            prefetch.taken_bytes += size
            self._nbytes[name] = self._nbytes.get(name, 0) + size
            self._queues.setdefault(name, deque()).append(delivery)

    def nbytes_waiting(self, held: Container[TopicPartition]) -> int:
        """Return the fetched size of the queued batches.

        Partitions that are paused, or whose fetching is suspended (`held`), are not counted.
        """
        paused = {
            name
            for name, assigned in list(self._engine.subscriptions.held.items())
            if assigned.paused
        }
        return sum(n for name, n in self._nbytes.items() if name not in held and name not in paused)

    def names(self) -> list[TopicPartition]:
        """Return the partitions that have queued records."""
        return list({**self._queues, **self._open})

    def take(self, name: TopicPartition, limit: int) -> Iterator[TakenRecords]:
        """Yield up to `limit` records of a partition, and advance its position.

        Raises `ClientError` for a damaged batch. The batch stays queued, so every call raises
        again.
        """
        current = self._engine.subscriptions.held.get(name)
        while limit > 0 and not (current is not None and current.paused):
            piece = self._open.pop(name, None) or self._next(name)
            if piece is None:
                return
            assigned, token, batch, end = piece
            start = assigned.position
            first = batch.index(start)
            part = batch.cut(first, first + limit)
            whole = first + limit >= len(batch)
            reached = end if whole else part.next_offset
            if not assigned.give(token, reached):
                continue
            if not whole:
                self._open[name] = piece
            limit -= len(part)
            self._engine.subscriptions.counters.taken += len(part)
            yield TakenRecords(assigned, start, part.events() if len(part) else [], reached)

    def _next(self, name: TopicPartition) -> _Open | None:
        queue = self._queues.get(name)
        while queue:
            first = queue[0]
            assigned, run = first.assigned, first.run
            if assigned.token is not first.token:
                self._nbytes[name] -= queue.popleft().run.size
                continue
            batch, end, rest = next_batch(run, self._limit)
            assigned.leader_epoch = run.leader_epoch
            if rest is None:
                self._nbytes[name] -= queue.popleft().run.size
            else:
                self._nbytes[name] -= run.size - rest.size
                first.run = rest
            return _Open(assigned, first.token, batch, end)
        self._queues.pop(name, None)
        self._nbytes.pop(name, None)
        return None

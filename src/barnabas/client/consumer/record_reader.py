"""Returns prefetched records to the application, and tracks which of them are processed.

All methods run in the application's thread, one caller at a time, and never wait. A record counts
as processed when the application requests the next one.

Batches are taken from `Engine.ready`, and decoded one at a time. In this file a piece is the
decoded batch that is being returned. Each batch carries a token, the marker object that its
partition had when the batch was queued. A seek or a revocation changes the partition's token, and
batches with the old one are discarded (see `subscription_state.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, TypeAlias

from barnabas.client.consumer.engine import Delivery, Engine
from barnabas.client.consumer.records import Batch, Event
from barnabas.client.consumer.subscription_state import AssignedPartition, CommitRefused
from barnabas.client.consumer.unpacking import decoded

Decode: TypeAlias = Callable[[Event], Event[Any, Any]]


class DecodedBatch:
    """A decoded batch. The position of its partition says how much of it was returned."""

    __slots__ = ("assigned", "batch", "end", "token")

    def __init__(self, assigned: AssignedPartition, token: object, batch: Batch, end: int) -> None:
        self.assigned = assigned
        self.token = token
        self.batch = batch
        self.end = end
        """The offset after the batch, even if its last offsets are compacted away."""


class _Backlog:
    """The batches that were fetched for a partition before it was paused."""

    __slots__ = ("deliveries", "dropped", "nbytes", "piece", "token")

    def __init__(self, token: object) -> None:
        self.token = token
        self.piece: DecodedBatch | None = None
        self.deliveries: list[Delivery] = []
        self.nbytes = 0
        self.dropped = False


class RecordReader:
    """Takes batches from the engine and decodes them.

    `soon` runs a callback on the engine's event loop. `decode` applies the deserializers. If it
    raises, the record is not returned, and the position stays at that record.
    """

    def __init__(
        self,
        engine: Engine,
        soon: Callable[[Callable[[], object]], None],
        decode: Decode | None = None,
    ) -> None:
        self._engine = engine
        self._counters = engine.subscriptions.counters
        self._soon = soon
        self._decode = decode
        self._limit = engine.config.max_inflated_batch_bytes
        self._share = engine.config.prefetch_bytes // 4
        self._reported_bytes = 0
        self._piece: DecodedBatch | None = None
        self._paused: dict[AssignedPartition, _Backlog] = {}
        self._touched: list[AssignedPartition] = []
        self.before_delivery: Callable[[AssignedPartition], None] | None = None
        """A hook that is called before records are returned, to track which thread has them.

        `one_by_one` does not call it for the events that it returns.
        """

    def finish(self) -> None:
        """Mark all returned records as processed."""
        for assigned in self._touched:
            assigned.finish()  # even if a seek has replaced the token in the meantime
            if assigned.token is None:
                self._soon(self._engine.moved)
        self._touched.clear()

    def give_back(self) -> AssignedPartition | None:
        """Arrange for the last event of `one_by_one` to be returned again, as it is unfinished.

        The result is None on success. If the event cannot be delivered again, commits stop before
        it, and the result is the event's partition. See `AssignedPartition.give_back`.
        """
        piece = self._piece
        return None if piece is None or piece.assigned.give_back(piece.token) else piece.assigned

    def check_owned(self) -> None:
        """Raises `CommitRefused` if a returned record belongs to a partition that was lost."""
        lost = {assigned.name for assigned in self._touched if assigned.gone}
        if lost:
            raise CommitRefused(lost)

    def idle(self) -> None:
        """Count skipped records as processed, and let the engine fetch more.

        Call this when no record is ready.
        """
        self.finish()
        self._soon(self._engine.fill)

    def _give(self, assigned: AssignedPartition, token: object, end: int) -> bool:
        """Advance the position to `end`. Returns False after a seek, a rewind or a revocation."""
        if self.before_delivery is not None:
            self.before_delivery(assigned)
        if not assigned.give(token, end):
            return False
        self._touched.append(assigned)
        return True

    def _next(self) -> DecodedBatch | None:
        """Return the batch that has the next records, or None.

        Raises `ClientError` if that batch is damaged.
        """
        while True:
            piece = self._piece
            if piece is not None:
                if piece.assigned.token is piece.token and piece.assigned.position < piece.end:
                    if not piece.assigned.paused:
                        return piece
                    self._backlog(piece.assigned, piece.token).piece = piece
                self._piece = None
            if not self._paused or not self._restore_resumed():
                return self._decode_next()

    def _decode_next(self) -> DecodedBatch | None:
        ready = self._engine.ready
        while ready:
            assigned, token, batch = ready[0]
            if assigned.token is not token:
                self._pop()
            elif assigned.paused or assigned in self._paused:
                self._set_aside(ready[0])
                self._pop()
            elif not batch.visible:
                self._pop()
                assigned.leader_epoch = batch.header.leader_epoch
                self._give(assigned, token, batch.header.next_offset)
            else:
                made = decoded(batch, self._limit)
                self._pop()
                assigned.leader_epoch = batch.header.leader_epoch
                if len(made):
                    self._piece = DecodedBatch(assigned, token, made, batch.header.next_offset)
                    return self._piece
                self._give(assigned, token, batch.header.next_offset)
        return None

    @property
    def resumed(self) -> bool:
        """Whether a partition whose records were set aside is no longer paused."""
        return any(not assigned.paused for assigned in self._paused)

    def _backlog(self, assigned: AssignedPartition, token: object) -> _Backlog:
        backlog = self._paused.get(assigned)
        if backlog is None or backlog.token is not token:
            backlog = self._paused[assigned] = _Backlog(token)
        return backlog

    def _set_aside(self, delivery: Delivery) -> None:
        """Keep a batch of a paused partition until the partition is resumed.

        If the kept batches exceed `prefetch.bytes` in total, this partition's batches are
        discarded, to be fetched again.
        """
        backlog = self._backlog(delivery.assigned, delivery.token)
        backlog.deliveries.append(delivery)
        backlog.nbytes += delivery.batch.header.size
        kept = sum(each.nbytes for each in self._paused.values() if not each.dropped)
        if kept > self._engine.config.prefetch_bytes and not backlog.dropped:
            backlog.dropped = True
            self._soon(partial(self._engine.refetch, [delivery.assigned]))

    def _restore_resumed(self) -> bool:
        """Put the kept batches of one resumed partition back at the front of the queue.

        Returns False if no partition with kept batches has been resumed.
        """
        for assigned, backlog in list(self._paused.items()):
            if assigned.token is not backlog.token:
                del self._paused[assigned]
            elif not assigned.paused:
                del self._paused[assigned]
                self._piece = backlog.piece
                self._engine.ready.extendleft(reversed(backlog.deliveries))
                self._engine.taken_bytes -= backlog.nbytes
                self._reported_bytes = min(self._reported_bytes, self._engine.taken_bytes)
                return True
        return False

    def _pop(self) -> None:
        engine = self._engine
        engine.taken_bytes += engine.ready.popleft().batch.header.size
        if engine.taken_bytes - self._reported_bytes >= self._share:
            self._reported_bytes = engine.taken_bytes
            self._soon(engine.fill)

    def take_batch(self, limit: int | None = None) -> Batch | None:
        """Return at most `limit` records of one partition, or None if none are ready.

        Raises `ClientError` for damaged data. Every call raises it again, until a seek or a
        revocation discards the batch.
        """
        part = self._take_part(limit)
        if part is not None:
            self._counters.taken += len(part)
        return part

    def _take_part(self, limit: int | None) -> Batch | None:
        while (piece := self._next()) is not None:
            assigned, batch = piece.assigned, piece.batch
            start = batch.index(assigned.position)
            part = batch.cut(start, None if limit is None else start + limit)
            whole = limit is None or start + limit >= len(batch)
            if self._give(assigned, piece.token, piece.end if whole else part.next_offset):
                return part
        return None

    def take(self, limit: int) -> list[Event[Any, Any]]:
        """Return at most `limit` events.

        Raises `ClientError` for damaged data, and the errors of `decode`. If good events precede
        the error, they are returned, and the next call raises it.
        """
        events: list[Event[Any, Any]] = []
        while len(events) < limit:
            try:
                part = self._take_part(limit - len(events))
                if part is None:
                    break
                if self._decode is None:
                    events += part.events()
                else:
                    self._decoded(part, self._decode, events)
            except Exception:
                if events:
                    break  # the next call raises it
                raise
        self._counters.taken += len(events)
        return events

    def _decoded(self, part: Batch, decode: Decode, into: list[Event[Any, Any]]) -> None:
        """Deserialize the records of the batch `part`, and append them to the list `into`.

        If a record fails, the position is moved back to that record.
        """
        for event in part.events():
            try:
                into.append(decode(event))
            except Exception:
                assert self._piece is not None
                self._piece.assigned.take_back(self._piece.token, event.offset)
                raise

    def has_next(self) -> bool:
        """Whether a record is ready. Raises `ClientError` for damaged data."""
        return self._next() is not None

    def has_at_least(self, wanted: int) -> bool:
        """Whether `wanted` records are ready.

        Also True if waiting is pointless, because the prefetch queue is full or an error is queued.
        """
        engine, piece = self._engine, self._next()
        if piece is not None:
            wanted -= len(piece.batch) - piece.batch.index(piece.assigned.position)
        for assigned, token, batch in list(engine.ready):
            if wanted <= 0:
                break
            if assigned.token is token and batch.visible and not assigned.paused:
                wanted -= min(batch.header.records_count, batch.header.next_offset - batch.first)
        return wanted <= 0 or engine.is_full or bool(engine.errors)

    def one_by_one(self) -> Iterator[Event[Any, Any]]:
        """Iterate over the next batch. Requesting an event marks the previous one as processed.

        If the iterator is dropped, a new one continues after its last event. Call `finish`
        afterwards, to mark the last event as processed.
        """
        piece = self._next()
        if piece is None:
            return iter(())
        assigned, token, batch = piece.assigned, piece.token, piece.batch
        rest = batch.cut(batch.index(assigned.position))
        self._touched.append(assigned)
        events: Iterator[Event[Any, Any]] = rest.each()
        if self._decode is not None:
            events = map(self._decode, events)
        return assigned.iterate(token, events, rest.offsets, piece.end)

"""Returns prefetched records to the application, and tracks which of them are processed.

All methods run in the application's thread, one caller at a time, and never wait. A record counts
as processed when the application requests the next one.

Runs are taken from `Prefetch.ready`, and unpacked one at a time. Each carries a token, the marker
object that its partition had when the run was queued. A seek or a revocation changes the partition's
token, and runs with the old one are discarded (see `subscription_state.py`).
"""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import Any, TypeAlias

from barnabas.client.consumer.engine import Engine
from barnabas.client.consumer.prefetch import Delivery, Prefetch
from barnabas.client.consumer.records import Batch, Event
from barnabas.client.consumer.subscription_state import AssignedPartition, CommitRefused
from barnabas.client.fetching.runs import Run
from barnabas.records.kernels.receiving import Events, Unpacked

Decode: TypeAlias = Callable[[Event], Event[Any, Any]]


class _Piece:
    """Unpacked records of one run. The partition's position marks the next one to return."""

    def __init__(self, delivery: Delivery, unpacked: Unpacked) -> None:
        self.assigned = delivery.assigned
        self.token = delivery.token
        self.time_type = delivery.run.time_type
        self.unpacked = unpacked
        self.records = unpacked.records
        self.count: int = self.records.count
        self.end: int = unpacked.next_offset
        """The offset after the last batch, even if its last offsets are hidden or compacted away."""
        self.start = 0
        """The index in `records` of the next record to return. `RecordReader._next` sets it."""

    def events(self, end: int) -> Iterator[Event]:
        """The events from `start` up to `end`."""
        # `islice` stops before `Events` raises, which would cost as much as several records.
        events = Events(self.records, Event, self.assigned.name, self.start, end)
        return islice(events, end - self.start)


class _Backlog:
    """The batches that were fetched for a partition before it was paused."""

    def __init__(self, token: object) -> None:
        self.token = token
        self.piece: _Piece | None = None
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
        self._prefetch: Prefetch = engine.prefetch
        self._counters = engine.subscriptions.counters
        self._soon = soon
        self._decode = decode
        self._limit = engine.config.max_inflated_batch_bytes
        self._share: int = engine.config.prefetch_bytes // 4
        self._reported_bytes = 0
        self._piece: _Piece | None = None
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
        if self._prefetch.awaits_application:
            self._soon(self._prefetch.fill)

    def _give(self, assigned: AssignedPartition, token: object, end: int) -> bool:
        """Advance the position to `end`. Returns False after a seek, a rewind or a revocation."""
        if self.before_delivery is not None:
            self.before_delivery(assigned)
        if not assigned.give(token, end):
            return False
        self._touched.append(assigned)
        return True

    def _next(self) -> _Piece | None:
        """Return the piece that has the next records, or None.

        Raises `ClientError` if the next batch is damaged.
        """
        while True:
            piece = self._piece
            if piece is not None:
                assigned, position = piece.assigned, piece.assigned.position
                if assigned.token is piece.token and position < piece.end:
                    piece.start = piece.records.find(position)
                    if assigned.paused:
                        self._backlog(assigned, piece.token).piece = piece
                    elif piece.start < piece.count:
                        return piece
                    else:
                        self._give(assigned, piece.token, piece.end)
                self._piece = None
            if not (self._paused and self._restore_resumed()) and not self._unpack_next():
                return None

    def _unpack_next(self) -> bool:
        ready = self._prefetch.ready
        while ready:
            delivery = ready[0]
            assigned, run = delivery.assigned, delivery.run
            if assigned.token is not delivery.token:
                self._pop(delivery, None)
            elif assigned.paused or assigned in self._paused:
                self._set_aside(delivery)
                self._pop(delivery, None)
            else:
                unpacked = run.unpack(self._limit)
                self._piece = _Piece(delivery, unpacked)
                assigned.leader_epoch = run.leader_epoch
                self._pop(delivery, run.after(unpacked))
                return True
        return False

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
        backlog.nbytes += delivery.run.size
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
                self._prefetch.ready.extendleft(reversed(backlog.deliveries))
                self._prefetch.taken_bytes -= backlog.nbytes
                self._reported_bytes = min(self._reported_bytes, self._prefetch.taken_bytes)
                return True
        return False

    def _pop(self, first: Delivery, rest: Run | None) -> None:
        """Remove the first run from the queue, or replace it by `rest` if some of it is left."""
        prefetch = self._prefetch
        prefetch.taken_bytes += first.run.size - (0 if rest is None else rest.size)
        if rest is None:
            prefetch.ready.popleft()
        else:
            first.run = rest
        if prefetch.taken_bytes - self._reported_bytes >= self._share:
            self._reported_bytes = prefetch.taken_bytes
            self._soon(prefetch.fill)

    def take_batch(self, limit: int | None = None, merge: bool = False) -> Batch | None:
        """Return at most `limit` records of one partition, or None if none are ready.

        Without `merge`, they are from one of the producer's batches. Raises `ClientError` for damaged
        data. Every call raises it again, until a seek or a revocation discards the batch.
        """
        while (piece := self._next()) is not None:
            start = piece.start
            end: int = piece.count if merge else piece.unpacked.batch_end(start)[0]
            if limit is not None:
                end = min(end, start + limit)
            if self._give_up_to(piece, end):
                self._counters.taken += end - start
                offset = piece.records.offset
                piece.assigned.input.read(offset(start), offset(end - 1) + 1)
                topic, partition = piece.assigned.name
                return Batch(topic, partition, piece.time_type, piece.records.part(start, end))
        return None

    def _give_up_to(self, piece: _Piece, end: int) -> bool:
        count, position = piece.unpacked.batch_end(end - 1)
        if end < count:
            position = piece.records.offset(end - 1) + 1
        return self._give(piece.assigned, piece.token, position)

    def take(self, limit: int) -> list[Event[Any, Any]]:
        """Return at most `limit` events.

        Raises `ClientError` for damaged data, and the errors of `decode`. If good events precede
        the error, they are returned, and the next call raises it.
        """
        events: list[Event[Any, Any]] = []
        while len(events) < limit:
            try:
                piece = self._next()
                if piece is None:
                    break
                end = min(piece.count, piece.start + limit - len(events))
                if not self._give_up_to(piece, end):
                    continue
                if self._decode is None:
                    first = len(events)
                    events.extend(piece.events(end))
                    piece.assigned.input.read(events[first][2], events[-1][2] + 1)
                else:
                    self._decoded(piece, end, self._decode, events)
            except Exception:
                if events:
                    break  # the next call raises it
                raise
        self._counters.taken += len(events)
        return events

    def _decoded(
        self, piece: _Piece, end: int, decode: Decode, into: list[Event[Any, Any]]
    ) -> None:
        """Deserialize the records of a piece up to `end`, and append them to the list `into`.

        If a record fails, the position is moved back to that record.
        """
        for event in piece.events(end):
            try:
                into.append(decode(event))
            except Exception:
                piece.assigned.take_back(piece.token, event.offset)
                raise
            piece.assigned.input.read(event.offset, event.offset + 1)

    def has_next(self) -> bool:
        """Whether a record is ready. Raises `ClientError` for damaged data."""
        return self._next() is not None

    def has_at_least(self, wanted: int) -> bool:
        """Whether `wanted` records are ready.

        Also True if waiting is pointless, because the prefetch queue is full or an error is queued.
        """
        if (piece := self._next()) is not None:
            wanted -= piece.count - piece.start
        for delivery in list(self._prefetch.ready):
            if wanted <= 0:
                break
            if delivery.assigned.token is delivery.token and not delivery.assigned.paused:
                wanted -= delivery.run.count
        return wanted <= 0 or self._prefetch.is_full or bool(self._engine.errors)

    @property
    def has_news(self) -> bool:
        """Whether there may be records or errors to take. Any thread may read this."""
        if self._prefetch.ready or self._piece is not None or self._engine.errors:
            return True
        return bool(self._paused) and any(not assigned.paused for assigned in list(self._paused))

    def one_by_one(self) -> Iterator[Event[Any, Any]]:
        """Iterate over the next piece. Requesting an event marks the previous one as processed.

        If the iterator is dropped, a new one continues after its last event. Call `finish`
        afterwards, to mark the last event as processed.
        """
        piece = self._next()
        if piece is None:
            return iter(())
        self._touched.append(piece.assigned)
        events: Iterator[Event[Any, Any]] = piece.events(piece.count)
        if self._decode is not None:
            events = map(self._decode, events)
        count, after = piece.count - piece.start, piece.unpacked.position_after
        return piece.assigned.iterate(
            piece.token, events, piece.start, count, after, piece.records.offset
        )

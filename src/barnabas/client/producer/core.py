"""The producer's state machine: which batches are sent, to which node, and in which order.

It uses no socket and no clock. The rules follow KIP-98, KIP-480 and Kafka's own producer. A batch
(`ProducerBatch.state`) moves as follows:

  from       event                                             to
  OPEN       it is full, has lingered, or is flushed           READY
  READY      `drain` sends it, with the next sequence number   IN_FLIGHT
  IN_FLIGHT  the broker acknowledges it                        DONE
  IN_FLIGHT  a retriable error, a sequence error, no response  WAITING
  IN_FLIGHT  any other error, or no retries or time are left   DONE, failed
  IN_FLIGHT  it is too large, and has several records          CUT; its parts are WAITING
  WAITING    its backoff is over, and `drain` sends it again   IN_FLIGHT
  WAITING    the sequences restart, and it is in no log        READY

A batch that is not in flight also fails when `delivery.timeout.ms` has passed.

Ordering. A request has at most one batch per partition, and a node has at most `max_in_flight`
requests. With idempotence, a partition's batches have consecutive sequence numbers under one
producer id and epoch, and the broker appends them only in that order. After a failed attempt the
partition sends one batch at a time, oldest first, until no batch waits for a retry.

Unknown outcomes. After a timeout, a lost connection or an error in `_MAYBE_WRITTEN`, the batch may
or may not be in the log, and `maybe_written` is set. Such a batch is retried with the same sequence
number, so that the broker can recognise a duplicate, or it fails. It never gets a new sequence
number, because it could then be stored twice. If it fails, `DeliveryFailed.maybe_written` reports
the doubt to the application.

Gaps. A batch that fails leaves a gap in the sequence numbers, and the broker refuses the batches
after the gap. The partition then restarts at sequence 0 with a newer epoch (KIP-360), once nothing
of the old epoch is in flight. Batches that no broker can have stored are renumbered, and those that
may have been written fail (see `_settle`). A transactional producer can't bump its epoch locally,
so a gap fails its transaction.

Splitting. A batch that is too large for the broker is split (KIP-126). The parts take over its
position in the queue and its sequence numbers, and the split does not count as an attempt. A single
record that is too large fails.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from barnabas.client.config import ProducerConfig
from barnabas.client.counters import ProducerCounters
from barnabas.client.errors import DeliveryFailed
from barnabas.client.producer.accumulator import NEVER, Accumulator
from barnabas.client.producer.batches import NO_IDENTITY, BatchState, Identity, ProducerBatch
from barnabas.client.producer.splitting import split
from barnabas.client.producer.transaction_core import TransactionCore
from barnabas.records.batch import HEADER_SIZE
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

_MAX_SEQUENCE: Final = 0x7FFFFFFF
_LAST_EPOCH: Final = 0x7FFF - 1
_SEQUENCE_LOST: Final = frozenset(
    {
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.UNKNOWN_PRODUCER_ID,
        ErrorCode.INVALID_PRODUCER_EPOCH,
    }
)
_MAYBE_WRITTEN: Final = frozenset(
    {
        ErrorCode.UNKNOWN_SERVER_ERROR,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.KAFKA_STORAGE_ERROR,
    }
)
"""Errors after which the batch may be in the log nevertheless.

A deposed leader returns NOT_LEADER_OR_FOLLOWER even for a batch that it appended, and the new
leader may have replicated that batch.
"""

_TOO_LARGE: Final = frozenset({ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE})
"""Errors for a batch that exceeds the topic's max.message.bytes or segment.bytes."""
_INVALID_BATCH: Final = frozenset(
    {ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.INVALID_RECORD, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE}
)
"""Errors about a batch's content. Any other broker would have refused the batch too.

The refused batch therefore cannot be in any log, and neither can the batches that follow it in the
sequence.
"""


class _Queue:
    """The unfinished batches of one partition, and the state of its sequence numbers.

    `sent` has the batches that are in flight or wait for a retry, in sequence order. `fresh` has
    the later batches, which get their sequence numbers when they are sent.

    `start_over` means that the sequences must restart at 0 before the next fresh batch is sent.
    `identity` is the producer id and epoch of the current sequences, and `generation` is the value
    that `ProducerCore._generation` had when they started.
    """

    def __init__(self, *, start_over: bool) -> None:
        self.fresh: deque[ProducerBatch] = deque()
        self.sent: deque[ProducerBatch] = deque()
        self.in_flight = 0
        self.generation = 0
        self.identity = NO_IDENTITY
        self.next_sequence = -1
        #: Whether the broker has acknowledged a batch of the current sequences. From then on it
        #: knows the producer id, and refuses batches that are out of order.
        self.proven = False
        #: Whether the batch before `sent[0]` was refused for its content. That batch is in no log,
        #: so `sent[0]` can't be in one either.
        self.refused = False
        self.start_over = start_over
        #: Whether the topic was recreated without this partition.
        self.orphaned = False
        #: Whether a batch was acknowledged ahead of an older batch. It is cleared once `sent` is
        #: empty.
        self.overtaken = False


class ProducerCore:
    """The state of a producer: its queues of batches, its producer id and its requests in flight.

    The sender appends records to `records`, calls `drain` for the batches to send, and reports each
    result with `acknowledged` or `failed`. After each call it checks `wants_identity` and
    `stale_topics`, through which the core requests a producer id and fresh metadata.

    `settled` is called with each finished batch. `below(n)` returns a random integer in [0, n).
    `now` is always monotonic time in milliseconds.
    """

    def __init__(
        self,
        config: ProducerConfig,
        below: Callable[[int], int],
        settled: Callable[[ProducerBatch], object] | None = None,
        transaction: TransactionCore | None = None,
        counters: ProducerCounters | None = None,
    ) -> None:
        self.counters = counters or ProducerCounters()
        self._transaction = transaction
        self._config = config
        self._below = below
        self._settled = settled
        self.records = Accumulator(config, below, self._begun, self._waiting)
        self._queues: dict[TopicPartition, _Queue] = {}
        self._active: dict[TopicPartition, _Queue] = {}
        self._identity = NO_IDENTITY
        self._generation = 0
        self._turn = 0
        self._in_flight: dict[int, int] = {}
        self.wants_identity = False
        self.stale_topics: set[str] = set()

    def _begun(self, batch: ProducerBatch) -> None:
        name = (batch.topic, batch.partition)
        queue = self._queues.get(name)
        if queue is None:
            queue = self._queues[name] = _Queue(start_over=self._config.enable_idempotence)
        queue.fresh.append(batch)
        self._active[name] = queue

    def _waiting(self, topic: str, partitions: Sequence[int]) -> Sequence[int]:
        """Return the number of unfinished batches of each of these partitions."""
        queues = self._active
        found: list[int] = []
        for partition in partitions:
            queue = queues.get((topic, partition))
            found.append(0 if queue is None else len(queue.fresh) + len(queue.sent))
        return found

    def close_batches(self) -> None:
        """Close all open batches, so that they are sent without waiting for `linger.ms`."""
        self.records.close_all()

    def close_lingered(self, now: int) -> None:
        """Close the batches that `drain` would close, so that their compression can start first."""
        for queue in self._active.values():
            if queue.fresh and queue.in_flight == len(queue.sent):
                head = queue.fresh[0]
                if head.state is BatchState.OPEN and self._has_lingered(head, now):
                    self.records.shut(head)

    def _has_lingered(self, batch: ProducerBatch, now: int) -> bool:
        return now >= batch.due_ms or self.records.full

    def unfinished(self) -> list[ProducerBatch]:
        """Return the unfinished batches, in no particular order.

        For each part of a split batch, the list has the original batch instead.
        """
        return [batch.root for batch in self._queued()]

    def _queued(self) -> list[ProducerBatch]:
        return [batch for queue in self._active.values() for batch in (*queue.sent, *queue.fresh)]

    def abandon(self, error: Exception) -> None:
        """Fail all batches, including those in flight, because the producer has stopped."""
        self.records.close_all()
        for batch in self._queued():
            self._release(batch, error)
        self._queues.clear()
        self._active.clear()

    def has_batches(self, topic: str) -> bool:
        """Whether any records for this topic are queued or in flight."""
        return any(n[0] == topic and bool(q.sent or q.fresh) for n, q in self._active.items())

    def topic_recreated(self, topic: str, partitions: int) -> None:
        """Handle a topic that was recreated. Its brokers know none of this producer's sequences."""
        for name, queue in list(self._queues.items()):
            if name[0] == topic:
                queue.proven = False
                queue.orphaned = name[1] >= partitions
                if queue.orphaned and not (queue.sent or queue.fresh):
                    del self._queues[name]

    def cluster_replaced(self) -> None:
        """Drop the producer id, because a different cluster responds at the same address.

        That cluster may assign the same id to another producer.
        """
        if self._config.enable_idempotence and self._transaction is None:
            self._identity = NO_IDENTITY
            for queue in self._queues.values():
                queue.start_over = True

    def _relocate(self, name: TopicPartition, queue: _Queue) -> None:
        """Move the batches of a partition that no longer exists to partition 0.

        A batch fails instead if a key or the caller chose the partition of any of its records. In
        another partition those records would be out of order.
        """
        del self._queues[name], self._active[name]
        for batch in (*queue.sent, *queue.fresh):
            if batch.state is BatchState.OPEN:
                self.records.shut(batch)
            if batch.root.content.pinned:
                what = f"{name[0]} was created again, without partition {name[1]}"
                self._release(batch, KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, what))
            else:
                batch.partition, batch.state, batch.maybe_written = 0, BatchState.READY, False
                self._begun(batch)

    # -- transactions --

    @property
    def identity(self) -> Identity:
        """The producer id and epoch in use."""
        return self._identity

    def restart(self, producer_id: int, epoch: int) -> None:
        """Restart all sequences with a new epoch. No batch may be unfinished."""
        self._queues.clear()
        self._active.clear()
        self.identified(producer_id, epoch)

    def drop_unsent(self, error: Exception) -> None:
        """Fail all batches that are not in flight, because the transaction failed or is aborted."""
        self.records.close_all()
        for queue in self._active.values():
            for batch in [*queue.sent, *queue.fresh]:
                if batch.state is not BatchState.IN_FLIGHT:
                    (queue.sent if batch in queue.sent else queue.fresh).remove(batch)
                    self._release(batch, error)

    # -- sending --

    def identified(self, producer_id: int, epoch: int) -> None:
        """Adopt a new producer id or epoch. Each partition uses it when its sequences next restart."""
        self._identity = Identity(producer_id, epoch)
        self._generation += 1
        self.wants_identity = False

    def drain(self, leader: Callable[[str, int], int], now: int) -> dict[int, list[ProducerBatch]]:
        """Return the batches to send, as one list (one request) per node, and mark them in flight.

        `leader(topic, partition)` returns the leader's node id, or -1 if it is unknown.
        """
        calls: dict[int, list[ProducerBatch]] = {}
        sizes: dict[int, int] = {}
        if now >= self.records.due_ms:
            self.records.due_ms = NEVER
        for name, queue in list(self._active.items()):
            if queue.orphaned and not queue.in_flight and self._queues.get(name) is queue:
                self._relocate(name, queue)
        for name, queue in self._in_turn():
            self._expire(queue, now)
            batch = self._next(queue, now)
            if batch is None:
                continue
            node = leader(*name)
            if node < 0:
                self.stale_topics.add(name[0])
                continue
            if self._in_flight.get(node, 0) >= self._config.max_in_flight:
                continue
            size = sizes.get(node, 0) + batch.size
            if node in calls and size > self._config.max_request_size:
                continue
            sizes[node] = size
            calls.setdefault(node, []).append(batch)
            self._take(queue, batch)
            batch.node = node
        for node in calls:
            self._in_flight[node] = self._in_flight.get(node, 0) + 1
        return calls

    def _in_turn(self) -> list[tuple[TopicPartition, _Queue]]:
        """Return the partitions that have batches. The first one rotates, so that none starves."""
        items = [(name, queue) for name, queue in self._active.items() if queue.sent or queue.fresh]
        if len(items) < len(self._active):
            self._active = dict(items)
        if len(items) < 2:
            return items
        self._turn = (self._turn + 1) % len(items)
        return items[self._turn :] + items[: self._turn]

    def _next(self, queue: _Queue, now: int) -> ProducerBatch | None:
        """Return the partition's next batch if it may be sent, and otherwise None."""
        if queue.in_flight < len(queue.sent):
            # A batch is waiting for a retry. Retries are sent one at a time, oldest first.
            head = queue.sent[0]
            return head if not queue.in_flight and head.retry_ms <= now else None
        if not queue.fresh:
            return None
        head = queue.fresh[0]
        if head.state is BatchState.OPEN:
            if not self._has_lingered(head, now):
                return None
            self.records.shut(head)
        if head.retry_ms > now or head.packing:
            return None
        if self._transaction is not None and not self._transaction.may_send(
            (head.topic, head.partition)
        ):
            return None
        if queue.start_over and not self._renew(queue):
            return None
        if self._config.enable_idempotence and queue.in_flight and not queue.proven:
            # Send one batch at a time until the broker has acknowledged one. A broker accepts any
            # first sequence number from a producer that it doesn't know. If it refused the first
            # batch and accepted the second, they would be reordered.
            return None
        if queue.overtaken and queue.sent:
            # A broker remembers only a producer's last five batches. Send no more, so that it still
            # recognises a retry of the oldest unfinished batch.
            return None
        queue.overtaken = False
        return head

    def _renew(self, queue: _Queue) -> bool:
        """Restart a partition's sequences at 0. Returns False if that is not possible yet.

        The epoch is bumped locally (KIP-360). A request to a broker is needed only for the first
        producer id, and when the epochs run out.
        """
        if queue.sent:
            return False
        if queue.generation == self._generation or self._identity.producer_id < 0:
            if self._transaction is not None:
                return False  # a gap in the sequences means that the transaction has failed
            producer_id, epoch = self._identity
            if producer_id < 0 or epoch >= _LAST_EPOCH:
                self.wants_identity = True
                return False
            self.identified(producer_id, epoch + 1)
        queue.generation = self._generation
        queue.identity = self._identity
        queue.next_sequence = 0
        queue.proven = queue.refused = False
        queue.start_over = False
        return True

    def _take(self, queue: _Queue, batch: ProducerBatch) -> None:
        """Mark a batch as in flight. A fresh batch gets the next sequence number."""
        if batch.state is BatchState.READY:
            queue.fresh.popleft()
            queue.sent.append(batch)
            self._stamp(batch, queue.identity, queue.next_sequence)
            if self._config.enable_idempotence:
                queue.next_sequence = (queue.next_sequence + batch.count) & _MAX_SEQUENCE
        if batch.attempts:
            self.counters.retried += batch.count
        batch.state = BatchState.IN_FLIGHT
        batch.attempts += 1
        queue.in_flight += 1

    def _stamp(self, batch: ProducerBatch, identity: Identity, sequence: int) -> None:
        batch.stamp(
            self._config.compression,
            self._config.compression_level,
            identity,
            sequence,
            transactional=self._transaction is not None,
        )

    def wait_ms(self, now: int) -> int | None:
        """Return the time until the next linger, backoff or delivery timeout ends; None if none."""
        moments: list[int] = []
        for queue in self._active.values():
            if queue.sent and queue.in_flight < len(queue.sent):
                moments.append(max(queue.sent[0].retry_ms, now))
                moments.append(queue.sent[0].deadline_ms)
            elif queue.fresh:
                head = queue.fresh[0]
                moments.append(
                    max(head.retry_ms, head.due_ms if head.state is BatchState.OPEN else 0)
                )
                moments.append(head.deadline_ms)
        later = [moment for moment in moments if moment > now]
        return min(later) - now if later else None

    # -- outcomes --

    @property
    def requests_in_flight(self) -> int:
        """The number of Produce requests in flight. Any thread may read it."""
        return sum(self._in_flight.copy().values())

    def in_flight_to(self, node: int) -> list[ProducerBatch]:
        """Return the batches that wait for this node's connection or response."""
        sent = [each for each in self._queued() if each.state is BatchState.IN_FLIGHT]
        return [each for each in sent if each.node == node]

    def request_done(self, node: int) -> None:
        """Record that a request to `node` has ended. Report the result of its batches next."""
        self._in_flight[node] -= 1

    def acknowledged(self, batch: ProducerBatch, base_offset: int, log_append_time: int) -> None:
        """Finish a batch that the broker has acknowledged, unless `abandon` has failed it already."""
        if batch.done:
            return
        batch.base_offset = base_offset
        batch.log_append_time = log_append_time
        queue = self._queues[batch.topic, batch.partition]
        queue.in_flight -= 1
        queue.proven, queue.refused = True, False
        if queue.sent[0] is not batch:
            queue.overtaken = True
        self._finish(queue, batch, None)
        self._settle(queue)

    def failed(
        self, batch: ProducerBatch, error: Exception, now: int, *, moved: bool = False
    ) -> None:
        """Handle a failed attempt: retry the batch, split it or fail it.

        A `KafkaError` is the broker's response. Any other error means that there was no response.
        `moved` means that the response named a new leader, so the retry needs no backoff (KIP-951).
        A batch that `abandon` has already failed is ignored.
        """
        if batch.done:
            return
        queue = self._queues[batch.topic, batch.partition]
        queue.in_flight -= 1
        batch.last_error = error
        code = error.code if isinstance(error, KafkaError) else ErrorCode.NETWORK_EXCEPTION
        if code in _MAYBE_WRITTEN:
            batch.maybe_written = True
        if code.refreshes_metadata and not moved:
            self.stale_topics.add(batch.topic)
        if self._transaction is not None and self._transaction.aborting:
            self._give_up(queue, batch, error)
        elif code in _TOO_LARGE and batch.count > 1:
            self.records.too_large(batch)
            self._cut(queue, batch, now)
        elif code in _SEQUENCE_LOST and self._config.enable_idempotence:
            self._sequence_lost(queue, batch, error)
        elif code.retriable and now < batch.deadline_ms and batch.attempts <= self._config.retries:
            self._repeat(batch, now, moved)
        else:
            queue.refused |= code in _INVALID_BATCH and queue.sent[0] is batch
            if code.retriable or batch.maybe_written:
                error = self._undelivered(batch, "was given up")
            elif code is ErrorCode.MESSAGE_TOO_LARGE:
                error = _too_large(batch, error)
            self._give_up(queue, batch, error)
        self._settle(queue)

    def _repeat(self, batch: ProducerBatch, now: int, at_once: bool) -> None:
        batch.state = BatchState.WAITING
        batch.retry_ms = now
        if not at_once:
            batch.retry_ms += backoff_ms(
                batch.attempts - 1,
                self._config.retry_backoff_ms,
                self._config.retry_backoff_max_ms,
                self._below,
            )

    def _cut(self, queue: _Queue, batch: ProducerBatch, now: int) -> None:
        """Replace a batch that the broker found too large with its parts.

        The parts keep their records' sequences, so a broker that already has the whole batch
        refuses them as out of order.
        """
        parts, place, sequence = split(batch), queue.sent.index(batch), batch.base_sequence
        queue.sent.remove(batch)
        for offset, part in enumerate(parts):
            self._stamp(part, queue.identity, sequence)
            if self._config.enable_idempotence:
                sequence = (sequence + part.count) & _MAX_SEQUENCE
            part.state, part.retry_ms = BatchState.WAITING, now
            queue.sent.insert(place + offset, part)

    def _sequence_lost(self, queue: _Queue, batch: ProducerBatch, error: Exception) -> None:
        """Handle an error that says that the broker expected another sequence number or epoch.

        Only the oldest batch can be the cause, and it makes the sequences restart. A later batch
        got the error because of an earlier one, so it just waits for a retry.
        """
        batch.state = BatchState.WAITING
        if queue.sent[0] is not batch:
            return
        queue.start_over = True
        if queue.refused:
            for each in queue.sent:
                each.maybe_written = False
        if batch.maybe_written:
            self._give_up(queue, batch, self._undelivered(batch, "lost its place in the sequence"))
        elif self._transaction is not None:
            self._give_up(queue, batch, error)

    def _expire(self, queue: _Queue, now: int) -> None:
        """Fail the batches whose delivery timeout has passed, oldest first, unless in flight."""
        while queue.sent and queue.sent[0].deadline_ms <= now:
            batch = queue.sent[0]
            if batch.state is BatchState.IN_FLIGHT:
                return
            self._give_up(queue, batch, self._expired(batch))
        self._settle(queue)
        while queue.fresh and queue.fresh[0].deadline_ms <= now:
            batch = queue.fresh.popleft()
            if batch.state is BatchState.OPEN:
                self.records.shut(batch)
            self._release(batch, self._expired(batch))

    def _expired(self, batch: ProducerBatch) -> DeliveryFailed:
        seconds = self._config.delivery_timeout_ms / 1000
        return self._undelivered(batch, f"was not taken within {seconds:g} s")

    @staticmethod
    def _undelivered(batch: ProducerBatch, what: str) -> DeliveryFailed:
        """Build the error for a failed batch, with the number of attempts and the last error."""
        attempts = f"{batch.attempts} attempt{'' if batch.attempts == 1 else 's'}"
        last = f"; the last: {batch.last_error}" if batch.last_error is not None else ""
        sure = "; a copy may be in the log" if batch.maybe_written else ""
        error = DeliveryFailed(
            f"a batch of {batch.count} for {batch.topic}-{batch.partition} {what}, "
            f"{attempts}{last}{sure}",
            maybe_written=batch.maybe_written,
            attempts=batch.attempts,
        )
        error.__cause__ = batch.last_error
        return error

    def _give_up(self, queue: _Queue, batch: ProducerBatch, error: Exception) -> None:
        """Fail a sent batch. With idempotence this leaves a gap, so the sequences must restart."""
        queue.start_over = self._config.enable_idempotence
        self._finish(queue, batch, error)

    def _finish(self, queue: _Queue, batch: ProducerBatch, error: Exception | None) -> None:
        queue.sent.remove(batch)
        self._release(batch, error)

    def _release(self, batch: ProducerBatch, error: Exception | None) -> None:
        if error is None:
            self.counters.delivered += batch.count
        else:
            self.counters.failed += batch.count
        self.records.released(batch)
        if error is not None and self._transaction is not None:
            self._transaction.failed(error)
        batch.finish(error)
        if self._settled is not None and batch.root.done:
            self._settled(batch.root)

    def _settle(self, queue: _Queue) -> None:
        """Prepare the restart of a partition's sequences after a gap, once nothing is in flight.

        Sent batches that are known to be in no log go back to `fresh` to be renumbered. The others
        fail.

        If the oldest batch may have been written, this does nothing, and that batch is retried
        unchanged. The failed batch before it may be in the log after all, and the response to the
        retry shows whether there really is a gap.
        """
        if not queue.start_over or queue.in_flight or not queue.sent or queue.sent[0].maybe_written:
            return
        for batch in reversed(tuple(queue.sent)):
            if batch.maybe_written:
                failed = self._undelivered(batch, "followed a batch that failed")
                self._finish(queue, batch, failed)
            else:
                queue.sent.remove(batch)
                batch.state = BatchState.READY
                queue.fresh.appendleft(batch)


def _too_large(batch: ProducerBatch, cause: Exception) -> KafkaError:
    error = KafkaError(
        ErrorCode.MESSAGE_TOO_LARGE,
        f"{batch.topic}-{batch.partition} takes no record of {batch.size - HEADER_SIZE} bytes: "
        "raise the topic's max.message.bytes, compress, or send less at once",
    )
    error.__cause__ = cause
    return error

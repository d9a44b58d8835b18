"""One run of a source task: poll the source, convert and produce its records, and commit offsets.

A *run* lasts until the task stops or fails; `task` starts a new one after an error. The new run
resumes at the stored source offsets. The invariant is therefore that an offset is stored only once
every record polled up to it is in Kafka, or has been dropped or skipped as a bad record.

**At least once** (`SourceTask`). The offsets of each poll pass through three stages:

stage         field             entered when
------------  ----------------  ------------------------------------------------------------
sent          `_sent`           the poll's records are handed to the producer (`_send`)
acknowledged  `_acknowledged`   this poll and all earlier ones are acknowledged (`_collect`)
stored        `context.stored`  the offsets are written to the offset store (`_commit`)

Polls leave `_sent` strictly in order, because Kafka may acknowledge a later record before an
earlier one in another partition. A commit happens every `offset.flush.interval.ms`, when the source
requests it, and before the task pauses or ends. It takes these steps:

1. Wait until all bad records are in the dead-letter topic, since they will not be polled again.
2. Store the Kafka offsets at which the records were written. With them, `written.py` can detect
   later that the cluster has lost those records.
3. Write the source offsets to the offset store.
4. Call the source's `commit`, which may now acknowledge or delete the data in the other system.

After a crash, the records since the last commit are sent again.

**Exactly once** (`TransactionalSourceTask`, KIP-618). The records and their source offsets are
written in one transaction, so either both are stored or neither is. `_open` is true while a
transaction is open. `transaction.boundary` decides when it is committed: after each poll, at an
interval, or when the connector says so. An error aborts it.

Two instances of a task must never both commit. So before the source starts, the task has the leader
fence the producers of earlier task configs. It then initialises its producer, which fences the
previous holder of its transactional id. Finally it checks that it has not been replaced itself in
the meantime.
"""

import asyncio
import re
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from itertools import repeat
from typing import Any, Final, Protocol, TypeAlias, runtime_checkable

from barnabas import (
    Admin,
    AdminError,
    BlockingDeliveries,
    BlockingDelivery,
    sync,
)
from barnabas.admin import ConfigResource, ResourceType
from barnabas.client.admin.settings import connection_settings
from barnabas.client.errors import BufferFull, ClientError, RecordTooLarge
from barnabas.connect.connector import Source, SourceContext, SourceOffsets, position_key
from barnabas.connect.errors import ConnectError, DataError, RetriableError, Unavailable
from barnabas.connect.records import Batch, Position, Record
from barnabas.connect.runtime.bad_records import BadRecords
from barnabas.connect.runtime.calls import Caller, in_thread
from barnabas.connect.runtime.connector_config import ConnectorSpec
from barnabas.connect.runtime.pipeline import (
    Encoded,
    Failure,
    Pipeline,
    Step,
    apply_steps,
    as_batches,
)
from barnabas.connect.runtime.task import PAUSED, RESTARTING, RUNNING, TaskRunner
from barnabas.connect.runtime.topics import create_topic, creation_rule
from barnabas.connect.runtime.written import Written
from barnabas.host.clock import monotonic_ms, wall_ms
from barnabas.records.builder import record_size_bound
from barnabas.sync import Producer
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError

IDLE_SECONDS: Final = 0.1
FEW_RECORDS: Final = 8
_MAX_HELD: Final = 1000
"""How many bad records an open transaction holds. More get their dead letters before its commit."""
_PRODUCER: Final = {"batch.size": "262144", "delivery.timeout.ms": str(2**31 - 1)}
_LOOK_UP_SECONDS: Final = 3
"""A longer wait for a topic shows in the task's status."""
_RECORD_ERRORS: Final = (
    ErrorCode.MESSAGE_TOO_LARGE,
    ErrorCode.RECORD_LIST_TOO_LARGE,
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TIMESTAMP,
    ErrorCode.INVALID_TOPIC_EXCEPTION,
)
_log = get_logger("barnabas.connect")
_TOPIC: Final = re.compile(r"(?!\.\.?$)[A-Za-z0-9._-]{1,249}")
Positions: TypeAlias = dict[tuple[tuple[str, Any], ...], tuple[Position, Position | None]]
_Delivery: TypeAlias = BlockingDelivery | BlockingDeliveries
_Deliveries: TypeAlias = list[tuple[_Delivery, Record | None]]


@runtime_checkable
class CountsRefusals(Protocol):
    """A source that must know how many of its records were skipped as bad.

    A source that deletes its input after reading needs this, because those records are not in
    Kafka.
    """

    def settled(self, partition: Position, offset: Position, refused: int) -> Position:
        """Return the offset to store for a poll in which `refused` records were skipped as bad."""


@dataclass(slots=True)
class _Sent:
    """One poll whose records have been sent, but may not all be acknowledged yet.

    `deliveries` has the producer's pending results. A result for a single record is paired with
    that record, so that the record can be reported as bad if its send fails. `positions` has the
    poll's last offset for each source partition, and `refused` counts its bad records.
    """

    deliveries: deque[tuple[_Delivery, Record | None]]
    positions: Positions
    filled: Positions
    """The entries of `positions` whose source partition had records in this poll."""
    refused: int = 0


def transactional_id(group: str, connector: str, task_id: int) -> str:
    """Return a task's transactional id.

    It is the same as in Java, so either can fence the other.
    """
    return f"{group}-{connector}-{task_id}"


def routed_topic(steps: Sequence[Step], record: Record) -> str | None:
    """Return the topic that the transforms route `record` to. None if they drop or refuse it."""
    if not steps:
        return record.topic
    try:
        routed = apply_steps(steps, record.replace(value=deepcopy(record.value)))
    except Failure:  # the failure is reported when the record is sent
        return None
    return None if routed is None else routed.topic


def positions_of(batches: list[Batch]) -> Positions:
    """Return a copy of the last offset of each source partition. Raises `ConnectError`."""
    last = {}
    for batch in batches:
        if batch.source_offset is not None:
            pair = dict(batch.source_partition or {}), dict(batch.source_offset)
            values = (*pair[0].values(), *pair[1].values())
            if not all(each is None or isinstance(each, str | int | float) for each in values):
                raise ConnectError("source partitions and offsets hold only strings and numbers")
            last[position_key(pair[0])] = pair
    return dict(last)


class SourceTask:
    """Runs a source with at-least-once delivery.

    An offset is stored only after Kafka has acknowledged all records before it.
    """

    _source: Source
    _written: Written
    _producer: Producer[bytes, bytes]

    def __init__(self, runner: TaskRunner, spec: ConnectorSpec) -> None:
        self._runner, self._spec, self._services = runner, spec, runner.services
        self._context = SourceContext(
            spec.name, runner.task_id, spec.worker.access, spec.client_settings, runner.stopping
        )
        runner.counters.context = self._context
        self._bad = BadRecords(
            spec, self._context, runner.counters, lambda _: not self._bad.tolerant
        )
        self._context.report = lambda record, error: self._bad.handle(
            record, Failure("TASK_POLL", self._source, error)
        )
        self._pipeline = Pipeline(spec.converters, spec.steps, self._bad.recover)
        self._call = Caller()
        self._context.store, self._context.needs_key = self._store, self._needs_key
        self._context.topic_of = lambda record: routed_topic(spec.steps, record)
        self._connected = False
        self._sent: deque[_Sent] = deque()
        self._acknowledged: Positions = {}
        self._polled_to: Positions = {}
        self._topics: set[str] = set()
        self._found: set[str] = set()
        self._has_offsets = False
        """Whether the source is known to have offsets, from which it can be read again."""
        self._committed_ms = monotonic_ms()
        self._abandoned = False
        self._counting: CountsRefusals | None = None

    def run(self) -> None:
        """See `Task`."""
        with self._call, ExitStack() as stack:
            stack.callback(self._bad.close)
            stack.callback(self.abandon)
            self._connect()
            admin = stack.enter_context(sync.Admin(connection_settings(self._producer_settings())))
            self._written = Written(self._runner, self._spec, admin, self._producer)
            self._written.check()
            for partition, offset in self._services.read_offsets(self._spec):
                self._context.stored[position_key(partition)] = partition, offset
                self._has_offsets = True
            if self._spec.has_forms and not self._context.stored:
                self._written.expects_empty_topics = self._services.form_is_assumed(self._spec)
            self._source = self._spec.new_task(self._context)
            self._counting = self._source if isinstance(self._source, CountsRefusals) else None
            stack.callback(self._stop_source)
            self._call(self._source.start, until=self._runner.stopping)
            self._runner.set_state(RUNNING)
            try:
                self._loop()
            except Exception:
                if self._has_offsets:
                    self._bad.held.clear()
                with suppress(Exception):
                    self._finish(failed=True)
                raise
            self._finish(failed=False)

    def abandon(self) -> None:
        """See `Task`."""
        self._abandoned = True
        if self._connected:
            self._producer.close(flush=False)

    def _stop_source(self) -> None:
        try:
            self._call(self._source.stop)
        except Exception as error:
            text = self._spec.worker.secrets.describe(error).partition("\n")[0]
            _log.warning("%s: stop() raised %s", self._spec.name, text)

    def _producer_settings(self) -> dict[str, str]:
        client_id = f"connector-producer-{self._spec.name}-{self._runner.task_id}"
        return {**_PRODUCER, "client.id": client_id, **self._spec.client_settings("producer")}

    def _connect(self) -> None:
        """Create the producer.

        It logs in here, before the source starts and the task is RUNNING.
        """
        self._producer = Producer(settings := self._producer_settings())
        self._small_bytes = int(settings.get("max.request.size", 1 << 20)) // 2
        self._connected = True
        self._runner.counters.client = self._producer
        if "transactional.id" not in settings:  # a transaction is fenced instead
            self._producer._running().sender.dispatcher.is_held = self._is_held

    def _is_held(self) -> bool:
        """Whether another worker may send the same records, and newer ones that these would undo."""
        is_due = self._has_offsets and self._services.lease.holds_records
        return is_due and not self._runner.has_no_successor

    def _makes_way(self) -> bool:
        return self._has_offsets and self._services.lease.stops_work

    def _loop(self) -> None:
        runner, idle = self._runner, 0.001
        while not runner.stopping.is_set():
            batches, began_ms = [], monotonic_ms()
            if self._makes_way():
                self._finish(failed=False)
                if not self._sent and self._makes_way():
                    return
            elif runner.paused:
                self._finish(failed=False)
                runner.set_state(PAUSED)
            elif (error := self._producer.login_error) is not None:
                text = f"the task's producer can't log in: {error}"
                # With no records in flight, restart the task. That loses nothing, and it reloads
                # the secrets, which may have a new password.
                if not self._sent:
                    raise Unavailable(text)
                runner.set_state(RESTARTING, self._spec.worker.secrets.redact(text))
            else:
                runner.set_state(RUNNING)
                batches = runner.retrying(self._spec, self._poll)
            self._polled(batches)
            # A poll that only advances an offset counts as progress too, so poll again without
            # waiting.
            busy = self._has_moved(batches) or (self._context.backlog and not runner.paused)
            runner.counters.waiting = not (busy or self._sent)
            idle = 0.001 if busy else min(idle * 2, IDLE_SECONDS)
            # Time spent waiting in `poll` counts towards the pause, so the source is polled sooner.
            if not busy and (left := idle - (monotonic_ms() - began_ms) / 1000) > 0:
                runner.stopping.wait(left)

    def _has_moved(self, batches: list[Batch]) -> bool:
        """Whether a poll made progress, by returning records or a changed offset."""
        if any(batches):
            self._polled_to = {}
            return True
        positions = positions_of(batches)
        moved = any(self._polled_to.get(key) != pair for key, pair in positions.items())
        self._polled_to |= positions
        return moved

    def _poll(self) -> list[Batch]:
        # Another worker may be reading from the same offsets. A source without any would lose data.
        if self._has_offsets and self._services.lease.has_lapsed:
            self._runner.stopping.wait(IDLE_SECONDS)
            return []
        polled = self._call(self._source.poll, until=self._runner.stopping)
        # A transform may route several topics to one, whose records must stay in order.
        return as_batches(polled, by_topic=not self._spec.steps)

    def _polled(self, batches: list[Batch]) -> None:
        """Send the result of one poll, collect acknowledgements, and commit if a commit is due."""
        if batches:
            self._send(batches)
        self._bad.keep()
        self._collect(0)
        if self._is_due():
            self._commit()

    def _is_due(self) -> bool:
        passed = monotonic_ms() - self._committed_ms
        return self._context.commit_requested or passed >= self._interval()

    def _interval(self) -> int:
        return int(self._spec.worker["offset.flush.interval.ms"])

    def _send(self, batches: list[Batch]) -> None:
        sent = _Sent(deque(), positions_of(batches), positions_of(list(filter(None, batches))))
        self._has_offsets |= bool(sent.positions)
        bad, parts = len(self._bad.held), self._pipeline.encode(batches)
        # No offset can pass a record that waits for its topic. Whatever was sent meanwhile would be
        # sent again at each restart, so all topics are found first.
        for topic, partition in [each for each in parts if each[0] not in self._found]:
            if _TOPIC.fullmatch(topic):
                self._find(topic)
            else:  # a transform may have built the name from the record's data
                self._refuse_all(topic, parts.pop((topic, partition)))
        for (topic, partition), encoded in parts.items():
            self._services.topic_used(topic)
            # Send the records one by one, because only then does an error identify the bad record.
            if self._bad.tolerant:
                sent.deliveries.extend(self._send_each(topic, partition, encoded))
            else:
                sent.deliveries.extend(self._send_all(topic, partition, encoded))
            self._runner.counters.records += len(encoded.values)
        sent.refused = len(self._bad.held) - bad
        self._sent.append(sent)

    def _settled(self, sent: _Sent) -> Positions:
        """Return a poll's offsets to store, which a `CountsRefusals` source may adjust."""
        if (source := self._counting) is None:
            return sent.positions
        return {
            key: (
                partition,
                offset and source.settled(partition, offset, sent.refused * (key in sent.filled)),
            )
            for key, (partition, offset) in sent.positions.items()
        }

    def _refuse_all(self, topic: str, encoded: Encoded) -> None:
        """Treat all records for an invalid topic name as bad records."""
        error = DataError("a topic's name has 1 to 249 letters, digits, '.', '_' and '-'")
        # The config may be at fault, so fail without suggesting `errors.tolerance=all`.
        if not self._bad.tolerant:
            raise _refused(repr(topic), error)
        for record in _records(topic, encoded):
            self._bad.handle(record, Failure("KAFKA_PRODUCE", self._producer, error))

    def _find(self, topic: str) -> None:
        """Wait until the producer knows `topic`, for at most `max.block.ms`."""
        if topic not in self._topics:
            self._prepare(topic)

        async def look_up(topic: str) -> object:
            text = f"The task waits for the topic {topic!r}, which may not exist."
            show = partial(self._runner.set_state, RUNNING, text)
            timer = asyncio.get_running_loop().call_later(_LOOK_UP_SECONDS, show)
            try:
                return await in_thread(partial(self._producer.partitions_for, topic))
            finally:
                timer.cancel()

        try:
            found: object = self._call(look_up, topic, until=self._runner.stopping)
            if found is None:
                raise RetriableError(f"the task was stopped while it waited for the topic {topic}")
        except (ClientError, KafkaError) as error:
            if not _is_records_fault(error):
                raise _refused(topic, error) from error
        self._found.add(topic)

    def _prepare(self, topic: str) -> None:
        """Create `topic` before its first use, if the `topic.creation.*` settings ask for that."""
        rule = creation_rule(self._spec.config, topic)
        if rule is not None and self._spec.worker["topic.creation.enable"]:
            create_topic(self._spec.client_settings("admin"), topic, *rule)
        self._topics.add(topic)

    def _needs_key(self, record: Record) -> bool:
        """See `SourceContext.needs_key`."""
        try:
            routed = apply_steps(self._spec.steps, record.replace(value=deepcopy(record.value)))
        except Failure:  # the failure is reported when the record is sent
            return False
        if routed is None or routed.key is not None or not _TOPIC.fullmatch(routed.topic):
            return False
        if routed.topic not in self._topics:
            self._prepare(routed.topic)
        with Caller() as call:
            return bool(call(_is_compacted, self._spec.client_settings("admin"), routed.topic))

    def _send_all(self, topic: str, partition: int | None, encoded: Encoded) -> _Deliveries:
        now = wall_ms()
        try:
            # Use `send` for a few small records, because `send_many` waits for the producer's
            # thread. If one may be too large, use `send_many`, which sends nothing after it.
            few = _records(topic, encoded) if len(encoded.values) <= FEW_RECORDS else []
            sizes = (record_size_bound(each.key, each.value, each.headers) for each in few)
            if few and partition is None and max(sizes) <= self._small_bytes:
                return [(self._send_one(each, None), None) for each in few]
            delivery = self._producer.send_many(
                topic,
                encoded.values,
                keys=encoded.keys or None,
                partition=partition,
                timestamps_ms=[now if at is None else at for at in encoded.timestamps] or None,
                headers=encoded.headers or None,
            )
        except (RecordTooLarge, KafkaError, ValueError) as error:
            raise _refused(topic, error) from error
        return [(delivery, None)]

    def _send_each(self, topic: str, partition: int | None, encoded: Encoded) -> _Deliveries:
        deliveries: _Deliveries = []
        for record in _records(topic, encoded):
            try:
                deliveries.append((self._send_one(record, partition), record))
            except (ValueError, TypeError) as error:  # an invalid timestamp, partition or header
                self._bad.handle(record, Failure("KAFKA_PRODUCE", self._producer, error))
        return deliveries

    def _send_one(self, record: Record, partition: int | None) -> _Delivery:
        while True:
            try:
                return self._producer.send(
                    record.topic,
                    record.value,
                    key=record.key,
                    partition=partition,
                    timestamp_ms=record.timestamp,
                    headers=record.headers,
                )
            except BufferFull:
                if self._runner.stopping.is_set():
                    raise

    def _collect(self, timeout_ms: int) -> None:
        """Move the offsets of fully acknowledged polls from `_sent` to `_acknowledged`, in order.

        Stop at the first record that is not acknowledged within `timeout_ms`.
        """
        deadline = monotonic_ms() + timeout_ms
        while self._sent:
            deliveries = self._sent[0].deliveries
            while deliveries:
                delivery, record = deliveries[0]
                if not timeout_ms and not delivery.done():
                    return
                try:
                    delivery.result(max(deadline - monotonic_ms(), 0) / 1000)
                except TimeoutError:
                    return
                except Exception as error:
                    if record is None or not _is_records_fault(error):
                        raise _refused("its topic", error) from error
                    self._bad.handle(record, Failure("KAFKA_PRODUCE", self._producer, error))
                    self._bad.keep()
                    self._sent[0].refused += 1
                else:
                    self._written.note(delivery)
                deliveries.popleft()
            self._acknowledged |= self._settled(self._sent.popleft())

    def _commit(self) -> None:
        self._committed_ms, self._context.commit_requested = monotonic_ms(), False
        if self._acknowledged and not self._abandoned:
            self._bad.flush()
            self._written.store()
            offsets = list(self._acknowledged.values())
            self._services.write_offsets(self._spec, offsets)
            self._stored(offsets)

    def _store(self, partition: Position, offset: Position) -> None:
        """See `SourceContext.store`."""
        if self._abandoned:
            raise RetriableError("the task was stopped")
        positions = positions_of([Batch("", [], source_partition=partition, source_offset=offset)])
        self._bad.keep()
        self._write_now(list(positions.values()))
        self._context.stored |= positions

    def _write_now(self, offsets: SourceOffsets) -> None:
        self._services.write_offsets(self._spec, offsets)

    def _stored(self, offsets: SourceOffsets) -> None:
        """Mark the acknowledged offsets as stored, and call the source's `commit`."""
        self._context.stored |= self._acknowledged
        self._acknowledged = {}
        self._call(self._source.commit, offsets)

    def _finish(self, *, failed: bool) -> None:
        """Before a pause or a stop, wait for records in flight and commit the acknowledged ones."""
        del failed
        try:
            self._collect(self._spec.worker["offset.flush.timeout.ms"])
        finally:
            self._commit()
        self._bad.keep()
        self._bad.flush()


class TransactionalSourceTask(SourceTask):
    """Runs a source with exactly-once delivery (KIP-618).

    Records and their source offsets are written in the same transaction.
    """

    def __init__(self, runner: TaskRunner, spec: ConnectorSpec) -> None:
        self._open = False
        self._ends_due_ms = 0
        self._boundary: str = spec.config["transaction.boundary"]
        self._boundary_ms: int | None = spec.config["transaction.boundary.interval.ms"]
        super().__init__(runner, spec)

    def _interval(self) -> int:
        return super()._interval() if self._boundary_ms is None else self._boundary_ms

    def _producer_settings(self) -> dict[str, str]:
        name = transactional_id(self._spec.worker.group_id, self._spec.name, self._runner.task_id)
        timeout = 60_000 + (self._interval() if self._boundary == "interval" else 0)
        fixed = {"transactional.id": name, "enable.idempotence": "true", "acks": "all"}
        return {"transaction.timeout.ms": str(timeout), **super()._producer_settings(), **fixed}

    def _connect(self) -> None:
        self._services.fence_previous()
        super()._connect()
        self._producer.init_transactions()
        self._services.check_current()

    def _polled(self, batches: list[Batch]) -> None:
        if batches:
            if not self._open:
                self._producer.begin_transaction()
                self._open = True
            self._send(batches)
        self._collect(0)
        end, self._context.transaction_end = self._context.transaction_end, None
        if self._boundary == "connector":
            if end == "abort":
                self._abort()
            elif end == "commit":
                self._commit()
        elif self._boundary == "poll" or self._is_due():
            self._commit()
        if not self._open or len(self._bad.held) > _MAX_HELD:
            self._bad.keep()
        if not self._open and monotonic_ms() >= self._ends_due_ms:
            self._ends_due_ms = monotonic_ms() + super()._interval()
            self._written.store()

    def _send_each(self, topic: str, partition: int | None, encoded: Encoded) -> _Deliveries:
        """Skip the records that are too large to send, and send the others together.

        Only this size check can skip a record at this stage. A record that the broker refuses fails
        the whole transaction, whatever `errors.tolerance` says.
        """
        limit = int(self._producer_settings().get("max.request.size", 1 << 20)) - 1024
        kept = Encoded()
        for index, value in enumerate(encoded.values):
            others = (encoded.keys, encoded.headers, encoded.timestamps)
            row: list[Any] = [column[index : index + 1] for column in others]
            key = row[0][0] if row[0] else None
            headers = row[1][0] if row[1] else ()
            size = sum(len(name.encode()) + len(data or b"") + 10 for name, data in headers)
            if len(value or b"") + len(key or b"") + size <= limit:
                kept.extend([value], *row)
            else:
                error = RecordTooLarge("the record is larger than max.request.size")
                failure = Failure("KAFKA_PRODUCE", self._producer, error)
                self._bad.handle(Record(topic, value, key, headers=headers), failure)
        return self._send_all(topic, partition, kept) if kept.values else []

    def _commit(self) -> None:
        self._committed_ms, self._context.commit_requested = monotonic_ms(), False
        if not self._open:
            return
        for sent in self._sent:
            self._acknowledged |= self._settled(sent)
        offsets = list(self._acknowledged.values())
        self._end_transaction(offsets)
        self._sent.clear()
        self._stored(offsets)

    def _write_now(self, offsets: SourceOffsets) -> None:
        """Store `offsets` in a transaction, so that a task that has been fenced can't store them.

        If a transaction is already open, it is used and committed, with its records and offsets.
        """
        if not self._open:
            self._producer.begin_transaction()
            self._open = True
        pending = dict(self._acknowledged)
        for sent in self._sent:
            pending |= self._settled(sent)
        self._end_transaction([*pending.values(), *offsets])
        self._sent.clear()
        self._acknowledged = {}
        self._context.stored |= pending

    def _end_transaction(self, offsets: SourceOffsets) -> None:
        topic, records = self._services.offset_records(self._spec, offsets)
        for key, value in records:
            self._producer.send_many(topic, [value], keys=[key])
        self._bad.keep()
        self._bad.flush()
        try:
            self._producer.commit_transaction()
        except KafkaError as error:
            if _is_records_fault(error):
                raise _refused("its topic", error) from error
            # Restart the task. On its start it checks whether it has been replaced.
            raise RetriableError(f"the transaction was not committed: {error}") from error
        self._open = False
        self._services.offsets_committed(self._spec, offsets)
        for delivery, _ in (each for sent in self._sent for each in sent.deliveries):
            self._written.note(delivery)

    def _abort(self) -> None:
        if self._open:
            self._open, self._acknowledged = False, {}
            self._sent.clear()
            self._producer.abort_transaction()

    def _finish(self, *, failed: bool) -> None:
        if failed or (self._boundary == "connector" and self._runner.stopping.is_set()):
            self._abort()
        elif self._boundary != "connector":
            self._commit()
            self._written.store()


async def _is_compacted(settings: Mapping[str, str], name: str) -> bool:
    """Whether the topic `name` is compacted.

    The result is also False if the topic does not exist, or if the user may not read its configs.
    """
    resource = ConfigResource(ResourceType.TOPIC, name)
    async with Admin(settings) as admin:
        try:
            found = await admin.describe_configs([resource], ["cleanup.policy"])
        except AdminError:
            return False
    return any("compact" in (entry.value or "") for entry in found[resource].values())


def _records(topic: str, encoded: Encoded) -> list[Record]:
    columns = (encoded.keys or repeat(None), encoded.headers or repeat(()))
    rows = zip(encoded.values, *columns, encoded.timestamps or repeat(None), strict=False)
    return [Record(topic, v, key, headers=headers, timestamp=at) for v, key, headers, at in rows]


def _is_records_fault(error: Exception) -> bool:
    if isinstance(error, KafkaError):
        return error.code in _RECORD_ERRORS
    return isinstance(error, RecordTooLarge | ValueError)


def _refused(topic: str, error: Exception) -> ConnectError:
    advice = ""
    if isinstance(error, RecordTooLarge):
        advice = "; raise producer.override.max.request.size and the topic's max.message.bytes"
    elif getattr(error, "code", None) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        advice = "; create the topic, or set topic.creation.default.partitions"
    elif getattr(error, "code", None) == ErrorCode.INVALID_RECORD:
        advice = "; a compacted topic refuses records without a key"
    return ConnectError(f"a record could not be written to {topic}: {error}{advice}")

"""Sends the output of all tasks of a process through one producer, in one transaction at a time."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple, TypeAlias

from barnabas import Admin, AdminError, GroupMetadata, OffsetAndMetadata
from barnabas.admin import ConfigResource, ResourceType
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, RecordTooLarge
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.sender import Sender
from barnabas.client.timeout import within
from barnabas.ports import Ports
from barnabas.records.batch import HEADER_SIZE
from barnabas.records.kernels.arguments import as_headers
from barnabas.records.kernels.hashing import murmur2
from barnabas.records.kernels.sending import CALLER_TIMESTAMP_BYTES, record_size
from barnabas.records.record import Headers
from barnabas.streams.config import MAX_TIMEOUT_MS, TRANSACTIONS_ADVICE, Settings
from barnabas.streams.errors import RollbackNeeded, cannot_start, is_recoverable, root_cause
from barnabas.streams.future_times import FutureTimes
from barnabas.streams.topology.batches import OutputBatch
from barnabas.streams.topology.errors import StreamsError, shorter_dead_letters
from barnabas.streams.topology.plan import MANIFEST_SUFFIX, TopologyPlan
from barnabas.streams.topology.windows import FOREVER, time_text
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

CLOSE_MS: Final = 5_000
PARTITIONS_MAX_AGE_MS: Final = 30_000
_RECORD_ERRORS: Final = frozenset(
    {
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.RECORD_LIST_TOO_LARGE,
        ErrorCode.INVALID_RECORD,
        ErrorCode.INVALID_TIMESTAMP,
    }
)
_TIME_LIMITS: Final = ("message.timestamp.before.max.ms", "message.timestamp.after.max.ms")
Refused: TypeAlias = Callable[[OutputBatch, int, Exception], None]
"""A callback for a record that cannot be written: (batch, the record's index, error).

If it returns, the record is skipped. If it raises, the application stops.
"""


class _Limits(NamedTuple):
    """The limits that a topic puts on its records."""

    record_bytes: int
    needs_key: bool
    time_span: tuple[int, int] | None = None
    """How far a timestamp may be before and after the wall clock, in milliseconds."""


class RecordCollector:
    """The producer of a process, which checks records against their topic's limits.

    A batch that the broker refuses aborts its transaction, and the error does not say which record
    was at fault. So records are checked before they are sent. Checks that are cheap and exact
    always run. Once the broker has refused a batch, the tasks roll back, and that topic gets the
    remaining checks too (`_strict`).

    A step that outlasts the transaction timeout would be rolled back and repeated for ever. But a
    long timeout keeps readers waiting after a crash. So under `Settings.extends_timeout`, the
    timeout grows only once a step has needed more.
    """

    def __init__(
        self, ports: Ports, plan: TopologyPlan, settings: Settings, admin: Admin, process_id: str
    ) -> None:
        self._ports = ports
        self._settings = settings
        self._admin = admin
        self._config = settings.transactional(f"{plan.application_id}-{process_id}")
        self._internal = frozenset([*plan.internal_topics, plan.manifest_topic])
        self._cluster: Cluster | None = None
        self._sender: Sender | None = None
        self._limits: dict[str, _Limits | None] = {}
        self._strict: set[str] = set()
        self._partitions: dict[str, tuple[int, int]] = {}
        self._failure: Exception | None = None
        self._in_transaction = False
        self._began_ms = self._worked_ms = 0
        """When the latest transaction began, and for how long the tasks have worked in it."""
        self.acknowledged: dict[TopicPartition, int] = {}
        """The offset after the last record that was written to each partition."""
        self.records_sent = 0
        self.times = FutureTimes(admin, ports.clock, settings.task.timestamp_skew_max_ms)

    async def start(self) -> None:
        """Like `open`, but raise a `StreamsError` with the remedy if transactions are refused."""
        try:
            await self.open()
        except (ClientError, KafkaError) as error:
            code, remedy = error.code if isinstance(error, KafkaError) else None, ""
            if code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
                remedy = (
                    "Allow Write on the transactional ids with prefix "
                    f"{self._settings.streams.application_id}-, as `barnabas apply` does. "
                )
            elif code == ErrorCode.INVALID_TRANSACTION_TIMEOUT:
                remedy = (
                    "Lower transaction.timeout.ms, or raise the broker's "
                    f"transaction.max.timeout.ms to {self._config.transaction_timeout_ms}. "
                )
            elif code is not None and code.retriable:
                remedy = (
                    "Transactions need as many brokers as their transaction.state.log."
                    "replication.factor and transaction.state.log.min.isr say. On a smaller "
                    "cluster, lower both. "
                )
            raise StreamsError(f"{cannot_start(error)} {remedy}{TRANSACTIONS_ADVICE}") from error

    async def open(self) -> None:
        """Start a producer. Under exactly-once, this ends the previous one's transaction."""
        config, worked_ms, self._worked_ms = self._config, self._worked_ms, 0
        if self._settings.extends_timeout and worked_ms > config.transaction_timeout_ms:
            timeout = max(config.transaction_timeout_ms, min(2 * worked_ms, MAX_TIMEOUT_MS))
            config = replace(config, transaction_timeout_ms=timeout)
        self._cluster = Cluster(
            self._ports, self._settings.addresses, self._settings.producer_client
        )
        self._sender = Sender(self._cluster, config)
        self._sender.on_batch = self._settled
        self._failure, self._in_transaction = None, False
        self.acknowledged.clear()
        self._partitions.clear()
        if self._sender.transactions is not None:
            try:
                await self._sender.transactions.initialize()
            except KafkaError as error:
                if config is self._config or error.code != ErrorCode.INVALID_TRANSACTION_TIMEOUT:
                    raise
                raise RollbackNeeded(
                    f"a step took {worked_ms} ms. Raise the broker's transaction.max.timeout.ms to "
                    f"{config.transaction_timeout_ms}. {TRANSACTIONS_ADVICE}"
                ) from error
        self._config = config

    @property
    def transactional(self) -> bool:
        """Whether records are sent in transactions."""
        return self._config.transactional_id is not None

    async def close(self) -> None:
        """Close the producer, waiting at most `CLOSE_MS`.

        An open transaction is aborted. Without transactions, the buffered records are delivered.
        """
        sender, cluster = self._sender, self._cluster
        self._sender = self._cluster = None
        if sender is None or cluster is None:
            return
        sender.on_batch = lambda _batch: None
        try:
            with suppress(ClientError, KafkaError, TimeoutError):
                async with within(self._ports.clock, CLOSE_MS):
                    await sender.close()
        finally:
            await cluster.close()

    @property
    def connections_opened(self) -> int:
        """The number of connections that the current producer has opened."""
        return 0 if self._cluster is None else self._cluster.connections_opened

    @property
    def login_refused(self) -> bool:
        """Whether a broker has been refusing the producer's logins."""
        return self._cluster is not None and self._cluster.login_error is not None

    def _settled(self, batch: ProducerBatch) -> None:
        """Record the outcome of a batch: its end offset, or its error if that is the first."""
        if batch.error is None:
            if batch.base_offset >= 0:
                name = batch.topic, batch.partition
                end = batch.base_offset + batch.count
                self.acknowledged[name] = max(self.acknowledged.get(name, 0), end)
        elif self._failure is None:
            self._failure = self._judge(batch.topic, batch.error)

    def _judge(self, topic: str, error: Exception) -> Exception:
        """Convert a write error to `RollbackNeeded` if a retry may succeed, or to a fatal error."""
        cause = root_cause(error)
        refused = isinstance(cause, KafkaError) and cause.code in _RECORD_ERRORS
        if isinstance(cause, KafkaError) and cause.code == ErrorCode.INVALID_TIMESTAMP:
            self.times.refused(topic)
        if refused and topic not in self._strict:
            self._strict.add(topic)
            self._limits.pop(topic, None)
            return RollbackNeeded(f"topic {topic!r} refused a batch: {cause}")
        if is_recoverable(error):
            return RollbackNeeded(f"a write to topic {topic!r} failed: {error}")
        return StreamsError(f"Cannot write to topic {topic!r}: {error}")

    def check(self) -> None:
        """Raise the first write error, if there has been one. Nothing may be committed after it."""
        if self._failure is not None:
            raise self._failure

    def _note_work(self) -> None:
        if self._in_transaction:
            self._worked_ms = self._ports.clock.monotonic_ms() - self._began_ms

    async def _begin(self) -> Sender:
        sender = self._sender
        assert sender is not None
        self.check()
        if sender.transactions is not None and not self._in_transaction:
            await sender.transactions.begin()
            self._in_transaction, self._began_ms = True, self._ports.clock.monotonic_ms()
        return sender

    async def send(self, output: OutputBatch, refused: Refused) -> None:
        """Pass records to the producer, waiting while its buffer is full.

        `refused` is called for each record that the topic would not accept.
        """
        if not len(output):
            return
        self._note_work()
        sender = await self._begin()
        topic = output.topic
        try:
            if topic not in self._partitions or output.routes:
                await self._count_partitions(sender, topic)
            if topic not in self._limits:
                self._limits[topic] = await self._describe(topic)
            if topic not in self._internal:
                await self.times.fit(output)
            count, _ = self._partitions[topic]
            parts = output.split(count, murmur2) if output.routes else [output]
            for part in parts:
                await self._send(sender, part, refused)
        except (ClientError, KafkaError) as error:
            self.check()
            raise self._judge(topic, error) from error
        except (ValueError, TypeError) as error:
            raise StreamsError(f"Cannot write to topic {topic!r}: {error}") from error

    async def _count_partitions(self, sender: Sender, topic: str) -> None:
        now = self._ports.clock.monotonic_ms()
        _, expires_ms = self._partitions.get(topic, (0, now))
        if now >= expires_ms:
            # Never auto-create an internal topic: it would get the wrong partitions and configs.
            count = await sender.prepare(topic, create=topic not in self._internal)
            self._partitions[topic] = count, now + PARTITIONS_MAX_AGE_MS

    async def _describe(self, topic: str) -> _Limits | None:
        """Look up a topic's limits. Return None if the producer's own size check covers them."""
        resource = ConfigResource(ResourceType.TOPIC, topic)
        most, needs_key = self._config.max_request_size, False
        try:
            names = ["max.message.bytes", "cleanup.policy", *_TIME_LIMITS]
            found = (await self._admin.describe_configs([resource], names))[resource]
        except AdminError:  # for example, no permission; the broker still enforces the limits
            return None
        if (entry := found.get("max.message.bytes")) is not None and entry.value:
            allowed = int(entry.value)
            if topic in self._strict or (allowed < most and not self._config.compression):
                most = min(most, allowed - HEADER_SIZE)
        if (entry := found.get("cleanup.policy")) is not None:
            needs_key = "compact" in (entry.value or "")
        span = None
        if topic in self._strict and found.keys() >= set(_TIME_LIMITS):
            before, after = (int(found[name].value or FOREVER) for name in _TIME_LIMITS)
            span = before, after if topic in self._internal else FOREVER
        if most == self._config.max_request_size and not needs_key and span is None:
            return None
        return _Limits(most, needs_key, span)

    async def _send(self, sender: Sender, output: OutputBatch, refused: Refused) -> None:
        most = self._config.max_request_size
        limits = self._limits.get(output.topic) or _Limits(most, False)
        now = self._ports.clock.wall_ms()
        if output.topic == self._settings.task.errors_dead_letter_queue_topic_name:
            _shorten_dead_letters(output, limits.record_bytes)
        keyless = limits.needs_key and None in output.keys
        if limits.record_bytes < most or keyless or limits.time_span is not None:
            output = _acceptable(output, limits, refused, now)
        try:
            await _send_many(sender, output)
        except RecordTooLarge:  # the producer has queued none of the records
            output = _acceptable(output, limits, refused, now)
            await _send_many(sender, output)
        if not output.topic.endswith(MANIFEST_SUFFIX):
            self.records_sent += len(output)

    async def flush(self) -> None:
        """Wait until every record sent so far is written, then raise any write error."""
        assert self._sender is not None
        self._note_work()
        await self._sender.flush()
        self.check()

    async def commit_transaction(
        self, offsets: Mapping[TopicPartition, OffsetAndMetadata], group: GroupMetadata
    ) -> None:
        """Add the offsets to the transaction, and commit it. Call `flush` first.

        The broker refuses the offsets if the generation in `group` is out of date. That fences a
        process whose tasks have been assigned to another.
        """
        if not offsets and not self._in_transaction:
            return
        transactions = (await self._begin()).transactions
        assert transactions is not None
        await transactions.send_offsets(offsets, group)
        await transactions.commit()
        self._in_transaction, self._worked_ms = False, 0


async def _send_many(sender: Sender, output: OutputBatch) -> None:
    if len(output.keys) == 1 and output.partition is None and not output.headers[0]:
        # A lone result is usual on light traffic. `try_send` is cheaper, but validates nothing.
        key, value, time = output.keys[0], output.values[0], output.timestamps[0]
        is_plain = type(key) is type(value) is bytes and type(time) is int and 0 <= time < FOREVER
        if is_plain and sender.try_send(output.topic, value, key, None, time) is not None:
            return
    if output.keys:
        await sender.send_many(
            output.topic,
            output.values,
            keys=output.keys,
            partition=output.partition,
            timestamps_ms=output.timestamps,
            headers=output.headers if any(output.headers) else None,
        )


def _size(key: bytes | None, value: bytes | None, headers: Headers) -> int:
    return record_size(key, value, as_headers(headers) if headers else ()) + CALLER_TIMESTAMP_BYTES


def _shorten_dead_letters(output: OutputBatch, most: int) -> None:
    for at, letter in enumerate(zip(output.keys, output.values, output.headers, strict=True)):
        if _size(*letter) > most and "__streams.errors.exception" in dict(letter[2]):
            fitting = (each for each in shorter_dead_letters(*letter) if _size(*each) <= most)
            output.keys[at], output.values[at], output.headers[at] = next(fitting, letter)


def _acceptable(output: OutputBatch, limits: _Limits, refused: Refused, now: int) -> OutputBatch:
    """Return the records that are within the limits, and call `refused` for each of the others.

    A changelog record must not be skipped, so one that exceeds a limit raises `StreamsError`.
    """
    kept = OutputBatch(output.topic, output.partition, output.store)
    before, after = limits.time_span or (FOREVER, FOREVER)
    rows = zip(output.keys, output.values, output.timestamps, output.headers, strict=True)
    for index, (key, value, timestamp, headers) in enumerate(rows):
        error: Exception
        if (size := _size(key, value, headers)) > limits.record_bytes:
            error = RecordTooLarge(
                f"a record of {size} bytes exceeds the {limits.record_bytes} that max.request.size "
                f"and max.message.bytes of topic {output.topic!r} allow"
            )
        elif key is None and limits.needs_key:
            error = KafkaError(
                ErrorCode.INVALID_RECORD, f"compacted topic {output.topic!r} needs keys"
            )
        elif not now - before <= timestamp <= now + after:
            error = KafkaError(
                ErrorCode.INVALID_TIMESTAMP,
                f"timestamp {time_text(timestamp)} is further from the clock than "
                f"{_TIME_LIMITS[timestamp > now]} of topic {output.topic!r} allows",
            )
            if output.store is not None:
                raise StreamsError(f"Store {output.store!r} cannot log an update: {error}")
        else:
            kept.append(key, value, timestamp, headers)
            continue
        if output.store is not None:
            raise StreamsError(
                f"Store {output.store!r} cannot log an update: {error}. Raise max.request.size and "
                "the changelog's max.message.bytes, or keep less state for one key."
            ) from error
        refused(output, index, error)
    return kept

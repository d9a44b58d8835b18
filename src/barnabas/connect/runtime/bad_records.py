"""Handles bad records as the `errors.*` settings specify.

A step that failed with a retriable error may be retried. After that, the record is written to the
dead-letter topic if there is one. With `errors.tolerance=all` it is then skipped, and otherwise the
task fails.

The copy in the dead-letter topic is called a *dead letter*. Dead letters are sent asynchronously,
so a task must call `flush` before it commits offsets.

Work that is abandoned is read again. So a bad record is *held* until its task keeps the work around
it, and only then gets its dead letter, its count and its line in the log.
"""

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from typing import Any, Final

from barnabas import AdminError
from barnabas.client.errors import ClientError, RecordTooLarge
from barnabas.connect import microseconds
from barnabas.connect.connector import Context
from barnabas.connect.converters.detecting import missing_lines
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import (
    BadRecord,
    ConnectError,
    DataError,
    MismatchError,
    RetriableError,
)
from barnabas.connect.records import Record
from barnabas.connect.runtime.connector_config import DEAD_LETTER_TOPIC, ConnectorSpec
from barnabas.connect.runtime.counters import Counters
from barnabas.connect.runtime.pipeline import KEY, VALUE, Failure
from barnabas.connect.runtime.topics import create_topic
from barnabas.host.clock import monotonic_ms, wall_ms
from barnabas.security.errors import is_refused_login
from barnabas.sync import Producer
from barnabas.telemetry import get_logger, message_of
from barnabas.wire.backoff import delays_ms
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition

PREFIX: Final = "__connect.errors."
FIRST_RETRY_MS: Final = 300
MAX_DEAD_LETTER_BYTES: Final = 16 << 20
SAMPLE: Final = 100
"""How many of the records after a bad one are tried, to choose the advice."""
_log = get_logger("barnabas.connect")


def is_transient_client_error(error: BaseException) -> bool:
    """Whether `error` is a transient error of a Kafka client, which a restart may fix."""
    if type(error) is ConnectError and error.__cause__ is not None:
        return is_transient_client_error(error.__cause__)
    if isinstance(error, AdminError):
        return all(map(is_transient_client_error, error.failures.values()))
    if isinstance(error, KafkaError):
        return bool(error.code.retriable)
    return isinstance(error, ClientError) and not isinstance(error, RecordTooLarge)


def _class_name(value: object) -> str:
    kind = type(value)
    return f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")


def _as_bytes(value: Any) -> bytes | None:
    """Convert a key, value or header to bytes for a dead letter.

    A source's bad record has not passed through a converter, so it is stored as text or JSON.
    """
    if value is None or isinstance(value, bytes):
        return value
    with suppress(DataError, RecursionError):
        value = value if isinstance(value, str) else dumps(value)
    return str(value).encode(errors="backslashreplace")


class BadRecords:
    """The error handling of one task."""

    def __init__(
        self,
        spec: ConnectorSpec,
        context: Context,
        counters: Counters,
        is_kept: Callable[[Record], bool],
        later: Callable[[Record, Failure], Iterable[bool]] = lambda _, failure: failure.later,
    ) -> None:
        """Create the handler.

        `is_kept` says whether a bad record need not be held. `later` tries the failed step on the
        records that follow, and yields whether each passes.
        """
        self._is_kept, self._later = is_kept, later
        self.held: dict[object, tuple[Record, Failure, str]] = {}
        self._spec, self._config, self._context = spec, spec.config, context
        self._counters = counters
        self._secrets = spec.worker.secrets
        self._producer: Producer[bytes, bytes] | None = None
        self._letters: deque[Any] = deque()
        self._lost: Exception | None = None
        self.tolerant: bool = spec.config["errors.tolerance"] == "all"

    def recover(self, record: Record, failure: Failure, again: Callable[[], Any]) -> Any:
        """Retry a failed step if its error is retriable, and otherwise treat the record as bad.

        This implements `pipeline.Recover`.
        """
        timeout = self._config["errors.retry.timeout"]
        delays = delays_ms(FIRST_RETRY_MS, self._config["errors.retry.delay.max.ms"])
        deadline = monotonic_ms() + timeout
        while isinstance(failure.error, RetriableError):
            if timeout == 0:
                raise failure.error  # not the record's fault, so the task restarts
            if timeout > 0 and monotonic_ms() >= deadline:
                break
            if self._context.wait(next(delays) / 1000):
                raise failure.error
            try:
                return again()
            except Failure as next_failure:
                failure = next_failure
        if type(failure.error) is ConnectError:
            raise failure.error
        self.handle(record, failure)
        return None

    def handle(self, record: Record, failure: Failure) -> None:
        """Handle one bad record. Unless `errors.tolerance=all` skips it, raise `BadRecord`.

        A refused login makes no record bad, and raises `RetriableError`.
        """
        error = failure.error
        reason = message_of(error)
        if is_refused_login(error):
            raise RetriableError(self._secrets.redact(reason)) from error
        if not isinstance(error, ConnectError):
            reason = f"{type(error).__name__}: {reason}"
        place = f"a record for {record.topic}"
        if record.origin is not None:
            place = f"{record.origin[0]}-{record.origin[1]} at offset {record.offset}"
        # A search of the log for failures should not find records that the task tolerates.
        verb = "rejected" if self.tolerant else "failed on"
        text = self._secrets.redact(f"{failure.stage} {verb} {place}: {reason}")
        if failure.stage not in (KEY, VALUE) and self._had_micros(record):
            text += f" (its times have microseconds; {microseconds.SETTING}=ignore cuts them)"
        if self._is_kept(record):
            self._publish(record, failure, text)
        else:
            # A `put` that is tried again reports the same records again.
            key = (record.origin, record.offset) if record.origin else object()
            self.held[key] = record, failure, text
        if not self.tolerant:
            self.flush()
            text = f"{text}\n{self._advice(record, failure)}".strip()
            raise BadRecord(text, record.origin, record.offset)

    def keep(self, chosen: Callable[[Record], bool] = lambda _: True) -> None:
        """Write the dead letters of the `chosen` held records, and count and log them."""
        for key, (record, _, _) in self.held.copy().items():
            if chosen(record):
                self._publish(*self.held.pop(key))

    def drop(self, name: TopicPartition, offset: int = 0) -> None:
        """Forget a partition's held records from `offset` on, because they will be read again."""
        for key, (record, _, _) in self.held.copy().items():
            if record.origin == name and (record.offset or 0) >= offset:
                del self.held[key]

    def _publish(self, record: Record, failure: Failure, text: str) -> None:
        count = self._counters.bad = self._counters.bad + 1
        if topic := self._config[DEAD_LETTER_TOPIC]:
            self._counters.dead_letters += 1
            self._write(topic, record, failure)
        if not self.tolerant:
            return
        self._counters.skipped += 1
        if self._config["errors.log.enable"] or count <= 10 or count % 1000 == 0:
            if self._config["errors.log.include.messages"]:
                text += self._secrets.redact(f"; key={record.key!r} value={record.value!r}")[:2000]
            fate = f"sent to {topic}" if topic else "skipped"
            _log.warning("%s: bad record %d %s: %s", self._spec.name, count, fate, text)

    def _had_micros(self, record: Record) -> bool:
        restores = self._config.get(microseconds.SETTING) == "restore"
        return restores and any(name == microseconds.HEADER for name, _ in record.headers)

    def _advice(self, record: Record, failure: Failure) -> str:
        """Return the advice to append to the error with which the task fails.

        It suggests `errors.tolerance=all` only if at least half of the next records pass. Earlier
        records prove nothing, because a schema, a format or the config may just have changed.
        """
        if isinstance(failure.error, MismatchError):
            return ""
        passed = list(islice(self._later(record, failure), SAMPLE))
        if passed and 2 * sum(passed) >= len(passed):
            return f"To go on past bad records set errors.tolerance=all, and {DEAD_LETTER_TOPIC} to keep them."
        text = f"Later records {'fail' if passed else 'may fail'} too, so correct the cause and restart the task."
        if not passed:
            text += ' If only this one is bad, see "Bad records" in the manual.'
        if failure.stage in (KEY, VALUE) and record.origin is not None:
            part = "key" if failure.stage == KEY else "value"
            text += " " + (
                missing_lines(self._spec.converters, record)
                or f"For plain text set {part}.converter=StringConverter, and for any bytes "
                f"{part}.converter=ByteArrayConverter."
            )
        return text

    def _write(self, topic: str, record: Record, failure: Failure) -> None:
        """Send the dead letter for `record`, without waiting for its acknowledgement.

        If context headers are enabled, the dead letter gets the current time and the record's
        timestamp goes into a header. With an old timestamp, retention could delete it too soon.
        """
        headers = [(name, _as_bytes(value)) for name, value in record.headers]
        written = (
            wall_ms() if record.timestamp is None or record.timestamp < 0 else record.timestamp
        )
        timestamp = written
        if self._config["errors.deadletterqueue.context.headers.enable"]:
            headers = [each for each in headers if not each[0].startswith(PREFIX)]
            headers += self._context_headers(record, failure, written)
            timestamp = wall_ms()
        try:
            producer = self._producer or self._open(topic)
            self._letters.append(
                producer.send(
                    topic,
                    _as_bytes(record.value),
                    key=_as_bytes(record.key),
                    timestamp_ms=timestamp,
                    headers=headers,
                )
            )
        except Exception as error:
            self._lost = error
        self._collect(wait=len(self._letters) > 1000)

    def _context_headers(
        self, record: Record, failure: Failure, written: int
    ) -> list[tuple[str, bytes]]:
        topic, partition = record.origin or (record.topic, record.partition)
        facts = {
            "topic": topic,
            "partition": partition,
            "offset": record.offset,
            "timestamp": written,
            "connector.name": self._spec.name,
            "task.id": self._context.task_id,
            "stage": failure.stage,
            "class.name": _class_name(failure.plugin),
            "exception.class.name": _class_name(failure.error),
            "exception.message": self._secrets.redact(message_of(failure.error))[:1024],
            "exception.stacktrace": self._secrets.describe(failure.error)[:4096],
        }
        known = ((name, value) for name, value in facts.items() if value is not None)
        return [(PREFIX + name, str(value).encode(errors="replace")) for name, value in known]

    def _open(self, topic: str) -> Producer[bytes, bytes]:
        """Create the dead-letter topic if it is missing, and a producer for it.

        Both accept large records, because a dead letter is larger than the record that it holds.
        """
        factor = self._config["errors.deadletterqueue.topic.replication.factor"]
        configs = {"max.message.bytes": str(MAX_DEAD_LETTER_BYTES)}
        create_topic(self._spec.client_settings("admin"), topic, 1, factor, configs)
        settings = self._spec.client_settings("producer") | {
            "client.id": f"connector-dlq-producer-{self._spec.name}-{self._context.task_id}",
            "acks": "all",
            "max.request.size": str(MAX_DEAD_LETTER_BYTES),
        }
        settings.pop("transactional.id", None)
        self._producer = Producer(settings)
        return self._producer

    def flush(self) -> None:
        """Wait until all dead letters are written. Call it before every commit of offsets.

        Raises `ConnectError` if any dead letter could not be written, including an earlier one.
        """
        self._collect(wait=True)

    def check(self) -> None:
        """Raise `ConnectError` if a dead letter could not be written.

        Unlike `flush`, this does not wait for the dead letters that are in flight.
        """
        self._collect(wait=False)

    def _collect(self, *, wait: bool) -> None:
        while self._lost is None and self._letters and (wait or self._letters[0].done()):
            self._lost = self._letters.popleft().exception()
        if self._lost is not None:
            topic = self._config[DEAD_LETTER_TOPIC]
            message = f"a dead letter could not be written to {topic}: {self._lost}"
            raise ConnectError(message) from self._lost

    def close(self) -> None:
        """Close the producer of dead letters, without flushing it."""
        if self._producer is not None:
            self._producer.close(flush=False)

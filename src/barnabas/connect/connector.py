"""The classes that connectors extend, and the contexts through which they reach the worker.

One instance of a connector class is one task. The worker calls its methods one at a time. Plain
methods run in the task's thread and may block. `async def` methods run on an event loop that
belongs to the task.
"""

import logging
import os
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import (
    Any,
    ClassVar,
    Final,
    NamedTuple,
    Protocol,
    TypeAlias,
    TypeGuard,
    TypeVar,
    runtime_checkable,
)

from barnabas.connect.access import FileAccess
from barnabas.connect.changes import ChangePolicy
from barnabas.connect.config import Config, Refused, Setting, Unused
from barnabas.connect.errors import BadRecord, ConnectError, RetriableError
from barnabas.connect.patterns import topic_pattern
from barnabas.connect.records import Batch, Position, Record
from barnabas.telemetry import get_logger
from barnabas.wire import lineage
from barnabas.wire.partitions import TopicPartition

T = TypeVar("T")
MaybeAsync: TypeAlias = T | Awaitable[T]
Polled: TypeAlias = Batch | Record | Iterable[Batch | Record] | None
Offsets: TypeAlias = Mapping[TopicPartition, int]
"""The next offset to read, by partition."""
SourceOffsets: TypeAlias = Sequence[tuple[Position, Position | None]]
"""Pairs of source partition and source offset."""


ON_RESTORE: Final = Setting(
    "on.topic.restore",
    default="fail",
    doc="What happens if the target has records that the topic lost in a restore. fail stops the "
    "task. resume keeps those records and continues.",
    choices=("fail", "resume"),
)


def position_key(partition: Position | None) -> tuple[tuple[str, Any], ...]:
    """Return a hashable key for a source partition. The order of its fields does not matter."""
    return tuple(sorted((partition or {}).items()))


def _reraise(_record: Record, error: Exception) -> None:
    raise error


@dataclass
class Context:
    """The services that the worker offers a connector. A task has it as `self.context`.

    Example:
        context.log.info("Reading %s", context.path("orders.csv"))
    """

    name: str
    """The connector's name."""
    task_id: int = -1
    access: FileAccess = field(default_factory=FileAccess)
    client_settings: Callable[[str], dict[str, str]] = lambda _kind: {}
    """Returns the settings of a "producer", "consumer" or "admin" for the worker's cluster."""
    stopping: threading.Event = field(default_factory=threading.Event)
    """Set when the task should stop."""
    report: Callable[[Record, Exception], None] = _reraise
    """Reports a bad record, which the `errors.*` settings then handle.

    It raises unless `errors.tolerance` is all.
    """
    progress: tuple[int, int] | None = None
    """Set it to (done, total), in any unit, to show a percentage on the terminal."""
    unfinished: bool = field(default=False, kw_only=True)
    """Set it while more records are known to follow.

    For example, a line may be only partly written, or a program may still be running. While it is
    set, `--until-idle` does not stop the worker.
    """
    commit_requested: bool = False

    @property
    def log(self) -> logging.Logger:
        """The connector's logger."""
        return get_logger(f"barnabas.connect.connectors.{self.name}")

    def path(self, path: str | os.PathLike[str]) -> Path:
        """Return `path` with its links resolved, if the worker allows it.

        Call it for every file that is not a setting of type "path", such as the matches of a glob.

        Raises:
            ConnectError: The path is outside `connector.allowed.paths`, or is part of the worker's
                code, configuration or secrets.
        """
        return self.access.path(path)

    def command(self, name: str) -> list[str]:
        """Return the program and arguments that the worker's `commands.NAME` defines for `name`.

        Raises:
            ConnectError: The worker's config defines no such command.
        """
        return self.access.command(name)

    def wait(self, seconds: float) -> bool:
        """Sleep for `seconds` in a blocking method.

        Wake early and return True if the task should stop.
        """
        return self.stopping.wait(seconds)

    def request_commit(self) -> None:
        """Commit offsets after the current call, without waiting for the interval."""
        self.commit_requested = True


@dataclass
class SourceContext(Context):
    """The services that the worker offers a source task.

    Example:
        resume_at = (context.offset({"file": "orders.csv"}) or {}).get("line", 0)
    """

    stored: dict[Any, tuple[Position, Position | None]] = field(default_factory=dict)
    transaction_end: str | None = None
    store: Callable[[Position, Position], None] = lambda _partition, _offset: None
    """Stores a source offset durably before it returns.

    Use it to record an intent before causing a side effect. Call it only while all polled records
    of that partition are committed, for example in `start`.
    """
    backlog: bool = False
    """Set it while the source has more to read even though `poll` returns no records.

    The worker then polls again immediately, and does not count the task as idle.
    """
    needs_key: Callable[[Record], bool] = field(default=lambda _record: False, kw_only=True)
    """Returns whether a record would reach a compacted topic without a key.

    The result is not cached, so each call may send a request to the cluster.
    """
    topic_of: Callable[[Record], str | None] = field(default=lambda r: r.topic, kw_only=True)
    """Returns the topic to which the transforms would route a record.

    It returns None if they drop or refuse the record.
    """

    def offset(self, partition: Position) -> Position | None:
        """Return the last committed offset of a source `partition`, or None."""
        return self.stored.get(position_key(partition), (None, None))[1]

    def offsets(self) -> SourceOffsets:
        """Return all committed offsets of the connector, each with its source partition."""
        return [pair for pair in self.stored.values() if pair[1] is not None]

    def commit_transaction(self) -> None:
        """Commit the transaction after this poll's records.

        Needs `transaction.boundary=connector`.
        """
        self.transaction_end = "commit"

    def abort_transaction(self) -> None:
        """Abort the transaction after this poll's records.

        Needs `transaction.boundary=connector`.
        """
        self.transaction_end = "abort"


class TopicInfo(NamedTuple):
    """The id and the partition count of a topic that a sink reads."""

    id: str | None = None
    """Changes when the topic is deleted and created again. None if the brokers have no ids."""
    partitions: int = 1


@dataclass
class SinkContext(Context):
    """The services that the worker offers a sink task.

    Example:
        context.check_position(("orders", 0), 42, context.topic_id("orders"), "The table")
        context.seek({("orders", 0): 42})
    """

    assignment: set[TopicPartition] = field(default_factory=set)
    seeks: dict[TopicPartition, int] = field(default_factory=dict)
    flush_reports: Callable[[], None] = lambda: None
    """Waits until the bad records reported so far are in the dead-letter topic.

    A sink that stores offsets with its data calls it before storing them.
    """
    topics: dict[str, TopicInfo] = field(default_factory=dict)
    """The id and partition count of each assigned topic, as they were when `open` was called."""
    end_offset: Callable[[TopicPartition], int | None] = lambda _partition: None
    """Fetches a partition's end offset from the cluster."""
    locate: Callable[[str, lineage.Position], lineage.Verdict] | None = None
    """Checks with the cluster whether a topic still has the records that a stored position covers.

    `resume_offset` calls it.
    """
    timestamp_before: Callable[[TopicPartition, int], int | None] = lambda _partition, _at: None
    """Returns the timestamp of the record just before an offset, to be stored with that offset.

    It returns None unless the record is in the batch that was read last from its partition.
    """
    last_commit: Callable[[TopicPartition], lineage.Position | None] = lambda _partition: None
    """Fetches the sink's last committed offset of a partition.

    The result includes the topic's id and the time of that commit.
    """
    subscribed: Callable[[], Sequence[str]] = field(default=tuple, kw_only=True)
    """Fetches all topics that match `topics.regex`, including those that other tasks read."""
    next_offset: Callable[[TopicPartition], int | None] = field(
        default=lambda _: None, kw_only=True
    )
    """Returns how far a partition has been read, including transaction markers. Call it in `tick`."""
    check_assignment: Callable[[], None] = field(default=lambda: None, kw_only=True)
    """Raises `Unavailable` if the task has lost its partitions. It may ask the coordinator.

    Another task may have written newer records since, so call it before a write that was delayed.
    """
    renamed: Callable[[Record], str] = field(default=lambda r: r.topic, kw_only=True)
    """Returns the topic to which the transforms would route a record.

    A transform that drops or refuses the record is skipped.
    """
    draining: bool = field(default=False, kw_only=True)
    """True while a test waits for `flush`, which should then write as much as it does at a stop."""

    def seek(self, offsets: Offsets) -> None:
        """Continue reading from these `offsets` after the current call returns."""
        self.seeks.update(offsets)

    def topic_id(self, topic: str) -> str | None:
        """Return the id to store with an offset of an assigned `topic`.

        If the topic is created again, the task restarts before it gets a record of the new one.
        """
        return self.topics.get(topic, TopicInfo()).id

    def position(self, partition: TopicPartition, offset: int) -> lineage.Position:
        """Return the position to store for `partition`, where `offset` is the next offset to read.

        It adds the topic's id and a timestamp, which `resume_offset` checks later.
        """
        timestamp = self.timestamp_before(partition, offset)
        return lineage.Position(self.topic_id(partition[0]), partition[1], offset, timestamp)

    def partition_count(self, topic: str) -> int:
        """Return the number of partitions of an assigned `topic`."""
        return self.topics.get(topic, TopicInfo()).partitions

    def check_position(
        self, partition: TopicPartition, offset: int, topic_id: str | None, where: str
    ) -> None:
        """Check that the partition still has the records that a stored offset covers.

        Args:
            partition, offset: The stored position.
            topic_id: The topic id that was stored with the offset, or None.
            where: The name of the place that stores the offset, for the error message.

        Raises:
            ConnectError: The topic was created again, or has lost records before the offset.
        """
        self.resume_offset(partition[0], lineage.Position(topic_id, partition[1], offset), where)

    def resume_offset(
        self, topic: str, stored: lineage.Position, where: str, on_restore: str | None = None
    ) -> int:
        """Return the offset at which to resume reading, given a position that the sink has stored.

        This is normally the stored offset. But the topic may have been restored from a backup that
        lacks some records which the sink has already written. If `on_restore` is "resume", the
        result is then the offset of the first record that the sink has not seen.

        Args:
            topic, stored: The position, with the topic id and timestamp that were stored with it.
            where: The name of the place that stores the position, for the error message.
            on_restore: The sink's setting `on.topic.restore`, if it has that setting.

        Raises:
            ConnectError: The topic was created again, or has lost records before the offset.
        """
        verdict = (self.locate or self._locate_without_cluster)(topic, stored)
        if verdict.kinship is lineage.Kinship.OURS:
            return stored.offset
        found = f"{where} has offset {stored.offset} for {topic}-{stored.partition}, but {verdict.reason}"
        route, at = f"/connectors/{self.name}/offsets", verdict.resume_at
        reset = (
            f"stop the connector and reset its offsets (DELETE {route}), or give it another name"
        )
        if at is None:
            raise ConnectError(
                f"{found}: it was deleted and created again or rolled back, or this is another "
                f"cluster. Going on would skip records. To read it from its start, {reset}."
            )
        if on_restore == "resume":
            self.log.warning("%s. The sink keeps what it has, and goes on at offset %d.", found, at)
            return at
        how = f"set {ON_RESTORE.name}=resume" if on_restore else f"set that offset (PATCH {route})"
        raise ConnectError(
            f"{found}. The target has records that the topic has lost. To keep them and go on at "
            f"offset {at}, {how}; a sink that appends then stores a second time what is produced "
            f"again. To rebuild the target from the topic, empty it, then {reset}."
        )

    def _locate_without_cluster(self, topic: str, stored: lineage.Position) -> lineage.Verdict:
        end = self.end_offset((topic, stored.partition))
        if end is not None and stored.offset > end:
            return lineage.Verdict(lineage.Kinship.FOREIGN, None, f"the partition ends at {end}")
        return lineage.Lineage().locate(stored, self.topic_id(topic) or stored.history or "")


class Connector:
    """The base class of `Source` and `Sink`."""

    settings: ClassVar[Sequence[Setting]] = ()
    accepted: ClassVar[Sequence[str]] = ()
    """Glob patterns of additional valid keys, such as "source.cluster.*".

    Read them from `config.raw`.
    """
    unused: ClassVar[Sequence[Unused]] = ()
    """Settings of the Java connector that are harmless to ignore. They are logged."""
    refused: ClassVar[Sequence[Refused]] = ()
    """Settings of the Java connector that this one lacks, and must not ignore."""
    copies_bytes: ClassVar[bool] = False
    """If true, the worker's default converters are not used.

    Keys, values and headers stay bytes unless the connector's config names a converter.
    """
    only_form: ClassVar[str | None] = None
    """Set it to "java" or "barnabas" if the connector has only one `output.form`.

    The form "java" is the output of the Java connector, and "barnabas" is the native output. The
    connector's transforms and converters then use the same form.
    """
    version: ClassVar[str | None] = None
    default_converter: ClassVar[str] = "JsonConverter"
    """The converter for keys and values, unless the connector's or worker's config names one.

    With the default, a sink also reads plain JSON and text keys.
    """
    reconfigure_seconds: ClassVar[float | None] = None
    """If set, `task_configs` is called again at this interval.

    The tasks restart when its result changes.
    """

    config: Config

    @classmethod
    def validate(cls, config: Config, context: Context) -> MaybeAsync[None]:
        """Check the settings in `config` against each other. Raise `ConfigError` to refuse them.

        Called when a config is validated or submitted, so `context` does not belong to any task.
        """

    @classmethod
    def task_configs(
        cls, config: Config, context: Context
    ) -> MaybeAsync[Sequence[Mapping[str, str]]]:
        """Return one dict of extra settings per task, for at most `config["tasks.max"]` tasks."""
        raise NotImplementedError

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> MaybeAsync[bool]:
        """Called when a user changes the offsets of the stopped connector.

        Return True if the connector keeps no offsets in another system, or has changed those too.
        Raise `ConnectError` to refuse the change.

        Args:
            config, context: As in `validate`.
            offsets: Pairs of partition and offset, where the offset None means a reset. For a sink,
                each pair is a `TopicPartition` and an int.
        """
        del config, context, offsets
        return False

    @classmethod
    def earlier_form(
        cls, config: Config, context: Context, offsets: SourceOffsets
    ) -> MaybeAsync[str | None]:
        """Return the `output.form` in which the connector wrote before, or None if that is unknown.

        The form is "java" for the Java connector's output, or "barnabas" for the native one. The
        method is called for a connector that has the setting, if the worker has not recorded its
        form. An error fails the connector's start, unless `is_transient` returns True for it.

        Args:
            config, context: As in `validate`.
            offsets: A source's stored offsets. A sink inspects its target instead.
        """

    @classmethod
    def is_transient(cls, error: Exception) -> bool:
        """Return whether the task restarts with back-off after `error`, instead of failing."""
        return isinstance(error, RetriableError | ConnectionError | TimeoutError)

    def start(self) -> MaybeAsync[None]:
        """Open connections and files. Called once, before the task's other methods."""

    def stop(self) -> MaybeAsync[None]:
        """Release connections and files. Also called after a failure, even one in `start`."""


class Source(Connector):
    """Reads another system and returns records for Kafka. One instance is one task.

    An exception from a task's method fails the task, unless `is_transient` accepts it: then the
    task restarts from its committed offsets.

    Args:
        config: The parsed `settings`.
        context: The task's access to the worker.

    Example:
        class Counter(Source):
            def start(self):
                self.n = (self.context.offset({"counter": 1}) or {}).get("n", 0)

            def poll(self):
                self.n += 1
                position = {"source_partition": {"counter": 1}, "source_offset": {"n": self.n}}
                return Record("numbers", self.n, **position)
    """

    exactly_once: ClassVar[bool] = False
    """Whether the task resumes exactly at its stored offsets.

    `exactly.once.support=required` is refused without it.
    """
    defines_transactions: ClassVar[bool] = False
    """Whether the source calls `context.commit_transaction`.

    `transaction.boundary=connector` is refused without it.
    """

    def __init__(self, config: Config, context: SourceContext) -> None:
        self.config = config
        self.context = context

    @classmethod
    def task_configs(
        cls, config: Config, context: Context
    ) -> MaybeAsync[Sequence[Mapping[str, str]]]:
        """Divide the work: return one dict of extra settings for each task. By default one task.

        Called when the connector starts, and every `reconfigure_seconds`.

        Args:
            config, context: As in `validate`. Return at most `config["tasks.max"]` dicts.
        """
        del config, context
        return [{}]

    @classmethod
    def topics_written(cls, config: Config) -> Sequence[str]:
        """Return the topics that the source writes with this `config`, before any transform.

        `barnabas apply` grants rights on them, if the class is installed where it runs. A final `*`
        makes a prefix. The default, `*` alone, means that the config does not tell.
        """
        del config
        return ["*"]

    def poll(self) -> MaybeAsync[Polled]:
        """Return the next records, or None if there are none. The worker then waits briefly.

        Return within about a second, because offsets are committed only between calls. After
        `RetriableError` the worker repeats the call with back-off.
        """
        raise NotImplementedError

    def commit(self, offsets: SourceOffsets) -> MaybeAsync[None]:
        """Acknowledge records to the other system.

        Called once these `offsets` are stored and all records up to them are in Kafka.
        """


class TopicSource(Source):
    """A built-in source that writes to the topic in its setting `topic`."""

    topic_variables: ClassVar[Sequence[str]] = ()
    """The variables that the source replaces in that setting, such as `${file}`."""

    @classmethod
    def topics_written(cls, config: Config) -> Sequence[str]:
        """See `Source`."""
        return [topic_pattern(config["topic"], *cls.topic_variables)]


class Sink(Connector):
    """Writes records from Kafka to another system. One instance is one task.

    An exception from a task's method fails the task, unless `is_transient` accepts it: then the
    task restarts from its committed offsets. If the sink has neither `flush` nor `pre_commit`, the
    batches for which `put` has returned are committed first. Another sink's buffer may be lost by
    then, so it is not flushed, and its records come again.

    Args:
        config: The parsed `settings`.
        context: The task's access to the worker.

    Example:
        class Printer(Sink):
            def put(self, batch):
                for record in batch:
                    print(record.key, record.value)
    """

    follows_truncates: ClassVar[bool] = False
    """Whether the transform ExtractNewRecordState should pass a TRUNCATE on to this sink.

    Set it in a sink that has a `change_policy`.
    """

    def __init__(self, config: Config, context: SinkContext) -> None:
        self.config = config
        self.context = context

    @classmethod
    def task_configs(
        cls, config: Config, context: Context
    ) -> MaybeAsync[Sequence[Mapping[str, str]]]:
        """Return one dict of extra settings for each task. By default, `tasks.max` empty dicts.

        The tasks' consumer group divides the partitions among them. `config` and `context` are as
        in `validate`.
        """
        del context
        return [{} for _ in range(config["tasks.max"])]

    def change_policy(self) -> ChangePolicy | None:
        """Return which changes to tables the sink applies. Called once, after `start`.

        With a policy, each record that `put` gets has an `operation`. With None, the default, `put`
        gets the records exactly as the transforms returned them.
        """

    def open(self, partitions: Sequence[TopicPartition]) -> MaybeAsync[Offsets | None]:
        """Called when `partitions` are assigned.

        A sink that stores offsets in its target returns the offsets at which to resume.
        """

    def put(self, batch: Batch) -> MaybeAsync[None]:
        """Write or buffer a `batch` of one partition, in order. Tombstones have the value None.

        After `RetriableError` the worker repeats the call with back-off.
        """
        raise NotImplementedError

    def tick(self) -> MaybeAsync[None]:
        """Do time-based work. Called about once a second, whether or not there are records."""

    def flush(self) -> MaybeAsync[None]:
        """Make everything that `put` received durable. Called before each commit."""

    def pre_commit(self, offsets: Offsets) -> MaybeAsync[Offsets]:
        """Called after `flush` with the current `offsets`. Return those that are safe to commit."""
        return offsets

    def close(self, partitions: Sequence[TopicPartition]) -> MaybeAsync[None]:
        """Called when `partitions` are revoked.

        Drop their buffered records, which will be read again.
        """


@runtime_checkable
class Salvages(Protocol):
    """A built-in sink that can still tell which records it has written after a call raised."""

    def salvage_offsets(self, offsets: Offsets, bad: BadRecord | None) -> Offsets:
        """Make the records before the failure durable, and return the offsets that are safe.

        It replaces `flush` and `pre_commit` at the end of a failed run. `bad` is the error, if it
        is about one record. The method may raise `BadRecord` for an earlier record, and is then
        called again.
        """


class BulkSink(Sink):
    """A built-in sink that has no buffer, and so takes all batches that have arrived in one call."""

    between_writes: Callable[[bool], None] = staticmethod(lambda _waits: None)
    """The worker sets this, and a sink calls it before each part of a long `put_all`.

    The argument says whether that part may wait for a lock. If so, the worker first commits
    `offsets_written`, and otherwise it may. It raises if the rest must not be written now.
    """
    may_check: Callable[[], bool] = staticmethod(lambda: True)
    """The worker sets this too. It returns False if `check_assignment` would have to wait long."""

    def offsets_written(self) -> Offsets:
        """Return the offsets up to which a running or failed `put_all` has written."""
        return {}

    def put(self, batch: Batch) -> None:
        """Write one batch."""
        self.put_all([batch])

    def put_all(self, batches: Sequence[Batch]) -> None:
        """Write batches of any partitions, in order."""
        raise NotImplementedError


def has_no_buffer(sink: Sink) -> bool:
    """Whether the sink overrides neither `flush` nor `pre_commit`, so `put` must be durable."""
    return type(sink).flush is Sink.flush and type(sink).pre_commit is Sink.pre_commit


def takes_bulk(sink: Sink) -> TypeGuard[BulkSink]:
    """Whether `put_all` may replace `put`. A subclass with its own `put` must see every batch."""
    return type(sink).put is BulkSink.put

"""The classes that connectors extend.

One instance is one task. The worker calls its methods one at a time. Plain methods run in the
task's own thread and may block; `async def` methods run on the task's own event loop.
"""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Final, NamedTuple, TypeAlias, TypeVar

from barnabas.connect.access import FileAccess
from barnabas.connect.changes import ChangePolicy
from barnabas.connect.config import Config, Refused, Setting, Unused
from barnabas.connect.errors import ConnectError, RetriableError
from barnabas.connect.records import Batch, Position, Record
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
    doc="If the target has records that a restored topic has lost, resume keeps them and goes on.",
    choices=("fail", "resume"),
)


def position_key(partition: Position | None) -> tuple[tuple[str, Any], ...]:
    """A source partition in a form that can be a dict key, whatever the order of its fields."""
    return tuple(sorted((partition or {}).items()))


def _reraise(_record: Record, error: Exception) -> None:
    raise error


@dataclass
class Context:
    """What the worker offers a connector: `self.context` in a task.

    Example:
        context.log.info("Reading %s", context.path("orders.csv"))
    """

    name: str
    """The connector's name."""
    task_id: int = -1
    access: FileAccess = field(default_factory=FileAccess)
    client_settings: Callable[[str], dict[str, str]] = lambda _kind: {}
    """Settings for a "producer", "consumer" or "admin" client of the worker's cluster."""
    stopping: threading.Event = field(default_factory=threading.Event)
    """Set when the task should stop."""
    report: Callable[[Record, Exception], None] = _reraise
    """Hand a bad record to `errors.*`. Raises the error unless `errors.tolerance` is all."""
    progress: tuple[int, int] | None = None
    """Set it to (done, total), in any unit, to show a percentage on the terminal."""
    unfinished: bool = field(default=False, kw_only=True)
    """Set it while records are due later, as a line that waits for its end or a program that is still
    running. `--until-idle` does not end the worker meanwhile."""
    commit_requested: bool = False

    @property
    def log(self) -> logging.Logger:
        """The connector's logger."""
        return logging.getLogger(f"barnabas.connect.connectors.{self.name}")

    def path(self, path: str | os.PathLike[str]) -> Path:
        """Return `path` with its links resolved, if the worker allows it.

        Call it for every file that is not a setting of type "path", such as the matches of a glob.

        Raises:
            ConnectError: The path is outside `connector.allowed.paths`, or is the worker's own.
        """
        return self.access.path(path)

    def command(self, name: str) -> list[str]:
        """Return the arguments of the worker's `commands.NAME` with this `name`.

        Raises:
            ConnectError: The worker's config defines no such command.
        """
        return self.access.command(name)

    def wait(self, seconds: float) -> bool:
        """Sleep for `seconds` in a blocking method. Return True at once if the task should stop."""
        return self.stopping.wait(seconds)

    def request_commit(self) -> None:
        """Commit offsets after the current call, without waiting for the interval."""
        self.commit_requested = True


@dataclass
class SourceContext(Context):
    """What the worker offers a source task.

    Example:
        resume_at = (context.offset({"file": "orders.csv"}) or {}).get("line", 0)
    """

    stored: dict[Any, tuple[Position, Position | None]] = field(default_factory=dict)
    transaction_end: str | None = None
    store: Callable[[Position, Position], None] = lambda _partition, _offset: None
    """Store an offset durably before returning: an intent, ahead of its side effect. Call it only
    while no polled record of that partition is uncommitted, as in `start`."""
    backlog: bool = False
    """Set it while the source has more to read although a poll gives no records. The worker polls
    again at once and does not count the task as idle."""
    needs_key: Callable[[Record], bool] = field(default=lambda _record: False, kw_only=True)
    """Whether a record would reach a compacted topic without a key. It asks the cluster each time."""
    topic_of: Callable[[Record], str | None] = field(default=lambda r: r.topic, kw_only=True)
    """The topic that the transforms would give a record; None if they drop or refuse it."""

    def offset(self, partition: Position) -> Position | None:
        """Return the last committed offset of a source `partition`, or None."""
        return self.stored.get(position_key(partition), (None, None))[1]

    def offsets(self) -> SourceOffsets:
        """All committed offsets of the connector."""
        return [pair for pair in self.stored.values() if pair[1] is not None]

    def commit_transaction(self) -> None:
        """With `transaction.boundary=connector`: commit after the records of this poll."""
        self.transaction_end = "commit"

    def abort_transaction(self) -> None:
        """With `transaction.boundary=connector`: abort after the records of this poll."""
        self.transaction_end = "abort"


class TopicInfo(NamedTuple):
    """A topic that a sink reads."""

    id: str | None = None
    """Changes when the topic is deleted and created again. None if the brokers have no ids."""
    partitions: int = 1


@dataclass
class SinkContext(Context):
    """What the worker offers a sink task.

    Example:
        context.check_position(("orders", 0), 42, context.topic_id("orders"), "The table")
        context.seek({("orders", 0): 42})
    """

    assignment: set[TopicPartition] = field(default_factory=set)
    seeks: dict[TopicPartition, int] = field(default_factory=dict)
    flush_reports: Callable[[], None] = lambda: None
    """Wait until the dead letters so far are written. Call it before storing offsets with data."""
    topics: dict[str, TopicInfo] = field(default_factory=dict)
    """The topics of the assignment, as they were when `open` was called."""
    end_offset: Callable[[TopicPartition], int | None] = lambda _partition: None
    """Asks the cluster where a partition ends."""
    locate: Callable[[str, lineage.Position], lineage.Verdict] | None = None
    """Asks the cluster what a stored position means in a topic; see `resume_offset`."""
    timestamp_before: Callable[[TopicPartition, int], int | None] = lambda _partition, _at: None
    """The timestamp to store with a next offset, if the record before it was read a moment ago."""
    last_commit: Callable[[TopicPartition], lineage.Position | None] = lambda _partition: None
    """Asks the cluster for the sink's committed offset, with the topic's id and the time then."""
    subscribed: Callable[[], Sequence[str]] = field(default=tuple, kw_only=True)
    """Asks the cluster for the topics that match `topics.regex`, of whichever task."""
    renamed: Callable[[Record], str] = field(default=lambda r: r.topic, kw_only=True)
    """The topic that the transforms would give a record. Those that drop or refuse it don't count."""

    def seek(self, offsets: Offsets) -> None:
        """Continue from these `offsets` after the current call."""
        self.seeks.update(offsets)

    def topic_id(self, topic: str) -> str | None:
        """Return the id to store with an offset of an assigned `topic`.

        If the topic is created again, the task restarts before it gets a record of the new one.
        """
        return self.topics.get(topic, TopicInfo()).id

    def position(self, partition: TopicPartition, offset: int) -> lineage.Position:
        """Return what to store for the next `offset` of a `partition`; see `resume_offset`."""
        timestamp = self.timestamp_before(partition, offset)
        return lineage.Position(self.topic_id(partition[0]), partition[1], offset, timestamp)

    def partition_count(self, topic: str) -> int:
        """Return the number of partitions of an assigned `topic`."""
        return self.topics.get(topic, TopicInfo()).partitions

    def check_position(
        self, partition: TopicPartition, offset: int, topic_id: str | None, where: str
    ) -> None:
        """Check that a stored offset belongs to the partition as it is now.

        Args:
            partition, offset: The stored position.
            topic_id: The id stored with it, or None.
            where: Names the store, for the message.

        Raises:
            ConnectError: The topic was created again, or has lost records before the offset.
        """
        self.resume_offset(partition[0], lineage.Position(topic_id, partition[1], offset), where)

    def resume_offset(
        self, topic: str, stored: lineage.Position, where: str, on_restore: str | None = None
    ) -> int:
        """Return the first offset of a partition that a stored position does not cover.

        Args:
            topic, stored: The position, with the topic id and timestamp that were stored with it.
            where: Names the store, for the message.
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
    """What sources and sinks share."""

    settings: ClassVar[Sequence[Setting]] = ()
    accepted: ClassVar[Sequence[str]] = ()
    """Glob patterns of further valid keys, which `config.raw` has: "source.cluster.*"."""
    unused: ClassVar[Sequence[Unused]] = ()
    """Settings of the Java connector that are harmless to ignore. They are logged."""
    refused: ClassVar[Sequence[Refused]] = ()
    """Settings of the Java connector that this one lacks, and must not ignore."""
    copies_bytes: ClassVar[bool] = False
    """The worker's converters don't apply: keys, values and headers stay bytes unless the
    connector's config names a converter."""
    only_form: ClassVar[str | None] = None
    """For a connector with one form of output: that form. Its transforms and converters follow it."""
    version: ClassVar[str | None] = None
    default_converter: ClassVar[str] = "JsonConverter"
    """For keys and values, where neither the connector's config nor the worker's names one."""
    reconfigure_seconds: ClassVar[float | None] = None
    """Call `task_configs` again this often; tasks restart when its result changes."""

    config: Config

    @classmethod
    def validate(cls, config: Config, context: Context) -> MaybeAsync[None]:
        """Check the settings in `config` against each other. `context` belongs to no task.

        Called when a config is validated or submitted. Raise `ConfigError` to refuse it.
        """

    @classmethod
    def task_configs(
        cls, config: Config, context: Context
    ) -> MaybeAsync[Sequence[Mapping[str, str]]]:
        """One dict per task, at most `config["tasks.max"]`, with the keys to add to its config."""
        raise NotImplementedError

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> MaybeAsync[bool]:
        """Called when a user changes the offsets of the stopped connector.

        Return True if offsets kept elsewhere are changed too, or there are none. Raise
        `ConnectError` to refuse the change.

        Args:
            config, context: As in `validate`.
            offsets: Pairs of partition and offset; None resets. A sink's are `TopicPartition` and
                int.
        """
        del config, context, offsets
        return False

    @classmethod
    def earlier_form(
        cls, config: Config, context: Context, offsets: SourceOffsets
    ) -> MaybeAsync[str | None]:
        """Return the `output.form` of what the connector wrote before, or None if that is unknown.

        Called for a connector that has that setting, if the worker's own records don't say. An
        error fails the connector's start, unless `is_transient` accepts it.

        Args:
            config, context: As in `validate`.
            offsets: A source's stored offsets. A sink looks at its target instead.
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
    """Whether the task resumes exactly at its stored offsets."""
    defines_transactions: ClassVar[bool] = False
    """Whether it calls `context.commit_transaction`."""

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

    def poll(self) -> MaybeAsync[Polled]:
        """Return the next records, or None if there are none; the worker then waits a moment.

        Return within about a second: offsets are committed between two calls. After
        `RetriableError` the worker repeats the call with back-off.
        """
        raise NotImplementedError

    def commit(self, offsets: SourceOffsets) -> MaybeAsync[None]:
        """Acknowledge records to the other system.

        Called once these `offsets` are stored and all records up to them are in Kafka.
        """


class Sink(Connector):
    """Writes records from Kafka to another system. One instance is one task.

    An exception from a task's method fails the task, unless `is_transient` accepts it: then the
    task restarts from its committed offsets.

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
    """Whether ExtractNewRecordState passes a TRUNCATE on. Set it with `change_policy`."""

    def __init__(self, config: Config, context: SinkContext) -> None:
        self.config = config
        self.context = context

    @classmethod
    def task_configs(
        cls, config: Config, context: Context
    ) -> MaybeAsync[Sequence[Mapping[str, str]]]:
        """Return one dict of extra settings for each task. By default `tasks.max` empty ones.

        Their consumer group divides the partitions. `config` and `context` are as in `validate`.
        """
        del context
        return [{} for _ in range(config["tasks.max"])]

    def change_policy(self) -> ChangePolicy | None:
        """Return which changes to tables the sink applies. Called once, after `start`.

        With a policy, each record that `put` gets has an `operation`. With None, the default,
        records come as the transforms left them.
        """

    def open(self, partitions: Sequence[TopicPartition]) -> MaybeAsync[Offsets | None]:
        """Called when `partitions` are assigned. A sink that stores their offsets returns them."""

    def put(self, batch: Batch) -> MaybeAsync[None]:
        """Write or buffer a `batch` of one partition, in order. Tombstones have the value None.

        After `RetriableError` the worker repeats the call with back-off.
        """
        raise NotImplementedError

    def tick(self) -> MaybeAsync[None]:
        """Called about once a second, with or without records: for work that a clock triggers."""

    def flush(self) -> MaybeAsync[None]:
        """Make everything that `put` received durable. Called before each commit."""

    def pre_commit(self, offsets: Offsets) -> MaybeAsync[Offsets]:
        """Called after `flush` with the current `offsets`. Return those that are safe to commit."""
        return offsets

    def close(self, partitions: Sequence[TopicPartition]) -> MaybeAsync[None]:
        """Called when `partitions` are revoked. Drop their buffers: the records are read again."""

"""Records as typed changes to a table, and the one policy that decides which reach a sink.

A topic may hold a change as Debezium's envelope, as a plain row, as a tombstone, or as a null with
a header of `change_events`. The worker decodes these forms here, after the transforms. A sink with a
`ChangePolicy` therefore gets only rows with an `Operation` that it has asked for, and reads no header.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache
from itertools import chain
from logging import Logger
from operator import itemgetter
from typing import Any, Final, NamedTuple, Protocol

from barnabas.connect import change_events
from barnabas.connect.config import Setting
from barnabas.connect.errors import ConnectError, DataError, MismatchError
from barnabas.connect.patterns import topic_name
from barnabas.connect.records import Batch, Operation, Record, batched
from barnabas.wire.partitions import TopicPartition

TRUNCATE: Final = Setting(
    "truncate.enabled",
    "boolean",
    None,
    "A TRUNCATE empties the table; by default as delete.enabled.",
)
NULL_VALUES: Final = Setting(
    "behavior.on.null.values",
    default=None,
    doc="Whether a tombstone that deletes nothing is a bad record or is skipped.",
    choices=("fail", "ignore"),
)
_BY_CODE: Final = {"u": Operation.UPDATE, "d": Operation.DELETE, "t": Operation.TRUNCATE}
_WRITES: Final = {"c": Operation.INSERT, "r": Operation.INSERT, "u": Operation.UPDATE}
_MARKS: Final = frozenset((change_events.TRUNCATE_HEADER, change_events.REPEAT_HEADER))
_NO_DELETE: Final = object()
_BY_HAND: Final = "Remove the old rows from the target yourself, and set truncate.enabled=false."


class TaskContext(Protocol):
    """The part of `SinkContext` that the policy uses."""

    @property
    def report(self) -> Callable[[Record, Exception], None]:
        """Takes a bad record."""

    @property
    def log(self) -> Logger:
        """The connector's logger."""

    @property
    def subscribed(self) -> Callable[[], Sequence[str]]:
        """Lists the topics of all the sink's tasks."""

    @property
    def renamed(self) -> Callable[[Record], str]:
        """Gives the topic that the transforms make of a record's."""

    def partition_count(self, topic: str) -> int:
        """The number of partitions of an assigned topic."""


class RowChange(NamedTuple):
    """What one record says about a table."""

    operation: Operation
    repeat: bool
    """Capture has sent the row before, and sends it again only to correct copies of it."""
    shared: bool
    """A truncate's topic also has the rows of tables that were not emptied."""


@lru_cache(256)
def _change(code: str, repeat: bool, shared: bool) -> RowChange:
    return RowChange(_BY_CODE.get(code, Operation.INSERT), repeat, shared)


def _has_marks(batch: Batch) -> bool:
    return not _MARKS.isdisjoint(map(itemgetter(0), chain.from_iterable(batch.headers or ())))


def nested_field(value: Any, path: str) -> Any:
    """The field with a dotted path; None if there is none."""
    for name in path.split("."):
        value = value.get(name) if isinstance(value, dict) else None
    return value


def _source_of(other: str, topic: str, source: Mapping[str, Any]) -> dict[str, Any]:
    """The `source` of the events in the topic `other`, as far as an event of `topic` tells.

    Capture names a topic after its database, schema and table. So a name that `topic` shows and `other`
    does not is different there. All else may be the same.
    """

    def differs(value: Any) -> bool:
        name = topic_name(value) if isinstance(value, str) and value else None
        if name in topic.split("."):
            return name not in other.split(".")
        return name is not None and name in topic and name not in other

    return {key: f"_{value}" if differs(value) else value for key, value in source.items()}


@dataclass(frozen=True, kw_only=True)
class ChangePolicy:
    """Which changes a sink applies. `Sink.change_policy` returns it.

    Example:
        policy = ChangePolicy(keyed=True, deletes=True, topics=["orders"])
    """

    keyed: bool = False
    """A row replaces the earlier row with its key. Otherwise the sink appends."""
    deletes: bool = False
    skips_deletes: bool = False
    """Without `deletes`, a delete is skipped instead of being a bad record."""
    truncates: bool | None = None
    """The setting `truncate.enabled`."""
    can_truncate: bool = True
    unwraps: bool = False
    """Debezium's envelope stands for the row that it leaves."""
    route: Callable[[str, Mapping[str, Any]], str] | None = None
    """Gives a record's new topic from its topic and its envelope's `source`. Raises `DataError`."""
    deletes_by_row: bool = False
    """A delete needs the old row or its envelope, so the tombstone that follows it is skipped. Any
    other tombstone deletes if its key has all `key_fields`, and is skipped with a warning if not."""
    key_fields: Sequence[str] = ()
    operation_field: str | None = None
    """The path of a field that has I, U or D."""
    topics: Sequence[str] = ()
    """All topics of the sink; empty if it reads by a pattern."""
    table_of: Callable[[str], object] = str
    _deleted: dict[TopicPartition | None, Any] = field(default_factory=dict, init=False)
    """The key of each partition's last record, if that was a delete with its row."""
    _warned: set[str] = field(default_factory=set, init=False)

    def apply(self, batch: Batch, context: TaskContext) -> list[Batch]:
        """Return the changes of `batch` that the sink gets, and report the bad records to `context`.

        Raises:
            ConnectError: A truncate can be neither followed nor skipped.
        """
        deleted = self._deleted.pop(batch.origin, _NO_DELETE)
        if self._needs_no_decision(batch):
            if None in batch.values:
                insert, delete = Operation.INSERT, Operation.DELETE
                batch.operations = [delete if each is None else insert for each in batch.values]
            return [batch]
        if (unwrapped := self._only_rows(batch)) is not None:
            return [unwrapped]
        records, repeats = [], 0
        for record in batch:
            try:
                event, follows_delete, deleted = record.value, record.key == deleted, _NO_DELETE
                if (change := self._decode(record)) is None:
                    continue
                if change.operation is Operation.DELETE and self.deletes_by_row:
                    if event is not None:
                        deleted = record.key
                    elif follows_delete or not self._key_as_row(record, context):
                        continue
                if change.repeat and not self.keyed:
                    repeats += 1
                elif self._passes(change, record, event, context):
                    record.operation = change.operation
                    records.append(record)
            except DataError as error:
                context.report(record, error)
        self._deleted[batch.origin] = deleted
        if repeats:
            context.log.warning(
                "%d rows that capture sent to %s again are skipped, because the sink only appends. "
                "Their stored form may be out of date.",
                *(repeats, batch.topic),
            )
        return batched(records, merge_nulls=True)

    def _needs_no_decision(self, batch: Batch) -> bool:
        by_key = self.deletes and not self.deletes_by_row
        if self.unwraps or self.operation_field or (not by_key and None in batch.values):
            return False
        return not _has_marks(batch)

    def _only_rows(self, batch: Batch) -> Batch | None:
        """The rows of a batch in which each envelope is an insert or an update; else None."""
        schema = batch.value_schema and batch.value_schema.by_name.get("after")
        if (
            not self.unwraps
            or self.route
            or _has_marks(batch)
            or (batch.value_schema and not schema)
        ):
            return None
        try:
            rows = [event["after"] if "source" in event else None for event in batch.values]
            operations = [_WRITES[event["op"]] for event in batch.values]
        except (LookupError, TypeError):
            return None
        if None in rows:
            return None
        return replace(
            batch,
            values=rows,
            value_schema=schema,
            operations=operations if Operation.UPDATE in operations else None,
        )

    def _decode(self, record: Record) -> RowChange | None:
        """Leaves the row in the record's value. None for a record that changes no table."""
        event, names = record.value, dict(record.headers)
        if event is None:
            code = "t" if record.key is None and change_events.TRUNCATE_HEADER in names else "d"
        elif self.unwraps and change_events.is_change_event(record):
            if (code := event["op"]) == "m":
                return None
            if self.route is not None:
                record.topic = self.route(record.topic, event["source"])
            record.value = event.get("before" if code == "d" else "after")
            record.value_schema = record.value_schema and record.value_schema.by_name.get("after")
            code = "d" if record.value is None and code != "t" else code
        elif self.route is not None:
            raise MismatchError(
                "the table's name has ${source.*}, and the record is no change event; remove the "
                "transform that unwraps it, or name the table by ${topic}"
            )
        elif self.operation_field:
            letter = str(nested_field(event, self.operation_field)).strip()[:1].lower()
            code = letter if letter in ("u", "d") else "c"
        else:
            code = "c"
        marks = change_events.REPEAT_HEADER in names, change_events.SHARED_HEADER in names
        return _change(code, *marks)

    def _key_as_row(self, record: Record, context: TaskContext) -> bool:
        """Make a tombstone's key its row, if that is enough to delete it."""
        key, fields = record.key, self.key_fields
        if fields and isinstance(key, dict) and all(name in key for name in fields):
            record.value, record.value_schema = key, record.key_schema
            return True
        if self.deletes and record.topic not in self._warned:
            self._warned.add(record.topic)
            context.log.warning(
                "A tombstone in %s deletes nothing, because this sink finds rows by their values. "
                "If a transform makes tombstones of deletes, remove it, or delete by the record's key.",
                record.topic,
            )
        return False

    def _passes(self, change: RowChange, record: Record, event: Any, context: TaskContext) -> bool:
        if change.operation is Operation.TRUNCATE:
            return self._follows_truncate(change, record, event, context)
        if change.operation is not Operation.DELETE or self.deletes:
            return True
        if self.skips_deletes:
            return False
        raise DataError(
            "the record is a tombstone; set delete.enabled=true if the sink has that setting, or "
            f"{NULL_VALUES.name}=ignore to keep the row"
        )

    def _other_tables(
        self, topic: str, record: Record, event: Any, context: TaskContext
    ) -> Iterator[object]:
        """The tables that the sink's other topics go to, as if each of them had sent this record."""
        others = [each for each in self.topics or context.subscribed() if each != topic]
        if not self.topics and self.route is None:  # a topic that matched may be gone
            yield self.table_of(f"{record.topic}_")
        for other in others:
            with suppress(DataError):  # that topic has no table
                name = context.renamed(record.replace(topic=other, value=event))
                if self.route is not None and event is not None:
                    name = self.route(name, _source_of(other, topic, event["source"]))
                yield self.table_of(name)

    def _follows_truncate(
        self, change: RowChange, record: Record, event: Any, context: TaskContext
    ) -> bool:
        topic = record.origin[0] if record.origin else record.topic
        what = f"the source table of {topic} was emptied by TRUNCATE"
        if self.truncates is None and self.keyed and not self.deletes:
            choice = "Set truncate.enabled=true to empty its copy too, or false to keep the rows."
            raise MismatchError(f"{what}. {choice if self.can_truncate else _BY_HAND}")
        if not (self.deletes if self.truncates is None else self.truncates):
            context.log.warning("%s; the target keeps its rows, as truncate.enabled is off.", what)
            return False
        count, table = context.partition_count(topic), self.table_of(record.topic)
        if not self.can_truncate:
            obstacle = "this sink can't follow that"
        elif change.shared:
            obstacle = "the topic has the rows of other tables too"
        elif table in self._other_tables(topic, record, event, context):
            obstacle = f"{table} may have rows of other topics too"
        elif count > 1:
            obstacle = (
                f"the topic has {count} partitions, so it is not known which rows came before that"
            )
        else:
            return True
        raise ConnectError(f"{what}, but {obstacle}. {_BY_HAND}")

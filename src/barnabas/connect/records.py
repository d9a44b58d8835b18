"""Records, and batches of records that share a topic and schemas."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, replace
from enum import Enum
from itertools import repeat
from typing import Any, TypeAlias

from barnabas.connect.schema import Schema
from barnabas.wire.partitions import TopicPartition

Headers: TypeAlias = Sequence[tuple[str, Any]]
Position: TypeAlias = Mapping[str, Any]
"""A source partition or source offset: a flat dict of strings, numbers, booleans and None."""


class Operation(Enum):
    """What a record does to a table. A plain row counts as an insert.

    Example:
        def is_gone(record):
            return record.operation is Operation.DELETE
    """

    INSERT = "insert"
    UPDATE = "update"
    DELETE = "delete"
    TRUNCATE = "truncate"


@dataclass(slots=True)
class Record:
    """One record. A transform may assign to its attributes, or return `replace(...)`.

    Example:
        Record("orders", {"item": "tea"}, key="ann").replace(topic="archive")
    """

    topic: str
    value: Any
    key: Any = None
    value_schema: Schema | None = None
    key_schema: Schema | None = None
    headers: Headers = ()
    timestamp: int | None = None
    """Milliseconds since the epoch."""
    partition: int | None = None
    offset: int | None = None
    """In a sink, the record's offset in the partition `origin`."""
    origin: TopicPartition | None = None
    """In a sink, the topic and partition that the record was read from.

    Transforms don't change it.
    """
    source_partition: Position | None = None
    """In a source, identifies the file, table or stream that the record was read from."""
    source_offset: Position | None = None
    """In a source, the position at which to resume once this record has been written."""
    operation: Operation = Operation.INSERT
    """In a sink with a `change_policy`, what to do with the row.

    A delete's value may be the old row.
    """

    def replace(self, **changes: Any) -> Record:
        """Return a copy with the attributes in `changes`."""
        return replace(self, **changes)


@dataclass(slots=True)
class Batch:
    """Records that share a topic and schemas, stored as columns of equal length.

    Iterating over a batch gives a `Record` for each row. A column may be None if no record has a
    value in it. The other attributes are those of `Record`, and `source_offset` is the position
    after the last record. A source may return a batch without values, just to advance its offset.

    Raises:
        ValueError: The columns differ in length.

    Example:
        batch = Batch("orders", ["tea", "milk"], keys=["ann", "bo"])
        assert batch.record(1).key == "bo"
    """

    topic: str
    values: Sequence[Any]
    _: KW_ONLY
    keys: Sequence[Any] | None = None
    value_schema: Schema | None = None
    key_schema: Schema | None = None
    headers: Sequence[Headers] | None = None
    timestamps: Sequence[int | None] | None = None
    partition: int | None = None
    offsets: Sequence[int] = ()
    origin: TopicPartition | None = None
    source_partition: Position | None = None
    source_offset: Position | None = None
    operations: Sequence[Operation] | None = None
    """The operation of each record, or None if all records are inserts."""

    def __post_init__(self) -> None:
        if isinstance(self.values, str | bytes | dict):
            raise TypeError("a Batch takes a list of values; use Record for a single one")
        for name in ("keys", "headers", "timestamps"):
            column = getattr(self, name)
            if column is not None and len(column) != len(self.values):
                raise ValueError(f"the batch has {len(self.values)} values, {len(column)} {name}")

    def __len__(self) -> int:
        return len(self.values)

    def record(self, index: int) -> Record:
        """Return the record at `index`."""
        return Record(
            self.topic,
            self.values[index],
            self.keys[index] if self.keys else None,
            self.value_schema,
            self.key_schema,
            self.headers[index] if self.headers else (),
            self.timestamps[index] if self.timestamps else None,
            self.partition,
            self.offsets[index] if self.offsets else None,
            self.origin,
            operation=self.operations[index] if self.operations else Operation.INSERT,
        )

    def __iter__(self) -> Iterator[Record]:
        return map(
            Record,
            repeat(self.topic),
            self.values,
            self.keys or repeat(None),
            repeat(self.value_schema),
            repeat(self.key_schema),
            self.headers or repeat(()),
            self.timestamps or repeat(None),
            repeat(self.partition),
            self.offsets or repeat(None),
            repeat(self.origin),
            *((repeat(None), repeat(None), self.operations) if self.operations else ()),
        )


def batched(records: Iterable[Record], *, merge_nulls: bool = False) -> list[Batch]:
    """Group consecutive records that have the same topic, partitions and schemas into batches.

    The order is kept. With `merge_nulls`, a null key or value without a schema fits any schema, so
    it does not start a new batch.
    """
    runs: list[list[Record]] = []
    first: Record | None = None
    for record in records:
        if (
            first is not None
            and record.topic == first.topic
            and record.partition == first.partition
            and record.origin == first.origin
            and record.source_partition == first.source_partition
            and _fits(first.value_schema, record.value_schema, record.value, merge_nulls)
            and _fits(first.key_schema, record.key_schema, record.key, merge_nulls)
        ):
            runs[-1].append(record)
        else:
            first = record
            runs.append([record])
    return [_batch(run) for run in runs]


def _fits(wanted: Schema | None, schema: Schema | None, value: Any, merge_nulls: bool) -> bool:
    return schema is wanted or schema == wanted or (merge_nulls and schema is value is None)


def _batch(run: list[Record]) -> Batch:
    first = run[0]
    keys = [record.key for record in run]
    timestamps = [record.timestamp for record in run]
    headers = [record.headers for record in run]
    operations = [record.operation for record in run]
    positions = (each.source_offset for each in reversed(run) if each.source_offset is not None)
    return Batch(
        first.topic,
        [record.value for record in run],
        keys=None if keys.count(None) == len(run) else keys,
        value_schema=first.value_schema,
        key_schema=first.key_schema,
        headers=headers if any(headers) else None,
        timestamps=None if timestamps.count(None) == len(run) else timestamps,
        partition=first.partition,
        offsets=[record.offset for record in run if record.offset is not None],
        origin=first.origin,
        source_partition=first.source_partition,
        source_offset=next(positions, None),
        operations=None if operations.count(Operation.INSERT) == len(run) else operations,
    )

"""Writes topics to an object store, exactly once, with the config names of the S3 sink.

Each Kafka partition has a manifest in the store. Before a range of offsets is written, the
manifest names the range and its objects; afterwards it names only the next offset. A task that
finds an unfinished range keeps it if all its objects exist, and otherwise deletes them and reads
the range again. So no record is stored twice, even where a clock decides the cuts.
"""

from __future__ import annotations

import errno
import gzip
import json
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Offsets, Sink
from barnabas.connect.connectors import partitioners
from barnabas.connect.connectors.partitioners import check_folders, class_choice, segment
from barnabas.connect.connectors.stores import Store, open_store
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import ConfigError, ConnectError, DataError, Unavailable, require
from barnabas.connect.records import Batch, Record, TopicPartition
from barnabas.connect.schema import Schema

_SUFFIXES: Final = {"Json": ".json", "Parquet": ".parquet", "ByteArray": ".bin"}
_LASTING: Final = (errno.EROFS, errno.ENOTDIR, errno.ENAMETOOLONG, errno.EINVAL)


class Superseded(Unavailable):
    """Another task has written this partition. This one restarts from what is stored."""


def _format(text: str) -> str:
    return class_choice("Json" if text.lower() == "jsonl" else text, "Format", tuple(_SUFFIXES))


def estimated_bytes(values: Sequence[Any]) -> int:
    """Roughly the memory that values take, from a sample."""
    sample = values[:: len(values) // 16 + 1]
    return len(values) * (200 + 2 * len(repr(sample)) // max(len(sample), 1))


@dataclass
class _Buffer:
    """The records of one Kafka partition that are not written yet, by their object's folder."""

    first: int
    next: int = 0
    count: int = 0
    size: int = 0
    schema: Schema | None = None
    first_time: int | None = None
    created: float = field(default_factory=time.monotonic)
    folders: dict[str, list[Record]] = field(default_factory=dict)


class ObjectStoreSink(Sink):
    """Objects are named `{topics.dir}/{topic}/{partition folders}/{topic}+{p}+{offset}.{format}`."""

    settings = (
        Setting("s3.bucket.name", default=None, doc="The S3 bucket."),
        Setting(
            "store.url",
            default=None,
            doc="With a bucket, S3's endpoint; else a folder, or an s3://, gs:// or az:// URL.",
        ),
        Setting("s3.region", default=None, doc="The bucket's region."),
        Setting("aws.access.key.id", default=None, doc="If not set, AWS's usual sources apply."),
        Setting("aws.secret.access.key", "password", None, "The key's secret."),
        Setting("topics.dir", default="topics", doc="The top folder.", check=check_folders),
        Setting("format.class", default="Json", doc="Json, Parquet or ByteArray.", check=_format),
        Setting("s3.compression.type", default="none", doc="For JSON.", choices=("none", "gzip")),
        Setting(
            "parquet.codec",
            default="snappy",
            doc="Parquet's compression.",
            choices=("none", "snappy", "gzip", "brotli", "lz4", "zstd"),
        ),
        Setting("flush.size", "int", None, "Write a partition at this many records.", minimum=1),
        Setting("rotate.interval.ms", "long", -1, "Write when the records' times span this much."),
        Setting(
            "rotate.schedule.interval.ms",
            "long",
            None,
            "Write records that have waited this long; 60000 unless flush.size is set.",
        ),
        Setting("buffer.memory", "long", 128 << 20, "Write early beyond this size.", minimum=1),
        Setting(
            "behavior.on.null.values",
            default="fail",
            doc="Whether a tombstone is a bad record or is skipped.",
            choices=("fail", "ignore"),
        ),
        *partitioners.SETTINGS,
    )
    accepted = ("storage.class", "locale", "s3.part.size", "schema.compatibility")

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check what can be checked without the store."""
        partitioners.partitioner(config)
        if (config["aws.access.key.id"] is None) != (config["aws.secret.access.key"] is None):
            raise ConfigError("aws.secret.access.key", "and aws.access.key.id go together")
        if _format(config["format.class"]) == "Parquet":
            require("pyarrow", "parquet")
        open_store(config, context)

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Remove the manifests, so that the consumer group's offsets apply."""
        store = open_store(config, context)
        for name, _ in offsets:
            _recover(store, key := _manifest_key(config, context, name))
            store.delete(key)
        return True

    @classmethod
    def is_transient(cls, error: Exception) -> bool:
        """Trouble with the network or the store passes; a missing bucket or right does not."""
        if isinstance(error, PermissionError | FileNotFoundError | FileExistsError):
            return False
        if isinstance(error, OSError):
            return error.errno not in _LASTING
        names = {kind.__name__ for kind in type(error).__mro__}
        network = {"ConnectionError", "HTTPClientError", "ClientConnectionError", "FSTimeoutError"}
        return bool(names & network) or super().is_transient(error)

    def start(self) -> None:
        """Prepare; the store is first used when partitions are assigned."""
        self._store = open_store(self.config, self.context)
        self._partitioner = partitioners.partitioner(self.config)
        self._format = _format(self.config["format.class"])
        self._buffers: dict[TopicPartition, _Buffer] = {}
        self._manifests: dict[TopicPartition, bytes | None] = {}
        self._max_wait_ms = self.config["rotate.schedule.interval.ms"]
        if self._max_wait_ms is None:
            self._max_wait_ms = -1 if self.config["flush.size"] else 60_000

    def open(self, partitions: Sequence[TopicPartition]) -> Offsets:
        """Go on where the manifests say."""
        for name in partitions:
            key = _manifest_key(self.config, self.context, name)
            self._manifests[name] = _recover(self._store, key)
        found = {name: self._manifests[name] for name in partitions}
        return {name: json.loads(data)["next"] for name, data in found.items() if data}

    def put(self, batch: Batch) -> None:
        """Buffer the records, and write where a limit is reached."""
        assert batch.origin is not None
        name, config = batch.origin, self.config
        top = f"{config['topics.dir'].strip('/')}/{segment(batch.topic)}/".lstrip("/")
        size = estimated_bytes(batch.values) // max(len(batch), 1)
        limit, span = config["flush.size"], config["rotate.interval.ms"]
        for record, offset in zip(batch, batch.offsets, strict=True):
            if record.value is None and config["behavior.on.null.values"] == "ignore":
                continue
            try:
                at = partitioners.record_time(config, record) if span > 0 else None
                folder = top + self._prepared(record)
            except DataError as error:
                self.context.report(record, error)
                continue
            buffer = self._buffers.get(name)
            if buffer is not None and self._starts_new_objects(buffer, record, at):
                self._write(name)
                buffer = None
            if buffer is None:
                buffer = _Buffer(offset, schema=record.value_schema, first_time=at)
                self._buffers[name] = buffer
            buffer.folders.setdefault(folder, []).append(record)
            buffer.next, buffer.count, buffer.size = (
                offset + 1,
                buffer.count + 1,
                buffer.size + size,
            )
            if buffer.count == limit:
                self._write(name)
        while sum(each.size for each in self._buffers.values()) > config["buffer.memory"]:
            self._write(max(self._buffers, key=lambda each: self._buffers[each].size))

    def _prepared(self, record: Record) -> str:
        """The record's folders. For formats of lines, its value becomes the line."""
        if record.value is None:
            raise DataError("the value is null; set behavior.on.null.values=ignore to skip those")
        folders = self._partitioner(record)
        if self._format == "Json":
            record.value = dumps(record.value).encode(errors="backslashreplace")
        elif self._format == "ByteArray" and not isinstance(record.value, bytes):
            raise DataError("ByteArrayFormat needs value.converter=ByteArrayConverter")
        return folders

    def _starts_new_objects(self, buffer: _Buffer, record: Record, at: int | None) -> bool:
        schema = record.value_schema
        if self._format == "Parquet" and schema is not buffer.schema:
            if schema != buffer.schema:
                return True
            buffer.schema = schema
        if at is None or buffer.first_time is None:
            return False
        return bool(at - buffer.first_time >= self.config["rotate.interval.ms"])

    def tick(self) -> None:
        """Write what has waited long enough."""
        for name, buffer in list(self._buffers.items()):
            if 0 <= self._max_wait_ms <= (time.monotonic() - buffer.created) * 1000:
                self._write(name)

    def flush(self) -> None:
        """A commit cuts no objects, except the last one before the task stops."""
        for name in list(self._buffers) if self.context.stopping.is_set() else ():
            self._write(name)

    def pre_commit(self, offsets: Offsets) -> Offsets:
        """What is buffered is not committed."""
        return {**offsets, **{name: buffer.first for name, buffer in self._buffers.items()}}

    def close(self, partitions: Sequence[TopicPartition]) -> None:
        """Drop the buffers."""
        for name in partitions:
            self._buffers.pop(name, None)

    def _write(self, name: TopicPartition) -> None:
        buffer, objects = self._buffers[name], {}
        for folder, records in buffer.folders.items():
            suffix, data = self._encoded(records)
            if data:
                # The name has the topic that was read: a transform may route several into one.
                objects[f"{folder}/{name[0]}+{name[1]}+{records[0].offset:010}{suffix}"] = data
        self.context.flush_reports()
        store, key = self._store, _manifest_key(self.config, self.context, name)
        if store.read(key) != self._manifests[name]:
            raise Superseded(f"another task has written {name[0]}-{name[1]} to the store")
        intent = {"next": buffer.next, "first": buffer.first, "objects": list(objects)}
        store.write(key, json.dumps(intent).encode())
        for path, data in objects.items():
            store.write(path, data)
        self._manifests[name] = _finish(store, key, buffer.next)
        del self._buffers[name]
        self.context.request_commit()

    def _encoded(self, records: list[Record]) -> tuple[str, bytes]:
        suffix = _SUFFIXES[self._format]
        if self._format == "Parquet":
            from barnabas.connect.connectors.arrow import parquet_bytes, to_table

            table, codec = to_table(records, self.context.report)[0], self.config["parquet.codec"]
            suffix = suffix if codec == "none" else f".{codec}{suffix}"
            return suffix, parquet_bytes(table, codec) if table.num_rows else b""
        data = b"\n".join([record.value for record in records]) + b"\n"
        if self.config["s3.compression.type"] == "gzip":
            return suffix + ".gz", gzip.compress(data, 6, mtime=0)
        return suffix, data


def _manifest_key(config: Config, context: Context, name: TopicPartition) -> str:
    """Query engines skip folders that begin with an underscore; globs don't match the suffix."""
    top = config["topics.dir"].strip("/")
    return f"{top}/_offsets/{segment(context.name)}/{segment(name[0])}+{name[1]}.offset".lstrip("/")


def _finish(store: Store, key: str, offset: int) -> bytes:
    data = json.dumps({"next": offset}).encode()
    store.write(key, data)
    return data


def _recover(store: Store, key: str) -> bytes | None:
    """Complete or undo an unfinished write. Returns the manifest."""
    data = store.read(key)
    try:
        manifest: Any = {"next": 0} if data is None else json.loads(data)
        offset, objects = int(manifest["next"]), manifest.get("objects")
    except (ValueError, KeyError, TypeError):
        raise ConnectError(
            f"{key} is damaged; delete it to go on from the group's offset"
        ) from None
    if objects is None:
        return data
    if not all(map(store.exists, objects)):
        for path in objects:
            store.delete(path)
        offset = manifest["first"]
    return _finish(store, key, offset)

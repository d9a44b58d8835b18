"""A sink that writes topics to an object store exactly once, configured like Confluent's S3 sink.

Records are buffered for each Kafka partition. A buffer is written ("rotated") when it reaches a
limit of count, time or memory, or when the schema changes. One write can produce several objects:
one for each folder, and separate ones for keys and headers.

The position is kept in the store, in one manifest for each partition. `object_manifest.py` explains
how it makes a write atomic across crashes. A task resumes at the manifest's offset, in preference
to its consumer group's. Before each write it checks that the manifest is unchanged. If another task
has written it, this task raises `Superseded` and restarts.

A data object is never overwritten. If its name is needed for other records, they get a name with an
added number.

`forms.ObjectStore` lists what differs in the Java form.
"""

import math
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import lru_cache, partial
from itertools import count
from operator import attrgetter
from typing import Any, ClassVar, Final

from barnabas.connect import forms
from barnabas.connect.config import Config, Refused, Setting, Unused
from barnabas.connect.connector import ON_RESTORE, Context, Offsets, Sink
from barnabas.connect.connectors import object_settings, partitioners
from barnabas.connect.connectors.csv_types import time_zone
from barnabas.connect.connectors.exact.adjustments import ADJUSTMENTS, Adjustments
from barnabas.connect.connectors.object_formats import (
    EncodedObjects,
    Encoder,
    Entry,
    Format,
    Lines,
    Parquet,
    header_list,
    json_line,
)
from barnabas.connect.connectors.object_manifest import Manifest, recover
from barnabas.connect.connectors.object_settings import part_formats
from barnabas.connect.connectors.object_values import AvroFile, View, extends, java_json, projected
from barnabas.connect.connectors.partitioners import segment
from barnabas.connect.connectors.stores import Store, open_store
from barnabas.connect.converters.quoted_keys import check_key
from barnabas.connect.errors import BadRecord, ConfigError, DataError, Unavailable, require
from barnabas.connect.logical import DAY_MS, text_of, to_time_ms
from barnabas.connect.records import Batch, Record
from barnabas.connect.schema import Schema
from barnabas.wire.lineage import Position
from barnabas.wire.partitions import TopicPartition

OFFSET: Final = "\0"
"""The placeholder for the first record's offset in an object's name."""
_ESCAPES: Final = {r"\n": "\n", r"\r": "\r", r"\t": "\t", r"\\": "\\"}
_JAVA_SUFFIXES: Final = {"gzip": "gz", "brotli": "br"}
_HEADERS: Final = Schema.array(
    Schema.struct({"key": Schema.STRING, "value": Schema.STRING.as_optional()})
)


class Superseded(Unavailable):
    """Another task has written the same partition. This task restarts from the stored offset."""


def estimated_bytes(values: Sequence[Any]) -> int:
    """Estimate from a sample how much memory the values take."""
    sample = values[:: len(values) // 16 + 1]
    return len(values) * (200 + 2 * len(repr(sample)) // max(len(sample), 1))


@dataclass
class _Buffer:
    """The records of one Kafka partition that are not written yet."""

    first: int
    next: int = 0
    size: int = 0
    schema: Schema | None = None
    key_schema: Schema | None = None
    first_time: int | None = None
    due: float = math.inf
    """When it must be written, by the monotonic clock."""
    entries: list[Entry] = field(default_factory=list)


class ObjectStoreSink(Sink):
    """Writes topics to S3, Google Cloud Storage, Azure or a folder, exactly once.

    Objects are named `{topics.dir}/{topic}/{partition folders}/{topic}+{p}+{offset}.{format}`. If a
    name is already taken, a number is added to the new one.

    A task begins by writing, reading and deleting a test object, so a missing bucket or permission
    is reported immediately.

    In Parquet, a new schema starts a new file. Without a schema, a column keeps the type of its
    first value: BIGINT for a whole number named like `id` or `user_id`, DOUBLE for other numbers,
    and JSON text for lists and maps.

    There are three differences from Confluent's sink. Parquet's decimals have at most 76 digits, or
    38 with `output.form=barnabas`. Object tags are refused, and so is
    `schema.compatibility=FORWARD`.

    With `schema.compatibility` BACKWARD or FULL, a record with an older schema is written in the
    newer schema of the current object. With `output.form=java`, the schemas' versions decide which
    is older, and a record of an older version loses the fields that the newer one lacks. In every
    other case no field is dropped, not even between two schemas with the same version. Without
    versions, the schema that the task saw later counts as newer.
    """

    settings: ClassVar[Sequence[Setting]] = object_settings.SETTINGS
    accepted: ClassVar[Sequence[str]] = ("locale",)
    unused: ClassVar[Sequence[Unused]] = object_settings.UNUSED
    refused: ClassVar[Sequence[Refused]] = object_settings.REFUSED
    is_confluents: ClassVar[bool] = True
    """Whether objects are named and rotated by the rules of Confluent's sink."""

    @classmethod
    def common(cls, config: Config) -> Config:
        """Return the config in terms of this class's settings.

        A subclass with different settings overrides this to translate them.
        """
        return config

    @classmethod
    def byte_parts(cls, config: Config) -> Sequence[str]:
        """Return the parts of a record that must stay bytes, whatever the worker's converters are."""
        kinds = part_formats(config)
        return [part for part in ("key", "value") if kinds.get(part) == "ByteArray"]

    @classmethod
    def compares_versions(cls, config: Config) -> bool:
        """Return whether value schemas must carry their version from the schema registry."""
        return forms.ObjectStore(config).orders_schemas_by_version and config.get(
            "schema.compatibility"
        ) in ("BACKWARD", "FULL")

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check everything that does not need a request to the store."""
        config = cls.common(config)
        partitioners.partitioner(config)
        if config["schema.compatibility"] == "FORWARD":
            raise ConfigError(
                "schema.compatibility",
                "FORWARD drops the fields that a newer schema adds. Use NONE, and leave them out "
                "with ReplaceField",
            )
        if (
            config["json.decimal.format"] == "BASE64"
            and not forms.ObjectStore(config).converter_json
        ):
            raise ConfigError("json.decimal.format", "BASE64 needs output.form=java")
        if config["behavior.on.null.values"] == "write" and not config["store.kafka.keys"]:
            raise ConfigError("store.kafka.keys", "must be true with behavior.on.null.values=write")
        if "Avro" in part_formats(config).values():
            require("fastavro", "avro")
        if part_formats(config).get("header") == "ByteArray":
            raise ConfigError("headers.format.class", "must be Json, Avro or Parquet")
        if "Parquet" in part_formats(config).values():
            require("pyarrow", "parquet")
        open_store(config, context)

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Remove the offsets from the manifests, so that the consumer group's offsets apply."""
        config = cls.common(config)
        store = connected_store(config, context)
        for name, _ in offsets:
            manifest, data = recover(store, key := _manifest_key(config, context, name))
            if data is not None:
                manifest._replace(next=None).save(store, key)
        return True

    @classmethod
    def ignored_settings(cls, raw: Mapping[str, str]) -> dict[str, str]:
        """Return the settings whose value is Java's way to say "not set", each with a reason.

        Tools write these defaults into configs. The worker removes them.
        """
        unset = {"partition.duration.ms": "-1", "timezone": ""}
        return {k: "Its value means that it is not set." for k in unset if raw.get(k) == unset[k]}

    def start(self) -> None:
        """Check that the store exists and is writable, and set up the encoders."""
        self._common = config = self.common(self.config)
        self._form = forms.ObjectStore(config)
        self._store, state = (
            connected_store(config, self.context),
            state_folder(config, self.context),
        )
        self._store.check(f"{state}/check-{self.context.task_id}")
        self.adjustments = Adjustments(config[ADJUSTMENTS.name], self.context.log)
        self.json_value: Callable[[Schema | None, Any], Any] = lambda _schema, value: value
        if self._form.converter_json:
            self.json_value = java_json(
                self.adjustments,
                numeric_decimals=config["json.decimal.format"] == "NUMERIC",
                transformed=bool(self.config.raw.get("transforms")),
            )
        self.offset_digits: int = config["filename.offset.zero.pad.width"]
        encoder = partial(Encoder, self._store, self.context, config, self.adjustments, state)
        self._encoder = self._for_tombstones = encoder(formats := self.formats())
        if config["behavior.on.null.values"] == "write":
            self._for_tombstones = encoder(formats[1:])
        self._seen: dict[Schema | None, int] = {}
        """Each value schema's rank in order of first appearance. A later schema counts as newer."""
        self._one_stem = self.is_confluents and partitioners.is_default(config)
        """Whether all records of a batch get the same object name, so it is computed only once."""
        self._one_schema = bool(self._encoder.tables) or (
            self._form.confluent_rotation and self.is_confluents
        )
        self._one_folder = (
            self._form.confluent_rotation
            and config["rotate.file.on.partition.change"]
            and partitioners.is_by_time(config)
        )
        self._stem, self._stores_keys = self.namer(), self.stores_keys()
        self._buffers: dict[TopicPartition, _Buffer] = {}
        self._manifests: dict[TopicPartition, tuple[Manifest, bytes | None]] = {}
        self._max_wait_ms = config["rotate.schedule.interval.ms"]
        if self._max_wait_ms is None:
            self._max_wait_ms = -1 if config["flush.size"] else 60_000
        self._has_warned = self._has_warned_of_name = self._has_dropped = False

    def namer(self) -> Callable[[Record], str]:
        """Return a function that gives a record's stem: the name of its objects without a suffix.

        The stem has `OFFSET` in place of the first offset.
        """
        folders, top = partitioners.partitioner(self.config), self.config["topics.dir"].strip("/")
        tops = lru_cache(1024)(lambda topic: f"{top}/{segment(topic)}/".lstrip("/"))

        plus, tombstones = self.config["file.delim"], self.config["tombstone.encoded.partition"]

        def stem(record: Record) -> str:
            # The name uses the original topic, because a transform may route several topics into
            # one.
            topic, partition = record.origin or ("", 0)
            folder = tombstones if record.value is None else folders(record)
            return f"{tops(record.topic)}{folder}/{topic}{plus}{partition}{plus}{OFFSET}"

        return stem

    def formats(self) -> list[Format]:
        """Return the format of each object that is written for a group of records, values first."""
        config, made = self.config, list[Format]()
        codec, packing = (
            config["parquet.codec"].replace("uncompressed", "none"),
            config["s3.compression.type"],
        )
        as_avro = self._form.parquet_through_avro
        for part, kind in part_formats(config).items():
            infix, packed = "" if part == "value" else f".{part}s", ".gz" * (packing == "gzip")
            if kind == "Parquet":
                name = _JAVA_SUFFIXES.get(codec, codec) if as_avro else codec
                suffix = infix + (".parquet" if codec == "none" else f".{name}.parquet")
                rows = _java_header_rows if as_avro and part == "header" else _ROWS[part]
                made.append(Parquet(suffix, codec, rows, f"{part}s"))
            elif kind == "Avro":
                made.append(AvroFile(f"{infix}.avro", _VIEWS[part], config, self.adjustments))
            elif kind == "Json":
                line = (
                    partial(self._java_line, _VIEWS[part])
                    if self._form.converter_json
                    else _JSON[part]
                )
                made.append(Lines(f"{infix}.json{packed}", line, packing))
            else:
                text = config.raw.get("format.bytearray.separator", "\n")
                separator = re.sub(r"\\[nrt\\]", lambda match: _ESCAPES[match[0]], text).encode()
                suffix = infix + config["format.bytearray.extension"] + packed
                made.append(
                    Lines(suffix, partial(self._bytes, part, separator), packing, separator)
                )
        return made

    def _java_line(self, view: View, record: Record) -> bytes:
        return json_line(self.json_value(*view(record)))

    def _bytes(self, part: str, separator: bytes, record: Record) -> bytes:
        data = getattr(record, part)
        if data is None:
            raise DataError(
                f"the {part} is null, which ByteArrayFormat can't store; use JsonFormat"
            )
        if not isinstance(data, bytes):
            raise DataError(f"ByteArrayFormat needs {part}.converter=ByteArrayConverter")
        if separator and not self._has_warned and separator in data:
            self._has_warned = True
            self.context.log.warning(
                "the %s at offset %s contains format.bytearray.separator, so a reader will see "
                "several records; choose another separator",
                *(part, record.offset),
            )
        return data

    def stores_keys(self) -> bool:
        """Return whether keys are stored, in which case a new key schema can start a new object."""
        return bool(self.config["store.kafka.keys"])

    def check_tombstone(self) -> bool:
        """Return whether to store a tombstone. Raises `DataError` if it is a bad record."""
        config, choice = self.config, self.config["behavior.on.null.values"]
        if choice == "fail":
            raise DataError("the value is null; set behavior.on.null.values=ignore to skip those")
        keeps = config["errors.tolerance"] == "all" and config["errors.deadletterqueue.topic.name"]
        if choice == "ignore" and keeps and config["report.null.values.to.dlq"]:
            raise DataError("the value is null, and report.null.values.to.dlq is true")
        return bool(choice == "write")

    def open(self, partitions: Sequence[TopicPartition]) -> Offsets:
        """Recover the partitions' manifests, and return the offsets at which to resume.

        Raises `ConnectError` if an offset does not fit the topic any more (see
        `SinkContext.resume_offset`).
        """
        offsets = {}
        for name in partitions:
            manifest, data = recover(self._store, key := self._key(name))
            today = self.context.topic_id(name[0]) or manifest.topic_id
            reuses_offsets = manifest.topic_id not in (None, today)
            if manifest.next is not None:
                at = Position(manifest.topic_id, name[1], manifest.next, manifest.timestamp_ms)
                choice = self.config[ON_RESTORE.name]
                offsets[name] = self.context.resume_offset(name[0], at, key, choice)
                reuses_offsets = offsets[name] != manifest.next
            if reuses_offsets:
                manifest = manifest._replace(generation=manifest.generation + 1)
            manifest = manifest._replace(form=self._form.form)
            self._manifests[name] = manifest._replace(topic_id=today), data
        return offsets

    def _key(self, name: TopicPartition) -> str:
        return _manifest_key(self._common, self.context, name)

    def put(self, batch: Batch) -> None:
        """Buffer the records, and write a buffer whenever it reaches a limit."""
        assert batch.origin is not None
        name, config = batch.origin, self._common
        size = estimated_bytes(batch.values) // max(len(batch), 1)
        limit, span = config["flush.size"], config["rotate.interval.ms"]
        encoder, schema = self._encoder, batch.value_schema
        makers, keeps_values = [each.line for each in encoder.lines], encoder.tables or encoder.avro
        projects = config["schema.compatibility"] != "NONE" and schema is not None
        if projects and len(self._seen) < 1000:
            self._seen.setdefault(schema, len(self._seen))
        # A batch has one schema, so usually only its first record can start new objects. With Avro,
        # stored keys, `schema.compatibility` or `rotate.interval.ms`, any record can, so each one
        # is checked.
        varies = encoder.avro or self._stores_keys or projects or span > 0
        is_new, stem = True, ""
        for record, offset in zip(batch, batch.offsets, strict=True):
            buffer, own, is_null = self._buffers.get(name), makers, record.value is None
            try:
                if is_null:
                    if not self.check_tombstone():
                        continue
                    own = [each.line for each in self._for_tombstones.lines]
                elif projects and buffer:
                    self._project(record, buffer.schema)
                if self._stores_keys:
                    check_key(record.key_schema, record.key)
                at = partitioners.record_time(config, record) if span > 0 and not is_null else None
                if is_new or is_null or not self._one_stem:
                    stem = self._stem(record)
                entry = tuple.__new__(
                    Entry, (record, stem, [make(record) for make in own], is_null)
                )
            except DataError as error:
                self.context.report(record, error)
                is_new = True
                continue
            may_rotate, is_new = is_new or varies, is_null
            if buffer and may_rotate and self._starts_new_objects(buffer, entry, at):
                self._write(name)
                buffer = None
            if buffer is None:
                buffer = _Buffer(
                    offset, 0, 0, record.value_schema, record.key_schema, at, self._due()
                )
                self._buffers[name] = buffer
            if not keeps_values:
                record.value = None  # free the value: the encoded line has it
            buffer.entries.append(entry)
            buffer.next, buffer.size = offset + 1, buffer.size + size
            if len(buffer.entries) == limit:
                self._write(name)
        while sum(each.size for each in self._buffers.values()) > config["buffer.memory"]:
            self._write(max(self._buffers, key=lambda each: self._buffers[each].size))

    def _project(self, record: Record, current: Schema | None) -> None:
        """Convert a record with an older schema to the `current` one, if that can hold its values."""
        own = record.value_schema
        if own is None or current is None or own is current or own == current:
            return
        if (
            self._form.orders_schemas_by_version
            and own.version is not None
            and current.version is not None
        ):
            is_older, drops = own.version <= current.version, own.version < current.version
        else:
            is_older, drops = self._seen.get(own, math.inf) < self._seen.get(current, 0), False
        if is_older and extends(current, own, drops=drops):
            if drops and not self._has_dropped and not extends(current, own):
                self._has_dropped = True
                self.context.log.warning(
                    "as in Java, records of version %s lose the fields that version %s has "
                    "removed; schema.compatibility=NONE keeps them",
                    *(own.version, current.version),
                )
            record.value_schema, record.value = current, projected(current, record.value)

    def _due(self) -> float:
        """Return the monotonic time at which a new buffer must be written.

        Confluent's sink counts its intervals from midnight, and so does the Java form. Otherwise
        the wait starts at the buffer's first record.
        """
        wait: int = self._max_wait_ms
        if wait > 0 and self._form.confluent_rotation and self.is_confluents:
            today = to_time_ms(datetime.now(time_zone(self._common["timezone"])).time())
            wait = min(wait - today % wait, DAY_MS - today)
        return time.monotonic() + wait / 1000 if wait >= 0 else math.inf

    def _starts_new_objects(self, buffer: _Buffer, entry: Entry, at: int | None) -> bool:
        """Return whether the buffer must be written before `entry` is added.

        An Avro or Parquet file has one schema, so a new schema ends it. In Parquet, a null value
        fits any schema. `rotate.interval.ms` also ends a buffer, by the record's time `at`.
        """
        record, last = entry.record, buffer.entries[-1]
        for file in self._encoder.avro:
            if (now := file.schema(record)) is not (
                before := file.schema(last.record)
            ) and now != before:
                return True
        if self._one_schema:
            if record.value is not None and record.value_schema is not buffer.schema:
                if record.value_schema != buffer.schema:
                    return True
                buffer.schema = record.value_schema
            if self._stores_keys and record.key is not None:
                if buffer.key_schema not in (None, record.key_schema):
                    return True
                buffer.key_schema = record.key_schema
        if at is None or buffer.first_time is None:
            return False
        if self._one_folder and entry.stem != last.stem:
            return True
        return bool(at - buffer.first_time >= self._common["rotate.interval.ms"])

    def tick(self) -> None:
        """Write the buffers whose scheduled time has come."""
        for name, buffer in list(self._buffers.items()):
            if time.monotonic() >= buffer.due:
                self._write(name)

    def flush(self) -> None:
        """Write all buffers if the task is stopping or draining. Other commits leave them unwritten."""
        context = self.context
        for name in list(self._buffers) if context.stopping.is_set() or context.draining else ():
            self._write(name)

    def pre_commit(self, offsets: Offsets) -> Offsets:
        """Hold each partition's committed offset at its first buffered record."""
        return {**offsets, **{name: buffer.first for name, buffer in self._buffers.items()}}

    def salvage_offsets(self, offsets: Offsets, bad: BadRecord | None) -> Offsets:
        """See `Salvages`. At a bad record, the buffers have exactly the records before it."""
        if bad is not None:
            self.flush()
        return self.pre_commit(offsets)

    def close(self, partitions: Sequence[TopicPartition]) -> None:
        """Drop the buffers of revoked partitions. Their records will be read again."""
        for name in partitions:
            self._buffers.pop(name, None)

    def _write(self, name: TopicPartition) -> None:
        """Write a partition's buffer, in the three steps that `object_manifest.py` describes."""
        buffer, store, key = self._buffers[name], self._store, self._key(name)
        manifest, seen = self._manifests[name]
        if self._for_tombstones is self._encoder:
            made = self._encoder.objects(buffer.entries)
        else:
            made = self._encoder.objects([each for each in buffer.entries if not each.is_null])
            made += self._for_tombstones.objects([each for each in buffer.entries if each.is_null])
        self.context.flush_reports()
        objects = self._named(made, manifest.generation)
        if store.read(key) != seen:
            raise Superseded(f"another task has written {name[0]}-{name[1]} to the store")
        last_ms = self.context.timestamp_before(name, buffer.next)
        manifest = manifest._replace(next=buffer.next, timestamp_ms=last_ms)
        manifest._replace(first=buffer.first, objects=list(objects)).save(store, key)
        for path, data in objects.items():
            store.write(path, data)
        self._manifests[name] = manifest, manifest.save(store, key)
        del self._buffers[name]
        self.context.request_commit()

    def _named(self, made: list[EncodedObjects], generation: int) -> dict[str, bytes]:
        """Choose the objects' names, and return the contents to write by name.

        If a name is taken by different content, a number is added to it. An object that already
        exists with the same content is left out.
        """
        objects: dict[str, bytes] = {}
        for first, contents in made:
            for number in count(generation):
                place = f"{first.record.offset:0{self.offset_digits}}" + (
                    f"+{number}" if number else ""
                )
                stem = first.stem.replace(OFFSET, place)
                found = {suffix: self._store.read(stem + suffix) for suffix in contents}
                if all(found[suffix] in (None, data) for suffix, data in contents.items()):
                    break
                if not self._has_warned_of_name:
                    self._has_warned_of_name = True
                    self.context.log.warning(
                        "%s exists with other content. It is kept, and the new records get another "
                        "name; if the same records are read again, the store has them twice",
                        stem + next(suffix for suffix, data in found.items() if data is not None),
                    )
            objects |= {stem + s: data for s, data in contents.items() if found[s] is None}
        return objects


def _key_rows(records: list[Record]) -> list[Record]:
    known = next(filter(None, (each.key_schema for each in records)), None)
    schema = known and Schema.struct({"key": known.as_optional()})
    return [each.replace(value={"key": each.key}, value_schema=schema) for each in records]


def _header_rows(records: list[Record]) -> list[Record]:
    texts = ({"headers": json_line(header_list(each)).decode()} for each in records)
    return [
        r.replace(value=text, value_schema=None) for r, text in zip(records, texts, strict=True)
    ]


def _header_texts(record: Record) -> list[dict[str, str | None]]:
    return [{"key": k, "value": None if v is None else text_of(v)} for k, v in record.headers]


def _java_header_rows(records: list[Record]) -> list[Record]:
    schema = Schema.struct({"headers": _HEADERS})
    return [r.replace(value={"headers": _header_texts(r)}, value_schema=schema) for r in records]


_VIEWS: Final[dict[str, View]] = {
    "value": attrgetter("value_schema", "value"),
    "key": lambda record: (None if record.key is None else record.key_schema, record.key),
    "header": lambda record: (_HEADERS, _header_texts(record)),
}
_ROWS: Final[dict[str, Callable[[list[Record]], list[Record]]]] = {
    "value": list,
    "key": _key_rows,
    "header": _header_rows,
}
_JSON: Final[dict[str, Callable[[Record], bytes]]] = {
    "value": lambda record: json_line(record.value),
    "key": lambda record: json_line(record.key),
    "header": lambda record: json_line(header_list(record)),
}


def connected_store(config: Config, context: Context) -> Store:
    return open_store(config, context).reach(f"{state_folder(config, context)}/check")


def state_folder(config: Config, context: Context) -> str:
    """Return the folder for the connector's manifests and other bookkeeping.

    It is under `_offsets`, because query engines skip folders that begin with an underscore.
    """
    return f"{config['topics.dir'].strip('/')}/_offsets/{segment(context.name)}".lstrip("/")


def _manifest_key(config: Config, context: Context, name: TopicPartition) -> str:
    """Return the key of a partition's manifest. Its suffix keeps it out of globs for data files."""
    return f"{state_folder(config, context)}/{segment(name[0])}+{name[1]}.offset"

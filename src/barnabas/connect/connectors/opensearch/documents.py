"""Turns records into the lines of a bulk request, as Java's sinks write them. No I/O."""

import math
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from decimal import Decimal
from json.encoder import encode_basestring
from typing import Any, Final

from barnabas.connect import logical
from barnabas.connect.config import Config
from barnabas.connect.connectors.opensearch.settings import (
    BY_KEY,
    BY_OFFSET,
    NULLS,
    TIMESTAMP,
    Options,
)
from barnabas.connect.converters.json_data import JsonWriter, dumps
from barnabas.connect.converters.mapping import Convert
from barnabas.connect.converters.quoted_keys import check_key
from barnabas.connect.errors import ConnectError, DataError, MismatchError
from barnabas.connect.records import Batch, Record
from barnabas.connect.schema import DATE_NAME, DECIMAL_NAME, TIME_NAME, TIMESTAMP_NAME, Schema

_MAX_ID_BYTES: Final = 512
_NOT_IN_A_NAME: Final = re.compile(r'[\\/*?"<>|\s,#]')
_UPDATE: Final = '{"doc_as_upsert":true,"doc":'
_TYPES: Final = {
    "int8": "byte",
    "int16": "short",
    "int32": "integer",
    "int64": "long",
    "float32": "float",
    "float64": "double",
    "boolean": "boolean",
    "bytes": "binary",
}
_TEXT: Final = {"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}}


class Malformed(DataError):
    """The server has refused a record's document, or would refuse it."""


class NotAnObject(Malformed, MismatchError):
    """A value is not a JSON object, so it can't be a document. The converter may be wrong."""


@dataclass(slots=True)
class Write:
    """One action of a bulk request, with its record and its encoded `lines`.

    `ids` says where the document's id comes from: `BY_KEY`, `BY_OFFSET` or `BY_SERVER`.
    """

    record: Record
    index: str
    id: str | None
    ids: str
    action: str
    lines: bytes
    mapped_schema: Schema | None = None
    """The schema that a new index gets its mapping from."""
    unexplained: int = 0
    """How often the server has refused it with an error of unknown cause."""

    @property
    def place(self) -> tuple[str, str]:
        """The document's index and id."""
        return self.index, self.id or ""

    @property
    def source(self) -> bytes:
        """The record's value as JSON. It is empty for a delete."""
        body = self.lines.partition(b"\n")[2][:-1]
        return body[len(_UPDATE) : -1] if self.action == "update" else body


def action_line(action: str, index: str, name: str | None, more: str) -> str:
    """Return the first line of a bulk action. `more` has further fields, each after a comma."""
    named = "" if name is None else f',"_id":{encode_basestring(name)}'
    return f'{{"{action}":{{"_index":{encode_basestring(index)}{named}{more}}}}}\n'


@dataclass(frozen=True, slots=True)
class Rule:
    """How to write the records of one batch: their index, their ids and their conversion to JSON."""

    index: str
    ids: str
    id_prefix: str
    convert: Convert | None
    mapped_schema: Schema | None
    """The schema that a new index gets its mapping from."""


class _MappedWriter(JsonWriter):
    """Writes JSON that fits the mapping from `mapping_of`.

    Decimals are numbers. A map is a list of objects with `key` and `value`, unless it has string
    keys and `compact_maps` is set.
    """

    def __init__(self, *, compact_maps: bool) -> None:
        super().__init__(numeric_decimals=True)
        self._compact_maps = compact_maps

    def decimal(self, scale: int) -> Convert:
        """Write a decimal as a double, as Java does, unless that would lose digits."""
        check = super().decimal(scale)

        def convert(value: Any) -> Any:
            exact = check(value)
            return near if Decimal(repr(near := float(exact))) == exact else exact

        return convert

    def map(self, schema: Schema) -> Convert:
        """Write a map as a list of `key` and `value` objects, or as an object if it is compact."""
        inner = super().map(schema)
        assert schema.keys is not None
        if schema.keys.type != "string":
            return lambda value: [{"key": k, "value": v} for k, v in inner(value)]
        if self._compact_maps:
            return inner
        return lambda value: [{"key": k, "value": v} for k, v in inner(value).items()]


def mapping_of(schema: Schema) -> dict[str, Any]:
    """The mapping that Java's sinks give to values of `schema`."""
    if schema.type == "struct":
        return {"properties": {name: mapping_of(kind) for name, kind in schema.fields}}
    if schema.values is not None:
        values = mapping_of(schema.values)
        keys = schema.keys and mapping_of(schema.keys)
        return {"properties": {"key": keys, "value": values}} if keys else values
    if schema.type == "string":
        return _TEXT
    kind, default = _TYPES[schema.type], schema.default
    if schema.name in (DATE_NAME, TIME_NAME, TIMESTAMP_NAME):
        kind = "date"
        default = logical.to_epoch_ms(default) if hasattr(default, "isoformat") else None
    elif schema.name == DECIMAL_NAME:
        kind = "double"
    # An optional field gets no `null_value`, with which searches would take null for the default.
    if default is None or schema.optional or kind == "binary" or not math.isfinite(default):
        return {"type": kind}
    return {"type": kind, "null_value": default}


class Documents:
    """Turns a task's records into the writes of bulk requests."""

    def __init__(self, config: Config, options: Options, renamed: Callable[[Record], str]) -> None:
        self._config, self._options, self._renamed = config, options, renamed
        self.topics: Sequence[str] = ()
        """All topics of the connector, including those of other tasks."""
        self._plain = JsonWriter()
        self._mapped = _MappedWriter(compact_maps=config["compact.map.entries"])

    def rule(self, batch: Batch) -> Rule:
        """Decide how to write a batch. Raises `ConnectError` if its topic has no index to go to."""
        config, topic, ids = self._config, batch.topic, self._ids(batch.topic)
        mapped = not (config["schema.ignore"] or topic in config["topic.schema.ignore"])
        schema = batch.value_schema
        return Rule(
            self._index(topic),
            ids,
            self._id_prefix(batch) if ids == BY_OFFSET else "",
            None if schema is None else (self._mapped if mapped else self._plain)(schema),
            schema if mapped and schema and schema.type == "struct" else None,
        )

    def _ids(self, topic: str) -> str:
        ignores_key = self._options.ignores_all_keys or topic in self._config["topic.key.ignore"]
        return self._options.ids if ignores_key else BY_KEY

    def _id_prefix(self, batch: Batch) -> str:
        """Return what precedes the offset in ids. No two of the connector's partitions share it.

        Java's ids have the routed topic's name, which a router can give to several topics. Ids must
        also stay as they are in existing indices, so they differ from Java's only where needed.
        """

        def label(source: str, routed: str) -> str:
            return routed if len(self._config["topics"]) == 1 or source in routed else source

        def route(source: str) -> str:
            return self._renamed(batch.record(0).replace(topic=source))

        source, partition = batch.origin or (batch.topic, batch.partition)
        name = label(source, batch.topic)
        others = [each for each in self.topics if each != source and each in name]
        # If the transformed record no longer shows its own route, the others' can't be known.
        if others and (
            (name != source and route(source) != name)
            or any(label(each, route(each)) == name for each in others)
        ):
            name += f"+{source}"
        return f"{name}+{partition}+"

    def names(self, topic: str) -> tuple[str, str]:
        """Return the name that the config gives a topic's index, and its real name.

        Raises `DataError` for a topic whose documents can't replace others by accident.
        """
        options = self._options
        if (
            options.stream
            or options.existing
            or topic in options.names
            or self._ids(topic) != BY_KEY
        ):
            raise DataError(topic)
        return topic, self._index(topic)

    def _index(self, topic: str) -> str:
        options = self._options
        if topic in options.names:
            return options.names[topic]
        if options.existing:
            raise ConnectError(f"{options.existing} names no resource for the topic {topic}")
        if options.namespace is not None:
            return options.prefix + options.namespace.replace("${topic}", topic.lower())[:100]
        name = re.sub(r"^[-_+]", "", topic.lower()[:255].replace(":", "_"))
        return options.prefix + (name.replace(".", "dot") if name in (".", "..") else name)

    def write(self, rule: Rule, record: Record) -> Write | None:
        """Return the write for a record, or None for a tombstone that has no effect.

        Raises `DataError` or its subclass `Malformed` for a record that can't be written.
        """
        options = self._options
        if record.value is None:
            if self._config[NULLS] == "fail":
                raise MismatchError(f"the value is null. Set {NULLS} to delete or ignore.")
            if self._config[NULLS] == "ignore" or record.key is None or rule.ids != BY_KEY:
                return None
            action, body = "delete", ""
        elif options.upsert:
            action, body = "update", f"{_UPDATE}{self._body(rule, record)}}}\n"
        else:
            action, body = "create" if options.stream else "index", self._body(rule, record) + "\n"
        name, more = _id(rule, record), ""
        if action == "update":
            more = ',"retry_on_conflict":5'
        elif rule.ids == BY_KEY and action != "create":
            more = self._version(record)
        try:
            lines = (action_line(action, rule.index, name, more) + body).encode()
        except UnicodeEncodeError:
            raise Malformed("the text has a lone surrogate, which UTF-8 can't hold") from None
        return Write(record, rule.index, name, rule.ids, action, lines, rule.mapped_schema)

    def _version(self, record: Record) -> str:
        """Return the version fields, which keep a replayed record from replacing a later one.

        The version is the record's offset, unless a header supplies it. Java's sinks use the
        version type `external`, which also refuses an equal offset. This sink uses `external_gte`,
        because in a topic that was created again the same offset is a different record.

        In upsert mode, `upserts.py` adds the conditions.
        """
        header = self._options.version_header
        if self._options.upsert:
            return ""
        if header is None:
            return f',"version":{record.offset},"version_type":"external_gte"'
        value = dict(record.headers).get(header)
        text = value.decode(errors="replace") if isinstance(value, bytes) else str(value)
        if not re.fullmatch(r"[0-9]{1,19}", text) or int(text) >= 1 << 63:
            raise DataError(f"the header {header} is missing, or holds no version from 0 to 2^63")
        return f',"version":{int(text)},"version_type":"external"'

    def _body(self, rule: Rule, record: Record) -> str:
        value = record.value if rule.convert is None else rule.convert(record.value)
        if not isinstance(value, dict):
            raise NotAnObject(
                f"a document must be an object, but the value is of type {type(value).__name__}. "
                "For JSON set value.converter=JsonConverter and value.converter.schemas.enable="
                "false. Put other values into a field with the transform HoistField$Value."
            )
        return dumps(self._with_time(value, record) if self._options.stream else value)

    def _with_time(self, value: dict[str, Any], record: Record) -> dict[str, Any]:
        sources = self._options.time_sources
        if sources:
            first = next((name for name in sources if name in value), None)
            return value if first is None else value | {TIMESTAMP: logical.text_of(value[first])}
        if sources is None and (TIMESTAMP in value or self._options.time_field != TIMESTAMP):
            return value
        if record.timestamp is None or record.timestamp < 0:
            raise DataError("the record has no timestamp, which a data stream needs")
        return value | {TIMESTAMP: record.timestamp}


def is_index_name(name: str) -> bool:
    """Return whether `name` names one index. A request would read others as a pattern or a list."""
    return bool(name) and not name.startswith("_") and not _NOT_IN_A_NAME.search(name)


def _id(rule: Rule, record: Record) -> str | None:
    if rule.ids != BY_KEY:
        return f"{rule.id_prefix}{record.offset}" if rule.ids == BY_OFFSET else None
    key = record.key
    if key is None or key == "":
        raise DataError(
            "the key is the document's id, but it is null or empty. For ids made of offsets set "
            "key.ignore=true."
        )
    if not isinstance(key, str | int) or isinstance(key, bool):
        how = (
            "Pick a field with the transform ExtractField$Key, or set"
            if isinstance(key, dict)
            else "Set"
        )
        raise MismatchError(
            f"the key is the document's id, so it must be text or a whole number, not "
            f"{type(key).__name__}. {how} key.converter=StringConverter."
        )
    check_key(record.key_schema, key)
    name = str(key)
    # One id that is too long would make the server refuse the entire bulk request.
    if len(name) > _MAX_ID_BYTES // 4 and len(name.encode(errors="replace")) > _MAX_ID_BYTES:
        raise Malformed(f"the key is the document's id, and has more than {_MAX_ID_BYTES} bytes")
    return name

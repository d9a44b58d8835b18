"""Turns records into the lines of a bulk request, as Java's sinks write them. No I/O."""

from __future__ import annotations

import math
import re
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
from barnabas.connect.errors import ConnectError, DataError, MismatchError
from barnabas.connect.records import Batch, Record
from barnabas.connect.schema import DATE_NAME, DECIMAL_NAME, TIME_NAME, TIMESTAMP_NAME, Schema

_MAX_ID_BYTES: Final = 512
_NOT_IN_A_NAME: Final = re.compile(r'[\\/*?"<>|\s,#]')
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
    if default is None or kind == "binary" or not math.isfinite(default):
        return {"type": kind}
    return {"type": kind, "null_value": default}


class Documents:
    """Turns a task's records into the writes of bulk requests."""

    def __init__(self, config: Config, options: Options) -> None:
        self._config, self._options = config, options
        self._plain = JsonWriter()
        self._mapped = _MappedWriter(compact_maps=config["compact.map.entries"])

    def rule(self, batch: Batch) -> Rule:
        """Decide how to write a batch. Raises `ConnectError` if its topic has no index to go to."""
        config, options, topic = self._config, self._options, batch.topic
        ignores_key = options.ignores_all_keys or topic in config["topic.key.ignore"]
        mapped = not (config["schema.ignore"] or topic in config["topic.schema.ignore"])
        schema = batch.value_schema
        source, partition = batch.origin or (topic, batch.partition)
        # A transform may route several topics to the same name. Records of different topics could
        # then get the same id, which is `topic+partition+offset`. In that case the ids use the
        # original topic.
        merged = len(config["topics"]) != 1 and source not in topic
        return Rule(
            self._index(topic),
            options.ids if ignores_key else BY_KEY,
            f"{source if merged else topic}+{partition}+",
            None if schema is None else (self._mapped if mapped else self._plain)(schema),
            schema if mapped and schema and schema.type == "struct" else None,
        )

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
            action, body = "update", f'{{"doc":{self._body(rule, record)},"doc_as_upsert":true}}\n'
        else:
            action, body = "create" if options.stream else "index", self._body(rule, record) + "\n"
        name = _id(rule, record)
        head = f'"_index":{encode_basestring(rule.index)}'
        if name is not None:
            head += f',"_id":{encode_basestring(name)}'
        if action == "update":
            head += ',"retry_on_conflict":5'
        elif rule.ids == BY_KEY and action != "create":
            head += self._version(record)
        try:
            lines = f'{{"{action}":{{{head}}}}}\n{body}'.encode()
        except UnicodeEncodeError:
            raise Malformed("the text has a lone surrogate, which UTF-8 can't hold") from None
        return Write(record, rule.index, name, rule.ids, action, lines)

    def _version(self, record: Record) -> str:
        """Return the version fields, which keep a replayed record from replacing a later one.

        The version is the record's offset, unless a header supplies it. Java's sinks use the
        version type `external`, which also refuses an equal offset. This sink uses `external_gte`,
        because in a topic that was created again the same offset is a different record.

        The server allows no external version on an update. In upsert mode the documents therefore
        have none, and deletes must not have one either.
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
    name = str(key)
    # One id that is too long would make the server refuse the entire bulk request.
    if len(name) > _MAX_ID_BYTES // 4 and len(name.encode(errors="replace")) > _MAX_ID_BYTES:
        raise Malformed(f"the key is the document's id, and has more than {_MAX_ID_BYTES} bytes")
    return name

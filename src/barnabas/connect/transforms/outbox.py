"""Debezium's EventRouter, which turns each row inserted into an outbox table into a message."""

import json
from collections.abc import Sequence
from decimal import Decimal
from typing import Any, NamedTuple

from barnabas.connect import forms, logical
from barnabas.connect.change_events import avro_name, is_change_event, is_repeat
from barnabas.connect.config import Setting, Unused, suggestion
from barnabas.connect.errors import ConnectError, DataError
from barnabas.connect.records import Record
from barnabas.connect.schema import TIMESTAMP_NAME, Schema
from barnabas.connect.temporal import Timestamp
from barnabas.connect.transforms.base import Transform
from barnabas.connect.transforms.routing import Rewrite
from barnabas.telemetry import get_logger
from barnabas.wire.logical_types import timestamp_ms

_log = get_logger("barnabas.connect")


class _Placement(NamedTuple):
    """One entry of `table.fields.additional.placement`.

    The value of `column` is added under `name` to the message's `place`: its headers or its
    envelope. With the place "partition", the value chooses the message's partition.
    """

    column: str
    place: str
    name: str


def _placements(specs: Sequence[str]) -> list[_Placement]:
    made = []
    for parts in (spec.split(":") for spec in specs):
        if len(parts) not in (2, 3) or parts[1].lower() not in ("header", "envelope", "partition"):
            raise ValueError(
                "write each as column:header, column:envelope or column:partition, "
                "with :alias if you want one"
            )
        made.append(_Placement(parts[0], parts[1].lower(), parts[2] if parts[2:] else parts[0]))
    return made


def _choice(name: str, choices: str, doc: str) -> Setting:
    return Setting(name, "string", choices.split()[0], doc, choices=choices.split())


class EventRouter(Transform):
    """Turns each row that is inserted into an outbox table into a message.

    One column chooses the topic, and others provide the key, the `id` header and the value.
    Deletes, tombstones and TRUNCATE only clean up the outbox, so they are dropped. Records that are
    not change events pass unchanged. Rows that change capture sends again after a schema change are
    skipped.

    With `table.expand.json.payload`, a payload that is not JSON is a bad record. A payload that no
    Connect schema can describe exactly is sent without a schema.
    """

    settings = forms.Outbox.settings(
        Setting(
            "table.field.event.id",
            "string",
            "id",
            "The column whose value is sent in the header named id.",
        ),
        Setting(
            "table.field.event.key",
            "string",
            "aggregateid",
            "The column for the key.",
            aliases=("table.field.event.payload.id",),
        ),
        Setting("table.field.event.payload", "string", "payload", "The column for the value."),
        Setting("table.field.event.timestamp", "string", None, "The column for the timestamp."),
        Setting(
            "table.field.event.schema.version",
            "string",
            None,
            "The column for the schema's version.",
        ),
        Setting(
            "table.fields.additional.placement",
            "list",
            (),
            "Additional columns to send, as column:header, column:envelope:alias or "
            "column:partition.",
            check=_placements,
        ),
        _choice(
            "table.field.additional.missing",
            "error ignore",
            "What happens if an additional column is missing.",
        ),
        Setting(
            "table.fields.additional.error.on.missing",
            "boolean",
            True,
            "The older setting for missing columns. false means "
            "table.field.additional.missing=ignore.",
        ),
        Setting(
            "table.expand.json.payload",
            "boolean",
            False,
            "Parse the payload as JSON, and send it as structured data.",
        ),
        _choice(
            "table.json.payload.null.behavior",
            "ignore optional_bytes",
            "What happens to null fields in an expanded payload. ignore leaves them out.",
        ),
        Setting(
            "table.op.invalid.behavior",
            "string",
            "warn",
            "What happens to an update of an outbox row. warn and error log it and drop it, "
            "and fatal fails the task.",
            choices=("warn", "error", "fatal"),
            aliases=("debezium.op.invalid.behavior",),
        ),
        Setting("route.by.field", "string", "aggregatetype", "The column that chooses the topic."),
        Setting(
            "route.topic.regex",
            "regex",
            "(?P<routedByValue>.*)",
            "The regular expression to match against the value of route.by.field.",
        ),
        Setting(
            "route.topic.replacement",
            "string",
            "outbox.event.${routedByValue}",
            "The topic name. It may refer to the groups of route.topic.regex.",
        ),
        Setting(
            "route.tombstone.on.empty.payload",
            "boolean",
            False,
            "Send a tombstone if the payload is null or empty.",
        ),
        _choice(
            "table.json.payload.empty.array.behavior",
            "ignore optional_string",
            "What happens to empty arrays in an expanded payload. ignore leaves them out, but "
            "only if you set it under Debezium's name, or set output.form=java.",
        ),
    )
    unused = (
        Unused("table.field.event.type", "table.fields.additional.placement sends a column."),
        Unused("tracing.*", "There are no spans."),
    )

    def configure(self) -> None:
        """Parse the settings for routing, additional columns and the expansion of JSON."""
        config = self.config
        self._route = Rewrite(config, "route.topic.regex", "route.topic.replacement")
        self._placements = _placements(config["table.fields.additional.placement"])
        self._unknown_type = "string" if forms.Outbox(config).unknown_type_is_string else "bytes"
        self._left_out: list[Any] = []
        if config["table.json.payload.null.behavior"] == "ignore":
            self._left_out.append(None)
        form, empty = forms.Outbox(config), "table.json.payload.empty.array.behavior"
        may_drop = form.drops_empty_arrays or (form.may_drop_empty_arrays and empty in config.raw)
        if may_drop and config[empty] == "ignore":
            self._left_out.append([])
        self._strict = config["table.fields.additional.error.on.missing"] and (
            config["table.field.additional.missing"] == "error"
        )

    def topics_written(self, topic: str) -> Sequence[str]:
        """See `Transform`. The rows choose their topics, and a source's heartbeats pass unchanged."""
        return ["*"] if topic.endswith("*") else [topic, "*"]

    def __call__(self, record: Record) -> Record | None:
        """See `Transform`."""
        if record.value is not None and not is_change_event(record):
            return record
        if (
            record.value is None
            or record.value["op"] in ("d", "t", "m")
            or is_repeat(record.headers)
        ):
            return None
        if record.value["op"] == "u":
            text = f"a row of the outbox {record.topic} was updated; only inserts become messages"
            if self.config["table.op.invalid.behavior"] == "fatal":
                raise ConnectError(text)
            _log.warning("An event is dropped: %s", text)
            return None
        envelope = record.value_schema
        row = _Row(record.value.get("after") or {}, envelope and envelope.by_name["after"])
        return self._message(record, row)

    def _message(self, event: Record, row: _Row) -> Record:
        config = self.config
        route = row.field(config["route.by.field"])[1]
        if not isinstance(route, str):
            raise DataError(f"the column {config['route.by.field']} must have text to route by")
        message = Record(self._route(route) or route, None, partition=event.partition)
        message.key_schema, message.key = row.field(config["table.field.event.key"])
        message.timestamp = event.value.get("ts_ms")
        if column := config["table.field.event.timestamp"]:
            message.timestamp = _milliseconds(*row.field(column))
        headers = [*event.headers, ("id", row.field(config["table.field.event.id"])[1])]
        schema, payload = row.field(config["table.field.event.payload"])
        empty = payload in (None, "")
        if config["table.expand.json.payload"] and isinstance(payload, str) and not empty:
            schema, payload = _expanded(payload, self._left_out, self._unknown_type)
        wrapped = {}
        for column, place, name in self._placements:
            if column not in row.values and not self._strict:
                continue
            kind, value = row.field(column)
            if place == "header":
                headers.append((name, value))
            elif place == "envelope":
                wrapped[name] = kind, value
            elif value is not None and type(value) is not int:
                raise DataError(f"the column {column} must have a partition's number")
            else:
                message.partition = value
        if wrapped:
            schema, payload = self._wrap(route, row, {"payload": (schema, payload), **wrapped})
        if not (empty and config["route.tombstone.on.empty.payload"]):
            message.value_schema, message.value = schema, payload
        message.headers = headers
        return message

    def _wrap(
        self, route: str, row: _Row, fields: dict[str, tuple[Schema | None, Any]]
    ) -> tuple[Schema | None, Any]:
        """Build the envelope struct of the payload and the additional columns, and its schema."""
        values = {name: value for name, (_, value) in fields.items()}
        kinds = {name: kind for name, (kind, _) in fields.items() if kind is not None}
        if len(kinds) < len(fields):
            return None, values
        column = self.config["table.field.event.schema.version"]
        version = row.field(column)[1] if column else None
        table = (row.schema and row.schema.name) or ""
        name = avro_name(f"{table.removesuffix('Value')}{route}.Value")
        return Schema.struct(kinds, name=name, version=version), values


class _Row(NamedTuple):
    values: dict[str, Any]
    schema: Schema | None

    def field(self, name: str) -> tuple[Schema | None, Any]:
        """Return the schema and the value of a column.

        A missing column would make every row fail, so it fails the task instead of counting as a
        bad record.
        """
        if name not in self.values:
            raise ConnectError(
                f"the outbox has no column {name!r}.{suggestion(name, self.values)} If other tables "
                "are captured too, give the transform a predicate."
            )
        return self.schema and self.schema.by_name[name], self.values[name]


def _milliseconds(schema: Schema | None, value: Any) -> int:
    name = schema.name if schema else None
    if name == TIMESTAMP_NAME and value is not None:
        return logical.to_epoch_ms(value)
    if type(value) is int:
        return value if (ms := timestamp_ms(name, value)) is None else ms
    try:
        return Timestamp.parse(str(value)).number(1000)
    except ValueError:
        raise DataError("the column of table.field.event.timestamp has no timestamp") from None


def _number(text: str) -> float | Decimal:
    """Parse a JSON number as a float, or as a `Decimal` if a float would lose digits."""
    exact = Decimal(text)
    return float(text) if Decimal(repr(float(text))) == exact else exact


def _expanded(text: str, left_out: list[Any], unknown_type: str) -> tuple[Schema | None, Any]:
    """Parse a JSON payload, and return an inferred schema and the value.

    The schema is None if no schema fits, as for `[1, "a"]`. Fields whose value is in `left_out` are
    dropped.
    """

    def members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        return {name: value for name, value in pairs if value not in left_out}

    try:
        value = json.loads(text, parse_float=_number, object_pairs_hook=members)
        return _schema_of([value], "payload", unknown_type), value
    except ValueError, ArithmeticError, RecursionError:
        raise DataError("the payload is not JSON that can be expanded") from None


def _schema_of(values: list[Any], path: str, no_items: str) -> Schema | None:
    """Infer one optional schema that holds all `values` exactly, or return None if there is none.

    `path` is the name to give a struct. `no_items` is the element type to use for an empty array.
    """
    present = [value for value in values if value is not None]
    kinds = set(map(type, present))
    if kinds == {dict}:
        names = dict.fromkeys(name for value in present for name in value)
        found = {
            name: _schema_of([value.get(name) for value in present], f"{path}.{name}", no_items)
            for name in names
        }
        fields = {name: kind for name, kind in found.items() if kind is not None}
        return (
            Schema.struct(fields, name=avro_name(path), optional=True)
            if len(fields) == len(found)
            else None
        )
    if kinds == {list}:
        item = _schema_of([each for value in present for each in value], path, no_items)
        return item and Schema.array(item, optional=True)
    if kinds == {int}:
        bits = max((value if value >= 0 else ~value).bit_length() for value in present)
        return Schema("int32" if bits < 32 else "int64", optional=True) if bits < 64 else None
    plain = {str: "string", bool: "boolean", float: "float64"}
    if len(kinds) > 1 or Decimal in kinds:
        return None
    return Schema(plain[kinds.pop()] if kinds else "bytes" if values else no_items, optional=True)

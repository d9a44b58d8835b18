"""The converter for Avro with a schema registry.

Attributes of Connect's schemas that Avro lacks are stored as `connect.*` properties. In the *Java
form* (`output.form=java`), schemas are translated as Confluent's converter translates them.
"""

import io
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from itertools import count
from typing import Any, Final

from barnabas.connect import forms, logical
from barnabas.connect.config import Config, Refused, Setting, prefixed
from barnabas.connect.converters.mapping import (
    Convert,
    Reader,
    Translator,
    Writer,
    all_digits,
    plain_values,
    whole_milliseconds,
)
from barnabas.connect.converters.registry import SCRUB, Decode, Encode, RegistryConverter
from barnabas.connect.errors import DataError, MismatchError, require
from barnabas.connect.schema import (
    DATE_NAME,
    DECIMAL_NAME,
    INTEGER_BITS,
    TIME_NAME,
    TIMESTAMP_NAME,
    Schema,
)
from barnabas.records.kernels import avro as kernel
from barnabas.records.kernels.avro import Plan
from barnabas.serialization.registry import schemas

DEFAULT_NAME: Final = "io.confluent.connect.avro.ConnectDefault"
ENTRY_NAME: Final = "io.confluent.connect.avro.MapEntry"
UNION_NAME: Final = "io.confluent.connect.avro.Union"
_FROM_AVRO: Final = {
    "int": "int32",
    "long": "int64",
    "float": "float32",
    "double": "float64",
    "boolean": "boolean",
    "string": "string",
    "bytes": "bytes",
}
_TO_AVRO: Final = {"int8": "int", "int16": "int"} | {v: k for k, v in _FROM_AVRO.items()}
_LOGICAL: Final = {DATE_NAME: "date", TIME_NAME: "time-millis", TIMESTAMP_NAME: "timestamp-millis"}
_TEMPORAL: Final = {
    "date": Schema.DATE,
    "time-millis": Schema.TIME,
    "timestamp-millis": Schema.TIMESTAMP,
    "time-micros": Schema.TIME,
    "timestamp-micros": Schema.TIMESTAMP,
}
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_DEFAULT: Final = "barnabas.default"
_PRECISION: Final = "connect.decimal.precision"
_MICROS: Final = "barnabas.micros"
_SAME: Final = {
    kernel.INTEGER: tuple(INTEGER_BITS),
    kernel.FLOAT: ("float32",),
    kernel.DOUBLE: ("float64",),
    kernel.BOOLEAN: ("boolean",),
    **dict.fromkeys((kernel.STRING, kernel.ENUM), ("string",)),
    **dict.fromkeys((kernel.BYTES, kernel.FIXED), ("bytes",)),
    kernel.ARRAY: ("array",),
    kernel.MAP: ("map",),
    kernel.RECORD: ("struct",),
}
"""For each kind of Avro plan, the Connect types whose values have the same Python class."""
_ENUM: Final = "io.confluent.connect.avro.Enum"
_COUNTS: Final = {
    "time-micros": Schema("int64", name="io.debezium.time.MicroTime"),
    "timestamp-micros": Schema("int64", name="io.debezium.time.MicroTimestamp"),
}
"""The schemas that the Java form gives to Avro's times with microseconds.

Confluent's converter passes such times on as plain numbers. Debezium's type names are added so that
a sink can still choose a time type for the column.
"""
STYLE_SETTINGS: Final = (
    Setting(
        "connect.meta.data",
        "boolean",
        True,
        "Whether Avro schemas include the `connect.*` properties. Only with output.form=java.",
    ),
    Setting(
        "enhanced.avro.schema.support",
        "boolean",
        False,
        "Preserve Avro's enums, and the namespaces of a union's branches. Only with "
        "output.form=java.",
    ),
    Setting(
        "decimal.min.precision",
        "int",
        0,
        "The minimum precision, in digits, of the decimals in Avro schemas.",
        minimum=0,
    ),
)


@dataclass(frozen=True, kw_only=True)
class AvroStyle:
    """The settings that control how schemas are translated to and from Avro."""

    java: bool = False
    properties: bool = True
    enhanced: bool = False
    min_precision: int = 0
    micros: bool = False
    """Write Connect's Time and Timestamp as Avro's `time-micros` and `timestamp-micros`."""

    @staticmethod
    def of(config: Config) -> AvroStyle:
        """Read the style from a config that includes `STYLE_SETTINGS`."""
        properties, enhanced, digits = (config[each.name] for each in STYLE_SETTINGS)
        java = forms.RegistryConverter(config).confluent_schemas
        return AvroStyle(
            java=java,
            properties=properties or not java,
            enhanced=java and enhanced,
            min_precision=digits,
        )


class _Defaults(Writer):
    """Converts values to the JSON that the `default` of an Avro field expects."""

    def decimal(self, scale: int) -> Convert:
        return lambda value: logical.decimal_to_bytes(value, scale).decode("latin-1")

    def binary(self) -> Convert:
        return lambda value: value.decode("latin-1")


class _Describer:
    """Translates a Connect schema to an Avro schema.

    Each record type is defined once, and is referred to by name after that.
    """

    def __init__(self, style: AvroStyle) -> None:
        self._style = style
        self._names: dict[Schema, str] = {}

    def nullable(self, schema: Schema) -> Any:
        if schema.name == UNION_NAME and self._style.java:
            branches = [self._node(each) for each in schema.by_name.values()]
            return ["null", *branches] if schema.optional else branches
        node = self._node(schema)
        if not schema.optional:
            return node
        return ["null", node] if schema.default is None else [node, "null"]

    def _node(self, schema: Schema) -> Any:
        node: dict[str, Any]
        if schema.type == "struct" or (self._style.enhanced and _ENUM in schema.parameters):
            same = schema.replace(optional=False, default=None)
            if same in self._names:
                return self._names[same]
            self._names[same] = name = self._unused(schema.name or DEFAULT_NAME)
            if schema.type == "struct":
                node = self._record(name, schema.by_name)
            else:
                symbols = list(prefixed(schema.parameters, f"{_ENUM}."))
                node = {"type": "enum", "name": name, "symbols": symbols}
        elif schema.keys is not None and schema.values is not None:
            if schema.keys.type == "string" and not schema.keys.optional:
                node = {"type": "map", "values": self.nullable(schema.values)}
            elif schema in self._names:
                node = {"type": "array", "items": self._names[schema]}
            else:
                self._names[schema] = name = self._unused(ENTRY_NAME)
                entry = self._record(name, {"key": schema.keys, "value": schema.values})
                if not self._style.java or name != ENTRY_NAME:
                    entry["connect.internal.type"] = "MapEntry"
                node = {"type": "array", "items": entry}
        elif schema.values is not None:
            node = {"type": "array", "items": self.nullable(schema.values)}
        else:
            node = {"type": _TO_AVRO[schema.type]}
        node |= _properties(schema, self._style)
        return node["type"] if len(node) == 1 else node

    def _unused(self, wanted: str) -> str:
        """Return a valid Avro name like `wanted` that this schema does not use yet."""
        parts = (re.sub(r"\W|^(?=\d)|^$", "_", part, flags=re.ASCII) for part in wanted.split("."))
        name = base = ".".join(parts)
        number = 1
        while name in self._names.values():
            number += 1
            name = f"{base}{number}"
        return name

    def _record(self, name: str, members: Mapping[str, Schema]) -> dict[str, Any]:
        fields = []
        for member, schema in members.items():
            if not _NAME.fullmatch(member):
                raise MismatchError(
                    f"Avro does not allow the field name {member!r}; set scrub.invalid.names=true "
                    "on the converter or the sink that writes Avro, or use ReplaceField"
                )
            field = {"name": member, "type": self.nullable(schema)}
            if schema.default is not None or schema.optional:
                default = _Defaults(use_defaults=True)(schema)(None)
                field["default"] = (
                    default * 1000 if default and _writes_micros(schema, self._style) else default
                )
            fields.append(field)
        space, _, simple = name.rpartition(".")
        return {"type": "record", "name": simple, "namespace": space, "fields": fields}


def _writes_micros(schema: Schema, style: AvroStyle) -> bool:
    """Whether `schema` is a time or timestamp that this style writes with microseconds."""
    return style.micros and schema.name in (TIME_NAME, TIMESTAMP_NAME)


def _properties(schema: Schema, style: AvroStyle) -> dict[str, Any]:
    made: dict[str, Any] = {
        "connect.doc": schema.doc,
        "connect.version": schema.version,
        "connect.parameters": dict(schema.parameters) or None,
        "connect.name": schema.name,
        "connect.type": schema.type if schema.type in ("int8", "int16") else None,
        "logicalType": _LOGICAL.get(schema.name or ""),
    }
    if schema.name == DECIMAL_NAME and (scale := logical.scale_of(schema)) >= 0:
        precision = int(schema.parameters.get(_PRECISION, max(64, scale)))
        if precision < style.min_precision:
            precision = style.min_precision
            made["connect.parameters"] = {**schema.parameters, _PRECISION: str(precision)}
        made |= {"logicalType": "decimal", "scale": scale, "precision": precision}
    if _writes_micros(schema, style):
        return {"type": "long", "logicalType": made["logicalType"].replace("millis", "micros")}
    if style.java and schema.default is not None:
        made["connect.default"] = _Defaults(use_defaults=True)(schema)(None)
    kept = (key for key in made if style.properties or not key.startswith("connect."))
    return {key: made[key] for key in kept if made[key] is not None}


class _Interpreter:
    """Translates an Avro schema, as parsed by fastavro, to a Connect schema."""

    def __init__(self, named: Mapping[str, Any], style: AvroStyle) -> None:
        self._named, self._style = named, style
        self._open: set[str] = set()

    def schema(self, node: Any) -> Schema:
        if isinstance(node, list):
            branches = [each for each in node if each != "null"]
            if len(branches) == 1:
                return self.schema(branches[0]).as_optional(len(node) > 1)
            kinds = (self.schema(each).as_optional() for each in branches)
            members = zip(_branch_names(branches, whole=self._style.enhanced), kinds, strict=True)
            return Schema.struct(members, name=UNION_NAME, optional=len(node) > len(branches))
        if isinstance(node, str):
            node = self._named.get(node, {"type": node})
        plain = self._plain(node)
        return plain.replace(
            name=node.get("connect.name", plain.name),
            version=node.get("connect.version", plain.version),
            doc=node.get("connect.doc"),
            parameters=node.get("connect.parameters", plain.parameters),
        )

    def _plain(self, node: Any) -> Schema:
        kind, meaning = node["type"], node.get("logicalType")
        if meaning == "decimal":
            return Schema.decimal(node.get("scale", 0), node.get("precision"))
        if meaning in _COUNTS and self._style.java and "connect.name" not in node:
            del node["logicalType"]  # so that `_layout` keeps it as a plain number
            node["connect.name"] = _COUNTS[meaning].name
            return _COUNTS[meaning]
        if meaning in _TEMPORAL:
            return _TEMPORAL[meaning]
        if kind == "enum" and self._style.java:
            symbols = {_ENUM: node["name"], **{f"{_ENUM}.{s}": s for s in node["symbols"]}}
            return Schema("string", name=node["name"], parameters=symbols)
        if kind == "record":
            return self._record(node)
        if kind == "map":
            return Schema.map(Schema.STRING, self.schema(node["values"]))
        if kind == "array":
            item = self.schema(node["items"])
            if (item.name or "").startswith(ENTRY_NAME):
                return Schema.map(item.by_name["key"], item.by_name["value"])
            return Schema.array(item)
        if kind in ("enum", "fixed"):
            return Schema("string" if kind == "enum" else "bytes", name=node["name"])
        if kind == "null":
            return Schema.STRING.as_optional()
        return Schema(node.get("connect.type") or _FROM_AVRO[kind])

    def _record(self, node: Any) -> Schema:
        name = node["name"]
        if name in self._open:
            raise DataError(f"the Avro record {name} contains itself; Connect's schemas can't")
        self._open.add(name)
        fields = []
        for field in node["fields"]:
            schema, default = self.schema(field["type"]), field.get(_DEFAULT)
            if default is not None and schema.type not in ("struct", "array", "map"):
                schema = schema.replace(default=_default(schema, default))
            fields.append((field["name"], schema))
        self._open.remove(name)
        return Schema.struct(fields, name=None if name.startswith(DEFAULT_NAME) else name)


class _WriteInterpreter(_Interpreter):
    """An `_Interpreter` for writing, whose schemas state the limits of the Avro types.

    A decimal's precision and scale, and whether a time has microseconds, are taken from the Avro
    type itself. Any `connect.parameters` that say otherwise are ignored.
    """

    def schema(self, node: Any) -> Schema:
        schema = super().schema(node)
        node = self._named.get(node) if isinstance(node, str) else node
        meaning = node.get("logicalType") if isinstance(node, dict) else None
        if meaning == "decimal":
            return schema.replace(parameters=self._plain(node).parameters)
        if meaning in ("time-micros", "timestamp-micros"):
            return schema.replace(parameters={_MICROS: "true"})
        return schema


def _hide_default(node: dict[str, Any]) -> dict[str, Any]:
    """Move a field's default to another key, so that fastavro does not validate it.

    Registries contain schemas whose defaults have the wrong type, and fastavro would reject the
    whole schema for that.
    """
    if node.keys() >= {"name", "type", "default"}:
        node[_DEFAULT] = node.pop("default")
    return node


def _default(schema: Schema, value: Any) -> Any:
    try:
        if schema.type == "bytes" and isinstance(value, str):
            value = value.encode("latin-1")
        return _AvroReader().present(schema)(value)
    except DataError, UnicodeError:
        return None


def _branch_names(branches: list[Any], *, whole: bool) -> list[str]:
    """Return the field name for each branch of a union.

    The namespace is dropped, unless `whole` is set or two branches would get the same name.
    """
    full = [each if isinstance(each, str) else each.get("name", each["type"]) for each in branches]
    if whole:
        return full
    short = [name.rpartition(".")[2] for name in full]
    return [
        name if short.count(name) == 1 else dotted.replace(".", "_")
        for name, dotted in zip(short, full, strict=True)
    ]


def _layout(node: Any, named: Mapping[str, Any], numbers: Iterator[int]) -> Any:
    """Rewrite the Avro schema `node` so that fastavro has nothing to guess or round.

    The result has the same binary encoding. A value does not say which branch of a union it belongs
    to, so each branch is wrapped in a record whose only field is named after the branch's position.
    All logical types except dates and times are removed.
    """

    def inner(part: Any) -> Any:
        return _layout(part, named, numbers)

    def record(fields: Mapping[Any, Any]) -> dict[str, Any]:
        members = [{"name": str(name), "type": inner(kind)} for name, kind in fields.items()]
        return {"type": "record", "name": f"T{next(numbers)}", "fields": members}

    if isinstance(node, list):
        if sum(each != "null" for each in node) == 1:
            return [inner(each) for each in node]
        places = count()
        return [each if each == "null" else record({next(places): each}) for each in node]
    if isinstance(node, str):
        return inner(named[node]) if node in named else node
    kind = node["type"]
    if kind == "record":
        fields = {field["name"]: field["type"] for field in node["fields"]}
        is_union = node.get("connect.name", node["name"]) == UNION_NAME
        return record(dict(enumerate(fields.values())) if is_union else fields)
    if kind in ("array", "map"):
        part = "items" if kind == "array" else "values"
        return {"type": kind, part: inner(node[part])}
    if kind in ("enum", "fixed"):
        part = "symbols" if kind == "enum" else "size"
        return {"type": kind, "name": f"T{next(numbers)}", part: node[part]}
    meaning = node.get("logicalType")
    return {"type": kind, "logicalType": meaning} if meaning in _TEMPORAL else kind


def _has_entries(schema: Schema) -> bool:
    """Whether `schema` is a map whose keys force Avro to store it as an array of entries."""
    return schema.keys is not None and (schema.keys.type != "string" or schema.keys.optional)


class _AvroWriter(Writer):
    def __init__(self, *, use_defaults: bool | None, cuts: bool) -> None:
        super().__init__(use_defaults=use_defaults)
        self._cuts = cuts

    def unchanged(self, schema: Schema) -> tuple[tuple[type, ...], int]:
        return plain_values(schema)

    def present(self, schema: Schema) -> Convert:
        inner = super().present(schema)
        if schema.name != DECIMAL_NAME or _PRECISION not in schema.parameters:
            return inner
        precision = int(schema.parameters[_PRECISION])
        whole_digits = precision - logical.scale_of(schema)

        def convert(value: Any) -> Any:
            data = inner(value)
            if value and Decimal(value).adjusted() >= whole_digits:
                needed = Decimal(value).adjusted() + 1 + precision - whole_digits
                raise DataError(
                    f"the Decimal has more than the {precision} digits of its Avro type; set "
                    f"decimal.min.precision={needed} on the converter or the sink that writes Avro. "
                    "If you register the schemas yourself, raise the precision there"
                )
            return data

        return convert

    def floating(self, schema: Schema) -> Convert:
        return all_digits(schema, super().floating(schema))

    def decimal(self, scale: int) -> Convert:
        check = super().decimal(scale)
        return lambda v: logical.decimal_to_bytes(v if type(v) is Decimal else check(v), scale)

    def temporal(self, schema: Schema) -> Convert:
        """Pass times on as objects, which fastavro converts to the registered schema's unit."""
        check = super().temporal(schema)

        def convert(value: Any) -> Any:
            stored = check(value)
            if not isinstance(value, date | time):
                raise DataError(
                    "Avro's readers take neither infinity, BC nor 24:00 in Connect's types; set the "
                    "source's time.precision.mode=adaptive"
                )
            if isinstance(value, datetime) and value.tzinfo is None:
                return value.replace(tzinfo=UTC)
            return value if isinstance(value, datetime | time) else stored

        holds_all = self._cuts or _MICROS in schema.parameters
        return convert if holds_all else whole_milliseconds(convert)

    def map(self, schema: Schema) -> Convert:
        inner = super().map(schema)
        if not _has_entries(schema):
            return inner
        return lambda value: [{"key": k, "value": v} for k, v in inner(value).items()]

    def struct(self, schema: Schema) -> Convert:
        inner = super().struct(schema)
        if schema.name != UNION_NAME:
            return inner

        names = schema.by_name.keys()

        def branch(name: str) -> str:
            return flat if (flat := name.replace(".", "_")) in names else name.rpartition(".")[2]

        def convert(value: Any) -> dict[str, Any] | None:
            # The value's keys may be full branch names, such as `shop.Order`. Translate them to the
            # schema's field names, such as `shop_Order` or `Order`.
            if isinstance(value, dict) and not value.keys() <= names:
                value = {branch(name): each for name, each in value.items()}
            branches = enumerate(inner(value).values())
            chosen = {str(place): each for place, each in branches if each is not None}
            if len(chosen) > 1:
                raise DataError("more than one branch of the union has a value")
            return chosen or None

        return convert


class _AvroReader(Reader):
    def unchanged(self, schema: Schema) -> tuple[tuple[type, ...], int]:
        return plain_values(schema)

    def decimal(self, scale: int) -> Convert:
        inner = super().decimal(scale)
        return lambda v: logical.decimal_from_bytes(v, scale) if isinstance(v, bytes) else inner(v)

    def map(self, schema: Schema) -> Convert:
        inner = super().map(schema)
        if not _has_entries(schema):
            return inner
        return lambda value: inner({entry["key"]: entry["value"] for entry in value})

    def struct(self, schema: Schema) -> Convert:
        inner = super().struct(schema)
        if schema.name != UNION_NAME:
            return inner
        names = list(schema.by_name)
        return lambda value: inner({names[int(place)]: each for place, each in value.items()})


def _fuse(plan: Plan, schema: Schema, translator: Translator) -> None:
    """Merge the translator's conversions into the plan of a `_layout`, to save a second pass.

    Where Connect's value is Avro's value, the plan needs no call of a Python function.
    """
    writes = isinstance(translator, _AvroWriter)
    branches = [each for each in plan.parts if each.kind != kernel.NULL]
    is_special = schema.name in (DECIMAL_NAME, UNION_NAME, *_LOGICAL) or _has_entries(schema)
    if plan.kind == kernel.UNION and len(branches) == 1:
        # Don't take a tuple for (branch name, value). In Connect, a tuple is an array.
        plan.indexes = {}
        _fuse(branches[0], schema, translator)
    elif is_special or plan.logical or schema.type not in _SAME.get(plan.kind, ()):
        first, then = plan.convert, translator.nullable(schema)
        if writes:
            first, then = then, require("fastavro", "avro").write.LOGICAL_WRITERS.get(plan.logical)
            plan.convert = (lambda value: then(first(value), {})) if then else first
        else:
            plan.convert = (lambda value: then(first(value))) if first else then
        plan.ready = None
    elif plan.kind in (kernel.RECORD, kernel.ARRAY, kernel.MAP):
        members = [schema.values] if schema.values else list(schema.by_name.values())
        plan.defaults = [None if translator.use_defaults is False else m.default for m in members]
        plan.null_takes_default = bool(translator.use_defaults)
        for part, member in zip(plan.parts, members, strict=True):
            _fuse(part, member, translator)
    else:
        if bits := INTEGER_BITS.get(schema.type):
            plan.low, plan.high = -(1 << bits - 1), (1 << bits - 1) - 1
        plan.convert = translator.present(schema) if writes or schema.type == "float32" else None


def avro_text(schema: Schema, style: AvroStyle) -> str:
    """Return a Connect schema as the text of an Avro schema. Raises `DataError`."""
    return json.dumps(_Describer(style).nullable(schema), separators=(",", ":"))


def _parse(
    texts: Sequence[str], interpreter: type[_Interpreter], style: AvroStyle
) -> tuple[Any, Schema]:
    """Parse the last schema in `texts`, and return its `_layout` and its Connect schema."""
    avro, named = require("fastavro", "avro"), dict[str, Any]()
    try:
        for text in texts:
            given = json.loads(text, object_hook=_hide_default)
            parsed = avro.parse_schema(given, named_schemas=named)
    except (ValueError, avro.schema.SchemaParseException) as error:
        raise DataError(f"the Avro schema is not valid: {error}") from None
    schema = interpreter(named, style).schema(parsed)
    return _layout(parsed, named, count()), schema


def avro_encoder(texts: Sequence[str], *, use_defaults: bool | None, cuts: bool) -> Encode:
    """Return a function that encodes values with the last schema in `texts`. Raises `DataError`.

    The earlier schemas are those that it refers to. With `cuts`, a type that holds only
    milliseconds drops a time's microseconds instead of refusing the value.
    """
    layout, schema = _parse(texts, _WriteInterpreter, AvroStyle())
    from barnabas.serialization.avro_plans import writing_plan
    from barnabas.serialization.avro_schema import AvroSchema, fastavro

    writer = _AvroWriter(use_defaults=use_defaults, cuts=cuts)
    convert, parsed = writer(schema), fastavro.parse_schema(layout)
    if plan := writing_plan(AvroSchema(json.dumps(layout))):
        _fuse(plan, schema, writer)

    def encode(value: Any) -> bytes:
        if plan is not None:
            try:
                return plan.write(b"", value)
            except ValueError:
                pass
        out = io.BytesIO()
        fastavro.schemaless_writer(out, parsed, convert(value))
        return out.getvalue()

    return encode


def avro_decoder(texts: Sequence[str], style: AvroStyle) -> Decode:
    """Return a function that decodes values of the last schema in `texts`. Raises `DataError`."""
    layout, schema = _parse(texts, _Interpreter, style)
    from barnabas.serialization.avro_plans import limits_plan, reading_plan
    from barnabas.serialization.avro_schema import AvroSchema, fastavro

    reader, described = _AvroReader(use_defaults=False), AvroSchema(json.dumps(layout))
    convert, parsed, limits = reader(schema), fastavro.parse_schema(layout), limits_plan(described)
    if plan := reading_plan(described):
        _fuse(plan, schema, reader)

    def decode(data: bytes) -> tuple[Schema, Any]:
        if plan is not None and type(data) is bytes:
            try:
                return schema, plan.read(data, 0)
            except ValueError:
                pass
        source = io.BytesIO(data)
        try:
            if limits is not None:
                limits.check_limits(bytes(data))
            value = fastavro.schemaless_reader(source, parsed, None)
        except EOFError, ValueError, IndexError, OverflowError:
            raise DataError("the bytes don't match their Avro schema") from None
        if source.read(1):
            raise DataError("there are bytes left after the Avro value")
        return schema, convert(value)

    return decode


class AvroConverter(RegistryConverter):
    """Reads and writes Avro in Confluent's wire format. It needs the extra `avro`.

    Recursive schemas are refused. A union of several types becomes a struct with a field for each
    branch. A decimal with more digits than its precision, by default 64, is a bad record; see
    `decimal.min.precision`.
    """

    kind = schemas.AVRO
    settings = (*RegistryConverter.settings, *STYLE_SETTINGS, SCRUB)
    refused = (
        *RegistryConverter.refused,
        Refused("generalized.sum.type.support allow.optional.map.keys", unless=["false"]),
    )

    def __init__(self, config: Config, part: str = "value") -> None:
        super().__init__(config, part)
        require("fastavro", "avro")
        self._style = AvroStyle.of(config)

    def describe(self, schema: Schema) -> str:
        """Return the Avro schema to register for `schema`.

        A null at the top level is written as a tombstone, so it needs no union with null. The Java
        form has that union anyway, because Java's converter writes it.
        """
        return avro_text(schema if self._style.java else schema.as_optional(False), self._style)

    def _texts(self, registered: schemas.Schema) -> list[str]:
        used = self.registry.referenced(registered).values()
        return [*(each.schema.text for each in used), registered.text]

    def encoder(self, registered: schemas.Schema, *, cuts: bool) -> Encode:
        """See `RegistryConverter`."""
        return avro_encoder(self._texts(registered), use_defaults=self.use_defaults, cuts=cuts)

    def decoder(self, registered: schemas.Schema) -> Decode:
        """See `RegistryConverter`."""
        return avro_decoder(self._texts(registered), self._style)

"""Translates Connect's schemas to Protobuf descriptors.

Protobuf's types can't express the precision and scale of a decimal, the width of a small integer,
or the name of a logical type. These are stored in the `params` of Confluent's field option
`field_meta`.

Protobuf's readers know a field only by its number. So a field keeps the number that it has in the
subject's earlier versions, and a new field gets one that none of them has used.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import count
from typing import Any, Final

from barnabas.connect import logical
from barnabas.connect.errors import DataError, MismatchError, require
from barnabas.connect.schema import DATE_NAME, DECIMAL_NAME, TIME_NAME, TIMESTAMP_NAME, Schema

# Field types and labels of descriptor.proto.
DOUBLE, FLOAT, INT64, INT32, BOOL, STRING, MESSAGE, BYTES, UINT32, ENUM = (
    *(1, 2, 3, 5, 8, 9),
    *(11, 12, 13, 14),
)
OPTIONAL, REPEATED = 1, 3
_TO_PROTO: Final = {
    **dict.fromkeys(("int8", "int16", "int32"), INT32),
    "int64": INT64,
    "float32": FLOAT,
    "float64": DOUBLE,
    "boolean": BOOL,
    "string": STRING,
    "bytes": BYTES,
}
FROM_PROTO: Final = {
    **dict.fromkeys((INT32, 15, 17), "int32"),
    **dict.fromkeys((INT64, 4, 6, 7, UINT32, 16, 18), "int64"),
    DOUBLE: "float64",
    FLOAT: "float32",
    BOOL: "boolean",
    STRING: "string",
    ENUM: "string",
    BYTES: "bytes",
}
KNOWN: Final[dict[str | None, tuple[str, str, dict[str, int]]]] = {
    TIMESTAMP_NAME: (
        "google/protobuf/timestamp.proto",
        "google.protobuf.Timestamp",
        {"seconds": INT64, "nanos": INT32},
    ),
    DATE_NAME: (
        "google/type/date.proto",
        "google.type.Date",
        dict.fromkeys(("year", "month", "day"), INT32),
    ),
    TIME_NAME: (
        "google/type/timeofday.proto",
        "google.type.TimeOfDay",
        dict.fromkeys(("hours", "minutes", "seconds", "nanos"), INT32),
    ),
    DECIMAL_NAME: (
        "confluent/type/decimal.proto",
        "confluent.type.Decimal",
        {"value": BYTES, "precision": UINT32, "scale": INT32},
    ),
}
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
SCALE_PREFIX: Final = "decimal_scale_"
WRAPPERS: Final = {
    **dict.fromkeys(("int8", "int16", "int32"), "Int32Value"),
    "int64": "Int64Value",
    "float32": "FloatValue",
    "float64": "DoubleValue",
    "boolean": "BoolValue",
    "string": "StringValue",
    "bytes": "BytesValue",
}
WRAPPERS_FILE: Final = "google/protobuf/wrappers.proto"
PARAMETER: Final = "connect.parameter."


@cache
def _options_class() -> Any:
    """Return a message class that is encoded like `FieldOptions` but has only `field_meta`."""
    file = require("google.protobuf.descriptor_pb2", "protobuf").FileDescriptorProto(name="meta")
    pair = file.message_type.add(name="Pair")
    for number, name in enumerate(("key", "value"), 1):
        pair.field.add(name=name, number=number, type=STRING, label=OPTIONAL)
    for owner, name, number, kind, label in (
        ("Meta", "params", 2, ".Pair", REPEATED),
        ("Options", "meta", 1088, ".Meta", OPTIONAL),
    ):
        message = file.message_type.add(name=owner)
        message.field.add(name=name, number=number, type=MESSAGE, type_name=kind, label=label)
    pool = require("google.protobuf.descriptor_pool", "protobuf").DescriptorPool()
    pool.Add(file)
    factory = require("google.protobuf.message_factory", "protobuf")
    return factory.GetMessageClass(pool.FindMessageTypeByName("Options"))


def field_params(field: Any) -> dict[str, str]:
    """Return the `params` in the `field_meta` option of a field's descriptor."""
    options = _options_class().FromString(field.GetOptions().SerializeToString())
    return {each.key: each.value for each in options.meta.params}


def _set_params(field: Any, params: Mapping[str, str | None]) -> None:
    pairs = [{"key": key, "value": text} for key, text in params.items() if text is not None]
    if pairs:
        field.options.MergeFromString(_options_class()(meta={"params": pairs}).SerializeToString())


def _valid(name: str) -> str:
    return re.sub(r"[^\w.]|(?<!\w)(?=\d)", "_", name, flags=re.ASCII)


def _number(message: Any, earlier: Sequence[Any]) -> None:
    """Number the fields of a DescriptorProto, given the descriptors of its earlier versions.

    If those were numbered by position, a number belongs to the last field that had it. A name that
    was dropped, and comes back with another type, is a new field.
    """
    owners: dict[int, Any] = {}
    for each in earlier:
        owners = {n: old for n, old in owners.items() if old.name not in each.fields_by_name}
        owners |= dict(each.fields_by_number)
    kept = {old.name: old for old in owners.values()}
    unused = count(1 + max((n for each in earlier for n in each.fields_by_number), default=0))
    for field in message.field:
        old, kind = kept.get(field.name), (field.type, field.label == REPEATED)
        if old and (old.name in earlier[-1].fields_by_name or (old.type, old.is_repeated) == kind):
            field.number = old.number
        else:
            field.number = next(unused)


def _inner_message(parent: Any, name: str) -> Any:
    """Return the message type of a field of `parent`, or of the field's values if it is a map."""
    found = (field := parent.fields_by_name.get(name)) and field.message_type
    return _inner_message(found, "value") if found and found.GetOptions().map_entry else found


@dataclass(frozen=True, kw_only=True)
class ProtobufStyle:
    """The converter's settings that control how schemas are translated to and from Protobuf."""

    java: bool = False
    optionals: bool = True
    wrappers: bool = False
    logical_names: bool = False
    nanos: str = "refuse"
    int_enums: bool = False
    nested_unions: bool = False
    union_index: bool = True


class Describer:
    """Writes a Connect schema into a `FileDescriptorProto`."""

    def __init__(self, file: Any, style: ProtobufStyle) -> None:
        self._file, self._style = file, style
        self._defaults = (f"ConnectDefault{number}" for number in count(1))
        self._defined: dict[str, Schema] = {}
        self._earlier: dict[str, list[Any]] = {}
        """The descriptors of each message's earlier versions, by its full name."""

    def describe(self, schema: Schema, versions: Sequence[Any] = ()) -> None:
        """Add the message type for the struct `schema` to the file. Raises `DataError`.

        `versions` are the FileDescriptors of the subject's versions, oldest first.
        """
        full = _valid(schema.name or next(self._defaults))
        package, _, name = full.rpartition(".")
        if package:
            self._file.package = package
        found = (
            each.message_types_by_name.get(name) for each in versions if each.package == package
        )
        self._earlier[f".{full}"] = list(filter(None, found))
        self._fill(self._file.message_type.add(name=name), schema, f".{full}")

    def _fill(self, message: Any, schema: Schema, path: str) -> None:
        for name, kind in schema.fields:
            if not _NAME.fullmatch(name):
                raise MismatchError(
                    f"Protobuf does not allow the field name {name!r}; set the converter's "
                    "scrub.invalid.names=true, or use ReplaceField"
                )
            field = message.field.add(name=name, label=OPTIONAL)
            camel = "".join(part[:1].upper() + part[1:] for part in name.split("_"))
            if kind.keys is not None and kind.values is not None:
                entry = message.nested_type.add(name=f"{camel}Entry")
                entry.options.map_entry = True
                parts = {"key": kind.keys.as_optional(False), "value": kind.values}
                for place, (part, inner) in enumerate(parts.items(), 1):
                    member = entry.field.add(name=part, number=place, label=OPTIONAL)
                    self._set_type(message, member, inner, path, camel)
                field.label, field.type, field.type_name = REPEATED, MESSAGE, f"{path}.{entry.name}"
                if self._style.logical_names:
                    self._annotate(field, kind.values)
                continue
            self._set_type(message, field, kind.values or kind, path, camel)
            self._annotate(field, kind.values or kind)
            if kind.values is not None:
                field.label = REPEATED
            elif kind.optional and self._style.optionals and field.type != MESSAGE:
                field.proto3_optional, field.oneof_index = True, len(message.oneof_decl)
                message.oneof_decl.add(name=f"_{name}")
        _number(message, self._earlier[path])

    def _annotate(self, field: Any, schema: Schema) -> None:
        _set_params(field, params := self._params(schema))
        # Confluent's converter does not import meta.proto. To match its schemas, add the import
        # only if the style departs from them anyway, by storing the names of logical types.
        if params and self._style.logical_names:
            self._import("confluent/meta.proto")

    def _params(self, schema: Schema) -> dict[str, str | None]:
        params: dict[str, str | None] = {}
        if self._style.java or self._style.logical_names:
            if schema.name == DECIMAL_NAME:
                params["precision"] = schema.parameters.get("connect.decimal.precision")
                params["scale"] = schema.parameters.get("scale")
            elif schema.type in ("int8", "int16"):
                params["connect.type"] = schema.type
        is_logical = (schema.name or "").startswith(("io.debezium.time.", "io.debezium.data."))
        if self._style.logical_names and is_logical:
            params["connect.name"] = schema.name
            params |= {PARAMETER + name: text for name, text in schema.parameters.items()}
        return params

    def _import(self, source: str) -> None:
        if source not in self._file.dependency:
            self._file.dependency.append(source)

    def _use(self, field: Any, source: str, name: str) -> None:
        self._import(source)
        field.type, field.type_name = MESSAGE, f".{name}"

    def _set_type(self, parent: Any, field: Any, schema: Schema, path: str, camel: str) -> None:
        if schema.name in KNOWN:
            self._use(field, *KNOWN[schema.name][:2])
            if schema.name == DECIMAL_NAME and not self._style.java:
                field.json_name = f"{SCALE_PREFIX}{logical.scale_of(schema)}_{field.name}"
        elif schema.type == "struct":
            field.type, field.type_name = MESSAGE, self._nested(parent, schema, path, camel)
        elif schema.type not in _TO_PROTO:
            raise DataError(
                "Protobuf has no arrays or maps directly inside arrays or maps; use AvroConverter"
            )
        elif schema.optional and self._style.wrappers:
            self._use(field, WRAPPERS_FILE, f"google.protobuf.{WRAPPERS[schema.type]}")
        else:
            field.type = _TO_PROTO[schema.type]

    def _nested(self, parent: Any, schema: Schema, path: str, camel: str) -> str:
        """Define the nested message type for a struct, and return its full name.

        With `output.form=java` the type is named after the struct's schema, as in Confluent's
        converter. Otherwise it is named after the field.
        """
        name = f"{camel}Message"
        if self._style.java:
            own = _valid(schema.name or next(self._defaults)).rpartition(".")[2]
            own += "Message" if any(each.name == own for each in parent.field) else ""
            name = (
                own if self._defined.get(f"{path}.{own}", schema).fields == schema.fields else name
            )
        known = self._defined.get(full := f"{path}.{name}")
        if known is None or known.fields != schema.fields:
            self._defined[full], field = schema, parent.field[-1].name
            found = (
                _inner_message(each, field) or each.nested_types_by_name.get(name)
                for each in self._earlier[path]
            )
            self._earlier[full] = list(filter(None, found))
            self._fill(parent.nested_type.add(name=name), schema, full)
        return full

"""The converter for Protobuf with a schema registry.

Message classes are built from descriptors, so protoc is not needed. A struct maps to a message.
Date, Time and Timestamp map to Google's `Date`, `TimeOfDay` and `Timestamp`, and Decimal maps to
`confluent.type.Decimal`. In the *Java form* (`output.form=java`), schemas are translated as
Confluent's converter translates them.
"""

import base64
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from itertools import product
from operator import attrgetter
from typing import Any, Final

from barnabas.connect import forms, logical, temporal
from barnabas.connect.config import Config, Refused, Setting, Unused, prefixed
from barnabas.connect.converters.mapping import Convert, Writer, all_digits, plain_values
from barnabas.connect.converters.protobuf_schema import (
    ENUM,
    FLOAT,
    FROM_PROTO,
    KNOWN,
    MESSAGE,
    OPTIONAL,
    PARAMETER,
    REPEATED,
    SCALE_PREFIX,
    Describer,
    ProtobufStyle,
    field_params,
)
from barnabas.connect.converters.registry import SCRUB, Decode, Encode, RegistryConverter
from barnabas.connect.errors import DataError, MismatchError, require
from barnabas.connect.schema import DATE_NAME, DECIMAL_NAME, TIMESTAMP_NAME, Schema
from barnabas.serialization import wire
from barnabas.serialization.registry import schemas

_WRAPPED: Final = "barnabas.wrapped"
DEFAULT_SCALE: Final = 18


def _repeated(field: Any) -> bool:
    return bool(field.is_repeated if hasattr(field, "is_repeated") else field.label == REPEATED)


def _message_schema(
    descriptor: Any, style: ProtobufStyle, above: tuple[str, ...] = ()
) -> tuple[Schema, Convert]:
    """Return the Connect schema of a message type, and the function that converts its messages.

    `above` names the enclosing message types, so that recursion can be detected.
    """
    if descriptor.full_name in above:
        raise DataError(f"{descriptor.full_name} contains itself; Connect's schemas can't")
    above = (*above, descriptor.full_name)
    members = {field.name: _field_schema(field, style, above) for field in descriptor.fields}
    if _is_wrapper(descriptor) and (style.wrappers if above[1:] else style.java):
        schema, get = members["value"]
        return schema.replace(parameters={_WRAPPED: "true"}), get
    unions = {}
    for at, oneof in enumerate(descriptor.oneofs if style.nested_unions else ()):
        if (
            oneof.name.lstrip("X") != f"_{oneof.fields[0].name.removeprefix('_')}"
        ):  # a real oneof, not the synthetic one of an `optional` field
            branches = {field.name: members.pop(field.name) for field in oneof.fields}
            name = f"{oneof.name}_{at}" if style.union_index else oneof.name
            unions[name] = _union(oneof.name, branches)
    return _struct(descriptor.full_name, unions | members)


def _is_wrapper(descriptor: Any) -> bool:
    return bool(re.fullmatch(r"google\.protobuf\.(?!List)\w+Value", descriptor.full_name))


def _struct(name: str, members: Mapping[str, tuple[Schema, Convert]]) -> tuple[Schema, Convert]:
    getters = [(field, get) for field, (_, get) in members.items()]
    schema = Schema.struct({field: kind for field, (kind, _) in members.items()}, name=name)
    return schema, lambda message: {field: get(message) for field, get in getters}


def _union(name: str, branches: Mapping[str, tuple[Schema, Convert]]) -> tuple[Schema, Convert]:
    schema, get = _struct(f"io.confluent.connect.protobuf.Union.{name}", branches)
    return schema.as_optional(), lambda message: get(message) if message.WhichOneof(name) else None


def _is_map(field: Any, style: ProtobufStyle) -> bool:
    """Whether `field` is a map.

    In the Java form, a repeated message with a name that ends in Entry and the fields `key` and
    `value` counts too, because Confluent's converter writes maps that way.
    """
    entry = field.message_type
    if entry is None or not _repeated(field):
        return False
    has_pairs = entry.name.endswith("Entry") and [f.name for f in entry.fields] == ["key", "value"]
    return bool(entry.GetOptions().map_entry or (style.java and has_pairs))


def _field_schema(
    field: Any, style: ProtobufStyle, above: tuple[str, ...]
) -> tuple[Schema, Convert]:
    name = field.name
    if _is_map(field, style):
        (keys, key), (values, item) = (
            _type_schema(f, style, above) for f in field.message_type.fields
        )
        schema = Schema.map(keys, _annotated(values, field_params(field)), optional=True)
        if not field.message_type.GetOptions().map_entry:
            return schema, lambda m: {key(each.key): item(each.value) for each in getattr(m, name)}
        return schema, lambda message: {k: item(v) for k, v in getattr(message, name).items()}
    schema, one = _type_schema(field, style, above)
    schema = _annotated(schema, field_params(field))
    if _repeated(field):
        array = Schema.array(schema, optional=True)
        return array, lambda message: [one(each) for each in getattr(message, name)]
    if field.has_presence:
        return schema.as_optional(), lambda m: one(getattr(m, name)) if m.HasField(name) else None
    get: Convert = attrgetter(name) if one is _same else lambda m: one(getattr(m, name))
    return schema.as_optional(not style.optionals), get


def _annotated(schema: Schema, params: Mapping[str, str]) -> Schema:
    """Refine `schema` with the `params` of its field's option (see `protobuf_schema`)."""
    if schema.name == DECIMAL_NAME and re.fullmatch("-?[0-9]{1,6}", params.get("scale", "")):
        digits = params.get("precision", "")
        return Schema.decimal(int(params["scale"]), int(digits) if digits.isdecimal() else None)
    if schema.type == "int32" and params.get("connect.type") in ("int8", "int16"):
        schema = schema.replace(type=params["connect.type"])
    if "connect.name" not in params or (schema.name or "").startswith("google.protobuf."):
        return schema
    parameters = {**schema.parameters, **prefixed(params, PARAMETER)}
    return schema.replace(name=params["connect.name"], parameters=parameters)


def _time_schema(field: Any, nanos: str) -> tuple[Schema, Convert]:
    """Return the schema and the conversion for a Timestamp or TimeOfDay field.

    These hold nanoseconds, and Connect's times only microseconds. `nanos` is the value of the
    setting `nanoseconds`, which decides what happens to the extra digits.
    """
    is_clock = field.message_type.name == "TimeOfDay"

    def in_micros(m: Any) -> datetime | time:
        if m.nanos % 1000 and nanos == "refuse":
            raise MismatchError(
                f"{field.full_name} has nanoseconds, and Connect's times hold microseconds; set "
                "the converter's nanoseconds=string to get times as text, or nanoseconds=cut"
            )
        if is_clock:
            return time(m.hours, m.minutes, m.seconds, m.nanos // 1000)
        return logical.EPOCH + timedelta(0, m.seconds, m.nanos // 1000)

    def as_text(m: Any) -> str:
        text = in_micros(m).replace(tzinfo=None).isoformat(timespec="microseconds")
        return f"{text}{m.nanos % 1000:03}{'' if is_clock else 'Z'}"

    if nanos == "string":
        return Schema.STRING, as_text
    return Schema.TIME if is_clock else Schema.TIMESTAMP, in_micros


def _oneof_check(descriptor: Any) -> Convert | None:
    """Return a function that raises `DataError` if a value sets two members of a oneof.

    The message's constructor would silently keep only the last member. The result is None if the
    message has no oneof at any depth.
    """
    oneofs = {o.name: [f.name for f in o.fields] for o in descriptor.oneofs if len(o.fields) > 1}
    nested = [
        (field.name, field.message_type.GetOptions().map_entry, inner)
        for field in descriptor.fields
        if field.message_type is not None and (inner := _oneof_check(field.message_type))
    ]

    def check(value: dict[str, Any]) -> None:
        for name, members in oneofs.items():
            if sum(value.get(member) is not None for member in members) > 1:
                raise DataError(f"more than one field of the oneof {name!r} has a value")
        for name, is_map, check_inner in nested:
            given: Any = value.get(name) or []
            if given and is_map:
                given = [{"value": each} for each in given.values()]
            for each in given if isinstance(given, list) else [given]:
                check_inner(each)

    return check if oneofs or nested else None


def _same(value: Any) -> Any:
    return value


def _type_schema(
    field: Any, style: ProtobufStyle, above: tuple[str, ...]
) -> tuple[Schema, Convert]:
    if field.type == ENUM and style.int_enums:
        return Schema.INT32, int
    if field.type == ENUM:
        names = {value.number: value.name for value in field.enum_type.values}
        return Schema.STRING, lambda number: names.get(number, str(number))
    if field.type != MESSAGE:
        same: Convert = logical.to_float32 if field.type == FLOAT else _same
        return Schema(FROM_PROTO[field.type]), same
    name = field.message_type.full_name
    if name in ("google.protobuf.Timestamp", "google.type.TimeOfDay"):
        return _time_schema(field, style.nanos)
    if name == "google.type.Date":
        return Schema.DATE, lambda m: date(m.year, m.month, m.day)
    if name == "confluent.type.Decimal":
        stated = re.match(rf"{SCALE_PREFIX}(-?\d+)_", field.json_name)
        schema = Schema.decimal(int(stated[1]) if stated else DEFAULT_SCALE)
        return schema, lambda m: logical.decimal_from_bytes(m.value or b"\0", m.scale)
    return _message_schema(field.message_type, style, above)


class _ProtoWriter(Writer):
    """Converts Connect's values to the dicts that a message's constructor takes."""

    def __init__(self, *, foreign: bool, java: bool, empties: bool, drops: bool) -> None:
        """Create a writer.

        Args:
            foreign: The registered schema was not derived from the record's. It may have fields
                that the record lacks, and those don't count as null.
            java: In the Java form, such a field may also be one that can't be null.
            empties: Write a null array or map as an empty one, instead of refusing it.
            drops: Leave out the nulls inside an array or a map, instead of refusing them.
        """
        super().__init__()
        self._absent = () if foreign else None
        self._java, self._empties, self._drops = java, empties, drops

    def unchanged(self, schema: Schema) -> tuple[tuple[type, ...], int]:
        return ((), 0) if _WRAPPED in schema.parameters else plain_values(schema)

    def array(self, schema: Schema) -> Convert:
        return self._without_nulls(super().array(schema))

    def map(self, schema: Schema) -> Convert:
        return self._without_nulls(super().map(schema))

    def _without_nulls(self, inner: Convert) -> Convert:
        def convert(value: Any) -> Any:
            if isinstance(value, dict) and None in value.values():
                kept: Any = {key: each for key, each in value.items() if each is not None}
            elif isinstance(value, list | tuple) and None in value:
                kept = [each for each in value if each is not None]
            else:
                return inner(value)
            if not self._drops:
                raise DataError(
                    "Protobuf has no null inside an array or a map; set the converter's "
                    "null.elements=drop, or use AvroConverter to keep it"
                )
            return inner(kept)

        return convert

    def present(self, schema: Schema) -> Convert:
        inner = super().present(schema)
        return (lambda value: {"value": inner(value)}) if _WRAPPED in schema.parameters else inner

    def struct(self, schema: Schema) -> Convert:
        refused = {
            name: f"{kind.type} from an empty one; set the converter's null.collections=empty"
            for name, kind in schema.fields
            if kind.values is not None and not self._empties
        }
        if self._java:
            advice = "from zero unless the field is `optional`; set the converter's "
            advice += "optional.for.nullables=false to write zero"
            refused |= {name: advice for name, kind in schema.fields if not kind.optional}
            schema = schema.with_fields([(name, k.as_optional()) for name, k in schema.fields])
        inner = super().struct(schema)

        def convert(value: Any) -> Any:
            made = inner(value)
            for name, text in refused.items():
                if value.get(name, self._absent) is None:
                    raise DataError(
                        f"field {name!r}: Protobuf can't tell a null {text}, or use AvroConverter"
                    )
            return made

        return convert if refused else inner

    def floating(self, schema: Schema) -> Convert:
        return all_digits(schema, super().floating(schema))

    def decimal(self, scale: int) -> Convert:
        check: Callable[[Any], Decimal] = super().decimal(scale)
        return lambda v: {"value": logical.decimal_to_bytes(check(v), scale), "scale": scale}

    def temporal(self, schema: Schema) -> Convert:
        check = super().temporal(schema)

        def convert(value: Any) -> dict[str, int]:
            ms = check(value)
            if type(value) in (temporal.Date, temporal.Time, temporal.Timestamp):
                raise DataError("Protobuf's messages of time hold neither infinity, BC nor 24:00")
            if schema.name == DATE_NAME:
                return {"year": value.year, "month": value.month, "day": value.day}
            nanos = value.microsecond * 1000
            if schema.name == TIMESTAMP_NAME:
                return {"seconds": ms // 1000, "nanos": nanos}
            clock = {"hours": value.hour, "minutes": value.minute, "seconds": value.second}
            return {**clock, "nanos": nanos}

        return convert


class ProtobufConverter(RegistryConverter):
    """Reads and writes Protobuf in Confluent's wire format. It needs the extra `protobuf`.

    The registry must support `format=serialized`. Recursive schemas are refused, and a record with
    a field that the registered schema lacks is a bad record. A Decimal that declares no scale gets
    the scale 18. `uint64` is read as int64, so any later step that checks that type refuses values
    of 2^63 and above.
    """

    settings = forms.RegistryConverter.settings(
        *RegistryConverter.settings,
        Setting(
            "nanoseconds",
            "string",
            "refuse",
            "How a time with nanoseconds is read. refuse makes it a bad record, cut truncates "
            "it to microseconds, and string reads all times as text.",
            choices=("refuse", "cut", "string"),
        ),
        Setting(
            "null.collections",
            default="refuse",
            doc="How a null array or map is written. refuse makes it a bad record. empty writes "
            "an empty one.",
            choices=("refuse", "empty"),
        ),
        Setting(
            "null.elements",
            default="refuse",
            doc="How a null inside an array or a map is written. refuse makes the record a bad "
            "record, and drop leaves the null out.",
            choices=("refuse", "drop"),
        ),
        Setting(
            "optional.for.nullables",
            "boolean",
            None,
            "Mark nullable fields as `optional`. That is done unless it is false, which writes null "
            "as zero. Only with output.form=java.",
        ),
        Setting(
            "wrapper.for.nullables",
            "boolean",
            False,
            "Write nullable fields as Google's wrapper messages. Only with output.form=java.",
        ),
        Setting(
            "connect.meta.data",
            "boolean",
            None,
            "Store the names of Debezium's logical types in field options. By default this is "
            "done when a new schema is registered with output.form=java.",
        ),
        Setting(
            "int.for.enums", "boolean", False, "Read enums as numbers. Only with output.form=java."
        ),
        Setting(
            "flatten.unions",
            "boolean",
            True,
            "Read the members of a oneof as fields of their message. With output.form=java it "
            "defaults to false, which reads them as a nested struct.",
        ),
        Setting(
            "generate.index.for.unions",
            "boolean",
            True,
            "If a oneof is read as a nested struct, append the oneof's index to its field name.",
        ),
        SCRUB,
    )
    unused = (
        *RegistryConverter.unused,
        Unused(
            "enhanced.protobuf.schema.support generalized.sum.type.support",
            "Schemas keep their full names.",
        ),
    )
    refused = (
        *RegistryConverter.refused,
        Refused("generate.struct.for.nulls", "An absent message is null.", unless=["false"]),
        Refused("wrapper.for.raw.primitives optional.for.proto2", unless=["true"]),
    )
    bad_start = "_0123456789"
    kind = schemas.PROTOBUF
    form = "serialized"

    def __init__(self, config: Config, part: str = "value") -> None:
        super().__init__(config, part)
        self._proto = require("google.protobuf.descriptor_pb2", "protobuf")
        self._pools = require("google.protobuf.descriptor_pool", "protobuf")
        self._factory = require("google.protobuf.message_factory", "protobuf")
        self._error = require("google.protobuf.message", "protobuf").DecodeError
        java, optionals = (
            forms.RegistryConverter(config).confluent_schemas,
            config["optional.for.nullables"],
        )
        registers = config["auto.register.schemas"] and not self.has_fixed_schema
        names = config["connect.meta.data"]
        self._style = ProtobufStyle(
            java=java,
            optionals=not java or optionals is not False,
            wrappers=java and config["wrapper.for.nullables"],
            logical_names=(java and registers) if names is None else names,
            nanos=config["nanoseconds"],
            int_enums=java and config["int.for.enums"],
            nested_unions=java and not config["flatten.unions"],
            union_index=config["generate.index.for.unions"],
        )

    def describe(self, schema: Schema) -> str:
        """See `RegistryConverter`."""
        return self._described(schema, self._style).text

    def _register(self, topic: str, schema: Schema | None) -> schemas.Registered:
        """Register or look up `schema`, with the field numbers that its subject has so far."""
        if schema is None or self.has_fixed_schema:
            return super()._register(topic, schema)
        subject, style = self.subject(topic, schema), self._style
        normalize = self.config["normalize.schemas"]
        versions, numbers = [], self.registry.numbers(subject, deleted=True)
        for number in numbers:
            with suppress(DataError):  # The version is in another format, or can't be loaded.
                versions.append(
                    self._file(self.registry.version(subject, number, self.form).schema)
                )

        def find(wanted: ProtobufStyle) -> schemas.Registered | None:
            """Confluent's converter may have registered it, by position and without `optional`."""
            for own, earlier in product((wanted, replace(wanted, optionals=False)), (versions, ())):
                text = self._described(schema, own, earlier)
                with suppress(schemas.SchemaNotFound):
                    found = self.registry.lookup(subject, text, normalize=normalize)
                    return schemas.Registered(found.id, text)
            return None

        # The names of logical types would change the columns that the subject's readers get.
        may_name = versions and style.logical_names and self.config["connect.meta.data"] is None
        if may_name and find(plain := replace(style, logical_names=False)):
            style = plain
        # A key contains its schema's id. With a new one, it would go to another partition.
        is_implied = style.java and self.config["optional.for.nullables"] is None
        if self.part == "key" and is_implied and (known := find(style)):
            return known
        if not self.config["auto.register.schemas"]:
            return find(style) or super()._register(topic, schema)
        text = self._described(schema, style, versions)
        with suppress(schemas.SchemaNotFound):
            found = self.registry.lookup(subject, text, normalize=normalize)
            return schemas.Registered(found.id, text)
        # Another task may give the same new numbers to other fields. Only one gets this version.
        try:
            after = max(numbers, default=0) + 1
            number = self.registry.register(subject, text, normalize=normalize, version=after)
            return schemas.Registered(number, text)
        except schemas.RegistryUnavailable:
            raise
        except schemas.RegistryError:
            if self.registry.numbers(subject, deleted=True) != numbers:
                return self._register(topic, schema)
        # Nobody was in between, so the registry takes no version, or it refuses the schema again.
        return schemas.Registered(self.registry.register(subject, text, normalize=normalize), text)

    def _described(
        self, schema: Schema, style: ProtobufStyle, versions: Sequence[Any] = ()
    ) -> schemas.Schema:
        if schema.type != "struct":
            raise DataError(f"Protobuf needs a struct, not {schema.type}; use HoistField")
        file = self._proto.FileDescriptorProto(name="default", syntax="proto3")
        Describer(file, style).describe(schema, versions)
        return schemas.Schema(base64.b64encode(file.SerializeToString()).decode(), self.kind)

    def _file(self, registered: schemas.Schema) -> Any:
        """Return the file descriptor of a registered schema, in a new descriptor pool."""
        used = self.registry.referenced(registered, self.form)
        texts = {name: each.schema.text for name, each in used.items()} | {"": registered.text}
        pool, added = self._pools.DescriptorPool(), set()

        def add(name: str) -> None:
            if name not in added:
                added.add(name)
                file = self._proto.FileDescriptorProto()
                if name in texts:
                    file.ParseFromString(base64.b64decode(texts[name], validate=True))
                else:
                    self._fill_known(file, name)
                file.name = name or "default"
                for dependency in file.dependency:
                    add(dependency)
                pool.Add(file)

        try:
            add("")
        except (ValueError, TypeError, self._error) as error:
            raise DataError(f"the Protobuf schema can't be used: {error}") from None
        return pool.FindFileByName("default")

    def _fill_known(self, file: Any, name: str) -> None:
        """Fill `file` with the well-known .proto file `name`, which registries have built in."""
        file.syntax = "proto3"
        for source, full, fields in KNOWN.values():
            if source == name:
                file.package, _, simple = full.rpartition(".")
                message = file.message_type.add(name=simple)
                for number, (field, kind) in enumerate(fields.items(), 1):
                    message.field.add(name=field, number=number, type=kind, label=OPTIONAL)
                return
        standard = re.fullmatch(r"google/protobuf/([a-z_]+)\.proto", name)
        if standard:
            module = require(f"google.protobuf.{standard[1]}_pb2", "protobuf")
            file.ParseFromString(module.DESCRIPTOR.serialized_pb)

    def encoder(self, registered: schemas.Schema, *, cuts: bool) -> Encode:
        """See `RegistryConverter`."""
        # Protobuf's times hold nanoseconds, so no digits need to be dropped.
        del cuts
        descriptor = next(iter(self._file(registered).message_types_by_name.values()))
        make = self._factory.GetMessageClass(descriptor)
        foreign, style = self.has_fixed_schema, self._style
        writer = _ProtoWriter(
            foreign=foreign,
            java=style.java,
            empties=self.config["null.collections"] == "empty",
            drops=self.config["null.elements"] == "drop",
        )
        plain = ProtobufStyle(optionals=style.optionals, wrappers=style.wrappers)
        convert = writer(_message_schema(descriptor, plain)[0])
        path, check = wire.message_indexes([0]), _oneof_check(descriptor) if foreign else None

        def encode(value: Any) -> bytes:
            fields = convert(value)
            if check is not None:
                check(fields)
            return path + bytes(make(**fields).SerializeToString())

        return encode

    def decoder(self, registered: schemas.Schema) -> Decode:
        """See `RegistryConverter`."""
        file = self._file(registered)
        # Confluent's converter reads every field as optional, unless `optional.for.nullables` or
        # `wrapper.for.nullables` is set.
        marked = self.config["optional.for.nullables"] or self._style.wrappers
        style = replace(self._style, optionals=marked or not self._style.java)
        known: dict[tuple[int, ...], tuple[Any, Schema, Convert]] = {}

        def decode(data: bytes) -> tuple[Schema, Any]:
            try:
                path, start = wire.read_message_indexes(data, 0)
                if path not in known:
                    descriptor = list(file.message_types_by_name.values())[path[0]]
                    for index in path[1:]:
                        descriptor = descriptor.nested_types[index]
                    make = self._factory.GetMessageClass(descriptor)
                    known[path] = (make, *_message_schema(descriptor, style))
                make, schema, convert = known[path]
                message = make.FromString(data[start:])
                size = len(message.SerializePartialToString())
                message.DiscardUnknownFields()
                value = convert(message)
            except ValueError, IndexError, OverflowError, self._error:
                raise DataError("the bytes don't match their Protobuf schema") from None
            if len(message.SerializePartialToString()) != size:
                raise DataError("the message has a field that its registered Protobuf schema lacks")
            return schema, value

        return decode

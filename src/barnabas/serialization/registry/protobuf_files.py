"""The .proto files that a schema may import without a reference, and Confluent's field options."""

import re
from contextlib import suppress
from functools import cache
from importlib import import_module
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

DESCRIPTOR: Final = "google/protobuf/descriptor.proto"
META: Final = "confluent/meta.proto"
GOOGLE: Final = re.compile(r"google/(protobuf(/compiler)?|type)/[a-z_]+\.proto")
META_NUMBER: Final = 1088
_Field: Final = descriptor_pb2.FieldDescriptorProto
_DECIMAL: Final = "confluent/type/decimal.proto"
_MESSAGES: Final = {
    _DECIMAL: ("Decimal", "bytes value", "uint32 precision", "int32 scale"),
    "confluent/type/variant.proto": ("Variant", "bytes metadata", "bytes value"),
    "google/type/date.proto": ("Date", "int32 year", "int32 month", "int32 day"),
    "google/type/timeofday.proto": (
        "TimeOfDay",
        *(f"int32 {each}" for each in ("hours", "minutes", "seconds", "nanos")),
    ),
}
"""The well-known files that define a single message, each with that message's name and fields.

Kafka Connect writes Google's `Date` and `TimeOfDay`. They are defined here, so that they work
without Google's Python package for these types.
"""


@cache
def well_known(name: str) -> Any:
    """Return the FileDescriptorProto of a well-known file, or None if `name` is not one.

    The result is cached and shared, so callers must not change it.
    """
    if GOOGLE.fullmatch(name):
        with suppress(ImportError):
            module = import_module(name.removesuffix(".proto").replace("/", ".") + "_pb2")
            return descriptor_pb2.FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    package = name.rpartition("/")[0].replace("/", ".")
    file = descriptor_pb2.FileDescriptorProto(name=name, package=package, syntax="proto3")
    if name in _MESSAGES:
        _add_message(file.message_type, *_MESSAGES[name])
    elif name == "confluent/types/decimal.proto":
        file.dependency.append(_DECIMAL)
        file.public_dependency.append(0)
    elif name == META:
        _declare_meta(file)
    else:
        return None
    return file


def field_parameters(field: Any) -> dict[str, str]:
    """Return the `params` in the option `(confluent.field_meta)` of a FieldDescriptor."""
    options, extension = _field_meta()
    found = options.FromString(field.GetOptions().SerializeToString())
    return dict(found.Extensions[extension].params)


@cache
def _field_meta() -> tuple[Any, Any]:
    pool = descriptor_pool.DescriptorPool()
    for name in (DESCRIPTOR, META):
        pool.AddSerializedFile(well_known(name).SerializeToString())
    extension = pool.FindExtensionByName("confluent.field_meta")
    message_factory.GetMessageClass(extension.message_type)
    return message_factory.GetMessageClass(extension.containing_type), extension


def _declare_meta(file: Any) -> None:
    file.dependency.append(DESCRIPTOR)
    fields = (
        "string doc",
        "repeated .confluent.Meta.ParamsEntry params",
        "repeated string tags",
        "repeated .confluent.Rule rules",
    )
    meta = _add_message(file.message_type, "Meta", *fields)
    entry = _add_message(meta.nested_type, "ParamsEntry", "string key", "string value")
    entry.options.map_entry = True
    _add_message(
        file.message_type, "Rule", "string name", "string doc", "string expr", "string sql"
    )
    for target in ("file", "message", "field", "enum", "enum_value"):
        extension = _add_field(file.extension, f".confluent.Meta {target}_meta", META_NUMBER)
        extension.extendee = f".google.protobuf.{target.title().replace('_', '')}Options"


def _add_message(messages: Any, name: str, *fields: str) -> Any:
    message = messages.add(name=name)
    for number, declaration in enumerate(fields, 1):
        _add_field(message.field, declaration, number)
    return message


def _add_field(fields: Any, declaration: str, number: int) -> Any:
    *repeated, kind, name = declaration.split()
    label = _Field.LABEL_REPEATED if repeated else _Field.LABEL_OPTIONAL
    if kind.startswith("."):
        return fields.add(
            name=name, number=number, label=label, type="TYPE_MESSAGE", type_name=kind
        )
    return fields.add(name=name, number=number, label=label, type=f"TYPE_{kind.upper()}")

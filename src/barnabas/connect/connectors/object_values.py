"""Encodes values as Java's S3 sinks do: as JsonConverter's JSON, or as Avro container files.

It also converts a value to a newer version of its schema, for `schema.compatibility`.
"""

import bz2
import hashlib
import zlib
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import date, time
from functools import lru_cache
from itertools import accumulate, groupby
from typing import Any, Final, TypeAlias

import cramjam

from barnabas.connect import forms, logical
from barnabas.connect.config import Config
from barnabas.connect.connectors.exact.adjustments import Adjustments
from barnabas.connect.converters.avro import AvroStyle, avro_encoder, avro_text
from barnabas.connect.converters.json_data import JsonWriter
from barnabas.connect.converters.mapping import Convert, whole_milliseconds
from barnabas.connect.converters.names import renamed, scrubbed_schema
from barnabas.connect.errors import DataError, MismatchError
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema
from barnabas.serialization.wire import varint
from barnabas.wire.logical_types import CONNECT

View: TypeAlias = Callable[[Record], tuple[Schema | None, Any]]
"""A function that returns the schema and value of the part of a record that an object stores."""
AVRO_CODECS: Final[dict[str, Callable[[bytes], bytes]]] = {
    "null": bytes,
    "deflate": lambda data: zlib.compress(data, wbits=-15),
    "snappy": lambda data: bytes(cramjam.snappy.compress_raw(data)) + zlib.crc32(data).to_bytes(4),
    "bzip2": bz2.compress,
    "zstandard": lambda data: bytes(cramjam.zstd.compress(data)),
}
_BLOCK_BYTES: Final = 1 << 16
_WIDTHS: Final = ("int8", "int16", "int32", "int64")


def _in_milliseconds(exact: Convert, cutting: Convert, adjustments: Adjustments) -> Convert:
    """Combine two converters, for a format that stores times in milliseconds.

    The converter `exact` refuses a time with microseconds, and the converter `cutting` drops the
    microseconds. The result uses `exact` until that refuses a value. It then switches to `cutting`
    if `value.adjustments` allows rounding. Otherwise the value is refused.
    """
    current = exact

    def convert(value: Any) -> Any:
        nonlocal current
        try:
            return current(value)
        except DataError:
            made = cutting(value)
        if "round" not in adjustments.allowed(""):
            raise MismatchError(
                "a time has microseconds, and Java's form holds milliseconds. To cut them, set "
                + adjustments.setting_with("", ["round"])
            )
        adjustments.note("times", "milliseconds")
        current = cutting
        return made

    return convert


def _is_plain(schema: Schema) -> bool:
    """Return whether `dumps` writes values of `schema` as JsonConverter does, with no conversion."""
    if (schema.name or "").startswith(CONNECT):
        return False
    if schema.keys is not None and schema.keys.type != "string":
        return False
    return all(_is_plain(each) for each in (schema.values, *schema.by_name.values()) if each)


class _Json(JsonWriter):
    """A `JsonWriter` that visits only the fields whose representation changes.

    It can skip the others, because a converter has already checked the values.
    """

    def struct(self, schema: Schema) -> Convert:
        fields = [(name, self.nullable(s)) for name, s in schema.fields if not _is_plain(s)]
        return lambda row: row | {name: field(row.get(name)) for name, field in fields}


class _ExactJson(_Json):
    def temporal(self, schema: Schema) -> Convert:
        return whole_milliseconds(super().temporal(schema))


def _with_counted_times(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _with_counted_times(each) for name, each in value.items()}
    return logical.to_epoch_ms(value) if isinstance(value, date | time) else value


def java_json(
    adjustments: Adjustments, *, numeric_decimals: bool, transformed: bool
) -> Callable[[Schema | None, Any], Any]:
    """Return a function that prepares a value so that `dumps` writes it as JsonConverter would.

    Times become numbers, and decimals become Base64 unless `numeric_decimals` is set. The function
    takes a schema and a value, and raises `DataError`.

    `transformed` says that the connector has transforms. Only then can a value without a schema
    contain a time.
    """

    @lru_cache(4096)
    def compiled(schema: Schema | None) -> Convert | None:
        if schema is None or _is_plain(schema):
            return _with_counted_times if transformed and schema is None else None
        exact, cutting = (w(numeric_decimals=numeric_decimals)(schema) for w in (_ExactJson, _Json))
        return _in_milliseconds(exact, cutting, adjustments)

    return lambda schema, value: value if value is None or not (f := compiled(schema)) else f(value)


class AvroFile:
    """The format of Avro container files. All records in one file have the same schema.

    The same records always give the same bytes.
    """

    def __init__(
        self,
        suffix: str,
        view: View,
        config: Config,
        adjustments: Adjustments,
        pack: Callable[[bytes], bytes] = bytes,
    ) -> None:
        """`pack` is a function that compresses the finished file."""
        self._pack = pack
        self.suffix, self._view, self._adjustments = suffix, view, adjustments
        self._codec, self._scrubs = config["avro.codec"], config["scrub.invalid.names"]
        self._style = replace(
            AvroStyle.of(config), micros=forms.ObjectStore(config).avro_microseconds
        )
        self._compiled = lru_cache(4096)(self._compile)

    def schema(self, record: Record) -> Schema:
        """Return the schema of the record's stored part. Raises `MismatchError` if it has none."""
        return _known(*self._view(record))

    def _compile(self, schema: Schema) -> tuple[str, Convert]:
        valid = scrubbed_schema(schema, "0123456789") if self._scrubs else schema
        text = avro_text(valid, self._style)
        exact, cutting = (avro_encoder([text], use_defaults=None, cuts=c) for c in (False, True))
        encode = _in_milliseconds(exact, cutting, self._adjustments)
        return text, encode if valid == schema else lambda v: encode(renamed(schema, valid, v))

    def line(self, record: Record) -> bytes:
        """Encode one record. Raises `DataError` if that is not possible."""
        schema, value = self._view(record)
        return bytes(self._compiled(_known(schema, value))[1](value))

    def encode(self, lines: Sequence[bytes], first: Record) -> bytes:
        """Build a container file from encoded records.

        The sync marker is a hash of the records instead of random bytes, so the file is
        reproducible.
        """
        text, sync = (
            self._compiled(self.schema(first))[0],
            hashlib.sha256(b"".join(lines)).digest()[:16],
        )
        meta = (_sized(each.encode()) for each in ("avro.schema", text, "avro.codec", self._codec))
        parts = [b"Obj\1", varint(2), *meta, varint(0), sync]
        ends = zip(accumulate(map(len, lines)), lines, strict=True)
        for _, pairs in groupby(ends, lambda pair: pair[0] // _BLOCK_BYTES):
            block = [line for _, line in pairs]
            parts += [varint(len(block)), _sized(AVRO_CODECS[self._codec](b"".join(block))), sync]
        return self._pack(b"".join(parts))


def _sized(data: bytes) -> bytes:
    return varint(len(data)) + data


def _known(schema: Schema | None, value: Any) -> Schema:
    if schema is None and value is not None:
        raise MismatchError(
            "Avro needs a schema, and the record has none. Use a converter with schemas, or the "
            "JSON format: format.class=Json, or keys.format.class=Json for keys"
        )
    return schema or Schema.STRING.as_optional()


@lru_cache(4096)
def extends(new: Schema, old: Schema, *, drops: bool = False) -> bool:
    """Return whether `projected` can turn every value of `old` into a valid value of `new`.

    With `drops`, `new` may lack fields that `old` has.
    """
    if new.name != old.name or (old.optional and not new.optional):
        return False
    if new.type in _WIDTHS and old.type in _WIDTHS:
        return _WIDTHS.index(new.type) >= _WIDTHS.index(old.type)
    if new.values and old.values and new.keys == old.keys:
        return extends(new.values, old.values, drops=drops)
    if new.type != "struct" or old.type != "struct":
        return new.replace(optional=old.optional, default=old.default, doc=old.doc) == old
    return (drops or old.by_name.keys() <= new.by_name.keys()) and all(
        extends(s, old.by_name[n], drops=drops)
        if n in old.by_name
        else s.optional or s.default is not None
        for n, s in new.fields
    )


def projected(new: Schema, value: Any) -> Any:
    """Convert a value to the schema `new`, which must extend the value's own schema.

    New fields get their defaults.
    """
    if new.values and isinstance(value, dict):
        return {key: projected(new.values, each) for key, each in value.items()}
    if new.values and new.type == "array" and value:
        return [projected(new.values, each) for each in value]
    if new.type != "struct" or value is None:
        return value
    return {n: projected(s, value[n]) if n in value else s.default for n, s in new.fields}

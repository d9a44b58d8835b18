"""Converts one record's value, of any format, to a JSON object and its declared types."""

import codecs
import json
from contextlib import suppress
from typing import NamedTuple

import msgspec

from barnabas.client.record_formats import OTLP_LOGS, RecordDecoder, names_a_schema
from barnabas.records.record import Headers
from barnabas.rows.envelope import unwrap
from barnabas.rows.inference import Declaration
from barnabas.rows.typed_values import planned_json, typed_json
from barnabas.serialization.base import Context
from barnabas.serialization.registry.schemas import JSON
from barnabas.serialization.wire import unframed
from barnabas.wire import micros_header


class Row(NamedTuple):
    """A value as a JSON object, or None for null, and the format that it was read in."""

    json: bytes | None
    declared: Declaration
    format: str


class PlainText(ValueError):
    """The value is a line of text. It has no fields, but it is not damaged."""


def as_row(decoder: RecordDecoder, value: bytes, context: Context, form: str) -> Row:
    """Convert a value. Raises `PlainText`, `ValueError` with the reason, or `RegistryError`."""
    times = exact_times(context.headers) if context.headers else None
    if form == "json" or (form == "auto" and value.startswith(b"{")):
        with suppress(msgspec.DecodeError):
            return Row(*as_fields(*unwrap(value.removeprefix(codecs.BOM_UTF8), times)), "json")
    if form in ("auto", "json", "registry") and (b"NaN" in value or b"Infinity" in value):
        # Python's `json.dumps` writes these, although JSON has no such numbers.
        with suppress(json.JSONDecodeError, UnicodeError):
            is_framed = form != "json" and names_a_schema(value, context)
            text = unframed(value, context)[1] if is_framed else value
            data, declared = typed_json(json.loads(text.decode("utf-8-sig")))
            if not is_framed and form != "registry":
                payload, stated = unwrap(data, times)
                return Row(*as_fields(payload, declared if payload is data else stated), "json")
            if is_framed and decoder.registry and decoder.describe(value, context).kind == JSON:
                value = value.removesuffix(text) + data
    found = decoder.decode(value, context, form)
    if found.format == "registry":
        from barnabas.rows.registry_types import plan_for

        plan = plan_for(decoder.describe(value, context))
        return Row(*as_fields(*planned_json(found.value, plan, times)), found.format)
    if isinstance(found.value, msgspec.Raw):
        return Row(*as_fields(*unwrap(bytes(found.value), times)), found.format)
    if form == "auto":
        if found.format == "text":
            raise PlainText
        if found.format == "hex" and names_a_schema(value, context):
            decoder.decode(value, context, "registry")  # raises an error that says why
        if found.format == "hex":
            # Protobuf has no magic byte, but a Collector's records begin with field 1's tag, 0x0A.
            hint = f", such as {OTLP_LOGS} for OpenTelemetry's" * value.startswith(b"\n")
            raise ValueError(f"binary data; choose a value format{hint}")
    return Row(*typed_json(found.value, times), found.format)


def as_fields(payload: bytes | None, declared: Declaration) -> tuple[bytes | None, Declaration]:
    """Put JSON that is no object into the field `value`."""
    if payload is None or isinstance(msgspec.json.decode(payload), dict):
        return payload, declared
    return b'{"value":%b}' % payload, declared


def exact_times(headers: Headers) -> micros_header.Times | None:
    """Return the microseconds that Barnabas's Connect sources send in a header, if there are any."""
    data = dict(headers).get(micros_header.HEADER)
    return None if data is None else micros_header.parse(data)

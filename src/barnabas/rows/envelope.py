"""Unwraps the `{"schema": …, "payload": …}` that Connect's JsonConverter writes by default."""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final

import msgspec

from barnabas.rows.conversions import NOTHING_DECLARED, JsonConversion, Schema, plan_of, text_of
from barnabas.rows.inference import Declaration
from barnabas.wire.micros_header import Times


class _Envelope(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    schema: msgspec.Raw
    payload: msgspec.Raw


_DECODE_ENVELOPE: Final = msgspec.json.Decoder(_Envelope).decode
_DECODE_FIELDS: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def may_have_envelopes(values: Sequence[bytes | None]) -> bool:
    """Whether any of the values may be an envelope. This is a fast test, with false positives."""
    joined = b"".join(filter(None, values))
    return b"payload" in joined and b'"schema"' in joined


def unwrap(value: bytes, times: Times | None = None) -> tuple[bytes | None, Declaration]:
    """Return an envelope's payload as JSON, or None for null, and the types its schema declares.

    A value that is not an envelope is returned unchanged. Values with the same schema share one
    `Declaration`. Raises `ValueError` if the payload does not match its schema.

    Connect stores times in milliseconds. `times` has their exact microseconds, if the record has a
    header with those (`wire/micros_header.py`).
    """
    try:
        envelope = _DECODE_ENVELOPE(value)
        plan = _plan(bytes(envelope.schema))
    except ValueError, RecursionError:
        return value, NOTHING_DECLARED
    return plan.from_json(bytes(envelope.payload), times)


def unwrap_key(key: bytes | None) -> bytes | None:
    """Return the payload of a key's envelope as text. Any other key is returned unchanged."""
    try:
        payload, declared = unwrap(key) if key else (key, NOTHING_DECLARED)
        return key if payload is key else key_text(payload, declared)
    except ValueError:
        return key


def key_text(data: bytes | None, declared: Declaration) -> bytes | None:
    """Return the text of a key, which is the same whatever format the key was written in.

    A struct has all its fields in the schema's order, and its decimals are written as numbers.
    """
    return data and next(key_texts([data], declared))


def key_texts(keys: Sequence[bytes], declared: Declaration) -> Iterator[bytes]:
    """Yield the `key_text` of each of the keys of one schema."""
    empty = dict.fromkeys(msgspec.json.decode(declared.outline))
    decimals = [n for n in empty if declared.types.get((n,), "").startswith(("DECIMAL", "NUMERIC"))]
    for data in keys:
        if not empty or not data.startswith(b"{"):
            yield text_of(data)
            continue
        fields = _DECODE_FIELDS(data)
        for name in decimals:
            fields[name] = msgspec.Raw(text_of(bytes(fields.get(name, b"null"))))
        yield msgspec.json.encode(empty | fields)


@lru_cache(maxsize=64)
def _plan(text: bytes) -> JsonConversion:
    """Return the conversion for an envelope's schema. Raises `ValueError` for an invalid one.

    A schema of null is valid, and needs no conversion.
    """
    schema = msgspec.json.decode(text, type=Schema | None)
    return JsonConversion(None, NOTHING_DECLARED) if schema is None else plan_of(schema)

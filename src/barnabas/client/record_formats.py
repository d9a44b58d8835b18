"""Decodes keys and values for display in `consume`, SQL and the console.

A record does not say how it was serialized, so the format `auto` guesses. It prefers text, and
guesses a binary format only if the data is not text. Every result names its format, so that a tool
can show the guess and the user can correct it.
"""

import base64
import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from datetime import UTC, datetime, timedelta
from struct import pack, unpack
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from barnabas.security.registry_settings import URL
from barnabas.serialization import primitives
from barnabas.serialization.base import Context
from barnabas.serialization.wire import unframed

if TYPE_CHECKING:
    from barnabas.records.record import Headers
    from barnabas.serialization.registry.admin import RegistryAdmin
    from barnabas.serialization.registry.any_format import AnyFormat, Description, Fields, Group
    from barnabas.serialization.registry.newest import NewestFormat

CONTROL_BYTES: Final = re.compile(rb"[\x00-\x08\x0b\x0e-\x1a\x1c-\x1f\x7f]")
"""Matches the bytes that rule out text. Tabs, line ends, form feeds and ESC are allowed."""
_TEXT_BYTES: Final = CONTROL_BYTES.sub(b"", bytes(range(256)))
_MAP_OR_ARRAY: Final = frozenset({*range(0x80, 0xA0), *range(0xDC, 0xE0)})
_WINDOW_TIMES: Final = range(946_684_800_000, 4_102_444_800_000)  # the years 2000 to 2099
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
OTLP_LOGS: Final = "otlp-logs"
_JSON: Final = msgspec.json.Encoder(decimal_format="number")


class Decoded(NamedTuple):
    """A decoded key or value, and the format used. For JSON, `value` is a `msgspec.Raw`."""

    format: str
    value: Any

    def json(self) -> bytes:
        """The value as JSON on one line."""
        return to_json(self.value)

    def rows(self) -> list[Decoded]:
        """Split an OpenTelemetry Collector's record into its logs. Any other value is one row."""
        return (
            [Decoded(OTLP_LOGS, each) for each in self.value]
            if self.format == OTLP_LOGS
            else [self]
        )

    def text(self) -> str:
        """Return a string value unchanged, and any other value as JSON."""
        if isinstance(self.value, msgspec.Raw):
            return bytes(self.value).decode()
        return self.value if isinstance(self.value, str) else self.json().decode()


def to_json(value: object) -> bytes:
    """Encode a value as JSON on one line, without losing digits.

    Bytes become base64, and times ISO 8601. JSON has no NaN and no infinities, so these become
    strings, as in Connect.
    """
    with suppress(TypeError):
        found = _JSON.encode(value)
        if b"null" not in found and b"\n" not in found and b"\r" not in found:
            return found
    return _JSON.encode(_encodable(value))


def _encodable(value: object) -> object:
    if isinstance(value, float) and not math.isfinite(value):
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    if isinstance(value, dict):
        return {_name(key): _encodable(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_encodable(each) for each in value]
    if isinstance(value, msgspec.Raw):
        return msgspec.Raw(msgspec.json.format(value, indent=-1))
    if isinstance(value, msgspec.msgpack.Ext):
        return {"type": value.code, "data": bytes(value.data)}
    return value


def _name(key: object) -> str:
    return key if isinstance(key, str) else to_json(key).decode().strip('"')


def _json(data: bytes, _: Context) -> msgspec.Raw:
    text = data.decode("utf-8-sig")
    return msgspec.json.decode(text, type=msgspec.Raw)


def _msgpack(data: bytes, _: Context) -> object:
    value = msgspec.msgpack.decode(data)
    _encodable(value)  # raise any RecursionError here instead of when the value is shown
    return value


def _otlp_logs(data: bytes, _: Context) -> object:
    from barnabas.serialization.otlp import otlp_logs

    return otlp_logs(data)


def _float(data: bytes, context: Context) -> float:
    """Decode a 32-bit float with the fewest digits that give the same bytes.

    The result is 0.1, for example, instead of 0.10000000149011612.
    """
    exact = primitives.Float().deserialize(data, context)
    for digits in range(1, 10):
        short = float(f"{exact:.{digits}g}")
        with suppress(OverflowError):
            if pack(">f", short) == data:
                return short
    return exact


def _windowed(data: bytes, _: Context) -> str:
    """Decode a windowed key of Streams.

    The key is text, followed by a time window's start, or by a session's end and start.
    """
    for count in (2, 1):
        key = data[: -8 * count]
        if len(data) > 8 * count and not CONTROL_BYTES.search(key):
            times = unpack(f">{count}q", data[-8 * count :])
            if all(each in _WINDOW_TIMES for each in times):
                moments = (_EPOCH + timedelta(milliseconds=each) for each in reversed(times))
                span = "/".join(each.isoformat(timespec="milliseconds") for each in moments)
                return f"{key.decode()}@{span.replace('+00:00', 'Z')}"
    raise ValueError("it is not text followed by the time of a window")


_READERS: Final[dict[str, Callable[[bytes, Context], Any]]] = {
    "text": primitives.String().deserialize,
    "latin-1": lambda data, _: data.decode("latin-1"),
    "json": _json,
    "short": primitives.Short().deserialize,
    "integer": primitives.Integer().deserialize,
    "long": primitives.Long().deserialize,
    "float": _float,
    "double": primitives.Double().deserialize,
    "boolean": primitives.Boolean().deserialize,
    "windowed": _windowed,
    "msgpack": _msgpack,
    OTLP_LOGS: _otlp_logs,
    "hex": lambda data, _: data.hex(" "),
    "base64": lambda data, _: base64.b64encode(data).decode(),
}
FORMATS: Final = ("auto", *_READERS, "registry")


class RecordDecoder:
    """Reads keys and values in any of `FORMATS`."""

    def __init__(
        self, schema_registry: str | None = None, settings: Mapping[str, object] | None = None
    ) -> None:
        """Create a decoder, with a schema registry if one is configured. Raises `ValueError`.

        `schema_registry` is a URL, which may contain `user:password@`. The client `settings` supply
        the default URL, and the registry's login and TLS settings.
        """
        self._registry: AnyFormat | None = None
        self.registry: RegistryAdmin | None = None
        self.newest: NewestFormat | None = None
        if schema_registry is not None or URL in (settings or ()):
            from barnabas.serialization.registry import any_format
            from barnabas.serialization.registry.settings import registry_of

            registry = self.registry = registry_of(settings or {}, schema_registry)
            self._registry = None if registry is None else any_format.AnyFormat(registry)

    def resolving(self, topic: str) -> RecordDecoder:
        """Return a decoder that reads the topic's values by the newest versions of their schemas."""
        made = copy(self)
        if self.registry is not None:
            from barnabas.serialization.registry.newest import NewestFormat

            made._registry = made.newest = NewestFormat(self.registry, topic)
        return made

    def check(self, form: str) -> None:
        """Raise `ValueError` if the format is unknown, or needs a registry and none is configured."""
        if form not in FORMATS:
            raise ValueError(f"{form!r} is not a format: use {', '.join(FORMATS)}")
        if form == "registry" and self._registry is None:
            raise ValueError(
                "the format registry needs --schema-registry URL or schema.registry.url"
            )

    def decode(self, data: bytes, context: Context, form: str = "auto") -> Decoded:
        """Decode `data` in the format `form`.

        `auto` falls back to hex, so it fails only if the registry does.

        Raises `ValueError` if the data is not in the format, `RegistryError`, and `ImportError` if
        the extra for a registry's format is not installed.
        """
        if form == "auto":
            return self._guess(data, context)
        try:
            if form != "registry":
                return Decoded(form, _READERS[form](data, context))
            self.check(form)
            assert self._registry is not None
            return Decoded(form, self._registry.value(data, context))
        except (ValueError, RecursionError, OverflowError) as error:
            raise ValueError(f"the {context.part} cannot be read as {form}: {error}") from None

    def groups(
        self,
        column: Sequence[bytes | None],
        headers: Sequence[Headers],
        context: Context,
        form: str,
        fields: Fields = lambda _: None,
    ) -> Iterator[Group]:
        """Decode records in bulk, grouped by registry schema. Any left out need `decode`."""
        if column and self._registry is not None and form in ("auto", "registry"):
            groups = self._registry.groups(column, headers, context, fields)
            yield from (each for each in groups if each.values)

    def describe(self, data: bytes, context: Context) -> Description:
        """The schema of data that `decode` has read in the format `registry`."""
        assert self._registry is not None
        return self._registry.describe(data, context)

    def _guess(self, data: bytes, context: Context) -> Decoded:
        forms = _candidates(data, context)
        if self._registry is not None and names_a_schema(data, context):
            forms.insert(0, "registry")
        for form in forms:
            with suppress(ValueError):
                return self.decode(data, context, form)
        return self.decode(data, context, "hex")


def is_binary(column: Sequence[bytes | None]) -> bool:
    """Whether any of the data is not UTF-8, or has one of the `CONTROL_BYTES`."""
    joined = b" ".join(filter(None, column))
    try:
        joined.decode()
    except UnicodeDecodeError:
        return True
    return bool(joined.translate(None, _TEXT_BYTES))


def names_a_schema(data: bytes, context: Context) -> bool:
    """Whether `data` starts with a schema registry's framing and a schema id other than 0.

    No schema has the id 0. A small 64-bit integer begins with zero bytes, and would otherwise look
    like data with that id.
    """
    try:
        return unframed(data, context)[0] != 0
    except ValueError:
        return False


def _candidates(data: bytes, context: Context) -> list[str]:
    """Return the formats to try, most likely first.

    Any 4 or 8 bytes can be read as a number, so a numeric format is tried only if the number has a
    plausible magnitude. Hashes are then still shown as hex.
    """
    forms = [] if CONTROL_BYTES.search(data) else ["json", "text"]
    if data and data[0] in _MAP_OR_ARRAY:
        forms.append("msgpack")
    if len(data) in (4, 8):
        whole, real, code = (
            ("long", "double", ">d") if len(data) == 8 else ("integer", "float", ">f")
        )
        if data[0] in (0x00, 0xFF):
            forms.append(whole)
        elif 1e-4 <= abs(unpack(code, data)[0]) < (1e15 if real == "double" else 1e7):
            forms.append(real)
    if context.part == "key":
        forms.append("windowed")
    return forms

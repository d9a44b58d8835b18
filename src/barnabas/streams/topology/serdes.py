"""Serdes of windowed keys, and serdes bound to a topic as plain functions."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from struct import Struct
from typing import Any, Final, Generic, Protocol, TypeVar

from barnabas.serialization.base import Context, Part, frozen
from barnabas.serialization.json_ import Json
from barnabas.serialization.json_text import loaded
from barnabas.serialization.primitives import Bytes, String
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.plain_json import decode_all as decode_plain
from barnabas.streams.topology.plain_json import encoder
from barnabas.streams.topology.windows import FOREVER, LocalDayWindows, Windowed, millis
from barnabas.telemetry import get_logger

T = TypeVar("T")

INT32: Final = Struct(">i")
INT64: Final = Struct(">q")
TWO_INT64: Final = Struct(">qq")
BYTES: Final = Bytes()
_log = get_logger("barnabas.streams")


class Serde(Protocol[T]):
    """A serializer and deserializer, such as those of `barnabas.serialization`.

    Example:
        class Upper:
            def serialize(self, value, context):
                return value.upper().encode()

            def deserialize(self, data, context):
                return data.decode()

        lines.to("shouts", value=Upper())
    """

    def serialize(self, value: T, context: Context, /) -> bytes:
        """Return the bytes of a `value`, which is never None. `context` has the topic.

        At a sink, an exception goes to `production.exception.handler`.
        """
        ...

    def deserialize(self, data: bytes, context: Context, /) -> T:
        """Return the value of `data`, which is never None. `context` has the topic.

        At a source, an exception goes to `deserialization.exception.handler`.
        """
        ...


def check_serde(argument: str, serde: object) -> None:
    """Raise `TypeError` unless `serde` is a serde object or None."""
    if isinstance(serde, type):
        name = serde.__name__
        hint = f"{name}()" if hasattr(serde, "serialize") else "String() or Json()"
        raise TypeError(f"{argument}= takes a serde object such as {hint}, not the class {name}.")
    if serde is not None and not (hasattr(serde, "serialize") or hasattr(serde, "deserialize")):
        raise TypeError(f"{argument}= takes a serde such as String() or Json(), not {serde!r}.")


class WrappingSerde:
    """A serde that wraps another. If `inner` is None, a topology uses its default serde instead."""

    def __init__(self, inner: Serde[Any] | None) -> None:
        check_serde("inner", inner)
        self.inner = inner

    def wrap(self, inner: Codec) -> Codec:
        """Return this serde's codec, given the codec of the `inner` serde."""
        raise NotImplementedError

    def wrap_output(self, inner: Codec) -> Codec:
        """Like `wrap`, with the same `inner`, for a topic that other programs read."""
        return self.wrap(inner)

    def serialize(self, value: Any, context: Context, /) -> bytes:
        """Return the bytes of `value`. `context` is passed to the inner serde."""
        return bind(self, TaskConfig(), context.topic, context.part).encode(value)

    def deserialize(self, data: bytes, context: Context, /) -> Any:
        """Return the value in `data`. `context` is passed to the inner serde."""
        return bind(self, TaskConfig(), context.topic, context.part).decode(data)


class WindowedSerde(WrappingSerde, Generic[T]):
    """The base class of serdes for windowed keys: the key, then a suffix for the window."""

    suffix_bytes: int

    def wrap(self, inner: Codec) -> Codec:
        """Return this serde's codec, given the codec of the `inner` serde."""
        return Codec(
            lambda value: inner.encode(value.key) + self.suffix(value),
            lambda data: self.window(inner.decode(data[: -self.suffix_bytes]), data),
        )

    def deserialize(self, data: bytes, context: Context, /) -> Windowed[T]:
        """Return the windowed key in `data`. `context` is passed to the inner serde."""
        result: Windowed[T] = super().deserialize(data, context)
        return result

    def suffix(self, value: Windowed[T]) -> bytes:
        """Return the bytes that identify the window of `value`."""
        raise NotImplementedError

    def window(self, key: T, data: bytes) -> Windowed[T]:
        """Combine `key` with the window that is encoded at the end of `data`."""
        raise NotImplementedError


class TimeWindowedSerde(WindowedSerde[T]):
    """Java's format of a time-windowed key: the key, then the window's start as int64.

    Args:
        inner: The key's serde. None is the application's default.
        size: The windows' size, which the bytes do not include. For daily windows pass the
            `LocalDayWindows`, and for an unlimited window pass None.

    Example:
        builder.stream("hourly", key=TimeWindowedSerde(String(), timedelta(hours=1)))
    """

    suffix_bytes = 8

    def __init__(self, inner: Serde[T] | None, size: timedelta | LocalDayWindows | None) -> None:
        super().__init__(inner)
        self._days = size if isinstance(size, LocalDayWindows) else None
        self._size_ms = FOREVER if size is None or self._days else millis("size", size)

    def suffix(self, value: Windowed[T]) -> bytes:
        """Return the bytes that identify the window of `value`."""
        return INT64.pack(value.start_ms)

    def window(self, key: T, data: bytes) -> Windowed[T]:
        """Combine `key` with the window that is encoded at the end of `data`."""
        (start,) = INT64.unpack(data[-8:])
        if self._days is not None:
            return Windowed(key, *self._days.bounds(start))
        return Windowed(key, start, min(start + self._size_ms, FOREVER))


class SessionWindowedSerde(WindowedSerde[T]):
    """Java's format of a session key: the key, then end and start as int64.

    Args:
        inner: The key's serde. None is the application's default.

    Example:
        builder.stream("sessions", key=SessionWindowedSerde(String()))
    """

    suffix_bytes = 16

    def suffix(self, value: Windowed[T]) -> bytes:
        """Return the bytes that identify the window of `value`."""
        return TWO_INT64.pack(value.end_ms, value.start_ms)

    def window(self, key: T, data: bytes) -> Windowed[T]:
        """Combine `key` with the window that is encoded at the end of `data`."""
        end, start = TWO_INT64.unpack(data[-16:])
        return Windowed(key, start, end)


@dataclass(frozen=True, slots=True)
class Codec:
    """A serde bound to a topic. `encode` and `decode` do not take None."""

    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]
    serde: Any = None
    """The serde itself, if it may need a record's headers.

    `encode` and `decode` call the serde without any headers.
    """
    is_json: bool = False
    keeps_field_order: bool = False
    """Whether equal dicts get different bytes if their fields are in a different order."""
    is_plain_json: bool = False
    """Whether the serde is a `Json()` with no class or options. `plain_json.py` speeds that up."""

    def load_all(self, column: Sequence[Any]) -> list[Any]:
        """Decode a column of values, keeping each None as None."""
        if not all(column):
            return list(map(self.load, column))
        return (
            decode_plain(column, self.decode)
            if self.is_plain_json
            else list(map(self.decode, column))
        )

    def dump(self, value: Any) -> bytes | None:
        """Encode a value. None stays None."""
        return None if value is None else self.encode(value)

    def load(self, data: bytes | None) -> Any:
        """Decode a value. None stays None."""
        return None if data is None else self.decode(data)


def _key_as_read(serde: Json[Any], topic: str) -> Callable[[Any], bytes]:
    warned = False

    def encode(key: Any) -> bytes:
        nonlocal warned
        data = serde.dumps(key, as_read=True)
        if not warned and data != serde.dumps(key):
            warned = True
            _log.warning(
                "Keys of %r are written without defaults that their input lacks, as release 0.1.0 "
                "did, so that they stay in their partitions. An equal key that has all fields "
                "counts as another key. To merge them, run "
                "`barnabas streams reset APP --execute`.",
                topic,
            )
        return data

    return encode


def bind(serde: Any, config: TaskConfig, topic: str, part: Part, *, output: bool = False) -> Codec:
    """Bind a serde to a topic's keys or values. If `serde` is None, bind the default serde.

    With `config.keys_as_read`, dataclasses are written as JSON in the way of release 0.1.0, so that
    keys keep their bytes. `output` is True for a topic that other programs read. The values of such
    a topic are always written in the current way.
    """
    if serde is None:
        serde = config.default_key_serde if part == "key" else config.default_value_serde
    if serde is None:
        serde = BYTES
    if isinstance(serde, WrappingSerde):
        wrap = serde.wrap_output if output else serde.wrap
        return wrap(bind(serde.inner, config, topic, part, output=output))
    context = Context(topic, part)
    if type(serde) is String and serde.serialize("é", context) == "é".encode():
        return Codec(str.encode, bytes.decode)
    if type(serde) is Json and serde.loads is loaded and not serde.sort_keys:
        return Codec(encoder(serde.dumps), loaded, None, True, True, True)
    if type(serde) is Json:
        encode: Callable[[Any], bytes] = serde.dumps
        if config.keys_as_read and serde.has_class and part == "key":
            encode = _key_as_read(serde, topic)
        elif config.keys_as_read and serde.has_class and not output:
            encode = partial(serde.dumps, as_read=True)
        return Codec(encode, serde.loads, None, True, not serde.sort_keys)
    ignores_headers = type(serde).__module__ == Bytes.__module__
    return Codec(
        lambda value: frozen(serde.serialize(value, context)),
        lambda data: serde.deserialize(data, context),
        None if ignores_headers else serde,
    )

"""MessagePack."""

from __future__ import annotations

from typing import Any, Generic, TypeVar, cast, overload

from barnabas.serialization.base import Context
from barnabas.serialization.library import library
from barnabas.serialization.shapes import Shape, shape_of

T = TypeVar("T")
_msgpack = library("msgpack", "msgpack")


class MsgPack(Generic[T]):
    """Values as MessagePack: `MsgPack()` for dicts, lists, texts, numbers, bytes; `MsgPack(Order)`
    for a dataclass, or a model of pydantic.

    Raises what `msgpack` and the class raise: `ValueError`, `TypeError`.
    """

    @overload
    def __init__(self: MsgPack[Any]) -> None: ...
    @overload
    def __init__(self, kind: type[T]) -> None: ...
    def __init__(self, kind: type[T] | None = None) -> None:
        """Raises `TypeError` for another class."""
        self._shape: Shape[T] | None = None if kind is None else shape_of(kind)

    def serialize(self, value: T, _context: Context, /) -> bytes:
        """See `Serializer`."""
        if self._shape is None:
            data = cast(bytes, _msgpack.packb(value))
            try:
                self._read(data)
            except TypeError:
                raise TypeError("a dict with tuples as keys could not be read back") from None
        else:
            data = cast(bytes, _msgpack.packb(self._shape.as_packed(value)))
            self._shape.verify(value, self._read, data)
        return data

    def deserialize(self, data: bytes, _context: Context, /) -> T:
        """See `Deserializer`."""
        return self._read(data)

    def _read(self, data: bytes) -> T:
        plain = _msgpack.unpackb(data, strict_map_key=False)
        return cast(T, plain) if self._shape is None else self._shape.from_plain(plain)

"""The MessagePack serializer and deserializer."""

from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast, overload

from barnabas.serialization.base import Context
from barnabas.serialization.library import library
from barnabas.serialization.shapes import Shape, shape_of

if TYPE_CHECKING:
    from typing_extensions import TypeForm

T = TypeVar("T")
_msgpack = library("msgpack", "msgpack")


class MsgPack(Generic[T]):
    """Serializes and deserializes values as MessagePack.

    Bad values raise `ValueError` or `TypeError`.

    Args:
        kind: The class of the values, a dataclass or pydantic model. By default values are dicts,
            lists, strings, numbers and bytes.

    Raises:
        TypeError: `kind` is neither a dataclass nor a pydantic model.

    Example:
        assert MsgPack().serialize([1], Context("orders", "value")) == bytes([0x91, 1])
    """

    @overload
    def __init__(self: MsgPack[Any]) -> None: ...
    @overload
    def __init__(self, kind: TypeForm[T]) -> None: ...
    def __init__(self, kind: Any = None) -> None:
        self._shape: Shape[T] | None = None if kind is None else shape_of(kind)

    def serialize(self, value: T, _context: Context, /) -> bytes:
        """Return the MessagePack of `value`."""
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
        """Return the value of the MessagePack in `data`."""
        return self._read(data)

    def _read(self, data: bytes) -> T:
        plain = _msgpack.unpackb(data, strict_map_key=False)
        return cast(T, plain) if self._shape is None else self._shape.from_plain(plain)

"""JSON, as UTF-8 without spaces."""

from __future__ import annotations

from typing import Any, Generic, TypeVar, overload

from barnabas.serialization.base import Context
from barnabas.serialization.json_text import Loader, decimal, decode, dumped, encode, loaded
from barnabas.serialization.shapes import shape_of

T = TypeVar("T")


class Json(Generic[T]):
    """Values as JSON: `Json()` for dicts, lists, strings and numbers; `Json(Order)` for a dataclass
    or a pydantic model.

    Without a class, a number with more digits than a float holds is read as a `Decimal`; with
    `decimals=True` every number that has a fraction is. With a class, a value that would not be
    read back equal is refused. NaN and infinity are refused both ways.

    Raises `ValueError`, `TypeError`, `SerializationError`.
    """

    @overload
    def __init__(self: Json[Any], *, decimals: bool = False) -> None: ...
    @overload
    def __init__(self, kind: type[T]) -> None: ...
    def __init__(self, kind: type[T] | None = None, *, decimals: bool = False) -> None:
        """Raises `TypeError` for another class, or one with a field that cannot be read."""
        self._shape = None if kind is None else shape_of(kind)
        self._decimals = decimals
        self._load = Loader(decimal).load if decimals else loaded

    def serialize(self, value: T, _context: Context, /) -> bytes:
        """See `Serializer`."""
        if self._shape is not None:
            return self._shape.to_json(value)
        try:
            # Reading it back is cheaper than checking the types of the value in Python.
            data = encode(value)
            if (self._load(data) if self._decimals else decode(data)) == value:
                return data
        except (TypeError, ValueError, ArithmeticError, RecursionError):
            pass
        return dumped(value, decimals=self._decimals)

    def deserialize(self, data: bytes, _context: Context, /) -> T:
        """See `Deserializer`."""
        value: T = self._load(data) if self._shape is None else self._shape.from_json(data)
        return value

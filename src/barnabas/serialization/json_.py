"""The JSON serializer and deserializer. It writes UTF-8 without spaces."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

from barnabas.serialization.base import Context
from barnabas.serialization.json_text import (
    Loader,
    decimal,
    decode,
    dumped,
    encode,
    loaded,
    with_sorted_keys,
)
from barnabas.serialization.shapes import Shape, shape_of
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from typing_extensions import TypeForm

T = TypeVar("T")


class Json(Generic[T]):
    """Serializes and deserializes values as JSON: plain data, or objects of a class.

    Without a class, a number with more digits than a float holds is read as a `Decimal`. With a
    class, a value is refused if it would not be equal after being read back. NaN and infinity are
    refused in both directions. Bad values raise `ValueError`, `TypeError` or `SerializationError`.

    Args:
        kind: The type of the values. It is a dataclass, a pydantic model or a scalar, or a list,
            set, tuple or dict of those, such as `list[Order]`. By default values are dicts, lists,
            strings and numbers.
        decimals: Read every number that has a fraction as a `Decimal`.
        sort_keys: Sort the keys of dicts. Use it for record keys, since partitioners and stores
            compare bytes.
        convert: Write NaN and pandas' missing values as null, dates and times as ISO 8601 text,
            and a `Decimal` as a number with all its digits. They are read back as None, as strings
            and as numbers. Use it for the rows of a DataFrame.

    Raises:
        TypeError: `kind` is not one of these types, or has a field that cannot be read.

    Example:
        assert Json().serialize({"id": 1}, Context("orders", "value")) == b'{"id":1}'
    """

    @overload
    def __init__(
        self: Json[Any], *, decimals: bool = False, sort_keys: bool = False, convert: bool = False
    ) -> None: ...
    @overload
    def __init__(self, kind: type[T], *, sort_keys: bool = False) -> None: ...
    @overload
    def __init__(self, kind: TypeForm[T], *, sort_keys: bool = False) -> None: ...
    def __init__(
        self,
        kind: Any = None,
        *,
        decimals: bool = False,
        sort_keys: bool = False,
        convert: bool = False,
    ) -> None:
        if convert and kind is not None:
            raise TypeError("convert=True is for plain values: a class declares its own types")
        if decimals and kind is not None:
            text = "decimals=True has no effect with a class: declare its fields as Decimal"
            get_logger("barnabas.client").warning(text)
        self._convert = convert
        self._shape: Shape[T] | None = None if kind is None else shape_of(kind, containers=True)
        self.sort_keys = sort_keys
        self._decimals = decimals
        self._load = Loader(decimal).load if decimals else loaded

    def serialize(self, value: T, _context: Context, /) -> bytes:
        """Return the JSON of `value`."""
        return self.dumps(value)

    def deserialize(self, data: bytes, _context: Context, /) -> T:
        """Return the value of the JSON in `data`."""
        value: T = self._load(data) if self._shape is None else self._shape.from_json(data)
        return value

    def dumps(self, value: T, *, as_read: bool = False) -> bytes:
        """Return the JSON of `value`.

        `as_read` applies to an object that was deserialized. Fields that were missing in its JSON,
        and so got their defaults, are then left out again.
        """
        if self._shape is not None:
            data = self._shape.to_json(value, as_read=as_read)
        else:
            try:
                # Encode the value and read it back, which is cheaper than checking its types in
                # Python.
                data = encode(value)
                same = (self._load(data) if self._decimals else decode(data)) == value
            except TypeError, ValueError, ArithmeticError, RecursionError:
                same = False
            if not same:
                data = dumped(value, decimals=self._decimals, convert=self._convert)
        return with_sorted_keys(data) if self.sort_keys else data

    @property
    def has_class(self) -> bool:
        """Whether `kind` was given, so that values may have fields with defaults."""
        return self._shape is not None

    @property
    def loads(self) -> Callable[[bytes], T]:
        """The function that deserializes JSON bytes. Unlike `deserialize`, it takes no context."""
        return self._load if self._shape is None else self._shape.from_json

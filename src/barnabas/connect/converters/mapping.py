"""Translates between Connect's values and the values of a format, and checks them on the way.

A `Translator` compiles each schema into a function once. The function checks every type and range,
so a value that doesn't fit its schema raises a `DataError` that names the field. Error messages
never quote the value, because they end up in logs.
"""

from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, Final, NamedTuple, TypeAlias

from barnabas.connect import logical, temporal
from barnabas.connect.errors import DataError
from barnabas.connect.microseconds import has_fraction
from barnabas.connect.schema import (
    DATE_NAME,
    DECIMAL_NAME,
    INTEGER_BITS,
    TIME_NAME,
    TIMESTAMP_NAME,
    Schema,
    replaces_null,
)

Convert: TypeAlias = Callable[[Any], Any]
MAX_CACHED: Final = 4096


def _time_of(ms: int) -> time | temporal.Time:
    if not 0 <= ms <= logical.DAY_MS:
        raise DataError("the time of day is outside 00:00 to 24:00")
    return temporal.Time(ms * 1000).native()


def _time_ms(value: temporal.Time) -> int:
    _time_of(value.micros // 1000)
    return value.micros // 1000


def _timestamp_of(ms: int) -> datetime | temporal.Timestamp:
    try:
        return logical.from_epoch_ms(ms)
    except DataError:
        return temporal.Timestamp.from_number(ms, 1000, zoned=True)


class _Temporal(NamedTuple):
    """The classes and conversions of one of Connect's Date, Time and Timestamp.

    `native` is Python's class, and `wide` is the class in `temporal` for values outside its range.
    `stored` and `wide_stored` convert them to the stored integer, and `restored` converts back.
    """

    native: type
    stored: Convert
    wide: type
    wide_stored: Convert
    restored: Convert


_TEMPORAL: Final[dict[str | None, _Temporal]] = {
    DATE_NAME: _Temporal(
        date,
        logical.to_days,
        temporal.Date,
        lambda value: value.days,
        lambda days: temporal.Date.from_number(days).native(),
    ),
    TIME_NAME: _Temporal(time, logical.to_time_ms, temporal.Time, _time_ms, _time_of),
    TIMESTAMP_NAME: _Temporal(
        datetime,
        logical.to_epoch_ms,
        temporal.Timestamp,
        lambda value: value.number(1000),
        _timestamp_of,
    ),
}


def remember(cache: dict[Any, Any], key: Any, value: Any) -> Any:
    """Store `value` in a cache of bounded size and return it."""
    if len(cache) >= MAX_CACHED:
        del cache[next(iter(cache))]
    cache[key] = value
    return value


def mismatch(wanted: str, value: Any) -> DataError:
    """Return the error for a value of the wrong type."""
    return DataError(
        f"expected {wanted}, found {'null' if value is None else type(value).__name__}"
    )


def instance_of(kind: type, wanted: str) -> Convert:
    """Return a function that passes values of type `kind` through, and refuses all others."""

    def convert(value: Any) -> Any:
        if isinstance(value, kind):
            return value
        raise mismatch(wanted, value)

    return convert


def _integer(kind: str) -> Convert:
    high = 1 << (INTEGER_BITS[kind] - 1)
    low = -high

    def convert(value: Any) -> Any:
        if type(value) is not int:
            is_number = isinstance(value, int | float | Decimal) and type(value) is not bool
            if not is_number or not low <= value < high or value % 1:
                raise mismatch(kind, value)
            value = int(value)
        if low <= value < high:
            return value
        raise DataError(f"the number is out of range for {kind}")

    return convert


class Translator:
    """The base class of `Writer` and `Reader`.

    Each method returns the function that converts one kind of value. A subclass overrides the
    methods for the types that its format stores differently.
    """

    def __init__(self, *, use_defaults: bool | None = None) -> None:
        """`use_defaults` is explained at `replaces_null`."""
        self.use_defaults = use_defaults
        self._compiled: dict[Schema, Convert] = {}

    def __call__(self, schema: Schema) -> Convert:
        """Return the cached function that converts values of `schema`, including None."""
        return self._compiled.get(schema) or remember(self._compiled, schema, self.nullable(schema))

    def nullable(self, schema: Schema) -> Convert:
        """Like `present`, but also handle None, by the schema's default or `optional`."""
        convert = self.present(schema)
        if replaces_null(schema, self.use_defaults):
            default = self.default(schema, convert)
            return lambda value: default if value is None else convert(value)
        if schema.optional:
            return lambda value: None if value is None else convert(value)
        return convert

    def unchanged(self, schema: Schema) -> tuple[tuple[type, ...], int]:
        """Say which values of `schema` a struct can copy without calling their conversion.

        The result is a tuple of types and a limit. Values of those types are copied, and so are
        integers whose absolute value is below the limit.
        """
        del schema
        return (), 0

    def default(self, schema: Schema, convert: Convert) -> Any:
        """Return the schema's default, in the representation that this translator outputs."""
        raise NotImplementedError

    def present(self, schema: Schema) -> Convert:
        """Return the function that converts non-null values of `schema`."""
        if schema.name == DECIMAL_NAME:
            return self.decimal(logical.scale_of(schema))
        if schema.name in _TEMPORAL:
            return self.temporal(schema)
        if schema.type in INTEGER_BITS:
            return _integer(schema.type)
        if schema.type in ("float32", "float64"):
            return self.floating(schema)
        if schema.type in ("string", "boolean"):
            return instance_of(str if schema.type == "string" else bool, schema.type)
        if schema.type == "bytes":
            return self.binary()
        return {"array": self.array, "map": self.map, "struct": self.struct}[schema.type](schema)

    def decimal(self, scale: int) -> Convert:
        """Return the function for decimals. By default it gives a `Decimal` with this `scale`."""

        def convert(value: Any) -> Decimal:
            if type(value) not in (Decimal, int):
                raise mismatch("Decimal", value)
            return logical.scaled(logical.unscaled(Decimal(value), scale), scale)

        return convert

    def temporal(self, schema: Schema) -> Convert:
        """Return the function for a Date, Time or Timestamp."""
        raise NotImplementedError

    def floating(self, schema: Schema) -> Convert:
        """Return the function for float32 or float64."""
        narrow = schema.type == "float32"

        def convert(value: Any) -> float:
            if not isinstance(value, float | int | Decimal) or isinstance(value, bool):
                raise mismatch(schema.type, value)
            return logical.to_float32(float(value)) if narrow else float(value)

        return convert

    def binary(self) -> Convert:
        """Return the function for bytes."""
        return instance_of(bytes, "bytes")

    def array(self, schema: Schema) -> Convert:
        """Return the function for arrays, which gives a list."""
        assert schema.values is not None
        item = self.nullable(schema.values)

        def convert(value: Any) -> list[Any]:
            if not isinstance(value, list | tuple):
                raise mismatch("array", value)
            return [item(each) for each in value]

        return convert

    def map(self, schema: Schema) -> Convert:
        """Return the function for maps, which gives a dict."""
        assert schema.keys is not None
        assert schema.values is not None
        key, item = self.nullable(schema.keys), self.nullable(schema.values)

        def convert(value: Any) -> dict[Any, Any]:
            if not isinstance(value, dict):
                raise mismatch("map", value)
            return {key(name): item(each) for name, each in value.items()}

        return convert

    def struct(self, schema: Schema) -> Convert:
        """Return the function for structs, which gives a dict of the schema's fields, in order."""
        fields = [
            (name, self.nullable(kind), *self.unchanged(kind)) for name, kind in schema.fields
        ]

        def convert(value: Any) -> dict[str, Any]:
            if not isinstance(value, dict):
                raise mismatch("struct", value)
            get: Convert = value.get
            made, name = {}, ""
            try:
                for name, field, types, limit in fields:
                    kind = type(item := get(name))
                    as_it_is = -limit < item < limit if kind is int else kind in types
                    made[name] = item if as_it_is else field(item)
            except DataError as error:
                raise DataError(f"field {name!r}: {error}") from None
            return made

        # Unlike a null, a field that is absent takes its default.
        absent = {
            name: self.default(kind, self.present(kind))
            for name, kind in schema.fields
            if self.use_defaults is None and kind.optional and kind.default is not None
        }
        if absent:
            return lambda value: convert(value) | {n: absent[n] for n in absent if n not in value}
        return convert


def plain_values(schema: Schema) -> tuple[tuple[type, ...], int]:
    """`Translator.unchanged` for a format that takes strings, nulls and plain integers as they are."""
    nulls = (type(None),) if schema.optional and schema.default is None else ()
    if schema.name is None and schema.type in INTEGER_BITS:
        return nulls, 1 << INTEGER_BITS[schema.type] - 1
    return (str, *nulls) if schema.type == "string" else nulls, 0


def only_fields(schema: Schema, inner: Convert) -> Convert:
    """Wrap the struct conversion `inner` so that it refuses a field that the schema lacks."""
    names = schema.by_name.keys()

    def convert(value: Any) -> Any:
        made = inner(value)
        if not value.keys() <= names:
            extra = next(name for name in value if name not in names)
            raise DataError(f"field {extra!r} is not in the schema")
        return made

    return convert


def all_digits(schema: Schema, inner: Convert) -> Convert:
    """Wrap a float conversion so that it refuses an int or Decimal that would lose digits."""

    def convert(value: Any) -> Any:
        number = inner(value)
        if isinstance(value, int | Decimal) and (given := Decimal(value)).is_finite():
            shown = f"{number:.{len(given.as_tuple().digits)}g}"
            if given not in (Decimal(repr(number)), Decimal(shown)):
                raise DataError(f"{schema.type} would lose digits of the number")
        return number

    return convert


def whole_milliseconds(inner: Convert) -> Convert:
    """Wrap a time conversion so that it refuses a time with fractions of a millisecond."""

    def convert(value: Any) -> Any:
        if has_fraction(value):
            raise DataError(
                "the time has microseconds, and its registered type holds milliseconds; give the "
                "record a schema, or register a type that holds them"
            )
        return inner(value)

    return convert


class Writer(Translator):
    """Converts Connect's values to a format's values. Dates and times become integers."""

    def default(self, schema: Schema, convert: Convert) -> Any:
        """See `Translator`."""
        return convert(schema.default)

    def temporal(self, schema: Schema) -> Convert:
        """See `Translator`."""
        native, stored, wide, wide_stored, _ = _TEMPORAL[schema.name]
        check = instance_of(native, native.__name__)
        return lambda value: wide_stored(value) if type(value) is wide else stored(check(value))

    def struct(self, schema: Schema) -> Convert:
        """See `Translator`. A field that the schema lacks is an error, because it would be lost."""
        return only_fields(schema, super().struct(schema))


class Reader(Translator):
    """Converts a format's values to Connect's values."""

    def default(self, schema: Schema, convert: Convert) -> Any:
        """See `Translator`."""
        del convert
        return schema.default

    def temporal(self, schema: Schema) -> Convert:
        """See `Translator`."""
        kind, _, _, _, restored = _TEMPORAL[schema.name]
        check = _integer("int32" if schema.name == DATE_NAME else "int64")
        return lambda value: value if isinstance(value, kind) else restored(check(value))

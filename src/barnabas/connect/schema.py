"""Connect's schemas, and the Python values that go with them.

| schema | value |
|---|---|
| int8, int16, int32, int64 | `int` |
| float32, float64 | `float` |
| boolean, string, bytes | `bool`, `str`, `bytes` |
| array | `list` |
| map, struct | `dict` |
| Decimal, Date, Time | `decimal.Decimal`, `datetime.date`, `datetime.time` |
| Timestamp | `datetime.datetime`; one without a time zone is UTC |

A date, time or timestamp that Python's types can't hold (infinity, 24:00, BC) is a `Date`, `Time` or
`Timestamp` of `barnabas.connect.temporal`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, ClassVar, Final, NamedTuple

INTEGER_BITS: Final = {"int8": 8, "int16": 16, "int32": 32, "int64": 64}
TYPES: Final = (
    *INTEGER_BITS,
    *("float32", "float64", "boolean", "string", "bytes", "array", "map", "struct"),
)
DECIMAL_NAME: Final = "org.apache.kafka.connect.data.Decimal"
DATE_NAME: Final = "org.apache.kafka.connect.data.Date"
TIME_NAME: Final = "org.apache.kafka.connect.data.Time"
TIMESTAMP_NAME: Final = "org.apache.kafka.connect.data.Timestamp"


class Field(NamedTuple):
    """A member of a struct."""

    name: str
    schema: Schema


@dataclass(frozen=True)
class Schema:
    """The type of a key or value. Immutable and hashable.

    Raises:
        ValueError: The type is unknown, or two fields have one name.

    Example:
        fields = {"id": Schema.INT64, "note": Schema.STRING.as_optional()}
        order = Schema.struct(fields | {"price": Schema.decimal(2)}, name="shop.Order")
    """

    type: str
    optional: bool = False
    default: Any = None
    name: str | None = None
    version: int | None = None
    doc: str | None = None
    parameters: Mapping[str, str] = field(default_factory=dict)
    fields: tuple[Field, ...] = ()
    keys: Schema | None = None
    """The schema of a map's keys."""
    values: Schema | None = None
    """The schema of a map's values or of an array's elements."""

    INT8: ClassVar[Schema]
    INT16: ClassVar[Schema]
    INT32: ClassVar[Schema]
    INT64: ClassVar[Schema]
    FLOAT32: ClassVar[Schema]
    FLOAT64: ClassVar[Schema]
    BOOLEAN: ClassVar[Schema]
    STRING: ClassVar[Schema]
    BYTES: ClassVar[Schema]
    DATE: ClassVar[Schema]
    TIME: ClassVar[Schema]
    TIMESTAMP: ClassVar[Schema]

    def __post_init__(self) -> None:
        if self.type not in TYPES:
            raise ValueError(f"{self.type!r} is not a schema type; use one of {', '.join(TYPES)}")
        if len(self.by_name) != len(self.fields):
            names = [each.name for each in self.fields]
            twice = next(name for name in names if names.count(name) > 1)
            raise ValueError(f"a struct can't have two fields named {twice!r}")

    def __hash__(self) -> int:
        return self._hash

    @cached_property
    def _hash(self) -> int:
        return hash((self.type, self.optional, self.name, self.fields, self.keys, self.values))

    @cached_property
    def by_name(self) -> dict[str, Schema]:
        """The schemas of a struct's fields, by field name."""
        return dict(self.fields)

    @staticmethod
    def struct(
        fields: Mapping[str, Schema] | Iterable[tuple[str, Schema]], **options: Any
    ) -> Schema:
        """Return a struct of `fields`. `options` are `name`, `optional` and other attributes."""
        pairs = fields.items() if isinstance(fields, Mapping) else fields
        return Schema("struct", fields=tuple(Field(*pair) for pair in pairs), **options)

    @staticmethod
    def array(values: Schema, **options: Any) -> Schema:
        """Return the schema of a list of `values`. `options` are as in `struct`."""
        return Schema("array", values=values, **options)

    @staticmethod
    def map(keys: Schema, values: Schema, **options: Any) -> Schema:
        """Return the schema of a dict from `keys` to `values`. `options` are as in `struct`."""
        return Schema("map", keys=keys, values=values, **options)

    @staticmethod
    def decimal(scale: int, precision: int | None = None, **options: Any) -> Schema:
        """Return the schema of a decimal number.

        Args:
            scale, precision: The number of digits after the decimal point, and the total number.
            **options: As in `struct`.
        """
        parameters = {"scale": str(scale)}
        if precision is not None:
            parameters["connect.decimal.precision"] = str(precision)
        return Schema("bytes", name=DECIMAL_NAME, version=1, parameters=parameters, **options)

    def as_optional(self, optional: bool = True) -> Schema:
        """Return this schema with `optional` set. An optional schema allows None."""
        return self if self.optional == optional else replace(self, optional=optional)

    def replace(self, **changes: Any) -> Schema:
        """Return a copy with the attributes in `changes`."""
        return replace(self, **changes)

    def with_fields(self, fields: Iterable[tuple[str, Schema]], **options: Any) -> Schema:
        """Return a struct of `fields` that keeps this schema's name, version, doc and parameters.

        `options` sets other attributes. The struct is not optional unless they say so.
        """
        return Schema.struct(
            fields,
            name=self.name,
            version=self.version,
            doc=self.doc,
            parameters=self.parameters,
            **options,
        )


for _type in TYPES[:9]:
    setattr(Schema, _type.upper(), Schema(_type))
Schema.DATE = Schema("int32", name=DATE_NAME, version=1)
Schema.TIME = Schema("int32", name=TIME_NAME, version=1)
Schema.TIMESTAMP = Schema("int64", name=TIMESTAMP_NAME, version=1)


def replaces_null(schema: Schema, use_defaults: bool | None) -> bool:
    """Return whether a null of `schema` becomes its default.

    `use_defaults` is the user's choice. Without one, a null stays wherever the schema allows it.
    """
    wanted = not schema.optional if use_defaults is None else use_defaults
    return wanted and schema.default is not None

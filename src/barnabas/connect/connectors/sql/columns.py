"""Column types as Connect's schemas, and the other way round."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import date, datetime, time, timedelta, tzinfo
from decimal import Decimal
from typing import Any, Final, NamedTuple

from barnabas.connect import logical
from barnabas.connect.connectors.sql.database import sa
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import require
from barnabas.connect.schema import DATE_NAME, DECIMAL_NAME, TIME_NAME, TIMESTAMP_NAME, Schema

_mysql, _postgresql = (require(f"sqlalchemy.dialects.{n}", "jdbc") for n in ("mysql", "postgresql"))
_NAIVE_EPOCH: Final = datetime(1970, 1, 1)
_BY_VALUE: Final[dict[type, Schema]] = {
    bool: Schema.BOOLEAN,
    int: Schema.INT64,
    float: Schema.FLOAT64,
    bytes: Schema.BYTES,
    memoryview: Schema.BYTES,
    datetime: Schema.TIMESTAMP,
    date: Schema.DATE,
    time: Schema.TIME,
}


def schema_of_type(kind: Any, dialect: str, best_fit: bool) -> Schema:
    """Types that Connect lacks are read as text."""
    unsigned = getattr(kind, "unsigned", False)
    if isinstance(kind, sa.Float):
        return Schema.FLOAT64
    if isinstance(kind, sa.Numeric):
        return _numeric(kind.precision, kind.scale or 0, best_fit)
    if isinstance(kind, sa.BigInteger):
        return Schema.decimal(0, 20) if unsigned else Schema.INT64
    if isinstance(kind, sa.Integer):
        if unsigned or dialect == "sqlite":
            return Schema.INT64
        return Schema.INT16 if isinstance(kind, sa.SmallInteger) else Schema.INT32
    try:
        return _BY_VALUE.get(kind.python_type, Schema.STRING)
    except NotImplementedError:
        return Schema.STRING


def _numeric(precision: int | None, scale: int, best_fit: bool) -> Schema:
    if precision is None:  # each value has its own scale
        return Schema.FLOAT64 if best_fit else Schema.STRING
    if not best_fit or precision > 18:
        return Schema.decimal(scale, precision)
    return Schema.FLOAT64 if scale > 0 else Schema.INT32 if precision < 10 else Schema.INT64


def schema_of_values(values: Iterable[Any], before: Schema | None = None) -> Schema | None:
    """An optional schema for a column without a declared type; None while all values are null."""
    present = [value for value in values if value is not None]
    kinds = set(map(type, present))
    if not kinds:
        return before
    if Decimal in kinds and kinds <= {Decimal, int}:
        places = (-Decimal(v).as_tuple().exponent for v in present if Decimal(v).is_finite())  # type: ignore[operator]
        known = logical.scale_of(before) if before and before.name == DECIMAL_NAME else 0
        return Schema.decimal(max(known, 0, *places), optional=True)
    if kinds == {int, float}:
        return Schema.FLOAT64.as_optional()
    return (
        _BY_VALUE.get(kinds.pop(), Schema.STRING) if len(kinds) == 1 else Schema.STRING
    ).as_optional()


def as_text(value: Any) -> str:
    """JSON for lists and dicts."""
    return dumps(value) if isinstance(value, dict | list) else logical.text_of(value)


def reader(schema: Schema, zone: tzinfo) -> Callable[[Any], Any] | None:
    """What makes Connect's value of a driver's, if they can differ."""
    if schema.name == TIMESTAMP_NAME:
        return lambda v: v.replace(tzinfo=zone) if isinstance(v, datetime) and not v.tzinfo else v
    if schema.type == "bytes" and schema.name is None:
        return lambda value: bytes(value) if isinstance(value, memoryview) else value
    if schema.name == DECIMAL_NAME:
        return lambda value: Decimal(value) if isinstance(value, int) else value
    if schema.type in ("float64", "int32", "int64") and schema.name is None:
        number = float if schema.type == "float64" else int
        return lambda value: number(value) if isinstance(value, Decimal) else value
    return as_text if schema.type == "string" else None


class Target(NamedTuple):
    """How a field is stored: the type to create, the type to bind, and the value to bind."""

    created: Any
    bound: Any
    convert: Callable[[Any], Any] | None = None


def _time_of(microseconds: int) -> time:
    return (_NAIVE_EPOCH + timedelta(microseconds=microseconds)).time()


def _temporal(name: str | None, dialect: str, zone: tzinfo) -> Target | None:
    def local(value: datetime) -> datetime:
        aware = value if value.tzinfo else value.replace(tzinfo=logical.EPOCH.tzinfo)
        return aware if dialect == "postgresql" else aware.astimezone(zone).replace(tzinfo=None)

    stamp = _mysql.DATETIME(fsp=6) if dialect == "mysql" else sa.DateTime()
    zoned = sa.DateTime(timezone=True) if dialect == "postgresql" else stamp
    clock = _mysql.TIME(fsp=6) if dialect == "mysql" else sa.Time()
    table: dict[str | None, tuple[Any, Callable[[Any], Any] | None]] = {
        DATE_NAME: (sa.Date(), None),
        TIME_NAME: (clock, None),
        TIMESTAMP_NAME: (stamp, local),
        "Date": (sa.Date(), logical.from_days),
        "Time": (clock, logical.from_time_ms),
        "MicroTime": (clock, _time_of),
        "Timestamp": (stamp, lambda ms: _NAIVE_EPOCH + timedelta(milliseconds=ms)),
        "MicroTimestamp": (stamp, lambda us: _NAIVE_EPOCH + timedelta(microseconds=us)),
        "ZonedTimestamp": (zoned, lambda text: local(datetime.fromisoformat(text))),
    }
    if name is not None and name.startswith("io.debezium.time."):
        name = name.removeprefix("io.debezium.time.")
    elif name not in (DATE_NAME, TIME_NAME, TIMESTAMP_NAME):
        return None
    return Target(table[name][0], *table[name]) if name in table else None


def _decimal(schema: Schema, dialect: str) -> Target:
    exact: Callable[[Any], Any]
    if schema.name == DECIMAL_NAME:
        scale, exact = max(logical.scale_of(schema), 0), lambda value: value
        precision = max(int(schema.parameters.get("connect.decimal.precision", 65)), scale)
    else:
        precision, scale = 65, 30
        exact = lambda value: logical.decimal_from_bytes(value["value"], value["scale"])  # noqa: E731
    if dialect == "sqlite":  # its NUMERIC would round to a float
        return Target(sa.Text(), sa.Text(), lambda value: format(exact(value), "f"))
    unbounded = dialect == "postgresql" and "connect.decimal.precision" not in schema.parameters
    return Target(sa.Numeric() if unbounded else sa.Numeric(precision, scale), sa.Numeric(), exact)


def target_of(schema: Schema, dialect: str, zone: tzinfo, *, key: bool = False) -> Target:
    """For Connect's types and Debezium's. Structs and maps are stored as JSON text."""
    if found := _temporal(schema.name, dialect, zone):
        return found
    if schema.name in (DECIMAL_NAME, "io.debezium.data.VariableScaleDecimal"):
        return _decimal(schema, dialect)
    plain = {
        **dict.fromkeys(("int8", "int16"), sa.SmallInteger()),
        "int32": sa.Integer(),
        "int64": sa.BigInteger(),
        "boolean": sa.Boolean(),
        "float32": sa.Double(),
        "float64": sa.Double(),
        "bytes": sa.LargeBinary(),
        "string": sa.Text(),
    }
    if dialect == "mysql":
        plain["string"] = sa.String(255) if key else _mysql.LONGTEXT()
        plain["bytes"] = sa.VARBINARY(255) if key else _mysql.LONGBLOB()
    elif dialect == "postgresql":
        own = {
            "io.debezium.data.Uuid": _postgresql.UUID,
            "io.debezium.data.Json": _postgresql.JSONB,
        }
        if schema.name in own:
            return Target(own[schema.name](), sa.Text())
        item = schema.values if schema.type == "array" else None
        if item is not None and item.name is None and item.type in plain:
            return Target(sa.ARRAY(plain[item.type]), sa.ARRAY(plain[item.type]))
    if schema.type in plain and schema.type != "string":
        return Target(plain[schema.type], plain[schema.type])
    return Target(plain["string"], sa.Text(), as_text)

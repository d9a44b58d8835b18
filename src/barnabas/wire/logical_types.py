"""The names and units of Connect's and Debezium's logical types, for Connect and SQL."""

from typing import Final, NamedTuple

CONNECT: Final = "org.apache.kafka.connect.data."
DEBEZIUM: Final = "io.debezium.time."
DECIMAL: Final = f"{CONNECT}Decimal"
VARIABLE_DECIMAL: Final = "io.debezium.data.VariableScaleDecimal"


class TimeType(NamedTuple):
    """A logical type that is stored as a number of units since the epoch or since midnight."""

    sql_type: str
    unit_ns: int


TIME_TYPES: Final[dict[str | None, TimeType]] = {
    f"{CONNECT}Date": TimeType("DATE", 86_400 * 10**9),
    f"{CONNECT}Time": TimeType("TIME", 10**6),
    f"{CONNECT}Timestamp": TimeType("TIMESTAMPTZ", 10**6),
    f"{DEBEZIUM}Date": TimeType("DATE", 86_400 * 10**9),
    **{
        f"{DEBEZIUM}{prefix}{kind}": TimeType(kind.upper(), unit_ns)
        for prefix, unit_ns in (("", 10**6), ("Micro", 10**3), ("Nano", 1))
        for kind in ("Time", "Timestamp")
    },
}


def timestamp_ms(name: str | None, value: int) -> int | None:
    """Convert `value` to milliseconds if the type `name` is one of Debezium's numeric timestamps.

    Returns None for any other type.
    """
    kind = TIME_TYPES.get(name)
    return value * kind.unit_ns // 10**6 if kind and kind.sql_type == "TIMESTAMP" else None

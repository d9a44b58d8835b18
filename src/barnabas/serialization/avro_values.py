"""Checks a value against an Avro schema, and picks the branches of its unions.

fastavro alone would write 1.5 as 1, cut microseconds off a time, take a naive time for local time,
and write a record as the first branch that has the same fields.
"""

import datetime
import decimal
import enum
import struct
import uuid
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from numbers import Integral, Real
from typing import Any, Final

from barnabas.serialization.avro_schema import RECORDS, AvroSchema, type_of
from barnabas.serialization.readers import Named

MAX_SHOWN_CHARS: Final = 60
Check = Callable[[Any], Any]
_EPOCH: Final = datetime.datetime(1970, 1, 1)
_UTC_EPOCH: Final = _EPOCH.replace(tzinfo=datetime.UTC)
_INTEGER_BITS: Final = {"int": 31, "long": 63}
_LATER: Final = {"double": 2, "float": 3, "map": 1}
"""The ranks of the types that are tried late when a union's branch is chosen.

Branches are tried in order of rank. Logical types have rank 1, and types that are not listed rank
0. So the value 1 is written as an int rather than a double, and a dict as a record rather than a
map.
"""


class Mismatch(ValueError):
    """A value does not have the type that the schema requires."""

    def __init__(self, value: object, wanted: str, reason: str = "") -> None:
        super().__init__(value, wanted, reason)
        self.field = ""

    def __str__(self) -> str:
        value, wanted, reason = self.args
        shown = repr(value)[:MAX_SHOWN_CHARS]
        return f"{self.field or 'the value'} is {shown}, not {wanted}{reason and f': {reason}'}"


class Checks:
    """Builds the check functions for an Avro schema.

    A check function validates a value, and returns it in the form that fastavro writes. It raises
    `Mismatch` if the value does not fit.
    """

    def __init__(self, schema: AvroSchema) -> None:
        self._schema = schema
        self._records: dict[str, Check] = {}

    def check(self, schema: Any) -> Check:
        """Return the check function for the schema or for a type nested in it."""
        schema = self._schema.resolved(schema)
        kind = type_of(schema)
        if kind == "union":
            return self._union(schema)
        if kind in RECORDS:
            name = schema["name"]
            if name not in self._records:
                # A recursive type uses this placeholder while its check function is being built.
                self._records[name] = lambda value: self._records[name](value)
                self._records[name] = self._record(schema)
            return self._records[name]
        if kind == "array":
            return _array(self.check(schema["items"]))
        if kind == "map":
            return _map(self.check(schema["values"]))
        plain = _scalar(kind, schema)
        if isinstance(schema, dict) and "logicalType" in schema:
            return _logical(schema, plain)
        return plain

    def _record(self, schema: dict[str, Any]) -> Check:
        name = schema["name"]
        fields = [(f["name"], self.check(f["type"]), f.get("value", ...)) for f in schema["fields"]]
        known = {"-type", *(field[0] for field in fields)}

        def check(value: Any) -> object:
            if not isinstance(value, dict | Mapping):
                raise Mismatch(value, name)
            made = {}
            for field, each, default in fields:
                given = value.get(field, default)
                try:
                    made[field] = each(None if given is ... else given)
                    if given is ...:
                        raise Mismatch(None, "given", "the schema has no default for it")
                except Mismatch as error:
                    error.field = error.field or f"{name}.{field}"
                    raise
            if not value.keys() <= known:
                extra = ", ".join(sorted(map(str, value.keys() - known)))
                raise Mismatch(
                    value, name, f"it has more fields than the schema specifies: {extra}"
                )
            return made

        return check

    def _union(self, branches: list[Any]) -> Check:
        checks = {type_of(branch): self.check(branch) for branch in sorted(branches, key=_rank)}
        records = [name for name in checks if type_of(self._schema.resolved(name)) in RECORDS]
        names = branch_names(branches)
        short = [name.rpartition(".")[2] for name in records]
        by_class = {name: names[name] for name in short if short.count(name) == 1}
        wanted = " or ".join(map(type_of, branches))

        def check(value: Any) -> object:
            name = None
            if value is None and "null" in checks:
                return None
            if isinstance(value, tuple) and len(value) == 2 and str(value[0]) in names:
                name, value = names[value[0]], value[1]
            elif isinstance(value, Named):
                name = by_class.get(value.name)
            elif isinstance(value, dict) and "-type" in value:
                name = names.get(value["-type"])
            if name is not None:
                return name, checks[name](value)
            return _first_fit(value, checks, records, wanted)

        return check


def _rank(branch: Any) -> int:
    logical = isinstance(branch, dict) and "logicalType" in branch
    return 1 if logical else _LATER.get(type_of(branch), 0)


def branch_names(branches: list[Any]) -> dict[str, str]:
    """Map each name by which a value can select a branch of a union to the branch's full name."""
    names = [type_of(branch) for branch in sorted(branches, key=_rank)]
    return {name.rpartition(".")[2]: name for name in reversed(names)} | {n: n for n in names}


def copied(plain: Any, named: bool) -> Any:
    """Return a deep copy of a value that fastavro has read.

    fastavro returns a record in a union as a (name, record) pair. If the argument `named` is set,
    the pair becomes a `Named`, a dict that also carries the name. Otherwise it becomes a plain
    dict. The copy shares no lists or dicts with the schema's defaults.
    """
    if isinstance(plain, tuple):
        value = copied(plain[1], named)
        return Named(plain[0], value) if named and isinstance(value, dict) else value
    if isinstance(plain, dict):
        return {key: copied(each, named) for key, each in plain.items()}
    return [copied(each, named) for each in plain] if isinstance(plain, list) else plain


def _first_fit(value: Any, checks: dict[str, Check], records: list[str], wanted: str) -> object:
    """Pick the union branch for a value that does not name one. Returns (branch, checked value).

    The first branch that fits wins. If several records fit, the one that needs the fewest defaults
    wins.
    """
    fits, errors = [], []
    for name, each in checks.items():
        try:
            made = each(value)
        except Mismatch as error:
            errors.append(error)
            continue
        if name in records:
            fits.append((name, made))
        elif not fits:
            return name, made
    if fits:
        return min(fits, key=lambda fit: len(fit[1]))
    near = [error for error in errors if error.field or error.args[2]]
    raise near[0] if len(near) == 1 else Mismatch(value, wanted)


def _array(item: Check) -> Check:
    def check(value: Any) -> object:
        if isinstance(value, str | bytes | bytearray) or not isinstance(value, Sequence):
            raise Mismatch(value, "array")
        return [item(each) for each in value]

    return check


def _map(item: Check) -> Check:
    def check(value: Any) -> object:
        if not isinstance(value, Mapping) or not all(isinstance(key, str) for key in value):
            raise Mismatch(value, "map with string keys")
        return {key: item(each) for key, each in value.items()}

    return check


def _scalar(kind: str, schema: Any) -> Check:
    if kind in _INTEGER_BITS:
        limit = 1 << _INTEGER_BITS[kind]
        return _accepting(
            kind, lambda v: (type(v) is int or _is_number(v, Integral)) and -limit <= v < limit
        )
    if kind in ("float", "double"):
        return _accepting(kind, lambda value: _fits_float(value, kind[0]))
    if kind == "enum":
        symbols = frozenset(schema["symbols"])
        symbol = _accepting(schema["name"], lambda v: isinstance(v, str) and v in symbols)
        return lambda value: symbol(value.value if isinstance(value, enum.Enum) else value)
    if kind == "fixed":
        size = schema["size"]
        return _accepting(schema["name"], lambda v: isinstance(v, bytes) and len(v) == size)
    types = {"null": type(None), "boolean": bool, "string": str, "bytes": bytes | bytearray}
    wanted: Any = types[kind]
    return _accepting(kind, lambda value: isinstance(value, wanted))


def _accepting(wanted: str, fits: Callable[[Any], bool]) -> Check:
    def check(value: Any) -> object:
        if not fits(value):
            raise Mismatch(value, wanted)
        return value

    return check


def _is_number(value: Any, kind: Any) -> bool:
    return isinstance(value, kind) and not isinstance(value, bool)


def _fits_float(value: Any, form: str) -> bool:
    """Whether `value` can be stored as an Avro float (`form` is "f") or double ("d").

    A Python float may be rounded to that precision. Other numbers must fit exactly.
    """
    with suppress(OverflowError, struct.error):
        if isinstance(value, float) or _is_number(value, Real):
            stored = struct.unpack("<" + form, struct.pack("<" + form, value))[0]
            return isinstance(value, float) or bool(stored == value)
    return False


def _logical(schema: dict[str, Any], plain: Check) -> Check:
    """Return the check function for a logical type.

    It accepts the matching Python type, such as `datetime`, or a value of the underlying Avro type.
    """
    logical = schema["logicalType"]

    def check(value: Any) -> object:
        if logical == "decimal" and isinstance(value, decimal.Decimal):
            return _decimal_bytes(value, schema)
        if logical == "uuid" and isinstance(value, uuid.UUID | str):
            with suppress(ValueError):
                made = value if isinstance(value, uuid.UUID) else uuid.UUID(value)
                return made.bytes if schema["type"] == "fixed" else str(value)
            raise Mismatch(value, logical)
        if logical == "date" and isinstance(value, str):
            with suppress(ValueError):
                value = datetime.date.fromisoformat(value)
        if isinstance(value, datetime.date | datetime.time):
            return plain(_time_number(value, logical))
        try:
            return plain(value)
        except Mismatch:
            raise Mismatch(value, logical) from None

    return check


def _time_number(value: datetime.date | datetime.time, logical: str) -> int:
    if isinstance(value, datetime.datetime) and "timestamp" in logical:
        aware = value.utcoffset() is not None
        if aware == logical.startswith("local"):
            reason = "it has a time zone" if aware else "it has no time zone (set tzinfo)"
            raise Mismatch(value, logical, reason)
        span = value - (_UTC_EPOCH if aware else _EPOCH)
    elif isinstance(value, datetime.time) and logical.startswith("time-") and not value.tzinfo:
        span = datetime.datetime.combine(_EPOCH, value) - _EPOCH
    elif logical == "date" and not isinstance(value, datetime.datetime | datetime.time):
        return (value - _EPOCH.date()).days
    else:
        raise Mismatch(value, logical)
    micros = (span.days * 86_400 + span.seconds) * 1_000_000 + span.microseconds
    if not logical.endswith("millis"):
        return micros * 1000 if logical.endswith("nanos") else micros
    if micros % 1000:
        reason = "its microseconds would be lost; round it to milliseconds, or use a -micros type"
        raise Mismatch(value, logical, reason)
    return micros // 1000


def _decimal_bytes(value: decimal.Decimal, schema: dict[str, Any]) -> bytes:
    precision, scale = schema["precision"], schema["scale"]
    exact = decimal.Context(prec=precision, traps=[decimal.Inexact, decimal.InvalidOperation])
    try:
        scaled = value.quantize(decimal.Decimal((0, (1,), -scale)), context=exact)
        number = int(scaled.scaleb(scale, exact))
    except ArithmeticError, ValueError:
        raise Mismatch(value, f"decimal({precision}, {scale})", "digits would be lost") from None
    size = schema.get("size") or (number + (number < 0)).bit_length() // 8 + 1
    return number.to_bytes(size, "big", signed=True)

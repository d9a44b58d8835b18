"""Turns Avro schemas into the plans that `records/kernels/avro.py` follows.

A reader's schema is resolved as Java's library does it. A union's branch is the one of the same type
or full name, and otherwise the first that can read the value. A value has the reader's logical type.
The exceptions are where Java would misread the stored bytes: another unit or scale, and a decimal
that meets text or plain bytes. Such a value keeps its meaning. It takes the reader's type if that
holds it exactly, so that the reader can write it again. Otherwise it stays as it was written.

In all else a plan gives exactly what fastavro gives. Uncompiled, the kernel is slower than fastavro,
so plans are then made only where fastavro would fail or differ.
"""

from collections.abc import Callable, Container
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import Any, Final

from barnabas.records import kernels
from barnabas.records.kernels import avro
from barnabas.records.kernels.avro import Plan
from barnabas.serialization.avro_schema import RECORDS, AvroSchema, fastavro, type_of
from barnabas.serialization.avro_values import Checks, branch_names, copied
from barnabas.serialization.readers import Named

_TYPES: Final[dict[str, tuple[int, type | None, int]]] = {
    "null": (avro.NULL, None, 0),
    "boolean": (avro.BOOLEAN, bool, 1),
    "int": (avro.INTEGER, int, 0),
    "long": (avro.INTEGER, int, 0),
    "float": (avro.FLOAT, float, 4),
    "double": (avro.DOUBLE, float, 8),
    "string": (avro.STRING, str, 0),
    "bytes": (avro.BYTES, bytes, 0),
    "fixed": (avro.FIXED, bytes, 0),
    "enum": (avro.ENUM, str, 0),
    "array": (avro.ARRAY, None, 0),
    "map": (avro.MAP, None, 0),
    "union": (avro.UNION, None, 0),
    **dict.fromkeys(RECORDS, (avro.RECORD, None, 0)),
}
"""For each type: its kind of plan, the class of a scalar's values, and its size if that is fixed."""
_INNER: Final = {"array": "items", "map": "values"}
_PROMOTIONS: Final[dict[tuple[str, str], Callable[[Any], object] | None]] = {
    ("int", "long"): None,
    ("float", "double"): None,
    **{(whole, real): float for whole in ("int", "long") for real in ("float", "double")},
    ("string", "bytes"): str.encode,
    ("bytes", "string"): bytes.decode,
}
_DAYS: Final = (-719_162, 2_932_897)
"""The days since 1970 on which the years 1 and 10000 begin."""
_TIMES: Final = {
    "int-date": (_DAYS, 1),
    "int-time-millis": ((0, 1), 86_400_000),
    "long-time-micros": ((0, 1), 86_400_000_000),
    **{f"long-{kind}timestamp-millis": (_DAYS, 86_400_000) for kind in ("", "local-")},
    **{f"long-{kind}timestamp-micros": (_DAYS, 86_400_000_000) for kind in ("", "local-")},
}
"""For each type of time: the days that Python's class can hold, and the units in a day."""
_NANOS: Final[dict[str | None, int]] = {
    "date 0": 86_400 * 10**9,
    **{f"timestamp-{name} 0": 1000**n for n, name in enumerate(("nanos", "micros", "millis"))},
}
"""The nanoseconds in each `unit_of` that counts from 1970."""
_NO_PLAN: Final = (RecursionError, TypeError, ValueError, OverflowError)


def reading_plan(
    schema: AvroSchema,
    reader: AvroSchema | None = None,
    *,
    named: bool = False,
    fields: Container[str] | None = None,
    always: bool = False,
    lenient: bool = False,
) -> Plan | None:
    """Return the plan for values that were written with `schema`, or None to use fastavro.

    Args:
        schema, reader: The writer's schema, and the reader's if it has its own.
        named: A record at the top or in a union becomes a `Named`.
        fields: Only these fields of the top record are built. The others are checked.
        always: Make a plan even where fastavro would be faster.
        lenient: A value that its type's class cannot hold, such as the year 10000, stays as stored.
    """
    if not always and reader is not None and reader.wrapped == schema.wrapped:
        reader = None
    needed = always or (reader and (reader.has_special_defaults or departs(schema, reader)))
    if not (kernels.COMPILED or needed):
        return None
    try:
        plan = _Reading(schema, reader, named, lenient).root()
    except _NO_PLAN:
        return None
    if fields is None or plan.kind != avro.RECORD:
        return plan
    # Narrow a copy of the plan, because a recursive record needs all its fields where it is nested.
    narrow = Plan(avro.RECORD)
    narrow.parts = plan.parts
    _name_fields(narrow, [name if name in fields else None for name in plan.names])
    return narrow


def departs(schema: AvroSchema, reader: AvroSchema) -> bool:
    """Whether fastavro would read some values differently, so that only a plan may read them."""
    reading = _Reading(schema, reader, named=False, lenient=False)
    with suppress(*_NO_PLAN):
        reading.root()
    return reading.departs and reader.wrapped != schema.wrapped


def branch_for(writer: AvroSchema, written: Any, reader: AvroSchema, wanted: Any) -> Any:
    """Return the reader's type `wanted`, or the branch of it, that reads `written`. Or None."""
    return _Reading(writer, reader, named=False, lenient=False).match(written, wanted)


def unit_of(node: Any) -> str | None:
    """Return a logical type's name and scale, which give a stored number its unit, or None."""
    stated = node.get("stated", {}) if isinstance(node, dict) else {}
    name: str = stated.get("logicalType", "")
    if not name or not ("logicalType" in node or name.endswith("timestamp-nanos")):
        return None
    return f"{name.removeprefix('local-')} {node.get('scale', 0)}"


def writing_plan(schema: AvroSchema) -> Plan | None:
    """Return the plan that writes what `Checks` accepts, or None to use fastavro."""
    try:
        return _writing(schema, schema.root, Checks(schema), {}) if kernels.COMPILED else None
    except _NO_PLAN:
        return None


def limits_plan(schema: AvroSchema) -> Plan | None:
    """Return a plan for `check_limits`, if a few bytes in this schema could overwhelm fastavro.

    fastavro has no limits. It overflows the stack on a deep value of a recursive type, and fills the
    memory with a long array of values that take no bytes.
    """
    records: dict[str, Plan] = {}
    needed = False

    def outline(node: Any) -> Plan:
        nonlocal needed
        node = schema.resolved(node)
        kind = type_of(node)
        plan = _plan("bytes" if kind == "string" else node)
        if kind in RECORDS and (known := records.setdefault(node["name"], plan)) is not plan:
            # A known record without parts is still being outlined, so it is recursive. Such schemas
            # are common, and checking them uncompiled would slow real programs down.
            needed |= kernels.COMPILED and not known.parts
            return known
        plan.parts = [outline(each) for each in _inner_types(node)]
        if plan.kind in (avro.RECORD, avro.ARRAY):
            needed |= all(p.kind in (avro.NULL, avro.FIXED) and not p.size for p in plan.parts)
        return plan

    try:
        plan = outline(schema.root)
    except _NO_PLAN:
        return None
    return plan if needed else None


def _plan(node: Any) -> Plan:
    """Return a plan with what a resolved type says of itself, but without its inner types."""
    kind, ready, size = _TYPES[type_of(node)]
    plan = Plan(kind)
    plan.ready, plan.size = ready, node["size"] if kind == avro.FIXED else size
    if kind == avro.ENUM:
        plan.names = list(node["symbols"])
    elif kind == avro.RECORD:
        plan.names = [field["name"] for field in node["fields"]]
    elif isinstance(node, dict) and "logicalType" in node:
        plan.logical = f"{node['type']}-{node['logicalType']}"
    return plan


def _inner_types(node: Any) -> list[Any]:
    kind = type_of(node)
    if kind in RECORDS:
        return [field["type"] for field in node["fields"]]
    return node if kind == "union" else [node[_INNER[kind]]] if kind in _INNER else []


def _name_fields(plan: Plan, names: list[str | None]) -> None:
    plan.names, plan.blank = names, {name: None for name in names if name is not None}


def _is_builtin(conversion: object) -> bool:
    """Whether a logical type's conversion is fastavro's own. A program may register others."""
    return str(getattr(conversion, "__module__", "")).startswith("fastavro.")


class _Reading:
    """Resolves a writer's types against a reader's. Where they conflict, the plan refuses."""

    def __init__(
        self, writer: AvroSchema, reader: AvroSchema | None, named: bool, lenient: bool
    ) -> None:
        self._writer, self._reader = writer, reader or writer
        self._wanted, self._named, self._lenient = reader and reader.root, named, lenient
        self._records: dict[tuple[str, str | None, str], Plan] = {}
        self.departs = False
        """Whether any plan built so far would return a different value than fastavro."""

    def root(self) -> Plan:
        return self.plan(self._writer.root, self._wanted, type_of(self._writer.root))

    def plan(self, written: Any, wanted: Any, name: str = "") -> Plan:
        """`wanted` is None without a reader's schema. `name` is for the `Named` of a record."""
        node = self._writer.resolved(written)
        kind, plan = type_of(node), _plan(node)
        if kind == "union":
            for branch in node:
                label = self.match(branch, wanted) if isinstance(wanted, list) else branch
                plan.parts.append(self.plan(branch, wanted, type_of(label)))
            return plan
        if wanted is not None:
            wanted = self._reader.resolved(self.match(written, wanted))
            if type_of(wanted) != kind and (kind, type_of(wanted)) not in _PROMOTIONS:
                return Plan(avro.REFUSED)
            plan.convert = _PROMOTIONS.get((kind, type_of(wanted)))
        if kind in RECORDS:
            key = (node["name"], wanted and wanted["name"], name if self._named else "")
            if self._records.setdefault(key, plan) is plan:
                plan.convert = partial(Named, name) if key[2] else None
                self._add_fields(plan, node, wanted)
            return self._records[key]
        if kind in _INNER:
            plan.parts = [self.plan(node[_INNER[kind]], wanted and wanted[_INNER[kind]])]
        elif kind == "enum" and wanted:
            known, default = set(wanted["symbols"]), wanted.get("default")
            plan.names = [each if each in known else default for each in plan.names]
        elif kind != "enum":
            self._add_logical(plan, node, wanted or node)
        return plan

    def match(self, written: Any, wanted: Any) -> Any:
        """Return `wanted`, or the branch of it, that reads `written`. Otherwise None."""
        branches = wanted if isinstance(wanted, list) else [wanted]
        able = [each for each in branches if self._can_read(written, each)]
        same = [each for each in able if type_of(each) == type_of(written)]
        self.departs |= bool(same) and same[0] is not able[0]
        return next(iter(same or able), None)

    def _can_read(self, written: Any, wanted: Any) -> bool:
        if isinstance(written, list) or isinstance(wanted, list):
            return True
        ours, theirs = self._writer.resolved(written), self._reader.resolved(wanted)
        if ours is not written and theirs is not wanted:
            short, aliases = written.rpartition(".")[2], theirs.get("aliases", ())
            same = short == wanted.rpartition(".")[2] or written in aliases or short in aliases
            return same and ours.get("size") == theirs.get("size")
        kinds = (type_of(ours), type_of(theirs))
        if kinds[0] == kinds[1] and (inner := _INNER.get(kinds[0])):
            # Java reads an empty collection, whatever its items would be.
            self.departs = not self._can_read(ours[inner], theirs[inner]) or self.departs
        return kinds[0] == kinds[1] or kinds in _PROMOTIONS

    def _add_fields(self, plan: Plan, written: Any, wanted: Any) -> None:
        left = {field["name"]: field for field in (wanted or written)["fields"]}
        known = {alias: f for f in left.values() for alias in f.get("aliases", ())} | left
        names = []
        for field in written["fields"]:
            own = known.get(field["name"])
            names.append(own and own["name"])
            plan.parts.append(self.plan(field["type"], wanted and own and own["type"]))
            if own and not left.pop(own["name"], None):
                plan.kind = avro.REFUSED
        for name, field in left.items():
            default = Plan(avro.NULL if "value" in field else avro.REFUSED)
            if field.get("value") is not None:
                default.convert = partial(_default, field["value"], self._named)
            names.append(name)
            plan.parts.append(default)
        _name_fields(plan, names)

    def _add_logical(self, plan: Plan, written: Any, wanted: Any) -> None:
        units = unit_of(written), unit_of(wanted)
        if units[0] != units[1] and units[0] in _NANOS and units[1] in _NANOS:
            plan.convert = partial(_in_unit, written, wanted, *(_NANOS[each] for each in units))
            self.departs = plan.convert_may_fail = True
            return
        scaled = [isinstance(each, dict) and "scale" in each for each in (written, wanted)]
        is_decimal = scaled[1] or (scaled[0] and type_of(wanted) == "string")
        node = written if is_decimal or (all(units) and units[0] != units[1]) else wanted
        logical, promotion = _plan(node).logical, plan.convert
        promote = plan.convert = None if node is written else promotion
        self.departs |= logical != plan.logical or promote is not promotion
        read = fastavro.read.LOGICAL_READERS.get(logical)
        if logical in _TIMES and _is_builtin(read):
            (first, end), count = _TIMES[logical]
            plan.convert = read
            if not self._lenient:
                plan.low, plan.high = first * count, end * count - 1
        elif logical:
            convert = partial(_converted, promote, read, node)
            is_plain = _is_builtin(read) and not promote
            plan.convert = partial(read, writer_schema=node) if is_plain else convert
            plan.convert_may_fail = node["logicalType"] != "decimal"
        if is_decimal and type_of(written) == "string":
            plan.convert = partial(_or_as_stored, _decimal)
        elif is_decimal and type_of(wanted) == "string":
            plan.convert = partial(_decimal_text, read, node)
        if plan.convert and (self._lenient or (logical == "string-uuid" and not plan.logical)):
            plan.convert = partial(_or_as_stored, plan.convert)


def _converted(promote: Any, read: Any, node: Any, value: object) -> object:
    return read(promote(value) if promote else value, node, None)


def _in_unit(written: Any, wanted: Any, nanos: int, wanted_nanos: int, number: int) -> object:
    converted, rest = divmod(number * nanos, wanted_nanos)
    node, number = (written, number) if rest else (wanted, converted)
    if read := fastavro.read.LOGICAL_READERS.get(_plan(node).logical):
        return read(number, node, None)
    if rest:  # Python has no class for this time, and a bare number would count in the wrong unit.
        raise ValueError("the time has nanoseconds; read it as timestamp-nanos")
    return number


def _decimal(text: str) -> object:
    return number if (number := Decimal(text)).is_finite() else text


def _decimal_text(read: Any, node: Any, stored: bytes) -> str:
    return format(read(stored, node, None), "f")


def _or_as_stored(convert: Callable[[Any], object], value: object) -> object:
    with suppress(ValueError, ArithmeticError):
        return convert(value)
    return value


def _default(value: object, named: bool, _nothing: None) -> object:
    return copied(value, named)


def _writing(schema: AvroSchema, node: Any, checks: Checks, records: dict[str, Plan]) -> Plan:
    node = schema.resolved(node)
    kind, plan = type_of(node), _plan(node)
    if kind in RECORDS:
        if (known := records.setdefault(node["name"], plan)) is not plan:
            return known
        plan.defaults = [field.get("value", avro.ABSENT) for field in node["fields"]]
    elif kind == "union":
        names = [type_of(each) for each in node]
        plan.names = list(names)
        plan.indexes = {short: names.index(full) for short, full in branch_names(node).items()}
        plan.null = names.index("null") if "null" in names else -1
        plan.choose = checks.check(node) if len(set(names) - {"null"}) > 1 else None
    elif kind == "enum":
        plan.indexes = {symbol: at for at, symbol in enumerate(node["symbols"])}
    elif kind == "int":
        plan.low, plan.high = -(1 << 31), (1 << 31) - 1
    plan.parts = [_writing(schema, each, checks, records) for each in _inner_types(node)]
    if plan.ready is not None:
        check = checks.check(node)
        plan.convert = (lambda value: float(check(value))) if plan.ready is float else check
    if plan.logical.endswith("uuid"):
        plan.ready = None
    is_custom = plan.logical and not _is_builtin(fastavro.write.LOGICAL_WRITERS.get(plan.logical))
    if is_custom or len(set(plan.names)) < len(plan.names):
        plan.kind = avro.REFUSED
    return plan

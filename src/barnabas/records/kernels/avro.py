"""Reads and writes Avro's binary encoding by a `Plan`, which is made once for each schema.

A plan handles only what it is sure of. For anything else, valid or not, it raises `ValueError`. The
caller then gives the same record to fastavro, which decides its value or its error.
`serialization/avro_plans.py` makes the plans, and says where they differ from fastavro.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, final

from librt.strings import BytesWriter, read_f32_le, read_f64_le, write_f32_le, write_f64_le

from barnabas.records.kernels.encoding import write_field, write_varint

if TYPE_CHECKING:
    from mypy_extensions import i64

STRING: Final = 0
INTEGER: Final = 1
UNION: Final = 2
NULL: Final = 3
RECORD: Final = 4
DOUBLE: Final = 5
BOOLEAN: Final = 6
BYTES: Final = 7
ENUM: Final = 8
FLOAT: Final = 9
FIXED: Final = 10
ARRAY: Final = 11
MAP: Final = 12
REFUSED: Final = 13
"""The kind of a plan that leaves every value to fastavro."""

MAX_DEPTH: Final = 4_000
"""The most records, arrays and maps that are read within one another. The stack is finite."""
MAX_EMPTY: Final = 1_000_000
"""The limit on values that take no bytes, such as nulls in an array. Without it, a tiny record
could fill the memory.
"""
_MAX_WRITTEN_DEPTH: Final = 100
_MAX_FLOAT: Final = 3.4028234e38
ABSENT: Final = object()
"""Stands for the default of a field that has none."""


@final
class Plan:
    """How one type of a schema is read or written. Once it is complete, threads can share it."""

    def __init__(self, kind: i64) -> None:
        self.kind: i64 = kind
        self.parts: list[Plan] = []
        """The fields of a record, the branches of a union, or the one type of a collection."""
        self.names: list[str | None] = []
        """The names of fields or symbols. None marks a field to skip, or a symbol to refuse."""
        self.low: i64 = -(1 << 63)
        self.high: i64 = (1 << 63) - 1
        self.size: i64 = 0
        self.logical = ""
        """The logical type as fastavro names it, such as `int-date`."""
        self.convert: Callable[[Any], object] | None = None
        """Applied to a value after it is read, or before it is written."""

        # These are used only for reading.
        self.blank: dict[str, object] = {}
        """Has the keys of a record. Copying it is cheaper than growing a new dict."""
        self.convert_may_fail = False
        """Whether a value has to be converted even if it is skipped, in order to check it."""

        # These are used only for writing.
        self.ready: object = None
        """The class of the values that need no `convert`."""
        self.indexes: dict[str, int] = {}
        """The position of each symbol or branch, by its name."""
        self.choose: Callable[[Any], object] | None = None
        """Returns (branch's name, value) for a union with several branches besides null."""
        self.null: i64 = -1
        self.defaults: list[object] = []
        self.null_takes_default = False

    def read(self, data: bytes, start: i64) -> Any:
        """Return the value that fills `data` from `start` to its end."""
        source = _Source(data, start)
        try:
            value = source.read(self)
        except Exception as error:
            raise ValueError("left to fastavro") from error
        source.finish()
        return value

    def check_limits(self, data: bytes) -> None:
        """Raise `ValueError` unless a reader without limits can safely be given `data`."""
        try:
            _Source(data, 0).skip(self)
        except IndexError:
            # The data is truncated or names no valid branch. Any reader stops there with an error.
            return

    def write(self, head: bytes, value: object) -> bytes:
        """Return `head`, followed by the encoded value."""
        out = BytesWriter()
        out.write(head)
        try:
            _write(out, self, value, 0)
        except Exception as error:
            raise ValueError("left to fastavro") from error
        return out.getvalue()


@final
class _Source:
    """A position in one encoded value. Reading past its end raises `IndexError`."""

    def __init__(self, data: bytes, at: i64) -> None:
        self.data = data
        self.at: i64 = at
        self.depth: i64 = 0
        self.empty: i64 = 0

    def finish(self) -> None:
        if self.at != len(self.data):
            raise ValueError("extra bytes follow the record")

    def number(self) -> i64:
        """Read a zig-zag varint. The sign is kept apart, so that the rest fits in 63 bits."""
        data, at = self.data, self.at
        byte: i64 = data[at]
        negative = byte & 1
        number = (byte & 127) >> 1
        shift: i64 = 6
        while byte & 128:
            at += 1
            byte = data[at]
            if shift == 62 and byte > 1:
                raise ValueError("the record has a number of more than 64 bits")
            number |= (byte & 127) << shift
            shift += 7
        self.at = at + 1
        return ~number if negative else number

    def integer(self, plan: Plan) -> i64:
        number = self.number()
        if number < plan.low or number > plan.high:
            raise ValueError("the record has a number outside the range of its type")
        return number

    def index(self, count: i64) -> i64:
        number = self.number()
        if number >= count or number < -count:
            raise IndexError
        if number < 0:
            raise ValueError("the record has a negative index")
        return number

    def advance(self, size: i64) -> i64:
        """Step over `size` bytes, and return where they begin."""
        start = self.at
        end: i64 = len(self.data)
        if size < 0 or size > end - start:
            raise IndexError
        self.at = start + size
        return start

    def take(self, size: i64) -> bytes:
        start = self.advance(size)
        return self.data[start : self.at]

    def block(self) -> i64:
        """Return the number of items in the next block of a collection."""
        count = self.number()
        if count >= 0:
            return count
        self.number()  # A negative count is followed by the block's size in bytes.
        return -count if count > -(1 << 60) else 1 << 60

    def enter(self) -> None:
        self.depth += 1
        if self.depth > MAX_DEPTH:
            raise ValueError(f"the record is nested more than {MAX_DEPTH} levels deep")

    def count_empty(self, count: i64) -> None:
        # A number from the record is checked before it is added, because compiled sums wrap around.
        if count > MAX_EMPTY - self.empty:
            raise ValueError(f"the record has more than {MAX_EMPTY} values that take no bytes")
        self.empty += count

    def read(self, plan: Plan) -> object:
        kind = plan.kind
        value: object
        if kind == STRING:
            value = self.take(self.number()).decode()
        elif kind == INTEGER:
            value = self.integer(plan)
        elif kind == UNION:
            value = self.read(plan.parts[self.index(len(plan.parts))])
        elif kind == NULL:
            value = None
        elif kind == RECORD:
            value = self.record(plan, plan.blank.copy())
        elif kind == DOUBLE:
            value = read_f64_le(self.data, self.advance(8))
        elif kind == BOOLEAN:
            value = self.data[self.advance(1)] != 0
        elif kind == BYTES:
            value = self.take(self.number())
        elif kind == ENUM:
            value = plan.names[self.index(len(plan.names))]
            if value is None:
                raise ValueError("the reader lacks the symbol")
        elif kind == FLOAT:
            value = read_f32_le(self.data, self.advance(4))
        elif kind == FIXED:
            value = self.take(plan.size)
        elif kind == ARRAY:
            value = self.array(plan.parts[0], [])
        elif kind == MAP:
            value = self.map(plan.parts[0])
        else:
            raise ValueError("no plan for this type")
        convert = plan.convert
        return value if convert is None else convert(value)

    def skip(self, plan: Plan) -> None:
        """Check a value as `read` does, but build as little of it as possible."""
        kind = plan.kind
        if plan.convert_may_fail:
            self.read(plan)
        elif kind == STRING:
            data = self.data
            start = self.advance(self.number())
            for at in range(start, self.at):
                byte: i64 = data[at]
                if byte & 128:
                    data[at : self.at].decode()
                    break
        elif kind == INTEGER:
            self.integer(plan)
        elif kind == UNION:
            self.skip(plan.parts[self.index(len(plan.parts))])
        elif kind == RECORD:
            self.record(plan, None)
        elif kind == BYTES:
            self.advance(self.number())
        elif kind == ARRAY:
            self.array(plan.parts[0], None)
        elif plan.size:
            self.advance(plan.size)
        else:
            self.read(plan)

    def record(self, plan: Plan, fields: dict[str, object] | None) -> object:
        self.enter()
        start, names = self.at, plan.names
        for at, part in enumerate(plan.parts):
            name = names[at]
            if fields is None or name is None:
                self.skip(part)
            else:
                fields[name] = self.read(part)
        if self.at == start:
            self.count_empty(len(names))
        self.depth -= 1
        return fields

    def array(self, item: Plan, items: list[object] | None) -> object:
        self.enter()
        while count := self.block():
            start = self.at
            for done in range(count):
                if items is None:
                    self.skip(item)
                else:
                    items.append(self.read(item))
                # If the first item takes no bytes, neither do the others. Count them all now.
                if done == 0 and self.at == start:
                    self.count_empty(count)
        self.depth -= 1
        return items

    def map(self, item: Plan) -> object:
        self.enter()
        entries: dict[str, object] = {}
        while count := self.block():
            for _ in range(count):
                key = self.take(self.number()).decode()
                entries[key] = self.read(item)
        self.depth -= 1
        return entries


def _write(out: BytesWriter, plan: Plan, value: object, depth: i64) -> None:
    kind, convert = plan.kind, plan.convert
    if convert is not None and type(value) is not plan.ready:
        value = convert(value)
    if kind == STRING and isinstance(value, str):
        write_field(out, value.encode())
    elif kind == INTEGER and isinstance(value, int):
        number: i64 = value
        if number < plan.low or number > plan.high:
            raise ValueError("out of range")
        write_varint(out, number)
    elif kind == UNION:
        _write_union(out, plan, value, depth)
    elif kind == RECORD and isinstance(value, dict) and depth < _MAX_WRITTEN_DEPTH:
        _write_record(out, plan, value, depth + 1)
    elif kind == DOUBLE and isinstance(value, float):
        write_f64_le(out, value)
    elif kind == BOOLEAN and isinstance(value, bool):
        out.write(b"\1" if value else b"\0")
    elif kind == BYTES and isinstance(value, bytes):
        write_field(out, value)
    elif kind == ENUM and isinstance(value, str):
        write_varint(out, plan.indexes[value])
    elif kind == FLOAT and isinstance(value, float) and not abs(value) > _MAX_FLOAT:
        write_f32_le(out, value)
    elif kind == FIXED and isinstance(value, bytes) and len(value) == plan.size:
        out.write(value)
    elif kind == ARRAY and type(value) is list:
        _write_array(out, plan.parts[0], value, depth + 1)
    elif kind == MAP and isinstance(value, dict):
        _write_map(out, plan.parts[0], value, depth + 1)
    elif kind != NULL or value is not None:
        raise ValueError("not of the plan's type")


def _write_union(out: BytesWriter, plan: Plan, value: Any, depth: i64) -> None:
    if value is None and plan.null >= 0:
        write_varint(out, plan.null)
        return
    index: i64 = 1 if plan.null == 0 else 0
    choose = plan.choose
    if plan.indexes and type(value) is tuple:
        name, value = value
        index = plan.indexes[name]
    elif choose is not None:
        pair: Any = choose(value)
        index, value = plan.indexes[pair[0]], pair[1]
    write_varint(out, index)
    _write(out, plan.parts[index], value, depth)


def _write_record(out: BytesWriter, plan: Plan, fields: dict[Any, object], depth: i64) -> None:
    unused: i64 = len(fields)
    for at, part in enumerate(plan.parts):
        value = fields.get(plan.names[at], ABSENT)
        if value is not ABSENT:
            unused -= 1
        if value is ABSENT or (value is None and plan.null_takes_default):
            value = plan.defaults[at]
        _write(out, part, value, depth)
    if unused:
        raise ValueError("a field is not in the schema")


def _write_array(out: BytesWriter, item: Plan, items: list[object], depth: i64) -> None:
    # Another thread may change the list during a conversion, and the count must stay true.
    items = items.copy()
    if items:
        write_varint(out, len(items))
    for each in items:
        _write(out, item, each, depth)
    write_varint(out, 0)


def _write_map(out: BytesWriter, item: Plan, entries: dict[str, object], depth: i64) -> None:
    if entries:
        write_varint(out, len(entries))
    for key, each in entries.items():
        write_field(out, key.encode())
        _write(out, item, each, depth)
    write_varint(out, 0)

"""The kernels in each form that exists here, and a naive decoder to hold them against."""

import struct
from collections.abc import Callable
from importlib import import_module
from importlib.util import module_from_spec, spec_from_file_location
from io import BytesIO
from itertools import accumulate
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from barnabas.records import kernels
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import Headers


class Form(NamedTuple):
    """The modules of one form."""

    decoding: ModuleType
    encoding: ModuleType
    hashing: ModuleType
    checking: ModuleType


def _from_source(name: str) -> ModuleType:
    spec = spec_from_file_location(name, Path(kernels.__file__).with_name(f"{name}.py"))
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


RUNNING = Form(*(import_module(f"{kernels.__name__}.{name}") for name in Form._fields))
FORMS = [RUNNING]
if kernels.COMPILED:
    FORMS.append(Form(*map(_from_source, Form._fields)))
    vars(FORMS[1].encoding)["Cursor"] = FORMS[1].decoding.Cursor
    vars(FORMS[1].checking)["check_records"] = FORMS[1].decoding.check_records


class Row(NamedTuple):
    """A record as it is stored."""

    offset_delta: int
    timestamp_delta: int
    key: bytes | None
    value: bytes | None
    headers: Headers


def _take(stream: BytesIO, size: int) -> bytes:
    found = stream.read(size)
    if len(found) != size:
        raise CorruptRecord("cut off")
    return found


def _number(stream: BytesIO, bits: int = 32) -> int:
    raw = 0
    for shift in range(0, bits, 7):
        (byte,) = _take(stream, 1)
        raw += byte % 128 * 2**shift
        if byte < 128 and raw < 2**bits:
            return -(raw + 1) // 2 if raw % 2 else raw // 2
    raise CorruptRecord("too many bits")


def _field(stream: BytesIO) -> bytes | None:
    size = _number(stream)
    return None if size < 0 else _take(stream, size)


def naive_decode(data: bytes, count: int) -> list[Row]:
    """The format as Kafka's documentation has it. Raises `CorruptRecord`."""
    batch, rows = BytesIO(data), []
    for _ in range(count):
        record = BytesIO(_field(batch) or b"")
        _take(record, 1)
        time, offset = _number(record, 64), _number(record)
        key, value, header_count = _field(record), _field(record), _number(record)
        headers = []
        for _ in range(header_count):
            if (name := _field(record)) is None:
                raise CorruptRecord("a header without a name")
            headers.append((name.decode(errors="replace"), _field(record)))
        if header_count < 0 or record.read():
            raise CorruptRecord("wrong length")
        rows.append(Row(offset, time, key, value, tuple(headers)))
    if count < 0 or batch.read():
        raise CorruptRecord("wrong count")
    return rows


def _results(form: Form, data: bytes, count: int) -> list[Any]:
    """What each reading kernel returns, or its error."""

    def decode() -> list[Row]:
        cursor = form.decoding.Cursor(data, count)
        columns = form.decoding.decode_next(cursor, count)
        cursor.finish()
        return list(map(Row, *columns))

    calls: list[Callable[[], object]] = [
        decode,
        lambda: form.decoding.check_records(data, count),
        lambda: form.decoding.decode_keys(data, count),
        lambda: form.decoding.all_start_with(data, count, False, (b"\0", b"va"), "h"),
        lambda: form.encoding.renumber(data, count, False),
        lambda: form.decoding.decode_packed(data, count, False),
    ]
    results: list[object] = []
    for call in calls:
        try:
            results.append(call())
        except CorruptRecord as error:
            results.append(f"refused: {error}")
    return results


def assert_readers_agree(data: bytes, count: int) -> bool:
    """All forms return the same, errors included, and that is what the naive decoder finds.

    Returns whether the records are well formed.
    """
    first, *others = (_results(form, data, count) for form in FORMS)
    assert all(each == first for each in others)
    decoded, checked, keys, prefixed, renumbered, packed = first
    try:
        rows = naive_decode(data, count)
    except CorruptRecord:
        assert str(decoded).startswith("refused")
        assert checked == packed == decoded
        assert prefixed is not True
        return False
    offsets, times = [row.offset_delta for row in rows], [row.timestamp_delta for row in rows]
    assert decoded == rows
    assert checked == (
        min(times, default=0),
        max(times, default=0),
        offsets == list(range(count)),
        all(row.key is not None for row in rows),
    )
    assert keys[:3] == ([row.key for row in rows], offsets, times)
    assert keys[4] == [index for index, row in enumerate(rows) if row.value is None]
    named = [(dict(row.headers).get("h"), row.value) for row in rows if row.value is not None]
    starts = [value if given is None else given for given, value in named]
    assert prefixed == all(each.startswith((b"\0", b"va")) for each in starts)
    values = [row.value or b"" for row in rows]
    nulls = bytes(row.value is None for row in rows)
    ends = struct.pack(f"<{count + 1}q", 0, *accumulate(map(len, values)))
    assert packed == (b"".join(values), ends, nulls if any(nulls) else None)
    in_order = [row._replace(offset_delta=index) for index, row in enumerate(rows)]
    assert naive_decode(renumbered, count) == in_order
    return True

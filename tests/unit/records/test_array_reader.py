"""What numpy reads of a batch is what is read one by one; what one refuses, the other does, too."""

from __future__ import annotations

import operator
from random import Random

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from barnabas.records.array_reader import (
    Arrays,
    Payloads,
    decode_arrays,
    decode_together,
    find_records,
)
from barnabas.records.column_builder import encode_columns
from barnabas.records.record import Columns, CorruptRecord, Headers, decode_columns

SIZES = st.one_of(
    st.integers(-1, 5), st.integers(60, 70), st.integers(8_180, 8_200), st.integers(9_990, 10_001)
)
TIMES = st.sampled_from((0, 1, -70, 9_000, -3_000_000, 1 << 40, (1 << 63) - 1, -(1 << 63)))
HEADERS: list[Headers] = [(), (), (("a", b"1"),), (("a", None), ("é", b"x" * 200))]
RECORDS = st.lists(
    st.tuples(SIZES, SIZES, TIMES, st.sampled_from(HEADERS)), min_size=1, max_size=80
)


def encoded(records: list[tuple[int, int, int, Headers]], first: int = 0) -> bytes:
    """Records with keys and values of these sizes, -1 for null."""
    chance = Random(len(records))
    keys = [None if size < 0 else chance.randbytes(size) for size, _, _, _ in records]
    values = [None if size < 0 else chance.randbytes(size) for _, size, _, _ in records]
    times = [] if first else [(index, each[2]) for index, each in enumerate(records)][1:]
    headers, runs = [each[3] for each in records], [(0, 0), *times]
    return b"".join(encode_columns(values, keys, headers, runs, nulls=True, first=first))


def lists(arrays: Arrays) -> Columns:
    """The same as columns of Python objects."""
    count = len(arrays.offset_deltas)
    return Columns(
        arrays.offset_deltas.tolist(),
        arrays.timestamp_deltas.tolist(),
        arrays.keys.strings(arrays.data),
        arrays.values.strings(arrays.data),
        [()] * count if arrays.headers is None else arrays.headers,
    )


def outcome(data: bytes, count: int) -> tuple[Columns | None, Columns | None]:
    """What both make of the bytes; None where they are refused."""
    found: list[Columns | None] = []
    for read in (decode_columns, lambda data, count: lists(decode_arrays(data, count))):
        try:
            found.append(read(data, count))
        except CorruptRecord:
            found.append(None)
    return found[0], found[1]


@given(RECORDS, st.sampled_from((0, 60, 8_190, 1 << 21, (1 << 31) - 100)))
def test_arrays_are_what_lists_are(
    records: list[tuple[int, int, int, Headers]], first: int
) -> None:
    data = encoded(records, first)
    expected, found = outcome(data, len(records))
    assert expected is not None
    assert found == expected


@given(RECORDS, st.integers(0, 1 << 30), st.integers(0, 255), st.integers(-1, 1))
@example([(0, 0, 0, ())], 5, 0x80, 0)
def test_damaged_records_are_refused_as_one_by_one(
    records: list[tuple[int, int, int, Headers]], place: int, byte: int, more: int
) -> None:
    data = bytearray(encoded(records))
    data[place % len(data)] = byte
    expected, found = outcome(bytes(data), len(records) + more)
    assert found == expected


@given(st.binary(min_size=7, max_size=100), st.integers(1, 14))
def test_noise_is_refused_as_one_by_one(data: bytes, count: int) -> None:
    expected, found = outcome(data, count)
    assert found == expected


@pytest.mark.parametrize("size", [0xFFFFFFFE, 0x1_0000_0000, 1 << 34])
def test_a_length_beyond_all_bytes(size: int) -> None:
    raw, rest = b"", size
    while rest > 127:
        raw, rest = raw + bytes([rest & 127 | 128]), rest >> 7
    assert outcome(bytes([40, 0, 0, 0, 1]) + raw + bytes([rest]) + bytes(30), 1) == (None, None)


def test_no_record_is_counted_to_another_batch() -> None:
    two = encoded([(1, 1, 0, ())] * 2)
    long = encoded([(1, 30, 0, ())])
    data = memoryview(two + long)
    assert find_records(data, 0, len(two), 2).ends == [len(two) // 2, len(two)]
    for count in (1, 3):
        with pytest.raises(CorruptRecord):
            find_records(data, 0, len(two), count)
    with pytest.raises(CorruptRecord):  # what looks like a long record stands behind it
        find_records(memoryview(long + b"\xff\xff\x01"), 0, len(long), 2)


@given(st.lists(st.tuples(st.binary(max_size=70), RECORDS), min_size=1, max_size=3))
def test_what_lies_between_batches_is_passed_over(
    batches: list[tuple[bytes, list[tuple[int, int, int, Headers]]]],
) -> None:
    data, spans, expected = b"", [], Columns([], [], [], [], [])
    for between, records in batches:
        payload = encoded(records)
        data += between + payload
        spans.append((len(data) - len(payload), len(data), len(records)))
        alone = decode_columns(payload, len(records))
        expected = Columns._make(map(operator.add, expected, alone))
    view = memoryview(data)
    places = [find_records(view, *span) for span in spans]
    assert lists(decode_together(Payloads(view, places))) == expected


@pytest.mark.parametrize("size", [60, 61, 62, 63])
def test_a_value_that_reaches_beyond_its_record(size: int) -> None:
    """Into bytes that look like headers, or like none."""
    short = bytes([14, 0, 0, 0, 1, 2 * size, 0, 0])
    data = short + encoded([(-1, 70, 0, HEADERS[2])])
    assert outcome(data, 2) == (None, None)


@given(RECORDS)
def test_strings_are_joined_without_gaps(records: list[tuple[int, int, int, Headers]]) -> None:
    arrays = decode_arrays(encoded(records), len(records))
    values = arrays.values.strings(arrays.data)
    data, places = arrays.values.joined(arrays.data)
    assert data.tobytes() == b"".join(value or b"" for value in values)
    sizes = [len(value or b"") for value in values]
    assert (places[1:] - places[:-1]).tolist() == sizes
    assert places[0] == 0

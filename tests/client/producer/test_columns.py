"""Each kind of column gives the lists that it holds, and a bad one is refused before any is sent."""

from array import array
from datetime import date
from itertools import accumulate
from random import Random
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from barnabas.client.cluster import Cluster
from barnabas.client.column import Column
from barnabas.client.config import ProducerConfig
from barnabas.client.errors import RecordTooLarge
from barnabas.client.producer.columns import ColumnRows
from barnabas.client.producer.rows import CHUNK_BYTES, CHUNK_RECORDS, checked
from barnabas.client.producer.sender import Sender
from barnabas.client.producer.validation import checked_headers
from tests.client.fake_node import FakeNode
from tests.client.simulated import play

TIME = 1_700_000_000_000
MOST = 1 << 20
MANY = 2 * CHUNK_RECORDS + 5


def column(strings: list[bytes | None], code: str = "q") -> Column:
    """Strings that begin somewhere in their buffer."""
    ends = array(code, accumulate((len(each or b"") for each in strings), initial=3))
    nulls = bytes(each is None for each in strings) if None in strings else None
    return Column(b"..." + b"".join(filter(None, strings)) + b"rest", ends, nulls)


def lists(
    values: object, keys: object = None, times: object = TIME, headers: object = None
) -> dict[str, list[Any]]:
    found: dict[str, list[Any]] = {"values": [], "keys": [], "timestamps": [], "headers": []}
    for rows in ColumnRows(values, keys, times, headers, MOST).parts():
        for name, elements in found.items():
            if isinstance(part := getattr(rows.lists, name), list):
                elements += part
    return found


KINDS = {
    "32 bits": lambda strings: column(strings, "i"),
    "64 bits": column,
    "tuple": tuple,
    "objects": lambda strings: np.array(strings, object),
    "Arrow": lambda strings: pa.array([None, *strings], pa.binary())[1:],
    "chunks": lambda strings: pa.chunked_array([strings[:7], strings[7:]], pa.binary()),
    "one chunk": lambda strings: pa.chunked_array([[b"x", *strings]], pa.binary())[1:],
    "dictionary": lambda strings: pa.array(strings, pa.binary()).dictionary_encode(),
}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("count", [0, 1, MANY])
def test_columns_stay_in_step(kind: str, count: int, seed: int) -> None:
    chance = Random(seed)
    values: list[bytes | None] = [chance.randbytes(chance.randrange(20)) for _ in range(count)]
    keys = [chance.choice((None, b"", b"%d" % n)) for n in range(count)]
    times = [TIME - n for n in range(count)]
    headers = [(("n", key),) if key else () for key in keys]
    found = lists(KINDS[kind](values), KINDS[kind](keys), np.array(times, np.int64), headers)
    assert found == {"values": values, "keys": keys, "timestamps": times, "headers": headers}


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (np.array([b"abc", b"", b"\0x\0\0"], dtype="S8"), [b"abc", b"", b"\0x"]),
        (np.array([b"a", b"bc", b"def", b"g"])[::2], [b"a", b"def"]),
        (np.array([b"ab\0", b"xyz"], dtype="V3"), [b"ab\0", b"xyz"]),
        (np.arange(4, dtype=np.uint8).reshape(2, 2), [b"\0\1", b"\2\3"]),
        (np.arange(8, dtype=np.uint8).reshape(2, 4)[:, ::2], [b"\0\2", b"\4\6"]),
        (np.asfortranarray(np.arange(4, dtype=np.uint8).reshape(2, 2)), [b"\0\1", b"\2\3"]),
        (np.zeros((2, 0), np.uint8), [b"", b""]),
        (pa.nulls(2), [None, None]),
        (pa.array([b"", b""]), [b"", b""]),
    ],
)
def test_other_buffer_layouts_give_the_same_values(
    values: object, expected: list[bytes | None]
) -> None:
    assert lists(values)["values"] == expected


@pytest.mark.parametrize(
    "times",
    [
        array("q", [86_400_000, 0]),
        np.array([1, 7, 0], "datetime64[D]")[::2],
        np.array([86_400_000, 0], ">u8"),
        pa.array([5, 86_400_000, 0, 5])[1:3],
        pa.chunked_array([[date(1970, 1, 2)], [date(1970, 1, 1)]]),
    ],
)
def test_times_are_milliseconds(times: object) -> None:
    assert lists([b"a", b"b"], None, times)["timestamps"] == [86_400_000, 0]


GOOD = column([b"ab", b"c"])
BACK = Column(b"a", array("q", [0] * MANY + [1, 0, 1]))


@pytest.mark.parametrize(
    ("values", "keys", "times", "what"),
    [
        (BACK, None, TIME, "offsets go back"),
        (Column(b"abc", array("q", [0, 9])), None, TIME, "offsets 0 to 9"),
        (Column(b"abc", array("q", [-1, 2])), None, TIME, "offsets -1 to 2"),
        (Column(b"abc", array("q", [0, 1, 2]), b"\0"), None, TIME, "2 strings and 1 nulls"),
        (Column(b"", array("d", [0.0])), None, TIME, "integers"),
        ("text", None, TIME, "not a column"),
        ([b""] * MANY + ["text"], None, TIME, "expected bytes or None, not str"),
        (GOOD, column([b"k"]), TIME, "2 values and 1 keys"),
        (GOOD, None, np.array([1]), "2 values and 1 timestamps"),
        (GOOD, None, np.array([1, -5]), "-5 ms is not a valid timestamp"),
        (GOOD, None, -5, "-5 ms is not a valid timestamp"),
        (GOOD, None, np.array([1, 1 << 63], dtype=np.uint64), "is not a valid timestamp"),
    ],
)
def test_bad_columns_are_refused_at_once(
    values: object, keys: object, times: object, what: str
) -> None:
    with pytest.raises((TypeError, ValueError), match=what):
        ColumnRows(values, keys, times, None, MOST)


def test_the_size_limit_applies_to_each_record() -> None:
    half = bytes(MOST // 2)
    ColumnRows(column([half, b""]), column([b"", half]), TIME, None, MOST)
    with pytest.raises(RecordTooLarge):
        ColumnRows(column([half, b""]), column([half, b""]), TIME, None, MOST)
    with pytest.raises(RecordTooLarge):
        ColumnRows(column([half]), None, TIME, [(("h", half),)], MOST)


def test_large_values_are_chunked_into_fewer_rows() -> None:
    parts = ColumnRows(np.zeros((30, CHUNK_BYTES // 10), np.uint8), None, TIME, None, MOST).parts()
    assert [len(rows.lists.values) for rows in parts] == [10] * 3


@pytest.mark.simulated
def test_one_oversized_record_refuses_the_whole_call() -> None:
    values: list[bytes | None] = [b"%d" % n for n in range(5000)]

    async def work(cluster: Cluster, node: FakeNode) -> None:
        async with Sender(cluster, ProducerConfig(max_request_size=5000, linger_ms=1)) as sender:
            with pytest.raises(RecordTooLarge, match="exceeds max"):
                await sender.send_columns("t", column([*values, bytes(5000)]))
            sent = await sender.send_columns("t", column(values), keys=column(values))
            with pytest.raises(RecordTooLarge, match="exceeds max"):
                await sender.send_many("t", [*values, bytes(5000)])
            many = await sender.send_many("t", values, keys=values)
            await sender.flush()
            assert sum(each.records for each in sent.result()) == 5000
            assert sum(each.records for each in many.result()) == 5000
        found = [record for at in range(node.partitions) for record in node.records(at)]
        assert sorted(int(record.value or b"") for record in found) == sorted([*range(5000)] * 2)
        assert all(record.key == record.value for record in found)

    play(work)


def test_changing_the_input_lists_afterwards_does_not_change_the_records() -> None:
    last = bytearray(b"b")
    values: list[Any] = [b"a", last]
    rows = checked(values, values, TIME, None, MOST)
    values[0], last[0] = b"other", 0
    assert rows.lists.values == rows.lists.keys == [b"a", b"b"]


@pytest.mark.parametrize("view", [memoryview(b"x"), memoryview(bytearray(b"x"))])
def test_headers_are_kept_as_bytes(view: memoryview) -> None:
    given = [(("h", b"x"),), (("h", view),), None, ()]
    kept = checked_headers(given)
    given[0] = ()
    assert kept == [(("h", b"x"),), (("h", b"x"),), (), ()]
    assert {type(content) for each in kept for _, content in each} == {bytes}

"""A consumed batch: the same whichever way it was read, as lists, buffers or Arrow."""

from itertools import pairwise

import pyarrow as pa
import pydantic
import pytest

from barnabas.client.column import Column
from barnabas.client.consumer.records import (
    Batch,
    Event,
    next_batch,
)
from barnabas.client.errors import ClientError
from barnabas.client.fetching.runs import Run, find_runs
from barnabas.client.producer.columns import ColumnRows
from barnabas.records.batch import read_header
from barnabas.records.builder import build_batch, rebuild_batch
from barnabas.records.record import Headers, read_records
from tests.support.batches import consumed

TIME = 1_700_000_000_000
COUNT = 160
HEADERS: Headers = (("source", b"web"), ("empty", None))


def fetched(*, nulls: bool = True, first: int = 1_000) -> Run:
    """Records as they come from a node."""
    rows = [
        (
            None if nulls and number % 3 == 0 else b"key %d" % number,
            None if nulls and number % 7 == 0 else b"value" * (number % 40),
            TIME + number % 5,
            HEADERS if number % 10 == 0 else (),
        )
        for number in range(COUNT)
    ]
    data = bytes(build_batch(rows, base_offset=1_000))
    find_runs(runs := [], ("t", 3), data, first, [])
    return runs[0]


def strings(column: Column) -> list[bytes | None]:
    """What stands in the buffers."""
    data, places = bytes(column.data), memoryview(column.offsets).tolist()
    nulls = bytes(len(column)) if column.nulls is None else bytes(column.nulls)
    spans = zip(pairwise(places), nulls, strict=True)
    return [None if null else data[start:end] for (start, end), null in spans]


def read(run: Run) -> Batch:
    return next_batch(run, 1 << 20)[0]


def test_a_batch_exposes_its_fields_as_lists() -> None:
    batch = read(fetched())
    assert len(batch) == COUNT
    assert batch.offsets == list(range(1_000, 1_000 + COUNT))
    assert batch.timestamps[:6] == [TIME, TIME + 1, TIME + 2, TIME + 3, TIME + 4, TIME]
    assert batch.keys[:3] == [None, b"key 1", b"key 2"]
    assert batch.values[:3] == [None, b"value", b"valuevalue"]
    assert batch.headers[:2] == [HEADERS, ()]
    assert batch.events()[1] == ("t", 3, 1_001, TIME + 1, b"key 1", b"value", ())


def test_a_position_inside_a_batch_gets_the_rest() -> None:
    batch = read(fetched(first=1_007))
    assert batch.offsets[0] == 1_007
    assert batch.keys[0] == b"key 7"
    part = batch.cut(2, 4)
    assert (part.offsets, part.keys, part.next_offset) == ([1_009, 1_010], [None, b"key 10"], 1_011)
    assert [event.offset for event in part.events()] == part.offsets
    assert part.headers == [(), HEADERS]


@pytest.mark.parametrize("nulls", [True, False])
def test_buffers_and_lists_hold_the_same_data(nulls: bool) -> None:
    batch = read(fetched(nulls=nulls)).cut(5, COUNT - 5)
    offsets, timestamps, keys, values = batch.buffers()
    assert memoryview(offsets).tolist() == batch.offsets
    assert memoryview(timestamps).tolist() == batch.timestamps
    assert (keys.nulls is None) is not nulls
    assert strings(keys) == batch.keys
    assert strings(values) == batch.values


def test_buffers_can_be_produced_again() -> None:
    batch = read(fetched())
    _, timestamps, keys, values = batch.buffers()
    (rows,) = ColumnRows(values, keys, timestamps, None, 1 << 20).parts()
    sent = rows.lists
    assert (sent.keys, sent.values, sent.timestamps) == (batch.keys, batch.values, batch.timestamps)


def test_a_batch_converts_to_arrow() -> None:
    batch = read(fetched())
    found = batch.to_arrow()
    found.validate(full=True)
    assert found.column("offset").to_pylist() == batch.offsets
    assert found.column("timestamp").cast(pa.int64()).to_pylist() == batch.timestamps
    assert found.column("key").to_pylist() == batch.keys
    assert found.column("value").to_pylist() == batch.values
    assert found.column("topic").to_pylist() == ["t"] * COUNT
    assert found.column("partition").to_pylist() == [3] * COUNT
    headers = found.column("headers").to_pylist()
    assert headers[0] == [{"name": "source", "value": b"web"}, {"name": "empty", "value": None}]
    assert headers[1] == []


def test_batches_of_arrow_make_one_table() -> None:
    plain = read(fetched(nulls=False))
    table = pa.Table.from_batches(
        [read(fetched()).to_arrow(), plain.to_arrow(), plain.cut(3, 3).to_arrow()]
    )
    assert len(table) == 2 * COUNT


def test_damaged_data_is_an_error_at_once() -> None:
    batch = fetched()
    data = bytearray(batch.data)
    data[-1] ^= 1
    with pytest.raises(ClientError, match="CRC"):
        consumed(data)


def test_offsets_removed_by_compaction_are_missing() -> None:
    data = fetched().data
    kept = [read_records(data, limit=1 << 20)[at] for at in (0, 2, 5)]
    assert consumed(rebuild_batch(read_header(data), kept)).offsets == [1_000, 1_002, 1_005]


@pytest.mark.parametrize("value", [b"raw", "text", {"amount": 12.5}, None])
def test_a_bare_event_annotation_takes_any_deserialized_value(value):
    event = Event("sales", 0, 1, TIME, "ann", value, ())
    assert pydantic.TypeAdapter(Event).validate_python(event) == event

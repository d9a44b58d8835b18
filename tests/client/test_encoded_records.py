"""Records that stay bytes until a column is asked for read the same as decoded ones."""

import copy
import pickle
from random import Random

import numpy as np
import pytest

from barnabas.client.consumer.records import Batch
from barnabas.records.batch import assign
from barnabas.records.kernels.assembling import assemble_batch
from barnabas.records.kernels.sending import Content
from barnabas.records.record import Record, join, read_records
from tests.support.batches import consumed


def assert_holds(batch: Batch, records: list[Record]) -> None:
    offsets, times, keys, values, headers = map(list, zip(*records, strict=True))
    assert batch.events() == [("t", 3, *record) for record in records]
    buffers = batch.buffers()
    assert (list(buffers.offsets), list(buffers.timestamps)) == (offsets, times)
    assert [(it.data, it.offsets, it.nulls) for it in buffers[2:]] == [join(keys), join(values)]
    assert (batch.offsets, batch.timestamps, batch.headers) == (offsets, times, headers)
    assert (batch.keys, batch.values) == (keys, values)


@pytest.mark.parametrize("number", range(20))
def test_each_column_event_and_part_is_the_same(number: int, seed: int) -> None:
    chance, content = Random(f"{seed}/{number}"), Content(0)

    def string() -> bytes | None:
        return chance.choice((None, b"", chance.randbytes(chance.randrange(200))))

    for _ in range(chance.randint(1, 80)):
        headers = tuple(("é" * n, string()) for n in range(chance.choice((0, 0, 1, 3))))
        content.add(string(), string(), chance.choice((0, 5, 5, 5, 2**62)), headers)
    data = assemble_batch(content.take(), content.count, content.runs)
    assign(data, 0, chance.randrange(2**40), 0)
    batch, records = consumed(data, 3), read_records(data, limit=1 << 20)
    start = chance.randrange(content.count)
    assert_holds(batch, records)
    assert_holds(
        pickle.loads(pickle.dumps(batch.cut(start, start + 9))), records[start : start + 9]
    )


@pytest.mark.parametrize(
    ("column", "field"),
    [("timestamps", "timestamp"), ("keys", "key"), ("values", "value"), ("headers", "headers")],
)
def test_events_show_a_changed_column(column: str, field: str) -> None:
    content = Content(0)
    content.add(b"key", b"value", 5, ())
    batch = consumed(assemble_batch(content.take(), content.count, content.runs), 0)
    getattr(batch, column)[0] = "changed"
    assert getattr(batch.events()[0], field) == "changed"


@pytest.mark.parametrize("clone", [copy.deepcopy, lambda each: pickle.loads(pickle.dumps(each))])
def test_a_copy_of_an_iterator_has_the_remaining_events(clone) -> None:
    content = Content(0)
    for value in (b"a", b"b", b"c"):
        content.add(None, value, 5, ())
    batch = consumed(assemble_batch(content.take(), content.count, content.runs), np.int64(3))
    events = batch.each()
    next(events)
    assert list(clone(events)) == list(events) == batch.events()[1:]

"""Batches built from encoded records are byte for byte those built from records."""

from random import Random

import pytest

from barnabas.records.batch import read_header
from barnabas.records.builder import build_batch
from barnabas.records.kernels.assembling import assemble_batch, restamp_batch
from barnabas.records.kernels.sending import Content
from barnabas.records.record import Headers, read_records

TIME = 1_700_000_000_000


@pytest.mark.parametrize("count", [1, 63, 64, 65, 200, 8191, 8192, 8193, 9000])
@pytest.mark.parametrize(
    "kind", ["plain", "sizes", "keys", "nulls", "headers", "keys and headers", "long"]
)
@pytest.mark.slow
def test_columns_give_the_bytes_of_records(count: int, kind: str, seed: int) -> None:
    chance = Random(f"{seed}/{count}/{kind}")
    width = 9000 if kind == "long" and count < 100 else 70
    values: list[bytes | None] = [
        chance.randbytes(40 if kind == "plain" else chance.randrange(width)) for _ in range(count)
    ]
    keys: list[bytes | None] | None = None
    headers: list[Headers] | None = None
    if kind in ("keys", "nulls", "long", "keys and headers"):
        keys = [chance.randbytes(chance.randrange(80)) for _ in range(count)]
    if kind == "nulls" and keys is not None:
        for index in chance.sample(range(count), 1 + count // 3):
            keys[index] = None
            values[count - 1 - index] = None
    if kind.endswith("headers"):
        some: tuple[Headers, ...] = ((), (("a", b"b"), ("ä", None)), (("x" * 100, b"y" * 100),))
        headers = [chance.choice(some) for _ in range(count)]
    times = [TIME + chance.choice((0, 0, index // 50, -3)) for index in range(count)]
    rows = [
        (None if keys is None else keys[i], values[i], times[i], headers[i] if headers else ())
        for i in range(count)
    ]
    content = Content(0)
    for row in rows:
        content.add(*row)
    records, runs = content.take(), content.runs
    built = assemble_batch(
        records, count, runs, producer_id=7, producer_epoch=2, base_sequence=5, transactional=True
    )
    assert built == build_batch(
        rows, producer_id=7, producer_epoch=2, base_sequence=5, transactional=True
    )


def test_restamping_a_batch_changes_only_the_copy() -> None:
    content = Content(0)
    for value in (b"a", b"b"):
        content.add(None, value, TIME, ())
    records, runs = content.take(), content.runs
    first = assemble_batch(records, 2, runs, producer_id=1, producer_epoch=0, base_sequence=3)
    kept = bytes(first)
    second = restamp_batch(first, 9, 4, 0)
    assert first == kept
    assert second == assemble_batch(
        records, 2, runs, producer_id=9, producer_epoch=4, base_sequence=0
    )
    assert read_header(second).producer_id == 9
    assert [record.value for record in read_records(second, limit=100)] == [b"a", b"b"]

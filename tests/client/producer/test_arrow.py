"""Columns of Arrow are sent and read back."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pyarrow as pa
import pytest

from barnabas.client.admin.errors import AdminError
from barnabas.sync import Consumer, Producer
from tests.support.served import Served

WORDS = [b"one", b"", b"three" * 30, b"four", b"five!"]
SPARSE = [b"one", None, b"three" * 30, None, b"five!"]
TIMES = [1_700_000_000_000 + number for number in range(5)]
HEADERS = [(("source", b"web"), ("empty", None)), (), (), (("source", b"app"),), ()]


class Foreign:
    """An array of another library: nothing is known of it but Arrow's C interface."""

    def __init__(self, array: Any) -> None:
        self._array = array

    def __arrow_c_array__(self, requested_schema: object = None) -> Any:
        return self._array.__arrow_c_array__(requested_schema)


class ForeignStream:
    """The same of several arrays."""

    def __init__(self, array: Any) -> None:
        self._array = array

    def __arrow_c_stream__(self, requested_schema: object = None) -> Any:
        return self._array.__arrow_c_stream__(requested_schema)


def chunked(strings: list[bytes | None]) -> Any:
    return pa.chunked_array([strings[:2], [], strings[2:]], pa.binary())


MADE: dict[str, Callable[[list[Any]], Any]] = {
    "binary": lambda strings: pa.array(strings, pa.binary()),
    "string": lambda strings: pa.array(strings, pa.binary()).cast(pa.string()),
    "large binary": lambda strings: pa.array(strings, pa.large_binary()),
    "large string": lambda strings: pa.array(strings, pa.binary()).cast(pa.large_string()),
    "views": lambda strings: pa.array(strings, pa.binary_view()),
    "a slice": lambda strings: pa.array([b"before", *strings, b"behind"], pa.binary())[1:-1],
    "chunked": chunked,
    "C interface": lambda strings: Foreign(pa.array(strings, pa.binary())),
    "C stream": lambda strings: ForeignStream(chunked(strings)),
}


@pytest.fixture(scope="module")
def node(served: Served) -> Served:
    with suppress(AdminError):  # a worker may come to this module twice, with the same Kafka
        served.create_topic("arrow", configs={"retention.ms": "-1"})  # `TIMES` are long ago
    return served


def reader(node: Served) -> Consumer:
    """A seek has to wait for the fetch that is under way: let that be short."""
    return Consumer(bootstrap_servers=node.bootstrap_servers, fetch_max_wait_ms=10)


def sent(node: Served, values: object, **columns: object) -> list[Any]:
    """What a consumer finds."""
    with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        producer.partitions_for("arrow")
        begin = producer.send_columns("arrow", values, partition=0, **columns).result()[0].offset
    with reader(node) as consumer:
        consumer.assign([("arrow", 0)])
        consumer.seek(("arrow", 0), begin)
        found: list[Any] = []
        while len(found) < len(WORDS):
            found += consumer.get_many()
        return found


@pytest.mark.parametrize("kind", MADE)
@pytest.mark.parametrize("strings", [WORDS, SPARSE], ids=["full", "sparse"])
def test_strings_arrive(node: Served, kind: str, strings: list[bytes | None]) -> None:
    column = MADE[kind](strings)
    found = sent(node, column, keys=column)
    assert [event.value for event in found] == strings
    assert [event.key for event in found] == strings


def test_fixed_sizes_arrive(node: Served) -> None:
    words = [b"%04d" % number for number in range(5)]
    column = pa.array([b"left", *words], pa.binary(4))[1:]
    assert [event.value for event in sent(node, column)] == words


@pytest.mark.parametrize("kind", [pa.int64(), pa.timestamp("ms"), pa.timestamp("us", tz="UTC")])
def test_times_arrive(node: Served, kind: Any) -> None:
    times = pa.array(TIMES, pa.int64())
    if kind != pa.int64():
        times = times.cast(pa.timestamp("ms")).cast(kind)
    found = sent(node, pa.array(WORDS), timestamps_ms=times)
    assert [event.timestamp for event in found] == TIMES


def test_headers_arrive(node: Served) -> None:
    found = sent(node, pa.array(WORDS), headers=HEADERS)
    assert [event.headers for event in found] == HEADERS


def test_a_consumed_arrow_table_can_be_produced_again(node: Served) -> None:
    before = sent(node, pa.array(SPARSE), headers=HEADERS, timestamps_ms=TIMES)
    with reader(node) as consumer:
        consumer.assign([("arrow", 0)])
        consumer.seek(("arrow", 0), before[0].offset)
        batch = consumer.get_batch()
    assert batch is not None
    table = pa.Table.from_batches([batch.to_arrow()])
    after = sent(node, table["value"], timestamps_ms=table["timestamp"], headers=table["headers"])
    assert [event[3:] for event in after] == [event[3:] for event in before]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"headers": HEADERS[1:]}, "5 values and 4 headers"),
        ({"headers": {}}, "headers: dict is not a column"),
        ({"headers": [((1, b"x"),)] * 5}, "a name is a str"),
        ({"keys": pa.array([1, 2, 3, 4, 5])}, "int64 is not a column of bytes"),
        ({"timestamps_ms": pa.array([1, 2, None, 4, 5])}, "expected whole numbers"),
        ({"timestamps_ms": pa.array([1, 2])}, "5 values and 2 timestamps"),
    ],
)
def test_invalid_columns_are_refused(node: Served, options: dict[str, Any], message: str) -> None:
    with (
        Producer(bootstrap_servers=node.bootstrap_servers) as producer,
        pytest.raises((TypeError, ValueError), match=message),
    ):
        producer.send_columns("arrow", pa.array(WORDS), **options)

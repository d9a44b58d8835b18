"""What a user would write instead of `barnabas sql`: confluent-kafka feeding DuckDB.

It knows the topic's one schema and the query's two fields in advance, and checks no types. It calls
fastavro and Protobuf directly, which is faster than confluent-kafka's deserializers.
"""

import io
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import Any

import fastavro
import pyarrow as pa
from confluent_kafka import OFFSET_BEGINNING, Consumer, Message, TopicPartition

Values = Iterable[list[bytes]]
Load = Callable[[Any, Values], Any]
"""Turns a topic's values into a table that a connection to DuckDB can read."""
_COLUMNS = pa.schema({"country": pa.string(), "amount": pa.float64()})
_HEADER_BYTES = 5


def connected(address: str) -> Consumer:
    """Return a consumer that checks batches and hides aborted records, as `barnabas sql` does."""
    return Consumer(
        {
            "bootstrap.servers": address,
            "group.id": "unused",
            "enable.auto.commit": False,
            "check.crcs": True,
            "fetch.queue.backoff.ms": 10,
        }
    )


def fetched(consumer: Consumer, topic: str) -> Iterator[list[bytes]]:
    """Yield the values of a topic that has no gaps in its offsets."""
    partitions = consumer.list_topics(topic).topics[topic].partitions
    names = [TopicPartition(topic, each, OFFSET_BEGINNING) for each in partitions]
    left = sum(high - low for low, high in map(consumer.get_watermark_offsets, names))
    consumer.assign(names)
    while left:
        if not (messages := consumer.consume(min(left, 2000), 60)):
            raise TimeoutError(f"{left} records of {topic} did not arrive")
        left -= len(messages)
        yield list(map(Message.value, messages))


def from_json(path: Path, db: Any, values: Values) -> Any:
    """Write the lines to a file, and leave the parsing to DuckDB."""
    with path.open("wb") as file:
        file.writelines(b"\n".join([*each, b""]) for each in values)
    return db.sql(f"from read_ndjson('{path}', columns = {{country: varchar, amount: double}})")


def from_avro(schema: dict[str, Any], _db: Any, values: Values) -> Any:
    """Decode whole records, since a reader's schema with fewer fields slows fastavro down."""
    parsed, read = fastavro.parse_schema(schema), fastavro.schemaless_reader
    rows = ([read(io.BytesIO(v[_HEADER_BYTES:]), parsed) for v in each] for each in values)
    return pa.Table.from_batches(pa.RecordBatch.from_pylist(each, _COLUMNS) for each in rows)


def from_protobuf(order: Any, _db: Any, values: Values) -> Any:
    """Parse each message after its header and its one index, and take the two fields."""
    countries, amounts, parse = [], [], order.FromString
    for value in chain.from_iterable(values):
        message = parse(value[_HEADER_BYTES + 1 :])
        countries.append(message.country)
        amounts.append(message.amount)
    return pa.table([countries, amounts], _COLUMNS.names)

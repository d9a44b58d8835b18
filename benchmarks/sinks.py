"""CPU time per record of each sink, without a broker or converters: `python benchmarks/sinks.py`.

It uses only the public API, so PYTHONPATH can point it at an earlier release.
"""

import tempfile
import time
from datetime import UTC, datetime
from decimal import Decimal

from barnabas.connect import Record, Schema
from barnabas.connect.testing import SinkHarness

COUNT, BATCH, ROUNDS = 10_000, 1000, 3
KEY = Schema.struct({"id": Schema.INT64})
ROW = Schema.struct(
    {"id": Schema.INT64, "name": Schema.STRING, "price": Schema.decimal(2), "at": Schema.TIMESTAMP}
)
ENVELOPE = Schema.struct({"op": Schema.STRING, "source": Schema.struct({}), "after": ROW})
UPSERT = {"insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": "true"}
TABLE = {"connection.url": "jdbc:sqlite:{}/db", "schema.evolution": "basic"} | UPSERT
OBJECTS = {"store.url": "{}", "flush.size": "5000"}
S3 = "io.confluent.connect.s3.S3SinkConnector"
SINKS = (
    ("SQLite", "JdbcSink", TABLE),
    ("SQLite, Confluent's", "io.confluent.connect.jdbc.JdbcSinkConnector", TABLE),
    ("SQLite, Debezium's", "io.debezium.connector.jdbc.JdbcSinkConnector", TABLE),
    ("DuckDB", "DuckDbSink", {"database": "{}/db"} | UPSERT),
    ("JSON", "ObjectStoreSink", OBJECTS),
    ("JSON, Confluent's", S3, OBJECTS),
    ("Parquet", "ObjectStoreSink", OBJECTS | {"format.class": "Parquet"}),
    ("Parquet, Confluent's", S3, OBJECTS | {"format.class": "Parquet"}),
)


def record(n: int, *, typed: bool, enveloped: bool) -> Record:
    """One order."""
    row: dict[str, object] = {"id": n, "name": f"item {n}", "price": n / 4, "at": n}
    if typed:
        row |= {"price": Decimal(n).scaleb(-2), "at": datetime.fromtimestamp(n, UTC)}
    value, schema = ({"op": "c", "source": {}, "after": row}, ENVELOPE) if enveloped else (row, ROW)
    return Record("test", value, {"id": n}, schema if typed else None, KEY if typed else None)


def microseconds(name: str, config: dict[str, str], records: list[Record]) -> float:
    """Per record, after a first one that creates the table."""
    with (
        tempfile.TemporaryDirectory() as folder,
        SinkHarness(name, {key: text.format(folder) for key, text in config.items()}) as sink,
    ):
        sink.put(records[:1])
        sink.commit()
        start = time.process_time()
        for at in range(1, COUNT, BATCH):
            sink.put(records[at : at + BATCH])
        sink.commit()
        return (time.process_time() - start) / COUNT * 1e6


def main() -> None:
    """Print the best round of each sink, with and without schemas."""
    for label, name, config in SINKS:
        best = []
        for typed in (True, False):
            records = [record(n, typed=typed, enveloped="debezium" in name) for n in range(COUNT)]
            best.append(min(microseconds(name, config, records) for _ in range(ROUNDS)))
        print(f"{label:22} {best[0]:5.1f} µs with a schema, {best[1]:5.1f} without")


if __name__ == "__main__":
    main()

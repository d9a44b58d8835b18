"""The object store sink on a local folder."""

import gzip
from datetime import UTC, datetime
from decimal import Decimal

import pyarrow.parquet as pq
import pytest

from barnabas.connect import ConfigError, Record, Schema
from barnabas.connect.connectors.object_store import Superseded
from barnabas.connect.connectors.stores import Store
from tests.connect.connectors.stored_objects import objects, store, stored


def test_names_and_commits_are_those_of_the_s3_sink(tmp_path):
    more = {"format_class": "io.confluent.connect.s3.format.json.JsonFormat"}
    with store(tmp_path, flush_size=2, s3_compression_type="gzip", **more) as sink:
        sink.put({"n": n} for n in range(5))
        assert sink.commit() == {("test", 0): 4}
    found = objects(tmp_path)
    assert list(found) == [f"test/partition=0/test+0+000000000{n}.json.gz" for n in (0, 2)]
    assert gzip.decompress(found[min(found)].read_bytes()) == b'{"n":0}\n{"n":1}\n'


@pytest.mark.parametrize("writes", range(6))
def test_a_crash_at_any_write_stores_each_record_once(tmp_path, monkeypatch, writes):
    left, write = [writes], Store.write

    def failing(self, key, data):
        left[0] -= 1
        if left[0] == -1:
            raise ConnectionError
        write(self, key, data)

    monkeypatch.setattr(Store, "write", failing)
    more = {"partitioner_class": "FieldPartitioner", "partition_field_name": "k"}
    with store(tmp_path, rotate_schedule_interval_ms=0, **more) as sink:
        sink.put({"n": n, "k": n % 3} for n in range(6))
        try:
            sink.tick()
        except ConnectionError:
            assert writes < 5
        left[0] = 99
        # The replay goes to other folders, as it would if a clock chose them.
        sink._spec.config["partition.field.name"][:] = ["n"]
        sink.restart()
        sink.put([{"n": 6, "k": 0}])
        sink.tick()
    assert stored(tmp_path) == list(range(7))


def test_a_task_that_was_replaced_writes_nothing(tmp_path):
    with store(tmp_path, flush_size=3) as old, store(tmp_path, flush_size=2) as new:
        old.put([{"n": 0}])
        new.put({"n": n} for n in range(4))
        with pytest.raises(Superseded):
            old.put([{"n": 1}, {"n": 2}])
    assert stored(tmp_path) == [0, 1, 2, 3]


def test_nothing_is_stored_past_a_dead_letter_that_failed(tmp_path):
    def fail():
        raise ConnectionError

    with store(tmp_path, flush_size=1) as sink:
        sink.task.context.flush_reports = fail
        with pytest.raises(ConnectionError):
            sink.put([None, {"n": 1}])
    assert not (tmp_path / "topics").exists()


def test_parquet_by_day_with_a_new_column(tmp_path):
    fields = {"at": Schema.TIMESTAMP, "price": Schema.decimal(2)}
    old, new = Schema.struct(fields), Schema.struct(fields | {"tags": Schema.array(Schema.STRING)})
    row = {"at": datetime(2024, 12, 30, 23, 30, tzinfo=UTC), "price": Decimal("1.50")}
    more = {"timestamp_extractor": "RecordField", "timestamp_field": "at", "timezone": "Asia/Tokyo"}
    with store(tmp_path, format_class="parquet", partitioner_class="Daily", **more) as sink:
        sink.put([Record("test", row, None, old), Record("test", row | {"tags": ["a"]}, None, new)])
        sink.task.context.stopping.set()
        assert sink.commit() == {("test", 0): 2}
    found = objects(tmp_path)
    assert min(found) == "test/year=2024/month=12/day=31/test+0+0000000000.snappy.parquet"
    rows = [pq.ParquetFile(file).read().to_pylist() for file in found.values()]
    assert rows == [[row], [row | {"tags": ["a"]}]]


def test_parquet_without_a_schema_reports_what_does_not_fit(tmp_path):
    rows = [{"n": 1, "s": "007"}, {"n": "x"}, {"n": 2.5, "more": {"a": [1]}}, {"n": True}]
    with store(tmp_path, format_class="ParquetFormat", flush_size=4) as sink:
        sink.put(rows)
        assert [record.offset for record, _ in sink.reported] == [1, 3]
    [file] = objects(tmp_path).values()
    assert pq.ParquetFile(file).read().to_pylist() == [
        {"n": 1.0, "s": "007", "more": None},
        {"n": 2.5, "s": None, "more": '{"a":[1]}'},
    ]


def test_record_time_and_buffer_memory_rotate_objects(tmp_path):
    with store(tmp_path, rotate_interval_ms=10, timestamp_extractor="Record") as sink:
        sink.put(Record("test", {"n": at}, timestamp=at) for at in (0, 9, 10, 19))
    assert stored(tmp_path) == [0, 9]
    with store(tmp_path / "small", buffer_memory=1000) as sink:
        sink.put({"n": n} for n in range(100))
    assert len(stored(tmp_path / "small")) == 100


def test_names_from_records_stay_inside_one_folder(tmp_path):
    more = {"partitioner_class": "Field", "partition_field_name": "k"}
    with store(tmp_path, flush_size=3, **more) as sink:
        sink.put([{"k": "../../x"}, {}, {"k": None}, {"k": "é" * 500}])
        assert "no field 'k'" in str(sink.reported[0][1])
    folders = sorted(name.split("/")[1][:28] for name in objects(tmp_path))
    assert folders == ["k=" + "%C3%A9" * 4 + "%C", "k=..%2F..%2Fx", "k=__HIVE_DEFAULT_PARTITION__"]


def test_invalid_configs_are_refused(tmp_path):
    worker = {"connector.allowed.paths": tmp_path / "allowed"}
    for url, more, text in [
        (tmp_path, {}, "outside the allowed"),
        (f"file://{tmp_path}", {}, "outside the allowed"),
        (f"zip://a::file://{tmp_path}", {}, "must be a folder"),
        (tmp_path / "allowed", {"topics_dir": "../x"}, "must not contain"),
        (tmp_path / "allowed", {"format_class": "Parket"}, "Did you mean 'Parquet'"),
        (tmp_path / "allowed", {"partitioner_class": "Field"}, "partition.field.name"),
    ]:
        with pytest.raises(ConfigError, match=text):
            store(url, worker, **more)


@pytest.mark.parametrize(
    ("kind", "per_day"),
    [
        ("Date", 1),
        ("Timestamp", 864 * 10**5),
        ("MicroTimestamp", 864 * 10**8),
        ("NanoTimestamp", 864 * 10**11),
    ],
)
def test_a_time_field_is_read_in_the_unit_of_its_schema(tmp_path, kind, per_day):
    at = Schema("int64", name=f"io.debezium.time.{kind}")
    schema = Schema.struct({"after": Schema.struct({"at": at})})
    more = {"timestamp_extractor": "RecordField", "timestamp_field": "after.at"}
    with store(tmp_path, flush_size=1, partitioner_class="Daily", **more) as sink:
        sink.put([Record("test", {"after": {"at": 20_000 * per_day}}, value_schema=schema)])
    assert list(objects(tmp_path)) == ["test/year=2024/month=10/day=04/test+0+0000000000.json"]

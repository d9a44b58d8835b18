"""An archive has each record once, keeps what it has, and keeps its column types."""

import base64
import gzip
import json
import random
from datetime import UTC, datetime

import fastavro
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from barnabas.connect import ConfigError, ConnectError, Record, Schema
from barnabas.connect.connectors import object_store
from barnabas.connect.connectors.stores import Store
from barnabas.connect.testing import SinkHarness
from tests.connect.connectors.stored_objects import objects, store, stored

AIVEN = "io.aiven.kafka.connect.s3.AivenKafkaConnectS3SinkConnector"
CELLS = [None, 10, 0.25, -3, 2**60 + 1, "007", "x", True, {"a": 1}, [1.5]]


def finish(sink):
    sink.task.context.stopping.set()
    sink.commit()


def reset(sink):
    sink.task.alter_offsets(sink.task.config, sink.task.context, [(("test", 0), None)])


def archive(path):
    """The rows by offset without their nulls, and the types that each column has in any object."""
    rows, types = [], {}
    for name, file in objects(path).items():
        if name.endswith(".parquet"):
            table = pq.ParquetFile(file).read()
            found = table.to_pylist()
            for field in table.schema:
                types.setdefault(field.name, set()).add(str(field.type))
        else:
            found = map(json.loads, file.read_text().splitlines())
        rows += [(name.split("/")[1], {k: v for k, v in r.items() if v is not None}) for r in found]
    return sorted(rows, key=lambda pair: pair[1]["n"]), types


@pytest.mark.parametrize("rounds", [8, pytest.param(40, marks=pytest.mark.release)])
@pytest.mark.parametrize("kind", ["Json", "Parquet"])
@pytest.mark.slow
@pytest.mark.seeds
def test_batch_boundaries_and_crashes_do_not_change_the_archive(
    tmp_path, monkeypatch, seed, kind, rounds
):
    writes_left, write = [-1], Store.write

    def failing(self, key, data):
        writes_left[0] -= 1
        if writes_left[0] == 0:
            raise ConnectionError
        write(self, key, data)

    monkeypatch.setattr(Store, "write", failing)
    monkeypatch.setattr("os.fsync", lambda _fd: None)
    common = {"format_class": kind, "partitioner_class": "Field", "partition_field_name": "k"}
    for number in range(rounds):
        draw, whole, cut = (
            random.Random(f"{seed} {number}"),
            *(tmp_path / f"{n}{number}" for n in "wc"),
        )
        pools = {name: draw.sample(CELLS, 3) for name in "abc"}
        rows = [
            {"n": n, "k": draw.choice("xy")}
            | {name: draw.choice(pool) for name, pool in pools.items() if draw.random() < 0.4}
            for n in range(25)
        ]
        with store(whole, **common) as sink:
            sink.put(rows)
            finish(sink)
            refused = {record.offset for record, _ in sink.reported}
        with store(
            cut, flush_size=draw.randint(1, 9), rotate_schedule_interval_ms=0, **common
        ) as sink:
            at = 0
            while at < len(rows):
                size, writes_left[0] = draw.randint(1, 6), draw.randint(1, 12)
                try:
                    at += size
                    sink.put(rows[at - size : at])
                    draw.choice([sink.tick, sink.commit, sink.restart])()
                except ConnectionError:
                    writes_left[0] = -1
                    sink.restart()
            writes_left[0] = -1
            finish(sink)
            assert {record.offset for record, _ in sink.reported} == refused
        assert archive(cut) == archive(whole)
        found, types = archive(cut)
        assert [row["n"] for _, row in found] == [n for n in range(25) if n not in refused]
        assert all(len(kinds) == 1 for kinds in types.values())


def test_partitions_share_the_types_and_take_those_of_an_existing_archive(tmp_path):
    (folder := tmp_path / "topics/test/partition=2").mkdir(parents=True)
    pq.write_table(pa.table({"n": [0]}), folder / "test+2+0000000000.snappy.parquet")
    for partition, row in enumerate([{"n": 1, "price": 10}, {"n": 2, "price": 0.25}]):
        with store(tmp_path, format_class="Parquet", flush_size=1) as sink:
            sink.put([row], partition=partition)
    found, types = archive(tmp_path)
    assert [row for _, row in found] == [{"n": 0}, {"n": 1, "price": 10}, {"n": 2, "price": 0.25}]
    assert types == {"n": {"int64"}, "price": {"double"}}


def test_a_schema_that_changes_a_type_is_logged(tmp_path, caplog):
    schemas = [Schema.struct({"n": kind}) for kind in (Schema.INT32, Schema.FLOAT64)]
    with store(tmp_path, format_class="Parquet", flush_size=1) as sink:
        sink.put(
            [
                Record("test", {"n": 1}, None, schemas[0]),
                Record("test", {"n": 1.5}, None, schemas[1]),
            ]
        )
    assert "the column 'n' of test was int32" in caplog.text


def test_a_topic_that_is_created_again_stops_the_task_and_a_reset_keeps_the_archive(tmp_path):
    with store(tmp_path, flush_size=1) as sink:
        sink.put([{"n": 0}, {"n": 1}])
        sink.recreate_topic("test")
        with pytest.raises(ConnectError, match="reset its offsets"):
            sink.put([{"n": 0}, {"n": 2}, {"n": 3}])
        reset(sink)
        sink.restart()
    assert stored(tmp_path) == [0, 0, 1, 2, 3]


def test_an_object_is_never_overwritten(tmp_path, caplog):
    for name, value in [("first", 0), ("again", 0), ("other", 1)]:
        with store(tmp_path, name=name, flush_size=1) as sink:
            sink.put([{"n": value}])
    assert stored(tmp_path) == [0, 1]
    assert "test+0+0000000000.json exists with other content" in caplog.text


def test_manifests_of_the_first_release_are_still_read(tmp_path):
    (folder := tmp_path / "topics/_offsets/test").mkdir(parents=True)
    (folder / "test+0.offset").write_text('{"next": 2}')
    (folder / "test+1.offset").write_text('{"next": 9, "first": 1, "objects": ["topics/missing"]}')
    with store(tmp_path, flush_size=1) as sink:
        sink.put({"n": n} for n in range(3))
        sink.put(({"n": n} for n in (10, 11)), partition=1)
    assert stored(tmp_path) == [2, 11]


def test_a_folder_that_cannot_be_written_fails_the_start(tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(ConnectError, match="can't be written"), store(tmp_path / "file" / "lake"):
        pass


def test_keys_and_headers_have_objects_of_their_own(tmp_path):
    records = [
        Record("test", {"n": 1}, "a", headers=[("h", "x")]),
        Record("test", {"n": "no number"}, "b"),
        Record("test", {"n": 3}),
    ]
    more = {"store_kafka_keys": True, "store_kafka_headers": True, "headers_format_class": "Json"}
    with store(tmp_path, format_class="Parquet", flush_size=3, **more) as sink:
        sink.put(records)
    found = {name.partition("0000000000")[2]: file for name, file in objects(tmp_path).items()}
    assert pq.ParquetFile(found[".snappy.parquet"]).read()["n"].to_pylist() == [1, 3]
    assert pq.ParquetFile(found[".keys.snappy.parquet"]).read()["key"].to_pylist() == ["a", None]
    assert found[".headers.json"].read_text() == '[{"key":"h","value":"x"}]\n[]\n'


def test_bytes_are_stored_whatever_the_workers_converter_is(tmp_path):
    more = {"format_bytearray_separator": r"\r\n", "format_bytearray_extension": ".raw"}
    worker = {"value.converter": "JsonConverter"}
    with store(tmp_path, worker, format_class="ByteArray", flush_size=2, **more) as sink:
        assert type(sink._spec.converters["value"]).__name__ == "ByteArrayConverter"
        sink.put([b"\xff", b"a\nb"])
    [file] = objects(tmp_path).values()
    assert (file.suffix, file.read_bytes()) == (".raw", b"\xff\r\na\nb\r\n")


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("s3.ssea.name", "AES256"),
        ("s3.object.tagging", "true"),
        ("s3.credentials.provider.sts.role.arn", "arn"),
        ("schema.compatibility", "FORWARD"),
        ("client.side.encryption", "true"),
    ],
)
def test_settings_that_would_not_work_are_refused(tmp_path, key, value):
    store(tmp_path, s3_object_tagging="FALSE", s3_part_size=1)
    with pytest.raises(ConfigError, match=key):
        SinkHarness("S3Sink", {"store.url": tmp_path, key: value})


@pytest.fixture
def aiven(tmp_path, monkeypatch):
    """Runs Aiven's sink with a folder as its bucket, and returns the objects."""
    monkeypatch.setattr(object_store, "open_store", lambda _, context: Store(tmp_path, context))

    def run(config):
        with SinkHarness(AIVEN, {"aws.s3.bucket.name": "lake", **config}) as sink:
            value = {"n": 1} if "format.output.type" in config else b"v"
            sink.put(
                [Record("test", value, "k", timestamp=1500), Record("test", None, "k", timestamp=0)]
            )
            finish(sink)
        files = (each for each in tmp_path.rglob("*") if each.is_file())
        return {f.relative_to(tmp_path).as_posix(): f for f in files if "_offsets" not in f.parts}

    return run


def test_aivens_default_is_gzipped_csv_in_base64(aiven):
    found = aiven({"format.output.fields": "key,value,offset,timestamp"})
    key, value = base64.b64encode(b"k"), base64.b64encode(b"v")
    expected = b"%b,%b,0,1500\n%b,,1,0\n" % (key, value, key)
    assert {name: gzip.decompress(f.read_bytes()) for name, f in found.items()} == {
        "test-0-0.gz": expected
    }


def test_aivens_templates_and_json(aiven):
    config = {
        "aws.s3.prefix": "lake/",
        "output.form": "barnabas",
        "file.name.template": "{{timestamp:unit=yyyy}}/{{topic}}-{{partition}}-{{start_offset:padding=true}}",
        "file.name.timestamp.source": "event",
        "file.compression.type": "none",
        "format.output.type": "json",
        "format.output.fields": "value,timestamp",
    }
    assert json.loads(aiven(config)["lake/1970/test-0-" + "0" * 20].read_text()) == [
        {"value": {"n": 1}, "timestamp": "1970-01-01T00:00:01.500Z"},
        {"value": None, "timestamp": "1970-01-01T00:00:00Z"},
    ]
    with pytest.raises(ConfigError, match="'key' is not supported"):
        aiven({"file.name.template": "{{key}}"})


@pytest.mark.parametrize(("codec", "suffix"), [("zstd", ".zst"), ("snappy", ".snappy")])
def test_aivens_older_prefix_pads_the_offset(aiven, codec, suffix):
    [(name, file)] = aiven({"aws.s3.prefix": "a/", "file.compression.type": codec}).items()
    assert name == f"a/test-0-{0:020}{suffix}"
    assert file.read_bytes().startswith(
        {"zstd": b"\x28\xb5\x2f\xfd", "snappy": b"\x82SNAPPY"}[codec]
    )


def test_aivens_parquet(aiven):
    [file] = aiven(
        {"format.output.type": "parquet", "format.output.fields": "offset,value"}
    ).values()
    rows = pq.ParquetFile(file).read().to_pylist()
    assert rows == [{"offset": 0, "value": '{"n":1}'}, {"offset": 1, "value": None}]


@pytest.fixture
def aiven_sink(tmp_path, aiven):  # noqa: ARG001
    """Makes a sink that writes an object for each record, and a function that lists the objects."""
    common = {"aws.s3.bucket.name": "lake", "file.max.records": 1, "file.compression.type": "none"}
    return (
        lambda config: SinkHarness(AIVEN, common | {"format.output.type": "jsonl"} | config),
        lambda: sorted(each for each in tmp_path.iterdir() if each.is_file()),
    )


def test_equal_records_of_routed_topics_are_all_stored(aiven_sink):
    make, files = aiven_sink
    router = {"type": "RegexRouter", "regex": ".*", "replacement": "all"}
    config = {f"transforms.r.{name}": value for name, value in router.items()}
    with make(config | {"transforms": "r", "topics": "a,b"}) as sink:
        for topic in "ab":
            sink.put([{"n": 1}], topic=topic)
    assert [each.name for each in files()] == ["all-0-0+a+0", "all-0-0+b+0"]


def test_aivens_older_names_for_the_time_apply(aiven_sink):
    make, files = aiven_sink
    config = {
        "file.name.template": "{{topic}}-{{partition}}-{{start_offset}}-{{timestamp:unit=HH}}",
        "timestamp.timezone": "Asia/Tokyo",
        "timestamp.source": "event",
        "aws.credential.provider": "com.amazonaws.auth.DefaultAWSCredentialsProviderChain",
    }
    with make(config) as sink:
        sink.put([Record("test", {"n": 1}, timestamp=0)])
    assert [each.name for each in files()] == ["test-0-0-09"]


def test_nulls_do_not_change_the_types_in_aivens_parquet(aiven_sink):
    make, files = aiven_sink
    schema, row = Schema.struct({"n": Schema.INT64}), {"n": 1}
    pairs = [(None, None), (5, row), (5, None), (None, row), (None, None)]
    with make({"format.output.type": "parquet", "format.output.fields": "key,value"}) as sink:
        for key, value in pairs:
            sink.put([Record("test", value, key, value and schema, key and Schema.INT64)])
    tables = [pq.ParquetFile(each).read() for each in files()]
    assert [(r.get("key"), r.get("value")) for t in tables for r in t.to_pylist()] == pairs
    assert all(each.schema == tables[1].schema for each in tables[2:])


@pytest.mark.parametrize("kind", ["jsonl", "avro"])
def test_aivens_typed_formats_are_javas(aiven_sink, kind):
    make, files = aiven_sink
    at, schema = datetime(1970, 1, 1, 0, 0, 2, tzinfo=UTC), Schema.struct({"at": Schema.TIMESTAMP})
    with make({"format.output.type": kind, "format.output.fields": "key,value,offset"}) as sink:
        sink.put([Record("test", {"at": at}, None, schema)])
    with files()[0].open("rb") as file:
        [row] = fastavro.reader(file) if kind == "avro" else map(json.loads, file)
    assert row == {"key": None, "value": {"at": at if kind == "avro" else 2000}, "offset": 0}

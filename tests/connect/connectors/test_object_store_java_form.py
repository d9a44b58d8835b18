"""Under Confluent's class name, objects have the names and the content of Confluent's."""

import json
import random
from datetime import UTC, datetime
from decimal import Decimal

import duckdb
import fastavro
import pyarrow.parquet as pq
import pytest

from barnabas.connect import Record, Schema
from barnabas.connect.converters.avro import AvroStyle, avro_text
from barnabas.connect.runtime.form_migration import traced_form
from tests.connect.connectors.stored_objects import objects, store
from tests.interop.sinks.peers import enveloped, in_java, random_fields, random_row
from tests.serialization.registry import unchecked_registry

AT = datetime(2023, 11, 14, 22, 13, 20, 123_456, UTC)
TIMED = Record("test", {"at": AT}, None, Schema.struct({"at": Schema.TIMESTAMP}))


def written(path, records, **more):
    with store(path, **{"output_form": "java"} | more) as sink:
        sink.put(records)
        sink.task.context.stopping.set()
        sink.commit()
    assert not sink.reported
    return objects(path)


def avro_rows(path):
    with path.open("rb") as file:
        return list(fastavro.reader(file))


def normal(text):
    return json.dumps(fastavro.parse_schema(json.loads(text)), indent=0, sort_keys=True).split("\n")


@pytest.mark.interop
def test_json_and_avro_are_what_javas_converters_write_and_read(tmp_path, seed):
    chance, jobs, ours = random.Random(seed), [], []
    for codec in ("null", "deflate", "snappy", "bzip2", "zstandard"):
        # The oracle writes a decimal's default in Base64, as only old versions of Confluent's do.
        fields = random_fields(chance) | {"price": Schema.decimal(2, 10)}
        row = Schema.struct(fields, name="shop.Value", optional=True)
        parts = {"before": row, "after": row, "counts": Schema.map(Schema.INT32, Schema.DATE)}
        schema = Schema.struct(parts, name="shop.Envelope", version=2)
        values = [
            {"before": None, "after": random_row(fields, chance), "counts": {1: AT.date()}}
            for _ in range(500 if codec == "deflate" else 3)
        ]
        records = [Record("test", value, None, schema) for value in values]
        [lines] = written(tmp_path / f"json-{codec}", records).values()
        [avro] = written(tmp_path / codec, records, format_class="Avro", avro_codec=codec).values()
        first, properties = enveloped(schema, values[0]), codec != "bzip2"
        jobs += [
            ("json", first, {}),
            ("avro file", str(avro), {}),
            ("avro schema", first, {"connect.meta.data": properties}),
        ]
        rows = list(map(json.loads, lines.read_text().splitlines()))
        ours.append((rows, avro_text(schema, AvroStyle(java=True, properties=properties))))
    javas = iter(in_java(jobs))
    for rows, text in ours:
        assert json.loads(next(javas)) == rows[0]
        assert list(map(json.loads, next(javas))) == rows
        assert normal(next(javas)) == normal(text)


@pytest.mark.parametrize(
    ("form", "shown", "micros"),
    [("java", 1700000000123, 123_000), ("barnabas", "2023-11-14T22:13:20.123456Z", 123_456)],
)
def test_the_output_form_decides_how_a_time_is_written(tmp_path, caplog, form, shown, micros):
    def file(kind):
        return next(
            iter(written(tmp_path / kind, [TIMED], format_class=kind, output_form=form).values())
        )

    row = {"at": AT.replace(microsecond=micros)}
    assert json.loads(file("Json").read_text()) == {"at": shown}
    assert avro_rows(file("Avro")) == pq.ParquetFile(file("Parquet")).read().to_pylist() == [row]
    assert caplog.text.count("value.adjustments=round") == (3 if form == "java" else 0)
    with store(tmp_path / "Json") as sink:
        assert traced_form(type(sink.task), sink.task.config, sink.task.context, ()) == form


@pytest.mark.parametrize(("policy", "sizes"), [("NONE", [1, 1, 1, 1]), ("BACKWARD", [1, 3])])
def test_an_older_schema_begins_an_object_or_is_projected(tmp_path, policy, sizes):
    old = Record("test", {"n": 1}, None, Schema.struct({"n": Schema.INT32}))
    fields = {"n": Schema.INT64, "note": Schema("string", default="none")}
    new = Record("test", {"n": 2, "note": "x"}, None, Schema.struct(fields))
    files = written(
        tmp_path, [old, new, old, new], format_class="Avro", schema_compatibility=policy
    )
    assert [len(avro_rows(each)) for each in files.values()] == sizes
    third = [row for each in files.values() for row in avro_rows(each)][2]
    assert third == ({"n": 1} if policy == "NONE" else {"n": 1, "note": "none"})


@pytest.mark.parametrize("kind", ["Avro", "JsonSchema", "Protobuf"])
def test_the_registrys_version_says_which_schema_is_older(tmp_path, kind, caplog):
    more = {"output_form": "java", "schema_compatibility": "BACKWARD"}
    with unchecked_registry() as registry:
        settings = {"value_converter": kind, "value_converter_schema_registry_url": registry.url}
        converter = store(tmp_path, **more, **settings)._spec.converters["value"]
        versions = []
        for field in "abc":
            item = Schema.struct({field: Schema.STRING.as_optional()}, name="Item")
            schema = Schema.struct({"items": Schema.array(item)}, name="Order")
            data = converter.encode("test", schema, {"items": [{field: "x"}]})
            schema, value = converter.decode("test", data)
            versions.append(Record("test", value, None, schema))
        assert converter.decode("no-such-subject", data)[0].version is None
    files = written(tmp_path, [versions[n] for n in (1, 0, 2)], **more).values()
    rows = [[json.loads(line)["items"] for line in f.read_text().splitlines()] for f in files]
    assert rows == [[[{"b": "x"}], [{"b": None}]], [[{"c": "x"}]]]
    assert "schema.compatibility=NONE" in caplog.text


def test_object_names_keep_field_values_and_tombstones_get_their_own_folder(tmp_path):
    values = ({"k": "São Paulo"}, None, {"k": "a/../b"})
    more = {"partitioner_class": "Field", "partition_field_name": "k", "store_kafka_keys": True}
    more |= {"file_delim": "++", "filename_offset_zero_pad_width": 2}
    records = [Record("test", value, "key", None, Schema.STRING) for value in values]
    found = written(tmp_path, records, behavior_on_null_values="write", **more)
    stems = ("test/k=São Paulo/test++0++00", "test/k=a%2F..%2Fb/test++0++02")
    assert avro_rows(found.pop("test/tombstone/test++0++01.keys.avro")) == ["key"]
    assert list(found) == [stem + end for stem in stems for end in (".json", ".keys.avro")]


@pytest.mark.parametrize(("rotates", "count"), [(True, 3), (False, 2)])
def test_a_late_record_begins_a_new_object(tmp_path, rotates, count):
    records = [Record("test", {"n": 1}, timestamp=at) for at in (3_600_000, 1, 3_600_001)]
    more = {
        "partitioner_class": "Hourly",
        "timestamp_extractor": "Record",
        "rotate_interval_ms": 10**9,
    }
    assert len(written(tmp_path, records, rotate_file_on_partition_change=rotates, **more)) == count


@pytest.mark.parametrize(("nullable", "level"), [(False, "array"), (True, "list.element")])
def test_parquet_has_the_required_fields_and_lists_of_javas_writer(tmp_path, seed, nullable, level):
    chance, tags = random.Random(seed), Schema.array(Schema.STRING.as_optional(nullable))
    point = Schema.struct({"x": Schema.INT32})
    fields = {
        "id": Schema.INT32,
        "price": Schema.decimal(2),
        "before": Schema.struct({"at": point, "tags": tags}, optional=True),
        "points": Schema.array(point, optional=True),
        "grid": Schema.array(Schema.array(Schema.INT32)),
    }
    rows = [
        {
            "id": n % 2,
            "price": Decimal(f"{10**50}.25"),
            "before": chance.choice([None, {"at": {"x": n}, "tags": ["a"] * (n % 3)}]),
            "points": chance.choice([None, [], [{"x": n}, {"x": 1}]]),
            "grid": [[n] * chance.randrange(3) for _ in range(chance.randrange(3))],
        }
        for n in range(40)
    ]
    records = [Record("test", row, None, Schema.struct(fields)) for row in rows]
    by_id = {"partitioner_class": "FieldPartitioner", "partition_field_name": "id"}
    file = min(written(tmp_path, records, format_class="Parquet", **by_id).values())
    read = pq.ParquetFile(file)
    assert [(each.path, each.max_definition_level) for each in read.schema] == [
        ("id", 0),
        ("price", 0),
        ("before.at.x", 1),
        (f"before.tags.{level}", 2 + nullable),
        (f"points.{level}.x", 2),
        (f"grid.{level}.{level}", 2),
    ]
    assert (read.schema[1].precision, read.read().to_pylist()) == (64, rows[::2])
    with duckdb.connect() as db:
        found = db.execute("SELECT before, grid FROM read_parquet(?)", [str(file)]).fetchall()
    assert found == [(row["before"], row["grid"]) for row in rows[::2]]

"""The Iceberg and dlt sinks with their real libraries."""

from datetime import UTC, datetime
from decimal import Decimal

import duckdb
import pyarrow.parquet as pq
import pytest

from barnabas.connect import ConfigError, ConnectError, Record, Schema
from barnabas.connect.testing import SinkHarness
from tests.connect.connectors.targets import orphans_wait_for_their_delete

pytestmark = [
    pytest.mark.interop,
    pytest.mark.usefixtures("libraries"),
    pytest.mark.filterwarnings("ignore"),
]
UPSERT = {
    "insert.mode": "upsert",
    "pk.mode": "record_key",
    "pk.fields": "id",
    "delete.enabled": True,
}


def iceberg(folder, more=None, worker=None):
    config = {
        "iceberg.catalog.uri": f"sqlite:///{folder}/catalog.db",
        "iceberg.catalog.warehouse": folder / "warehouse",
    }
    return SinkHarness("IcebergSink", config | (more or {}), worker=worker)


def rows_of(sink, table="test"):
    rows = sink.task._catalog.load_table(("default", table)).scan().to_arrow().to_pylist()
    return sorted(rows, key=lambda row: row["id"])


def test_iceberg_repeats_nothing_after_a_crash_until_offsets_are_reset(tmp_path):
    with iceberg(tmp_path) as sink:
        sink.put({"id": n} for n in range(2))
        sink.task.flush()
        sink.put([{"id": 2, "code": "007"}, {"id": "x"}])
        sink.restart()
        sink.task.flush()
        expected = [{"id": 0, "code": None}, {"id": 1, "code": None}, {"id": 2, "code": "007"}]
        assert rows_of(sink) == expected
        assert [record.offset for record, _ in sink.reported] == [3]
        sink.task.alter_offsets(sink.task.config, sink.task.context, [(("test", 0), None)])
        sink.restart()
        sink.commit()
        assert len(rows_of(sink)) == 6


def test_iceberg_upserts_and_deletes(tmp_path):
    fields = {"price": Schema.decimal(2), "n": Schema.INT8}
    old = Schema.struct(fields)
    new = Schema.struct(fields | {"tags": Schema.array(Schema.STRING)})
    row = {"price": Decimal("1.50"), "n": 1}

    def record(key, value, schema):
        return Record("shop.orders", value, key, schema, Schema.INT64)

    with iceberg(tmp_path, UPSERT) as sink:
        sink.put(record(key, row, old) for key in (1, 2, 3))
        sink.commit()
        sink.put(
            [record(1, None, None), record(3, row, old), record(3, row | {"tags": ["a"]}, new)]
        )
        sink.commit()
        sink.put([record(4, row | {"tags": ["b"]}, new)])
        sink.commit()
        assert rows_of(sink, "shop_orders") == [
            {"id": key, **row, "tags": tags} for key, tags in [(2, None), (3, ["a"]), (4, ["b"])]
        ]


def test_iceberg_waits_for_the_delete_of_a_row_that_it_lacks(tmp_path, monkeypatch):
    with iceberg(tmp_path, UPSERT) as sink:
        orphans_wait_for_their_delete(sink, monkeypatch)
        assert rows_of(sink) == [{"id": 1, "doc": "new"}]


def test_iceberg_keeps_null_lists_and_maps_of_structs_also_when_it_rewrites(tmp_path):
    import pyarrow.parquet as pq

    item = Schema.struct({"x": Schema.INT32})
    fields = {"l": Schema.array(item), "m": Schema.map(Schema.STRING, item)}
    schema = Schema.struct({name: each.as_optional() for name, each in fields.items()})
    values = [{"l": None, "m": None}, {"l": [], "m": {}}, {"l": [{"x": 1}], "m": {"k": {"x": 2}}}]
    with iceberg(tmp_path, UPSERT) as sink:
        sink.put(Record("test", each, n, schema) for n, each in enumerate([*values, values[0]]))
        sink.commit()
        sink.put([Record("test", None, 3)])
        sink.commit()
        (task,) = sink.task._catalog.load_table("default.test").scan().plan_files()
    stored = pq.read_table(task.file.file_path.removeprefix("file://"))
    assert stored.drop_columns("id").to_pylist(maps_as_pydicts="strict") == values


def test_dlt_lets_neither_fields_nor_topics_replace_each_other(tmp_path):
    config = {"destination": "duckdb", "destination.credentials": tmp_path / "lake.duckdb"}
    with SinkHarness("DltSink", config | UPSERT) as sink:
        sink.put([Record("test", {"o": {"a": 1}, "o__a": 2}, 1)])
        sink.commit()
        with pytest.raises(ConnectError, match="each other"):
            sink.put([Record("Test", {"n": 1}, 1)])
    assert ["'o__a'" in str(error) for _, error in sink.reported] == [True]


def test_dlt_merges_and_keeps_text_as_text(tmp_path):
    database = tmp_path / "lake.duckdb"
    config = {"destination": "duckdb", "destination.credentials": database, **UPSERT}
    with SinkHarness("DltSink", config) as sink:
        sink.put(Record("test", {"seen": "2024-02-01T00:00:00Z"}, key) for key in (1, 2, 3))
        sink.commit()
        sink.restart()
        sink.put([Record("test", None, 1), Record("test", {"seen": "x"}, 2)])
        sink.put([Record("test", {"seen": "y", "code": "007"}, 2)])
        sink.commit()
        sink.put([Record("test", {"seen": "z"}, 4)])
        sink.commit()
    with duckdb.connect(str(database)) as db:
        rows = db.execute("SELECT id, seen, code FROM kafka.test ORDER BY id").fetchall()
    assert rows == [(2, "y", "007"), (3, "2024-02-01T00:00:00Z", None), (4, "z", None)]


def test_configs_import_no_code_and_stay_in_the_allowed_folders(tmp_path):
    worker = {"connector.allowed.paths": tmp_path / "allowed"}
    with pytest.raises(ConfigError, match="not taken from a connector"):
        iceberg(tmp_path, {"iceberg.catalog.py-io-impl": "json.loads"})
    with pytest.raises(ConfigError, match="outside the allowed"):
        iceberg(tmp_path, worker=worker)
    with pytest.raises(ConfigError, match="no such destination"):
        SinkHarness("DltSink", {"destination": "json.loads"})
    config = {"destination": "duckdb", "destination.credentials": tmp_path / "x.duckdb"}
    with pytest.raises(ConfigError, match="outside the allowed"):
        SinkHarness("DltSink", config, worker=worker)


def test_iceberg_offsets_without_a_topic_id_work_and_get_one(tmp_path):
    import pyarrow as pa

    with iceberg(tmp_path) as sink:
        catalog, rows = sink.task._catalog, pa.table({"id": [0]})
        catalog.create_namespace("default")
        properties = {"commit.retry.num-retries": "0", "connect.offset.test/test/0": "1"}
        catalog.create_table("default.test", rows.schema, properties=properties).append(rows)
        sink.put([{"id": 0}, {"id": 1}])
        sink.commit()
        assert rows_of(sink) == [{"id": 0}, {"id": 1}]
        sink.recreate_topic("test")
        with pytest.raises(ConnectError, match="created again"):
            sink.put([{"id": 2}])


@pytest.mark.parametrize("own", [{}, {"commit.retry.num-retries": "7"}])
def test_iceberg_keeps_the_tables_retry_properties_and_merges_manifests(tmp_path, own):
    wanted = own | {"commit.manifest.min-count-to-merge": "3"}
    config = {f"iceberg.tables.auto-create-props.{key}": text for key, text in wanted.items()}

    def commit(number):
        sink.put([{"id": number}])
        sink.commit()
        table = sink.task._catalog.load_table("default.test")
        return table, {key: text for key, text in table.properties.items() if key[:7] == "commit."}

    with iceberg(tmp_path, config) as sink:
        table, stored = commit(0)
        assert stored == wanted
        with table.transaction() as as_an_earlier_release:
            as_an_earlier_release.set_properties({"commit.retry.num-retries": "0"})
            as_an_earlier_release.remove_properties("connect.commit-retries-restored")
        table, stored = commit(1)
        assert stored == wanted
        table.transaction().set_properties({"commit.retry.num-retries": "0"}).commit_transaction()
        table, stored = commit(2)
        assert stored["commit.retry.num-retries"] == "0"
        assert len(table.current_snapshot().manifests(table.io)) == 1
        assert rows_of(sink) == [{"id": n} for n in range(3)]


def test_dlt_does_not_take_a_users_field_for_a_delete(tmp_path):
    config = {"destination": "duckdb", "destination.credentials": tmp_path / "lake.duckdb"}
    with SinkHarness("DltSink", config | UPSERT) as sink:
        sink.put([Record("test", {"_deleted": True}, 1)])
        sink.commit()
    assert ["_deleted" in str(error) for _, error in sink.reported] == [True]


def javas(folder, more):
    config = {
        "iceberg.catalog.catalog-impl": "org.apache.iceberg.jdbc.JdbcCatalog",
        "iceberg.catalog.uri": f"jdbc:sqlite:{folder}/catalog.db",
        "iceberg.catalog.warehouse": folder / "warehouse",
        "iceberg.tables": "default.test",
        "iceberg.tables.auto-create-enabled": True,
    }
    return SinkHarness("org.apache.iceberg.connect.IcebergSinkConnector", config | more)


def test_iceberg_makes_the_table_that_javas_settings_describe(tmp_path, caplog):
    days = Schema("int32", name="io.debezium.time.Date", optional=True)
    fields = {"id": Schema.INT32, "at": Schema.TIMESTAMP, "day": days, "p": Schema.decimal(2, 5)}
    row = {"id": 1, "at": datetime(1970, 1, 1, 0, 0, 2, tzinfo=UTC), "day": 3, "p": Decimal("1.50")}
    more = {
        "iceberg.table.default.test.partition-by": "days(at), bucket(id, 4)",
        "output.form": "java",
        "iceberg.tables.auto-create-props.owner": "ann",
        "iceberg.tables.write-props.write.parquet.compression-codec": "gzip",
    }
    with javas(tmp_path, more) as sink:
        sink.put([Record("test", row, None, Schema.struct(fields)), None])
        sink.commit()
        sink.put([{"id": "2", "at": 2000, "day": 3, "p": 1.499, "unknown": 0}])
        sink.commit()
        assert (rows_of(sink), sink.reported) == ([row, row | {"id": 2}], [])
        table = sink.task._catalog.load_table("default.test")
    assert [(str(each.field_type), each.required) for each in table.schema().fields] == [
        ("int", True),
        ("timestamptz", True),
        ("int", False),
        ("decimal(38, 2)", True),
    ]
    assert [each.name for each in table.spec().fields] == ["at_day", "id_bucket"]
    assert table.properties["owner"] == "ann"
    files = map(pq.read_metadata, tmp_path.rglob("*.parquet"))
    assert {each.row_group(0).column(0).compression for each in files} == {"GZIP"}
    assert "'unknown' are changed" in caplog.text


@pytest.mark.parametrize("lossy", [False, True])
def test_iceberg_drops_data_only_if_output_form_is_set(tmp_path, lossy):
    more = {"iceberg.tables.route-field": "to", "iceberg.table.default.test.route-regex": "a"}
    schema = Schema.struct({"to": Schema.STRING, "id": Schema("int32", optional=True, default=7)})
    with javas(tmp_path, more | ({"output.form": "java"} if lossy else {})) as sink:
        sink.put([Record("test", {"to": "a", "id": None}, None, schema)])
        sink.commit()
        for value in ({"to": "a", "id": 1.25}, {"to": "a", "id": 2, "x": 0}, {"to": "b"}, None):
            sink.put([value])
            sink.commit()
        assert [row["id"] for row in rows_of(sink)] == ([1, 2, 7] if lossy else [None])
    named = ("value.adjustments", "evolve-schema-enabled", "output.form", "on.null.values")
    for (_, error), setting in zip(sink.reported, () if lossy else named, strict=True):
        assert setting in str(error)


def test_iceberg_requires_nested_fields_for_as_long_as_their_schema_does(tmp_path):
    def record(n, at, name="a", *, optional=False, **added):
        inner = {"x": Schema.INT32.as_optional(optional), "tags": Schema.array(Schema.STRING)}
        fields = {"id": Schema.INT32, "name": Schema.STRING.as_optional(optional)}
        schema = Schema.struct(fields | {"at": Schema.struct(inner | added, optional=True)})
        return Record("test", {"id": n, "name": name, "at": at}, None, schema)

    def required(*records):
        sink.put(records)
        sink.commit()
        assert not sink.reported
        schema = sink.task._catalog.load_table("default.test").schema()
        return {name for name in schema.column_names if schema.find_field(name).required}

    more = {"upsert-mode-enabled": True, "default-id-columns": "id", "evolve-schema-enabled": True}
    always, at = {"id", "at.tags", "at.tags.element"}, {"x": 1, "tags": ["t"]}
    with javas(tmp_path, {f"iceberg.tables.{name}": text for name, text in more.items()}) as sink:
        assert required(record(1, None), record(2, at)) == {*always, "name", "at.x"}
        assert required(record(2, at | {"y": 2}, y=Schema.INT32)) == {*always, "name", "at.x"}
        last = record(2, at | {"x": None, "y": 3}, None, optional=True, y=Schema.INT32)
        assert required(last) == always
        assert rows_of(sink) == [record(1, None).value, last.value]


def test_iceberg_follows_an_operation_field_and_nests_plain_json(tmp_path):
    more = {"cdc-field": "cdc.op", "default-id-columns": "id", "evolve-schema-enabled": True}
    last = {"id": 1, "cdc": {"op": "U", "by": "ann"}, "tags": [1]}
    with javas(tmp_path, {f"iceberg.tables.{name}": text for name, text in more.items()}) as sink:
        sink.put(
            {"id": n, "cdc": {"op": op}, "tags": []} for n, op in ((1, "I"), (2, "I"), (2, "D"))
        )
        sink.put([None, last])
        sink.commit()
        assert (rows_of(sink), sink.reported) == ([last], [])


def test_iceberg_resumes_where_a_restored_topic_diverges(tmp_path):
    with iceberg(tmp_path, {"on.topic.restore": "resume"}) as sink:
        sink.put({"id": n} for n in range(3))
        sink.commit()
        sink.restore_topic("test", 1)
        sink.put([{"id": 3}])
        sink.task.flush()
        sink.restart()
        sink.commit()
        assert [row["id"] for row in rows_of(sink)] == [0, 1, 2, 3]


def test_under_javas_name_iceberg_reads_a_number_as_a_time_but_changes_no_text(tmp_path):
    schema = Schema.struct({"id": Schema.INT32, "at": Schema.TIMESTAMP})
    row = {"id": 7, "at": datetime(1970, 1, 1, 0, 0, 2, tzinfo=UTC)}
    with javas(tmp_path, {}) as sink:
        sink.put([Record("test", row, None, schema)])
        sink.commit()
        sink.put([{"id": "7", "at": 2000}, {"id": "007", "at": 2000}, {"id": 7, "at": 0.0001}])
        sink.commit()
        assert rows_of(sink) == [row, row]
    assert [":convert" in str(e) for _, e in sink.reported] == [True] * 2

"""The folder source on real files, as people save them."""

import gzip
import os
from datetime import UTC, date, datetime
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from barnabas.connect import ConfigError, Schema
from tests.connect.connectors.folders import folder, read, values

TABLE = 'id,city,price\n007,"Köln, DE",1.5\n008,"two\nlines",2\n'
ROWS = [
    {"id": "007", "city": "Köln, DE", "price": "1.5"},
    {"id": "008", "city": "two\nlines", "price": "2"},
]


@pytest.mark.parametrize(
    "data",
    [
        TABLE,
        TABLE.rstrip(),
        TABLE + "\x1a",
        TABLE.encode("utf-8-sig"),
        TABLE.encode("utf-16"),
        gzip.compress(TABLE.encode(), mtime=0),
        "Prices of 2024\n\n" + TABLE + "\n,,\n",
        'sep=;\r\nid;city;price\r\n007;Köln, DE;1.5\r\n008;"two\nlines";2\r\n',
    ],
    ids=["plain", "no end", "ctrl-z", "bom", "utf-16", "gzip", "title", "semicolons"],
)
def test_common_csv_variants_give_the_same_rows(tmp_path, data):
    assert read(tmp_path, "a.csv", data) == (ROWS, [])


@pytest.mark.parametrize(
    ("name", "data", "cause"),
    [
        ("a.csv", TABLE.encode("cp1252"), "line 2: byte 0xf6 is not UTF-8"),
        ("a.csv", "1,2\n3,4\n", "csv.columns"),
        ("a.csv", 'a,b\n1,"open\n', "quote is not closed"),
        ("a.csv", "a,a\n1,2\n", "twice"),
        ("a.csv", "Who,,What\nid,city,price\n007,Oslo,1.5\n", "csv.skip.rows=1, else 0"),
        ("a.csv", b"PK\x03\x04\x14\0\xf7!", "an archive"),
        ("a.csv", TABLE.encode("utf-16-le"), "or set encoding"),
        ("a.csv.gz", gzip.compress(TABLE.encode(), mtime=0)[:-12], "incomplete"),
        ("a.json", '[{"a": 1}]', "one object per line"),
        ("a.parquet", b"PAR1 cut off", "not a complete Parquet file"),
    ],
)
def test_a_file_that_cannot_be_read_is_reported_and_kept(tmp_path, name, data, cause):
    (tmp_path / name).write_bytes(data.encode() if isinstance(data, str) else data)
    with folder(tmp_path, cleanup_policy="delete") as source:
        assert values(source) == []
        source.commit()
        [(_, error)] = source.reported
    assert cause in str(error)
    assert name in str(error)
    assert (tmp_path / name).exists()


@pytest.mark.parametrize(
    ("cell", "kind", "more", "expected"),
    [
        ("1,5", "float64", {}, 1.5),
        ("1.234,50", "decimal(2)", {}, Decimal("1234.50")),
        ("1,234.50", "decimal(2)", {}, Decimal("1234.50")),
        ("1 234 567", "int64", {}, 1234567),
        ("1.234", "int32", {"csv_decimal_separator": ","}, 1234),
        ("1.234", "float64", {}, "set csv.decimal.separator"),
        ("1.5", "float64", {"csv_decimal_separator": ","}, "not a number"),
        ("1,5", "float64", {"csv_decimal_separator": "."}, "not a number"),
        ("1.5", "int64", {}, "whole number"),
        ("300", "int8", {}, "range of int8"),
        ("1,25", "decimal(1)", {}, "decimal places"),
        ("x", "int64", {}, "not a number"),
        ("", "int64", {}, None),
        ("NA", "int64", {"csv_null_values": "NA"}, None),
        ("Yes", "boolean", {}, True),
        ("01/02/2024", "date", {}, "set csv.date.format"),
        ("01/02/2024", "date", {"csv_date_format": "dd/MM/yyyy"}, date(2024, 2, 1)),
        (
            "2024-07-01 12:00",
            "timestamp",
            {"timezone": "Europe/Berlin"},
            datetime(2024, 7, 1, 10, tzinfo=UTC),
        ),
    ],
)
def test_typed_columns(tmp_path, cell, kind, more, expected):
    rows, errors = read(tmp_path, "a.csv", f"id;v\n007;{cell}\n", csv_types=f"v:{kind}", **more)
    if isinstance(expected, str):
        assert rows == []
        assert "line 2, column 'v'" in errors[0]
        assert expected in errors[0]
    else:
        assert (rows, errors) == ([{"id": "007", "v": expected}], [])


def test_bad_rows_are_reported_once_and_the_others_flow(tmp_path):
    (tmp_path / "my data.jsonl").write_text('{"id":1}\n\n{oops\n{"no":2}\n{"id":3}')
    with folder(tmp_path, key_field="id", topic="in-${file}") as source:
        records = source.read()
        source.commit()
        source.restart()
        assert values(source) == []
        assert [record.value for record, _ in source.reported] == [b"{oops", {"no": 2}]
    assert [(r.topic, r.key) for r in records] == [("in-my_data", 1), ("in-my_data", 3)]
    assert records[0].headers == [("file", "my data.jsonl")]


def test_resumes_inside_a_file(tmp_path):
    (tmp_path / "a.csv").write_text("n,pad\n" + "".join(f"{n},{'x' * 300}\n" for n in range(3000)))
    with folder(tmp_path) as source:
        first = [record.value for record in source.poll()]
        source.commit()
        source.poll()
        source.restart()
        assert 0 < len(first) < 3000
        assert [int(row["n"]) for row in first + values(source)] == list(range(3000))


def test_grown_touched_and_replaced_files(tmp_path):
    path = tmp_path / "a.csv"
    with folder(tmp_path) as source:
        steps = [("n\na\n", "a"), ("n\na\nb\n", "b"), ("n\na\nb\n", ""), ("n\nc\nd\ne\n", "cde")]
        for second, (text, expected) in enumerate(steps):
            path.write_text(text)
            os.utime(path, (second, second))
            assert "".join(row["n"] for row in values(source)) == expected


def test_files_move_only_after_the_commit_and_young_ones_wait(tmp_path):
    done = tmp_path / "done"
    more = {"cleanup_policy": "move", "finished_path": done, "file_minimum_age_ms": 600_000}
    with folder(tmp_path, files="**/*", **more) as source:
        for second in (1, 2):
            (tmp_path / "a.csv").write_text(TABLE)
            assert values(source) == []
            os.utime(tmp_path / "a.csv", (second, second))
            assert values(source) == ROWS
            assert (tmp_path / "a.csv").exists()
            source.commit()
            assert not (tmp_path / "a.csv").exists()
    assert sorted(path.name for path in done.iterdir()) == ["a.csv", "a.csv.1"]


def test_parquet_keeps_its_types(tmp_path):
    at = datetime(2024, 1, 2, 3, 4, 5, tzinfo=UTC)
    columns = {
        "id": pa.array([2**64 - 1], pa.uint64()),
        "at": pa.array([at], pa.timestamp("ns", "Europe/Berlin")),
        "price": pa.array([Decimal("1.50")], pa.decimal128(5, 2)),
        "city": pa.array(["Köln"]).dictionary_encode(),
        "tags": pa.array([[{"a": 1}]], pa.list_(pa.map_(pa.string(), pa.int32()))),
        "none": pa.nulls(1),
    }
    pq.write_table(pa.table(columns), tmp_path / "a.parquet")
    with folder(tmp_path) as source:
        [record] = source.read()
    assert list(record.value.values()) == [2**64 - 1, at, Decimal("1.50"), "Köln", [{"a": 1}], None]
    assert record.value_schema.by_name["at"] == Schema.TIMESTAMP.as_optional()


@pytest.mark.parametrize(
    ("more", "text"),
    [
        ({"files": "../*"}, "inside the folder"),
        ({"csv_types": "a:int"}, "COLUMN:TYPE"),
        ({"cleanup_policy": "move"}, "finished.path"),
        ({"csv_seperator": ";"}, "csv.separator"),
        ({"encoding": "ansi-x"}, "cp1252"),
    ],
)
def test_invalid_configs_are_refused(tmp_path, more, text):
    with pytest.raises(ConfigError, match=text):
        folder(tmp_path, **more)


def test_warns_of_a_total_row_and_of_a_file_without_rows(tmp_path, caplog):
    (tmp_path / "empty.csv").write_text("")
    assert len(read(tmp_path, "a.csv", "id,n\na,1\nTotal,1\n")[0]) == 2
    assert "a.csv: line 3 looks like a total" in caplog.text
    assert "empty.csv has no rows" in caplog.text


def test_an_unnamed_column_is_not_taken_for_a_header_in_two_rows(tmp_path):
    rows = [{"column_1": "0", "city": "Oslo"}, {"column_1": "1", "city": "Rome"}]
    assert read(tmp_path, "a.csv", ",city\n0,Oslo\n1,Rome\n") == (rows, [])

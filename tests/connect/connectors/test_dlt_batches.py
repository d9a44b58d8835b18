"""The dlt sink makes the same tables, types and bad records wherever its batches are cut."""

import random
from decimal import Decimal
from itertools import pairwise

import duckdb
import pytest

from barnabas.connect import Record
from barnabas.connect.testing import SinkHarness

pytestmark = [
    pytest.mark.interop,
    pytest.mark.usefixtures("libraries"),
    pytest.mark.filterwarnings("ignore"),
]
UPSERT = {"insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": True}
VALUES = (12, 12.5, 3.0, 2**53 + 1, Decimal("1.25"), "007", "2024-01-01T00:00:00Z", True, b"", None)


def outcome(path, parts, config):
    """Each table's column types and rows, without dlt's ids and the mark of deletes, and the refused offsets."""
    place = {"destination": "duckdb", "destination.credentials": path}
    with SinkHarness("DltSink", place | config) as sink:
        for number, part in enumerate(parts):
            sink.put(part)
            sink.commit()
            if number % 2:
                sink.restart()
    tables = {}
    with duckdb.connect(str(path)) as db:
        for table, column, kind in db.execute(
            "SELECT table_name, column_name, data_type FROM information_schema.columns "
            "WHERE table_schema = 'kafka' AND table_name LIKE 'test%' "
            "AND (column_name = '_dlt_list_idx' OR NOT starts_with(column_name, '_d'))"
        ).fetchall():
            tables.setdefault(table, {})[column] = kind
        for table, columns in tables.items():
            rows = db.execute(f"SELECT {', '.join(sorted(columns))} FROM kafka.{table}").fetchall()
            tables[table] = columns, sorted(rows, key=repr)
    return tables, sorted(record.offset for record, _ in sink.reported)


@pytest.mark.release
def test_a_replaced_row_still_decides_types_and_keys(tmp_path):
    changes = [
        ({"id": 1}, {}),
        ({"id": 2}, {"n": 1}),
        ({"id": 1}, {"n": 1.5}),
        ({"id": 3}, {"code": "x", "tags": ["x"]}),
        ({"id": 3}, None),
        ({"id": 4}, {"code": 7, "tags": [7]}),
        ({"other": 1}, {"n": 2}),
        ({"id": 1.5}, {"n": 2}),
    ]
    records = [Record("test", value, key) for key, value in changes]
    tables, refused = outcome(tmp_path / "a.duckdb", [records[:5], records[5:]], UPSERT)
    columns, rows = tables["test"]
    assert columns == {"code": "VARCHAR", "id": "BIGINT", "n": "BIGINT", "n__v_double": "DOUBLE"}
    assert rows == [("7", 4, None, None), (None, 1, None, 1.5), (None, 2, 1, None)]
    assert tables["test__tags"][1] == [(0, "7")]
    assert refused == [6, 7]


@pytest.mark.release
@pytest.mark.parametrize("cuts", [(0, 7), (0, 1, 2, 7)], ids=["together", "restarted"])
def test_a_column_belongs_to_the_first_field_that_reaches_it(tmp_path, cuts):
    values = [
        {"userId": 1, "myTags": [{"aB": 1}]},
        {"userId": 2, "o": {"a": 1}},
        {"user_id": 3},
        {"userId": 4, "user_id": None},
        {"o__a": 5},
        {"my_tags": [6]},
        {"myTags": [{"a_b": 7}]},
    ]
    records = [Record("test", value) for value in values]
    parts = [records[start:end] for start, end in pairwise(cuts)]
    tables, refused = outcome(tmp_path / "a.duckdb", parts, {})
    assert tables["test"][1] == [(1, 2), (None, 1)]
    assert refused == [2, 3, 4, 5, 6]


@pytest.mark.release
@pytest.mark.seeds([1], release=1)
def test_batch_cuts_change_nothing(tmp_path, seed):
    chance = random.Random(seed)

    def value(depth=0):
        draw = chance.random()
        if depth < 2 and draw < 0.2:
            return [value(depth + 1) for _ in range(chance.randrange(3))]
        return {"x": value(depth + 1)} if depth < 2 and draw < 0.35 else chance.choice(VALUES)

    records = [Record("test", {"a": 12}, {"code": "a"})]
    for _ in range(15):
        row = {name: value() for name in "abcd" if chance.random() < 0.5}
        key = {"code": chance.choice(["a", "A", "a ", "b"])}
        records.append(Record("test", row if chance.random() < 0.85 else None, key))
    cuts = [0, *sorted(chance.sample(range(1, len(records)), 4)), len(records)]
    parts = [records[start:end] for start, end in pairwise(cuts)]
    config = {} if seed % 3 == 0 else UPSERT
    together = outcome(tmp_path / "a.duckdb", [records], config)
    assert together[0]["test"][1]
    assert outcome(tmp_path / "b.duckdb", parts, config) == together

"""Change capture against MySQL and MariaDB: values, positions, odd transactions and refusals."""

import json
import random
import re
from itertools import product

import pytest

from barnabas.connect import ConnectError
from barnabas.connect.errors import Unavailable
from tests.interop.connect.capturing import fold
from tests.interop.mysql.column_types import MARIADB, MYSQL, history
from tests.interop.mysql.servers import Database, MariaDb, MySql
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

TABLE = "CREATE TABLE t (id int PRIMARY KEY, note text)"
SERVERS = {
    "mysql": MySql,
    "mariadb": MariaDb,
    "no-gtids": lambda: MySql("--gtid-mode=OFF", "--enforce-gtid-consistency=OFF"),
}


@pytest.fixture(
    scope="module", params=["mysql", "mariadb", pytest.param("no-gtids", marks=pytest.mark.release)]
)
def server(request):
    with SERVERS[request.param]() as running:
        yield running


@pytest.fixture
def db(server):
    database = Database(server)
    yield database
    server.run(f"DROP DATABASE {database.name}")


def ids(records):
    return [(record.value["op"], record.key["id"]) for record in records if record.value]


def refusal(db, source):
    with pytest.raises(ConnectError) as caught, source:
        db.read(source)
    assert not isinstance(caught.value, Unavailable)
    return str(caught.value)


def started(db, *statements, **config):
    """The offsets of a connector that has seen these statements in its snapshot."""
    db.run(*statements)
    with db.capture(**config) as source:
        db.read(source)
        source.commit()
    return source.offsets


def since(db, offsets, **config):
    with db.capture(offsets, **config) as source:
        records = db.read(source)
        assert source.reported == []
        return records


def assert_log_and_snapshot_agree(db, offsets, **config):
    """The server's text is the oracle for the decoders of the log."""

    def shown(records):
        def value(name, cell):
            return json.loads(cell) if name == "io.debezium.data.Json" and cell else cell

        return sorted(
            (
                (
                    r.topic,
                    r.key_schema,
                    row,
                    [value(s.name, r.value["after"][n]) for n, s in row.fields],
                )
                for r in records
                for row in [r.value_schema.by_name["after"]]
            ),
            key=lambda each: (each[0], each[3][0]),
        )

    streamed, read = shown(since(db, offsets, **config)), shown(since(db, (), **config))
    assert streamed
    for got, expected in zip(streamed, read, strict=True):
        assert got == expected


@pytest.mark.release
def test_generated_rows_of_every_type_are_the_same_from_the_log_and_from_a_snapshot(db, seed):
    more = MARIADB if db.is_mariadb else MYSQL if db.server.has_vectors else ()
    offsets = started(db)
    db.run(*history(random.Random(seed), more)[0])
    assert_log_and_snapshot_agree(db, offsets)


def test_odd_values_are_the_same_from_the_log_and_from_a_snapshot(db):
    charsets = ("utf16", "utf32", "ucs2", "sjis", "ujis", "big5", "latin1", "koi8r")
    labels = ", ".join(f"'l{n}'" for n in range(300))
    columns = {
        **{f"char(70) CHARACTER SET {name}": "'aЖ中€\u0081 '" for name in charsets},
        "year": "0",
        "int unsigned": "4294967295",
        "bit(3)": "5",
        "tinyint": "-1",
        "date": "'0000-00-00'",
        "date NOT NULL": "'0000-00-00'",
        "date NULL": "'0000-03-01'",
        "datetime(1)": "'0001-01-01 00:00:00.9'",
        "timestamp NULL": "0",
        "float": "16777217.5",
        "float(7,2)": "1.1",
        "decimal(65,30)": "-" + "9" * 35 + "." + "1" * 30,
        "decimal(4,4)": "-0.0001",
        "time(1)": "'-00:00:00.1'",
        f"enum({labels})": "'l299'",
        "enum('é', 'it''s') CHARACTER SET latin1": "'é'",
        "enum('a')": "'none of them'",
        "binary(255)": "'a'",
        "longblob": "REPEAT('x', 300000)",
        "json": "JSON_ARRAY(REPEAT('y', 70000), -70000, 1e300, JSON_OBJECT('k', 18446744073709551615))",
        "int INVISIBLE": "7",
    }
    if db.is_mariadb:
        columns |= {"inet6": "'::ffff:1.2.0.0'", "inet4": "'10.0.0.0'", "text UNIQUE": "'long'"}
        columns |= {
            "year(2)": "1969",
            "text CHARACTER SET utf8mb3": "x'EDA0BDEDB880'",
            "text CHARACTER SET ucs2": "x'D83DDE00'",
            "text COMPRESSED CHARACTER SET latin1": "REPEAT('é', 900)",
            "blob COMPRESSED": "REPEAT(x'ff00', 900)",
            "tinytext COMPRESSED": "''",
            "varchar(255) COMPRESSED CHARACTER SET latin1": "'short'",
            "varchar(254) COMPRESSED CHARACTER SET latin1": "REPEAT('a', 254)",
        }
    else:
        stamps = "CAST('2024-01-02 03:04:05.6' AS DATETIME(1)), CAST('-1:02:03' AS TIME)"
        columns["json NULL"] = f"JSON_ARRAY({stamps}, DATE('2024-01-02'), -1.50, x'cafe')"
    names = [f"c{n}" for n in range(len(columns))]
    offsets = started(db)
    db.run(
        "SET sql_mode = ''",
        f"CREATE TABLE t (id int PRIMARY KEY, {', '.join(map(' '.join, zip(names, columns, strict=True)))})",
        *["CREATE INDEX functional ON t ((id + 1))"] * (not db.is_mariadb),
        f"INSERT INTO t (id, {', '.join(names)}) VALUES (1, {', '.join(columns.values())})",
    )
    assert_log_and_snapshot_agree(db, offsets, zero_date_handling_mode="null")


def test_a_zero_date_is_a_bad_record_unless_a_setting_asks_for_null(db):
    columns = "a date, b datetime, c timestamp NULL, d date NOT NULL DEFAULT '1970-01-03'"
    offsets = started(db, f"CREATE TABLE t (id int PRIMARY KEY, {columns})")
    inserts = (f"INSERT INTO t (id, {name}) VALUES ({n}, 0)" for n, name in enumerate("abcd"))
    db.run("SET sql_mode = ''", *inserts, "INSERT INTO t (id) VALUES (4)")
    for start in (offsets, ()):
        with db.capture(start) as source:
            assert [each.key["id"] for each in db.read(source)] == [4]
        assert ["zero.date.handling.mode=null" in str(e) for _, e in source.reported] == [True] * 4
        for asked in ({"zero_date_handling_mode": "null"}, {"output_form": "java"}):
            assert [each.value["after"] for each in since(db, start, **asked)] == [
                {"id": n, "a": None, "b": None, "c": None, "d": 2} for n in range(5)
            ]


@pytest.mark.parametrize(
    "mask", ["column.truncate.to.4.chars", "column.mask.hash.SHA-256.with.salt.pepper"]
)
def test_a_zero_date_that_is_sent_as_null_is_masked_like_a_null(db, mask):
    config = {mask: f"{db.name}.t.seen", "zero.date.handling.mode": "null"}
    offsets = started(db, "CREATE TABLE t (id int PRIMARY KEY, seen timestamp NULL)", **config)
    db.run("SET sql_mode = ''", "INSERT INTO t VALUES (1, 0), (2, NULL)")
    for start in (offsets, ()):
        assert [each.value["after"]["seen"] for each in since(db, start, **config)] == [None] * 2


def test_a_cascade_that_is_not_logged_stops_the_task_unless_a_setting_accepts_it(db):
    if db.server.has_vectors:
        pytest.skip("this server logs cascades")
    offsets = started(db, TABLE)
    db.run(
        "CREATE TABLE c (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE)"
    )
    db.run("INSERT INTO t VALUES (1, 'a')")
    for start in (offsets, ()):
        assert "cascade.handling.mode=warn" in refusal(db, db.capture(start))
    assert ids(since(db, offsets, cascade_handling_mode="warn")) == [("c", 1)]


def test_mariadbs_addresses_and_uuids_are_as_it_prints_them(db):
    if not db.is_mariadb:
        pytest.skip("only MariaDB has these types")
    offsets = started(db, "CREATE TABLE t (id int PRIMARY KEY, a inet6, u uuid)")
    addresses = [":".join(groups) for groups in product(("0", "ffff"), repeat=8)]
    rows = (
        f"({n}, '{each}', '018f3c5e-1234-{n % 7 + 1}abc-8def-0123456789ab')"
        for n, each in enumerate(addresses)
    )
    db.run(f"INSERT INTO t VALUES {', '.join(rows)}")
    assert_log_and_snapshot_agree(db, offsets)


def test_invalid_text_is_a_bad_record_and_a_sequence_is_no_table(db):
    if not db.is_mariadb:
        pytest.skip("only MariaDB has either")
    offsets = started(db, TABLE, "CREATE SEQUENCE kept", "CREATE SEQUENCE gone START WITH 2")
    db.run(
        "INSERT INTO t VALUES (nextval(kept), x'EDA0BD'), (nextval(gone), '')", "DROP SEQUENCE gone"
    )
    for start in (offsets, ()):
        with db.capture(start) as source:
            assert [each.key for each in db.read(source)] == [{"id": 2}]
        advice = dict(re.findall(r"(\S+)=(\w+)", str(source.reported[0][1])))
        assert [each.value["after"]["note"] for each in since(db, start, **advice)] == [None, ""]


def test_a_backslash_hides_no_rename_where_it_is_no_escape(db):
    config = {"column.exclude.list": f"{db.name}.t.note"}
    offsets = started(db, TABLE, **config)
    db.run(
        "SET sql_mode = NO_BACKSLASH_ESCAPES",
        r"ALTER TABLE t COMMENT 'c:\', CHANGE note n text COMMENT ''",
    )
    assert f"sent as {db.name}.t.n;" in refusal(db, db.capture(offsets, **config))


@pytest.mark.release
def test_a_table_that_becomes_system_versioned_stops_a_running_task(db):
    if not db.is_mariadb:
        pytest.skip("only MariaDB has such tables")
    db.run(TABLE, "INSERT INTO t VALUES (1, '')")
    with db.capture() as source:
        db.read(source)
        db.run("ALTER TABLE t ADD SYSTEM VERSIONING", "DELETE FROM t")
        with pytest.raises(ConnectError, match="system-versioned"):
            db.read(source)


def test_exchanging_a_captured_table_with_a_partition_logs_a_warning(db, caplog):
    config = {"table_include_list": f"{db.name}.t"}
    offsets = started(db, TABLE, TABLE.replace(" t ", " u ") + " PARTITION BY HASH (id)", **config)
    db.run("ALTER TABLE u EXCHANGE PARTITION p0 WITH TABLE t")
    assert since(db, offsets, **config) == []
    assert f"moved rows of {db.name}.t." in caplog.text


def test_a_timestamp_is_in_utc_and_a_datetime_is_as_stored_whatever_the_servers_zone(db):
    offsets = started(db, "CREATE TABLE t (id int PRIMARY KEY, a timestamp, b datetime)")
    db.run("INSERT INTO t VALUES (1, '1970-01-02 09:00:00', '1970-01-01 00:00:01')")
    (record,) = since(db, offsets)
    assert record.value["after"] == {"id": 1, "a": "1970-01-02T00:00:00Z", "b": 1000}


def test_changes_keep_the_columns_that_they_had_although_later_ddl_has_run(db):
    offsets = started(db, TABLE)
    db.run("INSERT INTO t VALUES (1, 'a')", "DELETE FROM t")
    db.run("ALTER TABLE t CHANGE note n int unsigned FIRST", "INSERT INTO t VALUES (4000000000, 2)")
    db.run("TRUNCATE /* all */ TABLE `t`", "DROP TABLE t")
    records = since(db, offsets, tombstones_on_delete="false")
    for asked in ({"output_form": "java"}, {"truncate_handling_mode": "skip"}):
        assert since(db, offsets, tombstones_on_delete="false", **asked)[-1].value["op"] == "c"
    assert [(each.value["op"], each.value["after"]) for each in records] == [
        ("c", {"id": 1, "note": "a"}),
        ("d", None),
        ("c", {"n": 4000000000, "id": 2}),
        ("t", None),
    ]


@pytest.mark.release
def test_the_records_are_the_same_with_a_restart_after_every_poll(db):
    def shown(records):
        names = ("status", "event_count", "transaction", "after", "ddl")
        return [[(each.value or {}).get(name) for name in names] for each in records]

    config = {"provide_transaction_metadata": "true", "include_schema_changes": "true"}
    offsets = started(db, TABLE)
    db.run(
        "BEGIN",
        "INSERT INTO t VALUES (1, ''), (2, '')",
        "UPDATE t SET id = 3 WHERE id = 1",
        "COMMIT",
    )
    db.run("FLUSH LOGS", "CREATE TABLE u AS SELECT * FROM t", "DELETE FROM t")
    expected, records = since(db, offsets, **config), []
    assert len(expected) == 18
    with db.capture(offsets, max_batch_size="1", **config) as source:
        while len(records) < len(expected):
            records += eventually(source.poll)
            source.commit()
            source.restart()
        assert shown(records + db.read(source)) == shown(expected)


def test_an_interrupted_snapshot_starts_over_and_keeps_the_deletes_of_what_it_had_sent(db):
    db.run(TABLE, "INSERT INTO t (id) VALUES (1), (2), (3), (4)")
    with db.capture(max_batch_size="1") as source:
        records = eventually(source.poll)
        source.commit()
        db.run("DELETE FROM t WHERE id = 1")
        source.restart()
        (rows,) = fold(records + db.read(source)).values()
    assert sorted(row["id"] for row in rows.values()) == [2, 3, 4]


def test_rows_that_were_rolled_back_are_not_sent(db):
    prepare = (
        "XA START '{0}'; INSERT INTO t (id) VALUES ({0}); XA END '{0}'; XA PREPARE '{0}'".format
    )
    db.run(TABLE, "CREATE TABLE plain (n int) ENGINE=MyISAM", *prepare(1).split("; "))
    db.run("FLUSH LOGS")
    config = {"table_include_list": f"{db.name}.t", "snapshot_mode": "no_data"}
    offsets = started(db, **config)
    db.run(*prepare(2).split("; "), "XA ROLLBACK '2'", *prepare(3).split("; "), "XA COMMIT '3'")
    db.run("XA COMMIT '1'", *prepare(4).split("; ")[:3], "XA COMMIT '4' ONE PHASE")
    # Undone rows stay in the log only beside a write to MyISAM, which MySQL's GTIDs forbid.
    mixed = ["INSERT INTO plain VALUES (1)"] * (db.is_mariadb or "gtids" not in offsets[0][1])
    db.run(
        *("BEGIN", "INSERT INTO t (id) VALUES (5)", "SAVEPOINT a", "INSERT INTO t (id) VALUES (6)"),
        *(*mixed, "ROLLBACK TO A", "INSERT INTO t (id) VALUES (7)", "COMMIT"),
    )
    assert ids(since(db, offsets, **config)) == [("c", n) for n in (3, 1, 4, 5, 7)]


@pytest.mark.release
def test_compressed_large_and_tagged_transactions_are_decoded(db):
    offsets = started(db, "CREATE TABLE t (id int PRIMARY KEY, note longtext)")
    switch = "GLOBAL log_bin_compress" if db.is_mariadb else "binlog_transaction_compression"
    noise = "CONCAT(" + ", ".join(["HEX(RANDOM_BYTES(1000))"] * 20) + ", REPEAT('x', 5000000))"
    db.run(
        f"SET {switch} = ON",
        "INSERT INTO t VALUES (1, REPEAT('a', 999))",
        f"INSERT INTO t VALUES (2, {noise})",
        f"SET {switch} = OFF",
    )
    db.run(
        "UPDATE t SET note = CONCAT(note, note, 'y') WHERE id = 2",
        "UPDATE t SET note = REVERSE(note) WHERE id = 2",
    )
    tagged = not db.is_mariadb and db.server.has_vectors and "gtids" in offsets[0][1]
    db.run(*["SET gtid_next = 'AUTOMATIC:tag'"] * tagged, "INSERT INTO t VALUES (3, '')")
    with db.capture(offsets) as source:
        (rows,) = fold(db.read(source)).values()
        assert [tuple(row.values()) for row in rows.values()] == db.run("SELECT * FROM t")
        assert (":tag:" in source.commit()[0][1].get("gtids", "")) == tagged
        source.restart()
        db.run("DELETE FROM t WHERE id = 1")
        assert ids(db.read(source)) == [("d", 1)]


@pytest.mark.release
@pytest.mark.parametrize(
    ("setting", "words"),
    [
        ("binlog_format = STATEMENT", "without its rows"),
        ("binlog_row_image = MINIMAL", "only parts"),
    ],
)
def test_a_change_that_a_session_logs_without_its_rows_stops_the_task(db, setting, words):
    config = {"table_include_list": f"{db.name}.t"}
    offsets = started(db, TABLE, "CREATE TABLE u LIKE t", "INSERT INTO t VALUES (1, '')", **config)
    db.run(f"SET {setting}", "INSERT INTO u (id) VALUES (1)")
    assert since(db, offsets, **config) == []
    db.run(f"SET {setting}", "UPDATE t SET note = 'a'")
    assert words in refusal(db, db.capture(offsets, **config))


def test_the_statements_in_a_refusal_fix_the_server_settings_and_the_grants(db):
    db.run(TABLE, "INSERT INTO t VALUES (1, '')", f"CREATE USER {db.name} IDENTIFIED BY 'pä€'")
    db.run("SET GLOBAL binlog_row_metadata = MINIMAL, GLOBAL binlog_row_image = MINIMAL")
    config = {"database_user": db.name, "database_password": "pä€"}
    for _ in range(2 if db.is_mariadb else 3):
        db.run(*re.findall("((?:SET|GRANT) .*?);", refusal(db, db.capture(**config))))
    assert ids(since(db, (), **config)) == [("r", 1)]


def test_changes_from_before_full_metadata_are_read_only_while_their_table_is_unaltered(db):
    offsets = started(db, "CREATE TABLE t (id int unsigned PRIMARY KEY, a enum('x'), b int)")
    db.run("SET GLOBAL binlog_row_metadata = MINIMAL")
    db.run("INSERT INTO t VALUES (4000000000, 'x', 1)", "SET GLOBAL binlog_row_metadata = FULL")
    assert [r.value["after"] for r in since(db, offsets)] == [{"id": 4000000000, "a": "x", "b": 1}]
    db.run("ALTER TABLE t DROP b, ADD c int")
    assert "has been altered since" in refusal(db, db.capture(offsets))


def test_enum_labels_that_the_catalog_may_have_lost_log_a_warning(db, caplog):
    offsets = started(db, "CREATE TABLE t (id int PRIMARY KEY, a enum('😀'))")
    db.run("INSERT INTO t VALUES (1, '😀')")
    assert [each.value["after"]["a"] for each in since(db, offsets)] == ["😀"]
    assert "emoji" not in caplog.text
    db.run("SET GLOBAL binlog_row_metadata = MINIMAL")
    db.run("INSERT INTO t VALUES (2, '😀')", "SET GLOBAL binlog_row_metadata = FULL")
    since(db, offsets)
    assert "emoji" in caplog.text


@pytest.mark.release
def test_a_purged_or_reset_log_stops_the_task_or_starts_a_snapshot(db):
    offsets = started(db, TABLE)
    db.run("INSERT INTO t VALUES (1, '')", "FLUSH LOGS")
    newest = db.run("SHOW BINARY LOGS")[-1][0]
    eventually(lambda: len(db.run(f"PURGE BINARY LOGS TO '{newest}'", "SHOW BINARY LOGS")) == 1)
    assert "when_needed" in refusal(db, db.capture(offsets))
    assert ids(since(db, offsets, snapshot_mode="when_needed")) == [("r", 1)]
    offsets = started(db)
    db.run("RESET BINARY LOGS AND GTIDS" if db.server.has_vectors else "RESET MASTER")
    assert "when_needed" in refusal(db, db.capture(offsets))


def test_a_signal_reads_a_table_in_the_servers_order_across_restarts_and_writes(db, caplog):
    db.run(
        "CREATE TABLE t (a enum('z', 'y'), b varchar(9), c bigint, n int, PRIMARY KEY (a, b, c))",
        "CREATE TABLE signals (id text, type text, data text)",
    )
    keys = [(a, b, 2**62 + c) for a in "zy" for b in ("a", "B'", "é") for c in (0, 1)]
    db.run(f"INSERT INTO t VALUES {', '.join(str((*key, 1)) for key in keys)}, ('z', '', 0, -1)")
    config = {"signal_data_collection": f"{db.name}.signals", "table_include_list": f"{db.name}.t"}
    config |= {"snapshot_mode": "no_data", "incremental_snapshot_chunk_size": "3"}
    with db.capture(**config) as source:
        for condition in ("nonsense(", "n > 0"):
            data = {"data-collections": [f"{db.name}.t"], "additional-condition": condition}
            records = db.read(source)
            db.run(f"INSERT INTO signals VALUES ('s', 'execute-snapshot', '{json.dumps(data)}')")
        records += eventually(source.poll)
        source.commit()
        source.restart()
        db.run("UPDATE t SET n = 2 WHERE b = 'é'", "DELETE FROM t WHERE b = 'a' AND a = 'y'")
        records += db.read(source)
    assert [each.levelname for each in caplog.records].count("ERROR") == 1
    read = [str(each.key) for each in records if each.value and each.value["op"] == "r"]
    assert len(read) == len(set(read))
    rows = fold(records)[f"{db.name}.{db.name}.t"].values()
    assert sorted(tuple(row.values()) for row in rows) == sorted(
        db.run("SELECT * FROM t WHERE n > 0")
    )


@pytest.mark.release
@pytest.mark.parametrize(
    ("kind", "text", "setting", "sent"),
    [
        ("bigint unsigned", 2**64 - 1, "bigint.unsigned.handling.mode=precise", 2**64 - 1),
        ("date", "2024-02-00", "event.converting.failure.handling.mode=warn", None),
        ("time", "-0:00:01", "time.precision.mode=adaptive_time_microseconds", -1_000_000),
    ],
)
def test_a_refused_value_names_the_setting_that_sends_it(db, kind, text, setting, sent):
    db.run("SET sql_mode = ''", f"CREATE TABLE t (v {kind})", f"INSERT INTO t VALUES ('{text}')")
    config = {"snapshot_mode": "initial_only", "time.precision.mode": "connect"}
    with db.capture(**config) as source:
        assert source.read() == []
        assert setting in str(source.reported[0][1])
    with db.capture(**config | dict([setting.split("=")])) as source:
        assert [each.value["after"]["v"] for each in source.read()] == [sent]


@pytest.mark.release
@pytest.mark.parametrize(
    ("ddl", "names"),
    [
        ("ALTER TABLE t CHANGE note remark text", "t.note t.remark"),
        ("RENAME TABLE t TO u", "t.note"),
    ],
)
def test_a_renamed_column_keeps_its_mask_or_stops_the_task(db, ddl, names):
    def masking(names):
        return {"column.mask.with.1.chars": ",".join(f"{db.name}.{each}" for each in names.split())}

    offsets = started(db, TABLE, **masking(names))
    db.run("INSERT INTO t VALUES (1, 'secret')", ddl)
    for name in names.split():
        assert "add that name" in refusal(db, db.capture(offsets, **masking(name)))
    (record,) = since(db, offsets, **masking(f"{names} u.note"))
    assert record.value["after"]["note"] == "*"

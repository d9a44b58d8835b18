"""Change capture against PostgreSQL: positions, publications, values, signals and masks."""

import json
import shutil
import signal
from contextlib import closing

import psycopg2
import pytest

from barnabas.connect import ConnectError
from barnabas.connect.change_events import is_repeat
from barnabas.connect.errors import Unavailable
from barnabas.connect.testing import SinkHarness
from tests.connect.connectors.sql_checks import AUTO, UPSERT, sql
from tests.connect.round_trips import through_kafka
from tests.connect.workers import produce
from tests.interop.connect.capturing import Database, fold
from tests.interop.connect.databases import Postgres
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

TABLE = "CREATE TABLE t (id integer PRIMARY KEY, note text)"
FILTERED = {"publication_autocreate_mode": "filtered"}


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture
def db(postgres):
    with Database(postgres) as database:
        yield database


def ids(records):
    return [(record.value["op"], record.key["id"]) for record in records if record.value]


def refusal(source):
    with pytest.raises(ConnectError) as caught, source:
        source.read()
    assert not isinstance(caught.value, Unavailable)
    return str(caught.value)


def stored_offsets(db, **config):
    with db.capture(**config) as source:
        source.read()
        source.commit()
    return source.offsets


def test_a_recreated_slot_stops_the_task_or_starts_a_snapshot_that_survives_a_restart(db):
    db.run(TABLE, "INSERT INTO t VALUES (1)")
    offsets = stored_offsets(db)
    db.run("INSERT INTO t VALUES (2)")
    db.drop_slot()
    db.run(f"SELECT pg_create_logical_replication_slot('{db.name}', 'pgoutput')")
    assert "ahead of the stored offset" in refusal(db.capture(offsets))
    with db.capture(offsets, snapshot_mode="when_needed") as source:
        source.restart()
        assert ids(db.read(source)) == [("r", 1), ("r", 2)]


def test_an_offset_of_another_database_is_refused(db, postgres):
    db.run(TABLE)
    offsets = stored_offsets(db)
    with Database(postgres) as other:
        other.run(TABLE)
        assert "another database" in refusal(other.capture(offsets, topic_prefix=db.name))
        assert other.run("SELECT pubname FROM pg_publication") == []


def test_an_offset_of_the_first_release_resumes_inside_its_transaction(db):
    db.run(TABLE)
    with db.capture(max_batch_size="4") as source:
        source.read()
        db.run("INSERT INTO t SELECT generate_series(1, 9)")
        first = eventually(source.poll)
        ((partition, offset),) = source.commit()
    old = {name: offset[name] for name in ("lsn", "lsn_proc", "lsn_commit", "lsn_tx", "changes")}
    with db.capture([(partition, old)]) as source:
        assert ids(first + db.read(source)) == [("c", n) for n in range(1, 10)]
        assert source.commit()[0][1]["slot"] == db.name


@pytest.mark.release
@pytest.mark.parametrize("promoted", [False, True])
def test_a_restored_server_is_detected_although_its_log_has_grown(promoted):
    def stop():
        server.process.send_signal(signal.SIGINT)
        server.process.wait()

    with Postgres() as server:
        db, copy = Database(server), server.folder / "copy"
        db.run(TABLE)
        offsets = stored_offsets(db)
        stop()
        shutil.copytree(server.data, copy)
        server.start()
        with db.capture(offsets) as source:
            db.run("INSERT INTO t VALUES (1)")
            assert ids(db.read(source)) == [("c", 1)]
            offsets = source.commit()
        stop()
        owner = server.data.owner()
        shutil.rmtree(server.data)
        copy.rename(server.data)
        if promoted:
            (server.data / "standby.signal").touch()
        for path in (server.data, *server.data.rglob("*")):
            shutil.chown(path, owner)
        server.start()
        db.run(*["SELECT pg_promote()"] * promoted, "INSERT INTO t VALUES (2)")
        db.run("CREATE TABLE filler AS SELECT generate_series(1, 5000)")
        assert "restore" in refusal(db.capture(offsets))


def test_the_slot_never_passes_the_stored_offset_while_the_server_sends_keepalives(db):
    db.run(TABLE, "CREATE TABLE other (n integer PRIMARY KEY)")
    with db.capture(table_include_list="public.t", status_update_interval_ms="1") as source:
        source.read()
        source.commit()
        for number in range(5):
            db.run(f"INSERT INTO t VALUES ({number})", "CREATE TEMP TABLE noise (n integer)")
            assert ids(db.read(source)) == [("c", number)]
            assert db.confirmed() <= source.offsets[0][1]["lsn_commit"]
        source.commit()
        ((end,),) = db.run("INSERT INTO other VALUES (1)", "SELECT pg_current_wal_lsn() - '0/0'")
        eventually(lambda: source.poll() or db.confirmed() >= end)
        assert source.offsets[0][1]["lsn_commit"] >= end


def test_a_second_connector_leaves_the_slot_and_the_publication_of_the_first_alone(db):
    db.run(TABLE, "CREATE TABLE u (id integer PRIMARY KEY)")
    second = {"table_include_list": "public.u", "topic_prefix": "second", **FILTERED}
    published = "SELECT tablename FROM pg_publication_tables ORDER BY 1"
    with db.capture(table_include_list="public.t", **FILTERED) as source:
        source.read()
        with pytest.raises(Unavailable, match="in use"), db.capture(**second):
            pass
    assert "belongs to the connector" in refusal(db.capture(**second))
    assert db.run(published) == [("t",)]
    with db.capture(slot_name="second", slot_drop_on_stop="true", **second):
        assert db.run(published) == [("t",), ("u",)]
    assert db.slots() == [db.name]


@pytest.mark.parametrize(
    ("statement", "config", "words"),
    [
        ("ALTER TABLE t ENABLE ROW LEVEL SECURITY", {}, "BYPASSRLS"),
        ("REVOKE SELECT ON t FROM PUBLIC", {}, "SELECT"),
        ("SELECT 1", {"database_user": "nobody"}, "does not exist"),
        ("SELECT 1", {"message_key_columns": "public.t:idd"}, "no published column"),
        ("SELECT 1", {"column_mask_with_3_chars": "public.t.id"}, "not text"),
        ("SELECT 1", {"signal_data_collection": "public.signals"}, "not a table"),
        ("CREATE UNLOGGED TABLE u (n int)", {"table_include_list": "public.u"}, "unlogged"),
        (
            "CREATE TABLE u (n int) PARTITION BY LIST (n)",
            {"table_include_list": "public.t,public.u"},
            "publish.via.partition.root",
        ),
        (
            "CREATE TABLE u (a int, b int GENERATED ALWAYS AS (1) STORED, PRIMARY KEY (a, b))",
            {},
            "generated",
        ),
    ],
)
def test_a_permanent_error_fails_the_start_and_leaves_no_slot(db, statement, config, words):
    db.run(TABLE, "GRANT SELECT ON t TO PUBLIC", f"CREATE ROLE {db.name} LOGIN REPLICATION")
    db.run("CREATE PUBLICATION dbz_publication FOR ALL TABLES", statement)
    assert words in refusal(db.capture(**{"database_user": db.name, **config}))
    assert db.slots() == []


def test_a_one_off_copy_needs_no_slot_and_follows_the_publications_filters(db):
    db.run(TABLE, "INSERT INTO t VALUES (1, 'secret'), (2, 'secret')")
    db.run("CREATE PUBLICATION dbz_publication FOR TABLE t (id) WHERE (id % 2 = 0)")
    with db.capture(snapshot_mode="initial_only") as source:
        assert [record.value["after"] for record in source.read()] == [{"id": 2}]
        source.commit()
        source.restart()
        assert (source.read(), db.slots()) == ([], [])


def test_odd_times_are_the_numbers_that_postgresql_computes(db):
    stamps = [
        "0001-01-01 00:00 BC",
        "4713-03-01 01:02:03.5 BC",
        "10000-02-29",
        "1969-12-31 23:59:59.9",
    ]
    db.run("CREATE TABLE t (id serial PRIMARY KEY, day date, at timestamp, zoned timestamptz)")
    for text in (*stamps, "infinity", "-infinity"):
        db.run(
            f"INSERT INTO t VALUES (DEFAULT, '{text}', '{text}', '{text}'::timestamp AT TIME ZONE 'UTC')"
        )
    with db.capture(snapshot_mode="initial_only") as source:
        rows = [tuple(record.value["after"].values())[1:] for record in source.read()]
    computed = "SELECT day - '1970-01-01', extract(epoch FROM at) * 1000000 FROM t WHERE id <= 4"
    assert [row[:2] for row in rows[:4]] == db.run(computed)
    assert [row[2] for row in rows[:3]] == [
        "0000-01-01T00:00:00.000000Z",
        "-4712-03-01T01:02:03.500000Z",
        "+10000-02-29T00:00:00.000000Z",
    ]
    assert rows[4:] == [
        (2**31 - 1, 9223372036825200000, "infinity"),
        (-(2**31), -9223372036832400000, "-infinity"),
    ]


def test_a_value_without_an_exact_form_is_reported_without_the_hidden_columns(db):
    db.run("CREATE TABLE t (id serial PRIMARY KEY, span interval, list int[], card text, pin text)")
    for span, items in (
        ("1 month", "{}"),
        ("1 day", "[0:0]={1}"),
        ("0", "{{1}}"),
        ("-1 day 1 s", "{1}"),
    ):
        db.run(f"INSERT INTO t VALUES (DEFAULT, '{span}', '{items}', 'secret', 'secret')")
    hidden = {"column_mask_with_2_chars": ".*card", "column_exclude_list": ".*pin"}
    with db.capture(**hidden) as source:
        (record,) = source.read()
        assert record.value["after"] == {"id": 4, "span": -86399000000, "list": [1], "card": "**"}
        assert [list(each.value) for each, _ in source.reported] == [["id", "span", "list"]] * 3
        source.commit()
    db.run("ALTER TABLE t RENAME card TO number")
    assert "under its former name" in refusal(db.capture(source.offsets, **hidden))


def test_a_table_added_to_the_include_list_is_sent_with_its_existing_rows(db):
    db.run(TABLE, "CREATE TABLE u (id integer PRIMARY KEY)", "INSERT INTO u VALUES (7)")
    offsets = stored_offsets(db, table_include_list="public.t", **FILTERED)
    with db.capture(offsets, table_include_list="public.[tu]", **FILTERED) as source:
        assert ids(db.read(source)) == [("r", 7)]


def test_a_signal_reads_a_table_in_the_servers_order_across_restarts_and_writes(db, caplog):
    db.run(
        'CREATE TABLE t (id text COLLATE "und-x-icu" PRIMARY KEY, n integer)',
        "CREATE TABLE signals (id text, type text, data text)",
        "INSERT INTO t SELECT unnest(ARRAY['a', 'B', 'c', 'D''%', 'é', 'F', 'g']), 1",
        "INSERT INTO t VALUES ('filtered', -1)",
    )

    def send(**data):
        text = json.dumps({"data-collections": ["public.t"], **data})
        db.run(f"INSERT INTO signals VALUES ('s', 'execute-snapshot', '{text}')")

    config = {"signal_data_collection": "public.signals", "table_include_list": "public.t"}
    config |= {"snapshot_mode": "no_data", "incremental_snapshot_chunk_size": "2", **FILTERED}
    with db.capture(**config) as source, closing(psycopg2.connect(db.dsn)) as slow:
        for condition in ("nonsense(", "true); DROP TABLE t; --", "n > 0"):
            send(
                **{"additional-conditions": [{"data-collection": "public.t", "filter": condition}]}
            )
            if condition != "n > 0":
                assert db.read(source) == []
        slow.cursor().execute("UPDATE t SET n = 3 WHERE id = 'F'")
        records = eventually(source.poll)
        source.commit()
        source.restart()
        db.run("UPDATE t SET n = 2 WHERE id IN ('a', 'g')", "DELETE FROM t WHERE id = 'c'")
        records += eventually(source.poll)
        slow.commit()
        records += db.read(source)
    assert [each.levelname for each in caplog.records].count("ERROR") == 2
    read = [name for op, name in ids(records) if op == "r"]
    assert len(read) == len(set(read))
    rows = fold(records)[f"{db.name}.public.t"].values()
    assert sorted(tuple(row.values()) for row in rows) == sorted(
        db.run("SELECT * FROM t WHERE n > 0")
    )


def test_a_table_that_is_created_later_is_added_to_a_filtered_publication(db):
    db.run(TABLE)
    with db.capture(**FILTERED) as source:
        source.read()
        db.run("CREATE TABLE u (id integer PRIMARY KEY); INSERT INTO u VALUES (7)")
        assert ids(eventually(source.poll)) == [("r", 7)]


def test_a_mirror_follows_schema_changes_moved_rows_and_truncate(db, postgres):
    large = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)"
    copy = Database(postgres)
    config = {"connection.url": postgres.url(copy.name), "table.name.format": "t", **AUTO, **UPSERT}
    config |= {
        "topics": f"{db.name}.public.t",
        "transforms": "u",
        "transforms.u.type": "ExtractNewRecordState",
    }
    db.run(TABLE, f"INSERT INTO t VALUES (1, {large}), (2, {large}), (3, 'c')")
    with db.capture() as source, SinkHarness("JdbcSink", config) as sink:
        for columns, *statements in (
            ("id, note",),
            ("id, note", "UPDATE t SET id = 4 WHERE id = 1"),
            (
                "id, note, n",
                "ALTER TABLE t ADD n integer DEFAULT 7",
                "UPDATE t SET n = 1 WHERE id = 2",
            ),
            ("id, remark", "ALTER TABLE t RENAME note TO remark", "INSERT INTO t VALUES (6)"),
            ("id, remark", "TRUNCATE t", "INSERT INTO t VALUES (8)"),
        ):
            query = f"SELECT {columns} FROM t ORDER BY id"
            expected = db.run(*statements, query)
            sink.put(db.read(source))
            assert (copy.run(query), sink.reported) == (expected, [])


def test_a_row_that_enters_the_publications_filter_has_its_large_values(db):
    large = "string_agg(md5(n::text), '') FROM generate_series(1, 400) n"
    db.run(TABLE, f"INSERT INTO t SELECT 0, {large}")
    db.run("CREATE PUBLICATION dbz_publication FOR TABLE t WHERE (id > 0)")
    with db.capture() as source:
        source.read()
        expected = db.run("UPDATE t SET id = 1 RETURNING id, note")
        assert [tuple(each.value["after"].values()) for each in db.read(source)] == expected


def folded_notes(records):
    (rows,) = fold(records).values()
    return sorted((row["id"], row.get("note")) for row in rows.values())


def test_rows_that_swap_a_deferrable_key_all_stay(db):
    db.run(TABLE.replace("KEY", "KEY DEFERRABLE"), "ALTER TABLE t REPLICA IDENTITY FULL")
    db.run("INSERT INTO t VALUES (1, 'a'), (2, 'b')")
    with db.capture() as source:
        records = db.read(source)
        db.run("UPDATE t SET id = id + 1")
        assert folded_notes(records + db.read(source)) == [(2, "a"), (3, "b")]


def test_a_column_that_is_dropped_and_added_again_is_sent_as_null(db):
    db.run(TABLE, "INSERT INTO t VALUES (1, 'a')")
    with db.capture() as source:
        db.read(source)
        for change in ("DROP note", "ADD note text"):
            source.commit()
            db.run(f"ALTER TABLE t {change}")
            source.restart()
            records = db.read(source)
    assert [(each.value["after"], is_repeat(each.headers)) for each in records] == [
        ({"id": 1, "note": None}, True)
    ]


def test_a_schema_change_that_cant_be_followed_is_a_warning(db, caplog):
    db.run("CREATE TABLE n (id int)", "ALTER TABLE n REPLICA IDENTITY FULL", TABLE)
    with db.capture(message_key_columns="public.n:id") as source:
        db.read(source)
        source.commit()
        db.run("ALTER TABLE n ADD more int DEFAULT 1", "DROP TABLE t", TABLE)
        source.restart()
        assert db.read(source) == []
    assert "public.n lacks the current state" in caplog.text
    assert "public.t was dropped, replaced" in caplog.text


def test_a_truncate_is_a_bad_record_for_a_compacted_topic(db):
    db.run(TABLE)
    with db.capture() as source:
        db.read(source)
        source.task.context.needs_key = lambda _record: True
        db.run("TRUNCATE t", "INSERT INTO t VALUES (1)")
        assert ids(db.read(source))[-1] == ("c", 1)
    ((_, error),) = source.reported
    assert "skipped.operations=t" in str(error)


def test_a_renamed_enum_value_sends_the_rows_again_and_an_added_one_does_not(db):
    db.run("CREATE TYPE mood AS ENUM ('ok')", "CREATE TABLE t (id int PRIMARY KEY, m mood)")
    db.run("INSERT INTO t VALUES (1, 'ok')")
    with db.capture() as source:
        db.read(source)
        source.commit()
    for change, expected in (
        ("ADD VALUE 'sad' BEFORE 'ok'", []),
        ("RENAME VALUE 'ok' TO 'fine'", ["fine"]),
    ):
        db.run(f"ALTER TYPE mood {change}")
        with db.capture(source.offsets) as source:
            assert [each.value["after"]["m"] for each in db.read(source)] == expected
            source.commit()


def test_a_mirror_follows_a_truncate_that_the_source_has_unwrapped(db, tmp_path):
    db.run(TABLE, "INSERT INTO t VALUES (1)")
    url = f"sqlite:///{tmp_path}/copy.db"
    config = {"connection.url": url, "table.name.format": "t", **AUTO, **UPSERT}
    config["topics"] = f"{db.name}.public.t"
    unwrap = {"transforms": "u", "transforms.u.type": "ExtractNewRecordState"}
    with db.capture(**unwrap) as source, SinkHarness("JdbcSink", config) as sink:
        sink.put(through_kafka(db.read(source)))
        db.run("TRUNCATE t", "INSERT INTO t VALUES (2)")
        for record in db.read(source):
            sink.put(through_kafka([record]))
    assert sql(url, "SELECT id FROM t") == [(2,)]


def test_two_tables_do_not_share_a_topic(db):
    db.run('CREATE TABLE "a b" (id int)', "CREATE TABLE a_b (id int)")
    assert "would mix" in refusal(db.capture())
    assert not db.slots()


def test_a_renamed_table_keeps_its_mask_under_both_names(db):
    db.run(TABLE)
    with db.capture(**{"column.mask.with.1.chars": "public.t.note"}) as source:
        db.read(source)
        source.commit()
    db.run("INSERT INTO t VALUES (1, 'secret')", "ALTER TABLE t RENAME TO u")

    def masking(tables):
        return db.capture(source.offsets, **{"column.mask.with.1.chars": f"public.{tables}.note"})

    assert "under its former name" in refusal(masking("t"))
    with masking("u") as again, pytest.raises(ConnectError, match=r"as public\.t\.note"):
        db.read(again)
    with masking("[tu]") as again:
        assert {each.value["after"]["note"] for each in db.read(again)} == {"*"}


def test_a_mask_on_a_partitioned_table_must_cover_its_partitions(db):
    db.run(f"{TABLE} PARTITION BY RANGE (id)", "CREATE TABLE t1 PARTITION OF t DEFAULT")
    assert "sent as public.t1" in refusal(db.capture(column_exclude_list="public.t.note"))
    with db.capture(column_exclude_list="public.t1?.note") as source:
        db.read(source)
        db.run("CREATE TABLE t2 PARTITION OF t FOR VALUES FROM (1) TO (9)")
        db.run("INSERT INTO t VALUES (1, 'secret')")
        with pytest.raises(ConnectError, match=r"sent as public\.t2"):
            db.read(source)


def test_signals_expose_no_hashed_key_and_lose_no_filter(db, caplog):
    db.run(
        "CREATE TABLE t (mail text PRIMARY KEY)", "CREATE TABLE s (id int, type text, data text)"
    )
    db.run("INSERT INTO t SELECT 'secret' || n FROM generate_series(1, 5) n")
    more = {"column.mask.hash.MD5.with.salt.x": "public.t.mail", "table.exclude.list": "public.s"}
    more |= {"signal.data.collection": "public.s", "incremental.snapshot.chunk.size": "2"}
    data = {"data-collections": ["public.t"]}
    misnamed = data | {"additional-conditions": [{"data-collection": "t", "filter": "false"}]}
    insert = "INSERT INTO s VALUES (1, 'execute-snapshot', '{}')".format
    with db.capture(**more) as source:
        keys = {each.key["mail"] for each in db.read(source)}
        db.run(insert(json.dumps(misnamed)))
        assert db.read(source) == []
        assert "no captured table matches 't'" in caplog.text
        db.run(insert(json.dumps(data)))
        eventually(source.poll)
        assert "secret" not in str(source.commit()).replace('"secret":', "")
        source.restart()
        assert {each.key["mail"] for each in db.read(source)} == keys


def test_the_truncate_of_one_routed_table_does_not_empty_the_copy_of_all(db, tmp_path):
    db.run(TABLE, "CREATE TABLE u (LIKE t INCLUDING ALL)")
    route = {"type": "RegexRouter", "regex": ".*", "replacement": "test"}
    with db.capture(transforms="r", **{f"transforms.r.{k}": v for k, v in route.items()}) as source:
        db.read(source)
        db.run("TRUNCATE t, u", "TRUNCATE t")
        *both, one = db.read(source)
    config = {"connection.url": f"jdbc:sqlite:{tmp_path}/copy.db", **AUTO, **UPSERT}
    config |= {"transforms": "u", "transforms.u.type": "ExtractNewRecordState"}
    with SinkHarness("JdbcSink", config | {"delete.enabled": True}) as sink:
        sink.put(both)
        with pytest.raises(ConnectError, match="rows of other tables"):
            sink.put([one])


JAVA = {"output_form": "java"}


def test_a_null_that_is_older_than_not_null_stays_null(db):
    db.run(TABLE)
    offsets = stored_offsets(db, **JAVA)
    db.run("INSERT INTO t VALUES (1)", "UPDATE t SET note = 'a'")
    db.run("ALTER TABLE t ALTER note SET NOT NULL, ALTER note SET DEFAULT 'b'", "DELETE FROM t")
    with db.capture(offsets, **JAVA) as source:
        events = [through_kafka([each])[0].value for each in db.read(source) if each.value]
    assert [(each["after"] or each["before"])["note"] for each in events] == [None, "a", "b"]


def test_transactions_and_messages_are_the_same_with_a_restart_after_every_poll(db):
    def shown(records):
        names = ("status", "event_count", "transaction", "after", "message")
        return [[record.value.get(name) for name in names] for record in records]

    db.run(TABLE)
    config = {"provide_transaction_metadata": "true", **JAVA}
    offsets, emit = (
        stored_offsets(db, **config),
        "SELECT pg_logical_emit_message({}, 'p', '')".format,
    )
    for n in (1, 2):
        db.run(emit(False), f"{emit(True)}; INSERT INTO t VALUES ({n}), (-{n}); {emit(True)}")
    with db.capture(offsets, **config) as source:
        expected, records = db.read(source), []
    assert len(expected) == 14
    with db.capture(offsets, max_batch_size="1", **config) as source:
        while len(records) < len(expected):
            records += eventually(source.poll)
            source.commit()
            source.restart()
        assert shown(records + db.read(source)) == shown(expected)


@pytest.mark.parametrize(
    ("kind", "text", "setting", "sent"),
    [
        ("int[]", "{{1},{2}}", "array.handling.mode=string", "{{1},{2}}"),
        ("mood[]", "{NULL}", "array.handling.mode=string", "{NULL}"),
        ("numeric", "NaN", "decimal.handling.mode=string", "NAN"),
        ("timestamp", "2970-01-01", "time.precision.mode=microseconds", 365243 * 86400 * 10**6),
    ],
)
def test_a_refused_value_names_the_setting_that_sends_it(db, kind, text, setting, sent):
    db.run("CREATE TYPE mood AS ENUM ('ok')", f"CREATE TABLE t AS SELECT '{text}'::{kind} v")
    config = {"snapshot_mode": "initial_only", "time.precision.mode": "nanoseconds", **JAVA}
    with db.capture(**config) as source:
        assert source.read() == []
        assert setting in str(source.reported[0][1])
    for remedy, expected in (
        (setting, [sent]),
        ("event.converting.failure.handling.mode=warn", [None]),
        ("event.processing.failure.handling.mode=warn", []),
    ):
        with db.capture(**config | dict([remedy.split("=")])) as source:
            assert [each.value["after"]["v"] for each in source.read()] == expected
            assert source.reported == []


def test_a_config_for_another_decoder_does_not_block_updates_of_a_table_without_a_key(db):
    db.run("CREATE TABLE t AS SELECT 1 n")
    config = {"plugin_name": "decoderbufs", "heartbeat_interval_ms": "3600000", **JAVA}
    config["heartbeat_action_query"] = "UPDATE t SET n = n % 5 + 1"
    assert "REPLICA IDENTITY FULL" in refusal(db.capture(**config))
    with db.capture(replica_identity_autoset_values="public.t:FULL", **config) as source:
        rows = [each.value.get("after") for each in source.read() + db.read(source)]
    assert rows == [{"n": 1}, None, {"n": 2}]


def test_an_incremental_snapshot_that_debezium_left_unfinished_is_done(db):
    db.run(TABLE, "INSERT INTO t VALUES (1), (2)")
    ((partition, offset),) = stored_offsets(db)
    key = "incremental_snapshot_collections"
    jobs = [{f"{key}_id": "public.t", f"{key}_additional_condition": "id > 1"}]
    with db.capture([(partition, {"lsn": offset["lsn"], key: json.dumps(jobs)})]) as source:
        assert ids(db.read(source)) == [("r", 2)]


def test_a_signal_from_a_topic_is_carried_out_once_and_only_by_its_connector(db, address):
    def send(key, number):
        data = {"data-collections": ["public.t"], "additional-condition": f"id = {number}"}
        value = json.dumps({"type": "execute-snapshot", "data": data}).encode()
        produce(address, f"{db.name}-signal", [b"[", value], keys=[key.encode()] * 2)

    db.run(TABLE, "INSERT INTO t SELECT generate_series(1, 4)")
    config = {"signal_enabled_channels": "kafka", "signal_kafka_bootstrap_servers": address}
    send(db.name, 1)  # before the connector exists
    with db.capture(snapshot_mode="no_data", **config) as source:
        for number in (3, 4):
            send("another", 2)
            send(db.name, number)
            assert ids(eventually(source.poll) + db.read(source)) == [("r", number)]
            source.commit()
            source.restart()


@pytest.mark.parametrize("lossy", [False, True])
def test_debeziums_name_drops_data_only_if_output_form_is_set(db, lossy):
    db.run(
        "CREATE TYPE pair AS (a int, b int)",
        "CREATE TABLE t (id int PRIMARY KEY, p pair, span interval, n int DEFAULT 10)",
    )
    more = {"connector_class": "io.debezium.connector.postgresql.PostgresConnector"}
    with db.capture(**more, output_form="java" if lossy else "") as source:
        db.read(source)
        db.run("INSERT INTO t VALUES (1, (1, 2), '1 day', NULL)")
        db.run("INSERT INTO t VALUES (2, NULL, '1 month')", "TRUNCATE t")
        first, last = db.read(source)
    assert first.value["after"].get("p") == (None if lossy else b"(1,2)")
    assert first.value_schema.by_name["after"].by_name["n"].default == 10
    assert last.value["op"] == ("c" if lossy else "t")
    assert ["interval.handling.mode" in str(e) for _, e in source.reported] == [True] * (not lossy)

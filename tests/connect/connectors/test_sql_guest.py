"""The SQL sink beside triggers, applications, other tasks and the server's limits."""

import re
import threading
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from barnabas.connect import Record
from barnabas.connect.connectors.sql.mysql_grants import grants_trigger
from barnabas.connect.connectors.sql.mysql_triggers import appended_tables, stays_in_row
from barnabas.connect.errors import Unavailable
from tests.connect.connectors.sql_checks import UPSERT, connected, sql
from tests.connect.connectors.sql_sinks import (
    SERVERS,
    add_trigger,
    as_new_user,
    kind_of,
    on,
    put_all,
    record,
    sink_of,
    statements_of,
)
from tests.connect.workers import TOLERANT
from tests.interop.connect.pooler import pooled
from tests.support.waiting import eventually

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int)"
LOG = "CREATE TABLE log (n int)", "INSERT INTO log VALUES (NEW.n)"


def rows(count, n=1):
    return [record("t", key, key, {"n": n}) for key in range(0, 2 * count, 2)]


def inserts(sink, monkeypatch, records, verb="INSERT"):
    sent = statements_of(sink, monkeypatch)
    put_all(sink, records)
    return sum(each.startswith(verb) for each in sent)


def add_stamp(url):
    """A trigger like one for `updated_at`. It counts a row's updates."""
    sql(url, "ALTER TABLE t ADD edits int DEFAULT 0")
    if kind_of(url) == "sqlite":
        add_trigger(url, "t", "AFTER UPDATE", "UPDATE t SET edits = edits + 1 WHERE id = NEW.id")
    else:
        change = "SET " * (kind_of(url) == "mysql") + "NEW.edits = OLD.edits + 1"
        add_trigger(url, "t", "BEFORE UPDATE", change)


def is_waiting(url):
    if kind_of(url) == "postgres":
        return sql(url, "SELECT 1 FROM pg_locks WHERE NOT granted")
    time.sleep(0.11)  # The server refreshes this table only if it has not been read for 0.1 s.
    return sql(url, "SELECT 1 FROM information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT'")


@on(*SERVERS)
@pytest.mark.parametrize("kind", ["plain", "triggers", "stamp", "few rights"])
def test_a_write_that_waits_for_a_row_holds_no_other(url, kind):
    sql(url, TABLE, LOG[0], "INSERT INTO t VALUES (0, 0), (40, 0)")
    if kind == "triggers":
        add_trigger(url, "t", "AFTER UPDATE", LOG[1])
    if kind == "stamp":
        add_stamp(url)
    own = as_new_user(url) if kind == "few rights" else url
    with sink_of(own, UPSERT) as sink, ThreadPoolExecutor() as pool:
        with connected(url) as application:
            application.exec_driver_sql("UPDATE t SET n = 5 WHERE id = 40")
            write = pool.submit(put_all, sink, rows(30))
            eventually(lambda: sql(url, "SELECT 1 FROM t WHERE id = 38") and is_waiting(url))
            application.exec_driver_sql("UPDATE t SET n = 5 WHERE id = 0")
        write.result()
    assert sql(url, "SELECT n, count(*) FROM t GROUP BY n ORDER BY n") == [(1, 29), (5, 1)]


@on("mariadb", "mysql")
@pytest.mark.parametrize("few_rights", [False, True])
def test_an_application_that_already_waits_for_the_sink_is_not_aborted(url, few_rights):
    """InnoDB would see the deadlock as soon as the sink waited, and abort the smaller transaction."""
    sql(url, TABLE, TABLE.replace(" t ", " u "), "INSERT INTO u VALUES (0, 0)")
    own = as_new_user(url) if few_rights else url
    with sink_of(own, UPSERT) as sink, ThreadPoolExecutor() as pool, connected(url) as application:
        application.exec_driver_sql("UPDATE u SET n = 5 WHERE id = 0")
        writer, waits = sink.task._writer, []

        def update():
            application.exec_driver_sql("UPDATE t SET n = 5 WHERE id = 0")
            application.connection.driver_connection.commit()

        def then_update(*given):
            del writer._execute
            writer._execute(*given)
            waits.append(pool.submit(update))
            eventually(lambda: is_waiting(url))

        writer._execute = then_update
        put_all(sink, [*rows(30), record("u", 0, 0, {"n": 1})])
        waits[0].result()
    assert sql(url, "SELECT count(*), max(u.n) FROM t, u") == [(30, 1)]


@on("mariadb")
def test_a_write_that_waits_for_a_gap_holds_no_row(url):
    """MySQL can't do that, because an INSERT there waits for at least a second."""
    sql(url, TABLE, "INSERT INTO t VALUES (0, 0), (30, 0)")
    with sink_of(url, UPSERT) as sink, ThreadPoolExecutor() as pool:
        with connected(url) as application:
            application.exec_driver_sql("SELECT n FROM t WHERE id = 41 FOR UPDATE")
            write = pool.submit(put_all, sink, rows(30))
            eventually(lambda: sql(url, "SELECT 1 FROM t WHERE id = 28") and is_waiting(url))
            application.exec_driver_sql("UPDATE t SET n = 5 WHERE id = 0")
        write.result()
    assert sql(url, "SELECT n, count(*) FROM t GROUP BY n ORDER BY n") == [(1, 29), (5, 1)]


@on(*SERVERS)
def test_a_trigger_has_the_settings_of_other_sessions(url):
    if kind_of(url) == "postgres":
        names = "lock_timeout statement_timeout jit DateStyle IntervalStyle extra_float_digits"
        settings = [f"current_setting('{each}')" for each in names.split()]
    else:
        settings = ["@@innodb_lock_wait_timeout", "@@lock_wait_timeout"]
    sql(url, TABLE, TABLE.replace(" t ", " plain "), "CREATE TABLE seen (text text)")
    add_trigger(
        url, "t", "AFTER INSERT", f"INSERT INTO seen VALUES (concat({', '.join(settings)}))"
    )
    with connected(url) as connection:
        driver = connection.connection.driver_connection
        driver.rollback()
        getattr(driver, "settings", {}).clear()
        connection.exec_driver_sql("INSERT INTO t VALUES (-1, 0)")
    with sink_of(url, UPSERT) as sink:
        put_all(sink, [record("plain", 0, 0, {"n": 1}), *rows(3)])
    assert sql(url, "SELECT count(*), count(DISTINCT text) FROM seen") == [(4, 1)]


@on("postgres")
@pytest.mark.parametrize(
    ("config", "zone", "warnings"),
    [
        ({}, "UTC", 1),
        ({"db.timezone": "UTC"}, "UTC", 0),
        ({"db.timezone": "Asia/Tokyo"}, "Asia/Tokyo", 0),
    ],
)
def test_tables_with_and_without_triggers_have_one_zone(url, caplog, config, zone, warnings):
    columns = (
        "(id int, n int, at date DEFAULT now(), zone text DEFAULT current_setting('TimeZone'))"
    )
    sql(url, f"CREATE TABLE t {columns}", f"CREATE TABLE u {columns}")
    add_trigger(url, "t", "BEFORE UPDATE", "NEW.n = 0")
    with sink_of(url, config) as sink:
        put_all(sink, [record(table, 0, 0, {"n": 1}) for table in "tutu"])
    assert sql(url, "SELECT zone FROM t UNION SELECT zone FROM u") == [(zone,)]
    assert caplog.text.count("The server's time zone is Asia/Tokyo") == warnings


@on("postgres")
@pytest.mark.parametrize(
    ("zone", "column", "shows"),
    [
        ("Asia/Tokyo", "timestamp DEFAULT now()", True),
        ("Asia/Tokyo", "date DEFAULT CURRENT_DATE", True),
        ("Asia/Tokyo", "timestamp DEFAULT CURRENT_TIMESTAMP", True),
        ("Europe/London", "timestamp DEFAULT LOCALTIMESTAMP", True),
        ("Etc/UTC", "timestamp DEFAULT now()", False),
        ("Asia/Tokyo", "timestamptz DEFAULT now()", False),
        ("Asia/Tokyo", "timestamp DEFAULT (now() AT TIME ZONE 'utc')", False),
        ("Asia/Tokyo", "timestamp DEFAULT '2020-01-01'", False),
    ],
)
def test_the_servers_zone_is_named_only_where_it_can_show(url, caplog, zone, column, shows):
    ((name,),) = sql(url, "SELECT current_database()")
    sql(
        url,
        f"ALTER DATABASE {name} SET timezone = '{zone}'",
        f"CREATE TABLE t (n int, at {column})",
    )
    with sink_of(url, {}) as sink:
        put_all(sink, rows(1))
    assert ("db.timezone" in caplog.text) == shows


@on("postgres")
@pytest.mark.parametrize("triggers", [False, True])
def test_the_servers_zone_changes_no_value(url, triggers):
    sql(url, "CREATE TABLE t (n int, span tstzrange)", LOG[0])
    if triggers:
        add_trigger(url, "t", "AFTER INSERT", LOG[1])
    with sink_of(url, {}) as sink:
        sink.put([Record("t", {"n": 1, "span": "[1970-01-01 00:00,)"})])
    assert sql(url, "SELECT extract(epoch FROM lower(span)) FROM t") == [(0,)]


@on("postgres")
def test_a_slow_trigger_runs_once_for_each_record(url):
    sql(url, TABLE, "CREATE SEQUENCE runs")
    add_trigger(url, "t", "AFTER INSERT", "PERFORM nextval('runs'), pg_sleep(0.7)")
    with sink_of(url, UPSERT) as sink:
        eventually(lambda: sink.task._db._watcher.works)
        put_all(sink, rows(2))
    assert sql(url, "SELECT last_value FROM runs") == [(2,)]


@on("postgres")
@pytest.mark.parametrize("way", ["direct", "pooler", "one connection"])
def test_a_trigger_that_waits_for_a_lock_holds_no_other_record(url, started, way):
    sql(url, TABLE, "CREATE TABLE totals (id int)", "INSERT INTO totals VALUES (40)")
    change = "UPDATE totals SET id = id WHERE id = NEW.id"
    add_trigger(url, "t", "BEFORE INSERT", f"BEGIN {change}; EXCEPTION WHEN OTHERS THEN END")
    with ExitStack() as stack:
        own = as_new_user(url)
        if way == "one connection":
            sql(url, f"ALTER ROLE {re.search(r'user=([^&]+)', own)[1]} CONNECTION LIMIT 1")
        if way == "pooler":
            ((name,),) = sql(url, "SELECT current_database()")
            port = stack.enter_context(pooled(started("postgres"), name))
            own = re.sub(r"\d+/\w+", f"{port}/pool", url)
        sink, pool = map(stack.enter_context, (sink_of(own, UPSERT), ThreadPoolExecutor()))
        with connected(url) as application:
            application.exec_driver_sql("SELECT FROM totals FOR UPDATE")
            write = pool.submit(put_all, sink, rows(30))
            eventually(lambda: sql(url, "SELECT count(*) FROM t") == [(20,)])
        write.result()
    assert sql(url, "SELECT count(*) FROM t") == [(30,)]


@on("postgres")
def test_a_write_does_not_depend_on_its_watcher(url):
    sql(url, TABLE)
    add_trigger(url, "t", "BEFORE INSERT", "PERFORM pg_sleep(NEW.n * 0.5)")
    is_over, hung = threading.Event(), []
    with sink_of(url, UPSERT) as sink:
        put_all(sink, rows(1, n=0))
        watcher = sink.task._db._watcher
        eventually(lambda: watcher.works)
        watcher._connect = lambda: hung.append(is_over.wait(30))
        try:
            put_all(sink, rows(2))
            assert not hung
            eventually(lambda: not watcher.works)
            put_all(sink, rows(3))
        finally:
            is_over.set()
    assert sql(url, "SELECT count(*), sum(n) FROM t") == [(3, 3)]


@on("mariadb", "mysql")
def test_a_trigger_that_waits_for_another_row_holds_no_other_record(url):
    sql(url, TABLE, "CREATE TABLE totals (id int PRIMARY KEY)", "INSERT INTO totals VALUES (40)")
    add_trigger(url, "t", "AFTER INSERT", "UPDATE totals SET id = id WHERE id = NEW.id")
    with sink_of(url, UPSERT) as sink, ThreadPoolExecutor() as pool:
        with connected(url) as application:
            application.exec_driver_sql("SELECT * FROM totals WHERE id = 40 FOR UPDATE")
            write = pool.submit(put_all, sink, rows(30))
            eventually(lambda: sql(url, "SELECT count(*) FROM t") == [(20,)])
        write.result()


@on("mariadb")  # With GTIDs, MySQL refuses a statement that writes both engines.
@pytest.mark.parametrize("engine", ["InnoDB", "MyISAM"])
def test_a_bad_record_repeats_nothing_in_a_history(url, monkeypatch, engine):
    sql(
        url, "CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n > 0))", f"{LOG[0]} ENGINE={engine}"
    )
    add_trigger(url, "t", "AFTER INSERT", "INSERT INTO log VALUES (length('DELETE'))")
    with sink_of(url, UPSERT | TOLERANT) as sink:
        put_all(sink, [*rows(9), record("t", 99, 98, {"n": 0})])
        assert inserts(sink, monkeypatch, rows(9)) == (1 if engine == "InnoDB" else 9)
    assert sql(url, "SELECT count(*) FROM log") == [(9,)]


@on("postgres")
def test_a_parent_that_a_later_rows_trigger_inserts_comes_too_late(url):
    sql(
        url,
        "CREATE TABLE owner (n int PRIMARY KEY)",
        TABLE.replace("n int", "n int REFERENCES owner"),
    )
    add_trigger(url, "t", "BEFORE INSERT", "INSERT INTO owner SELECT 1 WHERE NEW.id = 2")
    with sink_of(url, UPSERT | TOLERANT) as sink:
        put_all(sink, rows(3))
    assert sql(url, "SELECT id FROM t") == [(2,), (4,)]


@on("postgres")
def test_the_sink_waits_for_kafka_without_its_locks(url):
    sql(url, TABLE)
    with sink_of(url, UPSERT) as sink:
        answers, held = (
            [True, False],
            "SELECT count(*) FROM pg_locks WHERE relation = 't'::regclass",
        )
        sink.task.may_check, locks = answers.pop, []
        sink.task.between_writes = lambda _: locks.extend(sql(url, held))
        put_all(sink, rows(1))
    assert (locks, sql(url, "SELECT count(*) FROM t")) == ([(0,), (0,)], [(1,)])


@on("postgres", "mariadb")
def test_a_statement_that_times_out_is_split(url):
    sql(url, "CREATE TABLE t (id int, n int)")
    with sink_of(url, {}) as sink:
        db, send, sizes = sink.task._db, sink.task._db._send, []
        slow = "SET LOCAL statement_timeout = 1; SELECT pg_sleep(9)"
        if kind_of(url) == "mysql":
            slow = "SET STATEMENT max_statement_time = 0.001 FOR SELECT count(*) FROM seq_1_to_1000000000 WHERE seq %% 7"

        def limited(cursor, statement, values):
            sizes.append(len(values))
            send(cursor, *((slow, ()) if len(values) > 10 else (statement, values)))

        db._send = limited
        put_all(sink, rows(64))
    assert max(sizes) == 64
    assert sql(url, "SELECT count(*) FROM t") == [(64,)]


@on("sqlite", *SERVERS)
@pytest.mark.parametrize("count", [1, 2, 30])
def test_a_delete_reads_only_its_rows(url, count, monkeypatch, request):
    sql(url, "CREATE TABLE t (id int, line int, n int, PRIMARY KEY (id, line))")
    # The others may scan a table that is little larger than the delete. Only MySQL would wait then.
    size = 40 if request.node.callspec.params["url"] == "mysql" else 5000
    sql(url, f"INSERT INTO t VALUES {', '.join(f'({n}, 0, 0)' for n in range(size))}")
    with sink_of(url, UPSERT) as sink:
        db, plans = sink.task._db, []
        send, explain = db._send, "EXPLAIN QUERY PLAN" if kind_of(url) == "sqlite" else "EXPLAIN"
        if kind_of(url) == "mysql":
            explain += " FORMAT=TRADITIONAL"

        def explained(cursor, statement, values):
            if statement.startswith("DELETE"):
                plans.append(str(db.query(f"{explain} {statement}", *values)))
            send(cursor, statement, values)

        monkeypatch.setattr(db, "_send", explained)
        sink.put(Record("t", None, {"id": n, "line": 0}) for n in range(count))
    assert len(plans) == 1
    assert not re.search("SCAN|Seq Scan|'ALL'|'index'", plans[0])
    assert sql(url, "SELECT count(*) FROM t") == [(size - count,)]


@on("sqlite", *SERVERS)
def test_a_new_trigger_sees_every_change_of_the_next_write(url, monkeypatch, caplog):
    sql(url, TABLE, LOG[0])
    with sink_of(url, UPSERT) as sink:
        assert [inserts(sink, monkeypatch, rows(5)) for _ in range(3)] == [1, 1, 1]
        add_trigger(url, "t", "AFTER UPDATE", LOG[1])
        for _ in range(2):
            put_all(sink, [record("t", n, 0, {"n": n}) for n in (7, 8, 9)])
    assert sql(url, "SELECT n FROM log") == [(7,), (8,), (9,)] * 2
    assert caplog.text.count("gets its own statement, as it has a trigger") == ("postgres" in url)


@on("postgres")
@pytest.mark.parametrize("partition", ["old", "new"])
def test_a_trigger_on_one_partition_is_noticed(url, monkeypatch, partition):
    sql(url, f"{TABLE} PARTITION BY LIST (id)", "CREATE TABLE old PARTITION OF t DEFAULT", LOG[0])
    with sink_of(url, UPSERT) as sink:
        for _ in range(3):
            put_all(sink, [record("t", 0, 1, {"n": 0})])
        sql(url, "CREATE TABLE new PARTITION OF t FOR VALUES IN (4)")
        assert [inserts(sink, monkeypatch, rows(5)) for _ in range(5)] == [1] * 5
        sent = statements_of(sink, monkeypatch)
        put_all(sink, rows(5))
        assert "pg_inherits" not in "".join(sent)
        add_trigger(url, partition, "AFTER UPDATE", "INSERT INTO log SELECT sum(n) FROM t")
        put_all(sink, rows(4, n=2))
    assert sql(url, "SELECT n FROM log") == ([(8,)] if partition == "new" else [(6,), (7,), (9,)])


@on("postgres")
def test_the_catalogs_queries_are_not_compiled(url):
    ((name,),) = sql(url, "SELECT current_database()")
    explains = "session_preload_libraries = auto_explain", "auto_explain.log_min_duration = 0"
    settings = *explains, "auto_explain.log_level = notice", "jit_above_cost = 0"
    sql(url, TABLE, *(f"ALTER DATABASE {name} SET {each}" for each in settings))
    with sink_of(url, UPSERT) as sink:
        plans = sink.task._db.driver.notices = deque()
        put_all(sink, rows(1))
    recursive = [each for each in plans if "pg_inherits" in each]
    assert recursive
    assert not any("JIT:" in each for each in recursive)


@on("mysql")
@pytest.mark.parametrize("by_role", [False, True])
def test_a_user_who_sees_that_there_are_no_triggers_combines_deletes(url, monkeypatch, by_role):
    sql(url, TABLE)
    own = as_new_user(url)
    user = re.search(r"user=(\w+)", own)[1]
    with sink_of(own, UPSERT) as sink:
        deletes, grant = [record("t", n, 2 * n, None) for n in range(5)], "GRANT TRIGGER ON t TO"
        assert inserts(sink, monkeypatch, rows(5)) == 1
        assert inserts(sink, monkeypatch, deletes, "DELETE") == 5
        if by_role:
            role = f"{user}_role"
            given = f"GRANT {role} TO {user}", f"SET DEFAULT ROLE ALL TO {user}"
            sql(url, f"CREATE ROLE {role}", f"{grant} {role}", *given)
        else:
            sql(url, f"{grant} {user}")
        sink.restart()
        assert inserts(sink, monkeypatch, deletes, "DELETE") == 1


@on("sqlite", *SERVERS)
@pytest.mark.parametrize("kind", ["text key", "stamp", "stamp and few rights"])
def test_ordinary_tables_share_statements(url, monkeypatch, caplog, kind):
    text = {"sqlite": "text COLLATE NOCASE", "postgres": "char(9)", "mysql": "varchar(9)"}
    sql(url, TABLE.replace("id int", f"id {text[kind_of(url)]}"))
    if "stamp" in kind:
        add_stamp(url)
    upserts, deletes = ([Record("t", v, {"id": k}) for k in "abc"] for v in ({"n": 1}, None))
    with sink_of(as_new_user(url) if "rights" in kind else url, UPSERT) as sink:
        assert [inserts(sink, monkeypatch, upserts) for _ in range(2)] == [1, 1]
        if "stamp" in kind:
            assert sql(url, "SELECT sum(edits) FROM t") == [(3,)]
        if "rights" not in kind:
            assert inserts(sink, monkeypatch, deletes, "DELETE") == 1
    assert not re.search("own statement|_bin", caplog.text)


@on("postgres")
def test_a_deferred_foreign_key_costs_a_commit_for_each_statement(url, monkeypatch):
    link = "n int REFERENCES owner DEFERRABLE INITIALLY DEFERRED"
    sql(url, "CREATE TABLE owner (n int PRIMARY KEY)", "INSERT INTO owner VALUES (1)")
    sql(url, TABLE.replace("n int", link))
    with sink_of(url, UPSERT | TOLERANT) as sink:
        assert inserts(sink, monkeypatch, rows(9)) == 1
        put_all(sink, [*rows(1, n=2), *rows(2)])
        assert len(sink.reported) == 1


@on("postgres")
@pytest.mark.parametrize(
    ("when", "volatility", "advice"),
    [("AFTER", "VOLATILE", "A BEFORE trigger"), ("BEFORE", "STABLE", "A VOLATILE")],
)
def test_the_advised_trigger_lets_records_share(url, monkeypatch, caplog, when, volatility, advice):
    sql(url, TABLE)
    add_trigger(url, "t", f"{when} INSERT", "NULL", volatility)
    with sink_of(url, UPSERT) as sink:
        assert inserts(sink, monkeypatch, rows(3)) == 3
        assert advice in caplog.text
        sql(url, "ALTER TABLE t DISABLE TRIGGER USER")
        add_trigger(url, "t", "BEFORE UPDATE", "NULL")
        put_all(sink, rows(3))
        assert inserts(sink, monkeypatch, rows(3)) == 1


@pytest.mark.parametrize(
    ("body", "stays", "appended"),
    [
        ("SET NEW.updated_at = NOW(6), NEW.mail = lower(NEW.mail)", True, []),
        ("SET NEW.a = shop.now()", False, []),
        ("SET NEW.a = `next id`()", False, []),
        ("SET NEW.a = replace(NEW.a, 'x', 'y')", False, []),
        ("INSERT INTO log VALUES ('UPDATE') -- or DELETE", False, ["log"]),
        ("INSERT IGNORE INTO log VALUES (1)", False, None),
        ("insert `a b`.`c` set n = 1; INSERT into_log SET n = 1", False, ["a b.c", "into_log"]),
        ("INSERT INTO log VALUES (1) ON DUPLICATE KEY UPDATE n = 1", False, None),
        ("/*!50000 CALL other */", False, None),
        (None, False, []),
    ],
)  # fmt: skip
def test_what_a_triggers_text_tells(body, stays, appended):
    tables = appended_tables("BEFORE", body)
    assert (stays_in_row(body), tables and list(map(str, tables))) == (stays, appended)


@on("sqlite", *SERVERS)
def test_a_task_that_loses_its_partitions_during_a_write_commits_nothing(url):
    def lost():
        raise Unavailable("lost")

    sql(url, TABLE)
    with sink_of(url, UPSERT) as sink:
        sink.task.context.check_assignment = lost
        with pytest.raises(Unavailable, match="lost"):
            put_all(sink, rows(3))
    assert sql(url, "SELECT * FROM t") == []


@pytest.mark.parametrize(
    ("lines", "granted"),
    [
        (["GRANT ALL PRIVILEGES ON *.* TO `u`@`%`"], True),
        (["GRANT SELECT, TRIGGER ON `my\\_%`.* TO `u`@`%`"], True),
        (['GRANT TRIGGER ON "my_shop"."t" TO "u"@"%"'], True),
        (["GRANT TRIGGER ON `my_shop`.`other` TO `u`@`%`"], False),
        (["GRANT SELECT (`TRIGGER`) ON `my_shop`.`t` TO `u`@`%`"], False),
        (["GRANT TRIGGER ON *.* TO u", "REVOKE TRIGGER ON `my_shop`.* FROM u"], False),
        (["GRANT TRIGGER ON `my%`.* TO u", "GRANT INSERT ON `my_shop`.* TO u"], False),
        (["GRANT `role`@`%` TO `u`@`%`"], False),
    ],
)
def test_only_a_sure_grant_counts(lines, granted):
    assert grants_trigger(lines, "my_shop", "t") == granted

"""The SQL source sends every row once, in whatever order its writers commit."""

import random
from contextlib import ExitStack

import pytest

from barnabas.connect.connectors.sql import querier
from barnabas.connect.testing import SourceHarness
from tests.connect.connectors.sql_checks import connected, sql
from tests.connect.connectors.sql_sinks import as_new_user, kind_of, on
from tests.support.waiting import eventually

TABLE = "CREATE TABLE t (id serial PRIMARY KEY, at timestamp NOT NULL DEFAULT now(), n int)"
INSERT = "INSERT INTO t (n) VALUES (0)"
BY_NUMBER = {"mode": "incrementing", "incrementing.column.name": "id"}
BY_TIME = BY_NUMBER | {"mode": "timestamp+incrementing", "timestamp.column.name": "at"}


@pytest.fixture
def begin(url):
    """Run a statement in a new transaction, and return its connection."""

    def begun(statement):
        connection = stack.enter_context(connected(url))
        connection.exec_driver_sql("BEGIN")
        connection.exec_driver_sql(statement)
        return connection

    with ExitStack() as stack:
        yield begun


def polling(url, more):
    what = {} if "query" in more else {"table.whitelist": "t"}
    config = {"connection.url": url, "topic.prefix": "p", "poll.interval.ms": 0, **what}
    return SourceHarness("SqlSource", config | more)


def ids(source):
    return [record.value["id"] for record in (*source.read(), *source.read())]


def next_second(url):
    """Wait until the source's limit, which is a whole second, has passed all rows so far."""
    (now,) = sql(url, "SELECT CURRENT_TIMESTAMP")[0]
    eventually(lambda: sql(url, "SELECT CURRENT_TIMESTAMP")[0][0].second != now.second)


@on("postgres", "mariadb", "mysql")
@pytest.mark.parametrize(
    "more", [{}, {"query": "SELECT * FROM v"}, {"query.suffix": "LIMIT 2"}], ids=str
)
def test_any_order_of_commits_gives_the_tables_rows(url, begin, more):
    sql(url, TABLE, "CREATE VIEW v AS SELECT * FROM t")
    rng, writers, sent = random.Random(str(more)), [], []
    with polling(url, BY_NUMBER | more) as source:
        for _ in range(80):
            step = rng.random()
            if step < 0.3 and len(writers) < 4:
                writers.append(begin(INSERT))
            elif step < 0.65 and writers:
                writer = writers.pop(rng.randrange(len(writers)))
                writer.exec_driver_sql(rng.choice(["COMMIT", "COMMIT", "ROLLBACK"]))
            elif step < 0.7:
                source.commit()
                source.restart()
            else:
                sent += ids(source)
        assert sent
        for writer in writers:
            writer.exec_driver_sql("COMMIT")
        assert sent + ids(source) == [n for (n,) in sql(url, "SELECT id FROM t ORDER BY id")]


@on("postgres", "mariadb", "mysql")
def test_readers_and_writers_of_other_tables_delay_no_numbers(url, begin):
    sql(url, TABLE, INSERT, "CREATE TABLE other (id serial)")
    with polling(url, BY_NUMBER) as source:
        begin("SELECT * FROM t")
        assert ids(source) == [1]
        begin("INSERT INTO other VALUES (DEFAULT)")
        sql(url, INSERT)
        assert ids(source) == [2]


@on("postgres", "mariadb", "mysql")
def test_a_row_with_an_earlier_time_is_awaited(url, begin):
    sql(url, TABLE)
    # PostgreSQL's now() is the start of the transaction, which may write much later.
    slow = begin("SELECT 1" if kind_of(url) == "postgres" else INSERT)
    next_second(url)
    sql(url, INSERT)
    next_second(url)
    with polling(url, BY_TIME) as source:
        assert ids(source) == []
        if kind_of(url) == "postgres":
            with polling(url, BY_TIME | {"timestamp.delay.interval.ms": 0}) as impatient:
                assert ids(impatient) == [1]
            slow.exec_driver_sql(INSERT)
        slow.exec_driver_sql("COMMIT")
        assert sorted(ids(source)) == [1, 2]


@on("postgres")
def test_a_reader_without_rights_awaits_a_number_that_was_drawn_ahead(
    url, begin, caplog, monkeypatch
):
    sql(url, TABLE, "CREATE TABLE other (id serial)")
    begin("INSERT INTO other VALUES (DEFAULT)")
    slow = begin("SELECT nextval('t_id_seq')")
    sql(url, INSERT)
    with polling(as_new_user(url, "SELECT"), BY_NUMBER) as source:
        assert ids(source) == []
        later = querier.monotonic_ms() + 61_000
        monkeypatch.setattr(querier, "monotonic_ms", lambda: later)
        assert ids(source) == []
        assert f"process {slow.exec_driver_sql('SELECT pg_backend_pid()').scalar()}." in caplog.text
        slow.exec_driver_sql("INSERT INTO t (id) VALUES (1); COMMIT")
        assert ids(source) == [1, 2]


@on("postgres")
def test_a_lock_that_outlasts_its_transaction_delays_no_row(url, begin):
    sql(url, TABLE, "INSERT INTO t (at) VALUES ('2020-01-01')")
    begin("SELECT pg_advisory_lock(1)").exec_driver_sql("COMMIT")
    with polling(url, BY_TIME) as source:
        assert ids(source) == [1]


@on("mariadb", "mysql")
def test_a_source_that_cannot_see_the_writers_says_so(url, caplog):
    sql(url, TABLE, INSERT)
    with polling(as_new_user(url, "SELECT"), BY_NUMBER) as source:
        assert ids(source) == [1]
    assert "PROCESS" in caplog.text

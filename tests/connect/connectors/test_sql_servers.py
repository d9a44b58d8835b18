"""The SQL connectors behind a pooler, during a failover, and on servers in other time zones."""

import signal
import subprocess
import time
from contextlib import closing, nullcontext
from datetime import UTC, datetime
from functools import partial

import psycopg2
import pytest

from barnabas.connect import ConfigError, ConnectError, Record, Schema
from barnabas.connect.errors import Unavailable
from barnabas.connect.testing import SinkHarness, SourceHarness
from tests.connect.connectors.sql_checks import AUTO, CHECKS, sql
from tests.interop.connect.databases import USER, MariaDb, Postgres
from tests.interop.connect.pooler import pooled
from tests.interop.connect.versions import PostgresOfVersion
from tests.interop.kafka import HOST, free_port
from tests.interop.mysql.servers import MySql
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop
CONFLUENT = "io.confluent.connect.jdbc.JdbcSinkConnector"
DEBEZIUM = "io.debezium.connector.jdbc.JdbcSinkConnector"
BOTH = pytest.mark.parametrize("server", ["postgres", "mariadb"], indirect=True)


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture(scope="module")
def mariadb():
    with MariaDb() as server:
        yield server


@pytest.fixture
def server(request):
    return request.getfixturevalue(request.param)


def sink(url, more=None, name="JdbcSink"):
    return SinkHarness(name, {"connection.url": url, "topics": "t"} | (more or {}))


def pool_url(port):
    return f"jdbc:postgresql://{HOST}:{port}/pool?user=postgres"


@pytest.mark.release
@pytest.mark.parametrize("check", CHECKS)
def test_connectors_work_behind_a_pooler_that_keeps_no_session_settings(postgres, check):
    name = postgres.database()
    sql(postgres.url(name), f"CREATE SCHEMA own; ALTER DATABASE {name} SET DateStyle = German")
    with pooled(postgres, name, keeps_sessions=False) as port:
        check(f"{pool_url(port)}&currentSchema=own")
    schemas = "SELECT DISTINCT schemaname FROM pg_stat_user_tables"
    assert sql(postgres.url(name), schemas) == [("own",)]


def test_the_next_user_of_a_pooled_session_finds_it_unchanged(postgres):
    name = postgres.database()
    sql(
        postgres.url(name),
        "CREATE TABLE t (id int PRIMARY KEY, boss int REFERENCES t, at timestamp)",
    )

    def settings():
        login = {"host": HOST, "port": port, "user": "postgres", "dbname": "pool"}
        with closing(psycopg2.connect(**login)) as other, other.cursor() as cursor:
            cursor.execute("SELECT name, setting FROM pg_settings")
            return dict(cursor.fetchall())

    with pooled(postgres, name) as port:
        url, before = f"{pool_url(port)}&currentSchema=public&socketTimeout=900", settings()
        config = {"foreign.keys.check": False, "table.name.format": f"{name}.public.t"}
        with sink(url, config) as copy:
            for number in (1, 2):
                copy.put([{"id": number, "boss": 99, "at": "2024-01-01"}])
                assert settings() == before
        config = {"connection.url": url, "mode": "timestamp", "timestamp.column.name": "at"}
        with SourceHarness("SqlSource", config | {"validate.non.null": False}) as source:
            assert len(source.read()) == 2
            assert settings() == before


@BOTH
@pytest.mark.parametrize("value", [{"id": 1}, {"id": 1, "new": 2}])
@pytest.mark.parametrize("is_brief", [False, True])
def test_a_read_only_database_is_tried_again_and_refuses_no_row(server, value, is_brief):
    def read_only(db):
        with db.transaction():
            db.execute(
                f"SET SESSION {'CHARACTERISTICS AS' * (db.name != 'mysql')} TRANSACTION READ ONLY"
            )
        return db

    url = server.url(server.database())
    sql(url, "CREATE TABLE t (id int)")
    with sink(url, AUTO) as copy:
        connect = copy.task._connect
        read_only(copy.task._db)
        if is_brief:
            copy.put([value])
        else:
            copy.task._connect = lambda: read_only(connect())
            with pytest.raises(Unavailable, match=r"(?i)read.only"):
                copy.put([value])
            copy.restart()
    assert (copy.reported, sql(url, "SELECT id FROM t")) == ([], [(1,)])


@pytest.mark.release
@pytest.mark.parametrize("version", [14, 18, 16, 17, "mysql"])
def test_the_connector_checks_pass_on_mysql_and_other_postgres_versions(version):
    with MySql() if version == "mysql" else PostgresOfVersion(version) as server:
        for check in CHECKS:
            check(server.url(server.database()))
        test_qualified_and_quoted_names(server)
        test_a_read_only_database_is_tried_again_and_refuses_no_row(
            server, {"id": 1, "new": 2}, is_brief=False
        )
        if version == "mysql":
            server.run("CREATE USER ada IDENTIFIED BY 'é€@ x'")
            url = server.url(server.first).partition("?")[0]
            assert sql(f"{url}?user=ada&password=é€@+x", "SELECT current_user()") == [("ada@%",)]


@BOTH
def test_the_next_host_is_tried(server):
    url = server.url(server.database())
    with sink(url.replace("//", f"//{HOST}:{free_port()},"), AUTO) as copy:
        copy.put([{"id": 1}])
    assert sql(url, "SELECT id FROM t") == [(1,)]


def test_connector_js_second_host_is_read_only_unless_the_url_allows_more(mariadb):
    url = mariadb.url(mariadb.database()).replace("mariadb://", f"mysql://{HOST}:{free_port()},")
    with sink(url, AUTO) as copy, pytest.raises(Unavailable, match="READ ONLY"):
        copy.put([{"id": 1}])
    with sink(f"{url}&failOverReadOnly=false", AUTO) as copy:
        copy.put([{"id": 1}])
    assert sql(url, "SELECT id FROM t") == [(1,)]


def test_the_type_of_server_is_chosen_as_by_pgjdbc(postgres):
    url = postgres.url(postgres.database())
    assert sql(f"{url}&targetServerType=preferSecondary", "SELECT 1") == [(1,)]
    with pytest.raises(Unavailable), sink(f"{url}&targetServerType=secondary"):
        pass


def test_passwords_with_any_character_log_in(postgres):
    url, rules = postgres.url("postgres"), postgres.data / "pg_hba.conf"
    sql(url, "CREATE USER ada PASSWORD 'é€@:/?#+ x'")
    rules.write_text(f"host all ada {HOST}/32 scram-sha-256\n{rules.read_text()}")
    sql(url, "SELECT pg_reload_conf()")
    url = url.replace("=postgres", "=ada")

    def is_refused(password):
        try:
            with sink(f"{url}&password={password}"):
                return False
        except ConnectError as error:
            return not isinstance(error, Unavailable)

    eventually(lambda: is_refused("wrong"))
    assert not is_refused("é€@:/?#%2B+x")
    with (
        pytest.raises(ConnectError, match="authentication failed"),
        sink(f"{url}&password=old", {"connection.password": "é€@:/?#+ x"}),
    ):
        pass  # As in pgjdbc, the URL's parameter wins.


@pytest.mark.release
@pytest.mark.usefixtures("libraries")
@pytest.mark.filterwarnings("ignore")
def test_icebergs_catalog_reads_its_url_in_the_same_way(postgres, tmp_path):
    url = postgres.url(postgres.database())
    sql(url, 'CREATE SCHEMA "my lake"')
    uri = url.replace("//", f"//{HOST}:{free_port()},") + '&password=a@b&currentSchema="my+lake"'
    config = {"iceberg.catalog.uri": uri, "iceberg.catalog.warehouse": tmp_path}
    with SinkHarness("IcebergSink", config) as lake:
        lake.put([{"id": 1}])
        lake.commit()
    assert sql(url, 'SELECT table_name FROM "my lake".iceberg_tables') == [("test",)]


@BOTH
def test_qualified_and_quoted_names(server):
    name = server.database()
    url, is_postgres = server.url(name), isinstance(server, Postgres)
    sql(url, "CREATE TABLE t (id int)")
    names = [f"{name}.public.t", f'"{name}"."public"."t"', 'public."t"']
    for text in names if is_postgres else [f"{name}.t", f"`{name}`.`t`", "`t`"]:
        for each in ("JdbcSink", CONFLUENT, DEBEZIUM):
            with sink(url, {"table.name.format": text}, each) as copy:
                copy.put([Record("t", {"id": 1}, None, Schema.struct({"id": Schema.INT32}))])
        config = {"connection.url": url, "mode": "bulk", "table.whitelist": text}
        with SourceHarness("JdbcSource", config) as source:
            assert len(source.poll()) == len(sql(url, "SELECT * FROM t"))
    assert len(sql(url, "SELECT * FROM t")) == 9


@BOTH
def test_a_view_is_read_as_the_refusal_advises(server):
    url = server.url(server.database())
    sql(url, "CREATE VIEW v AS SELECT 1 AS n")
    config = {"connection.url": url, "mode": "bulk", "table.whitelist": "v"}
    with pytest.raises(ConfigError, match="is a view; set ") as caught:
        SourceHarness("JdbcSource", config)
    key, value = str(caught.value).rpartition(" ")[2].split("=")
    with SourceHarness("JdbcSource", config | {key: value}) as source:
        assert [record.value for record in source.poll()] == [{"n": 1}]


@pytest.mark.release
@pytest.mark.parametrize("upgraded", [pytest.param(False, marks=pytest.mark.release), True])
def test_polling_resumes_after_pg_upgrade_but_not_in_a_lookalike_cluster(upgraded):
    fill = "CREATE TABLE t (id serial PRIMARY KEY)", "INSERT INTO t DEFAULT VALUES"
    with Postgres() as server:
        url = server.url("postgres")
        sql(url, *fill)
        config = {"connection.url": url, "mode": "incrementing", "incrementing.column.name": "id"}
        queried = config | {"query": "SELECT * FROM t", "topic.prefix": "q"}
        sources = [SourceHarness("JdbcSource", each) for each in (config, queried)]
        for source in sources:
            with source:
                assert len(source.read()) == 1
                source.commit()
        server.process.send_signal(signal.SIGINT)
        server.process.wait()
        old = ("-b", server.bin, "-d", server.data.rename(server.folder / "old"))
        run = partial(subprocess.run, check=True, capture_output=True, user=USER, cwd=server.folder)
        run(server.initialise())
        if upgraded:
            new = ("-B", server.bin, "-D", server.data, "-U", "postgres", "--no-sync")
            run([server.bin / "pg_upgrade", *old, *new])
        server.start()
        sql(url, *fill[upgraded:])
        for source in sources:
            with (
                nullcontext() if upgraded else pytest.raises(ConnectError, match="belongs"),
                source,
            ):
                assert [record.value["id"] for record in source.read()] == [2]


@pytest.fixture
def in_zone(server):
    """Makes a database whose server is some hours from UTC. Returns its URL."""

    def make(hours):
        url = server.url(name := server.database())
        if isinstance(server, Postgres):
            sql(url, f"ALTER DATABASE {name} SET timezone = 'Etc/GMT{-hours:+}'")
        else:
            sql(url, f"SET GLOBAL time_zone = '{hours:+03}:00'")
        return url

    yield make
    if isinstance(server, MariaDb):
        sql(server.url(server.first), "SET GLOBAL time_zone = '+00:00'")


@BOTH
@pytest.mark.parametrize(("zone", "column"), [(8, 8), (8, 0), (-5, -5), (-5, 0)])
def test_timestamp_polling_uses_the_clock_that_fills_the_column(server, in_zone, zone, column):
    """Rows are read once they are older than the delay: neither hours later, nor sooner."""
    url, kind = in_zone(zone), "timestamp" if isinstance(server, Postgres) else "datetime"
    sql(url, f"CREATE TABLE t (id int, at {kind} NOT NULL)")
    for number, age_s in ((1, 1200), (2, 0)):
        at = datetime.fromtimestamp(time.time() + column * 3600 - age_s, UTC)
        sql(url, f"INSERT INTO t VALUES ({number}, '{at:%Y-%m-%d %H:%M:%S}')")
    config = {"connection.url": url, "mode": "timestamp", "timestamp.column.name": "at"}
    with SourceHarness("JdbcSource", config | {"timestamp.delay.interval.ms": 900_000}) as source:
        assert [record.value["id"] for record in source.read()] == [1]
    with SourceHarness("JdbcSource", config | {"timestamp.initial": -1}) as source:
        start = source.offsets[0][1]["timestamp"] / 1000 - column * 3600
    assert at.timestamp() - column * 3600 - 1 <= start <= time.time()


@pytest.mark.parametrize("server", ["mariadb"], indirect=True)
@pytest.mark.parametrize("hours", [8, -5])
def test_a_sinks_rows_get_the_servers_local_time_and_keep_their_instants(in_zone, hours):
    url = in_zone(hours)
    sql(url, "CREATE TABLE t (at timestamp NULL, made datetime DEFAULT now())")
    with sink(url) as copy:
        copy.put([{"at": "1970-01-01T00:00:01Z"}])
    ahead = "round(timestampdiff(MINUTE, utc_timestamp(), made) / 60)"
    assert sql(url, f"SELECT unix_timestamp(at), {ahead} FROM t") == [(1, hours)]


@pytest.mark.parametrize("default", ["1970-01-01T00:00:00.000000Z", "9999-12-31T00:00:00.000000Z"])
def test_a_default_that_a_timestamp_cannot_hold_is_left_out(mariadb, default):
    url = mariadb.url(mariadb.database())
    at = Schema("string", name="io.debezium.time.ZonedTimestamp", default=default)
    with sink(url, {"schema.evolution": "basic"}, DEBEZIUM) as copy:
        copy.put([Record("t", {"at": "1970-01-02T00:00:00Z"}, None, Schema.struct({"at": at}))])
    assert sql(url, "SELECT unix_timestamp(at) FROM t") == [(86_400,)]


def test_a_year_in_javas_form_returns_to_a_year_column(mariadb):
    urls = [mariadb.url(mariadb.database()) for _ in range(2)]
    for url in urls:
        sql(url, "CREATE TABLE t (y year)")
    sql(urls[0], "INSERT INTO t VALUES (1901), (2155)")
    with (
        SourceHarness("JdbcSource", {"connection.url": urls[0], "mode": "bulk"}) as source,
        sink(urls[1], name=CONFLUENT) as copy,
    ):
        copy.put(source.poll())
    assert sql(urls[1], "SELECT y FROM t") == [(1901,), (2155,)]

"""While schemas, lists and masks change, a copy equals its source and hidden values stay hidden."""

import random
import re
from collections import defaultdict
from contextlib import suppress

import pytest

from barnabas.connect import ConnectError
from barnabas.connect.connectors.mysql.queries import copied
from barnabas.connect.connectors.mysql.statements import tokens_of
from barnabas.connect.errors import Unavailable
from barnabas.connect.testing import SinkHarness
from tests.connect.connectors.sql_checks import AUTO, UPSERT, sql
from tests.connect.round_trips import through_kafka
from tests.interop.connect import capturing
from tests.interop.connect.databases import Postgres
from tests.interop.mysql import servers
from tests.support.sets import in_release
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

HIDDEN = "hunter2"
USERS = "CREATE TABLE users (id int PRIMARY KEY, fax varchar(20), pin varchar(20))"
EXCLUDE, MASK = "column.exclude.list", "column.mask.with.3.chars"
SERVERS = {"mariadb": servers.MariaDb, "postgres": Postgres, "mysql": servers.MySql}


class Site:
    """A database and its connector. Every record and offset is searched for the hidden value."""

    def __init__(self, db):
        self.db, self.is_postgres = db, isinstance(db, capturing.Database)
        self.schema = "public" if self.is_postgres else db.name
        self.config = {"output_form": "java", "status.update.interval.ms": "1"}
        self.records, self.offsets, self.source = [], (), None
        is_mysql = not (self.is_postgres or db.is_mariadb)
        self.logging = ["SET binlog_rows_query_log_events = ON"] * is_mysql

    def run(self, *statements):
        """Takes MySQL's syntax."""
        if self.is_postgres:
            statements = [
                re.sub(r"LIKE \w+", r"(\g<0> INCLUDING ALL)", each) for each in statements
            ]
        return self.db.run(*statements)

    def swap(self, table, new, old):
        if self.is_postgres:
            self.run(f"ALTER TABLE {table} RENAME TO {old}; ALTER TABLE {new} RENAME TO {table}")
        else:
            self.run(f"RENAME TABLE {table} TO {old}, {new} TO {table}")

    def add(self, setting, name):
        name = f"{self.schema}.{name.removeprefix(self.schema + '.')}"
        self.config[setting] = f"{self.config.get(setting, '')},{name}".strip(",")

    def kill(self):
        if source := self.source:
            self.source, self.offsets = None, source.offsets
            source.__exit__(None, None, None)

    def started(self):
        if self.source is None:
            self.source = source = self.db.capture(self.offsets, **self.config).__enter__()
            poll = source.poll

            def watched():
                self.records += (records := poll())
                assert HIDDEN not in str([(each.key, each.value) for each in records])
                assert HIDDEN not in str(source.offsets)
                assert source.reported == []
                return records

            source.poll = watched
        return self.source

    def catch_up(self):
        self.db.read(self.started())
        self.source.commit()

    def restart(self):
        self.kill()
        self.catch_up()

    def copy(self, table, *columns):
        """What a sink has that upserts the fields of each event, and drops no column."""
        rows = defaultdict(dict)
        for each in (r for r in self.records if r.value and r.topic.endswith(f".{table}")):
            rows[each.key["id"]] |= each.value["after"] or {}
            if each.value["op"] == "d":
                del rows[each.key["id"]]
        return [tuple(map(row.get, columns)) for _, row in sorted(rows.items())]


@pytest.fixture(scope="module", params=["mariadb", *in_release("postgres", "mysql")])
def server(request):
    with SERVERS[request.param]() as running:
        yield running


@pytest.fixture
def site(server):
    made = Site((capturing if isinstance(server, Postgres) else servers).Database(server))
    yield made
    made.kill()
    if made.is_postgres:
        made.db.__exit__()


@pytest.fixture
def users(site):
    site.run(USERS, f"INSERT INTO users VALUES (1, 'f', '{HIDDEN}')")
    site.add(EXCLUDE, "users.pin")
    site.catch_up()
    return site


class Application:
    """Writes one table and changes its schema. Each step of `steps` is one moment for a kill."""

    def __init__(self, site, chance, table):
        self.site, self.chance, self.table = site, chance, table
        self.columns, self.secret, self.secrets = ["fax"], "pin", 0
        site.run(USERS.replace("users", table))
        site.add(chance.choice([EXCLUDE, MASK]), f"{table}.pin")
        for _ in range(4):
            self.write()

    def write(self):
        row, names = self.chance.randrange(8), ", ".join([self.secret, *self.columns])
        values = ", ".join(self.chance.choice(["NULL", "'x'", "'y'"]) for _ in self.columns)
        insert = f"INSERT INTO {self.table} (id, {names}) VALUES ({row}, '{HIDDEN}', {values})"
        self.site.run(
            f"DELETE FROM {self.table} WHERE id = {row}", *[insert] * (self.chance.random() < 0.8)
        )

    def alteration(self):
        """The clause, the new name of each column that stays, and the added columns."""
        chance, names = self.chance, {each: each for each in (self.secret, *self.columns)}
        old, action = chance.choice(self.columns), chance.randrange(5)
        new = next(name for n in range(99) if (name := f"c{n}") not in names)
        add = f"ADD {new} varchar(20)" + chance.choice(["", " DEFAULT 'd'"])
        if action == 0:
            self.secrets += 1
            old, new = self.secret, f"s{self.secrets}"
        if action <= 1:
            return f"RENAME COLUMN {old} TO {new}", names | {old: new}, []
        if action == 2:
            del names[old]
            return f"DROP {old}, {add}", names, [new]
        return add, names, [new]

    def steps(self):
        run, table = self.site.run, self.table
        while True:
            clause, names, added = self.alteration()
            if tool := self.chance.choice([None, ("gho", "del"), ("new", "old")]):
                new, old = (f"_{table}_{each}" for each in tool)
                fill = f"INSERT INTO {new} (id, {', '.join(names.values())}) SELECT id, {', '.join(names)} FROM {table}"
                yield run(f"CREATE TABLE {new} LIKE {table}")
                yield run(f"ALTER TABLE {new} {clause}", fill)
                run(f"DELETE FROM {new}", fill)
                self.site.swap(table, new, old)
            else:
                run(f"ALTER TABLE {table} {clause}")
            self.secret, *self.columns = *names.values(), *added
            yield
            if tool:
                yield run(f"DROP TABLE {old}")


def operate(site, applications, action):
    """Retry as a worker does. If the task stops, do what its error says."""
    for _ in range(40):
        try:
            return action()
        except Unavailable:
            site.kill()
        except ConnectError as error:
            table, column = re.search(
                r"(?:sent as|the column) \w+\.(\w+)\.(\w+)", str(error)
            ).groups()
            assert applications[table].secrets, "nothing hidden was renamed"
            site.add(EXCLUDE if column[0] == "s" else "column.clear.list", f"{table}.{column}")
            site.kill()
    raise AssertionError("the advice does not help")


@pytest.mark.release
@pytest.mark.parametrize("run", [0, *in_release(*range(1, 3))])
def test_a_generated_history_ends_with_an_equal_copy_and_no_hidden_value(site, seed, run):
    chance = random.Random(seed + run)
    applications = {name: Application(site, chance, name) for name in ("users", "cards", "staff")}
    steps, unlisted = [each.steps() for each in applications.values()], ["cards", "staff"]
    site.add("table.include.list", ".*users.*")
    site.config |= {"snapshot.on.schema.change": "true", "incremental.snapshot.chunk.size": "3"}
    site.config["max.batch.size"] = chance.choice(["4", "100"])
    if chance.random() < 0.3:
        site.started().poll()  # a snapshot that is interrupted
    else:
        site.catch_up()
    site.kill()
    for number in range(36):
        next(chance.choice(steps))
        chance.choice(list(applications.values())).write()
        for _ in range(chance.choice([0, 0, 1, 3])):
            operate(site, applications, lambda: site.started().poll())
        if site.source and chance.random() < 0.5:
            site.source.commit()
        if number in (12, 24):
            site.add("table.include.list", f".*{unlisted.pop()}.*")
        # An open snapshot would block the next DDL.
        if (
            number in (12, 24)
            or chance.random() < 0.2
            or (site.source and site.source.task._snapshot)
        ):
            site.kill()
    operate(site, applications, site.restart)
    for table, each in applications.items():
        rows = site.run(f"SELECT id, {', '.join(each.columns)} FROM {table} ORDER BY id")
        assert site.copy(table, "id", *each.columns) == rows, table


ROW = f"VALUES (2, 'f', '{HIDDEN}')"
EXPOSING = {
    "like": ["CREATE TABLE users2 LIKE users", "INSERT INTO users2 SELECT * FROM users"],
    "archive": ["CREATE TABLE archive AS SELECT * FROM users"],
    "history": [
        "CREATE TABLE history (n int PRIMARY KEY, pin text, fax text, id int)",
        f"INSERT INTO history VALUES (1, '{HIDDEN}', 'f', 1)",
    ],
    "replacement": [
        "ALTER TABLE users ADD x text",
        "UPDATE users SET x = pin",
        "ALTER TABLE users DROP pin",
        "ALTER TABLE users RENAME COLUMN x TO pin",
    ],
    "set aside": [
        "ALTER TABLE users RENAME COLUMN pin TO x",
        "ALTER TABLE users ADD pin text",
        "UPDATE users SET pin = x",
        "ALTER TABLE users DROP x",
    ],
    "away and back": [
        "ALTER TABLE users RENAME TO x",
        f"INSERT INTO x {ROW}",
        "ALTER TABLE x RENAME TO users",
    ],
    "renamed and dropped": [
        "ALTER TABLE users RENAME COLUMN pin TO x",
        f"INSERT INTO users {ROW}",
        "ALTER TABLE users DROP x",
    ],
    "name reused": [
        "ALTER TABLE users RENAME COLUMN pin TO x",
        "ALTER TABLE users ADD pin text",
        "UPDATE users SET fax = 'g'",
    ],
}


@pytest.mark.in_ci("mariadb-like-*", "mariadb-history*")
@pytest.mark.parametrize("mode", ["initial", *in_release("always")])
@pytest.mark.parametrize("case", EXPOSING)
def test_hidden_data_under_another_name_stops_the_task_until_that_is_hidden_too(users, case, mode):
    users.run(*users.logging, *EXPOSING[case])
    users.config["snapshot.mode"] = mode
    with pytest.raises(ConnectError, match="masked or excluded") as caught:
        users.restart()
    users.add(EXCLUDE, re.search(r"(?:sent as|the column) ([\w.]+)", str(caught.value))[1])
    users.restart()


def test_an_excluded_table_is_no_secret_but_its_work_tables_stay_out(site):
    site.run(USERS, f"INSERT INTO users {ROW}")
    site.add("table.exclude.list", "users")
    site.catch_up()
    site.run("CREATE TABLE _users_new LIKE users", "INSERT INTO _users_new SELECT * FROM users")
    site.swap("users", "_users_new", "_users_old")
    site.catch_up()
    site.run("UPDATE users SET pin = 'open'", "CREATE TABLE users_eu LIKE users")
    site.run("INSERT INTO users_eu SELECT * FROM users")
    site.run("ALTER TABLE users RENAME TO people", "UPDATE people SET fax = 'g'")
    site.restart()
    assert site.copy("people", "pin") == site.copy("users_eu", "pin") == [("open",)]


def test_a_similar_name_only_warns_once(users, caplog):
    users.run("CREATE TABLE users_door (id int PRIMARY KEY, pin text)")
    users.run("ALTER TABLE users ADD pin2 text", "CREATE TABLE report AS SELECT fax FROM users")
    for n in range(2):
        users.run(f"INSERT INTO users_door VALUES ({n}, 'open')", f"UPDATE users SET pin2 = '{n}'")
        users.restart()
    warned = re.findall(r"(\w+\.\w+) is sent in clear", caplog.text)
    assert sorted(warned) == ["users.pin2", "users_door.pin"]
    assert users.copy("users_door", "pin") == [("open",)] * 2


@pytest.mark.in_ci("mariadb-0")
@pytest.mark.parametrize("run", range(12))
def test_migrations_that_move_no_hidden_value_stop_nothing(users, seed, run):
    chance = random.Random(seed + run)
    alter = "ALTER TABLE users "
    migrations = [
        [alter + "ADD {0} text", "UPDATE users SET {0} = fax", alter + "DROP {0}"],
        [
            *(alter + "ADD {0} text", "UPDATE users SET {0} = fax"),
            *(alter + "DROP fax", alter + "RENAME COLUMN {0} TO fax"),
        ],
        [
            *(alter + "RENAME COLUMN fax TO {0}", alter + "ADD fax text"),
            *("UPDATE users SET fax = {0}", alter + "DROP {0}"),
        ],
    ] * 2 + [[alter + "DROP pin"], [alter + "ADD ssn text", f"UPDATE users SET ssn = '{HIDDEN}'"]]
    users.add(MASK, "users.ssn")
    users.restart()
    for n, steps in enumerate(chance.sample(migrations, len(migrations))):
        statements = [each.format(f"c{n}") for each in steps]
        is_atomic = users.is_postgres and chance.random() < 0.5
        users.run(*["; ".join(statements)] if is_atomic else statements)
        chance.choice([users.catch_up, users.restart, *[users.kill] * 4])()
    users.run("UPDATE users SET fax = 'last'")
    users.restart()
    assert users.copy("users", "fax") == [("last",)]


@pytest.mark.parametrize("case", ["replacement", "set aside", "renamed and dropped"])
def test_a_name_that_lasts_for_one_transaction_is_followed(users, case):
    if not users.is_postgres:
        pytest.skip("its DDL commits")
    users.run("ALTER TABLE users ADD old text", "ALTER TABLE users DROP old")
    users.run("; ".join([*EXPOSING[case], "ALTER TABLE users ADD later text"]))
    for action in (users.catch_up, users.restart):
        with pytest.raises(ConnectError, match=r"sent as public\.users\.x;"):
            action()


def test_a_truncated_column_is_called_so(site):
    site.run(USERS)
    site.add("column.truncate.to.2.chars", "users.pin")
    site.catch_up()
    site.run("CREATE TABLE other LIKE users", f"INSERT INTO other {ROW}")
    with pytest.raises(ConnectError, match=r"users\.pin is truncated, but"):
        site.catch_up()


def test_a_wrong_suspicion_names_the_setting_that_ends_it(users, caplog):
    tables = "users_eu", "_users_old"
    for each in tables:
        users.run(USERS.replace("users", each), f"INSERT INTO {each} VALUES (1, '', 'open')")
    with pytest.raises(ConnectError) as caught:
        users.restart()
    for name, setting in re.findall(r"add (\S+) to (\S+list)", f"{caplog.text} {caught.value}"):
        users.add(setting, name)
    users.restart()
    assert [users.copy(each, "pin") for each in tables] == [[("open",)]] * 2


@pytest.mark.parametrize(
    "clause", ["DROP fax, ADD ssn", *in_release("DROP fax, ADD x", "DROP pin, ADD x")]
)
def test_a_drop_and_an_add_are_no_rename(users, clause):
    users.add(MASK, "users.ssn")
    users.run(f"INSERT INTO users {ROW}", f"ALTER TABLE users {clause} varchar(20)")
    users.run(
        "INSERT INTO users (id) VALUES (3)",
        USERS.replace("users", "_doors_new").replace("fax", "floor"),
    )
    users.run("INSERT INTO _doors_new VALUES (1, '', 'open')")
    users.restart()
    assert users.copy("users", "id") == [(1,), (2,), (3,)]
    assert users.copy("_doors_new", "pin") == [("open",)]


@pytest.mark.parametrize("way", ["setting", *in_release("signal", "no key")])
def test_the_warning_about_a_newly_listed_table_says_how_to_get_its_rows(site, way, caplog):
    site.run(USERS, f"CREATE TABLE t (id int {'PRIMARY KEY' * (way != 'no key')})")
    site.run(
        "INSERT INTO t VALUES (1)", *["ALTER TABLE t REPLICA IDENTITY FULL"] * site.is_postgres
    )
    if way == "signal":
        site.run("CREATE TABLE s (id varchar(42) PRIMARY KEY, type text, data text)")
        site.add("signal.data.collection", "s")
    for table in ("users", "t", "t"):
        caplog.clear()
        site.add("table.include.list", table)
        site.restart()
    (advice,) = re.findall(r"\.t lacks .* To send them, (.*)", caplog.text)
    assert site.records == []
    before = dict(site.config)
    site.config |= dict(re.findall(r"(\S+)=(\w+)", advice))
    site.run(*re.findall("run: (.*)", advice) or ["SELECT 1"])
    site.restart()
    site.config = before
    caplog.clear()
    site.restart()
    assert [each.value["after"] for each in site.records] == [{"id": 1}]
    assert "lacks" not in caplog.text


def test_a_renamed_table_and_a_released_column_get_their_rows_and_a_new_table_has_them(site):
    site.run(USERS, "INSERT INTO users VALUES (1, 'f', 'open')")
    site.add("table.include.list", "(users|a|b)")
    site.add(EXCLUDE, "users.pin")
    site.config["snapshot.on.schema.change"] = "true"
    site.catch_up()
    for each in "ax":
        site.run(f"CREATE TABLE {each} (id int PRIMARY KEY)", f"INSERT INTO {each} VALUES (1)")
    site.run("ALTER TABLE x RENAME TO b")
    del site.config[EXCLUDE]
    site.restart()
    assert (site.copy("users", "pin"), site.copy("b", "id")) == ([("open",)], [(1,)])
    assert [each.value["op"] for each in site.records if each.topic.endswith(".a")] == ["c"]


def test_the_checks_of_the_start_run_again_after_ddl(users, caplog):
    users.config["message.key.columns"] = f"{users.schema}.t:u"
    users.restart()
    child = "id int PRIMARY KEY, u int, FOREIGN KEY (u) REFERENCES users (id) ON DELETE CASCADE"
    users.run(
        f"CREATE TABLE t ({child})", "ALTER TABLE users DROP pin", "INSERT INTO t VALUES (1, 1)"
    )
    users.catch_up()
    assert f"nothing captured matches {users.schema}.users.pin" in caplog.text
    warning = "replica identity" if users.is_postgres else "cascade"
    logs_cascades = not users.is_postgres and users.db.server.has_vectors
    assert (warning in caplog.text) != logs_cascades


def test_the_one_setting_in_the_warning_keeps_null_through_a_pipeline(site, caplog, tmp_path):
    site.run("CREATE TABLE t (id int PRIMARY KEY, state varchar(9) DEFAULT 'paid')")
    site.run("INSERT INTO t VALUES (1, NULL)")
    site.started()
    site.config |= dict(re.findall(r"keep NULL.* (\S+)=(\w+)", caplog.text))
    caplog.clear()
    site.restart()
    site.run("INSERT INTO t VALUES (2, NULL), (3, DEFAULT)")
    site.catch_up()
    url = f"sqlite:///{tmp_path}/copy.db"
    config = {"connection.url": url, "table.name.format": "t", "topics": site.records[0].topic}
    config |= {"transforms": "u", "transforms.u.type": "ExtractNewRecordState", **AUTO, **UPSERT}
    with SinkHarness("JdbcSink", config) as sink:
        sink.put(through_kafka(site.records))
    assert sql(url, "SELECT * FROM t") == [(1, None), (2, None), (3, "paid")]
    assert "NULL" not in caplog.text


def test_a_swap_in_a_snapshot_loses_no_row_and_a_later_one_is_quiet(site, caplog):
    if site.is_postgres:
        pytest.skip("its snapshot locks all tables first")
    site.run("CREATE TABLE a (id int PRIMARY KEY)", "INSERT INTO a VALUES (1), (2), (3)", USERS)
    site.run(f"INSERT INTO users {ROW}", "CREATE TABLE _users_gho LIKE users")
    site.add("table.include.list", "(a|users)")
    site.add(MASK, "users.pin")
    site.config |= {"max.batch.size": "1", "include.query": "true"}
    eventually(site.started().poll)
    site.run("INSERT INTO _users_gho SELECT * FROM users")
    site.swap("users", "_users_gho", "_users_del")
    with suppress(Unavailable):
        site.catch_up()
    site.restart()
    assert site.copy("users", "id") == [(2,)]
    caplog.clear()
    site.run("CREATE TABLE _users_new LIKE users", "ALTER TABLE _users_new ADD INDEX (fax)")
    site.swap("users", "_users_new", "_users_old")
    site.run("DROP TABLE _users_old", f"INSERT INTO users {ROW}")
    site.catch_up()
    assert [each for each in caplog.records if each.levelname != "INFO"] == []


@pytest.mark.parametrize("setting", [EXCLUDE, MASK])
def test_a_hidden_column_that_joins_the_key_stops_the_task(site, setting):
    site.run(USERS, f"INSERT INTO users {ROW}")
    site.add(setting, "users.pin")
    site.catch_up()
    key = "CONSTRAINT users_pkey" if site.is_postgres else "PRIMARY KEY"
    site.run(
        f"ALTER TABLE users DROP {key}, ADD PRIMARY KEY (id, pin)", "UPDATE users SET fax = 'g'"
    )
    for action in (site.catch_up, site.restart):
        with pytest.raises(ConnectError, match=r"part of the key.*message\.key\.columns"):
            action()
    site.add("message.key.columns", "users:id")
    site.restart()
    assert site.copy("users", "fax") == [("g",)]
    site.run("DELETE FROM users")
    site.catch_up()
    del site.config["message.key.columns"]
    site.add("column.clear.list", "users.pin")
    site.run("INSERT INTO users VALUES (3, '', 'open')")
    site.restart()
    assert site.records[-1].key == {"id": 3, "pin": "open"}


@pytest.mark.parametrize(
    "clause", ["CHANGE users.pin users.x text, ADD pin text", "ADD x text AS (lower(`Pin`)) STORED"]
)
def test_hidden_data_is_followed_through_mysqls_own_syntax(users, clause):
    if users.is_postgres or ("." in clause and not users.db.is_mariadb):
        pytest.skip("not this server's syntax")
    users.run(f"ALTER TABLE users {clause}", "UPDATE users SET fax = 'g'")
    with pytest.raises(ConnectError, match=r"sent as \w+\.users\.x"):
        users.restart()
    users.add(EXCLUDE, "users.x")
    users.restart()


@pytest.mark.release
@pytest.mark.parametrize("advice", [EXCLUDE, "column.clear.list"])
def test_a_column_that_is_generated_from_a_hidden_one_stops_the_task(users, advice):
    add = "ALTER TABLE users ADD {} text GENERATED ALWAYS AS (lower({})) STORED"
    users.run("ALTER TABLE users ADD has boolean GENERATED ALWAYS AS (pin IS NULL) STORED")
    users.run("ALTER TABLE users ADD size int GENERATED ALWAYS AS (length(pin)) STORED")
    users.run(add.format("harmless", "fax"), "UPDATE users SET fax = 'g'")
    users.restart()
    if advice != EXCLUDE:
        users.run("UPDATE users SET pin = 'open'")
    users.run(add.format("x", "pin"), "UPDATE users SET fax = 'h'")
    for action in (users.catch_up, users.restart):
        with pytest.raises(ConnectError, match=r"sent as \w+\.users\.x"):
            action()
    users.add(advice, "users.x")
    users.restart()
    assert users.copy("users", "fax") == [("h",)]


@pytest.mark.release
def test_rows_are_sent_again_exactly_if_ddl_has_changed_them(site):
    site.run("CREATE TABLE t (id int PRIMARY KEY, n int, s varchar(9), p numeric(9, 2))")
    site.run("INSERT INTO t VALUES (1, 1, 's', 1.26)")
    site.add("table.include.list", "t")
    site.config["snapshot.on.schema.change"] = "true"
    site.catch_up()
    changes = {"t ADD a int, ALTER n SET DEFAULT 3": False}
    if site.is_postgres:
        changes |= {"t ALTER p TYPE numeric(12, 2)": False, "t ALTER p TYPE numeric(12, 1)": True}
        changes |= {"t ALTER n TYPE int USING n * 2": True, "t ALTER s TYPE varchar(20)": False}
        changes["t ADD r float DEFAULT random(); ALTER TABLE t ALTER r DROP DEFAULT"] = True
    else:
        changes |= {
            "t MODIFY s varchar(20) NOT NULL": False,
            "t MODIFY n varchar(9)": True,
            "_t_gho ADD INDEX (n)": False,
            "_t_gho MODIFY n varchar(2)": True,
            "_t_gho MODIFY p text": True,
            "t MODIFY p longtext, DROP s": False,
            "t ADD (b decimal(3, 1), s text)": True,
            "t ADD modify int, ADD INDEX (modify DESC)": False,
            "t CONVERT TO CHARACTER SET binary": True,
        }
        if site.db.is_mariadb:
            changes[".t WAIT 9 ADD c int DEFAULT 1"] = True
    for change, is_sent in changes.items():
        site.records.clear()
        is_online = change.startswith("_")
        site.run(*["CREATE TABLE _t_gho LIKE t"] * is_online, f"ALTER TABLE {change}")
        if is_online:
            site.run("INSERT INTO _t_gho SELECT * FROM t", "DROP TABLE IF EXISTS _t_del")
            site.swap("t", "_t_gho", "_t_del")
        site.restart()
        assert len(site.records) == is_sent, change


def test_a_listed_table_that_ddl_leaves_uncaptured_gets_a_warning(site, caplog):
    if not site.is_postgres:
        pytest.skip("it has no publications")
    site.add("table.include.list", "t")
    site.catch_up()
    site.run("CREATE UNLOGGED TABLE t (id int PRIMARY KEY)")
    eventually(lambda: site.catch_up() or "t can't be captured: it is unlogged" in caplog.text)


def test_an_offset_that_names_no_tables_gets_a_warning(site, caplog):
    if site.is_postgres:
        pytest.skip("MySQL's offsets")
    site.run(USERS, "INSERT INTO users (id) VALUES (1)")
    site.add("table.include.list", "t")
    site.catch_up()
    site.kill()
    site.offsets = [(key, offset | {"followed": None}) for key, offset in site.offsets]
    site.add("table.include.list", "users")
    site.restart()
    site.config |= dict(re.findall(r"just listed.* (\S+)=(\w+)", caplog.text))
    site.restart()
    assert site.copy("users", "id") == [(1,)]


def test_a_copy_follows_an_alter_that_rewrites_values_and_keeps_their_type(site):
    table = "CREATE TABLE t (id int PRIMARY KEY, s varchar(9))"
    if site.is_postgres:
        site.run(f"{table} PARTITION BY RANGE (id)", "CREATE TABLE p PARTITION OF t DEFAULT")
        site.config["publish.via.partition.root"] = "true"
        changes = ["ALTER TABLE t ALTER s TYPE varchar(9) USING upper(s)", "VACUUM FULL t"]
    else:
        site.run(f"{table} CHARSET utf8mb4")
        clauses = "MODIFY s varchar(5)", "CONVERT TO CHARACTER SET ascii", "ADD INDEX (s)"
        changes = [
            "ALTER IGNORE TABLE t MODIFY s varchar(7)",
            "SET STATEMENT sql_mode='' FOR ALTER TABLE t MODIFY s varchar(6)",
        ] * site.db.is_mariadb + [f"SET sql_mode=''; ALTER TABLE t {each}" for each in clauses]
    site.run("INSERT INTO t VALUES (1, 'éabcdefgh')")
    site.config["snapshot.on.schema.change"] = "true"
    site.catch_up()
    for change in changes:
        site.run(*change.split("; "))
        site.restart()
        assert site.copy("t", "s") == site.run("SELECT s FROM t"), change
    assert len(site.records) == len(changes), "the last change leaves the rows as they are"


COPYING = [
    "INSERT INTO t SELECT id + 1, fax, {} FROM users WHERE pin <> ''",
    "UPDATE t SET a = 'pin', b = (SELECT {} FROM users WHERE pin <> '')",
    *in_release(
        "REPLACE t (b, id) (SELECT concat(u.`{}`, ','), 1 FROM users u ORDER BY pin)",
        "INSERT INTO t (id, b) SELECT 2, x FROM (SELECT {} AS x, pin FROM users) d",
        "INSERT INTO t (id, b) WITH d AS (SELECT {} x FROM users) SELECT 2, x FROM d",
        "INSERT INTO t SELECT 2, '', '' UNION ALL (SELECT 3, '', {} FROM users)",
        "INSERT INTO t VALUES (2, '', ''), (3, '', (SELECT max({}) FROM users))",
        "INSERT INTO t SET id = 2, b = (SELECT {} FROM users)",
        "INSERT INTO t (id) SELECT id FROM users ON DUPLICATE KEY UPDATE b = {}",
        "UPDATE t JOIN users u ON u.pin <> '' SET t.b = u.{}",
        "REPLACE t SELECT o.* FROM t o JOIN users u; UPDATE t, users SET b = {}",
        "REPLACE t SELECT * FROM t WHERE 'x' NOT IN (SELECT pin FROM users); UPDATE t, users SET b = {}",
        "REPLACE unlisted SELECT 2, '', {} FROM users; INSERT INTO t SELECT * FROM unlisted",
    ),
]


@pytest.mark.parametrize("statements", COPYING)
def test_a_logged_statement_stops_the_task_exactly_if_it_copies_hidden_data(users, statements):
    if users.is_postgres:
        pytest.skip("its log has no statements")
    users.run("CREATE TABLE t (id int PRIMARY KEY, a text, b text)", "CREATE TABLE unlisted LIKE t")
    users.add("table.include.list", "(users|t)")
    reset = [
        *users.logging,
        "DELETE FROM t",
        "INSERT INTO t (id) VALUES (1)",
        "UPDATE users SET pin = concat(pin, 1)",
    ]
    users.run(*reset, *statements.format("fax").split("; "))
    users.restart()
    users.run(*reset, *statements.format("pin").split("; "))
    with pytest.raises(ConnectError, match=r"users\.pin is .* sent as \w+\.t\.b;"):
        users.restart()
    users.add(EXCLUDE, "t.b")
    users.restart()
    assert users.copy("t", "id", "a") == users.run("SELECT id, a FROM t ORDER BY id")


@pytest.mark.parametrize("setting", [EXCLUDE, *in_release(MASK)])
def test_a_hidden_column_in_a_first_key_is_sent_only_if_an_older_release_did(site, setting, caplog):
    table = "CREATE TABLE {} (id int, pin varchar(9), PRIMARY KEY (id, pin))"
    site.run(table.format("t"), "INSERT INTO t VALUES (1, 'open')")
    for _ in ("a new connector", "a new setting"):
        site.add(setting, ".*pin")
        with pytest.raises(ConnectError, match="part of the key"):
            site.restart()
        del site.config[setting]
        site.restart()
    site.kill()
    site.offsets = [(key, offset | {"columns": None}) for key, offset in site.offsets]
    site.add(setting, ".*pin")
    for n in (2, 3):
        site.run(f"INSERT INTO t VALUES ({n}, 'open')")
        site.restart()
        assert site.records[-1].key == {"id": n, "pin": "open"}
    assert "t.pin unmasked" in caplog.text
    site.run(table.format("u"), f"INSERT INTO u VALUES (1, '{HIDDEN}')")
    with pytest.raises(ConnectError, match="part of the key"):
        site.restart()


EXPRESSIONS = [
    *("lower({})", "concat('pin', {})", "coalesce(NULL, {})", "({})", "CAST({} AS char(999))"),
    *("CASE WHEN {} <=> 'x' THEN 'a' ELSE 'b' END", "CASE {} WHEN 'x' THEN 'a' ELSE 'b' END"),
    *("CASE WHEN 1 = 1 THEN {} END", "IF({} IS NULL, 'a', \"pin\")", "IF(1 > 0, {}, '')"),
    *("crc32({})", "length({})", "({} LIKE 'a%')", "nullif('a', {})", "json_object('pin', {})"),
    *("(SELECT {})", "(SELECT max(pin) FROM doors WHERE {} IS NOT NULL)", "EXISTS (SELECT {})"),
    *("trim(BOTH ' ' FROM {})", "regexp_substr({}, '.+')", "elt(1, {})", "repeat({}, 2)"),
    *("json_array_append('[]', '$', {})", "insert({}, 99, 1, '')", "sha2({}, 256)", "hide({})"),
]
JOINED = "users u LEFT JOIN doors AS d ON d.id = u.id AND u.pin <> ''"
WRITES = {
    f"INSERT INTO t SELECT DISTINCT 2, '', {{}} AS pin FROM {JOINED}": "u.pin d.pin",
    f"INSERT IGNORE t (b, id) SELECT * FROM (SELECT {{}} pin, 2 FROM {JOINED}) q": "u.pin d.pin",
    f"REPLACE t WITH q (x) AS (SELECT {{}} FROM {JOINED}) SELECT 2, '', x FROM q": "u.pin d.pin",
    f"CREATE TABLE made (n int) ENGINE=InnoDB AS SELECT {{}} x FROM {JOINED}": "u.pin d.pin",
    f"UPDATE t AS o, {JOINED} SET o.b = {{}} WHERE u.pin <> ''": "`u`.`pin` d.pin",
    f"INSERT t SELECT STRAIGHT_JOIN 2, '', {{}} FROM {JOINED}": "u.pin d.pin",
    f"UPDATE t, {JOINED} SET b := {{}}": "u.pin d.pin",
    "INSERT t SELECT 2, '', {} FROM users, JSON_TABLE(json_array(pin), '$[*]' "
    "COLUMNS (k FOR ORDINALITY, v text PATH '$')) AS j": "j.v j.k",
    "INSERT t SELECT 2, 'users', {} FROM doors WHERE id IN (SELECT id FROM users)": "pin",
    f"INSERT INTO users VALUES (1, '', '{HIDDEN}') ON DUPLICATE KEY UPDATE fax = {{}}": "users.pin",
}


@pytest.mark.parametrize("count", [200, *in_release(2000)])
def test_a_generated_statement_counts_as_a_copy_exactly_if_the_server_copies(site, seed, count):
    if site.is_postgres:
        pytest.skip("its log has no statements")
    tables = {"users": ["id", "fax", "pin"], "doors": ["id", "pin"], "t": ["id", "a", "b"]}
    for name, columns in tables.items():
        site.run(f"CREATE TABLE {name} (id int PRIMARY KEY, {' text, '.join(columns[1:])} text)")
    site.run(f"INSERT users VALUES (1, '', '{HIDDEN}')", "INSERT doors VALUES (1, 'open')")
    site.run("INSERT t (id) VALUES (1)")
    site.run("CREATE FUNCTION hide(x text) RETURNS text DETERMINISTIC RETURN 'x'")
    is_builtin = site.started().task._server.is_builtin
    tables["made"], chance, outcomes = ["n", "x"], random.Random(seed), set()

    def lookup(name):
        return [(n, ("users", n) * ((name, n) == ("users", "pin"))) for n in tables.get(name, ())]

    for _ in range(count):
        write, names = chance.choice(list(WRITES.items()))
        expression = chance.choice(names.split())
        for each in chance.sample(EXPRESSIONS, chance.randrange(3)):
            expression = each.format(expression)
        text, table = write.format(expression), re.search(r"\b(t|made|users)\b", write)[0]
        undone = "SET sql_mode = ''", "DROP TABLE IF EXISTS made", "BEGIN"
        rows = site.run(*undone, text, f"SELECT * FROM {table}")
        cells = (pair for row in rows for pair in zip(tables[table], row, strict=True))
        expected = {name for name, value in cells if HIDDEN in str(value)} - {"pin"}
        found = copied(tokens_of(text.lower()), table, tables[table], lookup, is_builtin)
        assert {name for name, _ in found} == expected, text
        outcomes.add(bool(expected))
        damaged = [each for each in tokens_of(text.lower()) if chance.random() < 0.8]
        assert dict(copied(damaged, table, tables[table], lookup)).keys() <= {*tables[table]}
    assert outcomes == {True, False}

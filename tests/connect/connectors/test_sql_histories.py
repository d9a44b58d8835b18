"""Generated tables and histories end as they do under a program that runs a statement per record.

That program has a twin of the sink's database, and commits after each statement.
"""

import json
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import sqlalchemy as sa

from barnabas.admin import NewTopic
from barnabas.connect import Record
from barnabas.connect.errors import BadRecord
from barnabas.sync import Admin, Producer
from tests.connect.connectors.sql_checks import UPSERT, connected, sql
from tests.connect.connectors.sql_sinks import (
    SERVERS,
    add_trigger,
    as_new_user,
    cut_connections,
    kind_of,
    on,
    put_all,
    sink_of,
)
from tests.connect.workers import TOLERANT, unique
from tests.support.waiting import eventually

NUMBERS, TEXTS = range(1, 7), ["a", "A", "a ", "b", "B", "c"]
UUID = "0000000a-0000-0000-0000-00000000000"
KEYS = {
    "sqlite": {"int": NUMBERS, "text": TEXTS, "text COLLATE NOCASE": TEXTS},
    "postgres": {
        "int": NUMBERS,
        "text": TEXTS,
        "char(3)": TEXTS,
        "text COLLATE folding": TEXTS,
        "numeric": [1, 1.0, 2, 2.5, 3],
        "uuid": [f"{UUID}1", f"{UUID}1".upper(), f"{UUID}2", f"{UUID}3"],
        "inet": ["10.0.0.1", "10.0.0.1/32", "10.0.0.2", "::1", "0::1"],
    },
    "mysql": {
        "int": NUMBERS,
        "varchar(3)": TEXTS,
        "varchar(3) COLLATE utf8mb4_bin": TEXTS,
        "varchar(3) COLLATE {exact}": TEXTS,
        "char(3) COLLATE {exact}": TEXTS,
        "decimal(4, 1)": [1, 1.0, 2, 2.5, 3],
    },
}
SERIAL = {"sqlite": "integer", "postgres": "serial", "mysql": "int AUTO_INCREMENT"}
RULES = {
    "check": "CHECK (n <> 3)",
    "unique": "UNIQUE (n)",
    "parent": "FOREIGN KEY (n) REFERENCES parent (n)",
}
BEFORE = {
    "stamp": ("UPDATE", {"postgres": "NEW.mark = OLD.mark + 1", "mysql": "SET NEW.mark = OLD.mark + 1"}),
    "rank": ("INSERT", {
        "postgres": "NEW.mark = (SELECT count(*) FROM {t})",
        "mysql": "SET NEW.mark = (SELECT count(*) FROM {t})",
        "sqlite": "INSERT INTO history (what, n) SELECT 'rank', count(*) FROM {t}",
    }),
    "stable rank": ("INSERT", {"postgres": "NEW.mark = NEW.mark + (SELECT count(*) FROM {t})"}),
    "early history": ("UPDATE", dict.fromkeys(KEYS, "INSERT INTO history (what, n) VALUES ('was', OLD.n)")),
    "other rows": ("UPDATE", dict.fromkeys(("postgres", "sqlite"), "DELETE FROM {t} WHERE n = NEW.n + 1 AND id <> NEW.id")),
    "refusal": ("INSERT", {
        "postgres": "IF NEW.n = 5 THEN RAISE 'no'; END IF",
        "mysql": "IF NEW.n = 5 THEN SIGNAL SQLSTATE '45000'; END IF",
        "sqlite": "SELECT RAISE(FAIL, 'no') WHERE NEW.n = 5",
    }),
    "skip": ("INSERT", {
        "postgres": "IF NEW.n = 2 THEN RETURN NULL; END IF",
        "sqlite": "SELECT RAISE(IGNORE) WHERE NEW.n = 2",
    }),
    "other key": ("INSERT", {
        "postgres": "IF NEW.n = 1 THEN NEW.id = '{key}'; END IF",
        "mysql": "IF NEW.n = 1 THEN SET NEW.id = '{key}'; END IF",
    }),
}  # fmt: skip
"""The event of each BEFORE trigger, and its body on the databases that can have it."""


class Table:
    def __init__(self, chance, kind, name, features):
        self.name, self.kind = name, kind
        self.key_type, self.values = chance.choice(list(KEYS[kind].items()))
        self.key = ["id", "part"] if chance.random() < 0.3 else ["id"]
        self.features = {each for each in features if chance.random() < 0.25}
        if kind == "sqlite":  # It checks no foreign keys in the sink's session.
            self.features -= {"parent", "children", "current"}
        if kind == "mysql":  # A trigger can't change its own table.
            self.features -= {"current"}
        if self.key[1:]:
            self.features -= {"children"}

    def create(self, url):
        name, has = self.name, self.features.__contains__
        is_mariadb = self.kind == "mysql" and "MariaDB" in sql(url, "SELECT version()")[0][0]
        key = self.key_type.format(exact="utf8mb4_nopad_bin" if is_mariadb else "utf8mb4_0900_bin")
        parts = [
            f"id {key}",
            "part int",
            f"n int{' NOT NULL' * has('required')}",
            "mark int DEFAULT 0",
        ]
        parts += [f"PRIMARY KEY ({', '.join(self.key)})", *(v for k, v in RULES.items() if has(k))]
        if self.kind == "postgres" and has("deferred parent"):
            parts.append(f"{RULES['parent']} DEFERRABLE INITIALLY DEFERRED")
        sql(url, f"CREATE TABLE {name} ({', '.join(parts)})")
        for each in ("volatile", "stable") if self.kind == "postgres" else ():
            if has(f"{each} default"):
                count = f"int LANGUAGE sql {each} AS 'SELECT count(*)::int FROM {name}'"
                sql(
                    url,
                    f"CREATE FUNCTION {name}_{each}() RETURNS {count}",
                    f"ALTER TABLE {name} ADD by_{each} int DEFAULT {name}_{each}()",
                )
        for feature, (event, bodies) in BEFORE.items():
            if has(feature) and self.kind in bodies:
                body = bodies[self.kind].format(t=name, key=self.values[0])
                volatility = "STABLE" if "stable" in feature else "VOLATILE"
                add_trigger(url, name, f"BEFORE {event}", body, volatility)
        if has("children"):
            link = f"FOREIGN KEY (id) REFERENCES {name} (id) ON DELETE CASCADE"
            sql(url, f"CREATE TABLE {name}_child (id {key}, {link})")
            add_trigger(url, name, "AFTER INSERT", f"INSERT INTO {name}_child VALUES (NEW.id)")
        for event in ("INSERT", "UPDATE", "DELETE") if has("history") else ():
            row = "OLD" if event == "DELETE" else "NEW"
            values = f"'{name} {event}', CAST({row}.id AS char(40)), {row}.n"
            add_trigger(
                url, name, f"AFTER {event}", f"INSERT INTO history (what, id, n) VALUES ({values})"
            )
        if has("current"):
            add_trigger(
                url, name, "AFTER INSERT", f"UPDATE {name} SET mark = mark + 1 WHERE id <> NEW.id"
            )
        if has("total"):
            add_trigger(url, name, "AFTER UPDATE", "UPDATE total SET n = n + coalesce(NEW.n, 0)")

    def draw(self, chance, deletes):
        key = {"id": chance.choice(self.values), "part": chance.randrange(2)}
        key = {name: key[name] for name in self.key}
        if deletes and chance.random() < 0.25:
            return key, None
        value = {"n": chance.choice([*range(9), None])}
        return key, value | {"mark": 9} if chance.random() < 0.1 else value

    def apply(self, connection, key, value, *, upserts):
        """Run one record as plain SQL. Return whether the database has taken it."""
        row, same = key | (value or {}), " AND ".join(f"{each} = :{each}" for each in key)
        insert = f"INSERT INTO {self.name} ({', '.join(row)}) VALUES (:{', :'.join(row)})"
        changed = ", ".join(f"{each} = :{each}" for each in value or ())
        offered = "VALUES({})" if self.kind == "mysql" else "excluded.{}"
        taken = ", ".join(f"{each} = {offered.format(each)}" for each in value or ())
        if value is None:
            statements = [f"DELETE FROM {self.name} WHERE {same}"]
        elif not upserts:
            statements = [insert]
        elif self.kind != "mysql":
            statements = [f"{insert} ON CONFLICT ({', '.join(key)}) DO UPDATE SET {taken}"]
        elif "unique" in self.features:  # MySQL's upsert would change a row with another key.
            statements = [f"UPDATE {self.name} SET {changed} WHERE {same}", insert]
        else:
            statements = [f"{insert} ON DUPLICATE KEY UPDATE {taken}"]
        driver = connection.connection.driver_connection
        try:
            any(connection.execute(sa.text(each), row).rowcount for each in statements)
            driver.commit()
        except sa.exc.DBAPIError, connection.dialect.loaded_dbapi.Error:
            driver.rollback()
            return False
        return True


class Twins:
    """The sink's database and the plain program's, with the same generated tables."""

    def __init__(self, url, twin, chance, features):
        self.url, self.twin, kind = url, twin, kind_of(url)
        self.tables = [
            Table(chance, kind, unique("t").replace("-", "_"), features) for _ in range(3)
        ]
        for each in (url, twin):
            if kind == "postgres":
                rules = "provider = icu, locale = 'und-u-ks-level2', deterministic = false"
                sql(each, f"CREATE COLLATION folding ({rules})")
            sql(
                each,
                f"CREATE TABLE history (step {SERIAL[kind]} PRIMARY KEY, what text, id text, n int)",
                "CREATE TABLE parent (n int PRIMARY KEY)",
                "INSERT INTO parent VALUES (0), (1), (2), (3), (4), (5), (6)",
                "CREATE TABLE total (id int PRIMARY KEY, n int)",
                "INSERT INTO total VALUES (1, 0)",
            )
            for table in self.tables:
                table.create(each)

    def assert_equal(self, order="step"):
        names = [each.name for each in self.tables]
        names += [f"{each.name}_child" for each in self.tables if "children" in each.features]
        for name in (*names, "total"):
            ours, plain = (sql(each, f"SELECT * FROM {name}") for each in (self.url, self.twin))
            ours.sort(key=str), plain.sort(key=str)
            assert ours == plain, [(each.key_type, each.features) for each in self.tables]
        history = f"SELECT what, id, n FROM history ORDER BY {order}"
        assert sql(self.url, history) == sql(self.twin, history)


@pytest.fixture
def twin(request, started, tmp_path):
    if (name := request.node.callspec.params["url"]) == "sqlite":
        return f"jdbc:sqlite:{tmp_path}/twin.db"
    return started(name).url(started(name).database())


def stop_at(record, _error):
    raise BadRecord("stop", record.origin, record.offset)


FEATURES = {
    "after": [*RULES, "required", "children", "history", "current", "total"],
    "before": [*RULES, *BEFORE, "stamp", "deferred parent", "volatile default", "stable default"],
    "keys": ["check"],
}
"""Most AFTER triggers keep rows from sharing a statement, so they would hide faults of the others."""


@on("sqlite", *SERVERS)
@pytest.mark.parametrize("features", FEATURES)
@pytest.mark.seeds(range(3), release=6, turn_s=20)
def test_any_cuts_and_lost_connections_give_the_tables_of_single_statements(
    url, twin, features, seed
):
    chance = random.Random(f"{features} {seed}")
    twins = Twins(url, twin, chance, FEATURES[features])
    upserts, tolerant, few_rights = (chance.random() < share for share in (0.8, 0.6, 0.5))
    rights = "SELECT, INSERT, UPDATE, DELETE" + ("" if few_rights else ", TRIGGER")
    own = as_new_user(url, rights)
    config = (UPSERT if upserts else {"pk.mode": "record_key"}) | (TOLERANT if tolerant else {})
    tables = [
        each for each in chance.choices(twins.tables, k=25) for _ in range(chance.randint(1, 14))
    ]
    left = [
        (table, Record(table.name, value, key, offset=n, origin=(table.name, 0)))
        for n, table in enumerate(tables)
        for key, value in [table.draw(chance, upserts)]
    ]
    with sink_of(own, config) as sink, connected(twin) as plain:
        if not tolerant:
            sink.task.context.report = stop_at
        while left:
            size, count, bad, stopped = chance.randint(1, 60), 0, [], []
            for table, each in left[:size]:
                count += 1
                if not table.apply(plain, each.key, each.value, upserts=upserts):
                    bad.append(each.offset)
                    if not tolerant:
                        break
            if kind_of(url) != "sqlite" and chance.random() < 0.2:
                cut_at_a_random_statement(sink, url, own, chance)
            sink.reported.clear()
            try:
                put_all(sink, [each for _, each in left[:size]])
            except BadRecord as error:
                stopped.append(error.offset)
            assert [each.offset for each, _ in sink.reported] + stopped == bad
            left = left[count:]
    twins.assert_equal()


def cut_at_a_random_statement(sink, url, own, chance):
    db, due = sink.task._db, [chance.randrange(8)]

    def send(cursor, statement, values):
        due[0] -= 1
        if due[0] < 0:
            del db._send
            cut_connections(url, own)
        type(db)._send(db, cursor, statement, values)

    db._send = send


@contextmanager
def an_application(url, tables, chance):
    """Locks two rows at a time in either order, and changes nothing. It must never be aborted."""
    is_over = threading.Event()

    def run():
        with connected(url) as connection:
            if kind_of(url) == "mysql" and "MariaDB" not in sql(url, "SELECT version()")[0][0]:
                # The lock on a row that has just been deleted would be one on its gap. The manual
                # says that this can deadlock on MySQL.
                connection.exec_driver_sql("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
            while not is_over.wait(0.01):
                name = chance.choice(tables).name
                keys = connection.exec_driver_sql(f"SELECT id FROM {name}").all()
                connection.connection.driver_connection.commit()
                for (key,) in chance.sample(keys, min(2, len(keys))):
                    lock = f"SELECT n FROM {name} WHERE id = {key} FOR UPDATE"
                    connection.exec_driver_sql(lock)
                    time.sleep(chance.choice([0.005, 0.05]))
                connection.connection.driver_connection.commit()

    with ThreadPoolExecutor() as pool:
        running = pool.submit(run)
        try:
            yield
        finally:
            is_over.set()
        running.result()


@on(*SERVERS)
@pytest.mark.seeds([0], release=2, turn_s=30)
def test_several_tasks_beside_an_application_apply_each_record_once(
    url, twin, seed, address, standalone, caplog
):
    chance = random.Random(seed)
    # Each key has its own partition, and no rule connects keys, so only each key's order matters.
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(KEYS, kind_of(url), {"int": range(40)})
        twins = Twins(url, twin, chance, ["check", "required", "parent", *["history", "stamp"] * 3])
    own = as_new_user(url, "SELECT, INSERT, UPDATE, DELETE" + chance.choice(["", ", TRIGGER"]))
    names, sent = [each.name for each in twins.tables], 0
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(name, 3, 1) for name in names])
    config = {"connector.class": "JdbcSink", "connection.url": own, "topics": ",".join(names)}
    for part in ("key", "value"):
        config |= {f"{part}.converter": "JsonConverter", f"{part}.converter.schemas.enable": False}
    with (
        standalone() as worker,
        Producer(bootstrap_servers=address) as producer,
        connected(twin) as plain,
        an_application(url, twins.tables, random.Random(seed)),
    ):
        worker.create(names[0], config | UPSERT | TOLERANT | {"tasks.max": 3})
        for _ in range(6):
            for table in chance.choices(twins.tables, k=200):
                key, value = table.draw(chance, True)
                table.apply(plain, key, value, upserts=True)
                data = value and json.dumps(value).encode()
                producer.send(
                    table.name, data, key=json.dumps(key).encode(), partition=key["id"] % 3
                )
                sent += 1
            producer.flush()
            eventually(
                lambda: sum(at["offset"]["kafka_offset"] for at in worker.offsets(names[0])) == sent  # noqa: B023
            )
            if chance.random() < 0.5:
                cut_connections(url, own)
    twins.assert_equal("id, left(what, 10), step")
    # A task that is still starting does restart when its connection is cut.
    assert "gave up on a statement" not in caplog.text
    assert "deadlock" not in caplog.text.lower()

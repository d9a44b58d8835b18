"""The SQL sink: what it leaves in tables and what that costs, also through pauses and restarts."""

import json
import re
from collections import Counter
from contextlib import contextmanager
from datetime import UTC, datetime
from itertools import count, product

import sqlalchemy as sa

from barnabas.registry.server import RegistryThread
from barnabas.serialization import RegistryClient, Schema
from barnabas.sync import Producer
from tests.compare.databases import Database, Tap
from tests.compare.processes import Node, Worker
from tests.compare.scenarios.tables import TABLES, text_key
from tests.support.waiting import eventually

BACKLOG, KEYS = 240, 60
NOISE = {"statements": 40, "commits": 10, "connections": 8}
UPSERT = {
    "insert.mode": "upsert",
    "pk.mode": "record_key",
    "pk.fields": "id",
    "delete.enabled": True,
}
PLAIN_JSON = {
    f"{part}.converter{name}": value
    for part in ("key", "value")
    for name, value in (("", "JsonConverter"), (".schemas.enable", False))
}
TOLERANT = {"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead"}


def cell(column, value):
    """A time of the present becomes its distance from UTC, and a random value its presence."""
    if column.endswith("_at") and value is not None:
        moment = value if isinstance(value, datetime) else datetime.fromisoformat(value)
        moment = moment if moment.tzinfo else moment.replace(tzinfo=UTC)
        return f"UTC{round((moment - datetime.now(UTC)).total_seconds() / 3600):+}"
    return value is not None if column == "token" else value


class Sink:
    """One connector, with a topic and a table of its own name."""

    def __init__(self, run, label, name, key):
        self.run, self.label, self.name, self.key = run, label, name, key
        self.tap = None if run.db.kind == "sqlite" else Tap(run.db)
        self.sent, self._numbers = 0, count()
        run.node.create(name)

    def send(self, key, value):
        self.run.producer.send(self.name, value, key=key)
        self.sent += 1

    def send_changes(self, number, *, deletes=True):
        for n in (next(self._numbers) for _ in range(number)):
            key = json.dumps({"id": self.key(self.run.chance.randrange(1, KEYS))}).encode()
            is_delete = deletes and self.run.chance.random() < 0.03
            self.send(key, None if is_delete else json.dumps({"n": n, "note": f"é{n}"}).encode())

    def start(self, config, parameters=""):
        url = self.run.db.jdbc_url(self.tap and self.tap.port) + parameters
        own = {"connector.class": "SqlSink", "connection.url": url, "topics": self.name}
        self.run.producer.flush()
        self.run.worker.create(self.name, own | config)

    def committed(self):
        offsets = self.run.worker.ask("GET", f"{self.name}/offsets")["offsets"]
        return sum(each["offset"]["kafka_offset"] for each in offsets)

    def finish(self):
        """Wait until the sink has committed every record, or has failed. Return the failure."""
        self.run.producer.flush()
        worker = self.run.worker
        eventually(
            lambda: self.committed() >= self.sent or worker.failure(self.name),
            lambda: (
                self.name,
                self.sent,
                self.committed(),
                worker.ask("GET", f"{self.name}/status"),
            ),
            pause=0.2,
        )
        return worker.failure(self.name)

    def columns(self, table=""):
        """The table's content, by column."""
        with self.run.db.engine.connect() as connection:
            result = connection.exec_driver_sql(f"SELECT * FROM {self.name}{table}")
            names, rows = list(result.keys()), sorted(map(tuple, result), key=str)
        return {name: [cell(name, row[at]) for row in rows] for at, name in enumerate(names)}

    def record_table(self, name):
        for column, values in self.columns().items():
            is_constant = len(set(values)) == 1 < len(values)
            self.run.seen.result(f"{name}/{column}", f"all {values[0]}" if is_constant else values)


class Run:
    def __init__(self, seen, chance, db, node, worker, producer):
        self.seen, self.chance, self.db = seen, chance, db
        self.node, self.worker, self.producer = node, worker, producer
        self._names = (f"t{n}" for n in count())

    def sink(self, label, table):
        sink = Sink(self, label, next(self._names), table.key)
        table.create(self.db, sink.name)
        return sink

    def record_warnings(self, sinks):
        texts = self.worker.warnings()
        for sink in sinks:
            own = [each for each in texts if re.search(rf"\b{sink.name}\b", each)]
            self.seen.warnings(sink.label, (re.sub(rf"\b{sink.name}\b", "T", each) for each in own))


@contextmanager
def running(seen, chance, url):
    db = Database(url or "sqlite:///shop.db")
    db.set_up_django()
    # Records go out at a flush, so that a backlog is one batch on both sides.
    with (
        Node() as node,
        Worker(node) as worker,
        Producer(**node.client, linger_ms=60_000) as producer,
    ):
        yield Run(seen, chance, db, node, worker, producer)


def disturb(run, sink):
    """One of the things that an operator does to a running connector."""
    ask, name = run.worker.ask, sink.name
    match run.chance.choice(["pause", "stop", "restart", "change"]):
        case "pause" | "stop" as action:
            ask("PUT", f"{name}/{action}")
            eventually(lambda: ask("GET", f"{name}/status")["connector"]["state"] != "RUNNING")
            ask("PUT", f"{name}/resume")
        case "restart":
            ask("POST", f"{name}/restart?includeTasks=true")
        case "change":
            ask("PATCH", f"{name}/config", {"batch.size": str(run.chance.randrange(1000, 3000))})


def application_tables(seen, chance, url=""):
    with running(seen, chance, url) as run:
        kinds = {run.db.kind}
        if run.db.kind == "mysql" and "MariaDB" in run.db.run("SELECT version()")[0][0]:
            kinds.add("mariadb")
        labels = [label for label, table in TABLES.items() if kinds & {*table.kinds}]
        # Each of these repeats another table with a text key.
        repeats = [each for each in labels if re.search("(and|with a) text key", each)]
        left_out = {*repeats} - {*chance.some(repeats, 1)}
        sinks = {each: run.sink(each, TABLES[each]) for each in labels if each not in left_out}
        kept = {"audit trigger", *chance.sample(sorted(sinks), 3)}
        for label, sink in sinks.items():
            sink.send_changes(BACKLOG)
            sink.start(UPSERT | PLAIN_JSON)
            if failure := sink.finish():
                seen.error(label, failure)
            sink.record_table(f"{label}/backlog")
            if label.startswith("history"):
                seen.result(f"{label}/versions", sink.columns("_history"))
            for what, noise in NOISE.items() if sink.tap else ():
                seen.count(f"{label}/{what}", sink.tap.counts[what], noise=noise)
            if label not in kept:
                run.worker.ask("DELETE", sink.name)
        seen.result("audit trigger/history", sinks["audit trigger"].columns("_audit"))
        run.record_warnings(sinks.values())
        disturbed(run, [sinks[each] for each in sorted(kept)])


def disturbed(run, sinks):
    """Live traffic, while the tasks are paused and restarted. A table of inserts shows repeats."""
    log = Sink(run, "inserts", "log", int)
    run.db.run("CREATE TABLE log (n int, note varchar(40))")
    log.start(PLAIN_JSON)
    for _ in range(4):
        for sink in (*sinks, log):
            sink.send_changes(20, deletes=sink is not log)
            run.producer.flush()
            disturb(run, sink)
    for sink in (*sinks, log):
        if failure := sink.finish():
            run.seen.error(f"{sink.label}/disturbed", failure)
    for sink in sinks:
        sink.record_table(f"{sink.label}/disturbed")
    written = Counter(log.columns()["n"])
    run.seen.result("inserts/disturbed", sorted(written))
    run.seen.count("inserts/repeated rows", written.total() - len(written))
    resumed_at_once(run, log)


def resumed_at_once(run, sink):
    """The resume may overtake the stop. That is a race, so it gets several tries."""
    with run.seen.attempt(name := "resumed at once", AssertionError):
        for _ in range(5):
            for action in ("stop", "resume"):
                run.worker.ask("PUT", f"{sink.name}/{action}")
            sink.send_changes(1, deletes=False)
            run.producer.flush()
            eventually(lambda: sink.committed() == sink.sent, "a task", seconds=30, pause=0.1)
        run.seen.checked(name, len(set(sink.columns()["n"])), right=sink.sent)


def _envelope(kind, payload):
    return json.dumps({"schema": kind, "payload": payload}).encode()


_ROW = {"type": "struct", "fields": [{"field": "n", "type": "int32"}]}
KEY_FORMS = {
    "text": str.encode,
    "JSON text": lambda key: json.dumps(key).encode(),
    "JSON object": lambda key: json.dumps({"id": key}).encode(),
    "envelope": lambda key: _envelope({"type": "string"}, key),
}
CONVERTERS = {
    "no converter": {},
    "plain JSON": PLAIN_JSON,
    "text keys": {"key.converter": "StringConverter"}
    | {k: v for k, v in PLAIN_JSON.items() if "value" in k},
}
BAD_VALUES = {
    "too long": b'{"n": 1000, "note": "%b"}' % (b"x" * 50),
    "refused by a check": b'{"n": -1}',
    "not JSON": b"oops",
    "unknown column": b'{"n": 1000, "other": 1}',
}


def _record_end(run, sink, right=None):
    """What the table and the offsets hold when the task has finished or failed."""
    seen, name = run.seen, sink.label
    if failure := sink.finish():
        record = seen.refusal if name.startswith("bad records") else seen.error
        record(name, failure.replace(sink.name, "T"))
        run.worker.ask("PUT", f"{sink.name}/stop")
        eventually(lambda: not run.worker.states(sink.name))
    columns = sink.columns()
    rows = list(zip(columns["id"], columns["n"], strict=True))
    seen.checked(f"{name}/rows", rows, right=right or rows)
    seen.result(f"{name}/committed", sink.committed())


BY_VALUE = {"insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id"}
AUTO = {"auto.create": True, "auto.evolve": True}
SETTINGS = {
    "a new table": BY_VALUE | AUTO,
    "a new table of inserts": AUTO,
    "a new table with Kafka's position as key": AUTO | {"pk.mode": "kafka", "insert.mode": "upsert"},
    "a qualified name": BY_VALUE | AUTO | {"table.name.format": "SCHEMA.${topic}"},
    "some fields": BY_VALUE | AUTO | {"fields.whitelist": "id,n"},
    "Confluent's class": BY_VALUE | AUTO | {"connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector"},
}  # fmt: skip


def _typed(number, *, is_wide):
    fields = {"id": "int32", "n": "int64"} | (
        {"note": "string", "paid": "boolean"} if is_wide else {}
    )
    listed = [{"field": k, "type": v, "optional": k != "id"} for k, v in fields.items()]
    values = {"id": number % 3, "n": number, "note": "é", "paid": True}
    return _envelope({"type": "struct", "fields": listed}, {name: values[name] for name in fields})


def tables_of_the_sink(run):
    """The sink makes these tables itself, and widens them when the records get more fields."""
    schema = "public" if run.db.kind == "postgres" else run.db.url.database
    for number, (label, settings) in enumerate(SETTINGS.items()):
        sink = Sink(run, f"settings/{label}", f"made{number}", int)
        for n in range(5):
            sink.send(None, _typed(n, is_wide=n > 2))
        sink.start(
            {
                k: v.replace("SCHEMA", schema) if isinstance(v, str) else v
                for k, v in settings.items()
            }
        )
        if failure := sink.finish():
            run.seen.error(sink.label, failure)
            continue
        sink.record_table(sink.label)
        columns = sa.inspect(run.db.engine).get_columns(sink.name)
        run.seen.result(
            f"{sink.label}/types", {e["name"]: [str(e["type"]), e["nullable"]] for e in columns}
        )


def values_under_javas_name(run):
    """Confluent's class, with a null in a field that has a default, and a digit too many."""
    fields = [{"field": "id", "type": "int32"}]
    fields += [{"field": "n", "type": "double", "optional": True, "default": 10}]
    cases = product({"null": None, "digits": 0.25}.items(), ("", "java"))
    for number, ((label, value), form) in enumerate(cases):
        sink = Sink(run, f"Java's name/{label}/{form or 'unset'}", f"named{number}", int)
        run.db.run(f"CREATE TABLE {sink.name} (id int PRIMARY KEY, n decimal(5, 1))")
        sink.send(None, _envelope({"type": "struct", "fields": fields}, {"id": 1, "n": value}))
        config = {"connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector"}
        sink.start(config | ({"output.form": form} if form else {}))
        stored = [] if sink.finish() else run.db.run(f"SELECT n FROM {sink.name}")
        run.seen.result(sink.label, [n and float(n) for (n,) in stored])


def polled_table(run):
    """A source polls while an idle session holds an advisory lock, as job queues do.

    Its key's schema is registered already, as Confluent's converter writes it.
    """
    run.db.run(
        "CREATE TABLE polled (id int, at timestamptz NOT NULL)",
        "INSERT INTO polled VALUES (7, '2020-01-01')",
    )
    config = {"connection.url": run.db.jdbc_url()}
    config |= {"table.whitelist": "polled", "mode": "timestamp", "timestamp.column.name": "at"}
    config |= {"transforms": "key", "transforms.key.type": "ValueToKey"}
    config |= {"transforms.key.fields": "id", "poll.interval.ms": 200}
    config |= {"connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector"}
    config |= {"key.converter": "io.confluent.connect.protobuf.ProtobufConverter"}
    run.node.create("polled")
    with RegistryThread() as registry, run.db.engine.connect() as session:
        text = 'syntax = "proto3"; message ConnectDefault1 { int32 id = 1; }'
        RegistryClient(registry.url).register("polled-key", Schema(text, "PROTOBUF"))
        session.exec_driver_sql("SELECT pg_advisory_lock(1)")
        run.worker.create("polled", config | {"key.converter.schema.registry.url": registry.url})
        eventually(lambda: run.node.ends(["polled"])["polled"], run.worker.warnings, pause=0.2)
    keys = [each.key.hex() for each in run.node.records("polled")]
    run.seen.checked("polled table/keys", keys, right=["0000000001000807"])


def records_as_they_come(seen, chance, url):
    """Keys in each form under each converter, bad records, and the usual settings."""
    with running(seen, chance, url) as run:
        sinks = []
        for (form, encode), (converter, config) in product(KEY_FORMS.items(), CONVERTERS.items()):
            sinks.append(sink := run.sink(f"keys/{form}/{converter}", TABLES["text key"]))
            run.db.run(f"INSERT INTO {sink.name} (id, n) VALUES ('sku-1', 0), ('sku-2', 0)")
            value = _envelope(_ROW, {"n": 1}) if form == "envelope" else b'{"n": 1}'
            for number, each in ((1, value), (2, None), (3, value)):
                sink.send(encode(text_key(number)), each)
            sink.start(UPSERT | config)
        for (fault, value), handling in product(BAD_VALUES.items(), ("stop", "skip")):
            sinks.append(sink := run.sink(f"bad records/{fault}/{handling}", TABLES["check"]))
            sink.send_changes(chance.randrange(3, 9), deletes=False)
            sink.send(b'{"id": 99}', value)
            sink.send_changes(3, deletes=False)
            sink.start(UPSERT | PLAIN_JSON | (TOLERANT if handling == "skip" else {}))
        for sink in sinks:
            is_keyed = sink.label.startswith("keys")
            # With this converter, the user has asked for the key's text as it is.
            is_known = is_keyed and not sink.label.endswith("text keys")
            _record_end(run, sink, [("sku-1", 1), ("sku-3", 1)] if is_known else None)
        letters = [
            (dict(e.headers)["__connect.errors.topic"], e.value) for e in run.node.records("dead")
        ]
        for sink in sinks[len(KEY_FORMS) * len(CONVERTERS) :]:
            seen.result(
                f"{sink.label}/dead letters", [v for t, v in letters if t.decode() == sink.name]
            )
        tables_of_the_sink(run)
        values_under_javas_name(run)
        if run.db.kind == "postgres":
            polled_table(run)

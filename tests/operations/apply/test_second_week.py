"""A deployed application is changed by the manual, under traffic, and beside another application.

A cinema takes payments by webhook, stores them as bookings, mails the tickets from a queue, and counts
them with Streams for a database. A kiosk has a queue of its own on the same bookings. The programs are
processes that know only the file that `apply` wrote for them. On Apache Kafka, the store is a topic.
"""

import hmac
import json
import os
import re
import sqlite3
import subprocess
import sys
import threading
from collections import Counter
from contextlib import ExitStack, closing, contextmanager
from itertools import count

import pytest
import yaml

from barnabas import AuthenticationFailed, load_properties
from barnabas.client.errors import is_denial
from barnabas.sync import Consumer, Producer, ShareConsumer
from barnabas.testing.cluster import SMALL
from tests.gateway.running import gateway
from tests.operations.apply.deployed import UNCHANGED, Checkout, with_scram, worker_on
from tests.server.security.secured import connect
from tests.support.node import BARNABAS
from tests.support.served import EITHER
from tests.support.waiting import PATIENCE_S, attempts, eventually

pytestmark = [pytest.mark.release, pytest.mark.processes, pytest.mark.timeout(1800)]

CINEMA = """
name: cinema
topics: {payments: {partitions: 3}, sold: {partitions: 3}, totals: , mails: }
event_stores: {bookings: {partitions: 3}}
queues: {bookings: {group: mailers, attempts: 2, delay_ms: 100}}
webhooks: {payments: {scheme: github, secret: {env: FIRST}}}
connectors:
  tickets:
    connector.class: SqlSink
    connection.url: {env: DATABASE}
    topics: sold
    table.name.format: tickets
    insert.mode: upsert
    pk.mode: record_value
    pk.fields: id
    auto.create: true
    auto.evolve: true
programs:
  intake: {reads: payments, writes: [bookings, payments.dlq], group: intake}
  counter: {streams: counter, reads: bookings, writes: [sold, totals]}
  mailer: {queue: bookings, writes: mails}
  board: {reads: totals, group: board}
"""
KIOSK = """
name: kiosk
topics: {vouchers: }
queues: {bookings: {group: printers, dead_letters: dlq.vouchers}}
programs: {printer: {queue: bookings, writes: vouchers}}
"""
PROGRAMS = """
import logging, os, sys
from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Consumer, EventStore, Producer, ShareConsumer

def intake(kind):
    start = {"group_id": "intake", "auto_offset_reset": "earliest"}
    with (
        EventStore("bookings", serializer=Json()) if kind == "store"
        else Producer(value_serializer=Json()) as bookings,
        Consumer("payments", value_deserializer=Json(), **start) as payments,
    ):
        def book(payment):
            key = str(payment.value["id"])
            if kind == "store":
                bookings.append(key, [payment.value], expected=0, id=key)
            else:
                bookings.send("bookings", payment.value, key=key.encode()).result()

        payments.process(book, dead_letter="payments.dlq")

def counter(output):
    builder = StreamsBuilder()
    bookings = builder.stream("bookings", key=String(), value=Json())
    added = {"hall": "east"} if output == "sales" else {}
    bookings.map_values(lambda each: each | added).to(output, key=String(), value=Json())
    films = bookings.group_by(lambda _, each: each["film"], key=String(), name="films")
    films.count(store="seats").to_stream().to("totals", key=String(), value=Json())
    settings = {"processing_guarantee": "exactly_once_v2", "state_dir": output}
    KafkaStreams(builder.build(), application_id="counter", **settings).run()

def worker(group, output):
    with (
        Producer(value_serializer=Json()) as producer,
        ShareConsumer("bookings", group_id=group, value_deserializer=Json()) as queue,
    ):
        def work(job):
            if job.value["film"] == "premiere" and os.path.exists("outage"):
                raise ConnectionError("the mail server is down")
            producer.send(output, job.value).result()

        queue.process(work, concurrency=4)

logging.basicConfig()
globals()[sys.argv[1]](*sys.argv[2:])
"""
PRUNE = ("--prune", "--yes")


@contextmanager
def three_nodes(data):
    """Yield the administrator's settings. The nodes are processes, with TLS, SCRAM and ACLs."""
    up = [*BARNABAS, "cluster", "up", "--secure", "--port=0", f"--data={data}"]
    up += [f"--override={name}={value}" for name, value in SMALL.items()]
    with subprocess.Popen(up, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any("Ctrl-C" in line for line in process.stdout)
            yield load_properties(data / "admin.properties") | {"default.api.timeout.ms": 120_000}
        finally:
            process.terminate()
            process.communicate()


class Payments:
    """The webhook's sender. It tries again only after a time-out, so any other refusal is a loss."""

    def __init__(self, web):
        self.secret, self.films, self.refused = b"hunter1", {}, []
        self._web, self._ids, self._stopped = web, count(), threading.Event()
        self._thread = threading.Thread(target=self._steadily)

    def pay(self, secret, film=None):
        number = next(self._ids)
        film = film or f"film {number % 4}"
        body = json.dumps({"id": number, "film": film}).encode()
        headers = {"X-Hub-Signature-256": f"sha256={hmac.digest(secret, body, 'sha256').hex()}"}
        for _ in attempts("a response in time"):
            answer = self._web.post("/webhooks/payments", body, headers)
            if answer.status == 200:
                self.films[number] = film
            if not re.search(b"is slow|in time|no answer", answer.body):
                break
        return answer

    def _steadily(self):
        while not self._stopped.wait(0.4):
            if (answer := self.pay(self.secret)).status != 200:
                self.refused.append(answer[:2])

    def start(self):
        self._thread.start()

    def stop(self):
        self._stopped.set()
        if self._thread.is_alive():
            self._thread.join()


class Week:
    """The two applications, and what their operators can see."""

    def __init__(self, stack, folder, barnabas, admin, *, has_store):
        self._stack, self._folder, self._barnabas = stack, folder, barnabas
        self.admin, self.has_store, self.running = admin, has_store, {}
        url = f"--connect-url={stack.enter_context(worker_on(admin)).url}"
        web = gateway(admin["bootstrap.servers"], admin, cluster_logins=True)
        self.payments = Payments(stack.enter_context(web))
        stack.callback(self.payments.stop)
        self.cinema = Checkout(folder / "cinema", barnabas, admin, url)
        self.kiosk = Checkout(folder / "kiosk", barnabas, admin, url)
        self.file, self.kiosks_file = yaml.safe_load(CINEMA), yaml.safe_load(KIOSK)
        if not has_store:
            self.file["topics"] |= self.file.pop("event_stores")
            del self.file["queues"]["bookings"]["delay_ms"]

    def command(self, line):
        result = self._barnabas(self.admin, *line.split(), "--output=json")
        assert result.code == 0, result
        return json.loads(result.out)

    def export(self):
        return self._barnabas(self.admin, "export").out

    def start(self, name, application, login, *arguments):
        env = os.environ | {"BARNABAS_CLIENT_CONFIG": str(application.path(login))}
        with (self._folder / f"{name}.log").open("w") as log:
            command = [sys.executable, "-c", PROGRAMS, *arguments]
            process = subprocess.Popen(command, cwd=application.folder, env=env, stderr=log)
        self.running[name] = self._stack.enter_context(process)
        self._stack.callback(process.kill)

    def stop(self, name):
        (process := self.running.pop(name)).terminate()
        assert process.wait(PATIENCE_S) == 0, self.log(name)

    def log(self, name):
        return (self._folder / f"{name}.log").read_text()

    def records(self, topic):
        settings = {"isolation_level": "read_committed", "value_deserializer": json.loads}
        with Consumer(self.admin, **settings) as consumer:
            consumer.assign({(topic, each): 0 for each in consumer.partitions_for(topic)})
            return list(consumer.events(until_end=True))

    def ids(self, topic):
        return Counter(each.value["id"] for each in self.records(topic))

    def column(self, name):
        path = self._folder / "cinema.db"
        with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as database:
            return {value for (value,) in database.execute(f"select {name} from tickets")}

    def until(self, look, what):
        """Wait for `look`, during which no program may end, and no payment may be refused."""

        def checked():
            for name, process in self.running.items():
                assert process.poll() is None, self.log(name)
            assert not self.payments.refused
            return look()

        return eventually(checked, what, ignoring=sqlite3.Error, pause=1)

    def flow(self, more=6):
        """Wait for `more` payments, and until all so far have reached every end."""
        least = len(self.payments.films) + more
        self.until(lambda: len(self.payments.films) >= least, "payments")
        paid = set(self.payments.films)
        self.until(lambda: paid <= self.column("id"), "the database")
        self.until(lambda: paid <= self.ids("mails").keys(), "the mails")
        self.until(lambda: paid <= self.ids("vouchers").keys(), "the vouchers")


@pytest.fixture(params=EITHER)
def week(request, tmp_path, barnabas, monkeypatch):
    for name in ("BARNABAS_CONNECT_USER", "BARNABAS_COMMAND_CONFIG"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("FIRST", "hunter1")
    monkeypatch.setenv("SECOND", "hunter2")
    monkeypatch.setenv("DATABASE", f"jdbc:sqlite:{tmp_path / 'cinema.db'}")
    is_ours = request.param == "barnabas"
    with ExitStack() as stack:
        nodes = three_nodes(tmp_path / "nodes") if is_ours else with_scram("kafka", tmp_path)
        admin = stack.enter_context(nodes)
        yield Week(stack, tmp_path, barnabas, admin, has_store=is_ours)


def deploy_both(week):
    cinema, payments = week.cinema, week.payments
    cinema.deploy(week.file)
    assert "bookings belongs to cinema" in week.kiosk.deploy(week.kiosks_file).err
    week.start("intake", cinema, "intake", "intake", "store" if week.has_store else "topic")
    week.start("old counter", cinema, "counter", "counter", "sold")
    week.start("mailer", cinema, "mailer", "worker", "mailers", "mails")
    week.start("printer", week.kiosk, "printer", "worker", "printers", "vouchers")
    eventually(lambda: payments.pay(payments.secret).status == 200, pause=1)
    payments.start()
    week.flow()


def change_everything_at_once(week):
    """One `apply` renames a topic, removes a program, adds a secret and replaces each password."""
    cinema, file = week.cinema, week.file
    old = {name: cinema.settings(name) for name in file["programs"]}
    file["topics"]["sales"] = file["topics"].pop("sold")
    file["programs"]["counter"]["writes"] = ["sales", "totals"]
    file["connectors"]["tickets"]["topics"] = "sold,sales"
    del file["programs"]["board"]
    file["webhooks"]["payments"]["secret"] = [{"env": "FIRST"}, {"env": "SECOND"}]
    logins = [*file["programs"], "connector.tickets", "webhook.payments"]
    cinema.deploy(file, *(f"--new-password={each}" for each in logins))
    week.flow()
    assert all(connect(each) for each in old.values())

    week.start("new counter", cinema, "counter", "counter", "sales")
    week.until(lambda: "east" in week.column("hall"), "the added field")
    week.until(lambda: week.payments.pay(b"hunter2").status == 200, "the second secret")
    week.payments.secret = b"hunter2"
    week.flow()
    week.stop("old counter")
    week.flow()

    file["connectors"]["tickets"]["topics"] = "sales"
    file["webhooks"]["payments"]["secret"] = {"env": "SECOND"}
    cinema.deploy(file, "--retire")
    week.until(lambda: week.payments.pay(b"hunter1").status == 401, "the first secret's end")
    week.flow()
    assert not cinema.path("board").exists()
    for each in old.values():
        with pytest.raises(AuthenticationFailed):
            connect(each)


def retry_a_failed_job(week):
    (outage := week.cinema.folder / "outage").touch()
    assert week.payments.pay(b"hunter2", "premiere").status == 200
    [letter] = week.until(lambda: week.records("dlq.bookings"), "the dead letter")
    week.until(lambda: "ERROR" in week.log("mailer"), "the worker's report")
    if week.has_store:
        assert len(week.command("queues given-up mailers")) == 1
    assert letter.value["id"] not in week.ids("mails")
    outage.unlink()
    option = "" if week.has_store else "--own-group"
    assert week.command(f"dlq redrive dlq.bookings {option} --execute")["sent"] == 1
    week.flow()
    assert week.command("dlq list dlq.bookings") == []
    assert week.ids("bookings")[letter.value["id"]] == 1


def watch_a_queue_without_workers(week):
    def jobs():
        return next(j for j in week.command("queues status printers") if j["topic"] == "bookings")

    week.stop("printer")
    week.until(lambda: jobs()["ready" if week.has_store else "unfinished"] >= 3, "waiting jobs")
    assert jobs()["oldest_seconds"] is not None
    week.start("printer", week.kiosk, "printer", "worker", "printers", "vouchers")
    week.flow()


def try_each_others_things(week):
    cinema, kiosk = week.cinema, week.kiosk
    hook = {"scheme": "github", "topic": "vouchers", "secret": {"env": "FIRST"}}
    sink = week.file["connectors"]["tickets"] | {"topics": "vouchers"}
    before = week.export()
    for change in (
        {"queues": {"bookings": {"group": "mailers"}}},
        {"queues": {"posters": {"group": "mailers"}}, "programs": {}},
        {"programs": {"printer": {"reads": "payments", "group": "intake"}}},
        {"programs": {"printer": {"reads": "bookings", "streams": "counter"}}},
        {"topics": {"payments": {"partitions": 9}}},
        {"topics": {"sold": {"configs": {"retention.ms": 1}}}},
        {"webhooks": {"payments": hook}},
        {"connectors": {"tickets": sink}},
    ):
        refused = kiosk.apply(week.kiosks_file | change, *PRUNE)
        assert (refused.code, "belongs to cinema" in refused.err) == (1, True), refused
    refused = cinema.apply(week.file | {"queues": {"bookings": {"group": "printers"}}}, "--yes")
    assert "belongs to kiosk" in refused.err
    nothing = {"event_stores": {}, "groups": {}, "users": {}, "acls": []}
    assert kiosk.apply(nothing | week.kiosks_file, *PRUNE)[:2] == UNCHANGED
    assert week.export() == before

    printer = kiosk.settings("printer")
    with pytest.raises(check=is_denial), Producer(printer) as producer:
        producer.send("mails", b"{}").result()
    with (
        pytest.raises(check=is_denial),
        ShareConsumer("bookings", printer, group_id="mailers") as q,
    ):
        q.process(print, until_empty=True)

    sold, topics = week.ids("sold"), set(connect(week.admin))
    cinema.deploy(nothing | week.file, *PRUNE)
    week.flow()
    assert topics - set(connect(week.admin)) == {"sold"}
    assert kiosk.apply(week.kiosks_file)[:2] == UNCHANGED
    return sold


def count_everything(week, sold):
    week.payments.stop()
    week.flow(0)
    films, booked = week.payments.films, week.ids("bookings")
    assert week.ids("payments").keys() == films.keys()
    # Only a store promises to keep a repeated booking once.
    assert booked == Counter(films.keys()) if week.has_store else booked.keys() == films.keys()
    week.until(lambda: sold + week.ids("sales") == booked, "each booking to be sold once")
    seats = Counter(films[each] for each in booked.elements())
    week.until(lambda: {e.key.decode(): e.value for e in week.records("totals")} == seats, "totals")
    assert week.column("id") == films.keys()
    week.until(lambda: not any(j["unfinished"] for j in week.command("queues status")), "no jobs")
    assert not any(each["records"] for each in week.command("dlq list"))
    names = [*week.running, "old counter"]
    for name in [*week.running]:
        week.stop(name)
    errors = Counter(name for name in names for _ in range(week.log(name).count("ERROR:")))
    assert errors == {"mailer": 1}


def test_nothing_is_lost_and_no_application_changes_the_other(week):
    deploy_both(week)
    change_everything_at_once(week)
    retry_a_failed_job(week)
    watch_a_queue_without_workers(week)
    sold = try_each_others_things(week)
    count_everything(week, sold)

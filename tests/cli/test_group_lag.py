"""`groups describe` and the console say why real consumers are behind; `cluster connections`."""

import json
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from barnabas.cli.main import run
from barnabas.client.admin.quotas import QuotaAlteration
from barnabas.sync import Admin
from barnabas.testing import Broker
from tests.console.running import console
from tests.support.node import Shell
from tests.support.served import FAST, kafka_alone
from tests.support.waiting import eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow]

LIVE = ["healthy", "old", "stuck", "slow", "quota", "gone", "replayed", "manual"]
GROUPS = [*LIVE, "idle", "markers", "draining", "classic", "consumer"]


def consumer(address, group, **more):
    """It commits every 5 s, as by default."""
    settings = {"bootstrap.servers": address, "group.id": group, "client.id": group}
    return closing(Consumer(settings | {"auto.offset.reset": "earliest", "log_level": 0} | more))


def consume(address, group, stop):
    with consumer(address, group, **{"enable.auto.offset.store": False}) as member:
        if group == "manual":
            member.assign([TopicPartition(group, 0)])
        else:
            member.subscribe([group])
        while not stop.wait(0.2 if group in ("slow", "draining") else 0):
            record = member.poll(0.2)
            if record is not None and record.partition() == 1:
                member.pause([TopicPartition(group, 1)])
            if record is not None and record.partition() != 2:
                member.store_offsets(record)


def produce(address, stop):
    producer = Producer({"bootstrap.servers": address})
    while not stop.wait(0.05):
        for topic in LIVE:
            time_ms = 1000 if topic in ("old", "replayed") else 0
            producer.produce(topic, bytes(1000), partition=0, timestamp=time_ms)
        producer.produce("stuck", b"x", partition=1)
        producer.produce("stuck", b"is never committed", partition=2)
        producer.poll(0)
    producer.flush()


def fill(node, admin):
    address = node.bootstrap_servers
    for name in GROUPS:
        node.create_topic(name, 3 if name == "stuck" else 1)
        admin.alter_consumer_group_offsets(name, {(name, 0): 0})
    admin.alter_client_quotas(
        [QuotaAlteration({"client-id": "quota"}, {"consumer_byte_rate": 500})]
    )
    producer = Producer({"bootstrap.servers": address, "transactional.id": "t"})
    producer.init_transactions()
    producer.begin_transaction()
    for topic in ["draining"] * 5000 + ["markers", "idle"]:
        producer.produce(topic, b"x", timestamp=int(time.time() - 3600) * 1000)
    producer.commit_transaction()
    producer.begin_transaction()
    producer.produce("markers", b"aborted")
    producer.flush()
    producer.abort_transaction()
    admin.alter_consumer_group_offsets("markers", {("markers", 0): 1})


@contextmanager
def busy(node):
    """Runs a group of each kind, on a topic of the same name."""
    address, stop = node.bootstrap_servers, threading.Event()
    with Admin(bootstrap_servers=address) as admin:
        fill(node, admin)
    with ThreadPoolExecutor(20) as pool, ExitStack() as stack:
        stack.callback(stop.set)
        pool.submit(produce, address, stop)
        for group in ("healthy", "old", "stuck", "slow", "quota", "manual", "idle", "draining"):
            pool.submit(consume, address, group, stop)
        yield Shell(address), stack.enter_context(console(address))


def check_what_any_broker_shows(api):
    wanted = dict.fromkeys(("healthy", "old", "manual", "idle", "markers"), ("keeping up", []))
    wanted |= {"slow": ("growing", ["too slow"]), "draining": ("shrinking", ["catching up"])}
    wanted |= dict.fromkeys(("gone", "replayed"), ("growing", ["unassigned"]))
    wanted["stuck"] = "growing", ["stuck"]
    found = {}

    def all_seen():
        for name in wanted.keys() - found.keys():
            now = api("diagnose_group", name=name)
            assert name == "stuck" or "stuck" not in now["reasons"], (name, now)
            if (now["trend"], [*now["reasons"]]) == wanted[name]:
                found[name] = now
        return len(found) == len(wanted)

    eventually(all_seen)

    def stuck():
        text = api("diagnose_group", name="stuck")["reasons"].get("stuck", "")
        return set(re.findall(r"\bstuck-\d\b", text))

    eventually(lambda: stuck() == {"stuck-1", "stuck-2"})
    assert (found["markers"]["lag"], found["idle"]["lag_seconds"]) == (0, 0)
    assert 3600 <= found["draining"]["lag_seconds"] < 4500
    assert max(found[name]["lag_seconds"] for name in ("old", "replayed", "slow")) < 900


@pytest.mark.release
def test_each_reason_is_found_and_healthy_groups_have_none():
    with Broker({**FAST, "offsets.topic.num.partitions": 1}) as node, busy(node) as (sh, api):
        with ThreadPoolExecutor() as pool:
            text = pool.submit(sh, "groups", "describe", "draining", "--watch=15")
            check_what_any_broker_shows(api)
        rows = dict(line.partition(" ")[::2] for line in text.result().decode().splitlines())
        assert rows["behind"].endswith("s, by timestamp")
        assert "trend" in rows
        said = eventually(lambda: sh.json("groups", "describe", "quota")["reasons"].get("quota"))
        assert "consumer_byte_rate slows client quota of user ANONYMOUS" in said
        for protocol in ("classic", "consumer"):
            for turn in range(5):
                assert turn > 2 or not api("diagnose_group", name=protocol)["reasons"]
                with consumer(
                    node.bootstrap_servers, protocol, **{"group.protocol": protocol}
                ) as c:
                    c.subscribe([protocol])
                    eventually(lambda c=c: c.poll(0.05) or c.assignment())
            assert [*sh.json("groups", "describe", protocol)["reasons"]] == ["rebalances"]


@pytest.mark.interop
@pytest.mark.release
def test_apache_kafka_shows_the_rest_and_names_what_it_does_not_report(tmp_path):
    with kafka_alone(tmp_path) as node, busy(node) as (sh, api):
        check_what_any_broker_shows(api)
        assert sh.json("groups", "describe", "old")["lag_seconds"] in (None, 0)
        notes = json.dumps(sh.json("groups", "describe", "quota")["notes"])
        assert "does not report whether a quota" in notes
        assert "does not report earlier rebalances" in notes
        assert "do not report their connections" in sh.fail("cluster", "connections")[1]
        assert api("cluster")["disks"][0]["free"] > 0
        assert api("findings")


@pytest.mark.release
def test_offsets_that_compaction_has_emptied_are_no_lag():
    configs = {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0}
    with Broker({"log.cleaner.backoff.ms": 100}) as node:
        node.create_topic("table", configs=configs)
        sh, now_ms = Shell(node.bootstrap_servers), int(time.time() * 1000)
        producer = Producer({"bootstrap.servers": node.bootstrap_servers})
        for hours in (30, 20, 1, 0):
            producer.produce("table", b"x", b"key", timestamp=now_ms - hours * 3_600_000)
            producer.flush()
        sh("groups", "reset-offsets", "g", "--topic=table", "--to=0", "--execute")
        eventually(lambda: sh.json("groups", "describe", "g")["lag_seconds"] < 7200)


def test_connections_are_listed_with_their_traffic(kafka, kafka_topic):
    sh, name = Shell(kafka.bootstrap_servers), f"{kafka_topic}\x1b[2J"
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "client.id": name})
    producer.produce(kafka_topic, bytes(500_000))
    producer.flush()
    with consumer(kafka.bootstrap_servers, kafka_topic) as reader:
        reader.assign([TopicPartition(kafka_topic, 0, 0)])
        eventually(lambda: reader.poll(1))
        rows = sh.json("cluster", "connections", "--client", name, "--client", kafka_topic)
        assert b"\x1b" not in sh("cluster", "connections")
    found = {(r["client"], r["bytes_in"] // 100_000, r["bytes_out"] // 100_000) for r in rows[:2]}
    assert found == {(name, 5, 0), (kafka_topic, 0, 5)}


def test_a_group_whose_unread_records_were_deleted_is_not_keeping_up():
    with Broker(FAST) as node, Admin(bootstrap_servers=node.bootstrap_servers) as admin:
        node.create_topic("t", 1)
        shell = Shell(node.bootstrap_servers)
        shell("produce", "t", stdin=b"1\n2\n3\n")
        admin.alter_consumer_group_offsets("g", {("t", 0): 0})
        admin.delete_records({("t", 0): 3})
        found = shell.json("groups", "describe", "g")
        assert found["trend"] == "partly unknown"
        assert "t-0 that were deleted" in found["notes"][0]


@pytest.mark.parametrize("terminal", [False, True])
def test_only_a_terminal_watches_unasked(terminal, kafka, kafka_topic, capsys, monkeypatch):
    Shell(kafka.bootstrap_servers)("produce", kafka_topic, "--partition=0", stdin=b"1\n")
    with Admin(bootstrap_servers=kafka.bootstrap_servers) as admin:
        admin.alter_consumer_group_offsets(kafka_topic, {(kafka_topic, 0): 0})
    monkeypatch.setattr("barnabas.operations.lag_watch.WATCH_S", 1)
    monkeypatch.setattr("sys.stdout.isatty", lambda: terminal)
    assert run(["groups", "describe", kafka_topic, "-b", kafka.bootstrap_servers]) == 0
    assert ("Watching" in capsys.readouterr().err) == terminal


def test_describing_a_healthy_group_logs_no_failed_fetch(kafka, caplog, capsys):
    kafka.create_topic("probed", 12)
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers})
    for number in range(12):
        producer.produce("probed", b"x", partition=number)
    producer.flush()
    server = "-b", kafka.bootstrap_servers
    run(["groups", "reset-offsets", "probed", "--topic=probed", "--to=0", "--execute", *server])
    assert run(["groups", "describe", "probed", "--watch=1", *server]) == 0
    assert "in a row" not in caplog.text + capsys.readouterr().err

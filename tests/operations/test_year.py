"""A team's year with all features at once, through the real commands. It ends with every record.

The team keeps records for a year, by a line in each node's file. All its records are older than
Kafka's default of a week, so any broker that falls back on that default deletes them.
"""

import json
import os
import signal
import subprocess
from contextlib import suppress

import pytest

from barnabas import sync
from barnabas.admin import OffsetSpec
from barnabas.host.clock import wall_ms
from tests.interop.kafka import CLUSTER_ID
from tests.support.node import BARNABAS, Shell, run
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.release, pytest.mark.processes, pytest.mark.timeout(1800)]

DAY_MS = 86_400_000
NODE = """
controller.listener.names=CONTROLLER
default.replication.factor=2
offsets.topic.replication.factor=2
offsets.topic.num.partitions=2
transaction.state.log.replication.factor=2
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=2
group.initial.rebalance.delay.ms=0
log.retention.check.interval.ms=500
log.initial.task.delay.ms=0
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=500
barnabas.balancer.delay.ms=1000
"""
FILE = """
topics:
  orders: {partitions: 6}
  customers: {partitions: 2, configs: {cleanup.policy: compact}}
  joined: {partitions: 2}
  events:
    partitions: 2
    configs: {remote.storage.enable: true, local.retention.ms: 1000, retention.ms: 31536000000}
users:
  alice: {password: {file: password}}
"""
APP = """
from barnabas.serialization import Json, String
from barnabas.streams import StreamsBuilder

builder = StreamsBuilder()
orders = builder.table("orders", key=String(), value=Json())
customers = builder.table("customers", key=String(), value=Json())
joined = orders.join(customers, lambda a, b: a | b, on=lambda _, order: order["customer"])
joined.to_stream().to("joined")
"""
WORKER = """
group.id=pipes
config.storage.topic=pipes-a
offset.storage.topic=pipes-b
status.storage.topic=pipes-c
offset.storage.partitions=2
status.storage.partitions=2
"""


def settled(look, what):
    return eventually(look, what, ignoring=(AssertionError,), pause=1)


class Team:
    """The team's machines and services, and the numbers of the records that it has written."""

    def __init__(self, home):
        self.home, self.site, self.processes, self.written = home, "first", {}, []
        self.ports = {node: free_port(brokers=2) for node in (1, 2, 3, 4)}
        self.registry, self.worker = (f"http://localhost:{free_port()}" for _ in range(2))
        self.sh = Shell(f"127.0.0.1:{self.ports[1]}")

    def file(self, name, text):
        (self.home / name).write_text(text)
        return str(self.home / name)

    def start(self, name, *words):
        env = os.environ | {"BARNABAS_BOOTSTRAP": self.sh.address}
        with (self.home / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen(
                [*BARNABAS, *words],
                stdout=log,
                stderr=log,
                cwd=self.home,
                env=env,
                start_new_session=True,
            )

    def stop(self, *names):
        for name in names:
            self.processes[name].terminate()
            assert self.processes[name].wait(PATIENCE_S) == 0, name
            del self.processes[name]

    def kill(self, *names):
        for process in map(self.processes.pop, names):
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait(PATIENCE_S)

    def config(self, node, retention="log.retention.hours=8760"):
        """Write a node's file, and return the option that names it. Node 1 is the controller."""
        (store := self.home / f"{self.site}-store").mkdir(exist_ok=True)
        controller, is_first = f"127.0.0.1:{self.ports[1] + 1}", node == 1
        lines = [
            f"node.id={node}",
            "process.roles=broker" + ",controller" * is_first,
            f"listeners=PLAINTEXT://127.0.0.1:{self.ports[node]}"
            + f",CONTROLLER://{controller}" * is_first,
            f"controller.quorum.voters=1@{controller}",
            f"log.dirs={self.home}/{self.site}-{node}",
            f"barnabas.remote.url={store.as_uri()}",
        ]
        return "--config=" + self.file(f"{node}.properties", "\n".join([*lines, retention, NODE]))

    def add_machine(self, node, config):
        self.sh("format", config, "--cluster-id", CLUSTER_ID)
        self.start(node, "start", config)

    def admin(self, call, *arguments, **options):
        with sync.Admin({"bootstrap.servers": self.sh.address}) as admin:
            return getattr(admin, call)(*arguments, **options)

    def wait_for_brokers(self, *ids):
        settled(lambda: self.sh("cluster", "describe"), "the cluster")
        settled(lambda: {b.id for b in self.admin("describe_cluster").brokers} == {*ids}, f"{ids}")

    def wait_until_in_sync(self):
        """With two replicas, a machine may go only when the one before it has caught up."""

        def in_sync():
            found = self.admin("describe_topics", [*self.admin("list_topics", list_internal=True)])
            return all(len(each.isr) > 1 for topic in found.values() for each in topic.partitions)

        settled(in_sync, "two replicas of each partition")

    def holders(self, *topics):
        found = self.admin("describe_topics", topics).values()
        return {broker for topic in found for each in topic.partitions for broker in each.isr}

    def wait_for_replica(self, broker, *topics):
        settled(
            lambda: (
                broker in self.holders(*topics) and not self.admin("list_partition_reassignments")
            ),
            f"the balancer to give broker {broker} a replica of {topics}",
        )

    def start_services(self):
        port = self.registry.rpartition(":")[2]
        self.start("registry", "registry", "start", "--topic=contracts", f"--port={port}")
        settled(
            lambda: (
                run("", "schemas", "list", f"--schema-registry={self.registry}").returncode == 0
            ),
            "the registry",
        )
        worker = self.file("worker.properties", f"{WORKER}listeners={self.worker}")
        self.start("connect", "connect", "start", "--config", worker)
        app = self.file("shop.py", APP)
        self.start("shop", "streams", "run", app, "--application-id=shop", "--state-dir=state")

    def produce(self, topic, values):
        old = {"timestamp": wall_ms() - 30 * DAY_MS}
        lines = (json.dumps(old | {"key": k, "value": json.dumps(v)}) for k, v in values.items())
        self.sh("produce", topic, "--format=json", stdin="\n".join(lines).encode())

    def read(self, topic, *options):
        return self.sh.lines("consume", topic, *options)

    def work(self):
        """Write more records, and check that all that were ever written are there."""
        new = range(len(self.written), len(self.written) + 60)
        self.written += new
        for topic in ("orders", "events"):
            self.produce(topic, {str(n): {"n": n, "customer": "ann"} for n in new})
        with (self.home / "lines").open("a") as lines:
            lines.writelines(f"{n}\n" for n in new)
        joined, avro = {(n, "Oslo") for n in self.written}, f"--schema-registry={self.registry}"
        settled(lambda: {(r["n"], r["city"]) for r in self.read("joined")} == joined, "the join")
        settled(lambda: {*map(int, self.read("lines", avro))} == {*self.written}, "the connector")
        for topic in ("orders", "events"):
            assert sorted(each["n"] for each in self.read(topic)) == self.written, topic

    def apply(self):
        """Apply the file with pruning, which must delete one stray topic and no other."""
        before = set(self.admin("list_topics"))
        self.sh("topics", "create", "stray")
        done = self.sh("apply", self.file("team.yaml", FILE), "--prune", "--yes").decode()
        assert set(self.admin("list_topics")) == before
        return done


@pytest.fixture
def team(tmp_path):
    team = Team(tmp_path)
    yield team
    team.kill(*team.processes)


def begin(team):
    for node in (1, 2, 3):
        team.add_machine(node, team.config(node))
    team.wait_for_brokers(1, 2, 3)
    team.file("password", "a-test-password")
    team.sh("apply", team.file("team.yaml", FILE))
    team.produce("customers", {"ann": {"city": "Oslo"}})
    team.start_services()
    connector = team.file(
        "source.properties",
        f"name=lines\nconnector.class=FileStreamSource\nfile={team.file('lines', '')}\ntopic=lines\n"
        f"value.converter=AvroConverter\nvalue.converter.schema.registry.url={team.registry}\n",
    )
    create = ("connect", "create", "--update", connector, f"--url={team.worker}")
    settled(lambda: team.sh(*create) is not None, "the worker")
    team.work()
    local = {("events", n): OffsetSpec.EARLIEST_LOCAL for n in range(2)}
    settled(
        lambda: all(at.offset for at in team.admin("list_offsets", local).values()), "the tiers"
    )


def add_a_machine_that_lacks_the_retention(team):
    team.add_machine(4, team.config(4, retention=""))
    team.wait_for_brokers(1, 2, 3, 4)
    team.wait_for_replica(4, *team.admin("list_topics"))
    for words in (("doctor", "-b", team.sh.address), ("cluster", "rebalance", "--execute")):
        done = run(team.sh.address, *words)
        assert b"retention" in done.stdout + done.stderr, done
    assert 4 not in team.holders("orders", "joined", "lines")
    team.work()
    team.stop(4)
    team.start(4, "start", team.config(4))
    team.wait_for_brokers(1, 2, 3, 4)


def run_two_brokers(team):
    """Node 2 gets its retention from a dynamic config, which its second broker must share."""
    team.sh("configs", "alter", "broker", "2", f"--set=log.retention.ms={365 * DAY_MS}")
    team.wait_until_in_sync()
    team.stop(2)
    team.start(2, "start", team.config(2, retention=""), "--brokers=2")
    team.wait_for_brokers(1, 2, 10002, 4)
    team.wait_for_replica(10002, "orders")
    file = {n: {"configs": {"log.retention.ms": 365 * DAY_MS}} for n in (1, 4)}
    for name, warns in (("default", False), (2, True), (10002, True)):
        shorter = {"brokers": file | {name: {"configs": {"log.retention.ms": DAY_MS}}}}
        done = run(
            team.sh.address, "apply", team.file("day.yaml", json.dumps(shorter)), "--dry-run"
        )
        assert (done.returncode, b"orders will keep" in done.stderr) == (0, warns), done


def restore(team):
    backups = str(team.home / "backups")
    key = f"--secrets-key-file={team.file('backup.key', 'k' * 16)}"  # for the connector's sake
    team.sh("backup", "create", backups, key, "--without-logins")
    team.kill(*team.processes)
    team.site = "second"
    for node in (1, 2, 4):
        options = team.config(node), "--brokers=1,2,4", "--restore-id=1", key
        team.sh("backup", "restore", backups, *options)
        team.start(node, "start", team.config(node))
    team.wait_for_brokers(1, 2, 4)


def test_a_year_of_operations_ends_with_every_record(team):
    begin(team)
    team.apply()
    smaller = team.file("small.yaml", "topics: {events: {configs: {retention.bytes: 100}}}")
    assert "--yes" in team.sh.fail("apply", smaller)[1]

    add_a_machine_that_lacks_the_retention(team)
    team.wait_until_in_sync()
    team.kill(3)
    team.wait_for_brokers(1, 2, 4)
    team.sh("cluster", "decommission", "3")
    team.wait_for_replica(4, "orders")
    team.work()

    run_two_brokers(team)
    team.work()
    team.stop("shop", "connect", "registry")
    team.apply()

    restore(team)
    done = team.apply()
    assert ("+ user alice" in done, "topic events" in done) == (True, False), done
    team.start_services()
    team.work()
    exported = team.sh("export")
    team.sh("backup", "finish")
    assert team.sh("export") == exported
    team.apply()
    team.work()

"""What `barnabas apply` refuses, confirms and keeps; and a file at a node's start."""

import re
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from barnabas import sync
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.testing import Broker, Cluster
from tests.interop.fixtures import KEEP_OLD
from tests.interop.kafka import CLUSTER_ID
from tests.server.security.secured import client, connect, node
from tests.support.node import BARNABAS, Node, Shell
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

UNCHANGED = (0, "Nothing to change.\n")
FILE = """
topics: {orders: {partitions: 6, configs: {retention.ms: 86400000}}}
users: {alice: {password: {env: ONE}}}
quotas: [{user: alice, producer_byte_rate: 2e6}]
"""


@pytest.fixture
def plain():
    with Broker(KEEP_OLD) as broker:
        broker.create_topic("old", partitions=2)
        yield {"bootstrap.servers": broker.bootstrap_servers}


def test_one_refused_entry_stops_the_whole_file(plain, apply, barnabas):
    before = barnabas(plain, "export")
    for wrong, expected in (
        ("  old: {partitions: 1}", "Write `partitions: 2`"),
        ("  old: {configs: {retention.ms: {env: ONE}}}", "retention.ms"),
        ("  other: {configs: {no.such: 1}}", "no.such"),
        ("  other: {replication_factor: 3}", "INVALID_REPLICATION_FACTOR"),
        ("  __consumer_offsets: {}", "internal"),
        ("users: {alice: {}}", "needs `password"),
        ("acls: [{user: a, topic: t, role: producer}]", "no authorizer"),
        ("quotas: [{ip: 127.0.0.1, producer_byte_rate: 1}]", "producer_byte_rate"),
        ("brokers: {default: {configs: {log.dirs: x}}}", "log.dirs"),
    ):
        for options in ([], ["--dry-run"]):
            result = apply(plain, f"topics:\n  new: {{}}\n{wrong}", *options)
            assert (result.code, expected in result.err) == (1, True), result
    assert barnabas(plain, "export") == before


def test_records_are_deleted_only_when_confirmed(plain, apply, barnabas):
    with sync.Producer(plain) as producer:
        producer.send("old", b"1", key=b"k", timestamp_ms=1_000_000_000_000)
    harmless = "topics: {old: {configs: {retention.bytes: 9999}}, _schemas: {}, a-b-changelog: {}}"
    assert apply(plain, harmless).code == 0
    before = barnabas(plain, "export")
    for words in (
        ["topics: {old: {configs: {retention.ms: 1000}}}"],
        ["topics: {old: {configs: {retention.bytes: 1}}}"],
        ["topics: {old: {configs: {cleanup.policy: compact}}}"],
        ["brokers: {default: {configs: {log.retention.ms: 1000}}}"],
        ["topics: {}", "--prune"],
    ):
        result = apply(plain, *words)
        assert (result.code, "warning: old " in result.err) == (2, True), result
    assert apply(plain, "topics:", "--prune", "--yes")[:2] == UNCHANGED
    assert barnabas(plain, "export") == before
    # Each of these changes is harmless alone.
    both = "{topics: {old: {configs: {retention.bytes: null}}}, "
    assert apply(plain, both + "brokers: {default: {configs: {log.retention.bytes: 1}}}}").code == 2
    assert apply(plain, "topics: {}", "--prune", "--yes").code == 0
    assert list(connect(plain)) == ["_schemas", "a-b-changelog"]


def test_secrets_that_cannot_be_compared_are_set_by_each_run(apply, barnabas):
    file = "users: {bob: {password: {env: ONE}}}\n"
    file += "brokers: {1: {configs: {listener.name.other.ssl.key.password: hunter3}}}"
    port = free_port()
    listeners = {
        "listeners": f"PLAINTEXT://127.0.0.1:0,OTHER://127.0.0.1:{port},CONTROLLER://127.0.0.1:0",
        "listener.security.protocol.map": "PLAINTEXT:SASL_SSL,OTHER:PLAINTEXT,CONTROLLER:PLAINTEXT",
    }
    with Broker(node("SASL_SSL") | listeners) as broker:
        anonymous = {"bootstrap.servers": f"127.0.0.1:{port}"}
        assert "Made 2 changes" in apply(anonymous, file).out
        again = apply(anonymous, file.replace("ONE", "TWO"))
        assert again.out == "Nothing to change, except for 2 secrets that can't be compared.\n"
        connect(client(broker, "bob", sasl_mechanism="SCRAM-SHA-256", sasl_password="hunter2 ²"))
        exported = barnabas(anonymous, "export")
        assert "is secret" in exported.err
        assert apply(anonymous, exported.out, "--prune")[:2] == UNCHANGED


@pytest.mark.slow
def test_the_caller_and_the_nodes_keep_their_access_if_brokers_hide_their_users(apply, monkeypatch):
    monkeypatch.setattr(
        "barnabas.operations.apply.state.NEEDED_USERS", 16_999
    )  # skipped, as by Kafka
    more = {
        "authorizer.class.name": STANDARD_AUTHORIZER,
        "super.users": "User:admin;User:peer;User:node-a",
        "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
    }
    one, two = ({"password": {"env": name}} for name in ("ONE", "TWO"))
    alter = {"user": "ops", "cluster": True, "operations": "alter"}
    with Broker(node("SASL_SSL") | more) as broker:
        acls = [alter, {"user": ["ops", "bob"], "topic": "t", "role": "consumer"}]
        users = dict.fromkeys(["ops", "bob", "peer", "node-a"], one)
        assert apply(client(broker), {"users": users, "acls": acls}).code == 0
        ops = client(broker, "ops", sasl_mechanism="SCRAM-SHA-512", sasl_password="hunter1")
        for file in ({"users": {"node-a": two}}, {"acls": [alter | {"deny": True}]}):
            result = apply(ops, file)
            assert (result.code, " lock" in result.err) == (2, True), result
        pruned = apply(ops, {"users": {}, "acls": []}, "--prune", "--yes")
        assert re.findall(r"- user (\S+):", pruned.out) == ["bob"]
        assert apply(ops, {"users": {"ops": two, "eve": two}}).code == 0
        assert apply(ops | {"sasl.password": "hunter2 ²"}, {"users": {"eve": two}})[:2] == UNCHANGED


@pytest.mark.slow
@pytest.mark.effect_of("barnabas.service.users")
def test_the_nodes_configs_decide_which_users_are_kept(apply):
    module = "org.apache.kafka.common.security.scram.ScramLoginModule required"
    more = {
        "authorizer.class.name": STANDARD_AUTHORIZER,
        "super.users": "User:admin;User:peer;User:spare",
        "barnabas.service.users": "registry,prometheus",
        "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
        "listener.name.plaintext.scram-sha-512.sasl.jaas.config": f'{module} username="peer" '
        'password="hunter1";',
    }
    one, two = ({"password": {"env": name}} for name in ("ONE", "TWO"))
    users = dict.fromkeys(["peer", "spare", "registry", "nodejs", "prometheus", "left"], one)
    acl = {"user": [*users][:4], "topic": "t", "operations": "read"}
    with Broker(node("SASL_SSL") | more) as broker:
        admin = client(broker)
        assert apply(admin, {"users": users, "acls": [acl]}).code == 0
        assert [apply(admin, {"users": {name: two}}).code for name in ("peer", "nodejs")] == [2, 0]
        pruned = apply(admin, {"users": {}, "acls": []}, "--prune", "--yes").out
        assert re.findall(r"- user (\S+):", pruned) == ["left", "nodejs"]
        listed = apply(admin, {"users": {"registry": {}}, "acls": []}, "--prune", "--yes").out
        assert listed.startswith("- acl allow User:registry")


def test_a_topic_that_acls_hide_is_not_taken_for_a_missing_one(apply):
    config = {"authorizer.class.name": STANDARD_AUTHORIZER, "allow.everyone.if.no.acl.found": True}
    file = "topics: {t: {}}\nacls:\n- {user: a, topic: t, operations: write, deny: true}\n"
    with Broker(config) as broker:
        settings = {"bootstrap.servers": broker.bootstrap_servers}
        first, second = apply(settings, file), apply(settings, file, "--dry-run")
        assert (first.code, "closes it to all others" in first.err) == (0, True), first
        assert (second.code, "Describe and DescribeConfigs" in second.err) == (1, True), second
        file += "- {user: ANONYMOUS, topic: t, operations: [describe, describe-configs]}"
        assert apply(settings, file).code == 0
        assert apply(settings, file)[:2] == UNCHANGED


def test_the_first_acl_on_an_open_cluster_needs_a_confirmation(apply):
    config = {"authorizer.class.name": STANDARD_AUTHORIZER, "allow.everyone.if.no.acl.found": True}
    with Broker(config) as broker:
        settings = {"bootstrap.servers": broker.bootstrap_servers}
        result = apply(settings, "acls: {user: a, cluster: true, operations: describe}")
        assert (result.code, "first ACL" in result.err) == (2, True), result


def test_a_run_that_fails_midway_says_so_and_can_be_repeated(apply):
    with Broker({"barnabas.reserved.users": "alice"}) as broker:
        settings = {"bootstrap.servers": broker.bootstrap_servers}
        broker.create_topic("old")
        assert "A part of the file" in apply(settings, FILE, "--prune", "--yes").err
        assert list(connect(settings)) == ["old", "orders"]
        again = apply(settings, FILE.replace("{alice", "{bob"), "--prune", "--yes")
        assert again.out.endswith("Made 2 changes.\n")


@pytest.mark.slow
def test_the_advice_for_another_replication_factor_works(apply, barnabas):
    with Cluster(3) as cluster:
        settings = {"bootstrap.servers": cluster.node(1).bootstrap_servers}
        assert apply(settings, "topics: {t: {replication_factor: 2}}").code == 0
        file = "topics: {t: {replication_factor: 3}}"
        advice = re.search("`barnabas (.*)`", apply(settings, file).err)[1]
        assert barnabas(settings, *advice.split()).code == 0
        eventually(lambda: apply(settings, file)[:2] == UNCHANGED)


@contextmanager
def started(tmp_path, text, *options, port=0):
    (tmp_path / "file").write_text(text)
    (tmp_path / "data.log").write_text("")
    running = Node(tmp_path / "data", "--apply", str(tmp_path / "file"), *options, port=port)
    try:
        yield running
    finally:
        assert running.stop() == 0
    assert "hunter" not in running.log.read_text()


@pytest.mark.release
@pytest.mark.processes
def test_a_node_records_owners_and_ends_no_claim(tmp_path, apply):
    shop, port = "{name: shop, topics: {t: }, programs: {p: {group: g}}}", free_port()
    settings = {"bootstrap.servers": f"127.0.0.1:{port}"}
    with started(tmp_path, shop, port=port):
        assert "t belongs to shop" in apply(settings, "{name: blog, topics: {t: }}").err
        assert apply(settings, shop).code == 0
    with started(tmp_path, "{name: shop, topics: {u: }}", port=port):
        assert "g belongs to shop" in apply(settings, "{name: blog, groups: {g: }}").err


@pytest.mark.slow
@pytest.mark.processes
def test_a_node_applies_a_file_before_it_is_ready(tmp_path, monkeypatch):
    monkeypatch.setenv("ONE", "hunter1")
    text = FILE + "acls: [{user: alice, topic: orders, role: producer}]"
    # As in a container, the advertised port is not the node's own.
    with started(tmp_path, text, "--secure", f"--advertise=localhost:{free_port()}") as running:
        assert re.search("(?s)\\+ user alice.*is applied", running.log.read_text())
    with started(tmp_path, text) as running:
        assert re.findall("file: .|is applied", running.log.read_text()) == ["is applied"]
        login = ("--command-config", running.facts["client_config"])
        assert b"Nothing to" in Shell(running.address)("apply", str(tmp_path / "file"), *login)
        Shell(running.address)("produce", "orders", *login, stdin=b"1\n")
    with started(tmp_path, text.replace("86400000", "1")) as running:
        assert "is not applied: orders will keep" in running.log.read_text()
        assert b"86400000" in Shell(running.address)("export", *login)


def test_a_wrong_file_stops_the_start(tmp_path, barnabas, monkeypatch):
    monkeypatch.setenv("BARNABAS_APPLY", str(tmp_path / "absent"))
    assert "Cannot read" in barnabas({}, "start", "--port=0", f"--data={tmp_path}").err


@pytest.mark.release
@pytest.mark.processes
def test_nodes_wait_for_each_other_and_apply_one_file_at_once(tmp_path, apply, barnabas):
    text = FILE.replace("6,", "6, replication_factor: 3,")
    (tmp_path / "file").write_text(text)
    ports = {n: (free_port(), free_port()) for n in (1, 2, 3)}
    voters = ",".join(f"{n}@127.0.0.1:{pair[1]}" for n, pair in ports.items())

    def all_say(words):
        logs = sorted(tmp_path.glob("*.log"))
        eventually(lambda: all(words in each.read_text() for each in logs), logs[0].read_text)

    with ExitStack() as stack:
        for n, (port, controller) in ports.items():
            if n == 3:
                all_say("not applied yet")
                all_say("listens on")
            (config := tmp_path / f"{n}.properties").write_text(
                f"node.id={n}\nprocess.roles=broker,controller\nlog.dirs={tmp_path.as_posix()}/{n}\n"
                f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n"
                f"controller.listener.names=CONTROLLER\ncontroller.quorum.voters={voters}\n"
                "barnabas.quorum.bootstrap=majority\n"
            )
            assert barnabas({}, "format", "-t", CLUSTER_ID, f"--config={config}").code == 0
            log = stack.enter_context((tmp_path / f"{n}.log").open("w"))
            words = [*BARNABAS, "start", f"--config={config}", f"--apply={tmp_path / 'file'}"]
            process = subprocess.Popen(words, stdout=log, stderr=log)
            stack.callback(process.wait, PATIENCE_S)
            stack.callback(process.kill)
        all_say("is applied")
        assert apply({"bootstrap.servers": f"127.0.0.1:{port}"}, text).out.startswith("Nothing to")

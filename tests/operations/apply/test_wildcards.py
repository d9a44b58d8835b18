"""No wildcard reaches an internal topic, and a wildcard still reaches all other topics."""

from random import Random

import pytest
import yaml

from barnabas.admin import NewTopic
from barnabas.operations import ownership
from barnabas.operations.apply.application import read_application
from barnabas.operations.apply.claims import covers
from barnabas.operations.apply.rights import least_rights
from barnabas.operations.ownership import INTERNAL_NAMES
from barnabas.security.acls import Acl
from barnabas.security.operations import Operation, ResourceType
from barnabas.server.authorization.principal import Principal
from barnabas.server.authorization.standard_authorizer import StandardAuthorizer
from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker
from barnabas.wire.lineage import LINEAGE_TOPIC
from tests.connect.workers import LocalWorker, distributed
from tests.operations.apply.deployed import Checkout, secured, worker_on
from tests.support.waiting import eventually

ORDINARY = ["orders", "_mine", "__mine", "connect-log", "price-changelog", "sums-out"]
FOUND = ["cfg", "east._webhooks", "other-n-changelog", "barnabas-retry.jobs.g"]
PATTERNS = ["*", "_*", "__*", "c*", "connect-*", "o*", "_webhooks*", "s*", "b*"]


def authorizer_of(tmp_path, file, existing=None):
    """Returns whether a program may do something to a topic."""
    (path := tmp_path / "barnabas.yaml").write_text(yaml.dump({"name": "n", **file}))
    application = read_application(str(path))
    acls = application.spec.acls.union(
        *least_rights(application.spec, application, existing).values()
    )
    authorizer = StandardAuthorizer([], allow_if_no_acl=False)
    authorizer.load(
        [
            Acl(
                a.resource_type, a.name, a.pattern_type, a.principal, "*", a.operation, a.permission
            )
            for a in acls
        ]
    )
    return lambda program, operation, topic: authorizer.authorize(
        Principal("User", f"n.{program}"), "::1", Operation[operation], ResourceType.TOPIC, topic
    )


def test_generated_wildcards_reach_the_ordinary_topics_and_those_named_exactly(tmp_path, seed):
    draw, internal = Random(seed), [*INTERNAL_NAMES, *FOUND]
    existing = dict.fromkeys(ORDINARY, False) | dict.fromkeys(FOUND, True)
    for _ in range(60):
        said = {
            key: draw.sample(PATTERNS, draw.randint(0, 2))
            + draw.sample(internal, draw.randint(0, 1))
            for key in ("reads", "writes")
        }
        may = authorizer_of(tmp_path, {"programs": {"p": said, "s": {"streams": "sums"}}}, existing)
        for key, operation in (("reads", "READ"), ("writes", "WRITE")):
            for topic in (*ORDINARY, *internal, "sums-streams-manifest"):
                is_open = topic in ORDINARY or (topic, key) == (LINEAGE_TOPIC, "reads")
                wanted = topic in said[key] or (
                    is_open and any(covers(p, topic) for p in said[key])
                )
                assert may("p", operation, topic) == wanted, (said, operation, topic)
        # A subscription by pattern would fail at a topic that it sees but may not read.
        hidden = set(internal) - {*said["reads"], *said["writes"], LINEAGE_TOPIC}
        assert not any(may("p", "DESCRIBE", topic) for topic in hidden)


def test_the_files_own_state_is_denied_before_it_exists(tmp_path):
    programs = {"all": {"reads": "*"}, "sums": {"streams": "sums", "reads": "*"}}
    programs |= {"worker": {"queue": "jobs", "reads": "*"}, "c": {"streams": "connect"}}
    may = authorizer_of(tmp_path, {"programs": programs, "queues": {"jobs": {"group": "g"}}})
    for topic, owner in (("sums-n-changelog", "sums"), ("barnabas-retry.jobs.g", "worker")):
        assert [each for each in programs if may(each, "READ", topic)] == [owner]
    assert may("c", "DELETE", "connect-n-changelog")
    assert not may("c", "READ", "connect-configs")


def test_a_right_that_the_file_names_survives_the_wildcard(tmp_path):
    program = {"reads": "*", "writes": "*", "registers_schemas": True}
    acl = {"user": "n.p", "topic": "connect-offsets", "operations": "write"}
    may = authorizer_of(tmp_path, {"programs": {"p": program}, "acls": [acl]})
    for topic in ("_schemas", "connect-offsets"):
        assert (may("p", "WRITE", topic), may("p", "READ", topic)) == (True, False)


def test_writing_to_a_store_gives_no_right_to_read_it(tmp_path):
    may = authorizer_of(tmp_path, {"event_stores": {"s": {}}, "programs": {"p": {"writes": "s"}}})
    assert (may("p", "WRITE", "s"), may("p", "READ", "s")) == (True, False)


@pytest.mark.slow
def test_a_pattern_skips_connects_topics_under_any_name(tmp_path, barnabas):
    file = {"name": "audit", "programs": {"all": {"reads": "*", "group": "g"}}}
    sink = {"connector.class": "FileStreamSink", "file": str(tmp_path / "out"), "reads": "*"}
    file["connectors"] = {"c": sink | {"topics.regex": ".*", "value.converter": "StringConverter"}}
    with (
        secured() as admin,
        LocalWorker(admin["bootstrap.servers"], admin | distributed("x")) as worker,
        Admin(admin) as root,
        Producer(admin) as producer,
    ):
        eventually(lambda: worker.worker.state.session_key)
        compact = {"cleanup.policy": "compact"}
        ordinary = ["orders", "prices", "price-changelog"]
        names = [*ordinary, "app-streams-manifest", "app-n-changelog"]
        root.create_topics([NewTopic(name, 1, 1, compact) for name in names])
        for name in ("orders", "app-n-changelog"):
            producer.send(name, name.encode(), key=b"k").result()
        app = Checkout(tmp_path / "app", barnabas, admin, f"--connect-url={worker.url}")
        app.deploy(file)
        with Admin(app.settings("all")) as own:
            assert set(own.list_topics(list_internal=True)) == set(ordinary)
        eventually(lambda: (tmp_path / "out").read_text() == "orders\n", ignoring=OSError)
        assert app.apply(file).out == "Nothing to change.\n"


@pytest.mark.slow
def test_only_the_topics_under_a_wildcard_are_read_unless_one_is_empty(
    tmp_path, barnabas, monkeypatch
):
    read = set()

    def noted(cluster, topic, *others, read_records=ownership.read_records):
        read.add(topic)
        return read_records(cluster, topic, *others)

    monkeypatch.setattr(ownership, "read_records", noted)
    file = {"name": "n", "programs": {"p": {"reads": "a*"}}}
    with secured() as admin, Admin(admin) as root, Producer(admin) as producer:
        compact = {"cleanup.policy": "compact"}
        root.create_topics([NewTopic(name, 1, 1, compact) for name in ("a", "cfg")])
        producer.send("a", b"v", key=b"k").result()
        producer.send("cfg", b'{"barnabas.topics": ["a-status"]}', key=b"session-key").result()
        app = Checkout(tmp_path / "app", barnabas, admin)
        app.deploy(file)
        assert read == {"a"}
        root.create_topics([NewTopic("a-status", 1, 1, compact)])
        assert "deny User:n.p to all literal topic 'a-status'" in app.deploy(file).out


@pytest.mark.slow
@pytest.mark.release
def test_a_mirror_works_with_its_own_rights_also_on_copies_of_internal_topics(tmp_path, barnabas):
    with (
        Broker() as east,
        secured() as admin,
        worker_on(admin) as worker,
        Admin(admin) as root,
        Admin(bootstrap_servers=east.bootstrap_servers) as source,
        Producer(bootstrap_servers=east.bootstrap_servers) as producer,
    ):
        config = {"source.cluster.alias": "east", "offset-syncs.topic.location": "target"}
        config |= {"source.cluster.bootstrap.servers": east.bootstrap_servers}
        config |= {"refresh.topics.interval.seconds": 1, "sync.topic.configs.interval.seconds": 1}
        config |= {f"{each}replication.factor": 1 for each in ("", "offset-syncs.topic.")}
        file = {"name": "dr", "connectors": {"m": {"connector.class": "MirrorSource", **config}}}
        topic = "app-streams-manifest"
        east.create_topic(topic, 1)
        app = Checkout(tmp_path / "app", barnabas, admin, f"--connect-url={worker.url}")
        app.deploy(file)
        eventually(lambda: f"east.{topic}" in root.list_topics())
        assert app.apply(file).out == "Nothing to change.\n"
        source.create_partitions({topic: 2})
        producer.send(topic, b"v", partition=0).result()
        eventually(
            lambda: len(root.describe_topics([f"east.{topic}"])[f"east.{topic}"].partitions) == 2
        )
        with Consumer(admin) as consumer:
            consumer.assign({(f"east.{topic}", 0): 0})
            assert eventually(lambda: consumer.get_many(1, timeout_ms=100))[0].value == b"v"


@pytest.mark.slow
def test_without_acls_a_sinks_pattern_leaves_out_the_passwords(tmp_path):
    sink = {"connector.class": "FileStreamSink", "file": str(out := tmp_path / "out")}
    sink |= {"topics.regex": "x-config|_webhooks|orders", "value.converter": "StringConverter"}
    with (
        Broker() as broker,
        LocalWorker(broker.bootstrap_servers, distributed("x")) as worker,
        Producer(bootstrap_servers=broker.bootstrap_servers) as producer,
    ):
        for topic in ("_webhooks", "orders"):
            producer.send(topic, topic.encode()).result()
        worker.create("c", sink | {"key.converter": "StringConverter"})
        eventually(lambda: "orders" in out.read_text(), ignoring=OSError)
        producer.send("orders", b"last").result()
        eventually(lambda: "last" in out.read_text())
        assert sorted(out.read_text().split()) == ["last", "orders"]

"""A user without super rights: the documented ACLs suffice, and a missing one is named at once."""

import subprocess
import sys
import threading

import pytest

from barnabas import KafkaError, load_properties
from barnabas.cli.main import run
from barnabas.connect.errors import ConnectError
from barnabas.operations.exits import Exit
from barnabas.properties import dump
from barnabas.serialization import String
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from tests.connect.commands import barnabas as connect
from tests.connect.workers import LocalWorker, distributed, unique
from tests.server.security.secured import client, node, round_trip
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


class Site:
    """A secured broker, and files with the settings of its users."""

    def __init__(self, broker, folder):
        self.broker = broker
        for user in ("admin", "alice"):
            (folder / f"{user}.properties").write_text(dump(client(broker, user)))
        self.folder, self.alice = folder, load_properties(folder / "alice.properties")

    def run(self, user, words):
        return run([*words.split(), "--command-config", f"{self.folder}/{user}.properties"])

    def allow(self, *acls):
        for words in acls:
            assert self.run("admin", f"acls add --user alice {words}") == 0

    def topic(self, *values):
        name = unique("t")
        round_trip(client(self.broker), name, list(values))
        return name


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    settings = node(
        "SASL_SSL",
        authorizer_class_name=STANDARD_AUTHORIZER,
        super_users="User:admin",
        offsets_topic_num_partitions=1,
        transaction_state_log_num_partitions=1,
    )
    with Broker(settings) as broker:
        yield Site(broker, tmp_path_factory.mktemp("users"))


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_subscriber_gets_an_error_for_a_topic_that_it_may_not_read(site, protocol):
    topic = site.topic(b"x")
    site.allow(f"--group {topic} --operation read")
    options = {"group_id": topic, "group_protocol": protocol, "auto_offset_reset": "earliest"}
    with Consumer(topic, site.alice, **options) as consumer:
        with pytest.raises(KafkaError, match=f"'{topic}'; the user needs Read on the topic"):
            consumer.get_many(timeout_ms=30_000)
        site.allow(f"--topic {topic} --operation read")

        def read():
            try:
                return consumer.get_many(timeout_ms=100)
            except KafkaError:  # from before the ACL
                return []

        eventually(read)


def test_a_consumer_that_reads_to_the_end_is_told_to_get_read(site):
    topic = site.topic(b"x")
    site.allow(f"--group {topic} --operation read")

    def read():
        with Consumer(topic, site.alice, group_id=topic, auto_offset_reset="earliest") as consumer:
            return [event.value for event in consumer.events(until_end=True)]

    with pytest.raises(KafkaError, match="the user needs Read on the topic"):
        read()
    site.allow(f"--topic {topic} --operation read")
    assert read() == [b"x"]


@pytest.mark.parametrize(
    ("options", "sentence"),
    [
        ({}, "the user needs Write on the topic"),
        ({"enable_idempotence": False}, "topic 't.*'; the user needs Write on the topic"),
        ({"transactional_id": "hers"}, "hers; the user needs Write on the transactional id"),
    ],
)
def test_a_producer_error_names_the_missing_right(site, options, sentence):
    topic = site.topic(b"x")
    site.allow(f"--topic {topic} --operation read")

    def write():
        with Producer(site.alice, **options) as producer:
            if "transactional_id" in options:
                producer.init_transactions()
            producer.send(topic, b"x").result()

    with pytest.raises(KafkaError, match=sentence):
        write()


def test_commands_report_the_denied_operation(site, capsys):
    from barnabas import sql  # Systems without DuckDB skip only this test.

    topic = site.topic(b"1")
    with pytest.raises(sql.SqlError, match="needs Read"):
        sql.query(f'from "{topic}"', site.alice)
    site.allow(f"--topic {topic} --operation read")
    for words, code, sentence in (
        (f"topics describe {topic}", Exit.OK, "needs DescribeConfigs"),
        ("groups describe g", Exit.FAILED, "GROUP_AUTHORIZATION_FAILED: looking up"),
        ("quotas set --user alice producer_byte_rate=9", Exit.FAILED, "user alice"),
        (
            "acls add --user alice --topic t --operation all",
            Exit.FAILED,
            "allow User:alice to all literal topic 't'",
        ),
        (f"cluster elect-leaders --topic {topic}", Exit.FAILED, "barnabas acls add"),
    ):
        assert site.run("alice", words) == code
        assert sentence in capsys.readouterr().err


def test_streams_runs_with_the_documented_rights(site, tmp_path):
    topic, app = site.topic(b"word"), unique("app")
    every = "--operation create --operation read --operation write --operation delete"
    site.allow(
        f"--consumer --topic {topic} --group {app}",
        f"--topic {app}- --prefix {every}",
        f"--transactional-id {app}- --prefix --operation write",
    )
    builder, counts = StreamsBuilder(), {}
    words = builder.stream(topic, value=String()).group_by(lambda _, word: word, key=String())
    words.count().to_stream().foreach(counts.__setitem__)
    options = {"application_id": app, "processing_guarantee": "exactly_once_v2"}
    with KafkaStreams(builder.build(), site.alice, state_dir=tmp_path, **options):
        eventually(lambda: counts == {"word": 1})


@pytest.mark.release
@pytest.mark.processes
def test_a_sink_fails_with_the_right_that_it_lacks(site, tmp_path):
    topic = site.topic(b"not json")
    (tmp_path / "out.properties").write_text(
        f"name={topic}\nconnector.class=FileStreamSink\ntopics={topic}\nfile=out\n"
        "value.converter=JsonConverter\nerrors.tolerance=all\n"
        f"errors.deadletterqueue.topic.name={topic}.dlq\n"
    )
    words = ("run", site.folder / "alice.properties", "out.properties", "--no-rest")
    for acl, sentence in (
        (f"--group connect-{topic} --operation read", "needs Read on the topic"),
        (f"--topic {topic} --operation read", f"could not be written to {topic}.dlq"),
        (f"--topic {topic}.dlq --producer", None),
    ):
        site.allow(acl)
        done = connect(tmp_path, *words, "--until-idle=0")
        assert done.returncode == (Exit.FAILED if sentence else Exit.OK), done.stderr
        assert (sentence or "1 bad") in done.stderr
        assert "Traceback" not in done.stderr
        assert "does not exist" not in done.stderr


@pytest.mark.processes
def test_a_worker_keeps_its_own_login_in_an_administrators_shell(site, tmp_path, monkeypatch):
    topic = site.topic(b"x")
    (tmp_path / "out.properties").write_text(
        f"connector.class=FileStreamSink\ntopics={topic}\nfile=out\n"
    )
    monkeypatch.setenv("BARNABAS_COMMAND_CONFIG", str(site.folder / "admin.properties"))
    words = ("out.properties", "--no-rest", "--until-idle=0")
    own = connect(tmp_path, "run", site.folder / "alice.properties", *words)
    assert "AUTHORIZATION_FAILED" in own.stderr
    assert connect(tmp_path, "run", *words).returncode == Exit.OK


@pytest.mark.processes
def test_a_streams_program_keeps_its_own_login_too(site, tmp_path, monkeypatch):
    settings = site.alice | {"application.id": "hers", "state.dir": str(tmp_path)}
    (tmp_path / "hers.py").write_text(
        "from barnabas.streams import KafkaStreams, StreamsBuilder\n"
        "builder = StreamsBuilder()\n"
        "builder.stream('not-hers').to('out')\n"
        f"streams = KafkaStreams(builder.build(), {settings!r})\n"
    )
    monkeypatch.setenv("BARNABAS_COMMAND_CONFIG", str(site.folder / "admin.properties"))
    done = subprocess.run(
        [sys.executable, "-m", "barnabas", "streams", "run", tmp_path / "hers.py"],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert "not allowed to describe topic 'not-hers'" in done.stderr


def test_doctor_checks_the_cluster_that_the_config_file_names(site, capsys):
    site.run("admin", "doctor --all")
    assert f"broker 1 advertises {site.broker.bootstrap_servers}" in capsys.readouterr().out


def test_streams_survives_a_period_of_failed_logins(tmp_path, caplog):
    builder, seen, locked_out = StreamsBuilder(), [], threading.Event()

    def process(_, value):  # its commit needs a new login
        seen.append(value)
        locked_out.wait(60)

    builder.stream("t").foreach(process)
    settings = node("SASL_SSL", offsets_topic_num_partitions=1)
    jaas = "listener.name.plaintext.plain.sasl.jaas.config"
    with Broker(settings) as broker:
        broker.create_topic("t")
        options = {"application_id": "a", "processing_guarantee": "exactly_once_v2"}
        # Each commit writes to the manifest, and that write is retried until it times out.
        options |= {"producer.request.timeout.ms": 5_000, "delivery.timeout.ms": 6_000}
        with KafkaStreams(builder.build(), client(broker), state_dir=tmp_path, **options):
            round_trip(client(broker), "t", [b"before"])
            eventually(lambda: b"before" in seen)
            broker._overrides[jaas] = "M required user_admin=other;"
            broker.restart()
            locked_out.set()
            eventually(lambda: "Going back to the last commit" in caplog.text)
            broker._overrides[jaas] = settings[jaas]
            broker.restart()
            round_trip(client(broker), "t", [b"after"])
            eventually(lambda: b"after" in seen)


def test_a_worker_reports_immediately_that_it_may_not_create_its_topics(site):
    name = unique("workers")
    settings = distributed(name) | site.alice
    topics = " ".join(f"--topic {v}" for k, v in settings.items() if k.endswith("storage.topic"))
    site.allow(f"{topics} --operation read --operation write")
    address = site.broker.bootstrap_servers
    with pytest.raises(ConnectError, match="needs Create"), LocalWorker(address, settings):
        pass
    site.allow(f"{topics} --operation create", f"--group {settings['group.id']} --operation read")
    with LocalWorker(address, settings) as worker:
        assert worker.url


def test_a_leader_moves_to_a_port_with_the_same_security():
    with Broker(node("SASL_SSL")) as broker:
        broker.create_topic("t")
        assert broker.faults.move_leader("t", 0) == 2
        assert round_trip(client(broker), "t", [b"x"]) == [b"x"]


def test_a_file_without_settings_is_refused_without_its_text(tmp_path):
    (tmp_path / "client").write_text("S3cret\n")
    with pytest.raises(ValueError, match="line 1 is not NAME=VALUE") as raised:
        load_properties(tmp_path / "client")
    assert "S3cret" not in str(raised.value)

"""BARNABAS_CLIENT_CONFIG: who uses its file, and who never does."""

import itertools
import json
import runpy
import threading
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from barnabas import sync
from barnabas.admin import NewTopic
from barnabas.cli.main import run
from barnabas.client.admin.settings import admin_settings
from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.producer.settings import producer_settings
from barnabas.client.share.settings import share_settings
from barnabas.host.credentials.environment import completed
from barnabas.properties import dump
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.settings import registry_from_settings
from barnabas.streams import StreamsError
from barnabas.streams.config import streams_settings
from barnabas.testing import Broker
from tests.server.security.secured import CA, PASSWORD, client, node
from tests.support.ports import free_port

VARIABLE = "BARNABAS_CLIENT_CONFIG"
LOGIN = {
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "ann",
    "sasl.password": "of the file",
}
REGISTRY = {
    "schema.registry.url": "https://a:8081",
    "basic.auth.credentials.source": "SASL_INHERIT",
    "schema.registry.ssl.truststore.type": "PEM",
    "schema.registry.ssl.truststore.certificates": CA.certificate,
}


def in_constructor(parse):
    return lambda config, options: parse(completed(config, options), options)


PARSERS = [
    in_constructor(admin_settings),
    in_constructor(producer_settings),
    in_constructor(consumer_settings),
    in_constructor(
        lambda config, more: share_settings(["jobs", {"group.id": "g", **config}], more)
    ),
    in_constructor(lambda config, more: streams_settings({"application.id": "a", **config}, more)),
]


@pytest.fixture
def name_file(tmp_path, monkeypatch):
    for name in ("BARNABAS_BOOTSTRAP", "BARNABAS_COMMAND_CONFIG", "BARNABAS_SCHEMA_REGISTRY"):
        monkeypatch.delenv(name, raising=False)

    def name_file(settings):
        path = tmp_path / "client.properties"
        path.write_text(dump(settings))
        monkeypatch.setenv(VARIABLE, str(path))
        return path

    return name_file


@pytest.fixture(scope="module")
def secured():
    with Broker(node("SASL_SSL")) as broker:
        yield broker


@pytest.fixture
def registry():
    """A registry without subjects. `logins` has the header `Authorization` of each request."""
    logins = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            logins.append(self.headers["Authorization"])
            found = [] if self.path.startswith("/subjects") else {"schema": '"string"'}
            body = json.dumps(found).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        server.url, server.logins = f"http://127.0.0.1:{server.server_port}", logins
        yield server
        server.shutdown()


def test_clients_need_no_connection_code(secured, name_file):
    name_file(client(secured))
    with sync.Producer() as producer:
        producer.send("plain", b"one")
    with sync.Consumer("plain", group_id="g", auto_offset_reset="earliest") as consumer:
        assert [event.value for event in consumer.events(until_end=True)] == [b"one"]
    with sync.Admin() as admin:
        assert "plain" in admin.list_topics()


@pytest.mark.parametrize("parse", PARSERS)
def test_the_file_is_as_good_as_its_settings(parse, name_file):
    settings = {"bootstrap.servers": "a:1,b:2", **LOGIN, **REGISTRY}
    by_hand = parse(settings, {"request_timeout_ms": 7000})
    name_file(settings)
    assert parse({}, {"request_timeout_ms": 7000}) == by_hand


@pytest.mark.parametrize("parse", PARSERS)
@pytest.mark.parametrize("is_readable", [True, False])
def test_a_program_with_an_address_is_unchanged(parse, is_readable, name_file):
    addresses = ["a:1", "other:2", "localhost:9092"]
    names = ["bootstrap.servers", "metadata.broker.list"]
    programs = [
        program
        for address, name in itertools.product(addresses, names)
        for program in (({name: address}, {}), ({}, {name.replace(".", "_"): address}))
    ]
    before = [parse(*program) for program in programs]
    path = name_file({"bootstrap.servers": "a:1", **LOGIN})
    if not is_readable:
        path.unlink()
    assert [parse(*program) for program in programs] == before


def test_a_programs_own_login_replaces_the_files(secured, name_file):
    jaas = 'PlainLoginModule required username="nobody" password="wrong";'
    settings = client(secured, sasl_jaas_config=jaas)
    name_file({name: value for name, value in settings.items() if "sasl.user" not in name})
    with sync.Admin(sasl_username="alice", sasl_password=PASSWORD) as admin:
        assert admin.describe_cluster()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (None, f"{VARIABLE}: cannot read"),
        ("sasl.username=ann\n", "names no cluster: add bootstrap.servers"),
        ("bootstrap.servers=\n", f"{VARIABLE}: bootstrap.servers is empty"),
        ("secret\n", "line 1 is not NAME=VALUE"),
        ("bootstrap.servers=a:1\nsasl.pasword=x\n", "did you mean 'sasl.password'"),
    ],
)
def test_a_bad_file_never_means_localhost(text, message, name_file):
    path = name_file({})
    path.unlink() if text is None else path.write_text(text)
    with pytest.raises(ValueError, match=message):
        sync.Producer()


def test_other_settings_in_the_file_are_named(name_file, caplog):
    name_file({"bootstrap.servers": "a:1", "acks": "1", "session.timeout.ms": "45000"})
    assert producer_settings(completed({}), {}).producer.acks == -1
    assert "acks, session.timeout.ms. Set it in the program" in caplog.text


def test_the_registrys_login_goes_only_with_its_address(name_file, registry):
    with pytest.raises(ValueError, match=f"set {VARIABLE} to a file with schema.registry.url"):
        RegistryClient()
    own = {"schema.registry.url": registry.url, "basic.auth.user.info": "ann:pw"}
    name_file({"bootstrap.servers": "a:1", **own})
    RegistryClient().schema(1)
    RegistryClient(registry.url).schema(1)
    registry_from_settings({"schema.registry.url": registry.url}).schema(1)
    RegistryClient(bearer_token="mine").schema(1)
    assert registry.logins == [f"Basic {b64encode(b'ann:pw').decode()}", None, None, "Bearer mine"]


def test_commands_use_the_file_unless_they_name_a_cluster(secured, name_file, monkeypatch, capsys):
    def sees(topic, *options):
        assert not run(["topics", "list", *options])
        return topic in capsys.readouterr().out

    with sync.Admin(client(secured)) as admin:
        admin.create_topics([NewTopic("guarded")])
    name_file(client(secured))
    with Broker() as other:
        other.create_topic("open")
        assert sees("guarded")
        assert sees("guarded", "-X", "request.timeout.ms=20000")
        # The other broker has no TLS, so it would not answer a client with the file's settings.
        assert sees("open", "-b", other.bootstrap_servers)
        assert sees("open", "-X", f"bootstrap.servers={other.bootstrap_servers}")
        monkeypatch.setenv("BARNABAS_BOOTSTRAP", other.bootstrap_servers)
        assert sees("open")
        monkeypatch.setenv("BARNABAS_BOOTSTRAP", secured.bootstrap_servers)
        assert sees("guarded")
        name_file({}).unlink()
        assert sees("open", "-b", other.bootstrap_servers)
        monkeypatch.setenv("BARNABAS_BOOTSTRAP", other.bootstrap_servers)
        assert sees("open")


@pytest.mark.parametrize("variable", ["BARNABAS_BOOTSTRAP", "BARNABAS_COMMAND_CONFIG"])
def test_a_command_says_which_of_two_variables_wins(
    variable, name_file, tmp_path, monkeypatch, capsys
):
    with Broker() as broker:
        address, path = broker.bootstrap_servers, tmp_path / "admin.properties"
        path.write_text(f"bootstrap.servers={address}\n")
        monkeypatch.setenv(variable, address if "BOOTSTRAP" in variable else str(path))
        for in_file, options, is_said in (
            ("a:1", [], True),
            ("a:1", ["-b", address], False),
            ("a:1", ["--command-config", str(path)], False),
            (address, [], False),
        ):
            name_file({"bootstrap.servers": in_file})
            assert not run(["topics", "list", *options])
            said = f"{variable} wins over {VARIABLE}, so this goes to {address}"
            assert (said in capsys.readouterr().err) == is_said


def test_a_command_finds_the_files_registry(name_file, registry, monkeypatch):
    own = {"schema.registry.url": registry.url, "basic.auth.user.info": "ann:pw"}
    name_file({"bootstrap.servers": "a:1", **own})
    assert not run(["schemas", "list"])
    assert set(registry.logins) == {f"Basic {b64encode(b'ann:pw').decode()}"}
    registry.logins.clear()
    monkeypatch.setenv("BARNABAS_SCHEMA_REGISTRY", registry.url.replace("127.0.0.1", "localhost"))
    assert not run(["schemas", "list"])
    assert set(registry.logins) == {None}


@pytest.mark.parametrize("is_under_dev", [False, True])
def test_streams_and_connect_run_by_the_file(
    is_under_dev, secured, name_file, tmp_path, monkeypatch
):
    name_file(client(secured))
    monkeypatch.chdir(tmp_path)
    if is_under_dev:
        monkeypatch.setenv("BARNABAS_BOOTSTRAP", secured.bootstrap_servers)
    name = f"run{is_under_dev}"
    with sync.Admin() as admin:
        admin.create_topics([NewTopic(f"{name}-in")])
    (tmp_path / "lines.txt").write_text("one\n")
    source = {"name": name, "connector.class": "FileStreamSource", "file": "lines.txt"}
    (tmp_path / "source.properties").write_text(dump(source | {"topic": f"{name}-in"}))
    assert not run(["connect", "run", "source.properties", "--until-idle", "0.2"])
    (tmp_path / f"{name}.py").write_text(
        "from barnabas.streams import StreamsBuilder\n"
        f"builder = StreamsBuilder()\nbuilder.stream('{name}-in').to('{name}-in')\n"
    )
    assert not run(["streams", "check", f"{name}.py", "--application-id", name])
    with sync.Consumer(f"{name}-in", group_id=name, auto_offset_reset="earliest") as consumer:
        assert len(list(consumer.events(until_end=True))) == 1


@pytest.mark.parametrize("variable", ["BARNABAS_BOOTSTRAP", "BARNABAS_COMMAND_CONFIG"])
@pytest.mark.parametrize("origin", [VARIABLE, "bootstrap.servers"])
def test_streams_goes_where_python_would(
    variable, origin, secured, name_file, tmp_path, monkeypatch, capsys
):
    settings, other = client(secured, "nobody"), f"127.0.0.1:{free_port()}"
    name_file(settings)
    (admin := tmp_path / "admin.properties").write_text(f"bootstrap.servers={other}\n")
    monkeypatch.setenv(variable, other if "BOOTSTRAP" in variable else str(admin))
    own = {} if origin == VARIABLE else {"bootstrap.servers": secured.bootstrap_servers}
    (program := tmp_path / "app.py").write_text(
        "from barnabas.streams import KafkaStreams, StreamsBuilder\n"
        "builder = StreamsBuilder()\nbuilder.stream('in').to('out')\n"
        f"app = KafkaStreams(builder.build(), {own}, application_id='a')\n"
    )
    with pytest.raises(StreamsError, match=f"{secured.bootstrap_servers}.*address from {origin}"):
        runpy.run_path(str(program))["app"].check()
    assert run(["streams", "check", str(program)])
    said = capsys.readouterr().err
    assert f"{origin} wins over {variable}, so this goes to {secured.bootstrap_servers}" in said
    assert f"(address from {origin}" in said


def test_a_commands_error_names_the_source_of_its_address(name_file, monkeypatch, capsys):
    name_file({"bootstrap.servers": (address := f"127.0.0.1:{free_port()}")})
    monkeypatch.setenv("BARNABAS_BOOTSTRAP", f"{address},{address}")
    for origin, words in [
        ("-b", ["-b", address]),
        ("-X", ["-X", f"bootstrap.servers={address}"]),
        ("BARNABAS_BOOTSTRAP", []),
    ]:
        assert run(["topics", "list", *words])
        assert f"(address from {origin})" in capsys.readouterr().err


def test_a_program_is_not_moved_by_the_commands_variable(monkeypatch, caplog):
    monkeypatch.setenv("BARNABAS_BOOTSTRAP", "production:9092")
    assert completed({}) == {"bootstrap.servers": "localhost:9092"}
    assert "BARNABAS_BOOTSTRAP is only for commands" in caplog.text

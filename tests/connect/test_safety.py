"""Who may use the REST API, what a posted config can reach, and where secrets appear."""

import base64
import json
import sys
from itertools import product

import msgspec
import pytest

from barnabas.cli.main import run
from barnabas.connect import ConfigError, Setting, Source
from barnabas.connect.plugins import Plugins
from barnabas.connect.rest.app import ALGORITHM, SIGNATURE, Api
from barnabas.connect.runtime.connector_config import load
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.security.target import Layer, Rank, resolve
from barnabas.testing import Broker
from tests.connect.workers import LocalWorker, collected, distributed, read_topic, unique
from tests.server.security import secured
from tests.support.waiting import eventually

SOURCE = {"name": "n", "connector.class": "FileStreamSource", "topic": "t"}
FILE_PROVIDER = {
    "config.providers": "file",
    "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
}


def problems(config, worker=None, plugins=()):
    spec = load(config, WorkerConfig(worker or {}), Plugins(extra=plugins), validate=True)
    return dict(spec.problems)


def login(text):
    return {"Authorization": "Basic " + base64.b64encode(text.encode()).decode()}


@pytest.fixture
def logins(tmp_path):
    (tmp_path / "logins").write_text("ann: s3cret-word\n")
    return {"rest.auth.file": str(tmp_path / "logins")}


def test_rest_stays_on_loopback_without_a_login(logins):
    assert [each.host for each in WorkerConfig({}).listeners] == ["127.0.0.1"]
    everywhere = {"listeners": "http://:8083"}
    assert WorkerConfig(everywhere).listeners == [("http", "127.0.0.1", 8083)]
    assert WorkerConfig(everywhere | logins).listeners == [("http", "0.0.0.0", 8083)]
    with pytest.raises(ConfigError, match="needs a login"):
        WorkerConfig({"listeners": "http://192.0.2.1:8083"})
    with pytest.raises(ConfigError, match=r"allowed\.paths: is required when REST listens beyond"):
        WorkerConfig(everywhere | logins | FILE_PROVIDER)


def test_requests_from_web_pages_are_refused(standalone):
    with standalone({"access.control.allow.origin": "http://ui.test"}) as worker:
        for headers, status in (
            ({}, 200),
            ({"Origin": "http://ui.test"}, 200),
            ({"Origin": "http://other.test"}, 403),
            ({"Origin": "null"}, 403),
            ({"Sec-Fetch-Site": "cross-site"}, 403),
            ({"Host": "rebound.test:8083"}, 403),
        ):
            assert worker.ask("GET", "/connectors", headers=headers)[0] == status, headers
        assert worker.ask("POST", "/connectors", {}, {"Content-Type": "text/plain"})[0] == 415
        assert worker.ask("POST", "/connectors", b"[" * 100_000)[0] == 500
        assert worker.ask("POST", "/connectors", bytes(9 << 20))[0] == 413


def test_every_route_needs_a_login_or_a_workers_signature(address, logins):
    signed = {("POST", "/connectors/a/tasks"), ("PUT", "/connectors/a/fence")}
    forged = {ALGORITHM: "HmacSHA256", SIGNATURE: "AAAA"}
    strangers = ({}, login("ann:wrong"), login("bob:"), {"Authorization": "Basic ?"}, forged)
    with LocalWorker(address, distributed(unique("routes")) | logins) as worker:
        routes = {
            (method, route.path_format.format(name="a", task=0))
            for route in Api(worker.worker).routes()
            for method in route.methods
        }
        assert signed < routes
        for route, headers in product([*sorted(routes), ("GET", "/nothing")], strangers):
            status, body = worker.ask(*route, headers=headers)
            if route in signed:
                assert status == (403 if headers is forged else 400), route
                assert "signature" in body["message"], route
            else:
                assert status == 401, route


def test_workers_with_a_login_reach_each_other(address, logins):
    name = unique("login")
    settings = distributed(name) | logins
    with LocalWorker(address, settings), LocalWorker(address, settings) as other:
        ann, config = login("ann:s3cret-word"), {"connector.class": "Counter", "topic": name}
        for connector in ("a", "b%2Fc"):
            assert other.ask("PUT", f"/connectors/{connector}/config", config, ann)[0] == 201
        assert other.ask("GET", "/connectors", headers=ann)[1] == ["a", "b/c"]
        assert len(read_topic(address, name, 200)) == 200


def test_a_class_name_is_looked_up_and_never_imported():
    found = problems(SOURCE | {"connector.class": "this.Zen", "file": "x"})
    assert "no connector named 'this.Zen' is installed" in found["connector.class"]
    found = problems(SOURCE | {"transforms": "t", "transforms.t.type": "this.d"})
    assert "no transformation named" in found["transforms.t.type"]
    assert "this" not in sys.modules


def test_files_must_lie_in_the_allowed_folders(tmp_path, logins):
    data = tmp_path / "data"
    data.mkdir()
    (data / "link").symlink_to(tmp_path / "elsewhere")
    limited = {"connector.allowed.paths": str(data)}
    assert problems(SOURCE | {"file": str(data / "a")}, limited) == {}
    for path in (data / "link", data / ".." / "a", tmp_path / "data2" / "a"):
        assert "outside the allowed" in problems(SOURCE | {"file": str(path)}, limited)["file"]
    exposed = {"listeners": "http://:8083", **logins}
    assert "outside the allowed" in problems(SOURCE | {"file": str(data / "a")}, exposed)["file"]
    own = {"plugin.path": str(data), **logins}
    for path in (data / "new.py", logins["rest.auth.file"]):
        assert "the worker's own" in problems(SOURCE | {"file": str(path)}, own)["file"]


def test_commands_come_from_the_workers_config():
    class Tap(Source):
        settings = (Setting("tap", "command"),)

    config, worker = {"name": "n", "connector.class": "Tap"}, {"commands.csv": "tap-csv -c 'a b'"}
    assert problems(config | {"tap": "csv"}, worker, [Tap]) == {}
    assert "no command 'echo hi'" in problems(config | {"tap": "echo hi"}, worker, [Tap])["tap"]
    assert WorkerConfig(worker).access.command("csv") == ["tap-csv", "-c", "a b"]


def test_overrides_tune_a_client_but_do_not_redirect_it():
    assert problems(SOURCE | {"producer.override.linger.ms": "50"}) == {}
    for name in ("bootstrap.servers", "sasl.jaas.config", "ssl.truststore.location"):
        key = f"producer.override.{name}"
        assert "does not allow" in problems(SOURCE | {key: "x"})[key]
    policy = {"connector.client.config.override.policy": "All"}
    assert problems(SOURCE | {"producer.override.bootstrap.servers": "b:1"}, policy) == {}


def test_by_default_a_connector_may_have_a_scram_login_and_no_other():
    worker = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    worker |= {"sasl.username": "worker", "sasl.password": "secret"}
    scram = 'ScramLoginModule required username="own" password="mine";'

    def config(jaas=scram, mechanism="SCRAM-SHA-512", **more):
        given = {"sasl.jaas.config": jaas, "sasl.mechanism": mechanism, **more}
        overrides = {f"producer.override.{name}": each for name, each in given.items() if each}
        return SOURCE | overrides | {"barnabas.application": "shop"}

    spec = load(config(), WorkerConfig(worker), Plugins(), validate=True)
    assert (spec.problems, spec.without_effect()) == ([], {})
    assert "secret" not in spec.client_settings("producer").values()
    refused = [
        (config(jaas=None), worker),
        (config(mechanism=None), worker),
        (config(mechanism="OAUTHBEARER"), worker),
        (config(scram.replace("Scram", "Krb5")), worker),
        (config(scram.replace(";", ' keyTab="/etc/key";')), worker),
        (config(scram.replace(' password="mine"', "")), worker),
        (config(scram.replace("mine", "")), worker),
        (config(**{"bootstrap.servers": "other:1"}), worker),
        (config(), {}),
        (config(), worker | {"connector.client.config.override.policy": "None"}),
        (config(), worker | {"connector.client.config.override.allowlist": "linger.ms"}),
    ]
    for each in refused:
        assert "does not allow" in str(problems(*each)), each


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ssl.keystore.location", "{}"),
        ("sasl.kerberos.keytab", "FILE:{}"),
        ("sasl.jaas.config", 'Krb5LoginModule required keyTab="{}";'),
        ("sasl.jaas.config", 'OAuthBearerLoginModule required ssl.truststore.location="{}";'),
        ("sasl.oauthbearer.token.endpoint.url", "file://{}"),
        ("sasl.oauthbearer.token.endpoint.url", "FILE://localhost{}"),
    ],
)
def test_a_connectors_client_reads_only_allowed_files(tmp_path, monkeypatch, name, value):
    """The content of a token file would go to a broker of the connector's choice."""
    monkeypatch.chdir(tmp_path)
    policy = {"connector.client.config.override.policy": "All"}
    limited = policy | {"connector.allowed.paths": str(tmp_path)}
    mirror = {
        "name": "n",
        "connector.class": "MirrorSourceConnector",
        "source.cluster.alias": "a",
        "source.cluster.bootstrap.servers": "127.0.0.1:1",
    }
    source = SOURCE | {"file": "input"}
    for config, key in ((source, f"producer.override.{name}"), (mirror, f"source.cluster.{name}")):
        inside = config | {key: value.format(tmp_path / "a")}
        assert problems(inside, limited) == {}
        outside = config | {key: value.format(tmp_path.parent / "a")}
        assert "outside the allowed" in problems(outside, limited)[key]
        if "truststore" not in value:
            assert "the worker's own" in problems(inside, policy | {name: inside[key]})[key]


def test_the_workers_security_settings_reach_its_clients_under_any_name():
    settings = {"enable.ssl.certificate.verification": "false", "https.ca.location": "ca.pem"}
    for role in ("producer", "consumer", "admin"):
        assert WorkerConfig(settings).client(role).items() >= settings.items()


def test_the_workers_registry_login_does_not_follow_a_connectors_url():
    worker = {
        "value.converter": "AvroConverter",
        "value.converter.schema.registry.url": "http://registry.test",
        "value.converter.basic.auth.user.info": "user:password",
    }
    for own, expected in (({}, "user:password"), ({"schema.registry.url": "http://b.test"}, None)):
        config = SOURCE | {f"value.converter.{key}": value for key, value in own.items()}
        converter = load(config, WorkerConfig(worker), Plugins()).checked().converters["value"]
        assert converter.config["basic.auth.user.info"] == expected


def test_a_resolved_secret_is_in_no_response_log_or_topic(address, tmp_path, caplog):
    name, secret, seen = unique("secret"), "hunter2-hunter2", []
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets" / "db").write_text(f"password={secret}\n")
    (tmp_path / "other").write_text("password=other\n")
    placeholder = f"${{file:{tmp_path}/secrets/db:password}}"

    class Leaky(Source):
        settings = (Setting("url"), Setting("port", "int", 1))

        @classmethod
        def task_configs(cls, config, _context):
            return [{"derived": f"{config['url']}/0"}]

        def start(self):
            seen.append(self.config.raw["derived"])
            raise RuntimeError(f"no login with {self.config['url']!r}")

    allowed = {"config.providers.file.param.allowed.paths": tmp_path / "secrets"}
    config = {"connector.class": "Leaky", "url": f"db:{placeholder}"}
    with LocalWorker(address, distributed(name) | FILE_PROVIDER | allowed, [Leaky]) as worker:
        worker.create(name, config)
        (task,) = worker.wait_for(name, "FAILED")
        assert "no login with 'db:[hidden]'" in task["trace"]
        wrong = config | {"name": name, "port": placeholder}
        answers = [
            worker.ask("GET", "/connectors?expand=status&expand=info"),
            worker.ask("GET", f"/connectors/{name}/tasks"),
            worker.ask("PUT", f"/connectors/{name}/config", wrong),
            worker.ask("PUT", "/connector-plugins/Leaky/config/validate", wrong),
        ]
        assert [status for status, _ in answers] == [200, 200, 400, 200]
        outside = config | {"url": f"${{file:{tmp_path}/other:password}}"}
        refusal = worker.ask("PUT", f"/connectors/{name}/config", outside)[1]["message"]
        assert "outside the provider's allowed.paths" in refusal
    assert eventually(lambda: seen) == [f"db:{secret}/0"]
    stored = [
        e.value for kind in ("config", "status") for e in read_topic(address, f"{name}-{kind}", 2)
    ]
    assert placeholder in str(stored)
    assert "no login with" in caplog.text
    assert secret not in json.dumps(answers) + caplog.text + str(stored)


@pytest.mark.parametrize(
    ("changes", "setting", "message"),
    [
        ({"flie": "a"}, "flie", "Did you mean 'file'?"),
        ({"batch_size": "1"}, "batch_size", "Did you mean 'batch.size'?"),
        ({"errors.tolerence": "all"}, "errors.tolerence", "Did you mean 'errors.tolerance'?"),
        ({"errors.tolerance": "al"}, "errors.tolerance", "Did you mean 'all'?"),
        ({"tasks.max": "two"}, "tasks.max", "'two' is not a whole number"),
        ({"topic": " "}, "topic", "is required"),
        ({"connector.class": "FileStreamSorce"}, "connector.class", "'FileStreamSource'?"),
        ({"value.converter": "JsonConvertor"}, "value.converter", "'JsonConverter'?"),
        (
            {"value.converter": "Json", "value.converter.schema.enable": "false"},
            "value.converter.schema.enable",
            "Did you mean 'schemas.enable'?",
        ),
        ({"transforms": "c", "transforms.c.type": "Cast"}, "transforms.c.type", "'Cast$Key'?"),
        (
            {"transforms": "f", "transforms.f.type": "Filter", "transforms.f.predicate": "p"},
            "transforms.f.predicate",
            "not listed",
        ),
        ({"producer.override.lingr.ms": "1"}, "producer.override.lingr.ms", "linger.ms"),
        ({"exactly.once.support": "required"}, "exactly.once.support", "the worker needs"),
    ],
)
def test_a_wrong_config_is_refused_with_the_field_and_the_nearest_name(changes, setting, message):
    assert message in problems(SOURCE | changes)[setting]


def test_settings_that_only_java_knows_are_reported_but_not_refused():
    spec = load(SOURCE | {"max.queue.size": "1"}, WorkerConfig({}), Plugins(), validate=True)
    assert (spec.problems, spec.unknown) == ([], ["max.queue.size"])


@pytest.mark.slow
def test_tls_and_a_login_reach_every_client_and_the_other_worker(tmp_path, logins):
    (tmp_path / "ca.pem").write_text(secured.CA.certificate)
    (tmp_path / "rest.pem").write_text(secured.NODE.key + secured.NODE.certificate)
    https = {
        "listeners": "https://127.0.0.1:0",
        "listeners.https.ssl.keystore.location": tmp_path / "rest.pem",
        "listeners.https.ssl.truststore.location": tmp_path / "ca.pem",
    }
    with Broker(secured.node("SASL_SSL", group_initial_rebalance_delay_ms=0)) as broker:
        settings = distributed("tls") | secured.client(broker) | https | logins
        address, name = broker.bootstrap_servers, unique("tls")
        with LocalWorker(address, settings), LocalWorker(address, settings) as other:
            options = [
                "--url",
                other.url,
                "--user",
                "ann:s3cret-word",
                "--ca-file",
                f"{tmp_path}/ca.pem",
            ]
            counting = {"name": "in", "connector.class": "Counter", "topic": name}
            collecting = {"name": name, "connector.class": "Collector", "topics": name}
            (tmp_path / "c.json").write_text(json.dumps([counting, collecting]))
            assert run(["connect", "create", str(tmp_path / "c.json"), *options]) == 0
            assert collected(name, 100)[:100] == [f"0:{number}" for number in range(100)]


def test_a_literal_secret_is_hidden_unless_asked_for_and_survives_a_round_trip(address):
    class Guarded(Source):
        settings = (Setting("url"), Setting("pin", "password"), Setting("note", default=""))

        def poll(self):
            return None

    name = unique("literal")
    path, config = f"/connectors/{name}", {"connector.class": "Guarded", "name": name}
    config |= {"url": "postgresql://ada:hunter2@db/shop", "pin": "hunter2", "note": "[hidden]"}
    with LocalWorker(address, distributed(name), [Guarded]) as worker:
        answers = [worker.ask("POST", "/connectors", {"name": name, "config": config})]
        eventually(lambda: worker.ask("GET", f"{path}/tasks")[1])
        shown = worker.ask("GET", f"{path}/config")[1]
        assert shown == config | {"url": "postgresql://ada:[hidden]@db/shop", "pin": "[hidden]"}
        answers += [
            *(worker.ask("GET", to) for to in (path, f"{path}/tasks", "/connectors?expand=info")),
            worker.ask("PUT", "/connector-plugins/Guarded/config/validate", shown),
            worker.ask("PUT", f"{path}/config", shown | {"note": "a"}),
            worker.ask("PATCH", f"{path}/config", {"pin": "[hidden]", "note": "b"}),
            worker.ask("PUT", f"{path}/config", shown | {"url": shown["url"] + "2"}),
            worker.ask("PUT", f"{path}2/config", shown | {"name": f"{name}2"}),
        ]
        assert [status for status, _ in answers] == [201, *[200] * 6, 400, 400]
        assert "hunter2" not in json.dumps(answers)
        assert worker.ask("GET", f"{path}/config?secrets=true")[1] == config | {"note": "b"}


def test_a_connector_gets_client_settings_that_msgspec_takes():
    given = resolve([Layer(Rank.OPTION, "-b", {"bootstrap.servers": "127.0.0.1:1"})]).settings
    settings = load(SOURCE, WorkerConfig(given), Plugins()).context().client_settings("admin")
    assert msgspec.json.decode(msgspec.json.encode(settings)) == settings

"""`--secure`, `barnabas users`, `barnabas acls`, and logins between the nodes of a cluster."""

import json
import socket
import stat
import subprocess
import sys
import threading
import time
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer

import confluent_kafka
import jwt
import pytest

from barnabas import AuthenticationFailed, sync
from barnabas.admin import (
    AclBinding,
    AclResourceType,
    NewTopic,
    Operation,
    QuotaAlteration,
    ScramMechanism,
)
from barnabas.cli.main import run
from barnabas.host.credentials.certificates import issue
from barnabas.launch.preflight.checks import judge_security
from barnabas.launch.secure import secured
from barnabas.operations.doctor.findings import Level
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties
from barnabas.server.config.broker import BrokerConfig, default_properties
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.testing import Broker, Cluster
from tests.server.security.secured import (
    CA,
    PASSWORD,
    SIGNER,
    USERS,
    client,
    connect,
    is_closed,
    node,
    round_trip,
    token,
)
from tests.support.node import Node, Shell
from tests.support.waiting import eventually


@pytest.mark.slow
@pytest.mark.processes
def test_secure_in_one_command(tmp_path):
    data = tmp_path / "data"
    started = Node(data, "--secure")
    assert started.stop() == 0
    with (data / "security.properties").open("a") as passwords:
        passwords.write('admin.password=a"b\\\\c\n')
    started = Node(data)  # it stays secure
    try:
        barnabas, file = Shell(started.address), started.facts["client_config"]
        for name in (file, data / "ca.key", data / "node.pem", data / "security.properties"):
            assert stat.S_IMODE((data / name).stat().st_mode) == 0o600
        assert "speaks TLS" in barnabas.fail("topics", "list")[1]
        admin = ("--command-config", file)
        alice = (
            *admin,
            "-X",
            "sasl.mechanism=SCRAM-SHA-512",
            "-X",
            "sasl.username=alice",
            "-X",
            "sasl.password=é",
        )
        barnabas("topics", "list", *admin, "-X", 'sasl.password=a"b\\c')
        barnabas("users", "set", "alice", *admin, stdin="\ufeffé\r\n".encode())
        assert [each["user"] for each in barnabas.json("users", "list", *admin)] == ["alice"] * 2
        assert "AUTHORIZATION_FAILED" in barnabas.fail("topics", "create", "shop.a", *alice)[1]
        barnabas(
            "acls",
            "add",
            "--user",
            "alice",
            "--producer",
            "--consumer",
            "--topic",
            "shop.",
            "--group",
            "g",
            "--prefix",
            *admin,
        )
        barnabas("produce", "shop.a", *alice, stdin=b"hello\n")
        assert barnabas("consume", "shop.a", *alice) == b"hello\n"
        applying = barnabas.json("acls", "list", "--topic", "shop.a", *admin)
        assert [each["operation"] for each in applying] == ["read", "write", "create", "describe"]
        assert "--yes" in barnabas.fail("acls", "remove", "--user", "alice", *admin)[1]
        barnabas("acls", "remove", "--user", "alice", "--yes", *admin)
        assert barnabas.json("acls", "list", *admin) == []
        barnabas("users", "delete", "alice", *admin)
        assert "wrong user name or password" in barnabas.fail("topics", "list", *alice)[1]
    finally:
        assert started.stop() == 0


@pytest.mark.slow
@pytest.mark.processes
def test_a_cluster_is_secure_in_one_command(tmp_path):
    words = f"cluster up --secure --nodes 3 --port 0 --data {tmp_path}".split()
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL, "text": True}
    with subprocess.Popen([sys.executable, "-m", "barnabas", *words], **pipes) as cluster:
        try:
            assert any("BARNABAS_COMMAND_CONFIG" in line for line in cluster.stdout)
            assert stat.S_IMODE((tmp_path / "admin.properties").stat().st_mode) == 0o600
            root = load_properties(str(tmp_path / "admin.properties"))
            assert round_trip(root, "t", [b"x"]) == [b"x"]
            with sync.Admin(root) as admin:
                assert len(admin.describe_topics(["t"])["t"].partitions[0].replicas) == 3
                admin.alter_user_scram_credentials({"alice": "a"}, ScramMechanism.SCRAM_SHA_512)
            alice = root | {
                "sasl.mechanism": "SCRAM-SHA-512",
                "sasl.jaas.config": 'ScramLoginModule required username="alice" password="a";',
            }
            eventually(lambda: sees_no_topic(alice))
        finally:
            cluster.terminate()
            cluster.communicate()


def sees_no_topic(settings):
    try:
        return not connect(settings)
    except AuthenticationFailed:  # this broker has not heard of the user yet
        return False


def test_secure_does_not_replace_security_settings(tmp_path):
    own = "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT"
    properties = default_properties(str(tmp_path)) | dict([own.split("=")])
    with pytest.raises(Failure, match="--secure would replace"):
        secured(properties, tmp_path)
    assert not list(tmp_path.iterdir())


def test_a_secured_directory_says_which_settings_it_replaces(tmp_path, caplog):
    first = secured(default_properties(str(tmp_path)), tmp_path)
    assert (secured(first, tmp_path), caplog.text) == (first, "")
    secured(first | {"ssl.keystore.location": "own.p12"}, tmp_path)
    assert caplog.text.endswith("replaces ssl.keystore.location\n")
    (tmp_path / "ca.key").unlink()
    with pytest.raises(Failure, match=r"ca\.key: No such file"):
        secured(first, tmp_path)


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        ("--user a --topic t --host localhost", "is no IP address"),
        ("--user a --topic t --host 127.0.0.0/88", "is no IP address"),
        ("--user user:a --topic t", "Write User:a"),
        ("--user a --topic shop.*", "matches no topic"),
        ("--user a --topic * --prefix", "matches no topic"),
    ],
)
def test_an_acl_that_can_never_match_is_refused(capsys, words, sentence):
    words = f"acls add -b 127.0.0.1:1 --deny --operation write {words}"
    assert run(words.split()) == Exit.USAGE
    assert sentence in capsys.readouterr().err


@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_a_pasted_key_is_read_and_never_printed(tmp_path, caplog, end):
    text = (
        f"ssl.key.pem={CA.key}ssl.ca.pem=\n{CA.certificate}{CA.certificate}topics=\n"
        f"sasl.password=first\nS3cret\n#ssl.keystore.key={CA.key}acks=all\n"
    )
    (tmp_path / "client").write_bytes(text.replace("\n", end).encode())
    found = load_properties(str(tmp_path / "client"))
    assert found.pop("ssl.key.pem").split() == CA.key.split()
    assert found.pop("ssl.ca.pem").split() == CA.certificate.split() * 2
    assert found == {"topics": "", "sasl.password": "first", "acks": "all"}
    line = text.split("\n").index("S3cret") + 1
    assert f"line {line} is not NAME=VALUE and is ignored, as are 1 more" in caplog.text
    assert "S3cret" not in caplog.text


@pytest.mark.slow
@pytest.mark.processes
def test_format_adds_the_first_users(tmp_path):
    data = tmp_path / "data"
    barnabas = Shell("localhost:1")
    words = ("format", "--data", str(data), "--standalone", "--add-scram")
    assert "hunter2" not in barnabas.fail(*words, "SCRAM-SHA-256=[name=a,hunter2]")[1]
    barnabas(*words, 'SCRAM-SHA-256=[name="a",password="x,y=z",iterations=8192]')
    settings = (
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms=SCRAM-SHA-256",
    )
    started = Node(data, *(f"--override={each}" for each in settings))
    try:
        login = {"sasl_mechanism": "SCRAM-SHA-256", "sasl_username": "a", "sasl_password": "x,y=z"}
        with sync.Admin(
            bootstrap_servers=started.address, security_protocol="SASL_PLAINTEXT", **login
        ) as admin:
            assert admin.describe_user_scram_credentials()["a"][0].iterations == 8192
    finally:
        assert started.stop() == 0


@pytest.fixture
def provider():
    """An identity provider: tokens for the client `id`, with the user in the claim `who`."""

    class Handler(BaseHTTPRequestHandler):
        fetched = 0

        def do_GET(self):
            Handler.fetched += 1
            key = jwt.algorithms.RSAAlgorithm.to_jwk(SIGNER.public_key(), as_dict=True)
            self.answer(200, {"keys": [{**key, "kid": "one"}]})

        def do_POST(self):
            form = self.rfile.read(int(self.headers["Content-Length"]))
            known = self.headers["Authorization"] == f"Basic {b64encode(b'id:secret').decode()}"
            good = known and form == b"grant_type=client_credentials&scope=brokers"
            # Issued a minute ahead, which only the configured skew allows.
            issued = token("other", who="admin", iat=int(time.time()) + 60)
            self.answer(200 if good else 401, {"access_token": issued} if good else {})

        def answer(self, status, body):
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        Handler.url = f"http://127.0.0.1:{server.server_port}"
        yield Handler
        server.shutdown()


@pytest.mark.effect_of(
    "sasl.mechanism.controller.protocol",
    "sasl.mechanism.inter.broker.protocol",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "ssl.endpoint.identification.algorithm",
    "security.inter.broker.protocol",
)
@pytest.mark.slow
def test_nodes_log_in_to_each_other_and_forward_the_clients_principal(provider, monkeypatch):
    monkeypatch.setattr("barnabas.server.security.listener_security.RELOAD_MS", 200)
    nameless = issue(CA, "node")
    settings = node(
        "SASL_SSL",
        listener_security_protocol_map="PLAINTEXT:SASL_SSL,CONTROLLER:SASL_SSL",
        security_inter_broker_protocol="PLAINTEXT",
        ssl_keystore_key=nameless.key,
        ssl_keystore_certificate_chain=nameless.certificate,
        ssl_endpoint_identification_algorithm="",
        sasl_enabled_mechanisms="PLAIN,OAUTHBEARER",
        sasl_mechanism_controller_protocol="PLAIN",
        sasl_mechanism_inter_broker_protocol="OAUTHBEARER",
        listener_name_controller_plain_sasl_jaas_config=USERS.replace(
            ";", f' username=admin password="{PASSWORD}";'
        ),
        sasl_oauthbearer_jwks_endpoint_url=f"{provider.url}/keys",
        sasl_oauthbearer_jwks_endpoint_refresh_ms=200,
        sasl_oauthbearer_token_endpoint_url=f"{provider.url}/token",
        sasl_oauthbearer_client_credentials_client_id="id",
        sasl_oauthbearer_client_credentials_client_secret="secret",
        sasl_oauthbearer_scope="brokers",
        sasl_oauthbearer_sub_claim_name="who",
        sasl_oauthbearer_clock_skew_seconds=120,
        sasl_oauthbearer_expected_issuer="idp",
        sasl_oauthbearer_expected_audience="kafka",
        authorizer_class_name=STANDARD_AUTHORIZER,
        super_users="User:admin",
    )
    with Cluster(2, settings, controllers=1) as cluster:
        root, alice = (
            client(cluster, user, ssl_endpoint_identification_algorithm="none")
            for user in ("admin", "alice")
        )
        with sync.Admin(root) as admin:
            admin.create_topics([NewTopic("t", configs={"min.insync.replicas": "2"})])
            assert round_trip(root, "t", [b"on two nodes"]) == [b"on two nodes"]
            admin.create_acls(
                [AclBinding(AclResourceType.TOPIC, "hers", "User:alice", Operation.CREATE)]
            )
        with sync.Admin(alice) as admin:
            admin.create_topics([NewTopic("hers")])
            with pytest.raises(Exception, match="TOPIC_AUTHORIZATION_FAILED"):
                admin.create_topics([NewTopic("not-hers")])
        eventually(lambda: provider.fetched > 10)


@pytest.mark.parametrize(
    ("days", "level"), [(400, Level.OK), (10, Level.WARNING), (0, Level.ERROR)]
)
def test_the_doctor_sees_open_listeners_and_old_certificates(days, level):
    old = issue(CA, "node", days=days)
    settings = node("SSL", ssl_keystore_key=old.key, ssl_keystore_certificate_chain=old.certificate)
    properties = default_properties("/d", host="192.0.2.1") | {
        k: str(v) for k, v in settings.items()
    }
    found = list(judge_security(BrokerConfig.from_properties(properties), int(time.time() * 1000)))
    assert "without a login" in found[0].text
    assert [each.level for each in found if "certificate" in each.text] == [level]


@pytest.mark.parametrize(
    ("host", "protocol", "warns"),
    [("0.0.0.0", "SSL", True), ("0.0.0.0", "SASL_SSL", False), ("127.0.0.1", "SSL", False)],
)
def test_a_listener_beyond_loopback_without_a_login_gets_a_warning(caplog, host, protocol, warns):
    with Broker(node(protocol, listeners=f"PLAINTEXT://{host}:0,CONTROLLER://127.0.0.1:0")):
        assert ("without authentication" in caplog.text) == warns


def test_a_quota_throttles_the_user_who_logged_in_and_no_other():
    def throttle_ms(user):
        seen = [0]
        settings = client(broker, user) | {"throttle_cb": lambda e: seen.append(e.throttle_time)}
        producer = confluent_kafka.Producer(settings)
        producer.produce("t", bytes(500_000))
        assert producer.flush(30) == 0
        producer.poll(0)
        return max(seen)

    with Broker(node("SASL_SSL")) as broker, sync.Admin(client(broker)) as admin:
        broker.create_topic("t")
        admin.alter_client_quotas([QuotaAlteration({"user": "alice"}, {"producer_byte_rate": 1e3})])
        assert throttle_ms("alice") > throttle_ms("admin") == 0


def test_connection_limits_apply_before_the_tls_handshake(caplog):
    with Broker(node("SASL_SSL", max_connections_per_ip=1)) as broker:
        address = ("127.0.0.1", broker.port)
        with socket.create_connection(address), socket.create_connection(address, 30) as second:
            assert is_closed(second)
    assert "max.connections.per.ip" in caplog.text

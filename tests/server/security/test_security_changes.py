"""Certificates and passwords that change under a running node, and the logins of its HTTP ports."""

import logging
import ssl
import urllib.error
import urllib.request
from base64 import b64encode

import pytest

from barnabas import AuthenticationFailed, sync
from barnabas.admin import (
    AdminError,
    AlterOp,
    ConfigChange,
    ConfigResource,
    ResourceType,
    ScramMechanism,
)
from barnabas.host.credentials import oauth, tls_renewal
from barnabas.host.credentials.certificates import issue, make_authority
from barnabas.security.settings import client_security, tls_settings
from barnabas.streams import KafkaStreams, State, StreamsBuilder
from barnabas.testing import Broker
from tests.server.security.secured import CA, NODE, PASSWORD, client, connect, node
from tests.support.waiting import eventually

HOSTS = ["127.0.0.1"]


def store_of(tmp_path, identity=NODE):
    (tmp_path / "new.pem").write_text(identity.key + identity.certificate)
    return str((tmp_path / "new.pem").replace(tmp_path / "node.pem"))


@pytest.mark.slow
@pytest.mark.effect_of("ssl.allow.dn.changes", "ssl.allow.san.changes")
@pytest.mark.parametrize("lenient", [False, True])
def test_a_reloaded_certificate_is_checked(tmp_path, monkeypatch, caplog, lenient):
    monkeypatch.setattr("barnabas.server.security.listener_security.RELOAD_MS", 10)
    caplog.set_level(logging.INFO, "barnabas.server")
    settings = node(
        "SASL_SSL",
        ssl_keystore_location=store_of(tmp_path, issue(CA, "node", [*HOSTS, "node.test"])),
        ssl_keystore_key="",
        ssl_keystore_certificate_chain="",
        ssl_allow_dn_changes=lenient,
        ssl_allow_san_changes=lenient,
    )
    with Broker(settings) as broker:
        for identity, refusal, allowed in (
            (issue(make_authority("other"), "node", [*HOSTS, "node.test"]), "not connect", False),
            (issue(CA, "node", [*HOSTS, "node.test"], days=-1), "is valid only from", False),
            (issue(CA, "edon", [*HOSTS, "node.test"]), "is for CN=edon", lenient),
            (issue(CA, "node", HOSTS), "does not name node.test", lenient),
            (issue(CA, "node", [*HOSTS, "node.test", "more.test"]), "", True),
        ):
            caplog.clear()
            store_of(tmp_path, identity)
            eventually(lambda: "reloaded" in caplog.text or "keeps its certificate" in caplog.text)
            assert ("reloaded" if allowed else refusal) in caplog.text
            connect(client(broker))


def test_a_store_that_is_replaced_while_it_is_read_is_read_again(tmp_path, monkeypatch):
    settings = tls_settings(
        {"ssl.keystore.location": store_of(tmp_path), "ssl.keystore.type": "PEM"}
    )
    read = tls_renewal.identity_pem

    def replace_first(given):
        monkeypatch.undo()
        store_of(tmp_path, issue(CA, "later", HOSTS))
        return read(given)

    monkeypatch.setattr(tls_renewal, "identity_pem", replace_first)
    stores = tls_renewal.read_stores(settings, "none", between_nodes=False)
    assert stores.certificate.subject.rfc4514_string() == "CN=later"
    assert stores.server is tls_renewal.server_context(settings, "none")


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-512", "PLAIN"])
def test_a_deleted_users_connections_end_and_a_new_password_ends_none(monkeypatch, mechanism):
    monkeypatch.setattr("barnabas.server.security.listener_security.RELOAD_MS", 10)
    jaas = "listener.name.plaintext.plain.sasl.jaas.config"

    def set_alice(password):
        if mechanism == "PLAIN":
            alice = f'user_alice="{password}"' if password else ""
            users = f'PlainLoginModule required user_admin="{PASSWORD}" {alice};'
            own = ConfigResource(ResourceType.BROKER, str(admin.describe_cluster().brokers[0].id))
            admin.incremental_alter_configs({own: [ConfigChange(jaas, AlterOp.SET, users)]})
        else:
            admin.alter_user_scram_credentials({"alice": password})

    def accepts(password):
        try:
            connect(client(broker, "alice", sasl_mechanism=mechanism, sasl_password=password))
        except AuthenticationFailed:
            return False
        return True

    def is_refused(user):
        try:
            user.list_topics()
        except AuthenticationFailed:
            return True
        return False

    with Broker(node("SASL_SSL")) as broker, sync.Admin(client(broker)) as admin:
        set_alice(PASSWORD)
        with sync.Admin(client(broker, "alice", sasl_mechanism=mechanism)) as alice:
            assert not is_refused(alice)
            set_alice("new")
            eventually(lambda: accepts("new"))
            assert not is_refused(alice)
            set_alice(None)
            eventually(lambda: is_refused(alice))
        assert not is_refused(admin)


@pytest.mark.effect_of("barnabas.reserved.users")
def test_a_reserved_user_cannot_get_scram_credentials():
    settings = node("SASL_SSL", barnabas_reserved_users="admin;CN=node")
    with Broker(settings) as broker, sync.Admin(client(broker)) as admin:
        for name in ("admin", "CN=node"):
            with pytest.raises(AdminError, match="built-in super user"):
                admin.alter_user_scram_credentials({name: "x"}, ScramMechanism.SCRAM_SHA_512)


@pytest.mark.slow
def test_running_clients_report_a_password_that_stopped_working(monkeypatch):
    monkeypatch.setattr("barnabas.client.dialer.LOGIN_GRACE_MS", 50)
    scram = ScramMechanism.SCRAM_SHA_512
    with Broker(node("SASL_SSL")) as broker:

        def set_password(password):
            with sync.Admin(client(broker)) as admin:
                admin.alter_user_scram_credentials({"bob": password}, scram)

        set_password(PASSWORD)
        broker.create_topic("t")
        bob = client(broker, "bob", sasl_mechanism="SCRAM-SHA-512", reconnect_backoff_max_ms=50)
        with sync.Producer(bob) as producer, sync.Consumer(bob) as consumer:
            consumer.assign([("t", 0)])
            producer.send("t", b"before").result()
            set_password("changed")
            broker.restart()
            sent = producer.send("t", b"after")
            eventually(lambda: producer.login_error)
            with pytest.raises(AuthenticationFailed):
                eventually(lambda: consumer.get_many(timeout_ms=100) and False)
            set_password(PASSWORD)
            assert sent.result().offset == 1
            assert producer.login_error is None


def test_the_id_and_secret_are_form_encoded_on_request(monkeypatch):
    seen = []

    def fetch(_url, _tls, headers, _body):
        seen.append(headers["Authorization"])
        return 200, b'{"access_token": "t"}'

    monkeypatch.setattr(oauth, "_fetch", fetch)
    given = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.token.endpoint.url": "http://127.0.0.1/token",
        "sasl.oauthbearer.client.id": "a b",
        "sasl.oauthbearer.client.secret": "+%41:",
    }
    for encode in ("false", "true"):
        oauth.access_token(
            client_security(given | {"sasl.oauthbearer.header.urlencode": encode}).sasl, 0
        )
    pairs = (b"a b:+%41:", b"a+b:%2B%2541%3A")
    assert seen == [f"Basic {b64encode(pair).decode()}" for pair in pairs]


def get(url, login=None):
    headers = {"Authorization": f"Basic {b64encode(login.encode()).decode()}"} if login else {}
    context = ssl.create_default_context(cadata=CA.certificate)
    try:
        response = urllib.request.urlopen(
            urllib.request.Request(url, headers=headers), context=context
        )
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode()


@pytest.mark.effect_of("barnabas.metrics.auth.file", "barnabas.metrics.tls")
def test_the_metrics_port_with_a_login_and_tls(tmp_path):
    (tmp_path / "logins").write_text("prometheus: secret\n")
    settings = {
        "barnabas.metrics.listener": "127.0.0.1:0",
        "barnabas.metrics.auth.file": str(tmp_path / "logins"),
        "barnabas.metrics.tls": True,
        "ssl.keystore.location": store_of(tmp_path),
    }
    with Broker(settings) as broker:
        url = f"https://127.0.0.1:{broker._node.monitor_address[1]}"
        assert get(f"{url}/metrics")[0] == get(f"{url}/metrics", "prometheus:guess")[0] == 401
        assert "kafka_log" in get(f"{url}/metrics", "prometheus:secret")[1]
        assert get(f"{url}/readyz") == (200, "OK\n")


def test_the_endpoint_of_streams_with_a_login_and_tls(tmp_path):
    (tmp_path / "logins").write_text("alice: secret\n")
    builder = StreamsBuilder()
    builder.table("t", store="kept")
    with Broker() as broker:
        broker.create_topic("t")
        with KafkaStreams(
            builder.build(),
            application_id="a",
            bootstrap_servers=broker.bootstrap_servers,
            state_dir=tmp_path / "state",
            http_listener=0,
            http_auth_file=tmp_path / "logins",
            http_ssl_keystore_location=store_of(tmp_path),
        ) as streams:
            eventually(lambda: streams.state is State.RUNNING)
            url = streams.status()[0].endpoint
            assert url.startswith("https://")
            paths = ("stores/kept", "metrics", "health")
            assert [get(f"{url}/{path}")[0] for path in paths] == [401, 401, 200]
            assert get(f"{url}/stores/kept", "alice:secret") == (200, "[]\n")

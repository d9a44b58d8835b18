"""TLS, SASL and ACLs between a real node and real clients: ours and librdkafka."""

import asyncio
import json
import logging
import os
import socket
import struct
import time
from base64 import urlsafe_b64encode

import confluent_kafka
import jwt
import pytest
from confluent_kafka import admin as rd
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import pkcs12

from barnabas import (
    Admin,
    AuthenticationFailed,
    ClientError,
    KafkaError,
    sync,
)
from barnabas.admin import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.host.credentials.certificates import issue, make_authority
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.server.config.values import ConfigError
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode
from barnabas.wire.headers import request_frame
from barnabas.wire.messages.sasl_handshake_request import SaslHandshakeRequest
from tests.server.security.secured import (
    CA,
    NODE,
    PASSWORD,
    SIGNER,
    client,
    connect,
    is_closed,
    node,
    round_trip,
    token,
)
from tests.support.waiting import eventually

RSA_KEY = SIGNER.private_bytes(
    serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
).decode()


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    jwks = tmp_path_factory.mktemp("idp") / "jwks.json"
    key = jwt.algorithms.RSAAlgorithm.to_jwk(SIGNER.public_key(), as_dict=True)
    jwks.write_text(json.dumps({"keys": [{**key, "kid": "one"}]}))
    settings = node(
        "SASL_SSL",
        authorizer_class_name=STANDARD_AUTHORIZER,
        super_users="User:admin;User:scram",
        sasl_enabled_mechanisms="PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
        sasl_oauthbearer_jwks_endpoint_url=jwks.as_uri(),
        sasl_oauthbearer_expected_issuer="idp",
        sasl_oauthbearer_expected_audience="kafka",
    )
    with Broker(settings) as broker:
        admin = rd.AdminClient(client(broker))
        for mechanism in (rd.ScramMechanism.SCRAM_SHA_256, rd.ScramMechanism.SCRAM_SHA_512):
            new = rd.UserScramCredentialUpsertion(
                "scram", rd.ScramCredentialInfo(mechanism, 4096), PASSWORD.encode()
            )
            admin.alter_user_scram_credentials([new])["scram"].result(30)
        del admin
        yield broker


@pytest.mark.slow
@pytest.mark.effect_of(
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
)
@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"])
def test_both_clients_log_in_with_each_mechanism(secured, mechanism):
    settings = client(
        secured, "scram" if "SCRAM" in mechanism else "admin", sasl_mechanism=mechanism
    )
    if mechanism == "OAUTHBEARER":
        settings["oauth_cb"] = lambda _: (token("admin"), time.time() + 600)
    values = [os.urandom(size) for size in (1, 20_000, 900_000, 900_000, 5)]
    assert round_trip(settings, mechanism, values) == values
    producer, errors = confluent_kafka.Producer(settings), []
    producer.produce(mechanism, values[2], on_delivery=lambda error, _: errors.append(error))
    producer.flush(30)
    assert errors == [None]


@pytest.mark.parametrize(
    ("change", "cause", "logged"),
    [
        ({"sasl_password": "wrong"}, "wrong user name or password", "login of 'admin'"),
        ({"sasl_username": "nobody"}, "wrong user name or password", "login of 'nobody'"),
        (
            {"sasl_mechanism": "SCRAM-SHA-256", "sasl_username": "scram", "sasl_password": "wrong"},
            "wrong user name or password",
            "login of 'scram'",
        ),
        ({"sasl_mechanism": "SCRAM-SHA-256"}, "wrong user name or password", "login of 'admin'"),
        (
            {"sasl_mechanism": "GSSAPI", "sasl_password": None},
            "does not offer GSSAPI.*'PLAIN'",
            "'GSSAPI' is not among",
        ),
        (
            {"ssl_ca_pem": make_authority("other").certificate},
            "must hold the CA",
            "does not accept this broker",
        ),
        (
            {"bootstrap_servers": "localhost:{port}"},
            "for another host",
            "does not accept this broker",
        ),
        ({"security_protocol": "PLAINTEXT"}, "speaks TLS", "sent plaintext to a TLS listener"),
    ],
)
def test_a_wrong_setting_fails_at_once_with_its_cause(secured, caplog, change, cause, logged):
    settings = client(secured, **change)
    settings["bootstrap.servers"] = settings["bootstrap.servers"].format(port=secured.port)
    with pytest.raises(AuthenticationFailed, match=cause) as raised:
        connect(settings)
    eventually(lambda: logged in caplog.text)
    assert caplog.text.count(logged) == 1
    assert PASSWORD not in caplog.text + str(raised.value)


def test_a_client_without_a_login_gets_an_error_that_it_needs_one(secured, caplog):
    with pytest.raises(AuthenticationFailed, match=r"needs a login.*SCRAM-SHA-256"):
        round_trip(client(secured, security_protocol="SSL"), "t", [b"x"])
    assert "a request came before the login" in caplog.text
    assert "is not among" not in caplog.text


def test_a_tls_client_on_a_plaintext_port_gets_an_error_that_suggests_the_cause():
    with Broker() as broker, pytest.raises(ClientError, match="a port without TLS") as raised:
        connect(client(broker))
    assert str(raised.value).count("127.0.0.1") == 1


def test_a_node_warns_of_an_expired_certificate_and_of_having_no_scram_user(caplog):
    old = issue(CA, "node", ["127.0.0.1"], days=-1)
    settings = node(
        "SASL_SSL",
        ssl_keystore_key=old.key,
        ssl_keystore_certificate_chain=old.certificate,
        sasl_enabled_mechanisms="SCRAM-SHA-512",
    )
    with Broker(settings) as broker:
        assert "the certificate CN=node has expired" in caplog.text
        assert "there is no SCRAM user" in caplog.text
        with pytest.raises(AuthenticationFailed, match="has expired; renew it"):
            connect(client(broker))


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        ({"listener_name_controler_ssl_client_auth": "required"}, "no listener has this name"),
        ({"listener_name_CONTROLLER_ssl_client_auth": "required"}, "in lower case"),
        ({"super_users": "User:a,User:CN=b"}, "not commas"),
    ],
)
def test_a_setting_that_protects_nothing_gets_a_warning(change, sentence):
    with pytest.warns(UserWarning, match=sentence):
        Broker(node("SSL", **change))


@pytest.mark.effect_of(
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.expected.audience",
)
@pytest.mark.parametrize(
    "bad",
    [
        lambda: token(key=None),
        lambda: token(key=rsa.generate_private_key(65537, 2048)),
        lambda: token(iss="other"),
        lambda: token(aud="other"),
        lambda: token(life=-3600),
        lambda: token(subject=""),
        lambda: urlsafe_b64encode(b"[" * 9_999).decode() + ".e30.AA",
    ],
)
def test_a_bad_token_is_refused(secured, bad):
    with pytest.raises(AuthenticationFailed, match="token"):
        connect({**client(secured, sasl_mechanism="OAUTHBEARER"), "oauth_cb": bad})


@pytest.mark.effect_of("authorizer.class.name")
def test_acls_deny_by_default_and_denials_are_audited(secured, caplog):
    caplog.set_level(logging.INFO, "barnabas.audit")
    alice = client(secured, "alice")
    round_trip(client(secured), "shop.orders", [b"first"])
    with pytest.raises(KafkaError) as raised:
        round_trip(alice, "shop.orders", [b"x"])
    assert raised.value.code in (
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    )
    assert "denied: 'User:alice' from 127.0.0.1 may not" in caplog.text
    admin = rd.AdminClient(client(secured))
    shop = (rd.ResourceType.TOPIC, "shop.", rd.ResourcePatternType.PREFIXED, "User:alice", "*")
    acl = rd.AclBinding(*shop, rd.AclOperation.ALL, rd.AclPermissionType.ALLOW)
    admin.create_acls([acl])[acl].result(30)
    assert round_trip(alice, "shop.orders", [b"x"]) == [b"first"]
    every = rd.AclBindingFilter(*shop, rd.AclOperation.ANY, rd.AclPermissionType.ANY)
    assert admin.describe_acls(every).result(30) == [acl]
    assert admin.delete_acls([every])[every].result(30) == [acl]
    with pytest.raises(KafkaError):
        round_trip(alice, "shop.orders", [b"x"])


def test_sql_and_streams_take_a_token_callback(secured, tmp_path):
    from barnabas import sql  # Systems without DuckDB skip only this test.

    round_trip(client(secured), "tokens", [b"1"])
    options = {
        "bootstrap_servers": secured.bootstrap_servers,
        "security_protocol": "SASL_SSL",
        "enable_ssl_certificate_verification": False,
        "sasl_mechanism": "OAUTHBEARER",
        "oauth_cb": lambda: token("admin"),
    }
    assert sql.query("select count(*) n from tokens", **options).to_pylist() == [{"n": 1}]
    builder, seen = StreamsBuilder(), []
    builder.stream("tokens").foreach(lambda _, value: seen.append(value))
    with KafkaStreams(builder.build(), application_id="tokens", state_dir=tmp_path, **options):
        eventually(lambda: seen == [b"1"])


@pytest.mark.slow
def test_the_first_login_after_a_key_rotation_succeeds(tmp_path):
    jwks = tmp_path / "jwks.json"
    settings = node(
        "SASL_SSL",
        sasl_enabled_mechanisms="OAUTHBEARER",
        sasl_oauthbearer_jwks_endpoint_url=jwks.as_uri(),
        sasl_oauthbearer_expected_issuer="idp",
        sasl_oauthbearer_expected_audience="kafka",
    )
    with Broker(settings) as broker:
        login = client(broker, sasl_mechanism="OAUTHBEARER") | {"oauth_cb": lambda: token("a")}
        with pytest.raises(AuthenticationFailed, match="could not fetch the keys"):
            connect(login)
        key = jwt.algorithms.RSAAlgorithm.to_jwk(SIGNER.public_key(), as_dict=True)
        for name, succeeds in (("other", False), ("one", True)):
            jwks.write_text(json.dumps({"keys": [{**key, "kid": name}]}))
            assert connects(login) == succeeds


def test_describe_configs_shows_no_secret(secured):
    resource = rd.ConfigResource(rd.ResourceType.BROKER, "1")
    admin = rd.AdminClient(client(secured))
    entries = admin.describe_configs([resource])[resource].result(30)
    shown = repr([(e.value, [s.value for s in e.synonyms.values()]) for e in entries.values()])
    assert "SASL_SSL" in shown
    assert "s3cret" not in shown
    assert "PRIVATE KEY" not in shown


@pytest.mark.effect_of(
    "ssl.client.auth", "ssl.principal.mapping.rules", "ssl.truststore.certificates"
)
def test_a_client_certificate_names_the_user():
    settings = node(
        "SSL",
        ssl_client_auth="required",
        ssl_principal_mapping_rules="RULE:^CN=(.*)$/$1/L,DEFAULT",
        authorizer_class_name=STANDARD_AUTHORIZER,
        super_users="User:alice",
    )

    def showing(identity):
        return client(
            broker,
            security_protocol="SSL",
            ssl_key_pem=identity.key,
            ssl_certificate_pem=identity.certificate,
        )

    with Broker(settings) as broker:
        assert round_trip(showing(issue(CA, "Alice")), "t", [b"x"]) == [b"x"]
        with pytest.raises(KafkaError, match="AUTHORIZATION_FAILED"):
            round_trip(showing(issue(CA, "Bob")), "t", [b"x"])
        with pytest.raises(AuthenticationFailed, match="needs a client certificate"):
            connect(client(broker, security_protocol="SSL"))
        with pytest.raises(AuthenticationFailed, match="does not accept this client"):
            connect(showing(issue(make_authority("test CA 2"), "Alice")))


@pytest.mark.effect_of("ssl.keystore.location")
def test_a_new_certificate_is_served_without_a_restart(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("barnabas.server.security.listener_security.RELOAD_MS", 10)
    store, other = tmp_path / "node.pem", make_authority("next CA")
    store.write_text(NODE.key + NODE.certificate)
    both = CA.certificate + other.certificate
    settings = node("SASL_SSL", ssl_keystore_location=str(store), ssl_truststore_certificates=both)
    with Broker(settings) as broker:
        store.write_text("half a file")
        eventually(lambda: "keeps its certificate" in caplog.text)
        connect(client(broker))
        caplog.clear()
        caplog.set_level(logging.INFO, "barnabas.server")
        renewed = issue(other, "node", ["127.0.0.1"])
        store.write_text(renewed.key + renewed.certificate)
        eventually(lambda: "certificates reloaded" in caplog.text)
        connect(client(broker, ssl_ca_pem=other.certificate))
        with pytest.raises(AuthenticationFailed):
            connect(client(broker))


@pytest.mark.effect_of("connections.max.reauth.ms")
def test_the_client_logs_in_again_on_the_same_connection():
    with Broker(node("SASL_PLAINTEXT", connections_max_reauth_ms=1500), clock="virtual") as broker:

        async def scenario():
            with broker.on_its_clock():
                async with Admin(client(broker, security_protocol="SASL_PLAINTEXT")) as admin:
                    await admin.list_topics()
                    listener = next(each for each in broker._node.listeners if not each.controller)
                    before = listener.accepted
                    for _ in range(3):
                        await broker.advance_async(2000)
                        await asyncio.gather(admin.list_topics(), admin.list_topics())
                    return listener.accepted - before

        assert asyncio.run(scenario()) == 0


def raw_login(broker, message):
    """SaslHandshake v0 and a bare token, as older clients send them."""
    sock = socket.create_connection(("127.0.0.1", broker.port), timeout=30)
    sock.sendall(request_frame(SaslHandshakeRequest("PLAIN"), 0, 1, "old"))
    (size,) = struct.unpack(">i", sock.recv(4, socket.MSG_WAITALL))
    assert sock.recv(size, socket.MSG_WAITALL)[4:6] == b"\0\0"
    sock.sendall(struct.pack(">i", len(message)) + message)
    return sock


@pytest.mark.effect_of("sasl.server.max.receive.size", "connection.failed.authentication.delay.ms")
def test_unauthenticated_connections_are_limited_in_size_and_time(monkeypatch, caplog):
    settings = node(
        "SASL_PLAINTEXT",
        sasl_server_max_receive_size=1000,
        connection_failed_authentication_delay_ms=500,
    )
    with Broker(settings, clock="virtual") as broker:
        address = ("127.0.0.1", broker.port)
        with raw_login(broker, f"\0admin\0{PASSWORD}".encode()) as sock:
            assert sock.recv(4, socket.MSG_WAITALL) == bytes(4)
        with raw_login(broker, b"\0a\0b") as sock:
            assert is_closed(sock)
        with socket.create_connection(address, timeout=30) as sock:
            sock.sendall(struct.pack(">i", 1001))
            assert is_closed(sock)
        monkeypatch.setattr("barnabas.server.security.session.MAX_PENDING", 2)
        silent = [socket.create_connection(address, timeout=30) for _ in range(3)]
        assert is_closed(silent[0])
        for sock in silent:
            sock.close()
        monkeypatch.setattr("barnabas.server.security.session.LOGIN_TIMEOUT_MS", 50)
        with socket.create_connection(address, timeout=30) as sock:
            assert is_closed(sock)
    assert "no login within" in caplog.text


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        ({"sasl_enabled_mechanisms": "GSSAPI"}, "does not support SASL mechanism GSSAPI"),
        ({"sasl_enabled_mechanisms": "OAUTHBEARER"}, "unsigned tokens are not accepted"),
        (
            {"ssl_keystore_location": "/nowhere.p12"},
            "keystore /nowhere.p12 cannot be used: No such file",
        ),
        ({"ssl_keystore_key": issue(CA, "x").key}, "does not belong to the certificate"),
        ({"ssl_keystore_key": RSA_KEY}, "does not belong to the certificate"),
        ({"super_users": "admin"}, "as in User:admin"),
    ],
)
def test_a_node_does_not_start_with_unusable_settings(change, sentence):
    with pytest.raises(ConfigError, match=sentence), Broker(node("SASL_SSL", **change)):
        pass


def encrypted_stores(folder):
    """The node's key as encrypted PEM and as PKCS12, and the CA as PKCS12."""
    key = serialization.load_pem_private_key(NODE.key.encode(), None)
    own, ca = (x509.load_pem_x509_certificate(each.certificate.encode()) for each in (NODE, CA))
    locked = serialization.BestAvailableEncryption(b"changeit")
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, locked)
    (folder / "key.pem").write_bytes(
        b"\xef\xbb\xbf" + (pem + NODE.certificate.encode()).replace(b"\n", b"\r\n")
    )
    (folder / "key.jks").write_bytes(
        pkcs12.serialize_key_and_certificates(b"k", key, own, None, locked)
    )
    (folder / "trust.p12").write_bytes(
        pkcs12.serialize_key_and_certificates(b"k", None, None, [ca], locked)
    )


@pytest.mark.slow
@pytest.mark.effect_of(
    "ssl.key.password",
    "ssl.keystore.password",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
)
@pytest.mark.parametrize(
    ("store", "password"), [("key.pem", "ssl.key.password"), ("key.jks", "ssl.keystore.password")]
)
def test_stores_with_passwords_and_a_choice_of_ciphers(tmp_path, store, password):
    encrypted_stores(tmp_path)
    stores = {
        "ssl.keystore.location": str(tmp_path / store),
        password: "changeit",
        "ssl.truststore.location": str(tmp_path / "trust.p12"),
        "ssl.truststore.password": "changeit",
    }
    limits = {
        "ssl.enabled.protocols": "TLSv1.2",
        "ssl.cipher.suites": "TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    }
    with Broker(
        node("SSL", ssl_client_auth="required", ssl_truststore_certificates="") | stores | limits
    ) as broker:
        settings = {
            "bootstrap.servers": broker.bootstrap_servers,
            "security.protocol": "SSL",
            **stores,
        }
        assert not connect(settings)
        for other in (
            {"ssl.enabled.protocols": "TLSv1.3"},
            {"ssl.cipher.suites": "ECDHE-ECDSA-AES256-GCM-SHA384"},
        ):
            with pytest.raises(AuthenticationFailed, match="TLS failed"):
                connect(settings | other)
        with pytest.raises(AuthenticationFailed, match="password is wrong"):
            connect(settings | {password: "wrong"})


def connects(settings):
    try:
        connect(settings)
    except ClientError:
        return False
    return True


@pytest.mark.effect_of(
    "runtime:sasl.enabled.mechanisms",
    "runtime:sasl.jaas.config",
    "runtime:sasl.mechanism.inter.broker.protocol",
    "runtime:ssl.cipher.suites",
    "runtime:ssl.client.auth",
    "runtime:ssl.enabled.protocols",
    "runtime:ssl.endpoint.identification.algorithm",
    "runtime:ssl.key.password",
    "runtime:ssl.keystore.certificate.chain",
    "runtime:ssl.keystore.key",
    "runtime:ssl.keystore.location",
    "runtime:ssl.keystore.password",
    "runtime:ssl.truststore.certificates",
    "runtime:ssl.truststore.location",
    "runtime:ssl.truststore.password",
)
@pytest.mark.slow
def test_security_settings_change_while_the_node_runs(tmp_path, monkeypatch, caplog):
    caplog.set_level(logging.INFO, "barnabas.server")
    monkeypatch.setattr("barnabas.server.security.listener_security.RELOAD_MS", 10)
    encrypted_stores(tmp_path)
    other = make_authority("next CA")
    renewed = issue(other, "node", ["127.0.0.1"])
    with Broker(node("SASL_SSL")) as broker, sync.Admin(client(broker)) as admin:

        def alter(settings, prefix="listener.name.plaintext.", by=admin):
            changes = [
                ConfigChange(prefix + name, AlterOp.SET, str(value))
                for name, value in settings.items()
            ]
            by.incremental_alter_configs({ConfigResource(ResourceType.BROKER, "1"): changes})

        keys = {
            "ssl.keystore.key": renewed.key,
            "ssl.keystore.certificate.chain": renewed.certificate,
        }
        with pytest.raises(Exception, match="Add a new CA to the trust stores"):
            alter(keys)
        alter({"ssl.truststore.certificates": CA.certificate + other.certificate})
        eventually(lambda: "certificates reloaded" in caplog.text)
        alter(keys)
        eventually(lambda: connects(client(broker, ssl_ca_pem=other.certificate)))
        with pytest.raises(Exception, match="password is wrong"):
            alter({"ssl.keystore.location": tmp_path / "key.jks"})
        alter({"ssl.keystore.location": tmp_path / "key.jks", "ssl.keystore.password": "changeit"})
        alter({"ssl.keystore.location": tmp_path / "key.pem", "ssl.key.password": "changeit"})
        eventually(lambda: connects(client(broker)))  # the other CA is not needed any more
        trust = {"location": tmp_path / "trust.p12", "password": "changeit", "certificates": ""}
        alter(trust, "listener.name.plaintext.ssl.truststore.")
        suite = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
        alter(
            {
                "ssl.client.auth": "required",
                "ssl.enabled.protocols": "TLSv1.2",
                "ssl.cipher.suites": suite,
            }
        )
        users = f'M required username=bob password=x user_bob="{PASSWORD}"'
        both = f'{users} user_admin="{PASSWORD}";'
        alter({"sasl.enabled.mechanisms": "PLAIN", "plain.sasl.jaas.config": both})
        bob = client(broker, "bob", ssl_key_pem=NODE.key, ssl_certificate_pem=NODE.certificate)
        eventually(lambda: connects(bob))
        with sync.Admin(bob) as successor:  # The first user's connection ends with that user.
            alter({"plain.sasl.jaas.config": f"{users};"}, by=successor)
            outward = {
                "sasl.mechanism.inter.broker.protocol": "PLAIN",
                "ssl.endpoint.identification.algorithm": "",
            }
            alter(outward, "", successor)
        for change in (
            {"sasl.username": "admin"},
            {"ssl.key.pem": None, "ssl.certificate.pem": None},
            {"ssl.enabled.protocols": "TLSv1.3"},
            {"ssl.cipher.suites": "ECDHE-ECDSA-AES256-GCM-SHA384"},
        ):
            eventually(lambda wrong=bob | change: not connects(wrong))
        with pytest.raises(AuthenticationFailed, match="does not offer"):
            connect(bob | {"sasl.mechanism": "SCRAM-SHA-256"})
        outgoing = broker._node.broker.connector._client_config("PLAINTEXT", "test").security
        assert (outgoing.sasl.username, outgoing.tls.check_hostname) == ("bob", False)


def test_a_token_that_expired_within_the_clock_skew_is_refused_with_the_cause(secured):
    settings = client(secured, sasl_mechanism="OAUTHBEARER")
    with pytest.raises(AuthenticationFailed, match="expired"):
        connect(settings | {"oauth_cb": lambda: token(life=-1)})


def test_changed_token_checks_and_mapping_rules_reach_an_open_listener(tmp_path, monkeypatch):
    monkeypatch.setattr("barnabas.server.security.listener_security.RELOAD_MS", 50)
    key = jwt.algorithms.RSAAlgorithm.to_jwk(SIGNER.public_key(), as_dict=True)
    (tmp_path / "keys").write_text(json.dumps({"keys": [{**key, "kid": "one"}]}))

    def refused_after(login, name, value):
        change = ConfigChange(f"listener.name.plaintext.{name}", AlterOp.SET, value)
        with sync.Admin(login | {"default.api.timeout.ms": 60_000}) as admin:
            admin.incremental_alter_configs({ConfigResource(ResourceType.BROKER, "1"): [change]})

        def refused():
            try:
                connect(login)
            except ClientError:
                return True
            return False

        eventually(refused)

    settings = node(
        "SASL_SSL",
        sasl_enabled_mechanisms="OAUTHBEARER",
        sasl_oauthbearer_jwks_endpoint_url=(tmp_path / "keys").as_uri(),
        sasl_oauthbearer_expected_issuer="idp",
        sasl_oauthbearer_expected_audience="kafka",
    )
    with Broker(settings) as broker:
        login = client(broker, sasl_mechanism="OAUTHBEARER") | {"oauth_cb": lambda: token()}
        refused_after(login, "sasl.oauthbearer.expected.audience", "new")
        connect(login | {"oauth_cb": lambda: token(aud="new")})
    with Broker(node("SSL", ssl_client_auth="required")) as broker:
        own = {"ssl_key_pem": NODE.key, "ssl_certificate_pem": NODE.certificate}
        login = client(broker, security_protocol="SSL", default_api_timeout_ms=1000, **own)
        refused_after(login, "ssl.principal.mapping.rules", "RULE:^CN=(other)$/$1/")

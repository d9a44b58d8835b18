"""One set of security settings, with stores made by Java's keytool, for a node of either kind."""

import json

import jwt
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import pkcs12

from barnabas.host.credentials.certificates import issue
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from tests.interop import outside
from tests.interop.kafka import HOST, KafkaProcess, free_port, run
from tests.server.security.secured import CA, NODE, SIGNER, token

MODULES = "org.apache.kafka.common.security."
MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]
PASSWORD = "admin-secret"


def make_stores(folder):
    """node.jks (its key has a password of its own), trust.jks, alice.p12, ca.pem, jwks.json, token."""
    for name, identity in (("node", NODE), ("alice", issue(CA, "alice"))):
        key = serialization.load_pem_private_key(identity.key.encode(), None)
        own = x509.load_pem_x509_certificate(identity.certificate.encode())
        locked = serialization.BestAvailableEncryption(b"changeit")
        (folder / f"{name}.p12").write_bytes(
            pkcs12.serialize_key_and_certificates(b"k", key, own, None, locked)
        )
    (folder / "ca.pem").write_text(CA.certificate)
    outside.JAVA.need()
    for words in (
        "-importkeystore -srckeystore node.p12 -srcstorepass changeit -srcalias k -destkeystore node.jks "
        "-deststoretype JKS -deststorepass changeit -destkeypass keysecret",
        "-importcert -noprompt -file ca.pem -keystore trust.jks -storetype JKS -storepass changeit",
    ):
        run(["keytool", "-J-XX:TieredStopAtLevel=1", *words.split()], directory=folder)
    key = jwt.algorithms.RSAAlgorithm.to_jwk(SIGNER.public_key(), as_dict=True)
    (folder / "jwks.json").write_text(json.dumps({"keys": [{**key, "kid": "one", "use": "sig"}]}))
    (folder / "token").write_text(token("admin", life=7200, scope="all"))


def store_settings(folder):
    """TLS, ACLs and the PLAIN login between nodes."""
    return {
        "ssl.keystore.location": folder / "node.jks",
        "ssl.keystore.password": "changeit",
        "ssl.key.password": "keysecret",
        "ssl.truststore.location": folder / "trust.jks",
        "ssl.truststore.password": "changeit",
        "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
        "authorizer.class.name": STANDARD_AUTHORIZER,
    }


def plain_jaas():
    users = f'user_admin="{PASSWORD}" user_alice="{PASSWORD}"'
    return (
        f'{MODULES}plain.PlainLoginModule required username="admin" password="{PASSWORD}" {users};'
    )


def secure(node, folder, more=()):
    """Give a node that is not started the listeners SASL_SSL and SSL (mutual) beside its open one,
    whose anonymous user is a super user."""
    node.port, node.sasl_port, node.ssl_port = free_port(), free_port(), free_port()
    node.controller_port = node.port + 1
    listeners = f"PLAINTEXT://{HOST}:{node.port},SASL_SSL://{HOST}:{node.sasl_port},SSL://{HOST}:{node.ssl_port}"
    own, jwks = "listener.name.sasl_ssl.", (folder / "jwks.json").as_uri()
    node.settings |= store_settings(folder) | {
        "listeners": f"{listeners},CONTROLLER://{HOST}:{node.controller_port}",
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL,CONTROLLER:PLAINTEXT",
        "listener.name.ssl.ssl.client.auth": "required",
        "super.users": "User:admin;User:ANONYMOUS",
        "sasl.enabled.mechanisms": ",".join(MECHANISMS),
        "connections.max.reauth.ms": 2000,
        "delegation.token.secret.key": "a long secret",
        f"{own}plain.sasl.jaas.config": plain_jaas(),
        f"{own}scram-sha-256.sasl.jaas.config": f"{MODULES}scram.ScramLoginModule required;",
        f"{own}scram-sha-512.sasl.jaas.config": f"{MODULES}scram.ScramLoginModule required;",
        f"{own}oauthbearer.sasl.jaas.config": f'{MODULES}oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="x";',
        f"{own}oauthbearer.sasl.server.callback.handler.class": f"{MODULES}oauthbearer.OAuthBearerValidatorCallbackHandler",
        "sasl.oauthbearer.jwks.endpoint.url": jwks,
        "sasl.oauthbearer.expected.audience": "kafka",
        "sasl.oauthbearer.expected.issuer": "idp",
        **dict(more),
    }
    if isinstance(node, KafkaProcess):
        node.jvm = (*node.jvm, f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={jwks}")
    return node


def login(node, folder, mechanism, user="admin"):
    """A client's settings under Java's names."""
    settings = {
        "bootstrap.servers": f"{HOST}:{node.sasl_port}",
        "security.protocol": "SASL_SSL",
        "ssl.truststore.location": str(folder / "trust.jks"),
        "ssl.truststore.password": "changeit",
        "sasl.mechanism": mechanism,
    }
    if mechanism == "OAUTHBEARER":
        return settings | {
            "sasl.jaas.config": f"{MODULES}oauthbearer.OAuthBearerLoginModule required;",
            "sasl.login.callback.handler.class": f"{MODULES}oauthbearer.OAuthBearerLoginCallbackHandler",
            "sasl.oauthbearer.token.endpoint.url": (folder / "token").as_uri(),
        }
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    return settings | {
        "sasl.jaas.config": f'{MODULES}{module} required username="{user}" password="{PASSWORD}";'
    }

"""Fuzz targets for what a peer sends before its login, and for JAAS strings and JKS files."""

import contextlib
import hashlib

from barnabas.security.errors import LoginFailed, SecurityConfigError
from barnabas.security.jaas import parse_jaas
from barnabas.security.jks import MAGIC, decrypt_key, read_jks
from barnabas.security.sasl import OAuthBearerServer, PlainServer
from barnabas.security.scram import MECHANISMS, ScramClient, ScramServer
from tests.fuzz.targets import Target

SHA256 = MECHANISMS["SCRAM-SHA-256"]
SECRET = hashlib.sha256(b"what no input can guess").digest()
CREDENTIAL = SHA256.credential(SECRET, b"salt", 4096)


def refuse(_token):
    raise LoginFailed("no token is valid")


def sasl(data):
    """Messages separated by 0xFF, to each mechanism: an answer or a refusal, and never a login."""
    messages = data.split(b"\xff")[:2]
    for server in (
        PlainServer({"user": SECRET.hex()}),
        OAuthBearerServer(refuse),
        ScramServer(SHA256, lambda *_: CREDENTIAL, "server", SECRET),
    ):
        with contextlib.suppress(LoginFailed):
            for message in messages:
                server.step(message)
        assert not server.done
    client = ScramClient(SHA256, "user", "client")
    with contextlib.suppress(LoginFailed):
        assert 4096 <= client.challenge(messages[0])[1] <= 16_384
        client.final(SECRET)
        client.verify(messages[-1])
        raise AssertionError("a server without the password was believed")


def sasl_seeds():
    yield b"\0user\0password"
    yield b"n,a=user,\x01auth=Bearer a.b.c\x01key=value\x01\x01\xff\x01"
    yield b"n,,n=user,r=client\xffc=biws,r=clientserver,p=" + b"A" * 43 + b"="
    yield b"r=clientserver,s=c2FsdA==,i=4096\xffv=AAAA"


def jaas(data):
    with contextlib.suppress(SecurityConfigError):
        assert len(parse_jaas(data.decode(errors="replace")).options) <= data.count(b"=")


def jaas_seeds():
    yield b'a.Module required user="x\\"\\101" /* c */ password=\'y\' // c\n debug=true;'


def jks(data):
    with contextlib.suppress(SecurityConfigError):
        for key, _ in read_jks(data, None).keys:
            assert len(decrypt_key(key, "changeit")) < len(data)


def jks_seeds():
    def sized(data, size=4):
        return len(data).to_bytes(size) + data

    head, certificate = sized(b"alias", 2) + bytes(8), sized(b"X.509", 2) + sized(b"der")
    key = b"\x30\x31\x30\x00\x04\x2d" + bytes(45)
    one, two = (1).to_bytes(4), (2).to_bytes(4)
    yield (
        MAGIC
        + two
        + two
        + one
        + head
        + sized(key)
        + one
        + certificate
        + two
        + head
        + certificate
        + bytes(20)
    )


TARGETS = {
    "sasl": Target(sasl, sasl_seeds),
    "jaas": Target(jaas, jaas_seeds),
    "jks": Target(jks, jks_seeds),
}

"""Connections of every kind to a real node, each from its start to its end.

The client is a bare socket, so that all objects of the product in this process are the node's.
"""

import hashlib
import socket
import ssl
import struct
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from barnabas.security.scram import MECHANISMS, ScramClient
from barnabas.wire.message import Message
from barnabas.wire.messages.metadata_request import MetadataRequest
from barnabas.wire.messages.sasl_authenticate_request import SaslAuthenticateRequest
from barnabas.wire.messages.sasl_handshake_request import SaslHandshakeRequest
from tests.server.hostile.floods import fetch
from tests.server.hostile.target import Client, request
from tests.server.security.secured import CA, PASSWORD, token

TRUST = ssl.create_default_context(cadata=CA.certificate)
SCRAM = "SCRAM-SHA-512"


class Peer(Client):
    """One connection to a listener with the security protocol `protocol`."""

    def __init__(self, port: int, protocol: str) -> None:
        super().__init__(("127.0.0.1", port))
        self._protocol = protocol

    def call(self, message: Message, version: int = 1) -> Any:
        return self.ask(message, version)

    def secure(self) -> None:
        if self._protocol.endswith("SSL"):
            self.socket = TRUST.wrap_socket(self.socket, server_hostname="127.0.0.1")

    def log_in(self, mechanism: str = "PLAIN", password: str = PASSWORD) -> bool:
        """Whether the node accepts the login."""
        if not self._protocol.startswith("SASL"):
            return True
        if self.call(SaslHandshakeRequest(mechanism)).error_code:
            return False
        message = f"\0admin\0{password}".encode()
        if mechanism == "OAUTHBEARER":
            bearer = token("admin") if password == PASSWORD else token("admin", aud="other")
            message = f"n,,\1auth=Bearer {bearer}\1\1".encode()
        elif mechanism == SCRAM:
            scram = ScramClient(MECHANISMS[SCRAM], "admin", "nonce")
            first = self.call(SaslAuthenticateRequest(scram.first)).auth_bytes
            salt, iterations = scram.challenge(bytes(first))
            message = scram.final(
                hashlib.pbkdf2_hmac("sha512", password.encode(), salt, iterations)
            )
        response = self.call(SaslAuthenticateRequest(message))
        if mechanism == "OAUTHBEARER" and response.auth_bytes:
            response = self.call(SaslAuthenticateRequest(b"\1"))
        return not response.error_code

    def ready(self, mechanism: str = "PLAIN") -> None:
        self.secure()
        assert self.log_in(mechanism)
        assert self.call(MetadataRequest([]), 12).brokers

    def reset(self) -> None:
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def silent(peer: Peer) -> None:
    peer.reset()


def half_a_request(peer: Peer) -> None:
    peer.ready()
    peer.send(struct.pack(">ihh", 900_000, 0, 9) + bytes(100_000))


def parked_fetch(peer: Peer) -> None:
    peer.ready()
    peer.send(request(fetch("t", 0, max_wait_ms=600_000, min_bytes=1 << 30), 12) * 2)


def unread_response(peer: Peer) -> None:
    peer.ready()
    peer.send(request(fetch("t", 0), 12))
    peer.socket.recv(1)
    peer.reset()


def wrong_protocol(peer: Peer) -> None:
    peer.send(b"GET / HTTP/1.1\r\n\r\n")
    with suppress(ConnectionResetError):
        while peer.socket.recv(100):
            pass


def malformed_request(peer: Peer) -> None:
    peer.ready()
    peer.send(struct.pack(">ihhih", 11, 3, 12, 1, -1) + b"\xff")
    assert peer.closed_by_node()


def untrusted_certificate(peer: Peer) -> None:
    with suppress(ssl.SSLError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(peer.socket, server_hostname="node")


def logins(mechanism: str, password: str) -> Callable[[Peer], None]:
    def churn(peer: Peer) -> None:
        peer.secure()
        assert peer.log_in(mechanism, password) == (password == PASSWORD)

    return churn


def reauthentication(peer: Peer) -> None:
    peer.ready("OAUTHBEARER")
    assert peer.log_in("OAUTHBEARER")


def abandoned_login(peer: Peer) -> None:
    peer.secure()
    peer.call(SaslHandshakeRequest(SCRAM))


def kinds(protocol: str) -> dict[str, Callable[[Peer], None]]:
    """The ways in which a connection to such a listener can go."""
    ways = [Peer.ready, silent, half_a_request, parked_fetch, unread_response]
    ways += [wrong_protocol, malformed_request]
    if protocol.endswith("SSL"):
        ways.append(untrusted_certificate)
    if not protocol.startswith("SASL"):
        return {each.__name__: each for each in ways}
    found = {each.__name__: each for each in (*ways, reauthentication, abandoned_login)}
    for mechanism in ("PLAIN", SCRAM, "OAUTHBEARER"):
        found[mechanism] = logins(mechanism, PASSWORD)
        found[f"failed {mechanism}"] = logins(mechanism, "wrong")
    return found | {"unknown mechanism": logins("GSSAPI", "wrong")}

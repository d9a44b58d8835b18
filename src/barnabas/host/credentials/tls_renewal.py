"""Checks a listener's new key store and trust store before they replace those in use.

Stores are reloaded when their files change. Without these checks, one bad file would lock out every
client and every other node. The checks are Kafka's (KIP-226, KIP-978), plus one of the
certificate's validity dates. All calls block.
"""

import ssl
import threading
from contextlib import suppress
from datetime import UTC, datetime
from typing import NamedTuple

from cryptography import x509

from barnabas.host.credentials.certificates import expiries
from barnabas.host.credentials.keystores import (
    client_context,
    identity_pem,
    is_cut_off,
    server_context,
)
from barnabas.security.errors import SecurityConfigError
from barnabas.security.settings import TlsSettings
from barnabas.telemetry import get_logger

READ_ATTEMPTS = 5

log = get_logger("barnabas.http")


class Stores(NamedTuple):
    """A snapshot of a listener's key store and trust store."""

    settings: TlsSettings
    server: ssl.SSLContext
    client: ssl.SSLContext | None
    """The context for connecting to other nodes. None if nodes don't use this listener."""
    certificate: x509.Certificate | None
    """The listener's certificate. None if OpenSSL can parse it but `cryptography` can't."""
    expires_ms: int | None
    """The earliest expiry in the certificate's chain."""
    cut_off: bool
    """Whether the chain's file was only partly written."""


class ServedCertificate:
    """The certificate of an HTTPS port, which follows its files.

    `context` always holds a matching key and certificate. Files that can't replace them, such as a
    pair of which only one is written yet, leave the reason in `error` until they are corrected.
    Unlike a node's, the certificate may change its subject and names, as public CAs do.

    The constructor raises `SecurityConfigError`.
    """

    def __init__(self, settings: TlsSettings, client_auth: str = "none") -> None:
        self._client_auth = client_auth
        self._stores = read_stores(settings, client_auth, between_nodes=False)
        self._refreshing = threading.Lock()
        self.error = ""

    @property
    def context(self) -> ssl.SSLContext:
        """The context for a new connection."""
        return self._stores.server

    @property
    def expires_ms(self) -> int | None:
        """The earliest expiry in the chain that is served, if it is known."""
        return self._stores.expires_ms

    def refresh(self, settings: TlsSettings | None = None) -> None:
        """Switch to changed files, or to those of `settings`. Any thread may call this."""
        with self._refreshing:
            settings = settings or self._stores.settings
            try:
                if server_context(settings, self._client_auth) is not self.context:
                    new = read_stores(settings, self._client_auth, between_nodes=False)
                    check_renewal(self._stores, new, any_subject=True, any_names=True)
                    self._stores = new
                    log.info("HTTPS: certificate reloaded")
                self.error = ""
            except SecurityConfigError as error:
                if self.error != str(error):
                    log.error("HTTPS keeps its certificate. %s", error)
                self.error = str(error)


def read_stores(settings: TlsSettings, client_auth: str, *, between_nodes: bool) -> Stores:
    """Read a consistent snapshot of a listener's stores. Raises `SecurityConfigError`."""
    for _ in range(READ_ATTEMPTS):
        server = server_context(settings, client_auth)
        certificate = expires_ms = None
        with suppress(ValueError):
            chain = identity_pem(settings) or ""
            certificate = x509.load_pem_x509_certificates(chain.encode())[0]
            expires_ms = min(end_ms for _, end_ms in expiries(chain))
        cut_off = is_cut_off(settings)
        client = client_context(settings) if between_nodes else None
        # The cache returns the same context only if no file was replaced meanwhile. Otherwise read
        # again, or we would check one certificate and serve another.
        if server_context(settings, client_auth) is server:
            return Stores(settings, server, client, certificate, expires_ms, cut_off)
    raise SecurityConfigError("The key store or the trust store keeps changing while it is read.")


def check_renewal(old: Stores, new: Stores, *, any_subject: bool, any_names: bool) -> None:
    """Raise `SecurityConfigError` if the stores `new` must not replace the stores `old`.

    `any_subject` lets the certificate's subject change (`ssl.allow.dn.changes`). `any_names` lets
    the certificate drop host names (`ssl.allow.san.changes`).
    """
    if new.cut_off and not old.cut_off:
        raise SecurityConfigError("The new certificate's file is only partly written.")
    before, after = old.certificate, new.certificate
    if before is not None and after is not None:
        if _is_valid(before) and not _is_valid(after):
            raise SecurityConfigError(
                f"The new certificate is valid only from {after.not_valid_before_utc:%F %R} to "
                f"{after.not_valid_after_utc:%F %R} UTC."
            )
        if not any_subject and before.subject != after.subject:
            raise SecurityConfigError(
                f"The new certificate is for {after.subject.rfc4514_string()}, not for "
                f"{before.subject.rfc4514_string()}. Set ssl.allow.dn.changes=true, or restart."
            )
        if not any_names and (lost := _names(before) - _names(after)):
            raise SecurityConfigError(
                f"The new certificate does not name {', '.join(sorted(lost))}. Set "
                "ssl.allow.san.changes=true, or restart."
            )
    if old.client is None or new.client is None or _handshake(old.client, old, before):
        return  # nodes don't use this listener, or can't connect even with the old stores
    for client, server in ((old.client, new), (new.client, old), (new.client, new)):
        if problem := _handshake(client, server, server.certificate):
            raise SecurityConfigError(
                f"Nodes with the old and the new stores could not connect: {problem}. Add a new "
                "CA to the trust stores of all nodes first, then replace the key stores."
            )


def _is_valid(certificate: x509.Certificate) -> bool:
    return certificate.not_valid_before_utc <= datetime.now(UTC) <= certificate.not_valid_after_utc


def _names(certificate: x509.Certificate) -> set[str]:
    try:
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound, ValueError:
        return set()
    return {str(name.value).lower() for name in found.value}


def _handshake(
    client: ssl.SSLContext, server: Stores, certificate: x509.Certificate | None
) -> str | None:
    """Try a TLS handshake in memory. Returns the reason if it fails, and None if it succeeds.

    The client connects to one of the host names in `certificate`.
    """
    host = min(_names(certificate) if certificate else (), default="localhost").replace("*", "a")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    try:
        waiting = [
            client.wrap_bio(down, up, server_hostname=host),
            server.server.wrap_bio(up, down, server_side=True),
        ]
        for _ in range(8):
            for side in list(waiting):
                with suppress(ssl.SSLWantReadError):
                    side.do_handshake()
                    waiting.remove(side)
    except (ssl.SSLError, ValueError) as error:
        return getattr(error, "verify_message", None) or str(getattr(error, "reason", error))
    return "the handshake does not end" if waiting else None

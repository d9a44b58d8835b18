"""Errors of security settings and of logins. Their messages never contain a secret."""

from __future__ import annotations


class SecurityConfigError(ValueError):
    """A setting, key store or trust store cannot be used."""


class LoginFailed(Exception):
    """The other side of a SASL exchange is not who it says, or breaks the mechanism's rules."""


class TlsFailed(ConnectionError):
    """A TLS handshake or record was refused, by this side or the other."""

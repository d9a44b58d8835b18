"""Errors of security settings and of logins. Their messages never contain a secret."""


class SecurityConfigError(ValueError):
    """A setting, key store or trust store cannot be used."""


class LoginFailed(Exception):
    """A SASL login failed: the credentials are wrong, or the peer broke the mechanism's rules."""


class TlsFailed(ConnectionError):
    """A TLS handshake or record was refused, by this side or the other."""

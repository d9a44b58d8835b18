"""The checks that all HTTP servers share: Basic authentication (RFC 7617) and the Host header."""

import base64
import hmac
from collections.abc import Mapping
from urllib.parse import urlsplit

from barnabas.wire.addresses import is_loopback


def basic_login(authorization: str) -> tuple[str, str] | None:
    """The user name and the password in an Authorization header, or None if it has none."""
    scheme, _, encoded = authorization.strip().partition(" ")
    try:
        user, _, password = base64.b64decode(encoded.strip(), validate=True).decode().partition(":")
    except ValueError:
        return None
    return (user, password) if scheme.lower() == "basic" else None


def basic_user(authorization: str, passwords: Mapping[str, str]) -> str | None:
    """The user named in an Authorization header if the password is correct, otherwise None."""
    if (login := basic_login(authorization)) is None:
        return None
    user, password = login
    expected = passwords.get(user)
    matches = hmac.compare_digest(password.encode(), (expected or "").encode())
    return user if expected is not None and matches else None


def is_own_host(header: str, name: str | None = None) -> bool:
    """Whether a Host header names a loopback address or the server's advertised `name`.

    On a loopback port, a request for any other host comes from a web page that uses DNS rebinding
    to get past the browser's origin checks.
    """
    try:
        host = urlsplit(f"//{header}").hostname
    except ValueError:
        return False
    return is_loopback(host) or (name is not None and host == name.lower())

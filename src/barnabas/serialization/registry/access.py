"""Finds a registry's address, login and TLS settings among a Kafka client's settings.

The login in the settings belongs to their `schema.registry.url`. It is never sent to another
registry that the caller names instead.
"""

import ssl
from collections.abc import Mapping
from typing import NamedTuple

from barnabas.host.credentials.environment import renewed
from barnabas.host.credentials.keystores import client_context
from barnabas.security.errors import SecurityConfigError
from barnabas.security.registry_settings import PREFIX, URL
from barnabas.security.settings import client_security, tls_settings
from barnabas.serialization.registry.requests import authorization, parse_urls


class Access(NamedTuple):
    """The arguments of `RegistryClient` that say how to reach a registry."""

    url: str
    basic_auth: str | None
    bearer_token: str | None
    ssl_context: ssl.SSLContext | None


def access_of(settings: Mapping[str, object], url: str | None = None) -> Access | None:
    """Return the access to `url`, or else to `schema.registry.url`, or None if neither is set.

    Raises `ValueError` if a setting is invalid.
    """
    own = _text(settings, URL)
    url = url or own
    if url is None:
        return None
    try:
        addresses = parse_urls(url)
        if (
            url != own
            and own
            and not {a[:4] for a in addresses} <= {a[:4] for a in parse_urls(own)}
        ):
            settings = {}
    except ValueError as error:
        raise ValueError(f"{URL}: {error}" if url == own else str(error)) from None
    tls = {k.removeprefix(PREFIX): v for k, v in settings.items() if k.startswith(f"{PREFIX}ssl.")}
    try:
        secure = tls and any(each.secure for each in addresses)
        context = client_context(tls_settings(tls)) if secure else None
    except SecurityConfigError as error:
        raise ValueError(f"{PREFIX}ssl.*: {error}") from None
    has_login = any(each.user for each in addresses)
    return Access(
        url,
        None if has_login else _login(settings),
        None if has_login else _token(settings),
        context,
    )


def current_login(settings: Mapping[str, object]) -> str | None:
    """Return the Authorization header for settings whose registry is that of a followed file."""
    settings = renewed(settings)
    return authorization(_login(settings), _token(settings))


def _login(settings: Mapping[str, object]) -> str | None:
    source = (_text(settings, "basic.auth.credentials.source") or "USER_INFO").upper()
    if source == "SASL_INHERIT":
        sasl = client_security(settings).sasl
        if sasl is None or sasl.password is None:
            raise ValueError("basic.auth.credentials.source=SASL_INHERIT needs a SASL password")
        return f"{sasl.username}:{sasl.password}"
    if source not in ("USER_INFO", "URL"):
        raise ValueError("basic.auth.credentials.source is USER_INFO, URL or SASL_INHERIT")
    login = _text(settings, "basic.auth.user.info")
    if login is not None and ":" not in login:
        raise ValueError("basic.auth.user.info must be USER:PASSWORD")
    return login


def _token(settings: Mapping[str, object]) -> str | None:
    source = _text(settings, "bearer.auth.credentials.source") or "STATIC_TOKEN"
    if source.upper() != "STATIC_TOKEN":
        raise ValueError("bearer.auth.credentials.source: only STATIC_TOKEN is supported")
    return _text(settings, "bearer.auth.token")


def _text(settings: Mapping[str, object], name: str) -> str | None:
    value = settings.get(PREFIX + name) or settings.get(name) or ""
    text = ",".join(value) if isinstance(value, list | tuple) else str(value)
    return text.strip() or None

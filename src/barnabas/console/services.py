"""Sends HTTP requests to Connect workers and Streams applications.

Only the addresses that were given when the console started are ever contacted.
"""

import base64
import json
import re
import ssl
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.host.net.http import HttpFailed, HttpRequest, exchange
from barnabas.security.layers import merged
from barnabas.security.registry_settings import PREFIX, REGISTRY_NAMES, URL
from barnabas.serialization.registry.requests import parse_urls
from barnabas.web.threads import in_threads_of

_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")
_READ_TIMEOUT_MS: Final = 5_000
_WRITE_TIMEOUT_MS: Final = 25_000


def without_login(url: str) -> str:
    """Return the URL without `user:password@`, so that the page can show it."""
    parts = urlsplit(url)
    return parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()


def trusting(ca_file: str | None) -> ssl.SSLContext | None:
    """Return a TLS context that trusts the system's CAs and those in `ca_file`, if a file is given.

    Raises `ConsoleError` if the file cannot be loaded.
    """
    if ca_file is None:
        return None
    context = ssl.create_default_context()
    try:
        context.load_verify_locations(ca_file)
    except OSError as error:
        raise ConsoleError(f"{ca_file} must be a PEM file with certificates: {error}") from None
    return context


def with_registry_settings(config: ConsoleConfig) -> ConsoleConfig:
    """Make the registry's clients trust `ca_file`, unless their settings name other CAs.

    The settings of a registry other than `schema_registry` are dropped. The clients would ignore them,
    together with all that the console adds.
    """
    settings = dict(config.consumer)
    if config.schema_registry and settings.get(URL):
        urls = config.schema_registry, str(settings[URL])
        used, named = ({each[:4] for each in parse_urls(url)} for url in urls)
        if not used <= named:
            settings = {k: v for k, v in settings.items() if k not in REGISTRY_NAMES}
    if config.ca_file and (context := trusting(config.ca_file)):
        own = _CERTIFICATE.findall(Path(config.ca_file).read_text("latin-1"))
        system = map(ssl.DER_cert_to_PEM_cert, context.get_ca_certs(binary_form=True))
        settings = merged({f"{PREFIX}ssl.ca.pem": "\n".join([*own, *system])}, settings)
    return replace(config, consumer=settings)


async def call(
    url: str,
    method: str,
    target: str,
    body: object = None,
    *,
    trust: ssl.SSLContext | None,
    as_text: bool = False,
) -> Any:
    """Send a request, and return the decoded JSON of the response, or with `as_text` its text.

    If `trust` is None, HTTPS trusts the system's CAs. Raises `ConsoleError` if the request fails.
    """
    parts = urlsplit(url)
    headers = {"Content-Type": "application/json", "Accept": "application/json"}
    if login := unquote(parts.netloc.rpartition("@")[0]):
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    secure = parts.scheme == "https"
    request = HttpRequest(
        secure,
        parts.hostname or "",
        parts.port or (443 if secure else 80),
        method,
        parts.path.rstrip("/") + target,
        headers,
        None if body is None else json.dumps(body).encode(),
    )
    timeout_ms = _READ_TIMEOUT_MS if method == "GET" else _WRITE_TIMEOUT_MS
    try:
        send = partial(exchange, request, timeout_ms=timeout_ms, max_bytes=16 << 20, context=trust)
        response = await in_threads_of(url, send)
        if response.status == 401:
            raise ConsoleError(
                f"{without_login(url)} refuses the login. Write it as USER:PASSWORD@ in the URL.",
                502,
            )
        if as_text and response.status < 300:
            return response.body.decode(errors="replace")
        found = json.loads(response.body or b"null")
    except HttpFailed as error:
        raise ConsoleError(f"{without_login(url)} cannot be reached: {error}", 502) from None
    except ValueError:
        raise ConsoleError(f"{without_login(url)} does not answer with JSON.", 502) from None
    if response.status >= 300:
        message = found.get("message") or found.get("error") if isinstance(found, dict) else None
        raise ConsoleError(f"{without_login(url)}: {message or f'HTTP {response.status}'}")
    return found

"""Sends HTTP requests to Connect workers and Streams applications.

Only the addresses that were given when the console started are ever contacted.
"""

from __future__ import annotations

import asyncio
import base64
import json
import ssl
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from barnabas.console.errors import ConsoleError
from barnabas.host.net.http import HttpFailed, HttpRequest, exchange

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


async def call(
    url: str, method: str, target: str, body: object = None, *, trust: ssl.SSLContext | None
) -> Any:
    """Send a request, and return the decoded JSON of the response.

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
        response = await asyncio.to_thread(
            exchange, request, timeout_ms=timeout_ms, max_bytes=16 << 20, context=trust
        )
        if response.status == 401:
            raise ConsoleError(
                f"{without_login(url)} refuses the login. Write it as USER:PASSWORD@ in the URL.",
                502,
            )
        found = json.loads(response.body or b"null")
    except HttpFailed as error:
        raise ConsoleError(f"{without_login(url)} cannot be reached: {error}", 502) from None
    except ValueError:
        raise ConsoleError(f"{without_login(url)} does not answer with JSON.", 502) from None
    if response.status >= 300:
        message = found.get("message") or found.get("error") if isinstance(found, dict) else None
        raise ConsoleError(f"{without_login(url)}: {message or f'HTTP {response.status}'}")
    return found

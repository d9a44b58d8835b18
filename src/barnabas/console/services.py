"""Requests to Connect and to Streams applications, at the addresses given at the start only."""

from __future__ import annotations

import asyncio
import base64
import json
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from barnabas.console.errors import ConsoleError
from barnabas.host.http import HttpFailed, HttpRequest, exchange

_READ_TIMEOUT_MS: Final = 5_000
_WRITE_TIMEOUT_MS: Final = 25_000


def without_login(url: str) -> str:
    """The URL as the page may show it."""
    parts = urlsplit(url)
    return parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()


async def call(url: str, method: str, target: str, body: object = None) -> Any:
    """The JSON of a response. Raises `ConsoleError`."""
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
            exchange, request, timeout_ms=timeout_ms, max_bytes=16 << 20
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

"""Sends requests to a worker's REST API, for the command line and for other workers."""

import base64
import hmac
import json
import ssl
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlsplit

from barnabas.connect.errors import ConnectError
from barnabas.connect.runtime.calls import in_thread
from barnabas.host.net.http import HttpFailed, HttpRequest, HttpResponse, exchange

if TYPE_CHECKING:
    from barnabas.connect.runtime.worker_config import WorkerConfig

TIMEOUT_MS: Final = 90_000
SIGNATURE: Final = "X-Connect-Authorization"
ALGORITHM: Final = "X-Connect-Request-Signature-Algorithm"


class RestError(ConnectError):
    """An error response of the REST API, with its HTTP status."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Unreachable(RestError):
    """No worker responds at the address."""


def path_of(*segments: object) -> str:
    """Join `segments` into a URL path, and percent-encode each of them."""
    return "/" + "/".join(quote(str(each), safe="") for each in segments)


def signature(key: bytes, body: bytes) -> str:
    """Return the HMAC of `body`, which proves that a request comes from a worker of the group."""
    return base64.b64encode(hmac.digest(key, body, "sha256")).decode()


def send(
    url: str,
    method: str,
    target: str,
    body: bytes | None,
    headers: Mapping[str, str],
    context: ssl.SSLContext | None = None,
) -> HttpResponse:
    """Send one request to the worker at `url`, and wait for the response. Raises `Unreachable`."""
    parts = urlsplit(url)
    secure, host = parts.scheme == "https", parts.hostname or ""
    port = parts.port or (443 if secure else 80)
    sent = {"Content-Type": "application/json", "Accept": "application/json", **headers}
    request = HttpRequest(secure, host, port, method, parts.path.rstrip("/") + target, sent, body)
    try:
        return exchange(request, timeout_ms=TIMEOUT_MS, max_bytes=64 << 20, context=context)
    except HttpFailed as error:
        raise Unreachable(500, f"the worker at {host}:{port} does not answer: {error}") from None


def decoded(response: HttpResponse) -> Any:
    """Return the JSON body of a response. Raises `RestError` for an error status."""
    try:
        body = json.loads(response.body or b"null")
    except ValueError:
        text = f"the response (HTTP {response.status}) is not JSON; is it a Connect worker?"
        raise RestError(max(response.status, 500), text) from None
    if response.status >= 300:
        message = body.get("message") if isinstance(body, dict) else None
        raise RestError(response.status, str(message or f"HTTP {response.status}"))
    return body


class Peers:
    """The client with which a worker sends requests to the other workers of its group."""

    def __init__(self, config: WorkerConfig) -> None:
        self._config = config
        self._last: ssl.SSLContext | None = None

    def _context(self) -> ssl.SSLContext:
        prefix, config = "listeners.https.ssl.", self._config
        try:
            context = ssl.create_default_context(cafile=config[f"{prefix}truststore.location"])
            if keystore := config[f"{prefix}keystore.location"]:
                context.load_cert_chain(keystore, password=config[f"{prefix}key.password"] or "")
            self._last = context
        except OSError:
            # A renewal may be half written. The worker's own listener reports that.
            if self._last is None:
                raise
        return self._last

    async def request(
        self, url: str, method: str, target: str, body: bytes | None, headers: Mapping[str, str]
    ) -> HttpResponse:
        """Call `send` in a thread, with the worker's TLS settings."""
        context = self._context() if url.startswith("https") else None
        return await in_thread(partial(send, url, method, target, body, headers, context))

    async def signed(
        self, url: str, method: str, segments: Sequence[str], value: object, key: bytes
    ) -> None:
        """Send a request to an internal route, signed with the session `key`.

        Raises `RestError`.
        """
        body = b"" if value is None else json.dumps(value).encode()
        headers = {SIGNATURE: signature(key, body), ALGORITHM: "HmacSHA256"}
        decoded(await self.request(url, method, path_of(*segments), body, headers))

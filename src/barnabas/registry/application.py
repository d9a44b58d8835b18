"""The REST API as an ASGI application.

This layer negotiates media types, limits the size of bodies, and says who may call the registry.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

import msgspec
from starlette.responses import PlainTextResponse
from starlette.types import Receive, Scope, Send

from barnabas.host.net.http_status import SCOPE_KEY, HttpStatus
from barnabas.metrics.http_port import port_samples
from barnabas.metrics.names import REGISTRY
from barnabas.metrics.prometheus import CONTENT_TYPE, Metrics
from barnabas.registry.api import Api, PlainText, Request
from barnabas.registry.errors import Code, RegistryError, status_of
from barnabas.registry.logins import Logins, Right
from barnabas.registry.store import Store
from barnabas.telemetry import get_logger
from barnabas.web import origins
from barnabas.web.errors import AccessError
from barnabas.web.guard import Guard, Policy

MAX_BODY_BYTES: Final = 4 << 20
MEDIA_TYPES: Final = (
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
)
_CHARSET: Final = re.compile(r'charset="?(utf-16(?:le|be)?|utf-32|iso-8859-1|windows-1252)')
_CODES: Final = {401: Code.UNAUTHORIZED, 403: Code.FORBIDDEN, 503: Code.STORE}

log = get_logger("barnabas.registry")


class Application:
    """Serves the REST API and the metrics of a store.

    Without `logins`, any request that is addressed to localhost may write. The application must
    then listen on loopback only. `scrapers` has the passwords that open only the metrics.
    """

    def __init__(
        self, store: Store, logins: Logins | None = None, scrapers: Mapping[str, str] | None = None
    ) -> None:
        self._store, self._api = store, Api(store)
        self._guard = Guard(
            Policy(
                pages=origins.only_reading("Requests from web pages are refused."),
                logins=None if logins is None else lambda _, header: logins.right(header),
                challenge='Basic realm="Schema registry", charset="UTF-8"',
                wrong_login="Unauthorized: a valid user name and password are required.",
                wrong_host="Without a login, address the registry as localhost.",
                scrapers=(logins and scrapers) or {},
                only_metrics="This login may only read /metrics.",
            )
        )
        self._port: HttpStatus | None = None
        self._responses = dict.fromkeys((2, 4, 5), 0)
        """The number of responses sent, by the first digit of their HTTP status."""

    def metrics(self) -> Metrics:
        """Return the registry's metrics. Any thread may call this.

        It uses the state in memory and does not read the topic. Scrapes of `/metrics` are not
        counted as requests.
        """
        live = [
            sum(not version.deleted for version in versions.copy().values())
            for versions in self._store.state.subjects.copy().values()
        ]
        samples = REGISTRY.samples(
            {},
            subjects=sum(map(bool, live)),
            versions=sum(live),
            store_failed=int(self._store.failed),
        )
        for digit, count in self._responses.items():
            samples += REGISTRY.samples({"status": f"{digit}xx"}, requests_total=count)
        return Metrics(samples + port_samples(self._port))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self._port = scope.get(SCOPE_KEY)
        headers = {name: value.decode("latin-1") for name, value in scope["headers"]}
        media_type = _accepted(headers.get(b"accept", ""))
        extra = []
        try:
            right = await self._guard.admit(scope, scope["path"], dict(scope["headers"]))
            if scope["path"] == "/metrics" and scope["method"] == "GET":
                await PlainTextResponse(self.metrics(), media_type=CONTENT_TYPE)(
                    scope, receive, send
                )
                return
            if media_type is None:
                raise RegistryError(Code.NOT_ACCEPTABLE, "HTTP 406 Not Acceptable")
            request = Request(
                scope["method"],
                scope["raw_path"].decode("latin-1"),
                scope["query_string"].decode("latin-1"),
                await _body(scope, receive, headers.get(b"content-type", "")),
                may_write=right is not Right.READ,
                all_fields=headers.get(b"confluent-accept-unknown-properties") == "true",
            )
            result = await self._api.handle(request)
            status = 204 if result is None else 200
        except RegistryError as error:
            status, result = error.status, {"error_code": error.code, "message": str(error)}
        except AccessError as error:
            code = _CODES[error.status]
            status, result = status_of(code), {"error_code": code, "message": str(error)}
            if error.challenge:
                extra = [(b"www-authenticate", error.challenge.encode())]
        except Exception:
            log.exception("%s %r failed", scope["method"], scope["path"])
            text = "Internal Server Error. The registry's log has the cause."
            status, result = 500, {"error_code": Code.INTERNAL, "message": text}
        self._responses[status // 100] += 1
        body = b""
        if result is not None:
            body = _encoded(result)
            extra.append((b"content-length", b"%d" % len(body)))
        extra.append((b"content-type", (media_type or MEDIA_TYPES[0]).encode()))
        await send({"type": "http.response.start", "status": status, "headers": extra})
        await send({"type": "http.response.body", "body": body})


def _encoded(result: object) -> bytes:
    return result.text.encode() if isinstance(result, PlainText) else msgspec.json.encode(result)


@lru_cache(maxsize=64)
def _accepted(header: str) -> str | None:
    """Return the entry of `MEDIA_TYPES` that an Accept header prefers, or None if it allows none."""
    best, best_weight = None, 0.0
    for part in (header.lower() or "*/*").split(","):
        name, _, parameters = (each.strip() for each in part.partition(";"))
        match = re.search(r"\bq=(\d*\.?\d+)", parameters)
        weight = float(match[1]) if match else 1.0
        if name.startswith("*") or name == "application/*":
            name, weight = MEDIA_TYPES[0], weight * 0.999
        if name in MEDIA_TYPES and weight > best_weight:
            best, best_weight = name, weight
    return best


async def _body(scope: Scope, receive: Receive, content_type: str) -> bytes:
    """Read the request body and convert it to UTF-8. Raises `RegistryError`."""
    if scope["method"] not in ("POST", "PUT"):
        return b""
    body, more = bytearray(), True
    while more:
        message = await receive()
        if message["type"] != "http.request":
            raise RegistryError(Code.BAD_REQUEST, "The client closed the connection.")
        body += message.get("body", b"")
        more = message.get("more_body", False)
        if len(body) > MAX_BODY_BYTES:
            text = f"A request may have at most {MAX_BODY_BYTES >> 20} MiB."
            raise RegistryError(Code.REQUEST_TOO_LARGE, text)
    name = content_type.partition(";")[0].strip().lower()
    if name not in (*MEDIA_TYPES, "application/octet-stream", ""):
        raise RegistryError(Code.UNSUPPORTED_MEDIA_TYPE, "HTTP 415 Unsupported Media Type")
    charset = _CHARSET.search(content_type.lower())
    try:
        return body.decode(charset[1] if charset else "utf-8-sig").encode()
    except UnicodeError as error:
        raise RegistryError(Code.BAD_REQUEST, f"The body can't be read: {error}") from None

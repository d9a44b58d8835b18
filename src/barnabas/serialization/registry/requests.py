"""Sends requests to a registry's REST API, and decodes its responses.

Only the class `Rest` does I/O.
"""

import base64
import hashlib
import json
import re
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple, TypeVar
from urllib.parse import unquote, urlsplit

from barnabas.host.background import Latch
from barnabas.host.net.http import HttpFailed, HttpRequest, HttpResponse, exchange
from barnabas.host.random_ import HostRandom
from barnabas.serialization.registry.schemas import (
    AVRO,
    Reference,
    RegistryError,
    RegistryUnavailable,
    Rule,
    Schema,
    SchemaNotFound,
)
from barnabas.serialization.wire import MAX_ID
from barnabas.wire.backoff import backoff_ms

CONTENT_TYPE: Final = "application/vnd.schemaregistry.v1+json"
MAX_SHOWN_CHARS: Final = 500
MAX_REFERENCES: Final = 1_000
T = TypeVar("T")
_TRY_AGAIN: Final = frozenset({408, 429})


class RegistryUrl(NamedTuple):
    """One address of a registry. `path` has no slash at its end."""

    secure: bool
    host: str
    port: int
    path: str
    user: str | None


def parse_urls(url: str | Sequence[str]) -> tuple[RegistryUrl, ...]:
    """Parse a list of registry URLs, or a string of them with commas. Raises `ValueError`."""
    texts = url.split(",") if isinstance(url, str) else list(url)
    found = tuple(_parse_url(text.strip()) for text in texts if text.strip())
    if not found:
        raise ValueError("the registry needs a URL such as http://localhost:8081")
    return found


def _parse_url(text: str) -> RegistryUrl:
    """Parse one registry URL. Raises `ValueError`.

    The error never shows the URL, because a malformed one may have a password anywhere.
    """
    try:
        parts = urlsplit(text)
        secure = parts.scheme == "https"
        port = parts.port or (443 if secure else 80)
        stray = parts.query or parts.fragment or "@" in parts.path or " " in parts.path
        if parts.scheme in ("http", "https") and parts.hostname and not stray:
            user = None
            if parts.username is not None:
                user = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
            return RegistryUrl(secure, parts.hostname, port, parts.path.rstrip("/"), user)
    except ValueError:
        pass
    raise ValueError(
        "not the URL of a registry, such as http://localhost:8081; percent-encode any of , / ? # @ "
        "in a password, or pass it as basic_auth"
    )


def authorization(basic_auth: str | None, bearer_token: str | None) -> str | None:
    """Return the value of the Authorization header, or None without a login.

    Raises `ValueError` if the login is malformed, or if both kinds are given.
    """
    if basic_auth is not None and bearer_token is not None:
        raise ValueError("give basic_auth or bearer_token, not both")
    if bearer_token is not None:
        # A token that was read from a file ends with a line break.
        token = bearer_token.strip()
        if not token.isascii() or not token.isprintable():
            raise ValueError("bearer_token contains characters that an HTTP header cannot hold")
        return f"Bearer {token}"
    if basic_auth is None:
        return None
    if ":" not in basic_auth:
        raise ValueError("basic_auth is user:password")
    return "Basic " + base64.b64encode(basic_auth.encode()).decode("ascii")


class Rest:
    """Sends a request to each address in turn until one responds, and retries if none does."""

    def __init__(
        self,
        addresses: Sequence[RegistryUrl],
        authorized: str | None,
        *,
        timeout_ms: int,
        retries: int,
        backoff_ms: int,
        backoff_max_ms: int,
        max_response_bytes: int,
        context: ssl.SSLContext | None,
    ) -> None:
        self._places = list(addresses)
        self.identity = hashlib.sha256(repr((self._places, authorized)).encode()).digest()
        """Equal for the clients that ask the same addresses with the same login."""
        self._authorized = authorized
        self.renew: Callable[[], str | None] | None = None
        """Returns the Authorization header before each request, if the login can change."""
        self._timeout_ms = timeout_ms
        self._retries = retries
        self._backoff_ms = backoff_ms, backoff_max_ms
        self._max_response_bytes = max_response_bytes
        self._context = context
        self._first = 0
        """The index of the address that responded last. The next request tries it first."""

    def ask(self, method: str, target: str, read: Callable[[Any], T], body: object = None) -> T:
        """Send a request, and return the result of `read` for the response's JSON. Blocks.

        If `read` raises `ValueError`, `TypeError` or `KeyError`, the response counts as unusable
        and the next address is tried. Raises `RegistryError`.
        """
        data = None if body is None else json.dumps(body).encode()
        met = failure = ""
        if self.renew is not None and self._authorized is not None:
            with suppress(ValueError):
                self._authorized = self.renew() or self._authorized
        for attempt in range(self._retries + 1):
            if attempt:
                Latch().wait(backoff_ms(attempt - 1, *self._backoff_ms, HostRandom().below) / 1000)
            for step in range(len(self._places)):
                index = (self._first + step) % len(self._places)
                place = self._places[index]
                try:
                    answer = exchange(
                        self._request(place, method, target, data),
                        timeout_ms=self._timeout_ms,
                        max_bytes=self._max_response_bytes,
                        context=self._context,
                    )
                    found = _decode_response(
                        self._redacted(answer, place), f"{method} {target}", read
                    )
                except (HttpFailed, _UnusableResponse) as error:
                    met = f"{place.host}:{place.port}: {error}"
                    if isinstance(error, _ServerError):
                        failure = met
                    continue
                self._first = index
                return found
        if failure:
            raise RegistryUnavailable(
                f"the schema registry fails {method} {target} after {self._retries + 1} tries, "
                f"last error: {failure}",
                status=_ServerError.status,
            )
        raise RegistryUnavailable(
            f"no schema registry answers {method} {target} after {self._retries + 1} tries at "
            f"{len(self._places)} address(es), last error: {met}; is the URL right, is it running?"
        )

    def _request(
        self, place: RegistryUrl, method: str, target: str, data: bytes | None
    ) -> HttpRequest:
        headers = {"Accept": f"{CONTENT_TYPE}, application/json", "Connection": "close"}
        if data is not None:
            headers["Content-Type"] = CONTENT_TYPE
        authorized = self._authorized or authorization(place.user, None)
        if authorized is not None:
            headers["Authorization"] = authorized
        return HttpRequest(
            place.secure, place.host, place.port, method, place.path + target, headers, data
        )

    def _redacted(self, answer: HttpResponse, place: RegistryUrl) -> HttpResponse:
        """Remove our credentials from the body of an error response, because some proxies echo
        them.
        """
        authorized = self._authorized or authorization(place.user, None)
        if authorized is None or answer.status < 300:
            return answer
        scheme, _, token = authorized.encode().partition(b" ")
        hidden = [token]
        if scheme == b"Basic":
            hidden.append(base64.b64decode(token).partition(b":")[2])
        body = answer.body
        for secret in filter(None, hidden):
            body = re.sub(rb"(?<!\w)%b(?!\w)" % re.escape(secret), b"[hidden]", body)
        return replace(answer, body=body)


class _UnusableResponse(Exception):
    """The server gave no usable response, so try the next address or retry."""


class _ServerError(_UnusableResponse):
    """The registry is running, but could not serve the request. A proxy would use another status."""

    status = 500


def _decode_response(answer: HttpResponse, what: str, read: Callable[[Any], T]) -> T:
    if answer.status >= 500 or answer.status in _TRY_AGAIN:
        unusable = _ServerError if answer.status == _ServerError.status else _UnusableResponse
        raise unusable(f"status {answer.status}: {_error_details(answer.body)[1]}")
    if not 200 <= answer.status < 300:
        code, message = _error_details(answer.body)
        if answer.status == 404 and code // 100 != 404:
            # A registry's 404 has an error code of 40401 or above in its body. Any other 404 comes
            # from a proxy, or from a wrong path.
            raise _UnusableResponse(f"status 404, not from a schema registry: {message}")
        kind = SchemaNotFound if answer.status == 404 else RegistryError
        raise kind(
            f"the schema registry refuses {what}: {message} (status {answer.status}, code {code})",
            status=answer.status,
            code=code,
        )
    try:
        return read(json.loads(answer.body))
    except (ValueError, TypeError, KeyError, RecursionError) as error:
        raise _UnusableResponse(
            f"status {answer.status}, but not a registry's response "
            f"({type(error).__name__}: {error})"[:MAX_SHOWN_CHARS]
        ) from error


def _error_details(body: bytes) -> tuple[int, str]:
    """Return the error code and message in a response body. The code is 0 if it has none."""
    try:
        payload = json.loads(body)
        if len(message := str(payload.get("message", ""))) > MAX_SHOWN_CHARS:
            message = message[: MAX_SHOWN_CHARS - 4].rsplit(" ", 1)[0] + " ..."
        return int(payload.get("error_code", 0)), message
    except ValueError, TypeError, AttributeError, RecursionError:
        return 0, body[:MAX_SHOWN_CHARS].decode("utf-8", "replace")


def read_id(payload: Any) -> int:
    """Return the id in a response. Raises `ValueError`, `TypeError` or `KeyError`."""
    return _natural(payload["id"], MAX_ID)


def read_schema(payload: Any) -> Schema:
    """Return the schema in a response. Raises `ValueError`, `TypeError` or `KeyError`."""
    return Schema(
        _text(payload["schema"]),
        _text(payload.get("schemaType") or AVRO),
        _references(payload.get("references") or []),
    )


def read_rules(payload: Any) -> list[Rule]:
    """Return the enabled rules in a response that apply to reading or writing.

    Raises `TypeError` if the rule set is malformed.
    """
    try:
        rule_set = payload.get("ruleSet") or {}
        return [
            Rule(str(rule.get("name")), str(rule.get("type")), str(rule.get("mode") or "WRITEREAD"))
            for phase in ("domainRules", "encodingRules")
            for rule in rule_set.get(phase) or ()
            if not rule.get("disabled")
        ]
    except AttributeError:
        raise TypeError("the rule set is malformed") from None


def read_version(payload: Any) -> int:
    """Return the version in a response. Raises `ValueError`, `TypeError` or `KeyError`."""
    return _natural(payload["version"], MAX_ID)


def _references(payload: Any) -> tuple[Reference, ...]:
    if not isinstance(payload, list) or len(payload) > MAX_REFERENCES:
        raise ValueError(f"the references are no list of at most {MAX_REFERENCES}")
    return tuple(
        Reference(_text(each["name"]), _text(each["subject"]), read_version(each))
        for each in payload
    )


def schema_body(schema: Schema) -> Mapping[str, object]:
    """Return the JSON body of a request that carries `schema`."""
    body: dict[str, object] = {"schema": schema.text}
    if schema.kind != AVRO:
        body["schemaType"] = schema.kind
    if schema.references:
        body["references"] = [each._asdict() for each in schema.references]
    return body


def _text(payload: object) -> str:
    if not isinstance(payload, str):
        raise TypeError(f"{type(payload).__name__} instead of a text")
    return payload


def _natural(payload: object, most: int) -> int:
    if not isinstance(payload, int) or isinstance(payload, bool) or not 0 <= payload <= most:
        raise ValueError(f"{str(payload)[:40]} is no number from 0 to {most}")
    return payload

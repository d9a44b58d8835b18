"""An HTTP request and its response, with no more than the gateway's routes need."""

from collections.abc import Collection
from typing import NamedTuple
from urllib.parse import parse_qsl

import msgspec
from starlette.types import Receive, Scope, Send

from barnabas.gateway.errors import Refusal
from barnabas.records.record import Headers


class Request:
    """The parts of an ASGI scope. Headers have lower-case names."""

    __slots__ = ("headers", "media_type", "receive", "scope", "waited_ms")

    def __init__(self, scope: Scope, receive: Receive) -> None:
        self.scope, self.receive = scope, receive
        self.headers: dict[bytes, bytes] = dict(scope["headers"])
        self.media_type = self.header(b"content-type").partition(";")[0].strip().lower()
        self.waited_ms = 0
        """How much of its deadline the request has spent, as on the check of its login."""

    def header(self, name: bytes) -> str:
        """A header's value, or "" if it is missing."""
        return self.headers.get(name, b"").decode("latin-1")

    def parameters(self) -> Parameters:
        """The query's parameters."""
        text = self.scope["query_string"].decode("latin-1")
        pairs = parse_qsl(text, keep_blank_values=True, encoding="latin-1") if text else []
        return Parameters([(name, value.encode("latin-1")) for name, value in pairs])


class Parameters(NamedTuple):
    """A query's names and values. The values are bytes, since a key need not be text."""

    pairs: list[tuple[str, bytes]]

    def one(self, name: str) -> bytes | None:
        """The value of a parameter that may be given once. Raises `Refusal`."""
        values = [value for each, value in self.pairs if each == name]
        if len(values) > 1:
            raise Refusal(400, f"The parameter {name} is given twice.")
        return values[0] if values else None

    def text(self, name: str, default: str = "") -> str:
        """As `one`, as text."""
        return (self.one(name) or b"").decode(errors="replace") or default

    def record_headers(self) -> Headers:
        """The values of each `header=NAME=VALUE`. Raises `Refusal`."""
        given = [value.partition(b"=") for name, value in self.pairs if name == "header"]
        if not all(name and sign for name, sign, _ in given):
            raise Refusal(400, "Write a header as header=NAME=VALUE.")
        return tuple((name.decode(errors="replace"), value) for name, _, value in given)

    def unknown(self, known: Collection[str]) -> list[str]:
        """The names of other parameters. Webhooks add their own, so they are reported, not refused."""
        return sorted({name for name, _ in self.pairs if name not in known})


class Reply(NamedTuple):
    """A whole response, as an ASGI application."""

    status: int
    body: bytes = b""
    media_type: bytes = b"application/json"
    headers: tuple[tuple[bytes, bytes], ...] = ()

    async def __call__(self, _scope: Scope, _receive: Receive, send: Send) -> None:
        headers = [(b"content-type", self.media_type), (b"content-length", b"%d" % len(self.body))]
        if self.status == 304:  # They would describe the body that the client has.
            headers = []
        start = {"type": "http.response.start", "status": self.status}
        await send(start | {"headers": [*headers, *self.headers]})
        await send({"type": "http.response.body", "body": self.body})


def error_reply(refusal: Refusal) -> Reply:
    """The response to a request that has failed as a whole."""
    message = str(refusal).encode(errors="backslashreplace").decode()
    body = msgspec.json.encode({"error_code": refusal.code, "message": message})
    return Reply(refusal.status, body)

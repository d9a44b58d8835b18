"""Requests to a registry, and small schemas."""

import base64
import json
import ssl
from typing import Any
from urllib.parse import urlsplit

from barnabas.host.net.http import HttpRequest, exchange
from barnabas.registry.formats import SchemaSource, compare, parse


def record(*names: str, **more: object) -> str:
    """An Avro record with an optional int field for each name."""
    fields = [{"name": each, "type": "int", "default": 0} for each in names]
    return json.dumps({"type": "record", "name": "R", "fields": fields, **more})


def rules(kind: str, old: object, new: object, *, lenient: bool = False) -> str:
    texts = [each if isinstance(each, str) else json.dumps(each) for each in (new, old)]
    reader, writer = (parse(SchemaSource(kind, each), strict=True) for each in texts)
    return " ".join(each.rule for each in compare(reader, writer, lenient))


def avro(name: str, **types: object) -> str:
    fields = [{"name": field, "type": kind} for field, kind in types.items()]
    return json.dumps({"type": "record", "name": name, "fields": fields})


def uses(subject: str, version: int = 1) -> dict[str, object]:
    return {"name": subject, "subject": subject, "version": version}


class Calls:
    """A client without a cache."""

    def __init__(self, url: str, login: str = "", trust: ssl.SSLContext | None = None) -> None:
        self.url, self._trust = url, trust
        self._headers = {"Content-Type": "application/json"}
        if login:
            self._headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"

    def send(self, line: str, body: object = None, **headers: str) -> tuple[int, Any]:
        """`line` is `METHOD /path`. Returns the status and the JSON, or the text."""
        method, target = line.split(" ")
        place = urlsplit(self.url)
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        named = self._headers | {k.replace("_", "-"): v for k, v in headers.items()}
        secure = place.scheme == "https"
        request = HttpRequest(secure, place.hostname, place.port, method, target, named, data)
        response = exchange(request, timeout_ms=60_000, max_bytes=1 << 26, context=self._trust)
        try:
            return response.status, json.loads(response.body)
        except ValueError:
            return response.status, response.body.decode()

    def __call__(self, line: str, **body: object) -> Any:
        """The response of a request that must succeed."""
        status, found = self.send(line, body or None)
        assert status in (200, 204), found
        return found

    def code(self, line: str, **body: object) -> int:
        """The error code of a request that must fail."""
        status, found = self.send(line, body or None)
        assert status >= 400, found
        assert str(found["error_code"]).startswith(str(status))
        return found["error_code"]

    def register(self, subject: str, schema: str, **more: object) -> int:
        """The schema's id."""
        return self(f"POST /subjects/{subject}/versions", schema=schema, **more)["id"]

    def purge(self, subject: str) -> None:
        """Delete a subject for good."""
        self(f"DELETE /subjects/{subject}")
        self(f"DELETE /subjects/{subject}?permanent=true")

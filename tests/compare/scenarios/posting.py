"""What senders post to the gateway, and the records that it becomes."""

import gzip
import hmac
import json
import os
import struct
from contextlib import suppress
from math import isfinite
from pathlib import Path
from unittest.mock import patch
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from barnabas.sync import EventStore
from tests.compare.processes import Node
from tests.gateway import logs
from tests.support.waiting import PATIENCE_S

JSON, LINES = logs.JSON, {"Content-Type": "application/x-ndjson"}
PLAIN = {
    "an array": ("", b'[{"a": 1}, {"a": 2}]', JSON),
    "lines of text": ("", b"one\r\ntwo\n", {"Content-Type": "text/plain"}),
    "bytes": ("?key=%FF+a&partition=0&header=h=a=b&header=h=", b"\0\n\xff", {}),
    "nothing": ("", b"", {}),
    "a webhook": ("?source=x", b"{}", JSON | {"X-GitHub-Event": "push", "Cookie": "a=b"}),
    "gzip": ("", gzip.compress(b"x" * 300_000), {"Content-Encoding": "gzip"}),
    "an offer of HTTP 2": ("", b"kept", {"Connection": "Upgrade", "Upgrade": "h2c"}),
    "long headers": ("", b"1", {"Cookie": "a" * 15_000, "X-Name": "caf\xe9\tau lait"}),
    "JSON Lines": ("?key=k&header=h=1", b' {"a": NaN}\r\n\n"\\ud83d"\r[1]', LINES),
    "JSON Lines in UTF-16": ("", '"é"\n2'.encode("utf-16"), LINES),
    "no JSON Lines": ("", b"1\n{", LINES),
    "JSON Lines in Latin-1": ("", b'"\xe9"', LINES),
    "a sender's own split": ("?split=1", b"a\nb", {}),
}
NUMBERS = [
    "0",
    "-0.0",
    "1.0",
    "0.1",
    "16777217",
    "21.11111111111111",
    "33.333333333333333333",
    "1e39",
    "1e400",
]
TYPES = ["long", "float", "double", ["long", "double"], ["float", "double"], ["float", "long"]]
PROXY = {
    "json": ['{"n": 1.10}', '"\\ud83d\\ude00"', '"\\\\ud83d"', '"\\ud83d"', "null"],
    "binary": ['"AA=="', '"AA\\nAA"', '"AA"', '"!"', '""'],
    "text": ['"null"', '"é"', "1"],
}
APPENDS = {
    "first": ("ann", b"1", {"If-Match": '"0"', "Idempotency-Key": "a"}),
    "repeat": ("ann", b"1", {"If-Match": '"0"', "Idempotency-Key": "a"}),
    "stale": ("ann", b"2", {"If-Match": '"0"'}),
    "weak": ("ann", b"2", {"If-Match": 'W/"1"'}),
    "text": ("ann", b"text", {"If-Match": "2", "Content-Type": "text/plain"}),
    "log line": ("log", b"[INFO] up", {"If-Match": "0", "Content-Type": "text/plain"}),
    "no condition": ("ann", b"4", {}),
    "new key with slashes": ("a%2F.%2Fb..", b"1", {"If-None-Match": "*"}),
    "read": ("ann", None, {}),
}
NESTING = ("array_value", "kvlist_value")


def nested(kind, depth):
    value = {"string_value": "x"}
    for _ in range(depth):
        value = {kind: {"values": [value if kind == "array_value" else {"value": value}]}}
    return value


def nearest(kind, text):
    """The bytes of the `float` or `double` nearest to a number, or None if there is none."""
    with suppress(KeyError, OverflowError, ValueError):
        number = json.loads(text)
        return (
            struct.pack({"float": "<f", "double": "<d"}[kind], number) if isfinite(number) else None
        )
    return None


class Sender:
    def __init__(self, seen, node):
        self._seen, self._node, self._ends = seen, node, {}

    def post(self, name, topic, path, body, headers):
        """Record the answer and the new records, or else the error. Return the records."""
        request = Request(self._node.urls["gateway"] + path, body, headers)
        try:
            with build_opener(ProxyHandler({})).open(request, timeout=PATIENCE_S) as response:
                answer = response.read()
        except HTTPError as error:
            with error:
                self._seen.error(name, f"{error.code} {error.read().decode(errors='replace')}")
            return []
        records = self._node.records(topic)
        new, self._ends[topic] = records[self._ends.get(topic, 0) :], len(records)
        # Offsets and schema ids depend on how many earlier requests were refused.
        fields = sorted(json.loads(answer)) if answer.startswith(b"{") else answer
        found = [(each.key, each.value, list(each.headers)) for each in new]
        self._seen.result(name, [fields, found])
        return new

    def produce(self, name, topic, form, value, schema=None):
        given = f'"value_schema": {json.dumps(schema)}, ' if schema else ""
        body = f'{{{given}"records": [{{"value": {value}}}]}}'.encode()
        kind = {"Content-Type": f"application/vnd.kafka.{form}.v2+json"}
        return self.post(name, topic, f"/topics/{topic}", body, kind)

    def check_number(self, name, records, right):
        """In both formats, the number is the end of the value. Protobuf leaves out a zero."""
        if records and right and any(right):
            self._seen.checked(f"{name}/number", records[0].value[-len(right) :], right=right)


def stores_and_webhooks(seen, _chance):
    """The ordinary requests of an event store's client, and of GitHub."""
    Path("secret").write_text("s")
    Path("barnabas.yaml").write_text(
        "webhooks:\n"
        "  github: {secret: {file: secret}, key: {field: a}, keep_headers: [c*, x-*]}\n"
        "  usual: {scheme: github, secret: {file: secret}}\n"
    )
    variables = {"BARNABAS_GATEWAY_WEBHOOKS": str(Path("barnabas.yaml").resolve())}
    with patch.dict(os.environ, variables), Node("gateway") as node:
        EventStore("s", **node.client).close()
        sender = Sender(seen, node)
        for name, (key, body, headers) in APPENDS.items():
            url = f"{node.urls['gateway']}/stores/s/keys/{key}"
            try:
                response = build_opener(ProxyHandler({})).open(Request(url, body, headers))
            except HTTPError as error:
                response = error
            with response:
                seen.result(f"store/{name}", [response.status, response.headers["ETag"]])
        for name, body in {"JSON": b'{"a": "b c"}', "form": b"payload=%7B%22a%22%3A1%7D"}.items():
            signature = f"sha256={hmac.digest(b's', body, 'sha256').hex()}"
            headers = {"X-Hub-Signature-256": signature, "X-GitHub-Event": "push"}
            sender.post(f"github/{name}", "github", "/webhooks/github", body, headers)
        signature = f"sha256={hmac.digest(b's', b'{}', 'sha256').hex()}"
        headers |= {"X-Hub-Signature-256": signature, "X-From-Proxy": "a", "User-Agent": "Hookshot"}
        sender.post("usual headers", "usual", "/webhooks/usual", b"{}", headers)


def records(seen, chance):
    with Node("registry", "gateway") as node:
        sender = Sender(seen, node)
        for name, (query, body, headers) in PLAIN.items():
            sender.post(f"plain/{name}", "raw", f"/topics/raw/raw{query}", body, headers)
        for form, values in PROXY.items():
            for value in values:
                sender.produce(f"{form}/{value}", form, form, value)
        for at, kind in enumerate(TYPES):
            for value in NUMBERS:
                name = f"avro/{kind}/{value}"
                made = sender.produce(name, f"a{at}", "avro", value, json.dumps(kind))
                sender.check_number(name, made, nearest(str(kind), value))
        for kind in ("float", "double", "int64"):
            schema = f'syntax = "proto3"; message M {{ {kind} n = 1; }}'
            for value in NUMBERS:
                name = f"protobuf/{kind}/{value}"
                made = sender.produce(name, kind, "protobuf", f'{{"n": {value}}}', schema)
                sender.check_number(name, made, nearest(kind, value))
        values = [logs.value(chance)[0] for _ in range(50)]
        values += [nested(kind, 24) for kind in NESTING]
        message = logs.request(*({"body": each, "time_unix_nano": 1} for each in values))
        sender.post("logs/Protobuf", "logs", "/v1/logs", message.SerializeToString(), logs.PROTOBUF)
        sender.post("logs/JSON", "logs", "/v1/logs", logs.as_json(message), JSON)
        for kind in NESTING:
            scopes = [{"logRecords": [{"body": nested(kind, 60), "timeUnixNano": 1}]}]
            body = json.dumps({"resourceLogs": [{"scopeLogs": scopes}]}).encode()
            sender.post(f"logs/deep {kind}", "logs", "/v1/logs", body, JSON)

"""Archives a node with the topic of a schema registry: schemas_data COMMIT

`contents.json` has the release's response to each GET in `PATHS`. The highest id, 9, belongs to a
schema that was deleted permanently and compacted away.
"""

import json
import re
import subprocess
import sys
import time
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection

from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import BARNABAS, barnabas
from tests.support.waiting import eventually


def avro(name, *fields):
    """The request that registers a record with these fields."""
    return {"schema": json.dumps({"type": "record", "name": name, "fields": fields})}


def _refers(name, subject):
    return {"references": [{"name": name, "subject": subject, "version": 1}]}


def _protobuf(text):
    return {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; package shop; {text}'}


def _json(**properties):
    schema = {"type": "object", "properties": properties}
    return {"schemaType": "JSON", "schema": json.dumps(schema)}


TOTAL = {"name": "total", "type": "Money"}
NOTE = {"name": "note", "type": "string", "default": "é"}
MONEY = _refers("Money", "money")
CONTRACT = {
    "metadata": {"properties": {"owner": "sales"}},
    "ruleSet": {
        "domainRules": [
            {"name": "any", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "true"}
        ]
    },
}
LIVE = [
    ("money", avro("Money", {"name": "cents", "type": "long"})),
    ("orders-value", avro("Order", TOTAL) | MONEY),
    ("orders-value", avro("Order", TOTAL, NOTE) | MONEY),
    ("item", _protobuf("message Item { string name = 1; map<string, int32> sizes = 2; }")),
    (
        "carts-value",
        _protobuf('import "item.proto"; message Cart { repeated Item items = 1; }')
        | _refers("item.proto", "item"),
    ),
    ("address", _json(city={"type": "string"}) | CONTRACT),
    ("users-value", _json(home={"$ref": "address.json"}) | _refers("address.json", "address")),
]
"""Subjects and their schemas, in the order of the ids."""
SUBJECTS = [*dict(LIVE), "hidden", "erased", "alias", ":.test:money", ":.imported:money"]
PATHS = [
    *("/subjects", "/subjects?deleted=true", "/schemas?deleted=true"),
    *("/contexts", "/config", "/mode", "/v1/metadata/max-ids", "/v1/metadata/configs"),
    *(f"/schemas/ids/{n}{end}" for n in range(1, 11) for end in ("", "/versions")),
    *(f"/{setting}/{subject}" for setting in ("config", "mode") for subject in SUBJECTS),
    *(
        f"/subjects/{subject}/versions{end}"
        for subject in SUBJECTS
        for end in ("", "/latest", "/1?deleted=true", "/1/referencedby")
    ),
]


def _call(port, method, path, body=None):
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as link:
        link.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        response = link.getresponse()
        found = json.load(response)
    return found if response.status == 200 else {"error_code": found["error_code"]}


@contextmanager
def registry(node):
    """Runs `barnabas registry start`. Yields `call(method, path, body)`, which returns the JSON."""
    options = ["--host", "127.0.0.1", "--port", "0", "-b", node.bootstrap_servers]
    command = [*BARNABAS, "registry", "start", *options]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            output = ""
            while not (found := re.search(r"http://[\w.]+:(\d+)", output)):
                line = process.stdout.readline()
                assert line, output
                output += line
            yield partial(_call, int(found[1]))
        finally:
            process.kill()


def _fill(node, call):
    def change(*request):
        assert "error_code" not in str(call(*request)), request

    schemas = [*LIVE, ("hidden", avro("Hidden")), ("erased", avro("Erased"))]
    for number, (subject, schema) in enumerate(schemas, 1):
        assert call("POST", f"/subjects/{subject}/versions", schema)["id"] == number
    change("POST", "/subjects/:.test:money/versions", avro("Test"))
    change("PUT", "/mode/:.imported:money", {"mode": "IMPORT"})
    change("POST", "/subjects/:.imported:money/versions", avro("Old") | {"id": 70, "version": 3})
    for path in ("hidden", "erased", "erased?permanent=true"):
        change("DELETE", f"/subjects/{path}")
    change("PUT", "/config/orders-value", {"compatibility": "FULL_TRANSITIVE"})
    change("PUT", "/config/alias", {"alias": "orders-value"})
    change("PUT", "/config/item", {"compatibility": "NONE"})
    change("DELETE", "/config/item")
    change("PUT", "/mode/money", {"mode": "READONLY"})
    eager = ("--set", "segment.ms=1000", "--set", "min.cleanable.dirty.ratio=0")
    barnabas("topics", "alter", "_schemas", *eager, "-b", node.bootstrap_servers)
    time.sleep(1.1)  # the next record starts a segment
    change("PUT", "/config", {"compatibility": "FORWARD"})


def write(commit):
    config = {**NEVER_EXPIRE, "log.cleaner.backoff.ms": 100, "log.segment.delete.delay.ms": 0}
    with (
        new_archive(f"schemas-{commit}") as directory,
        Broker(config, directory=directory / "node") as node,
        registry(node) as call,
    ):
        _fill(node, call)
        folder = directory / "node" / "_schemas-0"
        eventually(lambda: all(b"Erased" not in path.read_bytes() for path in folder.glob("*.log")))
        contents = {path: call("GET", path) for path in PATHS}
        (directory / "contents.json").write_text(json.dumps(contents, indent=1))


if __name__ == "__main__":
    write(*sys.argv[1:])

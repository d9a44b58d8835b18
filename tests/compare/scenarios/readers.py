"""What deserializers cost: requests to the registry, and clients kept alive. This holds no scenario."""

import gc
import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import product
from weakref import WeakSet

from barnabas.serialization import Avro, Context, Protobuf, RegistryClient
from tests.compare.processes import http
from tests.compare.scenarios import versions

CALLS = 10
USES = ("one reader", "many topics", "a reader for each call", "a client for each call")


@contextmanager
def counting(url):
    """Yield the URL of a proxy for a registry, and the list of the paths that it has been asked for."""
    paths = []

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self):
            paths.append(self.path)
            status, text = http("GET", url + self.path)
            self.send_response(status)
            self.send_header("Content-Length", str(len(text.encode())))
            self.end_headers()
            self.wfile.write(text.encode())

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", paths
        server.shutdown()


def _format(label, registry, topic):
    """Register a new schema. Return a function that makes its deserializer, and a record."""
    if label == "protobuf":
        kind, encode = versions.protobuf_version(registry, topic, f"string {topic} = 1;")
        return lambda client: Protobuf(client, kind), encode({topic: "tea"})
    field = {"name": topic, "type": "string"}
    text = json.dumps({"type": "record", "name": "Row", "fields": [field]})
    data = versions.avro(registry, topic, {0: field}).encode({topic: "tea"})
    return lambda client: Avro(client, text), data


def _read(use, url, topic, make, data):
    """Read the record several times. Return the clients, which nothing here holds any more."""
    clients = WeakSet()
    for n in range(CALLS):
        if not n or use == "a client for each call":
            clients.add(client := RegistryClient(url))
        if not n or use.endswith("each call"):
            reader = make(client)
        reader.deserialize(
            data, Context(f"{topic}_{n}" if use == "many topics" else topic, "value")
        )
    return clients


def costs(asker):
    with counting(asker.node.urls["registry"]) as (url, paths):
        for number, (label, use) in enumerate(product(("avro", "protobuf"), USES)):
            name, topic = f"readers/{label}/{use}", f"read{number}"
            paths.clear()
            clients = _read(use, url, topic, *_format(label, asker.registry, topic))
            gc.collect()
            asker.seen.count(f"{name}/requests", len(paths))
            asker.seen.count(f"{name}/clients kept alive", len(clients), noise=1)

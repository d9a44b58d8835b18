"""The gateway's part of the public API: what its routes take, and the fields that they answer with.

A route or parameter that the manual shows gets a request here. The snapshot keeps its status, and
those fields of its response that the manual names. The REST Proxy's responses are kept whole.
"""

from barnabas.gateway.routes import ROUTES
from barnabas.registry.server import RegistryThread
from barnabas.sync import EventStore
from barnabas.testing import Broker
from tests.gateway import logs
from tests.gateway.running import LINES, gateway

LISTINGS = ["/brokers", "/topics", "/topics/missing"]
LISTINGS += [
    f"/topics/t{each}" for each in ("", "/partitions", "/partitions/0", "/partitions/0/offsets")
]
READS = ["/health", "/metrics"]
READS += [f"/stores/s/keys/k?{each}" for each in ("after=0&limit=1&value_format=json", "last=1")]
SCHEMAS = {
    "avro": '{"type": "record", "name": "R", "fields": [{"name": "n", "type": "int"}]}',
    "jsonschema": '{"type": "object"}',
    "protobuf": 'syntax = "proto3"; message R { int32 n = 1; }',
}
WHOLE_RECORD = {
    "key": "YQ==",
    "value": "YQ==",
    "partition": 0,
    "timestamp": 1,
    "headers": [{"key": "h", "value": "MQ=="}],
}
STREAMS = [
    "/topics/t/events?from=beginning",
    "/topics/t,u/events?from=-10&key=k&header=h=1&key_format=text&value_format=json",
]


def fields(value):
    """The names of a JSON value's fields, at any depth. A topic's configs are listed elsewhere."""
    if isinstance(value, list):
        return {name for each in value for name in fields(each)}
    if isinstance(value, dict):
        return {*value, *fields([each for name, each in value.items() if name != "configs"])}
    return set()


def shape(response):
    kind = response.headers.get_content_type()
    found = fields(response.json) if kind.endswith("json") else set()
    # This field would mean that a parameter has lost its effect.
    effect = ", but a parameter is ignored" * ("ignored_parameters" in found)
    return [f"status {response.status}{effect}", kind, *sorted(found)]


def posts(http):
    path = "/topics/t/raw?key=k&partition=0&header=h=1"
    yield path, http.post(path, b"{}")
    yield "/topics/t/raw with lines", http.post("/topics/t/raw", b"1\n2\n", LINES)
    for path in (f"/topics/t/raw?split={each}&keep_headers=*" for each in ("lines", "array")):
        yield path, http.post(path, b"[1]")
    path = "/stores/s/keys/k?header=h=1&split=array"
    yield path, http.post(path, b"[1]", {"If-Match": '"0"', "Idempotency-Key": "i"})
    yield "/stores/s/keys/k, too late", http.post("/stores/s/keys/k", b"1", {"If-None-Match": "*"})
    request = logs.texts("one")
    yield "/v1/logs as JSON", http.post("/v1/logs", logs.as_json(request), logs.JSON)
    yield "/v1/logs as Protobuf", http.post("/v1/logs", request.SerializeToString(), logs.PROTOBUF)


def posts_of_the_proxy(http):
    for form in ("json", "binary", "text"):
        yield f"/topics/t as {form}", http.produce("t", form, WHOLE_RECORD)
    yield "/topics/t/partitions/0", http.produce("t/partitions/0", "json", {"value": 1})
    for form, text in SCHEMAS.items():
        record = {"key": {"n": 1}, "value": {"n": 1}}
        first = http.produce(form, form, record, key_schema=text, value_schema=text)
        yield f"/topics/t as {form}", first
        ids = {name: first.json[name] for name in ("key_schema_id", "value_schema_id")}
        yield f"/topics/t as {form}, by ids", http.produce(form, form, record, **ids)


def offered():
    yield "routes of the gateway", [f"{m} {r.path}" for r in ROUTES for m in r.methods.split()]
    with (
        Broker() as broker,
        RegistryThread() as registry,
        gateway(broker.bootstrap_servers, schema_registry=registry.url) as http,
    ):
        for topic in "tu":
            broker.create_topic(topic)
        EventStore("s", bootstrap_servers=broker.bootstrap_servers).close()
        for family, posted, paths in [
            ("gateway", posts(http), READS),
            ("REST Proxy", posts_of_the_proxy(http), LISTINGS),
        ]:
            yield from ((f"{family}: POST {name}", shape(response)) for name, response in posted)
            yield from ((f"{family}: GET {path}", shape(http.get(path))) for path in paths)
        for path in [*STREAMS, "/topics/logs/events?from=beginning"]:
            with http.events(path) as events:
                yield f"gateway: GET {path}", sorted(fields(events.take(1)))

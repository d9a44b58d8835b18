"""What a server returns is not always what it stores, and a 2xx is not always a write."""

import random

import pytest

from tests.connect.connectors.opensearch.fronts import forward, front
from tests.connect.connectors.opensearch.sinks import (
    AIVEN,
    AS_STREAM,
    CONFLUENT,
    UPSERT,
    harness,
    keyed,
    write,
)

pytestmark = [pytest.mark.interop, pytest.mark.release]


def source(server, index, key):
    """All that the server can return of a document."""
    option = "?_source_exclude_vectors=false" if server.major == 9 else ""
    return server.ask("GET", f"/{index}/_source/{key}{option}")


def rebuilding(server):
    """The settings of an index that keeps no `_source`, and rebuilds it for a read."""
    if server.major:
        return {"index.mapping.source.mode": "synthetic"}
    return {"index.derived_source.enabled": True}


@pytest.mark.parametrize("form", ["plain", "rebuilt", "no version"])
def test_upserts_keep_what_the_servers_own_updates_keep(server, topic, seed, form):
    draw = random.Random(seed)
    vector = {"type": "dense_vector", "dims": 2, "similarity": "l2_norm"}
    vector = vector if server.major else {"type": "float"}
    fields = {"v": vector, "o": {"properties": {"v": vector}}, "n": {"type": "long"}}
    settings = rebuilding(server) if form == "rebuilt" else {}
    for index in (topic, f"{topic}2"):
        server.ask("PUT", f"/{index}", {"settings": settings, "mappings": {"properties": fields}})

    def respond(*request):
        is_hidden = (form, request[1]) == ("no version", "/")
        return (403, b"") if is_hidden else forward(server, *request)

    with front(respond) as url, harness(url, topic, UPSERT[CONFLUENT]) as sink:
        for n in range(30):
            values = {"v": [n, n + 0.5], "o": {"v": [n, n + 0.25]}, "n": n}
            key, name = draw.choice("abc"), draw.choice(sorted(values))
            sink.put(keyed(topic, (key, {name: values[name]})))
            sink.commit()
            update = {"doc": {name: values[name]}, "doc_as_upsert": True}
            server.ask("POST", f"/{topic}2/_update/{key}", update)
            server.ask("POST", f"/{topic},{topic}2/_refresh")
            assert source(server, topic, key) == source(server, f"{topic}2", key)
    assert sink.reported == []


def having(server, index, field):
    server.ask("POST", f"/{index}/_refresh")
    found = server.ask("POST", f"/{index}/_search", {"query": {"exists": {"field": field}}})
    return sorted(hit["_id"] for hit in found["hits"]["hits"])


@pytest.mark.parametrize(
    "rule", [{"excludes": ["o.x", "all"]}, {"excludes": ["o", "a*"]}, {"includes": ["n"]}]
)
def test_an_upsert_is_refused_only_if_it_would_erase_a_field_outside_the_source(
    server, topic, rule
):
    fields = {"n": {"type": "long", "copy_to": "all"}, "all": {"type": "long"}}
    fields["also"] = {"type": "alias", "path": "n"}
    server.ask("PUT", f"/{topic}", {"mappings": {"_source": rule, "properties": fields}})
    first = [(key, {"n": 1, "o": {"x": 1}}) for key in "abcde"] + [("never", {"n": 1})]
    assert write(server.url, topic, keyed(topic, *first), UPSERT[CONFLUENT]) == []
    second = {"never": {"n": 2}, "a": {"n": 2}, "b": {"o": {}}, "c": {"o.x": 2}}
    second |= {"d": {"o": {"x": None}}, "e": {"o": None}, "new": {"n": 2}}
    bad = write(server.url, topic, keyed(topic, *second.items()), UPSERT[CONFLUENT])
    assert [(at, "erase o.x" in text) for at, text in bad] == [(1, True), (2, True)]
    assert having(server, topic, "o.x") == ["a", "b", "c"]


@pytest.mark.parametrize("form", ["stored", "rebuilt", "logsdb"])
def test_a_replay_is_no_conflict_in_a_stream_that_rebuilds_its_documents(server, topic, form):
    if form == "logsdb" and not server.major:
        pytest.skip("OpenSearch has no such mode")
    settings = {"stored": {}, "rebuilt": rebuilding(server), "logsdb": {"mode": "logsdb"}}[form]
    fields = {"code": {"type": "keyword"}, "day": {"type": "date"}}
    template = {"settings": settings, "mappings": {"properties": fields}}
    pattern = {"index_patterns": [f"logs-app-{topic}"], "data_stream": {}, "priority": 500}
    server.ask("PUT", f"/_index_template/{topic}", pattern | {"template": template})
    value = {"a.b": 2**62, "f": 0.123456789012, "g": 10.0, "list": [3, 1], "none": None}
    value |= {"code": 404, "day": "2020-01-01", "yes": True}
    others = [{"a.b": 2**62 + 1}, {"f": 0.1235}, {"code": "0404"}, {"day": "2020-01-02"}]
    others += [{"list": [1, 3]}] * (form == "stored")
    config, first = AS_STREAM[CONFLUENT], keyed(topic, ("k", value))
    assert write(server.url, topic, first, config) == []
    server.ask("POST", f"/logs-app-{topic}/_flush")
    records = first + keyed(topic, *(("k", value | other) for other in others))
    assert [at for at, _ in write(server.url, topic, records, config)] == [*range(1, len(records))]


def test_a_document_in_the_failure_store_is_a_bad_record(server, topic):
    if not server.major:
        pytest.skip("OpenSearch has no failure stores")
    stream, options = f"logs-app-{topic}", {"failure_store": {"enabled": True}}
    template = {"mappings": {"properties": {"n": {"type": "long"}}}, "data_stream_options": options}
    pattern = {"index_patterns": [stream], "data_stream": {}, "priority": 500}
    server.ask("PUT", f"/_index_template/{topic}", pattern | {"template": template})
    records = keyed(topic, ("a", {"n": 1}), ("b", {"n": "two"}), ("a", {"n": 1}), ("c", {"n": 3}))
    [(offset, text)] = write(server.url, topic, records, AS_STREAM[CONFLUENT])
    assert (offset, "failure store" in text, list(server.documents(stream))) == (1, True, [*"ac"])
    server.ask("POST", f"/{stream}::failures/_refresh")
    assert "two" in str(server.ask("GET", f"/{stream}::failures/_search"))


def test_a_stream_takes_its_time_from_the_configured_field(server, topic):
    config = AS_STREAM[AIVEN] | {"data.stream.timestamp.field": "time"}
    records = keyed(topic, ("k", {"time": "2020-01-01"}), ("none", {}))
    assert [at for at, _ in write(server.url, topic, records, config, AIVEN)] == [1]
    assert server.documents(f"logs-app-{topic}") == {"k": {"time": "2020-01-01"}}
    order = {"sort": "@timestamp" if server.major else "time"}
    [hit] = server.ask("POST", f"/logs-app-{topic}/_search", order)["hits"]["hits"]
    assert hit["sort"] == [1_577_836_800_000]

"""The sink against a real OpenSearch, and in the release test against Elasticsearch 8 and 9.

Neither Java connector is on Maven Central, so the expected documents are taken from their sources.
"""

import json
import random
import re
import subprocess
import sys
import threading
from datetime import UTC, date, datetime
from decimal import Decimal

import pytest

from barnabas.admin import NewTopic
from barnabas.connect import ConnectError, Record, RetriableError, Schema
from barnabas.connect.runtime import sink_membership
from barnabas.host.clock import monotonic_ms
from barnabas.sync import Admin, Producer
from tests.connect.connectors.opensearch.fronts import forward, front, unreliable
from tests.connect.connectors.opensearch.posted import POSTED
from tests.connect.connectors.opensearch.sinks import (
    AIVEN,
    AS_STREAM,
    CONFLUENT,
    NOON,
    PLAIN_JSON,
    UPSERT,
    harness,
    keyed,
    write,
)
from tests.connect.workers import read_topic, unique
from tests.interop.connect.processes import WorkerProcess
from tests.interop.search.server import MAX_REQUEST_BYTES, OpenSearch
from tests.support.paths import REPOSITORY
from tests.support.sets import in_release
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop
BOTH = pytest.mark.parametrize("kind", [CONFLUENT, AIVEN], ids=["confluent", "aiven"])
DELETE = {"behavior.on.null.values": "delete"}
NO_KEY = {"key.ignore": "true"}
TEXT = {"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}}


def produce(address, topic, pairs):
    with Producer(bootstrap_servers=address) as producer:
        for key, value in pairs:
            producer.send(topic, value and json.dumps(value).encode(), key=key.encode())


@BOTH
def test_documents_and_mappings_are_javas(server, topic, kind):
    fields = {
        "n": (Schema.INT16.replace(default=7), None, 7, {"type": "short", "null_value": 7}),
        "f": (Schema.FLOAT32, 0.1, 0.1, {"type": "float"}),
        "text": (Schema.STRING, 'é"\n', 'é"\n', TEXT),
        "none": (Schema.BOOLEAN.as_optional(), None, None, {"type": "boolean"}),
        "raw": (Schema.BYTES, b"\0\xff", "AP8=", {"type": "binary"}),
        "price": (Schema.decimal(2), Decimal("1.50"), 1.5, {"type": "double"}),
        "at": (Schema.TIMESTAMP, datetime(2026, 1, 1, 12, tzinfo=UTC), NOON, {"type": "date"}),
        "day": (Schema.DATE, date(1970, 1, 3), 2, {"type": "date"}),
        "list": (Schema.array(Schema.INT64), [2**62], [2**62], {"type": "long"}),
        "map": (
            Schema.map(Schema.INT32, Schema.INT8),
            {1: 2},
            [{"key": 1, "value": 2}],
            {"properties": {"key": {"type": "integer"}, "value": {"type": "byte"}}},
        ),
    }
    schemas, value, document, mapping = ({n: f[i] for n, f in fields.items()} for i in range(4))
    name = f"_{topic.upper()}"
    records = [Record(name, value, 5, Schema.struct(schemas), Schema.INT32)] * 2
    assert write(server.url, name, records, {}, kind) == []
    [hit] = server.hits(topic)
    assert (hit["_id"], hit["_version"], hit["_source"]) == ("5", 1, document)
    assert server.mapping(topic) == mapping
    write(
        server.url,
        name,
        records[:1],
        NO_KEY | {"schema.ignore": True, "topic.index.map": f"{name}:{topic}2"},
        kind,
    )
    [plain] = server.ask("POST", f"/{topic}2/_mget", {"ids": [f"{name}+0+0"]})["docs"]
    assert plain["_source"] == document | {"price": "AJY=", "map": [[1, 2]]}


def test_a_decimal_keeps_its_digits_and_a_templates_mapping_stays(server, topic):
    mapping = {"n": {"type": "keyword"}}
    template = {"index_patterns": [topic], "template": {"mappings": {"properties": mapping}}}
    server.ask("PUT", f"/_index_template/{topic}", template)
    number, schema = Decimal("12345678901234567890.12"), Schema.struct({"n": Schema.decimal(2)})
    write(server.url, topic, [Record(topic, {"n": number}, "k", schema)])
    assert server.send("GET", f"/{topic}/_source/k").data == b'{"n":12345678901234567890.12}'
    assert server.mapping(topic) == mapping


def changes(draw, count, keys):
    return [
        (f"k{draw.randrange(keys)}", None if draw.random() < 0.2 else {draw.choice("abc"): n})
        for n in range(count)
    ]


def expected(mode, topic, pairs):
    """What the index must hold, by a plain loop."""
    if mode in ("offsets", "stream"):
        time = {"@timestamp": NOON} if mode == "stream" else {}
        return {f"{topic}+0+{n}": v | time for n, (_, v) in enumerate(pairs) if v is not None}
    found = {}
    for key, value in pairs:
        before = found.pop(key, {})
        if value is not None:
            found[key] = before | value if mode == "upsert" else value
    return found


def config_of(mode, kind):
    by_offset = NO_KEY | {"behavior.on.null.values": "ignore"}
    return {
        "keys": DELETE,
        "upsert": DELETE | UPSERT[kind],
        "offsets": by_offset,
        "stream": by_offset | AS_STREAM[kind],
    }[mode]


MODES = ["keys", "upsert", "offsets", "stream"]


@pytest.mark.release
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("round_", [0, *in_release(1, 2)])
def test_refusals_lost_responses_and_restarts_change_nothing(server, topic, seed, mode, round_):
    draw = random.Random(f"{seed} {mode} {round_}")
    kind, pairs = draw.choice([CONFLUENT, AIVEN]), changes(draw, 120, 9)
    config = config_of(mode, kind) | {"max.retries": 1000, "batch.size": draw.choice([7, 20, 50])}
    with front(unreliable(server, draw)) as url, harness(url, topic, config, kind) as sink:
        for at in range(0, len(pairs), 20):
            sink.put(keyed(topic, *pairs[at : at + 20]))
            draw.choice([sink.commit, sink.restart, sink.restart, sink.tick])()
        assert (sink.commit(), sink.reported) == ({(topic, 0): len(pairs)}, [])
    index = f"logs-app-{topic}" if mode == "stream" else topic
    assert server.documents(index) == expected(mode, topic, pairs)


def test_reading_a_topic_again_never_shows_an_older_value(server, topic):
    records = keyed(topic, ("a", {"n": 0}), ("b", {"n": 1}), ("a", {"n": 2}))
    write(server.url, topic, records)
    with harness(server.url, topic) as sink:
        sink.put(records[:2])
        assert sink.commit() == {(topic, 0): 0}
        assert server.documents(topic)["a"] == {"n": 2}
        sink.put(records[2:])
        assert (sink.commit(), sink.reported) == ({(topic, 0): 3}, [])


@BOTH
def test_a_version_from_another_topic_is_a_conflict_and_the_advice_works(server, topic, kind):
    write(server.url, topic, keyed(topic, *((key, {"n": "old"}) for key in "cab")), {}, kind)
    new = keyed(topic, *((key, {"n": "new"}) for key in "cba"))
    [(offset, message)] = write(server.url, topic, new, {}, kind)
    assert (offset, f"{next(iter(UPSERT[kind]))}=upsert" in message) == (1, True)
    assert write(server.url, topic, new, {"behavior.on.version.conflict": "warn"}, kind) == []
    assert [d["n"] for d in server.documents(topic).values()] == ["new", "old", "new"]
    assert write(server.url, topic, new, UPSERT[kind], kind) == []
    assert [d["n"] for d in server.documents(topic).values()] == ["new"] * 3


def test_the_higher_version_of_a_header_wins(server, topic):
    records = [Record(topic, {"v": v}, "k", headers=[("v", v)]) for v in (5, "9", 7, "x")]
    bad = write(server.url, topic, records, {"external.version.header": "v"})
    assert ([offset for offset, _ in bad], server.documents(topic)) == ([3], {"k": {"v": "9"}})


@BOTH
def test_a_data_stream_that_rolls_over_doubles_nothing(server, topic, kind):
    stream, own_time = f"logs-app-{topic}", {"@timestamp": "2020-01-01"}
    with harness(server.url, topic, NO_KEY | AS_STREAM[kind] | {"batch.size": 2}, kind) as sink:
        sink.put(keyed(topic, *[(None, own_time)] * 4))
        server.ask("POST", f"/{stream}/_rollover")
        sink.restart()
        sink.put(keyed(topic, (None, {})))
        sink.commit()
    times = [document["@timestamp"] for document in server.documents(stream).values()]
    assert times == [NOON if kind == CONFLUENT else "2020-01-01"] * 4 + [NOON]


def test_a_data_stream_distinguishes_a_repeated_record_from_a_repeated_key(server, topic):
    config = AS_STREAM[CONFLUENT] | {"data.stream.timestamp.field": "missing,at"}
    first, second = {"at": NOON, "x": 0.1}, {"at": NOON, "x": 0.2}
    bad = write(server.url, topic, keyed(topic, ("k", first), ("k", first), ("k", second)), config)
    assert [(offset, "key.ignore=true" in text) for offset, text in bad] == [(2, True)]
    assert server.documents(f"logs-app-{topic}") == {"k": first | {"@timestamp": str(NOON)}}


def test_topics_that_a_router_merges_keep_all_their_records(server, topic):
    config = NO_KEY | {"transforms": "r", "transforms.r.type": "RegexRouter"}
    config |= {"transforms.r.regex": ".*", "transforms.r.replacement": topic}
    write(server.url, "web,api", [Record(name, {"from": name}) for name in ("web", "api")], config)
    assert server.documents(topic) == {"api+0+0": {"from": "api"}, "web+0+0": {"from": "web"}}


@pytest.mark.release
@pytest.mark.parametrize("method", ["insert", "upsert"])
def test_one_bad_record_does_not_fail_the_others(server, topic, method):
    values = {
        "first": {"n": 1},
        "type": {"n": "one"},
        "field": {"_id": 1},
        "large": {"x": "x" * MAX_REQUEST_BYTES},
        "k" * 513: {},
        "": {},
        "text": "text",
        "surrogate": {"s": "\ud800"},
        "null": None,
        "last": {"n": 2},
    }
    bad = write(server.url, topic, keyed(topic, *values.items()), {"write.method": method})
    assert sorted(offset for offset, _ in bad) == list(range(1, 9))
    assert list(server.documents(topic)) == ["first", "last"]


def test_the_advice_for_keys_and_values_of_the_wrong_type_works(server, topic):
    [(_, for_value)] = write(server.url, topic, [Record(topic, "line", "k")])
    [(_, for_key)] = write(server.url, topic, [Record(topic, {}, {"id": 1})])
    assert ("HoistField$Value" in for_value, "ExtractField$Key" in for_key) == (True, True)
    config = {"transforms": "v,k", "transforms.v.type": "HoistField$Value"}
    config |= {"transforms.v.field": "line", "transforms.k.type": "ExtractField$Key"}
    write(server.url, topic, [Record(topic, "a", {"id": 1})], config | {"transforms.k.field": "id"})
    assert server.documents(topic) == {"1": {"line": "a"}}


def test_a_blocked_index_is_waited_out_and_a_wrong_target_stops_the_task(server, topic):
    config = {"existing.resource.type": "index_alias", "max.retries": 0}
    config |= {"topic.to.existing.resource.mapping": f"{topic}:{topic}-alias"}
    config |= {"behavior.on.malformed.documents": "ignore"}
    records = keyed(topic, ("k", {}))
    with pytest.raises(ConnectError, match="does not exist"):
        write(server.url, topic, records, config, AIVEN)
    server.ask("PUT", f"/{topic}", {"aliases": {f"{topic}-alias": {}}})
    for block in ("read_only_allow_delete", "write"):
        server.ask("PUT", f"/{topic}/_settings", {f"index.blocks.{block}": True})
        with harness(server.url, topic, config, AIVEN) as sink:
            sink.put(records)
            with pytest.raises(RetriableError, match="cluster_block_exception"):
                sink.commit()
            server.ask("PUT", f"/{topic}/_settings", {f"index.blocks.{block}": None})
            assert sink.commit() == {(topic, 0): 1}
    assert server.documents(topic) == {"k": {}}
    server.ask("PUT", f"/{topic}/_alias/{topic}-alias", {"is_write_index": False})
    with pytest.raises(ConnectError, match="no write index"):
        write(server.url, topic, records, config, AIVEN)


@pytest.mark.parametrize(("kind", "name"), [(k, name) for k in POSTED for name in POSTED[k]])
def test_a_posted_config_writes_its_document(server, kind, name):
    """The harness checks the converters' settings, and starts after them."""
    address, key = server.url.removeprefix("http://"), unique("k")
    config = {
        setting: value.replace("TOPIC", "posted").replace("ADDRESS", address)
        for setting, value in POSTED[kind][name].items()
    }
    value = {"name": key}
    if "transforms.unwrap.type" in config:
        value = {"op": "c", "source": {}, "before": None, "after": value}
    records = keyed("posted", ({"id": key} if "transforms.key.field" in config else key, value))
    assert write(server.url, "posted", records, config, kind) == []
    assert {"name": key} in server.documents("posted*").values()
    server.ask("DELETE", "/posted*")


def test_a_worker_keeps_refused_documents_as_dead_letters(server, topic, address, standalone):
    pairs = [(f"k{n}", {"n": "text" if n % 3 else n}) for n in range(300)]
    produce(address, topic, pairs)
    config = PLAIN_JSON | {"connector.class": AIVEN, "connection.url": server.url, "topics": topic}
    with standalone() as worker:
        worker.create(topic, config | {"errors.tolerance": "all"})
        [task] = worker.wait_for(topic, "FAILED")
        assert "at offset 1" in task["trace"]
        assert "Set errors.deadletterqueue.topic.name" in task["trace"]
        config |= {"errors.tolerance": "all", "errors.deadletterqueue.topic.name": f"{topic}-dead"}
        worker.create(topic, config | {"errors.deadletterqueue.topic.replication.factor": "1"})
        eventually(lambda: worker.tasks(topic)[0]["state"] == "RUNNING")
        letters = read_topic(address, f"{topic}-dead", 200)
    refused = [(key, value) for key, value in pairs if value["n"] == "text"]
    assert [(each.key.decode(), json.loads(each.value)) for each in letters] == refused
    assert server.documents(topic) == {key: v for key, v in pairs if v["n"] != "text"}


@pytest.mark.parametrize(
    ("config", "advice"),
    [({}, UPSERT[CONFLUENT]), (NO_KEY, {"on.topic.restore": "resume"})],
    ids=["keys", "offsets"],
)
def test_a_topic_that_is_created_again_stops_the_task(
    server, topic, address, standalone, config, advice
):
    config = config | PLAIN_JSON | {"connector.class": CONFLUENT, "connection.url": server.url}
    config["topics"] = topic
    produce(address, topic, [("a", {"n": 1}), ("a", {"n": 2})])
    with standalone() as worker:
        worker.create(topic, config)
        eventually(lambda: worker.offsets(topic))
    with Admin(bootstrap_servers=address) as admin:
        admin.delete_topics([topic])
    produce(address, topic, [("a", {"n": 3})])
    with standalone() as worker:
        worker.create(topic, config)
        [task] = worker.wait_for(topic, "FAILED")
        assert "=".join(*advice.items()) in task["trace"]
        assert {"n": 3} not in server.documents(topic).values()
        worker.create(topic, config | advice)
        eventually(lambda: {"n": 3} in server.documents(topic).values())


def dated(topic, key):
    value = {"at": datetime(2026, 1, 1, tzinfo=UTC)}
    return [Record(topic, value, key, Schema.struct({"at": Schema.TIMESTAMP}), timestamp=NOON)]


@pytest.mark.parametrize("mode", ["keys", "upsert", "stream"])
def test_an_index_that_is_deleted_under_buffered_records_gets_its_mapping(
    server, topic, mode, caplog
):
    if mode == "stream" and server.major:
        pytest.skip("this build of Elasticsearch can't delete a data stream")
    name = f"logs-app-{topic}" if mode == "stream" else topic
    with harness(server.url, topic, config_of(mode, CONFLUENT)) as sink:
        sink.put(dated(topic, "a"))
        sink.commit()
        sink.put(dated(topic, "b"))
        server.ask("DELETE", f"/_data_stream/{name}" if mode == "stream" else f"/{name}")
        sink.commit()
    assert (server.mapping(name)["at"], len(server.hits(name))) == ({"type": "date"}, 1)
    assert f"{name} was deleted" in caplog.text


@pytest.mark.parametrize("alias", [False, True])
def test_a_target_that_is_deleted_during_a_request_stops_the_task(server, topic, alias):
    def respond(method, path, *rest):
        if path.startswith("/_bulk"):
            server.ask("DELETE", f"/{topic}")
        return forward(server, method, path, *rest)

    config = {"external.resource.usage": "alias_index"}
    config["topic.to.external.resource.mapping"] = f"{topic}:{topic}-alias"
    server.ask("PUT", f"/{topic}", {"aliases": {f"{topic}-alias": {}}})
    message = "does not exist" if alias else "Delete it"
    with front(respond) as url, pytest.raises(ConnectError, match=message):
        write(url, topic, dated(topic, "a"), config if alias else {})
    assert server.send("GET", f"/{topic}-alias").status == 404
    server.send("DELETE", f"/{topic}")
    write(server.url, topic, dated(topic, "a"))
    assert server.mapping(topic) == {"at": {"type": "date"}}


@pytest.mark.parametrize("mode", ["keys", "upsert"])
def test_abandoned_requests_that_arrive_late_change_nothing(server, topic, seed, mode):
    draw, late = random.Random(seed), []

    def respond(*request):
        if request[1].startswith("/_bulk") and draw.random() < 0.4:
            return late.append(request)
        if late and draw.random() < 0.2:
            forward(server, *draw.choice(late))
        return forward(server, *request)

    # The server remembers a delete only this long, and the machine may be slow.
    server.ask("PUT", f"/{topic}", {"settings": {"gc_deletes": "1h"}})
    pairs, config = changes(draw, 40, 6), {"max.retries": 1000, "batch.size": 4}
    with front(respond) as url:
        assert write(url, topic, keyed(topic, *pairs), config_of(mode, CONFLUENT) | config) == []
    for request in reversed(late):
        forward(server, *request)
    assert server.documents(topic) == expected(mode, topic, pairs)


def test_upserts_merge_and_are_refused_as_the_servers_own_updates_are(server, topic, seed):
    draw = random.Random(seed)
    fields = {"n": [1, 2, None, "bad"], "l": [[], [1], [2, 3]]}
    fields["o"] = [None, {}, {"a": 1}, {"b": {"c": 2}}, {"b": {"d": None}}, [{"a": 3}], "bad"]
    pairs = [("a", {"n": 0, "o": {"a": 0}})] + [
        (draw.choice("abc"), {n: draw.choice(fields[n]) for n in draw.sample(sorted(fields), 2)})
        for _ in range(40)
    ]
    bad, refused = write(server.url, topic, keyed(topic, *pairs), UPSERT[CONFLUENT]), []
    for at, (key, value) in enumerate(pairs):
        body = json.dumps({"doc": value, "doc_as_upsert": True})
        got = server.send(
            "POST", f"/{topic}2/_update/{key}", body, {"Content-Type": "application/json"}
        )
        refused += [at] * (got.status == 400)
    assert server.documents(topic) == server.documents(f"{topic}2")
    assert [offset for offset, _ in bad] == refused


def test_an_upsert_keeps_the_digits_of_fields_that_it_does_not_have(server, topic):
    stored = b' {\n"o": {\n"n": 1234567890123456.7892}}\n'
    server.send("PUT", f"/{topic}/_doc/k", stored, {"Content-Type": "application/json"})
    write(server.url, topic, keyed(topic, ("k", {"x": 1})), UPSERT[CONFLUENT])
    found = json.loads(server.send("GET", f"/{topic}/_source/k").data, parse_float=str)
    assert found == {"o": {"n": "1234567890123456.7892"}, "x": 1}


def test_upserts_without_the_right_to_read_go_on_with_a_warning(server, topic, caplog):
    with front(lambda *r: (403, b"") if "/_mget" in r[1] else forward(server, *r)) as url:
        write(url, topic, keyed(topic, ("k", {"a": 1}), ("k", {"b": 2})), UPSERT[CONFLUENT])
    assert server.documents(topic) == {"k": {"a": 1, "b": 2}}
    assert "round decimals" in caplog.text


@pytest.mark.parametrize("routing", [{}, *in_release({"routing": "r"})])
def test_upserts_through_an_alias_of_several_indices_keep_digits(server, topic, routing):
    for n in range(2):
        aliases = {topic: routing | {"is_write_index": bool(n)}}
        settings = {"number_of_shards": 5 if routing else 1}
        server.ask("PUT", f"/{topic}-{n}", {"aliases": aliases, "settings": settings})
    for value in ({"n": Decimal("1234567890123456.7892")}, {"x": 1}):
        write(server.url, topic, keyed(topic, ("a", value), ("b", value)), UPSERT[CONFLUENT])
    for key in "ab":
        found = server.send("GET", f"/{topic}-1/_source/{key}?routing=r").data
        assert found == b'{"n":1234567890123456.7892,"x":1}'


@pytest.mark.parametrize("mode", ["keys", "upsert"])
def test_a_delete_that_the_server_has_forgotten_outlasts_a_late_write(server, topic, mode, caplog):
    late = []

    def respond(*request):
        is_first = request[1].startswith("/_bulk") and not late
        return late.append(request) if is_first else forward(server, *request)

    server.ask("PUT", f"/{topic}", {"settings": {"gc_deletes": "0s"}})
    with front(respond) as url, harness(url, topic, config_of(mode, CONFLUENT)) as sink:
        for keys, value in (("abcd", {"n": 1}), ("abcd", None), ("b", {"n": 1})):
            sink.put(keyed(topic, *((key, value) for key in keys)))
            sink.commit()
        eventually(lambda: forward(server, *late[0]) and len(server.documents(topic)) == 4)
        server.ask("PUT", f"/{topic}/_doc/c", {"from": "another writer"})
        sink.put(keyed(topic, ("d", {"m": 2})))
        sink.tick()
        sink.commit()
    assert server.documents(topic) == {
        "b": {"n": 1},
        "c": {"from": "another writer"},
        "d": {"m": 2},
    }
    assert "index.gc_deletes" in caplog.text


@pytest.mark.parametrize("mode", ["keys", "upsert"])
@pytest.mark.parametrize(
    ("error", "times", "bad"), [("odd", 99, [1]), ("odd", 2, []), ("node_closed", 12, [])]
)
def test_only_a_lasting_500_of_unknown_cause_is_a_bad_record(
    server, topic, mode, error, times, bad
):
    left = iter(range(times))

    def respond(method, path, body, headers):
        if b'"n":2' in body and next(left, None) is not None:
            del headers["Content-Length"]
            _, data = forward(server, method, path, body.replace(b'"n":2', b'"_id":2'), headers)
            data = re.sub(b"(mapper|document)_parsing", error.encode(), data)
            return 200, data.replace(b'"status":400', b'"status":500')
        return forward(server, method, path, body, headers)

    pairs = [("a", {"n": 1}), ("a", {"n": 2}), ("b", {"n": 3})]
    with front(respond) as url:
        config = config_of(mode, CONFLUENT) | {"max.retries": 20}
        assert [at for at, _ in write(url, topic, keyed(topic, *pairs), config)] == bad
    assert server.documents(topic) == {"a": {"n": 1 if bad else 2}, "b": {"n": 3}}


def test_an_index_that_is_replaced_between_two_look_ups_gets_a_warning(server, topic, caplog):
    with harness(server.url, topic, {"batch.size": 1}) as sink:
        sink.put(keyed(topic, ("a", {})))
        server.ask("DELETE", f"/{topic}")
        server.ask("PUT", f"/{topic}")
        sink.put(keyed(topic, ("b", {})))
    assert f"{topic} was deleted" in caplog.text


@pytest.mark.release
def test_a_task_that_does_not_know_yet_of_its_removal_applies_no_old_upsert(
    server, topic, address, standalone, monkeypatch, caplog
):
    """As after a freeze, the task runs before its consumer has the response to a heartbeat."""
    is_stuck, is_back = threading.Event(), threading.Event()

    def respond(*request):
        if "/_mget" in request[1] and not is_back.is_set():
            is_stuck.set()
            return 503, b""
        return forward(server, *request)

    config = PLAIN_JSON | UPSERT[AIVEN] | {"connector.class": AIVEN, "topics": topic}
    config |= {"batch.size": "1", "consumer.override.group.id": topic}
    config["consumer.override.group.instance.id"] = "only"
    rare = {"consumer.override.heartbeat.interval.ms": "600000"}
    rare["consumer.override.session.timeout.ms"] = "1200000"
    server.ask("PUT", f"/{topic}", {"mappings": {"properties": {"n": {"type": "long"}}}})
    produce(address, topic, [("k", {"n": 1})])
    with front(respond) as url, standalone() as worker:
        worker.create("old", config | rare | {"connection.url": url})
        eventually(is_stuck.is_set)
        produce(address, topic, [("k", {"n": 2})])
        worker.create("new", config | {"connection.url": server.url})
        eventually(lambda: server.documents(topic) == {"k": {"n": 2}} and worker.offsets("new"))
        version = server.hits(topic)[0]["_version"]
        monkeypatch.setattr(sink_membership, "monotonic_ms", lambda: monotonic_ms() + 1_200_000)
        is_back.set()
        eventually(lambda: "lost its" in caplog.text or server.hits(topic)[0]["_version"] > version)
        assert server.hits(topic)[0]["_version"] == version


def routed(replacement):
    config = NO_KEY | {"transforms": "r", "transforms.r.type": "RegexRouter"}
    return config | {"transforms.r.regex": ".+", "transforms.r.replacement": replacement}


@pytest.mark.parametrize("subscription", [{}, {"topics": "", "topics.regex": ".*"}])
def test_ids_change_only_for_topics_that_would_share_them(server, topic, subscription):
    names = [topic, f"{topic}-v2"]
    for to in (names[1], "x$0"):
        write(
            server.url, ",".join(names), [Record(n, {}) for n in names], routed(to) | subscription
        )
    assert len(server.documents(names[1])) == 2
    assert list(server.documents(f"x{topic}*")) == [f"x{name}+0+0" for name in names]


def test_two_connectors_that_route_to_one_name_stop_and_the_advice_works(server, topic):
    for _ in range(2):
        write(server.url, "web", [{"n": 1}], routed(topic))
    with pytest.raises(ConnectError, match=r"topic\.index\.map"):
        write(server.url, "api", [{"n": 2}], routed(topic))
    write(server.url, "api", [{"n": 2}], NO_KEY | {"topic.index.map": f"api:{topic}"})
    write(server.url, "web", [{"n": 3}], routed(topic) | {"on.topic.restore": "resume"})
    assert list(server.documents(topic).values()) == [{"n": 2}, {"n": 3}]


@pytest.mark.parametrize("way", ["upsert", "stream", "rolled over"])
def test_routed_ids_collide_loudly_in_every_mode(server, topic, way):
    config = (UPSERT if way == "upsert" else AS_STREAM)[CONFLUENT]
    name = topic if way == "upsert" else f"logs-app-{topic}"
    web, api = (keyed(each, ("k", {"from": each})) for each in ("web", "api"))
    for _ in range(2):
        write(server.url, "web", web, config | routed(topic))
    if way == "rolled over":
        server.ask("POST", f"/{name}/_rollover")
    with pytest.raises(ConnectError, match=r"topic\.index\.map"):
        write(server.url, "api", api, config | routed(topic))
    write(server.url, "api", api, config | NO_KEY | {"topic.index.map": f"api:{name}"})
    assert len(server.hits(name)) == 2


def test_routed_ids_that_cannot_be_checked_get_a_warning(server, topic, caplog):
    with front(lambda *r: (403, b"") if "/_mget" in r[1] else forward(server, *r)) as url:
        write(url, "web", [{"n": 1}], routed(topic))
    assert "can't be detected" in caplog.text


@pytest.mark.release
def test_a_task_that_lost_its_partitions_in_an_outage_applies_no_old_upsert(
    server, topic, address, standalone
):
    is_stuck, is_back = threading.Event(), threading.Event()

    def respond(*request):
        if "/_mget" in request[1] and not is_back.is_set():
            is_stuck.set()
            return 503, b""
        return forward(server, *request)

    config = PLAIN_JSON | UPSERT[AIVEN] | {"connector.class": AIVEN, "topics": topic}
    config |= {"batch.size": "1", "consumer.override.group.id": topic}
    server.ask("PUT", f"/{topic}", {"mappings": {"properties": {"n": {"type": "long"}}}})
    produce(address, topic, [("k", {"n": 1})])
    with front(respond) as url, standalone() as worker:
        impatient = {"connection.url": url, "consumer.override.revoke.timeout.ms": "100"}
        worker.create("old", config | impatient)
        eventually(is_stuck.is_set)
        produce(address, topic, [("k", {"n": 2})])
        worker.create("new", config | {"connection.url": server.url})
        eventually(lambda: server.documents(topic) == {"k": {"n": 2}})
        assert worker.ask("DELETE", "/connectors/new")[0] == 204
        is_back.set()
        produce(address, topic, [("last", {"n": 3})])
        eventually(lambda: "last" in server.documents(topic))
    assert server.documents(topic)["k"] == {"n": 2}


@pytest.mark.release
def test_an_ordinary_rebalance_writes_the_buffer_without_a_restart(
    server, topic, address, standalone, caplog
):
    config = PLAIN_JSON | {"connector.class": AIVEN, "topics": topic, "connection.url": server.url}
    config |= {"batch.size": "2", "linger.ms": "600000", "consumer.override.group.id": topic}
    config["consumer.override.partition.assignment.strategy"] = "range"
    config["consumer.override.heartbeat.interval.ms"] = "10"  # so the task asks the coordinator
    produce(address, topic, [(key, {"n": 1}) for key in "abc"])
    with standalone({"offset.flush.interval.ms": "600000"}) as worker:
        for name, key in (("first", "b"), ("second", "c")):
            worker.create(name, config)
            eventually(lambda key=key: server.send("GET", f"/{topic}/_doc/{key}").status == 200)
    assert "lost its partitions" not in caplog.text


def test_topics_that_differ_in_case_share_an_index_only_on_request(server, topic):
    both, records = f"{topic},{topic.upper()}", keyed(topic.upper(), ("k", {}))
    with pytest.raises(ConnectError, match=r"each other.*topic\.index\.map"):
        write(server.url, both, records)
    write(server.url, both, records, {"topic.index.map": f"{topic.upper()}:{topic}"})
    assert server.documents(topic) == {"k": {}}


def test_a_version_that_is_the_offset_of_the_last_marker_is_a_conflict(
    server, topic, address, standalone
):
    write(server.url, topic, keyed(topic, ("a", {}), ("b", {})))
    with Producer(bootstrap_servers=address, transactional_id=topic) as producer:
        producer.init_transactions()
        with producer.transaction():
            producer.send(topic, b'{"n": 1}', key=b"b")
    config = PLAIN_JSON | {"connector.class": AIVEN, "connection.url": server.url, "topics": topic}
    with standalone() as worker:
        worker.create(topic, config)
        assert "the version 1" in worker.wait_for(topic, "FAILED")[0]["trace"]


@pytest.mark.release
def test_a_document_that_a_pipeline_refuses_is_one_bad_record(caplog):
    processors = [
        {"script": {"source": "ctx.size = ctx.text.length()"}},
        {"fail": {"if": "ctx.text == null", "message": "text is required"}},
        {"json": {"field": "n"}},
        {"convert": {"field": "n", "type": "integer"}},
        {"date": {"field": "n", "formats": ["UNIX"]}},
        {"grok": {"field": "n", "patterns": ["%{INT:i}"]}},
        {"dissect": {"field": "text", "pattern": "%{a} %{b}"}},
        {"dissect": {"field": "n", "pattern": "%{a}2%{b}"}},
        {"sort": {"field": "list"}},
        {"join": {"field": "list", "separator": ","}},
        {"pipeline": {"if": "ctx.text == null", "name": "{{size}}"}},
        {"set": {"if": "ctx.text == null", "field": "_index", "value": "a b"}},
        {"bytes": {"field": "size"}},
        {"pipeline": {"if": "ctx.text == null", "name": "cycle"}},
    ]
    good = {"text": "a b", "n": "123", "list": [1], "size": "1kb"}
    pairs = ("a", good), ("b", {"n": "{x", "list": [1, "a", None], "size": "x"}), ("c", good)
    with OpenSearch("ingest-common", "lang-painless", "lang-mustache") as server:
        server.ask("PUT", "/_ingest/pipeline/cycle", {"processors": [processors[-1]]})
        for processor in processors:
            name = unique("t")
            server.ask("PUT", f"/_ingest/pipeline/{name}", {"processors": [processor]})
            server.ask("PUT", f"/{name}", {"settings": {"default_pipeline": name}})
            bad = write(server.url, name, keyed(name, *pairs))
            assert ([at for at, _ in bad], list(server.documents(name))) == ([1], ["a", "c"])
        assert write(server.url, name, keyed(name, ("a", good)), UPSERT[CONFLUENT]) == []
    assert "ingest pipeline" in caplog.text


@pytest.fixture
def own_server():
    """It restarts sooner without the other tests' indices."""
    with OpenSearch() as running:
        yield running


@pytest.mark.release
@pytest.mark.timeout(1800)
def test_each_document_is_there_once_after_kills_of_worker_and_server(
    own_server, topic, address, tmp_path, seed
):
    server, draw, pairs = own_server, random.Random(seed), []
    settings = {"session_timeout_ms": "2000", "consumer_session_timeout_ms": "2000"}
    settings |= {"consumer_heartbeat_interval_ms": "300", "offset_flush_interval_ms": "5000"}
    indices = {
        mode: f"logs-app-{topic}" if mode == "stream" else f"{topic}-{mode}" for mode in MODES
    }

    def more():
        new = changes(draw, 2500, 2000)
        new = [
            (key, value and {name: len(pairs) + n for name, n in value.items()})
            for key, value in new
        ]
        with Producer(bootstrap_servers=address) as producer:
            for key, value in new:
                data = value and json.dumps(value).encode()
                producer.send(topic, data, key=key.encode(), partition=0, timestamp_ms=NOON)
        pairs.extend(new)

    def count():
        path = f"/{indices['offsets']}/_stats/indexing"
        got = server.send("GET", path)
        return got.json()["_all"]["total"]["indexing"]["index_total"] if got.status == 200 else 0

    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(topic, 1, 1, configs={"retention.ms": "-1"})])
    for round_ in range(6):
        with WorkerProcess("barnabas", address, topic, tmp_path, **settings) as worker:
            worker.ready()
            for mode, kind in zip(MODES, [CONFLUENT, AIVEN] * 2, strict=True) if not round_ else ():
                config = (
                    config_of(mode, kind) | PLAIN_JSON | {"connector.class": kind, "topics": topic}
                )
                config |= {"connection.url": server.url, "batch.size": "200"}
                config |= (
                    {} if mode == "stream" else {"topic.index.map": f"{topic}:{indices[mode]}"}
                )
                worker.create(f"{topic}-{mode}", config)
            before = count()
            more()
            eventually(lambda before=before: count() > before)
            if round_ % 3 == 1:
                server.kill()
                more()
                server.start()
                eventually(count)
            if round_ == 5:
                for mode, index in indices.items():
                    wanted = expected(mode, topic, pairs)
                    eventually(lambda i=index, w=wanted: server.documents(i) == w, mode, pause=2)
                    worker.wait_for(f"{topic}-{mode}", "RUNNING")


@pytest.mark.release
def test_the_log_aggregation_example_writes_to_opensearch(server):
    command = [sys.executable, "-m", "examples.log_aggregation", "--limit", "500"]
    done = subprocess.run(
        [*command, "--opensearch", server.url], cwd=REPOSITORY, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert server.documents("logs-demo-*")

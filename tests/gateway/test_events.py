"""A stream has each committed record in its partition's order, and resumes from any event's id."""

import asyncio
import json
import threading
from contextlib import ExitStack
from random import Random

import pytest

from barnabas.admin import NewPartitions
from barnabas.client.cluster import Cluster
from barnabas.client.record_formats import RecordDecoder
from barnabas.gateway import TopicEvents, feeds, limits, streams
from barnabas.serialization import Avro, Context, RegistryClient
from barnabas.shielding import shield
from barnabas.sync import Admin, Producer
from tests.gateway.running import gateway, raw_socket, stored
from tests.support.waiting import eventually


@pytest.fixture(autouse=True)
def quick_timers(monkeypatch):
    monkeypatch.setattr(streams, "_TICK_MS", 20)
    monkeypatch.setattr(feeds, "_METADATA_MS", 100)


@pytest.fixture(scope="module")
def producer(broker):
    with Producer(bootstrap_servers=broker.bootstrap_servers, linger_ms=0) as made:
        yield made


def values(events, count):
    return [each["value"] for each in events.take(count)]


def test_records_are_decoded_and_cannot_forge_an_event(web, registry, producer, topic):
    forged = "x\r\rid: 1\n\nevent: gap\r\ndata: 1\n\n"
    avro = Avro(RegistryClient(registry), '"long"').serialize(7, Context(topic, "value"))
    given = [forged.encode(), b'{"a":\r\n 1}', None, b"\xff\xfe\0", avro, b""]
    for each in given:
        producer.send(
            topic, each, key=forged.encode(), headers=[(forged, b"\xff")], timestamp_ms=2**40
        ).result()
    with web.events(f"/topics/{topic}/events?from=beginning") as events:
        assert events.response.headers["Content-Type"] == "text/event-stream; charset=utf-8"
        found = events.take(len(given))
    assert [each.pop("value") for each in found] == [
        forged,
        {"a": 1},
        None,
        {"base64": "//4A"},
        7,
        "",
    ]
    place = {
        "topic": topic,
        "partition": 0,
        "offset": 0,
        "timestamp": 2**40,
        "timestamp_type": "CreateTime",
    }
    assert found[0] == place | {"key": forged, "headers": [[forged, {"base64": "/w=="}]]}


@pytest.mark.parametrize(
    ("start", "first"),
    [("beginning", 0), ("2", 2), ("-1", 3), ("@1000000000001", 1), ("end", 4), ("99", 4)],
)
def test_a_stream_starts_at_a_position(broker, web, producer, topic, start, first):
    broker.create_topic(topic, 1, configs={"retention.ms": "-1"})
    producer.send_many(
        topic, [b"%d" % n for n in range(4)], timestamps_ms=range(10**12, 10**12 + 4)
    ).result()
    with web.events(f"/topics/{topic}/events?from={start}") as events:
        producer.send(topic, b"4")
        assert values(events, 5 - first) == list(range(first, 5))


def test_a_client_that_has_had_no_record_misses_none(broker, web, producer, topic):
    broker.create_topic(topic, 1)
    with web.events(f"/topics/{topic}/events") as first:
        first.take(1, "position")
    producer.send(topic, b"1").result()
    with web.events(f"/topics/{topic}/events?cursor={first.last_id}") as second:
        assert values(second, 1) == [1]


def test_filters_pass_their_records_and_the_position_moves_past_the_others(
    web, producer, topic, monkeypatch
):
    monkeypatch.setattr(limits, "KEEP_ALIVE_MS", 50)
    for n, (key, kind) in enumerate(
        [(b"ann", b"a"), (b'"ann"', b"a"), (b"ann", b"b"), (None, b"a"), (b"bob", b"a")]
    ):
        producer.send(topic, b"%d" % n, key=key, headers=[("kind", kind)]).result()
    with web.events(f"/topics/{topic}/events?from=0&key=ann&header=kind=a") as events:
        assert values(events, 2) == [0, 1]
        events.take(1, "position")
    producer.send(topic, b"5").result()
    with web.events(f"/topics/{topic}/events", events.last_id) as unfiltered:
        assert values(unfiltered, 1) == [5]


@pytest.mark.parametrize("partitions", [3, 20])
def test_cut_streams_get_every_committed_record_in_order(
    broker, web, topic, partitions, seed, monkeypatch
):
    """The feed is so small that the clients keep changing between it and their own fetches."""
    monkeypatch.setattr(limits, "FEED_BYTES", 3_000)
    draw, topics, count = Random(seed), [f"{topic}-{n}" for n in "ab"], 0
    for each in topics:
        broker.create_topic(each, partitions)
    path, last_id, seen = f"/topics/{','.join(topics)}/events?from=beginning", None, []
    with ExitStack() as stack:
        producer = stack.enter_context(
            Producer(bootstrap_servers=broker.bootstrap_servers, transactional_id=topic)
        )
        producer.init_transactions()
        stack.enter_context(web.events(path))
        for turn in range(12):
            with web.events(path, last_id) as events:
                producer.begin_transaction()
                for _ in range(size := draw.randint(1, 60)):
                    producer.send(draw.choice(topics), b"1", partition=draw.randrange(partitions))
                producer.flush()
                commits = draw.random() < 0.7 or turn == 11
                producer.commit_transaction() if commits else producer.abort_transaction()
                count += size * commits
                goal = count if turn == 11 else draw.randint(len(set(seen)), count)
                for kind, data in events if goal else ():
                    assert kind != "gap"
                    seen += [(data["topic"], data["partition"], data["offset"])] if data else []
                    if len(set(seen)) >= goal:
                        break
                last_id = events.last_id
    firsts = list(dict.fromkeys(seen))
    expected = [
        (t, e.partition, e.offset) for t in topics for e in stored(broker.bootstrap_servers, t)
    ]
    assert sorted(firsts, key=lambda each: each[:2]) == expected
    assert firsts == seen or partitions == 20


def test_a_gap_is_reported_and_a_new_partition_is_read(broker, web, producer, topic):
    path = f"/topics/{topic}/events?from=beginning"
    producer.send_many(topic, [b"0", b"1", b"2"]).result()
    with web.events(path) as events, Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        events.take(1)
        early = events.last_id
        admin.delete_records({(topic, 0): 2})
        admin.create_partitions({topic: NewPartitions(2)})
        list(events)
        producer.send(topic, b"3", partition=1).result()
    with web.events(path, early) as events:
        (gap,) = events.take(1, "gap")
        assert (gap["partition"], gap["offset"], gap["resumed_at"], "deleted" in gap["reason"]) == (
            0,
            1,
            2,
            True,
        )
        assert sorted(values(events, 2)) == [2, 3]
        broker.delete_topic(topic)
        list(events)
    assert web.get(path, {"Last-Event-ID": events.last_id}).body.startswith(b"retry: ")
    broker.create_topic(topic, 1)
    assert web.post(f"/topics/{topic}/raw", b"4").status == 200
    with web.events(path, events.last_id) as events:
        assert "created again" in events.take(1, "gap")[0]["reason"]
        assert values(events, 1) == [4]


def test_a_client_that_does_not_read_delays_nobody_and_is_dropped(
    broker, web, producer, topic, monkeypatch
):
    broker.create_topic(topic, 1)
    with ExitStack() as stack:
        for _ in range(limits.CATCHING_UP + 1):
            stack.enter_context(
                raw_socket(
                    web.port,
                    f"GET /topics/{topic}/events?from=0 HTTP/1.1\r\nHost: localhost\r\n\r\n",
                )
            )
        with web.events(f"/topics/{topic}/events") as live:
            producer.send_many(topic, [json.dumps([n, "x" * 50_000]).encode() for n in range(200)])
            assert [each[0] for each in values(live, 200)] == list(range(200))
        with web.events(f"/topics/{topic}/events?from=0") as late:
            assert [each[0] for each in values(late, 200)] == list(range(200))
        monkeypatch.setattr(limits, "UNSENT_BYTES", 0)
        eventually(lambda: web.metric("streams") == web.metric("readers") == 0)


@pytest.mark.slow
def test_no_reader_is_left_after_1000_disconnections(broker, producer, topic, seed):
    draw = Random(seed)
    producer.send_many(topic, [b"1"] * 50).result()
    with gateway(broker.bootstrap_servers) as web:
        for n in range(1000):
            query = draw.choice(["", "from=0", "value_format=text"])
            with raw_socket(
                web.port, f"GET /topics/{topic}/events?{query} HTTP/1.1\r\nHost: localhost\r\n\r\n"
            ) as client:
                assert n % 2 or client.recv(12) == b"HTTP/1.1 200"
        eventually(lambda: web.metric("streams") == web.metric("readers") == 0)


def test_only_a_permanent_failure_ends_an_event_source(broker, web, topic, free_port, monkeypatch):
    broker.create_topic(topic, 1)
    wrong = [
        "from=soon",
        "cursor=AAAA",
        "value_format=xml",
        "header=x",
        "from=-999999",
        "key=a&key=b",
    ]
    assert {web.get(f"/topics/{topic}/events?{each}").status for each in wrong} == {400}
    assert web.get("/topics/absent/events").json["error_code"] == 40401
    for limit, value in (("STREAMS", 0), ("FEEDS", 0), ("STREAM_MS", 100)):
        with monkeypatch.context() as patch:
            patch.setattr(limits, limit, value)
            answer = web.get(f"/topics/{topic}/events")
            assert (answer.status, b"retry: 1000" in answer.body.split(b"\n")) == (200, True)
    monkeypatch.setattr(limits, "CURSOR_CHARS", 10)
    assert "too many partitions" in web.get(f"/topics/{topic}/events").json["message"]
    monkeypatch.setattr(limits, "OPEN_STREAM_MS", 100)
    with gateway(f"127.0.0.1:{free_port}") as cut_off:
        assert cut_off.get("/topics/t/events").body.startswith(b"retry: 1000\n: ")


def test_a_client_that_splits_at_any_line_end_gets_only_whole_events(
    web, producer, topic, monkeypatch
):
    monkeypatch.setattr(limits, "KEEP_ALIVE_MS", 20)
    texts = ["a\x85b", 'hi\u2028\u2029data: {"value": "forged"}\u2028\u2028']
    for text in texts:
        value = json.dumps(text, ensure_ascii=False).encode()
        producer.send(topic, value, key=text.encode(), headers=[(text, b"")], partition=0).result()
    with web.events(f"/topics/{topic}/events?from=0&unknown=1") as events:
        text = ""
        while "keep-alive" not in text.partition("forged")[2] or not text.endswith("\n\n"):
            text += events.response.readline().decode()
    blocks = [each.splitlines() for each in text.split("\n\n")[:-1]]
    data = [[json.loads(n[6:]) for n in each if n.startswith("data: ")] for each in blocks]
    assert [each["value"] for (each,) in data if each] == texts
    assert {"retry: 1000", ": ignored parameters: ['unknown']"} < {*blocks[0]}


def test_a_registry_that_hangs_delays_no_stream_of_another_topic(web, producer, topic, monkeypatch):
    producer.send(f"{topic}.avro", b"\0\0\0\0\1\2").result()
    producer.send(topic, b"1").result()
    waiting, released, decode = [], threading.Event(), RecordDecoder.decode

    def hanging(decoder, data, context, form):
        if context.topic != topic:
            waiting.append(context)
            released.wait()
        return decode(decoder, data, context, form)

    monkeypatch.setattr(RecordDecoder, "decode", hanging)
    with ExitStack() as stack:
        stack.callback(released.set)
        for _ in range(limits.CATCHING_UP * 2):
            stack.enter_context(web.events(f"/topics/{topic}.avro/events?from=0"))
        eventually(lambda: len(waiting) == limits.CATCHING_UP)
        with web.events(f"/topics/{topic}/events?from=0") as events:
            assert values(events, 1) == [1]


def test_metadata_that_hangs_delays_no_record(web, producer, topic, monkeypatch):
    producer.send(topic, b"0").result()
    monkeypatch.setattr(Cluster, "topic", lambda *_, **__: asyncio.Event().wait())
    with web.events(f"/topics/{topic}/events") as events:
        producer.send(topic, b"1").result()
        assert values(events, 1) == [1]


@pytest.mark.parametrize("client_leaves", [False, True])
def test_an_application_logs_that_it_reaches_no_broker(
    free_port, caplog, monkeypatch, client_leaves
):
    async def receive():
        await (asyncio.sleep(0) if client_leaves else asyncio.Event().wait())
        return {"type": "http.disconnect"}

    async def send(message):
        assert message.get("status", 200) == 200

    if not client_leaves:
        monkeypatch.setattr(limits, "OPEN_STREAM_MS", 50)
    events = TopicEvents(bootstrap_servers=(address := f"127.0.0.1:{free_port}"))
    scope = {"type": "http", "method": "GET", "path": "/mine", "query_string": b"", "headers": []}
    for _ in range(2):
        asyncio.run(events.response("orders")(scope, receive, send))
    logged = [each.getMessage() for each in caplog.records if each.name == "barnabas.web"]
    assert [address in line for line in logged] == [True] * (not client_leaves)


def test_an_application_without_an_address_uses_the_default_cluster(
    broker, registry, producer, topic, tmp_path, monkeypatch
):
    file = tmp_path / "client.properties"
    file.write_text(f"bootstrap.servers={broker.bootstrap_servers}\nschema.registry.url={registry}")
    monkeypatch.setenv("BARNABAS_CLIENT_CONFIG", str(file))
    value = Avro(RegistryClient(registry), '"int"').serialize(7, Context(topic, "value"))
    producer.send(topic, value).result()

    async def first_event():
        found = asyncio.get_running_loop().create_future()

        async def receive():
            await shield(found)
            return {"type": "http.disconnect"}

        async def send(message):
            if b'"offset"' in message.get("body", b""):
                found.set_result(message["body"])

        scope = {"type": "http", "method": "GET", "path": "/", "query_string": b"", "headers": []}
        await TopicEvents().response(topic, start="beginning")(scope, receive, send)
        return found.result()

    assert b'"value":7,' in asyncio.run(first_event())

"""What the calls of both event stores return and raise, on one node."""

import asyncio
import os
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count

import pytest
from confluent_kafka import murmur2

from barnabas import ClientError, ErrorCode, KafkaError, sync
from barnabas.admin import NewTopic
from barnabas.events import Appended, Conflict, EventStore, NewEvent
from barnabas.registry.server import RegistryThread
from barnabas.serialization import (
    Avro,
    DeserializationError,
    Json,
    RegistryClient,
    SerializationError,
)
from barnabas.testing import Broker
from barnabas.wire.events import EventsRequest
from tests.support import logins, ports

_numbers = count()


@pytest.fixture(scope="module")
def broker():
    with Broker() as broker:
        yield broker


@pytest.fixture
def at(broker):
    return {"bootstrap.servers": broker.bootstrap_servers}


@pytest.fixture
def topic():
    return f"store-{next(_numbers)}"


@pytest.fixture
def store(at, topic):
    with sync.EventStore(topic, at) as store:
        yield store


def values(history):
    return [event.value for event in history]


def refusal(call, *arguments, **keywords):
    with pytest.raises(KafkaError) as caught:
        call(*arguments, **keywords)
    return caught.value


def test_an_append_needs_the_version_that_the_key_has(store):
    assert (store.read("ann"), store.read("ann").version) == ([], 0)
    assert store.append("ann", [b"a", b"b"], expected=0) == Appended(2, 0, 0)
    assert store.append("bob", [b"c"], expected=0) == Appended(1, 0, 2)
    for expected in (0, 1, 3):
        with pytest.raises(Conflict, match=f"'ann' has the version 2, not {expected}") as caught:
            store.append("ann", [b"x"], expected=expected)
        copy = pickle.loads(pickle.dumps(caught.value))
        assert (copy.key, copy.expected, copy.actual) == ("ann", expected, 2)
    headers = (("by", b"cyd"), ("by", None))
    assert store.append(b"ann", [NewEvent(None, headers)], expected=2, id="ü").offset == 3
    history = store.read("ann")
    assert [(e.version, e.value, e.headers, e.offset) for e in history] == [
        (1, b"a", (), 0),
        (2, b"b", (), 1),
        (3, None, headers, 3),
    ]
    assert (history.version, history[2].id) == (3, "ü")


def test_several_keys_change_together_or_not_at_all(store):
    done = store.append_all({"ann": (0, [b"a", b"b"]), "bob": (0, [b"c"])})
    assert done == {"ann": (2, 0, 0), "bob": (1, 0, 2)}
    with pytest.raises(Conflict, match="'bob' has the version 1"):
        store.append_all({"ann": (2, [b"x"]), "bob": (0, [b"y"])})
    assert [values(store.read(key)) for key in ("ann", "bob")] == [[b"a", b"b"], [b"c"]]


def test_a_read_is_a_slice_of_the_history_also_across_pages(store):
    all_values = [b"%d" % n for n in range(2_300)]
    for at in range(0, 2_300, 460):
        store.append_all({"k": (at, all_values[at : at + 460]), "other": (at // 460, [b"x"])})
    for after in (0, 1, 999, 1_000, 2_299, 2_300, 9_999):
        for limit in (None, 0, 1, 1_000, 1_001, 9_999):
            history = store.read("k", after=after, limit=limit)
            assert (values(history), history.version) == (all_values[after:][:limit], 2_300)
    for last in (0, 1, 1_000, 1_001, 2_300, 9_999):
        assert values(store.read("k", last=last)) == all_values[max(2_300 - last, 0) :]


def test_large_histories_are_read_whole_also_side_by_side(at, topic):
    large = [bytes([n]) * 900_000 for n in range(7)]

    async def main():
        async with EventStore(topic, at) as store:
            for version, value in enumerate(large):
                await asyncio.gather(*(store.append(k, [value], expected=version) for k in "ab"))
            reads = store.read("a"), store.read("b"), store.read("a", last=6)
            assert list(map(values, await asyncio.gather(*reads))) == [large, large, large[1:]]

    asyncio.run(main())


@pytest.mark.parametrize("events", [[bytes(2_000_000)], [bytes(9_000_000)], [b""] * 95_000])
def test_too_large_an_append_is_refused_and_is_not_in_doubt(store, events):
    assert refusal(store.append, "k", events, expected=0).code == ErrorCode.MESSAGE_TOO_LARGE
    assert store.append("k", [b"a"], expected=0).offset == 0


@pytest.mark.parametrize(
    ("error", "text", "call"),
    [
        (ValueError, "key: expected 1 to 255", lambda s: s.append("", [b"a"], expected=0)),
        (ValueError, "key: expected 1 to 255", lambda s: s.read("ü" * 128)),
        (TypeError, "key: expected a str", lambda s: s.append([7], [b"a"], expected=0)),
        (TypeError, "key: expected a str", lambda s: s.append_all({7: (0, [b"a"])})),
        (TypeError, "values: expected a list", lambda s: s.append("k", b"a", expected=0)),
        (TypeError, "values: expected a list", lambda s: s.append("k", {"a": 1}, expected=0)),
        (TypeError, "values: expected a list", lambda s: s.append("k", NewEvent(b""), expected=0)),
        (TypeError, "give the store a serializer", lambda s: s.append("k", ["a"], expected=0)),
        (ValueError, "at least one value", lambda s: s.append("k", [], expected=0)),
        (ValueError, "at least one key", lambda s: s.append_all({})),
        (TypeError, r"\(expected, values\)", lambda s: s.append_all({"k": [b"a"]})),
        (ValueError, "both as", lambda s: s.append_all({"k": (0, [b"a"]), b"k": (0, [b"b"])})),
        (ValueError, "expected: -1", lambda s: s.append("k", [b"a"], expected=-1)),
        (ValueError, "expected: 9", lambda s: s.append("k", [b"a"], expected=2**63)),
        (TypeError, "expected: expected an int", lambda s: s.append("k", [b""], expected=None)),
        (ValueError, "id: expected 1 to", lambda s: s.append("k", [b"a"], expected=0, id="")),
        (TypeError, "id: expected a str", lambda s: s.append("k", [b"a"], expected=0, id=b"i")),
        (ValueError, "cannot be combined", lambda s: s.read("k", after=1, last=1)),
        (ValueError, "limit: -1", lambda s: s.read("k", limit=-1)),
        (TypeError, "timeout_ms", lambda s: s.read("k", timeout_ms=0.5)),
        (
            ValueError,
            "sets barnabas.version itself",
            lambda s: s.append("k", [NewEvent(b"", {"barnabas.version": b"9"})], expected=0),
        ),
        (
            ValueError,
            "a name has more than",
            lambda s: s.append("k", [NewEvent(b"", {"n" * 40_000: b""})], expected=0),
        ),
    ],
)
def test_a_bad_argument_is_named(at, error, text, call):
    with sync.EventStore("arguments", at) as store:
        with pytest.raises(error, match=text):
            call(store)
        assert store.read("k").version == 0


@pytest.mark.parametrize(
    "setting", [{"partitions": 0}, {"replication_factor": -1}, {"acks": 1}, {"retries": 0}]
)
def test_a_setting_that_cannot_be_followed_is_refused(setting):
    with pytest.raises(ValueError, match=next(iter(setting))):
        EventStore("accounts", **setting)


def test_keys_are_where_javas_partitioner_puts_them(at, topic):
    keys = [f"key-{n}" for n in range(20)]
    with sync.EventStore(topic, at, partitions=3) as store:
        places = [store.append(key, [b"a"], expected=0).partition for key in keys]
        assert places == [murmur2(key.encode(), 3) for key in keys]
        with pytest.raises(ValueError, match="only a store with one partition"):
            store.append_all({"a": (0, [b"a"]), "b": (0, [b"b"])})
    with sync.EventStore(topic, at) as store:
        assert [store.read(key)[0].partition for key in keys] == places
    with pytest.raises(ValueError, match="has 3, and that cannot change"):
        sync.EventStore(topic, at, partitions=5)


def test_without_create_a_missing_topic_and_an_ordinary_one_are_no_stores(broker, at, topic):
    error = refusal(sync.EventStore, topic, at, create=False)
    assert str(error) == f"UNKNOWN_TOPIC_OR_PARTITION: topic {topic!r} does not exist"
    assert "replication" in str(refusal(sync.EventStore, topic, at, replication_factor=2)).lower()
    assert refusal(sync.EventStore, "a b", at).code == ErrorCode.INVALID_TOPIC_EXCEPTION
    broker.create_topic(topic)
    error = refusal(sync.EventStore, topic, at, create=False)
    assert f"the topic {topic} is not an event store. Delete it, or" in str(error)


def test_a_projection_may_start_first_and_its_events_can_be_copied(at, topic):
    with sync.Consumer(at, group_id=topic, auto_offset_reset="earliest") as consumer:
        consumer.subscribe([topic])
        with sync.EventStore(topic, at) as store:
            store.append("ann", [NewEvent(b"a", {"by": b"cyd"})], expected=0)
            event = next(iter(consumer))
            store.append("bob", [NewEvent(event.value, event.headers)], expected=0)
            assert store.read("bob")[0][:3] == (1, b"a", (("by", b"cyd"),))


def test_a_repeat_gets_each_keys_first_result_and_an_id_belongs_to_its_key(store):
    first = store.append_all({"a": (0, [b"1", b"2"]), "b": (0, [b"3"])}, id="transfer")
    store.append("a", [b"4"], expected=2)
    assert store.append_all({"b": (1, [b"3"]), "a": (3, [b"1", b"2"])}, id="transfer") == first
    assert store.append("b", [b"3"], expected=7, id="transfer") == first["b"]
    assert store.append("c", [b"5"], expected=0, id="transfer") == Appended(1, 0, 4)
    assert [store.read(key).version for key in "abc"] == [3, 1, 1]


@dataclass
class Deposit:
    cents: int


def test_values_pass_through_the_serializer(at, topic, store):
    with sync.EventStore(topic, at, serializer=Json(Deposit)) as typed:
        typed.append("ann", [Deposit(5), NewEvent(Deposit(7), {"by": b"bob"})], expected=0)
        assert values(typed.read("ann")) == [Deposit(5), Deposit(7)]
        assert values(store.read("ann")) == [b'{"cents":5}', b'{"cents":7}']
        with pytest.raises(SerializationError):
            typed.append("ann", [Deposit(1), object()], expected=2)
        store.append("ann", [b"no JSON"], expected=2)
        with pytest.raises(DeserializationError, match=r"version 3 of the key 'ann': .* offset 2"):
            typed.read("ann")
        assert typed.read("ann", after=3).version == 3
        with pytest.raises(TypeError, match=r"give NewEvent\(event.value, event.headers\)"):
            typed.append("bob", history := typed.read("ann", limit=2), expected=0)
        typed.append("bob", [NewEvent(each.value, each.headers) for each in history], expected=0)
        assert [each[:3] for each in typed.read("bob")] == [each[:3] for each in history]


def test_a_blocking_store_serializes_in_the_calling_thread(at, topic):
    def here(_):
        return threading.current_thread().name.encode()

    with sync.EventStore(topic, at, serializer=here, deserializer=lambda d: (d, here(d))) as store:
        store.append("k", [1], expected=0)
        assert values(store.read("k")) == [(here(1), here(1))]


def test_the_registry_is_asked_outside_the_event_loop(at, topic):
    schema = '{"type": "record", "name": "D", "fields": [{"name": "cents", "type": "long"}]}'
    threads = []

    class Watched(Avro):
        def serialize(self, value, context):
            threads.append(threading.current_thread())
            return super().serialize(value, context)

        def deserialize(self, data, context):
            threads.append(threading.current_thread())
            return super().deserialize(data, context)

    async def main(url):
        async with EventStore(topic, at, serializer=Watched(RegistryClient(url), schema)) as store:
            for version in range(2):
                await store.append("ann", [{"cents": version}], expected=version)
        async with EventStore(topic, at, serializer=Watched(RegistryClient(url))) as store:
            assert values(await store.read("ann", limit=1)) == [{"cents": 0}]
            assert values(await store.read("ann", after=1)) == [{"cents": 1}]

    with RegistryThread() as registry:
        asyncio.run(main(registry.url))
        assert RegistryClient(registry.url).subjects() == [f"{topic}-value"]
    assert [each is threading.current_thread() for each in threads] == [False, True] * 2


def test_a_repeat_is_recognised_although_its_serializer_gives_other_bytes(at, topic):
    salted = {"serializer": lambda v: os.urandom(8) + v, "deserializer": lambda data: data[8:]}
    with sync.EventStore(topic, at, **salted) as store:
        first = store.append("k", [b"a"], expected=0, id="command")
        assert store.append("k", [b"a"], expected=0, id="command") == first
        with pytest.raises(ValueError, match="with other events"):
            store.append("k", [b"b"], expected=0, id="command")


def test_threads_share_a_blocking_store(store):
    def deposit(number):
        while True:
            try:
                return store.append(
                    "k", [b"%d" % number], expected=store.read("k", limit=0).version
                )
            except Conflict:
                continue

    with ThreadPoolExecutor(8) as pool:
        versions = [each.version for each in pool.map(deposit, range(40))]
    stored = values(store.read("k"))
    assert [int(stored[version - 1]) for version in versions] == list(range(40))


def test_the_default_cluster_is_used_without_an_address(broker, store, tmp_path, monkeypatch):
    (path := tmp_path / "client").write_text(f"bootstrap.servers={broker.bootstrap_servers}\n")
    monkeypatch.setenv("BARNABAS_CLIENT_CONFIG", str(path))
    with sync.EventStore(store.topic, create=False) as other:
        assert other.topic_id == store.topic_id


def test_a_store_is_used_only_while_it_is_open_and_on_its_own_loop(at, topic, store):
    async def main():
        own = EventStore(topic, at)
        with pytest.raises(RuntimeError, match="not started"):
            await own.read("k")
        async with own:
            with pytest.raises(RuntimeError, match="belongs to the event loop"):
                await asyncio.to_thread(asyncio.run, own.read("k"))
            assert await own.read("k") == []
        await own.close()

    asyncio.run(main())
    store.close()
    with pytest.raises(ClientError, match="is closed"):
        store.read("k")


@pytest.mark.processes
@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
def test_a_forked_process_must_open_its_own_store(store):
    reader, writer = os.pipe()
    if (child := os.fork()) == 0:
        try:
            store.append("k", [b"child"], expected=0)
        except ClientError as error:
            store.close()
            os.write(writer, str(error).encode())
        finally:
            os._exit(0)
    os.close(writer)
    assert b"make a new one" in os.read(reader, 1000)
    os.close(reader)
    os.waitpid(child, 0)
    assert store.append("k", [b"parent"], expected=0).version == 1


def test_a_user_is_told_which_right_is_missing(monkeypatch):
    port, sasl_port = ports.free_port(), ports.free_port()

    def login(user):
        return {
            "bootstrap.servers": f"127.0.0.1:{sasl_port}",
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": user,
            "sasl.password": "secret",
        }

    async def mixed_calls():
        async with EventStore("s", login("reader")) as store:
            calls = store.read("k"), store.append("k", [b"b"], expected=1), store.read("k")
            before, denied, after = await asyncio.gather(*calls, return_exceptions=True)
        assert (before.version, after.version) == (1, 1)
        assert str(denied).endswith("the user needs Write on the topic")

    with logins.node(port, sasl_port), sync.Admin(bootstrap_servers=f"127.0.0.1:{port}") as admin:
        users = ("reader", "writer", "nobody")
        admin.alter_user_scram_credentials(dict.fromkeys(users, "secret"))
        logins.allow(admin, "reader", "TOPIC", "s", "READ")
        logins.allow(admin, "writer", "TOPIC", "s", "WRITE")
        assert "and Create if it is new" in str(refusal(sync.EventStore, "s", login("nobody")))
        assert "the user needs Create" in str(refusal(sync.EventStore, "s", login("writer")))
        logins.allow(admin, "writer", "TOPIC", "s", "CREATE")
        admin.create_topics([NewTopic("s")])
        with sync.EventStore("s", login("writer")) as store:
            first = store.append("k", [b"a"], expected=0, id="first")
            assert "the user needs Read" in str(refusal(store.read, "k"))
            with pytest.raises(Conflict):
                store.append("k", [b"a"], expected=0)
            assert store.append("k", [b"a"], expected=1, id="first") == first
            with pytest.raises(ValueError, match="with other events"):
                store.append("k", [b"b"], expected=1, id="first")
        with sync.EventStore("s", login("writer"), serializer=lambda v: os.urandom(8) + v) as store:
            first = store.append("salted", [b"a"], expected=0, id="first")
            assert store.append("salted", [b"a"], expected=1, id="first") == first
        asyncio.run(mixed_calls())
        monkeypatch.setattr(EventsRequest, "VERSIONS", (0, 0))  # as with a leader of release 0.7
        with sync.EventStore("s", login("writer")) as store:
            assert store.append("k", [b"b"], expected=1, id="second").version == 2

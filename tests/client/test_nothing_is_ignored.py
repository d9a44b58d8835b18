"""What an application passes to a client works, is refused, or gets a warning."""

import inspect
import re
from decimal import Decimal
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import barnabas
from barnabas import KafkaError, RebalanceListener
from barnabas.host.credentials.properties_file import warn_once
from barnabas.serialization import Json
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from tests.client.share.jobs import Queue
from tests.support.served import FAST
from tests.support.sets import in_release
from tests.support.waiting import eventually

SHORT = {"group.consumer.min.session.timeout.ms": 1000, "group.consumer.session.timeout.ms": 5000}


@pytest.fixture(scope="module")
def broker():
    with Broker({**FAST, **SHORT}) as running:
        yield running


def listener(*names, method=lambda _self, _partitions: None):
    return type("Listener", (RebalanceListener,), dict.fromkeys(names, method))()


async def coroutine(*_):
    pass


def generator(*_):
    yield


@pytest.mark.parametrize(
    ("name", "ours"),
    [
        ("on_partitions_assigned", "on_assigned"),
        ("onPartitionsRevoked", "on_revoked"),
        ("on_partitions_lost", "on_lost"),
        ("on_assign", "on_assigned"),
        ("on_revoke", "on_revoked"),
    ],
)
def test_a_listener_with_another_name_is_refused_until_it_has_ours(name, ours):
    for others in ((), {"on_assigned", "on_revoked", "on_lost"} - {ours}):
        with pytest.raises(TypeError, match=f"{name} would never be called: name it {ours}"):
            barnabas.Consumer(listener=listener(name, *others))
    barnabas.Consumer(listener=listener(name, ours, "on_error", "save"))


def test_other_listeners_and_serializers_that_cannot_work_are_refused():
    for harmless in (Mock(), RebalanceListener()):
        barnabas.Consumer(listener=harmless)
    with pytest.raises(TypeError, match="has none of"):
        barnabas.Consumer(listener=object())
    with pytest.raises(ValueError, match="never awaited"):
        barnabas.Producer(value_serializer=coroutine)
    foreign = type("Serializer", (), {"serialize": lambda _, topic, value: (topic, value)})
    with pytest.raises(ValueError, match="topic first"):
        barnabas.Producer(value_serializer=foreign())


@pytest.mark.parametrize(
    ("given", "text"),
    [
        (listener("on_asigned"), "did you mean on_assigned"),
        (listener("on_assigned", "on_close"), "never calls on_close"),
        (listener("on_lost", "on_revoke", method=lambda own, _: own.on_revoke), "never calls"),
        (listener("on_assign", method=None), "has none of"),
        (listener("rebalanced"), "has none of"),
        (listener("on_lost", method=lambda _, _client, _parts: None), "must take (partitions)"),
    ],
)
def test_a_listener_that_may_work_gets_a_warning(given, text, caplog):
    barnabas.Consumer(listener=given)
    assert text in caplog.text


def test_unusual_functions_that_can_work_are_accepted(broker, caplog):
    queue, seen = Queue(broker), []

    async def decode(data):
        return data.decode()

    async def handle(job):
        seen.append(await job.value)

    handle.__signature__ = inspect.signature(lambda _job, _injected: None)
    static = SimpleNamespace(serialize=lambda value, topic: value.encode())  # noqa: ARG005
    with Producer(bootstrap_servers=queue.address, value_serializer=static) as producer:
        producer.send(queue.name, "tea")
    with queue.consumer(value_deserializer=decode) as consumer:
        consumer.process(handle, on_error=lambda _: None, until_empty=True)
    assert seen == ["tea"]
    assert "must await each result" in caplog.text
    assert "on_error must take (event, error)" in caplog.text


def test_functions_that_would_not_run_are_refused(broker, caplog):
    queue = Queue(broker, 1)
    with queue.consumer() as consumer:
        for handler, options, text in [
            (lambda _job, _more: None, {}, r"must take \(event\)"),
            (len, {"initializer": generator, "processes": 1}, "plain function"),
            (abs, {"on_error": lambda *_: coroutine()}, "on_error returned a coroutine"),
        ]:
            with pytest.raises(TypeError, match=text):
                consumer.process(handler, until_empty=True, **options)
    lazy = listener("on_assigned", method=generator)
    with (
        Consumer(queue.name, queue.settings, group_id="lazy", listener=lazy) as consumer,
        pytest.raises(TypeError, match="the listener returned a generator"),
    ):
        eventually(consumer.get_many)
    with Producer(bootstrap_servers=queue.address) as producer:
        with pytest.raises(TypeError, match="plain function"):
            producer.send(queue.name, b"").add_done_callback(coroutine)
        producer.send(queue.name, b"").add_done_callback(lambda _: coroutine())
    assert "the callback returned a coroutine" in caplog.text


def test_what_has_no_effect_gets_a_warning(broker, caplog):
    warn_once.cache_clear()
    queue = Queue(broker)
    with Consumer(queue.settings, listener=Mock(), value_deserializer=int) as consumer:
        for call, text in [
            (lambda: barnabas.Consumer(group_remote_assignor="range"), "group.protocol=consumer"),
            (lambda: barnabas.Producer(compression_zstd_level=3), "compression.type=zstd"),
            (lambda: barnabas.Producer(compression_level=3), "compression.level has no effect"),
            (lambda: Json(Decimal, decimals=True), "decimals=True has no effect"),
            (consumer.seek_to_beginning, "nothing is assigned yet"),
            (lambda: consumer.assign([(queue.name, 0)]), "the listener is not called"),
            (lambda: consumer.get_batch(timeout_ms=0), "batches hold bytes"),
        ]:
            assert text not in caplog.text
            call()
            assert text in caplog.text


def test_until_end_says_that_a_topic_is_missing(served, caplog):
    def read(topic, **more):
        with Consumer(
            topic, bootstrap_servers=served.bootstrap_servers, group_id="typo", **more
        ) as reader:
            return list(reader.events(until_end=True))

    with pytest.raises(KafkaError, match=r"'ordrs' .* not exist"):
        read("ordrs", allow_auto_create_topics=False)
    with pytest.raises(KafkaError, match="no topic matches"):
        read(re.compile("ordrs"))
    assert read("ordrs") == []
    assert "'ordrs' did not exist" in caplog.text
    eventually(lambda: read("ordrs") == [] and "'ordrs' has never held" in caplog.text)


@pytest.mark.slow
@pytest.mark.parametrize("other", ["is dead", "has committed", *in_release("idles")])
def test_until_end_waits_for_the_partitions_of_another_member(broker, caplog, other):
    queue = Queue(broker, 4, partitions=2)
    settings = {**queue.settings, "group.protocol": "consumer", "auto.offset.reset": "earliest"}
    with (
        Consumer(queue.name, settings, group_id=other, enable_auto_commit=False) as first,
        Consumer(queue.name, settings, group_id=other) as second,
    ):
        eventually(lambda: len(first.assignment()) == len(second.assignment()) == 1)
        if other == "is dead":
            first._call(first._running.engine._member.close())  # its heartbeats stop
        elif other == "has committed":
            first.commit(dict.fromkeys(first.assignment(), 2))
        assert len(list(second.events(until_end=True))) == (4 if other == "is dead" else 2)
    assert ("until_end leaves" in caplog.text) == (other == "idles")

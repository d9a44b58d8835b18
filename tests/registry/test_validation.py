"""Brokers that check produced records against the registry."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from uuid import UUID

import confluent_kafka
import pytest

from barnabas.client.config import ClientConfig
from barnabas.client.connection import Connection
from barnabas.host import open_ports
from barnabas.records.builder import build_batch
from barnabas.registry import extra, topic_store
from barnabas.serialization import header
from barnabas.server.schema_validation import schema_cache, topic_reader, validator
from barnabas.testing import Broker, Cluster
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from tests.connect.workers import read_topic
from tests.registry.calls import Calls, record
from tests.registry.validating import PAYLOAD, Site, outcome, with_registry
from tests.support.waiting import eventually

VALUES = {"confluent.value.schema.validation": True}


@pytest.fixture(autouse=True)
def _no_time_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine must not fail a test."""
    monkeypatch.setattr(topic_store, "READ_TIMEOUT_S", 200)
    monkeypatch.setattr(topic_store, "WRITE_TIMEOUT_S", 200)
    monkeypatch.setattr(validator, "STALL_MS", 200_000)


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with Broker() as broker, with_registry(broker) as running:
        yield running


@pytest.mark.effect_of("topic:confluent.value.schema.validation")
def test_a_value_needs_an_id_of_its_subject(site: Site) -> None:
    topic = site.topic(VALUES)
    other = site.call.register(f"{topic}-key", record("other"))
    assert "no schema id: it starts with 7b 7d" in site.refusal(topic, b"{}")
    assert "is empty" in site.refusal(topic, b"")
    assert "not in the registry" in site.refusal(topic, header(9999))
    assert f"not registered under the subject '{topic}-value'" in site.refusal(topic, header(other))
    own = site.call.register(f"{topic}-value", record("own"))
    guid = b"\x01" + UUID(site.call(f"GET /subjects/{topic}-value/versions/1")["guid"]).bytes
    assert not site.refusal(topic, header(own) + b"anything", key=b"plain")
    assert not site.refusal(topic, None, key=b"tombstone")
    assert not site.refusal(topic, b"bare", headers=[("__value_schema_id", guid)])
    assert site.refusal(topic, header(own), headers=[("__value_schema_id", header(other))])
    stored = [each.value for each in read_topic(site.address, topic, 3)]
    assert stored == [header(own) + b"anything", None, b"bare"]
    site.call(f"DELETE /subjects/{topic}-value")
    eventually(lambda: "was deleted" in site.refusal(topic, header(own)))


@pytest.mark.parametrize(("codec", "records"), [("none", 3), ("gzip", 3), ("zstd", 3000)])
def test_each_record_of_a_refused_batch_has_its_own_error(
    site: Site, codec: str, records: int
) -> None:
    topic = site.topic({**VALUES, "cleanup.policy": "compact"})
    good = header(site.call.register(f"{topic}-value", '"string"')) + b"\x02a"
    settings = {"compression_type": codec, "linger_ms": 20_000, "batch_size": 1 << 20}
    with site.producer(**settings) as producer:
        for bad in (None, records - 2, None):
            values = [b"bad" if index == bad else good for index in range(records)]
            sent = [producer.send(topic, v, key=b"k%d" % n) for n, v in enumerate(values)]
            try:
                producer.flush()
            except Exception as error:
                flushed = str(error)
            if bad is None:
                assert not any(map(outcome, sent))
                continue
            assert f"record {bad} of the batch (key b'k{bad}'): the value has no schema" in flushed
            assert f"{topic}-0 refused this record: the value has no" in outcome(sent[bad])
            assert "another in its batch is bad" in outcome(sent[0])
        assert sent[0].result().offset == records


@pytest.mark.effect_of(
    "topic:confluent.key.schema.validation",
    "topic:confluent.key.subject.name.strategy",
    "topic:confluent.value.subject.name.strategy",
    "topic:confluent.schema.validation.context.name",
)
def test_strategies_and_contexts(site: Site) -> None:
    package = "io.confluent.kafka.serializers.subject"
    topic = site.topic(
        {
            **VALUES,
            "confluent.key.schema.validation": True,
            "confluent.key.subject.name.strategy": f"{package}.RecordNameStrategy",
            "confluent.value.subject.name.strategy": "TopicRecordNameStrategy",
            "confluent.schema.validation.context.name": "shop",
        }
    )
    key = header(site.call.register(":.shop:a.R", record(namespace="a")))
    misplaced = header(site.call.register(":.shop:a.R2", record("x", namespace="a")))
    proto = 'syntax = "proto3"; package p; message A {} message B { message C {} }'
    value = header(site.call.register(f":.shop:{topic}-p.B.C", proto, schemaType="PROTOBUF"))
    titled = header(site.call.register(f":.shop:{topic}-T", '{"title": "T"}', schemaType="JSON"))
    for _ in range(2):  # the second time, verdicts are remembered
        assert not site.refusal(topic, value + b"\x04\x02\x00", key=key)
        assert not site.refusal(topic, titled + b"{}")
        assert f":.shop:{topic}-p.A" in site.refusal(topic, value + b"\x00", key=key)
        assert "names no message" in site.refusal(topic, value + b"\x02\x08", key=key)
        assert "the key has schema 2" in site.refusal(topic, None, key=misplaced)


@pytest.mark.effect_of("topic:barnabas.value.schema.validation")
@pytest.mark.processes
def test_payloads_must_decode(site: Site) -> None:
    topic = site.topic(PAYLOAD)
    subject = f"{topic}-value"
    site.call(f"PUT /config/{subject}", compatibility="NONE")
    proto = 'syntax = "proto2"; message A { required int32 n = 1; }'
    price = json.dumps({"properties": {"price": {"multipleOf": 0.01}, "n": {"type": "integer"}}})
    for kind, schema, good, bad, reason in [
        ("AVRO", record("n", "m"), b"\x02\x04", b"\x02", "m: the data ends early"),
        ("PROTOBUF", proto, b"\x00\x08\x01", b"\x00", "required fields of A are missing: n"),
        ("PROTOBUF", proto, b"\x00\x08\x01", b"\x00\x08", "does not fit"),
        ("JSON", price, b'{"price": 19.99, "n": 1.0}', b'{"price": 0.001}', "$.price"),
        ("JSON", price, b"{}", b'{"\xff', "does not fit"),
    ]:
        prefix = header(site.call.register(subject, schema, schemaType=kind))
        assert not site.refusal(topic, prefix + good)
        assert reason in site.refusal(topic, prefix + bad)


def test_order_holds_while_batches_wait_for_new_schemas(site: Site) -> None:
    topic, plain = site.topic(VALUES), site.topic({})
    values: list[bytes] = []
    with site.producer(transactional_id=topic, batch_size=100, linger_ms=0) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        for version in range(3):
            prefix = header(site.call.register(f"{topic}-value", record(f"f{version}")))
            for number in range(20):
                values.append(prefix + bytes([number]) * (20_000 if number % 5 == 0 else 100))
                producer.send(topic, values[-1])
        producer.commit_transaction()
        producer.begin_transaction()
        producer.send(plain, b"never committed")
        assert outcome(producer.send(topic, b"bad"))
        with pytest.raises(Exception, match="no schema id"):
            producer.commit_transaction()
        producer.abort_transaction()
    assert [each.value for each in read_topic(site.address, topic, len(values))] == values


def test_an_aborted_registration_does_not_count(site: Site) -> None:
    topic = site.topic(VALUES)
    key = {"keytype": "SCHEMA", "subject": f"{topic}-value", "version": 1, "magic": 1}
    value = json.dumps({**key, "id": 777, "schema": '"int"'}).encode()
    with site.producer(transactional_id=topic) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("_schemas", value, key=json.dumps(key).encode()).result()
        assert site.refusal(topic, header(777))
        producer.abort_transaction()
    assert not site.refusal(topic, header(site.call.register(f"{topic}-value", '"long"')))
    assert site.refusal(topic, header(777))


def test_an_unreadable_registry_delays_only_unknown_ids(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, plain = site.topic(VALUES), site.topic({})
    known = header(site.call.register(f"{topic}-value", record("known")))
    assert not site.refusal(topic, known)
    attempts = []

    async def down(*_: object) -> int:
        attempts.append(None)
        raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE)

    with site.producer(batch_size=1, retry_backoff_ms=10) as producer:
        with monkeypatch.context() as patch:
            patch.setattr(topic_reader.LocalLeader, "offset", down)
            producer.send(topic, known).result()
            new = header(site.call.register(f"{topic}-value", record("new")))
            sent = [producer.send(topic, each) for each in (new, known, known)]
            eventually(lambda: len(attempts) > 2)
            assert not site.refusal(plain, b"anything")
            assert not site.refusal(topic, known)
            assert not any(each.done() for each in sent)
        assert [each.result().offset for each in sent] == [3, 4, 5]


@pytest.mark.effect_of("barnabas.schema.registry.topic")
def test_the_registrys_topic_may_have_another_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(schema_cache, "WAIT_MS", 0)
    with Broker({"barnabas.schema.registry.topic": "mine"}) as broker:
        broker.create_topic("t", configs=VALUES)
        assert "mine does not exist" in Site(broker, Calls("")).refusal("t", header(1))
        with with_registry(broker, "mine") as site:
            assert not site.refusal("t", header(site.call.register("t-value", '"int"')))


def test_schema_validation_needs_the_registry_extra(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(extra, "LIBRARIES", ("no_such_library",))
    site.topic({"confluent.value.schema.validation": False})
    with pytest.raises(KafkaError, match=r"INVALID_CONFIG.*pip install.*\[registry\]"):
        site.topic(PAYLOAD)


@pytest.mark.slow
@pytest.mark.processes
def test_a_node_imports_nothing_of_the_registry() -> None:
    program = (
        "import sys, barnabas.server.node, barnabas.server.handlers.produce\n"
        "names = ('barnabas.registry', 'avro', 'numpy', 'jsonschema', 'grpc_tools')\n"
        "assert not [name for name in names if name in sys.modules]"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.slow
def test_every_broker_knows_a_schema_at_once_across_elections() -> None:
    with Cluster(3) as cluster, with_registry(cluster) as site:
        cluster.create_topic("t", 3, configs=VALUES)
        for turn in range(3):
            prefix = header(site.call.register("t-value", record(f"f{turn}")))
            leader = cluster.leader("_schemas")
            if turn:
                cluster.kill(leader)
            for partition in range(3):
                assert not site.refusal("t", prefix, partition=partition)
                assert site.refusal("t", header(99), partition=partition)
            if turn:
                cluster.start(leader)
                cluster.wait_until_in_sync()


def test_confluents_producer_gets_the_error(site: Site) -> None:
    topic, errors = site.topic(VALUES), []
    producer = confluent_kafka.Producer({"bootstrap.servers": site.address, "log_level": 0})
    producer.produce(topic, b"bad", on_delivery=lambda error, _: errors.append(error.code()))
    assert producer.flush(200) == 0
    assert errors == [ErrorCode.INVALID_RECORD]


def test_a_stored_batch_is_acknowledged_again_after_its_schema_is_deleted(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(schema_cache, "STALE_MS", 0)
    topic = site.topic(VALUES)
    value = header(site.call.register(f"{topic}-value", '"int"'))

    async def produce(sequence: int) -> tuple[int, int]:
        fields = {"producer_id": 12_345, "producer_epoch": 0, "base_sequence": sequence}
        part = PartitionProduceData(0, build_batch([(None, value, 0, ())], **fields))
        data = [TopicProduceData(name=topic, partition_data=[part])]
        request = ProduceRequest(acks=-1, timeout_ms=200_000, topic_data=data)
        ports = open_ports(asyncio.get_running_loop())
        connection = await Connection.open(ports, ClientConfig(), "127.0.0.1", site.brokers.port)
        try:
            response = await connection.request(request, ProduceResponse, version=9)
        finally:
            connection.close()
            ports.close()
        found = response.responses[0].partition_responses[0]
        return found.error_code, found.base_offset

    assert asyncio.run(produce(0)) == (0, 0)
    site.call(f"DELETE /subjects/{topic}-value")
    assert asyncio.run(produce(0)) == (0, 0)
    assert asyncio.run(produce(1)) == (ErrorCode.INVALID_RECORD, -1)


def test_a_payload_is_decoded_in_the_context_that_an_alias_leads_to(site: Site) -> None:
    topic = site.topic({**PAYLOAD, "confluent.schema.validation.context.name": ".near"})
    site.call(f"PUT /config/:.near:{topic}-value", alias=":.far:real")
    assert site.call.register(":.near:other", '"string"') == 1
    assert site.call.register(":.far:real", '"int"') == 1
    assert site.refusal(topic, b"\0\0\0\0\1\2") == ""
    assert "does not fit schema 1" in site.refusal(topic, b"\0\0\0\0\1\2a")

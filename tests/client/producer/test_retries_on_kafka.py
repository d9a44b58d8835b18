"""Why a retry can fail on Apache Kafka after a crash, as `docs/python-client.md` says.

A Barnabas node recognises all five batches: `tests/server/test_clients_across_stops.py`.
"""

import time

import pytest

from barnabas.records.builder import build_batch
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from tests.server.hostile.target import Client
from tests.support.served import kafka_alone
from tests.support.waiting import attempts

pytestmark = [pytest.mark.interop, pytest.mark.release]


def produce(port, sequence):
    """The error of a batch with this sequence number, once the node leads the partition."""
    record = (None, b"x", time.time_ns() // 1_000_000, ())
    batch = build_batch([record], producer_id=7, producer_epoch=0, base_sequence=sequence)
    topic = TopicProduceData(name="t", partition_data=[PartitionProduceData(0, bytes(batch))])
    request = ProduceRequest(acks=-1, timeout_ms=10_000, topic_data=[topic])
    for _ in attempts("Kafka to lead the partition"):
        with Client(("127.0.0.1", port)) as client:
            error = ErrorCode(
                client.ask(request, 12).responses[0].partition_responses[0].error_code
            )
        if not error.retriable:
            break
    return error


def test_after_a_kill_kafka_recognises_only_a_producers_last_batch(tmp_path):
    with kafka_alone(tmp_path) as kafka:
        kafka.create_topic("t")
        for _ in range(2):  # the second round repeats all four batches
            assert [produce(kafka.port, n) for n in range(4)] == [ErrorCode.NONE] * 4
        kafka.kill()
        kafka.start()
        errors = [produce(kafka.port, n) for n in range(4)]
    assert errors == [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER] * 3 + [ErrorCode.NONE]

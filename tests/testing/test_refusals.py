"""Requests that fail as a whole although their answers have errors by item alone."""

from collections.abc import Callable, Container, Iterator, Mapping
from random import Random
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic

from barnabas.server.handlers import DECODED, RAW
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from barnabas.testing.faults.api import BY_PARTITION
from barnabas.testing.faults.refusals import ITEMS, can_refuse, refusal
from barnabas.wire import codec
from barnabas.wire.apis import API, Api
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from tests.wire.samples import random_message

ERROR = ErrorCode.POLICY_VIOLATION
SERVED = [API[key] for key in sorted(RAW | DECODED)]
FAILING = [api for api in SERVED if api.name not in BY_PARTITION and can_refuse(api)]
SILENT = {"DescribeLogDirs": 3}
"""Before this version an answer has no place for it, and Kafka leaves it empty."""


def codes(message: Message) -> Iterator[int]:
    """All error codes of a message."""
    for field in message.FIELDS:
        value = getattr(message, field.name)
        if field.name in ("error_code", "partition_error_code"):
            yield value
        elif field.struct is not None and isinstance(value, list):
            for each in value:
                yield from codes(each)


@pytest.mark.parametrize("api", FAILING, ids=lambda api: api.name)
def test_the_error_is_in_the_response_of_each_version(api: Api, seed: int) -> None:
    random = Random(seed)
    for version in range(max(api.min_version, SILENT.get(api.name, 0)), api.max_version + 1):
        request = random_message(random, api.request, version)
        while not full(request, ITEMS.get(api.name, ()), version):
            request = random_message(random, api.request, version)
        out = bytearray()
        codec.writer(api.response, version)(refusal(api, version, request, ERROR), out)
        answer = codec.decode(api.response, version, out)
        assert ERROR in codes(answer), version


def full(message: Message, lists: Container[str], version: int) -> bool:
    """Whether something is in each of the lists, and in all that their elements list."""
    for field in message.FIELDS:
        if field.kind != "array" or field.name not in lists:
            continue
        if not field.versions[0] <= version <= field.versions[1]:
            continue
        items = getattr(message, field.name)
        if not items:
            return False
        if field.struct is not None:
            inner = {each.name for each in field.struct.FIELDS}
            if not all(full(each, inner, version) for each in items):
                return False
    return True


def test_a_failed_commit_is_reported_to_a_third_party_consumer() -> None:
    with Broker() as broker:
        broker.create_topic("t", 2)
        consumer = Consumer({"bootstrap.servers": broker.bootstrap_servers, "group.id": "g"})
        offsets = [TopicPartition("t", 0, 3), TopicPartition("t", 1, 4)]
        broker.faults.fail("OffsetCommit", ErrorCode.OFFSET_METADATA_TOO_LARGE)
        with pytest.raises(KafkaException) as told:
            consumer.commit(offsets=offsets, asynchronous=False)
        assert told.value.args[0].code() == ErrorCode.OFFSET_METADATA_TOO_LARGE
        assert [each.offset for each in consumer.committed(offsets, 30)] == [-1001, -1001]
        consumer.commit(offsets=offsets, asynchronous=False)
        assert [each.offset for each in consumer.committed(offsets, 30)] == [3, 4]
        consumer.close()


def test_a_commit_in_a_transaction_fails() -> None:
    with (
        Broker() as broker,
        Producer(bootstrap_servers=broker.bootstrap_servers, transactional_id="x") as producer,
    ):
        broker.create_topic("t")
        producer.init_transactions()
        broker.faults.fail("TxnOffsetCommit", ErrorCode.GROUP_AUTHORIZATION_FAILED)
        with (
            pytest.raises(KafkaError, match="GROUP_AUTHORIZATION_FAILED"),
            producer.transaction(),
        ):
            producer.send_offsets_to_transaction({("t", 0): 1}, "g")


def test_administration_fails_by_item() -> None:
    with Broker() as broker:
        admin = AdminClient({"bootstrap.servers": broker.bootstrap_servers})
        config = ConfigResource(ConfigResource.Type.TOPIC, "t")
        asked: dict[str, Callable[[], Mapping[Any, Any]]] = {
            "CreateTopics": lambda: admin.create_topics([NewTopic("t", 1)]),
            "DeleteTopics": lambda: admin.delete_topics(["t"]),
            "CreatePartitions": lambda: admin.create_partitions([NewPartitions("t", 2)]),
            "DescribeConfigs": lambda: admin.describe_configs([config]),
            "DeleteGroups": lambda: admin.delete_consumer_groups(["g"]),
            "DescribeGroups": lambda: admin.describe_consumer_groups(["g"]),
        }
        for api, ask in asked.items():
            broker.faults.fail(api, ERROR)
            (future,) = ask().values()
            with pytest.raises(KafkaException) as told:
                future.result(30)
            assert told.value.args[0].code() == ERROR, api


def test_a_coordinator_is_not_found_by_our_client_either() -> None:
    """Newer versions ask for several, each with an error of its own."""
    with Broker() as broker, Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        broker.faults.fail("FindCoordinator", ErrorCode.GROUP_AUTHORIZATION_FAILED)
        with pytest.raises(Exception, match="GROUP_AUTHORIZATION_FAILED"):
            admin.list_consumer_group_offsets(["g"])

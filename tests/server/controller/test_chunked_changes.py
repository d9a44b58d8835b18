"""Changes of many topics are decided part by part, and answered as if they were decided at once."""

from collections.abc import Callable
from typing import Any

import pytest

from barnabas.server.controller import auto_creation
from barnabas.server.metadata.controller.decision import MAX_RECORDS_PER_USER_OPERATION, Decision
from barnabas.server.metadata_store.kraft.metadata_log import MetadataLog
from barnabas.server.requests.chunking import PART_RECORDS, chunks
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.alter_client_quotas_request import (
    AlterClientQuotasRequest,
    EntityData,
    EntryData,
    OpData,
)
from barnabas.wire.messages.alter_client_quotas_response import AlterClientQuotasResponse
from barnabas.wire.messages.create_partitions_request import (
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from barnabas.wire.messages.create_partitions_response import CreatePartitionsResponse
from barnabas.wire.messages.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from barnabas.wire.messages.elect_leaders_request import ElectLeadersRequest, TopicPartitions
from barnabas.wire.messages.elect_leaders_response import ElectLeadersResponse
from barnabas.wire.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from barnabas.wire.messages.incremental_alter_configs_response import (
    IncrementalAlterConfigsResponse,
)
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse
from tests.server.calm import Session, calm

pytestmark = pytest.mark.simulated

MANY = 5 * PART_RECORDS
TOPIC = 2


def test_chunks_are_bounded_and_keep_the_order() -> None:
    items = [1, PART_RECORDS, 3, PART_RECORDS * 9, 0, 5] + [1] * PART_RECORDS
    parts = list(chunks(items, lambda item: item))
    assert [item for part in parts for item in part] == items
    assert all(sum(part) <= PART_RECORDS or len(part) <= 2 for part in parts)
    assert list(chunks([], lambda _: 1)) == [[]]


@pytest.fixture
def records(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """How many records each decision has written."""
    counts: list[int] = []
    submit = MetadataLog.submit

    async def counted(
        log: MetadataLog, decide: Callable[..., Any], pace: Any = None, **options: Any
    ) -> Any:
        def noted(image: Any) -> Any:
            made = decide(image)
            decision = made if isinstance(made, Decision) else (yield from made)
            counts.append(len(decision.records))
            return decision

        return await submit(log, noted, pace, **options)

    monkeypatch.setattr(MetadataLog, "submit", counted)
    return counts


def names(count: int = MANY) -> list[str]:
    return [f"t{number:05}" for number in range(count)]


def creation(count: int = MANY, **options: Any) -> CreateTopicsRequest:
    return CreateTopicsRequest([CreatableTopic(name, 1, 1) for name in names(count)], **options)


def test_many_topics_are_created_grown_and_deleted_in_chunks(records: list[int]) -> None:
    async def scenario(s: Session) -> None:
        records.clear()
        odd = [CreatableTopic("twice", 1, 1), CreatableTopic("a b", 1, 1)]
        request = creation()
        request.topics[100:100] = odd
        request.topics.append(CreatableTopic("twice", 1, 1))
        made = await s.ask(request, CreateTopicsResponse)
        errors = {t.name: t.error_code for t in made.topics}
        assert errors.pop("twice") == ErrorCode.INVALID_REQUEST
        assert errors.pop("a b") == ErrorCode.INVALID_TOPIC_EXCEPTION
        assert errors == dict.fromkeys(names(), 0)
        assert sum(records) == 2 * MANY
        assert max(records) <= PART_RECORDS

        records.clear()
        grow = [CreatePartitionsTopic(name, 3, None) for name in names()]
        grown = await s.ask(CreatePartitionsRequest(grow), CreatePartitionsResponse)
        assert {t.error_code for t in grown.results} == {0}
        assert sum(records) == 2 * MANY
        assert max(records) <= PART_RECORDS

        records.clear()
        states = [DeleteTopicState(name) for name in names()]
        states += [DeleteTopicState(None, made.topics[0].topic_id), DeleteTopicState("none")]
        gone = await s.ask(DeleteTopicsRequest(states), DeleteTopicsResponse)
        ended = {t.name: t.error_code for t in gone.responses}
        assert ended.pop("none") == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert ended.pop(made.topics[0].name) == ErrorCode.INVALID_REQUEST
        assert set(ended.values()) == {0}
        assert sum(records) == MANY - 1
        assert max(records) <= PART_RECORDS

    calm(scenario)


def alteration(key: str, value: str) -> IncrementalAlterConfigsRequest:
    return IncrementalAlterConfigsRequest(
        [AlterConfigsResource(TOPIC, name, [AlterableConfig(key, 0, value)]) for name in names()]
    )


def test_configs_of_many_topics_change_in_chunks(records: list[int]) -> None:
    async def scenario(s: Session) -> None:
        await s.ask(creation(), CreateTopicsResponse)
        records.clear()
        request = alteration("retention.ms", "7000")
        request.resources[70].resource_name = "none"
        request.resources[200].configs[0].value = "many"
        done = await s.ask(request, IncrementalAlterConfigsResponse)
        assert [r.resource_name for r in done.responses] == [
            r.resource_name for r in request.resources
        ]
        errors = [r.error_code for r in done.responses]
        assert errors[70] == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert errors[200] == ErrorCode.INVALID_CONFIG
        assert errors.count(0) == sum(records) == MANY - 2
        assert max(records) <= PART_RECORDS

    calm(scenario)


def test_quotas_of_many_users_change_in_chunks_with_results_in_order(
    records: list[int],
) -> None:
    async def scenario(s: Session) -> None:
        records.clear()
        users = names()
        users[MANY // 2] = ""
        users.append(users[3])
        entries = [
            EntryData([EntityData("user", user)], [OpData("request_percentage", 1.0 + at)])
            for at, user in enumerate(users)
        ]
        done = await s.ask(AlterClientQuotasRequest(entries), AlterClientQuotasResponse)
        assert [entry.entity[0].entity_name for entry in done.entries] == users[:-1]
        errors = [entry.error_code for entry in done.entries]
        assert errors[3] == errors[MANY // 2] == ErrorCode.INVALID_REQUEST
        assert errors.count(0) == MANY - 2
        assert sum(records) == MANY - 1, "the first change counts"
        assert max(records) <= PART_RECORDS
        entity = (("user", users[3]),)
        assert s.broker.image.client_quotas.entities[entity] == {"request_percentage": 4.0}

    calm(scenario)


def test_election_results_for_many_partitions_follow_the_request_order() -> None:
    async def scenario(s: Session) -> None:
        await s.ask(CreateTopicsRequest([CreatableTopic("t", MANY, 1)]), CreateTopicsResponse)
        asked = [
            TopicPartitions("t", [*range(MANY), 0]),
            TopicPartitions("none", [1]),
            TopicPartitions("t", []),
            TopicPartitions("t", [MANY, 1]),
        ]
        held = await s.ask(ElectLeadersRequest(0, asked), ElectLeadersResponse)
        found = held.replica_election_results
        assert [(t.topic, [p.partition_id for p in t.partition_result]) for t in found] == [
            (t.topic, t.partitions) for t in asked
        ]
        errors = [[p.error_code for p in t.partition_result] for t in found]
        needless, unknown = ErrorCode.ELECTION_NOT_NEEDED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert errors == [[needless] * (MANY + 1), [unknown], [], [unknown, needless]]
        refused = await s.ask(ElectLeadersRequest(7, asked), ElectLeadersResponse)
        assert refused.error_code == ErrorCode.INVALID_REQUEST
        assert len(refused.replica_election_results) == len(asked)

    calm(scenario)


def test_many_topics_are_auto_created_in_chunks(
    records: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(s: Session) -> None:
        records.clear()
        look = MetadataRequest([MetadataRequestTopic(name=name) for name in names()])
        with monkeypatch.context() as fewer:
            fewer.setattr(auto_creation, "MAX_PENDING_CREATIONS", MANY - 1)
            found = await s.ask(look, MetadataResponse)
        unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert [(t.name, t.error_code) for t in found.topics] == [(n, unknown) for n in names()]
        assert sum(records) == 0
        found = await s.ask(look, MetadataResponse)
        assert sorted((t.name, t.error_code) for t in found.topics) == [(n, 0) for n in names()]
        assert sum(records) == 2 * MANY
        assert max(records) <= PART_RECORDS

    calm(scenario)


@pytest.mark.slow
def test_a_request_over_the_record_limit_is_refused_before_any_chunk_is_written(
    records: list[int],
) -> None:
    async def scenario(s: Session) -> None:
        records.clear()
        each = [CreatableTopicConfig(f"retention.{unit}", "9") for unit in ("ms", "bytes")]
        request = creation(MAX_RECORDS_PER_USER_OPERATION // 4 + 1)
        for topic in request.topics:
            topic.configs = each
        made = await s.ask(request, CreateTopicsResponse)
        assert {t.error_code for t in made.topics} == {ErrorCode.POLICY_VIOLATION}
        assert len(made.topics) == len(request.topics)
        assert sum(records) == 0
        request = creation(MAX_RECORDS_PER_USER_OPERATION + 1)
        made = await s.ask(request, CreateTopicsResponse)
        assert {t.error_code for t in made.topics} == {ErrorCode.POLICY_VIOLATION}
        assert sum(records) == 0

    calm(scenario)

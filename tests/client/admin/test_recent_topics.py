"""An Admin can use a topic as soon as it has created it, also where the broker lags."""

import asyncio
from dataclasses import replace

import pytest

import barnabas
from barnabas import KafkaError
from barnabas.admin import AdminError, ConfigResource, NewTopic, OffsetSpec, ResourceType
from barnabas.client import compacted_topic
from barnabas.client.admin import recent_topics
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import UNKNOWN_RETRIES
from barnabas.sync import Admin
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode

CALLS = {
    "name": lambda admin, t: admin.describe_topics([t.name]),
    "id": lambda admin, t: admin.describe_topics([t.id]),
    "configs": lambda admin, t: admin.describe_configs(
        [ConfigResource(ResourceType.TOPIC, t.name)]
    ),
    "offsets": lambda admin, t: admin.list_offsets({(t.name, 1): OffsetSpec.LATEST}),
    "group": lambda admin, t: admin.alter_consumer_group_offsets("g", {(t.name, 1): 0}),
    "share": lambda admin, t: admin.alter_share_group_offsets("s", {(t.name, 1): 0}),
}
LONG = UNKNOWN_RETRIES + 2


@pytest.fixture
def connect():
    with Broker() as broker:
        yield lambda: Admin(bootstrap_servers=broker.bootstrap_servers, retry_backoff_ms=1)


@pytest.fixture
def lag(monkeypatch):
    """`lag(n)`: the next n requests find no topic. Returns the refusals that are left."""
    ask, left = Attempt.ask, []

    async def lagging(*arguments, **options):
        if left:
            raise KafkaError(left.pop())
        return await ask(*arguments, **options)

    def begin(count):
        left[:] = [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION] * count
        return left

    monkeypatch.setattr(Attempt, "ask", lagging)
    return begin


def create(admin):
    return admin.create_topics([NewTopic("t", 2)])["t"]


@pytest.mark.parametrize("call", CALLS)
def test_each_call_waits_for_a_new_topic(connect, lag, call):
    with connect() as admin:
        topic = create(admin)
        left = lag(LONG)
        CALLS[call](admin, topic)
        assert not left


@pytest.mark.parametrize("call", ["offsets", "group", "share"])
def test_offset_calls_of_another_admin_retry_a_new_topic_briefly(connect, lag, call):
    with connect() as one, connect() as other:
        topic = create(one)
        lag(UNKNOWN_RETRIES)
        CALLS[call](other, topic)
        lag(LONG)
        with pytest.raises(AdminError, match="UNKNOWN_TOPIC"):
            CALLS[call](other, topic)


def test_the_loser_of_a_race_to_create_waits_too(connect, lag):
    with connect() as one, connect() as other:
        create(one)
        with pytest.raises(AdminError, match="TOPIC_ALREADY_EXISTS"):
            create(other)
        lag(LONG)
        assert len(other.describe_topics(["t"])["t"].partitions) == 2


def test_only_partitions_that_exist_are_waited_for(connect, lag):
    with connect() as admin:
        create(admin)
        admin.create_partitions({"t": 3}, validate_only=True)
        left = lag(LONG)
        with pytest.raises(AdminError, match="UNKNOWN_TOPIC"):
            admin.alter_consumer_group_offsets("g", {("t", 2): 0})
        assert left
        lag(0)
        admin.create_partitions({"t": 3})
        lag(LONG)
        admin.alter_consumer_group_offsets("g", {("t", 2): 0})


@pytest.mark.parametrize("case", ["name", "id", "validated", "old"])
def test_a_topic_that_is_deleted_or_not_new_fails_at_once(connect, lag, monkeypatch, case):
    with connect() as admin:
        if case == "validated":
            admin.create_topics([NewTopic("t")], validate_only=True)
        elif case == "old":
            monkeypatch.setattr(recent_topics, "PROPAGATION_MS", 0)
            create(admin)
        else:
            admin.delete_topics([getattr(create(admin), case)])
        left = lag(2)
        with pytest.raises(AdminError, match="UNKNOWN_TOPIC"):
            admin.describe_topics(["t"])
        assert len(left) == 1


def test_a_default_replication_factor_waits_for_the_first_broker(monkeypatch):
    describe, empty = barnabas.Admin.describe_cluster, [(), (), ()]

    async def starting(admin):
        found = await describe(admin)
        return replace(found, brokers=empty.pop()) if empty else found

    async def ensure(address):
        async with barnabas.Admin(bootstrap_servers=address) as admin:
            return await compacted_topic.ensure_topic(admin, "t", 1, None, {})

    monkeypatch.setattr(barnabas.Admin, "describe_cluster", starting)
    with Broker() as broker:
        with monkeypatch.context() as patch:
            patch.setattr(compacted_topic, "NEW_TOPIC_MS", 0)
            with pytest.raises(compacted_topic.UnusableTopic, match="lists no broker"):
                asyncio.run(ensure(broker.bootstrap_servers))
        assert asyncio.run(ensure(broker.bootstrap_servers))

"""Which topics become stores, on three simulated nodes whose leaders are asked."""

import asyncio

import pytest

from barnabas import Admin, ErrorCode, KafkaError
from barnabas.admin import AdminError, AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.records.builder import build_batch
from barnabas.server.handlers.common.store_conversion import HOLD_MS
from barnabas.wire.events import CONFIG, KEEP, Check, EventsRequest, EventsResponse
from barnabas.wire.messages import alter_configs_request as legacy
from barnabas.wire.messages.alter_configs_response import AlterConfigsResponse
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from tests.server.calm import calm
from tests.server.events.stores import STORE, create
from tests.server.security.authorizers import Given
from tests.sim.events_run import TOPIC, StoreNodes

pytestmark = pytest.mark.simulated

RESOURCE = ConfigResource(ResourceType.TOPIC, TOPIC)
SPREAD = ([1, 2, 3], [2, 3, 1], [3, 1, 2])


def configs(nodes):
    return dict(nodes.active.store.image.configs.of(ResourceType.TOPIC, TOPIC))


async def produce(cluster, index):
    """Send one record, once, and return the error code."""
    batch = build_batch([(b"k", b"plain", cluster.ports.clock.wall_ms(), ())])
    data = TopicProduceData(
        TOPIC, (await cluster.topic(TOPIC)).id, [PartitionProduceData(index, batch)]
    )
    node = await cluster.leader(TOPIC, index)
    response = await cluster.ask(ProduceRequest(None, -1, 5000, [data]), ProduceResponse, node=node)
    return ErrorCode(response.responses[0].partition_responses[0].error_code)


async def opened(nodes, **layout):
    """The number of the store's partitions, or the reason why there is no store."""
    try:
        async with nodes.store(**layout) as store:
            await asyncio.gather(
                *(store.append(f"k{n}", [b"x"], expected=0, id="i") for n in range(9))
            )
            return store.partitions
    except KafkaError as error:
        return str(error)


@pytest.mark.parametrize("partitions", [None, 5])
def test_writers_that_start_together_adopt_an_empty_topic(partitions):
    async def scenario(nodes):
        await nodes.create(TOPIC, *SPREAD)
        counts = await asyncio.gather(*(opened(nodes, partitions=partitions) for _ in range(3)))
        assert counts == [partitions or 1] * 3
        assert configs(nodes) == KEEP | {CONFIG: str(partitions or 1)}

    StoreNodes().run(scenario)


def test_either_a_producers_record_or_the_store_comes_first():
    async def scenario(nodes):
        outcomes = set()
        async with nodes.connect(1) as cluster:
            for delay_ms in range(0, 40, 3):
                await nodes.create(TOPIC, *SPREAD)
                await cluster.refresh([TOPIC])
                opening = asyncio.ensure_future(opened(nodes))
                await asyncio.sleep(delay_ms / 1000)
                outcomes.add(code := await produce(cluster, 2))
                assert (await opening == 1) == bool(code)
                await Admin.over(cluster).delete_topics([TOPIC])
                await asyncio.sleep(0.2)
        assert outcomes >= {ErrorCode.NONE, ErrorCode.LEADER_NOT_AVAILABLE}

    StoreNodes().run(scenario)


def test_a_topic_with_records_is_left_to_its_producers():
    async def scenario(nodes):
        await nodes.create(TOPIC, *SPREAD)
        async with nodes.connect(1) as cluster:
            assert not await produce(cluster, 2)
            assert "It has records. Delete it, or" in await opened(nodes, partitions=5)
            assert not await produce(cluster, 0)
            assert (configs(nodes), len((await cluster.topic(TOPIC)).partitions)) == ({}, 3)

    StoreNodes().run(scenario)


def test_a_topic_that_has_lost_its_start_is_refused_by_every_way():
    async def scenario(nodes):
        await nodes.create(TOPIC, *SPREAD)
        changes = [ConfigChange(name, AlterOp.SET, value) for name, value in STORE.items()]
        async with nodes.connect(1) as cluster:
            admin = Admin.over(cluster)
            await produce(cluster, 1)
            await admin.delete_records({(TOPIC, 1): 1})
            for call in (
                admin.incremental_alter_configs({RESOURCE: changes}, validate_only=True),
                admin.incremental_alter_configs({RESOURCE: changes}),
            ):
                with pytest.raises(AdminError, match="-1 below offset 1 were deleted"):
                    await call
            own = [legacy.AlterableConfig(*each) for each in STORE.items()]
            request = legacy.AlterConfigsRequest([legacy.AlterConfigsResource(2, TOPIC, own)])
            for node in (1, 2, 3):
                response = await cluster.ask(request, AlterConfigsResponse, node=node)
                assert "-1 below offset 1 were deleted" in response.responses[0].error_message
        assert "-1 below offset 1 were deleted" in await opened(nodes)
        assert configs(nodes) == {}

    StoreNodes().run(scenario)


async def adopt(s, replicas=0):
    request = EventsRequest(s.ids["t"], 0, 5000)
    request.new_partitions, request.new_replicas = 1, replicas
    return (await s.ask(request, EventsResponse)).error_message


@pytest.mark.parametrize(
    ("rights", "own", "replicas", "reason"),
    [
        ("WRITE", {}, 0, "needs Create and Write"),
        ("CREATE READ", {}, 0, "needs Create and Write"),
        ("CREATE WRITE", {"cleanup.policy": "compact"}, 0, "sets cleanup.policy=compact"),
        ("CREATE WRITE", {}, 3, "fewer than 3 replicas"),
        ("CREATE WRITE", {"retention.ms": "-1", "segment.ms": "9000"}, 1, None),
    ],
)
def test_an_adoption_overrules_no_right_and_no_setting(rights, own, replicas, reason):
    authorizer = Given()

    async def scenario(s):
        await create(s, own)
        authorizer.only([f"{each}:T" for each in rights.split()])
        message = await adopt(s, replicas)
        assert reason in message if reason else message is None
        assert s.broker.image.configs.of(2, "t") == (own if reason else own | STORE)

    calm(scenario, authorizer=authorizer)


def test_only_a_broker_holds_a_topic_and_the_hold_ends():
    authorizer = Given()

    async def scenario(s):
        await create(s, {})
        request = EventsRequest(s.ids["t"])
        request.check = Check.HOLD
        assert not (await s.ask(request, EventsResponse)).error_code
        assert ErrorCode((await s.produce("t", s.batch(b"x"))).error_code).retriable
        await s.sleep(HOLD_MS)
        authorizer.only(["WRITE:T"])
        denied = await s.ask(request, EventsResponse)
        assert denied.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        assert not (await s.produce("t", s.batch(b"x"))).error_code

    calm(scenario, authorizer=authorizer)

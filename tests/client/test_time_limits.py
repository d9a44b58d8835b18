"""A wait for a silent node ends at its caller's limit. All times are the simulator's."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.errors import CannotConnect, ClientError, DeliveryFailed, RequestTimedOut
from barnabas.client.fetching.offsets import LATEST, list_offsets
from barnabas.client.known_nodes import KnownNodes
from barnabas.client.producer.sender import Sender
from barnabas.client.producer.settings import producer_settings
from barnabas.testing.sim import SimWorld
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.client.fake_node import PORT, FakeConnection, FakeNode

pytestmark = pytest.mark.simulated
LIMITED = ClientConfig(api_timeout_ms=3_000)


def play(scenario, config=LIMITED):
    """`scenario` gets a node, and a client that has not connected yet."""
    world = SimWorld(1)
    client, host = world.host("client"), world.host("node")
    node = FakeNode(host.address, 1)

    async def on_client():
        cluster = Cluster(client.ports, [(host.address, PORT)], config)
        try:
            await scenario(node, cluster)
        finally:
            await cluster.close()

    async def main():
        await host.spawn(node.start(host.ports))
        await client.spawn(on_client())
        node.stop()

    world.run(main())


def producer(**settings):
    return producer_settings({"bootstrap.servers": "node:9092"}, settings)


@asynccontextmanager
async def fails_after(seconds, error):
    now = asyncio.get_running_loop().time
    began = now()
    with pytest.raises(error):
        yield
    assert now() - began == pytest.approx(seconds, abs=0.05)


@pytest.mark.parametrize(
    "config",
    [
        LIMITED,
        producer(max_block_ms=3_000).client,
        producer(max_block_ms=0, default_api_timeout_ms=3_000).client,
    ],
    ids=["default.api.timeout.ms", "max.block.ms", "both"],
)
def test_the_first_connection(config):
    async def scenario(node, cluster):
        node.mute = True
        async with fails_after(3, CannotConnect):
            await cluster.__aenter__()

    play(scenario, config)


@pytest.mark.parametrize("silent", [1, 3])
def test_every_bootstrap_address_is_tried_within_a_short_limit(silent):
    world = SimWorld(1)
    client, hosts = world.host("client"), [world.host(f"node{n}") for n in range(silent + 1)]
    nodes = [FakeNode(host.address, n) for n, host in enumerate(hosts)]

    async def connect():
        addresses = [(host.address, PORT) for host in hosts]
        async with Cluster(client.ports, addresses, producer(max_block_ms=0).client) as cluster:
            assert (await cluster.any_connection()).address == addresses[-1]

    async def main():
        for host, node in zip(hosts, nodes, strict=True):
            node.mute = node is not nodes[-1]
            await host.spawn(node.start(host.ports))
        await client.spawn(connect())
        for node in nodes:
            node.stop()

    world.run(main())


def test_a_start_does_not_wait_long_for_what_only_other_clients_need(monkeypatch):
    def send(connection, response, version=None):
        answer(connection, response, version)
        connection.mute = True

    answer = FakeConnection.send
    monkeypatch.setattr(FakeConnection, "send", send)

    async def scenario(node, cluster):
        cluster._shared = KnownNodes()
        await asyncio.wait_for(cluster.__aenter__(), 0.6)
        assert node.seen == ["ApiVersions", "Metadata"]

    play(scenario)


def transactions(cluster):
    return Sender(cluster, producer(max_block_ms=3_000, transactional_id="t").producer).transactions


CALLS = {
    "metadata": lambda cluster: cluster.topic("t"),
    "offsets": lambda cluster: list_offsets(cluster, {("t", 0): LATEST}),
    "committed": lambda cluster: Coordinator(cluster, "g").fetch([("t", 0)], ("", -1)),
    "send": lambda cluster: Sender(cluster, producer(max_block_ms=3_000).producer).send("t", b""),
    "transactions": lambda cluster: transactions(cluster).initialize(),
}


@pytest.mark.parametrize("call", CALLS)
def test_a_first_call(call):
    async def scenario(node, cluster):
        node.mute = True
        async with fails_after(3, ClientError):
            await CALLS[call](cluster)

    play(scenario, ClientConfig() if call in ("send", "transactions") else LIMITED)


def test_a_limit_of_zero_still_allows_one_attempt():
    async def scenario(node, cluster):
        assert (await cluster.topic("t", timeout_ms=0)).partitions
        node.mute = True
        async with fails_after(1, RequestTimedOut):
            await cluster.topic("t", timeout_ms=0)

    play(scenario)


def test_the_last_error_is_raised_if_the_limit_ends_a_pause():
    async def attempt():
        raise KafkaError(ErrorCode.NOT_COORDINATOR)

    async def scenario(_node, cluster):
        async with fails_after(3, KafkaError):
            await cluster.retrying(attempt)

    play(scenario)


def test_a_record_that_waits_for_a_connection():
    settings = producer(request_timeout_ms=2_000, delivery_timeout_ms=5_000, linger_ms=0)

    async def scenario(node, cluster):
        async with Sender(cluster, settings.producer) as sender:
            await (await sender.send("t", b"first"))
            node.mute = True
            async with fails_after(5, DeliveryFailed):
                await (await sender.send("t", b"second"))

    play(scenario, settings.client)

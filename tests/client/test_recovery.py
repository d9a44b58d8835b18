"""A cluster that is not where it was: nodes that are gone, silent or hard to reach."""

from collections.abc import Awaitable, Callable
from itertools import pairwise

import pytest

from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig, ProducerConfig
from barnabas.client.errors import CannotConnect, ClientError
from barnabas.client.producer.sender import Sender
from barnabas.testing.sim import SimWorld
from barnabas.wire.message import Message
from barnabas.wire.messages.metadata_request import MetadataRequest
from tests.client.fake_node import PORT, FakeNode

pytestmark = pytest.mark.simulated

Start = Callable[[FakeNode], Awaitable[None]]
Work = Callable[[Cluster, FakeNode, FakeNode, Start], Awaitable[None]]


def play(work: Work, config: ClientConfig | None = None) -> None:
    """A client that is given two addresses; at first there is only a node at the first one."""
    world = SimWorld(1)
    client = world.host("client")
    hosts = [world.host("first"), world.host("second")]
    nodes = [FakeNode(host.address, 1) for host in hosts]

    async def start(node: FakeNode) -> None:
        host = hosts[nodes.index(node)]
        await host.spawn(node.start(host.ports))

    async def on_client() -> None:
        addresses = [(host.address, PORT) for host in hosts]
        async with Cluster(client.ports, addresses, config) as cluster:
            await cluster.topic("t")
            await work(cluster, nodes[0], nodes[1], start)

    async def main() -> None:
        await start(nodes[0])
        await client.spawn(on_client())
        for node in nodes:
            node.stop()

    world.run(main())


def test_all_known_nodes_are_gone_and_the_bootstrap_addresses_are_tried() -> None:
    async def work(cluster: Cluster, first: FakeNode, second: FakeNode, start: Start) -> None:
        async with Sender(cluster, ProducerConfig(linger_ms=0)) as sender:
            await sender.prepare("t")
            first.stop()
            await start(second)
            delivery = sender.try_send("t", b"x")
            assert delivery is not None
            await delivery
        assert [record.value for record in second.records(0)] == [b"x"]
        assert [node.host for node in cluster.metadata.nodes.values()] == [second.host]

    play(work)


def test_without_recovery_only_known_nodes_are_tried() -> None:
    async def work(cluster: Cluster, first: FakeNode, second: FakeNode, start: Start) -> None:
        first.stop()
        await start(second)
        with pytest.raises(CannotConnect):
            await cluster.topic("t", timeout_ms=5_000)
        assert not second.seen

    play(work, ClientConfig(rebootstrap=False))


def test_metadata_is_requested_from_another_node_when_one_gives_none() -> None:
    """It can be reached, and answers what it is asked first: that alone is no reason to stay."""

    async def work(cluster: Cluster, first: FakeNode, second: FakeNode, start: Start) -> None:
        usual = first.answer

        def answer(request: Message) -> Message:
            if isinstance(request, MetadataRequest):
                first.stop_connections()
            return usual(request)

        first.answer = answer  # type: ignore[method-assign]
        await start(second)
        await cluster.topic("t")
        assert second.seen[-1] == "Metadata"

    play(work)


def test_the_reconnect_backoff_grows_with_each_failure() -> None:
    async def work(cluster: Cluster, first: FakeNode, _second: FakeNode, _start: Start) -> None:
        first.stop()
        clock, tried = cluster.ports.clock, []
        await clock.sleep(1_000)  # virtual: the client notices
        for _ in range(4):
            with pytest.raises(ClientError):
                await cluster.connection(1)
            tried.append(clock.monotonic_ms())
        pauses = [after - before for before, after in pairwise(tried)]
        assert 800 <= pauses[0] < pauses[1] < pauses[2]

    play(work, ClientConfig(reconnect_backoff_ms=1_000, reconnect_backoff_max_ms=4_000))


def test_the_connection_setup_timeout_grows_after_each_timeout() -> None:
    async def work(cluster: Cluster, first: FakeNode, _second: FakeNode, _start: Start) -> None:
        first.stop_connections()
        first.mute = True
        await cluster.ports.clock.sleep(1_000)
        told = []
        for _ in range(3):
            with pytest.raises(CannotConnect) as caught:
                await cluster.connection(1)
            told.append(float(str(caught.value).split()[-2]))
        assert told[0] == 1
        assert 1.6 <= told[1] < told[2] <= 4.8

    config = ClientConfig(
        socket_connection_setup_timeout_ms=1_000, socket_connection_setup_timeout_max_ms=4_000
    )
    play(work, config)

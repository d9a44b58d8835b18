"""A new client uses the nodes that others have learned only after its own address has failed."""

from contextlib import AsyncExitStack

import pytest

from barnabas.client.cluster import Cluster
from barnabas.client.errors import CannotConnect
from barnabas.client.known_nodes import KnownNodes
from barnabas.testing.sim import SimWorld
from tests.client.fake_node import PORT, FakeNode

pytestmark = pytest.mark.simulated


class Member(FakeNode):
    """It listens at `host`, and says that the one broker of `cluster_id` is at `advertised`."""

    def __init__(self, host, advertised):
        super().__init__(host, 1)
        self.cluster_id, self.advertised = "former", advertised

    def _metadata(self):
        response = super()._metadata()
        response.cluster_id, response.brokers[0].host = self.cluster_id, self.advertised
        return response


def play(scenario):
    """The bootstrap address leads to the cluster "former", of which a client stays open."""
    world, shared = SimWorld(1), KnownNodes()
    client, entry, inner = (world.host(name) for name in ("client", "entry", "inner"))
    bootstrap, former = (Member(host.address, inner.address) for host in (entry, inner))

    def new_client():
        cluster = Cluster(client.ports, [(entry.address, PORT)])
        cluster._shared = shared
        return cluster

    async def main():
        async with AsyncExitStack() as stack:
            for host, node in ((entry, bootstrap), (inner, former)):
                await host.spawn(node.start(host.ports))
                stack.callback(node.stop)
            old = await stack.enter_async_context(new_client())
            await scenario(world, new_client, old, bootstrap, former)

    async def on_client():
        await client.spawn(main())

    world.run(on_client())


@pytest.mark.parametrize("delay_s", [2, 9])
def test_a_slow_address_keeps_a_new_client_from_the_former_cluster(delay_s):
    async def scenario(world, new_client, _old, bootstrap, former):
        bootstrap.cluster_id = "present"
        world.network.clog("entry", "client", delay_s * 1_000_000)
        async with new_client() as cluster:
            assert (await cluster.refresh()).cluster_id == "present"
        assert former.seen == []

    play(scenario)


@pytest.mark.parametrize("fault", ["refuses", "is silent"])
def test_an_address_that_has_failed_gives_way_to_the_known_nodes(fault):
    async def scenario(_world, new_client, _old, bootstrap, former):
        bootstrap.mute = True
        if fault == "refuses":
            bootstrap.stop()
        async with new_client() as cluster:
            assert (await cluster.any_connection()).host == former.host

    play(scenario)


def test_an_old_connection_does_not_bring_the_former_cluster_back():
    async def scenario(_world, new_client, old, bootstrap, former):
        bootstrap.cluster_id, bootstrap.advertised = "present", "10.9.9.9"
        async with new_client():
            bootstrap.cluster_id, bootstrap.advertised = "former", former.host
            await old.refresh()
            bootstrap.stop()
            with pytest.raises(CannotConnect):
                await new_client().__aenter__()
        assert former.seen == []

    play(scenario)

"""Groups with a protocol of the caller's own, and consumers with an assignor of their own."""

import asyncio

import pytest

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.consumer.member import Member
from barnabas.client.errors import ClientError
from barnabas.client.group_member import GroupMember
from barnabas.client.membership.assignors import assignor_of
from barnabas.client.membership.classic import ClassicMember
from barnabas.client.membership.events import GroupConfig, Subscribed
from barnabas.client.membership.protocol import MemberAssignment
from barnabas.testing.sim import SimWorld
from tests.sim.node_host import NodeHost

pytestmark = pytest.mark.simulated

NODE = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
CONFIG = GroupConfig("g", session_timeout_ms=6_000, heartbeat_interval_ms=500)


class Roster:
    """A protocol in which the leader tells each member the names of all."""

    def __init__(self, name, failures=()):
        self.name, self.failures, self.heard = name, list(failures), []

    async def prepare(self):
        return [("roster", self.name)]

    async def assign(self, generation):
        if self.failures:
            raise self.failures.pop()
        return dict.fromkeys(generation.members, b",".join(sorted(generation.members.values())))

    async def assigned(self, result):
        self.heard.append(result.assignment)

    async def lost(self):
        self.heard.append("lost")

    def ended(self, error):
        self.heard.append(error)


def simulate(scenario):
    world = SimWorld(1)

    async def main():
        node = NodeHost(world, NODE)
        await node.start()

        async def join(protocol):
            host = world.host(protocol.name.decode())

            async def start():
                cluster = Cluster(host.ports, [node.host_address])
                return GroupMember(cluster, CONFIG, "roster", protocol)

            return await host.spawn(start())

        await scenario(world, node, join)

    world.run(main())


def test_members_exchange_opaque_metadata_and_notice_an_eviction():
    async def scenario(world, _node, join):
        a, b = Roster(b"a"), Roster(b"b")
        await join(a)
        await asyncio.sleep(3)
        await join(b)
        await asyncio.sleep(3)
        world.host("b").pause()
        await asyncio.sleep(10)
        world.host("b").resume()
        await asyncio.sleep(3)
        assert a.heard == [b"a", b"a,b", b"a", b"a,b"]
        assert b.heard == [b"a,b", "lost", b"a,b"]

    simulate(scenario)


def test_a_rejoin_carries_new_metadata_and_a_failed_assignment_is_repeated():
    async def scenario(_world, _node, join):
        a = Roster(b"a", [ClientError("no answer")])
        member = await join(a)
        await asyncio.sleep(5)
        a.name = b"renamed"
        member.rejoin("a new name")
        await asyncio.sleep(3)
        assert a.heard == [b"a", b"renamed"]

    simulate(scenario)


def test_a_bug_in_the_protocol_ends_the_membership():
    async def scenario(_world, _node, join):
        bug = KeyError("bug")
        a = Roster(b"a", [bug])
        await join(a)
        await asyncio.sleep(3)
        assert a.heard == [bug]

    simulate(scenario)


class Echo:
    """An assignor that hands each member its own user data back."""

    name, cooperative, heard = "echo", False, None

    def user_data(self, _owned, _generation):
        return b"hello"

    def assign(self, _partitions, members):
        return {m: MemberAssignment([("t", 0)], s.user_data + b"!") for m, s in members.items()}

    def on_assignment(self, assignment, generation):
        self.heard = (assignment, generation)


class Owner:
    owned = None

    async def assign(self, partitions):
        self.owned = partitions


def test_a_custom_assignor_sends_user_data_both_ways():
    async def scenario(world, node, _join):
        echo, owner, host = Echo(), Owner(), world.host("client")

        async def start():
            cluster = Cluster(host.ports, [node.host_address])
            core = ClassicMember(GroupConfig("g", partition_assignment_strategy=(echo,)))
            member = Member(cluster, core, Coordinator(cluster, "g"), owner)
            member.feed(Subscribed(frozenset({"t"})))
            await asyncio.sleep(3)

        await host.spawn(start())
        assert echo.heard == (MemberAssignment([("t", 0)], b"hello!"), 1)
        assert owner.owned == {("t", 0)}

    simulate(scenario)


@pytest.mark.parametrize(
    ("given", "message"), [("rang", "is none of"), (Echo, "an instance"), (3, "has no 'name'")]
)
def test_an_invalid_assignor_is_refused(given, message):
    with pytest.raises(ValueError, match=message):
        assignor_of(given)

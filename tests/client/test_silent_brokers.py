"""Clients go on when the cluster has replaced a silent broker, and keep waiting for any other.

All times are the simulator's.
"""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from random import Random

import pytest

from barnabas.admin import NewTopic, QuotaAlteration
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig, ProducerConfig
from barnabas.client.connection import Connection
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.consumer.subscription_state import OffsetAndMetadata
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.offsets import GroupMetadata
from barnabas.client.producer.sender import Sender
from barnabas.client.watchdog import MIN_PAUSE_MS, Watchdog
from tests.sim.limits import slow
from tests.sim.silent_run import FAULTS, ROLES, Nodes, longest_waits, prepare

pytestmark = pytest.mark.simulated
UNSEQUENCED = ProducerConfig(acks=1, enable_idempotence=False, linger_ms=0)


@pytest.fixture
def seen(monkeypatch):
    """Counts the witnesses that clients have asked, and the connections that they have given up."""
    counts = Counter()

    def count(owner, name, what):
        def counted(*arguments):
            counts[what] += 1
            return original(*arguments)

        original = getattr(owner, name)
        monkeypatch.setattr(owner, name, counted)

    count(Watchdog, "_ask", "asked")
    count(Connection, "give_up", "given up")
    return counts


def followers(nodes):
    """The two nodes that are not the active controller, and then that one."""
    return sorted((1, 2, 3), key=lambda node: node == nodes.active.id)


@asynccontextmanager
async def sending(nodes, node, config=None):
    """A producer that has sent 0 to each partition of "t"."""
    async with nodes.connect(node) as cluster, Sender(cluster, config) as sender:
        for partition in range(await sender.prepare("t")):
            await (await sender.send("t", b"0", partition=partition))
        yield sender


async def send(sender, number, partition=0):
    return asyncio.ensure_future(await sender.send("t", b"%d" % number, partition=partition))


async def ends_within(seconds, work):
    task = asyncio.ensure_future(work)
    await asyncio.wait([task], timeout=seconds)
    return task.done() and not task.exception()


def cut_from_client(nodes, node):
    nodes.world.network.partition(["client"], [nodes[node].name])


async def reassign(nodes, via, name, replicas):
    async with nodes.connect(via) as cluster:
        await Admin.over(cluster).alter_partition_reassignments({name: replicas})


# -- a whole application --


def check_waits(waits):
    assert waits.pop("streams") < 8
    assert waits.keys() == {"producer", "transaction", "consumer", "commit", "queue", "admin"}
    assert max(waits.values()) < 6, waits


@pytest.mark.slow
@pytest.mark.in_ci("leader-power", "coordinator-links", "controller-freeze", "metadata-freeze")
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("role", ROLES)
def test_every_part_goes_on_and_no_record_is_lost_or_doubled(seed, role, fault):
    check_waits(longest_waits(seed, role, fault))


@pytest.mark.slow
@pytest.mark.seeds([2], release=4, turn_s=20)
def test_seeds(seed):
    check_waits(longest_waits(seed, "all", FAULTS[seed % len(FAULTS)]))


@pytest.mark.slow
def test_a_healthy_application_asks_no_witness_even_if_its_own_process_stalls(seed, seen):
    async def scenario(nodes):
        _, application = await prepare(nodes, "all", Random(seed))
        async with application.running():
            await asyncio.sleep(5)
            assert not seen
            hosts = [nodes.world.hosts[part] for part in application.PARTS]
            await asyncio.gather(*(slow(host, Random(seed), 5, 3) for host in hosts))

    Nodes(seed).run(scenario)
    assert not seen["given up"]


@pytest.mark.slow
def test_slow_brokers_keep_their_requests(seed, seen):
    async def scenario(nodes):
        _, application = await prepare(nodes, "all", Random(seed))
        async with application.running():
            for machine in nodes.machines:
                machine.host.disk.faults.stall_us = 700_000
            await asyncio.sleep(8)
            for machine in nodes.machines:
                machine.host.disk.faults.stall_us = 0

    Nodes(seed, {"broker.session.timeout.ms": "30000"}).run(scenario)
    assert seen["asked"]
    assert not seen["given up"]


@pytest.mark.slow
def test_brokers_that_answer_late_are_soon_left_in_peace(seen):
    async def scenario(nodes):
        await nodes.create("t", [1, 2, 3], [2, 3, 1])  # Broker 3 leads nothing, so it can be asked.
        async with sending(nodes, 2) as sender:
            for machine in nodes.machines:
                machine.host.disk.faults.stall_us = 1_400_000
            began = asyncio.get_running_loop().time()
            for number in range(1, 11):
                await asyncio.gather(*[await send(sender, number, each) for each in range(2)])
            assert asyncio.get_running_loop().time() - began > 13
            for machine in nodes.machines:
                machine.host.disk.faults.stall_us = 0

    Nodes(settings={"broker.session.timeout.ms": "30000"}).run(scenario)
    assert 0 < seen["asked"] <= 8
    assert not seen["given up"]


# -- what the cluster says --


@pytest.mark.slow
def test_a_broker_that_the_cluster_keeps_is_waited_for_and_witnesses_are_asked_ever_less(seen):
    async def scenario(nodes):
        await nodes.create("t", [1, 2, 3])
        async with sending(nodes, 2) as sender:
            cut_from_client(nodes, 1)
            delivery = await send(sender, 1)
            await asyncio.sleep(5)
            early = seen["asked"]
            assert 2 <= early <= 5_000 / MIN_PAUSE_MS
            await asyncio.sleep(20)
            assert seen["asked"] - early <= 20
            nodes.world.network.heal()
            await delivery
        assert await nodes.read("t") == {0: [0, 1]}

    Nodes().run(scenario)
    assert not seen["given up"]


def test_a_producer_and_a_consumer_follow_a_leader_that_moves_from_a_live_broker():
    async def scenario(nodes):
        await nodes.create("t", [1, 2], [1, 2])
        async with sending(nodes, 2) as sender, nodes.connect(2) as own, Fetcher(own) as fetcher:
            await fetcher.assign({("t", 0): 1, ("t", 1): 1})
            await fetcher.poll(100)
            cut_from_client(nodes, 1)
            moved, stays = await send(sender, 1, 0), await send(sender, 1, 1)
            await reassign(nodes, 2, ("t", 0), [2, 3])
            assert await ends_within(4, moved)
            assert (await fetcher.poll(4_000)).partition == 0
            nodes.world.network.heal()
            await stays
        assert await nodes.read("t") == {0: [0, 1], 1: [0, 1]}

    Nodes().run(scenario)


def test_groups_and_transactions_follow_a_coordinator_that_moves_from_a_live_broker():
    async def scenario(nodes):
        internal = ("__consumer_offsets", "__transaction_state")
        for name in internal:
            await nodes.create(name, [1, 2], configs={"cleanup.policy": "compact"})
        await nodes.create("t", [2, 3])
        config = ProducerConfig(transactional_id="t")
        async with nodes.connect(2) as cluster, Sender(cluster, config) as sender:
            group, transactions = Coordinator(cluster, "g"), sender.transactions
            await sender.prepare("t")
            await transactions.initialize()
            await group.commit({("t", 0): OffsetAndMetadata(7)}, ("", -1), None)
            await transactions.begin()
            await transactions.send_offsets({("t", 0): 1}, GroupMetadata("other"))
            cut_from_client(nodes, 1)
            calls = asyncio.gather(transactions.commit(), group.fetch([("t", 0)], ("", -1)))
            for name in internal:
                await reassign(nodes, 2, (name, 0), [2, 3])
            assert await ends_within(4, calls)
            assert calls.result()[1]["t", 0].offset == 7

    Nodes().run(scenario)


def test_a_list_of_all_groups_has_those_of_a_broker_that_is_replaced_meanwhile():
    async def scenario(nodes):
        victim, *others = followers(nodes)
        await nodes.create("__consumer_offsets", [victim, *others])
        await nodes.create("t", others)
        async with nodes.connect(others[0]) as cluster:
            await Admin.over(cluster).alter_consumer_group_offsets("g", {("t", 0): 1})
            async with nodes.silent(victim):
                assert list(await Admin.over(cluster).list_groups(timeout_ms=5_000)) == ["g"]

    Nodes().run(scenario)


def test_a_witness_that_is_cut_off_from_the_cluster_is_not_the_only_one_asked():
    async def scenario(nodes):
        await nodes.create("t", [1, 3])
        await nodes.create("other", [2])
        async with sending(nodes, 2) as sender:
            nodes.isolate(nodes[2])
            cut_from_client(nodes, 1)
            delivery = await send(sender, 1)
            await asyncio.sleep(5)
            await reassign(nodes, 3, ("t", 0), [3])
            assert await ends_within(6, delivery)

    Nodes(settings={"min.insync.replicas": "1"}).run(scenario)


# -- requests that wait on purpose --


def test_a_long_fetch_is_not_overdue_and_neither_is_a_request_behind_it(seen):
    async def scenario(nodes):
        await nodes.create("t", [1, 2, 3])
        config = FetchConfig(fetch_max_wait_ms=6_000)
        async with nodes.connect(1) as cluster, Fetcher(cluster, config) as fetcher:
            await fetcher.assign({("t", 0): 0})
            await fetcher.poll(7_000)
            behind = asyncio.ensure_future(cluster.refresh())
            assert not await ends_within(3, behind)
            await behind
            assert cluster.connections_opened == 1

    Nodes().run(scenario)
    assert not seen


@pytest.mark.slow
def test_a_long_join_is_not_overdue(seen):
    async def scenario(nodes):
        _, application = await prepare(nodes, "all", Random(1))
        application.protocol, began = "classic", nodes.now()
        async with application.running():
            assert nodes.now() - began > 5

    Nodes(settings={"group.initial.rebalance.delay.ms": "5000"}).run(scenario)
    assert not seen


def test_a_broker_that_works_through_a_long_queue_is_not_overdue(seen):
    async def scenario(nodes):
        await nodes.create("t", [1, 2, 3])
        async with sending(nodes, 1, ProducerConfig(batch_size=100, linger_ms=0)) as sender:
            nodes.world.network.limit("client", nodes[1].name, 10_000)
            began = nodes.now()
            await sender.send_many("t", [bytes(5_000)] * 10)
            await sender.flush()
            assert nodes.now() - began > 4

    Nodes().run(scenario)
    assert not seen


def test_a_throttled_producer_asks_no_witness(seen):
    async def scenario(nodes):
        await nodes.create("t", [1, 2, 3])
        async with sending(nodes, 1, ProducerConfig(batch_size=100, linger_ms=0)) as sender:
            quota = QuotaAlteration({"client-id": None}, {"producer_byte_rate": 1_000})
            async with nodes.connect(1) as cluster:
                await Admin.over(cluster).alter_client_quotas([quota])
            await asyncio.sleep(0.5)
            began = nodes.now()
            await sender.send_many("t", [bytes(4_000)] * 8)
            await sender.flush()
            assert nodes.now() - began > 5

    Nodes().run(scenario)
    assert not seen


# -- requests that must not be executed twice, or late --


@pytest.mark.parametrize("config", [ProducerConfig(), UNSEQUENCED], ids=["idempotent", "plain"])
def test_records_for_an_only_replica_are_stored_once_when_it_wakes_up(config):
    async def scenario(nodes):
        victim, other, _ = followers(nodes)
        await nodes.create("t", [victim], configs={"min.insync.replicas": "1"})
        async with sending(nodes, other, config) as sender:
            async with nodes.silent(victim):
                deliveries = []
                for number in range(1, 9):
                    deliveries.append(await send(sender, number))
                    await asyncio.sleep(0.7)
            await asyncio.gather(*deliveries)
        assert await nodes.read("t") == {0: list(range(9))}

    Nodes().run(scenario)


@pytest.mark.parametrize("acks", [1, -1])
def test_records_without_sequence_numbers_go_to_the_new_leader_after_their_timeout(acks):
    async def scenario(nodes):
        victim, *others = followers(nodes)
        await nodes.create("t", [victim, *others])
        config = ProducerConfig(acks=acks, enable_idempotence=False)
        async with sending(nodes, others[0], config) as sender:
            await asyncio.sleep(0.5)
            async with nodes.silent(victim):
                assert await ends_within(32, await send(sender, 1))
        assert await nodes.read("t") == {0: [0, 1]}

    Nodes().run(scenario)


PRODUCERS = {
    "idempotent": ProducerConfig(),
    "idempotent, no retries": ProducerConfig(retries=0),
    "acks=all": ProducerConfig(enable_idempotence=False),
    "acks=1": UNSEQUENCED,
    "acks=1, no retries": ProducerConfig(acks=1, enable_idempotence=False, retries=0),
}


@pytest.mark.parametrize("change", ["moved", "fenced"])
def test_a_record_whose_response_is_late_is_stored_once_and_delivered(change):
    async def scenario(nodes):
        victim, *others = followers(nodes)
        await nodes.create("t", [victim, *others])
        async with AsyncExitStack() as stack:
            senders = [
                await stack.enter_async_context(sending(nodes, others[0], config))
                for config in PRODUCERS.values()
            ]
            nodes.world.network.cut(nodes[victim].name, "client")
            deliveries = [await send(each, n) for n, each in enumerate(senders, 1)]
            await asyncio.sleep(0.5)
            if change == "moved":
                await reassign(nodes, others[0], ("t", 0), others)
            async with nodes.silent(victim) if change == "fenced" else nullcontext():
                assert await ends_within(5, deliveries[0])
                await asyncio.sleep(3)
            nodes.world.network.heal()
            assert await ends_within(5, asyncio.gather(*deliveries))
        assert sorted(filter(None, (await nodes.read("t"))[0])) == [1, 2, 3, 4, 5]

    Nodes().run(scenario)


@pytest.mark.parametrize("acks", [1, -1])
def test_a_record_for_a_frozen_leader_is_stored_once_when_that_wakes_up_replaced(acks):
    async def scenario(nodes):
        victim, *others = followers(nodes)
        await nodes.create("t", [victim, *others])
        config = ProducerConfig(acks=acks, enable_idempotence=False)
        async with sending(nodes, others[0], config) as sender:
            await asyncio.sleep(0.5)
            async with nodes.silent(victim):
                delivery = await send(sender, 1)
                await asyncio.sleep(6)
            await delivery
        assert await nodes.read("t") == {0: [0, 1]}

    Nodes().run(scenario)


def test_records_without_sequence_numbers_stay_with_a_broker_that_still_leads_some(seen):
    async def scenario(nodes):
        await nodes.create("t", [1, 2], [1, 2])
        async with sending(nodes, 2, UNSEQUENCED) as sender:
            cut_from_client(nodes, 1)
            deliveries = [await send(sender, 1, partition) for partition in (0, 1)]
            await reassign(nodes, 2, ("t", 0), [2, 3])
            await asyncio.sleep(4)
            nodes.world.network.heal()
            await asyncio.gather(*deliveries)
        assert await nodes.read("t") == {0: [0, 1], 1: [0, 1]}

    Nodes().run(scenario)
    assert not seen["given up"]


def test_a_request_that_was_given_up_does_not_arrive_when_the_link_is_back():
    async def scenario(nodes):
        await nodes.create("t", [1, 2])
        async with sending(nodes, 2, UNSEQUENCED) as sender:
            cut_from_client(nodes, 1)
            delivery = await send(sender, 1)
            await reassign(nodes, 2, ("t", 0), [2, 3])
            await delivery
            await (await send(sender, 2))
            await reassign(nodes, 2, ("t", 0), [1])
            assert await nodes.until(
                lambda: nodes[1].store.image.topics.partition("t", 0).leader == 1
            )
            nodes.world.network.heal()
            await asyncio.sleep(1)
        assert await nodes.read("t") == {0: [0, 1, 2]}

    Nodes().run(scenario)


@pytest.mark.parametrize("change", ["create", "delete"])
def test_a_change_does_not_return_while_a_silent_broker_may_still_carry_it_out(change):
    async def scenario(nodes):
        victim, *others = followers(nodes)
        await nodes.create("t", others)
        async with nodes.connect(victim) as cluster:
            await cluster.refresh()
            admin, new = Admin.over(cluster), [NewTopic("new", 1, 2)]
            async with nodes.silent(victim):
                call = (
                    admin.create_topics(new) if change == "create" else admin.delete_topics(["t"])
                )
                task = asyncio.ensure_future(call)
                assert not await ends_within(6, task)
            await task

    Nodes().run(scenario)


def test_a_change_is_not_sent_to_a_broker_that_the_client_knows_to_be_fenced():
    async def scenario(nodes):
        victim, other, _ = followers(nodes)
        async with nodes.connect(other) as cluster:
            await cluster.refresh()
            for node in (other, victim):
                await cluster.connection(node)
            async with nodes.silent(victim):
                await asyncio.sleep(3)
                await cluster.refresh()
                assert await ends_within(
                    1, Admin.over(cluster).create_topics([NewTopic("t", 1, 2)])
                )

    Nodes().run(scenario)


# -- the bootstrap node --


@pytest.mark.parametrize("alias", [False, True], ids=["advertised", "alias"])
@pytest.mark.parametrize("call", ["describe", "refresh"])
def test_an_admin_leaves_its_silent_bootstrap_node(alias, call):
    async def scenario(nodes):
        victim = followers(nodes)[0]
        async with nodes.connect(victim, alias=alias) as cluster:
            admin = Admin.over(cluster)
            await cluster.refresh()
            calls = {"describe": admin.describe_cluster, "refresh": cluster.refresh}
            async with nodes.silent(victim, "power"):
                assert await ends_within(5, calls[call]())
                assert await ends_within(3, admin.create_topics([NewTopic("t", 1, 2)]))

    Nodes().run(scenario)


def test_a_lookup_goes_to_another_node_if_only_the_client_has_lost_the_first(seen):
    async def scenario(nodes):
        async with nodes.connect(1) as cluster:
            await cluster.refresh()
            cut_from_client(nodes, 1)
            assert await ends_within(2, cluster.refresh())
            assert await ends_within(0.5, cluster.refresh())

    Nodes().run(scenario)
    assert not seen["given up"]


@pytest.mark.parametrize("fault", ["freeze", "power"])
def test_a_new_client_passes_over_a_silent_bootstrap_address_and_a_silent_leader(fault):
    async def scenario(nodes):
        victim, *others = followers(nodes)
        await nodes.create("t", [victim, *others])

        async def program():
            addresses = [nodes.address(victim), nodes.address(others[0])]
            async with Cluster(nodes.client.ports, addresses) as cluster, Sender(cluster) as sender:
                await sender.send("t", b"0")

        async with nodes.silent(victim, fault):
            assert await ends_within(4, program())

    Nodes().run(scenario)

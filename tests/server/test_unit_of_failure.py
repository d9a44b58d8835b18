"""Simulated clusters whose nodes run several brokers: copies count once for each node."""

import asyncio

import pytest

from barnabas.admin import AdminError, NewTopic
from barnabas.server import node as node_module
from barnabas.server.config.own import FIRST_BROKER_ID
from barnabas.server.config.values import ConfigError
from barnabas.server.controller.internal_topics import CONSUMER_OFFSETS, ensure_topic
from barnabas.server.metadata.controller import assignments
from barnabas.server.metadata_store import fold
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.server.balancing import ENABLE, QUICK, simulated
from tests.sim.brokers_run import BrokersSeed, ZooKeeperBrokersSeed
from tests.sim.checks import check_seed, fire_every_kind_of
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER
from tests.sim.node_host import CONTROLLER_PORT

pytestmark = pytest.mark.simulated

SIX = (BOTH, *[BROKER] * 5)
BY_HAND = QUICK | {ENABLE: "false", "offsets.topic.num.partitions": "2"}


@pytest.fixture
def rig(caplog):
    yield
    assert not [each.exc_info for each in caplog.get_records("call") if each.exc_info]


def group(rig, nodes):
    for broker, node in nodes.items():
        rig.cluster[broker].overrides[FIRST_BROKER_ID] = str(node)


async def refusal(rig, broker):
    machine = rig.cluster[broker]
    machine.erase()
    machine.format()
    machine.may_fail, machine.failure = True, ""
    machine.start()
    assert await rig.cluster.until(lambda: machine.failure)
    machine.kill()
    return machine.failure


@pytest.mark.effect_of("barnabas.first.broker.id")
@pytest.mark.parametrize("asked", [1, 3])
@simulated(BY_HAND)
async def test_one_node_with_three_brokers_keeps_one_copy(rig, asked):
    group(rig, {2: 1, 3: 1})
    await rig.start(1, 2, 3)
    broker = rig.sessions[asked].broker
    await ensure_topic(broker.context, broker.controller, CONSUMER_OFFSETS)
    assert [len(each) for each in rig.layout(CONSUMER_OFFSETS)] == [1, 1]
    with pytest.raises(AdminError, match="usable nodes, 1"):
        await rig.admin.create_topics([NewTopic("t", 1, 2)])
    with pytest.raises(AdminError, match="two replicas on node 1"):
        await rig.create("t", [2, 3])


@simulated(BY_HAND)
async def test_two_nodes_are_too_few_for_an_internal_topic_and_new_partitions_use_both(rig):
    group(rig, {3: 1, 4: 2})
    await rig.start(1, 2, 3, 4)
    broker = rig.sessions[3].broker
    with pytest.raises(KafkaError, match="needs 3 nodes and the cluster has 2"):
        await ensure_topic(broker.context, broker.controller, CONSUMER_OFFSETS)
    await rig.create("t", [1, 2])
    await rig.admin.create_partitions({"t": 9})
    assert {tuple(sorted(each)) for each in rig.layout("t")} == {(1, 2), (3, 4)}


@simulated(BY_HAND)
async def test_two_copies_on_one_node_count_once_during_a_move(rig):
    def state():
        return rig.image.topics.partition("t", 0)

    group(rig, {3: 1, 4: 2})
    await rig.start(1, 2, 3, 4)
    await rig.create("t", [1, 2], batches=1, min_insync_replicas="3")
    await rig.cluster[4].stop()
    await rig.admin.alter_partition_reassignments({("t", 0): [3, 4]})
    assert not await rig.write("t", 0)
    await rig.until(lambda: 3 in state().isr)
    await rig.cluster[3].stop()
    assert not await rig.write("t", 0)
    assert not state().elr
    await rig.start(3)
    await rig.until(lambda: 3 in state().isr)
    await rig.cluster[2].stop()
    assert (sorted(state().isr), state().elr) == ([1, 3], (2,))
    assert await rig.write("t", 0) == ErrorCode.NOT_ENOUGH_REPLICAS

    # A record that waits must not be committed when the second copy joins the ISR.
    await rig.cluster[3].stop()
    leader, topic_id = rig.sessions[1], rig.image.topics.by_name["t"].id
    assert not (await leader.produce("t", leader.batch(b""), acks=1, topic_id=topic_id)).error_code
    await rig.start(3)
    await rig.until(lambda: 3 in state().isr)
    await asyncio.sleep(1)
    assert leader.hosted("t").replica.high_watermark == 3
    await rig.start(4)
    await rig.until(lambda: rig.layout("t") == [[3, 4]])


@pytest.mark.slow
@simulated(roles=SIX)
async def test_an_upgraded_cluster_spreads_over_new_brokers_and_replaces_a_whole_node(
    rig, monkeypatch
):
    monkeypatch.setattr(fold, "with_balancer", list)
    group(rig, {4: 1, 5: 2, 6: 3})
    await rig.start(1, 2, 3)
    await rig.create("t", *[[1, 2], [2, 3], [3, 1]] * 4, batches=1)
    await rig.start(4, 5, 6)
    await rig.even(1, 2, 3, 4, 5, 6)
    for each in (3, 6):
        rig.cluster[each].kill()
    await rig.even(1, 2, 4, 5)
    assert all(len({b % 3 for b in each.after}) == 2 for each in rig.moved)


@simulated()
async def test_the_balancer_mends_what_a_downgraded_controller_placed(rig, monkeypatch):
    group(rig, {3: 1})
    await rig.start(1, 2, 3)
    await asyncio.sleep(5)
    monkeypatch.setattr(assignments, "check_replicas", lambda *_: None)
    await rig.create("t", [1, 3])
    await rig.until(lambda: rig.layout("t") == [[1, 2]])
    assert [each.reason for each in rig.moved] == ["replicas share a node"]


@pytest.mark.slow
@simulated(BY_HAND)
async def test_an_id_belongs_to_one_node(rig):
    group(rig, {3: 1})
    await rig.start(1, 2, 3, 4)
    for broker, node, text in (
        (3, 2, "Broker 3 belongs to node 1"),
        (3, 3, "Broker 3 belongs to node 1"),
        (4, 2, "Broker 4 belongs to node 4"),
        (5, 3, "The id 3 is in use"),
    ):
        group(rig, {broker: node})
        assert text in await refusal(rig, broker)
    assert rig.image.cluster.nodes == {3: 1}
    group(rig, {1: 2})
    with pytest.raises(ConfigError, match="only one vote"):
        rig.cluster[1].config()


@pytest.mark.slow
@pytest.mark.parametrize("older", [1, 3])
@simulated(BY_HAND, (CONTROLLER, BROKER, BROKER, BROKER))
async def test_extra_brokers_and_older_releases_exclude_each_other(rig, monkeypatch, older):
    group(rig, {4: 2})
    await rig.start(1, 2, 3)
    with monkeypatch.context() as patch:
        patch.setattr(node_module, "incarnation_id", bytes)
        await rig.cluster[older].stop()
        await rig.start(older)
    assert f"node {older} has not" in await refusal(rig, 4)
    await rig.cluster[older].stop()
    await rig.start(older, 4)
    monkeypatch.setattr(node_module, "incarnation_id", bytes)
    assert "does not support" in await refusal(rig, 3)
    await rig.cluster[4].stop()
    await rig.admin.unregister_broker(4)
    await rig.start(3)


@pytest.mark.slow
@simulated(BY_HAND, (BOTH, BROKER, CONTROLLER))
async def test_neither_an_extra_broker_nor_an_older_controller_becomes_a_voter(rig, monkeypatch):
    async def add(number):
        machine = rig.cluster[number]
        endpoint = ("CONTROLLER", machine.host.address, CONTROLLER_PORT)
        directory = machine.store.settings.quorum.own.directory_id
        await rig.admin.add_raft_voter(number, directory, [endpoint])

    rig.cluster.dynamic = True
    rig.cluster[1].format([rig.cluster[1]])
    group(rig, {2: 1})
    await rig.start(1, 2)
    with monkeypatch.context() as patch:
        patch.setattr(node_module, "incarnation_id", bytes)
        await rig.start(3)
    for number, text in ((2, "only one vote"), (3, "0.4 or later")):
        with pytest.raises(KafkaError, match=text):
            await add(number)
    await rig.cluster[3].stop()
    await rig.start(3)
    await add(3)


@pytest.mark.slow
@pytest.mark.seeds([0], release=5, turn_s=40)
def test_among_faults(seed):
    check_seed(BrokersSeed, seed)


@pytest.mark.slow
@pytest.mark.seeds([1], release=2, turn_s=20)
def test_among_faults_on_zookeeper(seed):
    check_seed(ZooKeeperBrokersSeed, seed)


@pytest.mark.release
def test_every_kind_of_fault_fires():
    fire_every_kind_of(BrokersSeed)

"""Stores in simulated clusters: failovers, moves, and brokers that do not serve stores."""

import asyncio

import pytest

from barnabas.admin import AdminError, ElectionType
from barnabas.client.node_status import Trouble
from barnabas.operations.defaults import read_defaults
from barnabas.placement import nodes
from barnabas.placement.defaults import advice_on
from barnabas.server.config.own import FIRST_BROKER_ID
from barnabas.server.events import partition
from barnabas.server.handlers.common.status import status_of
from barnabas.wire.errors import ErrorCode
from barnabas.wire.events import CONFIG, KEEP, Read
from tests.server.balancing import ENABLE, QUICK, simulated
from tests.server.calm import Session
from tests.server.events.stores import STORE, Model, alter, append, ask, create, get, indexed, put

pytestmark = [pytest.mark.simulated, pytest.mark.usefixtures("small_runs")]

BY_HAND = QUICK | {ENABLE: "false"}


@pytest.fixture
def rig(caplog):
    yield
    assert not [each.exc_info for each in caplog.get_records("call") if each.exc_info]


async def store_on(rig, *brokers, events=100, configs=STORE):
    result = await create(rig.sessions[1], configs, on=brokers)
    for session in rig.sessions.values():
        session.ids["t"] = result.topic_id
    model = Model()
    await model.fill(rig.sessions[brokers[0]], events, keys=10)
    await asyncio.sleep(2)
    return model


def state(rig):
    return rig.image.topics.partition("t", 0)


async def led_by(rig, broker):
    await rig.until(lambda: state(rig).leader == broker)
    return rig.sessions[broker]


async def start_as(rig, release, broker):
    """Start a broker whose registration states another release."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(nodes, "__version__", release)
        await rig.start(broker)


@simulated(BY_HAND)
async def test_a_failover_needs_no_rebuild(rig):
    await rig.start(1, 2, 3)
    model = await store_on(rig, 2, 3)
    follower = indexed(rig.sessions[3])
    before = follower.index
    assert before.stamp.end == 100
    assert (await ask(rig.sessions[3], Read(b"k", 1, 1))).error_code == 6
    await model.fill(rig.sessions[2], 3)
    rig.cluster[2].kill()
    await model.check(await led_by(rig, 3))
    assert follower.index is before


@simulated(BY_HAND)
async def test_a_deposed_leader_answers_no_read_and_forgets_its_own_append(rig):
    await rig.start(1, 2, 3)
    model, old = await store_on(rig, 2, 3), rig.sessions[2]
    rig.cluster.isolate(rig.cluster[2])
    assert (await ask(old, append(b"k", 0, b"lost"))).error_code == ErrorCode.REQUEST_TIMED_OUT
    new = await led_by(rig, 3)
    await put(new, b"k", 0, b"kept")
    await put(new, b"other", 0, b"unseen")
    for operation in (Read(b"other", 1, 1), append(b"other", 1, b"false conflict")):
        assert (await ask(old, operation)).error_code == ErrorCode.OFFSET_NOT_AVAILABLE
    rig.world.network.heal()
    await rig.until(lambda: len(state(rig).isr) == 2)
    await rig.admin.elect_leaders(ElectionType.PREFERRED, [("t", 0)])
    assert await get(await led_by(rig, 2), b"k") == [b"kept"]
    await model.check(old)


@simulated(BY_HAND)
async def test_after_an_unclean_election_the_index_forgets_the_lost_events(rig):
    await rig.start(1, 2, 3)
    model = await store_on(rig, 2, 3, configs=STORE | {"unclean.leader.election.enable": "true"})
    await rig.cluster[3].stop()
    for version in range(40):
        await put(rig.sessions[2], b"k", version, b"lost")
    await asyncio.sleep(2)
    await rig.cluster[2].stop()
    await rig.start(3)
    for version in range(50):
        await put(await led_by(rig, 3), b"j", version, b"kept")
    await rig.start(2)
    await rig.until(lambda: len(state(rig).isr) == 2)
    await rig.cluster[3].stop()
    s = await led_by(rig, 2)
    assert (await get(s, b"k"), await get(s, b"j")) == ([], [b"kept"] * 50)
    await model.check(s)


@simulated(BY_HAND)
async def test_too_few_replicas_refuse_appends_but_no_reads(rig):
    await rig.start(1, 2)
    model, s = (
        await store_on(rig, 1, 2, configs=STORE | {"min.insync.replicas": "2"}),
        rig.sessions[1],
    )
    await rig.cluster[2].stop()
    assert (await put(s, b"k", 0, b"x")).error_code == ErrorCode.NOT_ENOUGH_REPLICAS
    await model.check(s)


@simulated(BY_HAND)
async def test_a_moved_replica_takes_over_with_its_index(rig, monkeypatch):
    monkeypatch.setattr(partition, "JOINING_LAG", 30)
    await rig.start(1, 2)
    model = await store_on(rig, 1, events=600)
    faults = rig.cluster[2].host.disk.faults
    faults.stall_us, faults.stall_spares = 200_000, ("/data/barnabas", "/data/t-0/0", "/data/__")
    await rig.admin.alter_partition_reassignments({("t", 0): [2]})
    s = await led_by(rig, 2)
    assert indexed(s).stamp.end > 400
    await model.check(s)


@simulated(BY_HAND)
async def test_a_store_moves_between_the_brokers_of_one_node(rig):
    rig.cluster[2].overrides[FIRST_BROKER_ID] = "1"
    await rig.start(1, 2)
    model = await store_on(rig, 1)
    await rig.admin.alter_partition_reassignments({("t", 0): [2]})
    await model.check(await led_by(rig, 2))


@simulated(BY_HAND)
async def test_followers_begin_to_index_when_a_topic_becomes_a_store(rig):
    await rig.start(1, 2)
    await store_on(rig, 1, 2, events=0, configs=KEEP)
    await alter(rig.sessions[1], {CONFIG: "1"})
    await put(rig.sessions[1], b"k", 0, b"x")
    await rig.until(lambda: indexed(rig.sessions[2]).stamp.end == 1)


@simulated(BY_HAND)
async def test_no_replica_of_a_store_goes_to_an_older_broker(rig):
    await rig.start(1, 2)
    await start_as(rig, "0.6.0", 3)
    s, reason = rig.sessions[1], "Broker 3 cannot hold a replica of an event store"
    assert reason in (await create(s, factor=3)).error_message
    assert reason in (await create(s, on=[1, 3])).error_message
    await create(s, KEEP, name="plain", on=[1, 3])
    assert reason in (await alter(s, {CONFIG: "1"}, "plain")).error_message
    await create(s, partitions=9, factor=2)
    with pytest.raises(AdminError, match=reason):
        await rig.admin.alter_partition_reassignments({("t", 0): [1, 3]})
    assert [sorted(each) for each in rig.layout("t")] == [[1, 2]] * 9
    defaults = await read_defaults(rig.admin, [("t", 0), ("plain", 0)], pytest.fail)
    assert (list(defaults.barred("t", [1, 2])), defaults.barred("plain", [1])) == ([3], {})
    assert advice_on(defaults.objection("t", [1, 2], [1, 3])) == "Upgrade that broker."
    await rig.cluster[3].stop()
    await rig.start(3)
    await rig.admin.alter_partition_reassignments({("t", 0): [1, 3]})


@simulated()
async def test_the_balancer_gives_an_older_broker_only_other_topics(rig):
    await rig.start(1)
    await create(rig.sessions[1], partitions=4)
    await create(rig.sessions[1], KEEP, name="plain", partitions=4)
    await start_as(rig, "0.6.0", 2)
    await rig.until(lambda: [2] in rig.layout("plain"))
    await asyncio.sleep(30)
    assert rig.layout("t") == [[1]] * 4


@simulated(BY_HAND)
async def test_a_downgraded_replica_is_reported_until_it_is_upgraded(rig):
    async def reported():
        return [(c.kind, c.detail) for c in (await status_of(rig.sessions[1].broker)).conditions]

    await rig.start(1, 2)
    await store_on(rig, 1, 2, events=1)
    await rig.cluster[2].stop()
    await start_as(rig, "0.6.0", 2)
    assert (Trouble.STORE_UNSERVED, "broker 2") in await reported()
    await rig.cluster[2].stop()
    await rig.start(2)
    assert (Trouble.STORE_UNSERVED, "broker 2") not in await reported()


@simulated(BY_HAND | {"replica.fetch.max.bytes": "1000000"})
async def test_appends_wait_for_a_slow_follower(rig):
    await rig.start(1, 2)
    await store_on(rig, 1, 2, events=1, configs=STORE | {"min.insync.replicas": "2"})
    rig.cluster[2].host.disk.faults.bandwidth = 1_000_000
    hosted, queued = rig.sessions[1].hosted("t"), []

    async def write(key):
        own = Session(rig.world, rig.cluster[1])
        own.ids = rig.sessions[1].ids
        for version in range(3):
            response = await ask(own, append(key, version, bytes(100_000)), timeout_ms=50_000)
            assert response.appends[0].offset >= 0
            queued.append(hosted.log.end_offset - hosted.replica.high_watermark)
        own.hang_up()

    await asyncio.gather(*(write(b"%d" % n) for n in range(50)))
    assert max(queued[50:]) < 30

"""One fault at a time, on three simulated nodes. The last tests repeat bugs of other event stores."""

import asyncio
from zlib import crc32

import pytest

from barnabas import Admin, ClientError, ErrorCode, KafkaError
from barnabas.admin import ElectionType
from barnabas.client.cluster import Cluster
from barnabas.events import Appended, Conflict, NewEvent, OutcomeUnknown
from barnabas.records.kernels.hashing import murmur2
from tests.sim.cluster_faults import read_files
from tests.sim.events_run import TOPIC, StoreNodes
from tests.sim.node_host import DATA

pytestmark = pytest.mark.simulated


def simulated(scenario):
    """Make a test of `scenario(nodes, store)`. All timeouts are the defaults."""

    async def opened(nodes):
        async with nodes.store() as store:
            await nodes.healthy()
            await store.read("warm")
            await outcome(store.append("warm", [b""], expected=1))
            await scenario(nodes, store)

    def test():
        StoreNodes().run(opened)

    test.__doc__ = scenario.__doc__
    return test


async def outcome(call):
    try:
        return await call
    except (ClientError, KafkaError, ValueError) as error:
        return error


def begin(call):
    return asyncio.ensure_future(outcome(call))


async def logged_values(nodes):
    return [record.value for record in await nodes.log()]


async def lose_answer(nodes, call):
    """Let the leader execute a call, and break the connection before the response arrives."""
    nodes.world.network.cut(nodes.leader().name, "client")
    task = begin(call)
    await asyncio.sleep(0.3)
    for end in nodes.client.ports.network.connections:
        end.abort()
    return task


def hold_commits(nodes):
    for follower in nodes.machines:
        nodes.world.network.cut(nodes.leader().name, follower.name)


def test_a_store_that_is_created_while_a_node_is_down_has_a_replica_there():
    async def scenario(nodes):
        await nodes[3].stop()
        async with nodes.store() as store:
            await store.append("k", [b"1"], expected=0)
        assert sorted(nodes.active.store.image.topics.partition(TOPIC, 0).replicas) == [1, 2, 3]

    StoreNodes().run(scenario)


@simulated
async def test_a_lost_answer_is_neither_doubled_nor_a_conflict(nodes, store):
    task = await lose_answer(nodes, store.append_all({"a": (0, [b"1", b"2"]), "b": (0, [b"3"])}))
    nodes.world.network.heal()
    assert await task == {"a": Appended(2, 0, 0), "b": Appended(1, 0, 2)}
    assert await logged_values(nodes) == ["1", "2", "3"]


@simulated
async def test_a_lost_conflict_stays_a_conflict(nodes, store):
    await store.append("k", [b"same"], expected=0)
    task = await lose_answer(nodes, store.append("k", [b"same"], expected=0))
    nodes.world.network.heal()
    assert type(await task) is Conflict


@simulated
async def test_an_attempt_that_may_yet_be_stored_is_no_conflict(nodes, store):
    task = await lose_answer(nodes, store.append("k", [b"early"], expected=1))
    nodes.world.network.heal()
    assert type(await task) is OutcomeUnknown


@simulated
async def test_a_former_leaders_refusal_leaves_no_attempt_on_its_way(nodes, store):
    old = nodes.leader()
    async with nodes.connect(old.id) as cluster:
        replicas = [*(each.id for each in nodes.machines if each is not old), old.id]
        await Admin.over(cluster).alter_partition_reassignments({(TOPIC, 0): replicas})
        await Admin.over(cluster).elect_leaders(ElectionType.PREFERRED, [(TOPIC, 0)])
    assert await nodes.until(lambda: nodes.leader() is not old)
    await nodes.healthy()
    assert type(await outcome(store.append("k", [b"early"], expected=1))) is Conflict


@simulated
async def test_at_the_time_limit_only_an_append_that_was_sent_is_in_doubt(nodes, store):
    hold_commits(nodes)
    sent = begin(store.append("a", [b"1"], expected=0, timeout_ms=500))
    await asyncio.sleep(0.1)
    queued = await outcome(store.append("b", [b"2"], expected=0, timeout_ms=100))
    assert str(queued) == f"the leader of {TOPIC}-0 did not answer in time"
    assert type(unknown := await sent) is OutcomeUnknown
    nodes.world.network.heal()
    assert await store.append("a", [b"1"], expected=0, id=unknown.id) == (1, 0, 0)
    assert await logged_values(nodes) == ["1"]


@simulated
async def test_closing_ends_the_calls_in_progress(nodes, store):
    hold_commits(nodes)
    sent = begin(store.append("a", [b"1"], expected=0))
    await asyncio.sleep(0.1)
    queued = begin(store.append("b", [b"2"], expected=0))
    await asyncio.sleep(0.1)
    await store.close()
    assert (type(await sent), str(await queued)) == (OutcomeUnknown, "the event store is closed")


@simulated
async def test_no_answer_rests_on_what_is_not_committed(nodes, store):
    async with nodes.store() as loser, nodes.store() as reader:
        hold_commits(nodes)
        calls = [begin(store.append("k", [b"1"], expected=0))]
        await asyncio.sleep(0.1)
        calls.append(begin(loser.append("k", [b"2"], expected=0)))
        read = begin(reader.read("k"))
        await asyncio.sleep(0.5)
        assert not any(call.done() for call in calls)
        assert not read.done() or read.result().version == 0
        nodes.world.network.heal()
        assert [type(await call) for call in calls] == [Appended, Conflict]


@simulated
async def test_a_stuck_append_delays_no_read(nodes, store):
    await store.append("k", [b"1"], expected=0)
    hold_commits(nodes)
    stuck = begin(store.append("k", [b"2"], expected=1))
    await asyncio.sleep(0.1)
    reads = (store.read(key, timeout_ms=200) for key in ("k", "other"))
    assert [each.version for each in await asyncio.gather(*reads)] == [1, 0]
    assert not stuck.done()
    nodes.world.network.heal()
    assert (await stuck).version == 2


@pytest.mark.parametrize("fault", ["freeze", "power", "links"])
def test_a_silent_leader_costs_seconds(fault):
    async def scenario(nodes):
        async with nodes.store() as store:
            await store.append("k", [b"1"], expected=0)
            await nodes.healthy()
            async with nodes.silent(nodes.leader().id, fault):
                began = nodes.now()
                await store.append("k", [b"2"], expected=1)
                assert nodes.now() - began < 10
        assert await logged_values(nodes) == ["1", "2"]

    StoreNodes().run(scenario)


@simulated
async def test_a_leader_that_only_clients_reach_is_left_within_seconds(nodes, store):
    nodes.isolate(nodes.leader())
    began = nodes.now()
    assert await store.append("k", [b"1"], expected=0) == (1, 0, 0)
    assert nodes.now() - began < 10


@simulated
async def test_a_race_within_one_commit_has_one_winner(nodes, store):
    """nats-server#4320 overlooked writes in flight."""
    async with nodes.store() as other:
        hold_commits(nodes)
        calls = [begin(store.append("k", [b"%d" % n], expected=0)) for n in range(3)]
        await asyncio.sleep(0.1)
        calls.append(begin(other.append("k", [b"3"], expected=0)))
        await asyncio.sleep(0.1)
        nodes.world.network.heal()
        assert [type(await call) for call in calls] == [Appended, Conflict, Conflict, Conflict]
    assert await logged_values(nodes) == ["0"]


@simulated
async def test_a_new_leader_judges_by_its_whole_log(nodes, store):
    """nats-server#6194 judged before it had applied its log.

    Here the followers have an append, but have not heard that it is committed.
    """
    async with nodes.store() as other:
        leader = nodes.leader()
        for follower in nodes.machines:
            nodes.world.network.cut(follower.name, leader.name)
        first = begin(store.append("k", [b"1"], expected=0, timeout_ms=50))
        await asyncio.sleep(0.1)
        leader.kill()
        nodes.world.network.heal()
        second = await outcome(other.append("k", [b"2"], expected=0))
        assert (type(await first), type(second)) == (OutcomeUnknown, Conflict)
    assert await logged_values(nodes) == ["1"]


@simulated
async def test_followers_never_refuse_a_batch(nodes, store):
    """In nats-server#8469, followers that judged again could diverge."""
    late = next(each for each in nodes.machines if each is not nodes.leader())
    late.kill()
    for version in range(5):
        racers = (begin(store.append("k", [b"%d" % n], expected=version)) for n in range(3))
        await asyncio.gather(*racers)
    late.start()
    await nodes.healthy()
    for machine in nodes.machines:
        await machine.stop()
    folders = [read_files(each.host.disk, f"{DATA}/{TOPIC}-0") for each in nodes.machines]
    (segment,) = {files["00000000000000000000.log"] for files in folders}
    assert segment.count(b"barnabas.version") == 5


@simulated
async def test_a_repeat_is_recognised_after_every_restart(nodes, store):
    """KurrentDB#1970 recognised repeats only while a cache remembered them."""
    first = await store.append("k", [b"1", b"2"], expected=0, id="first")
    await store.append("k", [b"3"], expected=2)
    for machine in nodes.machines:
        machine.power_loss()
        machine.start()
    await nodes.healthy()
    async with nodes.store() as other:
        for expected in (0, 1, 3, 9):
            repeat = other.append("k", [b"1", b"2"], expected=expected, id="first")
            assert await outcome(repeat) == first
    assert await logged_values(nodes) == ["1", "2", "3"]


@simulated
async def test_an_id_with_other_events_is_no_repeat(nodes, store):
    """KurrentDB#758 ended the server when known ids came in another order."""
    await store.append("k", [b"1", b"2"], expected=0, id="used")
    for changes in (
        {"k": (0, [b"2", b"1"])},
        {"k": (0, [b"1", b"2", b"3"])},
        {"k": (0, [b"1", NewEvent(b"2", {"h": b""})])},
        {"k": (0, [b"1"])},
        {"k": (2, [b"3"])},
        {"new": (0, [b"3"]), "k": (0, [b"1", b"2"])},
    ):
        assert "with other events" in str(await outcome(store.append_all(changes, id="used")))
    assert await logged_values(nodes) == ["1", "2"]


@simulated
async def test_keys_that_look_alike_are_kept_apart(nodes, store):
    """In KurrentDB#1030, names with the same hash made a stream look absent."""
    keys = [b"account-4125", b"account-250776", b"plumless", b"buckeroo"]
    assert (murmur2(keys[0]), crc32(keys[2])) == (murmur2(keys[1]), crc32(keys[3]))
    keys += [b"k", b"K", b"k\0", b"k ", b"1", b"01", b"\xff", b"x" * 254 + b"a", b"x" * 254 + b"b"]
    for key in keys:
        await store.append(key, [key], expected=0)
    nodes.leader().kill()
    for key in keys:
        assert [event.value for event in await store.read(key)] == [key]


@simulated
async def test_a_store_that_is_created_again_remembers_nothing(nodes, store):
    """In KurrentDB#1503, a write after a deletion was taken for a repeat."""
    await store.append("k", [b"old"], expected=0, id="same")
    async with Cluster(nodes.client.ports, [nodes.address(1)]) as cluster:
        await Admin.over(cluster).delete_topics([TOPIC])
    await nodes.healthy()
    assert (await outcome(store.read("k"))).code == ErrorCode.UNKNOWN_TOPIC_ID
    async with nodes.store() as new:
        assert await new.append("k", [b"new"], expected=0, id="same") == (1, 0, 0)
    refused = await outcome(store.append("k", [b"stale"], expected=1))
    assert "deleted, restored or created again" in str(refused)
    assert await logged_values(nodes) == ["new"]


@simulated
async def test_a_projection_meets_no_gap(nodes, store):
    """In marten#1629, projections skipped events whose numbers were committed out of order."""

    async def write(key):
        for version in range(10):
            await outcome(store.append(key, [b"loser"], expected=version + 1))
            await store.append(key, [b"%d" % version], expected=version)

    seen, writing = [], asyncio.gather(*map(write, "abc"))
    await nodes.follow(nodes.client, seen, writing.done)
    await writing
    assert [record.offset for record in seen] == list(range(30))


@simulated
async def test_a_leader_that_wakes_up_gives_out_no_version_twice(nodes, store):
    """In schema-registry#858, two elected writers gave out the same id."""
    old = nodes.leader()
    old.host.pause()
    for machine in nodes.machines:
        if machine is not old:  # The first client hears of no other leader.
            nodes.world.network.cut(machine.name, "client")
    stale = begin(store.append("k", [b"stale"], expected=0))
    assert await nodes.until(lambda: nodes.active not in (None, old) and nodes.leader() is not old)

    async def elsewhere(host):
        async with nodes.store(host) as other:
            await other.append("k", [b"fresh"], expected=0)

    host = nodes.world.host("other")
    await host.spawn(elsewhere(host))
    old.host.resume()
    await asyncio.sleep(1)
    nodes.world.network.heal()
    assert type(await stale) is Conflict
    assert await logged_values(nodes) == ["fresh"]

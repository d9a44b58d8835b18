"""Whatever ends in a node is freed without the cycle collector, and leaves nothing behind.

Each kind is churned twice with the collector off. The first round fills the caches. After the
second, no garbage may be in a cycle, and no class or container may have grown with the churn.
"""

import asyncio
import json
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import jwt
import pytest

from barnabas.records.builder import build_batch
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.sync import Admin
from barnabas.testing import Broker
from barnabas.testing.sim import FaultPlan, SimWorld
from barnabas.wire.messages import alter_partition_reassignments_request as moving
from barnabas.wire.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
)
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from tests.server.calm import Session, calm
from tests.server.config.group_requests import find
from tests.server.hostile.target import now_ms, produce
from tests.server.memory import lives, logins
from tests.server.memory.census import collector_off, grown, live, take_cycles
from tests.server.security import secured
from tests.sim.cluster_hosts import BROKER, CONTROLLER, SimCluster
from tests.support.waiting import eventually

CHURNED = 8
#: What grows by design, each up to a limit of its own.
BOUNDED = {
    "entries in Rate",  # a ring of samples
    "IntactBatch",  # one step of a scrub that happens to be running
    "entries in Slowness",  # a busy machine's delays in the last `WINDOW_MS`
    "entries in Log",  # segments, which retention deletes
    "entries in LogFiles",  # their snapshots, and `MAX_MARKS` marks
    "entries in LeaderEpochs",  # retention deletes them too
    "entries in TopicsImage",  # the ids of the last deleted topics
    "entries in OffsetTable",  # interned names and ids, `SHARED_MAX`
    *("IssuedMemberId", "entries in IssuedMemberIds"),  # `ISSUED_IDS_MAX`
    # The cache of repeated heartbeats and commits, `KNOWN_MAX`:
    *("_Known", "_KnownCommit", "KnownMember", "KnownOffsetKey", "OneRecord", "SessionTimer"),
    *(
        f"entries in {each}"
        for each in ("KnownRequests", "_Known", "_KnownCommit", "KnownOffsetKey")
    ),
}


@pytest.fixture(autouse=True)
def _no_captured_logs() -> Iterator[None]:
    """pytest keeps each log record, and with it the record's arguments."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


def left_behind(before: Counter[str]) -> dict[str, int]:
    cycles = {f"{name} in a cycle": count for name, count in take_cycles().items()}
    more = grown(before, live(), CHURNED)
    return cycles | {name: count for name, count in more.items() if name not in BOUNDED}


async def forget_finished_tasks() -> None:
    """The simulator keeps finished tasks, and prunes them only when another is created."""
    asyncio.get_running_loop()._prune_at = 0
    await asyncio.ensure_future(asyncio.sleep(0))


async def churn(one: Callable[[str], Awaitable[None]], rest: Callable[[], Awaitable[None]]) -> None:
    with collector_off():
        for round_name in ("first", "second"):
            take_cycles()
            before = live()
            for number in range(CHURNED):
                await one(f"{round_name}-{number}")
            await rest()
            await forget_finished_tasks()
        assert not (left := left_behind(before)), str(left)


@pytest.mark.release
def test_the_census_sees_cycles_and_growth() -> None:
    with collector_off():
        before = live()
        kept = [CreatableTopic(configs=[]) for _ in range(CHURNED)]
        cycle = CreateTopicsRequest([])
        cycle.topics.append(cycle)
        del cycle
        found = left_behind(before)
    assert found["CreateTopicsRequest in a cycle"] == 1
    assert found["CreatableTopic"] == len(kept)


@pytest.mark.simulated
@pytest.mark.parametrize("life", lives.LIVES, ids=lambda life: life.__name__)
@pytest.mark.slow
def test_what_ends_on_a_node_leaves_nothing(life: lives.Life) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(bytes(500)))
        await find(s)
        await churn(lambda name: life(s, name), lambda: s.sleep(lives.EXPIRED_MS))

    calm(scenario, lives.SHORT_LIVES)


@pytest.mark.slow
@pytest.mark.simulated
def test_denied_requests_leave_nothing() -> None:
    async def scenario(s: Session) -> None:
        await churn(lambda name: lives.refusals(s, name), lambda: s.sleep(lives.EXPIRED_MS))

    calm(scenario, lives.SHORT_LIVES | {"authorizer.class.name": STANDARD_AUTHORIZER})


@pytest.mark.simulated
def test_a_session_that_its_client_has_left_does_not_keep_a_deleted_partition() -> None:
    async def scenario(s: Session) -> None:
        with collector_off():
            await lives.left_session(s, "t")
            await s.sleep(lives.EXPIRED_MS)
            await forget_finished_tasks()
            assert not live()["HostedPartition"]

    calm(scenario, lives.SHORT_LIVES)


async def move(cluster: SimCluster, s: Session, topic: str, replicas: list[int]) -> None:
    request = moving.AlterPartitionReassignmentsRequest(
        5000, topics=[moving.ReassignableTopic(topic, [moving.ReassignablePartition(0, replicas)])]
    )
    assert not (await lives.granted(s, request)).responses[0].partitions[0].error_code
    store = cluster[1].store
    assert await cluster.until(
        lambda: list(store.image.topics.partition(topic, 0).replicas) == replicas
    )


@pytest.mark.release
@pytest.mark.simulated
@pytest.mark.parametrize("kind", ["partition", "coordinator", "broker"])
def test_what_moves_in_a_cluster_leaves_nothing(kind: str) -> None:
    world = SimWorld(1, faults=FaultPlan(send_timeout_us=30_000_000))
    factors = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
    settings = {f"{each}.replication.factor": "1" for each in factors}
    settings |= {"transaction.state.log.min.isr": "1", "share.coordinator.state.topic.min.isr": "1"}
    cluster = SimCluster(world, [CONTROLLER, BROKER, BROKER, BROKER], lives.SHORT_LIVES | settings)
    s = Session(world, cluster[2])
    internal = ("__consumer_offsets", "__transaction_state", "__share_group_state")

    async def create(name: str, replicas: list[int]) -> None:
        topic = CreatableTopic(name, -1, -1, [CreatableReplicaAssignment(0, replicas)])
        s.ids[name] = (await lives.ask(s, CreateTopicsRequest([topic], 5000))).topics[0].topic_id
        await s.sleep(500)
        assert not (await s.produce(name, s.batch(b"x"))).error_code

    async def partition(name: str) -> None:
        await create(name, [2, 3])
        for replicas in ([3, 4], [4, 2], [2, 3]):
            await move(cluster, s, name, replicas)
        await lives.delete(s, name)

    async def coordinator(name: str) -> None:
        for life in (lives.classic_group, lives.consumer_group, lives.share_group):
            await life(s, f"{name}-{life.__name__}")
        await lives.streams_group(s, f"{name}-streams")
        assert not await lives.Transactor(s, name).try_init()
        for broker in (3, 2):
            for topic in (*internal, "t"):
                await move(cluster, s, topic, [broker])
        await s.sleep(1000)

    async def broker(_name: str) -> None:
        """The other nodes lose their connections to it, and its leaderships and fetches end."""
        cluster.isolate(cluster[3])
        for end in cluster[3].host.ports.network.connections:
            end.abort()
        await s.sleep(15_000)
        world.network.heal()
        await cluster.healthy(60)
        for replicas in ([2], [3, 2], [3], [3, 2]):
            await move(cluster, s, "t", replicas)

    async def main() -> None:
        cluster.format()
        for machine in cluster.machines:
            machine.start()
        await cluster.healthy()
        await create("t", [2])
        for key_type, topic in enumerate(internal):
            key = "g" if key_type < 2 else "g:AAAAAAAAAAAAAAAAAAAAAQ:0"
            await lives.ask(s, FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key]))
            await s.sleep(500)
            await move(cluster, s, topic, [2])
        await s.sleep(1000)
        one = {"partition": partition, "coordinator": coordinator, "broker": broker}[kind]
        await churn(one, lambda: s.sleep(lives.EXPIRED_MS))

    world.run(main())


@pytest.mark.in_ci("SASL_SSL")
@pytest.mark.parametrize(
    "protocol",
    [
        "SASL_PLAINTEXT",
        *(pytest.param(p, marks=pytest.mark.slow) for p in ("PLAINTEXT", "SSL", "SASL_SSL")),
    ],
)
@pytest.mark.slow
def test_closed_connections_leave_nothing(protocol: str, tmp_path: Path) -> None:
    key = jwt.algorithms.RSAAlgorithm.to_jwk(secured.SIGNER.public_key(), as_dict=True)
    (tmp_path / "keys").write_text(json.dumps({"keys": [{**key, "kid": "one"}]}))
    settings = secured.node(
        protocol,
        sasl_enabled_mechanisms=f"PLAIN,{logins.SCRAM},OAUTHBEARER",
        sasl_oauthbearer_jwks_endpoint_url=(tmp_path / "keys").as_uri(),
        sasl_oauthbearer_expected_issuer="idp",
        sasl_oauthbearer_expected_audience="kafka",
    )
    with Broker(settings, clock="virtual") as broker:
        broker.create_topic("t")
        if protocol.startswith("SASL"):
            with Admin(secured.client(broker, security_protocol=protocol)) as admin:
                admin.alter_user_scram_credentials({"admin": secured.PASSWORD})
        with logins.Peer(broker.port, protocol) as peer:
            peer.ready()
            assert not produce(
                peer, "t", bytes(build_batch([(None, bytes(900_000), now_ms(), ())]))
            ).error_code
        listeners = broker._running().listeners
        with collector_off():
            for _ in range(2):
                take_cycles()
                before = live()
                for kind in logins.kinds(protocol).values():
                    for _ in range(CHURNED):
                        with logins.Peer(broker.port, protocol) as peer:
                            kind(peer)
                eventually(lambda: not any(each.connections for each in listeners))
                broker.advance(30)
            assert not (left := left_behind(before)), str(left)

"""The controller's timers and a broker's life cycle, with whole nodes in simulated time."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from barnabas.server.config.cluster import cluster_properties
from barnabas.server.controller.internal_topics import ensure_topic
from barnabas.server.metadata.controller import broker_changes, log_comparison
from barnabas.server.metadata.image import Partition
from barnabas.server.metadata.releases import formatted_levels
from barnabas.server.storage.formatting import FormatPlan, format_node, standalone
from barnabas.testing.sim import SimWorld
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages import create_topics_request as creation
from barnabas.wire.messages import incremental_alter_configs_request as configs
from barnabas.wire.messages.unregister_broker_request import UnregisterBrokerRequest
from tests.server.controller.members import Member
from tests.server.metadata.cluster import CLUSTER_ID
from tests.server.security.denials import codes_of
from tests.sim.node_host import CONTROLLER_PORT, DATA, PORT, connect

pytestmark = pytest.mark.simulated

CONTROLLER = 100


class Simulated:
    """One controller and three brokers."""

    def __init__(self, world: SimWorld, settings: dict[str, str | None]) -> None:
        self.world = world
        self.client = world.host("client").ports
        self.nodes = {n: Member(world, name=f"node-{n}") for n in (CONTROLLER, 1, 2, 3)}
        voters = {CONTROLLER: (self.nodes[CONTROLLER].host.address, CONTROLLER_PORT)}
        for node_id, each in self.nodes.items():
            port = None if node_id == CONTROLLER else PORT
            each.overrides = {
                **cluster_properties(node_id, each.host.address, port, voters, brokers=3),
                "log.dirs": DATA,
                **settings,
            }

    @property
    def image(self):
        return self.nodes[CONTROLLER].node.broker.image

    def partition(self, name: str = "t") -> Partition:
        return self.image.topics.partition(name, 0)

    def fenced(self) -> list[int]:
        return sorted(each.id for each in self.image.cluster.brokers.values() if each.fenced)

    async def sleep(self, ms: int) -> None:
        await self.client.clock.sleep(ms)

    async def ask(self, node_id: int, request: Message) -> tuple[int, ...]:
        address = self.nodes[node_id].host.address
        connection = await connect(self.client, address, timeout_ms=60_000)
        try:
            return codes_of(await connection.request(request, API[request.API_KEY].response))
        finally:
            connection.close()

    async def create(self, name: str, replicas: list[int], **given: str) -> None:
        topic = creation.CreatableTopic(
            name,
            -1,
            -1,
            [creation.CreatableReplicaAssignment(0, replicas)],
            [creation.CreatableTopicConfig(k.replace("_", "."), v) for k, v in given.items()],
        )
        assert not any(await self.ask(replicas[0], creation.CreateTopicsRequest([topic], 5_000)))


def simulate(scenario: Callable[[Simulated], Awaitable[None]], **settings: object) -> None:
    world = SimWorld(1)
    cluster = Simulated(world, {k.replace("_", "."): str(v) for k, v in settings.items()})

    async def main() -> None:
        await asyncio.gather(*(each.start() for each in cluster.nodes.values()))
        await cluster.sleep(1_000)
        await scenario(cluster)
        for each in cluster.nodes.values():
            each.kill()

    world.run(main())


@pytest.mark.effect_of("process.roles", "controller.quorum.voters")
def test_each_node_registers_in_its_roles() -> None:
    async def scenario(c: Simulated) -> None:
        assert set(c.image.cluster.controllers) == {CONTROLLER}
        assert set(c.image.cluster.brokers) == {1, 2, 3}
        assert {each.node.metadata.leader_id for each in c.nodes.values()} == {CONTROLLER}

    simulate(scenario)


@pytest.mark.effect_of("broker.session.timeout.ms", "broker.heartbeat.interval.ms")
def test_only_the_silent_broker_is_fenced_when_its_session_expires() -> None:
    async def scenario(c: Simulated) -> None:
        c.nodes[2].power_loss()
        await c.sleep(800)
        assert c.fenced() == []
        await c.sleep(400)
        assert c.fenced() == [2]
        for _ in range(20):
            await c.sleep(200)
            assert c.fenced() == [2]
        assert c.nodes[CONTROLLER].node.broker.controller_role.timed_out_heartbeats == 1

    simulate(scenario, broker_session_timeout_ms=1_000, broker_heartbeat_interval_ms=100)


def test_only_one_unconfirmed_broker_at_a_time_is_fenced_for_a_refused_connection() -> None:
    async def scenario(c: Simulated) -> None:
        c.nodes[1].kill()
        await c.sleep(300)
        assert c.fenced() == [1]
        await c.nodes[1].start()  # which confirms it
        await c.sleep(300)
        c.nodes[2].kill()
        await c.sleep(300)
        c.nodes[3].kill()
        await c.sleep(1_000)
        assert c.fenced() == [2]
        await c.sleep(2_000)
        assert c.fenced() == [2, 3]

    simulate(scenario)


async def leave_only_a_stale_replica(c: Simulated, **configs: str) -> None:
    await c.create("t", [1, 2], min_insync_replicas="1", **configs)
    await c.nodes[2].stop()
    await c.sleep(500)
    c.nodes[1].kill()
    await c.sleep(500)


@pytest.mark.effect_of("topic:unclean.leader.election.enable")
def test_a_stale_replica_leads_only_where_the_topic_allows_it() -> None:
    async def scenario(c: Simulated) -> None:
        await c.create("u", [1, 2], min_insync_replicas="1", unclean_leader_election_enable="true")
        await leave_only_a_stale_replica(c)
        await c.nodes[2].start()
        await c.sleep(2_000)  # the session of broker 1
        assert (c.partition("t").leader, c.partition("u").leader) == (-1, 2)
        assert c.nodes[CONTROLLER].node.broker.controller_role.unclean_elections == 1

    simulate(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("compared", [True, False])
def test_no_stale_replica_is_elected_until_a_fast_fencing_is_confirmed(
    compared: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not compared:  # as with Apache Kafka's brokers, which don't report their logs' ends
        for module in (log_comparison, broker_changes):
            monkeypatch.setattr(module, "reports_log_ends", lambda *_: False)

    async def scenario(c: Simulated) -> None:
        await leave_only_a_stale_replica(c, unclean_leader_election_enable="true")
        await c.nodes[2].start()
        await c.sleep(1_000)
        assert (c.fenced(), c.partition().leader) == ([1], -1)
        await c.sleep(20_000)
        assert c.partition().leader == 2

    simulate(scenario, unclean_leader_election_interval_ms=100, broker_session_timeout_ms=18_000)


@pytest.mark.effect_of(
    "unclean.leader.election.enable",
    "runtime:unclean.leader.election.enable",
    "unclean.leader.election.interval.ms",
)
def test_unclean_elections_that_are_allowed_later_are_held_periodically() -> None:
    async def scenario(c: Simulated) -> None:
        await leave_only_a_stale_replica(c)
        await c.nodes[2].start()
        await c.sleep(12_000)
        assert c.partition().leader == -1
        change = configs.AlterableConfig("unclean.leader.election.enable", 0, "true")
        request = configs.IncrementalAlterConfigsRequest(
            [configs.AlterConfigsResource(4, "", [change])]
        )
        assert await c.ask(2, request) == (ErrorCode.NONE,)
        await c.sleep(1_100)
        assert c.partition().leader == 2

    simulate(scenario, unclean_leader_election_interval_ms=1_000)


@pytest.mark.slow
@pytest.mark.effect_of("auto.leader.rebalance.enable", "leader.imbalance.check.interval.seconds")
@pytest.mark.parametrize(("enabled", "leader"), [("true", 1), ("false", 2)])
def test_the_preferred_leader_gets_its_partition_back(enabled: str, leader: int) -> None:
    async def scenario(c: Simulated) -> None:
        await c.create("t", [1, 2, 3])
        await c.nodes[1].stop()
        assert c.partition().leader == 2
        await c.nodes[1].start()
        await c.sleep(8_000)
        assert (sorted(c.partition().isr), c.partition().leader) == ([1, 2, 3], leader)

    simulate(
        scenario, auto_leader_rebalance_enable=enabled, leader_imbalance_check_interval_seconds=3
    )


@pytest.mark.effect_of("controlled.shutdown.enable")
@pytest.mark.parametrize("enabled", [True, False])
def test_controlled_shutdown_moves_leadership_before_the_broker_stops(enabled: bool) -> None:
    async def scenario(c: Simulated) -> None:
        await c.create("t", [1, 2, 3])
        await c.nodes[1].stop()
        assert c.image.cluster.brokers[1].in_controlled_shutdown == enabled
        if enabled:
            for other in (2, 3):
                assert c.nodes[other].node.broker.image.topics.partition("t", 0).leader == 2

    simulate(scenario, controlled_shutdown_enable=str(enabled).lower())


def test_without_a_controller_requests_fail_with_a_reason_and_a_broker_still_stops() -> None:
    async def scenario(c: Simulated) -> None:
        c.nodes[CONTROLLER].kill()
        topic = creation.CreatableTopic("t", 1, 1)
        for other in (2, 3):
            c.nodes[other].kill()
        requests = (creation.CreateTopicsRequest([topic]), UnregisterBrokerRequest(3))
        answers = await asyncio.gather(*(c.ask(1, request) for request in requests))
        assert answers == [(ErrorCode.REQUEST_TIMED_OUT, 0), (ErrorCode.REQUEST_TIMED_OUT,)]
        began = c.client.clock.monotonic_ms()
        assert await c.nodes[1].stop()
        assert c.client.clock.monotonic_ms() - began < 10_000

    simulate(scenario)


def test_a_forwarded_request_waits_for_the_controller_to_recover() -> None:
    async def scenario(c: Simulated) -> None:
        c.nodes[CONTROLLER].kill()
        creating = asyncio.ensure_future(c.create("t", [1]))
        await c.sleep(5_000)
        assert not creating.done()
        await c.nodes[CONTROLLER].start()
        await creating
        assert c.nodes[1].node.broker.image.topics.partition("t", 0).leader == 1

    simulate(scenario)


@pytest.mark.effect_of(
    "offsets.topic.replication.factor", "transaction.state.log.replication.factor"
)
def test_internal_topics_get_the_replicas_that_are_configured() -> None:
    async def scenario(c: Simulated) -> None:
        one = c.nodes[1]
        await one.host.spawn(
            ensure_topic(one.node.broker.context, one.node.broker.controller, "__consumer_offsets")
        )
        assert len(c.partition("__consumer_offsets").replicas) == 2
        with pytest.raises(KafkaError, match="factor=4 needs 4 brokers and the cluster has 3"):
            await one.host.spawn(
                ensure_topic(
                    one.node.broker.context, one.node.broker.controller, "__transaction_state"
                )
            )

    simulate(
        scenario,
        offsets_topic_replication_factor=2,
        offsets_topic_num_partitions=1,
        transaction_state_log_replication_factor=4,
    )


@pytest.mark.effect_of("controller.quorum.bootstrap.servers", "controller.quorum.auto.join.enable")
@pytest.mark.parametrize(("joins", "voters"), [("true", {1, 2}), ("false", {1})])
def test_a_controller_finds_the_quorum_and_joins_it(joins: str, voters: set[int]) -> None:
    world = SimWorld(1)
    nodes = {n: Member(world, name=f"node-{n}") for n in (1, 2)}
    for node_id, each in nodes.items():
        each.overrides = {
            "process.roles": "controller",
            "node.id": str(node_id),
            "listeners": f"CONTROLLER://{each.host.address}:{CONTROLLER_PORT}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": f"{nodes[1].host.address}:{CONTROLLER_PORT}",
            "controller.quorum.auto.join.enable": joins,
            "log.dirs": DATA,
        }

    async def format_first() -> None:
        ports, config = nodes[1].host.ports, nodes[1].config()
        levels = formatted_levels(None, {}, dynamic=True)
        plan = FormatPlan(CLUSTER_ID, levels, standalone(config, ports.random))
        format_node(
            config, plan, ports.disk, ports.clock, ports.random, on_formatted=lambda _: None
        )

    async def main() -> None:
        await nodes[1].host.spawn(format_first())
        await asyncio.gather(*(each.start() for each in nodes.values()))
        await world.host("client").ports.clock.sleep(10_000)
        assert set(nodes[1].node.metadata.voters.voters) == voters
        for each in nodes.values():
            each.kill()

    world.run(main())


def test_a_duplicate_node_id_is_refused_and_the_first_process_keeps_running() -> None:
    async def scenario(c: Simulated) -> None:
        epoch = c.image.cluster.brokers[2].epoch
        twin = c.nodes["twin"] = Member(c.world, name="twin")
        twin.overrides = {**c.nodes[2].overrides, "listeners": f"PLAINTEXT://{twin.host.address}:1"}
        said = (
            f"Another process at {c.nodes[2].host.address}:{PORT} is running as broker 2: stop it"
        )
        with pytest.raises(KafkaError, match=said):
            await twin.start()
        assert (c.image.cluster.brokers[2].epoch, c.fenced()) == (epoch, [])

    simulate(scenario, broker_session_timeout_ms=1_000, broker_heartbeat_interval_ms=200)


def test_a_delayed_refusal_does_not_stop_a_restarted_broker() -> None:
    async def scenario(c: Simulated) -> None:
        epoch = c.image.cluster.brokers[2].epoch
        c.nodes[2].power_loss()
        starting = asyncio.ensure_future(c.nodes[2].start())
        await c.sleep(400)  # refused, because the former process still has its session
        c.world.network.cut(f"node-{CONTROLLER}", "node-2")
        await c.sleep(2_500)
        c.world.network.mend(f"node-{CONTROLLER}", "node-2")
        await starting
        assert c.image.cluster.brokers[2].epoch > epoch

    simulate(
        scenario,
        broker_session_timeout_ms=1_000,
        broker_heartbeat_interval_ms=200,
        controller_quorum_fetch_timeout_ms=10_000,
    )

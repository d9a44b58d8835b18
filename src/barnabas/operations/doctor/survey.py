"""Collects facts about a running cluster for the doctor, using only the Kafka protocol.

The cluster may be in any state, so every request has a short timeout. If a broker does not respond,
only the facts about that broker are missing.
"""

import asyncio
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Final, NamedTuple, TypeVar

from barnabas.backup.pauses import held_configs
from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import Assignments, read_assignments
from barnabas.client.admin.balancer import balancer_status
from barnabas.client.admin.cluster import BrokerDescription, QuorumDescription
from barnabas.client.admin.configs import ConfigEntry, ConfigResource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.hidden import hidden_topics
from barnabas.client.admin.replicas import PartitionReassignment
from barnabas.client.admin.storage import ActiveProducer, LogDirDescription
from barnabas.client.admin.topic_pages import TopicDescription
from barnabas.client.cluster import Cluster
from barnabas.client.connection import Connection
from barnabas.client.errors import AuthenticationFailed, ClientError
from barnabas.client.node_status import NodeStatus, clock_reading, clock_request, node_status
from barnabas.operations.cluster.state import all_topics, quorum_or_reason, releases, with_fenced
from barnabas.operations.doctor.findings import Finding
from barnabas.operations.doctor.security import look_at_security
from barnabas.operations.hanging import find_hanging
from barnabas.placement.nodes import Nodes
from barnabas.wire.addresses import format_address
from barnabas.wire.balancer import BalancerStatus
from barnabas.wire.errors import KafkaError
from barnabas.wire.lineage import LINEAGE_TOPIC
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import first_few

K = TypeVar("K")
V = TypeVar("V")

TIMEOUT_MS: Final = 5_000
#: The wait between the two searches for hanging transactions. Only those found twice are reported.
RECHECK_MS: Final = 1_000
SILENT: Final = f"no answer within {TIMEOUT_MS // 1000} s"
TRANSACTION_STATE: Final = "__transaction_state"
MIN_ISR: Final = "min.insync.replicas"


class ClockOffset(NamedTuple):
    """How far a broker's wall clock is ahead of this machine's, give or take `error_ms`."""

    ahead_ms: int
    error_ms: int


class ClusterFacts(NamedTuple):
    """Everything that the survey has found out about a cluster.

    `brokers` excludes the fenced brokers. `unreachable` maps each advertised address that failed to
    its error. `quorum` is a message if no controller responds, and None if the request is
    unsupported or not allowed.
    """

    cluster_id: str
    controller: int
    brokers: Sequence[BrokerDescription]
    unreachable: dict[str, str]
    topics: Sequence[TopicDescription]
    directories: Sequence[LogDirDescription]
    configs: dict[int, Sequence[ConfigEntry]]
    refused: Sequence[str]
    """The requests that failed, each as "subject: error"."""
    reached: str
    """The address at which the cluster first responded."""
    fenced: Sequence[BrokerDescription] = ()
    quorum: QuorumDescription | str | None = None
    security: Sequence[Finding] = ()
    statuses: Mapping[int, NodeStatus] = MappingProxyType({})
    """The status of each broker that reports one, including fenced brokers."""
    clocks: Mapping[int, ClockOffset] = MappingProxyType({})
    min_isr: Mapping[str, int] = MappingProxyType({})
    """The min.insync.replicas of each topic, unless the cluster has a single broker."""
    moves: Mapping[TopicPartition, PartitionReassignment] = MappingProxyType({})
    hanging: Sequence[ActiveProducer] = ()
    paused: Sequence[str] = ()
    """Restored topics whose retention or tiering stays off until `barnabas backup finish`."""
    balancer: BalancerStatus | None = None
    nodes: Nodes = Nodes()
    releases: Mapping[int, str | None] = MappingProxyType({})

    @property
    def assignments(self) -> Assignments:
        """The topics together with the moves."""
        return Assignments({each.name: each for each in self.topics}, self.moves)


class _Probe(NamedTuple):
    """The result of connecting to one broker. `problem` is empty if the broker responded."""

    problem: str = ""
    status: NodeStatus | None = None
    clock: ClockOffset | None = None


async def look_at_cluster(cluster: Cluster) -> ClusterFacts:
    """Survey the cluster. Raises `ClientError` or `KafkaError` if the first broker fails."""
    seed = await cluster.any_connection()
    brokers = (await with_fenced(Admin.over(cluster))).brokers
    results = await asyncio.gather(*(_probe(cluster, each) for each in brokers))
    probes = dict(zip(brokers, results, strict=True))
    # Prefer brokers that reach a controller, because the others may have outdated metadata.
    informed = [
        (broker.host, broker.port)
        for broker, probe in probes.items()
        if probe.status and probe.status.controller >= 0 and not broker.fenced
    ]
    config = replace(cluster.config, api_timeout_ms=TIMEOUT_MS)
    sources = [*informed, (seed.host, seed.port)]
    # The quorum request gets a separate connection. If there is no controller, it would block the
    # requests that follow it.
    async with Cluster(cluster.ports, sources, config) as source:
        quorum = await quorum_or_reason(Admin.over(source))
    async with Cluster(cluster.ports, sources, config) as source:
        return await _Survey(source, probes).run(format_address(seed.host, seed.port), quorum)


async def _probe(cluster: Cluster, broker: BrokerDescription) -> _Probe:
    ports = cluster.ports
    try:
        async with asyncio.timeout(TIMEOUT_MS / 1000):
            connection = await Connection.open(ports, cluster.config, broker.host, broker.port)
            try:
                status = await node_status(connection)
                before_ms = ports.clock.wall_ms()
                response = await connection.request(clock_request(), ApiVersionsResponse)
            except KafkaError:  # the broker is too old for this request
                return _Probe()
            finally:
                connection.close()
    except TimeoutError:
        return _Probe(SILENT)
    except AuthenticationFailed as error:
        return _Probe(f"the login fails: {error}")
    except ClientError as error:
        return _Probe(getattr(error.__cause__, "strerror", None) or str(error))
    if status is None:
        return _Probe()
    if status.node != broker.id:
        return _Probe(f"broker {status.node} answers there")
    if (reading := clock_reading(response)) is None:
        return _Probe("", status)
    wall_ms, _ = reading
    half_ms = abs(ports.clock.wall_ms() - before_ms) // 2
    return _Probe("", status, ClockOffset(wall_ms - before_ms - half_ms, half_ms))


async def _paused(admin: Admin) -> dict[str, dict[str, str]]:
    try:
        return await held_configs(admin)
    except AdminError as failure:
        # Drop the error's partial results, which the caller would take for topics whose retention
        # is paused. They are the results of an admin call inside `held_configs`.
        raise ClientError(str(failure)) from None


class _Survey:
    def __init__(self, cluster: Cluster, probes: Mapping[BrokerDescription, _Probe]) -> None:
        self._cluster = cluster
        self._admin = Admin.over(cluster)
        self._probes = probes
        self._refused: list[str] = []

    async def run(self, reached: str, quorum: QuorumDescription | str | None) -> ClusterFacts:
        admin, probes = self._admin, self._probes
        described, topics = await with_fenced(admin), await all_topics(admin)
        silent = {broker.id for broker, probe in probes.items() if probe.problem}
        brokers = [each for each in described.brokers if not each.fenced]
        answering = [each for each in brokers if each.id not in silent]
        ids = [each.id for each in answering]
        statuses = {broker.id: probe.status for broker, probe in probes.items() if probe.status}
        governed = not isinstance(quorum, str) and (
            not statuses or any(each.controller >= 0 for each in statuses.values())
        )
        configs, min_isr = await self._configs(ids), await self._min_isr(topics)
        moves: Mapping[TopicPartition, PartitionReassignment] = {}
        if governed:
            latest, moves, problem = await read_assignments(admin, topics, timeout_ms=TIMEOUT_MS)
            topics = list(latest.values())
            self._refused += [f"moves: {problem}"] if problem else []
        balancer = await balancer_status(self._cluster) if governed else None
        hanging = [] if silent & {each.id for each in brokers} else await self._hanging(topics)
        if governed and not silent and (hidden := await hidden_topics(self._cluster)) != []:
            named = f": {first_few(hidden)}" if hidden else ", if there are any"
            self._refused.append(f"the topics that this login may not describe{named}")
        restored = any(each.name == LINEAGE_TOPIC for each in topics)
        paused = await self._partly("restored topics", _paused(admin)) if restored else {}
        running = await releases(self._cluster, replace(described, brokers=tuple(answering)))
        # Request the log directories last. A broker with a hung disk blocks on this request, and
        # responds to nothing further on the connection.
        directories = await self._partly("log directories", admin.describe_log_dirs(ids))
        return ClusterFacts(
            described.cluster_id,
            described.controller,
            brokers,
            {format_address(b.host, b.port): p.problem for b, p in probes.items() if p.problem},
            topics,
            [each for some in directories.values() for each in some],
            configs,
            self._refused,
            reached,
            [each for each in described.brokers if each.fenced],
            quorum,
            await look_at_security(self._cluster, answering, configs),
            statuses,
            {broker.id: probe.clock for broker, probe in probes.items() if probe.clock},
            min_isr,
            moves,
            hanging,
            sorted(paused),
            balancer,
            Nodes(described.extra_brokers),
            running,
        )

    async def _partly(self, what: str, call: Awaitable[dict[K, V]]) -> dict[K, V]:
        """Return a call's successful results, and record its failures."""
        try:
            return await call
        except (AdminError, ClientError, KafkaError) as failure:
            self._refused.append(f"{what}: {failure}")
            return failure.results if isinstance(failure, AdminError) else {}

    async def _configs(self, brokers: Sequence[int]) -> dict[int, Sequence[ConfigEntry]]:
        resources = [ConfigResource(ResourceType.BROKER, str(each)) for each in brokers]
        call = self._admin.describe_configs(resources, include_synonyms=True)
        found = await self._partly("configs", call)
        return {int(each.name): list(found[each].values()) for each in resources if each in found}

    async def _min_isr(self, topics: Sequence[TopicDescription]) -> dict[str, int]:
        resources = [
            ConfigResource(ResourceType.TOPIC, topic.name)
            for topic in topics
            if len(self._probes) > 1 or any(len(each.replicas) > 1 for each in topic.partitions)
        ]
        found = await self._partly(MIN_ISR, self._admin.describe_configs(resources, [MIN_ISR]))
        return {each.name: int(entries[MIN_ISR].value or 1) for each, entries in found.items()}

    async def _hanging(self, topics: Sequence[TopicDescription]) -> list[ActiveProducer]:
        """Return the transactions that hang in two searches, `RECHECK_MS` apart.

        One search is not enough, because a transaction may end between the request to the
        partition's leader and the request to its coordinator.
        """
        states = [p for t in topics if t.name == TRANSACTION_STATE for p in t.partitions]
        if not states or any(each.leader < 0 for each in states):
            return []
        led = [(t.name, p.partition) for t in topics for p in t.partitions if p.leader >= 0]
        try:
            first = await find_hanging(self._admin, led, 1 << 63)
            if not first:
                return []
            await self._cluster.ports.clock.sleep(RECHECK_MS)
            again = await find_hanging(
                self._admin, {(p.topic, p.partition) for p in first}, 1 << 63
            )
        except (AdminError, ClientError, KafkaError) as failure:
            self._refused.append(f"open transactions: {failure}")
            return []
        return [each for each in again if each in first]

"""Administration of the cluster itself: brokers, quorum, features."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from barnabas import __version__
from barnabas.client.admin.base import Area, allowed, check, failure
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import CONTROL, Failure
from barnabas.client.admin.routes import broker, controller
from barnabas.client.errors import only
from barnabas.security.operations import Operation
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.add_raft_voter_request import AddRaftVoterRequest, Listener
from barnabas.wire.messages.add_raft_voter_response import AddRaftVoterResponse
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.messages.describe_cluster_request import DescribeClusterRequest
from barnabas.wire.messages.describe_cluster_response import DescribeClusterResponse
from barnabas.wire.messages.describe_quorum_request import (
    DescribeQuorumRequest,
    PartitionData,
    TopicData,
)
from barnabas.wire.messages.describe_quorum_response import DescribeQuorumResponse, ReplicaState
from barnabas.wire.messages.remove_raft_voter_request import RemoveRaftVoterRequest
from barnabas.wire.messages.remove_raft_voter_response import RemoveRaftVoterResponse
from barnabas.wire.messages.unregister_broker_request import UnregisterBrokerRequest
from barnabas.wire.messages.unregister_broker_response import UnregisterBrokerResponse
from barnabas.wire.messages.unregister_controller_request import UnregisterControllerRequest
from barnabas.wire.messages.unregister_controller_response import UnregisterControllerResponse
from barnabas.wire.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from barnabas.wire.messages.update_features_response import UpdateFeaturesResponse
from barnabas.wire.private_tags import NODES, encode_tag, find_tag

METADATA_TOPIC = "__cluster_metadata"
VOTER_CHANGE_MS = 20_000
"""The time that the controller gets to add a voter.

It is shorter than the time for which a broker waits for a request that it has forwarded.
"""


@dataclass(frozen=True, slots=True)
class BrokerDescription:
    """A broker and its address. A fenced broker serves no partitions until it has caught up."""

    id: int
    host: str
    port: int
    rack: str | None
    fenced: bool = False


@dataclass(frozen=True, slots=True)
class ClusterDescription:
    """The cluster's id, controller and brokers.

    `operations` are the caller's authorized operations, if they were requested.

    A Barnabas node may run several brokers. `extra_brokers` maps each one after the first to its
    node's id, whether it is fenced or not. `releases` maps each node's id to its release, or to None
    for Apache Kafka and releases up to 0.3.0. Both are empty if one of those responded.
    """

    cluster_id: str
    controller: int
    brokers: tuple[BrokerDescription, ...]
    operations: frozenset[Operation] | None = None
    extra_brokers: Mapping[int, int] = field(default_factory=dict, compare=False)
    releases: Mapping[int, str | None] = field(default_factory=dict, compare=False)


@dataclass(frozen=True, slots=True)
class QuorumReplica:
    """One replica of the metadata log. Times are ms since the epoch, or -1 if unknown.

    `role` is "leader", "follower" or "observer". `endpoints` holds (listener, host, port), and is
    empty if the node does not report them.
    """

    id: int
    directory_id: bytes
    role: str
    endpoints: tuple[tuple[str, str, int], ...]
    end_offset: int
    last_fetch_ms: int
    last_caught_up_ms: int


@dataclass(frozen=True, slots=True)
class QuorumDescription:
    """The metadata quorum as its leader sees it; the leader comes first among `replicas`."""

    leader: int
    epoch: int
    high_watermark: int
    replicas: tuple[QuorumReplica, ...]


@dataclass(frozen=True, slots=True)
class Feature:
    """A feature that a node supports from `low` to `high`, finalised at `level` (0: off)."""

    name: str
    low: int
    high: int
    level: int


@dataclass(frozen=True, slots=True)
class FeaturesDescription:
    """The features that a node supports, by name, with their finalized levels.

    `epoch` is the metadata offset of those levels, or -1 if unknown.
    """

    features: Mapping[str, Feature]
    epoch: int


class UpgradeType(IntEnum):
    """Whether a feature may be downgraded, and whether the downgrade may lose metadata."""

    UPGRADE = 1
    SAFE_DOWNGRADE = 2
    UNSAFE_DOWNGRADE = 3


@dataclass(frozen=True, slots=True)
class FeatureUpdate:
    """A feature's new level. 0 turns the feature off."""

    level: int
    upgrade_type: UpgradeType = UpgradeType.UPGRADE


class ClusterCalls(Area):
    """Calls about brokers, the metadata quorum and features."""

    async def describe_cluster(
        self,
        *,
        include_authorized_operations: bool = False,
        include_fenced_brokers: bool = False,
        timeout_ms: int | None = None,
    ) -> ClusterDescription:
        """Return the cluster's id, controller and brokers.

        Args:
            include_authorized_operations: Also report what the caller may do.
            include_fenced_brokers: Also list brokers that are registered but fenced.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: The broker refused.

        Example:
            brokers = (await admin.describe_cluster()).brokers
        """

        async def ask(attempt: Attempt) -> ClusterDescription:
            request = DescribeClusterRequest(
                include_authorized_operations, include_fenced_brokers=include_fenced_brokers
            )
            request.unknown_tags = encode_tag(NODES)
            answer = await attempt.ask(request, DescribeClusterResponse)
            check(answer.error_code, answer.error_message)
            brokers = sorted(answer.brokers, key=lambda each: each.broker_id)
            own = json.loads(find_tag(answer.unknown_tags, NODES) or b"{}")
            return ClusterDescription(
                answer.cluster_id,
                answer.controller_id,
                tuple(
                    BrokerDescription(b.broker_id, b.host, b.port, b.rack, b.is_fenced)
                    for b in brokers
                ),
                allowed(answer.cluster_authorized_operations),
                dict(own.get("nodes", ())),
                dict(own.get("releases", ())),
            )

        return await self._calls().one(ask, timeout_ms=timeout_ms)

    async def describe_metadata_quorum(self, *, timeout_ms: int | None = None) -> QuorumDescription:
        """Return the leader, epoch, high watermark and replicas of the metadata log.

        Args:
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: The controller refused.

        Example:
            leader = (await admin.describe_metadata_quorum()).leader
        """

        async def ask(attempt: Attempt) -> QuorumDescription:
            request = DescribeQuorumRequest([TopicData(METADATA_TOPIC, [PartitionData(0)])])
            answer = await attempt.ask(request, DescribeQuorumResponse)
            check(answer.error_code, answer.error_message)
            return _quorum(answer)

        retried = CONTROL | {ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.LEADER_NOT_AVAILABLE}
        return await self._calls().one(
            ask, route=controller, retried=retried, timeout_ms=timeout_ms
        )

    async def describe_features(
        self, *, node: int | None = None, timeout_ms: int | None = None
    ) -> FeaturesDescription:
        """Return the features that a node supports, with the cluster's finalized levels.

        Args:
            node: The id of the node to query. None picks any.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: The node is unknown or refused.

        Example:
            level = (await admin.describe_features()).features["metadata.version"].level
        """

        async def ask(attempt: Attempt) -> FeaturesDescription:
            request = ApiVersionsRequest("barnabas", __version__)
            answer = await attempt.ask(request, ApiVersionsResponse)
            check(answer.error_code)
            levels = {each.name: each.max_version_level for each in answer.finalized_features}
            found = [
                Feature(each.name, each.min_version, each.max_version, levels.get(each.name, 0))
                for each in sorted(answer.supported_features, key=lambda each: each.name)
            ]
            return FeaturesDescription(
                {each.name: each for each in found}, answer.finalized_features_epoch
            )

        return await self._calls().one(ask, route=broker(node), timeout_ms=timeout_ms)

    async def update_features(
        self,
        updates: Mapping[str, FeatureUpdate],
        *,
        validate_only: bool = False,
        timeout_ms: int | None = None,
    ) -> None:
        """Set the finalized levels of features, all or none.

        Args:
            updates: The new level, by feature name.
            validate_only: Check the request and change nothing.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: The update failed. Its `failures` are keyed by feature name. If the whole
                request failed, every feature has that error.

        Example:
            await admin.update_features({"group.version": FeatureUpdate(1)}, validate_only=True)
        """

        async def ask(attempt: Attempt, names: list[str]) -> dict[str, Failure | None]:
            keys = [
                FeatureUpdateKey(name, updates[name].level, upgrade_type=updates[name].upgrade_type)
                for name in names
            ]
            request = UpdateFeaturesRequest(attempt.timeout_ms, keys, validate_only)
            answer = await attempt.ask(request, UpdateFeaturesResponse)
            check(answer.error_code, answer.error_message)
            # Version 2 has no results per feature, so each starts as a success.
            found: dict[str, Failure | None] = dict.fromkeys(names)
            for each in answer.results:
                found[each.feature] = failure(each.error_code, each.error_message)
            return found

        await self._calls().each(updates, ask, route=controller, timeout_ms=timeout_ms)

    async def unregister_broker(self, broker_id: int, *, timeout_ms: int | None = None) -> None:
        """Remove the registration of a broker that is gone for good.

        Args:
            broker_id: The broker's id.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: For example BROKER_ID_NOT_REGISTERED.

        Example:
            await admin.unregister_broker(4)
        """

        async def ask(attempt: Attempt) -> None:
            request = UnregisterBrokerRequest(broker_id)
            answer = await attempt.ask(request, UnregisterBrokerResponse)
            check(answer.error_code, answer.error_message)

        retried = CONTROL | {ErrorCode.REQUEST_TIMED_OUT}
        await self._calls().one(ask, route=controller, retried=retried, timeout_ms=timeout_ms)

    async def unregister_controller(
        self, controller_id: int, *, timeout_ms: int | None = None
    ) -> None:
        """Remove the registration of a controller that is gone for good (Kafka 4.4 or later).

        A registered controller limits feature upgrades to the levels that it supports. Remove it
        from the voters first, with `remove_raft_voter`.

        Args:
            controller_id: The controller's node id.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: For example CONTROLLER_ID_NOT_REGISTERED.

        Example:
            await admin.unregister_controller(4)
        """

        async def ask(attempt: Attempt) -> None:
            request = UnregisterControllerRequest(controller_id)
            answer = await attempt.ask(request, UnregisterControllerResponse)
            check(answer.error_code, answer.error_message)

        await self._calls().one(ask, route=controller, retried=CONTROL, timeout_ms=timeout_ms)

    async def add_raft_voter(
        self,
        voter_id: int,
        directory_id: bytes,
        endpoints: Iterable[tuple[str, str, int]],
        *,
        cluster_id: str | None = None,
        timeout_ms: int | None = None,
    ) -> None:
        """Promote a controller that observes the metadata log to a voter (KIP-853).

        Args:
            voter_id: The controller's node id.
            directory_id: The 16-byte id of its metadata directory.
            endpoints: (listener, host, port) of each of its controller listeners.
            cluster_id: If given, the request fails on any other cluster.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: For example DUPLICATE_VOTER.

        Example:
            new = (await admin.describe_metadata_quorum()).replicas[-1]
            await admin.add_raft_voter(new.id, new.directory_id, [("CONTROLLER", "localhost", 9093)])
        """
        listeners = [Listener(*each) for each in endpoints]

        async def ask(attempt: Attempt) -> None:
            patience_ms = min(attempt.timeout_ms, VOTER_CHANGE_MS)
            request = AddRaftVoterRequest(
                cluster_id, patience_ms, voter_id, directory_id, listeners
            )
            answer = await attempt.ask(request, AddRaftVoterResponse)
            check(answer.error_code, answer.error_message)

        retried = CONTROL | {ErrorCode.NOT_LEADER_OR_FOLLOWER}
        await self._calls().one(ask, route=controller, retried=retried, timeout_ms=timeout_ms)

    async def remove_raft_voter(
        self,
        voter_id: int,
        directory_id: bytes,
        *,
        cluster_id: str | None = None,
        timeout_ms: int | None = None,
    ) -> None:
        """Remove a controller from the voters.

        Args:
            voter_id: The controller's node id.
            directory_id: The 16-byte id of its metadata directory.
            cluster_id: If given, the request fails on any other cluster.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: For example VOTER_NOT_FOUND.

        Example:
            old = (await admin.describe_metadata_quorum()).replicas[-1]
            await admin.remove_raft_voter(old.id, old.directory_id)
        """

        async def ask(attempt: Attempt) -> None:
            request = RemoveRaftVoterRequest(cluster_id, voter_id, directory_id)
            answer = await attempt.ask(request, RemoveRaftVoterResponse)
            check(answer.error_code, answer.error_message)

        retried = CONTROL | {ErrorCode.NOT_LEADER_OR_FOLLOWER}
        await self._calls().one(ask, route=controller, retried=retried, timeout_ms=timeout_ms)


def _quorum(answer: DescribeQuorumResponse) -> QuorumDescription:
    topic = only(answer.topics, "DescribeQuorum")
    partition = only(topic.partitions, "DescribeQuorum")
    check(partition.error_code, partition.error_message)
    endpoints = {
        node.node_id: tuple((e.name, e.host, e.port) for e in node.listeners)
        for node in answer.nodes
    }

    def replica(state: ReplicaState, role: str) -> QuorumReplica:
        return QuorumReplica(
            state.replica_id,
            state.replica_directory_id,
            "leader" if state.replica_id == partition.leader_id else role,
            endpoints.get(state.replica_id, ()),
            state.log_end_offset,
            state.last_fetch_timestamp,
            state.last_caught_up_timestamp,
        )

    replicas = [replica(state, "follower") for state in partition.current_voters]
    replicas += [replica(state, "observer") for state in partition.observers]
    replicas.sort(key=lambda each: (each.role != "leader", each.role == "observer", each.id))
    return QuorumDescription(
        partition.leader_id, partition.leader_epoch, partition.high_watermark, tuple(replicas)
    )

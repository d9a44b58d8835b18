"""Reads a cluster's health for `cluster describe` and `doctor`: partitions, brokers and quorum."""

import asyncio
import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import Assignments, read_assignments
from barnabas.client.admin.cluster import ClusterDescription, QuorumDescription, QuorumReplica
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.hidden import hidden_topics
from barnabas.client.admin.topic_pages import TopicDescription
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.operations.exits import Exit, Failure
from barnabas.wire.errors import ErrorCode, KafkaError, UnsupportedVersion
from barnabas.wire.messages.describe_cluster_request import DescribeClusterRequest
from barnabas.wire.messages.describe_cluster_response import DescribeClusterResponse
from barnabas.wire.private_tags import NODES, encode_tag, find_tag
from barnabas.wording import first_few

QUORUM_TIMEOUT_MS: Final = 5_000
RELEASES_TIMEOUT_MS: Final = 2_000
#: A voter that has not fetched for this long counts as unreachable. The value is longer than
#: Kafka's fetch timeout.
SILENT_MS: Final = 3_000


class PartitionState(NamedTuple):
    """The number of partitions, and the names of those that are offline or under-replicated."""

    total: int
    offline: list[str]
    under_replicated: list[str]


def partition_state(found: Assignments) -> PartitionState:
    """Count the partitions, and find those without a leader or with a replica out of sync."""
    partitions = found.partitions().items()
    return PartitionState(
        len(partitions),
        [f"{t}-{n}" for (t, n), each in partitions if each.leader < 0],
        [f"{t}-{n}" for (t, n), each in partitions if found.is_under_replicated(t, each)],
    )


def lag(quorum: QuorumDescription, replica: QuorumReplica) -> int:
    """The number of metadata records by which a replica is behind the leader."""
    return max(0, quorum.replicas[0].end_offset - max(replica.end_offset, 0))


def is_silent(quorum: QuorumDescription, replica: QuorumReplica) -> bool:
    """Whether a replica has not fetched from the leader recently."""
    now_ms = max(each.last_fetch_ms for each in quorum.replicas)
    return replica.role != "leader" and now_ms - replica.last_fetch_ms > SILENT_MS


async def with_fenced(admin: Admin) -> ClusterDescription:
    """Describe the cluster, including its fenced brokers if it can list them."""
    try:
        return await admin.describe_cluster(include_fenced_brokers=True)
    except UnsupportedVersion:
        return await admin.describe_cluster()


async def releases(cluster: Cluster, described: ClusterDescription) -> Mapping[int, str | None]:
    """The release of each node. It is empty if no running broker is recent enough to list them."""
    found = dict(described.releases)

    async def ask(broker: int) -> None:
        request = DescribeClusterRequest()
        request.unknown_tags = encode_tag(NODES)
        with suppress(ClientError, KafkaError, TimeoutError):
            async with asyncio.timeout(RELEASES_TIMEOUT_MS / 1000):
                response = await cluster.ask(request, DescribeClusterResponse, node=broker)
            if payload := find_tag(response.unknown_tags, NODES):
                found.update(json.loads(payload)["releases"])

    if not found and len(described.brokers) > 1:
        await cluster.refresh()
        await asyncio.gather(*(ask(each.id) for each in described.brokers if not each.fenced))
    return found


def mixed_releases(found: Mapping[int, str | None]) -> str:
    """Say which nodes run which release. The text is empty if all run the same."""
    nodes: dict[str, list[str]] = {}
    for node, release in sorted(found.items()):
        nodes.setdefault(release or "Apache Kafka or Barnabas up to 0.3", []).append(str(node))
    parts = [f"{release} on node {', '.join(some)}" for release, some in nodes.items()]
    return "; ".join(parts) if len(parts) > 1 else ""


async def all_topics(admin: Admin) -> list[TopicDescription]:
    """Describe all topics, including internal ones.

    Topics that cannot be described, such as those deleted in the meantime, are left out.
    """
    names = await admin.list_topics(list_internal=True)
    try:
        return list((await admin.describe_topics(names)).values())
    except AdminError as error:
        return list(error.results.values())


async def unseen_topics(cluster: Cluster) -> str:
    """A sentence on the topics that `all_topics` leaves out for this login, or "" if there are none."""
    hidden = await hidden_topics(cluster)
    if hidden is None:
        return "This login may not describe every topic, so some may be left out."
    return f"Left out, because this login may not describe them: {first_few(hidden)}." * bool(
        hidden
    )


async def all_assignments(admin: Admin) -> Assignments:
    """All topics and moves, as the input of a plan. Raises `ClientError` or `KafkaError`."""
    return await read_assignments(admin, await all_topics(admin), required=True)


async def required_quorum(admin: Admin) -> QuorumDescription:
    """Describe the metadata quorum. Raises `Failure` if the cluster has none."""
    try:
        return await admin.describe_metadata_quorum()
    except UnsupportedVersion:
        raise Failure(
            "This cluster does not offer a Raft quorum; a cluster on ZooKeeper has none.",
            Exit.FAILED,
            "See its controller with: barnabas cluster describe",
        ) from None


async def quorum_or_reason(admin: Admin) -> QuorumDescription | str | None:
    """Describe the metadata quorum without failing.

    Returns a sentence for the user if no controller responds. Returns None if the cluster does not
    support the request, or the user is not authorised.
    """
    try:
        return await admin.describe_metadata_quorum(timeout_ms=QUORUM_TIMEOUT_MS)
    except UnsupportedVersion:
        return None
    except (KafkaError, ClientError) as error:
        if getattr(error, "code", None) == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            return None
        return "No active controller answers."

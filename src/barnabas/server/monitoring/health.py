"""The readiness checks of a node, and the text in which `/readyz` reports them."""

from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from barnabas.placement.replicas import is_under_replicated

if TYPE_CHECKING:
    from barnabas.server.node import Node

#: How many committed metadata records a ready node may have left to apply. Some lag is normal,
#: because a node applies the records a limited number at a time.
MAX_METADATA_LAG = 10_000


class Stage(IntEnum):
    """The stage of a node's life cycle, with the numbers of Kafka's `BrokerState`."""

    STARTING = 1
    RUNNING = 3
    STOPPING = 7


class Check(NamedTuple):
    """The result of one health check. If `warns` is set, a check that passes is shown as WARN."""

    name: str
    ok: bool
    text: str
    warns: bool = False


def readiness(node: Node) -> list[Check]:
    """Run the readiness checks. The node is ready if all of them pass.

    A failed log directory is reported, but the node stays ready while another one works. Taking the
    node out of service would also stop the partitions that it can still serve.
    """
    checks = [
        Check("stage", node.stage is Stage.RUNNING, node.stage.name.lower()),
        *_registered(node),
        *_metadata(node),
        *_cluster(node),
        *_directories(node),
        *_broken_replicas(node),
    ]
    if node.failed is not None and node.failed.done():
        checks.append(Check("failure", False, node.failed.result()))
    return checks


def page(checks: list[Check]) -> bytes:
    """Format the checks as text, one per line."""
    return "".join(f"{_mark(check)} {check.name}: {check.text}\n" for check in checks).encode()


def _mark(check: Check) -> str:
    return "FAIL" if not check.ok else "WARN" if check.warns else "ok  "


def _registered(node: Node) -> list[Check]:
    if "broker" not in node.config.process_roles:
        return []
    metadata = node.metadata
    broker = None if metadata is None else metadata.image.cluster.brokers.get(node.config.node_id)
    is_extra = node.config.first_broker_id != node.config.node_id
    if broker is None and is_extra and node.stage is Stage.RUNNING:
        # The node stays ready, or it would hold back the rolling restart that removes this broker.
        text = "decommissioned; restart the node with fewer brokers"
        return [Check("registered", True, text, warns=True)]
    if broker is None or broker.epoch != node.broker_epoch:
        return [Check("registered", False, "the broker is not registered yet")]
    fenced = "fenced: it may not lead any partition" if broker.fenced else "unfenced"
    return [
        Check("registered", True, f"broker {broker.id}, epoch {broker.epoch}"),
        Check("fencing", not broker.fenced, fenced),
    ]


def _metadata(node: Node) -> list[Check]:
    metadata = node.metadata
    if metadata is None or metadata.leader_id < 0:
        return [Check("metadata", False, "no leader of the quorum is known")]
    behind = metadata.high_watermark - 1 - metadata.image.provenance.offset
    place = f"applied up to offset {metadata.image.provenance.offset}"
    if behind > MAX_METADATA_LAG:
        return [Check("metadata", False, f"{place}, {behind} records behind")]
    rest = f"{behind} records behind" if behind > 0 else "all that is committed"
    return [Check("metadata", True, f"{place}, {rest}")]


def _cluster(node: Node) -> list[Check]:
    """Report the state of the whole cluster, as checks that always pass.

    If they could fail, an orchestrator would take the healthy nodes out of service whenever another
    node failed.
    """
    metadata = node.metadata
    if metadata is None or len(metadata.image.cluster.brokers) < 2:
        return []
    partitions = [p for t in metadata.image.topics.by_id.values() for p in t.partitions.values()]
    offline = sum(each.leader < 0 for each in partitions)
    under = sum(is_under_replicated(each, each.isr) for each in partitions)
    behind = max(0, metadata.end_offset - metadata.high_watermark)
    quorum = f"{metadata.state}, leader {metadata.leader_id}, {behind} records not yet committed"
    text = f"{len(partitions)} in the cluster, {offline} offline, {under} under-replicated"
    return [Check("quorum", True, quorum), Check("partitions", True, text, bool(offline or under))]


def _broken_replicas(node: Node) -> list[Check]:
    """Warn of each replica that is offline for a broken invariant. The node serves the others."""
    broken = {} if node.manager is None else node.manager.replicas.broken
    return [
        Check("replica", True, f"{topic}-{index} is offline until a restart: {error}", warns=True)
        for (topic, index), error in broken.items()
    ]


def _directories(node: Node) -> list[Check]:
    directories = node.log_directories
    online = [home for home in directories if home.offline is None]
    checks = [
        Check("log directory", bool(online), f"{home.path} is offline: {home.offline}")
        for home in directories
        if home.offline is not None
    ]
    text = f"{len(online)} of {len(directories)} online"
    return [*checks, Check("log directories", bool(online), text)]

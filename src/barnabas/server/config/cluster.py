"""Builds node properties for clusters on one machine: `barnabas cluster up` and test clusters."""

from collections.abc import Mapping

from barnabas.server.config import own

REPLICAS = 3


def cluster_properties(
    node_id: int,
    host: str,
    port: int | None,
    voters: Mapping[int, tuple[str, int]],
    *,
    brokers: int,
    zookeeper: str | None = None,
) -> dict[str, str]:
    """Return the properties of one node of a static quorum, except for its directories.

    The node is a broker if it has a `port`, and a controller if it is in `voters`. Topics get three
    replicas, or one per broker if `brokers` is smaller. All but one of the replicas, and at least
    one, must be in sync.

    `zookeeper` is a value for `zookeeper.connect`. A cluster that uses it has no voters.
    """
    roles, listeners = [], []
    if port is not None:
        roles.append("broker")
        listeners.append(f"PLAINTEXT://{_address(host, port)}")
    if node_id in voters:
        roles.append("controller")
        listeners.append(f"CONTROLLER://{_address(*voters[node_id])}")
    replicas = min(brokers, REPLICAS)
    in_sync = max(1, replicas - 1)
    place = {
        "process.roles": ",".join(roles),
        "node.id": str(node_id),
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": ",".join(f"{n}@{_address(*at)}" for n, at in voters.items()),
    }
    if zookeeper is not None:
        place = {"broker.id": str(node_id), "zookeeper.connect": zookeeper}
    return {
        **place,
        "listeners": ",".join(listeners),
        "default.replication.factor": str(replicas),
        "min.insync.replicas": str(in_sync),
        "offsets.topic.replication.factor": str(replicas),
        "transaction.state.log.replication.factor": str(replicas),
        "transaction.state.log.min.isr": str(in_sync),
        "share.coordinator.state.topic.replication.factor": str(replicas),
        "share.coordinator.state.topic.min.isr": str(in_sync),
        own.AUTO_CREATE_WAIT_MS: "5000",
    }


def _address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

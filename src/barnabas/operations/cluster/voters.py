"""Adds and removes the voters of a dynamic quorum."""

from barnabas.client.admin.api import Admin
from barnabas.client.admin.cluster import QuorumDescription, QuorumReplica
from barnabas.client.cluster import Cluster
from barnabas.operations.cluster.state import required_quorum
from barnabas.operations.exits import Exit, Failure

PATIENCE_MS = 10_000
POLL_MS = 200
KRAFT_VERSION = "kraft.version"


def find_voter(quorum: QuorumDescription, node: int) -> QuorumReplica | None:
    """The node's entry in the quorum, or None if it is not a voter."""
    return next((r for r in quorum.replicas if r.id == node and r.role != "observer"), None)


async def need_dynamic(admin: Admin) -> None:
    """Raises `Failure` if the voters cannot be changed."""
    feature = (await admin.describe_features()).features.get(KRAFT_VERSION)
    if feature is None or feature.level < 1:
        raise Failure(
            "The voters of this cluster are fixed by its configuration.",
            hint=f"Make them changeable: barnabas cluster features upgrade {KRAFT_VERSION}=1",
        )


async def add_voter(cluster: Cluster, node: int, host: str, port: int) -> None:
    """Make a running controller a voter, once it has caught up. Raises `Failure`."""
    admin, clock = Admin.over(cluster), cluster.ports.clock
    await need_dynamic(admin)
    until_ms = clock.monotonic_ms() + PATIENCE_MS
    while True:
        quorum = await required_quorum(admin)
        if find_voter(quorum, node) is not None:
            raise Failure(
                f"Node {node} is a voter already.",
                hint=f"If its disk was replaced, run `barnabas cluster remove-controller {node}` "
                "first.",
            )
        observers = [each for each in quorum.replicas if each.id == node]
        if any(each.last_caught_up_ms >= 0 for each in observers):
            break
        if clock.monotonic_ms() > until_ms:
            raise Failure(
                f"Node {node} does not follow the metadata log.",
                Exit.NOT_FOUND,
                "Start it with this cluster's id and controller.quorum.bootstrap.servers.",
            )
        await clock.sleep(POLL_MS)
    newest = max(observers, key=lambda each: each.last_fetch_ms)
    listener = quorum.replicas[0].endpoints[0][0]
    await admin.add_raft_voter(node, newest.directory_id, [(listener, host, port)])


async def remove_voter(admin: Admin, node: int) -> None:
    """Remove a controller from the voters. Raises `Failure`."""
    await need_dynamic(admin)
    voter = find_voter(await required_quorum(admin), node)
    if voter is None:
        hint = "`barnabas cluster quorum` lists the voters."
        raise Failure(f"Node {node} is not a voter.", Exit.NOT_FOUND, hint)
    await admin.remove_raft_voter(node, voter.directory_id)

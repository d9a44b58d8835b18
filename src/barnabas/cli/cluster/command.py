"""`barnabas cluster`."""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

import click

from barnabas.cli.admin.connections import connections
from barnabas.cli.cluster.decommission import decommission, unregister
from barnabas.cli.cluster.empty_disk import empty_disk
from barnabas.cli.cluster.features import command as features
from barnabas.cli.cluster.rebalance import elect_leaders, rebalance
from barnabas.cli.cluster.verify import verify
from barnabas.cli.cluster.voters import add_controller, remove_controller
from barnabas.cli.common.options import bootstrap_option, examples, output_option
from barnabas.cli.common.output import emit, table
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.cli.log.dirs import size_text
from barnabas.cli.node.cluster_init import command as init
from barnabas.cli.node.cluster_up import command as up
from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import Assignments, read_assignments
from barnabas.client.admin.balancer import balancer_status
from barnabas.client.admin.cluster import ClusterDescription, QuorumDescription, QuorumReplica
from barnabas.client.cluster import Cluster
from barnabas.operations.cluster.state import (
    all_topics,
    is_silent,
    lag,
    mixed_releases,
    partition_state,
    quorum_or_reason,
    releases,
    required_quorum,
    with_fenced,
)
from barnabas.placement.nodes import Nodes
from barnabas.wire import uuids
from barnabas.wire.addresses import format_address
from barnabas.wire.balancer import BalancerStatus
from barnabas.wording import counted, first_few, joined


@click.group("cluster")
def command() -> None:
    """Start a local cluster; describe, verify, rebalance, grow and shrink any cluster."""


for each in (
    up,
    init,
    rebalance,
    decommission,
    empty_disk,
    unregister,
    verify,
    connections,
    elect_leaders,
    add_controller,
    remove_controller,
    features,
):
    command.add_command(each)


@command.command(
    epilog=examples("barnabas cluster describe", "barnabas cluster describe -b broker:9092 -o json")
)
@bootstrap_option
@output_option
def describe(bootstrap: str, output: str) -> None:
    """Print the cluster's id, brokers, unhealthy partitions, quorum, balancer and features."""

    async def work(cluster: Cluster) -> _Overview:
        admin = Admin.over(cluster)
        described = await admin.describe_features()
        return _Overview(
            members := await with_fenced(admin),
            {each.name: each.level for each in described.features.values() if each.level},
            await read_assignments(admin, await all_topics(admin)),
            quorum := await quorum_or_reason(admin),
            None if isinstance(quorum, str) else await balancer_status(cluster),
            await releases(cluster, members),
        )

    found = with_cluster(bootstrap, work)
    if output != "table":
        emit(_plain(found), output)
        return
    click.echo(f"Cluster id: {found.cluster.cluster_id}\n")
    partitions = found.assignments.partitions().values()
    replicas = Counter(broker for each in partitions for broker in each.replicas)
    leaders = Counter(each.leader for each in partitions)
    nodes = Nodes(found.cluster.extra_brokers)
    table(
        [
            "BROKER",
            *["NODE"] * bool(nodes),
            "ADDRESS",
            "RACK",
            "STATE",
            "REPLICAS",
            "LEADERS",
            "CONTROLLER",
        ],
        [
            (
                b.id,
                *[nodes.of(b.id)] * bool(nodes),
                format_address(b.host, b.port),
                b.rack,
                "fenced" if b.fenced else "up",
                replicas[b.id],
                leaders[b.id],
                "*" if b.id == found.controller else "",
            )
            for b in sorted(found.cluster.brokers, key=lambda b: nodes.of(b.id))
        ],
        right=["BROKER", "NODE", "REPLICAS", "LEADERS"],
    )
    state = partition_state(found.assignments)
    click.echo(f"\nPartitions:       {state.total}")
    for title, names in (
        ("Offline:", state.offline),
        ("Under-replicated:", state.under_replicated),
    ):
        click.echo(f"{title:17} {len(names)}{f' ({first_few(names)})' if names else ''}")
    if found.quorum is not None:
        click.echo(f"Quorum:           {_quorum_line(found.quorum)}")
    if mixed := mixed_releases(found.releases):
        click.echo(f"Releases:         {mixed}")
    if found.balancer is not None:
        _show_balancer(found.balancer)
    click.echo("")
    table(["FEATURE", "LEVEL"], sorted(found.features.items()), right=["LEVEL"])


def _show_balancer(status: BalancerStatus) -> None:
    click.echo(f"Balancer:         {status.summary}")
    if status.partitions_left:
        left = f"{counted(status.partitions_left, 'partition')}, {size_text(status.bytes_left)}"
        click.echo(f"Left to move:     {left}")
    for problem in status.problems:
        click.echo(f"Cannot mend:      {problem}")
    rows = [
        (
            f"{m.topic}-{m.partition}",
            joined(m.before),
            joined(m.after),
            size_text(m.copied),
            size_text(m.size),
            m.reason,
        )
        for m in status.moves
    ]
    if rows:
        click.echo("")
        table(["MOVING", "FROM", "TO", "COPIED", "SIZE", "WHY"], rows, right=["COPIED", "SIZE"])


class _Overview(NamedTuple):
    cluster: ClusterDescription
    features: dict[str, int]
    assignments: Assignments
    quorum: QuorumDescription | str | None
    balancer: BalancerStatus | None
    releases: Mapping[int, str | None]

    @property
    def controller(self) -> int:
        if isinstance(self.quorum, QuorumDescription):
            return self.quorum.leader
        return self.cluster.controller if self.quorum is None else -1


def _quorum_line(quorum: QuorumDescription | str) -> str:
    if isinstance(quorum, str):
        return f"{quorum} Start a majority of the controllers; the rest may be out of date."
    followers = [
        f"voter {each.id} {'unreachable, ' if is_silent(quorum, each) else ''}lag {lag(quorum, each)}"
        for each in quorum.replicas
        if each.role == "follower"
    ]
    return "; ".join([f"leader {quorum.leader}", *followers])


def _plain(found: _Overview) -> dict[str, object]:
    state, quorum = partition_state(found.assignments), found.quorum
    brokers, nodes = found.cluster.brokers, Nodes(found.cluster.extra_brokers)
    return {
        "cluster_id": found.cluster.cluster_id,
        "controller": found.controller,
        "brokers": [
            {"id": b.id, "host": b.host, "port": b.port, "rack": b.rack}
            for b in brokers
            if not b.fenced
        ],
        "fenced_brokers": [b.id for b in brokers if b.fenced],
        "nodes": [
            {
                "id": node,
                "brokers": [b.id for b in brokers if nodes.of(b.id) == node],
                "release": found.releases.get(node),
            }
            for node in sorted({*found.releases, *(nodes.of(b.id) for b in brokers)})
        ],
        "partitions": state.total,
        "offline_partitions": state.offline,
        "under_replicated_partitions": state.under_replicated,
        "quorum": _plain_quorum(quorum) if isinstance(quorum, QuorumDescription) else None,
        "balancer": found.balancer and found.balancer.plain(),
        "features": dict(sorted(found.features.items())),
    }


@command.command(
    epilog=examples("barnabas cluster quorum", "barnabas cluster quorum -b broker:9092 -o json")
)
@bootstrap_option
@output_option
def quorum(bootstrap: str, output: str) -> None:
    """Show the metadata quorum: its leader, epoch and high watermark, and each replica's lag."""
    found = with_admin(bootstrap, required_quorum)
    if output != "table":
        emit(_plain_quorum(found), output)
        return
    click.echo(f"Leader: {found.leader}   Epoch: {found.epoch}   High watermark: ", nl=False)
    click.echo(f"{found.high_watermark}\n")
    head = _end_of_leader(found)
    now = max(each.last_fetch_ms for each in found.replicas)
    table(
        ["NODE", "ROLE", "ENDPOINTS", "DIRECTORY", "END OFFSET", "LAG", "LAST FETCH", "CAUGHT UP"],
        [
            (
                each.id,
                each.role,
                " ".join(format_address(host, port) for _name, host, port in each.endpoints),
                _directory(each),
                each.end_offset,
                head - each.end_offset,
                _ago(each.last_fetch_ms, now),
                _ago(each.last_caught_up_ms, now),
            )
            for each in found.replicas
        ],
        right=["NODE", "END OFFSET", "LAG"],
    )


def _end_of_leader(found: QuorumDescription) -> int:
    return max((each.end_offset for each in found.replicas if each.role == "leader"), default=-1)


def _directory(replica: QuorumReplica) -> str | None:
    """The directory id as text; None for static voters, which have none."""
    known = replica.directory_id != uuids.ZERO
    return uuids.to_text(replica.directory_id) if known else None


def _ago(time_ms: int, now_ms: int) -> str:
    """Format the age of a timestamp. Both arguments are times by the quorum leader's clock."""
    return "never" if time_ms < 0 else f"{max(now_ms - time_ms, 0)} ms ago"


def _plain_quorum(found: QuorumDescription) -> dict[str, object]:
    head = _end_of_leader(found)
    return {
        "leader": found.leader,
        "epoch": found.epoch,
        "high_watermark": found.high_watermark,
        "replicas": [
            {
                "id": each.id,
                "role": each.role,
                "directory_id": _directory(each),
                "endpoints": [
                    {"listener": name, "host": host, "port": port}
                    for name, host, port in each.endpoints
                ],
                "log_end_offset": each.end_offset,
                "lag": head - each.end_offset,
                "last_fetch_ms": each.last_fetch_ms,
                "last_caught_up_ms": each.last_caught_up_ms,
            }
            for each in found.replicas
        ],
    }

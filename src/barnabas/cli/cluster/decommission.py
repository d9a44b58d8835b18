"""`barnabas cluster decommission` and `unregister`: remove a node from its cluster permanently."""

import click

from barnabas.cli.cluster.options import NODE_ID, max_moves_option, throttle_option
from barnabas.cli.common.options import bootstrap_option, examples
from barnabas.cli.common.output import note
from barnabas.cli.common.progress import TerminalProgress
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.client.cluster import Cluster
from barnabas.operations.cluster.decommission import (
    Decommission,
    force_unregister,
    unregister_unused,
)


@click.command(
    "decommission",
    epilog=examples(
        "barnabas cluster decommission 4",
        "barnabas cluster decommission 4 --throttle 50000000",
        "barnabas cluster decommission 4 --cancel",
        "barnabas cluster decommission 4 --keep-brokers 1   # before `start --brokers 1`",
    ),
)
@click.argument("node", type=NODE_ID)
@click.option(
    "--keep-brokers",
    "keep",
    type=click.IntRange(1),
    metavar="N",
    help="Keep the node and its first N brokers, and remove only its other brokers.",
)
@throttle_option
@max_moves_option
@click.option(
    "--cancel",
    is_flag=True,
    help="Cancel the moves off this node that are in progress, and let it take new replicas again.",
)
@bootstrap_option
def decommission(
    node: int, keep: int | None, throttle: int | None, max_moves: int, cancel: bool, bootstrap: str
) -> None:
    """Remove a node from the cluster permanently, whether it is running or not.

    The command stops new replicas from being placed on the node, moves its replicas to other
    brokers, removes it from the voters and unregisters it. If the cluster cannot do without the
    node, nothing is changed. Partitions stay available. After Ctrl-C, run the command again to
    continue.

    A node leaves with all its brokers. The id of one of its extra brokers removes only that broker.
    """

    async def work(cluster: Cluster) -> None:
        leaving = await Decommission.of(cluster, node, keep, TerminalProgress())
        if leaving is None:
            note(f"Node {node} has no further brokers: nothing to do.")
        elif cancel:
            await leaving.cancel()
        else:
            await leaving.run(await leaving.plan(), throttle, max_moves)

    with_cluster(bootstrap, work)


@click.command("unregister", epilog=examples("barnabas cluster unregister 3"))
@click.argument("broker", type=NODE_ID)
@click.option(
    "--force", is_flag=True, help="Unregister the broker even if it is running or holds replicas."
)
@bootstrap_option
def unregister(broker: int, force: bool, bootstrap: str) -> None:
    """Unregister a broker that is stopped and holds no replicas.

    To move its replicas away first, use `barnabas cluster decommission`. A running broker that is
    unregistered with --force serves nothing until its next start, which registers it again.
    """
    if force:
        with_cluster(bootstrap, lambda cluster: force_unregister(cluster, broker))
    else:
        with_admin(bootstrap, lambda admin: unregister_unused(admin, broker))
    note(f"broker {broker}: unregistered")

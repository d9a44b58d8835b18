"""`barnabas cluster empty-disk`."""

import click

from barnabas.cli.cluster.options import NODE_ID, max_moves_option, throttle_option
from barnabas.cli.common.options import bootstrap_option, examples
from barnabas.cli.common.output import note
from barnabas.cli.common.progress import TerminalProgress
from barnabas.cli.common.session import with_cluster
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.operations.cluster.empty_disk import Emptying
from barnabas.placement.nodes import Nodes


@click.command(
    "empty-disk",
    epilog=examples(
        "barnabas cluster empty-disk 3 /mnt/disk2",
        "barnabas cluster empty-disk 3 /mnt/disk2 --cancel",
    ),
)
@click.argument("broker", type=NODE_ID)
@click.argument("path")
@throttle_option
@max_moves_option
@click.option(
    "--cancel", is_flag=True, help="Cancel the moves, and let the directory take replicas again."
)
@bootstrap_option
def empty_disk(
    broker: int, path: str, throttle: int | None, max_moves: int, cancel: bool, bootstrap: str
) -> None:
    """Move all replicas out of a running broker's log directory, and keep new ones out.

    They go to the broker's other directories as far as they fit, and otherwise to other brokers.
    Partitions stay available. After Ctrl-C, run the command again to continue. --throttle limits
    only moves between brokers; for the others, set replica.alter.log.dirs.io.max.bytes.per.second.
    A node's id stands for all its brokers.
    """

    async def work(cluster: Cluster) -> None:
        nodes = Nodes((await Admin.over(cluster).describe_cluster()).extra_brokers)
        disk = path.rstrip("/") or path
        for emptying in Emptying.of_disk(cluster, nodes, broker, disk, TerminalProgress()):
            await (emptying.cancel() if cancel else emptying.run(throttle, max_moves))
        if cancel:
            return
        note(
            f"{disk} of broker {broker} holds no replicas and gets no new ones. If it "
            "has the folder __cluster_metadata-0, the node still needs that."
        )
        if broker in nodes:
            note(f"To empty the whole disk, name node {nodes.of(broker)} and its log directory.")

    with_cluster(bootstrap, work)

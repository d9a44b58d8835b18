"""`barnabas cluster up`."""

import sys
from collections.abc import Sequence
from pathlib import Path

import click

from barnabas import __version__
from barnabas.cli.common.options import examples, parse_pairs
from barnabas.cli.common.output import note, relay
from barnabas.cli.node.companion_options import companion_options, companions
from barnabas.cli.node.start import program_name
from barnabas.host import run
from barnabas.host.system.shell import kill_command, set_variable
from barnabas.launch.local_cluster import (
    MAX_PORT,
    LocalCluster,
    LocalNode,
    prepare_nodes,
    secure_nodes,
)
from barnabas.launch.secure import ADMIN_FILE, is_secured
from barnabas.operations.addresses import DEFAULT_PORT
from barnabas.operations.exits import Exit, Failure
from barnabas.wording import counted


@click.command(
    "up",
    epilog=examples(
        "barnabas cluster up --nodes 3",
        "barnabas cluster up --nodes 4   # later, on the same data: one more broker",
        "barnabas cluster up --data /tmp/cluster --port 19092 --override num.partitions=6",
        "barnabas cluster up --zookeeper localhost:2181/kafka",
    ),
)
@click.option(
    "--nodes",
    type=click.IntRange(1, 32),
    help="The number of nodes. Default: as many as --data already has, else three.",
)
@click.option(
    "--data",
    type=click.Path(file_okay=False),
    default="./cluster-data",
    show_default=True,
    help="The cluster's folder. It holds node-1, node-2, ... with each node's "
    "server.properties and data.",
)
@click.option(
    "--port",
    type=click.IntRange(0, MAX_PORT),
    help=f"The first broker's port. Each node takes two consecutive ports. "
    f"Default: {DEFAULT_PORT}. 0 takes any free ports.",
)
@click.option(
    "--metrics-port",
    type=click.IntRange(1, MAX_PORT - 32),
    help="Serve /metrics and /readyz of node 1 on this port, of node 2 on the next, and so on.",
)
@click.option(
    "--override",
    "overrides",
    multiple=True,
    metavar="KEY=VALUE",
    help="Set a config on every node. Repeatable.",
)
@click.option(
    "--secure",
    is_flag=True,
    help="Turn on TLS, logins and ACLs. Creates a CA and an admin user in --data. Later runs "
    "stay secured without this flag.",
)
@click.option(
    "--zookeeper",
    metavar="HOST:PORT[/CHROOT]",
    help="Run on this ZooKeeper instead of Raft. Needs the extra `zookeeper`.",
)
@companion_options
def command(
    nodes: int | None,
    data: str,
    port: int | None,
    metrics_port: int | None,
    overrides: tuple[str, ...],
    secure: bool,
    zookeeper: str | None,
) -> None:
    """Start a cluster on this machine, one process for each node.

    The first three nodes are controllers as well as brokers. Topics get three replicas, of which
    two must be in sync. The cluster keeps running when a node is killed, and Ctrl-C stops all
    nodes. If you run the command again with the same --data, the cluster keeps its data and its
    ports.
    """
    given = parse_pairs(overrides, "--override")
    try:
        root = Path(data).absolute()
        cluster = prepare_nodes(root, nodes, port, given, zookeeper)
        if secure or is_secured(root):
            cluster = secure_nodes(cluster, root, given)
    except OSError as error:
        raise Failure(
            f"Cannot use {error.filename}: {error.strerror}.", Exit.CANNOT_START
        ) from None

    def announce(pids: dict[int, int]) -> None:
        click.echo(_screen(cluster, pids))

    run(LocalCluster(cluster, given, metrics_port, companions(relay), announce, _report_end).run)


def _report_end(node: LocalNode, code: int) -> None:
    how = f"by signal {-code}" if code < 0 else f"with exit code {code}"
    note(f"node {node.config.node_id} has ended {how}. To start it again, in another terminal:")
    note(f"  {program_name(sys.argv[0])} start --config {node.file}")


def _screen(cluster: Sequence[LocalNode], pids: dict[int, int]) -> str:
    bootstrap = ",".join(node.address for node in cluster)
    first, program = cluster[0], program_name(sys.argv[0])
    root = first.file.parent.parent
    login = (
        f"\n  {set_variable('BARNABAS_COMMAND_CONFIG', root / ADMIN_FILE)}"
        if is_secured(root)
        else ""
    )
    rows = "\n".join(
        f"  node {node.config.node_id}  {node.address}  "
        f"pid {pids[node.config.node_id]}  "
        f"{','.join(sorted(node.config.process_roles))}"
        for node in cluster
    )
    return f"""\
{click.style(f"Barnabas {__version__}", bold=True)}: {counted(len(cluster), "node")}
{rows}
  data    {root}

Bootstrap servers: {click.style(bootstrap, bold=True)}

Next:{login}
  {program} topics create demo --partitions 6 -b {bootstrap}
  {kill_command(pids[1])}
  {program} cluster describe -b {bootstrap}

Ctrl-C stops all nodes."""

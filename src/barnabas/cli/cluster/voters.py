"""`barnabas cluster add-controller` and `remove-controller`: the voters of a dynamic quorum."""

import click

from barnabas.cli.cluster.options import NODE_ID
from barnabas.cli.common.options import bootstrap_option, examples
from barnabas.cli.common.output import note
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.operations.addresses import parse_address
from barnabas.operations.cluster.voters import add_voter, remove_voter


@click.command("add-controller", epilog=examples("barnabas cluster add-controller 2 host2:9093"))
@click.argument("node", type=NODE_ID)
@click.argument("address", metavar="HOST:PORT")
@bootstrap_option
def add_controller(node: int, address: str, bootstrap: str) -> None:
    """Make a running controller a voter.

    HOST:PORT is the address of its controller listener. Before you run this, format the controller
    with `barnabas format --no-initial-controllers` and start it.
    """
    host, port = parse_address(address)
    with_cluster(bootstrap, lambda cluster: add_voter(cluster, node, host, port))
    note(f"node {node}: a voter now")


@click.command("remove-controller", epilog=examples("barnabas cluster remove-controller 3"))
@click.argument("node", type=NODE_ID)
@bootstrap_option
def remove_controller(node: int, bootstrap: str) -> None:
    """Remove a controller from the voters.

    If the controller is running, stop it only after this command has finished.
    """
    with_admin(bootstrap, lambda admin: remove_voter(admin, node))
    note(f"node {node}: no longer a voter")

"""`barnabas random-uuid`."""

import click

from barnabas.cli.common.options import examples
from barnabas.host.random_ import HostRandom
from barnabas.server.storage.directories import new_id
from barnabas.wire import uuids


@click.command(
    "random-uuid",
    epilog=examples(
        "barnabas format --standalone -t $(barnabas random-uuid)", "barnabas random-uuid"
    ),
)
def command() -> None:
    """Print a new random id, for use as a cluster id or a directory id."""
    click.echo(uuids.to_text(new_id(HostRandom().bytes)))

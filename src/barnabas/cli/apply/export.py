"""`barnabas export`."""

import click

from barnabas.cli.common.options import bootstrap_option, examples
from barnabas.cli.common.output import note
from barnabas.cli.common.session import with_cluster
from barnabas.operations.apply.export import export
from barnabas.operations.apply.spec import SECTIONS


@click.command(
    "export", epilog=examples("barnabas export > cluster.yaml", "barnabas export --only topics")
)
@click.option(
    "--only", multiple=True, type=click.Choice(SECTIONS), help="Only this section. Repeatable."
)
@bootstrap_option
def command(only: tuple[str, ...], bootstrap: str) -> None:
    """Print a cluster's topics, configs, users, ACLs and quotas as a file for `barnabas apply`.

    Passwords and secret configs can't be read, so add them before you apply it to another cluster.
    """

    def warn(text: str) -> None:
        note(f"warning: {text}")

    click.echo(with_cluster(bootstrap, lambda each: export(each, only or SECTIONS, warn)), nl=False)

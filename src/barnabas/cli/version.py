"""`barnabas version`."""

import platform

import click

from barnabas import __version__
from barnabas.cli.common.options import examples, output_option
from barnabas.cli.common.output import emit
from barnabas.launch.compiling.form import describe, why_plain


@click.command(
    "version", epilog=examples("barnabas version", "barnabas version -o json | jq -r .version")
)
@output_option
def command(output: str) -> None:
    """Print the versions of Barnabas, its Kafka protocol and Python.

    The output also says whether the kernels, which process record batches, are compiled.
    """
    facts = {
        "version": __version__,
        "kafka": "4.4",
        "python": platform.python_version(),
        "platform": platform.platform(),
        "kernels": "plain" if why_plain() else "compiled",
    }
    if output == "table":
        click.echo(f"barnabas {__version__} (speaks Kafka 4.4, Python {facts['python']})")
        click.echo(f"kernels: {describe(why_plain())}")
    else:
        emit(facts, output)

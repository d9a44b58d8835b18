"""`barnabas dev`. `launch/dev/` does the work."""

import asyncio
import os
import sys
from io import TextIOWrapper
from pathlib import Path
from typing import Final

import click

from barnabas.cli.common.options import Command, examples
from barnabas.cli.node.companion_options import CONNECT, CONSOLE, GATEWAY, REGISTRY
from barnabas.operations.addresses import DEFAULT_PORT
from barnabas.operations.exits import Exit, Failure

_SERVICES: Final = (CONSOLE, REGISTRY, GATEWAY, CONNECT)
_COLORS: Final = ("cyan", "green", "magenta", "yellow", "blue")
_SAMPLE: Final = """\
Write one, or name it with `barnabas dev FILE`. This is enough:

topics:
  orders: {partitions: 3}
programs:
  worker: python worker.py"""


def _port_options(command: Command) -> Command:
    for each in reversed(_SERVICES):
        text = (
            f"The {each.title}'s port. Default: {each.default_port}, or a free one if it is taken."
        )
        port = click.IntRange(0, 65_535)
        command = click.option(f"--{each.name}-port", each.name, type=port, help=text)(command)
    return command


@click.command(
    "dev",
    epilog=examples(
        "barnabas dev",
        "barnabas dev shop/barnabas.yaml",
        "barnabas dev --port 0   # free ports",
        "barnabas dev --secure --fresh",
    ),
)
@click.argument("file", required=False, type=click.Path(dir_okay=False, path_type=Path))
@click.option(
    "--data",
    type=click.Path(file_okay=False, path_type=Path),
    help="Where the data is kept. Default: .barnabas, beside FILE.",
)
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    default=DEFAULT_PORT,
    show_default=True,
    help="The node's port. 0 takes free ports for everything.",
)
@_port_options
@click.option("-y", "--yes", is_flag=True, help="Confirm changes of FILE that delete records.")
@click.option("--secure", is_flag=True, help="Give each program only the rights that FILE lists.")
@click.option("--fresh", is_flag=True, help="First delete the topics and state of earlier runs.")
@click.option(
    "--reset-streams",
    is_flag=True,
    help="Reset a Streams application whose state does not fit its code. It starts over.",
)
def command(
    file: Path | None,
    data: Path | None,
    port: int,
    yes: bool,
    secure: bool,
    fresh: bool,
    reset_streams: bool,
    **chosen: int | None,
) -> None:
    """Run a node and a whole application on a laptop, in one terminal.

    FILE (barnabas.yaml or .yml) is the file of `barnabas apply`, with connectors and programs:

    \b
      topics:
        totals: {partitions: 3}
      queues:
        orders: {group: invoices}
      connectors:
        to-file: {connector.class: FileStreamSink, topics: totals, file: totals.txt}
      programs:
        api: uvicorn service:app
        worker: {command: python worker.py, env: {DEBUG: 1}, watch: [templates]}

    The console, the schema registry and the gateway start too, if they are installed. Programs run
    in FILE's folder, with the variables of .env, and with BARNABAS_CLIENT_CONFIG for the node. Each
    restarts when you save its source. Ctrl-C stops everything, and the data stays.
    """
    from barnabas.host import run
    from barnabas.launch.dev.data import DATA
    from barnabas.launch.dev.session import Options, Session
    from barnabas.operations.apply.application import OWN_LABELS
    from barnabas.operations.apply.variables import default_file

    file = file or default_file()
    if not file.exists():
        raise Failure(f"There is no {file}.", Exit.USAGE, _SAMPLE)
    data = (data or file.parent / DATA).resolve()
    os.chdir(file.parent)
    ports, notes = _ports(port, chosen)
    if isinstance(sys.stdout, TextIOWrapper):  # A program may print what the terminal can't show.
        sys.stdout.reconfigure(errors="replace")
    options = Options(file.name, data, ports, yes, secure, fresh, reset_streams)
    labels: dict[str, str] = {}

    async def main(stop: asyncio.Event) -> None:
        def show(label: str, line: str) -> None:
            width = max(map(len, (*OWN_LABELS, *session.application.programs)))
            color = None if label == "dev" else labels.setdefault(label, _COLORS[len(labels) % 5])
            try:
                click.echo(f"{click.style(f'{label:{width}} |', fg=color, bold=True)} {line}")
            except OSError:  # Nobody reads the output any longer.
                stop.set()

        session = Session(options, show)
        for text in notes:
            show("dev", text)
        await session.run(stop)

    run(main)


def _ports(node: int, chosen: dict[str, int | None]) -> tuple[dict[str, int], list[str]]:
    """The ports of the node and of the installed services, and notes about the others."""
    from barnabas.extras import MISSING, install_hint
    from barnabas.host.subprocesses.children import free_ports
    from barnabas.host.system.preflight import cannot_listen

    # Programs without an address connect to the default port, so another node there is an error.
    if node and (reason := cannot_listen("localhost", node)):
        hint = "Stop the node or the `barnabas dev` that runs there, or choose another --port."
        raise Failure(f"The node can't listen on port {node}: {reason}.", Exit.CANNOT_START, hint)
    ports, missing = {"node": node}, []
    for each, free in zip(_SERVICES, free_ports(len(_SERVICES)), strict=True):
        if not each.is_installed():
            missing += [each] * (each is not CONNECT)
        elif (port := chosen[each.name]) is not None:
            ports[each.name] = port or free
        else:
            is_usable = node and not cannot_listen("localhost", each.default_port)
            ports[each.name] = each.default_port if is_usable else free
    os.environ[MISSING] = " ".join(each.name for each in missing)
    titles = ", ".join(f"the {each.title}" for each in missing)
    return ports, [f"Not installed: {titles}. To get all: {install_hint()}"] if missing else []

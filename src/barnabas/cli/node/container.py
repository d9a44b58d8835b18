"""`barnabas container`: the image's entry point, health check and start scripts."""

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import click

from barnabas.cli.common.options import examples
from barnabas.container.entry import (
    NO_NODE,
    STARTING,
    exec_program,
    install_scripts,
    record_state,
    recorded_state,
)
from barnabas.operations.exits import Exit, Failure

_LOG_OPTION: Final = re.compile(
    r"--log-(format(?=.(?:human|json)\b)|level(?=.(?:debug|info|warning|error)\b))[= ](\w+)"
)
_PASS_ON: Final = {"ignore_unknown_options": True, "allow_interspersed_args": False}


@click.group("container", epilog=examples("barnabas container run -- --registry --console"))
def command() -> None:
    """Commands that the container image runs in place of the start scripts of Kafka's images."""


@command.command(
    "run",
    context_settings=_PASS_ON,
    epilog=examples("barnabas container run -- --console", "barnabas container run -- sh -c date"),
)
@click.argument("words", nargs=-1, type=click.UNPROCESSED)
def run(words: tuple[str, ...]) -> None:
    """Run the image's entry point.

    Without WORDS, the variables decide whether a node, a schema registry, a Connect worker or a
    gateway runs. BARNABAS_ROLE=node, registry, connect or gateway overrides that. If WORDS begins
    with an option, it is passed to `barnabas start --env`. Otherwise WORDS is a program to run,
    with its arguments.
    """
    if not words or words[0].startswith("-"):
        text = " ".join(words)
        has_node_options = bool(_LOG_OPTION.sub("", text).strip())
        with _without_credentials():
            if has_node_options or not _run_companion(dict(_LOG_OPTION.findall(text))):
                _start(*words)
        return
    exec_program(words)


@command.command(
    "serve",
    context_settings=_PASS_ON,
    epilog=examples("barnabas container serve server.properties --override num.partitions=6"),
)
@click.argument("file")
@click.argument("options", nargs=-1, type=click.UNPROCESSED)
@click.pass_context
def serve(context: click.Context, file: str, options: tuple[str, ...]) -> None:
    """Start a node from FILE and KAFKA_OPTS, as kafka-server-start.sh does."""
    from barnabas.cli.node.start import FILE_ONLY
    from barnabas.container.images.confluent import CONFIG_FILE

    if file == "-daemon":
        raise Failure("-daemon is not supported.", Exit.USAGE, "End the command with & instead.")
    context.meta[FILE_ONLY] = True
    with _without_credentials():
        # All of Confluent's images start through the same scripts, which write this file for a node.
        if file != CONFIG_FILE or os.path.exists(file) or not _run_companion({}):
            _start("--config", file, *options)


@contextmanager
def _without_credentials() -> Iterator[None]:
    try:
        yield
    except Failure as error:
        from barnabas.container.images.variables import without_credentials

        raise Failure(without_credentials(error.message), error.code, error.hint) from None


def _run_companion(log_options: dict[str, str]) -> bool:
    """Run the service until it stops. Returns False if the service is a node."""
    from barnabas.container.images.roles import GATEWAY, NODE, REGISTRY
    from barnabas.container.start import this_role
    from barnabas.launch import logs

    logging = log_options.get("format", "human"), log_options.get("level", "info")
    logs.set_up(*logging)
    if (role := this_role()) == NODE:
        return False
    record_state(STARTING)
    from barnabas.cli.node.container_companion import run_gateway, run_registry, run_worker
    from barnabas.container.images.companions import read_companion
    from barnabas.container.images.variables import settings_in
    from barnabas.container.start import ThisContainer, log_report

    companion = read_companion(role, settings_in(os.environ), ThisContainer())
    log_report(companion.ignored, companion.warnings)
    record_state(companion.health_url)
    if role == REGISTRY:
        run_registry(companion)
    elif role == GATEWAY:
        run_gateway(companion)
    else:
        run_worker(companion, *logging)
    return True


def _start(*options: str) -> None:
    from barnabas.cli.node.start import command as start

    root = click.get_current_context().find_root()
    with start.make_context("start", ["--env", *options], parent=root) as context:
        start.invoke(context)


@command.command("configure", epilog=examples("barnabas container configure server.properties"))
@click.argument("file")
def configure(file: str) -> None:
    """Write the node's properties, as the environment variables define them, to FILE.

    A FILE that barnabas did not write, such as a mounted one, is left unchanged. For a registry
    or a worker, nothing is written.
    """
    from barnabas.container.images.roles import NODE
    from barnabas.container.start import run_hooks, this_role, this_service, write_properties
    from barnabas.launch import logs

    logs.set_up("human", "warning")
    if this_role() != NODE:
        return
    service = this_service(None)
    run_hooks(service)
    try:
        write_properties(file, service.properties)
    except OSError as error:
        raise Failure(f"Cannot write {file}: {error.strerror}.") from None


@command.command("health", epilog=examples("barnabas container health"))
@click.pass_context
def health(context: click.Context) -> None:
    """Check whether this container's server is ready. Without one, it passes."""
    from barnabas.cli.node.health import command as ask

    state = recorded_state()
    if "://" in state:
        from barnabas.container.companion import check_health

        check_health(state)
        click.echo(f"{state} responds.")
        return
    if state == NO_NODE:
        click.echo("This container has no server to wait for or to probe.")
        return
    with ask.make_context("health", ["--address", state], parent=context) as inner:
        ask.invoke(inner)


@command.command("install", epilog=examples("barnabas container install /tmp/root"))
@click.argument("root", type=click.Path(file_okay=False, path_type=Path))
def install(root: Path) -> None:
    """Create the folders and start scripts of Kafka's images below ROOT.

    Use it while building an image.
    """
    install_scripts(root)

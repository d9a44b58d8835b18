"""Runs the command of the registry, the gateway or a Connect worker with the settings of a container."""

from typing import TYPE_CHECKING

import click

from barnabas.cli.common.options import given_settings
from barnabas.container.companion import await_cluster
from barnabas.operations.exits import Exit, Failure

if TYPE_CHECKING:
    from barnabas.container.images.companions import Companion


def run_registry(registry: Companion) -> None:
    """Serve until a signal arrives. Raises `Failure`."""
    from barnabas.cli.registry import start

    _run(start, registry, "SCHEMA_REGISTRY_*", f"--wait={registry.wait_s}")


def run_gateway(gateway: Companion) -> None:
    """Serve until a signal arrives. Raises `Failure`."""
    from barnabas.cli.gateway import command

    _run(command, gateway, "KAFKA_REST_*")


def _run(command: click.Command, server: Companion, variables: str, *more: str) -> None:
    if bootstrap := await_cluster(server):
        options = [f"--bootstrap={bootstrap}", *more, *server.options]
        given_settings().file.update(server.settings)
        try:
            context = command.make_context(command.name, options, click.get_current_context())
        except click.BadParameter as error:
            hint = f"Correct the {variables} variable that has this value."
            raise Failure(error.message, Exit.CANNOT_START, hint) from None
        with context:
            command.invoke(context)


def run_worker(worker: Companion, log_format: str, log_level: str) -> None:
    """Serve until a signal arrives. Raises `Failure`."""
    from barnabas.cli.connect.files import WorkerPlan
    from barnabas.cli.connect.worker import Options, serve

    # Only the worker can resolve a config provider's placeholder.
    if "${" in worker.bootstrap or await_cluster(worker):
        serve([WorkerPlan(worker.settings, [])], [], Options(True, log_format, log_level))

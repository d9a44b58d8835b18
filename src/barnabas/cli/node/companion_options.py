"""The options of `start` and `cluster up` that also run the console, the registry and the gateway."""

from collections.abc import Callable, Sequence
from importlib.util import find_spec
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from barnabas.cli.common.options import Command
from barnabas.operations.exits import Exit, Failure
from barnabas.registry.extra import LIBRARIES

if TYPE_CHECKING:
    from barnabas.launch.companions import Companions

_WEB: Final = ("httptools", "starlette", "uvicorn")


class Service(NamedTuple):
    """A server that can run beside a node. `name` is also that of its option and its extra."""

    name: str
    title: str
    default_port: int
    libraries: Sequence[str]

    def is_installed(self) -> bool:
        """Whether its libraries are installed."""
        try:
            return all(map(find_spec, self.libraries))
        except ModuleNotFoundError:
            return False

    def require_extra(self) -> None:
        """Raises `Failure` unless its libraries are installed."""
        if not self.is_installed():
            from barnabas.extras import install_hint

            raise Failure(
                f"The {self.title} is not installed.", Exit.USAGE, install_hint(self.name)
            )

    def options(self, command: Command) -> Command:
        """Add the options --NAME and --NAME-port to a command.

        They are not passed to the command as arguments. It gets the port from `companions`.
        """
        key = f"barnabas.{self.name}"

        def keep(context: click.Context, _option: click.Parameter, value: int | None) -> None:
            if value is not None and value is not False:
                self.require_extra()
                if value is not True or key not in context.meta:
                    context.meta[key] = self.default_port if value is True else value

        command = click.option(
            f"--{self.name}-port",
            type=click.IntRange(0, 65_535),
            expose_value=False,
            callback=keep,
            help=f"Serve the {self.title} on this port. 0 takes any free port.",
        )(command)
        return click.option(
            f"--{self.name}",
            is_flag=True,
            expose_value=False,
            callback=keep,
            help=f"Also serve the {self.title}, on http://localhost:{self.default_port}.",
        )(command)


CONSOLE: Final = Service("console", "console", 8080, _WEB)
REGISTRY: Final = Service("registry", "schema registry", 8081, LIBRARIES)
GATEWAY: Final = Service("gateway", "gateway", 8082, (*_WEB, "opentelemetry.proto", "google.rpc"))
CONNECT: Final = Service("connect", "Connect worker", 8083, _WEB)


def companion_options(command: Command) -> Command:
    """A decorator that adds the options of all three."""
    return CONSOLE.options(REGISTRY.options(GATEWAY.options(command)))


def companions(relay: Callable[[str], None]) -> Companions:
    """The servers that the running command's options ask for."""
    from barnabas.launch.companions import Companions

    chosen = click.get_current_context().meta
    registry, console, gateway = (
        chosen.get(f"barnabas.{e.name}") for e in (REGISTRY, CONSOLE, GATEWAY)
    )
    return Companions(registry, console, relay, gateway_port=gateway)

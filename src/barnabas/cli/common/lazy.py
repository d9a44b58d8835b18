"""A click group that imports a command only when it runs, to keep startup fast."""

from importlib import import_module
from typing import Any, cast

import click


class PipeClosed(Exception):
    """The reader of stdout has closed the pipe."""


class Interrupted(Exception):
    """The user has pressed Ctrl-C."""


class LazyGroup(click.Group):
    """A group whose commands are imported on demand.

    `lazy` maps each command's name to its module and its one-line help. The module must define the
    command as `command`.
    """

    def __init__(self, *args: Any, lazy: dict[str, tuple[str, str]], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._lazy = lazy

    def list_commands(self, ctx: click.Context) -> list[str]:
        """The names of all commands, in the order in which they were given."""
        return [*self._lazy, *super().list_commands(ctx)]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command with this name, importing its module if necessary."""
        found = self._lazy.get(cmd_name)
        if found is None:
            return super().get_command(ctx, cmd_name)
        return cast(click.Command, import_module(found[0]).command)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command, raising `PipeClosed` for a broken pipe and `Interrupted` for Ctrl-C.

        Otherwise click would treat a broken pipe as an ordinary failure, and print a line after
        Ctrl-C.
        """
        try:
            return super().invoke(ctx)
        except OSError as error:
            from barnabas.host.system.stdio import is_closed_pipe

            if is_closed_pipe(error):
                raise PipeClosed from None
            raise
        except KeyboardInterrupt:
            raise Interrupted from None

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        """List the commands in the help without importing them."""
        rows = [(name, text) for name, (_module, text) in self._lazy.items()]
        with formatter.section("Commands"):
            formatter.write_dl(rows)

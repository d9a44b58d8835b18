"""The `--apply` option of `start`. Without a file it imports nothing, to keep a node small."""

from typing import TYPE_CHECKING, Final

import click

from barnabas.cli.common.options import Command

if TYPE_CHECKING:
    from barnabas.operations.apply.spec import Spec

VARIABLE: Final = "BARNABAS_APPLY"
_SPEC: Final = "barnabas.apply"


def apply_option(command: Command) -> Command:
    """Add --apply. The file is read at once, so that a wrong one stops the start."""

    def keep(context: click.Context, _option: click.Parameter, path: str | None) -> None:
        if path and not context.resilient_parsing:
            from barnabas.cli.apply.command import read_file

            context.meta[_SPEC] = read_file(path).spec

    return click.option(
        "--apply",
        metavar="FILE",
        envvar=VARIABLE,
        show_envvar=True,
        expose_value=False,
        callback=keep,
        help="Make topics, users, ACLs and quotas match this file, as `barnabas apply` does.",
    )(command)


def spec_to_apply() -> Spec | None:
    """The file of the running command's --apply, or None."""
    return click.get_current_context().meta.get(_SPEC)

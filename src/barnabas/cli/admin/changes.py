"""The options that change configs: --set, --delete, --append and --subtract."""

from collections.abc import Callable, Mapping
from typing import Any, TypeVar

import click

from barnabas.cli.common.options import parse_pairs
from barnabas.client.admin.configs import AlterOp, ConfigChange
from barnabas.operations.exits import Exit, Failure

Command = TypeVar("Command", bound=Callable[..., Any])
_OPTIONS = (
    ("set", "KEY=VALUE", "Give a config this value. Repeatable."),
    ("delete", "KEY", "Reset a config to its default. Repeatable."),
    ("append", "KEY=VALUE", "Add a value to a list config. Repeatable."),
    ("subtract", "KEY=VALUE", "Remove a value from a list config. Repeatable."),
)


def change_options(command: Command) -> Command:
    """Add the four options. The command receives them as `op_set`, `op_delete` and so on."""
    for name, metavar, text in reversed(_OPTIONS):
        command = click.option(
            f"--{name}", f"op_{name}", multiple=True, metavar=metavar, help=text
        )(command)
    return command


def changes_from(ops: Mapping[str, tuple[str, ...]]) -> list[ConfigChange]:
    """Return the changes that the options describe. Raises `Failure` if a key is changed twice."""
    changes: list[ConfigChange] = []
    for name, _metavar, _text in _OPTIONS:
        given = ops[f"op_{name}"]
        if name == "delete":
            changes += [ConfigChange(key, AlterOp.DELETE) for key in given]
            continue
        pairs = parse_pairs(given, f"--{name}")
        changes += [ConfigChange(key, AlterOp[name.upper()], pairs[key]) for key in pairs]
    keys = [change.name for change in changes]
    twice = sorted({key for key in keys if keys.count(key) > 1})
    if twice:
        raise Failure(f"{', '.join(twice)} is changed in two ways at once.", Exit.USAGE)
    return changes

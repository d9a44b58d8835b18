"""`barnabas users`: list, set and delete SCRAM credentials."""

import sys

import click

from barnabas.admin import ScramMechanism
from barnabas.cli.common.options import bootstrap_option, examples, non_empty, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.session import with_admin
from barnabas.client.admin.api import Admin
from barnabas.operations.exits import Exit, Failure
from barnabas.security.scram import MAX_ITERATIONS, MECHANISMS, MIN_ITERATIONS
from barnabas.serialization.text import TextError, decode_text

MAX_PASSWORD_BYTES = 4096

mechanism_option = click.option(
    "--mechanism", type=click.Choice(list(MECHANISMS), case_sensitive=False), help="Default: both."
)


def _name(mechanism: ScramMechanism) -> str:
    return mechanism.name.replace("_", "-")


def _chosen(mechanism: str | None) -> list[ScramMechanism]:
    return [
        ScramMechanism(each.number)
        for name, each in MECHANISMS.items()
        if mechanism in (None, name)
    ]


def _password() -> str:
    if sys.stdin.isatty():
        return str(click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True))
    data = sys.stdin.buffer.read(MAX_PASSWORD_BYTES + 1)
    try:
        text = decode_text(data).rstrip("\n")
    except TextError:  # Its message would show a byte of the password.
        raise Failure("The password is not UTF-8 text; save it as UTF-8.", Exit.USAGE) from None
    if not text or "\n" in text or len(data) > MAX_PASSWORD_BYTES:
        raise Failure("Standard input must hold the password, on one line.", Exit.USAGE)
    return text


@click.group("users")
def command() -> None:
    """Manage the users that log in with SCRAM. Use `barnabas acls` to give them permissions."""


@command.command("list", epilog=examples("barnabas users list"))
@bootstrap_option
@output_option
def list_(bootstrap: str, output: str) -> None:
    """Show SCRAM users. PLAIN users are in the node's configuration."""
    found = with_admin(bootstrap, lambda admin: admin.describe_user_scram_credentials())
    rows = [
        (user, _name(each.mechanism), each.iterations)
        for user in sorted(found)
        for each in found[user]
    ]
    keys = ("user", "mechanism", "iterations")
    if output == "table":
        table([key.upper() for key in keys], rows, right=["ITERATIONS"])
    else:
        emit([dict(zip(keys, row, strict=True)) for row in rows], output)


@command.command(
    "set", epilog=examples("barnabas users set alice", "barnabas users set alice < password.txt")
)
@click.argument("user", type=non_empty)
@mechanism_option
@click.option(
    "--iterations",
    type=click.IntRange(MIN_ITERATIONS, MAX_ITERATIONS),
    default=MIN_ITERATIONS,
    show_default=True,
)
@bootstrap_option
def set_(user: str, mechanism: str | None, iterations: int, bootstrap: str) -> None:
    """Add a user, or change a user's password.

    On a terminal, the command prompts for the password. Otherwise it reads it from standard input.
    """
    password = _password()

    async def work(admin: Admin) -> None:
        for each in _chosen(mechanism):
            await admin.alter_user_scram_credentials({user: password}, each, iterations=iterations)

    with_admin(bootstrap, work)
    note(f"{user} can log in with {' and '.join(map(_name, _chosen(mechanism)))}")


@command.command(epilog=examples("barnabas users delete alice"))
@click.argument("user", type=non_empty)
@mechanism_option
@bootstrap_option
def delete(user: str, mechanism: str | None, bootstrap: str) -> None:
    """Delete a user's passwords. The user's ACLs and open connections are not affected."""

    async def work(admin: Admin) -> None:
        has = (await admin.describe_user_scram_credentials()).get(user, ())
        doomed = [each.mechanism for each in has if each.mechanism in _chosen(mechanism)]
        if not doomed:
            raise Failure(f"{user} has no {mechanism or 'SCRAM'} password.", Exit.NOT_FOUND)
        for each in doomed:
            await admin.alter_user_scram_credentials({user: None}, each)

    with_admin(bootstrap, work)
    note(f"deleted {user}")

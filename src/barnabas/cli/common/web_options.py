"""The options that the commands of the registry, the console and the gateway share."""

from collections.abc import Callable

import click

from barnabas.cli.common.options import Command
from barnabas.operations.exits import Exit, Failure

_FILE = click.Path(exists=True, dir_okay=False)


def web_options(
    default_port: int,
    login_variable: str,
    metrics_variable: str,
    *,
    login: str,
    cluster_logins: str = "Require a login of one of the cluster's users, and act as that user.",
    beyond_loopback: str = "a login",
) -> Callable[[Command], Command]:
    """Add --host, --port, --login, --metrics-login, --cluster-logins, --tls and --tls-key.

    The keywords are parts of the help.
    """
    options = (
        click.option(
            "--host",
            default="localhost",
            show_default=True,
            help=f"The address to listen on. Any other than loopback needs {beyond_loopback}.",
        ),
        click.option(
            "--port",
            type=click.IntRange(0, 65_535),
            default=default_port,
            show_default=True,
            help="The port to listen on. 0 takes any free port.",
        ),
        login_option(
            "--login",
            login_variable,
            f"{login} Prefer the variable: other users can see a command line.",
        ),
        login_option(
            "--metrics-login",
            metrics_variable,
            "Where a login is required, let this one read only /metrics.",
        ),
        click.option("--cluster-logins", is_flag=True, help=cluster_logins),
        click.option(
            "--tls", type=_FILE, help="Serve HTTPS with the key and certificate of this PEM file."
        ),
        click.option(
            "--tls-key", type=_FILE, help="The key's PEM file, if --tls has only the certificate."
        ),
    )

    def add(command: Command) -> Command:
        for option in reversed(options):
            command = option(command)
        return command

    return add


def login_option(flag: str, variable: str, text: str) -> Callable[[Command], Command]:
    """Add an option for a login, which can also be given in an environment variable."""
    return click.option(flag, metavar="USER:PASSWORD", envvar=variable, show_envvar=True, help=text)


def passwords_of(login: str | None) -> dict[str, str]:
    """Parse an option's USER:PASSWORD. Raises `Failure`."""
    if login is None:
        return {}
    user, _, password = login.partition(":")
    if not user or not password:
        raise Failure("A login must be USER:PASSWORD.", Exit.USAGE)
    return {user: password}


def check_tls(tls: str | None, tls_key: str | None) -> None:
    """Raise `Failure` for a key without its certificate."""
    if tls_key is not None and tls is None:
        raise Failure("--tls-key needs --tls with the certificate.", Exit.USAGE)

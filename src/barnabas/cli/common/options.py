"""Options that several commands share, parsers for their values, and examples for help texts."""

import os
import re
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

import click

from barnabas.cli.common.output import note
from barnabas.operations.addresses import DEFAULT_BOOTSTRAP
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties

Command = TypeVar("Command", bound=Callable[..., Any])
BOOTSTRAP_SERVERS = "bootstrap.servers"


def non_empty(text: str) -> str:
    """A click type for arguments that must not be empty."""
    if not text:
        raise click.BadParameter("it is empty.")
    return text


@dataclass
class GivenSettings:
    """The client settings given to the running command.

    `file` has those from --command-config, and `flags` those from -X. `defaults` has those from the
    file of BARNABAS_CLIENT_CONFIG, if the command was given no other cluster.
    """

    file: dict[str, str] = field(default_factory=dict)
    flags: dict[str, str] = field(default_factory=dict)
    file_from_environment: bool = False
    path: str | None = None
    defaults: dict[str, str] = field(default_factory=dict)
    _warned: set[str] = field(default_factory=set)

    def get(self, name: str) -> str | None:
        """The value of a setting, or None. -X overrides the file."""
        return self.flags.get(name, self.file.get(name, self.defaults.get(name)))

    def overriding(self, own: Container[str]) -> dict[str, str]:
        """The settings that override those of a Connect worker or a Streams application.

        `own` has the names of the settings that the worker or application sets itself. If the
        settings file was named only by BARNABAS_COMMAND_CONFIG, it does not override these
        settings, and it is ignored entirely if `own` includes `security.protocol`. Without this
        rule, a worker would run with the login of the administrator whose shell started it.
        """
        file = self.file
        if self.file_from_environment:
            file = (
                {}
                if "security.protocol" in own
                else {k: v for k, v in file.items() if k not in own}
            )
        from barnabas.security.layers import merged

        return merged(file, self.flags)

    def warn_once(self, text: str, warn: Callable[[str], None]) -> None:
        """Pass `text` to `warn` only the first time, even if the command creates several clients."""
        if text not in self._warned:
            self._warned.add(text)
            warn(text)


def given_settings() -> GivenSettings:
    """The client settings of the running command. See `client_settings` for how to use them."""
    context = click.get_current_context(silent=True)
    if context is None:
        return GivenSettings()
    return cast(GivenSettings, context.meta.setdefault("barnabas.settings", GivenSettings()))


def _keep_flags(_context: click.Context, _option: click.Parameter, pairs: tuple[str, ...]) -> None:
    given_settings().flags.update(parse_pairs(pairs, "-X"))


def _keep_file(context: click.Context, _option: click.Parameter, path: str | None) -> None:
    if path is not None and not context.resilient_parsing:
        found = load_properties(path, Exit.USAGE)
        given_settings().file.update({name: value.strip() for name, value in found.items()})
        given_settings().path = path
        source = context.get_parameter_source("command_config")
        given_settings().file_from_environment = source is click.core.ParameterSource.ENVIRONMENT


def add_default_cluster(context: click.Context) -> None:
    """Read the file of BARNABAS_CLIENT_CONFIG, unless the command was given another cluster.

    BARNABAS_BOOTSTRAP names no other cluster if it has the file's address, as under `barnabas dev`.
    """
    given = given_settings()
    is_named = context.get_parameter_source("bootstrap") is click.core.ParameterSource.COMMANDLINE
    if is_named or context.resilient_parsing or not os.environ.get("BARNABAS_CLIENT_CONFIG"):
        return
    from barnabas.serialization import default_cluster as default

    own = given.file | given.flags
    variable, address = "BARNABAS_BOOTSTRAP", os.environ.get("BARNABAS_BOOTSTRAP")
    if has_address := default.names_an_address(own):
        if default.names_an_address(given.flags) or not given.file_from_environment:
            return
        variable, address = "BARNABAS_COMMAND_CONFIG", own.get(BOOTSTRAP_SERVERS)
    try:
        found = default.with_default_cluster({} if has_address else own)
    except ValueError as error:
        if address:
            return
        raise Failure(f"{error}.", Exit.USAGE) from None
    if address and address != found[BOOTSTRAP_SERVERS]:
        # Both variables are out of sight, and one of the clusters may be production.
        text = f"warning: {variable} wins over {default.VARIABLE}, so this goes to {address}."
        given.warn_once(text, note)
    elif not has_address:
        given.defaults = {name: value for name, value in found.items() if name not in own}


def _bootstrap(context: click.Context, _option: click.Parameter, value: str) -> str:
    """Choose the bootstrap address.

    The order of precedence is -b, then the setting bootstrap.servers, then BARNABAS_BOOTSTRAP, then
    the file of BARNABAS_CLIENT_CONFIG.
    """
    add_default_cluster(context)
    if context.get_parameter_source("bootstrap") is click.core.ParameterSource.COMMANDLINE:
        return value
    return given_settings().get(BOOTSTRAP_SERVERS) or value


def settings_options(command: Command) -> Command:
    """Add -X and --command-config. The command reads them with `given_settings`, not as arguments."""
    command = click.option(
        "-X",
        "--command-property",
        multiple=True,
        metavar="NAME=VALUE",
        expose_value=False,
        is_eager=True,
        callback=_keep_flags,
        help="A client setting, such as request.timeout.ms=5000. Repeatable.",
    )(command)
    return click.option(
        "--command-config",
        metavar="FILE",
        envvar="BARNABAS_COMMAND_CONFIG",
        show_envvar=True,
        expose_value=False,
        is_eager=True,
        callback=_keep_file,
        help="A .properties file of client settings.",
    )(command)


def bootstrap_option(command: Command) -> Command:
    """Add the connection options: -b/--bootstrap (passed as `bootstrap`), -X and --command-config."""
    return click.option(
        "-b",
        "--bootstrap",
        "--bootstrap-server",
        "bootstrap",
        envvar="BARNABAS_BOOTSTRAP",
        default=DEFAULT_BOOTSTRAP,
        show_default=True,
        show_envvar=True,
        metavar="HOST:PORT[,...]",
        callback=_bootstrap,
        help="The address of one or more nodes of the cluster.",
    )(settings_options(command))


def output_option(command: Command) -> Command:
    """Add -o/--output, which chooses between a table, JSON and YAML."""
    return click.option(
        "-o",
        "--output",
        type=click.Choice(["table", "json", "yaml"]),
        default="table",
        show_default=True,
        help="How to print the result.",
    )(command)


def examples(*lines: str) -> str:
    """Build a help epilog with one example on each line. click does not re-wrap the lines."""
    return "\b\nExamples:\n" + "\n".join(f"  {line}" for line in lines)


def parse_pairs(pairs: Iterable[str], option: str) -> dict[str, str]:
    """Parse `key=value` strings into a dict. A value may contain further equals signs.

    Raises `Failure`, naming `option`.
    """
    found: dict[str, str] = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not equals or not key.strip():
            # Show only a prefix that is clearly a setting's name. The rest may be a password.
            name = re.match(r"[a-z]+([._][a-z]+)+", pair)
            which = f", and {name[0]} has no =" if name else ""
            raise Failure(f"{option} takes KEY=VALUE{which}.", Exit.USAGE)
        found[key.strip()] = value
    return found

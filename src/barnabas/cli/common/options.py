"""Options that several commands share, parsers for their values, and examples for help texts."""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeVar, cast

import click

from barnabas.cli.common.output import note
from barnabas.operations.addresses import DEFAULT_BOOTSTRAP
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties

if TYPE_CHECKING:
    from barnabas.security.target import Layer, Target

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

    `file` has those from --command-config, `flags` those from -X, and `option` the address after -b.
    `defaults` has all settings of the target, if that is the cluster of BARNABAS_CLIENT_CONFIG.
    """

    file: dict[str, str] = field(default_factory=dict)
    flags: dict[str, str] = field(default_factory=dict)
    option: dict[str, str] = field(default_factory=dict)
    file_from_environment: bool = False
    path: str | None = None
    defaults: dict[str, str] = field(default_factory=dict)
    _warned: set[str] = field(default_factory=set)

    def get(self, name: str) -> str | None:
        """The value of a setting, or None. -X overrides the file."""
        return self.flags.get(name, self.file.get(name, self.defaults.get(name)))

    def target(self, *own: Layer, is_program: bool = False) -> Target:
        """Resolve these settings, with the `own` layers of a worker or a Streams program.

        Raises `Failure`.
        """
        # Imported late, so that `barnabas --help` stays quick.
        from barnabas.host.credentials.environment import find_target
        from barnabas.security.target import Layer, Rank

        file = Layer(Rank.COMMAND_CONFIG, f"--command-config {self.path}", self.file)
        if self.file_from_environment:
            file = Layer(Rank.COMMAND_VARIABLE, f"BARNABAS_COMMAND_CONFIG={self.path}", self.file)
        layers = [Layer(Rank.OPTION, "-b", self.option), Layer(Rank.FLAGS, "-X", self.flags), file]
        file_rank = Rank.PROGRAM_FILE if is_program else Rank.COMMAND_FILE
        try:
            target = find_target([*layers, *own], file_rank, is_command=True)
        except ValueError as error:
            raise Failure(f"{error}.", Exit.USAGE) from None
        if target.warning:
            self.warn_once(f"warning: {target.warning}", note)
        if target.layer.rank is file_rank:
            self.defaults = target.settings
        return target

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


def _keep_option(context: click.Context, _option: click.Parameter, value: str) -> None:
    if context.get_parameter_source("bootstrap") is click.core.ParameterSource.COMMANDLINE:
        given_settings().option[BOOTSTRAP_SERVERS] = value


def _bootstrap(context: click.Context, option: click.Parameter, value: str) -> str:
    """Return the address of the command's target."""
    if context.resilient_parsing:
        return value
    _keep_option(context, option, value)
    return cast(str, given_settings().target().settings.get(BOOTSTRAP_SERVERS, value))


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


def bootstrap_option(command: Command, *, has_own_settings: bool = False) -> Command:
    """Add the connection options: -b/--bootstrap (passed as `bootstrap`), -X and --command-config.

    A command with `has_own_settings` gets no `bootstrap`, and calls `GivenSettings.target` itself.
    """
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
        callback=_keep_option if has_own_settings else _bootstrap,
        expose_value=not has_own_settings,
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

"""`barnabas configs`: list, describe and alter the configs of any kind of resource."""

from collections.abc import Iterable, Sequence

import click

from barnabas.cli.admin.changes import change_options, changes_from
from barnabas.cli.admin.confirmations import confirm_configs, yes_option
from barnabas.cli.common.options import bootstrap_option, examples, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.session import with_admin
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigEntry, ConfigResource, ConfigSource, ResourceType
from barnabas.operations.exits import Exit, Failure

_KINDS = {
    "topic": ResourceType.TOPIC,
    "broker": ResourceType.BROKER,
    "broker-logger": ResourceType.BROKER_LOGGER,
    "client-metrics": ResourceType.CLIENT_METRICS,
    "group": ResourceType.GROUP,
}
_kind = click.argument("kind", type=click.Choice(list(_KINDS)))

_Found = list[tuple[str, list[ConfigEntry]]]
"""Pairs of a resource's name and its config entries."""


@click.group("configs")
def command() -> None:
    """List, describe and alter configs.

    Topics, brokers, brokers' loggers, groups and client metrics subscriptions have configs. For the
    kinds broker and broker-logger, NAME is the broker's id. The broker name "default" stands for
    the defaults of all brokers.
    """


@command.command("list", epilog=examples("barnabas configs list client-metrics"))
@_kind
@bootstrap_option
@output_option
def list_resources(kind: str, bootstrap: str, output: str) -> None:
    """List the resources of one kind that have configs."""
    names = with_admin(bootstrap, lambda admin: _known(admin, kind))
    if output == "table":
        table([kind.upper()], [(name,) for name in names])
    else:
        emit(names, output)


@command.command(
    epilog=examples(
        "barnabas configs describe topic orders",
        "barnabas configs describe topic orders retention.ms segment.bytes",
        "barnabas configs describe broker 1 --all -o json",
        "barnabas configs describe broker-logger 1",
        "barnabas configs describe topic --synonyms",
    )
)
@_kind
@click.argument("name", required=False)
@click.argument("keys", nargs=-1, metavar="[KEY]...")
@click.option("--all", "show_all", is_flag=True, help="Show defaults as well.")
@click.option(
    "--synonyms", is_flag=True, help="Show each source of a value, not only the one that applies."
)
@click.option("--documentation", is_flag=True, help="Show what each config means.")
@bootstrap_option
@output_option
def describe(
    kind: str,
    name: str | None,
    keys: tuple[str, ...],
    show_all: bool,
    synonyms: bool,
    documentation: bool,
    bootstrap: str,
    output: str,
) -> None:
    """Show the configs that differ from their defaults, or the configs named by KEY.

    Without NAME, the configs of every resource of that kind are shown.
    """

    async def ask(admin: Admin) -> _Found:
        names = {each: _resource(kind, each) for each in await _names(admin, kind, name)}
        found = await admin.describe_configs(
            names.values(),
            keys or None,
            include_synonyms=synonyms,
            include_documentation=documentation,
        )
        return [(each, list(found[resource].values())) for each, resource in names.items()]

    found = with_admin(bootstrap, ask)
    missing = sorted(set(keys) - {entry.name for _, entries in found for entry in entries})
    if missing and found:
        raise Failure(f"There is no {kind} config {', '.join(missing)}.", Exit.NOT_FOUND)
    wanted = show_all or bool(keys)
    shown = [
        (each, entry)
        for each, entries in found
        for entry in sorted(entries, key=lambda entry: entry.name)
        if wanted or entry.source != ConfigSource.DEFAULT_CONFIG
    ]
    if output == "table":
        _print(kind if name is None else None, shown, synonyms, documentation)
        return
    emit([_plain(*pair, name is None, synonyms, documentation) for pair in shown], output)


async def _known(admin: Admin, kind: str) -> list[str]:
    return [each.name for each in await admin.list_config_resources([_KINDS[kind]])]


async def _names(admin: Admin, kind: str, name: str | None) -> Sequence[str]:
    """Return the names of the resources to describe.

    Raises `Failure` for a client metrics subscription that does not exist.
    """
    if name is None:
        known = await _known(admin, kind)
        return [*known, "default"] if kind == "broker" else known
    if kind == "client-metrics" and name not in await _known(admin, kind):
        # For an unknown subscription, a node returns the default configs instead of an error.
        raise Failure(f"There is no subscription {name}.", Exit.NOT_FOUND)
    return [name]


def _print(
    kind: str | None,
    shown: Iterable[tuple[str, ConfigEntry]],
    synonyms: bool,
    documentation: bool,
) -> None:
    """Print configs as a table. If `kind` is given, a first column names each row's resource."""
    first = [] if kind is None else [kind.upper()]
    more = ["SYNONYMS"] * synonyms + ["MEANING"] * documentation
    table(
        [*first, "CONFIG", "VALUE", "SOURCE", "READ-ONLY", *more],
        [
            (
                *([] if kind is None else [name]),
                *(e.name, _value(e), e.source.name, "yes" if e.read_only else ""),
                *([_synonyms(e)] if synonyms else []),
                *([e.documentation] if documentation else []),
            )
            for name, e in shown
        ],
    )


def _value(entry: ConfigEntry) -> str:
    return "(hidden)" if entry.sensitive else ("" if entry.value is None else entry.value)


def _synonyms(entry: ConfigEntry) -> str:
    """Format a config's synonyms as kafka-configs.sh does."""
    return ", ".join(f"{s.source.name}:{s.name}={s.value}" for s in entry.synonyms)


def _plain(
    resource: str, entry: ConfigEntry, named: bool, synonyms: bool, documentation: bool
) -> dict[str, object]:
    plain: dict[str, object] = {"resource": resource} if named else {}
    plain |= {
        "name": entry.name,
        "value": entry.value,
        "source": entry.source.name,
        "read_only": entry.read_only,
        "sensitive": entry.sensitive,
    }
    if synonyms:
        plain["synonyms"] = [
            {"name": each.name, "value": each.value, "source": each.source.name}
            for each in entry.synonyms
        ]
    if documentation:
        plain["documentation"] = entry.documentation
    return plain


def _resource(kind: str, name: str) -> ConfigResource:
    every = kind == "broker" and name == "default"
    return ConfigResource(_KINDS[kind], "" if every else name)


@command.command(
    epilog=examples(
        "barnabas configs alter topic orders --set retention.ms=86400000",
        "barnabas configs alter topic orders --append cleanup.policy=compact",
        "barnabas configs alter broker default --set log.retention.ms=3600000",
        "barnabas configs alter broker-logger 1 --set barnabas.request=DEBUG",
        "barnabas configs alter topic orders --delete retention.ms --validate-only",
    )
)
@_kind
@click.argument("name")
@change_options
@click.option("--validate-only", is_flag=True, help="Check, but change nothing.")
@yes_option
@bootstrap_option
def alter(
    kind: str, name: str, validate_only: bool, yes: bool, bootstrap: str, **ops: tuple[str, ...]
) -> None:
    """Change the configs of one resource. Either all changes are applied, or none.

    On a terminal, the command asks for confirmation if a change can delete records.
    """
    changes = changes_from(ops)
    if not changes:
        raise Failure(
            "Nothing to alter.", Exit.USAGE, "Give --set, --delete, --append, --subtract."
        )
    if kind == "broker":
        from barnabas.server.config.dynamic import key_of

        # Warn about unknown names, because the node stores any name without an error, as Kafka
        # does.
        for change in changes:
            if key_of(change.name) is None:
                note(f"warning: {change.name} is not a config of Barnabas or Apache Kafka")
    if not (yes or validate_only):
        confirm_configs(bootstrap, _resource(kind, name), changes)
    altered = {_resource(kind, name): changes}
    with_admin(
        bootstrap,
        lambda admin: admin.incremental_alter_configs(altered, validate_only=validate_only),
    )
    note(f"{kind} {name}: {'could be altered' if validate_only else 'altered'}")

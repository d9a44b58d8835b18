"""`barnabas backup finish`: ends the pause, during which restored topics keep all their records.

A restore turns retention and tiering off, and stores each topic's original configs as a `Pause`
(`backup/pauses.py`). This command applies those configs and deletes the `Pause`.
"""

import shlex
from collections.abc import Collection, Sequence
from fnmatch import fnmatchcase

import click

from barnabas.backup.manifest import NO_RETENTION
from barnabas.backup.pauses import current_configs, pause_key, read_pauses
from barnabas.backup.settings import broker_values
from barnabas.backup.topic_restore import write_entries
from barnabas.cli.admin.confirmations import confirm_configs, yes_option
from barnabas.cli.backup.location import plain_errors
from barnabas.cli.common.options import bootstrap_option, examples, given_settings
from barnabas.cli.common.output import note
from barnabas.cli.common.session import with_cluster
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigChange, ConfigResource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.cluster import Cluster
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure
from barnabas.wording import counted


@click.command(
    "finish",
    epilog=examples(
        "barnabas backup finish -b kafka:9092",
        "barnabas backup finish --topic orders-old --without retention",
    ),
)
@click.option("--topic", "topics", multiple=True, help="Only this topic or pattern. Repeatable.")
@click.option(
    "--without",
    type=click.Choice(["retention", "tiering"]),
    multiple=True,
    help="Leave this switched off permanently. Repeatable.",
)
@click.option("--cluster-id", metavar="ID", help="Fail unless the cluster has this id.")
@yes_option
@bootstrap_option
def finish(
    topics: tuple[str, ...],
    without: tuple[str, ...],
    cluster_id: str | None,
    yes: bool,
    bootstrap: str,
) -> None:
    """Switch retention and tiering on again after a restore.

    Records that are older than their topic's retention are then deleted, so let the consumers catch
    up first. `barnabas doctor -b HOST:PORT` fails until you have run this command.
    """
    with plain_errors():
        changes, keys = with_cluster(bootstrap, lambda to: _plan(to, topics, without, cluster_id))
        for resource, own in () if yes else changes.items():
            confirm_configs(bootstrap, resource, own)

        async def apply(cluster: Cluster) -> None:
            try:
                await Admin.over(cluster).incremental_alter_configs(changes)
            except AdminError as error:
                hint = "If the cluster has no tiered storage, set it up or add --without tiering."
                raise Failure(f"Some topics stay paused. {error}", hint=hint) from None
            await write_entries(cluster, [(key, None) for key in keys])

        if keys:
            with_cluster(bootstrap, apply)
    click.echo(
        f"Ended the pause of {counted(len(keys), 'topic')}." if keys else "No topic is paused."
    )


async def _plan(
    cluster: Cluster, patterns: Sequence[str], without: Collection[str], cluster_id: str | None
) -> tuple[dict[ConfigResource, list[ConfigChange]], list[bytes]]:
    """Return the config changes that end the pauses, and the keys of the stored `Pause` records."""
    admin = Admin.over(cluster)
    names = await admin.list_topics()
    if cluster_id not in (None, found := (await admin.describe_cluster()).cluster_id):
        hint = "Name the restored cluster with -b."
        raise Failure(f"This is cluster {found}, not {cluster_id}.", hint=hint)
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in names):
            raise Failure(f"No topic matches {pattern!r}.", Exit.NOT_FOUND)
    pauses = {
        name: pause
        for name, pause in (await read_pauses(admin)).items()
        if any(fnmatchcase(name, pattern) for pattern in patterns or ["*"])
    }
    broker = await broker_values(cluster)
    changes = {
        ConfigResource(ResourceType.TOPIC, name): [
            each
            for each in pauses[name].changes(current, broker)
            if ("retention" if each.name in NO_RETENTION else "tiering") not in without
        ]
        for name, current in (await current_configs(admin, pauses)).items()
    }
    return changes, [pause_key(each.topic_id) for each in pauses.values()]


def connection_words(bootstrap: str) -> list[str]:
    """The connection options to put into a suggested command, so that it reaches the same cluster.

    -X settings are left out, because they may hold a password. A note asks the user to add them.
    """
    given = given_settings()
    if given.flags:
        note("Add your -X settings to the next command.")
    # With -b, the next command would not get the default cluster's login.
    address = [] if given.defaults else ["-b", bootstrap]
    return [*address, *(["--command-config", given.path] if given.path else [])]


def print_last_step(*words: str) -> None:
    """Print the command that ends the pause. A restore writes nothing else to stdout."""
    note(
        "Retention and tiered storage are off, so that old records stay. "
        "When the consumers have caught up, switch them on again:"
    )
    click.echo(printable(shlex.join(["barnabas", *words])))

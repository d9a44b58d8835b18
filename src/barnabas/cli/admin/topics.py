"""`barnabas topics`. The subcommands `purge` and `producers` are in `topic_records.py`."""

from collections.abc import Awaitable, Sequence
from typing import Any

import click

from barnabas.cli.admin.changes import change_options, changes_from
from barnabas.cli.admin.confirmations import confirm_configs, confirm_topic_deletion, yes_option
from barnabas.cli.admin.topic_records import producers, purge
from barnabas.cli.common.options import (
    bootstrap_option,
    examples,
    non_empty,
    output_option,
    parse_pairs,
)
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import Assignments, read_assignments
from barnabas.client.admin.configs import ConfigEntry, ConfigResource, ConfigSource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.new_topics import wait_for_leaders
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.admin.progress import Failure as Cause
from barnabas.client.admin.topic_pages import PartitionDescription
from barnabas.client.admin.topics import NewTopic
from barnabas.client.cluster import Cluster
from barnabas.client.errors import is_denial
from barnabas.client.fetching.offsets import OffsetAt
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.explain import explain
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import counted

Causes = dict[str, Cause]
"""The error of each topic that failed, by name. Empty if all succeeded."""


@click.group("topics")
def command() -> None:
    """Create, list, describe, alter, purge and delete topics."""


command.add_command(purge)
command.add_command(producers)


@command.command(
    epilog=examples(
        "barnabas topics create orders",
        "barnabas topics create flights --partitions 6 --config retention.ms=-1",
        "barnabas topics create users --config cleanup.policy=compact --if-not-exists",
    )
)
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option("-p", "--partitions", type=click.IntRange(1), help="Default: the node's.")
@click.option("-r", "--replication-factor", type=click.IntRange(1), help="Default: the node's.")
@click.option(
    "-c",
    "--config",
    "configs",
    multiple=True,
    metavar="KEY=VALUE",
    help="A topic config. Repeatable.",
)
@click.option("--if-not-exists", is_flag=True, help="Don't fail if a topic already exists.")
@click.option("--validate-only", is_flag=True, help="Check, but create nothing.")
@bootstrap_option
def create(
    names: tuple[str, ...],
    partitions: int | None,
    replication_factor: int | None,
    configs: tuple[str, ...],
    if_not_exists: bool,
    validate_only: bool,
    bootstrap: str,
) -> None:
    """Create topics."""
    settings = parse_pairs(configs, "--config")
    topics = [
        NewTopic(name, partitions or -1, replication_factor or -1, settings) for name in names
    ]

    async def work(cluster: Cluster) -> Causes:
        admin = Admin.over(cluster)
        failures = await _causes(admin.create_topics(topics, validate_only=validate_only))
        if not validate_only:
            await wait_for_leaders(cluster, [name for name in names if name not in failures])
        return failures

    failures = with_cluster(bootstrap, work)
    harmless = {ErrorCode.TOPIC_ALREADY_EXISTS: "exists already"} if if_not_exists else {}
    _finish(failures, names, "could be created" if validate_only else "created", harmless)


async def _causes(call: Awaitable[object]) -> Causes:
    try:
        await call
    except AdminError as error:
        return error.failures
    return {}


@command.command(
    "list",
    epilog=examples("barnabas topics list", "barnabas topics list --internal -o json"),
)
@click.option("--internal", is_flag=True, help="Show internal topics as well.")
@bootstrap_option
@output_option
def list_topics(internal: bool, bootstrap: str, output: str) -> None:
    """List all topics."""

    async def work(admin: Admin) -> Assignments:
        names = await admin.list_topics(list_internal=internal)
        return await read_assignments(admin, (await admin.describe_topics(names)).values())

    found = with_admin(bootstrap, work)
    shown = [_summary(found, name) for name in sorted(found.topics)]
    if output != "table":
        emit(shown, output)
        return
    rows = [(t["name"], t["partitions"], t["replication_factor"], t["id"]) for t in shown]
    table(["TOPIC", "PARTITIONS", "REPLICAS", "ID"], rows, right=["PARTITIONS", "REPLICAS"])


def _summary(found: Assignments, name: str) -> dict[str, object]:
    state = found.topics[name]
    return {
        "name": state.name,
        "id": uuids.to_text(state.id),
        "partitions": len(state.partitions),
        "replication_factor": found.replication_factor(name),
        "internal": state.internal,
    }


@command.command(
    epilog=examples(
        "barnabas topics describe orders",
        "barnabas topics describe              # all of them",
        "barnabas topics describe orders flights --offsets -o json",
    )
)
@click.argument("names", nargs=-1, type=non_empty, metavar="[NAME]...")
@click.option(
    "--offsets",
    is_flag=True,
    help="Show where each partition starts and ends, and count the records.",
)
@bootstrap_option
@output_option
def describe(names: tuple[str, ...], offsets: bool, bootstrap: str, output: str) -> None:
    """Show partitions, leaders, replicas and changed configs of topics."""

    async def work(admin: Admin) -> list[dict[str, Any]]:
        wanted = names or sorted(await admin.list_topics())
        described = await admin.describe_topics(dict.fromkeys(wanted))
        found = await read_assignments(admin, described.values())
        return [await _describe(admin, found, name, offsets) for name in wanted]

    topics = with_admin(bootstrap, work)
    if output != "table":
        emit(topics, output)
        return
    for index, topic in enumerate(topics):
        if index:
            click.echo("")
        _print_topic(topic, offsets)


async def _describe(admin: Admin, found: Assignments, name: str, offsets: bool) -> dict[str, Any]:
    state = found.topics[name]
    resource = ConfigResource(ResourceType.TOPIC, name)
    try:
        configs = list((await admin.describe_configs([resource]))[resource].values())
    except AdminError as error:
        if not is_denial(error.failures[resource]):
            raise
        note(f"warning: the configs of {name} are left out; the user needs DescribeConfigs on it")
        configs = []
    starts: dict[TopicPartition, OffsetAt] = {}
    ends: dict[TopicPartition, OffsetAt] = {}
    if offsets:
        partitions = [(name, p.partition) for p in state.partitions]
        starts = await admin.list_offsets(dict.fromkeys(partitions, OffsetSpec.EARLIEST))
        ends = await admin.list_offsets(dict.fromkeys(partitions, OffsetSpec.LATEST))
    return {
        **_summary(found, name),
        "configs": {c.name: c.value for c in configs if _changed(c)},
        "partitions": [
            _partition(p)
            | (
                {
                    "start": starts[name, p.partition].offset,
                    "end": ends[name, p.partition].offset,
                }
                if offsets
                else {}
            )
            for p in state.partitions
        ],
    }


def _changed(entry: ConfigEntry) -> bool:
    return entry.source == ConfigSource.DYNAMIC_TOPIC_CONFIG


def _partition(state: PartitionDescription) -> dict[str, object]:
    return {
        "partition": state.partition,
        "leader": state.leader,
        "leader_epoch": state.leader_epoch,
        "replicas": list(state.replicas),
        "isr": list(state.isr),
        "offline": list(state.offline),
    }


def _print_topic(topic: dict[str, Any], offsets: bool) -> None:
    click.echo(f"{click.style(topic['name'], bold=True)}  {topic['id']}")
    for key, value in topic["configs"].items():
        click.echo(printable(f"  {key}={value}"))
    columns = ["partition", "leader", "leader_epoch", "replicas", "isr"]
    columns += ["start", "end"] if offsets else []
    rows = [
        [",".join(map(str, p[c])) if isinstance(p[c], list) else p[c] for c in columns]
        for p in topic["partitions"]
    ]
    titles = [column.upper().replace("_", " ") for column in columns]
    table(titles, rows, right=["PARTITION", "LEADER", "LEADER EPOCH", "START", "END"])
    if offsets:  # Compaction and transactions leave offsets without a record.
        count = sum(each["end"] - each["start"] for each in topic["partitions"])
        note(f"{topic['name']} holds up to {counted(count, 'record')}.")


@command.command(
    epilog=examples(
        "barnabas topics alter orders --partitions 12",
        "barnabas topics alter orders --set retention.ms=3600000 --delete cleanup.policy",
    )
)
@click.argument("name")
@click.option(
    "-p", "--partitions", type=click.IntRange(1), help="The new, larger number of partitions."
)
@change_options
@click.option("--validate-only", is_flag=True, help="Check, but change nothing.")
@yes_option
@bootstrap_option
def alter(
    name: str,
    partitions: int | None,
    validate_only: bool,
    yes: bool,
    bootstrap: str,
    **ops: tuple[str, ...],
) -> None:
    """Add partitions to a topic, or change its configs.

    On a terminal, the command asks for confirmation if a change can delete records.
    """
    changes = changes_from(ops)
    if partitions is None and not changes:
        raise Failure("Nothing to alter.", Exit.USAGE, "Give --partitions or a config change.")
    for change in changes:
        if change.name == "replication.factor":
            raise Failure(
                "The replication factor is not a config: changing it moves replicas.",
                hint=f"Run `barnabas cluster rebalance --topic {name} --replication-factor "
                f"{change.value or 'N'} --execute`.",
            )
    if changes and not (yes or validate_only):
        confirm_configs(bootstrap, ConfigResource(ResourceType.TOPIC, name), changes)

    async def work(admin: Admin) -> Causes:
        if changes:
            altered = {ConfigResource(ResourceType.TOPIC, name): changes}
            await admin.incremental_alter_configs(altered, validate_only=validate_only)
        if partitions is None:
            return {}
        more = admin.create_partitions({name: partitions}, validate_only=validate_only)
        return await _causes(more)

    verb = "could be altered" if validate_only else "altered"
    _finish(with_admin(bootstrap, work), [name], verb, {})


@command.command(
    epilog=examples("barnabas topics delete orders", "barnabas topics delete a b --if-exists --yes")
)
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option("--if-exists", is_flag=True, help="Don't fail if a topic does not exist.")
@yes_option
@bootstrap_option
def delete(names: tuple[str, ...], if_exists: bool, yes: bool, bootstrap: str) -> None:
    """Delete topics and all their records."""
    if not yes:
        confirm_topic_deletion(bootstrap, names)
    failures = with_admin(bootstrap, lambda admin: _causes(admin.delete_topics(names)))
    harmless = {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "does not exist"} if if_exists else {}
    _finish(failures, names, "deleted", harmless)


def _finish(
    failures: Causes, names: Sequence[str], verb: str, harmless: dict[ErrorCode, str]
) -> None:
    """Print the outcome for each topic. The first failure is raised, and so sets the exit code.

    `harmless` has the errors that are no failure, each with the words that report it.
    """
    told = []
    for name in dict.fromkeys(names):
        error = failures.get(name)
        if error is None:
            note(f"{name}: {verb}")
        elif isinstance(error, KafkaError) and error.code in harmless:
            note(f"{name}: {harmless[error.code]}")
        else:
            told.append(_as_failure(name, error))
    for failure in told[1:]:
        note(failure.message)
    if told:
        raise told[0]


def _as_failure(name: str, error: Cause) -> Failure:
    """Turn a topic's error into a `Failure` for the user."""
    if not isinstance(error, KafkaError):
        return explain(error) or Failure(str(error))
    named = KafkaError(error.code, f"{name}: {error.message or 'refused'}")
    return explain(named) or Failure(str(named))

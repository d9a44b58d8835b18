"""`barnabas backup restore`: builds a new cluster, or restores one topic into a running one.

This module has the command and the restore into a running cluster. `new_cluster.py` has the other
kind.
"""

from contextlib import closing
from functools import cache
from typing import NamedTuple

import click
from msgspec.structs import replace

from barnabas.backup.manifest import BackupError, Manifest, time_text
from barnabas.backup.pauses import entries_of
from barnabas.backup.repository import Repository
from barnabas.backup.restored_log import Gap
from barnabas.backup.secret_topics import unsealed
from barnabas.backup.settings import security_of
from barnabas.backup.topic_restore import OnGap, TopicPlan, check_plan, restore_topic, write_entries
from barnabas.backup.topic_service import TopicService
from barnabas.cli.backup.contents import described, selected
from barnabas.cli.backup.finish import connection_words, print_last_step
from barnabas.cli.backup.location import (
    choice_options,
    choose,
    key_option,
    location_options,
    open_repository,
    plain_errors,
    wait_until_cancelled,
)
from barnabas.cli.common.options import bootstrap_option, examples
from barnabas.cli.common.output import note
from barnabas.cli.common.progress import ProgressBar, TerminalProgress
from barnabas.cli.common.session import with_cluster
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.compacted_topic import UnusableTopic
from barnabas.client.errors import ClientError
from barnabas.host import new_event_loop, open_ports
from barnabas.launch.restore.new_cluster import Choices, NewCluster, build
from barnabas.launch.restore.restored_configs import pause_of, topic_configs
from barnabas.operations.exits import Exit, Failure
from barnabas.placement.nodes import Nodes
from barnabas.wire import uuids
from barnabas.wire.errors import KafkaError
from barnabas.wire.lineage import Lineage
from barnabas.wire.partitions import TopicPartition


class _Running(NamedTuple):
    """The options that apply only to a restore into a running cluster."""

    new_name: str | None
    renumber: bool
    with_settings: bool
    bootstrap: str


@click.command(
    "restore",
    epilog=examples(
        "barnabas backup restore /backups/prod --data ./data",
        "barnabas backup restore s3://backups/prod --config node1.properties --brokers 1,2,3 "
        "--restore-id drill-7",
        "barnabas backup restore /backups/prod --topic orders --as orders-old --at -2h -b kafka:9092",
    ),
)
@location_options
@choice_options
@click.option("--data", type=click.Path(file_okay=False), help="Build a node in this directory.")
@click.option(
    "--config",
    type=click.Path(exists=True, dir_okay=False),
    help="Build the node that this server.properties describes.",
)
@click.option(
    "--nodes", type=click.IntRange(1, 32), help="Build this many nodes in --data, for `cluster up`."
)
@click.option(
    "--brokers",
    metavar="ID,...",
    help="The node.id of each broker node of the new cluster. Default: only this node.",
)
@click.option(
    "--restore-id",
    metavar="TEXT",
    help="Needed for several nodes. Use the same text on each node, and a new one for each "
    "restore. The cluster id is derived from it.",
)
@click.option(
    "--add-scram",
    "scram",
    multiple=True,
    metavar="SCRAM-SHA-256=[name=NAME,password=PASSWORD]",
    help="Create a SCRAM user in the new cluster. Repeatable.",
)
@key_option("The file with the key that decrypts the backup's secrets.")
@click.option("--without-secrets", is_flag=True, help="Leave out the backup's encrypted parts.")
@click.option(
    "--secure/--no-secure",
    default=None,
    help="Secure the node as `start --secure` does, or allow an open cluster. Default: like "
    "the original cluster.",
)
@click.option("--topic", "topics", multiple=True, help="Only this topic or pattern. Repeatable.")
@click.option("--exclude", multiple=True, help="Leave out this topic or pattern. Repeatable.")
@click.option(
    "--as",
    "new_name",
    metavar="NAME",
    help="In a running cluster, restore the topic under this name.",
)
@click.option(
    "--renumber",
    is_flag=True,
    help="In a running cluster, give the records new offsets, starting at 0.",
)
@click.option(
    "--replication-factor",
    "factor",
    type=click.IntRange(1),
    help="The replication factor of the restored topics. Default: each topic's original one, "
    "up to the number of nodes.",
)
@click.option(
    "--with-settings",
    is_flag=True,
    help="In a running cluster, also add all ACLs, quotas and configs that it lacks.",
)
@click.option("--skip-damaged", is_flag=True, help="Skip damaged objects, and report the gaps.")
@click.option("--dry-run", is_flag=True, help="Only show what would be restored.")
@bootstrap_option
def restore(
    location: str,
    store_options: tuple[str, ...],
    store_wait: int,
    number: int | None,
    at: str | None,
    data: str | None,
    config: str | None,
    brokers: str | None,
    restore_id: str | None,
    scram: tuple[str, ...],
    topics: tuple[str, ...],
    new_name: str | None,
    renumber: bool,
    factor: int | None,
    nodes: int | None,
    secrets_key: bytes | None,
    without_secrets: bool,
    secure: bool | None,
    exclude: tuple[str, ...],
    with_settings: bool,
    skip_damaged: bool,
    dry_run: bool,
    bootstrap: str,
) -> None:
    """Build a node from a backup, or restore one topic into a running cluster.

    With --data or --config, the command fills a node's empty directories. For a cluster, run it on
    every node with the same --backup, --brokers and --restore-id. Without --data and --config, it
    creates the topic given by --topic in the cluster at -b.

    Records keep their offsets and timestamps. Retention and tiered storage are off for restored
    topics until you run `barnabas backup finish`. The exact command to run is printed to stdout.
    """
    new = NewCluster(data, config, nodes, brokers, restore_id, scram, secrets_key, without_secrets)
    running = _Running(new_name, renumber, with_settings, bootstrap)
    offline = data is not None or config is not None
    if offline and (new_name is not None or renumber or with_settings):
        raise Failure("--as, --renumber and --with-settings are for a running cluster.", Exit.USAGE)
    if not offline and (len(topics) != 1 or any(new._replace(secrets_key=None)) or secure):
        raise Failure(
            "Give --data or --config to build a node, or one --topic for a running cluster.",
            Exit.USAGE,
            "The options for nodes, brokers and logins go with --data or --config.",
        )
    repository = open_repository(location, store_options, store_wait)
    with plain_errors(), closing(new_event_loop()) as loop, closing(open_ports(loop)) as ports:
        manifest = choose(repository, number, at, ports.clock.wall_ms())
        if secrets_key is not None and manifest.sealed_topics and not without_secrets:
            repository, manifest = unsealed(repository, manifest, secrets_key)
        manifest = selected(repository, manifest, topics, exclude, with_schemas=offline)
        for line in described(repository, manifest):
            note(line)
        on_gap = _gap_reporter(repository, manifest) if skip_damaged else None
        choices = Choices(factor, secure, dry_run, on_gap, TerminalProgress())
        with repository.reading(manifest.number):
            if offline:
                if last_step := build(ports, repository, manifest, new, choices):
                    print_last_step(*last_step)
            else:
                with_cluster(
                    bootstrap, lambda to: _into_cluster(to, repository, manifest, running, choices)
                )
    if dry_run:
        note("Nothing was written.")


def _gap_reporter(repository: Repository, manifest: Manifest) -> OnGap:
    @cache  # report each gap once, although a partition may be read several times
    def report(name: TopicPartition, gap: Gap) -> None:
        repository.check_kept(manifest.number)
        offsets = f"{gap.base_offset} to {gap.next_offset - 1}"
        note(f"warning: {name[0]}-{name[1]} has a gap at offsets {offsets}: {gap.reason}.")

    return report


async def _topic_plan(
    cluster: Cluster, manifest: Manifest, running: _Running, choices: Choices
) -> TopicPlan:
    if len(manifest.topics) != 1:
        found = "several topics" if manifest.topics else "only what is excluded"
        raise Failure(f"--topic matches {found}. Restore them one at a time.", Exit.USAGE)
    (topic,) = manifest.topics
    metadata = await cluster.retrying(lambda: cluster.refresh(None))
    nodes = Nodes((await Admin.over(cluster).describe_cluster()).extra_brokers)
    factor = choices.replicas(topic.replication_factor, nodes.count(cluster.metadata.nodes))
    name = topic.name if running.new_name is None else running.new_name
    if name in {each.name for each in metadata.topics}:
        raise Failure(
            f"Topic {name} exists. A restore never overwrites data.",
            hint="Choose another name with --as.",
        )
    moves = cluster.metadata.cluster_id != manifest.cluster_id
    if (
        moves
        and manifest.was_secured
        and choices.secure is None
        and await security_of(cluster) == "open"
    ):
        raise Failure(
            "The topic comes from a secured cluster, and this one is open to anyone.",
            Exit.USAGE,
            "If that is intended, give --no-secure.",
        )
    plan = TopicPlan(
        topic,
        name,
        factor,
        topic_configs(topic, factor, choices.progress),
        running.renumber,
        choices.on_gap,
    )
    await check_plan(Admin.over(cluster), manifest, plan)
    return plan


async def _into_cluster(
    cluster: Cluster,
    repository: Repository,
    manifest: Manifest,
    running: _Running,
    choices: Choices,
) -> None:
    wait_until_cancelled(repository)
    plan = await _topic_plan(cluster, manifest, running, choices)
    if choices.dry_run:
        return
    now_ms = cluster.ports.clock.monotonic_ms
    with ProgressBar("Restoring", 2 * manifest.size, now_ms, as_bytes=True, hidden=False) as bar:
        topic_id = await restore_topic(cluster, repository, manifest, plan, bar.advance)
    service = TopicService(cluster, manifest, running.with_settings)
    try:
        if plan.keeps_progress:
            await service.restore_progress(topic_id)
        await service.restore_settings(plan.name == plan.topic.name)
        last_step = await _record(cluster, manifest, plan, uuids.to_text(topic_id), service)
    except BaseException as error:
        error.add_note(f"Topic {plan.name} is incomplete. Delete it before you try again.")
        raise
    note(f"Restored {plan.name} from backup {manifest.number} of {time_text(manifest.time_ms)}.")
    for each in service.notes:
        note(each)
    if not plan.renumber and any(each.start for each in plan.topic.partitions):
        note(
            f"A consumer that read {plan.name} during the restore may have received empty records, "
            "which held the offsets below the log start."
        )
    if not plan.keeps_progress:
        note("Group offsets are restored only under the topic's own name and offsets.")
    if plan.topic.name != manifest.schemas_topic:
        note(
            "Logins and schemas are not restored with a topic. If the registry lacks the schemas, "
            f"stop it and restore --topic {manifest.schemas_topic}."
        )
    if last_step:
        print_last_step(
            *last_step[:2], "--yes", *connection_words(running.bootstrap), *last_step[2:]
        )
    if service.failures:
        raise Failure("\n".join(["The records are restored.", *service.failures]))


async def _record(
    cluster: Cluster, manifest: Manifest, plan: TopicPlan, topic_id: str, service: TopicService
) -> list[str]:
    """Record the restore in the cluster, and return the command that turns retention back on.

    Two entries are written to the lineage topic, an internal topic that lists restores. The
    *departure* says at which offsets the restored topic diverges from the original
    (`wire/lineage.py`). The *pause* holds the retention and tiering configs that are turned off for
    now (`backup/pauses.py`). The command is empty if no config was turned off.
    """
    topic, pause = plan.topic, pause_of(plan.topic, topic_id)
    lineage = Lineage([*manifest.departures, topic.departure(topic_id, manifest.time_ms)])
    departures = lineage.ancestry(topic_id)
    if plan.renumber:  # renumbered records share no offsets with the original topic
        departures[0] = replace(departures[0], points=())
    step = ["backup", "finish", f"--topic={plan.name}"]
    try:
        await write_entries(cluster, entries_of(departures, [pause]))
        await service.allow_reading_lineage()
    except (UnusableTopic, KafkaError, ClientError) as error:
        text = f"The restore is not recorded: {error}."
        if topic.name == manifest.schemas_topic:
            raise BackupError(f"{text} The registry would give out ids again.") from None
        service.notes.append(
            f"warning: {text} Sinks will stop, as for a topic that was created anew."
        )
        step = [
            "topics",
            "alter",
            *(f"--set={n}={v}" for n, v in pause.configs.items()),
            "--",
            plan.name,
        ]
    return step if pause.configs else []

"""`barnabas queues`: create job queues, count their jobs, and list those that were given up.

A queue is a topic of jobs, a share group of workers, and a dead letter topic. A job is "given up"
when the group will not deliver it again although no worker has accepted it.
"""

from datetime import UTC, datetime
from typing import Any, Final

import click

from barnabas.cli.common.options import bootstrap_option, examples, non_empty, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.client.admin.api import Admin
from barnabas.client.admin.groups import SHARE
from barnabas.client.admin.queue_jobs import QueueJobs, queue_jobs
from barnabas.client.admin.queues import (
    NewQueue,
    QueuePlan,
    QueueRefused,
    plan_queue,
    run_queue_plan,
)
from barnabas.client.admin.share_groups import ShareOffsets
from barnabas.client.cluster import Cluster
from barnabas.operations.exits import Exit, Failure

_ADVICE: Final = {
    "group": (Exit.FAILED, "Name another with --group."),
    "delay_ms": (Exit.FAILED, "Leave out --delay-ms."),
    "dead_letters": (Exit.USAGE, "Choose one with --dead-letters."),
}


@click.group("queues")
def command() -> None:
    """Manage job queues. A queue is a topic, a share group and a dead letter topic.

    See also `barnabas groups` for lag and members, and `barnabas dlq` to run failed jobs again.
    """


@command.command(
    epilog=examples(
        "barnabas queues create jobs --group workers",
        "barnabas queues create emails --attempts 5 --delay-ms 30000",
    )
)
@click.argument("topic", type=non_empty)
@click.option("-g", "--group", type=non_empty, help="The workers' share group. Default: TOPIC.")
@click.option("-p", "--partitions", type=click.IntRange(1), help="Default: the node's.")
@click.option("-r", "--replication-factor", type=click.IntRange(1), help="Default: the node's.")
@click.option(
    "--attempts", type=click.IntRange(2), help="Failures before a job is given up. Default: 10."
)
@click.option(
    "--delay-ms",
    type=click.IntRange(0),
    help="The wait before the first retry. It then doubles. Default: 1000.",
)
@click.option(
    "--dead-letters",
    type=non_empty,
    metavar="TOPIC",
    help="The dead letter topic. Default: dlq.TOPIC.",
)
@bootstrap_option
def create(topic: str, group: str | None, bootstrap: str, **options: Any) -> None:
    """Create a queue that loses no job, or add what an existing queue lacks.

    The group starts at the beginning of TOPIC and waits between attempts. Jobs that it gives up are
    written to the dead letter topic. A new TOPIC keeps finished jobs for 30 days, and a new dead letter
    topic keeps them for ever.

    An existing group keeps its progress, and also its settings unless you give others. If the group
    already has a queue, the new queue gets a separate dead letter topic.
    """

    async def work(cluster: Cluster) -> QueuePlan:
        admin = Admin.over(cluster)
        try:
            plan = await plan_queue(admin, NewQueue(topic, group or topic, **options))
            await run_queue_plan(admin, cluster, plan)
        except QueueRefused as error:
            code, hint = _ADVICE.get(error.argument or "", (Exit.FAILED, None))
            if error.topic:
                hint = f"Run: barnabas topics alter {error.topic} --set cleanup.policy=delete"
            raise Failure(error.problem, code, hint) from None
        return plan

    plan = with_cluster(bootstrap, work)
    for name in plan.existing:
        note(f"{name} exists, and keeps its partitions, replicas and retention.")
    for text in plan.warnings:
        note(f"warning: {text}")
    queue = plan.result
    note(
        f"{topic} is a queue for the group {queue.group}. A job that is rejected or fails "
        f"{queue.attempts} times goes to {queue.dead_letters}."
    )


@command.command("status", epilog=examples("barnabas queues status", "barnabas queues status g"))
@click.argument("groups", nargs=-1, type=non_empty, metavar="[GROUP]...")
@bootstrap_option
@output_option
def status(groups: tuple[str, ...], bootstrap: str, output: str) -> None:
    """Count the ready, running and delayed jobs of these share groups, or of all.

    OLDEST is the age of the oldest unfinished job, in seconds. "<=" marks an upper bound, and "?"
    what is unknown. Apache Kafka reports only upper bounds of UNFINISHED and OLDEST.
    """

    async def work(cluster: Cluster) -> list[tuple[str, str, QueueJobs]]:
        admin = Admin.over(cluster)
        listed = await (admin.describe_share_groups(groups) if groups else admin.list_groups())
        names = sorted(name for name, each in listed.items() if each.protocol_type == SHARE)
        return [(g, *each) for g in names for each in (await queue_jobs(cluster, g)).items()]

    found = with_cluster(bootstrap, work)
    if output != "table":
        emit([{"group": g, "topic": t, **jobs._asdict()} for g, t, jobs in found], output)
        return
    rows = []
    for group, topic, jobs in found:
        bounds = ("", "", "", "") if jobs.exact else ("<=", "", "", "<=")
        cells = ["?" if n is None else f"{sign}{n}" for sign, n in zip(bounds, jobs, strict=False)]
        rows.append((group, topic, *cells, jobs.oldest_seconds))
    columns = ["GROUP", "TOPIC", "READY", "RUNNING", "DELAYED", "UNFINISHED", "OLDEST"]
    table(columns, rows, right=columns[2:])
    for text in dict.fromkeys(text for *_, jobs in found for text in jobs.notes):
        note(text)


@command.command("given-up", epilog=examples("barnabas queues given-up workers"))
@click.argument("group", type=non_empty)
@bootstrap_option
@output_option
def given_up(group: str, bootstrap: str, output: str) -> None:
    """List the jobs that GROUP has given up, whether or not a dead letter was written.

    Barnabas keeps the latest 100 entries of each partition, and writes all of them to the node's
    log. Apache Kafka keeps no such list.
    """

    async def work(admin: Admin) -> ShareOffsets:
        await admin.describe_share_groups([group])  # fails for an unknown group
        return (await admin.list_share_group_offsets([group]))[group]

    found = [
        (name, each) for name, at in with_admin(bootstrap, work).items() for each in at.given_up
    ]
    if output != "table":
        emit([{"topic": t, "partition": p, **each._asdict()} for (t, p), each in found], output)
        return
    rows = [
        (
            *name,
            first if first == last else f"{first}-{last}",
            datetime.fromtimestamp(at_ms // 1000, UTC).isoformat(),
            cause,
            "yes" if has_letter else "no",
        )
        for name, (at_ms, first, last, cause, has_letter) in found
    ]
    columns = ["TOPIC", "PARTITION", "OFFSET", "TIME", "CAUSE", "DEAD LETTER"]
    table(columns, rows, right=columns[1:3])

"""`barnabas transactions`: list, describe and abort transactions, and find hanging ones."""

from dataclasses import asdict, astuple
from datetime import UTC, datetime

import click

from barnabas.cli.admin.topic_records import producers
from barnabas.cli.common.options import bootstrap_option, examples, non_empty, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.storage import ActiveProducer
from barnabas.client.admin.transactions import TransactionDescription
from barnabas.client.cluster import Cluster
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.explain import has_error_code
from barnabas.operations.hanging import abort_at, find_hanging
from barnabas.server.coordinators.transactions.transaction import STATE_NAMES, TxnState
from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicPartition

_MINUTE_MS = 60_000


@click.group("transactions")
def command() -> None:
    """List, describe and abort transactions, and find those that hang."""


command.add_command(
    click.Command(
        "describe-producers",
        callback=producers.callback,
        params=producers.params,
        help=producers.help,
        epilog=examples(
            "barnabas transactions describe-producers orders",
            "barnabas transactions describe-producers orders -p 0 -o json",
        ),
    )
)


@command.command(
    "list",
    epilog=examples(
        "barnabas transactions list",
        "barnabas transactions list --state Ongoing --longer-than 60000",
        "barnabas transactions list --pattern 'billing-.*' -o json",
    ),
)
@click.option(
    "--state",
    "states",
    multiple=True,
    type=click.Choice(list(STATE_NAMES.values()), case_sensitive=False),
    metavar="STATE",
    help="Only these states: Ongoing, Empty, CompleteCommit, ... Repeatable.",
)
@click.option(
    "--producer-id",
    "ids",
    multiple=True,
    type=int,
    metavar="ID",
    help="Only this producer id. Repeatable.",
)
@click.option(
    "--longer-than",
    type=int,
    default=-1,
    metavar="MS",
    help="Only transactions that began more than MS ago.",
)
@click.option("--pattern", metavar="REGEX", help="Only transactional ids that match (RE2 syntax).")
@bootstrap_option
@output_option
def list_(
    states: tuple[str, ...],
    ids: tuple[int, ...],
    longer_than: int,
    pattern: str | None,
    bootstrap: str,
    output: str,
) -> None:
    """List transactional ids and the state of their transactions."""
    try:
        found = with_admin(
            bootstrap,
            lambda admin: admin.list_transactions(
                states=states, producer_ids=ids, longer_than_ms=longer_than, pattern=pattern
            ),
        )
    except AdminError as error:
        if not has_error_code(error, ErrorCode.INVALID_REGULAR_EXPRESSION):
            raise
        raise Failure(
            f"--pattern: {pattern!r} is not a valid regular expression.",
            Exit.USAGE,
            "Its syntax is RE2's.",
        ) from None
    if output != "table":
        emit([asdict(each) for each in found], output)
        return
    columns = ["TRANSACTIONAL ID", "COORDINATOR", "PRODUCER", "STATE"]
    table(columns, [astuple(each) for each in found], right=["PRODUCER"])


@command.command("describe", epilog=examples("barnabas transactions describe billing-1"))
@click.argument("transactional_id", type=non_empty)
@bootstrap_option
@output_option
def describe(transactional_id: str, bootstrap: str, output: str) -> None:
    """Show a transactional id: its producer, state, times and partitions."""
    found, now_ms = with_cluster(bootstrap, lambda cluster: _describe(cluster, transactional_id))
    began = found.start_ms if found.start_ms >= 0 else None
    facts: dict[str, object] = {
        "transactional_id": found.transactional_id,
        "coordinator": found.coordinator,
        "producer_id": found.producer_id,
        "producer_epoch": found.producer_epoch,
        "state": found.state,
        "timeout_ms": found.timeout_ms,
        "start_ms": began,
        "duration_ms": None if began is None else now_ms - began,
        "partitions": [f"{topic}-{number}" for topic, number in found.partitions],
    }
    if output != "table":
        emit(facts, output)
        return
    facts["partitions"] = ", ".join(f"{topic}-{number}" for topic, number in found.partitions)
    for name, value in facts.items():
        click.echo(f"{name:<17} {'-' if value in (None, '') else printable(value)}")


async def _describe(cluster: Cluster, transactional_id: str) -> tuple[TransactionDescription, int]:
    found = await Admin.over(cluster).describe_transactions([transactional_id])
    return found[transactional_id], cluster.ports.clock.wall_ms()


@command.command(
    "find-hanging",
    epilog=examples(
        "barnabas transactions find-hanging",
        "barnabas transactions find-hanging --topic orders --partition 0",
    ),
)
@click.option("--topic", metavar="TOPIC", help="Only this topic. Default: all.")
@click.option("--partition", type=int, metavar="N", help="Only this partition of the topic.")
@click.option(
    "--max-transaction-timeout",
    "minutes",
    type=int,
    default=15,
    show_default=True,
    metavar="MINUTES",
    help="Ignore transactions with a more recent write, since their producers may still end them.",
)
@bootstrap_option
@output_option
def hanging(
    topic: str | None, partition: int | None, minutes: int, bootstrap: str, output: str
) -> None:
    """Find hanging transactions, which are open in a partition but unknown to any coordinator.

    Such a transaction never ends, and it blocks read_committed consumers. End it with
    `barnabas transactions abort`.
    """
    if partition is not None and topic is None:
        raise Failure("--partition needs --topic.", Exit.USAGE)

    async def work(cluster: Cluster) -> list[ActiveProducer]:
        places = await _places(cluster, topic, partition)
        oldest_ms = cluster.ports.clock.wall_ms() - minutes * _MINUTE_MS
        return await find_hanging(Admin.over(cluster), places, oldest_ms)

    found = with_cluster(bootstrap, work)
    if output != "table":
        emit(
            [
                {
                    "topic": p.topic,
                    "partition": p.partition,
                    "producer_id": p.id,
                    "producer_epoch": p.epoch,
                    "coordinator_epoch": p.coordinator_epoch,
                    "start_offset": p.transaction_start,
                    "last_timestamp": p.last_timestamp,
                }
                for p in found
            ],
            output,
        )
        return
    columns = ["TOPIC", "PARTITION", "PRODUCER", "EPOCH", "START OFFSET", "LAST WRITE"]
    rows = [
        (p.topic, p.partition, p.id, p.epoch, p.transaction_start, _moment(p.last_timestamp))
        for p in found
    ]
    table(columns, rows, right=columns[1:5])
    if not found:
        note("No transaction hangs in the topics that this user can see.")


async def _places(
    cluster: Cluster, topic: str | None, partition: int | None
) -> list[TopicPartition]:
    if topic is not None and partition is not None:
        return [(topic, partition)]
    if topic is not None:
        names = [topic]
    else:
        answer = await cluster.refresh(None)
        names = sorted(each.name for each in answer.topics if each.name is not None)
    return [(name, n) for name in names for n in sorted((await cluster.topic(name)).partitions)]


def _moment(ms: int) -> str:
    return datetime.fromtimestamp(ms / 1000, UTC).isoformat(timespec="milliseconds")


@command.command(
    "abort",
    epilog=examples(
        "barnabas transactions abort billing-1",
        "barnabas transactions abort --topic orders --partition 0 --start-offset 42",
    ),
)
@click.argument("transactional_id", type=non_empty, required=False)
@click.option("--topic", metavar="TOPIC", help="The topic of the hanging transaction.")
@click.option(
    "--partition", type=int, metavar="N", help="The partition of the hanging transaction."
)
@click.option(
    "--start-offset",
    type=int,
    metavar="N",
    help="The offset at which the hanging transaction begins.",
)
@bootstrap_option
def abort(
    transactional_id: str | None,
    topic: str | None,
    partition: int | None,
    start_offset: int | None,
    bootstrap: str,
) -> None:
    """Abort the open transaction of a transactional id, or a hanging transaction.

    With TRANSACTIONAL_ID, the producer of that id is fenced too. For a hanging transaction, give
    the topic, partition and start offset that find-hanging shows.
    """
    place = (topic, partition, start_offset)
    if transactional_id is not None and place == (None, None, None):
        was_open = with_admin(bootstrap, lambda admin: _terminate(admin, transactional_id))
        done = "Aborted what {} had open" if was_open else "{} had nothing open"
        note(f"{done.format(transactional_id)}; its producer is fenced.")
        return
    if transactional_id is not None or topic is None or partition is None or start_offset is None:
        raise Failure(
            "What is to be aborted?",
            Exit.USAGE,
            "Name a transactional id alone, or --topic, --partition and --start-offset.",
        )
    with_admin(bootstrap, lambda admin: abort_at(admin, (topic, partition), start_offset))
    note(f"Aborted the transaction at offset {start_offset} of {topic}-{partition}.")


async def _terminate(admin: Admin, transactional_id: str) -> bool:
    """Fence the producer of a transactional id, and return whether it had an open transaction.

    Raises `AdminError`, also for an unknown id. The id is described first to detect that case,
    because the request that fences a producer would create an unknown id instead of failing.
    """
    found = await admin.describe_transactions([transactional_id])
    await admin.force_terminate_transaction(transactional_id)
    return found[transactional_id].state == STATE_NAMES[TxnState.ONGOING]

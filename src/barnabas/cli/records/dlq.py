"""`barnabas dlq`: list and show dead letters, and redrive them (send them back to a topic)."""

import sys
from collections import Counter
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from functools import partial
from typing import TypeVar

import click

from barnabas.cli.admin.confirmations import yes_option
from barnabas.cli.common.options import bootstrap_option, examples, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.progress import ProgressBars
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.cli.records.dead_letters import letter_json, parse_filter
from barnabas.cli.records.formats import as_text
from barnabas.cli.records.redrive import by_command, by_hand
from barnabas.client.admin.readers import other_readers
from barnabas.client.cluster import Cluster
from barnabas.client.processing.dead_letter_search import dead_letter_topics
from barnabas.client.processing.dead_letter_topic import DeadLetter, DeadLetterTopic
from barnabas.client.processing.dead_letters import is_job
from barnabas.client.processing.redrive import NOT_A_QUEUE, Outcome, RedrivePlan, redrive
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure
from barnabas.wire.share_tags import RETRIED, RETRY_PREFIX
from barnabas.wording import counted

T = TypeVar("T")
_WIDE = 60


@click.group("dlq")
def command() -> None:
    """Inspect dead letters and send them back.

    A dead letter is a record that could not be processed, with the reason in its headers. The
    commands understand the dead letters of Barnabas's clients, Kafka Connect and Kafka Streams. The
    group barnabas-dlq.TOPIC remembers which ones were sent back, and those are left out from then
    on.
    """


_filter_option = click.option(
    "-f",
    "--filter",
    "filters",
    multiple=True,
    metavar="FIELD=TEXT",
    help="Only dead letters that match; also FIELD!=TEXT and FIELD~REGEX. FIELD is key, value, "
    "header.NAME, or a field of the failure: topic, partition, offset, group, attempts, exception, "
    "message, redrives. Repeatable; all filters must match.",
)
_all_option = click.option(
    "--all", "everything", is_flag=True, help="Include dead letters that were already sent back."
)


def _with_dead_letter_topic(
    bootstrap: str, topic: str, work: Callable[[DeadLetterTopic], Awaitable[T]]
) -> T:
    """Connect, open the dead letter topic, and return the result of `work` on it."""

    async def body(cluster: Cluster) -> T:
        dlq = DeadLetterTopic(cluster, topic)
        try:
            return await work(await dlq.open())
        finally:
            dlq.close()

    return with_cluster(bootstrap, body)


@command.command(
    "list",
    epilog=examples(
        "barnabas dlq list",
        "barnabas dlq list orders.dlq",
        "barnabas dlq list orders.dlq --by-reason",
        "barnabas dlq list orders.dlq --filter exception=ValueError --filter 'key~^eu-' -o json",
    ),
)
@click.argument("topic", required=False)
@_filter_option
@_all_option
@click.option(
    "--by-reason", is_flag=True, help="Count the dead letters by source topic, group and exception."
)
@click.option("-n", "--max", "limit", type=click.IntRange(1), help="No more than this many.")
@bootstrap_option
@output_option
def list_(
    topic: str | None,
    filters: tuple[str, ...],
    everything: bool,
    by_reason: bool,
    limit: int | None,
    bootstrap: str,
    output: str,
) -> None:
    """List the dead letters in TOPIC. Without TOPIC, list the dead letter topics.

    A topic counts as a dead letter topic if it has a name such as orders.dlq, dlq-orders or
    orders-dead-letters, or if its first record has the error headers of a dead letter.
    """
    if topic is None:
        _list_topics(bootstrap, everything, output)
        return
    wanted = [parse_filter(each) for each in filters]

    async def work(dlq: DeadLetterTopic) -> list[DeadLetter]:
        found: list[DeadLetter] = []
        async for letter in dlq.letters(wanted, with_sent=everything):
            found.append(letter)
            if len(found) == limit:
                break
        return found

    found = _with_dead_letter_topic(bootstrap, topic, work)
    if by_reason:
        _count(found, output)
        return
    if output != "table":
        emit([letter_json(letter) for letter in found], output)
        return
    columns = ["PARTITION", "OFFSET", "FROM", "KEY", "ATTEMPTS", "EXCEPTION", "MESSAGE", "VALUE"]
    rows = [
        (
            letter.partition,
            letter.record.offset,
            _origin(letter),
            _short(letter.field("key")),
            letter.reason.attempts,
            letter.reason.exception,
            _short(letter.reason.message),
            _short(letter.field("value")),
        )
        for letter in found
    ]
    table(columns, rows, right=["PARTITION", "OFFSET", "ATTEMPTS"])


def _list_topics(bootstrap: str, everything: bool, output: str) -> None:
    async def body(cluster: Cluster) -> list[tuple[str, int]]:
        found = []
        for name in await dead_letter_topics(cluster, lambda text: note(f"warning: {text}")):
            dlq = await DeadLetterTopic(cluster, name).open()
            dlq.close()
            found.append((name, dlq.count if everything else dlq.waiting))
        return found

    found = with_cluster(bootstrap, body)
    if output != "table":
        emit([{"topic": name, "records": count} for name, count in found], output)
        return
    table(["TOPIC", "RECORDS"], found, right=["RECORDS"])


def _count(letters: list[DeadLetter], output: str) -> None:
    counts = Counter(
        (letter.reason.topic, letter.reason.group, letter.reason.exception) for letter in letters
    )
    if output != "table":
        names = ("topic", "group", "exception")
        emit(
            [{**dict(zip(names, key, strict=True)), "count": n} for key, n in counts.items()],
            output,
        )
        return
    rows = [(*key, n) for key, n in counts.most_common()]
    table(["FROM", "GROUP", "EXCEPTION", "COUNT"], rows, right=["COUNT"])


@command.command(
    "show",
    epilog=examples(
        "barnabas dlq show orders.dlq 0:42", "barnabas dlq show orders.dlq 0:42 -o json"
    ),
)
@click.argument("topic")
@click.argument("place", metavar="PARTITION:OFFSET")
@bootstrap_option
@output_option
def show(topic: str, place: str, bootstrap: str, output: str) -> None:
    """Show one dead letter: its origin, the error with its stack trace, and the record."""
    partition, colon, offset = place.partition(":")
    if not (colon and partition.isdecimal() and offset.isdecimal()):
        raise Failure(f"{place!r} is not PARTITION:OFFSET.", Exit.USAGE)

    async def work(dlq: DeadLetterTopic) -> DeadLetter | None:
        async for letter in dlq.letters((), with_sent=True):
            if (letter.partition, letter.record.offset) == (int(partition), int(offset)):
                return letter
        return None

    letter = _with_dead_letter_topic(bootstrap, topic, work)
    if letter is None:
        raise Failure(
            f"{topic} has nothing at {place}.",
            Exit.NOT_FOUND,
            f"See what there is with: barnabas dlq list {topic}",
        )
    if output != "table":
        emit(letter_json(letter), output)
        return
    _show(letter)


def _show(letter: DeadLetter) -> None:
    reason, record = letter.reason, letter.record
    # A dead letter without a timestamp header, as Java writes it, has the original record's
    # timestamp. The time of the failure is then unknown.
    copied = reason.timestamp is None
    told = {
        "from": _origin(letter),
        "written": _moment(record.timestamp if reason.timestamp is None else reason.timestamp),
        "failed": None if copied else _moment(record.timestamp),
        "group": reason.group,
        "attempts": reason.attempts,
        "redrives": reason.redrives,
        "exception": reason.exception,
        "message": reason.message,
        "key": as_text(record.key),
        "value": as_text(record.value),
    }
    for name, value in told.items():
        click.echo(f"{name:<10} {'-' if value in (None, '') else printable(value)}")
    for name, content in record.headers:
        if not name.endswith("exception.stacktrace"):
            click.echo(printable(f"header     {name}: {as_text(content)}"))
    if reason.stacktrace:
        click.echo("")
        for line in reason.stacktrace.rstrip().split("\n"):
            click.echo("  " + printable(line, "\t"))


@command.command(
    "redrive",
    epilog=examples(
        "barnabas dlq redrive orders.dlq",
        "barnabas dlq redrive orders.dlq --execute",
        "barnabas dlq redrive dlq.jobs --own-group --execute",
        "barnabas dlq redrive orders.dlq -f exception=TimeoutError --rate 50 --execute",
        "barnabas dlq redrive orders.dlq -f offset=42 --edit --execute",
        "barnabas dlq redrive orders.dlq --edit-with 'jq -c .currency=\\\"EUR\\\"' --execute",
    ),
)
@click.argument("topic")
@_filter_option
@click.option(
    "--to", metavar="TOPIC", help="Send to this topic. Default: each record's source topic."
)
@click.option("--own-group", is_flag=True, help="Retry a queue's jobs for their own group alone.")
@click.option("--edit", is_flag=True, help="Edit each value in $EDITOR.")
@click.option(
    "--edit-with", metavar="COMMAND", help="Edit each value by piping it through a shell command."
)
@click.option("--rate", type=click.FloatRange(0, min_open=True), help="Records per second at most.")
@click.option("-n", "--max", "limit", type=click.IntRange(1), help="No more than this many.")
@click.option("--execute", is_flag=True, help="Send the records. Otherwise they are only listed.")
@yes_option
@_all_option
@bootstrap_option
@output_option
def redrive_(
    topic: str,
    filters: tuple[str, ...],
    to: str | None,
    own_group: bool,
    edit: bool,
    edit_with: str | None,
    rate: float | None,
    limit: int | None,
    execute: bool,
    yes: bool,
    everything: bool,
    bootstrap: str,
    output: str,
) -> None:
    """Send the dead letters in TOPIC back to the topics that they came from.

    Without --execute, the command only prints what it would send.

    Each record keeps its key, its value and its original headers. The error headers are removed,
    and a header counts how often the record has been sent back. The dead letters stay in TOPIC
    until retention deletes them, but later runs skip those that were sent back, unless you give
    --all. The exit code is 1 if a dead letter does not name its source topic, or has no copy of the
    record.

    Every group that reads a target topic sees the records again, not only the group in which they
    failed. The command names those other groups, and on a terminal it asks for confirmation.

    With --own-group, and always from an event store, a queue's jobs go to the topic
    barnabas-retry.SOURCE.GROUP instead. Only that group's workers read it.
    """
    if edit and edit_with is not None:
        raise Failure("Use one of --edit and --edit-with.", Exit.USAGE)
    if own_group and to is not None:
        raise Failure("Use one of --to and --own-group.", Exit.USAGE)
    editor = by_hand if edit else None if edit_with is None else by_command(edit_with)
    wanted = [parse_filter(each) for each in filters]
    plan = RedrivePlan(wanted, to, editor, rate, limit, everything, execute, own_group)

    async def body(plan: RedrivePlan, cluster: Cluster) -> Outcome:
        dlq = await DeadLetterTopic(cluster, topic).open()
        try:
            with ProgressBars(cluster.ports.clock.monotonic_ms) as bars:
                return await redrive(cluster, dlq, plan, partial(bars, "sent back"))
        finally:
            dlq.close()

    outcome = with_cluster(bootstrap, partial(body, plan._replace(execute=False)))
    warnings = with_admin(bootstrap, partial(other_readers, failed_in=outcome.failed_in()))
    for line in warnings:
        note(printable(line))
    if execute:
        if warnings and not yes and sys.stdin.isatty():
            click.confirm("Send them anyway?", abort=True, err=True)
        # Send only the dead letters that the dry run saw. Any that arrived since then might go to
        # topics that were not checked for other readers.
        checked = {(letter.partition, letter.record.offset) for letter, _ in outcome.moves}
        outcome.moves.clear()
        plan = plan._replace(filters=[lambda each: (each.partition, each.record.offset) in checked])
        outcome = with_cluster(bootstrap, partial(body, plan))
    _tell(outcome, execute, output)
    for name in sorted(each for each in outcome.failed_in() if each.startswith(RETRY_PREFIX)):
        note(f"Workers need Read on {name}. Only Barnabas's own find it without subscribing.")
    _fail_for_unsent(outcome)


def _fail_for_unsent(outcome: Outcome) -> None:
    if outcome.without_origin:
        raise Failure(
            f"{outcome.without_origin} of the dead letters do not say where they came from.",
            hint="Name a topic with --to.",
        )
    if outcome.without_queue:
        text = f"{counted(outcome.without_queue, 'dead letter')} cannot be sent back. {NOT_A_QUEUE}"
        raise Failure(text, hint="Name that topic with --to.")
    if outcome.without_record:
        raise Failure(
            f"{counted(outcome.without_record, 'dead letter')} cannot be sent back: the share "
            "group stored only the record's position, or Streams found it too large to copy.",
            hint="Read it with `barnabas consume TOPIC -p PARTITION --from OFFSET -n 1`. For later "
            "ones, set the group config barnabas.share.dead.letter.whole.record=true.",
        )


def _tell(outcome: Outcome, execute: bool, output: str) -> None:
    """Print what a redrive has sent, or in a dry run what it would send."""
    if output != "table":
        facts = {"executed": execute, "sent": outcome.sent, "edited": outcome.edited}
        emit({**facts, "records": [move.as_json() for move in outcome.moves]}, output)
        return
    if not execute:
        rows = [
            (
                move.letter.partition,
                move.letter.record.offset,
                move.to or "-",
                _short(move.letter.field("key")),
                move.letter.reason.exception or _short(move.letter.reason.message),
            )
            for move in outcome.moves
        ]
        columns = ["PARTITION", "OFFSET", "TO", "KEY", "EXCEPTION"]
        table(columns, rows, right=["PARTITION", "OFFSET"])
        count = sum(move.to is not None for move in outcome.moves)
        note(f"{counted(count, 'record')} would be sent. Do it with --execute.")
        return
    note(f"Sent {counted(outcome.sent, 'record')}, {outcome.edited} of them edited.")


def _origin(letter: DeadLetter) -> str:
    reason = letter.reason
    if reason.topic is None:
        return "-"
    if reason.offset is None:  # a source connector's record never reached the topic
        return reason.topic
    if reason.partition == RETRIED and is_job(letter.record):
        return f"{reason.topic}, retried"
    return f"{reason.topic}-{reason.partition} at {reason.offset}"


def _short(text: str | None) -> str | None:
    if text is None:
        return None
    line = " ".join(text.split())
    return line if len(line) <= _WIDE else line[: _WIDE - 1] + "…"


def _moment(ms: int) -> str:
    return datetime.fromtimestamp(ms / 1000, UTC).isoformat(timespec="milliseconds")

"""`barnabas topics purge` and `barnabas topics producers`, which work on partitions' contents."""

import sys
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

import click

from barnabas.cli.admin.confirmations import yes_option
from barnabas.cli.common.client_settings import client_settings
from barnabas.cli.common.options import bootstrap_option, examples, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.positions import option_position
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.progress import Failure as Cause
from barnabas.client.admin.storage import ActiveProducer
from barnabas.client.cluster import Cluster
from barnabas.client.consumer.last_records import last_records
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.positions import Anchor, Start, clamp
from barnabas.operations.exits import Failure
from barnabas.operations.explain import explain
from barnabas.operations.resets import beyond_the_end, in_the_future
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

ONLY_COMPACTED = (
    "records are only deleted from topics with cleanup.policy=delete. Send a record without a value "
    "for each key, or allow it with: barnabas configs alter topic TOPIC --append cleanup.policy=delete"
)

partition_option = click.option(
    "-p",
    "--partition",
    "only",
    type=click.IntRange(0),
    multiple=True,
    help="Only this partition. Repeatable.",
)


@click.command(
    "purge",
    epilog=examples(
        "barnabas topics purge orders --before -7d",
        "barnabas topics purge orders --before 2026-01-31T12:00:00Z --yes",
        "barnabas topics purge orders --partition 0 --before 1000",
    ),
)
@click.argument("topic")
@click.option(
    "--before",
    metavar="WHERE",
    default="end",
    show_default=True,
    help="end, OFFSET, -N (all but the last N of each partition), -1h (also ms s m d w), a time "
    "(ISO 8601) or @MILLISECONDS.",
)
@partition_option
@yes_option
@bootstrap_option
def purge(topic: str, before: str, only: tuple[int, ...], yes: bool, bootstrap: str) -> None:
    """Delete a topic's records before an offset or a time. The topic itself stays.

    The records are unreadable as soon as the command returns. The next retention run deletes their
    files, in whole segments. An offset beyond the end, or a time in the future, is refused.
    """
    where = option_position("--before", before)
    names = with_cluster(bootstrap, lambda cluster: _partitions(cluster, topic, only))
    topic_id = with_cluster(bootstrap, lambda cluster: cluster.topic(topic)).id
    kept = {}
    if where.anchor is Anchor.LAST:
        committed = {"isolation.level": "read_committed"}
        kept = last_records(client_settings(bootstrap, "consumer", committed), names, where.number)
    planned = with_cluster(bootstrap, lambda cluster: _plan(cluster, names, where, kept))
    offsets = {name: to for name, (start, to) in planned.items() if to > start}
    count = sum(to - planned[name][0] for name, to in offsets.items())
    if not offsets:
        note(f"{topic}: nothing to delete")
        return
    if not yes and sys.stdin.isatty():
        places = ", ".join(f"{index} below {to}" for (_, index), to in sorted(offsets.items()))
        click.confirm(f"Delete {count} offsets of {topic} (partition {places})?", abort=True)
        if with_cluster(bootstrap, lambda cluster: cluster.topic(topic)).id != topic_id:
            raise Failure(f"{topic} was deleted and created again meanwhile. Nothing was deleted.")
    try:
        starts = with_admin(bootstrap, lambda admin: admin.delete_records(offsets))
    except AdminError as error:
        _tell(topic, error.results, error.failures)
    else:
        _tell(topic, starts, {})


def _tell(
    topic: str, starts: Mapping[TopicPartition, int], causes: Mapping[TopicPartition, Cause]
) -> None:
    """Print each partition's new start offset or its error, and raise the first error."""
    for (_, index), start in sorted(starts.items()):
        note(f"{topic}-{index}: starts at {start}")
    failures = []
    for (_, index), cause in sorted(causes.items()):
        if isinstance(cause, KafkaError):
            refused = cause.code is ErrorCode.POLICY_VIOLATION and not cause.message
            text = ONLY_COMPACTED if refused else cause.message or f"{topic}-{index}"
            cause = KafkaError(cause.code, text)
        failures.append(explain(cause) or Failure(str(cause)))
    for failure in failures[1:]:
        note(failure.message)
    if failures:
        raise failures[0]


async def _partitions(cluster: Cluster, topic: str, only: Iterable[int]) -> list[TopicPartition]:
    """Return a topic's partitions, limited to `only` unless that is empty. Raises `KafkaError`."""
    state = await cluster.topic(topic)
    for index in only:
        if index not in state.partitions:
            raise KafkaError(
                ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{topic} has no partition {index}"
            )
    return [(topic, index) for index in sorted(set(only) or state.partitions)]


async def _plan(
    cluster: Cluster,
    partitions: list[TopicPartition],
    where: Start,
    kept: Mapping[TopicPartition, int],
) -> dict[TopicPartition, tuple[int, int]]:
    """Return each partition's start offset, and the offset below which records are to be deleted.

    For `--before -N`, `kept` has the offset at which each partition's last N records start. Raises
    `Failure` for a position beyond the end.
    """
    starts = await list_offsets(cluster, dict.fromkeys(partitions, EARLIEST))
    ends = await list_offsets(cluster, dict.fromkeys(partitions, LATEST))
    now_ms = cluster.ports.clock.wall_ms()
    time, found = where.time_ms(now_ms), dict(kept)
    if time is not None:
        at = await list_offsets(cluster, dict.fromkeys(partitions, time))
        found = {name: each.offset for name, each in at.items() if each.offset >= 0}
        if time > now_ms and not found:
            raise in_the_future()
    planned = {}
    for name in partitions:
        start, end = starts[name].offset, ends[name].offset
        to = start if where.anchor is Anchor.BEGINNING else found.get(name, end)
        if where.anchor is Anchor.OFFSET:
            to = where.number
            if to > end:
                raise beyond_the_end(name, to, end)
        planned[name] = (start, clamp(to, start, end))
    return planned


@click.command(
    "producers",
    epilog=examples(
        "barnabas topics producers orders", "barnabas topics producers orders -p 0 -o json"
    ),
)
@click.argument("topic")
@partition_option
@bootstrap_option
@output_option
def producers(topic: str, only: tuple[int, ...], bootstrap: str, output: str) -> None:
    """Show the idempotent and transactional producers that a topic's partitions have state for.

    The TRANSACTION column has the offset at which the producer's open transaction starts.
    """

    async def work(cluster: Cluster) -> list[ActiveProducer]:
        places = await _partitions(cluster, topic, only)
        described = await Admin.over(cluster).describe_producers(places)
        return sorted(each for active in described.values() for each in active)

    found = with_cluster(bootstrap, work)
    if output != "table":
        emit([_plain(producer) for producer in found], output)
        return
    columns = ["PARTITION", "PRODUCER", "EPOCH", "SEQUENCE", "LAST WRITE", "TRANSACTION"]
    rows = [
        (
            p.partition,
            p.id,
            p.epoch,
            _known(p.last_sequence),
            _moment(p.last_timestamp),
            _known(p.transaction_start),
        )
        for p in found
    ]
    table(columns, rows, right=[c for c in columns if c != "LAST WRITE"])


def _known(number: int) -> int | None:
    return None if number < 0 else number


def _moment(ms: int) -> str | None:
    if ms < 0:
        return None
    return datetime.fromtimestamp(ms / 1000, UTC).isoformat(timespec="milliseconds")


def _plain(producer: ActiveProducer) -> dict[str, object]:
    return {
        "partition": producer.partition,
        "producer_id": producer.id,
        "epoch": producer.epoch,
        "last_sequence": _known(producer.last_sequence),
        "last_timestamp": _known(producer.last_timestamp),
        "coordinator_epoch": _known(producer.coordinator_epoch),
        "transaction_start": _known(producer.transaction_start),
    }

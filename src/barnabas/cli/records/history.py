"""`barnabas history`: print the events of one key of an event store."""

import json
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final

import click

from barnabas.cli.common.client_settings import client_settings
from barnabas.cli.common.options import bootstrap_option, examples
from barnabas.cli.common.registry_option import registry_option
from barnabas.cli.common.session import with_cluster
from barnabas.cli.records.decoding import DecodingWriter, value_format_option
from barnabas.cli.records.formats import json_writer
from barnabas.client.cluster import Cluster
from barnabas.client.events.api import EventStore
from barnabas.client.events.records import StoredEvent
from barnabas.operations.escaping import printable_bytes
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.records.record import Record

_PAGE_EVENTS: Final = 200


@click.command(
    "history",
    epilog=examples(
        "barnabas history accounts ann",
        "barnabas history accounts ann --last 10",
        "barnabas history accounts ann --after 20 -o json | jq .value",
    ),
)
@click.argument("store")
@click.argument("key")
@click.option(
    "--after",
    type=click.IntRange(0),
    default=0,
    metavar="VERSION",
    help="Begin after this version.",
)
@click.option("-n", "--max", "limit", type=click.IntRange(1), help="Stop after this many events.")
@click.option("--last", type=click.IntRange(1), help="Print only this many of the newest events.")
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "json"]),
    default="text",
    show_default=True,
    help="text: the version, time, value and headers. json: one line per event, with all fields.",
)
@value_format_option
@registry_option
@bootstrap_option
def command(
    store: str,
    key: str,
    after: int,
    limit: int | None,
    last: int | None,
    output: str,
    value_format: str | None,
    schema_registry: str | None,
    bootstrap: str,
) -> None:
    """Print the events of KEY in the event store STORE, oldest first.

    The leader finds them by its index, without a scan of the topic. A key that has no events is an
    error. To print the events of all keys, use `barnabas consume STORE`.
    """
    if last and (after or limit):
        raise Failure("--last does not go with --after or --max.", Exit.USAGE)
    writer, labelled = (json_writer(), _as_json) if output == "json" else (_text_writer, _as_text)
    settings = client_settings(bootstrap, "consumer", {})
    decoding = DecodingWriter(writer, schema_registry, settings, None, value_format or "auto")

    async def work(cluster: Cluster) -> None:
        name = key.encode(errors="surrogateescape")
        async with EventStore.over(cluster, store) as opened:
            if not (version := (await opened.read(name, limit=0)).version):
                raise Failure(f"The key {key!r} has no events in {store}.", Exit.NOT_FOUND)
            start = max(version - last, 0) if last else after
            end = min(start + (limit or version), version)
            for at in range(start, end, _PAGE_EVENTS):
                for each in await opened.read(name, after=at, limit=min(end - at, _PAGE_EVENTS)):
                    record = Record(each.offset, each.timestamp, name, each.value, each.headers)
                    lines = decoding(store, each.partition, "CreateTime", [record]).splitlines()
                    click.echo(b"\n".join(labelled(each, line) for line in lines))

    try:
        with_cluster(bootstrap, work)
    except ValueError as error:
        raise Failure(sentence(error), Exit.USAGE) from None
    decoding.finish()


def _text_writer(_topic: str, _partition: int, _time_type: str, records: Iterable[Record]) -> bytes:
    lines = []
    for each in records:
        headers = (b"%b=%b" % (name.encode(), data or b"") for name, data in each.headers)
        lines.append(b"  ".join([b"null" if each.value is None else each.value, *headers]))
    return b"".join(printable_bytes(line) + b"\n" for line in lines)


def _as_text(event: StoredEvent, line: bytes) -> bytes:
    moment = datetime.fromtimestamp(event.timestamp / 1000, UTC).isoformat(timespec="milliseconds")
    return b"%6d  %b  %b" % (event.version, moment.encode(), line)


def _as_json(event: StoredEvent, line: bytes) -> bytes:
    """Add the event's own fields to a line of `consume --format json`."""
    return b'{"version": %d, "id": %b, %b' % (
        event.version,
        json.dumps(event.id).encode(),
        line[1:],
    )

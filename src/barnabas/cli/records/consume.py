"""`barnabas consume`: its options, and the choice of a consumer and an output format."""

import sys
from collections.abc import Mapping

import click

from barnabas.cli.common.client_settings import client_settings
from barnabas.cli.common.options import bootstrap_option, examples, given_settings
from barnabas.cli.common.output import note
from barnabas.cli.common.positions import option_position
from barnabas.cli.records.decoding import DecodingWriter, format_options
from barnabas.cli.records.formats import (
    RecordWriter,
    for_terminal,
    json_writer,
    raw_writer,
    template_writer,
)
from barnabas.cli.records.produce import Escaped
from barnabas.cli.records.reading import SETTINGS, ReadJob, print_as_member, print_partitions
from barnabas.cli.records.share_reading import print_queue
from barnabas.operations.exits import Exit, Failure
from barnabas.wording import counted

_NOT_WITH_SHARE_GROUP = "--share-group does not go with --from, --until, --partition, --read-committed or --group options."
_ISOLATION: Mapping[bool | None, str] = {True: "read_committed", False: "read_uncommitted"}
_SHARE_GROUP_HINT = (
    "The group decides what is delivered: see `barnabas groups reset-offsets`, and the group "
    "configs share.auto.offset.reset and share.isolation.level."
)


@click.command(
    "consume",
    epilog=examples(
        "barnabas consume orders",
        "barnabas consume orders --follow",
        "barnabas consume counts --value-format long --key-separator ' '",
        "barnabas consume orders --from -1h --format json | jq .value",
        "barnabas consume orders refunds -f '%t/%p@%o %k: %s\\n'",
        "barnabas consume orders --from 2026-01-01 --until 2026-02-01",
        "barnabas consume orders --from -10 --partition 0",
        "barnabas consume orders --from 2026-01-31T12:00:00Z --max 100 --key-separator '\\t'",
        "barnabas consume orders --group billing --from beginning",
        "barnabas consume jobs --share-group workers --follow",
        "barnabas consume images --max 1 --delimiter '' > cat.jpg",
    ),
)
@click.argument("topics", nargs=-1, required=True, metavar="TOPIC...")
@click.option(
    "--from",
    "start",
    metavar="WHERE",
    help="beginning, end, OFFSET, -N (the last N of each partition), -1h (also ms s m d w), a time "
    "(ISO 8601) or @MILLISECONDS. Default: beginning; with --follow and no group: end.",
)
@click.option(
    "--until", metavar="WHERE", help="Stop before this position; takes what --from takes."
)
@click.option("-n", "--max", "limit", type=click.IntRange(1), help="Stop after this many records.")
@click.option("-F", "--follow", is_flag=True, help="Don't stop at the end; wait for more.")
@click.option(
    "-p",
    "--partition",
    "only",
    type=click.IntRange(0),
    multiple=True,
    help="Read only this partition. Repeatable.",
)
@click.option(
    "-f",
    "--format",
    "form",
    metavar="raw|json|TEMPLATE",
    default="raw",
    show_default=True,
    help="raw: only values. json: one line per record with all fields; non-UTF-8 bytes appear as "
    '{"base64": "..."}. A template as in kcat: %s value, %k key, %t topic, %p partition, '
    "%o offset, %T timestamp, %h headers, %S and %K lengths, \\n, \\t.",
)
@click.option("-o", "--output", metavar="json", help="The same as --format json.")
@click.option(
    "-k",
    "--key-separator",
    type=Escaped(),
    metavar="TEXT",
    help="raw: print the key and TEXT before each value.",
)
@click.option(
    "-d",
    "--delimiter",
    type=Escaped(),
    metavar="TEXT",
    help="raw: what to print after a record. Default: \\n. With it, a terminal gets exact bytes too.",
)
@click.option(
    "--null",
    type=Escaped(),
    default="",
    metavar="TEXT",
    help="raw: print TEXT for a null key or value.",
)
@click.option(
    "--read-committed/--read-uncommitted",
    default=None,
    help="Stop at the first open transaction and leave out aborted ones (the default), or print their records too.",
)
@click.option(
    "-g",
    "--group",
    metavar="NAME",
    help="Join a consumer group: resume at its offsets, and commit what was printed. --from "
    "then applies only to partitions without a committed offset.",
)
@click.option(
    "--group-instance-id", metavar="ID", help="With --group: join as a static member with this id."
)
@click.option(
    "--group-protocol",
    type=click.Choice(["classic", "consumer"]),
    help="With --group: in classic the members assign partitions, and in consumer (KIP-848) the "
    "coordinator does. Default: classic.",
)
@click.option(
    "--share-group",
    metavar="NAME",
    help="Take records from a queue, and accept those that were printed. Without --follow, stop "
    "when none was available for 2 s.",
)
@format_options
@bootstrap_option
def command(
    topics: tuple[str, ...],
    start: str | None,
    until: str | None,
    limit: int | None,
    follow: bool,
    only: tuple[int, ...],
    form: str,
    output: str | None,
    key_separator: bytes | None,
    delimiter: bytes | None,
    null: bytes,
    read_committed: bool | None,
    group: str | None,
    group_instance_id: str | None,
    group_protocol: str | None,
    share_group: str | None,
    value_format: str | None,
    key_format: str | None,
    schema_registry: str | None,
    bootstrap: str,
) -> None:
    """Print the records of topics to stdout, up to their current end.

    Each partition's records are printed in order, but partitions are interleaved. On a terminal,
    control characters are escaped and binary formats are guessed. A pipe gets the stored bytes,
    unless a format or --schema-registry is given.
    """
    if output not in (None, "json"):
        raise Failure("-o takes json.", Exit.USAGE, "For kcat's and rpk's -o, use --from.")
    writer = _writer(output or form, delimiter, key_separator, null)
    guess = _guesses(output or form, delimiter)
    shows_keys = key_separator is not None or (output or form) == "json" or "%k" in form
    formats = key_format or (guess if shows_keys else None), value_format or guess
    options = {
        "isolation.level": _ISOLATION.get(read_committed),
        "group.id": group,
        "group.instance.id": group_instance_id,
        "group.protocol": group_protocol,
    }
    chosen = {name: value for name, value in options.items() if value is not None}
    if share_group is not None:
        if start or until or only or chosen:
            raise Failure(_NOT_WITH_SHARE_GROUP, Exit.USAGE, _SHARE_GROUP_HINT)
        settings = client_settings(bootstrap, "share", {}, {"group.id": share_group})
        decoder = DecodingWriter(writer, schema_registry, settings, *formats)
        print_queue(topics, settings, decoder, follow, limit)
        return
    if group_instance_id is not None and not (group or given_settings().get("group.id")):
        raise Failure("--group-instance-id needs --group.", Exit.USAGE)
    settings = client_settings(bootstrap, "consumer", SETTINGS, chosen)
    decoding = DecodingWriter(writer, schema_registry, settings, *formats) if any(formats) else None
    if "group.id" in settings and only:
        raise Failure("--group says which partitions are read; leave out --partition.", Exit.USAGE)
    job = ReadJob(
        list(dict.fromkeys(topics)),
        option_position("--from", start or _default_start(settings, follow)),
        frozenset(only),
        decoding or writer,
        settings,
        until=None if until is None else option_position("--until", until),
        follow=follow,
        limit=limit,
    )
    (print_as_member if "group.id" in settings else print_partitions)(job)
    if sys.stderr.isatty():
        note(f"{counted(job.count, 'record')} from {job.title} in {job.took_ms / 1000:.1f} s")
    if decoding is not None:
        decoding.finish()


def _default_start(settings: Mapping[str, object], follow: bool) -> str:
    reset = str(settings.get("auto.offset.reset", "none"))
    if reset in ("earliest", "latest"):
        return reset
    return "end" if follow and "group.id" not in settings else "beginning"


def _guesses(form: str, delimiter: bytes | None) -> str | None:
    """Return the default format for keys and values: "auto" to guess, or None for stored bytes.

    Formats are guessed only for plain output to a terminal, or if --schema-registry is on the
    command line. Otherwise a program may be reading the output.
    """
    source = click.get_current_context().get_parameter_source("schema_registry")
    for_a_person = sys.stdout.isatty() and delimiter is None and form != "json"
    return "auto" if for_a_person or source is click.core.ParameterSource.COMMANDLINE else None


def _writer(
    form: str, delimiter: bytes | None, key_separator: bytes | None, null: bytes
) -> RecordWriter:
    if form == "json":
        return json_writer()
    if form == "raw":
        writer = raw_writer(b"\n" if delimiter is None else delimiter, key_separator, null)
    else:
        try:
            if "%" not in form:
                raise ValueError(f"{form!r} is neither raw, json nor a template")
            writer = template_writer(form, null)
        except ValueError as error:
            hint = "A template looks like '%k: %s\\n'; see barnabas consume --help."
            raise Failure(f"--format: {error}.", Exit.USAGE, hint) from None
    return for_terminal(writer) if sys.stdout.isatty() and delimiter is None else writer

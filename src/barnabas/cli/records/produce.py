"""`barnabas produce`: its options, and the choice of a parser for the input."""

import os
from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from pathlib import PurePath
from typing import Any

import click

from barnabas.cli.common.client_settings import producer_configs
from barnabas.cli.common.options import bootstrap_option, examples, parse_pairs
from barnabas.cli.common.output import note
from barnabas.cli.common.session import with_cluster
from barnabas.cli.records import stdin
from barnabas.cli.records.encoding import EncodingInput, SchemaOptions, encoded, schema_options
from barnabas.cli.records.formats import FieldReader, JsonReader, RawReader, unescape
from barnabas.cli.records.inputs import (
    TABLE_SUFFIXES,
    CsvInput,
    ExactInput,
    Input,
    LineInput,
    Reader,
    has_header,
)
from barnabas.cli.records.sending import SendJob
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.records.compression import Codec
from barnabas.records.record import Headers
from barnabas.serialization.text import TextError, Transcoder
from barnabas.wording import counted


class Escaped(click.ParamType[bytes]):
    """The click type of an option that may contain backslash escapes, such as the one for a tab."""

    name = "text"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> bytes:
        """Return the option's text as bytes, with its escapes expanded."""
        try:
            return unescape(str(value))
        except ValueError as error:
            self.fail(str(error), param, ctx)


@dataclass(frozen=True)
class InputOptions:
    """The options that say how the input is read."""

    form: str
    key_separator: bytes | None
    key: str | None
    key_field: str | None
    null: bytes | None
    delimiter: bytes | None
    whole: bool
    separator: bytes | None
    columns: str | None
    encoding: str | None
    numbers: bool = False
    decimal: str | None = None
    by_schema: bool = False
    form_given: bool = True
    keep_quotes: bool = False
    suffix: str = ""
    """The extension of the file's name, in lower case."""

    def by_name(self, file: str) -> InputOptions:
        """Return the options with the format csv, if the file is named .csv or .tsv and is a table.

        The name alone is not enough: the file must have a clear header, or an option must imply a
        table. Otherwise each line stays a record, so that a first row of data is not mistaken for a
        header.
        """
        is_raw = self.whole or self.delimiter is not None or self.key_separator is not None
        if self.suffix not in TABLE_SUFFIXES or self.form_given or is_raw:
            return self
        of_tables = self.numbers, self.decimal, self.separator, self.columns, self.keep_quotes
        is_table = any((*of_tables, self.key_field, self.by_schema))
        is_table = is_table or has_header(stdin.start_of(file), self.encoding)
        return replace(self, form="csv") if is_table else self

    def check(self) -> None:
        """Raise `Failure` if options contradict each other or have invalid values."""
        exact = self.whole or self.delimiter is not None
        keys = [each for each in (self.key, self.key_separator, self.key_field) if each is not None]
        raw_only = self.key_separator is not None or self.whole
        csv_only = self.separator is not None or self.columns is not None
        typed = self.numbers or self.decimal is not None
        for wrong, text in (
            (self.keep_quotes and self.form != "csv", "--keep-quotes needs --format csv."),
            (typed and self.form != "csv", "--numbers and --decimal need --format csv."),
            (
                typed and self.by_schema,
                "The schema gives the types; leave out --numbers and --decimal.",
            ),
            (self.delimiter == b"", "The delimiter is empty. For one value in all, use --whole."),
            (self.key_separator == b"", "The key separator is empty. Use, for example, -k '\\t'."),
            (len(keys) > 1, "Use only one of --key, --key-separator and --key-field."),
            (self.form != "raw" and raw_only, "--key-separator and --whole need --format raw."),
            (
                self.form == "json" and (self.key is not None or self.null is not None),
                "--key and --null need --format raw or csv.",
            ),
            (self.form == "csv" and exact, "--delimiter ends raw records; CSV has --separator."),
            (self.form != "csv" and csv_only, "--separator and --columns need --format csv."),
            (
                self.separator is not None and self.separator not in _SEPARATORS,
                "--separator takes one ASCII character other than a quote or a line break.",
            ),
            (
                exact and self.encoding is not None,
                "--whole and --delimiter send bytes as they are; leave out --encoding.",
            ),
        ):
            if wrong:
                raise Failure(text, Exit.USAGE)
        try:
            Transcoder(self.encoding)
        except LookupError, ValueError:
            raise Failure(f"--encoding: {self.encoding!r} is unknown.", Exit.USAGE) from None

    def table(self, headers: Headers, survey: CsvInput | None = None) -> CsvInput:
        """Return a CSV parser.

        `survey` is the parser of an earlier pass over the input, which has found the numeric
        columns.
        """
        return CsvInput(
            headers,
            encoding=self.encoding,
            separator=None if self.separator is None else self.separator.decode(),
            columns=self.columns.split(",") if self.columns else None,
            key_field=self.key_field,
            null=None if self.null is None else self.null.decode(errors="replace"),
            numbers=None if survey is None else survey.number_columns(self.decimal),
            by_schema=self.by_schema,
            keep_quotes=self.keep_quotes,
        )

    def new_input(self, headers: Headers, max_bytes: int, survey: CsvInput | None = None) -> Input:
        """Return a new parser for one pass over the input."""
        if self.form == "csv":
            return self.table(headers, survey)
        exact = self.whole or self.delimiter is not None
        reader: Reader = RawReader(self.key_separator, self.null, headers, skip_blank=not exact)
        if self.key_field is not None:
            reader = FieldReader(self.key_field, headers)
        elif self.form == "json":
            # Allow longer lines, because JSON may escape one byte as six, as in \u0000.
            reader, max_bytes = JsonReader(headers), 6 * max_bytes
        if exact:
            return ExactInput(reader, None if self.whole else self.delimiter, max_bytes)
        guessed = not (self.form_given or self.key_field or self.key_separator)
        may_be_json = guessed or self.form == "json" or self.key_field is not None
        return LineInput(
            reader,
            self.encoding,
            max_bytes,
            guessed=guessed,
            may_be_json=may_be_json,
            suffix=self.suffix,
        )


_SEPARATORS = {bytes([code]) for code in range(1, 128)} - {b'"', b"\r", b"\n"}


def producer_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the shorthand options for producer settings. Pass their values to `producer_configs`."""
    codecs = click.Choice([codec.name.lower() for codec in Codec])
    for option in (
        click.option("--linger-ms", type=click.IntRange(0), help="Default: 5."),
        click.option("--batch-size", type=click.IntRange(1), help="Bytes. Default: 262144."),
        click.option("-z", "--compression", type=codecs, help="Default: none."),
        click.option("--acks", type=click.Choice(["all", "1", "0"]), help="Default: all."),
    ):
        command = option(command)
    return command


@click.command(
    "produce",
    epilog=examples(
        "echo hello | barnabas produce greetings",
        "barnabas produce access access.log",
        "barnabas produce users --key-separator '\\t' < users.tsv",
        'echo \'{"key":"k","value":{"n":1},"headers":{"trace":"7"}}\' | barnabas produce t -f json',
        "barnabas produce users users.csv --numbers --key-field id",
        "barnabas produce orders --key-field customer < orders.jsonl",
        "barnabas produce orders --value-schema latest < orders.jsonl",
        "barnabas consume orders -f json | barnabas produce copy -f json",
        "barnabas produce images --whole --key cat < cat.jpg",
        "barnabas produce events -f json --compression zstd --report < events.jsonl",
    ),
)
@click.argument("topic")
@click.argument("file", default="-", type=click.Path(readable=False, allow_dash=True))
@click.option(
    "-f",
    "--format",
    "form",
    type=click.Choice(["raw", "json", "csv"]),
    default="raw",
    help="raw: one value per line. json: one object per line with key, value, headers, timestamp "
    'and partition; bytes as {"base64": "..."}. csv: each row becomes a JSON object. '
    "Default: csv for a .csv or .tsv file with a clear header, otherwise raw. Without this option, "
    "a .json file of objects, or indented JSON, gives one record for each item of its array.",
)
@click.option(
    "-k",
    "--key-separator",
    type=Escaped(),
    metavar="TEXT",
    help="raw: split each line at TEXT into key and value.",
)
@click.option("--key", help="raw, csv: the key of every record.")
@click.option(
    "--key-field",
    metavar="NAME",
    help="Take the key from this CSV column, or from this field of plain JSON Lines (a.b if nested).",
)
@click.option("--null", type=Escaped(), metavar="TEXT", help="raw, csv: TEXT stands for null.")
@click.option(
    "-d",
    "--delimiter",
    type=Escaped(),
    metavar="TEXT",
    help="raw: what ends a record; the bytes are then sent exactly. Default: lines of text, "
    "without empty ones. \\0 suits `find -print0`.",
)
@click.option("--whole", is_flag=True, help="raw: all input is one value.")
@click.option(
    "--separator", type=Escaped(), help="csv: the character between cells. Default: detected."
)
@click.option("--keep-quotes", is_flag=True, help="csv: quotes are text, as in a database's TSV.")
@click.option("--columns", metavar="A,B,...", help="csv: names for a table without a header.")
@click.option(
    "--numbers", is_flag=True, help="csv: send columns of numbers as numbers. 007 stays text."
)
@click.option(
    "--decimal", type=click.Choice([".", ","]), help="csv: like --numbers, with this decimal mark."
)
@click.option("--encoding", help="Such as cp1252. Default: by byte order mark, else UTF-8.")
@click.option(
    "-H",
    "--header",
    "headers",
    multiple=True,
    metavar="KEY=VALUE",
    help="Add a header to every record. Repeatable.",
)
@click.option(
    "-p", "--partition", type=click.IntRange(0), help="Send all records to this partition."
)
@click.option(
    "--ignore-partition",
    is_flag=True,
    help='json: ignore the "partition" field, and partition by key.',
)
@schema_options
@producer_options
@click.option("--level", type=int, help="Compression level; the range depends on the codec.")
@click.option("--report", is_flag=True, help="Print the last offset of each partition at the end.")
@bootstrap_option
def command(
    topic: str,
    file: str,
    headers: tuple[str, ...],
    partition: int | None,
    ignore_partition: bool,
    acks: str | None,
    compression: str | None,
    level: int | None,
    batch_size: int | None,
    linger_ms: int | None,
    report: bool,
    bootstrap: str,
    **reading: Any,
) -> None:
    """Send records from FILE or stdin to TOPIC: lines, JSON or CSV.

    Records with a key go to the partition that every Kafka client would choose. A file is checked
    before anything is sent. Exit code 0 means that everything was acknowledged.
    """
    schemas = SchemaOptions(*(reading.pop(each.name) for each in fields(SchemaOptions)))
    given = click.get_current_context().get_parameter_source("form")
    form_given = given is not click.core.ParameterSource.DEFAULT
    options = InputOptions(
        **reading,
        by_schema=bool(schemas.value_schema),
        form_given=form_given,
        suffix=PurePath(file).suffix.lower(),
    ).by_name(file)
    options.check()
    survey = options.table(()) if options.numbers or options.decimal else None
    pairs = [pair for text in headers for pair in parse_pairs([text], "--header").items()]
    fixed: Headers = tuple(
        (os.fsencode(name).decode(errors="replace"), os.fsencode(value)) for name, value in pairs
    )
    client, config = producer_configs(bootstrap, acks, compression, batch_size, linger_ms, level)
    keys = schemas.encoder(topic, "key", bootstrap, options.form == "csv")
    values = schemas.encoder(topic, "value", bootstrap, options.form == "csv")
    try:
        key = encoded(keys, None if options.key is None else os.fsencode(options.key), "--key")
    except TextError as error:
        raise Failure(sentence(error), Exit.USAGE) from None

    def new_input() -> Input:
        source = options.new_input(fixed, config.max_request_size, survey)
        return EncodingInput(source, keys, values) if keys or values else source

    with stdin.opened(file, twice=survey is not None) as fd:
        job = SendJob(fd, topic, new_input, config, key, partition, ignore_partition, survey)
        try:
            with_cluster(bootstrap, job.run, config=client)
        finally:
            _summary(job, report)
    if job.tally.error is not None:
        raise job.tally.error


def _summary(job: SendJob, report: bool) -> None:
    tally, topic = job.tally, job.topic
    seconds = tally.took_ms / 1000
    if tally.delivered or tally.failed:
        lost = f", {tally.failed} not delivered" if tally.failed else ""
        rate = tally.delivered / seconds if seconds > 0 else 0.0
        sent = counted(tally.delivered, "record")
        note(f"{sent} to {topic} in {seconds:.1f} s ({rate:,.0f}/s){lost}")
        for line in job.source.summary() if job.source else ():
            note(line)
    if report:
        for partition, offset in sorted(tally.last_offsets.items()):
            note(f"partition {partition}: last offset {offset}")

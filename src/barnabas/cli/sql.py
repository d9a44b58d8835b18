"""`barnabas sql`."""

import gc
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click

from barnabas.cli.common.client_settings import client_settings
from barnabas.cli.common.options import bootstrap_option, examples
from barnabas.cli.common.output import note, table
from barnabas.cli.common.positions import option_position
from barnabas.cli.common.progress import ProgressBars
from barnabas.cli.records.decoding import format_options
from barnabas.host.clock import monotonic_ms
from barnabas.operations.escaping import printable, printable_json
from barnabas.operations.exits import Exit, Failure

if TYPE_CHECKING:
    from barnabas.sql import Result

_TABLE_ROWS: Final = 10_000
_FILE_FORMATS: Final = ("json", "jsonl", "csv", "parquet")


@click.command(
    "sql",
    epilog=examples(
        'barnabas sql "select country, sum(amount) as total from orders group by 1" -o json',
        'barnabas sql "show tables"',
        'barnabas sql "describe orders"',
        'barnabas sql "select * from orders limit 5"',
        'barnabas sql "select _key, value from counts" --value-format long',
        "barnabas sql 'select count(*) from \"web.clicks\"' --from -5m --watch",
        'barnabas sql "from orders" --from 2026-01-01 --until 2026-02-01 --file january.parquet',
    ),
)
@click.argument("query")
@click.option(
    "--from",
    "start",
    metavar="WHERE",
    default="beginning",
    help="Read from here: OFFSET, -N (the last N of each partition), -1h (also ms s m d w), "
    "a time (ISO 8601) or @MILLISECONDS. Default: beginning.",
)
@click.option("--until", metavar="WHERE", default="end", help="Stop before this position.")
@click.option(
    "--time-zone",
    metavar="ZONE",
    default="UTC",
    show_default=True,
    help="The time zone, such as Asia/Tokyo, for times in --from, --until and the query that "
    "have none.",
)
@click.option(
    "-w",
    "--watch",
    is_flag=True,
    help="Repeat the query until Ctrl-C, including new records each time.",
)
@click.option(
    "--interval",
    type=click.FloatRange(0.05, 86_400),
    default=2.0,
    show_default=True,
    metavar="SECONDS",
    help="The pause between runs of --watch.",
)
@click.option(
    "-o",
    "--output",
    type=click.Choice(["table", *_FILE_FORMATS]),
    help="How to print the result. Default: table, or the extension of --file.",
)
@click.option(
    "--file", type=click.Path(dir_okay=False, path_type=Path), help="Write the result to this file."
)
@click.option("--keep-unparsed", is_flag=True, help="Keep undecodable values instead of failing.")
@click.option("--as-written", is_flag=True, help="Read each record by its own schema version.")
@click.option(
    "--memory-limit",
    default="384MB",
    show_default=True,
    metavar="SIZE",
    help="The query's memory limit. Larger sorts, joins and groupings spill to $TMPDIR.",
)
@format_options
@bootstrap_option
def command(
    query: str,
    start: str,
    until: str,
    time_zone: str,
    watch: bool,
    interval: float,
    output: str | None,
    file: Path | None,
    keep_unparsed: bool,
    as_written: bool,
    memory_limit: str,
    value_format: str | None,
    key_format: str | None,
    schema_registry: str | None,
    bootstrap: str,
) -> None:
    """Run a query in DuckDB's SQL over the committed records of topics.

    Each topic is a table. The fields of its JSON values are columns, in addition to _key,
    _timestamp, _partition, _offset and _headers. Put names that contain - or . in double quotes.
    """
    form = _format(output, file, watch)
    first = option_position("--from", start, time_zone)
    last = option_position("--until", until, time_zone)
    try:
        with _quick_imports():
            settings = client_settings(bootstrap, "consumer")
            from barnabas.sql import NoFields, Session, SqlError, UnknownTopic
    except ImportError as error:
        raise Failure(str(error), Exit.USAGE) from None
    try:
        session = Session(
            settings,
            schema_registry=schema_registry,
            memory_limit=memory_limit,
            only_used_columns=True,
            keep_columns=watch,
        )
    except (SqlError, ValueError) as error:
        raise Failure(str(error), Exit.USAGE) from None
    with _sigterm_as_interrupt(), session:
        while True:
            try:
                with ProgressBars(monotonic_ms) as bars:
                    result = session.execute(
                        query,
                        start=first,
                        until=last,
                        keep_unparsed=keep_unparsed,
                        as_written=as_written,
                        progress=bars,
                        time_zone=time_zone,
                        key_format=key_format or "auto",
                        value_format=value_format or "auto",
                    )
                if watch and form == "table":
                    click.clear()
                _deliver(result, form, file)
                for warning in result.warnings:
                    note(f"warning: {warning}")
            except SqlError as error:
                code = Exit.NOT_FOUND if isinstance(error, UnknownTopic) else Exit.USAGE
                if not (watch and isinstance(error, NoFields)):
                    raise Failure(str(error), code) from None
                note("waiting for records")
            if not watch:
                return
            threading.Event().wait(interval)


@contextmanager
def _quick_imports() -> Iterator[None]:
    """Speed up the imports in the block, which take most of the time of a small query.

    Modules never become garbage, so the garbage collector is off during the block and skips them
    afterwards.
    """
    if "barnabas.sql" in sys.modules:
        yield
        return
    # Pyarrow imports numpy if it is installed, but needs it only for conversions to its arrays.
    modules: dict[str, Any] = sys.modules
    hides_numpy = modules.setdefault("numpy", None) is None
    gc.disable()
    try:
        yield
    finally:
        if hides_numpy:
            del modules["numpy"]
        gc.freeze()
        gc.enable()


@contextmanager
def _sigterm_as_interrupt() -> Iterator[None]:
    """Treat SIGTERM like Ctrl-C, so that the session still deletes its local copies of the topics."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)


def _format(output: str | None, file: Path | None, watch: bool) -> str:
    if file is not None:
        form = output or file.suffix.lower().removeprefix(".")
        if form not in _FILE_FORMATS:
            raise Failure(f"--file needs -o with one of {', '.join(_FILE_FORMATS)}.", Exit.USAGE)
        return form
    if output == "parquet" and (watch or sys.stdout.isatty()):
        raise Failure("Parquet is binary; name a file with --file.", Exit.USAGE)
    return output or "table"


def _deliver(result: Result, form: str, file: Path | None) -> None:
    if form == "table":
        _print_table(result)
    elif file is None:
        _write(result, form, sys.stdout.buffer)
    else:
        # Write to a temporary file, so that a failed query does not destroy the previous result.
        # Devices and pipes are written directly.
        is_special = file.exists() and not file.is_file()
        draft = file if is_special else file.with_name(f".{file.name}.partial")
        try:
            with open(draft, "wb") as out:
                _write(result, form, out)
            if not is_special:
                draft.replace(file)
        except OSError as error:
            raise Failure(f"Cannot write {file}: {error.strerror or error}.") from None
        finally:
            if not is_special and draft.exists():
                draft.unlink()
    sys.stdout.flush()


def _print_table(result: Result) -> None:
    from barnabas.sql.output import as_text, column_names, rows

    names = [printable(name) for name in column_names(result)]
    kinds = [str(kind) for kind in result.reader.schema.types]
    numeric = ("int", "uint", "float", "double", "decimal")
    shown = [list(map(as_text, row)) for row in islice(rows(result), _TABLE_ROWS + 1)]
    right = [name for name, kind in zip(names, kinds, strict=True) if kind.startswith(numeric)]
    table(names, shown[:_TABLE_ROWS], right=right)
    if len(shown) > _TABLE_ROWS:
        note(f"Only the first {_TABLE_ROWS} rows are shown; -o json, csv and parquet give all.")


def _write(result: Result, form: str, out: BinaryIO) -> None:
    from barnabas.sql.output import as_json, column_names, csv_lines, rows

    names = column_names(result)
    if form == "parquet":
        import pyarrow.parquet as pq

        from barnabas.sql.output import parquet_batches, parquet_schema

        with pq.ParquetWriter(out, parquet_schema(result), compression="zstd") as writer:
            for batch in parquet_batches(result):
                writer.write_batch(batch)
    elif form == "csv":
        on_terminal = out.isatty()
        for line in csv_lines(names, rows(result)):
            out.write((printable(line[:-2]) + "\n" if on_terminal else line).encode())
    else:
        lines = (printable_json(as_json(dict(zip(names, r, strict=True)))) for r in rows(result))
        if form == "jsonl":
            out.writelines(f"{line}\n".encode() for line in lines)
            return
        out.write(b"[")
        out.writelines(f"{',' if at else ''}\n  {line}".encode() for at, line in enumerate(lines))
        out.write(b"\n]\n")

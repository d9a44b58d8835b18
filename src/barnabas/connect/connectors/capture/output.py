"""The last steps before a capture task sends its events, the same for both databases.

They add headers, handle TRUNCATE, report rows that can't be converted, and mark the first and last
events of a snapshot.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, TypeAlias
from uuid import uuid4

from barnabas.connect import forms
from barnabas.connect.change_events import REPEAT_HEADER, SHARED_HEADER
from barnabas.connect.config import Config
from barnabas.connect.connector import Context, SourceContext
from barnabas.connect.connectors.capture.events import Table
from barnabas.connect.connectors.capture.jobs import Jobs, Tables
from barnabas.connect.connectors.capture.kinds import Cells
from barnabas.connect.connectors.capture.selection import table_topic
from barnabas.connect.errors import DataError, MismatchError
from barnabas.connect.patterns import topic_name
from barnabas.connect.records import Headers, Record

MakeEnvelopeFields: TypeAlias = Callable[[Table, int, str], dict[str, Any]]
"""Builds an envelope's `source` and timestamps. The arguments are the table, the time in
microseconds and the value of `source.snapshot`.
"""


class Output:
    """Applies the settings for Debezium's headers, for TRUNCATE and for rows that fail.

    Unless `event.processing.failure.handling.mode` is `fail`, the constructor replaces
    `context.report` with a function that only logs a warning.
    """

    def __init__(self, config: Config, context: SourceContext, connector: str) -> None:
        """`connector` is Debezium's name for the database system, such as "postgresql"."""
        self._config, self._context = config, context
        self._headers: Headers = ()
        if forms.Capture(config).context_headers and config["extended.headers.enabled"]:
            names = ("connectorLogicalName", "taskId", "connectorName", "runId")
            texts = config["topic.prefix"], "0", connector, str(uuid4())
            self._headers = tuple(
                zip((f"__debezium.context.{n}" for n in names), texts, strict=True)
            )
        if config["event.processing.failure.handling.mode"] != "fail":
            context.report = lambda _record, error: context.log.warning(
                "An event is skipped: %s", error
            )

    def with_headers(self, records: list[Record]) -> list[Record]:
        """Add the `__debezium.context.*` headers to the records in place, and return the list."""
        for record in records if (headers := self._headers) else ():
            record.headers = (*record.headers, *headers) if record.headers else headers
        return records

    def wants_truncates(self) -> bool:
        """Whether the caller should pass a TRUNCATE to `truncate`."""
        older = self._config.raw.get("truncate.handling.mode", "").strip()  # it can only be "skip"
        return "t" not in self._config["skipped.operations"] and not older

    def truncate(
        self, table: Table, facts: dict[str, Any], others: Iterable[tuple[str, str]]
    ) -> list[Record]:
        """Return the event for a TRUNCATE of `table`, or nothing if it is reported.

        `others` has the schema and name of each captured table that was not truncated. If the
        transforms route one of them to the same topic, the event gets `SHARED_HEADER`. That header
        tells sinks that the topic also has rows which were not deleted.
        """
        context = self._context
        event = table.event("t", None, None, None, facts)
        if context.needs_key(event):
            reason = (
                f"the TRUNCATE of {table.shape.name} can't be sent: its topic is "
                "compacted and takes no event without a key. With skipped.operations=t "
                "capture goes on, and the topic and its copies keep the old rows"
            )
            context.report(event, MismatchError(reason))
            return []
        topics = (topic_name(table_topic(self._config, *each)) for each in others)
        routed = context.topic_of(event)
        if routed is not None and any(
            each != event.topic and context.topic_of(event.replace(topic=each)) == routed
            for each in topics
        ):
            event.headers = [(SHARED_HEADER, "true")]
        return [event]


def handle_signal(context: Context, jobs: Jobs, cells: Cells, tables: Tables) -> None:
    """Carry out a signal, such as a user's request for a snapshot, and log the outcome.

    `cells` has the signal's id, type and data, in that order.
    """
    name, kind, data = [*cells, None, None, None][:3]
    try:
        done = jobs.obey(kind, data, tables)
    except (ValueError, TypeError, RecursionError) as error:
        context.log.error("The signal %r was not carried out: %s", name, error)
    else:
        context.log.info("Signal %r: %s", name, done)


def read_events(
    context: Context, table: Table, rows: Sequence[Cells], facts: dict[str, Any]
) -> list[Record]:
    """Convert a query's rows to read events, and report the rows that can't be converted."""
    records = []
    for cells in rows:
        try:
            records.append(table.read_event(cells, facts))
        except DataError as error:
            context.report(table.raw_record(cells), error)
    return records


def repeated_events(
    context: Context, table: Table, rows: Sequence[Cells], facts: dict[str, Any]
) -> list[Record]:
    """Return read events for rows that were sent before.

    They get `REPEAT_HEADER`, so that sinks which only append can skip them.
    """
    records = read_events(context, table, rows, facts)
    for record in records:
        record.headers = [(REPEAT_HEADER, "true")]
    return records


def _mark(record: Record, place: str) -> None:
    record.value["source"] = {**record.value["source"], "snapshot": place}


def marked(tables: Iterable[Iterable[list[Record]]], *, per_table: bool) -> Iterator[list[Record]]:
    """Yield a snapshot's batches, with `source.snapshot` set on the first and last events.

    `tables` yields the batches of each table. With `per_table`, the first and last event of each
    table are marked too.
    """
    held: list[Record] = []  # one batch is held back, to know which record is the last
    for batches in tables:
        earlier = held
        for records in batches:
            if per_table and records and held is earlier:
                _mark(records[0], "first_in_data_collection")
            if records and not held:
                _mark(records[0], "first")
            elif held or not records:
                yield held if records else []
            held = records or held
        if per_table and held and held[-1].value["source"]["snapshot"] != "first":
            _mark(held[-1], "last_in_data_collection")
    if held:
        _mark(held[-1], "last")
        yield held

"""Reads the catalog at intervals, to find the schema changes that the log does not show.

A review compares each captured table with its last layout (`layouts.py`), in which a column is known
by its number. It stops the task if a masked column would be sent under another name, and queues a
table whose rows have changed without an event. All its queries share one snapshot. Otherwise a
migration that commits between two of them would show a table that has never existed.
"""

from collections.abc import Sequence
from functools import cache, cached_property, partial
from typing import Final

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.coverage import Coverage
from barnabas.connect.connectors.capture.jobs import Jobs, SnapshotJob
from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.capture.selection import table_topic
from barnabas.connect.connectors.postgres import pgoutput
from barnabas.connect.connectors.postgres.catalog import Catalog, Published
from barnabas.connect.connectors.postgres.incremental import order_of
from barnabas.connect.connectors.postgres.layouts import (
    Layout,
    check_passing_names,
    check_protected,
    dump_layouts,
    layouts_of,
    load_layouts,
    silent_change,
)
from barnabas.connect.connectors.postgres.publication import Publication
from barnabas.connect.connectors.postgres.snapshots import snapshot_query
from barnabas.connect.connectors.postgres.tables import TableInfo, quoted
from barnabas.connect.patterns import check_distinct_topics
from barnabas.host.clock import monotonic_ms

REVIEW_MS: Final = 1000
"""The minimum time between two reviews. It grows if reviews would take over 1% of the time."""


class CatalogReview:
    """What the task knows of the tables, as of its last review."""

    def __init__(
        self,
        config: Config,
        context: Context,
        catalog: Catalog,
        selection: Protection,
        jobs: Jobs,
        *,
        layouts: str | None,
        lacking: str | None,
    ) -> None:
        """`layouts` and `lacking` are saved state from the offset (`layouts.py`, `coverage.py`)."""
        self._config, self._context = config, context
        self.catalog, self.selection = catalog, selection
        self._warn = cache(partial(context.log.warning, "%s"))
        self.layouts = layouts
        self.coverage = Coverage(config, context.log, selection, jobs, lacking, self._has_key)
        self.published: dict[int, Published] = {}
        self.captured: dict[int, TableInfo] = {}
        self.due_ms = 0

    @cached_property
    def publication(self) -> Publication:
        """The publication, which is looked up and checked at its first use."""
        return Publication(self._config, self._context, self.selection, self.catalog)

    def check_tables(self, *, reading: bool) -> None:
        """Check the tables before the slot is created, so that a failure leaves no slot behind.

        With `reading`, each snapshot query is tried too.
        """
        catalog, planned = self.catalog, self.publication.planned()
        captured = self.describe(planned)
        self.publication.check_lists(captured, planned)
        self._check_definitions(captured)
        for info in captured:
            if reading and self.selection.snapshots(info.full_name):
                catalog.rows(f"{snapshot_query(catalog, self._config, info)} LIMIT 0")

    def _check_definitions(self, captured: Sequence[TableInfo]) -> None:
        """Check the tables against the config, at the start and after DDL."""
        self.publication.check_partitions(captured)
        columns = {each.full_name: [a.name for a in each.attributes] for each in captured}
        self.selection.warn_of_unmatched(self._warn, columns)
        for info in (each for each in captured if each != self.captured.get(each.oid)):
            table = self.catalog.table(info, info.relation())
            if not table.shape.identified and self._config["snapshot.mode"] != "initial_only":
                self._warn(
                    f"The key of {info.full_name} is not part of its replica identity, so its "
                    "deletes can't be captured. Set REPLICA IDENTITY FULL."
                )

    def survey(self) -> None:
        """Pass the columns of all tables, captured or not, to the `Protection`."""
        if self.selection.is_needed:
            self.selection.survey(self.catalog.columns())

    def describe(self, published: Sequence[Published]) -> list[TableInfo]:
        """Return the descriptions of those published tables that are captured."""
        wanted = [each for each in published if self.selection.captures(each.schema, each.name)]
        check_distinct_topics(
            (quoted(t.schema, t.name), table_topic(self._config, t.schema, t.name)) for t in wanted
        )
        return self.catalog.describe(wanted)

    def run(self, *, streaming: bool = True) -> None:
        """Read the catalog, and queue the tables whose rows have changed without an event."""
        began = monotonic_ms()
        with self.catalog.reading():
            published = self.catalog.published()
            self.survey()
            captured = {info.oid: info for info in self.describe(published)}
        self.published = {each.oid: each for each in published}
        before = load_layouts(self.layouts or "")
        text = dump_layouts(layouts_of(captured.values(), self.published, self.selection, before))
        if streaming:
            self.publication.check_lists(list(captured.values()), published)
        if streaming and (captured != self.captured or text != self.layouts):
            self._check_definitions(list(captured.values()))
        if self.layouts not in (None, text):
            everything = self.publication.all_tables
            for oid, info in captured.items():
                if why := silent_change(
                    info, before.get(oid), self.selection, all_tables=everything
                ):
                    self.coverage.lacks(info, why, repeats=before.get(oid, Layout()).is_of(info))
            for oid in (oid for oid in before.keys() - captured.keys() if before[oid].marks):
                known = [
                    t for t in (*self.captured.values(), *captured.values()) if before[oid].is_of(t)
                ]
                self._context.log.warning(
                    "%s was dropped, replaced, renamed or is not captured any more. Its rows get "
                    "no delete events, so copies keep them.",
                    known[0].full_name if known else f"The table with the oid {oid}",
                )
        if captured != self.captured or text != self.layouts:
            self.publication.warn_of_blocked_writes()
            for oid, info in captured.items():
                check_protected(info, before.get(oid, Layout()), self.selection)
        self.layouts, self.captured = text, captured
        self.due_ms = monotonic_ms() + max(REVIEW_MS, 100 * (monotonic_ms() - began))

    def _has_key(self, info: TableInfo) -> bool:
        key = self.catalog.table(info, info.relation()).key
        try:
            return bool(order_of(info, SnapshotJob(info.oid, False), key))
        except ValueError:
            return False

    def check_relation(self, relation: pgoutput.Relation, info: TableInfo | None, xid: int) -> None:
        """Raise `ConnectError` if rows with the relation's columns may expose protected data.

        `info` is the table's present description, and `xid` the rows' transaction.
        """
        name, protection = f"{relation.schema}.{relation.name}", self.selection
        columns, now = [c.name.lower() for c in relation.columns], self.captured.get(relation.oid)
        today = info.full_name if info and info.full_name != name else ""
        protection.check(name, columns, lambda: columns if now else (), today)
        if info is not None:
            protection.check_generated(info.full_name, info.sources)
        if info and now and now.relation() != relation:
            dropped = self.catalog.dropped(relation, xid)
            layout = load_layouts(self.layouts or "")[now.oid]
            check_passing_names(relation, xid, info, dropped, layout, protection)

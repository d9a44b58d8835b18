"""The PostgreSQL source task: a consistent snapshot, then the changes from a replication slot.

A task goes through these phases:

| phase     | state                 | module         | ends when                                 |
|-----------|-----------------------|----------------|-------------------------------------------|
| starting  | inside `start`        | `startup.py`   | the publication, slot and offset exist    |
| snapshot  | `_snapshot` is set    | `snapshots.py` | all rows are sent; skipped if none is due |
| streaming | `_changes` is set     | `streaming.py` | the task stops                            |

With `snapshot.mode=initial_only` there is no slot, and the task is idle after the snapshot.

Snapshot. A new slot exports an MVCC snapshot at exactly the position where its stream starts, so
each change is either in the rows or in the stream. Every offset in this phase has `snapshot: true`,
and an interrupted snapshot starts over. The slot then already exists, and the rows are newer than
its position. The stream repeats the changes in between, so copies end up correct and lose no
delete.

Streaming. Each poll that has records ends with the offset that covers them. The slot is confirmed
only up to offsets that are stored, so the server keeps every change that may still be needed.
`position.py` explains how a restart resumes exactly. Two things run alongside the stream:

- `review.py` reads the catalog at intervals, to find schema changes that alter rows without an event.
- Incremental snapshots send a table's rows again, after a signal or such a schema change
  (`incremental.py`).
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from barnabas.connect import forms
from barnabas.connect.config import Config, matches
from barnabas.connect.connector import Context, Polled, SourceOffsets
from barnabas.connect.connectors.capture.jobs import Jobs
from barnabas.connect.connectors.capture.large_offsets import PART, is_packed
from barnabas.connect.connectors.capture.output import Output
from barnabas.connect.connectors.capture.selection import Selection
from barnabas.connect.connectors.capture.settings import ACCEPTED
from barnabas.connect.connectors.capture.signal_topic import consumer_settings
from barnabas.connect.connectors.postgres.catalog import Catalog
from barnabas.connect.connectors.postgres.connection import explained, psycopg2
from barnabas.connect.connectors.postgres.envelopes import Envelopes
from barnabas.connect.connectors.postgres.layouts import load_layouts
from barnabas.connect.connectors.postgres.position import Diverged, WalProgress
from barnabas.connect.connectors.postgres.replication import Replication
from barnabas.connect.connectors.postgres.review import REVIEW_MS, CatalogReview
from barnabas.connect.connectors.postgres.settings import (
    REFUSED,
    UNUSED,
    UNUSED_WITHOUT_JAVA,
    SourceBase,
    check_form,
)
from barnabas.connect.connectors.postgres.snapshots import read_snapshot
from barnabas.connect.connectors.postgres.startup import Startup, accept_gap
from barnabas.connect.connectors.postgres.streaming import ChangeStream
from barnabas.connect.errors import ConnectError, Unavailable
from barnabas.connect.records import Record
from barnabas.host.clock import monotonic_ms, wall_ms

_MESSAGES_IN_LOG: Final = 140000


class PostgresSource(SourceBase):
    """Sends a snapshot of a PostgreSQL database's tables, and then every change from its log.

    One task reads one database. Both the snapshot and the stream respect the publication's column
    lists and row filters. With `publication.autocreate.mode=filtered`, matching tables are added to
    the publication, and never removed. The task fails if a listed table can't be captured, or if
    the names of two tables give the same topic.

    A record's key is the table's primary key. If the replica identity is an index that does not
    contain the primary key, the key is that index. Columns in `message.key.columns` must be part of
    the replica identity, or each delete is a bad record. If the primary key is DEFERRABLE, each
    delete is followed by the row that has that key now, if there is one. When an update changes the
    key, its unchanged large values are read from the table.

    The task fails if a mask would give different rows the same key. It also fails if a mask names a
    partitioned table while the rows are sent under the names of its partitions, or the reverse.
    Masked columns are kept out of dead letters and offsets. An incremental snapshot that is ordered
    by a masked column therefore starts over after a restart.

    The signal types are `execute-snapshot`, `stop-snapshot`, `pause-snapshot`, `resume-snapshot`
    and `log`. The data of `execute-snapshot` lists the tables in `data-collections`. It may also
    have `surrogate-key`, a NOT NULL column to order by, and `additional-conditions`, a list of
    `{"data-collection": ..., "filter": "SQL"}`. To send a signal through Kafka, write it to
    partition 0 of `signal.kafka.topic`. Its key must be the `topic.prefix`, and its value is JSON
    with `type` and `data`. A signal that can't be carried out is logged as an error.

    To send a TRUNCATE, the connector needs the DescribeConfigs permission on the table's topic.
    """

    exactly_once = True
    accepted = ACCEPTED
    unused = UNUSED
    refused = REFUSED

    _startup: Startup | None = None
    _snapshot: Iterator[list[Record]] | None = None
    _changes: ChangeStream | None = None

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check the settings for the signal topic's consumer, masks and snapshot overrides.

        Also refuse values that work only with `output.form=java`, unless that is set.
        """
        if "kafka" in config["signal.enabled.channels"]:
            consumer_settings(config, context)
        Selection(config)
        check_form(config)

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Check the offsets that a user sets.

        The slot can't be moved back, so a reset leads to a new snapshot.
        """
        del config, context
        for offset in (offset for partition, offset in offsets if offset and PART not in partition):
            if type(offset.get("lsn_commit")) is not int:
                raise ConnectError("an offset must be null or have an integer 'lsn_commit'")
            try:
                plain = {name: value for name, value in offset.items() if not is_packed(value)}
                WalProgress(offset, 0, ""), Jobs(plain.get("incremental"))
                load_layouts(plain.get("tables", ""))
            except ValueError, TypeError, KeyError, AttributeError:
                raise ConnectError(
                    "keep 'tables' and 'incremental' as they are, or remove them"
                ) from None
        return False

    def start(self) -> None:
        """Connect, check the stored offset, and prepare the snapshot or the stream."""
        config, context = self.config, self.context
        self._load("tables")
        self._form, self._output = forms.Capture(config), Output(config, context, "postgresql")
        beats = self._form.heartbeats_and_messages and config["heartbeat.interval.ms"]
        self._beat_ms = 0 if beats else None
        for key in () if self._form.heartbeats_and_messages else config.raw:
            if matches(key, UNUSED_WITHOUT_JAVA):
                context.log.warning("The setting %s is not used without output.form=java.", key)
        with explained():
            self._catalog = self._open_catalog()
            layouts, lacking = self._large["tables"].load(), self._large["lacking"].load()
            parts = config, context, self._catalog, self._selection, self._jobs
            self._review = CatalogReview(*parts, layouts=layouts, lacking=lacking)
            self._review.survey()
            self._startup = startup = Startup(config, context, self._review, self._store)
            if self._mode == "initial_only":
                self._start = startup.without_slot(self._offset)
            else:
                self._replication = self._open_replication()
                self._start = startup.with_slot(self._offset, self._replication, self._jobs)
            self._progress = self._start.progress
            self._envelopes = Envelopes(config, self._progress)
            if self._start.snapshot_is_due:
                self._snapshot = self._read_snapshot()
            if self._mode != "initial_only":
                if (offset := self._position()) != self._offset:
                    self._store(offset)
                if self._snapshot is None:
                    self._start_streaming()

    def _heartbeat(self, now: int) -> list[Record]:
        if self._beat_ms is None or now < self._beat_ms:
            return []
        self._beat_ms = now + self.config["heartbeat.interval.ms"]
        if query := self.config["heartbeat.action.query"]:
            try:
                self._catalog.rows(query)
            except psycopg2.DatabaseError as error:
                if error.pgcode is None:  # no SQLSTATE: the connection is lost
                    raise
                self.context.log.error(
                    "heartbeat.action.query failed: %s", error.diag.message_primary
                )
        return [self._notices.heartbeat(wall_ms())]

    def _open_catalog(self) -> Catalog:
        catalog = Catalog(self.config, self.context, self._selection)
        self._resources.callback(catalog.close)
        return catalog

    def _open_replication(self) -> Replication:
        if self._catalog.rows("SHOW wal_level")[0][0] != "logical":
            raise ConnectError("set wal_level=logical in postgresql.conf, and restart PostgreSQL")
        replication = Replication(self.config, self.context)
        self._resources.callback(replication.close)
        return replication

    def _start_streaming(self) -> ChangeStream:
        name = self.config["slot.name"]
        messages = self._form.heartbeats_and_messages and self._catalog.version >= _MESSAGES_IN_LOG
        self._replication.start(name, self._review.publication.name, messages=messages)
        slot = self._catalog.slot()
        if slot is None or slot.confirmed != self._start.confirmed:
            raise Unavailable(f"something else has moved the slot {name}")
        parts = self.config, self.context, self._replication, self._review, self._envelopes
        self._changes = ChangeStream(
            *parts, output=self._output, jobs=self._jobs, notices=self._notices
        )
        self._status_ms = self._sampled_ms = monotonic_ms()
        self._earlier_end = self._last_end = self._catalog.end_of_log()
        return self._changes

    def stop(self) -> None:
        """Disconnect. Unless `slot.drop.on.stop` is set, the slot stays and retains the log."""
        with self._resources:
            if self._startup and self._startup.owns_slot and self.config["slot.drop.on.stop"]:
                self._replication.close()
                with explained():
                    for _ in range(200):
                        if (slot := self._catalog.slot()) is None or slot.reader is None:
                            break
                        self._catalog.rows("SELECT pg_sleep(0.01)")
                    if slot is not None:
                        self._catalog.drop_slot()

    def poll(self) -> Polled:
        """Return the next batch of the snapshot or, once that is done, the next changes."""
        with explained():
            if self._snapshot is not None:
                records = next(self._snapshot, None)
                if records is None:
                    self._snapshot = None
                    self.context.request_commit()
                self.context.backlog = records is not None or self._mode != "initial_only"
                return [*self._output.with_headers(records or []), self._checkpoint()]
            if self._mode == "initial_only":
                return None
            try:
                return self._poll_stream(self._changes or self._start_streaming())
            except Diverged:
                reason = (
                    "the server's log before the stored offset is not the one that was read, as "
                    "after a restore from a copy of its disk"
                )
                accept_gap(self.config, self.context, reason)
                self._store({"snapshot": True, **self._start.origin})
                raise Unavailable(reason) from None

    def commit(self, offsets: SourceOffsets) -> None:
        """Confirm the slot up to the last complete transaction that the stored offset covers."""
        for _, offset in offsets:
            if self._changes and offset and "lsn_commit" in offset and not self._progress.replaying:
                self._replication.confirm(offset["lsn_commit"])

    def _position(self) -> dict[str, Any]:
        offset = self._progress.offset() | self._start.origin
        offset |= self._state(tables=self._review.layouts, lacking=self._review.coverage.dump())
        return offset if self._snapshot is None else offset | {"snapshot": True}

    def _read_snapshot(self) -> Iterator[list[Record]]:
        # Prefer the last review's descriptions, because only their column names have been checked
        # against the masks.
        review = self._review
        captured = [
            review.captured.get(t.oid, t) for t in review.describe(review.publication.planned())
        ]
        tables = [info for info in captured if self._selection.snapshots(info.full_name)]
        if self._form.snapshot_in_listed_order:
            tables.sort(key=lambda info: self._selection.rank(info.full_name))
        for info in tables:
            self._selection.check(info.full_name, info.column_names)
            self._selection.check_generated(info.full_name, info.sources)
        catalog = self._open_catalog()
        exported, fields = self._start.exported, self._envelopes.fields
        yield from read_snapshot(catalog, self.context, tables, exported, self.config, fields)
        catalog.close()

    def _poll_stream(self, changes: ChangeStream) -> Polled:
        progress, jobs, now = self._progress, self._jobs, monotonic_ms()
        if now >= self._review.due_ms:
            self._review.publication.add_new_tables()
            self._review.run()
        if now >= self._sampled_ms + REVIEW_MS:
            # The task has a backlog if it is behind the end of the log of about a second ago.
            # Compared with the log's current end, a task that keeps up with a busy server would
            # always seem behind.
            self._earlier_end, self._last_end = self._last_end, self._catalog.end_of_log()
            self._sampled_ms = now
            self._replication.confirm()
            for signal in self._signals.read() if self._signals else ():
                changes.signal(signal)
        if not progress.replaying:
            changes.incremental.read(self._review.captured, self._review.published)
        records = self._output.with_headers(changes.incremental.reached(progress.committed))
        records += changes.read(wait=not records)
        records += self._output.with_headers(changes.incremental.reached(progress.committed))
        records += self._heartbeat(now)
        behind = progress.replaying or progress.committed < self._earlier_end
        self.context.backlog = behind or bool(jobs.queue and not jobs.paused)
        offset, last = self._position(), self._offset
        if records or any(
            offset.get(n) != last.get(n) for n in ("tables", "incremental", "signals")
        ):
            return [*records, self._checkpoint()]
        if "lsn_tx" in last and progress.committed > last["lsn_tx"]:
            return self._checkpoint()
        # There are no records, so only changes of uncaptured tables can have moved the position.
        # The new offset is stored directly instead of returned from the poll, so that the worker
        # still counts the task as idle.
        moved = progress.committed > last["lsn_commit"]
        if moved and now >= self._status_ms and self.context.offset(self._partition) == last:
            self._store(offset)
            self._replication.confirm(progress.committed)
            self._status_ms = now + self.config["status.update.interval.ms"]
        return None

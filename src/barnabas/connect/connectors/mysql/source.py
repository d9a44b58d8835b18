"""The MySQL and MariaDB source task: a consistent snapshot, then the binary log's changes.

`start` checks the server, the tables and the stored offset, and changes nothing in the database. It
then chooses the position to stream from, and stores it before any row is sent. After that the task
is in one of three states:

| state      | fields              | next state                                       |
|------------|---------------------|--------------------------------------------------|
| snapshot   | `_snapshot` is set  | collecting, when all rows are sent               |
| collecting | neither is set      | sending, when a transaction in the log ends      |
| sending    | `_sending` is set   | collecting, when all of its records are sent     |

Snapshot. This state is skipped if no snapshot is due. Every offset in it has `snapshot: true`, and
an interrupted snapshot starts over. The position from the first attempt is kept, so the stream
repeats the changes since then. Copies therefore end up correct, and lose no delete. With
`snapshot.mode=initial_only` the task is idle after the snapshot.

Collecting. The task buffers the log's events until their transaction commits, because the log also
has rows that were rolled back (`transactions.py`).

Sending. A large transaction takes several polls. The log is not read meanwhile, and the offset
counts the rows that have been sent.

Each poll that has records ends with the offset that covers exactly those records. `position.py`
explains how a restart resumes there. Chunks of incremental snapshots are read and sent only while
collecting, so they never land inside a transaction (`incremental.py`).
"""

import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from itertools import islice
from typing import Any, ClassVar, Final

from barnabas.connect.config import Config
from barnabas.connect.connector import Context, Polled
from barnabas.connect.connectors.capture.coverage import NO_ROWS, Coverage
from barnabas.connect.connectors.capture.jobs import DEBEZIUMS_JOBS, Jobs, snapshot_is_due
from barnabas.connect.connectors.capture.large_offsets import PART, is_packed
from barnabas.connect.connectors.capture.pacing import Pacer
from barnabas.connect.connectors.capture.selection import Selection, table_topic
from barnabas.connect.connectors.capture.settings import ACCEPTED
from barnabas.connect.connectors.capture.signal_topic import consumer_settings
from barnabas.connect.connectors.mysql.binlog import FORMAT, MALFORMED, BinlogPosition, version_of
from barnabas.connect.connectors.mysql.changes import Changes, undecodable
from barnabas.connect.connectors.mysql.connection import (
    NEW_SNAPSHOT_ADVICE,
    Dump,
    LogGone,
    explain,
    explained,
    pymysql,
    tls_options,
)
from barnabas.connect.connectors.mysql.ddl import Followed
from barnabas.connect.connectors.mysql.gtids import Gtids, parse_gtids
from barnabas.connect.connectors.mysql.position import BinlogProgress, ServerBinlog, mismatch
from barnabas.connect.connectors.mysql.server import ACCESS_DENIED_CODES, Server, Status
from barnabas.connect.connectors.mysql.settings import (
    CONVERTER_KEYS,
    REFUSED,
    UNUSED,
    SourceBase,
    boolean_rules,
)
from barnabas.connect.connectors.mysql.snapshots import Snapshot, snapshot_query
from barnabas.connect.connectors.mysql.transactions import Assembler, Transaction
from barnabas.connect.errors import ConnectError, Unavailable
from barnabas.connect.patterns import check_distinct_topics
from barnabas.connect.records import Position, Record
from barnabas.host.clock import monotonic_ms, wall_ms

_SAMPLE_MS: Final = 1000
_LONGEST_POLL_MS: Final = 200
_RECOVERY: Final = ("recovery", "schema_only_recovery")


class MySqlSource(SourceBase):
    """Sends a snapshot of a MySQL or MariaDB server's tables, and then every logged change.

    One task reads one server. Where a setting's description says SCHEMA, use the name of the
    database.

    A record's key is the table's primary key. Without one, it is the first unique index whose
    columns are all NOT NULL. Masks and signals work as in `PostgresConnector`, except that no mask
    applies to the record's key. So a masked key column needs `column.clear.list`.
    """

    exactly_once = True
    accepted = (*ACCEPTED, *CONVERTER_KEYS)
    unused = UNUSED
    refused = REFUSED
    debeziums_name: ClassVar[str] = "mysql"

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check the signal consumer, masks, snapshot overrides, converters and TLS key stores."""
        if "kafka" in config["signal.enabled.channels"]:
            consumer_settings(config, context)
        Selection(config), boolean_rules(config), tls_options(config, context)

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Check the offsets that a user sets. A reset leads to a new snapshot."""
        del config, context
        for offset in (offset for partition, offset in offsets if offset and PART not in partition):
            plain = {name: value for name, value in offset.items() if not is_packed(value)}
            try:
                text = offset.get("gtids") or ""
                BinlogProgress(
                    offset, parse_gtids(text, mariadb=":" not in text), plain.get("sent"), ""
                )
                Jobs(plain.get("incremental"))
            except (*MALFORMED, TypeError, AttributeError):
                raise ConnectError(
                    "an offset must be null, or have the 'file' and 'pos' at which a transaction "
                    "starts, and may have 'gtids'; keep its other fields as they are, or remove them"
                ) from None
        return False

    def start(self) -> None:
        """Connect, check the server and the stored offset, and choose where to start."""
        config, context = self.config, self.context
        self._snapshot_resources = ExitStack()
        self._snapshot: Iterator[list[Record]] | None = None
        self._dump: Dump | None = None
        self._sending: tuple[Transaction, Iterator[list[Record]]] | None = None
        self._beat_ms = 0 if config["heartbeat.interval.ms"] else None
        self._load("sent", "followed")
        with explained():
            self._server = self._resources.enter_context(
                closing(Server(config, context, self._selection))
            )
            self._server.check_setup()
            parts = self._server, self._selection, self.debeziums_name, self._jobs, self._notices
            self._changes = Changes(config, context, *parts, self._warn)
            self._check_right_to_log()
            self._find_start(self._offset)

    def _check_right_to_log(self) -> None:
        try:
            self._changes.history.created(self._server.status().place)
        except pymysql.Error as error:
            if error.args[0] in ACCESS_DENIED_CODES:
                raise self._server.lacks_rights() from None
            raise

    def _find_start(self, stored: Position) -> None:
        server, mode = self._server, self._mode
        due = snapshot_is_due(stored) or mode == "always"
        if stored and mode == "initial_only" and not due:
            return
        if stored and (reason := self._mismatch(stored)):
            if not due and mode != "when_needed":
                raise ConnectError(
                    f"{reason}. {NEW_SNAPSHOT_ADVICE} snapshot.mode=when_needed does that by itself."
                )
            self.context.log.warning(
                "Starting over: %s. Rows that were deleted meanwhile get no event.", reason
            )
            stored = {}
        if not stored and mode in _RECOVERY:
            raise ConnectError(f"snapshot.mode={mode} needs a stored offset; choose another mode")
        due = (due or not stored) and mode != "never"
        self._check_tables(reading=due and mode not in NO_ROWS)
        snapshot = None
        if due and mode not in NO_ROWS:
            snapshot = self._begin_snapshot(stored)
        if stored:
            # The stored position is kept even if a snapshot is due. Streaming from there delivers
            # the deletes of rows that an interrupted snapshot has already sent.
            sent = None if snapshot else self._large["sent"].load()
            position = {**stored, "event": 0, "row": 0} if snapshot else stored
            self._progress = BinlogProgress(position, self._gtids_of(stored), sent, server.identity)
        else:
            self._progress = self._progress_at(
                snapshot.status if snapshot else self._first_status()
            )
        self._changes.progress = self._progress
        lacking, names = (
            None if snapshot else self._large[n].load() for n in ("lacking", "followed")
        )
        if stored and not snapshot and not names and mode not in NO_ROWS:
            self._warn(
                "The stored offset does not say which tables were copied, so all listed ones count "
                "as copied. If you have just listed one, start once with snapshot.mode=always."
            )
        log, has_key = self.context.log, self._changes.incremental.has_key
        self._coverage = Coverage(self.config, log, self._selection, self._jobs, lacking, has_key)
        self._changes.followed = Followed(server, log, self._coverage, names)
        self._jobs.take_over(stored.get(DEBEZIUMS_JOBS) or "", server.captured())
        if due:
            self._snapshot = self._read_snapshot(snapshot)
        if (offset := self._position()) != self._offset:
            self._store(offset)

    def _begin_snapshot(self, stored: Position) -> Snapshot:
        """Begin a snapshot. It is ahead of a stored offset, so it must know the DDL since then."""
        config, context, protection = self.config, self.context, self._selection
        protection.released.clear()
        self._jobs.queue = [job for job in self._jobs.queue if job.signalled]
        ahead = protection.copy()
        snapshot = Snapshot(config, context, ahead, self._snapshot_resources)
        if stored and protection.is_needed:
            gtids, place = self._gtids_of(stored), BinlogPosition.of(stored["file"], stored["pos"])
            start = gtids if gtids is not None and str(gtids) else place
            self._changes.history.replay(start, ahead)
        return snapshot

    def _first_status(self) -> Status:
        server = self._server
        if self._mode == "never":
            return server.status_at(BinlogPosition.of(next(iter(server.files())), 4))
        return server.status_at(server.status().place) if server.is_mariadb else server.status()

    def _progress_at(self, status: Status) -> BinlogProgress:
        place, identity = status.place, self._server.identity
        origin = {"server": identity, "created": self._changes.history.created(place)}
        return BinlogProgress(
            {"file": place.file, "pos": place.pos, **origin}, status.gtids, None, identity
        )

    def _gtids_of(self, stored: Position) -> Gtids | None:
        return None if stored.get("gtids") is None else self._server.gtids(stored["gtids"])

    def _mismatch(self, stored: Position) -> str | None:
        server, history = self._server, self._changes.history
        try:
            gtids, place = self._gtids_of(stored), BinlogPosition.of(stored["file"], stored["pos"])
        except ValueError, KeyError:
            return "the stored offset is from another kind of server"
        files = server.files()
        created = history.created(place._replace(pos=4)) if place.file in files else 0
        purged = None if server.is_mariadb else server.status_at(place).gtids
        if reason := mismatch(
            stored,
            gtids,
            ServerBinlog(server.identity, files, created, server.status().gtids, purged),
        ):
            return reason
        try:
            history.created(gtids if gtids is not None and str(gtids) else place)
        except pymysql.Error as error:
            if isinstance(refusal := explain(error), LogGone):
                return str(refusal)
            raise
        return None

    def _check_tables(self, *, reading: bool) -> None:
        """Check the tables at the start, to find problems that would otherwise fail the task later.

        With `reading`, each snapshot query is tried too.
        """
        server, config = self._server, self.config
        self._changes.tables.survey()
        names = server.captured()
        check_distinct_topics((each.oid, table_topic(config, *each)) for each in names)
        for info, table in self._changes.tables.check(names):
            if reading and self._selection.snapshots(info.name.full_name):
                server.rows(f"{snapshot_query(server, config, info, table)} LIMIT 0")
        signals = config["signal.data.collection"]
        if signals and signals not in (each.full_name for each in server.tables()):
            raise ConnectError(
                f"signal.data.collection: there is no table {signals}; create it with the columns "
                "id, type and data"
            )

    def _read_snapshot(self, snapshot: Snapshot | None) -> Iterator[list[Record]]:
        changes = self._changes
        definitions = changes.schema_changes.of_snapshot(
            changes.facts(None, wall_ms() * 1000, "true"), self._warn
        )
        while records := list(islice(definitions, 100)):
            yield records
        with self._snapshot_resources:
            yield from snapshot.batches(changes.types, changes.facts) if snapshot else ()

    def stop(self) -> None:
        """Disconnect. The connector leaves no state on the server."""
        with self._resources, self._snapshot_resources:
            if self._sending is not None:
                self._sending[0].events.close()

    def poll(self) -> Polled:
        """Return the next batch of the snapshot or, once that is done, the next changes."""
        with explained():
            if self._snapshot is not None:
                if (records := next(self._snapshot, None)) is None:
                    self._snapshot = None
                    self.context.request_commit()
                self.context.backlog = records is not None or self._mode != "initial_only"
                return [*self._changes.output.with_headers(records or []), self._checkpoint()]
            if self._mode == "initial_only":
                return None
            try:
                return self._poll_stream(self._dump or self._start_streaming())
            except pymysql.Error as error:
                if isinstance(refusal := explain(error), LogGone):
                    if self._mode == "when_needed" and self._mismatch(self._position()):
                        raise Unavailable(str(refusal)) from None
                    raise ConnectError(f"{refusal}. {NEW_SNAPSHOT_ADVICE}") from None
                raise

    def _start_streaming(self) -> Dump:
        config, gtids = self.config, self._progress.gtids
        start = gtids if gtids is not None and str(gtids) else self._progress.place
        number = (
            config["database.server.id"] or zlib.crc32(config["topic.prefix"].encode()) | 1 << 31
        )
        self._dump = self._resources.enter_context(
            closing(Dump(config, self.context, start, number))
        )
        self._assembler = self._resources.enter_context(
            closing(Assembler(self._changes.history.find_prepared))
        )
        self._status_ms = self._sampled_ms = monotonic_ms()
        self._pacer = Pacer(config, self.context)
        self._goal = self._sample = self._server.status()
        return self._dump

    def _poll_stream(self, dump: Dump) -> Polled:
        changes, progress, jobs, now = self._changes, self._progress, self._jobs, monotonic_ms()
        if now >= self._sampled_ms + _SAMPLE_MS:
            # The task has a backlog if it is behind `_goal`, the end of the log about a second ago.
            # Compared with the log's current end, a task that keeps up with a busy server would
            # always seem behind.
            self._goal, self._sample, self._sampled_ms = self._sample, self._server.status(), now
            goal, sample = self._goal, self._sample
            if (
                progress.gtids is None
                and goal.place == sample.place == progress.place
                and dump.created
            ):
                # The task is at the end of an idle log. If the server has turned GTIDs on, the
                # server's current GTID set therefore matches the task's position, and can be
                # adopted.
                progress.gtids = self._server.gtids(str(sample.gtids))
            for signal in self._signals.read() if self._signals else ():
                changes.signal(signal)
        if self._sending is None and dump.created:
            changes.incremental.read(progress)
        records = self._read_log(dump, now + _LONGEST_POLL_MS)
        changes.tables.check_changed()
        if self._sending is None:
            records += changes.output.with_headers(changes.incremental.reached(progress.place))
            # After a failover, the position belongs to the old server until the stream has begun.
            if dump.created:
                changes.followed.reach(progress.place)
        records += self._heartbeat(now)
        behind = not dump.created or progress.place < self._goal.place
        behind = behind or self._sending is not None or self._assembler.open is not None
        self.context.backlog = behind or bool(jobs.queue and not jobs.paused)
        offset, last = self._position(), self._offset
        if records or any(offset.get(n) != last.get(n) for n in ("sent", "incremental", "signals")):
            return [*records, self._checkpoint()]
        # Nothing captured has changed. A new position is stored directly instead of returned from
        # the poll, so that the worker still counts the task as idle.
        if (
            offset != last
            and now >= self._status_ms
            and self.context.offset(self._partition) == last
        ):
            self._store(offset)
            self._status_ms = now + self.config["status.update.interval.ms"]
        return None

    def _read_log(self, dump: Dump, deadline_ms: int) -> list[Record]:
        records: list[Record] = []
        changes, progress, assembler = self._changes, self._progress, self._assembler
        size, chunk = self.config["max.batch.size"], changes.incremental.chunk
        wait_s = 0.0 if chunk and chunk.end_of_log <= progress.place else 0.1
        if early_ms := self._pacer.wait():
            wait_s, deadline_ms = 0.0, deadline_ms + early_ms
        while len(records) < size and monotonic_ms() < deadline_ms:
            if self._sending is not None:
                transaction, parts = self._sending
                for part in parts:
                    records += part
                    if len(records) >= size or monotonic_ms() >= deadline_ms:
                        return records
                records += changes.ending
                progress.commit(transaction, BinlogPosition.of(dump.file, dump.pos), dump.created)
                self._sending = None
            if (event := dump.read(wait_s)) is None:
                self._pacer.polled(records, is_all=assembler.open is None)
                break
            try:
                ended = assembler.feed(event, dump.file)
            except MALFORMED as error:
                raise undecodable(dump.file, event, error) from None
            wait_s = 0.0 if assembler.open is None else 0.01
            if ended is not None:
                self._sending = ended, changes.records(ended)
            elif assembler.open is None and dump.created:
                if event[0] == FORMAT:
                    changes.tables.begin_file(version_of(event[4]))
                progress.advance(BinlogPosition.of(dump.file, dump.pos), dump.created)
        return records

    def _heartbeat(self, now: int) -> list[Record]:
        if self._beat_ms is None or now < self._beat_ms:
            return []
        self._beat_ms = now + self.config["heartbeat.interval.ms"]
        if query := self.config["heartbeat.action.query"]:
            try:
                self._server.rows(query)
            except pymysql.Error as error:
                # A lost connection is not handled here, because the next query raises it.
                self.context.log.error("heartbeat.action.query failed: %s", explain(error))
        return [self._notices.heartbeat(wall_ms())]

    def _position(self) -> dict[str, Any]:
        offset = self._progress.offset() | self._state(
            sent=self._progress.dump_sent(),
            followed=self._changes.followed.dump(),
            lacking=self._coverage.dump(),
        )
        return offset if self._snapshot is None else offset | {"snapshot": True}


class MariaDbSource(MySqlSource):
    """Works like `MySqlConnector`, but writes the records of Debezium's MariaDB connector.

    They have `mariadb` in the names of their schemas and in `source.connector`.
    """

    debeziums_name = "mariadb"

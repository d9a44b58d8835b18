"""The log tailer: follows the log files that match globs, through any number of rotations.

A "log" is a path that the globs match, such as `app.log`. It consists of the live file at that path
and its rotated files. Each of these files has a "cursor", which is the position up to which it has
been sent. The work is divided among four modules:

  tail_files.py     lists the files, and assigns each rotated file to a log by its name
  tail_cursor.py    a cursor, and how it recognises its file's content
  tail_rotation.py  a "scan", which matches cursors to files after rotations
  tail.py           reads from the cursors, and splits the bytes into records

A poll first scans, if `scan.interval.ms` has passed or an open file has lost its content. It then
reads each log's files from the oldest to the live one. A cursor advances only over bytes that were
turned into records. An incomplete line is kept in memory, and is read again after a restart.

Every batch carries its log's offset, which holds all of that log's cursors. A rotation is therefore
stored in one step, together with the records before it. There are three kinds of source partition:

  {"log": PATH}              the cursors of one log
  {"device": D, "inode": I}  a position in one file, as a user sets it; merged into its log's
                             offset at the next start, and then marked as imported
  {"started": true}          the globs for which `start.position` has been applied

A program may go on writing to a file after its rotation. A rotated file therefore stays open until
it has been quiet for `rotate.wait.ms`.
"""

import codecs
import glob
import json
import re
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from barnabas.connect.access import AccessDenied
from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Polled, TopicSource
from barnabas.connect.connectors.file_writers import WRITER_WAIT_MS
from barnabas.connect.connectors.tail_cursor import Cursor, Moved, StoredCursor, Unreadable
from barnabas.connect.connectors.tail_files import Finder, path_text
from barnabas.connect.connectors.tail_rotation import Start, TailedPath, Tracker
from barnabas.connect.errors import ConfigError, ConnectError, DataError
from barnabas.connect.records import Batch, Position, Record
from barnabas.connect.schema import Schema
from barnabas.host.system.descriptors import descriptor_limits
from barnabas.serialization.text import TextError, marked_encoding, refuse_binary

READ_BYTES: Final = 1 << 20
POLL_BYTES: Final = 8 << 20
_STARTED: Final = {"started": True}
"""The source partition whose offset records the globs for which `start.position` was applied."""
_IMPORTED: Final = {"imported": True}
"""Overwrites an offset that is keyed by inode, once its position is in its log's offset."""


def _check_encoding(name: str) -> None:
    try:
        if "a\n".encode(name) != b"a\n":
            raise ValueError(f"lines in {name} can't be followed; have the log written as UTF-8")
    except LookupError:
        raise ValueError(f"{name!r} is not a text encoding; try utf-8 or cp1252") from None


class LogTailSource(TopicSource):
    """Follows log files through rotations, and writes one record per line or multi-line entry.

    The key is the log's path. A line ends with LF or CR LF. The encoding must be a superset of
    ASCII, so a UTF-16 file counts as a bad record.

    Rotated files have names like `app.log.1`, `app.log-20250131`, `app.1.log` or `app.log.old`.
    They are looked for in the log's folder, in the folder of its target if the log is a link, and
    in `rotated.folders`. Files that were rotated before the connector first started are read only
    if `files` matches them and they are not compressed.

    A file is recognised by its first 256 bytes and by the 256 bytes before the read position. After
    `copytruncate`, a new log that begins with the entire old one therefore looks as if it had only
    grown. Lines are repeated if a log is replaced by a longer copy of itself, and in rare cases if
    it rotates during a scan.

    If a rotated file's last line has no line end, it is sent after `rotate.wait.ms`. On Linux, if
    the worker's user owns the file, the line also waits up to 10 minutes for the writer to close
    the file. If the line grows after it was sent, the rest becomes another record.

    To move a file's position, set the offset `{"position": N}` for the partition
    `{"device": D, "inode": I}`.
    """

    settings = (
        Setting("files", "list", doc="Globs of the files to follow; ** matches any folders."),
        Setting("files.exclude", "list", (), "Globs of paths or names to leave out."),
        Setting(
            "rotated.folders",
            "list",
            (),
            "Other folders that rotated files are moved to, like logrotate's olddir.",
        ),
        Setting("topic", doc="The topic to write to."),
        Setting(
            "start.position",
            default="beginning",
            doc="Where to begin in the files that exist when the connector first starts.",
            choices=("beginning", "end"),
        ),
        Setting(
            "multiline.pattern",
            "regex",
            None,
            "Matches the start of a record's first line. Other lines are added to the record "
            "before them.",
        ),
        Setting(
            "multiline.timeout.ms",
            "long",
            2000,
            "A multi-line record is complete when its file has had no new data for this long.",
            minimum=0,
        ),
        Setting(
            "max.record.bytes", "int", 1 << 18, "Records longer than this are split.", minimum=16
        ),
        Setting("encoding", default="utf-8", doc="The files' encoding.", check=_check_encoding),
        Setting(
            "invalid.bytes",
            default="escape",
            doc="Write bytes that are invalid in the encoding as \\xNN, or report a bad record.",
            choices=("escape", "report"),
        ),
        Setting(
            "scan.interval.ms",
            "long",
            1000,
            "How often to look for new and rotated files.",
            minimum=0,
        ),
        Setting(
            "rotate.wait.ms",
            "long",
            5000,
            "A rotated or deleted file is closed after this long without new data.",
            minimum=0,
        ),
        Setting(
            "max.open.files",
            "int",
            None,
            "How many files to keep open. If unset, an eighth of the worker's limit of open files.",
            minimum=1,
        ),
    )
    default_converter = "StringConverter"
    exactly_once = True

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check that the fixed part of each glob is in an allowed folder, and is not just a folder."""
        for pattern in config["files"]:
            fixed = Path(pattern)
            while glob.has_magic(str(fixed)):
                fixed = fixed.parent
            try:
                is_folder = context.path(fixed).is_dir()
            except AccessDenied as error:
                raise ConfigError("files", str(error)) from None
            if is_folder and fixed == Path(pattern):
                raise ConfigError("files", f"{pattern} is a folder; try {fixed / '*.log'}")

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Accept `{"device": d, "inode": i}: {"position": n}`, and the offsets that tasks store."""
        del config, context
        for partition, offset in offsets:
            if offset is None or partition == _STARTED or offset == _IMPORTED:
                continue
            if set(partition or ()) == {"log"}:
                _stored_log(partition["log"], offset)
                continue
            if set(partition or ()) != {"device", "inode"}:
                raise ConnectError("a partition must have the keys 'device' and 'inode'")
            if type(offset.get("position")) is not int or offset["position"] < 0:
                raise ConnectError("an offset must be null or have a 'position' of 0 or more")
        return True

    def start(self) -> None:
        """Load the stored cursors, and scan for their files and for files that appeared meanwhile."""
        config, self._warned = self.config, set[str]()
        self._open: dict[Cursor, None] = {}
        """The cursors with an open file, starting with the one that has been idle longest."""
        limit = descriptor_limits()[0]
        self._max_open = config["max.open.files"] or (max(limit // 8, 1) if limit > 0 else 1024)
        finder = Finder(config["files"], config["files.exclude"], config["rotated.folders"])
        self._tracker = Tracker(finder, self.context.path, self._warn)
        started = self.context.offset(_STARTED)
        today = {
            **_STARTED,
            "files": json.dumps(
                [finder.patterns, list(config["files.exclude"]), list(config["rotated.folders"])]
            ),
        }
        start: Start | None = None
        if started != today:
            start = "beginning" if started else config["start.position"]
        markers = self._load(finder, start)
        self._ready: list[Batch] = []
        self._scan(start)
        self._markers = [*markers, *([self._marker(_STARTED, today)] if start else ())]
        if not self._tracker.logs:
            self._warn(f"no file matches {', '.join(config['files'])} yet; waiting for one")

    def _load(self, finder: Finder, start: Start | None) -> list[Batch]:
        """Load the stored cursors, including the positions that are keyed by inode.

        Returns empty batches that mark the offsets keyed by inode as imported.
        """
        logs, offsets, markers = self._tracker.logs, self.context.offsets(), []
        for partition, offset in offsets:
            if offset and "log" in partition and finder.selects(str(partition["log"])):
                logs[partition["log"]] = log = _stored_log(partition["log"], offset)
                log.start = start
                log.seen = max((each.file.modified for each in log.cursors), default=None)
        for partition, offset in offsets:
            if not offset or "inode" not in partition or "position" not in offset:
                continue
            name, identity = offset.get("path", ""), (partition["device"], partition["inode"])
            if name and not finder.selects(name):
                continue
            for log in logs.values() if "digest" not in offset else ():
                log.cursors = [each for each in log.cursors if each.file.id != identity]
            stored = StoredCursor(name, offset["position"], offset.get("digest"), *identity)
            logs.setdefault(name, TailedPath(name, name, start=start)).cursors.append(
                stored.cursor(name)
            )
            markers.append(self._marker(partition, _IMPORTED))
        return markers

    def _marker(self, partition: Position, offset: Position) -> Batch:
        return Batch(self.config["topic"], [], source_partition=partition, source_offset=offset)

    def _scan(self, start: Start | None = None) -> None:
        self._scanned_at = time.monotonic()
        for log in self._tracker.scan(start):
            while log.orphans:
                cursor = log.orphans.pop()
                records = self._cut(cursor.pending, flush=True, closing=True)[0]
                cursor.pending = b""
                self._ready.append(self._batch(log, self._texts(cursor, records)))
            if log.name and log.start is None and log.state() != log.stored:
                self._ready.append(self._batch(log, []))
        self._open = {cursor: None for cursor in self._open if cursor.reader is not None}

    def poll(self) -> Polled:
        """Return the records in the next block of each log.

        A rotated file is read to its current end before the file that replaced it.
        """
        due = (time.monotonic() - self._scanned_at) * 1000 >= self.config["scan.interval.ms"]
        self._just_scanned = due or not all(cursor.is_intact() for cursor in self._open)
        if self._just_scanned:
            self._scan()
        logs, batches, self._ready = self._tracker.logs, self._ready, []
        if self._markers and not any(log.start for log in logs.values()):
            batches, self._markers = batches + self._markers, []
            self.context.request_commit()
        self._budget, self._has_more, self._waits = POLL_BYTES, False, False
        for log in [each for each in logs.values() if each.settled]:
            batches += self._read_log(log)
            # Move this log to the end, so that the logs not yet read come first in the next poll.
            if self._budget <= 0:
                logs[log.name], self._has_more = logs.pop(log.name), True
                break
        self.context.backlog = self._has_more
        self.context.unfinished = self._waits or not all(log.settled for log in logs.values())
        return batches

    def _read_log(self, log: TailedPath) -> list[Batch]:
        batches = []
        for cursor in log.cursors:
            if cursor.done or cursor.copy or cursor.refused:
                continue
            try:
                new = self._fetch(cursor)
            except Moved:
                log.settled, self._scanned_at = False, float("-inf")
                break
            except Unreadable as error:
                self._warn(f"{cursor.file.path} is not read: {error}")
                self._close(cursor)
                cursor.unread = False
                continue
            self._budget -= len(new)
            batches += self._consume(log, cursor, new)
            if len(new) == READ_BYTES:
                self._has_more = True
                break
        return batches

    def _fetch(self, cursor: Cursor) -> bytes:
        """Read the next block after the bytes that the cursor has seen, opening its file if needed.

        Raises `Moved` or `Unreadable`.
        """
        if cursor.reader is None:
            # Open a live file even if it has no new data, as long as `max.open.files` allows. An
            # open file can still be read to its end after it is deleted.
            spare = cursor.file.live and len(self._open) < self._max_open
            if not cursor.unread and not spare:
                return b""
            self._reopen(cursor)
        assert cursor.reader is not None
        new = cursor.reader.read(cursor.position + len(cursor.pending), READ_BYTES)
        cursor.unread = len(new) == READ_BYTES
        if new:
            if not cursor.is_intact():
                raise Moved
            cursor.changed_at = time.monotonic()
            self._open[cursor] = self._open.pop(cursor)
        return new

    def _reopen(self, cursor: Cursor) -> None:
        if len(self._open) >= self._max_open:
            closable = (
                each for each in self._open if not each.missing and not each.file.compressed
            )
            if idle := next(closable, None):
                self._close(idle)
        cursor.reader = self._tracker.open(cursor.file)
        self._open[cursor] = None
        if not cursor.fits(cursor.reader):
            self._close(cursor)
            cursor.stored_digest, cursor.sample = cursor.digest, None
            raise Moved

    def _close(self, cursor: Cursor) -> None:
        cursor.close()
        self._open.pop(cursor, None)

    def _quiet_ms(self, cursor: Cursor) -> float:
        """Return how long the file has had no new data.

        For a rotated file this includes the time before the task started, judged by its ctime.
        """
        quiet = time.monotonic() - cursor.changed_at
        if cursor.reader is not None and not cursor.file.live:
            quiet = max(quiet, time.time() - cursor.reader.status().st_ctime)
        return quiet * 1000

    def _consume(self, log: TailedPath, cursor: Cursor, new: bytes) -> list[Batch]:
        """Turn a cursor's complete lines into a batch, and close a rotated file that is finished."""
        live, data = cursor.file.live, cursor.pending + new
        if not data and (live or not (cursor.active or cursor.reader)):
            return []
        if data and not self._is_text(cursor, data):
            self._close(cursor)
            return []
        quiet = -1 if new else self._quiet_ms(cursor)
        finished = not live and self._just_scanned and quiet >= self.config["rotate.wait.ms"]
        if finished and data[-1:] not in (b"", b"\n") and quiet < WRITER_WAIT_MS:
            finished = cursor.reader is None or not cursor.reader.has_writer()
        if new and not (live or cursor.active or cursor.pending) and cursor.is_inside_line:
            self._warn(
                f"a line of {cursor.file.path} was sent before it was complete, and its rest is "
                "another record; raise rotate.wait.ms"
            )
        at_end = len(new) < READ_BYTES
        closing = finished or (at_end and (cursor.sealed or cursor.file.compressed))
        flush = closing or quiet >= self.config["multiline.timeout.ms"]
        records, used = self._cut(data, flush=flush, closing=closing)
        values = self._texts(cursor, records)
        cursor.advance(data[:used])
        cursor.pending = data[used:]
        self._waits |= bool(cursor.pending) and (not live or b"\n" in cursor.pending)
        if closing:
            self._close(cursor)
            cursor.active, cursor.done = cursor.missing, cursor.file.compressed
        changed = used or (closing and log.state() != log.stored)
        return [self._batch(log, values)] if changed else []

    def _is_text(self, cursor: Cursor, data: bytes) -> bool:
        """Return whether the file is text that can be followed. If not, report it as a bad record."""
        head, name = data, path_text(cursor.file.log)
        if cursor.position:
            if cursor.sample is None or b"\0" not in data:
                return True
            # Check the start of the file, which `start.position=end` may have skipped.
            head = cursor.sample.head
        elif b"\n" not in data and data.count(b"\r") > 1:
            self._warn(f"{name} has lines that end with CR alone; only LF ends a record")
        try:
            if (marked := marked_encoding(head)[0]) and marked != "utf-8":
                raise TextError(f"it is {marked.upper()}; have it written as UTF-8")
            # NULs at the start are left by a truncation.
            refuse_binary(head.lstrip(b"\0"), is_stated="encoding" in self.config.raw)
        except TextError as error:
            problem = DataError(f"{name} can't be followed: {error}, or use files.exclude")
            self.context.report(Record(self.config["topic"], None, name), problem)
            cursor.refused = True
        return not cursor.refused

    def _cut(self, data: bytes, *, flush: bool, closing: bool) -> tuple[list[bytes], int]:
        """Split `data` into records. Returns them, and the number of bytes that they cover.

        With `flush`, the last multi-line record counts as complete. With `closing`, so does a last
        line that has no line end.
        """
        limit, pattern = self.config["max.record.bytes"], self.config["multiline.pattern"]
        encoding = self.config["encoding"]
        *records, rest = data.split(b"\n")
        used = len(data) - len(rest)
        if pattern is not None:
            records = _joined(records, pattern, encoding, limit)
            if records and not flush and len(rest) <= limit:
                used -= len(records.pop()) + 1
        if rest and (closing or len(rest) > limit):
            pieces = _pieces(rest, limit, encoding)
            used = len(data) - (0 if closing else len(pieces.pop()))
            records += pieces
            if not closing:
                self._warn(f"lines longer than max.record.bytes ({limit}) are split")
        if max(map(len, records), default=0) > limit:
            self._warn(f"lines longer than max.record.bytes ({limit}) are split")
            records = [piece for record in records for piece in _pieces(record, limit, encoding)]
        return records, used

    def _texts(self, cursor: Cursor, records: list[bytes]) -> list[str]:
        encoding = self.config["encoding"]
        errors = "strict" if self.config["invalid.bytes"] == "report" else "backslashreplace"
        if records and cursor.position == 0:
            records[0] = records[0].removeprefix(codecs.BOM_UTF8)
        texts = []
        for record in records:
            try:
                # After a truncation, a writer without O_APPEND leaves NULs up to its old position.
                text = record.lstrip(b"\0").decode(encoding, errors)
            except UnicodeDecodeError:
                name = path_text(cursor.file.log)
                error = DataError(f"{name}: a line is not valid {encoding}; set encoding")
                self.context.report(Record(self.config["topic"], record, name), error)
                continue
            if text or not record:
                texts.append(text.replace("\r\n", "\n").removesuffix("\r"))
        return texts

    def _batch(self, log: TailedPath, values: list[str]) -> Batch:
        log.stored = log.state()
        return Batch(
            self.config["topic"],
            values,
            keys=[path_text(log.name)] * len(values),
            value_schema=Schema.STRING,
            key_schema=Schema.STRING,
            source_partition={"log": log.name},
            source_offset={"target": log.target, "files": log.stored},
        )

    def _warn(self, message: str) -> None:
        if message not in self._warned:
            self._warned.add(message)
            self.context.log.warning("%s", message)

    def stop(self) -> None:
        """Close the files."""
        for cursor in self._open:
            cursor.close()


def _stored_log(name: str, offset: Position) -> TailedPath:
    """Rebuild a log and its cursors from its offset. Raises `ConnectError` if that is invalid."""
    try:
        rows = [StoredCursor(*row) for row in json.loads(offset["files"])]
        if not all(type(row.position) is int and row.position >= 0 for row in rows):
            raise ValueError
        cursors = [row.cursor(name) for row in rows]
        return TailedPath(name, offset["target"], cursors, stored=offset["files"])
    except KeyError, TypeError, ValueError:
        raise ConnectError(
            f"the offset of {name} is not one that the connector has stored; set it to null"
        ) from None


def _joined(
    lines: list[bytes], first_line: re.Pattern[str], encoding: str, limit: int
) -> list[bytes]:
    records: list[list[bytes]] = []
    size = 0
    for line in lines:
        size += len(line) + 1
        if not records or size > limit or first_line.match(line.decode(encoding, "replace")):
            records.append([])
            size = len(line)
        records[-1].append(line)
    return [b"\n".join(record) for record in records]


def _pieces(data: bytes, limit: int, encoding: str) -> list[bytes]:
    """Split `data` into pieces of at most `limit` bytes, without splitting a character."""
    pieces, start = [], 0
    while len(data) - start > limit:
        decoder = codecs.getincrementaldecoder(encoding)("replace")
        decoder.decode(data[start : start + limit])
        end = start + max(limit - len(decoder.getstate()[0]), 1)
        pieces.append(data[start:end])
        start = end
    return [*pieces, data[start:]]

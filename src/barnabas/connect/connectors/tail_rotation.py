"""Matches the log tailer's cursors to files after rotations. One such pass is a "scan".

A log is a path such as `app.log`, with its live file and its rotated files. A cursor is a read
position in one file, and a file "fits" a cursor if it has the content that the cursor has read (see
`tail_cursor.py`).

The invariant is that every file of a log has a cursor, even a file that is finished. A rotated file
that fits no cursor has therefore not been read, however many rotations have happened since the last
scan. No clock is needed to decide that.

A scan lists the files, and then takes these steps:

1. A cursor stays with its inode if that file still fits (`_follow_inodes`). The others are "lost".
2. A lost cursor moves to another file that fits, such as a copy (`_move`). Among new files it takes
   the oldest.
3. A cursor that finds no file gets a second listing, because the rotation may still be in progress.
   After that it is given up, with a warning if lines may be lost (`_report`).
4. Each remaining file gets a new cursor, normally at its beginning (`_begin`).

The usual kinds of rotation have these effects:

  rename         The cursor follows the inode. The new live file gets a new cursor.
  copy           The new file repeats the start of the live file, which is its "origin".
                 Its cursor is marked `copy`, and the file is not read.
  then truncate  The live file no longer fits. Its cursor moves to the copy and finishes
                 it, and the live file gets a new cursor.
  compress       The old inode is gone. The cursor moves to the compressed file.
  delete         An open file is read to its end. Otherwise its unread lines are lost.

A log is "settled" when a scan has completed all steps for it, and only a settled log is read. If
files move during a scan, a step raises `Moved` and the log stays unsettled until another attempt
succeeds.

If a match is in doubt, the scan prefers repeating lines to skipping them.
"""

import json
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal, TypeAlias

from barnabas.connect.access import AccessDenied
from barnabas.connect.connectors.tail_cursor import (
    SAMPLE_BYTES,
    Cursor,
    Moved,
    Reader,
    Sample,
    StoredCursor,
    Unreadable,
)
from barnabas.connect.connectors.tail_files import FileId, Finder, Found

HISTORY_BYTES: Final = 1 << 16
LAST_LINE_BYTES: Final = 1 << 20
Start: TypeAlias = Literal["beginning", "end"]


@dataclass
class TailedPath:
    """One log: a path that the globs match, and its files' cursors from oldest to live."""

    name: str
    target: str
    """The path of the live file. It differs from `name` if that is a symbolic link."""
    cursors: list[Cursor] = field(default_factory=list)
    start: Start | None = None
    """The `start.position` to apply to a log that existed before the globs were configured.

    While it is set, files that were already rotated are skipped. It is cleared once the log is
    settled.
    """
    seen: int | None = None
    """The newest modification time in the log's stored offset, if it has one.

    While `start` is set, rotated files newer than this are still read.
    """
    settled: bool = False
    """Whether the last scan matched all of the log's cursors to files, so that it can be read."""
    stored: str | None = None
    """The result of `state` that was last passed to the worker in an offset."""
    orphans: list[Cursor] = field(default_factory=list)
    """Cursors whose file is gone, but which still hold an unfinished line that must be sent."""

    def state(self) -> str:
        """Return the cursors as the JSON text that an offset stores."""
        return json.dumps(list(map(StoredCursor.of, self.cursors)), separators=(",", ":"))


class Tracker:
    """Holds all logs of a task, and scans their files to keep the cursors up to date."""

    def __init__(
        self, finder: Finder, allowed: Callable[[str], Path], warn: Callable[[str], None]
    ) -> None:
        self._finder, self._allowed, self._warn = finder, allowed, warn
        self.logs: dict[str, TailedPath] = {}
        self.dormant: dict[str, TailedPath] = {}
        """The logs that have no files at present.

        Their cursors are kept, because the files may be on a volume that is mounted again later.
        """

    def open(self, file: Found) -> Reader:
        """Open a file. Raises `Moved` if a later scan should retry, and otherwise `Unreadable`."""
        try:
            return Reader(file, self._allowed)
        except AccessDenied as error:
            raise Unreadable(str(error)) from None
        except OSError as error:
            # An error such as too many open files says nothing about the content, so retry later.
            self._warn(f"{file.path} is not read yet: {error.strerror}")
            raise Moved from None

    def scan(self, start: Start | None = None) -> list[TailedPath]:
        """Match all cursors to files, and return the logs whose cursors have changed.

        `start` applies to the logs that this scan sees for the first time.
        """
        before = {name: self._summary(log) for name, log in self.logs.items() if log.settled}
        for _ in range(3):
            self._place_all(start)
            if all(log.settled for log in self.logs.values()):
                break
        changed = [log for log in self.logs.values() if self._summary(log) != before.get(log.name)]
        for log in list(self.logs.values()):
            if log.settled and all(each.missing and not each.reader for each in log.cursors):
                self.dormant[log.name] = self.logs.pop(log.name)
        return changed

    def _place_all(self, start: Start | None) -> None:
        free = self._finder.find((each.name, each.target) for each in self.logs.values())
        for file in sorted(free.values(), key=lambda each: each.modified):
            if file.log not in self.logs:
                new = TailedPath(file.log, file.log, start=start)
                self.logs[file.log] = self.dormant.pop(file.log, new)
            if file.live:
                self.logs[file.log].target = file.path
        lost = self._follow_inodes(free)
        new_files: dict[str, list[Found]] = {}
        for file in sorted(free.values(), key=lambda each: each.order):
            new_files.setdefault(file.log, []).append(file)
        for log in self.logs.values():
            log.settled = False
            with suppress(Moved):
                self._settle(
                    log, [c for c in log.cursors if c in lost], new_files.get(log.name, [])
                )
                log.settled, log.start = True, None

    @staticmethod
    def _summary(log: TailedPath) -> list[object]:
        return [(c.file.id, c.position, c.copy, c.missing, c.active) for c in log.cursors]

    def _follow_inodes(self, free: dict[FileId, Found]) -> set[Cursor]:
        """Keep each cursor with its inode if the content still fits, and return the lost cursors.

        The files that keep their cursors are removed from `free`.
        """
        lost, taken = set[Cursor](), set[FileId]()
        for log, cursor in [(each, c) for each in self.logs.values() for c in each.cursors]:
            file = free.get(cursor.file.id)
            if file is None and cursor.position and not cursor.missing:
                file = self._finder.renamed(cursor.file)
                file = None if file is None or file.id in taken | free.keys() else file
            if not self._stays(cursor, file):
                lost.add(cursor)
                continue
            if cursor.file.live and not (file and file.live):
                cursor.changed_at = time.monotonic()
            self._place(cursor, file or _deleted(cursor))
            # The file is deleted but still open. Its remaining lines may yet appear in a copy.
            if file is None:
                cursor.missing = cursor.active = True
            taken.add(cursor.file.id)
            free.pop(cursor.file.id, None)
            if cursor.file.log != log.name:
                log.cursors.remove(cursor)
                self.logs[cursor.file.log].cursors.append(cursor)
        return lost

    def _stays(self, cursor: Cursor, file: Found | None) -> bool:
        """Return whether a cursor stays with its inode. `file` is None if that inode was not found."""
        if cursor.reader is not None:
            return cursor.is_intact()
        if file is None:
            return False
        if file.stamp == cursor.file.stamp and (cursor.sample is not None or file.compressed):
            return True
        # Position 0 fits any content, and the inode may have been reused for another file. Other
        # evidence has to decide.
        if not cursor.position:
            return (
                file.stamp == cursor.file.stamp
                or cursor.file.size < 0
                or (file.live and cursor.active and not cursor.refused)
            )
        if cursor.missing and cursor.position < SAMPLE_BYTES and file.stamp != cursor.file.stamp:
            return False
        try:
            with self.open(file) as reader:
                return cursor.fits(reader)
        except Moved, Unreadable:
            # The file can't be checked now. An uncompressed file keeps its cursor, because its
            # content is compared again before it is read.
            return not file.compressed

    @staticmethod
    def _place(cursor: Cursor, file: Found) -> None:
        cursor.file, cursor.missing, cursor.sought = file, False, False
        cursor.active |= file.live
        cursor.unread = file.compressed or file.size != cursor.position + len(cursor.pending)

    def _settle(self, log: TailedPath, lost: list[Cursor], new: list[Found]) -> None:
        """Take steps 2 to 4 of a scan for one log. `new` has its files that have no cursor.

        Raises `Moved` if files have moved meanwhile. Each step leaves the cursors valid, so the
        next attempt can continue from there.
        """
        gone = [cursor for cursor in lost if not self._move(log, cursor, lost, new)]
        if sudden := [each for each in gone if each.position and not (each.missing or each.sought)]:
            # The content may have moved since the folder was listed, so list it once more.
            for cursor in sudden:
                cursor.sought = True
            raise Moved
        origins = [
            cursor
            for cursor in log.cursors
            if cursor not in lost
            and (cursor.file.live or cursor.missing or cursor.file.path.endswith(".tmp"))
        ]
        copies = {file: self._origin_of(file, origins) for file in new if not file.live}
        ended = [
            c for c in log.cursors if c.copy and c not in gone and not self._mirrors(c, origins)
        ]
        unknown = [file for file, origin in copies.items() if origin is None]
        for cursor in [each for each in origins if each.file.live and each.position]:
            # A log that always begins with the same lines can still fit its cursor after a
            # truncation. If a rotated file that is not a copy of the live file fits too, the cursor
            # belongs there.
            live = cursor.file
            if self._take_copy(log, cursor, ended) or self._take_file(cursor, unknown, new):
                origins.remove(cursor)
                new.append(live)
        kept = [cursor for cursor in log.cursors if cursor not in gone]
        added = [self._begin(log, file, kept) for file in new]
        for cursor in added:
            if copies.get(cursor.file) and not cursor.position:
                cursor.copy = True
                self._mirrors(cursor, origins)
        for cursor in ended:
            cursor.copy = False
        self._report(log, gone, kept, added)
        if kept or added:
            log.cursors = sorted([*kept, *added], key=lambda each: each.file.order)

    def _move(self, log: TailedPath, cursor: Cursor, lost: list[Cursor], new: list[Found]) -> bool:
        """Move a lost cursor to another file that has its content. Return whether one was found."""
        if not cursor.position or cursor.digest is None:
            return False
        if cursor.active and self._take_copy(
            log, cursor, [c for c in log.cursors if c.copy and c not in lost]
        ):
            return True
        later = log.cursors[log.cursors.index(cursor) :]
        limit = min(
            (c.file.modified for c in later if c not in lost and not c.file.live), default=None
        )
        old = cursor.file
        candidates = [
            file
            for file in new
            # Even a live file is a candidate if it has the cursor's inode number under another
            # device number, because the device may have been renumbered.
            if (file.id[1] == old.id[1] and file.id != old.id)
            or not (file.live or (limit and limit < file.modified != old.modified))
        ]
        return self._take_file(cursor, candidates, new) or self._take_short_copy(cursor, new)

    def _fits(self, cursor: Cursor, file: Found) -> bool:
        with suppress(Unreadable), self.open(file) as reader:
            return cursor.fits(reader)
        return False

    def _take(self, cursor: Cursor, file: Found) -> None:
        cursor.close()
        cursor.sealed = file.id[1] != cursor.file.id[1]
        cursor.pending = b""
        self._place(cursor, file)

    def _take_file(self, cursor: Cursor, candidates: list[Found], new: list[Found]) -> bool:
        file = next((each for each in candidates if self._fits(cursor, each)), None)
        if file is not None:
            new.remove(file)
            self._take(cursor, file)
        return file is not None

    def _take_copy(self, log: TailedPath, cursor: Cursor, copies: list[Cursor]) -> bool:
        copy = next((each for each in copies[::-1] if self._fits(cursor, each.file)), None)
        if copy is not None:
            log.cursors.remove(copy)
            self._take(cursor, copy.file)
        return copy is not None

    def _take_short_copy(self, cursor: Cursor, new: list[Found]) -> bool:
        """Move a cursor to the end of a copy that is shorter than the cursor's position.

        With copytruncate, lines written between the copy and the truncation are not in the copy.
        The task may have read them already.
        """
        if cursor.reader is None or cursor.sample is None or not new or new[0].live:
            return False
        with suppress(Unreadable), self.open(new[0]) as reader:
            head, size = reader.read(0, SAMPLE_BYTES), reader.size()
            if 0 < size < cursor.position and cursor.sample.head.startswith(head):
                cursor.seek(reader, size)
                self._take(cursor, new.pop(0))
                return True
        return False

    def _origin_of(self, file: Found, origins: list[Cursor]) -> tuple[Cursor, int] | None:
        """Find the cursor whose file begins with the entire content of `file`.

        Returns that cursor and the content's length, or None if `file` is not such a copy.
        """
        if not origins:
            return None
        with suppress(Unreadable), self.open(file) as reader:
            for origin in origins:
                if origin.reader is not None:
                    size = _common_length(reader, origin.reader)
                else:
                    with self.open(origin.file) as other:
                        size = _common_length(reader, other)
                # A live file that was modified after the copy, yet has the same length, must have
                # been truncated and written again. It is not the copy's origin.
                rewritten = size == origin.file.size and origin.file.modified > file.modified
                if size is not None and not (rewritten and origin.file.live):
                    return origin, size
        return None

    def _mirrors(self, cursor: Cursor, origins: list[Cursor]) -> bool:
        """Return whether a cursor's file is still a copy of the start of one of `origins`.

        Once the origin has been read up to the copy's length, the cursor is moved to the end of the
        copy.
        """
        if cursor.done:
            return True
        if (found := self._origin_of(cursor.file, origins)) is None:
            return False
        origin, size = found
        if origin.position >= size and (cursor.position < size or cursor.file.compressed):
            with suppress(Unreadable), self.open(cursor.file) as reader:
                cursor.seek(reader, size)
                cursor.done = cursor.file.compressed
        return True

    def _begin(self, log: TailedPath, file: Found, kept: list[Cursor]) -> Cursor:
        """Create the cursor for a new file, at its beginning unless the file is to be skipped.

        A file is skipped if it is excluded, if it was rotated before the log was first followed, or
        because of `start.position=end`.
        """
        cursor = Cursor(file, sample=Sample())
        selected = file.live or file.matched
        if log.start is None:
            skipped = not selected and self._finder.is_excluded(file.path)
            if skipped and file.size:
                self._warn(f"{file.path}, rotated from {log.name}, is left out by files.exclude")
        elif selected:
            skipped = log.start == "end" and not log.cursors
        elif log.seen is not None:
            skipped = file.modified <= log.seen
        else:
            skipped = not kept or file.order < max(each.file.order for each in kept)
        if skipped:
            cursor.done = file.compressed
            with suppress(Unreadable), self.open(file) as reader:
                cursor.seek(reader, _end_of(file, reader))
        self._place(cursor, file)
        return cursor

    def _report(
        self, log: TailedPath, gone: list[Cursor], kept: list[Cursor], added: list[Cursor]
    ) -> None:
        """Mark the cursors in `gone` as missing, and warn about lines that may be lost."""
        has_copy = any(each.copy for each in log.cursors)
        has_rotated = any(not each.file.live for each in added)
        for cursor in gone:
            behind = (
                not (cursor.done or cursor.copy or cursor.refused)
                and cursor.position < cursor.file.size
            )
            unsure = cursor.active and not has_copy
            # A negative size marks a cursor from an offset that names its file only by device and
            # inode, as a user sets it. That file may be long gone.
            if cursor.file.size < 0:
                unsure = bool(added) and not kept
            if (behind or unsure) and not cursor.missing and (cursor.position or not has_rotated):
                self._warn(
                    f"{log.name} was rotated, truncated or deleted, and the old file can't be "
                    f"found; any lines after its byte {cursor.position} are lost. If rotated files "
                    "go to another folder, set rotated.folders"
                )
            cursor.close()
            cursor.missing, cursor.unread = True, False
            if cursor.pending and (cursor.position or not has_rotated):
                log.orphans.append(cursor)


def _deleted(cursor: Cursor) -> Found:
    """Describe a cursor's file that is deleted but still open.

    It may have grown since it was last listed, and its time decides its place among the log's files.
    """
    assert cursor.reader is not None
    status = cursor.reader.status()
    return cursor.file._replace(live=False, size=status.st_size, modified=status.st_mtime_ns)


def _common_length(copy: Reader, origin: Reader) -> int | None:
    """Return the length of `copy` if `origin` begins with the same content, or else None."""
    if not origin.read(0, SAMPLE_BYTES).startswith(copy.read(0, SAMPLE_BYTES)):
        return None
    size = copy.size()
    return size if copy.sample(size) == origin.sample(size) else None


def _end_of(file: Found, reader: Reader) -> int:
    """Return the position for the cursor of a file that is skipped.

    For a live file, that is the end of its last complete line. A compressed file is not unpacked to
    its end, because its beginning is enough to identify it.
    """
    if file.compressed:
        return len(reader.read(0, HISTORY_BYTES))
    if not file.live:
        return file.size
    start = max(0, file.size - LAST_LINE_BYTES)
    return start + reader.read(start, LAST_LINE_BYTES).rfind(b"\n") + 1

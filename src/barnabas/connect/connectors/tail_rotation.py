"""Decides, at each scan, which file holds the content of each cursor.

Every file of a log has a cursor, also those that are finished. So a rotated file that no cursor
fits is one that has not been read, however many rotations have passed, and no clock decides that.
A cursor stays with its inode while the content fits. Otherwise it moves to the oldest new file
that fits. Where that is in doubt, lines are repeated, not skipped.
"""

from __future__ import annotations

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
    """A path that the globs match, with the cursors of its files from the oldest to the live one."""

    name: str
    target: str
    """Where the path leads if it is a link."""
    cursors: list[Cursor] = field(default_factory=list)
    start: Start | None = None
    """Set if the log is older than the config: what has been rotated already is not read."""
    seen: int | None = None
    """With `start`: the newest time of modification in the log's stored offset, if it has one."""
    settled: bool = False
    """The last scan has placed all its cursors, so it can be read."""
    stored: str | None = None
    """The `state` that was last handed to the worker."""
    orphans: list[Cursor] = field(default_factory=list)
    """Cursors whose file is gone, with an unfinished line still to be sent."""

    def state(self) -> str:
        """The cursors as text for an offset."""
        return json.dumps(list(map(StoredCursor.of, self.cursors)), separators=(",", ":"))


class Tracker:
    """All logs of a task."""

    def __init__(
        self, finder: Finder, allowed: Callable[[str], Path], warn: Callable[[str], None]
    ) -> None:
        self._finder, self._allowed, self._warn = finder, allowed, warn
        self.logs: dict[str, TailedPath] = {}
        self.dormant: dict[str, TailedPath] = {}
        """Logs without any file. They keep their cursors, since a volume may come back."""

    def open(self, file: Found) -> Reader:
        """Raises `Moved` and `Unreadable`."""
        try:
            return Reader(file, self._allowed)
        except AccessDenied as error:
            raise Unreadable(str(error)) from None
        except OSError as error:  # such as too many open files: says nothing about the content
            self._warn(f"{file.path} is not read yet: {error.strerror}")
            raise Moved from None

    def scan(self, start: Start | None = None) -> list[TailedPath]:
        """Place all cursors, and return the logs in which something has changed.

        `start` applies to the logs that this scan is the first to see.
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
        """Take from `free` the files that still have their cursor's content. Returns the others."""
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
            self._place(cursor, file or cursor.file._replace(live=False))
            if file is None:  # deleted but still open: what is left may turn up in a copy
                cursor.missing = cursor.active = True
            taken.add(cursor.file.id)
            free.pop(cursor.file.id, None)
            if cursor.file.log != log.name:
                log.cursors.remove(cursor)
                self.logs[cursor.file.log].cursors.append(cursor)
        return lost

    def _stays(self, cursor: Cursor, file: Found | None) -> bool:
        if cursor.reader is not None:
            return cursor.is_intact()
        if file is None:
            return False
        if file.stamp == cursor.file.stamp and (cursor.sample is not None or file.compressed):
            return True
        if not cursor.position:  # it fits any content, and the inode may be in new use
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
        except (Moved, Unreadable):  # the content is compared again before it is read
            return not file.compressed

    @staticmethod
    def _place(cursor: Cursor, file: Found) -> None:
        cursor.file, cursor.missing, cursor.sought = file, False, False
        cursor.active |= file.live
        cursor.unread = file.compressed or file.size != cursor.position + len(cursor.pending)

    def _settle(self, log: TailedPath, lost: list[Cursor], new: list[Found]) -> None:
        """Raises `Moved`. Each step leaves the cursors valid, so the next scan can go on."""
        gone = [cursor for cursor in lost if not self._move(log, cursor, lost, new)]
        if sudden := [each for each in gone if each.position and not (each.missing or each.sought)]:
            for cursor in sudden:  # its content may have moved since the folder was listed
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
            # A log that begins with the same lines each time still fits after a truncation.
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
        """Find the content of a cursor in another file."""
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
            if (file.id[1] == old.id[1] and file.id != old.id)  # the device has another number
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
        """With copytruncate, the copy lacks the lines that came before the truncation."""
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
        """The cursor whose file begins with all of this file, and the length of that."""
        if not origins:
            return None
        with suppress(Unreadable), self.open(file) as reader:
            for origin in origins:
                if origin.reader is not None:
                    size = _common_length(reader, origin.reader)
                else:
                    with self.open(origin.file) as other:
                        size = _common_length(reader, other)
                # A log that was written after its copy was made, and is no longer, is another one.
                rewritten = size == origin.file.size and origin.file.modified > file.modified
                if size is not None and not (rewritten and origin.file.live):
                    return origin, size
        return None

    def _mirrors(self, cursor: Cursor, origins: list[Cursor]) -> bool:
        """Whether the file is still a copy. It counts as read once its origin is read that far."""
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
        """The cursor of a file that has none."""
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
        """Say which lines may be lost."""
        has_copy = any(each.copy for each in log.cursors)
        has_rotated = any(not each.file.live for each in added)
        for cursor in gone:
            behind = (
                not (cursor.done or cursor.copy or cursor.refused)
                and cursor.position < cursor.file.size
            )
            unsure = cursor.active and not has_copy
            if cursor.file.size < 0:  # an offset by inode, which outlives its file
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


def _common_length(copy: Reader, origin: Reader) -> int | None:
    """The length of `copy` if `origin` begins with it."""
    if not origin.read(0, SAMPLE_BYTES).startswith(copy.read(0, SAMPLE_BYTES)):
        return None
    size = copy.size()
    return size if copy.sample(size) == origin.sample(size) else None


def _end_of(file: Found, reader: Reader) -> int:
    """A position that passes over a file. The beginning of a compressed one identifies it."""
    if file.compressed:
        return len(reader.read(0, HISTORY_BYTES))
    if not file.live:
        return file.size
    start = max(0, file.size - LAST_LINE_BYTES)
    return start + reader.read(start, LAST_LINE_BYTES).rfind(b"\n") + 1

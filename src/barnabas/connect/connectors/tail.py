"""Follows the log files that match globs, through rotation and truncation.

A file is identified by its inode. Its offset also holds a digest of its first bytes and of those
just before the position, which tells a truncated file or a reused inode from the file that was
being read, and finds that file again under a rotated name.
"""

from __future__ import annotations

import codecs
import glob
import hashlib
import os
import stat
import time
from collections.abc import Iterator, Sequence
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, Final

from barnabas.connect.access import AccessDenied
from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Polled, Source
from barnabas.connect.errors import ConfigError, ConnectError, DataError
from barnabas.connect.records import Batch, Position, Record
from barnabas.connect.schema import Schema
from barnabas.serialization.text import TextError, detect_encoding, refuse_binary

READ_BYTES: Final = 1 << 20
POLL_BYTES: Final = 8 << 20
SAMPLE_BYTES: Final = 256
_COMPRESSED: Final = (".gz", ".bz2", ".xz", ".zst", ".zip", ".lz4")
_STARTED: Final = {"started": True}
"""The source partition that records that `start.position` has been applied."""


class _File:
    """An open file and the position after its last record."""

    def __init__(self, path: Path, name: str) -> None:
        self.fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        status = os.fstat(self.fd)
        self.id = status.st_dev, status.st_ino
        self.name = name
        """The path under which it was first seen. It stays when the file is rotated."""
        self.matched = True
        self.refused = False
        self.changed_at = time.monotonic()
        self.seek(0)

    def seek(self, position: int) -> None:
        size = min(position, SAMPLE_BYTES)
        self.position = position
        self.head = os.pread(self.fd, size, 0)
        self.tail = os.pread(self.fd, size, position - size)
        self.pending = b""
        """An unfinished line or record after the position."""

    def advance(self, data: bytes) -> None:
        self.position += len(data)
        self.head += data[: SAMPLE_BYTES - len(self.head)]
        self.tail = (self.tail + data[-SAMPLE_BYTES:])[-SAMPLE_BYTES:]

    def is_intact(self) -> bool:
        """Whether it still has what was read from it."""
        recent = self.tail + self.pending[:SAMPLE_BYTES]
        return (
            os.pread(self.fd, len(self.head), 0) == self.head
            and os.pread(self.fd, len(recent), self.position - len(self.tail)) == recent
        )

    def resume(self, offset: Position) -> bool:
        """Go to `offset` if that was taken from a file with this content; else to the start."""
        self.seek(offset["position"])
        if self.position <= os.fstat(self.fd).st_size and (
            "digest" not in offset or self.offset["digest"] == offset["digest"]
        ):
            self.name = offset.get("path", self.name)
            return True
        self.seek(0)
        return False

    @property
    def partition(self) -> Position:
        return {"device": self.id[0], "inode": self.id[1]}

    @property
    def offset(self) -> Position:
        digest = hashlib.sha256(self.head + self.tail).hexdigest()[:16]
        return {"path": self.name, "position": self.position, "digest": digest}


def _check_encoding(name: str) -> None:
    try:
        if "a\n".encode(name) != b"a\n":
            raise ValueError(f"lines in {name} can't be followed; have the log written as UTF-8")
    except LookupError:
        raise ValueError(f"{name!r} is not a text encoding; try utf-8 or cp1252") from None


class LogTailSource(Source):
    """One record per line or multi-line entry. The key is the file's path."""

    settings = (
        Setting("files", "list", doc="Globs of the files to follow; ** matches any folders."),
        Setting("files.exclude", "list", (), "Globs of paths or names to leave out."),
        Setting("topic", doc="The topic to write to."),
        Setting(
            "start.position",
            default="beginning",
            doc="Where to begin in the files that exist when the connector first starts.",
            choices=("beginning", "end"),
        ),
        Setting("multiline.pattern", "regex", None, "Matches the start of a record's first line."),
        Setting("multiline.timeout.ms", "long", 2000, "Silence that ends a record.", minimum=0),
        Setting("max.record.bytes", "int", 1 << 18, "Longer records are split.", minimum=16),
        Setting("encoding", default="utf-8", doc="The files' encoding.", check=_check_encoding),
        Setting(
            "invalid.bytes",
            default="escape",
            doc="Write bytes that are invalid in the encoding as \\xNN, or report a bad record.",
            choices=("escape", "report"),
        ),
        Setting("scan.interval.ms", "long", 1000, "How often to match the globs.", minimum=0),
        Setting(
            "rotate.wait.ms",
            "long",
            5000,
            "A file that no longer matches is closed after this long without new data.",
            minimum=0,
        ),
    )
    default_converter = "StringConverter"
    exactly_once = True

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Each glob must begin in an allowed folder."""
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
        """Accept `{"device": d, "inode": i}: {"position": n}`."""
        del config, context
        for partition, offset in offsets:
            if offset is None or partition == _STARTED:
                continue
            if set(partition or ()) != {"device", "inode"}:
                raise ConnectError("a partition must have the keys 'device' and 'inode'")
            if type(offset.get("position")) is not int or offset["position"] < 0:
                raise ConnectError("an offset must be null or have a 'position' of 0 or more")
        return True

    def start(self) -> None:
        """Open the files that match, and those that were rotated while the task was down."""
        self._files: dict[tuple[int, int], _File] = {}
        self._warned: set[str] = set()
        self._ready: list[Batch] = []
        stored = {
            (partition["device"], partition["inode"]): offset
            for partition, offset in self.context.offsets()
            if offset is not None and "inode" in partition
        }
        self._offsets: dict[tuple[int, int], Position] = dict(stored)
        """The last known offsets of files that are not open."""
        self._scan()
        for identity, offset in stored.items():
            file = self._files.get(identity)
            if file is None or file.position != offset["position"]:
                self._find_rotated(identity, offset)
        if self.config["start.position"] == "end" and not self.context.offset(_STARTED):
            for file in self._files.values():
                if file.id not in stored:
                    self._skip_to_last_line(file)
            self._ready.append(
                Batch(self.config["topic"], [], source_partition=_STARTED, source_offset=_STARTED)
            )
            self.context.request_commit()
        if not self._files:
            self._warn(f"no file matches {', '.join(self.config['files'])} yet; waiting for one")

    def _skip_to_last_line(self, file: _File) -> None:
        start = max(0, os.fstat(file.fd).st_size - READ_BYTES)
        file.seek(start + os.pread(file.fd, READ_BYTES, start).rfind(b"\n") + 1)
        self._ready.append(self._batch(file, []))

    def poll(self) -> Polled:
        """The next block of each file. A rotated file is drained before its successor."""
        for file in list(self._files.values()):
            if not file.is_intact():
                self._truncated(file)
        if (time.monotonic() - self._scanned_at) * 1000 >= self.config["scan.interval.ms"]:
            self._scan()
        batches, self._ready = self._ready, []
        busy: set[str] = set()
        budget = POLL_BYTES
        for file in sorted(self._files.values(), key=lambda each: each.matched):
            if budget > 0 and file.name not in busy and not file.refused:
                before = file.position
                batches += self._read(file)
                if file.position > before:
                    budget -= file.position - before
                    busy.add(file.name)
                    if budget <= 0:  # the files that had no turn come first in the next poll
                        self._files[file.id] = self._files.pop(file.id)
                elif self._is_finished(file):
                    self._close(file)
            elif file.refused and not file.matched:
                self._close(file)
        return batches

    def _close(self, file: _File) -> None:
        if os.fstat(file.fd).st_nlink:
            self._offsets[file.id] = file.offset
        os.close(self._files.pop(file.id).fd)

    def _matches(self) -> Iterator[str]:
        excluded = self.config["files.exclude"]
        for pattern in self.config["files"]:
            for name in glob.iglob(os.path.abspath(os.path.expanduser(pattern)), recursive=True):
                forms = (name, os.path.basename(name))
                left_out = any(fnmatch(form, each) for form in forms for each in excluded)
                if not left_out and not name.endswith(_COMPRESSED):
                    yield name

    def _scan(self) -> None:
        self._scanned_at = time.monotonic()
        found = {}
        for name in self._matches():
            if status := _regular(name):
                found[status.st_dev, status.st_ino] = status.st_mtime_ns, name
        for file in self._files.values():
            if file.matched and file.id not in found:
                file.changed_at = time.monotonic()
            file.matched = file.id in found
        for identity in sorted(found.keys() - self._files.keys(), key=found.__getitem__):
            self._follow(found[identity][1])

    def _follow(self, name: str) -> _File | None:
        try:
            file = _File(self.context.path(name), name)
        except FileNotFoundError:
            return None
        except (OSError, AccessDenied) as error:
            self._warn(f"{name} is not read: {getattr(error, 'strerror', None) or error}")
            return None
        if file.id in self._files:  # renamed since it was matched
            os.close(file.fd)
            return None
        if offset := self._offsets.pop(file.id, None):
            file.resume(offset)
        self._files[file.id] = file
        return file

    def _find_rotated(self, identity: tuple[int, int], offset: Position) -> bool:
        """Follow the renamed or copied file that `offset` was taken from, if it is in its folder."""
        path = Path(offset.get("path", ""))
        for name in (
            glob.iglob(glob.escape(str(path.parent / path.stem)) + "*") if path.name else ()
        ):
            status = _regular(name)
            if status is None or name.endswith(_COMPRESSED):
                continue
            is_copy = name != str(path) and name.startswith(str(path)) and offset["position"]
            if status.st_ino != identity[1] and not is_copy:
                continue
            known = self._files.get((status.st_dev, status.st_ino))
            file = known or self._follow(name)
            if file is None:
                continue
            position = file.position
            if file.resume(offset):
                file.seek(max(position, file.position))
                file.matched = bool(known and known.matched)
                self._files = {file.id: file, **self._files}
                self._ready.append(self._batch(file, []))
                return True
            file.seek(position)
            if known is None:
                self._close(file)
        return False

    def _truncated(self, file: _File) -> None:
        self.context.log.info("%s was truncated; reading it from the start", file.name)
        offset, pending = file.offset, file.pending
        values = []
        if not self._find_rotated((-1, -1), offset):
            values = self._texts(file, self._cut(pending, flush=True, closing=True)[0])
        file.seek(0)
        self._ready.append(self._batch(file, values))

    def _quiet_ms(self, file: _File) -> float:
        return (time.monotonic() - file.changed_at) * 1000

    def _is_finished(self, file: _File) -> bool:
        quiet = self._quiet_ms(file) >= self.config["rotate.wait.ms"]
        return not file.matched and quiet and not file.pending

    def _read(self, file: _File) -> list[Batch]:
        new = os.pread(file.fd, READ_BYTES, file.position + len(file.pending))
        if new:
            file.changed_at = time.monotonic()
        elif not file.pending:
            return []
        if not file.is_intact():  # truncated during this poll
            return []
        data = file.pending + new
        if file.position == 0 and not self._is_text(file, data):
            return []
        quiet = -1 if new else self._quiet_ms(file)
        closing = not file.matched and quiet >= self.config["rotate.wait.ms"]
        flush = closing or quiet >= self.config["multiline.timeout.ms"]
        records, used = self._cut(data, flush=flush, closing=closing)
        values = self._texts(file, records)
        file.advance(data[:used])
        file.pending = data[used:]
        return [self._batch(file, values)] if used else []

    def _is_text(self, file: _File, head: bytes) -> bool:
        try:
            refuse_binary(head)
            if (encoding := detect_encoding(head)[0]) != "utf-8":
                raise TextError(f"it is {encoding.upper()}; have it written as UTF-8")
        except TextError as error:
            problem = DataError(f"{file.name} can't be followed: {error}, or use files.exclude")
            self.context.report(Record(self.config["topic"], None, file.name), problem)
            file.refused = True
        return not file.refused

    def _cut(self, data: bytes, *, flush: bool, closing: bool) -> tuple[list[bytes], int]:
        """The records in `data` and how many bytes they take. `flush` ends a multi-line record;
        `closing` also ends a line that has no line end."""
        limit, pattern = self.config["max.record.bytes"], self.config["multiline.pattern"]
        *records, rest = data.split(b"\n")
        used = len(data) - len(rest)
        if pattern is not None:
            records = _joined(records, pattern, self.config["encoding"], limit)
            if records and not flush and len(rest) <= limit:
                used -= len(records.pop()) + 1
        if rest and (closing or len(rest) > limit):
            pieces = _pieces(rest, limit)
            used = len(data) - (0 if closing else len(pieces.pop()))
            records += pieces
            if not closing:
                self._warn(f"lines longer than max.record.bytes ({limit}) are split")
        if max(map(len, records), default=0) > limit:
            self._warn(f"lines longer than max.record.bytes ({limit}) are split")
            records = [piece for record in records for piece in _pieces(record, limit)]
        return records, used

    def _texts(self, file: _File, records: list[bytes]) -> list[str]:
        encoding = self.config["encoding"]
        errors = "strict" if self.config["invalid.bytes"] == "report" else "backslashreplace"
        if records and file.position == 0:
            records[0] = records[0].removeprefix(codecs.BOM_UTF8)
        texts = []
        for record in records:
            try:
                # A writer that doesn't append leaves a hole of NULs in a file that was truncated.
                text = record.lstrip(b"\0").decode(encoding, errors)
            except UnicodeDecodeError:
                error = DataError(f"{file.name}: a line is not valid {encoding}; set encoding")
                self.context.report(Record(self.config["topic"], record, file.name), error)
                continue
            if text or not record:
                texts.append(text.replace("\r\n", "\n").removesuffix("\r"))
        return texts

    def _batch(self, file: _File, values: list[str]) -> Batch:
        return Batch(
            self.config["topic"],
            values,
            keys=[file.name] * len(values),
            value_schema=Schema.STRING,
            key_schema=Schema.STRING,
            source_partition=file.partition,
            source_offset=file.offset,
        )

    def _warn(self, message: str) -> None:
        if message not in self._warned:
            self._warned.add(message)
            self.context.log.warning("%s", message)

    def stop(self) -> None:
        """Close the files."""
        for file in self._files.values():
            os.close(file.fd)


def _regular(name: str) -> os.stat_result | None:
    try:
        status = os.stat(name)
    except OSError:
        return None
    return status if stat.S_ISREG(status.st_mode) else None


def _joined(lines: list[bytes], first_line: Any, encoding: str, limit: int) -> list[bytes]:
    records: list[list[bytes]] = []
    size = 0
    for line in lines:
        size += len(line) + 1
        if not records or size > limit or first_line.match(line.decode(encoding, "replace")):
            records.append([])
            size = len(line)
        records[-1].append(line)
    return [b"\n".join(record) for record in records]


def _pieces(data: bytes, limit: int) -> list[bytes]:
    """Pieces of at most `limit` bytes that don't cut a UTF-8 character."""
    pieces, start = [], 0
    while len(data) - start > limit:
        end = start + limit
        while data[end] & 0xC0 == 0x80 and end > start + limit - 3:
            end -= 1
        pieces.append(data[start:end])
        start = end
    return [*pieces, data[start:]]

"""Reads the CSV, JSON Lines and Parquet files that appear in a folder, oldest first.

Each file is one source partition. Its offset has these fields:

  rows               how many rows have been read, including bad ones
  sent               how many of them were passed to the worker as records
  refused            how many were bad records, here or later in the worker
  size, digest       the length and hash of the content that was read
  modified, changed  the file's mtime and ctime, which show cheaply that it is unchanged
  done               the file was read to its end, and looked finished
  growing            the file was read to its last line end, and may still be written to
  failed             the file was unreadable or had only bad rows; holds a digest of the config

When a file changes, the digest decides what happens. If the old content is still at the start of
the file, reading continues after `rows`. Otherwise the file was replaced, and is read from its
start. A file that was only touched sends nothing again. A failed file is also retried when the
config changes.

A last row without a line end may be incomplete, so it is sent only once the file looks finished. If
that row grows later anyway, it is sent again in full.

`cleanup.policy` moves or deletes a file only after an offset with `done` is committed, and only if
the file has not changed since it was read. A file with `failed` or `refused` is kept, because some
of its rows are not in Kafka.
"""

import hashlib
import os
import shutil
import stat
import time
from collections import Counter, deque
from collections.abc import Generator, Iterator, Sequence
from itertools import count
from pathlib import Path
from typing import IO, Any, Final

from barnabas.connect.access import AccessDenied
from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Polled, SourceOffsets, TopicSource
from barnabas.connect.connectors.csv_types import parse_types, time_zone
from barnabas.connect.connectors.file_writers import WRITER_WAIT_MS, has_writer
from barnabas.connect.connectors.folder_formats import (
    BadRow,
    Chunk,
    ends_inside_line,
    find_column,
    format_of,
    read_chunks,
)
from barnabas.connect.connectors.tail_files import path_text
from barnabas.connect.dates import DatePattern
from barnabas.connect.errors import ConfigError, ConnectError, DataError
from barnabas.connect.patterns import topic_name
from barnabas.connect.records import Batch, Position, Record
from barnabas.host.files.calls import pread

_UNFINISHED: Final = (".tmp", ".part", ".crdownload")
LAST_ROW_AGES: Final = 5
"""A last row without a line end waits this many times `file.minimum.age.ms`."""


def _check_separator(text: str) -> None:
    if text != "tab" and (len(text) != 1 or text == '"'):
        raise ValueError(f"{text!r} is neither one character nor the word tab")


def _check_encoding(name: str) -> None:
    try:
        "".encode(name)
    except LookupError:
        raise ValueError(f"{name!r} is not a text encoding; try cp1252 or latin-1") from None


def _check_glob(pattern: str) -> None:
    if pattern.startswith("/") or ".." in Path(pattern).parts or not Path(pattern).parts:
        raise ValueError("it must be a glob inside the folder, such as *.csv or **/*.csv")
    if any("**" in part and part != "**" for part in Path(pattern).parts):
        raise ValueError("** must stand alone between slashes, as in **/*.csv")


class FolderSource(TopicSource):
    """Reads the CSV, JSON Lines and Parquet files in a folder, and writes one record per row.

    The header `file` has the file's path inside the folder. Files are read oldest first, and text
    files may be gzipped. Names that begin with `.`, `_` or `~$`, or end in `.tmp`, `.part` or
    `.crdownload`, are ignored.

    A file that can't be read counts as one bad record. It is tried again when the file or the
    config changes. A file also counts as one bad record if `${file}` gives it the same topic as a
    file with a different name, as with `a b.csv` and `a_b.csv`.

    `csv.types` takes `int8` to `int64`, `float64`, `decimal(PLACES)`, `boolean`, `date`,
    `timestamp` and `timestamp(6)`. An ambiguous `1,234` needs `csv.decimal.separator`, and
    `01/02/2024` needs `csv.date.format`. A local time that a clock change skips or repeats is a bad
    record.

    A last row without a line end is held back for five times `file.minimum.age.ms`. On Linux, if
    the worker's user owns the file, that row and the cleanup also wait up to 10 minutes for the
    writer to close the file. If the row grows after it was sent, it is sent again in full.

    Parquet columns keep their types. Setting `parquet.time.unit` to `us` or `ns` gives Debezium's
    time types. A file with times more precise than that unit counts as one bad record.
    """

    settings = (
        Setting("folder", "path", doc="The folder to watch.", aliases=("input.path",)),
        Setting(
            "files",
            default="*",
            doc="The files to read, as a glob inside the folder.",
            check=_check_glob,
        ),
        Setting("topic", doc="The topic; ${file} stands for the file's name without suffixes."),
        Setting(
            "format",
            default="auto",
            doc="The format of the files. With auto, each file's suffix decides.",
            choices=("auto", "csv", "jsonl", "parquet"),
        ),
        Setting("key.field", default=None, doc="The column that becomes the key."),
        Setting(
            "encoding",
            default=None,
            doc="Such as cp1252. Default: by byte order mark, else UTF-8.",
            check=_check_encoding,
        ),
        Setting(
            "csv.separator",
            default=None,
            doc="The character between CSV cells, or the word tab. Detected if unset.",
            check=_check_separator,
        ),
        Setting("csv.columns", "list", (), "The column names, for CSV files that have no header."),
        Setting(
            "csv.skip.rows",
            "int",
            None,
            "How many rows to skip above the CSV header. Detected if unset.",
            minimum=0,
        ),
        Setting(
            "csv.types",
            "list",
            (),
            "The types of CSV columns, as COLUMN:TYPE pairs. Other columns are text.",
            check=parse_types,
        ),
        Setting("csv.null.values", "list", (), "Cell values that mean null, such as NA."),
        Setting(
            "csv.decimal.separator",
            default=None,
            doc="The decimal separator of CSV numbers. If unset, it is inferred from each number.",
            choices=(".", ","),
        ),
        Setting(
            "csv.date.format",
            default=None,
            doc="The pattern of CSV dates, such as dd.MM.yyyy. ISO 8601 if unset.",
            check=DatePattern,
        ),
        Setting(
            "csv.timestamp.format",
            default=None,
            doc="The pattern of CSV timestamps. ISO 8601 if unset.",
            check=DatePattern,
        ),
        Setting(
            "timezone",
            default="UTC",
            doc="The time zone of CSV timestamps that don't state one.",
            check=time_zone,
        ),
        Setting(
            "parquet.time.unit",
            default="ms",
            doc="The unit in which Parquet's times and timestamps are sent.",
            choices=("ms", "us", "ns"),
        ),
        Setting(
            "file.minimum.age.ms",
            "long",
            2000,
            "Read a file only when it has not been modified for this long.",
            minimum=0,
        ),
        Setting("scan.interval.ms", "long", 1000, "How often to list the folder.", minimum=0),
        Setting(
            "cleanup.policy",
            default="none",
            doc="What happens to a file once all its rows are in Kafka.",
            choices=("none", "move", "delete"),
        ),
        Setting("finished.path", "path", None, "Where cleanup.policy=move puts files."),
    )
    exactly_once = True
    topic_variables = ("${file}",)

    _reading: Generator[Batch] | None = None

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check `folder`, and that `cleanup.policy=move` has a usable `finished.path`."""
        folder = context.path(config["folder"])
        if folder.is_file():
            raise ConfigError(
                "folder", f"is a file; use folder={folder.parent} files={folder.name}"
            )
        if config["cleanup.policy"] == "move" and config["finished.path"] is None:
            raise ConfigError("finished.path", "is required with cleanup.policy=move")
        if config["finished.path"] and folder.is_relative_to(context.path(config["finished.path"])):
            raise ConfigError("finished.path", "must not be the watched folder or contain it")

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Accept `{"file": name}: {"rows": n}`."""
        del config, context
        for partition, offset in offsets:
            if offset is not None and "file" not in (partition or {}):
                raise ConnectError("a partition must have the key 'file'")
            if offset is not None and (type(offset.get("rows")) is not int or offset["rows"] < 0):
                raise ConnectError("an offset must be null or have 'rows' of 0 or more")
        return True

    def start(self) -> None:
        """Load the stored offsets, and finish any cleanup that a crash interrupted."""
        self._folder = self.context.path(self.config["folder"])
        finished = self.config["finished.path"]
        self._finished = finished and self.context.path(finished)
        self._offsets = {p["file"]: o for p, o in self.context.offsets() if o and "file" in p}
        self._stems = {self._topic(n): _stem(n) for n, o in self._offsets.items() if o["rows"]}
        """For each topic, the stem (the name without suffixes) of the files that are sent to it."""
        self._refused = Counter({name: o.get("refused", 0) for name, o in self._offsets.items()})
        """For each file, the number of rows that this task or the worker treated as bad records."""
        texts = repr(sorted(self.config.raw.items()))
        self._settings_digest = hashlib.sha256(texts.encode()).hexdigest()[:16]
        self._queue: deque[str] = deque()
        self._warned: set[str] = set()
        self._scanned_at = float("-inf")
        if not self._folder.is_dir():
            self._warn(f"{self._folder} does not exist yet; waiting for it")
        self.commit(self.context.offsets())

    def poll(self) -> Polled:
        """Return the next rows of the current file. Scan the folder if no file is queued."""
        if self._reading is None and not self._queue:
            self._scan()
        batches: list[Batch] = []
        while len(batches) < 100 and (self._reading is not None or self._queue):
            self._reading = self._reading or self._read(self._queue.popleft())
            batch = next(self._reading, None)
            if batch is None:
                self._reading = None
                continue
            batches.append(batch)
            if batch.values:
                break
        self.context.backlog = bool(self._reading or self._queue)
        return batches

    def _scan(self) -> None:
        if (time.monotonic() - self._scanned_at) * 1000 < self.config["scan.interval.ms"]:
            return
        self._scanned_at, found, waits = time.monotonic(), [], False
        for path in self._folder.glob(self.config["files"]):
            name = path.relative_to(self._folder).as_posix()
            hidden = any(part.startswith((".", "_", "~$")) for part in name.split("/"))
            moved = self._finished and path.is_relative_to(self._finished)
            status = None if hidden or moved or name.endswith(_UNFINISHED) else _regular(path)
            if status is None or self._is_settled(name, status):
                continue
            known = self._offsets.get(name, {})
            if self.config["format"] == "auto" and format_of(name) is None:
                self._warn(f"{name} is not read: its suffix names no known format; set format")
            elif _age_ms(status) < self.config["file.minimum.age.ms"] or (
                "growing" in known and _is_unchanged(known, status) and self._still_grows(name)
            ):
                waits = True
            else:
                found.append((status.st_mtime_ns, name))
        self._queue.extend(name for _, name in sorted(found))
        self.context.unfinished = waits

    def _is_settled(self, name: str, status: os.stat_result) -> bool:
        """Return whether a file can be skipped, because reading it again would give nothing new."""
        known = self._offsets.get(name)
        if known is None or not _is_read(known, status):
            return False
        if known.get("failed") == self._settings_digest:
            self._warn(_failed_before(name))
        return known.get("failed") in (None, self._settings_digest)

    def _open(self, name: str) -> IO[bytes] | None:
        try:
            return self.context.path(self._folder / name).open("rb")
        except FileNotFoundError:
            return None
        except (OSError, AccessDenied) as error:
            self._warn(f"{name} is not read: {getattr(error, 'strerror', None) or error}")
            return None

    def _still_grows(self, name: str) -> bool:
        if (file := self._open(name)) is None:
            return False
        with file:
            return self._grows(file, os.fstat(file.fileno()))

    def _grows(self, file: IO[bytes], status: os.stat_result) -> bool:
        """Return whether the file may still be being written.

        If so, an unterminated last row is held back and the file is not cleaned up yet.
        """
        age, cut = _age_ms(status), ends_inside_line(file, status.st_size)
        if cut and age < LAST_ROW_AGES * self.config["file.minimum.age.ms"]:
            return True
        matters = cut or self.config["cleanup.policy"] != "none"
        return matters and age < WRITER_WAIT_MS and has_writer(file)

    def _topic(self, name: str) -> str:
        return str(self.config["topic"]).replace("${file}", topic_name(_stem(name)))

    def _check_topic(self, name: str, topic: str) -> None:
        """Raise `DataError` if `${file}` gives this file the topic of a file with another stem.

        That happens when two names differ only in characters that a topic's name can't have.
        """
        other = self._stems.setdefault(topic, _stem(name))
        if other != _stem(name) and "${file}" in self.config["topic"]:
            raise DataError(
                f"its topic {topic} has the rows of {path_text(other)}; rename the file"
            )

    def _read(self, name: str) -> Generator[Batch]:
        topic, kind = self._topic(name), self.config["format"]
        kind = format_of(name) or "" if kind == "auto" else kind
        if (file := self._open(name)) is None:
            return
        with file:
            status = os.fstat(file.fileno())
            offset, growing = self._start_of(name, file, status, kind), self._grows(file, status)
            skip, offset["rows"] = offset["rows"], 0
            chunks = read_chunks(
                file,
                offset["size"],
                kind,
                self.config,
                lambda text: self._warn(f"{name}: {text}"),
                growing=growing,
            )
            while (chunk := self._next(chunks, name, topic, offset, growing)) is not None:
                rows = chunk.rows[max(0, skip - offset["rows"]) :]
                offset["rows"] += len(chunk.rows)
                self.context.progress = (file.tell(), offset["size"])
                if rows:
                    yield self._batch(name, topic, Chunk(chunk.schema, rows), offset)
        if not offset["rows"] and "failed" not in offset and not growing:
            self._warn(f"{name} has no rows")
        # Every row was bad, so the config may be wrong. Retry the file when the config changes.
        if offset["rows"] and not offset["sent"]:
            offset["failed"] = self._settings_digest
        offset |= {"rows": max(skip, offset["rows"]), "growing" if growing else "done": True}
        self.context.unfinished |= growing
        self.context.request_commit()
        yield self._batch(name, topic, Chunk(None, []), offset)

    def _start_of(
        self, name: str, file: IO[bytes], status: os.stat_result, kind: str
    ) -> dict[str, Any]:
        """Build the offset for a new read of the file. Its `rows` is the number of rows to skip."""
        known, size = self._offsets.get(name, {"rows": 0}), status.st_size
        digest = known.get("digest") if _is_unchanged(known, status) else _digest(file, size)
        grown = known.get("size", size) < size and _digest(file, known["size"]) == known["digest"]
        continued = grown or known.get("digest") in (None, digest)
        if self.config["cleanup.policy"] != "none" and "done" in known and not _is_kept(known):
            # The finished file was cleaned up, so this is a new file with the same name.
            continued = False
        if not continued:
            self.context.log.info("%s was replaced; reading it from the start", name)
        rows, sent = (known["rows"], known.get("sent", known["rows"])) if continued else (0, 0)
        if not sent and known.get("failed") not in (None, self._settings_digest):
            rows = 0
        if not rows:
            del self._refused[name]
        if rows and grown and self._was_cut(file, known, kind):
            self.context.log.warning(
                "%s: row %d was read before it was complete, and is sent again; raise "
                "file.minimum.age.ms, or have the file renamed when it is finished",
                *(name, rows),
            )
            rows -= 1
        return {
            "rows": rows,
            "sent": sent,
            "size": size,
            "modified": str(status.st_mtime_ns),
            "changed": str(status.st_ctime_ns),
            "digest": digest,
        }

    def _was_cut(self, file: IO[bytes], known: Position, kind: str) -> bool:
        """Return whether the last row that was read had no line end, and has grown since."""
        size = known["size"]
        goes_on = not pread(file.fileno(), 4, size).lstrip(b"\0").startswith((b"\n", b"\r"))
        if "growing" in known or not goes_on or not ends_inside_line(file, size):
            return False
        try:
            chunks = read_chunks(file, size, kind, self.config, lambda _: None)
            return bool(sum(len(chunk.rows) for chunk in chunks) == known["rows"])
        except DataError:
            return False

    def _next(
        self, chunks: Iterator[Chunk], name: str, topic: str, offset: dict[str, Any], growing: bool
    ) -> Chunk | None:
        """Return the next chunk. Return None at the end, or after reporting a read error."""
        try:
            self._check_topic(name, topic)
            chunk = next(chunks, None)
            if chunk and chunk.schema and self.config["key.field"]:
                find_column(self.config["key.field"], list(chunk.schema.by_name), "key.field")
        except DataError as error:
            # The file is still being written, which may be the cause. Report the error only if it
            # occurs again once the file is finished.
            if growing:
                return None
            rest = f" after row {offset['rows']}" if offset["rows"] else ""
            record = Record(topic, None, headers=[("file", shown := path_text(name))])
            self.context.report(record, DataError(f"{shown} can't be read{rest}: {error}"))
            offset["failed"] = self._settings_digest
            self._warned.add(_failed_before(name))
            return None
        return chunk

    def _batch(self, name: str, topic: str, chunk: Chunk, offset: dict[str, Any]) -> Batch:
        shown = path_text(name)
        field, schema, headers = self.config["key.field"], chunk.schema, [("file", shown)]
        if field and schema:
            field = find_column(field, list(schema.by_name), "key.field")
        values = []
        for row in chunk.rows:
            if type(row) is BadRow:
                content, reason = row
            elif field and not (isinstance(row, dict) and field in row):
                content, reason = row, f"a row has no field {field!r} (key.field)"
            else:
                values.append(row)
                continue
            error = DataError(f"{shown}: {reason}")
            self.context.report(Record(topic, content, headers=headers), error)
        offset["sent"] += len(values)
        if len(values) < len(chunk.rows):
            self._refused[name] += len(chunk.rows) - len(values)
        if self._refused[name]:
            offset["refused"] = self._refused[name]
        self._offsets[name] = dict(offset)
        return Batch(
            topic,
            values,
            keys=[value[field] for value in values] if field else None,
            value_schema=schema,
            key_schema=schema.by_name[field] if field and schema else None,
            headers=[headers] * len(values),
            source_partition={"file": name},
            source_offset=self._offsets[name],
        )

    def settled(self, partition: Position, offset: Position, refused: int) -> Position:
        """Add to an offset the rows that a transform, a converter or the broker refused.

        The worker calls this before it stores the offset (`CountsRefusals` in
        `runtime/source_task.py`). A file with refused rows is not cleaned up.
        """
        name = partition["file"]
        if not refused + self._refused[name]:
            return offset
        self._refused[name] += refused
        marked = {**offset, "refused": self._refused[name]}
        if "done" in offset and marked["refused"] >= offset["rows"]:
            marked |= {"sent": 0, "failed": self._settings_digest}
        if self._offsets.get(name) == offset:
            self._offsets[name] = marked
        return marked

    def commit(self, offsets: SourceOffsets) -> None:
        """Move or delete the files whose rows are all in Kafka."""
        for partition, offset in offsets if self.config["cleanup.policy"] != "none" else ():
            name = partition.get("file", "")
            path = self._folder / name
            status = _regular(path)
            inside = self._folder in (path.parent.resolve() / path.name).parents
            if not (offset and status and inside and _is_read(offset, status)):
                continue
            if "refused" in offset:
                self._warn(f"{name} is kept: {offset['refused']} of its rows are not in the topic")
            if not _is_kept(offset):
                try:
                    self._remove(name, path)
                except OSError as error:
                    raise ConnectError(f"{path} can't be cleaned up: {error.strerror}") from None

    def _remove(self, name: str, path: Path) -> None:
        if self.config["cleanup.policy"] == "delete":
            path.unlink()
            return
        names = (f"{name}.{number}" if number else name for number in count())
        target = next(self._finished / n for n in names if not (self._finished / n).exists())
        target = self.context.path(target)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(path, target)

    def _warn(self, message: str) -> None:
        if message not in self._warned:
            self._warned.add(message)
            self.context.log.warning("%s", message)

    def stop(self) -> None:
        """Close the current file."""
        if self._reading is not None:
            self._reading.close()


def _stem(name: str) -> str:
    return Path(name).name.partition(".")[0]


def _regular(path: Path) -> os.stat_result | None:
    try:
        status = path.stat()
    except OSError:
        return None
    return status if stat.S_ISREG(status.st_mode) else None


def _is_unchanged(offset: Position, status: os.stat_result) -> bool:
    """Return whether the file has the size and times that the offset recorded.

    The ctime is compared too. A replacement can preserve the size and mtime, but not the ctime.
    """
    stamp = status.st_size, str(status.st_mtime_ns), str(status.st_ctime_ns)
    return (offset.get("size"), offset.get("modified"), offset.get("changed", stamp[2])) == stamp


def _age_ms(status: os.stat_result) -> float:
    return abs(time.time() - status.st_mtime) * 1000


def _failed_before(name: str) -> str:
    return f"{name} has failed; it is tried again when it or the config changes"


def _is_kept(offset: Position) -> bool:
    """Return whether cleanup must keep the file, because not all of its rows are in Kafka."""
    return "failed" in offset or "refused" in offset


def _is_read(offset: Position | None, status: os.stat_result) -> bool:
    return offset is not None and "done" in offset and _is_unchanged(offset, status)


def _digest(file: IO[bytes], size: int) -> str:
    digest = hashlib.sha256()
    for at in range(0, size, 1 << 20):
        digest.update(pread(file.fileno(), min(1 << 20, size - at), at))
    return digest.hexdigest()[:32]

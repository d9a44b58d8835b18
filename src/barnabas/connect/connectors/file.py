"""Kafka's file source and sink: one line of UTF-8 text is one record."""

import codecs
import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import BulkSink, Context, Offsets, Polled, TopicSource
from barnabas.connect.connectors.tail_cursor import SAMPLE_BYTES, Sample
from barnabas.connect.errors import BadRecord, ConfigError, ConnectError, DataError
from barnabas.connect.logical import text_of
from barnabas.connect.records import Batch, Record
from barnabas.connect.schema import Schema
from barnabas.host.files.calls import NO_WAIT, open_descriptor, pread, sync_data
from barnabas.host.system.stdio import Input

READ_BYTES: Final = 1 << 20
MAX_LINE_BYTES: Final = 64 << 20


def _check_file(config: Config, context: Context) -> None:
    if config["file"] is None and context.access.folders is not None:
        raise ConfigError("file", "is required where the worker limits the folders")
    if config["file"] is not None and context.path(config["file"]).is_dir():
        raise ConfigError("file", f"{config['file']} is a folder, not a file")


class FileSource(TopicSource):
    """Reads the lines of one file, and follows the file as it grows.

    The offset is the byte position after the last complete line. It includes a digest of sampled
    content, by which the source notices that the file was replaced.

    A file that was truncated or replaced is read from its start, with a warning. Unlike in Java, a
    UTF-8 byte order mark is skipped.
    """

    settings = (
        Setting("file", "path", None, "The file to read; standard input if not set."),
        Setting("topic", doc="The topic to write to."),
        Setting("batch.size", "int", 2000, "The most lines in one batch.", minimum=1),
    )
    default_converter = "StringConverter"
    exactly_once = True

    _fd: int | None = None

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check the path. Refuse exactly-once for standard input, which can't be read again."""
        _check_file(config, context)
        if config["file"] is None and config.get("exactly.once.support") == "required":
            raise ConfigError("exactly.once.support", "standard input can't be read exactly once")

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Accept `{"filename": ...}: {"position": n}`."""
        del context
        if config["file"] is None:
            raise ConnectError("standard input has no offsets")
        for partition, offset in offsets:
            if offset is None:
                continue
            if type(offset.get("position")) is not int or offset["position"] < 0:
                raise ConnectError("an offset must be null or have a 'position' of 0 or more")
            if "filename" not in (partition or {}):
                raise ConnectError("a partition must have the key 'filename'")
        return True

    def start(self) -> None:
        """Find the stored position. The file is opened once it exists."""
        self._name = self.config["file"]
        self._partition = {"filename": self._name}
        stored = self.context.offset(self._partition) if self._name else None
        self._position: int = stored["position"] if stored else 0
        self._digest: str | None = stored.get("digest") if stored else None
        self._sample: Sample | None = None
        self._rest = b""
        self._is_ending = False
        """True once the open file has been read to its end and its name belongs to a new file."""
        self._regular = False
        self._warned: set[str] = set()

    def poll(self) -> Polled:
        """Read the next block, and return its complete lines."""
        data = self._read()
        if data is None:
            return None
        if self._position == 0 and data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            raise ConnectError(f"{self._name or 'the input'} is UTF-16; save it as UTF-8")
        # A final CR may be the first half of CR LF.
        end = max(data.rfind(b"\n"), data.rfind(b"\r", 0, len(data) - 1)) + 1
        block, self._rest = data[:end], data[end:]
        if len(self._rest) > MAX_LINE_BYTES:
            raise ConnectError(
                f"{self._name}: the line at byte {self._position + end} is longer than "
                f"{MAX_LINE_BYTES >> 20} MiB; is it a text file?"
            )
        if self._position == 0 and block.startswith(codecs.BOM_UTF8):
            block = block[3:]
            self._advance(codecs.BOM_UTF8)
        lines, size = block.splitlines(keepends=True), self.config["batch.size"]
        return [self._batch(lines[at : at + size]) for at in range(0, len(lines), size)]

    def _batch(self, lines: list[bytes]) -> Batch:
        data = b"".join(lines)
        try:
            text = data.decode()
        except UnicodeDecodeError:
            values = self._valid(lines)
        else:
            if "\r" in text:
                text = text.replace("\r\n", "\n").replace("\r", "\n")
            values = text.split("\n")[:-1]
        digest = self._advance(data).digest
        return Batch(
            self.config["topic"],
            values,
            value_schema=Schema.STRING,
            source_partition=self._partition,
            source_offset={"position": self._position, "digest": digest} if self._regular else None,
        )

    def _advance(self, data: bytes) -> Sample:
        self._position += len(data)
        self._sample = (self._sample or Sample()).extended(data)
        return self._sample

    def _is_same_content(self, fd: int) -> bool:
        """Return whether the file still has the content that was read from it.

        It compares samples from the start and from just before the position. After a restart, the
        digest in the stored offset stands in for the samples.
        """
        size = min(self._position, SAMPLE_BYTES)
        found = Sample(pread(fd, size, 0), pread(fd, size, self._position - size))
        expected = self._digest if self._sample is None else self._sample.digest
        self._sample, unfinished = found, self._rest[:SAMPLE_BYTES]
        same_rest = pread(fd, len(unfinished), self._position) == unfinished
        return expected in (None, found.digest) and same_rest

    def _start_again(self) -> None:
        self.context.log.warning(
            "%s was truncated or replaced, and is read from its start. Lines after byte %d of the "
            "old content are not looked for; LogTailSource follows rotated files",
            *(self._name, self._position),
        )
        self._position, self._rest, self._sample = 0, b"", Sample()

    def _is_replaced(self, fd: int) -> bool:
        """Return whether the configured name refers to a different file that is not empty."""
        try:
            status = os.stat(self._name)
        except OSError:
            return False
        return status.st_size > 0 and not os.path.samestat(status, os.fstat(fd))

    def _valid(self, lines: list[bytes]) -> list[str]:
        values, position = [], self._position
        for line in lines:
            content = line.rstrip(b"\r\n")
            try:
                values.append(content.decode())
            except UnicodeDecodeError:
                error = DataError(
                    f"{self._name or 'the input'}: the line at byte {position} is not UTF-8; "
                    "save the file as UTF-8"
                )
                self.context.report(Record(self.config["topic"], content), error)
            position += len(line)
        return values

    def _read(self) -> bytes | None:
        """Return the incomplete last line plus the new bytes, or None if there are no new bytes."""
        if self._is_ending:
            self.stop()
            self._start_again()
        self._is_ending = self.context.backlog = False
        fd = self._fd if self._fd is not None else self._open()
        if fd is None:
            return None
        if not self._regular:
            if (data := self._input.read_within(READ_BYTES, 0.1)) is None:
                return None
            data = data or (b"\n" if self._rest else b"")
            return self._rest + data if data else None
        size, at = os.fstat(fd).st_size, self._position + len(self._rest)
        if size < at or not self._is_same_content(fd):
            self._start_again()
            at = 0
        data = pread(fd, READ_BYTES, at)
        if not data and self._name and self._is_replaced(fd):
            self._is_ending, self.context.backlog = True, True
            return self._rest + b"\n" if self._rest else None
        self.context.backlog = bool(data)
        self.context.progress = (at + len(data), size)
        if not data and self._rest and not self._warned:
            self._warn("%s: the last line has no line end yet; it is sent once it has one")
        return self._rest + data if data else None

    def _open(self) -> int | None:
        if self._name is None:
            self._fd = os.dup(0)
            self._input = Input(self._fd)
            return self._fd
        try:
            self._fd = open_descriptor(self.context.path(self._name), os.O_RDONLY | NO_WAIT)
        except FileNotFoundError:
            self._warn("%s does not exist yet; waiting for it")
            return None
        except OSError as error:
            raise ConnectError(f"{self._name} can't be read: {error.strerror}") from None
        self._warned.clear()
        self._input = Input(self._fd)
        self._regular = stat.S_ISREG(os.fstat(self._fd).st_mode)
        return self._fd

    def _warn(self, message: str) -> None:
        if message not in self._warned:
            self._warned.add(message)
            self.context.log.warning(message, self._name)

    def stop(self) -> None:
        """Close the file."""
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None


class FileSink(BulkSink):
    """Appends each value to a file as a line.

    If the file is renamed or deleted, the sink creates it again. If a crash left the last line
    unfinished, the sink adds a line end before it continues.
    """

    settings = (
        Setting("file", "path", None, "The file to append to; standard output if not set."),
    )
    default_converter = "StringConverter"

    _fd: int | None = None
    _sync_failed = False

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check that the path is allowed and is not a folder."""
        _check_file(config, context)

    def start(self) -> None:
        """Open or create the file."""
        self._open()

    def _open(self) -> None:
        name = self.config["file"]
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
        try:
            self._fd = (
                os.dup(1)
                if name is None
                else open_descriptor(self.context.path(name), flags, 0o666)
            )
        except OSError as error:
            raise ConnectError(f"{name} can't be written: {error.strerror}") from None
        self._opened = os.fstat(self._fd)
        if name is not None and _lacks_line_end(self.context.path(name)):
            self.context.log.warning("%s ends inside a line, as after a crash; ending it", name)
            os.write(self._fd, b"\n")

    def _follow_name(self) -> None:
        """Open the file again if it was renamed or deleted."""
        assert self._fd is not None
        if (name := self.config["file"]) is None:
            return
        with suppress(OSError):
            # The open file has passed the worker's check of paths, and `_open` checks any other.
            if os.path.samestat(os.stat(os.path.expanduser(name)), self._opened):
                return
        self.flush()
        self.stop()
        self._open()

    def put_all(self, batches: Sequence[Batch]) -> None:
        """Append batches with a single write, so that the lines of several tasks don't mix."""
        self._follow_name()
        assert self._fd is not None
        texts = []
        for batch in batches:
            try:
                texts.append("\n".join(batch.values))
            except TypeError:
                texts += [text_of(v, batch.value_schema) for v in batch.values]
        data = memoryview("\n".join([*texts, ""]).encode(errors="backslashreplace"))
        while data:
            data = data[os.write(self._fd, data) :]

    def flush(self) -> None:
        """Sync the file before its offsets are committed."""
        if self._fd is not None and stat.S_ISREG(self._opened.st_mode):
            self._sync_failed = True
            sync_data(self._fd)
            self._sync_failed = False

    def salvage_offsets(self, offsets: Offsets, bad: BadRecord | None) -> Offsets:
        """See `Salvages`. No offset is safe after a failed sync, even if a retry would succeed."""
        del bad
        if self._sync_failed:
            return {}
        self.flush()
        return offsets

    def stop(self) -> None:
        """Close the file."""
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None


def _lacks_line_end(path: Path) -> bool:
    if path.is_file():
        with suppress(OSError), path.open("rb") as file:  # the seek fails for an empty file
            file.seek(-1, os.SEEK_END)
            return file.read(1) != b"\n"
    return False

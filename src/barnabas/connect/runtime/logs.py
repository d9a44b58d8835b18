"""The storage behind the worker's configs, offsets and statuses.

Each of those stores reads and writes a `KeyedLog`, which is a compacted topic, a file or memory.
"""

import asyncio
import json
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from barnabas.client.compacted_topic import Apply, CompactedTopic, Entry, UnusableTopic
from barnabas.connect.errors import ConnectError
from barnabas.connect.runtime import java_offsets
from barnabas.host.files.calls import open_descriptor, replace, sync_data, sync_directory
from barnabas.host.files.locks import folder_locked
from barnabas.telemetry import get_logger


def to_json(value: object) -> bytes:
    """Encode `value` as compact JSON, as Java does for the records of Connect's internal topics."""
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False)
    # A lone surrogate becomes a backslash escape, which is valid JSON.
    return text.encode(errors="backslashreplace")


class KeyedLog(Protocol):
    """A log of keyed records, in which the last record for each key is the current one."""

    async def start(self, apply: Apply) -> None:
        """Call `apply` for each stored record, and later for each new record that is read."""

    async def append(self, entries: Sequence[Entry]) -> None:
        """Store `entries`. When this returns, `apply` may not have been called for them yet."""

    async def read_to_end(self) -> None:
        """Return once every record that was stored before this call has been applied."""

    async def close(self) -> None:
        """Stop reading, and release the log's resources."""


class MemoryLog:
    """A `KeyedLog` that persists nothing, for a standalone worker's configs and statuses."""

    def __init__(self) -> None:
        self._offset = 0

    async def start(self, apply: Apply) -> None:
        """See `KeyedLog`."""
        self._apply = apply

    async def append(self, entries: Sequence[Entry]) -> None:
        """See `KeyedLog`."""
        for key, value in entries:
            self._offset += 1
            self._apply(key, value, self._offset)

    async def read_to_end(self) -> None:
        """See `KeyedLog`."""

    async def close(self) -> None:
        """See `KeyedLog`."""


class FileLog:
    """A `KeyedLog` in a JSON file, for a standalone worker's offsets.

    Several workers may share the file. A file that Java's worker wrote can be read too. The first
    write converts it to JSON, and keeps the original under the suffix `.java`.
    """

    def __init__(self, path: Path) -> None:
        self._path, self._java_copy = path, path.with_name(path.name + ".java")

    async def start(self, apply: Apply) -> None:
        """See `KeyedLog`."""
        self._apply = apply
        await self.read_to_end()

    async def append(self, entries: Sequence[Entry]) -> None:
        """See `KeyedLog`."""
        try:
            await asyncio.to_thread(self._write, entries)
        except OSError as error:
            raise ConnectError(f"{self._path} can't be written: {error.strerror}") from None
        for key, value in entries:
            self._apply(key, value, 0)

    async def read_to_end(self) -> None:
        """See `KeyedLog`."""
        for key, value in self._read().items():
            self._apply(key.encode(), to_json(value), 0)

    async def close(self) -> None:
        """See `KeyedLog`."""

    def left_by_java(self) -> dict[str, Any]:
        """Return the offsets that Java's worker left in this file, or {} if it never used it."""
        for path in (self._path, self._java_copy):
            with suppress(OSError):
                if path.read_bytes().startswith(java_offsets.MAGIC):
                    return FileLog(path)._read()
        return {}

    def _read(self) -> dict[str, Any]:
        try:
            data = self._path.read_bytes()
            if data.startswith(java_offsets.MAGIC):
                return {k.decode(): json.loads(v) for k, v in java_offsets.read(data).items()}
            return dict(json.loads(data or b"{}"))
        except FileNotFoundError:
            return {}
        except OSError as error:
            raise ConnectError(f"{self._path} can't be read: {error.strerror}") from None
        except ValueError, TypeError:
            raise ConnectError(
                f"{self._path} is not an offsets file; set offset.storage.file.filename to another"
            ) from None

    def _write(self, entries: Sequence[Entry]) -> None:
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with folder_locked(self._path.parent):
            stored = self._read() | {
                key.decode(): value and json.loads(value) for key, value in entries
            }
            with suppress(FileNotFoundError):
                if (old := self._path.read_bytes()).startswith(java_offsets.MAGIC):
                    self._java_copy.touch(0o600)
                    self._java_copy.write_bytes(old)
            fresh = self._path.with_name(self._path.name + ".tmp")
            fresh.unlink(missing_ok=True)
            with open(
                fresh, "x", encoding="utf-8", opener=partial(open_descriptor, mode=0o600)
            ) as file:
                json.dump({k: v for k, v in stored.items() if v is not None}, file, indent=1)
                file.flush()
                sync_data(file.fileno())
            replace(fresh, self._path)
            sync_directory(self._path.parent)


class KafkaLog(CompactedTopic):
    """A `KeyedLog` in a compacted topic, which every worker reads from the beginning."""

    log = get_logger("barnabas.connect")

    async def start(self, apply: Apply, *, read_committed: bool = False) -> None:
        """See `KeyedLog`. Raises `ConnectError` for a topic that would lose records."""
        try:
            await super().start(apply, read_committed=read_committed)
        except UnusableTopic as error:
            raise ConnectError(str(error)) from error.__cause__

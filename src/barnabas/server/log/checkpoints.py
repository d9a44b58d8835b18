"""Reads and atomically replaces small files, and encodes Kafka's text checkpoint formats."""

from collections.abc import Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from typing import Final

from barnabas.ports import Disk, File
from barnabas.server.log import names
from barnabas.server.log.errors import LogDamaged
from barnabas.wire import uuids
from barnabas.wire.partitions import TopicPartition

VERSION: Final = "0"
MAX_CHECKPOINT_BYTES: Final = 64 << 20
"""Enough for about half a million partitions. A longer file is treated as damaged."""


def read_file(disk: Disk, path: str, limit: int = MAX_CHECKPOINT_BYTES) -> bytes | None:
    """The bytes of a small file, `None` when absent. Raises `LogDamaged` beyond `limit`."""
    if not disk.exists(path):
        return None
    file = disk.open(path)
    try:
        size = file.size()
        if size > limit:
            raise LogDamaged(f"{path} has {size} bytes")
        return file.pread(size, 0)
    finally:
        file.close()


def sync_path(disk: Disk, path: str) -> None:
    """Sync a file that is not open."""
    file = disk.open(path)
    try:
        file.sync()
    finally:
        file.close()


def write_temporary(disk: Disk, path: str, data: bytes) -> File:
    """Write `data` to the temporary file for `path`, and return that file, still open.

    The caller syncs it, closes it and renames it to `path`.
    """
    file = disk.open(path + names.TEMPORARY, create=True)
    try:
        file.truncate(0)
        file.pwritev([data], 0)
    except BaseException:
        file.close()
        raise
    return file


def replace_unsynced(disk: Disk, path: str, data: bytes) -> None:
    """Replace `path` by `data`: after a crash either the old or the new content is there.

    The contents are synced before the rename, or a crash could leave the new name with no
    bytes behind it. The name itself is durable once the caller has synced the directory.
    """
    file = write_temporary(disk, path, data)
    try:
        file.sync()
    finally:
        file.close()
    disk.rename(path + names.TEMPORARY, path)


def replace_file(disk: Disk, path: str, data: bytes) -> None:
    """Replace `path` by `data`, durably when it returns."""
    replace_unsynced(disk, path, data)
    disk.sync_dir(path.rpartition("/")[0])


@dataclass(slots=True)
class Unsynced:
    """Changes that are made durable together: first all contents, and then all names."""

    files: list[str] = field(default_factory=list)
    replacements: dict[str, bytes] = field(default_factory=dict)
    obsolete: list[str] = field(default_factory=list)
    directories: list[str] = field(default_factory=list)

    def sync(self, disk: Disk, max_open: int = 8) -> None:
        """Sync the files, write the replacements, delete what is obsolete, and sync the names."""
        new, paths = self.replacements, [*self.files, *self.replacements]
        for at in range(0, len(paths), max_open):
            with ExitStack() as stack:
                opened = (
                    write_temporary(disk, path, new[path]) if path in new else disk.open(path)
                    for path in paths[at : at + max_open]
                )
                disk.sync_files([stack.enter_context(closing(file)) for file in opened])
        for path in new:
            disk.rename(path + names.TEMPORARY, path)
        for path in self.obsolete:
            disk.unlink(path)
        disk.sync_dirs(self.directories)


def encode_offsets(offsets: Mapping[TopicPartition, int]) -> bytes:
    """Encode an offset checkpoint file, such as `recovery-point-offset-checkpoint`."""
    lines = [VERSION, str(len(offsets))]
    lines += [f"{topic} {partition} {offset}" for (topic, partition), offset in offsets.items()]
    return ("\n".join(lines) + "\n").encode()


def decode_offsets(data: bytes) -> dict[TopicPartition, int]:
    """Inverse of `encode_offsets`. Raises `LogDamaged` on anything malformed."""
    offsets: dict[TopicPartition, int] = {}
    for line in _body(data):
        fields = line.split()
        if len(fields) != 3:
            raise LogDamaged(f"malformed checkpoint line: {line!r}")
        offsets[fields[0], _number(fields[1])] = _number(fields[2])
    return offsets


def encode_partition_metadata(topic_id: bytes) -> bytes:
    """Encode the `partition.metadata` file, which holds the topic id."""
    return f"version: 0\ntopic_id: {uuids.to_text(topic_id)}".encode()


def decode_partition_metadata(data: bytes) -> bytes:
    """The topic id in a `partition.metadata` file. Raises `LogDamaged`."""
    try:
        lines = data.decode().split("\n")
        fields = dict(line.split(": ", 1) for line in lines if line.strip())
        if fields["version"].strip() != "0":
            raise LogDamaged(f"partition.metadata of version {fields['version']}")
        return uuids.from_text(fields["topic_id"].strip())
    except (ValueError, KeyError) as error:
        raise LogDamaged(f"malformed partition.metadata: {data[:80]!r}") from error


def _body(data: bytes) -> list[str]:
    try:
        lines = data.decode().splitlines()
    except UnicodeDecodeError as error:
        raise LogDamaged("checkpoint is not text") from error
    if not lines:
        return []
    if lines[0].strip() != VERSION:
        raise LogDamaged(f"checkpoint of version {lines[0]!r}")
    body = lines[2:]
    if len(lines) < 2 or _number(lines[1]) != len(body):
        raise LogDamaged("checkpoint with another number of lines than it says")
    return body


def _number(text: str) -> int:
    try:
        return int(text)
    except ValueError as error:
        raise LogDamaged(f"not a number in a checkpoint: {text!r}") from error

"""Measures the disk usage of a log directory. It blocks, and uses none of the pool's open files."""

from collections.abc import Mapping
from typing import NamedTuple

from barnabas.ports import Disk
from barnabas.server.log import names
from barnabas.wire.partitions import TopicPartition


class DirectoryUsage(NamedTuple):
    """`total` and `usable` bytes of the volume, and the bytes in the segments of each partition."""

    total: int
    usable: int
    sizes: dict[TopicPartition, int]


def measure(disk: Disk, path: str, partitions: Mapping[TopicPartition, str]) -> DirectoryUsage:
    """Measure the log directory `path`, and the given partitions, which map to their paths.

    A partition that is deleted meanwhile is left out. Raises `OSError`.
    """
    total, usable = disk.usage(path)
    sizes = {}
    for key, directory in partitions.items():
        try:
            sizes[key] = _bytes_of_segments(disk, directory)
        except FileNotFoundError, NotADirectoryError:
            continue
    return DirectoryUsage(total, usable, sizes)


def deleted_bytes(disk: Disk, path: str) -> int:
    """The bytes of the deleted partitions that await their removal from a log directory."""
    return sum(marked_sizes(disk, path, names.DELETE_DIR).values())


def marked_sizes(disk: Disk, path: str, kind: str) -> dict[str, int]:
    """The bytes in the segments of each folder of a log directory whose name ends in `kind`."""
    folders = {(name, 0): f"{path}/{name}" for name in disk.list_dir(path) if name.endswith(kind)}
    return {name: size for (name, _), size in measure(disk, path, folders).sizes.items()}


def _bytes_of_segments(disk: Disk, directory: str) -> int:
    size = 0
    for name in disk.list_dir(directory):
        parsed = names.parse_file(name)
        if parsed is None or parsed[1] != names.LOG:
            continue
        try:
            size += disk.file_size(f"{directory}/{name}")
        except FileNotFoundError:
            continue  # just deleted by retention
    return size

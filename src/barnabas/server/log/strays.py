"""Sets aside segments that a log cannot use, and that nothing has ordered deleted.

A node deletes records only for retention, for compaction, or on a recorded order that names this
very copy. Other segments go into a `-stray` folder beside their partition's. `barnabas doctor` shows
such folders, and `barnabas adopt records` reads them. `storage/folders.py` decides about whole
partitions by the same rule.

Everything here blocks, and raises `OSError`.
"""

import shlex
from collections.abc import Sequence
from itertools import count

from barnabas.ports import Disk
from barnabas.server.log import names
from barnabas.server.log.segment import Segment
from barnabas.telemetry import get_logger
from barnabas.wording import counted

logger = get_logger("barnabas.server")


def free_stray_path(disk: Disk, folder: str) -> str:
    """An unused path for a `-stray` folder beside a partition's."""
    home, _, name = folder.rpartition("/")
    topic, partition = names.parse_partition(name) or (name, 0)
    marked = (names.marked_name(topic, partition, n.to_bytes(16), names.STRAY_DIR) for n in count())
    return next(path for each in marked if not disk.exists(path := f"{home}/{each}"))


def set_aside_segments(disk: Disk, folder: str, segments: Sequence[Segment], why: str) -> None:
    """Take segments out of a partition's folder, durably. Empty ones are deleted.

    They go in the given order, so the caller decides what a crash leaves behind.
    """
    kept = [each for each in segments if disk.file_size(each.file(names.LOG))]
    target = free_stray_path(disk, folder)
    if kept:
        disk.make_dirs(target)
        disk.sync_dir(target.rpartition("/")[0])
        logger.warning(
            "%s: the records of %s are set aside, because %s. `barnabas adopt records %s` reads them into a topic. "
            "If nobody needs them, delete that folder",
            folder,
            counted(len(kept), "segment"),
            why,
            shlex.quote(target),
        )
    for segment in segments:
        # Remove the `.log` file first. After a crash, startup deletes any orphaned indexes.
        records, *indexes = segment.file_names()
        if segment in kept:
            disk.rename(records, f"{target}/{records.rpartition('/')[2]}")
            disk.sync_dir(target)
        for path in (records, *indexes):
            disk.unlink(path)
        disk.sync_dir(folder)

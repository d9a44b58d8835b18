"""Finishes or undoes interrupted operations in a partition directory, and lists its segments.

Every step is idempotent: after a crash in the middle, the next start reaches the same result.
"""

from barnabas.ports import Disk
from barnabas.server.log import names
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.segment import Segment, listed, walk


def remove_leftovers(disk: Disk, directory: str) -> list[str]:
    """Finish or undo interrupted operations, and return the file names that remain.

    These files are removed:

    - `.tmp` files, and indexes without a `.log` file.
    - `.deleted` files, except for the manifest and KRaft snapshots.
    - `.cleaned` files, because their compaction had not finished.
    - `.swap` files at or above the lowest `.cleaned` offset. They are from an interrupted swap, or
      an interrupted segment split by Kafka.

    Any other `.swap` segment is complete. It replaces the segments that it covers, and gets its
    final name.
    """
    present = disk.list_dir(directory)
    cleaned = [name for name in present if name.endswith(names.CLEANED)]
    lowest = min((_offset(name) for name in cleaned), default=names.MAX_LONG)
    swaps = [name for name in present if name.endswith(names.SWAP)]
    drop = [
        name
        for name in present
        if name.endswith(names.DELETED)
        and not name.endswith((names.KRAFT_SNAPSHOT_DELETED, names.MANIFEST))
    ]
    drop += [name for name in swaps if _offset(name) >= lowest]
    drop += [name for name in present if name.endswith(names.TEMPORARY)]
    # The `.cleaned` files go only when the invalid `.swap` files are durably gone, because after a
    # crash the next start needs one to recognise those.
    for some in filter(None, (drop, cleaned)):
        for name in some:
            disk.unlink(f"{directory}/{name}")
            present.remove(name)
        disk.sync_dir(directory)
    before = list(present)
    swaps = [name for name in swaps if name in present]
    if swaps:
        present = _finish_swap(disk, directory, present, swaps)
    present = _drop_orphans(disk, directory, present)
    if present != before:
        disk.sync_dir(directory)
    return present


def list_segments(
    directory: str, present: list[str]
) -> tuple[list[Segment], list[int], dict[int, set[str]]]:
    """Sort a directory's file names into segments and producer snapshots.

    Returns the segments and the snapshots' offsets, both ascending, and the suffixes that exist for
    each base offset.
    """
    files: dict[int, set[str]] = {}
    snapshots = []
    for name in present:
        parsed = names.parse_file(name)
        if parsed is None:
            continue
        offset, suffix = parsed
        if suffix == names.SNAPSHOT:
            snapshots.append(offset)
        else:
            files.setdefault(offset, set()).add(suffix)
    segments = [
        listed(directory, base, names.TXN_INDEX in suffixes)
        for base, suffixes in sorted(files.items())
    ]
    return segments, sorted(snapshots), files


def _offset(name: str) -> int:
    offset = names.prefix_offset(name)
    return names.MAX_LONG if offset is None else offset


def _finish_swap(disk: Disk, directory: str, present: list[str], swaps: list[str]) -> list[str]:
    """Delete the segments that the `.swap` segments replace, then drop the `.swap` suffixes.

    The deletions are durable before the first rename, because afterwards old and new files cannot
    be told apart.
    """
    logs = [name for name in swaps if name.endswith(names.LOG + names.SWAP)]
    if logs:
        low = min(map(_offset, logs))
        high = max(_next_offset(disk, directory, name) for name in logs)
        for name in list(present):
            if name not in swaps and names.parse_file(name) and low <= _offset(name) < high:
                disk.unlink(f"{directory}/{name}")
                present.remove(name)
        disk.sync_dir(directory)
    for name in sorted(swaps, key=_swap_order):
        final = name[: -len(names.SWAP)]
        disk.rename(f"{directory}/{name}", f"{directory}/{final}")
        present.remove(name)
        if final not in present:
            present.append(final)
    return sorted(present)


def _swap_order(name: str) -> tuple[int, int]:
    """The sort key for renaming `.swap` files: the highest base offset first, and `.log` first.

    After a crash, the segments that still have the suffix are then below all that were renamed. So
    the range that they replace cannot include a renamed one. An index that is left with the suffix
    only has to be renamed by the next start.
    """
    return -_offset(name), int(not name.endswith(names.LOG + names.SWAP))


def _next_offset(disk: Disk, directory: str, name: str) -> int:
    """Offset after the last batch of a `.swap` log; its own base when it is empty."""
    file = disk.open(f"{directory}/{name}")
    last = _offset(name)
    try:
        for place in walk(file, 0, file.size(), pread_blocking):
            last = place[2] + 1
    except LogDamaged:
        return last
    finally:
        file.close()
    return last


def _drop_orphans(disk: Disk, directory: str, present: list[str]) -> list[str]:
    """Delete index files that have no `.log` file, and return the remaining names."""
    kept = []
    known = set(present)
    for name in present:
        parsed = names.parse_file(name)
        orphan = (
            parsed is not None
            and parsed[1] in names.INDEX_SUFFIXES
            and names.offset_name(parsed[0]) + names.LOG not in known
        )
        if orphan:
            disk.unlink(f"{directory}/{name}")
        else:
            kept.append(name)
    return kept

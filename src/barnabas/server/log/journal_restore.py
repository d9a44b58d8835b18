"""Copies the journal back into the segments at startup, before any log is opened.

After a crash, the journal (`journal.py`) may hold the only durable copy of acknowledged batches.
`restore` handles one log directory, in these steps:

1. It checks that the journal has both files, and every frame that is known to have been synced. If
   not, it refuses to start the node until the operator accepts the loss, by creating the file
   `accept-journal-loss`.
2. It writes each entry to its position in its segment, oldest generation first, and syncs the
   segments. Recovery (`recovery.py`) later checks those batches like any others.
3. It removes the journal, and creates two empty files for the new run. A journal that could not be
   restored in full is kept as `*.unrestored`, and a warning is logged.

The journal is removed only after the segments are synced, and writing an entry twice does no harm.
So a crash during the restore loses nothing.

An entry is skipped in these cases:

- No log directory has a partition with its name and topic id.
- Its segment is not the partition's last. The writer completes a segment, and in synced mode syncs
  it, before it creates the next. So the entry is not needed.
- The segment ends before the entry's position, or has a different valid batch there. The journal is
  then out of date for this segment, so its later entries are skipped too.

The *guard* is an empty directory (`names.JOURNAL_GUARD`) that exists while the journal may hold
batches. It keeps Apache Kafka and older releases from starting without them. It is created after
both journal files and removed before them, so a missing file next to a guard means data loss.
"""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from typing import Final

from barnabas.ports import Disk, File
from barnabas.server.datapath.log.journaling import make_files
from barnabas.server.log import names
from barnabas.server.log.checkpoints import decode_partition_metadata, read_file
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.journal import (
    CAPACITY,
    EMPTY_FRAME_BYTES,
    Entry,
    generation_of,
    lacks_synced,
    read_frames,
)
from barnabas.server.log.scan import batch_is_valid
from barnabas.server.log.segment import OVERHEAD
from barnabas.telemetry import get_logger

logger = get_logger("barnabas.server")

NOT_RESTORED: Final = (
    "the journal of %s is not restored in full: %s. This node may lack records of the last seconds "
    f"before its crash. What there is of the journal is kept as *{names.UNRESTORED}, which "
    "`barnabas log dump` reads; the node does not need it"
)
REFUSED: Final = (
    "the journal of {directory} {fault}, so records that were acknowledged just before the crash may "
    "be missing. Run `touch {consent}` to start with what is left; other replicas, if there are any, "
    "supply the rest. Or put back whole copies of {files}."
)
MAX_OPEN_FILES: Final = 16
"""The most segment files that a restore has open at the same time."""
JOINED_BYTES: Final = 1 << 20
"""The size of a restore's writes. It bounds the memory that is needed beside the journal's own."""
OFFSET_BYTES: Final = 8
UNCHECKED_BYTES: Final = OVERHEAD + 4
"""The bytes of a batch's offset, length and leader epoch, which its CRC does not cover.

A write that was torn within them can leave a batch that has the wrong offset but looks valid.
"""


def restore(
    disk: Disk, directory: str, neighbours: Sequence[str], *, clean: bool, copied: bool = False
) -> None:
    """Write the journal into the segments, sync them, and empty the journal. Blocks.

    It is safe to repeat after an interruption, once `LogDirectory.lock` has synced the directory.

    Args:
        disk: The file system.
        directory: The log directory that holds the journal.
        neighbours: Log directories to which a partition may have been moved by hand.
        clean: True if the directory was stopped cleanly after the journal was written. The journal
            is then out of date, and is not applied.
        copied: True if the directory is a copy. A damaged journal then needs no consent, because a
            journal that is copied while it is being written is bound to look damaged.

    Raises:
        LogDamaged: The journal has lost synced records, and the operator has not accepted the loss.
            The journal is left in place.
        OSError: The disk failed.
    """
    old = f"{directory}/{names.OLD_JOURNAL}"
    # The journal of releases 0.1 and 0.2 may name logs that were deleted or moved since, so a
    # missing partition is not reported.
    if disk.exists(old) and not clean:
        _restore_all(disk, [directory], read_frames(_content(disk, old)), by_name=False)
    paths = _paths(disk, directory)
    contents = sorted((_content(disk, path) for path in paths), key=generation_of)
    fault = _fault(disk, directory, contents)
    if not copied and (text := _refusal(disk, directory, fault)):
        raise LogDamaged(text)
    problems = [f"it {fault}"] if fault else []
    if clean:
        problems += ["another program has used the directory since"] * any(
            any(read_frames(each)) for each in contents
        )
    else:
        holes: list[int] = []
        entries = (entry for each in contents for entry in read_frames(each, holes.append))
        missing = _restore_all(disk, [directory, *neighbours], entries, by_name=True)
        if any(holes) and not fault:
            problems.append("its unsynced end is torn")
        if missing:
            problems.append(f"no log directory has {', '.join(missing[:10])}")
    if problems:
        logger.warning(NOT_RESTORED, directory, "; ".join(problems))
        _remove_guard(disk, directory)
        for path in paths:
            disk.rename(path, path + names.UNRESTORED)
        disk.sync_dir(directory)
    remove_journal(disk, directory)
    disk.unlink(f"{directory}/{names.ACCEPT_LOSS}")
    with suppress(OSError):  # if the disk is full, the journal's first write creates the files
        make_files(disk, directory)


def refusal(disk: Disk, directory: str) -> str:
    """The message with which `restore` would refuse a stopped node's directory, or "".

    Blocks. Raises `OSError`.
    """
    contents = [_content(disk, path) for path in _paths(disk, directory)]
    return _refusal(disk, directory, _fault(disk, directory, contents))


def _refusal(disk: Disk, directory: str, fault: str) -> str:
    consent, files = f"{directory}/{names.ACCEPT_LOSS}", " and ".join(names.JOURNALS)
    if not fault or disk.exists(consent):
        return ""
    return REFUSED.format(
        directory=directory, fault=fault, files=files, consent=shlex.quote(consent)
    )


def _fault(disk: Disk, directory: str, contents: list[bytes]) -> str:
    """What synced data the journal has lost, as a phrase for a message, or "" if none."""
    # Without the guard, a crash may have interrupted the creation of the files.
    if not disk.exists(f"{directory}/{names.JOURNAL_GUARD}"):
        contents = [each for each in contents if len(each) > EMPTY_FRAME_BYTES]
    elif len(contents) < len(names.JOURNALS):
        return "lacks a file"
    return "is damaged" if lacks_synced(contents) else ""


def _paths(disk: Disk, directory: str) -> list[str]:
    return list(filter(disk.exists, (f"{directory}/{name}" for name in names.JOURNALS)))


def remove_journal(disk: Disk, directory: str) -> None:
    """Delete the journal and its guard. Blocks. Raises `OSError`.

    Call this only when every batch in the journal is durable in its segment.
    """
    _remove_guard(disk, directory)
    paths = [f"{directory}/{name}" for name in (names.OLD_JOURNAL, *names.JOURNALS)]
    if any(map(disk.exists, paths)):
        for path in paths:
            disk.unlink(path)
        disk.sync_dir(directory)


def _remove_guard(disk: Disk, directory: str) -> None:
    """Remove the guards durably. Call this before deleting any file of the journal."""
    for name in (names.JOURNAL_GUARD, *names.LARGE_JOURNAL_GUARDS.values()):
        if disk.exists(guard := f"{directory}/{name}"):
            disk.remove_tree(guard)
            disk.sync_dir(directory)


def _joined(entries: list[Entry]) -> Iterator[Entry]:
    """Merge adjacent entries, up to about `JOINED_BYTES`."""
    first = 0
    for at, entry in enumerate(entries, 1):
        end = entry.position + len(entry.data)
        full = end - entries[first].position >= JOINED_BYTES
        if full or at == len(entries) or entries[at].position != end:
            yield entries[first]._replace(data=b"".join(each.data for each in entries[first:at]))
            first = at


def _content(disk: Disk, path: str) -> bytes:
    file = disk.open(path)
    try:
        return file.pread(min(file.size(), CAPACITY), 0)
    finally:
        file.close()


def _restore_all(
    disk: Disk, directories: list[str], entries: Iterable[Entry], *, by_name: bool
) -> list[str]:
    """Write entries to their segments and sync those. Returns the partitions that are missing.

    An entry belongs to the partition directory with its name and topic id. With `by_name`, a
    directory whose topic id is missing or unreadable matches too.
    """
    segments: dict[tuple[str, int, bytes], list[Entry]] = {}
    for entry in entries:
        segments.setdefault((entry.name, entry.base_offset, entry.topic_id), []).append(entry)
    found: list[tuple[str, list[Entry]]] = []
    missing: list[str] = []
    folders: set[str] = set()
    for (name, base, topic_id), some in segments.items():
        wanted = (topic_id, None) if by_name else (topic_id,)
        places = filter(disk.is_dir, (f"{each}/{name}" for each in directories))
        path = next((each for each in places if _topic_id(disk, each) in wanted), None)
        if path is None:
            missing.append(name)
            continue
        folders.add(path)
        if _last_base(disk, path) == base:
            # An older segment was synced at its roll, and may have been compacted since.
            found.append((f"{path}/{names.offset_name(base)}{names.LOG}", some))
    disk.sync_dirs(sorted(folders))  # Which segment is the last must not change in a power cut.
    for at in range(0, len(found), MAX_OPEN_FILES):
        with ExitStack() as stack:
            files: list[File] = []
            for path, some in found[at : at + MAX_OPEN_FILES]:
                files.append(stack.enter_context(closing(disk.open(path))))
                for entry in _joined(some):
                    if not _put_back(files[-1], entry):
                        break
            disk.sync_files(files)
    return missing


def _last_base(disk: Disk, path: str) -> int:
    found = map(names.parse_file, disk.list_dir(path))
    return max((each[0] for each in found if each is not None and each[1] == names.LOG), default=-1)


def _topic_id(disk: Disk, path: str) -> bytes | None:
    try:
        content = read_file(disk, f"{path}/{names.PARTITION_METADATA}")
        return None if content is None else decode_partition_metadata(content)
    except LogDamaged:
        return None


def _put_back(file: File, entry: Entry) -> bool:
    """Write an entry to its segment. Returns False if the journal is out of date from here on.

    That happens if Apache Kafka has since truncated the log, or written other batches to it.

    Bytes that the file already has are written again too. After a failed sync, Linux keeps them in
    the page cache as if they were on the device, and no sync writes them until they are dirty
    again.
    """
    size = file.size()
    if size < entry.position:
        return False
    current = _current_bytes(file, entry, size)
    file.pwritev([entry.data[:current]], entry.position)
    return current == len(entry.data)


def _current_bytes(file: File, entry: Entry, size: int) -> int:
    """How many bytes of the entry may be written: all, or up to a different valid batch.

    A batch that differs only before its checksummed part, and has the wrong offset, is a torn copy
    of the entry's batch. It may be overwritten.
    """
    data = entry.data
    there = file.pread(len(data), entry.position)
    at = len(data) if there == data else 0
    while at < len(data):
        end = at + OVERHEAD + int.from_bytes(data[at + 8 : at + 12], "big")
        if there[at:end] != data[at:end]:
            lacks_offset = (
                there[at : at + OFFSET_BYTES] != data[at : at + OFFSET_BYTES]
                and there[at + UNCHECKED_BYTES : end] == data[at + UNCHECKED_BYTES : end]
            )
            foreign = not lacks_offset and batch_is_valid(file, entry.position + at, size)
            return at if foreign else len(data)
        at = end
    return len(data)

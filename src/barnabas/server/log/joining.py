"""Finds lost, replaced and surplus segments when a log is opened.

The manifest (`manifest.py`) lists the segments that a partition should have, so a listed segment is
checked with one `stat` of its size. A segment that is not listed must end at the offset where the
next one begins, unless compaction can explain the gap.
"""

from bisect import bisect_left, bisect_right
from contextlib import closing, suppress
from itertools import pairwise

from barnabas.ports import Disk
from barnabas.records import batch as layout
from barnabas.server.log import names, offset_index
from barnabas.server.log.damage import FOREIGN, MISSING, Damage, SegmentCheck
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.manifest import Listed
from barnabas.server.log.segment import Segment, create_files, read_fingerprint, walk, whole
from barnabas.server.log.strays import set_aside_segments


def set_aside_foreign(disk: Disk, directory: str, manifest: dict[int, Listed]) -> None:
    """Set aside the manifest's last segment if its file was replaced by one with other records.

    The segment then counts as lost. Call this before recovery, which would otherwise take the
    epochs, the producers and the log end from that file. Blocks.
    """
    if not manifest:
        return
    segment = Segment(directory, max(manifest))
    known = segment.fingerprint = manifest[segment.base_offset].fingerprint
    if not known or read_fingerprint(disk, segment) in (0, known):
        return
    path = segment.file(names.LOG)
    check = SegmentCheck(disk, segment, disk.file_size(path), names.MAX_LONG)
    check.step()
    if any(each.reason == FOREIGN for each in check.damage):
        set_aside_segments(disk, directory, [segment], f"{FOREIGN}, and counts as lost")


def find_surplus(
    disk: Disk,
    segments: list[Segment],
    manifest: dict[int, Listed],
    compacted_below: int,
    stopped_at: int | None,
) -> list[Segment]:
    """The segments that the log had already dropped, as a second `rsync` leaves them behind.

    The manifest does not list them, and they don't fit in. An operator may also put back segments
    that were lost, or older ones. Those stay, because they fill a gap or join the first listed one.
    `stopped_at` is the log's end at a clean stop.
    """
    surplus: list[Segment] = []
    bases, listed = [each.base_offset for each in segments], list(manifest)

    def end_of(at: int) -> int | None:
        # Ignore empty batches. One may be a placeholder for the segment that was put back.
        return _end_offset(disk, segments[at], _size(disk, segments[at]), layout.HEADER_SIZE)

    if listed and listed[0] in bases:
        at = bases.index(listed[0])
        while at and end_of(at - 1) == bases[at]:
            at -= 1
        surplus += segments[:at]
    for base, limit in pairwise([*listed, names.MAX_LONG]):
        at, end = bisect_left(bases, base), bisect_left(bases, limit)
        # If a listed segment is too short, offsets after it were lost, so the next ones stay.
        if at + 1 >= end or bases[at] != base or _size(disk, segments[at]) < manifest[base].size:
            continue
        if limit < names.MAX_LONG:
            # Compaction gives a merged segment the name of its first part.
            below = max(compacted_below, end_of(at) or 0)
            surplus += [each for each in segments[at + 1 : end] if each.base_offset < below]
        elif stopped_at is not None and end_of(at) == stopped_at:
            surplus += segments[at + 1 :]
    return surplus


def _size(disk: Disk, segment: Segment) -> int:
    return disk.file_size(segment.file(names.LOG))


def restore_first(
    disk: Disk, directory: str, manifest: dict[int, Listed], first_base: int, log_start: int
) -> Segment | None:
    """Create an empty segment in place of lost oldest segments, so the log start does not move.

    Returns the new segment, or None if nothing above `log_start` was lost.
    """
    lost = [base for base in manifest if base < first_base]
    if not lost or log_start >= first_base:
        return None
    segment = Segment(directory, lost[max(0, bisect_right(lost, log_start) - 1)])
    create_files(disk, segment)
    disk.sync_dir(directory)
    return segment


def find_gaps(
    disk: Disk, segments: list[Segment], manifest: dict[int, Listed], compacted_below: int
) -> list[Damage]:
    """Find the offsets that are missing between segments. Blocks. Raises `OSError`.

    Also sets `listed_size` and `fingerprint` of each closed segment. Below the offset
    `compacted_below`, compaction may have left gaps, so only the manifest can prove a loss there.
    """
    found: list[Damage] = []
    listed = list(manifest)
    for segment, behind in pairwise(segments):
        base, limit = segment.base_offset, behind.base_offset
        size = segment.listed_size = disk.file_size(segment.path + names.LOG)
        least, segment.fingerprint, *_ = manifest.get(base, Listed())
        lost = size < least or bisect_right(listed, base) < bisect_left(listed, limit)
        known = segment.fingerprint
        if known and size != least and read_fingerprint(disk, segment) != known:
            found += SegmentCheck(disk, segment, size, limit, lacks_tail=lost).run()
            continue
        if not lost and (limit <= compacted_below or (base in manifest and limit in manifest)):
            continue
        end = _end_offset(disk, segment, size)
        if end is None:
            lacks_tail = lost or limit > compacted_below
            found += SegmentCheck(disk, segment, size, limit, lacks_tail=lacks_tail).run()
        elif end < limit and (lost or not (_is_sparse(disk, segment) or _is_sparse(disk, behind))):
            found.append(Damage(end, limit, base, size, size, MISSING))
    return found


def _end_offset(disk: Disk, segment: Segment, size: int, above_bytes: int = 0) -> int | None:
    """The offset after a segment's last batch, or None if the file ends with no complete batch.

    Only batches of more than `above_bytes` count.
    """
    end, start = segment.base_offset, 0
    with (
        suppress(FileNotFoundError),
        closing(disk.open(segment.path + names.OFFSET_INDEX)) as index,
    ):
        nbytes = whole(index.size(), offset_index.WIDTH)
        _, start = offset_index.last(index, nbytes, end, pread_blocking)
    if start and not 0 < start < size:
        return None
    position = start
    with closing(disk.open(segment.path + names.LOG)) as file:
        try:
            for place in walk(file, start, size, pread_blocking):
                position = place[0] + place[3]
                end = place[2] + 1 if place[3] > above_bytes else end
        except LogDamaged:
            return None
    return end if position == size else None


def _is_sparse(disk: Disk, segment: Segment) -> bool:
    """Whether offsets are missing within a segment, which shows that it was once compacted."""
    expected = segment.base_offset
    with closing(disk.open(segment.path + names.LOG)) as file:
        try:
            for _, base, last, _, _ in walk(file, 0, file.size(), pread_blocking):
                if base != expected:
                    return True
                expected = last + 1
        except LogDamaged:
            return False
    return False

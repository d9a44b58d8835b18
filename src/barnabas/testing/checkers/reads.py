"""Checks the fetch responses that consumers received during a run."""

from barnabas.testing.checkers.history import History, Partition, Read, Violation


def check_reads(history: History) -> list[Violation]:
    """Return the violations in the fetch responses of `history`.

    The `rule` of each is one of:

    - `P4`: the offsets in a response have a gap or are out of order.
    - `P6`: a record is not below the high watermark, or two reads of an offset differ.
    - `P7`: the high watermark or the log start went back.
    - `P9`: the log start or the last stable offset is above the high watermark.
    - `S2`: the log start rose in a topic without retention.
    - `phantom`: a record was read before it was sent.

    Example:
        assert check_reads(history) == []
    """
    found: list[Violation] = []
    by_partition: dict[Partition, list[Read]] = {}
    for read in history.reads:
        found += _one(history, read)
        by_partition.setdefault(read.partition, []).append(read)
    for partition, reads in by_partition.items():
        found += _repeatable(history, partition, reads)
        found += _monotonic(history, partition, reads)
        found += _unsent(history, partition, reads)
    return found


def _one(history: History, read: Read) -> list[Violation]:
    """Check that one response has consecutive offsets, all below the high watermark."""
    found: list[Violation] = []
    label = f"{read.reader} at {read.offset} of {read.partition}"
    start, stable, high = read.log_start_offset, read.last_stable_offset, read.high_watermark
    if read.out_of_range:
        return found
    if not 0 <= start <= high or not stable <= high:
        found.append(Violation("P9", f"{label}: log start {start}, LSO {stable}, HW {high}"))
    expected = read.offset
    for offset, value in read.records:
        whole = history.is_whole(read.partition.topic_id)
        if offset < expected or (offset != expected and whole):
            found.append(Violation("P4", f"{label}: {offset} where {expected} was due"))
        if offset >= high:
            found.append(Violation("P6", f"{label}: {value!r} at {offset} is not below HW {high}"))
        expected = offset + 1
    return found


def _repeatable(history: History, partition: Partition, reads: list[Read]) -> list[Violation]:
    """Check that two reads of an offset see the same value."""
    found = []
    seen: dict[int, tuple[bytes, Read]] = {}
    for read in reads:
        for offset, value in read.records:
            before = seen.get(offset)
            if before is not None and before[0] != value:
                other = before[1]
                if history.comparable(partition.topic_id, read.era, other.era):
                    text = f"{other.reader} read {before[0]!r}, then {read.reader} {value!r}"
                    found.append(Violation("P6", f"{partition} at {offset}: {text}"))
            seen[offset] = (value, read)
    return found


def _monotonic(history: History, partition: Partition, reads: list[Read]) -> list[Violation]:
    """Check that no reader sees the high watermark or the log start go back.

    The exception is that records which retention has just deleted may reappear after a power cut or
    a kill.
    """
    found = []
    ends = sorted(reads, key=lambda read: read.ended)
    highest: Read | None = None
    start = start_era = start_begun = 0
    done = 0
    for read in sorted(reads, key=lambda read: read.begun):
        while done < len(ends) and ends[done].ended < read.begun:
            before = ends[done]
            done += 1
            if before.log_start_offset > start:
                start, start_era, start_begun = before.log_start_offset, before.era, before.begun
            if highest is None or before.high_watermark > highest.high_watermark:
                highest = before
        if highest is not None and not history.comparable(
            partition.topic_id, highest.era, read.era
        ):
            highest, start = None, 0
        if read.out_of_range:
            known = highest is not None and read.offset <= highest.high_watermark
            if known and history.is_whole(partition.topic_id) and not _expires(history, partition):
                text = f"{read.reader} at {read.offset}: out of range"
                found.append(Violation("P7", f"{partition}: {text}"))
            continue
        if highest is not None and read.high_watermark < highest.high_watermark:
            text = f"{read.reader} HW {read.high_watermark} after {highest.high_watermark}"
            found.append(Violation("P7", f"{partition}: {text}"))
        killed = any(start_begun < tick < read.ended for tick in history.kills)
        came_back = (killed or start_era != read.era) and _expires(history, partition)
        if read.log_start_offset < start and not came_back:
            text = f"{read.reader} log start {read.log_start_offset} after {start}"
            found.append(Violation("P7", f"{partition}: {text}"))
        kept = not _expires(history, partition) and history.is_whole(partition.topic_id)
        if read.log_start_offset > 0 and kept:
            text = f"log start {read.log_start_offset} without retention"
            found.append(Violation("S2", f"{partition}: {text}"))
    return found


def _expires(history: History, partition: Partition) -> bool:
    return partition.topic_id in history.expiring


def _unsent(history: History, partition: Partition, reads: list[Read]) -> list[Violation]:
    """Check that no reader sees a record that was not sent yet."""
    begun = {
        value: sent.begun
        for sent in history.sends
        if sent.partition == partition
        for value in sent.values
    }
    return [
        Violation("phantom", f"{read.reader} read {value!r} at {offset}, which was not sent yet")
        for read in reads
        for offset, value in read.records
        if begun.get(value, read.ended) >= read.ended
    ]

"""Turns a partition's stored segments into the batches that a restore writes.

Every transaction in the result has ended, so that none blocks `read_committed` consumers. Open
transactions get an abort marker at the end of the log. *Late* transactions committed too late to be
part of the backup (see `cut.py`), so their commit markers are replaced by abort markers.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from barnabas.backup.manifest import PartitionBackup
from barnabas.backup.repository import Repository
from barnabas.backup.segment_index import Entry, Index, children
from barnabas.records.batch import iter_batches
from barnabas.records.control import EndMarker, build_marker
from barnabas.records.stored_segment import DamagedObject

_ABORT: Final = EndMarker(commit=False, coordinator_epoch=0)


class Chunk(NamedTuple):
    """A run of complete batches, from `base_offset` up to `next_offset`."""

    base_offset: int
    next_offset: int
    data: bytes


class Gap(NamedTuple):
    """A range of offsets that cannot be restored, and the reason."""

    base_offset: int
    next_offset: int
    reason: str


def restored_chunks(
    repository: Repository,
    partition: PartitionBackup,
    time_ms: int,
    on_gap: Callable[[Gap], None] | None = None,
) -> Iterator[Chunk]:
    """Yield the batches of the restored log, followed by an abort for each open transaction.

    Late commits are turned into aborts. A damaged object raises `DamagedObject`. With `on_gap`, it
    is reported to that function and skipped instead. This blocks, and may raise `OSError`.
    """
    late = set(partition.late_commits)
    parts = _read(repository, partition.entries())
    for part in parts if on_gap is None else _bridged(parts, partition, time_ms, on_gap):
        if isinstance(part, Gap):
            raise DamagedObject(part.reason)
        data = part.data
        if any(part.base_offset <= offset < part.next_offset for offset in late):
            data = b"".join(
                _abort(
                    h.producer_id, h.producer_epoch, h.max_timestamp, h.base_offset, h.leader_epoch
                ).data
                if h.base_offset in late
                else data[at : at + h.size]
                for at, h in iter_batches(data)
            )
        yield part._replace(data=data)
    for offset, each in enumerate(partition.open_transactions, partition.end):
        yield _abort(
            each.producer_id, each.producer_epoch, time_ms, offset, marker_epoch(partition)
        )


def marker_epoch(partition: PartitionBackup) -> int:
    """Return the leader epoch for the markers that a restore appends.

    It skips the epochs of elections that may have followed the backup. A consumer that had read
    beyond the backup then detects the truncation (KIP-320).
    """
    return partition.leader_epoch + 1000


def _abort(producer: int, epoch: int, time_ms: int, offset: int, leader_epoch: int) -> Chunk:
    marker = build_marker(
        producer, epoch, _ABORT, time_ms, base_offset=offset, leader_epoch=leader_epoch
    )
    return Chunk(offset, offset + 1, bytes(marker))


def _read(repository: Repository, entries: Iterable[Entry]) -> Iterator[Chunk | Gap]:
    for entry in entries:
        try:
            if isinstance(entry, Index):
                yield from _read(repository, children(repository.store, entry))
            else:
                yield Chunk(entry.base_offset, entry.next_offset, repository.read(entry))
        except DamagedObject as error:
            yield Gap(entry.base_offset, entry.next_offset, str(error))


def _bridged(
    parts: Iterable[Chunk | Gap],
    partition: PartitionBackup,
    time_ms: int,
    on_gap: Callable[[Gap], None],
) -> Iterator[Chunk | Gap]:
    """Yield `parts`, with each gap replaced by abort markers at its last offsets.

    A gap may hide the marker of a transaction that was open before it. That transaction would hang,
    or be committed with the producer's next one, so it is aborted. If a gap has too few offsets for
    the markers, the batches after it are dropped too, until the markers fit.
    """
    # The epoch and first offset of each open transaction, by producer id.
    pending: dict[int, tuple[int, int]] = {}
    gap: Gap | None = None
    leader_epoch = 0

    def markers() -> Iterator[Chunk]:
        nonlocal gap
        if gap is None or gap.next_offset - gap.base_offset < len(pending):
            return
        if pending:
            first = min(offset for _, offset in pending.values())
            gap = gap._replace(
                reason=f"{gap.reason}. Transactions that were open there are aborted, from offset {first} on"
            )
        on_gap(gap)
        # With no transaction to abort, write one marker for an unused producer id, so that the log
        # still reaches the end of the gap.
        ended = pending or {partition.max_producer_id + 1: (0, 0)}
        for offset, (producer, (epoch, _)) in enumerate(
            ended.items(), gap.next_offset - len(ended)
        ):
            yield _abort(producer, epoch, time_ms, offset, leader_epoch)
        gap = None
        pending.clear()

    for part in parts:
        if isinstance(part, Gap):
            gap = part if gap is None else gap._replace(next_offset=part.next_offset)
            yield from markers()
            continue
        skipped, base = 0, part.base_offset
        for at, header in iter_batches(part.data):
            leader_epoch = max(leader_epoch, header.leader_epoch)
            if gap is not None:
                skipped, base = at + header.size, header.next_offset
                gap = gap._replace(next_offset=base)
                yield from markers()
            elif header.is_control:
                pending.pop(header.producer_id, None)
            elif header.is_transactional and not any(
                each.producer_id == header.producer_id and each.first_offset <= header.base_offset
                for each in partition.open_transactions
            ):
                pending.setdefault(header.producer_id, (header.producer_epoch, header.base_offset))
        if base < part.next_offset:
            yield Chunk(base, part.next_offset, part.data[skipped:])
    if gap is not None:
        yield gap

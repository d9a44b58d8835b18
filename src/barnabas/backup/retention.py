"""Decides which backups are kept, and detects records that the cluster has lost.

A record has vanished *early* if the retention that its topic had at the previous backup does not
explain its absence. That is recorded as a `Loss`, which names the last backup that has the record.
Later manifests repeat the loss, and that backup is *held*: pruning spares it for a while.
"""

import math
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from barnabas.backup.manifest import NO_RETENTION, Loss, Manifest, PartitionBackup, TopicBackup
from barnabas.backup.repository import Repository
from barnabas.backup.segment_index import Index, walk
from barnabas.records.batch import iter_batches
from barnabas.records.stored_segment import DamagedObject
from barnabas.wire.partitions import TopicPartition

_CLOCK_SKEW_MS: Final = 60_000


class Policy(NamedTuple):
    """The rules for keeping backups.

    The field `last` is how many of the newest backups are kept. A backup is also kept if it is
    younger than `for_ms`, or is held. A backup is held for `lost_ms` after the loss of its records
    was found.
    """

    last: int | None
    for_ms: int | None
    lost_ms: int

    @property
    def prunes(self) -> bool:
        """Whether this policy ever deletes a backup."""
        return self.last is not None or self.for_ms is not None

    def held(self, newest: Manifest) -> list[Loss]:
        """Return the losses whose backups are still held."""
        return [
            loss
            for loss in newest.losses
            if loss.held and max(newest.time_ms - loss.time_ms, 0) < self.lost_ms
        ]

    def spared(self, newest: Manifest, ages_ms: Mapping[int, int]) -> set[int]:
        """Return the backups to keep even if they are not among the newest `self.last`.

        These are the backups younger than `for_ms`, the held ones, and the last complete backup.
        """
        young = (number for number, age in ages_ms.items() if age < (self.for_ms or 0))
        return {*young, *(loss.backup for loss in self.held(newest)), newest.last_complete}


def prune(repository: Repository, policy: Policy) -> Iterator[str]:
    """Delete the backups that `policy` does not keep, and yield messages for the operator.

    This blocks. Raises `DamagedObject` and `OSError`.
    """
    if not policy.prunes or not (before := repository.numbers()):
        return
    newest = repository.manifest(before[-1])
    ages = repository.ages_ms(newest) if policy.for_ms else {}
    spared, count = policy.spared(newest, ages), policy.last or 1
    for loss in newest.losses:
        if loss.backup in before[:-count] and loss.backup not in spared:
            yield f"warning: Deleting backup {loss.backup}, a last copy. {loss.text}"
    if held := sorted({loss.backup for loss in policy.held(newest)} & set(before[:-count])):
        yield (
            f"Kept for records that vanished early: backup {', '.join(map(str, held))}. "
            "`barnabas backup list` says which. --keep-lost 0 deletes them."
        )
    if dropped := repository.prune(count, spared, up_to=newest.number):
        yield f"Deleted {dropped} older backup{'s' * (dropped != 1)}."


def losses(
    repository: Repository, last: Manifest, new: Manifest, truncated: Collection[TopicPartition]
) -> Iterator[Loss]:
    """Yield a `Loss` for each topic of the backup `last` that has lost records early, or will.

    `last` is the previous backup, and `new` is the one just taken. A topic will lose records if its
    configs now keep fewer of them. This blocks.
    """
    topics = {(topic.name, topic.id): topic for topic in new.topics}
    for old in last.topics:
        now, holder = topics.get((old.name, old.id)), last.number
        has_records = any(each.start < each.end for each in old.partitions)
        if now is None:
            text = f"These topics are left out, gone or were created anew: {old.name}."
        elif shorter := sorted(f"{t}-{index}" for t, index in truncated if t == old.name):
            text = f"The cluster has lost records at the end of {', '.join(shorter)}."
        elif ranges := ", ".join(_deleted_early(repository, old, now, new.time_ms)):
            text = f"Records were deleted before their retention ended: {ranges}."
        elif has_records and _keeps_less(old, now):
            text = f"The configs of {old.name} now keep fewer of its records."
            holder = new.number if now.size >= old.size else holder
        else:
            continue
        yield Loss(holder, old.name, text, new.time_ms, has_records)


def _limit(topic: TopicBackup, name: str) -> float:
    value = int(topic.retention.get(name, -1))
    return value if value >= 0 else math.inf


def _keeps_less(old: TopicBackup, new: TopicBackup) -> bool:
    compacts = "compact" in new.policy and "compact" not in old.policy
    return compacts or any(_limit(new, name) < _limit(old, name) for name in NO_RETENTION)


def _deleted_early(
    repository: Repository, old: TopicBackup, new: TopicBackup, now_ms: int
) -> Iterator[str]:
    """Yield a description of each range of offsets that was deleted before its retention ended."""
    # Streams deletes the records of its repartition topics once it has read them.
    if old.name.endswith("-repartition") or "delete" not in old.policy + new.policy:
        return
    expired_ms = now_ms + _CLOCK_SKEW_MS - _limit(old, "retention.ms")
    for index, (before, after) in enumerate(zip(old.partitions, new.partitions, strict=False)):
        gone = range(before.start, min(after.start, before.end))
        by_size = after.size >= _limit(old, "retention.bytes")
        if gone and not by_size and _has_later(repository, before, gone, expired_ms):
            yield f"{old.name}-{index} from offset {gone[0]} to {gone[-1]}"


def _has_later(
    repository: Repository, partition: PartitionBackup, offsets: range, time_ms: float
) -> bool:
    """Whether a batch within `offsets` is dated after `time_ms`.

    If the backup is too damaged to check, the result is True.
    """
    entries = walk(repository.store, partition.entries(), lambda e: e.base_offset >= offsets.stop)
    with suppress(DamagedObject):
        return any(
            header.max_timestamp > time_ms
            for entry in entries
            if not isinstance(entry, Index) and entry.max_timestamp > time_ms
            for _, header in iter_batches(repository.read(entry))
            if header.next_offset > offsets.start and header.base_offset < offsets.stop
        )
    return True

"""The committed offsets in one partition of __consumer_offsets, and those of open transactions.

An offset that was committed inside a transaction is *pending* until the transaction's marker is
replayed. The key of an offset is (group, topic, partition), which is called an `OffsetKey` here.
The table counts its memory against the node's limit for offsets (`core/allowance.py`).
"""

from collections.abc import Collection, Hashable, Iterable, Iterator
from typing import Final, TypeAlias, TypeVar

from barnabas.server.coordinators.core.allowance import Account, text_bytes
from barnabas.server.coordinators.groups.memory_accounting import ids_bytes
from barnabas.server.coordinators.groups.records.offset_commit_value import OffsetCommitValue

NO_EXPIRY: Final = -1

SHARED_MAX: Final = 10_000
"""The size limit of the caches that intern topic names, topic ids and partition indexes."""

#: The memory that is charged for each offset, each pending offset, each topic of a group, and each
#: group.
OFFSET_BYTES: Final = 200
PENDING_BYTES: Final = 700
TOPIC_BYTES: Final = 250
GROUP_BYTES: Final = 1_500
#: If the memory charged for an entry's metadata or group id is more than this, the entry counts as
#: *excess*. That is the memory of unusually large entries, which has a lower limit
#: (`core/allowance.py`).
ORDINARY_BYTES: Final = 512
#: Each `OffsetTable` may use this much for pending offsets that replace existing offsets, even when
#: the node is at its memory limit.
PENDING_SPARE_BYTES: Final = 512 * 1024


class Committed:
    """One committed offset. Times are wall-clock ms.

    `leader_epoch` and `expire_ms` are -1 if the commit had none. `record_offset` is the offset of
    the commit's record in __consumer_offsets. A node may hold millions of these objects, and each
    takes about 200 bytes, including its table entry.
    """

    __slots__ = (
        "commit_ms",
        "expire_ms",
        "leader_epoch",
        "metadata",
        "offset",
        "record_offset",
        "topic_id",
    )

    def __init__(
        self,
        offset: int,
        leader_epoch: int,
        metadata: str,
        commit_ms: int,
        expire_ms: int,
        topic_id: bytes,
        record_offset: int,
    ) -> None:
        self.offset = offset
        self.leader_epoch = leader_epoch
        self.metadata = metadata
        self.commit_ms = commit_ms
        self.expire_ms = expire_ms
        self.topic_id = topic_id
        self.record_offset = record_offset


def committed_by(value: OffsetCommitValue, record_offset: int) -> Committed:
    """The committed offset that a record at `record_offset` holds."""
    return Committed(
        value.offset,
        value.leader_epoch,
        value.metadata,
        value.commit_timestamp,
        value.expire_timestamp,
        value.topic_id,
        record_offset,
    )


ByTopic: TypeAlias = dict[str, dict[int, Committed]]
OffsetKey: TypeAlias = tuple[str, str, int]
"""The key of an offset: (group id, topic name, partition)."""


T = TypeVar("T", bound=Hashable)


def _shared(known: dict[T, T], value: T) -> T:
    if len(known) >= SHARED_MAX and value not in known:
        known.clear()
    return known.setdefault(value, value)


def _excess(size: int) -> int:
    return size + OFFSET_BYTES if size > ORDINARY_BYTES else 0


def _pending_bytes(group_id: str, metadata: str) -> int:
    return ids_bytes(group_id) + text_bytes(metadata)


class OffsetTable:
    """Offsets by group, topic and partition, and pending transactional offsets by producer id."""

    def __init__(self) -> None:
        self._groups: dict[str, ByTopic] = {}
        self._count = 0
        self.account = Account()
        self._pending_total = 0
        self._names: dict[str, str] = {}
        self._ids: dict[bytes, bytes] = {}
        self._numbers: dict[int, int] = {}
        self._last_ms = 0
        """The last commit time, kept so that offsets with the same time share one `int` object.

        The three caches above do the same for topic names, topic ids and partition indexes.
        Clearing them only reduces the sharing.
        """
        self._pending: dict[int, dict[OffsetKey, Committed]] = {}
        self._open: dict[str, dict[tuple[str, int], dict[int, None]]] = {}
        """Group -> (topic, partition) -> the producer ids that have a pending offset there."""

    def __len__(self) -> int:
        return self._count

    def of_group(self, group_id: str) -> ByTopic:
        """A group's committed offsets, by topic and partition. The caller must not change them."""
        return self._groups.get(group_id, {})

    def count_of(self, group_id: str) -> int:
        """How many offsets a group has committed."""
        return sum(map(len, self._groups.get(group_id, {}).values()))

    def get(self, group_id: str, topic: str, partition: int) -> Committed | None:
        """The group's committed offset for a partition, or None."""
        return self._groups.get(group_id, {}).get(topic, {}).get(partition)

    def unstable(self, group_id: str, topic: str, partition: int) -> bool:
        """Whether an open transaction has a pending offset for this group and partition."""
        return (topic, partition) in self._open.get(group_id, ())

    def holds_pending(self, group_id: str) -> bool:
        """Whether an open transaction has any pending offset for the group."""
        return group_id in self._open

    def places(self, group_id: str) -> Iterator[OffsetKey]:
        """The key of every committed or pending offset of a group, each once."""
        for topic, partitions in self._groups.get(group_id, {}).items():
            for partition in partitions:
                yield group_id, topic, partition
        for topic, partition in self._open.get(group_id, {}):
            if self.get(group_id, topic, partition) is None:
                yield group_id, topic, partition

    def group_ids(self) -> list[str]:
        """The groups that have a committed or pending offset."""
        return [*self._groups, *(each for each in self._open if each not in self._groups)]

    def count_at_most(self, group_id: str) -> int:
        """An upper bound on a group's number of offsets. A key that is also pending counts twice."""
        return self.count_of(group_id) + len(self._open.get(group_id, ()))

    def topics_of(self, group_id: str) -> set[str]:
        """The topics for which a group has a committed or pending offset."""
        return {*self._groups.get(group_id, ()), *(t for t, _ in self._open.get(group_id, ()))}

    def partitions_of(self, group_id: str, topic: str) -> list[int]:
        """The partitions of one topic for which a group has a committed or pending offset."""
        partitions = dict.fromkeys(self._groups.get(group_id, {}).get(topic, ()))
        partitions |= {p: None for t, p in self._open.get(group_id, ()) if t == topic}
        return list(partitions)

    def has_stale_offset(
        self, place: OffsetKey, ids: Collection[bytes] | None, end_offset: int
    ) -> bool:
        """Whether a deletion that began at the log offset `end_offset` should remove this key.

        The key must have a committed or pending offset for one of the topic ids in `ids`, or for
        any id if `ids` is None. It must also have no offset that was written at or after
        `end_offset`.
        """
        group_id, topic, partition = place
        committed = self.get(group_id, topic, partition)
        found = [] if committed is None else [committed]
        for producer_id in self._open.get(group_id, {}).get((topic, partition), ()):
            found.append(self._pending[producer_id][place])
        return any(ids is None or each.topic_id in ids for each in found) and all(
            each.record_offset < end_offset for each in found
        )

    # -- memory ----------------------------------------------------------------------------------

    def admit(
        self, group_id: str, commits: Iterable[tuple[str, int, str]], *, pending: bool
    ) -> None:
        """Raise `KafkaError` unless these commits (topic, partition, metadata) fit the memory
        limit.

        Replacing an existing offset needs no memory unless its metadata grows. If the commits are
        `pending`, replacements are free only up to `PENDING_SPARE_BYTES`.
        """
        total = excess = 0
        replacing = pending
        for topic, partition, metadata in commits:
            former = self.get(group_id, topic, partition)
            if replacing and (former is None or text_bytes(metadata) > text_bytes(former.metadata)):
                replacing = False
            if pending or former is None:
                size = _pending_bytes(group_id, metadata) if pending else text_bytes(metadata)
                total += size + (PENDING_BYTES if pending else OFFSET_BYTES)
                excess += _excess(size)
            elif metadata:
                size, before = text_bytes(metadata), text_bytes(former.metadata)
                total += max(0, size - before)
                excess += max(0, _excess(size) - _excess(before))
        if not total or (replacing and self._pending_total + total <= PENDING_SPARE_BYTES):
            return
        known = group_id in self._groups
        if not known:
            total += GROUP_BYTES + ids_bytes(group_id)
            excess += _excess(ids_bytes(group_id))
        self.account.allowance.admit(total, excess, known=known)

    def can_skip_admission(self, place: OffsetKey) -> bool:
        """Whether commits without metadata for this key can skip `admit`."""
        fits = self.account.allowance.fits(GROUP_BYTES + OFFSET_BYTES, 0, known=False)
        return fits or self.get(*place) is not None

    def replace_metadata(self, old: str, new: str) -> None:
        """Update the memory charge when an offset's metadata changes."""
        self._charge(-1, 0, text_bytes(old))
        self._charge(1, 0, text_bytes(new))

    def _charge(self, sign: int, fixed: int, text: int) -> None:
        self.account.add(sign * (fixed + text), sign * _excess(text))

    def _charge_pending(self, sign: int, place: OffsetKey, committed: Committed | None) -> None:
        if committed is not None:
            size = _pending_bytes(place[0], committed.metadata)
            self._charge(sign, PENDING_BYTES, size)
            self._pending_total += sign * (PENDING_BYTES + size)

    # -- replay ----------------------------------------------------------------------------------

    def put(self, place: OffsetKey, committed: Committed) -> None:
        """Store a committed offset."""
        group_id, topic, partition = place
        partitions = self.place(group_id, topic)
        former = partitions.get(partition)
        committed.commit_ms = self.shared_time(committed.commit_ms)
        if former is not None and former.topic_id == committed.topic_id:
            committed.topic_id = former.topic_id  # reuse the interned id of the old offset
        else:
            self.added(int(former is None))
            committed.topic_id = self.shared_id(committed.topic_id)
            partition = self.shared_number(partition)
        partitions[partition] = committed
        before = "" if former is None else former.metadata
        if before or committed.metadata:
            self.replace_metadata(before, committed.metadata)

    def place(self, group_id: str, topic: str) -> dict[int, Committed]:
        """Return a group's offsets for a topic, by partition, creating the mapping if needed.

        The caller must then add an offset immediately, intern its fields and call `added`.
        """
        topics = self._groups.get(group_id)
        if topics is None:
            topics = self._groups[group_id] = {}
            self._charge(1, GROUP_BYTES, ids_bytes(group_id))
        partitions = topics.get(topic)
        if partitions is None:
            partitions = topics[_shared(self._names, topic)] = {}
            self.account.add(TOPIC_BYTES)
        return partitions

    def added(self, count: int) -> None:
        """Count `count` new offsets, and charge their memory."""
        self._count += count
        self.account.add(count * OFFSET_BYTES)

    def shared_id(self, topic_id: bytes) -> bytes:
        """Intern a topic id."""
        return _shared(self._ids, topic_id)

    def shared_number(self, partition: int) -> int:
        """Intern a partition index."""
        return _shared(self._numbers, partition)

    def shared_time(self, ms: int) -> int:
        """Reuse the previous commit time's object if it is equal."""
        if ms != self._last_ms:
            self._last_ms = ms
        return self._last_ms

    def put_pending(self, producer_id: int, place: OffsetKey, committed: Committed) -> None:
        """Store an offset that takes effect if the producer's transaction commits."""
        self._charge_pending(-1, place, self._pending.get(producer_id, {}).get(place))
        self._charge_pending(1, place, committed)
        self._pending.setdefault(producer_id, {})[place] = committed
        group_id, topic, partition = place
        opened = self._open.setdefault(group_id, {})
        opened.setdefault((topic, partition), {})[producer_id] = None

    def remove(self, place: OffsetKey) -> None:
        """Apply a tombstone: remove both the committed and the pending offsets."""
        group_id, topic, partition = place
        topics = self._groups.get(group_id)
        if topics is not None and topic in topics:
            gone = topics[topic].pop(partition, None)
            if gone is not None:
                self._count -= 1
                self._charge(-1, OFFSET_BYTES, text_bytes(gone.metadata))
            if not topics[topic]:
                del topics[topic]
                self.account.add(-TOPIC_BYTES)
            if not topics:
                del self._groups[group_id]
                self._charge(-1, GROUP_BYTES, ids_bytes(group_id))
        for producer_id in list(self._open.get(group_id, {}).get((topic, partition), ())):
            self._charge_pending(-1, place, self._pending[producer_id].pop(place, None))
            self._close(producer_id, place)

    def end_transaction(self, producer_id: int, *, commit: bool) -> None:
        """Commit or discard a producer's pending offsets when its transaction marker is replayed.

        A pending offset replaces a committed one only if its record is later in the log.
        """
        for place, committed in self._pending.pop(producer_id, {}).items():
            self._close(producer_id, place)
            self._charge_pending(-1, place, committed)
            current = self.get(*place)
            if commit and (current is None or committed.record_offset > current.record_offset):
                self.put(place, committed)

    def _close(self, producer_id: int, place: OffsetKey) -> None:
        group_id, topic, partition = place
        opened = self._open[group_id]
        producers = opened[(topic, partition)]
        del producers[producer_id]
        if not producers:
            del opened[(topic, partition)]
        if not opened:
            del self._open[group_id]

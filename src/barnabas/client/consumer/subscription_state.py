"""The partitions assigned to a consumer, their positions, and what may be committed.

An `AssignedPartition` lives from assignment to revocation. The engine's
thread creates, seeks and ends it; application threads advance `position` and `processed`. Both check
`token` and change the position in one step, under the consumer's lock. Iteration uses a
`PositionCursor` instead, which each of these methods stops first.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import TypeAlias, TypeVar

from barnabas.client.consumer.position_cursor import PositionCursor
from barnabas.client.counters import ConsumerCounters
from barnabas.client.errors import CommitRefused as CommitRefused
from barnabas.client.fetching.core import NO_EPOCH, Lost
from barnabas.client.offsets import OffsetAndMetadata as OffsetAndMetadata
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.uuids import ZERO

T = TypeVar("T")
Exclusive: TypeAlias = AbstractContextManager[object]
UNKNOWN = -1
"""No position yet."""


class AssignedPartition:
    """One assigned partition. Every offset is that of the next record."""

    __slots__ = (
        "_counters",
        "_cursor",
        "_holds",
        "_lock",
        "_position",
        "_processed",
        "abandoned",
        "committed",
        "fetched",
        "gone",
        "leader_epoch",
        "name",
        "paused",
        "progress",
        "saved",
        "token",
        "topic_id",
    )

    def __init__(
        self, name: TopicPartition, lock: Exclusive, counters: ConsumerCounters | None = None
    ) -> None:
        self._lock = lock
        self._counters = counters or ConsumerCounters()
        self.name = name
        self.token: object | None = object()
        """Only batches fetched under this token are delivered. None once delivery has ended."""
        self.gone = False
        """Commits are refused."""
        self._position = self._processed = UNKNOWN
        self.fetched = UNKNOWN
        """The offset after the last batch that is on its way to the application."""
        self._cursor: PositionCursor | None = None
        """Set during iteration, when it is more current than the two offsets above."""
        self._holds: dict[object, int] = {}
        """The first unfinished offset of each thread that shares the consumer."""
        self.abandoned: int | None = None
        """The first offset left unfinished by a thread that has ended."""
        self.progress: OffsetAndMetadata | None = None
        """What to commit while `process` runs."""
        self.committed = UNKNOWN
        self.saved: OffsetAndMetadata | None = None
        """The last commit, as a whole."""
        self.leader_epoch = NO_EPOCH
        self.paused = False
        self.topic_id = ZERO
        """The id of the topic that the offsets belong to, since a name may be reused."""

    @property
    def position(self) -> int:
        """The offset after the last record returned to the application."""
        self._refresh()
        return self._position

    @property
    def processed(self) -> int:
        """The offset after the last record that the application has finished."""
        self._refresh()
        return self._processed

    @property
    def busy(self) -> bool:
        """Whether the application has unfinished records of this partition."""
        self._refresh()
        return self._position != self._processed or bool(self._holds)

    def _refresh(self) -> None:
        if self._cursor is not None:
            with self._lock:
                self._read_cursor()

    def _stop_cursor(self) -> None:
        """Stop the iteration. Call this under the lock, before any change."""
        if self._cursor is not None:
            self._cursor.shut()
            self._read_cursor()
            cursor, self._cursor = self._cursor, None
            self._counters.cursors.discard(cursor)
            self._counters.iterated += cursor.passed()

    def _read_cursor(self) -> None:
        cursor = self._cursor
        if cursor is not None and (passed := cursor.passed()):
            self._processed, self._position = cursor.behind(passed - 1), cursor.behind(passed)

    # -- the engine --

    def move(self, offset: int) -> None:
        """Continue at `offset`, and invalidate the fetched records."""
        with self._lock:
            self._stop_cursor()
            self.token = object()
            self.progress = self.saved = None
            self._position = self._processed = offset
            if self.abandoned is not None and offset <= self.abandoned:
                self.abandoned = None  # it will be delivered again
            self.committed = UNKNOWN
            self.leader_epoch = NO_EPOCH

    def rewind(self) -> int:
        """Invalidate the fetched records, and return the offset to fetch from again."""
        with self._lock:
            self._stop_cursor()
            self.token = object()
            return self._position

    def pause(self, paused: bool) -> None:
        """Stop or resume handing out records. What was fetched stays valid."""
        with self._lock:
            self._stop_cursor()
            self.paused = paused

    def close(self) -> None:
        """Stop delivering records, permanently."""
        with self._lock:
            self._stop_cursor()
            self.token = None

    # -- the application --

    def give(self, token: object, end: int) -> bool:
        """The application gets what was fetched under `token`, up to `end`. False, and nothing changes,
        when it was sought, rewound or revoked meanwhile."""
        with self._lock:
            self._stop_cursor()
            if self.token is not token:
                return False
            self._position = end
            return True

    def iterate(
        self, token: object, events: Iterable[T], offsets: Sequence[int], end: int
    ) -> Iterator[T]:
        """`give`, one event at a time; `end` follows the last of `offsets`. Requesting an event
        marks the previous one as processed, and `finish` marks the last. Any other change ends the
        iterator."""
        with self._lock:
            if self.token is not token or self.paused:
                return iter(())
            self._stop_cursor()
            cursor = self._cursor = PositionCursor(self._position, offsets, end)
            self._counters.cursors.add(cursor)
        return cursor.admit(events)

    def take_back(self, token: object, offset: int) -> None:
        """Move the position back to `offset`, whose record could not be delivered."""
        with self._lock:
            self._stop_cursor()
            if self.token is token:
                self._position = offset

    def finish(self) -> None:
        """Mark all returned records as processed."""
        with self._lock:
            self._stop_cursor()
            self._processed = self._position

    def drop(self) -> None:
        """Move the position back to the first unprocessed record."""
        with self._lock:
            self._stop_cursor()
            self._position = self._processed

    def give_back(self, token: object) -> bool:
        """Deliver the unprocessed records again. After a rewind has invalidated `token` that is
        impossible: then block commits at them, and return False."""
        with self._lock:
            self._stop_cursor()
            if self.token is token:
                self._position = self._processed
            elif self._position != self._processed:
                self._abandon(self._processed)
                return False
            return True

    def _abandon(self, first: int) -> None:
        self.abandoned = first if self.abandoned is None else min(first, self.abandoned)

    def publish(self, reached: int, progress: OffsetAndMetadata) -> None:
        """Record the progress of `process`, unless a seek has moved the position from `reached`."""
        with self._lock:
            self._stop_cursor()
            if self._position == reached:
                self.progress, self._processed = progress, progress.offset

    def hold(self, holder: object) -> None:
        """Keep commits at the current position until `holder` releases it, even after a seek."""
        with self._lock:
            self._stop_cursor()
            self._holds[holder] = min(self._position, self._holds.get(holder, self._position))

    def release(self, holder: object, *, done: bool) -> None:
        """End `holder`'s hold. Unless it is `done`, commits stay in front of its records."""
        with self._lock:
            first = self._holds.pop(holder, None)
            if not done and first is not None:
                self._abandon(first)

    # -- commits --

    def to_commit(self, *, processed_only: bool) -> OffsetAndMetadata | None:
        """The offset to commit, or None if there is no progress since the last commit."""
        with self._lock:
            self._read_cursor()
            offset, progress = self._processed if processed_only else self._position, self.progress
            held = [each for each in (*self._holds.values(), self.abandoned) if each is not None]
        if held:
            offset, progress = min(offset, *held), None
        if progress is not None and progress.offset >= offset:
            stale = progress == self.saved or progress.offset < self.committed
            return None if stale else progress
        if offset > self.committed:
            return OffsetAndMetadata(offset, "", self.leader_epoch)
        return None


class SubscriptionState:
    """All partitions of one consumer. Pass `lock` if two threads use them."""

    def __init__(
        self, lock: Exclusive | None = None, counters: ConsumerCounters | None = None
    ) -> None:
        self.counters = counters or ConsumerCounters()
        self._lock = nullcontext() if lock is None else lock
        self.held: dict[TopicPartition, AssignedPartition] = {}
        """The active partitions, paused ones included."""
        self.closing: dict[TopicPartition, AssignedPartition] = {}
        """Partitions being revoked: they deliver no records, but may still be committed."""
        self._late: dict[TopicPartition, AssignedPartition] = {}
        """Partitions lost with unfinished records, not yet reported to the application."""

    @property
    def consumed(self) -> int:
        """How many records the application was given. For any thread."""
        with self._lock:
            return self.counters.consumed

    def begin(self, names: Iterable[TopicPartition]) -> list[AssignedPartition]:
        """Add these partitions, and return their states."""
        made = [AssignedPartition(name, self._lock, self.counters) for name in sorted(names)]
        self.held.update({assigned.name: assigned for assigned in made})
        return made

    def close(self, names: Iterable[TopicPartition]) -> list[AssignedPartition]:
        """Hand out nothing more of these partitions."""
        found = []
        for name in sorted(names):
            assigned = self.held.pop(name, None)
            if assigned is not None:
                assigned.close()
                self.closing[name] = assigned
                found.append(assigned)
        return found

    def end(self, names: Iterable[TopicPartition]) -> None:
        """These partitions are gone: commits for them are refused."""
        for name in sorted(names):
            assigned = self.held.pop(name, None) or self.closing.pop(name, None)
            if assigned is None:
                continue
            assigned.close()
            assigned.gone = True
            if assigned.busy:
                self._late[name] = assigned

    def find(self, name: TopicPartition) -> AssignedPartition | None:
        """The state of a partition for which commits are accepted."""
        return self.held.get(name) or self.closing.get(name)

    def past(self, lost: Mapping[TopicPartition, Lost]) -> dict[TopicPartition, Lost]:
        """The invalid positions that may be reset, because all earlier records are processed."""
        held = self.held
        return {
            name: at
            for name, at in lost.items()
            if name in held and held[name].processed >= at.position
        }

    def to_commit(self, *, processed_only: bool) -> dict[TopicPartition, OffsetAndMetadata]:
        """The offsets that advanced since the last commit. `processed_only` excludes unfinished
        records."""
        found = {}
        for assigned in [*self.held.values(), *self.closing.values()]:
            wanted = assigned.to_commit(processed_only=processed_only)
            if wanted is not None:
                found[assigned.name] = wanted
        return found

    def checked(
        self, offsets: Mapping[TopicPartition, OffsetAndMetadata]
    ) -> Mapping[TopicPartition, OffsetAndMetadata]:
        """`offsets`, if all of them may be committed. Raises `CommitRefused`."""
        missing = [name for name in offsets if self.find(name) is None]
        if missing:
            raise CommitRefused(missing)
        return offsets

    def refuse_late(self) -> None:
        """Raise `CommitRefused`, once, for partitions that were lost with unfinished records."""
        late, self._late = self._late, {}
        if late:
            raise CommitRefused(late)

    def committed(self, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> None:
        """Record a successful commit."""
        self.counters.commits += bool(offsets)
        for name, position in offsets.items():
            assigned = self.find(name)
            if assigned is not None:
                assigned.committed = position.offset
                assigned.saved = position

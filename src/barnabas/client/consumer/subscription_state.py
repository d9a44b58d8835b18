"""The partitions assigned to a consumer, their positions, and what may be committed.

An `AssignedPartition` exists from one assignment to its revocation. If the partition is assigned
again, it gets a new object. It has four offsets, normally in this order:

| offset      | follows the last record that was | advanced by                               |
|-------------|----------------------------------|-------------------------------------------|
| `committed` | committed to the group           | a successful commit                       |
| `processed` | finished by the application      | `finish`, iteration, `publish`            |
| `position`  | returned to the application      | `give`, iteration                         |
| `fetched`   | queued for the application       | `Prefetch.fill`                           |

`commits.py` says when the offset `processed` is committed, and when `position` is committed
instead. `engine.py` describes the states of a partition.

Two sides share the object. The engine's thread creates it, seeks and ends it, while application
threads advance `position` and `processed`. These rules keep them consistent:

- Each queued batch carries the `token` that its partition had at the time. A seek or a rewind
  replaces the token, and a revocation sets it to None. A batch with an old token is never returned.
- The token is checked and the position is changed in one step, under the consumer's lock. A seek
  therefore cannot be overwritten by a batch that was fetched before it.
- Iteration takes no lock per record, and advances a `PositionCursor` instead. Every method that
  changes the position or the token first stops the cursor and reads its result.

When threads share a consumer, each one puts a hold on the first offset that it has not finished.
`to_commit` never passes a hold. If a thread ends without releasing its hold, the offset stays in
`abandoned`, and limits commits until a seek goes back to it.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Final, TypeAlias, TypeVar

from barnabas.client.aborted_input import Input
from barnabas.client.consumer.position_cursor import PositionCursor
from barnabas.client.counters import ConsumerCounters
from barnabas.client.errors import CommitRefused as CommitRefused
from barnabas.client.fetching.core import NO_EPOCH, Lost
from barnabas.client.offsets import OffsetAndMetadata as OffsetAndMetadata
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.uuids import ZERO

T = TypeVar("T")
Exclusive: TypeAlias = AbstractContextManager[object]
UNKNOWN: Final = -1
"""The value of an offset that is not known yet."""


class AssignedPartition:
    """The state of one assigned partition. Each offset names the next record, not the last one."""

    def __init__(
        self,
        name: TopicPartition,
        lock: Exclusive,
        counters: ConsumerCounters | None = None,
        group_id: str | None = None,
    ) -> None:
        self._lock = lock
        self._counters = counters or ConsumerCounters()
        self.name = name
        self.input = Input(name, group_id)
        self.token: object | None = object()
        """Only batches fetched under this token are delivered. It is None once delivery has ended.
        """
        self.gone = False
        """Whether the partition is no longer owned, so that commits for it are refused."""
        self._position = self._processed = UNKNOWN
        self.fetched = UNKNOWN
        """The offset after the last batch that was queued for the application."""
        self._cursor: PositionCursor | None = None
        """The cursor of a running iteration. It is ahead of `_position` and `_processed`."""
        self._holds: dict[object, int] = {}
        """The first unfinished offset of each thread that shares the consumer."""
        self.abandoned: int | None = None
        """The first offset left unfinished by a thread that has ended."""
        self.progress: OffsetAndMetadata | None = None
        """The offset and metadata to commit while `process` runs."""
        self.committed = UNKNOWN
        self.saved: OffsetAndMetadata | None = None
        """The last commit, with its metadata and leader epoch."""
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
        """Stop the running iteration, and copy its cursor's offsets to this object.

        Call this under the lock, before changing the position or the token.
        """
        if self._cursor is not None:
            self._cursor.shut()
            self.input.end_iteration()
            self._read_cursor()
            cursor, self._cursor = self._cursor, None
            self._counters.cursors.discard(cursor)
            self._counters.iterated += cursor.passed()

    def _read_cursor(self) -> None:
        cursor = self._cursor
        if cursor is not None and (passed := cursor.passed()):
            self._processed, self._position = cursor.behind(passed - 1), cursor.behind(passed)

    # -- called by the engine --

    def move(self, offset: int) -> None:
        """Continue at `offset`, and invalidate the fetched records."""
        with self._lock:
            self._stop_cursor()
            self.token = object()
            self.progress = self.saved = None
            self._position = self._processed = offset
            if self.abandoned is not None and offset <= self.abandoned:
                self.abandoned = None  # the abandoned record will be delivered again
            self.committed = UNKNOWN
            self.leader_epoch = NO_EPOCH

    def rewind(self) -> int:
        """Invalidate the fetched records, and return the offset to fetch from again."""
        with self._lock:
            self._stop_cursor()
            self.token = object()
            return self._position

    def pause(self, paused: bool) -> None:
        """Stop or resume returning records. Fetched batches stay valid."""
        with self._lock:
            self._stop_cursor()
            self.paused = paused

    def close(self) -> None:
        """Stop delivering records, permanently."""
        with self._lock:
            self._stop_cursor()
            self.token = None

    # -- called by the application's threads --

    def give(self, token: object, end: int) -> bool:
        """Advance the position to `end`, for records that were fetched under `token`.

        Returns False, and changes nothing, if a seek, a rewind or a revocation has invalidated
        `token`.
        """
        with self._lock:
            self._stop_cursor()
            if self.token is not token:
                return False
            self._position = end
            return True

    def iterate(
        self,
        token: object,
        events: Iterable[T],
        first: int,
        count: int,
        after: Callable[[int], int],
        offset_of: Callable[[int], int] | None = None,
    ) -> Iterator[T]:
        """Return an iterator over `events` that advances the position one event at a time.

        `offset_of` returns the offset of the record with a given number. The other arguments are
        those of `PositionCursor`. Requesting an event marks the previous one as processed, and
        `finish` marks the last. Any other change to the partition ends the iterator.
        """
        with self._lock:
            if self.token is not token or self.paused:
                return iter(())
            self._stop_cursor()
            cursor = self._cursor = PositionCursor(self._position, first, count, after)
            self._counters.cursors.add(cursor)
            if offset_of is not None:
                self.input.begin_iteration(
                    offset_of(first),
                    lambda: offset_of(first + n - 1) + 1 if (n := cursor.passed()) > 0 else -1,
                )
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
        """Move the position back, so that the unprocessed records are delivered again.

        That is impossible if a rewind has invalidated `token`. In that case commits are blocked at
        the first unprocessed record, and the result is False.
        """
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
        """Store `progress`, the offset and metadata that `Consumer.process` wants to commit.

        `reached` is the offset up to which `process` has read. If a seek has moved the position
        away from that offset, nothing is stored.
        """
        with self._lock:
            self._stop_cursor()
            if self._position == reached:
                self.progress, self._processed = progress, progress.offset

    def hold(self, holder: object) -> None:
        """Keep commits from passing the current position until `holder` calls `release`.

        The hold survives a seek.
        """
        with self._lock:
            self._stop_cursor()
            self._holds[holder] = min(self._position, self._holds.get(holder, self._position))

    def release(self, holder: object, *, done: bool) -> None:
        """End the hold of `holder`. If `done` is false, commits still stop before its records."""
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
        if processed_only and self.input.is_blocked:
            return None
        if held:
            offset, progress = min(offset, *held), None
        if progress is not None and progress.offset >= offset:
            stale = progress == self.saved or progress.offset < self.committed
            return None if stale else progress
        if offset > self.committed:
            return OffsetAndMetadata(offset, "", self.leader_epoch)
        return None


class SubscriptionState:
    """The assigned partitions of one consumer. Pass a `lock` if several threads use them."""

    def __init__(
        self,
        lock: Exclusive | None = None,
        counters: ConsumerCounters | None = None,
        group_id: str | None = None,
    ) -> None:
        self._group_id = group_id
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
        """How many records were returned to the application. Any thread may read this."""
        with self._lock:
            return self.counters.consumed

    def begin(self, names: Iterable[TopicPartition]) -> list[AssignedPartition]:
        """Add these partitions, and return their states."""
        made = [
            AssignedPartition(name, self._lock, self.counters, self._group_id)
            for name in sorted(names)
        ]
        self.held.update({assigned.name: assigned for assigned in made})
        return made

    def close(self, names: Iterable[TopicPartition]) -> list[AssignedPartition]:
        """Stop returning records of these partitions, and move them from `held` to `closing`."""
        found = []
        for name in sorted(names):
            assigned = self.held.pop(name, None)
            if assigned is not None:
                assigned.close()
                self.closing[name] = assigned
                found.append(assigned)
        return found

    def end(self, names: Iterable[TopicPartition]) -> None:
        """Remove these partitions, and refuse commits for them from now on."""
        for name in sorted(names):
            assigned = self.held.pop(name, None) or self.closing.pop(name, None)
            if assigned is None:
                continue
            assigned.close()
            assigned.gone, assigned.input.group_id = True, None
            if assigned.busy:
                self._late[name] = assigned

    def find(self, name: TopicPartition) -> AssignedPartition | None:
        """Return a partition's state if commits for it are accepted, or else None."""
        return self.held.get(name) or self.closing.get(name)

    def past(self, lost: Mapping[TopicPartition, Lost]) -> dict[TopicPartition, Lost]:
        """Return the entries of `lost`, which are invalid positions, that are ready to be reset.

        A position is ready when the application has processed all records before it.
        """
        held = self.held
        return {
            name: at
            for name, at in lost.items()
            if name in held and held[name].processed >= at.position
        }

    def to_commit(self, *, processed_only: bool) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the offsets that have advanced since the last commit.

        With `processed_only`, records that were returned but are not finished are excluded.
        """
        found = {}
        for assigned in [*self.held.values(), *self.closing.values()]:
            wanted = assigned.to_commit(processed_only=processed_only)
            if wanted is not None:
                found[assigned.name] = wanted
        return found

    def checked(
        self, offsets: Mapping[TopicPartition, OffsetAndMetadata]
    ) -> Mapping[TopicPartition, OffsetAndMetadata]:
        """Return `offsets`. Raises `CommitRefused` if one of their partitions is not owned."""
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
                assigned.input.committed = max(assigned.input.committed, position.offset)
                assigned.saved = position

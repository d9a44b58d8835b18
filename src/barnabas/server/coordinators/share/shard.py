"""`ShareShard`: the state machine of one partition of __share_group_state.

A *share partition* is one topic partition as one share group consumes it. Its state
(`StoredSharePartition`) is a start offset, below which all records are finished, and the delivery
state of the offsets above it (`ranges.py`). Five requests act on that state:

| Request      | Effect                                                    | Record             |
|--------------|-----------------------------------------------------------|--------------------|
| `initialize` | Creates the state, or resets it to a start offset         | Snapshot           |
| `read`       | Returns the state, and stores a newer leader epoch        | Snapshot, if newer |
| `write`      | Merges the leader's changes into the state                | Update or snapshot |
| `delete`     | Removes the state                                         | Tombstone          |
| `summary`    | Returns the state without its ranges                      | None               |

`read` and `write` fail until the share partition is initialised. Two epochs fence stale requests:

- The *leader epoch* is that of the topic partition. A new leader reads the state first, and from
  then on its predecessors can neither read nor write it.
- The *state epoch* is set by the group coordinator when it initialises or resets the state. A write
  that is based on the state from before a reset is refused.

In the log, a share partition is a snapshot record followed by update records. A write becomes a new
snapshot after `updates_per_snapshot` updates, or when memory is short.

The topic is not compacted, because updates share a key and each of them is needed. Instead two
timers keep it short:

- `PRUNE` deletes the log before the oldest snapshot that is still the latest of its share
  partition.
- `REFRESH` writes new snapshots of idle share partitions, so that they do not hold back pruning. It
  also writes the tombstones for deleted topics.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final, NamedTuple

from barnabas.server.coordinators.core.allowance import Account, text_bytes
from barnabas.server.coordinators.core.effects import Effects, Now, Origin, Ticket, TimerKey
from barnabas.server.coordinators.core.framing import AnyRecord, RecordTypes
from barnabas.server.coordinators.share.ranges import (
    NO_OFFSET,
    StateRange,
    from_batches,
    merge,
    to_batches,
)
from barnabas.server.coordinators.share.records import share_snapshot_value, share_update_value
from barnabas.server.coordinators.share.records.share_snapshot_key import ShareSnapshotKey
from barnabas.server.coordinators.share.records.share_snapshot_value import ShareSnapshotValue
from barnabas.server.coordinators.share.records.share_update_key import ShareUpdateKey
from barnabas.server.coordinators.share.records.share_update_value import ShareUpdateValue
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import delete_share_group_state_response as delete_response
from barnabas.wire.messages import initialize_share_group_state_request as initialize_request
from barnabas.wire.messages import initialize_share_group_state_response as initialize_response
from barnabas.wire.messages import read_share_group_state_request as read_request
from barnabas.wire.messages import read_share_group_state_response as read_response
from barnabas.wire.messages import read_share_group_state_summary_response as summary_response
from barnabas.wire.messages import write_share_group_state_request as write_request
from barnabas.wire.messages import write_share_group_state_response as write_response
from barnabas.wire.share_tags import encode_given_up, find_given_up
from barnabas.wire.uuids import to_text

SHARE_RECORDS: Final[RecordTypes] = {
    0: (ShareSnapshotKey, ShareSnapshotValue),
    1: (ShareUpdateKey, ShareUpdateValue),
}
NO_EPOCH: Final = -1
UNKNOWN_COUNT: Final = -1
PRUNE: Final = "prune"
REFRESH: Final = "refresh"
"""The key of the timer that snapshots idle share partitions and removes those of deleted topics."""
REFRESHED_AT_ONCE: Final = 100
ENTRY_BYTES: Final = 600
RANGE_BYTES: Final = 220
FREE_RANGES: Final = 4
"""A share partition may have this many ranges even at the memory limit."""
UNMERGED_RANGES: Final = 64
"""Ranges from updates are merged once they exceed twice the last merged count, plus this many."""


class ShareKey(NamedTuple):
    """Identifies a share partition: one topic partition as one group consumes it."""

    group_id: str
    topic_id: bytes
    partition: int

    def __str__(self) -> str:
        """The coordinator key, as in FindCoordinator."""
        return f"{self.group_id}:{to_text(self.topic_id)}:{self.partition}"


class ShardSettings(NamedTuple):
    """The `share.coordinator.*` configs that a shard needs."""

    updates_per_snapshot: int = 500
    prune_ms: int = 300_000
    refresh_ms: int = 300_000


class Prune(NamedTuple):
    """An order to delete the shard's log below `offset`, where all records are redundant."""

    offset: int


@dataclass(slots=True)
class StoredSharePartition:
    """The state of one share partition. `ranges` may overlap; `merged()` resolves the overlaps."""

    state_epoch: int
    leader_epoch: int
    start: int
    complete: int
    """How many offsets from `start` on are finished."""
    created_ms: int
    snapshot_epoch: int = -1
    snapshot_offset: int = -1
    updates: int = 0
    merged_count: int = 0
    ranges: list[StateRange] = field(default_factory=list)
    given_up: bytes = b""
    """The latest records whose delivery was given up without any client having accepted them.

    They are encoded as the tagged field `GIVEN_UP` of `wire/share_tags.py`.
    """

    def note_given_up(self, tags: bytes) -> None:
        """Add the `GIVEN_UP` entries from the tagged fields of a write request or a record."""
        if tags:
            self.given_up = encode_given_up(find_given_up(self.given_up) + find_given_up(tags))

    def merged(self) -> list[StateRange]:
        """The ranges, sorted and without overlaps."""
        return merge(self.ranges, self.start)


class ShareShard:
    """The share partitions of one partition of the topic. Implements `core.effects.Shard`.

    `leader_epoch(topic id, partition)` looks up the cluster metadata, and returns None if there is
    no such partition. Each of the five requests has a method that handles one partition. It adds
    its records to `effects` and returns the result, or raises `KafkaError`.
    """

    def __init__(
        self, settings: ShardSettings, leader_epoch: Callable[[bytes, int], int | None]
    ) -> None:
        self._settings = settings
        self._leader_epoch = leader_epoch
        self.stored: dict[ShareKey, StoredSharePartition] = {}
        self.account = Account()
        self._end = 0
        self._idle_below = 0
        """Snapshots below this offset are older than one refresh interval."""
        self._changed = False
        """Whether a request has added a record since the last refresh."""

    def initialize(
        self, key: ShareKey, part: initialize_request.PartitionData, effects: Effects, now: Now
    ) -> initialize_response.PartitionResult:
        """Create a share partition's state, or reset it to another start offset."""
        self._check_partition(key)
        old = self.stored.get(key)
        if old is None:
            self.account.allowance.admit(ENTRY_BYTES + text_bytes(key.group_id), 0, known=False)
            old = StoredSharePartition(NO_EPOCH, 0, NO_OFFSET, UNKNOWN_COUNT, now.wall)
        else:
            _fence(old, NO_EPOCH, part.state_epoch)
            if part.start_offset == NO_OFFSET and part.state_epoch == old.state_epoch:
                # A repeated request must not erase the progress made since the first one.
                return initialize_response.PartitionResult(key.partition)
        complete = UNKNOWN_COUNT if part.start_offset == NO_OFFSET else 0
        new = replace(
            old, state_epoch=part.state_epoch, start=part.start_offset, complete=complete, ranges=[]
        )
        if part.start_offset != NO_OFFSET:
            # Store the current leader epoch, because the start offset refers to the log of that
            # epoch. This matters after an unclean election.
            current = self._leader_epoch(key.topic_id, key.partition) or 0
            new.leader_epoch = max(old.leader_epoch, current)
        self._changed = True
        _write_snapshot(effects, key, new, now)
        return initialize_response.PartitionResult(key.partition)

    def read(
        self, key: ShareKey, part: read_request.PartitionData, effects: Effects, now: Now
    ) -> read_response.PartitionResult:
        """Return the full state. A newer leader epoch is stored, which fences earlier leaders."""
        stored = self._initialized(key)
        _fence(stored, part.leader_epoch, NO_EPOCH)
        if part.leader_epoch > stored.leader_epoch:
            self._changed = True
            _write_snapshot(effects, key, replace(stored, leader_epoch=part.leader_epoch), now)
        return read_response.PartitionResult(
            key.partition,
            state_epoch=stored.state_epoch,
            start_offset=stored.start,
            state_batches=to_batches(stored.merged(), read_response.StateBatch),
        )

    def write(
        self, key: ShareKey, part: write_request.PartitionData, effects: Effects, now: Now
    ) -> write_response.PartitionResult:
        """Merge a leader's changes into the state. The start offset never moves back."""
        stored = self._initialized(key)
        _fence(stored, part.leader_epoch, part.state_epoch)
        start = max(stored.start, part.start_offset)
        leader_epoch = max(stored.leader_epoch, part.leader_epoch)
        is_late = NO_OFFSET < part.start_offset < stored.start
        complete = stored.complete if is_late else part.delivery_complete_count
        ranges = from_batches(part.state_batches)
        self._changed = True
        crowded = not self.account.allowance.fits(len(ranges) * RANGE_BYTES, 0, known=True)
        if crowded or stored.updates >= self._settings.updates_per_snapshot:
            new = replace(stored, leader_epoch=leader_epoch, start=start, complete=complete)
            new.ranges = merge(stored.ranges + ranges, start)
            new.note_given_up(part.unknown_tags)
            if crowded and len(new.ranges) > max(FREE_RANGES, len(stored.ranges)):
                # The error must not be retriable. The leader has to drop this write, or it could
                # never send a later one that shrinks the state.
                self.account.allowance.note_refusal()
                raise KafkaError(ErrorCode.POLICY_VIOLATION, "The coordinator's memory is full.")
            _write_snapshot(effects, key, new, now)
        else:
            batches = to_batches(merge(ranges, start), share_update_value.StateBatch)
            update = ShareUpdateValue(stored.snapshot_epoch, leader_epoch, start, complete, batches)
            update.unknown_tags = encode_given_up(find_given_up(part.unknown_tags))
            effects.write(ShareUpdateKey(*key), update)
        return write_response.PartitionResult(key.partition)

    def delete(
        self, key: ShareKey, part: object, effects: Effects, now: Now
    ) -> delete_response.PartitionResult:
        """Delete a share partition's state."""
        del part, now
        self._check_partition(key)
        if key in self.stored:
            self._changed = True
            effects.write(ShareSnapshotKey(*key), None)
        return delete_response.PartitionResult(key.partition)

    def summary(
        self, key: ShareKey, part: object, effects: Effects, now: Now
    ) -> summary_response.PartitionResult:
        """Return the state without its ranges."""
        del part, effects, now
        self._check_partition(key)
        stored = self.stored.get(key) or StoredSharePartition(0, 0, NO_OFFSET, UNKNOWN_COUNT, 0)
        result = summary_response.PartitionResult(
            key.partition,
            state_epoch=stored.state_epoch,
            leader_epoch=stored.leader_epoch,
            start_offset=stored.start,
            delivery_complete_count=stored.complete,
        )
        result.unknown_tags = stored.given_up
        return result

    def _exists(self, topic_id: bytes, partition: int) -> bool:
        return self._leader_epoch(topic_id, partition) is not None

    def _check_partition(self, key: ShareKey) -> None:
        if key.partition < 0:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "The partition must not be negative.")
        if not self._exists(key.topic_id, key.partition):
            raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "There is no such partition.")

    def _initialized(self, key: ShareKey) -> StoredSharePartition:
        stored = self.stored.get(key)
        if stored is None:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "The share partition is not initialized.")
        self._check_partition(key)
        return stored

    # -- the log ---------------------------------------------------------------------------------

    def replay(self, record: AnyRecord, origin: Origin) -> None:
        """Apply a record.

        An update whose snapshot was pruned is ignored, because a later snapshot includes it.
        """
        assert isinstance(record.key, ShareSnapshotKey | ShareUpdateKey)
        key = ShareKey(record.key.group_id, record.key.topic_id, record.key.partition)
        value, stored = record.value, self.stored.get(key)
        self._end = origin.offset + 1
        before = _weight(key, stored)
        if isinstance(value, ShareSnapshotValue):
            stored = self.stored[key] = StoredSharePartition(
                value.state_epoch,
                max(value.leader_epoch, NO_EPOCH if stored is None else stored.leader_epoch),
                value.start_offset,
                value.delivery_complete_count,
                value.create_timestamp,
                value.snapshot_epoch,
                origin.offset,
                merged_count=len(value.state_batches),
                ranges=from_batches(value.state_batches),
            )
            stored.note_given_up(value.unknown_tags)
        elif isinstance(value, ShareUpdateValue):
            if stored is not None:
                _apply_update(stored, value)
        elif isinstance(record.key, ShareSnapshotKey):
            self.stored.pop(key, None)
            stored = None
        self.account.add(_weight(key, stored) - before)

    def replay_marker(self, producer_id: int, producer_epoch: int, *, commit: bool) -> None:
        """Do nothing, because this topic is never part of a transaction."""

    def activate(self, now: Now) -> Effects:
        """Start counting the shard's memory, and set the timers that prune and refresh."""
        self.account.open()
        self._idle_below, self._changed = self._end, True
        effects = Effects().set_timer(PRUNE, now.monotonic + self._settings.prune_ms)
        return effects.set_timer(REFRESH, now.monotonic + self._settings.refresh_ms)

    def timer(self, key: TimerKey, now: Now) -> Effects:
        """Prune the log, or refresh snapshots."""
        if key == REFRESH:
            return self._refresh(now)
        oldest = min((each.snapshot_offset for each in self.stored.values()), default=self._end)
        effects = Effects().order(Prune(oldest))
        return effects.set_timer(PRUNE, now.monotonic + self._settings.prune_ms)

    def topics_deleted(self, now: Now) -> Effects:
        """Run the refresh immediately, which removes the state of deleted topics."""
        return Effects().set_timer(REFRESH, now.monotonic)

    def _refresh(self, now: Now) -> Effects:
        effects = Effects()
        effects.divisible = True
        due = (
            (key, stored)
            for key, stored in self.stored.items()
            if (self._changed and stored.snapshot_offset < self._idle_below)
            or not self._exists(key.topic_id, key.partition)
        )
        for key, stored in islice(due, REFRESHED_AT_ONCE):
            if self._exists(key.topic_id, key.partition):
                _write_snapshot(effects, key, stored, now)
            else:
                effects.write(ShareSnapshotKey(*key), None)
        later_ms = now.monotonic + self._settings.refresh_ms
        effects.refused = lambda _: Effects().set_timer(REFRESH, later_ms)
        if len(effects.records) == REFRESHED_AT_ONCE:
            return effects.set_timer(REFRESH, now.monotonic + 1)
        # Keep `_changed` set if a recent snapshot is followed by updates. The next refresh then
        # rewrites that snapshot, even if no request arrives before it.
        self._changed = any(
            each.updates and each.snapshot_offset >= self._idle_below
            for each in self.stored.values()
        )
        self._idle_below = self._end + len(effects.records)
        return effects.set_timer(REFRESH, later_ms)

    def unload(self) -> list[Ticket]:
        """Release the shard's memory. No requests wait in a share shard."""
        self.account.close()
        return []


def _weight(key: ShareKey, stored: StoredSharePartition | None) -> int:
    if stored is None:
        return 0
    contents = len(stored.ranges) * RANGE_BYTES + len(stored.given_up)
    return ENTRY_BYTES + text_bytes(key.group_id) + contents


def _fence(stored: StoredSharePartition, leader_epoch: int, state_epoch: int) -> None:
    if NO_EPOCH != leader_epoch < stored.leader_epoch:
        raise KafkaError(ErrorCode.FENCED_LEADER_EPOCH, "The partition has a newer leader.")
    if NO_EPOCH != state_epoch < stored.state_epoch:
        raise KafkaError(ErrorCode.FENCED_STATE_EPOCH, "The share partition was initialized again.")


def _apply_update(stored: StoredSharePartition, value: ShareUpdateValue) -> None:
    stored.updates += 1
    stored.note_given_up(value.unknown_tags)
    stored.leader_epoch = max(stored.leader_epoch, value.leader_epoch)
    stored.complete = value.delivery_complete_count
    if value.start_offset != NO_OFFSET:
        stored.start = value.start_offset
    stored.ranges += from_batches(value.state_batches)
    if len(stored.ranges) > 2 * stored.merged_count + UNMERGED_RANGES:
        stored.ranges = stored.merged()
        stored.merged_count = len(stored.ranges)


def _write_snapshot(
    effects: Effects, key: ShareKey, stored: StoredSharePartition, now: Now
) -> None:
    value = ShareSnapshotValue(
        stored.snapshot_epoch + 1,
        stored.state_epoch,
        stored.leader_epoch,
        stored.start,
        stored.complete,
        stored.created_ms,
        now.wall,
        to_batches(stored.merged(), share_snapshot_value.StateBatch),
    )
    value.unknown_tags = stored.given_up
    effects.write(ShareSnapshotKey(*key), value)

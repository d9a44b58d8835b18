"""Lineage: whether a stored position, a disk or an object store belongs to this history. Pure.

A *history* is one line of a log in which each offset has one meaning. A topic's history is named by
its topic id. A restore begins a new history, which shares its parent's records up to a *point of
departure* and then uses the same offsets for other records. A bare offset therefore means nothing:
store a `Position`, and ask `Lineage.locate` before you use it again.

A copy or a rollback of the disks keeps all ids. So each log directory and the object store keep a
position in the metadata log (`locate_seen`), and a node keeps the place where it last ran (`copied`).
A node that finds a rollback records a `Departure` too, and reports it to clients. After either kind,
counters go on at `first_unused_id`.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

import msgspec

from barnabas.wire.addresses import is_loopback

LINEAGE_TOPIC: Final = "__barnabas_lineage"
"""A compacted topic with one `Departure` for each restored topic. Only a restore writes to it.

A restored cluster also has one under its cluster id, for counters whose topic was not in the backup.
"""
COPY_ID: Final = 16_002
"""A tag of ApiVersions. The response has an id if the node is a copy that was not adopted."""
ROLLBACKS: Final = 16_003
"""A tag of ApiVersions. The response has the node's latest rollbacks, a JSON list of `Departure`,
and the tag `CLOCK`."""
ROLLBACK_EPOCHS: Final = 1_000
"""A rollback skips at least this many leader epochs."""
GENERATION_BITS: Final = 40
"""The bits of a producer id below its `generation`."""


class Point(NamedTuple):
    """Where one partition leaves its parent.

    Below `shared` both have the same committed records, and new records begin at `end`. In between
    are transactions that the restore aborted and that the parent may have committed.
    """

    shared: int
    end: int


class Departure(msgspec.Struct, frozen=True, omit_defaults=True):
    """`history` began as a copy of `parent`, as that was at `time_ms`. `points` are by partition.

    A rollback may have lost what was written from `time_ms` to `noticed_ms`. It lists no points:
    each partition leaves its parent at its first leader epoch above `leader_epoch` (-1 if not known).
    """

    history: str
    parent: str
    time_ms: int
    points: tuple[Point, ...]
    noticed_ms: int = 0
    leader_epoch: int = -1

    def may_have_lost(self, written_ms: int | None) -> bool:
        """Whether this is a rollback to a copy from before that time."""
        return written_ms is not None and self.time_ms <= written_ms < self.noticed_ms

    def shifted(self, skew_ms: int) -> Departure:
        """This rollback on a clock that is `skew_ms` ahead of the one that recorded it."""
        return msgspec.structs.replace(
            self, time_ms=self.time_ms + skew_ms, noticed_ms=self.noticed_ms + skew_ms
        )

    def point(self, partition: int) -> Point:
        """A partition that was added after the copy shares nothing."""
        return self.points[partition] if partition < len(self.points) else Point(0, 0)


class Position(NamedTuple):
    """Everything below `offset` was read or written. `history` is None if it is not known.

    The other fields are optional, and show a rollback. Only the first needs the right to read:

    - `timestamp_ms` is that of the record at `offset - 1`.
    - `valid_ms` is a time at which the position was valid, so that only later rollbacks count.
    - `lookup` is the offset and the timestamp that ListOffsets then returned for `timestamp_ms`.
    - `leader_epoch` is the partition's at that time. No later epoch may begin below `offset` (KIP-320).
    """

    history: str | None
    partition: int
    offset: int
    timestamp_ms: int | None = None
    valid_ms: int | None = None
    lookup: tuple[int, int] | None = None
    leader_epoch: int | None = None


class Kinship(enum.Enum):
    """How a position relates to the current history."""

    OURS = "ours"
    """The log has everything that the position covers."""
    AHEAD = "ahead"
    """The position covers records that a restore has left behind."""
    FOREIGN = "foreign"
    """The position belongs to another log, or the point of departure is not known."""


class Verdict(NamedTuple):
    """`resume_at` is the first offset of the current history that the position does not cover.

    It is None for a foreign position. `reason` is a clause for a message, empty for `OURS`.
    """

    kinship: Kinship
    resume_at: int | None
    reason: str = ""


class Lineage:
    """The known departures. Invariant: a history has at most one parent."""

    def __init__(self, departures: Iterable[Departure] = ()) -> None:
        self._departures = {each.history: each for each in departures}

    def __iter__(self) -> Iterator[Departure]:
        return iter(self._departures.values())

    def ancestry(self, history: str) -> list[Departure]:
        """The departures that led to `history`, its own first. Empty if it was never restored."""
        found: dict[str, Departure] = {}
        while history in self._departures and history not in found:
            found[history] = self._departures[history]
            history = found[history].parent
        return list(found.values())

    def locate(self, position: Position, current: str) -> Verdict:
        """What `position` means in the history `current`.

        A position without a history is taken to be older than every known restore.
        """
        ours = self.ancestry(current)
        our_root = ours[-1].parent if ours else current
        stored = position.history or our_root
        theirs = self.ancestry(stored)
        if (theirs[-1].parent if theirs else stored) != our_root:
            return Verdict(
                Kinship.FOREIGN, None, f"the topic had the id {stored} and has {current}"
            )
        points = [each.point(position.partition) for each in set(ours) ^ set(theirs)]
        if all(position.offset <= each.shared for each in points):
            return Verdict(Kinship.OURS, position.offset)
        # A transaction that was aborted only on their side is committed here, and is still unread.
        unread = [each.point(position.partition).shared for each in set(theirs) - set(ours)]
        resume_at = min(position.offset, *(each.end for each in points), *unread)
        shared = min(each.shared for each in points)
        reason = f"the topic was restored from a backup, and differs from offset {shared} on"
        return Verdict(Kinship.AHEAD, resume_at, reason)


def first_unused_id(highest: int, departure_ms: int, now_ms: int, per_second: int) -> int:
    """The next id of a counter that had reached `highest` at a point of departure.

    The parent went on giving out ids, and so did earlier restores of the same backup. The skip grows
    with time, so it passes them all if they used at most `per_second` on average. It adds 1,000
    seconds for bursts and for clocks that differ.
    """
    return highest + 1 + (max(now_ms - departure_ms, 0) + 1_000_000) * per_second // 1000


class Seen(NamedTuple):
    """The last record (`offset`, `epoch`) that a broker applied, and the counters at that point.

    `leader_epoch` is the highest of any partition. `accepted`: the operator wants the next start to go
    on from restored metadata. `removed` is the id, in hex, of the last topic whose deletion is done.
    `time_ms` is when this was last true, or 0.
    """

    offset: int = -1
    epoch: int = -1
    broker_epoch: int = -1
    next_producer_id: int = -1
    leader_epoch: int = -1
    accepted: bool = False
    removed: str = ""
    time_ms: int = 0


def generation(next_producer_id: int) -> int:
    """How many rollbacks of its metadata a cluster has accepted."""
    return max(next_producer_id, 0) >> GENERATION_BITS


def locate_seen(seen: Seen, current: Seen, *, replaced: bool) -> Verdict:
    """Whether the metadata, which ends at `current`, has all that a disk or a store has `seen`.

    `replaced`: it has another record at that offset. An accepted rollback adopts all earlier positions.
    """
    if generation(current.next_producer_id) > generation(seen.next_producer_id):
        return Verdict(Kinship.OURS, min(seen.offset, current.offset) + 1)
    if current.offset < seen.offset:
        reason = (
            f"it ends at offset {current.offset}, and this broker has seen offset {seen.offset}"
        )
    elif current.next_producer_id < seen.next_producer_id:
        reason = f"it has forgotten producer ids below {seen.next_producer_id}"
    elif 0 <= current.broker_epoch < seen.broker_epoch:
        reason = "it is older than this broker's last start"
    elif replaced:
        reason = f"it has another record at offset {seen.offset} than this broker has seen"
    else:
        return Verdict(Kinship.OURS, seen.offset + 1)
    return Verdict(Kinship.FOREIGN, None, reason)


class NodeLocation(NamedTuple):
    """Where a node runs. `inode` and `changed_ns` (ctime) are those of `meta.properties`.

    Other nodes reach it on `listener` at `host` and `port`. `controllers` are the configured addresses
    of the quorum or of ZooKeeper, and empty for a node that is its own quorum.
    """

    path: str
    inode: int
    machine: str
    listener: str
    host: str
    port: int
    controllers: Collection[str]
    changed_ns: int = 0

    def same_files(self, other: NodeLocation) -> bool:
        """A copy differs in both. Some mounts renumber inodes, and `chown` changes the ctime."""
        return self.inode == other.inode or 0 < self.changed_ns == other.changed_ns

    def shares_controllers(self, other: NodeLocation) -> bool:
        """Whether nodes at both places would join one cluster."""
        return not set(self.controllers).isdisjoint(other.controllers)


def copied(former: NodeLocation, now: NodeLocation, *, remains: bool, answers: bool) -> str | None:
    """What shows that a directory is a copy. A new path, address or host name alone does not.

    The original `remains` at its former path, or `answers` at its former address.
    """
    if remains:
        return f"the original is in {former.path}"
    if answers:
        return f"the original runs at {former.host}:{former.port}"
    other_files, shared = not former.same_files(now), former.shares_controllers(now)
    other_cluster = former.controllers and not shared and not is_loopback(former.host)
    if former.host != now.host and (other_files or other_cluster):
        return f"it last ran at {former.host}"
    if former.machine != now.machine and other_files and not shared:
        return f"it last ran on {former.machine}"
    return None

"""Decides whether a stored position or a disk is still valid after a restore or rollback. Pure.

After a cluster has gone back in time, it reuses offsets for different records. A bare offset is
therefore not safe to store. Store a `Position`, and check it with `Lineage.locate` before using it
again. `client/lineage.py` fetches the evidence for that check.

A *history* is one version of a log, in which each offset always means the same record. A topic's
history is identified by its topic id. A *departure* is the start of a new history from an older
state of a *parent*. The two share their records up to the *point of departure*. The *lineage* is
the tree of all known departures.

  parent     0 ─── 100 ─── 180     a backup is taken at offset 100
  restored          └───── 150     offsets from 100 on are different records

A position at offset 80 of the parent is still valid in the restored topic (`Kinship.OURS`). One at
120 covers records that are gone (`AHEAD`), so its reader must resume at 100. A position in an
unrelated topic of the same name is `FOREIGN`.

Three events must be detected:

- A *restore* from a backup gives each topic a new id. It records a `Departure` for each in
  `LINEAGE_TOPIC`, with the point of departure of every partition.
- A *rollback* puts older contents back on a node's disks, so all ids stay the same. To detect it,
  each log directory and the object store record how far they have seen the metadata log (`Seen`),
  and `locate_seen` compares that with the metadata. A node that finds a rollback records a
  `Departure` too, and reports it to clients through ApiVersions (`ROLLBACKS`). Leader epochs then
  jump, which marks the point of departure in each partition.
- A *copy* of a node's directory also keeps all ids, and the original may still be running. Each
  node records where it last ran (`NodeLocation`), and `copied` compares that with where it runs
  now.

Ids must not be reused either, since the parent may have issued more of them after the point of
departure. After a restore or a rollback, counters therefore skip ahead to `first_unused_id`.
"""

import enum
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

import msgspec

from barnabas.wire.addresses import is_loopback

LINEAGE_TOPIC: Final = "__barnabas_lineage"
"""A compacted topic with one `Departure` for each restored topic. Only a restore writes to it.

The restore of a whole cluster adds one more `Departure`, under the new cluster id. The schema
registry uses it to detect the restore, and skip ids, even if the registry's own topic was not in
the backup.
"""
SCHEMA_IDS_TOPIC: Final = "__barnabas_schema_ids"
"""A compacted topic in which schema registries note their highest ids (`registry/high_ids.py`)."""
OWNERS_TOPIC: Final = "__barnabas_owners"
"""The topic in which `barnabas apply` records who owns what (`operations/apply/owner_topic.py`)."""
COPY_ID: Final = 16_002
"""An ApiVersions tag that asks whether the node runs on a copy of another node's directory.

If it does, and `barnabas adopt` has not been run, the tag in the response holds an id of the copy.
"""
ROLLBACKS: Final = 16_003
"""An ApiVersions tag that asks for the node's latest rollbacks.

In the response it holds a JSON list of `Departure`. The response also carries the node's current
time, in the tag `private_tags.CLOCK`.
"""
ROLLBACK_EPOCHS: Final = 1_000
"""After a rollback, leader epochs jump ahead by at least this much."""
GENERATION_BITS: Final = 40
"""How many low bits of a producer id are an ordinary counter.

The bits above them count the metadata rollbacks that the cluster has accepted (see `generation`).
"""


class Point(NamedTuple):
    """The point of departure of one partition: where its history diverges from its parent's.

    Below the offset `shared`, both have the same committed records. New records begin at `end`.
    Between the two are transactions that the restore aborted, but that the parent may have
    committed.
    """

    shared: int
    end: int


class Departure(msgspec.Struct, frozen=True, omit_defaults=True):
    """The record that `history` began as a copy of the state that `parent` had at `time_ms`.

    For a restore, `points` has the point of departure of each partition, by partition index.

    A rollback may have lost the writes between `time_ms` and `noticed_ms`, when it was detected. It
    has no `points`. Instead, each partition diverges at its first leader epoch above
    `leader_epoch`, which is -1 if unknown.
    """

    history: str
    parent: str
    time_ms: int
    points: tuple[Point, ...]
    noticed_ms: int = 0
    leader_epoch: int = -1

    def may_have_lost(self, written_ms: int | None) -> bool:
        """Whether this is a rollback that may have lost a write made at `written_ms`."""
        return written_ms is not None and self.time_ms <= written_ms < self.noticed_ms

    def shifted(self, skew_ms: int) -> Departure:
        """Convert this rollback's times to a clock that is `skew_ms` ahead of the node's."""
        return msgspec.structs.replace(
            self, time_ms=self.time_ms + skew_ms, noticed_ms=self.noticed_ms + skew_ms
        )

    def point(self, partition: int) -> Point:
        """A partition's point of departure. A partition that was added later shares no records."""
        return self.points[partition] if partition < len(self.points) else Point(0, 0)


class Position(NamedTuple):
    """A reader's or writer's position in a partition: it has handled everything below `offset`.

    `history` is the topic id, or None if it is not known. The fields after `offset` are optional
    evidence for detecting a rollback. Only checking `timestamp_ms` needs the permission Read.

    - `timestamp_ms` is the timestamp of the record at `offset - 1`.
    - `valid_ms` is a time at which the position was valid. Only later rollbacks can affect it.
    - `lookup` is the offset and timestamp that ListOffsets returned for `timestamp_ms` at that
      time.
    - `leader_epoch` is the partition's leader epoch at that time. If a later epoch begins below
      `offset`, the log has diverged (KIP-320).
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
    """The position covers records that were lost in a restore."""
    FOREIGN = "foreign"
    """The position belongs to another log, or the point of departure is not known."""


class Verdict(NamedTuple):
    """The result of checking a position against the current history.

    `resume_at` is the first offset of the current history that the position does not cover, or None
    for a foreign position. `reason` explains the result, as a clause for use in a message. It is
    empty for `OURS`.
    """

    kinship: Kinship
    resume_at: int | None
    reason: str = ""


class Lineage:
    """The known departures, which form a tree of histories. A history has at most one parent."""

    def __init__(self, departures: Iterable[Departure] = ()) -> None:
        self._departures = {each.history: each for each in departures}

    def __iter__(self) -> Iterator[Departure]:
        return iter(self._departures.values())

    def ancestry(self, history: str) -> list[Departure]:
        """The departures that led to `history`, newest first. Empty if it was never restored."""
        found: dict[str, Departure] = {}
        while history in self._departures and history not in found:
            found[history] = self._departures[history]
            history = found[history].parent
        return list(found.values())

    def locate(self, position: Position, current: str) -> Verdict:
        """Decide whether `position` is valid in the history `current`, and where to resume.

        A position without a history is assumed to be older than every known restore.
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
        # A transaction that was aborted only in the position's history may be committed in the
        # current one. Its records have not been read, so resume before them.
        unread = [each.point(position.partition).shared for each in set(theirs) - set(ours)]
        resume_at = min(position.offset, *(each.end for each in points), *unread)
        shared = min(each.shared for each in points)
        reason = f"the topic was restored from a backup, and differs from offset {shared} on"
        return Verdict(Kinship.AHEAD, resume_at, reason)


def first_unused_id(highest: int, departure_ms: int, now_ms: int, per_second: int) -> int:
    """The next safe id for a counter that had reached `highest` at a point of departure.

    The parent went on issuing ids after that point, and so did earlier restores of the same backup.
    The result skips `per_second` ids for each second since the departure. It is therefore above all
    those ids, unless they were issued faster than that on average. Another 1,000 seconds are added,
    to allow for bursts and clock skew.
    """
    return highest + 1 + (max(now_ms - departure_ms, 0) + 1_000_000) * per_second // 1000


class Seen(NamedTuple):
    """How far a broker has seen the metadata log. It is stored to detect a later rollback.

    `offset` and `epoch` identify the last metadata record that the broker applied. `broker_epoch`,
    `next_producer_id` and `leader_epoch` are the counters at that point. `leader_epoch` is the
    highest of any partition.

    `accepted` is true if the operator has allowed the next start to continue from restored
    metadata. `removed` is the id, in hex, of the last topic whose deletion is complete. `time_ms`
    is the last time at which these values were current, or 0 if unknown.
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
    """How many metadata rollbacks the cluster has accepted, read from a producer id's high bits.

    To accept a rollback is to continue from the older metadata.
    """
    return max(next_producer_id, 0) >> GENERATION_BITS


def locate_seen(seen: Seen, current: Seen, *, replaced: bool) -> Verdict:
    """Check that the metadata log still has everything that a disk or an object store has seen.

    The argument `seen` is what the disk or store recorded, and `current` is where the metadata log
    ends now. `replaced` says that the metadata log has a different record at `seen.offset`. Once
    the cluster has accepted a rollback, every position from before that rollback counts as `OURS`.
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
    """Where a node runs: its directory, machine and addresses.

    `inode` and `changed_ns` (ctime) are those of the directory's `meta.properties`. Other nodes
    connect to `listener` at `host` and `port`. `controllers` are the configured addresses of the
    quorum or of ZooKeeper. It is empty for a node that is a quorum by itself.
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
        """Whether both locations have the very same `meta.properties`, and not a copy of it.

        A copy has both another inode and another ctime. One difference is not enough, because some
        mounts renumber inodes, and `chown` changes the ctime.
        """
        return self.inode == other.inode or 0 < self.changed_ns == other.changed_ns

    def shares_controllers(self, other: NodeLocation) -> bool:
        """Whether nodes at these two locations would join the same cluster."""
        return not set(self.controllers).isdisjoint(other.controllers)


def copied(former: NodeLocation, now: NodeLocation, *, remains: bool, answers: bool) -> str | None:
    """Describe the evidence that a node's directory is a copy, or return None if there is none.

    `former` is where the node last ran, and `now` is where it is starting. `remains` says that the
    original directory still exists at the former path. `answers` says that the original node
    responds at the former address. A new path, address or host name alone is not evidence.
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

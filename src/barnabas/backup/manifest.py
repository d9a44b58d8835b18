"""The manifest of one backup, which has all that a restore needs except the batches. Pure.

No manifest depends on another. Each names every segment of its backup, including those that an
earlier run stored. It names them directly or through index objects (see `segment_index.py`).

A *copy* is the stored data of one partition. A *late* transaction has records in a copy, but
committed too late to be part of the backup (see `cut.py`).
"""

from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Final, Literal, NamedTuple, TypeVar

import msgspec

from barnabas.backup.segment_index import Entry, SegmentList
from barnabas.records.checksum import crc32c
from barnabas.records.stored_segment import DamagedObject
from barnabas.wire.lineage import Departure, Point
from barnabas.wire.message import Message
from barnabas.wire.partitions import TopicPartition

VERSION: Final = 1
SCHEMAS: Final = "_schemas"
NO_RETENTION: Final = {"retention.ms": "-1", "retention.bytes": "-1"}

_FINISHED_STATES: Final = (2, 4)

T = TypeVar("T")
M = TypeVar("M", bound=Message)
CopyKey = tuple[str, str, int]
"""Identifies a partition's copy by topic name, topic id and partition number."""
Security = Literal["open", "secure", "custom"]
"""How a cluster is secured.

"open" means that clients need no login. "secure" means that `--secure` set up the logins, and
"custom" that the operator set up TLS or logins.
"""


class BackupError(Exception):
    """A backup or a restore cannot go on. The message says why, and what to do."""


class BatchId(NamedTuple):
    """Enough of a batch to recognize it in the source's log."""

    base_offset: int
    leader_epoch: int
    crc: int


class OpenTransaction(NamedTuple):
    """A transaction that has records in a partition's copy, and no marker yet."""

    producer_id: int
    producer_epoch: int
    first_offset: int


class PartitionBackup(SegmentList, frozen=True, kw_only=True):
    """The copy of one partition, from the offset `start` up to `end`.

    Its first segment may begin before `start`.
    """

    start: int = 0
    end: int = 0
    last_batch: BatchId | None = None
    leader_epoch: int = 0
    max_producer_id: int = -1
    open_transactions: tuple[OpenTransaction, ...] = ()
    """The transactions that have no marker before `end`. A restore aborts them."""
    late_commits: tuple[int, ...] = ()
    """The offsets of the commit markers of late transactions. A restore turns them into aborts."""
    first_late_offset: int | None = None
    """The offset of the first record of a late transaction. Backups of earlier releases lack it."""

    @property
    def point(self) -> Point:
        """The offsets at which a restore of this copy diverges from the original."""
        aborted = [each.first_offset for each in self.open_transactions]
        if self.late_commits:
            aborted.append(self.first_late_offset or self.start)
        return Point(min(aborted, default=self.end), self.end)


class TopicBackup(msgspec.Struct, frozen=True, kw_only=True):
    """The backup of one topic.

    `configs` has the configs that are set on the topic itself. It also has those that the topic
    inherits from the brokers, if they decide which records the topic keeps, as `cleanup.policy`
    does.
    """

    name: str
    id: str
    replication_factor: int
    configs: dict[str, str]
    retention: dict[str, str]
    """The `retention.ms` and `retention.bytes` that were in force. Empty if they delete nothing."""
    partitions: tuple[PartitionBackup, ...]
    inherited: tuple[str, ...] = ()
    """The names in `retention` that the topic did not set itself."""
    stale_since_ms: int | None = None
    """If the topic could not be read, the time of the earlier backup that this copy comes from."""

    @property
    def size(self) -> int:
        """The total size of the topic's segments."""
        return sum(partition.size for partition in self.partitions)

    @property
    def policy(self) -> str:
        """The topic's `cleanup.policy`."""
        return self.configs.get("cleanup.policy", "delete")

    def copies(self) -> Iterator[tuple[CopyKey, PartitionBackup]]:
        """Yield the copy of each partition, with its `CopyKey`."""
        return (((self.name, self.id, n), each) for n, each in enumerate(self.partitions))

    def departure(self, new_id: str, backup_ms: int) -> Departure:
        """Return the record of where a topic restored from this copy diverges from the original.

        `new_id` is the id of the restored topic. See `wire/lineage.py`.
        """
        points = tuple(each.point for each in self.partitions)
        return Departure(new_id, self.id, self.stale_since_ms or backup_ms, points)


class GroupOffset(NamedTuple):
    """A group's committed offset in one partition."""

    group: str
    topic: str
    partition: int
    offset: int
    metadata: str


class DeliveryRange(NamedTuple):
    """A range of offsets with the same delivery state in a share group, like a `StateBatch`."""

    first: int
    last: int
    state: int
    deliveries: int
    tags: bytes


class ShareProgress(NamedTuple):
    """A share group's progress in one partition. `start` is -1 if no member has fetched yet."""

    group: str
    topic: str
    partition: int
    start: int
    ranges: tuple[DeliveryRange, ...] = ()

    @property
    def finished(self) -> int:
        """How many records of the ranges are acknowledged or archived."""
        return sum(r.last + 1 - r.first for r in self.ranges if r.state in _FINISHED_STATES)

    def below(self, end: int) -> ShareProgress:
        """Return this progress without the offsets from `end` on."""
        ranges = (r._replace(last=min(r.last, end - 1)) for r in self.ranges if r.first < end)
        return self._replace(start=min(self.start, end), ranges=tuple(ranges))

    def batches(self, kind: Callable[[int, int, int, int], M]) -> list[M]:
        """Convert the ranges to `kind`, which is one of the protocol's `StateBatch` classes."""
        found = [kind(*each[:4]) for each in self.ranges]
        for batch, each in zip(found, self.ranges, strict=True):
            batch.unknown_tags = each.tags
        return found


class Configs(NamedTuple):
    """The dynamic configs of a group, a broker, all brokers (no name) or a metrics subscription."""

    resource_type: int
    name: str
    values: dict[str, str]


class Sealed(msgspec.Struct, frozen=True):
    """Encrypted logins or topics."""

    salt: bytes
    nonce: bytes
    ciphertext: bytes


class Loss(NamedTuple):
    """Records that the cluster deleted earlier than their retention allowed (see `retention.py`).

    `backup` is the last backup that has them, and `time_ms` is when the loss was found. If `held`,
    pruning spares that backup for a while.
    """

    backup: int
    topic: str
    text: str
    time_ms: int
    held: bool

    def __str__(self) -> str:
        return f"{self.text} Backup {self.backup} has them: restore with --backup {self.backup}."


class RunProgress(NamedTuple):
    """A progress note, from which a later run resumes.

    It lists the `copies` that an unfinished run has stored, and the partitions that it found
    `truncated`.
    """

    full: bool
    copies: tuple[tuple[CopyKey, PartitionBackup], ...] = ()
    truncated: tuple[TopicPartition, ...] = ()


class Acl(NamedTuple):
    """One access control entry, with the protocol's numbers."""

    resource_type: int
    resource_name: str
    pattern_type: int
    principal: str
    host: str
    operation: int
    permission: int


class Quota(msgspec.Struct, frozen=True):
    """The quotas of one entity. A name of None stands for the default entity."""

    entity: dict[str, str | None]
    values: dict[str, float]


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The description of one backup. In each location, backups are numbered from 1."""

    number: int
    time_ms: int
    cluster_id: str
    topics: tuple[TopicBackup, ...]
    schemas_topic: str = SCHEMAS
    offsets: tuple[GroupOffset, ...] = ()
    acls: tuple[Acl, ...] = ()
    quotas: tuple[Quota, ...] = ()
    omissions: tuple[str, ...] = ()
    """What the backup lacks, as sentences for the operator."""
    shares: tuple[ShareProgress, ...] = ()
    configs: tuple[Configs, ...] = ()
    security: Security | None = None
    """How the cluster was secured. Backups of earlier releases have None."""
    secrets: Sealed | None = None
    sealed_topics: Sealed | None = None
    """The topics that have secrets, with their batches (see `secret_topics.py`)."""
    departures: tuple[Departure, ...] = ()
    failures: dict[str, str] = {}
    """The reason for each topic that could not be read. A backup with any failures is *partial*."""
    last_complete: int = 0
    """In a partial backup, the number of the last complete backup, or 0 if there is none."""
    losses: tuple[Loss, ...] = ()
    copy_ids: tuple[str, ...] = ()
    """The brokers' copy ids, if the cluster runs on a copy of another cluster's disks.

    Such a cluster has the original's cluster id, so only these ids distinguish it.
    """

    @property
    def was_secured(self) -> bool:
        """Whether the cluster was secured.

        For a backup of an earlier release, this is inferred from its ACLs and users.
        """
        if self.security is None:
            return bool(self.acls) and any("Its users:" in each for each in self.omissions)
        return self.security != "open"

    def entries(self) -> Iterator[Entry]:
        """The segments and indexes that the manifest names directly."""
        for topic in self.topics:
            for partition in topic.partitions:
                yield from partition.entries()

    @property
    def size(self) -> int:
        """The total size of the backup's segments."""
        return sum(topic.size for topic in self.topics)


class _Envelope(msgspec.Struct):
    version: int
    crc32c: int
    backup: msgspec.Raw


def encode_manifest(manifest: Manifest | RunProgress) -> bytes:
    """Encode a manifest or a progress note as JSON, with the format version and a checksum."""
    body = msgspec.json.encode(manifest)
    return msgspec.json.encode(_Envelope(VERSION, crc32c(body), msgspec.Raw(body)))


def decode_manifest(key: str, data: bytes) -> Manifest:
    """Decode the manifest that was read from the object `key`. Raises `DamagedObject`."""
    return decode_checked(key, data, Manifest)


def decode_checked(key: str, data: bytes, kind: type[T]) -> T:
    """Verify the output of `encode_manifest`, and decode it as `kind`. Raises `DamagedObject`."""
    try:
        envelope = msgspec.json.decode(data, type=_Envelope)
        if envelope.version != VERSION:
            raise DamagedObject(
                f"{key} has format version {envelope.version}, and this release reads {VERSION}"
            )
        if crc32c(memoryview(envelope.backup)) != envelope.crc32c:
            raise DamagedObject(f"{key} is damaged: wrong checksum")
        return msgspec.json.decode(envelope.backup, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise DamagedObject(f"{key} is damaged: {error}") from None


def time_text(time_ms: int) -> str:
    """Format a time in ISO 8601, as --at accepts it."""
    text = datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds")
    return text.replace("+00:00", "Z")

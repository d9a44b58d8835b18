"""The manifest of one backup: all that a restore needs except the batches. Pure.

No manifest depends on another. It names every segment of its backup, directly or through an index
object, including those that an earlier run stored.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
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
"""A topic's name and id, and a partition."""
Security = Literal["open", "secure", "custom"]
"""Clients need no login; `--secure` has set up the logins; the operator has."""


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
    """The offsets from `start` up to `end` of one partition. The first segment may begin earlier."""

    start: int = 0
    end: int = 0
    last_batch: BatchId | None = None
    leader_epoch: int = 0
    max_producer_id: int = -1
    open_transactions: tuple[OpenTransaction, ...] = ()
    """A restore aborts these."""
    late_commits: tuple[int, ...] = ()
    """Offsets of commit markers from after the backup's moment. A restore makes them aborts."""
    first_late_offset: int | None = None
    """The first record of those transactions. Earlier releases did not store it."""

    @property
    def point(self) -> Point:
        """The offsets at which a restore of this copy diverges from the original."""
        aborted = [each.first_offset for each in self.open_transactions]
        if self.late_commits:
            aborted.append(self.first_late_offset or self.start)
        return Point(min(aborted, default=self.end), self.end)


class TopicBackup(msgspec.Struct, frozen=True, kw_only=True):
    """One topic. `configs` include the brokers' defaults that decide which records it keeps."""

    name: str
    id: str
    replication_factor: int
    configs: dict[str, str]
    retention: dict[str, str]
    """`retention.ms` and `retention.bytes` as they were in force; empty if they delete nothing."""
    partitions: tuple[PartitionBackup, ...]
    inherited: tuple[str, ...] = ()
    """The names in `retention` that the topic did not set itself."""
    stale_since_ms: int | None = None
    """If the topic could not be read: the time of the earlier backup that this copy is from."""

    @property
    def size(self) -> int:
        """Bytes of all segments."""
        return sum(partition.size for partition in self.partitions)

    @property
    def policy(self) -> str:
        """Its `cleanup.policy`."""
        return self.configs.get("cleanup.policy", "delete")

    def copies(self) -> Iterator[tuple[CopyKey, PartitionBackup]]:
        """The partitions, with their keys."""
        return (((self.name, self.id, n), each) for n, each in enumerate(self.partitions))

    def departure(self, new_id: str, backup_ms: int) -> Departure:
        """The beginning of the history `new_id`, which is restored from this copy."""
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
    """Records of a share group with one state, as the protocol's `StateBatch` has them."""

    first: int
    last: int
    state: int
    deliveries: int
    tags: bytes


class ShareProgress(NamedTuple):
    """A share group in one partition. `start` is -1 if no member has fetched yet."""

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
        """The progress in a log that ends at `end`."""
        ranges = (r._replace(last=min(r.last, end - 1)) for r in self.ranges if r.first < end)
        return self._replace(start=min(self.start, end), ranges=tuple(ranges))

    def batches(self, kind: Callable[[int, int, int, int], M]) -> list[M]:
        """The ranges as one of the `StateBatch` classes."""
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
    """Encrypted logins."""

    salt: bytes
    nonce: bytes
    ciphertext: bytes


class Loss(NamedTuple):
    """Records that had vanished early by `time_ms`, and the last `backup` that has them."""

    backup: int
    topic: str
    text: str
    time_ms: int
    held: bool

    def __str__(self) -> str:
        return f"{self.text} Backup {self.backup} has them: restore with --backup {self.backup}."


class RunProgress(NamedTuple):
    """What an unfinished run has stored, and the partitions that it found truncated."""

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
    """One backup. Numbers count up from 1 in each location."""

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
    """None in the backups of earlier releases."""
    secrets: Sealed | None = None
    departures: tuple[Departure, ...] = ()
    failures: dict[str, str] = {}
    """Why a topic could not be read. If there is any, the backup is partial."""
    last_complete: int = 0
    """In a partial backup: the last one that was not, if any."""
    losses: tuple[Loss, ...] = ()
    copy_ids: tuple[str, ...] = ()
    """If the cluster is a copy of another's disks, and so has that one's id: its brokers' own ids."""

    @property
    def was_secured(self) -> bool:
        """For an earlier release's backup, that is inferred from its ACLs and users."""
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
        """Bytes of all segments."""
        return sum(topic.size for topic in self.topics)


class _Envelope(msgspec.Struct):
    version: int
    crc32c: int
    backup: msgspec.Raw


def encode_manifest(manifest: Manifest | RunProgress) -> bytes:
    """The manifest as JSON, with its version and checksum."""
    body = msgspec.json.encode(manifest)
    return msgspec.json.encode(_Envelope(VERSION, crc32c(body), msgspec.Raw(body)))


def decode_manifest(key: str, data: bytes) -> Manifest:
    """The manifest in the object `key`. Raises `DamagedObject`."""
    return decode_checked(key, data, Manifest)


def decode_checked(key: str, data: bytes, kind: type[T]) -> T:
    """What `encode_manifest` wrote. Raises `DamagedObject`."""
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

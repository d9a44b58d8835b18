"""Builds the records of `__consumer_offsets` and `__share_group_state` for a restored cluster.

The records depend only on the backup and the topic ids, so every node builds the same ones.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from barnabas.backup.manifest import Manifest
from barnabas.records.builder import NewRecord
from barnabas.server.coordinators.core.framing import encode_key, encode_value
from barnabas.server.coordinators.core.placement import partition_for
from barnabas.server.coordinators.groups.records.offset_commit_key import OffsetCommitKey
from barnabas.server.coordinators.groups.records.offset_commit_value import OffsetCommitValue
from barnabas.server.coordinators.groups.records.share_group_metadata_key import (
    ShareGroupMetadataKey,
)
from barnabas.server.coordinators.groups.records.share_group_metadata_value import (
    ShareGroupMetadataValue,
)
from barnabas.server.coordinators.groups.records.share_group_state_partition_metadata_key import (
    ShareGroupStatePartitionMetadataKey,
)
from barnabas.server.coordinators.groups.records.share_group_state_partition_metadata_value import (
    ShareGroupStatePartitionMetadataValue,
    TopicPartitionsInfo,
)
from barnabas.server.coordinators.share.records.share_snapshot_key import ShareSnapshotKey
from barnabas.server.coordinators.share.records.share_snapshot_value import (
    ShareSnapshotValue,
    StateBatch,
)
from barnabas.server.coordinators.share.shard import ShareKey
from barnabas.wire.message import Message

_NEVER_MS: Final = 2**63 - 1
_GROUP_EPOCH: Final = 1


class Keyed(NamedTuple):
    """A coordinator's record, with the key (such as the group id) that decides its partition."""

    coordinator_key: str
    key: Message
    value: Message
    version: int = 0


def group_records(manifest: Manifest, ids: Mapping[str, bytes]) -> Iterator[Keyed]:
    """Yield the records for `__consumer_offsets`: committed offsets and share groups.

    The offsets are set never to expire, because the backup may be old.
    """
    for each in manifest.offsets:
        commit = OffsetCommitValue(each.offset, -1, each.metadata, manifest.time_ms, _NEVER_MS)
        yield Keyed(each.group, OffsetCommitKey(*each[:3]), commit, 1)
    groups: dict[str, dict[str, list[int]]] = {}
    for share in manifest.shares:
        groups.setdefault(share.group, {}).setdefault(share.topic, []).append(share.partition)
    for group, topics in groups.items():
        yield Keyed(group, ShareGroupMetadataKey(group), ShareGroupMetadataValue(_GROUP_EPOCH, 0))
        known = [TopicPartitionsInfo(ids[name], name, own) for name, own in topics.items()]
        value = ShareGroupStatePartitionMetadataValue([], known, [])
        yield Keyed(group, ShareGroupStatePartitionMetadataKey(group), value)


def share_records(manifest: Manifest, ids: Mapping[str, bytes]) -> Iterator[Keyed]:
    """Yield the records for `__share_group_state`: one snapshot for each group and partition."""
    epochs = {key[::2]: p.leader_epoch for t in manifest.topics for key, p in t.copies()}
    for each in manifest.shares:
        key = ShareKey(each.group, ids[each.topic], each.partition)
        value = ShareSnapshotValue(
            state_epoch=_GROUP_EPOCH,
            leader_epoch=epochs[each.topic, each.partition],
            start_offset=each.start,
            delivery_complete_count=each.finished,
            create_timestamp=manifest.time_ms,
            write_timestamp=manifest.time_ms,
            state_batches=each.batches(StateBatch),
        )
        yield Keyed(str(key), ShareSnapshotKey(*key), value)


def encode_by_partition(
    records: Iterable[Keyed], partitions: int, time_ms: int
) -> list[list[NewRecord]]:
    """Encode the records, and return a list of them for each partition of the coordinator's topic."""
    found: list[list[NewRecord]] = [[] for _ in range(partitions)]
    for each in records:
        record = encode_key(each.key), encode_value(each.value, each.version), time_ms, ()
        found[partition_for(each.coordinator_key, partitions)].append(record)
    return found

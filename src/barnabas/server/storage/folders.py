"""Decides at startup whether each partition's folder is kept, deleted or set aside. Pure.

A folder is deleted only if the metadata records that its topic was deleted, or that the replica was
reassigned. Any other folder that does not match the metadata is set aside as a stray, so that wrong
or outdated metadata cannot destroy data.

A folder that is kept gets its topic's id if it has none, before its log is opened. Otherwise it
could later pass for any topic of the same name. A crash during its creation leaves such a folder,
which is then empty. One that has records was used by an earlier release.
"""

import enum
from collections.abc import Collection, Container
from typing import NamedTuple

from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.wire.lineage import Seen


def pending_deletions(image: MetadataImage, seen: Seen) -> set[bytes]:
    """The ids of the topics that were deleted after the position `seen` in the metadata log.

    Earlier deletions were already carried out on this disk. If a folder of such a topic exists, an
    operator has put it back.
    """
    removed = image.topics.removed
    done = next((at for at, each in enumerate(removed) if each.hex() == seen.removed), -1)
    return set(removed[done + 1 :])


class Folder(NamedTuple):
    """A partition's folder, as found at startup.

    `served` is true if it is the copy that the broker last had in the cluster: its log directory
    took part in the broker's last run, and its high watermark checkpoint lists the partition. A
    reassignment names only the broker, so it says nothing about any other copy.
    """

    topic: str
    partition: int
    topic_id: bytes | None
    served: bool
    has_records: bool = True


class FolderAction(enum.Enum):
    """What a start does with a `Folder`."""

    KEEP = enum.auto()
    #: Keep it, and write its topic's id into it.
    IDENTIFY = enum.auto()
    DELETE = enum.auto()
    SET_ASIDE = enum.auto()


def folder_action(
    folder: Folder, broker_id: int, image: MetadataImage, pending: Collection[bytes] | None
) -> FolderAction:
    """Decide what to do with a folder. Only a recorded deletion or reassignment deletes it.

    `pending` is the result of `pending_deletions`. It is None if the metadata is not known to
    continue the history that this disk has seen, and then nothing is deleted.
    """
    if pending is not None and folder.topic_id is not None and folder.topic_id in pending:
        return FolderAction.DELETE
    topic = image.topics.by_name.get(folder.topic)
    if topic is None or folder.partition not in topic.partitions:
        return FolderAction.SET_ASIDE
    partition = topic.partitions[folder.partition]
    if broker_id in partition.replicas:
        if (stored := folder.topic_id) is None:
            # Nothing shows whether the records belong to one of the topics that were deleted
            # meanwhile. So they are copied again, if the partition does not depend on them.
            needed = partition.leader == NO_LEADER or broker_id in (*partition.isr, *partition.elr)
            doubtful = folder.has_records and pending and not needed
            return FolderAction.SET_ASIDE if doubtful else FolderAction.IDENTIFY
        ours = stored == topic.id or is_damaged_id(stored, topic.id, image.topics.by_id)
        return FolderAction.KEEP if ours else FolderAction.SET_ASIDE
    moved = pending is not None and folder.served and folder.topic_id == topic.id
    return FolderAction.DELETE if moved else FolderAction.SET_ASIDE


def is_damaged_id(stored: bytes, topic_id: bytes, existing: Container[bytes]) -> bool:
    """Whether `stored`, the id in `partition.metadata`, is a damaged version of `topic_id`.

    That file has no checksum. Ids are random, so each of these points to damage:

    - The id has at least half of its bytes in common with `topic_id`.
    - It has very few distinct bytes, so it was overwritten.
    - It is the id of another `existing` topic, so the file came from that topic's directory.
    """
    shared = sum(a == b for a, b in zip(stored, topic_id, strict=True))
    return stored != topic_id and (shared >= 8 or len(set(stored)) <= 4 or stored in existing)

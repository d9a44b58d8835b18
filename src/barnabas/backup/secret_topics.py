"""The topics that have passwords (`wire/secret_topics.py`), which a backup stores only encrypted.

They are copied like any other, and so belong to the same consistent moment, but into memory. Their
part of the manifest is then sealed together with those objects. A restore puts it back, so nothing
else knows of the difference. Such topics are small, and every run copies them in full.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple, cast

import msgspec
from msgspec.structs import replace

from barnabas.backup.manifest import GroupOffset, Manifest, ShareProgress, TopicBackup
from barnabas.backup.repository import Repository
from barnabas.backup.source import INFLATE_LIMIT, PartitionReader, checked_batches
from barnabas.client.cluster import Cluster
from barnabas.ports import ObjectStore
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import read_records
from barnabas.wire.primitives import Buffer
from barnabas.wire.secret_topics import is_connect_secret, may_precede_secret


class _Contents(NamedTuple):
    topics: list[TopicBackup]
    offsets: list[GroupOffset]
    shares: list[ShareProgress]
    objects: dict[str, bytes]


class _Overlay:
    """An `ObjectStore` that keeps what is put into it in `objects`, and reads the rest from `store`."""

    def __init__(self, store: ObjectStore, objects: dict[str, bytes]) -> None:
        self._store, self._objects = store, objects

    def __getattr__(self, name: str) -> object:
        return getattr(self._store, name)

    def put(self, key: str, chunks: Iterable[Buffer]) -> None:
        self._objects[key] = b"".join(chunks)

    def get(self, key: str, start: int = 0, length: int | None = None) -> bytes:
        found = self._objects.get(key)
        return self._store.get(key, start, length) if found is None else found[start:][:length]


def in_memory(repository: Repository, objects: dict[str, bytes]) -> Repository:
    """Return a view of `repository` that has `objects` too, and stores new segments only there."""
    return Repository(cast(ObjectStore, _Overlay(repository.store, objects)))


async def has_connect_secrets(source: PartitionReader, topic: str, offsets: range) -> bool:
    """Whether a compacted topic of one partition is Connect's config topic, and has a secret."""
    name, offset = (topic, 0), offsets.start
    with suppress(CorruptRecord):
        while offset < offsets.stop and (fetched := await source.fetch(name, offset, 1 << 16)):
            for at, header in checked_batches(name, fetched.data, offset):
                offset = header.next_offset
                if not header.is_control:
                    for each in read_records(fetched.data, at, limit=INFLATE_LIMIT):
                        if not may_precede_secret(each.key, each.value):
                            return is_connect_secret(each.key, each.value)
    return False


def with_sealed(
    cluster: Cluster, key: bytes, whole: Manifest, names: Collection[str], objects: dict[str, bytes]
) -> Manifest:
    """Return the manifest `whole` with the topics `names` encrypted. `objects` has their batches."""
    from barnabas.backup.secrets import seal  # cryptography is slow to import

    contents = _Contents(
        [each for each in whole.topics if each.name in names],
        [each for each in whole.offsets if each.topic in names],
        [each for each in whole.shares if each.topic in names],
        objects,
    )
    return replace(
        whole,
        topics=tuple(each for each in whole.topics if each.name not in names),
        offsets=tuple(each for each in whole.offsets if each.topic not in names),
        shares=tuple(each for each in whole.shares if each.topic not in names),
        sealed_topics=seal(cluster, key, msgspec.json.encode(contents)),
    )


def unsealed(repository: Repository, manifest: Manifest, key: bytes) -> tuple[Repository, Manifest]:
    """Undo `with_sealed`, for a restore. Raises `BackupError` if the key is wrong."""
    from barnabas.backup.secrets import opened

    found = opened(manifest, manifest.sealed_topics, key, _Contents)
    return in_memory(repository, found.objects), replace(
        manifest,
        topics=(*manifest.topics, *found.topics),
        offsets=(*manifest.offsets, *found.offsets),
        shares=(*manifest.shares, *found.shares),
    )

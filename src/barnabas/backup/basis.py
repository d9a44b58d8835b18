"""Checks the store and finds the previous backup before a run. Every function here blocks.

Each location has a *mark*, an object that holds the id of the cluster that it belongs to. Writing
the mark also tries each kind of request that a backup depends on, so an unsuitable store is refused
before anything is copied.
"""

import errno
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from heapq import nlargest, nsmallest
from itertools import islice
from typing import Final, NamedTuple

from barnabas.backup.manifest import BackupError, CopyKey, Manifest, PartitionBackup, RunProgress
from barnabas.backup.repository import Repository
from barnabas.backup.segment_index import walk
from barnabas.ports import ObjectStore
from barnabas.records.stored_segment import DamagedObject, StoredSegment

MARK: Final = "barnabas-backups.id"
_NEEDS: Final = "A backup needs conditional writes (If-None-Match), or hard links in a folder."
_CHECKSUMS: Final = "The bucket needs checksums: add --store-option checksum_algorithm=SHA256."
_PROBES: Final = 4
_COPY: Final = (
    "This cluster runs on a copy of another's directories, and {} holds that one's backups. Give "
    "the copy its own location. If it replaces the original, run `barnabas adopt node --data DIR` "
    "for each node, and restart it."
)


class Basis(NamedTuple):
    """The starting point of the run that takes backup `number`.

    `existing` has the numbers of the stored backups, and `last` is the newest readable one.
    `intact` has the partitions of `last` that the run may reuse. `resumed` is what an unfinished
    run for the same number has already stored.
    """

    number: int
    existing: set[int]
    last: Manifest | None
    intact: dict[CopyKey, PartitionBackup]
    resumed: RunProgress


def find_basis(
    repository: Repository,
    cluster_id: str,
    copies: set[str],
    full: bool,
    warn: Callable[[str], None],
) -> Basis:
    """Check the store, and return the starting point of the next backup.

    `copies` is empty unless the cluster runs on copies of another cluster's disks. It then has the
    ids that distinguish these copies from the original (see `Manifest.copy_ids`). `full` asks for a
    backup that reuses nothing from earlier ones. An unfinished run is then resumed only if it was a
    full one too.

    Raises `BackupError` if the store is unsuitable or belongs to another cluster, and `OSError`.
    """
    numbers, last = repository.numbers(), None
    number = max(numbers, default=0) + 1
    if number <= repository.last_committed:
        raise BackupError(
            f"{repository.store.url} no longer has backup {repository.last_committed}. Mount it "
            "again, or restart this command to go on with what is there."
        )
    for each in reversed(numbers):
        with suppress(DamagedObject, FileNotFoundError):
            last = repository.manifest(each)
            _check_owner(repository.store, last.cluster_id, cluster_id)
            if copies and copies.isdisjoint(last.copy_ids):
                raise BackupError(_COPY.format(repository.store.url))
            break
    if not _claim(repository.store, cluster_id, proven=last is not None):
        text = f"{repository.store.url} ignores the condition of a write. {_NEEDS}"
        if not numbers:
            raise BackupError(text)
        warn(f"{text} Two runs at once can damage a backup here.")
    inventory = repository.inventory()

    def is_intact(partition: PartitionBackup) -> bool:
        return not any(repository.problems(partition.entries(), inventory))

    intact = {}
    # Reuse only the highest-numbered backup. A concurrent run may prune the segments of any other.
    if last is not None and last.number + 1 == number:
        intact = {key: each for t in last.topics for key, each in t.copies() if is_intact(each)}
    if archived := _archived(repository.store, intact.values()):
        warn(
            f"The store has archived {archived}, so earlier backups can't be read. Everything is "
            "copied again. Remove the lifecycle rule that archives objects."
        )
        intact = {}
    resumed = repository.progress(number)
    if resumed is None or (full and not resumed.full):
        resumed = RunProgress(full)
    usable = tuple(each for each in resumed.copies if is_intact(each[1]))
    return Basis(number, set(numbers), last, intact, resumed._replace(copies=usable))


def _archived(store: ObjectStore, partitions: Iterable[PartitionBackup]) -> str | None:
    """Return the key of an object that is listed but archived, as in Glacier, or None.

    An archived object cannot be read. Lifecycle rules select objects by age, and often spare small
    ones. So this tries to read the oldest and the largest of the partitions' first segments.
    """
    firsts: list[StoredSegment] = []
    for partition in partitions:
        below = walk(store, partition.entries())
        firsts += islice((each for each in below if isinstance(each, StoredSegment)), 1)
    oldest = nsmallest(_PROBES, firsts, key=lambda each: each.max_timestamp)
    largest = nlargest(_PROBES, firsts, key=lambda each: each.log.size)
    for key in dict.fromkeys(each.log.key for each in (*oldest, *largest)):
        try:
            store.get(key, 0, 1)
        except OSError as error:
            if not re.search("InvalidObjectState|BlobArchived", str(error)):
                raise
            return key
    return None


def _claim(store: ObjectStore, cluster_id: str, *, proven: bool) -> bool:
    """Mark the location as this cluster's. Return whether the store honours conditional writes.

    The argument `proven` says that a manifest has already shown which cluster owns the location.
    The cluster id in the mark has no checksum, so it is compared only if `proven` is false.
    """
    mark = f"{cluster_id}\n".encode()
    try:
        try:
            store.head(MARK)
        except FileNotFoundError:
            _check_not_a_node(store)
            with suppress(FileExistsError):
                store.create(MARK, mark)
        if not proven:
            _check_owner(store, store.get(MARK).decode(errors="replace").strip()[:80], cluster_id)
        # Test conditional writes: creating the mark a second time must fail. `PermissionError`
        # counts too, because if the user may not delete objects, some stores refuse the request
        # before they check its condition.
        with suppress(FileExistsError, PermissionError):
            store.create(MARK, mark)
            return False
    except OSError as error:
        if error.errno in (errno.EINVAL, errno.EPERM, errno.ENOTSUP):
            wants_checksum = re.search("(?i)Content-MD5|x-amz-checksum", str(error))
            error.add_note(f"Nothing was copied. {_CHECKSUMS if wants_checksum else _NEEDS}")
        raise
    return True


def _check_not_a_node(store: ObjectStore) -> None:
    with suppress(FileNotFoundError):
        store.head("meta.properties")
        raise BackupError(f"{store.url} is a node's data directory. Choose another location.")


def _check_owner(store: ObjectStore, owner: str, cluster_id: str) -> None:
    if owner != cluster_id:
        raise BackupError(
            f"{store.url} holds backups of cluster {owner}, and this is cluster {cluster_id}. "
            "Give each cluster its own folder or prefix."
        )

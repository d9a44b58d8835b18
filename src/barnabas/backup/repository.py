"""The backups in one object store. Every method blocks.

The store has three kinds of key, and each includes the number of the backup that wrote it:

- `backups/` has the manifests.
- `segments/` has the segments, and the index objects that list them.
- `progress/` has the *progress notes* of unfinished runs. A later run for the same number resumes
  from the last note.

Concurrent runs and pruning need no lock and no clock, because of two rules:

1. A backup exists once its manifest does. The manifest is written last, and only if its number is
   still free. Of two runs for the same number, only one can therefore succeed.
2. Backup N + 1 names only the segments of backup N, and segments that are numbered N + 1.

So once backup N exists, a segment numbered N or lower that no manifest names is garbage, whatever
other runs are in progress. The same holds for index objects and progress notes.
"""

import hashlib
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from barnabas.backup.manifest import (
    BackupError,
    Manifest,
    RunProgress,
    decode_checked,
    decode_manifest,
    encode_manifest,
)
from barnabas.backup.segment_index import Entry, Index, children, object_of, read_object, walk
from barnabas.ports import ObjectStore
from barnabas.records.stored_segment import DamagedObject, StoredSegment
from barnabas.wire.partitions import TopicPartition

MANIFESTS: Final = "backups"
SEGMENTS: Final = "segments"
PROGRESS: Final = "progress"
_PROGRESS_KEY: Final = re.compile(rf"{PROGRESS}/([0-9]{{10}})-[0-9]{{15}}-[0-9a-f]{{16}}\.json")
_MANIFEST_KEY: Final = re.compile(rf"{MANIFESTS}/([0-9]{{10}})\.json")
_SEGMENT_KEY: Final = re.compile(
    rf"{SEGMENTS}/[^/]+/[0-9]{{20}}-([0-9]{{10}})-[0-9a-f]{{16}}\.(?:log|json)"
)


def manifest_key(number: int) -> str:
    """The key of a backup's manifest."""
    return f"{MANIFESTS}/{number:010d}.json"


def segment_key(
    name: TopicPartition, base_offset: int, number: int, unique: bytes, suffix: str
) -> str:
    """The key of an object that the run for backup `number` stores. `unique` is 8 random bytes."""
    return (
        f"{SEGMENTS}/{name[0]}-{name[1]}/{base_offset:020d}-{number:010d}-{unique.hex()}.{suffix}"
    )


class Inventory:
    """A set of (key, size) pairs. It stores a 10-byte hash of each, so that millions fit in memory."""

    def __init__(self) -> None:
        self._buckets: dict[int, bytearray] = {}

    def add(self, key: str, size: int = 0) -> None:
        """Remember an object."""
        bucket, digest = self._hash(key, size)
        self._buckets.setdefault(bucket, bytearray()).extend(digest)

    def has(self, key: str, size: int = 0) -> bool:
        """Whether an object was added. The chance of a false positive is below one in 2 ** 60."""
        bucket, digest = self._hash(key, size)
        return digest in self._buckets.get(bucket, b"")

    @staticmethod
    def _hash(key: str, size: int) -> tuple[int, bytes]:
        text = f"{size} {key}".encode(errors="surrogateescape")
        digest = hashlib.blake2b(text, digest_size=12).digest()
        return int.from_bytes(digest[:2]) % 1024, digest[2:]


class Repository:
    """Reads, commits and prunes the backups in `store`. Its methods may raise `OSError`."""

    def __init__(self, store: ObjectStore) -> None:
        self.store = store
        self.last_committed = 0
        """The number of the last backup that was committed through this instance, or 0."""

    def numbers(self) -> list[int]:
        """The numbers of all backups, ascending."""
        found = (_MANIFEST_KEY.fullmatch(info.key) for info in self.store.list(MANIFESTS))
        return sorted({int(match[1]) for match in found if match})

    def ages_ms(self, newest: Manifest) -> dict[int, int]:
        """Return how much older than `newest` each backup is, by backup number.

        Each age is measured both by the store's clock and by the dates in the manifests. The lower
        one counts, so a single wrong clock cannot get a backup deleted.
        """
        now_ms, ages = self.store.head(manifest_key(newest.number)).modified_ms, {}
        for info in self.store.list(MANIFESTS):
            if match := _MANIFEST_KEY.fullmatch(info.key):
                ages[number := int(match[1])] = age = now_ms - info.modified_ms
                with suppress(DamagedObject, FileNotFoundError):
                    ages[number] = min(age, newest.time_ms - self.manifest(number).time_ms)
        return ages

    def save_progress(self, number: int, progress: RunProgress, now_ms: int, unique: bytes) -> int:
        """Store a progress note, and return its size.

        Each note has a new key, because replacing an object may need the right to delete.
        """
        data = encode_manifest(progress)
        self.store.put(f"{PROGRESS}/{number:010d}-{now_ms:015d}-{unique.hex()}.json", [data])
        return len(data)

    def progress(self, number: int) -> RunProgress | None:
        """Return the last readable progress note for backup `number`, if any."""
        for key in sorted(self._progress_keys(number, number), reverse=True):
            with suppress(DamagedObject, FileNotFoundError):
                return decode_checked(key, self.store.get(key), RunProgress)
        return None

    def _progress_keys(self, lowest: int, highest: int) -> list[str]:
        found = (_PROGRESS_KEY.fullmatch(info.key) for info in self.store.list(PROGRESS))
        return [match[0] for match in found if match and lowest <= int(match[1]) <= highest]

    def manifest(self, number: int) -> Manifest:
        """Read the manifest of backup `number`. Raises `DamagedObject` and `FileNotFoundError`."""
        key = manifest_key(number)
        manifest = decode_manifest(key, self.store.get(key))
        if manifest.number != number:
            raise DamagedObject(f"{key} is damaged: it describes backup {manifest.number}")
        return manifest

    def find(self, number: int | None = None, at_ms: int | None = None) -> Manifest:
        """Return the manifest of backup `number`, or of the last backup up to `at_ms`.

        With neither argument, return the last backup's. Raises `BackupError` if there is no such
        backup. A damaged manifest raises `DamagedObject`, and is never skipped.
        """
        numbers = self.numbers()
        if not numbers:
            raise BackupError(f"There is no backup in {self.store.url}.")
        for each in reversed(numbers):
            if number in (None, each):
                manifest = self.manifest(each)
                if at_ms is None:
                    return manifest
                if manifest.time_ms <= at_ms:
                    self._check_order(numbers[: numbers.index(each)], each, at_ms)
                    return manifest
        wanted = "from that time or earlier" if number is None else number
        raise BackupError(f"{self.store.url} has no backup {wanted}. See `barnabas backup list`.")

    def _check_order(self, earlier: Iterable[int], found: int, at_ms: int) -> None:
        """Raise `BackupError` if one of the `earlier` backups is dated after `at_ms`.

        Backup `found` may then have been dated by a slow clock, and have records from after
        `at_ms`.
        """
        for number in earlier:
            with suppress(DamagedObject, FileNotFoundError):
                if self.manifest(number).time_ms > at_ms:
                    raise BackupError(
                        f"Backup {found} is dated before backup {number}, so a clock was wrong and "
                        "--at cannot choose. See `barnabas backup list`, and use --backup."
                    )

    @contextmanager
    def reading(self, number: int) -> Iterator[None]:
        """Within the block, turn `DamagedObject` into `BackupError` if the backup has been pruned."""
        try:
            yield
        except DamagedObject as damage:
            try:
                self.check_kept(number)
            except BackupError as error:
                for note in getattr(damage, "__notes__", ()):
                    error.add_note(note)
                raise
            raise

    def check_kept(self, number: int) -> None:
        """Raise `BackupError` if backup `number` has been deleted.

        Pruning deletes a manifest before its segments, so it is enough to look for the manifest.
        """
        if number not in self.numbers():
            raise BackupError(
                f"Backup {number} was deleted while it was read, as `backup create --keep` does. "
                "Stop that command, and choose a backup that is left."
            )

    def discard(self, stored: Inventory) -> None:
        """Delete the objects of a run that has failed before its commit."""
        for info in self.store.list(SEGMENTS):
            if stored.has(info.key):
                self.store.delete(info.key)

    def read(self, segment: StoredSegment) -> bytes:
        """Read and verify a segment. Raises `DamagedObject`, also if the segment is missing."""
        return read_object(self.store, segment.log)

    def inventory(self) -> Inventory:
        """List all stored segments and index objects, with their sizes."""
        found = Inventory()
        for info in self.store.list(SEGMENTS):
            found.add(info.key, info.size)
        return found

    def problems(
        self,
        entries: Iterable[Entry],
        inventory: Inventory,
        progress: Callable[[int], None] | None = None,
    ) -> Iterator[str]:
        """Yield a message for each missing or damaged object that `entries` refer to.

        An entry is a segment, or an index object whose own entries are checked in turn. Segments
        are normally checked only by their size. With `progress`, each is also read and verified,
        and `progress` is called with its size.
        """
        for entry in entries:
            stored = object_of(entry)
            try:
                if not inventory.has(stored.key, stored.size):
                    size = self.store.head(stored.key).size
                    if size != stored.size:
                        yield f"{stored.key} is damaged: it has {size} bytes, not {stored.size}"
                        continue
                if isinstance(entry, Index):
                    yield from self.problems(children(self.store, entry), inventory, progress)
                elif progress is not None:
                    progress(len(self.read(entry)))
            except FileNotFoundError:
                yield f"{stored.key} is missing"
            except DamagedObject as error:
                yield str(error)

    def commit(self, manifest: Manifest) -> None:
        """Write the manifest, which creates the backup.

        Raises `BackupError` if another run has taken the backup's number first.
        """
        key, data = manifest_key(manifest.number), encode_manifest(manifest)
        decode_manifest(key, data)  # a backup that cannot be read must not count as taken
        self.check_free(manifest.number)
        try:
            self.store.create(key, data)
        except FileExistsError:
            # If the content is the same, this was a retry of our own request, which had succeeded.
            if self.store.get(key) != data:
                raise self._overtaken() from None
        # `create` also succeeds if other runs have used this number and pruned it since the check
        # above. They may then have deleted this backup's segments.
        passed = max(self.numbers(), default=0) > manifest.number
        if passed and any(self.problems(manifest.entries(), self.inventory())):
            self.store.delete(key)
            raise self._overtaken()
        self.last_committed = manifest.number

    def check_free(self, number: int) -> None:
        """Raises `BackupError` if another run has finished backup `number` or a later one."""
        if max(self.numbers(), default=0) >= number:
            raise self._overtaken()

    def _overtaken(self) -> BackupError:
        return BackupError(
            f"Another run finished a backup in {self.store.url} first, so this one was dropped. "
            "The stored backups are intact."
        )

    def prune(
        self, keep: int | None, spared: Collection[int] = (), up_to: int | None = None
    ) -> int:
        """Delete all backups except the last `keep` and those in `spared`, and delete all garbage.

        Returns the number of backups deleted. Nothing is deleted if `keep` is None. Nor is anything
        deleted if there is a backup after `up_to`. That newer backup may have found that the
        cluster lost records, and then the backups that still have those records must be kept too.

        Raises `DamagedObject`, before deleting anything, if a manifest or an index of a backup to
        keep cannot be read.
        """
        if keep is None or not (numbers := self.numbers()) or up_to not in (None, numbers[-1]):
            return 0
        dropped = [number for number in numbers[:-keep] if number not in spared]
        needed = Inventory()

        def is_seen(entry: Entry) -> bool:
            return needed.has(object_of(entry).key)

        for number in sorted(set(numbers).difference(dropped)):
            try:
                for entry in walk(self.store, self.manifest(number).entries(), is_seen):
                    needed.add(object_of(entry).key)
            except (FileNotFoundError, DamagedObject) as error:
                if number in self.numbers():
                    error.add_note(
                        f"New backups are stored, but none is deleted until backup {number} expires "
                        f"or you delete {self.store.url}/{manifest_key(number)}."
                    )
                    raise
                return 0  # the backup is gone, so a later run is pruning
        for number in dropped:
            self.store.delete(manifest_key(number))
        newest = numbers[-1]
        for key in self._progress_keys(0, newest):
            self.store.delete(key)
        for info in self.store.list(SEGMENTS):
            if 0 <= _number_in(info.key) <= newest and not needed.has(info.key):
                self.store.delete(info.key)
        return len(dropped)


def _number_in(key: str) -> int:
    """Return the backup number in an object's key, or -1 if the key is not one that a run writes."""
    match = _SEGMENT_KEY.fullmatch(key)
    return int(match[1]) if match else -1

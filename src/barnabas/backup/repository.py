"""The backups in one object store. Every method blocks.

A backup exists once its manifest does. The manifest is written last, and only if its number is free.
Backup N + 1 names only segments of backup N and segments whose keys carry the number N + 1. So once
backup N exists, a segment numbered N or lower that no manifest names is garbage, whatever other
runs are in progress. No lock and no clock is needed. The same holds for index objects, and for the
notes of progress from which a later run with the same number resumes.
"""

from __future__ import annotations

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
    """A set of (key, size) that takes 10 bytes for each, so that millions of objects fit."""

    def __init__(self) -> None:
        self._buckets: dict[int, bytearray] = {}

    def add(self, key: str, size: int = 0) -> None:
        """Remember an object."""
        bucket, digest = self._hash(key, size)
        self._buckets.setdefault(bucket, bytearray()).extend(digest)

    def has(self, key: str, size: int = 0) -> bool:
        """Whether an object was added. A wrong True is less likely than one in 2 ** 60."""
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
        """The number of the last backup that this object has stored."""

    def numbers(self) -> list[int]:
        """The numbers of all backups, ascending."""
        found = (_MANIFEST_KEY.fullmatch(info.key) for info in self.store.list(MANIFESTS))
        return sorted({int(match[1]) for match in found if match})

    def ages_ms(self, newest: Manifest) -> dict[int, int]:
        """How much older than `newest` each backup is, by the store's clock and by its own date.

        The lower age counts, so one wrong clock deletes nothing.
        """
        now_ms, ages = self.store.head(manifest_key(newest.number)).modified_ms, {}
        for info in self.store.list(MANIFESTS):
            if match := _MANIFEST_KEY.fullmatch(info.key):
                ages[number := int(match[1])] = age = now_ms - info.modified_ms
                with suppress(DamagedObject, FileNotFoundError):
                    ages[number] = min(age, newest.time_ms - self.manifest(number).time_ms)
        return ages

    def save_progress(self, number: int, progress: RunProgress, now_ms: int, unique: bytes) -> int:
        """Store a note under a new key, since replacing may need the right to delete.

        Returns its size.
        """
        data = encode_manifest(progress)
        self.store.put(f"{PROGRESS}/{number:010d}-{now_ms:015d}-{unique.hex()}.json", [data])
        return len(data)

    def progress(self, number: int) -> RunProgress | None:
        """The last readable note of the runs for backup `number`."""
        for key in sorted(self._progress_keys(number, number), reverse=True):
            with suppress(DamagedObject, FileNotFoundError):
                return decode_checked(key, self.store.get(key), RunProgress)
        return None

    def _progress_keys(self, lowest: int, highest: int) -> list[str]:
        found = (_PROGRESS_KEY.fullmatch(info.key) for info in self.store.list(PROGRESS))
        return [match[0] for match in found if match and lowest <= int(match[1]) <= highest]

    def manifest(self, number: int) -> Manifest:
        """One backup's manifest. Raises `DamagedObject`, `FileNotFoundError`."""
        key = manifest_key(number)
        manifest = decode_manifest(key, self.store.get(key))
        if manifest.number != number:
            raise DamagedObject(f"{key} is damaged: it describes backup {manifest.number}")
        return manifest

    def find(self, number: int | None = None, at_ms: int | None = None) -> Manifest:
        """Backup `number`, else the last one up to `at_ms`, else the last one.

        Raises `BackupError`. A damaged manifest raises `DamagedObject`, and is never passed over.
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
        """A backup that was dated by a slow clock has records from after its date."""
        for number in earlier:
            with suppress(DamagedObject, FileNotFoundError):
                if self.manifest(number).time_ms > at_ms:
                    raise BackupError(
                        f"Backup {found} is dated before backup {number}, so a clock was wrong and "
                        "--at cannot choose. See `barnabas backup list`, and use --backup."
                    )

    @contextmanager
    def reading(self, number: int) -> Iterator[None]:
        """Raises `BackupError` in place of `DamagedObject` if the backup was pruned meanwhile."""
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
        """Raises `BackupError` if the backup is gone. Pruning deletes a manifest before its data."""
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
        """A segment's verified batches. Raises `DamagedObject`, also if it is missing."""
        return read_object(self.store, segment.log)

    def inventory(self) -> Inventory:
        """All stored segments and indexes, with their sizes."""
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
        """A sentence for each missing or damaged object. With `progress`, every byte is read."""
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
        """Make the backup exist. Raises `BackupError` if another run took its number first."""
        key, data = manifest_key(manifest.number), encode_manifest(manifest)
        decode_manifest(key, data)  # a backup that cannot be read must not count as taken
        self.check_free(manifest.number)
        try:
            self.store.create(key, data)
        except FileExistsError:
            if self.store.get(key) != data:  # else a retried request met its own first attempt
                raise self._overtaken() from None
        # The number is also free if other runs have used it and pruned it since the check above.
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
        """Delete all but the last `keep` backups and the `spared` ones, and all garbage.

        Returns how many backups it deleted: none without `keep`, or if there is one after `up_to`,
        which may hold others. Raises `DamagedObject`, before anything is deleted, if a manifest or
        an index to keep cannot be read.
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
                return 0  # a later run is pruning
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
    """The number of the backup whose run stored the object. -1 if no run did."""
    match = _SEGMENT_KEY.fullmatch(key)
    return int(match[1]) if match else -1

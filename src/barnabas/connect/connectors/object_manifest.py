"""The manifest: a small object that records how much of a Kafka partition is in the store.

An object store has no transactions, so a range of offsets is written in three steps:

1. The manifest is saved with the range (`first`, `next`) and the names of its objects.
2. The objects are written.
3. The manifest is saved with only the next offset.

A task that finds a manifest from step 1 knows that a write was interrupted. If all the listed
objects exist, it keeps them. Otherwise it deletes them, and reads the range from Kafka again.

No record is therefore stored twice, even if time-based rotation divides the records into different
objects the second time.
"""

import json
from collections.abc import Sequence
from typing import NamedTuple

from barnabas.connect.config import BARNABAS
from barnabas.connect.connectors.stores import Store
from barnabas.connect.errors import ConnectError


class Manifest(NamedTuple):
    """The content of a partition's manifest."""

    next: int | None = None
    """The next offset to store. None means that the consumer group's offset applies."""
    topic_id: str | None = None
    generation: int = 0
    """How many times the topic has been created again or restored.

    It keeps new objects from taking the names of old objects with the same offsets.
    """
    first: int | None = None
    objects: Sequence[str] | None = None
    timestamp_ms: int | None = None
    """The timestamp of the record before `next`."""
    form: str = BARNABAS
    """The connector's `output.form`."""

    @staticmethod
    def parse(key: str, data: bytes | None) -> Manifest:
        """Parse the content of the object `key`. `data` is None if the object does not exist.

        Raises `ConnectError` if the content is damaged.
        """
        try:
            manifest = Manifest(**json.loads(b"{}" if data is None else data))
            numbers = manifest.next or 0, manifest.first or 0, manifest.generation
            if not all(type(each) is int for each in numbers):
                raise ValueError
        except ValueError, TypeError:
            raise ConnectError(
                f"{key} is damaged; delete it to go on from the group's offset"
            ) from None
        return manifest

    def save(self, store: Store, key: str) -> bytes:
        """Write the manifest to the store, and return the bytes that were written."""
        fields = {k: v for k, v in self._asdict().items() if v != self._field_defaults[k]}
        store.write(key, data := json.dumps(fields).encode())
        return data


def recover(store: Store, key: str) -> tuple[Manifest, bytes | None]:
    """Complete or undo an unfinished write. Returns the manifest, and its bytes in the store."""
    data = store.read(key)
    manifest = Manifest.parse(key, data)
    if manifest.objects is None:
        return manifest, data
    if not all(map(store.exists, manifest.objects)):
        for path in manifest.objects:
            store.delete(path)
        manifest = manifest._replace(next=manifest.first, timestamp_ms=None)
    manifest = manifest._replace(first=None, objects=None)
    return manifest, manifest.save(store, key)

"""Reads and writes the manifest's topic.

Partition 0 has the *manifest*, which describes the deployed topology. Partition 1 has the
*positions*, which are copies of the inputs' committed offsets. A position belongs to an *epoch*,
which increases when another tool resets the application. `manifest.py` defines these records.
"""

from collections.abc import Iterable
from typing import TypeVar

import msgspec

from barnabas.client.producer.sender import Sender
from barnabas.streams.deployment.manifest import (
    MANIFEST_PARTITION,
    POSITIONS_PARTITION,
    VERSION,
    InputPosition,
    Manifest,
)
from barnabas.streams.restore import log_bounds
from barnabas.streams.scan import scan
from barnabas.streams.topics import MetadataAccess
from barnabas.streams.topology.batches import OutputBatch
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.plan import MANIFEST_SUFFIX
from barnabas.wire.partitions import TopicPartition

T = TypeVar("T")


class ManifestTopic:
    """The manifest topic of one application.

    Methods raise `TopologyError` for a record that cannot be decoded, and may raise the client's
    errors.
    """

    def __init__(self, access: MetadataAccess, application_id: str = "") -> None:
        self._cluster = access.cluster
        self._settings = access.settings
        self.name = (application_id or access.settings.streams.application_id) + MANIFEST_SUFFIX

    async def _latest(self, partition: int, kind: type[T]) -> list[T]:
        """Read a whole partition, and return the latest value of each key."""
        values: dict[bytes | None, bytes | None] = {}
        await scan(
            self._cluster,
            self._settings.restore.consumer,
            await log_bounds(self._cluster, [(self.name, partition)]),
            lambda _, records: values.update((each.key, each.value) for each in records),
        )
        try:
            return [msgspec.json.decode(value, type=kind) for value in values.values() if value]
        except (msgspec.DecodeError, ValueError) as error:
            raise self._unreadable(str(error)) from None

    def _unreadable(self, reason: str) -> TopologyError:
        return TopologyError(
            f"Cannot read topic {self.name!r}: {reason}. If no later version of Barnabas wrote it, "
            f"call `admin.delete_topics([{self.name!r}])` or run "
            f"`barnabas topics delete {self.name}`, and start the deployed topology."
        )

    async def manifest(self) -> Manifest | None:
        """Return the stored manifest, or None if none has been written yet."""
        response = await self._cluster.retrying(lambda: self._cluster.refresh([self.name]))
        if not any(topic.partitions for topic in response.topics):
            return None
        found = next(iter(await self._latest(MANIFEST_PARTITION, Manifest)), None)
        if found is not None and found.version != VERSION:
            raise self._unreadable(f"its format is {found.version}, not {VERSION}")
        return found

    async def positions(self, epoch: int) -> dict[TopicPartition, InputPosition]:
        """Return the stored input positions of this epoch. Waits for commits in progress."""
        found = await self._latest(POSITIONS_PARTITION, InputPosition)
        return {(each.topic, each.partition): each for each in found if each.epoch == epoch}

    def batch(self, positions: Iterable[InputPosition]) -> OutputBatch:
        """Encode positions as records for the manifest topic."""
        batch, now = (
            OutputBatch(self.name, POSITIONS_PARTITION),
            self._cluster.ports.clock.wall_ms(),
        )
        for each in positions:
            batch.append(f"{each.topic}:{each.partition}".encode(), msgspec.json.encode(each), now)
        return batch

    async def write(self, manifest: Manifest, positions: Iterable[InputPosition]) -> None:
        """Write the positions and then the manifest, so that it is never stored without them."""
        document = OutputBatch(self.name, MANIFEST_PARTITION)
        document.append(b"manifest", msgspec.json.encode(manifest), 0)
        sender = Sender(self._cluster)
        try:
            for each in filter(None, (self.batch(positions), document)):
                await (
                    await sender.send_many(
                        self.name, each.values, keys=each.keys, partition=each.partition
                    )
                )
        finally:
            await sender.close(flush=False)

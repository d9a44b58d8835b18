"""`Leadership`: the controller's writes to ZooKeeper during one epoch.

Three tasks append the log, write snapshots, and update the copies of topics. An *entry* is one
znode of the log, and holds one or more batches (see `log`).
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from barnabas.ports import Ports
from barnabas.records.batch import BatchHeader
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata_store.zookeeper import log
from barnabas.server.metadata_store.zookeeper.copies import TopicCopies

SNAPSHOT_ENTRIES = 1_000
SNAPSHOT_BYTES = 4 * 1024 * 1024
"""A snapshot is due after this many bytes, or after `SNAPSHOT_ENTRIES` entries. ZooKeeper keeps all
znodes in its heap, so this log is trimmed sooner than one on a disk.
"""


class Leadership:
    """Queues the controller's batches, and writes them to ZooKeeper.

    One append is in flight at a time. Batches that queue up meanwhile share the next entry.
    `on_commit` is called with the log's new end after each append. To end the leadership, cancel
    its `tasks`.
    """

    def __init__(
        self,
        writer: log.LogWriter,
        end_offset: int,
        copies: TopicCopies,
        ports: Ports,
        snapshot_bytes: int,
        on_commit: Callable[[int], None],
    ) -> None:
        self.writer = writer
        self.end_offset = self._committed = end_offset
        self._copies = copies
        self._ports = ports
        self._snapshot_bytes = min(snapshot_bytes, SNAPSHOT_BYTES)
        self._on_commit = on_commit
        self._queue: deque[tuple[bytearray, BatchHeader]] = deque()
        self._queued = asyncio.Event()
        self._entries = self._bytes = 0
        self._due: asyncio.Queue[MetadataImage] = asyncio.Queue(1)

    def tasks(self) -> list[Coroutine[Any, Any, None]]:
        """The coroutines that do the writing, to be run concurrently. They raise `Deposed`."""
        return [self._write_log(), self._write_snapshots(), self._copies.run()]

    def append(self, batch: bytearray, header: BatchHeader) -> None:
        """Queue the next batch."""
        self._queue.append((batch, header))
        self.end_offset = header.next_offset
        self._queued.set()

    def applied(self, image: MetadataImage) -> None:
        """Schedule an update of the copies for a new committed image, and a snapshot if one is due."""
        self._copies.changed.set()
        due = self._entries >= SNAPSHOT_ENTRIES or self._bytes >= self._snapshot_bytes
        # Readers continue with the entry that begins at a snapshot's end, so a snapshot must not
        # end inside an entry.
        if due and image.provenance.offset + 1 == self._committed and not self._due.full():
            self._entries = self._bytes = 0
            self._due.put_nowait(image)

    async def _write_log(self) -> None:
        queue = self._queue
        while True:
            await self._queued.wait()
            data, header = queue.popleft()
            entry = bytearray(data)
            while queue and len(entry) + queue[0][1].size <= log.PART_BYTES:
                data, header = queue.popleft()
                entry += data
            if not queue:
                self._queued.clear()
            await self.writer.append(bytes(entry), header.next_offset)
            self._entries += 1
            self._bytes += len(entry)
            self._committed = header.next_offset
            self._on_commit(self._committed)

    async def _write_snapshots(self) -> None:
        ports = self._ports
        self._entries = await self.writer.entries_since_snapshot()
        while True:
            image = await self._due.get()
            data = await ports.executor.run(partial(log.snapshot_of, image, ports.clock.wall_ms()))
            await self.writer.write_snapshot(data, image.provenance)

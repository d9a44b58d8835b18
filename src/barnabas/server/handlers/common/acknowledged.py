"""Waits until the acknowledged records of a single-replica partition are committed.

A Produce with acks=1 is acknowledged when its records are written, but the high watermark moves
only when they are synced. Kafka does not sync, so with one replica its end offset always includes
every acknowledged record. Programs rely on that: they send records, and then read or delete up to
the end offset. ListOffsets and DeleteRecords therefore wait for the sync.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.partition_table import Partitions

PATIENCE_MS: Final = 5_000


class AcknowledgedEnds:
    """The offsets that one request waits for, by partition.

    Call `add` for all partitions of the request before the first call of `committed`, so that they
    share one sync.
    """

    def __init__(self, partitions: Partitions, now_ms: int) -> None:
        self._partitions = partitions
        self._ends: dict[HostedPartition, int] = {}
        self._reached: asyncio.Future[ErrorCode] | None = None
        self.deadline_ms = now_ms + PATIENCE_MS
        self._timed_out = False

    def add(self, topic: str, index: int) -> None:
        """Remember the partition's current written offset, if the partition has only one replica."""
        hosted = self._partitions.opened(topic, index)
        if hosted is not None and len(hosted.replica.replicas) == 1:
            self._ends[hosted] = hosted.log.written_offset

    async def committed(self, hosted: HostedPartition) -> bool:
        """Wait until the high watermark reaches the offset that `add` remembered.

        Returns False if the sync takes too long, or if this node has stopped serving the partition.
        """
        end = self._ends.get(hosted, 0)
        if end > hosted.replica.high_watermark and not (self._timed_out or hosted.error()):
            self._reached = asyncio.get_running_loop().create_future()
            hosted.wait_committed(end, self)
            self._timed_out = await self._reached is ErrorCode.REQUEST_TIMED_OUT
        return end <= hosted.replica.high_watermark

    def reached(self, _: HostedPartition, error: ErrorCode, /) -> None:
        """End the wait in `committed`. The partition calls this, through the `Waiter` protocol."""
        if self._reached is not None and not self._reached.done():
            self._reached.set_result(error)

"""Writes transaction markers: the control records that end a transaction on each of its partitions."""

import asyncio
from collections.abc import Collection
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.records.control import EndMarker, build_marker
from barnabas.server.controller.internal_topics import CONSUMER_OFFSETS
from barnabas.server.replicas.append import append_own
from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.partition_table import Partitions
    from barnabas.server.replicas.producer_state_limit import ProducerStateLimit


#: How many markers are appended between checks whether the time slice is over. They take a few
#: milliseconds, like a Produce to as many partitions.
AT_ONCE: Final = 128


class Marker(NamedTuple):
    """The outcome of a producer's transaction, and the epoch of the coordinator that decided it."""

    producer_id: int
    producer_epoch: int
    commit: bool
    coordinator_epoch: int
    transaction_version: int


class _Committed:
    """Waits for the high watermark to pass a marker. `future` gets the resulting error code."""

    __slots__ = ("deadline_ms", "future")

    def __init__(self, deadline_ms: int) -> None:
        self.deadline_ms = deadline_ms
        self.future: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()

    def reached(self, hosted: HostedPartition, error: ErrorCode) -> None:
        """Complete `future`. Called when the marker is committed, or has failed with `error`."""
        del hosted
        if not self.future.done():
            self.future.set_result(error)


class Sender(Enum):
    """The origin of a marker.

    A marker can add producer state, and the node limits that state. The origin decides whether the
    marker may exceed the limit (`replicas/producer_state_limit.py`).
    """

    OWN_COORDINATOR = auto()
    OTHER_BROKER = auto()
    CLIENT = auto()


class AppendedMarkers(NamedTuple):
    """Markers that were appended, some of which are not committed yet.

    `results` has each partition's result of the append. `waiting` has the partitions whose marker
    still has to be committed.
    """

    results: dict[TopicPartition, ErrorCode]
    waiting: list[tuple[TopicPartition, _Committed]]

    async def committed(self) -> dict[TopicPartition, ErrorCode]:
        """Wait for the markers to be committed, and return each partition's final result."""
        for place, waiter in self.waiting:
            self.results[place] = await waiter.future
        return self.results


class MarkerWriter:
    """Writes markers to this broker's partitions, and uses `send` for those with another leader.

    `on_offsets_marker(partition, marker)` is called when a marker is appended to a partition of
    __consumer_offsets.
    """

    def __init__(
        self,
        node: NodeContext,
        partitions: Partitions,
        limit: ProducerStateLimit,
        send: Callable[
            [int, Marker, Sequence[TopicPartition]], Awaitable[dict[TopicPartition, ErrorCode]]
        ],
        on_offsets_marker: Callable[[int, Marker], None],
    ) -> None:
        self._node = node
        self._partitions = partitions
        self._limit = limit
        self._send = send
        self._on_offsets_marker = on_offsets_marker

    async def deliver(
        self, marker: Marker, places: Collection[TopicPartition]
    ) -> dict[TopicPartition, ErrorCode]:
        """Try once to commit a marker in each partition, whether its leader is this broker or not.

        Returns each partition's result. The possible errors are those of `write`, and
        NETWORK_EXCEPTION.
        """
        by_leader: dict[int, list[TopicPartition]] = {}
        async for place in self._node.slices.each(places):
            partition = self._node.image.topics.partition(*place)
            # A partition without a leader is handled locally, where `write` returns its error.
            leader = (
                self._node.node_id
                if partition is None or partition.leader < 0
                else partition.leader
            )
            by_leader.setdefault(leader, []).append(place)
        if list(by_leader) == [self._node.node_id]:
            return await self.write(marker, places)
        attempts = [
            self.write(marker, theirs)
            if leader == self._node.node_id
            else self._send(leader, marker, theirs)
            for leader, theirs in by_leader.items()
        ]
        results = await asyncio.gather(*attempts)
        return {place: error for errors in results for place, error in errors.items()}

    async def write(
        self,
        marker: Marker,
        places: Collection[TopicPartition],
        sender: Sender = Sender.OWN_COORDINATOR,
    ) -> dict[TopicPartition, ErrorCode]:
        """Append a marker to each of these local partitions, and wait until all are committed.

        The appends are spread over iterations of the event loop. Returns each partition's result.
        The possible errors are UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER,
        KAFKA_STORAGE_ERROR, NOT_ENOUGH_REPLICAS, REQUEST_TIMED_OUT, INVALID_PRODUCER_EPOCH and
        TRANSACTION_COORDINATOR_FENCED.
        """
        return await (await self.append(marker, places, sender)).committed()

    async def append(
        self, marker: Marker, places: Collection[TopicPartition], sender: Sender
    ) -> AppendedMarkers:
        """Append the markers as `write` does, but return without waiting for them to be committed."""
        results: dict[TopicPartition, ErrorCode] = {}
        waiting: list[tuple[TopicPartition, _Committed]] = []
        end = EndMarker(marker.commit, marker.coordinator_epoch)
        batch = build_marker(
            marker.producer_id, marker.producer_epoch, end, self._node.checked_clock.wall_ms()
        )
        timeout_ms = self._node.config.get_int("request.timeout.ms")
        async for place in self._node.slices.each(places, at_once=AT_ONCE):
            found = self._partitions.get(*place)
            if found is None:
                found = await self._partitions.open(*place)
            if isinstance(found, ErrorCode):
                results[place] = found
                continue
            results[place] = self._append_one(found, marker, batch, sender)
            if not results[place] and found.log.end_offset > found.replica.high_watermark:
                waiter = _Committed(self._node.coarse_ms + timeout_ms)
                found.wait_committed(found.log.end_offset, waiter)
                waiting.append((place, waiter))
        return AppendedMarkers(results, waiting)

    def _append_one(
        self, hosted: HostedPartition, marker: Marker, batch: bytearray, sender: Sender
    ) -> ErrorCode:
        """Check the marker against one partition's producer state, and append it."""
        error = hosted.error()
        if error:
            return error
        if -1 in (marker.producer_id, marker.producer_epoch, marker.transaction_version):
            return ErrorCode.UNKNOWN_SERVER_ERROR  # an invalid marker; Kafka returns the same error
        if hosted.config.events_partitions:
            # A store has refused the transaction's records, so it needs no marker. The exception
            # is a transaction that was open when the topic became a store.
            entry = hosted.log.producers.producers.get(marker.producer_id)
            if entry is None or entry.txn_first_offset < 0:
                return ErrorCode.NONE
        code = hosted.log.producers.check_marker(
            marker.producer_id,
            marker.producer_epoch,
            marker.coordinator_epoch,
            marker.transaction_version,
        )
        if code:
            return ErrorCode(code)
        if not self._limit.admit_marker(
            hosted,
            marker.producer_id,
            own=sender is Sender.OWN_COORDINATOR,
            peer=sender is Sender.OTHER_BROKER,
        ):
            return ErrorCode.NOT_ENOUGH_REPLICAS
        appended = append_own(hosted, batch.copy(), limited=False)
        if not appended.error and hosted.topic == CONSUMER_OFFSETS:
            self._on_offsets_marker(hosted.index, marker)
        return appended.error

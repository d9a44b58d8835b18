"""Looks up the start and end offsets of partitions, and offsets by timestamp (ListOffsets)."""

from collections.abc import Mapping
from enum import IntEnum

from barnabas.client.admin.base import Area
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import LEADER, Failure
from barnabas.client.admin.routes import leaders
from barnabas.client.fetching import offsets as listing
from barnabas.client.fetching.offsets import OffsetAt, offsets_of, offsets_request
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse
from barnabas.wire.partitions import TopicPartition


class OffsetSpec(IntEnum):
    """Named offsets that `Admin.list_offsets` can look up, instead of a timestamp."""

    LATEST = listing.LATEST
    """The offset after the last record that a consumer may read."""
    EARLIEST = listing.EARLIEST
    """The start of the log."""
    MAX_TIMESTAMP = listing.MAX_TIMESTAMP
    """The record with the largest timestamp."""
    EARLIEST_LOCAL = listing.EARLIEST_LOCAL
    """The first offset on the broker's local disk."""
    LATEST_TIERED = listing.LATEST_TIERED
    """The last offset in remote storage."""
    EARLIEST_PENDING_UPLOAD = listing.EARLIEST_PENDING_UPLOAD
    """The first offset that is not in remote storage yet."""


class Offsets(Area):
    """The call that looks up the offsets of partitions."""

    async def list_offsets(
        self,
        wanted: Mapping[TopicPartition, int],
        *,
        read_committed: bool = False,
        timeout_ms: int | None = None,
    ) -> dict[TopicPartition, OffsetAt]:
        """Look up an offset in each partition. It is -1 if no record matches.

        Args:
            wanted: What to look up for each (topic, partition). This is an `OffsetSpec`, or a time
                in ms since the epoch, which finds the first record at or after that time.
            read_committed: Make LATEST the last stable offset, before any open transaction.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some lookups failed. Its `failures` are keyed by (topic, partition).

        Example:
            ends = await admin.list_offsets({("orders", 0): OffsetSpec.LATEST})
        """

        async def ask(
            attempt: Attempt, left: list[TopicPartition]
        ) -> dict[TopicPartition, OffsetAt | Failure]:
            part = {name: int(wanted[name]) for name in left}
            request = offsets_request(part, read_committed, attempt.timeout_ms)
            return {**offsets_of(await attempt.ask(request, ListOffsetsResponse))}

        return await self._calls().each(
            wanted, ask, route=leaders, retried=LEADER, timeout_ms=timeout_ms
        )

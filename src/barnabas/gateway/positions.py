"""Decides where a stream begins in a topic: at the position that was asked for, or at its cursor.

A cursor is the client's input, and may be old. If its records are gone, or its offsets now mean other
records, the stream goes on at the first offset that misses nothing more, and reports a *gap*.
"""

import asyncio
from typing import Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.topic_pages import TopicDescription
from barnabas.client.consumer.last_records import last_records
from barnabas.client.errors import is_denial
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.lineage import lost_to_rollbacks, read_lineage
from barnabas.client.positions import Anchor, Start, clamp
from barnabas.gateway.cursor import Place
from barnabas.gateway.errors import Refusal
from barnabas.gateway.feeds import Feeds
from barnabas.host.clock import wall_ms
from barnabas.security.operations import Operation
from barnabas.wire import uuids
from barnabas.wire.errors import KafkaError
from barnabas.wire.lineage import Lineage, Position

_DELETED: Final = "the records were deleted before they were sent"
_ROLLED_BACK: Final = "the log was truncated or rolled back"


class Gap(NamedTuple):
    """A jump in a partition: the cursor was at `offset`, but the stream resumes at `resumed_at`."""

    topic: str
    partition: int
    offset: int
    resumed_at: int
    reason: str


class Extent:
    """The offsets that a topic has now, by partition. `ends` are those of committed records."""

    def __init__(self, feeds: Feeds, topic: TopicDescription) -> None:
        self._feeds, self.topic = feeds, topic
        self._names = [(topic.name, each.partition) for each in topic.partitions]
        self.firsts: dict[int, int] = {}
        self.ends: dict[int, int] = {}

    async def offsets(self, at: int, *, committed: bool = True) -> dict[int, int]:
        """Look up a time, `EARLIEST` or `LATEST` in each partition."""
        wanted = dict.fromkeys(self._names, at)
        found = await list_offsets(self._feeds.cluster, wanted, read_committed=committed)
        return {name[1]: found[name].offset for name in self._names}

    async def at(self, start: Start) -> list[int]:
        """Return the offsets of a position."""
        wanted = self.ends if start.anchor is Anchor.END else self.firsts
        if (time := start.time_ms(wall_ms())) is not None:
            wanted = {
                p: self.ends[p] if at < 0 else at for p, at in (await self.offsets(time)).items()
            }
        elif start.anchor is Anchor.OFFSET:
            wanted = dict.fromkeys(self.ends, start.number)
        elif start.anchor is Anchor.LAST:
            settings = {**self._feeds.settings, "isolation.level": "read_committed"}
            ends = {name: self.ends[name[1]] for name in self._names}
            async with self._feeds.turns:
                last = await asyncio.to_thread(
                    last_records, settings, self._names, start.number, ends
                )
            wanted = {partition: offset for (_, partition), offset in last.items()}
        return [clamp(wanted[p], self.firsts[p], end) for p, end in self.ends.items()]

    async def resumed(self, place: Place, valid_ms: int) -> tuple[list[int], list[Gap]]:
        """Return the offsets at which a cursor goes on. A new partition begins at its start."""
        topic, history = self.topic.name, uuids.to_text(place.topic_id)
        stored = [Position(history, p, at, valid_ms=valid_ms) for p, at in enumerate(place.offsets)]
        stored, moves = stored[: len(self.ends)], dict[int, tuple[int, str]]()
        if place.topic_id != self.topic.id:
            lineage = await self._lineage()
            for each in stored:
                _, resume_at, reason = lineage.locate(each, uuids.to_text(self.topic.id))
                if reason:
                    why = "the topic was created again" if resume_at is None else reason
                    moves[each.partition] = resume_at or 0, why
        else:
            lost = await lost_to_rollbacks(self._feeds.cluster, [(topic, each) for each in stored])
            moves = {each.partition: (0, _ROLLED_BACK) for _, each in lost}
        written = self.ends
        if any(each.offset > written[each.partition] for each in stored):
            written = await self.offsets(LATEST, committed=False)
        offsets, gaps = list(self.firsts.values()), []
        for _, partition, offset, *_ in stored:
            wanted, reason = moves.get(partition, (offset, ""))
            at = offsets[partition] = clamp(wanted, self.firsts[partition], written[partition])
            if reason or at != offset:
                reason = reason or (_DELETED if at > offset else _ROLLED_BACK)
                gaps.append(Gap(topic, partition, offset, at, reason))
        return offsets, gaps

    async def _lineage(self) -> Lineage:
        try:
            return await read_lineage(Admin.over(self._feeds.cluster))
        except KafkaError as error:
            if not is_denial(error):
                raise
        return Lineage()


async def extent_of(feeds: Feeds, topic: str) -> Extent:
    """Check that the login may read a topic, and find its offsets. Raises `Refusal` or a client's error."""
    admin = Admin.over(feeds.cluster)
    found = (await admin.describe_topics([topic], include_authorized_operations=True))[topic]
    if found.operations is not None and Operation.READ not in found.operations:
        raise Refusal(403, f"The user needs Read on the topic {topic}.", 40301)
    await feeds.cluster.refresh([topic])
    extent = Extent(feeds, found)
    extent.firsts, extent.ends = await extent.offsets(EARLIEST), await extent.offsets(LATEST)
    return extent

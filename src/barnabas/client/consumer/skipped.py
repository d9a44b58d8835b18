"""Warns when a reader skips a topic's records because nobody chose where it starts.

Kafka's default for a reader without a stored position is the end of the topic. A beginner who
sends first and reads afterwards then gets nothing. So a consumer or a worker that starts there by
default says once how many records it skips, and how to get them.

The count is a difference of offsets, which transactions and compaction make too high. If it cannot
be had within `LOOKUP_MS`, nothing is said, and the reader goes on.
"""

import asyncio
import shlex
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import GROUP_RESOURCE, Coordinator
from barnabas.client.errors import ClientError
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.timeout import within
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.describe_configs_request import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from barnabas.wire.messages.describe_configs_response import DescribeConfigsResponse
from barnabas.wire.messages.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from barnabas.wire.messages.describe_share_group_offsets_response import (
    DescribeShareGroupOffsetsResponse,
)
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import counted, first_few

_log = get_logger("barnabas.client")
LOOKUP_MS: Final = 1_000
_SHARE_RESET: Final = "share.auto.offset.reset"
_SET_ON_GROUP: Final = 8
"""The source of a config that was set on the group, in DescribeConfigs."""


def _warn(reader: str, skipped: Mapping[TopicPartition, range], advice: str) -> None:
    counts: Counter[str] = Counter()
    for (topic, _), offsets in sorted(skipped.items()):
        counts[topic] += len(offsets)
    what = first_few([f"{counted(count, 'record')} of {t!r}" for t, count in counts.items()])
    _log.warning("%s starts at the end, and skips up to %s. %s", reader, what, advice)


async def _before(
    cluster: Cluster, ends: Mapping[TopicPartition, int]
) -> dict[TopicPartition, range]:
    """Return the offsets that precede `ends`, for the partitions that still have any."""
    firsts = await list_offsets(cluster, {name: EARLIEST for name, end in ends.items() if end > 0})
    found = {name: range(first.offset, ends[name]) for name, first in sorted(firsts.items())}
    return {name: offsets for name, offsets in found.items() if offsets}


class SkippedRecords:
    """What a consumer skips. The warning waits for its first read, since a seek may come before.

    `by_default` says that the application gave no `auto.offset.reset`.
    """

    def __init__(self, cluster: Cluster, group_id: str | None, by_default: bool) -> None:
        self._cluster, self._group_id, self._by_default = cluster, group_id, by_default
        self._at_end: set[TopicPartition] = set()
        self._skipped: dict[TopicPartition, range] = {}
        self._reported: set[str] = set()
        self._has_read = False
        self.lookups: set[asyncio.Task[None]] = set()

    def start_at(self, ends: Mapping[TopicPartition, int]) -> None:
        """Count, in the background, the records before these start offsets."""
        new = {name: end for name, end in ends.items() if end and name[0] not in self._reported}
        if new and self._by_default:
            self._at_end.update(new)
            self.lookups.add(lookup := asyncio.ensure_future(self._count(new)))
            lookup.add_done_callback(self.lookups.discard)

    async def _count(self, ends: Mapping[TopicPartition, int]) -> None:
        with suppress(ClientError, KafkaError, TimeoutError):
            async with within(self._cluster.ports.clock, LOOKUP_MS):
                self._skipped.update(await _before(self._cluster, ends))
        if self._has_read:
            self.report()

    async def finish(self, *, commits: bool) -> None:
        """Warn before the consumer closes. One that `commits` skips records even without a read."""
        if commits:
            self.report()
        if self._has_read and self._at_end and self.lookups:
            await asyncio.wait(self.lookups)

    def chosen(self, names: Iterable[TopicPartition]) -> None:
        """Say nothing of these partitions, which the application has moved."""
        self._at_end.difference_update(names)

    def reassigned(self, dropped: Iterable[TopicPartition]) -> None:
        """Wait for the next read, because a seek may follow `assign`."""
        self.chosen(dropped)
        self._has_read = False

    def report(self) -> None:
        """Warn now, or as soon as the count is known. Any thread may call this, at every read."""
        self._has_read = True
        if not self._skipped:
            return
        taken = {name: self._skipped.pop(name, None) for name in list(self._skipped)}
        skipped = {
            name: offsets
            for name, offsets in taken.items()
            if offsets and name in self._at_end and name[0] not in self._reported
        }
        if not skipped:
            return
        self._reported.update(topic for topic, _ in skipped)
        reader, advice = "this consumer", 'To read them, pass auto_offset_reset="earliest"'
        if self._group_id is not None:
            reader = f"group {self._group_id!r}"
            advice += " and a new group_id, since a group keeps the position that it commits"
        _warn(reader, skipped, f'{advice}. To skip them silently, pass auto_offset_reset="latest".')


class SkippedJobs:
    """What a share group skips in the topics that it has never read.

    The broker chooses the start at the group's first fetch, by a config that a worker may lack the
    right to read. So the warning waits until fetches show that the older records do not come.
    """

    def __init__(self, cluster: Cluster, group_id: str) -> None:
        self._cluster, self._group_id = cluster, group_id
        self.pending: dict[TopicPartition, range] = {}
        self.is_certain = False
        """Whether the group is known to have the default start."""

    async def look_up(self, topics: Sequence[str]) -> None:
        """Fill `pending`. Call it before the first fetch, with fresh metadata."""
        cluster = self._cluster
        with suppress(ClientError, KafkaError, TimeoutError):
            async with within(cluster.ports.clock, LOOKUP_MS):
                known = cluster.metadata.topics
                new = [t for t in await self._never_read(topics) if t in known]
                names = [(topic, index) for topic in new for index in known[topic].partitions]
                ends = await list_offsets(cluster, dict.fromkeys(names, LATEST))
                older = await _before(cluster, {name: end.offset for name, end in ends.items()})
                if older:
                    source = await self._source_of_start()
                    self.pending = {} if source == _SET_ON_GROUP else older
                    self.is_certain = source is not None

    async def _never_read(self, topics: Sequence[str]) -> list[str]:
        # A connection of its own keeps a slow response from delaying heartbeats.
        coordinator = Coordinator(self._cluster, self._group_id)
        group = DescribeShareGroupOffsetsRequestGroup(self._group_id, None)
        try:
            response = await (await coordinator.find()).request(
                DescribeShareGroupOffsetsRequest([group]), DescribeShareGroupOffsetsResponse
            )
        finally:
            coordinator.forget()
        if any(each.error_code for each in response.groups):
            return []
        read = {
            topic.topic_name
            for each in response.groups
            for topic in each.topics
            if any(part.error_code or part.start_offset >= 0 for part in topic.partitions)
        }
        return [topic for topic in topics if topic not in read]

    async def _source_of_start(self) -> int | None:
        resource = DescribeConfigsResource(GROUP_RESOURCE, self._group_id, [_SHARE_RESET])
        answer = await self._cluster.ask(
            DescribeConfigsRequest([resource]), DescribeConfigsResponse
        )
        return next((c.config_source for each in answer.results for c in each.configs), None)

    def received(self, name: TopicPartition, offset: int) -> None:
        """Decide by a record that has arrived: an older one shows that nothing is skipped."""
        if name in self.pending and offset < self.pending[name].stop:
            self.pending = {}
        elif name in self.pending:
            self.report()

    def report(self) -> None:
        """Warn of the pending records, once."""
        skipped, self.pending, group = self.pending, {}, self._group_id
        if not skipped:
            return
        firsts = {name: offsets.start for name, offsets in skipped.items()}
        command = ["barnabas", "groups", "reset-offsets", group, "--to", "beginning", "--execute"]
        command += [f"--topic={topic}" for topic in sorted({topic for topic, _ in skipped})]
        unless = "" if self.is_certain else f"Ignore this if you have set its {_SHARE_RESET}. "
        _warn(
            f"share group {group!r}",
            skipped,
            f"{unless}To run them, and any later ones again, stop its workers and call "
            f"admin.alter_share_group_offsets({group!r}, {firsts}), or run: {shlex.join(command)}",
        )

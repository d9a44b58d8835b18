"""`Backlog`: counts the jobs of the share partitions that this node leads.

The delivery state says which offsets are running, delayed or finished. It comes from memory, or from
the share coordinator if no member fetches. The other offsets only seem to be ready: they may be
transaction markers, aborted records, gaps, or jobs with a due time that no worker has seen yet. So
they are read from the log, up to a budget. What is left then counts as ready, which is an upper bound.

Counting changes nothing, and starts no download from tiered storage.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.client.errors import error_code
from barnabas.client.share.timing import due_ms
from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.records.record import Record, read_records
from barnabas.server.coordinators.core.effects import Now
from barnabas.server.coordinators.share.apis import READ
from barnabas.server.coordinators.share.ranges import ACQUIRED, ARCHIVING, NO_OFFSET, from_batches
from barnabas.server.coordinators.share.shard import NO_EPOCH, ShareKey
from barnabas.server.scheduling.signal import Signal
from barnabas.server.share.leader import first_offset
from barnabas.server.share.partition import SharePartition
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.read_share_group_state_request import PartitionData
from barnabas.wire.share_tags import JobCounts

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.partition_table import Partitions
    from barnabas.server.share.queue_retention import QueueRetention
    from barnabas.server.share.reading import LogReader, Slice
    from barnabas.server.share.sessions import ShareSessions
    from barnabas.server.share.state_client import StateClient

BUDGET_BYTES: Final = 8 << 20
"""What a request may read, for all its partitions. A scrape gets a quarter."""
LEAST_BYTES: Final = 16 << 10
READ_BYTES: Final = 64 << 10
RECORD_BYTES: Final = 100
"""What decoding a record takes from the budget, in addition to its size."""
SCRAPE_MS: Final = 2_000


class _Span(NamedTuple):
    """The offsets from `first` to before `end`. `due_ms` is None unless they seem to be ready."""

    first: int
    end: int
    due_ms: int | None


class _Scan:
    """Counts the jobs in some spans of a log. `left` has the spans that it has not read yet."""

    def __init__(self, spans: Iterable[_Span], now_ms: int, budget: int) -> None:
        self.left = deque(sorted(each for each in spans if each.first < each.end))
        self.now_ms, self.budget = now_ms, budget
        self.ready = self.delayed = 0
        self.oldest_ms = self.waiting_ms = -1

    def add(self, found: Slice) -> None:
        """Count these batches, as far as the budget goes. Raises as `read_records` does."""
        for position, header in found.batches:
            if not self.left or self.budget <= 0:
                return
            self.budget -= header.size
            if self.left[0].first < header.next_offset and found.is_deliverable(header):
                for record in read_records(found.data, position, limit=BUDGET_BYTES):
                    self.budget -= RECORD_BYTES + (len(record.value or b"") if header.codec else 0)
                    self._drop_below(record.offset)
                    if self.left and self.left[0].first == record.offset:
                        self._count(record, self.left[0].due_ms)
            self._drop_below(header.next_offset)

    def _drop_below(self, offset: int) -> None:
        while self.left and self.left[0].first < offset:
            if (span := self.left.popleft()).end > offset:
                self.left.appendleft(_Span(offset, span.end, span.due_ms))

    def _count(self, record: Record, since_ms: int | None) -> None:
        if self.oldest_ms < 0 <= record.timestamp:
            self.oldest_ms = max(0, self.now_ms - record.timestamp)
        if since_ms is None:
            return
        with suppress(ValueError):  # a worker takes such a job at once, and rejects it
            since_ms = max(since_ms, due_ms(record.headers, record.timestamp))
        if since_ms > self.now_ms:
            self.delayed += 1
            return
        self.ready += 1
        if record.timestamp >= 0:
            self.waiting_ms = max(self.waiting_ms, 0, self.now_ms - max(since_ms, record.timestamp))


class Backlog:
    """Counts jobs for DescribeShareGroupOffsets and for the metrics."""

    def __init__(
        self,
        node: NodeContext,
        hosted: Partitions,
        reader: Callable[[HostedPartition], LogReader],
        state: StateClient,
        sessions: ShareSessions,
        retention: QueueRetention,
    ) -> None:
        self._node, self._hosted, self._reader = node, hosted, reader
        self._state, self._sessions, self._retention = state, sessions, retention
        self._decoding = asyncio.Lock()
        """Lets only one batch be decompressed at a time, which bounds the memory."""
        self._scraped: dict[ShareKey, JobCounts] | None = None
        self._done = Signal(node.clock)

    async def count(self, key: ShareKey, shares: int) -> JobCounts:
        """Count one partition's jobs, with one of `shares` equal parts of the budget.

        Raises `KafkaError`, also if this node is not the partition's leader.
        """
        topic = self._node.image.topics.by_id.get(key.topic_id)
        hosted = await self._hosted.open(topic.name if topic else "", key.partition)
        if isinstance(hosted, ErrorCode):
            raise KafkaError(hosted)
        partition = await self._partition(key, hosted)
        now, runs, first = self._now(), partition.runs, hosted.log.earliest_offset
        is_committed, end = partition.settings.committed_only, hosted.replica.high_watermark
        upper = hosted.last_stable_offset if is_committed else end
        spans, busy = [_Span(max(first, partition.end), upper, 0)], list[_Span]()
        for run in (*runs.ready, *runs.delayed):
            span = _Span(max(first, run.first), run.last + 1, min(run.due_ms, now.wall))
            if span.first < span.end:
                (busy if run.until_ms > now.monotonic else spans).append(span)
        running, unwritten = runs.offsets[ACQUIRED], runs.offsets[ARCHIVING]
        # Running and delayed offsets are known to be jobs. Only the first is read, for its age.
        starts = [each.first for each in busy] + [run.first for run in runs.acquired]
        spans += [_Span(at, at + 1, None) for at in sorted(at for at in starts if at >= first)[:1]]
        scan = _Scan(spans, now.wall, max(BUDGET_BYTES // shares, LEAST_BYTES))
        reader = self._reader(hosted)
        with suppress(CorruptRecord, InflateLimit, KafkaError):
            while scan.left and scan.budget > 0:
                at, most = scan.left[0].first, min(scan.budget, READ_BYTES)
                if at < hosted.log.log_start_offset:
                    break
                async with self._decoding:
                    found = await reader.read(
                        at, upper, most, at_least_one=True, aborted=is_committed
                    )
                    if not found.batches:
                        break
                    await self._node.executor.run(partial(scan.add, found))
        unread = sum(each.end - each.first for each in scan.left if each.due_ms is not None)
        delayed = scan.delayed + sum(each.end - each.first for each in busy)
        times = scan.oldest_ms, scan.waiting_ms
        return JobCounts(
            scan.ready + unread, running, delayed, unwritten, *times, not unread, upper < end
        )

    def _now(self) -> Now:
        return Now(self._node.checked_clock.wall_ms(), self._node.clock.monotonic_ms())

    async def _partition(self, key: ShareKey, hosted: HostedPartition) -> SharePartition:
        """The delivery state that is in use, or else the one that a worker's fetch would load."""
        if hosted.error():
            raise KafkaError(hosted.error())
        leader = self._sessions.leaders.get(key.group_id, {}).get((key.topic_id, key.partition))
        if leader is not None and leader.partition is not None:
            return leader.partition
        settings = self._sessions.settings(key.group_id).for_workers()
        stored = await self._state.call(READ, key, PartitionData(key.partition, NO_EPOCH))
        start = stored.start_offset
        if stored.error_code == ErrorCode.INVALID_REQUEST:
            start = 0  # a partition that was added later has no state yet, and is read in full
        elif stored.error_code:
            raise KafkaError(error_code(stored.error_code), stored.error_message)
        elif start == NO_OFFSET:
            start = await first_offset(hosted, self._reader(hosted), settings, self._now())
        return SharePartition(settings, start, from_batches(stored.state_batches), self._now())

    async def of_queues(self, queues: Collection[str]) -> dict[ShareKey, JobCounts]:
        """Count the partitions of these groups that this node leads, for at most `SCRAPE_MS`.

        A partition is left out if a coordinator does not respond. Concurrent calls share the work.
        """
        if (found := self._scraped) is None:
            found = self._scraped = {}
            self._node.spawn(self._scrape(queues, found))
        await self._done.wait(SCRAPE_MS)
        return dict(sorted(found.items()))

    async def _scrape(self, queues: Collection[str], found: dict[ShareKey, JobCounts]) -> None:
        async def of_queue(group_id: str) -> None:
            ids, node = await self._retention.topics_of(group_id) or (), self._node
            keys = [
                ShareKey(group_id, topic.id, index)
                for topic in filter(None, map(node.image.topics.by_id.get, ids))
                for index, each in topic.partitions.items()
                if each.leader == node.node_id
            ]
            for key in keys:
                with suppress(KafkaError):
                    found[key] = await self.count(key, 4 * len(queues) * len(keys))

        try:
            await asyncio.gather(*map(of_queue, queues))
        finally:
            self._scraped = None
            self._done.fire()

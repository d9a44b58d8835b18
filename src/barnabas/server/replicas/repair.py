"""`Repair`: one attempt to repair a damaged log from the other replicas.

A damaged segment is rewritten from its own intact batches and other replicas' copies of the damaged
ones. The new segment is swapped in when it is complete. So no data is discarded before its
replacement is on disk, and replicas that are damaged in different places can repair each other.

Replicas compact at their own pace, and mixing the segments of two could bring a deleted key back.
For a compacted log, all closed segments are therefore copied. The local batches are used only where
no other replica has the offsets.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from barnabas.records import batch as layout
from barnabas.records.batch import iter_batches
from barnabas.server.datapath.log.access import Work
from barnabas.server.log import names
from barnabas.server.log.cleaning.plan import CleanedGroup
from barnabas.server.log.cleaning.swap import Swap, discard
from barnabas.server.log.damage import MISSING, Damage, IntactBatch, SegmentCheck
from barnabas.server.log.errors import Exhausted
from barnabas.server.log.replacement import Replacement
from barnabas.server.log.segment import Segment, create_files
from barnabas.server.replicas.peer_reader import PeerReader
from barnabas.server.storage.scrubber import check_of
from barnabas.shielding import shield

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.datapath.state.producers import ProducerStates
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.replicas.replica_manager import ReplicaManager

T = TypeVar("T")
POLL_MS: Final = 10
#: Once a replacement segment is this large, it copies no more than it must, because positions in a
#: segment have only 31 bits.
LARGE_BYTES: Final = 900 << 20


class Interrupted(Exception):
    """The log was truncated, moved or deleted, or its disk is full. A later attempt may succeed."""


class Repair:
    """Rewrites the damaged segments of one log.

    With `gives_up`, offsets that no replica has are left out, so that readers can skip them. With
    `covers_gaps` as well, an empty batch takes their place (`_placeholder`).
    """

    def __init__(
        self,
        node: NodeContext,
        manager: ReplicaManager,
        peers: BrokerPeers,
        log: Log,
        *,
        gives_up: bool,
        covers_gaps: bool = False,
    ) -> None:
        self._node = node
        self._manager = manager
        self._log = log
        self._gives_up, self._covers_gaps = gives_up, covers_gaps
        self._replaced = log.files.replaced
        self._copies_all = False
        self._producers: tuple[int, ProducerStates | None] = (-1, None)
        self.peers = PeerReader(node, peers, log)
        self.sources: set[int] = set()
        self.given_up: list[Damage] = []
        self.segments = 0
        #: True while a segment is being swapped. A failure at any other time leaves the log's files
        #: consistent.
        self.swapping = False

    async def run(self) -> None:
        """Repair as much as possible. The remaining damage stays in `Log.damage`.

        Raises `Interrupted`, `OSError`.
        """
        log = self._log
        bases = await self._repairable()
        if not bases:
            return
        self._check()
        log.access.begin(Work.REPAIR)
        try:
            await self._settle(bases[-1])
            if self._copies_all:
                bases = log.bases[:-1]
            while bases:
                split = await self._rewrite(log.segments[log.segment_index(bases.pop(0))])
                if split is not None:
                    bases.insert(0, split)
            await self._job(partial(discard, log.disk, log.path))
        finally:
            log.access.end(Work.REPAIR)

    async def _repairable(self) -> list[int]:
        """The base offsets of the damaged segments that are worth rewriting.

        A segment qualifies if, for each of its lost ranges, some replica has the first offset or
        the range may be given up.
        """
        log = self._log
        hopeful = {each.base: True for each in log.integrity.damage}
        for each in list(log.integrity.damage):
            start = max(each.start, log.log_start_offset)
            if start >= each.end:
                continue
            if await self.peers.read(start, each.end):
                self._copies_all = "compact" in log.config.cleanup_policy
            elif not self._gives_up or self.peers.away:
                hopeful[each.base] = False
        return [base for base, hope in hopeful.items() if hope and base in log.bases]

    async def _settle(self, base: int) -> None:
        """Close the segment at `base`, and wait until the writer and the cleaner are done with it."""
        log, logs = self._log, self._manager.logs
        if (base == log.active_base_offset or self._copies_all) and log.end_offset > log.bases[-1]:
            log.roll()
        while (
            log.files.settled_base < log.bases[-1]
            or not log.access.allows(Work.REWRITE)
            or log.files.disk_base < log.bases[0]
        ):
            await self._node.clock.sleep(POLL_MS)
            # A compaction is still running and may replace segments. That does not interrupt the
            # repair.
            if not log.access.allows(Work.REWRITE):
                self._replaced = log.files.replaced
            self._check()
        # Empty the directory's journal first (`server/log/journal.py`), which holds recent appends.
        # After a crash, those batches are written back into the segments by position, which would
        # corrupt a rewritten segment.
        cleared: asyncio.Future[OSError | None] = asyncio.get_running_loop().create_future()
        logs.writer.clear_journal(log.directory, cleared.set_result)
        if error := await shield(cleared):
            raise error
        home = logs.homes.get((log.topic, log.partition))
        if self._copies_all and home and home.cleaner_points.pop((log.topic, log.partition), None):
            # The copied segments may be less compacted, so the cleaner must start over.
            logs.checkpoints.write(names.CLEANER_POINTS)

    async def _rewrite(self, segment: Segment) -> int | None:
        """Replace one segment, if all of its offsets can be obtained.

        A gap may be too large for one segment. The rest of it then gets a new, empty segment, and
        this returns that segment's base offset.
        """
        self._check()
        log, base = self._log, segment.base_offset
        if base == log.active_base_offset:
            # The active segment is empty, so it needs no repair.
            log.integrity.damage = [each for each in log.integrity.damage if each.base != base]
            return None
        limit = log.bases[log.segment_index(base) + 1]
        check = check_of(log, segment)
        while not check.done:
            await self._job(check.step_or_give_up)
        known = self._producers[1] if self._producers[0] == base else None
        output = Replacement(log, segment, known)
        holes = [each for each in check.damage if each.start < each.end]
        end = await self._fill(output, _OwnBatches(check_of(log, segment)), holes, base, limit)
        others = [each for each in log.integrity.damage if each.base != base]
        if end is None:
            log.integrity.damage = sorted(others + check.damage)
            return None
        group = await self._job(output.finish)
        if end < limit:
            others.append(Damage(end, limit, end, 0, 0, MISSING))
        self.swapping = True
        await self._uninterrupted(partial(self._swap, group, end, sorted(others)))
        self.swapping = False
        self._producers = (end, output.producers)
        self.segments += 1
        return end if end < limit else None

    async def _fill(
        self, output: Replacement, own: _OwnBatches, holes: list[Damage], base: int, limit: int
    ) -> int | None:
        """Write the offsets from `base` up to `limit` to `output`, from local or copied batches.

        Returns the offset at which it stopped, or None if no replica could supply a lost range.
        """
        log = self._log
        offset, given_up = max(base, log.log_start_offset), []
        while offset < limit:
            hole = next((each for each in holes if offset < each.end), None)
            inside = hole is not None and hole.start <= offset
            stop = limit if hole is None else hole.end if inside else hole.start
            copied = None
            if inside or (self._copies_all and output.size < LARGE_BYTES):
                copied = await self.peers.read(offset, stop)
            if copied is not None:
                batches, offset = copied.batches, copied.end
                self.sources.add(copied.source)
                if inside and stop == limit:  # the gap may be many segments long
                    fit = _fitting(batches, output.size, min(log.config.segment_bytes, LARGE_BYTES))
                    if fit < len(batches):
                        limit = offset = batches[fit].base
                        batches = batches[:fit]
                if inside:
                    self._restore_epochs(batches)
            elif hole is None or not inside:
                batches = await self._job(partial(own.read, offset, stop))
                offset = batches[-1].last + 1 if batches else stop
            elif self._gives_up and not self.peers.away:
                given_up.append(hole._replace(start=offset))
                batches = self._placeholder(offset, stop) if self._covers_gaps else []
                offset = stop
            else:
                return None
            nbytes = sum(len(batch.data) for batch in batches)
            if log.volume.usable - nbytes < log.volume.replica_floor:
                await self._job(partial(discard, log.disk, log.path))
                raise Interrupted
            log.volume.charge(nbytes)
            await self._job(partial(output.append, batches))
        self.given_up += given_up
        return limit

    def _placeholder(self, start: int, stop: int) -> list[IntactBatch]:
        """An empty batch that stands in for the lost offsets from `start` up to `stop`.

        It is used for offsets that are missing because the files were copied from a running node
        (see `healer.py`). The batch moves consumers past the gap, and keeps a later startup from
        mistaking the gap for new damage. Compaction leaves empty batches too. A partition with
        several replicas gets no placeholder, because its replicas would then differ.
        """
        log, delta = self._log, stop - start - 1
        known = self._node.image.topics.partition(log.topic, log.partition)
        base = log.bases[log.segment_index(start)]
        if known is None or len(known.replicas) > 1 or stop - base > layout.MAX_INT32:
            return []
        length, epoch = layout.HEADER_SIZE - layout.LOG_OVERHEAD, log.epochs.epoch_for_offset(start)
        data = bytearray(
            layout.HEADER.pack(start, length, epoch, layout.MAGIC, 0, 0, delta, *[-1] * 5, 0)
        )
        layout.write_crc(data, 0, len(data))
        return [IntactBatch(start, stop - 1, memoryview(data))]

    def _restore_epochs(self, batches: list[IntactBatch]) -> None:
        """Add the leader epochs of copied batches to the log's epoch cache.

        Recovery reads recent epochs from the batches, so it has missed any that began in a damaged
        range.
        """
        self._check()
        for batch in batches:
            for _, header in iter_batches(batch.data):
                self._log.epochs.backdate(header.leader_epoch, batch.base)

    async def _swap(self, group: CleanedGroup, end: int, damage_left: list[Damage]) -> None:
        log, run = self._log, self._node.executor.run
        at = log.segment_index(group.bases[0]) + 1
        if end < log.bases[at]:
            rest = Segment(log.path, end)
            await run(partial(create_files, log.disk, rest))
            await run(partial(log.disk.sync_dir, log.path))
            log.segments.insert(at, rest)
            log.bases.insert(at, end)
            log.integrity.damage = sorted({*log.integrity.damage, *damage_left})
        swap = Swap(log, group)
        await run(swap.promote)
        swap.replace()
        log.integrity.damage = damage_left
        await run(swap.retire)
        try:
            swap.rename()
        except Exhausted:
            await run(swap.rename_files)
            swap.rename()
        self._replaced = log.files.replaced
        await run(swap.conclude)
        # Removing the old files is safe: a response that is still being sent from one keeps it
        # open.
        await run(swap.remove)

    def _check(self) -> None:
        """Raise `Interrupted` if the log went offline, or other work is changing its files."""
        log = self._log
        if (
            log.offline is not None
            or not log.access.allows(Work.REPAIR)
            or log.files.replaced != self._replaced
        ):
            raise Interrupted

    async def _job(self, work: Callable[[], T]) -> T:
        return await self._uninterrupted(partial(self._node.executor.run, work))

    async def _uninterrupted(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `work` on the log's files. Truncation, deletion and shutdown all wait for it."""
        self._check()
        log, writer, job_done = self._log, self._manager.writer, self._manager.begin_job()
        writer.hold(log)

        def ended(task: asyncio.Future[T]) -> None:
            if not task.cancelled():
                task.exception()  # mark it as retrieved, in case the node is stopping
            writer.unhold(log)
            job_done()

        task = asyncio.ensure_future(work())
        task.add_done_callback(ended)
        return await shield(task)


def _fitting(batches: list[IntactBatch], size: int, capacity: int) -> int:
    """How many of `batches` fit into a segment that holds `size` of `capacity` bytes.

    An empty segment always takes at least one.
    """
    for count, batch in enumerate(batches):
        if size and size + len(batch.data) > capacity:
            return count
        size += len(batch.data)
    return len(batches)


class _OwnBatches:
    """Reads the intact batches of the segment that is being replaced, in one forward pass."""

    def __init__(self, check: SegmentCheck) -> None:
        self._check = check
        self._ready: deque[IntactBatch] = deque()

    def read(self, offset: int, stop: int) -> list[IntactBatch]:
        """The next batches with offsets from `offset` up to `stop`, or an empty list. Blocks."""
        ready = self._ready
        while True:
            while ready and ready[0].last < offset:
                ready.popleft()
            if ready or self._check.done:
                return [batch for batch in ready if batch.last < stop]
            ready.extend(self._check.step())

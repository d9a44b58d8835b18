"""`Repair`: one attempt to make a damaged log whole from the other replicas.

A damaged segment is rewritten from its own good batches and the others' copies of the bad ones, and
swapped in when it is complete. So nothing is given up before its replacement is on disk, and replicas
that are damaged in different places repair each other.

Replicas compact at their own pace, and a mix of two could bring a deleted key back. Of a compacted log
all closed segments are therefore copied. Its own batches only fill in for what no other replica has.
"""

from __future__ import annotations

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

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.datapath.state.producers import ProducerStates
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.replicas.replica_manager import ReplicaManager

T = TypeVar("T")
POLL_MS: Final = 10
#: Positions in a segment have 31 bits. Beyond this size a replacement takes no more than it must.
LARGE_BYTES: Final = 900 << 20


class Interrupted(Exception):
    """The log was cut, moved or deleted, or its disk is full. A later attempt may succeed."""


class Repair:
    """With `gives_up`, offsets that no replica has are left out, so that readers can pass them."""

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
        self._replaced = log.replaced
        self._copies_all = False
        self._producers: tuple[int, ProducerStates | None] = (-1, None)
        self.peers = PeerReader(node, peers, log)
        self.sources: set[int] = set()
        self.given_up: list[Damage] = []
        self.segments = 0
        #: A segment is half replaced. Until then a failure leaves the log as it was.
        self.swapping = False

    async def run(self) -> None:
        """Repair what can be; the rest stays in `Log.damage`. Raises `Interrupted`, `OSError`."""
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
        """The damaged segments that are worth reading: each lost range begins on some replica."""
        log = self._log
        hopeful = {each.base: True for each in log.damage}
        for each in list(log.damage):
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
            log.settled_base < log.bases[-1]
            or not log.access.allows(Work.REWRITE)
            or log.disk_base < log.bases[0]
        ):
            await self._node.clock.sleep(POLL_MS)
            if not log.access.allows(Work.REWRITE):  # the cleaner may finish a swap
                self._replaced = log.replaced
            self._check()
        # After a crash the journal is written back into segments, by position.
        cleared: asyncio.Future[OSError | None] = asyncio.get_running_loop().create_future()
        logs.writer.clear_journal(log.directory, cleared.set_result)
        if error := await asyncio.shield(cleared):
            raise error
        home = logs.homes.get((log.topic, log.partition))
        if self._copies_all and home and home.cleaner_points.pop((log.topic, log.partition), None):
            logs.checkpoints.write(names.CLEANER_POINTS)  # the copy may be less compacted

    async def _rewrite(self, segment: Segment) -> int | None:
        """Replace one segment if all of it can be had. Returns the base of a new, empty segment for the
        rest of a gap that is too large for one."""
        self._check()
        log, base = self._log, segment.base_offset
        if base == log.active_base_offset:
            log.damage = [each for each in log.damage if each.base != base]  # it is empty
            return None
        limit = log.bases[log.segment_index(base) + 1]
        check = check_of(log, segment)
        while not check.done:
            await self._job(check.step_or_give_up)
        known = self._producers[1] if self._producers[0] == base else None
        output = Replacement(log, segment, known)
        holes = [each for each in check.damage if each.start < each.end]
        end = await self._fill(output, _OwnBatches(check_of(log, segment)), holes, base, limit)
        others = [each for each in log.damage if each.base != base]
        if end is None:
            log.damage = sorted(others + check.damage)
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
        """Write the offsets from `base` on. Returns where it stopped; None if some are nowhere."""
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
        """A batch without records, as compaction leaves them, for offsets that a copy lacked.

        It takes consumers past the gap, and no later start mistakes the gap for new damage. Several
        replicas get none, since they would differ.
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
        """Recovery learns of recent epochs from batches, so it misses those that began in a gap."""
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
            log.damage = sorted({*log.damage, *damage_left})
        swap = Swap(log, group)
        await run(swap.promote)
        swap.replace()
        log.damage = damage_left
        await run(swap.retire)
        try:
            swap.rename()
        except Exhausted:
            await run(swap.rename_files)
            swap.rename()
        self._replaced = log.replaced
        await run(swap.conclude)
        # Responses that are being sent from the old files keep them open.
        await run(swap.remove)

    def _check(self) -> None:
        log = self._log
        if (
            log.offline is not None
            or not log.access.allows(Work.REPAIR)
            or log.replaced != self._replaced
        ):
            raise Interrupted

    async def _job(self, work: Callable[[], T]) -> T:
        return await self._uninterrupted(partial(self._node.executor.run, work))

    async def _uninterrupted(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run work on the log's files that a truncation, a deletion and a stop all wait for."""
        self._check()
        log, writer, job_done = self._log, self._manager.writer, self._manager.begin_job()
        writer.hold(log)

        def ended(task: asyncio.Future[T]) -> None:
            if not task.cancelled():
                task.exception()  # nothing else retrieves it when the node stops
            writer.unhold(log)
            job_done()

        task = asyncio.ensure_future(work())
        task.add_done_callback(ended)
        return await asyncio.shield(task)


def _fitting(batches: list[IntactBatch], size: int, capacity: int) -> int:
    """How many of `batches` a segment of `size` bytes can take. An empty one takes one at least."""
    for count, batch in enumerate(batches):
        if size and size + len(batch.data) > capacity:
            return count
        size += len(batch.data)
    return len(batches)


class _OwnBatches:
    """The good batches of the segment that is being replaced, read once from its start."""

    def __init__(self, check: SegmentCheck) -> None:
        self._check = check
        self._ready: deque[IntactBatch] = deque()

    def read(self, offset: int, stop: int) -> list[IntactBatch]:
        """The next ones that hold offsets from `offset` up to `stop`; empty if there are none. Blocks."""
        ready = self._ready
        while True:
            while ready and ready[0].last < offset:
                ready.popleft()
            if ready or self._check.done:
                return [batch for batch in ready if batch.last < stop]
            ready.extend(self._check.step())

"""`Scrubber`: slowly and repeatedly verifies all open logs, and reports the damage that it finds.

The rate limit charges a fixed cost for each batch and each segment, on top of their bytes. Tiny
batches or ten thousand partitions therefore cost no more processor time than large batches do.
"""

import asyncio
from collections.abc import Callable
from copy import deepcopy
from typing import TYPE_CHECKING, Final

from barnabas.server.datapath.log.access import Work
from barnabas.server.log.damage import UNREADABLE, Damage, SegmentCheck
from barnabas.server.log.errors import LogDamaged

if TYPE_CHECKING:
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.log.manager import LogManager
    from barnabas.server.log.segment import Segment

BATCH_COST: Final = 2 << 10
SEGMENT_COST: Final = 512 << 10
#: The pause before a pass is `PAUSE_FACTOR` times the duration of the last pass, and at least
#: `LEAST_PAUSE_MS`. The configured interval caps it.
LEAST_PAUSE_MS: Final = 15_000
PAUSE_FACTOR: Final = 10
#: Failed reads trigger a check of the same segment at most once in this time.
SUSPICION_MS: Final = 60_000


def check_of(log: Log, segment: Segment) -> SegmentCheck:
    """Build a `SegmentCheck` that covers the current contents of a segment's file."""
    base, behind = segment.base_offset, log.segment_index(segment.base_offset) + 1
    limit = log.bases[behind] if behind < len(log.bases) else log.stored_offset
    return SegmentCheck(
        log.disk,
        segment,
        max(segment.size, segment.listed_size),
        limit,
        lacks_tail=any(each.base == base and each.end == limit for each in log.integrity.damage),
        epochs=deepcopy(log.epochs),
        compacted="compact" in log.config.cleanup_policy,
        closed=base < log.files.settled_base,
    )


class Scrubber:
    """Verifies segments at `rate` bytes a second, and checks single ones after a failed read.

    `on_damage` is called for a log in which new damage was found.
    """

    def __init__(
        self, logs: LogManager, rate: int, interval_ms: int, on_damage: Callable[[Log], None]
    ) -> None:
        self._logs = logs
        self._rate = rate
        self._interval_ms = interval_ms
        self._on_damage = on_damage
        self._suspected_ms: dict[str, int] = {}
        self._one_suspect = asyncio.Lock()
        self.bytes_total = 0
        self.passes_total = 0

    async def run(self) -> None:
        """Scrub until cancelled."""
        clock, took_ms = self._logs.clock, 0
        while self._rate:
            await clock.sleep(min(max(LEAST_PAUSE_MS, PAUSE_FACTOR * took_ms), self._interval_ms))
            began_ms = clock.monotonic_ms()
            logs = [log for log in self._logs.logs.values() if log.end_offset > log.bases[0]]
            # Start at a varying log. Otherwise a node that restarts more often than a pass takes
            # would never check the last ones.
            first = clock.wall_ms() % len(logs) if logs else 0
            for log in logs[first:] + logs[:first]:
                for segment in list(log.segments):
                    await self._check(log, segment, throttled=True)
            took_ms = clock.monotonic_ms() - began_ms
            self.passes_total += 1

    def suspect(self, log: Log, offset: int) -> Segment | None:
        """Report a failed read at `offset`, and get the segment to pass to `examine`.

        Returns None if that segment was already reported within `SUSPICION_MS`.
        """
        now_ms = self._logs.clock.monotonic_ms()
        recent = {p: at for p, at in self._suspected_ms.items() if now_ms - at < SUSPICION_MS}
        segment = log.segments[max(0, log.segment_index(offset))]
        self._suspected_ms = {segment.path: now_ms} | recent
        return None if segment.path in recent else segment

    async def examine(self, log: Log, segment: Segment) -> None:
        """Check one segment at full speed."""
        async with self._one_suspect:
            await self._check(log, segment, throttled=False)

    async def _check(self, log: Log, segment: Segment, *, throttled: bool) -> None:
        logs, replaced = self._logs, log.files.replaced

        def unchanged() -> bool:
            at = log.segment_index(segment.base_offset)
            there = at >= 0 and log.segments[at] is segment and not segment.mark
            busy = log.offline is not None or not log.access.allows(Work.SCRUB)
            return there and not busy and log.files.replaced == replaced

        if not unchanged() or max(segment.size, segment.listed_size) <= 0:
            return
        check, cost = check_of(log, segment), SEGMENT_COST
        done = check.done
        while not done:
            try:
                batches = await logs.executor.run(check.step_or_give_up)
            except LogDamaged:
                return
            except OSError as error:
                # Ignore a file that has just been removed. If it should exist, the next pass
                # reports it.
                if unchanged() and not isinstance(error, FileNotFoundError):
                    logs.read_failed(log, error)
                return
            if not unchanged():
                return
            nbytes = sum(len(batch.data) for batch in batches)
            self.bytes_total += nbytes
            cost += nbytes + BATCH_COST * len(batches)
            del batches
            if done := check.done:
                self._found(log, segment, check.damage)
            if throttled:
                await logs.clock.sleep(1 + cost * 1000 // self._rate)
            cost = 0

    def _found(self, log: Log, segment: Segment, damage: list[Damage]) -> None:
        # An I/O error may be temporary, so forget unreadable ranges that this check could read.
        log.integrity.damage = [
            each
            for each in log.integrity.damage
            if each.reason != UNREADABLE or each.base != segment.base_offset or each in damage
        ]
        fresh = [each for each in damage if each not in log.integrity.damage]
        if any(each.end > log.log_start_offset or each.start == each.end for each in fresh):
            others = [each for each in log.integrity.damage if each.base != segment.base_offset]
            log.integrity.damage = sorted(others + damage)
            log.files.marks.clear()
            self._on_damage(log)

"""Retention for tiered logs. It never calls the store, so it keeps working while the store is down.

There are two kinds. The leader moves the log start according to `retention.*`, which counts both
tiers. Each replica deletes its local segments according to `local.retention.*`. A local segment is
deleted only if it is below the log start, or if the replica has just read the segment's copy back
from the store.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from barnabas.server.context import NodeContext
from barnabas.server.datapath.log.access import Work
from barnabas.server.datapath.log.log import Log
from barnabas.server.log.checked_clock import CheckedClock
from barnabas.server.log.retention import IsFinished, count_due, is_spared, raise_log_start
from barnabas.server.log.tier_state import TierState, write_tier_state
from barnabas.server.replicas.replica_manager import ReplicaManager
from barnabas.server.tiers.layout import contiguous, covered_until
from barnabas.server.tiers.remote_log import RemoteLog


def locally_due(log: Log, clock: CheckedClock, limit: int) -> int:
    """The offset below which `local.retention.*` would delete local segments.

    Only segments that end at or before `limit` are considered.
    """
    config = log.config
    local = replace(
        config,
        retention_ms=config.local_retention_ms,
        retention_bytes=config.local_retention_bytes,
        strict_retention=True,  # the store keeps what the exceptions spare
    )
    count = count_due(log, local, clock.deletion_ms(), min(limit, log.high_watermark), clock)
    return log.bases[min(count, len(log.bases) - 1)]


def expired_until(
    remote: RemoteLog, now_ms: int, clock: CheckedClock, finished: IsFinished | None
) -> int:
    """The log start that `retention.*` calls for, over both tiers.

    It never passes offsets that are missing from the store's listing.
    """
    log, config = remote.log, remote.log.config
    start, local = log.earliest_offset, log.log_start_offset
    if "delete" not in config.cleanup_policy:
        return start
    spans = list(contiguous(remote.readable, start, local))
    # A segment that overlaps its neighbour or the local log counts as 0 bytes, so the total is
    # never too high.
    sizes = [s.segment.size * (s.start == s.segment.base and s.end <= local) for s in spans]
    behind = log.size() + sum(sizes)
    for span, size in zip(spans, sizes, strict=True):
        behind -= size
        too_old = 0 <= config.retention_ms < now_ms - span.segment.newest_ms
        too_old = too_old and not is_spared(
            log, config, range(span.start, span.end), now_ms, finished
        )
        if not (too_old or 0 <= config.retention_bytes <= behind):
            return start
        start = min(span.end, local)
    if start < local:
        return start
    count = count_due(log, config, now_ms, log.high_watermark, clock, finished)
    return log.bases[count] if count < len(log.bases) else log.end_offset


def deleted_until(remote: RemoteLog) -> int:
    """The log start after skipping the holes that an earlier leader's retention has left in the
    store.

    Before it deletes, a leader writes an empty marker object with the new log start (`layout.py`).
    These markers say how far the earlier leader deleted. The holes appear only after an unclean
    election, on a replica that missed the move of the log start.
    """
    start, local = remote.log.earliest_offset, remote.log.log_start_offset
    noted = min(max(remote.listing.starts, default=0), local)
    while (hole := covered_until(remote.readable, start)) < noted:
        start = min([noted, *(span.start for span in remote.readable if span.start > hole)])
    return start


class TieredRetention:
    """Applies both kinds of retention to a replica of a tiered partition.

    `leads` says whether a replica is certainly its partition's leader. `retain` deletes a log's
    local segments below `Log.removable_below`.
    """

    def __init__(
        self,
        node: NodeContext,
        manager: ReplicaManager,
        leads: Callable[[RemoteLog], bool],
        retain: Callable[[Log], None],
    ) -> None:
        self._node = node
        self._manager = manager
        self._leads = leads
        self._retain = retain

    async def apply(self, remote: RemoteLog) -> None:
        """Move the log start, save it on disk, and delete the local segments that may be deleted."""
        log, logs = remote.log, self._manager.logs
        if not _is_available(remote):
            return
        if not log.config.remote_storage and log.tiered_start < 0:
            return
        if not log.config.remote_storage and log.config.remote_delete_on_disable:
            raise_log_start(remote.log, log.log_start_offset)
            await self._save(remote, None, 0)
            return
        if log.tiered_start < 0:
            log.begin_tiering(log.log_start_offset)
            remote.saved_start = -1
        try:
            removable = self._decide(remote, self._node.checked_clock.deletion_ms())
        except OSError as error:
            logs.read_failed(log, error)
            return
        more = removable > max(log.bases[0], log.removable_below)
        if more or remote.saved_start != log.tiered_start:
            await self._save(remote, TierState(log.tiered_start, log.epochs.entries()), removable)
        if log.removable_below > log.bases[0] and not remote.hosted.gone:
            self._retain(log)

    def _decide(self, remote: RemoteLog, now_ms: int) -> int:
        """Move the log start if this replica leads, and roll the active segment if that is due.

        Returns the offset below which local segments may be deleted. Raises `OSError`.
        """
        log = remote.log
        self._expire(remote)
        active = log.segments[-1]
        aged = 0 <= log.config.local_retention_ms < now_ms - active.max_timestamp
        if active.size and (log.tiered_start >= log.end_offset or (aged and copies(log))):
            log.roll()
            self._manager.writer.flush(log, lambda _: None)
        replaced, verified = remote.verified
        copied = (
            locally_due(log, self._node.checked_clock, verified)
            if replaced == log.files.replaced
            else 0
        )
        if not log.late.is_stored:  # a recovery would need the segments to find the late records
            copied = min(copied, log.recovery_point)
        return log.bases[max(0, log.segment_index(max(log.tiered_start, copied)))]

    def _expire(self, remote: RemoteLog) -> None:
        """Move the log start if this replica leads. Raises `OSError`."""
        log, clock = remote.log, self._node.checked_clock
        if _is_available(remote) and log.tiered_start >= 0 and self._leads(remote):
            finished = self._manager.logs.ask_queues(log, partial(self._expire_again, remote))
            raise_log_start(log, deleted_until(remote))
            raise_log_start(log, expired_until(remote, clock.deletion_ms(), clock, finished))

    def _expire_again(self, remote: RemoteLog) -> None:
        with suppress(OSError):  # the next `apply` reports it
            self._expire(remote)

    async def _save(self, remote: RemoteLog, state: TierState | None, removable: int) -> None:
        """Write the file `barnabas.tier`, or remove it if `state` is None.

        The file holds the log start and the leader epochs. Local segments below the offset
        `removable` may be deleted only after the write has succeeded. Truncating, moving or
        deleting the log, and stopping the node, all wait for the write.
        """
        log, logs = remote.log, self._manager.logs
        home, job_done = logs.homes[log.topic, log.partition], self._manager.begin_job()
        ended = asyncio.Event()

        def done(_: None, error: BaseException | None) -> None:
            remote.saving, remote.verified = False, (-1, 0)
            if error is None and state is None:
                log.end_tiering()
                log.start_moved()
            elif error is None and state is not None:
                remote.saved_start = state.start
                log.allow_removal(removable)
            logs.writer.unhold(log)
            job_done()
            ended.set()
            if isinstance(error, OSError):
                logs.failed(home, error)
            elif error is not None:
                raise error

        remote.saving = True
        logs.writer.hold(log)
        logs.executor.submit(partial(write_tier_state, log.disk, log.path, state), done)
        await ended.wait()


def _is_available(remote: RemoteLog) -> bool:
    busy = not remote.log.access.allows(Work.RETAIN) or remote.saving
    return not (busy or remote.hosted.gone or remote.log.offline is not None)


def copies(log: Log) -> bool:
    """Whether the topic's configs call for uploads.

    Compacted topics are never uploaded. That has to be checked here, because a broker's default can
    make a tiered topic compacted.
    """
    config = log.config
    return (
        config.remote_storage
        and not config.remote_copy_disable
        and "compact" not in config.cleanup_policy
    )

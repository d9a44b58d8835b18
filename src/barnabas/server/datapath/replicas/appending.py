"""Appends a produced batch on the leader: checks it, assigns its offset, and adds it to the log.

Nothing here does I/O or waits. A batch that passes its check and continues its producer's sequence
is appended without a call to plain Python, unless it needs LogAppendTime or a new segment.
`server/replicas/batch_checks.py` handles batches that do not simply pass, and
`server/replicas/append.py` handles all other sequence numbers.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, final

from barnabas.records import batch as layout
from barnabas.records.batch import set_append_time
from barnabas.records.kernels import checking
from barnabas.server.datapath.log.held import Source
from barnabas.server.datapath.replicas.leading import CLIENT, append_as_leader
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
from barnabas.server.log.errors import StorageError
from barnabas.server.replicas.append import NO_LEASE, Appended, judge_sequence
from barnabas.server.replicas.batch_checks import INFLATED_LITTLE_BYTES, check_on_loop
from barnabas.server.replicas.refused_batches import RefusedBatches
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.requests.cpu_throttle import CpuThrottle

ACKS_ALL: Final = -1
#: The largest uncompressed batch that is checked on the event loop. With compiled kernels that
#: takes 3 ms at worst.
CHECK_INLINE_BYTES: Final = 2 * 1024 * 1024
#: The largest compressed batch that is checked there. It may inflate to `INFLATED_LITTLE_BYTES`.
INFLATE_INLINE_BYTES: Final = 64 * 1024
#: Limits on slow checks, which decompress a batch or examine its records one by one. The event loop
#: spends at most `SLOW_CHECK_BURST_NS` on them in a row. Over time it spends at most
#: `SLOW_CHECK_SHARE` times as long on them as on everything else. Requests that already yield to
#: the event loop between time slices are exempt.
SLOW_CHECK_BURST_NS: Final = 5_000_000
SLOW_CHECK_SHARE: Final = 4

_PASSES: Final[int] = checking.PASSES
_UNCHECKED: Final[int] = checking.NOT_ONE_BATCH
_MUST_WALK: Final[int] = checking.MUST_WALK


@final
class Appending:
    """The state that all appends of produced batches on a node share."""

    def __init__(self, node: NodeContext, cpu_throttle: CpuThrottle) -> None:
        self.node = node
        self.checked_clock = node.checked_clock
        self.executor = node.executor
        self.cpu_throttle = cpu_throttle
        self.refused_batches = RefusedBatches()
        #: Ensures that only one batch at a time is decompressed into a large amount of memory.
        self.large_batch = asyncio.Lock()
        #: Whether records are checked on the event loop. The loops in `records/kernels/` are too
        #: slow for that if they are uncompiled, so only the header is then checked here.
        self._reads_records: bool = node.ports.machine.compiled_kernels
        self._check: Callable[..., int] = (
            checking.check_batch if self._reads_records else checking.check_header
        )
        self._now_ns: Callable[[], int] = node.clock.monotonic_ns
        self._spent_ns = self._spent_at_ns = 0

    def begin_slow_check(self) -> bool:
        """Whether the event loop has time for a slow check. If so, call `end_slow_check` after it."""
        now_ns = self._now_ns()
        self._spent_ns = max(0, self._spent_ns - (now_ns - self._spent_at_ns) * SLOW_CHECK_SHARE)
        self._spent_at_ns = now_ns
        return self._spent_ns <= SLOW_CHECK_BURST_NS

    def end_slow_check(self) -> None:
        """Count the time since `begin_slow_check`."""
        now_ns = self._now_ns()
        self._spent_ns += now_ns - self._spent_at_ns
        self._spent_at_ns = now_ns

    def append(
        self,
        hosted: HostedPartition,
        batch: ProducedBatch,
        version: int,
        acks: int,
        now_ms: int,
        sliced: bool,
    ) -> bool:
        """Check and append a batch, and set its offsets or its `refusal`.

        Returns False, and does neither, if checking the records would block the event loop. The
        caller then uses `check_off_loop`.

        `version` is that of the Produce request. `sliced` means that the caller runs in time
        slices, and has just checked that this node is the leader.
        """
        if self.refuses_for_replicas(hosted, batch, acks):
            return True
        code = _UNCHECKED
        if layout.HEADER_SIZE <= batch.size <= CHECK_INLINE_BYTES:
            batch.bring_together()
            code = self._check_fast(hosted, batch, version, now_ms, sliced)
            if code == _PASSES:
                batch.refusal = self._append(hosted, batch, now_ms)
                return True
        if not check_on_loop(self, hosted, batch, version, now_ms, sliced, code == _MUST_WALK):
            return False
        self.append_checked(hosted, batch, now_ms)
        return True

    def refuses_for_replicas(
        self, hosted: HostedPartition, batch: ProducedBatch, acks: int
    ) -> bool:
        """Refuse a batch with acks=all if too few replicas are in sync. Returns True if it did."""
        if acks != ACKS_ALL or not hosted.replica.below_min_isr(hosted.min_insync_replicas):
            return False
        batch.refusal = Appended(ErrorCode.NOT_ENOUGH_REPLICAS)
        return True

    def append_checked(self, hosted: HostedPartition, batch: ProducedBatch, now_ms: int) -> None:
        """Append a batch that `batch_checks.py` has checked, unless the check refused it."""
        if batch.refusal is None:
            batch.refusal = self._append(hosted, batch, now_ms)

    def _check_fast(
        self,
        hosted: HostedPartition,
        batch: ProducedBatch,
        version: int,
        now_ms: int,
        sliced: bool,
    ) -> int:
        """Run the fast checks. Any result but `PASSES` leaves the batch to the full check."""
        data, start, size, rules = batch.data, batch.start, batch.size, hosted.rules
        view = memoryview(data) if batch.source is None else batch.source.view
        covered = view[start + layout.ATTRIBUTES_OFFSET : start + size]
        code = self._check(data, start, size, covered, rules, now_ms, version)
        if code != _MUST_WALK:
            return code
        compressed = data[start + layout.ATTRIBUTES_OFFSET + 1] & layout.CODEC_MASK
        if not (compressed and self._reads_records and size <= INFLATE_INLINE_BYTES):
            return code
        if not (sliced or self.begin_slow_check()):
            return code
        passes: bool = checking.inflated_records_pass(
            data, start, size, rules, now_ms, INFLATED_LITTLE_BYTES
        )
        if not sliced:
            self.end_slow_check()
        return _PASSES if passes else code

    def _append(
        self, hosted: HostedPartition, batch: ProducedBatch, now_ms: int
    ) -> Appended | None:
        """Append a valid batch, or return why it is refused."""
        log, size = hosted.log, batch.size
        transactional, producer_id = batch.transactional, batch.producer_id
        if transactional and not batch.authorized:
            return Appended(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, early=True)
        if hosted.unclean_elections and hosted.may_lose_commits:
            return Appended(ErrorCode.NOT_ENOUGH_REPLICAS, message=NO_LEASE % self.node.node_id)
        if producer_id >= 0 and not log.producers.continues(
            producer_id, batch.producer_epoch, batch.base_sequence, transactional
        ):
            refusal = judge_sequence(self, hosted, batch)
            if refusal is not None or batch.end_offset >= 0:
                return refusal
        if hosted.stamps:
            _stamp(batch, now_ms)
        data, start = batch.data, batch.start
        base_offset, source = log.end_offset, batch.source or Source(batch.apart or data)
        try:
            append_as_leader(hosted, CLIENT, data, start, size, source)
        except KafkaError as refused:
            message = None if isinstance(refused, StorageError) else refused.message
            return Appended(refused.code, message=message)
        hosted.counters.produces += 1
        if hosted.replica.counted:
            hosted.replica.appended(size)
        batch.base_offset, batch.end_offset = base_offset, log.end_offset
        batch.log_start = log.earliest_offset
        return None


def _stamp(batch: ProducedBatch, now_ms: int) -> None:
    """Set a batch's timestamp to now (LogAppendTime)."""
    stamped = bytearray(batch.view())
    set_append_time(stamped, 0, now_ms)
    batch.replace(stamped)
    batch.append_time = now_ms

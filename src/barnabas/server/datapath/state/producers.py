"""Producer state of one partition: idempotence, fencing, open transactions, last stable offset.

The rules are those of Kafka's ProducerStateManager and ProducerAppendInfo (KIP-98, KIP-890). A
leader asks `check` (or `check_marker`) first and then appends; followers and recovery only append.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import Final, NamedTuple, final

from barnabas.records.batch import MAX_INT32, BatchHeader
from barnabas.server.datapath.state.producer_entry import (
    NO_EPOCH,
    NO_OFFSET,
    ProducerEntry,
    SentBatch,
    Verification,
)
from barnabas.wire.errors import ErrorCode

MAX_EPOCH: Final = 0x7FFF
_OK: Final[tuple[int, SentBatch | None]] = (0, None)
_INVALID_EPOCH: Final = (int(ErrorCode.INVALID_PRODUCER_EPOCH), None)
_OUT_OF_ORDER: Final = (int(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER), None)
_OVER_LIMIT: Final = (int(ErrorCode.NOT_ENOUGH_REPLICAS), None)
_INVALID_TXN_STATE: Final = (int(ErrorCode.INVALID_TXN_STATE), None)


class CompletedTransaction(NamedTuple):
    """A transaction that its marker ended; one with `aborted` is an entry of the `.txnindex`."""

    producer_id: int
    first_offset: int
    last_offset: int
    """Offset of the marker."""
    aborted: bool
    last_stable_offset: int
    """First offset of the next open transaction of another producer, else behind the marker."""


@final
class ProducerStates:
    """All producers that wrote to one partition, and its transactions.

    `end_offset` is what the state covers; set it when appending batches without producer id.
    `admit(producer id, sequence)` says whether a new producer fits the memory limit; if
    not, `check` and `start_verification` return NOT_ENOUGH_REPLICAS (19), which all clients retry.
    """

    __slots__ = (
        "_any_transaction",
        "_completed",
        "_open",
        "_producers",
        "_unstable",
        "_verifications",
        "admit",
        "end_offset",
    )

    def __init__(self, end_offset: int = 0) -> None:
        self.end_offset = end_offset
        self.admit: Callable[[int, int], bool] | None = None
        self._producers: dict[int, ProducerEntry] = {}
        self._verifications: dict[int, Verification] = {}
        self._any_transaction = False
        """Whether a transaction has ever been here. Most partitions need not look further."""
        # Transactions begin in offset order, so insertion order is order by first offset.
        self._open: OrderedDict[int, int] = OrderedDict()
        """First offset -> producer id of undecided transactions."""
        self._unstable: OrderedDict[int, None] = OrderedDict()
        """First offsets of undecided ones, and of decided ones above the high watermark."""
        self._completed: deque[tuple[int, int]] = deque()
        """(marker offset, first offset) of decided ones above the high watermark."""

    @property
    def producers(self) -> Mapping[int, ProducerEntry]:
        """Producer id -> entry, read only (DescribeProducers)."""
        return MappingProxyType(self._producers)

    @property
    def verifications(self) -> int:
        """The number of verifications that are pending or have not been followed by a write."""
        return len(self._verifications)

    @property
    def decided(self) -> int:
        """The number of ended transactions that are kept because their markers may be truncated."""
        return len(self._completed)

    @property
    def entries(self) -> int:
        """Producers and verifications that are remembered."""
        return len(self._producers) + len(self._verifications)

    def knows(self, producer_id: int) -> bool:
        """Whether anything is remembered of a producer."""
        return producer_id in self._producers or producer_id in self._verifications

    def has_sequence(self, producer_id: int) -> bool:
        """Whether a producer's next sequence is known; if not, `check` lets any pass."""
        entry = self._producers.get(producer_id)
        return entry is not None and entry.epoch != NO_EPOCH

    def _fits(self, producer_id: int, sequence: int) -> bool:
        return self.knows(producer_id) or self.admit is None or self.admit(producer_id, sequence)

    def continues(self, producer_id: int, epoch: int, sequence: int, transactional: bool) -> bool:
        """Whether a batch simply follows its producer's last one, so that `check` lets it pass."""
        entry = self._producers.get(producer_id)
        return (
            entry is not None
            and entry.next_sequence == sequence
            and entry.epoch == epoch
            and (entry.txn_first_offset >= 0) == transactional
            and not (self._verifications and producer_id in self._verifications)
        )

    def check(
        self,
        header: BatchHeader,
        guard: Verification | None = None,
        *,
        client: bool = True,
        verify: bool = True,
    ) -> tuple[int, SentBatch | None]:
        """(error code, duplicate) for a data batch with a producer id; (0, None) lets it pass.

        A duplicate of one of the last five batches is (0, the batch as it was appended): respond
        with its offsets, append nothing. Errors: INVALID_PRODUCER_EPOCH (47),
        OUT_OF_ORDER_SEQUENCE_NUMBER (45), INVALID_TXN_STATE (48). `client` False (a coordinator's
        own write) skips sequences; `verify` is `transaction.partition.verification.enable`, and
        `guard` what `start_verification` gave for this request.
        """
        epoch = header.producer_epoch
        if self.continues(header.producer_id, epoch, header.base_sequence, header.is_transactional):
            return _OK
        entry = self._producers.get(header.producer_id)
        verification = self._verifications.get(header.producer_id)
        if entry is not None:
            if client and (duplicate := entry.duplicate_of(header)):
                return 0, duplicate
            if epoch < entry.epoch:
                return _INVALID_EPOCH
        if header.is_transactional and verify and not self._ongoing(entry, epoch):  # noqa: SIM102
            if guard is None or guard is not verification:
                return _INVALID_TXN_STATE
        if client and not _in_sequence(header, entry, verification):
            return _OUT_OF_ORDER
        if entry is not None and entry.txn_first_offset >= 0 and not header.is_transactional:
            return _INVALID_TXN_STATE
        return _OK if self._fits(header.producer_id, header.base_sequence) else _OVER_LIMIT

    @staticmethod
    def _ongoing(entry: ProducerEntry | None, epoch: int) -> bool:
        return entry is not None and entry.txn_first_offset >= 0 and entry.epoch == epoch

    def transaction_start(self, producer_id: int, epoch: int) -> int:
        """The first offset of the producer's open transaction in exactly this epoch, or -1."""
        entry = self._producers.get(producer_id)
        return -1 if entry is None or entry.epoch != epoch else entry.txn_first_offset

    def start_verification(
        self, producer_id: int, sequence: int, epoch: int, supports_epoch_bump: bool, now_ms: int
    ) -> tuple[int, Verification | None]:
        """(error code, guard) before asking the coordinator whether the transaction is real.

        (0, None): open already, nothing to ask. With a guard: ask, then `check` with it. The
        error is INVALID_PRODUCER_EPOCH (47). `supports_epoch_bump`: the client uses transactions
        of version 2 (Produce v12+).
        """
        entry = self._producers.get(producer_id)
        if entry is not None and epoch < entry.epoch:
            return int(ErrorCode.INVALID_PRODUCER_EPOCH), None
        if self._ongoing(entry, epoch):
            return 0, None
        if not self._fits(producer_id, sequence):
            return _OVER_LIMIT
        verification = self._verifications.get(producer_id)
        if verification is None:
            verification = Verification(now_ms, sequence, epoch, supports_epoch_bump)
            self._verifications[producer_id] = verification
        else:
            verification.saw(sequence, epoch)
        return 0, verification

    def forget_verification(self, producer_id: int) -> None:
        """Drop a verification whose producer id the coordinator never issued to this client."""
        self._verifications.pop(producer_id, None)

    def append(self, header: BatchHeader, base_offset: int, timestamp: int) -> None:
        """`add`, for a batch whose header has been read."""
        self.add(
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
            header.is_transactional,
            header.last_offset_delta,
            base_offset,
            timestamp,
        )

    def add(
        self,
        producer_id: int,
        epoch: int,
        sequence: int,
        transactional: bool,
        delta: int,
        base_offset: int,
        timestamp: int,
    ) -> None:
        """Take note of a data batch with a producer id, appended at `base_offset`.

        `delta` is its last offset delta, and `timestamp` its max timestamp as stored (ms). Never fails:
        followers and recovery trust the log.
        """
        entry = self._producers.get(producer_id)
        if entry is None:
            entry = self._producers[producer_id] = ProducerEntry(producer_id)
        entry.add(epoch, sequence, delta, base_offset, timestamp)
        self.end_offset = base_offset + delta + 1
        if transactional:
            self._verifications.pop(producer_id, None)
            if entry.txn_first_offset < 0:
                entry.txn_first_offset = base_offset
                self._begin(base_offset, producer_id)

    def _begin(self, first_offset: int, producer_id: int) -> None:
        self._any_transaction = True
        self._open[first_offset] = producer_id
        self._unstable[first_offset] = None

    def check_marker(
        self, producer_id: int, epoch: int, coordinator_epoch: int, transaction_version: int
    ) -> int:
        """Error code for a transaction marker that a coordinator sends; 0 lets it pass.

        INVALID_PRODUCER_EPOCH (47): older than what is known; with transactions of version 2 also
        the same epoch, unless it repeats a marker (KAFKA-19999) or the epoch cannot rise.
        TRANSACTION_COORDINATOR_FENCED (52): a marker of a newer coordinator was seen.
        """
        entry = self._producers.get(producer_id)
        if epoch < (NO_EPOCH if entry is None else entry.epoch):
            return int(ErrorCode.INVALID_PRODUCER_EPOCH)
        if entry is None:
            fenced = coordinator_epoch < NO_EPOCH
            return int(ErrorCode.TRANSACTION_COORDINATOR_FENCED) if fenced else 0
        stale = transaction_version >= 2 and epoch == entry.epoch
        if stale and entry.txn_first_offset >= 0 and epoch != MAX_EPOCH:
            return int(ErrorCode.INVALID_PRODUCER_EPOCH)
        if coordinator_epoch < entry.coordinator_epoch:
            return int(ErrorCode.TRANSACTION_COORDINATOR_FENCED)
        return 0

    def append_marker(
        self,
        producer_id: int,
        epoch: int,
        offset: int,
        timestamp: int,
        *,
        commit: bool,
        coordinator_epoch: int,
    ) -> CompletedTransaction | None:
        """Take note of a marker at `offset`; what it ended, or None when nothing was open.

        `timestamp` is that of the marker record (ms). Write the result to the transaction index
        when it is `aborted`. The last stable offset moves once the high watermark has passed.
        """
        entry = self._producers.get(producer_id)
        if entry is None:
            entry = self._producers[producer_id] = ProducerEntry(producer_id)
        first_offset = entry.txn_first_offset
        entry.end_transaction(epoch, coordinator_epoch, timestamp)
        self.end_offset = offset + 1
        verification = self._verifications.get(producer_id)
        # A version 2 producer may have begun its next transaction under the marker's epoch.
        if verification is not None and not (
            verification.supports_epoch_bump and verification.epoch == epoch
        ):
            del self._verifications[producer_id]
        if first_offset < 0:
            return None
        self._open.pop(first_offset, None)
        self._completed.append((offset, first_offset))
        stable = next(iter(self._open), offset + 1)
        return CompletedTransaction(producer_id, first_offset, offset, not commit, stable)

    def first_unstable_offset(self, high_watermark: int) -> int | None:
        """First offset of a transaction undecided, or decided by a marker not below the watermark.

        Forgets what was decided below `high_watermark`, which must never go back.
        """
        if not self._any_transaction:
            return None
        completed = self._completed
        while completed and completed[0][0] < high_watermark:
            self._unstable.pop(completed.popleft()[1], None)
        return next(iter(self._unstable), None)

    def last_stable_offset(self, high_watermark: int) -> int:
        """How far read_committed consumers may read; the log start still bounds it from below."""
        first = self.first_unstable_offset(high_watermark)
        return high_watermark if first is None else min(first, high_watermark)

    def expire(self, now_ms: int, expiration_ms: int) -> int:
        """Remove producers idle for `producer.id.expiration.ms`, and return their number."""
        idle = [pid for pid, entry in self._producers.items() if entry.idle(now_ms, expiration_ms)]
        for producer_id in idle:
            del self._producers[producer_id]
        lingering = [
            pid
            for pid, verification in self._verifications.items()
            if now_ms - verification.started_ms >= expiration_ms
        ]
        for producer_id in lingering:
            del self._verifications[producer_id]
        return len(idle)

    def log_start_moved(self, log_start: int) -> None:
        """The log now starts at `log_start`: transactions decided below it no longer matter."""
        self.first_unstable_offset(log_start)
        self.end_offset = max(self.end_offset, log_start)

    def truncate(self, end_offset: int) -> None:
        """Forget everything; the caller loads a snapshot and replays the log up to its new end."""
        self._producers.clear()
        self._open.clear()
        self._unstable.clear()
        self._completed.clear()
        self._verifications.clear()
        self.end_offset = end_offset

    def load(
        self, entries: Iterable[ProducerEntry], end_offset: int, now_ms: int, expiration_ms: int
    ) -> None:
        """Load a snapshot that covers everything below `end_offset`, without expired producers."""
        self.truncate(end_offset)
        for entry in entries:
            if not entry.idle(now_ms, expiration_ms):
                self._producers[entry.producer_id] = entry
        opened = sorted(
            (entry.txn_first_offset, entry.producer_id)
            for entry in self._producers.values()
            if entry.txn_first_offset != NO_OFFSET
        )
        for first_offset, producer_id in opened:
            self._begin(first_offset, producer_id)


def _in_sequence(
    header: BatchHeader, entry: ProducerEntry | None, verification: Verification | None
) -> bool:
    """Whether a client's batch continues what is known of its producer."""
    sequence = header.base_sequence
    if verification is not None:
        nothing_known = entry is None or not entry.batches
        if verification.supports_epoch_bump and sequence != 0 and nothing_known:
            return False
        if sequence > verification.lowest_sequence:
            return False
    if entry is None or entry.epoch == NO_EPOCH:
        return True
    if header.producer_epoch != entry.epoch:
        return sequence == 0
    last = entry.last_sequence
    return sequence == last + 1 or (sequence == 0 and last == MAX_INT32)

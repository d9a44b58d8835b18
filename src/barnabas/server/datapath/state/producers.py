"""Producer state of one partition: idempotence, fencing, open transactions, last stable offset.

The rules are those of Kafka's ProducerStateManager and ProducerAppendInfo (KIP-98, KIP-890). A
leader calls `check` (or `check_marker`) before it appends. Followers and recovery only append.

A transaction passes through three states at a partition:

* Open, from its first batch on (`_open`).
* Decided, once its marker is appended (`_completed`). The marker could still be truncated.
* Stable, once the high watermark has passed the marker. The transaction is then forgotten.

The last stable offset is the first offset of the oldest transaction that is not stable
(`_unstable`).

A retry is recognised among its producer's last five batches. That is too few after a failover:
while Java's producer waits for a lost leader's responses, it sends any number of later batches to
the new one. So a new leader also keeps, for some minutes, the five that it inherited.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import Final, NamedTuple, final

from barnabas.records.batch import MAX_INT32, NO_TIMESTAMP, BatchHeader
from barnabas.server.datapath.state.producer_entry import (
    NO_EPOCH,
    NO_OFFSET,
    UNSTAMPED,
    ProducerEntry,
    SentBatch,
    Verification,
    encode_snapshot,
)
from barnabas.wire.errors import ErrorCode

MAX_EPOCH: Final = 0x7FFF
COPIED_PRODUCERS: Final = 1_000
"""How many producers one `stamp` on a follower takes for active, whatever their timestamps say."""
INHERITED_MS: Final = 300_000
"""Inherited batches are kept for at least this long, which is ten default request time-outs."""
INHERITED_PRODUCERS: Final = 1_000
"""For how many producers a partition keeps them."""
_OK: Final[tuple[int, SentBatch | None]] = (0, None)
_INVALID_EPOCH: Final = (int(ErrorCode.INVALID_PRODUCER_EPOCH), None)
_OUT_OF_ORDER: Final = (int(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER), None)
_OVER_LIMIT: Final = (int(ErrorCode.NOT_ENOUGH_REPLICAS), None)
_INVALID_TXN_STATE: Final = (int(ErrorCode.INVALID_TXN_STATE), None)


class CompletedTransaction(NamedTuple):
    """A transaction that a marker has ended. An aborted one becomes an entry of the `.txnindex`."""

    producer_id: int
    first_offset: int
    last_offset: int
    """Offset of the marker."""
    aborted: bool
    last_stable_offset: int
    """The first offset of the oldest transaction still open, or else the offset after the marker.
    """


@final
class ProducerStates:
    """All producers that wrote to one partition, and its transactions.

    The state is current at least up to the log offset `end_offset`. Appends of batches without a
    producer id do not move that offset.

    `admit(producer id, sequence)` says whether a new producer fits the memory limit. If it does
    not, `check` and `start_verification` return NOT_ENOUGH_REPLICAS (19), which all clients retry.
    """

    __slots__ = (
        "_any_transaction",
        "_completed",
        "_inherited",
        "_inherited_end",
        "_inherited_since_ms",
        "_open",
        "_producers",
        "_unstable",
        "_verifications",
        "admit",
        "end_offset",
        "gap_end",
    )

    def __init__(self, end_offset: int = 0) -> None:
        self.end_offset = end_offset
        #: Where the last gap ends in the offsets that were copied or replayed. Compaction may have
        #: removed the last batch of any producer before it, if that producer had expired. Its entry
        #: then has an old sequence, and would make the node refuse the producer's next batch. So
        #: such entries are not taken for active, and expire by their records' timestamps.
        self.gap_end = 0
        self.admit: Callable[[int, int], bool] | None = None
        self._producers: dict[int, ProducerEntry] = {}
        self._verifications: dict[int, Verification] = {}
        self._inherited: dict[int, ProducerEntry] = {}
        """Producer id -> its batches below `_inherited_end`. They are copied at its next append."""
        self._inherited_end = 0
        self._inherited_since_ms: int = NO_TIMESTAMP
        self._any_transaction = False
        """Whether the partition has ever had a transaction. If not, `first_unstable_offset` returns
        early.
        """
        # Transactions begin in offset order, so insertion order is order by first offset.
        self._open: OrderedDict[int, int] = OrderedDict()
        """First offset -> producer id of undecided transactions."""
        self._unstable: OrderedDict[int, None] = OrderedDict()
        """The first offsets of open transactions, and of decided ones whose marker is not
        committed.
        """
        self._completed: deque[tuple[int, int]] = deque()
        """(marker offset, first offset) of each decided transaction whose marker is not committed.
        """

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
        """The number of producers and verifications that are remembered."""
        return len(self._producers) + len(self._verifications)

    def knows(self, producer_id: int) -> bool:
        """Whether the partition has an entry or a verification for this producer."""
        return producer_id in self._producers or producer_id in self._verifications

    def has_sequence(self, producer_id: int) -> bool:
        """Whether a producer's next sequence is known. If it is not, `check` accepts any sequence."""
        entry = self._producers.get(producer_id)
        return entry is not None and entry.epoch != NO_EPOCH

    def _fits(self, producer_id: int, sequence: int) -> bool:
        return self.knows(producer_id) or self.admit is None or self.admit(producer_id, sequence)

    def continues(self, producer_id: int, epoch: int, sequence: int, transactional: bool) -> bool:
        """Whether a batch directly follows its producer's last one, so that `check` can be skipped."""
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
        """Check a data batch that has a producer id. Returns (error code, duplicate).

        (0, None) means that the batch may be appended. For a duplicate of a remembered
        batch, the result is (0, the original batch). The caller then responds with the original's
        offsets and appends nothing. The errors are INVALID_PRODUCER_EPOCH (47),
        OUT_OF_ORDER_SEQUENCE_NUMBER (45), INVALID_TXN_STATE (48), and NOT_ENOUGH_REPLICAS (19) at
        the memory limit.

        Args:
            header: The batch's header.
            guard: What `start_verification` returned for this request.
            client: False for a coordinator's own write, whose sequence is not checked.
            verify: The value of `transaction.partition.verification.enable`.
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
            inherited = self._inherited.get(header.producer_id) if client else None
            if inherited is not None and (duplicate := inherited.duplicate_of(header)):
                return 0, duplicate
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
        """Prepare to verify a transaction with its coordinator. Returns (error code, guard).

        (0, None) means that the transaction is already open here, and needs no verification. If
        there is a guard, the caller verifies the transaction and then passes the guard to `check`.
        The errors are INVALID_PRODUCER_EPOCH (47), and NOT_ENOUGH_REPLICAS (19) at the memory
        limit.

        `supports_epoch_bump` means that the client uses transactions of version 2 (Produce v12+).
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
        """Like `add`, but takes the fields from a parsed header."""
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
        """Record a data batch with a producer id that was appended at `base_offset`.

        `delta` is its last offset delta, and `timestamp` its max timestamp as stored (ms). This
        never fails, because followers and recovery trust the log.
        """
        entry = self._producers.get(producer_id)
        if entry is None:
            entry = self._producers[producer_id] = ProducerEntry(producer_id)
        elif self._inherited_end:
            self._keep_inherited(entry)
        entry.add(epoch, sequence, delta, base_offset, timestamp)
        self.end_offset = base_offset + delta + 1
        if transactional:
            self._verifications.pop(producer_id, None)
            if entry.txn_first_offset < 0:
                entry.txn_first_offset = base_offset
                self._begin(base_offset, producer_id)

    def inherit(self, end_offset: int) -> None:
        """Note that this replica begins to lead, and that another wrote the log up to this offset."""
        self._inherited.clear()
        self._inherited_end, self._inherited_since_ms = end_offset, NO_TIMESTAMP

    def _keep_inherited(self, entry: ProducerEntry) -> None:
        batches = entry.batches
        is_first = len(batches) > 0 and batches[-1].last_offset < self._inherited_end
        if is_first and len(self._inherited) < INHERITED_PRODUCERS:
            kept = self._inherited[entry.producer_id] = ProducerEntry(entry.producer_id)
            for sent in batches:
                delta = sent.last_offset - sent.base_offset
                kept.add(entry.epoch, sent.first_sequence, delta, sent.base_offset, sent.timestamp)

    def _begin(self, first_offset: int, producer_id: int) -> None:
        self._any_transaction = True
        self._open[first_offset] = producer_id
        self._unstable[first_offset] = None

    def check_marker(
        self, producer_id: int, epoch: int, coordinator_epoch: int, transaction_version: int
    ) -> int:
        """Check a transaction marker from a coordinator. Returns an error code, or 0 to accept it.

        INVALID_PRODUCER_EPOCH (47): the marker's epoch is older than the producer's. With
        transactions of version 2 an equal epoch is refused too, unless the marker is a repeat
        (KAFKA-19999) or the epoch is at its maximum.

        TRANSACTION_COORDINATOR_FENCED (52): the partition has seen a marker from a newer
        coordinator.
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
        """Record a marker at `offset`. Returns the transaction that it ended, or None if none was
        open.

        `timestamp` is that of the marker record (ms). If the result is `aborted`, the caller writes
        it to the transaction index. The last stable offset moves once the high watermark has passed
        the marker.
        """
        entry = self._producers.get(producer_id)
        if entry is None:
            entry = self._producers[producer_id] = ProducerEntry(producer_id)
        first_offset = entry.txn_first_offset
        entry.end_transaction(epoch, coordinator_epoch, timestamp)
        self.end_offset = offset + 1
        verification = self._verifications.get(producer_id)
        # Keep a verification that has the marker's epoch. With transactions of version 2, it
        # belongs to the producer's next transaction.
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
        """The first offset of the oldest transaction that is open, or whose marker is not
        committed.

        Returns None if there is no such transaction. The call also forgets transactions whose
        marker is below `high_watermark`, so that argument must never decrease.
        """
        if not self._any_transaction:
            return None
        completed = self._completed
        while completed and completed[0][0] < high_watermark:
            self._unstable.pop(completed.popleft()[1], None)
        return next(iter(self._unstable), None)

    def last_stable_offset(self, high_watermark: int) -> int:
        """How far read_committed consumers may read. The result may be below the log start offset."""
        first = self.first_unstable_offset(high_watermark)
        return high_watermark if first is None else min(first, high_watermark)

    def stamp(self, written_ms: int, *, copied: bool = False) -> None:
        """Record that all batches since the last call were stored by `written_ms`.

        With `copied` they came from a leader, and may be the history of years, with more producers
        than memory should hold. Only those that wrote last can still retry, so the others expire by
        their records' timestamps.
        """
        self._doubt_compacted()
        fresh = [entry for entry in self._producers.values() if entry.written_ms == UNSTAMPED]
        if copied and len(fresh) > COPIED_PRODUCERS:
            fresh.sort(key=lambda entry: entry.batches[-1].last_offset if entry.batches else -1)
            for entry in fresh[:-COPIED_PRODUCERS]:
                entry.written_ms = NO_TIMESTAMP
            del fresh[:-COPIED_PRODUCERS]
        for entry in fresh:
            entry.written_ms = written_ms

    def _doubt_compacted(self) -> None:
        if self.gap_end:
            for entry in self._producers.values():
                if entry.batches and entry.batches[-1].last_offset < self.gap_end:
                    entry.written_ms = NO_TIMESTAMP
            self.gap_end = 0

    def snapshot(self, now_ms: int, *, copied: bool = False) -> bytes:
        """`stamp` the producers, and encode them as a `.snapshot` file."""
        self.stamp(now_ms, copied=copied)
        return encode_snapshot(self._producers.values())

    def expire(self, now_ms: int, expiration_ms: int) -> int:
        """Remove producers idle for `producer.id.expiration.ms`, and return their number."""
        self._doubt_compacted()
        idle = [pid for pid, entry in self._producers.items() if entry.idle(now_ms, expiration_ms)]
        for producer_id in idle:
            del self._producers[producer_id]
            self._inherited.pop(producer_id, None)
        if self._inherited_since_ms == NO_TIMESTAMP:
            self._inherited_since_ms = now_ms
        elif now_ms - self._inherited_since_ms >= INHERITED_MS:
            self.inherit(0)
        lingering = [
            pid
            for pid, verification in self._verifications.items()
            if now_ms - verification.started_ms >= expiration_ms
        ]
        for producer_id in lingering:
            del self._verifications[producer_id]
        return len(idle)

    def log_start_moved(self, log_start: int) -> None:
        """Forget the transactions whose markers are below the new log start offset."""
        self.first_unstable_offset(log_start)
        self.end_offset = max(self.end_offset, log_start)

    def truncate(self, end_offset: int) -> None:
        """Forget everything; the caller loads a snapshot and replays the log up to its new end."""
        self._producers.clear()
        self._open.clear()
        self._unstable.clear()
        self._completed.clear()
        self._verifications.clear()
        self.inherit(0)
        self.end_offset, self.gap_end = end_offset, 0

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
    """Whether a client's batch has a sequence number that its producer may send next."""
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

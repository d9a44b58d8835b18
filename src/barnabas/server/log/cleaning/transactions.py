"""Tracks transactions during a cleaning: aborted records are dropped, needed markers are kept."""

from collections.abc import Iterable

from barnabas.records.batch import BatchHeader
from barnabas.records.control import ControlType
from barnabas.server.log.txn_index import AbortedTxn


class CleanedTransactions:
    """Tracks which transactions are open, as the cleaner reads a log in order.

    `needed` collects the aborted transactions whose markers must be kept, because a batch of theirs
    was seen. They become the entries of the new transaction index.
    """

    def __init__(self, aborted: Iterable[AbortedTxn]) -> None:
        self._ahead = sorted(set(aborted), key=lambda txn: txn.first_offset, reverse=True)
        self._aborted: dict[int, AbortedTxn] = {}
        self._seen: set[int] = set()
        """The producers with an open, aborted transaction of which a batch has been seen."""
        self._committed: set[int] = set()
        """The producers with an open transaction that is not aborted and has a batch."""
        self.needed: list[AbortedTxn] = []

    def on_data(self, header: BatchHeader) -> bool:
        """Track a data batch; return whether it is aborted and must be dropped."""
        self._reach(header.last_offset)
        if not header.is_transactional:
            return False
        producer = header.producer_id
        if producer in self._aborted:
            self._seen.add(producer)
            return True
        self._committed.add(producer)
        return False

    def on_control(self, header: BatchHeader, kind: int | None) -> bool:
        """Track a control batch of `kind` (`None`: already emptied).

        Returns whether none of its transaction's records remain, so that the marker may expire.
        """
        self._reach(header.last_offset)
        producer = header.producer_id
        if kind is None:
            return True
        if kind == ControlType.ABORT:
            txn = self._aborted.pop(producer, None)
            if txn is None or producer not in self._seen:
                return True
            self._seen.discard(producer)
            self.needed.append(txn)
            return False
        if kind == ControlType.COMMIT:
            if producer not in self._committed:
                return True
            self._committed.discard(producer)
        return False

    def _reach(self, offset: int) -> None:
        """Open the aborted transactions that begin at or before `offset`."""
        ahead = self._ahead
        while ahead and ahead[-1].first_offset <= offset:
            txn = ahead.pop()
            self._aborted.setdefault(txn.producer_id, txn)

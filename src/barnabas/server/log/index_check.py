"""Checks that a segment's time index and transaction index agree with its batches.

No checksum covers these files. A wrong time index makes a search by time skip records. A wrong
transaction index shows aborted records to `read_committed` consumers, or hides committed ones.
"""

from collections import deque

from barnabas.ports import Disk
from barnabas.records.batch import TRANSACTIONAL_BIT, read_header
from barnabas.server.datapath.state.producer_entry import CorruptSnapshot, decode_snapshot
from barnabas.server.log import names, time_index, txn_index
from barnabas.server.log.checkpoints import read_file
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.producer_log import end_marker
from barnabas.server.log.rebuild import MAX_INDEX_BYTES
from barnabas.server.log.segment import Segment

_MAGIC_AT = 16
_LOW_ATTRIBUTES_AT = 22


class TimeIndexCheck:
    """Checks the time index of a closed segment. Pass each batch to `take`, in order.

    The constructor reads the index, so it blocks and may raise `OSError`.
    """

    def __init__(self, disk: Disk, segment: Segment) -> None:
        data = read_file(disk, segment.file(names.TIME_INDEX), MAX_INDEX_BYTES) or b""
        self._base = segment.base_offset
        self._entries = time_index.ENTRY.iter_unpack(
            data[: len(data) - len(data) % time_index.WIDTH]
        )
        self._entry = next(self._entries, None)
        self._indexed = self._largest = -1
        self._wrong = False

    def take(self, last_offset: int, timestamp: int) -> None:
        """Check the entries up to this batch. Each must hold the largest timestamp so far."""
        self._largest = max(self._largest, timestamp)
        while self._entry is not None and self._base + self._entry[1] <= last_offset:
            self._indexed = self._entry[0]
            self._wrong |= self._indexed != self._largest
            self._entry = next(self._entries, None)

    def agrees(self) -> bool:
        """Whether the index is correct. Call this after the last batch."""
        return not self._wrong and self._entry is None and self._indexed == self._largest


class TxnIndexCheck:
    """Checks the transaction index of a segment. Pass each batch to `take`, in order.

    The transactions that are already open at the segment's base are known only if a producer
    snapshot exists at that offset. The constructor reads both files, so it blocks and may raise
    `OSError`.
    """

    def __init__(self, disk: Disk, segment: Segment, limit: int) -> None:
        data = read_file(disk, segment.file(names.TXN_INDEX), MAX_INDEX_BYTES) or b""
        entries = txn_index.valid_entries(data, segment.base_offset)
        # The writer may be adding entries for batches from `limit` on.
        self._entries = deque(each for each in entries if each.last_offset < limit)
        self._wrong = False
        #: By producer id: `_open` has the first known offset of the open transaction, and `_ended`
        #: the offset of the last marker.
        self._open: dict[int, int] = {}
        self._ended: dict[int, int] = {}
        try:
            producers = decode_snapshot(read_file(disk, segment.path + names.SNAPSHOT) or b"")
        except CorruptSnapshot, LogDamaged:
            producers = []
        for each in producers:
            if each.txn_first_offset >= 0:
                self._open[each.producer_id] = each.txn_first_offset
            else:
                self._ended[each.producer_id] = segment.base_offset - 1

    def take(self, batch: memoryview) -> None:
        """Check one batch against the index.

        An abort marker that ends a transaction with records must have an entry. The entry must
        cover those records, and none of the producer's earlier transactions.
        """
        if batch[_MAGIC_AT] < 2 or not batch[_LOW_ATTRIBUTES_AT] & TRANSACTIONAL_BIT:
            return
        header = read_header(batch)
        producer, offset = header.producer_id, header.base_offset
        if not header.is_control:
            if header.records_count:
                self._open.setdefault(producer, offset)
            return
        try:
            marker = end_marker(header, batch)
        except LogDamaged:
            return  # an unreadable marker ended no transaction when it was appended
        first = self._open.pop(producer, None)
        if self._entries and self._entries[0].last_offset == offset:
            entry = self._entries.popleft()
            latest = offset if first is None else first
            self._wrong |= (
                entry.producer_id != producer
                or not self._ended.get(producer, -1) < entry.first_offset <= latest
                # If the last stable offset is too high, a reader stops searching before it has
                # found all the entries that it needs.
                or entry.last_stable_offset > min(self._open.values(), default=offset + 1)
                or (marker is not None and marker[0].commit)
            )
        elif first is not None and marker is not None and not marker[0].commit:
            self._wrong = True
        if marker is not None:
            self._ended[producer] = offset

    def agrees(self) -> bool:
        """Whether the index is correct. Call this after the last batch."""
        return not self._wrong and not self._entries

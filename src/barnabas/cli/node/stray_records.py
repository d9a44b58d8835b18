"""Reads the committed records of segment files that belong to no topic. The files are not changed."""

from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

from barnabas.cli.log.journal_tail import refuse_if_journaled
from barnabas.operations.exits import Failure
from barnabas.ports import Disk
from barnabas.records.batch import TRANSACTIONAL_BIT, BatchHeader, crc_valid, read_header
from barnabas.records.control import read_marker
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import Record, read_records
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.manifest import read_manifest
from barnabas.server.log.scan import whole_batches

MAX_RECORD_BYTES: Final = 256 << 20


class StrayRecords:
    """An iterable of the committed records in some of a partition's segment files.

    The constructor checks every batch, so that damage is found before any record is sent. It raises
    `Failure` or `OSError`.
    """

    def __init__(self, disk: Disk, files: Sequence[Path]) -> None:
        self._disk = disk
        self._files = sorted(files, key=lambda each: each.name)
        refuse_if_journaled(self._files)
        listed = read_manifest(disk, str(self._files[0].parent)).values()
        self._start = max((each.log_start for each in listed), default=0)
        #: The first offsets of the transactions that were aborted or are open.
        self._uncommitted: set[int] = set()
        for header, data, first in self._batches():
            if not header.is_control:
                self._uncommitted.add(first)
            elif any(read_marker(r).commit for r in read_records(data, limit=MAX_RECORD_BYTES)):
                self._uncommitted.discard(first)
        self._uncommitted.discard(-1)

    @property
    def uncommitted(self) -> int:
        """The number of aborted or open transactions, whose records are left out."""
        return len(self._uncommitted)

    def __iter__(self) -> Iterator[Record]:
        for header, data, first in self._batches():
            if not header.is_control and first not in self._uncommitted:
                records = read_records(data, limit=MAX_RECORD_BYTES)
                yield from (each for each in records if each.offset >= self._start)

    def _batches(self) -> Iterator[tuple[BatchHeader, memoryview, int]]:
        """Yield each batch's header, its data, and its transaction's first offset (or -1)."""
        begun: dict[int, int] = {}
        end, epoch = 0, -1
        for path in self._files:
            for header, data in self._read(path):
                if header.base_offset < end and header.leader_epoch == epoch:
                    continue  # skip a duplicate: an object store may hold a batch twice
                if header.base_offset < end or header.leader_epoch < epoch:
                    raise Failure(
                        f"{path} is of another history than the file before it.",
                        hint="Name the .log files of one history instead of the folder.",
                    )
                end, epoch, first = header.next_offset, header.leader_epoch, -1
                if header.is_control:
                    first = begun.pop(header.producer_id, -1)
                elif header.attributes & TRANSACTIONAL_BIT:
                    first = begun.setdefault(header.producer_id, header.base_offset)
                yield header, data, first

    def _read(self, path: Path) -> Iterator[tuple[BatchHeader, memoryview]]:
        good = 0
        with closing(self._disk.open(str(path))) as file:
            try:
                for position, data in whole_batches(file, 0, file.size()):
                    header = read_header(data)
                    if not crc_valid(data, 0, header.size):
                        break
                    yield header, data
                    good = position + len(data)
            except LogDamaged, CorruptRecord:
                pass
            if good < file.size():
                raise Failure(
                    f"{path} is damaged at byte {good}.",
                    hint=f"To go on without the rest of it, keep a copy and run `truncate -s {good}` on it.",
                )

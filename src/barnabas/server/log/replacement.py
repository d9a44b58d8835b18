"""`Replacement`: writes the segment that replaces a damaged one, batch by batch.

Its files have the suffix `.cleaned`, like the cleaner's output, and are swapped in the same way
(`cleaning/swap.py`). So a crash at any point leaves either the old segment or the new one.
"""

from collections.abc import Sequence
from contextlib import closing

from barnabas.ports import Buffer
from barnabas.records.batch import CONTROL_BIT
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.state.producers import ProducerStates
from barnabas.server.log import names
from barnabas.server.log.checkpoints import Unsynced
from barnabas.server.log.cleaning.plan import CleanedGroup
from barnabas.server.log.damage import IntactBatch
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.producer_log import read_snapshot, track_batch
from barnabas.server.log.scan import Scan, headers
from barnabas.server.log.segment import Segment

NEVER_EXPIRES = 2**62


class Replacement:
    """The new files for one damaged segment.

    Create it on the event loop. Every method blocks, and may raise `OSError`.

    `producers` is the producer state at the segment's base, if the repair of the previous segment
    has already computed it, and otherwise None. After `finish` it is the state at the segment's
    end.
    """

    def __init__(self, log: Log, segment: Segment, producers: ProducerStates | None) -> None:
        self._disk = log.disk
        self._directory = log.path
        self._path = segment.path
        self._base = segment.base_offset
        self._interval = log.config.index_interval_bytes
        self._now_ms = log.now_ms()
        self._earlier = log.segments[: log.segment_index(self._base)]
        self._snapshots = [offset for offset in log.files.snapshots if offset <= self._base]
        self.producers = producers
        self.size = 0

    def append(self, batches: Sequence[IntactBatch]) -> None:
        """Append batches to the replacement."""
        self.size += self._write(names.LOG, [batch.data for batch in batches], self.size)

    def finish(self) -> CleanedGroup:
        """Build the indexes, and make all files durable."""
        self.append(())
        with closing(self._disk.open(self._name(names.LOG))) as file:
            scan = Scan(file, self._base, self._interval)
        if scan.end != self.size:
            raise LogDamaged(f"{self._name(names.LOG)} does not read back as it was written")
        scan.add_time_entry()
        if self.producers is None:
            self.producers = self._producers_at_base()
        aborted = self._replay(self.producers, self._name(names.LOG), self._base)
        contents = {names.OFFSET_INDEX: scan.offset_entries, names.TIME_INDEX: scan.time_entries}
        if aborted:
            contents[names.TXN_INDEX] = aborted
        for suffix, content in contents.items():
            self._write(suffix, [content], 0)
        files = [self._name(suffix) for suffix in (names.LOG, *contents)]
        Unsynced(files, directories=[self._directory]).sync(self._disk)
        return CleanedGroup(
            bases=(self._base,),
            size=self.size,
            offset_bytes=len(scan.offset_entries),
            time_bytes=len(scan.time_entries),
            has_txns=bool(aborted),
            max_timestamp=scan.max_timestamp,
            max_timestamp_offset=scan.max_timestamp_offset,
        )

    def _name(self, suffix: str) -> str:
        return self._path + suffix + names.CLEANED

    def _write(self, suffix: str, buffers: Sequence[Buffer], position: int) -> int:
        with closing(self._disk.open(self._name(suffix), create=True)) as file:
            if not position:
                file.truncate(0)
            return file.pwritev(buffers, position) if any(buffers) else 0

    def _producers_at_base(self) -> ProducerStates:
        """The producer state at the base, from the newest snapshot and the batches after it."""
        producers, start = ProducerStates(), 0
        for offset in reversed(self._snapshots):
            entries = read_snapshot(self._disk, self._directory, offset)
            if entries is not None:
                producers.load(entries, offset, self._now_ms, NEVER_EXPIRES)
                start = offset
                break
        limits = [*(segment.base_offset for segment in self._earlier), self._base][1:]
        for segment, limit in zip(self._earlier, limits, strict=True):
            if limit > start and self._disk.exists(segment.path + names.LOG):
                self._replay(producers, segment.path + names.LOG, start)
        return producers

    def _replay(self, producers: ProducerStates, path: str, start: int) -> bytearray:
        """Apply a file's batches from the offset `start` on to `producers`.

        Returns the transaction index entries for the aborts among them.
        """
        aborted = bytearray()
        with closing(self._disk.open(path)) as file:
            try:
                for position, header in headers(file, 0, file.size()):
                    if header.producer_id < 0 or header.base_offset < start:
                        continue
                    control = header.attributes & CONTROL_BIT
                    batch = file.pread(header.size, position) if control else b""
                    if txn := track_batch(producers, header, batch, header.base_offset):
                        aborted += txn.encode()
            except LogDamaged:
                pass  # an earlier segment is damaged on every replica, so reads stop there anyway
        return aborted

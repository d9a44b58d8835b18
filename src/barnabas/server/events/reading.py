"""`RecordReader`: reads single records of a store's log, so that a read costs what it returns.

A record is read at its place, and checked with the CRC that the index has for it. Neither the size
of its batch nor damage to the batch's other records matters then. Where that fails, the whole batch
is read, checked and unpacked.
"""

from bisect import bisect_left
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.records.batch import iter_batches
from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.server.events.decision import Place, Unpacked
from barnabas.server.log import names
from barnabas.server.log.errors import LogDamaged

if TYPE_CHECKING:
    from barnabas.ports import File
    from barnabas.server.events.partition import EventPartition

#: A larger batch, or a compressed one, is unpacked on the executor.
_INLINE_BYTES: Final = 64 * 1024
#: The least that is read on the executor, so that adjacent records share the job.
_WINDOW_BYTES: Final = 32 * 1024


class RecordReader:
    """Serves one request. It keeps the last segment's file, so call `forget` after every `await`."""

    def __init__(self, partition: EventPartition) -> None:
        self._partition, self._log = partition, partition.hosted.log
        self._executor = partition.node.executor
        self._file: File | None = None
        #: The offsets that are read from `_file`.
        self._start = self._end = 0
        self._batch: Unpacked | None = None
        #: The last bytes that were read from the tail or the disk, and their position.
        self._window, self._position = b"", 0

    def forget(self) -> None:
        """Look the file up again, because the pool may have closed it."""
        self._end = 0

    def _segment(self, offset: int) -> File | None:
        """The file with `offset`, unless the log has that in its tail, or can't be read now."""
        if not self._start <= offset < self._end:
            log, self._end = self._log, 0
            is_usable = log.offline is None and log.access.serves
            if not (is_usable and log.log_start_offset <= offset < log.tail.start_offset):
                return None
            at = log.segment_index(offset)
            self._file = log.pool.get(log.segments[at].file(names.LOG))
            self._start = log.bases[at]
            self._end = min([log.tail.start_offset, *log.bases[at + 1 : at + 2]])
        return self._file

    def cached(self, place: Place) -> bytes | None:
        """The record at `place`, if the broker's memory or the page cache has it intact."""
        shared, topic_id = self._partition.shared, self._partition.hosted.topic_id
        record = shared.records.get((topic_id, place))
        if record is None and place.size:
            at = place.position - self._position
            record = self._window[at : at + place.size] if at >= 0 else None
            if not record and (file := self._segment(place.offset)):
                record = file.pread_nowait(place.size, place.position)
            if not record or crc32c(record) != place.crc:
                return None
            shared.keep(topic_id, place, record)
        return record

    async def read(self, place: Place) -> tuple[bytes, int]:
        """The record at `place`, and its timestamp. Raises `LogDamaged`, `KafkaError` or `OSError`."""
        try:
            if not self.has_unpacked(place.offset):
                if place.size:
                    self._position, self._window = await self._window_at(place)
                    self.forget()
                    if record := self.cached(place):
                        return record, place.timestamp
                self._batch = await self._unpack(place.offset)
        finally:
            self.forget()
        if (batch := self._batch) is not None:
            at = bisect_left(batch.deltas, delta := place.offset - batch.header.base_offset)
            if batch.deltas[at : at + 1] == [delta]:
                return batch.record(at), batch.timestamp(at)
        self._partition.suspect(place.offset)
        raise LogDamaged(f"the event at offset {place.offset} is damaged or lost")

    def has_unpacked(self, offset: int) -> bool:
        """Whether `offset` is in the last batch that was unpacked."""
        header = None if self._batch is None else self._batch.header
        return header is not None and header.base_offset <= offset < header.next_offset

    async def _window_at(self, place: Place) -> tuple[int, bytes]:
        self.forget()
        if (file := self._segment(place.offset)) is None:
            found = await self._partition.read(place.offset, 1, self._log.written_offset)
            return found.position, found.data
        pread, size = self._log.pool.pin(file.path).pread, max(place.size, _WINDOW_BYTES)
        try:
            return place.position, await self._executor.run(partial(pread, size, place.position))
        finally:
            self._log.pool.unpin([file.path])

    async def _unpack(self, offset: int) -> Unpacked | None:
        partition = self._partition
        data = (await partition.read(offset, 1, self._log.written_offset)).data
        with suppress(CorruptRecord, InflateLimit):
            for _, header in iter_batches(data):
                unpack = partial(Unpacked, data, 0, header, partition.inflate_limit)
                is_slow = header.codec or header.size > _INLINE_BYTES
                return await self._executor.run(unpack) if is_slow else unpack()
        return None

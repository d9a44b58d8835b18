"""Divides one partition's fetched bytes into runs of batches, by their headers alone.

A run is what the client queues, checks and unpacks in one step. Its batches have the same leader
epoch and the same type of timestamp. Control batches are hidden, as are aborted records under
read_committed (KIP-98), but they belong to a run, because the position must move past them.
"""

from struct import Struct
from typing import Final, final

from barnabas.client.errors import ClientError
from barnabas.records.batch import (
    APPEND_TIME_BIT,
    ATTRIBUTES_OFFSET,
    CONTROL_BIT,
    HEADER_SIZE,
    LOG_OVERHEAD,
    MAGIC,
    MIN_BATCH_LENGTH,
    TRANSACTIONAL_BIT,
)
from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord
from barnabas.records.gil import let_other_threads_run
from barnabas.records.kernels.receiving import Unpacked
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.primitives import Buffer

RUN_BYTES: Final = 128 * 1024
"""The most bytes in a run of several batches. Its records should fit into the processor's cache."""
MAX_MARKER_BYTES: Final = 65_536
_read_header: Final = Struct(">qiibIhi16xq6xi").unpack_from


@final
class Run:
    """The batches from byte `start` up to `stop` of `data`. Their records are not yet checked.

    The records are wanted from the offset `first` on, which may be inside the first batch. `hidden`
    has the positions of the hidden batches, and `count` is the number of records in the others.
    """

    def __init__(
        self, name: TopicPartition, data: Buffer, start: int, first: int, leader_epoch: int
    ) -> None:
        self.name = name
        self.data = data
        self.start = self.stop = start
        self.first = self.next_offset = first
        self.leader_epoch = leader_epoch
        self.time_type = ""
        """"CreateTime" or "LogAppendTime", unless all batches are hidden."""
        self.hidden: set[int] = set()
        self.count = 0

    @property
    def size(self) -> int:
        """The fetched bytes."""
        return self.stop - self.start

    def unpack(self, limit: int) -> Unpacked:
        """Decompress up to `limit` bytes. Raises `ClientError` if the first batch is damaged."""
        try:
            return Unpacked(self.data, self.start, self.stop, self.hidden, limit)
        except CorruptRecord as error:
            raise _damaged(self.name, _read_header(self.data, self.start)[0], error) from error

    def after(self, unpacked: Unpacked) -> Run | None:
        """The batches that `unpack` has left, if any."""
        if unpacked.stop == self.stop:
            return None
        passed = unpacked.records.count - unpacked.records.find(self.first)
        return self._from(unpacked.stop, unpacked.next_offset, passed)

    def cut(self, offset: int) -> Run | None:
        """End the run with the batch that reaches `offset`. Returns the later batches, if any."""
        at, reached, count = self.start, self.first, 0
        while at < self.stop and reached < offset:
            base, length, _, _, _, _, last_delta, _, records = _read_header(self.data, at)
            count += 0 if at in self.hidden else min(records, base + last_delta + 1 - reached)
            at, reached = at + LOG_OVERHEAD + length, base + last_delta + 1
        if at == self.stop:
            return None
        rest = self._from(at, reached, count)
        self.stop, self.next_offset, self.count = at, reached, count
        return rest

    def _from(self, start: int, first: int, passed: int) -> Run:
        rest = Run(self.name, self.data, start, first, self.leader_epoch)
        rest.stop, rest.next_offset, rest.count = self.stop, self.next_offset, self.count - passed
        rest.time_type, rest.hidden = self.time_type, self.hidden
        return rest


def find_runs(
    runs: list[Run],
    name: TopicPartition,
    data: Buffer,
    position: int,
    aborted: list[tuple[int, int]],
) -> None:
    """Append the runs from the offset `position` on. A last batch that is cut off is ignored.

    `aborted` has the first offset and the producer id of each transaction to hide. At a damaged
    marker, or where no next batch can be found, it raises `ClientError`, and `runs` stays valid.
    """
    at, size = 0, len(data)
    if aborted:
        aborted = sorted(aborted, reverse=True)
    aborting: set[int] = set()
    run: Run | None = None
    while size - at >= HEADER_SIZE:
        header: tuple[int, int, int, int, int, int, int, int, int] = _read_header(data, at)
        base, length, epoch, magic, crc, attributes, last_delta, producer, count = header
        if magic != MAGIC or length < MIN_BATCH_LENGTH:
            what = f"magic {magic}" if magic != MAGIC else f"batch length {length}"
            raise _damaged(name, position, f"{what} at {at}")
        end, next_offset = at + LOG_OVERHEAD + length, base + last_delta + 1
        if end > size:
            break
        is_hidden = bool(attributes & CONTROL_BIT)
        # Control batches and batches with a negative last offset delta are never unpacked, so check
        # their CRC here. Otherwise damage that made a batch look like one would drop its records.
        is_suspect = is_hidden if next_offset > position else last_delta < 0
        if is_suspect and crc32c(data[at + ATTRIBUTES_OFFSET : end]) != crc:
            raise _damaged(name, base, "the batch does not match its CRC")
        if next_offset <= position:
            at, run = end, None
            continue
        while aborted and aborted[-1][0] < next_offset:
            aborting.add(aborted.pop()[1])
        if aborting and producer in aborting:
            if is_hidden and _is_abort(name, data, at, end):
                aborting.discard(producer)
            is_hidden = is_hidden or bool(attributes & TRANSACTIONAL_BIT)
        time_type = "LogAppendTime" if attributes & APPEND_TIME_BIT else "CreateTime"
        if (
            run is None
            or epoch != run.leader_epoch
            or end - run.start > RUN_BYTES
            or base < position
            or not (is_hidden or run.time_type in (time_type, ""))
        ):
            if run is not None:
                let_other_threads_run()
            runs.append(run := Run(name, data, at, position, epoch))
        if is_hidden:
            run.hidden.add(at)
        else:
            run.time_type = time_type
            run.count += min(count, next_offset - position)
        run.stop = at = end
        run.next_offset = position = next_offset
    if not at:
        raise _damaged(name, position, f"{size} bytes without a whole batch")


def _is_abort(name: TopicPartition, data: Buffer, start: int, stop: int) -> bool:
    """Whether a control batch is an abort marker. Its key is a version, then the type 0."""
    marker = Run(name, data, start, 0, 0)
    marker.stop = stop
    records = marker.unpack(MAX_MARKER_BYTES).records
    return bool(records.count and (records.string(0, True) or b"")[2:4] == b"\0\0")


def _damaged(name: TopicPartition, offset: int, cause: object) -> ClientError:
    return ClientError(f"{name[0]}-{name[1]}: damaged data at offset {offset}: {cause}")

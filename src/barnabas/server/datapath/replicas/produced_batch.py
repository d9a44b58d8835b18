"""`ProducedBatch`: the records that a Produce has for one partition, and the result of their
append.
"""

from typing import TYPE_CHECKING, final

from librt.strings import read_i16_be, read_i32_be, read_i64_be

from barnabas.ports import Buffer
from barnabas.records import batch as layout
from barnabas.server.datapath.log.held import Source

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.datapath.state.producer_entry import Verification
    from barnabas.server.replicas.append import Appended


@final
class ProducedBatch:
    """The bytes that a request has for one partition. Until checked, they may not be a valid batch.

    Usually `data` is the whole request, and the batch is the `size` bytes from `start` on. If the
    batch is in another buffer, `apart` is a view of it, and `data` is only a copy of its header.
    The copy is needed because compiled code reads only `bytes`.
    """

    __slots__ = (
        "apart",
        "append_time",
        "authorized",
        "base_offset",
        "data",
        "end_offset",
        "guard",
        "hosted",
        "index",
        "log_start",
        "refusal",
        "size",
        "source",
        "start",
        "verified",
    )

    def __init__(self, index: int, data: bytes, start: int, size: int) -> None:
        self.index = index
        self.data = data
        self.start = start
        self.size = size
        self.apart: memoryview | None = None
        #: The buffer that a log holds for this batch. All batches in a request share one.
        self.source: Source | None = None
        #: The partition to append to. None until it is found, and again once the batch is refused.
        self.hosted: HostedPartition | None = None
        self.refusal: Appended | None = None
        #: Three fields describe a transactional batch. `authorized` says that the client may use
        #: the request's transactional id. `verified` says that the coordinator must confirm the
        #: transaction before the append (transaction.partition.verification.enable). `guard` is the
        #: verification that was started, or None if the transaction is already open at the
        #: partition.
        self.authorized = False
        self.verified = True
        self.guard: Verification | None = None
        #: Set by the append. The acknowledgement waits until everything below `end_offset` is safe.
        self.base_offset = self.end_offset = self.log_start = -1
        #: The LogAppendTime in milliseconds, or -1 on topics with CreateTime.
        self.append_time = -1

    def view(self) -> memoryview:
        """A view of the batch's bytes, wherever they are."""
        apart = self.apart
        return (
            memoryview(self.data)[self.start : self.start + self.size] if apart is None else apart
        )

    def replace(self, batch: Buffer) -> None:
        """Replace the batch with other bytes. Only their header is copied."""
        self.apart, self.source = memoryview(batch), None
        self.data, self.start, self.size = bytes(batch[: layout.HEADER_SIZE]), 0, len(batch)

    def bring_together(self) -> None:
        """If the batch is in a separate buffer (`apart`), copy all of it into `data`."""
        if self.apart is not None:
            self.data, self.start, self.apart = self.apart.tobytes(), 0, None

    @property
    def transactional(self) -> bool:
        """Whether the bytes begin with a batch header that has the transactional flag."""
        return (
            self.size >= layout.HEADER_SIZE
            and self.data[self.start + layout.ATTRIBUTES_OFFSET + 1] & layout.TRANSACTIONAL_BIT != 0
            and self.data[self.start + layout.MAGIC_OFFSET] == layout.MAGIC
        )

    @property
    def first_timestamp(self) -> int:
        """The timestamp of the first record of a batch that has been appended."""
        created = int(read_i64_be(self.data, self.start + layout.BASE_TIMESTAMP_OFFSET))
        return created if self.append_time < 0 else self.append_time

    @property
    def producer_id(self) -> int:
        """The producer id. This and the next two properties require a complete header."""
        return int(read_i64_be(self.data, self.start + layout.PRODUCER_ID_OFFSET))

    @property
    def producer_epoch(self) -> int:
        """The epoch of the producer."""
        return int(read_i16_be(self.data, self.start + layout.PRODUCER_EPOCH_OFFSET))

    @property
    def base_sequence(self) -> int:
        """The sequence of the first record."""
        return int(read_i32_be(self.data, self.start + layout.BASE_SEQUENCE_OFFSET))

"""`ProducedBatch`: what a Produce has for one partition, and what becomes of it."""

from __future__ import annotations

from typing import TYPE_CHECKING, final

from librt.strings import read_i16_be, read_i32_be, read_i64_be

from barnabas.ports import Buffer
from barnabas.records import batch as layout

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.datapath.state.producer_entry import Verification
    from barnabas.server.replicas.append import Appended


@final
class ProducedBatch:
    """The bytes that a request has for one partition. They need not be a batch until they are checked.

    They lie in `data` from `start` on, which is usually the whole request. If they are `apart`, `data`
    has only a copy of their header, because compiled code reads nothing but `bytes`.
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
        "start",
        "verified",
    )

    def __init__(self, index: int, data: bytes, start: int, size: int) -> None:
        self.index = index
        self.data = data
        self.start = start
        self.size = size
        self.apart: memoryview | None = None
        #: None until the partition is found, and once the batch is refused.
        self.hosted: HostedPartition | None = None
        self.refusal: Appended | None = None
        #: Of a transactional batch: the request may use its transactional id; a guard is needed
        #: (transaction.partition.verification.enable); and what the verification began with, which is
        #: None when the transaction is open at the partition already.
        self.authorized = False
        self.verified = True
        self.guard: Verification | None = None
        #: Set by the append. The acknowledgement waits until everything below `end_offset` is safe.
        self.base_offset = self.end_offset = self.log_start = -1
        #: Milliseconds, or -1 on topics with CreateTime.
        self.append_time = -1

    def view(self) -> memoryview:
        """The bytes."""
        apart = self.apart
        return (
            memoryview(self.data)[self.start : self.start + self.size] if apart is None else apart
        )

    def replace(self, batch: Buffer) -> None:
        """Go on with other bytes, which are not copied."""
        self.apart = memoryview(batch)
        self.data, self.start, self.size = bytes(batch[: layout.HEADER_SIZE]), 0, len(batch)

    def bring_together(self) -> None:
        """Copy bytes that are apart into `data`."""
        if self.apart is not None:
            self.data, self.start, self.apart = self.apart.tobytes(), 0, None

    @property
    def transactional(self) -> bool:
        """Whether the bytes begin with a header, and that says so."""
        return (
            self.size >= layout.HEADER_SIZE
            and self.data[self.start + layout.ATTRIBUTES_OFFSET + 1] & layout.TRANSACTIONAL_BIT != 0
            and self.data[self.start + layout.MAGIC_OFFSET] == layout.MAGIC
        )

    @property
    def producer_id(self) -> int:
        """From the header, like the two properties below. The caller knows that there is one."""
        return int(read_i64_be(self.data, self.start + layout.PRODUCER_ID_OFFSET))

    @property
    def producer_epoch(self) -> int:
        """The epoch of the producer."""
        return int(read_i16_be(self.data, self.start + layout.PRODUCER_EPOCH_OFFSET))

    @property
    def base_sequence(self) -> int:
        """The sequence of the first record."""
        return int(read_i32_be(self.data, self.start + layout.BASE_SEQUENCE_OFFSET))

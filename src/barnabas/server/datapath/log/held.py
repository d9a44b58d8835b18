"""How batches are held in memory, between their request and the disk or a reader.

A received byte is usually copied once, into the `bytes` of its request. A `HeldBatch` only says
where a batch is in that request, unless it had to be changed, as for LogAppendTime. Whenever the
batch is written or sent, it becomes two buffers, which the kernel gathers. Its *front* is encoded
anew, and has the offset, length, leader epoch, magic and CRC. Its *rest* is the part that the CRC
covers, as a view of the request. The buffers are not kept, because for a small batch they take more
memory than its records, and the garbage collector would scan them.

For a batch of up to `COPIED_BYTES`, those buffers would cost more than a copy. It is encoded once,
and copied into each write.

Any other batch keeps its whole request alive. So a limit on the memory of batches must count the requests
behind them (`held_bytes`), and not their own sizes.
"""

from typing import Any, Final, final

from librt.strings import BytesWriter, write_i32_be, write_i64_be

from barnabas.ports import Buffer
from barnabas.records import batch as layout
from barnabas.records.compiler_hints import mypyc_attr

FRONT_BYTES: Final = layout.ATTRIBUTES_OFFSET
COPIED_BYTES: Final = 512
BATCH_COST: Final = 176
SOURCE_COST: Final = 448
"""Python's memory for a `HeldBatch`, and for a `Source` apart from its content."""


@final
@mypyc_attr(acyclic=True)
class Source:
    """A buffer with batches: a request, a leader's response, or a batch that this node has built."""

    __slots__ = ("counted_in", "data", "view")

    def __init__(self, data: Buffer) -> None:
        self.view = memoryview(data)
        #: The same data if it is a `bytes` object, from which compiled code copies faster.
        self.data = data if isinstance(data, bytes) else None
        #: The last count that has included it (`held_bytes`).
        self.counted_in: object = None


@final
@mypyc_attr(acyclic=True)
class HeldBatch:
    """An appended batch, which is the `size` bytes from `start` on in `source`. It never changes."""

    __slots__ = (
        "base_offset",
        "copy",
        "crc",
        "end_offset",
        "leader_epoch",
        "position",
        "size",
        "source",
        "start",
    )

    def __init__(
        self,
        source: Source,
        start: int,
        size: int,
        crc: int,
        base_offset: int,
        end_offset: int,
        leader_epoch: int,
        position: int,
    ) -> None:
        self.source: Source | None = source
        self.start = start
        self.size = size
        self.crc = crc
        self.base_offset = base_offset
        self.end_offset = end_offset
        self.leader_epoch = leader_epoch
        #: Where it begins in its segment.
        self.position = position
        #: The whole batch, if it is small. It then has no `source`.
        self.copy = b""
        data = source.data
        if size <= COPIED_BYTES and data is not None:
            out = BytesWriter()
            _write_front(out, self)
            out.write(data[start + FRONT_BYTES : start + size])
            self.source, self.copy = None, out.getvalue()


def _write_front(out: BytesWriter, batch: HeldBatch) -> None:
    write_i64_be(out, batch.base_offset)
    write_i32_be(out, batch.size - layout.LOG_OVERHEAD)
    write_i32_be(out, batch.leader_epoch)
    out.append(layout.MAGIC)
    write_i32_be(out, batch.crc)


def gather(out: BytesWriter, buffers: list[Any], batches: list[HeldBatch]) -> None:
    """Append the batches to output that consists of `buffers`, followed by `out`.

    A small batch is copied into `out`. A large one is not copied, except for its first bytes: the
    content of `out` becomes one buffer, and a view of the rest of the batch becomes the next.
    """
    for batch in batches:
        source = batch.source
        if source is None:
            out.write(batch.copy)
            continue
        _write_front(out, batch)
        buffers.append(out.getvalue())
        out.truncate(0)
        buffers.append(source.view[batch.start + FRONT_BYTES : batch.start + batch.size])


def buffers_of(batches: list[HeldBatch]) -> list[Buffer]:
    """The bytes of the batches, as a segment has them."""
    buffers: list[Buffer] = []
    gather(out := BytesWriter(), buffers, batches)
    if len(out):
        buffers.append(out.getvalue())
    return buffers


def prefetch(batches: list[HeldBatch]) -> None:
    """Bring batches that have waited for their segment back into the processor's cache.

    In loops this short the processor waits for many objects at once. `gather` would wait for each in
    turn while it holds the GIL, which takes a twentieth of a node's time with small batches.
    """
    # The condition always holds. It reads the far end of the object, which is another cache line.
    sources = [batch.source for batch in batches if batch.position >= 0]
    for view in [source.view for source in sources if source is not None]:
        len(view)
    for copy in [batch.copy for batch in batches]:
        len(copy)


def cut_off(out: BytesWriter, buffers: list[Any], nbytes: int) -> None:
    """Remove the last `nbytes` that `gather` has added."""
    nbytes -= len(out)
    out.truncate(max(0, -nbytes))
    while nbytes > 0:
        last: Any = buffers.pop()
        nbytes -= len(last)
        if nbytes < 0:
            buffers.append(last[:-nbytes])


def held_bytes(batches: list[HeldBatch], count: object) -> int:
    """The memory that the batches keep alive.

    `count` is any object that identifies a sum of such results. Each source is added to it once, unless
    another sum has included that source in between.
    """
    total = BATCH_COST * len(batches)
    for batch in batches:
        source = batch.source
        if source is None:
            total += batch.size
        elif source.counted_in is not count:
            source.counted_in = count
            whole: Any = source.view.obj
            total += SOURCE_COST + len(whole)
    return total

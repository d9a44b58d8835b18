"""Splits a stream of bytes into size-prefixed frames, for clients.

Small frames are passed to `feed`. For a large frame, `space` and `filled` let the socket read the
remaining bytes directly into the frame's buffer, which saves a copy.

The server has its own framing, because its limits depend on who is connected.
"""

from collections.abc import Callable
from io import BytesIO
from typing import Final

from barnabas.wire.errors import ProtocolError
from barnabas.wire.primitives import Buffer
from barnabas.wire.spares import Spares

LARGE_BYTES: Final = 64 * 1024
"""Once this much of an incomplete frame has arrived, the rest is read directly into its buffer."""
MIN_GROWTH_BYTES: Final = 1 << 20
"""The least size to which the buffer of a large frame grows when it is full.

The new size is the largest of this constant, twice the bytes received so far, and twice the
previous large frame. It never exceeds the frame's own size.
"""
TRUSTED_BYTES: Final = 16 << 20
"""The most that `BytesFrameReader` allocates for a frame before its bytes arrive."""


class FrameReader:
    """Collects received bytes into complete frames.

    `max_size` is the largest allowed frame in bytes, not counting its four-byte size. Memory grows
    with the bytes that have arrived, not with the announced size (see `MIN_GROWTH_BYTES`). `resize` works
    like `ports.Machine.resize`.
    """

    __slots__ = ("_free", "_last", "_max_size", "_resize", "_rest", "spares")

    def __init__(
        self, max_size: int, resize: Callable[[bytearray, int], object] | None = None
    ) -> None:
        self._max_size = max_size
        self._resize = resize
        self._rest = bytearray()
        self._free = 0
        """How many bytes at the end of `_rest` are allocated but not yet filled."""
        self._last = 0
        """The size of the previous large frame."""
        self.spares: Spares | None = None
        """The pool of buffers for large frames."""

    @property
    def pending(self) -> int:
        """How many bytes of an incomplete frame have arrived."""
        return len(self._rest) - self._free

    @property
    def missing(self) -> int:
        """How many bytes of a large frame have yet to arrive, or 0 if no large frame is pending.

        Raises `ProtocolError` as `feed` does.
        """
        have = self.pending
        return 0 if have < LARGE_BYTES else 4 + self._size(self._rest, 0) - have

    def space(self) -> memoryview | None:
        """A buffer to read the next bytes into, which saves a copy. Call `filled` afterwards.

        None if there is no large frame: pass the bytes to `feed` instead.
        """
        rest, have = self._rest, len(self._rest) - self._free
        if self._resize is None or have < LARGE_BYTES:
            return None
        if not self._free:
            size = min(4 + self._size(rest, 0), max(2 * have, 2 * self._last, MIN_GROWTH_BYTES))
            spare = None if self.spares is None or have >= MIN_GROWTH_BYTES else self.spares.take()
            if spare is not None:
                spare[:have] = rest
                self._rest = rest = spare
            self._resize(rest, size)
            self._free = size - have
        return memoryview(rest)[have:]

    def filled(self, nbytes: int) -> list[memoryview]:
        """Record that `nbytes` were read into `space`. Returns the frame if it is complete."""
        self._free -= nbytes
        whole = self._rest
        if self._free or len(whole) < 4 + self._size(whole, 0):
            return []
        self._rest, self._last = bytearray(), len(whole)
        if self.spares is not None:
            self.spares.lent(whole)
        return [memoryview(whole).toreadonly()[4:]]

    def feed(self, data: Buffer) -> list[memoryview]:
        """Add received bytes, and return the frames that are now complete, without their sizes.

        The frames are read-only views that stay valid for as long as they are referenced.

        Raises `ProtocolError` for a size that is negative or above `max_size`, after which the
        stream is unusable. If complete frames precede the bad size, they are returned first, and
        the next call raises.
        """
        self._rest += data
        if len(self._rest) < 4 or len(self._rest) < 4 + self._size(self._rest, 0):
            return []
        whole = self._rest  # not copied, because a response can be megabytes long
        view = memoryview(whole).toreadonly()
        frames = []
        pos = 0
        while len(whole) - pos >= 4:
            try:
                end = pos + 4 + self._size(whole, pos)
            except ProtocolError:
                break
            if end > len(whole):
                break
            frames.append(view[pos + 4 : end])
            pos = end
        self._rest = whole[pos:]
        return frames

    def _size(self, buf: Buffer, pos: int) -> int:
        size = int.from_bytes(buf[pos : pos + 4], "big", signed=True)
        if not 0 <= size <= self._max_size:
            raise ProtocolError(
                f"frame of {size} bytes, where at most {self._max_size} are allowed"
            )
        return size


class BytesFrameReader(FrameReader):
    """A `FrameReader` whose frames are each the view of a whole `bytes`, which compiled code reads.

    It copies every byte exactly once. `space` always returns None.
    """

    __slots__ = ("_frame", "_lacking")

    def __init__(self, max_size: int) -> None:
        super().__init__(max_size)
        self._frame = BytesIO()
        self._lacking = 0

    @property
    def pending(self) -> int:
        """How many bytes of an incomplete frame have arrived."""
        return 4 + self._frame.tell() if self._lacking else len(self._rest)

    @property
    def missing(self) -> int:
        """How many bytes of a large frame have yet to arrive, or 0 if no large frame is pending."""
        return self._lacking if self._lacking and self.pending >= LARGE_BYTES else 0

    def feed(self, data: Buffer) -> list[memoryview]:
        """Like `FrameReader.feed`, but a bad size raises at once."""
        left, frames = memoryview(data), []
        while left:
            if not self._lacking:
                wanted = 4 - len(self._rest)
                self._rest += left[:wanted]
                left = left[wanted:]
                if len(self._rest) < 4:
                    break
                self._lacking = self._size(self._rest, 0)
                self._rest.clear()
                self._frame = BytesIO(bytes(min(self._lacking, TRUSTED_BYTES)))
            taken = self._frame.write(left[: self._lacking])
            left = left[taken:]
            self._lacking -= taken
            if not self._lacking:
                frames.append(memoryview(self._frame.getvalue()))
                self._frame.close()
        return frames

"""`PartialFrame`: the buffer for a request that has not fully arrived."""

from io import BytesIO
from struct import Struct
from typing import TYPE_CHECKING, Final

from barnabas.ports import Buffer
from barnabas.server.requests.limits import (
    FRAME_FIRST_BYTES,
    LONG_TRANSFER_BYTES,
    READ_BYTES,
)
from barnabas.wire.errors import ProtocolError

if TYPE_CHECKING:
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.network.memory_budget import MemoryBudget
    from barnabas.server.network.transfers import Progress

_HEAD_BYTES: Final = 6
_SIZE: Final = Struct(">i")
NO_MEMORY: Final = "the node is out of memory for a request buffer of %d bytes"


class PartialFrame:
    """A frame (a request with its size in front) of which only the first bytes have arrived.

    The buffer doubles as bytes arrive, within the node's memory budget. So a large declared size
    alone costs nothing. The frame is `starved` while its buffer is full and the budget allows no
    more, and its connection is then paused. It is a `memory_budget.FrameReader`.

    The buffer is a `BytesIO`, which hands over its content as `bytes` without a copy. It does not do
    that while the event loop holds a view of it, so the socket is read into the listener's buffer.
    """

    __slots__ = (
        "_connection",
        "_data",
        "capacity",
        "expected",
        "filled",
        "head",
        "memory",
        "progress",
        "size",
        "starved",
    )

    def __init__(
        self, connection: Connection, memory: MemoryBudget, start: Buffer, trusted: int
    ) -> None:
        """Begin with the bytes of `start`.

        `trusted` is how many bytes of the declared size may be allocated before they have arrived.
        """
        self._connection = connection
        #: The budget in which the buffer counts.
        self.memory = memory
        self.filled, have = 0, len(start)
        #: The first bytes, up to the API key.
        self.head = b""
        #: The size that the frame declares, without the size prefix. -1 until that has arrived.
        self.size = -1
        self.starved = False
        #: The bytes that must arrive before the connection is read again (`Transport.expect`).
        self.expected = 1
        #: How the frame has moved, once a sweep has seen it.
        self.progress: Progress | None = None
        capacity = 4 + FRAME_FIRST_BYTES
        if have >= 4:
            (self.size,) = _SIZE.unpack_from(start)
            capacity = 4 + min(self.size, max(trusted, 2 * have))
        if capacity > 4 + FRAME_FIRST_BYTES and not memory.may_grow(self, capacity):
            capacity = max(have, FRAME_FIRST_BYTES)
        self.capacity = 0
        self._grow(capacity)
        try:
            self._data = BytesIO(bytes(capacity))
        except MemoryError:
            # Release the memory here, because the connection has no reference to this frame yet.
            self.release()
            raise ProtocolError(NO_MEMORY % self.capacity) from None
        self.add(start)
        self.starved = have == capacity

    def add(self, data: Buffer) -> None:
        """Append received bytes. Raises `ProtocolError` if there is no memory for them."""
        if self.filled < _HEAD_BYTES:
            self.head += data[: _HEAD_BYTES - self.filled]
            if len(self.head) >= 4:
                (self.size,) = _SIZE.unpack_from(self.head)
        try:
            self.filled += self._data.write(data)
        except MemoryError:
            raise ProtocolError(NO_MEMORY % self.capacity) from None

    def content(self) -> bytes:
        """The bytes that have arrived."""
        self._data.truncate()
        return self._data.getvalue()

    def space(self) -> int:
        """The most bytes that the next read may bring."""
        if self.filled == self.capacity:
            self._grow(self.wanted)  # starved, but the event loop delivers data anyway
        return min(self.capacity - self.filled, READ_BYTES)

    def extend(self) -> None:
        """Grow the full buffer, or become `starved` if the memory budget does not allow that."""
        if self.capacity + self.wanted > LONG_TRANSFER_BYTES:
            self.set_aside()
        if self.memory.may_grow(self, self.wanted):
            self._grow(self.wanted)
        else:
            self.starved = True

    @property
    def wanted(self) -> int:
        """The number of bytes by which the buffer should grow next."""
        return 4 + min(self.size, 2 * self.filled) - self.capacity

    @property
    def lacking(self) -> int:
        """Bytes that have not arrived."""
        return 4 + self.size - self.filled

    @property
    def prompt_size(self) -> int:
        """The frame's whole size, or 0 if it would have to queue behind an earlier request."""
        pending = self._connection.pending
        return 0 if self._connection.backlog or (pending and pending[-1].exclusive) else self.size

    def granted(self) -> None:
        """Grow the buffer and resume reading, because the budget has granted the memory."""
        self.starved = False
        if self.filled == self.capacity:
            self._grow(self.wanted)
        self._connection.update_reading()

    def rest(self) -> None:
        """Stop waiting for memory while the connection is muted, so that other frames can get it."""
        self.memory.give_up(self)

    def go_on(self) -> None:
        """Request memory again if the frame is starved, after the connection was unmuted."""
        if self.starved and self.memory.may_grow(self, self.wanted):
            self.granted()

    def set_aside(self) -> None:
        """Count the frame in the budget for long transfers, if that takes it."""
        long = self.memory.long_for_frame()
        if long is not None:
            self.release()
            self.memory = long
            long.used += self.capacity
            self.go_on()

    def release(self) -> None:
        """Return the frame's memory to the budget, because the frame is complete or abandoned."""
        self.memory.used -= self.capacity
        self.memory.give_up(self)

    def _grow(self, more: int) -> None:
        """Reserve `more` bytes. The buffer itself grows as they arrive."""
        self.capacity += more
        self.memory.used += more

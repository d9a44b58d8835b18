"""`PartialFrame`: the buffer for a request that has not fully arrived."""

from __future__ import annotations

import logging
from struct import Struct
from typing import TYPE_CHECKING, Final

from barnabas.ports import Buffer
from barnabas.server.requests.limits import (
    FRAME_FIRST_BYTES,
    FRAME_LEAST_TICK_BYTES,
    FRAME_PATIENCE_TICKS,
    READ_BYTES,
)
from barnabas.wire.errors import ProtocolError

if TYPE_CHECKING:
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.network.memory_budget import MemoryBudget

log = logging.getLogger("barnabas.server")

_SIZE: Final = Struct(">i")
NO_MEMORY: Final = "the node is out of memory for a request buffer of %d bytes"


class PartialFrame:
    """A frame (a request with its size in front) of which only the first bytes have arrived.

    The buffer doubles as bytes arrive, within the node's memory budget. So a large declared size
    alone costs nothing. The frame is `starved` while its buffer is full and the budget allows no
    more, and its connection is then paused. It is a `memory_budget.FrameReader`.
    """

    __slots__ = (
        "_capacity",
        "_connection",
        "_mark_filled",
        "_mark_tick",
        "_memory",
        "data",
        "expected",
        "filled",
        "starved",
    )

    def __init__(
        self, connection: Connection, memory: MemoryBudget, start: Buffer, trusted: int, tick: int
    ) -> None:
        """Begin with the bytes of `start`.

        `trusted` is how many bytes of the declared size may be allocated before they have arrived.
        """
        self._connection = connection
        self._memory = memory
        self.data = bytearray()
        self.filled = have = len(start)
        self.starved = False
        #: The bytes that must arrive before the connection is read again (`Transport.expect`).
        self.expected = 1
        # The time from which `crawls` measures the frame's progress, and the bytes that had arrived
        # by then. Time is counted in ticks, which are the listener's periodic checks.
        self._mark_tick, self._mark_filled = tick, have
        capacity = 4 + FRAME_FIRST_BYTES
        if have >= 4:
            (size,) = _SIZE.unpack_from(start)
            capacity = 4 + min(size, max(trusted, 2 * have))
        if capacity > 4 + FRAME_FIRST_BYTES and not memory.may_grow(self, capacity):
            capacity = max(have, FRAME_FIRST_BYTES)
        self._capacity = 0
        self._grow(capacity)
        try:
            self._resize()
        except MemoryError:
            # Release the memory here, because the connection has no reference to this frame yet.
            self.release()
            raise ProtocolError(NO_MEMORY % self._capacity) from None
        memoryview(self.data)[:have] = start
        self.starved = have == capacity

    @property
    def size(self) -> int:
        """The size that the frame declares, without the size prefix. -1 until that has arrived."""
        return int(_SIZE.unpack_from(self.data)[0]) if self.filled >= 4 else -1

    def space(self) -> memoryview:
        """The part of the buffer that the next read should fill."""
        if self.filled == self._capacity:
            self._grow(self.wanted)  # starved, but the event loop delivers data anyway
        if self._capacity > len(self.data):
            try:
                self._resize()
            except MemoryError:
                # Log the reason here, because uvloop closes the connection without logging one.
                peer = self._connection.peer[:2]
                log.error("closing connection from %s:%s: %s", *peer, NO_MEMORY % self._capacity)
                raise
        return memoryview(self.data)[self.filled : self.filled + READ_BYTES]

    def extend(self) -> None:
        """Grow the full buffer, or become `starved` if the memory budget does not allow that."""
        if self._memory.may_grow(self, self.wanted):
            self._grow(self.wanted)
        else:
            self.starved = True

    @property
    def wanted(self) -> int:
        """The number of bytes by which the buffer should grow next."""
        return 4 + min(self.size, 2 * self.filled) - self._capacity

    @property
    def lacking(self) -> int:
        """Bytes that have not arrived."""
        return 4 + self.size - self.filled

    def granted(self) -> None:
        """Grow the buffer and resume reading, because the budget has granted the memory."""
        self.starved = False
        self._mark_tick, self._mark_filled = self._connection.tick, self.filled
        if self.filled == self._capacity:
            self._grow(self.wanted)
        self._connection.update_reading()

    def rest(self) -> None:
        """Stop waiting for memory while the connection is muted, so that other frames can get it."""
        self._memory.give_up(self)

    def go_on(self) -> None:
        """Request memory again if the frame is starved, after the connection was unmuted."""
        if self.starved and self._memory.may_grow(self, self.wanted):
            self.granted()

    def crawls(self, tick: int) -> bool:
        """Whether the frame is arriving too slowly to keep memory that others need."""
        ticks = tick - self._mark_tick
        arrived = self.filled - self._mark_filled
        return ticks >= FRAME_PATIENCE_TICKS and arrived < ticks * FRAME_LEAST_TICK_BYTES

    def release(self) -> None:
        """Return the frame's memory to the budget, because the frame is complete or abandoned."""
        self._memory.used -= self._capacity
        self._memory.give_up(self)

    def _grow(self, more: int) -> None:
        """Reserve `more` bytes. The resize waits for the next read, as the buffer is still in use."""
        self._capacity += more
        self._memory.used += more

    def _resize(self) -> None:
        try:
            self._memory.resize(self.data, self._capacity)
        except BufferError:  # the event loop still holds a view of the buffer
            data = bytearray()
            self._memory.resize(data, self._capacity)
            memoryview(data)[: self.filled] = memoryview(self.data)[: self.filled]
            self.data = data

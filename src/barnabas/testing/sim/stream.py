"""One end of a simulated TCP connection: an asyncio transport, and the kernel's socket below it.

Bytes pass through three stages:

    write ─► `_out` ─► the wire (`network.Pipe`) ─► the peer's `inbox` ─► the peer's protocol

`_out` is the process's write buffer. Bytes leave it only while `unread`, the count of bytes on the
wire or in the peer's `inbox`, is below the window. A peer that stops reading therefore fills
`_out`, and the writer's protocol gets `pause_writing`.

| state       | field          | entered by                 | meaning                            |
|-------------|----------------|----------------------------|------------------------------------|
| open        |                | connecting                 | reads and writes                   |
| half-closed | `_half_closed` | `write_eof`                | flushes and sends FIN; still reads |
| closing     | `_closing`     | `close`                    | flushes `_out`; no longer reads    |
| lost        | `_lost`        | the flush ending, `abort`, | closed for good                    |
|             |                | an error, the host's crash |                                    |

The wire sets `eof` when a FIN arrives, and `reset` when a RESET does. A reading protocol learns of
either only after it has read the `inbox`. A write notices a reset straight away.

An end that closes with bytes in its `inbox` sends RESET instead of FIN, as Linux does. The
protocol's `connection_lost` is called once, unless its host has crashed.

Calls to the protocol and the flushing of `_out` are the work of the process. They run in the host's
context, so they wait while the host is paused. The `inbox` still fills meanwhile.
"""

import contextvars
import errno
import os
from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from barnabas.ports import Buffer, Span, StreamProtocol
from barnabas.testing.sim.loop import SimLoop

HIGH_WATER = 65_536
"""`pause_writing` is called when more bytes than this wait for the kernel. It is asyncio's default.
"""
LOW_WATER = HIGH_WATER // 4
READ_SIZE_HINT = 65_536

DATA, FIN, RESET = range(3)


class Wire(Protocol):
    """Carries segments to the other end of the connection. `network.Pipe` implements it."""

    def send(self, kind: int, data: bytes) -> None:
        """Queue a segment behind all earlier ones. `kind` is DATA, FIN or RESET."""

    def clear(self) -> None:
        """Drop the segments that have not arrived."""

    def segment_size(self) -> int:
        """Draw the size of the next segment."""

    def read_size(self) -> int:
        """Draw the most bytes that the next read returns."""

    def window(self) -> int:
        """The most bytes that may have been sent and not yet read by the peer."""


class StreamEnd:
    """One end of a connection, which implements `ports.Transport`. The module describes its states.

    As in uvloop, `write` immediately gives the kernel what fits, and keeps the rest by reference.
    If the caller changes a buffer before it has been sent, the peer receives the changed bytes.
    """

    __slots__ = (
        "_closing",
        "_context",
        "_delivering",
        "_eof_seen",
        "_expected",
        "_fin_sent",
        "_half_closed",
        "_local",
        "_loop",
        "_lost",
        "_out",
        "_out_size",
        "_peer",
        "_protocol",
        "_pumping",
        "_reading_paused",
        "_writing_paused",
        "eof",
        "inbox",
        "inbox_size",
        "on_lost",
        "other",
        "reset",
        "unread",
        "wire",
    )

    def __init__(
        self,
        loop: SimLoop,
        context: contextvars.Context,
        local: tuple[str, int],
        peer: tuple[str, int],
    ) -> None:
        self._loop = loop
        self._context = context
        self._local = local
        self._peer = peer
        self._protocol: StreamProtocol | None = None
        self._out: deque[memoryview] = deque()
        self._out_size = 0
        self._pumping = self._delivering = False
        self._reading_paused = self._writing_paused = False
        self._closing = self._lost = False
        self._expected = 1
        self._half_closed = self._fin_sent = self._eof_seen = False
        self.inbox: deque[bytes] = deque()
        self.inbox_size = 0
        self.eof = self.reset = False
        self.unread = 0
        """The bytes that this end has sent and the peer's process has not read yet."""
        self.wire: Wire
        self.other: StreamEnd
        self.on_lost: Callable[[StreamEnd], None]

    # -- ports.Transport --------------------------------------------------------------------

    @property
    def peer(self) -> tuple[str, int]:
        """Address of the other side."""
        return self._peer

    @property
    def local(self) -> tuple[str, int]:
        """Address of this side."""
        return self._local

    def write(self, data: Buffer) -> None:
        """Queue bytes; ignored after `close`."""
        self.writelines((data,))

    def write_views(self, buffers: Sequence[Buffer]) -> None:
        """See `ports.Transport.write_views`."""
        self.writelines([b"".join(buffers)])

    def writelines(self, buffers: Sequence[Buffer]) -> None:
        """Queue several buffers as one."""
        if self._closing or self._lost or self._half_closed:
            return
        for data in buffers:
            view = memoryview(data).cast("B")
            if len(view):
                self._out.append(view)
                self._out_size += len(view)
        if not self.reset:
            self._send_what_fits()
        if self._out or self.reset:
            self._schedule_pump()
        if self._out_size > HIGH_WATER and not self._writing_paused and self._protocol is not None:
            self._writing_paused = True
            self._protocol.pause_writing()

    def sendfile(self, span: Span) -> None:
        """Queue bytes of a file."""
        self.write(span.read(0))

    def write_eof(self) -> None:
        """Flush, and then close only the sending direction. This imitates clients that half-close."""
        self._half_closed = True
        self._schedule_pump()

    def pause_reading(self) -> None:
        """Stop delivering received bytes. Reading then notices no reset or end of stream either."""
        self._reading_paused = True

    def resume_reading(self) -> None:
        """Deliver received bytes again."""
        self._reading_paused = False
        self.wake()

    def close(self) -> None:
        """Flush what is queued, then close."""
        if not self._closing and not self._lost:
            self._closing = True
            self._schedule_pump()

    def abort(self) -> None:
        """Close now, dropping what is queued."""
        if self._lost:
            return
        self._closing = True
        self._drop_queue()
        self._say_goodbye()
        self.lose(None)

    def abort_with_reset(self) -> None:
        """Like `abort`, and also drop the segments that have not arrived."""
        if not self._lost:
            self._closing = True
            self.wire.clear()
            self.wire.send(RESET, b"")
            self.lose(None)

    def get_write_buffer_size(self) -> int:
        """Bytes queued and not yet taken by the kernel."""
        return self._out_size

    def expect(self, n: int) -> None:
        """Deliver nothing until `n` bytes have arrived, the window is full or the stream has ended."""
        self._expected = n
        self.wake()

    def unacknowledged(self) -> int:
        """The same as `get_write_buffer_size`: sent bytes count as acknowledged."""
        return self._out_size

    # -- process side -----------------------------------------------------------------------

    def attach(self, protocol: StreamProtocol) -> None:
        """Attach the connection's protocol. Call this in the host's context."""
        self._protocol = protocol
        protocol.connection_made(self)
        self.wake()

    def wake(self) -> None:
        """Schedule the delivery of any bytes, end of stream or reset that has arrived."""
        if self._delivering or self._lost or self._protocol is None:
            return
        self._delivering = True
        self._loop.call_soon(self._deliver, context=self._context)

    def window_opened(self, nbytes: int) -> None:
        """Note that the peer's process has read `nbytes`, so that more can be sent."""
        self.unread -= nbytes
        if self._out or self._closing:
            self._schedule_pump()

    def _schedule_pump(self) -> None:
        if not self._pumping and not self._lost:
            self._pumping = True
            self._loop.call_soon(self._pump, context=self._context)

    def _pump(self) -> None:
        self._pumping = False
        if self._lost:
            return
        if self.reset:  # a write notices a reset even while reading is paused
            self._break()
            return
        self._send_what_fits()
        if self._writing_paused and self._out_size <= LOW_WATER:
            self._writing_paused = False
            self._guarded(self._resume_writing)
        if not self._out and not self._lost:
            if self._closing:
                self._say_goodbye()
                self.lose(None)
            elif self._half_closed and not self._fin_sent:
                self._fin_sent = True
                self.wire.send(FIN, b"")

    def _send_what_fits(self) -> None:
        while self._out and (space := self.wire.window() - self.unread) > 0:
            self._send_some(min(space, self.wire.segment_size()))

    def _send_some(self, size: int) -> None:
        parts: list[bytes] = []
        while size > 0 and self._out:
            head = self._out[0]
            part = head[:size]
            parts.append(bytes(part))
            if len(part) == len(head):
                self._out.popleft()
            else:
                self._out[0] = head[size:]
            size -= len(part)
        data = b"".join(parts)
        self._out_size -= len(data)
        self.unread += len(data)
        self.wire.send(DATA, data)

    def _resume_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.resume_writing()

    def _deliver(self) -> None:
        self._delivering = False
        if self._lost or self._closing or self._reading_paused or self._protocol is None:
            return
        ended = self.eof or self.reset
        if self.inbox and (
            ended or self.inbox_size >= min(self._expected, self.other.wire.window())
        ):
            self._guarded(self._hand_over)
            if self.inbox or self.eof or self.reset:
                self.wake()
        elif self.inbox:
            return
        elif self.reset:
            self._break()
        elif self.eof and not self._eof_seen:
            self._eof_seen = True
            self._guarded(self._end)

    def _end(self) -> None:
        assert self._protocol is not None
        if not self._protocol.eof_received():
            self.close()

    def _hand_over(self) -> None:
        assert self._protocol is not None
        buffer = self._protocol.get_buffer(READ_SIZE_HINT)
        space = min(len(buffer), self.wire.read_size())
        if space <= 0:
            raise RuntimeError("get_buffer() returned an empty buffer")
        taken = 0
        while self.inbox and taken < space:
            head = self.inbox[0]
            part = head[: space - taken]
            buffer[taken : taken + len(part)] = part
            taken += len(part)
            if len(part) == len(head):
                self.inbox.popleft()
            else:
                self.inbox[0] = head[len(part) :]
        self.inbox_size -= taken
        self.other.window_opened(taken)
        self._protocol.buffer_updated(taken)

    def _guarded(self, call: Callable[[], None]) -> None:
        """Call into the protocol.

        If it raises, report the error and drop the connection, as asyncio does.
        """
        try:
            call()
        except Exception as error:
            self._loop.call_exception_handler({"message": "protocol failed", "exception": error})
            self._drop_queue()
            self.wire.send(RESET, b"")
            self.lose(error)

    def _break(self) -> None:
        self._drop_queue()
        self.lose(ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET)))

    # -- closing ----------------------------------------------------------------------------

    def lose(self, error: BaseException | None) -> None:
        """Close this end, and call the protocol's `connection_lost` with `error`, only once."""
        if self._lost:
            return
        self._lost = True
        self._drop_queue()
        self.inbox.clear()
        self.on_lost(self)
        if self._protocol is not None:
            self._loop.call_soon(self._protocol.connection_lost, error, context=self._context)

    def is_lost(self) -> bool:
        """Whether this end is closed. Data that arrives for a closed end gets a reset."""
        return self._lost

    def vanish(self, *, silently: bool) -> None:
        """Close this end because its process has died. The peer is notified unless `silently`."""
        if self._lost:
            return
        self._lost = True
        self._out.clear()
        self._out_size = 0
        self.on_lost(self)
        if not silently:
            self.wire.send(RESET if self.inbox else FIN, b"")

    def _say_goodbye(self) -> None:
        # Linux sends a reset if a socket is closed while it has unread bytes.
        self.wire.send(RESET if self.inbox else FIN, b"")

    def _drop_queue(self) -> None:
        for view in self._out:
            view.release()
        self._out.clear()
        self._out_size = 0

"""From bytes to frames: whole ones, one that is started, and what waits for the loop's next turns."""

from __future__ import annotations

import logging
from abc import abstractmethod
from struct import Struct
from typing import TYPE_CHECKING, Final

from barnabas.server.network.partial_frame import PartialFrame
from barnabas.server.network.reached import Reached
from barnabas.server.network.response_queue import ResponseQueue
from barnabas.server.requests.limits import (
    BULK_BYTES,
    EXPECTED_BYTES,
    FRAME_FIRST_BYTES,
    FRAME_TRUSTED_BYTES,
    PLAIN_REQUEST_BYTES,
    REQUESTS_AT_ONCE,
    SCRATCH_TIGHT_BYTES,
    TRICKLE_BYTES,
)
from barnabas.wire.errors import ProtocolError
from barnabas.wire.messages.produce_request import ProduceRequest

if TYPE_CHECKING:
    from barnabas.server.network.listener import ListenerContext
    from barnabas.server.network.mute import Mute

log = logging.getLogger("barnabas.server")

_SIZE: Final = Struct(">i")
_KEY: Final = Struct(">h")


class Framing(Reached):
    """Cuts what a client sends into frames, a few in each turn of the loop."""

    __slots__ = (
        "_closed",
        "_frame",
        "_memory",
        "_mute",
        "_scratch",
        "_trusted",
        "_uncut",
        "active_tick",
        "outbox",
        "peer",
    )

    def __init__(self, context: ListenerContext) -> None:
        super().__init__(context)
        self._memory = context.memory
        self._scratch = context.scratch
        self.outbox = ResponseQueue(context)
        self._frame: PartialFrame | None = None
        self._trusted = FRAME_FIRST_BYTES
        #: What was read behind the requests that one turn of the loop begins.
        self._uncut = bytearray()
        self._mute: Mute | None = None
        self._closed = False
        self.peer: tuple[str, int] = ("", 0)
        self.active_tick = context.tick

    @abstractmethod
    def _receive(self, frame: bytearray) -> None:
        """A frame is whole."""

    @abstractmethod
    def _put_behind(self, frame: bytearray) -> None:
        """A frame is whole, and must not begin yet."""

    @abstractmethod
    def update_reading(self) -> None:
        """Read from the client, or not, as its frames, answers and memory are."""

    @abstractmethod
    def fail(self, reason: str) -> None:
        """The peer broke the protocol or a limit: one log line, and the connection ends."""

    @abstractmethod
    def close(self) -> None:
        """Send what is queued, then close."""

    def get_buffer(self, sizehint: int) -> memoryview:
        """Memory for the next bytes: the rest of the started frame, or the listener's scratch."""
        del sizehint
        frame = self._frame
        if frame is None:
            if self._memory.used > self._memory.limit:
                return self._scratch[:SCRATCH_TIGHT_BYTES]
            return self._scratch
        return frame.space()

    def buffer_updated(self, nbytes: int, scratch: memoryview | None = None) -> None:
        """`nbytes` arrived in the memory that `get_buffer` gave."""
        self.active_tick = self._context.tick
        outbox = self.outbox
        meter = outbox.meter
        if meter is not None:
            meter.begin()
        try:
            if self._frame is None:
                self._split(self._scratch if scratch is None else scratch, nbytes)
            else:
                self._continue(self._frame, nbytes)
        except ProtocolError as error:
            self.fail(str(error))
        except Exception:
            log.exception("closing connection from %s:%s: a bug of ours", *self.peer[:2])
            self.close()
        if outbox.done:
            outbox.flush()
        if meter is not None:
            meter.end()

    def _split(self, scratch: memoryview, nbytes: int) -> None:
        """Cut whole frames (size prefix included) out of a read; keep an incomplete one.

        So many and no more: thousands of small requests wait for the next turns of the loop.
        """
        if self._uncut:
            self._put_off(scratch[:nbytes])
            return
        pos, left = 0, REQUESTS_AT_ONCE
        while nbytes - pos >= 4:
            (size,) = _SIZE.unpack_from(scratch, pos)
            self._check_size(size)
            end = pos + 4 + size
            if end > nbytes:
                break
            if not left:
                self._put_off(scratch[pos:nbytes])
                return
            left -= 1
            self._receive(bytearray(scratch[pos:end]))
            if self._closed:
                return
            pos = end
        if pos < nbytes:
            self._keep(scratch[pos:nbytes])

    def _put_off(self, rest: memoryview) -> None:
        if not self._uncut:
            self._context.call_soon(self._go_on)
        self._uncut += rest
        self._memory.used += len(rest)
        self.update_reading()

    def _take_uncut(self) -> memoryview:
        uncut, self._uncut = self._uncut, bytearray()
        self._memory.used -= len(uncut)
        return memoryview(uncut)

    def _cut_the_rest(self) -> None:
        """The client is gone, and nobody will go on."""
        rest, pos = self._take_uncut(), 0
        while len(rest) - pos >= 4 and (size := _SIZE.unpack_from(rest, pos)[0]) >= 8:
            end = pos + 4 + size
            if end > len(rest):
                break
            self._put_behind(bytearray(rest[pos:end]))
            pos = end

    def _go_on(self) -> None:
        """Another turn of the loop: begin what comes next of what was read."""
        uncut = self._take_uncut()
        if uncut and not self._closed:
            self.buffer_updated(len(uncut), uncut)
            self.update_reading()

    def _keep(self, rest: memoryview) -> None:
        """Start a frame that has not arrived whole."""
        frame = PartialFrame(self, self._memory, rest, self._trusted, self._context.tick)
        self._frame = frame
        if self._mute is not None:
            frame.rest()
        if frame.starved or self._mute:
            self.update_reading()

    def _frame_done(self) -> None:
        """The started frame is whole, or will never be."""
        frame, self._frame = self._frame, None
        if frame is not None:
            frame.release()

    def _expect(self, frame: PartialFrame, n: int) -> None:
        """Be told of `n` bytes, not of fewer."""
        transport = self.outbox.transport
        if frame.expected != n and transport is not None:
            frame.expected = n
            transport.expect(n)

    def _continue(self, frame: PartialFrame, nbytes: int) -> None:
        """More of a started frame arrived."""
        frame.filled = filled = frame.filled + nbytes
        if filled < 4:
            self._expect(frame, 4 - filled)
            return
        size = frame.size
        self._check_size(size)
        data = frame.data
        if filled < 4 + size:
            trickles = nbytes < TRICKLE_BYTES
            self._expect(frame, min(4 + size - filled, EXPECTED_BYTES) if trickles else 1)
            if filled == len(data):
                if size > PLAIN_REQUEST_BYTES:
                    self._check_kind(frame)
                frame.extend()
                if frame.starved:
                    self.update_reading()
            if size > BULK_BYTES:  # else the loop reads on while there is more, up to 32 times
                self.outbox.give_way()
            return
        self._expect(frame, 1)
        self._frame_done()
        self._trusted = min(max(self._trusted, size), FRAME_TRUSTED_BYTES)
        if filled == 4 + size == len(data):
            self._receive(data)
        else:
            # The size was unknown when the buffer was made: it may hold the next frames too.
            self._split(memoryview(data), filled)

    def _check_kind(self, frame: PartialFrame) -> None:
        """Only records take so much. A frame grows before it is as long as that, however trusted."""
        (key,) = _KEY.unpack_from(frame.data, 4)
        if key != ProduceRequest.API_KEY:
            raise ProtocolError(
                f"request of {frame.size} bytes without records (API key {key}); "
                f"{PLAIN_REQUEST_BYTES} are accepted"
            )

    def _check_size(self, size: int) -> None:
        if size < 8 or size > self._context.max_request_bytes:
            other = " (TLS or HTTP on a plain port?)" if size > 0 else ""
            raise ProtocolError(
                f"frame of {size} bytes{other}; 8 to {self._context.max_request_bytes} are accepted"
            )

"""`ResponseQueue`: collects the responses of one connection, and sends them in one write.

The queue also protects the node from clients that do not read their responses:

* Large responses count against the memory budget (`memory_budget.py`) until they have left the
  transport's write buffer. `server/network/transfers.py` judges those that stay there for long.
* `capacity`, the size limit of a Fetch response, becomes small if the client sends a Fetch before
  it has read the last response. It grows again while the client keeps up.
* A large response may have to wait for the scheduler (`server/scheduling/scheduler.py`), so that it
  does not delay other clients' small ones.
"""

from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import TYPE_CHECKING, Any, Final, final

from barnabas.ports import Buffer, Span, Transport
from barnabas.server.datapath.network.request import Payload, Request
from barnabas.server.log.read import SPAN_BYTES
from barnabas.server.requests.limits import (
    FETCH_AT_ONCE_BYTES,
    FETCH_GROWTH,
    FETCH_LEAST_BYTES,
    FETCH_RESPONSE_BYTES,
    FETCH_SPARED,
    LONG_TRANSFER_BYTES,
    RECOUNT_MS,
    UNSENT_NOTED_BYTES,
)
from barnabas.server.requests.response_limiter import Body, SharedPayload
from barnabas.server.scheduling.scheduler import CLIENT

if TYPE_CHECKING:
    from barnabas.server.datapath.network.memory_budget import MemoryBudget
    from barnabas.server.network.listener import ListenerContext
    from barnabas.server.network.transfers import Progress
    from barnabas.server.scheduling.meter import Meter

_encode_size: Final = Struct(">i").pack
_VIEW: Final = memoryview
_IN_MEMORY: Final = (bytes, bytearray, memoryview)


@final
class ResponseQueue:
    """Responses that are not yet written, and the count of bytes that the peer has not read."""

    __slots__ = (
        "_bulky",
        "_context",
        "_files",
        "_memory",
        "_out",
        "_promoted",
        "_queued",
        "_scheduled",
        "_shared",
        "_spared",
        "_views",
        "_watched",
        "blocked",
        "capacity",
        "charged",
        "done",
        "gated",
        "large",
        "meter",
        "progress",
        "sent",
        "transport",
        "unsent",
    )

    def __init__(self, context: ListenerContext) -> None:
        self._context = context
        self._memory: MemoryBudget = context.budgets[CLIENT]
        #: What the next flush writes: buffers and file ranges (`Span`). `_bulky` is set if it is large.
        self._out: list[Any] = []
        self._bulky = False
        #: Whether `_out` has views, which may keep whole requests alive (`log/held.py`), and
        #: whether it has file ranges.
        self._views = self._files = False
        self._scheduled = self._queued = self._watched = self._promoted = False
        #: The bytes that count as unread, and the budget in which they count: `_memory`, or its
        #: budget for long transfers.
        self.unsent = 0
        self.charged: MemoryBudget = self._memory
        #: How the unsent bytes have moved, once a sweep has seen them.
        self.progress: Progress | None = None
        #: The unsent response bodies that are shared with other clients.
        self._shared: list[Body] = []
        #: The size limit of a Fetch response. It is lower for a client that does not keep up.
        self.capacity: int = FETCH_RESPONSE_BYTES
        #: Positive while the client keeps up with large responses, and otherwise 0. While it is
        #: above 1, `look` may count it down instead of asking the kernel for unread bytes.
        self._spared = 0
        #: The size of the largest response since the last `look`; small ones are ignored.
        self.large = 0
        #: The bytes of all responses so far.
        self.sent = 0
        self.transport: Transport | None = None
        #: Whether the transport's write buffer is full because the client is not reading.
        self.blocked = False
        #: Whether the unsent bytes may include a large response whose memory is limited by
        #: `server/requests/response_limiter.py`.
        self.gated = False
        #: The requests that were answered since the last flush.
        self.done: list[Request] = []
        #: Measures the connection's time on the event loop while a request quota exists.
        self.meter: Meter | None = None

    def promote(self, memory: MemoryBudget) -> None:
        """Treat the peer as a node: its responses always have the full size, and none is deferred."""
        self._settle(0)
        self._memory = self.charged = memory
        self._promoted = True
        self.capacity = FETCH_RESPONSE_BYTES

    def add(self, payload: Payload) -> None:
        """Queue a response for the next flush."""
        out = self._out
        if isinstance(payload, list):
            # A shared body counts once for all its readers, so no part of it may be copied.
            size, shared = 0, type(payload) is SharedPayload
            for piece in payload:
                size += len(piece)
                if type(piece) is _VIEW:
                    self._views |= not shared
                elif not isinstance(piece, (bytes, bytearray)):
                    self._files = True
            out.append(_encode_size(size))
            out.extend(payload)
            self.sent += 4 + size
            if size > UNSENT_NOTED_BYTES:
                self._settle(self.unsent + size)
                if isinstance(payload, SharedPayload):
                    self._share(payload.body)
                if size > LONG_TRANSFER_BYTES:
                    self.set_aside()
            self._bulky |= size >= SPAN_BYTES
            if size * FETCH_GROWTH > FETCH_LEAST_BYTES:
                self.large = max(self.large, size)
        else:
            size = len(payload)
            out.append(_encode_size(size))
            out.append(payload)
            self.sent += 4 + size

    @property
    def memory_exhausted(self) -> bool:
        """Whether unread responses have used up the node's memory for responses."""
        return self._memory.answers_full

    @property
    def holds(self) -> bool:
        """Whether any response bytes for this client are still queued or in the write buffer."""
        transport = self.transport
        return transport is not None and bool(self._out or transport.get_write_buffer_size())

    def look(self) -> None:
        """Check whether the client has read the last large response, and adjust `capacity`."""
        if self._out:
            return  # the response has not been written yet
        if (self.unsent or self.gated) and not self.holds:
            # Release the memory now. A fast reader can read 100 MB before `_recount` runs again.
            self.gated = False
            self._settle(0)
        capacity, self.large = self.large * FETCH_GROWTH, 0
        if self._promoted:
            return
        if capacity <= self.capacity and self._spared > 1:
            self._spared -= 1
        elif self.transport is not None and self.transport.unacknowledged():
            self.capacity = FETCH_LEAST_BYTES
            self._spared = 0
        else:
            self.capacity = max(self.capacity, capacity)
            self._spared = FETCH_SPARED

    def flush_soon(self) -> None:
        """Schedule a flush, so that responses that become ready together share one write."""
        if not self._scheduled and self.done:
            self._scheduled = True
            meter = self.meter
            self._context.call_soon(self.flush if meter is None else partial(meter.run, self.flush))

    def flush(self, *, at_once: bool = False) -> None:
        """Send the queued responses.

        Large ones wait for the scheduler, unless `at_once` is set, the peer is a node, or
        `_goes_first` allows them.
        """
        if self._bulky and not (at_once or self._promoted or self._goes_first()):
            if not self._queued:
                self._queued = True
                send = partial(self.flush, at_once=True)
                self._context.scheduler.defer(
                    send if self.meter is None else partial(self.meter.run, send)
                )
            return
        self._scheduled = self._queued = False
        out, done = self._out, self.done
        transport = self.transport
        if not done:
            return
        self.done = []
        if out and transport is not None:
            self._out = []
            bulky, views, files = self._bulky, self._views, self._files
            self._bulky = self._views = self._files = False
            if files:
                _send(transport, transport.write_views if views else transport.writelines, out)
            elif views:
                transport.write_views(out)
            elif len(out) == 2 and not bulky:
                transport.write(b"".join(out))
            else:
                transport.writelines(out)
        self._context.record(done)
        if self.unsent and not self.blocked and not self._watched:
            self._context.call_soon(self._recount)

    def _goes_first(self) -> bool:
        """Whether a large response may be sent now, without waiting for the scheduler.

        The client must be keeping up. A response that is entirely in memory then never queues
        behind those of readers that are catching up from files.
        """
        if not self._spared or self.large > FETCH_AT_ONCE_BYTES:
            return False
        return self._context.scheduler.try_acquire() or not self._files

    def expect_disk_read(self) -> None:
        """Make the next large response wait for the scheduler, since it waits for the disk anyway."""
        self._spared = 0

    def block(self) -> None:
        """Record that the client has stopped reading."""
        self.blocked = True
        self._spared = 0
        if self.transport is not None and not self.unsent:
            self._settle(self.transport.get_write_buffer_size())

    def unblock(self) -> None:
        """Record that the client has read everything."""
        self.blocked = False
        self._settle(0)

    def clear(self) -> None:
        """Drop the responses of a disconnected client."""
        self.transport = None
        self._settle(0)
        self._out.clear()
        self.done.clear()

    def set_aside(self) -> None:
        """Count the unsent bytes in the budget for long transfers, if that takes them."""
        long = self.charged.long_for_responses()
        if long is None:
            return
        size, shared, progress = self.unsent, self._shared.copy(), self.progress
        self._settle(0)
        self.charged, self.progress = long, progress
        self._settle(size)
        for body in shared:
            self._share(body)

    def _settle(self, size: int) -> None:
        """Set this connection's unsent bytes to `size`, and update the memory budget."""
        charged = self.charged
        charged.unsent += size - self.unsent
        self.unsent = size
        if size:
            return
        self.charged, self.progress = self._memory, None
        if self._shared:
            for body in self._shared:
                body.holders[charged] -= 1
                if body.holders[charged]:
                    charged.unsent += body.size
            self._shared.clear()

    def _share(self, body: Body) -> None:
        """Count a buffer only once in a budget, even if several clients have yet to read it."""
        if body.holders[self.charged]:
            self.charged.unsent -= body.size
        body.holders[self.charged] += 1
        self._shared.append(body)

    def _recount(self) -> None:
        """Poll until the write buffer is empty, and then release the unsent bytes from the budget.

        Polling is needed because the event loop reports a backed-up write buffer (`block`) only
        from 64 KiB on. Yet it keeps a whole response in memory while a single byte of it is unsent.
        """
        transport = self.transport
        if self.blocked or transport is None:
            self._watched = False
        elif transport.get_write_buffer_size():
            self._watched = True
            self._context.clock.call_later(RECOUNT_MS, self._recount)
        else:
            self._watched = False
            self._settle(0)


def _send(
    transport: Transport, write: Callable[[list[Buffer]], None], out: list[Buffer | Span]
) -> None:
    """Write adjacent buffers together, and file spans with `sendfile`."""
    buffers: list[Buffer] = []
    for piece in out:
        if isinstance(piece, _IN_MEMORY):
            buffers.append(piece)
            continue
        if buffers:
            write(buffers)
            buffers = []
        transport.sendfile(piece)
    if buffers:
        write(buffers)

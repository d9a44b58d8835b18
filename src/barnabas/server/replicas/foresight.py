"""The next answer to a client that reads on is made while it works on the last one.

Who asks for megabyte after megabyte (`repeated_fetch.py`) then waits for little more than one system call. The
records are read ahead, too: a client gets them sooner from a buffer that was just filled than from pages of a
file that no cache of the processor has seen. All in all that is more work than a plain answer. So it is done
for one client at a time, after all events that came meanwhile, and where the client leaves time for it.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from barnabas.ports import Buffer, Span
from barnabas.security.operations import Operation
from barnabas.server.replicas.delayed_fetch import DelayedFetch
from barnabas.server.replicas.fetch_response import Look, count, encode
from barnabas.server.replicas.fetch_sessions import NO_SESSION
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.replicas.repeated_fetch import KnownFetch
    from barnabas.server.requests.request import Payload, Request

_CORRELATION: Final = Struct(">i")
ROOM: Final = 1024 * 1024
"""The most bytes of records that are read ahead: clients ask for as much by default. The least is half of
it: who does not take an answer keeps a buffer of this size."""
PAUSE_LEAST_NS: Final = 200_000
PAUSE_MOST_NS: Final = 1_000_000
"""A client has to ask again after so long. A quicker one would wait for what is made ahead; with a slower one
the caches have forgotten it, and what it would save is little beside the client's own time."""
FRESH_MS: Final = 10
"""For so long an answer is kept, and up to once more."""
SPANNED: Final = 3
"""Parts of an answer whose records are in a file: they stand between two buffers."""
REST: Final = 16
"""Requests of a client that are not foreseen after an answer was made and not used."""


class Foresight:
    """Of one node. What was foreseen is dropped when its partition has any news."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._now_ns = broker.clock.monotonic_ns
        self._known: KnownFetch | None = None
        self._operation: DelayedFetch | None = None
        self._look = Look()
        self._payload: list[Buffer | Span] = []
        self._buffer = bytearray()
        self._fresh = self._aging = False

    def sent(self, known: KnownFetch) -> bool:
        """An answer has left; whether to make the next one."""
        known.left_ns = self._now_ns()
        if known.rest:
            known.rest -= 1
            return False
        timely = PAUSE_LEAST_NS <= known.pause_ns <= PAUSE_MOST_NS
        return timely and known.following >= 0 and self._operation is None

    def make(self, known: KnownFetch, operation: DelayedFetch) -> None:
        """Carry out the next Fetch of a client, which has no session, up to its answer."""
        look = operation.look()
        payload = encode(operation.version, 0, NO_SESSION, ErrorCode.NONE, look.results)
        if look.cold or look.closed or not look.enough or not self._read(payload):
            operation.session.close()
            return
        self._known, self._operation = known, operation
        self._look, self._payload = look, payload
        operation.session.waiter = self._in_vain
        self._fresh = True
        if not self._aging:
            self._aging = True
            self._broker.clock.call_later(FRESH_MS, self._age)

    def _read(self, payload: list[Buffer | Span]) -> bool:
        """Put a buffer in the place of a span, if there is one."""
        if len(payload) != SPANNED:
            return False
        span = payload[1]
        if isinstance(span, bytes | bytearray | memoryview) or not (ROOM // 2 <= len(span) <= ROOM):
            return False
        view = memoryview(self._free_buffer())[: len(span)]
        try:
            span.read_into(view)
        except (OSError, EOFError):
            return False  # a matter of who asks for it
        payload[1] = view
        return True

    def _free_buffer(self) -> bytearray:
        """The buffer of the last answer, or another one while a client has not taken that."""
        buffer = self._buffer
        try:
            buffer.append(buffer.pop())  # an error, while there is a view of it
        except (BufferError, IndexError):
            buffer = self._buffer = bytearray(ROOM)
        return buffer

    def answer(self, request: Request, known: KnownFetch, offset: int) -> Payload | None:
        """The answer to a Fetch from `offset` on, if it was foreseen and still holds."""
        # 0: it asked again before `sent` was called.
        known.pause_ns = request.began_ns - known.left_ns if known.left_ns else 0
        known.left_ns = 0
        operation, look, payload = self._operation, self._look, self._payload
        if operation is None or known is not self._known:
            return None
        if offset != known.following or not self._holds(request, look):
            self._in_vain()
            return None
        self._drop()
        operation.request = request
        if self._broker.quotas.active:
            throttled = operation.charge(look)
            if throttled is not None:
                return throttled
        known.following = operation.following
        count(look.results[0])
        head = payload[0]
        assert isinstance(head, bytearray)
        _CORRELATION.pack_into(head, 0, request.correlation_id)
        return payload

    def _holds(self, request: Request, look: Look) -> bool:
        """Whether nothing has changed of which sessions are not told."""
        broker, result = self._broker, look.results[0]
        hosted = result.partition.hosted
        return (
            hosted is not None
            and result.log_start_offset == hosted.log.log_start_offset
            and look.taken <= request.connection.outbox.room
            and not broker.memory.answers_full
            and broker.allowed.topic(request, Operation.READ, hosted.topic)
        )

    def _age(self) -> None:
        """One timer for many answers: who reads on takes hundreds of them in a second."""
        if self._fresh:
            self._fresh = False
            self._broker.clock.call_later(FRESH_MS, self._age)
            return
        self._aging = False
        self._in_vain()
        self._buffer = bytearray()

    def _in_vain(self) -> None:
        """The client went elsewhere, or stopped, or the partition has news."""
        if self._known is not None:
            self._known.rest = REST
            self._drop()

    def _drop(self) -> None:
        if self._operation is not None:
            self._operation.session.close()
        self._known = self._operation = None
        self._look, self._payload = Look(), []

"""Bounds the memory of large responses: they are built one at a time, and equal requests share one.

A 20-byte request can ask for thousands of elements, which take ten times their encoded size while
the response is being built. So a request with a large response goes through a `ResponseLimiter`:

1. `begin` waits until no other response is being built, and there is memory for unsent responses
   (`memory_budget.py`). The request then *holds* the limiter.
2. The handler builds and encodes the response, and passes it to the method `made`, which sends the
   same bytes to all waiting requests that are equal, and caches them for later ones.
3. `end` releases the limiter for the next request.

Sharing matters after a restart, when all clients ask for all topics. A shared response is never
built from older metadata than the node had when the request began to wait.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Hashable
from functools import partial
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.ports import Buffer, Span
from barnabas.server.requests.limits import MEMBER_GONE_MS, RECOUNT_MS
from barnabas.wire.apis import API
from barnabas.wire.limits import SLICE

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.network.memory_budget import MemoryBudget
    from barnabas.server.datapath.network.request import Payload, Request
    from barnabas.server.datapath.network.response_queue import ResponseQueue
    from barnabas.server.requests.authorization import Authorization

_CORRELATION: Final = Struct(">i")
#: A response with at most this many partitions is built without yielding to the event loop.
AT_ONCE: Final = 4 * SLICE
#: How long responses are cached for identical requests. `KEPT_BYTES` limits their total size.
KEPT_MS: Final = 5_000
KEPT_BYTES: Final = 4 << 20
#: The most client addresses for which a limiter remembers when it last served them.
MAX_SERVED_ADDRESSES: Final = 1_000
#: The number of the limiter that each API uses. All other APIs, such as administration, share
#: limiter 0. This keeps Metadata from waiting behind offset lookups, which may need the disk, and
#: keeps both from waiting behind administration.
LIMITER_OF: Final = {
    "Metadata": 1,
    "ListOffsets": 2,
    "OffsetFetch": 2,
    "FindCoordinator": 2,
    "OffsetForLeaderEpoch": 2,
}
#: The most bytes of requests that may wait at one limiter. Requests of up to `UNCOUNTED_BYTES` are
#: not counted.
WAITING_BYTES: Final = 8 << 20
UNCOUNTED_BYTES: Final = 16 << 10


class Body:
    """An encoded response without its correlation id, which several clients can share.

    `offset` is the metadata offset from before it was built. `holders` counts the clients that have
    not read all of it, for each budget in which their responses count.
    """

    __slots__ = ("cache_key", "holders", "offset", "pieces", "size")

    def __init__(self, cache_key: Hashable, offset: int, pieces: list[Buffer | Span]) -> None:
        self.cache_key = cache_key
        self.offset = offset
        self.pieces = pieces
        self.size = sum(map(len, pieces))
        self.holders: Counter[MemoryBudget] = Counter()


class SharedPayload(list[Buffer | Span]):
    """A `Payload` whose body is shared with other clients."""

    __slots__ = ("body",)

    def __init__(self, request: Request, body: Body) -> None:
        super().__init__([_CORRELATION.pack(request.correlation_id), *body.pieces])
        self.body = body


class Waiter(NamedTuple):
    """A request that waits at a limiter.

    `offset` is the latest metadata offset that its client may have seen. `granted` becomes True
    when the request gets the limiter, or False if it no longer needs to build a response.
    """

    request: Request
    cache_key: Hashable
    offset: int
    since_ms: int
    granted: asyncio.Future[bool]


class ResponseLimiters:
    """A node's limiters, one for each kind of request (`LIMITER_OF`) and traffic class.

    The traffic class of a connection is client, replica or controller.
    """

    def __init__(
        self, node: NodeContext, allowed: Authorization, budgets: dict[int, MemoryBudget]
    ) -> None:
        self._allowed = allowed
        self._budgets = budgets
        self._node = node
        self._limiters: dict[tuple[int, int], ResponseLimiter] = {}

    def of(self, request: Request) -> ResponseLimiter:
        """The limiter at which a request waits if its response is large."""
        connection = request.connection
        key = connection.traffic_class, LIMITER_OF.get(API[request.api_key].name, 0)
        if key not in self._limiters:
            self._limiters[key] = ResponseLimiter(self._node, self._allowed, self._budgets[key[0]])
        return self._limiters[key]


class ResponseLimiter:
    """Lets one large response be built at a time, and shares it between equal requests."""

    def __init__(self, node: NodeContext, allowed: Authorization, memory: MemoryBudget) -> None:
        self.slices = node.slices
        self._allowed = allowed
        self._memory = memory
        self._node = node
        self._waiting: list[Waiter] = []
        self._making: Waiter | None = None
        self._making_offset = -1
        self._kept: dict[Hashable, Body] = {}
        """The cached responses by cache key, least recently used first."""
        self._served: dict[str, int] = {}
        """For each client address, the serial number (`_count`) of its last turn at the limiter."""
        self._recipients: OrderedDict[ResponseQueue, None] = OrderedDict()
        """The queues of clients that may not have read their responses yet."""
        self._count = 0
        self._recheck_scheduled = False

    def cache_key(self, request: Request) -> Hashable:
        """A key that is equal for requests that get equal responses from the same metadata.

        Returns None if the response cannot be shared. Call this before the request's frame is
        released.
        """
        connection = request.connection
        if connection.quotas.active or not request.frame:
            return None  # the response may carry a throttle time
        return (
            request.api_key,
            request.api_version,
            bytes(request.view[request.body :]),
            connection.listener_name,
            connection.local[0],
            self._allowed.viewer(request),
        )

    @property
    def busy(self) -> bool:
        """Whether a request with a large response would have to wait."""
        return self._making is not None or bool(self._waiting) or self._memory_exhausted()

    def _memory_exhausted(self) -> bool:
        """Whether the next response must wait for memory.

        Slow consumers can fill the response memory for hours. So a limiter waits only while some of
        its own earlier responses are unread.
        """
        return self._memory.answers_wait and any(map(_has_unread, self._recipients))

    def _note_sent(self, request: Request) -> None:
        responses = request.connection.responses
        responses.gated = True
        # Check two entries for each one that is added, so that the table can shrink.
        for _ in range(min(len(self._recipients), 2)):
            oldest, _ = self._recipients.popitem(last=False)
            if _has_unread(oldest):
                self._recipients[oldest] = None
        self._recipients[responses] = None

    def _share(self, request: Request, body: Body) -> None:
        request.respond(SharedPayload(request, body))
        self._note_sent(request)

    def claim(self, request: Request) -> bool:
        """Take the limiter if that needs no wait. Returns whether the request now holds it."""
        if not self.busy:
            self._choose([self._asked(request, None)])
        return self._is_making(request)

    async def begin(self, request: Request, cache_key: Hashable) -> bool:
        """Wait until the request holds the limiter. The caller must then call `end`.

        Returns False if no response has to be built, because the client is gone or has received a
        shared response.
        """
        if self._is_making(request):
            return True
        asked = self._asked(request, cache_key)
        body = self._kept.pop(cache_key, None)
        if body is not None and _serves(body, asked):
            self._kept[cache_key] = body
            self._share(request, body)
            return False
        self._waiting.append(asked)
        if request.size > UNCOUNTED_BYTES:
            self._shed_waiters()
        if self._making is None or not self._recheck_scheduled:
            self._advance()
        return await asked.granted

    def made(self, request: Request, pieces: list[Buffer | Span]) -> Payload:
        """Cache an encoded response, and send it to the waiters with an identical request.

        Returns the payload to send for `request` itself.
        """
        making = self._making
        if making is None or request is not making.request or making.cache_key is None:
            return pieces
        first = pieces[0]
        assert isinstance(first, bytes | bytearray)
        rest: list[Buffer | Span] = [bytes(first[_CORRELATION.size :]), *pieces[1:]]
        body = Body(making.cache_key, self._making_offset, rest)
        self._keep(body)
        for asked in self._waiting:
            if _serves(body, asked) and not asked.granted.done():
                asked.granted.set_result(False)
                self._node.scheduler.defer(partial(self._share, asked.request, body))
        return SharedPayload(request, body)

    def end(self, request: Request) -> None:
        """Release the limiter, if this request holds it."""
        if self._is_making(request):
            self._making = None
            self._note_sent(request)
            self._advance()

    def _is_making(self, request: Request) -> bool:
        return self._making is not None and self._making.request is request

    def _asked(self, request: Request, cache_key: Hashable) -> Waiter:
        offset, now_ms = self._node.image.provenance.offset, self._node.clock.monotonic_ms()
        return Waiter(
            request, cache_key, offset, now_ms, asyncio.get_running_loop().create_future()
        )

    def _shed_waiters(self) -> None:
        """Close connections until the waiting requests are within `WAITING_BYTES`.

        Each step drops the newest request of the address that has the most bytes waiting.
        """
        sizes: Counter[str] = Counter()
        waiting: dict[str, list[Waiter]] = {}
        for each in self._waiting:
            if each.request.size > UNCOUNTED_BYTES and not each.granted.done():
                address = each.request.connection.peer[0]
                sizes[address] += each.request.size
                waiting.setdefault(address, []).append(each)
        while sizes.total() > WAITING_BYTES + UNCOUNTED_BYTES:
            address = max(sizes, key=sizes.__getitem__)
            last = waiting[address].pop()
            sizes[address] -= last.request.size
            last.granted.set_result(False)
            last.request.close("too many large requests wait: send fewer at once, or smaller ones")

    def _keep(self, body: Body) -> None:
        self._kept.pop(body.cache_key, None)
        self._kept[body.cache_key] = body
        while sum(each.size for each in self._kept.values()) > KEPT_BYTES and len(self._kept) > 1:
            del self._kept[next(iter(self._kept))]
        self._node.clock.call_later(KEPT_MS, partial(self._forget, body))

    def _forget(self, body: Body) -> None:
        if self._kept.get(body.cache_key) is body:
            del self._kept[body.cache_key]

    def _advance(self) -> None:
        waiting = self._waiting = [each for each in self._waiting if not each.granted.done()]
        patient_ms = self._node.clock.monotonic_ms() - MEMBER_GONE_MS
        for each in waiting:
            connection = each.request.connection
            # A client that has sent EOF is probably gone, but only a write would prove it.
            if connection.closed or (connection.ended and each.since_ms < patient_ms):
                each.granted.set_result(False)
                connection.close()
                # The requests queued behind this one hold memory until it is finished.
                each.request.no_response()
        if self._making is None and not self._memory_exhausted():
            self._choose([each for each in waiting if not each.granted.done()])
        if waiting and not self._recheck_scheduled:
            self._recheck_scheduled = True
            self._node.clock.call_later(RECOUNT_MS, self._recheck)

    def _choose(self, waiting: list[Waiter]) -> None:
        """Give the limiter to one of the waiting requests.

        The response with the most waiters goes first, and then the address that was served least
        recently. So a client that keeps sending different requests delays only itself.
        """
        if not waiting:
            return
        wanted = Counter(each.cache_key for each in waiting if each.cache_key is not None)

        def order(each: Waiter) -> tuple[bool, int, int]:
            connection = each.request.connection
            return (
                connection.ended,
                -wanted[each.cache_key],
                self._served.get(connection.peer[0], 0),
            )

        chosen = self._making = min(waiting, key=order)
        self._making_offset = self._node.image.provenance.offset
        self._count += 1
        address = chosen.request.connection.peer[0]
        self._served.pop(address, None)
        self._served[address] = self._count
        if len(self._served) > MAX_SERVED_ADDRESSES:
            del self._served[next(iter(self._served))]
        chosen.granted.set_result(True)

    def _recheck(self) -> None:
        """Check again for closed connections and responses that have been read."""
        self._recheck_scheduled = False
        self._advance()


def _has_unread(responses: ResponseQueue) -> bool:
    return responses.gated and responses.holds


def _serves(body: Body, asked: Waiter) -> bool:
    return body.cache_key == asked.cache_key and body.offset >= asked.offset

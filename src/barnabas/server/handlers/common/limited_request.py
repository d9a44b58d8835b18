"""Runs a handler under the response limiter, which lets one large response be built at a time.

A read-only handler (`Api.read_only`) needs no code for this. It starts immediately, and the
elements that it iterates over are counted. Beyond a small allowance, the request must hold the
limiter (`requests/response_limiter.py`). If the limiter is busy, the handler is aborted and the
request waits in its undecoded form. The handler runs again from the start when the limiter is free.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from barnabas.placement.steps import paced
from barnabas.server.datapath.network.request import Payload, Request
from barnabas.server.requests.responses import charge, response_header, send
from barnabas.server.scheduling.meter import Longest, Metered
from barnabas.server.scheduling.time_slicing import LARGE_BYTES
from barnabas.wire import codec
from barnabas.wire.apis import API
from barnabas.wire.errors import ProtocolError
from barnabas.wire.limits import SLICE
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.server.broker import Broker

#: Without the limiter, a handler may iterate over this many elements, and its response may have
#: this many bytes.
SMALL_ELEMENTS: Final = 512
SMALL_BYTES: Final = 32 * 1024

MessageHandler = Callable[
    ["Broker", Request, Any], Message | Coroutine[Any, Any, Message | None] | None
]


class _MustWait(Exception):
    """Aborts a handler whose response is large while the limiter is busy."""


def gated_entry(
    broker: Broker, handler: MessageHandler, plain: Callable[[Request], Payload | None]
) -> Callable[[Request], Payload | None]:
    """Wrap a dispatch entry so that its large responses go through the limiter.

    A request that is not read-only must not run twice, so it goes to the unwrapped entry, the
    argument `plain`. If its frame is large, it instead waits for the limiter before it is decoded.
    """

    def handle(request: Request) -> Payload | None:
        if request.size <= LARGE_BYTES and not API[request.api_key].read_only:
            return plain(request)
        limited = _LimitedRequest(broker, request, handler)
        broker.spawn(Metered(limited.answer(), limited.longest), request)
        return None

    return handle


class _LimitedRequest:
    """One request on its way through the limiter: a first try, and a second run if it must wait."""

    def __init__(self, broker: Broker, request: Request, handler: MessageHandler) -> None:
        self._broker = broker
        self._request = request
        self._handler = handler
        self._view = request.view  # kept, because a waiting request releases its frame
        self._api = API[request.api_key]
        self._flexible = request.api_version >= self._api.flexible
        self._limiter = broker.response_limiter(request)
        self._left = SMALL_ELEMENTS
        self.longest = Longest(broker.loop_cpu_ns)

    async def answer(self) -> None:
        request = self._request
        try:
            if not (request.size <= LARGE_BYTES and await self._try_now()):
                await self._in_turn()
        except ProtocolError as error:
            request.close(str(error))
        finally:
            self._limiter.end(request)

    async def _try_now(self) -> bool:
        """Run the handler without waiting for the limiter. Returns False if it had to be aborted."""
        broker, request = self._broker, self._request
        # Many requests may be trying, so start only a few in each event loop iteration.
        if self._limiter.busy:
            turn = asyncio.Event()
            broker.scheduler.defer(turn.set)
            await turn.wait()
        with suppress(_MustWait):
            with broker.slices.watched(self._count):
                response = await self._carry_out()
            if response is None:
                return True
            out = self._write_small(response)
            if out is None:
                self._claim()
                await send(self._limiter, request, response, self._flexible)
            else:
                request.respond(out)
            return True
        return False

    async def _in_turn(self) -> None:
        """Wait for the limiter, then run the handler and send its response."""
        broker, request = self._broker, self._request
        large = request.size > LARGE_BYTES
        connection = request.connection
        if large:
            connection.memory.hold(request.size)
            try:
                await broker.cpu_throttle.wait(connection)
            finally:
                connection.memory.release(request.size)
        if not await self._limiter.begin(request, None):
            return
        response = await self._carry_out()
        if large:
            broker.cpu_throttle.charge_longest(connection, self.longest)
        if response is not None:
            await send(self._limiter, request, response, self._flexible)

    async def _carry_out(self) -> Message | None:
        broker, request = self._broker, self._request
        request.view = self._view
        if request.size > LARGE_BYTES:
            message = await broker.slices.run(request.decode_in_slices(self._api.request))
            request.forget_frame()
            self._view = request.view
        elif request.size > SMALL_ELEMENTS:
            # An element can be as small as one byte, so this frame may have more than
            # `SMALL_ELEMENTS` elements. Decode it in time slices.
            message = await paced(request.decode_in_slices(self._api.request), broker.slices.run)
        else:
            message = request.decode(self._api.request)
        result = self._handler(broker, request, message)
        response = result if result is None or isinstance(result, Message) else await result
        if response is not None:
            charge(request, response)
        return response

    def _write_small(self, response: Message) -> bytearray | None:
        out = response_header(self._request, self._flexible)
        writing = codec.write_in_slices(response, self._request.api_version, out)
        for pauses, _ in enumerate(writing):
            if pauses * SLICE >= SMALL_ELEMENTS or len(out) > SMALL_BYTES:
                return None
        return out if len(out) <= SMALL_BYTES else None

    def _count(self, elements: int) -> None:
        self._left -= elements
        if self._left < 0:
            self._claim()

    def _claim(self) -> None:
        if not self._limiter.claim(self._request):
            raise _MustWait

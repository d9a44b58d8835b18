"""Runs a handler under the response limiter.

A read-only handler (`Api.read_only`) needs no code for this. It runs at once, and the elements that
it iterates over are counted. Past a small allowance it needs the limiter. If that is busy, the
handler is aborted, the request waits as bytes, and the handler runs again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from barnabas.server.datapath.network.request import Payload, Request
from barnabas.server.metadata.steps import paced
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

#: What a handler may iterate over, and a response may hold, without the limiter.
SMALL_ELEMENTS: Final = 512
SMALL_BYTES: Final = 32 * 1024

MessageHandler = Callable[
    ["Broker", Request, Any], Message | Coroutine[Any, Any, Message | None] | None
]


class _MustWait(Exception):
    """The answer is large, and the limiter is not free."""


def gated_entry(
    broker: Broker, handler: MessageHandler, plain: Callable[[Request], Payload | None]
) -> Callable[[Request], Payload | None]:
    """An entry whose large responses go through the limiter. A request that must not run twice
    takes the `plain` path, unless its frame is large: then it waits before it is decoded."""

    def handle(request: Request) -> Payload | None:
        if request.size <= LARGE_BYTES and not API[request.api_key].read_only:
            return plain(request)
        limited = _LimitedRequest(broker, request, handler)
        broker.spawn(Metered(limited.answer(), limited.longest), request)
        return None

    return handle


class _LimitedRequest:
    def __init__(self, broker: Broker, request: Request, handler: MessageHandler) -> None:
        self._broker = broker
        self._request = request
        self._handler = handler
        self._view = request.view  # a request that waits forgets its frame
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
        """Whether it is dealt with."""
        broker, request = self._broker, self._request
        if self._limiter.busy:  # many may be trying: a few in each turn of the loop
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
        elif request.size > SMALL_ELEMENTS:  # an element may have a single byte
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

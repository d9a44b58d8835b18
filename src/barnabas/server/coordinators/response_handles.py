"""Handles through which a coordinator answers a request, at once or when its records commit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from barnabas.server.requests.responses import PIECE_BYTES, charge, encode_response
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.message import Message


class RequestHandle:
    """`coordinator.Ticket` over a request that one shard answers.

    `refuse(error)` builds the error response. The optional `finish` adds the handler's own results
    to a response.
    """

    __slots__ = ("_finish", "_refuse", "_request")

    def __init__(
        self,
        request: Request,
        refuse: Callable[[ErrorCode], Message],
        finish: Callable[[Any], Message] | None = None,
    ) -> None:
        self._request = request
        self._refuse = refuse
        self._finish = finish

    def answer(self, response: Message) -> None:
        """Send it."""
        request = self._request
        if self._finish is not None:
            response = self._finish(response)
        charge(request, response)
        flexible = request.api_version >= API[request.api_key].flexible
        out = encode_response(request, response, flexible)
        if len(out) <= PIECE_BYTES:
            request.respond(out)
        elif request.connection.responses.memory_exhausted:
            # A member can ask for its megabyte again and again, on many connections.
            request.close("no memory for a large response: clients are not reading theirs")
        else:
            request.respond([out])  # a list counts as unsent

    def fail(self, error: ErrorCode) -> None:
        """Send a response that says `error`."""
        self.answer(self._refuse(error))


class FutureHandle:
    """`coordinator.Ticket` for one part of a request: `await` its `response`."""

    __slots__ = ("_outcome",)

    def __init__(self) -> None:
        # Errors are stored as codes. An exception would form a reference cycle with the waiter's
        # frames, and a request may name 90,000 groups while garbage collection is paused.
        self._outcome: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

    def answer(self, response: Message) -> None:
        """Complete with a response."""
        if not self._outcome.done():
            self._outcome.set_result(response)

    def fail(self, error: ErrorCode) -> None:
        """Complete with an error."""
        if not self._outcome.done():
            self._outcome.set_result(error)

    @property
    def error(self) -> ErrorCode:
        """Why the coordinator has failed; NONE if it has not, or not yet."""
        outcome = self._outcome.result() if self._outcome.done() else None
        return outcome if isinstance(outcome, ErrorCode) else ErrorCode.NONE

    async def response(self) -> Any:
        """What the coordinator answers. Raises `KafkaError` when it fails."""
        outcome = await self._outcome
        if isinstance(outcome, ErrorCode):
            raise KafkaError(outcome)
        return outcome

"""The two implementations of `core.effects.Ticket`, through which a shard responds to a request.

A *shard* is a coordinator's state machine for one partition of its internal topic. It may respond
immediately, or when its records are committed.
"""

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
    """A `Ticket` that sends the response to the client, for a request that one shard handles.

    `refuse(error)` builds the error response. The optional `finish` adds the handler's results to
    the shard's response.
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
        """Encode and send the response, or close the connection if it is large and memory is short."""
        request = self._request
        if self._finish is not None:
            response = self._finish(response)
        charge(request, response)
        flexible = request.api_version >= API[request.api_key].flexible
        out = encode_response(request, response, flexible)
        if len(out) <= PIECE_BYTES:
            request.respond(out)
        elif request.connection.responses.memory_exhausted:
            # Without this limit, a member could request a megabyte of response again and again, on
            # many connections.
            request.close("no memory for a large response: clients are not reading theirs")
        else:
            request.respond([out])  # only a list counts towards the limit on unsent responses

    def fail(self, error: ErrorCode) -> None:
        """Send an error response."""
        self.answer(self._refuse(error))


class FutureHandle:
    """A `Ticket` for one part of a request. The handler awaits the result with `response()`."""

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
        """The error with which the ticket has failed; NONE if it succeeded or is still waiting."""
        outcome = self._outcome.result() if self._outcome.done() else None
        return outcome if isinstance(outcome, ErrorCode) else ErrorCode.NONE

    async def response(self) -> Any:
        """Wait for the shard's response and return it. Raises `KafkaError` if the ticket fails."""
        outcome = await self._outcome
        if isinstance(outcome, ErrorCode):
            raise KafkaError(outcome)
        return outcome

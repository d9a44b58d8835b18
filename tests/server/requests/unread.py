"""Leaves large responses unread."""

from barnabas.server.datapath.network.request import Request
from barnabas.server.requests.limits import UNSENT_BYTES
from barnabas.server.requests.response_limiter import (
    LIMITER_OF,
)
from barnabas.wire.apis import keys
from tests.server.calm import Session
from tests.server.network.harness import Server


def leave_answers_unread(s: Session) -> None:
    """A client has an answer from each gate, and `UNSENT_BYTES` wait in all."""
    connection = Server().connection
    for api_key in (0, *keys(*LIMITER_OF)):
        request = Request(connection, b"", api_key, 0, 1, 0)
        gate = s.broker.response_limiter(request)
        assert gate.claim(request)
        connection.responses.add(b"unread")
        gate.end(request)
    s.broker.memory.unsent += UNSENT_BYTES

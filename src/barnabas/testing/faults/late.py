"""Delays the response to a request that is executed immediately."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from barnabas.server.datapath.network.request import Payload, Request

if TYPE_CHECKING:
    from barnabas.server.datapath.network.request import ApiRoute

Later = Callable[[Callable[[], None]], object]
"""Schedules a function to run after the delay."""


def answer_later(entry: ApiRoute, later: Later, request: Request) -> Payload | None:
    """Let `entry` handle the request now, and use `later` to schedule its response.

    A Produce with acks=0 has no response, so it is not delayed.
    """

    def relay(payload: Payload | None) -> None:
        if payload is None:
            request.no_response()
        else:
            later(partial(request.respond, payload))

    whole = request.frame if len(request.frame) == request.size else bytes(request.view)
    stand_in = Request(
        request.connection,
        whole,
        request.api_key,
        request.api_version,
        request.correlation_id,
        request.body,
    )
    stand_in.entry, stand_in.relay = entry, relay
    stand_in.arrived_ns, stand_in.began_ns = request.arrived_ns, request.began_ns
    payload = entry.handle(stand_in)
    request.exclusive = stand_in.exclusive
    request.patience_ns = stand_in.patience_ns
    if payload is not None:
        relay(payload)
    return None

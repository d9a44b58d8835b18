"""What handlers ask a connection about the listener that its client reached."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from barnabas.server.network.listener import ListenerContext
    from barnabas.server.requests.quotas import Quotas


class Reached:
    """The part of a connection that is the same for all of a listener."""

    __slots__ = ("_context",)

    def __init__(self, context: ListenerContext) -> None:
        self._context = context

    @property
    def tick(self) -> int:
        """Sweeps of the listener so far."""
        return self._context.tick

    @property
    def listener_name(self) -> str:
        """The listener that the client reached."""
        return self._context.name

    @property
    def quotas(self) -> Quotas:
        """What its client may use."""
        return self._context.quotas

    @property
    def on_controller(self) -> bool:
        """Whether that is a controller listener."""
        return self._context.controller

    @property
    def served_keys(self) -> tuple[int, ...]:
        """The APIs that the listener serves."""
        return self._context.served_keys

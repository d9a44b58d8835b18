"""The active controller removes expired delegation tokens. No timer runs while there are no tokens."""

from contextlib import suppress
from typing import TYPE_CHECKING

from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext


class TokenExpiry:
    """Checks for expired tokens at intervals, while this node is active and tokens exist."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._running = False

    def start_if_needed(self) -> None:
        """Start the checks, if this node is the active controller and tokens exist.

        Call this when the node becomes the active controller, and when the tokens change.
        """
        if not self._running and self._needed():
            self._running = True
            self._node.spawn(self._run())

    def _needed(self) -> bool:
        return self._node.metadata.active and bool(self._node.image.delegation_tokens.tokens)

    async def _run(self) -> None:
        from barnabas.server.metadata.controller.tokens import remove_expired

        node = self._node
        while self._needed():
            await node.clock.sleep(node.config.get_int("delegation.token.expiry.check.interval.ms"))
            with suppress(KafkaError):  # if deposed, leave it to the next controller
                while await node.submit(
                    lambda image: remove_expired(image, node.checked_clock.wall_ms())
                ):
                    pass
        self._running = False

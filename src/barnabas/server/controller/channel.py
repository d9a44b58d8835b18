"""`ControllerChannel`: sends requests to the active controller, in this process or another."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from barnabas.client.errors import ClientError
from barnabas.server.scheduling.signal import Signal
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.server.internode import Connector, Peer
    from barnabas.server.metadata_store.store import ActiveController, MetadataStore

Response = TypeVar("Response", bound=Message)

RETRY_MS: Final = 50
TIMEOUT_MS: Final = 60_000


class ControllerChannel:
    """Sends typed requests to the active controller, and retries them while there is none.

    Each API has a separate connection, so that a heartbeat never waits behind a forwarded request.
    `local` handles a request when this node is the active controller.
    """

    def __init__(
        self,
        store: MetadataStore,
        connector: Connector,
        local: Callable[[Message], Awaitable[Message]],
    ) -> None:
        self._store = store
        self._connector = connector
        self._clock = connector.ports.clock
        self._local = local
        self._peers: dict[int, Peer] = {}
        self._closed = False
        self._failing = False
        #: Bytes of the requests that are being forwarded.
        self.forwarding_bytes = 0
        #: Fires when the active controller changes, or when there is none any more.
        self.changed = Signal(self._clock)
        store.on_controller_change(self._controller_changed)

    async def send(
        self, request: Message, response: type[Response], *, timeout_ms: int | None = TIMEOUT_MS
    ) -> Response:
        """Send a request to the active controller, and return its response.

        The caller must check the response's error codes. A request may be carried out twice if a
        response is lost. Raises `KafkaError`: UNSUPPORTED_VERSION, or REQUEST_TIMED_OUT after
        `timeout_ms`. With `timeout_ms=None` it retries for ever.
        """

        async def attempt() -> Response | None:
            if self._store.active:
                answer = cast(Response, await self._local(request))
            else:
                remote = await self.send_remote(request, response)
                if remote is None:
                    return None
                answer = remote
            return None if is_not_controller(answer) else answer

        return await self.retry(attempt, timeout_ms)

    async def retry(
        self, attempt: Callable[[], Awaitable[Response | None]], timeout_ms: int | None
    ) -> Response:
        """Repeat `attempt` until it gives a response. Raises KafkaError REQUEST_TIMED_OUT."""
        with suppress(TimeoutError):
            async with asyncio.timeout(None) as scope:
                timer = None
                if timeout_ms is not None:
                    timer = self._clock.call_later(timeout_ms, lambda: scope.reschedule(0))
                try:
                    while (answer := await attempt()) is None:
                        await self.changed.wait(RETRY_MS)
                    return answer
                finally:
                    if timer is not None:
                        timer.cancel()
        needed = (
            "the controllers must be running and reachable; `barnabas cluster quorum` shows them"
        )
        if self._connector.config.zookeeper is not None:
            needed = "ZooKeeper's servers must be running and reachable"
        raise KafkaError(
            ErrorCode.REQUEST_TIMED_OUT, f"No active controller answered. A majority of {needed}."
        )

    async def send_remote(self, request: Message, response: type[Response]) -> Response | None:
        """Send a request once to the controller on another node.

        Returns None if no controller is known, or if it does not respond.
        """

        endpoint = self._store.controller.endpoint
        if endpoint is None or self._closed:
            return None
        peer = self._peers.get(request.API_KEY)
        if peer is None:
            peer = self._peers[request.API_KEY] = self._connector.peer(
                endpoint.listener, endpoint.host, endpoint.port, purpose="controller-channel"
            )
        try:
            answer = await peer.request(request, response)
        except ClientError:
            self._failing = True
            return None
        self._failing = False
        return answer

    @property
    def reachable(self) -> bool:
        """Whether an active controller is known, and the last attempt to reach one did not fail."""
        return self._store.active or (self._store.controller.node_id >= 0 and not self._failing)

    def close(self) -> None:
        """Close all connections, and open no new ones."""
        self._closed = True
        self._disconnect()

    def _controller_changed(self, controller: ActiveController) -> None:
        del controller
        self._disconnect()
        self.changed.fire()

    def _disconnect(self) -> None:
        peers, self._peers = self._peers, {}
        for peer in peers.values():
            peer.close()


def is_not_controller(response: Any) -> bool:
    """Whether a response says that its sender is not the active controller."""
    if response.API_KEY == _CREATE_TOPICS:
        return any(topic.error_code == ErrorCode.NOT_CONTROLLER for topic in response.topics)
    return bool(getattr(response, "error_code", 0) == ErrorCode.NOT_CONTROLLER)


_CREATE_TOPICS: Final = 19

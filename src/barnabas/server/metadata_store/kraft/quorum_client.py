"""Sends Vote, BeginQuorumEpoch and EndQuorumEpoch to other voters.

Each response is fed to the state machine as an event. A failure is fed as `RequestFailed` after a
backoff, and the state machine decides whether to send the request again.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from barnabas.client.errors import ClientError
from barnabas.server.internode import Connector, Peer
from barnabas.server.metadata_store.kraft.quorum_driver import QuorumDriver
from barnabas.server.metadata_store.kraft.quorum_settings import NetworkSettings
from barnabas.server.metadata_store.raft.effects import Send
from barnabas.server.metadata_store.raft.events import (
    BeginEpochAnswered,
    EndEpochAnswered,
    Event,
    RequestFailed,
    VoteAnswered,
    VoteUnsupported,
)
from barnabas.server.metadata_store.raft.messages import partition_of
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.begin_quorum_epoch_request import BeginQuorumEpochRequest
from barnabas.wire.messages.begin_quorum_epoch_response import BeginQuorumEpochResponse
from barnabas.wire.messages.end_quorum_epoch_response import EndQuorumEpochResponse
from barnabas.wire.messages.vote_request import VoteRequest
from barnabas.wire.messages.vote_response import VoteResponse

log = get_logger("barnabas.quorum")

Response = TypeVar("Response", bound=Message)
Spawn = Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]

NO_ANSWER = (ClientError, KafkaError, TimeoutError)
"""What `call` raises when a node is down, slow, or does not know the request."""
PRE_VOTES_FROM = 2
RETRY_MS = 50


async def call(peer: Peer, request: Message, response: type[Response], timeout_ms: int) -> Response:
    """Connect and send one request, without retries. Raises one of `NO_ANSWER`.

    Connecting and the request each get `timeout_ms`.
    """
    async with asyncio.timeout(timeout_ms / 1000):
        await peer.connect()
    return await peer.request(request, response, timeout_ms=timeout_ms)


class QuorumClient:
    """Keeps a connection to each other voter, with at most one request in flight on it.

    At most one more request is queued. A newer one replaces it, because the older one is outdated.
    """

    def __init__(
        self, driver: QuorumDriver, connector: Connector, settings: NetworkSettings, spawn: Spawn
    ) -> None:
        self._driver = driver
        self._connector = connector
        self._settings = settings
        self._spawn = spawn
        self._clock = connector.ports.clock
        self._peers: dict[int, Peer] = {}
        self._waiting: dict[int, Message] = {}
        self._sending: set[int] = set()

    def send(self, effect: Send) -> None:
        """Queue a request."""
        self._waiting[effect.node_id] = effect.request
        if effect.node_id not in self._sending:
            self._sending.add(effect.node_id)
            self._spawn(self._send_all(effect.node_id))

    def close(self) -> None:
        """Close all connections."""
        for peer in self._peers.values():
            peer.close()

    async def _send_all(self, voter_id: int) -> None:
        while (request := self._waiting.pop(voter_id, None)) is not None:
            peer = self._peer(voter_id)
            if peer is None:
                continue
            try:
                event, settled = await self._exchange(peer, voter_id, request)
            except NO_ANSWER as error:
                log.debug("no answer of voter %s to %s: %s", voter_id, request.NAME, error)
                pause_ms = self._settings.retry_backoff_ms
            else:
                self._driver.feed(event)
                pause_ms = -1 if settled else max(self._settings.retry_backoff_ms, RETRY_MS)
            if pause_ms >= 0 and voter_id not in self._waiting:
                await self._clock.sleep(pause_ms)
                if voter_id not in self._waiting:
                    self._driver.feed(RequestFailed(voter_id))
        self._sending.discard(voter_id)

    async def _exchange(self, peer: Peer, voter_id: int, request: Message) -> tuple[Event, bool]:
        """Send a request. Returns its response as an event, and whether the response is final.

        Only a refused pre-vote is not final, because the voter may grant it when asked again.
        """
        timeout_ms = self._settings.request_timeout_ms + self._driver.slowness.grace_ms
        if isinstance(request, BeginQuorumEpochRequest):
            begun = await call(peer, request, BeginQuorumEpochResponse, timeout_ms)
            return BeginEpochAnswered(voter_id, begun), True
        if not isinstance(request, VoteRequest):
            ended = await call(peer, request, EndQuorumEpochResponse, timeout_ms)
            return EndEpochAnswered(voter_id, ended), True
        asked = partition_of(request)
        async with asyncio.timeout(timeout_ms / 1000):
            connection = await peer.connect()
        if asked.pre_vote and connection.version(VoteRequest) < PRE_VOTES_FROM:
            return VoteUnsupported(voter_id, asked.replica_epoch), True
        response = await peer.request(request, VoteResponse, timeout_ms=timeout_ms)
        result = partition_of(response)
        settled = result is None or result.vote_granted or result.error_code != ErrorCode.NONE
        event = VoteAnswered(voter_id, asked.replica_epoch, asked.pre_vote, response)
        return event, settled or not asked.pre_vote

    def _peer(self, voter_id: int) -> Peer | None:
        voters = self._driver.node.voters
        for known, peer in list(self._peers.items()):
            endpoint = self._settings.endpoint(voters.endpoints(known))
            if endpoint is None or peer.address != (endpoint.host, endpoint.port):
                self._peers.pop(known).close()
        endpoint = self._settings.endpoint(voters.endpoints(voter_id))
        if endpoint is not None and voter_id not in self._peers:
            self._peers[voter_id] = self._connector.peer(*endpoint, purpose="raft-client")
        return self._peers.get(voter_id)

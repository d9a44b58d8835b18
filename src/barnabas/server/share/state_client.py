"""`StateClient`: sends requests to share coordinators, on this broker or on another.

A broker handles the requests of a connection one at a time. So this client keeps only one request
in flight for each broker, API and group. Calls that arrive meanwhile are combined into the next
request.
"""

import asyncio
from collections.abc import Awaitable
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from barnabas.client.errors import ClientError
from barnabas.server.controller.internal_topics import SHARE_STATE
from barnabas.server.coordinators.core.placement import partition_for
from barnabas.server.coordinators.share_coordinator import ShareCoordinator, result_of
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.auto_creation import AutoCreation
    from barnabas.server.coordinators.registry import Coordinators
    from barnabas.server.coordinators.share.apis import R, StateApi
    from barnabas.server.coordinators.share.shard import ShareKey
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.wire.message import Message

#: The errors that are retried. UNKNOWN_TOPIC_OR_PARTITION is one of them because the coordinator's
#: metadata may lag.
TRANSIENT: Final = frozenset(
    {
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)
PATIENCE_MS: Final = 5_000
REQUEST_TIMEOUT_MS: Final = 10_000
PARTITIONS_PER_REQUEST: Final = 100
CONNECTIONS: Final = 4
"""The number of connections to each broker.

Groups are spread over them, so that one group seldom waits while another's write is synced to disk.
"""


class _Route(NamedTuple):
    broker_id: int
    api: StateApi[Any]
    group_id: str


class _Call(NamedTuple):
    key: ShareKey
    part: Message
    result: asyncio.Future[Any]


class StateClient:
    """Finds the coordinator, creating its topic if needed, and retries transient errors."""

    def __init__(
        self,
        node: NodeContext,
        coordinators: Coordinators,
        peers: BrokerPeers,
        auto_creation: AutoCreation,
    ) -> None:
        self._node = node
        self._coordinators = coordinators
        self._peers = peers
        self._auto_creation = auto_creation
        self._queues: dict[_Route, list[_Call]] = {}

    async def call(self, api: StateApi[R], key: ShareKey, part: Message) -> R:
        """Send `part` to the coordinator of the share partition `key`, and return its result.

        `TRANSIENT` errors are retried for `PATIENCE_MS`. After that the result with the error is
        returned.
        """
        node, attempt = self._node, 0
        deadline_ms = node.clock.monotonic_ms() + PATIENCE_MS
        while True:
            if SHARE_STATE not in node.image.topics.by_name:
                await self._auto_creation.create_internal(SHARE_STATE)
            result = await self._send(api, key, part)
            if result.error_code not in TRANSIENT or node.clock.monotonic_ms() >= deadline_ms:
                return result
            await node.published.wait(backoff_ms(attempt, 20, 500, node.ports.random.below))
            attempt += 1

    def _send(self, api: StateApi[R], key: ShareKey, part: Message) -> Awaitable[R]:
        topic, leader = self._node.image.topics.by_name.get(SHARE_STATE), -1
        if topic is not None:
            leader = topic.partitions[partition_for(str(key), len(topic.partitions))].leader
        if leader == self._node.node_id:
            coordinator = cast(ShareCoordinator, self._coordinators.of(SHARE_STATE))
            return result_of(api, key, coordinator.submit(api, key, part))
        call = _Call(key, part, asyncio.get_running_loop().create_future())
        route = _Route(leader, api, key.group_id)
        if route not in self._queues:
            self._queues[route] = []
            self._node.spawn(self._drain(route))
        self._queues[route].append(call)
        return call.result

    async def _drain(self, route: _Route) -> None:
        try:
            while queue := self._queues[route]:
                batch: dict[ShareKey, _Call] = {}
                for call in islice(queue, PARTITIONS_PER_REQUEST):
                    if call.key in batch:
                        break
                    batch[call.key] = call
                del queue[: len(batch)]
                calls = list(batch.values())
                try:
                    results = await self._request(route, calls)
                except ClientError, KafkaError:
                    results = {}
                    # Fail the queued calls too, so that they look up their coordinator again. It
                    # may have moved.
                    calls += queue
                    queue.clear()
                for key, _, future in calls:
                    missing = route.api.result(
                        key.partition, ErrorCode.COORDINATOR_NOT_AVAILABLE, None
                    )
                    if not future.done():
                        future.set_result(results.get(key[1:], missing))
        finally:
            del self._queues[route]

    async def _request(self, route: _Route, calls: list[_Call]) -> dict[tuple[bytes, int], Any]:
        if route.broker_id < 0:
            raise KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE)
        api = route.api
        topics: dict[bytes, list[Message]] = {}
        for call in calls:
            topics.setdefault(call.key.topic_id, []).append(call.part)
        request = api.request(route.group_id, [api.request_topic(*each) for each in topics.items()])
        purpose = f"share-state-{partition_for(route.group_id, CONNECTIONS)}"
        peer = self._peers.shared_peer(route.broker_id, purpose)
        response = await peer.request(request, api.response, timeout_ms=REQUEST_TIMEOUT_MS)
        return {(t.topic_id, p.partition): p for t in response.results for p in t.partitions}

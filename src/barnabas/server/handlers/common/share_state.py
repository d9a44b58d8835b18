"""Serves the five APIs of the share coordinator, which only brokers may call."""

from typing import TYPE_CHECKING, Any, cast

from barnabas.security.operations import Operation
from barnabas.server.controller.internal_topics import SHARE_STATE
from barnabas.server.coordinators.response_handles import FutureHandle
from barnabas.server.coordinators.share.shard import ShareKey
from barnabas.server.coordinators.share_coordinator import ShareCoordinator, result_of
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.coordinators.share.apis import R, StateApi
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.message import Message


async def serve(api: StateApi[R], broker: Broker, request: Request, message: Any) -> Message:
    """Handle one request of the share state API `api`.

    All partitions are submitted to the coordinator before any is awaited, so that they share a
    sync.
    """
    allowed = broker.allowed.cluster(request, Operation.CLUSTER_ACTION)
    if allowed and not (message.group_id and all(t.partitions for t in message.topics)):
        return cast("Message", api.response([]))
    started: list[list[tuple[ShareKey, FutureHandle]]] = []
    async for topic in broker.slices.each(message.topics):
        started.append([])
        async for part in broker.slices.each(topic.partitions):
            key = ShareKey(message.group_id, topic.topic_id, part.partition)
            if allowed:
                coordinator = cast(ShareCoordinator, broker.coordinators.of(SHARE_STATE))
                ticket = coordinator.submit(api, key, part)
            else:
                ticket = FutureHandle()
                ticket.fail(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
            started[-1].append((key, ticket))
    results = []
    for topic, tickets in zip(message.topics, started, strict=True):
        partitions = [await result_of(api, *each) async for each in broker.slices.each(tickets)]
        results.append(api.response_topic(topic.topic_id, partitions))
    return cast("Message", api.response(results))

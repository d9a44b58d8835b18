"""Requests to the controller's balancer, for the command line and the console."""

import asyncio
from contextlib import suppress

from barnabas.client.admin.base import check
from barnabas.client.admin.calls import AdminConfig, Attempt, Calls
from barnabas.client.admin.routes import controller
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.wire.balancer import BalancerStatus
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
)
from barnabas.wire.messages.alter_partition_reassignments_response import (
    AlterPartitionReassignmentsResponse,
)
from barnabas.wire.messages.list_partition_reassignments_request import (
    ListPartitionReassignmentsRequest,
)
from barnabas.wire.messages.list_partition_reassignments_response import (
    ListPartitionReassignmentsResponse,
)
from barnabas.wire.private_tags import BALANCER_STATUS, BALANCER_YIELD, encode_tag, find_tag

TIMEOUT_MS = 5_000


async def balancer_status(cluster: Cluster, timeout_ms: int = TIMEOUT_MS) -> BalancerStatus | None:
    """The balancer's status. None if the controller has none, does not respond, or refuses."""
    request = ListPartitionReassignmentsRequest(timeout_ms, [])
    request.unknown_tags = encode_tag(BALANCER_STATUS)

    async def ask(attempt: Attempt) -> bytes | None:
        response = await attempt.ask(request, ListPartitionReassignmentsResponse)
        check(response.error_code, response.error_message)
        return find_tag(response.unknown_tags, BALANCER_STATUS)

    try:
        payload = await Calls(cluster, AdminConfig()).one(
            ask, route=controller, timeout_ms=timeout_ms
        )
    except ClientError, KafkaError:
        return None
    return None if payload is None else BalancerStatus.decode(payload)


async def interrupt_balancer(cluster: Cluster, *, for_good: bool = False) -> None:
    """Make the balancer cancel its moves and wait, so that the caller can plan its own.

    With `for_good`, it also leaves the layout as it is until the next event.
    Raises `KafkaError` or `ClientError`.
    """
    status = await balancer_status(cluster, cluster.config.api_timeout_ms)
    if status is None or (status.state == "off" and not status.moves and not for_good):
        return
    request = AlterPartitionReassignmentsRequest()
    request.unknown_tags = encode_tag(BALANCER_YIELD, bytes([for_good]))

    async def ask(attempt: Attempt) -> None:
        response = await attempt.ask(request, AlterPartitionReassignmentsResponse)
        check(response.error_code, response.error_message)

    await Calls(cluster, AdminConfig()).one(ask, route=controller, timeout_ms=None)
    # A broker that forwards a request also catches up with the controller's metadata. Otherwise the
    # caller could take a cancelled move's extra replica for part of the replication factor.
    await asyncio.gather(*(_forward_through(cluster, each) for each in cluster.metadata.nodes))


async def _forward_through(cluster: Cluster, broker: int) -> None:
    with suppress(ClientError, KafkaError, TimeoutError):
        async with asyncio.timeout(TIMEOUT_MS / 1000):
            request = ListPartitionReassignmentsRequest(TIMEOUT_MS, [])
            await cluster.ask(request, ListPartitionReassignmentsResponse, node=broker)

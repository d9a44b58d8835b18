"""Routes: functions that choose the node to which each item of an admin call is sent.

There are routes to any node, the controller, a coordinator, a leader, and a broker given by id.
"""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar

from barnabas.client.admin.progress import Failure, K
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, error_code
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.partitions import TopicPartition

GROUP = 0
TRANSACTION = 1


@dataclass(slots=True)
class Routed(Generic[K]):
    """The result of a route: the items grouped by node, and errors for items without a node.

    The node None means any node.
    """

    by_node: dict[int | None, list[K]] = field(default_factory=dict)
    failures: dict[K, Failure] = field(default_factory=dict)

    def add(self, node: int | None, item: K) -> None:
        """Route `item` to `node`."""
        self.by_node.setdefault(node, []).append(item)


Route = Callable[[Cluster, list[K], bool], Awaitable[Routed[K]]]
"""A function that finds the node for each item. Its last argument is True on a retry.

A `KafkaError` or `ClientError` that it raises applies to all items.
"""
T = TypeVar("T", bound=Any)


async def any_node(_cluster: Cluster, items: list[T], _again: bool) -> Routed[T]:
    """Route all items to any available node."""
    return Routed({None: items})


async def controller(cluster: Cluster, items: list[T], again: bool) -> Routed[T]:
    """Route all items to the controller.

    The first attempt goes to any broker, since brokers forward to the controller. A retry goes to
    the node that the metadata names as the controller.
    """
    if not again:
        return Routed({None: items})
    await cluster.refresh()
    known = cluster.metadata.controller
    return Routed({known if known in cluster.metadata.nodes else None: items})


async def all_brokers(cluster: Cluster) -> list[int]:
    """Refresh the metadata and return the ids of all brokers. Raises `KafkaError`, `ClientError`."""
    await cluster.refresh()
    return sorted(cluster.metadata.nodes)


async def brokers(cluster: Cluster, items: list[int], again: bool) -> Routed[int]:
    """Route each item, which is a broker id, to that broker."""
    missing = any(item not in cluster.metadata.nodes for item in items)
    if missing:
        await cluster.refresh()
    routed: Routed[int] = Routed()
    for item in items:
        if item in cluster.metadata.nodes:
            routed.add(item, item)
        else:
            routed.failures[item] = no_broker(item, again)
    return routed


def no_broker(broker: int, is_retry: bool = False) -> KafkaError:
    """The error for an unknown broker id. In a retry, the broker may have left since."""
    hint = "; it may have been fenced" if is_retry else ""
    return KafkaError(ErrorCode.BROKER_NOT_AVAILABLE, f"there is no broker {broker}{hint}")


def broker(node: int | None) -> Route[Any]:
    """Return a route that sends all items to the broker `node`, or to any broker if it is None."""

    async def route(cluster: Cluster, items: list[Any], again: bool) -> Routed[Any]:
        if node is not None and node not in cluster.metadata.nodes:
            await cluster.refresh()
            if node not in cluster.metadata.nodes:
                raise no_broker(node, again)
        return Routed({node: items})

    return route


async def leaders(
    cluster: Cluster, items: list[TopicPartition], again: bool
) -> Routed[TopicPartition]:
    """Route each partition to its leader.

    The metadata is refreshed first on a retry, if a leader is unknown, or if it is older than
    `metadata.max.age.ms`.
    """
    age = cluster.ports.clock.monotonic_ms() - cluster.metadata.updated_ms
    stale = again or age >= cluster.config.metadata_max_age_ms
    if stale or any(cluster.metadata.leader(*item) < 0 for item in items):
        await cluster.refresh(sorted({topic for topic, _ in items}))
    routed: Routed[TopicPartition] = Routed()
    for item in items:
        node = cluster.metadata.leader(*item)
        if node >= 0:
            routed.add(node, item)
        else:
            routed.failures[item] = _leaderless(cluster, item)
    return routed


def _leaderless(cluster: Cluster, item: TopicPartition) -> KafkaError:
    topic, number = item
    state = cluster.metadata.topics.get(topic)
    if state is None:
        return KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"there is no topic {topic!r}")
    if state.error is not ErrorCode.NONE:
        return KafkaError(state.error, f"topic {topic!r}")
    if number not in state.partitions:
        return KafkaError(
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{topic} has no partition {number}"
        )
    return KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, f"partition {topic}-{number} has no leader")


def coordinators(kind: int) -> Route[str]:
    """Return a route that sends each item to its coordinator, looked up on every attempt.

    `kind` is GROUP if the items are group ids, and TRANSACTION if they are transactional ids.
    """

    async def route(cluster: Cluster, items: list[str], _again: bool) -> Routed[str]:
        request = FindCoordinatorRequest(key_type=kind, coordinator_keys=list(items))
        answer = await cluster.ask(request, FindCoordinatorResponse)
        routed: Routed[str] = Routed()
        for each in answer.coordinators:
            if each.error_code != ErrorCode.NONE:
                what = each.error_message or f"looking up the coordinator of {each.key!r}"
                routed.failures[each.key] = KafkaError(error_code(each.error_code), what)
            else:
                routed.add(each.node_id, each.key)
        answered = {each.key for each in answer.coordinators}
        for item in items:
            if item not in answered:
                routed.failures[item] = ClientError(f"no coordinator was found for {item!r}")
        if any(node not in cluster.metadata.nodes for node in routed.by_node):
            await cluster.refresh()
        return routed

    return route


def coordinator(kind: int, key: str) -> Route[Any]:
    """Return a route that sends all items to the coordinator of one group or transactional id."""
    find = coordinators(kind)

    async def route(cluster: Cluster, items: list[Any], again: bool) -> Routed[Any]:
        found = await find(cluster, [key], again)
        for error in found.failures.values():
            raise error
        return Routed(dict.fromkeys(found.by_node, items))

    return route


def by_topic(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Group partition numbers by topic, keeping their order."""
    topics: dict[str, list[int]] = {}
    for topic, number in partitions:
        topics.setdefault(topic, []).append(number)
    return topics

"""Which node to ask about what: any, the controller, a coordinator, a leader, a broker by its id."""

from __future__ import annotations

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
    """Items by the node that is to be asked (None: any), and those for which none is known."""

    by_node: dict[int | None, list[K]] = field(default_factory=dict)
    failures: dict[K, Failure] = field(default_factory=dict)

    def add(self, node: int | None, item: K) -> None:
        """Ask `node` about `item`."""
        self.by_node.setdefault(node, []).append(item)


Route = Callable[[Cluster, list[K], bool], Awaitable[Routed[K]]]
"""Finds nodes for items; the flag marks a retry. A `KafkaError` or `ClientError` from it applies to
all items."""
T = TypeVar("T", bound=Any)


async def any_node(_cluster: Cluster, items: list[T], _again: bool) -> Routed[T]:
    """Whichever node answers."""
    return Routed({None: items})


async def controller(cluster: Cluster, items: list[T], again: bool) -> Routed[T]:
    """Any broker at first, since brokers forward to the controller. On a retry, the node that the
    metadata names as controller."""
    if not again:
        return Routed({None: items})
    await cluster.refresh()
    known = cluster.metadata.controller
    return Routed({known if known in cluster.metadata.nodes else None: items})


async def all_brokers(cluster: Cluster) -> list[int]:
    """The ids of all brokers, as of now. Raises `KafkaError`, `ClientError`."""
    await cluster.refresh()
    return sorted(cluster.metadata.nodes)


async def brokers(cluster: Cluster, items: list[int], _again: bool) -> Routed[int]:
    """The items are broker ids; each goes to that broker."""
    missing = any(item not in cluster.metadata.nodes for item in items)
    if missing:
        await cluster.refresh()
    routed: Routed[int] = Routed()
    for item in items:
        if item in cluster.metadata.nodes:
            routed.add(item, item)
        else:
            routed.failures[item] = no_broker(item)
    return routed


def no_broker(broker: int) -> KafkaError:
    """The error for an unknown broker id."""
    return KafkaError(ErrorCode.BROKER_NOT_AVAILABLE, f"there is no broker {broker}")


def broker(node: int | None) -> Route[Any]:
    """Everything is asked of one broker; None: of any."""

    async def route(cluster: Cluster, items: list[Any], _again: bool) -> Routed[Any]:
        if node is not None and node not in cluster.metadata.nodes:
            await cluster.refresh()
            if node not in cluster.metadata.nodes:
                raise no_broker(node)
        return Routed({node: items})

    return route


async def leaders(
    cluster: Cluster, items: list[TopicPartition], again: bool
) -> Routed[TopicPartition]:
    """The leaders of partitions; metadata is asked for after an error, for partitions that are not
    known, and when it is older than metadata.max.age.ms."""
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
    """The coordinators of groups (GROUP) or of transactional ids (TRANSACTION), looked up each time."""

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
    """The coordinator of one group or transactional id is asked about everything."""
    find = coordinators(kind)

    async def route(cluster: Cluster, items: list[Any], again: bool) -> Routed[Any]:
        found = await find(cluster, [key], again)
        for error in found.failures.values():
            raise error
        return Routed(dict.fromkeys(found.by_node, items))

    return route


def by_topic(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Numbers of partitions by topic, in the order given."""
    topics: dict[str, list[int]] = {}
    for topic, number in partitions:
        topics.setdefault(topic, []).append(number)
    return topics

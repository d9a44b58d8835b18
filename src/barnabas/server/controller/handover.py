"""A controller warns a leader before it replaces it by choice, as for balance or a reassignment.

A lease only rules out fencing. So such a decision waits until the leader has confirmed, in a heartbeat,
that it acknowledges only committed records, or until its lease must have ended. Failover never waits.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, TypeVar

from barnabas.server.metadata.controller.decision import Deciding, Decision
from barnabas.server.metadata.record_types import PartitionChangeRecord
from barnabas.server.scheduling.signal import Signal

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.metadata.controller.sessions import BrokerSessions
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.metadata.steps import Steps

T = TypeVar("T")


class _Unwarned(Exception):
    """A decision would replace leaders on these brokers."""

    def __init__(self, brokers: set[int]) -> None:
        self.brokers = brokers


class Handover:
    """Invariant: each heartbeat of a broker gets the warning until the decision is committed."""

    def __init__(self, node: NodeContext, sessions: BrokerSessions) -> None:
        self._node = node
        self._sessions = sessions
        #: By broker: how many decisions need the warning.
        self._warned: Counter[int] = Counter()
        #: The brokers that have confirmed it, and those that have no lease, such as Kafka's.
        self._ready: set[int] = set()
        self._heard = Signal(node.clock)

    def heard(self, broker_id: int, confirms: bool | None) -> bool:
        """Whether a heartbeat gets the warning. `confirms` is None if the broker does not say."""
        warned = broker_id in self._warned
        if confirms is None or (confirms and warned):
            self._ready.add(broker_id)
        else:
            self._ready.discard(broker_id)
        self._heard.fire()
        return warned

    def reset(self) -> None:
        """Another controller may have answered heartbeats."""
        self._ready.clear()

    async def submit(
        self,
        submit: Callable[[Callable[[MetadataImage], Deciding[T]]], Awaitable[T]],
        decide: Callable[[MetadataImage], Deciding[T]],
    ) -> T:
        """`submit(decide)`. A decision that replaces leaders is made again once they are warned."""
        warned: set[int] = set()

        def check(image: MetadataImage, decision: Decision[T]) -> Decision[T]:
            if brokers := _replaced(image, decision) - warned:
                raise _Unwarned(brokers)
            return decision

        def in_steps(image: MetadataImage, steps: Steps[Decision[T]]) -> Steps[Decision[T]]:
            return check(image, (yield from steps))

        def checked(image: MetadataImage) -> Deciding[T]:
            made = decide(image)
            return check(image, made) if isinstance(made, Decision) else in_steps(image, made)

        try:
            while True:
                try:
                    return await submit(checked)
                except _Unwarned as found:
                    brokers = found.brokers
                warned |= brokers
                self._warned.update(brokers)
                await self._wait_for(brokers)
        finally:
            self._warned -= Counter(warned)

    async def _wait_for(self, brokers: set[int]) -> None:
        node = self._node
        await self._heard.until(
            lambda: not any(map(node.image.cluster.active, brokers - self._ready)),
            max(map(self._sessions.timeout_of, brokers)),
        )


def _replaced(image: MetadataImage, decision: Decision[Any]) -> set[int]:
    """The brokers that lose the lead of a partition to another one."""
    found = set()
    for record in decision.records:
        if isinstance(record, PartitionChangeRecord) and record.leader >= 0:
            leader = image.topics.by_id[record.topic_id].partitions[record.partition_id].leader
            if leader >= 0 and leader != record.leader:
                found.add(leader)
    return found

"""Warns a live leader before the controller replaces it, as in a rebalance or a reassignment.

A leader with a lease acknowledges acks=1 writes before they are replicated. The *lease* comes with
each heartbeat response, and promises only that the broker will not be fenced for silence during a
given time. So a planned election would take the leader by surprise. It would go on acknowledging
writes until it saw the new metadata, and would then have to truncate them.

So a planned change of leaders takes these steps:

1. `Handover.submit` runs the decision. If it would move a leadership away from a broker that has
   not been warned, it is discarded and the broker is added to `_warned`.
2. Each heartbeat response to that broker now carries the `HANDOVER` tag. This is the *warning*.
3. The broker starts to acknowledge only committed records (`Lease.keeps_lead` is false). It
   confirms this in its next heartbeat, which adds it to `_ready`.
4. The decision is run again on the current image, and committed. If the broker does not confirm,
   this happens when it is no longer active, or after its session timeout. By then any lease that it
   got without a warning has ended.
5. The warnings stop. The broker returns to normal once it has applied the metadata that names the
   new leaders.

Apache Kafka's brokers have no lease and do not send the tag. They count as ready.

Failover does not pass through here, and never waits. Nor does a controlled shutdown, in which the
broker gives up its lease by itself.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, TypeVar

from barnabas.server.metadata.controller.decision import Deciding, Decision
from barnabas.server.metadata.record_types import PartitionChangeRecord
from barnabas.server.scheduling.signal import Signal

if TYPE_CHECKING:
    from barnabas.placement.steps import Steps
    from barnabas.server.context import NodeContext
    from barnabas.server.metadata.controller.sessions import BrokerSessions
    from barnabas.server.metadata.image import MetadataImage

T = TypeVar("T")


class _Unwarned(Exception):
    """Aborts a decision that would replace leaders on `brokers`, which have not been warned."""

    def __init__(self, brokers: set[int]) -> None:
        self.brokers = brokers


class Handover:
    """Delays the decisions that replace live leaders, until those leaders are warned.

    Invariant: every heartbeat response to such a broker carries the warning until the decision is
    committed.
    """

    def __init__(self, node: NodeContext, sessions: BrokerSessions) -> None:
        self._node = node
        self._sessions = sessions
        #: For each broker, the number of pending decisions that need it to be warned.
        self._warned: Counter[int] = Counter()
        #: The brokers that have confirmed the warning, and those that use no lease, such as
        #: Kafka's.
        self._ready: set[int] = set()
        self._heard = Signal(node.clock)

    def heard(self, broker_id: int, confirms: bool | None) -> bool:
        """Note a broker's heartbeat, and return whether the response must carry the warning.

        `confirms` is whether the broker has confirmed a warning, or None if it sent no such tag.
        """
        warned = broker_id in self._warned
        if confirms is None or (confirms and warned):
            self._ready.add(broker_id)
        else:
            self._ready.discard(broker_id)
        self._heard.fire()
        return warned

    def reset(self) -> None:
        """Forget the confirmations, because another controller may have granted leases since."""
        self._ready.clear()

    async def submit(
        self,
        submit: Callable[[Callable[[MetadataImage], Deciding[T]]], Awaitable[T]],
        decide: Callable[[MetadataImage], Deciding[T]],
    ) -> T:
        """Call `submit(decide)`, after warning any leaders that the decision replaces.

        `decide` runs again after each wait, because the image may have changed.
        """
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
    """The brokers that would lose the leadership of a partition to another broker."""
    found = set()
    for record in decision.records:
        if isinstance(record, PartitionChangeRecord) and record.leader >= 0:
            leader = image.topics.by_id[record.topic_id].partitions[record.partition_id].leader
            if leader >= 0 and leader != record.leader:
                found.add(leader)
    return found

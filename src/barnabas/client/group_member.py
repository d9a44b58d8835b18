"""Group membership with a rebalance protocol that the caller defines, as Streams and Connect do."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Protocol

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.consumer.member import MemberShell
from barnabas.client.errors import ClientError
from barnabas.client.membership.events import (
    Compute,
    Computed,
    Effect,
    Evicted,
    GroupConfig,
    Leave,
    OpaqueEffect,
    Prepare,
    Prepared,
    Rejoin,
    Synced,
    Tick,
)
from barnabas.client.membership.opaque import OpaqueMember
from barnabas.wire.errors import KafkaError


class GroupProtocol(Protocol):
    """The callbacks through which the caller takes part in rebalances.

    The async methods are called one at a time, in order, while heartbeats continue. Each may take
    `max_poll_interval_ms` before the group proceeds without this member.

    An exception ends the membership. The one exception to that is a retriable error from `assign`,
    which is called again in a new rebalance.
    """

    async def prepare(self) -> Sequence[tuple[str, bytes]]:
        """Return the protocols to offer, as (name, metadata). Called before each JoinGroup."""

    async def assign(self, generation: Compute) -> Mapping[str, bytes]:
        """Return the assignment of each member, by member id. Called on the group's leader."""

    async def assigned(self, result: Synced) -> None:
        """Called when a rebalance is complete. The next `prepare` waits for this to return."""

    async def lost(self) -> None:
        """Called when the member was evicted. It rejoins, but others may have taken over its work."""

    def ended(self, error: Exception) -> None:
        """Called when the membership has ended permanently. The caller must close the member."""


class GroupMember(MemberShell[OpaqueMember]):
    """A member of a group with a caller-defined protocol. It starts to join when it is created.

    To end the membership, call `leave` (optional) and then `close`.
    """

    def __init__(
        self, cluster: Cluster, config: GroupConfig, protocol_type: str, protocol: GroupProtocol
    ) -> None:
        self.coordinator = Coordinator(cluster, config.group_id)
        super().__init__(cluster, OpaqueMember(config, protocol_type), self.coordinator)
        self._protocol = protocol
        self._steps: asyncio.Queue[OpaqueEffect] = asyncio.Queue()
        self._spawn(self._work())
        self.feed(Tick())

    def rejoin(self, reason: str) -> None:
        """Trigger a rebalance. If one is in progress, another follows it."""
        self.feed(Rejoin(reason))

    async def close(self) -> None:
        """Stop the member's tasks, and disconnect from the coordinator."""
        self.core.step(Leave(stay=True), self._clock.monotonic_ms())
        await super().close()
        self.coordinator.forget()

    def _end(self, error: Exception) -> None:
        self._protocol.ended(error)

    def _carry_out(self, effect: Effect) -> None:
        if isinstance(effect, Prepare | Compute | Synced | Evicted):
            self._steps.put_nowait(effect)

    async def _work(self) -> None:
        while True:
            match step := await self._steps.get():
                case Prepare():
                    self.feed(Prepared(await self._protocol.prepare()))
                case Compute():
                    self.feed(Computed(step.generation, await self._compute(step)))
                case Synced():
                    await self._protocol.assigned(step)
                case Evicted():
                    await self._protocol.lost()

    async def _compute(self, step: Compute) -> Mapping[str, bytes] | None:
        try:
            return await self._protocol.assign(step)
        except (ClientError, KafkaError) as error:
            if isinstance(error, KafkaError) and not error.code.retriable:
                raise
            self._cluster.retry_log.failed("Assigning the group's work", error)
            return None

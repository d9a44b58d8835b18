"""The table of coordinators, and `Coordinators`, which creates each one on first use.

To add a kind of coordinator, add an entry to `KINDS`. It then gets the same loading, request
timeouts, shutdown and metrics as the others. A coordinator's module is imported on first use, so a
node without groups starts faster.
"""

from functools import cached_property
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, cast

from barnabas.server.controller.internal_topics import (
    CONSUMER_OFFSETS,
    SHARE_STATE,
    TRANSACTION_STATE,
)
from barnabas.server.coordinators.markers import Marker, MarkerWriter
from barnabas.server.coordinators.parts import CoordinatorParts, ShardLogs

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.producer_ids import ProducerIdAllocator
    from barnabas.server.coordinators.group_coordinator import GroupCoordinator
    from barnabas.server.coordinators.remote import RemoteTransactions
    from barnabas.server.coordinators.runtime import CoordinatorRuntime
    from barnabas.server.coordinators.transaction_coordinator import TransactionCoordinator
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.replicas.producer_state_limit import ProducerStateLimit


class Coordinator(Protocol):
    """The interface that the registry needs. A coordinator is built from `CoordinatorParts`."""

    runtime: CoordinatorRuntime[Any]

    def publish(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        """Apply a change of the cluster metadata."""

    def stop(self) -> None:
        """Called when the node stops."""


class Kind(NamedTuple):
    """A kind of coordinator."""

    name: str
    """The kind's label in metrics."""
    factory: str
    """The coordinator's class, as `module:Class` within this package."""


#: The kinds of coordinator, by the internal topic that holds their records.
KINDS: Final = {
    CONSUMER_OFFSETS: Kind("group", "group_coordinator:GroupCoordinator"),
    TRANSACTION_STATE: Kind("transaction", "transaction_coordinator:TransactionCoordinator"),
    SHARE_STATE: Kind("share", "share_coordinator:ShareCoordinator"),
}


class Coordinators:
    """The coordinators of one node."""

    def __init__(
        self,
        node: NodeContext,
        logs: ShardLogs,
        producer_ids: ProducerIdAllocator,
        producer_state_limit: ProducerStateLimit,
        peers: BrokerPeers,
    ) -> None:
        self._node = node
        self._peers = peers
        self.markers = MarkerWriter(
            node,
            logs.partitions,
            producer_state_limit,
            lambda leader, marker, places: self.remote.write_markers(leader, marker, places),
            self._offsets_marked,
        )
        self._parts = CoordinatorParts(
            node, logs, producer_ids, producer_state_limit, self.markers, peers
        )
        self._created: dict[str, Coordinator] = {}
        self._stopped = False

    def of(self, topic: str) -> Coordinator:
        """The coordinator whose records are in `topic`. It is created on the first call."""
        if topic not in self._created:
            create = resolve_name(f"{__package__}.{KINDS[topic].factory}")
            self._created[topic] = create(self._parts)
            if self._stopped:
                self._created[topic].runtime.stop()
        return self._created[topic]

    @cached_property
    def groups(self) -> GroupCoordinator:
        """The group coordinator."""
        return cast("GroupCoordinator", self.of(CONSUMER_OFFSETS))

    @cached_property
    def transactions(self) -> TransactionCoordinator:
        """The transaction coordinator."""
        return cast("TransactionCoordinator", self.of(TRANSACTION_STATE))

    @cached_property
    def remote(self) -> RemoteTransactions:
        """The client for the transaction coordinators and partitions on other brokers."""
        from barnabas.server.coordinators.remote import RemoteTransactions

        return RemoteTransactions(self._node, self._peers)

    @property
    def used_groups(self) -> GroupCoordinator | None:
        """The group coordinator if it has been created, and otherwise None."""
        return self.groups if CONSUMER_OFFSETS in self._created else None

    def _in_use(self) -> list[tuple[Kind, Coordinator]]:
        return [(kind, self._created[t]) for t, kind in KINDS.items() if t in self._created]

    def runtimes(self) -> list[tuple[str, CoordinatorRuntime[Any]]]:
        """The (kind name, runtime) of each coordinator that has been created."""
        return [(kind.name, each.runtime) for kind, each in self._in_use()]

    def start(self) -> None:
        """Load the coordinators' state from earlier runs, to resume sessions and transactions."""
        for topic in KINDS:
            if topic in self._node.image.topics.by_name:
                self.of(topic).runtime.load_all()

    def publish(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        """Pass a change of the cluster metadata to each coordinator that has been created."""
        for _, each in self._in_use():
            each.publish(old, new, delta)

    def leads(self, topic: str, index: int) -> None:
        """Have the topic's coordinator, if it has one, load a partition that this broker now leads.

        The load does not wait for a request, because transactions must end and sessions must expire
        even if no client sends one.
        """
        if topic in KINDS and not self._stopped:
            self.of(topic).runtime.load(index)

    def _offsets_marked(self, index: int, marker: Marker) -> None:
        if (groups := self.used_groups) is not None:
            groups.runtime.marker(
                index, marker.producer_id, marker.producer_epoch, commit=marker.commit
            )

    def expire(self, now_ms: int) -> None:
        """Fail the requests that have waited too long for their records to be committed."""
        for _, each in self._in_use():
            each.runtime.expire(now_ms)

    def stop(self) -> None:
        """Stop all coordinators. Any coordinator that is created later is stopped immediately."""
        self._stopped = True
        for _, each in self._in_use():
            each.stop()

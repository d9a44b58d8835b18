"""A view of a broker that refuses some partitions. The real request handlers run on it."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.replicas.partition_table import Found, Partitions
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.broker import Broker

Refuse = Callable[[str, int], ErrorCode]
"""Takes a topic and a partition, and returns the error to refuse it with, or NONE to serve it."""


class View:
    """Stands in for `Broker`. It replaces `partitions`, and forwards every other attribute."""

    def __init__(self, broker: Broker, refuse: Refuse) -> None:
        self._broker = broker
        self.partitions = _RefusingPartitions(broker.partitions, refuse)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._broker, name)


def view(broker: Broker, refuse: Refuse) -> Broker:
    """Return a view of `broker` that does not serve the partitions for which `refuse` has an error."""
    return cast("Broker", View(broker, refuse))


class _RefusingPartitions:
    """`Partitions` that refuses some lookups."""

    def __init__(self, partitions: Partitions, refuse: Refuse) -> None:
        self._partitions = partitions
        self._refuse = refuse
        #: This stays empty, so that every lookup goes through `get`.
        self.by_topic: dict[str, dict[int, HostedPartition]] = {}

    def get(self, topic: str, index: int) -> Found:
        """Return the injected error, if any, and otherwise the result of `Partitions.get`."""
        return self._refuse(topic, index) or self._partitions.get(topic, index)

    async def open(self, topic: str, index: int) -> HostedPartition | ErrorCode:
        """Return the injected error, if any, and otherwise the result of `Partitions.open`."""
        return self._refuse(topic, index) or await self._partitions.open(topic, index)

    def opened(self, topic: str, index: int) -> HostedPartition | None:
        """Return None for a refused partition, and otherwise the result of `Partitions.opened`."""
        return None if self._refuse(topic, index) else self._partitions.opened(topic, index)

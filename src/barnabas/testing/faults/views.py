"""A node as some handlers are to see it: they run as they are, on what is said here."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

from barnabas.server.replicas.partition import HostedPartition
from barnabas.server.replicas.partition_table import Found, Partitions
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.broker import Broker

Refuse = Callable[[str, int], ErrorCode]
"""Why a partition, by topic and number, is not served; NONE when it is."""


class View:
    """`Broker` with other partitions; all else is the node's."""

    def __init__(self, broker: Broker, refuse: Refuse) -> None:
        self._broker = broker
        self.partitions = _Door(broker.partitions, refuse)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._broker, name)


def view(broker: Broker, refuse: Refuse) -> Broker:
    """The node, without the partitions that are refused."""
    return cast("Broker", View(broker, refuse))


class _Door:
    """`Partitions` as handlers use them. No short ways that lead past it are remembered."""

    def __init__(self, partitions: Partitions, refuse: Refuse) -> None:
        self._partitions = partitions
        self._refuse = refuse
        self.produced_by_id: dict[bytes, HostedPartition] = {}
        self.produced_by_name: dict[bytes, HostedPartition] = {}

    def get(self, topic: str, index: int) -> Found:
        """See `Partitions.get`."""
        return self._refuse(topic, index) or self._partitions.get(topic, index)

    async def open(self, topic: str, index: int) -> HostedPartition | ErrorCode:
        """See `Partitions.open`."""
        return self._refuse(topic, index) or await self._partitions.open(topic, index)

    def remember_produced(self, hosted: HostedPartition, head: bytes, *, by_id: bool) -> None:
        """See `Partitions.remember_produced`."""

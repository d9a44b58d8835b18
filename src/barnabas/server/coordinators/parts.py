"""The dependencies that the node passes to each coordinator."""

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.producer_ids import ProducerIdAllocator
    from barnabas.server.coordinators.markers import MarkerWriter
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.partition_table import Partitions
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.replicas.producer_state_limit import ProducerStateLimit


class ShardLogs(NamedTuple):
    """Access to the partitions of the internal topics in which coordinators keep their records."""

    partitions: Partitions
    has_files: Callable[[str, int], bool]
    """Whether a partition (topic, index) has a log directory on this node."""
    on_damage: Callable[[Log, int], None]
    """Called with the offset of a damaged batch."""
    on_failure: Callable[[HostedPartition, Exception], None]
    """Called when a partition cannot be read."""


class CoordinatorParts(NamedTuple):
    """The node's services that coordinators use. It is the only argument of their constructors."""

    node: NodeContext
    logs: ShardLogs
    producer_ids: ProducerIdAllocator
    producer_state_limit: ProducerStateLimit
    markers: MarkerWriter
    peers: BrokerPeers

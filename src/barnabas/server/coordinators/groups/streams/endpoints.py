"""Builds the list of which instance hosts which partitions, for members' interactive queries."""

from bisect import bisect_left
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.streams.member import StreamsMember, Task, by_subtopology
from barnabas.server.coordinators.groups.streams.topology import Layout, Topology, inputs
from barnabas.wire.messages.streams_group_heartbeat_response import (
    Endpoint,
    EndpointToPartitions,
    TopicPartition,
)

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.streams.group import StreamsGroup

_INT32_MAX: Final = (1 << 31) - 1


def endpoints_epoch(
    group: StreamsGroup, old: StreamsMember | None, new: StreamsMember, layout: Layout
) -> int:
    """A number that identifies the group's endpoints and their partitions; 0 if there are none.

    It is computed as if the member `new` had replaced `old`. Clients only echo the number, so it
    can be a hash instead of a counter, and it needs no record to survive a failover.
    """
    digest = group.endpoints_digest
    if old != new:
        digest ^= new.endpoint_digest ^ (old.endpoint_digest if old else 0)
    return digest and 1 + (digest ^ layout.metadata_hash) % _INT32_MAX


def partitions_by_endpoint(
    members: Iterable[StreamsMember], topology: Topology, layout: Layout
) -> list[EndpointToPartitions]:
    """The input partitions of the active and standby tasks of each member that has an endpoint."""

    def partitions(tasks: Iterable[Task]) -> list[TopicPartition]:
        found = (
            TopicPartition(topic, numbers[: bisect_left(numbers, layout.partitions.get(topic, 0))])
            for name, numbers in by_subtopology(tasks)
            if name in topology.subtopologies
            for topic in inputs(topology.subtopologies[name])
        )
        return [each for each in found if each.partitions]

    return [
        EndpointToPartitions(Endpoint(*each.profile.endpoint), *map(partitions, each.assigned))
        for each in members
        if each.profile.endpoint is not None
    ]

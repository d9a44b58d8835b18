"""`EventStores`: gives each open replica of a store its `EventPartition`."""

import asyncio
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

from barnabas.client.node_status import Condition, Trouble
from barnabas.server.events.index import Indexing
from barnabas.server.events.partition import JOINING_LAG, EventPartition
from barnabas.server.metadata.controller.store_rules import without_stores

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.replication import Replication


class EventStores:
    """The replicas of stores on one broker."""

    def __init__(self, node: NodeContext, replication: Replication) -> None:
        self._indexing, self._replication = Indexing(node), replication
        self.partitions: dict[HostedPartition, EventPartition] = {}

    def of(self, hosted: HostedPartition) -> EventPartition:
        """The `EventPartition` of a store's replica, whose task is started if necessary."""
        found = self.partitions.get(hosted)
        if found is None:
            found = EventPartition(self._indexing, self._replication, hosted)
            self.partitions[hosted] = found
            self._indexing.node.spawn(found.run(partial(self.partitions.pop, hosted)))
        return found

    async def save(self) -> None:
        """Write the indexes, because the node stops."""
        await asyncio.gather(*(each.save() for each in self.partitions.values()))

    def conditions(self) -> Iterator[Condition]:
        """The problems of these replicas, for `barnabas doctor`."""
        unfit = without_stores(self._indexing.node.image)
        for hosted, each in self.partitions.items():
            name = f"{hosted.topic}-{hosted.index}"
            for broker in unfit.intersection(hosted.replica.replicas):
                yield Condition(Trouble.STORE_UNSERVED, name, f"broker {broker}")
            if each.problem is not None:
                yield Condition(Trouble.STORE_FAILS, name, each.problem[1] or each.problem[0].name)
            elif each.lag >= JOINING_LAG:
                yield Condition(Trouble.STORE_INDEXING, name, f"{each.lag} records are left")
            if each.stamp.strays:
                yield Condition(Trouble.STORE_STRAYS, name, f"{each.stamp.strays} in {name}")

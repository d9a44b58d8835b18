"""Lets clients see leaders move on a single node.

The node opens a second address, and announces it in its metadata as another node. Both addresses
serve the same logs. A request for a partition that goes to the address of the non-leader is
refused, and the response names the new leader and its epoch.
"""

from typing import TYPE_CHECKING, Final, cast

from barnabas.server.broker import Broker, NodeAddress
from barnabas.server.controller.topics import INTERNAL_TOPICS
from barnabas.server.handlers.common.dispatch import build_table
from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.image import BrokerRegistration, MetadataImage, Topic
from barnabas.server.metadata.image.partition import Partition
from barnabas.server.metadata.record_types import PartitionChangeRecord
from barnabas.testing.faults.views import View
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.network.listener import ListenerContext
    from barnabas.server.node import Node

LISTENER: Final = "SECOND"


class Leaders:
    """The partition leaders as clients see them. Use it only on the node's event loop."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._own = node.broker.node_id
        self._other = self._own + 1
        self._port = 0
        #: The leader and epoch of each partition that has moved, by topic id and partition.
        self._moved: dict[tuple[bytes, int], tuple[int, int]] = {}
        self._seen: MetadataImage | None = None
        self._client_image: MetadataImage | None = None

    async def open(self) -> None:
        """Open the second address. Raises `OSError`."""
        context = await self._node.open_extra_listener(LISTENER, self.seat(self._other))
        assert context.socket is not None
        self._port = context.socket.address[1]

    def seat(self, node_id: int) -> Broker:
        """Return the view of the broker that the handlers of the node `node_id` use."""
        return cast(Broker, _NodeView(self._node.broker, self, node_id))

    def seat_handlers(self, context: ListenerContext) -> None:
        """Replace an existing listener's handlers with those of the first of the two nodes."""
        if context.controller or context.name == LISTENER:
            return
        for connection in list(context.connections):
            # End a waiting fetch. It belongs to the old handlers, which know only one node.
            if connection.parked is not None:
                connection.parked.hurry()
        table = build_table(self.seat(self._own), controller=False)
        for at, entry in table.items():
            entry.count = context.table[at].count
        context.table.update(table)

    def at(self, listener: str) -> Broker:
        """Return the view of the broker for requests that arrive on the listener with this name."""
        return self.seat(self._other if listener == LISTENER else self._own)

    async def move(self, topic: str, index: int) -> int:
        """Move a partition to the node that does not lead it, and return that node's id.

        Raises `KafkaError` if the partition does not exist.
        """
        broker = self._node.broker
        found = broker.image.topics.by_name.get(topic)
        partition = None if found is None else found.partitions.get(index)
        if found is None or partition is None:
            raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"there is no {topic}-{index}")
        key = (found.id, index)
        leader = self._own if self.leader(topic, index) == self._other else self._other
        self._moved[key] = (leader, partition.leader_epoch + 1)
        await self._begin_epoch(topic, key)
        return leader

    async def end(self) -> None:
        """Move all leaders back and return to one node."""
        moved, self._moved = self._moved, {}
        self._client_image = None
        topics = self._node.broker.image.topics.by_id
        for key in moved:
            if key[0] in topics:
                await self._begin_epoch(topics[key[0]].name, key)

    async def _begin_epoch(self, topic: str, key: tuple[bytes, int]) -> None:
        """Fail the requests waiting at the old leader, and begin the new epoch in the logs."""
        self._client_image = None
        broker = self._node.broker
        broker.partitions.drop(topic, key[1], ErrorCode.NOT_LEADER_OR_FOLLOWER)
        change = PartitionChangeRecord(key[1], key[0], leader=self._own)
        await broker.submit(lambda _: Decision([change], None))

    # -- metadata for clients --

    def leader(self, topic: str, index: int) -> int | None:
        """The id of the partition's leader, or None if there is no such partition."""
        partition = self.image.topics.partition(topic, index)
        return None if partition is None else partition.leader

    @property
    def image(self) -> MetadataImage:
        """The metadata image for clients. It shows the second node only while a leader is moved.

        The second address stays open after that, and directs its clients to the first.
        """
        real = self._node.broker.image
        if self._client_image is None or self._seen is not real:
            self._seen, self._client_image = real, self._picture(real)
        return self._client_image

    def _picture(self, real: MetadataImage) -> MetadataImage:
        first, second = self._registrations(real.cluster.brokers[self._own])
        brokers = {**real.cluster.brokers, first.id: first}
        if self._moved:
            brokers[second.id] = second
        by_id, by_name = dict(real.topics.by_id), dict(real.topics.by_name)
        for (topic_id, index), (leader, epoch) in self._moved.items():
            topic = by_id.get(topic_id)
            if topic is not None:
                moved = self._led(topic.partitions[index], leader, epoch)
                topic = Topic(topic.name, topic.id, {**topic.partitions, index: moved})
                by_id[topic_id] = by_name[topic.name] = topic
        return real._replace(
            cluster=real.cluster._replace(brokers=brokers),
            topics=real.topics._replace(by_id=by_id, by_name=by_name),
        )

    def _registrations(
        self, own: BrokerRegistration
    ) -> tuple[BrokerRegistration, BrokerRegistration]:
        """Return the registrations of the two nodes.

        Each has an endpoint for the second listener too, so a client learns both addresses
        whichever listener it uses.
        """
        (one, *_) = own.endpoints
        first = own._replace(endpoints=(*own.endpoints, one._replace(name=LISTENER)))
        endpoints = tuple(each._replace(port=self._port) for each in first.endpoints)
        return first, first._replace(id=self._other, endpoints=endpoints)

    def _led(self, partition: Partition, leader: int, epoch: int) -> Partition:
        both = (self._own, self._other)
        return partition._replace(
            replicas=both,
            isr=both,
            directories=partition.directories * 2,
            leader=leader,
            leader_epoch=max(epoch, partition.leader_epoch),
        )


class _NodeView(View):
    """The `Broker` that one of the two nodes' handlers see. It refuses the other's partitions."""

    def __init__(self, broker: Broker, leaders: Leaders, node_id: int) -> None:
        super().__init__(broker, self._refuse)
        self._leaders = leaders
        self._id = node_id

    @property
    def image(self) -> MetadataImage:
        """The metadata image with the moved leaders."""
        return self._leaders.image

    def nodes(self, client: Connection, *, include_fenced: bool = False) -> list[NodeAddress]:
        """Run `Broker.nodes` on this view, so that it can list the second node."""
        return Broker.nodes(cast(Broker, self), client, include_fenced=include_fenced)

    def nodes_to_list(self, client: Connection) -> list[NodeAddress]:
        """Run `Broker.nodes_to_list` on this view, so that it can list the second node."""
        return Broker.nodes_to_list(cast(Broker, self), client)

    def _refuse(self, topic: str, index: int) -> ErrorCode:
        if topic in INTERNAL_TOPICS or self._leaders.leader(topic, index) in (self._id, None):
            return ErrorCode.NONE
        return ErrorCode.NOT_LEADER_OR_FOLLOWER

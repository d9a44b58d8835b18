"""`ShareService`: builds the parts that serve share groups on a node."""

from functools import partial
from typing import TYPE_CHECKING

from barnabas.server.share.backlog import Backlog
from barnabas.server.share.dead_letters import DeadLetterWriter
from barnabas.server.share.offsets import ShareOffsets
from barnabas.server.share.queue_retention import QueueRetention
from barnabas.server.share.reading import LogReader
from barnabas.server.share.sessions import ShareSessions
from barnabas.server.share.state_client import StateClient

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.auto_creation import AutoCreation
    from barnabas.server.controller.channel import ControllerChannel
    from barnabas.server.coordinators.parts import ShardLogs
    from barnabas.server.coordinators.registry import Coordinators
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.tiers.service import TieredStorage


class ShareService:
    """A node's share group services.

    `sessions` serves the partitions that this node leads. `offsets` manages the share partitions of
    the groups that it coordinates.
    """

    def __init__(
        self,
        node: NodeContext,
        logs: ShardLogs,
        coordinators: Coordinators,
        peers: BrokerPeers,
        channel: ControllerChannel,
        auto_creation: AutoCreation,
        tiers: TieredStorage | None,
    ) -> None:
        state = StateClient(node, coordinators, peers, auto_creation)
        dead_letters = DeadLetterWriter(node, logs.partitions, peers, channel)
        reader = partial(LogReader, logs=logs, executor=node.executor, tiers=tiers)
        self.sessions = ShareSessions(node, reader, state, dead_letters)
        self.offsets = ShareOffsets(node, coordinators, state, logs.partitions, peers)
        self.retention = QueueRetention(node, state, self.offsets, peers)
        self.backlog = Backlog(node, logs.partitions, reader, state, self.sessions, self.retention)

"""What a broker does differently for a partition while the balancer, or a user, moves it."""

from typing import TYPE_CHECKING

from barnabas.placement.nodes import Nodes
from barnabas.placement.replicas import ends_on_join
from barnabas.server.quotas.replication import is_listed
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.log.manager import LogManager
    from barnabas.server.metadata.balancer.ledger import Move
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.metadata.image.partition import Partition


class BalancerMoves:
    """The balancer's running moves, as of the latest image."""

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self._nodes = Nodes()
        self._moves: dict[TopicPartition, Move] = {}
        #: The replicas that are being copied into each log directory, if there are several.
        self._incoming: dict[str, set[TopicPartition]] = {}

    def follow(self, image: MetadataImage) -> None:
        """Adopt an image. A move begins and ends with a change of its partition."""
        self._nodes = image.cluster.nodes
        if len(image.cluster.brokers) > 1 or self._moves:
            from barnabas.server.metadata.balancer.ledger import running_moves

            self._moves = running_moves(image)
        for keys in self._incoming.values():
            for key in list(keys):
                found = image.topics.partition(*key)
                if found is None or self._node_id not in found.adding_replicas:
                    keys.remove(key)

    def adds(self, key: TopicPartition) -> bool:
        """Whether a move is adding this broker's replica of a partition."""
        return key in self._moves and self._moves[key].target == self._node_id

    def adjust(self, hosted: HostedPartition, partition: Partition, least: int) -> None:
        """Set a partition's throttles, and its minimum ISR to `least`, as far as its move allows.

        Only the balancer's own throttle applies to its moves. Kafka's throttles count new writes
        too, so one that a tool has left behind could keep a move from ever ending.
        """
        key, config = (hosted.topic, hosted.index), hosted.config
        sends = is_listed(config.leader_throttled_replicas, hosted.index, self._node_id)
        receives = is_listed(config.follower_throttled_replicas, hosted.index, self._node_id)
        hosted.leader_throttled = sends and key not in self._moves
        hosted.follower_throttled = receives or self.adds(key)
        adding = partition.adding_replicas
        # The minimum is capped at the number of replicas. If the new one counted, a topic with one
        # replica and a minimum of two would refuse writes for the whole move. Leaving it out is safe
        # only if the move ends as it joins the ISR. Otherwise it could drop into the ELR, and stay
        # eligible while records are committed without it.
        if ends_on_join(partition) and adding[0] not in partition.elr:
            least = min(least, len(partition.replicas) - 1)
        if self._nodes.surplus(partition.replicas):
            # The data path counts brokers, so each second copy on a node raises the minimum. Such
            # a partition's ISR changes only with the metadata (`isr.py`), which calls this again.
            least = min(least, self._nodes.count(partition.replicas))
            least += len(self._nodes.surplus(partition.isr))
        hosted.min_insync_replicas = least

    def directory(
        self, key: TopicPartition, partition: Partition, logs: LogManager
    ) -> LogDirectory | None:
        """Choose the directory for a replica that a move adds. None for any other replica.

        The balancer has checked the directory with the most free space. A user's plan counts on the
        space of all directories, so its replicas are dealt out in proportion to that.
        """
        if self._node_id not in partition.adding_replicas or key in logs.homes:
            return None
        homes = [each for each in logs.live if each.path not in logs.cordoned]
        if len(homes) < 2:
            return None

        def share(home: LogDirectory) -> tuple[int, int]:
            rivals = 0 if self.adds(key) else len(self._incoming.get(home.path, set()))
            return home.volume.usable // (1 + rivals), -len(home.partitions)

        chosen = max(homes, key=share)
        self._incoming.setdefault(chosen.path, set()).add(key)
        return chosen

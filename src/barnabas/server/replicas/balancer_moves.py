"""What a broker does differently for a partition while the balancer moves it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from barnabas.server.quotas.replication import is_listed
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.log.manager import LogManager
    from barnabas.server.metadata.balancer.ledger import Move
    from barnabas.server.metadata.image import MetadataImage


class BalancerMoves:
    """The balancer's running moves, as of the latest image."""

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self._moves: dict[TopicPartition, Move] = {}

    def follow(self, image: MetadataImage) -> None:
        """Adopt an image. A move begins and ends with a change of its partition."""
        if len(image.cluster.brokers) > 1 or self._moves:
            from barnabas.server.metadata.balancer.ledger import running_moves

            self._moves = running_moves(image)

    def adds(self, key: TopicPartition) -> bool:
        """Whether a move is adding this broker's replica of a partition."""
        return key in self._moves and self._moves[key].target == self._node_id

    def adjust(self, hosted: HostedPartition) -> None:
        """Set a partition's throttle and minimum ISR, from its configs and its move if it has one."""
        key, config = (hosted.topic, hosted.index), hosted.config
        listed = is_listed(config.follower_throttled_replicas, hosted.index, self._node_id)
        hosted.follower_throttled = listed or self.adds(key)
        hosted.min_insync_replicas = config.min_insync_replicas
        if move := self._moves.get(key):
            # The minimum is capped at the number of replicas. If the new one counted, a topic with
            # one replica and a minimum of two would refuse writes for the whole move.
            hosted.min_insync_replicas = min(config.min_insync_replicas, len(move.before))

    def directory(self, key: TopicPartition, logs: LogManager) -> LogDirectory | None:
        """For a replica that a move adds, the directory whose space the controller has checked."""
        homes = (
            [each for each in logs.live if each.path not in logs.cordoned] if self.adds(key) else []
        )
        return max(homes, key=lambda each: each.volume.usable, default=None)

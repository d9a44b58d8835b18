"""Fetching from the closest replica (KIP-392), as Kafka's RackAwareReplicaSelector does it."""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from barnabas.server.datapath.state.replica import Replica
    from barnabas.server.metadata.image.cluster import ClusterImage

LEADER: Final = -1


def closest_replica(cluster: ClusterImage, replica: Replica, rack: str, offset: int) -> int:
    """The in-sync follower in the consumer's rack that has `offset`, or `LEADER`.

    The leader is preferred if it is in that rack. Among several followers, the one with the longest
    log is chosen, and then the one that caught up most recently.
    """

    def in_rack(broker_id: int) -> bool:
        broker = cluster.brokers.get(broker_id)
        return broker is not None and broker.active and broker.rack == rack

    if in_rack(replica.node_id):
        return LEADER
    candidates = [
        (follower.end_offset, follower.goal_ms, follower.id)
        for follower in replica.followers.values()
        if follower.id in replica.isr
        and follower.log_start_offset <= offset <= follower.end_offset
        and in_rack(follower.id)
    ]
    return max(candidates)[2] if candidates else LEADER

"""Reads the first or last offsets of partitions from their leaders, on any broker."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from barnabas.client.errors import ClientError
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import list_offsets_request as list_request
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.replicas.partition_table import Partitions
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.wire.partitions import TopicIdPartition

EARLIEST: Final = -2
LATEST: Final = -1
LIST_TIMEOUT_MS: Final = 5_000
_CONSUMER: Final = -1


async def log_offsets(
    node: NodeContext,
    partitions: Partitions,
    peers: BrokerPeers,
    names: Iterable[TopicIdPartition],
    which: int,
) -> dict[TopicIdPartition, int]:
    """Get the partitions' log start offsets or high watermarks, as `which` selects.

    A partition is left out if its leader does not respond.
    """
    found: dict[TopicIdPartition, int] = {}
    remote: dict[int, dict[str, list[list_request.ListOffsetsPartition]]] = {}
    topics = node.image.topics
    for topic_id, index in names:
        topic = topics.by_id.get(topic_id)
        if topic is None or index not in topic.partitions:
            continue
        leader = topic.partitions[index].leader
        if leader != node.node_id:
            wanted = list_request.ListOffsetsPartition(index, -1, which)
            remote.setdefault(leader, {}).setdefault(topic.name, []).append(wanted)
        elif not isinstance(hosted := await partitions.open(topic.name, index), ErrorCode):
            first, end = hosted.log.earliest_offset, hosted.replica.high_watermark
            found[topic_id, index] = end if which == LATEST else first
    for leader, by_name in remote.items():
        listed = [list_request.ListOffsetsTopic(*each) for each in by_name.items()]
        request = list_request.ListOffsetsRequest(_CONSUMER, 0, listed, LIST_TIMEOUT_MS)
        try:
            peer = peers.shared_peer(leader, "log-offsets")
            response = await peer.request(request, ListOffsetsResponse, timeout_ms=LIST_TIMEOUT_MS)
        except ClientError, KafkaError:
            continue
        for each in response.topics:
            ends = (p for p in each.partitions if not p.error_code)
            found |= {(topics.by_name[each.name].id, p.partition_index): p.offset for p in ends}
    return found

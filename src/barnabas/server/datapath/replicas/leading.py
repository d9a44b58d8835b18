"""A leader's append: the replicas and the disk space that it needs, and what it counts.

Every batch that a leader stores passes through `append_as_leader`, whoever built it. `appending.py`
brings the batches of clients, and `server/replicas/append.py` those of the node itself.

| source          | too few in sync        | `max.message.bytes` | refused on a full disk        |
|-----------------|------------------------|---------------------|-------------------------------|
| `CLIENT`        | refused at acks=all    | checked before      | when the reserve is reached   |
| `OWN`           | refused                | checked             | when an eighth of it is left  |
| `OWN_UNLIMITED` | refused                | not checked         | when an eighth of it is left  |

`Replica.below_min_isr` decides whether too few replicas are in sync. For a client's batch the caller
asks it first, because as in Kafka that error comes before those of the batch's records and sequence.
"""

from typing import Final

from barnabas.server.datapath.log.held import Source
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.wire.errors import ErrorCode, KafkaError

CLIENT: Final = 0
OWN: Final = 1
OWN_UNLIMITED: Final = 2

DISK_FULL: Final = "The disk of broker %d is full. Writes resume when space has been freed."
OUT_OF: Final = "Broker %d is out of %s. Writes resume when that is over."


def append_as_leader(
    hosted: HostedPartition, source: int, data: bytes, start: int, size: int, whole: Source
) -> None:
    """Append a valid batch of `size` bytes at the log end. Raises `KafkaError` if it is refused.

    Its header begins at position `start` of `data`. The batch is at the same position of `whole`.
    """
    log, volume = hosted.log, hosted.log.volume
    if source == CLIENT:
        if volume.usable < volume.reserve or volume.usable - size < volume.replica_floor:
            node_id, lacks = hosted.replica.node_id, volume.lacks
            message = OUT_OF % (node_id, lacks) if lacks else DISK_FULL % node_id
            raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, message)
    elif hosted.replica.below_min_isr(hosted.min_insync_replicas):
        raise KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS)
    elif source == OWN and size > log.config.max_message_bytes:
        raise KafkaError(ErrorCode.MESSAGE_TOO_LARGE)
    elif volume.usable < volume.internal_floor:
        # KAFKA_STORAGE_ERROR is not used here, because it would make a coordinator unload its
        # shard.
        raise KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS)
    volume.charge(size)
    base_offset = log.end_offset
    log.append_from(data, start, base_offset, hosted.replica.leader_epoch, whole)
    counters = hosted.counters
    counters.bytes_in += size
    counters.events_in += log.end_offset - base_offset

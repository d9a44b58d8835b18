"""Tagged fields that Barnabas adds to the protocol. Apache Kafka skips tags that it doesn't know.

Their numbers are far above those that Kafka assigns. In a message object they are stored in
`Message.unknown_tags`.
"""

from struct import Struct
from typing import Final

from barnabas.wire.primitives import read_uvarint, write_uvarint

#: Asks for a node's clocks in ApiVersions. It is empty in the request. In the response it holds two
#: int64: the node's wall time, and its steady time, which ignores a recent jump ahead of the wall
#: clock (see `server/log/checked_clock.py`).
CLOCK: Final = 16_000
CLOCK_READING: Final = Struct(">qq")
#: On a partition in a follower's Fetch. It holds the offset (int64) up to which the follower's log is
#: safe, if that is below the fetch offset (`server/replicas/read_ahead.py`). In ApiVersions it is empty,
#: and a node that knows it sends it back.
SAFE_OFFSET: Final = 16_004
#: On a partition in the response to a follower's Fetch. It holds a string with the log's late
#: records, if it has any (`server/log/late_records.py`).
LATE_RECORDS: Final = 16_005
#: On a partition in a DescribeLogDirs response. It holds the partition's bytes in tiered storage,
#: as a big-endian integer.
REMOTE_SIZE: Final = 16_400
#: In ListPartitionReassignments. It is empty in the request, and holds the balancer's status
#: (`balancer.py`) in the response.
BALANCER_STATUS: Final = 16_410
#: In an AlterPartitionReassignments request. The balancer cancels its moves and waits. If the one
#: byte is not 0, it also leaves the layout alone until the next event.
BALANCER_YIELD: Final = 16_411
#: In DescribeCluster. It is empty in the request. In the response it holds a JSON object with two
#: lists of pairs: "nodes" has each extra broker with its node, "releases" each node with its release.
NODES: Final = 16_420
#: On a partition in a DeleteRecords response, which has no field for a message. It holds one.
REASON: Final = 16_430
#: On a topic in IncrementalAlterConfigs, with no payload. The sender is a broker that has checked
#: that the topic can become an event store.
STORE_CHECKED: Final = 16_440
#: On a `StateBatch` of share state, in requests and in stored records. It holds the wall time
#: (int64, ms) before which the batch's available records are not redelivered.
REDELIVERY_TIME: Final = 16_100
#: On an `AcknowledgementBatch` that releases records, with no payload. It says that the application
#: never got the records, so this delivery does not count as an attempt.
UNSEEN_RECORDS: Final = 16_101
#: In an UnregisterBroker request, with no payload. The broker is unregistered even if it is running
#: or holds replicas.
FORCE: Final = 16_100
#: With this payload instead, it may be running, but must hold no replica.
EVEN_IF_RUNNING: Final = b"running"


def encode_tag(tag: int, payload: bytes = b"") -> bytes:
    """Encode one tagged field, in the form that `unknown_tags` holds."""
    entry = bytearray()
    write_uvarint(entry, tag)
    write_uvarint(entry, len(payload))
    return bytes(entry) + payload


def find_tag(unknown_tags: bytes, tag: int) -> bytes | None:
    """The payload of `tag` in a decoded message's `unknown_tags`, or None."""
    position = 0
    while position < len(unknown_tags):
        number, position = read_uvarint(unknown_tags, position)
        size, position = read_uvarint(unknown_tags, position)
        if number == tag:
            return unknown_tags[position : position + size]
        position += size
    return None

"""The tagged fields that Barnabas adds to controller requests and to metadata records.

`wire/private_tags.py` explains such private tags.
"""

from typing import Final

from barnabas.wire.message import Message
from barnabas.wire.private_tags import encode_tag, find_tag

UNCLEAN_EPOCH: Final = 16_101
"""In PartitionRecord, as an int32: the leader epoch of the latest unclean election."""
LOG_ENDS: Final = 16_102
"""In BrokerHeartbeatRequest: where the broker's logs of leaderless partitions end."""
SEEN_METADATA: Final = 16_103
"""In BrokerRegistrationRequest: the producer id and leader epoch that the broker had seen before
the metadata was restored.
"""
LEASE: Final = 16_104
"""In BrokerHeartbeatResponse: for how long the broker will not be fenced for silence."""
REMOVED_TOPICS: Final = 16_105
"""In a NoOpRecord of a snapshot: the ids of the most recently deleted topics, oldest first."""
TIER_EPOCHS: Final = 16_106
"""Like `SEEN_METADATA`, for when a restore can be neither shown nor ruled out.

Only the leader epochs of tiered partitions then skip ahead.
"""
PUT_BACK: Final = 16_107
"""In BrokerRegistrationRequest: an encoded `OldCopyReport`, which says that the broker's files may
be an old copy.
"""
DEPARTED_BROKERS: Final = 16_108
"""In a NoOpRecord of a snapshot: the id (int32) and last epoch (int64) of each unregistered broker."""
HANDOVER: Final = 16_120
"""Coordinates a planned change of leaders.

In BrokerHeartbeatResponse, without a payload, it says that some of the broker's partitions are
about to get another leader. In BrokerHeartbeatRequest, one byte says whether the last response had
the tag.
"""
LEDGER: Final = 16_121
"""The balancer's state (`balancer/ledger.py`), in a NoOpRecord.

In a cluster's first records and in a snapshot it is in the FeatureLevelRecord of metadata.version,
so that these have the same records as Kafka's.
"""
DISKS: Final = 16_122
"""In BrokerHeartbeatResponse, a `ReportRequest` of the balancer. In the request, its `Report`."""


def put_tag(message: Message, tag: int, payload: bytes) -> None:
    """Add a tagged field to a message that does not have it yet."""
    message.unknown_tags += encode_tag(tag, payload)


def get_tag(message: Message, tag: int) -> bytes | None:
    """The payload of a tagged field; None if the message does not have it."""
    return find_tag(message.unknown_tags, tag)

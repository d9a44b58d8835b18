"""The private tagged fields of the control plane; see `wire/private_tags.py`."""

from __future__ import annotations

from typing import Final

from barnabas.wire.message import Message
from barnabas.wire.private_tags import encode_tag, find_tag

FORCE: Final = 16_100
"""UnregisterBrokerRequest, empty: also a broker that runs or holds replicas."""
UNCLEAN_EPOCH: Final = 16_101
"""PartitionRecord, int32: the leader epoch of the latest unclean election."""
LOG_ENDS: Final = 16_102
"""BrokerHeartbeatRequest: where the broker's logs of leaderless partitions end."""
SEEN_METADATA: Final = 16_103
"""BrokerRegistrationRequest: the ids and epochs that the broker saw before metadata was restored."""
LEASE: Final = 16_104
"""BrokerHeartbeatResponse: how long the broker will not be fenced for silence."""
REMOVED_TOPICS: Final = 16_105
"""NoOpRecord in a snapshot: the ids of the latest deleted topics, oldest first."""
TIER_EPOCHS: Final = 16_106
"""As `SEEN_METADATA`, for tiered partitions only. Release 0.2 would take that tag for a restore."""
PUT_BACK: Final = 16_107
"""BrokerRegistrationRequest, a `PutBack`: the broker's files may be an old copy."""
HANDOVER: Final = 16_120
"""BrokerHeartbeatResponse, empty: some of the broker's partitions are about to get another leader.

BrokerHeartbeatRequest, one byte: whether the last response had the tag.
"""


def put_tag(message: Message, tag: int, payload: bytes) -> None:
    """Add a tagged field to a message that does not have it yet."""
    message.unknown_tags += encode_tag(tag, payload)


def get_tag(message: Message, tag: int) -> bytes | None:
    """The payload of a tagged field; None if the message does not have it."""
    return find_tag(message.unknown_tags, tag)

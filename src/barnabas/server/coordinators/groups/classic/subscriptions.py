"""Parsing the subscriptions of a classic group's consumers."""

from array import array
from bisect import bisect_left
from collections.abc import Iterable
from struct import Struct
from typing import Final

from xxhash import xxh3_64_intdigest

from barnabas.wire.codec import decode
from barnabas.wire.errors import ProtocolError
from barnabas.wire.messages.consumer_protocol_subscription import ConsumerProtocolSubscription

CONSUMER: Final = "consumer"
"""The protocol type whose metadata is a ConsumerProtocolSubscription."""

_VERSION: Final = Struct(">h")


class TopicSet:
    """A set of topic names, stored as 8-byte hashes.

    A set of strings would take 20 times as much memory as the names take on the wire. A hash
    collision makes a topic look subscribed, which only keeps its offsets from being deleted.
    """

    __slots__ = ("_hashes",)

    def __init__(self, names: Iterable[str]) -> None:
        self._hashes = array("Q", sorted(map(xxh3_64_intdigest, map(str.encode, names))))

    def __len__(self) -> int:
        return len(self._hashes)

    def __contains__(self, name: str) -> bool:
        wanted = xxh3_64_intdigest(name.encode())
        at = bisect_left(self._hashes, wanted)
        return at < len(self._hashes) and self._hashes[at] == wanted


def subscribed_topics(metadata: Iterable[bytes]) -> TopicSet | None:
    """The topics that any member subscribes to; None if a subscription cannot be parsed.

    Only the fields of version 0 are read, because every later version begins with them.
    """
    topics: set[str] = set()
    for each in metadata:
        found = topic_names(each)
        if found is None:
            return None
        topics.update(found)
    return TopicSet(topics)


def topic_names(metadata: bytes) -> list[str] | None:
    """The topics of one subscription; None if it cannot be parsed."""
    if len(metadata) < _VERSION.size or _VERSION.unpack_from(metadata)[0] < 0:
        return None
    try:
        return decode(ConsumerProtocolSubscription, 0, metadata, _VERSION.size).topics
    except ProtocolError:
        return None

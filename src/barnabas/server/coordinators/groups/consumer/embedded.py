"""Reads and writes the subscriptions and assignments that classic consumers send as opaque bytes."""

from collections.abc import Iterable, Mapping
from struct import Struct
from typing import TYPE_CHECKING, Final, TypeVar

from barnabas.wire.codec import decode, writer
from barnabas.wire.errors import ProtocolError
from barnabas.wire.message import Message
from barnabas.wire.messages.consumer_protocol_assignment import (
    ConsumerProtocolAssignment,
    TopicPartition,
)
from barnabas.wire.messages.consumer_protocol_subscription import ConsumerProtocolSubscription

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.consumer.topics import Topics

_VERSION: Final = Struct(">h")
_HIGHEST: Final = 3

M = TypeVar("M", bound=Message)


def version_of(data: bytes) -> int:
    """The version of a subscription or assignment, capped at the highest supported one.

    Raises `ProtocolError`.
    """
    if len(data) < _VERSION.size:
        raise ProtocolError("no version")
    version: int = _VERSION.unpack_from(data)[0]
    if version < 0:
        raise ProtocolError(f"version {version}")
    return min(version, _HIGHEST)


def _read(kind: type[M], data: bytes) -> M:
    return decode(kind, version_of(data), data, _VERSION.size)


def read_subscription(data: bytes) -> ConsumerProtocolSubscription:
    """Decode a member's subscription and the partitions that it owns. Raises `ProtocolError`."""
    return _read(ConsumerProtocolSubscription, data)


def read_assignment(data: bytes) -> ConsumerProtocolAssignment:
    """Decode a member's assignment. Raises `ProtocolError`."""
    return _read(ConsumerProtocolAssignment, data)


def write_assignment(
    topics: Topics, partitions: Mapping[bytes, Iterable[int]], version: int
) -> bytes:
    """Encode an assignment for a classic member. Deleted topics are left out."""
    named = []
    for topic_id, numbers in partitions.items():
        topic = topics.by_id(topic_id)
        if topic is not None:
            named.append(TopicPartition(topic.name, sorted(numbers)))
    out = bytearray(_VERSION.pack(version))
    writer(ConsumerProtocolAssignment, version)(ConsumerProtocolAssignment(named), out)
    return bytes(out)

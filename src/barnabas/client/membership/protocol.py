"""Encodes and decodes the subscriptions and assignments of a classic group.

The formats are ConsumerProtocolSubscription and ConsumerProtocolAssignment, each preceded by its
version number. The sticky assignors' user data has the same format as in Kafka's Java client.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from struct import Struct
from struct import error as StructError

from barnabas.wire.codec import decode, encode
from barnabas.wire.errors import ProtocolError
from barnabas.wire.messages import consumer_protocol_assignment as assignments
from barnabas.wire.messages import consumer_protocol_subscription as subscriptions
from barnabas.wire.partitions import TopicPartition

CONSUMER = "consumer"
"""The protocol type of consumer groups in JoinGroup."""
NO_GENERATION = -1
_VERSION = Struct(">h")
_INT32 = Struct(">i")
_NEWEST = subscriptions.ConsumerProtocolSubscription.VERSIONS[1]


@dataclass(frozen=True, slots=True)
class Subscription:
    """One member's subscribed topics and owned partitions."""

    topics: tuple[str, ...]
    user_data: bytes | None = None
    owned: tuple[TopicPartition, ...] = ()
    generation: int = NO_GENERATION
    rack: str | None = None
    instance_id: str | None = None
    """A static member's `group.instance.id`. It is not part of the encoded subscription."""


@dataclass(frozen=True, slots=True)
class MemberAssignment:
    """One member's partitions, with user data from the leader's assignor."""

    partitions: Sequence[TopicPartition]
    user_data: bytes | None = None


def by_topic(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Group partition numbers by topic, in sorted order."""
    found: dict[str, list[int]] = {}
    for topic, number in sorted(partitions):
        found.setdefault(topic, []).append(number)
    return found


def encode_subscription(subscription: Subscription) -> bytes:
    """Encode a member's metadata for JoinGroup, in the newest version."""
    owned = by_topic(subscription.owned).items()
    message = subscriptions.ConsumerProtocolSubscription(
        topics=sorted(subscription.topics),
        user_data=subscription.user_data,
        owned_partitions=[subscriptions.TopicPartition(t, numbers) for t, numbers in owned],
        generation_id=subscription.generation,
        rack_id=subscription.rack,
    )
    return _VERSION.pack(_NEWEST) + encode(message, _NEWEST)


def decode_subscription(data: bytes, instance_id: str | None = None) -> Subscription:
    """Decode a member's JoinGroup metadata, of any version. Raises `ProtocolError`."""
    message = decode(subscriptions.ConsumerProtocolSubscription, _version(data), data, 2)
    owned = [(t.topic, number) for t in message.owned_partitions for number in t.partitions]
    user_data = None if message.user_data is None else bytes(message.user_data)
    return Subscription(
        tuple(message.topics),
        user_data,
        tuple(owned),
        message.generation_id,
        message.rack_id,
        instance_id,
    )


def encode_assignment(
    partitions: Iterable[TopicPartition], user_data: bytes | None = None
) -> bytes:
    """Encode one member's assignment for SyncGroup."""
    message = assignments.ConsumerProtocolAssignment(
        [assignments.TopicPartition(t, numbers) for t, numbers in by_topic(partitions).items()],
        user_data,
    )
    return _VERSION.pack(_NEWEST) + encode(message, _NEWEST)


def decode_assignment(data: bytes) -> frozenset[TopicPartition]:
    """Decode the partitions of a member's assignment. Raises `ProtocolError`."""
    return frozenset(decode_member_assignment(data).partitions)


def decode_member_assignment(data: bytes) -> MemberAssignment:
    """Decode a member's assignment with its user data. Raises `ProtocolError`."""
    message = decode(assignments.ConsumerProtocolAssignment, _version(data), data, 2)
    return MemberAssignment(
        [(t.topic, n) for t in message.assigned_partitions for n in t.partitions],
        None if message.user_data is None else bytes(message.user_data),
    )


def _version(data: bytes) -> int:
    """Return the version to decode `data` with.

    Later versions only append fields, so an unknown one is decoded as the newest known one.
    """
    if len(data) < _VERSION.size:
        raise ProtocolError(f"{len(data)} bytes where a version should be")
    version: int = _VERSION.unpack_from(data)[0]
    if version < 0:
        raise ProtocolError(f"version {version} of the consumer protocol")
    return min(version, _NEWEST)


# -- the sticky assignors' user data ---------------------------------------------------------------


def encode_sticky(owned: Iterable[TopicPartition], generation: int) -> bytes:
    """Encode the user data of `sticky` (version 1): the last assignment and its generation."""
    topics = by_topic(owned)
    out = bytearray(_INT32.pack(len(topics)))
    for topic, numbers in topics.items():
        raw = topic.encode()
        out += _VERSION.pack(len(raw)) + raw + _INT32.pack(len(numbers))
        for number in numbers:
            out += _INT32.pack(number)
    return bytes(out + _INT32.pack(generation))


def decode_sticky(data: bytes | None) -> tuple[tuple[TopicPartition, ...], int]:
    """Decode the user data of `sticky` into partitions and a generation.

    Version 0 has no generation. Damaged data is treated as an empty assignment.
    """
    if not data:
        return (), NO_GENERATION
    try:
        owned, pos = _read_topics(data)
        generation: int = NO_GENERATION
        if len(data) >= pos + _INT32.size:
            generation = _INT32.unpack_from(data, pos)[0]
    except StructError, UnicodeDecodeError, ValueError:
        return (), NO_GENERATION
    return tuple(owned), generation


def _read_topics(data: bytes) -> tuple[list[TopicPartition], int]:
    owned: list[TopicPartition] = []
    (count,), pos = _INT32.unpack_from(data), _INT32.size
    for _ in range(count):
        (size,) = _VERSION.unpack_from(data, pos)
        pos += _VERSION.size
        if not 0 <= size <= len(data) - pos:
            raise ValueError("a topic name is cut off")
        topic = data[pos : pos + size].decode()
        pos += size
        (numbers,) = _INT32.unpack_from(data, pos)
        pos += _INT32.size
        if not 0 <= numbers <= (len(data) - pos) // _INT32.size:
            raise ValueError("partitions are cut off")
        for _ in range(numbers):
            owned.append((topic, _INT32.unpack_from(data, pos)[0]))
            pos += _INT32.size
    return owned, pos


def encode_cooperative(generation: int) -> bytes:
    """Encode the user data of `cooperative-sticky` (version 0), which is only the generation.

    The owned partitions are in the subscription itself.
    """
    return _INT32.pack(generation)


def decode_cooperative(data: bytes | None) -> int:
    """Decode the generation in the user data of `cooperative-sticky`, or -1 if it has none."""
    if data is None or len(data) < _INT32.size:
        return NO_GENERATION
    generation: int = _INT32.unpack_from(data)[0]
    return generation

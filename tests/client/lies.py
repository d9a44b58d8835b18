"""Lies for `lying_proxy`: in bytes, and in messages. What must not happen is named by the lie."""

from collections.abc import Callable, Iterator
from functools import cache
from typing import Any

from barnabas.records.batch import read_header, write_crc
from barnabas.records.compression import Codec, compress
from barnabas.records.kernels.assembling import assemble_batch
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.metadata_response import (
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from tests.client.lying_proxy import HOST, Lie, Noise, Pieces

BOMB_BYTES = 256 << 20

# -- lies in bytes --


def at(name: str, change: Callable[[bytes], Pieces]) -> Noise:
    """Noise in place of the answers to one API."""
    return lambda api, frame: change(frame) if api in (name, "any") else [frame]


def everywhere(change: Callable[[bytes], Pieces]) -> Noise:
    """Noise in place of every answer but those with which a connection begins."""
    return lambda api, frame: [frame] if api == "ApiVersions" else change(frame)


def again_and_again(frame: bytes) -> Pieces:
    """An answer, and a thousand for things that were not asked."""
    return [frame, frame * 1000]


def trickle(frame: bytes) -> Pieces:
    """Each byte comes well within request.timeout.ms of the one before; the answer does not."""
    return [piece for n in range(len(frame)) for piece in (frame[n : n + 1], 0.2)]


def flood(frame: bytes) -> Pieces:
    """A huge length, and as much behind it as is in a bomb."""
    return [b"\x7f\xff\xff\xff" + frame[4:], *[bytes(1 << 20)] * (BOMB_BYTES >> 20)]


NOISES: dict[str, Noise] = {
    "huge length": everywhere(lambda frame: [b"\x7f\xff\xff\xff" + frame[4:]]),
    "negative length": everywhere(lambda frame: [b"\xff\xff\xff\xff" + frame[4:]]),
    "other correlation id": everywhere(lambda frame: [frame[:4] + b"\x11\x22\x33\x44" + frame[8:]]),
    "cut": everywhere(lambda frame: [frame[: len(frame) // 2], None]),
    "shorter than it says": everywhere(
        lambda frame: [(len(frame) // 2 - 4).to_bytes(4, "big") + frame[4 : len(frame) // 2]]
    ),
    "not asked": everywhere(again_and_again),
    "silent": everywhere(lambda _: []),
    "silent from the start": lambda _name, _frame: [],
    "noise": everywhere(lambda frame: [bytes(255 - byte for byte in frame)]),
    "noise behind a good head": everywhere(
        lambda frame: [frame[:8] + bytes(255 - byte for byte in frame[8:])]
    ),
    "closed": everywhere(lambda _: [None]),
    "trickle": everywhere(trickle),
    "byte by byte": everywhere(lambda frame: [frame[n : n + 1] for n in range(len(frame))]),
}


# -- lies in messages --


@cache
def bomb(codec: Codec) -> bytes:
    """A small batch that inflates to `BOMB_BYTES`."""
    return bytes(assemble_batch(compress(codec, bytes(BOMB_BYTES)), 1, [(0, 0)], codec=codec))


def in_batches(change: Callable[[bytearray], object]) -> Lie:
    """Change what partitions of a Fetch answer hold."""

    def lie(message: Any) -> None:
        for topic in message.responses:
            for part in topic.partitions:
                if part.records is not None and len(part.records):
                    data = bytearray(part.records)
                    change(data)
                    part.records = memoryview(bytes(data))

    return lie


def bad_crc(data: bytearray) -> None:
    data[-1] ^= 0xFF


def cut_off(data: bytearray) -> None:
    del data[len(data) // 2 :]


def too_long(data: bytearray) -> None:
    data[8:12] = b"\x7f\xff\xff\xff"


def many_records(data: bytearray) -> None:
    """With a CRC that fits: else nobody looks at the number."""
    data[57:61] = b"\x7f\xff\xff\xff"
    write_crc(data, 0, read_header(data).size)


def no_magic(data: bytearray) -> None:
    data[16] = 9


def explode(codec: Codec) -> Lie:
    """Every batch is a bomb."""

    def change(data: bytearray) -> None:
        data[:] = bomb(codec)

    return in_batches(change)


def other_topics(message: Any) -> None:
    for topic in message.responses:
        setattr(topic, "topic" if hasattr(topic, "topic") else "name", "other")
        topic.topic_id = bytes(range(16))


def other_partitions(message: Any) -> None:
    for topic in message.responses:
        for part in getattr(topic, "partitions", None) or topic.partition_responses:
            if hasattr(part, "partition_index"):
                part.partition_index = 77
            else:
                part.index = 77


def no_leader_anywhere(message: Any) -> None:
    for topic in message.topics:
        for part in topic.partitions:
            part.leader_id = 4711


def in_circles(message: Any) -> None:
    """The leader is always somebody else, at the next address, which is this one."""
    for topic in message.responses:
        for part in getattr(topic, "partition_responses", None) or topic.partitions:
            part.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
            part.current_leader.leader_id = 0
            part.current_leader.leader_epoch = 1_000_000


def always_newer(message: Any) -> None:
    """With each answer an epoch that is one higher: there is never a reason to wait."""
    always_newer.epoch += 1  # type: ignore[attr-defined]
    in_circles(message)
    for topic in message.responses:
        for part in getattr(topic, "partition_responses", None) or topic.partitions:
            part.current_leader.leader_id = -1
            for broker in message.node_endpoints:
                part.current_leader.leader_id = broker.node_id
            part.current_leader.leader_epoch = always_newer.epoch  # type: ignore[attr-defined]


always_newer.epoch = 1_000_000  # type: ignore[attr-defined]


def partitions_of(*numbers: int) -> Lie:
    def lie(message: Any) -> None:
        leader = message.brokers[0].node_id
        for topic in message.topics:
            topic.partitions = [
                MetadataResponsePartition(partition_index=n, leader_id=leader) for n in numbers
            ]

    return lie


def many_topics(message: Any) -> None:
    if message.topics:
        message.topics += [MetadataResponseTopic(name=f"x{n}") for n in range(100_000)]


def many_nodes(message: Any) -> None:
    message.brokers = [
        MetadataResponseBroker(node_id=n, host=HOST, port=1) for n in range(10_000, 11_000)
    ]


def no_brokers(message: Any) -> None:
    message.brokers = []


def no_topics(message: Any) -> None:
    message.topics = []


def nothing_known(message: Any) -> None:
    message.api_keys = []


def upside_down(message: Any) -> None:
    for each in message.api_keys:
        each.min_version, each.max_version = each.max_version, each.min_version - 1


def refuse_all(message: Any) -> None:
    for each in message.coordinators:
        each.error_code = ErrorCode.COORDINATOR_NOT_AVAILABLE


def elsewhere(message: Any) -> None:
    for each in message.coordinators:
        each.node_id, each.port = 99, 1


def no_coordinators(message: Any) -> None:
    message.coordinators = []


def throttled(message: Any) -> None:
    message.throttle_time_ms = 0x7FFFFFFF


def odd_ids(message: Any) -> None:
    message.producer_id, message.producer_epoch = -5, -7


def no_offsets(message: Any) -> None:
    message.topics = []


def odd_offsets(message: Any) -> None:
    for topic in message.topics:
        for part in topic.partitions:
            part.offset = -(1 << 62)


def unknown_codes(message: Any) -> None:
    for topic in message.responses:
        for part in getattr(topic, "partition_responses", None) or topic.partitions:
            part.error_code = 31_000


LIES: dict[str, dict[str, Lie]] = {
    "bad CRC": {"Fetch": in_batches(bad_crc)},
    "truncated batches": {"Fetch": in_batches(cut_off)},
    "batches longer than the answer": {"Fetch": in_batches(too_long)},
    "two billion records": {"Fetch": in_batches(many_records)},
    "a format that there is not": {"Fetch": in_batches(no_magic)},
    "topics that were not asked for": {"Fetch": other_topics, "Produce": other_topics},
    "partitions that were not asked for": {"Fetch": other_partitions, "Produce": other_partitions},
    "leaders that there are not": {"Metadata": no_leader_anywhere},
    "leaders in circles": {"Fetch": in_circles, "Produce": in_circles},
    "a newer leader each time": {"Fetch": always_newer, "Produce": always_newer},
    "no partitions": {"Metadata": partitions_of()},
    "the same partition twice": {"Metadata": partitions_of(0, 0, 1, 1)},
    "negative partitions": {"Metadata": partitions_of(-1, -2, 1 << 30)},
    "one partition of many": {"Metadata": partitions_of((1 << 31) - 1)},
    "a hundred thousand topics": {"Metadata": many_topics},
    "nodes that nobody can reach": {"Metadata": many_nodes},
    "no nodes": {"Metadata": no_brokers},
    "no answer about the topic": {"Metadata": no_topics},
    "no APIs": {"ApiVersions": nothing_known},
    "versions upside down": {"ApiVersions": upside_down},
    "no coordinator ever": {"FindCoordinator": refuse_all},
    "a coordinator elsewhere": {"FindCoordinator": elsewhere},
    "no answer about the coordinator": {"FindCoordinator": no_coordinators},
    "throttled for weeks": {"Metadata": throttled, "Produce": throttled, "Fetch": throttled},
    "odd producer ids": {"InitProducerId": odd_ids},
    "no offsets": {"ListOffsets": no_offsets},
    "odd offsets": {"ListOffsets": odd_offsets},
    "codes that there are not": {"Fetch": unknown_codes, "Produce": unknown_codes},
}


# -- lies that fit every answer --


def structs(message: Message) -> Iterator[Message]:
    """A message and all that is in it."""
    yield message
    for field in message.FIELDS:
        value = getattr(message, field.name)
        for each in value if isinstance(value, list) else [value]:
            if isinstance(each, Message):
                yield from structs(each)


def emptied(message: Message) -> None:
    """It says nothing about anything."""
    for field in message.FIELDS:
        if field.kind == "array" and getattr(message, field.name) is not None:
            setattr(message, field.name, [])


def doubled(message: Message) -> None:
    """It says everything a thousand times."""
    for field in message.FIELDS:
        if field.kind == "array" and getattr(message, field.name) is not None:
            setattr(message, field.name, getattr(message, field.name) * 1000)


def renamed(message: Message) -> None:
    """It is about something else."""
    for struct in structs(message):
        for field in struct.FIELDS:
            if field.kind == "string" and getattr(struct, field.name) is not None:
                setattr(struct, field.name, "other")


def refused(code: int) -> Lie:
    """Nothing works."""

    def lie(message: Message) -> None:
        for struct in structs(message):
            for field in struct.FIELDS:
                if field.name == "error_code":
                    struct.error_code = code  # type: ignore[attr-defined]

    return lie


ALWAYS_FIT: dict[str, Lie] = {
    "emptied": emptied,
    "doubled": doubled,
    "renamed": renamed,
    "refused for ever": refused(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS),
    "refused without a name": refused(31_000),
}

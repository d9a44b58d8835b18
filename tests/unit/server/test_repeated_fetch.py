"""A Fetch that differs from the last one only in its offset is not decoded, and means the same."""

from __future__ import annotations

from typing import cast

import pytest

from barnabas.server.network.connection import Connection
from barnabas.server.replicas.repeated_fetch import learn
from barnabas.server.requests.request import Request
from barnabas.wire import codec
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from tests.unit.server.calm import Session, calm, records
from tests.unit.server.test_node_fetch import fill, full, wanted

VERSIONS = range(4, 19)
FLEXIBLE_FROM = 12
TOPIC_ID = bytes(range(16))
CONNECTION = cast(Connection, None)


def asked(
    version: int,
    offset: int,
    *,
    most: int = 1_048_576,
    client: bytes = b"rdkafka",
    topic: str = "t",
) -> Request:
    """As librdkafka asks."""
    topic_id = TOPIC_ID[:15] + topic.encode()
    message = FetchRequest(
        max_wait_ms=500,
        min_bytes=1,
        max_bytes=52_428_800,
        session_epoch=-1,
        topics=[
            FetchTopic(topic, topic_id, [FetchPartition(3, 7, offset, partition_max_bytes=most)])
        ],
    )
    head = bytearray(
        b"\0\0\0\0\0\1" + version.to_bytes(2, "big") + offset.to_bytes(8, "big", signed=True)[4:]
    )
    head += len(client).to_bytes(2, "big") + client + bytes(version >= FLEXIBLE_FROM)
    frame = head + codec.encode(message, version)
    frame[:4] = (len(frame) - 4).to_bytes(4, "big")
    return Request(CONNECTION, frame, 1, version, offset, len(head))


@pytest.mark.parametrize("version", VERSIONS)
def test_only_the_offset_may_be_another(version: int) -> None:
    first = asked(version, 1_000)
    known = learn(first, first.decode(FetchRequest))
    assert known is not None
    for offset in (1_001, 0, 2**62, -1):
        request = asked(version, offset)
        assert known.decode(request) == request.decode(FetchRequest)
    for other in (
        asked(version, 1_001, most=1_000),
        asked(version, 1_001, client=b"rdkafkb"),
        asked(version, 1_001, client=b"rdkafka2"),
        asked(version, 1_001, topic="u"),
        asked(VERSIONS[version - VERSIONS[0] - 1], 1_001),
    ):
        assert known.decode(other) is None


def test_an_offset_that_other_numbers_look_like_is_not_learned() -> None:
    for offset in (1_000, -1):
        request = asked(11, offset)
        found = learn(request, request.decode(FetchRequest))
        assert (found is None) is (offset == -1), (
            "as the log start offset, which clients do not know"
        )


def test_a_client_reads_on_that_repeats_itself() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await fill(s, "t", 30, 20_000)
        offsets: list[int] = []
        while len(offsets) < 30:
            topic = wanted(s, "t", 0, offset=len(offsets), size=100_000)
            answer = await full(s, topics=[topic])
            offsets += [r.offset for r in records(answer.responses[0].partitions[0].records)]
        assert offsets == list(range(30))

    calm(scenario)

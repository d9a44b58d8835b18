"""The data path reads and writes Produce and Fetch itself. The generated codec is the oracle."""

import struct
from contextlib import suppress
from random import Random

import pytest

from barnabas.server.datapath.handlers.fetch_request import read_fetch
from barnabas.server.datapath.handlers.produce_request import acknowledge, read_produce
from barnabas.server.datapath.replicas.following import read_response
from barnabas.server.handlers.fetch import as_wanted
from barnabas.wire import codec
from barnabas.wire.errors import ProtocolError
from barnabas.wire.messages import fetch_request, fetch_response
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import (
    PartitionProduceResponse,
    ProduceResponse,
    TopicProduceResponse,
)

INT32 = [-(2**31), -113, -1, 0, 7, 2**31 - 1]
INT64 = [*INT32, -(2**63), 2**62, 2**63 - 1]
FETCH_FIELDS = (
    "replica_id replica_epoch max_wait_ms min_bytes max_bytes isolation_level session_id "
    "session_epoch lists_topics forgotten rack"
)
PARTITION_FIELDS = (
    "topic index offset max_bytes leader_epoch last_fetched_epoch log_start_offset high_watermark"
)


def damaged(draw, frame):
    """The frame with one byte changed, anywhere or near its ends."""
    broken = bytearray(frame)
    place = draw.choice([draw.randrange(len(frame)), draw.randrange(-4, 50) % len(frame)])
    broken[place] = draw.choice([0, 1, 2, 8, 13, 16, 127, 128, 255])
    return bytes(broken)


def any_produce(draw):
    topics = [
        TopicProduceData(
            name * draw.choice([1, 200]),
            draw.randbytes(16),
            [
                PartitionProduceData(
                    draw.choice([-113, 0, 7, 2**31 - 1]), bytes(draw.choice([61, 130]))
                )
                for _ in range(draw.choice([1, 1, 3, 130]))
            ],
        )
        for name in "abé"[: draw.randint(1, 3)]
    ]
    return ProduceRequest(draw.choice([None, "", "id"]), draw.randint(-1, 1), -113, topics)


def checked_produce(frame, version):
    """What `read_produce` reads, which must be what the codec does."""
    read = read_produce(frame, 0, version)
    if read is not None:
        message = codec.decode(ProduceRequest, version, frame, exact=True)
        assert (read.transactional_id, read.acks, read.timeout_ms) == (
            message.transactional_id,
            message.acks,
            message.timeout_ms,
        )
        assert [(t.key, [(b.index, b.view()) for b in t.batches]) for t in read.topics] == [
            (
                t.topic_id if version >= 13 else t.name,
                [(p.index, p.records) for p in t.partition_data],
            )
            for t in message.topic_data
        ]
    return read


@pytest.mark.parametrize("version", range(3, 14))
def test_produce_requests_and_responses(version, seed):
    draw = Random(seed + version)
    for _ in range(8):
        message = any_produce(draw)
        frame = codec.encode(message, version)
        read, answers = checked_produce(frame, version), []
        for sent, topic in zip(message.topic_data, read.topics, strict=True):
            answers.append(TopicProduceResponse(sent.name, sent.topic_id))
            for batch in topic.batches:
                batch.base_offset, batch.append_time, batch.log_start = numbers = draw.sample(
                    INT64, 3
                )
                answers[-1].partition_responses.append(
                    PartitionProduceResponse(batch.index, 0, *numbers)
                )
        head = struct.pack(">i", -5) + bytes(version >= 9)
        wanted = head + codec.encode(ProduceResponse(answers, 9), version)
        assert acknowledge(version, -5, read, 9) == wanted
        for _ in range(20):
            assert checked_produce(frame[: draw.randrange(len(frame))], version) is None
            checked_produce(damaged(draw, frame), version)


def any_fetch(draw, version):
    def partition():
        made = fetch_request.FetchPartition(
            *map(draw.choice, [INT32, INT32, INT64, [-1], INT64, INT32])
        )
        made.last_fetched_epoch = draw.choice(INT32) if version >= 12 else -1
        made.replica_directory_id = draw.choice([bytes(16), b"d" * 16])
        made.high_watermark = draw.choice(INT64)
        return made

    def topics(kind, element):
        names = "abé"[: draw.randint(0, 3)]
        return [
            kind(name, draw.randbytes(16), [element() for _ in range(draw.choice([0, 1, 3, 130]))])
            for name in names
        ]

    message = fetch_request.FetchRequest(
        isolation_level=draw.randint(-2, 2),
        topics=topics(fetch_request.FetchTopic, partition),
        rack_id=draw.choice(["", "rack é"]),
    )
    for name in ("max_wait_ms", "min_bytes", "max_bytes", "session_id", "session_epoch"):
        setattr(message, name, draw.choice(INT32))
    if version >= 7:
        message.forgotten_topics_data = topics(
            fetch_request.ForgottenTopic, lambda: draw.choice(INT32)
        )
    if version < 15:
        message.replica_id = draw.choice(INT32)
    elif draw.random() < 0.5:
        message.replica_state = fetch_request.ReplicaState(draw.choice(INT32), draw.choice(INT64))
    return message


def checked_fetch(frame, version):
    """What `read_fetch` reads, which must be what the codec does."""

    def fields(fetch):
        partitions = [[getattr(p, n) for n in PARTITION_FIELDS.split()] for p in fetch.partitions]
        return [getattr(fetch, name) for name in FETCH_FIELDS.split()], partitions

    read = read_fetch(frame, 0, version)
    if read is not None:
        message = codec.decode(fetch_request.FetchRequest, version, frame, exact=True)
        assert fields(read) == fields(as_wanted(message, version))
    return read


@pytest.mark.parametrize("version", range(4, 19))
def test_fetch_requests(version, seed):
    draw = Random(seed + version)
    for _ in range(12):
        frame = codec.encode(any_fetch(draw, version), version)
        assert checked_fetch(frame, version) is not None
        for _ in range(20):
            assert checked_fetch(frame[: draw.randrange(len(frame))], version) is None
            checked_fetch(damaged(draw, frame), version)


def any_fetched(draw):
    made = fetch_response.PartitionData(*map(draw.choice, [INT32, [0, 1, -1], INT64, INT64, INT64]))
    made.records = draw.choice([None, b"", draw.randbytes(200)])
    made.aborted_transactions = draw.choice(
        [None, [], [fetch_response.AbortedTransaction(1, 2)] * 2]
    )
    if draw.random() < 0.5:
        made.diverging_epoch = fetch_response.EpochEndOffset(draw.choice(INT32), draw.choice(INT64))
    if draw.random() < 0.5:
        made.current_leader = fetch_response.LeaderIdAndEpoch(1, 2)
    return made


@pytest.mark.parametrize("version", range(13, 19))
def test_a_follower_reads_fetch_responses(version, seed):
    draw = Random(seed + version)
    for _ in range(20):
        topics = [
            fetch_response.FetchableTopicResponse(
                "", draw.randbytes(16), [any_fetched(draw) for _ in range(draw.choice([0, 1, 130]))]
            )
            for _ in range(draw.randint(0, 3))
        ]
        message = fetch_response.FetchResponse(0, draw.choice([0, 70]), draw.choice(INT32), topics)
        if version >= 16 and draw.random() < 0.5:
            message.node_endpoints = [fetch_response.NodeEndpoint(1, "host", 9092)]
        body = codec.encode(message, version)
        error_code, session_id, read = read_response(body)
        assert (error_code, session_id) == (message.error_code, message.session_id)
        assert [
            (
                p.topic_id,
                p.index,
                p.error_code,
                p.high_watermark,
                p.log_start_offset,
                p.diverging_epoch,
                p.diverging_end,
                p.body[p.start : p.stop],
            )
            for p in read
        ] == [
            (
                t.topic_id,
                p.partition_index,
                p.error_code,
                p.high_watermark,
                p.log_start_offset,
                p.diverging_epoch.epoch,
                p.diverging_epoch.end_offset,
                p.records or b"",
            )
            for t in topics
            for p in t.partitions
        ]
        for _ in range(20):
            with pytest.raises(ProtocolError):
                read_response(body[: draw.randrange(len(body))])
            with suppress(ProtocolError):
                assert all(p.stop <= len(body) for p in read_response(damaged(draw, body))[2])

"""The client's compiled codecs agree with the general codec, in every version."""

from random import Random

import pytest

from barnabas.client.config import FetchConfig
from barnabas.client.fetching.fetch_codec import read_fetched, write_fetch
from barnabas.client.fetching.session import Asked, FetchLimits, SessionRequest
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.produce_codec import read_acknowledged, write_produce
from barnabas.client.producer.produced import TopicBatches
from barnabas.wire.codec import decode, encode
from barnabas.wire.errors import ProtocolError
from barnabas.wire.messages import fetch_request, fetch_response, produce_request, produce_response

ID = bytes(range(16))


def versions(message):
    return pytest.mark.parametrize("version", range(message.VERSIONS[0], message.VERSIONS[1] + 1))


def with_damage(message, version, read):
    """What both codecs make of the message, and of each damaged copy that both accept."""
    data, draw = encode(message, version), Random(version)
    yield read(data, 0, version), decode(type(message), version, data)
    for at in range(len(data)):
        assert read(data[:at], 0, version) is None
        changed = data[:at] + draw.randbytes(1) + data[at + 1 :]
        if (found := read(changed, 0, version)) is not None:
            try:
                yield found, decode(type(message), version, changed)
            except ProtocolError:
                continue


@versions(fetch_request.FetchRequest)
def test_fetch(version):
    asked, gone = Asked(("t", 3), ID, 2**40, 5, 4), Asked(("u", 1), ID, 0, 0, 0)
    limits = FetchLimits(FetchConfig(2, 3, 0, 4, 5, read_committed=True, client_rack="é"))
    partition = fetch_request.FetchPartition(3, 5, 2**40, 4 if version >= 12 else -1, -1, 5)
    request = fetch_request.FetchRequest(max_wait_ms=3, min_bytes=2, max_bytes=4, isolation_level=1)
    request.session_id, request.session_epoch, request.rack_id = 7, 8, "é"
    request.topics = [fetch_request.FetchTopic("t", ID, [partition])]
    request.forgotten_topics_data = [fetch_request.ForgottenTopic("u", ID, [1])] * (version >= 7)
    assert write_fetch(version, SessionRequest(7, 8, [asked], [gone]), limits) == encode(
        request, version
    )
    aborted = [fetch_response.AbortedTransaction(9, 6)]
    data = fetch_response.PartitionData(3, 0, 20, 10, aborted_transactions=aborted, records=b"abc")
    topics = [
        fetch_response.FetchableTopicResponse("t", ID, [data, fetch_response.PartitionData()])
    ]
    for ours, general in with_damage(
        fetch_response.FetchResponse(responses=topics), version, read_fetched
    ):
        assert (ours.session_id, 0) == (general.session_id, general.error_code)
        assert general.throttle_time_ms <= 0
        listed = [(topic, each) for topic in general.responses for each in topic.partitions]
        for one, (topic, each) in zip(ours.partitions, listed, strict=True):
            assert (one.topic, one.index) == (
                topic.topic_id if version >= 13 else topic.topic,
                each.partition_index,
            )
            assert (one.high_watermark, one.last_stable) == (
                each.high_watermark,
                each.last_stable_offset,
            )
            assert one.aborted == [
                (a.first_offset, a.producer_id) for a in each.aborted_transactions or ()
            ]
            assert (one.records, 0) == (each.records or b"", each.error_code)
            assert each.preferred_read_replica < 0


@versions(produce_request.ProduceRequest)
def test_produce(version):
    topic, listed = TopicBatches("t", ID), []
    for index, size in enumerate((70, 100_000, 200)):
        topic.batches.append(batch := ProducerBatch("t", index, 0, 0))
        batch.data = bytearray(size)
        listed.append(produce_request.PartitionProduceData(index, batch.data))
    parts = write_produce(version, "é", -1, 9, [topic])
    topics = [produce_request.TopicProduceData("t", ID, listed)]
    assert b"".join(parts) == encode(produce_request.ProduceRequest("é", -1, 9, topics), version)
    assert parts[1] is topic.batches[1].data
    results = [produce_response.PartitionProduceResponse(3, 0, 2**40, 77)]
    response = produce_response.ProduceResponse(
        [produce_response.TopicProduceResponse("t", ID, results)]
    )
    for ours, general in with_damage(response, version, read_acknowledged):
        assert general.throttle_time_ms <= 0
        assert [(each.index, 0, each.base_offset, each.append_time) for each in ours] == [
            (each.index, each.error_code, each.base_offset, each.log_append_time_ms)
            for answer in general.responses
            for each in answer.partition_responses
        ]

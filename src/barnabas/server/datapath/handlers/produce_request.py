"""A parsed Produce request, and the rule for which requests the data path parses itself.

`produce_codec.py` parses the requests that clients usually send, and declines any other. The caller
then uses the general codec, which either decodes the request or reports what is wrong with it.
"""

from typing import Final, final

from barnabas.records.batch import HEADER_SIZE
from barnabas.server.datapath.log.held import Source
from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
from barnabas.wire.fields import Declined
from barnabas.wire.messages.produce_request import ProduceRequest, TopicProduceData

FLEXIBLE_FROM: Final[int] = ProduceRequest.FLEXIBLE
IDS_FROM: Final[int] = TopicProduceData.first_version("topic_id")
#: The most partitions that are handled in one step. A larger request is declined, and is then
#: handled in time slices so that it does not block the event loop.
MAX_PARTITIONS: Final = 1024
#: Where the parser gives up early. Each partition may be in a topic of its own.
MAX_ELEMENTS: Final = 2 * MAX_PARTITIONS


@final
class ProducedTopic:
    """The batches that a request has for one topic."""

    __slots__ = ("batches", "key")

    def __init__(self, key: str | bytes, batches: list[ProducedBatch]) -> None:
        #: The topic's name, or from `IDS_FROM` on its id.
        self.key = key
        self.batches = batches


@final
class Produced:
    """A parsed Produce request."""

    __slots__ = ("acks", "ordinary", "timeout_ms", "topics", "transactional_id")

    def __init__(
        self, transactional_id: str | None, acks: int, timeout_ms: int, topics: list[ProducedTopic]
    ) -> None:
        self.transactional_id = transactional_id
        self.acks = acks
        self.timeout_ms = timeout_ms
        self.topics = topics
        #: Whether the request has passed `ordinary`.
        self.ordinary = False


def ordinary(produced: Produced) -> Produced:
    """Mark a request as one that can be handled in one step, or raise `Declined`.

    Such a request lists each topic once and with partitions, so its response has the same topics.
    Each of its batches has a whole header, which the data path reads without a further check.
    """
    topics, partitions = produced.topics, 0
    for topic in topics:
        if not topic.batches:
            raise Declined("a topic without partitions")
        partitions += len(topic.batches)
        for batch in topic.batches:
            if batch.size < HEADER_SIZE:
                raise Declined("records without a batch header")
    if not 0 < partitions <= MAX_PARTITIONS:
        raise Declined("no partitions, or too many")
    if len(topics) > 1 and len({each.key for each in topics}) < len(topics):
        raise Declined("a topic that is listed twice")
    source = Source(topics[0].batches[0].data)
    for topic in topics:
        for batch in topic.batches:
            batch.source = source
    produced.ordinary = True
    return produced

"""Matches the entries of a Produce response to batches, and requests producer ids."""

from collections.abc import Iterator, Sequence

from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, error_code
from barnabas.client.metadata import MetadataCache
from barnabas.client.producer.batches import Identity, ProducerBatch
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.init_producer_id_request import InitProducerIdRequest
from barnabas.wire.messages.init_producer_id_response import InitProducerIdResponse
from barnabas.wire.messages.produce_response import PartitionProduceResponse, ProduceResponse


def outcomes(
    batches: Sequence[ProducerBatch], response: ProduceResponse, metadata: MetadataCache
) -> Iterator[tuple[ProducerBatch, PartitionProduceResponse | None]]:
    """Yield each batch with its entry in the response, or with None if it has no entry."""
    answers = {
        (topic.name or metadata.names.get(topic.topic_id, ""), entry.index): entry
        for topic in response.responses
        for entry in topic.partition_responses
    }
    for batch in batches:
        yield batch, answers.get((batch.topic, batch.partition))


def identity_in(response: InitProducerIdResponse) -> Identity:
    """Return the producer id and epoch of a successful response.

    Raises `ClientError` if either is negative.
    """
    if min(response.producer_id, response.producer_epoch) < 0:
        raise ClientError("the node gave a negative producer id or epoch")
    return Identity(response.producer_id, response.producer_epoch)


async def request_producer_id(cluster: Cluster, timeout_ms: int) -> Identity:
    """Request a producer id for a producer without transactions, retrying for `timeout_ms`.

    Raises `KafkaError` or `ClientError`.
    """

    async def attempt() -> Identity:
        request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=60_000)
        response = await cluster.ask(request, InitProducerIdResponse)
        if response.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            what = "no producer id; the user needs Write on the topic"
            raise KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, what)
        if response.error_code != ErrorCode.NONE:
            raise KafkaError(error_code(response.error_code), "no producer id")
        return identity_in(response)

    return await cluster.retrying(attempt, timeout_ms)

"""ElectLeaders (key 43), versions 0-2; broker and controller listeners (KIP-183, KIP-460).

v0 has only preferred elections. v1 adds the election type and a top-level error, and v2 is
flexible.

Errors for each partition: ELECTION_NOT_NEEDED, PREFERRED_LEADER_NOT_AVAILABLE,
ELIGIBLE_LEADERS_NOT_AVAILABLE, UNKNOWN_TOPIC_OR_PARTITION. Top-level errors, which are repeated for
each partition: INVALID_REQUEST (kind of election), POLICY_VIOLATION, CLUSTER_AUTHORIZATION_FAILED.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, TypeAlias

from barnabas.security.operations import Operation
from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.controller.elections import (
    ElectionType,
    elect_leaders,
    elect_leaders_in_steps,
)
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.requests.chunking import decide_in_parts
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.elect_leaders_request import ElectLeadersRequest, TopicPartitions
from barnabas.wire.messages.elect_leaders_response import (
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

Results: TypeAlias = dict[TopicPartition, PartitionResult]


async def handle(
    broker: Broker, request: Request, message: ElectLeadersRequest
) -> ElectLeadersResponse | None:
    """Run the elections, in chunks if there are many partitions."""
    if not broker.allowed.cluster(request, Operation.ALTER):
        denied = KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "Cluster authorization failed.")
        return _refused(request, message, denied)
    if message.topic_partitions is None and not await broker.response_limiter(request).begin(
        request, None
    ):
        return None
    recovery = broker.controller_role.recovery
    if message.election_type == ElectionType.UNCLEAN:
        await recovery.reports_complete()
    if not message.topic_partitions:
        try:
            return await broker.submit(
                lambda image: elect_leaders_in_steps(
                    image, broker.settings, message, recovery.longest_log
                )
            )
        except KafkaError as error:
            return _refused(request, message, error)

    def decide(places: Sequence[TopicPartition], image: MetadataImage) -> Decision[Results]:
        part = ElectLeadersRequest(
            message.election_type, [TopicPartitions(name, [number]) for name, number in places]
        )
        decision = elect_leaders(image, broker.settings, part, recovery.longest_log)
        results = [each.partition_result[0] for each in decision.response.replica_election_results]
        return Decision(decision.records, dict(zip(places, results, strict=True)))

    found: Results = {}
    places = [
        (each.topic, number) for each in message.topic_partitions for number in each.partitions
    ]
    answers: list[Results | KafkaError] = await decide_in_parts(
        broker.context,
        places,
        decide,
        name=lambda place: place,
        weigh=lambda _: 1,
        refuse=lambda _, error: error,
        count=lambda places, image: len(decide(places, image).records),
    )
    for answer in answers:
        if isinstance(answer, KafkaError):
            return _refused(request, message, answer)
        found.update(answer)
    results = await broker.slices.map(
        lambda each: ReplicaElectionResult(
            each.topic, [found[each.topic, n] for n in each.partitions]
        ),
        message.topic_partitions,
    )
    return ElectLeadersResponse(replica_election_results=results)


def _refused(
    request: Request, message: ElectLeadersRequest, error: KafkaError
) -> ElectLeadersResponse:
    results = [
        ReplicaElectionResult(
            topic.topic, [PartitionResult(n, error.code, error.message) for n in topic.partitions]
        )
        for topic in message.topic_partitions or ()
    ]
    whole = error.code if request.api_version >= 1 else ErrorCode.NONE
    return ElectLeadersResponse(error_code=whole, replica_election_results=results)

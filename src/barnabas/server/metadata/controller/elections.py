"""ElectLeaders (KIP-183, KIP-460): preferred and unclean elections on demand."""

from collections.abc import Callable
from enum import IntEnum

from barnabas.placement.steps import Steps, collect, finish
from barnabas.server.metadata.controller.decision import (
    ControllerSettings,
    Decision,
    check_record_count,
)
from barnabas.server.metadata.controller.leadership import begin_change, effective_min_isr
from barnabas.server.metadata.controller.log_comparison import Choice
from barnabas.server.metadata.controller.partition_change import Election
from barnabas.server.metadata.image import MetadataImage, Partition, Topic
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.server.metadata.record_types import PartitionChangeRecord
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.elect_leaders_request import ElectLeadersRequest
from barnabas.wire.messages.elect_leaders_response import (
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)

LongestLog = Callable[[MetadataImage, bytes, int], Choice]
"""A callback that chooses a leader by comparing the logs of a partition (see `log_comparison`). It
gets the image, the topic id and the partition's index.
"""


class ElectionType(IntEnum):
    """The kind of election that a request asks for, with Kafka's numbers."""

    PREFERRED = 0
    UNCLEAN = 1


def elect_leaders(
    image: MetadataImage,
    settings: ControllerSettings,
    request: ElectLeadersRequest,
    longest: LongestLog | None = None,
) -> Decision[ElectLeadersResponse]:
    """Run `elect_leaders_in_steps` without pausing."""
    return finish(elect_leaders_in_steps(image, settings, request, longest))


def elect_leaders_in_steps(
    image: MetadataImage,
    settings: ControllerSettings,
    request: ElectLeadersRequest,
    longest: LongestLog | None = None,
) -> Steps[Decision[ElectLeadersResponse]]:
    """Hold elections for the requested partitions. Each succeeds or fails independently.

    A null list means all partitions. The response then leaves out those that need no election.
    Raises KafkaError INVALID_REQUEST for an unknown kind of election, and POLICY_VIOLATION if the
    request needs too many records.
    """
    response = ElectLeadersResponse()
    wanted = request.topic_partitions
    if wanted is not None and not wanted:
        return Decision((), response)
    try:
        kind = ElectionType(request.election_type)
    except ValueError:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST, f"Unknown election type {request.election_type}."
        ) from None
    elections = _Elections(image, settings, kind, longest)
    if wanted is None:
        for name, topic in image.topics.by_name.items():
            results = yield from collect(
                elections.hold(topic, n, p) for n, p in topic.partitions.items()
            )
            changed = [r for r in results if r.error_code != ErrorCode.ELECTION_NOT_NEEDED]
            response.replica_election_results.append(ReplicaElectionResult(name, changed))
            yield
    else:
        for each in wanted:
            results = [elections.hold_named(each.topic, n) for n in each.partitions]
            response.replica_election_results.append(ReplicaElectionResult(each.topic, results))
    return Decision(elections.records, response)


class _Elections:
    """Holds the elections of one request, and collects their changes in `records`."""

    def __init__(
        self,
        image: MetadataImage,
        settings: ControllerSettings,
        kind: ElectionType,
        longest: LongestLog | None,
    ) -> None:
        self.records: list[PartitionChangeRecord] = []
        self._image = image
        self._settings = settings
        self._kind = kind
        self._longest = longest
        self._min_isr: dict[bytes, int | None] = {}

    def hold_named(self, name: str, number: int) -> PartitionResult:
        """Hold the election of a partition given by topic name, or report that it is unknown."""
        topic = self._image.topics.by_name.get(name)
        partition = None if topic is None else topic.partitions.get(number)
        if topic is None or partition is None:
            missing = f"topic {name}" if topic is None else f"partition {name}-{number}"
            return PartitionResult(
                number, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"There is no {missing}."
            )
        return self.hold(topic, number, partition)

    def hold(self, topic: Topic, number: int, partition: Partition) -> PartitionResult:
        """Hold the election of one partition, and return its entry for the response."""
        preferred = self._kind is ElectionType.PREFERRED
        wanted = partition.replicas[0] if preferred else partition.leader
        if wanted != NO_LEADER and partition.leader == wanted:
            return PartitionResult(
                number,
                ErrorCode.ELECTION_NOT_NEEDED,
                "The partition has the leader that this election would give it.",
            )
        if topic.id not in self._min_isr:
            self._min_isr[topic.id] = effective_min_isr(self._image, self._settings, topic)
        change = begin_change(
            self._image,
            partition,
            min_isr=self._min_isr[topic.id],
            election=Election.PREFERRED if preferred else Election.UNCLEAN,
        )
        if change.compared and not preferred and self._longest is not None:
            change.chosen = self._longest(self._image, topic.id, number)
        record = change.build(topic.id, number)
        if record is None:
            if preferred:
                code, text = ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, "The first replica"
            else:
                code, text = ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, "No replica"
            silent = "".join(
                f" Broker {each} has not reported its log end: try again, or stop it."
                for each in change.chosen.awaited
            )
            return PartitionResult(number, code, f"{text} can lead now.{silent}")
        self.records.append(record)
        check_record_count(self.records)
        return PartitionResult(number, error_message=None)

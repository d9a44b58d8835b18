"""Checks, acknowledgements and leader hints, shared by ShareFetch and ShareAcknowledge."""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.share_groups import check_group
from barnabas.server.share.partition import (
    ALONE,
    FAILED,
    POSTPONED,
    RELEASE,
    RENEW,
    UNSEEN,
    Acknowledgement,
    parse_acknowledgements,
)
from barnabas.server.share.sessions import ID_BYTES, ShareSession
from barnabas.wire import share_tags
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicIdPartition
from barnabas.wire.private_tags import UNSEEN_RECORDS, find_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker, NodeAddress
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.messages.share_acknowledge_request import ShareAcknowledgeRequest
    from barnabas.wire.messages.share_fetch_request import ShareFetchRequest

NO_LEADER: Final = (-1, -1)
"""The leader hint that names no leader. The schema's default of 0 would name broker 0."""
SAVE_TIMEOUT_MS: Final = 15_000
"""How long an acknowledgement waits for the share coordinator: half a client's request timeout."""


class Outcome(NamedTuple):
    """The result for one partition."""

    error: ErrorCode = ErrorCode.NONE
    message: str | None = None


def identify(
    broker: Broker, request: Request, message: ShareFetchRequest | ShareAcknowledgeRequest
) -> tuple[str, str]:
    """Validate and authorise the request's group id and member id, and return them.

    Raises `KafkaError`.
    """
    group_id, member_id = message.group_id, message.member_id
    check_group(broker, request, Operation.READ, group_id or "")
    if not group_id or not member_id or len(member_id) > ID_BYTES:
        text = f"A group id, and a member id of at most {ID_BYTES} characters, are required."
        raise KafkaError(ErrorCode.INVALID_REQUEST, text)
    return group_id, member_id


def readable_topic(broker: Broker, request: Request, name: TopicIdPartition) -> str:
    """Return the name of a partition's topic.

    Raises `KafkaError` if the partition does not exist, or if the client may not read it.
    """
    topic = broker.image.topics.by_id.get(name[0])
    if topic is None:
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_ID)
    if not broker.allowed.topic(request, Operation.READ, topic.name):
        raise KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    if name[1] not in topic.partitions:
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    return topic.name


async def acknowledge(
    broker: Broker,
    request: Request,
    session: ShareSession,
    message: ShareFetchRequest | ShareAcknowledgeRequest,
) -> dict[TopicIdPartition, Outcome]:
    """Apply a request's acknowledgements, and wait until they are stored."""
    batches: dict[TopicIdPartition, list[tuple[int, int, list[int]]]] = {}
    tags: dict[tuple[TopicIdPartition, int, int], bytes] = {}
    for topic in message.topics:
        for part in topic.partitions:
            for each in part.acknowledgement_batches:
                name = topic.topic_id, part.partition_index
                ranges = batches.setdefault(name, [])
                ranges.append((each.first_offset, each.last_offset, each.acknowledge_types))
                if each.unknown_tags:
                    tags[name, each.first_offset, each.last_offset] = each.unknown_tags
    outcomes: dict[TopicIdPartition, Outcome] = {}
    writes = []
    for name, ranges in batches.items():
        try:
            topic_name = readable_topic(broker, request, name)
            verdicts = parse_acknowledgements(ranges, may_renew=message.is_renew_ack)
            if tags:
                verdicts = [_refined(v, tags.get((name, v.first, v.last), b"")) for v in verdicts]
            leader = broker.shares.sessions.leaders.get(session.group_id, {}).get(name)
            if leader is None:
                raise _not_loaded(broker, topic_name, name[1])
            write = leader.acknowledge(session.member_id, verdicts)
            assert leader.partition is not None
            writes.append((name, leader, leader.partition, write))
        except KafkaError as error:
            outcomes[name] = Outcome(error.code, error.message)
    deadline_ms = broker.clock.monotonic_ms() + SAVE_TIMEOUT_MS
    for name, leader, partition, write in writes:
        left_ms = deadline_ms - broker.clock.monotonic_ms()
        outcomes[name] = Outcome(await leader.saved(partition, write, left_ms))
    return outcomes


def _refined(plain: Acknowledgement, tags: bytes) -> Acknowledgement:
    """Refine a standard acknowledgement with the tagged fields that a job queue client has added.

    The tags (`wire/share_tags.py`) can select one of Barnabas's extra acknowledgement types, and
    carry a delay and an error text.
    """
    verdict, delay_ms = plain.verdict, 0
    if verdict == RENEW and find_tag(tags, share_tags.SUSPECT) is not None:
        verdict = ALONE
    elif verdict == RELEASE:
        if find_tag(tags, UNSEEN_RECORDS) is not None:
            verdict = UNSEEN
        elif delay := share_tags.find_numbers(tags, share_tags.POSTPONE, share_tags.DELAY):
            verdict, delay_ms = POSTPONED, min(delay[0], share_tags.MAX_DELAY_MS)
        elif find_tag(tags, share_tags.BACK_OFF) is not None:
            verdict = FAILED
    error = (find_tag(tags, share_tags.ERROR) or b"")[: share_tags.MAX_ERROR_BYTES]
    return Acknowledgement(plain.first, plain.last, verdict, delay_ms, error)


def _not_loaded(broker: Broker, topic: str, index: int) -> KafkaError:
    partition = broker.image.topics.partition(topic, index)
    if partition is None or partition.leader != broker.node_id:
        return KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    return KafkaError(ErrorCode.INVALID_RECORD_STATE, "No records are acquired.")


def leader_hints(
    broker: Broker, errors: Iterable[tuple[TopicIdPartition, int]]
) -> dict[TopicIdPartition, tuple[int, int]]:
    """The current leader and its epoch for each partition that got NOT_LEADER_OR_FOLLOWER."""
    hints = {}
    for name, error in errors:
        if error == ErrorCode.NOT_LEADER_OR_FOLLOWER:
            topic = broker.image.topics.by_id.get(name[0])
            found = None if topic is None else topic.partitions.get(name[1])
            hints[name] = NO_LEADER if found is None else (found.leader, found.leader_epoch)
    return hints


def endpoints(
    broker: Broker, request: Request, hints: Mapping[TopicIdPartition, tuple[int, int]]
) -> list[NodeAddress]:
    """The addresses of the hinted leaders."""
    leaders = {leader for leader, _ in hints.values()}
    return (
        [each for each in broker.nodes(request.connection) if each.id in leaders] if hints else []
    )

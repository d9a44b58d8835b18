"""OffsetCommit, TxnOffsetCommit and OffsetDelete."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.rebalance import restart_session
from barnabas.server.coordinators.groups.consumer.commits import check_commit
from barnabas.server.coordinators.groups.consumer.group import ConsumerGroup
from barnabas.server.coordinators.groups.extensions import ExtensionGroup
from barnabas.server.coordinators.groups.records.offset_commit_key import OffsetCommitKey
from barnabas.server.coordinators.groups.records.offset_commit_value import OffsetCommitValue
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.offset_commit_response import (
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from barnabas.wire.messages.offset_delete_response import (
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)
from barnabas.wire.messages.txn_offset_commit_response import (
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.context import RequestContext
    from barnabas.server.coordinators.groups.state import GroupsState
    from barnabas.wire.messages.offset_commit_request import OffsetCommitRequest
    from barnabas.wire.messages.offset_delete_request import OffsetDeleteRequest
    from barnabas.wire.messages.txn_offset_commit_request import TxnOffsetCommitRequest

GROUP_ID_NOT_FOUND_FROM: Final = 9
TXN_GROUP_ERRORS_FROM: Final = 6
_TXN_GROUP_ERRORS: Final = (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.STALE_MEMBER_EPOCH)
"""Before `TXN_GROUP_ERRORS_FROM`, TxnOffsetCommit reports these errors as ILLEGAL_GENERATION."""
PLAIN_VERSION: Final = 4
EXPIRING_VERSION: Final = 1
"""The only version of an offset record with an expiry time. It has no leader epoch or topic id."""

LAST_MS: Final = 2**63 - 1
"""The latest expiry time that a record can hold. An offset with this time never expires."""


def refuse_commit(request: OffsetCommitRequest, error: ErrorCode) -> OffsetCommitResponse:
    """An OffsetCommit response with the same error for every partition."""
    topics = [
        OffsetCommitResponseTopic(
            topic.name,
            topic.topic_id,
            [OffsetCommitResponsePartition(p.partition_index, error) for p in topic.partitions],
        )
        for topic in request.topics
    ]
    return OffsetCommitResponse(topics=topics)


def refuse_txn_commit(request: TxnOffsetCommitRequest, error: ErrorCode) -> TxnOffsetCommitResponse:
    """A TxnOffsetCommit response with the same error for every partition."""
    topics = [
        TxnOffsetCommitResponseTopic(
            topic.name,
            topic.topic_id,
            [TxnOffsetCommitResponsePartition(p.partition_index, error) for p in topic.partitions],
        )
        for topic in request.topics
    ]
    return TxnOffsetCommitResponse(topics=topics)


def commit_offsets(
    state: GroupsState,
    context: RequestContext,
    request: OffsetCommitRequest,
    ticket: Ticket,
    now: Now,
) -> Effects:
    """Handle an OffsetCommit. The caller has filled in the topics' names and, if known, their ids."""
    effects = Effects()
    error = _check_commit(state, context, request, effects, now) or _check_memory(
        state, request, pending=False
    )
    if error:
        return Effects().reply(ticket, refuse_commit(request, error))
    retention_ms = request.retention_time_ms
    expire_ms = -1 if retention_ms < 0 else min(now.wall + retention_ms, LAST_MS)
    limit = state.settings.offset_metadata_max_bytes
    response = OffsetCommitResponse()
    for topic in request.topics:
        results = []
        for part in topic.partitions:
            metadata = part.committed_metadata or ""
            if _too_large(metadata, limit):
                code = ErrorCode.OFFSET_METADATA_TOO_LARGE
            else:
                code = ErrorCode.NONE
                value = OffsetCommitValue(part.committed_offset, -1, metadata, now.wall, expire_ms)
                version = EXPIRING_VERSION
                if expire_ms < 0:
                    value.leader_epoch = part.committed_leader_epoch
                    value.topic_id = topic.topic_id
                    version = PLAIN_VERSION
                key = OffsetCommitKey(request.group_id, topic.name, part.partition_index)
                effects.write(key, value, version)
            results.append(OffsetCommitResponsePartition(part.partition_index, code))
        response.topics.append(OffsetCommitResponseTopic(topic.name, topic.topic_id, results))
    return effects.reply(ticket, response)


def _check_memory(
    state: GroupsState, request: OffsetCommitRequest | TxnOffsetCommitRequest, *, pending: bool
) -> ErrorCode:
    limit = state.settings.offset_metadata_max_bytes
    commits = (
        (topic.name, part.partition_index, part.committed_metadata or "")
        for topic in request.topics
        for part in topic.partitions
        if not (part.committed_metadata and _too_large(part.committed_metadata, limit))
    )
    try:
        state.offsets.admit(request.group_id, commits, pending=pending)
    except KafkaError as full:
        return full.code
    return ErrorCode.NONE


def _too_large(metadata: str, limit: int) -> bool:
    """Whether the metadata exceeds the limit, in UTF-16 code units as Kafka counts them."""
    return len(metadata) > limit or (
        not metadata.isascii() and len(metadata.encode("utf-16-le", "surrogatepass")) // 2 > limit
    )


def _check_commit(
    state: GroupsState,
    context: RequestContext,
    request: OffsetCommitRequest,
    effects: Effects,
    now: Now,
) -> ErrorCode:
    generation = request.generation_id_or_member_epoch
    group = state.groups.get(request.group_id)
    if isinstance(group, ConsumerGroup):
        return check_commit(
            group,
            request.member_id,
            request.group_instance_id,
            generation,
            (
                (topic.topic_id, p.partition_index)
                for topic in request.topics
                for p in topic.partitions
            ),
            version=context.api_version,
            transactional=False,
        )
    if isinstance(group, ExtensionGroup):
        version = context.api_version
        return group.check_commit(
            request.member_id,
            generation,
            _partitions(request),
            version=version,
            transactional=False,
        )
    if group is None:
        if generation < 0:
            return ErrorCode.NONE  # a client that only stores offsets; replay creates the group
        if context.api_version >= GROUP_ID_NOT_FOUND_FROM:
            return ErrorCode.GROUP_ID_NOT_FOUND
        return ErrorCode.ILLEGAL_GENERATION
    member_id = request.member_id
    error = check_classic(group, member_id, request.group_instance_id, generation)
    if not error and group.state is ClassicGroupState.COMPLETING:
        error = ErrorCode.REBALANCE_IN_PROGRESS
    if not error and group.state is not ClassicGroupState.EMPTY:
        restart_session(effects, group, group.members[member_id], now)
    return error


def check_classic(
    group: ClassicGroup,
    member_id: str,
    instance_id: str | None,
    generation: int,
    *,
    transactional: bool = False,
) -> ErrorCode:
    """Check that a member of a classic group may commit offsets in this generation."""
    if generation < 0 and group.state is ClassicGroupState.EMPTY:
        return ErrorCode.NONE
    if generation >= 0 or member_id or instance_id is not None:
        error = group.check_member(member_id, instance_id)
        if not error and generation != group.generation:
            error = ErrorCode.ILLEGAL_GENERATION
        return error
    return ErrorCode.NONE if transactional else ErrorCode.UNKNOWN_MEMBER_ID


def commit_in_transaction(
    state: GroupsState,
    request: TxnOffsetCommitRequest,
    ticket: Ticket,
    now: Now,
    version: int,
) -> Effects:
    """Handle a TxnOffsetCommit: its records are part of the producer's transaction."""
    effects = Effects()
    effects.producer = (request.producer_id, request.producer_epoch)
    group = state.groups.get(request.group_id)
    if isinstance(group, ConsumerGroup):
        error = check_commit(
            group,
            request.member_id,
            request.group_instance_id,
            request.generation_id_or_member_epoch,
            _places(state, request),
            version=0,
            transactional=True,
        )
    elif isinstance(group, ExtensionGroup):
        epoch = request.generation_id_or_member_epoch
        error = group.check_commit(
            request.member_id, epoch, _partitions(request), version=0, transactional=True
        )
    elif group is not None:
        error = check_classic(
            group,
            request.member_id,
            request.group_instance_id,
            request.generation_id_or_member_epoch,
            transactional=True,
        )
    else:
        known = request.generation_id_or_member_epoch >= 0
        error = ErrorCode.GROUP_ID_NOT_FOUND if known else ErrorCode.NONE
    if version < TXN_GROUP_ERRORS_FROM and error in _TXN_GROUP_ERRORS:
        error = ErrorCode.ILLEGAL_GENERATION
    error = error or _check_memory(state, request, pending=True)
    if error:
        return Effects().reply(ticket, refuse_txn_commit(request, error))
    limit = state.settings.offset_metadata_max_bytes
    response = TxnOffsetCommitResponse()
    for topic in request.topics:
        results = []
        for part in topic.partitions:
            metadata = part.committed_metadata or ""
            code = ErrorCode.NONE
            if _too_large(metadata, limit):
                code = ErrorCode.OFFSET_METADATA_TOO_LARGE
            else:
                value = OffsetCommitValue(
                    part.committed_offset, part.committed_leader_epoch, metadata, now.wall
                )
                value.topic_id = topic.topic_id
                key = OffsetCommitKey(request.group_id, topic.name, part.partition_index)
                effects.write(key, value, PLAIN_VERSION)
            results.append(TxnOffsetCommitResponsePartition(part.partition_index, code))
        response.topics.append(TxnOffsetCommitResponseTopic(topic.name, topic.topic_id, results))
    return effects.reply(ticket, response)


def _partitions(request: OffsetCommitRequest | TxnOffsetCommitRequest) -> Iterator[tuple[str, int]]:
    for topic in request.topics:
        yield from ((topic.name, part.partition_index) for part in topic.partitions)


def _places(
    state: GroupsState, request: TxnOffsetCommitRequest
) -> Iterator[tuple[bytes | None, int]]:
    for topic in request.topics:
        found = state.topics.by_name(topic.name)
        for part in topic.partitions:
            yield None if found is None else found.topic_id, part.partition_index


def delete_offsets(state: GroupsState, request: OffsetDeleteRequest, ticket: Ticket) -> Effects:
    """Handle an OffsetDelete. Offsets of topics that the group subscribes to are kept."""
    effects = Effects()
    group = state.groups.get(request.group_id)
    if group is None or (isinstance(group, ExtensionGroup) and not group.has_offsets):
        return effects.reply(ticket, OffsetDeleteResponse(ErrorCode.GROUP_ID_NOT_FOUND))
    if not group.offsets_deletable:
        return effects.reply(ticket, OffsetDeleteResponse(ErrorCode.NON_EMPTY_GROUP))
    response = OffsetDeleteResponse()
    for topic in request.topics:
        subscribed = group.is_subscribed(topic.name)
        code = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC if subscribed else ErrorCode.NONE
        results = []
        for part in topic.partitions:
            index = part.partition_index
            results.append(OffsetDeleteResponsePartition(index, code))
            offsets, group_id = state.offsets, request.group_id
            exists = offsets.get(group_id, topic.name, index) is not None
            if not subscribed and (exists or offsets.unstable(group_id, topic.name, index)):
                effects.write(OffsetCommitKey(group_id, topic.name, index), None)
        response.topics.append(OffsetDeleteResponseTopic(topic.name, results))
    return effects.reply(ticket, response)

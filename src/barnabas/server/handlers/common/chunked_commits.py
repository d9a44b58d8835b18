"""Topic lookups and chunked commits, shared by OffsetCommit and TxnOffsetCommit."""

from collections.abc import Callable, Container
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from barnabas.security.operations import Operation
from barnabas.server.coordinators.response_handles import FutureHandle
from barnabas.server.requests.chunking import partition_chunks
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.txn_offset_commit_request import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestTopic,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.coordinators.core.effects import Effects, Now
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.datapath.network.request import Request

M = TypeVar("M", OffsetCommitRequest, TxnOffsetCommitRequest)


def find_topic(
    broker: Broker,
    request: Request,
    topic: OffsetCommitRequestTopic | TxnOffsetCommitRequestTopic,
    *,
    by_id: bool,
) -> tuple[ErrorCode, Container[int]]:
    """Look up and authorise a request's topic, and fill in its name and id.

    Returns an error code and the partitions for which offsets may be committed. The error code
    applies to all other partitions of the topic.
    """
    topics = broker.image.topics
    found = topics.by_id.get(topic.topic_id) if by_id else topics.by_name.get(topic.name)
    if by_id and found is None:
        return ErrorCode.UNKNOWN_TOPIC_ID, ()
    name = topic.name if found is None else found.name
    if not broker.allowed.topic(request, Operation.READ, name):
        return ErrorCode.TOPIC_AUTHORIZATION_FAILED, ()
    if found is None:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ()
    topic.name, topic.topic_id = found.name, found.id
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, found.partitions


async def commit_in_parts(
    broker: Broker,
    message: M,
    decide: Callable[[M, FutureHandle, GroupShard, Now], Effects],
    refuse: Callable[[M, ErrorCode], Any],
) -> list[Any]:
    """Commit a large request in chunks, and return the response to each chunk, in order.

    The group coordinator runs `decide` for each chunk. `refuse` builds the response for a chunk
    that failed.
    """
    parts, tickets = list[M](), list[FutureHandle]()
    runtime = broker.coordinators.groups.runtime
    async for part in broker.slices.each(partition_chunks(message), at_once=1):
        parts.append(part)
        ticket = FutureHandle()
        tickets.append(ticket)
        runtime.run(message.group_id, partial(decide, part, ticket), ticket)
    answers = []
    for at, ticket in enumerate(tickets):
        try:
            answers.append(await ticket.response())
        except KafkaError as error:
            answers.append(refuse(parts[at], error.code))
    return answers

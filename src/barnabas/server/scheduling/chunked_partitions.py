"""Requests over many partitions (offsets, reassignments), a few of them in each turn of the loop.

Each partition has its own error code, so that a group which changes, or a node which dies, between two
parts leaves nothing that cannot be told.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from barnabas.server.coordinators.response_handles import FutureHandle
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
)
from barnabas.wire.messages.alter_partition_reassignments_response import ReassignableTopicResponse
from barnabas.wire.messages.offset_commit_request import OffsetCommitRequest
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponseTopic
from barnabas.wire.messages.offset_fetch_request import OffsetFetchRequestGroup
from barnabas.wire.messages.offset_fetch_response import OffsetFetchResponseTopics
from barnabas.wire.messages.txn_offset_commit_request import TxnOffsetCommitRequest
from barnabas.wire.messages.txn_offset_commit_response import TxnOffsetCommitResponseTopic

if TYPE_CHECKING:
    from barnabas.coordinator.effects import Effects, Now
    from barnabas.groups.shard import GroupShard
    from barnabas.server.broker import Broker

#: Offsets that are decided, written and replayed at one go: about a millisecond. (16 cost a third more.)
AT_ONCE: Final = 32

M = TypeVar("M", OffsetCommitRequest, TxnOffsetCommitRequest)
P = TypeVar(
    "P",
    OffsetCommitRequest,
    TxnOffsetCommitRequest,
    OffsetFetchRequestGroup,
    AlterPartitionReassignmentsRequest,
)
T = TypeVar(
    "T",
    OffsetCommitResponseTopic,
    TxnOffsetCommitResponseTopic,
    OffsetFetchResponseTopics,
    ReassignableTopicResponse,
)


def is_large(message: P, partitions: str = "partitions") -> bool:
    """Whether it is to be cut (`parts_of`)."""
    topics = message.topics or ()
    return len(topics) > AT_ONCE or sum(len(getattr(t, partitions)) for t in topics) > AT_ONCE


async def merged(broker: Broker, topics: Iterable[T], key: Callable[[T], object]) -> list[T]:
    """Answers with one entry for each topic, though its partitions were in several parts."""
    there: dict[object, T] = {}
    whole: list[T] = []
    async for topic in broker.slices.each(topics):
        first = there.setdefault(key(topic), topic)
        if first is topic:
            whole.append(topic)
        else:
            first.partitions += topic.partitions
    return whole


async def commit_in_parts(
    broker: Broker,
    message: M,
    decide: Callable[[M, FutureHandle, GroupShard, Now], Effects],
    refuse: Callable[[M, ErrorCode], Any],
) -> list[Any]:
    """The answers to the parts, in their order; `refuse` makes that of one which failed."""
    parts, tickets = list[M](), list[FutureHandle]()
    runtime = broker.coordinators.groups.runtime
    async for part in broker.slices.each(parts_of(message), at_once=1):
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


def parts_of(message: P, partitions: str = "partitions") -> Iterator[P]:
    """The same request for `AT_ONCE` offsets each; the last one for what is left. `partitions`: the
    field that a topic has them in."""
    cut: list[Any] = []
    room = AT_ONCE
    for topic in message.topics or ():
        asked, start = getattr(topic, partitions), 0
        while start < len(asked) or not start:
            some = copy(topic)
            setattr(some, partitions, asked[start : start + room])
            cut.append(some)
            taken = min(room, max(1, len(asked) - start))
            start += taken
            room -= taken
            if not room:
                yield _with(message, cut)
                cut, room = [], AT_ONCE
    if cut:
        yield _with(message, cut)


def _with(message: P, topics: list[Any]) -> P:
    part = copy(message)
    part.topics = topics
    return part

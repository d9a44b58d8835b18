"""Splits large requests into chunks, so that no request blocks the event loop for long.

Apache Kafka decides on a whole request in one step, and writes it as one batch. In both Kafka and
Barnabas, each topic, resource or partition succeeds or fails independently. The difference is that
here a crash may leave the first chunks of a large request done, with no response sent.

The code also calls a chunk a *part*.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from copy import copy
from functools import partial
from itertools import chain, groupby
from typing import TYPE_CHECKING, Any, Final, TypeVar

from barnabas.placement.steps import Steps, paced
from barnabas.server.metadata.controller.decision import (
    MAX_RECORDS_PER_USER_OPERATION,
    Deciding,
    check_record_total,
)
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.scheduling.time_slicing import pieces
from barnabas.wire.errors import KafkaError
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
    from barnabas.server.context import NodeContext
    from barnabas.server.scheduling.time_slicing import TimeSlicer

#: The approximate number of metadata records in a chunk. Deciding, appending and publishing one
#: record takes 20 to 100 microseconds.
PART_RECORDS: Final = 64

#: How many copies of a duplicated item are kept. The controller needs two to detect the duplicate.
DUPLICATE_COPIES: Final = 2

Item = TypeVar("Item")
Answer = TypeVar("Answer")

#: The most partitions in a chunk. Deciding, writing and replaying the offsets of this many
#: partitions takes about a millisecond. With chunks of 16, a request costs a third more.
AT_ONCE: Final = 32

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


def chunks(
    items: Iterable[Item], weigh: Callable[[Item], int], limit: int = PART_RECORDS
) -> Iterator[list[Item]]:
    """Split `items`, in order, into chunks whose total weight is at most `limit`.

    A heavier item gets a chunk to itself. There is always at least one chunk, even if it is empty.
    """
    chunk: list[Item] = []
    weight = 0
    for item in items:
        more = weigh(item)
        if weight and weight + more > limit:
            yield chunk
            chunk, weight = [], 0
        chunk.append(item)
        weight += more
    yield chunk


# -- requests over many partitions ---------------------------------------------------------------


def partition_chunks(message: P, partitions: str = "partitions") -> Iterator[P]:
    """Split a request into copies that have at most `AT_ONCE` partitions each.

    `partitions` is the name of the field that holds a topic's list of partitions.
    """
    # A topic without partitions counts as one partition, so that it appears in the response too.
    places = (
        (topic, at)
        for topic in message.topics or ()
        for at in range(len(getattr(topic, partitions)) or 1)
    )
    for chunk in filter(None, chunks(places, lambda _: 1, AT_ONCE)):
        topics: list[Any] = []
        for _, group in groupby(chunk, key=lambda place: id(place[0])):
            run = list(group)
            (topic, first), (_, last) = run[0], run[-1]
            topics.append(copy(topic))
            setattr(topics[-1], partitions, getattr(topic, partitions)[first : last + 1])
        part = copy(message)
        part.topics = topics
        yield part


def is_large(message: P, partitions: str = "partitions") -> bool:
    """Whether a request is large enough to be split with `partition_chunks`."""
    topics = message.topics or ()
    return len(topics) > AT_ONCE or sum(len(getattr(t, partitions)) for t in topics) > AT_ONCE


async def merged(slices: TimeSlicer, topics: Iterable[T], key: Callable[[T], object]) -> list[T]:
    """Merge the results of several chunks, so that each topic has one entry in the response."""
    by_topic: dict[object, T] = {}
    whole: list[T] = []
    async for topic in slices.each(topics):
        first = by_topic.setdefault(key(topic), topic)
        if first is topic:
            whole.append(topic)
        else:
            first.partitions += topic.partitions
    return whole


# -- changes of the metadata ---------------------------------------------------------------------


async def decide_in_parts(
    node: NodeContext,
    items: Sequence[Item],
    decide: Callable[[Sequence[Item], MetadataImage], Deciding[Answer]],
    *,
    name: Callable[[Item], object],
    given: Callable[[Item], object] | None = None,
    weigh: Callable[[Item], int],
    refuse: Callable[[Sequence[Item], KafkaError], Answer],
    count: Callable[[Sequence[Item], MetadataImage], int | Steps[int]],
) -> list[Answer]:
    """Have the controller decide on `items` in chunks. Returns each chunk's result, in order.

    Items that share a `name` come last and in the same chunk, so that the controller sees the
    duplicates and refuses them.

    Args:
        node: The node, which must be the active controller.
        items: The topics or other resources of the request.
        decide: Makes the decision for one chunk.
        name: Returns an item's key. Items with equal keys are duplicates.
        given: Returns the key under which the controller reports an item's result, `name` by
            default. Only two items with the same key are kept, which is enough for the controller
            to refuse them as duplicates.
        weigh: The most records that an item can need.
        refuse: Builds the result for a chunk that cannot be decided.
        count: The exact number of records that a chunk needs. It is called before anything is
            written, if the weights exceed the limit for one request.
    """
    parts, weight = await _cut(node, items, name, given or name, weigh)

    async def answer(part: Sequence[Item]) -> Answer:
        async with turn(part):
            return await _decide(node, part, decide, refuse)

    def turn(part: Sequence[Item]) -> AbstractAsyncContextManager[None]:
        large = len(part) == 1 and weigh(part[0]) > PART_RECORDS
        return node.large_change if large else nullcontext()

    if len(parts) == 1:
        return [await answer(parts[0])]
    if weight > MAX_RECORDS_PER_USER_OPERATION:
        total = 0
        async for part in node.slices.each(parts, at_once=1):
            try:
                async with turn(part):
                    more = count(part, node.image)
                    total += more if isinstance(more, int) else await paced(more, node.slices.run)
                check_record_total(total)
            except KafkaError as error:
                return await refuse_in_parts(node, items, refuse, error)
    return [await answer(part) async for part in node.slices.each(parts, at_once=1)]


async def refuse_in_parts(
    node: NodeContext,
    items: Sequence[Item],
    refuse: Callable[[Sequence[Item], KafkaError], Answer],
    error: KafkaError,
) -> list[Answer]:
    """Refuse a whole request with `error`, chunk by chunk. Returns each chunk's result."""
    return [refuse(part, error) async for part in node.slices.each(pieces(items), at_once=1)]


async def _cut(
    node: NodeContext,
    items: Sequence[Item],
    name: Callable[[Item], object],
    given: Callable[[Item], object],
    weigh: Callable[[Item], int],
) -> tuple[list[Sequence[Item]], int]:
    """Split the items into at least one chunk. Returns the chunks and their total weight."""
    if len(items) == 1:
        return [items], weigh(items[0])
    slices = node.slices
    first: dict[object, Item] = {}
    again: dict[object, list[Item]] = {}
    async for item in slices.each(items):
        key = name(item)
        if key not in first:
            first[key] = item
            continue
        same, value = again.setdefault(key, [first[key]]), given(item)
        if sum(given(each) == value for each in same) < DUPLICATE_COPIES:
            same.append(item)
    once = [first[key] async for key in slices.each(first) if key not in again]
    parts: list[Sequence[Item]] = []
    total = 0

    def weighed(item: Item) -> int:
        nonlocal total
        weight = weigh(item)
        total += weight
        return weight

    if once or not again:
        async for part in slices.each(chunks(once, weighed), at_once=1):
            parts.append(part)
    if again:
        async for some in slices.each(chunks(list(again.values()), len), at_once=1):
            parts.append(list(chain.from_iterable(some)))
    return parts, total


async def _decide(
    node: NodeContext,
    part: Sequence[Item],
    decide: Callable[[Sequence[Item], MetadataImage], Deciding[Answer]],
    refuse: Callable[[Sequence[Item], KafkaError], Answer],
) -> Answer:
    try:
        return await node.submit(partial(decide, part))
    except KafkaError as error:
        return refuse(part, error)

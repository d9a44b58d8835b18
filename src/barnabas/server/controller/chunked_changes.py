"""Changes of many topics, decided part by part, so that none holds the loop for long.

Apache Kafka decides on a whole request at once and writes it as one batch. Each topic or resource
succeeds or fails for itself with both; what differs is that a crash may leave the first parts of
a large request done, whose answer nobody has seen.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final, TypeVar

from barnabas.metadata.controller.decision import (
    MAX_RECORDS_PER_USER_OPERATION,
    Deciding,
    check_record_total,
)
from barnabas.metadata.image import MetadataImage
from barnabas.metadata.steps import Steps, paced
from barnabas.server.scheduling.time_slicing import pieces
from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from barnabas.server.broker import Broker

#: Records of one part, about: deciding, appending and publishing one takes 20 to 100 microseconds.
PART_RECORDS: Final = 64

#: How often a name has to be there for the controller to see that it is there more than once.
ENOUGH: Final = 2

Item = TypeVar("Item")
Answer = TypeVar("Answer")


def parts_of(items: Sequence[Item], weigh: Callable[[Item], int]) -> Iterator[Sequence[Item]]:
    """The items in their order, as many in each part as `PART_RECORDS` allow; at least one part."""
    start = weight = 0
    for at, item in enumerate(items):
        more = weigh(item)
        if weight and weight + more > PART_RECORDS:
            yield items[start:at]
            start, weight = at, 0
        weight += more
    yield items[start:]


async def decide_in_parts(
    broker: Broker,
    items: Sequence[Item],
    decide: Callable[[Sequence[Item], MetadataImage], Deciding[Answer]],
    *,
    name: Callable[[Item], object],
    given: Callable[[Item], object] | None = None,
    weigh: Callable[[Item], int],
    refuse: Callable[[Sequence[Item], KafkaError], Answer],
    count: Callable[[Sequence[Item], MetadataImage], int | Steps[int]],
) -> list[Answer]:
    """Have the controller decide on `items`; an answer for each part, in order.

    `weigh`: the records that an item needs at most. What could need more than one request may write
    is counted before anything is written. `refuse`: the answer when a part, or all, cannot be
    decided. Items with a `name` that others have, too, need nothing and come last, each name in one
    part: the controller refuses them, as long as it sees them together. It does so once for whatever
    is `given` (else: named) several times, so that two of those are enough.
    """
    parts, weight = await _cut(broker, items, name, given or name, weigh)

    async def answer(part: Sequence[Item]) -> Answer:
        async with turn(part):
            return await _decide(broker, part, decide, refuse)

    def turn(part: Sequence[Item]) -> AbstractAsyncContextManager[None]:
        large = len(part) == 1 and weigh(part[0]) > PART_RECORDS
        return broker.large_change if large else nullcontext()

    if len(parts) == 1:
        return [await answer(parts[0])]
    if weight > MAX_RECORDS_PER_USER_OPERATION:
        total = 0
        async for part in broker.slices.each(parts, at_once=1):
            try:
                async with turn(part):
                    more = count(part, broker.image)
                    total += more if isinstance(more, int) else await paced(more, broker.slices.run)
                check_record_total(total)
            except KafkaError as error:
                return await refuse_in_parts(broker, items, refuse, error)
    return [await answer(part) async for part in broker.slices.each(parts, at_once=1)]


async def refuse_in_parts(
    broker: Broker,
    items: Sequence[Item],
    refuse: Callable[[Sequence[Item], KafkaError], Answer],
    error: KafkaError,
) -> list[Answer]:
    """The answers to parts of a request that is refused as a whole."""
    return [refuse(part, error) async for part in broker.slices.each(pieces(items), at_once=1)]


async def _cut(
    broker: Broker,
    items: Sequence[Item],
    name: Callable[[Item], object],
    given: Callable[[Item], object],
    weigh: Callable[[Item], int],
) -> tuple[list[Sequence[Item]], int]:
    """The items in parts, at least one, and what they weigh together."""
    if len(items) == 1:
        return [items], weigh(items[0])
    slices = broker.slices
    first: dict[object, Item] = {}
    again: dict[object, list[Item]] = {}
    async for item in slices.each(items):
        key = name(item)
        if key not in first:
            first[key] = item
            continue
        same, said = again.setdefault(key, [first[key]]), given(item)
        if sum(given(each) == said for each in same) < ENOUGH:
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
        async for part in slices.each(parts_of(once, weighed), at_once=1):
            parts.append(part)
    if again:
        async for some in slices.each(parts_of(list(again.values()), len), at_once=1):
            parts.append(list(chain.from_iterable(some)))
    return parts, total


async def _decide(
    broker: Broker,
    part: Sequence[Item],
    decide: Callable[[Sequence[Item], MetadataImage], Deciding[Answer]],
    refuse: Callable[[Sequence[Item], KafkaError], Answer],
) -> Answer:
    try:
        return await broker.submit(partial(decide, part))
    except KafkaError as error:
        return refuse(part, error)

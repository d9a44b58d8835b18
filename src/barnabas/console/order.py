"""The order in which a page lists the records of several partitions.

A partition's records stay in the order of their offsets, so that one offset can say where the next
page begins. Partitions are merged by time. A record whose timestamp is out of order is merged at
the time of its neighbours, because it would otherwise hold back the rest of its partition.
"""

from collections.abc import Sequence
from itertools import chain
from statistics import median_high
from typing import Final

from barnabas.client.consumer.blocking import Consumer
from barnabas.client.consumer.last_records import Offsets
from barnabas.client.consumer.ranges import read_ranges
from barnabas.host.clock import wall_ms

NEIGHBOURS: Final = 8
"""A timestamp is *ahead* if most of so many following records continue from before it."""


def ranks(timestamps: Sequence[int], forward: bool, ahead: Sequence[bool] = ()) -> list[int]:
    """Return a rising sort key for each of a partition's records, given in the order of reading.

    It is the highest timestamp up to that offset that is not ahead, negated for newest first.

    A search's matches are not neighbours, and a few late ones say nothing about the one before them.
    So `ahead` has each match's `is_ahead` in its partition, which decides where few matches follow.
    """
    times, highest = [], -(2**63)
    timestamps, ahead = (timestamps, ahead) if forward else (timestamps[::-1], ahead[::-1])
    for at, timestamp in enumerate(timestamps):
        following = timestamps[at + 1 : at + 1 + NEIGHBOURS]
        if ahead and len(following) < NEIGHBOURS:
            is_odd = ahead[at] and any(highest <= each < timestamp for each in following)
        else:
            # Of only two records, either may be the odd one, and a late record is the more common.
            is_odd = len(following) > 1 and highest <= median_high(following) < timestamp
        highest = min(t for t in following if t >= highest) if is_odd else max(highest, timestamp)
        times.append(highest)
    return times if forward else [-each for each in reversed(times)]


def is_ahead(timestamps: Sequence[int], at: int) -> bool:
    """Whether the timestamp at this index is ahead, among those of consecutive records."""
    first = max(0, at - NEIGHBOURS)
    near = timestamps[first : at + 1 + NEIGHBOURS]
    return (
        timestamps[at] > min(near[at - first :]) and ranks(near, True)[at - first] < timestamps[at]
    )


def advance_hidden(
    consumer: Consumer, keys: dict[tuple[str, int], list[int]], size: int, low: Offsets, at: Offsets
) -> None:
    """Give a partition its share of a newest-first page if a long replay hides its newer records.

    `keys` are the `ranks`. The broker finds the first newer timestamp, and the records there are
    read, because that may be a transaction marker's or a single wrong one.
    """
    page, now = sorted(chain(*keys.values()))[:size], wall_ms()
    absent = [name for name, own in keys.items() if own and own[0] > page[-1]]
    if absent and 0 < (newer := 1 - page[-1]) <= now:
        found = consumer.offsets_for_times(dict.fromkeys(absent, newer))
        starts = {name: max(low[name], each.offset) for name, each in found.items()}
        stops = {name: min(at[name], start + NEIGHBOURS) for name, start in starts.items()}
        for batch in read_ranges(consumer, starts, stops):
            if sum(newer <= each <= now for each in batch.timestamps) > 1:
                own, share = keys[batch.topic, batch.partition], max(1, size // len(keys))
                own[:share] = [page[size // 2] - 1] * len(own[:share])

"""Finds the offset at which the last N records of each partition start.

Starting at `end - N` can give fewer than N records, because some offsets belong to transaction
markers, to aborted records, or to records that compaction removed. So the records are read and
counted, in windows that grow backwards from the end.
"""

from collections import deque
from collections.abc import Mapping, Sequence

from barnabas.client.consumer.blocking import Consumer
from barnabas.wire.partitions import TopicPartition

Offsets = dict[TopicPartition, int]
POLL_MS = 50


def last_records(
    settings: Mapping[str, object],
    names: Sequence[TopicPartition],
    count: int,
    ends: Mapping[TopicPartition, int] | None = None,
) -> Offsets:
    """Return the offset of the `count`th record before each partition's end. Blocks.

    For a partition with fewer records, the result is the start of its log.
    """
    alone = {name: value for name, value in settings.items() if not name.startswith("group.")}
    own = {"enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.max.wait.ms": 10}
    with Consumer({**alone, **own}) as consumer:
        first = consumer.beginning_offsets(*names)
        found = consumer.end_offsets(*names) if ends is None else {n: ends[n] for n in names}
        missing = dict.fromkeys(names, count)
        width = count
        while missing := {n: left for n, left in missing.items() if left and found[n] > first[n]}:
            for name in [n for n in missing if found[n] - first[n] <= missing[n]]:
                found[name] = first[name]
                del missing[name]
            windows = {n: (max(first[n], found[n] - width), found[n]) for n in missing}
            for name, offsets in _last_offsets(consumer, windows, missing).items():
                missing[name] -= len(offsets)
                found[name] = windows[name][0] if missing[name] else offsets[0]
            width *= 4
    return found


def _last_offsets(
    consumer: Consumer,
    windows: Mapping[TopicPartition, tuple[int, int]],
    most: Mapping[TopicPartition, int],
) -> dict[TopicPartition, deque[int]]:
    """Read each window of offsets, and return the offsets of its last records, up to `most`."""
    seen: dict[TopicPartition, deque[int]] = {name: deque(maxlen=most[name]) for name in windows}
    consumer.assign(list(windows))
    for name, (start, _) in windows.items():
        consumer.seek(name, start)
        consumer.resume(name)
    reading = set(windows)
    while reading:
        batch = consumer.get_batch(timeout_ms=POLL_MS, merge=True)
        if batch is not None:
            name = (batch.topic, batch.partition)
            seen[name].extend(offset for offset in batch.offsets if offset < windows[name][1])
        for name in [n for n in reading if consumer.position(n) >= windows[n][1]]:
            reading.remove(name)
            consumer.pause(name)
    return seen

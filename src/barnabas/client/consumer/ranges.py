"""Reads fixed ranges of offsets with a blocking consumer, outside any group."""

from collections.abc import Generator, Iterator, Mapping
from itertools import groupby
from typing import Final

from barnabas.client.consumer.blocking import Consumer
from barnabas.client.consumer.last_records import Offsets, last_records
from barnabas.client.consumer.records import Batch
from barnabas.client.errors import ClientError
from barnabas.client.positions import Anchor, Start, TimeRange, clamp
from barnabas.host.clock import monotonic_ms, wall_ms

_POLL_MS: Final = 20
_STALLED_MS: Final = 30_000


def reader_settings(settings: Mapping[str, object]) -> dict[str, object]:
    """Settings of a consumer that reads committed records and leaves no trace in the cluster."""
    return {
        "isolation.level": "read_committed",
        "fetch.max.wait.ms": 20,
        **{name: value for name, value in settings.items() if not name.startswith("group.")},
        "enable.auto.commit": False,
        "allow.auto.create.topics": False,
        "auto.offset.reset": "earliest",
    }


def offsets_at(
    consumer: Consumer,
    settings: Mapping[str, object],
    position: Start,
    firsts: Offsets,
    ends: Offsets,
) -> Offsets:
    """Return the offset of `position` in each partition, clamped to `firsts` and `ends`.

    If `position` is a time, the result is the first record at or after that time. Timestamps need
    not be in order, so such an offset can mark the start of a `TimeRange`, but not its end.
    """
    timestamp = position.time_ms(wall_ms())
    if timestamp is not None:
        found = consumer.offsets_for_times(dict.fromkeys(ends, timestamp))
        wanted = {name: found[name].offset if name in found else end for name, end in ends.items()}
    elif position.anchor is Anchor.LAST:
        wanted = last_records(settings, list(ends), position.number, ends)
    elif position.anchor is Anchor.OFFSET:
        wanted = dict.fromkeys(ends, position.number)
    else:
        wanted = ends if position.anchor is Anchor.END else firsts
    return {name: clamp(wanted[name], firsts[name], end) for name, end in ends.items()}


def pinned(position: Start, now_ms: int) -> Start:
    """Convert a relative time, such as "an hour ago", to an absolute one.

    The position then means the same time whenever it is used. Other positions are unchanged.
    """
    time = position.time_ms(now_ms)
    return position if time is None else Start(Anchor.TIME, time)


def within(batch: Batch, times: TimeRange) -> Iterator[Batch]:
    """Yield each run of consecutive records whose timestamps are within `times`."""
    if times == TimeRange() or (
        times.holds(min(batch.timestamps)) and times.holds(max(batch.timestamps))
    ):
        yield batch
        return
    start = 0
    for is_inside, run in groupby(batch.timestamps, times.holds):
        end = start + len(list(run))
        if is_inside:
            yield batch.cut(start, end)
        start = end


def read_ranges(consumer: Consumer, starts: Offsets, stops: Offsets) -> Generator[Batch]:
    """Yield the records from `starts` up to `stops`. Raises `ClientError` if reading stalls."""
    reading = {name: start for name, start in starts.items() if start < stops[name]}
    if not reading:
        return
    consumer.assign(dict(reading))
    try:
        progress_ms = monotonic_ms()
        while reading:
            batch = consumer.get_batch(timeout_ms=_POLL_MS, merge=True)
            # Transaction markers and aborted records advance a position without returning a batch.
            for name in list(reading) if batch is None else [(batch.topic, batch.partition)]:
                if name not in reading:
                    continue
                if batch is not None and (count := batch.index(stops[name])):
                    yield batch.cut(0, count)
                position = consumer.position(name)
                if position > reading[name]:
                    reading[name], progress_ms = position, monotonic_ms()
                if position >= stops[name]:
                    del reading[name]
                    consumer.pause(name)
            if reading and monotonic_ms() - progress_ms > _STALLED_MS:
                topic, partition = next(iter(reading))
                raise ClientError(
                    f"{topic}-{partition} gave no records for {_STALLED_MS // 1000} s: "
                    "check that it has a leader"
                )
    finally:
        consumer.unsubscribe()

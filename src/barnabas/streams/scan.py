"""Reads a bounded range of some partitions once."""

from collections.abc import Callable, Mapping
from dataclasses import replace

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.errors import ClientError
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.records.record import Record
from barnabas.wire.partitions import TopicPartition


async def scan(
    cluster: Cluster,
    config: ConsumerConfig,
    ranges: Mapping[TopicPartition, range],
    take: Callable[[TopicPartition, list[Record]], object],
) -> None:
    """Pass the committed records in `ranges` to `take`, one batch at a time.

    If `take` returns a true value, the rest of that partition is skipped. The scan waits for open
    transactions in the ranges. Raises the client's errors.
    """
    left = {name: offsets for name, offsets in ranges.items() if offsets}
    if not left:
        return
    clock = cluster.ports.clock
    fetching = replace(config.fetching(), read_committed=True, sessions=False, fetch_max_wait_ms=20)
    async with Fetcher(cluster, fetching) as fetcher:
        await fetcher.assign({name: offsets.start for name, offsets in left.items()})
        before, moved_ms = fetcher.positions(), clock.monotonic_ms()
        while left:
            done = set(fetcher.core.out_of_range)
            if (batch := await fetcher.poll(100)) is not None:
                name = batch.topic, batch.partition
                if take(name, [each for each in batch.records if each.offset < left[name].stop]):
                    done.add(name)
            positions = fetcher.positions()
            for name in [n for n in left if n in done or positions[n] >= left[n].stop]:
                del left[name]
                fetcher.drop(*name)
            if positions != before:
                before, moved_ms = positions, clock.monotonic_ms()
            elif left and clock.monotonic_ms() - moved_ms > config.max_poll_interval_ms:
                raise ClientError(
                    f"topic {min(left)[0]!r} waits for a broker or an open transaction"
                )

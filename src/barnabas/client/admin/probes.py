"""Finds a group's first unread record in each partition, by fetching it.

Offsets alone can't show whether a record waits. A group that has read everything may still stand
before transaction markers, aborted records or the gaps of compaction.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from barnabas.client.admin.basic import BasicAdmin
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.lag_diagnosis import (
    Probe,
)
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.admin.positions import available_offsets
from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.errors import ClientError
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.retry_log import RetryLog
from barnabas.client.timeout import within
from barnabas.security.operations import Operation
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition

_TIMEOUT_MS: Final = 4_000
_MAX_PROBES: Final = 50
_PROBE_EVERY_MS: Final = 3_000
_PROBE: Final = FetchConfig(
    fetch_max_wait_ms=10, max_partition_fetch_bytes=16_384, read_committed=True
)


class _NoRetryLog(RetryLog):
    """Probes disconnect with fetches in flight, which says nothing about the brokers' health."""

    def failed(self, what: str, why: object) -> None:
        """Log nothing."""


class Probes:
    """One group's probes. Each stays valid until the group passes the record that it has found."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._clock, self._due_ms = cluster, cluster.ports.clock, 0
        self.found: dict[TopicPartition, Probe] = {}
        self.denied: set[str] = set()
        """The topics that the login may not read. They are not tried, since brokers log denials."""

    async def update(self, admin: BasicAdmin, unread: Mapping[TopicPartition, range]) -> None:
        """Probe these offsets. Many partitions are taken in turn, and failures are left out."""
        found = self.found = {n: each for n, each in self.found.items() if unread.get(n)}
        starts = {}
        for name in filter(unread.get, sorted(unread.keys() - found.keys()) + list(found)):
            offsets, known = unread[name], found.get(name, Probe(-1, -1))
            if not known.start <= offsets.start <= known.offset:
                starts[name] = offsets.start
            elif known.timestamp is None and known.offset < offsets.stop:
                starts[name] = known.offset
        if not starts or self._clock.monotonic_ms() < self._due_ms:
            return
        call = admin.describe_topics({n[0] for n in starts}, include_authorized_operations=True)
        topics = (await partial_results(call)).values()
        self.denied = {t.name for t in topics if Operation.READ not in (t.operations or ())}
        names = [name for name in starts if name[0] not in self.denied]
        ends = await available_offsets(admin, names, OffsetSpec.LATEST, _TIMEOUT_MS, stable=True)
        names = [name for name in names if starts[name] < ends.get(name, 0)]
        # A single offset is cheap to fetch, and is usually the marker of the last transaction.
        singles = (name for name in names[_MAX_PROBES:] if len(unread[name]) == 1)
        chosen = iter([*names[:_MAX_PROBES], *singles])

        async def read(cluster: Cluster) -> None:
            for name in chosen:
                with suppress(ClientError, KafkaError):
                    probe = await _first_record(cluster, name, starts[name], ends[name])
                    found.pop(name, None)
                    found[name] = probe._replace(start=unread[name].start)

        if names:
            # The fetches get their own connections, because a quota may mute them.
            seed = await self._cluster.any_connection()
            own = Cluster(self._cluster.ports, [(seed.host, seed.port)], self._cluster.config)
            own.retry_log = _NoRetryLog()
            with suppress(TimeoutError):
                async with own, within(self._clock, _TIMEOUT_MS):
                    await asyncio.gather(*(read(own) for _ in names[:_MAX_PROBES]))
        self._due_ms = self._clock.monotonic_ms() + _PROBE_EVERY_MS


async def _first_record(cluster: Cluster, name: TopicPartition, start: int, end: int) -> Probe:
    async with Fetcher(cluster, _PROBE) as fetcher:
        await fetcher.assign({name: start})
        while fetcher.positions()[name] < end:
            if batch := await fetcher.poll(500):
                return Probe(start, batch.records[0].offset, batch.records[0].timestamp)
    return Probe(start, end)

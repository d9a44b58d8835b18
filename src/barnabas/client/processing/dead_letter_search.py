"""Finds the dead letter topics of a cluster, by their names and by their first records."""

import asyncio
from collections.abc import Callable

from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.errors import ClientError
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.processing.dead_letter_topic import NAMES
from barnabas.client.processing.dead_letters import read_reason
from barnabas.client.timeout import within
from barnabas.wire.errors import ErrorCode, KafkaError

_PROBE = FetchConfig(fetch_max_wait_ms=0, fetch_max_bytes=1024, max_partition_fetch_bytes=1024)
"""Fetches as little as possible. A broker returns the first batch even if it is larger."""
_PROBES_AT_ONCE = 16
_PROBE_TIMEOUT_MS = 5000


async def dead_letter_topics(cluster: Cluster, warn: Callable[[str], None]) -> list[str]:
    """Return the topics that are named like a dead letter topic, or start with a dead letter.

    `warn` is called for each topic that could not be checked, unless access to it is denied.
    """
    topics = (await cluster.refresh(None)).topics
    names = sorted(each.name for each in topics if each.name and not each.is_internal)
    slots = asyncio.Semaphore(_PROBES_AT_ONCE)

    async def check(name: str) -> bool:
        if NAMES.fullmatch(name):
            return True
        try:
            async with slots, within(cluster.ports.clock, _PROBE_TIMEOUT_MS):
                return await _begins_with_dead_letter(cluster, name)
        except (KafkaError, ClientError, TimeoutError) as error:
            if getattr(error, "code", None) != ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                warn(f"{name} was not checked: {str(error) or 'no answer in time'}")
            return False

    found = await asyncio.gather(*map(check, names))
    return [name for name, is_one in zip(names, found, strict=True) if is_one]


async def _begins_with_dead_letter(cluster: Cluster, topic: str) -> bool:
    partitions = (await cluster.topic(topic)).partitions
    led = [number for number, each in partitions.items() if each.leader >= 0]
    names = [(topic, number) for number in sorted(led or partitions)]
    starts = await list_offsets(cluster, dict.fromkeys(names, EARLIEST))
    ends = await list_offsets(cluster, dict.fromkeys(names, LATEST))
    name = next((each for each in names if starts[each].offset < ends[each].offset), None)
    if name is None:
        return False
    async with Fetcher(cluster, _PROBE) as fetcher:
        await fetcher.assign({name: starts[name].offset})
        while True:
            batch = await fetcher.poll(500)
            if batch is not None and batch.records:
                reason = read_reason(batch.records[0].headers)
                return reason.exception is not None or reason.attempts is not None
            if fetcher.positions()[name] >= ends[name].offset:
                return False

"""Dead letters on the command line: finding their topics, filters and JSON."""

from __future__ import annotations

import asyncio
import re
from typing import Any

from barnabas.cli.exits import Exit, Failure
from barnabas.cli.formats import as_text
from barnabas.cli.output import note
from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.errors import ClientError
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.processing.dead_letter_topic import FIELDS, NAMES, Filter, Letter
from barnabas.client.processing.dead_letters import read_reason
from barnabas.client.timeout import within
from barnabas.wire.errors import ErrorCode, KafkaError

_FILTER = re.compile(r"([A-Za-z_]+(?:\.[^=!~]+)?)(=|!=|~)(.*)", re.DOTALL)
_PROBE = FetchConfig(fetch_max_wait_ms=0, fetch_max_bytes=1024, max_partition_fetch_bytes=1024)
"""A broker returns the first batch even if it is larger."""
_PROBES_AT_ONCE = 16
_PROBE_TIMEOUT_MS = 5000


async def dead_letter_topics(cluster: Cluster) -> list[str]:
    """The topics that are named like a dead letter topic, or that begin with a dead letter."""
    topics = (await cluster.refresh(None)).topics
    names = sorted(each.name for each in topics if each.name and not each.is_internal)
    slots = asyncio.Semaphore(_PROBES_AT_ONCE)

    async def check(name: str) -> bool:
        if NAMES.fullmatch(name):
            return True
        try:
            async with slots, within(cluster.ports.clock, _PROBE_TIMEOUT_MS):
                return await _begins_with_a_letter(cluster, name)
        except (KafkaError, ClientError, TimeoutError) as error:
            if getattr(error, "code", None) != ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                note(f"warning: {name} was not checked: {str(error) or 'no answer in time'}")
            return False

    found = await asyncio.gather(*map(check, names))
    return [name for name, is_one in zip(names, found, strict=True) if is_one]


async def _begins_with_a_letter(cluster: Cluster, topic: str) -> bool:
    names = [(topic, number) for number in sorted((await cluster.topic(topic)).partitions)]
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
                return read_reason(batch.records[0].headers).exception is not None
            if fetcher.positions()[name] >= ends[name].offset:
                return False


def letter_json(letter: Letter) -> dict[str, Any]:
    """Everything about it, as plain data."""
    record, reason = letter.record, letter.reason
    return {
        "partition": letter.partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": as_text(record.key),
        "value": as_text(record.value),
        "headers": [[name, as_text(value)] for name, value in record.headers],
        "reason": reason._asdict(),
    }


def parse_filter(text: str) -> Filter:
    """`FIELD=TEXT`, `FIELD!=TEXT` or `FIELD~REGEX`. Raises `Failure`."""
    parts = _FILTER.fullmatch(text)
    name = parts[1] if parts else ""
    if parts is None or not (name in (*FIELDS, "key", "value") or name.startswith("header.")):
        raise Failure(
            f"--filter {text!r} is none of FIELD=TEXT, FIELD!=TEXT, FIELD~REGEX.",
            Exit.USAGE,
            f"FIELD is {', '.join(FIELDS)}, key, value or header.NAME.",
        )
    operator, wanted = parts[2], parts[3]
    if operator == "~":
        try:
            pattern = re.compile(wanted)
        except re.error as error:
            raise Failure(f"--filter {text!r}: {error}.", Exit.USAGE) from None
        return lambda letter: pattern.search(letter.field(name) or "") is not None
    if operator == "=":
        return lambda letter: letter.field(name) == wanted
    return lambda letter: letter.field(name) != wanted

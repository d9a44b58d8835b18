"""Source offsets in Kafka's format: the key is `["connector", {partition}]`, the value the offset."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any

from barnabas.client.compacted_topic import CompactedTopic, Entry
from barnabas.connect.connector import SourceOffsets, position_key
from barnabas.connect.records import Position
from barnabas.connect.runtime.logs import KeyedLog, to_json


def ends_of(connector: str) -> str:
    """The name under which the store says where a connector's records were written."""
    return f"__barnabas.written.{connector}"


class OffsetTable:
    """The offsets in one topic or file."""

    def __init__(self, log: KeyedLog) -> None:
        self.log = log
        self.offsets: dict[str, dict[Any, tuple[Position, Position | None]]] = {}
        self._keys: dict[Any, bytes] = {}
        if isinstance(log, CompactedTopic):
            log.forget = self.offsets.clear

    def apply(self, key: bytes, data: bytes | None, _offset: int) -> None:
        """See `logs.Apply`."""
        connector, partition = _payload(json.loads(key))
        offset = None if data is None else _payload(json.loads(data))
        name = position_key(partition)
        self.offsets.setdefault(connector, {})[name] = partition, offset
        self._keys[connector, name] = key

    def entries(self, connector: str, offsets: SourceOffsets) -> list[Entry]:
        """Records to store. A known partition keeps the bytes of its key, which Java compares."""
        return [
            (
                self._keys.get((connector, position_key(partition)))
                or to_json([connector, partition]),
                None if offset is None else to_json(offset),
            )
            for partition, offset in offsets
        ]


def _payload(value: Any) -> Any:
    """Workers before Kafka 2.0 wrote an envelope."""
    enveloped = isinstance(value, dict) and value.keys() == {"schema", "payload"}
    return value["payload"] if enveloped else value


class OffsetStore:
    """The worker's offsets, and those of connectors that have an `offsets.storage.topic`."""

    def __init__(
        self, log: KeyedLog, topic: str | None, open_topic: Callable[[str], KeyedLog]
    ) -> None:
        self.shared = OffsetTable(log)
        self._topic, self._open_topic = topic, open_topic
        self._own: dict[str, OffsetTable] = {}
        self._opening = asyncio.Lock()

    async def _tables(self, topic: str | None) -> list[OffsetTable]:
        """The worker's table, then the connector's, which takes precedence."""
        if topic is None or topic == self._topic:
            return [self.shared]
        async with self._opening:
            if topic not in self._own:
                table = OffsetTable(self._open_topic(topic))
                try:
                    await table.log.start(table.apply)
                except BaseException:
                    await table.log.close()
                    raise
                self._own[topic] = table
        return [self.shared, self._own[topic]]

    async def read(self, connector: str, topic: str | None) -> SourceOffsets:
        """The newest offsets of a connector."""
        found: dict[Any, tuple[Position, Position | None]] = {}
        for table in await self._tables(topic):
            await table.log.read_to_end()
            found |= table.offsets.get(connector, {})
        return [pair for pair in found.values() if pair[1] is not None]

    async def write(self, connector: str, topic: str | None, offsets: SourceOffsets) -> None:
        """Store offsets; None deletes one."""
        for table in reversed(await self._tables(topic)):
            await table.log.append(table.entries(connector, offsets))

    def records(
        self, connector: str, topic: str | None, offsets: SourceOffsets
    ) -> tuple[str, list[Entry]]:
        """The topic and records for a task's transaction. Any thread may call it after `read`."""
        table = self._own.get(topic or "", self.shared)
        return topic or self._topic or "", table.entries(connector, offsets)

    async def copy(self, connector: str, topic: str | None, offsets: SourceOffsets) -> None:
        """After such a transaction, keep the worker's table up to date too."""
        if topic in self._own:
            await self.shared.log.append(self.shared.entries(connector, offsets))

    async def close(self) -> None:
        """Close the connectors' own topics."""
        for table in self._own.values():
            await table.log.close()

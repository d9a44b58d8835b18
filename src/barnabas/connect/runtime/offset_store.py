"""Stores source offsets in Kafka's format.

A record's key is `["connector", {source partition}]`, and its value is the source offset. Each
topic or file of such records is held in memory as an `OffsetTable`. The worker has one shared
table. A connector that sets `offsets.storage.topic` has a second table, which takes precedence.
"""

import asyncio
import json
from collections.abc import Callable
from typing import Any

from barnabas.client.compacted_topic import CompactedTopic, Entry
from barnabas.connect.connector import SourceOffsets, position_key
from barnabas.connect.records import Position
from barnabas.connect.runtime.logs import KeyedLog, to_json


def ends_of(connector: str) -> str:
    """Return the pseudo connector name under which a connector's Kafka end offsets are stored.

    For a source, an end offset is the Kafka offset after the last record that it wrote to a
    partition. `written.py` uses these offsets to detect that the cluster has lost records. A sink
    may store copies of its committed offsets under the same name.
    """
    return f"__barnabas.written.{connector}"


class OffsetTable:
    """The source offsets in one topic or file, by connector and source partition."""

    def __init__(self, log: KeyedLog) -> None:
        self.log = log
        self.offsets: dict[str, dict[Any, tuple[Position, Position | None]]] = {}
        self._keys: dict[Any, bytes] = {}
        if isinstance(log, CompactedTopic):
            log.forget = self.offsets.clear

    def apply(self, key: bytes, data: bytes | None, _offset: int) -> None:
        """Apply one record from the topic or file."""
        connector, partition = _payload(json.loads(key))
        offset = None if data is None else _payload(json.loads(data))
        name = position_key(partition)
        self.offsets.setdefault(connector, {})[name] = partition, offset
        self._keys[connector, name] = key

    def entries(self, connector: str, offsets: SourceOffsets) -> list[Entry]:
        """Return the records that store `offsets`.

        A known partition reuses the exact bytes of its key, because Java compares keys as bytes.
        """
        return [
            (
                self._keys.get((connector, position_key(partition)))
                or to_json([connector, partition]),
                None if offset is None else to_json(offset),
            )
            for partition, offset in offsets
        ]


def _payload(value: Any) -> Any:
    """Remove the `schema` and `payload` envelope that workers before Kafka 2.0 wrote."""
    enveloped = isinstance(value, dict) and value.keys() == {"schema", "payload"}
    return value["payload"] if enveloped else value


class OffsetStore:
    """The source offsets of all connectors.

    In each method, `topic` is the connector's `offsets.storage.topic`, or None if it has none.
    """

    def __init__(
        self, log: KeyedLog, topic: str | None, open_topic: Callable[[str], KeyedLog]
    ) -> None:
        self.shared = OffsetTable(log)
        self._topic, self._open_topic = topic, open_topic
        self._own: dict[str, OffsetTable] = {}
        self._opening = asyncio.Lock()

    async def _tables(self, topic: str | None) -> list[OffsetTable]:
        """Return the shared table, followed by the connector's table if it has one."""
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
        """Read to the end of the store, and return the connector's current offsets."""
        found: dict[Any, tuple[Position, Position | None]] = {}
        for table in await self._tables(topic):
            await table.log.read_to_end()
            found |= table.offsets.get(connector, {})
        return [pair for pair in found.values() if pair[1] is not None]

    async def write(self, connector: str, topic: str | None, offsets: SourceOffsets) -> None:
        """Store `offsets`. An offset of None deletes the offset of its partition."""
        for table in reversed(await self._tables(topic)):
            await table.log.append(table.entries(connector, offsets))

    def records(
        self, connector: str, topic: str | None, offsets: SourceOffsets
    ) -> tuple[str, list[Entry]]:
        """Return the topic and the records with which a task stores `offsets` in its transaction.

        After `read` has been called for the connector, this may be called from any thread.
        """
        table = self._own.get(topic or "", self.shared)
        return topic or self._topic or "", table.entries(connector, offsets)

    async def copy(self, connector: str, topic: str | None, offsets: SourceOffsets) -> None:
        """Copy offsets that a transaction wrote to the connector's topic into the shared table."""
        if topic in self._own:
            await self.shared.log.append(self.shared.entries(connector, offsets))

    async def close(self) -> None:
        """Close the offset topics of individual connectors."""
        for table in self._own.values():
            await table.log.close()

"""Debezium's heartbeat records, and its BEGIN and END records for transactions. Pure."""

import json
from collections import Counter
from collections.abc import Iterable
from typing import Final

from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.kinds import java_hash_order
from barnabas.connect.patterns import topic_name
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema

_TEXT, _NUMBER = Schema.STRING, Schema.INT64


def struct_named(name: str, /, **fields: Schema) -> Schema:
    """Return the schema of a struct that is named `io.debezium.connector.<name>`."""
    return Schema.struct(fields, name=f"io.debezium.connector.{name}", version=1)


_BEAT: Final = struct_named("common.Heartbeat", ts_ms=_NUMBER)
_BEAT_KEY: Final = struct_named("common.ServerNameKey", serverName=_TEXT)
_COUNT: Final = Schema.struct(
    {"data_collection": _TEXT, "event_count": _NUMBER},
    name="event.collection",
    version=1,
    optional=True,
)
_BOUNDARY: Final = struct_named(
    "common.TransactionMetadataValue",
    status=_TEXT,
    id=_TEXT,
    event_count=_NUMBER.as_optional(),
    data_collections=Schema.array(_COUNT, optional=True),
    ts_ms=_NUMBER,
)
_BOUNDARY_KEY: Final = struct_named("common.TransactionMetadataKey", id=_TEXT)


def heartbeat_topic(config: Config) -> str:
    """Return the topic of the heartbeat records."""
    name = config["topic.heartbeat.name"]
    return name or joined(config, config["topic.heartbeat.prefix"], config["topic.prefix"])


def transaction_topic(config: Config) -> str:
    """Return the topic of the BEGIN and END records."""
    return joined(config, config["topic.prefix"], config["topic.transaction"])


def joined(config: Config, *parts: str) -> str:
    """Return the topic name that has these parts."""
    return topic_name(config["topic.delimiter"].join(parts))


class Notices:
    """Builds heartbeats and transaction metadata.

    The metadata needs the number of events for each table in the open transaction. These counts are
    saved in the offset, so that they stay correct after a restart in the middle of a transaction.
    """

    def __init__(self, config: Config, stored: str | None) -> None:
        """`stored` is the text that `dump` returned before the restart, or None."""
        self._config, self._prefix = config, config["topic.prefix"]
        self.counts_events: bool = config["provide.transaction.metadata"]
        self._counts = Counter[str](json.loads(stored or "{}"))

    def dump(self) -> str | None:
        """Serialise the open transaction's counts for the offset. None if there are none."""
        return json.dumps(self._counts) if self._counts else None

    def heartbeat(self, now_ms: int) -> Record:
        """Return a heartbeat record, which is sent every `heartbeat.interval.ms`."""
        topic, key = heartbeat_topic(self._config), {"serverName": self._prefix}
        return Record(topic, {"ts_ms": now_ms}, key, _BEAT, _BEAT_KEY, partition=0)

    def boundary(self, status: str, name: str, time_ms: int) -> list[Record]:
        """Return the BEGIN or END record of the transaction `name`, and reset the counts."""
        counts, self._counts = self._counts, Counter()
        value = {"status": status, "id": name, "ts_ms": time_ms}
        if status == "END":
            tables = java_hash_order(list(counts))
            listed = [{"data_collection": each, "event_count": counts[each]} for each in tables]
            value |= {"event_count": counts.total(), "data_collections": listed or None}
        topic = transaction_topic(self._config)
        return [Record(topic, value, {"id": name}, _BOUNDARY, _BOUNDARY_KEY)]

    def count(self, records: Iterable[Record], name: str) -> None:
        """Count change events of the open transaction, and fill in their `transaction` field."""
        for event in (each.value for each in records if each.value and each.value["op"] != "r"):
            source = event["source"]
            schema = source.get("schema", source["db"])
            table = f"{schema}.{source['table']}" if source["table"] else "message"
            self._counts[table] += 1
            event["transaction"] = {
                "id": name,
                "total_order": self._counts.total(),
                "data_collection_order": self._counts[table],
            }

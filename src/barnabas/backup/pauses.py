"""Writes and reads the records that a restore leaves in the lineage topic.

A restored topic gets up to two records there, both keyed by its topic id:

- Its *departure* says where the restored log diverges from the original (see `wire/lineage.py`).
- Its *pause* holds its real configs for retention and tiering. A restored topic starts with both
  turned off, so that old records don't expire immediately. `barnabas backup finish` ends the pause
  by setting these configs.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

import msgspec

from barnabas.admin import AlterOp, ConfigChange, ConfigEntry, ConfigResource, ResourceType
from barnabas.backup.manifest import NO_RETENTION
from barnabas.client.admin.api import Admin
from barnabas.client.compacted_topic import Entry
from barnabas.client.errors import is_denial
from barnabas.client.lineage import read_entries
from barnabas.wire import uuids
from barnabas.wire.errors import KafkaError
from barnabas.wire.lineage import Departure

LINEAGE_CONFIGS: Final = {"cleanup.policy": "compact", **NO_RETENTION}
TIERED: Final = "remote.storage.enable"
TIERING: Final = ("remote.", "local.retention.")
"""The prefixes of a topic's configs for tiering."""
_BROKER_NAMES: Final = {
    "retention.ms": {
        "log.retention.ms": 1,
        "log.retention.minutes": 60_000,
        "log.retention.hours": 3_600_000,
    },
    "retention.bytes": {"log.retention.bytes": 1},
}


class Pause(msgspec.Struct, frozen=True):
    """The configs that a restore has not yet applied to a topic.

    `inherited` names those that the original topic took from its brokers' defaults.
    """

    topic_id: str
    configs: dict[str, str]
    inherited: tuple[str, ...] = ()

    def changes(
        self, current: Mapping[str, ConfigEntry], broker: Mapping[str, str]
    ) -> list[ConfigChange]:
        """Return the config changes that end the pause.

        `current` has the topic's configs, and `broker` has a broker's configs. A config that the
        operator has set since the restore is left alone. If the original topic inherited a config,
        and the broker has the same value, the restored topic inherits that config too.
        """
        found = []
        for name, value in self.configs.items():
            if name not in NO_RETENTION:
                if TIERED not in current or current[TIERED].value != "true":
                    found.append(ConfigChange(name, AlterOp.SET, value))
            elif current[name].value == "-1":
                if name in self.inherited and _brokers_value(name, broker) == value:
                    found.append(ConfigChange(name, AlterOp.DELETE))
                elif value != "-1":
                    found.append(ConfigChange(name, AlterOp.SET, value))
        return found

    def held(self, current: Mapping[str, ConfigEntry]) -> dict[str, str]:
        """Return the paused configs that are not in force yet, with their values."""
        return {each.name: self.configs[each.name] for each in self.changes(current, {})}


def _brokers_value(name: str, broker: Mapping[str, str]) -> str | None:
    for source, unit in _BROKER_NAMES[name].items():
        if value := broker.get(source):
            return str(max(int(value) * unit, -1))
    return None


def pause_key(topic_id: str) -> bytes:
    """The key of a pause's record."""
    return f"pause {topic_id}".encode()


def entries_of(departures: Iterable[Departure], pauses: Iterable[Pause]) -> list[Entry]:
    """Encode departures and pauses as (key, value) records for the lineage topic."""
    return [
        *((f"departure {d.history}".encode(), msgspec.json.encode(d)) for d in departures),
        *((pause_key(p.topic_id), msgspec.json.encode(p)) for p in pauses if p.configs),
    ]


async def read_pauses(admin: Admin) -> dict[str, Pause]:
    """Return the recorded pauses of existing topics, by topic name. Raises the client's errors."""
    entries, found = await read_entries(admin), {}
    for name, topic in (await admin.list_topics() if entries else {}).items():
        if value := entries.get(pause_key(uuids.to_text(topic.id))):
            with suppress(msgspec.DecodeError):
                found[name] = msgspec.json.decode(value, type=Pause)
    return found


async def current_configs(admin: Admin, topics: Iterable[str]) -> dict[str, dict[str, ConfigEntry]]:
    """Fetch each topic's configs for retention and tiering. Raises `AdminError`."""
    resources = [ConfigResource(ResourceType.TOPIC, name) for name in topics]
    found = await admin.describe_configs(resources, [*NO_RETENTION, TIERED])
    return {resource.name: entries for resource, entries in found.items()}


async def held_configs(admin: Admin) -> dict[str, dict[str, str]]:
    """Return the paused topics that this user can see, each with the configs not yet in force."""
    try:
        pauses = await read_pauses(admin)
    except KafkaError as error:
        if is_denial(error):
            return {}
        raise
    current = await current_configs(admin, pauses)
    return {name: held for name, each in pauses.items() if (held := each.held(current[name]))}

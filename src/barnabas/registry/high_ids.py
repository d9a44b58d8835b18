"""Notes outside the registry's topic how far its ids have come, so that they outlive its deletion.

Records in other topics still carry those ids. A topic that is created again has another topic id, and
its ids begin above all that were noted for its name under other topic ids.

A note is the key `TOPIC TOPIC_ID HIGHEST` in `SCHEMA_IDS_TOPIC`. No note replaces another, so a slow
instance can't lower the mark. A change is acknowledged only if its id is within `STEP` of a note.
"""

from collections.abc import Mapping
from typing import Final

from barnabas.client.admin.api import Admin
from barnabas.client.compacted_topic import UnusableTopic, ensure_topic
from barnabas.client.errors import is_denial
from barnabas.client.lineage import read_entries
from barnabas.client.producer.api import Producer
from barnabas.registry.decisions import MAX_INT
from barnabas.registry.state import RegistryState
from barnabas.telemetry import get_logger
from barnabas.wire import uuids
from barnabas.wire.errors import KafkaError
from barnabas.wire.lineage import SCHEMA_IDS_TOPIC

STEP: Final = 1_000
SKIPPED: Final = 10_000
_log = get_logger("barnabas.registry")


class HighIds:
    """The notes about one registry topic. Without the permissions for them, it does nothing."""

    def __init__(
        self, topic: str, admin: Admin, producer: Mapping[str, object], factor: int | None
    ) -> None:
        self._topic, self._admin, self._producer, self._factor = topic, admin, producer, factor
        self._history, self._covered = "", 0

    async def start(self, state: RegistryState) -> None:
        """Put the new ids of `state` above those of earlier topics, and note its own."""
        described = await self._admin.describe_topics([self._topic])
        self._history = uuids.to_text(described[self._topic].id)
        try:
            keys = await read_entries(self._admin, SCHEMA_IDS_TOPIC)
        except KafkaError as error:
            self._warn(error)
            return
        for parts in ((key or b"").decode(errors="replace").split() for key in keys):
            if len(parts) != 3 or parts[0] != self._topic or not parts[2].isdecimal():
                continue
            highest = int(parts[2])
            if parts[1] == self._history:
                self._covered = max(self._covered, highest + STEP)
            else:
                floor = min(highest + SKIPPED, (highest + STEP + MAX_INT) // 2)
                state.floors[SCHEMA_IDS_TOPIC] = max(floor, state.floors.get(SCHEMA_IDS_TOPIC, 0))
        await self.note(state)

    async def note(self, state: RegistryState) -> None:
        """Write a note if `state` has an id that none covers. Raises the client's errors."""
        highest = max((each.max_id for each in state.contexts.values()), default=0)
        if highest <= self._covered:
            return
        key, configs = f"{self._topic} {self._history} {highest}", {"cleanup.policy": "compact"}
        try:
            await ensure_topic(self._admin, SCHEMA_IDS_TOPIC, 1, self._factor, configs)
            async with Producer[bytes, bytes]({**self._producer, "acks": "all"}) as producer:
                await producer.send(SCHEMA_IDS_TOPIC, b"", key=key.encode(), partition=0)
        except (KafkaError, UnusableTopic) as error:
            self._warn(error)
        else:
            self._covered = max(self._covered, highest + STEP)

    def _warn(self, error: Exception) -> None:
        """Go on without notes if the user lacks the ACLs, or until the topic can be created."""
        if is_denial(error) or is_denial(error.__cause__):
            self._covered = MAX_INT
        elif not isinstance(error, UnusableTopic):
            raise error
        _log.warning(
            "If %s is deleted, its ids may be given out again: %s. The registry's user needs "
            "Create, Read and Write on the topic %s when the registry starts.",
            *(self._topic, error, SCHEMA_IDS_TOPIC),
        )

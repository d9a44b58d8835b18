"""Reads and writes the status topic, in Kafka's format.

The topic holds the state of each connector and task, and the topics that each connector has used.
"""

import asyncio
import json
from typing import Any, NamedTuple

from barnabas.connect.runtime.config_store import CONNECTOR, Work
from barnabas.connect.runtime.logs import KeyedLog, to_json
from barnabas.host.clock import wall_ms
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.connect")


class Status(NamedTuple):
    """The status of a connector or task, with the same fields as its record in the status topic."""

    state: str
    trace: str | None
    worker_id: str
    generation: int
    version: str | None


class StatusStore:
    """The statuses of all connectors and tasks in the cluster.

    Writes are sent in order, in the background. A write shows in `statuses` and `topics` only after
    it has been read back from the log.
    """

    def __init__(self, log: KeyedLog) -> None:
        self.log = log
        self.statuses: dict[Work, Status] = {}
        self.topics: dict[str, set[str]] = {}
        self._writes: set[asyncio.Task[None]] = set()

    def apply(self, key: bytes, data: bytes | None, _offset: int) -> None:
        """Apply one record of the status topic."""
        text, value = key.decode(), None if data is None else json.loads(data)
        if text.startswith("status-topic-"):
            topic, _, connector = text.removeprefix("status-topic-").partition(":connector-")
            used = self.topics.setdefault(connector, set())
            (used.discard if value is None else used.add)(topic)
        elif text.startswith("status-connector-"):
            self._set(Work(text.removeprefix("status-connector-")), value)
        elif text.startswith("status-task-"):
            connector, _, number = text.removeprefix("status-task-").rpartition("-")
            self._set(Work(connector, int(number)), value)

    def _set(self, work: Work, value: Any) -> None:
        if value is None:
            self.statuses.pop(work, None)
            return
        new = Status._make(value.get(name) for name in Status._fields)
        old = self.statuses.get(work)
        if old and new.state == "UNASSIGNED" and new.worker_id != old.worker_id:
            # The previous owner's UNASSIGNED arrived after the new owner's status, so ignore it.
            return
        self.statuses[work] = new

    def of(self, connector: str) -> dict[int, Status]:
        """Return the statuses of a connector's tasks, by task id."""
        mine = (item for item in self.statuses.items() if item[0].connector == connector)
        return {work.task: status for work, status in sorted(mine) if work.task != CONNECTOR}

    def put(self, work: Work, status: Status | None) -> None:
        """Write the status of a connector or task. None deletes the status."""
        name, task = work
        key = f"status-connector-{name}" if task == CONNECTOR else f"status-task-{name}-{task}"
        self._write(key, status and status._asdict())

    def put_topic(self, work: Work, topic: str) -> None:
        """Record that the task `work` uses `topic`."""
        value = {"name": topic, "connector": work.connector, "task": work.task}
        key = f"status-topic-{topic}:connector-{work.connector}"
        self._write(key, {"topic": {**value, "discoverTimestamp": wall_ms()}})

    def reset_topics(self, connector: str) -> None:
        """Forget which topics a connector has used."""
        for topic in sorted(self.topics.get(connector, ())):
            self._write(f"status-topic-{topic}:connector-{connector}", None)

    def _write(self, key: str, value: object) -> None:
        task = asyncio.create_task(
            self.log.append([(key.encode(), to_json(value) if value else None)])
        )
        self._writes.add(task)
        task.add_done_callback(self._written)

    def _written(self, task: asyncio.Task[None]) -> None:
        self._writes.discard(task)
        if not task.cancelled() and task.exception() is not None:
            _log.warning("A status could not be written: %s", task.exception())

    async def flush(self, seconds: float = 5) -> None:
        """Wait for the pending writes, for at most `seconds`."""
        if self._writes:
            await asyncio.wait(self._writes, timeout=seconds)

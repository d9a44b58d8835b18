"""The records of the config topic, in Kafka's format, and the state that replaying them builds.

key                     meaning
----------------------  --------------------------------------------------------------------
connector-NAME          the connector's config; a tombstone deletes the connector
target-state-NAME       the state that the user wants: STARTED, PAUSED or STOPPED
task-NAME-N             the config of task N, which takes effect at the next commit record
commit-NAME             the number of tasks; applies the task configs before it all together
tasks-fencing-NAME      the producers of the connector's earlier tasks have been fenced
restart-connector-NAME  a request to restart the connector or its tasks
logger-cluster-LOGGER   a log level for all workers
session-key             the key that signs requests between workers
"""

import base64
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from barnabas.client.compacted_topic import Entry
from barnabas.connect.config import as_text
from barnabas.connect.runtime.logs import to_json

STARTED: Final = "STARTED"
CONNECTOR: Final = -1


class Work(NamedTuple):
    """A unit of work to assign to a worker: a connector (`task` is -1) or one of its tasks."""

    connector: str
    task: int = CONNECTOR


@dataclass
class Stored:
    """The state of one connector according to the config topic.

    `config` is None if the connector does not exist. `uncommitted` has the task configs that are
    waiting for their commit record.
    """

    config: dict[str, str] | None = None
    config_offset: int = -1
    target: str = STARTED
    target_offset: int = -1
    tasks: list[dict[str, str]] = field(default_factory=list)
    tasks_offset: int = -1
    """The offset just after the last commit record.

    It identifies the generation of the task configs.
    """
    uncommitted: dict[int, dict[str, str]] = field(default_factory=dict)
    fenced_count: int | None = None
    """The task count in the last fencing record. That many tasks may have unfenced producers."""
    fenced_offset: int = -1

    @property
    def needs_fencing(self) -> bool:
        """Whether the task configs have changed since the last fencing record."""
        return self.fenced_offset < self.tasks_offset


class ConfigState:
    """The state of all connectors, built by applying the records of the config topic in order."""

    def __init__(self) -> None:
        self.offset = -1
        self.session_key: tuple[bytes, int] | None = None
        """The key that signs requests between workers, and its creation time."""
        self._names: dict[str, Stored] = {}
        self.last_tasks: dict[str, dict[str, str]] = {}
        """The newest task config of each connector.

        It is kept after a connector is stopped or deleted.
        """
        self.on_change: Callable[[], None] = lambda: None
        self.on_restart: Callable[[str, bool, bool], None] = lambda *_: None
        self.on_log_level: Callable[[str, str], object] = lambda *_: None

    def get(self, name: str) -> Stored | None:
        """Return the state of the connector `name`, or None if it does not exist."""
        stored = self._names.get(name)
        return stored if stored is not None and stored.config is not None else None

    def names(self) -> list[str]:
        """Return the names of all existing connectors."""
        return [name for name, stored in self._names.items() if stored.config is not None]

    def work(self) -> set[Work]:
        """Return all connectors and tasks that must be assigned to a worker."""
        counts = ((name, len(self._names[name].tasks)) for name in self.names())
        return {Work(name, task) for name, count in counts for task in range(CONNECTOR, count)}

    def apply(self, key: bytes, data: bytes | None, offset: int) -> None:
        """Apply one record of the config topic."""
        self.offset = offset + 1
        text, value = key.decode(), None if data is None else json.loads(data)
        handlers: dict[str, Callable[[str, Any], None]] = {
            "connector-": self._connector,
            "target-state-": self._target,
            "tasks-fencing-": self._fencing,
            "task-": self._task,
            "commit-": self._commit,
            "restart-connector-": self._restart,
            "logger-cluster-": self._log_level,
            "session-key": self._session_key,
        }
        for prefix, handler in handlers.items():
            if text.startswith(prefix):
                if value is not None or prefix in ("connector-", "target-state-"):
                    handler(text[len(prefix) :], value)
                break
        self.on_change()

    def _of(self, name: str) -> Stored:
        return self._names.setdefault(name, Stored())

    def _connector(self, name: str, value: Any) -> None:
        stored = self._of(name)
        if value is None:
            self._names[name] = Stored(fenced_count=stored.fenced_count)
        else:
            stored.config, stored.config_offset = _properties(value), self.offset

    def _target(self, name: str, value: Any) -> None:
        target = STARTED if value is None else value.get("state.v2") or value["state"]
        if target != (stored := self._of(name)).target:
            stored.target, stored.target_offset = target, self.offset

    def _fencing(self, name: str, value: Any) -> None:
        stored = self._of(name)
        stored.fenced_count, stored.fenced_offset = int(value["task-count"]), self.offset

    def _task(self, name: str, value: Any) -> None:
        connector, _, number = name.rpartition("-")
        self._of(connector).uncommitted[int(number)] = self.last_tasks[connector] = _properties(
            value
        )

    def _commit(self, name: str, value: Any) -> None:
        """Apply a commit record, which makes the task configs before it current.

        If compaction has removed one of the task configs, the connector is left without tasks until
        it has generated new configs.
        """
        stored, numbers = self._of(name), range(min(int(value["tasks"]), 100_000))
        complete = all(number in stored.uncommitted for number in numbers)
        stored.tasks = [stored.uncommitted[number] for number in numbers] if complete else []
        stored.tasks_offset, stored.uncommitted = self.offset, {}

    def _restart(self, name: str, value: Any) -> None:
        self.on_restart(name, bool(value.get("include-tasks")), bool(value.get("only-failed")))

    def _log_level(self, name: str, value: Any) -> None:
        self.on_log_level(name, value["level"])

    def _session_key(self, _name: str, value: Any) -> None:
        self.session_key = base64.b64decode(value["key"]), int(value["creation-timestamp"])


def _properties(value: Any) -> dict[str, str]:
    return {key: as_text(text) for key, text in value["properties"].items() if text is not None}


def _entry(key: str, value: object) -> Entry:
    return key.encode(), None if value is None else to_json(value)


def connector_record(name: str, config: Mapping[str, str]) -> Entry:
    """Return the record that creates a connector or changes its config."""
    return _entry(f"connector-{name}", {"properties": config})


def deletion_records(name: str) -> list[Entry]:
    """Return the records that delete a connector."""
    return [_entry(f"connector-{name}", None), _entry(f"target-state-{name}", None)]


def target_record(name: str, target: str) -> Entry:
    """Return the record that sets a connector's target state: STARTED, PAUSED or STOPPED.

    Older workers don't know STOPPED, so the field that they read says PAUSED instead.
    """
    old = "PAUSED" if target == "STOPPED" else target
    return _entry(f"target-state-{name}", {"state": old, "state.v2": target})


def task_records(name: str, configs: Sequence[Mapping[str, str]]) -> list[Entry]:
    """Return the records that replace a connector's task configs."""
    tasks = [_entry(f"task-{name}-{i}", {"properties": each}) for i, each in enumerate(configs)]
    return [*tasks, _entry(f"commit-{name}", {"tasks": len(configs)})]


def fencing_record(name: str, count: int) -> Entry:
    """Return the record that marks earlier tasks as fenced, so that `count` tasks may start."""
    return _entry(f"tasks-fencing-{name}", {"task-count": count})


def restart_record(name: str, include_tasks: bool, only_failed: bool) -> Entry:
    """Return the record that makes every worker restart its part of a connector."""
    value = {"include-tasks": include_tasks, "only-failed": only_failed}
    return _entry(f"restart-connector-{name}", value)


def log_level_record(logger: str, level: str) -> Entry:
    """Return the record that sets a log level on every worker."""
    return _entry(f"logger-cluster-{logger}", {"level": level})


def session_key_record(key: bytes, now_ms: int, topics: Sequence[str] = ()) -> Entry:
    """Return the record that distributes a new key for signing requests between workers.

    It also names the workers' `topics`, which can't be recognised while they are empty.
    """
    value = {"key": base64.b64encode(key).decode(), "algorithm": "HmacSHA256"}
    return _entry("session-key", {**value, "creation-timestamp": now_ms, "barnabas.topics": topics})

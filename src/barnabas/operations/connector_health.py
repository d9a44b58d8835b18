"""Says whether a connector works, from its status in Connect's REST API.

Kafka's states don't tell that. A connector is RUNNING whatever its tasks do, and so is a task that
waits for a topic or repeats a failed call. Such a task has the reason as its `trace`.
"""

from collections.abc import Mapping
from typing import Any


def condition(part: Mapping[str, Any]) -> str:
    """Return the state of a connector or a task, with WAITING for one that is RUNNING in vain."""
    return "WAITING" if part["state"] == "RUNNING" and part.get("trace") else str(part["state"])


def trouble(status: Mapping[str, Any]) -> str | None:
    """Name the worst that is wrong with a connector's tasks, such as "1 of 2 tasks failed"."""
    conditions = list(map(condition, status["tasks"]))
    for worst in ("FAILED", "RESTARTING", "WAITING", "UNASSIGNED"):
        if count := conditions.count(worst):
            return f"{count} of {len(conditions)} tasks {worst.lower()}"
    is_running = status["connector"]["state"] == "RUNNING"
    return "no task has started" if is_running and not conditions else None

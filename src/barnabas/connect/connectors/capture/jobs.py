"""Which snapshots are due: the queue of incremental ones, and Debezium's signals that change it. Pure."""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from barnabas.connect.connectors.capture.selection import Pattern, unquoted
from barnabas.connect.records import Position

DEBEZIUMS_JOBS: Final = "incremental_snapshot_collections"


def snapshot_is_due(stored: Position) -> bool:
    """Whether a snapshot was intended or begun, and not finished. Debezium's offsets work too."""
    finished = stored.get("snapshot_completed") or stored.get("last_snapshot_record")
    return stored.get("snapshot") not in (None, False, "INCREMENTAL") and not finished


class Named(Protocol):
    """A captured table."""

    @property
    def oid(self) -> int | str:
        """What identifies it: PostgreSQL's number, or MySQL's quoted name."""

    @property
    def full_name(self) -> str:
        """As the lists match it."""


Tables: TypeAlias = Collection[Named]


class SnapshotJob(NamedTuple):
    """A table to read. `order` names the columns that `last` and `end` are values of."""

    oid: int | str
    signalled: bool
    condition: str | None = None
    surrogate: str | None = None
    order: str = ""
    last: Sequence[str] | None = None
    end: Sequence[str] | None = None
    repeats: bool = False
    """Whether the topic has all its rows already, in an older form."""
    secret: bool = False
    """Whether `last` and `end` are values of a masked or excluded column, which no offset may have."""


class Jobs:
    """The tables that wait to be read. The first is being read."""

    def __init__(self, stored: str | None) -> None:
        """From what `dump` gave."""
        state: dict[str, Any] = json.loads(stored) if stored else {"paused": False, "jobs": []}
        self.queue = [SnapshotJob(**each) for each in state["jobs"]]
        self.paused: bool = state["paused"]

    def dump(self) -> str | None:
        """For the offset. A job with a secret position starts over after a restart."""
        blank = {"order": "", "last": None, "end": None}
        jobs = [job._asdict() | (blank if job.secret else {}) for job in self.queue]
        return json.dumps({"paused": self.paused, "jobs": jobs}) if jobs or self.paused else None

    def add(self, job: SnapshotJob) -> None:
        """A job for the same rows starts over."""
        same = job.oid, job.condition
        if any(each.oid == job.oid and not each.repeats for each in self.queue):
            job = job._replace(repeats=False)
        self.queue = [*(each for each in self.queue if (each.oid, each.condition) != same), job]

    def take_over(self, listed: str, tables: Tables) -> None:
        """Start Debezium's unfinished snapshots over. Its offset lists them as JSON, or by name."""
        key, oids = DEBEZIUMS_JOBS, {info.full_name: info.oid for info in tables}
        names = [{f"{key}_id": name} for name in listed.split(",")]
        for each in json.loads(listed) if listed.startswith("[") else names:
            if oid := oids.get(unquoted(each[f"{key}_id"])):
                condition, surrogate = (
                    each.get(f"{key}_{n}") or None
                    for n in ("additional_condition", "surrogate_key")
                )
                self.add(SnapshotJob(oid, True, condition, surrogate))

    def obey(self, kind: str, data: str | None, tables: Tables) -> str:
        """Carry out one of Debezium's signals, and say what was done. Raises `ValueError`."""
        fields = json.loads(data or "{}")
        if not isinstance(fields, dict):
            raise ValueError("its data must be a JSON object")
        if kind == "log":
            return repr(fields.get("message"))
        if kind in ("pause-snapshot", "resume-snapshot"):
            self.paused = kind == "pause-snapshot"
            return "paused" if self.paused else "resumed"
        if kind not in ("execute-snapshot", "stop-snapshot"):
            raise ValueError(f"the type {kind!r} is not known")
        if str(fields.get("type", "incremental")).lower() != "incremental":
            raise ValueError("only the type incremental is supported")
        listed = _list(fields, "data-collections", str)
        chosen = [info for text in listed for info in _matching(text, tables)]
        if kind == "stop-snapshot":
            stopped = {info.oid for info in chosen}
            self.queue = [job for job in self.queue if listed and job.oid not in stopped]
            return "stopped"
        if not chosen:
            raise ValueError("data-collections names no table")
        for each in _list(fields, "additional-conditions", dict):
            _matching(str(each.get("data-collection", "")), tables)  # or its filter would be lost
        surrogate = fields.get("surrogate-key")
        for job in [
            SnapshotJob(info.oid, True, _condition(fields, info), surrogate and str(surrogate))
            for info in chosen
        ]:
            self.add(job)
        return f"reading {', '.join(info.full_name for info in chosen)}"


def _list(fields: dict[str, Any], name: str, kind: type) -> list[Any]:
    items = fields.get(name) or []
    if not isinstance(items, list) or not all(isinstance(each, kind) for each in items):
        raise ValueError(f"{name} must be a list of {'names' if kind is str else 'objects'}")
    return items


def _matching(text: str, tables: Tables) -> list[Named]:
    """By the exact name, with or without quotes, or else as a pattern."""
    found = [info for info in tables if info.full_name == unquoted(text)]
    if not found:
        pattern = Pattern(text)
        found = [info for info in tables if pattern.matches(info.full_name)]
    if not found:
        raise ValueError(f"no captured table matches {text!r}")
    return found


def _condition(fields: dict[str, Any], info: Named) -> str | None:
    conditions = [fields.get("additional-condition")]
    for each in _list(fields, "additional-conditions", dict):
        name = str(each.get("data-collection", ""))
        if unquoted(name) == info.full_name or Pattern(name).matches(info.full_name):
            conditions.append(each.get("filter"))
    text = " AND ".join(f"({each})" for each in conditions if each)
    if ";" in text or "\0" in text:
        raise ValueError("a filter must be one condition, without ';'")
    return text or None

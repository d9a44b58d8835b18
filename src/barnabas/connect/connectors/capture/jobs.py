"""Tracks which snapshots still have to be taken. Pure.

An incremental snapshot reads a table again while streaming continues. Each table to read is one job
in a queue. Users add, stop, pause and resume jobs with Debezium's signals, which are commands
written to a table or a Kafka topic. The queue is saved in the connector's offset, so a job
continues after a restart.
"""

import json
from collections.abc import Callable, Collection, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from barnabas.connect.connectors.capture.selection import Pattern, unquoted
from barnabas.connect.records import Position

DEBEZIUMS_JOBS: Final = "incremental_snapshot_collections"


def snapshot_is_due(stored: Position) -> bool:
    """Whether the offset shows an initial snapshot that was planned or begun, but not finished.

    This also works for offsets that Debezium wrote.
    """
    finished = stored.get("snapshot_completed") or stored.get("last_snapshot_record")
    return stored.get("snapshot") not in (None, False, "INCREMENTAL") and not finished


class Named(Protocol):
    """What this module needs to know about a captured table: its id and its name."""

    @property
    def oid(self) -> int | str:
        """The table's id: its oid in PostgreSQL, or its quoted name in MySQL."""

    @property
    def full_name(self) -> str:
        """The name as `schema.table`, which is the form that the include lists match."""


Tables: TypeAlias = Collection[Named]


class SnapshotJob(NamedTuple):
    """The incremental snapshot of one table, and how far it has got.

    `signalled` is true if a user's signal requested the job, and false if the connector queued it
    after a schema change. `condition` is the signal's SQL filter, and `surrogate` is the column
    that the signal names to order by.

    `order` lists the columns that order the rows, with their types. `last` has the values of these
    columns in the last row that was read. `end` has their values in the row at which the job stops.
    """

    oid: int | str
    signalled: bool
    condition: str | None = None
    surrogate: str | None = None
    order: str = ""
    last: Sequence[str] | None = None
    end: Sequence[str] | None = None
    repeats: bool = False
    """Whether the topic already has all of these rows, from before a schema change."""
    secret: bool = False
    """Whether `last` and `end` have values of a masked or excluded column. Such values must not be
    written to the offset.
    """


class Jobs:
    """The queue of incremental snapshots. Only the first job in `queue` is being read."""

    def __init__(self, stored: str | None) -> None:
        """`stored` is the text that `dump` returned before the restart, or None."""
        state: dict[str, Any] = json.loads(stored) if stored else {"paused": False, "jobs": []}
        self.queue = [SnapshotJob(**each) for each in state["jobs"]]
        self.paused: bool = state["paused"]
        self.on_end: Callable[[int | str], None] = lambda _oid: None
        """Called with a table's id when all of its rows were sent, or the user has stopped that."""

    def advance(self, following: SnapshotJob | None) -> None:
        """Move the first job past a chunk that is being sent. None ends the job."""
        job, self.queue[:1] = self.queue[0], [following] if following else []
        if following is None and not job.condition:
            self.on_end(job.oid)

    def dump(self) -> str | None:
        """Serialise the queue for the offset. Returns None if there is nothing to store.

        The position of a `secret` job is left out, so that job starts over after a restart.
        """
        blank = {"order": "", "last": None, "end": None}
        jobs = [job._asdict() | (blank if job.secret else {}) for job in self.queue]
        return json.dumps({"paused": self.paused, "jobs": jobs}) if jobs or self.paused else None

    def add(self, job: SnapshotJob) -> None:
        """Append a job to the queue. It replaces any job with the same table and filter."""
        same = job.oid, job.condition
        if any(each.oid == job.oid and not each.repeats for each in self.queue):
            job = job._replace(repeats=False)
        self.queue = [*(each for each in self.queue if (each.oid, each.condition) != same), job]

    def take_over(self, listed: str, tables: Tables) -> None:
        """Queue the incremental snapshots that Debezium left unfinished, to start over.

        `listed` comes from Debezium's offset. It is a JSON array, or table names with commas
        between them.
        """
        key, oids = DEBEZIUMS_JOBS, {info.full_name: info.oid for info in tables}
        names = [{f"{key}_id": name} for name in listed.split(",")]
        for each in json.loads(listed) if listed.startswith("[") else names:
            if oid := oids.get(unquoted(each[f"{key}_id"])):
                condition, surrogate = (
                    each.get(f"{key}_{n}") or None
                    for n in ("additional_condition", "surrogate_key")
                )
                self.add(SnapshotJob(oid, True, condition, surrogate))

    def obey(self, kind: str | None, data: str | None, tables: Tables) -> str:
        """Carry out one of Debezium's signals, and return a description for the log.

        Raises `ValueError` if the signal is invalid.
        """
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
            for oid in stopped or {job.oid for job in self.queue}:
                self.on_end(oid)
            self.queue = [job for job in self.queue if listed and job.oid not in stopped]
            return "stopped"
        if not chosen:
            raise ValueError("data-collections names no table")
        for each in _list(fields, "additional-conditions", dict):
            # This raises for an unknown table, whose filter would otherwise be ignored silently.
            _matching(str(each.get("data-collection", "")), tables)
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
    """Return the tables that `text` names. Raises `ValueError` if there are none.

    `text` is first tried as an exact name, with or without quotes, and then as a pattern.
    """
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

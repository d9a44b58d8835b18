"""Tracks which topics have all rows of their tables, and gets the rows that they lack.

A table is *whole* after a snapshot of it, or if the stream has seen its creation. It is *lacking*
once it has rows that no event shows: it is newly listed, or DDL has changed or replaced its rows.
The sources detect that, PostgreSQL's in its catalog and MySQL's in its log.

A lacking table gets an incremental snapshot, or a warning that says how to request one. It stays
lacking in the offset until a snapshot without a filter has ended, so each start takes it up again.
"""

import json
from collections.abc import Callable, Iterable
from logging import Logger
from typing import Final, Generic, TypeVar
from uuid import uuid4

from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.jobs import Jobs, Named, SnapshotJob
from barnabas.connect.connectors.capture.protection import Protection

NO_ROWS: Final = ("no_data", "schema_only", "never", "recovery", "schema_only_recovery")
"""The values of `snapshot.mode` that read no rows."""
_Table = TypeVar("_Table", bound=Named)


class Coverage(Generic[_Table]):
    """The lacking tables. Each of them has a job in the queue, or was warned of in this run."""

    def __init__(
        self,
        config: Config,
        log: Logger,
        selection: Protection,
        jobs: Jobs,
        stored: str | None,
        has_key: Callable[[_Table], bool],
    ) -> None:
        """`stored` comes from `dump`. `has_key` says whether a table can be read in chunks."""
        self._config, self._log, self._selection = config, log, selection
        self._jobs, self._has_key = jobs, has_key
        self._wants_rows = config["snapshot.mode"] not in NO_ROWS
        self._resends = self._wants_rows and config["snapshot.on.schema.change"]
        self._lacking: dict[str, tuple[str, bool]] = json.loads(stored or "{}")
        """By table id, the arguments `why` and `repeats` of `lacks`."""
        jobs.queue = [job for job in jobs.queue if job.signalled or self._resends]
        jobs.on_end = self.forget

    def dump(self) -> str | None:
        """Serialise the lacking tables for the offset. Returns None if there are none."""
        return json.dumps(self._lacking) if self._lacking else None

    def forget(self, oid: int | str) -> None:
        """Note that a table is whole or gone, or that the user has stopped its snapshot."""
        self._lacking.pop(str(oid), None)
        self._jobs.queue[:] = [job for job in self._jobs.queue if job.signalled or job.oid != oid]

    def resume(self, tables: Iterable[_Table]) -> None:
        """Take up those of `tables` that an earlier run left lacking, and forget all others."""
        before, self._lacking = self._lacking, {}
        queued = {job.oid for job in self._jobs.queue if not job.condition}
        for table in tables:
            why, repeats = before.get(str(table.oid), ("", True))
            if self._selection.released.get(table.full_name):
                self.lacks(table, why or "less of it is masked or excluded", repeats=repeats)
            elif why and table.oid in queued:
                self._lacking[str(table.oid)] = why, repeats
            elif why:
                self.lacks(table, why, repeats=repeats)
        for oid in before.keys() - self._lacking.keys():
            self.forget(oid)

    def lacks(self, table: _Table, why: str, *, repeats: bool = False) -> None:
        """Queue a snapshot of a table, or warn. With `repeats`, its topic has every row's key."""
        name, has_key = table.full_name, self._has_key(table)
        repeats = repeats and self._lacking.get(str(table.oid), ("", True))[1]
        if wanted := self._wants_rows and self._selection.snapshots(name):
            self._lacking[str(table.oid)] = why, repeats
        job = next((j for j in self._jobs.queue if j.oid == table.oid and not j.condition), None)
        if job and job.signalled:
            self._jobs.add(job._replace(order="", last=None, end=None))
        elif self._resends and wanted and has_key:
            self._log.info("The rows of %s are sent again: %s.", name, why)
            self._jobs.add(SnapshotJob(table.oid, False, repeats=repeats))
        else:
            text = "The topic of %s lacks the current state of its old rows: %s. To send them, %s"
            self._log.warning(text, name, why, self._advice(name, wanted=wanted, has_key=has_key))

    def _advice(self, name: str, *, wanted: bool, has_key: bool) -> str:
        if not has_key:
            return (
                "start the connector once with snapshot.mode=always, since it has no NOT NULL key."
            )
        signals = self._config["signal.data.collection"]
        if signals and "source" in self._config["signal.enabled.channels"]:
            data = json.dumps({"data-collections": [name]}, ensure_ascii=False).replace("'", "''")
            return f"run: INSERT INTO {signals} VALUES ('{uuid4()}', 'execute-snapshot', '{data}');"
        if wanted:
            return "set snapshot.on.schema.change=true."
        return "set signal.data.collection, and send the signal execute-snapshot."

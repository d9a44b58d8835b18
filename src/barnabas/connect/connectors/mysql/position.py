"""Tracks the position in the binary log, and checks a stored offset against the server. Pure.

The rule is that streaming resumes exactly at the stored offset, or the task fails. These fields of
the offset give the position:

| field          | meaning                                                                  |
|----------------|--------------------------------------------------------------------------|
| `gtids`        | The transactions that have been sent completely. Valid on any replica.   |
| `file`, `pos`  | The same point as a position in one file. Used if there are no GTIDs.    |
| `server`       | The server that `file` and `pos` belong to.                              |
| `created`      | When `file` was created. A log that was reset reuses the file names.     |
| `sent`         | For a partly sent transaction, the number of rows sent for each table.   |
| `event`, `row` | Only in Debezium's offsets, which have these in place of `sent`.         |

`gtids`, `file` and `pos` move only between transactions, so a restart always reads a transaction
from its start. `BinlogProgress` moves them as follows:

- `begin` starts a committed transaction, and looks up its counts in `sent`.
- `old_rows` counts the rows of each event, and tells the caller how many to skip.
- `commit` moves the position past the transaction, and removes its counts.
- `advance` moves the position past events that belong to no transaction.

`sent` counts rows rather than events, because a replica may divide the same rows into events
differently. The counts therefore stay valid after a failover.

The server purges old log files whether or not the connector has read them. Before streaming starts,
`mismatch` therefore checks that the server has the same history as the offset, and still has
everything after it.
"""

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from barnabas.connect.connectors.mysql.binlog import BinlogPosition
from barnabas.connect.connectors.mysql.gtids import Gtids, covers
from barnabas.connect.connectors.mysql.transactions import Transaction
from barnabas.connect.records import Position


class ServerBinlog(NamedTuple):
    """The state of a server's binary log, for `mismatch`.

    `files` maps each log file to its size. `created` is the creation time of the file that the
    offset names, or 0 if the server has no such file.
    """

    server: str
    files: Mapping[str, int]
    created: int = 0
    executed: Gtids | None = None
    purged: Gtids | None = None


def mismatch(stored: Position, gtids: Gtids | None, log: ServerBinlog) -> str | None:
    """Return why streaming can't resume at a stored offset without a gap, or None if it can.

    `gtids` is the offset's GTID set, or None if the offset or the server has no GTIDs. An offset
    without the field `server` was written by Debezium.
    """
    file, pos = stored["file"], stored["pos"]
    by_file = gtids is None or not str(gtids)
    is_same = stored.get("server", log.server if by_file else None) == log.server
    if by_file and not is_same:
        return "the stored offset is from another server, and only GTIDs hold across servers"
    if is_same and file in log.files:
        if stored.get("created", log.created) != log.created:
            return f"the server's {file} is not the one that was read, as after a reset of its log"
        if pos > log.files[file]:
            return f"the stored offset {file}:{pos} is beyond that file's end, as after a restore"
    if gtids is None or log.executed is None or by_file:
        return (
            None
            if file in log.files
            else f"the server has purged {file}, which has the stored offset"
        )
    if not covers(log.executed, gtids):
        return (
            f"the server lacks transactions of the stored offset {gtids}: it is another server, a "
            "replica that is behind, or was restored"
        )
    if log.purged is not None and not covers(gtids, log.purged):
        return "the server has purged changes that follow the stored offset"
    return None


class BinlogProgress:
    """Tracks the position in the stream, and decides which rows have not been sent yet.

    `place` and `gtids` cover only transactions that have been sent completely. `last_commit` is the
    end of the last transaction that this task has sent.
    """

    def __init__(
        self, stored: Position, gtids: Gtids | None, sent: str | None, server: str
    ) -> None:
        """`sent` is the text that `dump_sent` returned, or None. Raises one of `MALFORMED`."""
        self.place, self.gtids, self._server = (
            BinlogPosition.of(stored["file"], int(stored["pos"])),
            gtids,
            server,
        )
        self.last_commit: BinlogPosition | None = None
        self._sent: dict[str, dict[str, int]] = json.loads(sent or "{}")
        self._seen: dict[str, int] = {}
        self._counts: dict[str, int] = {}
        names = ("server", "created", "event", "row", "ts_sec", "server_id")
        self._notes = {name: stored[name] for name in names if name in stored}
        self._debezium = self.place, int(stored.get("event", 0)), int(stored.get("row", 0))
        self._skips = 0, 0

    def begin(self, transaction: Transaction) -> bool:
        """Start sending a transaction. Returns whether no part of it was sent before."""
        place, event, row = self._debezium
        is_debeziums = (event or row) and (transaction.place[0], transaction.begin) == (
            place.file,
            place.pos,
        )
        self._skips = (event, row) if is_debeziums else (0, 0)
        self._notes.pop("event", None), self._notes.pop("row", None)
        is_new = (name := transaction.id) not in self._sent and not self._skips[0]
        self._seen, self._counts = {}, self._sent.setdefault(name, {})
        return is_new

    def old_rows(self, table: str, event: int, count: int) -> int:
        """Count `count` rows of `table`, and return how many of them were sent before.

        `event` is the number of their event within the transaction, which Debezium's offsets refer
        to.
        """
        before, sent = self._seen.get(table, 0), self._counts.get(table, 0)
        self._seen[table] = before + count
        self._counts[table] = max(sent, before + count)
        last, row = self._skips
        return max(sent - before, count if event < last else row if event == last else 0)

    def commit(self, transaction: Transaction, end: BinlogPosition, created: int) -> None:
        """Record that the whole transaction has been sent, and move the position to `end`."""
        del self._sent[transaction.id]
        if self.gtids is not None and transaction.gtid:
            self.gtids.add(transaction.gtid)
        elif not transaction.gtid:  # the server has stopped assigning GTIDs
            self.gtids = None
        self.last_commit, self.place = end, end
        self._notes = {"server": self._server, "created": created}

    def advance(self, place: BinlogPosition, created: int) -> None:
        """Move the position to `place`. Call it only while no transaction is open."""
        if "event" not in self._notes or place > self.place:
            self.place, self._notes = place, {"server": self._server, "created": created}

    def dump_sent(self) -> str | None:
        """Serialise the row counts for the offset's `sent` field. Returns None if it is empty."""
        return json.dumps(self._sent) if self._sent else None

    def offset(self) -> dict[str, Any]:
        """Return the fields of the offset that say where to resume, except `sent`."""
        offset = {"file": self.place.file, "pos": self.place.pos}
        offset |= {name: value for name, value in self._notes.items() if value}
        return offset if self.gtids is None else offset | {"gtids": str(self.gtids)}

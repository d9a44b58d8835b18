"""Where capture stands, and whether a stored offset belongs to the server that it finds. Pure.

`gtids`, or else `file` and `pos`, say which transactions have been sent whole. Files belong to the
server `server`, and `created` tells a file from a later one of the same name. `sent` counts, for each
table, the rows of a transaction that was sent in part; these counts hold on a replica too, whose
events may be cut differently. Debezium's offsets have `event` and `row` instead.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from barnabas.connect.connectors.mysql.binlog import BinlogPosition
from barnabas.connect.connectors.mysql.gtids import Gtids, covers
from barnabas.connect.connectors.mysql.transactions import Transaction
from barnabas.connect.records import Position


class ServerBinlog(NamedTuple):
    """A server's log. `created` is the time of the offset's file there, or 0 if it has none."""

    server: str
    files: Mapping[str, int]
    created: int = 0
    executed: Gtids | None = None
    purged: Gtids | None = None


def mismatch(stored: Position, gtids: Gtids | None, log: ServerBinlog) -> str | None:
    """Why streaming can't go on from a stored offset without a gap; None if it can.

    `gtids` are the offset's, if the server uses them. An offset without `server` is Debezium's.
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
    """Follows the stream, and says which rows are new."""

    def __init__(
        self, stored: Position, gtids: Gtids | None, sent: str | None, server: str
    ) -> None:
        """`sent` is what `dump_sent` gave. Raises one of `MALFORMED`."""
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
        """Returns whether nothing of it was sent before."""
        place, event, row = self._debezium
        is_debeziums = (transaction.place[0], transaction.begin) == (place.file, place.pos)
        self._skips = (event, row) if is_debeziums else (0, 0)
        self._notes.pop("event", None), self._notes.pop("row", None)
        is_new = transaction.id not in self._sent and not self._skips[0]
        self._seen, self._counts = {}, self._sent.setdefault(transaction.id, {})
        return is_new

    def old_rows(self, table: str, event: int, count: int) -> int:
        """Count the rows of the event with this number. Returns how many were sent before."""
        before, sent = self._seen.get(table, 0), self._counts.get(table, 0)
        self._seen[table] = before + count
        self._counts[table] = max(sent, before + count)
        last, row = self._skips
        return max(sent - before, count if event < last else row if event == last else 0)

    def commit(self, transaction: Transaction, end: BinlogPosition, created: int) -> None:
        """All of it has been sent."""
        del self._sent[transaction.id]
        if self.gtids is not None and transaction.gtid:
            self.gtids.add(transaction.gtid)
        elif not transaction.gtid:  # the server has stopped giving them
            self.gtids = None
        self.last_commit, self.place = end, end
        self._notes = {"server": self._server, "created": created}

    def advance(self, place: BinlogPosition, created: int) -> None:
        """The server has sent all before this place, and no transaction is open."""
        if "event" not in self._notes or place > self.place:
            self.place, self._notes = place, {"server": self._server, "created": created}

    def dump_sent(self) -> str | None:
        """For the offset."""
        return json.dumps(self._sent) if self._sent else None

    def offset(self) -> dict[str, Any]:
        """The fields that say where to go on, apart from `sent`."""
        offset = {"file": self.place.file, "pos": self.place.pos}
        offset |= {name: value for name, value in self._notes.items() if value}
        return offset if self.gtids is None else offset | {"gtids": str(self.gtids)}

"""Where capture stands, and whether a stored offset belongs to the server that it finds. Pure.

`lsn_commit` is the place in the log before which everything has been sent. Inside a transaction the
offset also has `lsn_tx`, the place of its commit record, and `changes`, how many of its changes
were sent. The slot is confirmed only up to stored offsets, so a slot that is ahead of the offset is
another slot, or has another reader.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from barnabas.connect.connectors.postgres.pgoutput import Begin, Logical
from barnabas.connect.records import Position


def parse_lsn(text: str) -> int:
    """From PostgreSQL's form, 16/B374D848."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def lsn_text(lsn: int) -> str:
    """The reverse of `parse_lsn`."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


class Origin(NamedTuple):
    """What a position is a position in. The names are fields of the offset."""

    system_id: str
    timeline: int
    database_oid: int
    slot: str


class Server(NamedTuple):
    """`end` is the end of its log, and `forks` are the ends of its earlier timelines."""

    origin: Origin
    end: int
    forks: Mapping[int, int]


class Slot(NamedTuple):
    """`lost`: the server has invalidated it. `reader` is the process that streams from it."""

    confirmed: int
    lost: bool = False
    reader: int | None = None


def has_position(stored: Position) -> bool:
    """False for no offset, and for one that only holds an intent."""
    return bool(stored.get("lsn_commit") or stored.get("lsn"))


def mismatch(
    stored: Position, server: Server, slot: Slot | None, *, trust_slot: bool
) -> str | None:
    """Why streaming can't go on from a stored offset without a gap; None if it can.

    An offset that names no origin is from Debezium or an early version, or was set by a user. Their
    slots move ahead of the offset while tables are quiet, so that is no sign of a gap.
    """
    origin, committed = server.origin, stored.get("lsn_commit") or 0
    if not has_position(stored):
        return None
    if stored.get("system_id", origin.system_id) != origin.system_id:
        return "the stored offset is from another PostgreSQL cluster"
    if stored.get("database_oid", origin.database_oid) != origin.database_oid:
        return "the stored offset is from another database, or the database was created again"
    if stored.get("slot", origin.slot) != origin.slot:
        return (
            f"the stored offset is from the slot {stored['slot']}, not {origin.slot} (a slot that "
            "nobody reads keeps the log until it is dropped)"
        )
    timeline = stored.get("timeline", origin.timeline)
    if timeline != origin.timeline and server.forks.get(timeline, -1) < committed:
        return (
            f"the server is on timeline {origin.timeline}, whose history lacks the stored offset "
            f"{lsn_text(committed)} of timeline {timeline}, as after a restore or a failover"
        )
    if slot is None:
        return f"the slot {origin.slot} is gone, and with it the changes since the stored offset"
    if slot.lost:
        return (
            f"the server has invalidated the slot {origin.slot} (see max_slot_wal_keep_size), and "
            "dropped the changes since the stored offset"
        )
    if committed > server.end:
        return (
            f"the stored offset {lsn_text(committed)} is beyond the end of the server's log, as "
            "after a restore"
        )
    if slot.confirmed > committed and "system_id" in stored and not trust_slot:
        return (
            f"the slot {origin.slot} is at {lsn_text(slot.confirmed)}, ahead of the stored offset "
            f"{lsn_text(committed)}: it was created again, something else has read it, or Kafka "
            "was restored from a backup"
        )
    return None


class Diverged(Exception):
    """The log before the stored offset is not the log that was read."""


class WalProgress:
    """Follows the stream, and says which changes are new.

    The stream begins at the slot's position, which may be before the stored offset. That stretch is
    not sent again, but its last transaction must be the one that the offset names: a server that
    was put back to a copy of its disk keeps its identity and timeline, and differs only there.
    """

    def __init__(self, stored: Position, confirmed: int, publication: str) -> None:
        """`confirmed` is where the stream begins."""
        self.committed: int = max(stored.get("lsn_commit") or 0, confirmed)
        self.lsn = self.committed
        self.transaction = Begin(0, 0, 0)
        self.inside = False
        self.replaying = confirmed < self.committed
        self._publication, self._changes = publication, 0
        self._resume: tuple[int | None, int] = stored.get("lsn_tx"), stored.get("changes", 0)
        self._messages, self._messages_sent = 0, stored.get("messages", 0)
        self._debezium: tuple[int | None, int] = stored.get("txId"), stored.get("lsn_proc") or 0
        """The transaction in which Debezium stopped, and the place of its last event."""
        self._last = ""
        self._expected: str | None = None
        last, _, scope = str(stored.get("last_tx", "")).partition("@")
        if scope == self._scope():  # else a user has moved the offset, or changed the publication
            self._expected = last if last and int(last.partition(":")[0]) >= confirmed else ""

    def _scope(self) -> str:
        return f"{self.committed}:{self._publication}"

    def begin(self, transaction: Begin) -> None:
        """Raises `Diverged`."""
        self._reach(transaction.lsn)
        self.transaction, self._changes, self.inside = transaction, 0, True
        self._messages = 0

    @property
    def is_unsent(self) -> bool:
        """Whether nothing of the open transaction was sent before the start."""
        return not self.replaying and self._resume[0] != self.transaction.lsn

    def is_new_message(self, message: Logical) -> bool:
        """As `is_new`. Messages are counted apart, because only Java's form asks for them."""
        if not message.transactional:
            new = message.lsn > self.committed
            self.advance(message.lsn)
            return new
        self._messages += 1
        return self.is_unsent or (not self.replaying and self._messages > self._messages_sent)

    def is_new(self) -> bool:
        """Count a change of the open transaction. False if it was sent before."""
        self._changes += 1
        if self.replaying:
            return False
        if self.transaction.xid == self._debezium[0] and self.lsn < self._debezium[1]:
            return False  # those at that place are sent again: several events can share one
        return self._resume[0] != self.transaction.lsn or self._changes > self._resume[1]

    def commit(self, end: int) -> None:
        """The open transaction ends before `end`."""
        if self._changes:
            self._last = f"{self.transaction.lsn}:{self.transaction.time_us}"
        self.inside = False
        self.advance(end)

    def advance(self, lsn: int) -> None:
        """The server has sent all before `lsn`. Raises `Diverged`."""
        if not self.inside:
            self._reach(lsn)
            self.committed = max(self.committed, lsn)

    def _reach(self, lsn: int) -> None:
        if self.replaying and lsn >= self.committed:
            if self._expected not in (None, self._last):
                raise Diverged
            self.replaying = False

    def offset(self) -> dict[str, Any]:
        """The fields of the offset that say where to go on."""
        offset: dict[str, Any] = dict.fromkeys(("lsn", "lsn_proc"), self.lsn)
        offset["lsn_commit"] = self.committed
        place, sent = self._resume
        if self.inside and not self.replaying and place != self.transaction.lsn:
            offset |= {"lsn_tx": self.transaction.lsn, "changes": self._changes}
        elif place is not None and place >= self.committed:
            counted = self._changes if place == self.transaction.lsn else 0
            offset |= {"lsn_tx": place, "changes": max(counted, sent)}
        if (open_at := offset.get("lsn_tx")) is not None:
            read = self._messages if open_at == self.transaction.lsn else 0
            if messages := max(read, self._messages_sent if open_at == place else 0):
                offset["messages"] = messages
        last = self._expected if self.replaying else self._last
        return offset if last is None else offset | {"last_tx": f"{last}@{self._scope()}"}

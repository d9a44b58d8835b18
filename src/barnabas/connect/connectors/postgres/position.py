"""Tracks the position in PostgreSQL's log, and checks a stored offset against the server. Pure.

The rule is that streaming resumes exactly at the stored offset, or the task fails. These fields of
the offset give the position (an LSN is a byte position in the log):

| field              | meaning                                                              |
|--------------------|----------------------------------------------------------------------|
| `lsn_commit`       | Every transaction that commits before this LSN has been sent.        |
| `lsn_tx`           | The commit LSN of a transaction that has been sent only in part.     |
| `changes`          | How many changes of that transaction have been sent.                 |
| `messages`         | How many of its logical decoding messages have been sent.            |
| `last_tx`          | The LSN and time of the last complete transaction that had changes.  |
| `lsn`, `lsn_proc`  | The LSN of the last message, under Debezium's field names.           |
| fields of `Origin` | The cluster, timeline, database and slot that these LSNs belong to.  |

No change is lost, because the slot is confirmed only up to offsets that are stored. The server
therefore keeps everything after the stored offset. It also follows that a slot which is ahead of
the offset was created again, or was read by something else. `mismatch` detects this and the other
causes of a gap before streaming starts.

No change that the offset covers is sent again. The stream starts at the slot's confirmed position,
which may be before the offset, and `WalProgress` takes it through three stages:

1. Replaying (`replaying` is true), until the stream reaches `lsn_commit`. Nothing is sent.
2. Resuming, inside the transaction `lsn_tx`. The server always sends a transaction from its start,
   so the first `changes` changes are skipped.
3. Streaming. Every change is new.

The replay also verifies the log. A server that was restored from a copy of its disk keeps its
identity and timeline, so it can pass `mismatch`, but its log holds other transactions. The last
transaction of the replay must therefore be `last_tx`. If it is not, `WalProgress` raises
`Diverged`.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from barnabas.connect.connectors.postgres.pgoutput import Begin, Logical
from barnabas.connect.records import Position


def parse_lsn(text: str) -> int:
    """Parse an LSN in PostgreSQL's notation, such as 16/B374D848."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def lsn_text(lsn: int) -> str:
    """The reverse of `parse_lsn`."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


class Origin(NamedTuple):
    """Identifies the log that an LSN belongs to. Each field is also a field of the offset."""

    system_id: str
    timeline: int
    database_oid: int
    slot: str


class Server(NamedTuple):
    """The server that the task has connected to.

    `end` is the end of its log. `forks` maps each earlier timeline to the LSN at which the server
    left it.
    """

    origin: Origin
    end: int
    forks: Mapping[int, int]


class Slot(NamedTuple):
    """The state of a replication slot.

    Streaming starts at the LSN `confirmed`. `lost` is true if the server has invalidated the slot.
    `reader` is the pid of the server process that is streaming from it, if any.
    """

    confirmed: int
    lost: bool = False
    reader: int | None = None


def has_position(stored: Position) -> bool:
    """Whether an offset has a log position.

    The offset that is stored before the slot is created has none.
    """
    return bool(stored.get("lsn_commit") or stored.get("lsn"))


def mismatch(
    stored: Position, server: Server, slot: Slot | None, *, trust_slot: bool
) -> str | None:
    """Return why streaming can't resume at a stored offset without a gap, or None if it can.

    An offset without the `Origin` fields was written by Debezium, by an early release or by a user.
    With such an offset the slot may have moved ahead while the tables were idle. A slot that is
    ahead of it is therefore not treated as a gap.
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
    """The server's log before the stored offset differs from the log that was read earlier."""


class WalProgress:
    """Tracks the position in the stream, and decides which changes have not been sent yet.

    `committed` is the LSN before which all transactions have been sent, and it never decreases.
    `lsn` is the position of the latest message. `inside` is true between the BEGIN and the COMMIT
    of `transaction`. `replaying` is true until the stream reaches the stored offset; the module's
    docstring explains why that part is read and checked.
    """

    def __init__(self, stored: Position, confirmed: int, publication: str) -> None:
        """`confirmed` is the slot's confirmed LSN, at which the stream starts."""
        self.committed: int = max(stored.get("lsn_commit") or 0, confirmed)
        self.lsn = self.committed
        self.transaction = Begin(0, 0, 0)
        self.inside = False
        self.replaying = confirmed < self.committed
        self._publication, self._changes = publication, 0
        self._resume: tuple[int | None, int] = stored.get("lsn_tx"), stored.get("changes", 0)
        self._messages, self._messages_sent = 0, stored.get("messages", 0)
        self._debezium: tuple[int | None, int] = stored.get("txId"), stored.get("lsn_proc") or 0
        """From an offset that Debezium wrote: the id of the transaction in which it stopped, and
        the LSN of its last event.
        """
        self._last = ""
        self._expected: str | None = None
        last, _, scope = str(stored.get("last_tx", "")).partition("@")
        # `last_tx` can't be checked if a user has moved the offset or changed the publication.
        if scope == self._scope():
            self._expected = last if last and int(last.partition(":")[0]) >= confirmed else ""

    def _scope(self) -> str:
        return f"{self.committed}:{self._publication}"

    def begin(self, transaction: Begin) -> None:
        """Record the start of a transaction. Raises `Diverged` if the replay fails its check."""
        self._reach(transaction.lsn)
        self.transaction, self._changes, self.inside = transaction, 0, True
        self._messages = 0

    @property
    def is_unsent(self) -> bool:
        """Whether no part of the open transaction was sent before this task started."""
        return not self.replaying and self._resume[0] != self.transaction.lsn

    def is_new_message(self, message: Logical) -> bool:
        """Like `is_new`, for a logical decoding message.

        Messages have a separate count, because the server sends them only with `output.form=java`.
        """
        if not message.transactional:
            new = message.lsn > self.committed
            self.advance(message.lsn)
            return new
        self._messages += 1
        return self.is_unsent or (not self.replaying and self._messages > self._messages_sent)

    def is_new(self) -> bool:
        """Count one change of the open transaction, and return False if it was sent before."""
        self._changes += 1
        if self.replaying:
            return False
        if self.transaction.xid == self._debezium[0] and self.lsn < self._debezium[1]:
            # Debezium has sent this change. Changes at exactly its last LSN are sent again, because
            # several events can share an LSN.
            return False
        return self._resume[0] != self.transaction.lsn or self._changes > self._resume[1]

    def commit(self, end: int) -> None:
        """Record the commit of the open transaction, whose commit record ends at `end`."""
        if self._changes:
            self._last = f"{self.transaction.lsn}:{self.transaction.time_us}"
        self.inside = False
        self.advance(end)

    def advance(self, lsn: int) -> None:
        """Record that the server has sent everything before `lsn`. Raises `Diverged`.

        This has no effect inside a transaction.
        """
        if not self.inside:
            self._reach(lsn)
            self.committed = max(self.committed, lsn)

    def _reach(self, lsn: int) -> None:
        if self.replaying and lsn >= self.committed:
            if self._expected not in (None, self._last):
                raise Diverged
            self.replaying = False

    def offset(self) -> dict[str, Any]:
        """Return the fields of the offset that say where to resume."""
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

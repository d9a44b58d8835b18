"""Groups the binary log's events into transactions, and releases each when it ends.

The log also contains rows that never took effect:

- rows before a ROLLBACK or a ROLLBACK TO;
- the rows of an XA transaction that was prepared and then rolled back;
- the last rows before a server crash.

No row is therefore passed on before its commit. Until then the events wait in a `Spool`, which
moves to a temporary file if the transaction is large.

`Assembler.open` is the transaction being collected, or None between transactions. A transaction
starts as a single statement without a COMMIT (`is_single`), as DDL is. BEGIN, XA START or a flag in
MariaDB's GTID event makes it last until an explicit end.

| event                  | effect                                                           |
|------------------------|------------------------------------------------------------------|
| GTID                   | Opens a transaction, and discards one that is still open.        |
| statement              | Is added, and ends the transaction if that `is_single`.          |
| table map, rows        | Is added.                                                        |
| SAVEPOINT, ROLLBACK TO | Marks the events between the two as undone.                      |
| XID, COMMIT            | Ends the transaction.                                            |
| ROLLBACK, XA ROLLBACK  | Ends the transaction without its events.                         |
| XA PREPARE             | Ends the transaction, and sets its events aside in `prepared`.   |
| XA COMMIT              | Ends its own transaction, with the events that were set aside.   |
| FORMAT                 | Starts a new file. An open transaction was cut off by a crash.   |

A statement also opens a transaction if none is open, because the reader may have started just after
the GTID event. Transactions without events are returned too, so that the position moves past them.
"""

import marshal
import tempfile
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import IO, Any, Final

import cramjam

from barnabas.connect.connectors.mysql import binlog
from barnabas.connect.connectors.mysql.binlog import HEADER, BinlogPosition, Event, Start

_IN_MEMORY: Final = 4 << 20
STARTS: Final = (binlog.GTID, binlog.ANONYMOUS_GTID, binlog.TAGGED_GTID, binlog.MARIADB_GTID)
STATEMENTS: Final = (binlog.QUERY, binlog.COMPRESSED_QUERY, binlog.EXECUTE_LOAD)
_CONTENT: Final = frozenset(
    (binlog.TABLE_MAP, binlog.ROWS_QUERY, binlog.ANNOTATE_ROWS, *binlog.OPERATIONS)
)
_BETWEEN: Final = frozenset((binlog.ROTATE, binlog.FORMAT, binlog.HEARTBEAT, *binlog.WITHOUT_ROWS))
_SHORT_STATEMENT: Final = 256
_cached_query: Final = lru_cache(maxsize=1024)(binlog.query_of)
"""A session's BEGIN has the same bytes in every transaction."""
_MARK: Final = 0
"""The event type that stands in for BEGIN, SAVEPOINT and similar statements. They produce no
record. They are still counted when a transaction's events are numbered, because Debezium's offsets
count them.
"""


class Spool:
    """A transaction's events in order. Above 4 MiB they are moved to a temporary file.

    `undone` has the ranges of event numbers that a ROLLBACK TO has undone.
    """

    def __init__(self) -> None:
        self._events: list[Event] = []
        self._file: IO[bytes] | None = None
        self._size = self.count = 0
        self.undone: list[range] = []

    def add(self, event: Event) -> None:
        """Append an event."""
        self._events.append(event)
        self.count += 1
        self._size += len(event[4]) + 200
        if self._size > _IN_MEMORY:
            self._file = self._file or tempfile.TemporaryFile()  # noqa: SIM115
            data = marshal.dumps(self._events)
            self._file.write(len(data).to_bytes(8) + data)
            self._events, self._size = [], 0

    def _all(self) -> Iterator[Event]:
        if file := self._file:
            file.seek(0)
            while size := int.from_bytes(file.read(8)):
                yield from marshal.loads(file.read(size))
        yield from self._events

    def numbered(self) -> Iterator[tuple[int, Event]]:
        """Yield the events that were not undone, each with its number among all events."""
        pairs = enumerate(self._all() if self._file else self._events)
        return (
            (p for p in pairs if not any(p[0] in r for r in self.undone)) if self.undone else pairs
        )

    def close(self) -> None:
        """Delete the temporary file, if there is one."""
        if self._file:
            self._file.close()


class Transaction:
    """One transaction of the binary log, with its buffered events.

    `place` is the file and position of its first event. `begin` is the position from which Debezium
    numbers the transaction's events.
    """

    __slots__ = (
        "begin",
        "events",
        "gtid",
        "is_single",
        "place",
        "savepoints",
        "thread",
        "time_us",
        "xa",
    )

    def __init__(self, start: Start, file: str, pos: int) -> None:
        self.gtid, self.time_us, self.is_single = start
        self.place = file, pos
        self.begin: int | None = None
        self.thread: int | None = None
        self.xa = b""
        self.savepoints: dict[bytes, int] = {}
        self.events = Spool()

    @property
    def id(self) -> str:
        """The id that Debezium gives the transaction: its GTID, or else its file and position."""
        return self.gtid or f"file={self.place[0]},pos={self.begin or self.place[1]}"


class Assembler:
    """Collects events into transactions, as the module's docstring describes.

    An XA transaction may have been prepared before the stream started. `find_prepared` is then
    called at its XA COMMIT, to fetch its events from the older log.
    """

    def __init__(self, find_prepared: Callable[[bytes, BinlogPosition], Spool]) -> None:
        self._find_prepared = find_prepared
        self.open: Transaction | None = None
        self.prepared: dict[bytes, Spool] = {}

    def close(self) -> None:
        """Discard the open and the prepared transactions, and delete their temporary files."""
        self._abandon()
        for events in self.prepared.values():
            events.close()

    def _abandon(self) -> None:
        if self.open is not None:
            self.open.events.close()
            self.open = None

    def feed(self, event: Event, file: str) -> Transaction | None:
        """Process one event, and return the transaction that it ends, if any.

        Raises one of `MALFORMED` for an unknown or damaged event.
        """
        code, current = event[0], self.open
        if code in _CONTENT and current is not None:
            current.events.add(event)
            return None
        if code in STARTS:
            self._abandon()
            current = self.open = Transaction(binlog.start_of(event), file, event[3])
            if code == binlog.MARIADB_GTID:
                current.begin = event[3]
                current.events.add((_MARK, *event[1:]))
            return None
        if code in STATEMENTS:
            return self._statement(event, file)
        if code in _BETWEEN:
            # A new file begins, so the server crashed before any open transaction could commit.
            if code == binlog.FORMAT:
                self._abandon()
            return None
        if code not in _CONTENT and code not in (binlog.XID, binlog.XA_PREPARE, binlog.PAYLOAD):
            raise ValueError(
                "the server notes that changes are missing from its log"
                if code == 26
                else f"its type {code} is not known"
            )
        if current is None:
            raise ValueError("it is in a transaction whose start was not read")
        if code == binlog.PAYLOAD:
            return self._payload(event, file)
        # If the first byte is set, this is XA COMMIT ONE PHASE, and the transaction has committed.
        if code == binlog.XA_PREPARE and not event[4][0]:
            self.prepared[current.xa], current.events = current.events, Spool()
        self.open = None
        return current

    def _statement(self, event: Event, file: str) -> Transaction | None:
        is_short = len(event[4]) < _SHORT_STATEMENT
        query = (_cached_query if is_short else binlog.query_of)(event[0], event[4])
        text, current = query.text, self.open or Transaction(Start(None), file, event[3])
        self.open, events = current, current.events
        if text == b"BEGIN" or text.startswith(b"XA START "):
            current.is_single, current.thread, current.begin = False, query.thread, event[3]
        elif text.startswith(b"XA END "):
            current.xa, current.begin = text[7:], None
        elif text.startswith(b"SAVEPOINT "):
            current.savepoints[text[10:].strip(b'`"').lower()] = events.count
        elif text.startswith(b"ROLLBACK TO "):
            events.undone.append(
                range(current.savepoints[text[12:].strip(b'`"').lower()], events.count)
            )
        elif text.startswith(b"XA COMMIT "):
            found = self.prepared.pop(text[10:], None)
            current.events = found or self._find_prepared(
                text[10:], BinlogPosition.of(*current.place)
            )
            current.begin = self.open = None
            return current
        elif text == b"ROLLBACK" or text.startswith(b"XA ROLLBACK "):
            self.prepared.pop(text[12:], events).close()
            current.events, self.open = Spool(), None
            return current
        else:
            if text != b"COMMIT":
                events.add(event)
            self.open = None if current.is_single or text == b"COMMIT" else current
            return None if self.open else current
        events.add((_MARK, *event[1:4], b""))
        return None

    def _payload(self, event: Event, file: str) -> Transaction | None:
        data, compressed = binlog.payload_of(event[4])
        ended = None
        with tempfile.SpooledTemporaryFile(_IN_MEMORY) as plain:
            _unpack(data, plain, compressed=compressed)
            plain.seek(0)
            while header := plain.read(HEADER.size):
                seconds, code, server_id, size, _, _ = HEADER.unpack(header)
                body = plain.read(size - HEADER.size)
                ended = self.feed((code, seconds, server_id, event[3], body), file) or ended
        if ended is not None:
            ended.begin = None
        return ended


def _unpack(data: bytes, target: IO[bytes], *, compressed: bool) -> None:
    """Write a payload's events to `target`, decompressing them if necessary.

    A payload may expand to gigabytes, so only a small one is decompressed in memory.
    """
    library: Any = cramjam
    try:
        if not compressed or len(data) < 1 << 13:
            target.write(library.zstd.decompress(data) if compressed else data)
            return
        with tempfile.TemporaryDirectory() as folder:
            library.zstd.decompress_into(data, library.File(f"{folder}/events"))
            with open(f"{folder}/events", "rb") as inflated:
                while part := inflated.read(_IN_MEMORY):
                    target.write(part)
    except library.DecompressionError as error:
        raise ValueError(str(error)) from None

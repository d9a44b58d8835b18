"""Collects the log's events into the transactions that have committed.

The log also has rows that never took effect: those before a ROLLBACK or a ROLLBACK TO, those of an
XA transaction that is prepared and then rolled back, and the last ones before a crash. Nothing is
therefore handed on before its commit. A large transaction waits in a temporary file.

Between transactions nothing is open. A GTID event opens one, as does a statement if the reader has
started after that event. It has a single statement, unless BEGIN, XA START or MariaDB's GTID event
says that it lasts until XID, COMMIT, ROLLBACK or XA PREPARE. A prepared one is set aside, and takes
the place of the later transaction that has its XA COMMIT.
"""

from __future__ import annotations

import marshal
import tempfile
from collections.abc import Callable, Iterator
from typing import IO, Any, Final

import cramjam

from barnabas.connect.connectors.mysql import binlog
from barnabas.connect.connectors.mysql.binlog import HEADER, BinlogPosition, Event, Start

_IN_MEMORY: Final = 4 << 20
_STARTS: Final = (binlog.GTID, binlog.ANONYMOUS_GTID, binlog.TAGGED_GTID, binlog.MARIADB_GTID)
STATEMENTS: Final = (binlog.QUERY, binlog.COMPRESSED_QUERY, binlog.EXECUTE_LOAD)
_CONTENT: Final = frozenset(
    (binlog.TABLE_MAP, binlog.ROWS_QUERY, binlog.ANNOTATE_ROWS, *binlog.OPERATIONS)
)
_BETWEEN: Final = frozenset((binlog.ROTATE, binlog.FORMAT, binlog.HEARTBEAT, *binlog.WITHOUT_ROWS))
_MARK: Final = 0
"""The type that stands for BEGIN, SAVEPOINT and the like, which only count as events."""


class Spool:
    """Events in their order, in bounded memory."""

    def __init__(self) -> None:
        self._events: list[Event] = []
        self._file: IO[bytes] | None = None
        self._size = self.count = 0
        self.undone: list[range] = []

    def add(self, event: Event) -> None:
        """Append one."""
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
        """Those that no ROLLBACK TO has undone, each with its number among all."""
        pairs = enumerate(self._all() if self._file else self._events)
        return (
            (p for p in pairs if not any(p[0] in r for r in self.undone)) if self.undone else pairs
        )

    def close(self) -> None:
        """Remove the file."""
        if self._file:
            self._file.close()


class Transaction:
    """`place` is that of its first event, and `begin` the place at which Debezium counts from 0."""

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
        """Debezium's name for it."""
        return self.gtid or f"file={self.place[0]},pos={self.begin or self.place[1]}"


class Assembler:
    """`find_prepared` looks for an XA transaction that was prepared before the first event."""

    def __init__(self, find_prepared: Callable[[bytes, BinlogPosition], Spool]) -> None:
        self._find_prepared = find_prepared
        self.open: Transaction | None = None
        self.prepared: dict[bytes, Spool] = {}

    def close(self) -> None:
        """Remove the files."""
        self._abandon()
        for events in self.prepared.values():
            events.close()

    def _abandon(self) -> None:
        if self.open is not None:
            self.open.events.close()
            self.open = None

    def feed(self, event: Event, file: str) -> Transaction | None:
        """Returns the transaction that the event ends. Raises one of `MALFORMED`."""
        code, current = event[0], self.open
        if code in _STARTS:
            self._abandon()
            current = self.open = Transaction(binlog.start_of(event), file, event[3])
            if code == binlog.MARIADB_GTID:
                current.begin = event[3]
                current.events.add((_MARK, *event[1:]))
            return None
        if code in STATEMENTS:
            return self._statement(event, file)
        if code in _BETWEEN:
            if code == binlog.FORMAT:  # the server crashed before the commit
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
        if code in _CONTENT:
            current.events.add(event)
            return None
        if code == binlog.PAYLOAD:
            return self._payload(event, file)
        if code == binlog.XA_PREPARE and not event[4][0]:  # else it commits in one phase
            self.prepared[current.xa], current.events = current.events, Spool()
        self.open = None
        return current

    def _statement(self, event: Event, file: str) -> Transaction | None:
        query = binlog.query_of(event[0], event[4])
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
    """A payload may hold gigabytes, so only a small one is inflated in memory."""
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

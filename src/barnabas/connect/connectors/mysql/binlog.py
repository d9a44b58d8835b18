"""Parses the events of the binary log. Pure.

The rows inside a row event are decoded in `cells.py`. Parsing a damaged event raises one of
`MALFORMED`.
"""

import re
import struct
import zlib
from functools import lru_cache
from typing import Final, NamedTuple, TypeAlias
from uuid import UUID

MALFORMED: Final = (ValueError, LookupError, ArithmeticError, struct.error, zlib.error)
QUERY, ROTATE, FORMAT, XID, TABLE_MAP, HEARTBEAT = 2, 4, 15, 16, 19, 27
GTID, ANONYMOUS_GTID, XA_PREPARE, PAYLOAD, TAGGED_GTID = 33, 34, 38, 40, 42
ROWS_QUERY, ANNOTATE_ROWS, MARIADB_GTID, COMPRESSED_QUERY = 29, 160, 162, 165
EXECUTE_LOAD, PARTIAL_UPDATE = 18, 39
OPERATIONS: Final = {
    code: op for first in (23, 30, 166, 169) for code, op in enumerate("cud", first)
} | {PARTIAL_UPDATE: "u"}
"""Maps the type of each row event to its operation: "c", "u" or "d". The types cover versions 1 and
2 of the format, and MariaDB's compressed variants of both.
"""
WITHOUT_ROWS: Final = frozenset((3, 5, 9, 11, 13, 14, 17, 28, 35, 36, 37, 41, 161, 163, 164))
"""The event types that can be ignored. They describe the log itself, or set values for the
statement that follows.
"""
HEADER: Final = struct.Struct("<IBIIIH")
_SECOND_VERSION: Final = (30, 31, 32, PARTIAL_UPDATE, 169, 170, 171)
_SIZES_BEFORE_CHARSET: Final = {0: 4, 1: 8, 3: 4}

Event: TypeAlias = tuple[int, int, int, int, bytes]
"""One event: (type, time in seconds, id of the originating server, position in the file, body).

It is a plain tuple, because large transactions are written to a file with `marshal`.
"""


class BinlogPosition(NamedTuple):
    """A position in one server's binary log. Positions compare in log order.

    `number` is the numeric suffix of the file's name, and `pos` is the byte offset in that file.
    """

    number: int
    pos: int
    file: str

    @staticmethod
    def of(file: str, pos: int) -> BinlogPosition:
        """Build a position. Raises `ValueError` if the file's name does not end in a number."""
        return BinlogPosition(int(file.rpartition(".")[2]), pos, file)

    def __str__(self) -> str:
        return f"{self.file}:{self.pos}"


class Query(NamedTuple):
    """A statement in the log.

    `text` is encoded in the client's `collation`, and `database` is the session's default database.
    """

    thread: int
    database: str
    text: bytes
    collation: int
    has_escapes: bool
    """Whether a backslash in a string is an escape, as it is without NO_BACKSLASH_ESCAPES."""
    is_strict: bool
    """Whether `sql_mode` has STRICT_TRANS_TABLES or STRICT_ALL_TABLES."""


class Start(NamedTuple):
    """The content of the GTID event that starts a transaction.

    `is_single` is true if the transaction consists of one statement and has no COMMIT.
    """

    gtid: str | None
    time_us: int | None = None
    is_single: bool = True


class Rows(NamedTuple):
    """The undecoded rows of a row event.

    `width` is the table's number of columns. `complete` is true if each row image in `data` has all
    of them.
    """

    width: int
    complete: bool
    data: bytes


def packed_integer(data: bytes, at: int) -> tuple[int, int]:
    """Read a length-encoded integer at `at`. Returns it and the index after it."""
    if (first := data[at]) < 251:
        return first, at + 1
    end = at + {252: 3, 253: 4, 254: 9}[first]
    return int.from_bytes(data[at + 1 : end], "little"), end


def _inflated(data: bytes) -> bytes:
    """Decompress part of a MariaDB event.

    The first byte gives the size of a length field. That field follows, and then the zlib data.
    """
    return zlib.decompress(data[1 + (data[0] & 7) :])


def query_of(code: int, body: bytes) -> Query:
    """Parse the body of a QUERY, COMPRESSED_QUERY or EXECUTE_LOAD event."""
    thread, _, length, _, status_length = struct.unpack_from("<IIBHH", body)
    at = 26 if code == EXECUTE_LOAD else 13
    end = at + status_length
    database, text = body[end : end + length].decode(), body[end + length + 1 :]
    has_escapes = is_strict = True
    while at < end and body[at] in (0, 1, 3, 6):
        if body[at] == 1:  # sql_mode
            has_escapes, is_strict = not body[at + 3] & 0x10, bool(body[at + 3] & 0x60)
        at += 1 + (_SIZES_BEFORE_CHARSET.get(body[at]) or 1 + body[at + 1])
    collation = (
        int.from_bytes(body[at + 1 : at + 3], "little") if at < end and body[at] == 4 else 33
    )
    text = _inflated(text) if code == COMPRESSED_QUERY else text
    return Query(thread, database, text, collation, has_escapes, is_strict)


def version_of(body: bytes) -> tuple[int, ...]:
    """Return the version of the server that wrote a file, from the body of its FORMAT event."""
    return tuple(map(int, re.findall(rb"\d+", body[2:52])[:3]))


def start_of(event: Event) -> Start:
    """Parse a GTID, ANONYMOUS_GTID, TAGGED_GTID or MARIADB_GTID event."""
    code, _, server_id, _, body = event
    if code == MARIADB_GTID:
        number, domain, flags = struct.unpack_from("<QIB", body)
        return Start(f"{domain}-{server_id}-{number}", None, bool(flags & 1))
    if code == TAGGED_GTID:
        return _tagged_start(body)
    time_us = int.from_bytes(body[42:49], "little")
    if time_us >> 55:  # the top bit marks a replica, and the original commit time follows
        time_us = int.from_bytes(body[49:56], "little")
    if code == ANONYMOUS_GTID:
        return Start(None, time_us or None)
    number = int.from_bytes(body[17:25], "little")
    return Start(f"{_uuid(body[1:17])}:{number}", time_us or None)


@lru_cache(maxsize=64)
def _uuid(data: bytes) -> str:
    return str(UUID(bytes=data))


def _tagged_start(body: bytes) -> Start:
    """Parse the body of a TAGGED_GTID event, which is a sequence of numbered fields.

    Its integers have a variable length. The low bits of the first byte give the number of bytes.
    """
    at = 0

    def number() -> int:
        nonlocal at
        size = (~body[at] & (body[at] + 1)).bit_length()
        at += size
        return int.from_bytes(body[at - size : at], "little") >> min(size, 8)

    number(), number(), number()  # skip the version, the size and the last required field
    uuid, tag, fields = b"", "", dict[int, int]()
    while (field := number()) <= 7:
        if field == 1:
            uuid = bytes(number() for _ in range(16))
        elif field == 3:
            length = number()
            tag, at = body[at : at + length].decode(), at + length
        else:
            fields[field] = number()
    source = f"{UUID(bytes=uuid)}:{tag}".rstrip(":")
    return Start(f"{source}:{fields[2] >> 1}", fields.get(7, fields[6]) or None)


def payload_of(body: bytes) -> tuple[bytes, bool]:
    """Return the events inside a PAYLOAD event, and whether they are compressed with zstd."""
    at, algorithm = 0, 0
    while kind := body[at]:
        length, at = packed_integer(body, at + 1)
        if kind == 2:
            algorithm, _ = packed_integer(body, at)
        at += length
    return body[at + 1 :], {0: True, 255: False}[algorithm]


def rows_of(code: int, body: bytes) -> Rows:
    """Parse a row event, whose type is one of `OPERATIONS`.

    The first six bytes of `body` are the id of the event's table map, which the caller looks up.
    """
    at = 8 + (int.from_bytes(body[8:10], "little") if code in _SECOND_VERSION else 0)
    width, at = packed_integer(body, at)
    size, everything, complete = (width + 7) // 8, (1 << width) - 1, code != PARTIAL_UPDATE
    for _ in range(2 if OPERATIONS[code] == "u" else 1):
        complete &= int.from_bytes(body[at : at + size], "little") & everything == everything
        at += size
    return Rows(width, complete, _inflated(body[at:]) if code > COMPRESSED_QUERY else body[at:])

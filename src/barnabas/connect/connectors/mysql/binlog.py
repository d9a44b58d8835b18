"""The events of the binary log, apart from the rows in them. Pure.

A damaged event raises one of `MALFORMED`.
"""

from __future__ import annotations

import struct
import zlib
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
"""The events with rows: versions 1 and 2, and MariaDB's compressed forms of them."""
WITHOUT_ROWS: Final = frozenset((3, 5, 9, 11, 13, 14, 17, 28, 35, 36, 37, 41, 161, 163, 164))
"""Notes on the log itself, and values for a statement that follows."""
HEADER: Final = struct.Struct("<IBIIIH")
_SECOND_VERSION: Final = (30, 31, 32, PARTIAL_UPDATE, 169, 170, 171)
_SIZES_BEFORE_CHARSET: Final = {0: 4, 1: 8, 3: 4}

Event: TypeAlias = tuple[int, int, int, int, bytes]
"""Its type, its time in seconds, the server that first wrote it, its place in the file, its body.

A plain tuple, since large transactions are written to a file with `marshal`."""


class BinlogPosition(NamedTuple):
    """A place in one server's log. Later places are greater."""

    number: int
    pos: int
    file: str

    @staticmethod
    def of(file: str, pos: int) -> BinlogPosition:
        """Raises `ValueError` for a name that does not end in a number."""
        return BinlogPosition(int(file.rpartition(".")[2]), pos, file)

    def __str__(self) -> str:
        return f"{self.file}:{self.pos}"


class Query(NamedTuple):
    """A statement in the client's `collation`, with the session's default database."""

    thread: int
    database: str
    text: bytes
    collation: int


class Start(NamedTuple):
    """What the first event of a transaction says. `is_single`: it has one statement and no COMMIT."""

    gtid: str | None
    time_us: int | None = None
    is_single: bool = True


class Rows(NamedTuple):
    """`data` has the rows, each with `width` columns if the images are `complete`."""

    width: int
    complete: bool
    data: bytes


def packed_integer(data: bytes, at: int) -> tuple[int, int]:
    """The protocol's length-encoded integer, and the place after it."""
    if (first := data[at]) < 251:
        return first, at + 1
    end = at + {252: 3, 253: 4, 254: 9}[first]
    return int.from_bytes(data[at + 1 : end], "little"), end


def _inflated(data: bytes) -> bytes:
    """MariaDB's compression: a byte that says how long the length is, the length, and zlib."""
    return zlib.decompress(data[1 + (data[0] & 7) :])


def query_of(code: int, body: bytes) -> Query:
    """For QUERY, COMPRESSED_QUERY and EXECUTE_LOAD."""
    thread, _, length, _, status_length = struct.unpack_from("<IIBHH", body)
    at = 26 if code == EXECUTE_LOAD else 13
    end = at + status_length
    database, text = body[end : end + length].decode(), body[end + length + 1 :]
    while at < end and body[at] in (0, 1, 3, 6):
        at += 1 + (_SIZES_BEFORE_CHARSET.get(body[at]) or 1 + body[at + 1])
    collation = (
        int.from_bytes(body[at + 1 : at + 3], "little") if at < end and body[at] == 4 else 33
    )
    return Query(thread, database, _inflated(text) if code == COMPRESSED_QUERY else text, collation)


def start_of(event: Event) -> Start:
    """For the four kinds of GTID event."""
    code, _, server_id, _, body = event
    if code == MARIADB_GTID:
        number, domain, flags = struct.unpack_from("<QIB", body)
        return Start(f"{domain}-{server_id}-{number}", None, bool(flags & 1))
    if code == TAGGED_GTID:
        return _tagged_start(body)
    time_us = int.from_bytes(body[42:49], "little")
    if time_us >> 55:  # this server is a replica, and the time of the first commit follows
        time_us = int.from_bytes(body[49:56], "little")
    if code == ANONYMOUS_GTID:
        return Start(None, time_us or None)
    text, number = body[1:17].hex(), int.from_bytes(body[17:25], "little")
    uuid = f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"
    return Start(f"{uuid}:{number}", time_us or None)


def _tagged_start(body: bytes) -> Start:
    """Numbered fields of integers whose low bits say how many bytes they have."""
    at = 0

    def number() -> int:
        nonlocal at
        size = (~body[at] & (body[at] + 1)).bit_length()
        at += size
        return int.from_bytes(body[at - size : at], "little") >> min(size, 8)

    number(), number(), number()  # the format's version, the size, the last required field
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
    """The events in a PAYLOAD, and whether they are compressed, which is by zstd."""
    at, algorithm = 0, 0
    while kind := body[at]:
        length, at = packed_integer(body, at + 1)
        if kind == 2:
            algorithm, _ = packed_integer(body, at)
        at += length
    return body[at + 1 :], {0: True, 255: False}[algorithm]


def rows_of(code: int, body: bytes) -> Rows:
    """For the events of `OPERATIONS`. The body begins with the six bytes of its table map's id."""
    at = 8 + (int.from_bytes(body[8:10], "little") if code in _SECOND_VERSION else 0)
    width, at = packed_integer(body, at)
    size, everything, complete = (width + 7) // 8, (1 << width) - 1, code != PARTIAL_UPDATE
    for _ in range(2 if OPERATIONS[code] == "u" else 1):
        complete &= int.from_bytes(body[at : at + size], "little") & everything == everything
        at += size
    return Rows(width, complete, _inflated(body[at:]) if code > COMPRESSED_QUERY else body[at:])

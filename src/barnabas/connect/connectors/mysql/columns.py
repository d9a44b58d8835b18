"""Describes a table in one way, whether it is read from the catalog or from the log. Pure.

The catalog is `information_schema`, and shows a table as it is today. A table map is the log event
that describes a table before its row events, and it is exact for those rows. The table map
therefore takes precedence. The catalog only adds details that a map lacks, such as defaults, and
only for columns that still match the map.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from barnabas.connect.connectors.mysql.binlog import packed_integer

INTEGERS: Final = {"tinyint": 1, "smallint": 2, "mediumint": 3, "int": 4, "bigint": 8}
"""The integer types, with their sizes in bytes."""
MARIADB_BINARY_TYPES: Final = {"uuid": 16, "inet6": 16, "inet4": 4}
"""MariaDB's own types that appear as BINARY in a table map, with their sizes in bytes."""
_SHAPES: Final = ("geometry", "linestring", "polygon", "geomcollection", "geometrycollection")
_BY_NAME: Final = {
    **dict.fromkeys(("char", "varchar", "tinytext", "mediumtext", "longtext"), "text"),
    **dict.fromkeys(("varbinary", "tinyblob", "blob", "mediumblob", "longblob"), "bytes"),
    **dict.fromkeys((*_SHAPES, "multipoint", "multilinestring", "multipolygon"), "geometry"),
}
_BY_CODE: Final = {
    **dict(zip((1, 2, 9, 3, 8), INTEGERS, strict=True)),
    4: "float",
    5: "double",
    246: "decimal",
    16: "bit",
    13: "year",
    10: "date",
    17: "timestamp",
    18: "datetime",
    19: "time",
    245: "json",
    247: "enum",
    248: "set",
    15: "text",
    252: "text",
    254: "text",
    255: "geometry",
    242: "vector",
}
_META_SIZES: Final = dict.fromkeys((4, 5, 17, 18, 19, 242, 245, 252, 255), 1) | dict.fromkeys(
    (15, 16, 246, 254), 2
)
_COMPRESSED: Final = {140: 252, 141: 15}
"""Maps the type codes of MariaDB's compressed BLOB and VARCHAR to those of the plain types."""
_SIGNED: Final = (*INTEGERS, "float", "double", "decimal")
_YEAR_HAS_SIGN: Final = (8, 0, 22)
"""From this version on, and in MariaDB, YEAR has a bit in a table map's list of signs."""
_LABEL: Final = re.compile(r"'((?:[^']|'')*)'")
_ESCAPES: Final = {"0": "\0", "n": "\n", "r": "\r", "Z": "\x1a"}
NOW: Final = "1970-01-01 00:00:00"
"""The default that Debezium gives a column whose default is the current time."""


def quoted(*names: str) -> str:
    """Quote each name as an SQL identifier, and join them with dots."""
    return ".".join("`" + name.replace("`", "``") + "`" for name in names)


def unescaped(text: str) -> str:
    """Undo the escaping in a string constant that the catalog has printed."""
    return re.sub(r"''|\\(.)", lambda m: _ESCAPES.get(m[1], m[1] or "'"), text, flags=re.DOTALL)


class Name(NamedTuple):
    """The qualified name of a table."""

    database: str
    table: str

    @property
    def full_name(self) -> str:
        """The name as `database.table`, which is the form that the include lists match."""
        return f"{self.database}.{self.table}"

    @property
    def oid(self) -> str:
        """The quoted name. It is used in SQL statements, and identifies the table in the offset."""
        return quoted(*self)


class Declared(NamedTuple):
    """The details of a column that only the catalog has.

    `text` is the declared type, such as `int(6) unsigned`. `automatic` is true for AUTO_INCREMENT
    and, on MySQL, for ON UPDATE.
    """

    text: str = ""
    default: str | None = None
    automatic: bool = False
    comment: str | None = None

    @property
    def type_name(self) -> str:
        """The declared type in upper case, without the part in parentheses."""
        return re.sub(r"(?s)\(.*\)| /\*.*", "", self.text).upper()

    @property
    def numbers(self) -> list[int]:
        """The numbers in the type's parentheses, such as [10, 2] for `decimal(10,2)`."""
        found = re.match(r"\w+\(([\d,]+)\)", self.text)
        return list(map(int, found[1].split(","))) if found else []


class Column(NamedTuple):
    """One column of a MySQL table.

    `family` is the name of its type. All text types share the family "text", all BLOB types and
    VARBINARY share "bytes", and all shapes except POINT share "geometry".

    `size` is the number of digits of a DECIMAL, of bits of a BIT, or of bytes of a BINARY. `scale`
    is the number of digits after the point, in a decimal or a time.
    """

    name: str
    family: str
    nullable: bool = True
    unsigned: bool = False
    size: int = 0
    scale: int = 0
    charset: str | None = None
    labels: tuple[str, ...] = ()
    declared: Declared = Declared()

    @property
    def storage(self) -> tuple[str, int, int]:
        """The family, size and scale, as a table map without full metadata shows them.

        Such a map can't distinguish text from bytes, nor a point from other geometries.
        """
        family = {"point": "geometry"}.get(self.family, self.family)
        if family in ("text", "bytes", "binary", *MARIADB_BINARY_TYPES):
            return "text", 0, 0
        return family, self.size, self.scale


class TableInfo(NamedTuple):
    """One MySQL table.

    `key` has the columns of the primary key. If there is none, it has those of the unique index on
    NOT NULL columns that the server uses instead.
    """

    name: Name
    columns: tuple[Column, ...]
    key: tuple[str, ...] = ()
    charset: str | None = None
    comment: str | None = None


def catalog_column(name: str, declared: Declared, charset: str | None, *, nullable: bool) -> Column:
    """Build a `Column` from a row of `information_schema.COLUMNS`."""
    kind, numbers = declared.type_name.split()[0].lower(), [*declared.numbers, 0, 0]
    family = _BY_NAME.get(kind, kind)
    size = numbers[0] if family in ("decimal", "bit", "binary") else 0
    scale = numbers[0] if family in ("time", "datetime", "timestamp") else 0
    labels = _LABEL.findall(declared.text) if family in ("enum", "set") else ()
    return Column(
        name,
        family,
        nullable,
        family in INTEGERS and "unsigned" in declared.text,
        size,
        numbers[1] if family == "decimal" else scale,
        charset,
        tuple(map(unescaped, labels)),
        declared,
    )


class TableMap(NamedTuple):
    """A parsed TABLE_MAP event.

    `widths` has a size in bytes for each column: that of its length prefix, or of the number that
    stores an ENUM or SET. `labels` has the ENUM and SET labels by column index, not yet decoded
    from the column's character set. `compressed` has the indexes of MariaDB's COMPRESSED columns.

    `described` is false if the event was logged without `binlog_row_metadata=FULL`. The columns
    then have no names, and only their `storage` is reliable.
    """

    columns: list[Column]
    widths: list[int]
    key: tuple[str, ...]
    labels: dict[int, list[bytes]]
    described: bool
    compressed: set[int]


def mapped_name(body: bytes) -> tuple[Name, int]:
    """Return the table's name in a TABLE_MAP event, and the index of the byte after it."""
    middle = 10 + body[8]
    end = middle + 1 + body[middle]
    return Name(body[9 : middle - 1].decode(), body[middle + 1 : end].decode()), end + 1


def _stored(code: int, meta: bytes) -> tuple[Column, int]:
    if code not in _BY_CODE:
        raise ValueError(
            f"it has a column of the type {code}. If that is a time in the format of MySQL 5.5, "
            "give it today's format with ALTER TABLE"
        )
    column, width = Column("", _BY_CODE[code]), meta[0] if meta else 0
    if code == 254 and meta[0] in (247, 248):
        return Column("", _BY_CODE[meta[0]]), meta[1]
    if code == 254:
        size = meta[1] | ((meta[0] & 0x30) ^ 0x30) << 4
        return Column("", "binary", size=size), 1 + (size > 255)
    if code == 15:
        return column, 1 + (int.from_bytes(meta, "little") > 255)
    if code == 246:
        return column._replace(size=meta[0], scale=meta[1]), 0
    if code == 16:
        return column._replace(size=meta[1] * 8 + meta[0]), 0
    return (column._replace(scale=width), 0) if code in (17, 18, 19) else (column, width)


def _integers(data: bytes) -> list[int]:
    numbers, at = [], 0
    while at < len(data):
        number, at = packed_integer(data, at)
        numbers.append(number)
    return numbers


def _texts(data: bytes, at: int, count: int) -> tuple[list[bytes], int]:
    texts = []
    for _ in range(count):
        length, at = packed_integer(data, at)
        texts.append(data[at : at + length])
        at += length
    return texts, at


def _collations(fields: Mapping[int, bytes], default: int, places: Sequence[int]) -> dict[int, int]:
    """Return the collation of each column whose index is in `places`.

    A table map encodes collations in one of two ways. Either `fields[default]` has the usual
    collation, followed by the columns that differ from it, or `fields[default + 1]` has one
    collation for each column.
    """
    if default not in fields:
        return dict(zip(places, _integers(fields.get(default + 1, b"")), strict=True))
    usual, *pairs = _integers(fields[default])
    exceptions = {places[at]: number for at, number in zip(pairs[::2], pairs[1::2], strict=True)}
    return dict.fromkeys(places, usual) | exceptions


def parse_table_map(
    body: bytes, charsets: Mapping[int, str], *, mariadb: bool, version: tuple[int, ...]
) -> TableMap:
    """Parse the body of a TABLE_MAP event. Raises one of `MALFORMED`.

    `charsets` maps the id of each collation to its character set. `version` is that of the server
    that wrote the event.
    """
    count, at = packed_integer(body, mapped_name(body)[1])
    codes, (_, at) = body[at : at + count], packed_integer(body, at + count)
    columns, widths = [], []
    compressed = {n for n, code in enumerate(codes) if code in _COMPRESSED}
    for code in (_COMPRESSED.get(each, each) for each in codes):
        column, width = _stored(code, body[at : (at := at + _META_SIZES.get(code, 0))])
        columns.append(column)
        widths.append(width)
    nulls = int.from_bytes(body[at : (at := at + (count + 7) // 8)], "little")
    columns = [each._replace(nullable=bool(nulls >> n & 1)) for n, each in enumerate(columns)]
    fields = {}
    while at < len(body):
        kind, ((content,), at) = body[at], _texts(body, at + 1, 1)
        fields[kind] = content
    if 4 not in fields:
        return TableMap(columns, widths, (), {}, False, compressed)

    def places(*families: str) -> list[int]:
        return [n for n, each in enumerate(columns) if each.family in families]

    signs = "".join(f"{byte:08b}" for byte in fields.get(1, b""))
    numeric = places(*_SIGNED, *["year"] * (version >= _YEAR_HAS_SIGN))
    unsigned = {n for order, n in enumerate(numeric) if signs[order] == "1"}
    collations = _collations(fields, 2, places("text", "binary", "vector", *["geometry"] * mariadb))
    collations |= _collations(fields, 10, places("enum", "set"))
    shapes = dict(zip(places("geometry"), _integers(fields.get(7, b"")), strict=True))
    labels = {}
    for kind, family in ((5, "set"), (6, "enum")):
        at = 0
        for n in places(family):
            length, at = packed_integer(fields[kind], at)
            labels[n], at = _texts(fields[kind], at, length)
    for n, name in enumerate(_texts(fields[4], 0, count)[0]):
        each, charset = columns[n], charsets[collations[n]] if n in collations else None
        if each.family == "text" and charset == "binary":
            each = each._replace(family="bytes")
        elif each.family == "binary" and charset != "binary":
            each = each._replace(family="text", size=0)
        elif shapes.get(n) == 1:
            each = each._replace(family="point")
        is_unsigned = n in unsigned and each.family in INTEGERS
        columns[n] = each._replace(name=name.decode(), unsigned=is_unsigned, charset=charset)
    key = _integers(fields[8]) if 8 in fields else _integers(fields.get(9, b""))[::2]
    return TableMap(columns, widths, tuple(columns[n].name for n in key), labels, True, compressed)


def completed(columns: Sequence[Column], known: Sequence[Column]) -> list[Column]:
    """Add the catalog's details to a table map's columns, where the types still match.

    `known` has the catalog's columns. They are matched by name, or by position after a rename.
    """
    by_name, names = {each.name: each for each in known}, {each.name for each in columns}
    renamed = known if len(known) == len(columns) else ()
    by_name = {
        a.name: b for a, b in zip(columns, renamed, strict=False) if b.name not in names
    } | by_name
    result = []
    for column in columns:
        now = by_name.get(column.name, column)
        if column.family == "binary" and MARIADB_BINARY_TYPES.get(now.family) == column.size:
            result.append(column._replace(family=now.family, size=0, declared=now.declared))
        elif (now.family, *now[3:6]) == (column.family, *column[3:6]):
            result.append(column._replace(declared=now.declared))
        else:
            result.append(column)
    return result

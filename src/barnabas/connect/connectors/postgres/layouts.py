"""Detects schema changes that alter a table's rows without any event in the log. Pure.

Examples are a new column with a default, a renamed column or enum value, and a table that joins the
publication. After such a change the topic no longer matches the table, so the source sends the rows
again or warns.

A table's layout is a set of short fingerprints ("marks") of its name and columns. The layouts are
saved in the offset, so a change is also detected if it was made while the connector was stopped.
"""

import base64
import zlib
from collections.abc import Iterable, Mapping
from itertools import accumulate
from typing import Final, NamedTuple

from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.capture.selection import Selection
from barnabas.connect.connectors.postgres.pgoutput import Relation
from barnabas.connect.connectors.postgres.tables import Attribute, Place, TableInfo
from barnabas.connect.errors import ConnectError

_WIDTH: Final = 4
_SCALED: Final = (1083, 1114, 1184, 1186, 1266, 1700)
"""The oids of times, intervals and `numeric`. The low half of their modifier sets their scale."""


def _mark(*parts: object) -> str:
    return base64.b64encode(zlib.crc32(repr(parts).encode()).to_bytes(4)[1:]).decode()


def _scale_mark(column: Attribute) -> str:
    return _mark(column.number, "scale", column.modifier & 0xFFFF)


def _storage_marks(column: Attribute) -> set[str]:
    """Return two marks that both change if an ALTER rewrites a column's values, as USING does.

    VACUUM FULL changes only the files, and SET DEFAULT only the version.
    """
    return {_mark("files", column.files), _mark(column.number, "version", column.version)}


class Layout(NamedTuple):
    """The fingerprints of one published table.

    `highest` is the highest column number, so any column above it was added later. `marks` is empty
    if the table is published but not captured.
    """

    highest: int = 0
    marks: frozenset[str] = frozenset()
    names: frozenset[str] = frozenset()
    """Fingerprints of every name that the table's columns have ever had. Downstream copies of the
    table still have columns with these names. A hidden column's name is also there with its number.
    """

    def is_of(self, info: TableInfo) -> bool:
        """Whether this layout was recorded under the table's current name and row filter."""
        return _mark(info.full_name, info.row_filter) in self.marks


def dump_layouts(layouts: Mapping[int, Layout]) -> str:
    """Serialise the layouts, by table oid, for the offset's `tables` field."""
    return " ".join(
        f"{oid}:{highest}:{''.join(sorted(marks))}:{''.join(sorted(names))}"
        for oid, (highest, marks, names) in layouts.items()
    )


def load_layouts(text: str) -> dict[int, Layout]:
    """The reverse of `dump_layouts`. Raises `ValueError`."""
    layouts = {}
    for oid, highest, *parts in (each.split(":") for each in text.split()):
        sets = (frozenset(x[at : at + _WIDTH] for at in range(0, len(x), _WIDTH)) for x in parts)
        layouts[int(oid)] = Layout(int(highest), *sets)
    return layouts


def check_protected(info: TableInfo, before: Layout, protection: Protection) -> None:
    """Raise `ConnectError` if a table in the catalog may expose a protected column.

    Within one table the column numbers show what was renamed, and `silent_change` checks them.
    """
    name, columns = info.full_name, info.column_names
    protection.check_generated(name, info.sources)
    protection.check(name, columns, lambda: [each.lower() for each in columns if before.marks])
    # If a protected column had another name, the former names are no longer known to be harmless.
    older = (each.name for each in info.attributes if each.number <= before.highest)
    renamed = any(protection.protects(name, n) and _mark(n) not in before.names for n in older)
    protection.accept(name, columns, keep_former=not renamed)


def check_passing_names(
    relation: Relation,
    xid: int,
    info: TableInfo,
    dropped: list[Place],
    layout: Layout,
    protection: Protection,
) -> None:
    """Raise `ConnectError` if rows have a protected column under a name that was never in a layout.

    Migrations rename a column, write, and rename or drop it before the catalog is read again. The
    log has no column numbers, but it lists the columns in their order, so counting finds them.
    `xid` is the rows' transaction, and `dropped` has the columns dropped since it began.
    """
    table, columns = f"{relation.schema}.{relation.name}", relation.columns
    live = (Place(each.number, True) for each in info.attributes if each.published)
    places = sorted({each.number: each for each in (*live, *dropped)}.values())
    certain = list(accumulate((each.is_certain for each in places), initial=0))
    numbers = {
        column.name.lower(): [
            place.number
            for rank, place in enumerate(places[at : at + 1 + len(places) - len(columns)], at)
            if certain[rank] <= at and (place.fits is None or column.oid in place.fits)
        ]
        for at, column in enumerate(columns)
    }
    # If the rows fit without the last columns, those count as added by a later transaction.
    later = {each.number for each in places[len(columns) :] if each.is_certain}
    later -= {each.number for each in info.attributes if each.version == str(xid)}
    known = protection.known(table) | protection.known(info.full_name)
    for name, origin in ((name, origin) for name, origin in known.items() if origin):
        own = [each.number for each in places if _mark(each.number, name) in layout.names]
        if not own and dropped and places[-1].number == len(places):
            # The column was dropped before its number was recorded, but after these rows were
            # written. So it may be any of the dropped columns.
            own = [each.number for each in dropped if name not in numbers]
        renamed = set(own).difference([n for n in numbers.get(name, ()) if n in own][:1])
        for other in sorted(numbers.keys() - {name}):
            may_be = {*numbers[other]} - later or {*numbers[other]}
            # A known name probably still means its own column. Refuse it only if every number that
            # fits it belongs to the protected column.
            if may_be & renamed and (other not in known or may_be <= renamed):
                protection.refuse(table, other, origin)


def layouts_of(
    captured: Iterable[TableInfo],
    others: Iterable[int],
    selection: Selection,
    before: Mapping[int, Layout],
) -> dict[int, Layout]:
    """Compute the current layout of every published table, by oid.

    `others` has the oids of the published tables. Any of them that is not in `captured` gets an
    empty layout. `before` has the previous layouts, which supply the former column names.
    """
    layouts = dict.fromkeys(others, Layout())
    for info in captured:
        marks = {_mark(info.full_name, info.row_filter)}
        for each in (each for each in info.attributes if each.published):
            if selection.keeps(info.full_name, each.name):
                marks.add(_mark(each.number, each.name, each.oid))
                marks |= {_mark("files"), *_storage_marks(each)}
                if each.oid in _SCALED:
                    marks |= {_mark(each.number, "scale"), _scale_mark(each)}
                if each.labels:
                    marks |= {_mark(each.number, "enum"), _mark(each.number, "enum", *each.labels)}
        former = before.get(info.oid, Layout())
        for each in info.attributes:
            hidden, as_named = _mark(each.number, "hidden"), _mark(each.number, "hidden", each.name)
            if not selection.exposes(info.full_name, each.name):
                marks |= {hidden, as_named}
            elif not each.published and hidden in former.marks and as_named not in former.marks:
                marks.add(hidden)  # Keep the mark: it was renamed, and may be published again.
        names = former.names | {_mark(a.name) for a in info.attributes}
        covered = (a for a in info.attributes if not selection.exposes(info.full_name, a.name))
        names |= {_mark(a.number, a.name.lower()) for a in covered}
        highest = max((each.number for each in info.attributes), default=0)
        layouts[info.oid] = Layout(highest, frozenset(marks), names)
    return layouts


def silent_change(
    info: TableInfo, before: Layout | None, selection: Selection, *, all_tables: bool
) -> str | None:
    """Return why the rows in the topic no longer match the table, or None if they still do.

    `before` is the table's previous layout. Raises `ConnectError` if a masked or excluded column
    would be sent in clear under a new name.
    """
    # The table is new to the publication. FOR ALL TABLES has published it since its creation, so in
    # that case no row was missed.
    if before is None:
        return None if all_tables else "it has joined the publication"
    reason, moved = None, not before.is_of(info)
    if moved:
        reason = "it is captured under a new name or filter" if before.marks else "it is listed"
    for each in (each for each in info.attributes if each.published):
        was_hidden = _mark(each.number, "hidden") in before.marks
        renamed = moved or _mark(each.number, "hidden", each.name) not in before.marks
        if was_hidden and renamed and selection.exposes(info.full_name, each.name):
            raise ConnectError(
                f"the column {info.full_name}.{each.name} was truncated, masked or excluded under "
                "its former name or row filter; add its present name to that setting"
            )
        known = _mark(each.number, each.name, each.oid) in before.marks
        if reason is None and not known and selection.keeps(info.full_name, each.name):
            if each.number <= before.highest:
                reason = f"its column {each.name} was renamed, retyped or newly selected"
            elif each.filled:
                reason = f"its new column {each.name} has a default"
            elif _mark(each.name) in before.names:
                reason = f"its new column {each.name} has the name of a former one"
        had_scale = _mark(each.number, "scale") in before.marks
        if reason is None and had_scale and _scale_mark(each) not in before.marks:
            reason = f"its column {each.name} has another scale"
        is_rewritten = _mark("files") in before.marks and not _storage_marks(each) & before.marks
        if reason is None and is_rewritten and selection.keeps(info.full_name, each.name):
            reason = f"its column {each.name} was altered, and its rows were rewritten"
        if reason is None and _has_renamed_label(each, before):
            reason = f"an enum value of its column {each.name} was renamed"
    return reason


def _has_renamed_label(column: Attribute, before: Layout) -> bool:
    """Whether a value of the column's enum was renamed since the layout `before`.

    Labels are listed oldest first. If values were only added, the old list is a prefix of the new
    one.
    """
    starts = (column.labels[:end] for end in range(len(column.labels), 0, -1))
    return _mark(column.number, "enum") in before.marks and not any(
        _mark(column.number, "enum", *each) in before.marks for each in starts
    )

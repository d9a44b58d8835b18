"""Decides which changes to a table may share a statement, change places or be left out. Pure.

The rule is that the table must end up as if each change had its own statement, in order. So each
step needs a fact from the table's `Traits`. Without that fact, the step is not taken.

| step                              | needs                                                    |
|-----------------------------------|----------------------------------------------------------|
| share a statement, in order       | no `obstacle`                                            |
| share a DELETE, in any order      | `deletes_commute`                                        |
| reorder changes of different keys | `independent`                                            |
| leave out a superseded upsert     | `foldable`, and a value for each NOT NULL column         |
"""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from barnabas.connect.connectors.exact.tables import Change, Table
from barnabas.connect.connectors.sql.dialect import Traits

_SAME_LETTERS: Final = bytes.maketrans(b"jyvw", b"iiuu")
"""The collations of some languages, such as Latin and Lithuanian, equate these letters."""


def runs_of(changes: Sequence[Change], traits: Traits, table: Table) -> Iterator[list[Change]]:
    """Divide changes into runs that one statement can apply. All must have the same key columns.

    PostgreSQL refuses a statement that upserts a row twice, so there a repeated key starts a new
    run. If keys are equal only to the server, the writer splits the run when it is refused.
    On MariaDB and MySQL, a table with a history starts a new run at any key that may be a repeat.
    """
    if len(changes) == 1 or traits.obstacle:
        yield from ([each] for each in changes)
        return
    if traits.independent:
        changes = _deletes_first(changes, table, folds=traits.foldable)
    for (action, _), group in groupby(changes, lambda each: (each.action, each.columns)):
        upserts = action == "upsert" and traits.native_upsert
        if (
            action == "insert"
            or (action == "delete" and traits.deletes_commute)
            or (upserts and traits.repeats_keys)
        ):
            yield list(group)
        elif upserts:
            run: dict[object, Change] = {}
            for change in group:
                key = _folded(change) if traits.loose_keys else change.identity
                if run and (key in run or key is None or None in run):
                    yield list(run.values())
                    run = {}
                run[key] = change
            yield list(run.values())
        else:
            yield from ([each] for each in group)


def _folded(change: Change) -> object:
    """Return a form that keys share if a collation may equate them, or None if any key may match."""
    parts = list(change.key)
    for at, part in enumerate(parts):
        if isinstance(part, str):
            if not (part.isascii() and part.isprintable()):
                return None
            parts[at] = part.encode().lower().strip().translate(_SAME_LETTERS)
    return tuple(parts)


def _deletes_first(changes: Sequence[Change], table: Table, *, folds: bool) -> list[Change]:
    """Move deletes ahead of the upserts of other keys, so that both form long runs.

    With `folds`, an upsert is left out if a later change replaces or deletes its row. An earlier
    delete of that key is kept, because it resets the other columns.
    """
    result: list[Change] = []
    deletes: dict[object, Change] = {}
    upserts: dict[object, Change] = {}
    columns: tuple[str, ...] = ()
    for change in changes:
        action, key = change.action, change.identity
        fits = action == "delete" or (action == "upsert" and change.columns == columns)
        if not fits or (key in upserts and not (folds and _is_complete(upserts[key], table))):
            result += [*deletes.values(), *upserts.values()]
            deletes, upserts = {}, {}
        if action == "upsert":
            upserts[key], columns = change, change.columns
        elif action == "delete":
            deletes[key] = change
            upserts.pop(key, None)
        else:
            result.append(change)
    return [*result, *deletes.values(), *upserts.values()]


def _is_complete(change: Change, table: Table) -> bool:
    """Whether no NOT NULL constraint can refuse the row."""
    if None in change.values and not all(
        value is not None or table.by_name[name].nullable
        for name, value in zip(change.columns, change.values, strict=True)
    ):
        return False
    return table.mandatory.issubset(change.columns)

"""Estimates from its text what a trigger of MariaDB or MySQL touches. Pure.

The server runs a row's triggers before it takes the statement's next row, so any rows could share a
statement. But they then share a transaction too. That does harm if a trigger waits for another row
while the transaction holds many, or writes a table that a rollback does not restore. They also
share a time, so a history that has the time in its key and skips duplicates would lose rows.
"""

import re
from typing import Final

from barnabas.connect.connectors.sql.dialect import TableName

_NAME: Final = r"(?:[`\"]([^`\"]+)[`\"]|([\w$]+))"
_INSERT: Final = re.compile(rf"(?i)\bINSERT\b(?:\s+INTO\b)?\s*(?:(?:{_NAME}\.)?{_NAME})?")
_LOCKS: Final = re.compile(
    r"(?i)\b(UPDATE|DELETE|SELECT|CALL|IGNORE|HANDLER\s+FOR|REPLACE(?!\s*\())\b"
)
_TEXT_OR_COMMENT: Final = re.compile(r"(?s)'(?:[^'\\]|\\.)*'|(?:-- |#)[^\n]*|/\*(?!M?!).*?\*/")
_ROUTINE: Final = re.compile(
    r"(?i)(?<![\w`.$])"
    r"(?!(?:now|(?:current|utc|unix)_timestamp|uuid|if|ifnull|coalesce|lower|upper|trim|concat)\()"
    r"([\w`\".$]+)\s*\("
)


def stays_in_row(body: str | None) -> bool:
    """Whether a trigger is sure to use only its own row, as one for `updated_at` does."""
    return bool(body and not any(each.search(body) for each in (_LOCKS, _INSERT, _ROUTINE)))


def called_names(body: str | None) -> set[str]:
    """Return the names in a trigger that may be stored functions. Most are built in, or keywords."""
    return set(_ROUTINE.findall(_INSERT.sub(" ", _TEXT_OR_COMMENT.sub(" ", body or ""))))


def appended_tables(timing: str, body: str | None) -> list[TableName] | None:
    """Return the tables that a trigger inserts into, or None if it seems to lock or skip rows.

    The server may hide the body. Then only an AFTER trigger is known to use other rows, because it
    can't change its own.
    """
    code = _TEXT_OR_COMMENT.sub(" ", body or "")
    if _LOCKS.search(code) or (not body and timing == "AFTER"):
        return None
    return [TableName(a or b or None, c or d) for a, b, c, d in _INSERT.findall(code)]

"""Reads the output of SHOW GRANTS. Pure. What is not understood grants nothing."""

import re
from collections.abc import Iterable
from typing import Final

_NAME: Final = r"""(\*|`(?:[^`]|``)*`|"(?:[^"]|"")*")"""
_LINE: Final = re.compile(rf"(GRANT|REVOKE) (.*?) ON {_NAME}\.{_NAME} (?:TO|FROM) ", re.DOTALL)


def _unquoted(name: str) -> str:
    return name[1:-1].replace(name[0] * 2, name[0])


def _matches(pattern: str, schema: str) -> bool:
    """Whether a grant on a whole database covers `schema`. Its name has the wildcards of LIKE."""
    parts = re.findall(r"\\.|.", pattern, re.DOTALL)
    text = "".join({"%": ".*", "_": "."}.get(each) or re.escape(each[-1]) for each in parts)
    return bool(re.fullmatch(text, schema, re.DOTALL))


def grants_trigger(lines: Iterable[str], schema: str, table: str) -> bool:
    """Whether these lines are sure to give the TRIGGER privilege on a table."""
    everywhere, revoked, on_database = False, False, list[bool]()
    for found in filter(None, map(_LINE.match, lines)):
        verb, rights, database, name = found.groups()
        listed = not {"TRIGGER", "ALL PRIVILEGES"}.isdisjoint(re.split(", ?", rights))
        if database == "*":
            everywhere |= listed
        elif name != "*":
            if listed and (_unquoted(database), _unquoted(name)) == (schema, table):
                return True
        elif _matches(_unquoted(database), schema):
            revoked |= listed and verb == "REVOKE"
            on_database += [listed] if verb == "GRANT" else []
    # The server uses only one of the patterns that match a database.
    return (everywhere and not revoked) or (bool(on_database) and all(on_database))

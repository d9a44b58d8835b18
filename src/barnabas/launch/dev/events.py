"""Reads the JSON log of the node and of the Connect worker.

`dev` acts on an entry's `event` and its fields, and never on its message. Messages are for people:
they get reworded, and they quote names and records that anyone may have chosen.
"""

import json
from contextlib import suppress
from datetime import datetime
from typing import Any, Final, NamedTuple

from barnabas.operations.escaping import printable

JSON_LOG: Final = "--log-format=json"


class Entry(NamedTuple):
    """One line of a log. `event` is None for most, and `lines` show it to a person."""

    event: str | None
    fields: dict[str, Any]
    lines: list[str]


def read_entry(line: str) -> Entry:
    """Parse a line. One that is no entry, such as a part of a traceback, stays as it is."""
    with suppress(ValueError, TypeError, KeyError, RecursionError):
        fields = {**json.loads(line)}
        if (event := fields.get("event")) == "started" and "logger" not in fields:
            return Entry(event, fields, [])
        return Entry(event, fields, _for_people(**fields))
    return Entry(None, {}, [line])


def _for_people(
    time: str, level: str, logger: str, message: str, exception: str = "", **others: object
) -> list[str]:
    clock = datetime.fromisoformat(time).astimezone().strftime("%H:%M:%S.%f")[:-3]
    extra = "" if "event" in others else "".join(f" {k}={v}" for k, v in others.items())
    text = f"{clock} {level:7} {str(logger).removeprefix('barnabas.')}: {message}{extra}"
    first, *rest = map(printable, f"{text}\n{exception}".rstrip().split("\n"))
    return [first, *(f"    {each}" for each in rest)]

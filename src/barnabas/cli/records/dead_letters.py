"""Parses the filters of `barnabas dlq`, and converts dead letters for JSON output."""

import re
from typing import Any

from barnabas.cli.records.formats import as_text
from barnabas.client.processing.dead_letter_topic import FIELDS, DeadLetter, Filter
from barnabas.operations.exits import Exit, Failure

_FILTER = re.compile(r"([A-Za-z_]+(?:\.[^=!~]+)?)(=|!=|~)(.*)", re.DOTALL)


def letter_json(letter: DeadLetter) -> dict[str, Any]:
    """Return a dead letter's position, record and failure reason as JSON-compatible data."""
    record, reason = letter.record, letter.reason
    return {
        "partition": letter.partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": as_text(record.key),
        "value": as_text(record.value),
        "headers": [[name, as_text(value)] for name, value in record.headers],
        "reason": reason._asdict(),
    }


def parse_filter(text: str) -> Filter:
    """Parse a --filter: `FIELD=TEXT`, `FIELD!=TEXT` or `FIELD~REGEX`. Raises `Failure`."""
    parts = _FILTER.fullmatch(text)
    name = parts[1] if parts else ""
    if parts is None or not (name in (*FIELDS, "key", "value") or name.startswith("header.")):
        raise Failure(
            f"--filter {text!r} is none of FIELD=TEXT, FIELD!=TEXT, FIELD~REGEX.",
            Exit.USAGE,
            f"FIELD is {', '.join(FIELDS)}, key, value or header.NAME.",
        )
    operator, wanted = parts[2], parts[3]
    if operator == "~":
        try:
            pattern = re.compile(wanted)
        except re.error as error:
            raise Failure(f"--filter {text!r}: {error}.", Exit.USAGE) from None
        return lambda letter: pattern.search(letter.field(name) or "") is not None
    if operator == "=":
        return lambda letter: letter.field(name) == wanted
    return lambda letter: letter.field(name) != wanted

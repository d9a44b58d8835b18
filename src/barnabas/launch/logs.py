"""Formats log records as one line each, either for people or as JSON for programs.

Pass structured fields in `extra`, as in `log.warning("directory offline", extra={"path":
...})`. They appear as `path=...` after the text, or as members of the JSON object. A record with the
field `event` is meant for programs too. Its text says all that its fields do, so only JSON has them.
"""

import logging
import sys
from datetime import UTC, datetime
from typing import TextIO

from barnabas.operations.escaping import printable, printable_json

_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
_COLOURS = {"DEBUG": "2", "INFO": "32", "WARNING": "33", "ERROR": "31", "CRITICAL": "1;31"}


def _extra(record: logging.LogRecord) -> dict[str, object]:
    return {key: value for key, value in vars(record).items() if key not in _STANDARD}


class HumanFormatter(logging.Formatter):
    """Formats a log record for people: `12:34:56.789 INFO  server: text key=value`."""

    def __init__(self, *, colour: bool) -> None:
        super().__init__()
        self._colour = colour

    def format(self, record: logging.LogRecord) -> str:
        """Format the record as one line, followed by its traceback if it has one."""
        clock = datetime.fromtimestamp(record.created).strftime("%H:%M:%S")
        level = record.levelname.ljust(7)
        if self._colour:
            level = f"\x1b[{_COLOURS.get(record.levelname, '0')}m{level}\x1b[0m"
        name = record.name.removeprefix("barnabas.")
        fields = {} if hasattr(record, "event") else _extra(record)
        extra = "".join(f" {key}={value}" for key, value in fields.items())
        text = printable(record.getMessage() + extra)
        line = f"{clock}.{int(record.msecs):03d} {level} {name}: {text}"
        if record.exc_info:
            trace = self.formatException(record.exc_info)
            line += "".join(f"\n    {printable(part)}" for part in trace.split("\n"))
        return line


class JsonFormatter(logging.Formatter):
    """Formats a log record as a JSON object.

    Its members are time (UTC, ISO 8601), level, logger, message, and the fields of `extra`.
    """

    def format(self, record: logging.LogRecord) -> str:
        """Format the record as one line of JSON."""
        import json  # only JSON logs need it

        moment = datetime.fromtimestamp(record.created, UTC)
        event: dict[str, object] = {
            "time": moment.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "level": record.levelname,
            "logger": record.name,
            "message": record.getMessage(),
        }
        event |= _extra(record)
        if record.exc_info:
            event["exception"] = self.formatException(record.exc_info)
        return printable_json(json.dumps(event, ensure_ascii=False, default=str))


def set_up(
    form: str, level: str, stream: TextIO | None = None, fields: dict[str, object] | None = None
) -> None:
    """Send log records of `level` and above to `stream` (default stderr).

    `form` is "human" or "json". `fields` are added to every record.
    """

    def add_fields(record: logging.LogRecord) -> bool:
        vars(record).update(fields or {})
        return True

    out = sys.stderr if stream is None else stream
    handler = logging.StreamHandler(out)
    handler.addFilter(add_fields)
    human = HumanFormatter(colour=out.isatty())
    handler.setFormatter(JsonFormatter() if form == "json" else human)
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    # Log Python's warnings too, such as those from the event loop, so that they have the same
    # format.
    logging.captureWarnings(True)

"""Parses syslog messages (RFC 3164 and 5424) and their framing on TCP (RFC 6587). Does no I/O."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Any, Final

from barnabas.connect.schema import Schema

FACILITIES: Final = (
    *("kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron"),
    *("authpriv", "ftp", "ntp", "audit", "alert", "clock"),
    *(f"local{number}" for number in range(8)),
)
SEVERITIES: Final = ("emerg", "alert", "crit", "err", "warning", "notice", "info", "debug")
_TEXT: Final = Schema.STRING.as_optional()
SCHEMA: Final = Schema.struct(
    {
        "format": Schema.STRING,
        "facility": _TEXT,
        "severity": _TEXT,
        "timestamp": Schema.TIMESTAMP.as_optional(),
        "hostname": _TEXT,
        "app_name": _TEXT,
        "proc_id": _TEXT,
        "msg_id": _TEXT,
        "structured_data": Schema.map(
            Schema.STRING, Schema.map(Schema.STRING, Schema.STRING), optional=True
        ),
        "message": Schema.STRING,
        "remote_address": Schema.STRING,
        "truncated": Schema.BOOLEAN,
    },
    name="barnabas.connect.Syslog",
)
_MONTHS: Final = (
    "Jan",
    "Feb",
    "Mar",
    "Apr",
    "May",
    "Jun",
    "Jul",
    "Aug",
    "Sep",
    "Oct",
    "Nov",
    "Dec",
)
_PRIORITY: Final = re.compile(r"<(\d{1,3})>", re.ASCII)
_HEADER_5424: Final = re.compile(r"1 (\S+) (\S+) (\S+) (\S+) (\S+) ")
_NAME: Final = r'[^ =\]"]++'
_PARAMETER: Final = re.compile(rf' ({_NAME})="((?:[^"\\]++|\\.)*+)"', re.DOTALL)
_ELEMENT: Final = re.compile(rf"\[({_NAME})((?:{_PARAMETER.pattern})*+)\]", re.DOTALL)
_ESCAPE: Final = re.compile(r'\\(["\\\]])')
_TIME_3164: Final = re.compile(
    rf"({'|'.join(_MONTHS)}) +(\d\d?) (?:(\d{{4}}) )?(\d\d):(\d\d):(\d\d)(\.\d{{1,6}})?:? "
    r"|(\d{4}-\d\d-\d\dT\S{8,26}) ",
    re.ASCII,
)
_ZONE_HOURS: Final = {
    "UTC": 0,
    "GMT": 0,
    "WET": 0,
    "WEST": 1,
    "CET": 1,
    "CEST": 2,
    "EET": 2,
    "EEST": 3,
    "MSK": 3,
    "EST": -5,
    "EDT": -4,
    "MST": -7,
    "MDT": -6,
    "PST": -8,
    "PDT": -7,
    "JST": 9,
    "KST": 9,
    "SGT": 8,
    "HKT": 8,
    "AEST": 10,
    "AEDT": 11,
    "NZST": 12,
    "NZDT": 13,
    **dict.fromkeys(("CST", "CDT", "IST", "BST", "AST")),
}
"""The UTC offset in hours of each time zone abbreviation.

An abbreviation that several zones share has None, and gets the configured zone.
"""
_AFTER_TIME: Final = re.compile(
    rf"(?:((?:19|20)\d\d)|({'|'.join(_ZONE_HOURS)})|(?:UTC|GMT)?([+-]\d\d):?([0-5]\d)):? ", re.ASCII
)
"""Matches a year or a time zone after the time. Some devices put one before the host name."""
_NANOSECONDS: Final = re.compile(r"[.,]\d{6}0*[1-9]", re.ASCII)
_HOST: Final = re.compile(r"([\w.:-]{0,254}[\w.-]) ")
_TAG: Final = re.compile(r"([^\s:\[]{1,64})(?:\[([^\]\s]{1,128})\]:?|:)(?: |$)")
"""Matches `app:` or `app[pid]:`. The colon after `[pid]` is optional.

rsyslog leaves that colon out when it forwards a message that it received as RFC 5424.
"""
_COUNT: Final = re.compile(rb"([1-9]\d{0,8}) (?=<)")
_END: Final = re.compile(rb"[\n\0]")


def parse(data: bytes, now: datetime, zone: tzinfo) -> dict[str, Any]:
    """Parse a message into the fields of `SCHEMA`.

    A message that can't be parsed is kept complete in `message`, with the format "unknown".
    """
    text = data.rstrip(b"\r\n\0").decode(errors="backslashreplace")
    fields: dict[str, Any] = dict.fromkeys(SCHEMA.by_name) | {"format": "unknown", "message": text}
    priority = _PRIORITY.match(text)
    if priority is None or int(priority[1]) >= 8 * len(FACILITIES):
        return fields
    facility, severity = divmod(int(priority[1]), 8)
    rest = text[priority.end() :]
    fields |= {"facility": FACILITIES[facility], "severity": SEVERITIES[severity]}
    with suppress(ValueError, OverflowError):
        header = _HEADER_5424.match(rest)
        fields |= _rfc5424(header, zone) if header else _rfc3164(rest, now, zone)
    return fields


def _iso_time(text: str, zone: tzinfo) -> datetime:
    at = datetime.fromisoformat(text)
    return (at if at.tzinfo else at.replace(tzinfo=zone)).astimezone(UTC)


def _with_exact_time(
    elements: dict[str, dict[str, str]], text: str | None
) -> dict[str, dict[str, str]] | None:
    """Return the structured data, adding the time's text if it is too precise for `timestamp`.

    The text does not get a separate field, because that would change the schema, and so the tables
    of sinks.
    """
    if text and _NANOSECONDS.search(text):
        _add(elements.setdefault("__barnabas", {}), "timestamp", text)
    return elements or None


def _add(parameters: dict[str, str], name: str, value: str) -> None:
    parameters[name] = f"{parameters[name]},{value}" if name in parameters else value


def _rfc5424(header: re.Match[str], zone: tzinfo) -> dict[str, Any]:
    at, host, app, process, kind = (None if part == "-" else part for part in header.groups())
    text, position = header.string, header.end()
    elements: dict[str, dict[str, str]] = {}
    while element := _ELEMENT.match(text, position):
        parameters = elements.setdefault(element[1], {})
        for name, escaped in _PARAMETER.findall(element[2]):
            _add(parameters, name, _ESCAPE.sub(r"\1", escaped))
        position = element.end()
    if not elements and text.startswith("-", position):
        position += 1
    if position == header.end() or text[position : position + 1] not in ("", " "):
        raise ValueError("bad structured data")
    return {
        "format": "rfc5424",
        "timestamp": at and _iso_time(at, zone),
        "hostname": host,
        "app_name": app,
        "proc_id": process,
        "msg_id": kind,
        "structured_data": _with_exact_time(elements, at),
        "message": text[position + 1 :].removeprefix("\ufeff"),
    }


def _rfc3164(text: str, now: datetime, zone: tzinfo) -> dict[str, Any]:
    fields: dict[str, Any] = {"format": "rfc3164"}
    if stamp := _TIME_3164.match(text):
        text = text[stamp.end() :]
        year = stamp[3]
        for _ in range(0 if stamp[8] else 2):
            if extra := _AFTER_TIME.match(text):
                year, zone, text = extra[1] or year, _zone(extra) or zone, text[extra.end() :]
        fields["timestamp"] = (
            _iso_time(stamp[8], zone) if stamp[8] else _nearest(stamp, year, now, zone)
        )
        fields["structured_data"] = _with_exact_time({}, stamp[8])
        if host := _HOST.match(text):
            fields["hostname"], text = host[1], text[host.end() :]
    if tag := _TAG.match(text):
        fields["app_name"], fields["proc_id"], text = tag[1], tag[2], text[tag.end() :]
    return fields | {"message": text}


def _zone(extra: re.Match[str]) -> tzinfo | None:
    if extra[3]:
        minutes = int(extra[3][0] + extra[4])
        return timezone(timedelta(hours=int(extra[3]), minutes=minutes))
    hours = _ZONE_HOURS.get(extra[2])
    return None if hours is None else timezone(timedelta(hours=hours))


def _nearest(stamp: re.Match[str], given: str | None, now: datetime, zone: tzinfo) -> datetime:
    """Convert an RFC 3164 time to UTC. Without a year, use the one that puts it closest to `now`."""
    month, (day, hour, minute, second) = stamp[1], map(int, stamp.group(2, 4, 5, 6))
    micros = int((stamp[7] or ".")[1:].ljust(6, "0"))
    times = []
    for year in [int(given)] if given else range(now.year - 1, now.year + 2):
        with suppress(ValueError):
            at = datetime(year, _MONTHS.index(month) + 1, day, hour, minute, second, micros, zone)
            times.append(at.astimezone(UTC))
    return min(times, key=lambda each: abs(each - now))


class Framer:
    """Splits a TCP stream into messages, which have a length prefix or end with LF or NUL."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._pending = b""
        self._skip = 0
        """The bytes of a truncated message still to discard. -1 means up to its line end."""

    def feed(self, data: bytes) -> list[tuple[bytes, bool]]:
        """Return the messages that `data` completes, each with whether it was truncated.

        Empty `data` signals the end of the stream.
        """
        final, data, at, limit = not data, self._pending + data, 0, self._limit
        messages = []
        while at < len(data):
            if self._skip > 0:
                skipped = min(self._skip, len(data) - at)
                at, self._skip = at + skipped, self._skip - skipped
            elif not self._skip and (counted := _COUNT.match(data, at)):
                size, start = int(counted[1]), counted.end()
                message = data[start : start + min(size, limit)]
                if len(message) < min(size, limit) and not final:
                    break
                messages.append((message, len(message) < size))
                at, self._skip = start + len(message), size - len(message)
            else:
                found = _END.search(data, at)
                end = found.start() if found else len(data)
                if not (found or final or self._skip or end - at > limit):
                    break
                if not self._skip and data[at:end].strip():
                    messages.append((data[at : min(end, at + limit)], end - at > limit))
                at, self._skip = end + 1, 0 if found else -1
        self._pending = data[at:]
        return messages

"""Parses log lines, masks secrets, counts errors and raises alerts: `python app.py HOST:PORT`."""

import re
import sys
from datetime import UTC, datetime, timedelta
from pathlib import PurePath
from typing import Any

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder, TimeWindows, Topology

ALERT_AT = 5
"""Errors of one service in one minute."""
# Replayed files are far apart in time. For live logs, use a grace of minutes and drop KEEP.
GRACE = timedelta(days=36500)
KEEP = {"retention.ms": "-1"}

TIME = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d([.,]\d+)?(Z|[+-]\d\d:?\d\d)?")
LEVEL = re.compile(r"\b(debug|info|warn|error|fatal)(?:ing)?\b", re.IGNORECASE)
TRACE = re.compile(r"\b[0-9a-f]{32}\b")
SECRETS = re.compile(
    r"(?<![\w.+-])[\w.+-]+@[\w-]+\.[\w.-]+"  # e-mail addresses
    r"|\b\d{4}([ -]?)\d{4}\1\d{4}\1\d{4}\b"  # card numbers
    r"|(?<=Bearer )\S+|(?<=password=)\S+|(?<=token=)\S+"
)


def time_in(line: str) -> datetime | None:
    """The first ISO 8601 time of a line; UTC unless it says otherwise."""
    try:
        moment = datetime.fromisoformat(found[0] if (found := TIME.search(line)) else "")
    except ValueError:
        return None
    return moment.replace(tzinfo=moment.tzinfo or UTC).astimezone(UTC)


def parse(service: str, line: str) -> tuple[str, dict[str, Any]]:
    """The service, and the line's fields without its secrets."""
    level, trace = LEVEL.search(line), TRACE.search(line)
    return service, {
        "service": service,
        "level": level[1].upper() if level else "INFO",
        "trace": trace[0] if trace else "",
        "message": SECRETS.sub("***", line),
    }


def from_opentelemetry(_key: str | None, log: dict[str, Any]) -> tuple[str, dict[str, Any]]:
    """As `parse`, but a log's own severity and trace id count more than its text."""
    service, entry = parse(log["service"] or "unknown", str(log["body"]))
    level = (log["severity"] or entry["level"]).rstrip("234")
    return service, entry | {"level": level, "trace": log["trace_id"] or entry["trace"]}


def _logged_at(line: str, received_ms: int) -> int:
    moment = time_in(line)
    return max(0, int(moment.timestamp() * 1000)) if moment else received_ms


def _count_row(window: Any, errors: int | None) -> tuple[str, Any]:
    minute = f"{window.start:%Y-%m-%d %H:%M}"
    return f"{window.key} {minute}", {"service": window.key, "minute": minute, "errors": errors}


def topology() -> Topology:
    """log-lines, syslog, app-logs → logs, error-counts, alerts."""
    builder = StreamsBuilder()
    files = builder.stream(
        "log-lines",
        key=String(),
        value=String(),
        timestamp_extractor=lambda _path, line, received: _logged_at(line, received),
    ).map(lambda path, line: parse(PurePath(path).stem, line), value=Json())
    syslog = builder.stream(
        "syslog",
        key=String(),
        value=Json(),
        timestamp_extractor=lambda _host, entry, received: _logged_at(entry["message"], received),
    ).map(lambda host, entry: parse(entry["app_name"] or host, entry["message"]))
    applications = builder.stream(
        "app-logs",
        key=String(),
        value=Json(),
        timestamp_extractor=lambda _key, log, received: _logged_at(log["time"], received),
    ).map(from_opentelemetry)
    logs = files.merge(syslog).merge(applications)
    logs.to("logs", key=String(), value=Json())
    counts = (
        logs.filter(lambda _service, entry: entry["level"] in ("ERROR", "FATAL"))
        .group_by_key(key=String(), value=Json(), name="errors")
        .windowed_by(TimeWindows(timedelta(minutes=1), grace=GRACE))
        .count(store="errors", topic_config=KEEP)
        .to_stream()
        .map(_count_row, key=String(), value=Json())
    )
    counts.to("error-counts")
    counts.filter(lambda _key, row: row["errors"] >= ALERT_AT).to("alerts")
    return builder.build()


if __name__ == "__main__":
    KafkaStreams(
        topology(),
        application_id="log-aggregation",
        bootstrap_servers=sys.argv[1],
        state_dir="state",
        http_listener=sys.argv[2] if sys.argv[2:] else None,  # a port for the console's --streams
    ).run()

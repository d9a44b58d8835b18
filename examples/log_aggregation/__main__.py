"""Collects files, syslog and OpenTelemetry's logs, counts errors, archives, and kills the worker."""

import json
import os
import re
import socket
from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pyarrow.parquet as pq
from opentelemetry.exporter.otlp.proto.http.log_exporter import OTLPLogExporter
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource

from examples.demo import (
    Demo,
    Failure,
    is_listening,
    parser,
    run,
    running,
    step,
)
from examples.inputs import read_text
from examples.log_aggregation.app import ALERT_AT, parse, time_in

INPUT_HELP = "a log file, a folder of *.log files, or JSON lines with time, pod and log"
NOT_IN_FILES = 200
"""So many of the last lines arrive by syslog and by OpenTelemetry, in turns."""
Line = tuple[str, str]


def read_lines(path: Path) -> list[Line]:
    """Service and text of each line. The text begins with its time, as in a container's log."""
    text = read_text(path)
    with suppress(ValueError, RecursionError):
        if text.lstrip().startswith("["):  # one JSON array instead of JSON lines
            text = "\n".join(map(json.dumps, json.loads(text)))
    lines = {number: line for number, line in enumerate(text.split("\n"), 1) if line.strip()}
    entries = {number: _container_entry(line) for number, line in lines.items()}
    is_container_log = any(entries.values())
    moment = datetime.fromtimestamp(path.stat().st_mtime, UTC)
    found = []
    for number, line in lines.items():
        if is_container_log and not entries[number]:
            raise Failure(f"{path}, line {number}: not JSON with pod, log and an ISO 8601 time")
        service, message = entries[number] or (path.name.partition(".")[0], line)
        message = " ".join(message.encode(errors="replace").decode().split())[:10_000]
        if not (logged := time_in(message)):
            message = f"{moment.isoformat()} {message}"
        moment = logged or moment
        found.append((re.sub(r"[^\w-]", "_", service, flags=re.ASCII)[:48] or "_", message))
    return found


def _container_entry(line: str) -> Line | None:
    with suppress(ValueError, TypeError, KeyError, AttributeError, RecursionError):
        entry = json.loads(line)
        if time_in(entry["time"]):
            return entry["pod"].rsplit("-", 2)[0], f"{entry['time']} {entry['log']}"
    return None


def sources(given: Path | None, demo: Demo) -> list[Path]:
    """The files to replay: by default the node's own log and the system's."""
    if given is None:
        system = Path("/var/log").rglob("*.log")
        return [demo.node.log, *(path for path in system if os.access(path, os.R_OK))]
    return sorted(given.rglob("*.log")) if given.is_dir() else [given]


def append(folder: Path, lines: list[Line]) -> None:
    """Write lines as their services would."""
    for service in {service for service, _ in lines}:
        with (folder / f"{service}.log").open("a", encoding="utf-8") as file:
            file.writelines(f"{text}\n" for name, text in lines if name == service)


def send_syslog(port: int, lines: list[Line]) -> None:
    """RFC 5424 over TCP."""
    with socket.create_connection(("127.0.0.1", port)) as connection:
        for service, text in lines:
            connection.sendall(f"<14>1 - demo {service} - - - {text}\n".encode())


def send_opentelemetry(gateway: str, lines: list[Line]) -> None:
    """Log as an application does, with OpenTelemetry's SDK."""
    for service in {service for service, _ in lines}:
        provider = LoggerProvider(Resource({"service.name": service}))
        exporter = OTLPLogExporter(f"{gateway}/v1/logs")
        provider.add_log_record_processor(BatchLogRecordProcessor(exporter))
        for text in (text for name, text in lines if name == service):
            moment = time_in(text)
            moment_ns = max(1, int(moment.timestamp())) * 10**9 if moment else None
            provider.get_logger("demo").emit(body=text, timestamp=moment_ns)
        provider.shutdown()


def error_counts(lines: list[Line], entries: list[dict[str, Any]]) -> dict[str, Any]:
    """What the application must count, by a plain loop."""
    errors = Counter(
        (service, f"{time_in(text):%Y-%m-%d %H:%M}")
        for (service, text), entry in zip(lines, entries, strict=True)
        if entry["level"] in ("ERROR", "FATAL")
    )
    return {
        f"{service} {minute}": {"service": service, "minute": minute, "errors": count}
        for (service, minute), count in errors.items()
    }


def archived(folder: Path) -> Counter[str]:
    """How often each message is in the Parquet files."""
    files = folder.rglob("*.parquet")
    return Counter(text for file in files for text in pq.read_table(file)["message"].to_pylist())


def indexed(url: str, stream: str) -> int:
    """How many documents a search finds in the data stream."""
    with suppress(OSError), urlopen(f"{url}/{stream}/_count", timeout=30) as response:
        return int(json.load(response)["count"])
    return 0


def connector_configs(port: int, url: str | None, dataset: str) -> str:
    """The connectors, with this run's addresses."""
    text = Path(__file__).with_name("connectors.yaml").read_text().replace("5514", str(port))
    if url is None:
        return text
    search = Path(__file__).with_name("search.yaml").read_text()
    search = search.replace("http://localhost:9200", url).replace("services", dataset)
    return f"{text}---\n{search}"


def main() -> None:
    """Run the demo."""
    arguments = parser(__doc__, INPUT_HELP)
    arguments.add_argument("--opensearch", metavar="URL", help="also index the logs there")
    options = arguments.parse_args()
    url = options.opensearch and options.opensearch.rstrip("/")
    dataset = f"demo-{datetime.now(UTC):%Y%m%d%H%M%S}"
    with running(stay=options.stay, connect=True) as demo:
        lines = [line for path in sources(options.input, demo) for line in read_lines(path)]
        if not (lines := lines[: options.limit]):
            raise Failure(f"{options.input} has no log lines")
        by_size = {"retention.bytes": str(1 << 30), "segment.bytes": str(1 << 26)}
        demo.create("log-lines", "syslog", "app-logs", "logs", configs=by_size)
        demo.create("error-counts", "alerts", configs={"cleanup.policy": "compact"})
        services, port = demo.folder / "services", demo.syslog_port
        services.mkdir()
        (demo.folder / "connectors.yaml").write_text(connector_configs(port, url, dataset))
        worker = demo.start(
            *("connect", "barnabas", "connect", "run", "connectors.yaml"),
            *("--set", f"listeners=http://127.0.0.1:{demo.connect_port}"),
            *("-b", demo.address, "--set", "exactly.once.source.support=enabled"),
            *("--set", "offset.storage.topic=connect-offsets"),
            *("--set", "offset.flush.interval.ms=500"),
            *("--set", "consumer.session.timeout.ms=6000"),
        )
        print(f"The connectors: {demo.console}/#/connectors")
        gateway = demo.start_gateway("--logs-topic", "app-logs")
        print(f"For your own logs: OTEL_EXPORTER_OTLP_ENDPOINT={gateway}")
        demo.start_streams("examples.log_aggregation.app")
        logs, counts, alerts = map(demo.reader, ("logs", "error-counts", "alerts"))

        step(f"Collecting {len(lines):,} lines of {len({name for name, _ in lines})} services")
        half = len(lines) // 2
        last = max(half, len(lines) - NOT_IN_FILES)
        append(services, lines[:half])
        demo.wait("lines", lambda: len(logs.poll().records), half)
        append(services, lines[half:last])
        worker.crash()
        demo.wait("the syslog port", lambda: is_listening(port))
        send_syslog(port, lines[last::2])
        send_opentelemetry(gateway, lines[last + 1 :: 2])

        entries = [parse(service, text)[1] for service, text in lines]
        masked = Counter(entry["message"] for entry in entries)
        errors = error_counts(lines, entries)
        alarming = {key: row for key, row in errors.items() if row["errors"] >= ALERT_AT}
        demo.expect("messages", lambda: Counter(e["message"] for e in logs.poll().records), masked)
        demo.expect("error counts", lambda: counts.poll().latest, errors)
        demo.expect("alerts", lambda: alerts.poll().latest, alarming)
        demo.expect("archived messages", lambda: archived(demo.folder / "archive"), masked)
        if url:
            stream = f"logs-{dataset}-logs"
            demo.expect("documents", lambda: {stream: indexed(url, stream)}, {stream: len(lines)})
            print(f"    search them at {url}/{stream}/_search?q=level:ERROR")
        print(f"    secrets masked in {sum(text not in masked for _, text in lines):,} lines")
        search = "select service, level, message[:100] as message from logs where {} limit 5"
        demo.show("Search by text", search.format("message ilike '%error%'"))
        if trace := next((entry["trace"] for entry in logs.records if entry["trace"]), None):
            demo.show("Search by trace id", search.format(f"trace = '{trace}'"))


if __name__ == "__main__":
    run(main)

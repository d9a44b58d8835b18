"""The gateway beside an endpoint of FastAPI and confluent-kafka, and with a thousand browsers."""

import asyncio
import contextlib
import gzip
import json
import os
import random
import re
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from statistics import quantiles
from typing import NamedTuple

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from barnabas import Producer
from barnabas.admin import NewTopic
from barnabas.host.system.descriptors import raise_descriptor_limit
from benchmarks.frames import Topic
from benchmarks.harness.processes import cpu_seconds, per_cpu_second, resident_mb
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts.clients import peer_version
from benchmarks.parts.live_clients import ends
from benchmarks.targets import Target, make_node, running
from tests.interop import outside
from tests.interop.kafka import ToolError
from tests.support.ports import free_port
from tests.support.waiting import eventually

PARTITIONS = 12
BROWSERS = 1_000
RATE = 10
_SENT = re.compile(rb'"sent": ?([\d.]+)')


class Server(NamedTuple):
    """A process that serves HTTP."""

    port: int
    pid: int


class Load(NamedTuple):
    """One request that is sent again and again, with this many records."""

    request: bytes
    records: int
    connections: int


@contextlib.contextmanager
def serving(*arguments: str, **variables: str) -> Iterator[Server]:
    """Run a Python module that takes --host and --port."""
    port = free_port()
    command = [sys.executable, "-m", *arguments, "--host=127.0.0.1", f"--port={port}"]
    with subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.DEVNULL) as child:
        try:
            eventually(
                lambda: socket.create_connection(("127.0.0.1", port)), ignoring=OSError
            ).close()
            yield Server(port, child.pid)
        finally:
            child.kill()


def _post(path: str, kind: str, body: bytes, more: str = "") -> bytes:
    headers = f"Host: localhost\r\nContent-Type: {kind}\r\nContent-Length: {len(body)}\r\n{more}"
    return f"POST {path} HTTP/1.1\r\n{headers}\r\n".encode() + body


def _order(draw: random.Random) -> dict[str, object]:
    names = ("customer", "item", "shop")
    return {"id": draw.randrange(10**9), "cents": draw.randrange(10**5)} | {
        name: f"{name}-{draw.randrange(10**4)}" for name in names
    }


def _logs(draw: random.Random, count: int) -> bytes:
    def pairs(fields: dict[str, object]) -> list[dict[str, object]]:
        kinds = {str: "string_value", int: "int_value"}
        return [{"key": name, "value": {kinds[type(to)]: to}} for name, to in fields.items()]

    logs = [
        {
            "time_unix_nano": time.time_ns(),
            "severity_number": 9,
            "severity_text": "INFO",
            "body": {"string_value": f"order {draw.randrange(10**9)} was handed to the warehouse"},
            "trace_id": draw.randbytes(16),
            "span_id": draw.randbytes(8),
            "attributes": pairs(_order(draw)),
        }
        for _ in range(count)
    ]
    sdk = {"language": "python", "name": "opentelemetry", "version": "1.46.0"}
    resource = {"service.name": "shop"} | {f"telemetry.sdk.{name}": to for name, to in sdk.items()}
    sender = {
        "resource": {"attributes": pairs(resource)},
        "scope_logs": [{"scope": {"name": "shop.orders"}, "log_records": logs}],
    }
    return gzip.compress(ExportLogsServiceRequest(resource_logs=[sender]).SerializeToString())


def loads() -> dict[str, Load]:
    """The loads by their rows' titles. All write to the topic `logs`."""
    draw, path = random.Random(0), "/topics/logs/raw"
    lines = [json.dumps(_order(draw)).encode() for _ in range(1_000)]
    logs = _post(
        "/v1/logs", "application/x-protobuf", _logs(draw, 512), "Content-Encoding: gzip\r\n"
    )
    return {
        "single records": Load(_post(path, "application/json", lines[0]), 1, 50),
        "JSON Lines": Load(_post(path, "application/x-ndjson", b"\n".join(lines)), len(lines), 4),
        "OpenTelemetry's logs": Load(logs, 512, 4),
    }


async def send(port: int, load: Load, requests: int) -> None:
    """Send so many requests, one at a time on each connection."""
    turns = iter(range(requests))

    async def caller() -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with contextlib.closing(writer):
            for _ in turns:
                writer.write(load.request)
                head = await reader.readuntil(b"\r\n\r\n")
                body = await reader.readexactly(int(re.findall(rb"content-length: (\d+)", head)[0]))
                if not head.startswith(b"HTTP/1.1 200"):
                    raise ToolError(f"a request failed: {head + body!r}")

    await asyncio.gather(*(caller() for _ in range(load.connections)))


def _round(target: Target, topic: Topic, server: Server, load: Load, requests: int) -> Values:
    before, records = sum(ends(target, topic)), requests * load.records
    began, cpu = time.perf_counter(), cpu_seconds(server.pid)
    asyncio.run(send(server.port, load, requests))
    seconds, cpu = time.perf_counter() - began, cpu_seconds(server.pid) - cpu
    if (found := sum(ends(target, topic)) - before) != records:
        raise ToolError(f"the topic has {found:,} of {records:,} records")
    return {"cpu": per_cpu_second(records, cpu), "rate": records / seconds, "seconds": seconds}


async def push(address: str, server: Server, browsers: int, records: int) -> Values:
    """Write records at `RATE`, and wait until every browser has each."""
    delays: list[float] = []

    async def browser(reader: asyncio.StreamReader) -> None:
        for _ in range(records):
            while not (sent := _SENT.search(await reader.readuntil(b"\n\n"))):
                pass
            delays.append(time.perf_counter() - float(sent[1]))

    with contextlib.ExitStack() as stack:
        reading, draw = [], random.Random(0)
        for _ in range(browsers):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            stack.callback(writer.close)
            writer.write(b"GET /topics/live/events HTTP/1.1\r\nHost: localhost\r\n\r\n")
            await reader.readuntil(b"event: position")
            reading.append(asyncio.create_task(browser(reader)))
        async with Producer(bootstrap_servers=address) as producer, asyncio.timeout(120):
            await producer.send("live", b"{}")
            began, cpu = time.perf_counter(), cpu_seconds(server.pid)
            for number in range(1, records + 1):
                await asyncio.sleep(began + number / RATE - time.perf_counter())
                value = _order(draw) | {"sent": began + number / RATE}
                producer.send("live", json.dumps(value).encode(), key=b"%d" % number)
            await asyncio.gather(*reading)
        share = (cpu_seconds(server.pid) - cpu) / (time.perf_counter() - began)
        p99 = quantiles(delays, n=100, method="inclusive")[98]
        return {"p99": p99 * 1000, "cpu": share * 100, "memory": resident_mb(server.pid)}


def measure(run: Run) -> None:
    """Three ways in, and one way out."""
    run.result.conditions.peer = f"FastAPI with {peer_version()}"
    raise_descriptor_limit()
    libraries = str(outside.FRAMEWORKS.need())
    endpoint = "uvicorn", "benchmarks.programs.endpoint:app", "--log-level=warning"
    with (
        running(make_node("barnabas", run.folder)) as target,
        serving("barnabas", "gateway", "-b", target.address) as ours,
        serving(*endpoint, BOOTSTRAP=target.address, PYTHONPATH=libraries) as peer,
    ):
        with target.admin() as admin:
            made = admin.create_topics([NewTopic(name, PARTITIONS, 1) for name in ("logs", "live")])
        topic = Topic("logs", made["logs"].id, PARTITIONS)
        for title, load in loads().items():
            sides = {
                name: Side(partial(_round, target, topic, server, load))
                for name, server in (("Barnabas", ours), ("FastAPI", peer))
            }
            figures = [
                Figure(f"{title}: CPU", "records per CPU-second", "cpu"),
                Figure(title, "records/s"),
            ]
            run.compare(figures, sides, Work(max(2_000 // load.records, 50), 50_000, 15))
        browsers, title = max(2, run.size(BROWSERS)), f"{BROWSERS:,} browsers"
        run.compare(
            [
                Figure(f"{title}: p99", "ms", "p99", lower_is_better=True),
                Figure(f"{title}: CPU", "% of a core", "cpu", lower_is_better=True),
                Figure(f"{title}: memory", "MB", "memory", lower_is_better=True),
            ],
            {"Barnabas": Side(lambda n: asyncio.run(push(target.address, ours, browsers, n)))},
            Work(5 * RATE, warm_up_seconds=30),
        )

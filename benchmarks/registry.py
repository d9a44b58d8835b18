"""The schema registry's speed: `python -m benchmarks.registry [SCALE]`.

It measures the start and the memory with 10,000 schemas, look-ups by id on the registry's one core,
and what checking ids costs a topic that librdkafka writes to. A SCALE of 0.01 only shows that it runs.
"""

import asyncio
import json
import os
import re
import selectors
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import msgspec

from barnabas import Admin, Producer
from barnabas.admin import NewTopic
from barnabas.registry.records import TOPIC, Version
from benchmarks import loaders
from benchmarks.console import cpu_seconds
from benchmarks.targets import PAGE_CACHE, SYNCED, Target, open_node
from tests.registry.calls import Calls

SCHEMAS = 10_000
EVENTS = 2_000_000
CONNECTIONS = 16
LOOK_UP_SECONDS = 4.0
ROUNDS = 3
WRITERS = 20


def schema(number: int) -> str:
    """An Avro record of ten fields, about 600 characters."""
    fields = [
        {"name": f"field_{n}", "type": ["null", "string"], "default": None} for n in range(10)
    ]
    whole = {"type": "record", "name": f"Record{number}", "fields": fields}
    return json.dumps(whole, separators=(",", ":"))


async def store_schemas(address: str, number: int) -> None:
    """Write them as a registry does, each in a transaction of its own; several at once, for speed."""

    async def write(first: int) -> None:
        settings = {"transactional.id": f"fill-{first}", "linger.ms": 0, "retry.backoff.ms": 1}
        async with Producer({"bootstrap.servers": address, **settings}) as producer:
            await producer.init_transactions()
            for n in range(first, number + 1, WRITERS):
                new = Version(subject=f"s{n}", version=1, id=n, schema=schema(n), deleted=False)
                key, value = new.key.record(msgspec.structs.replace(new, guid=new.content.guid()))
                await producer.begin_transaction()
                producer.send(TOPIC, value, key=key)
                await producer.commit_transaction()

    async with Admin(bootstrap_servers=address) as admin:
        await admin.create_topics([NewTopic(TOPIC, 1, 1, {"cleanup.policy": "compact"})])
    await asyncio.gather(*map(write, range(1, WRITERS + 1)))


@contextmanager
def registry(address: str, first: str = "GET /schemas/ids/1") -> Iterator[tuple[int, str, float]]:
    """A registry's process id, its URL, and the seconds until it answers the request `first`."""
    command = [sys.executable, "-m", "barnabas", "registry", "start", "-b", address, "--port=0"]
    began = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            url = process.stdout.readline().split()[-1]
            Calls(url)(first)
            yield process.pid, url, time.monotonic() - began
        finally:
            process.terminate()


def megabytes(pid: int) -> float:
    """The peak of resident memory."""
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) * 1.024e-3


def look_up(url: str, schemas: int, seconds: float) -> int:
    """How many look-ups by id are answered. Each connection has one in flight."""
    request = b"GET /schemas/ids/%d HTTP/1.1\r\nHost: localhost\r\nUser-Agent: bench\r\n"
    request += b"Accept: application/vnd.schemaregistry.v1+json, application/json\r\n\r\n"
    done, until = 0, time.monotonic() + seconds
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        for _ in range(CONNECTIONS):
            address = ("localhost", int(url.rpartition(":")[2]))
            connection = stack.enter_context(socket.create_connection(address))
            selector.register(connection, selectors.EVENT_READ, (connection, bytearray()))
            connection.sendall(request % 1)
        while time.monotonic() < until:
            for key, _ in selector.select(1):
                connection, response = key.data
                response += connection.recv(65_536)
                if response.endswith(b'"}'):
                    assert response.startswith(b"HTTP/1.1 200"), response
                    response.clear()
                    done += 1
                    connection.sendall(request % (done % schemas + 1))
    return done


def throughput(target: Target, call: Calls, mode: str, events: int) -> tuple[float, float]:
    """Events per second without and with checked ids: medians of alternating rounds."""
    rates: dict[str, list[float]] = {"false": [], "true": []}
    for _ in range(ROUNDS + 1):
        for checked, found in rates.items():
            topic = target.topic(1, mode, {"confluent.value.schema.validation": checked})
            assert call.register(f"{topic.name}-value", schema(1)) == 1
            found.append(loaders.rdkafka_produce(target.node, topic, events, 100).rate)
            target.drop(topic)
    return statistics.median(rates["false"][1:]), statistics.median(rates["true"][1:])


def main(scale: float) -> None:
    """Print each figure with its target."""
    loaders.build()
    os.environ["WITH_SCHEMA_ID"] = "1"
    schemas = max(1, int(SCHEMAS * scale))
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        # The schemas are stored without syncs, which only shortens the set-up.
        target = open_node("barnabas", Path(folder), {"barnabas.ack.mode": "page-cache"})
        stack.callback(target.node.stop)
        asyncio.run(store_schemas(target.node.address, schemas))
        starts = []
        for _ in range(ROUNDS):
            with registry(target.node.address) as (_, _, seconds):
                starts.append(seconds)
        print(f"start with {schemas:,} schemas: {statistics.median(starts):.2f} s (at most 1)")
        pid, url, _ = stack.enter_context(registry(target.node.address))
        seconds, before = max(0.5, LOOK_UP_SECONDS * scale), cpu_seconds(pid)
        done = look_up(url, schemas, seconds)
        cost = 1e6 * (cpu_seconds(pid) - before) / done
        print(
            f"look-ups: {done / seconds:,.0f} a second (at least 5,000), {cost:.0f} µs of CPU each"
        )
        print(f"peak memory: {megabytes(pid):.0f} MB (at most 100)")
        for mode in (PAGE_CACHE, SYNCED):
            plain, checked = throughput(target, Calls(url), mode, int(EVENTS * scale))
            print(
                f"{mode}, 100 B: {plain:,.0f} events/s, {checked:,.0f} with checked ids: "
                f"{1 - checked / plain:.0%} less (at most 30%)"
            )
    print(f"load {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(float(sys.argv[1]) if sys.argv[1:] else 1.0)

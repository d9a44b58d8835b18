"""What the four use cases share: a node and a console, processes to kill, progress, and checks."""

import argparse
import os
import random
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

import msgspec
from rich.console import Console
from rich.progress import MofNCompleteColumn, Progress

from barnabas.admin import NewTopic
from barnabas.sync import Admin, Consumer, Producer

REPOSITORY = Path(__file__).resolve().parent.parent
PARTITIONS = 4
PORTS = (10_300, 11_200)
STALL_SECONDS = 120
"""A wait fails when nothing has moved for this long."""


class Failure(Exception):
    """Ends the demo with this message and exit code 1."""


def parser(description: str | None, input_help: str) -> argparse.ArgumentParser:
    """The options of every demo."""
    options = argparse.ArgumentParser(description=description)
    options.add_argument("--input", type=Path, metavar="PATH", help=input_help)
    options.add_argument("--limit", type=positive, metavar="N", help="use only the first N records")
    options.add_argument("--stay", action="store_true", help="keep running until Ctrl-C")
    return options


def positive(text: str) -> int:
    """A whole number above zero."""
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def free_port() -> int:
    """An unused port, below the range from which the system gives ports to other sockets."""
    while True:
        port = random.randrange(*PORTS)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


def is_listening(port: int) -> bool:
    """Whether a server on loopback accepts connections."""
    with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
        return True
    return False


class Process:
    """`python -m …`, with its output in a file."""

    def __init__(self, name: str, folder: Path, arguments: Sequence[object]) -> None:
        self.name, self.log = name, folder / f"{name}.log"
        self._command = [sys.executable, "-m", *map(str, arguments)]
        self.start()

    def start(self) -> None:
        """Start it, or start it again."""
        path = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(REPOSITORY)]))
        with self.log.open("ab") as log:
            self._child = subprocess.Popen(
                self._command,
                cwd=self.log.parent,
                env=os.environ | {"PYTHONPATH": path},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def crash(self) -> None:
        """kill -9, then start it again."""
        print(f"    kill -9 of {self.name}; starting it again", flush=True)
        self._child.kill()
        self._child.wait()
        self.start()

    def check(self) -> None:
        """Fail if it has ended."""
        if self._child.poll() is not None:
            raise Failure(f"{self.name} has ended:\n{self.log.read_text()[-3000:]}")

    def stop(self) -> None:
        """End it and wait."""
        self._child.terminate()
        with suppress(subprocess.TimeoutExpired):
            self._child.wait(30)
        self._child.kill()
        self._child.wait()


class Reader:
    """The committed JSON records of a topic, as far as they have arrived."""

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self.records: list[Any] = []
        self.latest: dict[str, Any] = {}

    def poll(self) -> Reader:
        """Read what is there now."""
        while events := self._consumer.get_many(timeout_ms=50):
            for event in events:
                key = (event.key or b"").decode()
                if event.value is None:
                    self.latest.pop(key, None)
                else:
                    self.latest[key] = msgspec.json.decode(event.value)
                    self.records.append(self.latest[key])
        return self


class Demo:
    """A node and its console in a temporary folder."""

    def __init__(self, stack: ExitStack, instances: int, connect: bool) -> None:
        """The console is set up to show that many Streams `instances`, and a Connect worker."""
        self._stack = stack
        self._processes: list[Process] = []
        self._results: list[tuple[str, Callable[[], Mapping[Any, Any]], Mapping[Any, Any]]] = []
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="demo-")))
        self.node = self.start("node", "barnabas", "start", "--port", 0, "--data", "data")
        self.address = self._announced(self.node, "listens on")
        self.producer = stack.enter_context(Producer(bootstrap_servers=self.address))
        ports: set[int] = set()
        while len(ports) < instances + 2:
            ports.add(free_port())
        self.connect_port, self.syslog_port, *self.streams_ports = ports
        services = [f"--streams=127.0.0.1:{port}" for port in self.streams_ports]
        services += [f"--connect=127.0.0.1:{self.connect_port}"] if connect else []
        options = "-b", self.address, "--port", 0, *services
        console = self.start("console", "barnabas", "console", *options)
        self.console = self._announced(console, "Console:").rstrip("/")
        print(f"Node: {self.address}   Console: {self.console}", flush=True)

    def _announced(self, process: Process, words: str) -> str:
        """The address that a server prints after `words`, once it has chosen its port."""

        def found() -> list[str]:
            return re.findall(rf"{words} (\S+)\n", process.log.read_text())

        self.wait(f"starting the {process.name}", lambda: len(found()))
        return found()[0]

    def start_gateway(self, *options: str) -> str:
        """Run a gateway, and return its URL."""
        command = "barnabas", "gateway", "-b", self.address, "--port", 0, *options
        return self._announced(self.start("gateway", *command), "Gateway:")

    def start_streams(self, module: str) -> list[Process]:
        """Run the instances of a Streams application."""
        print(f"The topology and its rates: {self.console}/#/streams", flush=True)
        return [
            self.start(f"streams-{number}", module, self.address, port)
            for number, port in enumerate(self.streams_ports, 1)
        ]

    def start(self, name: str, *arguments: object) -> Process:
        """Run a Python module until the demo ends."""
        process = Process(name, self.folder, arguments)
        self._stack.callback(process.stop)
        self._processes.append(process)
        return process

    def create(self, *topics: str, configs: Mapping[str, str] | None = None) -> None:
        """Create topics that never expire by time: replayed records are years old."""
        configs = {"retention.ms": "-1", **(configs or {})}
        with Admin(bootstrap_servers=self.address) as admin:
            admin.create_topics([NewTopic(name, PARTITIONS, configs=configs) for name in topics])

    def send(self, topic: str, records: Sequence[tuple[str | None, Any]]) -> None:
        """Write keys with JSON values."""
        keys = [None if key is None else key.encode() for key, _ in records]
        values = [msgspec.json.encode(value) for _, value in records]
        self.producer.send_many(topic, values, keys=keys).result()

    def reader(self, topic: str) -> Reader:
        """Read a topic from its start."""
        consumer = Consumer(bootstrap_servers=self.address)
        self._stack.enter_context(consumer)
        consumer.assign({(topic, number): 0 for number in range(PARTITIONS)})
        return Reader(consumer)

    def wait(self, what: str, done: Callable[[], int], total: int = 1) -> None:
        """Show progress until `done()` reaches `total`."""
        screen = Console()
        columns = (*Progress.get_default_columns()[:2], MofNCompleteColumn())
        hidden = total == 1 or not screen.is_terminal
        with Progress(*columns, console=screen, transient=True, disable=hidden) as progress:
            task = progress.add_task(f"    {what}", total=total)
            last, moved_at = 0, time.monotonic()
            while (now := done()) < total:
                for process in self._processes:
                    process.check()
                if now != last:
                    last, moved_at = now, time.monotonic()
                elif time.monotonic() - moved_at > STALL_SECONDS:
                    raise Failure(f"{what}: stuck at {now:,} of {total:,}")
                progress.update(task, completed=now)
                time.sleep(0.1)

    def expect(
        self, what: str, found: Callable[[], Mapping[Any, Any]], expected: Mapping[Any, Any]
    ) -> None:
        """Wait for a result to equal what was computed directly from the source."""

        def equal() -> int:
            # A key that must go away counts too: its tombstone may arrive after all other records.
            now = found()
            same = sum(now.get(key) == value for key, value in expected.items())
            return same - len(now.keys() - expected.keys())

        try:
            self.wait(what, equal, len(expected))
        except Failure as error:
            raise Failure(f"{error}\n{differences(found(), expected)}") from None
        self._results.append((what, found, expected))

    def verify(self) -> None:
        """Compare every result once more, now that all work is done."""
        for what, found, expected in self._results:
            if wrong := differences(found(), expected):
                raise Failure(f"{what} differ from the source:\n{wrong}")
            print(f"    equal to the source: {len(expected):,} {what}")

    def link(self, *panels: tuple[str, str, str]) -> str:
        """The console's address for a dashboard. A panel is a title, a query and a view."""
        fields = [
            (n, v)
            for title, q, view in panels
            for n, v in (("q", q), ("view", view), ("title", title))
        ]
        return f"{self.console}/#/sql?{urlencode([*fields, ('refresh', '0.5')])}"

    def ask_console(self, query: str) -> Any:
        """A query's rows, by the route that the console's page uses."""
        headers = {"X-Requested-With": "barnabas", "Content-Type": "application/json"}
        with closing(HTTPConnection(urlsplit(self.console).netloc, timeout=STALL_SECONDS)) as http:
            http.request("POST", "/api/sql", msgspec.json.encode({"sql": query}), headers)
            response = http.getresponse()
            if response.status != HTTPStatus.OK:
                raise Failure(f"the console refused a query: {response.read().decode()}")
            return msgspec.json.decode(response.read())["rows"]

    def show(self, title: str, query: str, view: str = "table") -> None:
        """Print a query's result, and its address in the console."""
        print(f"\n{title}: {self.link((title, query, view))}", flush=True)
        command = [sys.executable, "-m", "barnabas", "sql", query, "-b", self.address]
        if subprocess.run(command, check=False).returncode:
            raise Failure(f"this query failed: {query}")


def differences(found: Mapping[Any, Any], expected: Mapping[Any, Any]) -> str:
    """The first few keys whose values differ; empty if none does."""
    wrong = [key for key in {*found, *expected} if found.get(key) != expected.get(key)]
    return "\n".join(f"{k}: {found.get(k)}, expected {expected.get(k)}" for k in wrong[:5])


def step(text: str) -> None:
    """Announce a step."""
    print(f"\n* {text}", flush=True)


@contextmanager
def running(*, stay: bool, instances: int = 1, connect: bool = False) -> Iterator[Demo]:
    """A demo that is checked and cleaned up at the end of the block."""
    with ExitStack() as stack:
        demo = Demo(stack, instances, connect)
        yield demo
        step("Checking the results")
        demo.verify()
        if not stay:
            print("\nAll results hold. To look around in the console, add ARGS=--stay.")
            return
        print(f"\nAll results hold. The console stays at {demo.console} until Ctrl-C.", flush=True)
        with suppress(KeyboardInterrupt):
            while True:
                time.sleep(3600)


def run(main: Callable[[], None]) -> None:
    """Call `main`, and turn a failure into a message."""
    try:
        main()
    except Failure as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)

"""Real processes for tests, benchmarks and the demo: a node of ours, a node of Apache Kafka, Java.

Both nodes have one face (`Node`), so that the same test runs against either.
"""

import atexit
import contextlib
import json
import os
import re
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import TracebackType
from typing import Any

from tests.interop import outside
from tests.interop.installs import Cached
from tests.interop.tool_host import ToolHost
from tests.support.ports import free_port
from tests.support.waiting import attempts

HOST = "127.0.0.1"
CLASS_ARCHIVE = outside.JAVA_CLASSES.folder / "kafka.jsa"
"""Of tests/interop/class_archive.py. A JVM that it does not fit goes on without."""
QUICK_JVM = (
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    f"-XX:SharedArchiveFile={CLASS_ARCHIVE}",
    "-Xlog:disable",
)
"""For processes that live for seconds: a start takes a quarter of the processor time."""
KAFKAS_JVM = (
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
)
"""Those of Kafka's own start script: for measurements."""
START_SECONDS = 180.0
STOP_SECONDS = 90.0
CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"
# ApiVersions v0, correlation id 1, client id "probe": every broker answers it.
PROBE = struct.pack(">ihhih5s", 15, 18, 0, 1, 5, b"probe")
# Metadata v1 for no topics. The response begins with the number of brokers.
LIST_BROKERS = struct.pack(">ihhih5si", 19, 3, 1, 1, 5, b"probe", 0)


class ToolError(RuntimeError):
    """A process did not start, did not answer, or ended with an error; the text has its output."""


def kafka_home() -> Path:
    """The directory with libs/*.jar of Apache Kafka: KAFKA_HOME, or the pinned release."""
    outside.JAVA.need()
    outside.KAFKA.need()
    return outside.KAFKA_HOME


def java_command(
    main_class: str,
    *arguments: str,
    options: tuple[str, ...] = (),
    log_level: str = "warn",
    jvm: tuple[str, ...] = QUICK_JVM,
) -> list[str]:
    """The command line that runs a class of Kafka's jars or of tests/interop/java."""
    classes = outside.JAVA_CLASSES.need()
    return [
        outside.JAVA.need(),
        *jvm,
        f"-Djava.io.tmpdir={tempfile.gettempdir()}",  # Java ignores TMPDIR
        f"-Dorg.slf4j.simpleLogger.defaultLogLevel={log_level}",
        *options,
        "-cp",
        f"{classes}/*:{outside.KAFKA_HOME}/libs/*",
        main_class,
        *arguments,
    ]


def connect_command(properties: Path, jars: Cached | None = None, **options: Any) -> list[str]:
    """Java's distributed Connect worker, of 4.3.1: the last release whose file connectors we can fetch."""
    main = "org.apache.kafka.connect.cli.ConnectDistributed"
    command = java_command(main, str(properties), **options)
    folders = [each.need() for each in (outside.KAFKA_4_3, jars) if each]
    command[command.index("-cp") + 1] = ":".join(f"{each}/libs/*" for each in folders)
    return command


_hosts: list[ToolHost] = []
"""The JVM of this process for `java_tool`, once there is one."""


def java_tool(
    main_class: str,
    *arguments: str,
    stdin: str | None = None,
    check: bool = True,
    timeout: float = 120.0,
) -> subprocess.CompletedProcess[str]:
    """Run a Java main class to its end, in the JVM that all of them share.

    Raises `ToolError` with both outputs when it fails and `check` is set, or takes longer than
    `timeout` seconds.
    """
    if not _hosts or not _hosts[0].runs:
        for ended in _hosts:
            ended.close()
        _hosts[:] = [ToolHost(java_command("ToolHost", options=("-Xmx512m",)))]
        atexit.register(_hosts[0].close)
    try:
        done = _hosts[0].run(main_class, arguments, stdin or "", timeout)
    except EOFError as ended:
        raise ToolError(f"{main_class} had {timeout} s; the JVM ended: {ended}") from ended
    return _checked(done, main_class) if check else done


def _checked(done: subprocess.CompletedProcess[str], name: str) -> subprocess.CompletedProcess[str]:
    if done.returncode != 0:
        raise ToolError(f"{name} ended with {done.returncode}:\n{done.stdout}\n{done.stderr}")
    return done


def run(
    command: list[str],
    *,
    stdin: str | None = None,
    check: bool = True,
    timeout: float = 120.0,
    name: str = "",
    directory: Path | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run any command to its end, with text in and out; errors as in `java_tool`."""
    name = name or Path(command[0]).name
    try:
        done = subprocess.run(
            command,
            input=stdin if stdin is not None else "",
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
            cwd=directory,
        )
    except subprocess.TimeoutExpired as late:
        raise ToolError(f"{name} took longer than {timeout} s: {late.output!r}") from late
    return _checked(done, name) if check else done


def answers(port: int, timeout: float = 5.0) -> bool:
    """Whether a broker answers ApiVersions on a port of the loopback interface."""
    try:
        with socket.create_connection((HOST, port), timeout=timeout) as connection:
            connection.sendall(PROBE)
            head = b""
            while len(head) < 8:
                part = connection.recv(8 - len(head))
                if not part:
                    return False
                head += part
            return head[4:] == b"\0\0\0\1"
    except OSError:
        return False


def lists_no_broker(port: int) -> bool:
    """Kafka answers before it lists itself. librdkafka then waits for a controller until it times out."""
    with (
        contextlib.suppress(OSError),  # a listener that wants a login hangs up
        socket.create_connection((HOST, port), timeout=START_SECONDS) as connection,
        connection.makefile("rb") as response,
    ):
        connection.sendall(LIST_BROKERS)
        return response.read(12)[8:] == bytes(4)
    return False


class Node(ABC):
    """One broker process on the loopback interface, with its directory; a context manager."""

    name = "node"
    banner = ""
    """The last thing that it prints at a start. `start` waits for it."""

    def __init__(self, directory: Path, settings: Mapping[str, str] | None = None) -> None:
        self.directory = directory
        self.data = directory / "data"
        self.log_path = directory / f"{self.name}.log"
        self.settings = dict(settings or {})
        self.port = 0
        self.process: subprocess.Popen[bytes] | None = None
        self.answered_at = 0.0
        """`time.monotonic()` at the first response after the last `start`."""

    @abstractmethod
    def command(self) -> list[str]:
        """The command that starts the process on `self.port`."""

    def prepare(self) -> None:
        """What a start needs: the directory, a port; a subclass adds its own."""
        self.directory.mkdir(parents=True, exist_ok=True)
        if self.port == 0:
            self.port = free_port()

    @property
    def address(self) -> str:
        """`host:port` for clients."""
        return f"{HOST}:{self.port}"

    @property
    def pid(self) -> int:
        """Process id of the running node."""
        if self.process is None:
            raise ToolError(f"{self.name} does not run")
        return self.process.pid

    def launch(self) -> None:
        """Start the process without waiting for its first answer."""
        self.prepare()
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(), stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT
            )

    def start(self) -> None:
        """Start the process; wait for its first response and its banner. Raises `ToolError`."""
        earlier = len(self.log_text())
        self.launch()
        try:
            self._wait_for_start(earlier)
        except AssertionError as late:
            self.kill()
            raise ToolError(f"{self.name} does not start: {late}\n{self.log_tail()}") from None

    def _wait_for_start(self, earlier: int) -> None:
        # The pauses are short because benchmarks read `answered_at`.
        for _ in attempts("its first response", pause=0.005):
            if answers(self.port):
                break
            if self.process is not None and self.process.poll() is not None:
                raise ToolError(f"{self.name} ended while starting:\n{self.log_tail()}")
        self.answered_at = time.monotonic()
        # The port answers before the start is complete. Some tests have the node die in between.
        for _ in attempts("the end of its start"):
            if self.banner in self.log_text()[earlier:] and self.is_ready():
                return
            if self.process is None or self.process.poll() is not None:
                return

    def is_ready(self) -> bool:
        """Whether a node that answers can be used. `start` waits for it."""
        return True

    def stop(self) -> int:
        """SIGTERM, wait, and return the exit code; kills and raises when it does not end."""
        process, self.process = self.process, None
        if process is None:
            return 0
        process.terminate()
        try:
            return process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired as late:
            process.kill()
            process.wait()
            raise ToolError(f"{self.name} ignored SIGTERM:\n{self.log_tail()}") from late

    def kill(self) -> None:
        """SIGKILL: nothing is flushed, nothing is said."""
        process, self.process = self.process, None
        if process is not None:
            process.send_signal(signal.SIGKILL)
            process.wait()

    def log_text(self) -> str:
        """What the process printed so far, over all its starts."""
        with contextlib.suppress(FileNotFoundError):
            return self.log_path.read_text(errors="replace")
        return ""

    def log_tail(self, lines: int = 40) -> str:
        """The end of what the process printed."""
        return "\n".join(self.log_text().splitlines()[-lines:])

    def resident_bytes(self) -> int:
        """Resident memory of the process and its children, now."""
        return sum(_resident(pid) for pid in _family(self.pid))

    def forget_peak(self) -> None:
        """`peak_bytes` begins anew."""
        Path(f"/proc/{self.pid}/clear_refs").write_text("5")

    def peak_bytes(self) -> int:
        """The most that the process itself had resident since `forget_peak`."""
        return _resident(self.pid, "VmHWM")

    def cpu_seconds(self) -> float:
        """User and system time of the process and its children so far."""
        return sum(_cpu(pid) for pid in _family(self.pid))

    def __enter__(self) -> Node:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if kind is None:
            self.stop()
        else:
            self.kill()


def _family(pid: int) -> Iterator[int]:
    """A process and all its descendants (Linux)."""
    yield pid
    with contextlib.suppress(OSError):
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        for child in children:
            yield from _family(int(child))


def _resident(pid: int, field: str = "VmRSS") -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    match = re.search(rf"^{field}:\s+(\d+) kB", status, re.MULTILINE)
    return int(match.group(1)) * 1024 if match else 0


def _cpu(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    ticks: int = os.sysconf("SC_CLK_TCK")
    return (int(fields[11]) + int(fields[12])) / ticks


class BarnabasProcess(Node):
    """`barnabas start` with the interpreter that runs this test."""

    name = "barnabas"
    banner = "Ctrl-C stops the node."

    def command(self) -> list[str]:
        """`barnabas start` on the chosen port, with the settings as overrides."""
        program = Path(sys.executable).with_name("barnabas")
        overrides = [
            part
            for name, value in self.settings.items()
            for part in ("--override", f"{name}={value}")
        ]
        where = ["--data", str(self.data), "--host", HOST, "--port", str(self.port)]
        return [str(program), "start", *where, *overrides]


class KafkaProcess(Node):
    """A real single-node Apache Kafka: broker and controller in one process."""

    name = "kafka"
    heap = "-Xmx1G"
    jvm: tuple[str, ...] = QUICK_JVM

    def __init__(self, directory: Path, settings: Mapping[str, str] | None = None) -> None:
        super().__init__(directory, settings)
        self.controller_port = 0

    @property
    def properties_path(self) -> Path:
        """The server.properties of the node."""
        return self.directory / "server.properties"

    def prepare(self) -> None:
        """Write server.properties and format the directory, unless it is formatted."""
        super().prepare()
        if self.controller_port == 0:
            self.controller_port = free_port()
        self._write_properties()
        if not (self.data / "meta.properties").exists():
            self._format()

    def is_ready(self) -> bool:
        """Once it lists itself."""
        return not lists_no_broker(self.port)

    def _format(self) -> None:
        java_tool(
            "kafka.tools.StorageTool",
            "format",
            "--cluster-id",
            CLUSTER_ID,
            "--config",
            str(self.properties_path),
            "--standalone",
        )

    def _write_properties(self) -> None:
        properties = {
            "process.roles": "broker,controller",
            "node.id": self._node_id(),
            "listeners": f"PLAINTEXT://{HOST}:{self.port},CONTROLLER://{HOST}:{self.controller_port}",
            "advertised.listeners": f"PLAINTEXT://{HOST}:{self.port}",
            "controller.listener.names": "CONTROLLER",
            **self._quorum(),
            "log.dirs": str(self.data),
            "offsets.topic.replication.factor": "1",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.min.isr": "1",
            "share.coordinator.state.topic.replication.factor": "1",
            "share.coordinator.state.topic.min.isr": "1",
            **self.settings,
        }
        lines = (f"{name}={value}\n" for name, value in properties.items())
        self.properties_path.write_text("".join(lines))

    def _quorum(self) -> dict[str, str]:
        """Where the controllers are; a directory formatted with static voters (version 0 of its
        quorum-state) needs them named."""
        address = f"{HOST}:{self.controller_port}"
        state = self.data / "__cluster_metadata-0" / "quorum-state"
        if state.exists() and json.loads(state.read_text())["data_version"] == 0:
            return {"controller.quorum.voters": f"{self._node_id()}@{address}"}
        return {"controller.quorum.bootstrap.servers": address}

    def _node_id(self) -> str:
        """The id that the directory was formatted for; 1 for a new one."""
        meta = self.data / "meta.properties"
        named = re.search(r"^node\.id=(\d+)$", meta.read_text(), re.M) if meta.exists() else None
        return named.group(1) if named else "1"

    def command(self) -> list[str]:
        """Kafka's main class."""
        options = (
            self.heap,
            "-Djava.awt.headless=true",
            "-Dorg.slf4j.simpleLogger.log.org.apache.kafka=warn",
        )
        return java_command("kafka.Kafka", str(self.properties_path), options=options, jvm=self.jvm)


class ShippedKafka(KafkaProcess):
    """A real Apache Kafka with the JVM that its start script gives it."""

    jvm = KAFKAS_JVM


def target_class() -> type[Node]:
    """Which node the tests look at: ours, or with BARNABAS_INTEROP_TARGET=kafka the real one."""
    named = os.environ.get("BARNABAS_INTEROP_TARGET", "barnabas")
    return {"barnabas": BarnabasProcess, "kafka": KafkaProcess}[named]

"""Apache Kafka Connect: two distributed workers share connectors and tasks in a group of their own
protocol type; one of them is killed, and the other goes on with all of it."""

import json
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from barnabas.wire.messages.describe_groups_request import DescribeGroupsRequest
from barnabas.wire.messages.describe_groups_response import DescribedGroup, DescribeGroupsResponse
from tests.interop import outside
from tests.interop.fixtures import MakeTopic
from tests.interop.kafka import HOST, Node, connect_command, free_port
from tests.interop.members import QUICK_GROUPS
from tests.interop.programs import SMALL_HEAP
from tests.interop.seen import ask
from tests.server.hostile.target import Client
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.interop

FILES = "org.apache.kafka.connect.file.FileStream"
LINES = 200
"""Two workers that start take long on a busy machine."""


@pytest.fixture(scope="module")
def node_settings() -> dict[str, str]:
    """A worker that was killed is missed soon."""
    return QUICK_GROUPS


@pytest.fixture(autouse=True)
def _connectors(request: pytest.FixtureRequest) -> None:
    """Those that read and write files: a jar of its own since Kafka 3.1."""
    request.getfixturevalue("java")
    outside.KAFKA_4_3.need()


class Worker:
    """One process of Kafka Connect, asked by REST."""

    def __init__(self, node: Node, group: str, directory: Path) -> None:
        self.at = f"{HOST}:{free_port()}"
        converter = "org.apache.kafka.connect.storage.StringConverter"
        settings = {
            "bootstrap.servers": node.address,
            "group.id": group,
            "listeners": f"http://{self.at}",
            "key.converter": converter,
            "value.converter": converter,
            "session.timeout.ms": "4000",
            "heartbeat.interval.ms": "400",
            "scheduled.rebalance.max.delay.ms": "0",
            "offset.flush.interval.ms": "500",
            "plugin.discovery": "service_load",
            "consumer.metadata.max.age.ms": "1000",
            "offset.storage.partitions": "2",
            "status.storage.partitions": "1",
        }
        for kind in ("offset", "config", "status"):
            settings[f"{kind}.storage.topic"] = f"{group}-{kind}"
            settings[f"{kind}.storage.replication.factor"] = "1"
        name = self.at.replace(":", "-")
        path = directory / f"{name}.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        self.log = (directory / f"{name}.log").open("w+b")
        command = connect_command(path, options=SMALL_HEAP)
        self.process = subprocess.Popen(command, stdout=self.log, stderr=self.log)

    def ask(self, path: str, body: dict[str, Any] | None = None) -> Any:
        """GET, or PUT of `body`; None while the worker is not ready for it."""
        data = None if body is None else json.dumps(body).encode()
        asked = urllib.request.Request(
            f"http://{self.at}/{path}",
            data,
            {"Content-Type": "application/json"},
            method="GET" if body is None else "PUT",
        )
        try:
            with urllib.request.urlopen(asked, timeout=PATIENCE_S) as answer:
                return json.load(answer)
        except urllib.error.URLError, ConnectionError:
            assert self.process.poll() is None, self.said()
            return None

    def said(self) -> str:
        """The end of its log."""
        self.log.seek(0)
        return self.log.read().decode(errors="replace")[-3000:]

    def kill(self) -> None:
        """SIGKILL."""
        self.process.kill()
        self.process.wait()


@contextmanager
def working(node: Node, group: str, directory: Path) -> Iterator[Worker]:
    """A worker, ended in any case."""
    worker = Worker(node, group, directory)
    try:
        yield worker
    finally:
        worker.kill()
        worker.log.close()


def described(node: Node, group: str) -> DescribedGroup:
    """The group as any client sees it."""
    with Client((HOST, node.port)) as client:
        return ask(client, DescribeGroupsRequest([group]), 5, DescribeGroupsResponse).groups[0]


def running(worker: Worker, names: tuple[str, ...]) -> dict[str, str]:
    """Connector -> the worker that runs its task, of those whose connector and task run."""
    found = {}
    for name in names:
        state = worker.ask(f"connectors/{name}/status")
        parts = [] if state is None else [state["connector"], *state["tasks"]]
        if len(parts) == 2 and all(part["state"] == "RUNNING" for part in parts):
            found[name] = parts[1]["worker_id"]
    return found


@pytest.mark.release
@pytest.mark.timeout(600)
def test_a_worker_takes_over_the_tasks_of_another(
    node: Node, make_topic: MakeTopic, tmp_path: Path
) -> None:
    topic = make_topic(1)
    group, names = f"connect-{topic}", ("source", "sink")
    source, sink = tmp_path / "in.txt", tmp_path / "out.txt"
    source.touch()
    sink.touch()

    def say(first: int) -> None:
        with source.open("a") as file:
            file.writelines(f"line {number}\n" for number in range(first, first + LINES))

    def heard() -> list[str]:
        return list(dict.fromkeys(sink.read_text().splitlines()))

    with ExitStack() as stack:
        workers = [stack.enter_context(working(node, group, tmp_path)) for _ in range(2)]
        one = workers[0]
        eventually(lambda: len(described(node, group).members) == 2, one.said)
        about = described(node, group)
        assert about.protocol_type == "connect"
        for name, config in (
            ("source", {"connector.class": f"{FILES}SourceConnector", "topic": topic}),
            ("sink", {"connector.class": f"{FILES}SinkConnector", "topics": topic}),
        ):
            file = source if name == "source" else sink
            wanted = {**config, "name": name, "file": str(file), "tasks.max": "1"}
            eventually(lambda: one.ask(f"connectors/{name}/config", wanted), one.said)  # noqa: B023
        each_has_one = {worker.at for worker in workers}
        eventually(lambda: set(running(one, names).values()) == each_has_one, one.said)
        tasks = running(one, names)
        say(0)
        eventually(lambda: len(heard()) == LINES, one.said)

        dead = next(worker for worker in workers if worker.at == tasks["source"])
        left = next(worker for worker in workers if worker is not dead)
        dead.kill()
        say(LINES)
        eventually(lambda: len(heard()) == 2 * LINES, left.said)
        assert heard() == [f"line {number}" for number in range(2 * LINES)]
        eventually(lambda: running(left, names) == dict.fromkeys(names, left.at), left.said)
        assert len(described(node, group).members) == 1

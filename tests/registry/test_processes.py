"""The registry's real processes: with the nodes, secured, killed, and on Apache Kafka."""

import re
import signal
import ssl
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path

import pytest

from barnabas.host.net.http import HttpFailed
from barnabas.operations.properties_file import load_properties
from barnabas.testing import Broker
from tests.registry.calls import Calls, record
from tests.registry.processes import running
from tests.support.node import BARNABAS
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

DOCS = REPOSITORY / "docs" / "schema-registry.md"


def test_a_secured_node_needs_logins_and_a_permission_for_changes(tmp_path: Path) -> None:
    data = tmp_path / "data"
    start = ("start", "--port=0", f"--data={data}", "--secure", "--registry-port=0")

    def as_admin(*arguments: str) -> None:
        command = [*BARNABAS, *arguments, f"--command-config={data / 'admin.properties'}"]
        subprocess.run(command, input=b"secret\n", check=True, capture_output=True)

    with running(tmp_path / "log", *start) as (_, url):
        trust = ssl.create_default_context(cafile=data / "ca.pem")
        password = load_properties(str(data / "security.properties"))["admin.password"]
        as_admin("users", "set", "bob")
        assert Calls(url, f"admin:{password}", trust).register("a", '"int"') == 1
        assert Calls(url, "admin:wrong", trust).code("GET /subjects") == 401
        bob = Calls(url, "bob:secret", trust)
        eventually(lambda: bob.send("GET /subjects") == (200, ["a"]))
        assert bob.code("DELETE /subjects/a") == 40301


@pytest.mark.release
def test_the_manuals_program_runs_on_a_cluster(tmp_path: Path) -> None:
    up = ("cluster", "up", "--port=0", f"--data={tmp_path / 'data'}", "--registry-port=0")
    with running(tmp_path / "log", *up) as (_, url):
        for program in re.findall(r"```python\n(.*?)```", DOCS.read_text(), re.DOTALL):
            exec(program.replace("http://localhost:8081", url), {})
        assert Calls(url)("GET /subjects") == ["orders-value"]


@pytest.fixture(params=["barnabas", "kafka"])
def bootstrap(request: pytest.FixtureRequest) -> Iterator[str]:
    if request.param == "kafka":
        yield request.getfixturevalue("apache_kafka").bootstrap_servers
        return
    with Broker() as broker:
        yield broker.bootstrap_servers


@pytest.mark.release
def test_three_instances_under_writes_kills_and_freezes(bootstrap: str, tmp_path: Path) -> None:
    numbers, stop = count(), threading.Event()
    answered: list[tuple[int, int]] = []

    def write(slot: int) -> None:
        while not stop.wait(0.01):
            number = next(numbers)
            with suppress(HttpFailed):
                line, body = (
                    f"POST /subjects/s{number % 4}/versions",
                    {"schema": record(f"f{number}")},
                )
                status, found = Calls(instances[slot][1]).send(line, body)
                if status == 200:
                    answered.append((found["id"], number))

    def await_progress() -> None:
        goal = len(answered) + 8
        eventually(lambda: len(answered) >= goal)

    with ExitStack() as stack:

        def start() -> tuple[subprocess.Popen[bytes], str]:
            log = tmp_path / f"{next(numbers)}.log"
            return stack.enter_context(
                running(log, "registry", "start", "-b", bootstrap, "--port=0")
            )

        instances = [start() for _ in range(3)]
        with ThreadPoolExecutor(6) as pool:
            writers = [pool.submit(write, each % 3) for each in range(6)]
            try:
                for slot in range(3):
                    await_progress()
                    frozen = instances[(slot + 1) % 3][0]
                    frozen.send_signal(signal.SIGSTOP)
                    instances[slot][0].kill()
                    try:
                        await_progress()
                    finally:
                        frozen.send_signal(signal.SIGCONT)
                    instances[slot] = start()
            finally:
                stop.set()
        for each in writers:
            each.result()
        assert len(dict(answered)) == len(answered)
        for _, url in instances:
            stored = Calls(url)("GET /schemas")
            by_id = {each["id"]: each["schema"] for each in stored}
            assert len(by_id) == len(stored)
            assert all(f'"f{number}"' in by_id[schema_id] for schema_id, number in answered)

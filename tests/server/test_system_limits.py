"""A node under the limits of its system."""

import os
import resource
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from barnabas.sync import Admin, Producer
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from tests.interop.installs import absent
from tests.server.raw_requests import request
from tests.support.node import Node, Shell
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow]

LARGE = bytes(600_000)
MEMORY_BYTES = 256 << 20
PARTITIONS = 8


def test_connections_do_not_use_up_the_file_descriptors_of_the_logs(tmp_path: Path) -> None:
    """However many clients come: a log that cannot open its file fails, and the node with it."""
    node = Node(tmp_path / "data", open_files=160)
    shell = Shell(node.address)
    host, port = node.address.rsplit(":", 1)
    shell("topics", "create", "t")
    with ExitStack() as stack:
        clients = []
        for _ in range(400):
            client = stack.enter_context(socket.create_connection((host, int(port)), PATIENCE_S))
            client.settimeout(PATIENCE_S)
            clients.append(client)
        refused = 0
        for client in clients[40:]:
            refused += client.recv(1) == b""
        assert refused == 360
        # Those that were let in are served, and what they ask for needs files.
        name = b"made-by-metadata"
        body = b"\0\3\0\4\0\0\0\1\xff\xff" + b"\0\0\0\1" + b"\0\x10" + name + b"\1"
        clients[0].sendall(len(body).to_bytes(4, "big") + body)
        assert clients[0].recv(4)
    shell("produce", "t", stdin=b"still here\n")
    assert shell.json("topics", "list")
    assert node.stop() == 0


def test_many_partitions_are_created_with_few_file_descriptors(tmp_path: Path) -> None:
    node = Node(tmp_path / "data", open_files=256)
    shell = Shell(node.address)
    shell("topics", "create", "wide", "--partitions", "1000")
    for partition in ("0", "999"):
        shell("produce", "wide", "--partition", partition, stdin=b"here\n")
    # They are made in the background; a stop would leave the rest to the next start.
    eventually(lambda: len(list(node.data.glob("wide-*/partition.metadata"))) == 1000)
    assert node.stop() == 0


def test_a_node_recovers_when_its_open_file_limit_is_lowered_and_raised(tmp_path: Path) -> None:
    node = Node(tmp_path / "data")
    shell = Shell(node.address)
    shell("topics", "create", "t", "--config", "segment.bytes=1048576")
    with Producer(bootstrap_servers=node.address, linger_ms=0) as producer:
        producer.send("t", LARGE).result()
        before = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, before[1]))
        sent = [producer.send("t", LARGE) for _ in range(3)]  # each needs a new segment
        eventually(lambda: "out of file descriptors" in node.log.read_text())
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, before)
        assert [each.result().offset for each in sent] == [1, 2, 3]
    assert node.stop() == 0
    assert "stopped cleanly" in node.log.read_text()
    assert "Traceback" not in node.log.read_text()


def test_segments_stay_below_the_limit_on_the_size_of_files(tmp_path: Path) -> None:
    node = Node(tmp_path / "data", before=["/bin/sh", "-c", 'ulimit -f 4096; exec "$@"', "sh"])
    Shell(node.address)("topics", "create", "t")
    with Producer(bootstrap_servers=node.address, linger_ms=0) as producer:
        assert [producer.send("t", LARGE).result().offset for _ in range(12)] == [*range(12)]
    assert node.stop() == 0
    assert len([*node.data.glob("t-0/*.log")]) > 1


def test_a_request_that_runs_out_of_memory_closes_only_its_connection(tmp_path: Path) -> None:
    node = Node(tmp_path / "data")
    shell, pid = Shell(node.address), node.process.pid
    host, port = node.address.rsplit(":", 1)
    shell("topics", "create", "t")
    shell("produce", "t", stdin=b"before\n")
    before = resource.prlimit(pid, resource.RLIMIT_AS)
    mapped = int(Path(f"/proc/{pid}/statm").read_text().split()[0]) * resource.getpagesize()
    resource.prlimit(pid, resource.RLIMIT_AS, (mapped + (16 << 20), before[1]))
    size = 90 << 20
    with socket.create_connection((host, int(port)), PATIENCE_S) as link, suppress(OSError):
        link.sendall(size.to_bytes(4, "big") + bytes(size - 1))
    eventually(lambda: "out of memory" in node.log.read_text(), node.log.read_text)
    resource.prlimit(pid, resource.RLIMIT_AS, before)
    shell("produce", "t", stdin=b"after\n")
    assert node.stop() == 0


@pytest.fixture
def memory_cgroup() -> Iterator[Path]:
    """A new control group below this process' own, with a limit of `MEMORY_BYTES`."""
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().split())
    parent = f"memory{groups['memory']}" if "memory" in groups else f".{groups['']}"
    group = Path("/sys/fs/cgroup", parent, f"barnabas-test-{os.getpid()}")
    try:
        group.mkdir()
    except OSError as error:
        absent(f"the right to make a control group ({error})")
    try:
        names = ("memory.max", "memory.limit_in_bytes")
        if not (limits := [group / name for name in names if (group / name).exists()]):
            absent("a control group with the memory controller")
        limits[0].write_text(str(MEMORY_BYTES))
        yield group
    finally:
        eventually(lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


def read_slowly(address: str, ended: threading.Event) -> None:
    """Ask for as much as a Fetch may return, and take it at 80 kB/s."""
    wanted = [FetchPartition(n, partition_max_bytes=50 << 20) for n in range(PARTITIONS)]
    fetch = FetchRequest(
        max_wait_ms=100, min_bytes=1, topics=[FetchTopic("plain", partitions=wanted)]
    )
    host, port = address.rsplit(":", 1)
    while not ended.is_set():
        # The node closes a connection that holds memory which others need.
        with suppress(OSError), socket.create_connection((host, int(port)), 1) as link:
            link.sendall(request(fetch, 11) * 20)
            while link.recv(8192) and not ended.wait(0.1):
                pass


@pytest.mark.release
def test_a_node_stays_within_a_cgroup_memory_limit(tmp_path: Path, memory_cgroup: Path) -> None:
    """It writes four times its memory, compacts two million keys, and has 40 readers that lag."""
    enter = ["/bin/sh", "-c", f'echo $$ > {memory_cgroup}/cgroup.procs && exec "$@"', "sh"]
    node = Node(tmp_path / "data", "--override", "log.cleaner.backoff.ms=500", before=enter)
    shell, ended = Shell(node.address), threading.Event()
    readers = [threading.Thread(target=read_slowly, args=(node.address, ended)) for _ in range(40)]
    try:
        shell("topics", "create", "plain", "--partitions", str(PARTITIONS))
        compact = ["--config", "cleanup.policy=compact", "--config", "segment.bytes=33554432"]
        shell("topics", "create", "table", *compact)
        for each in readers:
            each.start()
        rounds, keys = 40, 100_000
        with Producer(bootstrap_servers=node.address, buffer_memory=MEMORY_BYTES) as producer:
            for number in range(rounds):
                for key in range(number % 20 * keys, (number % 20 + 1) * keys):
                    producer.send("table", b"%d" % number, key=b"%032d" % key)
                for index in range(4 * MEMORY_BYTES // len(LARGE) // rounds):
                    producer.send("plain", LARGE, partition=index % PARTITIONS)
        eventually(lambda: "compacted table-0" in node.log.read_text(), node.log.read_text)
        with Admin(bootstrap_servers=node.address) as admin:
            assert admin.list_offsets({("table", 0): -1})["table", 0].offset == rounds * keys
    finally:
        ended.set()
        for each in filter(threading.Thread.is_alive, readers):
            each.join()
        code = node.stop()
    assert code == 0, node.log.read_text()
    assert "has stopped, and is tried again" not in node.log.read_text()
    events = [memory_cgroup / name for name in ("memory.events", "memory.oom_control")]
    assert "oom_kill 0" in next(each for each in events if each.exists()).read_text()

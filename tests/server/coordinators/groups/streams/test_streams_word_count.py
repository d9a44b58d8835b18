"""Java's word count with `group.protocol=streams`, and Kafka's tool for such groups."""

import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import cast

import pytest

from barnabas.admin import NewTopic
from barnabas.server.config.cluster import cluster_properties
from barnabas.sync import Admin
from tests.interop.fixtures import MakeTopic
from tests.interop.kafka import HOST, Node, java_command, java_tool
from tests.interop.members import QUICK_GROUPS
from tests.interop.programs import SMALL_HEAP
from tests.server.clients.word_count import PARTITIONS, Counts, say
from tests.support.clusters import Member
from tests.support.topics import create_topics
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java"), pytest.mark.timeout(900)]

GROUP = "count"
STREAMS = "group.protocol=streams"
STOP_SECONDS = 120
QUICK = {
    "group.streams.min.heartbeat.interval.ms": "100",
    "group.streams.heartbeat.interval.ms": "500",
    "group.streams.initial.rebalance.delay.ms": "0",
}


@pytest.fixture(scope="module")
def node_settings() -> dict[str, str]:
    return QUICK_GROUPS | QUICK


@contextmanager
def instance(
    address: str, topics: tuple[str, str], directory: Path, *settings: str
) -> Iterator[subprocess.Popen[bytes]]:
    """A running instance. It is stopped cleanly, unless it was killed."""
    arguments = (address, f"{GROUP}-{topics[0]}", *topics, "exactly_once_v2", str(directory))
    command = java_command("WordCount", *arguments, *settings, options=SMALL_HEAP)
    with (
        directory.with_suffix(".log").open("ab") as log,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log) as process,
    ):
        try:
            yield process
            process.communicate(timeout=STOP_SECONDS)
        finally:
            process.kill()


def tool(address: str, *arguments: str) -> str:
    """The output of kafka-streams-groups.sh."""
    name = "org.apache.kafka.tools.streams.StreamsGroupCommand"
    return java_tool(name, "--bootstrap-server", address, *arguments).stdout


def exact(said: Counter[str]) -> dict[str, list[int]]:
    return {word: list(range(1, total + 1)) for word, total in said.items()}


def test_a_word_count_is_exact_and_the_tool_shows_its_group(
    node: Node, make_topic: MakeTopic, tmp_path: Path, seed: int
) -> None:
    topics = (make_topic(PARTITIONS), make_topic(PARTITIONS))
    group = f"{GROUP}-{topics[0]}"
    describe = (node.address, "--describe", "--group", group)
    said = say(node, topics[0], Random(seed))
    with closing(Counts(node, topics[1])) as counts:
        with instance(node.address, topics, tmp_path / "state", STREAMS):
            counts.until(said.total())
            assert group in tool(node.address, "--list").split()
            assert "ACTIVE: 0:[0,1]; 1:[0,1];" in tool(*describe, "--members")
            assert topics[0] in tool(*describe, "--offsets")
        assert counts.found == exact(said)


@pytest.mark.release
def test_a_stopped_classic_application_continues_and_the_tool_resets_and_deletes_it(
    node: Node, make_topic: MakeTopic, tmp_path: Path, seed: int
) -> None:
    topics = (make_topic(PARTITIONS), make_topic(PARTITIONS))
    group, chance = f"{GROUP}-{topics[0]}", Random(seed)
    said: Counter[str] = Counter()
    with closing(Counts(node, topics[1])) as counts:
        for protocol in ("group.protocol=classic", STREAMS):
            said += say(node, topics[0], chance)
            with instance(node.address, topics, tmp_path / "state", protocol):
                counts.until(said.total())
            with Admin(bootstrap_servers=node.address) as admin:
                eventually(lambda: admin.list_groups()[group].state == "Empty")
        assert counts.found == exact(said)
    assert "Empty" in tool(node.address, "--describe", "--group", group, "--state")
    reset = ("--reset-offsets", "--group", group, "--input-topic", topics[0], "--to-earliest")
    assert topics[0] in tool(node.address, *reset, "--execute")
    assert "successful" in tool(
        node.address, "--delete", "--group", group, "--delete-all-internal-topics"
    )
    assert group not in tool(node.address, "--list").split()


@pytest.mark.release
def test_a_word_count_is_exact_while_instances_and_nodes_are_killed(
    tmp_path: Path, seed: int
) -> None:
    nodes = [Member(tmp_path, node_id) for node_id in (1, 2, 3)]
    voters = {node.node_id: (HOST, node.port + 1) for node in nodes}
    settings = QUICK | {
        "group.streams.min.session.timeout.ms": "6000",
        "group.streams.session.timeout.ms": "6000",
        "group.streams.num.standby.replicas": "1",
        "default.replication.factor": "3",
    }
    address, topics, chance = ",".join(n.address for n in nodes), ("in", "out"), Random(seed)
    cluster = cast("Node", SimpleNamespace(address=address))
    said: Counter[str] = Counter()
    with ExitStack() as stack:
        for node in nodes:
            stack.callback(node.kill)
            node.configure(
                {**cluster_properties(node.node_id, HOST, node.port, voters, brokers=3), **settings}
            )
            node.format()
            node.launch()
        for node in nodes:
            node.wait_until_serving()
        create_topics(address, [NewTopic(name, PARTITIONS) for name in topics])
        counts = stack.enter_context(closing(Counts(cluster, topics[1])))

        def start(number: int) -> subprocess.Popen[bytes]:
            own = (STREAMS, f"application.server=instance{number}:80")
            return stack.enter_context(instance(address, topics, tmp_path / f"state{number}", *own))

        def feed() -> None:
            """Returns while a part of the new lines is probably still being counted."""
            before = said.total()
            said.update(say(cluster, topics[0], chance))
            counts.until(before + 1)

        running = [start(0), start(1)]
        for number, node in enumerate(nodes):  # one of them is the group's coordinator
            feed()
            running[number % 2].kill()
            running[number % 2].wait()
            running[number % 2] = start(number % 2 if number else 2)
            feed()
            node.kill()
            feed()
            node.launch()
            node.wait_until_serving()
        counts.until(said.total())
        assert counts.found == exact(said)
        assert [process.poll() for process in running] == [None, None]

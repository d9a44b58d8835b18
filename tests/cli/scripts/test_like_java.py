"""Each command line gives the exit code and the output that Java's tool gives."""

from __future__ import annotations

import re
import shlex
from contextlib import ExitStack
from pathlib import Path

import pytest

from barnabas.sync import Consumer
from barnabas.testing import Broker, Cluster
from tests.cli.scripts.running import Result, script
from tests.cli.scripts.stories import FILES, STORIES, WITH_MEMBERS
from tests.interop.kafka import java_tool
from tests.support.served import FAST
from tests.support.waiting import PATIENCE_S, attempts

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]

TOOLS = "org.apache.kafka.tools"
CLASSES = {
    "kafka-topics": f"{TOOLS}.TopicCommand",
    "kafka-console-producer": f"{TOOLS}.ConsoleProducer",
    "kafka-console-consumer": f"{TOOLS}.consumer.ConsoleConsumer",
    "kafka-consumer-groups": f"{TOOLS}.consumer.group.ConsumerGroupCommand",
    "kafka-configs": f"{TOOLS}.ConfigCommand",
    "kafka-broker-api-versions": f"{TOOLS}.BrokerApiVersionsCommand",
    "kafka-cluster": f"{TOOLS}.ClusterTool",
    "kafka-storage": "kafka.tools.StorageTool",
}
RANDOM = r"(?m)(?:(?<=Id: )|(?<=ID: )|(?<=directory.id=)|^)[\w-]{22}(?![\w-])|(?<=CreateTime:)\d+"
OWN_WORDS = (
    r"(?<=command : ).*no\.such.*|(?<=command : ).*[Tt]imed out.*|(?<=command failed due to ).*"
)
"""Causes that the scripts name in their own words."""
ON_STDERR = r"Option --(?:consumer-)?property is deprecated.*\n"


def java(line: str, stdin: bytes = b"") -> Result:
    name, *arguments = shlex.split(line)
    done = java_tool(CLASSES[name], *arguments, stdin=stdin.decode(), check=False)
    return Result(done.returncode, re.sub(ON_STDERR, "", done.stdout), done.stderr)


def comparable(line: str, result: Result) -> Result:
    # First, since a name with five digits is as long as an id.
    out = re.sub(r"(?m)^console-consumer-\d+", "console-consumer", result.out)
    out = re.sub(f"{RANDOM}|{OWN_WORDS}", "*", out)
    if line.startswith("kafka-consumer-groups") and "--list" in line:  # Java's is a hash order
        out = "\n".join(sorted(re.sub(" +", " ", out).split("\n")))
    if line.startswith("kafka-storage format"):  # so is that of the directories
        out = "\n".join(sorted(out.split("\n")))
    notices = re.findall(r"Processed a total.*|Consumer group .*|WARN: No action", result.err)
    return Result(result.code, out, "\n".join(notices))


def told(story: str, tool, directory: Path, closed_port: int) -> list[Result]:
    directory.mkdir()
    for name, text in FILES.items():
        (directory / name).write_text(text.replace("$D", str(directory)))
    results = []
    with Broker(FAST) as broker:
        places = {
            "$B": f"127.0.0.1:{broker.port}",
            "$P": str(broker.port),
            "$X": f"127.0.0.1:{closed_port}",
            "$D": str(directory),
        }
        for line in story.strip().split("\n"):
            command, _, stdin = line.partition(" <<< ")
            for name, place in places.items():
                command = command.replace(name, place)
            stdin = stdin.replace(r"\n", "\n").replace(r"\t", "\t").replace(r"\r", "\r")
            code, out, err = tool(command, stdin.encode())
            out = out.replace(str(broker.port), "PORT").replace(str(directory), "$D")
            results.append(Result(code, out, err))
    return results


@pytest.mark.parametrize("name", STORIES)
def test_command_sequences_give_javas_output_and_exit_codes(
    name: str, tmp_path: Path, free_port: int
) -> None:
    lines = STORIES[name].strip().split("\n")
    ours = told(STORIES[name], script, tmp_path / "ours", free_port)
    theirs = told(STORIES[name], java, tmp_path / "java", free_port)
    differences = []
    for line, our, their in zip(lines, ours, theirs, strict=True):
        if comparable(line, our) != comparable(line, their) or (our.code and not our.err + our.out):
            differences.append(f"{line}\n  ours: {our}\n  Java: {their!r:.3000}")
    assert not differences, "\n".join(differences)


def test_groups_with_members_give_javas_output() -> None:
    with Broker(FAST) as broker, ExitStack() as members:
        address = broker.bootstrap_servers
        broker.create_topic("t", partitions=1)
        script(f"kafka-console-producer --bootstrap-server {address} --topic t", b"1\n2\n")
        for protocol, instance in (("classic", None), ("consumer", "static")):
            consumer = Consumer(
                "t",
                bootstrap_servers=address,
                group_id=protocol,
                group_protocol=protocol,
                group_instance_id=instance,
                auto_offset_reset="earliest",
                enable_auto_commit=False,
            )
            members.enter_context(consumer)
            assert consumer.get_many(1, timeout_ms=int(PATIENCE_S * 1000))
            consumer.commit()
        for line in WITH_MEMBERS.replace("$B", address).strip().split("\n"):
            assert comparable(line, script(line)) == comparable(line, java(line)), line


def test_a_cluster_with_a_stopped_broker_gives_javas_output() -> None:
    with Cluster(3) as cluster:
        server = f"--bootstrap-server {cluster.node(1).bootstrap_servers}"
        topics = f"kafka-topics {server}"
        script(f"{topics} --create --topic t --replica-assignment 1:2,2:3,3:1")
        script(f"{topics} --create --topic alone --replica-assignment 3")
        cluster.wait_until_in_sync()
        cluster.stop(3)
        for _ in attempts("the stopped broker's removal"):
            if script(f"{topics} --describe --under-replicated-partitions").out.count("\n") == 3:
                break
        for line in (
            f"{topics} --describe",
            f"{topics} --describe --under-replicated-partitions",
            f"{topics} --describe --unavailable-partitions",
            f"{topics} --describe --under-min-isr-partitions",
            f"{topics} --describe --at-min-isr-partitions",
            f"kafka-cluster list-endpoints {server} --include-fenced-brokers",
        ):
            ours, theirs = script(line), java(line)
            assert ours.out
            assert sorted(ours.out.split("\n")) == sorted(theirs.out.split("\n")), line

"""Each command line gives the exit code and the output that Java's tool gives."""

import re
import shlex
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import pytest

from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.sync import Consumer
from barnabas.testing import Broker, Cluster
from tests.cli.scripts.running import Result, script
from tests.cli.scripts.stories import FILES, STORIES, WITH_MEMBERS
from tests.interop.kafka import java_tool
from tests.support.served import FAST
from tests.support.waiting import PATIENCE_S, attempts, eventually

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
    "kafka-acls": f"{TOOLS}.AclCommand",
    "kafka-get-offsets": f"{TOOLS}.GetOffsetShell",
    "kafka-delete-records": f"{TOOLS}.DeleteRecordsCommand",
    "kafka-leader-election": f"{TOOLS}.LeaderElectionCommand",
    "kafka-reassign-partitions": f"{TOOLS}.reassign.ReassignPartitionsCommand",
    "kafka-metadata-quorum": f"{TOOLS}.MetadataQuorumCommand",
    "kafka-producer-perf-test": f"{TOOLS}.ProducerPerformance",
    "kafka-consumer-perf-test": f"{TOOLS}.ConsumerPerformance",
}
WITH_ACLS = {"authorizer.class.name": STANDARD_AUTHORIZER, "super.users": "User:ANONYMOUS"}
RANDOM = r"(?m)(?:(?<=Id: )|(?<=ID: )|(?<=directory.id=)|^)[\w-]{22}(?![\w-])|(?<=CreateTime:)\d+"
OWN_WORDS = (
    r"(?<=command : ).*no\.such.*|(?<=command : ).*[Tt]imed out.*|(?<=command failed due to ).*"
)
"""Causes that the scripts name in their own words."""
ON_STDERR = r"Option --(?:consumer-)?property is deprecated.*\n"


def java(line: str, stdin: bytes = b"") -> Result:
    name, *arguments = shlex.split(line)
    main = arguments.pop(0) if name == "kafka-run-class" else CLASSES[name]
    done = java_tool(main, *arguments, stdin=stdin.decode(), check=False)
    return Result(done.returncode, re.sub(ON_STDERR, "", done.stdout), done.stderr)


def without_what_varies(line: str, out: str) -> str:
    """Leaves out stack traces, hash orders and measurements."""
    if line.startswith("kafka-acls"):
        blocks = re.split(r"\n\n|(?<=`)\n", re.sub(r"(?s)(?<=\n)java\.lang.*", "", out))
        return str(sorted(sorted(re.split("[\t\n]", block)) for block in blocks))
    if line.startswith("kafka-reassign-partitions"):  # Java lacks one line break
        return re.sub(
            r"(?s)(?<=^Error: ).*| +Use --additional.*|(?<=moves are active\.)\n", "", out
        )
    if line.startswith("kafka-metadata-quorum"):
        return re.sub(
            r"(?<=ClusterId: {14})\S{22}|(?<=[\t:])\d+ *|(?<=ago) +|(?<=Ms:   )\d+|(?<=mark: {10})\d+|(?<=Lag: {9})\d+",
            "*",
            out,
        )
    if line.startswith("kafka-producer-perf-test"):
        out = re.sub(r"(?m)^.*max latency\.\n", "", out)  # on a slow machine
        return re.sub(r"(?<=, | \()\d+([.\d]*)", lambda m: "*" * len(m[1]), out)
    if line.startswith("kafka-consumer-perf-test"):
        time, rate = r"\d{4}-\d\d-\d\d (?:\d\d:){3}\d{3}", r"-?(?:\d+\.\d{4}|Infinity|NaN)"
        row = rf"{time}, {time}, (\S+), {rate}, (\d+), {rate}, \d+, -?\d+, {rate}, {rate}"
        return re.sub(row, r"\1 MB, \2 records", out)
    return out


def comparable(line: str, result: Result) -> Result:
    # First, since a name with five digits is as long as an id.
    out = re.sub(r"(?m)^console-consumer-\d+", "console-consumer", result.out)
    out = re.sub(f"{RANDOM}|{OWN_WORDS}", "*", out)
    if line.startswith("kafka-consumer-groups") and "--list" in line:  # Java's is a hash order
        out = "\n".join(sorted(re.sub(" +", " ", out).split("\n")))
    if line.startswith("kafka-storage format"):  # so is that of the directories
        out = "\n".join(sorted(out.split("\n")))
    out = without_what_varies(line, out)
    notices = re.findall(r"Processed a total.*|Consumer group .*|WARN: No action", result.err)
    return Result(result.code, out, "\n".join(notices))


def told(story: str, tool, directory: Path, closed_port: int) -> list[Result]:
    directory.mkdir()
    for name, text in FILES.items():
        (directory / name).write_text(text.replace("$D", str(directory)))
    results = []
    with Broker({**FAST, **(WITH_ACLS if "kafka-acls" in story else {})}) as broker:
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


@pytest.mark.release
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
            f"kafka-get-offsets {server} --topic t",
        ):
            ours, theirs = script(line), java(line)
            assert ours.out
            assert sorted(ours.out.split("\n")) == sorted(theirs.out.split("\n")), line


@pytest.mark.release
def test_moves_elections_and_the_quorum_of_a_cluster_give_javas_output(tmp_path: Path) -> None:
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    with Cluster(3) as cluster:
        server = f"--bootstrap-server {cluster.node(1).bootstrap_servers}"
        reassign, topic = f"kafka-reassign-partitions {server}", f"kafka-topics {server} --topic t"
        move = f"{reassign} --reassignment-json-file {tmp_path}/move.json"
        swap = move.replace("move.json", "swap.json")
        elect = f"kafka-leader-election {server} --election-type preferred --all-topic-partitions"

        def shows(text: str) -> None:
            for node in (1, 2, 3):
                line = f"kafka-topics --bootstrap-server {cluster.node(node).bootstrap_servers}"
                eventually(lambda line=line: text in script(f"{line} --describe").out, text)

        script(f"{topic} --create --replica-assignment 1:2")
        shows("Isr: 1,2")
        load = "--topic t --num-records 12 --record-size 900000 --throughput -1"
        assert script(f"kafka-producer-perf-test {server} {load}").code == 0
        outputs = {}
        for tool in (script, java):
            said = [tool(f"{move} --execute --throttle 1")]
            shows("Adding Replicas: 3")
            said += [tool(each) for each in (f"{reassign} --list", f"{move} --verify")]
            said += [tool(f"{swap} --execute"), tool(f"{move} --cancel")]
            shows("Replicas: 1,2\t")
            said.append(tool(f"{swap} --execute"))
            shows("Replicas: 2,1")
            said.append(tool(elect))
            shows("Leader: 2")
            # The first output has the file for a rollback, with the replicas' directories.
            (tmp_path / "back.json").write_text(said[0].out.split("\n")[2])
            back = move.replace("move.json", "back.json")
            said += [tool(f"{back} --execute --replica-alter-log-dirs-throttle 9999"), tool(elect)]
            shows("Leader: 1\tReplicas: 1,2")
            said.append(tool(f"{back} --verify"))
            outputs[tool] = [comparable(reassign, each) for each in said]
        assert outputs[script] == outputs[java]
        generate = f"{reassign} --generate --topics-to-move-json-file {tmp_path}/topics.json"
        assert script(f"{generate} --broker-list 3").code == 1
        assert re.search(r"Proposed.*\n.*\[(2,3|3,2)]", script(f"{generate} --broker-list 2,3").out)
        status = script(f"kafka-metadata-quorum {server} describe --status").out
        controllers = [f"--bootstrap-controller {a}" for a in re.findall(r'://([^"]+)', status)]
        assert len(controllers) == 3
        for where, view in product([server, *controllers], ["status", "replication"]):
            line = f"kafka-metadata-quorum {where} describe --{view}"
            assert comparable(line, script(line)) == comparable(line, java(line)), line

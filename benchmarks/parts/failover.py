"""Failover in three nodes of Barnabas beside three of Apache Kafka, all on this machine."""

import subprocess
import sys
import time
from collections.abc import Callable

from barnabas.sync import Admin
from benchmarks.frames import Topic
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts.keyed import java_program
from benchmarks.targets import Target, kafka_version, make_cluster
from tests.interop.replication.processes import ClusterNode, ProcessCluster

FAILOVER = Figure("failover", "s", "seconds", lower_is_better=True)
FAILOVER_PARTITIONS = 30
CRASH = Figure("longest delay, crash", "s", "seconds", lower_is_better=True)
SILENCE = Figure("longest delay, silent machine", "s", "seconds", lower_is_better=True)


def quorum_leader(admin: Admin) -> int:
    """The node that is the active controller."""
    return admin.describe_metadata_quorum().leader


def _prepare(
    cluster: ProcessCluster, target: Target, controller: Callable[[Admin], int], *, empty: bool
) -> tuple[Topic, ClusterNode]:
    """Restart the last victim. Return a new topic, and the controller, which leads a third of it."""
    for node in cluster.nodes:
        if node.process is None:
            node.launch()
    cluster.until("all brokers", lambda admin: len(admin.describe_cluster().brokers) == 3)
    topic = target.topic(FAILOVER_PARTITIONS, spread=True, empty=empty)
    cluster.until("the topic", lambda admin: topic.name in admin.list_topics())
    cluster.in_sync()
    with target.admin() as admin:
        victim = cluster.node(controller(admin))
        partitions = cluster.partitions(admin, [topic.name])
    if all(each.leader != victim.id for each in partitions):
        raise AssertionError(f"node {victim.id} leads no partition, so nothing would fail over")
    return topic, victim


def kill_controller(
    cluster: ProcessCluster, target: Target, controller: Callable[[Admin], int] = quorum_leader
) -> Side:
    """A round kills the controller, and writes to each partition with a new producer."""

    def one_round(_count: int) -> Values:
        topic, victim = _prepare(cluster, target, controller, empty=False)
        began = time.monotonic()
        victim.kill()
        target.write_to_each(topic)
        seconds = time.monotonic() - began
        target.drop(topic)
        return {"seconds": seconds}

    return Side(one_round)


def measure(run: Run) -> None:
    """The pause in writes when a node dies."""
    run.result.conditions.peer = kafka_version()
    with make_cluster("barnabas", run.folder) as ours, make_cluster("kafka", run.folder) as kafka:
        clusters = {"Barnabas": ours, "Kafka": kafka}
        sides = {name: kill_controller(it, Target(*it.nodes)) for name, it in clusters.items()}
        run.compare([FAILOVER], sides, Work(1, warm_up_seconds=0))


def under_an_application(
    cluster: ProcessCluster, target: Target, program: list[str], figure: Figure
) -> Side:
    """A round kills or freezes the controller while `program` runs, as in `programs/delays.py`."""

    def one_round(_count: int) -> Values:
        topic, victim = _prepare(cluster, target, quorum_leader, empty=True)
        command, pipe = [*program, target.address, topic.name], subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as application:
            assert application.stdout is not None
            if application.stdout.readline() != "steady\n":
                raise AssertionError("the application did not start")
            (victim.freeze if figure is SILENCE else victim.kill)()
            seconds = float(application.communicate("now\n")[0])
        if figure is SILENCE:
            victim.kill()  # A node that wakes up would lengthen the next round's timeouts.
        target.drop(topic)
        return {"seconds": seconds}

    return Side(one_round)


def lost_node(run: Run) -> None:
    """The longest delay of an application's records when a node crashes, or goes silent."""
    run.result.conditions.peer = kafka_version()
    python, java = [sys.executable, "-m", "benchmarks.programs.delays"], java_program("Delays.java")
    with make_cluster("barnabas", run.folder) as ours, make_cluster("kafka", run.folder) as kafka:
        contenders = {
            "Barnabas": (ours, Target(*ours.nodes), python),
            "Kafka": (kafka, Target(*kafka.nodes), java),
        }
        for figure in (CRASH, SILENCE):
            sides = {name: under_an_application(*it, figure) for name, it in contenders.items()}
            run.compare([figure], sides, Work(1, warm_up_seconds=0))

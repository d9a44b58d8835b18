"""The first thing that the doctor prints about a cluster in trouble is the cause."""

from types import SimpleNamespace

import pytest

from barnabas.client import link_failures
from barnabas.client.admin.cluster import BrokerDescription
from barnabas.client.admin.replicas import PartitionReassignment
from barnabas.client.admin.storage import LogDirDescription, StoredReplica
from barnabas.client.admin.topic_pages import PartitionDescription, TopicDescription
from barnabas.client.node_status import Condition, NodeStatus, Trouble
from barnabas.operations.doctor.findings import Finding, Level
from barnabas.operations.doctor.running import judge_cluster
from barnabas.operations.doctor.survey import SILENT, ClockOffset, ClusterFacts
from barnabas.wire.errors import ErrorCode

BROKERS = [BrokerDescription(n, f"h{n}", 9092, None) for n in (1, 2, 3)]
HOUR_MS = 3_600_000


def topic(isr, name="orders", replicas=(1, 2, 3), partitions=1):
    described = [PartitionDescription(n, 1, 0, replicas, isr, ()) for n in range(partitions)]
    return TopicDescription(name, bytes(16), False, tuple(described))


def judged(conditions=None, **changes) -> list[Finding]:
    """What is printed, in its order."""
    statuses = {n: NodeStatus(n, 1, tuple((conditions or {}).get(n, ()))) for n in (1, 2, 3)}
    seen = ClusterFacts("id", 1, BROKERS, {}, [topic((1, 2, 3))], [], {}, (), "h1:9092")
    seen = seen._replace(statuses=statuses, min_isr={"orders": 2})._replace(**changes)
    return sorted((f for f in judge_cluster(seen) if f.level), key=lambda each: -each.level)


def test_a_healthy_cluster_has_no_findings():
    assert judged(clocks={n: ClockOffset(HOUR_MS + n, 1) for n in (1, 2, 3)}) == []


@pytest.mark.parametrize("kind", [*Trouble, "of a later release"])
def test_a_cause_that_a_broker_reports_is_listed_before_its_effect(kind):
    first, *rest = judged({2: [Condition(kind, "h1:9092", "why")]}, topics=[topic((1, 3))])
    assert first.text.startswith("Broker 2")
    assert first.fix
    assert [each.area for each in rest] == ["partitions"]


def test_a_one_way_network_partition_names_the_unreachable_broker():
    cut = [Condition(Trouble.CANNOT_CONNECT, "h1:9092", "timed out")]
    cause, effect = judged({2: cut, 3: cut}, topics=[topic((1,))])
    assert "Brokers 2, 3 cannot connect to broker 1" in cause.text
    assert effect.level is Level.ERROR
    assert "below min.insync.replicas" in effect.text


def test_brokers_that_are_down_are_errors_once_partitions_stop():
    down = {
        "brokers": BROKERS[:1],
        "fenced": BROKERS[1:],
        "statuses": {1: NodeStatus(1, 1, (Condition(Trouble.CANNOT_CONNECT, "h2:9092", ""),))},
        "topics": [topic((1,), "__transaction_state", partitions=50)],
    }
    assert {each.level for each in judged(**down)} == {Level.WARNING}
    two, three, effect = judged(**down, min_isr={"__transaction_state": 2})
    assert (two.text[:8], three.text[:8]) == ("Broker 2", "Broker 3")
    assert effect.text.endswith(": __transaction_state. Transactions cannot begin or end there.")
    assert effect.fix == "Bring back brokers 2, 3."


def test_a_lost_quorum_does_not_blame_the_listeners():
    dead = {"h2:9092": "Connection refused", "h3:9092": SILENT}
    found = judged(quorum="No active controller answers.", unreachable=dead)
    assert [each.area for each in found] == ["quorum", "cluster", "cluster"]
    assert "advertise" not in str(found)


def test_without_zookeeper_no_quorum_is_blamed():
    away = (Condition(Trouble.NO_ZOOKEEPER, "zk:2181", ""),)
    (found,) = judged(statuses={n: NodeStatus(n, -1, away) for n in (1, 2, 3)})
    assert found.text.startswith("Brokers 1, 2, 3 cannot reach ZooKeeper at zk:2181")


@pytest.mark.parametrize(
    ("hours", "text"),
    [
        ((0, 720, 0), "broker 2 is 30 days ahead of"),
        ((5, 5, 0), "broker 3 is 5 hours behind"),
        ((-3, 0), "broker 1 is 3 hours behind"),
    ],
)
def test_the_clock_that_is_wrong_is_named(hours, text):
    (found,) = judged(clocks={n: ClockOffset(h * HOUR_MS, 5) for n, h in enumerate(hours, 1)})
    assert text in found.text


def test_a_reassignment_is_a_note_with_its_progress():
    directories = [
        LogDirDescription(n, "/d", ErrorCode.NONE, -1, -1, False, (replica,))
        for n, mib in ((1, 10), (2, 10), (3, 4))
        for replica in [StoredReplica("orders", 0, mib << 20, 0, False)]
    ]
    moves = {("orders", 0): PartitionReassignment((1, 2, 3), (3,), (2,))}
    (found,) = judged(topics=[topic((1, 2))], moves=moves, directories=directories)
    assert found.level is Level.NOTE
    assert found.text == "1 partition moving to broker 3 (40 % of 10.0 MiB copied): orders-0"


def test_failures_of_links_are_reported_while_they_last_and_are_bounded():
    clock = SimpleNamespace(now=0, monotonic_ms=lambda: clock.now)
    failures = link_failures.LinkFailures(clock)
    failures.failed(Trouble.CANNOT_CONNECT, "h:1", "refused")
    assert failures.conditions() == []
    clock.now += link_failures.PERSISTS_MS
    failures.failed(Trouble.CANNOT_CONNECT, "h:1", "refused")
    assert failures.conditions() == [Condition(Trouble.CANNOT_CONNECT, "h:1", "refused")]
    failures.worked("h:1")
    for number in range(1_000):
        failures.failed(Trouble.LOGIN_REFUSED, f"node {number}", "")
    assert len(failures.conditions()) == link_failures.MAX_SUBJECTS
    clock.now += link_failures.FORGET_MS
    assert failures.conditions() == []

"""The store's guarantees hold for racing writers, whatever befalls the leader."""

import pickle
import subprocess
import sys
from contextlib import ExitStack

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition

from barnabas.sync import EventStore
from barnabas.testing.checkers.stores import AppendCall, Logged, ReadCall, check_store
from tests.client.events.racing import Journal, logged
from tests.interop.replication.processes import ProcessCluster
from tests.sim.events_run import KINDS, EventsRun
from tests.support.paths import REPOSITORY
from tests.support.waiting import PATIENCE_S, attempts, eventually


@pytest.mark.simulated
@pytest.mark.seeds([1, 2], release=20, turn_s=30)
def test_a_simulated_history(seed):
    found = EventsRun(seed).run()
    assert not found, f"broken: {sorted({each.rule for each in found})}, first {found[0].text}"


@pytest.mark.slow
@pytest.mark.simulated
def test_every_kind_of_fault_fires():
    run = EventsRun(0, KINDS)
    assert run.run() == []
    assert run.fired == set(KINDS)
    assert run.journal.outcomes["conflict"]
    assert run.journal.repeats["stored"]
    assert run.journal.replays


def read_by_librdkafka(addresses, topic, partitions):
    settings = {"group.id": "check", "enable.partition.eof": True, "check.crcs": True}
    consumer = Consumer({"bootstrap.servers": addresses, "enable.auto.commit": False, **settings})
    consumer.assign([TopicPartition(topic, each, 0) for each in range(partitions)])
    left, found = set(range(partitions)), []
    for _ in attempts("the end of the topic", pause=0):
        for each in consumer.consume(10_000, 0.1):
            if each.error() is None:
                where = each.partition(), each.offset()
                found.append(logged(*where, each.key(), each.headers(), each.value()))
            elif each.error().code() == KafkaError._PARTITION_EOF:
                left.discard(each.partition())
        if not left:
            break
    consumer.close()
    return found


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize(
    ("partitions", "faults"),
    [(1, "kill"), (1, "freeze kill kill_all freeze kill"), (3, "kill freeze kill_all kill freeze")],
)
def test_a_history_of_real_processes(tmp_path, partitions, faults):
    names = ("one", "two")
    with ProcessCluster(tmp_path, ["barnabas"] * 3) as cluster, ExitStack() as stack:
        EventStore("accounts", bootstrap_servers=cluster.address, partitions=partitions).close()
        program = [sys.executable, "-m", "tests.client.events.racing", cluster.address, "accounts"]
        writers = [subprocess.Popen([*program, name, tmp_path], cwd=REPOSITORY) for name in names]
        for writer in writers:
            stack.enter_context(writer)
            stack.callback(writer.kill)

        def stored():
            assert [writer.poll() for writer in writers] == [None, None]
            return sum(int(path.read_text()) for path in tmp_path.glob("*.stored"))

        def goes_on():
            wanted = stored() + 100
            eventually(lambda: stored() >= wanted, "more appends")

        def leader(admin):
            return max(cluster.partitions(admin, ["accounts"])[0].leader, 0)

        for fault in faults.split():
            cluster.in_sync(["accounts"])
            goes_on()
            node = cluster.node(cluster.until("a leader", leader))
            if fault == "freeze":
                node.freeze()
                goes_on()
                node.thaw()
            elif fault == "kill":
                node.kill()
                goes_on()
                node.launch()
            else:
                cluster.kill()
                cluster.start()
        goes_on()
        (tmp_path / "stop").touch()
        assert [writer.wait(PATIENCE_S) for writer in writers] == [0, 0]
        journal, part = Journal(), Journal()
        for name in names:
            vars(part).update(pickle.loads((tmp_path / f"{name}.journal").read_bytes()))
            journal.add(part)
        log = read_by_librdkafka(cluster.address, "accounts", partitions)
    print(journal.outcomes, "repeated:", +journal.repeats, "events:", len(log))
    assert journal.check(log) == []
    assert journal.outcomes["conflict"]


LOG = [Logged(0, 0, "k", 1, "a"), Logged(0, 1, "k", 2, "b"), Logged(0, 2, "k", 3, "c")]
FIRST = AppendCall(0, 1, {"k": (0, ["a", "b"])}, "stored", {"k": 2}, (0, 0))
SECOND = AppendCall(4, 5, {"k": (2, ["c"])}, "unknown", {})
LOSER = AppendCall(2, 3, {"k": (0, ["x"])}, "conflict", {"k": 2})
READ = ReadCall(2, 3, "k", 2, 1, ["b"])


@pytest.mark.parametrize(
    ("rules", "log", "appends", "read"),
    [
        (set(), LOG, [FIRST, SECOND, LOSER], READ),
        (set(), LOG[:2], [FIRST, SECOND, LOSER], READ),
        ({"version", "lost"}, [*LOG[:2], LOG[2]._replace(version=2)], [FIRST, SECOND], READ),
        ({"gap"}, [*LOG[:2], LOG[2]._replace(offset=3)], [FIRST, SECOND], READ),
        ({"lost", "read"}, LOG[:1], [FIRST], READ),
        ({"lost"}, [*LOG, Logged(0, 3, "k", 4, "c")], [FIRST, SECOND], READ),
        ({"lost"}, LOG, [FIRST._replace(position=(0, 1)), SECOND], READ),
        ({"loser"}, LOG, [FIRST, SECOND._replace(outcome="refused")], READ),
        ({"forged"}, LOG, [FIRST], READ),
        ({"conflict"}, LOG, [FIRST, SECOND, LOSER._replace(versions={"k": 3})], READ),
        ({"read"}, LOG, [FIRST, SECOND], READ._replace(values=["x"])),
        ({"stale"}, LOG, [FIRST, SECOND], READ._replace(version=1, values=[])),
        (set(), LOG, [FIRST, SECOND], READ._replace(start=0.5, version=0, values=[])),
    ],
)
def test_the_checker_names_the_rule_that_is_broken(rules, log, appends, read):
    assert {rule for rule, *_ in check_store(log, appends, [read])} == rules

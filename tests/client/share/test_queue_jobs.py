"""`barnabas queues status` and `groups describe` show a queue's jobs, on any broker."""

import time
from datetime import timedelta

import pytest

from barnabas import due
from barnabas.sync import Admin, Producer, ShareConsumer
from barnabas.testing import Broker, Cluster
from tests.client.share.jobs import take
from tests.support.node import Shell
from tests.support.served import FAST
from tests.support.waiting import eventually

pytestmark = pytest.mark.processes


def fill(address, name, partitions):
    """Give each partition a job that is an hour old, and one that is due in an hour."""
    with Admin(bootstrap_servers=address) as admin, Producer(bootstrap_servers=address) as producer:
        admin.create_queue(name, partitions=partitions)
        for n in range(partitions):
            producer.send(name, b"now", partition=n, timestamp_ms=int(time.time() - 3600) * 1000)
            producer.send(name, b"later", partition=n, headers=due(timedelta(hours=1)))


def states(sh, group):
    [row] = sh.json("queues", "status", group)
    return row["ready"], row["running"], row["delayed"], row["unfinished"], row["exact"]


@pytest.mark.depends_on_broker
def test_a_queue_without_workers_shows_what_its_broker_knows(served):
    sh = Shell(served.bootstrap_servers)
    fill(served.bootstrap_servers, "counted", 2)
    is_ours = isinstance(served, Broker)
    assert states(sh, "counted") == ((2, 0, 2, 4, True) if is_ours else (None,) * 3 + (4, False))
    assert 3600 <= sh.json("queues", "status", "counted")[0]["oldest_seconds"] < 7200
    described = sh("groups", "describe", "counted").decode()
    assert "no workers" in described
    assert "behind       3," in described
    assert "assigned" not in described
    assert "GROUP_ID_NOT_FOUND" in "".join(map(str, sh.fail("queues", "status", "nobody")))


def test_a_node_of_0_7_gives_only_upper_bounds(monkeypatch):
    monkeypatch.setattr("barnabas.server.handlers.describe_share_group_offsets.JOBS", -1)
    with Broker(FAST) as broker:
        fill(broker.bootstrap_servers, "jobs", 1)
        row = Shell(broker.bootstrap_servers)("queues", "status").decode().splitlines()[1].split()
        assert row[:6] == ["jobs", "jobs", "?", "?", "?", "<=2"]


@pytest.mark.release
def test_the_counts_of_three_nodes_survive_a_change_of_leader():
    with Cluster(3, FAST) as cluster:
        sh = Shell(cluster.bootstrap_servers)
        fill(cluster.bootstrap_servers, "jobs", 3)
        assert states(sh, "jobs") == (3, 0, 3, 6, True)
        with ShareConsumer("jobs", bootstrap_servers=sh.address, group_id="jobs") as worker:
            done, *running = take(worker, 3)
            worker.accept(done)
            for job in running:
                worker.renew(job)
            eventually(lambda: states(sh, "jobs") == (0, 2, 3, 5, True))
        cluster.kill(cluster.leader("jobs", done.partition))
        eventually(lambda: states(sh, "jobs") == (2, 0, 3, 5, True))

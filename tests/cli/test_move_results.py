"""A command that waits for moves says how they have really ended."""

import subprocess
import sys
from contextlib import contextmanager

import pytest

from barnabas.admin import ConfigResource, ResourceType
from barnabas.sync import Admin
from barnabas.testing import Broker, Cluster
from tests.cli.placing import create, fill
from tests.support.clusters import barnabas
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

DRAIN = "rebalance --drain 3 --execute"


@pytest.fixture
def cluster():
    config = {"barnabas.balancer.enable": False, "replica.fetch.max.bytes": 1_000}
    with Cluster(3, config, controllers=1) as cluster:
        create(cluster, "t", [3], [3], [3])
        for _ in range(20):
            fill(cluster, "t", *[50_000] * 3)
        yield cluster


@contextmanager
def waiting(cluster, words):
    """Run a command, until its first move has begun. Yields it, and an `Admin`."""
    at = ["--throttle=1", "--max-moves=1", "-b", cluster.bootstrap_servers]
    command = [sys.executable, "-m", "barnabas", "cluster", *words.split(), *at]
    with (
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        subprocess.Popen(
            command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
        ) as run,
    ):
        try:
            eventually(lambda: any(key[0] == "t" for key in admin.list_partition_reassignments()))
            yield run, admin
        finally:
            run.kill()


def unthrottle(cluster):
    rates = [f"--delete={side}.replication.throttled.rate" for side in ("leader", "follower")]
    for broker in (1, 2, 3):
        barnabas("configs", "alter", "broker", broker, *rates, "-b", cluster.bootstrap_servers)


@pytest.mark.release
@pytest.mark.parametrize(
    ("words", "cancel"),
    [
        (DRAIN, "rebalance"),
        ("rebalance --topic t --replication-factor 3 --execute", "rebalance"),
        ("decommission 3", "decommission 3"),
    ],
)
def test_a_cancelled_command_fails_and_moves_no_more(cluster, words, cancel):
    at = ("-b", cluster.bootstrap_servers)
    with waiting(cluster, words) as (run, _):
        barnabas("cluster", *cancel.split(), "--cancel", *at)
        said = run.communicate()[1]
    assert (run.returncode, "Done" in said, "cancelled" in said) == (1, False, True)
    assert [cluster.replicas("t", n) for n in range(3)] == [[3]] * 3
    barnabas("cluster", *words.split(), *at)  # as the message advises
    eventually(lambda: all(cluster.replicas("t", n) != [3] for n in range(3)))


def test_a_lifted_cordon_stops_a_decommission_between_its_moves(cluster):
    at = ("-b", cluster.bootstrap_servers)
    with waiting(cluster, "decommission 3") as (run, _):
        barnabas("configs", "alter", "broker", 3, "--delete=cordoned.log.dirs", *at)
        unthrottle(cluster)
        said = run.communicate()[1]
    assert (run.returncode, "cordon is lifted" in said) == (1, True)
    assert any(cluster.replicas("t", n) == [3] for n in range(3))


def test_a_cancelled_command_removes_the_throttles_of_its_other_topics(cluster):
    create(cluster, "u", [3])
    with waiting(cluster, DRAIN) as (run, admin):
        barnabas("cluster", "rebalance", "--cancel", "--topic=t", "-b", cluster.bootstrap_servers)
        assert run.wait() == 1
        other = ConfigResource(ResourceType.TOPIC, "u")
        name = "leader.replication.throttled.replicas"
        eventually(lambda: not admin.describe_configs([other])[other][name].value)


def test_a_cancelled_emptying_of_a_disk_does_not_begin_again(tmp_path):
    first, second = tmp_path / "a", tmp_path / "b"
    config = {
        "log.dirs": f"{first},{second}",
        "replica.alter.log.dirs.io.max.bytes.per.second": 1_000,
    }
    with Broker(config, directory=tmp_path) as node:
        node.create_topic("t", partitions=2)
        for _ in range(20):
            fill(node, "t", 200_000, 200_000)
        words = ["cluster", "empty-disk", "1", str(second), "-b", node.bootstrap_servers]
        with subprocess.Popen([sys.executable, "-m", "barnabas", *words]) as run:
            try:
                eventually(lambda: list(first.glob("*-future")))
                barnabas(*words, "--cancel")
                assert run.wait() == 1
            finally:
                run.kill()
        assert list(second.glob("t-?"))


def test_a_drain_names_a_topic_that_was_deleted_meanwhile(cluster):
    with waiting(cluster, DRAIN) as (run, admin):
        admin.delete_topics(["t"])
        said = run.communicate()[1]
    assert (run.returncode, "Done" in said, "not in sync" in said) == (0, False, False)
    assert "Deleted meanwhile: t. The rest: 0 partitions reassigned" in said


def test_a_drain_fails_if_somebody_changes_its_target(cluster):
    with waiting(cluster, DRAIN) as (run, admin):
        (key,) = admin.list_partition_reassignments()
        admin.alter_partition_reassignments({key: [3, 1, 2]})
        unthrottle(cluster)
        said = run.communicate()[1]
    assert (run.returncode, "Done" in said) == (1, False)
    assert f"do not have the planned replicas: t-{key[1]}" in said

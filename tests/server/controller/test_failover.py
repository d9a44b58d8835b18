"""Three nodes in this process: kills, restarts and cut links under load."""

import logging
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest

from barnabas.testing import Cluster
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.support.clusters import Load, barnabas
from tests.support.waiting import eventually

NEVER = {"broker.session.timeout.ms": 3_600_000}
"""With this, only a refused connection or a controlled shutdown moves a leader."""


@pytest.fixture(autouse=True)
def _no_errors_logged(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    yield
    logged = [each for each in caplog.get_records("call") if each.levelno >= logging.ERROR]
    assert not logged


@pytest.mark.slow
def test_leaders_move_without_a_session_timeout_when_a_process_dies(new_cluster) -> None:
    with new_cluster(3, NEVER) as cluster:
        cluster.create_topic("t", 3)
        with Load(cluster.bootstrap_servers, "t", 3) as load:
            for active in (False, True):
                load.flows()
                others = set(cluster.running) - {cluster.controller}
                victim = cluster.controller if active else min(others)
                cluster.kill(victim)
                cluster.wait_until_in_sync()
                assert victim not in cluster.isr("t", 0)
                load.flows()
                cluster.start(victim)
                cluster.wait_until_in_sync()
                assert cluster.isr("t", 0) == [1, 2, 3]
        load.check()


@pytest.mark.release
@pytest.mark.slow
def test_a_rolling_restart_moves_leadership_before_each_stop(new_cluster) -> None:
    with new_cluster(3, NEVER) as cluster:
        cluster.create_topic("t", 3)
        with Load(cluster.bootstrap_servers, "t", 3) as load:
            for node_id in (1, 2, 3):
                load.flows()
                cluster.stop(node_id)
                assert node_id not in [cluster.leader("t", n) for n in range(3)]
                cluster.start(node_id)
                cluster.wait_until_in_sync()
            barnabas("cluster", "elect-leaders", "-b", cluster.bootstrap_servers)
            assert sorted(cluster.leader("t", n) for n in range(3)) == [1, 2, 3]
        load.check()


@pytest.mark.slow
def test_an_isolated_node_is_fenced_after_its_session_and_rejoins(new_cluster) -> None:
    config = {
        "broker.session.timeout.ms": 2_000,
        "broker.heartbeat.interval.ms": 200,
        "leader.imbalance.check.interval.seconds": 1,
    }
    with new_cluster(3, config) as cluster:
        cluster.create_topic("t", 3)
        victim = min(set(cluster.running) - {cluster.controller})
        led = next(n for n in range(3) if cluster.replicas("t", n)[0] == victim)
        cluster.isolate(victim)
        eventually(lambda: cluster.leader("t", led) not in (victim, -1))
        cluster.heal()
        eventually(lambda: cluster.leader("t", led) == victim, "the preferred leader")


def test_a_dedicated_controller_and_a_broker_restart_under_load() -> None:
    with Cluster(2, NEVER, controllers=1) as cluster:
        assert cluster.controller == 101
        barnabas("topics", "create", "t", "--partitions", 2, "-b", cluster.bootstrap_servers)
        with Load(cluster.bootstrap_servers, "t", 2) as load:
            load.flows()
            cluster.restart(101)
            cluster.restart(1)
            cluster.wait_until_in_sync()
            load.flows()
        load.check()


@patch("barnabas.server.metadata.controller.log_comparison.CANDIDATE_WAIT_MS", 1_000)
@pytest.mark.slow
def test_two_of_three_are_enough_after_all_died_and_an_empty_disk_catches_up(
    tmp_path: Path,
) -> None:
    config = {"broker.session.timeout.ms": 2_000, "broker.heartbeat.interval.ms": 200}
    with Cluster(3, config, directory=tmp_path, controllers=1) as cluster:
        cluster.create_topic("t", 3)
        with Load(cluster.bootstrap_servers, "t", 3) as load:
            load.flows()
        cluster.wait_until_in_sync()
        for node_id in (101, 1, 2, 3):
            cluster.kill(node_id)
        shutil.rmtree(tmp_path / "node-3")
        cluster.start(101, 1, 2)
        eventually(lambda: all(cluster.leader("t", n) in (1, 2) for n in range(3)))
        cluster.start(3)
        cluster.wait_until_in_sync()
        cluster.stop(1)

        def leads_once_elected() -> bool:
            barnabas("cluster", "elect-leaders", "-b", cluster.bootstrap_servers, ok=None)
            return 3 in [cluster.leader("t", n) for n in range(3)]

        eventually(leads_once_elected)
        load.check()


@pytest.mark.slow
@pytest.mark.parametrize("committed", [False, True])
def test_topics_are_created_and_deleted_while_the_controller_changes(committed) -> None:
    """A pause of the test's process is enough for a controller to resign in the middle of a change."""

    def interrupt_next_change():
        node_id = cluster.controller
        broker = cluster.node(node_id)._running().broker
        submit = broker.submit

        async def interrupted(decide):
            broker.submit = submit
            if committed:
                await submit(decide)
                raise KafkaError(ErrorCode.NOT_CONTROLLER)
            cluster.isolate(node_id)
            return await submit(decide)

        broker.submit = interrupted

    with Cluster(3) as cluster:
        create = partial(cluster.create_topic, replication_factor=1)
        for change, refusal in (
            (create, "ALREADY_EXISTS"),
            (cluster.delete_topic, "UNKNOWN_TOPIC"),
        ):
            interrupt_next_change()
            change("t")
            cluster.heal()
            if committed:
                interrupt_next_change()
            with pytest.raises(KafkaError, match=refusal):
                change("t")

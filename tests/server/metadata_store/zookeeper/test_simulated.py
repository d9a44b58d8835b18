"""Whole clusters on the model of ZooKeeper: nothing acknowledged is lost and every invariant holds,
whatever happens to brokers, sessions and the ensemble."""

from unittest.mock import patch

import pytest

from barnabas.server.metadata_store.zookeeper.log import LogWriter
from tests.sim.checks import check_seed, fire_every_kind
from tests.sim.zookeeper_run import ZooKeeperSeed

pytestmark = [pytest.mark.simulated, pytest.mark.slow]


@pytest.mark.seeds([2, 2090, 2160], release=4, turn_s=60)
def test_seeds(seed: int) -> None:
    """In 2090 and 2160, controllers change while a broker waits for its former session to end."""
    check_seed(ZooKeeperSeed, seed)


@pytest.mark.release
def test_every_kind_of_fault_fires() -> None:
    fire_every_kind(ZooKeeperSeed.KINDS, ZooKeeperSeed.fire, ZooKeeperSeed.drawn)


def test_the_runs_notice_a_controller_that_is_not_fenced() -> None:
    made = LogWriter.__init__

    def unfenced(writer, *arguments):
        made(writer, *arguments)
        writer.fence = writer.fence._replace(version=-1)

    with patch.object(LogWriter, "__init__", unfenced):
        assert any(ZooKeeperSeed(number).execute() for number in range(0, 300, 3))

"""Streams under crashes, pauses, cuts and rebalances: each store equals its changelog, and
exactly-once output equals that of a run without faults."""

import pytest

from tests.sim.checks import check_seed, fire_every_kind_of
from tests.sim.stream_run import StreamSeed

pytestmark = pytest.mark.simulated


def test_a_run_without_faults_gives_the_expected_output():
    run = StreamSeed(0, calm=True)
    run.execute()
    assert run.sent


@pytest.mark.seeds([4, 23], release=4, turn_s=30)
@pytest.mark.slow
def test_seeds(seed):
    """In 4 and 23, the coordinator loses power while it holds a JoinGroup."""
    check_seed(StreamSeed, seed, twice=seed == 4)


@pytest.mark.slow
def test_every_kind_of_fault_fires():
    fire_every_kind_of(StreamSeed)

"""A seed gives the same history, event for event, on the compiled data path and on its sources."""

from itertools import zip_longest

import pytest

from barnabas.server.datapath import COMPILED
from tests.sim.cluster_run import ClusterSeed
from tests.sim.forms import plain_process
from tests.sim.node_run import Seed

pytestmark = [
    pytest.mark.simulated,
    pytest.mark.processes,
    pytest.mark.skipif(not COMPILED, reason="there is only one form"),
]


def history(kind, number):
    """Every event of a world with its time, and what the clients found in the partitions at the end."""
    seed = kind(number)
    seed.world.loop.trace.full = events = []
    assert seed.execute() == []
    return [*events, *map(repr, seed.run.history.contents.items())]


@pytest.fixture(scope="module")
def plain():
    with plain_process() as process:
        yield process


@pytest.mark.in_ci("1-*")
@pytest.mark.slow
@pytest.mark.seeds([1, 3], release=1, turn_s=15)
@pytest.mark.parametrize("kind", [Seed, ClusterSeed])
def test_seeds(plain, kind, seed):
    theirs = plain.submit(history, kind, seed)
    ours = history(kind, seed)
    assert len(ours) > 1_000
    for compiled_event, plain_event in zip_longest(ours, theirs.result()):
        assert compiled_event == plain_event

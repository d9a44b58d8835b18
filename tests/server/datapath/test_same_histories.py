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


def assert_same_histories(worlds):
    with plain_process() as plain:
        for kind, number in worlds:
            theirs = plain.submit(history, kind, number)
            ours = history(kind, number)
            assert len(ours) > 1_000
            for compiled_event, plain_event in zip_longest(ours, theirs.result()):
                assert compiled_event == plain_event, f"{kind.__name__}({number})"


@pytest.mark.slow
def test_fixed_seeds():
    assert_same_histories([(Seed, 1), (Seed, 2), (ClusterSeed, 0), (ClusterSeed, 3)])


@pytest.mark.release
def test_many_seeds(seed):
    numbers = range(seed * 100, seed * 100 + 30)
    assert_same_histories([(kind, number) for number in numbers for kind in (Seed, ClusterSeed)])

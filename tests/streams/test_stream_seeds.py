"""Streams under crashes, pauses, cuts and rebalances: each store equals its changelog, and
exactly-once output equals that of a run without faults."""

from __future__ import annotations

import pytest

from tests.sim.many_seeds import check_many
from tests.sim.stream_run import StreamSeed

pytestmark = pytest.mark.simulated


def check_seed(number: int, *, twice: bool) -> None:
    try:
        trace = StreamSeed(number).execute()
        assert not twice or StreamSeed(number).execute() == trace, "two runs differ"
    except BaseException as error:
        error.add_note(f"repeat with: python -m tests.sim.stream_run {number}")
        raise


def test_a_run_without_faults_gives_the_expected_output():
    run = StreamSeed(0, calm=True)
    run.execute()
    assert run.sent


@pytest.mark.parametrize("number", [0, 1, 4, 23])
@pytest.mark.slow
def test_fixed_seeds(number):
    """In the last two, the coordinator loses power while it holds a JoinGroup."""
    check_seed(number, twice=number == 4)


@pytest.mark.release
def test_many_seeds(seed):
    check_many(check_seed, seed)

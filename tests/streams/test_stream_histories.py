"""For records that are not late, the runtime gives DuckDB's answer over the finished topics."""

from __future__ import annotations

import pytest

from tests.sim.stream_histories import History

pytestmark = pytest.mark.simulated


@pytest.mark.parametrize("number", [*range(16), 126, 261])
@pytest.mark.slow
def test_results_equal_duckdbs(number):
    History(number).execute()


@pytest.mark.parametrize("first", range(0, 500, 25))
@pytest.mark.release
def test_many_seeds(first, seed):
    for number in range(first, first + 25):
        History(seed * 1_000 + number).execute()

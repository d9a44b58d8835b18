"""For records that are not late, the runtime gives DuckDB's answer over the finished topics."""

from __future__ import annotations

import pytest

from tests.sim.checks import fire_every_kind_of
from tests.sim.stream_histories import History
from tests.support.sets import in_release

pytestmark = pytest.mark.simulated


@pytest.mark.seeds([*range(8), *in_release(*range(8, 16)), 126, 261], release=60, turn_s=30)
@pytest.mark.slow
def test_results_equal_duckdbs(seed):
    History(seed).execute()


@pytest.mark.slow
def test_every_kind_of_fault_fires():
    fire_every_kind_of(History)

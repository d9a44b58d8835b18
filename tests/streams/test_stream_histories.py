"""For records that are not late, the runtime gives DuckDB's answer over the finished topics."""

import pytest

from tests.sim.checks import fire_every_kind_of
from tests.sim.stream_histories import History
from tests.sim.stream_orders import OrderHistory
from tests.support.sets import in_release

pytestmark = pytest.mark.simulated


@pytest.mark.seeds([*range(8), *in_release(*range(8, 16)), 126, 261], release=20, turn_s=30)
@pytest.mark.slow
def test_results_equal_duckdbs(seed):
    History(seed).execute()


@pytest.mark.seeds([*range(4), *in_release(*range(4, 16))], release=4, turn_s=30)
@pytest.mark.slow
def test_each_key_has_duckdbs_results_in_their_order(seed):
    OrderHistory(seed).execute()


def test_the_input_is_not_drained_while_records_at_the_watermark_wait_for_another_input():
    """The responses of a foreign-key join have the sort time of the last watermark."""
    (history := History(898667858925)).execute()
    assert "drain" in history.fired


@pytest.mark.release
def test_every_kind_of_fault_fires():
    fire_every_kind_of(History)

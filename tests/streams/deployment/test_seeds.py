"""Random queries give DuckDB's answer through changed code, lost offsets and added partitions."""

import pytest

from tests.sim.stream_deployments import Deployments

pytestmark = pytest.mark.simulated


@pytest.mark.parametrize(
    "number",
    [
        *range(6),
        55,
        95,
        457,
        *(pytest.param(n, marks=pytest.mark.release) for n in range(100, 190)),
    ],
)
def test_the_results_equal_those_of_the_finished_topics(number):
    Deployments(number).execute()

"""Random queries give DuckDB's answer through changed code, lost offsets and added partitions."""

import pytest

from tests.sim.checks import fire_every_kind_of
from tests.sim.stream_deployments import Deployments

pytestmark = pytest.mark.simulated


@pytest.mark.seeds([*range(6), 55, 95, 457], release=42, turn_s=20)
@pytest.mark.slow
def test_the_results_equal_those_of_the_finished_topics(seed):
    Deployments(seed).execute()


@pytest.mark.slow
def test_every_kind_of_fault_fires():
    fire_every_kind_of(Deployments)

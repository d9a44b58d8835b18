"""Random queries give DuckDB's answer through changed code, lost offsets and added partitions."""

import pytest

from barnabas.streams.topology.timing import Timing, processors, sources_of
from tests.sim.checks import fire_every_kind_of
from tests.sim.stream_deployments import Deployments
from tests.sim.stream_queries import ENDINGS, Query

pytestmark = pytest.mark.simulated


@pytest.mark.seeds([*range(6), 55, 95, 457, 216063535911], release=5, turn_s=20)
@pytest.mark.slow
def test_the_results_equal_those_of_the_finished_topics(seed):
    Deployments(seed).execute()


def tables_that_wait(number, *, one_task):
    """For each lookup of a random query, whether its table waits for its stream."""
    streams = []

    def after_source(stream):
        if one_task and streams:
            stream.merge(streams[0]).foreach(lambda *_: None)
        streams.append(stream)
        return stream

    timing = Timing(Query(number, after_source).topology.plan("app"), sorts=True)
    return [
        all(sources_of(node) <= timing.waits[rows] for rows in sources_of(node.looks_up))
        for node in sorted(processors(timing.sub_of), key=lambda node: node.name)
        if node.looks_up
    ]


def test_an_output_that_merges_the_inputs_lets_no_table_run_ahead():
    for number in range(ENDINGS.index("lookup"), 2_000, len(ENDINGS)):
        apart = tables_that_wait(number, one_task=False)
        assert apart
        assert tables_that_wait(number, one_task=True) == apart, number


@pytest.mark.release
def test_every_kind_of_fault_fires():
    fire_every_kind_of(Deployments)

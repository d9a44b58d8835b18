"""Whole clusters with their clients in simulated worlds: nothing acknowledged is lost and every
invariant holds, whatever crashes, stalls, fails, lies or is cut off. `tests/planted/in_cluster.py` and
`in_incidents.py` show that these runs see what they are there for."""

from __future__ import annotations

import pytest

from tests.sim.cluster_run import SCENARIOS, ClusterSeed
from tests.sim.many_seeds import check_many

pytestmark = pytest.mark.simulated

FIXED = (*range(17), 2002, 2100, 100355, 100621, 100630, 100714)
"""In 2002 and 2100 the active controller's disk is replaced. The last four have a metadata backup from
before the first transaction, a leader that wakes behind a producer, a log that ends in a hole, and a
journal that grows on a full disk."""
UNDER_LIMITS = (2026122900150, 2026122900181)
"""A start without descriptors, and a restart while a slow cluster keeps the former session."""
SCENARIO_SEEDS = range(1, 16)


def check_seed(number: int, scenario: str | None = None, *, twice: bool) -> None:
    """Fail with the one command that repeats the run."""
    again = f"repeat with: python -m tests.sim.cluster_run {number} {scenario or ''}"
    seed = ClusterSeed(number, scenario)
    try:
        violations = seed.execute()
    except BaseException as error:
        error.add_note(again)
        raise
    if violations:
        text = "\n".join(f"{each.rule}: {each.text}" for each in violations[:10])
        pytest.fail(f"{len(violations)} violations\n{text}\n{again}", pytrace=False)
    if twice:
        second = ClusterSeed(number, scenario)
        second.execute()
        assert second.world.trace_hash() == seed.world.trace_hash(), f"two runs differ; {again}"


@pytest.mark.parametrize(
    "number",
    [FIXED[0], *(pytest.param(n, marks=pytest.mark.slow) for n in (*FIXED[1:], *UNDER_LIMITS))],
)
def test_fixed_seeds(number: int) -> None:
    check_seed(number, twice=number == 2)


@pytest.mark.parametrize("scenario", SCENARIOS)
@pytest.mark.slow
def test_scenarios(scenario: str) -> None:
    check_seed(0, scenario, twice=False)


@pytest.mark.release
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenarios_with_more_seeds(scenario: str) -> None:
    for number in SCENARIO_SEEDS:
        check_seed(number, scenario, twice=False)


@pytest.mark.release
def test_many_seeds(seed: int) -> None:
    check_many(check_seed, seed)

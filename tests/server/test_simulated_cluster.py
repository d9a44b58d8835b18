"""Whole clusters with their clients in simulated worlds: nothing acknowledged is lost and every
invariant holds, whatever crashes, stalls, fails, lies or is cut off. `tests/planted/in_cluster.py` and
`in_incidents.py` show that these runs see what they are there for."""

import pytest

from tests.planted.table import catches_a_bug
from tests.sim.checks import check_seed, fire_every_kind
from tests.sim.cluster_run import SCENARIOS, ClusterSeed

pytestmark = pytest.mark.simulated

FIXED = (*range(3), 2002, 2100, 100355, 100621, 100630, 100714)
"""In 2002 and 2100 the active controller's disk is replaced. The last four have a metadata backup from
before the first transaction, a leader that wakes behind a producer, a log that ends in a hole, and a
journal that grows on a full disk."""
UNDER_LIMITS = (2026122900150, 2026122900181, 263550698254)
"""A start without descriptors, a restart while a slow cluster keeps the former session, and a start
whose sync of the directory fails."""
SCENARIO_SEEDS = range(1, 16)


@pytest.mark.seeds(
    [FIXED[0], *(pytest.param(n, marks=pytest.mark.slow) for n in (*FIXED[1:], *UNDER_LIMITS))],
    release=5,
    turn_s=120,
)
def test_seeds(seed: int) -> None:
    check_seed(ClusterSeed, seed)


@pytest.mark.slow
def test_every_kind_of_fault_fires() -> None:
    fire_every_kind(ClusterSeed.KINDS - {"elect_unclean"}, ClusterSeed.fire, ClusterSeed.drawn)


@pytest.mark.slow
def test_the_fault_that_only_a_scenario_draws_fires() -> None:
    fire_every_kind({"elect_unclean"}, lambda *given: ClusterSeed.fire(*given, "unclean-election"))


@pytest.mark.in_ci("0", "5", "9")
@pytest.mark.slow
@pytest.mark.seeds(range(len(SCENARIOS)), turn_s=40)
def test_scenarios(seed: int) -> None:
    number, index = divmod(seed, len(SCENARIOS))
    check_seed(ClusterSeed, number, list(SCENARIOS)[index])


@pytest.mark.release
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenarios_with_more_seeds(scenario: str, request) -> None:
    for number in SCENARIO_SEEDS if catches_a_bug(request.node.name) else SCENARIO_SEEDS[:3]:
        check_seed(ClusterSeed, number, scenario)

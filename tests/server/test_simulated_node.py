"""The whole node with its clients in simulated worlds: same seed, same run, and nothing promised
is lost, whatever crashes, stalls, fails or is cut off. That this sees what it is there for is shown
by `tests/planted`."""

import pytest

from tests.sim.checks import check_seed, fire_every_kind
from tests.sim.node_run import Seed

pytestmark = pytest.mark.simulated

FIXED = [*range(25), 460934091100]


@pytest.mark.seeds(
    [FIXED[0], *(pytest.param(n, marks=pytest.mark.slow) for n in FIXED[1:])],
    release=34,
    turn_s=60,
)
def test_seeds(seed: int) -> None:
    check_seed(Seed, seed, twice=seed < 8)


@pytest.mark.slow
def test_every_kind_of_fault_fires() -> None:
    fire_every_kind(Seed.KINDS, Seed.fire, Seed.drawn)

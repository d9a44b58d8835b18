"""Groups and transactions in simulated worlds: no acknowledged commit is lost or goes back, no
partition has two owners, what a group made of its input is there exactly once (G1–G4, T2–T7).
"""

import pytest

from tests.sim.checks import check_seed, fire_every_kind
from tests.sim.node_group_run import GroupSeed

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

FIXED = (*range(6), 755372682003)
"""The last one: a heartbeat answered after its session is over, to a member that was put out."""


@pytest.mark.seeds(FIXED, release=7, turn_s=30)
def test_seeds(seed: int) -> None:
    check_seed(GroupSeed, seed, twice=seed < 3)


def test_every_kind_of_fault_fires() -> None:
    fire_every_kind(GroupSeed.KINDS, GroupSeed.fire, GroupSeed.drawn)

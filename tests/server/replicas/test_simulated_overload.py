"""Clusters under lasting overload keep their replicas and their pace. `tests/sim/overload_run.py`
lists the rules, and `tests/planted/in_overload.py` shows that these runs see them broken."""

import pytest

from barnabas.testing.sim import SimWorld
from tests.planted.table import catches_a_bug
from tests.sim import overload_run
from tests.sim.checks import check_seed, fire_every_kind_of
from tests.sim.overload_run import OverloadSeed
from tests.support.sets import in_release

pytestmark = pytest.mark.simulated

HALF_THE_DISK = (5038, "flood_without_acks")


@pytest.mark.seeds(
    [
        21,
        pytest.param(104, marks=pytest.mark.slow),
        *in_release(3, 6, 7, 9, 10, 13),
    ],
    release=2,
    turn_s=60,
)
def test_seeds(seed: int) -> None:
    check_seed(OverloadSeed, seed)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("number", "kind"),
    [
        (104, "flood"),
        (1033, "flood_without_acks"),
        (5036, "degraded_follower"),
        (5037, "flood"),
        (423608685208, "flood_without_acks"),
    ],
)
def test_runs_that_are_close_to_a_limit(number: int, kind: str) -> None:
    check_seed(OverloadSeed, number, kind)


@pytest.mark.slow
def test_a_follower_with_half_the_disk_stays_in_sync() -> None:
    """Its rounds are overdue now and then, and the flood must not run far ahead meanwhile."""
    check_seed(OverloadSeed, *HALF_THE_DISK)


@pytest.mark.release
def test_a_follower_with_half_the_disk_stays_in_sync_in_most_schedules(monkeypatch) -> None:
    """It is so close to being degraded that a few schedules in a hundred miss a limit.

    Which ones they are changes with any detail, even the length of the version number, so this
    counts them. A flood that runs ahead without a bound spoils about a quarter.
    """
    broken = {}
    for schedule in range(1, 33):
        monkeypatch.setattr(
            overload_run, "SimWorld", lambda _, faults, n=schedule: SimWorld(n, faults=faults)
        )
        if rules := {each.rule for each in OverloadSeed(*HALF_THE_DISK).execute()}:
            broken[schedule] = rules
    assert set().union(*broken.values()) <= {"left", "waited"}, broken
    assert len(broken) <= 4, broken


@pytest.mark.release
def test_every_kind_of_overload_runs() -> None:
    fire_every_kind_of(OverloadSeed)


@pytest.mark.release
@pytest.mark.parametrize("kind", sorted(OverloadSeed.KINDS))
def test_each_kind_with_more_seeds(kind: str, request) -> None:
    for seed in range(100, 108 if catches_a_bug(request.node.name) else 103):
        check_seed(OverloadSeed, seed, kind)

"""Groups and transactions in simulated worlds: no acknowledged commit is lost or goes back, no
partition has two owners, what a group made of its input is there exactly once (G1–G4, T2–T7).
"""

from __future__ import annotations

import pytest

from barnabas.testing.checkers import Violation
from tests.sim.many_seeds import check_many
from tests.sim.node_group_run import GroupSeed

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

FIXED = (*range(12), 755372682003)
"""The last one: a heartbeat answered after its session is over, to a member that was put out."""


def run(number: int) -> tuple[str, list[Violation]]:
    """(trace hash, violations) of one run."""
    seed = GroupSeed(number)
    violations = seed.execute()
    return seed.world.trace_hash(), violations


def check_seed(number: int, *, twice: bool) -> None:
    """Fail with the one command that repeats the run."""
    again = f"repeat with: python -m tests.sim.node_group_run {number}"
    try:
        trace, violations = run(number)
    except BaseException as error:
        error.add_note(again)
        raise
    if violations:
        text = "\n".join(f"{each.rule}: {each.text}" for each in violations[:10])
        pytest.fail(f"{len(violations)} violations\n{text}\n{again}", pytrace=False)
    if twice:
        assert run(number)[0] == trace, f"two runs differ; {again}"


@pytest.mark.parametrize("number", FIXED)
def test_fixed_seeds(number: int) -> None:
    check_seed(number, twice=number < 3)


@pytest.mark.release
def test_many_seeds(seed: int) -> None:
    check_many(check_seed, seed)

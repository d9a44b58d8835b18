"""The whole node with its clients in simulated worlds: same seed, same run, and nothing promised
is lost, whatever crashes, stalls, fails or is cut off. That this sees what it is there for is shown
by `tests/planted`."""

from __future__ import annotations

import pytest

from barnabas.testing.checkers import Violation
from tests.sim.many_seeds import check_many
from tests.sim.node_run import Seed

pytestmark = pytest.mark.simulated

FIXED = range(25)


def run(number: int) -> tuple[str, list[Violation]]:
    """(trace hash, violations) of one run."""
    seed = Seed(number)
    violations = seed.execute()
    return seed.world.trace_hash(), violations


def check_seed(number: int, *, twice: bool) -> None:
    """Fail with the one command that repeats the run."""
    again = f"repeat with: python -m tests.sim.node_run {number}"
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


@pytest.mark.parametrize(
    "number", [FIXED[0], *(pytest.param(n, marks=pytest.mark.slow) for n in FIXED[1:])]
)
def test_fixed_seeds(number: int) -> None:
    check_seed(number, twice=True)


@pytest.mark.release
def test_many_seeds(seed: int) -> None:
    check_many(check_seed, seed)

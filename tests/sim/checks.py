"""What the tests of every simulator check: one seed, and that no kind of fault has gone unused."""

import inspect
from unittest.mock import patch

import pytest

from barnabas.server.log.manager import LogManager
from barnabas.testing.checkers import Violation

TWICE_EVERY = 20
CANDIDATES = range(1_000, 1_400)
"""They are large, because small seeds leave some faults out."""
MOST_RUNS = 40


def check_run(run) -> None:
    """Execute a run. It either raises at its first violation, or returns them all."""
    broken, take_offline = [], LogManager._break

    def noted(manager, log, error) -> None:  # the next restart would hide it
        broken.append(Violation("invariant", f"{log.path}: {error}"))
        take_offline(manager, log, error)

    with patch.object(LogManager, "_break", noted):
        violations = run.execute()
    if violations := [*broken, *(violations or ())]:
        text = "\n".join(f"{each.rule}: {each.text}" for each in violations[:10])
        pytest.fail(f"{len(violations)} violations\n{text}", pytrace=False)


def check_seed(simulator, seed: int, *arguments: str, twice: bool = False) -> None:
    """With `twice`, and for one seed in twenty, a second run must have the same trace."""
    try:
        check_run(run := simulator(seed, *arguments))
        if twice or seed % TWICE_EVERY == 2:
            (second := simulator(seed, *arguments)).execute()
            assert second.world.trace_hash() == run.world.trace_hash(), "two runs differ"
    except BaseException as error:
        error.add_note(f"its story: python -m {simulator.__module__} {seed} {' '.join(arguments)}")
        raise


def kinds_of(faults: type, *, but: tuple[str, ...]) -> set[str]:
    """The kinds of a class with one public coroutine for each, whether or not a table lists them."""
    found = inspect.getmembers(faults, inspect.iscoroutinefunction)
    return {name for name, _ in found if not name.startswith("_") and name not in but}


def fire_every_kind(kinds, run, drawn=None) -> None:
    """Run seeds until each of `kinds` has fired, and fail if one never does.

    A fault has fired when it has acted on the world, not when it was drawn and found nothing to do.
    Almost any change of the sources changes a seed's history, so a fixed list of seeds would soon
    miss a kind. This searches instead, in the same way on every run.

    `run(seed, missing)` checks one seed and returns the kinds that fired. It may leave out the
    faults that are not `missing`. `drawn(seed)` says beforehand which kinds a seed can fire, so
    that the seed with the most missing ones goes next.
    """
    missing = set(kinds)
    seeds = {seed: set(drawn(seed) if drawn else kinds) for seed in CANDIDATES}
    for _ in range(MOST_RUNS):
        seed = max(seeds, key=lambda each: len(seeds[each] & missing))
        assert seeds.pop(seed) & missing, f"no seed draws {sorted(missing)}"
        print(f"seed {seed} is to fire {sorted(missing)}")
        fired = set(run(seed, frozenset(missing)))
        assert fired <= set(kinds), f"the list of kinds lacks {sorted(fired - set(kinds))}"
        if not (missing := missing - fired):
            return
    pytest.fail(f"in {MOST_RUNS} runs, these kinds never fired: {sorted(missing)}")


def fire_every_kind_of(simulator) -> None:
    """`fire_every_kind` for a simulator with so few `KINDS` that its seeds need no steering."""

    def run(seed, _missing):
        check_run(made := simulator(seed))
        return made.fired

    fire_every_kind(simulator.KINDS, run)

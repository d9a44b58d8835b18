"""All planted bugs: the `BUGS` of every `in_*.py` in this folder."""

from importlib import import_module
from pathlib import Path

from tests.planted.bug import Bug

BUGS: tuple[Bug, ...] = tuple(
    bug
    for path in sorted(Path(__file__).parent.glob("in_*.py"))
    for bug in import_module(f"tests.planted.{path.stem}").BUGS
)


def catches_a_bug(case: str) -> bool:
    """Whether a row names this case of a test, such as `test_kinds[flood]`, so that it needs its seeds."""
    return any(test.endswith(f"::{case}") for bug in BUGS for test in bug.caught_by)

"""Which rules of Kafka's coordinators a test shows: the tables of `tests/server/coordinators/groups/rules.py` read
backwards, so that a test that fails says what does not hold any more."""

from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.server.coordinators.groups.rules import FOLDERS, RULES


def _by_test() -> dict[tuple[str, str], list[str]]:
    found: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for rule, tests in RULES.items():
        for test in tests:
            module, name = test.split(".")
            found[f"{FOLDERS[module]}/{module}.py", name].append(rule)
    return dict(found)


_BY_TEST = _by_test()


def rules_shown(path: Path, name: str, repository: Path) -> Iterable[str]:
    """The rules of the test function `name` in the file at `path`; none for most tests."""
    try:
        file = path.relative_to(repository).as_posix()
    except ValueError:  # a test that a test has made
        return ()
    return _BY_TEST.get((file, name), ())


def name_rules(report: pytest.TestReport, rules: Iterable[str]) -> None:
    """Put the rules into the report of a test, and into what is printed when it failed."""
    if report.when == "call":
        report.user_properties += [("rule", rule) for rule in rules]
        if report.failed:
            report.sections += [("shows", rule) for rule in rules]

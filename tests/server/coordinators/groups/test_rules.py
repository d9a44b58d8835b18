"""Every rule of groups, offsets and transactions has a test, and every test of them stands for a rule."""

import ast

import pytest

from tests.server.coordinators.groups.rules import FOLDERS, RULES, WHOLE
from tests.support.named_rules import name_rules, rules_shown
from tests.support.paths import REPOSITORY


def names_in(module: str) -> set[str]:
    """The names of a file's tests."""
    tree = ast.parse((REPOSITORY / FOLDERS[module] / f"{module}.py").read_text())
    return {
        each.name
        for each in tree.body
        if isinstance(each, ast.FunctionDef) and each.name.startswith("test_")
    }


def test_every_rule_has_tests_that_are_there() -> None:
    there = {f"{module}.{name}" for module in FOLDERS for name in names_in(module)}
    assert [rule for rule, tests in RULES.items() if not tests] == []
    assert {name for tests in RULES.values() for name in tests} - there == set()


def test_every_test_stands_for_a_rule() -> None:
    named = {name for tests in RULES.values() for name in tests}
    missing = {f"{module}.{name}" for module in WHOLE for name in names_in(module)} - named
    assert missing == set()


def test_each_of_these_tests_names_its_rules() -> None:
    for rule, tests in RULES.items():
        for test in tests:
            module, name = test.split(".")
            path = REPOSITORY / FOLDERS[module] / f"{module}.py"
            assert rule in rules_shown(path, name, REPOSITORY)


def test_a_report_names_the_rules_of_its_test() -> None:
    rule, tests = next(iter(RULES.items()))
    module, name = tests[0].split(".")
    path = REPOSITORY / FOLDERS[module] / f"{module}.py"
    passed = pytest.TestReport("id", ("", 1, ""), {}, "passed", None, "call")
    failed = pytest.TestReport("id", ("", 1, ""), {}, "failed", None, "call")
    for report in (passed, failed):
        name_rules(report, rules_shown(path, name, REPOSITORY))
        assert ("rule", rule) in report.user_properties
    assert passed.sections == []
    assert ("shows", rule) in failed.sections

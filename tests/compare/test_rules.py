"""Which differences fail `make compare`, and what its decisions and scenarios must keep to."""

import ast
import json
import re

import pytest

from tests.compare.decisions import DECISIONS
from tests.compare.differences import Decision, Difference, confirmed, differences, mended
from tests.compare.observations import Seen
from tests.compare.running import decisions_between
from tests.project.public_api import MODULES, SNAPSHOT
from tests.support.paths import REPOSITORY


def seen(*calls):
    run = Seen()
    for method, name, value, *options in calls:
        getattr(run, method)(name, value, **dict(options))
    return run.found


ANSWER, FAILURE = ("result", "a/b", 1), ("error", "a", "refused")
CASES = {
    "the same": ([ANSWER, FAILURE], [ANSWER, FAILURE], []),
    "another result": ([ANSWER], [("result", "a/b", 2)], ["result"]),
    "another type": ([ANSWER], [("result", "a/b", 1.0)], ["result"]),
    "a result that is gone": ([ANSWER], [], ["result"]),
    "a new result": ([], [ANSWER], ["result"]),
    "an error becomes an answer": ([FAILURE], [ANSWER, ("warnings", "a", ["careful"])], []),
    "a refusal becomes an answer": ([("refusal", "a", "no")], [("result", "a", "done")], ["result"]),
    "an error becomes silence": ([FAILURE], [], ["error"]),
    "an error becomes the right answer": ([FAILURE], [("checked", "a/b", 1, ("right", 1))], []),
    "an error becomes a wrong answer": ([FAILURE], [("checked", "a/b", 1, ("right", 2))], ["wrong answer"]),
    "an error beside an answer": ([("error", "a/c", "refused")], [ANSWER], ["error", "result"]),
    "an answer becomes an error": ([ANSWER], [FAILURE], ["error"]),
    "another error": ([FAILURE], [("error", "a", "denied")], ["error"]),
    "another result under an error": ([FAILURE, ANSWER], [FAILURE, ("result", "a/b", 2)], ["result"]),
    "another port": ([("error", "a", "localhost:1")], [("error", "a", "localhost:2")], []),
    "a new warning": ([("warnings", "a", [])], [("warnings", "a", ["careful"])], ["warnings"]),
    "a warning that is gone": ([("warnings", "a", ["careful"])], [("warnings", "a", [])], ["warnings"]),
    "a warning twice": ([("warnings", "a", ["1 late"])], [("warnings", "a", ["2 late", "3 late"])], []),
    "a count that grows": ([("count", "a", 10)], [("count", "a", 19)], []),
    "a count that falls": ([("count", "a", 10)], [("count", "a", 0)], []),
    "a count that doubles": ([("count", "a", 10)], [("count", "a", 20)], ["count"]),
    "a first repeat": ([("count", "a", 0)], [("count", "a", 1)], ["count"]),
    "a new kind of request": ([], [("count", "a", 4, ("noise", 3))], ["count"]),
    "a few of them": ([], [("count", "a", 3, ("noise", 3))], []),
    "no repeat": ([("count", "a", 0)], [("count", "a", 0)], []),
    "noise": ([("count", "a", 1, ("noise", 3))], [("count", "a", 4)], []),
    "more than noise": ([("count", "a", 1, ("noise", 3))], [("count", "a", 5, ("noise", 9))], ["count"]),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
def test_what_needs_a_decision(case):
    old, new, kinds = CASES[case]
    assert [each.kind for each in differences(seen(*old), seen(*new))] == kinds


def test_a_mended_error_is_reported_with_its_answer():
    ((name, _, old, new),) = mended(seen(FAILURE), seen(ANSWER))
    assert (name, old, new) == ("a", "refused", '{"a/b": 1}')


def test_only_a_warning_or_a_count_must_come_twice():
    first = [Difference("a", kind, "1", "2") for kind in ("result", "error", "warnings", "count")]
    assert confirmed(first, []) == first[:2]
    assert confirmed(first, [first[2], first[3]._replace(new="3")]) == first


def test_a_decision_covers_only_its_names_and_its_text():
    decision = Decision("0.5.0", "row", ("a.b/*/sum",), "new: 0")
    assert decision.covers(Difference("a.b/c/d/sum", "result", "null", "0"))
    assert not decision.covers(Difference("a.b/c/sum", "result", "null", "1"))
    assert not decision.covers(Difference("a.b/c/sum/types", "result", "null", "0"))
    assert not decision.covers(Difference("axb/c/sum", "result", "null", "0"))


def test_a_decision_holds_only_across_its_release():
    since = {each.since for each in decisions_between("0.5.0", "0.6.0")}
    assert since == {"0.5.0"}
    assert "0.5.0" not in {each.since for each in decisions_between("0.6.0", "tree")}


def test_each_decision_has_its_row_in_the_upgrade_table():
    changelog = (REPOSITORY / "CHANGELOG.md").read_text("utf-8")
    for each in DECISIONS:
        heading = f"### Upgrading from {each.since.removesuffix('.0')}\n"
        section = changelog.split(heading)[1].split("\n#")[0]
        assert each.row in re.findall(r"(?m)^\| (.*?) \|", section), f"{heading} lacks this row"


STARTS_COMMANDS = "tests.support.forked"
"""It runs the command line in forks. A scenario sees only their output."""


def imports_of(module):
    """Each import of a module, as its source and the name."""
    path = REPOSITORY.joinpath(*module.split(".")).with_suffix(".py")
    for node in ast.walk(ast.parse(path.read_text("utf-8"))) if path.exists() else ():
        if isinstance(node, ast.ImportFrom):
            yield from ((node.module, each.name) for each in node.names)
        elif isinstance(node, ast.Import):
            yield from ((each.name, "") for each in node.names)


def test_scenarios_import_only_public_names():
    documented = json.loads(SNAPSHOT.read_text())["documented imports"]
    scenarios = (REPOSITORY / "tests/compare/scenarios").glob("*.py")
    left = [f"tests.compare.scenarios.{each.stem}" for each in scenarios]
    known, private = {*left, STARTS_COMMANDS}, []
    while left:
        for source, name in imports_of(module := left.pop()):
            if source.startswith("tests."):
                left += (new := {source, f"{source}.{name}"} - known)
                known |= new
            elif source.split(".")[0] == "barnabas":
                is_listed = source in MODULES or f"{source}:{name}" in documented
                private += [f"{module}: {source} {name}"] * (not is_listed or name[:1] == "_")
    assert "tests.sim.stream_queries" in known
    assert private == []

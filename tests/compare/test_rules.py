"""Which differences fail `make compare`, and what its decisions and scenarios must keep to."""

import ast
import json
from typing import get_args
from unittest.mock import ANY, Mock

import pytest

from tests.compare.decisions import DECISIONS
from tests.compare.differences import NOTHING, Difference, confirmed, differences, mended
from tests.compare.observations import Seen
from tests.compare.outcomes import (
    AtMost,
    Decision,
    Fails,
    FromOld,
    Is,
    NoLongerWarns,
    Outcome,
    Right,
    Warns,
)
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
    ((name, _, old, new, _),) = mended(seen(FAILURE), seen(ANSWER))
    assert (name, old, new) == ("a", "refused", '{"a/b": 1}')


def test_only_a_warning_or_a_count_must_come_twice():
    first = [Difference("a", kind, "1", "2") for kind in ("result", "error", "warnings", "count")]
    assert confirmed(first, []) == first[:2]
    assert confirmed(first, [first[2], first[3]._replace(new="3")]) == first


def _warned(*texts):
    return "warnings", "a", texts


ONE = ("result", "a", 1)
# Each outcome has the old observation, the new one that it means, and others.
OUTCOMES = {
    Is(2): (ONE, ("result", "a", 2), [("result", "a", 3), ("result", "a", "2"), ("error", "a", "2")]),
    Right(): (
        ONE,
        ("checked", "a", 2, ("right", 2)),
        [("checked", "a", 3, ("right", 2)), ("result", "a", 2), ("error", "a", "refused")],
    ),
    FromOld(lambda old: old + 1): (ONE, ("result", "a", 2), [("result", "a", 3), ("error", "a", "2")]),
    AtMost(30): (("count", "a", 10), ("count", "a", 30), [("count", "a", 31), ("error", "a", "3")]),
    Warns("{} is late"): (
        _warned(),
        _warned("t is late"),
        [_warned("t is late or lost"), _warned("lost, or is late"), ("error", "a", "t is late")],
    ),
    NoLongerWarns("{} is late"): (
        _warned("t is late", "t is lost"),
        _warned("t is lost"),
        [_warned(), _warned("t is lost", "u is late")],
    ),
    Fails("no {} here"): (ONE, ("error", "a", "no t here"), [("error", "a", "no"), ("result", "a", 2)]),
}  # fmt: skip


@pytest.mark.parametrize("outcome", OUTCOMES, ids=lambda each: type(each).__name__)
def test_a_decision_covers_its_outcome_and_no_other(outcome):
    old, meant, others = OUTCOMES[outcome]
    decision = Decision("0.6.0", "reason", ("*",), outcome)

    def is_covered(new):
        found = differences(seen(old), seen(new))
        assert found
        return all(map(decision.covers, found))

    assert is_covered(meant)
    assert not any(map(is_covered, others))
    assert not decision.covers(Difference("a", "result", "1", NOTHING))
    assert not decision.covers(Difference("a", "wrong answer", "an error", "2"))


def test_each_kind_of_outcome_is_tested():
    assert set(map(type, OUTCOMES)) == set(get_args(Outcome.__value__))


class Anything(Right):
    def holds(self, _difference):
        return True


@pytest.mark.parametrize("outcome", [(), [None], [""], [".*"], [bool], [Mock()], [Anything()]])
def test_a_decision_needs_one_of_those_outcomes(outcome):
    with pytest.raises(TypeError):
        Decision("0.6.0", "reason", ("a",), *outcome)


@pytest.mark.parametrize("text", ["", "{}", "{} {}", "error: {}", "{}: {} is {}"])
def test_a_message_must_give_most_of_its_words(text):
    for kind in (Warns, NoLongerWarns, Fails):
        with pytest.raises(ValueError, match="most words"):
            kind(text)


def test_no_value_stands_for_all():
    other = Difference("a", "result", "1", "2")
    assert not Warns(".* .*").holds(Difference("a", "warnings", NOTHING, "a b"))
    for call in (Is(ANY).holds, FromOld(lambda _: ANY).holds, lambda _: AtMost(float("inf"))):
        with pytest.raises(TypeError):
            call(other)


def test_a_decision_covers_only_its_names():
    decision = Decision("0.6.0", "reason", ("a.b/*/sum",), Is(0))
    assert decision.covers(Difference("a.b/c/d/sum", "result", "null", "0"))
    assert not decision.covers(Difference("a.b/c/sum/types", "result", "null", "0"))
    assert not decision.covers(Difference("axb/c/sum", "result", "null", "0"))


def test_a_decision_holds_only_across_its_release():
    assert {each.since for each in decisions_between("0.6.0", "0.7.0")} == {"0.6.0"}
    assert "0.6.0" not in {each.since for each in decisions_between("0.7.0", "tree")}


def test_each_decision_gives_its_reason_in_a_sentence():
    reasons = {each.reason for each in DECISIONS}
    assert [each for each in reasons if len(each.split()) < 5 or not each.endswith(".")] == []


STARTS_COMMANDS = "tests.support.forked"
"""It runs the command line in forks. A scenario sees only their output."""
RUNS_A_COMMAND = "barnabas.cli.main:run"
"""The command line in the scenario's own process, for a scenario that watches its connections."""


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
    documented.append(RUNS_A_COMMAND)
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

"""Subscriptions by regular expression."""

import pytest

from barnabas.server.coordinators.groups.consumer.regex import check_regex, resolve_in_steps
from barnabas.server.coordinators.groups.records.consumer_group_regular_expression_value import (
    ConsumerGroupRegularExpressionValue,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.server.coordinators.groups.consumer_harness import TOPICS, ConsumerHarness, harness_with


def test_expressions_resolve_asynchronously_and_then_bump_the_epoch() -> None:
    harness = harness_with("t-.*")
    assert harness.member("m0").epoch == 1  # not resolved yet, so the epoch is unchanged
    assert harness.answer_regexes() == 1
    assert harness.consumers().epoch == 2
    harness.live("m0")
    assert (harness.held("m0", "t-a"), harness.held("m0", "t-b")) == ([0, 1], [0, 1])
    value = harness.records()[-4].value
    found = [
        each.value
        for each in harness.records()
        if isinstance(each.value, ConsumerGroupRegularExpressionValue)
    ]
    assert value is not None
    assert [(v.topics, v.version, v.timestamp) for v in found] == [
        (["t-a", "t-b"], 1, harness.now.wall)
    ]


def test_a_whole_name_has_to_match() -> None:
    harness = harness_with("t-")
    harness.answer_regexes()
    assert not harness.consumers().resolved["t-"].topics


def test_a_regex_matches_only_topics_that_the_member_may_describe() -> None:
    harness = ConsumerHarness(TOPICS)
    harness.start("m", None, subscribed_topic_regex=".*", may_describe=lambda name: name != "x")
    harness.answer_regexes()
    harness.live("m")
    assert harness.consumers().topics == {"t-a", "t-b"}


def test_resolutions_are_at_least_10_s_apart() -> None:
    harness = harness_with("t-.*")
    harness.answer_regexes()
    harness.topic("t-c", 1)
    harness.advance(10_000)
    harness.live("m0")
    assert not harness.answer_regexes()
    harness.advance(1)
    harness.live("m0", rounds=1)
    assert harness.answer_regexes() == 1
    harness.live("m0")
    assert harness.held("m0", "t-c") == [0]


def test_the_topics_are_looked_up_again_after_10_minutes() -> None:
    """The rights of the member may have changed."""
    harness = harness_with("t-.*")
    harness.answer_regexes()
    for _ in range(20):
        harness.advance(30_000)
        harness.live("m0", rounds=1)
    assert not harness.answer_regexes()
    harness.advance(1)
    harness.live("m0", rounds=1)
    assert harness.answer_regexes() == 1


def test_one_resolution_at_a_time() -> None:
    harness = harness_with("t-.*", "x")
    assert harness.answer_regexes() == 1
    harness.advance(10_001)
    harness.live("m0", "m1", rounds=1)
    assert harness.answer_regexes() == 1
    harness.live("m0", "m1")
    assert harness.held("m1", "x") == [0, 1]


def test_a_known_expression_of_another_member_is_not_looked_up_again() -> None:
    harness = harness_with("t-.*")
    harness.answer_regexes()
    harness.live("m0")
    harness.note("m1", harness.start("m1", None, subscribed_topic_regex="t-.*"))
    assert not harness.answer_regexes()
    harness.live("m0", "m1")
    assert len(harness.held("m0", "t-a")) + len(harness.held("m0", "t-b")) == 2


def test_an_expression_without_members_is_forgotten() -> None:
    harness = harness_with("t-.*", "t-.*")
    harness.answer_regexes()
    harness.beat("m0", -1)
    assert harness.consumers().resolved
    before = len(harness.log)
    harness.beat("m1", -1)
    assert "-ConsumerGroupRegularExpression" in harness.written(before)
    assert not harness.consumers().resolved
    assert not harness.consumers().topics


def test_names_can_replace_an_expression() -> None:
    harness = harness_with("t-.*")
    harness.answer_regexes()
    harness.live("m0")
    before = len(harness.log)
    owned = harness.owned["m0"]
    harness.beat("m0", subscribed_topic_names=["x"], subscribed_topic_regex="", owned=owned)
    assert "-ConsumerGroupRegularExpression" in harness.written(before)
    harness.owned["m0"] = {}
    harness.live("m0")
    assert (harness.held("m0", "x"), harness.held("m0", "t-a")) == ([0, 1], [])


def test_resolved_expressions_survive_a_load() -> None:
    harness = harness_with("t-.*", "x")
    harness.answer_regexes()
    before = harness.consumers()
    harness.reload()
    assert harness.consumers().resolved == before.resolved
    assert harness.consumers().by_regex == before.by_regex
    assert harness.consumers().regexes == before.regexes


def test_a_resolution_for_a_deleted_group_changes_nothing() -> None:
    harness = harness_with("t-.*")
    harness.beat("m0", -1)
    before = len(harness.log)
    harness.answer_regexes()
    assert not [kind for kind in harness.written(before) if "Regular" in kind]


@pytest.mark.parametrize(
    "regex", ["(", "a{2000}", "[z-a]", "(?=a)", r"(a)\1", "*", "a**", "\ud800"]
)
def test_expressions_that_re2_rejects(regex: str) -> None:
    with pytest.raises(KafkaError) as caught:
        check_regex(regex)
    assert caught.value.code == ErrorCode.INVALID_REGULAR_EXPRESSION


@pytest.mark.parametrize(
    ("regex", "name", "matches"),
    [
        ("t.*", "topic", True),
        ("(?i)TOPIC", "topic", True),
        (r"\w+-\d{2}", "a-12", True),
        ("a|b", "ab", False),
        ("^a$", "a", True),
        (r"\Qa.b\E", "a.b", True),
        (r"\pL+", "abc", True),
        ("(?P<x>a)", "a", True),
        ("", "a", False),
    ],
)
def test_expressions_follow_re2_semantics(regex: str, name: str, *, matches: bool) -> None:
    found: dict[str, set[str]] = {}
    assert len(list(resolve_in_steps([regex], [name], found))) == 1
    assert (name in found[regex]) is matches


def test_a_bad_expression_takes_linear_time() -> None:
    """One that makes a backtracking engine hang."""
    found: dict[str, set[str]] = {}
    list(resolve_in_steps(["(a*)*b"], ["a" * 249] * 100, found))
    assert not found["(a*)*b"]


def test_many_topics_are_matched_in_slices() -> None:
    found: dict[str, set[str]] = {}
    names = [f"t{n}" for n in range(10_000)]
    assert len(list(resolve_in_steps(["t1.*", "t2.*", "t3.*"], names, found))) == 3 + 10
    assert len(found["t1.*"]) == 1_111


def test_an_expensive_regex_is_matched_one_topic_name_per_step() -> None:
    found: dict[str, set[str]] = {}
    names = [f"{'ab' * 120}{n}" for n in range(100)]
    assert len(list(resolve_in_steps(["(?:a?b?){1000}c"], names, found))) == 1 + len(names)


def test_a_stored_regex_over_the_size_limit_still_resolves() -> None:
    found: dict[str, set[str]] = {}
    large = r"(?:\pL?){20}"
    with pytest.raises(KafkaError):
        check_regex(large)
    assert len(list(resolve_in_steps([large], ["abc", "1"], found))) == 1 + 2
    assert found[large] == {"abc"}

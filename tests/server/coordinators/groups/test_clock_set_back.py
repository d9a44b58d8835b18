"""A stored time that lies in the future does not delay a consumer group."""

import pytest

from barnabas.server.coordinators.groups.settings import ConsumerGroupSettings
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness, harness_with
from tests.server.coordinators.groups.harness import START_MS

pytestmark = pytest.mark.parametrize("back_ms", [1, 400 * 86_400_000])


def reload_earlier(harness: ConsumerHarness, back_ms: int, patch: pytest.MonkeyPatch) -> None:
    """Load the log on a node whose wall clock is behind."""
    patch.setattr("tests.server.coordinators.groups.harness.START_MS", START_MS - back_ms)
    harness.reload()


def test_a_new_member_gets_its_assignment(back_ms: int, monkeypatch: pytest.MonkeyPatch) -> None:
    harness = ConsumerHarness(consumer=ConsumerGroupSettings())
    harness.start("a")
    reload_earlier(harness, back_ms, monkeypatch)
    harness.start("b")
    assert harness.consumers().assignment_epoch == 3
    harness.start("c")  # the interval applies again, by the new clock
    assert harness.consumers().assignment_epoch == 3


def test_a_regex_subscription_finds_a_new_topic(
    back_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = harness_with("t-.*")
    harness.answer_regexes()
    harness.topic("t-c", 1)
    reload_earlier(harness, back_ms, monkeypatch)
    harness.live("m0", rounds=1)
    assert harness.answer_regexes() == 1
    harness.live("m0")
    assert harness.held("m0", "t-c") == [0]
    assert not harness.answer_regexes()

"""Filters of dead letters, and the memory of what was sent back."""

import pytest

from barnabas.cli.records.dead_letters import parse_filter
from barnabas.client.consumer.subscription_state import OffsetAndMetadata
from barnabas.client.processing.completed_ranges import NOTHING, decode
from barnabas.client.processing.dead_letter_topic import NAMES, DeadLetter, RedrivenOffsets
from barnabas.client.processing.dead_letters import PREFIX, read_reason
from barnabas.operations.exits import Exit, Failure
from barnabas.records.record import Headers, Record

HEADERS: Headers = (
    ("trace", b"7"),
    (PREFIX + "topic", b"orders"),
    (PREFIX + "exception.class.name", b"builtins.Timeout"),
    (PREFIX + "attempts", b"5"),
)
LETTER = DeadLetter(0, Record(3, 0, b"eu-1", None, HEADERS), read_reason(HEADERS))


@pytest.mark.parametrize(
    ("text", "passes"),
    [
        ("topic=orders", True),
        ("topic=order", False),
        ("topic!=order", True),
        ("exception~Time", True),
        ("exception~^Time", False),
        ("attempts=5", True),
        ("key~^eu-", True),
        ("value=", False),
        ("value!=x", True),
        ("message~.", False),
        ("header.trace=7", True),
        ("header.a.b!=7", True),
        ("header.trace=a=b", False),
    ],
)
def test_a_filter_matches_the_expected_dead_letters(text: str, passes: bool) -> None:
    assert parse_filter(text)(LETTER) is passes


@pytest.mark.parametrize("text", ["", "topic", "colour=red", "key~(", "=x", "header.=x"])
def test_invalid_filters_are_refused(text: str) -> None:
    with pytest.raises(Failure) as raised:
        parse_filter(text)
    assert raised.value.code == Exit.USAGE


@pytest.mark.parametrize("name", ["orders.dlq", "a-DLQ", "x_dlt", "t.dead-letters", "t-deadletter"])
def test_dead_letter_topic_names_are_recognised(name: str) -> None:
    assert NAMES.fullmatch(name)
    assert not NAMES.fullmatch(name + ".more")


def test_a_dead_letter_topic_name_may_begin_with_dlq() -> None:
    names = ["dlq", "dlq-orders", "dead-letters.orders", "dlqs", "deadline"]
    assert [name for name in names if NAMES.fullmatch(name)] == names[:3]


def test_redriven_offsets_are_committed_with_their_gaps() -> None:
    sent = RedrivenOffsets({}, {0: 10})
    for offset in (10, 11, 14):
        sent.add(0, offset)
    ((name, at),) = sent.to_commit("t").items()
    assert (name, at.offset) == (("t", 0), 12)
    again = RedrivenOffsets({0: (at.offset, decode(at.offset, at.metadata))}, {0: 10})
    assert [offset for offset in range(9, 17) if again.has(0, offset)] == [9, 10, 11, 14]
    again.add(0, 12)
    again.add(0, 13)
    assert again.to_commit("t") == {("t", 0): OffsetAndMetadata(15)}


def test_offsets_deleted_by_retention_are_not_gaps() -> None:
    sent = RedrivenOffsets({0: (5, NOTHING)}, {0: 10})
    sent.add(0, 10)
    assert sent.to_commit("t") == {("t", 0): OffsetAndMetadata(11)}

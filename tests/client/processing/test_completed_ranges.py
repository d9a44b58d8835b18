"""What is done behind a committed offset goes through a commit's metadata."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.client.processing.completed_ranges import (
    BITS,
    BITS_SPAN,
    MAX_CHARS,
    NOTHING,
    RUNS,
    RUNS_FIT,
    CompletedRanges,
    decode,
    encode,
)


def test_the_metadata_is_empty_when_no_later_offset_is_done() -> None:
    assert encode(5, [5], 5) == ""
    assert encode(5, [5, 6, 7], 8) == ""
    assert encode(5, [], 5) == ""


def test_sparse_holes_are_encoded_as_runs() -> None:
    text = encode(10, [10, 5_000], 1_000_000)
    assert text.startswith(RUNS)
    assert decode(10, text) == CompletedRanges(1_000_000, (10, 5_000))


def test_dense_holes_are_encoded_as_bits() -> None:
    missing = tuple(range(100, 900, 2))
    text = encode(100, missing, 900)
    assert text.startswith(BITS)
    assert decode(100, text) == CompletedRanges(900, missing)


def test_a_tail_that_is_not_done_is_left_out() -> None:
    assert decode(0, encode(0, [0, 3, 4, 5], 6)) == CompletedRanges(3, (0,))


@given(st.sets(st.integers(1, 3_000), max_size=600), st.integers(0, 1 << 40))
def test_encoding_round_trips(holes: set[int], position: int) -> None:
    missing = sorted({position, *(position + hole for hole in holes)})
    frontier = position + 3_001
    text = encode(position, missing, frontier)
    assert len(text) <= MAX_CHARS
    found = decode(position, text)
    assert [each for each in missing if each < found.frontier] == list(found.missing)
    assert set(range(found.frontier, frontier)) <= set(missing)


def test_ranges_within_the_size_limits_are_encoded_completely() -> None:
    every_other = list(range(0, BITS_SPAN, 2))
    assert decode(0, encode(0, every_other, BITS_SPAN)) == CompletedRanges(
        BITS_SPAN, tuple(every_other)
    )
    far = [0, *(number << 33 for number in range(1, RUNS_FIT))]
    frontier = RUNS_FIT << 33
    assert decode(0, encode(0, far, frontier)) == CompletedRanges(frontier, tuple(far))


def test_ranges_that_do_not_fit_are_dropped_from_the_end() -> None:
    many = list(range(0, 4 * BITS_SPAN, 2))
    text = encode(0, many, 4 * BITS_SPAN)
    assert len(text) <= MAX_CHARS
    found = decode(0, text)
    assert 0 < found.frontier < 4 * BITS_SPAN
    assert list(found.missing) == [each for each in many if each < found.frontier]


@pytest.mark.parametrize(
    "text",
    ["", "somebody else's", RUNS, RUNS + "?", RUNS + "gA==", RUNS + "//////8PAQ==", BITS + "é"],
)
def test_foreign_or_damaged_metadata_is_ignored(text: str) -> None:
    found = decode(7, text)
    assert found in (NOTHING, CompletedRanges(7, ()))

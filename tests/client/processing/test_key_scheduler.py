"""The rules of `KeyScheduler`, one test each."""

import pytest

from barnabas.client.processing.completed_ranges import BITS_SPAN, RUNS_FIT, CompletedRanges, decode
from barnabas.client.processing.key_scheduler import COMMIT_MS
from tests.client.processing.harness import Harness, event

# -- order --


def test_records_of_a_key_come_one_after_the_other() -> None:
    harness = Harness()
    harness.begin("abab")
    assert harness.start() == [0, 1]
    harness.finish(1)
    assert harness.start() == [3]
    harness.finish(0)
    assert harness.start() == [2]


def test_records_without_a_key_have_no_order() -> None:
    harness = Harness()
    harness.begin("...")
    assert harness.start() == [0, 1, 2]


def test_records_of_a_partition_come_one_after_the_other() -> None:
    harness = Harness("partition")
    harness.begin("abc")
    assert harness.start() == [0]
    harness.finish(0)
    assert harness.start() == [1]


def test_without_ordering_records_of_one_key_start_together() -> None:
    harness = Harness("none")
    harness.begin("aaa")
    assert harness.start() == [0, 1, 2]


def test_the_lowest_offset_begins_first() -> None:
    harness = Harness(concurrency=1)
    harness.begin("aabc")
    assert harness.start() == [0]
    harness.finish(0)
    assert harness.start() == [1]


def test_partitions_take_turns() -> None:
    harness = Harness("none", concurrency=4)
    harness.begin("....")
    harness.begin("....", start=100, partition=1)
    assert harness.start() == [0, 100, 1, 101]


def test_equal_keys_in_different_partitions_run_concurrently() -> None:
    harness = Harness()
    harness.begin("a")
    harness.begin("a", start=100, partition=1)
    assert harness.start() == [0, 100]


# -- bounds --


def test_running_records_are_limited_by_the_concurrency() -> None:
    harness = Harness(concurrency=2)
    harness.begin("abc")
    assert harness.start() == [0, 1]
    assert harness.start() == []
    harness.finish(0)
    assert harness.start() == [2]


def test_started_but_uncommitted_records_are_limited_by_the_in_flight_limit() -> None:
    harness = Harness(concurrency=2, in_flight=3)
    harness.begin("abcde")
    harness.start()
    harness.finish(0, 1)
    assert harness.start() == [2]
    assert harness.lanes.starved
    mark = harness.lanes.mark()
    harness.finish(2)
    harness.lanes.settle(mark)
    assert harness.start() == [3, 4]


def test_a_commit_settles_only_the_records_that_it_covers() -> None:
    harness = Harness(in_flight=2)
    harness.begin("abcd")
    harness.start()
    harness.finish(0)
    mark = harness.lanes.mark()
    harness.finish(1)
    harness.lanes.settle(mark)
    assert harness.lanes.done == 1
    assert harness.start() == [2]


def test_buffered_records_are_limited_by_count() -> None:
    harness = Harness(held=4)
    part = harness.begin("abc")
    assert harness.lanes.capacity() == 1
    harness.receive(part, "d")
    assert harness.lanes.capacity() == 0
    harness.start()
    harness.finish(1)
    assert harness.lanes.capacity() == 1


def test_buffered_records_are_limited_by_bytes() -> None:
    harness = Harness(held_bytes=100)
    part = harness.lanes.begin(("t", 0), 0)
    harness.lanes.received(part, [event(0, "a", size=100)], 1)
    assert harness.lanes.capacity() == 0
    harness.start()
    harness.finish(0)
    assert harness.lanes.capacity() > 0


def test_one_of_several_partitions_takes_at_most_half_the_free_record_capacity() -> None:
    harness = Harness("partition", held=90)
    harness.lanes.partitions = 2
    first = harness.lanes.begin(("t", 0), 0)
    while room := harness.lanes.capacity(first):
        harness.receive(first, "." * room)
    assert 43 <= len(first.open) <= 45
    other = harness.lanes.begin(("t", 1), 0)
    while room := harness.lanes.capacity(other):
        harness.receive(other, "." * room)
    assert 21 <= len(other.open) <= 23
    assert harness.lanes.capacity(None) > 0  # for a third


def test_one_of_several_partitions_takes_at_most_half_the_free_byte_capacity() -> None:
    harness = Harness(held_bytes=100)
    harness.lanes.partitions = 2
    part = harness.lanes.begin(("t", 0), 0)
    harness.lanes.received(part, [event(0, "a", size=49)], 1)
    assert harness.lanes.capacity(part) == 0
    assert harness.lanes.capacity(None) > 0
    assert harness.lanes.holds() == [(part, True)]


def test_a_full_partition_is_held_until_it_is_half_empty() -> None:
    harness = Harness("none", held=20)
    harness.lanes.partitions = 2
    part = harness.begin("........")
    assert harness.lanes.holds() == []
    harness.receive(part, "..")
    assert harness.lanes.holds() == [(part, True)]
    assert harness.lanes.holds() == []
    for work in harness.lanes.start(0)[:10]:
        harness.lanes.finish(work)
    assert harness.lanes.holds() == [(part, False)]


def test_a_single_partition_uses_the_whole_capacity_and_is_not_paused() -> None:
    harness = Harness("partition", held=3)
    harness.begin("...")
    assert harness.lanes.holds() == []
    assert harness.lanes.capacity() == 0


@pytest.mark.slow
def test_completed_ranges_always_fit_into_a_commit() -> None:
    harness = Harness(in_flight=10 * BITS_SPAN, concurrency=10 * BITS_SPAN, held=10 * BITS_SPAN)
    part = harness.begin("a" + "." * (2 * BITS_SPAN))
    for _ in range(10):
        for offset in harness.start():
            if offset % 2 or offset > BITS_SPAN:
                harness.finish(offset)
        harness.lanes.settle(harness.lanes.mark())
        position, text = part.to_commit()
        assert decode(position, text).frontier >= part.frontier - 2
    assert part.pairs >= RUNS_FIT
    assert part.frontier <= BITS_SPAN
    harness.finish(*harness.at_work)
    harness.lanes.settle(harness.lanes.mark())
    assert harness.start()


# -- commits --


def test_the_commit_position_is_the_first_unfinished_offset() -> None:
    harness = Harness()
    part = harness.begin("abcd")
    harness.start()
    assert part.to_commit() == (0, "")
    harness.finish(1, 2)
    position, text = part.to_commit()
    assert (position, decode(position, text)) == (0, CompletedRanges(3, (0,)))
    harness.finish(0)
    assert part.to_commit() == (3, "")
    harness.finish(3)
    assert part.to_commit() == (4, "")


def test_unstarted_records_are_not_committed() -> None:
    harness = Harness(concurrency=1)
    part = harness.begin("ab")
    harness.start()
    harness.finish(0)
    assert part.to_commit() == (1, "")


def test_offsets_without_a_record_do_not_hold_a_commit_up() -> None:
    harness = Harness()
    part = harness.begin("")
    harness.lanes.received(part, [event(5, "a")], 9)
    assert part.to_commit() == (5, "")
    harness.start()
    harness.finish(5)
    assert part.to_commit() == (9, "")
    harness.lanes.passed(part, 12)
    assert part.to_commit() == (12, "")


def test_records_completed_by_an_earlier_owner_are_skipped() -> None:
    harness = Harness("none")
    part = harness.begin("......", start=10, known=CompletedRanges(14, (10, 12)))
    assert harness.start() == [10, 12, 14, 15]
    harness.finish(14)
    position, text = part.to_commit()
    assert (position, decode(position, text)) == (10, CompletedRanges(15, (10, 12)))


def test_an_earlier_owners_progress_is_kept_in_commits_before_it_is_read() -> None:
    harness = Harness("none")
    part = harness.begin(".", start=10, known=CompletedRanges(15, (10, 12)))
    harness.start()
    position, text = part.to_commit()
    assert (position, decode(position, text)) == (10, CompletedRanges(15, (10, 12)))
    harness.finish(10)
    position, text = part.to_commit()
    assert position == 11
    assert decode(position, text).missing == (12,)


def test_a_commit_is_due_after_the_interval_or_enough_finished_records() -> None:
    harness = Harness(in_flight=8)
    harness.begin("abcdefgh")
    due = harness.lanes.commit_due
    assert not due(COMMIT_MS)
    harness.start()
    harness.finish(0)
    assert not due(0)
    assert due(COMMIT_MS)
    harness.finish(1)
    assert due(0)


def test_a_commit_is_due_at_once_when_records_wait_for_it() -> None:
    harness = Harness(in_flight=8)
    harness.begin("abcdefghi")
    harness.start()
    harness.finish(0)
    assert harness.lanes.commit_due(0)


def test_a_commit_is_due_at_once_when_no_record_is_running() -> None:
    harness = Harness()
    harness.begin("a")
    harness.start()
    harness.finish(0)
    assert harness.lanes.commit_due(0)


# -- attempts --


def test_a_failed_record_waits_for_its_retry_and_blocks_only_its_key() -> None:
    harness = Harness()
    part = harness.begin("aab")
    harness.start()
    harness.again(0, 500)
    harness.finish(2)
    assert harness.lanes.next_due() == 500
    assert harness.start(499) == []
    position, text = part.to_commit()
    assert (position, decode(position, text)) == (0, CompletedRanges(3, (0, 1)))
    assert harness.start(500) == [0]
    assert harness.at_work[0].attempts == 2
    harness.finish(0)
    assert harness.start(501) == [1]


def test_a_record_awaiting_retry_counts_as_neither_running_nor_in_flight() -> None:
    harness = Harness(concurrency=1, in_flight=1)
    harness.begin("ab")
    harness.start()
    harness.again(0, 500)
    assert harness.start() == [1]


def test_a_record_awaiting_retry_counts_against_the_buffer() -> None:
    harness = Harness(held=2)
    harness.begin("ab")
    harness.start()
    harness.again(0, 500)
    assert harness.lanes.capacity() == 0


# -- partitions that go --


def test_no_more_records_of_a_revoked_partition_start() -> None:
    harness = Harness(concurrency=2)
    part = harness.begin("aabc")
    harness.start()
    harness.lanes.close(part.name)
    harness.finish(2)
    assert harness.start() == []
    assert part.running == 1
    harness.finish(0)
    assert harness.start() == []
    assert part.running == 0
    position, text = part.to_commit()
    assert (position, decode(position, text)) == (1, CompletedRanges(3, (1,)))
    assert harness.lanes.capacity() == 1_000


def test_a_record_that_fails_during_a_revocation_is_left_to_the_next_owner() -> None:
    harness = Harness()
    part = harness.begin("a")
    harness.start()
    harness.lanes.close(part.name)
    harness.again(0, 5)
    assert harness.lanes.next_due() is None
    assert part.to_commit() == (0, "")


def test_a_record_awaiting_retry_does_not_delay_a_revocation() -> None:
    harness = Harness()
    part = harness.begin("aa")
    harness.start()
    harness.again(0, 500)
    harness.lanes.close(part.name)
    assert (part.running, harness.lanes.next_due()) == (0, None)
    assert harness.start(500) == []
    assert part.to_commit() == (0, "")


def test_a_record_that_finishes_after_its_partition_is_lost_does_not_count() -> None:
    harness = Harness(in_flight=2)
    part = harness.begin("ab")
    harness.start()
    harness.finish(0)
    assert [work.event.offset for work in harness.lanes.end(part.name)] == [1]
    assert harness.lanes.done == 0
    harness.finish(1)
    assert (harness.lanes.done, harness.lanes.running, harness.lanes.mark()) == (0, 0, [])


def test_a_reassigned_partition_waits_for_a_keys_record_that_is_still_running() -> None:
    harness = Harness()
    part = harness.begin("ab")
    harness.start()
    harness.lanes.end(part.name)
    late = harness.at_work.pop(0)
    part = harness.begin("ac")
    assert harness.start() == [1]
    harness.lanes.finish(late)
    assert harness.start() == [0]
    assert part.to_commit() == (0, "")


def test_a_reassigned_partition_drops_its_queued_records() -> None:
    harness = Harness(concurrency=1)
    harness.begin("aab")
    harness.begin("a", start=50)
    assert harness.start() == [50]
    harness.finish(50)
    assert harness.start() == []
    assert harness.lanes.waiting == 0


def test_no_record_of_a_paused_partition_starts() -> None:
    harness = Harness()
    part = harness.begin("a")
    harness.lanes.pause(part, True)
    assert harness.start() == []
    harness.lanes.pause(part, False)
    assert harness.start() == [0]

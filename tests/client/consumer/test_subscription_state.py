"""What may be committed, and the errors of a consumer that lost partitions."""

import sys
from threading import Event, Lock, Thread
from unittest.mock import Mock

import pytest

from barnabas.client.consumer.subscription_state import (
    AssignedPartition,
    CommitRefused,
    OffsetAndMetadata,
    SubscriptionState,
)

A, B = ("t", 0), ("t", 1)


def begun(*positions: int) -> SubscriptionState:
    """Leases of A and B at these positions."""
    subscriptions = SubscriptionState()
    for assigned, position in zip(subscriptions.begin([A, B]), positions, strict=True):
        assigned.move(position)
    return subscriptions


def give(assigned: AssignedPartition, end: int) -> None:
    assert assigned.give(assigned.token, end)


def offsets(found: dict[tuple[str, int], OffsetAndMetadata]) -> dict[tuple[str, int], int]:
    return {name: each.offset for name, each in found.items()}


def test_unfinished_records_are_committed_only_explicitly() -> None:
    subscriptions = begun(5, 7)
    give(subscriptions.held[A], 9)
    assert offsets(subscriptions.to_commit(processed_only=True)) == {A: 5, B: 7}
    assert offsets(subscriptions.to_commit(processed_only=False)) == {A: 9, B: 7}


def test_a_committed_offset_is_not_committed_again_and_never_decreases() -> None:
    subscriptions = begun(5, 7)
    give(subscriptions.held[A], 9)
    subscriptions.committed(subscriptions.to_commit(processed_only=False))
    assert subscriptions.to_commit(processed_only=False) == {}
    # The automatic commit is behind the explicit one.
    assert subscriptions.to_commit(processed_only=True) == {}


def test_completed_ranges_are_committed_once_with_their_offset() -> None:
    subscriptions = begun(5, 7)
    subscriptions.committed(subscriptions.to_commit(processed_only=True))
    assigned = subscriptions.held[A]
    give(assigned, 12)
    assigned.publish(12, OffsetAndMetadata(5, "gaps"))
    assert assigned.progress is not None
    assert subscriptions.to_commit(processed_only=True) == {A: assigned.progress}
    subscriptions.committed({A: assigned.progress})
    assert subscriptions.to_commit(processed_only=True) == {}
    assigned.publish(12, OffsetAndMetadata(6, "others"))
    assert subscriptions.to_commit(processed_only=True) == {A: assigned.progress}
    subscriptions.committed({A: OffsetAndMetadata(9)})  # explicit
    assert subscriptions.to_commit(processed_only=True) == {}
    assigned.finish()  # one by one again
    assert offsets(subscriptions.to_commit(processed_only=True)) == {A: 12}


def test_a_seek_back_is_committed() -> None:
    subscriptions = begun(5, 7)
    subscriptions.committed(subscriptions.to_commit(processed_only=True))
    subscriptions.held[A].move(2)
    assert offsets(subscriptions.to_commit(processed_only=True)) == {A: 2}


def test_a_partition_without_a_position_is_not_committed() -> None:
    subscriptions = SubscriptionState()
    subscriptions.begin([A])
    assert subscriptions.to_commit(processed_only=True) == {}


def test_a_closing_partition_returns_no_records_and_accepts_commits() -> None:
    subscriptions = begun(5, 7)
    give(subscriptions.held[A], 6)
    (assigned,) = subscriptions.close([A])
    assert assigned.token is None
    assert A not in subscriptions.held
    assigned.finish()
    assert offsets(subscriptions.to_commit(processed_only=True)) == {A: 6, B: 7}
    assert subscriptions.checked({A: OffsetAndMetadata(6)})


def test_commits_for_unassigned_partitions_are_refused() -> None:
    subscriptions = begun(5, 7)
    subscriptions.close([A])
    subscriptions.end([A])
    with pytest.raises(CommitRefused) as refused:
        subscriptions.checked({A: OffsetAndMetadata(6), B: OffsetAndMetadata(8)})
    assert refused.value.partitions == (A,)
    with pytest.raises(CommitRefused):
        subscriptions.checked({("other", 3): OffsetAndMetadata(0)})


def test_a_partition_lost_with_unfinished_records_is_reported_once() -> None:
    subscriptions = begun(5, 7)
    give(subscriptions.held[A], 6)
    subscriptions.end([A, B])
    with pytest.raises(CommitRefused) as refused:
        subscriptions.refuse_late()
    assert refused.value.partitions == (A,)  # nothing of the other was in hand
    subscriptions.refuse_late()


def test_a_reassigned_partition_gets_a_new_lease() -> None:
    subscriptions = begun(5, 7)
    old = subscriptions.held[A]
    give(old, 99)
    subscriptions.end([A])
    (new,) = subscriptions.begin([A])
    assert new is not old
    assert old.gone
    assert new.token is not None
    old.finish()  # what was in hand then says nothing about now
    assert offsets(subscriptions.to_commit(processed_only=True)) == {B: 7}


def test_no_commit_passes_a_record_that_a_thread_holds() -> None:
    (assigned,) = SubscriptionState().begin([("t", 0)])
    assigned.move(0)
    for holder, end in (("quick", 2), ("slow", 4), ("dying", 6), ("quick", 8)):
        assigned.release(holder, done=True)
        assigned.hold(holder)
        assert assigned.give(assigned.token, end)
    assigned.finish()
    for holder, done, offset in (("quick", True, 2), ("dying", False, 2), ("slow", True, 4)):
        assert assigned.busy
        assigned.release(holder, done=done)
        for processed_only in (True, False):
            assert assigned.to_commit(processed_only=processed_only) == OffsetAndMetadata(offset)
    assert not assigned.busy
    for start, offset in ((5, 4), (4, 8)):  # only a seek to what was abandoned makes up for it
        assigned.move(start)
        give(assigned, 8)
        assert assigned.to_commit(processed_only=False) == OffsetAndMetadata(offset)


def test_one_by_one_the_position_follows_the_offsets_over_gaps() -> None:
    assigned = begun(5, 7).held[A]
    events = assigned.iterate(assigned.token, "abc", 0, 3, [7, 11, 14].__getitem__)
    assert (assigned.processed, assigned.position) == (5, 5)
    seen = [(event, assigned.processed, assigned.position) for event in events]
    assert seen == [("a", 5, 7), ("b", 7, 11), ("c", 11, 14)]


def test_ctrl_c_while_a_loop_is_ended_counts_nothing_as_handed_out() -> None:
    assigned, after = begun(0, 0).held[A], Mock(side_effect=KeyboardInterrupt)
    next(assigned.iterate(assigned.token, "abc", 0, 3, after))
    with pytest.raises(KeyboardInterrupt):
        assigned.finish()
    after.side_effect = lambda at: at + 1
    assert (assigned.processed, assigned.position) == (0, 1)


@pytest.mark.slow
def test_a_pause_from_another_thread_neither_skips_nor_repeats_events() -> None:
    """Else an event would be skipped, or come twice, when the rest is fetched again."""
    (assigned,) = SubscriptionState(Lock()).begin([A])
    assigned.move(0)
    done = Event()

    def pause_again_and_again() -> None:
        while not done.is_set():
            assigned.rewind()

    interval, core = sys.getswitchinterval(), Thread(target=pause_again_and_again)
    sys.setswitchinterval(1e-5)
    core.start()
    try:
        expected = cut_short = 0
        while cut_short < 200:
            token = assigned.token
            rest = range(assigned.position, assigned.position + 50_000)
            assert rest.start == expected
            for offset in assigned.iterate(token, rest, rest.start, len(rest), lambda at: at + 1):
                expected = offset + 1
            cut_short += rest.start < expected < rest.stop
    finally:
        done.set()
        core.join()
        sys.setswitchinterval(interval)

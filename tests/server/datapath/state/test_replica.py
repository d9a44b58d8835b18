"""The leader's high watermark and ISR, and where a follower truncates."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.server.datapath.log.follower import truncation_offset
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.datapath.state.replica import JOIN_MS, Replica

LAG_MS = 1_000


def leader(isr, end_offset=0):
    replica = Replica(1, "t", bytes(16), 0)
    assert replica.apply(1, 5, 9, (1, 2, 3), isr, end_offset, 0)
    return replica


def fetched(replica, follower_id, offset, leader_end, now_ms=0):
    """True if that proposes a larger ISR."""
    follower = replica.followers[follower_id]
    follower.fetched(offset, leader_end, now_ms)
    return follower_id not in replica.isr and replica.expand(follower, now_ms)


def watermark(replica, own_end, min_isr=1):
    replica.advance(own_end, min_isr)
    return replica.high_watermark


def test_the_watermark_is_the_least_end_in_the_isr_and_never_falls():
    replica = leader((1, 2, 3))
    fetched(replica, 2, 7, 10)
    assert watermark(replica, 10) == 0
    fetched(replica, 3, 9, 10)
    assert (watermark(replica, 5), watermark(replica, 10)) == (5, 7)
    fetched(replica, 2, 3, 10)
    assert watermark(replica, 10) == 7


def test_a_proposed_member_counts_at_once_and_a_removed_one_until_it_is_confirmed():
    replica = leader((1,))
    assert watermark(replica, 4) == 4
    assert fetched(replica, 2, 4, 9)
    assert watermark(replica, 9) == 4
    replica.isr_accepted((1, 2), 10)
    assert replica.shrink(9, 2 * LAG_MS, LAG_MS)
    assert (replica.proposed_isr, watermark(replica, 9)) == ((1,), 4)
    replica.isr_accepted((1,), 11)
    assert watermark(replica, 9) == 9


def test_a_proposed_member_does_not_make_up_the_minimum():
    replica = leader((1,))
    assert fetched(replica, 2, 4, 4)
    assert watermark(replica, 4, min_isr=2) == 0


def test_a_proposal_stands_until_it_is_refused_or_the_metadata_is_newer():
    replica = leader((1,))
    assert fetched(replica, 2, 0, 0)
    assert not fetched(replica, 3, 0, 0)
    replica.apply(1, 5, 9, (1, 2, 3), (1,), 0, 0)
    assert (replica.proposed_isr, watermark(replica, 3)) == ((1, 2), 0)
    replica.apply(1, 5, 10, (1, 2, 3), (1,), 3, 0)
    assert (replica.proposed_isr, watermark(replica, 3)) == (None, 3)


def test_no_follower_joins_the_isr_below_the_start_of_the_leaders_epoch():
    replica = leader((1, 3), end_offset=8)
    assert not fetched(replica, 2, 7, 8)
    assert fetched(replica, 2, 8, 8)


@given(behind_ms=st.integers(0, 3 * LAG_MS), fetch_ms=st.integers(5, 200))
def test_a_follower_stays_if_its_records_are_younger_than_the_lag_time(behind_ms, fetch_ms):
    """One record is written each millisecond, so an offset is also the time of its record."""
    replica = leader((1, 2))
    left = False
    for now_ms in range(0, 10 * LAG_MS, fetch_ms):
        fetched(replica, 2, max(0, now_ms - behind_ms), now_ms, now_ms)
        left |= replica.shrink(now_ms, now_ms, LAG_MS)
    if behind_ms <= LAG_MS:
        assert not left
    elif behind_ms > LAG_MS + fetch_ms:
        assert left


def test_a_follower_that_stopped_while_idle_gets_the_lag_time_from_the_first_new_record():
    replica = leader((1, 2))
    fetched(replica, 2, 0, 0)
    assert not replica.shrink(0, 50 * LAG_MS, LAG_MS)
    assert not replica.shrink(1, 60 * LAG_MS, LAG_MS)
    assert not replica.shrink(1, 61 * LAG_MS, LAG_MS)
    assert replica.shrink(1, 61 * LAG_MS + 1, LAG_MS)


def test_a_returning_follower_does_not_hold_the_watermark_although_it_was_level_when_it_left():
    replica = leader((1,))
    replica.proposed_isr = (1,)
    fetched(replica, 2, 5, 5)
    replica.isr_refused()
    assert watermark(replica, 900) == 900
    assert not fetched(replica, 2, 5, 900, 100)
    assert watermark(replica, 1_000) == 1_000


@pytest.mark.parametrize(("took_ms", "held_at"), [(JOIN_MS, 20), (JOIN_MS + 1, 30)])
def test_the_watermark_waits_only_for_a_follower_that_is_about_to_join(took_ms, held_at):
    replica = leader((1,))
    assert watermark(replica, 10) == 10
    fetched(replica, 2, 0, 10, 5_000)
    assert watermark(replica, 20) == 20
    assert not fetched(replica, 2, 10, 20, 5_000 + took_ms)
    assert watermark(replica, 30) == held_at
    replica.forget_joining()
    assert watermark(replica, 30) == 30


def test_a_new_member_gets_the_whole_lag_time():
    replica = leader((1,))
    assert watermark(replica, 10) == 10
    fetched(replica, 2, 0, 20)
    assert fetched(replica, 2, 10, 20, 5 * LAG_MS)
    replica.isr_accepted((1, 2), 10)
    assert not replica.shrink(20, 6 * LAG_MS, LAG_MS)
    assert replica.shrink(20, 6 * LAG_MS + 1, LAG_MS)


def test_a_new_epoch_forgets_what_followers_reported():
    replica = leader((1, 2))
    fetched(replica, 2, 9, 9)
    replica.apply(1, 7, 12, (1, 2, 3), (1, 2), 9, 0)
    assert watermark(replica, 9) == 0


@pytest.mark.parametrize(
    ("reported", "cut"),
    [((4, 25), 25), ((4, 99), 30), ((2, 15), 15), ((2, 25), 20), ((3, 12), 20), ((1, 7), 7)],
)
def test_where_a_follower_truncates(reported, cut):
    epochs = LeaderEpochs()
    epochs.assign(2, 10)
    epochs.assign(4, 20)
    assert truncation_offset(epochs, 30, *reported) == cut

"""The leader's high watermark and ISR, and where a follower truncates."""

from __future__ import annotations

import pytest

from barnabas.server.datapath.log.follower import truncation_offset
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.datapath.state.replica import Replica

LAG_MS = 1_000


def leader(isr, end_offset=0):
    replica = Replica(1, "t", bytes(16), 0)
    assert replica.apply(1, 5, 9, (1, 2, 3), isr, end_offset, 0)
    return replica


def fetched(replica, follower_id, offset, leader_end, now_ms=0):
    """True if that proposes a larger ISR."""
    follower = replica.followers[follower_id]
    follower.fetched(offset, leader_end, now_ms)
    return follower_id not in replica.isr and replica.expand(follower, now_ms, LAG_MS)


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


def test_a_follower_that_stays_one_fetch_behind_is_in_sync_and_a_slower_one_is_not():
    replica = leader((1, 2, 3))
    for step in range(1, 30):
        fetched(replica, 2, 10 * (step - 1), 10 * step, 100 * step)
        fetched(replica, 3, 5 * (step - 1), 10 * step, 100 * step)
    assert replica.shrink(300, 3_000, LAG_MS)
    assert replica.proposed_isr == (1, 2)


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

"""How far producers may run ahead of a follower, and which followers they wait for."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.server.datapath.state.pace import LEAST_BYTES, OUTPACED_MS, OVERDUE_MS, QUEUE_MS, Pace
from barnabas.server.datapath.state.replica import Replica

MB = 1_000_000
LAG_MS = 30_000


def measured(rate: int) -> Pace:
    """A pace that has copied at `rate` for a while, and whose last round ended at time 0."""
    round_ms = max(100, 100_000_000 // rate)
    pace = Pace(-20 * round_ms)
    for now_ms in range(-20 * round_ms, 0, round_ms):
        pace.sent(rate * round_ms // 1000, True, now_ms)
        pace.copied(now_ms + round_ms)
    return pace


@given(
    rates=st.lists(st.integers(100_000, 1_000 * MB), min_size=1, max_size=4),
    fetch_bytes=st.sampled_from((100_000, MB, 8 * MB)),
    latency_ms=st.integers(0, 100),
)
def test_the_backlog_takes_about_the_queue_time_at_any_rate(rates, fetch_bytes, latency_ms):
    """Producers always fill the room, and the link changes its speed a few times."""
    pace, now_ms, backlog = Pace(0), 0, 0
    for rate in rates:
        until_ms, rounds = now_ms + 20 * QUEUE_MS, 0
        while now_ms < until_ms or pace.room <= 0 or rounds < 5:
            backlog += max(0, pace.room)
            pace.sent(nbytes := min(backlog, fetch_bytes), True, now_ms)
            now_ms += (round_ms := 1 + latency_ms + nbytes * 1000 // rate)
            pace.copied(now_ms)
            pace.backlog = backlog = backlog - nbytes
            rounds += 1
        queued = pace.room + backlog - LEAST_BYTES
        assert queued * round_ms // nbytes == pytest.approx(QUEUE_MS, rel=0.1)


def test_one_response_that_a_buffer_swallows_does_not_open_the_limit():
    pace = Pace(0)
    pace.sent(MB, True, 0)
    pace.copied(0)
    assert pace.room == LEAST_BYTES + MB


def test_small_rounds_and_idle_time_do_not_lower_the_speed():
    pace = measured(100 * MB)
    for now_ms in range(0, 600_000, 1_000):
        pace.sent(100, True, now_ms)
        pace.copied(now_ms + 5)
    assert pace.rate == pytest.approx(100 * MB, rel=0.01)


def test_producers_go_on_at_half_speed_after_they_have_overtaken_a_follower():
    pace = measured(10 * MB)
    pace.backlog = 100 * MB
    pace.overtaken()
    pace.sent(MB, True, 0)
    pace.copied(100)
    pace.backlog = 99 * MB
    assert pace.room == pytest.approx(MB // 2, rel=0.01)


@pytest.mark.parametrize(
    ("rate", "late_ms", "spare", "acks_all_waits", "acks_1_waits"),
    [
        (100 * MB, 0, True, True, True),
        (11 * MB, 0, True, True, True),
        (100 * MB, OVERDUE_MS + 1, True, True, True),
        (100 * MB, OVERDUE_MS + 200, True, True, False),
        (9 * MB, 0, True, True, False),
        (MB, 0, True, False, False),
        (MB, 0, False, True, True),
    ],
)
def test_which_followers_set_the_pace(rate, late_ms, spare, acks_all_waits, acks_1_waits):
    for acks_all, waits in ((True, acks_all_waits), (False, acks_1_waits)):
        replica = Replica(1, "t", bytes(16), 0)
        replica.apply(1, 5, 9, (1, 2, 3), (1, 2, 3), 0, 0)
        replica.followers[2].pace = measured(100 * MB)
        replica.followers[3].pace = pace = measured(rate)
        pace.backlog = replica.followers[3].lacks = 60 * MB
        first = replica.brakes(acks_all, spare, set(), -OUTPACED_MS, LAG_MS)
        assert first or acks_all
        brakes = replica.brakes(acks_all, spare, set(), late_ms, LAG_MS)
        assert brakes == [pace] * waits


@pytest.mark.parametrize(("rate", "acks_1_waits"), [(300_000, True), (200_000, False)])
def test_an_only_follower_is_slow_below_a_fixed_speed(rate, acks_1_waits):
    replica = Replica(1, "t", bytes(16), 0)
    replica.apply(1, 5, 9, (1, 2), (1, 2), 0, 0)
    replica.followers[2].pace = pace = measured(rate)
    replica.appended(60 * MB)
    assert replica.brakes(True, True, set(), 0, LAG_MS) == [pace]
    assert replica.brakes(False, True, set(), -OUTPACED_MS, LAG_MS) == [pace]
    assert replica.brakes(False, True, set(), 0, LAG_MS) == [pace] * acks_1_waits

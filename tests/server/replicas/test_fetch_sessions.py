"""Fetch sessions (KIP-227): epochs, order, what is looked at, eviction."""

from random import Random

import pytest

from barnabas.server.datapath.replicas.fetch_sessions import (
    MAX_EPOCH,
    MIN_EVICTION_MS,
    NO_SESSION,
    FetchSession,
    FetchSessionCache,
    next_epoch,
)
from barnabas.server.requests.limits import SESSION_PARTITIONS
from barnabas.wire.errors import ErrorCode


def cache(slots: int = 3) -> FetchSessionCache:
    return FetchSessionCache(slots, Random(1).randrange)


def fill(session: FetchSession, count: int) -> None:
    for index in range(count):
        session.dirty[session.add("t", index)] = None


def test_epochs_wrap_to_one() -> None:
    assert [next_epoch(e) for e in (0, 1, MAX_EPOCH)] == [1, 2, 1]


def test_a_session_is_found_and_advances() -> None:
    sessions = cache()
    session = sessions.create(1, True, 0)
    assert session is not None
    assert session.id > 0
    assert sessions.use(session.id, 1, True, 5) is session
    assert session.epoch == 2
    assert session.used_ms == 5


@pytest.mark.parametrize(
    ("session_id", "epoch", "ids", "error"),
    [
        (-1, 1, True, ErrorCode.FETCH_SESSION_ID_NOT_FOUND),
        (0, 2, True, ErrorCode.INVALID_FETCH_SESSION_EPOCH),
        (0, 1, False, ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR),
    ],
)
def test_a_mismatched_session_request_gets_an_error_and_keeps_the_epoch(
    session_id: int, epoch: int, ids: bool, error: ErrorCode
) -> None:
    sessions = cache()
    session = sessions.create(1, True, 0)
    assert session is not None
    assert sessions.use(session_id or session.id, epoch, ids, 0) is error
    assert session.epoch == 1


def test_a_partition_that_returned_records_moves_to_the_end_of_the_session() -> None:
    session = FetchSession(1, False, 0)
    fill(session, 3)
    assert [each.index for each in session.dirty] == [0, 1, 2]
    session.served(session.add("t", 0), has_data=True, unread=True)
    session.served(session.add("t", 1), has_data=False, unread=False)
    session.served(session.add("t", 2), has_data=False, unread=True)  # there was no room for it
    assert [each.index for each in session.dirty] == [2, 0]


def test_only_changed_partitions_are_read_and_the_waiter_is_woken() -> None:
    session = FetchSession(1, False, 0)
    fill(session, 1000)
    for key in list(session.dirty):
        session.served(key, has_data=False, unread=False)
    woken: list[None] = []
    session.waiter = lambda: woken.append(None)
    news = session.add("t", 7)
    session.notify(news)
    assert list(session.dirty) == [news]
    assert len(woken) == 1


def test_a_partition_that_changes_during_a_fetch_stays_dirty() -> None:
    session = FetchSession(1, False, 0)
    fill(session, 1)
    session.notify(session.add("t", 0))
    session.served(session.add("t", 0), has_data=False, unread=False)
    assert list(session.dirty) == [session.add("t", 0)]
    session.looks += 1  # the next look begins
    session.served(session.add("t", 0), has_data=False, unread=False)
    assert not session.dirty


def test_a_forgotten_partition_stays_out_of_the_session() -> None:
    session = FetchSession(1, False, 0)
    fill(session, 2)
    first = session.add("t", 0)
    session.forget(("t", 0))
    session.forget(("t", 9))
    session.served(first, has_data=True, unread=True)
    assert list(session.dirty) == [session.add("t", 1)]


def test_a_cache_without_slots_creates_no_session() -> None:
    assert cache(0).create(1, True, 0) is None


def test_a_full_cache_evicts_the_idle_then_the_small_and_old() -> None:
    sessions = cache(2)
    first, second = sessions.create(5, True, 0), sessions.create(2, True, 0)
    assert first is not None
    assert second is not None
    fill(first, 5)
    fill(second, 2)
    assert sessions.create(9, True, MIN_EVICTION_MS) is None, "both are young"
    sessions.use(first.id, 1, True, MIN_EVICTION_MS)
    sessions.use(second.id, 1, True, MIN_EVICTION_MS)
    assert sessions.create(1, True, MIN_EVICTION_MS + 1) is None, "the smallest is larger"
    assert sessions.create(3, True, MIN_EVICTION_MS + 1) is not None
    assert list(second.partitions) == [], "evicted and closed"
    late = 3 * MIN_EVICTION_MS
    assert sessions.create(1, True, late) is not None, "the least recently used was idle"
    assert list(first.partitions) == []


@pytest.mark.slow
def test_idle_sessions_are_evicted_for_new_partitions() -> None:
    sessions = cache()
    for _ in range(2):
        large = sessions.create(SESSION_PARTITIONS // 2, True, 0)
        assert large is not None
        fill(large, SESSION_PARTITIONS // 2)
    assert sessions.create(1, True, MIN_EVICTION_MS) is None, "both may still be used"
    assert sessions.create(SESSION_PARTITIONS + 1, True, 2 * MIN_EVICTION_MS) is None
    assert len(sessions) == 2
    assert sessions.create(1, True, MIN_EVICTION_MS + 1) is not None
    assert len(sessions) == 2


def test_fetches_that_wait_without_a_session_are_bounded_by_their_partitions() -> None:
    sessions = cache()
    large, small = (FetchSession(NO_SESSION, True, 0) for _ in range(2))
    fill(large, 1000)
    fill(small, 1)
    for _ in range(SESSION_PARTITIONS // 1000):
        assert sessions.park(large)
    assert not sessions.park(small)
    sessions.unpark(large)
    assert sessions.park(small)

"""Incremental fetch sessions (KIP-227): what a request has to mention."""

import pytest

from barnabas.client.fetching.session import Asked, FetchSession
from barnabas.wire.errors import ErrorCode

A, B, C = ("t", 0), ("t", 1), ("u", 0)
IDS = {"t": b"T" * 16, "u": b"U" * 16}


def request(session, offsets, ids, last_epoch=-1):
    """Want just these partitions. Returns the id, the epoch, the listed and the forgotten ones."""
    for name, offset in offsets.items():
        session.want(Asked(name, ids[name[0]], offset, -1, last_epoch))
    for name in session.wanted.keys() - offsets.keys():
        session.drop(name)
    made = session.request()
    listed = [each.name for topic in made.topics for each in topic]
    return made.session_id, made.epoch, listed, [(it.name, it.topic_id) for it in made.forgotten]


def begun() -> FetchSession:
    session = FetchSession()
    request(session, {A: 0, B: 0}, IDS)
    session.answered(ErrorCode.NONE, 77)
    return session


def test_the_first_request_opens_a_session_and_lists_all_partitions() -> None:
    assert request(FetchSession(), {A: 5, B: 6}, IDS) == (0, 0, [A, B], [])


def test_later_requests_list_only_changed_partitions() -> None:
    session = begun()
    assert request(session, {A: 0, B: 9, C: 1}, IDS) == (77, 1, [B, C], [])
    session.answered(ErrorCode.NONE, 77)
    assert request(session, {A: 0, C: 1}, IDS) == (77, 2, [], [(B, IDS["t"])])
    session.answered(ErrorCode.NONE, 77)
    assert request(session, {A: 0, B: 9, C: 1}, IDS) == (77, 3, [B], [])


def test_another_epoch_at_the_same_offset_is_a_change() -> None:
    assert request(begun(), {A: 0, B: 0}, IDS, last_epoch=3) == (77, 1, [A, B], [])


def test_a_recreated_topic_is_a_different_one() -> None:
    again = {**IDS, "t": b"X" * 16}
    assert request(begun(), {A: 0}, again) == (77, 1, [A], [(A, IDS["t"]), (B, IDS["t"])])


def test_a_node_with_a_full_session_cache_gets_full_requests() -> None:
    session = FetchSession()
    request(session, {A: 0}, IDS)
    session.answered(ErrorCode.NONE, 0)
    assert request(session, {A: 0}, IDS) == (0, 0, [A], [])


@pytest.mark.parametrize(
    "code",
    [
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
    ],
)
def test_a_session_error_starts_a_new_session(code: ErrorCode) -> None:
    session = begun()
    request(session, {A: 0}, IDS)
    session.answered(code, 0)
    assert request(session, {A: 0}, IDS) == (0, 0, [A], [])


def test_a_lost_connection_resets_the_session() -> None:
    session = begun()
    session.reset()
    assert request(session, {A: 0}, IDS) == (0, 0, [A], [])


def test_the_session_epoch_wraps_around_to_one() -> None:
    session = begun()
    session._epoch = 0x7FFFFFFF
    assert request(session, {A: 0, B: 0}, IDS)[1] == 0x7FFFFFFF
    session.answered(ErrorCode.NONE, 77)
    assert request(session, {A: 0, B: 0}, IDS)[1] == 1


def test_without_sessions_every_request_is_full() -> None:
    session = FetchSession(enabled=False)
    for _ in range(2):
        assert request(session, {A: 0}, IDS) == (0, -1, [A], [])
        session.answered(ErrorCode.NONE, 0)

"""Responses to a client that has sent EOF."""

import struct

from barnabas.server.requests.limits import BACKLOG_FRAMES, MEMBER_GONE_MS, REQUESTS_AT_ONCE
from tests.server.network.harness import COMMIT, JOIN, METADATA, Server, frame


def test_requests_sent_before_eof_get_responses() -> None:
    server = Server()
    server.answer_at_once = False
    count = 3 * REQUESTS_AT_ONCE
    server.feed(b"".join(frame(METADATA, at) for at in range(count)))
    assert server.connection.eof_received() is True
    server.settle()
    assert server.answers() == []
    server.answer_at_once = True
    server.parked[0].respond(struct.pack(">i", 0))
    assert server.answers() == list(range(count))
    assert server.transport.closed
    assert server.memory.used == 0


def test_an_idle_connection_is_closed_at_eof() -> None:
    server = Server()
    server.feed(frame(METADATA, 0))
    assert server.connection.eof_received() is False
    assert server.transport.closed
    assert server.answers() == [0]


def test_a_slow_reader_gets_its_responses_after_eof() -> None:
    server = Server()
    server.connection.pause_writing()
    assert server.connection.eof_received() is True
    assert not server.transport.closed
    server.connection.resume_writing()
    assert server.connection.busy is False
    assert server.connection.eof_received() is False


class Polling:
    """A Fetch that waits."""

    def __init__(self, server: Server) -> None:
        self.request = server.parked[0]
        self.connection = server.connection
        self.hurried = 0
        self.connection.parked = self

    def hurry(self) -> None:
        self.hurried += 1
        self.connection.parked = None
        self.request.respond(struct.pack(">i", self.request.correlation_id))

    def abandon(self) -> None:
        raise AssertionError("nobody left")


def test_a_waiting_fetch_gets_its_response_at_eof() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 0))
    polling = Polling(server)
    assert server.connection.eof_received() is True
    assert server.answers() == [0]
    assert polling.hurried == 1
    assert server.transport.closed


def test_requests_queued_behind_a_fetch_do_not_cut_its_wait_short() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 0))
    polling = Polling(server)
    server.feed(b"".join(frame(METADATA, at) for at in range(1, 4 * REQUESTS_AT_ONCE)))
    server.settle()
    assert polling.hurried == 0
    assert server.reading()


def test_a_pending_join_keeps_its_connection_only_for_a_limited_time_after_eof() -> None:
    """A rebalance lasts as long as its members allow: 24 days if one means harm."""
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 0) + frame(JOIN, 1) + frame(COMMIT, 2))
    assert server.connection.eof_received() is True
    server.parked[0].respond(struct.pack(">i", 0))
    assert server.answers() == [0]
    server.clock.advance(MEMBER_GONE_MS - 1)
    assert not server.closed()
    server.clock.advance(1)
    assert server.closed()
    server.connection.connection_lost(None)
    assert [request.correlation_id for request in server.parked] == [0, 1, 2]
    assert server.memory.used == 0
    server.parked[1].respond(struct.pack(">i", 1))
    assert server.answers() == [0]


def test_a_join_of_a_new_group_gets_its_response_after_eof() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(JOIN, 0))
    assert server.connection.eof_received() is True
    server.clock.advance(3_000)
    server.parked[0].respond(struct.pack(">i", 0))
    assert server.answers() == [0]
    assert server.closed()


def test_a_commit_queued_behind_a_join_runs_after_a_connection_reset() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(JOIN, 0) + frame(JOIN, 1) + frame(COMMIT, 2))
    server.connection.connection_lost(ConnectionResetError())
    assert server.memory.used > 0
    server.clock.advance(MEMBER_GONE_MS)
    assert [request.correlation_id for request in server.parked] == [0, 2]
    assert server.memory.used == 0


def test_a_paused_connection_with_a_pending_join_is_closed_when_idle() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(JOIN, 0))
    server.context.sweep(1)
    server.context.sweep(1)
    assert not server.closed()
    server.feed(b"".join(frame(METADATA, at) for at in range(BACKLOG_FRAMES + 1)))
    server.settle()
    assert not server.reading()
    server.context.sweep(1)
    server.context.sweep(1)
    assert server.closed()
    assert server.memory.used == 0

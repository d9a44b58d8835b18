"""How many requests of one connection begin in one turn of the loop."""

import struct
from collections.abc import Callable

import pytest

from barnabas.server.requests.limits import REQUESTS_AT_ONCE
from tests.server.network.harness import (
    METADATA,
    PRODUCE,
    Server,
    end_of_stream,
    frame,
    reset,
)


def test_one_read_starts_a_bounded_number_of_requests_per_loop_iteration() -> None:
    server = Server()
    count = 10 * REQUESTS_AT_ONCE
    last = frame(METADATA, count)
    server.feed(b"".join(frame(METADATA, at) for at in range(count)) + last[:-1])
    assert len(server.seen) == REQUESTS_AT_ONCE
    assert not server.reading()
    assert server.memory.used > 0
    others, _ = server.connect()
    view = others.get_buffer(100)
    view[: len(last)] = last
    others.buffer_updated(len(last))  # whoever else comes is served between
    assert server.seen.pop()[1] == count
    while server.later:
        assert server.turn() <= REQUESTS_AT_ONCE
    assert server.reading()
    assert len(server.seen) == count
    server.feed(last[-1:])
    assert server.answers() == list(range(count + 1))
    assert server.memory.used == 0


def test_new_frames_queue_behind_deferred_ones() -> None:
    server = Server()
    count = 3 * REQUESTS_AT_ONCE
    for part in (range(count), range(count, 2 * count)):
        server.feed(b"".join(frame(METADATA, at) for at in part))
    assert len(server.seen) == REQUESTS_AT_ONCE
    assert server.answers() == list(range(2 * count))


def test_requests_unblocked_by_a_response_start_in_bounded_groups() -> None:
    server = Server()
    server.answer_at_once = False
    count = 5 * REQUESTS_AT_ONCE
    server.feed(b"".join(frame(METADATA, at) for at in range(count)))
    server.settle()
    assert len(server.seen) == 1
    server.answer_at_once = True
    server.parked[0].respond(struct.pack(">i", 0))
    assert len(server.seen) == 1 + REQUESTS_AT_ONCE
    while server.later:
        assert server.turn() <= REQUESTS_AT_ONCE
    assert server.answers() == list(range(count))
    assert server.reading()
    assert server.memory.used == 0


@pytest.mark.parametrize("leave", [end_of_stream, reset])
def test_requests_sent_before_a_disconnect_are_carried_out(leave: Callable[[Server], None]) -> None:
    server = Server()
    count = 5 * REQUESTS_AT_ONCE
    server.feed(b"".join(frame(PRODUCE, at) for at in range(count)) + b"\0\0")
    leave(server)
    if server.context.connections:
        server.connection.connection_lost(None)
    while server.later:
        assert server.turn() <= REQUESTS_AT_ONCE
    assert [number for _, number, _ in server.seen] == list(range(count))
    assert server.memory.used == 0


def test_a_malformed_frame_after_valid_ones_closes_the_connection() -> None:
    server = Server()
    count = 2 * REQUESTS_AT_ONCE
    server.feed(b"".join(frame(METADATA, at) for at in range(count)) + b"\xff" * 20)
    assert len(server.seen) == REQUESTS_AT_ONCE
    server.settle()
    assert server.transport.closed
    assert len(server.seen) == count
    assert server.memory.used == 0

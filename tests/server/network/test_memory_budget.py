"""Frames that wait for memory, clients that hold it, limits on connections."""

import struct
from functools import partial

import pytest

from barnabas.server.datapath.network.memory_budget import MemoryBudget
from barnabas.server.log.read import SPAN_BYTES
from barnabas.server.requests.limits import (
    FETCH_GROWTH,
    FETCH_LEAST_BYTES,
    FETCH_RESPONSE_BYTES,
    FETCH_SPARED,
    FRAME_PATIENCE_TICKS,
    PARKED_BYTES,
    PATIENCE_TICKS,
    RECEIVE_BYTES,
    RECOUNT_MS,
    SCRATCH_TIGHT_BYTES,
    UNSENT_BYTES,
)
from tests.server.network.harness import (
    MAX_REQUEST,
    METADATA,
    PRODUCE,
    FakeTransport,
    Server,
    frame,
)

LARGE = 900_000
NO_IDLE_LIMIT = -1


def large_frame(correlation_id: int) -> bytes:
    return frame(METADATA, correlation_id, bytes(LARGE))


def start_frames(server: Server, count: int) -> list[FakeTransport]:
    """`count` further connections, each with two thirds of a large frame."""
    mine = server.connection
    transports = []
    for number in range(count):
        server.connection, transport = server.connect()
        data = large_frame(number)[: LARGE * 2 // 3]
        while data and transport.reading:
            server.feed(data[:SCRATCH_TIGHT_BYTES])
            data = data[SCRATCH_TIGHT_BYTES:]
        transports.append(transport)
    server.connection = mine
    return transports


def starving(server: Server) -> Server:
    """A node with a small budget, all of it held by frames that do not get on."""
    server.memory.limit = MAX_REQUEST
    start_frames(server, 6)
    return server


def test_a_partial_frame_is_released_after_a_disconnect_with_queued_requests() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 1) + frame(METADATA, 2) + large_frame(3)[:50_000])
    server.connection.connection_lost(None)
    server.parked.pop().respond(b"")
    server.settle()
    assert server.memory.used == 0


def test_received_bytes_are_counted_and_released() -> None:
    server = Server()
    data = large_frame(1)
    server.feed(data[:-1])
    assert LARGE <= server.memory.used <= 2 * LARGE
    server.feed(data[-1:])
    assert server.memory.used == 0
    server.feed(data[:-1])
    server.connection.connection_lost(None)
    assert server.memory.used == 0


def test_frames_behind_a_parked_request_are_counted() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 0) + frame(METADATA, 1, bytes(500)))
    assert 500 <= server.memory.used <= 600
    server.answer_at_once = True
    server.parked[0].respond(b"")
    assert server.memory.used == 0


def test_beyond_the_budget_frames_are_not_read() -> None:
    server = Server()
    transports = start_frames(server, 4 * RECEIVE_BYTES // LARGE)
    assert any(not t.reading for t in transports)
    # The first bytes of each connection are taken at any rate, and one frame may pass.
    assert server.memory.used <= RECEIVE_BYTES + LARGE + 2 * len(transports) * SCRATCH_TIGHT_BYTES
    assert server.memory.frames_wait


def test_waiting_frames_resume_when_others_disconnect() -> None:
    server = starving(Server())
    assert server.memory.frames_wait
    for connection in list(server.context.connections):
        connection.connection_lost(None)
    assert server.memory.used == 0
    assert not server.memory.frames_wait


def parked_produces(server: Server, count: int) -> list[FakeTransport]:
    """`count` further connections, each with a large Produce that is not answered for now."""
    server.answer_at_once = False
    mine = server.connection
    transports = []
    for number in range(count):
        server.connection, transport = server.connect()
        data = frame(PRODUCE, number, bytes(LARGE))
        while data and transport.reading:
            server.feed(data[:SCRATCH_TIGHT_BYTES])
            data = data[SCRATCH_TIGHT_BYTES:]
        transports.append(transport)
    server.connection = mine
    return transports


@pytest.mark.slow
def test_frames_of_parked_requests_are_bounded_across_all_clients() -> None:
    server = Server()
    fit = PARKED_BYTES // LARGE
    transports = parked_produces(server, fit + 50)
    assert PARKED_BYTES < len(server.parked) * LARGE < PARKED_BYTES + RECEIVE_BYTES // 2
    assert server.memory.used <= 50 * 3 * SCRATCH_TIGHT_BYTES
    assert not any(t.reading for t in transports[len(server.parked) :])
    assert not any(t.closed for t in transports)
    light, before = frame(PRODUCE, 0, bytes(100_000)), len(server.parked)
    while light and server.transport.reading:
        server.feed(light[:1000])
        light = light[1000:]
    assert len(server.parked) == before + 1


@pytest.mark.slow
def test_paused_connections_resume_when_parked_requests_complete() -> None:
    server = Server()
    parked_produces(server, PARKED_BYTES // LARGE + 9)
    waiting = [c for c in server.context.connections if c.held]
    assert len(waiting) == 2
    assert server.memory.limit < 0
    for request in server.parked[:7]:
        request.respond(b"")
    assert not any(c.paused for c in waiting)
    assert server.memory.limit == RECEIVE_BYTES
    for connection in list(server.context.connections):
        connection.connection_lost(None)
    assert server.memory.parked == server.memory.used == 0


def test_a_failed_connection_releases_the_memory_of_its_requests() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(PRODUCE, 1, bytes(500)) + frame(PRODUCE, 2, bytes(500)))
    assert 1000 <= server.memory.parked <= 1100
    server.connection.fail("a reason")
    assert server.memory.parked == 0
    server.parked[0].respond(b"")
    server.connection.connection_lost(None)
    assert server.memory.parked == 0


def test_a_request_that_waits_does_not_keep_its_bytes() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 1, bytes(500)))
    (request,) = server.parked
    assert not request.frame
    assert request.size > 500
    assert server.memory.parked == 0


def test_small_frames_pass_while_large_ones_wait() -> None:
    server = starving(Server())
    server.feed(frame(METADATA, 7, b"small"), chunk=10)
    assert server.answers() == [7]


def test_a_stalled_frame_is_closed_when_others_wait(
    caplog: pytest.LogCaptureFixture,
) -> None:
    server = starving(Server())
    server.connection, honest = server.connect()
    data = large_frame(5)
    server.feed(data[: LARGE // 2])
    sent = LARGE // 2
    while sent < len(data):
        for _ in range(FRAME_PATIENCE_TICKS):
            server.context.sweep(NO_IDLE_LIMIT)
            if honest.reading and sent < len(data):
                server.feed(data[sent : sent + 50_000])
                sent += 50_000
        for connection in list(server.context.connections):
            if connection._closed:
                connection.connection_lost(None)
    assert server.seen[-1][1] == 5
    assert not honest.closed
    assert 1 <= len(caplog.records) <= 4


def test_a_slow_frame_is_not_closed_while_memory_is_available() -> None:
    server = Server()
    server.feed(large_frame(1)[:70_000])
    for _ in range(10 * FRAME_PATIENCE_TICKS):
        server.context.sweep(NO_IDLE_LIMIT)
    assert not server.transport.closed


def test_the_fetch_size_limit_shrinks_as_unsent_bytes_grow() -> None:
    memory = MemoryBudget(RECEIVE_BYTES)
    assert memory.fetch_bytes() == FETCH_RESPONSE_BYTES
    memory.unsent = UNSENT_BYTES - 200_000
    assert memory.fetch_bytes() == 100_000
    memory.unsent = UNSENT_BYTES * 2
    assert memory.fetch_bytes() == FETCH_LEAST_BYTES


def test_an_old_connection_has_time_to_read_its_first_large_response() -> None:
    server = Server()
    for _ in range(PATIENCE_TICKS):
        server.context.sweep(NO_IDLE_LIMIT)
    server.connection.responses.add([bytes(UNSENT_BYTES)])
    server.context.sweep(NO_IDLE_LIMIT)
    assert not server.transport.closed


def test_a_client_that_does_not_read_is_closed_when_memory_is_exhausted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    server = Server()
    monkeypatch.setattr(server.transport, "get_write_buffer_size", lambda: UNSENT_BYTES)
    server.connection.pause_writing()
    assert server.memory.unsent == UNSENT_BYTES
    closed = []
    for _ in range(PATIENCE_TICKS):
        server.context.sweep(NO_IDLE_LIMIT)
        closed.append(server.transport.closed)
    assert closed.count(True) == 1
    server.connection.connection_lost(None)
    assert server.memory.unsent == 0


def test_a_response_counts_as_unsent_until_its_last_byte_is_sent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    server = Server()
    left = 16_475  # too little for the loop to pause the writing, which keeps the whole answer
    monkeypatch.setattr(server.transport, "get_write_buffer_size", lambda: left)
    server.answer_at_once = False
    server.feed(frame(METADATA, 1))
    server.parked[0].respond([bytes(3_000_000)])
    server.settle()
    assert server.memory.unsent == 3_000_000
    server.clock.advance(10 * RECOUNT_MS)
    assert server.memory.unsent == 3_000_000
    left = 0
    server.clock.advance(RECOUNT_MS)
    assert server.memory.unsent == 0
    assert not server.clock.timers


def answer(server: Server, size: int) -> None:
    """So many bytes leave for the client."""
    server.answer_at_once = False
    server.feed(frame(METADATA, 1))
    server.parked.pop().respond([bytes(size)])
    server.settle()


def test_sent_responses_do_not_count_against_a_fast_reader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They did for `RECOUNT_MS`, until no Fetch of any client got records before its time was over."""
    server = Server()
    left = 0
    monkeypatch.setattr(server.transport, "get_write_buffer_size", lambda: left)
    for _ in range(12):
        left = 16_475
        answer(server, 3_000_000)
        assert server.memory.unsent == 3_000_000
        left = 0
        server.connection.responses.look()
        assert server.memory.unsent == 0


def test_responses_grow_for_a_client_that_keeps_up(monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server()
    responses = server.connection.responses
    assert responses.capacity == FETCH_RESPONSE_BYTES
    responses.capacity = FETCH_LEAST_BYTES
    taken = [50_000, 400_000]
    for number, size in enumerate(taken):
        assert responses.capacity >= size
        responses.add([bytes(size)])
        room = responses.capacity
        responses.look()
        assert responses.capacity == room, "it has not left"
        responses.clear()
        responses.transport = server.transport
        answer(server, size)
        responses.look()
        assert responses.capacity == FETCH_GROWTH * taken[number]
    answer(server, 1_000)
    assert not responses.large, "small answers tell nothing, and cost no look"
    answer(server, 3_000_000)
    monkeypatch.setattr(server.transport, "unacknowledged", lambda: 1)
    responses.look()
    assert responses.capacity == FETCH_LEAST_BYTES


def test_the_only_pending_response_is_sent_immediately() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 1))
    server.parked.pop().respond([b"found"])
    assert server.transport.sent.endswith(b"found"), "in the same turn of the loop"


def test_a_client_that_keeps_up_is_not_checked_at_every_response(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    server = Server()
    responses = server.connection.responses
    asked: list[int] = []

    def unacknowledged() -> int:
        asked.append(1)
        return 0

    monkeypatch.setattr(server.transport, "unacknowledged", unacknowledged)
    for _ in range(1 + 3 * FETCH_SPARED):
        answer(server, 50_000)
        responses.look()
    assert len(asked) == 4
    responses.block()
    responses.unblock()
    answer(server, 50_000)
    responses.look()
    assert len(asked) == 5, "it was slow once"


def slow_write(clock, transport, buffers):
    clock.advance(1)
    transport.sent += b"".join(buffers)


def test_one_large_response_is_sent_per_loop_iteration() -> None:
    server = Server()
    server.answer_at_once = False
    others = [server.connect() for _ in range(3)]
    for connection, _ in others:
        server.connection = connection
        server.feed(frame(METADATA, 1))
    for _, transport in others:  # a large write takes its time
        transport.writelines = partial(slow_write, server.clock, transport)
    for request in server.parked:
        request.respond([bytes(SPAN_BYTES)])
    gone = []
    for _ in range(6):
        server.turn()
        gone.append(sum(1 for _, transport in others if transport.sent))
    assert gone == sorted(gone)
    assert {1, 2, 3} <= set(gone)


@pytest.mark.effect_of("max.connections", "max.connections.per.ip")
@pytest.mark.parametrize("name", ["max.connections", "max.connections.per.ip"])
def test_connections_beyond_a_limit_are_closed(name: str, caplog: pytest.LogCaptureFixture) -> None:
    server = Server({name: "2"})
    second, _ = server.connect()
    third, transport = server.connect()
    assert transport.closed
    assert [r.getMessage() for r in caplog.records] == [
        f"closing connection from 10.0.0.1:1234: {name}=2 is reached"
    ]
    third.connection_lost(None)
    second.connection_lost(None)
    assert not server.connect()[1].closed


def test_requests_wait_until_the_listener_serves() -> None:
    server = Server()
    server.context.serving = False
    server.connection, server.transport = server.connect()
    server.feed(frame(METADATA, 1) + frame(METADATA, 2))
    assert server.seen == []
    server.context.serve()
    assert server.answers() == [1, 2]


def test_a_negative_idle_limit_disables_the_idle_timeout() -> None:
    server = Server()
    for _ in range(10):
        server.context.sweep(-1)
    assert not server.transport.closed


def test_a_size_prefix_may_be_split_across_reads() -> None:
    server = Server()
    data = frame(METADATA, 1)
    server.feed(data[:3])
    server.feed(data[3:] + struct.pack(">i", 8))
    assert server.answers() == [1]


def test_a_parked_produce_can_release_its_frame() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(b"".join(frame(PRODUCE, i) for i in range(2)))
    first, second = server.parked
    assert server.memory.parked == first.size + second.size
    first.connection.give_up_frame(first)
    assert server.memory.parked == second.size
    first.respond(struct.pack(">i", 0))
    second.respond(struct.pack(">i", 1))
    assert server.memory.parked == 0
    assert server.answers() == [0, 1]


def test_a_stalled_response_is_dropped_even_if_only_its_end_is_unsent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    server = Server()
    aborted: list[bool] = []
    monkeypatch.setattr(server.transport, "get_write_buffer_size", lambda: 16_475)
    monkeypatch.setattr(server.transport, "abort", lambda: aborted.append(True))
    answer(server, 3_000_000)
    server.memory.unsent += UNSENT_BYTES
    for _ in range(PATIENCE_TICKS):
        server.context.sweep(NO_IDLE_LIMIT)
    assert aborted

"""Frames, order of answers and back-pressure of one connection."""

import struct
from collections.abc import Callable

import pytest

from barnabas.server.config.broker import BrokerConfig, default_properties
from barnabas.server.datapath.network.request import ApiRoute, Payload, Request
from barnabas.server.network.connection_limits import ConnectionLimits
from barnabas.server.requests.limits import (
    BACKLOG_BYTES,
    FRAME_FIRST_BYTES,
    PENDING_REQUESTS,
)
from tests.server.network.harness import (
    COMMIT,
    FETCH,
    HEARTBEAT,
    MAX_REQUEST,
    METADATA,
    PRODUCE,
    Server,
    end_of_stream,
    frame,
    reset,
)


@pytest.mark.parametrize("chunk", [1, 2, 3, 5, 7, 64, 1000, None])
def test_frames_are_found_however_the_bytes_arrive(chunk: int | None) -> None:
    server = Server()
    bodies = [b"", b"x", b"y" * 300, b"z" * (FRAME_FIRST_BYTES + 5), b"w" * 70_000, b"last"]
    data = b"".join(frame(METADATA, i, body, 9) for i, body in enumerate(bodies))
    server.feed(data, chunk)
    assert server.seen == [(METADATA, i, body) for i, body in enumerate(bodies)]
    assert server.answers() == list(range(len(bodies)))
    assert server.connection.client_id == "abc"


def test_a_partial_frame_takes_memory_for_its_received_bytes_not_its_declared_size() -> None:
    server = Server()
    server.feed(struct.pack(">i", MAX_REQUEST) + b"\0\x03\0\x05" + bytes(100_000))
    assert 100_000 <= server.memory.used <= 2 * 100_108 + FRAME_FIRST_BYTES


@pytest.mark.parametrize("size", [-2, -1, 0, 7, MAX_REQUEST + 1, 0x7FFFFFFF, -(2**31)])
def test_an_impossible_size_closes_the_connection(
    size: int, caplog: pytest.LogCaptureFixture
) -> None:
    server = Server()
    server.feed(struct.pack(">i", size) + bytes(60))
    assert server.transport.closed
    assert server.seen == []
    assert len(caplog.records) == 1


@pytest.mark.parametrize(
    "data", [b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc"]
)
def test_other_protocols_are_refused(data: bytes) -> None:
    server = Server()
    server.feed(data)
    assert server.transport.closed


def test_an_unknown_api_closes_the_connection(caplog: pytest.LogCaptureFixture) -> None:
    server = Server()
    server.feed(frame(METADATA, 1) + frame(4, 2) + frame(METADATA, 3))
    assert server.answers() == [1]
    assert server.transport.closed
    assert len(caplog.records) == 1


def test_responses_keep_the_order_of_requests() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(b"".join(frame(PRODUCE, i) for i in range(3)))
    assert [r.correlation_id for r in server.parked] == [0, 1, 2]
    server.parked[2].respond(struct.pack(">i", 2))
    server.parked[1].respond(struct.pack(">i", 1))
    assert server.answers() == []
    server.parked[0].respond(struct.pack(">i", 0))
    assert server.answers() == [0, 1, 2]


def test_an_immediate_response_waits_for_earlier_ones() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(PRODUCE, 0))
    server.answer_at_once = True
    server.feed(frame(PRODUCE, 1))
    assert server.answers() == []
    server.parked[0].respond(struct.pack(">i", 0))
    assert server.answers() == [0, 1]


def test_only_produce_overlaps_produce() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(PRODUCE, 0) + frame(METADATA, 1) + frame(PRODUCE, 2) + frame(PRODUCE, 3))
    assert [c for _, c, _ in server.seen] == [0]
    server.parked[0].respond(struct.pack(">i", 0))
    assert [c for _, c, _ in server.seen] == [0, 1]
    server.parked[1].respond(struct.pack(">i", 1))
    assert [c for _, c, _ in server.seen] == [0, 1, 2, 3]
    server.parked[3].respond(struct.pack(">i", 3))
    server.parked[2].respond(struct.pack(">i", 2))
    assert server.answers() == [0, 1, 2, 3]


def test_an_exclusive_produce_is_not_overtaken() -> None:
    server = Server()
    server.answer_at_once = False
    handle = server.handle

    def exclusive(request: Request) -> Payload | None:
        request.exclusive = True
        return handle(request)

    server.context.table[(PRODUCE, 9)] = ApiRoute(exclusive, True, server.recorder.of(PRODUCE))
    server.feed(frame(PRODUCE, 0, version=9) + frame(PRODUCE, 1))
    assert [c for _, c, _ in server.seen] == [0]
    server.parked[0].respond(struct.pack(">i", 0))
    assert [c for _, c, _ in server.seen] == [0, 1]


def test_a_request_without_a_response_does_not_block_later_responses() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(PRODUCE, 0) + frame(PRODUCE, 1))
    server.parked[1].respond(struct.pack(">i", 1))
    server.parked[0].no_response()
    assert server.answers() == [1]


def test_a_full_backlog_stops_reading_until_it_is_drained() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 0))
    body = bytes(100_000)
    count = BACKLOG_BYTES // len(body) + 2
    server.feed(b"".join(frame(METADATA, i + 1, body) for i in range(count)))
    assert not server.reading()
    server.answer_at_once = True
    server.parked[0].respond(struct.pack(">i", 0))
    server.settle()
    assert server.reading()
    assert server.answers() == list(range(count + 1))


def test_a_client_that_does_not_read_is_not_read_from() -> None:
    server = Server()
    server.connection.pause_writing()
    assert not server.transport.reading
    server.connection.resume_writing()
    assert server.transport.reading


def test_an_internal_error_closes_the_connection_and_is_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    server = Server()

    def broken(_: Request) -> Payload | None:
        raise RuntimeError("broken")

    server.context.table[(METADATA, 5)] = ApiRoute(broken, False, server.recorder.of(METADATA))
    server.feed(frame(METADATA, 0))
    assert server.transport.closed
    assert "a bug of ours" in caplog.text


def test_late_responses_to_a_lost_connection_are_dropped() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(PRODUCE, 0))
    server.connection.connection_lost(None)
    server.parked[0].respond(b"")
    assert server.answers() == []
    assert server.context.connections == {}


@pytest.mark.parametrize("leave", [end_of_stream, reset])
def test_queued_produces_run_after_a_disconnect_and_queued_reads_are_skipped(
    leave: Callable[[Server], None],
) -> None:
    server = Server()
    server.answer_at_once = False
    requests = [(METADATA, 0), (PRODUCE, 1), (PRODUCE, 2), (FETCH, 3), (METADATA, 4), (PRODUCE, 5)]
    server.feed(b"".join(frame(key, number) for key, number in requests))
    leave(server)
    assert [number for _, number, _ in server.seen] == [0]
    server.parked[0].respond(b"")
    assert [number for _, number, _ in server.seen] == [0, 1, 2]
    server.parked[2].no_response()
    server.parked[1].no_response()
    assert [number for _, number, _ in server.seen] == [0, 1, 2, 5], "questions have no asker"
    server.parked[3].no_response()
    assert server.answers() == []
    assert server.memory.used == 0
    assert server.context.connections == {}


def test_a_failure_drops_the_queued_requests_of_a_disconnected_client() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 0) + frame(PRODUCE, 1) + frame(PRODUCE, 2) + frame(METADATA, 3))
    end_of_stream(server)
    server.parked[0].respond(b"")
    server.parked[1].close("it failed")
    assert [number for _, number, _ in server.seen] == [0, 1, 2]
    assert server.memory.used == 0


def test_a_parked_request_does_not_block_queued_requests_after_eof() -> None:
    class Waiting:
        def __init__(self, request: Request) -> None:
            self.request = request

        def hurry(self) -> None:
            self.request.respond(b"")

        def abandon(self) -> None:
            raise AssertionError("others wait for it")

    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 0) + frame(PRODUCE, 1))
    server.connection.parked = Waiting(server.parked[0])
    end_of_stream(server)
    assert [number for _, number, _ in server.seen] == [0, 1]


def test_idle_connections_are_closed_and_busy_ones_kept() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(METADATA, 0))
    for _ in range(5):
        server.context.sweep(3)
    assert not server.transport.closed
    server.parked[0].respond(struct.pack(">i", 0))
    server.settle()
    for _ in range(5):
        server.context.sweep(3)
    assert server.transport.closed


def test_open_files_bound_connections_whatever_is_configured() -> None:
    config = BrokerConfig.from_properties(default_properties("/d"))
    limits = ConnectionLimits(lambda: config, 2)
    assert [limits.admit("PLAINTEXT", "10.0.0.1") for _ in range(2)] == [None, None]
    refusal = limits.admit("PLAINTEXT", "10.0.0.2")
    assert refusal is not None
    assert "open files" in refusal
    limits.leave("PLAINTEXT", "10.0.0.2")
    limits.leave("PLAINTEXT", "10.0.0.1")
    assert limits.admit("PLAINTEXT", "10.0.0.2") is None


def test_heartbeats_and_commits_overlap_each_other_and_nothing_else() -> None:
    server = Server()
    server.answer_at_once, server.exclusive = False, False
    server.feed(frame(COMMIT, 1) + frame(HEARTBEAT, 2) + frame(COMMIT, 3))
    server.feed(frame(PRODUCE, 4) + frame(COMMIT, 5))
    assert [seen[1] for seen in server.seen] == [1, 2, 3]
    for request in server.parked[2::-1]:
        request.respond(struct.pack(">i", request.correlation_id))
    assert server.answers() == [1, 2, 3]
    assert [seen[1] for seen in server.seen] == [1, 2, 3, 4]
    server.parked[3].respond(struct.pack(">i", 4))
    assert [seen[1] for seen in server.seen] == [1, 2, 3, 4, 5]


def test_a_commit_on_the_normal_path_is_not_overtaken() -> None:
    server = Server()
    server.answer_at_once = False
    server.feed(frame(COMMIT, 1) + frame(HEARTBEAT, 2) + frame(COMMIT, 3))
    assert [seen[1] for seen in server.seen] == [1]
    server.parked[0].respond(struct.pack(">i", 1))
    assert [seen[1] for seen in server.seen] == [1, 2]


def test_commits_that_overlap_are_bounded() -> None:
    server = Server()
    server.answer_at_once, server.exclusive = False, False
    server.feed(b"".join(frame(COMMIT, at) for at in range(PENDING_REQUESTS + 5)))
    server.settle()
    assert len(server.seen) == PENDING_REQUESTS

"""Requests that arrive a few bytes at a time."""

from barnabas.server.requests.limits import EXPECTED_BYTES
from tests.server.network.harness import METADATA, Server, frame


def test_a_trickling_frame_is_read_when_the_rest_has_arrived() -> None:
    server = Server()
    small, large = frame(METADATA, 1), frame(METADATA, 2, b"y" * 10_000)
    server.feed(small[:5], 1)
    assert server.transport.expected == [1, 2, 1, len(small) - 4, len(small) - 5]
    server.feed(small[5:])
    assert server.transport.expected[-1] == 1
    server.feed(large[:6], 3)
    assert server.transport.expected[-1] == EXPECTED_BYTES
    server.feed(large[6:9_000], 3_000)
    assert server.transport.expected[-1] == 1, "no trickle any more"
    server.feed(large[9_000:9_001])
    assert server.transport.expected[-1] == len(large) - 9_001
    server.feed(large[9_001:] + small)
    assert server.transport.expected[-1] == 1
    assert server.answers() == [1, 2, 1]

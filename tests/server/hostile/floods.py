"""What the tests of floods share."""

import contextlib

from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from tests.server.hostile.target import (
    Client,
)

HALF_FRAMES = 300
PROMISED = 90_000_000


def try_send(client: Client, data: bytes) -> None:
    """Hand the kernel what it takes; the node may have stopped reading."""
    client.socket.setblocking(False)
    with contextlib.suppress(BlockingIOError, ConnectionError):
        while data:
            data = data[client.socket.send(data) :]


def fetch(topic: str, offset: int, *, max_wait_ms: int = 0, min_bytes: int = 0) -> FetchRequest:
    partition = FetchPartition(0, fetch_offset=offset, partition_max_bytes=2**31 - 1)
    return FetchRequest(
        max_wait_ms=max_wait_ms,
        min_bytes=min_bytes,
        max_bytes=2**31 - 1,
        topics=[FetchTopic(topic, partitions=[partition])],
    )

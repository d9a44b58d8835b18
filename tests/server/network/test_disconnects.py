"""Whatever a client was waiting for when it went, the memory of its frames comes back."""

from collections.abc import Iterator

import pytest

from barnabas.server.datapath.network.connection import Connection
from barnabas.server.requests.limits import MEMBER_GONE_MS
from barnabas.server.scheduling.time_slicing import LARGE_BYTES
from barnabas.wire.headers import request_frame
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.metadata_request import MetadataRequest
from tests.server.calm import Session, calm
from tests.server.hostile.served import first_requests
from tests.server.network.harness import FakeTransport

pytestmark = pytest.mark.simulated

BEHIND = bytes(request_frame(MetadataRequest([]), 12, 2, "gone"))
FOR_EVER = FetchRequest(
    max_wait_ms=2**31 - 1,
    min_bytes=1,
    topics=[FetchTopic("unopened", partitions=[FetchPartition(0)])],
)


def requests() -> Iterator[bytes]:
    """One of each API as it is, and padded so that it is read in slices."""
    yield bytes(request_frame(FOR_EVER, 12, 1, "gone"))
    for frame in {each[4:6]: each for each in first_requests()}.values():
        yield frame
        yield (len(frame) - 4 + LARGE_BYTES).to_bytes(4) + frame[4:] + bytes(LARGE_BYTES)


def test_a_disconnect_during_a_request_releases_all_its_memory() -> None:
    async def scenario(s: Session) -> None:
        await s.create("unopened")
        await s.restart()
        assert s.node.node is not None
        context = next(each for each in s.node.node.listeners if each.name == "PLAINTEXT")
        for frame in requests():
            connection = Connection(context)
            connection.connection_made(FakeTransport())
            sent = frame + BEHIND + BEHIND[:-1]
            connection.get_buffer(-1)[: len(sent)] = sent
            connection.buffer_updated(len(sent))
            connection.connection_lost(None)
            await s.sleep(MEMBER_GONE_MS + 1)
            assert (s.broker.memory.used, s.broker.memory.parked) == (0, 0), frame[:8]

    calm(scenario)

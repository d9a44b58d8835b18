"""A client on a slow link, and large requests for it."""

from barnabas.ports import Transport
from barnabas.records.builder import build_batch
from barnabas.wire.headers import request_frame
from barnabas.wire.message import Message
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from tests.server.calm import Session
from tests.sim.node_host import PORT

MB = 1_000_000
LARGE_RECORDS = {"message.max.bytes": str(60 * MB)}
STEP_MS = 100


class SlowPeer:
    """A client that sends one request and reads its response, each at `rate` bytes per second."""

    def __init__(self, s: Session, rate: int) -> None:
        self.transport: Transport
        self.lost = False
        self._s = s
        self._step = rate * STEP_MS // 1000
        self._buffer = memoryview(bytearray(65_536))
        self._credit = self._received = 0
        self._size = -1

    async def ask(self, message: Message, stop_after: int = 1 << 40) -> int:
        """The size of the response, or 0 if the node closed the connection.

        The client stops for good once it has sent, or read, `stop_after` bytes.
        """
        s, data = self._s, memoryview(bytes(request_frame(message, 12, 1, "slow")))
        await s.host.ports.network.connect(s.node.host.address, PORT, lambda: self)
        for at in range(0, min(len(data), stop_after), self._step):
            self.transport.write(data[at : min(at + self._step, stop_after)])
            await s.sleep(STEP_MS)
        while not self.lost and self._received != 4 + self._size:
            if self._received < stop_after:
                self._credit += self._step
                self.transport.resume_reading()
            await s.sleep(STEP_MS)
        self.transport.close()
        return self._size if self._received == 4 + self._size else 0

    def connection_made(self, transport: Transport) -> None:
        self.transport = transport

    def get_buffer(self, _sizehint: int) -> memoryview:
        return self._buffer[: max(4, self._credit)]

    def buffer_updated(self, nbytes: int) -> None:
        if not self._received:
            self._size = int.from_bytes(self._buffer[:4])
        self._received += nbytes
        self._credit -= nbytes
        if self._credit <= 0:
            self.transport.pause_reading()

    def connection_lost(self, _error: BaseException | None) -> None:
        self.lost = True

    def eof_received(self) -> None: ...
    def pause_writing(self) -> None: ...
    def resume_writing(self) -> None: ...


def fetch_of(topic: str, partitions: int = 1) -> FetchRequest:
    """A Fetch with the limits that clients have by default."""
    wanted = [FetchPartition(n, partition_max_bytes=1 << 20) for n in range(partitions)]
    topics = [FetchTopic(topic, partitions=wanted)]
    return FetchRequest(max_wait_ms=500, min_bytes=1, max_bytes=50 << 20, topics=topics)


def produce_of(topic: str, size: int, acks: int = -1) -> ProduceRequest:
    batch = bytes(build_batch([(None, bytes(size), -1, ())]))
    data = [TopicProduceData(topic, partition_data=[PartitionProduceData(0, batch)])]
    return ProduceRequest(None, acks, 30_000, data)

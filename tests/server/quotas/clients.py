"""A client whose requests count towards a quota."""

from typing import Any, TypeVar

from barnabas.client.config import ClientConfig
from barnabas.client.connection import Connection
from barnabas.testing.sim.stream import StreamEnd
from barnabas.wire.message import Message
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from tests.server.calm import Session
from tests.sim.node_host import PORT

R = TypeVar("R", bound=Message)


class Client:
    """A connection with a client id of its own. It sends on while it is throttled: the node has to see
    to it itself."""

    def __init__(self, s: Session, connection: Connection, end: StreamEnd) -> None:
        self.s = s
        self._connection = connection
        self.end = end
        """The node's end of it."""

    @classmethod
    async def open(cls, s: Session, client_id: str) -> Client:
        """Connect."""
        config = ClientConfig(client_id=client_id, request_timeout_ms=10_000_000)
        address = s.node.host.address
        connection = await Connection.open(s.host.ports, config, address, PORT)
        return cls(s, connection, s.node.host.network.connections[-1])

    @property
    def connection(self) -> Connection:
        """It holds nothing back."""
        if self._connection._throttle is not None:
            self._connection._throttle.cancel()
            self._connection._throttle_ended()
        return self._connection

    async def ask(self, request: Message, response: type[R], version: int | None = None) -> R:
        """Send and wait."""
        return await self.connection.request(request, response, version=version)

    async def produce(self, topic: str, size: int, **options: Any) -> int:
        """A batch of about `size` bytes; the throttle time of the answer."""
        version = options.pop("version", None)
        request = self.produce_request(topic, size, **options)
        answer = await self.ask(request, ProduceResponse, version)
        assert answer.responses[0].partition_responses[0].error_code == 0
        return answer.throttle_time_ms

    def produce_request(self, topic: str, size: int, acks: int = -1) -> ProduceRequest:
        """One partition."""
        parts = [PartitionProduceData(0, self.s.batch(b"x" * size))]
        data = [TopicProduceData(topic, self.s.ids[topic], parts)]
        return ProduceRequest(None, acks, 5000, data)

    async def takes(self, work: Any) -> tuple[Any, int]:
        """(result, virtual milliseconds)."""
        began = self.s.now
        return await work, self.s.now - began

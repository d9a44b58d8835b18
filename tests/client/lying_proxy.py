"""A broker behind a proxy that lies: it changes answers, as messages or as bytes, on their way."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from struct import Struct

from barnabas.wire.apis import API
from barnabas.wire.codec import decode
from barnabas.wire.errors import UnsupportedVersion
from barnabas.wire.headers import parse_request_header, parse_response_header, response_frame
from barnabas.wire.message import Message
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.messages.describe_cluster_response import DescribeClusterResponse
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.metadata_response import MetadataResponse

HOST = "127.0.0.1"
_SIZE = Struct(">i")

Lie = Callable[[Message], object]
"""Changes an answer in place."""
Pieces = Sequence[bytes | float | None]
"""Bytes are sent, each piece by itself; a number is a pause in seconds; None closes the connection."""
Noise = Callable[[str, bytes], Pieces]
"""What is sent in place of a frame, given the name of its request."""


def whole(_name: str, frame: bytes) -> Pieces:
    """The frame as it is."""
    return [frame]


class LyingProxy:
    """Stands for the only node of a cluster; `lies` by name of the API, `noise` for all frames."""

    def __init__(self, port: int, lies: dict[str, Lie] | None = None, noise: Noise = whole) -> None:
        self._behind = port
        self._lies = lies or {}
        self._noise = noise
        self._relays: dict[asyncio.Task[None], asyncio.StreamWriter] = {}
        self.port = 0
        self.seen: deque[str] = deque(maxlen=100_000)
        """Names of the requests that came."""

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[str]:
        """Listen; gives the address."""
        server = await asyncio.start_server(self._accept, HOST, 0)
        self.port = server.sockets[0].getsockname()[1]
        try:
            yield f"{HOST}:{self.port}"
        finally:
            server.close()
            relays = dict(self._relays)
            for task, writer in relays.items():
                task.cancel()
                writer.transport.abort()
            await asyncio.gather(*relays, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """At once, not in a task: one that is cancelled before it begins closes nothing."""
        task = asyncio.create_task(self._relay(reader, writer))
        self._relays[task] = writer
        task.add_done_callback(lambda _: writer.transport.abort())
        task.add_done_callback(self._relays.pop)

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        behind, to_node = await asyncio.open_connection(HOST, self._behind)
        asked: deque[tuple[int, int]] = deque()
        try:
            async with asyncio.TaskGroup() as both:
                both.create_task(self._requests(reader, to_node, asked))
                both.create_task(self._answers(behind, writer, asked))
        except* OSError, asyncio.IncompleteReadError, UnsupportedVersion:
            pass  # (the last: this version has no words for the lie)
        finally:
            to_node.transport.abort()

    async def _requests(
        self,
        reader: asyncio.StreamReader,
        to_node: asyncio.StreamWriter,
        asked: deque[tuple[int, int]],
    ) -> None:
        while True:
            size = await reader.readexactly(4)
            frame = await reader.readexactly(_SIZE.unpack(size)[0])
            header = parse_request_header(frame)
            asked.append((header.api_key, header.api_version))
            self.seen.append(API[header.api_key].name)
            to_node.write(size + frame)
            await to_node.drain()

    async def _answers(
        self,
        behind: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        asked: deque[tuple[int, int]],
    ) -> None:
        while True:
            size = await behind.readexactly(4)
            frame = await behind.readexactly(_SIZE.unpack(size)[0])
            key, version = asked.popleft()
            for piece in self._noise(API[key].name, self._changed(key, version, size + frame)):
                if piece is None:
                    raise ConnectionError("closed on purpose")
                if not isinstance(piece, bytes):
                    await asyncio.sleep(piece)
                    continue
                writer.write(piece)
                await writer.drain()
                await asyncio.sleep(0)

    def _changed(self, key: int, version: int, frame: bytes) -> bytes:
        api = API[key]
        correlation_id, start = parse_response_header(frame[4:], key, version)
        message = decode(api.response, version, frame[4:], start)
        if isinstance(message, ApiVersionsResponse) and message.error_code:
            return frame
        if isinstance(message, MetadataResponse | DescribeClusterResponse):
            for broker in message.brokers:
                broker.host, broker.port = HOST, self.port
        elif isinstance(message, FindCoordinatorResponse):
            for each in message.coordinators:
                each.host, each.port = HOST, self.port
        lie = self._lies.get(api.name)
        if lie is not None:
            lie(message)
        return bytes(response_frame(message, version, correlation_id))

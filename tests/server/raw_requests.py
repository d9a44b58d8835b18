"""Sends encoded requests to a simulated node."""

import asyncio
import struct
import sys
from pathlib import Path
from statistics import median
from types import FrameType
from typing import Any

import barnabas
from barnabas.server.datapath.network.connection import Connection
from barnabas.server.node import Node
from barnabas.wire import codec
from barnabas.wire.message import Message
from tests.server.network.harness import FakeTransport

SOURCE = str(Path(barnabas.__file__).parent)
IN_FLIGHT = 5
ROUNDS = 20


class Counter:
    """Counts the Python functions of ours that are called while it is on (those of the loop are not
    ours, and how often it turns is a matter of time)."""

    def __init__(self) -> None:
        self.calls = 0

    def __call__(self, frame: FrameType, event: str, arg: Any) -> None:
        del arg
        self.calls += event == "call" and frame.f_code.co_filename.startswith(SOURCE)


class Wire:
    """A connection of a running node, fed by hand."""

    def __init__(self, node: Node) -> None:
        self.connection = Connection(next(each for each in node.listeners if not each.controller))
        self.transport = FakeTransport()
        self.connection.connection_made(self.transport)
        self._answered = 0

    async def ask(self, message: Message, version: int) -> memoryview:
        """Send one request and return its answer behind the correlation id."""
        start = len(self.transport.sent)
        self.feed(request(message, version))
        while len(self.transport.sent) == start:
            await asyncio.sleep(0)
        return memoryview(bytes(self.transport.sent[start + 8 :]))

    def feed(self, data: bytes) -> None:
        """Bytes arrive."""
        self.connection.get_buffer(0)[: len(data)] = data
        self.connection.buffer_updated(len(data))

    async def calls_per_request(self, data: bytes, answer_bytes: int) -> float:
        """Python calls for the requests in `data` (IN_FLIGHT of them), until they are answered.

        The median of the rounds: the slower the machine, the more of the node's timers fire meanwhile.
        """
        counters = [Counter() for _ in range(ROUNDS)]
        for counter in [None] * ROUNDS + counters:
            sys.setprofile(counter)
            start = len(self.transport.sent)
            self.feed(data)
            while len(self.transport.sent) < start + answer_bytes:
                await asyncio.sleep(0)
            sys.setprofile(None)
        return median(each.calls for each in counters) / IN_FLIGHT


def request(message: Message, version: int) -> bytes:
    """A frame."""
    body = codec.encode(message, version)
    head = struct.pack(">hhih", message.API_KEY, version, 7, 3) + b"abc"
    if version >= message.FLEXIBLE:
        head += b"\0"
    return struct.pack(">i", len(head) + len(body)) + head + body

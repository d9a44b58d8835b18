"""Views reach a slow reader in order, and those that wait keep little memory alive."""

import asyncio
import socket
import sys
from random import Random

import pytest

from barnabas.host import run
from barnabas.host.net.network import StreamTransport


@pytest.mark.parametrize("share", [1, 50])
def test_what_the_socket_does_not_take_is_queued(share, seed):
    draw = Random(seed)
    request = draw.randbytes(8_000_000)
    places = [(at, at + draw.randrange(4000 // share)) for at in range(0, len(request), 2000)]
    wanted = b"".join(request[start:stop] for start, stop in places) * 2

    async def main(near, far):
        loop, references = asyncio.get_running_loop(), sys.getrefcount(request)
        raw, _ = await loop.create_connection(asyncio.Protocol, sock=near)
        transport, received = StreamTransport(raw), bytearray()
        for _ in range(2):
            transport.write_views([memoryview(request)[start:stop] for start, stop in places])
        assert transport.get_write_buffer_size()
        assert share == 1 or sys.getrefcount(request) == references
        while len(received) < len(wanted):
            received += await loop.sock_recv(far, 1 << 20)
        transport.close()
        await asyncio.sleep(0)
        assert received == wanted

    with socket.create_server(("127.0.0.1", 0)) as server:
        near = socket.create_connection(server.getsockname())
        near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536 if share == 1 else 8192)
        with near, server.accept()[0] as far:
            far.setblocking(False)
            run(lambda _: main(near, far))

"""The limits of `exchange`, for a whole response and for a probe."""

import socket
import threading
import time
from contextlib import contextmanager, suppress

import pytest

from barnabas.host.net.http import HttpFailed, HttpRequest, exchange


@contextmanager
def trickling(size, pause_s):
    """Serve one response whose body arrives byte by byte."""

    def serve():
        with listener.accept()[0] as peer, suppress(OSError):
            peer.recv(4096)
            peer.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % size)
            for _ in range(size):
                time.sleep(pause_s)
                peer.sendall(b"x")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        (thread := threading.Thread(target=serve)).start()
        try:
            yield HttpRequest(False, *listener.getsockname(), "GET", "/")
        finally:
            thread.join()


def test_a_long_response_fails_unless_it_is_a_probes():
    with trickling(9, 0) as request, pytest.raises(HttpFailed, match="longer than 4 bytes"):
        exchange(request, timeout_ms=60_000, max_bytes=4)
    with trickling(9, 0) as request:
        assert exchange(request, timeout_ms=60_000, max_bytes=4, is_probe=True).body == b"xxxx"


@pytest.mark.slow
def test_a_slow_response_fails_unless_it_is_a_probes():
    with trickling(300, 0.01) as request, pytest.raises(HttpFailed):
        exchange(request, timeout_ms=100, max_bytes=300)
    with trickling(300, 0.01) as request:
        assert len(exchange(request, timeout_ms=2500, max_bytes=300, is_probe=True).body) == 300

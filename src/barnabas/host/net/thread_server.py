"""An HTTP server with a thread for each connection, for code that must work without extras."""

import os
import socket
import threading
from collections.abc import Callable, Mapping
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any, Final

from barnabas.host.net.binding import bind_server
from barnabas.telemetry import get_logger

CONNECTIONS: Final = 64
TEXT: Final = "text/plain; charset=utf-8"


class Handler(BaseHTTPRequestHandler):
    """The base class of request handlers. A subclass defines `do_GET`."""

    server: ThreadServer
    timeout = 10
    server_version, sys_version = "barnabas", ""

    def reply(
        self,
        status: int,
        body: bytes,
        content_type: str = TEXT,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        """Send the whole response."""
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("X-Content-Type-Options", "nosniff")
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        """Requests are logged at the level DEBUG."""
        self.server.log.debug("HTTP: %r", format % args)


class ThreadServer(ThreadingTCPServer):
    """An HTTP server that serves at most `CONNECTIONS` connections concurrently.

    The constructor opens the port, or raises `OSError`.
    """

    daemon_threads = True
    request_queue_size = CONNECTIONS

    def __init__(self, host: str, port: int, handler: Callable[..., Handler], logger: str) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self.log = get_logger(logger)
        self._slots = threading.Semaphore(CONNECTIONS)
        self._pid = os.getpid()
        super().__init__((host, port), handler)

    def server_bind(self) -> None:
        """Bind the port, unless another program answers on it."""
        bind_server(self.socket, self.server_address)
        self.server_address = self.socket.getsockname()

    def start(self) -> None:
        """Serve in the background until `close`."""
        threading.Thread(target=self.serve_forever, args=(0.2,), daemon=True).start()

    def close(self) -> None:
        """Stop listening. A forked child has no serving thread, so it only closes the socket."""
        if os.getpid() == self._pid:
            self.shutdown()
        self.server_close()

    def secured(self, connection: socket.socket) -> socket.socket:
        """A hook with which a subclass can wrap a new connection in TLS."""
        return connection

    def verify_request(self, request: Any, client_address: Any) -> bool:
        """Accept a new connection only if fewer than `CONNECTIONS` are open."""
        del request, client_address
        return self._slots.acquire(blocking=False)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        """Serve one connection."""
        try:
            super().process_request_thread(self.secured(request), client_address)
        finally:
            self._slots.release()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Log a failed connection at DEBUG only. A client that disconnects is not our error."""
        del request
        self.log.debug("HTTP: the connection of %s failed", client_address, exc_info=True)

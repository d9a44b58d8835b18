"""uvicorn's protocol on httptools, with the limits that it lacks and the body of an upgrade offer.

httptools parses every request of all four services. Left alone, it keeps heads and trailers of any
size, and it skips the body of a request that offers another protocol, as Java's client does.
"""

from typing import Any, Final

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle

MAX_HEAD_BYTES: Final = 16 << 10
"""The most that is kept of an unfinished head, or of trailers."""
MAX_PIPELINED: Final = 100
"""The most requests that wait for an earlier one. The client must send any further ones again."""


class Protocol(HttpToolsProtocol):
    """One connection."""

    _unfinished_bytes = 0
    _declined = b""
    """A head that offered an upgrade, written again without the offer, until it is parsed."""
    _running: RequestResponseCycle | None = None
    _is_ending = False

    def data_received(self, data: bytes | memoryview) -> None:
        self._unset_keepalive_if_required()
        while data and not self._is_ending:
            self._unfinished_bytes += len(data)
            try:
                self.parser.feed_data(data)
                if self._unfinished_bytes <= MAX_HEAD_BYTES:
                    return
            except HttpParserUpgrade as upgrade:
                data, self._declined = self._declined + data[upgrade.args[0] :], b""
                self.parser = HttpRequestParser(self)
                continue
            except HttpParserError:
                pass
            self._is_ending = True
            if self.cycle is None or self.cycle.response_complete or self.cycle.more_body:
                self.send_400_response("The request is not valid HTTP, or its head is too large.")
            else:
                self.shutdown()  # The requests before it are answered first.

    def on_headers_complete(self) -> None:
        # httptools would cut the path at a `#`, which a proxy may take for a part of it.
        if b"#" in self.url or len(self.pipeline) >= MAX_PIPELINED:
            raise HttpParserError
        if self.parser.should_upgrade() and b"upgrade" in dict(self.headers):
            version = self.parser.get_http_version().encode()
            lines = (b"%b: %b\r\n" % each for each in self.headers if each[0] != b"upgrade")
            start = b"%b %b HTTP/%b\r\n" % (self.parser.get_method(), self.url, version)
            self._declined = b"".join((start, *lines, b"\r\n"))
            return
        super().on_headers_complete()
        # Trailers go to a list of their own, so that they can't pass for headers.
        self.headers, self._unfinished_bytes = [], 0

    def on_body(self, body: bytes) -> None:
        self._unfinished_bytes = 0
        super().on_body(body)

    def on_message_complete(self) -> None:
        self._unfinished_bytes = 0
        if not self._declined:
            super().on_message_complete()

    def _start_asgi_task(self, cycle: RequestResponseCycle, app: Any) -> None:
        self._running = cycle
        super()._start_asgi_task(cycle, app)

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell the request that is running. uvicorn would tell the last one that is pipelined."""
        self.cycle = self._running or self.cycle
        super().connection_lost(exc)

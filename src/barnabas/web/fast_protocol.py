"""Parses ordinary requests with httptools, which takes far less time than h11.

A request is *ordinary* if it is valid HTTP/1.1 with a Host, repeats no header, has no chunks and offers
no upgrade. At the first other one, h11 takes the connection over and reads that request from its start.
So h11 still decides every unusual case, and httptools' gaps don't matter: it skips the body of a
request that offers HTTP/2, as Java's client does, and it keeps headers and trailers of any size.
"""

import asyncio
from typing import Final, cast

from httptools import HttpParserError, HttpParserUpgrade
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from barnabas.host.net.http_status import HAS_ARRIVED

_MAX_HEAD_BYTES: Final = 16 << 10
_UNUSUAL_HEADERS: Final = frozenset((b"upgrade", b"transfer-encoding", b"proxy-connection"))


class _Unusual(Exception):
    """Stops the parser, which then raises `HttpParserError`."""


class _OneWrite:
    """Stands for the transport of one response, and sends its head together with its body.

    uvicorn writes them apart, which costs a second system call and a second packet.
    """

    __slots__ = ("_head", "_transport", "close", "is_closing")

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport, self.close, self.is_closing = (
            transport,
            transport.close,
            transport.is_closing,
        )
        self._head: bytes | None = None

    def write(self, data: bytes) -> None:
        if self._head is None:
            self._head = data
        else:
            self._transport.write(self._head + data)
            self._head = b""


class FastProtocol(HttpToolsProtocol):
    """One connection, until h11 takes it over."""

    _is_between_requests = True
    _head: bytearray | None = None
    """All that has come of the current request, until its head is complete. It is None for a request
    that began in the same read as the one before it ended.
    """
    _head_bytes = 0
    _is_ending = False

    def data_received(self, data: bytes | memoryview) -> None:
        if self._is_ending:
            return
        if self.timeout_keep_alive_task is not None:
            self.timeout_keep_alive_task.cancel()
            self.timeout_keep_alive_task = None
        if self._is_between_requests:
            self._head = bytearray(data)
        elif self._head is not None:
            self._head += data
        self._head_bytes += len(data)
        try:
            self.parser.feed_data(data)
        except HttpParserError, HttpParserUpgrade:
            self._hand_over()
        else:
            if self._head_bytes > _MAX_HEAD_BYTES:
                self._hand_over()

    def _hand_over(self) -> None:
        if self._head is None or not (self.cycle is None or self.cycle.response_complete):
            # The request is pipelined. Answer those before it and close, so that it is sent again.
            self._is_ending = True
            self.shutdown()
            return
        self.connections.discard(self)
        successor = H11Protocol(self.config, self.server_state, self.app_state, self.loop)
        successor.connection_made(self.transport)
        self.transport.set_protocol(successor)
        successor.data_received(bytes(self._head))
        del self.parser  # It refers back to this object.

    def on_message_begin(self) -> None:
        self._is_between_requests = False
        super().on_message_begin()

    def on_headers_complete(self) -> None:
        names = dict(self.headers).keys()
        is_ordinary = (
            len(names) == len(self.headers)
            and b"host" in names
            and names.isdisjoint(_UNUSUAL_HEADERS)
            and self.url.startswith(b"/")
            and b"#" not in self.url
            and self.parser.get_http_version() == "1.1"
        )
        if not is_ordinary:
            raise _Unusual
        super().on_headers_complete()
        self._head, self._head_bytes = None, 0
        # The head of a stream, of a response to HEAD, and a "100 Continue" must not wait.
        if self.scope["method"] == "POST" and not self.expect_100_continue:
            self.cycle.transport = cast(asyncio.Transport, _OneWrite(self.transport))

    def on_body(self, body: bytes) -> None:
        self._head_bytes = 0
        super().on_body(body)

    def on_message_complete(self) -> None:
        self._is_between_requests = True
        self.scope[HAS_ARRIVED] = True  # type: ignore[typeddict-unknown-key]
        super().on_message_complete()

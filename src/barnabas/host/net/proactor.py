"""Mends four habits of asyncio's event loop for Windows that a server can't live with.

- It closes a listening socket for good when one `accept` fails, which any client causes by resetting
  its connection early.
- It prints a traceback for a connection that is accepted in the turn in which its server closes.
- It closes a connection with `shutdown`, which raises if the peer has reset it. That prints a
  traceback, and the socket is never closed.
- It reads ahead into a buffer of its own, and hands all of it to a `BufferedProtocol`, also after
  that has paused reading or closed the connection.
"""

from __future__ import annotations

import asyncio
import signal
import socket
import sys
import threading
from contextlib import suppress
from typing import Any, Final, cast

_ACCEPT_PAUSE_S: Final = 0.01


class _QuietSocket(socket.socket):
    __slots__ = ()

    def shutdown(self, how: int) -> None:
        with suppress(OSError):
            super().shutdown(how)


def _quieten(sock: object) -> None:
    if type(sock) is socket.socket:
        sock.__class__ = _QuietSocket


if sys.platform == "win32":

    class _Proactor(asyncio.IocpProactor):
        def accept(self, listener: socket.socket) -> Any:
            return asyncio.get_running_loop().create_task(self._accept(listener))

        async def _accept(self, listener: socket.socket) -> tuple[socket.socket, Any]:
            while True:
                try:
                    connection, address = await super().accept(listener)
                except OSError:
                    if listener.fileno() < 0:
                        raise
                    await asyncio.sleep(_ACCEPT_PAUSE_S)
                else:
                    _quieten(connection)
                    with suppress(OSError):  # asyncio does not recognise this socket as TCP
                        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    return connection, address

    class _Loop(asyncio.ProactorEventLoop):
        def _make_socket_transport(self, sock: socket.socket, *args: Any, **named: Any) -> Any:
            if (server := named.get("server")) is not None and not server.sockets:
                return sock.close()
            return super()._make_socket_transport(sock, *args, **named)  # type: ignore[misc]

    def _report(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """asyncio waits for each `accept` in a task of its own too, whose error nobody retrieves."""
        if "accept_coro" not in repr(context.get("future")):
            loop.default_exception_handler(context)

    def new_loop() -> asyncio.AbstractEventLoop:
        """A loop whose servers keep listening."""
        loop = _Loop(_Proactor())
        loop.set_exception_handler(_report)
        if threading.current_thread() is threading.main_thread():
            # The loop is woken through a socket. If that is full, the loop wakes anyway, but
            # Python would print a traceback for a Ctrl-C that comes just then.
            signal.set_wakeup_fd(signal.set_wakeup_fd(-1), warn_on_full_buffer=False)
        return loop


class Paced(asyncio.Protocol):
    """Stands between the loop's transport and a `BufferedProtocol`, and is the latter's transport.

    It holds what has arrived while the protocol has paused reading. The loop's transport is paused
    exactly while something is held, so that is never more than two of its reads.
    """

    def __init__(self, inner: asyncio.BufferedProtocol) -> None:
        self._inner = inner
        self._held = memoryview(b"")
        self._paused = False

    def __getattr__(self, name: str) -> Any:
        if name == "_transport":
            raise AttributeError(name)
        return getattr(self._transport, name)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See `asyncio.Protocol`, as for the following methods."""
        self._transport = cast(asyncio.Transport, transport)
        _quieten(getattr(transport, "_sock", None))
        self._inner.connection_made(cast(asyncio.Transport, self))

    def data_received(self, data: bytes) -> None:
        """Hand over as much as the protocol takes."""
        self._held = memoryview(bytes(self._held) + data if self._held else data)
        self._feed()
        if self._held:
            self._transport.pause_reading()

    def _feed(self) -> None:
        """An error of the protocol ends the connection, as it does on the other event loops."""
        try:
            self._hand_over()
        except Exception as error:
            cast(Any, self._transport)._fatal_error(error, "The protocol has failed")

    def _hand_over(self) -> None:
        while self._held and not self._paused and not self._transport.is_closing():
            space = cast(memoryview, self._inner.get_buffer(-1))
            if not (size := min(len(space), len(self._held))):
                raise RuntimeError("get_buffer() returned an empty buffer")
            space[:size] = self._held[:size]
            del space  # the protocol may resize the memory behind it
            self._held = self._held[size:]
            self._inner.buffer_updated(size)

    def pause_reading(self) -> None:
        """The protocol wants no more bytes for now."""
        self._paused = True

    def resume_reading(self) -> None:
        """The protocol wants bytes again. It gets none before this call has returned."""
        self._paused = False
        if self._held:
            asyncio.get_running_loop().call_soon(self._catch_up)

    def _catch_up(self) -> None:
        self._feed()
        if not self._held:
            self._transport.resume_reading()

    def eof_received(self) -> bool | None:
        """Nothing is held now, since a paused transport reports no end."""
        return self._inner.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        """The socket is gone."""
        self._inner.connection_lost(exc)

    def pause_writing(self) -> None:
        """The transport's buffer is full."""
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        """The transport's buffer has drained."""
        self._inner.resume_writing()

"""Works around four problems of asyncio's Windows event loop that would break a server.

- asyncio closes a listening socket permanently when one `accept` fails. Any client can cause that
  by resetting its connection early. `_Proactor` retries instead.
- asyncio prints a traceback for a connection that is accepted in the same loop iteration in which
  its server closes. `_Loop` closes such a connection quietly.
- asyncio closes a connection with `shutdown`, which raises if the peer has reset it. That prints a
  traceback, and the socket is never closed. `_QuietSocket` ignores the error.
- asyncio reads ahead into its own buffer and passes all of it to a `BufferedProtocol`, even after
  the protocol has paused reading or closed the connection. `Paced` holds those bytes back.
"""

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
                    # Set TCP_NODELAY ourselves, because asyncio does not recognise this socket as
                    # TCP.
                    with suppress(OSError):
                        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    return connection, address

    class _Loop(asyncio.ProactorEventLoop):
        def _make_socket_transport(self, sock: socket.socket, *args: Any, **named: Any) -> Any:
            if (server := named.get("server")) is not None and not server.sockets:
                return sock.close()
            return super()._make_socket_transport(sock, *args, **named)  # type: ignore[misc]

    def _report(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """The loop's exception handler: the default one, except that it ignores failed accepts.

        asyncio also awaits each `accept` in an internal task, whose exception is never retrieved.
        """
        if "accept_coro" not in repr(context.get("future")):
            loop.default_exception_handler(context)

    def new_loop() -> asyncio.AbstractEventLoop:
        """Create a Windows event loop whose servers keep listening after a failed `accept`."""
        loop = _Loop(_Proactor())
        loop.set_exception_handler(_report)
        if threading.current_thread() is threading.main_thread():
            # A signal wakes the loop by writing to a socket. If that socket's buffer is full, the
            # loop will wake anyway, so turn off the traceback that Python would print for a Ctrl-C.
            signal.set_wakeup_fd(signal.set_wakeup_fd(-1), warn_on_full_buffer=False)
        return loop


class Paced(asyncio.Protocol):
    """Makes `pause_reading` take effect immediately for a `BufferedProtocol`.

    It acts as the protocol of asyncio's transport, and as the transport of `inner`. Bytes that
    arrive while `inner` has paused reading are held here. asyncio's transport is paused exactly
    while bytes are held, so the held bytes never exceed two reads.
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
        """Connect `inner`, with this object as its transport."""
        self._transport = cast(asyncio.Transport, transport)
        _quieten(getattr(transport, "_sock", None))
        self._inner.connection_made(cast(asyncio.Transport, self))

    def data_received(self, data: bytes) -> None:
        """Pass `inner` as many bytes as it accepts, and hold the rest."""
        self._held = memoryview(bytes(self._held) + data if self._held else data)
        self._feed()
        if self._held:
            self._transport.pause_reading()

    def _feed(self) -> None:
        """Deliver held bytes. If `inner` raises, end the connection as other event loops do."""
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
            del space  # release the view, because `inner` may resize its buffer
            self._held = self._held[size:]
            self._inner.buffer_updated(size)

    def pause_reading(self) -> None:
        """Stop delivering bytes to `inner`."""
        self._paused = True

    def resume_reading(self) -> None:
        """Deliver bytes to `inner` again, starting only after this call has returned."""
        self._paused = False
        if self._held:
            asyncio.get_running_loop().call_soon(self._catch_up)

    def _catch_up(self) -> None:
        self._feed()
        if not self._held:
            self._transport.resume_reading()

    def eof_received(self) -> bool | None:
        """Pass the EOF on. No bytes are held now, because a paused transport reports no EOF."""
        return self._inner.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify `inner` that the connection is closed."""
        self._inner.connection_lost(exc)

    def pause_writing(self) -> None:
        """Notify `inner` that the transport's write buffer is full."""
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        """Notify `inner` that the transport's write buffer has drained."""
        self._inner.resume_writing()

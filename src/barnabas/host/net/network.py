"""The `ports.Network` of a real machine: TCP connections on the event loop's transports.

These classes add no Python call to a read or a write. The event loop calls the bound methods of the
`StreamProtocol` directly, because `_Adapter` stores them in its slots. Likewise,
`StreamTransport.write` is the bound method of the loop's transport, unless `unlock_writes` has
replaced it.

Callers must know the following, which holds on uvloop and on asyncio's own loop:

- Each `write` is a separate system call (about 3 µs), as long as the kernel accepts the bytes.
  Collect the responses of one loop iteration and send them with one `writelines`, which is one call.
- The loop keeps a reference to the bytes that the kernel did not accept. A bytearray, or a view of
  one, must not be changed or resized until it has been sent.
- `pause_writing` is called from inside `write`, once more than 64 KiB are queued.
- `get_buffer` gets a size hint of 65,536 from uvloop and -1 from asyncio. One read can fill the
  whole buffer that it returns. Returning an empty buffer closes the connection.

Larger read buffers are faster. On uvloop over loopback, with both ends in one thread, 64 KiB carry
1.0 GB/s, 1 MiB 1.8 GB/s and 4 MiB 1.9 GB/s.

A server with 150-byte requests and 46-byte responses is equally fast with and without these
classes. On one connection it handles 39,000 requests/s one at a time, and 68,000 with five in
flight. On 20 connections with five in flight each, it handles 77,000. That costs 8 µs of CPU per
request, mostly for the two system calls.
"""

import asyncio
import os
import socket
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from struct import Struct
from typing import Any, Final, cast

from barnabas.host.files.file import IOV_MAX
from barnabas.host.net.binding import bind_server
from barnabas.ports import Buffer, Span, StreamProtocol

_IPV4_MAPPED = "::ffff:"
_INT: Final = Struct("i")
_NO_LINGER: Final = Struct("hh" if sys.platform == "win32" else "ii").pack(1, 0)
_VIEW_BYTES: Final = sys.getsizeof(memoryview(b""))
_ALWAYS_FITS: Final = 4096
"""A number of bytes that fits into the receive buffer of any socket."""


def _address(raw: Any) -> tuple[str, int]:
    """(host, port) of a socket name; IPv4-mapped IPv6 addresses are shown as IPv4, as Java does."""
    if not raw:
        return ("", 0)  # the peer was gone before the transport was made
    host, port = raw[0], raw[1]
    if host.startswith(_IPV4_MAPPED) and "." in host:
        host = host[len(_IPV4_MAPPED) :]
    return (host, port)


class StreamTransport:
    """The `ports.Transport` for an asyncio transport.

    Most of its methods are that transport's own bound methods, so calling them costs nothing extra.
    """

    __slots__ = (
        "_descriptor",
        "_transport",
        "abort",
        "close",
        "get_write_buffer_size",
        "local",
        "pause_reading",
        "peer",
        "resume_reading",
        "write",
        "write_views",
        "writelines",
    )

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self.write: Callable[[Buffer], None] = transport.write
        self.writelines: Callable[[Sequence[Buffer]], None] = transport.writelines
        self.write_views: Callable[[Sequence[Buffer]], None] = self._write_views
        self.pause_reading: Callable[[], None] = transport.pause_reading
        self.resume_reading: Callable[[], None] = transport.resume_reading
        self.close: Callable[[], None] = transport.close
        self.abort: Callable[[], None] = transport.abort
        self.get_write_buffer_size: Callable[[], int] = transport.get_write_buffer_size
        self.peer = _address(transport.get_extra_info("peername"))
        self.local = _address(transport.get_extra_info("sockname"))
        #: The socket's file descriptor, for direct system calls. It is -1 after `disarm`, and if
        #: all data must go through the transport.
        self._descriptor = -1
        sock = transport.get_extra_info("socket")
        if sock is not None and transport.get_extra_info("sslcontext") is None:
            self._descriptor = sock.fileno()

    def _write_views(self, buffers: Sequence[Buffer]) -> None:
        """Pass the buffers straight to the kernel, and queue only what it does not take."""
        at = sent = 0
        # On Windows, `os.writev` does not exist.
        direct = self._descriptor >= 0 and sys.platform != "win32"
        if direct and not (self._transport.is_closing() or self.get_write_buffer_size()):
            try:
                while some := buffers[at : at + IOV_MAX]:
                    sent = os.writev(self._descriptor, some)
                    if sent < sum(map(len, some)):
                        break
                    at, sent = at + IOV_MAX, 0
            except OSError:
                pass  # the transport will get the same error below, and handle it
        if at < len(buffers):
            self.writelines(_unsent(buffers[at:], sent))

    def sendfile(self, span: Span) -> None:
        """Send a file region with sendfile.

        The part that doesn't fit into the socket's buffer is read from the file and queued with
        `write`.
        """
        try:
            sent = 0
            if self._descriptor >= 0 and not self.get_write_buffer_size():
                sent = span.send(self._descriptor)
            if sent < len(span):
                self.write(span.read(sent))
        except OSError, EOFError:
            # Either the client has disconnected, or the file can't be read to the end of the span.
            # After an incomplete span, the client would mistake whatever we send next for the
            # missing records.
            self.abort()

    def unlock_writes(self) -> None:
        """Make `write` release the GIL during the system call, which uvloop's `write` does not."""
        # On Windows, `os.write` does not work on a socket.
        if self._descriptor >= 0 and sys.platform != "win32":
            self.write = self._write_unlocked

    def _write_unlocked(self, data: Buffer) -> None:
        sent = 0
        if not (self._transport.is_closing() or self.get_write_buffer_size()):
            try:
                sent = os.write(self._descriptor, data)
            except OSError:  # the transport will get the same error below, and handle it
                sent = 0
        if sent < len(data):
            self._transport.write(memoryview(data)[sent:])

    def abort_with_reset(self) -> None:
        """Close with a TCP reset. After a mere close, the kernel retransmits for minutes."""
        if self._descriptor >= 0:
            sock = self._transport.get_extra_info("socket")
            with suppress(OSError):  # macOS raises if the peer has disconnected
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        self.abort()

    def expect(self, n: int) -> None:
        """Make the kernel wake the event loop only when `n` bytes or an EOF have arrived.

        This has no effect on a TLS transport.
        """
        # Windows lacks SO_RCVLOWAT.
        if self._descriptor >= 0 and sys.platform != "win32":
            sock = self._transport.get_extra_info("socket")
            with suppress(OSError):  # macOS raises if the client has disconnected
                if n > _ALWAYS_FITS:
                    # Stay well within the receive buffer. If the kernel did not grow the buffer to
                    # hold `n` bytes, it would never wake the loop.
                    n = min(n, sock.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) // 4)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, n)

    def unacknowledged(self) -> int:
        """The number of written bytes that the peer has not acknowledged, as far as is known.

        Only Linux reports the kernel's queue. Elsewhere, only the bytes queued in the event loop
        count.
        """
        waiting = self.get_write_buffer_size()
        if self._descriptor < 0 or sys.platform != "linux":
            return waiting
        import fcntl  # not on Windows
        import termios

        try:
            (queued,) = _INT.unpack(
                fcntl.ioctl(self._descriptor, termios.TIOCOUTQ, bytes(_INT.size))
            )
        except OSError:  # a sandbox may refuse it
            return waiting
        return waiting + int(queued)

    def disarm(self) -> None:
        """Make all methods no-ops once the connection is lost, because uvloop's would raise."""
        self._descriptor = -1
        self.write = self.writelines = self.write_views = _ignore
        self.pause_reading = self.resume_reading = self.close = self.abort = _ignore
        self.get_write_buffer_size = _zero


def _unsent(buffers: Sequence[Buffer], sent: int) -> list[Buffer]:
    """What follows the first `sent` bytes. It is a copy if its views would keep too much alive."""
    at = 0
    while sent and sent >= len(buffers[at]):
        sent -= len(buffers[at])
        at += 1
    rest = [memoryview(buffers[at])[sent:], *buffers[at + 1 :]]
    owners: dict[int, Any] = {id(each.obj): each.obj for each in rest if type(each) is memoryview}
    kept = sum(map(len, owners.values())) + _VIEW_BYTES * len(rest)
    return rest if kept <= 3 * sum(map(len, rest)) else [b"".join(rest)]


def _ignore(*_args: object) -> None:
    """The no-op that replaces the methods of a lost connection."""


def _zero() -> int:
    return 0


class _Adapter(asyncio.BufferedProtocol):
    """Wraps a `StreamProtocol` in an `asyncio.BufferedProtocol`.

    asyncio checks a protocol's base class, so having the right methods is not enough.
    """

    __slots__ = (
        "_inner",
        "_transport",
        "_unlocked",
        "buffer_updated",
        "eof_received",
        "get_buffer",
        "pause_writing",
        "resume_writing",
    )

    def __init__(self, inner: StreamProtocol, unlocked: bool) -> None:
        self._inner = inner
        self._unlocked = unlocked
        # The slots shadow the base class's methods, so the event loop calls the methods of `inner`
        # directly.
        bind: Any = self
        bind.get_buffer = inner.get_buffer
        bind.buffer_updated = inner.buffer_updated
        bind.eof_received = inner.eof_received
        bind.pause_writing = inner.pause_writing
        bind.resume_writing = inner.resume_writing

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports have the methods of `asyncio.Transport`, but don't inherit from it.
        plain = cast(asyncio.Transport, transport)
        self._transport = StreamTransport(plain)
        if self._unlocked:
            self._transport.unlock_writes()
        self._inner.connection_made(self._transport)

    def disarm(self) -> None:
        """Stop using the socket's descriptor, which may be reused soon."""
        if hasattr(self, "_transport"):
            self._transport.disarm()

    def connection_lost(self, exc: BaseException | None) -> None:
        self.disarm()
        self._inner.connection_lost(exc)


class HostListener:
    """`ports.Listener` over one asyncio server with one socket."""

    __slots__ = ("_address", "_server")

    def __init__(self, server: asyncio.AbstractServer, address: tuple[str, int]) -> None:
        self._server = server
        self._address = address

    @property
    def address(self) -> tuple[str, int]:
        """The host and port that the socket is bound to. For port 0, the port that was assigned."""
        return self._address

    def close(self) -> None:
        """Stop accepting; open connections stay."""
        self._server.close()


@contextmanager
def _no_host_name() -> Iterator[None]:
    """Turn Python's `UnicodeError` for an invalid host name, such as `a..b`, into an `OSError`."""
    try:
        yield
    except UnicodeError as error:
        raise socket.gaierror(socket.EAI_NONAME, "not a name of a host") from error


class HostNetwork:
    """The `ports.Network` for an asyncio or uvloop event loop.

    After `eof_received`, the transport flushes its queue and closes itself. If `eof_received`
    returns True, the protocol must close the transport instead. Both kinds of loop set TCP_NODELAY.

    Set `background` if the loop runs in a background thread. Writes then release the GIL, so that
    the application's thread doesn't wait for them. A write to a node on the same machine can last
    as long as that node keeps the processor, about a millisecond.
    """

    __slots__ = ("_background", "_loop", "seconds")

    def __init__(self, loop: asyncio.AbstractEventLoop, *, background: bool = False) -> None:
        self._loop = loop
        self._background = background
        self.seconds = loop.time

    def _adapter(self, factory: Callable[[], StreamProtocol]) -> _Adapter:
        return _Adapter(factory(), self._background)

    def _for_loop(self, adapter: _Adapter) -> asyncio.BaseProtocol:
        if sys.platform == "win32":
            from barnabas.host.net.proactor import Paced

            return Paced(adapter)
        return adapter

    async def listen(
        self, host: str, port: int, factory: Callable[[], StreamProtocol], *, backlog: int = 50
    ) -> HostListener:
        """Accept connections on `host`:`port`. Port 0 means any free port.

        Hosts are interpreted as in Java. An empty host or `::` means every address, with IPv4 and
        IPv6 on one socket if the machine has IPv6. A host name means its first address, with IPv4
        preferred.

        Raises `OSError` if the address is in use or unknown.
        """
        sock = await self._bind(host, port)
        try:
            server = await self._loop.create_server(
                lambda: self._for_loop(self._adapter(factory)), sock=sock, backlog=backlog
            )
        except BaseException:
            sock.close()
            raise
        return HostListener(server, _address(sock.getsockname()))

    async def connect(self, host: str, port: int, factory: Callable[[], StreamProtocol]) -> None:
        """Open a connection; returns after `connection_made`. Raises OSError when refused."""
        made: list[_Adapter] = []

        def noted() -> asyncio.BaseProtocol:
            made.append(self._adapter(factory))
            return self._for_loop(made[-1])

        errors: list[OSError] = []
        try:
            for _, address in await self._resolve(host, port):
                scope = f"%{address[3]}" if address[3:] and address[3] else ""
                try:
                    await self._loop.create_connection(noted, address[0] + scope, port)
                except OSError as error:
                    errors.append(error)
                else:
                    return
            # Prefer "connection refused". On a machine without IPv6, the error for an IPv6 address
            # says nothing about the peer.
            raise next((e for e in errors if isinstance(e, ConnectionRefusedError)), errors[0])
        except BaseException:
            # If the call is cancelled, uvloop closes the socket without calling `connection_lost`.
            for adapter in made:
                adapter.disarm()
            raise

    async def _resolve(self, host: str, port: int, flags: int = 0) -> list[tuple[int, Any]]:
        """Resolve `host` to (family, socket address) pairs, IPv4 first as in Java.

        Raises `OSError`. Names are looked up in a thread that we start ourselves. uvloop's lookup
        would start libuv's thread pool, and a process forked after that crashes at exit, when libuv
        tries to join those threads.
        """
        # Passing bytes avoids loading the IDNA tables, which takes 2 ms.
        plain = host.encode() if host.isascii() else host

        def look_up(more: int = 0) -> list[tuple[int, Any]]:
            with _no_host_name():
                found = socket.getaddrinfo(plain, port, type=socket.SOCK_STREAM, flags=flags | more)
            pairs = [(family, address) for family, _, _, _, address in found]
            return sorted(pairs, key=lambda pair: pair[0] != socket.AF_INET)

        with suppress(socket.gaierror):
            return look_up(socket.AI_NUMERICHOST)
        result: Future[list[tuple[int, Any]]] = Future()

        def in_thread() -> None:
            if result.set_running_or_notify_cancel():
                try:
                    result.set_result(look_up())
                except Exception as error:
                    result.set_exception(error)

        try:
            threading.Thread(target=in_thread, name="barnabas-resolver", daemon=True).start()
        except RuntimeError:
            # No thread can start during interpreter shutdown, but a producer may still be
            # delivering records.
            return look_up()
        return await asyncio.wrap_future(result, loop=self._loop)

    def call_later(self, delay_ms: int, callback: Callable[[], None]) -> asyncio.TimerHandle:
        """Run `callback` on the event loop after `delay_ms`."""
        return self._loop.call_later(delay_ms / 1000, callback)

    async def _bind(self, host: str, port: int) -> socket.socket:
        both = host in ("", "::") and socket.has_dualstack_ipv6()
        if both:
            family: int = socket.AF_INET6
            name: Any = ("::", port)
        else:
            family, name = (await self._resolve(host or "0.0.0.0", port, socket.AI_PASSIVE))[0]
        # The protocol must be explicit, because asyncio sets TCP_NODELAY only on sockets with
        # IPPROTO_TCP. Accepted sockets inherit the protocol from the listening socket.
        sock = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        try:
            if both:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            sock.setblocking(False)
            bind_server(sock, name)
        except BaseException:
            sock.close()
            raise
        return sock


def machine_name() -> str:
    """This machine's host name."""
    return socket.gethostname()

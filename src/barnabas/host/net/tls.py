"""Adds TLS to a connection, as a layer between its transport and its `ports.StreamProtocol`.

The event loop's own TLS support is not used. It reports a connection only after the handshake,
which is too late for connection limits. It also takes 256 KiB for each connection.

  socket ─► _incoming ─► OpenSSL ─► inner.buffer_updated
  socket ◄─ _outgoing ◄─ OpenSSL ◄─ write, writelines

A `TlsStream` moves through four states, and never back:

  state         fields                 entered when
  new           `_tls` is None         the stream is created
  handshaking   `_tls` is set          a client connects, or a server gets its first bytes
  established   `_established`         the handshake completes
  closed        `_closed`              `close`, `abort`, a TLS error or `connection_lost`

Any state can go straight to closed. A server checks its first byte before it leaves "new". If that
byte does not begin a TLS handshake, it sends an alert and fails, with a message about plaintext.
After a TLS error, `_failure` holds the `TlsFailed` that `inner` will get in `connection_lost`.

Two flags are independent of the state:

- `_paused`: `inner` has paused reading. Received bytes stay in `_incoming` and in OpenSSL.
- `_ended`: the peer has sent EOF or close_notify, and `inner` has not been notified yet.

Each input event calls `_advance`. It continues the handshake, delivers decrypted bytes, sends
OpenSSL's output, and finally reports a pending EOF. These rules hold:

- `inner.connection_made` is called before the handshake, so connection limits count the connection
  from its start.
- Bytes that `inner` writes before the handshake completes wait in `_early`. Nothing from `inner` is
  ever sent unencrypted.
- `on_established` is called before `inner` gets any bytes, so the peer's identity is known before
  its first request.
- EOF is not reported while `_paused` is set, so `inner` first gets all the bytes that came before
  it.
"""

import asyncio
import ssl
import threading
from collections.abc import Callable, Sequence
from typing import Final

from barnabas.ports import Buffer, Span, StreamProtocol, Transport
from barnabas.security.errors import TlsFailed
from barnabas.telemetry import get_logger

#: The most bytes that are passed to OpenSSL at a time, because its buffers never shrink.
CHUNK_BYTES: Final = 128 * 1024
HANDSHAKE_CHUNK_BYTES: Final = 8 * 1024
_HANDSHAKE_RECORD: Final = 0x16
#: The fatal TLS alert "unexpected message". It is sent to a plaintext client, to show that this
#: port expects TLS.
_ALERT: Final = bytes.fromhex("1503030002020a")
_local: Final = threading.local()
_audit: Final = get_logger("barnabas.audit")


class TlsStream:
    """One TLS connection. It is the socket's `StreamProtocol`, and the `Transport` of `inner`.

    `server_name` is the host name that a client expects in the certificate, or None on a server.
    `on_established` is called with the peer's certificate (DER, or None) before `inner` gets any
    bytes. A TLS error closes the socket, and `inner.connection_lost` gets a `TlsFailed`.
    """

    def __init__(
        self,
        inner: StreamProtocol,
        context: ssl.SSLContext,
        server_name: str | None,
        on_established: Callable[[bytes | None], None] | None = None,
    ) -> None:
        self._inner = inner
        self._context = context
        self._server_name = server_name
        self._on_established = on_established
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls: ssl.SSLObject | None = None
        self._raw: Transport
        self._established = self._paused = self._closed = self._ended = False
        self._early: list[bytes] = []
        self._failure: TlsFailed | None = None
        self.pause_writing = inner.pause_writing
        self.resume_writing = inner.resume_writing
        self.peer = self.local = ("", 0)

    # -- towards the socket ----------------------------------------------------------------------

    def connection_made(self, transport: Transport) -> None:
        """Notify `inner` without waiting for the handshake. On a client, start the handshake."""
        self._raw = transport
        self.peer, self.local = transport.peer, transport.local
        self._inner.connection_made(self)
        if self._server_name is not None:
            self._advance()

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return a read buffer that all connections of this thread share.

        Sharing is safe because `buffer_updated` is called next, and copies the bytes out.
        """
        del sizehint
        if not hasattr(_local, "scratch"):
            _local.scratch = memoryview(bytearray(CHUNK_BYTES))
        scratch: memoryview = _local.scratch
        return scratch if self._established else scratch[:HANDSHAKE_CHUNK_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        """Pass the received bytes to OpenSSL, and deliver the decrypted bytes to `inner`."""
        if self._closed:
            return
        if self._tls is None and _local.scratch[0] != _HANDSHAKE_RECORD:
            _audit.debug("a client began without TLS", extra={"event": "plaintext"})
            self._raw.write(_ALERT)
            self._fail(
                "the client sent plaintext to a TLS listener; it needs security.protocol=SSL or SASL_SSL"
            )
            return
        self._incoming.write(_local.scratch[:nbytes])
        self._advance()

    def eof_received(self) -> bool:
        """Note the peer's EOF. `inner` is notified after it has read all earlier bytes."""
        self._ended = True
        self._advance()
        return not self._closed

    def connection_lost(self, error: BaseException | None) -> None:
        """Notify `inner` that the socket is closed, with the TLS failure if there was one."""
        self._closed = True
        self._inner.connection_lost(self._failure or error)

    def _advance(self) -> None:
        try:
            if not (self._established or self._closed):
                self._handshake()
            if self._established:
                self._deliver()
        except ssl.SSLError as error:
            self._fail(_explain(error, client=self._server_name is not None))
        self._flush()
        if self._ended and not (self._closed or self._paused):
            self._ended = False
            if not self._inner.eof_received():
                self.close()

    def _handshake(self) -> None:
        if self._ended:
            return
        if self._tls is None:
            self._tls = self._context.wrap_bio(
                self._incoming, self._outgoing, self._server_name is None, self._server_name
            )
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return
        self._established = True
        if self._on_established is not None:
            self._on_established(self._tls.getpeercert(binary_form=True))
        early, self._early = self._early, []
        self.writelines(early)

    def _deliver(self) -> None:
        tls, incoming = self._tls, self._incoming
        assert tls is not None
        while not (self._paused or self._closed) and (incoming.pending or tls.pending()):
            space, filled, size = self._inner.get_buffer(-1), 0, -1
            try:
                while size and filled < len(space) and (incoming.pending or tls.pending()):
                    size = tls.read(len(space) - filled, space[filled:])  # type: ignore[assignment]
                    filled += size
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLZeroReturnError:
                size = 0
            del space  # release the view, because `inner` may resize its buffer
            if filled:
                self._inner.buffer_updated(filled)
            if not size:  # the peer has sent close_notify
                incoming.read()
                self._ended = True

    def _flush(self) -> None:
        if self._outgoing.pending and not self._closed:
            self._raw.write(self._outgoing.read())

    def _fail(self, reason: str) -> None:
        if not self._closed:
            self._failure = TlsFailed(reason)
            self._flush()  # send OpenSSL's alert to the peer
            self._closed = True
            (self._raw.abort if self._raw.get_write_buffer_size() else self._raw.close)()

    # -- towards the protocol --------------------------------------------------------------------

    def write(self, data: Buffer) -> None:
        """Encrypt and queue bytes."""
        self.writelines((data,))

    def writelines(self, buffers: Sequence[Buffer]) -> None:
        """Encrypt and queue several buffers. Small ones are joined, so they share TLS records."""
        if self._closed:
            return
        if self._tls is None or not self._established:
            self._early += map(bytes, buffers)
            return
        if len(buffers) > 1 and sum(map(len, buffers)) <= CHUNK_BYTES:
            buffers = (b"".join(buffers),)
        try:
            for data in buffers:
                view = memoryview(data)
                while view:
                    view = view[self._tls.write(view[:CHUNK_BYTES]) :]
                    if self._outgoing.pending >= CHUNK_BYTES:
                        self._flush()
        except ssl.SSLError:
            # OpenSSL may refuse writes after the peer's close_notify.
            self.abort()
        self._flush()

    def write_views(self, buffers: Sequence[Buffer]) -> None:
        """Join the buffers first. That costs far less than a TLS record for each of them."""
        self.write(b"".join(buffers))

    def sendfile(self, span: Span) -> None:
        """Read a file region and `write` it, because the kernel's sendfile can't encrypt."""
        try:
            self.write(span.read(0))
        except OSError, EOFError:
            self.abort()

    def pause_reading(self) -> None:
        """Stop delivering received bytes."""
        self._paused = True
        self._raw.pause_reading()

    def resume_reading(self) -> None:
        """Deliver received bytes again, starting with those that are buffered in OpenSSL."""
        self._paused = False
        self._raw.resume_reading()
        asyncio.get_running_loop().call_soon(self._resume)

    def _resume(self) -> None:
        if self._tls is not None:
            self._advance()

    def close(self) -> None:
        """Flush what is queued, then close.

        No close_notify is sent. Kafka's frames carry their size, so the peer can detect truncation
        without it.
        """
        self._flush()
        self._closed = True
        self._raw.close()

    def abort(self) -> None:
        """Close immediately, and drop what is queued."""
        self._closed = True
        self._raw.abort()

    def abort_with_reset(self) -> None:
        """Like `abort`, and also drop what the kernel has queued."""
        self._closed = True
        self._raw.abort_with_reset()

    def get_write_buffer_size(self) -> int:
        """The number of encrypted bytes that are queued and not yet passed to the kernel."""
        return self._raw.get_write_buffer_size()

    def unacknowledged(self) -> int:
        """Encrypted bytes that the peer has not acknowledged."""
        return self._raw.unacknowledged()

    def expect(self, n: int) -> None:
        """Do nothing. Some of the `n` bytes may already be in a partly received TLS record."""


def _explain(error: ssl.SSLError, *, client: bool) -> str:
    """Describe a TLS error for the user, with the likely fix where there is one."""
    reason = error.reason or "TLS error"
    if isinstance(error, ssl.SSLCertVerificationError):
        detail = error.verify_message.rstrip(".")
        if not client:
            return f"the client's certificate is not accepted: {detail}"
        if "mismatch" in detail:
            return f"the broker's certificate is for another host ({detail}); connect by a name that it lists"
        if "expired" in detail or "not yet valid" in detail:
            return f"the broker's certificate is not accepted: {detail}; renew it, or check this machine's clock"
        return f"the broker's certificate is not accepted: {detail}; ssl.ca.location must hold the CA that signed it"
    if "CERTIFICATE_REQUIRED" in reason or "DID_NOT_RETURN_A_CERTIFICATE" in reason:
        return "the listener needs a client certificate: set ssl.keystore.location in the client"
    words = reason.lower().replace("_", " ")
    if "ALERT" in reason and ("CERTIFICATE" in reason or "UNKNOWN_CA" in reason):
        own, other = ("client", "broker") if client else ("broker", "client")
        return f"the {other} does not accept this {own}'s certificate ({words})"
    if reason == "WRONG_VERSION_NUMBER":
        return "the other side does not speak TLS: check security.protocol and the port"
    return f"TLS failed: {words}"

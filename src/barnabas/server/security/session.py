"""The login of one connection: TLS, then SASL, and re-authentication (KIP-43, KIP-152, KIP-368).

A connection is *restricted* unless it is logged in: it may send only ApiVersions, SaslHandshake and
SaslAuthenticate, and any other request closes it. A `Session` has these states:

| state          | fields                     | event                        | next state     |
|----------------|----------------------------|------------------------------|----------------|
| new            | not `_logged_in`           | TLS is up, and no SASL       | logged in      |
|                |                            | SaslHandshake                | authenticating |
| authenticating | `_exchange` is set         | the last SASL message passes | logged in      |
|                |                            | a SASL message fails         | failed         |
| logged in      | `_logged_in`               | its lifetime ends            | expired        |
|                |                            | SaslHandshake, if `_expires` | authenticating |
| expired        | `_logged_in`, restricted   | SaslHandshake                | authenticating |
| failed         | `_failed`                  | a delay passes               | closed         |

A SaslHandshake with an unsupported mechanism also leads to the failed state. After SaslHandshake v1
the SASL messages arrive in SaslAuthenticate requests, and after v0 as bare frames.

A login has a lifetime if `connections.max.reauth.ms` is set or its token expires. An expired
connection stays open, so that its client can still re-authenticate. It must use the same mechanism
and user as before.

A login with a password ends when its user is deleted, which closes the connection. A changed
password ends none, so that programs can be given the new one in their own time.

A peer that has not logged in must not be able to tie up the node. So until the first login, the
size and number of its frames are limited, and so are the time that it may take and the number of
such connections. A failed login is reported only after a delay, which slows down password guessing.
"""

from typing import TYPE_CHECKING, Final

from barnabas.security.errors import LoginFailed
from barnabas.security.sasl import OAUTHBEARER
from barnabas.security.scram import ScramServer
from barnabas.server.authorization.principal import Principal
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.ports import Timer
    from barnabas.security.sasl import ServerExchange
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.security.listener_security import ListenerSecurity

#: The time from accepting a connection until its first login must be complete.
LOGIN_TIMEOUT_MS: Final = 10_000
#: The most connections of one listener that may be logging in. One more closes the oldest.
MAX_PENDING: Final = 1_000
#: The most requests that a peer may send before it has logged in.
MAX_LOGIN_REQUESTS: Final = 8
#: The least time between two re-authentications.
REAUTHENTICATION_PAUSE_MS: Final = 1_000


class Session:
    """The login state of one connection on a secured listener."""

    def __init__(self, security: ListenerSecurity, connection: Connection) -> None:
        self._security = security
        self._connection = connection
        self._clock = security.node.clock
        self._exchange: ServerExchange | None = None
        self._mechanism = ""
        self._timer: Timer | None = None
        self._requests = 0
        self._logged_in = self._failed = self._expires = False
        self._reauthenticated_ms = -REAUTHENTICATION_PAUSE_MS
        #: Whether frames are bare SASL messages without a request header, as after SaslHandshake
        #: v0.
        self._bare = False
        self.mechanisms = security.mechanisms

    def begin(self) -> None:
        """Restrict a connection that was just accepted, and start its login timeout."""
        security, connection = self._security, self._connection
        connection.restrict(security.login_frame_bytes)
        self._timer = security.node.ports.network.call_later(LOGIN_TIMEOUT_MS, self._timed_out)
        security.pending[self] = None
        if len(security.pending) > MAX_PENDING:
            oldest = next(iter(security.pending))
            oldest.end()
            oldest._connection.fail(f"more than {MAX_PENDING} connections are logging in")

    def end(self) -> None:
        """Cancel the login timeout or the expiry timer, and make the listener forget the login."""
        self._security.pending.pop(self, None)
        self._security.with_password.pop(self, None)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _timed_out(self) -> None:
        self._connection.fail(
            f"no login within {LOGIN_TIMEOUT_MS // 1000} s on listener {self._security.name}"
        )

    def tls_established(self, certificate: bytes | None) -> None:
        """Handle the end of the TLS handshake. Without SASL, this logs the connection in.

        The user is taken from the client's certificate, or is ANONYMOUS if it sent none.
        """
        if self.mechanisms:
            return
        try:
            user = self._security.user_of(certificate) if certificate else "ANONYMOUS"
        except LoginFailed as failure:
            self._connection.fail(str(failure))
        else:
            self._admit(user)

    def intercept(self, frame: bytes) -> bool:
        """Inspect a frame that arrives before the first login is complete.

        Returns True if the frame was consumed here, and False if it should be handled as a request.
        """
        self._requests += 1
        if self._requests > MAX_LOGIN_REQUESTS:
            self._connection.fail("too many requests before the login")
        elif self._bare and not self._failed:
            self._step_bare(bytes(frame[4:]))
        elif len(frame) < 12:
            self._connection.fail("a frame is too short for a request")
        else:
            return self._failed
        return True

    def refusal(self) -> str:
        """The reason for closing a restricted connection that sent a request other than a login."""
        if self._logged_in:
            return f"the session of {self._connection.principal.name!r} has ended without re-authentication"
        security = self._security
        return (
            f"a request came before the login; listener {security.name} needs security.protocol="
            f"{security.protocol} and sasl.mechanism={' or '.join(self.mechanisms)}"
        )

    def handshake(self, mechanism: str, version: int) -> ErrorCode:
        """Handle a SaslHandshake, which starts an exchange. Returns the response's error code."""
        if not self.mechanisms or self._exchange is not None or self._failed:
            return ErrorCode.ILLEGAL_SASL_STATE
        if self._logged_in:
            now_ms = self._clock.monotonic_ms()
            too_soon = now_ms < self._reauthenticated_ms + REAUTHENTICATION_PAUSE_MS
            if too_soon or not self._expires or not version:
                return ErrorCode.ILLEGAL_SASL_STATE
            self._reauthenticated_ms = now_ms
        if mechanism not in self.mechanisms or self._mechanism not in ("", mechanism):
            return ErrorCode.UNSUPPORTED_SASL_MECHANISM
        self._mechanism, self._bare = mechanism, not version
        self._exchange = self._security.exchange(mechanism)
        self._connection.restrict()
        return ErrorCode.NONE

    @property
    def authenticating(self) -> bool:
        """Whether a SASL exchange has been started and is not finished."""
        return self._exchange is not None

    def lacks_key(self, message: bytes) -> bool:
        """Whether `message` has an OAuth token whose signing key has not been fetched yet."""
        return self._mechanism == OAUTHBEARER and self._security.lacks_key(message)

    async def refresh_keys(self) -> bool:
        """Wait for the OAuth provider's keys. Returns False if the connection closed meanwhile."""
        await self._security.refresh_keys()
        return not self._connection.closed

    def step(self, token: bytes) -> tuple[bytes, int]:
        """Process one SASL message. Returns the reply and the session's lifetime in ms.

        The lifetime is 0 before the last message, and for a session that never expires. Raises
        `LoginFailed`, after which the caller must call `fail_later`.
        """
        exchange = self._exchange
        assert exchange is not None
        answer = exchange.step(token)
        if not exchange.done:
            return answer, 0
        if self._logged_in and exchange.user != self._connection.principal.name:
            raise LoginFailed("re-authentication must be as the same user")
        if exchange.expires_ms is not None and exchange.expires_ms <= self._clock.wall_ms():
            # The token passed only thanks to the allowed clock skew. Its session would end before
            # the first request.
            raise LoginFailed("the token is not valid: it has expired by the node's clock")
        self._exchange, self._bare = None, False
        lifetime_ms = self._security.max_reauth_ms(self._mechanism)
        if exchange.expires_ms is not None:
            left_ms = min(max(1, exchange.expires_ms - self._clock.wall_ms()), 1 << 40)
            lifetime_ms = min(lifetime_ms or left_ms, left_ms)
        by_token = isinstance(exchange, ScramServer) and exchange.token is not None
        with_password = self._mechanism != OAUTHBEARER and not by_token
        if with_password and not self._security.has_user(self._mechanism, exchange.user):
            raise LoginFailed("the user was deleted during the login")
        self._admit(exchange.user, by_token=by_token)
        if with_password:
            self._security.with_password[self] = None
        self._expires = lifetime_ms > 0
        if self._expires:
            self._timer = self._clock.call_later(lifetime_ms, self._connection.restrict)
        return answer, lifetime_ms

    def close_if_deleted(self) -> None:
        """Close the connection if the user of its login with a password no longer exists."""
        if not self._security.has_user(self._mechanism, user := self._connection.principal.name):
            self.end()
            self._connection.fail(f"the user {user!r} was deleted")

    def fail_later(self, reason: str | None, response: bytearray | None = None) -> None:
        """Fail the login, and close the connection after a delay that slows down guessing.

        `response` is sent just before the close. `reason` is logged, unless it is None.
        """
        user = self._exchange.user[:100] if self._exchange is not None else ""
        who = f" of {user!r}" if user else ""
        line = f"login{who} on listener {self._security.name} failed: {reason}"
        self._failed, self._exchange = True, None

        def close() -> None:
            if response is not None:
                self._connection.send_frame(response)
            if reason is None:
                self._connection.close()
            else:
                self._connection.fail(line)

        node = self._security.node
        node.ports.network.call_later(
            node.config.get_int("connection.failed.authentication.delay.ms"), close
        )

    def _step_bare(self, token: bytes) -> None:
        try:
            self._connection.send_frame(self.step(token)[0])
        except LoginFailed as failure:
            self.fail_later(str(failure))

    def _admit(self, user: str, *, by_token: bool = False) -> None:
        self.end()
        self._logged_in = True
        self._connection.admit(Principal("User", user, by_token))

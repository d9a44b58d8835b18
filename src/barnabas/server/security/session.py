"""The login of one connection: TLS, then SASL, and re-authentication (KIP-43, KIP-152, KIP-368).

Until it has logged in, and once its session has ended, a connection may only send the requests
of a login.
"""

from __future__ import annotations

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

#: From the accept to the end of the login.
LOGIN_TIMEOUT_MS: Final = 10_000
#: Connections of one listener that may be logging in; one more closes the oldest.
MAX_PENDING: Final = 1_000
#: Requests that a peer may send before it has logged in.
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
        #: After SaslHandshake v0, frames are bare SASL messages.
        self._bare = False
        self.mechanisms = security.mechanisms

    def begin(self) -> None:
        """The connection is accepted."""
        security, connection = self._security, self._connection
        connection.restrict(security.login_frame_bytes)
        self._timer = security.node.ports.network.call_later(LOGIN_TIMEOUT_MS, self._timed_out)
        security.pending[self] = None
        if len(security.pending) > MAX_PENDING:
            oldest = next(iter(security.pending))
            oldest.end()
            oldest._connection.fail(f"more than {MAX_PENDING} connections are logging in")

    def end(self) -> None:
        """Stop the timer of the login or of the session."""
        self._security.pending.pop(self, None)
        if self._timer is not None:
            self._timer.cancel()

    def _timed_out(self) -> None:
        self._connection.fail(
            f"no login within {LOGIN_TIMEOUT_MS // 1000} s on listener {self._security.name}"
        )

    def tls_established(self, certificate: bytes | None) -> None:
        """Without SASL, the client's certificate is its login."""
        if self.mechanisms:
            return
        try:
            user = self._security.user_of(certificate) if certificate else "ANONYMOUS"
        except LoginFailed as failure:
            self._connection.fail(str(failure))
        else:
            self._admit(user)

    def intercept(self, frame: bytes | bytearray) -> bool:
        """A frame has arrived before the login is over; true if it is dealt with."""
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
        """Why a request that is no part of a login closes the connection."""
        if self._logged_in:
            return f"the session of {self._connection.principal.name!r} has ended without re-authentication"
        security = self._security
        return (
            f"a request came before the login; listener {security.name} needs security.protocol="
            f"{security.protocol} and sasl.mechanism={' or '.join(self.mechanisms)}"
        )

    def handshake(self, mechanism: str, version: int) -> ErrorCode:
        """The client names its mechanism."""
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
        """Whether a handshake has begun an exchange that is not over."""
        return self._exchange is not None

    def lacks_key(self, message: bytes) -> bool:
        """Whether `step` would refuse a token only because its key is new."""
        return self._mechanism == OAUTHBEARER and self._security.lacks_key(message)

    async def refresh_keys(self) -> bool:
        """Wait for the provider's keys; false if the connection has ended meanwhile."""
        await self._security.refresh_keys()
        return not self._connection.closed

    def step(self, token: bytes) -> tuple[bytes, int]:
        """The answer to a SASL message, and at the end the session's lifetime (ms; 0: no end).

        Raises `LoginFailed`; `fail_later` must follow.
        """
        exchange = self._exchange
        assert exchange is not None
        answer = exchange.step(token)
        if not exchange.done:
            return answer, 0
        if self._logged_in and exchange.user != self._connection.principal.name:
            raise LoginFailed("re-authentication must be as the same user")
        if exchange.expires_ms is not None and exchange.expires_ms <= self._clock.wall_ms():
            # Within the allowed clock skew, but the session would end before its first request.
            raise LoginFailed("the token is not valid: it has expired by the node's clock")
        self._exchange, self._bare = None, False
        lifetime_ms = self._security.max_reauth_ms(self._mechanism)
        if exchange.expires_ms is not None:
            left_ms = min(max(1, exchange.expires_ms - self._clock.wall_ms()), 1 << 40)
            lifetime_ms = min(lifetime_ms or left_ms, left_ms)
        by_token = isinstance(exchange, ScramServer) and exchange.token is not None
        self._admit(exchange.user, by_token=by_token)
        self._expires = lifetime_ms > 0
        if self._expires:
            self._timer = self._clock.call_later(lifetime_ms, self._connection.restrict)
        return answer, lifetime_ms

    def fail_later(self, reason: str | None, response: bytearray | None = None) -> None:
        """After a delay that slows down guessing: send `response`, log the `reason` if any, and close."""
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

"""A connection's SASL login: the handshake, then the mechanism's messages (KIP-152, KIP-368)."""

from collections.abc import Awaitable, Callable
from functools import lru_cache, partial
from typing import Any, Final

from barnabas.ports import Ports
from barnabas.security.errors import LoginFailed
from barnabas.security.sasl import GSSAPI, OAUTHBEARER, PLAIN
from barnabas.security.scram import MECHANISMS, Mechanism, ScramClient
from barnabas.security.settings import SaslSettings
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.sasl_authenticate_request import SaslAuthenticateRequest
from barnabas.wire.messages.sasl_authenticate_response import SaslAuthenticateResponse
from barnabas.wire.messages.sasl_handshake_request import SaslHandshakeRequest
from barnabas.wire.messages.sasl_handshake_response import SaslHandshakeResponse

Ask = Callable[[Message, type[Message]], Awaitable[Any]]
MAX_KERBEROS_STEPS: Final = 10
_salted: Final = lru_cache(16)(Mechanism.salted)


class Login:
    """One login, or re-authentication, to the broker at `host`."""

    def __init__(self, ports: Ports, settings: SaslSettings, host: str, ask: Ask) -> None:
        self._ports = ports
        self._settings = settings
        self._host = host
        self._ask = ask
        self._lifetime_ms = 0

    async def run(self) -> int:
        """Log in, and return the session's lifetime in ms, or 0 if it does not expire.

        Raises `LoginFailed`, and any error from sending the requests.
        """
        settings = self._settings
        mechanism = settings.mechanism
        answer = await self._ask(SaslHandshakeRequest(mechanism), SaslHandshakeResponse)
        if answer.error_code == ErrorCode.UNSUPPORTED_SASL_MECHANISM:
            offered = ", ".join(map(repr, answer.mechanisms[:10]))
            raise LoginFailed(
                f"the listener does not offer {mechanism}; set sasl.mechanism to one of {offered}"
            )
        if answer.error_code:
            raise LoginFailed(
                "the listener does not use SASL; set security.protocol to PLAINTEXT or SSL"
            )
        if mechanism == PLAIN:
            await self._exchange(f"\0{settings.username}\0{settings.password}".encode())
        elif mechanism == OAUTHBEARER:
            await self._oauth()
        elif mechanism == GSSAPI:
            await self._kerberos()
        else:
            await self._scram(MECHANISMS[mechanism])
        return self._lifetime_ms

    async def _exchange(self, token: bytes) -> bytes:
        answer = await self._ask(SaslAuthenticateRequest(token), SaslAuthenticateResponse)
        if answer.error_code:
            said = (answer.error_message or f"error {answer.error_code}")[:300]
            raise LoginFailed(said if said.isprintable() else repr(said))
        self._lifetime_ms = answer.session_lifetime_ms
        return bytes(answer.auth_bytes)

    async def _scram(self, mechanism: Mechanism) -> None:
        settings, nonce = self._settings, self._ports.random.bytes(18).hex()
        scram = ScramClient(
            mechanism, settings.username or "", nonce, token=settings.delegation_token
        )
        salt, iterations = scram.challenge(await self._exchange(scram.first))
        salted = await self._ports.executor.run(
            partial(_salted, mechanism, settings.password or "", salt, iterations)
        )
        scram.verify(await self._exchange(scram.final(salted)))

    async def _oauth(self) -> None:
        from barnabas.host.credentials.oauth import access_token, forget_token

        settings = self._settings
        token = await self._ports.executor.run(
            partial(access_token, settings, self._ports.clock.wall_ms())
        )
        pairs = (("auth", f"Bearer {token.value}"), *settings.extensions, *token.extensions)
        message = "n,,\x01" + "".join(f"{key}={value}\x01" for key, value in pairs) + "\x01"
        try:
            if await self._exchange(message.encode()):
                await self._exchange(b"\x01")  # acknowledge the refusal, to get the broker's error
                raise LoginFailed("the broker refused the token")
        except LoginFailed:
            forget_token(settings)
            raise

    async def _kerberos(self) -> None:
        from barnabas.host.credentials.kerberos import KerberosClient

        kerberos, challenge = KerberosClient(self._settings, self._host), b""
        for _ in range(MAX_KERBEROS_STEPS):
            token = await self._ports.executor.run(partial(kerberos.step, challenge))
            challenge = await self._exchange(token)
            if kerberos.done:
                return
        raise LoginFailed("the Kerberos exchange does not end")

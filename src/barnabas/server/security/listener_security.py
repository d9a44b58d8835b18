"""The credentials that a secured listener needs for logins: TLS context, passwords and token keys.

*Token keys* are the public keys (JWKS) with which an OAuth provider's tokens are verified. All of
these are reloaded while the node runs.
"""

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.security.errors import SecurityConfigError
from barnabas.security.principal_mapping import PrincipalMapper, subject_of
from barnabas.security.sasl import (
    OAUTHBEARER,
    PLAIN,
    OAuthBearerServer,
    PlainServer,
    ServerExchange,
    parse_bearer,
)
from barnabas.security.scram import MECHANISMS, ScramCredential, ScramServer
from barnabas.security.settings import DAY_MS, WARN_DAYS, provider_tls, tls_settings
from barnabas.server.config import listener_security as settings_of
from barnabas.server.config.values import ConfigError
from barnabas.server.security.session import Session
from barnabas.server.security.token_logins import TokenLogins
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from ssl import SSLContext

    from barnabas.host.credentials.oauth import JwtValidator
    from barnabas.host.credentials.tls_renewal import Stores
    from barnabas.ports import StreamProtocol
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.internode import Connector
    from barnabas.server.metadata.image import MetadataImage

log = get_logger("barnabas.server")

#: The largest frame that is accepted before login, unless sasl.server.max.receive.size is set. It
#: is enough for a large token.
LOGIN_FRAME_BYTES: Final = 64 * 1024
#: How often the key stores and settings are checked for changes.
RELOAD_MS: Final = 2_000
#: The least time between two fetches of the token keys. A failed fetch is retried after
#: `JWKS_RETRY_MS`.
JWKS_PAUSE_MS: Final = 1_000
JWKS_RETRY_MS: Final = 10_000


class ListenerSecurity:
    """The login settings and credentials of one listener. Call `load` before it accepts."""

    def __init__(self, node: NodeContext, connector: Connector, name: str) -> None:
        config = self._config = node.config
        self.node = node
        self._connector = connector
        self.name = name
        self.protocol = config.protocols[name]
        self.mechanisms: list[str] = []
        settings = settings_of.listener_settings(config, name)
        self.login_frame_bytes = int(
            settings.get("sasl.server.max.receive.size", LOGIN_FRAME_BYTES)
        )
        #: Connections that have not logged in yet, oldest first.
        self.pending: dict[Session, None] = {}
        #: Connections that have logged in with a PLAIN or SCRAM user's password.
        self.with_password: dict[Session, None] = {}
        #: The earliest expiry in the current certificate chain, in ms since the epoch. None without
        #: TLS.
        self.expires_ms: int | None = None
        #: Why the stores on disk are refused. Empty if they are in use.
        self.reload_error = ""
        self._mapper = PrincipalMapper("")
        self._passwords: dict[str, str] = {}
        self._secret = node.ports.random.bytes(32)
        self._tokens = TokenLogins(node)
        self._tls: Stores | None = None
        self._validator: JwtValidator | None = None
        self._validator_settings: dict[str, str] = {}
        self._jwks_interval_ms = self._jwks_fetched_ms = 0
        self._jwks_error = ""
        self._next_keys: asyncio.Event | None = None
        self._closed = False

    async def load(self) -> None:
        """Read the key stores, fetch the token keys, and start refreshing both in the background.

        Raises `ConfigError`.
        """
        node = self.node
        try:
            await self._read_tls()
        except SecurityConfigError as error:
            raise ConfigError(f"Listener {self.name}: {error}") from None
        await self._read_logins()
        node.metadata.subscribe(self._published)
        node.spawn(self._keep_fresh())

    def _published(self, old: MetadataImage, new: MetadataImage, _delta: object) -> None:
        before, now = old.scram.credentials, new.scram.credentials
        if before is not now and not before.keys() <= now.keys():
            self._close_deleted()

    def _close_deleted(self) -> None:
        for session in list(self.with_password):
            session.close_if_deleted()

    def has_user(self, mechanism: str, user: str) -> bool:
        """Whether a user exists. A SCRAM user does while it has a credential of any mechanism."""
        if mechanism == PLAIN:
            return user in self._passwords
        return any(self._credential(each.number, user) for each in MECHANISMS.values())

    async def _read_tls(self) -> None:
        """Switch to the key and trust stores on disk, if they have changed.

        Raises `SecurityConfigError`.
        """
        run, config = self.node.executor.run, self.node.config
        context = await run(partial(tls_context, config, self.name))
        old = self._tls
        if context is None or (old is not None and context is old.server):
            return
        ends = await run(partial(certificate_ends, config, self.name))
        new = self._tls = await run(partial(checked_stores, config, self.name, old))
        self.expires_ms = new.expires_ms
        if new.client is not None:
            self._connector.accepted[new.settings] = new.client
        if old is not None:
            log.info("listener %s: certificates reloaded", self.name)
        for subject, end_ms in ends:
            days = (end_ms - self.node.clock.wall_ms()) // DAY_MS
            if days < WARN_DAYS:
                when = "has expired" if days < 0 else f"expires in {days} days"
                log.warning("listener %s: the certificate %s %s", self.name, subject, when)

    def warn_of_no_users(self) -> None:
        """Warn if the listener allows only SCRAM and no SCRAM user exists.

        Call this when the listener begins to serve.
        """
        only_scram = self.mechanisms and MECHANISMS.keys() >= set(self.mechanisms)
        is_controller = self.name in self.node.config.controller_listener_names
        if only_scram and not is_controller and not self.node.image.scram.credentials:
            log.warning(
                "listener %s has only SCRAM, and there is no SCRAM user; add one with `barnabas users "
                "set` on another listener, or with --add-scram when you format a new directory",
                self.name,
            )

    async def _read_logins(self) -> None:
        """Use the current settings for new logins."""
        config = self._config = self.node.config
        if self.protocol == "SSL":
            settings = settings_of.listener_settings(config, self.name)
            self._mapper = PrincipalMapper(settings.get("ssl.principal.mapping.rules", ""))
        mechanisms = settings_of.mechanisms(config, self.name)
        if OAUTHBEARER in mechanisms:
            settings = settings_of.listener_settings(config, self.name, OAUTHBEARER)
            oauth = {
                name: value
                for name, value in settings.items()
                if name.startswith(("sasl.oauthbearer.", "sasl.jaas.config"))
            }
            if oauth != self._validator_settings:
                validator = self._make_validator(oauth)
                await self._fetch_keys(validator)
                self._validator, self._validator_settings = validator, oauth
        self._passwords = settings_of.plain_users(config, self.name) if PLAIN in mechanisms else {}
        # Never replace the mechanisms with an empty list, which would let connections in without a
        # SASL login.
        self.mechanisms = mechanisms or self.mechanisms
        self._close_deleted()

    def close(self) -> None:
        """Stop the background refresh, because the listener is closed."""
        self._closed = True

    def accept(self, connection: Connection) -> StreamProtocol:
        """Give a new connection its login `Session`, and wrap it in TLS if the listener uses TLS."""
        session = connection.session = Session(self, connection)
        if self._tls is None:
            return connection
        from barnabas.host.net.tls import TlsStream

        return TlsStream(connection, self._tls.server, None, session.tls_established)

    def user_of(self, certificate: bytes) -> str:
        """The user name that a client's certificate maps to. Raises `LoginFailed`."""
        return self._mapper.name(subject_of(certificate))

    def exchange(self, mechanism: str) -> ServerExchange:
        """Start the server's side of a SASL exchange. `mechanism` must be one of `mechanisms`."""
        if mechanism == PLAIN:
            return PlainServer(self._passwords)
        if mechanism == OAUTHBEARER:
            assert self._validator is not None
            return OAuthBearerServer(self._validator.validate)
        nonce = self.node.ports.random.bytes(18).hex()
        return ScramServer(
            MECHANISMS[mechanism], self._credential, nonce, self._secret, self._tokens.find
        )

    def lacks_key(self, message: bytes) -> bool:
        """Whether the token in an OAUTHBEARER message is signed with a key that is not known yet."""
        found = parse_bearer(message)
        return bool(found and self._validator and self._validator.lacks_key(found[1]))

    async def refresh_keys(self) -> None:
        """Trigger a fetch of the token keys and wait for it. Concurrent callers share one fetch."""
        if self._next_keys is None:
            self._next_keys = asyncio.Event()
            self.node.spawn(self._fetch_keys_soon(self._next_keys))
        await self._next_keys.wait()

    async def _fetch_keys_soon(self, done: asyncio.Event) -> None:
        clock = self.node.clock
        assert self._validator is not None
        try:
            await clock.sleep(max(0, self._jwks_fetched_ms + JWKS_PAUSE_MS - clock.monotonic_ms()))
            await self._fetch_keys(self._validator)
        finally:
            self._next_keys = None
            done.set()

    def max_reauth_ms(self, mechanism: str) -> int:
        """The longest that a login with `mechanism` stays valid, or 0 for no limit."""
        settings = settings_of.listener_settings(self.node.config, self.name, mechanism)
        return max(0, int(settings.get("connections.max.reauth.ms", 0)))

    def _credential(self, mechanism: int, user: str) -> ScramCredential | None:
        return self.node.image.scram.credentials.get((mechanism, user))

    def _make_validator(self, settings: dict[str, str]) -> JwtValidator:
        from barnabas.host.credentials.oauth import JwtValidator

        self._jwks_interval_ms = int(
            settings.get("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)
        )
        audience = [
            each.strip()
            for each in settings.get("sasl.oauthbearer.expected.audience", "").split(",")
        ]
        return JwtValidator(
            settings[settings_of.JWKS_URL],
            tls=provider_tls(settings),
            issuer=settings.get("sasl.oauthbearer.expected.issuer") or None,
            audience=list(filter(None, audience)),
            subject_claim=settings.get("sasl.oauthbearer.sub.claim.name", "sub"),
            skew_s=int(settings.get("sasl.oauthbearer.clock.skew.seconds", 30)),
        )

    async def _fetch_keys(self, validator: JwtValidator) -> None:
        """Fetch the token keys, and log a failure instead of raising it.

        An unreachable provider must not stop the node or its other mechanisms.
        """
        self._jwks_fetched_ms = self.node.clock.monotonic_ms()
        try:
            await self.node.executor.run(validator.refresh)
        except (OSError, ValueError) as error:
            validator.stale = True
            if self._jwks_error != str(error):
                log.error(
                    "listener %s: no keys from %s: %s", self.name, settings_of.JWKS_URL, error
                )
            self._jwks_error = str(error)
        else:
            self._jwks_error = ""

    async def _keep_fresh(self) -> None:
        node = self.node
        while not self._closed:
            await node.clock.sleep(RELOAD_MS)
            if node.config is not self._config and not any(settings_of.problems(node.config)):
                await self._read_logins()
            try:
                await self._read_tls()
            except SecurityConfigError as error:
                if self.reload_error != str(error):
                    log.error("listener %s keeps its certificate. %s", self.name, error)
                self.reload_error = str(error)
            else:
                self.reload_error = ""
            if (validator := self._validator) is not None:
                due_ms = (
                    min(JWKS_RETRY_MS, self._jwks_interval_ms)
                    if validator.stale
                    else self._jwks_interval_ms
                )
                if node.clock.monotonic_ms() >= self._jwks_fetched_ms + due_ms:
                    await self.refresh_keys()


def certificate_ends(config: BrokerConfig, listener: str) -> list[tuple[str, int]]:
    """The subject and expiry of each certificate in a TLS listener's chain. May block.

    The expiry is in ms since the epoch.
    """
    from barnabas.host.credentials.certificates import expiries
    from barnabas.host.credentials.keystores import identity_pem

    chain = identity_pem(tls_settings(settings_of.listener_settings(config, listener)))
    try:
        return expiries(chain or "")
    except ValueError:
        # OpenSSL accepts some certificates that this parser rejects.
        return []


def checked_stores(config: BrokerConfig, listener: str, old: Stores | None) -> Stores:
    """Read a TLS listener's key and trust stores, and check that they may replace `old`.

    May block. Raises `SecurityConfigError`.
    """
    from barnabas.host.credentials.tls_renewal import check_renewal, read_stores

    given = settings_of.listener_settings(config, listener)
    between_nodes = listener in (
        config.inter_broker_listener_name,
        *config.controller_listener_names,
    )
    client_auth = settings_of.client_auth(config, listener)
    new = read_stores(tls_settings(given), client_auth, between_nodes=between_nodes)
    if old is not None:
        subject, names = (
            given.get(name, "").strip().lower() == "true"
            for name in ("ssl.allow.dn.changes", "ssl.allow.san.changes")
        )
        check_renewal(old, new, any_subject=subject, any_names=names)
    return new


def tls_context(config: BrokerConfig, listener: str) -> SSLContext | None:
    """A listener's `SSLContext`, or None without TLS. May block. Raises `SecurityConfigError`."""
    if not config.protocols.get(listener, "").endswith("SSL"):
        return None
    from barnabas.host.credentials.keystores import server_context

    settings = tls_settings(settings_of.listener_settings(config, listener))
    return server_context(settings, settings_of.client_auth(config, listener))

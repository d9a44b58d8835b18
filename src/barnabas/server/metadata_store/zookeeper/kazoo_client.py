"""Implements `ZooKeeperClient` with kazoo, and passes results from its threads to the event loop."""

import asyncio
import logging
import socket
import ssl
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import puresasl  # noqa: F401  # kazoo would notice its absence only in the middle of a login
from kazoo import exceptions, security
from kazoo.client import KazooClient
from kazoo.handlers.threading import SequentialThreadingHandler
from kazoo.protocol.states import KazooState, KeeperState

from barnabas.host.credentials.keystores import client_context
from barnabas.security.errors import SecurityConfigError
from barnabas.server.config.zookeeper import PASSWORD, USERNAME, ZooKeeperSettings
from barnabas.server.metadata_store.zookeeper.port import (
    Create,
    Delete,
    Disconnected,
    Operation,
    Reason,
    Rejected,
    SetData,
    Znode,
    ZnodeAcl,
    ZooKeeperError,
)
from barnabas.telemetry import get_logger

log = get_logger("barnabas.zookeeper")

TICK_S: Final = 0.25
REOPEN_S: Final = 1.0
CLOSE_TIMEOUT_S: Final = 2.0
CONNECT_TIMEOUT_S: Final = 3.0
#: Limits the pause between connection attempts. By default kazoo doubles it without limit, until it
#: is longer than the session.
RETRY: Final = {"max_tries": -1, "delay": 0.05, "max_delay": 0.5}

_ACLS: Final = {
    ZnodeAcl.OPEN: security.OPEN_ACL_UNSAFE,
    ZnodeAcl.READABLE: [*security.CREATOR_ALL_ACL, *security.READ_ACL_UNSAFE],
    ZnodeAcl.PRIVATE: security.CREATOR_ALL_ACL,
}
_REASONS: Final = {
    exceptions.NoNodeError: Reason.NO_NODE,
    exceptions.NodeExistsError: Reason.EXISTS,
    exceptions.BadVersionError: Reason.BAD_VERSION,
    exceptions.NotEmptyError: Reason.NOT_EMPTY,
}
_UNKNOWN_OUTCOME: Final = (
    exceptions.ConnectionLoss,
    exceptions.SessionExpiredError,
    exceptions.SessionMovedError,
    exceptions.OperationTimeoutError,
    exceptions.AuthFailedError,
)


class KazooAdapter:
    """A `ZooKeeperClient` that wraps a kazoo client.

    kazoo's thread keeps a session alive even if the event loop hangs. So a watchdog thread ends the
    session once the event loop has not responded for a session timeout. It opens a new session when
    the event loop runs again.
    """

    def __init__(self, settings: ZooKeeperSettings) -> None:
        self.on_change: Callable[[str | None], None] = lambda _: None
        self.session = 0
        self._settings = settings
        self._loop = asyncio.get_running_loop()
        self._pending: set[asyncio.Future[Any]] = set()
        self._warnings = _LastWarning()
        self._login_failed = False
        self._loop_answered = threading.Event()
        self._closing = threading.Event()
        self._closed = asyncio.Event()
        self._client = _make_client(settings, self._warnings)
        self._client.add_listener(self._state_changed)
        threading.Thread(target=self._supervise, name="barnabas-zookeeper", daemon=True).start()

    @property
    def problem(self) -> str:
        """Why the last attempt to connect or log in failed; may be empty."""
        if self._login_failed:
            return f"the login as {self._settings.username} was refused; check {PASSWORD}"
        return self._warnings.text

    async def get(self, path: str, *, watch: bool = False) -> Znode | None:
        """Read a znode; None if it is missing. A watch on a missing znode fires when it is created."""
        client, watcher = self._client, self._fired if watch else None
        while (found := await self._ask(client.get_async, path, watcher)) is None:
            if not watch or await self._ask(client.exists_async, path, watcher) is None:
                return None
        data, stat = found
        return Znode(data or b"", stat.version, stat.ephemeralOwner)

    async def children(self, path: str, *, watch: bool = False) -> list[str] | None:
        """The sorted names of a znode's children; None if the znode is missing."""
        watcher = self._fired if watch else None
        names = await self._ask(self._client.get_children_async, path, watcher)
        return None if names is None else sorted(names)

    async def multi(self, operations: Sequence[Operation]) -> None:
        """Apply all the operations or none. Raises `Rejected`."""
        multi = self._client.transaction()
        for each in operations:
            if isinstance(each, Create):
                multi.create(each.path, each.data, _ACLS[each.access], each.ephemeral)
            elif isinstance(each, SetData):
                multi.set_data(each.path, each.data, each.version)
            elif isinstance(each, Delete):
                multi.delete(each.path, each.version)
            else:
                multi.check(each.path, each.version)
        # kazoo does not raise for a failed multi. It returns exceptions among the results.
        results = await self._ask(lambda _: multi.commit_async(), operations[0].path)
        for index, result in enumerate(results):
            if type(result) in _REASONS:
                raise Rejected(index, _REASONS[type(result)])
            if isinstance(result, Exception) and type(result) is not exceptions.RolledBackError:
                raise _translated(result, operations[index].path)

    async def sync(self) -> None:
        """Wait until the connected server has caught up with the ensemble's leader."""
        await self._ask(self._client.sync_async, "/")

    async def close(self) -> None:
        """End the session, waiting at most `CLOSE_TIMEOUT_S` if ZooKeeper does not respond."""
        self._closing.set()
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._closed.wait()

    async def _ask(self, request: Callable[..., Any], path: str, *arguments: object) -> Any:
        """Send a kazoo request. Returns its result, or None for a missing znode."""
        if not self.session or self._closing.is_set():
            raise Disconnected
        answer: asyncio.Future[Any] = self._loop.create_future()
        self._pending.add(answer)
        try:
            request(path, *arguments).rawlink(lambda done: self._post(_settle, answer, done))
            result = await answer
        finally:
            self._pending.discard(answer)
        if isinstance(result, exceptions.NoNodeError):
            return None
        if isinstance(result, Exception):
            raise _translated(result, path)
        return result

    def _session_changed(self, session: int) -> None:
        self.session = session
        for answer in self._pending:
            if not answer.done():
                answer.set_result(exceptions.ConnectionLoss())
        self.on_change(None)

    # These methods run on kazoo's threads or on the watchdog thread

    def _post(self, callback: Callable[..., None], *arguments: object) -> None:
        with suppress(RuntimeError):  # the event loop is closed
            self._loop.call_soon_threadsafe(callback, *arguments)

    def _fired(self, event: Any) -> None:
        if event.path is not None:
            self._post(lambda: self.on_change(event.path))

    def _state_changed(self, state: str) -> None:
        if self._client.client_state == KeeperState.AUTH_FAILED:
            self._login_failed = True
        identity = self._client.client_id if state == KazooState.CONNECTED else None
        self._post(self._session_changed, identity[0] if identity else 0)

    def _supervise(self) -> None:
        client, silent_s, closed_s = self._client, 0.0, 0.0
        client.start_async()
        while not self._loop.is_closed():
            self._loop_answered.clear()
            self._post(self._loop_answered.set)
            if self._closing.wait(TICK_S):
                break
            # Count ticks and not clock time, so that a pause of the whole process is not mistaken
            # for a hung event loop.
            silent_s = 0.0 if self._loop_answered.is_set() else silent_s + TICK_S
            closed_s = closed_s + TICK_S if client.client_state == KeeperState.CLOSED else 0.0
            with suppress(exceptions.KazooException, OSError):
                if silent_s * 1000 >= self._settings.session_timeout_ms:
                    if client.connected:
                        log.error("the event loop hangs: ending the ZooKeeper session")
                        client.stop()
                elif closed_s >= REOPEN_S:  # kazoo's thread has given up, or was stopped above
                    closed_s = 0.0
                    client.start_async()
        with suppress(exceptions.KazooException, OSError):
            client.stop()
            client.close()
        self._post(self._closed.set)


class _Handler(SequentialThreadingHandler):  # type: ignore[misc]
    """A kazoo handler that connects with our TLS context, which reads Java key stores and PEM."""

    def __init__(self, settings: ZooKeeperSettings) -> None:
        super().__init__()
        self._tls = settings.tls

    def create_connection(self, address: tuple[str, int], hostname: str, **_: Any) -> socket.socket:
        try:
            context = None if self._tls is None else client_context(self._tls)
        except SecurityConfigError as error:
            raise OSError(str(error)) from error
        plain = socket.create_connection(address, CONNECT_TIMEOUT_S)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return plain if context is None else context.wrap_socket(plain, server_hostname=hostname)

    def select(self, readers: list[Any], *others: Any) -> Any:
        """Like `select`, but a TLS socket with already decrypted bytes counts as readable too."""
        ready = [each for each in readers if isinstance(each, ssl.SSLSocket) and each.pending()]
        return (ready, [], []) if ready else super().select(readers, *others)


class _LastWarning(logging.Handler):
    """Keeps kazoo's latest warning, and logs it at debug level.

    kazoo warns at every attempt to connect, and only the last reason is useful.
    """

    text = ""

    def emit(self, record: logging.LogRecord) -> None:
        self.text = record.getMessage()
        log.debug("kazoo: %s", self.text, exc_info=record.exc_info)


def _make_client(settings: ZooKeeperSettings, warnings: logging.Handler) -> Any:
    if settings.tls is not None:
        try:
            client_context(settings.tls)
        except SecurityConfigError as error:
            raise ZooKeeperError(f"TLS to ZooKeeper: {error}") from error
    logger = logging.Logger("kazoo", logging.WARNING)  # not registered: each client has its own
    logger.addHandler(warnings)
    login: dict[str, object] = {}
    if settings.username is not None and settings.login == "digest":
        login["auth_data"] = [("digest", f"{settings.username}:{settings.password}")]
    elif settings.username is not None:
        login["sasl_options"] = {
            "mechanism": "DIGEST-MD5",
            "username": settings.username,
            "password": settings.password,
        }
    return KazooClient(
        settings.servers,
        timeout=settings.session_timeout_ms / 1000,
        handler=_Handler(settings),
        connection_retry=RETRY,
        logger=logger,
        **login,
    )


def _settle(answer: asyncio.Future[Any], done: Any) -> None:
    if not answer.done():
        answer.set_result(done.value if done.successful() else done.exception)


def _translated(error: Exception, path: str) -> Exception:
    if isinstance(error, _UNKNOWN_OUTCOME):
        return Disconnected()
    if isinstance(error, exceptions.NoAuthError | exceptions.InvalidACLError):
        return ZooKeeperError(
            f"ZooKeeper denies access to {path}. Log in as the cluster's brokers do, with "
            f"{USERNAME} and {PASSWORD} or with their certificate."
        )
    return ZooKeeperError(f"ZooKeeper refused a request for {path}: {type(error).__name__}.")

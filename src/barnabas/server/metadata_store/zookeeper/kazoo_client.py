"""`ZooKeeperClient` over kazoo, whose threads report to the event loop."""

from __future__ import annotations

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

log = logging.getLogger("barnabas.zookeeper")

TICK_S: Final = 0.25
REOPEN_S: Final = 1.0
CLOSE_TIMEOUT_S: Final = 2.0
CONNECT_TIMEOUT_S: Final = 3.0
#: kazoo's pauses double without limit by default, and then outlast the session.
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
    """See `ZooKeeperClient`.

    kazoo's thread keeps a session alive even if the event loop hangs. So a watchdog thread ends the
    session once the loop has not answered for a session timeout, and opens a new one when it does.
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
        """See `ZooKeeperClient`."""
        if self._login_failed:
            return f"the login as {self._settings.username} was refused; check {PASSWORD}"
        return self._warnings.text

    async def get(self, path: str, *, watch: bool = False) -> Znode | None:
        """See `ZooKeeperClient`."""
        client, watcher = self._client, self._fired if watch else None
        while (found := await self._ask(client.get_async, path, watcher)) is None:
            if not watch or await self._ask(client.exists_async, path, watcher) is None:
                return None
        data, stat = found
        return Znode(data or b"", stat.version, stat.ephemeralOwner)

    async def children(self, path: str, *, watch: bool = False) -> list[str] | None:
        """See `ZooKeeperClient`."""
        watcher = self._fired if watch else None
        names = await self._ask(self._client.get_children_async, path, watcher)
        return None if names is None else sorted(names)

    async def multi(self, operations: Sequence[Operation]) -> None:
        """See `ZooKeeperClient`."""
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
        # A failed multi raises nothing: its results are exceptions.
        results = await self._ask(lambda _: multi.commit_async(), operations[0].path)
        for index, result in enumerate(results):
            if type(result) in _REASONS:
                raise Rejected(index, _REASONS[type(result)])
            if isinstance(result, Exception) and type(result) is not exceptions.RolledBackError:
                raise _translated(result, operations[index].path)

    async def sync(self) -> None:
        """See `ZooKeeperClient`."""
        await self._ask(self._client.sync_async, "/")

    async def close(self) -> None:
        """See `ZooKeeperClient`. Does not wait long for an ensemble that is away."""
        self._closing.set()
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._closed.wait()

    async def _ask(self, request: Callable[..., Any], path: str, *arguments: object) -> Any:
        """The result of a request; None for a missing znode."""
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

    # On other threads

    def _post(self, callback: Callable[..., None], *arguments: object) -> None:
        with suppress(RuntimeError):  # the loop is closed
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
            # Ticks are counted, not time: a process that was stopped as a whole starts at zero.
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
    """Connects with our TLS context, which reads Java's key stores as well as PEM."""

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
        """Bytes that TLS has decrypted already are readable, too."""
        ready = [each for each in readers if isinstance(each, ssl.SSLSocket) and each.pending()]
        return (ready, [], []) if ready else super().select(readers, *others)


class _LastWarning(logging.Handler):
    """kazoo warns at every attempt to connect; only the last reason is of use."""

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
    logger = logging.Logger("kazoo", logging.WARNING)  # one for each client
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

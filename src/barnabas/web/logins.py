"""Lets the cluster's SASL users log in to the registry, the console and the gateway, with HTTP Basic.

A password is checked by an *attempt* to log in to the cluster with it. A wrong one takes far longer than
a right one, and a program with an old password may send it in every request. So that it delays nobody else:

- Requests with the same login share one attempt at a time. After repeated refusals, attempts pause.
- Logins that the cluster has last accepted, those that it has refused, and new ones wait in separate
  queues. One user's new and refused logins take only a few places, and beyond `_MAX_WAITING` of
  them, further ones get 503.
- An attempt that has not begun is dropped with its last caller. One that has begun runs to its end, so
  that even an impatient client gets in later.

A password may become right at any moment, so a request is refused only by an attempt that began after it
arrived. The exception is a flood: if `_MAX_WAITING` requests already wait for a login that has just been
refused for the third time in a row, further ones are refused at once.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final, Generic, NamedTuple, TypeVar
from weakref import WeakValueDictionary

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.errors import AuthenticationFailed, CannotConnect, ClientError
from barnabas.client.known_nodes import known_nodes
from barnabas.host.clock import HostClock, monotonic_ms
from barnabas.security.basic_auth import basic_login
from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import quote
from barnabas.security.registry_settings import LOGIN_NAMES
from barnabas.security.settings import client_security
from barnabas.shielding import shield
from barnabas.web.connections import while_connected
from barnabas.web.errors import AccessError, CannotStart
from barnabas.wire.addresses import DEFAULT, parse_addresses
from barnabas.wire.errors import KafkaError

T = TypeVar("T")
REMEMBERED_MS: Final = 30_000
_MAX_REMEMBERED: Final = 10_000
_MAX_CONCURRENT: Final = 8
"""The running attempts of each queue."""
_MAX_FOR_USER: Final = 2
_MAX_WAITING: Final = 16
_JUST_REFUSED_MS: Final = 3_000
_PAUSE_STEP_MS: Final = 100
_MAX_PAUSE_MS: Final = 1_000
_ATTEMPT_S: Final = 40
_SETUP_TIMEOUT: Final = "socket.connection.setup.timeout.ms"
_MIN_SETUP_MS: Final = 1_500
_MODULES: Final = {
    "SCRAM-SHA-512": "org.apache.kafka.common.security.scram.ScramLoginModule",
    "SCRAM-SHA-256": "org.apache.kafka.common.security.scram.ScramLoginModule",
    "PLAIN": "org.apache.kafka.common.security.plain.PlainLoginModule",
}


@dataclass(frozen=True, slots=True)
class Login:
    """A user's SASL credentials."""

    user: str
    password: str = field(repr=False)
    mechanism: str = "SCRAM-SHA-512"

    def applied_to(self, settings: Mapping[str, object]) -> dict[str, object]:
        """Return a client's settings with this login instead of their own."""
        options = f"username={quote(self.user)} password={quote(self.password)}"
        return {k: v for k, v in settings.items() if not k.startswith("sasl.")} | {
            "sasl.mechanism": self.mechanism,
            "sasl.jaas.config": f"{_MODULES[self.mechanism]} required {options};",
        }

    def applied_to_consumer(self, settings: Mapping[str, object]) -> dict[str, object]:
        """As `applied_to`. The schema registry gets this login too, unless it has one of its own."""
        own = self.applied_to(settings)
        if not LOGIN_NAMES & own.keys():
            own["basic.auth.credentials.source"] = "SASL_INHERIT"
        return own


class _Refused(NamedTuple):
    """How often in a row the cluster has refused a login, and when it last did."""

    times: int = 0
    at_ms: int = 0

    def is_recent(self) -> bool:
        return bool(self.times) and monotonic_ms() - self.at_ms < _JUST_REFUSED_MS

    def is_persistent(self) -> bool:
        return self.times >= 3 and self.is_recent()


class _Share:
    """One user's attempts with logins that are not known to be right."""

    def __init__(self) -> None:
        self.turns, self.attempts = asyncio.Semaphore(_MAX_FOR_USER), 0


class _Attempt(Generic[T]):
    """An attempt that is queued or running, and how many requests wait for it."""

    task: asyncio.Task[T | None]
    waiting = 0
    has_begun = False


class PasswordCheck(Generic[T]):
    """Checks a user's password by logging in to the cluster as that user.

    The result of a successful login is cached for `REMEMBERED_MS`.
    """

    def __init__(
        self,
        admin: Mapping[str, object],
        accept: Callable[[Admin, Login], Awaitable[T]],
    ) -> None:
        """`admin` has the settings of an admin client. Raises `CannotStart` if they don't use SASL.

        `accept` is called with the user's client after each login, and returns the check's result.
        """
        try:
            own = client_security(admin).sasl
        except SecurityConfigError as error:
            raise CannotStart(str(error)) from None
        if own is None:
            raise CannotStart(
                "--cluster-logins needs a cluster that checks passwords: set security.protocol to "
                "SASL_SSL in --command-config."
            )
        self._settings, self._accept = admin, accept
        self._nodes = known_nodes(parse_addresses(admin.get("bootstrap.servers", DEFAULT)))
        self._mechanisms = {own.username: own.mechanism}
        """The SASL mechanism that last worked for each user. Failed logins add no entries."""
        self._usual_ms: int | None = None
        """How long the last login took that had the full timeout."""
        self._known: dict[bytes, tuple[T, int]] = {}
        self._refused: dict[bytes, _Refused] = {}
        self._attempts: dict[bytes, _Attempt[T]] = {}
        self._queues = {n: asyncio.Semaphore(_MAX_CONCURRENT) for n in ("known", "refused", "new")}
        self._by_user: WeakValueDictionary[str, _Share] = WeakValueDictionary()

    def remembered(self, authorization: str) -> T | None:
        """Return the cached result for an Authorization header, without asking the cluster."""
        result, until_ms = self._known.get(_digest(authorization), (None, 0))
        return result if monotonic_ms() < until_ms else None

    async def check(self, authorization: str, limit_ms: int = 30_000) -> T | None:
        """Return the result of `accept`, or None if the login is wrong.

        Raises `AccessError` if the cluster fails, or has not decided within `limit_ms`.
        """
        if (result := self.remembered(authorization)) is not None:
            return result
        user, password = basic_login(authorization) or ("", "")
        if not (user and password and f"{user}{password}".isprintable()):
            return None
        digest = _digest(authorization)
        try:
            async with while_connected(limit_ms):
                return await self._outcome(digest, user, password)
        except TimeoutError:
            if self._refused.get(digest, _Refused()).is_recent():
                return None
            text = "The cluster can't check the login: it is busy, or did not answer in time."
            raise AccessError(503, text) from None

    async def _outcome(self, digest: bytes, user: str, password: str) -> T | None:
        """Wait for an attempt that succeeds, or for the refusal of one that begins from now on."""
        while True:
            if (attempt := self._attempts.get(digest)) is None:
                attempt = self._attempts[digest] = _Attempt()
                attempt.task = asyncio.create_task(self._run(attempt, digest, user, password))
                # Its callers may all have left, and asyncio would then log its error.
                attempt.task.add_done_callback(lambda task: task.cancelled() or task.exception())
            elif (
                attempt.waiting >= _MAX_WAITING
                and self._refused.get(digest, _Refused()).is_persistent()
            ):
                return None
            is_fresh = not attempt.has_begun
            attempt.waiting += 1
            try:
                result = await shield(attempt.task)
            finally:
                attempt.waiting -= 1
                if not attempt.waiting and not attempt.has_begun:
                    self._attempts.pop(digest).task.cancel()
            if result is not None or is_fresh:
                return result

    async def _run(self, attempt: _Attempt[T], digest: bytes, user: str, password: str) -> T | None:
        refused = self._refused.get(digest, _Refused())
        async with self._queues["known"] if digest in self._known else self._turn(user, refused):
            attempt.has_begun = True
            try:
                async with asyncio.timeout(_ATTEMPT_S):
                    result = await self._log_in(user, password)
            finally:
                del self._attempts[digest]
        for outcomes in (self._known, self._refused):
            outcomes.pop(digest, None)
            if len(outcomes) >= _MAX_REMEMBERED:
                outcomes.clear()
        if result is None:
            self._refused[digest] = _Refused(refused.times + 1, monotonic_ms())
        else:
            self._known[digest] = (result, monotonic_ms() + REMEMBERED_MS)
        return result

    @asynccontextmanager
    async def _turn(self, user: str, refused: _Refused) -> AsyncIterator[None]:
        """Wait until a new or a refused login may be tried. Raises `AccessError`."""
        share = self._by_user.setdefault(user, _Share())
        if share.attempts >= _MAX_WAITING:
            raise AccessError(503, "Too many passwords of this user are being checked. Try again.")
        share.attempts += 1
        try:
            if refused.times:
                pause_ms = min((refused.times - 1) * _PAUSE_STEP_MS, _MAX_PAUSE_MS)
                left_ms = refused.at_ms + pause_ms - monotonic_ms()
                await HostClock(asyncio.get_running_loop()).sleep(max(0, left_ms))
            async with share.turns, self._queues["refused" if refused.times else "new"]:
                yield
        finally:
            share.attempts -= 1

    async def _log_in(self, user: str, password: str) -> T | None:
        """Try each SASL mechanism, and return the result of `accept`, or None if all of them fail.

        The mechanism that last worked for the user is tried first, because the cluster logs and
        counts each failure.
        """
        likely = self._mechanisms.get(user)
        for mechanism in sorted(_MODULES, key=lambda each: each != likely):
            login = Login(user, password, mechanism)
            try:
                result = await self._accepted(login)
            except AuthenticationFailed:
                continue
            except (ClientError, KafkaError, AdminError) as error:
                text = f"The cluster can't check the login: {error}"
                raise AccessError(503, text) from error
            self._mechanisms[user] = mechanism
            return result
        return None

    async def _accepted(self, login: Login) -> T:
        """Log in with one mechanism, and call `accept`. Raises the client's errors.

        A client asks every broker before it reports a refusal, so one that hangs would add its whole
        timeout to each mechanism. Brokers that are far slower than usual are therefore skipped, unless
        no other answers.
        """
        settings = login.applied_to(self._settings)
        if self._usual_ms is not None:
            hasty = {_SETUP_TIMEOUT: max(_MIN_SETUP_MS, 4 * self._usual_ms), **settings}
            try:
                async with Admin(hasty) as admin:
                    return await self._accept(admin, login)
            except CannotConnect as error:
                if isinstance(error, AuthenticationFailed):
                    raise
        began_ms = monotonic_ms()
        async with Admin(settings) as admin:
            self._usual_ms = monotonic_ms() - began_ms
            return await self._accept(admin, login)


async def cluster_login(admin: Admin, login: Login) -> Login:
    """The `accept` of a service that acts as its callers: it needs only their logins."""
    await admin.describe_cluster()
    return login


def _digest(authorization: str) -> bytes:
    return hashlib.sha256(authorization.encode()).digest()

"""Decides whether a request may reach a service's routes: by its page, its Host and its login."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from barnabas.security.basic_auth import basic_user, is_own_host
from barnabas.web.errors import AccessError
from barnabas.web.origins import Headers, PageRule
from barnabas.web.refusals import RefusalLog

if TYPE_CHECKING:
    from starlette.responses import Response
    from starlette.types import ASGIApp, Receive, Scope, Send

T = TypeVar("T")
Logins = Callable[["Scope", str], Awaitable[T | None]]
"""Returns the caller for an Authorization header, or None if it is wrong. May raise `AccessError`."""
_is_own_host: Final = lru_cache(maxsize=64)(is_own_host)


@dataclass(frozen=True, kw_only=True)
class Policy(Generic[T]):
    """Who may use a service. The texts are those of its refusals."""

    pages: PageRule
    logins: Logins[T] | None
    """A service without logins listens on loopback, and must be addressed as localhost."""
    challenge: str
    wrong_login: str = "A user name and password are required."
    wrong_host: str
    host_name: str | None = None
    """A name that counts as localhost, because the service advertises it."""
    names_host_first: bool = False
    """Which refusal a request gets if both its Host and its page are wrong."""
    needs_no_login: Callable[[str, str], bool] = lambda _method, _path: False
    scrapers: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The passwords of the logins that open only `/metrics`. They work while the cluster is down."""
    scrapes_with: Callable[[str], bool] = "GET".__eq__
    """The methods that those logins may use."""
    only_metrics: str | None = None
    """The refusal of those logins on other routes. Without it, `logins` checks them there."""


class Guard(Generic[T]):
    """Applies a `Policy`, and logs whom it refuses."""

    def __init__(self, policy: Policy[T]) -> None:
        self._policy, self._refusals = policy, RefusalLog()

    async def admit(self, scope: Scope, path: str, headers: Headers) -> T | None:
        """Return the caller, or None if the request needs no login. Raises `AccessError`."""
        try:
            return await self._caller(scope, path, headers)
        except AccessError as error:
            text = str(error)
            if (origin := headers.get(b"origin")) and error.status == 403:
                text = f"(Origin {origin[:100].decode('latin-1')}) {text}"
            self._refusals.note(scope, error.status, text)
            raise

    async def _caller(self, scope: Scope, path: str, headers: Headers) -> T | None:
        policy, method = self._policy, scope["method"]
        authorization = headers.get(b"authorization", b"").decode("latin-1")
        wrong_page, wrong_host = policy.pages(method, path, headers), None
        if policy.logins is None:
            host = headers.get(b"host", b"").decode("latin-1") or "localhost"
            wrong_host = None if _is_own_host(host, policy.host_name) else policy.wrong_host
        if wrong_page:
            raise AccessError(403, (policy.names_host_first and wrong_host) or wrong_page)
        is_scrape = path == "/metrics" and policy.scrapes_with(method)
        may_be_scraper = policy.scrapers and (is_scrape or policy.only_metrics)
        if may_be_scraper and basic_user(authorization, policy.scrapers) is not None:
            if is_scrape:
                return None
            raise AccessError(403, policy.only_metrics or "")
        if wrong_host:
            raise AccessError(403, wrong_host)
        if policy.logins is None or policy.needs_no_login(method, path):
            return None
        if (caller := await policy.logins(scope, authorization)) is None:
            raise AccessError(401, policy.wrong_login, policy.challenge)
        return caller

    def around(self, app: ASGIApp, error: Callable[[int, str], Response]) -> ASGIApp:
        """Put the guard in front of a Starlette application. `error` formats a refusal."""

        async def guarded(scope: Scope, receive: Receive, send: Send) -> None:
            try:
                # Of a header that is repeated, Starlette reads the first.
                await self.admit(scope, scope["path"], dict(reversed(scope["headers"])))
            except AccessError as refusal:
                response = error(refusal.status, str(refusal))
                if refusal.challenge:
                    response.headers["WWW-Authenticate"] = refusal.challenge
                await response(scope, receive, send)
            else:
                await app(scope, receive, send)

        return guarded


def fixed_logins(passwords: Mapping[str, str]) -> Logins[str]:
    """The `logins` of a policy for passwords that are given at the start. The caller is a name."""

    async def user(_scope: Scope, authorization: str) -> str | None:
        return basic_user(authorization, passwords)

    return user


async def anyone(_scope: Scope, _authorization: str) -> str:
    """The `logins` of a policy that lets every request in, whichever host it is addressed to."""
    return ""

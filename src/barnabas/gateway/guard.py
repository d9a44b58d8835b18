"""Who may use the gateway: which logins, and which web pages."""

from functools import partial
from typing import Final

from starlette.types import Scope

from barnabas.gateway import limits, routes
from barnabas.gateway.config import GatewayConfig
from barnabas.gateway.messages import Reply, Request
from barnabas.web import origins
from barnabas.web.guard import Logins, Policy, fixed_logins
from barnabas.web.logins import Login, PasswordCheck, cluster_login

CHALLENGE: Final = 'Basic realm="Barnabas gateway", charset="UTF-8"'
_OTHER_PAGE: Final = (
    "Other web pages are refused. To list this one, start the gateway with "
    "BARNABAS_GATEWAY_ORIGINS={origin}"
)


def policy(config: GatewayConfig) -> Policy[Login | str]:
    """A caller is a `Login` only with cluster logins. Raises `CannotStart` if they are impossible."""
    logins: Logins[Login | str] | None = None
    if config.cluster_logins:
        settings = {**config.admin, "default.api.timeout.ms": limits.STORE_LOGS_MS // 2}
        logins = partial(_checked, PasswordCheck(settings, cluster_login))
    elif config.passwords:
        logins = fixed_logins(config.passwords)
    pages = origins.own_or_listed(frozenset(config.origins), _OTHER_PAGE)
    return Policy(
        pages=origins.or_local_reads(pages) if config.local_readers else pages,
        logins=logins,
        challenge=CHALLENGE,
        wrong_login="A valid user name and password are required.",
        wrong_host="Without a login, address the gateway as localhost.",
        names_host_first=True,
        needs_no_login=lambda method, _: method == "OPTIONS",
        scrapers=config.metrics_passwords if logins else {},
    )


async def _checked(passwords: PasswordCheck[Login], scope: Scope, header: str) -> Login | None:
    """Check a password within the deadline of the request's route."""
    if (login := passwords.remembered(header)) is not None:
        return login
    route, _ = routes.find(scope["method"], scope["path"].rstrip("/"))
    wait_ms = limits.STORE_MS if route is None else route.wait_ms
    return await passwords.check(header, wait_ms - limits.AFTER_LOGIN_MS)


def response_headers(config: GatewayConfig, request: Request) -> list[tuple[bytes, bytes]]:
    """The CORS headers, which let an allowed page read the response, and no other."""
    headers = [(b"x-content-type-options", b"nosniff")]
    if config.origins or config.local_readers:
        headers.append((b"vary", b"origin"))
        if request.header(b"origin") in config.origins or (
            config.local_readers and origins.is_local_read(request.scope["method"], request.headers)
        ):
            headers.append((b"access-control-allow-origin", request.headers[b"origin"]))
            headers.append((b"access-control-allow-credentials", b"true"))
    return headers


def preflight(request: Request) -> Reply:
    """Answer a browser that asks whether a listed page may send a request. It has no login."""
    asked = request.headers.get(b"access-control-request-headers", b"")
    headers = {b"allow-methods": b"GET, POST", b"allow-headers": asked, b"max-age": b"600"}
    return Reply(200, headers=tuple((b"access-control-" + n, v) for n, v in headers.items()))

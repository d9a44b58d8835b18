"""Who may use the console. Other sites may link to it, but may not frame it or call its API."""

from collections.abc import Mapping
from functools import partial
from typing import Final

from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from barnabas.console.config import ConsoleConfig
from barnabas.console.sessions import Sessions
from barnabas.web import origins
from barnabas.web.guard import Guard, Policy, fixed_logins

_RESPONSE_HEADERS: Final = [
    (
        b"content-security-policy",
        b"default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        b"require-trusted-types-for 'script'",
    ),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"cache-control", b"no-store"),
]


def guarded(app: ASGIApp, config: ConsoleConfig, clusters: Mapping[str, Sessions]) -> ASGIApp:
    """Check each request before it is routed, and add the headers that protect the page."""
    fixed = None if config.login is None else fixed_logins(_passwords(config.login))
    text = "Requests from other pages are refused. Scripts send X-Requested-With: barnabas."
    policy = Policy[object](
        pages=origins.only_own("/api/", text),
        logins=partial(_log_in, config, clusters) if config.cluster_logins else fixed,
        challenge='Basic realm="Barnabas", charset="UTF-8"',
        wrong_host="Without a login, open the console as localhost.",
        scrapers=_passwords(config.metrics_login) if config.metrics_login else {},
        scrapes_with=lambda _: True,
    )
    checked = Guard(policy).around(app, lambda status, text: JSONResponse({"error": text}, status))

    async def with_headers(scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *_RESPONSE_HEADERS]
            await send(message)

        await checked(scope, receive, send_with_headers)

    return with_headers


def _passwords(login: str) -> dict[str, str]:
    user, _, password = login.partition(":")
    return {user: password}


async def _log_in(
    config: ConsoleConfig, clusters: Mapping[str, Sessions], scope: Scope, authorization: str
) -> object:
    """Check the login with the cluster that the request is for."""
    # The page's files are the same for all clusters, and their URLs name none.
    is_file = scope["path"].endswith((".js", ".css", ".svg"))
    if is_file and any(each.knows(authorization) for each in clusters.values()):
        return True
    name = Request(scope).query_params.get("cluster", "")
    return await clusters[name if name in clusters else config.name].log_in(authorization)

"""Middleware in front of every route. It checks the login, the Host header and the origin."""

from __future__ import annotations

from typing import Final

from starlette.datastructures import Headers
from starlette.responses import Response
from starlette.types import Message, Receive, Scope, Send

from barnabas.host.net import http_server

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


class Guard(http_server.Guard):
    """Adds protection against other web sites to the base class, which checks the login and Host.

    Other sites may link to the console, but may not put it in a frame or call its API.
    """

    wrong_host = "Without a login, open the console as localhost."

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *_RESPONSE_HEADERS]
            await send(message)

        await super().__call__(scope, receive, send_with_headers)

    def refusal(self, scope: Scope, headers: Headers, /) -> Response | None:
        """Refuse API requests from other pages, then apply the checks of the base class."""
        if scope["path"].startswith("/api/") and not _is_from_own_page(headers):
            text = "Requests from other pages are refused. Scripts send X-Requested-With: barnabas."
            return self.error(403, text)
        return super().refusal(scope, headers)


def _is_from_own_page(headers: Headers) -> bool:
    """Whether the request comes from the console's own page, or from a script.

    Both send `X-Requested-With: barnabas`. Another site's page can set that header only after a
    CORS preflight request, which the console never grants.
    """
    if headers.get("x-requested-with") != "barnabas":
        return False
    if "sec-fetch-site" in headers:
        return headers["sec-fetch-site"] == "same-origin"
    return "origin" not in headers or headers["origin"].partition("://")[2] == headers.get("host")

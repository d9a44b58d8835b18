"""Gives each request to its route, as an ASGI application, and turns failures into responses."""

import asyncio
import re
from typing import Final

from starlette.types import Message, Receive, Scope, Send

from barnabas.gateway import guard, histories, routes
from barnabas.gateway.calls import Call, Gateway
from barnabas.gateway.errors import CLIENT_ERRORS, PASSING, Refusal, drop_traceback, refusal_for
from barnabas.gateway.messages import Reply, Request
from barnabas.host.clock import monotonic_ms
from barnabas.telemetry import get_logger
from barnabas.web.errors import AccessError
from barnabas.web.guard import Guard
from barnabas.web.logins import Login
from barnabas.wire.secret_topics import is_webhooks

_CODES: Final = {401: 40101, 403: 40301, PASSING: 0}
_BY_STATUS: Final = {
    401: (b"www-authenticate", guard.CHALLENGE.encode()),
    PASSING: (b"retry-after", b"1"),
}
_ERROR: Final = re.compile(rb'"error":"((?:[^"\\]|\\.){0,500})')
_log = get_logger("barnabas.gateway")


class Application:
    """Serves every route. The constructor raises `ValueError` or `CannotStart` for bad settings."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway, self._guard = gateway, Guard(guard.policy(gateway.config))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request, path = Request(scope, receive), scope["path"].rstrip("/")
        headers, has_begun = guard.response_headers(self._gateway.config, request), False

        async def send_with_headers(message: Message) -> None:
            nonlocal has_begun
            if message["type"] == "http.response.start":
                has_begun, message["headers"] = True, [*message["headers"], *headers]
                if message["status"] in _BY_STATUS:
                    message["headers"].append(_BY_STATUS[message["status"]])
            await send(message)

        refusal = None
        try:
            reply = await self._reply(request, path, send_with_headers)
        except AccessError as error:
            refusal = Refusal(error.status, str(error))
        except (Refusal, *CLIENT_ERRORS) as error:
            refusal = refusal_for(error)
            drop_traceback(error)
        except asyncio.CancelledError:
            # The server would answer with 500, after which clients drop their records.
            refusal = Refusal(PASSING, "The gateway is stopping.")
        except Exception:
            _log.exception("%s %r failed", scope["method"], path)
            refusal = Refusal(500, "The gateway's log has the cause.")
        if refusal is not None:
            self._gateway.refusals.note(scope, refusal.status, str(refusal))
            reply = routes.refused(request, path, refusal)
        if reply is not None and not has_begun:
            await reply(scope, receive, send_with_headers)

    async def _reply(self, request: Request, path: str, send: Send) -> Reply | None:
        """Return the response, or None after sending a stream."""
        gateway, method = self._gateway, request.scope["method"]
        route, parts = routes.find(method, path)
        caller = None
        if route is None or not route.is_open:
            began_ms = monotonic_ms()
            try:
                caller = await self._guard.admit(request.scope, path, request.headers)
            except AccessError as error:  # The guard has logged it.
                refusal = Refusal(error.status, str(error), _CODES[error.status])
                return routes.refused(request, path, refusal)
            request.waited_ms = monotonic_ms() - began_ms
        if route is None:
            if method == "OPTIONS":
                return guard.preflight(request)
            raise routes.no_route(path)
        if path.startswith("/topics/") and any(map(is_webhooks, parts[0].split(","))):
            raise Refusal(403, "That topic has the webhooks' secrets, so it is not served.", 40301)
        if isinstance(caller, Login) and route.uses_clients:
            with gateway.pool.lent(caller) as clients:
                call = Call(gateway, request, parts, caller.user, clients, send)
                reply = await route.handler(call)
        else:
            reply = await route.handler(Call(gateway, request, parts, "", gateway.own, send))
        # A conflict is an ordinary outcome, on which the caller acts.
        if reply is not None and reply.status >= 400 and reply.status != histories.CONFLICT:
            gateway.refusals.note(request.scope, reply.status, _reason(reply))
        return reply


def _reason(reply: Reply) -> str:
    """The first error in a response that lists the outcome of each record."""
    found = _ERROR.search(reply.body)
    return (found[1] if found else reply.body[:500]).decode(errors="replace")

"""The access check that runs before every route, on every listener.

It checks the login, and refuses requests from web pages whose origin is not allowed.
"""

import re
from typing import Final

from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.web import origins
from barnabas.web.guard import Guard, Policy, anyone, fixed_logins

_SIGNED: Final = re.compile(r"POST /connectors/[^/]+/tasks|PUT /connectors/[^/]+/fence")
"""The internal routes that workers call on each other.

They check a signature instead of a login.
"""
_METRICS_ROLE: Final = re.compile(r",\s*metrics$")
"""Ends the line of a user in `rest.auth.file` who may only read the metrics."""


def error_response(status: int, message: str) -> JSONResponse:
    """Return an error response with the JSON body that Kafka Connect uses."""
    text = message.encode(errors="replace").decode()
    return JSONResponse({"error_code": status, "message": text}, status)


def guarded(app: ASGIApp, config: WorkerConfig) -> ASGIApp:
    """Check each request before it is routed.

    The router gets the still percent-encoded path, so that a connector's name may contain `/`.
    """
    checked = Guard(_policy(config)).around(app, error_response)

    async def with_raw_path(scope: Scope, receive: Receive, send: Send) -> None:
        path = scope["raw_path"].rstrip(b"/") or b"/"
        await checked({**scope, "path": path.decode("latin-1")}, receive, send)

    return with_raw_path


def _policy(config: WorkerConfig) -> Policy[str]:
    lines = config.logins or {}
    passwords = {user: _METRICS_ROLE.sub("", text).strip() or text for user, text in lines.items()}
    is_open = config.logins is None and not config["rest.auth.required"]
    # The origin `*` is honoured only if the worker requires a login.
    listed = [each for each in config["access.control.allow.origin"] if passwords or each != "*"]
    text = "Requests from web pages are refused; see access.control.allow.origin"
    return Policy(
        pages=origins.only_listed(listed, text),
        logins=fixed_logins(passwords) if passwords else anyone if is_open else None,
        challenge='Basic realm="Connect"',
        wrong_host="Without a login, address the worker as localhost",
        host_name=config["rest.advertised.host.name"],
        needs_no_login=lambda method, path: bool(_SIGNED.fullmatch(f"{method} {path}")),
        scrapers={user: passwords[user] for user in lines if _METRICS_ROLE.search(lines[user])},
        only_metrics="This login may only read /metrics",
    )

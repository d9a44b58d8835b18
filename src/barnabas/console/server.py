"""Serves the page's files and its API, with Starlette and uvicorn."""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from pathlib import Path
from typing import Final

import msgspec
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp

from barnabas.console.api import Api
from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.console.guard import guarded
from barnabas.console.monitor import CLIENT_ERRORS
from barnabas.console.sessions import Sessions
from barnabas.console.wording import explained
from barnabas.host import open_ports
from barnabas.host.net.http_status import SCOPE_KEY
from barnabas.metrics.http_port import port_metrics
from barnabas.metrics.prometheus import CONTENT_TYPE
from barnabas.operations.exits import Exit, Failure
from barnabas.web.connections import while_connected
from barnabas.web.errors import AccessError
from barnabas.web.server import Service, Tls, url_of

_SERVICE: Final = Service("console")
_MAX_BODY_BYTES: Final = 4 << 20
_REQUEST_TIMEOUT_S: Final = 60


async def serve(
    config: ConsoleConfig, stop: asyncio.Event, announce: Callable[[str], None]
) -> None:
    """Serve the console until `stop` is set.

    `announce` is called with the page's URL once the server is listening. Raises `CannotStart` or
    `ConsoleError` if the console cannot start.
    """
    has_logins = config.login is not None or config.cluster_logins
    tls = Tls(config.tls_file, config.tls_key_file) if config.tls_file else None
    with _SERVICE.bind(config.host, config.port, has_logins=has_logins) as listener:
        ports = open_ports(asyncio.get_running_loop())
        try:
            clusters = {each.name: each for each in (config, *config.others)}
            sessions = {n: Sessions(each, list(clusters), ports) for n, each in clusters.items()}
            serving = _SERVICE.serving(_application(config, sessions), listener, tls)
            async with asyncio.TaskGroup() as group:
                background = [group.create_task(each.run()) for each in sessions.values()]
                async with serving:
                    announce(url_of(config.host, listener.getsockname()[1], secure=bool(tls)) + "/")
                    await stop.wait()
                for task in background:
                    task.cancel()
        finally:
            ports.close()


def _application(config: ConsoleConfig, clusters: Mapping[str, Sessions]) -> ASGIApp:
    async def result(request: Request) -> object:
        name = request.query_params.get("cluster", config.name)
        if name not in clusters:
            raise ConsoleError(
                f"There is no cluster {name}. The clusters are: {', '.join(clusters)}.", 404
            )
        async with clusters[name].api(request.headers.get("authorization", "")) as api:
            return await _run(api, request)

    async def endpoint(request: Request) -> Response:
        try:
            body, status = await result(request), 200
        except (ConsoleError, AccessError) as error:
            body, status = {"error": str(error)}, error.status
        except Failure as error:
            # Include the hint only for usage errors. Other hints name commands of the CLI.
            text, status = (str(error), 400) if error.code is Exit.USAGE else (error.message, 409)
            body = {"error": text}
        except (*CLIENT_ERRORS, ValueError, RecursionError, ClientDisconnect) as error:
            failure = explained(error)
            body, status = {"error": str(failure)}, failure.status if config.cluster_logins else 400
        except TimeoutError:
            body, status = {"error": "No answer in time. A change may still have been made."}, 504
        content = body if isinstance(body, bytes) else msgspec.json.encode(body)
        return Response(content, status, media_type="application/json")

    async def metrics(request: Request) -> Response:
        return Response(port_metrics(request.scope.get(SCOPE_KEY)), media_type=CONTENT_TYPE)

    files = StaticFiles(directory=Path(__file__).with_name("static"), html=True)
    routes = [
        Route("/api/{name}", endpoint, methods=["POST"]),
        Route("/metrics", metrics),
        Mount("/", files),
    ]
    return guarded(Starlette(routes=routes), config, clusters)


async def _run(api: Api, request: Request) -> object:
    operation = api.operations.get(request.path_params["name"])
    if operation is None:
        raise ConsoleError("There is no such operation.", 404)
    if operation.writes and api.config.read_only:
        raise ConsoleError("The console is read-only.", 403)
    api.monitor.viewed()
    limit_s = max(_REQUEST_TIMEOUT_S, api.config.sql_timeout_s + 5)
    async with asyncio.timeout(limit_s), nullcontext() if operation.writes else while_connected():
        given = msgspec.json.decode(await _body(request) or b"{}", type=operation.request)
        if operation.run != api.status:
            await api.monitor.ready.wait()
        if operation.needs is not None and api.config.user is not None:
            await api.monitor.require(operation.needs)
        return await operation.run(given)


async def _body(request: Request) -> bytearray:
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > _MAX_BODY_BYTES:
            raise ConsoleError(f"A request may have at most {_MAX_BODY_BYTES >> 20} MiB.", 413)
    return body

"""The routes of Kafka Connect's REST API.

A client may send a request to any worker. If only the leader, or the worker that runs a task, can
handle it, the handler raises `ForwardRequired` and the request is forwarded.

Responses end up in logs and dashboards, so a config's secrets are hidden unless the request has
`secrets=true`. A config that is sent back as it was shown keeps them.
"""

import asyncio
import hmac
import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final
from urllib.parse import unquote, urlencode

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware.cors import CORSMiddleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp

from barnabas import __version__
from barnabas.connect.config import as_text
from barnabas.connect.errors import ConnectError
from barnabas.connect.rest import plugins
from barnabas.connect.rest.client import (
    ALGORITHM,
    SIGNATURE,
    TIMEOUT_MS,
    RestError,
    path_of,
    signature,
)
from barnabas.connect.rest.guard import error_response, guarded
from barnabas.connect.runtime import config_store, offset_operations
from barnabas.connect.runtime.calls import in_thread
from barnabas.connect.runtime.config_store import STARTED, Work
from barnabas.connect.runtime.log_levels import LEVELS
from barnabas.connect.runtime.operations import ForwardRequired, Operations
from barnabas.connect.runtime.shown_configs import masked
from barnabas.connect.runtime.supervisor import connector_kind
from barnabas.connect.runtime.worker import Worker
from barnabas.host.net.http_status import SCOPE_KEY
from barnabas.metrics.http_port import port_metrics
from barnabas.metrics.prometheus import CONTENT_TYPE
from barnabas.telemetry import get_logger

MAX_BODY_BYTES: Final = 8 << 20
MAX_CONFIG_BYTES: Final = 900_000
"""The size limit of a connector's config, which must fit in one record of the config topic."""
HEALTH_SECONDS: Final = 10
_INITIAL: Final = {"RUNNING": STARTED, "PAUSED": "PAUSED", "STOPPED": "STOPPED"}
_log = get_logger("barnabas.connect")


class Call:
    """A request whose body has been read."""

    def __init__(self, request: Request, body: bytes) -> None:
        self.request, self.body, self.query = request, body, request.query_params
        self.name: str = unquote(request.path_params.get("name", ""))
        self.task: int = request.path_params.get("task", -1)

    def flag(self, name: str, default: bool = False) -> bool:
        """Return the boolean query parameter `name`."""
        return self.query.get(name, str(default)).lower() == "true"

    def json(self, kind: type = dict) -> Any:
        """Parse the body as JSON of the type `kind`. A wrong body gets status 500, as in Kafka."""
        media = self.request.headers.get("content-type", "").partition(";")[0].strip().lower()
        if media != "application/json":
            raise RestError(415, "Send the header Content-Type: application/json")
        try:
            value = json.loads(self.body, parse_float=str if self.keeps_numbers else None)
            json.dumps(value, ensure_ascii=False).encode()
        except (ValueError, RecursionError) as error:
            raise RestError(500, f"The body is not JSON: {error}") from None
        if not isinstance(value, kind):
            raise RestError(500, f"The body must be a JSON {'object' if kind is dict else 'array'}")
        return value

    @property
    def keeps_numbers(self) -> bool:
        """Whether fractional numbers in the body stay text, so that 1.10 in a config is not 1.1."""
        return not self.request.scope["path"].endswith("/offsets")


def _config(value: Any) -> dict[str, Any]:
    """Check a config from a request body, and convert its values to text. A null stays None."""
    if not isinstance(value, dict) or any(isinstance(v, dict | list) for v in value.values()):
        raise RestError(500, "A config is a JSON object whose values are strings")
    if len(json.dumps(value)) > MAX_CONFIG_BYTES:
        raise RestError(400, f"A config may have at most {MAX_CONFIG_BYTES} bytes")
    return {key: None if text is None else as_text(text) for key, text in value.items()}


def _named(value: Any, name: str) -> dict[str, str]:
    """Return the config without nulls and with its `name` set. A different name is an error."""
    config = {key: text for key, text in _config(value).items() if text is not None}
    if config.setdefault("name", name) != name:
        raise RestError(
            400,
            f"Connector name configuration ({config['name']}) doesn't match connector name in "
            f"the URL ({name})",
        )
    return config


class Api:
    """The request handlers of one worker.

    A handler returns a JSON value, an int for a status without a body, or a complete `Response`.
    """

    def __init__(self, worker: Worker) -> None:
        self._worker, self._operations = worker, Operations(worker)

    def routes(self) -> list[Route]:
        """Return all routes of the API."""
        one = "/connectors/{name}"
        table: list[tuple[str, str, Callable[[Call], Awaitable[Any]]]] = [
            ("GET", "/", self._root),
            ("GET", "/health", self._health),
            ("GET", "/metrics", self._metrics),
            ("GET", "/connectors", self._list),
            ("POST", "/connectors", self._create),
            ("GET", one, self._info),
            ("DELETE", one, self._delete),
            ("GET", f"{one}/config", self._get_config),
            ("PUT", f"{one}/config", self._put_config),
            ("PATCH", f"{one}/config", self._patch_config),
            ("GET", f"{one}/status", self._status),
            ("GET", f"{one}/tasks", self._tasks),
            ("POST", f"{one}/tasks", self._put_tasks),
            ("PUT", f"{one}/fence", self._fence),
            ("GET", f"{one}/tasks/{{task:int}}/status", self._task_status),
            ("POST", f"{one}/tasks/{{task:int}}/restart", self._restart),
            ("POST", f"{one}/restart", self._restart),
            ("PUT", f"{one}/pause", partial(self._set_target, "PAUSED")),
            ("PUT", f"{one}/resume", partial(self._set_target, STARTED)),
            ("PUT", f"{one}/stop", partial(self._set_target, "STOPPED")),
            ("GET", f"{one}/topics", self._topics),
            ("PUT", f"{one}/topics/reset", self._reset_topics),
            ("GET", f"{one}/offsets", self._offsets),
            ("PATCH", f"{one}/offsets", self._alter_offsets),
            ("DELETE", f"{one}/offsets", self._reset_offsets),
            ("GET", "/connector-plugins", self._plugins),
            ("GET", "/connector-plugins/{name}/config", self._plugin_settings),
            ("PUT", "/connector-plugins/{name}/config/validate", self._validate),
            ("GET", "/admin/loggers", self._loggers),
            ("GET", "/admin/loggers/{name}", self._loggers),
            ("PUT", "/admin/loggers/{name}", self._set_logger),
        ]
        return [Route(path, self._endpoint(run), methods=[method]) for method, path, run in table]

    def _endpoint(self, handler: Callable[[Call], Awaitable[Any]]) -> Any:
        async def endpoint(request: Request) -> Response:
            secrets = self._worker.config.secrets
            try:
                async with asyncio.timeout(TIMEOUT_MS / 1000):
                    return await self._respond(handler, Call(request, await _body(request)))
            except RestError as error:
                return error_response(error.status, secrets.redact(str(error)))
            except TimeoutError, ClientDisconnect:
                return error_response(500, "Request timed out")
            except asyncio.CancelledError:
                # The server cancels the requests that are still running when it shuts down.
                return error_response(503, "The worker is shutting down")
            except Exception as error:
                text = secrets.describe(error)
                if not isinstance(error, ConnectError):
                    _log.error("%s %s failed: %s", request.method, request.scope["path"], text)
                    text = text.partition("\n")[0]
                return error_response(500, text)

        return endpoint

    async def _respond(self, handler: Callable[[Call], Awaitable[Any]], call: Call) -> Response:
        if call.request.scope["path"].startswith("/connectors"):
            await self._worker.ready.wait()
        try:
            result = await handler(call)
        except ForwardRequired as elsewhere:
            result = await self._forward(call, elsewhere.url)
        if isinstance(result, int):
            return Response(status_code=result)
        response = result if isinstance(result, Response) else JSONResponse(result)
        if response.status_code == 201:
            name = json.loads(bytes(response.body))["name"]
            base = str(call.request.base_url).rstrip("/")
            response.headers["Location"] = base + path_of("connectors", name)
        return response

    async def _forward(self, call: Call, url: str | None) -> Response:
        """Forward the request to the worker at `url`, and return its response.

        A request makes at most two hops: to the leader, and from there to the worker that runs the
        connector or task. The query parameter `forward` counts the hops.
        """
        if url is None or call.query.get("forward") == "false":
            raise RestError(409, "Cannot complete the request during a rebalance; try again")
        request = call.request
        query = {**call.query, "forward": "false" if "forward" in call.query else "true"}
        passed = ("Authorization", "Content-Type", SIGNATURE, ALGORITHM)
        headers = {name: request.headers[name] for name in passed if name in request.headers}
        target = f"{request.scope['path']}?{urlencode(query)}"
        got = await self._worker.peers.request(url, request.method, target, call.body, headers)
        # Read the config topic to its end, so that the client's next request to this worker sees
        # the change that the forwarded request made.
        await self._worker.configs.read_to_end()
        return Response(got.body, got.status, media_type="application/json" if got.body else None)

    async def _root(self, _call: Call) -> Any:
        cluster = self._worker.cluster_id
        return {"version": __version__, "commit": "unknown", "kafka_cluster_id": cluster}

    async def _health(self, _call: Call) -> Any:
        worker = self._worker
        if worker.login_error is not None:
            message = f"Worker can't log in to the cluster: {worker.login_error}"
            return JSONResponse({"status": "unhealthy", "message": message}, 500)
        if worker.lease.has_lapsed:
            message = "Worker can't reach its group."
            return JSONResponse({"status": "unhealthy", "message": message}, 500)
        with suppress(TimeoutError):
            async with asyncio.timeout(HEALTH_SECONDS):
                await worker.ready.wait()
                await worker.group.settled.wait()
                await worker.configs.read_to_end()
                message = "Worker has completed startup and is ready to handle requests."
                return {"status": "healthy", "message": message}
        if not worker.ready.is_set():
            return JSONResponse(
                {"status": "starting", "message": "Worker is still starting up."}, 503
            )
        message = "Worker can't reach its group or its config topic."
        return JSONResponse({"status": "unhealthy", "message": message}, 500)

    async def _metrics(self, call: Call) -> Any:
        text = self._worker.metrics() + port_metrics(call.request.scope.get(SCOPE_KEY))
        return Response(text.encode(), media_type=CONTENT_TYPE)

    async def _list(self, call: Call) -> Any:
        names, expand = self._worker.state.names(), call.query.getlist("expand")
        if not expand:
            return names
        views = {"status": self._operations.status, "info": self._operations.info}
        found = {name: {k: views[k](name) for k in expand if k in views} for name in names}
        for each in found.values() if "info" in expand else ():
            each["info"]["config"] = await self._shown(call, each["info"]["config"])
        return found

    async def _shown(self, call: Call, config: Mapping[str, str] | None) -> Any:
        if config is None or call.flag("secrets"):
            return config
        return masked(config, await self._operations.passwords(config))

    async def _create(self, call: Call) -> Any:
        body = call.json()
        if unknown := body.keys() - {"name", "config", "initial_state"}:
            raise RestError(
                500, f'Unrecognized field "{min(unknown)}": send {{"name": ..., "config": {{...}}}}'
            )
        name, initial = as_text(body.get("name") or "").strip(), body.get("initial_state")
        if initial is not None and str(initial).upper() not in _INITIAL:
            raise RestError(500, f"initial_state must be one of {', '.join(_INITIAL)}")
        target = initial and _INITIAL[initial.upper()]
        config = _named(body.get("config"), name)
        await self._operations.put(name, config, replace=False, initial=target)
        return JSONResponse(await self._info(call, name), 201)

    async def _info(self, call: Call, name: str = "") -> Any:
        info = self._operations.info(name or call.name)
        return info | {"config": await self._shown(call, info["config"])}

    async def _delete(self, call: Call) -> Any:
        await self._operations.delete(call.name)
        return 204

    async def _get_config(self, call: Call) -> Any:
        return await self._shown(call, self._operations.stored(call.name).config)

    async def _put_config(self, call: Call) -> Any:
        config = _named(call.json(), call.name)
        created = await self._operations.put(call.name, config, replace=True)
        return JSONResponse(await self._info(call), 201 if created else 200)

    async def _patch_config(self, call: Call) -> Any:
        changes = _config(call.json())
        _named(changes, call.name)
        await self._operations.patch(call.name, changes)
        return await self._info(call)

    async def _status(self, call: Call) -> Any:
        return self._operations.status(call.name)

    async def _task_status(self, call: Call) -> Any:
        return self._operations.task_status(call.name, call.task)

    async def _tasks(self, call: Call) -> Any:
        stored = self._operations.stored(call.name).tasks
        tasks = enumerate([await self._shown(call, each) for each in stored])
        return [{"id": {"connector": call.name, "task": i}, "config": each} for i, each in tasks]

    async def _check_signature(self, call: Call) -> None:
        """Check an internal request's signature, and that this worker is the leader."""
        given, key = call.request.headers.get(SIGNATURE), self._worker.state.session_key
        if given is None or call.request.headers.get(ALGORITHM) != "HmacSHA256":
            raise RestError(400, "Internal request missing required signature")
        if key is None or not hmac.compare_digest(
            given.encode(), signature(key[0], call.body).encode()
        ):
            raise RestError(403, "Internal request contained invalid signature.")
        await self._operations.require_leader()

    async def _put_tasks(self, call: Call) -> Any:
        await self._check_signature(call)
        await self._worker.put_task_configs(call.name, [_config(each) for each in call.json(list)])
        return 204

    async def _fence(self, call: Call) -> Any:
        await self._check_signature(call)
        if (
            connector_kind(self._worker, self._operations.stored(call.name).config or {})
            != "source"
        ):
            raise RestError(400, f"Connector {call.name} is not a source connector")
        await self._worker.fence(call.name)
        return 204

    async def _restart(self, call: Call) -> Any:
        tasks, failed = call.flag("includeTasks"), call.flag("onlyFailed")
        if call.task < 0 and (tasks or failed):
            return JSONResponse(await self._operations.restart_all(call.name, tasks, failed), 202)
        await self._operations.restart(Work(call.name, call.task))
        return 204

    async def _set_target(self, target: str, call: Call) -> Any:
        await self._operations.set_target(call.name, target)
        return 204 if target == "STOPPED" else 202

    def _require(self, *settings: str) -> None:
        for name in settings:
            if not self._worker.config[name]:
                raise RestError(403, f"The worker has {name}=false")

    async def _topics(self, call: Call) -> Any:
        self._require("topic.tracking.enable")
        return {call.name: {"topics": sorted(self._worker.statuses.topics.get(call.name, ()))}}

    async def _reset_topics(self, call: Call) -> Any:
        self._require("topic.tracking.enable", "topic.tracking.allow.reset")
        self._worker.statuses.reset_topics(call.name)
        await self._worker.statuses.flush()
        return 202

    async def _offsets(self, call: Call) -> Any:
        return await offset_operations.read_offsets(self._operations, call.name)

    async def _alter_offsets(self, call: Call) -> Any:
        given = call.json().get("offsets")
        if not given or not isinstance(given, list) or not all(isinstance(e, dict) for e in given):
            raise RestError(
                400, "Partitions / offsets need to be provided for an alter offsets request"
            )
        pairs = [(each.get("partition"), each.get("offset")) for each in given]
        return await offset_operations.change_offsets(self._operations, call.name, pairs)

    async def _reset_offsets(self, call: Call) -> Any:
        return await offset_operations.change_offsets(self._operations, call.name, None)

    async def _plugins(self, call: Call) -> Any:
        return plugins.listing(self._worker.plugins, call.flag("connectorsOnly", True))

    async def _plugin_settings(self, call: Call) -> Any:
        arguments = self._worker.plugins, call.name, call.query.get("version")
        return await in_thread(partial(plugins.plugin_settings, *arguments))

    async def _validate(self, call: Call) -> Any:
        config = {key: text for key, text in _config(call.json()).items() if text is not None}
        config = await self._operations.unmasked(config.get("name", ""), config)
        return await plugins.validation(self._worker, call.name, config)

    async def _loggers(self, call: Call) -> Any:
        levels = self._worker.log_levels.all()
        if call.name and call.name not in levels:
            raise RestError(404, f"Logger {call.name} not found.")
        return levels[call.name] if call.name else levels

    async def _set_logger(self, call: Call) -> Any:
        level = _config(call.json()).get("level")
        if level is None:
            raise RestError(400, "Desired 'level' parameter was not specified in request.")
        if level not in LEVELS:
            raise RestError(404, f"invalid log level '{level}'.")
        if call.query.get("scope", "").lower() != "cluster":
            return self._worker.log_levels.set(call.name, level)
        await self._worker.ready.wait()
        await self._worker.configs.append([config_store.log_level_record(call.name, level)])
        await self._worker.configs.read_to_end()
        return 204


async def _body(request: Request) -> bytes:
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > MAX_BODY_BYTES:
            raise RestError(413, f"The body is larger than {MAX_BODY_BYTES >> 20} MiB")
    return bytes(body)


async def _no_route(_request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    return error_response(error.status_code, f"HTTP {error.status_code} {error.detail}")


def make_app(worker: Worker) -> ASGIApp:
    """The ASGI application of a worker."""
    config = worker.config
    routes = Starlette(routes=Api(worker).routes(), exception_handlers={HTTPException: _no_route})
    app = guarded(routes, config)
    if origins := config["access.control.allow.origin"]:
        methods = config["access.control.allow.methods"]
        app = CORSMiddleware(app, origins, methods, ["Authorization", "Content-Type"])
    return app

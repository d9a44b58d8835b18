"""The gateway's routes. A new one is a handler and a row in `ROUTES`."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

import msgspec

from barnabas.client.errors import AuthenticationFailed, ConnectionLost
from barnabas.gateway import histories, limits, logs, plain, rest_proxy, webhooks
from barnabas.gateway.calls import Call
from barnabas.gateway.errors import CLIENT_ERRORS, PASSING, Refusal
from barnabas.gateway.messages import Reply, Request, error_reply
from barnabas.gateway.streams import Stream, come_back, wanted_by
from barnabas.host.net.http_status import SCOPE_KEY
from barnabas.metrics.http_port import port_samples
from barnabas.metrics.names import GATEWAY
from barnabas.metrics.prometheus import CONTENT_TYPE, render
from barnabas.web.connections import while_connected

_NAME: Final = r"[\w.-]{1,249}"
_PARTS: Final = {
    "topics": rf"({_NAME}(?:,{_NAME})*)",
    "partition": r"(\d{1,9})",
    "key": "((?s:.+))",
}
"""The patterns for the `{…}` in a route's path. Any other stands for a name such as a topic's."""
_MAIN: Final = (
    "POST /topics/T/raw, POST /topics/T, POST /v1/logs, GET /topics/T/events, GET /topics"
)
_HINTS: Final = {
    "/consumers": "The gateway leaves out the REST Proxy's consumers. Read GET /topics/T/events.",
    "/v3": "The gateway leaves out version 3 of the REST Proxy. Produce with POST /topics/T.",
    "/stores": "An event store has the routes GET and POST /stores/S/keys/K.",
    "/v1/traces": "The gateway takes OpenTelemetry's logs, not traces. Set OTEL_TRACES_EXPORTER=none.",
    "/v1/metrics": "The gateway takes OpenTelemetry's logs, not metrics. Set OTEL_METRICS_EXPORTER=none.",
}
_HEALTH_S: Final = 3


class Route(NamedTuple):
    """A path, and the handler for some of its methods.

    The handler returns the response, or None after sending a stream. It may raise `Refusal` and the
    errors of the Kafka client.
    """

    methods: str
    path: str
    handler: Callable[[Call], Awaitable[Reply | None]]
    is_open: bool = False
    """Whether it takes every request, without a look at its login, its Host or its origin."""
    uses_clients: bool = True
    """Whether it acts as the caller, and so takes a place in the pool of logins."""
    wait_ms: int = limits.STORE_MS
    """How long its handler waits for the cluster. The check of a password gets the same deadline."""


async def _raw(call: Call) -> Reply:
    with call.body() as body:
        return await plain.produce(call.request, body, call.clients.producers, call.parts[0])


async def _records(call: Call) -> Reply:
    topic, partition = call.parts[0], int(call.parts[1]) if call.parts[1:] else None
    with call.body() as body:
        return await rest_proxy.produce(call.request, body, call.clients, topic, partition)


async def _logs(call: Call) -> Reply:
    topic, refusals = call.gateway.config.logs_topic, call.gateway.refusals
    with call.body() as body:
        return await logs.export(call.request, body, call.clients.producers, topic, refusals)


async def _webhook(call: Call) -> Reply:
    async def refuse(refusal: Refusal) -> None:
        call.gateway.refusals.note(call.request.scope, refusal.status, str(refusal))
        await error_reply(refusal)(call.request.scope, call.request.receive, call.send)

    with call._replace(user=webhooks.ACCOUNT).body() as body:
        return await call.gateway.webhooks.receive(call.parts[0], call.request, body, refuse)


async def _events(call: Call) -> None:
    feeds = call.clients.feeds
    wanted = wanted_by(call.request, call.parts[0].split(","), feeds.decoder)
    await Stream(call.gateway.watch, feeds, wanted, call.request, call.send).run()


async def _listing(call: Call) -> Reply:
    steps = call.request.scope["path"].strip("/").split("/")
    async with while_connected(limits.STORE_MS - call.request.waited_ms):
        result = await rest_proxy.listing(call.clients.admin, steps)
    return Reply(200, msgspec.json.encode(result), rest_proxy.MEDIA_TYPE)


async def _index(_call: Call) -> Reply:
    return Reply(200, msgspec.json.encode({"routes": _MAIN.split(", ")}))


async def _health(call: Call) -> Reply:
    """It needs no login, so it says only whether a broker answers."""
    cluster = call.clients.feeds.cluster
    try:
        async with asyncio.timeout(_HEALTH_S):
            try:
                await cluster.refresh()
            except ConnectionLost:  # Another broker may still answer.
                await cluster.refresh()
    except CLIENT_ERRORS as error:
        if not (call.gateway.config.cluster_logins and isinstance(error, AuthenticationFailed)):
            raise Refusal(PASSING, "No broker answers the gateway.") from None
    return Reply(200, b'{"status":"up"}')


async def _metrics(call: Call) -> Reply:
    gateway = call.gateway
    by_login = gateway.pool.open.values()
    samples = GATEWAY.samples(
        {},
        records_stored_total=gateway.tally.stored,
        records_failed_total=gateway.tally.failed,
        body_bytes=gateway.memory.total,
        logins=len(by_login),
        streams=len(gateway.watch.streams),
        readers=sum(len(each.feeds.tasks) for each in (gateway.own, *by_login)),
        events_sent_total=gateway.watch.events_sent,
    )
    text = render(samples + port_samples(call.request.scope.get(SCOPE_KEY)))
    return Reply(200, text.encode(), CONTENT_TYPE.encode())


ROUTES: Final = (
    Route("POST PUT", "/topics/{topic}/raw", _raw),
    Route("POST PUT", "/topics/{topic}", _records),
    Route("POST PUT", "/topics/{topic}/partitions/{partition}", _records),
    Route("POST PUT", "/v1/logs", _logs, wait_ms=limits.STORE_LOGS_MS),
    Route("POST", "/webhooks/{name}", _webhook, is_open=True, uses_clients=False),
    Route("GET", "/topics/{topics}/events", _events, wait_ms=limits.OPEN_STREAM_MS),
    Route("GET HEAD", "/stores/{store}/keys/{key}", histories.read),
    Route("POST", "/stores/{store}/keys/{key}", histories.append),
    Route("GET HEAD", "/stores/{store}/keys", histories.read),
    Route("POST", "/stores/{store}/keys", histories.append),
    Route("GET", "/brokers", _listing),
    Route("GET", "/topics", _listing),
    Route("GET", "/topics/{topic}", _listing),
    Route("GET", "/topics/{topic}/partitions", _listing),
    Route("GET", "/topics/{topic}/partitions/{partition}", _listing),
    Route("GET", "/topics/{topic}/partitions/{partition}/offsets", _listing),
    Route("GET", "/", _index, uses_clients=False),
    Route("GET HEAD", "/health", _health, is_open=True, uses_clients=False),
    Route("GET", "/metrics", _metrics, uses_clients=False),
)


def _pattern(path: str) -> re.Pattern[str]:
    text = re.sub(r"\{(\w+)}", lambda part: _PARTS.get(part[1], f"({_NAME})"), path.rstrip("/"))
    return re.compile(text, re.ASCII)


_TABLE: Final = [(each.methods.split(), _pattern(each.path), each) for each in ROUTES]


def find(method: str, path: str) -> tuple[Route | None, tuple[str, ...]]:
    """Return the route of a request, and the variable parts of its path, which ends in no slash."""
    for methods, pattern, route in _TABLE:
        if method in methods and (found := pattern.fullmatch(path)):
            return route, found.groups()
    return None, ()


def no_route(path: str) -> Refusal:
    """The error for a request that has no route."""
    is_known = any(pattern.fullmatch(path) for _, pattern, _ in _TABLE)
    for start, text in _HINTS.items():
        if f"{path}/".startswith(f"{start}/"):
            return Refusal(405 if is_known else 404, text)
    if is_known and path not in ("", "/health", "/metrics"):
        return Refusal(405, f"This path takes another method. The main routes are {_MAIN}.")
    names = "A topic's name has letters, digits, '.', '_' and '-'"
    return Refusal(404, f"There is no such route. The main ones are {_MAIN}. {names}.")


def refused(request: Request, path: str, refusal: Refusal) -> Reply:
    """Format a refusal as the clients of that path expect it."""
    if path.startswith("/v1/"):
        return logs.error_reply(request, refusal)
    route, _ = find("GET", path)
    is_stream = route is not None and route.handler is _events
    return come_back(refusal) if is_stream and refusal.status == PASSING else error_reply(refusal)

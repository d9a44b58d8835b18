"""`TopicEvents`: the gateway's stream of events, for an application of your own."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial

from starlette.responses import Response
from starlette.types import Message, Receive, Scope, Send

from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.known_nodes import known_nodes
from barnabas.client.positions import parse_start
from barnabas.client.producer.settings import setting_name
from barnabas.client.record_formats import RecordDecoder
from barnabas.gateway.errors import PASSING, Refusal
from barnabas.gateway.feeds import Feeds
from barnabas.gateway.messages import Request, error_reply
from barnabas.gateway.streams import Stream, Wanted, Watch, come_back
from barnabas.host import HostPorts, open_ports
from barnabas.host.credentials.environment import completed
from barnabas.security.layers import merged
from barnabas.shielding import shield
from barnabas.web.refusals import RefusalLog


class TopicEvents:
    """Serves topics as server-sent events from FastAPI or Starlette, behind the application's login.

    Create one for the application. It connects while it has streams, and needs no closing. The events
    are those of the gateway; see docs/gateway.md.

    Args:
        settings: A consumer's settings for its connection, under Kafka's names.
        schema_registry: The URL of a schema registry. By default the setting `schema.registry.url`.
        **options: More settings, with underscores for dots.

    Raises:
        ValueError: A setting is unknown or invalid.

    Example:
        events = TopicEvents(bootstrap_servers="localhost:9092")
        response = events.response("orders", key="ann")  # Return this from a route.
    """

    def __init__(
        self,
        settings: Mapping[str, object] | None = None,
        /,
        *,
        schema_registry: str | None = None,
        **options: object,
    ) -> None:
        given = merged(settings or {}, {setting_name(n): v for n, v in options.items()})
        self._settings = completed(given)
        self._nodes = known_nodes(consumer_settings(self._settings, {}).addresses)
        self._decoder, self._watch = RecordDecoder(schema_registry, self._settings), Watch()
        self._open: tuple[Feeds, HostPorts] | None = None
        self._users, self._refusals = 0, RefusalLog()

    def response(
        self,
        *topics: str,
        start: str = "end",
        key: str | bytes | None = None,
        headers: Mapping[str, str | bytes] | None = None,
        key_format: str = "auto",
        value_format: str = "auto",
    ) -> Response:
        """Return the response for one request, which resumes from that request's `Last-Event-ID`.

        A client can send any cursor, so `start` does not hide older records. The filters do.

        Args:
            *topics: The topics' names.
            start: "beginning", "end", an offset, "-10" (records before each partition's end), "-5m",
                or a date and time.
            key: Send only the records with this key.
            headers: Send only the records that have all these headers.
            key_format, value_format: How bytes are decoded; see docs/sql.md.

        Raises:
            ValueError: An argument is invalid.

        Example:
            response = events.response("orders", "payments", start="-5m", headers={"shop": "oslo"})
        """
        pairs = tuple((name, _bytes(value)) for name, value in (headers or {}).items())
        filters = None if key is None else _bytes(key), pairs
        wanted = Wanted(topics, parse_start(start, "UTC"), *filters, key_format, value_format)
        return _StreamResponse(partial(self._serve, wanted.checked(self._decoder)))

    async def _serve(self, wanted: Wanted, request: Request, send: Send) -> None:
        if self._open is None:
            ports = open_ports(asyncio.get_running_loop())
            self._open = Feeds(self._settings, self._decoder, ports), ports
        (feeds, ports), self._users = self._open, self._users + 1
        stream = Stream(self._watch, feeds, wanted, request, send)
        try:
            await stream.run()
        except Refusal as refusal:
            # A failure that may pass is sent as a 200, so the server's own log doesn't show it.
            if not stream.has_left:
                reason = f"{refusal} (bootstrap.servers: {feeds.bootstrap})"
                self._refusals.note(request.scope, refusal.status, reason)
            reply = come_back(refusal) if refusal.status == PASSING else error_reply(refusal)
            await reply(request.scope, request.receive, send)
        finally:
            self._users -= 1
            if not self._users:
                self._open = None
                await shield(_close(feeds, ports))


async def _close(feeds: Feeds, ports: HostPorts) -> None:
    await feeds.close()
    ports.close()


def _bytes(value: str | bytes) -> bytes:
    if not isinstance(value, str | bytes):
        raise ValueError(f"a key or a header to filter by is text or bytes, not {value!r}")
    return value.encode() if isinstance(value, str) else value


class _StreamResponse(Response):
    def __init__(self, serve: Callable[[Request, Send], Awaitable[None]]) -> None:
        super().__init__()
        self.raw_headers, self._serve = [], serve

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *self.raw_headers]
            await send(message)

        await self._serve(Request(scope, receive), send_with_headers)
        if self.background is not None:
            await self.background()

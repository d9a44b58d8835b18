"""The optional, read-only HTTP endpoint of a process: store queries, metrics and health."""

import base64
import dataclasses
import json
import math
import socket
from collections.abc import Mapping
from typing import Any, Final, NamedTuple, Protocol
from urllib.parse import parse_qsl, unquote

from barnabas import Health
from barnabas.client.properties_file import load_logins
from barnabas.host.net.http_status import HttpStatus
from barnabas.host.net.thread_server import TEXT, Handler, ThreadServer
from barnabas.metrics.http_port import port_metrics
from barnabas.security.basic_auth import basic_user, is_own_host
from barnabas.security.settings import TlsSettings
from barnabas.streams.config import StreamsConfig, split_address
from barnabas.streams.errors import StoreNotAvailable, UnknownStore
from barnabas.streams.overview import overview
from barnabas.streams.queries import Query, QueryResult, ReadOnlyStore, stores_of
from barnabas.streams.status import ProcessStatus, State, metrics_of
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.topology.windows import FOREVER
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import format_address, is_loopback

DEFAULT_LIMIT: Final = 1_000
MAX_LIMIT: Final = 10_000
_PATHS: Final = [
    "/health",
    "/metrics",
    "/topology",
    "/stores",
    "/stores/STORE",
    "/stores/STORE/KEY",
]
_log = get_logger("barnabas.streams")


class Queried(Protocol):
    """What the HTTP endpoint needs from the process that it serves."""

    state: State

    def health(self) -> Health: ...
    def status(self) -> list[ProcessStatus]: ...
    def query(self, query: Query) -> list[QueryResult]: ...


class Reply(NamedTuple):
    """An HTTP response. A `body` that is a string is sent as it is, and anything else as JSON."""

    status: int
    body: object
    location: str | None = None


def plain(value: Any) -> Any:
    """Convert a key or value to types that JSON supports. Bytes become `{"base64": ...}`."""
    if isinstance(value, float) and not math.isfinite(value):
        return str(value)
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, bytes | bytearray):
        return {"base64": base64.b64encode(value).decode()}
    if hasattr(value, "_asdict"):
        value = value._asdict()
    elif hasattr(value, "model_dump"):
        value = value.model_dump()
    elif dataclasses.is_dataclass(value):
        value = {each.name: getattr(value, each.name) for each in dataclasses.fields(value)}
    if isinstance(value, Mapping):
        return {str(name): plain(each) for name, each in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [plain(each) for each in value]
    return str(value)


class Routes:
    """Maps the path and query string of a request to a `Reply`."""

    def __init__(self, process: Queried, plan: TopologyPlan) -> None:
        self._process = process
        self._plan = plan
        self.status = HttpStatus()

    def get(self, target: str) -> Reply:
        """Serve a GET request.

        A lookup of a key that another instance has is redirected to that instance, at most once.
        """
        path, _, query = target.partition("?")
        options = dict(parse_qsl(query))
        try:
            return self._route([unquote(part) for part in path.split("/", 3)[1:]], options)
        except UnknownStore as error:
            return Reply(404, {"error": str(error)})
        except StoreNotAvailable as error:
            if error.owner is None or "redirected" in options:
                return Reply(503, {"error": str(error)})
            location = f"{error.owner}{target}{'&' if query else '?'}redirected=true"
            return Reply(307, {"error": str(error)}, location)
        except (ValueError, TypeError) as error:
            return Reply(400, {"error": str(error)})

    def _route(self, parts: list[str], options: Mapping[str, str]) -> Reply:
        match parts:
            case ["health"]:
                state = self._process.state
                if state is State.RUNNING and not (health := self._process.health()):
                    return Reply(503, {"state": state.name, "reason": health.reason})
                return Reply(200 if state is State.RUNNING else 503, {"state": state.name})
            case ["metrics"]:
                own = metrics_of(self._process.status(), self._process.state)
                return Reply(200, own + port_metrics(self.status))
            case ["topology"]:
                return Reply(200, overview(self._plan, self._process.status()))
            case ["stores"]:
                return Reply(200, {n: spec.kind for n, (_, spec) in stores_of(self._plan).items()})
            case ["stores", name]:
                return Reply(200, _rows(self._store(name, options).all(limit=_limit(options))))
            case ["stores", name, key]:
                return self._lookup(self._store(name, options), key, options)
        return Reply(404, {"error": "There is nothing here.", "paths": _PATHS})

    def _store(self, name: str, options: Mapping[str, str]) -> ReadOnlyStore:
        stale = options.get("stale") == "true"
        return ReadOnlyStore(self._plan, name, self._process.query, stale=stale)

    def _lookup(self, store: ReadOnlyStore, text: str, options: Mapping[str, str]) -> Reply:
        key = _key(store, text, options.get("key"))
        start, end = _number(options, "from", 0), _number(options, "to", FOREVER)
        if store.kind in ("window", "session"):
            find = store.fetch if store.kind == "window" else store.find_sessions
            limit = _limit(options)
            if rows := find(key, start, end, limit=max(limit, 1)):
                return Reply(200, _rows(rows[:limit]))
            span = " in this time range" if options.keys() & {"from", "to"} else ""
            return Reply(404, {"error": f"{store.name!r} has no such key{span}."})
        if store.kind == "versioned":
            found = store.get(key, _number(options, "as_of", FOREVER))
        else:
            found = store.get_with_timestamp(key)
        if found is None:
            return Reply(404, {"error": f"{store.name!r} has no such key."})
        return Reply(200, {"key": key, "value": found.value, "timestamp": found.timestamp})


def _rows(rows: list[tuple[Any, Any]]) -> list[dict[str, Any]]:
    return [{"key": key, "value": value} for key, value in rows]


def _number(options: Mapping[str, str], name: str, default: int, most: int = FOREVER) -> int:
    text = options.get(name, str(default))
    if not (text.isascii() and text.isdigit() and len(text) < 20 and int(text) <= most):
        raise ValueError(f"{name} must be a whole number from 0 to {most}.")
    return int(text)


def _limit(options: Mapping[str, str]) -> int:
    return _number(options, "limit", DEFAULT_LIMIT, MAX_LIMIT)


def _key(store: ReadOnlyStore, text: str, form: str | None) -> Any:
    """Convert the text from a URL to a key of the store.

    `form` says how to parse the text: as "text", "bytes" or "json". Without it, the first of these
    that the store's key serde accepts is used.
    """
    readings: dict[str, Any] = {"text": str, "bytes": str.encode, "json": json.loads}
    if form is not None and form not in readings:
        raise ValueError(f"key must be one of {', '.join(readings)}.")
    for name in [form] if form else readings:
        try:
            key = readings[name](text)
            store.locate(key)
        except StoreNotAvailable:
            # The serde has accepted the key. It is unknown which instance has the key, but it may
            # be this one.
            return key
        except Exception as error:
            problem = error
        else:
            return key
    raise ValueError(f"{text!r} is not a key of {store.name!r}: {problem}")


class _Handler(Handler):
    server: _Server

    def do_GET(self) -> None:
        try:
            reply = self._refusal() or self.server.routes.get(self.path)
            text = isinstance(reply.body, str)
            body = (str(reply.body) if text else json.dumps(plain(reply.body)) + "\n").encode()
        except Exception:
            _log.exception("A query over HTTP failed.")
            reply, text, body = Reply(500, None), True, b"The query failed; see the log.\n"
        headers = {"WWW-Authenticate": 'Basic realm="Streams"'} if reply.status == 401 else {}
        if reply.location is not None:
            headers["Location"] = reply.location
        self.server.routes.status.count(self.path.partition("?")[0], reply.status)
        self.reply(reply.status, body, TEXT if text else "application/json", headers)

    def _refusal(self) -> Reply | None:
        logins, given = self.server.logins, self.headers.get("Authorization", "")
        if logins is not None and self.path != "/health" and basic_user(given, logins) is None:
            return Reply(401, {"error": "A user name and password are required."})
        name, path = self.server.host_name, self.path.partition("?")[0]
        if logins is None and name is None and path not in ("/health", "/metrics"):
            return Reply(403, {"error": "Beyond loopback, this needs a login. Set http.auth.file."})
        if name is None or is_own_host(self.headers.get("Host", "localhost"), name):
            return None
        return Reply(403, {"error": "Use localhost, or name this host in application.server."})


class _Server(ThreadServer):
    def __init__(self, host: str, port: int, routes: Routes, config: StreamsConfig) -> None:
        """Raises `OSError`, or `ValueError` if the logins or the key store cannot be used."""
        self.logins = load_logins(config.http_auth_file) if config.http_auth_file else None
        self.tls: TlsSettings | None = None
        if location := config.http_ssl_keystore_location:
            from barnabas.host.credentials.tls_renewal import ServedCertificate  # slow to import

            password = config.http_ssl_keystore_password
            self.tls = TlsSettings(location, password, key_password=password)
            routes.status.certificate = ServedCertificate(self.tls)
        self.routes = routes
        self.host_name = host if is_loopback(host) else None
        """The name that a request's Host header may have, besides the loopback names.

        It is None if the server listens beyond loopback. Any Host header is then accepted.
        """
        super().__init__(host, port, _Handler, _log.name)

    def secured(self, connection: socket.socket) -> socket.socket:
        if (certificate := self.routes.status.certificate) is None:
            return connection
        certificate.refresh()
        return certificate.context.wrap_socket(connection, True, do_handshake_on_connect=False)


class HttpEndpoint:
    """The HTTP server of one process, which runs in its own threads.

    Each worker process adds its `index` to the configured ports, so that all can listen.
    """

    def __init__(
        self, process: Queried, plan: TopologyPlan, config: StreamsConfig, index: int
    ) -> None:
        """Start to listen. Raises `StreamsError` if the address or the settings cannot be used."""
        host, port = split_address("http.listener", config.http_listener or "")
        port = port and port + index
        try:
            self._server = _Server(host, port, Routes(process, plan), config)
        except ValueError as error:
            raise StreamsError(f"The HTTP endpoint: {str(error).rstrip('.')}.") from None
        except (OSError, OverflowError) as error:
            raise StreamsError(
                f"Cannot listen on {host}:{port}: {error}. Choose another http.listener."
            ) from None
        port = self._server.server_address[1]
        if config.application_server is not None:
            host, port = split_address("application.server", config.application_server)
            port += index
        elif host in ("0.0.0.0", "::"):
            host = socket.gethostname()
        if self._server.host_name is not None:
            self._server.host_name = host
        scheme = "http" if self._server.tls is None else "https"
        self.url = f"{scheme}://{format_address(host, port)}"
        self._server.start()

    def close(self) -> None:
        """Stop listening."""
        self._server.close()

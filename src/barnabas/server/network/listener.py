"""`ListenerContext`: the state that all connections of one open listener share."""

import re
from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Final

from barnabas.ports import Clock, StreamProtocol
from barnabas.ports import Listener as Socket
from barnabas.server.datapath.network.connection import Connection
from barnabas.server.datapath.network.request import API_VERSIONS, ApiRoute
from barnabas.server.network.connection_rate import ConnectionRateLimiter
from barnabas.server.network.transfers import review
from barnabas.server.requests.limits import HEADER_CACHE_BYTES, SCRATCH_BYTES
from barnabas.server.scheduling.scheduler import Scheduler
from barnabas.telemetry import get_logger
from barnabas.wire.apis import keys
from barnabas.wire.errors import ProtocolError
from barnabas.wire.headers import parse_request_header

if TYPE_CHECKING:
    from barnabas.server.authorization.principal import Principal
    from barnabas.server.datapath.network.memory_budget import MemoryBudget
    from barnabas.server.datapath.network.request_times import RequestRecorder
    from barnabas.server.network.connection_limits import ConnectionLimits
    from barnabas.server.requests.quotas import Quotas
    from barnabas.server.security.listener_security import ListenerSecurity

log = get_logger("barnabas.server")

_LOGIN: Final = keys("ApiVersions", "SaslHandshake", "SaslAuthenticate")
_LENGTH: Final = Struct(">h")
#: Matches the client ids of Barnabas's and Kafka's brokers. Such a connection is promoted to the
#: replica traffic class at its first small request, so that a large Fetch never waits for the
#: clients' memory.
_NODE_CLIENT_ID: Final = re.compile(r"broker-\d+-")


class ListenerContext:
    """Dispatch table, limits and open connections of one listener."""

    def __init__(
        self,
        name: str,
        table: dict[tuple[int, int], ApiRoute],
        unsupported_api_versions: ApiRoute,
        *,
        controller: bool,
        principal: Principal,
        max_request_bytes: int,
        budgets: dict[int, MemoryBudget],
        may_act_as_node: Callable[[Connection], bool],
        limits: ConnectionLimits,
        scheduler: Scheduler,
        recorder: RequestRecorder,
        clock: Clock,
        quotas: Quotas,
    ) -> None:
        self.name = name
        self.controller = controller
        self.served_keys = tuple(dict.fromkeys(key for key, _ in table))
        self.table = table
        self.login_table = {key: entry for key, entry in table.items() if key[0] in _LOGIN}
        #: Set on a listener with TLS or SASL.
        self.security: ListenerSecurity | None = None
        self.principal = principal
        self.max_request_bytes = max_request_bytes
        #: The memory budget of each traffic class.
        self.budgets = budgets
        self.may_act_as_node = may_act_as_node
        #: Whether requests are served. Until then, clients can connect but have to wait.
        self.serving = False
        self.when_serving: list[Callable[[], None]] = []
        self.scheduler = scheduler
        self.call_soon = scheduler.soon
        self.record = recorder.record
        self.clock = clock
        self.now_ns = clock.monotonic_ns
        self.scratch = memoryview(bytearray(SCRATCH_BYTES))
        self.connections: dict[Connection, None] = {}
        #: The connections that are not being read, because of a quota or the connection rate.
        self.muted: dict[Connection, None] = {}
        self.socket: Socket | None = None
        #: The number of calls of `sweep`, used as a coarse clock. A connection records it when it
        #: is active.
        self.tick = 0
        #: The number of connections accepted so far, and of those that were closed for being idle.
        self.accepted = self.expired = 0
        self._limits = limits
        self._acceptance = ConnectionRateLimiter(name, limits, quotas, clock)
        self.quotas = quotas
        self._unsupported_api_versions = unsupported_api_versions

    def serve(self) -> None:
        """Start serving requests, beginning with the clients that have connected and are waiting."""
        if self.security is not None and not self.serving:
            self.security.warn_of_no_users()
        self.serving = True
        early, self.when_serving = self.when_serving, []
        for begin in early:
            begin()

    def connect(self) -> StreamProtocol:
        """Protocol factory of the listening socket."""
        connection = Connection(self)
        return connection if self.security is None else self.security.accept(connection)

    def opened(self, connection: Connection) -> str | None:
        """Register a new connection; returns the reason if it is refused."""
        self.connections[connection] = None
        connection.responses.meter = self.quotas.new_meter()
        self.accepted += 1
        refusal = self._limits.admit(self.name, connection.peer[0])
        return refusal or self._acceptance.arrived(connection)

    def lost(self, connection: Connection) -> None:
        """Unregister a connection whose socket has closed."""
        self.connections.pop(connection, None)
        self._limits.leave(self.name, connection.peer[0])
        self._acceptance.left(connection)

    def unknown(self, api_key: int, api_version: int) -> ApiRoute:
        """Return the route for an API or version that this listener does not serve.

        ApiVersions gets a response in any version. Everything else raises `ProtocolError`, which
        closes the connection.
        """
        if api_key == API_VERSIONS:
            return self._unsupported_api_versions
        raise ProtocolError(f"API {api_key} version {api_version} is not served on {self.name}")

    def parse_header(self, connection: Connection, frame: bytes) -> int:
        """Read the client id of a request header and remember it; returns where the body starts."""
        header = parse_request_header(memoryview(frame)[4:])
        connection.client_id = header.client_id
        (length,) = _LENGTH.unpack_from(frame, 12)
        tail = bytes(frame[12 : 14 + max(length, 0)])
        connection.header_tail = tail if len(tail) <= HEADER_CACHE_BYTES else b""
        if self.controller or _NODE_CLIENT_ID.match(header.client_id):
            connection.promote()
        return 4 + header.end

    def sweep(self, idle_ticks: int) -> None:
        """Review the transfers (`transfers.py`), and close idle connections. Called periodically.

        A connection is idle if it was inactive for `idle_ticks` sweeps and has no request in
        progress. A negative `idle_ticks` turns that check off.
        """
        self.tick += 1
        review(self.connections)
        horizon = self.tick - idle_ticks
        if idle_ticks >= 0 and horizon > 0:
            for connection in [
                c for c in self.connections if c.active_tick < horizon and not c.busy
            ]:
                self.expired += 1
                connection.close()

    def close(self) -> None:
        """Stop accepting and close every connection."""
        if self.security is not None:
            self.security.close()
        if self.socket is not None:
            self.socket.close()
        for connection in list(self.connections):
            connection.close()

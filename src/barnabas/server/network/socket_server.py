"""Opens and closes a node's listeners, at the start and when its configuration changes."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple, Protocol

from barnabas.server.authorization.principal import ANONYMOUS
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.endpoints import PROTOCOLS
from barnabas.server.config.endpoints import Endpoint as ListenerConfig
from barnabas.server.config.listener_security import authenticates
from barnabas.server.config.values import ConfigError
from barnabas.server.metadata.image.cluster import Endpoint
from barnabas.server.network.connection_limits import ConnectionLimits
from barnabas.server.network.errors import opening
from barnabas.server.network.listener import ListenerContext
from barnabas.server.scheduling.scheduler import CLIENT
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import is_loopback

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.network.memory_budget import MemoryBudget
    from barnabas.server.datapath.network.request import ApiRoute
    from barnabas.server.datapath.network.request_times import RequestRecorder
    from barnabas.server.internode import Connector
    from barnabas.server.requests.authorization import Authorization
    from barnabas.server.requests.quotas import Quotas

log = get_logger("barnabas.server")


class Tables(Protocol):
    """Builds the dispatch table of a listener."""

    def __call__(self, *, controller: bool, inter_broker: bool) -> dict[tuple[int, int], ApiRoute]:
        """Return the handlers' routes, by API key and version."""


class RequestControls(NamedTuple):
    """The services that authorise, limit and measure requests. All listeners share them."""

    allowed: Authorization
    budgets: dict[int, MemoryBudget]
    quotas: Quotas
    recorder: RequestRecorder


class SocketServer:
    """Opens and closes listeners.

    As in Kafka, a running node opens listeners whose names are added, and closes those that are
    removed. A changed address takes effect at the next start.
    """

    def __init__(
        self,
        node: NodeContext,
        connector: Connector,
        controls: RequestControls,
        tables: Tables,
        unsupported_api_versions: ApiRoute,
        max_connections: int | None,
    ) -> None:
        self.opened: list[ListenerContext] = []
        controls.quotas.listeners = self.opened
        self._node = node
        self._connector = connector
        self._controls = controls
        self._tables = tables
        self._limits = ConnectionLimits(lambda: node.config, max_connections)
        self._unsupported = unsupported_api_versions
        self._addresses: dict[str, ListenerConfig] = {}
        #: The listeners without authentication for which no warning has been logged yet.
        self._unprotected: list[str] = []
        self._serving = False
        self._following = self._changed = False
        self._closed = False

    async def open_for_controller(self) -> None:
        """Open the controller's listeners and serve them at once. Raises `CannotListen`."""
        for endpoint in self._node.config.controller_listeners:
            with opening(str(endpoint)):
                (await self._open(endpoint, self._tables)).serve()
        if "broker" not in self._node.config.process_roles:
            self._warn_of_unprotected()

    async def open(self) -> None:
        """Open the remaining listeners, whose clients wait until `serve`. Raises `CannotListen`."""
        for endpoint in list(self._new()):
            with opening(str(endpoint)):
                await self._open(endpoint, self._tables)
        self._warn_of_unprotected()
        self._log_nat_hint()

    async def open_extra(self, name: str, tables: Tables) -> ListenerContext:
        """Open an extra listener that is not in the configuration, on a free port. Raises
        `OSError`.

        It has the host and the security settings of the first listener, and the handlers of
        `tables`.
        """
        first = self._node.config.listeners[0]
        return await self._open(first._replace(name=name, port=0), tables, first.name)

    def serve(self) -> None:
        """Start serving requests on all listeners, including any that are opened later."""
        self._serving = True
        for context in self.opened:
            context.serve()

    def advertised(self, hostname: str, *, controller: bool) -> list[Endpoint]:
        """The advertised endpoints, with the ports that are really bound.

        `hostname` is used as the host of a listener that is bound to all addresses.
        """
        config = self._node.config
        advertised = config.advertised_listeners or config.listeners
        bound = {c.name: c.socket.address[1] for c in self.opened if c.socket is not None}
        return [
            Endpoint(
                each.name,
                hostname if each.everywhere else each.host or hostname,
                each.port or bound.get(each.name, 0),
                PROTOCOLS.index(each.protocol),
            )
            for each in _of_kind(advertised, config, controller)
            or _of_kind(config.listeners, config, controller)
        ]

    def sweep(self, idle_ticks: int) -> None:
        """Run the periodic check of all connections (`ListenerContext.sweep`)."""
        muted_bytes = sum(m.held for context in self.opened for m in context.muted)
        self._controls.budgets[CLIENT].set_apart(muted_bytes)
        for context in self.opened:
            context.sweep(idle_ticks)

    def close(self) -> None:
        """Close every listener and all connections, permanently."""
        self._closed = True
        for context in self.opened:
            context.close()

    def _warn_of_unprotected(self) -> None:
        if self._unprotected:
            log.warning(
                "listener %s is open beyond this machine without authentication: anyone who "
                "reaches it may use it; `barnabas start --secure` sets up TLS and logins",
                " and ".join(self._unprotected),
            )
            self._unprotected.clear()

    def _log_nat_hint(self) -> None:
        """Log how to advertise an external address, which the node cannot discover itself."""
        bound = {c.name: c.socket.address[1] for c in self.opened if c.socket is not None}
        for advertised in self._node.config.advertised_broker_listeners:
            if advertised.everywhere and advertised.name in bound:
                log.info(
                    "listener %s: clients are told the address that they have reached; behind NAT "
                    "or a mapped port, start with --advertise HOST:%d, using the external host and port",
                    advertised.name,
                    advertised.port or bound[advertised.name],
                )

    # -- changes ---------------------------------------------------------------------------------

    def changed(self) -> None:
        """Open and close listeners to match a changed configuration."""
        self._changed = True
        if not self._following and self._serving and not self._closed:
            self._following = True
            self._node.spawn(self._follow())

    async def _follow(self) -> None:
        try:
            while self._changed:
                self._changed = False
                self._close_gone()
                for endpoint in self._new():
                    try:
                        await self._open(endpoint, self._tables)
                    except (OSError, ConfigError) as error:
                        log.error("listener %s can't be opened: %s", endpoint, error)
                self._warn_of_unprotected()
        finally:
            self._following = False

    def _close_gone(self) -> None:
        wanted = {endpoint.name for endpoint in self._node.config.listeners}
        gone = self._addresses.keys() - wanted
        for context in [c for c in self.opened if c.name in gone]:
            log.info("listener %s is closed", self._addresses.pop(context.name))
            self.opened.remove(context)
            context.close()

    def _new(self) -> Iterator[ListenerConfig]:
        for endpoint in self._node.config.listeners:
            old = self._addresses.get(endpoint.name)
            if old is None:
                yield endpoint
            elif old != endpoint:
                log.warning("listener %s becomes %s when the node starts again", old, endpoint)

    async def _open(
        self, endpoint: ListenerConfig, tables: Tables, secured_as: str | None = None
    ) -> ListenerContext:
        node, config, controls = self._node, self._node.config, self._controls
        controller = endpoint.name in config.controller_listener_names
        context = ListenerContext(
            endpoint.name,
            tables(
                controller=controller,
                inter_broker=endpoint.name == config.inter_broker_listener_name,
            ),
            self._unsupported,
            controller=controller,
            principal=ANONYMOUS,
            max_request_bytes=config.get_int("socket.request.max.bytes"),
            budgets=controls.budgets,
            may_act_as_node=controls.allowed.cluster_action,
            limits=self._limits,
            scheduler=node.scheduler,
            recorder=controls.recorder,
            clock=node.clock,
            quotas=controls.quotas,
        )
        if endpoint.protocol != "PLAINTEXT":
            from barnabas.server.security.listener_security import ListenerSecurity

            context.security = ListenerSecurity(node, self._connector, secured_as or endpoint.name)
            await context.security.load()
        context.socket = await node.ports.network.listen(
            endpoint.host or "",
            endpoint.port,
            context.connect,
            backlog=config.get_int("socket.listen.backlog.size"),
        )
        if self._closed:
            context.close()
            return context
        if tables is self._tables:
            self._addresses[endpoint.name] = endpoint
            if not (is_loopback(context.socket.address[0]) or authenticates(config, endpoint.name)):
                self._unprotected.append(str(endpoint))
        self.opened.append(context)
        if self._serving:
            context.serve()
        return context


def _of_kind(
    endpoints: tuple[ListenerConfig, ...], config: BrokerConfig, controller: bool
) -> list[ListenerConfig]:
    return [e for e in endpoints if (e.name in config.controller_listener_names) == controller]

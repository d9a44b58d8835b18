"""The node's HTTP port for metrics and health checks. Imported only if the port is configured."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING

from barnabas import __version__
from barnabas.metrics import prometheus
from barnabas.metrics.http_port import certificate_samples
from barnabas.metrics.names import Sample
from barnabas.ports import Ports, Timer, Usage
from barnabas.security.settings import tls_settings
from barnabas.server.config.own import METRICS_AUTH_FILE, METRICS_LISTENER, METRICS_TLS
from barnabas.server.config.values import ConfigError
from barnabas.server.log.sizes import learn_sizes
from barnabas.server.monitoring import health, peer_logins, restart_checks
from barnabas.server.monitoring.http import HttpServer, Page, Route
from barnabas.server.monitoring.metrics import (
    cluster,
    coordinators,
    events,
    process,
    replication,
    share,
    storage,
    traffic,
)
from barnabas.server.monitoring.metrics.tiers import tiered_storage
from barnabas.server.network.errors import opening
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.host.credentials.tls_renewal import ServedCertificate
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.node import Node

log = get_logger("barnabas.http")

#: How often the logins and the key store are read again.
RELOAD_MS = 60_000


class Monitor:
    """Serves one node's metrics and health checks, from before log recovery until the node stops."""

    def __init__(self, config: BrokerConfig, ports: Ports) -> None:
        self._config = config
        self._ports = ports
        self._server = HttpServer({}, ports.clock)
        self._certificate: ServedCertificate | None = None
        self._timer: Timer | None = None
        self._closed = False

    async def listen(self, routes: Mapping[str, Route]) -> tuple[str, int] | None:
        """Open the port if one is configured, and return its address.

        Raises `CannotListen` or `ConfigError`.
        """
        config = self._config
        if (address := config.metrics_listener) is None:
            return None
        self._server.routes, self._server.probes = routes, routes.keys() - {"/metrics"}
        with opening(f"{config.get_str(METRICS_LISTENER)} for metrics"):
            if config.get_str(METRICS_AUTH_FILE) or config.get_bool(METRICS_TLS):
                await self._ports.executor.run(self._read_secrets)
                self._reload_later()
            return await self._server.listen(self._ports.network, *address)

    def _read_secrets(self) -> None:
        """Read the logins and the key store. Blocks. Raises `ConfigError`."""
        from barnabas.client.properties_file import load_logins
        from barnabas.host.credentials.tls_renewal import ServedCertificate
        from barnabas.host.net.tls import TlsStream

        config = self._config
        try:
            if path := config.get_str(METRICS_AUTH_FILE):
                self._server.logins = load_logins(path)
            if config.get_bool(METRICS_TLS):
                settings = tls_settings(config.originals)
                self._certificate = self._certificate or ServedCertificate(settings)
                self._certificate.refresh(settings)
                context = self._certificate.context
                self._server.secure = lambda protocol: TlsStream(protocol, context, None)
        except ValueError as error:
            raise ConfigError(f"The metrics port: {str(error).rstrip('.')}.") from None

    def _reload_later(self, _: None = None, error: BaseException | None = None) -> None:
        if error is not None:
            log.warning("%s It keeps its former logins and certificate.", error)
        if not self._closed:
            reload = partial(self._ports.executor.submit, self._read_secrets, self._reload_later)
            self._timer = self._ports.clock.call_later(RELOAD_MS, reload)

    def samples(self) -> list[Sample]:
        """The metrics of this port's own certificate."""
        own = self._certificate
        return [] if own is None else certificate_samples("metrics", own.expires_ms, own.error)

    def close(self) -> None:
        """Close the port and its connections."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._server.close()


class NodePages:
    """The HTTP pages of one `Node`: its metrics and health checks. `routes` has them by path.

    `of_port` returns the metrics of the monitoring port's own certificate (`Monitor.samples`),
    which `/metrics` adds to those of the listeners.
    """

    def __init__(
        self, node: Node, ports: Ports, of_port: Callable[[], list[Sample]] = list
    ) -> None:
        self._of_port = of_port
        self._node = node
        self._ports = ports
        self.routes: dict[str, Route] = {
            "/metrics": self._metrics,
            "/livez": self._livez,
            "/readyz": self._readyz,
            "/in-sync": self._in_sync,
            "/can-stop": self._can_stop,
        }

    async def _livez(self) -> Page:
        """Serve the liveness check. It fails only after a fatal error of the node.

        That a response arrives at all shows that the event loop is running.
        """
        failed = self._node.failed
        if failed is not None and failed.done():
            return Page(503, f"FAIL the node stops: {failed.result()}\n".encode())
        return Page(200, b"ok   the event loop turns\n")

    async def _readyz(self) -> Page:
        return _verdict(health.readiness(self._node))

    async def _in_sync(self) -> Page:
        logins = await peer_logins.logins_from_peers(self._node)
        return _verdict(restart_checks.in_sync(self._node) + logins)

    async def _can_stop(self) -> Page:
        costs, logins = await asyncio.gather(
            restart_checks.can_stop(self._node), peer_logins.logins_to_peers(self._node)
        )
        return _verdict(costs + logins)

    async def _metrics(self) -> Page:
        ports, node = self._ports, self._node
        usage = await ports.executor.run(ports.machine.usage)
        space: storage.Volumes = {}
        if node.manager is not None:
            manager = node.manager
            space = await ports.executor.run(lambda: storage.volumes(manager))
            logs = list(node.manager.logs.values())
            await learn_sizes(logs, ports.disk, ports.executor, lambda: ports.clock.sleep(0))
        families = self._families(usage, space)
        if node.serves and (queues := share.queue_ids(node.broker.image)):
            counts = await node.broker.shares.backlog.of_queues(queues)
            families = chain(families, share.jobs(counts, node.broker.image))
        return Page(200, prometheus.pieces(families), prometheus.CONTENT_TYPE)

    def _families(self, usage: Usage, space: storage.Volumes) -> Iterator[str]:
        node, clock = self._node, self._ports.clock
        now_ms = clock.monotonic_ms()
        yield from process.process(usage)
        yield from process.loop(node.watch, now_ms)
        yield from cluster.broker_state(node.config, node.cluster_id, __version__, node.stage)
        if node.manager is not None:
            yield from storage.directories(node.manager, space)
            yield from storage.logs(node.manager)
            if node.cleaner is not None:
                yield from storage.cleaner(node.manager, node.cleaner)
            yield from storage.writer(node.manager, self._ports.executor, now_ms)
        if node.serves:
            broker = node.broker
            yield from cluster.quorum(broker.metadata, clock.wall_ms())
            yield from cluster.controller(broker.image)
            yield from cluster.controller_events(broker.controller_role)
            yield from cluster.balancer(broker.controller_role)
            broken = () if node.manager is None else node.manager.replicas.broken
            yield from cluster.replicas(broker.context, broker.partitions, broken)
            yield from cluster.open_transactions(broker.partitions)
            yield from replication.replication(broker.replication, broker.topic_counters)
            if broker.tiers is not None:
                yield from tiered_storage(broker.tiers)
            yield from coordinators.coordinators(broker.coordinators, now_ms)
            yield from coordinators.queues(broker.coordinators, broker.image)
            if broker.used_shares is not None:
                yield from share.share(broker.used_shares.sessions)
            if broker.used_events is not None:
                yield from events.events([*broker.used_events.partitions.values()])
            yield from traffic.topics(broker.topic_counters)
            yield from traffic.requests(broker.recorder, node.listeners, now_ms)
            yield from traffic.certificates(node.listeners, self._of_port())
            yield from traffic.connections(
                broker.memory, broker.sessions, node.listeners, node.watch
            )


def _verdict(checks: list[health.Check]) -> Page:
    return Page(200 if all(check.ok for check in checks) else 503, health.page(checks))

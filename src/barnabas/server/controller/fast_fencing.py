"""Fences a broker whose process has died, without waiting for its session to expire.

When a broker's heartbeat connection closes, the controller *probes* the broker by connecting to its
port. A refused connection means that the process is gone, and the broker is fenced.

No replication guarantee depends on the session timeout. So a mistaken fencing is safe for acks=all,
and the broker's next heartbeat undoes it. It can lose acks=1 writes, though. Three rules keep
mistakes rare, and limit their harm:

* A refusal counts only at a *verified* address, one that has accepted a connection in this broker
  epoch. A firewall refuses connections to live brokers too.
* After one fast fencing there is no other until that broker has registered again, or its session
  timeout has passed.
* Until then the controller holds no automatic unclean election, for any partition.

A power cut, a broken link or a frozen process causes no refusal. The session timeout handles those.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from barnabas.server.metadata.controller.broker_changes import fence_broker
from barnabas.server.metadata.controller.decision import Decision
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.internode import Connector
    from barnabas.server.metadata.controller.decision import ControllerSettings
    from barnabas.server.metadata.controller.sessions import BrokerSessions
    from barnabas.server.metadata.image import BrokerRegistration, MetadataImage

log = get_logger("barnabas.controller")

#: The delay before each attempt to verify a new broker's address. Several attempts are needed
#: because Apache Kafka opens its ports only after it is unfenced.
VERIFY_AFTER_MS: Final = (0, 500, 2_000, 10_000)


class FastFencing:
    """Watches heartbeat connections and probes the brokers' ports."""

    def __init__(
        self,
        node: NodeContext,
        settings: ControllerSettings,
        connector: Connector,
        sessions: BrokerSessions,
        elect_unclean: Callable[[], Awaitable[None]],
    ) -> None:
        self._node = node
        #: The controller's settings, with which unclean elections wait for `_one_is_pending`.
        self.settings = settings._replace(holds_unclean=self._one_is_pending)
        self._connector = connector
        self._sessions = sessions
        self._elect_unclean = elect_unclean
        self._connections: dict[int, Connection] = {}
        #: By broker id, `_tried` has the broker epoch whose verification was started. `_verified`
        #: has the epoch, host and port that accepted a connection.
        self._tried: dict[int, int] = {}
        self._verified: dict[int, tuple[int, str, int]] = {}
        self._probing: set[int] = set()
        #: The id, broker epoch and time of the last fast fencing.
        self._last: tuple[int, int, int] | None = None
        self._stopped = False

    def stop(self) -> None:
        """Start no more probes."""
        self._stopped = True

    def follow(self, image: MetadataImage) -> None:
        """Verify the addresses of newly unfenced brokers.

        Standby controllers do this too, so that they are ready when they become active.
        """
        brokers = image.cluster.brokers
        for gone in [broker_id for broker_id in self._tried if broker_id not in brokers]:
            del self._tried[gone]
            self._verified.pop(gone, None)
        for each in brokers.values():
            if each.id == self._node.node_id or each.fenced or self._stopped:
                continue
            if self._tried.get(each.id) != each.epoch:
                self._tried[each.id] = each.epoch
                self._node.spawn(self._verify(each))

    async def _verify(self, registration: BrokerRegistration) -> None:
        node = self._node
        between = node.config.inter_broker_listener_name
        endpoint = registration.endpoint(between) or next(iter(registration.endpoints), None)
        if endpoint is None:
            return
        for pause_ms in VERIFY_AFTER_MS:
            if pause_ms:
                await node.clock.sleep(pause_ms)
            if self._tried.get(registration.id) != registration.epoch:
                return
            if await self._connector.probe(endpoint.host, endpoint.port):
                self._verified[registration.id] = (registration.epoch, endpoint.host, endpoint.port)
                return

    def has_verified(self, broker_id: int) -> bool:
        """Whether a broker's address is verified for its current epoch."""
        registration = self._node.image.cluster.brokers.get(broker_id)
        epoch = self._verified.get(broker_id, (-1,))[0]
        return registration is not None and registration.epoch == epoch

    async def unreachable(self) -> set[int]:
        """The brokers whose verified address does not accept a connection now."""
        known = {each: at[1:] for each, at in self._verified.items() if self.has_verified(each)}
        probe = self._connector.probe
        answers = await asyncio.gather(*(probe(*address) for address in known.values()))
        return {each for each, answer in zip(known, answers, strict=True) if not answer}

    def check_unconnected(self) -> None:
        """Probe the brokers that have no heartbeat connection to this controller.

        On a new active controller that is all of them. This matters because the former controller's
        process may have held a broker, which died with it.
        """
        for broker_id in self._node.image.cluster.brokers:
            if not self.is_connected(broker_id):
                self._suspect(broker_id)

    def heard(self, broker_id: int, connection: Connection) -> None:
        """Note that a valid heartbeat arrived on `connection`, and probe the broker if that closes."""

        def lost() -> None:
            if self._connections.get(broker_id) is connection:
                del self._connections[broker_id]
                self._suspect(broker_id)

        if self._connections.get(broker_id) is not connection:
            self._connections[broker_id] = connection
            if connection.closed:
                lost()
            else:
                connection.on_lost = lost

    def is_connected(self, broker_id: int) -> bool:
        """Whether the connection of a broker's last heartbeat is still open."""
        connection = self._connections.get(broker_id)
        return connection is not None and not connection.closed

    def _suspect(self, broker_id: int) -> None:
        node = self._node
        registration = node.image.cluster.brokers.get(broker_id)
        epoch, host, port = self._verified.get(broker_id, (-1, "", 0))
        if registration is None or registration.fenced or registration.epoch != epoch:
            return
        if node.metadata.active and broker_id not in self._probing and not self._stopped:
            self._probing.add(broker_id)
            node.spawn(self._probe(broker_id, epoch, host, port))

    async def _probe(self, broker_id: int, epoch: int, host: str, port: int) -> None:
        node, sessions = self._node, self._sessions
        heartbeats = sessions.heartbeats(broker_id)
        try:
            if not await self._connector.refuses(host, port):
                return
        finally:
            self._probing.discard(broker_id)

        def decide(image: MetadataImage) -> Decision[bool]:
            if sessions.heartbeats(broker_id) != heartbeats or not _is_up(image, broker_id, epoch):
                return Decision((), False)
            if self._one_is_pending(image):
                return Decision((), False)
            self._last = (broker_id, epoch, node.clock.monotonic_ms())
            sessions.end(broker_id)
            log.warning("broker %d is fenced: %s:%d refuses connections", broker_id, host, port)
            records = fence_broker(image, self.settings, broker_id)
            return Decision(records, True, atomic=False)

        with suppress(KafkaError):  # if deposed, the next controller probes again
            if await node.metadata.submit(decide, urgent=True):
                await node.clock.sleep(sessions.timeout_of(broker_id))
                await self._elect_unclean()

    def _one_is_pending(self, image: MetadataImage) -> bool:
        """Whether the last fast fencing is still unconfirmed.

        It is confirmed when a new process of that broker registers, or the session timeout passes.
        """
        if self._last is None:
            return False
        broker_id, epoch, at_ms = self._last
        registration = image.cluster.brokers.get(broker_id)
        recent = self._node.clock.monotonic_ms() - at_ms < self._sessions.timeout_of(broker_id)
        return recent and registration is not None and registration.epoch == epoch


def _is_up(image: MetadataImage, broker_id: int, epoch: int) -> bool:
    registration = image.cluster.brokers.get(broker_id)
    return registration is not None and registration.epoch == epoch and not registration.fenced

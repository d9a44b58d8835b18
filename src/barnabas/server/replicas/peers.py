"""`BrokerPeers`: this broker's connections to the other brokers."""

from barnabas.server.context import NodeContext
from barnabas.server.internode import Connector, Peer
from barnabas.wire.errors import ErrorCode, KafkaError


class BrokerPeers:
    """Creates connections to other brokers, and keeps the shared ones between `open` and `close`."""

    def __init__(self, node: NodeContext, connector: Connector) -> None:
        self._node = node
        self._connector = connector
        self._peers: dict[tuple[int, str], Peer] = {}
        self._open = False

    def open(self) -> None:
        """Allow shared connections. The broker must be registered."""
        self._open = True

    def peer(self, broker_id: int, purpose: str) -> Peer:
        """A new connection to a broker's inter-broker listener. Raises `KafkaError`."""
        listener = self._node.config.inter_broker_listener_name
        known = self._node.image.cluster.brokers.get(broker_id)
        endpoint = None if known is None else known.endpoint(listener)
        if endpoint is None:
            raise KafkaError(
                ErrorCode.LISTENER_NOT_FOUND,
                f"broker {broker_id} has no listener named {listener}; give all brokers the same "
                "inter.broker.listener.name",
            )
        return self._connector.peer(listener, endpoint.host, endpoint.port, purpose=purpose)

    def shared_peer(self, broker_id: int, purpose: str) -> Peer:
        """The shared connection to a broker for `purpose`. Raises `KafkaError`.

        The connection is closed when that broker is fenced, so that no request keeps waiting for a
        frozen process.
        """
        if not self._open:
            raise KafkaError(ErrorCode.BROKER_NOT_AVAILABLE)
        key = (broker_id, purpose)
        if key not in self._peers:
            self._peers[key] = self.peer(broker_id, purpose)
        return self._peers[key]

    def disconnect(self, broker_id: int) -> None:
        """Close the shared connections to one broker."""
        for key in [key for key in self._peers if key[0] == broker_id]:
            self._peers.pop(key).close()

    def close(self) -> None:
        """Close all shared connections."""
        self._open = False
        for peer in self._peers.values():
            peer.close()
        self._peers.clear()

"""The limits on the number of connections, and on the rate at which they are created.

`max.connections` and `max.connection.creation.rate` can be set for the node and for each listener.
`max.connections.per.ip` and its overrides apply to each client address. All of them are dynamic,
and are read again for each new connection.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from math import inf
from typing import Final

from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.checks import connection_overrides
from barnabas.server.quotas.addresses import canonical_address

MAX_CONNECTIONS: Final = "max.connections"
PER_IP: Final = "max.connections.per.ip"
OVERRIDES: Final = "max.connections.per.ip.overrides"
RATE: Final = "max.connection.creation.rate"
NO_LIMIT: Final = 2**31 - 1
#: The connections that a listener for other nodes accepts even if clients use all file descriptors.
RESERVED: Final = 16


class ConnectionLimits:
    """Counts the connections of all listeners of a node, and refuses those over a limit.

    `most` is the number of file descriptors that connections may use, or `None` for no limit.

    At `max.connections`, Kafka stops accepting, and further clients wait in the kernel's queue.
    Barnabas closes them immediately, as both do above `max.connections.per.ip`.

    Controller listeners are exempt from the node-wide limits. So is the inter-broker listener,
    unless it is the only broker listener.
    """

    def __init__(self, config: Callable[[], BrokerConfig], most: int | None = None) -> None:
        self._config = config
        self._most = most
        self._by_address: Counter[str] = Counter()
        self._by_listener: Counter[str] = Counter()
        self._total = 0
        self._overrides_text = ""
        self._overrides: Mapping[str, int] = {}

    def admit(self, listener: str, address: str) -> str | None:
        """Count a new connection. Returns the reason to refuse it, or None.

        Call `leave` when the connection closes, even if it was refused.
        """
        self._total += 1
        self._by_listener[listener] += 1
        self._by_address[address] += 1
        config = self._config()
        reserved = self._by_listener[listener] <= RESERVED and _protected(config, listener)
        if self._most is not None and self._total > self._most and not reserved:
            return f"the limit on open files allows only {self._most} connections"
        limit = config.get_int(MAX_CONNECTIONS)
        if self._total > limit and not _protected(config, listener):
            return f"{MAX_CONNECTIONS}={limit} is reached"
        limit = _of_listener(config, listener, MAX_CONNECTIONS)
        if self._by_listener[listener] > limit:
            return f"{MAX_CONNECTIONS}={limit} of listener {listener} is reached"
        limit = self._per_address(config, address)
        if self._by_address[address] > limit:
            return f"{PER_IP}={limit} is reached"
        return None

    def leave(self, listener: str, address: str) -> None:
        """Stop counting a connection that has closed."""
        self._total -= 1
        for counts, key in ((self._by_listener, listener), (self._by_address, address)):
            counts[key] -= 1
            if not counts[key]:
                del counts[key]

    def rates(self, listener: str) -> tuple[float, float]:
        """The limits on new connections per second, for the node and for the listener."""
        config = self._config()
        node = NO_LIMIT if _protected(config, listener) else config.get_int(RATE)
        own = _of_listener(config, listener, RATE)
        return (inf if node == NO_LIMIT else node, inf if own == NO_LIMIT else own)

    def queue(self) -> int:
        """How many new connections may wait because of the rate limit."""
        return self._config().get_int("socket.listen.backlog.size")

    def _per_address(self, config: BrokerConfig, address: str) -> int:
        text = config.get_str(OVERRIDES)
        if text != self._overrides_text:
            self._overrides_text = text
            self._overrides = {
                canonical_address(host) or host: limit
                for host, limit in connection_overrides(text).items()
            }
        default = config.get_int(PER_IP)
        if not self._overrides:
            return default
        return self._overrides.get(canonical_address(address) or address, default)


def _protected(config: BrokerConfig, listener: str) -> bool:
    """Whether a listener is for other nodes only, and so is exempt from the node-wide limits."""
    if listener in config.controller_listener_names:
        return True
    return len(config.broker_listeners) > 1 and listener == config.inter_broker_listener_name


def _of_listener(config: BrokerConfig, listener: str, name: str) -> int:
    own = f"listener.name.{listener.lower()}.{name}"
    return config.get_int(own if config.is_set(own) else name)

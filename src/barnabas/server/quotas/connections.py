"""Limits the rate of new connections for the node, for each listener and for each IP (KIP-612)."""

from collections.abc import Mapping
from math import inf
from typing import Final

from barnabas.server.quotas.addresses import canonical_address
from barnabas.server.quotas.keys import CONNECTION_CREATION_RATE, IP, QuotaEntity
from barnabas.server.quotas.rate import Rate

#: The most addresses whose rates are tracked; the oldest entry is evicted. An attacker with more
#: addresses is still held to the node's connection rate.
ADDRESSES_MAX: Final = 10_000
#: How many addresses one call of `sweep` checks.
SWEPT: Final = 64


class ConnectionRates:
    """Measures connection rates, and delays or refuses connections that exceed a limit.

    No delay is longer than one quota window.
    """

    __slots__ = (
        "_addresses",
        "_default",
        "_limits",
        "_listeners",
        "_node",
        "_samples",
        "_window_ms",
    )

    def __init__(self, samples: int, window_ms: int) -> None:
        self._samples = samples
        self._window_ms = window_ms
        self._node = Rate(samples, window_ms)
        self._listeners: dict[str, Rate] = {}
        self._addresses: dict[str, Rate] = {}
        self._limits: dict[str, float] = {}
        self._default = inf

    def set(self, entities: Mapping[QuotaEntity, Mapping[str, float]]) -> list[str]:
        """Replace all address quotas. Returns the names that are not IP addresses."""
        self._limits = {}
        self._default = inf
        unknown: list[str] = []
        for entity, values in entities.items():
            limit = values.get(CONNECTION_CREATION_RATE)
            if limit is None or len(entity) != 1 or entity[0][0] != IP or not limit > 0:
                continue
            name = entity[0][1]
            address = None if name is None else canonical_address(name)
            if name is None:
                self._default = limit
            elif address is None:
                unknown.append(name)
            else:
                self._limits[address] = limit
        return unknown

    def wait_ms(self, listener: str, node_limit: float, listener_limit: float, now_ms: int) -> int:
        """Count a new connection, and return the ms that it must wait before it is served."""
        rate = self._listeners.get(listener)
        if rate is None:
            rate = self._listeners[listener] = Rate(self._samples, self._window_ms)
        self._node.add(1, now_ms)
        rate.add(1, now_ms)
        return max(
            self._node.throttle_ms(node_limit, now_ms, self._window_ms),
            rate.throttle_ms(listener_limit, now_ms, self._window_ms),
        )

    def refuse_ms(self, listener: str, address: str, now_ms: int) -> int:
        """Count a connection against its address's quota. Call this after `wait_ms`.

        Returns 0 if the connection may stay. Otherwise it is removed from all the rates again, and
        must be closed after the returned number of ms.
        """
        if not self._limits and self._default == inf:
            return 0
        address = canonical_address(address) or address
        limit = self._limits.get(address, self._default)
        if limit == inf:
            return 0
        rate = self._addresses.get(address)
        if rate is None:
            if len(self._addresses) >= ADDRESSES_MAX:
                del self._addresses[next(iter(self._addresses))]
            rate = self._addresses[address] = Rate(self._samples, self._window_ms)
        rate.add(1, now_ms)
        refused_ms = rate.throttle_ms(limit, now_ms, self._window_ms)
        if refused_ms:
            rate.add(-1, now_ms)
            self._node.add(-1, now_ms)
            self._listeners[listener].add(-1, now_ms)
        return refused_ms

    def sweep(self, now_ms: int) -> None:
        """Forget some of the addresses that are idle."""
        addresses = self._addresses
        for address in [key for key, _ in zip(addresses, range(SWEPT), strict=False)]:
            rate = addresses.pop(address)
            if not rate.idle(now_ms):
                addresses[address] = rate

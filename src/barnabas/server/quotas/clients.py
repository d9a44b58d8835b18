"""Measures the usage of clients against their quotas, and computes their throttle times.

A *gauge* measures one usage: it is a `Rate` for bytes and processing time, and a `TokenBucket` for
partition mutations. Clients that share a limit share a gauge, whose key is their `Limit.sharers`.
"""

from collections.abc import Mapping
from math import inf
from typing import Final, Generic, Protocol, TypeVar

from barnabas.server.quotas.bucket import TokenBucket
from barnabas.server.quotas.keys import (
    CONSUMER_BYTE_RATE,
    CONTROLLER_MUTATION_RATE,
    PRODUCER_BYTE_RATE,
    REQUEST_PERCENTAGE,
    QuotaEntity,
)
from barnabas.server.quotas.limits import Limits
from barnabas.server.quotas.rate import MAX_THROTTLE_MS, Rate

#: The most gauges for one kind of quota. A limit is needed because a client that changes its client
#: id for every request gets a new gauge each time. The gauge that was added or checked least
#: recently is evicted.
GAUGES_MAX: Final = 10_000
#: How many gauges one call of `sweep` checks. Successive calls go through all of them in turn.
SWEPT: Final = 64


class Idle(Protocol):
    """A gauge that can be dropped when idle."""

    def idle(self, now_ms: int) -> bool:
        """Whether the gauge is equivalent to a new one."""


G = TypeVar("G", bound=Idle)


class Gauges(Generic[G]):
    """A table of at most `GAUGES_MAX` gauges, keyed by the (user, client id) that shares each."""

    __slots__ = ("by_sharers",)

    def __init__(self) -> None:
        self.by_sharers: dict[tuple[str, str], G] = {}

    def add(self, sharers: tuple[str, str], gauge: G) -> None:
        """Add a gauge, evicting one if the table is full."""
        if len(self.by_sharers) >= GAUGES_MAX:
            del self.by_sharers[next(iter(self.by_sharers))]
        self.by_sharers[sharers] = gauge

    def sweep(self, now_ms: int) -> None:
        """Check the next `SWEPT` gauges, and drop the idle ones."""
        gauges = self.by_sharers
        for sharers in [key for key, _ in zip(gauges, range(SWEPT), strict=False)]:
            gauge = gauges.pop(sharers)
            if not gauge.idle(now_ms):
                gauges[sharers] = gauge


class RateQuota:
    """A quota on a rate: bytes per second, or a percentage of the event loop's time."""

    __slots__ = ("_longest_ms", "_rates", "_samples", "_window_ms", "limits")

    def __init__(self, samples: int, window_ms: int, longest_ms: int = MAX_THROTTLE_MS) -> None:
        self._samples = samples
        self._window_ms = window_ms
        self._longest_ms = longest_ms
        self._rates: Gauges[Rate] = Gauges()
        self.limits = Limits()

    def add(self, user: str, client_id: str, value: float, now_ms: int) -> int:
        """Add `value` to a client's usage, and return its throttle time in ms."""
        limit = self.limits.of(user, client_id)
        if limit is None:
            return 0
        rate = self._rates.by_sharers.get(limit.sharers)
        if rate is None:
            rate = Rate(self._samples, self._window_ms)
            self._rates.add(limit.sharers, rate)
        rate.add(value, now_ms)
        return rate.throttle_ms(limit.value, now_ms, self._longest_ms)

    def take_back(self, user: str, client_id: str, value: float, now_ms: int) -> None:
        """Undo a recent `add` for something that was not used after all."""
        limit = self.limits.of(user, client_id)
        rate = None if limit is None else self._rates.by_sharers.get(limit.sharers)
        if rate is not None:
            rate.add(-value, now_ms)

    def largest(self, user: str, client_id: str) -> float:
        """The largest amount that an idle client can use in one burst without being throttled."""
        limit = self.limits.of(user, client_id)
        if limit is None:
            return inf
        return limit.value * (self._samples - 1) * self._window_ms / 1000

    def sweep(self, now_ms: int) -> None:
        """Forget clients that are idle."""
        self._rates.sweep(now_ms)


class MutationQuota:
    """A quota on the number of partitions that are created or deleted per second (KIP-599)."""

    __slots__ = ("_buckets", "_burst_s", "limits")

    def __init__(self, samples: int, window_ms: int) -> None:
        self._burst_s = samples * window_ms / 1000
        self._buckets: Gauges[TokenBucket] = Gauges()
        self.limits = Limits()

    def take(self, user: str, client_id: str, partitions: int, now_ms: int, *, strict: bool) -> int:
        """Charge for `partitions` mutations, and return the client's throttle time in ms.

        With `strict`, a client that is already over the limit gets a throttle time and is not
        charged, because the caller refuses its request. The request that crosses the limit is
        charged but not throttled. Without `strict`, every request is charged.
        """
        limit = self.limits.of(user, client_id)
        if limit is None:
            return 0
        bucket = self._buckets.by_sharers.get(limit.sharers)
        if bucket is None:
            bucket = TokenBucket(self._burst_s, limit.value, now_ms)
            self._buckets.add(limit.sharers, bucket)
        if strict:
            throttle_ms = bucket.throttle_ms(limit.value, now_ms)
            if not throttle_ms:
                bucket.take(partitions, limit.value, now_ms)
            return throttle_ms
        bucket.take(partitions, limit.value, now_ms)
        return bucket.throttle_ms(limit.value, now_ms)

    def sweep(self, now_ms: int) -> None:
        """Forget clients that are idle."""
        self._buckets.sweep(now_ms)


class ClientQuotas:
    """All quotas of users and client ids on one node. `active` is true if any limit is set."""

    __slots__ = ("active", "fetch", "mutations", "produce", "request")

    def __init__(
        self, samples: int, window_ms: int, mutation_samples: int, mutation_window_ms: int
    ) -> None:
        self.active = False
        self.produce = RateQuota(samples, window_ms)
        self.fetch = RateQuota(samples, window_ms)
        # Request-time throttling never lasts longer than one window.
        self.request = RateQuota(samples, window_ms, longest_ms=window_ms)
        self.mutations = MutationQuota(mutation_samples, mutation_window_ms)

    def set(self, entities: Mapping[QuotaEntity, Mapping[str, float]]) -> None:
        """Replace all quotas. Usage so far still counts."""
        for key, limits in (
            (PRODUCER_BYTE_RATE, self.produce.limits),
            (CONSUMER_BYTE_RATE, self.fetch.limits),
            (REQUEST_PERCENTAGE, self.request.limits),
            (CONTROLLER_MUTATION_RATE, self.mutations.limits),
        ):
            limits.set({e: values[key] for e, values in entities.items() if key in values})
        self.active = bool(
            self.produce.limits or self.fetch.limits or self.request.limits or self.mutations.limits
        )

    def sweep(self, now_ms: int) -> None:
        """Forget clients that are idle."""
        for quota in (self.produce, self.fetch, self.request, self.mutations):
            quota.sweep(now_ms)

"""Charges requests to client quotas, and mutes connections that exceed them.

A response is sent immediately with its throttle time. The connection is then *muted* for that long:
none of its requests are handled (KIP-219). While no quota is set, `Quotas.active` is false and
callers skip the accounting.
"""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.ports import Clock
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.quotas import keys
from barnabas.server.quotas.clients import ClientQuotas
from barnabas.server.quotas.connections import ConnectionRates
from barnabas.server.scheduling.meter import Meter
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.network.listener import ListenerContext


log = get_logger("barnabas.server")

MS: Final = 1_000_000


class Throttle(NamedTuple):
    """The quota that delays a connection, and the monotonic time at which the delay ends."""

    quota: str
    until_ms: int


class Quotas:
    """The client and connection quotas of one node, kept in step with the metadata."""

    def __init__(self, config: BrokerConfig, clock: Clock) -> None:
        samples = config.get_int("quota.window.num")
        window_ms = config.get_int("quota.window.size.seconds") * 1000
        self.connections = ConnectionRates(samples, window_ms)
        self.clients = ClientQuotas(
            samples,
            window_ms,
            config.get_int("controller.quota.window.num"),
            config.get_int("controller.quota.window.size.seconds") * 1000,
        )
        self.active = False
        #: The node's listeners. While a `request_percentage` quota exists, each of their
        #: connections has a `Meter`, which measures its time on the event loop.
        self.listeners: Sequence[ListenerContext] = ()
        self._now_ns = clock.monotonic_ns

    def publish(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        """Apply the quotas of a newly committed image."""
        del old
        if delta.client_quotas is not None:
            for name in self.connections.set(new.client_quotas.entities):
                log.warning("the quota of ip %s has no effect: it is not an address", name)
            self.clients.set(new.client_quotas.entities)
            self.active = self.clients.active
            for listener in self.listeners:
                self._meter_all(listener.connections)

    def new_meter(self) -> Meter | None:
        """A meter for a new connection, or None if no `request_percentage` quota exists."""
        return Meter(self._now_ns) if self.clients.request.limits else None

    def _meter_all(self, connections: Iterable[Connection]) -> None:
        """Add or remove the connections' meters, after the quotas have changed."""
        wanted = bool(self.clients.request.limits)
        for connection in connections:
            responses = connection.responses
            if wanted != (responses.meter is not None):
                responses.meter = self.new_meter()

    def sweep(self) -> None:
        """Forget clients that are idle."""
        now_ms = self._now_ns() // MS
        self.clients.sweep(now_ms)
        self.connections.sweep(now_ms)

    # -- requests --------------------------------------------------------------------------------

    def produced(self, request: Request, *, answered: bool) -> int:
        """Charge a Produce once it is appended, and return the throttle time in ms.

        The response may still be waiting for the disk. `answered` is False for acks=0. As in Kafka,
        such a request's processing time is not charged.
        """
        connection, now_ms = request.connection, self._now_ns() // MS
        throttle_ms = self.clients.produce.add(
            connection.principal.name, connection.client_id, request.size - 4, now_ms
        )
        return self._delay(connection, keys.PRODUCER_BYTE_RATE, throttle_ms, exempt=not answered)

    def fetched(self, request: Request, size: int) -> int:
        """Charge a Fetch response of `size` bytes, and return the throttle time in ms.

        If the client is throttled, the bytes are not charged and the caller must send an empty
        response.
        """
        connection, now_ms = request.connection, self._now_ns() // MS
        user, client_id = connection.principal.name, connection.client_id
        throttle_ms = self.clients.fetch.add(user, client_id, size, now_ms)
        throttle_ms = self._delay(connection, keys.CONSUMER_BYTE_RATE, throttle_ms, exempt=False)
        if throttle_ms:
            self.clients.fetch.take_back(user, client_id, size, now_ms)
        return throttle_ms

    def transferred(self, request: Request, written: int, read: int) -> int:
        """Charge an Events request to the byte rates, and return its throttle time in ms.

        `answered` then mutes the connection.
        """
        client = request.principal.name, request.client_id
        now_ms, clients = self._now_ns() // MS, self.clients
        return max(
            clients.produce.add(*client, written, now_ms) if written else 0,
            clients.fetch.add(*client, read, now_ms) if read else 0,
        )

    def answered(self, request: Request, throttle_ms: int, *, exempt: bool) -> int:
        """Charge a request other than Produce and Fetch, and return the throttle time in ms.

        The result is at least `throttle_ms`. An `exempt` request, one between nodes, is not
        charged.
        """
        quota = keys.CONTROLLER_MUTATION_RATE
        return self._delay(request.connection, quota, throttle_ms, exempt=exempt)

    def _delay(self, connection: Connection, quota: str, throttle_ms: int, *, exempt: bool) -> int:
        """Mute for the `throttle_ms` of `quota`, or for longer if the request quota demands it."""
        meter = connection.responses.meter
        for_time_ms = 0 if meter is None else self._spend(connection, meter, exempt=exempt)
        if for_time_ms > throttle_ms:
            quota, throttle_ms = keys.REQUEST_PERCENTAGE, for_time_ms
        if throttle_ms:
            connection.throttle = Throttle(quota, self._now_ns() // MS + throttle_ms)
            connection.mute(throttle_ms)
        return throttle_ms

    def fetch_bytes(self, request: Request, most: int) -> int:
        """Cap a Fetch of `most` bytes at the largest response that its quota could ever allow."""
        connection = request.connection
        return int(
            min(most, self.clients.fetch.largest(connection.principal.name, connection.client_id))
        )

    def _spend(self, connection: Connection, meter: Meter, *, exempt: bool) -> int:
        percent = meter.take()
        if exempt:
            return 0
        return self.clients.request.add(
            connection.principal.name, connection.client_id, percent, self._now_ns() // MS
        )


class Mutations:
    """Charges the partitions that one request creates or deletes to the mutation quota (KIP-599).

    From API version `strict_from` on, a request over the quota is refused with
    THROTTLING_QUOTA_EXCEEDED. Older clients do not know that error, so their requests succeed and
    they are throttled afterwards.
    """

    __slots__ = ("_now_ms", "_quotas", "_request", "_strict", "_throttle_ms", "_throttled_at")

    def __init__(self, quotas: Quotas, clock: Clock, request: Request, *, strict_from: int) -> None:
        self._quotas = quotas
        self._now_ms = clock.monotonic_ms
        self._request = request
        self._strict = request.api_version >= strict_from
        self._throttle_ms = 0
        self._throttled_at = 0

    def take(self, partitions: int) -> None:
        """Charge for creating or deleting `partitions` partitions.

        Raises `KafkaError` THROTTLING_QUOTA_EXCEEDED if the request must be refused.
        """
        if not self._quotas.active:
            return
        request, now_ms = self._request, self._now_ms()
        throttle_ms = self._quotas.clients.mutations.take(
            request.principal.name,
            request.client_id,
            partitions,
            now_ms,
            strict=self._strict,
        )
        if throttle_ms:
            self._throttle_ms, self._throttled_at = throttle_ms, now_ms
            if self._strict:
                raise KafkaError(ErrorCode.THROTTLING_QUOTA_EXCEEDED)

    @property
    def throttle_ms(self) -> int:
        """The client's remaining throttle time."""
        return max(0, self._throttle_ms - (self._now_ms() - self._throttled_at))

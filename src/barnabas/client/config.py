"""Settings of the client, under Kafka's names and with Kafka's defaults unless stated otherwise."""

from dataclasses import dataclass

from barnabas.records.compression import Codec
from barnabas.security.settings import ClientSecurity
from barnabas.security.target import ADDRESS, origin_of

PARTITION_FETCH_BYTES = 1_048_576
"""Kafka's default of max.partition.fetch.bytes."""


@dataclass(frozen=True, slots=True)
class ClientConfig:
    """The settings that all kinds of client share. Times are milliseconds, sizes are bytes."""

    client_id: str = "barnabas"
    request_timeout_ms: int = 30_000
    socket_connection_setup_timeout_ms: int = 10_000
    socket_connection_setup_timeout_max_ms: int = 30_000
    """The setup timeout for an address grows with each failed attempt, up to this limit."""
    reconnect_backoff_ms: int = 50
    reconnect_backoff_max_ms: int = 1_000
    """The wait before reconnecting to an unreachable address grows with each failure, up to this."""
    retry_backoff_ms: int = 100
    retry_backoff_max_ms: int = 1_000
    metadata_max_age_ms: int = 300_000
    rebootstrap: bool = True
    """Whether to try the bootstrap addresses again when no known node responds (KIP-899)."""
    api_timeout_ms: int = 60_000
    """How long a call is repeated after retriable errors (Kafka: default.api.timeout.ms)."""
    max_response_bytes: int = 128 * 1024 * 1024
    """A larger response closes the connection. Kafka's clients have no such limit."""
    security: ClientSecurity = ClientSecurity()  # noqa: RUF009 (frozen)

    @property
    def origin(self) -> str:
        """The end of a connection error's message, which says where the address came from."""
        address = self.security.source.get(ADDRESS)
        return "" if address is None else f" (address from {origin_of(address)})"


@dataclass(frozen=True, slots=True)
class ProducerConfig:
    """The settings that control how a producer batches and sends records."""

    acks: int = -1
    enable_idempotence: bool = True
    batch_size: int = 524_288
    """The size limit of a batch. It is much larger than Java's default of 16 KiB.

    A batch costs the same work in Python whatever its size, and takes only the memory that its
    records need.
    """
    linger_ms: int = 5
    compression: Codec = Codec.NONE
    compression_level: int | None = None
    delivery_timeout_ms: int = 120_000
    max_in_flight: int = 5
    max_request_size: int = 1_048_576
    buffer_memory: int = 32 * 1024 * 1024
    retries: int = 0x7FFFFFFF
    retry_backoff_ms: int = 100
    retry_backoff_max_ms: int = 1_000
    transactional_id: str | None = None
    transaction_timeout_ms: int = 60_000
    max_block_ms: int = 60_000
    """How long a record waits for the metadata of its topic."""
    partitioner: str = "default"
    """A key of `partitioner.HASHES`: "default" for Java's partitioner, or a librdkafka name."""
    partitioner_ignore_keys: bool = False
    partitioner_adaptive_partitioning_enable: bool = True

    def __post_init__(self) -> None:
        if self.acks not in (-1, 0, 1):
            raise ValueError("acks must be 0, 1 or -1 (all)")
        if self.enable_idempotence and self.acks != -1:
            raise ValueError("an idempotent producer needs acks=all")
        if self.transactional_id == "":
            raise ValueError("transactional.id must not be empty: leave it out")
        if self.transactional_id is not None and not self.enable_idempotence:
            raise ValueError("a transactional producer is idempotent")
        if not 1 <= self.max_in_flight <= 5 and self.enable_idempotence:
            raise ValueError("an idempotent producer has 1 to 5 requests in flight")


@dataclass(frozen=True, slots=True)
class FetchConfig:
    """The settings that control how records are fetched."""

    fetch_min_bytes: int = 1
    fetch_max_wait_ms: int = 500
    gather_ms: int = 0
    fetch_max_bytes: int = 50 * 1024 * 1024
    max_partition_fetch_bytes: int = PARTITION_FETCH_BYTES
    shared_fetch_bytes: int = 0
    """A byte budget that is divided among the assigned partitions.

    A partition may return its share of this if that exceeds `max_partition_fetch_bytes`.
    """
    read_committed: bool = False
    max_inflated_batch_bytes: int = 256 * 1024 * 1024
    """Refuse a compressed batch that inflates beyond this."""
    client_rack: str = ""
    """The client's rack, which lets a leader redirect it to a closer replica (KIP-392)."""
    replica_max_age_ms: int = 300_000
    """How long the client reads from a closer replica before it returns to the leader."""
    reset_out_of_range: bool = False
    """Whether positions outside the log go to `FetchCore.out_of_range`, for the caller to reset."""
    sessions: bool = False
    """Whether to use fetch sessions, in which a request lists only what has changed (KIP-227)."""

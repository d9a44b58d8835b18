"""A consumer's settings, under Kafka's names and with Kafka's defaults unless stated otherwise."""

from dataclasses import dataclass

from barnabas.client.config import PARTITION_FETCH_BYTES, FetchConfig
from barnabas.client.membership.assignors import Assignor, assignor_of
from barnabas.client.membership.events import GroupConfig
from barnabas.properties import reset_duration_ms

SHARED_FETCH_BYTES = 4 << 20
"""The bytes that all partitions share in a fetch, when `max.partition.fetch.bytes` is not set.

A quarter of `prefetch.bytes` is used instead if that is less.
"""


@dataclass(frozen=True, slots=True)
class ConsumerConfig:
    """How records are fetched, and how a group is joined. Times are ms, sizes bytes."""

    group_id: str | None = None
    group_instance_id: str | None = None
    group_protocol: str = "classic"
    group_remote_assignor: str | None = None
    partition_assignment_strategy: tuple[str | Assignor, ...] = ("range", "cooperative-sticky")
    session_timeout_ms: int = 45_000
    heartbeat_interval_ms: int = 3_000
    max_poll_interval_ms: int = 300_000
    """The longest that the other members wait for this one in a rebalance.

    Unlike in Kafka's client, a long pause between polls does not by itself end the membership.
    """
    revoke_timeout_ms: int = 30_000
    """How long a revocation waits for records in progress and for the listener.

    This is not a Kafka setting.
    """
    enable_auto_commit: bool = True
    auto_commit_interval_ms: int = 5_000
    auto_offset_reset: str = "earliest"
    """Kafka's default is `latest`. For a consumer without a group, see `offset_reset.Tail`."""
    allow_auto_create_topics: bool = True
    exclude_internal_topics: bool = True
    """Whether a pattern leaves out internal topics."""
    isolation_level: str = "read_committed"
    """Kafka's default is `read_uncommitted`."""
    client_rack: str = ""
    fetch_min_bytes: int = 1
    fetch_max_wait_ms: int = 500
    gather_ms: int = 0
    """The time between fetches under steady traffic. This is not a Kafka setting."""
    fetch_max_bytes: int = 50 * 1024 * 1024
    max_partition_fetch_bytes: int | None = None
    """The most bytes to fetch from one partition in one request.

    None means Kafka's 1 MiB, or an equal share of `SHARED_FETCH_BYTES` if that is more. Larger
    responses are cheaper, because in Python the overhead of one response equals the time to process
    a megabyte of large records.
    """
    max_poll_records: int = 500
    prefetch_bytes: int = 16 * 1024 * 1024
    """The most bytes prefetched for the application, plus one response per node.

    This is not a Kafka setting.
    """
    metadata_max_age_ms: int = 300_000
    request_timeout_ms: int = 30_000
    retry_backoff_ms: int = 100
    max_inflated_batch_bytes: int = 256 * 1024 * 1024

    def __post_init__(self) -> None:
        if self.group_protocol not in ("classic", "consumer"):
            raise ValueError(
                f"group.protocol: {self.group_protocol!r} is neither classic nor consumer"
            )
        reset = self.auto_offset_reset
        if reset not in ("earliest", "latest", "none") and reset_duration_ms(reset) is None:
            raise ValueError(
                f"auto.offset.reset: {reset!r} is none of earliest, latest, none and by_duration: "
                "with an ISO 8601 duration (by_duration:PT1H)"
            )
        if self.isolation_level not in ("read_uncommitted", "read_committed"):
            raise ValueError(f"isolation.level: {self.isolation_level!r}")
        for entry in self.partition_assignment_strategy:
            assignor_of(entry)
        if self.group_id == "" or self.group_instance_id == "":
            raise ValueError("group.id and group.instance.id must not be empty: leave them out")
        if not self.partition_assignment_strategy:
            raise ValueError("partition.assignment.strategy names no assignor")
        if min(self.max_poll_records, self.prefetch_bytes) < 1:
            raise ValueError("max.poll.records and prefetch.bytes must be at least 1")
        if self.heartbeat_interval_ms >= self.session_timeout_ms:
            raise ValueError("heartbeat.interval.ms must be below session.timeout.ms")

    @property
    def read_committed(self) -> bool:
        """Whether only committed records are returned."""
        return self.isolation_level == "read_committed"

    def fetching(self) -> FetchConfig:
        """Return the settings for the fetcher."""
        given = self.max_partition_fetch_bytes
        shared = min(self.prefetch_bytes // 4, SHARED_FETCH_BYTES)
        return FetchConfig(
            fetch_min_bytes=self.fetch_min_bytes,
            fetch_max_wait_ms=self.fetch_max_wait_ms,
            gather_ms=self.gather_ms,
            fetch_max_bytes=self.fetch_max_bytes,
            max_partition_fetch_bytes=PARTITION_FETCH_BYTES if given is None else given,
            shared_fetch_bytes=shared if given is None else 0,
            read_committed=self.read_committed,
            max_inflated_batch_bytes=self.max_inflated_batch_bytes,
            client_rack=self.client_rack,
            replica_max_age_ms=self.metadata_max_age_ms,
            reset_out_of_range=True,
            sessions=True,
        )

    def membership(self, group_id: str) -> GroupConfig:
        """Return the settings for a member of the group `group_id`."""
        return GroupConfig(
            group_id=group_id,
            group_instance_id=self.group_instance_id,
            session_timeout_ms=self.session_timeout_ms,
            heartbeat_interval_ms=self.heartbeat_interval_ms,
            max_poll_interval_ms=self.max_poll_interval_ms,
            partition_assignment_strategy=self.partition_assignment_strategy,
            group_remote_assignor=self.group_remote_assignor,
            client_rack=self.client_rack or None,
            request_timeout_ms=self.request_timeout_ms,
            retry_backoff_ms=self.retry_backoff_ms,
        )

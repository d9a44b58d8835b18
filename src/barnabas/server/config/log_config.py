"""`LogConfig`: the effective topic configs that a partition's log needs."""

from dataclasses import dataclass

from barnabas.server.config.schema_validation import SchemaRule

MAX_LONG = 2**63 - 1


@dataclass(slots=True)
class LogConfig:
    """The effective topic configuration of one log, with Apache Kafka 4.4.0's defaults.

    `topics.log_config` fills each field from the topic config of its name. Sizes are bytes and times
    are milliseconds. For `retention_ms` and `retention_bytes`, -1 means no limit.

    `ack_mode` exists only in Barnabas. With "synced", the high watermark counts only records that
    are durable. With "page-cache" it counts all written records, as in Kafka.

    A flush after every message (`flush.messages=1`, or `log.flush.interval.messages=1` on the node)
    is how Kafka users request synced acknowledgements. So it makes `ack_mode` "synced" whatever was
    given.
    """

    segment_bytes: int = 1073741824
    segment_ms: int = 604800000
    segment_jitter_ms: int = 0
    index_interval_bytes: int = 4096
    segment_index_bytes: int = 10485760
    retention_ms: int = 604800000
    retention_bytes: int = -1
    strict_retention: bool = False
    cleanup_policy: frozenset[str] = frozenset({"delete"})
    file_delete_delay_ms: int = 60000
    max_message_bytes: int = 1048588
    max_decompressed_message_bytes: int = 2147483639
    timestamp_type: str = "CreateTime"
    timestamp_before_max_ms: int = MAX_LONG
    timestamp_after_max_ms: int = 3600000
    compression_type: str = "producer"
    compression_gzip_level: int = -1
    compression_lz4_level: int = 9
    compression_zstd_level: int = 3
    flush_messages: int = MAX_LONG
    flush_ms: int = MAX_LONG
    min_cleanable_dirty_ratio: float = 0.5
    min_compaction_lag_ms: int = 0
    max_compaction_lag_ms: int = MAX_LONG
    min_insync_replicas: int = 1
    delete_retention_ms: int = 86400000
    ack_mode: str = "synced"
    schema_rules: tuple[SchemaRule, ...] = ()
    #: If it is not 0, the topic is an event store whose keys are spread over this many partitions.
    events_partitions: int = 0
    leader_throttled_replicas: frozenset[str] = frozenset()
    follower_throttled_replicas: frozenset[str] = frozenset()
    unclean_leader_election: bool = False
    remote_storage: bool = False
    remote_copy_disable: bool = False
    remote_delete_on_disable: bool = False
    #: The retention on local disk, for a tiered topic. If it is negative, segments stay on disk for
    #: as long as the topic keeps them.
    local_retention_ms: int = -2
    local_retention_bytes: int = -2

    def __post_init__(self) -> None:
        if self.syncs_each:
            self.ack_mode = "synced"

    @property
    def expiry_ms(self) -> int:
        """The age at which records are deleted, or -1 if they never are."""
        return self.retention_ms if "delete" in self.cleanup_policy else -1

    @property
    def syncs_each(self) -> bool:
        """Whether every batch is synced before it is acknowledged, even at acks=1."""
        return self.flush_messages <= 1

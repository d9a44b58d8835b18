"""The types of the settings that Streams takes as keywords, so that a misspelt one is a type error.

Only type checkers use them. Settings with a prefix, such as `producer.`, go in the dict of settings.
"""

from datetime import timedelta
from os import PathLike
from typing import Any, Literal, TypeAlias, TypedDict

from barnabas.client.options import ConsumerOptions, ProducerOptions
from barnabas.streams.topology.config import TimestampExtractor
from barnabas.streams.topology.errors import ErrorHandler
from barnabas.streams.topology.serdes import Serde

_Handler: TypeAlias = ErrorHandler | Literal["log_and_fail", "log_and_continue"]


class TaskOptions(TypedDict, total=False):
    """The settings that the test driver takes too."""

    steps_event_loop: Literal["auto", "visible", "hidden"]
    default_key_serde: Serde[Any] | None
    default_value_serde: Serde[Any] | None
    default_timestamp_extractor: TimestampExtractor | None
    deserialization_exception_handler: _Handler
    processing_exception_handler: _Handler
    production_exception_handler: _Handler
    errors_dead_letter_queue_topic_name: str | None
    late_records_topic_name: str | None
    allow_split_keys: bool
    statestore_cache_max_bytes: int
    window_idle_close_ms: int | timedelta | None
    timestamp_skew_max_ms: int | timedelta
    timestamp_after_max_ms: int | timedelta | None


class StreamsOptions(TaskOptions, ProducerOptions, ConsumerOptions, total=False):
    """The fields of `StreamsConfig`, and the settings of tasks and clients."""

    application_id: str
    processing_guarantee: Literal["at_least_once", "exactly_once_v2"] | None
    processes: int
    state_dir: str | PathLike[str]
    default_dsl_store: Literal["rocksdb", "in_memory"] | None
    commit_interval_ms: int | timedelta | None
    max_task_idle_ms: int | timedelta
    source_idle_ms: int | timedelta
    stop_when_drained: bool
    task_timeout_ms: int | timedelta
    num_standby_replicas: int
    acceptable_recovery_lag: int
    max_warmup_replicas: int
    probing_rebalance_interval_ms: int | timedelta
    replication_factor: int
    windowstore_changelog_additional_retention_ms: int | timedelta
    repartition_purge_interval_ms: int | timedelta
    state_cleanup_delay_ms: int | timedelta
    statestore_uncommitted_max_bytes: int
    rocksdb_memory_bytes: int
    deployment_check_strict: bool
    allow_orphaned_state: bool
    allow_changed_stores: str
    application_server: str | int | None
    http_listener: str | int | None
    http_auth_file: str | PathLike[str] | None
    http_ssl_keystore_location: str | PathLike[str] | None
    http_ssl_keystore_password: str | None

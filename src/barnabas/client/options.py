"""The types of the settings that clients take as keywords, so that a misspelt one is a type error.

Only type checkers use them. Settings that have no effect are left out. Serializers are parameters of
the constructors, because they decide the types of keys and values.
"""

from collections.abc import Callable, Iterable
from os import PathLike
from typing import TYPE_CHECKING, Literal, TypedDict

if TYPE_CHECKING:
    from barnabas.client.membership.assignors import Assignor


class ClientOptions(TypedDict, total=False):
    """The settings of every client: connections and security."""

    bootstrap_servers: str | Iterable[str]
    client_id: str
    request_timeout_ms: int
    socket_connection_setup_timeout_ms: int
    socket_connection_setup_timeout_max_ms: int
    reconnect_backoff_ms: int
    reconnect_backoff_max_ms: int
    retry_backoff_ms: int
    retry_backoff_max_ms: int
    metadata_max_age_ms: int
    metadata_recovery_strategy: Literal["rebootstrap", "none"]
    default_api_timeout_ms: int
    security_protocol: str
    enable_ssl_certificate_verification: bool
    https_ca_location: str | PathLike[str]
    oauth_cb: Callable[..., object]
    sasl_jaas_config: str
    sasl_kerberos_keytab: str | PathLike[str]
    sasl_kerberos_principal: str
    sasl_kerberos_service_name: str
    sasl_mechanism: str
    sasl_mechanisms: str
    sasl_oauthbearer_client_credentials_client_id: str
    sasl_oauthbearer_client_credentials_client_secret: str
    sasl_oauthbearer_client_id: str
    sasl_oauthbearer_client_secret: str
    sasl_oauthbearer_config: str
    sasl_oauthbearer_extensions: str
    sasl_oauthbearer_header_urlencode: bool
    sasl_oauthbearer_method: str
    sasl_oauthbearer_scope: str
    sasl_oauthbearer_token_endpoint_url: str
    sasl_password: str
    sasl_username: str
    ssl_ca_location: str | PathLike[str]
    ssl_ca_pem: str
    ssl_certificate_location: str | PathLike[str]
    ssl_certificate_pem: str
    ssl_cipher_suites: str
    ssl_crl_location: str | PathLike[str]
    ssl_enabled_protocols: str
    ssl_endpoint_identification_algorithm: str
    ssl_key_location: str | PathLike[str]
    ssl_key_password: str
    ssl_key_pem: str
    ssl_keystore_certificate_chain: str
    ssl_keystore_key: str
    ssl_keystore_location: str | PathLike[str]
    ssl_keystore_password: str
    ssl_protocol: str
    ssl_truststore_certificates: str
    ssl_truststore_location: str | PathLike[str]
    ssl_truststore_password: str
    metadata_broker_list: str | Iterable[str]
    socket_timeout_ms: int
    topic_metadata_refresh_interval_ms: int


class ProducerOptions(ClientOptions, total=False):
    """The settings of a producer."""

    acks: Literal["all", "-1", "0", "1"] | int
    enable_idempotence: bool
    batch_size: int
    linger_ms: int
    compression_type: Literal["none", "gzip", "snappy", "lz4", "zstd"]
    compression_gzip_level: int
    compression_lz4_level: int
    compression_zstd_level: int
    delivery_timeout_ms: int
    max_in_flight_requests_per_connection: int
    max_request_size: int
    buffer_memory: int
    max_block_ms: int
    transactional_id: str
    transaction_timeout_ms: int
    retries: int
    partitioner: str
    partitioner_ignore_keys: bool
    partitioner_adaptive_partitioning_enable: bool
    compression_level: int
    compression_codec: Literal["none", "gzip", "snappy", "lz4", "zstd"]
    max_in_flight: int
    message_max_bytes: int
    message_send_max_retries: int
    message_timeout_ms: int
    queue_buffering_max_kbytes: int
    queue_buffering_max_ms: int
    request_required_acks: Literal["all", "-1", "0", "1"] | int


class _ReaderOptions(ClientOptions, total=False):
    """The settings of both kinds of consumer."""

    max_poll_interval_ms: int
    revoke_timeout_ms: int
    client_rack: str
    fetch_min_bytes: int
    fetch_max_wait_ms: int
    gather_ms: int
    fetch_max_bytes: int
    max_poll_records: int
    max_inflated_batch_bytes: int
    fetch_wait_max_ms: int


class ConsumerOptions(_ReaderOptions, total=False):
    """The settings of a consumer."""

    group_id: str | None
    group_instance_id: str | None
    group_protocol: Literal["classic", "consumer"]
    group_remote_assignor: str | None
    partition_assignment_strategy: "str | Assignor | Iterable[str | Assignor]"  # noqa: UP037
    session_timeout_ms: int
    heartbeat_interval_ms: int
    enable_auto_commit: bool
    auto_commit_interval_ms: int
    auto_offset_reset: str
    allow_auto_create_topics: bool
    exclude_internal_topics: bool
    isolation_level: Literal["read_uncommitted", "read_committed"]
    max_partition_fetch_bytes: int | None
    prefetch_bytes: int
    auto_commit_enable: bool
    fetch_message_max_bytes: int | None
    queued_max_messages_kbytes: int


class ShareOptions(_ReaderOptions, total=False):
    """The settings of a share consumer."""

    group_id: str
    share_acquire_mode: Literal["batch_optimized", "record_limit"]

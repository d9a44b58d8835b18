"""Every metric of the clients, Streams, Connect, the registry, the gateway and backups, with its meaning.

A metric's name is Kafka's JMX domain, type and attribute, joined by underscores. The list must be
complete, because OpenTelemetry needs each name before the metric has a value.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple


class Sample(NamedTuple):
    """One value of a counter (its name ends in `_total`) or of a gauge."""

    name: str
    labels: Mapping[str, object]
    value: float


class Group:
    """The metrics that share a prefix. They correspond to the attributes of one MBean in Kafka."""

    def __init__(self, prefix: str, **descriptions: str) -> None:
        self.prefix = prefix
        self.descriptions = descriptions
        self._names = {attribute: prefix + attribute for attribute in descriptions}

    def samples(self, labels: Mapping[str, object], **values: float) -> list[Sample]:
        """A sample for each value. Raises `KeyError` for an attribute that is not in the group."""
        return [Sample(self._names[name], labels, value) for name, value in values.items()]


PRODUCER: Final = Group(
    "kafka_producer_producer_metrics_",
    record_send_total="Records that were delivered.",
    record_error_total="Records that were queued and then failed.",
    record_retry_total="Records that were sent again.",
    requests_in_flight="Produce requests without a response.",
    buffer_total_bytes="The setting buffer.memory.",
    buffer_available_bytes="The unused part of buffer.memory.",
)
FETCH: Final = Group(
    "kafka_consumer_consumer_fetch_manager_metrics_",
    records_consumed_total="Records that were given to the application.",
    records_lag="Offsets between the position and the end, as of the last fetch.",
    records_lag_max="The largest lag of an assigned partition.",
)
COORDINATOR: Final = Group(
    "kafka_consumer_consumer_coordinator_metrics_",
    assigned_partitions="Partitions that the consumer reads.",
    rebalance_total="Assignments received from the group.",
    commit_total="Successful offset commits.",
)
SHARE_FETCH: Final = Group(
    "kafka_consumer_consumer_share_fetch_manager_metrics_",
    records_consumed_total="Records that were acquired, including redeliveries.",
    acknowledgements_send_total="Acknowledgements that the broker confirmed.",
    acknowledgements_error_total="Acknowledgements that failed.",
)

STREAMS: Final = Group(
    "kafka_streams_stream_metrics_",
    client_state="The number of the state: 2 is running, 6 has failed.",
)
STREAM_THREAD: Final = Group(
    "kafka_streams_stream_thread_metrics_",
    commit_total="Commits.",
    commit_time_ms_total="Milliseconds spent in commits.",
    rollback_total="Times that uncommitted work was discarded.",
    restamped_records_total="Results whose time was too far ahead for their topic.",
    active_running_tasks="Tasks that process records.",
)
STREAM_TASK: Final = Group(
    "kafka_streams_stream_task_metrics_",
    process_total="Input records that were processed.",
    dropped_records_total="Records that were dropped.",
    late_records_total="Records that came too late.",
    dead_letters_total="Records sent to the dead letter topic.",
    punctuate_total="Calls of punctuators.",
    cache_size_bytes="The size of the stores' caches.",
    restore_remaining_records="Changelog offsets that are still to be restored.",
)
STATE_UPDATER: Final = Group(
    "kafka_streams_stream_state_updater_metrics_",
    active_restoring_tasks="Active tasks whose stores are being restored.",
    standby_updating_tasks="Standby tasks.",
    restore_records_total="Changelog records that were restored.",
)

CONNECT_WORKER: Final = Group(
    "kafka_connect_connect_worker_metrics_",
    connector_count="Connectors on this worker.",
    task_count="Tasks on this worker.",
)
CONNECTOR: Final = Group(
    "kafka_connect_connector_metrics_",
    status="1, with the connector's state as a label.",
)
CONNECTOR_TASK: Final = Group(
    "kafka_connect_connector_task_metrics_",
    status="1, with the task's state as a label.",
)
SOURCE_TASK: Final = Group(
    "kafka_connect_source_task_metrics_",
    source_record_write_total="Records given to the producer, after the transforms.",
)
SINK_TASK: Final = Group(
    "kafka_connect_sink_task_metrics_",
    sink_record_send_total="Records given to the sink, after the transforms.",
)
TASK_ERROR: Final = Group(
    "kafka_connect_task_error_metrics_",
    total_record_errors="Bad records.",
    total_records_skipped="Bad records that errors.tolerance let the task go past.",
    deadletterqueue_produce_requests="Bad records sent to the dead letter topic.",
)

REGISTRY: Final = Group(
    "barnabas_registry_",
    requests_total="Answered requests, by the class of their status.",
    subjects="Subjects that are not deleted.",
    versions="Versions that are not deleted.",
    store_failed="1 while changes are refused because the topic has lost or unreadable records.",
)
GATEWAY: Final = Group(
    "barnabas_gateway_",
    records_stored_total="Records that were acknowledged to their senders.",
    records_failed_total="Records that were queued, and then reported as failed.",
    body_bytes="The memory of the bodies of the requests in progress.",
    logins="Users that have their own clients.",
    streams="Open streams of events.",
    readers="Shared readers. Each serves the streams of one login and topic.",
    events_sent_total="Records that were written to streams.",
)
HTTP_PORT: Final = Group(
    "barnabas_",
    http_responses_total="Responses, except to scrapes and probes.",
    certificate_expiry_timestamp_seconds="The earliest expiry in the served chain.",
    certificate_reload_failed="1 while the certificate's files are refused.",
)
BACKUP: Final = Group(
    "barnabas_backup_",
    completed_total="Complete backups.",
    failed_total="Runs that failed.",
    read_bytes_total="Bytes that complete backups read from the cluster.",
    last_size_bytes="The size of the last complete backup.",
    last_duration_seconds="How long the last complete backup took.",
    last_timestamp_seconds="The moment of the last complete backup.",
)

GROUPS: Final = tuple(each for each in tuple(globals().values()) if isinstance(each, Group))
DESCRIPTIONS: Final = {
    group.prefix + attribute: text
    for group in GROUPS
    for attribute, text in group.descriptions.items()
}

"""Defines the configs that Barnabas has and Apache Kafka does not.

Their names start with `barnabas.`, so that they cannot collide with Kafka's. The exception is
schema validation, which also uses the names of Confluent's brokers.

Apache Kafka keeps unknown broker configs, and skips unknown topic configs when it opens a data
directory. It can therefore still start with a properties file or a directory that has these
configs.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from barnabas.server.config import schema_validation
from barnabas.server.config.keys import ConfigKey

PREFIX: Final = "barnabas."
ACK_MODE: Final = "barnabas.ack.mode"
VALIDATION: Final = "barnabas.validation"
BROKERS: Final = "barnabas.brokers"
FIRST_BROKER_ID: Final = "barnabas.first.broker.id"
EVENTS: Final = "barnabas.events.partitions"
STRICT_RETENTION: Final = "barnabas.strict.retention"
METADATA_ROLLBACK: Final = "barnabas.metadata.rollback.enable"
METRICS_LISTENER: Final = "barnabas.metrics.listener"
METRICS_AUTH_FILE: Final = "barnabas.metrics.auth.file"
METRICS_TLS: Final = "barnabas.metrics.tls"
QUORUM_BOOTSTRAP: Final = "barnabas.quorum.bootstrap"
RESERVED_USERS: Final = "barnabas.reserved.users"
SERVICE_USERS: Final = "barnabas.service.users"
SLOW_REQUEST_MS: Final = "barnabas.slow.request.ms"
AUTO_CREATE_WAIT_MS: Final = "barnabas.auto.create.wait.ms"
INTERNAL_TOPICS_WAIT_MS: Final = "barnabas.internal.topics.wait.ms"
MEMBERS_BYTES: Final = "barnabas.group.members.max.bytes"
OFFSETS_BYTES: Final = "barnabas.group.offsets.max.bytes"
TRANSACTIONS_BYTES: Final = "barnabas.transactions.max.bytes"
PRODUCERS_MAX: Final = "barnabas.producers.max.entries"
CONFIGS_BYTES: Final = "barnabas.configs.max.bytes"
CLOCK_HOLD_MS: Final = "barnabas.clock.jump.hold.ms"
DISK_RESERVE: Final = "barnabas.disk.reserve.bytes"
DISK_ROUTE: Final = "barnabas.disk.route"
DISK_STALL_MS: Final = "barnabas.disk.stall.timeout.ms"
SCHEMAS_TOPIC: Final = "barnabas.schema.registry.topic"
SCRUB_RATE: Final = "barnabas.scrub.bytes.per.second"
SCRUB_INTERVAL_MS: Final = "barnabas.scrub.interval.ms"
BALANCER_ENABLE: Final = "barnabas.balancer.enable"
BALANCER_DELAY_MS: Final = "barnabas.balancer.delay.ms"
BALANCER_LOST_MS: Final = "barnabas.balancer.broker.lost.ms"
BALANCER_RATE: Final = "barnabas.balancer.bytes.per.second"
BALANCER_EXCLUDE: Final = "barnabas.balancer.exclude.topics"
REMOTE_URL: Final = "barnabas.remote.url"
REMOTE_OPTIONS: Final = "barnabas.remote.options"
REDELIVERY_DELAY_MS: Final = "barnabas.share.redelivery.delay.ms"
REDELIVERY_MULTIPLIER: Final = "barnabas.share.redelivery.delay.multiplier"
REDELIVERY_MAX_DELAY_MS: Final = "barnabas.share.redelivery.delay.max.ms"
DEAD_LETTER_WHOLE_RECORD: Final = "barnabas.share.dead.letter.whole.record"
DEAD_LETTER_TOPICS: Final = "barnabas.share.dead.letter.topics"

SYNCED: Final = "synced"
PAGE_CACHE: Final = "page-cache"

BROKER: Final[Mapping[str, ConfigKey]] = MappingProxyType(
    {
        ACK_MODE: ConfigKey(ACK_MODE, "string", SYNCED, ("in", (SYNCED, PAGE_CACHE))),
        AUTO_CREATE_WAIT_MS: ConfigKey(AUTO_CREATE_WAIT_MS, "int", "0", ("range", 0, None)),
        INTERNAL_TOPICS_WAIT_MS: ConfigKey(
            INTERNAL_TOPICS_WAIT_MS, "long", "-1", ("range", -1, None)
        ),
        BROKERS: ConfigKey(BROKERS, "string", "1", ("broker-count",)),
        FIRST_BROKER_ID: ConfigKey(FIRST_BROKER_ID, "int", None, ("range", 0, None)),
        METADATA_ROLLBACK: ConfigKey(METADATA_ROLLBACK, "boolean", "true", None),
        METRICS_LISTENER: ConfigKey(METRICS_LISTENER, "string", "", ("listen-address",)),
        METRICS_AUTH_FILE: ConfigKey(METRICS_AUTH_FILE, "string", "", None),
        METRICS_TLS: ConfigKey(METRICS_TLS, "boolean", "false", None),
        QUORUM_BOOTSTRAP: ConfigKey(
            QUORUM_BOOTSTRAP, "string", "all", ("in", ("all", "majority", "never"))
        ),
        RESERVED_USERS: ConfigKey(RESERVED_USERS, "string", "", None),
        SERVICE_USERS: ConfigKey(SERVICE_USERS, "list", "", None),
        SLOW_REQUEST_MS: ConfigKey(SLOW_REQUEST_MS, "int", "1000", ("range", -1, None)),
        VALIDATION: ConfigKey(VALIDATION, "string", "full", ("in", ("full", "header"))),
        MEMBERS_BYTES: ConfigKey(MEMBERS_BYTES, "long", str(160 << 20), ("range", 1, None)),
        OFFSETS_BYTES: ConfigKey(OFFSETS_BYTES, "long", str(256 << 20), ("range", 1, None)),
        TRANSACTIONS_BYTES: ConfigKey(
            TRANSACTIONS_BYTES, "long", str(128 << 20), ("range", 1, None)
        ),
        PRODUCERS_MAX: ConfigKey(PRODUCERS_MAX, "long", "1000000", ("range", 1, None)),
        CONFIGS_BYTES: ConfigKey(CONFIGS_BYTES, "long", str(16 << 20), ("range", 1, None)),
        CLOCK_HOLD_MS: ConfigKey(CLOCK_HOLD_MS, "long", "86400000", ("range", 0, None)),
        DISK_RESERVE: ConfigKey(DISK_RESERVE, "long", "-1", ("range", -1, None)),
        DISK_ROUTE: ConfigKey(
            DISK_ROUTE, "string", "auto", ("in", ("auto", "journal", "segments")), dynamic="C"
        ),
        DISK_STALL_MS: ConfigKey(DISK_STALL_MS, "long", "4000", ("range", 0, None)),
        SCHEMAS_TOPIC: ConfigKey(SCHEMAS_TOPIC, "string", "_schemas", ("non-empty",)),
        REMOTE_URL: ConfigKey(REMOTE_URL, "string", "", None),
        REMOTE_OPTIONS: ConfigKey(REMOTE_OPTIONS, "password", None, None),
        SCRUB_RATE: ConfigKey(SCRUB_RATE, "long", str(8 << 20), ("range", 0, None)),
        SCRUB_INTERVAL_MS: ConfigKey(SCRUB_INTERVAL_MS, "long", "86400000", ("range", 1, None)),
        BALANCER_ENABLE: ConfigKey(BALANCER_ENABLE, "boolean", None, None, dynamic="C"),
        BALANCER_DELAY_MS: ConfigKey(
            BALANCER_DELAY_MS, "long", "45000", ("range", 0, None), dynamic="C"
        ),
        BALANCER_LOST_MS: ConfigKey(
            BALANCER_LOST_MS, "long", "900000", ("range", 0, None), dynamic="C"
        ),
        BALANCER_RATE: ConfigKey(
            BALANCER_RATE, "long", str(16 << 20), ("range", 1, None), dynamic="C"
        ),
        BALANCER_EXCLUDE: ConfigKey(BALANCER_EXCLUDE, "list", "", None, dynamic="C"),
    }
)
"""The broker configs. `descriptions.py` says what each one does."""

TOPIC: Final[Mapping[str, ConfigKey]] = MappingProxyType(
    {
        ACK_MODE: ConfigKey(ACK_MODE, "string", None, ("in", (SYNCED, PAGE_CACHE)), hidden=True),
        EVENTS: ConfigKey(EVENTS, "int", "0", ("range", 0, None), hidden=True),
        STRICT_RETENTION: ConfigKey(STRICT_RETENTION, "boolean", "false", None, hidden=True),
        **schema_validation.KEYS,
    }
)
"""The topic configs. A topic that sets no ack mode uses the node's."""

GROUP: Final[Mapping[str, ConfigKey]] = MappingProxyType(
    {
        key.name: key
        for key in (
            ConfigKey(REDELIVERY_DELAY_MS, "int", "0", ("range", 0, None), hidden=True),
            ConfigKey(REDELIVERY_MULTIPLIER, "double", "2", ("range", 1, 100), hidden=True),
            ConfigKey(REDELIVERY_MAX_DELAY_MS, "int", "300000", ("range", 0, None), hidden=True),
            ConfigKey(DEAD_LETTER_WHOLE_RECORD, "boolean", "false", None, hidden=True),
            ConfigKey(DEAD_LETTER_TOPICS, "list", "", None, hidden=True),
        )
    }
)
"""The configs of share groups.

The three `REDELIVERY_` configs set the delay before a failed record is delivered again. With
`DEAD_LETTER_WHOLE_RECORD`, a dead-letter record keeps the original key, value and headers.
`DEAD_LETTER_TOPICS` lists `TOPIC:DEAD_LETTER_TOPIC` pairs, for topics that have a separate
dead-letter topic.
"""


def is_queue(group_configs: Mapping[str, str]) -> bool:
    """Whether a share group is a queue. Every release's `create_queue` sets this config."""
    return group_configs.get(DEAD_LETTER_WHOLE_RECORD, "").strip().lower() == "true"

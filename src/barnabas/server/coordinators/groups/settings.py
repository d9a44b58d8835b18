"""The configuration of a node's groups."""

from dataclasses import dataclass, field
from typing import Final

UNLIMITED: Final = (1 << 31) - 1

#: How many recently issued member ids stay valid (`classic/issued_member_ids.py`). Kafka has no
#: such limit. Until its session ends, each id costs about 2 kB: a timer, and a group if the group
#: id is new.
ISSUED_IDS_MAX: Final = 10_000
#: The total size of the issued member ids and their group ids. A member id starts with the client
#: id, and a client id or a group id can have 32,767 bytes.
ISSUED_BYTES_MAX: Final = 8 << 20
#: The memory limit for members between JoinGroup and SyncGroup (`classic/joining.py`).
JOINING_BYTES_MAX: Final = 16 << 20


@dataclass(frozen=True, slots=True)
class ConsumerGroupSettings:
    """The settings of consumer groups (KIP-848). Times are in ms.

    - `assignors`: group.consumer.assignors, by their short names. The first is the default.
    - `upgrade`: whether group.consumer.migration.policy lets classic groups become consumer groups.
    - `downgrade`: whether that policy lets consumer groups become classic groups.
    - `mixed`: whether that policy lets classic members join consumer groups at all.
    - `session_ms`, `heartbeat_ms`, `assignment_ms`: group.consumer.session.timeout.ms,
      group.consumer.heartbeat.interval.ms and group.consumer.assignment.interval.ms. A group's
      configs can override them.
    - `regex_refresh_ms`: group.consumer.regex.refresh.interval.ms.
    - `served`: whether group.coordinator.rebalance.protocols includes "consumer".
    """

    assignors: tuple[str, ...] = ("uniform", "range")
    max_size: int = UNLIMITED
    upgrade: bool = True
    downgrade: bool = True
    mixed: bool = True
    session_ms: int = 45_000
    heartbeat_ms: int = 5_000
    assignment_ms: int = 1_000
    regex_refresh_ms: int = 600_000
    served: bool = True


@dataclass(frozen=True, slots=True)
class ShareGroupSettings:
    """The `group.share.*` settings for membership. A group's configs can override the times (ms)."""

    max_size: int = 200
    session_ms: int = 45_000
    heartbeat_ms: int = 5_000
    assignment_ms: int = 1_000


@dataclass(frozen=True, slots=True)
class StreamsGroupSettings:
    """The numeric `group.streams.*` configs; times in ms."""

    max_size: int = UNLIMITED
    session_ms: int = 45_000
    heartbeat_ms: int = 5_000
    assignment_ms: int = 1_000
    initial_delay_ms: int = 3_000
    standbys: int = 0
    task_offset_ms: int = 60_000
    recovery_lag: int = 10_000


@dataclass(frozen=True, slots=True)
class GroupSettings:
    """The settings of classic groups and offsets, and those of the other group types.

    Times are in ms.

    - `min_session_ms`, `max_session_ms`: group.min.session.timeout.ms and
      group.max.session.timeout.ms.
    - `max_size`: group.max.size.
    - `initial_rebalance_delay_ms`: group.initial.rebalance.delay.ms.
    - `new_member_join_ms`: how long a new member may wait for its first rebalance. Kafka has no
      config for it.
    - `offset_metadata_max_bytes`: offset.metadata.max.bytes.
    - `offsets_retention_ms`: offsets.retention.minutes.
    - `keeps_offsets`: whether that config is not set, so that offsets last as long as their records.
    - `offsets_check_ms`: offsets.retention.check.interval.ms.
    """

    min_session_ms: int = 6_000
    max_session_ms: int = 1_800_000
    max_size: int = UNLIMITED
    initial_rebalance_delay_ms: int = 3_000
    new_member_join_ms: int = 300_000
    offset_metadata_max_bytes: int = 4_096
    offsets_retention_ms: int = 604_800_000
    keeps_offsets: bool = False
    offsets_check_ms: int = 600_000
    consumer: ConsumerGroupSettings = field(default_factory=ConsumerGroupSettings)
    share: ShareGroupSettings = field(default_factory=ShareGroupSettings)
    streams: StreamsGroupSettings = field(default_factory=StreamsGroupSettings)

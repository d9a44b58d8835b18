"""The configs that decide how a share group's records are delivered. This module does no I/O."""

from collections.abc import Mapping
from contextlib import suppress
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from barnabas.server.config import definitions, own
from barnabas.server.config.values import ConfigError, Value, default, read
from barnabas.wire.share_tags import BACK_OFF_MS, BACK_OFF_MULTIPLIER

if TYPE_CHECKING:
    from barnabas.server.config.broker import BrokerConfig

#: The group configs that the broker limits. Each maps to the broker configs for its default, its
#: minimum and its maximum.
_BOUNDED: Final = {
    "share.record.lock.duration.ms": (
        "group.share.record.lock.duration.ms",
        "group.share.min.record.lock.duration.ms",
        "group.share.max.record.lock.duration.ms",
    ),
    "share.delivery.count.limit": (
        "group.share.delivery.count.limit",
        "group.share.min.delivery.count.limit",
        "group.share.max.delivery.count.limit",
    ),
    "share.partition.max.record.locks": (
        "group.share.partition.max.record.locks",
        "group.share.min.partition.max.record.locks",
        "group.share.max.partition.max.record.locks",
    ),
}
_RESET: Final = "share.auto.offset.reset"
_ISOLATION: Final = "share.isolation.level"
_LIMIT: Final = "share.delivery.count.limit"
_WORKER_CONFIGS: Final = frozenset({_RESET, _ISOLATION, _LIMIT})


class DeliverySettings(NamedTuple):
    """The delivery settings of one share group. Times are in ms."""

    lock_ms: int = 30_000
    delivery_limit: int = 5
    max_locks: int = 2_000
    renewable: bool = True
    committed_only: bool = False
    offset_reset: str = "latest"
    delay_ms: int = 0
    delay_multiplier: float = 2.0
    max_delay_ms: int = 300_000
    dead_letter_topic: str = ""
    copy_record: bool = False
    """Whether dead letters have the record's key and value."""
    copy_headers: bool = False
    back_off_ms: int = BACK_OFF_MS
    """The first redelivery delay after a client has released a record as `FAILED`.

    It applies only if the group configures no delay. `partition.py` defines `FAILED`.
    """
    back_off_multiplier: float = BACK_OFF_MULTIPLIER
    max_runs: int = 16_000
    """No new record is delivered while a share partition's runs and locked records add up to this.

    A run is a range of offsets in the same state (`runs.py`). The limit bounds the memory, and
    keeps a snapshot of the state below 1 MiB.
    """
    dead_letter_topics: Mapping[str, str] = MappingProxyType({})
    """Overrides of `dead_letter_topic`, by the name of the topic that the records come from."""
    retries_for_ever: bool = False
    """Whether a record that fails at the delivery limit is postponed, instead of given up."""
    unset: frozenset[str] = frozenset()
    """Those of `_WORKER_CONFIGS` that nobody has set."""

    def for_workers(self) -> DeliverySettings:
        """A copy of these settings with the defaults for a partition that a worker reads.

        A worker is Barnabas's own share consumer. It starts at the beginning, gets no aborted
        record, and drops no failed one. Groups of other clients keep Kafka's defaults.
        """
        if not self.unset:
            return self
        return self._replace(
            offset_reset="earliest" if _RESET in self.unset else self.offset_reset,
            committed_only=self.committed_only or _ISOLATION in self.unset,
            retries_for_ever=_LIMIT in self.unset and not self.dead_letter_topic,
        )

    def for_topic(self, topic: str) -> DeliverySettings:
        """A copy of these settings in which `dead_letter_topic` is the one for records of `topic`."""
        own_topic = self.dead_letter_topics.get(topic)
        return self._replace(dead_letter_topic=own_topic) if own_topic else self

    def delay_after(self, attempts: int, *, back_off: bool = False) -> int:
        """How long to delay a record's redelivery after it has failed `attempts` times.

        With `back_off`, `back_off_ms` applies if the group configures no delay.
        """
        steps = min(attempts - 1, 64)
        if back_off and not self.delay_ms:
            return int(min(self.max_delay_ms, self.back_off_ms * self.back_off_multiplier**steps))
        return int(min(self.longest_delay_ms, self.delay_ms * self.delay_multiplier**steps))

    @property
    def longest_delay_ms(self) -> int:
        """The longest delay that the group's configs allow. It is at least `delay_ms`."""
        return max(self.delay_ms, self.max_delay_ms) if self.delay_ms else 0


def delivery_settings(config: BrokerConfig, overrides: Mapping[str, str]) -> DeliverySettings:
    """Build a group's settings from its config `overrides`, clamped to the broker's limits."""

    def value(name: str) -> Value:
        key = definitions.GROUP.get(name) or own.GROUP[name]
        if name in overrides:
            # A value that this release cannot parse was stored by another release, and counts as
            # not set.
            with suppress(ConfigError):
                return read(key, overrides[name])
        return default(key)

    def bounded(name: str) -> int:
        inherited, low, high = map(config.get_int, _BOUNDED[name])
        return min(max(cast(int, value(name)), low), high) if name in overrides else inherited

    whole_record = bool(value(own.DEAD_LETTER_WHOLE_RECORD))
    delay_ms = cast(int, value(own.REDELIVERY_DELAY_MS))
    multiplier = cast(float, value(own.REDELIVERY_MULTIPLIER))
    pairs = (each.partition(":") for each in cast("list[str]", value(own.DEAD_LETTER_TOPICS)))
    return DeliverySettings(
        lock_ms=bounded("share.record.lock.duration.ms"),
        delivery_limit=bounded(_LIMIT),
        max_locks=bounded("share.partition.max.record.locks"),
        renewable=bool(value("share.renew.acknowledge.enable")),
        committed_only=str(value(_ISOLATION)).lower() == "read_committed",
        offset_reset=str(value(_RESET)),
        delay_ms=delay_ms,
        delay_multiplier=multiplier,
        max_delay_ms=cast(int, value(own.REDELIVERY_MAX_DELAY_MS)),
        dead_letter_topic=str(value("errors.deadletterqueue.topic.name") or ""),
        dead_letter_topics={topic: letters for topic, _, letters in pairs},
        copy_record=whole_record or bool(value("errors.deadletterqueue.copy.record.enable")),
        copy_headers=whole_record,
        back_off_ms=0 if own.REDELIVERY_DELAY_MS in overrides and not delay_ms else BACK_OFF_MS,
        back_off_multiplier=multiplier
        if own.REDELIVERY_MULTIPLIER in overrides
        else BACK_OFF_MULTIPLIER,
        unset=_WORKER_CONFIGS.difference(
            overrides, [_LIMIT] if config.is_set(f"group.{_LIMIT}") else []
        ),
    )

"""The settings that a task's processing depends on."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from datetime import datetime
from typing import Any, TypeAlias

from barnabas.streams.topology.errors import ErrorHandler, log_and_fail

TimestampExtractor: TypeAlias = Callable[[Any, Any, int], int | datetime]
"""(key, value, the record's own timestamp) to milliseconds, or to a `datetime` with a time zone.

A negative result drops the record.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskConfig:
    """Kafka's settings of the same names, with underscores for dots."""

    default_key_serde: Any = None
    """With None, keys and values are raw bytes."""
    default_value_serde: Any = None
    default_timestamp_extractor: TimestampExtractor | None = None
    deserialization_exception_handler: ErrorHandler = log_and_fail
    processing_exception_handler: ErrorHandler = log_and_fail
    production_exception_handler: ErrorHandler = log_and_fail
    errors_dead_letter_queue_topic_name: str | None = None
    late_records_topic_name: str | None = None
    """The topic that gets a copy of each late record."""
    statestore_cache_max_bytes: int = 10 * 1024 * 1024
    """The cache size of this task. 0 turns caching off, so that every update is forwarded."""
    window_idle_close_ms: int | None = None
    """After this long without input, windows close by the wall clock. None: they never do."""
    timestamp_skew_max_ms: int = 60_000
    """How far clocks may differ. A record that is further ahead does not move the watermark, and a
    partition that stays further behind does not hold it back."""
    timestamp_after_max_ms: int | None = None
    """A record whose time is further ahead of the wall clock goes to the deserialization handler.
    None: the limit is an hour, as on brokers, and such a record does not stop the application. A
    timestamp that the brokers have accepted is then within the limit, whatever this clock shows."""

    @property
    def ahead_limit_ms(self) -> int:
        """`timestamp_after_max_ms`, or its default."""
        given = self.timestamp_after_max_ms
        return max(3_600_000, self.timestamp_skew_max_ms) if given is None else given

    def with_chosen_handler(self) -> TaskConfig:
        """The user has named a deserialization handler, so it also decides on records far ahead."""
        return replace(self, timestamp_after_max_ms=self.ahead_limit_ms)

    @property
    def keys_as_read(self) -> bool:
        """See `KeysAsRead`."""
        return False


@dataclass(frozen=True, slots=True, kw_only=True)
class KeysAsRead(TaskConfig):
    """The config of a task whose keys must keep the bytes that release 0.1.0 gave them.

    That release wrote a dataclass without the defaults that its JSON had lacked. With them, a key
    would go to another partition than the one that has its state. Keys are made from values, so
    those of stores and repartition topics are written in the same way.
    """

    @property
    def keys_as_read(self) -> bool:
        """True."""
        return True

    @classmethod
    def of(cls, config: TaskConfig) -> KeysAsRead:
        """Return a `KeysAsRead` with the settings of `config`."""
        return cls(**{each.name: getattr(config, each.name) for each in fields(config)})

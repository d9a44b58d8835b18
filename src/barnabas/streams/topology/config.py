"""The settings that a task's processing depends on."""

from collections.abc import Callable
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Any, TypeAlias

from barnabas.streams.topology.errors import ErrorHandler, log_and_fail

TimestampExtractor: TypeAlias = Callable[[Any, Any, int], int | datetime]
"""Maps (key, value, the record's own timestamp) to the record's event time.

The result is in milliseconds, or a `datetime` with a time zone. A negative result drops the record.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskConfig:
    """The settings of one task. Each field is named as its config, with underscores for dots."""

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
    """How far producers' clocks may differ.

    This protects the watermark, the event time by which windows close. A record whose timestamp is
    further than this ahead of the wall clock, or of the records that follow it, does not move the
    watermark. A partition that stays further than this behind the other partitions does not hold
    the watermark back.
    """
    timestamp_after_max_ms: int | None = None
    """How far a record's time may be ahead of the wall clock.

    A record that is further ahead goes to the deserialization handler. None means no limit,
    or an hour if the user has set a handler other than `log_and_continue`.
    """
    allow_split_keys: bool = False
    """Whether to go on if equal keys may be in two partitions, or may have different bytes."""

    @property
    def keys_as_read(self) -> bool:
        """Whether keys are serialized as release 0.1.0 did. See `KeysAsRead`."""
        return False


@dataclass(frozen=True, slots=True, kw_only=True)
class KeysAsRead(TaskConfig):
    """The config of a task whose keys must keep the bytes that release 0.1.0 gave them.

    If the JSON of a dataclass lacked a field that has a default, that release also left the field
    out when it wrote the dataclass again. Writing the field would change a key's bytes, and send
    the key to a partition that does not have its state. Keys are often derived from values, so the
    values in stores and repartition topics are written in the old way too.
    """

    @property
    def keys_as_read(self) -> bool:
        """Always True for this class."""
        return True

    @classmethod
    def of(cls, config: TaskConfig) -> KeysAsRead:
        """Return a `KeysAsRead` with the settings of `config`."""
        return cls(**{each.name: getattr(config, each.name) for each in fields(config)})

"""Builds the log cleaner from the node's configuration, and logs its reports."""

from collections.abc import Awaitable, Callable, Coroutine
from typing import TYPE_CHECKING, Any

from barnabas.server.config.broker import BrokerConfig
from barnabas.server.log.cleaning.cleaner import CleanerSettings, LogCleaner, Report
from barnabas.server.log.manager import LogManager
from barnabas.server.metadata.image.configs import BROKER
from barnabas.telemetry import get_logger
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage

log = get_logger("barnabas.server")


def make_cleaner(
    manager: LogManager,
    config: Callable[[], BrokerConfig],
    image: Callable[[], MetadataImage],
    open_partition: Callable[[str, int], Awaitable[object]],
    spawn: Callable[[Coroutine[Any, Any, None]], None],
    max_map_bytes: int,
) -> LogCleaner:
    """Build a cleaner that rereads the configs on every pass.

    `max_map_bytes` caps `log.cleaner.dedupe.buffer.size`, unless that config is set explicitly.
    """

    async def opened(topic: str, index: int, then: Callable[[], None]) -> None:
        await open_partition(topic, index)
        then()

    def fully_replicated(key: TopicPartition) -> bool:
        partition = image().topics.partition(*key)
        return partition is not None and set(partition.replicas) <= set(partition.isr)

    return LogCleaner(
        manager,
        lambda: cleaner_settings(config(), max_map_bytes),
        open_partition=lambda topic, index, then: spawn(opened(topic, index, then)),
        fully_replicated=fully_replicated,
        on_cleaned=_cleaned,
        on_uncleanable=_uncleanable,
    )


def cleaner_settings(config: BrokerConfig, max_map_bytes: int = 2**63) -> CleanerSettings:
    """The cleaner's settings, from the `log.cleaner.*` configs."""
    map_bytes = config.share(name := "log.cleaner.dedupe.buffer.size")
    return CleanerSettings(
        threads=config.get_int("log.cleaner.threads"),
        dedupe_buffer_bytes=map_bytes if config.is_set(name) else min(map_bytes, max_map_bytes),
        load_factor=config.get_float("log.cleaner.io.buffer.load.factor"),
        io_buffer_bytes=config.get_int("log.cleaner.io.buffer.size"),
        bytes_per_second=config.get_float("log.cleaner.io.max.bytes.per.second")
        / config.broker_count,
        backoff_ms=config.get_int("log.cleaner.backoff.ms"),
    )


def follow_configs(
    cleaner: LogCleaner, _old: MetadataImage, _new: MetadataImage, delta: MetadataDelta
) -> None:
    """Notify the cleaner when a metadata update changes broker configs.

    Subscribe this after `ReplicaManager`, which loads the configs that the cleaner reads.
    """
    if delta.configs is not None and any(kind == BROKER for kind, _ in delta.configs.changed):
        cleaner.reconfigured()


def _cleaned(report: Report) -> None:
    (topic, index), summary = report.key, report.summary
    log.info(
        "compacted %s-%s: offsets %d to %d were dirty, %d bytes of %d are left",
        topic,
        index,
        report.first_dirty,
        summary.end_offset,
        summary.bytes_written,
        summary.bytes_read,
    )
    if summary.batches_kept_broken:
        log.warning(
            "%s-%s has %d batches whose records cannot be read; compaction keeps them as they are",
            topic,
            index,
            summary.batches_kept_broken,
        )


def _uncleanable(key: TopicPartition, error: BaseException) -> None:
    log.error(
        "%s-%s can't be compacted: %s. It is left alone until the node starts again; no record "
        "is lost, but it grows.",
        *key,
        error,
    )

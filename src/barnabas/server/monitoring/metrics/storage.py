"""Metrics of logs, log directories, compaction and the log writer."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from barnabas.metrics.prometheus import MS, counter, gauge, head, summary, text
from barnabas.ports import Executor
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.cleaning.cleaner import LogCleaner
from barnabas.server.log.manager import LogManager
from barnabas.server.log.sizes import known_size
from barnabas.server.log.usage import marked_sizes

_LOG_FAMILIES: Final[tuple[tuple[str, str, Callable[[Log], int | None]], ...]] = (
    ("size", "The size of the log in bytes.", known_size),
    ("numlogsegments", "The number of segments in the log.", lambda log: len(log.segments)),
    ("logstartoffset", "The first offset of the log.", lambda log: log.earliest_offset),
    ("logendoffset", "The offset that the next record will get.", lambda log: log.end_offset),
)


def logs(manager: LogManager) -> Iterator[str]:
    """Yield the size, the segment count and the offsets of each open log.

    Logs that are not open are omitted. Retention opens all of them soon after startup.
    """
    found = list(manager.logs.values())
    for suffix, about, value_of in _LOG_FAMILIES:
        name = f"kafka_log_log_{suffix}"
        yield head(name, "gauge", about)
        for log in found:
            value = None if log.offline is not None else value_of(log)
            if value is None:
                yield ""
            else:
                yield f'{name}{{topic="{log.topic}",partition="{log.partition}"}} {value}\n'
    name = "barnabas_queue_held_bytes"
    yield head(name, "gauge", "The size of a log whose retention waits for an unfinished job.")
    for log in found:
        if log.files.held_by_queue and log.offline is None and (size := known_size(log)):
            yield f'{name}{{topic="{log.topic}",partition="{log.partition}"}} {size}\n'


Volumes = Mapping[str, tuple[int, int, int]]
"""By the path of each live log directory: its volume's total and usable bytes, and its stray bytes."""


def volumes(manager: LogManager) -> Volumes:
    """Measure each live log directory. It blocks on the disk."""
    found = {}
    for home in manager.live:
        try:
            strays = marked_sizes(manager.disk, home.path, names.STRAY_DIR)
            found[home.path] = (*manager.disk.usage(home.path), sum(strays.values()))
        except OSError:
            continue  # a write will detect the failure
    return found


def directories(manager: LogManager, space: Volumes) -> Iterator[str]:
    """Yield the state and free space of log directories, the clock skew, and recovery progress."""
    offline = [home for home in manager.directories if home.offline is not None]
    name = "kafka_log_logmanager_logdirectoryoffline"
    yield gauge(
        "kafka_log_logmanager_offlinelogdirectorycount", "Failed log directories.", len(offline)
    )
    about = (
        "Replicas that are offline until a restart, because an invariant of their log is broken."
    )
    yield gauge("barnabas_broken_replicas", about, len(manager.replicas.broken))
    yield head(name, "gauge", "1 for a failed log directory.")
    for home in manager.directories:
        yield f"{name}{{logDirectory={text(home.path)}}} {int(home.offline is not None)}\n"
    for at, (name, about) in enumerate(
        (
            ("barnabas_log_directory_total_bytes", "Size of the volume of a log directory."),
            (
                "barnabas_log_directory_usable_bytes",
                "Usable bytes on the volume of a log directory.",
            ),
            (
                "barnabas_log_directory_stray_bytes",
                "Bytes of records that were set aside in -stray folders, which nothing deletes.",
            ),
        )
    ):
        yield head(name, "gauge", about)
        for path, sizes in space.items():
            yield f"{name}{{logDirectory={text(path)}}} {sizes[at]}\n"
    name = "barnabas_log_directory_full"
    yield head(name, "gauge", "1 while writes are refused for lack of space.")
    for home in manager.live:
        yield f"{name}{{logDirectory={text(home.path)}}} {int(home.volume.full)}\n"
    name = "barnabas_log_directory_route"
    yield head(name, "gauge", "1 for the route of the latest batches: journal or segments.")
    for home in manager.live:
        routes = manager.writer.routes.get(home.path)
        taken = "journal" if routes is not None and routes.latest.journal else "segments"
        for each in ("journal", "segments"):
            yield f'{name}{{logDirectory={text(home.path)},route="{each}"}} {int(each == taken)}\n'
    clock = manager.checked_clock
    yield gauge(
        "barnabas_clock_skew_seconds",
        "How far the clock is ahead of most other brokers' clocks, or 0 if within 30 s.",
        clock.skew_ms // 1000,
    )
    yield gauge(
        "barnabas_deletion_held_back_seconds",
        "How far time-based deletion is held back, after a clock jump or while clocks disagree.",
        clock.held_back_ms() // 1000 if clock.compared else 0,
    )
    yield gauge(
        "kafka_log_logmanager_remaininglogstorecover",
        "Logs that have yet to be recovered after an unclean stop.",
        len(manager.unrecovered()),
    )


def cleaner(manager: LogManager, cleaner: LogCleaner) -> Iterator[str]:
    """Yield the compaction metrics: running compactions, uncleanable logs, and recent results."""
    counts: Counter[str] = Counter()
    sizes: Counter[str] = Counter()
    bytes_of = cleaner.uncleanable_bytes()
    for key in list(cleaner.uncleanable):
        if (home := manager.homes.get(key)) is not None:
            counts[home.path] += 1
            sizes[home.path] += bytes_of.get(key, 0)
    for what, found, about in (
        ("partitions_count", counts, "Partitions that could not be compacted and are skipped."),
        ("bytes", sizes, "Dirty bytes in the partitions that could not be compacted."),
    ):
        name = f"kafka_log_logcleanermanager_uncleanable_{what}"
        yield head(name, "gauge", about)
        for directory in manager.directories:
            yield f"{name}{{logDirectory={text(directory.path)}}} {found[directory.path]}\n"
    stats = cleaner.stats
    since_ms = manager.clock.monotonic_ms() - stats.looked_ms
    for suffix, about, value in (
        (
            "manager_max_dirty_percent",
            "The dirty percentage of the dirtiest log.",
            stats.dirtiest * 100,
        ),
        (
            "manager_time_since_last_run_ms",
            "The time since the cleaner last checked the logs.",
            since_ms,
        ),
        (
            "_cleaner_recopy_percent",
            "The percentage of bytes that the latest compactions kept.",
            stats.recopied * 100,
        ),
        (
            "_max_clean_time_secs",
            "The longest duration among the latest compactions.",
            stats.longest_ms / 1000,
        ),
        (
            "_max_buffer_utilization_percent",
            "The highest usage of a key map in the latest compactions.",
            stats.fullest * 100,
        ),
        (
            "_max_compaction_delay_secs",
            "The longest delay of a compaction beyond max.compaction.lag.ms.",
            stats.overdue_ms / 1000,
        ),
    ):
        yield gauge(f"kafka_log_logcleaner{suffix}", about, int(value))
    yield gauge(
        "barnabas_cleaning_partitions",
        "Partitions that are being compacted.",
        len(cleaner.cleaning),
    )


def writer(manager: LogManager, executor: Executor, now_ms: int) -> Iterator[str]:
    """Yield the log writer's metrics. A *round* writes or syncs the new data of many logs together."""
    rounds = manager.writer
    name = "kafka_log_logflushstats_logflushrateandtimems"
    yield head(
        name,
        "summary",
        "The duration in ms of each round of syncs, which covers all earlier writes.",
    )
    yield summary(name, "", rounds.syncer.times, now_ms, MS)
    yield counter("barnabas_synced_files_total", "Files synced.", rounds.syncer.synced_files)
    name = "barnabas_write_rounds_total"
    yield head(
        name, "counter", "Rounds of log writes: on the event loop, in a thread, or to the journal."
    )
    yield f'{name}{{where="loop"}} {rounds.inline_rounds}\n'
    yield f'{name}{{where="executor"}} {rounds.executor_rounds}\n'
    yield f'{name}{{where="journal"}} {rounds.journal_rounds}\n'
    yield gauge(
        "barnabas_log_tail_bytes",
        "Bytes of the newest batches that are cached in memory.",
        rounds.cache.size,
    )
    yield gauge("barnabas_open_log_files", "Log files that are open.", len(manager.pool))
    yield gauge(
        "barnabas_executor_jobs",
        "Jobs that are queued or running in background threads.",
        executor.unfinished,
    )

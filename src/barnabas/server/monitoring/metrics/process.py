"""Metrics of the process and of its event loop.

The process metrics have the names that Prometheus' client libraries use.
"""

from collections.abc import Iterator
from typing import Final

from barnabas.metrics.prometheus import SECONDS, head, summary
from barnabas.ports import Usage
from barnabas.server.monitoring.loop_watch import LoopWatch

_FAMILIES: Final = (
    ("process_cpu_seconds_total", "counter", "cpu_ns", 1e-9, "Processor time of all threads."),
    ("process_resident_memory_bytes", "gauge", "resident_bytes", 1, "Resident memory."),
    ("process_virtual_memory_bytes", "gauge", "virtual_bytes", 1, "Virtual memory."),
    ("process_open_fds", "gauge", "open_files", 1, "Open file descriptors."),
    ("process_max_fds", "gauge", "max_files", 1, "The limit on open file descriptors."),
    ("process_threads", "gauge", "threads", 1, "Threads of the process."),
    (
        "process_start_time_seconds",
        "gauge",
        "started_ms",
        1e-3,
        "When the process started, in seconds since 1970.",
    ),
    (
        "kafka_server_kafkaserver_linux_disk_read_bytes",
        "gauge",
        "read_bytes",
        1,
        "Bytes read from disk.",
    ),
    (
        "kafka_server_kafkaserver_linux_disk_write_bytes",
        "gauge",
        "written_bytes",
        1,
        "Bytes written to disk.",
    ),
)


def process(usage: Usage) -> Iterator[str]:
    """Yield the process's resource usage. Values that are unknown (negative) are omitted."""
    for name, kind, field, factor, about in _FAMILIES:
        value = getattr(usage, field)
        if value >= 0:
            yield f"{head(name, kind, about)}{name} {value if factor == 1 else value * factor:.15g}\n"


def loop(watch: LoopWatch, now_ms: int) -> Iterator[str]:
    """Yield the event loop's lag, which is how late it runs a timer that is due."""
    name = "barnabas_loop_lag_seconds"
    yield head(name, "summary", "How late a timer of the event loop was called.")
    yield summary(name, "", watch.lag, now_ms, SECONDS)

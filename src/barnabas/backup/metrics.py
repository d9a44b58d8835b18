"""The metrics of a process that takes backups."""

from typing import NamedTuple

from barnabas.backup.manifest import Manifest
from barnabas.metrics.names import BACKUP
from barnabas.metrics.prometheus import Metrics


class _Last(NamedTuple):
    time_ms: int
    size: int
    duration_ms: int | None


class BackupRuns:
    """Counts the backup runs of this process. One thread updates it, and any thread may read it."""

    def __init__(self) -> None:
        self.completed = self.failed = self._read_bytes = 0
        self._last: _Last | None = None

    def add(self, manifest: Manifest, read_bytes: int, duration_ms: int) -> None:
        """Record a backup that this process has completed."""
        self._last = _Last(manifest.time_ms, manifest.size, duration_ms)
        self._read_bytes += read_bytes
        self.completed += 1

    def resume(self, manifest: Manifest) -> None:
        """Record the last complete backup, which an earlier process took. Its duration is unknown."""
        self._last = _Last(manifest.time_ms, manifest.size, None)

    def metrics(self) -> Metrics:
        """Return the current metrics. Those about the last backup are absent until there is one."""
        samples = BACKUP.samples(
            {},
            completed_total=self.completed,
            failed_total=self.failed,
            read_bytes_total=self._read_bytes,
        )
        if (last := self._last) is not None:
            samples += BACKUP.samples({}, last_size_bytes=last.size)
            if last.duration_ms is not None:
                samples += BACKUP.samples({}, last_duration_seconds=last.duration_ms / 1000)
            samples += BACKUP.samples({}, last_timestamp_seconds=last.time_ms // 1000)
        return Metrics(samples)

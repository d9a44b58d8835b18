"""When to write metadata snapshots, and which old ones to drop."""

from typing import NamedTuple

from barnabas.server.metadata_store.kraft.metadata_files import BOOTSTRAP_SNAPSHOT, SnapshotFile
from barnabas.server.metadata_store.raft.types import OffsetAndEpoch


class SnapshotSettings(NamedTuple):
    """When snapshots are written and how long they are kept, with Kafka's defaults.

    The fields are these configs, in order: metadata.log.max.record.bytes.between.snapshots,
    metadata.log.max.snapshot.interval.ms, metadata.max.retention.bytes and
    metadata.max.retention.ms.
    """

    max_bytes_between: int = 20 << 20
    max_interval_ms: int = 3_600_000
    retention_bytes: int = 100 << 20
    retention_ms: int = 604_800_000


class SnapshotSchedule:
    """Decides when a snapshot is due, from the bytes committed and the time since the last one."""

    __slots__ = ("bytes_since", "last_ms", "settings")

    def __init__(self, settings: SnapshotSettings, bytes_since: int, now_ms: int) -> None:
        self.settings = settings
        self.bytes_since = bytes_since
        self.last_ms = now_ms

    def committed(self, nbytes: int) -> None:
        """Count `nbytes` of committed batches."""
        self.bytes_since += nbytes

    def due(self, now_ms: int) -> bool:
        """Whether a snapshot should be written. It never is if nothing new has been committed."""
        if self.bytes_since == 0:
            return False
        if self.bytes_since >= self.settings.max_bytes_between:
            return True
        interval = self.settings.max_interval_ms
        return interval > 0 and now_ms - self.last_ms >= interval

    def taken(self, now_ms: int) -> None:
        """Restart the count, because a snapshot of everything committed so far is being written."""
        self.bytes_since = 0
        self.last_ms = now_ms


def deletable_snapshots(
    snapshots: list[SnapshotFile], log_bytes: int, settings: SnapshotSettings, now_ms: int
) -> list[OffsetAndEpoch]:
    """The oldest snapshots that retention allows to be deleted. At least one snapshot is kept."""
    real = [s for s in snapshots if s.id != BOOTSTRAP_SNAPSHOT]
    total = log_bytes + sum(s.size for s in real)
    gone: list[OffsetAndEpoch] = []
    while len(real) - len(gone) >= 2:
        oldest = real[len(gone)]
        expired = 0 <= settings.retention_ms < now_ms - oldest.written_ms
        oversized = settings.retention_bytes >= 0 and total > settings.retention_bytes
        if not expired and not oversized:
            break
        gone.append(oldest.id)
        total -= oldest.size
    return gone

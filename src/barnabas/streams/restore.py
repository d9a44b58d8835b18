"""Applies changelogs to local stores: for restoring tasks, standby tasks and global stores."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from barnabas import Batch
from barnabas.client.cluster import Cluster
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.lineage import lost_to_rollbacks
from barnabas.streams.reader import PartitionReader
from barnabas.streams.state.store import Checkpoint, LocalStore
from barnabas.telemetry import get_logger
from barnabas.wire.lineage import Position
from barnabas.wire.partitions import TopicPartition

DELETE_RETENTION_MS: Final = 86_400_000
"""Kafka's default for how long compaction keeps tombstones."""
_log = get_logger("barnabas.streams")


@dataclass(frozen=True, slots=True)
class RestoreProgress:
    """How far one partition of a changelog has been applied to its store."""

    store: str
    topic: str
    partition: int
    start: int
    position: int
    end: int
    records: int
    """The number of records applied so far.

    It is less than `position - start` where compaction or transactions have left gaps.
    """

    @property
    def done(self) -> bool:
        """Whether the store has all that the changelog had when the restore began."""
        return self.position >= self.end


def tombstone_retention_ms(topic_configs: Mapping[str, str]) -> int:
    """Return how long a changelog with these configs keeps its tombstones."""
    return int(topic_configs.get("delete.retention.ms", DELETE_RETENTION_MS))


async def log_bounds(
    cluster: Cluster, names: Sequence[TopicPartition]
) -> dict[TopicPartition, range]:
    """Return the range of offsets in each partition, including those of open transactions.

    The last transaction of a task's previous owner may still commit, so a restore has to wait for
    it.
    """
    starts = await list_offsets(cluster, dict.fromkeys(names, EARLIEST))
    ends = await list_offsets(cluster, dict.fromkeys(names, LATEST))
    return {name: range(starts[name].offset, ends[name].offset) for name in names}


async def find_rollbacks(cluster: Cluster, logs: Sequence[Changelog]) -> bool:
    """Mark each store that is ahead of its changelog because the brokers' disks were rolled back.

    A marked store is wiped at its next `start`. Returns whether any was marked.
    """
    stored = [
        (log, (log.topic, Position(None, index, offset, valid_ms=log.store.checkpoint.written_ms)))
        for log in logs
        for index, offset in log.store.checkpoint.offsets.items()
    ]
    lost = set(await lost_to_rollbacks(cluster, [position for _, position in stored]))
    for log, position in stored:
        if position in lost:
            log.diverge()
    return bool(lost)


class Changelog:
    """Keeps one store up to date from its changelog partitions, and maintains its checkpoint.

    `apply` writes a batch to the store.
    """

    def __init__(
        self,
        name: str,
        store: LocalStore,
        topic: str,
        reader: PartitionReader,
        apply: Callable[[Batch], None],
    ) -> None:
        self.name = name
        self.store = store
        self.topic = topic
        self._reader = reader
        self._apply = apply
        self._topic_id = ""
        self._ranges: dict[int, range] = {}
        self._records: dict[int, int] = {}
        self._diverged = False

    def start(
        self, topic_id: str, bounds: Mapping[int, range], now_ms: int, tombstone_ms: int
    ) -> None:
        """Start to read at the store's checkpoint.

        If that could not produce the right state, the store is wiped and restored from the
        beginning.
        """
        problem = self._problem(topic_id, bounds, now_ms - tombstone_ms)
        if problem is not None:
            _log.warning("Store %r is restored from the start: %s.", self.name, problem)
            self.store.wipe()
        self._topic_id, self._diverged = topic_id, False
        offsets = self.store.checkpoint.offsets
        self._ranges = {p: range(offsets.get(p, b.start), b.stop) for p, b in bounds.items()}
        self._records = dict.fromkeys(bounds, 0)
        for partition, wanted in self._ranges.items():
            self._reader.seek((self.topic, partition), wanted.start)

    def _problem(self, topic_id: str, bounds: Mapping[int, range], oldest_ms: int) -> str | None:
        """Return the reason why the store must be wiped, or None if it can resume."""
        checkpoint = self.store.checkpoint
        if self.store.failure is not None:
            if not self.store.failure.is_damage:
                raise self.store.failure
            return str(self.store.failure)
        if self._diverged:
            return f"{self.topic} no longer has the offset that the store had reached"
        if checkpoint.topic_id not in ("", topic_id):
            return f"{self.topic} was deleted and created again"
        for partition, offset in checkpoint.offsets.items():
            log = bounds.get(partition, range(0))
            if not log.start <= offset <= log.stop:
                return f"{self.topic}-{partition} no longer has offset {offset}"
            if offset < log.stop and checkpoint.written_ms < oldest_ms:
                return "its state is older than delete.retention.ms, so it may have missed deletes"
        return None

    def diverge(self) -> None:
        """Make the next `start` wipe the store."""
        self._diverged = True

    def stop(self) -> None:
        """Stop reading."""
        for partition in self._ranges:
            self._reader.drop((self.topic, partition))
        self._ranges = {}

    def step(self, now_ms: int) -> bool:
        """Apply and commit some of the fetched records. Return whether there were any."""
        moved = {}
        for partition in self._ranges:
            name = self.topic, partition
            if self._reader.has_queued(name):
                for batch in self._reader.take(name):
                    self._apply(batch)
                    self._records[partition] += len(batch)
                moved[partition] = self._reader.position(name)
            elif self._reader.out_of_range(name):
                self._diverged = True
        if moved:
            offsets = {**self.store.checkpoint.offsets, **moved}
            self.store.commit(Checkpoint(self._topic_id, offsets, now_ms))
        return bool(moved)

    def commit(self, partition: int, offset: int | None, now_ms: int) -> None:
        """Commit a running task's writes to the store.

        `offset` follows the last changelog record that the broker acknowledged, or is None if there
        was none.
        """
        offsets = self.store.checkpoint.offsets
        # Without an acknowledged offset, keep the old one. Replaying from it gives the same state.
        reached = max(offset or 0, offsets.get(partition, 0))
        self.store.commit(Checkpoint(self._topic_id, {partition: reached}, now_ms))

    @property
    def diverged(self) -> bool:
        """Whether the changelog has lost the store's position. If so, call `start` again."""
        return self._diverged

    @property
    def restored(self) -> bool:
        """Whether every partition has been read up to the end offset that `start` was given."""
        return all(each.done for each in self.progress())

    def lag(self) -> int | None:
        """Return how many offsets are left as of the last fetch, or None before the first."""
        lags = [self._reader.lag((self.topic, partition)) for partition in self._ranges]
        return None if None in lags else sum(lag or 0 for lag in lags)

    def progress(self) -> list[RestoreProgress]:
        """Return the progress of each partition that is being read."""
        return [
            RestoreProgress(
                self.name,
                self.topic,
                partition,
                wanted.start,
                self._reader.position((self.topic, partition)),
                wanted.stop,
                self._records[partition],
            )
            for partition, wanted in self._ranges.items()
        ]

"""Applies changelogs to local stores: for restoring tasks, standby tasks and global stores."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from barnabas import Batch
from barnabas.client.cluster import Cluster
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.lineage import lost_to_rollbacks
from barnabas.streams.reader import PartitionReader
from barnabas.streams.state.store import Checkpoint, LocalStore
from barnabas.wire.lineage import Position
from barnabas.wire.partitions import TopicPartition

DELETE_RETENTION_MS: Final = 86_400_000
"""Kafka's default for how long compaction keeps tombstones."""
_log = logging.getLogger("barnabas.streams")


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
    """Fewer than `position - start` where compaction or transactions have left gaps."""

    @property
    def done(self) -> bool:
        """Whether the store has all that the changelog had when the restore began."""
        return self.position >= self.end


def tombstone_retention_ms(topic_configs: Mapping[str, str]) -> int:
    """How long a changelog with these configs keeps its tombstones."""
    return int(topic_configs.get("delete.retention.ms", DELETE_RETENTION_MS))


async def log_bounds(
    cluster: Cluster, names: Sequence[TopicPartition]
) -> dict[TopicPartition, range]:
    """The offsets of each partition. The end includes open transactions: the previous owner's
    last one may still commit, and a restore has to wait for that."""
    starts = await list_offsets(cluster, dict.fromkeys(names, EARLIEST))
    ends = await list_offsets(cluster, dict.fromkeys(names, LATEST))
    return {name: range(starts[name].offset, ends[name].offset) for name in names}


async def find_rollbacks(cluster: Cluster, logs: Sequence[Changelog]) -> bool:
    """Mark the stores whose records a rollback of the brokers' disks has lost. Whether any has."""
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
    """The partitions of a topic that fill one store. `apply` writes a batch to the store."""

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
        """Read on from the checkpoint; wipe the store first if that cannot give the right state."""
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
        """Apply and commit some of what has been fetched. Returns whether there was any."""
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
        """Commit a running task's writes, whose changelog records end before `offset`."""
        offsets = self.store.checkpoint.offsets
        # Without an acknowledged offset, a replay from an earlier one gives the same state.
        reached = max(offset or 0, offsets.get(partition, 0))
        self.store.commit(Checkpoint(self._topic_id, {partition: reached}, now_ms))

    @property
    def diverged(self) -> bool:
        """Whether reading has failed, and `start` must be called again."""
        return self._diverged

    @property
    def restored(self) -> bool:
        """Whether the positions have reached the ends that `start` was given."""
        return all(each.done for each in self.progress())

    def lag(self) -> int | None:
        """Offsets still to apply, by the last fetch; None before the first."""
        lags = [self._reader.lag((self.topic, partition)) for partition in self._ranges]
        return None if None in lags else sum(lag or 0 for lag in lags)

    def progress(self) -> list[RestoreProgress]:
        """Of each partition that is being read."""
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

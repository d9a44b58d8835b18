"""Deletes the records of internal topics that no restart can need.

The broker's retention is turned off for these topics (see `deployment/topic_configs.py`), so the
application has to delete them itself.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from barnabas.client.fetching.offsets import LATEST, list_offsets
from barnabas.records.record import Record
from barnabas.streams.deployment.topic_configs import event_time_retention_ms, windowed_changelogs
from barnabas.streams.scan import scan
from barnabas.streams.task import Task
from barnabas.streams.topics import MetadataAccess
from barnabas.streams.topology.engine.metadata import TaskTimes
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.wire.partitions import TopicPartition

_MARKER_MS: Final = 2 * 86_400_000
"""The gap beyond which the result of a search by time is suspected to be a transaction marker.

The gap is between the time searched for and the timestamp found. See `Purger._past_markers`.
"""
_MAX_READ: Final = 100_000


class Purger:
    """Deletes processed repartition records, and the changelog records of expired windows.

    It uses only committed offsets and committed event times, so a replay never needs a deleted
    record.
    """

    def __init__(self, access: MetadataAccess, plan: TopologyPlan) -> None:
        self._access = access
        self._plan = plan
        self._windowed = windowed_changelogs(plan)
        self._purged: dict[TopicPartition, int] = {}

    async def purge(self, tasks: Iterable[Task]) -> None:
        """Delete the records that these tasks no longer need. Raises the client's errors."""
        offsets: dict[TopicPartition, int] = {}
        times: dict[TopicPartition, int] = {}
        for task in tasks:
            repartitions = self._plan.repartition_topics
            offsets |= {n: at.offset for n, at in task.committed.items() if n[0] in repartitions}
            times |= self._oldest_needed(task)
        found = await list_offsets(self._access.cluster, times, read_committed=True)
        offsets |= {name: at.offset for name, at in found.items()}
        offsets |= await self._past_markers(
            {
                n: (at.offset, times[n])
                for n, at in found.items()
                if at.timestamp > times[n] + _MARKER_MS
            }
        )
        offsets = {n: at for n, at in offsets.items() if at > 0 and at != self._purged.get(n)}
        if offsets:
            await self._access.admin.delete_records(offsets)
        self._purged |= offsets

    async def _past_markers(
        self, found: Mapping[TopicPartition, tuple[int, int]]
    ) -> dict[TopicPartition, int]:
        """Correct the results of a search by time that may have stopped at a transaction marker.

        Markers carry wall-clock time. If the input is old, they are later than all records, so a
        search by time ends at the first marker. `found` maps each partition to the offset found and
        the time searched for. This reads on from that offset to the first record of that time or
        later.
        """
        cluster, reached = self._access.cluster, {}
        ends = await list_offsets(cluster, dict.fromkeys(found, LATEST), read_committed=True)
        ranges = {name: range(found[name][0], at.offset)[:_MAX_READ] for name, at in ends.items()}

        def take(name: TopicPartition, records: list[Record]) -> bool:
            for record in records:
                reached[name] = record.offset
                if record.timestamp >= found[name][1]:
                    return True
            return False

        await scan(cluster, self._access.settings.restore.consumer, ranges, take)
        return reached

    def _oldest_needed(self, task: Task) -> dict[TopicPartition, int]:
        """Return the earliest timestamp that each windowed changelog of the task must keep."""
        committed, times = TaskTimes.latest(at.metadata for at in task.committed.values()), {}
        for store, log in task.subtopology.changelogs.items():
            if log.name in self._windowed:
                kept_ms = event_time_retention_ms(log, self._access.settings.topic_configs)
                needed_ms = task.subtopology.stores[store].retention_ms + 1
                oldest = committed.horizon(self._plan.stored_name(store)) - max(kept_ms, needed_ms)
                if kept_ms >= 0 and oldest > 0:
                    times[log.name, task.id.partition] = oldest
        return times

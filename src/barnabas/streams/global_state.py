"""Keeps the global stores up to date. Every process reads all partitions of their topics.

Offsets order a key's rows only within one partition. After a topic has gained partitions, a key can
have rows in two of them. So a global table records each row's *origin*, its partition and
timestamp, in a second store. Between rows from different partitions, the later timestamp wins.
"""

from collections.abc import Sequence
from dataclasses import replace
from struct import Struct
from typing import Any, Final

from barnabas import Batch
from barnabas.client.cluster import Cluster
from barnabas.streams.errors import RollbackNeeded
from barnabas.streams.partitioning import HASHES, MURMUR2
from barnabas.streams.protocol import Topics
from barnabas.streams.reader import PartitionReader
from barnabas.streams.restore import Changelog, find_rollbacks, log_bounds, tombstone_retention_ms
from barnabas.streams.state.directory import GLOBAL
from barnabas.streams.state.store import Checkpoint, LocalStore
from barnabas.streams.task import TaskContext
from barnabas.streams.topology.batches import InputBatch, RecordColumns
from barnabas.streams.topology.engine.executor import GlobalExecutor
from barnabas.streams.topology.graph import SourceNode

_ORIGIN: Final = Struct(">iq")
"""The format of an origin: the partition and the timestamp of a key's current row."""


class GlobalState:
    """The global stores of one process. Tasks do not start to run until `loaded` is True."""

    def __init__(self, context: TaskContext, cluster: Cluster, reader: PartitionReader) -> None:
        self._context = replace(context, changelogs=reader)
        self._cluster = cluster
        self.executor: GlobalExecutor | None = None
        self.changelogs: list[Changelog] = []
        self.loaded = not context.plan.global_subtopologies
        self._partitions: dict[str, int] = {}
        self._origins: dict[str, LocalStore] = {}

    def _apply(self, batch: Batch) -> None:
        assert self.executor is not None
        spread = batch.topic in self._origins and self._partitions[batch.topic] > 1
        rows = self._not_superseded(batch) if spread else batch
        if rows.offsets:
            self.executor.update(rows, self._context.clock.wall_ms())

    def _not_superseded(self, batch: Batch) -> InputBatch:
        """Return the batch without its superseded rows.

        A row is superseded if the table has a newer row for its key from another partition. At
        equal timestamps, the stored row stays if it came from the partition where murmur2 puts its
        key.
        """
        origins, count = self._origins[batch.topic], self._partitions[batch.topic]
        kept, changes = [], dict[bytes, bytes | None]()
        rows = zip(batch.keys, batch.values, batch.timestamps, strict=True)
        for index, (key, value, time) in enumerate(rows):
            if key is not None:
                if key not in changes and (origin := origins.get(key)) is not None:
                    partition, newest = _ORIGIN.unpack(origin)
                    if partition != batch.partition and time < newest + (
                        HASHES[MURMUR2](key) % count == partition
                    ):
                        continue
                forget = value is None and self.loaded
                changes[key] = None if forget else _ORIGIN.pack(batch.partition, time)
            kept.append(index)
        origins.write(changes)
        # Commit the origins before the table, so that a replay after a crash picks the same rows.
        origins.commit(Checkpoint("", {0: 0}, 0))
        columns: tuple[Sequence[Any], ...] = (
            batch.offsets,
            batch.timestamps,
            batch.keys,
            batch.values,
            batch.headers,
        )
        return RecordColumns(
            batch.topic, batch.partition, *([each[i] for i in kept] for each in columns)
        )

    async def start(self, topics: Topics) -> None:
        """Open the stores if necessary, and resume reading their topics from their checkpoints."""
        context = self._context
        subs = context.plan.global_subtopologies.values()
        if not subs:
            return
        self.stop()
        for sub in list(subs)[len(self.changelogs) :]:
            ((name, spec),) = sub.stores.items()
            store = context.directory.open_store(GLOBAL, spec, logged=True)
            topic = str(sub.sources[0].topic)
            self.changelogs.append(Changelog(name, store, topic, context.changelogs, self._apply))
            if any(isinstance(node, SourceNode) and node.is_table for node in sub.nodes):
                self._origins[topic] = context.directory.open_store(
                    f"{GLOBAL}-origins", spec, logged=True
                )
        retention = tombstone_retention_ms({})
        for log in self.changelogs:
            count = self._partitions[log.topic] = topics.layout.partitions[log.topic]
            found = await log_bounds(self._cluster, [(log.topic, n) for n in range(count)])
            await find_rollbacks(self._cluster, [log])
            bounds = {partition: offsets for (_, partition), offsets in found.items()}
            log.start(topics.ids[log.topic], bounds, context.clock.wall_ms(), retention)
            origins = self._origins.get(log.topic)
            if origins and (
                origins.failure or (origins.checkpoint.offsets and not log.store.checkpoint.offsets)
            ):
                origins.wipe()
        stores = {log.name: log.store for log in self.changelogs}
        self.executor = GlobalExecutor(
            context.plan,
            stores,
            context.settings.task,
            context.clock.wall_ms(),
            context.surroundings,
            context.trusts_brokers,
        )

    def fits(self, topics: Topics) -> bool:
        """Whether the global topics still have the same partitions as when reading began."""
        return all(topics.layout.partitions[t] == n for t, n in self._partitions.items())

    async def update(self) -> bool:
        """Apply some of the fetched records to the stores. Return whether there were any."""
        if self.executor is None:
            return False
        self._context.changelogs.poll()
        busy = False
        for log in self.changelogs:
            busy |= log.step(self._context.clock.wall_ms())
            if log.diverged or log.store.failure is not None:
                raise RollbackNeeded(f"global store {log.name!r} must be loaded again")
        self.loaded = self.loaded or all(log.restored for log in self.changelogs)
        for dead_letters in self.executor.take_output():
            await self._context.collector.send(dead_letters, lambda *_: None)
        return busy

    def stop(self) -> None:
        """Stop reading, and discard uncommitted writes. The stores stay open."""
        executor, self.executor = self.executor, None
        if executor is not None:
            self.loaded = False
            executor.close()
        for log in self.changelogs:
            log.stop()
            log.store.rollback()

    def close(self) -> None:
        """Stop, and release the stores."""
        try:
            self.stop()
        finally:
            for log in self.changelogs:
                log.store.close()
            for origins in self._origins.values():
                origins.close()

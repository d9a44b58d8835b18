"""`TieredStorage`: the broker's interface to tiered storage, and its background tasks.

- `_tick` runs on a timer. It applies retention, which never calls the store, and queues the
  partitions that are due for a visit.
- Each of the `WORKERS` tasks takes one partition at a time from that queue. A *visit* to a
  partition uploads a segment, verifies a copy, and deletes expired remote segments.
- `_sweep` checks that the store is this cluster's, and deletes the objects of deleted topics.
- `Presence.run` watches for another cluster with the same id.

Reads for clients use separate threads, so that uploads never delay them.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from shlex import quote
from typing import Final, TypeVar

from barnabas.client.node_status import Condition, Trouble
from barnabas.ports import ObjectStore
from barnabas.records.errors import CorruptRecord
from barnabas.server.config import remote as remote_configs
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.values import ConfigError
from barnabas.server.context import NodeContext
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.log.tier_state import RemotePart
from barnabas.server.log.timestamps import TimestampOffset
from barnabas.server.replicas.replica_manager import ReplicaManager
from barnabas.server.storage.ownership import Ownership
from barnabas.server.tiers import layout, search
from barnabas.server.tiers.cleanup import Cleanup
from barnabas.server.tiers.copier import BAD_COPY, Copier
from barnabas.server.tiers.disk_forecast import DiskForecast
from barnabas.server.tiers.lanes import Lanes
from barnabas.server.tiers.marks import Marks, StoreNotOwned
from barnabas.server.tiers.new_replica import read_remote_part
from barnabas.server.tiers.presence import Presence
from barnabas.server.tiers.reader import LOADS, RemoteReader
from barnabas.server.tiers.remote_log import RemoteLog
from barnabas.server.tiers.retention import TieredRetention, locally_due
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import Seen
from barnabas.wording import duration

logger = get_logger("barnabas.server")

T = TypeVar("T")

WORKERS: Final = 2
LONGEST_TICK_MS: Final = 5_000
#: A partition's folder is listed again after this many task intervals at the latest.
RELIST_INTERVALS: Final = 20
STALLED_MS: Final = 30_000
BEHIND_MS: Final = 600_000
FORECAST_S: Final = 1.0
#: At its first visit, a leader writes an empty marker object to the partition's folder. If this
#: many listings in a row show neither such a marker nor a segment, the replica reports a problem.
UNCLAIMED_LISTINGS: Final = 5
UNCLAIMED: Final = (
    "nothing from its leader is there. barnabas.remote.url must be the same place on all brokers"
)
_FAILURES: Final = (OSError, CorruptRecord, KafkaError)


def open_store(config: BrokerConfig) -> ObjectStore:
    """Create the client for the configured store, without accessing it. Raises `ConfigError`."""
    from barnabas.host.object_stores import open_object_store

    try:
        return open_object_store(config.get_str(remote_configs.URL), remote_configs.options(config))
    except ValueError as error:
        raise ConfigError(f"{remote_configs.URL}: {error}") from None


class TieredStorage:
    """Tiered storage on one broker.

    `in_touch` says whether the broker can reach the controller. `retain` deletes a log's removable
    local segments. `suspect` reports possible damage at an offset of a local log. `seen` returns
    the broker's position in the metadata log. With it and `ownership`, `marks.py` checks that the
    object store belongs to this cluster.
    """

    def __init__(
        self,
        node: NodeContext,
        manager: ReplicaManager,
        store: ObjectStore,
        *,
        ownership: Ownership,
        seen: Callable[[], Seen],
        in_touch: Callable[[], bool],
        retain: Callable[[Log], None],
        suspect: Callable[[Log, int], None],
    ) -> None:
        self._node = node
        self._manager = manager
        self._store = store
        self._in_touch = in_touch
        self._interval_ms = node.config.get_int("remote.log.manager.task.interval.ms")
        self._work_lanes = Lanes(node.executor, node.clock, WORKERS + 1)
        self._read_lanes = Lanes(node.executor, node.clock, LOADS)
        self._retention = TieredRetention(node, manager, self._leads, retain)
        self.marks = Marks(node, store, self._work_lanes, ownership, seen, self._relies_on_store)
        self._adopt = f"barnabas adopt store --data {quote(ownership.path)}"
        self._opened = asyncio.Event()
        self._presence = Presence(node, store, lambda: self._registered() and self.marks.ours)
        self._copier = Copier(
            node, store, self._work_lanes, self.marks, suspect, lambda: self._presence.may_upload
        )
        self._cleanup = Cleanup(
            node,
            store,
            self._work_lanes,
            self._copier,
            self._leads,
            lambda: self._presence.alone and self.marks.ours and not self.marks.forked,
        )
        self._forecast = DiskForecast(manager.log_directories, node.config.broker_count)
        self._queue: asyncio.Queue[RemoteLog] = asyncio.Queue()
        self._queued: set[RemoteLog] = set()
        self._sweep_failure = ""
        self.reader = RemoteReader(node, store, self._read_lanes)
        self.logs: dict[HostedPartition, RemoteLog] = {}
        #: The counters for metrics, by topic name.
        self.counts: dict[str, Counter[str]] = {}
        manager.read_remote_part = self._read_remote_part

    def start(self) -> None:
        """Start the background tasks. They are cancelled with the node's other tasks."""
        for work in (self._presence.run, self._tick, self._sweep, *[self._work] * WORKERS):
            self._node.spawn(work())

    def stop(self) -> None:
        """Make running uploads and deletions stop at their next step."""
        self._work_lanes.stopped = True

    def of(self, hosted: HostedPartition) -> RemoteLog:
        """A replica's view of the store."""
        if hosted not in self.logs:
            folder = layout.topic_folder(self._node.cluster_id, hosted.topic_id)
            counts = self.counts.setdefault(hosted.topic, Counter())
            self.logs[hosted] = RemoteLog(hosted, f"{folder}/{hosted.index}", counts)
        return self.logs[hosted]

    # -- requests --------------------------------------------------------------------------------

    def remote_size(self, hosted: HostedPartition | None) -> int:
        """The bytes that a partition has in the store, or 0 unless this broker leads it."""
        remote = None if hosted is None or hosted.error() else self.logs.get(hosted)
        return 0 if remote is None else remote.size

    async def highest_offset(self, hosted: HostedPartition, timeout_ms: int) -> int:
        """The last offset in the store, or -1. Raises `KafkaError`."""
        remote = self.of(hosted)
        if not remote.listed:
            await self._within(timeout_ms, remote.refresh(self._store, self._read_lanes))
        return min(remote.readable[-1].end, hosted.log.end_offset) - 1 if remote.readable else -1

    async def search(
        self, hosted: HostedPartition, timestamp: int, timeout_ms: int, *, largest: bool
    ) -> TimestampOffset | None:
        """Search the records below the local segments by timestamp. Raises `KafkaError`.

        Returns the first record whose timestamp is at least `timestamp`, or None. With `largest`,
        it returns the first record that has the largest timestamp, provided that this is at least
        `timestamp`.
        """
        remote, log = self.of(hosted), hosted.log
        if remote.first_missing is not None:
            await self._within(timeout_ms, remote.refresh(self._store, self._read_lanes))
        spans, offset = [], log.earliest_offset
        while offset < log.log_start_offset:
            if (span := remote.find(offset)) is None:
                raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR)
            if search.newest(span) >= timestamp:
                spans.append(span._replace(start=offset))
            offset = span.end
        if not spans:
            return None
        job = partial(
            search.first_with_max_timestamp if largest else search.first_at, self._store, spans
        )
        return await self._within(timeout_ms, self._read_lanes.run(partial(job, timestamp)))

    async def _within(self, timeout_ms: int, work: Awaitable[T]) -> T:
        if timeout_ms <= 0:
            timeout_ms = self._node.config.get_int("remote.list.offsets.request.timeout.ms")
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                return await work
        except TimeoutError:
            raise KafkaError(ErrorCode.REQUEST_TIMED_OUT) from None
        except _FAILURES as error:
            raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, str(error)) from error

    async def _read_remote_part(
        self, hosted: HostedPartition, offsets: range, epoch: int
    ) -> RemotePart:
        remote = self.of(hosted)
        remote.counts["buildremotelogauxstaterequests"] += 1
        job = partial(read_remote_part, self._store, remote.folder, offsets, epoch)
        try:
            return await self._read_lanes.run(job)
        except _FAILURES as error:
            remote.counts["buildremotelogauxstateerrors"] += 1
            raise KafkaError(ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE, str(error)) from error

    async def conditions(self) -> list[Condition]:
        """The problems to report to `barnabas doctor`."""
        now_ms, url = self._node.clock.monotonic_ms(), self._store.url
        found = [
            Condition(Trouble.REMOTE_UNREADABLE, remote.name, why)
            for remote in self.logs.values()
            if (why := _unreadable(remote))
        ]
        if self._presence.shared:
            note = f"{url}/{layout.shared_key(self._node.cluster_id)}"
            uploads = "" if self._presence.may_upload else "; it uploads nothing either"
            found.insert(0, Condition(Trouble.REMOTE_SHARED, url, f"noted in {note}{uploads}"))
        for topic_id, name in self._cleanup.unknown.items():
            if topic_id not in self._node.image.topics.by_id:
                folder = layout.topic_folder(self._node.cluster_id, topic_id)
                found.append(Condition(Trouble.REMOTE_STRAY, name, f"{url}/{folder}"))
        for remote in self.logs.values():
            if lost := self._abandoned(remote):
                detail = (
                    f"{len(lost)} with offsets {min(each.base for each in lost)} to "
                    f"{max(each.end for each in lost) - 1}, the first is {url}/{lost[0].stem}.log"
                )
                found.append(Condition(Trouble.REMOTE_ABANDONED, remote.name, detail))
        if self.marks.forked and self.marks.ours:
            found.insert(0, Condition(Trouble.REMOTE_FORKED, url, self._adopt))
        if self.marks.refusal:
            found.insert(0, Condition(Trouble.REMOTE_NOT_OURS, url, self.marks.refusal))
        elif cause := next(self._causes(now_ms), None):
            waiting = sum(sum(remote.backlog()) for remote in self.logs.values())
            detail = f"{cause}; {waiting / (1 << 20):,.1f} MiB wait for their upload"
            # Omit the forecast if the disk hangs too, or if there is no sample yet.
            with suppress(OSError, IndexError):
                async with asyncio.timeout(FORECAST_S):
                    job = partial(self._forecast.describe, now_ms)
                    detail += f"; {await self._node.executor.run(job)}"
            found.insert(0, Condition(Trouble.REMOTE_STORE, url, detail))
        return found

    def _causes(self, now_ms: int) -> Iterator[str]:
        if (stalled_ms := self._work_lanes.stalled_ms) > STALLED_MS:
            yield f"it has not answered for {duration(stalled_ms)}"
        for remote in self.logs.values():
            if remote.failure:
                yield f"{remote.name}: {remote.failure}"
            elif remote.unclaimed_listings >= UNCLAIMED_LISTINGS:
                yield f"{remote.name}: {UNCLAIMED}"
            elif remote.behind_since_ms is not None and now_ms - remote.behind_since_ms > BEHIND_MS:
                yield f"{remote.name} has been behind for {duration(now_ms - remote.behind_since_ms)}"
        if self._sweep_failure:
            yield self._sweep_failure

    # -- background work -------------------------------------------------------------------------

    def _registered(self) -> bool:
        return self._in_touch() and self._node.image.cluster.active(self._node.node_id)

    def _relies_on_store(self) -> bool:
        return any(each.log.earliest_offset < each.log.log_start_offset for each in self.logs)

    def _leads(self, remote: RemoteLog) -> bool:
        return self._registered() and not remote.hosted.error() and remote.log.access.serves

    def _abandoned(self, remote: RemoteLog) -> list[layout.RemoteSegment]:
        judges = self.marks.ours and self._leads(remote)
        return remote.abandoned(self.marks.adopted_ms) if judges else []

    def _shows_fork(self, remote: RemoteLog) -> bool:
        """Whether the store has segments that show a fork of this cluster's history.

        A *fork* arises when the cluster is rolled back to older metadata, or started from a copy of
        its disks. Only committed records are uploaded, and only an unclean election can remove
        those from the log. A segment that the log lacks, and that is not older than the last
        unclean election, therefore shows a fork (`marks.py`).
        """
        state = self._node.image.topics.partition(remote.hosted.topic, remote.hosted.index)
        lost = self._abandoned(remote)
        return state is not None and any(each.epoch >= state.unclean_epoch for each in lost)

    async def _tick(self) -> None:
        node = self._node
        while True:
            self._forecast.sample(node.clock.monotonic_ms())
            self.logs = {hosted: remote for hosted, remote in self.logs.items() if not hosted.gone}
            self.counts = {k: v for k, v in self.counts.items() if k in node.image.topics.by_name}
            async for topic in node.slices.each(list(node.image.topics.by_id.values())):
                tiered = self._manager.log_config(topic.name).remote_storage
                if tiered or topic.id in self._cleanup.marked:
                    for index in topic.partitions:
                        await self._open(topic.name, index)
            self._opened.set()
            async for hosted in node.slices.each(list(self._manager.partitions)):
                if hosted in self.logs or hosted.log.tiered_start >= 0:
                    remote = self.of(hosted)
                    await self._retention.apply(remote)
                    if remote.visit_ms <= node.clock.monotonic_ms() and remote not in self._queued:
                        self._queued.add(remote)
                        self._queue.put_nowait(remote)
            await node.clock.sleep(min(self._interval_ms, LONGEST_TICK_MS))

    async def _open(self, topic: str, index: int) -> None:
        hosted = await self._manager.partitions.open(topic, index)
        if isinstance(hosted, HostedPartition):
            self.of(hosted)

    async def _sweep(self) -> None:
        await self._opened.wait()
        while True:
            try:
                await self.marks.check()
                await self._cleanup.sweep()
                self._sweep_failure = ""
            except OSError as error:
                if not self._sweep_failure:
                    logger.warning("the object store fails, and will be tried again: %s", error)
                self._sweep_failure = str(error)
            await self._node.clock.sleep(self._interval_ms)

    async def _work(self) -> None:
        while True:
            remote = await self._queue.get()
            remote.visit_ms = self._node.clock.monotonic_ms() + self._interval_ms
            try:
                more = not remote.hosted.gone and await self._visit(remote)
            except Exception as error:
                # A bug in one partition must not stop the work on the others.
                logger.exception("a bug of ours: tiering of %s failed", remote.name)
                more, remote.failure = False, repr(error)
            if more:
                self._queue.put_nowait(remote)
            else:
                self._queued.discard(remote)

    async def _visit(self, remote: RemoteLog) -> bool:
        """Do one step each of uploading, verifying and deleting. Returns True if more work is left.

        If one of the steps fails, the others still run. After a bad copy, the next visit waits for
        its interval. Otherwise a store that damages objects would get the same segment again and
        again without a pause.
        """
        more, failure, bad_copy = False, "", False
        steps: list[tuple[str, Callable[[RemoteLog], Awaitable[bool]]]] = [
            ("remotecopyerrors", self._copier.copy),
            ("remotefetcherrors", self._offload),
            ("remotedeleteerrors", self._cleanup.clean),
        ]
        try:
            await self._prepare(remote)
        except _FAILURES as error:
            remote.counts["remotecopyerrors"] += 1
            steps, failure = [], str(error)
        for errors, step in steps:
            try:
                more |= remote.log.tiered_start >= 0 and await step(remote)
            except _FAILURES as error:
                remote.counts[errors] += 1
                failure = failure or str(error)
                bad_copy |= isinstance(error, BAD_COPY)
        if failure and not remote.failure and not (self._sweep_failure or remote.hosted.gone):
            logger.warning("tiering of %s fails, and will be tried again: %s", remote.name, failure)
        remote.failure = failure
        if failure:
            remote.relist_ms = 0
        return more and not bad_copy

    async def _prepare(self, remote: RemoteLog) -> None:
        """Prepare a visit: write the leader's marker, and list the folder again if necessary.

        This also records a fork that the listing shows, and deletes the segments of a partition
        whose tiering was turned off.
        """
        log, clock = remote.log, self._node.clock
        tiered, follows = log.tiered_start >= 0, bool(remote.hosted.error())
        if not log.access.serves or (follows and not tiered):
            return
        if tiered:
            # A store that is not ours gets no marker, but is still listed and read.
            with suppress(StoreNotOwned):
                await self._copier.claim(remote)
        awaits_copy = follows and len(log.bases) > 1 and remote.copied_until < log.bases[1]
        if (
            remote.relist_ms <= clock.monotonic_ms()
            or remote.first_missing is not None
            or (
                awaits_copy
                and locally_due(log, self._node.checked_clock, log.bases[1]) > log.bases[0]
            )
        ):
            await remote.refresh(self._store, self._work_lanes)
            remote.relist_ms = clock.monotonic_ms() + RELIST_INTERVALS * self._interval_ms
        if not self.marks.forked and self._shows_fork(remote):
            await self.marks.note_fork()
        if not tiered:
            await self._cleanup.purge(remote)

    async def _offload(self, remote: RemoteLog) -> bool:
        """If local retention would delete a segment, verify its copy and then delete the segment.

        Returns True if more local segments may be deleted than before.
        """
        before = remote.log.removable_below
        if await self._copier.verify_due(remote):
            await self._retention.apply(remote)
        return remote.log.removable_below > before


def _unreadable(remote: RemoteLog) -> str:
    log = remote.log
    if log.earliest_offset >= log.log_start_offset or not log.access.serves:
        return ""
    if remote.listed and not remote.hosted.error() and remote.first_missing is not None:
        return f"no object in {remote.folder} has offset {remote.first_missing}"
    return remote.read_failure

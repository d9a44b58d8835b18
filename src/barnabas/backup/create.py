"""One run of a backup.

It first copies all partitions until it has nearly caught up. Then it observes the windows from which
`cut` picks the moment, and copies the short tail that was written meanwhile. If retention, compaction
or an election touches that tail, or the set of topics changes, it catches up and tries again. A topic
that cannot be read is left out of the next attempt, and keeps its copy from the previous backup.
"""

from __future__ import annotations

import errno
from collections import ChainMap, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from msgspec.structs import replace

from barnabas.backup import cut, settings
from barnabas.backup.basis import Basis, find_basis
from barnabas.backup.cut import OffsetKey, Piece, Position, Window
from barnabas.backup.manifest import (
    SCHEMAS,
    BackupError,
    GroupOffset,
    Manifest,
    RunProgress,
    TopicBackup,
)
from barnabas.backup.offsets_log import CONSUMER_OFFSETS, apply, read_commits
from barnabas.backup.partition_copy import PartitionCopy, Run
from barnabas.backup.repository import Inventory, Repository
from barnabas.backup.retention import losses
from barnabas.backup.selection import SHARE_STATE, Selection, ends_in_order, offset_topics
from barnabas.backup.source import ClusterChanged, PartitionReader, Unreadable, all_of
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.fetching.offsets import EARLIEST
from barnabas.client.lineage import copy_ids
from barnabas.host.object_stores.errors import is_outage
from barnabas.records.stored_segment import DamagedObject
from barnabas.wire import uuids
from barnabas.wire.lineage import LINEAGE_TOPIC, Lineage
from barnabas.wire.partitions import TopicPartition

ATTEMPTS: Final = 12
MAX_WINDOWS: Final = 64
CATCH_UP_PASSES: Final = 4
CAUGHT_UP_BYTES: Final = 32 << 20
PARTITIONS_AT_ONCE: Final = 3
PROGRESS_BYTES: Final = 16 << 20
"""A note of progress follows this many bytes, or 200 times the size of the last note."""
ACCEPTED_LOSSES: Final = 200
"""A manifest repeats this many. Without pruning they would pile up."""
FULL_STORE: Final = (errno.ENOSPC, errno.EDQUOT)

Ends = dict[TopicPartition, int]


class Options(NamedTuple):
    """`topics` are shell patterns (none: all). `full` reuses nothing of earlier backups.

    `warn` gets a sentence for each thing that the previous backup has and the new one lacks.
    `will_prune` says that older backups are deleted afterwards. `secrets_key` adds the logins.
    """

    topics: Sequence[str] = ()
    bytes_per_second: int | None = None
    full: bool = False
    progress: Callable[[int], None] = lambda _bytes: None
    schemas_topic: str = SCHEMAS
    warn: Callable[[str], None] = lambda _text: None
    will_prune: bool = False
    exclude: Sequence[str] = ()
    secrets_key: bytes | None = None


class Created(NamedTuple):
    """A new backup, and the bytes that its run read from the cluster."""

    manifest: Manifest
    copied_bytes: int


class _Shape(NamedTuple):
    topic_id: bytes
    partitions: int


async def create_backup(cluster: Cluster, repository: Repository, options: Options) -> Created:
    """Take one backup. Raises `BackupError`, `OSError` and the client's errors."""
    await cluster.retrying(cluster.refresh)
    cluster_id = cluster.metadata.cluster_id or ""
    executor, copies = cluster.ports.executor, await copy_ids(cluster)
    secrets = None
    if (key := options.secrets_key) is not None:
        from barnabas.backup.secrets import has_other_key, sealed_logins  # slow to import

        secrets = await sealed_logins(cluster, key)
    basis = await executor.run(
        lambda: find_basis(repository, cluster_id, copies, options.full, options.warn)
    )
    run, last = _Backup(cluster, repository, options, basis), basis.last
    if key is not None and last is not None and has_other_key(last, key):
        options.warn(f"The key of the logins has changed since backup {last.number}. Keep both.")
    if copies and last is not None:  # a broker may be down
        copies.update(last.copy_ids)
    try:
        manifest = await _attempts(cluster, repository, run, basis.number)
        manifest = replace(manifest, secrets=secrets, copy_ids=tuple(sorted(copies)))
        if manifest.cluster_id != cluster_id:
            raise BackupError("Another cluster took over this address during the backup.")
        if last is not None and manifest.failures:
            manifest = _with_earlier_copies(manifest, last, basis)
        if last is not None and options.will_prune:
            _check_same_data(last, manifest)
    except Exception as error:
        with suppress(OSError):
            await run.abandon(error)
        raise
    if last is not None:
        found = await executor.run(lambda: list(losses(repository, last, manifest, run.truncated)))
        # A run that does not prune is how an operator accepts a loss.
        found = [loss._replace(held=loss.held and options.will_prune) for loss in found]
        earlier = [loss for loss in last.losses if loss.backup in basis.existing]
        earlier[:-ACCEPTED_LOSSES] = [loss for loss in earlier[:-ACCEPTED_LOSSES] if loss.held]
        manifest = replace(manifest, losses=(*earlier, *found))
        for loss in found:
            options.warn(str(loss))
        if manifest.time_ms < last.time_ms:
            options.warn(
                f"This backup is dated before backup {last.number}. Check this machine's clock."
            )
    try:
        await executor.run(lambda: repository.commit(manifest))
    except PermissionError as error:
        with suppress(OSError):
            await run.abandon(error)
        raise
    return Created(manifest, run.copied_bytes)


def _with_earlier_copies(new: Manifest, last: Manifest, basis: Basis) -> Manifest:
    """Fill in a partial backup's unreadable topics from `last`, so that pruning loses nothing."""
    stale = {
        topic.name: replace(topic, stale_since_ms=topic.stale_since_ms or last.time_ms)
        for topic in last.topics
        if topic.name in new.failures and all(key in basis.intact for key, _ in topic.copies())
    }
    topics = sorted([*new.topics, *stale.values()], key=lambda topic: topic.name)
    old_ids = {topic.name: topic.id for topic in last.topics}
    ends = {
        (topic.name, index): partition.end
        for topic in topics
        if old_ids.get(topic.name) == topic.id
        for index, partition in enumerate(topic.partitions)
    }
    known = {each[:3] for each in new.offsets} | {each[:3] for each in new.shares}
    lacks_groups = bool(new.failures.keys() & {CONSUMER_OFFSETS, SHARE_STATE})

    def is_missing(key: OffsetKey) -> bool:
        return key not in known and key[1:] in ends and (lacks_groups or key[1] in stale)

    offsets = (
        o._replace(offset=min(o.offset, ends[o[1:3]])) for o in last.offsets if is_missing(o[:3])
    )
    shares = (each.below(ends[each[1:3]]) for each in last.shares if is_missing(each[:3]))
    return replace(
        new,
        topics=tuple(topics),
        offsets=(*new.offsets, *offsets),
        shares=(*new.shares, *shares),
        departures=tuple(Lineage((*last.departures, *new.departures))),
        last_complete=last.last_complete if last.failures else last.number,
    )


def _check_same_data(last: Manifest, new: Manifest) -> None:
    """A cluster that lost its disks and was formatted with its former id has only new topics."""
    ids = {topic.id for topic in new.topics} | {each.parent for each in new.departures}
    if last.topics and ids.isdisjoint(topic.id for topic in last.topics):
        raise BackupError(
            f"Every topic of backup {last.number} is gone or was created anew, and --keep would "
            "delete the backups that have them. If the cluster lost its data, restore it and take "
            "backups to a new location. Otherwise run once without --keep."
        )


async def _attempts(
    cluster: Cluster, repository: Repository, run: _Backup, number: int
) -> Manifest:
    attempt = 0
    while True:
        try:
            return await run.attempt(min(2 << attempt, MAX_WINDOWS))
        except DamagedObject:  # a run that overtook this one may have pruned the object
            await cluster.ports.executor.run(lambda: repository.check_free(number))
            if (attempt := attempt + 1) >= ATTEMPTS:
                raise
        except Unreadable as error:
            if error.reasons.keys() <= run.failures.keys():
                raise
            run.failures |= error.reasons
        except ClusterChanged as error:
            await cluster.ports.clock.sleep(cluster.pause_ms(attempt))
            if (attempt := attempt + 1) >= ATTEMPTS:
                reason = f"Found no consistent moment in {ATTEMPTS} attempts: {error}."
                if set(error.topics) <= run.failures.keys():
                    raise BackupError(reason) from None
                run.failures |= dict.fromkeys(error.topics, reason)
                attempt = 0


def _split(windows: Sequence[Window], pieces: Sequence[Piece]) -> tuple[list[Piece], list[Piece]]:
    try:
        return cut.split(windows, pieces)
    except cut.Unsettled as error:
        raise ClusterChanged(
            f"{error}. Its transaction may hang (see `barnabas transactions --help`), or this user "
            "may lack Describe on its transactional id",
            {piece.partition[0] for piece in pieces if piece.producer_id == error.producer_id},
        ) from None


class _Backup:
    """The state of one run. Its copies outlive a failed attempt."""

    def __init__(
        self, cluster: Cluster, repository: Repository, options: Options, basis: Basis
    ) -> None:
        self._cluster, self._clock, self._admin = cluster, cluster.ports.clock, Admin.over(cluster)
        self._source = PartitionReader(cluster)
        self.truncated = set(basis.resumed.truncated)
        self.failures: dict[str, str] = {}
        """The topics that further attempts leave out, with the reasons."""
        self._run = Run(
            self._source,
            repository,
            basis.number,
            self._copied,
            Inventory(),
            self.truncated,
            dict(basis.resumed.copies),
        )
        self._options, self._earlier = options, {} if options.full else dict(basis.intact)
        self._selection = Selection(options.topics, options.exclude, options.schemas_topic)
        self._ranks: dict[str, int] = {}
        self._progress_due, self._progress_saved = PROGRESS_BYTES, False
        self._copies: dict[TopicPartition, PartitionCopy] = {}
        self._offsets_log: list[TopicPartition] = []
        self._throttled_until_ms = 0.0
        self.copied_bytes = 0

    async def abandon(self, error: Exception) -> None:
        """Let the next run resume. In a full store, delete what no other run can know of."""
        run = self._run
        if isinstance(error, OSError) and error.errno in FULL_STORE and not self._progress_saved:
            await self._cluster.ports.executor.run(lambda: run.repository.discard(run.stored))
        elif self.copied_bytes and not (isinstance(error, OSError) and is_outage(error)):
            await self._save_progress()

    async def _save_progress(self) -> None:
        run, ports = self._run, self._cluster.ports
        progress = RunProgress(
            self._options.full, tuple(run.durable.items()), tuple(self.truncated)
        )
        name = self._clock.wall_ms(), ports.random.bytes(8)
        self._progress_due, self._progress_saved = self.copied_bytes + PROGRESS_BYTES, True
        size = await ports.executor.run(
            lambda: run.repository.save_progress(run.number, progress, *name)
        )
        self._progress_due = max(self._progress_due, self.copied_bytes + 200 * size)

    async def _catch_up(self, configs: Mapping[str, settings.TopicSettings]) -> None:
        """Copy until little is left, and rank the topics for `ends_in_order`."""
        source = self._source
        for name, copy in self._copies.items():
            copy.delete_retention_ms = configs[name[0]].delete_retention_ms
        for _ in range(CATCH_UP_PASSES):
            before = self.copied_bytes
            starts = await source.offsets(self._copies, EARLIEST)
            await self._advance(starts, await source.offsets(self._copies))
            if self.copied_bytes - before < CAUGHT_UP_BYTES:
                break
        compacted = {
            name: range(copy.start, copy.end)
            for name, copy in self._copies.items()
            if "compact" in configs[name[0]].configs.get("cleanup.policy", "")
        }
        self._ranks = {topic: -1 for topic, _ in compacted}  # an empty one shows no key
        self._ranks |= dict.fromkeys(await offset_topics(source, compacted), -2)
        self._ranks[self._options.schemas_topic] = 1

    async def _service(self) -> Manifest:
        """A manifest with the cluster-wide settings, which do not depend on the consistent cut."""
        cluster, with_logins = self._cluster, self._options.secrets_key is not None
        acls, quotas, omissions = await settings.access_rules(self._admin, with_logins)
        configs = await settings.dynamic_configs(cluster, omissions)
        hidden = await settings.hidden_topics(cluster, self._selection)
        if hidden is None and settings.HIDDEN not in omissions:
            omissions.append(settings.HIDDEN)
        self.failures |= dict.fromkeys(
            hidden or (), "this user lacks Read and DescribeConfigs on it"
        )
        return Manifest(
            number=self._run.number,
            time_ms=0,
            cluster_id="",
            topics=(),
            schemas_topic=self._options.schemas_topic,
            acls=tuple(acls),
            quotas=tuple(quotas),
            omissions=tuple(omissions),
            configs=tuple(configs),
            security=await settings.security_of(cluster),
        )

    async def attempt(self, window_count: int) -> Manifest:
        """Raises `ClusterChanged`, `Unreadable` and `DamagedObject` if another attempt is needed."""
        source, admin, service = self._source, self._admin, await self._service()
        lineage, pauses = (
            (Lineage(), {}) if LINEAGE_TOPIC in self.failures else await settings.restores(admin)
        )
        configs = await settings.topic_settings(admin, await self._follow_topics(), pauses)
        shapes = await self._shapes()
        await self._catch_up(configs)
        stable = await source.offsets(self._offsets_log, stable=True)
        coordinators, omissions = self._coordinator_epochs(), list(service.omissions)
        problems: dict[str, list[str]] = {CONSUMER_OFFSETS: [], SHARE_STATE: []}
        shares = await settings.share_progress(source, problems[SHARE_STATE], omissions)
        positions = await settings.group_offsets(admin, configs, problems[CONSUMER_OFFSETS])
        time_ms = self._clock.wall_ms()
        first, windows, last = await self._observe(window_count)
        if await self._shapes() != shapes or self._partitions(shapes) != last.keys():
            raise ClusterChanged("topics were created or deleted")
        if self._coordinator_epochs() != coordinators:  # no broker lists a group while it moves
            raise ClusterChanged("a group coordinator moved")
        pieces = await self._copy_tails(first, last)
        transactional = any(copy.transactional for copy in self._copies.values())
        if transactional or any(window.committing for window in windows):
            pieces += await self._read_offsets_log(positions, stable, first, last)
        kept, late = _split(windows, cut.without_registry(pieces, self._options.schemas_topic))
        for piece in kept:
            apply(positions, piece.positions)
        return replace(
            service,
            time_ms=time_ms,
            cluster_id=self._cluster.metadata.cluster_id or "",
            topics=await self._finish(shapes, configs, late),
            offsets=tuple(
                GroupOffset(
                    *key, min(position.offset, self._copies[key[1:]].end), position.metadata
                )
                for key, position in sorted(positions.items())
                if position.offset >= 0 and key[1:] in self._copies
            ),
            shares=tuple(
                s.below(self._copies[s[1:3]].end) for s in shares if s[1:3] in self._copies
            ),
            departures=tuple(lineage),
            failures={name: "; ".join(p) for name, p in problems.items() if p} | self.failures,
            omissions=(*self._omissions(), *omissions),
        )

    def _coordinator_epochs(self) -> list[int]:
        return [self._cluster.metadata.leader_epoch(*name) for name in self._offsets_log]

    def _omissions(self) -> Iterator[str]:
        if self._options.topics:
            yield f"This backup has only the topics that match {', '.join(self._options.topics)}."
        if self._options.exclude:
            yield f"This backup lacks the topics that match {', '.join(self._options.exclude)}."
        if self._options.schemas_topic not in {
            *self._source.topic_ids,
            *self.failures,
            *self._options.exclude,
        }:
            yield (
                f"No schemas were taken: the cluster shows no topic {self._options.schemas_topic}. "
                "If the registry uses another topic, name it with --schemas-topic."
            )
        for (topic, index), copy in self._copies.items():
            if copy.outlasted_tombstones:
                yield (
                    f"Copying {topic}-{index} took longer than its delete.retention.ms, so keys that "
                    "were deleted meanwhile may be in the backup."
                )

    async def _shapes(self) -> dict[str, _Shape]:
        """The selected topics, and `__consumer_offsets`, as they are now."""
        metadata = await self._cluster.retrying(lambda: self._cluster.refresh(None))
        return {
            name: _Shape(topic.topic_id, len(topic.partitions))
            for topic in metadata.topics
            if (name := topic.name or "") not in self.failures
            and (name == CONSUMER_OFFSETS or self._selection.has(name))
        }

    @staticmethod
    def _partitions(shapes: Mapping[str, _Shape]) -> set[TopicPartition]:
        return {(name, n) for name, shape in shapes.items() for n in range(shape.partitions)}

    async def _follow_topics(self) -> set[str]:
        """Give each selected partition a copy, and return the topics."""
        shapes, known_ids = await self._shapes(), self._source.topic_ids
        topics = shapes.keys() - {CONSUMER_OFFSETS}
        named = {*topics, *self.failures}
        for pattern in self._options.topics:
            if not any(fnmatchcase(name, pattern) for name in named):
                if self._run.number == 1 or not topics:
                    raise BackupError(f"No topic matches {pattern!r}. See `barnabas topics list`.")
                self.failures[pattern] = "no topic matches this --topic"
        if self._options.schemas_topic not in {SCHEMAS, *named}:
            raise BackupError(f"--schemas-topic: there is no topic {self._options.schemas_topic}.")
        if not all(shape.partitions for shape in shapes.values()):
            raise ClusterChanged("a topic has no partitions yet")
        self._source.topic_ids = {name: shape.topic_id for name, shape in shapes.items()}
        known, self._copies, self._offsets_log = self._copies, {}, []
        for name in sorted(self._partitions(shapes)):
            topic, topic_id = name[0], shapes[name[0]].topic_id
            if topic == CONSUMER_OFFSETS:
                self._offsets_log.append(name)
            elif name in known and known_ids[topic] == topic_id:
                self._copies[name] = known[name]
            else:
                key = (topic, uuids.to_text(topic_id), name[1])
                earlier = self._run.durable.get(key) or self._earlier.get(key)
                self._copies[name] = PartitionCopy(self._run, name, earlier)
        return topics

    async def _advance(self, starts: Ends, targets: Ends, *, track: bool = False) -> None:
        waiting = deque(self._copies.items())

        async def work() -> None:
            while waiting:
                name, copy = waiting.popleft()
                try:
                    await copy.advance(starts[name], targets[name], track=track)
                except BaseException:
                    del self._copies[name]  # it stopped in the middle of a segment
                    waiting.clear()
                    raise

        await all_of(work() for _ in range(PARTITIONS_AT_ONCE))

    async def _copied(self, size: int) -> None:
        self.copied_bytes += size
        self._options.progress(size)
        if self.copied_bytes >= self._progress_due:
            await self._save_progress()
        if rate := self._options.bytes_per_second:
            now_ms = self._clock.monotonic_ms()
            self._throttled_until_ms = max(self._throttled_until_ms, now_ms) + size * 1000 / rate
            await self._clock.sleep(int(self._throttled_until_ms - now_ms))

    async def _observe(self, count: int) -> tuple[Ends, list[Window], Ends]:
        """The ends of all partitions, `count` windows, and all ends again.

        To keep windows short they cover only partitions with transactions. For the others, each
        window lasts from the first ends to the last.
        """
        source = self._source
        everything = [*self._copies, *self._offsets_log]
        busy = [name for name, copy in self._copies.items() if copy.transactional]
        busy += self._offsets_log
        first = await source.offsets(everything)
        sweeps, states = [await source.offsets(busy)], []
        for _ in range(count):
            states.append(await source.committing())
            sweeps.append(await source.offsets(busy))
        last = await ends_in_order(source, everything, self._ranks)
        for earlier, later in zip([first, *sweeps], [*sweeps, last], strict=True):
            if any(later.get(name, last[name]) < end for name, end in earlier.items()):
                raise ClusterChanged("a partition was truncated")
        windows = [
            Window(ChainMap(sweeps[at], first), ChainMap(sweeps[at + 1], last), committing)
            for at, committing in enumerate(states)
        ]
        return first, windows, last

    async def _copy_tails(self, first: Ends, last: Ends) -> list[Piece]:
        """Copy up to `last`. The log starts stay: a later one may rest on a late transaction."""
        if any(not copy.end <= first[name] <= last[name] for name, copy in self._copies.items()):
            raise ClusterChanged("a partition was truncated")
        starts = {name: copy.start for name, copy in self._copies.items()}
        await self._advance(starts, last, track=True)
        for (topic, index), copy in self._copies.items():
            if copy.disturbed:
                raise ClusterChanged(
                    f"{topic}-{index} lost records before they were copied", [topic]
                )
        return [piece for copy in self._copies.values() for piece in copy.pieces()]

    async def _read_offsets_log(
        self, positions: dict[OffsetKey, Position], stable: Ends, first: Ends, last: Ends
    ) -> list[Piece]:
        """Bring `positions` up to `first`, and return the transactions that end later."""
        if positions and not self._offsets_log and CONSUMER_OFFSETS not in self.failures:
            raise BackupError(
                f"This cluster has transactions, so a backup needs Read on {CONSUMER_OFFSETS}."
            )
        pieces: list[Piece] = []
        for name in self._offsets_log:
            offsets = range(stable[name], last[name])
            commits, found = await read_commits(self._source, name, offsets, first[name])
            apply(positions, commits)
            pieces += found
        return pieces

    async def _finish(
        self,
        shapes: Mapping[str, _Shape],
        configs: Mapping[str, settings.TopicSettings],
        late: Sequence[Piece],
    ) -> tuple[TopicBackup, ...]:
        pieces: dict[TopicPartition, list[Piece]] = {}
        for piece in late:
            pieces.setdefault(piece.partition, []).append(piece)
        finished, damage = {}, None
        for key, copy in list(self._copies.items()):
            try:
                finished[key] = await copy.finish(pieces.get(key, ()))
            except DamagedObject as error:
                self._options.warn(f"{error}. Its partition is copied again.")
                self._run.durable.pop(copy.key, None)
                self._earlier.pop(self._copies.pop(key).key, None)
                damage = error
        if damage is not None:
            raise damage
        topics = []
        for name in sorted(configs):
            partitions = [finished[name, index] for index in range(shapes[name].partitions)]
            states = self._cluster.metadata.topics[name].partitions.values()
            topics.append(
                TopicBackup(
                    name=name,
                    id=uuids.to_text(self._source.topic_ids[name]),
                    replication_factor=min((len(each.replicas) for each in states), default=1),
                    configs=configs[name].configs,
                    retention=configs[name].retention,
                    partitions=tuple(partitions),
                    inherited=configs[name].inherited,
                )
            )
        return tuple(topics)

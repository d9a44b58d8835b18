"""Takes one backup of a running cluster.

A run makes *attempts* until one succeeds, and then commits the manifest. Each attempt has these
steps (`_Backup.attempt`):

1. Read the settings, and copy every partition until little is left to copy.
2. Read the groups' offsets. They are read before the end offsets of step 3, so that no group is
   ahead of the records in the backup.
3. Read the end offsets of all partitions (`first`), observe some *windows*, and read all end
   offsets again (`last`). A window shows which producers were committing a transaction between two
   readings of the end offsets. See `cut.py`.
4. Copy each partition's *tail*, the short rest up to `last`. Note the *pieces* of transactions in
   it, each of which is what one transaction wrote to one partition.
5. Let `cut.split` choose the transactions that the backup contains. Their offset commits are added
   to those of step 2. The others are *late*, and a restore aborts them.

A failed attempt keeps what it has copied, so the next one is short. What happens next depends on
the error (`_attempts`):

- `ClusterChanged`: Retention, compaction or an election touched a tail, the set of topics changed,
  or no window was usable. The next attempt observes twice as many windows, up to `MAX_WINDOWS`.
  After `ATTEMPTS` attempts the topics at fault are left out. If there are none, the run fails.
- `Unreadable`: The next attempt leaves out the topics that could not be read.
- `DamagedObject`: A stored object that the run wanted to reuse is damaged or missing. The run tries
  again, unless another run has finished first.

A backup that has left topics out like this is *partial*. It keeps the previous backup's copies of
them, so that pruning loses nothing.

A run regularly stores a *progress note*, from which the next run resumes if this one fails.
"""

import errno
from collections import ChainMap, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from msgspec.structs import replace

from barnabas.admin import AdminError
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
from barnabas.backup.secret_topics import has_connect_secrets, in_memory, with_sealed
from barnabas.backup.selection import SHARE_STATE, Selection, ends_in_order, offset_topics
from barnabas.backup.source import ClusterChanged, PartitionReader, Unreadable, all_of
from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import read_assignments
from barnabas.client.admin.hidden import hidden_topics
from barnabas.client.cluster import Cluster
from barnabas.client.fetching.offsets import EARLIEST
from barnabas.client.lineage import copy_ids
from barnabas.host.object_stores.errors import is_outage
from barnabas.records.stored_segment import DamagedObject
from barnabas.wire import uuids
from barnabas.wire.lineage import LINEAGE_TOPIC, Lineage
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.secret_topics import is_webhooks

ATTEMPTS: Final = 12
"""The failed attempts after which a run leaves out the topics at fault, or gives up."""
MAX_WINDOWS: Final = 64
CATCH_UP_PASSES: Final = 4
CAUGHT_UP_BYTES: Final = 32 << 20
"""An attempt has caught up once a pass over all partitions copies fewer bytes than this."""
PARTITIONS_AT_ONCE: Final = 3
PROGRESS_BYTES: Final = 16 << 20
"""The bytes to copy between two progress notes, or 200 times the last note's size if that is more.
"""
ACCEPTED_LOSSES: Final = 200
"""How many earlier losses a manifest lists, apart from those that still protect a backup.

A loss notes that the cluster deleted records before their retention ended. It may protect the last
backup with those records from pruning (see `retention.py`). Without pruning, the list would grow
for ever if it had no limit.
"""
FULL_STORE: Final = (errno.ENOSPC, errno.EDQUOT)

Ends = dict[TopicPartition, int]


class Options(NamedTuple):
    """The options of one run.

    Attributes:
        topics: Shell patterns of the topics to take. If there are none, all topics are taken.
        bytes_per_second: The limit on the rate of reading from the cluster.
        full: Copy everything again, and reuse nothing of earlier backups.
        progress: Called with the size of each chunk that was copied.
        schemas_topic: The schema registry's topic.
        warn: Called with each warning, such as about records that only the previous backup has.
        will_prune: Whether older backups will be deleted after this run.
        exclude: Shell patterns of the topics to leave out.
        secrets_key: If given, the backup includes the logins and the topics that have
            passwords, encrypted with this key. Otherwise it leaves them out.
        without_logins: Leave out the logins even with a key. Only a super user can take them.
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
    without_logins: bool = False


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

        secrets = None if options.without_logins else await sealed_logins(cluster, key)
    basis = await executor.run(
        lambda: find_basis(repository, cluster_id, copies, options.full, options.warn)
    )
    run, last = _Backup(cluster, repository, options, basis), basis.last
    if key is not None and last is not None and has_other_key(last, key):
        options.warn(f"The key of the logins has changed since backup {last.number}. Keep both.")
    # Brokers that run on copies of another cluster's disks each report a copy id. Keep the ids of
    # the last backup too, because a broker that is down does not report its id.
    if copies and last is not None:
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
        # A loss (records that the cluster deleted too early) protects the last backup that has the
        # records, but only if this run prunes. An operator accepts a loss by running once without
        # pruning.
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
    if key is not None and run.secret:
        manifest = with_sealed(cluster, key, manifest, run.secret, run.secret_objects)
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
    """Raise `BackupError` if no topic of `last` is still in `new`.

    That happens when a cluster has lost its disks and was formatted with its former id. Pruning
    would then delete the only copies of its data.
    """
    ids = {topic.id for topic in new.topics} | {each.parent for each in new.departures}
    if last.topics and ids.isdisjoint(topic.id for topic in last.topics):
        raise BackupError(
            f"Every topic of backup {last.number} is gone or was created anew, and pruning would "
            "delete the backups that have them. If the cluster lost its data, restore it and take "
            "backups to a new location. Otherwise run once without --keep and --keep-for."
        )


async def _attempts(
    cluster: Cluster, repository: Repository, run: _Backup, number: int
) -> Manifest:
    """Make attempts until one succeeds, and return its manifest. The module lists the errors."""
    attempt = 0
    while True:
        try:
            return await run.attempt(min(2 << attempt, MAX_WINDOWS))
        except DamagedObject:  # a run that finished first may have pruned the object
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
    """Call `cut.split`, and turn its `Unsettled` into a `ClusterChanged` that names the topics."""
    try:
        return cut.split(windows, pieces)
    except cut.Unsettled as error:
        raise ClusterChanged(
            f"{error}. Its transaction may hang (see `barnabas transactions --help`), or this user "
            "may lack Describe on its transactional id",
            {piece.partition[0] for piece in pieces if piece.producer_id == error.producer_id},
        ) from None


class _Backup:
    """The state of one run. The partition copies are kept from one attempt to the next."""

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
        self.secret: set[str] = set()
        """The topics that have passwords. Without a key they are left out."""
        self.secret_objects: dict[str, bytes] = {}
        self._in_memory: dict[str, PartitionCopy] = {}
        """The copies of the secret topics, and of empty ones that could turn out to be secret."""
        self._ranks: dict[str, int] = {}
        self._progress_due, self._progress_saved = PROGRESS_BYTES, False
        self._copies: dict[TopicPartition, PartitionCopy] = {}
        self._offsets_log: list[TopicPartition] = []
        self._throttled_until_ms = 0.0
        self.copied_bytes = 0

    async def abandon(self, error: Exception) -> None:
        """Clean up after the run has failed with `error`.

        Normally this stores a progress note, so that the next run can resume. If the store is full
        and no note was stored, no other run can know of this run's objects, so they are deleted.
        """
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
        """Copy all partitions until little is left. Then set the order for reading end offsets.

        `_ranks` holds that order, and `selection.ends_in_order` explains why it matters.
        """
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
        # Read the end offsets of all compacted topics before those of other topics. An empty one
        # may be a Connect offsets topic that we can't recognise, because it has no keys yet.
        self._ranks = {topic: -1 for topic, _ in compacted}
        self._ranks |= dict.fromkeys(await offset_topics(source, compacted), -2)
        self._ranks[self._options.schemas_topic] = 1

    async def _service(self) -> Manifest:
        """Return a manifest with only the cluster-wide settings, which need no consistent cut."""
        cluster, options = self._cluster, self._options
        with_logins = options.secrets_key is not None and not options.without_logins
        acls, quotas, omissions = await settings.access_rules(self._admin, with_logins)
        configs = await settings.dynamic_configs(cluster, omissions)
        hidden = await hidden_topics(cluster, self._selection.has)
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
        """Make one attempt with `window_count` windows, and return the backup's manifest.

        Raises `ClusterChanged`, `Unreadable` or `DamagedObject` if another attempt is needed.
        """
        source, admin, service = self._source, self._admin, await self._service()
        lineage, pauses = (
            (Lineage(), {}) if LINEAGE_TOPIC in self.failures else await settings.restores(admin)
        )
        configs = await settings.topic_settings(admin, await self._follow_topics(), pauses)
        await self._set_secrets_apart(configs)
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
        # No broker lists a group while its coordinator moves, so the group's offsets may have been
        # missed.
        if self._coordinator_epochs() != coordinators:
            raise ClusterChanged("a group coordinator moved")
        pieces = await self._copy_tails(first, last)
        if any(copy.end for name, copy in self._in_memory.items() if name not in self.secret):
            raise ClusterChanged("a compacted topic got its first records")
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

    async def _set_secrets_apart(self, configs: dict[str, settings.TopicSettings]) -> None:
        """Find the topics with passwords. Copy them into memory, or drop them from `configs`."""
        source, copies, has_key = self._source, self._copies, self._options.secrets_key is not None
        names = [
            (topic, 0)
            for topic, each in configs.items()
            if (topic, 0) in copies
            and (topic, 1) not in copies
            and ("compact" in each.configs.get("cleanup.policy", "") or is_webhooks(topic))
        ]
        starts, ends = await source.offsets(names, EARLIEST), await source.offsets(names)
        before, self._in_memory = self._in_memory, {}
        memory = in_memory(self._run.repository, self.secret_objects)
        for name in names:
            topic, offsets = name[0], range(starts[name], ends[name])
            if is_webhooks(topic) or await has_connect_secrets(source, topic, offsets):
                self.secret.add(topic)
            is_in_memory = before.get(topic) is copies[name]
            if topic in self.secret and not has_key:
                if self._options.topics and self.secret.issuperset(self._options.topics):
                    raise BackupError(f"{topic} has passwords, so it needs --secrets-key-file.")
                del copies[name], configs[topic]
            elif topic in self.secret or not (ends[name] or copies[name].end):
                if not is_in_memory:
                    run = self._run._replace(repository=memory, durable={})
                    copies[name] = PartitionCopy(run, name, None)
                self._in_memory[topic] = copies[name]
            elif is_in_memory:
                copies[name] = PartitionCopy(self._run, name, None)

    def _coordinator_epochs(self) -> list[int]:
        return [self._cluster.metadata.leader_epoch(*name) for name in self._offsets_log]

    def _omissions(self) -> Iterator[str]:
        if self._options.topics:
            yield f"This backup has only the topics that match {', '.join(self._options.topics)}."
        if self._options.exclude:
            yield f"This backup lacks the topics that match {', '.join(self._options.exclude)}."
        if self.secret and self._options.secrets_key is None:
            yield (
                f"These topics have passwords, and are left out: {', '.join(sorted(self.secret))}. "
                "--secrets-key-file takes them, encrypted."
            )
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
        """Fetch the id and partition count of each selected topic, and of `__consumer_offsets`."""
        metadata = await self._cluster.retrying(lambda: self._cluster.refresh(None))
        return {
            name: _Shape(topic.topic_id, len(topic.partitions))
            for topic in metadata.topics
            if (name := topic.name or "") not in self.failures
            and (name == CONSUMER_OFFSETS or self._selection.has(name))
            and (name not in self.secret or self._options.secrets_key is not None)
        }

    @staticmethod
    def _partitions(shapes: Mapping[str, _Shape]) -> set[TopicPartition]:
        return {(name, n) for name, shape in shapes.items() for n in range(shape.partitions)}

    async def _follow_topics(self) -> set[str]:
        """Give each selected partition a `PartitionCopy`, and return the names of the topics."""
        shapes, known_ids = await self._shapes(), self._source.topic_ids
        topics = shapes.keys() - {CONSUMER_OFFSETS}
        named = {*topics, *self.failures, *self.secret}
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
        """Copy every partition up to its offset in `targets`, `PARTITIONS_AT_ONCE` at a time."""
        waiting = deque(self._copies.items())

        async def work() -> None:
            while waiting:
                name, copy = waiting.popleft()
                try:
                    await copy.advance(starts[name], targets[name], track=track)
                except BaseException:
                    del self._copies[name]  # the copy stopped in the middle of a segment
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
        """Read all end offsets, observe `count` windows, and read all end offsets again.

        To keep the windows short, each reads only the end offsets of `__consumer_offsets` and of
        the partitions that have had transactions. For any other partition, every window lasts from
        the first reading of all end offsets to the last.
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
        """Copy each partition up to `last`, and return the transactions' pieces in these tails.

        The copies keep the log start offsets that were read while catching up. A log start may have
        risen after that because of a transaction that the backup will leave out, and the backup
        then needs the deleted records.
        """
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
        """Apply to `positions` the offset commits that took effect before the end offsets `first`.

        This reads each partition of `__consumer_offsets` from its offset in the argument `stable`
        to its offset in `last`. It returns the pieces of the transactions that had not ended by
        `first`.
        """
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
        try:
            described = await self._admin.describe_topics(configs)
        except AdminError as error:
            raise ClusterChanged(str(error)) from None
        topics, assignments = [], await read_assignments(self._admin, described.values())
        for name in sorted(configs):
            partitions = [finished[name, index] for index in range(shapes[name].partitions)]
            topics.append(
                TopicBackup(
                    name=name,
                    id=uuids.to_text(self._source.topic_ids[name]),
                    replication_factor=assignments.replication_factor(name),
                    configs=configs[name].configs,
                    retention=configs[name].retention,
                    partitions=tuple(partitions),
                    inherited=configs[name].inherited,
                )
            )
        return tuple(topics)

"""`ReplicaManager`: keeps the partitions in this node's log directories in step with the metadata.

A partition is created, opened, reconfigured, led, followed or removed only because the committed
metadata image says so. Each is a `LocalReplica`, whose phases are in `log/local_replica.py`. A
background job or its first use creates its folder. It is opened promptly if it is replicated or an
event store, and otherwise on its first use.

*Retiring* a replica that has left renames its folder. The folder is then deleted, or kept as `-stray`
if the metadata records no deletion. A new partition of the same name waits for the rename.

`_lead` applies the image to an open replica whenever the partition changes:

- A new leader starts its leader epoch at the end of its log, and tracks its followers afresh.
- A former leader fails its waiting acknowledgements with NOT_LEADER_OR_FOLLOWER.
- A follower is given to a fetcher by `Replication`, through `on_role`. Its log is not truncated
  yet. The fetcher calls `truncate` when the leader reports where the logs diverge.

A truncation changes the log's end and its epochs on the executor. So the role never changes during
a truncation, and `_lead` runs again when the truncation is over.

A replica that has lost committed records (an empty disk, a missing or shortened log) is
*incomplete*. It refuses to lead, because its followers would have to drop those records too. Its
directory is reported as lost, so that the controller removes it from the ISR and elects another
leader. It is complete again when its leader has taken it back into the ISR. An only replica leads
anyway, and so may any replica of a topic that allows unclean elections.

A replica whose log has found an invariant broken is not served again before the next start. Its
clients get KAFKA_STORAGE_ERROR, and it is withdrawn so that another replica leads.
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Container, Coroutine, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from barnabas.server.config import topics
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.log_config import LogConfig
from barnabas.server.config.own import DISK_ROUTE, EVENTS
from barnabas.server.config.values import ConfigError
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.log.writer import LogWriter
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.datapath.replicas.topic_counters import TopicTable
from barnabas.server.datapath.state.lease import Lease
from barnabas.server.datapath.state.replica import Replica
from barnabas.server.log.errors import LogDamaged, StorageError
from barnabas.server.log.local_replica import LocalReplica
from barnabas.server.log.manager import LogManager
from barnabas.server.log.names import LOG_STARTS, PARTITION_METADATA
from barnabas.server.log.tier_state import RemotePart
from barnabas.server.metadata.features import MV_DIRECTORY_ASSIGNMENT
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.configs import BROKER, TOPIC
from barnabas.server.metadata.image.partition import (
    DIRECTORY_LOST,
    DIRECTORY_MIGRATING,
    DIRECTORY_UNASSIGNED,
    NO_LEADER,
    Partition,
    directory_reserved,
)
from barnabas.server.metadata.node_configs import configured, shares_all
from barnabas.server.metadata.replica_defaults import lacks_min_isr, unset_min_isr
from barnabas.server.replicas.balancer_moves import BalancerMoves
from barnabas.server.replicas.digest import Digest, name_partitions
from barnabas.server.replicas.directory_assignments import made_late, may_be_in_offline_directory
from barnabas.server.replicas.partition_table import Partitions
from barnabas.server.replicas.withdrawals import Withdrawals
from barnabas.server.storage.folders import FolderAction, is_damaged_id
from barnabas.shielding import shield
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image.topics import TopicsDelta

log = get_logger("barnabas.server")

Isr = tuple[int, ...]
ReadRemotePart = Callable[[HostedPartition, range, int], Awaitable[RemotePart]]
Spawn = Callable[[Coroutine[Any, Any, None]], None]

#: The most partitions that one executor job creates. Each thread has this many files open at the
#: same time, which `host.limits` must allow for.
PREPARE_AT_ONCE: Final = 16
#: The most such jobs that run concurrently. The file system commits their changes together, and one
#: thread of the executor stays free for other work.
JOBS: Final = 3
#: How many deleted partitions are renamed concurrently, so that they share syncs. The limit is
#: higher at shutdown, when no client is being served.
RENAMES: Final = 16
RENAMES_AT_STOP: Final = 2_048
#: Startup and shutdown wait for the folders of at most this many new partitions. Each takes about a
#: millisecond.
MAX_AWAITED_CREATIONS: Final = 256
#: How many replicated partitions are opened concurrently. After a crash, opening includes recovery.
OPENERS: Final = 3
#: The delay before creating a partition is retried, after it failed for lack of a resource.
CREATE_AGAIN_MS: Final = 1_000
#: The delay before a partition that could not be read is opened again. It is shorter than the delay
#: after which a coordinator reloads its shard (`runtime.RELOAD_MS`).
OPEN_AGAIN_MS: Final = 1_500

INCOMPLETE: Final = (
    "{} has lost committed records on this disk, and cannot lead before they are copied from "
    "another replica. If there is none, set unclean.leader.election.enable=true on the topic"
)
FOLDER_MISSING: Final = (
    "the folder of %s-%d is missing, and there is no other replica. The partition goes on without its "
    "records, from offset %d. If that is a mistake, stop the node now, and put the folder back"
)
STORED_MIN_ISR: Final = (
    "min.insync.replicas=%d in this node's configuration has no effect, because the cluster has "
    "stored the value %d, at its first start or later. To change that, run "
    "`barnabas configs alter broker %s --set min.insync.replicas=%d`"
)
STRAY: Final = (
    "not in this broker's metadata, and set aside as -stray, since no order to delete these very files "
    "is known: {}. `barnabas adopt records FOLDER` reads such a folder into a topic"
)


class ReplicaManager:
    """Opens, reconfigures and removes partitions as the image changes."""

    def __init__(self, config: BrokerConfig, manager: LogManager, *, validate_all: bool) -> None:
        self.config = config
        self._validate_all = validate_all
        self.balancer_moves = BalancerMoves(config.node_id)
        #: Called when the node's configuration changes.
        self.on_config: Callable[[], None] = lambda: None
        #: Called with a partition whose leader, epoch or ISR may have changed.
        self.on_role: Callable[[HostedPartition], None] = lambda _: None
        #: Called with the partition, its former ISR and its proposed ISR, when a metadata update
        #: ends the leader's wait for an ISR change that it proposed to the controller.
        self.on_isr: Callable[[HostedPartition, Isr, Isr], None] = lambda *_: None
        #: Reads the state that a new replica needs from tiered storage. It takes the partition, the
        #: range of remote offsets, and the leader epoch of the last one. None without tiered
        #: storage.
        self.read_remote_part: ReadRemotePart | None = None
        #: Gives up the offsets that an only replica lacks because its files were copied from a
        #: running node, so that readers can skip them. The `Healer` sets it.
        self.give_up_for_copy: Callable[[Log], Awaitable[None]] | None = None
        self.partitions = Partitions(manager.replicas, self._locate, self._load)
        self.lease = Lease(
            manager.clock.monotonic_ns, manager.clock.wall_ns, self.partitions.progress
        )
        self.counters = TopicTable()
        self.digest = Digest(manager.clock)
        self.withdrawals = Withdrawals(manager, lambda hosted: self.on_role(hosted))
        self._manager = manager
        self._image = MetadataImage.empty()
        self._log_configs: dict[frozenset[tuple[str, str]], LogConfig] = {}
        """Caches `log_config` by the topic's overrides. It is cleared when any config changes."""
        self._adopt()
        self._new: OrderedDict[LocalReplica, None] = OrderedDict()
        """The replicas whose folders are still to be created."""
        self._retiring: dict[LocalReplica, asyncio.Future[None]] = {}
        """The replicas whose folders are still to be renamed, each with a future for the rename."""
        self._leaving: OrderedDict[LocalReplica, FolderAction] = OrderedDict()
        """The retiring replicas whose rename has not started.

        This is an `OrderedDict` because a plain dict gets slow when it is emptied from the front.
        """
        self._renames = RENAMES
        self._jobs = 0
        """The number of running jobs on files and folders that a shutdown has to wait for."""
        self._idle: asyncio.Future[None] | None = None
        """Completes when no job is left. `settled` creates it when it first has to wait."""
        self._not_created: dict[LocalReplica, None] = {}
        """The replicas whose creation failed for lack of a resource."""
        manager.on_not_created = self._create_later
        self._unreadable: dict[LocalReplica, None] = {}
        manager.on_unreadable = self._open_later
        manager.on_broken = self._stop_broken
        #: The operating system's limit on this process's file size, if there is one.
        self.max_file_bytes: int | None = None
        self._stopping = False
        self._to_open: OrderedDict[LocalReplica, None] = OrderedDict()
        self._openers = 0
        self._spawn: Spawn | None = None
        """Starts the tasks that open partitions. Set from `open_replicated` to `stop_opening`."""

    @property
    def logs(self) -> LogManager:
        """The logs in this node's directories."""
        return self._manager

    @property
    def writer(self) -> LogWriter:
        """The `LogWriter` of this node's logs."""
        return self._manager.writer

    def log_config(self, topic: str) -> LogConfig:
        """A topic's effective configuration. Topics with equal overrides share one object."""
        overrides = self._image.configs.of(TOPIC, topic)
        given = frozenset(overrides.items())
        found = self._log_configs.get(given)
        if found is None:
            found = topics.log_config(self.config, overrides)
            if self.max_file_bytes is not None and found.segment_bytes > self.max_file_bytes:
                found = replace(found, segment_bytes=self.max_file_bytes)
            self._log_configs[given] = found
        return found

    # -- the image -------------------------------------------------------------------------------

    def publish(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        """Apply a newly committed image: reconfigure, remove and create partitions, and set roles."""
        self._image = new
        self.balancer_moves.follow(new)
        all_changed = shares_all(self.config, old) != shares_all(self.config, new)
        all_changed |= lacks_min_isr(old) != lacks_min_isr(new)
        if all_changed or delta.configs is not None:
            self._reconfigure(delta, all_changed)
        if delta.topics is None:
            return
        recorded = set(delta.topics.removed)
        for topic in delta.topics.deleted.values():
            fate = FolderAction.DELETE if topic.id in recorded else FolderAction.SET_ASIDE
            for index in topic.partitions:
                self.partitions.drop(topic.name, index, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
                self._retire((topic.name, index), fate)
            self.counters.forget(topic.name)
        node_id = self.config.node_id
        for topic_id, change in delta.topics.changed.items():
            name = new.topics.by_id[topic_id].name
            changed = change.changed_partitions if change.base.partitions else {}
            for index, partition in changed.items():
                before = change.base.partitions.get(index)
                if node_id not in partition.replicas:
                    if before is not None and node_id in before.replicas:
                        self.partitions.drop(name, index, ErrorCode.NOT_LEADER_OR_FOLLOWER)
                        self._retire((name, index), FolderAction.DELETE)
                elif (hosted := self.partitions.opened(name, index)) is not None:
                    self._lead(hosted, partition)
                elif (replica := self._manager.replicas.get((name, index))) and replica.broken:
                    self.withdrawals.observe_broken(replica, partition, node_id)
        # Skip the first image. Its partitions are not new: they existed when the node started.
        if old.provenance.offset >= 0:
            self._prepare(delta.topics)

    def _prepare(self, delta: TopicsDelta) -> None:
        """Create the folders of new partitions in the background, ahead of their first use."""
        for topic_id, change in delta.changed.items():
            name, before, node_id = change.base.name, change.base.partitions, self.config.node_id
            for index, partition in change.changed_partitions.items():
                if node_id not in partition.replicas or made_late(name, partition):
                    continue
                replica = self._manager.replicas.of((name, index), topic_id)
                if index not in before or node_id not in before[index].replicas:
                    self._new[replica] = None
                elif len(partition.replicas) > 1 and replica not in self._new:
                    self._open_soon(replica)
        self._work()

    async def make_missing(self) -> None:
        """At startup, create the replicas that are in no log directory.

        The node may have crashed before it created their files, or their directory may have been
        taken out of use. Nothing is created while a directory is offline, because the replicas may
        be in it. If there are more than `MAX_AWAITED_CREATIONS`, they are created in the background.
        """
        self._find_incomplete()
        if self._manager.any_offline:
            return
        for key, topic_id, partition in self.own_partitions():
            # Until a replica is reported in a directory that exists, it cannot be elected. So it
            # would never be used, which is what creates a partition that is made late.
            directory = partition.directory(self.config.node_id)
            unknown_place = directory in (DIRECTORY_UNASSIGNED, DIRECTORY_MIGRATING)
            can_wait = made_late(key[0], partition) and (unknown_place or self._assigned(partition))
            if key not in self._manager.homes and not can_wait:
                self._new[self._manager.replicas.of(key, topic_id)] = None
        if unknown := [each.key for each in self._new if not each.lacks]:
            log.warning(
                "in no log directory, and starting empty: %s. That is normal on a new disk, and for topics created while this node was down",
                name_partitions(unknown),
            )
        many = len(self._new) > MAX_AWAITED_CREATIONS
        self._work()
        if not many:
            await self.settled()

    def own_partitions(self) -> list[tuple[TopicPartition, bytes, Partition]]:
        """The partitions that have a replica here, with their topic ids."""
        node_id = self.config.node_id
        return [
            ((topic.name, index), topic.id, partition)
            for topic in self._image.topics.by_id.values()
            for index, partition in topic.partitions.items()
            if node_id in partition.replicas
        ]

    async def stop(self) -> None:
        """Finish creating and renaming folders, before a shutdown.

        If there are many new partitions, most are left to the next startup, as they would be after
        a crash. They are empty, so nothing is lost. Partitions without an assigned directory are
        always created now, because a startup could not distinguish them from partitions on a
        missing disk.
        """
        self._renames, self._stopping = RENAMES_AT_STOP, True
        wanted = (replica for replica in self._new if not replica.left)
        left = [
            replica
            for replica in islice(wanted, MAX_AWAITED_CREATIONS, None)
            if (partition := self._partition(replica)) and self._assigned(partition)
        ]
        for replica in left:
            del self._new[replica]
        if left:
            log.info("%s new, empty partitions get their directories at the next start", len(left))
        await self.settled()

    async def settled(self) -> None:
        """Wait until all new partitions have their folders, and all retiring ones are renamed."""
        if self._jobs or self._leaving or self._new:
            if self._idle is None:
                self._idle = asyncio.get_running_loop().create_future()
            await shield(self._idle)

    def _work(self) -> None:
        """Start queued renames and creations, up to the limits on concurrent jobs.

        A partition that is used while it is still queued is created on demand.
        """
        while self._leaving and self._jobs < self._renames:
            self._retire_now(next(iter(self._leaving)))
        while self._jobs < JOBS and (some := self._next_new()):
            self._jobs += 1
            self._manager.prepare(list(some.values()), partial(self._made, list(some)))
        if not self._jobs and self._idle is not None:
            self._idle.set_result(None)
            self._idle = None

    def _partition(self, replica: LocalReplica) -> Partition | None:
        """What the metadata says about a replica's partition. None if the replica has left."""
        # Check the image too, not only `left`: during `publish` it is ahead of the replicas.
        topic = self._image.topics.by_name.get(replica.key[0])
        if replica.left or topic is None or replica.topic_id not in (None, topic.id):
            return None
        found = topic.partitions.get(replica.key[1])
        return found if found is not None and self.config.node_id in found.replicas else None

    def _made(self, replicas: list[LocalReplica]) -> None:
        for replica in replicas:
            self._open_soon(replica)
        self._job_done()

    def _create_later(self, replica: LocalReplica) -> None:
        if not self._not_created:
            self._manager.clock.call_later(CREATE_AGAIN_MS, self._create_again)
        self._not_created[replica] = None

    def _create_again(self) -> None:
        waiting, self._not_created = self._not_created, {}
        if not self._stopping:
            for replica in waiting:
                replica.refusal = None
            self._new.update(waiting)
            self._work()

    def _open_later(self, replica: LocalReplica) -> None:
        """Stop serving a partition that could not be read, and schedule another attempt."""
        if (partition := self._partition(replica)) is not None:
            self.partitions.drop(*replica.key, ErrorCode.KAFKA_STORAGE_ERROR)
            # Take the replica out of the ISR (`withdrawals.py`) only if it leads. So if all
            # replicas are unreadable, they leave the ISR one at a time, and the last one stays.
            if partition.leader == self.config.node_id and len(partition.isr) > 1:
                self.withdrawals.until_open(replica)
        if not self._unreadable:
            self._manager.clock.call_later(OPEN_AGAIN_MS, self._open_again)
        self._unreadable[replica] = None

    def _stop_broken(self, replica: LocalReplica) -> None:
        """Stop serving a partition whose log has gone offline, and let another replica lead."""
        if replica.broken and (partition := self._partition(replica)):
            self.partitions.drop(*replica.key, ErrorCode.KAFKA_STORAGE_ERROR)
            self.withdrawals.observe_broken(replica, partition, self.config.node_id)

    def _open_again(self) -> None:
        waiting, self._unreadable = self._unreadable, {}
        for replica in () if self._stopping else waiting:
            replica.refusal = None
            self._open_soon(replica)

    def begin_job(self) -> Callable[[], None]:
        """Register a job that a shutdown must wait for. Returns the function to call at its end."""
        self._jobs += 1
        return self._job_done

    def _job_done(self) -> None:
        self._jobs -= 1
        asyncio.get_running_loop().call_soon(self._work)

    def _next_new(self) -> dict[LocalReplica, tuple[TopicPartition, bytes, LogDirectory | None]]:
        some: dict[LocalReplica, tuple[TopicPartition, bytes, LogDirectory | None]] = {}
        at_once = min(PREPARE_AT_ONCE, max(1, self._manager.pool.limit // 12))
        while self._new and len(some) < at_once:
            replica, _ = self._new.popitem(last=False)
            if (partition := self._partition(replica)) is None or replica.topic_id is None:
                continue
            if self._manager.replicas.leaving(replica.key):
                replica.awaits_name = True
            elif replica.home is None:
                some[replica] = replica.key, replica.topic_id, self._place(replica, partition)
            else:
                self._open_soon(replica)
        return some

    def _assigned(self, partition: Partition) -> LogDirectory | None:
        """The online directory that the metadata assigns to this node's replica, if any."""
        return self._manager.directory_of(partition.directory(self.config.node_id))

    def _place(self, replica: LocalReplica, partition: Partition) -> LogDirectory | None:
        """The directory for a new replica. None selects the one with the fewest partitions."""
        preferred, replica.preferred = replica.preferred, None
        home = preferred if preferred and preferred.offline is None else self._assigned(partition)
        return home or self.balancer_moves.directory(replica.key, partition, self._manager)

    def _reconfigure(self, delta: MetadataDelta, all_changed: bool) -> None:
        self._log_configs.clear()
        changed = {} if delta.configs is None else delta.configs.changed
        if all_changed or any(kind == BROKER for kind, _ in changed):
            try:
                self.config = configured(self.config, self._image)
            except ConfigError as error:
                log.error("dynamic configs contradict each other, the former ones stay: %s", error)
            self._adopt()
            self.on_config()
            names = {topic for topic, _ in self._manager.logs}
        else:
            names = {name for kind, name in changed if kind == TOPIC}
        # Go through all open logs, because recovery and retention open logs that have no
        # `HostedPartition` yet.
        for (topic, index), opened in self._manager.logs.items():
            if topic in names:
                hosted = self.partitions.opened(topic, index)
                (hosted or opened).update_config(self.log_config(topic))
                if hosted is not None and (
                    len(hosted.replica.replicas) > 1 or hosted.safe_offset < opened.high_watermark
                ):
                    self._reconfigured(hosted)

    def _reconfigured(self, hosted: HostedPartition) -> None:
        if hosted.synced and hosted.log.durable_offset < hosted.log.written_offset:
            # The topic's acknowledgement mode may just have changed from "page-cache" to "synced",
            # so sync the records that were written without a sync.
            self.writer.flush(hosted.log, lambda _: None)
        self._lead_again(hosted)

    def has_files(self, topic: str, index: int) -> bool:
        """Whether the partition has a folder on this node."""
        return (topic, index) in self._manager.homes

    def explain_min_isr(self) -> None:
        """At startup, log why the file's min.insync.replicas has no effect, if that is so.

        A new cluster stores that value by itself, so an operator may not know that there is another.
        """
        name, config = "min.insync.replicas", self.config
        if name not in config.static:
            return
        wanted, stored = int(config.static[name]), config.get_int(name)
        own = name in self._image.configs.of(BROKER, str(config.first_broker_id))
        if wanted != stored:
            level = logging.WARNING if wanted > stored else logging.INFO
            broker = config.first_broker_id if own else "default"
            log.log(level, STORED_MIN_ISR, wanted, stored, broker, wanted)

    def _adopt(self) -> None:
        """Pass the node-wide configs to the `LogManager`."""
        self._manager.producer_expiration_ms = self.config.get_int("producer.id.expiration.ms")
        self._manager.cordoned = self.config.cordoned_log_dirs
        route = self.config.get_str(DISK_ROUTE)
        self.writer.pinned_route = None if route == "auto" else route == "journal"

    # -- partitions ------------------------------------------------------------------------------

    def _locate(self, topic: str, index: int) -> ErrorCode:
        partition = self._image.topics.partition(topic, index)
        if partition is None:
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        if self.config.node_id not in partition.replicas:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        key, manager = (topic, index), self._manager
        if (own := manager.replicas.on_disk(key)) is not None:
            online = manager.homes[key].offline is None and own.broken is None
            return ErrorCode.NONE if online else ErrorCode.KAFKA_STORAGE_ERROR
        replica = manager.replicas.get(key)
        if replica in self._new or replica in self._not_created:
            return ErrorCode.NONE
        if not manager.replicas.leaving(key) and manager.any_offline:  # noqa: SIM102
            # The replica may be in the offline directory, so do not create an empty one.
            if may_be_in_offline_directory(manager, self.config.node_id, key, partition):
                return ErrorCode.KAFKA_STORAGE_ERROR
        return ErrorCode.NONE

    async def _load(self, replica: LocalReplica) -> HostedPartition:
        """Open or create the log of a replica that belongs here. Raises `KafkaError`."""
        name, index = key = replica.key
        while (former := self._manager.replicas.leaving(key)) is not None:
            if former in self._leaving:
                self._retire_now(former)
            if former in self._retiring:
                await self._retiring[former]
        if replica.left and (error := self._locate(name, index)):
            raise KafkaError(error)
        topic = self._image.topics.by_name[name]
        replica = self._manager.replicas.of(key, topic.id)  # The topic may be a newer one by now.
        opened = await self._open_or_replace(replica)
        if opened.files.topic_id is not None and opened.files.topic_id != topic.id:
            self.digest.add(logging.WARNING, STRAY, key)
            await self._set_aside(replica)
            if self._manager.any_offline:
                raise StorageError(f"{name}-{index} may be in a log directory that is offline")
            opened = await self._open(replica)
        if len(topic.partitions[index].replicas) == 1:
            await self._skip_lost(replica, opened)
            if opened.integrity.damage and self.give_up_for_copy is not None:
                await self.give_up_for_copy(opened)
        partition = self._still_here(replica)
        if replica.log is not opened:
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)  # closed while it was being opened
        if replica.lacks is not None and len(partition.replicas) > 1:
            self._manager.report([replica])
            if replica.lacks > opened.end_offset:
                self.digest.add(logging.WARNING, INCOMPLETE, key)
        opened.check_online()
        # The log's config may be stale. Recovery or retention may have opened the log long ago, or
        # the config may have changed while it was being opened.
        opened.update_config(self.log_config(name))
        hosted = HostedPartition(
            Replica(self.config.node_id, name, topic.id, index),
            opened,
            self.counters.of(name),
            validate_all=self._validate_all,
            has_lease=self.lease.held,
            keeps_lead=self.lease.keeps_lead,
        )
        self._lead(hosted, partition)
        return hosted

    def _still_here(self, replica: LocalReplica) -> Partition:
        """A replica's partition in the metadata. Raises the client's error if the replica has left."""
        if (partition := self._partition(replica)) is not None:
            return partition
        if replica.topic_id in self._image.topics.by_id:
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

    async def _skip_lost(self, replica: LocalReplica, own: Log) -> None:
        """If an only replica has lost its last committed records, continue after their offsets."""
        committed = replica.lacks or 0
        if committed <= own.end_offset or own.offline is not None:
            return
        if not (own.end_offset or own.integrity.expected_end or own.config.remote_storage):
            # Its folder is new, so there are no files that a repair could complete.
            log.error(FOLDER_MISSING, own.topic, own.partition, committed)
            replica.emptied_below = committed
            commit = partial(own.raise_high_watermark, committed, committed)
            await self._truncate(own, committed, commit, full=True)
            return
        own.skip_lost(committed)
        flushed: asyncio.Future[StorageError | None] = asyncio.get_running_loop().create_future()
        self.writer.flush(own, flushed.set_result)
        if error := await shield(flushed):
            raise error
        own.raise_high_watermark(committed, own.durable_offset)
        self._manager.on_damage(own)

    async def _open_or_replace(self, replica: LocalReplica) -> Log:
        """Open a log. If it is too damaged to open, set it aside and start an empty one.

        The log is replaced only if another replica is in sync, from which it can be copied again.
        """
        try:
            return await self._open(replica)
        except StorageError as error:
            partition = self._partition(replica)
            others = () if partition is None else set(partition.isr) - {self.config.node_id}
            if not (others and isinstance(error.__cause__, LogDamaged)):
                raise
        log.warning("%s-%s is set aside as -stray and copied again from its leader", *replica.key)
        await self._set_aside(replica)
        replica.set_lacks(0)
        return await self._open(replica)

    async def _open(self, replica: LocalReplica) -> Log:
        partition, (name, index) = self._still_here(replica), replica.key
        topic = self._image.topics.by_name[name]
        future: asyncio.Future[Log] = asyncio.get_running_loop().create_future()

        def done(opened: Log | None, error: Exception | None) -> None:
            if future.done():
                return
            if opened is not None:
                future.set_result(opened)
            else:
                future.set_exception(error or StorageError())

        directory = self._place(replica, partition)
        config = self.log_config(name)
        self._manager.create(name, index, config, topic.id, done, directory=directory)
        try:
            opened = await future
            _check_topic_id(opened, topic.id, self._image.topics.by_id)
            return opened
        except LogDamaged as damage:
            log.error("%s-%s can't be opened: %s", name, index, damage)
            raise StorageError(str(damage)) from damage

    @property
    def log_directories(self) -> Sequence[LogDirectory]:
        """The directories of `log.dirs`, in their order, including offline ones."""
        return self._manager.directories

    def keep_log_starts(self, done: Callable[[], None]) -> None:
        """Checkpoint the log start offsets.

        `done` is called when the checkpoint is durable, or when its directory has failed.
        """
        self._manager.checkpoints.write(LOG_STARTS, done)

    # -- roles -----------------------------------------------------------------------------------

    def open_replicated(self, spawn: Spawn) -> None:
        """Open all replicated partitions in the background, now and whenever new ones appear.

        The partitions that this broker leads are opened first.
        """
        self._spawn = spawn
        own = sorted(self.own_partitions(), key=lambda each: each[2].leader != self.config.node_id)
        for key, topic_id, _ in own:
            if (replica := self._manager.replicas.of(key, topic_id)) not in self._new:
                self._open_soon(replica)

    def stop_opening(self) -> None:
        """Open no more partitions, because the node is stopping."""
        self._spawn = None
        self._to_open.clear()

    def _open_soon(self, replica: LocalReplica) -> None:
        partition = self._partition(replica)
        if self._spawn is None or partition is None:
            return
        prompt = len(partition.replicas) > 1 or replica.lacks is not None
        # An event store may have to build its index, which should not wait for the first request.
        prompt = prompt or EVENTS in self._image.configs.of(TOPIC, replica.key[0])
        if prompt and self.partitions.get(*replica.key) is None:
            self._to_open[replica] = None
            if self._openers < OPENERS:
                self._openers += 1
                self._spawn(self._open_queued())

    async def _open_queued(self) -> None:
        try:
            while self._to_open:
                if not (replica := self._to_open.popitem(last=False)[0]).left:
                    await self.partitions.open(*replica.key)
        finally:
            self._openers -= 1

    def _lead(self, hosted: HostedPartition, partition: Partition) -> None:
        """Apply the leader and ISR from the metadata to an open replica.

        This does nothing during a truncation. `truncate` applies the metadata afterwards.
        """
        replica = hosted.replica
        if not hosted.log.access.serves:
            return
        leader = partition.leader
        if self._is_incomplete(hosted, partition) and leader == replica.node_id:
            leader = NO_LEADER
        if leader == replica.node_id:
            hosted.log.integrity.confirm()
        isr, proposed = replica.isr, replica.proposed_isr
        unset = lacks_min_isr(self._image, hosted.topic)
        least = unset_min_isr(partition) if unset else hosted.config.min_insync_replicas
        self.balancer_moves.adjust(hosted, partition, least)
        hosted.lead(
            leader,
            partition.leader_epoch,
            partition.partition_epoch,
            partition.replicas,
            partition.isr,
            self._manager.clock.monotonic_ms(),
        )
        if proposed is not None and replica.proposed_isr is None:
            self.on_isr(hosted, isr, proposed)
        if len(partition.replicas) > 1:
            self.withdrawals.observe(hosted, partition)
        self.on_role(hosted)

    def _lead_again(self, hosted: HostedPartition) -> None:
        topic = self._image.topics.by_id.get(hosted.topic_id)
        if not hosted.gone and topic is not None:
            self._lead(hosted, topic.partitions[hosted.index])

    async def truncate(
        self, hosted: HostedPartition, offset: int, *, full: bool, remote: RemotePart | None = None
    ) -> None:
        """Truncate a follower's log at `offset`. With `full`, empty it and restart it at `offset`.

        `remote` is the state from tiered storage that precedes a restarted log. Raises
        `StorageError`.
        """
        own, replica = hosted.log, hosted.replica
        if not full and 0 <= own.tiered_start < offset < own.bases[0]:
            # The offset is in the remote tier. Restart the log, so that the leader determines which
            # remote segments are valid.
            offset, full = own.tiered_start, True
        start, end = own.log_start_offset, own.end_offset

        def then() -> None:
            if (first := start if full else max(start, own.end_offset)) < end:
                text = f"{{}} is truncated to follow broker {replica.leader_id}"
                removed = f"offsets {first} to {end - 1} are removed"
                self.digest.add(logging.WARNING, text, (own.topic, own.partition), removed)
            hosted.adopt_high_watermark()
            if own.segments[-1].size:
                # Start a new segment. A response may still be being sent from this file, and must
                # not find new records where the truncated ones were.
                own.roll()
            self._lead_again(hosted)

        await self._truncate(own, offset, then, full=full, remote=remote)

    async def _truncate(
        self,
        own: Log,
        offset: int,
        then: Callable[[], object],
        *,
        full: bool,
        remote: RemotePart | None = None,
    ) -> None:
        """Truncate a log, and call `then` before anything else can use it. Raises `StorageError`."""
        ended: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()

        def done(error: Exception | None) -> None:
            if error is None and own.offline is None:
                then()
            if not ended.done():
                ended.set_result(error)
            job_done()

        job_done = self.begin_job()
        self._manager.truncate(own, offset, done, full=full, remote=remote)
        error = await ended
        if error is not None:
            raise StorageError(str(error))

    # -- incomplete replicas ---------------------------------------------------------------------

    def _find_incomplete(self) -> None:
        """At startup, mark the replicas whose folder or log directory is gone as incomplete.

        A log that is merely too short is detected when it is opened.
        """
        manager = self._manager
        for key, topic_id, partition in self.own_partitions():
            replica = manager.replicas.of(key, topic_id)
            directory = partition.directory(self.config.node_id) or DIRECTORY_LOST
            if key not in manager.homes:
                marks = (home.high_watermarks.get(key, 0) for home in manager.live)
                if committed := max(marks, default=0):
                    replica.set_lacks(committed)
            if len(partition.replicas) < 2:
                continue
            if directory == DIRECTORY_LOST or not (
                directory_reserved(directory) or manager.directory_of(directory)
            ):
                replica.set_lacks(replica.lacks or 0)

    def lacks_committed(self, hosted: HostedPartition, committed: int) -> None:
        """Mark a leader as incomplete, which makes it step down.

        A follower has shown that the offsets below `committed` are committed, and this log lacks
        some of them.
        """
        replica = self._manager.replicas.owner(hosted.log)
        if replica is not None and replica.lacks is None:
            replica.set_lacks(committed)
            self.digest.add(logging.WARNING, INCOMPLETE, replica.key)
            self._manager.report([replica])
            # Step down later, because the caller is in the middle of handling a Fetch.
            asyncio.get_running_loop().call_soon(self._lead_again, hosted)

    def _is_incomplete(self, hosted: HostedPartition, partition: Partition) -> bool:
        """Whether the replica is still incomplete.

        If it has just become complete, its real directory is reported to the controller again.
        """
        replica, node_id = self._manager.replicas.owner(hosted.log), self.config.node_id
        if replica is None or replica.lacks is None:
            return False
        # Reporting a lost directory removes the replica from the ISR, and only the leader adds it
        # back. So a replica that is in the ISR after that report has caught up.
        reported = (
            partition.directory(node_id) == DIRECTORY_LOST
            or self._image.features.version < MV_DIRECTORY_ASSIGNMENT
        )
        caught_up = reported and node_id in partition.isr and partition.leader not in (node_id, -1)
        last_resort = hosted.config.unclean_leader_election and partition.leader in (node_id, -1)
        if not (caught_up or last_resort or len(partition.replicas) == 1):
            return True
        replica.set_lacks(None)
        self._manager.report([replica])
        return False

    # -- removal ---------------------------------------------------------------------------------

    def _retire(self, key: TopicPartition, fate: FolderAction) -> None:
        """Remove a replica, and queue its folder's rename. `fate` says whether to delete it."""
        if (replica := self._manager.replicas.get(key)) is None:
            return
        replica.leave()
        if replica.home is not None:
            self._retiring[replica] = asyncio.get_running_loop().create_future()
            self._leaving[replica] = fate
            if fate is FolderAction.SET_ASIDE:
                self.digest.add(logging.WARNING, STRAY, key)
            self._work()

    def _retire_now(self, replica: LocalReplica) -> None:
        fate, key = self._leaving.pop(replica), replica.key
        self._jobs += 1

        def done(error: Exception | None) -> None:
            if error is not None:
                log.error("can't delete %s-%s: %s", *key, error)
            replica.gone()
            if (successor := self._manager.replicas.get(key)) and successor.awaits_name:
                successor.awaits_name = False
                self._new[successor] = None
            if not (future := self._retiring.pop(replica)).done():
                future.set_result(None)
            self._job_done()

        (self._manager.delete if fate is FolderAction.DELETE else self._manager.stray)(*key, done)

    async def _set_aside(self, replica: LocalReplica) -> None:
        self._still_here(replica)
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def done(error: Exception | None) -> None:
            if future.done():
                return
            if error is None:
                future.set_result(None)
            else:
                future.set_exception(StorageError(str(error)))

        self._manager.stray(*replica.key, done)
        await future

    async def clear_out(self, fates: Mapping[TopicPartition, FolderAction]) -> None:
        """At startup, delete or set aside the folders that are not replicas of this broker.

        The other folders get their topic's id, if they lack it.
        """
        topics = self._image.topics.by_name
        unnamed = {k: topics[k[0]].id for k, fate in fates.items() if fate is FolderAction.IDENTIFY}
        if deleted := [key for key, fate in fates.items() if fate is FolderAction.DELETE]:
            text = "removing what was deleted while this node was down: %s"
            log.info(text, name_partitions(deleted))
        for key, fate in fates.items():
            if fate in (FolderAction.DELETE, FolderAction.SET_ASIDE):
                self._retire(key, fate)
        self.digest.flush()
        await self._manager.identify(unnamed)
        await self.settled()

    def directory_failed(self, path: str) -> None:
        """Stop serving the partitions of a failed log directory. Clients get KAFKA_STORAGE_ERROR."""
        for hosted in list(self.partitions):
            home = self._manager.homes.get((hosted.topic, hosted.index))
            if home is not None and home.path == path:
                self.partitions.drop(hosted.topic, hosted.index, ErrorCode.KAFKA_STORAGE_ERROR)


def _check_topic_id(own: Log, topic_id: bytes, existing: Container[bytes]) -> None:
    """Raise `LogDamaged` if the log's stored topic id looks like a corrupted copy of `topic_id`."""
    if is_damaged_id(own.files.topic_id or topic_id, topic_id, existing):
        raise LogDamaged(
            f"the topic id in {own.path}/{PARTITION_METADATA} is damaged. If this is the only "
            "replica, stop the node, remove that file and start the node again"
        )

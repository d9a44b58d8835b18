"""`Node`: starts and stops a broker, a controller, or both in one process.

`stage` moves from STARTING through RUNNING to STOPPING. `start` takes these steps:

1. Open the metrics port, so that health checks work during a long start. In ZooKeeper mode, look up
   the cluster's id.
2. Lock the directories, measure their free space, and check whether they are a copy of another
   node's (`storage/ownership.py`).
3. Load the log directories, start the metadata store, and build the services (`Broker`).
4. Open the controller's listeners, because the voters need each other to elect a leader. Start the
   periodic check for timeouts (`_sweep`).
5. Wait until the metadata has caught up, and load the ACLs.
6. On a broker (`_start_broker`):
    - Check the log directories, and that the metadata has not gone back in time.
    - Open the listeners, so that their ports are known. Clients can connect, but have to wait.
    - Retire the brokers that this node no longer runs (`controller/extra_brokers.py`).
    - Register with the controller, and make the partitions on disk match the metadata.
    - Start replication, and wait to be unfenced.
    - Serve clients, and start retention, the coordinators and compaction.
7. Register the controller role. A sole voter does this before step 6.

`stop` takes these steps, and skips the parts that were never started:

1. Hand over the leadership of partitions, and then of the quorum. This comes first because it needs
   the listeners and the metadata store.
2. Close the listeners, so that no more requests arrive.
3. Stop the services and cancel their tasks, so that nothing is appended any more.
4. Stop the metadata store.
5. Stop the cleaner, sync and checkpoint all logs, and mark each healthy directory as cleanly
   stopped. The next start has to check the logs of any directory without that mark.
6. Unlock the directories, and close the metrics port.

A fatal error, such as the loss of the metadata directory, completes the future `failed`, and aborts
a start that is in progress. The node does not stop by itself: its owner has to call `stop`.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.placement.nodes import incarnation_id
from barnabas.ports import ObjectStore, Ports, Timer
from barnabas.server.authorization.authorizer import Authorizer
from barnabas.server.broker import Broker
from barnabas.server.config import listener_security, support
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.own import BROKERS, CLOCK_HOLD_MS, DISK_RESERVE, FIRST_BROKER_ID
from barnabas.server.config.values import ConfigError
from barnabas.server.context import NodeContext
from barnabas.server.controller import restart
from barnabas.server.controller.config_schema import NodeConfigSchema
from barnabas.server.controller.lifecycle import Lifecycle
from barnabas.server.controller.restored_metadata import MetadataGuard
from barnabas.server.controller.seen_metadata import is_put_back
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.handlers.common.dispatch import build_table, unsupported_api_versions
from barnabas.server.log.cleaning.cleaner import LogCleaner
from barnabas.server.log.directory import BadDirectory, LogDirectory, MetaProperties
from barnabas.server.log.errors import DESCRIPTORS, StorageError
from barnabas.server.log.files import DEFAULT_LIMIT
from barnabas.server.log.local_replica import LocalReplica
from barnabas.server.log.maintenance import Intervals, LogMaintenance
from barnabas.server.log.manager import LogManager
from barnabas.server.log.names import LOCK, MAX_LONG
from barnabas.server.log.shortage import PatientDisk, PatientPorts, Shortage, Shortages
from barnabas.server.metadata.controller.decision import ControllerSettings
from barnabas.server.metadata.controller.restored import OldCopyReport, departure_epochs
from barnabas.server.metadata.controller.topic_names import FileNames
from barnabas.server.metadata_store.kraft.kraft import make_kraft
from barnabas.server.metadata_store.kraft.metadata_log import MetadataLog
from barnabas.server.metadata_store.raft.types import Endpoint as VoterEndpoint
from barnabas.server.metadata_store.slowness import USUAL_LAG_MS, Slowness
from barnabas.server.metadata_store.store import MetadataStore
from barnabas.server.monitoring.health import Stage
from barnabas.server.monitoring.loop_watch import LoopWatch
from barnabas.server.network.listener import ListenerContext
from barnabas.server.network.socket_server import RequestControls, SocketServer
from barnabas.server.replicas.directory_assignments import DirectoryAssignments
from barnabas.server.replicas.replica_manager import ReplicaManager
from barnabas.server.requests.limits import SWEEP_INTERVAL_MS
from barnabas.server.requests.quotas import Quotas
from barnabas.server.scheduling.scheduler import Scheduler
from barnabas.server.security.acl_loader import load_acls, make_authorizer
from barnabas.server.storage.buffers import fit_limits
from barnabas.server.storage.clock_watch import ClockWatch, recall_last_run
from barnabas.server.storage.compaction import follow_configs, make_cleaner
from barnabas.server.storage.directories import (
    Directories,
    bootstrap_of,
    format_directory,
    new_id,
    open_directories,
)
from barnabas.server.storage.disk_space import DiskSpace
from barnabas.server.storage.ownership import Ownership
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.server.controller.zookeeper_mode import ZooKeeperMode
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.monitoring.monitor import Monitor

log = get_logger("barnabas.server")

OFFLINE: Final = (
    "log directory %s is offline: %s. Its partitions answer KAFKA_STORAGE_ERROR; nothing "
    "acknowledged is lost. Repair or replace the disk, then restart the node."
)
#: How long a stop waits for a missing resource, such as disk space, before it gives up on being
#: clean.
STOP_PATIENCE_MS: Final = 5_000


class Node:
    """One node. A process can run several.

    Args:
        config: The node's configuration.
        ports: The node's clock, disk, network and executor, real or simulated.
        authorizer: Replaces the authoriser that the configuration names.
        hostname: Advertised for a listener that is bound to all addresses.
        max_open_files: The limit on open log files.
        max_connections: A limit on client connections that applies regardless of the configs.
        cluster_id: Used to format empty directories.
        object_store: Replaces the store at `barnabas.remote.url`.
        max_file_bytes: The process's limit on the size of a file, if it has one.
        max_memory_bytes: The limit on memory, if there is one. The node's brokers share it.
    """

    def __init__(
        self,
        config: BrokerConfig,
        ports: Ports,
        *,
        authorizer: Authorizer | None = None,
        hostname: str = "localhost",
        max_open_files: int = DEFAULT_LIMIT,
        max_connections: int | None = None,
        cluster_id: str | None = None,
        object_store: ObjectStore | None = None,
        max_file_bytes: int | None = None,
        max_memory_bytes: int | None = None,
    ) -> None:
        self.config = config
        self._shortages = Shortages(ports.clock, ports.executor, ports.disk)
        disk = PatientDisk(self._shortages)
        network = ports.network
        if config.broker_count > 1 and config.is_set(FIRST_BROKER_ID):
            from barnabas.server.network.shortcuts import sibling_addresses, with_shortcuts

            network = with_shortcuts(network, sibling_addresses(config))
        self._ports: Ports = PatientPorts(
            ports.clock, ports.random, ports.executor, disk, network, ports.machine
        )
        self._max_file_bytes = max_file_bytes
        self._memory_bytes = (max_memory_bytes or MAX_LONG) // config.broker_count
        #: Whether a job from `start` may still be reading or restoring files on the executor.
        self._loading = False
        #: After `stop`: the directories that were not stopped cleanly, with the reasons.
        self.not_clean: list[str] = []
        self._authorizer = authorizer or make_authorizer(config)
        self._hostname = hostname
        self._object_store = object_store
        self._max_open_files = max_open_files
        self._wanted_cluster_id = cluster_id
        self._max_connections = max_connections
        self._listeners: SocketServer | None = None
        self._directories: Directories | None = None
        self._maintenance: LogMaintenance | None = None
        self._cleaner: LogCleaner | None = None
        self._metadata: MetadataStore | None = None
        self._zookeeper: ZooKeeperMode | None = None
        self._incarnation_id = b""
        self._broker: Broker | None = None
        self._manager: LogManager
        self._lifecycle: Lifecycle | None = None
        self._starting: asyncio.Timeout | None = None
        self._sweeper: Timer | None = None
        self._space: DiskSpace | None = None
        self._stopping = False
        self._guard: MetadataGuard | None = None
        self._monitor: Monitor | None = None
        #: The address of the metrics and health port, once it is open.
        self.monitor_address: tuple[str, int] | None = None
        self.stage = Stage.STARTING
        self.watch = LoopWatch(ports.clock.monotonic_ns, ports.machine.loop_cpu_ns)
        self._slowness = Slowness(ports.clock)
        #: Completes with the reason when the node cannot continue, as when its metadata directory
        #: fails.
        self.failed: asyncio.Future[str] | None = None

    @property
    def cluster_id(self) -> str:
        """The id of the cluster, 22 characters."""
        return self._directories.cluster_id if self._directories is not None else ""

    @property
    def address(self) -> tuple[str, int]:
        """The address of the first broker listener, or of the first listener if this is no broker."""
        for context in self.listeners:
            if context.socket and context.controller != ("broker" in self.config.process_roles):
                return context.socket.address
        raise RuntimeError("the node is not started")

    @property
    def broker(self) -> Broker:
        """The services behind the handlers, once started."""
        if self._broker is None:
            raise RuntimeError("the node is not started")
        return self._broker

    # The properties below also work during the start, because the metrics and health port reads
    # them before any file is loaded.

    @property
    def serves(self) -> bool:
        """Whether `broker` has been created."""
        return self._broker is not None

    @property
    def waits_for_others(self) -> bool:
        """Whether the start may wait indefinitely, for other nodes or for a missing resource."""
        broker = self._broker
        starting = self.stage is Stage.STARTING
        if starting and self._shortages.awaited:
            return True
        if starting and self._zookeeper is not None and not self._wanted_cluster_id:
            return True
        return (
            starting
            and broker is not None
            and not (broker.context.sole_voter and broker.metadata.active)
        )

    @property
    def listeners(self) -> list[ListenerContext]:
        """The open listeners, those of the controller included."""
        return [] if self._listeners is None else self._listeners.opened

    @property
    def metadata(self) -> MetadataStore | None:
        """The metadata store, or None until it has been started."""
        return self._metadata if self._broker is not None else None

    @property
    def manager(self) -> LogManager | None:
        """The manager of the logs, or None until it has been created."""
        return self._manager if self._maintenance is not None else None

    @property
    def cleaner(self) -> LogCleaner | None:
        """The log cleaner, if enabled."""
        return self._cleaner

    @property
    def log_directories(self) -> list[LogDirectory]:
        """The directories of log.dirs."""
        return [] if self._directories is None else self._directories.logs

    @property
    def broker_epoch(self) -> int:
        """The epoch of this process's registration as a broker, or -1 before it has registered."""
        return self._broker.context.broker_epoch if self._broker is not None else -1

    # -- start -----------------------------------------------------------------------------------

    async def start(self) -> None:
        """Load the files and open the listeners. A broker also waits until it is unfenced.

        This waits for as long as the cluster has no active controller, and may be cancelled. Call
        `stop` afterwards, even if the start has failed. Raises `BadDirectory`, `BlockingIOError`
        (another process uses a directory), `KafkaError`, `OSError` and `CannotListen`, among
        others.
        """
        failed = self.failed = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(None) as self._starting:
                await self._start()
        except TimeoutError:
            if not failed.done():
                raise
            raise KafkaError(ErrorCode.UNKNOWN_SERVER_ERROR, failed.result()) from None
        finally:
            self._starting = None
        self.stage = Stage.RUNNING

    async def _start(self) -> None:
        for sentence in listener_security.unused(self.config):
            log.warning("%s", sentence)
        if self.config.broker_count > 1 and not self.config.is_set(FIRST_BROKER_ID):
            raise ConfigError(f"{BROKERS} needs `barnabas start`, which runs a process for each.")
        await self._open_monitor()
        if self.config.zookeeper is not None:
            await self._find_cluster()
        await self._open_directories()
        self._ownership = Ownership(self.config, self._ports, self._opened.metadata, self._hostname)
        await self._measure_space()
        self._loading = True
        try:
            broker = await self._open_store()
        except Exception:
            self._loading = False
            raise
        self._loading = False
        metadata, roles = broker.metadata, self.config.process_roles
        self._incarnation_id = incarnation_id(self._ports.random.bytes(16))
        lifecycle = self._lifecycle = Lifecycle(
            broker.context,
            broker.controller,
            broker.partitions.open,
            self._replica_manager.lease,
            self._incarnation_id,
            self._cordoned,
            self._fail,
            broker.replication.report_disks,
        )
        # The controller's listeners come first: the voters need each other to elect a leader.
        listeners = self._listeners = SocketServer(
            broker.context,
            broker.connector,
            RequestControls(broker.allowed, broker.budgets, broker.quotas, broker.recorder),
            partial(build_table, broker),
            unsupported_api_versions(broker),
            self._max_connections,
        )
        await listeners.open_for_controller()
        self._sweep()
        controllers = listeners.advertised(self._hostname, controller=True)
        if "controller" in roles:
            metadata.advertise([VoterEndpoint(e.name, e.host, e.port) for e in controllers])
        await self._ownership.save()
        await metadata.caught_up()
        load_acls(metadata, self._authorizer)
        refused = support.dynamic_refusals(broker.config)
        if refused:
            raise ConfigError(*refused)
        if broker.context.sole_voter:
            await lifecycle.register_controller(controllers)
        if "broker" in roles:
            await self._start_broker(listeners, lifecycle)
        if "controller" in roles:
            # Register the controller only after the broker has registered. Otherwise a second
            # process with this node.id could replace the first one's controller registration.
            await lifecycle.register_controller(controllers)

    async def _find_cluster(self) -> None:
        """Ask ZooKeeper which cluster this is, before the directories are touched."""
        from barnabas.server.controller.zookeeper_mode import ZooKeeperMode

        wanted, self._wanted_cluster_id = self._wanted_cluster_id, None
        mode = ZooKeeperMode(self.config, self._ports, self._fail)
        self._zookeeper, self._metadata = mode, mode.store
        self._wanted_cluster_id = await mode.cluster_id(wanted)

    async def _open_store(self) -> Broker:
        """Load the log directories, open the metadata store, and build the services that use them."""
        ports, config, home = self._ports, self.config, self._opened.metadata
        scheduler = Scheduler(ports.clock, asyncio.get_running_loop().call_soon)
        manager = self._make_manager(scheduler)
        full = config.checks_every_record
        replica_manager = self._replica_manager = ReplicaManager(config, manager, validate_all=full)
        replica_manager.max_file_bytes = self._max_file_bytes
        await self._ownership.check()
        await ports.executor.run(self._note_copies)
        await ports.executor.run(lambda: manager.load(self._opened.logs))

        def recall() -> list[Message]:
            recall_last_run(manager.checked_clock, manager.live)
            return [] if self._metadata or home.offline else bootstrap_of(home)

        # Read on the executor, because only there can a read wait for a free file descriptor.
        bootstrap = await ports.executor.run(recall)
        if home.offline is not None:
            raise home.offline
        assert home.meta is not None
        assert home.meta.directory_id is not None
        metadata = self._metadata = self._metadata or make_kraft(
            config,
            ports,
            log_directory=home.path,
            directory_id=home.meta.directory_id,
            cluster_id=self.cluster_id,
            bootstrap=bootstrap,
            clean=home.clean,
            on_failed=self._metadata_failed,
        )
        quotas = Quotas(config, ports.clock)
        metadata.subscribe(replica_manager.publish)
        metadata.subscribe(quotas.publish)
        if isinstance(metadata, MetadataLog):
            metadata.check_voters = self._ownership.check_voters
            metadata.slowness = self._slowness
            largest = min(metadata.settings.segment_bytes, self._max_file_bytes or MAX_LONG)
            metadata.settings = metadata.settings._replace(segment_bytes=largest)
        await metadata.start()
        context = NodeContext(
            self.cluster_id,
            lambda: replica_manager.config,
            metadata,
            ports,
            manager.checked_clock,
            scheduler,
            self._slowness,
        )
        self._broker = Broker(
            context,
            replica_manager,
            self._controller_settings(replica_manager),
            self._authorizer,
            quotas,
            on_storage_failure=self._read_failed,
        )
        self._broker.owned = lambda: self._ownership.owned
        replica_manager.on_config = self._config_changed
        memory, writer = self._broker.memory, self._broker.writer
        fit_limits(config, memory, writer, self._memory_bytes, self._max_file_bytes)
        return self._broker

    def _note_copies(self) -> None:
        """Mark the log directories whose files may have been restored from a copy. Blocks."""
        for home in self._opened.logs:
            home.copied = self._ownership.owned.put_back or (
                home.offline is None and is_put_back(home)
            )

    async def _start_broker(self, listeners: SocketServer, lifecycle: Lifecycle) -> None:
        """Register the broker, make its logs match the metadata, get unfenced, and start serving.

        The metadata must have caught up.
        """
        broker, manager, replica_manager = self.broker, self._manager, self._replica_manager
        placements = DirectoryAssignments(
            broker.node_id, manager, lambda: broker.image, lifecycle.report_placements
        )
        await self._check_directories(placements)
        guard = MetadataGuard(
            broker.context, manager, broker.producer_ids, replica_manager.settled, self._fail
        )
        await guard.check()
        if self.config.get_bool("remote.log.storage.system.enable"):
            await self._make_tiers(broker, guard)
        await listeners.open()
        used, logs = manager.live, self._opened.logs
        endpoints = listeners.advertised(self._hostname, controller=False)
        if self._zookeeper is not None:
            await self._zookeeper.join(
                broker.context,
                broker.controller_role,
                logs,
                self._incarnation_id,
                _ids_of(used),
                endpoints,
            )
        if broker.image.cluster.nodes or any(home.extra_brokers for home in logs):
            from barnabas.server.controller.extra_brokers import retire_brokers

            await retire_brokers(
                broker.context, self._opened.all, broker.controller, broker.settings
            )
        await lifecycle.register_broker(
            endpoints,
            _ids_of(used),
            restart.claimed_epoch(self.config, broker.image, logs, manager.homes),
            guard.floors,
            put_back=await self._departure(guard),
        )
        self._ownership.owned = self._ownership.owned._replace(put_back=False)
        await self._ownership.save()
        epochs = [each.leader_epoch for each in self._ownership.owned.rollbacks]
        broker.replication.healer.copied_epoch = max(epochs, default=-1)
        await placements.settle_doubles()
        await replica_manager.clear_out(await guard.fates())
        guard.follow()
        self._guard = guard
        lifecycle.report_offline(_ids_of(d for d in used if d.offline is not None))
        replica_manager.explain_min_isr()
        await replica_manager.make_missing()
        manager.report = partial(self._placed, placements)
        await placements.report_all()
        if self._ownership.sign:
            await self._outlast_originals(guard.former.offset)
        broker.replication.start()
        await lifecycle.unfence(manager.replicas.is_incomplete)
        listeners.serve()
        if self._zookeeper is not None:
            self._zookeeper.serve(broker.context, self._group_shards)
        self._start_background_work(manager, broker.metadata)

    async def _departure(self, guard: MetadataGuard) -> OldCopyReport | None:
        """Record a rollback, if the metadata was restored or the files may be an old copy.

        After a rollback the cluster may lack records that clients have seen, and reuse their
        offsets (`wire/lineage.py`). Returns the report for the broker's registration, or None if
        there was no rollback.
        """
        ownership = self._ownership
        copied = any(home.copied for home in self._opened.logs)
        if not (copied or (guard.floors and guard.floors.restored)):
            return None
        seen, epoch = departure_epochs(self.broker.image, guard.former, guard.floors)
        departure = ownership.depart(guard.former.time_ms, epoch)
        await ownership.save()
        return OldCopyReport(departure.noticed_ms - departure.time_ms, seen)

    async def _outlast_originals(self, copied_at: int) -> None:
        """On a copy of a cluster, wait until the original brokers are fenced or have registered
        again.

        Until their sessions end, the copied metadata still has their addresses.
        """
        node = self.broker.context
        await node.published.until(
            lambda: all(
                b.fenced or b.epoch > copied_at for b in node.image.cluster.brokers.values()
            ),
            2 * self.config.get_int("broker.session.timeout.ms"),
        )

    async def _make_tiers(self, broker: Broker, guard: MetadataGuard) -> None:
        from barnabas.server.tiers.service import TieredStorage, open_store

        assert self._maintenance is not None
        broker.tiers = TieredStorage(
            broker.context,
            self._replica_manager,
            self._object_store or open_store(self.config),
            ownership=self._ownership,
            seen=lambda: guard.seen,
            in_touch=lambda: broker.controller.reachable,
            retain=self._maintenance.retain,
            suspect=broker.replication.healer.suspect,
        )
        guard.floors = await broker.tiers.marks.floors(guard.floors, guard.former)

    async def open_extra_listener(self, name: str, handlers: Broker) -> ListenerContext:
        """Open an extra listener that `handlers` serves (`SocketServer.open_extra`), once running."""
        assert self._listeners is not None
        return await self._listeners.open_extra(name, partial(build_table, handlers))

    def _start_background_work(self, manager: LogManager, metadata: MetadataStore) -> None:
        """Start the background work: clock checks, retention, coordinators and compaction."""
        assert self._maintenance is not None
        broker = self.broker
        watch = ClockWatch(
            broker.context, manager.directories, broker.replication.peers.shared_peer
        )
        broker.spawn(watch.run())
        self._maintenance.start()
        if broker.tiers is not None:
            broker.tiers.start()
        self.broker.coordinators.start()
        if self.config.get_bool("log.cleaner.enable"):
            self._cleaner = make_cleaner(
                manager,
                lambda: self._replica_manager.config,
                lambda: metadata.image,
                self._replica_manager.partitions.open,
                self.broker.spawn,
                self._memory_bytes // 8,
            )
            metadata.subscribe(partial(follow_configs, self._cleaner))
            self._cleaner.start()

    async def _open_directories(self) -> None:
        config, ports, wanted = self.config, self._ports, self._wanted_cluster_id
        self._directories = await ports.executor.run(
            lambda: open_directories(config, ports.disk, ports.clock, ports.random, wanted)
        )
        if wanted not in (None, self.cluster_id):
            log.warning("the data belongs to cluster %s, not to %s", self.cluster_id, wanted)

    async def _measure_space(self) -> None:
        ports, homes = self._ports, self._opened.all
        reserve, count = self.config.get_int(DISK_RESERVE), self.config.broker_count
        self._space = DiskSpace(homes, ports.clock, ports.executor, reserve, self._shortages, count)
        await self._space.start()

    async def _open_monitor(self) -> None:
        if self.config.metrics_listener is None:
            return
        from barnabas.server.monitoring.monitor import Monitor, NodePages

        self._monitor = Monitor(self.config, self._ports)
        pages = NodePages(self, self._ports, self._monitor.samples)
        self.monitor_address = await self._monitor.listen(pages.routes)

    async def _check_directories(self, placements: DirectoryAssignments) -> None:
        """Format new log directories, and log offline ones. Raises `BadDirectory` if none is
        usable.
        """
        opened, ports, node_id = self._opened, self._ports, self.config.node_id
        await placements.format_new(
            lambda home: format_directory(
                home,
                MetaProperties(opened.cluster_id, node_id, new_id(ports.random.bytes)),
                ports.clock,
            )
        )
        for home in opened.logs:
            if home.offline is not None:
                log.error(OFFLINE, home.path, home.offline)
        if not self._manager.live:
            raise BadDirectory(f"every log directory is offline; {opened.logs[0].offline}")

    @property
    def _opened(self) -> Directories:
        assert self._directories is not None
        return self._directories

    def _make_manager(self, scheduler: Scheduler) -> LogManager:
        ports, config = self._ports, self.config
        manager = LogManager(
            ports.disk,
            ports.executor,
            ports.clock,
            ports.random,
            schedule=scheduler.soon,
            config_for=lambda topic: self._replica_manager.log_config(topic),
            on_offline=self._directory_failed,
            max_open_files=self._max_open_files,
            producer_expiration_ms=config.get_int("producer.id.expiration.ms"),
            clock_hold_ms=config.get_int(CLOCK_HOLD_MS),
            shortages=self._shortages,
        )
        self._shortages.listeners.append(self._ran_out)
        intervals = Intervals(
            retention_check=config.get_int("log.retention.check.interval.ms"),
            initial_delay=config.get_int("log.initial.task.delay.ms"),
            recovery_checkpoint=config.get_int("log.flush.offset.checkpoint.interval.ms"),
            log_start_checkpoint=config.get_int("log.flush.start.offset.checkpoint.interval.ms"),
            high_watermark_checkpoint=config.get_int(
                "replica.high.watermark.checkpoint.interval.ms"
            ),
            producer_expiration_check=config.get_int("producer.id.expiration.check.interval.ms"),
        )
        self._maintenance = LogMaintenance(manager, intervals)
        self._manager = manager
        return manager

    def _controller_settings(self, replica_manager: ReplicaManager) -> ControllerSettings:
        config, disk = self.config, self._ports.disk
        factor = "default.replication.factor"
        other_case = f"{self._opened.metadata.path}/{LOCK.upper()}"
        return ControllerSettings(
            config.node_id,
            self.cluster_id,
            NodeConfigSchema(lambda: replica_manager.config),
            self._ports.random.below,
            lambda: self._ports.random.bytes(16),
            num_partitions=config.get_int("num.partitions"),
            default_replication_factor=config.get_int(factor) if config.is_set(factor) else None,
            delete_topic_enable=config.get_bool("delete.topic.enable"),
            file_names=FileNames(disk.exists(other_case), disk.reserved_names),
        )

    def _group_shards(self) -> Iterable[GroupShard]:
        groups = self.broker.coordinators.used_groups
        return () if groups is None else groups.runtime.shards

    def _cordoned(self) -> list[bytes]:
        return _ids_of(d for d in self._opened.logs if d.path in self._manager.cordoned)

    def _config_changed(self) -> None:
        self.broker.connector.config = self.broker.config
        if self._listeners is not None and self.stage is Stage.RUNNING:
            self._listeners.changed()
            if self._lifecycle is not None:
                self._lifecycle.report_cordoned()

    # -- while running ---------------------------------------------------------------------------

    def _placed(self, placements: DirectoryAssignments, some: Sequence[LocalReplica]) -> None:
        if placements.placed(some) and self._broker is not None and not self._stopping:
            self._broker.spawn(placements.report())

    def _sweep(self) -> None:
        """Run the periodic checks: expire timed-out requests, and close idle connections."""
        broker = self.broker
        self._slowness.note(self.watch.swept(SWEEP_INTERVAL_MS) - USUAL_LAG_MS)
        now_ms = self._ports.clock.monotonic_ms()
        broker.context.coarse_ms = now_ms + SWEEP_INTERVAL_MS
        broker.partitions.expire(now_ms)
        broker.coordinators.expire(now_ms)
        broker.recorder.sweep()
        idle_ms = self.config.get_int("connections.max.idle.ms")
        idle_ticks = max(1, idle_ms // SWEEP_INTERVAL_MS) if idle_ms >= 0 else -1
        broker.quotas.sweep()
        broker.checked_clock.read()  # reading the clock detects a jump
        if self._listeners is not None:
            self._listeners.sweep(idle_ticks)
        self._sweeper = self._ports.clock.call_later(SWEEP_INTERVAL_MS, self._sweep)

    def _read_failed(self, hosted: HostedPartition, failure: Exception) -> None:
        if not hosted.gone:  # otherwise it was deleted, or its directory has already failed
            self._manager.read_failed(hosted.log, failure)

    def _ran_out(self, shortage: Shortage) -> None:
        if shortage.error.errno in DESCRIPTORS:
            self._manager.pool.shed()

    def _directory_failed(self, home: LogDirectory, error: OSError) -> None:
        self._replica_manager.directory_failed(home.path)
        if home.path == self._opened.metadata.path and self._zookeeper is None:
            self._fail(
                f"log directory {home.path}, which also holds the metadata, is offline: {error}"
            )
            if self._metadata is not None:
                self._metadata.fail(error)
        elif not self._manager.live:
            self._fail(f"every log directory is offline, the last one is {home.path}: {error}")
        else:
            log.error(OFFLINE, home.path, error)
            if self._lifecycle is not None:
                self._lifecycle.report_offline(_ids_of([home]))

    def _metadata_failed(self, error: BaseException) -> None:
        home = self._opened.metadata
        self._fail(f"the metadata log in {home.path} failed: {error}")
        if (
            self._maintenance is not None
            and self._zookeeper is None
            and isinstance(error, OSError | StorageError)
        ):
            # Leave no clean-stop marker in this directory. The marker would also vouch for the
            # metadata log.
            self._maintenance.spoiled[home.path] = str(error)

    def _fail(self, reason: str) -> None:
        if not self._stopping and self.failed is not None and not self.failed.done():
            log.critical("the node stops: %s", reason)
            self.failed.set_result(reason)
            if self._starting is not None:
                self._starting.reschedule(0)

    # -- stop ------------------------------------------------------------------------------------

    async def stop(self, *, hand_over: bool = True) -> None:
        """Stop cleanly: hand over leadership, close the listeners, and sync all logs.

        Without `hand_over`, the node waits for no other node. Use that to stop a whole cluster.
        """
        if self._stopping:
            return
        self._stopping = True
        if self._loading:
            self._shortages.give_up()
        self._patience = self._ports.clock.call_later(STOP_PATIENCE_MS, self._give_up_if_waiting)
        try:
            await self._stop(hand_over)
        finally:
            self._patience.cancel()
            self._shortages.give_up()
            if self._space is not None:
                self._space.stop()
        for reason in self.not_clean:
            log.warning(
                "the stop is not a clean one, so the next start checks the logs of %s", reason
            )

    def _give_up_if_waiting(self) -> None:
        if self._shortages.awaited:
            self._shortages.give_up()
        else:
            self._patience = self._ports.clock.call_later(
                STOP_PATIENCE_MS, self._give_up_if_waiting
            )

    async def _stop(self, hand_over: bool) -> None:
        running = self.stage is Stage.RUNNING and not (self.failed and self.failed.done())
        self.stage = Stage.STOPPING
        if self._lifecycle is not None and running and hand_over:
            await self._lifecycle.shut_down()
        if self._metadata is not None and self._broker is not None and hand_over:
            await self._metadata.resign()
        if self._sweeper is not None:
            self._sweeper.cancel()
        if self._listeners is not None:
            self._listeners.close()
        if self._guard is not None:
            await self._guard.renew()
        if self._broker is not None:
            await self._broker.stop()
        if self._metadata is not None:
            await self._stop_metadata(self._metadata)
        if self._maintenance is not None and self._directories is not None:
            if not self._loading:  # otherwise leave the files as they are, as in a crash
                await self._replica_manager.stop()
                await self._close_logs(self._maintenance)
            self._directories.unlock()
        if self._monitor is not None:
            self._monitor.close()

    async def _stop_metadata(self, metadata: MetadataStore) -> None:
        try:
            await metadata.stop()
        except (OSError, StorageError) as error:
            self._metadata_failed(error)

    async def _close_logs(self, maintenance: LogMaintenance) -> None:
        if self._cleaner is not None:
            ended = asyncio.get_running_loop().create_future()
            self._cleaner.stop(lambda: ended.set_result(None))
            await ended
        closed = asyncio.get_running_loop().create_future()
        done: Callable[[], None] = lambda: closed.set_result(None)  # noqa: E731
        maintenance.stop(self.broker_epoch, done)
        await closed
        self.not_clean = maintenance.not_clean


def _ids_of(directories: Iterable[LogDirectory]) -> list[bytes]:
    metas = [directory.meta for directory in directories]
    return [meta.directory_id for meta in metas if meta is not None and meta.directory_id]

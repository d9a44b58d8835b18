"""`Broker`: builds the services of a node and offers them to the handlers.

Only the handlers and `node.py` receive the `Broker`. A service receives the `NodeContext`, and the
other services that it uses.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple

from barnabas.server.authorization.authorizer import Authorizer
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.own import is_queue
from barnabas.server.context import NodeContext
from barnabas.server.controller.auto_creation import AutoCreation
from barnabas.server.controller.channel import ControllerChannel
from barnabas.server.controller.config_size_limit import ConfigSizeLimit
from barnabas.server.controller.controller import Controller
from barnabas.server.controller.producer_ids import ProducerIdAllocator
from barnabas.server.coordinators.parts import ShardLogs
from barnabas.server.coordinators.registry import Coordinators
from barnabas.server.datapath.network.memory_budget import budgets
from barnabas.server.datapath.network.request_times import RequestRecorder
from barnabas.server.datapath.replicas.appending import Appending
from barnabas.server.datapath.replicas.fetch_sessions import FetchSessionCache
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.internode import Connector
from barnabas.server.metadata.controller.decision import ControllerSettings
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.configs import GROUP, TOPIC
from barnabas.server.replicas.producer_state_limit import ProducerStateLimit
from barnabas.server.replicas.replica_manager import ReplicaManager
from barnabas.server.replicas.replication import Replication
from barnabas.server.requests.authorization import Authorization
from barnabas.server.requests.cpu_throttle import CpuThrottle
from barnabas.server.requests.limit_log import LimitLog
from barnabas.server.requests.limits import SWEEP_INTERVAL_MS
from barnabas.server.requests.quotas import Mutations, Quotas
from barnabas.server.requests.response_limiter import ResponseLimiters
from barnabas.server.scheduling.meter import Metered
from barnabas.server.scheduling.scheduler import CLIENT
from barnabas.server.schema_validation.gate import SchemaGate
from barnabas.server.storage.buffers import queued_bytes
from barnabas.server.storage.ownership import OwnershipRecord
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.allocate_producer_ids_request import AllocateProducerIdsRequest
from barnabas.wire.messages.allocate_producer_ids_response import AllocateProducerIdsResponse

if TYPE_CHECKING:
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.events.service import EventStores
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.log.retention import IsFinished
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.share.service import ShareService
    from barnabas.server.tiers.service import TieredStorage

PRODUCER_IDS_TIMEOUT_MS = 5_000
TOO_MANY_CONFIGS = "a DescribeConfigs is refused in part: ask for fewer resources at once"


class NodeAddress(NamedTuple):
    """The address at which clients of one listener reach a node."""

    id: int
    host: str
    port: int
    rack: str | None
    fenced: bool


class Broker:
    """The services behind the handlers of one node."""

    #: Returns the node's `OwnershipRecord`. That says whether the node runs on a copy of another
    #: node's files, and when it has started from old files or old metadata.
    owned: Callable[[], OwnershipRecord] = OwnershipRecord

    def __init__(
        self,
        node: NodeContext,
        replica_manager: ReplicaManager,
        settings: ControllerSettings,
        authorizer: Authorizer,
        quotas: Quotas,
        *,
        on_storage_failure: Callable[[HostedPartition, Exception], None],
    ) -> None:
        config, ports, metadata, scheduler = node.config, node.ports, node.metadata, node.scheduler
        self.context, self._replica_manager = node, replica_manager
        self.node_id, self.cluster_id = node.node_id, node.cluster_id
        self.clock, self.checked_clock = node.clock, node.checked_clock
        self.executor, self.loop_cpu_ns = node.executor, ports.machine.loop_cpu_ns
        self.scheduler, self.call_soon, self.slices = scheduler, scheduler.soon, node.slices
        self.metadata, self.submit, self.settings = metadata, node.submit, settings
        #: The timer for long polls. Unlike the node's clock, it ignores the jumps of a test clock.
        self.wait_for_peer = ports.network.call_later
        self._wildcards = {e.name for e in config.advertised_broker_listeners if e.everywhere}

        self.recorder = RequestRecorder(ports.clock.monotonic_ns, config.slow_request_ms)
        self.allowed = Authorization(authorizer, ports.clock)
        self.quotas = quotas
        self.cpu_throttle = CpuThrottle(ports.clock)
        queued = queued_bytes(config)
        #: The memory budget of each traffic class. `memory` is the budget for clients.
        self.budgets = budgets(queued)
        self.memory = self.budgets[CLIENT]
        self.response_limiter = ResponseLimiters(node, self.allowed, self.budgets).of
        self.too_many_configs = LimitLog(ports.clock, TOO_MANY_CONFIGS)

        self.partitions, self.writer = replica_manager.partitions, replica_manager.writer
        self.topic_counters, self.has_files = replica_manager.counters, replica_manager.has_files
        #: `storage_failed` is called when a read finds a failing device or damaged data.
        self.storage_failed, self.shortages = on_storage_failure, replica_manager.logs.shortages
        self.appending = Appending(node, self.cpu_throttle)
        self.refused_batches = self.appending.refused_batches
        self.producer_state_limit = ProducerStateLimit(node, self.partitions)
        self.partitions.on_open = self._opened
        self.fetch_max_bytes = config.get_int("fetch.max.bytes")
        self.sessions = FetchSessionCache(
            config.get_int("max.incremental.fetch.session.cache.slots"), ports.random.below
        )

        self.connector = Connector(ports, config)
        metadata.admit = ConfigSizeLimit(config, ports.clock).admit
        self.controller_role: Controller = Controller(
            node, settings, self.connector, lambda: bool(self.replication.handover.unreachable_for)
        )
        self.controller = ControllerChannel(metadata, self.connector, self.controller_role.handle)
        self.auto_creation = AutoCreation(node, settings, self.controller)
        self.producer_ids = ProducerIdAllocator(self._allocate_producer_ids)

        self.replication: Replication = Replication(
            node, replica_manager, self.controller, self.connector, self.sessions
        )
        metadata.subscribe(self.replication.publish)
        self.schemas = SchemaGate(node, self.partitions, self.replication.peers)
        #: Set before clients are served, if tiered storage is on.
        self.tiers: TieredStorage | None = None
        logs = self._shard_logs = ShardLogs(
            self.partitions, self.has_files, self.replication.healer.suspect, on_storage_failure
        )
        self.coordinators = Coordinators(
            node, logs, self.producer_ids, self.producer_state_limit, self.replication.peers
        )
        self.replication.on_lead = self.coordinators.leads
        metadata.subscribe(self.coordinators.publish)
        self.used_shares: ShareService | None = None
        replica_manager.logs.ask_queues = self._ask_queues
        self.used_events: EventStores | None = None
        metadata.subscribe(self._configured)

    def _opened(self, hosted: HostedPartition) -> None:
        self.producer_state_limit.watch(hosted)
        if hosted.config.events_partitions > 0:
            self.events.of(hosted)

    def _configured(self, _old: MetadataImage, _new: MetadataImage, delta: MetadataDelta) -> None:
        """Begin to index the open replicas of a topic that has just become an event store."""
        for kind, name in () if delta.configs is None else delta.configs.changed:
            for hosted in self.partitions.by_topic.get(name, {}).values() if kind == TOPIC else ():
                if hosted.config.events_partitions > 0:
                    self.events.of(hosted)

    @property
    def events(self) -> EventStores:
        """The event stores, imported and created at their first use."""
        if self.used_events is None:
            from barnabas.server.events.service import EventStores

            self.used_events = EventStores(self.context, self.replication)
        return self.used_events

    @property
    def shares(self) -> ShareService:
        """The services of share groups, imported and created at their first use."""
        if self.used_shares is None:
            from barnabas.server.share.service import ShareService

            self.used_shares = ShareService(
                self.context,
                self._shard_logs,
                self.coordinators,
                self.replication.peers,
                self.controller,
                self.auto_creation,
                self.tiers,
            )
        return self.used_shares

    def _ask_queues(self, log: Log, again: Callable[[], None]) -> IsFinished:
        """Implements `retention.AskQueues`."""
        log.files.held_by_queue = False

        @cache
        def queues() -> list[str]:
            configs = self.image.configs.resources.items()
            return [name for (kind, name), own in configs if kind == GROUP and is_queue(own)]

        return lambda end: (
            not queues() or self.shares.retention.is_finished(log, queues(), again, end)
        )

    @property
    def config(self) -> BrokerConfig:
        """The node's configuration, dynamic changes included."""
        return self._replica_manager.config

    @property
    def image(self) -> MetadataImage:
        """The committed metadata."""
        return self.metadata.image

    # -- tasks -----------------------------------------------------------------------------------

    def spawn(
        self,
        work: Coroutine[Any, Any, None],
        request: Request | None = None,
        inner: Coroutine[Any, Any, Any] | None = None,
    ) -> None:
        """Run `work` in a task that is cancelled when the node stops. A failure is logged.

        If `work` responds to `request`, a failure also closes the connection. Otherwise that
        request and all later ones would wait for ever. `inner` is a coroutine that `work` awaits.
        It is closed even if the task is cancelled before its first step.
        """
        if request is None:
            task = self.context.start_task(work, CLIENT, None)
        else:
            connection = request.connection
            if (meter := connection.responses.meter) is not None:
                work = Metered(work, meter)
            task = self.context.start_task(work, connection.traffic_class, request.close)
        if inner is not None:
            task.add_done_callback(lambda _: inner.close())

    async def stop(self) -> None:
        """Fail the requests that wait for a coordinator, and cancel running tasks."""
        if self.used_events is not None:
            await self.used_events.save()
        if self.used_shares is not None:
            self.used_shares.sessions.stop()
        self.coordinators.stop()
        self.replication.stop()
        if self.tiers is not None:
            self.tiers.stop()
        self.controller_role.stop()
        self.controller.close()
        await self.context.cancel_tasks()
        self.partitions.close()
        for session in list(self.sessions):
            self.sessions.remove(session.id)

    # -- metadata --------------------------------------------------------------------------------

    def nodes(self, client: Connection, *, include_fenced: bool = False) -> list[NodeAddress]:
        """The brokers that have the same listener as `client`, with their addresses.

        If this node's listener is bound to all addresses and advertises none, this node is reported
        with the address that the client connected to.
        """
        listener, nodes = client.listener_name, self.image.cluster.nodes
        found = []
        for broker in self.image.cluster.brokers.values():
            endpoint = broker.endpoint(listener)
            if endpoint is None or (broker.fenced and not include_fenced):
                continue
            own = nodes.of(broker.id) == nodes.of(self.node_id) and listener in self._wildcards
            host = client.local[0] if own else endpoint.host
            found.append(NodeAddress(broker.id, host, endpoint.port, broker.rack, broker.fenced))
        return found

    def nodes_to_list(self, client: Connection) -> list[NodeAddress]:
        """The brokers for a Metadata response. The list is never empty.

        A client replaces its known addresses with these, and librdkafka never connects again after
        an empty list. So if all brokers are fenced, as during a stop of the cluster, they are all
        listed.
        """
        found = self.nodes(client) or self.nodes(client, include_fenced=True)
        return found or [NodeAddress(self.node_id, *client.local, None, True)]

    def controller_nodes(self, listener: str) -> list[NodeAddress]:
        """Controllers that clients of a controller listener can reach."""
        return [
            NodeAddress(c.id, endpoint.host, endpoint.port, None, False)
            for c in self.image.cluster.controllers.values()
            for endpoint in c.endpoints
            if endpoint.name == listener
        ]

    def controller_for_clients(self) -> int:
        """The broker that clients should send administrative requests to, or -1 if none is live.

        Any broker can forward these requests. The broker in the active controller's process is
        preferred, because it does not have to.
        """
        brokers = self.image.cluster.brokers
        for node_id in (self.metadata.controller.node_id, self.node_id):
            if node_id in brokers and brokers[node_id].active:
                return node_id
        alive = [b.id for b in brokers.values() if not b.fenced]
        return alive[self.context.ports.random.below(len(alive))] if alive else -1

    def mutations(self, request: Request, *, strict_from: int) -> Mutations:
        """A request's quota for creating and deleting partitions.

        Clients understand the quota error from version `strict_from` on.
        """
        return Mutations(self.quotas, self.clock, request, strict_from=strict_from)

    async def _allocate_producer_ids(self) -> tuple[int, int]:
        request = AllocateProducerIdsRequest(self.node_id, self.context.broker_epoch)
        try:
            response = await self.controller.send(
                request, AllocateProducerIdsResponse, timeout_ms=PRODUCER_IDS_TIMEOUT_MS
            )
        except KafkaError as error:
            raise KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, error.message) from error
        if response.error_code:  # return an error that producers retry
            raise KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        return response.producer_id_start, response.producer_id_len

    # -- storage ---------------------------------------------------------------------------------

    @property
    def log_directories(self) -> Sequence[LogDirectory]:
        """The directories of `log.dirs`, in their order, including offline ones."""
        return self._replica_manager.log_directories

    async def keep_log_starts(self, timeout_ms: int) -> bool:
        """Make the current log start offsets durable. Returns False on a timeout."""
        kept: asyncio.Future[bool] = asyncio.get_running_loop().create_future()

        def end(in_time: bool) -> None:
            if not kept.done():
                kept.set_result(in_time)

        # Wait for at least `SWEEP_INTERVAL_MS`, as a Produce does for its acknowledgements, so that
        # a timeout of 0 does not fail immediately.
        patience = max(timeout_ms, SWEEP_INTERVAL_MS)
        timer = self.clock.call_later(patience, lambda: end(False))
        self._replica_manager.keep_log_starts(lambda: end(True))
        try:
            return await kept
        finally:
            timer.cancel()

"""A broker's life cycle in its cluster: registration, heartbeats and shutdown (KIP-631).

`Node` moves the broker through these states. `controller.py` shows the controller's side.

| state        | entered by        | fields             | it ends when                        |
|--------------|-------------------|--------------------|-------------------------------------|
| unregistered | process start     | `_own` is None     | the image shows the registration    |
| recovering   | `register_broker` | `_want_fence`      | the logs are ready                  |
| serving      | `unfence`         | not `_want_fence`  | the node is asked to stop           |
| stopping     | `shut_down`       | `_want_shut_down`  | the controller agrees, or a timeout |
| may stop     | a response        | `_may_shut_down`   | the process exits                   |

The broker is fenced while it recovers, so it cannot be elected before its logs are ready. A serving
broker that the controller has fenced needs no new registration: its next heartbeat unfences it. If
another process registers with the same id, this one must stop (`on_fatal`).

Heartbeats are sent one at a time, at the configured interval. They are sent sooner when there is
something to report, and every `EAGER_MS` while the broker is waiting for the controller. A single
node with one log directory needs no heartbeats, and sends one only when its state changes.

Each successful heartbeat renews the broker's `Lease`, the time during which it will not be fenced
for silence. Without a lease, its leaders acknowledge only committed records. The broker ends the
lease early when it learns that it is fenced, when it begins to shut down, and when a controller in
its own process granted the lease and is replaced.

A response that renews the lease is a *grant*. Some grants are *doubtful*, because they do not prove
that the broker still has its leaderships. An example is a grant from a controller in this process,
which may have been replaced during a pause. If the lease has lapsed, doubtful grants are trusted
only after they have arrived without a gap for a whole session timeout.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from barnabas.server.controller.lease import Grant
from barnabas.server.controller.log_ends import LogEndReports
from barnabas.server.controller.restart import is_clean_restart
from barnabas.server.controller.timeouts import (
    has_short_heartbeats,
    heartbeat_interval_ms,
    own_session_ms,
)
from barnabas.server.datapath.state.lease import Instant, Lease
from barnabas.server.metadata.controller import node_rules
from barnabas.server.metadata.controller.log_comparison import encode_log_ends
from barnabas.server.metadata.controller.restored import OldCopyReport
from barnabas.server.metadata.features import (
    CLEAN_RESTART,
    MV_CONTROLLER_REGISTRATION,
    MV_CORDONED_LOG_DIRS,
    MV_DIRECTORY_ASSIGNMENT,
    NODE_PREFIX,
    REPORTS_LOG_ENDS,
    SHARES_CONFIGS,
    SHORT_HEARTBEATS,
    LevelRange,
    supported_features,
)
from barnabas.server.metadata.node_configs import withheld
from barnabas.server.metadata.replica_defaults import announced
from barnabas.server.metadata.tags import (
    DISKS,
    HANDOVER,
    LEASE,
    LOG_ENDS,
    PUT_BACK,
    SEEN_METADATA,
    TIER_EPOCHS,
    get_tag,
    put_tag,
)
from barnabas.server.metadata_store.slowness import MAX_GRACE_MS
from barnabas.server.scheduling.signal import Signal
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import assign_replicas_to_dirs_request as assign_messages
from barnabas.wire.messages import broker_registration_request as broker_messages
from barnabas.wire.messages import controller_registration_request as controller_messages
from barnabas.wire.messages.assign_replicas_to_dirs_response import AssignReplicasToDirsResponse
from barnabas.wire.messages.broker_heartbeat_request import BrokerHeartbeatRequest
from barnabas.wire.messages.broker_heartbeat_response import BrokerHeartbeatResponse
from barnabas.wire.messages.broker_registration_response import BrokerRegistrationResponse
from barnabas.wire.messages.controller_registration_response import ControllerRegistrationResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.channel import ControllerChannel
    from barnabas.server.controller.log_ends import OpenReplica
    from barnabas.server.metadata.controller.restored import Floors
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import BrokerRegistration, MetadataImage
    from barnabas.server.metadata.image.cluster import Endpoint
    from barnabas.server.metadata_store.store import ActiveController

log = get_logger("barnabas.server")

#: The interval between heartbeats while the broker waits to be unfenced, to be allowed to stop, or
#: for a planned leader change.
EAGER_MS: Final = 50
REGISTRATION_RETRY_MS: Final = 250
#: How long an extra broker waits for nodes that were upgraded together with it to register again.
UPGRADE_WAIT_MS: Final = 10_000
WARN_EVERY_MS: Final = 300_000
#: The session of this node's former process expires within this many session timeouts. If the
#: registration is still refused as a duplicate after that, the other process is alive.
DUPLICATE_SESSIONS: Final = 2
#: The errors after which a registration is retried. KAFKA_STORAGE_ERROR is among them because a
#: controller whose disk fails is about to be replaced.
RETRIABLE_REFUSALS: Final = (
    ErrorCode.DUPLICATE_BROKER_REGISTRATION,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.KAFKA_STORAGE_ERROR,
)
#: How long a controlled shutdown waits to hand over its partitions. The shorter limit applies while
#: no active controller can be reached.
SHUTDOWN_MS: Final = 30_000
SHUTDOWN_LEADERLESS_MS: Final = 3_000
_WITHHELD: Final = (
    "broker %d does not take %s from node %d, because it would begin to delete records. Set the "
    "value for this broker's id too, or remove it from the node's"
)


class Lifecycle:
    """Registers this node with the controller, and keeps its broker's session alive.

    `cordoned` returns the ids of the log directories that get no new partitions. `on_fatal` is
    called with the reason when the node must stop. `report_disks` responds to the balancer.
    """

    def __init__(
        self,
        node: NodeContext,
        channel: ControllerChannel,
        open_replica: OpenReplica,
        lease: Lease,
        incarnation_id: bytes,
        cordoned: Callable[[], list[bytes]],
        on_fatal: Callable[[str], None],
        report_disks: Callable[[bytes], Awaitable[bytes]],
    ) -> None:
        self._node = node
        self._store = node.metadata
        self._channel = channel
        self._lease = lease
        #: The controller that granted the latest lease.
        self._grantor: ActiveController | None = None
        self._incarnation_id = incarnation_id
        self._cordoned = cordoned
        self._on_fatal = on_fatal
        self._report_disks = report_disks
        #: The report for the next heartbeat. It is empty while the disks are being measured.
        self._disks: bytes | None = None
        self._registration: broker_messages.BrokerRegistrationRequest | None = None
        self._controller_endpoints: Sequence[Endpoint] | None = None
        self._registering_controller = False
        self._offline: dict[bytes, None] = {}
        self._want_fence = True
        self._want_shut_down = False
        self._may_shut_down = False
        self._heartbeat_due = False
        self._next_warning_ms = 0
        self._wake = Signal(node.clock)
        self._progress = Signal(node.clock)
        self._log_ends = LogEndReports(node, open_replica, self._heartbeat_now)
        self._store.subscribe(self._committed)
        self._store.on_controller_change(self._controller_changed)

    @property
    def _own(self) -> BrokerRegistration | None:
        """This process's registration in the local image, or None if the image does not show it."""
        found = self._store.image.cluster.brokers.get(self._node.node_id)
        return found if found is not None and found.epoch == self._node.broker_epoch else None

    # -- registration ----------------------------------------------------------------------------

    async def register_controller(self, endpoints: Sequence[Endpoint]) -> None:
        """Register the controller role, now or once metadata.version allows it."""
        self._controller_endpoints = endpoints
        version = self._store.image.features.version
        if self._registering_controller or version < MV_CONTROLLER_REGISTRATION:
            return
        self._registering_controller = True
        request = controller_messages.ControllerRegistrationRequest(
            self._node.node_id,
            self._incarnation_id,
            False,
            [controller_messages.Listener(*endpoint) for endpoint in endpoints],
            [controller_messages.Feature(n, *levels) for n, levels in self._features().items()],
        )
        response = await self._channel.send(
            request, ControllerRegistrationResponse, timeout_ms=None
        )
        if response.error_code:
            log.warning("the controller could not register: %s", _name(response.error_code))

    def _features(self) -> dict[str, LevelRange]:
        own = announced(self._node.config.static)
        return supported_features() | {name: LevelRange(0, most) for name, most in own.items()}

    async def register_broker(
        self,
        endpoints: Sequence[Endpoint],
        directories: Iterable[bytes],
        previous_epoch: int,
        floors: Floors | None = None,
        *,
        put_back: OldCopyReport | None = None,
    ) -> None:
        """Register the broker, start its heartbeats, and wait until the local image shows it.

        The broker stays fenced until `unfence`. The argument `floors` asks the controller to skip
        the producer ids and leader epochs that this broker saw before the metadata was restored.
        The argument `put_back` asks it to skip those that no node may remember. It is given if the
        metadata was restored, or if this node's files may be an old copy.

        Raises `KafkaError`, with an explanation for the operator, if the controller refuses.
        """
        node = self._node
        features = [broker_messages.Feature(n, *levels) for n, levels in self._features().items()]
        features.append(broker_messages.Feature(REPORTS_LOG_ENDS, 0, 1))
        if has_short_heartbeats(node.config):
            features.append(broker_messages.Feature(SHORT_HEARTBEATS, 0, 1))
        if (first := node.config.first_broker_id) != node.node_id:
            features.append(broker_messages.Feature(f"{NODE_PREFIX}{first}", 0, 1))
            await self._await_node(first)
            names = withheld(node.config, node.image)
            if names and node.node_id in node.image.cluster.brokers:
                log.warning(_WITHHELD, node.node_id, ", ".join(names), first)
            else:
                features.append(broker_messages.Feature(SHARES_CONFIGS, 0, 1))
        restored = floors is not None and floors.restored
        if not restored and is_clean_restart(node.image, node.node_id, previous_epoch):
            features.append(broker_messages.Feature(CLEAN_RESTART, 0, 1))
        self._registration = broker_messages.BrokerRegistrationRequest(
            node.node_id,
            node.cluster_id,
            self._incarnation_id,
            [broker_messages.Listener(*endpoint) for endpoint in endpoints],
            features,
            node.config.get_str_or_none("broker.rack"),
            False,
            sorted(directories),
            previous_epoch,
        )
        if floors is not None:
            put_tag(self._registration, SEEN_METADATA if restored else TIER_EPOCHS, floors.encode())
        if put_back is not None:
            put_tag(self._registration, PUT_BACK, put_back.encode())
        await self._send_registration()
        self._registration.unknown_tags = b""
        node.spawn(self._send_heartbeats())
        while self._own is None:
            await self._progress.wait()

    async def _await_node(self, first: int) -> None:
        """Wait until this extra broker may register. Raises `KafkaError` if it may not."""
        node, store = self._node, self._store
        # On ZooKeeper this broker may be the controller, which the others reach only once it serves.
        while not store.active and not (
            first in node.image.cluster.brokers
            and store.leader_id in node_rules.releases(node.image, store.voter_ids)
        ):
            await self._progress.wait(REGISTRATION_RETRY_MS)
        if not await node.published.until(lambda: not self._node_refusal(), UPGRADE_WAIT_MS):
            raise self._refusal(ErrorCode.INVALID_REGISTRATION)

    def _node_refusal(self) -> str:
        node, voters = self._node, self._store.voter_ids
        return node_rules.refusal(node.image, voters, node.node_id, node.config.first_broker_id)

    async def _send_registration(self) -> None:
        node, request = self._node, self._registration
        assert request is not None
        config, clock = node.config, node.clock
        # When the cluster is slow, the controller keeps the former process's session for up to
        # `MAX_GRACE_MS` longer.
        patience_ms = (
            DUPLICATE_SESSIONS * config.get_int("broker.session.timeout.ms") + MAX_GRACE_MS
        )
        give_up_ms, refused_in = 0, None
        while True:
            sent_ms = clock.monotonic_ms()
            response = await self._channel.send(
                request, BrokerRegistrationResponse, timeout_ms=None
            )
            code = response.error_code
            if not code:
                node.broker_epoch = response.broker_epoch
                return
            # Do not count the time spent waiting for the response. A delayed refusal does not show
            # that the former process is still alive.
            if code == ErrorCode.DUPLICATE_BROKER_REGISTRATION:
                give_up_ms += clock.monotonic_ms() - sent_ms
            # Each new controller gives the former process a new session, so start the wait again.
            if refused_in != (epoch := self._store.controller.epoch):
                give_up_ms, refused_in = clock.monotonic_ms() + patience_ms, epoch
            if code not in RETRIABLE_REFUSALS or clock.monotonic_ms() >= give_up_ms:
                raise self._refusal(code)
            await clock.sleep(REGISTRATION_RETRY_MS)

    def _refusal(self, code: int) -> KafkaError:
        """Explain a refused registration, because the response has only an error code."""
        node = self._node
        match code:
            case ErrorCode.DUPLICATE_BROKER_REGISTRATION:
                text = self._node_refusal() or self._duplicate()
            case ErrorCode.INCONSISTENT_CLUSTER_ID:
                text = (
                    f"This node's data belongs to cluster {node.cluster_id} and the controllers "
                    "to another: format an empty directory with their --cluster-id."
                )
            case ErrorCode.UNSUPPORTED_VERSION:
                text = (
                    "The cluster has a feature level that this node does not support: keep it at "
                    "Kafka 4.4's levels (`barnabas cluster features list` shows them)."
                )
            case ErrorCode.INVALID_REGISTRATION:
                text = self._node_refusal() or (
                    "The controller refuses this node's log directories: if they are a copy of "
                    "another node's, format empty ones instead."
                )
            case _:
                text = f"The controller refuses to register this broker: {_name(code)}."
        known = code in ErrorCode._value2member_map_
        return KafkaError(ErrorCode(code) if known else ErrorCode.UNKNOWN_SERVER_ERROR, text)

    def _duplicate(self) -> str:
        node_id = self._node.node_id
        other = self._store.image.cluster.brokers.get(node_id)
        endpoints = () if other is None else other.endpoints
        where = "".join(f" at {each.host}:{each.port}" for each in endpoints[:1])
        return (
            f"Another process{where} is running as broker {node_id}: stop it, or give this node "
            "a node.id of its own."
        )

    # -- heartbeats ------------------------------------------------------------------------------

    async def unfence(
        self, incomplete: Callable[[tuple[str, int]], bool] = lambda _: False
    ) -> None:
        """Ask to be unfenced, once the logs are ready. Returns when the local image shows it.

        `incomplete` tells whether a replica has lost committed records.
        """
        self._log_ends.start(incomplete)
        # First wait until an earlier heartbeat has reported the failed directories. Otherwise
        # unfencing could elect the replicas in them.
        while (own := self._own) and not self._offline.keys().isdisjoint(own.directories):
            await self._progress.wait()
        self._want_fence = False
        self._heartbeat_now()
        while (own := self._own) is None or own.fenced:
            await self._progress.wait()

    def report_offline(self, directories: Iterable[bytes]) -> None:
        """Report failed log directories to the controller."""
        self._offline.update(dict.fromkeys(directories))
        self._heartbeat_now()

    def report_cordoned(self) -> None:
        """Report the cordoned directories, which get no new partitions, if they have changed."""
        own = self._own
        if own is not None and sorted(self._cordoned()) != sorted(own.cordoned_directories or ()):
            self._heartbeat_now()

    def _heartbeat_now(self) -> None:
        self._heartbeat_due = True
        self._wake.fire()

    async def _send_heartbeats(self) -> None:
        interval_ms = heartbeat_interval_ms(self._node.config)
        while not self._may_shut_down:
            self._heartbeat_due = False
            sent, limit_ms = self._lease.now(), self._store.certain_session_ms()
            response = await self._heartbeat()
            self._renew_lease(response, sent, limit_ms)
            self._may_shut_down = self._want_shut_down and (
                response.should_shut_down or response.error_code == ErrorCode.STALE_BROKER_EPOCH
            )
            self._progress.fire()
            if self._heartbeat_due:
                continue
            waiting = not response.error_code and response.is_fenced and not self._want_fence
            warned = not response.error_code and self._lease.warned
            if waiting or warned or self._want_shut_down:
                await self._wake.wait(EAGER_MS)
            else:
                rests = self._is_alone and len(self._node.config.log_dirs) == 1
                await self._wake.wait(None if rests else interval_ms)

    @property
    def _is_alone(self) -> bool:
        store = self._store
        return store.active and store.image.cluster.brokers.keys() <= {self._node.node_id}

    def _renew_lease(
        self, response: BrokerHeartbeatResponse, sent: Instant, limit_ms: int | None
    ) -> None:
        """Renew or end the lease according to a heartbeat's response.

        `sent` is when the heartbeat was sent. `limit_ms` is how long the broker's session with
        ZooKeeper was then certain to last, or None on Raft.
        """
        if response.error_code:
            return
        if response.is_fenced or self._want_shut_down:
            self._lease.end()
            return
        store, session_ms = self._store, own_session_ms(self._node.config)
        grant = Grant.decode(get_tag(response, LEASE))
        if grant is None:
            # This controller grants no leases, so one session timeout is assumed. It may have
            # fenced and unfenced this broker, and the local metadata may not show that yet.
            doubtful = self._grantor is not None
        else:
            # The controller may be in this process. After the process has been paused, that
            # controller mistakes old messages for new ones, and may not know that it was replaced.
            replaceable = store.active and store.certain_lead_ms() is not None
            doubtful = replaceable and self._grantor == store.controller
        self._grantor = store.controller
        grant = grant or Grant(session_ms, -1)
        # A broker is fenced when its session with ZooKeeper ends, despite its heartbeats.
        if limit_ms is not None:
            grant = grant._replace(term_ms=min(grant.term_ms, limit_ms))
        warned = get_tag(response, HANDOVER) is not None
        self._lease.offer(grant, sent, session_ms if doubtful else 0, warned=warned)
        self._lease.applied(store.image.provenance.offset)

    async def _heartbeat(self) -> BrokerHeartbeatResponse:
        node, image = self._node, self._store.image
        request = BrokerHeartbeatRequest(
            node.node_id,
            node.broker_epoch,
            image.provenance.offset,
            self._want_fence,
            self._want_shut_down,
            list(self._offline),
            self._cordoned() if image.features.version >= MV_CORDONED_LOG_DIRS else None,
        )
        timeout_ms = node.config.get_int("broker.session.timeout.ms")
        if reports := self._log_ends.unsent():
            put_tag(request, LOG_ENDS, encode_log_ends(reports))
        put_tag(request, HANDOVER, bytes([self._lease.warned]))
        if self._disks:
            put_tag(request, DISKS, self._disks)
            self._disks = None
        try:
            response = await self._channel.send(
                request, BrokerHeartbeatResponse, timeout_ms=timeout_ms
            )
        except KafkaError as error:
            if node.clock.monotonic_ms() >= self._next_warning_ms:
                self._next_warning_ms = node.clock.monotonic_ms() + WARN_EVERY_MS
                log.warning("a heartbeat failed: %s", error.message)
            return BrokerHeartbeatResponse(error_code=error.code)
        if not response.error_code:
            self._next_warning_ms = 0
            self._log_ends.sent(reports)
        if (asked := get_tag(response, DISKS)) and self._disks is None and not self._want_fence:
            self._disks = b""
            node.spawn(self._measure_disks(asked))
        return response

    async def _measure_disks(self, asked: bytes) -> None:
        report = None
        try:
            with suppress(OSError):  # the controller asks again
                report = await self._report_disks(asked)
        finally:
            self._disks = report

    def _controller_changed(self, controller: ActiveController) -> None:
        if self._grantor is not None and self._grantor.node_id == self._node.node_id:
            # This node's controller granted the lease. The next controller shortens the session of
            # the broker on the former controller's node, so the lease no longer holds.
            self._lease.end()
        if controller.node_id >= 0:
            self._log_ends.repeat()
        self._heartbeat_now()
        self._progress.fire()

    def _committed(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        self._progress.fire()
        self._lease.applied(new.provenance.offset)
        if old.features.version < new.features.version and not self._want_shut_down:
            self._register_more(new)
        if self._node.broker_epoch < 0:
            return
        brokers = new.cluster.brokers
        own = brokers.get(self._node.node_id)
        if own is not None and own.epoch > self._node.broker_epoch:
            if own.incarnation_id != self._incarnation_id:
                self._on_fatal(self._duplicate())
        elif own is None and self._node.node_id in old.cluster.brokers:
            log.warning("this broker was unregistered and serves nothing: stop it")
        elif delta.cluster is not None and len(brokers) > 1:
            # Three cases need a heartbeat now. A broker that is shutting down waits for the others
            # to report their metadata offsets. A broker that was alone until now needs a lease. And
            # a broker that was fenced by mistake is unfenced by its next heartbeat.
            leaving = any(
                each.in_controlled_shutdown and not each.fenced for each in brokers.values()
            )
            if leaving or len(old.cluster.brokers) == 1 or (own is not None and own.fenced):
                self._heartbeat_now()

    def _register_more(self, image: MetadataImage) -> None:
        """Register again when a higher metadata.version supports more fields."""

        async def register_directories() -> None:
            with suppress(KafkaError):  # on failure, the next startup registers them
                await self._send_registration()

        if self._controller_endpoints is not None:
            self._node.spawn(self.register_controller(self._controller_endpoints))
        own, version = self._own, image.features.version
        if own is not None and not own.directories and version >= MV_DIRECTORY_ASSIGNMENT:
            self._node.spawn(register_directories())

    # -- directories -----------------------------------------------------------------------------

    async def report_placements(
        self, assignments: Mapping[bytes, Sequence[tuple[bytes, int]]]
    ) -> None:
        """Report which log directory holds each replica.

        `assignments` maps a directory id to the (topic id, partition) of its replicas.
        """
        directories = []
        for directory, replicas in assignments.items():
            topics: dict[bytes, assign_messages.TopicData] = {}
            for topic_id, index in replicas:
                topic = topics.setdefault(topic_id, assign_messages.TopicData(topic_id))
                topic.partitions.append(assign_messages.PartitionData(index))
            directories.append(assign_messages.DirectoryData(directory, list(topics.values())))
        request = assign_messages.AssignReplicasToDirsRequest(
            self._node.node_id, self._node.broker_epoch, directories
        )
        response = await self._channel.send(request, AssignReplicasToDirsResponse, timeout_ms=None)
        if response.error_code not in (ErrorCode.NONE, ErrorCode.STALE_BROKER_EPOCH):
            log.warning("directories of replicas were not recorded: %s", _name(response.error_code))

    # -- shutdown --------------------------------------------------------------------------------

    async def shut_down(self) -> None:
        """Do a controlled shutdown: wait until other brokers know that they lead its partitions.

        Gives up after `SHUTDOWN_MS`, and sooner if there is no active controller, as when all nodes
        stop together.
        """
        node, alone = self._node, self._is_alone
        if self._own is None or alone or not node.config.get_bool("controlled.shutdown.enable"):
            return
        self._want_shut_down = True
        self._lease.end()
        self._heartbeat_now()
        now_ms = node.clock.monotonic_ms
        began_ms = reached_ms = now_ms()
        while not self._may_shut_down:
            if self._channel.reachable:
                reached_ms = now_ms()
            if now_ms() - began_ms > SHUTDOWN_MS or now_ms() - reached_ms > SHUTDOWN_LEADERLESS_MS:
                log.warning("stopping without handing over partitions: no controller has agreed")
                return
            await self._progress.wait(EAGER_MS)


def _name(code: int) -> str:
    known = ErrorCode._value2member_map_.get(code)
    return f"error {code}" if known is None else known.name

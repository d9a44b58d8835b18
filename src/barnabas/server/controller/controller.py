"""The controller role: handles the requests of brokers, and does the periodic work.

The decisions are in `server/metadata/controller/`. This module runs them, and keeps the heartbeat
sessions and timers that they need. Every node has a `Controller`, but it acts only while the node's
metadata store is the active controller.

A broker's state is in its registration (`fenced`, `in_controlled_shutdown`), and changes as
follows:

| state       | event                                             | next state               |
|-------------|---------------------------------------------------|--------------------------|
| any         | a new process registers                           | fenced, in a new epoch   |
| fenced      | it has applied its registration and asks to serve | unfenced                 |
| not fenced  | its session expires, or its port refuses          | fenced                   |
| not fenced  | its session with ZooKeeper ends                   | fenced                   |
| unfenced    | it asks to stop, and leads partitions             | in controlled shutdown   |
| unfenced    | it asks to stop, and leads nothing                | fenced, and it may stop  |
| in shutdown | all active brokers have seen its leaderships move | fenced, and it may stop  |

A new process cannot register while the former one has a valid session.

Sessions are kept only in memory. A new active controller gives each unfenced broker a fresh session
(`BrokerSessions.activate`), and starts its timers.

A broker should not be fenced for a delay that it did not cause. So sessions are renewed after this
process was paused, and while a heartbeat waits for its commit. They also get extra time, the
*grace*, when this machine or several brokers are slow (`late_heartbeats.py`).

Each heartbeat response carries a *lease*, the promise not to fence the broker for silence during a
given time (`lease.py`). It may also warn the broker of a planned leader change (`handover.py`).
"""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from barnabas.server.controller.fast_fencing import FastFencing
from barnabas.server.controller.handover import Handover
from barnabas.server.controller.late_heartbeats import LateHeartbeats
from barnabas.server.controller.leader_recovery import LeaderRecovery
from barnabas.server.controller.lease import Grant
from barnabas.server.controller.timeouts import SESSION, heartbeat_interval_ms, short_session_ms
from barnabas.server.controller.token_expiry import TokenExpiry
from barnabas.server.metadata.controller.broker_changes import fence_broker
from barnabas.server.metadata.controller.decision import Deciding, Decision, free
from barnabas.server.metadata.controller.heartbeat import heartbeat
from barnabas.server.metadata.controller.log_comparison import decode_log_ends
from barnabas.server.metadata.controller.producer_ids import allocate_producer_ids
from barnabas.server.metadata.controller.registration import (
    fence_stale,
    mark_voters,
    register_broker,
    register_controller,
)
from barnabas.server.metadata.controller.replica_directories import assign_replicas
from barnabas.server.metadata.controller.restored import (
    Floors,
    OldCopyReport,
    skip_ahead,
    skip_at_cold_start,
    skip_unknown,
)
from barnabas.server.metadata.controller.sessions import BrokerSessions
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
from barnabas.telemetry import get_logger
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.ports import Timer
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.balancer import Balancer
    from barnabas.server.internode import Connector
    from barnabas.server.metadata.controller.decision import ControllerSettings
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.metadata_store.store import ActiveController
    from barnabas.wire.messages.broker_heartbeat_request import BrokerHeartbeatRequest
    from barnabas.wire.messages.broker_registration_request import BrokerRegistrationRequest

log = get_logger("barnabas.controller")

T = TypeVar("T")
#: Sessions are checked this often within one session timeout, as in Kafka.
CHECKS_PER_SESSION: Final = 8
PROBE_INTERVAL_MS: Final = 1_000
REFUSAL_LOG_INTERVAL_MS: Final = 10_000


class Controller:
    """Handles the requests of brokers, fences dead brokers, and rebalances leaders."""

    def __init__(
        self,
        node: NodeContext,
        settings: ControllerSettings,
        connector: Connector,
        is_unreachable: Callable[[], bool],
    ) -> None:
        self._node = node
        #: Whether this node's broker knows that its followers cannot reach it.
        self._is_unreachable = is_unreachable
        self._has_role = bool(node.config.zookeeper) or "controller" in node.config.process_roles
        self._store = store = node.metadata
        self._clock = node.clock
        self.sessions = BrokerSessions(node.config.get_int(SESSION), short_session_ms(node.config))
        self.fast_fencing = FastFencing(
            node, settings, connector, self.sessions, self.elect_unclean
        )
        self._settings = self.fast_fencing.settings
        self.recovery = LeaderRecovery(node, self._settings, self.sessions)
        self._handover = Handover(node, self.sessions)
        node.around_submit = self._handover.submit
        self._token_expiry = TokenExpiry(node)
        #: Created once there is more than one disk to balance, so a single node saves its memory.
        self.balancer: Balancer | None = None
        self._shortest_ms = self.sessions.short_ms or self.sessions.timeout_ms
        #: The number of heartbeats that wait for a commit, by broker. A broker sends no other
        #: heartbeat meanwhile, so its session is kept alive.
        self._answering: Counter[int] = Counter()
        self._late = LateHeartbeats(node.clock)
        self._former_controller: int | None = None
        #: The brokers that this node has seen being fenced or restarted. Their return is logged.
        self._away: set[int] = set()
        #: How many brokers were fenced for an expired session since this process started.
        self.timed_out_heartbeats = 0
        #: How many changes of the active controller this node has seen.
        self.new_active_controllers = 0
        #: How many unclean elections this controller has made, and how many from the ELR.
        self.unclean_elections = self.elr_elections = 0
        #: Whether a broker has a session with ZooKeeper. Always true on Raft, where only heartbeats
        #: count.
        self.has_session: Callable[[int], bool] = lambda _: True
        self._active_epoch = -1
        self._next_refusal_ms = 0
        self._timers: dict[str, Timer] = {}
        self._stopped = False
        store.subscribe(self._committed)
        store.on_controller_change(self._controller_changed)
        self._controller_changed(store.controller)

    def stop(self) -> None:
        """Stop the periodic work permanently."""
        self._stopped = True
        self.fast_fencing.stop()
        self.recovery.deactivate()
        self._cancel_timers()
        if self.balancer is not None:
            self.balancer.set_active(False)

    # -- requests --------------------------------------------------------------------------------

    async def handle(self, request: Any, version: int | None = None) -> Message:
        """Handle a request from a node. A failure is returned in the response's `error_code`."""
        api = API[request.API_KEY]
        if api.name == "CreateTopics":
            from barnabas.server.controller.topic_creation import create

            return await create(self._node, self._settings, request, free)
        try:
            if api.name == "BrokerHeartbeat":
                return await self._answer_heartbeat(request)
            if api.name == "BrokerRegistration":
                await self._skip_ahead(request)
            decide = self._decider(
                api.name, request, api.max_version if version is None else version
            )
            # An AlterPartition can complete a reassignment, which may replace a live leader.
            if api.name == "AlterPartition":
                return await self._handover.submit(self._submit, decide)
            return await self._submit(decide)
        except KafkaError as error:
            if api.name == "BrokerRegistration" and error.code is not ErrorCode.NOT_CONTROLLER:
                self._note_refusal(request.broker_id, error)
            response: Any = api.response()
            response.error_code = error.code
            return response  # type: ignore[no-any-return]

    def _note_refusal(self, broker_id: int, error: KafkaError) -> None:
        if self._now_ms() >= self._next_refusal_ms:
            self._next_refusal_ms = self._now_ms() + REFUSAL_LOG_INTERVAL_MS
            log.warning("broker %d may not register: %.300s", broker_id, error.message)

    def _decider(
        self, name: str, request: Any, version: int
    ) -> Callable[[MetadataImage], Deciding[Message]]:
        settings = self._settings
        match name:
            case "BrokerRegistration":
                return partial(self._register, request, version)
            case "ControllerRegistration":
                return lambda image: register_controller(image, request, self._store.voter_ids)
            case "AllocateProducerIds":
                return lambda image: allocate_producer_ids(image, request)
            case "AssignReplicasToDirs":
                return lambda image: assign_replicas(image, settings, request)
            case "AlterPartition":
                from barnabas.server.metadata.controller.isr_changes import alter_partition

                return lambda image: alter_partition(image, settings, request)
        raise TypeError(f"{name} is not a request to the controller")

    async def _submit(self, decide: Callable[[MetadataImage], Deciding[T]]) -> T:
        return await self._store.submit(decide, urgent=True)

    async def _answer_heartbeat(self, request: BrokerHeartbeatRequest) -> Message:
        interval_ms = heartbeat_interval_ms(self._node.config)
        usual_ms = max(interval_ms * 3 // 2, self.sessions.timeout_of(request.broker_id) // 3)
        node = self._store.image.cluster.nodes.of(request.broker_id)
        self._late.arrived(node, request.broker_id, request.broker_epoch, usual_ms)
        self._answering[request.broker_id] += 1
        try:
            response = await self._submit(partial(self._heartbeat, request))
        finally:
            self._answering[request.broker_id] -= 1
            if not self._answering[request.broker_id]:
                del self._answering[request.broker_id]
        self.sessions.keep_alive(request.broker_id, self._now_ms())
        self._late.answered(request.broker_id, request.broker_epoch)
        term_ms = self.sessions.lease_ms(
            request.broker_id,
            self._store.certain_lead_ms(),
            own=request.broker_id == self._node.node_id,
        )
        put_tag(response, LEASE, Grant(term_ms, self._store.image.provenance.offset).encode())
        said = get_tag(request, HANDOVER)
        if self._handover.heard(request.broker_id, None if said is None else any(said)):
            put_tag(response, HANDOVER, b"")
        if self.balancer and (
            ask := self.balancer.heard(request.broker_id, get_tag(request, DISKS))
        ):
            put_tag(response, DISKS, ask)
        return response

    def _heartbeat(
        self, request: BrokerHeartbeatRequest, image: MetadataImage
    ) -> Decision[Message]:
        # The broker in this process shares the store, so its metadata offset is known without a
        # heartbeat.
        self.sessions.applied(self._node.node_id, self._store.image.provenance.offset)
        request.want_fence |= not self.has_session(request.broker_id)
        decision = heartbeat(image, self._settings, self.sessions, request, self._now_ms())
        if decision.response.should_shut_down:
            self.sessions.end(request.broker_id)
            if decision.records:
                log.info("broker %d has handed over its partitions and stops", request.broker_id)
        ends = decode_log_ends(get_tag(request, LOG_ENDS) or b"")
        self.recovery.heard(request.broker_id, request.broker_epoch, ends)
        return decision

    async def _skip_ahead(self, request: BrokerRegistrationRequest) -> None:
        """Advance producer ids and leader epochs if a registering broker reports a rollback.

        After the metadata is restored from a backup or a copy, a broker may have seen ids and
        epochs that the metadata lacks. They must not be issued again.
        """
        if request.cluster_id != self._settings.cluster_id:
            return
        payload = get_tag(request, SEEN_METADATA) or get_tag(request, TIER_EPOCHS)
        floors = None if payload is None else Floors.decode(payload)

        def is_alive(broker_id: int) -> bool:
            return self.sessions.heartbeats(broker_id) > 0

        if floors is not None and await self._submit(
            lambda image: skip_ahead(image, floors, is_alive)
        ):
            log.warning(
                "broker %d has seen later metadata than this: producer ids and leader epochs skip ahead",
                request.broker_id,
            )
        if (lost := get_tag(request, PUT_BACK)) is not None:
            put_back, below = OldCopyReport.decode(lost), self._node.ports.random.below
            await self._submit(lambda image: skip_unknown(image, put_back, is_alive, below))

    def _register(
        self, request: BrokerRegistrationRequest, version: int, image: MetadataImage
    ) -> Decision[Message]:
        former = image.cluster.brokers.get(request.broker_id)
        if (
            former is not None
            and not set(former.directories).isdisjoint(request.log_dirs)
            and request.cluster_id == self._settings.cluster_id
            and request.incarnation_id != former.incarnation_id
            and not self.fast_fencing.is_connected(former.id)
            and not self._is_own(former.id, former.epoch)
        ):
            # The new process holds the lock on the former process's log directories, so the former
            # process is dead. There is no need to wait for its session to expire.
            self.sessions.end(former.id)
        if former is not None and self._is_own(former.id, former.epoch):
            self.sessions.touch(former.id, former.epoch, image.provenance.offset, self._now_ms())
        restarts = former is not None and request.incarnation_id != former.incarnation_id
        cold = restarts and not any(map(self.sessions.heartbeats, image.cluster.brokers))
        decision = register_broker(
            image,
            self._settings,
            self.sessions,
            request,
            version=version,
            now_ms=self._now_ms(),
            voters=self._store.voter_ids,
        )
        if not cold:
            return decision
        skip = skip_at_cold_start(image, self._node.ports.random.below)
        return decision._replace(records=[*decision.records, skip])

    def _is_own(self, broker_id: int, epoch: int) -> bool:
        return broker_id == self._node.node_id and epoch == self._node.broker_epoch

    def _now_ms(self) -> int:
        return self._clock.monotonic_ms()

    # -- activation ------------------------------------------------------------------------------

    def _controller_changed(self, controller: ActiveController) -> None:
        """Start or stop acting as the controller, after the active controller has changed."""
        self.new_active_controllers += controller.node_id >= 0
        if controller.node_id not in (-1, self._node.node_id):
            self._former_controller = controller.node_id
        epoch = controller.epoch if self._store.active else -1
        if epoch == self._active_epoch or self._stopped:
            return
        self._active_epoch = epoch
        self._cancel_timers()
        self.recovery.deactivate()
        self._handover.reset()
        self._late = LateHeartbeats(self._clock)
        if self.balancer is not None:
            self.balancer.set_active(epoch >= 0)
        self._create_balancer()
        if epoch < 0:
            return
        node, image = self._node, self._store.image
        own = node.node_id if node.broker_epoch < 0 else None
        former, self._former_controller = self._former_controller, None
        self.sessions.activate(image, self._now_ms(), own_broker_id=own, former_controller=former)
        self.recovery.activate(image)
        self._token_expiry.start_if_needed()
        self.fast_fencing.check_unconnected()
        self._schedule(image)
        # The former controller may have removed itself, or be one that marks no voters.
        if mark_voters(image, self._store.voter_ids).records:
            node.spawn(self._mark_voters())

    async def _mark_voters(self) -> None:
        with suppress(KafkaError):  # if deposed, the next controller repeats the check
            await self._submit(lambda image: mark_voters(image, self._store.voter_ids))

    def _committed(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        if delta.cluster is not None:
            self._note_returns(old, new)
        if delta.cluster is not None and self._has_role:
            self.fast_fencing.follow(new)
            if self.balancer is not None:
                self.balancer.brokers_changed(old, new)
            self._create_balancer()
        if self._active_epoch < 0:
            return
        self.sessions.committed(new, delta)
        self.recovery.committed(delta)
        if self.balancer and (delta.cluster or delta.configs or delta.ledger):
            self.balancer.follow_policy()
        if delta.delegation_tokens is not None:
            self._token_expiry.start_if_needed()
        if delta.topics is not None and len(new.cluster.brokers) > 1:
            self._count_elections(delta)
        if delta.cluster is not None:
            self._schedule(new)

    def _create_balancer(self) -> None:
        disks = sum(len(b.directories) or 1 for b in self._store.image.cluster.brokers.values())
        if self.balancer is None and disks > 1 and self._has_role and not self._stopped:
            from barnabas.server.controller.balancer import Balancer

            self.balancer = Balancer(self._node, self._settings, self._unreachable)
            self.balancer.set_active(self._active_epoch >= 0)

    def _note_returns(self, old: MetadataImage, new: MetadataImage) -> None:
        self._away.intersection_update(new.cluster.brokers)
        for each in new.cluster.brokers.values():
            before = old.cluster.brokers.get(each.id)
            if (
                each.fenced
                and before is not None
                and (not before.fenced or before.epoch != each.epoch)
            ):
                self._away.add(each.id)
            elif not each.fenced and each.id in self._away:
                self._away.remove(each.id)
                if self._active_epoch >= 0 and len(new.cluster.brokers) > 1:
                    log.info("broker %d is back", each.id)

    def _count_elections(self, delta: MetadataDelta) -> None:
        assert delta.topics is not None
        for change in delta.topics.changed.values():
            for index, partition in change.changed_partitions.items():
                before = change.base.partitions.get(index)
                if before is None or partition.leader < 0 or partition.leader == before.leader:
                    continue
                if partition.leader in before.elr:
                    self.elr_elections += 1
                elif partition.unclean_epoch > before.unclean_epoch:
                    self.unclean_elections += 1

    # -- periodic work ---------------------------------------------------------------------------

    def _schedule(self, image: MetadataImage) -> None:
        """Start the timers once another broker is registered. A single node needs none."""
        if self._timers or self._stopped or image.cluster.brokers.keys() <= {self._node.node_id}:
            return
        config = self._node.config
        self._every(max(1, self._shortest_ms // CHECKS_PER_SESSION), self._fence_stale)
        self._every(PROBE_INTERVAL_MS, self._check_unconnected)
        self._every(config.get_int("unclean.leader.election.interval.ms"), self.elect_unclean)
        if config.get_bool("auto.leader.rebalance.enable"):
            seconds = config.get_int("leader.imbalance.check.interval.seconds")
            self._every(seconds * 1000, self._elect_preferred)

    def _every(self, interval_ms: int, work: Callable[[], Any]) -> None:
        async def run() -> None:
            with suppress(KafkaError):  # if deposed, leave it to the next controller
                await work()

        def tick() -> None:
            if self._now_ms() - due_ms > self._shortest_ms // 2:
                # The timer is very late, so this process was paused and could not receive
                # heartbeats.
                self.sessions.extend(self._now_ms())
            self._every(interval_ms, work)
            self._node.spawn(run())

        due_ms = self._now_ms() + interval_ms
        self._timers[work.__name__] = self._clock.call_later(interval_ms, tick)

    def _cancel_timers(self) -> None:
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()

    async def _check_unconnected(self) -> None:
        self.fast_fencing.check_unconnected()

    async def _fence_stale(self) -> None:
        sessions, node = self.sessions, self._node
        if node.broker_epoch >= 0:
            sessions.keep_alive(node.node_id, self._now_ms())
        for broker_id in self._answering:
            sessions.keep_alive(broker_id, self._now_ms())
        self._adjust_grace()
        while sessions.expired(self._now_ms()):
            await self._submit(self._fence_one)

    def _adjust_grace(self) -> None:
        self.sessions.grace_ms = max(self._node.slowness.grace_ms, self._late.grace_ms)

    def _fence_one(self, image: MetadataImage) -> Decision[int | None]:
        """Decide to fence one broker whose session has expired.

        The warning is logged before the commit, because the broker may be back immediately after
        it.
        """
        self._adjust_grace()
        decision = fence_stale(image, self._settings, self.sessions, self._now_ms())
        if (fenced := decision.response) is not None:
            self.timed_out_heartbeats += 1
            waited_ms = self.sessions.timeout_of(fenced) + self.sessions.grace_ms
            log.warning("broker %d is fenced: no heartbeat for %d ms", fenced, waited_ms)
        return decision

    def fence_absent(self) -> None:
        """Fence the brokers whose session with ZooKeeper has ended."""
        for each in self._store.image.cluster.brokers.values() if self._store.active else ():
            if not (each.fenced or self.has_session(each.id) or self._is_own(each.id, each.epoch)):
                self._node.spawn(self._fence_absent(each.id))

    async def _fence_absent(self, broker_id: int) -> None:
        def decide(image: MetadataImage) -> Decision[bool]:
            found = image.cluster.brokers.get(broker_id)
            if found is None or found.fenced or self.has_session(broker_id):
                return Decision((), False)
            self.sessions.end(broker_id)
            return Decision(fence_broker(image, self._settings, broker_id), True, atomic=False)

        with suppress(KafkaError):  # if deposed, the next controller repeats the check
            if await self._submit(decide):
                log.warning("broker %d is fenced: it has no session with ZooKeeper", broker_id)

    async def elect_unclean(self) -> None:
        """Give leaderless partitions a leader where their topic allows an unclean election."""
        from barnabas.server.metadata.controller.balancing import elect_unclean

        self.recovery.reconsider()
        while await self._node.submit(partial(elect_unclean, settings=self._settings)):
            pass

    async def _elect_preferred(self) -> None:
        from barnabas.server.metadata.controller.balancing import elect_preferred

        node = self._node
        if not node.metadata.active:
            return
        unreachable = await self._unreachable()
        elect = partial(elect_preferred, settings=self._settings, unreachable=unreachable)
        while await node.submit(elect):
            pass

    async def _unreachable(self) -> set[int]:
        unreachable = await self.fast_fencing.unreachable()
        if self._node.broker_epoch >= 0 and self._is_unreachable():
            unreachable.add(self._node.node_id)
        return unreachable
